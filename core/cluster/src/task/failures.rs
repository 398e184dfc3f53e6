//! The failures that a job meets during a run. The node shows them in the status.

use std::time::Duration;

use super::{Cx, with_context};
use crate::job::LeftFailure;

#[derive(Debug, Default)]
pub struct JobFailures {
    /// The first reason for which the run may fail.
    pub reason: Option<String>,
    pub left: Option<LeftFailure>,
}

impl Cx {
    /// Keeps `job-failing` up until the job has tried again, after `retry_in`, without another such
    /// call. It changes neither the outcome of the run nor its backoff.
    pub fn leave_failure(&self, text: String, retry_in: Duration) {
        with_context(|a| {
            let left = &mut a.job_failures.get_or_insert_default().left;
            let left = left.get_or_insert(LeftFailure { text, retry_in });
            left.retry_in = left.retry_in.max(retry_in);
        });
    }

    /// Gives the reason for the case that this run fails. By itself, it raises no problem.
    pub fn explain_failure(&self, reason: String) {
        with_context(|a| {
            a.job_failures.get_or_insert_default().reason.get_or_insert(reason);
        });
    }

    pub fn take_job_failures(&self) -> JobFailures {
        with_context(|a| a.job_failures.take().map_or_default(|failures| *failures))
    }
}
