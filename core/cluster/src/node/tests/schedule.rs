use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use mews_base::{seed::Seed, time::Timestamp};
use mews_golden::search;
use mews_store::{Answer, Applied, Outcome, StoreError};

use super::super::{jobs::Schedule, *};
use crate::{
    effect::{Completion, Effect, LocalEffect, PeerEffect, PeerError},
    job::{Job, JobOutcome},
    testing,
    view::Config,
};

const HOUR: Duration = Duration::from_hours(1);

fn create_single_node() -> Node {
    // Resharding is due every ten seconds, which would hide the other jobs in the traces.
    let config = Config { resharding: None, ..Config::default() };
    testing::create_idle_node(
        Setup::single_node(testing::node_id(0), 1, config, Seed::new([1; 32])),
        clocks_at(Instant(0)),
    )
}

/// The next job that the node begins; a node that is alone asks for nothing else.
fn poll_job(node: &mut Node) -> Option<(EffectId, Task)> {
    match node.poll_effect()? {
        (id, NodeEffect::Run(task)) => Some((id, task)),
        other => panic!("{other:?}"),
    }
}

fn clocks_at(mono: Instant) -> Now {
    Now { mono, wall: Timestamp(1_000_000_000_000).after(mono.since(Instant(0))) }
}

/// Drives a job's task over an empty store; `fails` says whether the database does.
fn drive_job(mut task: Task, now: Now, fails: bool) {
    task.start(now);
    while let Some((id, effect)) = task.poll_effect() {
        let failure = || PeerError::Store(StoreError::Engine("injected".to_owned()));
        let completion = match effect {
            Effect::At(_, PeerEffect::Read(read)) => Completion::Read(if fails {
                Err(failure())
            } else {
                Ok(match read {
                    mews_store::Read::Get(keys) => Answer::Values(vec![None; keys.len()]),
                    mews_store::Read::Count(tables) => Answer::Counts(vec![0; tables.len()]),
                    _ => Answer::Rows(vec![]),
                })
            }),
            Effect::At(_, PeerEffect::Commit(_)) => {
                Completion::Committed(Ok(Outcome::Applied(Applied::default())))
            }
            Effect::At(_, PeerEffect::Holds(_)) => panic!("no job of a single node asks for this"),
            Effect::Local(LocalEffect::Chore(_)) if fails => Completion::Chore(Err(failure())),
            Effect::Local(LocalEffect::Chore(_)) => {
                Completion::Chore(Ok(mews_store::block::chore::ChoreReport::Files(vec![])))
            }
            other => panic!("{other:?} is not a job's"),
        };
        task.handle_event(now, id, completion);
    }
    assert!(task.is_done(), "an empty store leaves nothing to wait for");
}

/// A node whose jobs end as soon as they begin, and what it does, line by line.
struct JobTrace {
    node: Node,
    now: Instant,
    text: String,
    fails: bool,
}

impl JobTrace {
    fn new(fails: bool) -> Self {
        let node = create_single_node();
        Self { node, now: Instant(0), text: String::new(), fails }
    }

    fn clock(&self) -> String {
        let seconds = self.now.since(Instant(0)).as_secs();
        format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
    }

    /// Runs for this time. Counts all jobs, but leaves the `quiet` ones out of the trace.
    fn run(&mut self, time: Duration, quiet: &[&str]) -> BTreeMap<&'static str, u32> {
        let end = self.now.after(time);
        let mut counts = BTreeMap::new();
        while let Some((next, _)) = self.node.poll_timeout().filter(|(next, _)| *next < end) {
            self.now = self.now.max(next);
            self.node.handle_timeout(clocks_at(self.now));
            while let Some((id, task)) = poll_job(&mut self.node) {
                let name = task.name();
                *counts.entry(name).or_default() += 1;
                if !quiet.contains(&name) && !FREQUENT_JOBS.contains(&name) {
                    writeln!(self.text, "{} {name}", self.clock()).unwrap();
                }
                drive_job(task, clocks_at(self.now), self.fails);
                self.node.handle_event(clocks_at(self.now), id, NodeEvent::Done);
            }
        }
        self.now = end;
        counts
    }
}

/// Jobs that the trace of a day leaves out.
const UNTRACED_JOBS: [&str; 3] = ["queue", "scrub", "sync"];

/// Jobs that poll every few seconds or minutes. No trace shows them.
const FREQUENT_JOBS: [&str; 10] = [
    "alerts", "events", "fetch", "keep", "offload", "quotas", "repair", "snapshot", "trash",
    "watch",
];

