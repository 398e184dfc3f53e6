//! Schedules background jobs.
//!
//! The queue has a slot of its own because deletes wait for it. Fetching and the sync have their own
//! because layouts wait for them. Snapshots have one because they rest longer than they work, certificates because they
//! wait for their authority, events and alerts because webhooks may be slow, resharding and the comparison
//! of keys because requests wait for them, the watch because the status does, and kept data because a recovery does.
//! All others share one: each reads the whole disk, and two at once would only disturb each other. The job that has
//! waited longest runs first, and pauses after a time slice.

use std::{ops::Range, time::Duration};

use mews_base::{backoff::Backoff, time::Instant};

use crate::node::status::{JobError, JobStatus};
use crate::{
    job::{Job, JobOutcome},
    view::Config,
};

/// The timing of a job.
struct JobTiming {
    /// From the process's start to the first run.
    delay: Duration,
    /// From the end of a run to the next.
    interval: Duration,
    /// The first wait after a failed run. It doubles with each further failure.
    retry: Duration,
    /// The longest wait after a failed run.
    retry_max: Duration,
}

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

const fn build_timing(delay: Duration, interval: Duration, retry: Range<Duration>) -> JobTiming {
    JobTiming { delay, interval, retry: retry.start, retry_max: retry.end }
}

/// A job's first run, its interval, and the range of its waits after a failure.
fn choose_timing(job: Job) -> JobTiming {
    match job {
        // Deleted data should be gone soon. An empty run costs microseconds.
        Job::Queue => build_timing(Duration::ZERO, SECOND, SECOND..MINUTE),
        // Equal replicas cost a fingerprint for each partition. The first run is soon after the start, because the node has
        // missed writes since its stop.
        Job::Sync => build_timing(seconds(5), seconds(600), seconds(10)..seconds(300)),
        // Cleans up after the previous process. Later on, this process leaves nothing.
        Job::Intents => build_timing(Duration::ZERO, DAY, MINUTE..HOUR),
        Job::Uploads => build_timing(MINUTE, HOUR, MINUTE..HOUR),
        // One run a day has work. The others cost a read.
        Job::Lifecycle => build_timing(seconds(600), HOUR, MINUTE..HOUR),
        // Not in the first minutes, because the disk is busy after a crash.
        Job::Orphans => build_timing(seconds(300), DAY, MINUTE..HOUR),
        // One run a day has a batch. The others cost some reads.
        Job::Scrub => build_timing(seconds(3), MINUTE, MINUTE..HOUR),
        // Each run handles the present queue, for some seconds at most. An empty run costs microseconds.
        Job::Fetch => build_timing(SECOND, SECOND, SECOND..MINUTE),
        // An empty run costs two reads. While the new holders still fetch, each run asks them again, which costs them
        // little.
        Job::Offload => build_timing(MINUTE, MINUTE, MINUTE..seconds(300)),
        // An operator may be waiting for it. An empty run costs two reads.
        Job::Repair => build_timing(seconds(5), seconds(5), MINUTE..HOUR),
        // An empty run costs a read. The cluster is degraded until a retry succeeds.
        Job::Snapshot => build_timing(MINUTE, MINUTE, MINUTE..seconds(600)),
        // An empty run reads the certificates. The job has its own delays for the authority. The first run is when a node
        // that has just started is connected to the others.
        Job::Certificates => build_timing(seconds(5), seconds(10), seconds(5)..MINUTE),
        // Somebody waits for the events. An empty run costs a read.
        Job::Events => build_timing(SECOND, SECOND, SECOND..MINUTE),
        // Requests wait for a slice that a failed run has left frozen. The configuration shortens the interval.
        Job::Reshard => build_timing(MINUTE, MINUTE, SECOND..MINUTE),
        // A run costs some reads of single rows.
        Job::Watch => build_timing(Duration::ZERO, seconds(5), SECOND..MINUTE),
        // An empty run costs a read. While data is kept, every other run starts a sync. A new layout starts it at once, and so
        // does the end of a recovery.
        Job::Keep => build_timing(SECOND, seconds(30), seconds(2)..MINUTE),
        // Without a target, a run costs a read. A longer pause would miss the node's turn to send.
        Job::Alerts => build_timing(seconds(10), seconds(10), seconds(5)..seconds(10)),
        // It runs only on demand (`revocations`). Until it succeeds, each request asks other nodes for its key and bucket.
        Job::Access => build_timing(DAY, DAY, SECOND..seconds(30)),
        // When a quota refuses a write, the status must report that within a minute. An empty run costs a read.
        Job::Quotas => build_timing(seconds(10), seconds(10), seconds(10)..MINUTE),
        // It follows the free space, which is measured as often. An empty run costs some reads. A new layout, level or lifetime
        // starts it at once.
        Job::Trash => build_timing(Duration::ZERO, seconds(10), seconds(10)..MINUTE),
    }
}

