//! How well a node serves its clients: reported to the other nodes.

use std::{sync::Arc, time::Duration};

use mews_base::time::Now;

use super::{
    Node,
    gossip::{DiskReport, Notices},
    pace::Waits,
    publish::CLOCK_CHANGE_MIN,
};
use crate::{
    job::Job,
    problem::{Problem, Subject, code},
    view::{PeerClock, View},
};

/// The result of [`Job::Watch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchReport {
    /// Excludes the node's lag, which the job does not know.
    pub notices: Notices,
    /// Replace those of the last report.
    pub problems: Vec<Problem>,
    /// The number of rows that are held back, because they may have been deleted.
    pub held_rows: u64,
    /// See [`View::trusted_clock`].
    pub trusted_clock: PeerClock,
}

/// How long the last failed request stays visible.
const FAILURE_RESET_DELAY: Duration = Duration::from_secs(60);

impl Node {
    /// Records a request's waits and failure: see [`Effect::Waited`](crate::effect::Effect::Waited).
    pub fn record_waits(&mut self, now: Now, waits: &Waits) {
        self.pacer.record_waits(now.mono, waits);
        if let Some(cause) = waits.held_up_by {
            self.slowness.count_slow_request(cause);
        }
        if waits.failed {
            let failed = &mut self.membership.info.condition.failed;
            *failed = failed.saturating_add(1);
            self.failed_at = now.mono;
        }
    }

    /// Records a measurement of the disks. Call this every second.
    pub fn record_disks(&mut self, now: Now, disks: DiskReport) {
        self.publish_faulty_dirs(now, &disks.disks);
        self.record_disk_states(now, disks.disks);
        self.slowness.count_syncs(disks.syncs);
        let info = &mut self.membership.info;
        info.disk = disks.data.or(info.disk);
        info.condition.metadata = disks.metadata.or(info.condition.metadata);
        info.condition.unwritable = disks.unwritable;
        if now.mono >= self.failed_at.after(FAILURE_RESET_DELAY) {
            info.condition.failed = 0;
        }
        let no_inodes = disks.lacks_inodes.then(|| {
            code::NO_INODES.report(
                Subject::Disk(String::new()),
                "A disk has no free inodes, so it takes no more blocks; see `df -i`.",
                "Delete objects or other files, or add a disk.",
            )
        });
        self.set_problems(now, code::NO_INODES, no_inodes);
    }

    pub(super) fn record_watch_report(&mut self, now: Now, report: WatchReport) {
        let WatchReport { mut notices, problems, held_rows, trusted_clock } = report;
        let before = &mut self.membership.info.notices;
        notices.may_lack_writes = before.may_lack_writes;
        *before = notices;
        self.replace_problems(now, Job::Watch.name(), problems);
        self.membership.info.unconfirmed = held_rows;
        if self
            .view
            .trusted_clock
            .is_none_or(|old| old.distance_to(trusted_clock) >= CLOCK_CHANGE_MIN)
        {
            let trusted_clock = Some(trusted_clock);
            self.view = Arc::new(View { trusted_clock, ..View::clone(&self.view) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::gossip::Space;
    use mews_base::time::{Instant, Timestamp};

    #[test]
    fn failed_request_count_resets_after_a_minute_without_failures() {
        let at = |seconds: u64| Now { mono: Instant(seconds * 1_000_000_000), wall: Timestamp(0) };
        let mut node = crate::testing::create_single_node(at(0));
        let mut failed = |seconds, waits: Option<Waits>| {
            if let Some(waits) = waits {
                node.record_waits(at(seconds), &waits);
            }
            node.record_disks(at(seconds), DiskReport::default());
            node.status(at(seconds)).nodes[0].condition.failed
        };
        assert_eq!(failed(70, Some(Waits::default())), 0);
        let mut failure = Waits::default();
        failure.failed = true;
        assert_eq!([failed(71, Some(failure)), failed(100, Some(failure))], [1, 2]);
        assert_eq!([failed(159, None), failed(160, None)], [2, 0]);
    }

    #[test]
    fn disk_space_keeps_its_last_value_without_a_measurement() {
        let mut node = crate::testing::create_single_node(Now::default());
        let space = Some(Space { total: 9, available: 4 });
        node.record_disks(
            Now::default(),
            DiskReport { data: space, metadata: space, ..DiskReport::default() },
        );
        node.record_disks(Now::default(), DiskReport { unwritable: 1, ..DiskReport::default() });
        let status = node.status(Now::default());
        let disk = status.nodes[0].disk;
        let condition = status.nodes[0].condition;
        assert_eq!((disk, condition.metadata, condition.unwritable), (space, space, 1));
    }
}