#[test]
#[ignore = "left to .ci/run"]
fn hourly_and_daily_jobs_run_on_schedule() {
    let mut trace = JobTrace::new(false);
    let hours = search::size(2, 25);
    let counts = trace.run(HOUR * hours, &UNTRACED_JOBS);
    let mut expected = String::new();
    for hour in 0..hours {
        if hour % 24 == 0 {
            writeln!(expected, "{hour:02}:00:05 intents").unwrap();
        }
        writeln!(expected, "{hour:02}:01:00 uploads").unwrap();
        if hour % 24 == 0 {
            writeln!(expected, "{hour:02}:05:00 orphans").unwrap();
        }
        writeln!(expected, "{hour:02}:10:00 lifecycle").unwrap();
    }
    assert_eq!(trace.text, expected);
    assert_eq!((counts["queue"], counts["scrub"]), (hours * 3600 - 5, hours * 60));
}

#[test]
fn jobs_start_on_schedule_in_the_first_minutes() {
    let mut trace = JobTrace::new(false);
    trace.run(Duration::from_secs(2), &[]);
    trace.text.push_str("...\n");
    trace.run(Duration::from_secs(57), &["queue", "sync"]);
    trace.run(Duration::from_secs(3), &[]);
    trace.text.push_str("...\n");
    trace.run(Duration::from_mins(5), &["queue", "sync"]);
    assert_eq!(
        trace.text,
        "\
...
00:00:03 scrub
00:00:05 intents
00:00:59 queue
00:01:00 queue
00:01:00 uploads
00:01:01 queue
...
00:01:03 scrub
00:02:03 scrub
00:03:03 scrub
00:04:03 scrub
00:05:00 orphans
00:05:03 scrub
"
    );
}

