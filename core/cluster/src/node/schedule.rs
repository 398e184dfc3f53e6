//! Schedules background jobs.
//!
//! The queue has a slot of its own because deletes wait for it. Fetching and the sync have their own
//! because layouts wait for them. Snapshots have one because they rest longer than they work, certificates because they
//! wait for their authority, events because webhooks may be slow, resharding because requests wait for it,
//! and the watch because the status does.
//! All others share one: each reads the whole disk, and two at once would only disturb each other. The job that has
//! waited longest runs first.

use std::time::Duration;

use mews_base::time::Instant;

use super::status::{JobError, JobStatus};
use crate::{
    job::{Job, Verdict},
    view::Config,
};

/// The timing of a job.
struct Plan {
    job: Job,
    /// From the process's start to the first run.
    first: Duration,
    /// From the end of a run to the next.
    every: Duration,
    /// The first wait after a failed run. It doubles with each further failure.
    retry: Duration,
    /// The longest wait after a failed run.
    retry_max: Duration,
}

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// In order of precedence among jobs that are due at the same time.
const PLANS: [Plan; 15] = [
    // Deleted data should be gone soon. An empty run costs microseconds.
    Plan {
        job: Job::Queue,
        first: Duration::ZERO,
        every: SECOND,
        retry: SECOND,
        retry_max: MINUTE,
    },
    // Equal replicas cost a fingerprint for each partition. The first run is soon after the start, because the node has
    // missed writes since its stop.
    Plan {
        job: Job::Sync,
        first: Duration::from_secs(5),
        every: Duration::from_secs(600),
        retry: Duration::from_secs(10),
        retry_max: Duration::from_secs(300),
    },
    // Cleans up after the previous process. Later on, this process leaves nothing.
    Plan { job: Job::Intents, first: Duration::ZERO, every: DAY, retry: MINUTE, retry_max: HOUR },
    Plan { job: Job::Uploads, first: MINUTE, every: HOUR, retry: MINUTE, retry_max: HOUR },
    // One run a day has work. The others cost a read.
    Plan {
        job: Job::Lifecycle,
        first: Duration::from_secs(600),
        every: HOUR,
        retry: MINUTE,
        retry_max: HOUR,
    },
    // Not in the first minutes, because the disk is busy after a crash.
    Plan {
        job: Job::Orphans,
        first: Duration::from_secs(300),
        every: DAY,
        retry: MINUTE,
        retry_max: HOUR,
    },
    // Each run catches up with the schedule of a 30-day pass. The first run notices a data disk that was replaced while
    // the node was off.
    Plan {
        job: Job::Scrub,
        first: Duration::from_secs(3),
        every: MINUTE,
        retry: MINUTE,
        retry_max: HOUR,
    },
    // Each run handles the present queue, for some seconds at most. An empty run costs microseconds.
    Plan { job: Job::Fetch, first: SECOND, every: SECOND, retry: SECOND, retry_max: MINUTE },
    // An empty run costs two reads. While the new holders still fetch, each run asks them again, which costs them
    // little.
    Plan {
        job: Job::Offload,
        first: MINUTE,
        every: MINUTE,
        retry: MINUTE,
        retry_max: Duration::from_secs(300),
    },
    // An operator may be waiting for it. An empty run costs two reads.
    Plan {
        job: Job::Repair,
        first: Duration::from_secs(5),
        every: Duration::from_secs(5),
        retry: MINUTE,
        retry_max: HOUR,
    },
    // An empty run costs a read.
    Plan { job: Job::Snapshot, first: MINUTE, every: MINUTE, retry: MINUTE, retry_max: HOUR },
    // An empty run reads the certificates. The job has its own delays for the authority. The first run is when a node
    // that has just started is connected to the others.
    Plan {
        job: Job::Certificates,
        first: Duration::from_secs(5),
        every: Duration::from_secs(10),
        retry: Duration::from_secs(5),
        retry_max: MINUTE,
    },
    // Somebody waits for the events. An empty run costs a read.
    Plan { job: Job::Events, first: SECOND, every: SECOND, retry: SECOND, retry_max: MINUTE },
    // Requests wait for a slice that a failed run has left frozen. The configuration shortens the interval.
    Plan { job: Job::Reshard, first: MINUTE, every: MINUTE, retry: SECOND, retry_max: MINUTE },
    // A run costs some reads of single rows.
    Plan {
        job: Job::Watch,
        first: Duration::ZERO,
        every: Duration::from_secs(5),
        retry: SECOND,
        retry_max: MINUTE,
    },
];

struct JobState {
    plan: &'static Plan,
    /// From the end of a run to the next: as planned, or sooner.
    every: Duration,
    /// When it is due; `None` while it runs.
    due: Option<Instant>,
    /// It was requested during a run, which may have missed the reason for the request.
    again: bool,
    failures: u32,
    /// The number of failures since the start, regardless of later successes.
    errors: u64,
    last_error: Option<JobError>,
    /// Why its last run has made no progress.
    stall: Option<&'static str>,
}

pub(super) struct Schedule {
    lines: Vec<JobState>,
    /// Whether jobs that delete may begin.
    may_delete: bool,
}

