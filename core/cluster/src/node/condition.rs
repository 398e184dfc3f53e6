//! How well a node serves its clients: reported to the other nodes.

use std::{sync::Arc, time::Duration};

use mews_base::time::Now;

use super::{
    Node,
    gossip::{Disks, Notices, Problem},
    pace::Waits,
    publish::CLOCK_STEP,
};
use crate::view::{PeerClock, View};

/// The result of [`Job::Watch`](crate::job::Job::Watch).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    /// Excludes the node's lag and the state of its disks, which the job does not know.
    pub notices: Notices,
    /// The number of rows that are held back, because they may have been deleted.
    pub held_rows: u64,
    /// See [`View::trusted_clock`].
    pub trusted_clock: PeerClock,
}

const NO_INODES: &str = "A disk has no free inodes, so it takes no more blocks; see `df -i`. Delete objects or other files, or add a disk.";

/// How long the last failed request stays visible.
const CALM: Duration = Duration::from_secs(60);

impl Node {
    /// Records a request's waits and failure: see [`Effect::Waited`](crate::effect::Effect::Waited).
    pub fn waited(&mut self, now: Now, waits: &Waits) {
        self.pacer.waited(now.mono, waits);
        if waits.failed {
            let failed = &mut self.membership.card.condition.failed;
            *failed = failed.saturating_add(1);
            self.failed_at = now.mono;
        }
    }

    /// Records a measurement of the disks. Call this every few seconds.
    pub fn measured(&mut self, now: Now, disks: Disks) {
        let card = &mut self.membership.card;
        card.disk = disks.data.or(card.disk);
        card.condition.metadata = disks.metadata.or(card.condition.metadata);
        card.condition.unwritable = disks.unwritable;
        if now.mono >= self.failed_at.after(CALM) {
            card.condition.failed = 0;
        }
        card.notices.problems.remove(&Problem::Inodes);
        if disks.lacks_inodes {
            card.notices.problems.insert(Problem::Inodes, NO_INODES.to_owned());
        }
    }

    pub(super) fn record_watched(&mut self, watched: Watched) {
        let Watched { mut notices, held_rows, trusted_clock } = watched;
        let before = &mut self.membership.card.notices;
        notices.may_lack_writes = before.may_lack_writes;
        notices.problems.extend(before.problems.remove_entry(&Problem::Inodes));
        *before = notices;
        self.count_unconfirmed((self.unconfirmed.0, held_rows));
        if self.view.trusted_clock.is_none_or(|old| old.distance_to(trusted_clock) >= CLOCK_STEP) {
            let trusted_clock = Some(trusted_clock);
            self.view = Arc::new(View { trusted_clock, ..View::clone(&self.view) });
        }
    }

    pub(super) fn count_unconfirmed(&mut self, (kept, held): (u64, u64)) {
        self.unconfirmed = (kept, held);
        self.membership.card.unconfirmed = kept.saturating_add(held);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::gossip::Space;
    use mews_base::time::{Instant, Timestamp};

    #[test]
    fn failed_requests_are_told_until_none_has_failed_for_a_minute() {
        let at = |seconds: u64| Now { mono: Instant(seconds * 1_000_000_000), wall: Timestamp(0) };
        let mut node = crate::testing::alone(at(0));
        let mut failed = |seconds, waits: Option<Waits>| {
            if let Some(waits) = waits {
                node.waited(at(seconds), &waits);
            }
            node.measured(at(seconds), Disks::default());
            node.status(at(seconds)).nodes[0].condition.failed
        };
        assert_eq!(failed(70, Some(Waits::default())), 0);
        let mut failure = Waits::default();
        failure.failed = true;
        assert_eq!([failed(71, Some(failure)), failed(100, Some(failure))], [1, 2]);
        assert_eq!([failed(159, None), failed(160, None)], [2, 0]);
    }

    #[test]
    fn what_is_not_measured_is_remembered() {
        let mut node = crate::testing::alone(Now::default());
        let space = Some(Space { total: 9, available: 4 });
        node.measured(Now::default(), Disks { data: space, metadata: space, ..Disks::default() });
        node.measured(Now::default(), Disks { unwritable: 1, ..Disks::default() });
        let status = node.status(Now::default());
        let (disk, condition) = (status.nodes[0].disk, status.nodes[0].condition);
        assert_eq!((disk, condition.metadata, condition.unwritable), (space, space, 1));
    }
}
