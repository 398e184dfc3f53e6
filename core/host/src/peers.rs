//! The node's side of connections to other nodes, independent of the runtime.

use std::{io, time::Duration};

use mews_core::{
    effect::{Completion, PeerError},
    id::NodeId,
    node::{LinkId, Node, Ticket},
    rpc::{self, Expect, Slot},
    time::Now,
    wire::{Message, WireError},
};

/// Connections during their handshake. Each costs a few KiB and ends after ten seconds at most, while a handshake needs
/// some round trips. One more closes the oldest.
pub const HANDSHAKES: usize = 64;

/// Open connections accepted from other nodes. Members of the cluster have one each, or two for a moment. This allows
/// for more nodes than any cluster has, but limits a faulty member.
pub const ACCEPTED: usize = 1024;

/// Effects that continue after the end of their task, in total. Other limits bound their memory: the upload buffers for
/// blocks, the windows of the connections for messages. None takes longer than a peer's timeout. Without a permit, a
/// task waits for its effects.
pub const DETACHED: usize = 4096;

/// Bytes in one read from a peer's socket at most: four records.
pub const READ: usize = 64 << 10;

/// Reports a failed call to the node. `bytes` is the size of the request.
pub fn note(
    node: &mut Node,
    now: Now,
    to: NodeId,
    (expect, bytes): (Expect, usize),
    completion: &Completion,
) {
    if let Some(error) = completion.failure() {
        node.note_failure(now, to, error);
        if expect == Expect::Committed {
            node.note_missed(to, bytes);
        }
    }
}

/// The response to a peer's request, once its task has ended.
pub fn reply(slot: &Slot) -> Message {
    slot.get().cloned().unwrap_or_else(|| rpc::failed(PeerError::Busy))
}

/// Why the loop of a connection has ended.
#[derive(Debug)]
pub enum Over {
    /// An error of the protocol.
    Wire(WireError),
    /// The socket was closed, or has failed.
    Socket(io::Error),
    /// It goes on as the leg of a relayed connection.
    Leg(Ticket),
}

impl Over {
    /// For the log. `closed` is the wire protocol's error for the closed socket.
    pub fn reason(&self, closed: &WireError) -> String {
        match self {
            Self::Wire(error) => error.to_string(),
            Self::Socket(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                closed.to_string()
            }
            // The system's error says that the socket was closed, and more.
            Self::Socket(error) if *closed == WireError::Closed => error.to_string(),
            Self::Socket(error) => format!("{closed} ({error})"),
            Self::Leg(_) => "it is relayed".to_owned(),
        }
    }

    fn is_myself(&self) -> bool {
        matches!(self, Self::Wire(WireError::Myself))
    }
}

impl From<WireError> for Over {
    fn from(error: WireError) -> Self {
        Self::Wire(error)
    }
}

impl From<io::Error> for Over {
    fn from(error: io::Error) -> Self {
        Self::Socket(error)
    }
}

/// One end of a connection, as the node knows it. `H` is a permit for one of [`HANDSHAKES`], `P` one for [`ACCEPTED`].
/// Both are released on drop.
pub struct End<H, P> {
    address: String,
    /// `None` until the node has assigned an id.
    id: Option<LinkId>,
    handshake: Option<H>,
    _open: Option<P>,
}

impl<H, P> End<H, P> {
    /// A connection opened by this node.
    pub fn dialled(id: LinkId, address: String) -> Self {
        Self { address, id: Some(id), handshake: None, _open: None }
    }

    /// A connection opened by the other end.
    pub fn accepted(address: String, handshake: H, open: P) -> Self {
        Self { address, id: None, handshake: Some(handshake), _open: Some(open) }
    }

    /// The other end's address, `HOST:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The connection's id, if assigned. Requests arrive only after that.
    pub fn id(&self) -> Option<LinkId> {
        self.id
    }

    /// Reports the end of the handshake. `enter` registers a new id in the same step in which the node learns it, so
    /// that the first call through it finds the connection.
    pub fn up(
        &mut self,
        node: &mut Node,
        now: Now,
        peer: NodeId,
        protocol: u8,
        enter: impl FnOnce(LinkId),
    ) {
        self.handshake = None;
        match self.id {
            Some(id) => node.link_up(now, id, peer, protocol, self.address.clone()),
            None => {
                let id = node.link_accepted(now, peer, protocol, self.address.clone());
                enter(id);
                self.id = Some(id);
            }
        }
    }

    /// Reports a new round-trip time.
    pub fn measured(&self, node: &mut Node, now: Now, rtt: Duration) {
        if let Some(id) = self.id {
            node.link_measured(now, id, rtt);
        }
    }