/// Adapts the delay or the interval of a job to the configuration.
fn adapt_wait(job: Job, wait: Duration, config: &Config) -> Duration {
    if job == Job::Snapshot
        && let Some(interval) = config.snapshot_interval
    {
        wait.min(interval)
    } else if job == Job::Reshard
        && let Some(resharding) = config.resharding
    {
        wait.min(resharding.interval)
    } else if job == Job::Events && config.webhooks.is_empty() {
        // Without webhooks, there are only old events to remove.
        wait.max(HOUR)
    } else {
        wait
    }
}

struct JobState {
    timing: JobTiming,
    /// From the end of a run to the next: as planned, or sooner.
    interval: Duration,
    /// It was requested during a run, which may have missed the reason for the request.
    rerun: bool,
    /// The number of consecutive runs that have failed, or have waited for a node.
    retries: u32,
    status: JobStatus,
}

pub(in crate::node) struct Schedule {
    jobs: Vec<JobState>,
    /// Whether the jobs that [await the first sync](Job::awaits_first_sync) may begin.
    has_current_rows: bool,
}

impl Schedule {
    /// With the jobs that this configuration needs.
    pub(in crate::node) fn new(now: Instant, config: &Config) -> Self {
        let is_needed = |job: &Job| {
            (config.resharding.is_some() || *job != Job::Reshard)
                && (config.acme.is_some() || *job != Job::Certificates)
        };
        let create_state = |job: Job| {
            let timing = choose_timing(job);
            let due = Some(now.after(adapt_wait(job, timing.delay, config)));
            let interval = adapt_wait(job, timing.interval, config);
            let status =
                JobStatus { job, due, failures: 0, errors: 0, last_error: None, stall: None };
            JobState { timing, interval, rerun: false, retries: 0, status }
        };
        let jobs = Job::ALL.into_iter().filter(is_needed).map(create_state).collect();
        Self { jobs, has_current_rows: false }
    }

    /// Records whether this node has synced since its start, and is not recovering lost rows.
    pub(in crate::node) fn set_rows_current(&mut self, are_current: bool) {
        self.has_current_rows = are_current;
    }

    /// Starts a job that is due and allowed, and whose slot is free.
    pub(in crate::node) fn start_due_job(&mut self, now: Instant) -> Option<Job> {
        let (due, job) = self.find_next_job()?;
        if due > now {
            return None;
        }
        self.state_mut(job).status.due = None;
        Some(job)
    }

    /// Ends a job's run. Returns the wait until its next run.
    pub(in crate::node) fn end_run(
        &mut self,
        now: Instant,
        job: Job,
        outcome: JobOutcome,
    ) -> Duration {
        let JobState { timing, interval, rerun, retries, status } = self.state_mut(job);
        if outcome == JobOutcome::Paused && is_judged_by_pass(job) {
            status.due = Some(now);
            return Duration::ZERO;
        }
        status.stall = if let JobOutcome::Stalled(reason) = outcome { Some(reason) } else { None };
        let wait = match outcome {
            JobOutcome::Stalled(_) => {
                status.failures = 0;
                timing.retry.min(*interval)
            }
            JobOutcome::Done | JobOutcome::Synced { .. } => {
                status.failures = 0;
                *retries = 0;
                *interval
            }
            JobOutcome::Paused => {
                status.failures = 0;
                *retries = 0;
                Duration::ZERO
            }
            JobOutcome::Failed | JobOutcome::Waiting | JobOutcome::SyncedByQuorum { .. } => {
                let delay = Backoff::new(timing.retry, timing.retry_max).delay(*retries);
                *retries = retries.saturating_add(1);
                let is_waiting = outcome == JobOutcome::Waiting;
                status.failures = if is_waiting { 0 } else { status.failures.saturating_add(1) };
                delay
            }
        };
        let wait = if std::mem::take(rerun) { Duration::ZERO } else { wait };
        status.due = Some(now.after(wait));
        wait
    }