impl Schedule {
    /// With the jobs that this configuration needs.
    pub(super) fn new(now: Instant, config: &Config) -> Self {
        let snapshots = config.snapshot_interval;
        let resharding = config.resharding.map(|resharding| resharding.interval);
        // A short interval of snapshots needs equally frequent runs of the job.
        let most = |plan: &Plan| {
            let snapshots = snapshots.filter(|_| plan.job == Job::Snapshot);
            snapshots.or(resharding.filter(|_| plan.job == Job::Reshard)).unwrap_or(Duration::MAX)
        };
        // Without webhooks, there are only old events to remove.
        let least = |plan: &Plan| {
            if plan.job == Job::Events && config.webhooks.is_empty() {
                HOUR
            } else {
                Duration::ZERO
            }
        };
        let line = |plan: &'static Plan| JobState {
            plan,
            every: plan.every.min(most(plan)).max(least(plan)),
            due: Some(now.after(plan.first.min(most(plan)).max(least(plan)))),
            again: false,
            failures: 0,
            errors: 0,
            last_error: None,
            stall: None,
        };
        let is_needed = |plan: &&Plan| {
            (snapshots.is_some() || plan.job != Job::Snapshot)
                && (resharding.is_some() || plan.job != Job::Reshard)
                && (config.authority.is_some() || plan.job != Job::Certificates)
        };
        let plans = PLANS.iter().filter(is_needed);
        Self { lines: plans.map(line).collect(), may_delete: false }
    }

    /// Allows jobs that delete to start, or prevents it.
    pub(super) fn allow_deletion(&mut self, allowed: bool) {
        self.may_delete = allowed;
    }

    /// Starts a job that is due and allowed, and whose slot is free.
    pub(super) fn begin(&mut self, now: Instant) -> Option<Job> {
        let (due, job) = self.next()?;
        if due > now {
            return None;
        }
        self.line(job).due = None;
        Some(job)
    }

    /// Ends a job's run. Returns the wait until its next run.
    pub(super) fn end(&mut self, now: Instant, job: Job, verdict: Verdict) -> Duration {
        let line = self.line(job);
        line.stall = if let Verdict::Stalled(reason) = verdict { Some(reason) } else { None };
        let wait = match verdict {
            Verdict::Stalled(_) => line.plan.retry.min(line.every),
            Verdict::Done | Verdict::Synced { .. } | Verdict::Kept { .. } => {
                line.failures = 0;
                line.every
            }
            Verdict::Paused => {
                line.failures = 0;
                Duration::ZERO
            }
            Verdict::Failed | Verdict::Vouched { .. } => {
                let doubled = line.plan.retry.saturating_mul(1 << line.failures.min(16));
                line.failures = line.failures.saturating_add(1);
                doubled.min(line.plan.retry_max)
            }
        };
        let wait = if std::mem::take(&mut line.again) { Duration::ZERO } else { wait };
        line.due = Some(now.after(wait));
        wait
    }

    /// Records the reason for a failure, for the status.
    pub(super) fn note(&mut self, now: Instant, job: Job, reason: String) {
        let line = self.line(job);
        line.errors += 1;
        line.last_error = Some(JobError { at: now, reason });
    }

    /// Makes an aborted job due again at once.
    pub(super) fn stopped(&mut self, now: Instant, job: Job) {
        let line = self.line(job);
        (line.due, line.again) = (Some(now), false);
    }

    /// Makes a job due now. If it is running, it runs once more after that.
    pub(super) fn hasten(&mut self, now: Instant, job: Job) {
        let line = self.line(job);
        line.again |= line.due.is_none();
        line.due = line.due.map(|due| due.min(now));
    }

    /// The status of each job.
    pub(super) fn lines(&self) -> impl Iterator<Item = JobStatus> {
        self.lines.iter().map(|line| JobStatus {
            job: line.plan.job,
            due: line.due,
            failures: line.failures,
            errors: line.errors,
            last_error: line.last_error.clone(),
            stall: line.stall,
        })
    }

    /// The next job among those that are allowed and whose slot is free.
    pub(super) fn next(&self) -> Option<(Instant, Job)> {
        let free = |line: &&JobState| {
            (self.may_delete || !line.plan.job.deletes())
                && self.lines.iter().all(|other| other.due.is_some() || !shares_slot(line, other))
        };
        let due =
            self.lines.iter().filter(free).filter_map(|line| Some((line.due?, line.plan.job)));
        // Equal times keep the order of the plans.
        due.min_by_key(|(due, _)| *due)
    }

    fn line(&mut self, job: Job) -> &mut JobState {
        let line = self.lines.iter_mut().find(|line| line.plan.job == job);
        line.expect("every job has a plan")
    }
}

fn shares_slot(a: &JobState, b: &JobState) -> bool {
    slot(a.plan.job) == slot(b.plan.job)
}

/// Jobs in the same slot never run concurrently.
fn slot(job: Job) -> u8 {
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
        Job::Intents
        | Job::Uploads
        | Job::Lifecycle
        | Job::Orphans
        | Job::Scrub
        | Job::Offload
        | Job::Repair => 2,
    }
}
