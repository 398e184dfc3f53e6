//! Keeps the node's own [problems](crate::problem) for gossip, and the time at which it first saw
//! each problem.

use std::{collections::BTreeMap, time::Duration};

use mews_base::time::{Instant, Now, Timestamp};

use crate::{
    node::{state::ClusterState, status::Status},
    problem::{Code, Problem, ProblemKey, REPORTED_MAX, Subject, code},
    view::CLOCK_CHANGE_MIN,
};

/// The interval between looks for new problems. Each costs as much as a status.
const TRACKING_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(in crate::node) struct Problems {
    /// The node's own problems, by reporter: a code or a job.
    reported: BTreeMap<&'static str, Vec<Problem>>,
    /// By the monotonic clock, because the wall clock may be corrected later.
    first_seen: BTreeMap<ProblemKey, Instant>,
    tracked_at: Option<Instant>,
}

fn to_wall(now: Now, at: Instant) -> Timestamp {
    now.wall.before(now.mono.since(at))
}

impl Problems {
    pub(in crate::node) fn list_first_seen(&self, now: Now) -> BTreeMap<ProblemKey, Timestamp> {
        self.first_seen.iter().map(|(key, at)| (key.clone(), to_wall(now, *at))).collect()
    }

    /// Replaces this node's problems of one code.
    pub(in crate::node) fn set(
        &mut self,
        now: Now,
        code: Code,
        problems: impl IntoIterator<Item = Problem>,
        cluster: &mut ClusterState,
    ) {
        self.replace(now, code.name, problems, cluster);
    }

    /// Reports the risky settings that other nodes cannot see. `fuse_dirs` are the node's
    /// directories on FUSE file systems.
    pub(in crate::node) fn report_settings(
        &mut self,
        now: Now,
        fuse_dirs: &[String],
        cluster: &mut ClusterState,
    ) {
        let seen = "With metadata_fsync = false, a power failure loses its newest metadata, which it \
                    then fetches from replicas.";
        let step = "Remove the setting, unless you accept that risk.";
        let unsynced = (!cluster.view.config.metadata_fsync)
            .then(|| code::NO_FSYNC.report(Subject::Node, seen).with_step(step.to_owned()));
        let on_fuse = fuse_dirs.iter().map(|dir| {
            let seen = format!(
                "{dir} is on a FUSE file system, which may lose acknowledged writes in a power cut."
            );
            let step = "If it is a pool, use its disks directly, unless you accept that risk.";
            code::NO_FSYNC.report(Subject::Disk(dir.clone()), seen).with_step(step.to_owned())
        });
        self.set(now, code::NO_FSYNC, unsynced.into_iter().chain(on_fuse), cluster);
    }

    pub(super) fn replace(
        &mut self,
        now: Now,
        reporter: &'static str,
        problems: impl IntoIterator<Item = Problem>,
        cluster: &mut ClusterState,
    ) {
        let Problems { reported, first_seen, .. } = self;
        let before = reported.remove(reporter).unwrap_or_default();
        let date = |problem: Problem| {
            let problem = problem.on(cluster.view.node);
            let key = problem.key();
            let old = before.iter().find(|old| old.key() == key).and_then(|old| old.since);
            let seen = to_wall(now, *first_seen.entry(key).or_insert(now.mono));
            // A time that drifts would cause gossip.
            let is_near =
                |old: &Timestamp| Duration::from_millis(old.0.abs_diff(seen.0)) < CLOCK_CHANGE_MIN;
            let since = problem.since.or(old.filter(is_near)).unwrap_or(seen);
            problem.since(since)
        };
        let present: Vec<Problem> = problems.into_iter().take(REPORTED_MAX).map(date).collect();
        for key in before.iter().map(Problem::key) {
            if present.iter().all(|problem| problem.key() != key) {
                first_seen.remove(&key);
            }
        }
        reported.insert(reporter, present);
        cluster.membership.info.problems = reported.values().flatten().cloned().collect();
    }

    /// Records the beginning of new problems, and forgets those that have ended.
    pub(in crate::node) fn track(&mut self, status: &Status) {
        let now = status.now;
        let keys = status.list_all_problems().into_iter().map(|problem| problem.key());
        let Problems { first_seen, .. } = self;
        let date = |key| {
            let at = first_seen.get(&key).copied().unwrap_or(now.mono);
            (key, at)
        };
        *first_seen = keys.map(date).collect();
    }

    /// Returns whether the regular look at the problems is due, and records its time. It needs no
    /// timeout, because jobs wake the node every second. Other reads of the status do not count as
    /// such a look, because only the regular one also records the drained nodes.
    pub(in crate::node) fn begin_tracking_if_due(&mut self, now: Now) -> bool {
        let is_due = self.tracked_at.is_none_or(|at| now.mono >= at.after(TRACKING_INTERVAL));
        if is_due {
            self.tracked_at = Some(now.mono);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{Node, control::ReportProblems};

    fn at(seconds: u64) -> Now {
        Now { mono: Instant(seconds * 1_000_000_000), wall: Timestamp(seconds * 1000) }
    }

    fn read_since(node: &Node, now: Now, code: Code) -> Option<u64> {
        let problems = node.status(now).list_problems();
        Some(problems.iter().find(|problem| problem.is(code))?.since?.seconds())
    }

    #[test]
    fn a_reported_problem_keeps_its_beginning_until_it_ends() {
        let mut node = crate::testing::create_single_node(at(0));
        let mut report = |now: Now, seen: Option<&str>| {
            let problem = seen.map(|seen| code::NO_INODES.report(Subject::Node, seen));
            node.control(now, ReportProblems(code::NO_INODES, Vec::from_iter(problem)));
            read_since(&node, now, code::NO_INODES)
        };
        assert_eq!([report(at(5), Some("a")), report(at(500), Some("b"))], [Some(5); 2]);
        let corrected = Now { wall: Timestamp(9_600_000), ..at(600) };
        assert_eq!(report(corrected, Some("b")), Some(9005));
        assert_eq!([report(at(700), None), report(at(701), Some("a"))], [None, Some(701)]);
    }

    #[test]
    fn directory_on_fuse_is_a_problem() {
        let mut node = crate::testing::create_single_node(at(0));
        node.record_fuse_dirs(at(5), &["/pool".to_owned()]);
        assert_eq!(read_since(&node, at(9), code::NO_FSYNC), Some(5));
    }

    #[test]
    fn a_problem_in_the_status_begins_before_anybody_asks() {
        let mut node = crate::testing::create_single_node(at(0));
        node.cluster.membership.info.unconfirmed = 1;
        node.handle_timeout(at(20));
        node.handle_timeout(at(40));
        assert_eq!(read_since(&node, at(900), code::HELD_ROWS), Some(20));
    }
}
