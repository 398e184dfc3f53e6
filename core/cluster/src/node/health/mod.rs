//! The health of this node: its disks, lines, certificates and requests. The findings reach the
//! other nodes by gossip.

mod certificates;
pub mod commands;
mod disk_report;
pub(super) mod disks;
mod filling;
mod line_watch;
pub mod metrics_series;
mod problems;
pub mod quota_watch;
pub mod salvage;
mod seekers;
pub(super) mod shortage;
mod slowness;

use std::time::Duration;

use mews_base::{
    id::ClusterId,
    time::{Instant, Now},
};

use super::{
    gossip::{DiskReport, NodeInfo, Notices},
    jobs::Schedule,
    pace::Waits,
    peers::canonicalize_address,
    state::ClusterState,
};
use crate::{
    job::Job,
    problem::{Problem, Subject, code},
    view::{CLOCK_CHANGE_MIN, PeerClock},
};
use certificates::Certificates;
use disks::Disks;
use filling::FillingDisks;
use line_watch::LineWatch;
use metrics_series::MetricsSeries;
pub(super) use problems::Problems;
use quota_watch::QuotaWatch;
use seekers::Seekers;
use shortage::ShortageWatch;
use slowness::Slowness;

/// The result of [`Job::Watch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchReport {
    /// Excludes the node's lag, which the job does not know.
    pub notices: Notices,
    /// Replace those of the last report.
    pub problems: Vec<Problem>,
    /// The number of rows that are held back, because they may have been deleted.
    pub held_rows: u64,
    /// See [`View::trusted_clock`](crate::view::View::trusted_clock).
    pub trusted_clock: PeerClock,
    /// The other cluster from whose snapshot this node was restored, until that loss is accepted.
    /// Meanwhile, further nodes may join with their snapshots of it.
    pub restored_from: Option<ClusterId>,
}

/// How long the last failed request stays visible.
const FAILURE_RESET_DELAY: Duration = Duration::from_mins(1);

pub(super) struct Health {
    pub(super) problems: Problems,
    pub(super) disks: Disks,
    pub(super) certificates: Certificates,
    pub(super) metrics_series: MetricsSeries,
    filling: FillingDisks,
    quotas: QuotaWatch,
    shortage: ShortageWatch,
    slowness: Slowness,
    lines: LineWatch,
    seekers: Seekers,
    /// The time of the last failed client request.
    failed_at: Instant,
    /// Since when nothing speaks against a salvage of the damaged database.
    may_salvage_since: Option<Instant>,
}

impl Health {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            problems: Problems::default(),
            disks: Disks::default(),
            certificates: Certificates::default(),
            metrics_series: MetricsSeries::new(now),
            filling: FillingDisks::default(),
            quotas: QuotaWatch::default(),
            shortage: ShortageWatch::default(),
            slowness: Slowness::default(),
            lines: LineWatch::default(),
            seekers: Seekers::default(),
            failed_at: now,
            may_salvage_since: None,
        }
    }

    pub(super) fn count_request(&mut self) {
        self.slowness.count_request();
    }

    pub(super) fn record_waits(&mut self, now: Now, waits: &Waits, own: &mut NodeInfo) {
        if let Some(cause) = waits.held_up_by {
            self.slowness.count_slow_request(cause);
        }
        if waits.failed {
            let failed = &mut own.condition.failed;
            *failed = failed.saturating_add(1);
            self.failed_at = now.mono;
        }
    }

    /// Records that a node at `address` has left once it knew the ID of this one.
    pub(super) fn record_seeker(&mut self, now: Now, address: &str, cluster: &mut ClusterState) {
        self.seekers.record_attempt(now.mono, &canonicalize_address(address));
        self.report_seekers(now, cluster);
    }

    fn report_seekers(&mut self, now: Now, cluster: &mut ClusterState) {
        let problem = self.seekers.find_problem(now.mono, cluster.membership.peers.is_empty());
        self.problems.set(now, code::SECOND_STORE, problem, cluster);
    }

    pub(super) fn record_disks(
        &mut self,
        now: Now,
        disks: DiskReport,
        cluster: &mut ClusterState,
        schedule: &mut Schedule,
    ) {
        self.disks.record_states(now, disks.disks, cluster, schedule);
        self.shortage.record_measurement(now.mono, disks.shortage);
        self.slowness.count_syncs(disks.syncs);
        let info = &mut cluster.membership.info;
        info.disk = disks.data.or(info.disk);
        info.condition.metadata = disks.metadata.or(info.condition.metadata);
        info.condition.unwritable = disks.unwritable;
        if now.mono >= self.failed_at.after(FAILURE_RESET_DELAY) {
            info.condition.failed = 0;
        }
        let no_inodes = disks.lacks_inodes.then(|| {
            code::NO_INODES.report(
                Subject::Disk(String::new()),
                "A disk has no free inodes, so it cannot store any more blocks; see `df -i`.",
            )
        });
        self.problems.set(now, code::NO_INODES, no_inodes, cluster);
        let holds = &cluster.membership.info.notices.holds;
        let nearly_full = self.filling.find_problems(&disks.fills, holds);
        self.problems.set(now, code::NEARLY_FULL, nearly_full, cluster);
    }

    /// Needs no timeout of its own, because jobs wake the node every second.
    pub(super) fn report_slowness_if_due(&mut self, now: Now, cluster: &mut ClusterState) {
        if !self.slowness.try_end_period(now) {
            return;
        }
        self.lines.observe_lines(now, cluster);
        self.report_seekers(now, cluster);
        let findings = [
            (code::SLOW_REQUESTS, self.slowness.find_problem(&cluster.view)),
            (code::DISK_SLOW, self.slowness.find_slow_disks()),
            (code::LINE_CUT, self.lines.find_cut_lines(cluster)),
            (code::LINE_SLOW, self.lines.find_slow_lines(cluster.view.node)),
        ];
        for (code, problem) in findings {
            self.problems.set(now, code, problem, cluster);
        }
    }

    fn record_watch_report(&mut self, now: Now, report: WatchReport, cluster: &mut ClusterState) {
        let WatchReport { mut notices, problems, held_rows, trusted_clock, .. } = report;
        let before = &mut cluster.membership.info.notices;
        notices.may_lack_writes = before.may_lack_writes;
        *before = notices;
        self.problems.replace(now, Job::Watch.name(), problems, cluster);
        cluster.membership.info.unconfirmed = held_rows;
        if cluster
            .view
            .trusted_clock
            .is_none_or(|old| old.distance_to(trusted_clock) >= CLOCK_CHANGE_MIN)
        {
            cluster.view_mut().trusted_clock = Some(trusted_clock);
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
