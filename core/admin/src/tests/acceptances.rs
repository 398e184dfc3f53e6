//! The alerts of an accepted problem, and the end of its acceptance.

use std::time::Duration;

use mews_cluster::problem::{Subject, code, fill};

use super::{alerts::Watcher, problems::three_nodes, *};
use crate::{
    accepted::{self, Acceptance},
    alert::{
        Survey,
        acceptances::{MissedProblems, review_acceptances},
    },
};

const DAY: Duration = Duration::from_hours(24);

/// Sets the step that a disk of the node `cellar` has reached.
fn fill_disk(status: &mut Status, step: Option<u8>) {
    let problem = code::NEARLY_FULL.report(Subject::Disk("data".to_owned()), "Seen.");
    let problem = step.map(|step| problem.acceptable(fill::format_extent(step)));
    status.nodes[1].problems = Vec::from_iter(problem);
}

/// A cluster whose operator has accepted a disk at 95 %.
struct Bench {
    cluster: Cluster,
    status: Status,
    missed: MissedProblems,
}

impl Bench {
    fn new() -> Self {
        let mut cluster = Cluster::replicated(3);
        let mut status = three_nodes();
        fill_disk(&mut status, Some(95));
        let problem = status.list_problems().remove(0);
        let acceptance = Acceptance { problem: problem.name(), extent: problem.extent.unwrap() };
        let accept = |cx| async move { accepted::accept_problem(&cx, &acceptance).await };
        cluster.run_flow(0, accept).unwrap();
        Self { cluster, status, missed: MissedProblems::default() }
    }

    /// Reviews once a day, at the nodes in turn. Returns whether the disk was a problem on any day.
    fn warns(&mut self, step: Option<u8>, days: usize) -> bool {
        fill_disk(&mut self.status, step);
        let mut has_warned = false;
        for day in 0..days {
            self.cluster.elapse(DAY);
            self.status.now = self.cluster.now;
            let read =
                |cx| async move { accepted::read_for_status(&cx, &accepted::PROBLEMS).await };
            let accepted = self.cluster.run_flow(day % 3, read);
            self.status.accepted_problems = accepted.iter().cloned().collect();
            has_warned |= self.status.list_problems().iter().any(|it| it.is(code::NEARLY_FULL));
            let survey = Survey::new(self.status.clone());
            self.missed.update(&survey, &accepted);
            let missed = self.missed.clone();
            let review =
                |cx| async move { review_acceptances(&cx, &survey, &accepted, &missed).await };
            self.cluster.run_flow(day % 3, review).unwrap();
        }
        has_warned
    }
}

#[test]
fn an_acceptance_ends_only_after_a_week_without_its_extent() {
    for meanwhile in [None, Some(85)] {
        let mut bench = Bench::new();
        for (step, days) in [(Some(95), 20), (meanwhile, 7), (Some(95), 1), (meanwhile, 10)] {
            assert!(!bench.warns(step, days), "{step:?} for {days} days");
        }
        assert!(bench.warns(Some(95), 1), "after {meanwhile:?}");
    }
}

#[test]
fn an_acceptance_outlasts_the_absence_and_the_start_of_its_node() {
    let mut bench = Bench::new();
    bench.status.nodes[1].up = false;
    bench.warns(None, 20);
    bench.status.nodes[1].up = true;
    bench.warns(None, 1);
    assert!(!bench.warns(Some(95), 3));
}

#[test]
fn an_acceptance_closes_its_alert_without_a_message_and_swallows_no_other() {
    let mut watcher = Watcher::new();
    fill_disk(&mut watcher.status, Some(85));
    assert_eq!(watcher.watch(20), "Mews problem: nearly-full on cellar");
    let problem = watcher.status.list_problems().remove(0);
    watcher.status.accepted_problems.insert(problem.name(), problem.extent.unwrap());
    watcher.status.nodes[2].condition.unwritable = 1;
    assert_eq!(watcher.watch(10), "Mews problem: disk-unwritable on shed");
    assert_eq!(watcher.watch(10), "");
    fill_disk(&mut watcher.status, Some(95));
    assert_eq!(watcher.watch(20), "Mews problem: nearly-full on cellar");
}

#[test]
fn a_nearly_full_quota_is_not_resolved_by_an_accepted_refusal() {
    let mut watcher = Watcher::new();
    let bucket = Subject::Bucket("b".to_owned());
    watcher.status.quota_problems = vec![code::NEARLY_FULL.report(bucket.clone(), "Seen.")];
    assert_eq!(watcher.watch(20), "Mews problem: nearly-full");
    let full = code::QUOTA_FULL.report(bucket, "Seen.").acceptable("1".to_owned());
    watcher.status.accepted_problems.insert(full.name(), "1".to_owned());
    watcher.status.quota_problems = vec![full];
    assert_eq!(watcher.watch(20), "");
}
