//! Schedules background jobs, by their [traits](Job::traits). The job that has waited longest runs
//! first.

use std::time::Duration;

use mews_base::{backoff::Backoff, time::Instant};

use crate::{
    job::{Job, JobOutcome, JobTiming, JobTraits, Slot},
    node::status::{JobError, JobStatus},
    view::Config,
};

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
    /// Whether the jobs that [await the first sync](JobTraits::awaits_first_sync) may begin.
    has_current_rows: bool,
}

impl Schedule {
    /// With the jobs that this configuration needs.
    pub(in crate::node) fn new(now: Instant, config: &Config) -> Self {
        let create_state = |job: Job| {
            let JobTraits { timing, adapt_wait, .. } = job.traits();
            let due = Some(now.after(adapt_wait(timing.delay, config)?));
            let interval = adapt_wait(timing.interval, config)?;
            let status =
                JobStatus { job, due, failures: 0, errors: 0, last_error: None, stall: None };
            Some(JobState { timing, interval, rerun: false, retries: 0, status })
        };
        let jobs = Job::ALL.into_iter().filter_map(create_state).collect();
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
        if outcome == JobOutcome::Paused && job.traits().position.is_judged_by_pass() {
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

    /// Ends the backoff of the jobs that have waited for a node, because it may have grown to an
    /// hour. They do not run at once, because a node that has just started refuses reads.
    pub(in crate::node) fn retry_waiting_jobs(&mut self, now: Instant) {
        for JobState { timing, interval, retries, status, .. } in &mut self.jobs {
            let has_waited = *retries > status.failures;
            if has_waited {
                *retries = status.failures;
                let soon = now.after(timing.retry.min(*interval));
                status.due = status.due.map(|due| due.min(soon));
            }
        }
    }

    /// The status of each job.
    pub(in crate::node) fn list_statuses(&self) -> impl Iterator<Item = JobStatus> {
        self.jobs.iter().map(|state| state.status.clone())
    }

    pub(in crate::node) fn find_status(&self, job: Job) -> &JobStatus {
        let state = self.jobs.iter().find(|state| state.status.job == job);
        &state.expect("every job has a plan").status
    }

    /// The next job among those that are allowed and whose slot is free.
    pub(in crate::node) fn find_next_job(&self) -> Option<(Instant, Job)> {
        let running = || self.jobs.iter().filter(|state| state.status.due.is_none());
        let free = |state: &&JobState| {
            (self.has_current_rows || !state.status.job.traits().awaits_first_sync)
                && !running().any(|other| shares_slot(state.status.job, other.status.job))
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

/// Whether the two jobs must not run concurrently.
fn shares_slot(a: Job, b: Job) -> bool {
    a == b || (a.traits().slot == Slot::Shared && b.traits().slot == Slot::Shared)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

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

    #[test]
    fn the_end_of_an_absence_resets_the_backoff_of_waiting_jobs_only() {
        let now = Instant::default();
        let mut schedule = Schedule::new(now, &Config::default());
        for _ in 0..10 {
            schedule.end_run(now, Job::Repair, JobOutcome::Waiting);
            schedule.end_run(now, Job::Orphans, JobOutcome::Failed);
        }
        schedule.retry_waiting_jobs(now);
        let dues = [Job::Repair, Job::Orphans].map(|job| schedule.state_mut(job).status.due);
        assert_eq!(dues, [Duration::from_secs(5), 60 * MINUTE].map(|wait| Some(now.after(wait))));
        assert_eq!(schedule.end_run(now, Job::Repair, JobOutcome::Waiting), MINUTE);
    }
}
