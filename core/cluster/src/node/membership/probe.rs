//! Probes, and the detection of paths that silently drop large packets (MTU black holes, RFC 2923).
//!
//! The packets of a handshake are small, so it works there, and the connection stalls later. So
//! both ends send a large probe through each new connection. After two connections in a row have
//! stalled before its answer, the node dials with a smaller TCP segment size. That binds both
//! directions, so the accepting end needs no setting.

use std::time::Duration;

use bytes::Bytes;
use mews_base::{
    id::NodeId,
    time::{Instant, Now},
};
use mews_wire::{Message, Priority, limits::PONG_TIMEOUT};

use super::{DialTarget, Membership};
use crate::{
    effect::{EffectId, PeerError},
    node::{
        NodeEffect,
        effects::Effects,
        links::{Link, LinkId},
    },
    problem::{Problem, Subject, code, format_ids},
    rpc::{self, Reply, Request},
};

/// A TCP segment size that fits the least MTU of IPv6, and so nearly all tunnels.
pub const SMALL_SEGMENT: u16 = 1200;

/// The default of IPv4 (RFC 9293 §3.7.1).
const SMALLEST_SEGMENT: u16 = 536;

/// More than a packet of Ethernet, so it also finds jumbo frames that a switch drops.
const PATH_PROBE_BYTES: u32 = 2000;

pub(super) const PROBE_BYTES_MAX: u32 = 1 << 20;

/// Longer than a stalled connection lasts.
const PROBE_TIMEOUT: Duration = Duration::from_mins(1);

/// The knowledge about large packets to a peer.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::node) struct PathMtu {
    /// The end of the last stalled connection, unless a probe has passed since.
    stalled_at: Option<Instant>,
    segment_size: Option<u16>,
    /// A probe has passed with smaller segments.
    is_confirmed: bool,
}

impl Membership {
    pub(super) fn probe_path(&mut self, link: LinkId, effects: &mut Effects) {
        let effect = send_probe(link, PATH_PROBE_BYTES, PATH_PROBE_BYTES, effects);
        self.path_probes.insert(effect, link);
    }

    /// Handles the answer to an effect, if that was a probe.
    pub(in crate::node) fn handle_probe_reply(
        &mut self,
        now: Now,
        effect: EffectId,
        answer: &Result<Message, PeerError>,
        effects: &mut Effects,
    ) {
        self.handle_rate_probe_reply(now, effect, answer, effects);
        if matches!(answer, Err(PeerError::Unreachable)) {
            // The connection has ended, which `detect_stall` judges.
            return;
        }
        if let Some(link) = self.path_probes.remove(&effect).and_then(|link| self.links.get(link))
            && let Some(peer) = self.peers.get_mut(&link.peer).filter(|_| answer.is_ok())
        {
            peer.mtu.stalled_at = None;
            peer.mtu.is_confirmed |= link.segment_size.and(peer.mtu.segment_size).is_some();
        }
    }

    /// Call this for a connection that has ended.
    pub(super) fn detect_stall(&mut self, id: LinkId, link: &Link, now: Now) {
        let is_unanswered = self.path_probes.extract_if(.., |_, probed| *probed == id).count() > 0;
        let Some(mtu) = self.peers.get_mut(&link.peer).map(|peer| &mut peer.mtu) else { return };
        // One outage stalls all connections that are open at its time.
        let is_counted = mtu.stalled_at.is_some_and(|at| link.since < at);
        if !is_unanswered || is_counted || now.mono.since(link.since) < PONG_TIMEOUT / 2 {
            return;
        }
        let size = if link.segment_size.is_some() { SMALLEST_SEGMENT } else { SMALL_SEGMENT };
        if mtu.stalled_at.replace(now.mono).is_some()
            && mtu.segment_size.is_none_or(|old| size < old)
        {
            mtu.segment_size = Some(size);
            log::warn!(
                "connections to node {} stall after the handshake, as if the path dropped large \
                 packets (MTU black hole); trying TCP segments of {size} bytes",
                link.peer
            );
        }
    }

    pub(super) fn choose_segment_size(&self, target: &DialTarget) -> Option<u16> {
        let nodes = match *target {
            DialTarget::Peer(peer) => [Some(peer), None],
            DialTarget::Bootstrap(index) => [self.bootstrap[index].last_peer, None],
            DialTarget::Relayed { peer, relay, .. } => [Some(peer), Some(relay)],
        };
        nodes.iter().flatten().filter_map(|id| self.peers.get(id)?.mtu.segment_size).min()
    }

    pub(in crate::node) fn find_black_holes(&self) -> Option<Problem> {
        let confirmed = self.peers.iter().filter(|(_, peer)| peer.mtu.is_confirmed);
        let (peers, sizes): (Vec<NodeId>, Vec<u16>) =
            confirmed.filter_map(|(id, peer)| Some((*id, peer.mtu.segment_size?))).unzip();
        let size = sizes.into_iter().min()?;
        Some(code::MTU_BLACK_HOLE.report(
            Subject::Node,
            format!(
                "The path to {} drops large packets, so it uses TCP segments of {size} bytes.",
                format_ids(&peers)
            ),
        ))
    }
}

pub(super) fn send_probe(
    link: LinkId,
    bytes: u32,
    reply_bytes: u32,
    effects: &mut Effects,
) -> EffectId {
    let message = rpc::encode_request(&Request::Probe(reply_bytes), build_padding(bytes));
    // This class neither waits for blocks nor yields, and its small messages overtake the probe.
    effects.push(NodeEffect::Call {
        link,
        priority: Priority::Request,
        message,
        timeout: PROBE_TIMEOUT,
    })
}

pub(in crate::node) fn answer_probe(reply_bytes: u32) -> Message {
    if reply_bytes > PROBE_BYTES_MAX {
        return rpc::encode_error(PeerError::Malformed);
    }
    rpc::encode_reply(&Reply::Agreed, build_padding(reply_bytes))
}

fn build_padding(bytes: u32) -> Bytes {
    vec![0; bytes as usize].into()
}