/// Before the first sync, the rows of the node may be out of date.
#[test]
#[ignore = "left to .ci/run"]
fn nothing_is_deleted_before_the_first_sync() {
    let mut trace = JobTrace::new(true);
    let counts = trace.run(HOUR * search::size(2, 3 * 24), &[]);
    let names: Vec<&str> = counts.into_keys().collect();
    assert_eq!(
        names,
        [
            "alerts", "events", "fetch", "keep", "quotas", "scrub", "snapshot", "sync", "trash",
            "watch"
        ],
        "every sync fails"
    );
    trace.fails = false;
    let counts = trace.run(HOUR * search::size(2, 24), &[]);
    for name in ["queue", "intents", "uploads", "orphans", "offload", "repair"] {
        assert!(counts.contains_key(name), "{name}: {counts:?}");
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn failed_job_is_retried_with_exponential_backoff() {
    let mut trace = JobTrace::new(true);
    trace.node.jobs.has_synced = true;
    trace.run(Duration::from_secs(200), &["intents", "uploads", "orphans", "scrub", "sync"]);
    assert_eq!(
        trace.text,
        "\
00:00:00 queue
00:00:01 queue
00:00:03 queue
00:00:07 queue
00:00:15 queue
00:00:31 queue
00:01:03 queue
00:02:03 queue
00:03:03 queue
"
    );
    let counts =
        trace.run(HOUR * search::size(2, 24), &["queue", "scrub", "orphans", "uploads", "sync"]);
    // Alerts must keep their pace while the database fails.
    assert!(counts.iter().all(|(job, count)| *count <= 1500 || *job == "alerts"), "{counts:?}");
    assert!(
        search::is_quick() || (20..30).contains(&counts["orphans"]),
        "once an hour: {counts:?}"
    );
    trace.fails = false;
    trace.text.clear();
    trace
        .run(Duration::from_hours(1), &["scrub", "uploads", "orphans", "intents", "queue", "sync"]);
    let counts = trace.run(Duration::from_mins(1), &["queue", "scrub", "sync"]);
    assert_eq!(counts["queue"], 60, "back to its pace after the first success");
}

#[test]
fn only_jobs_that_share_a_slot_wait_for_each_other() {
    let mut node = create_single_node();
    node.jobs.has_synced = true;
    let begin = |node: &mut Node, seconds| {
        node.handle_timeout(clocks_at(Instant(0).after(Duration::from_secs(seconds))));
        let mut begun = Vec::new();
        while let Some((id, task)) = poll_job(node) {
            begun.push((id, task.name()));
        }
        begun
    };
    let first = begin(&mut node, 0);
    assert_eq!(
        first.iter().map(|(_, name)| *name).collect::<Vec<_>>(),
        ["queue", "intents", "watch", "trash"]
    );
    let own: Vec<_> = begin(&mut node, 1000).iter().map(|(_, name)| *name).collect();
    assert_eq!(
        own,
        ["fetch", "keep", "sync", "alerts", "quotas", "snapshot"],
        "each has a slot of its own"
    );
    let next = |node: &Node| node.poll_timeout().map(|(_, reason)| reason);
    assert_eq!(next(&node), Some(Reason("peers")), "all slots are taken");
    assert!(begin(&mut node, 1000).is_empty());
    // The queue's task has left no verdict: it has panicked. It is retried nevertheless.
    let now = clocks_at(Instant(0).after(Duration::from_secs(1000)));
    node.handle_event(now, first[0].0, NodeEvent::Done);
    assert_eq!(node.poll_timeout().map(|(at, _)| at), Some(now.mono.after(Duration::from_secs(1))));
    assert!(node.jobs.schedule.find_next_job().is_some_and(|(_, job)| job == Job::Queue));
    node.handle_event(now, first[1].0, NodeEvent::Done);
    assert_eq!(begin(&mut node, 1000)[0].1, "scrub", "waiting since the first seconds");
    // An event for an unknown effect changes nothing.
    node.handle_event(now, EffectId(99), NodeEvent::Done);
    assert!(begin(&mut node, 1000).is_empty());
}

#[test]
fn job_that_keeps_failing_is_gossiped_with_its_error_until_it_succeeds() {
    let mut node = create_single_node();
    node.jobs.has_synced = true;
    let mut run = |minute, fails| {
        let now = clocks_at(Instant(0).after(Duration::from_mins(minute)));
        node.handle_timeout(now);
        while let Some((id, task)) = poll_job(&mut node) {
            let fails = fails && task.name() == "queue";
            drive_job(task, now, fails);
            node.handle_event(now, id, NodeEvent::Done);
        }
        let gossiped = node.cluster.membership.info.problems.iter();
        String::from_iter(gossiped.filter(|it| it.code == "job-failing").map(|it| &*it.seen))
    };
    assert_eq!([run(1, true), run(2, true)], ["", ""]);
    assert!(run(3, true).starts_with("The job queue is failing: "));
    assert_eq!(run(4, false), "");
}

#[test]
fn status_keeps_the_last_job_error_after_a_success() {
    let mut node = create_single_node();
    node.jobs.has_synced = true;
    let queue = |node: &Node| {
        let now = clocks_at(Instant(0).after(Duration::from_secs(100)));
        let found = node.status(now).jobs.into_iter().find(|status| status.job == Job::Queue);
        let status = found.expect("there is one");
        (status.failures, status.errors, status.last_error)
    };
    let run = |node: &mut Node, seconds, fails| {
        let now = clocks_at(Instant(0).after(Duration::from_secs(seconds)));
        node.handle_timeout(now);
        while let Some((id, task)) = poll_job(node) {
            let fails = fails && task.name() == "queue";
            drive_job(task, now, fails);
            node.handle_event(now, id, NodeEvent::Done);
        }
        now.mono
    };
    assert_eq!(queue(&node), (0, 0, None));
    let failed = run(&mut node, 1, true);
    let (failures, errors, last) = queue(&node);
    assert_eq!((failures, errors), (1, 1));
    let last = last.expect("it has failed");
    assert!(last.at == failed && last.reason.contains("injected"), "{last:?}");
    run(&mut node, 10, false);
    assert_eq!(queue(&node), (0, 1, Some(last)));
}

#[test]
fn job_requested_during_its_run_runs_once_more() {
    let hour = Some(Duration::from_hours(1));
    let config =
        Config { snapshot_interval: hour, webhooks: vec!["a".to_owned()], ..Config::default() };
    let mut schedule = Schedule::new(Instant(0), &config);
    let at = |seconds| Instant(0).after(Duration::from_secs(seconds));
    let sync = |schedule: &Schedule| {
        schedule.list_statuses().find(|line| line.job == Job::Sync).unwrap().due
    };
    let begin = |schedule: &mut Schedule, now| {
        while schedule.start_due_job(now).is_some_and(|job| job != Job::Sync) {}
        assert_eq!(sync(schedule), None, "it runs");
    };
    begin(&mut schedule, at(5));
    schedule.make_due(at(6), Job::Sync);
    schedule.make_due(at(7), Job::Sync);
    assert_eq!(sync(&schedule), None, "what runs goes on");
    let wait = schedule.end_run(at(8), Job::Sync, JobOutcome::Synced { version: 1 });
    assert_eq!((wait, sync(&schedule)), (Duration::ZERO, Some(at(8))));
    begin(&mut schedule, at(8));
    schedule.end_run(at(9), Job::Sync, JobOutcome::Synced { version: 1 });
    assert_eq!(sync(&schedule), Some(at(609)), "once is enough");
    begin(&mut schedule, at(609));
    schedule.make_due(at(610), Job::Sync);
    schedule.record_cancel(at(611), Job::Sync);
    begin(&mut schedule, at(611));
    schedule.end_run(at(612), Job::Sync, JobOutcome::Done);
    assert_eq!(sync(&schedule), Some(at(1212)), "that run was the other one");
}
