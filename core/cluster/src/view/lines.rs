//! The lines to peers, as tasks see them.

use mews_base::id::NodeId;

use super::View;

/// 100 Mbit/s. On a faster line, a further copy of each block costs less than fetching it later.
pub const FAST_RATE: u64 = 12_500_000;

/// The bytes per second of the line to a peer, in each direction in which it is a bottleneck.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlowRates {
    pub incoming: Option<u64>,
    pub outgoing: Option<u64>,
    /// The most that any distant node gets from the peer.
    pub uplink: Option<u64>,
}

impl SlowRates {
    /// For a node that has not measured the line itself.
    pub fn guess_incoming(self) -> Option<u64> {
        self.incoming.map(|rate| self.uplink.unwrap_or(rate))
    }
}

impl View {
    pub fn slow_rates(&self, node: NodeId) -> SlowRates {
        self.peers.get(&node).map_or_default(|peer| peer.slow_rates)
    }

    /// Whether a block to or from `node` would pass one of its `holders`.
    pub fn is_relayed_by(&self, node: NodeId, holders: &[NodeId]) -> bool {
        self.peers.get(&node).and_then(|peer| peer.relay).is_some_and(|it| holders.contains(&it))
    }
}
