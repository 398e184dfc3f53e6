//! The node's side of connections to other nodes, independent of the runtime.

pub(crate) mod links;
mod rate_limits;
pub(crate) mod relay;
pub(crate) mod request_limiter;
pub(crate) mod shared_connection;

use std::{io, time::Duration};

use mews_core::{
    effect::{Completion, PeerError},
    id::NodeId,
    node::{LinkId, Node, Ticket},
    rpc::{self, ExpectedReply, ReplySlot},
    time::Now,
    wire::{Message, WireError},
};

/// Connections during their handshake. Each costs a few KiB and ends after ten seconds at most,
/// while a handshake needs some round trips. One more closes the oldest.
pub const HANDSHAKES_MAX: usize = 64;

/// Open connections accepted from other nodes. Members of the cluster have one each, or two for a
/// moment. This allows for more nodes than any cluster has, but limits a faulty member.
pub const ACCEPTED_LINKS_MAX: usize = 1024;

/// Effects that continue after the end of their task, in total. Other limits bound their memory:
/// the upload buffers for blocks, the windows of the connections for messages. Only those in the
/// writer's queue can outlast a peer's timeout. Without a permit, a task waits for its effects.
pub const DETACHED_EFFECTS_MAX: usize = 4096;

/// Bytes in one read from a peer's socket at most: four records.
pub const READ_BYTES_MAX: usize = 64 << 10;

/// Reports a failed call to the node. `bytes` is the size of the request.
pub fn record_call_failure(
    node: &mut Node,
    now: Now,
    to: NodeId,
    (expect, bytes): (ExpectedReply, usize),
    completion: &Completion,
) {
    if let Some(error) = completion.failure() {
        node.record_peer_failure(now, to, error);
        if expect == ExpectedReply::Committed {
            node.record_missed_write(to, bytes);
        }
    }
}

/// The response to a peer's request, once its task has ended.
pub fn response_or_busy(slot: &ReplySlot) -> Message {
    slot.get().cloned().unwrap_or_else(|| rpc::encode_error(PeerError::Busy))
}

/// Why the loop of a connection has ended.
#[derive(Debug)]
pub enum CloseReason {
    /// An error of the protocol.
    Wire(WireError),
    /// The socket was closed, or has failed.
    Socket(io::Error),
    /// It goes on as the leg of a relayed connection.
    RelayLeg(Ticket),
}

impl CloseReason {
    /// For the log. `closed` is the wire protocol's error for the closed socket.
    pub fn describe(&self, closed: &WireError) -> String {
        match self {
            Self::Wire(error) => error.to_string(),
            Self::Socket(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                closed.to_string()
            }
            // The system's error says that the socket was closed, and more.
            Self::Socket(error) if *closed == WireError::Closed => error.to_string(),
            Self::Socket(error) => format!("{closed} ({error})"),
            Self::RelayLeg(_) => "it is relayed".to_owned(),
        }
    }

    fn is_self_connection(&self) -> bool {
        matches!(self, Self::Wire(WireError::Myself))
    }
}

impl From<WireError> for CloseReason {
    fn from(error: WireError) -> Self {
        Self::Wire(error)
    }
}

impl From<io::Error> for CloseReason {
    fn from(error: io::Error) -> Self {
        Self::Socket(error)
    }
}

/// One end of a connection, as the node knows it. `H` is a permit for one of [`HANDSHAKES_MAX`],
/// `P` one for [`ACCEPTED_LINKS_MAX`]. Both are released on drop.
pub struct LinkEnd<H, P> {
    address: String,
    /// `None` until the node has assigned an id.
    id: Option<LinkId>,
    handshake: Option<H>,
    _open: Option<P>,
}

impl<H, P> LinkEnd<H, P> {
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

    /// Reports the end of the handshake. `register` registers a new id in the same step in which
    /// the node learns it, so that the first call through it finds the connection.
    pub fn report_up(
        &mut self,
        node: &mut Node,
        now: Now,
        peer: NodeId,
        protocol: u8,
        register: impl FnOnce(LinkId),
    ) {
        self.handshake = None;
        match self.id {
            Some(id) => node.handle_link_up(now, id, peer, protocol, self.address.clone()),
            None => {
                let id = node.accept_link(now, peer, protocol, self.address.clone());
                register(id);
                self.id = Some(id);
            }
        }
    }

    /// Reports a new round-trip time.
    pub fn report_rtt(&self, node: &mut Node, now: Now, rtt: Duration) {
        if let Some(id) = self.id {
            node.record_rtt(now, id, rtt);
        }
    }