    /// Reports the end of the connection. If it never had an id, the node only learns the reason.
    pub fn down(&self, node: &mut Node, now: Now, over: &Over, reason: &str) {
        let Some(id) = self.id else {
            match over {
                Over::Wire(error) => node.link_refused(now, &self.address, error),
                Over::Leg(_) => {}
                Over::Socket(_) => {
                    node.view().metrics.refused.handshakes.increment();
                    log::debug!("connection from {}: {reason}", self.address);
                }
            }
            return;
        };
        if over.is_myself() {
            node.link_to_self(now, id, self.address.clone());
        }
        node.link_down(now, id, reason);
    }
}

#[cfg(test)]
mod tests {
    use mews_core::{
        node::{Contact, NodeEffect, Setup},
        seed::Seed,
        view::Config,
        wire::VERSIONS,
    };

    use super::*;

    const PEER: NodeId = NodeId([2; 32]);

    fn node() -> Node {
        let setup = Setup::alone(NodeId([1; 32]), 1, Config::default(), Seed::new([1; 32]));
        Node::new(
            setup,
            std::sync::Arc::new(mews_core::service::Service::default()),
            Now::default(),
        )
        .unwrap()
    }

    fn dialled(node: &mut Node) -> End<(), ()> {
        let now = Now::default();
        node.connect(now, Contact { id: None, address: "host:3901".to_owned() });
        node.handle_timeout(now);
        loop {
            let (_, effect) = node.poll_effect().expect("it dials");
            if let NodeEffect::Dial { link, address, .. } = effect {
                return End::dialled(link, address);
            }
        }
    }

    fn trouble(node: &Node) -> Option<String> {
        node.status(Now::default()).places[0].trouble.clone()
    }

    #[test]
    fn the_node_learns_of_a_connection_from_its_beginning_to_its_end() {
        let now = Now::default();
        let mut node = node();
        let mut end = End::accepted("10.0.0.2:50000".to_owned(), (), ());
        assert_eq!((end.id(), end.address()), (None, "10.0.0.2:50000"));
        end.measured(&mut node, now, Duration::from_millis(1));
        let mut entered = None;
        end.up(&mut node, now, PEER, VERSIONS.1, |link| entered = Some(link));
        assert!(entered.is_some() && end.id() == entered);
        assert_eq!(node.link_to(PEER), entered);
        end.measured(&mut node, now, Duration::from_millis(7));
        assert_eq!(node.view().peers[&PEER].rtt, Some(Duration::from_millis(7)));
        end.down(&mut node, now, &Over::Wire(WireError::Silent), "silent");
        assert_eq!(node.link_to(PEER), None);
    }

    #[test]
    fn a_connection_that_was_dialled_keeps_the_name_it_has() {
        let mut node = node();
        let mut end = dialled(&mut node);
        let link = end.id();
        end.up(&mut node, Now::default(), PEER, VERSIONS.1, |_| panic!("it has one"));
        assert!(link.is_some() && node.link_to(PEER) == link);
        assert_eq!(trouble(&node), None);
    }

    #[test]
    fn the_node_is_told_that_it_has_dialled_itself_and_why_else_it_has_failed() {
        let mut node = node();
        let over = Over::Wire(WireError::Myself);
        dialled(&mut node).down(&mut node, Now::default(), &over, "any");
        assert!(trouble(&node).is_some_and(|why| why.contains("this node itself")));
        let mut node = self::node();
        let over = Over::Socket(io::ErrorKind::ConnectionRefused.into());
        let reason = over.reason(&WireError::Closed);
        dialled(&mut node).down(&mut node, Now::default(), &over, &reason);
        assert!(trouble(&node).is_some_and(|why| why.contains("refused")));
    }

    #[test]
    fn a_reason_says_what_the_end_of_the_socket_means() {
        let closed = WireError::Refused;
        assert_eq!(Over::Wire(WireError::Silent).reason(&closed), WireError::Silent.to_string());
        let over = Over::Socket(io::ErrorKind::UnexpectedEof.into());
        assert_eq!(over.reason(&closed), closed.to_string());
        let text = Over::Socket(io::ErrorKind::ConnectionReset.into()).reason(&closed);
        assert!(text.contains(&closed.to_string()) && text.contains("reset"), "{text}");
    }

    #[test]
    fn a_request_whose_task_has_panicked_is_answered_all_the_same() {
        let slot = Slot::default();
        assert_eq!(reply(&slot), rpc::failed(PeerError::Busy));
    }
}
