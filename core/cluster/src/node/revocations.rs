//! Tracks whether this node may have missed a revocation: a deleted key or token, or a bucket that was made private.
//!
//! Revocations go to every connected node. One that was off or cut off trusts its own rows again once a sync has compared
//! the full-copy tables with a quorum, from beginning to end without another cut.

use mews_base::id::NodeId;

use super::Node;
use crate::view::AccessRows;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum FullCopySync {
    #[default]
    Needed,
    Running,
    Done,
}

impl FullCopySync {
    pub(super) fn record_start(&mut self) {
        if *self == Self::Needed {
            *self = Self::Running;
        }
    }

    pub(super) fn record_success(&mut self) {
        if *self == Self::Running {
            *self = Self::Done;
        }
    }
}

impl Node {
    pub(super) fn watch_full_copy_quorum(&mut self) {
        if !self.view.has_role() || !self.reaches_full_copy_quorum() {
            self.membership.full_copy_sync = FullCopySync::Needed;
        }
    }

    fn reaches_full_copy_quorum(&self) -> bool {
        let answers = |id: &&NodeId| {
            if **id == self.view.node {
                return !self.view.recovering;
            }
            let info = self.membership.peers.get(*id).and_then(|peer| peer.info.as_ref());
            self.view.is_up(**id) && !info.is_some_and(|info| info.recovering)
        };
        let replicas = self.view.ring.full_copy();
        replicas.nodes.iter().filter(answers).count() >= replicas.read_quorum()
    }

    pub(super) fn assess_access_rows(&self) -> AccessRows {
        let is_synced =
            self.membership.full_copy_sync == FullCopySync::Done && !self.view.recovering;
        if is_synced || self.view.ring.members().len() <= 1 {
            AccessRows::Current
        } else if self.reaches_full_copy_quorum() {
            AccessRows::Unconfirmed
        } else {
            AccessRows::CutOff
        }
    }
}