    /// Reports the end of the connection. If it never had an id, the node only learns the reason.
    pub fn report_down(&self, node: &mut Node, now: Now, cause: &CloseReason, reason: &str) {
        let Some(id) = self.id else {
            match cause {
                CloseReason::Wire(error) => node.record_refused_link(now, &self.address, error),
                CloseReason::RelayLeg(_) => {}
                CloseReason::Socket(_) => {
                    node.view().metrics.refused.handshakes.increment();
                    log::debug!("connection from {}: {reason}", self.address);
                }
            }
            return;
        };
        if cause.is_self_connection() {
            node.handle_self_dial(now, id, self.address.clone());
        }
        if let CloseReason::Wire(WireError::WrongPeer { found, .. }) = cause {
            node.record_wrong_peer(id, *found);
        }
        node.handle_link_down(now, id, reason);
    }
}

#[cfg(test)]
mod tests {
    use mews_core::{
        node::{Contact, NodeEffect, Setup},
        seed::Seed,
        view::Config,
        wire::PROTOCOL_VERSIONS,
    };

    use super::*;

    const PEER: NodeId = NodeId([2; 32]);

    fn new_node() -> Node {
        let setup = Setup::single_node(NodeId([1; 32]), 1, Config::default(), Seed::new([1; 32]));
        Node::new(
            setup,
            std::sync::Arc::new(mews_core::service::Service::default()),
            Now::default(),
        )
        .unwrap()
    }

    fn dial_contact(node: &mut Node) -> LinkEnd<(), ()> {
        let now = Now::default();
        node.connect(now, Contact { id: None, address: "host:3901".to_owned() });
        node.handle_timeout(now);
        loop {
            let (_, effect) = node.poll_effect().expect("it dials");
            if let NodeEffect::Dial { link, address, .. } = effect {
                return LinkEnd::dialled(link, address);
            }
        }
    }

    fn find_dial_error(node: &Node) -> Option<String> {
        node.status(Now::default()).contacts[0].error.clone()
    }

    #[test]
    fn accepted_link_reports_up_rtt_and_down_to_the_node() {
        let now = Now::default();
        let mut node = new_node();
        let mut end = LinkEnd::accepted("10.0.0.2:50000".to_owned(), (), ());
        assert_eq!((end.id(), end.address()), (None, "10.0.0.2:50000"));
        end.report_rtt(&mut node, now, Duration::from_millis(1));
        let mut entered = None;
        end.report_up(&mut node, now, PEER, PROTOCOL_VERSIONS.1, |link| entered = Some(link));
        assert!(entered.is_some() && end.id() == entered);
        assert_eq!(node.link_to(PEER), entered);
        end.report_rtt(&mut node, now, Duration::from_millis(7));
        assert_eq!(node.view().peers[&PEER].rtt, Some(Duration::from_millis(7)));
        end.report_down(&mut node, now, &CloseReason::Wire(WireError::Silent), "silent");
        assert_eq!(node.link_to(PEER), None);
    }

    #[test]
    fn dialled_link_keeps_its_id_after_the_handshake() {
        let mut node = new_node();
        let mut end = dial_contact(&mut node);
        let link = end.id();
        end.report_up(&mut node, Now::default(), PEER, PROTOCOL_VERSIONS.1, |_| {
            panic!("it has one")
        });
        assert!(link.is_some() && node.link_to(PEER) == link);
        assert_eq!(find_dial_error(&node), None);
    }

    #[test]
    fn status_shows_self_dial_and_refused_connection() {
        let mut node = new_node();
        let over = CloseReason::Wire(WireError::Myself);
        dial_contact(&mut node).report_down(&mut node, Now::default(), &over, "any");
        assert!(find_dial_error(&node).is_some_and(|why| why.contains("this node itself")));
        let mut node = new_node();
        let over = CloseReason::Socket(io::ErrorKind::ConnectionRefused.into());
        let reason = over.describe(&WireError::Closed);
        dial_contact(&mut node).report_down(&mut node, Now::default(), &over, &reason);
        assert!(find_dial_error(&node).is_some_and(|why| why.contains("refused")));
    }

    #[test]
    fn close_reason_combines_wire_and_socket_errors() {
        let closed = WireError::Refused;
        assert_eq!(
            CloseReason::Wire(WireError::Silent).describe(&closed),
            WireError::Silent.to_string()
        );
        let over = CloseReason::Socket(io::ErrorKind::UnexpectedEof.into());
        assert_eq!(over.describe(&closed), closed.to_string());
        let text = CloseReason::Socket(io::ErrorKind::ConnectionReset.into()).describe(&closed);
        assert!(text.contains(&closed.to_string()) && text.contains("reset"), "{text}");
    }

    #[test]
    fn panicked_request_is_answered_with_busy() {
        let slot = ReplySlot::default();
        assert_eq!(response_or_busy(&slot), rpc::encode_error(PeerError::Busy));
    }
}
