//! The lines to peers: their round trips and rates, and which of them are bottlenecks.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use mews_base::{id::NodeId, sort, time::Instant};
use mews_wire::{Rate, Rates};

use crate::{
    node::{
        gossip::{LINES_MAX, Line},
        links::LinkId,
        membership::Membership,
        peers::PeerState,
    },
    view::{FAST_RATE, LOCAL_RTT, SlowRates},
};

/// 32 Mbit/s. In a local network, busy connections and processors measure far less than it carries.
const FAST_LOCAL_RATE: u64 = 4_000_000;

/// 20 Mbit/s, for a distant peer without a measurement. The first blocks correct that within a
/// second.
const ASSUMED_RATE: u64 = 2_500_000;

/// In a local network, a slow measurement is mostly due to load, and expires. Those of distant
/// lines are kept.
const SLOW_RATE_TTL: Duration = Duration::from_mins(1);

/// How long the status says that a node yields. An ordinary upload leaves short gaps.
const YIELDING_TTL: Duration = Duration::from_secs(10);

/// One for IPv4, one for IPv6.
const LOCAL_ADDRESSES_MAX: usize = 2;

/// Each change of a rate costs a new view.
fn keep_if_similar(old: Option<u64>, new: Option<u64>) -> Option<u64> {
    new.map(|new| old.filter(|old| old.abs_diff(new) < old / 4).unwrap_or(new))
}

impl Membership {
    /// The peer to which requests go through this connection.
    fn find_peer_using(&mut self, link: LinkId) -> Option<&mut PeerState> {
        let peer = self.peer_of(link).filter(|peer| self.link_to(*peer) == Some(link))?;
        self.peers.get_mut(&peer)
    }

    /// Records the round-trip time of a connection, as measured by pings. Gossip would include the
    /// processing time of both ends.
    pub(in crate::node) fn record_rtt(&mut self, now: Instant, link: LinkId, rtt: Duration) {
        if let Some(peer) = self.find_peer_using(link) {
            peer.rtt = Some(rtt);
            self.classify_lines(now);
        }
    }

    pub(in crate::node) fn record_rates(&mut self, now: Instant, link: LinkId, rates: Rates) {
        if let Some(PeerState { rates: known, .. }) = self.find_peer_using(link) {
            known.incoming = rates.incoming.or(known.incoming);
            known.background = rates.background.or(known.background);
            known.outgoing = rates.outgoing.or(known.outgoing);
            known.yielded_at = rates.yielded_at;
            self.classify_lines(now);
        }
    }

    pub(in crate::node) fn record_local_address(&mut self, address: String) {
        self.local_addresses.retain(|known| *known != address);
        self.local_addresses.insert(0, address);
        self.local_addresses.truncate(LOCAL_ADDRESSES_MAX);
    }

    pub(super) fn classify_lines(&mut self, now: Instant) {
        let is_far = |peer: &PeerState| peer.rtt.is_some_and(|rtt| rtt >= LOCAL_RTT);
        // Then this node's own line is fast, and probably those of others.
        let is_any_fast = |direction: fn(Rates) -> Option<Rate>| {
            let far = self.peers.values().filter(|peer| is_far(peer));
            far.filter_map(|peer| direction(peer.rates))
                .any(|rate| rate.bytes_per_second >= FAST_RATE)
        };
        let is_fast_in = is_any_fast(|rates| rates.incoming);
        let is_fast_out = is_any_fast(|rates| rates.outgoing);
        let uplinks = self.estimate_uplinks();
        for (id, peer) in &mut self.peers {
            peer.rates.yielded_at.take_if(|at| now >= at.after(YIELDING_TTL));
            let is_far = is_far(peer);
            let fast = if is_far { FAST_RATE } else { FAST_LOCAL_RATE };
            let classify = |rate: Option<Rate>, is_own_fast: bool, before: Option<u64>| {
                let slow = match rate {
                    Some(rate) if rate.bytes_per_second >= fast => None,
                    Some(rate) if is_far || now < rate.at.after(SLOW_RATE_TTL) => {
                        Some(rate.bytes_per_second.max(1))
                    }
                    Some(_) | None => (is_far && !is_own_fast).then_some(ASSUMED_RATE),
                };
                keep_if_similar(before, slow)
            };
            peer.slow_rates = SlowRates {
                incoming: classify(
                    peer.rates.find_latest_incoming(),
                    is_fast_in,
                    peer.slow_rates.incoming,
                ),
                outgoing: classify(peer.rates.outgoing, is_fast_out, peer.slow_rates.outgoing),
                uplink: keep_if_similar(
                    peer.slow_rates.uplink,
                    uplinks.get(id).map(|rate| FAST_RATE.min(*rate)),
                ),
            };
        }
    }

    /// The highest rate from each node that a distant peer reports.
    fn estimate_uplinks(&self) -> BTreeMap<NodeId, u64> {
        let infos = self.up_peers().filter_map(|(_, peer)| peer.info.as_ref());
        let mut uplinks = BTreeMap::new();
        for line in infos.flat_map(|info| &info.network.lines) {
            let is_far = line.rtt_micros.is_some_and(|rtt| Duration::from_micros(rtt) >= LOCAL_RTT);
            if let Some(rate) = line.rate.filter(|_| is_far) {
                let most = uplinks.entry(line.peer).or_default();
                *most = rate.max(*most);
            }
        }
        uplinks
    }

    /// Whether a connected peer reports a working line to a node. Gossip also has lines to dead
    /// nodes that have missed writes, but without a round trip.
    pub(super) fn is_reached_by_peer(&self, node: NodeId) -> bool {
        let infos = self.up_peers().filter_map(|(_, peer)| peer.info.as_ref());
        let mut lines = infos.flat_map(|info| &info.network.lines);
        lines.any(|line| line.peer == node && line.rtt_micros.is_some())
    }

    pub(in crate::node) fn list_lines(&self) -> Vec<Line> {
        let peers = self.peers.iter().filter(|(_, peer)| peer.is_admitted || peer.missed_bytes > 0);
        let lines = peers.map(|(id, peer)| Line {
            peer: *id,
            rtt_micros: peer.rtt.map(|rtt| u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX)),
            rate: peer.rates.incoming.map(|rate| rate.bytes_per_second),
            relay: self.link_to(*id).and_then(|link| self.links.get(link)?.relay),
            missed_bytes: peer.missed_bytes,
            is_yielding: peer.rates.yielded_at.is_some(),
        });
        let mut lines: Vec<Line> = lines.collect();
        // Each node begins with its successors, so that all nodes together cover the pairs of
        // zones.
        sort::by_key(&mut lines, |line| {
            (
                Reverse((line.missed_bytes > 0, line.relay.is_some(), line.is_yielding)),
                line.peer < self.me,
            )
        });
        lines.truncate(LINES_MAX);
        lines
    }
}
