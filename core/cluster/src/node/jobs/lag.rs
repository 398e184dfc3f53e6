//! Tracks whether this node may lack writes that others have acknowledged. Until it knows that it
//! lacks none, the cluster is not healthy.

use crate::job::{Job, JobOutcome};

/// The steps from a possibly missed write to the proof that none is missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::node) enum CatchUpState {
    /// Also the initial state.
    #[default]
    NeedsSync,
    Syncing,
    /// The rows are synced, but the missing blocks are not counted yet.
    NeedsCount,
    Counting,
    CaughtUp,
}

impl CatchUpState {
    pub(super) fn after_start(self, job: Job) -> Self {
        match (self, job) {
            (Self::NeedsSync, Job::Sync) => Self::Syncing,
            (Self::NeedsCount, Job::Fetch) => Self::Counting,
            _ => self,
        }
    }

    pub(super) fn after_end(self, job: Job, outcome: JobOutcome) -> Self {
        match (self, job, outcome) {
            (Self::Syncing, Job::Sync, JobOutcome::Synced { .. }) => Self::NeedsCount,
            (Self::Syncing, Job::Sync, _) => Self::NeedsSync,
            (Self::Counting, Job::Fetch, _) => Self::CaughtUp,
            _ => self,
        }
    }
}