    /// Records the reason for a failure, for the status.
    pub(in crate::node) fn record_error(&mut self, now: Instant, job: Job, reason: String) {
        let state = self.state_mut(job);
        state.status.errors += 1;
        state.status.last_error = Some(JobError { at: now, reason });
    }

    /// Makes an aborted job due again at once.
    pub(in crate::node) fn record_cancel(&mut self, now: Instant, job: Job) {
        self.postpone_run(now, job);
    }

    /// Takes back the start of a job, which is due again at this time.
    pub(in crate::node) fn postpone_run(&mut self, due: Instant, job: Job) {
        let state = self.state_mut(job);
        state.status.due = Some(due);
        state.rerun = false;
    }

    /// Makes a job due now. If it is running, it runs once more after that.
    pub(in crate::node) fn make_due(&mut self, now: Instant, job: Job) {
        let state = self.state_mut(job);
        state.rerun |= state.status.due.is_none();
        state.status.due = state.status.due.map(|due| due.min(now));
    }

    /// The status of each job.
    pub(in crate::node) fn list_statuses(&self) -> impl Iterator<Item = JobStatus> {
        self.jobs.iter().map(|state| state.status.clone())
    }

    /// The next job among those that are allowed and whose slot is free.
    pub(in crate::node) fn find_next_job(&self) -> Option<(Instant, Job)> {
        let running = || self.jobs.iter().filter(|state| state.status.due.is_none());
        let free = |state: &&JobState| {
            (self.has_current_rows || !state.status.job.awaits_first_sync())
                && !running().any(|other| shares_slot(state, other))
        };
        let startable = self.jobs.iter().filter(free);
        let due = startable.filter_map(|state| Some((state.status.due?, state.status.job)));
        // Equal times keep the order of `Job::ALL`.
        due.min_by_key(|(due, _)| *due)
    }

    fn state_mut(&mut self, job: Job) -> &mut JobState {
        let state = self.jobs.iter_mut().find(|state| state.status.job == job);
        state.expect("every job has a plan")
    }
}

/// Whether only the last slice of a pass has its outcome. The other slices end no problem, and reset no backoff.
fn is_judged_by_pass(job: Job) -> bool {
    matches!(job, Job::Intents | Job::Uploads | Job::Orphans)
}

fn shares_slot(a: &JobState, b: &JobState) -> bool {
    slot_number(a.status.job) == slot_number(b.status.job)
}

/// Jobs in the same slot never run concurrently.
fn slot_number(job: Job) -> u8 {
    match job {
        Job::Queue => 0,
        // It waits for other nodes' disks more than for its own.
        Job::Fetch => 1,
        Job::Sync => 3,
        Job::Snapshot => 4,
        Job::Certificates => 5,
        // It waits for webhooks.
        Job::Events => 6,
        Job::Reshard => 7,
        Job::Watch => 8,
        Job::Keep => 9,
        Job::Alerts => 10,
        Job::Access => 11,
        // It waits for other nodes, which the watch must not.
        Job::Quotas => 12,
        // A full trash loses entries while it waits.
        Job::Trash => 13,
        Job::Intents
        | Job::Uploads
        | Job::Lifecycle
        | Job::Orphans
        | Job::Scrub
        | Job::Offload
        | Job::Repair => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_of_a_failing_pass_keep_its_failures_and_its_backoff() {
        let now = Instant::default();
        let mut schedule = Schedule::new(now, &Config::default());
        let outcomes = [JobOutcome::Failed, JobOutcome::Paused, JobOutcome::Failed];
        let waits = outcomes.map(|outcome| schedule.end_run(now, Job::Orphans, outcome));
        assert_eq!(waits, [MINUTE, Duration::ZERO, 2 * MINUTE]);
        assert_eq!(schedule.state_mut(Job::Orphans).status.failures, 2);
    }

    #[test]
    fn a_waiting_job_backs_off_without_failing() {
        let now = Instant::default();
        let mut schedule = Schedule::new(now, &Config::default());
        let waits = [(); 3].map(|()| schedule.end_run(now, Job::Intents, JobOutcome::Waiting));
        assert_eq!(waits, [MINUTE, 2 * MINUTE, 4 * MINUTE]);
        assert!(schedule.list_statuses().all(|job| job.failures == 0 && job.stall.is_none()));
    }
}
