//! How much of the machine background jobs may use.

use std::time::Duration;

use super::yield_to_requests;
use crate::{
    node::pace::WorkKind,
    task::Cx,
    time::Instant,
    view::{Pace, View},
};

/// A run ends after this time, and the job starts again. A run keeps the view from its start, and a new layout waits
/// for every run with an older view.
pub(super) const SLICE_LENGTH: Duration = Duration::from_secs(20);

/// The time slice of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeSlice {
    end: Instant,
    pace: Pace,
}

impl TimeSlice {
    pub(super) fn begin(cx: Cx, view: &View) -> Self {
        Self { end: cx.now().mono.after(SLICE_LENGTH), pace: view.config.tuning.pace }
    }

    pub(super) fn is_over(self, cx: Cx) -> bool {
        cx.now().mono >= self.end
    }

    /// The number of blocks in flight. Each is in memory as a whole: 16 MiB at most with blocks of 1 MiB.
    pub(super) fn blocks_in_flight(self) -> usize {
        match self.pace {
            Pace::Idle => 1,
            Pace::Normal => 4,
            Pace::Fast => 16,
        }
    }

    pub(super) async fn rest(self, cx: Cx, work: WorkKind, began: Instant) {
        yield_to_requests(cx, work, began, 1).await;
    }
}
