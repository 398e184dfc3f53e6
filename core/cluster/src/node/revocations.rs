//! Tracks whether this node may have missed a revocation: a deleted key or token, or a bucket that was made private.
//!
//! Revocations go to every connected node. One that was off, cut off or unable to write trusts its own rows again once
//! [`Job::Access`] has compared the full-copy tables with a quorum, from beginning to end without another fault.

use std::time::Duration;

use mews_base::{id::NodeId, time::Instant};
use mews_store::block::status::DiskState;

use super::Node;
use crate::{
    job::{Job, JobOutcome},
    problem::code,
    rpc::ACK_LIFETIME,
    view::AccessRows,
};

/// The pause after a comparison for which the peers were not ready.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ComparisonState {
    #[default]
    Needed,
    Running,
    Done,
}

/// The comparison of the full-copy tables.
#[derive(Debug, Default)]
pub(super) struct FullCopySync {
    state: ComparisonState,
    not_before: Instant,
}

impl FullCopySync {
    /// Also voids a comparison in progress.
    pub(super) fn distrust_rows(&mut self) {
        self.state = ComparisonState::Needed;
    }

    /// The comparison waits for the end of that write. Until then, the other nodes may lack its rows too.
    pub(super) fn record_failed_commit(&mut self, now: Instant) {
        self.distrust_rows();
        self.not_before = self.not_before.max(now.after(ACK_LIFETIME));
    }

    pub(super) fn record_start(&mut self) {
        self.state = ComparisonState::Running;
    }

    /// `backoff` is the schedule's wait after a failure.
    pub(super) fn record_end(&mut self, now: Instant, outcome: JobOutcome, backoff: Duration) {
        if self.state != ComparisonState::Running {
            return;
        }
        if outcome == JobOutcome::Done {
            self.state = ComparisonState::Done;
        } else {
            self.distrust_rows();
            self.not_before = now.after(backoff.max(RETRY_DELAY));
        }
    }
}

impl Node {
    /// Needs no timeout of its own, because jobs wake the node every second.
    pub(super) fn watch_access_rows(&mut self, now: Instant) {
        let quorum = self.view.ring.full_copy().read_quorum();
        if !self.can_store_revocations() || self.count_answering_nodes() < quorum {
            self.membership.full_copy_sync.distrust_rows();
        }
        if self.is_access_job_due(now) {
            self.schedule.make_due(now, Job::Access);
        }
    }

    pub(super) fn is_access_job_due(&self, now: Instant) -> bool {
        let FullCopySync { state, not_before } = self.membership.full_copy_sync;
        state == ComparisonState::Needed
            && not_before <= now
            && self.view.ring.members().len() > 1
            && self.can_store_revocations()
            && self.count_answering_nodes() >= self.view.ring.full_copy().sync_quorum()
    }

    /// Whether revocations are sent to this node, and its database takes and keeps them.
    fn can_store_revocations(&self) -> bool {
        let info = &self.membership.info;
        self.view.has_role()
            && !self.view.recovering
            && !info.disks.iter().any(|disk| disk.is_metadata && disk.state != DiskState::Ok)
            && !info.problems.iter().any(|problem| problem.is(code::DATABASE_DAMAGED))
    }

    /// The storage nodes that can answer a read of the full-copy tables.
    fn count_answering_nodes(&self) -> usize {
        let answers = |id: &&NodeId| {
            if **id == self.view.node {
                return !self.view.recovering;
            }
            let info = self.membership.peers.get(*id).and_then(|peer| peer.info.as_ref());
            self.view.is_up(**id) && !info.is_some_and(|info| info.recovering)
        };
        self.view.ring.full_copy().nodes.iter().filter(answers).count()
    }

    pub(super) fn assess_access_rows(&self) -> AccessRows {
        let is_synced =
            self.membership.full_copy_sync.state == ComparisonState::Done && !self.view.recovering;
        if is_synced || self.view.ring.members().len() <= 1 {
            AccessRows::Current
        } else if self.count_answering_nodes() >= self.view.ring.full_copy().read_quorum() {
            AccessRows::Unconfirmed
        } else {
            AccessRows::CutOff
        }
    }
}
