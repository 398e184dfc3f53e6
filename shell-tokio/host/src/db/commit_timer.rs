//! How long commits take: a disk that hardly completes writes fails requests without any error.

use std::time::{Duration, Instant};

use mews_core::block::status::SyncCounts;

use crate::mutex::Mutex;

const SLOW_COMMIT: Duration = Duration::from_secs(1);

/// The durations of the writer's commits.
#[derive(Debug, Default)]
pub struct CommitTimer(Mutex<CommitTimes>);

#[derive(Debug, Default)]
struct CommitTimes {
    /// The start of the commit in progress.
    began: Option<Instant>,
    /// The longest commit that has ended since the last call of [`CommitTimer::take_longest`].
    longest: Duration,
    syncs: SyncCounts,
}

impl CommitTimer {
    pub fn begin(&self, now: Instant) {
        self.0.lock().began = Some(now);
    }

    pub fn end(&self, now: Instant) {
        let mut state = self.0.lock();
        let took = state.began.take().map_or(Duration::ZERO, |began| now - began);
        state.longest = state.longest.max(took);
    }

    /// Counts a commit that has changed something. Others need no sync.
    pub fn count_sync(&self, took: Duration) {
        self.0.lock().syncs.count_sync(took >= SLOW_COMMIT);
    }

    pub fn take_sync_counts(&self) -> SyncCounts {
        std::mem::take(&mut self.0.lock().syncs)
    }

    /// The longest commit since the last call, the one in progress included.
    pub fn take_longest(&self, now: Instant) -> Duration {
        let mut state = self.0.lock();
        let current = state.began.map_or(Duration::ZERO, |began| now - began);
        std::mem::take(&mut state.longest).max(current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_commit_is_reported_while_running_and_once_after() {
        let commits = CommitTimer::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let longest = |seconds| commits.take_longest(at(seconds)).as_secs();
        assert_eq!(longest(0), 0);
        commits.begin(at(1));
        assert_eq!([longest(4), longest(9)], [3, 8]);
        commits.end(at(11));
        commits.begin(at(11));
        commits.end(at(12));
        assert_eq!([longest(13), longest(14)], [10, 0]);
    }
}
