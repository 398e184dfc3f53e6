//! Records the side of each peer in a [fork](crate::placement::lineage::Fork). Only gossip passes
//! between the sides.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use mews_base::{
    id::NodeId,
    time::{Instant, Now},
};

use super::{Membership, exchange::GOSSIP_TIMEOUT};
use crate::placement::lineage::Lineage;

/// A peer that is down for this long has not just lost its connection a moment before the others.
const OUTLASTED_AFTER: Duration = Duration::from_secs(30);

/// The side of a connected peer, by its latest lineage.
#[derive(Clone, Debug, Default)]
pub(in crate::node) enum PeerSide {
    #[default]
    Unknown,
    Same,
    /// It lacks a recovery, and is expected to adopt it.
    Lagging {
        since: Instant,
    },
    Other {
        since: Instant,
        lineage: Arc<Lineage>,
    },
}

/// Whether this node has had a quorum without a peer since they were last on the same side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::node) enum Separation {
    #[default]
    None,
    /// While the peer was down. A restart forgets this: a node that starts alone may well have been
    /// lost.
    Outlasted,
    /// While the peer had a recovery. This is saved.
    Forked,
}

impl Membership {
    /// This node, and the connected peers that are known to have its recoveries.
    pub(in crate::node) fn list_own_side(&self) -> BTreeSet<NodeId> {
        let same = self.up_peers().filter(|(_, peer)| matches!(peer.side, PeerSide::Same));
        same.map(|(id, _)| id).chain([self.me]).collect()
    }

    /// See [`Membership::suspects`]. A banned node is on no side.
    pub(super) fn is_suspect(&self, id: NodeId) -> bool {
        self.suspects.contains(&id) && !self.is_locked_out(id)
    }

    pub(in crate::node) fn record_same_side(&mut self, id: NodeId, now: Now) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if matches!(std::mem::replace(&mut peer.side, PeerSide::Same), PeerSide::Other { .. }) {
            log::info!("node {id} has the same layouts as this node again");
            // It may not know that yet.
            peer.gossiped_at = None;
        }
        if std::mem::take(&mut peer.separation) == Separation::Forked {
            self.save_by(now.mono);
        }
        self.update_admission(id, now);
    }

    /// Records a peer that has not adopted a recovery yet. If that takes too long, it has refused
    /// it.
    pub(in crate::node) fn record_lagging(&mut self, id: NodeId, lineage: Lineage, now: Now) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        match peer.side {
            PeerSide::Unknown | PeerSide::Same => peer.side = PeerSide::Lagging { since: now.mono },
            PeerSide::Lagging { since } if now.mono < since.after(GOSSIP_TIMEOUT) => {}
            PeerSide::Lagging { .. } | PeerSide::Other { .. } => {
                self.record_other_side(id, lineage, now);
            }
        }
    }

    pub(in crate::node) fn record_other_side(&mut self, id: NodeId, lineage: Lineage, now: Now) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let since = if let PeerSide::Other { since, .. } = peer.side {
            since
        } else {
            log::warn!(
                "node {id} and this node differ in a recovery of the layout, so they exchange no \
                 data; see `mews status`"
            );
            now.mono
        };
        peer.side = PeerSide::Other { since, lineage: Arc::new(lineage) };
        self.update_admission(id, now);
    }

    /// How long a peer has been connected with a lineage that this node does not merge.
    pub(in crate::node) fn time_on_other_side(&self, id: NodeId, now: Now) -> Duration {
        match self.peers.get(&id).map(|peer| &peer.side) {
            Some(PeerSide::Other { since, .. }) => now.mono.since(*since),
            Some(PeerSide::Unknown | PeerSide::Same | PeerSide::Lagging { .. }) | None => {
                Duration::ZERO
            }
        }
    }

    /// Whether this node has had a quorum without all of these peers.
    pub(in crate::node) fn has_kept_quorum_without(&self, peers: &BTreeSet<NodeId>) -> bool {
        let is_separated = |id: &NodeId| {
            self.peers.get(id).is_some_and(|peer| peer.separation != Separation::None)
        };
        !peers.is_empty() && peers.iter().all(is_separated)
    }

    pub(in crate::node) fn record_forked(&mut self, peers: &BTreeSet<NodeId>, now: Now) {
        for id in peers {
            let Some(peer) = self.peers.get_mut(id) else { continue };
            if std::mem::replace(&mut peer.separation, Separation::Forked) != Separation::Forked {
                self.save_by(now.mono);
            }
        }
    }

    /// Records the members that this node does without, if it has a quorum.
    pub(in crate::node) fn record_outlasted(&mut self, lineage: &Lineage, now: Now) {
        let is_gone = |id: &NodeId| {
            self.peers.get(id).is_some_and(|peer| peer.separation == Separation::None)
                && self.downtime(*id, now) >= OUTLASTED_AFTER
        };
        let gone: Vec<NodeId> = lineage.members().into_iter().filter(is_gone).collect();
        if !gone.is_empty() && lineage.has_quorum_among(&self.list_own_side()) {
            for id in gone {
                self.peers.entry(id).and_modify(|peer| peer.separation = Separation::Outlasted);
            }
        }
    }
}
