//! Tracks whether this node may have missed a reference to one of its blocks. Such a node deletes
//! no block.
//!
//! The absence of a peer alone is no reason: the nodes that still have a quorum must free space
//! meanwhile.

use std::time::Duration;

use mews_base::time::Instant;

use super::Membership;
use crate::view::{Replicas, View};

/// The default is the state after a start or a cut.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::node) struct MissedWrites {
    /// The start of the last sync, unless a cut has followed it.
    sync_began: Option<Instant>,
    has_missed_since_sync_began: bool,
    fetched: Fetched,
}

/// The missed writes that a sync with read quorums has made up for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Fetched {
    #[default]
    Unknown,
    /// Further writes were missed during that sync, as they are during each sync on a saturated
    /// line.
    Before(Instant),
    All,
}

impl MissedWrites {
    fn record_miss(&mut self) {
        self.has_missed_since_sync_began = true;
        if self.fetched == Fetched::All {
            self.fetched = Fetched::Unknown;
        }
    }

    pub(in crate::node) fn record_sync_start(&mut self, now: Instant) {
        self.sync_began = Some(now);
        self.has_missed_since_sync_began = false;
    }

    pub(in crate::node) fn record_quorum_sync(&mut self) {
        let Some(began) = self.sync_began else { return };
        self.fetched =
            if self.has_missed_since_sync_began { Fetched::Before(began) } else { Fetched::All };
    }

    /// A copy shares only blocks that have a reference. So a write of the last `block_delay` needs
    /// no block that is due.
    pub(in crate::node) fn may_need_due_block(self, now: Instant, block_delay: Duration) -> bool {
        match self.fetched {
            Fetched::Unknown => true,
            Fetched::Before(began) => now >= began.after(block_delay),
            Fetched::All => false,
        }
    }
}

impl Membership {
    /// Records that a write has not reached the database of this node.
    pub(in crate::node) fn record_own_missed_write(&mut self) {
        self.needs_sync = true;
        self.missed_writes.record_miss();
    }
}

/// Whether the nodes that this one cannot reach are a write quorum of one of its partitions.
pub(in crate::node) fn is_cut_off(view: &View) -> bool {
    let ring = &view.ring;
    if ring.members().iter().all(|node| view.is_up(*node)) {
        return false;
    }
    let lacks_quorum = |set: Replicas<'_>| {
        set.nodes.iter().filter(|node| view.is_up(**node)).count() < set.sync_quorum()
    };
    let held = ring.partitions().filter(|(first, _)| ring.holds(view.node, *first));
    held.flat_map(|(first, _)| ring.write_sets(first)).any(lacks_quorum)
}
