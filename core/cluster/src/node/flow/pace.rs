//! Decides how long background work rests between its steps.
//!
//! While clients use the node, a job rests as long as its last step took, so the clients have the
//! disk for half of the time. Without clients, jobs do not rest. A client is an S3 or website
//! request of the last ten seconds, also at another node that has called this one for it.
//! Administrative requests do not count, because monitoring never ends.
//!
//! Each job asks after each step how long to rest ([`RestQuery`]). The rest is proportional to the
//! step's time, so steps on a busy disk lead to longer rests.

mod waits;

use std::time::Duration;

use mews_base::time::Instant;

use crate::view::Pace;
pub(crate) use waits::LOAD_WINDOW;
use waits::Latencies;
pub use waits::{Latency, Operation, Waits};

/// The longest rest between two steps. It guarantees a minimum rate of steps.
pub const REST_MAX: Duration = Duration::from_secs(10);

/// The same for missing copies, and for work that requests leave behind, which must not pile up. A
/// page of 256 rows per second is more than the number of objects that such a slow disk can write.
pub const REST_BACKLOG_MAX: Duration = Duration::from_secs(1);

/// A longer rest is split into pieces of this length, so that it ends soon after the clients.
const REST_SLICE: Duration = Duration::from_millis(500);

/// How long after a client's request jobs still rest.
const CLIENT_PERIOD: Duration = Duration::from_secs(10);

/// With [`Pace::Idle`], how long after a client's request maintenance takes its longest rests.
const IDLE_CLIENT_PERIOD: Duration = Duration::from_secs(1);

/// With [`Pace::Idle`], the ratio of a rest to the step of maintenance before it.
const IDLE_REST_RATIO: u32 = 9;

/// The kinds of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkKind {
    /// Maintenance, which can wait.
    Maintenance,
    /// Work that requests leave behind, or that slows them down until it is done. It must keep up
    /// with them.
    Backlog,
    /// Fetching rows and blocks that this node should have, but lacks.
    Recovery,
}

/// A job's question after a step: how long should it rest?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestQuery {
    pub work: WorkKind,
    /// The duration of the step; doubled for a job that should use less of the disk.
    pub took: Duration,
    /// How long the job has rested since the step.
    pub rested: Duration,
}

/// The answer to [`RestQuery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestAdvice {
    pub rest: Duration,
    /// Whether to ask again after the rest, because it may have to be longer.
    pub ask_again: bool,
}

/// The state of pacing, for people and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PaceStatus {
    /// The operator's setting.
    pub pace: Pace,
    /// Whether clients have used the node in the last ten seconds.
    pub has_clients: bool,
    /// The total rest of the last job that asked.
    pub rest: Duration,
    /// The recent and the usual waiting times of requests.
    pub waits: Vec<Latency>,
}

impl PaceStatus {
    /// The ratio of a rest to the step of maintenance before it, at the present pace.
    pub fn rest_ratio(&self) -> u32 {
        choose_rest_ratio(self.pace, WorkKind::Maintenance, self.has_clients)
    }
}

fn choose_rest_ratio(pace: Pace, work: WorkKind, has_clients: bool) -> u32 {
    match (pace, work) {
        // Also without clients, because other programs may share the disk.
        (Pace::Idle, WorkKind::Maintenance) => IDLE_REST_RATIO,
        // With longer rests, deletions would be slower than the clients that make them, and another
        // failure could destroy the last copy.
        (Pace::Idle, WorkKind::Backlog | WorkKind::Recovery) => 1,
        (Pace::Normal, _) => u32::from(has_clients),
        (Pace::Fast, _) => 0,
    }
}

/// Notices clients, and decides about rests.
#[derive(Clone, Debug)]
pub struct Pacer {
    /// Requests in flight at this node, without the administrative ones.
    client_requests: usize,
    last_client_at: Option<Instant>,
    last_rest: Duration,
    latencies: Latencies,
}

impl Pacer {
    pub fn new(now: Instant) -> Self {
        Self {
            client_requests: 0,
            last_client_at: None,
            last_rest: Duration::ZERO,
            latencies: Latencies::new(now),
        }
    }

    /// Records the start of an S3 or website request.
    pub fn begin_client_request(&mut self) {
        self.client_requests += 1;
    }

    pub fn end_client_request(&mut self, now: Instant) {
        self.client_requests =
            self.client_requests.checked_sub(1).expect("each request is released once");
        self.last_client_at = Some(now);
    }

    /// Records the waits of a foreground task. Only these reveal the clients of other nodes.
    pub fn record_waits(&mut self, now: Instant, waits: &Waits) {
        self.latencies.record_waits(now, waits);
        if !waits.is_administrative {
            self.last_client_at = Some(now);
        }
    }

    pub fn compute_rest(&mut self, now: Instant, pace: Pace, query: RestQuery) -> RestAdvice {
        let RestQuery { work, took, rested } = query;
        let limit = match work {
            WorkKind::Maintenance => REST_MAX,
            WorkKind::Backlog | WorkKind::Recovery => REST_BACKLOG_MAX,
        };
        let ratio = choose_rest_ratio(pace, work, self.has_clients(now, CLIENT_PERIOD));
        let waits_for_quiet = pace == Pace::Idle
            && work == WorkKind::Maintenance
            && self.has_clients(now, IDLE_CLIENT_PERIOD);
        let rest = if waits_for_quiet { limit } else { took.saturating_mul(ratio).min(limit) };
        self.last_rest = rest;
        let left = rest.saturating_sub(rested);
        RestAdvice { rest: left.min(REST_SLICE), ask_again: left > REST_SLICE }
    }

    pub fn status(&self, now: Instant, pace: Pace) -> PaceStatus {
        PaceStatus {
            pace,
            has_clients: self.has_clients(now, CLIENT_PERIOD),
            rest: self.last_rest,
            waits: self.latencies.list(now),
        }
    }

    fn has_clients(&self, now: Instant, period: Duration) -> bool {
        self.client_requests > 0 || self.last_client_at.is_some_and(|at| now < at.after(period))
    }
}

#[cfg(test)]
mod tests;
