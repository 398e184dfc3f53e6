//! Connections that this node opens.

use std::{future::poll_fn, io, net::SocketAddr, pin::pin, sync::Arc};

use mews_core::{
    id::NodeId,
    node::{LinkId, RelayLeg},
    seed::Seed,
    wire::{Connection, WireError},
};
use socket2::SockRef;

use super::{Link, LinkLoop, LinkPrefix, RuntimeLinkEnd};
use crate::{
    connect::connect_to_name,
    host::Host,
    peer::{CloseReason, relay},
    runtime::{Runtime, race},
    start::machine::random_bytes,
};

/// Connects to another node and serves the connection to its end.
pub(crate) fn dial_peer<R: Runtime>(
    host: &Arc<Host<R>>,
    id: LinkId,
    address: String,
    expected: Option<NodeId>,
    leg: Option<RelayLeg>,
    segment_size: Option<u16>,
) {
    let now = host.clock.now();
    let seed = match random_bytes() {
        Ok(seed) => Seed::new(seed),
        Err(error) => {
            return host.with_node(|node| node.handle_link_down(now, id, &error.to_string()));
        }
    };
    let identity = host.with_node(|node| node.complete_identity(&host.identity, false));
    let connection = if leg.is_none_or(|leg| leg.is_dialer) {
        Connection::dial(&identity, expected, seed, now)
    } else {
        Connection::accept(&identity, seed, now)
    };
    let link = Arc::new(Link { is_relayed: leg.is_some(), ..Link::new(host, connection) });
    host.links.0.lock().insert(id, Arc::clone(&link));
    let host = Arc::clone(host);
    host.runtime.clone().spawn_connection(async move {
        let mut run = LinkLoop::new(&host, &link, RuntimeLinkEnd::dialled(id, address));
        if let Some(leg) = leg {
            run.output = relay::encode_greeting(leg.ticket);
            run.prefix = LinkPrefix::RelayPreamble;
        }
        match run.connect(segment_size).await {
            Ok(mut stream) => {
                if let Some(reached) = run.reached {
                    host.with_node(|node| node.record_reached_address(id, reached));
                }
                report_local_address(&host, &stream);
                run.run_until_closed(&mut stream).await;
            }
            Err(close_reason) => {
                if let CloseReason::Socket(error) = &close_reason
                    && error.kind() == io::ErrorKind::ConnectionRefused
                {
                    host.with_node(|node| node.record_refused_dial(id));
                }
                run.close_reason = close_reason;
            }
        }
    });
}

/// Reports the local address of an outgoing connection to the node, if the node listens on it.
fn report_local_address<R: Runtime>(host: &Arc<Host<R>>, stream: &R::Stream) {
    let own =
        SockRef::from(&R::socket_fd(stream)).local_addr().ok().and_then(|own| own.as_socket());
    let listening = *host.rpc_address.lock();
    let bound = listening.ip();
    let ip =
        if bound.is_unspecified() { own.map(|own| own.ip().to_canonical()) } else { Some(bound) };
    if let Some(ip) = ip.filter(|ip| !ip.is_loopback() && (ip.is_ipv4() || bound.is_ipv6())) {
        let address = SocketAddr::new(ip, listening.port()).to_string();
        host.with_node(|node| node.record_local_address(address));
    }
}

impl<R: Runtime> LinkLoop<'_, R> {
    /// Opens the TCP connection. Fails if that takes longer than a handshake may, or if the
    /// connection is no longer needed.
    async fn connect(&mut self, segment_size: Option<u16>) -> Result<R::Stream, CloseReason> {
        let mut connecting =
            pin!(connect_to_name::<R>(self.end.address().to_owned(), segment_size));
        loop {
            let timeout = match self.process_events() {
                // After a quick lookup, the attempt would have ended by now.
                Err(WireError::HandshakeTimedOut) => {
                    let name = self.end.address();
                    return Err(io::Error::other(format!(
                        "cannot resolve {name} and connect in time"
                    ))
                    .into());
                }
                timeout => timeout?,
            };
            let connected = async { Some(connecting.as_mut().await) };
            let woken = async {
                self.link.wake.notified().await;
                None
            };
            let late = poll_fn(|cx| self.deadline.poll(cx, timeout).map(|()| None));
            if let Some(stream) = race(connected, race(woken, late)).await {
                let (stream, reached) = stream?;
                self.reached = Some(reached);
                return Ok(stream);
            }
        }
    }
}
