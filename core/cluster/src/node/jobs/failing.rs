//! Decides which jobs have the problem `job-failing`, which the node gossips.
//!
//! A job has it after several failed runs in a row, and while a failure that it has left behind
//! waits for its retry. Both end by themselves, so no job has to clear anything.

use std::collections::BTreeMap;

use mews_base::time::Instant;

use crate::{
    job::{Job, JobOutcome, LeftFailure},
    node::status::JobStatus,
    options::clean_text,
    problem::{Problem, Subject, code},
};

/// A peer that has just started refuses a run or two.
const FAILED_RUNS_MIN: u32 = 3;

pub(super) struct EndedRun {
    pub began: Instant,
    pub ended: Instant,
    pub outcome: JobOutcome,
    pub left: Option<LeftFailure>,
}

#[derive(Default)]
pub(super) struct FailingJobs {
    left: BTreeMap<Job, WaitingFailure>,
    /// The reason that the status shows for each failing job.
    reasons: BTreeMap<Job, String>,
}

struct WaitingFailure {
    text: String,
    /// The retry of the item that the text names. Until then, the failures of other items do not
    /// replace the text, because each change causes gossip.
    named_until: Instant,
    /// The latest retry of any item.
    retry_at: Instant,
}

impl FailingJobs {
    /// `status` includes the run already. Returns whether the problems have changed.
    pub(super) fn record_run(&mut self, status: &JobStatus, run: EndedRun) -> bool {
        let job = status.job;
        if let Some(LeftFailure { text, retry_in }) = run.left {
            let retry_at = run.ended.after(retry_in);
            let new = WaitingFailure { text, named_until: retry_at, retry_at };
            let known = self.left.remove(&job);
            let retry_at = known.as_ref().map_or(retry_at, |known| known.retry_at.max(retry_at));
            let named = known.filter(|known| run.ended < known.named_until).unwrap_or(new);
            self.left.insert(job, WaitingFailure { retry_at, ..named });
        } else if run.outcome != JobOutcome::Paused
            && !run.outcome.is_failure()
            && self.left.get(&job).is_some_and(|known| known.retry_at <= run.began)
        {
            self.left.remove(&job);
        }
        let error = status.last_error.as_ref().filter(|_| status.failures >= FAILED_RUNS_MIN);
        let reason = self.left.get(&job).map(|it| &it.text).or(error.map(|it| &it.reason));
        if self.reasons.get(&job) == reason {
            return false;
        }
        match reason {
            Some(reason) => self.reasons.insert(job, reason.clone()),
            None => self.reasons.remove(&job),
        };
        true
    }

    pub(super) fn list_problems(&self) -> impl Iterator<Item = Problem> {
        self.reasons.iter().map(|(job, reason)| {
            let seen = format!("The job {} is failing: {}.", job.name(), clean_text(reason));
            code::JOB_FAILING.report(Subject::Job(job.name().to_owned()), seen)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::node::status::JobError;

    fn at(seconds: u64) -> Instant {
        Instant(0).after(Duration::from_secs(seconds))
    }

    /// Ends a run of a second. `left` is a text and the seconds until its retry. Returns the texts
    /// of the problems.
    fn end_run(
        jobs: &mut FailingJobs,
        began: u64,
        (outcome, failures): (JobOutcome, u32),
        left: Option<(&str, u64)>,
    ) -> String {
        let last_error = Some(JobError { at: at(began), reason: "no answer".to_owned() });
        let status =
            JobStatus { job: Job::Queue, due: None, failures, errors: 0, last_error, stall: None };
        let left = left.map(|(text, seconds)| LeftFailure {
            text: text.to_owned(),
            retry_in: Duration::from_secs(seconds),
        });
        jobs.record_run(
            &status,
            EndedRun { began: at(began), ended: at(began + 1), outcome, left },
        );
        jobs.list_problems().map(|problem| problem.seen).collect()
    }

    const DONE: (JobOutcome, u32) = (JobOutcome::Done, 0);

    #[test]
    fn left_failure_lasts_until_a_whole_run_after_its_retry() {
        let jobs = &mut FailingJobs::default();
        let first = "The job queue is failing: first.";
        assert_eq!(end_run(jobs, 0, DONE, Some(("first", 60))), first);
        assert_eq!(end_run(jobs, 30, DONE, Some(("second", 60))), first);
        assert_eq!(end_run(jobs, 70, DONE, None), first, "the second one waits");
        assert_eq!(end_run(jobs, 95, (JobOutcome::Paused, 0), None), first);
        assert!(end_run(jobs, 100, DONE, Some(("second", 0))).contains("second"));
        assert_eq!(end_run(jobs, 101, DONE, None), "");
    }

    #[test]
    fn only_the_third_failed_run_is_a_problem() {
        let jobs = &mut FailingJobs::default();
        assert_eq!(end_run(jobs, 0, (JobOutcome::Failed, 2), None), "");
        let seen = end_run(jobs, 10, (JobOutcome::Failed, 3), None);
        assert_eq!(seen, "The job queue is failing: no answer.");
        assert_eq!(end_run(jobs, 20, (JobOutcome::Waiting, 0), None), "");
    }
}
