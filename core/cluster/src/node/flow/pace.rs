//! Decides how long background work rests between its steps: long enough for requests to be hardly affected, but never
//! so long that it stands still.
//!
//! Foreground tasks report how long they wait for this node's database and disk, and for other nodes ([`Waits`]). These
//! times are smoothed each second and compared with a baseline, which falls quickly and rises slowly. While requests
//! wait clearly longer than usual, the rest doubles every second. Otherwise it shrinks by one step's time a second, and
//! without requests it halves. So background work uses the share of the machine that requests leave, on any disk,
//! without a setting.
//!
//! Missing copies come first: jobs that fetch them rest at most as long as their last step took, however long requests
//! wait. Another failure could destroy the last copy, and a new layout waits for them.
//!
//! Each job asks after each step how long to rest ([`RestQuery`]). The rest is proportional to the step's time, so steps on a
//! busy disk already lead to longer rests.

use std::time::Duration;

use mews_base::time::Instant;

use crate::{effect::PeerEffect, history::WaitCause, view::Pace};

/// The longest rest between two steps. It guarantees a minimum rate of steps.
pub const REST_MAX: Duration = Duration::from_secs(10);

/// The same for work that requests leave behind, which must not pile up. A page of 256 rows per second is more than the
/// number of objects that such a slow disk can write.
pub const REST_BACKLOG_MAX: Duration = Duration::from_secs(1);

/// The longest rest at the pace [`Pace::Fast`].
pub const REST_FAST_MAX: Duration = Duration::from_millis(50);

/// A longer rest is split into pieces of this length, so that it ends soon after the load has fallen.
const REST_SLICE: Duration = Duration::from_millis(500);

/// With [`Pace::Idle`], how long there must have been no requests.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

/// The interval at which the load is judged. Running tasks report as often.
pub(crate) const LOAD_WINDOW: Duration = Duration::from_secs(1);

/// The maximum number of windows without requests to process. After that, no load is left to forget.
const QUIET_WINDOWS_MAX: u64 = 8;

/// The maximum ratio of a rest to the step before it.
const REST_FACTOR_MAX: u32 = 64;

/// With [`Pace::Idle`], rests are longer by this factor.
const IDLE_REST_FACTOR: u32 = 9;

/// Half a millisecond, in nanoseconds: smaller differences are ignored.
const NOISE_NANOS: u64 = 500_000;

mews_base::named_enum! {
    /// The operations that tasks wait for: slow ones that background work can slow down further.
    /// The names appear in metrics.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Operation {
        Read = "Read",
        Commit = "Commit",
        /// Writing a block to the own disk, with its rows.
        StoreBlock = "StoreBlock",
        /// Reading a block from the own disk.
        LoadBlock = "LoadBlock",
        /// The answer of another node.
        Remote = "Remote",
    }
}

impl Operation {
    /// The operation that an effect on the own node causes, if it is measured.
    pub fn of_effect(effect: &PeerEffect) -> Option<Self> {
        match effect {
            PeerEffect::Read(_) => Some(Self::Read),
            PeerEffect::Commit(_) => Some(Self::Commit),
            PeerEffect::StoreBlock { .. } => Some(Self::StoreBlock),
            PeerEffect::LoadBlock { .. } | PeerEffect::LoadPieces { .. } => Some(Self::LoadBlock),
            PeerEffect::ReadSnapshot { .. } | PeerEffect::Holds(_) | PeerEffect::Ask(_) => None,
        }
    }
}

/// The number and the total duration of waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct WaitSum {
    count: u64,
    nanos: u64,
}

impl WaitSum {
    fn add(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.nanos = self.nanos.saturating_add(other.nanos);
    }

    fn mean(self) -> Option<u64> {
        self.nanos.checked_div(self.count)
    }
}

/// The waits of a foreground task since its last report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    sums: [WaitSum; 5],
    /// The client's request has failed, but not through the client's fault.
    pub failed: bool,
    /// The main cause, if the client's request was slow.
    pub held_up_by: Option<WaitCause>,
}

impl Waits {
    pub fn add(&mut self, operation: Operation, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.sums[operation as usize].add(WaitSum { count: 1, nanos });
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The kinds of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkKind {
    /// Maintenance, which can wait.
    Maintenance,
    /// Work that requests leave behind, or that slows them down until it is done. It must keep up with them.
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
    /// The ratio of a rest to the step before it, at normal pace.
    pub factor: u32,
    /// The total rest of the last job that asked.
    pub rest: Duration,
    /// The recent and the usual waiting times of requests.
    pub waits: Vec<Latency>,
}

impl PaceStatus {
    /// The ratio of a rest to the step before it, at the present pace.
    pub fn rest_ratio(&self) -> u32 {
        scale_rest_factor(self.pace, self.factor)
    }

    /// The operation with the greatest slowdown.
    pub fn slowest(&self) -> Option<&Latency> {
        self.waits.iter().max_by_key(|latency| latency.recent.saturating_sub(latency.baseline))
    }
}

/// The waiting times of requests for an operation; zeros until there are any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latency {
    pub operation: Operation,
    /// Recent, smoothed.
    pub recent: Duration,
    /// The baseline.
    pub baseline: Duration,
}

fn scale_rest_factor(pace: Pace, factor: u32) -> u32 {
    match pace {
        Pace::Idle => factor.saturating_mul(IDLE_REST_FACTOR),
        Pace::Normal => factor,
        Pace::Fast => factor.saturating_sub(1),
    }
}

/// The measurements of an operation.
#[derive(Clone, Copy, Debug, Default)]
struct LatencyTracker {
    /// The waits of the present window.
    sum: WaitSum,
    recent: u64,
    baseline: Option<u64>,
    /// Whether there were any waits in the last window.
    has_samples: bool,
}

impl LatencyTracker {
    fn close_window(&mut self) {
        let mean = std::mem::take(&mut self.sum).mean();
        self.has_samples = mean.is_some();
        let Some(mean) = mean else { return };
        let baseline = *self.baseline.get_or_insert_with(|| {
            self.recent = mean;
            mean
        });
        self.recent = self.recent / 2 + mean / 2;
        self.baseline = Some(if mean < baseline {
            baseline - (baseline - mean) / 8
        } else {
            // Caps a stall at four times the usual time. If the slowdown lasts, it becomes usual after some minutes.
            baseline + (mean.min(baseline.saturating_mul(4)) - baseline).div_ceil(256)
        });
    }

    fn is_slow(&self) -> bool {
        let baseline = self.baseline.unwrap_or(self.recent);
        self.has_samples
            && self.recent
                > baseline.saturating_mul(2).max(baseline.saturating_add(2 * NOISE_NANOS))
    }

    fn is_near_baseline(&self) -> bool {
        let baseline = self.baseline.unwrap_or(self.recent);
        let limit = baseline.saturating_add(baseline / 4).max(baseline.saturating_add(NOISE_NANOS));
        !self.has_samples || self.recent <= limit
    }
}

/// Measures the load and decides about rests.
#[derive(Clone, Debug)]
pub struct Pacer {
    trackers: [LatencyTracker; 5],
    /// The start of the present window.
    window_start: Instant,
    /// When a request was last in progress.
    last_request_at: Option<Instant>,
    factor: u32,
    last_rest: Duration,
}

impl Pacer {
    pub fn new(now: Instant) -> Self {
        let trackers = [LatencyTracker::default(); 5];
        Self {
            trackers,
            window_start: now,
            last_request_at: None,
            factor: 1,
            last_rest: Duration::ZERO,
        }
    }

    /// Records the start or end of a request.
    pub fn record_request(&mut self, now: Instant) {
        self.last_request_at = Some(now);
    }

    /// Records the waits of a foreground task.
    pub fn record_waits(&mut self, now: Instant, waits: &Waits) {
        self.close_windows(now);
        self.last_request_at = Some(now);
        for (tracker, sum) in self.trackers.iter_mut().zip(waits.sums) {
            tracker.sum.add(sum);
        }
    }

    /// How long a job rests, with this number of requests in flight.
    pub fn compute_rest(
        &mut self,
        now: Instant,
        pace: Pace,
        requests: usize,
        query: RestQuery,
    ) -> RestAdvice {
        self.close_windows(now);
        let RestQuery { work, took, rested } = query;
        // Otherwise, deletions in particular would be slower than the clients that make them.
        let pace =
            if pace == Pace::Idle && work != WorkKind::Maintenance { Pace::Normal } else { pace };
        let limit = match (pace, work) {
            (Pace::Fast, _) => REST_FAST_MAX,
            (Pace::Idle | Pace::Normal, WorkKind::Maintenance) => REST_MAX,
            (Pace::Idle | Pace::Normal, WorkKind::Backlog | WorkKind::Recovery) => REST_BACKLOG_MAX,
        };
        let factor = if work == WorkKind::Recovery { 1 } else { self.factor };
        let mut rest = took.saturating_mul(scale_rest_factor(pace, factor)).min(limit);
        let recent = self.last_request_at.is_some_and(|served| now < served.after(QUIET_PERIOD));
        if pace == Pace::Idle && (requests > 0 || recent) {
            rest = limit;
        }
        self.last_rest = rest;
        let left = rest.saturating_sub(rested);
        RestAdvice { rest: left.min(REST_SLICE), ask_again: left > REST_SLICE }
    }

    pub fn status(&self, pace: Pace) -> PaceStatus {
        let waits =
            Operation::ALL.into_iter().zip(&self.trackers).map(|(operation, tracker)| Latency {
                operation,
                recent: Duration::from_nanos(tracker.recent),
                baseline: Duration::from_nanos(tracker.baseline.unwrap_or(0)),
            });
        PaceStatus { pace, factor: self.factor, rest: self.last_rest, waits: waits.collect() }
    }

    /// Adjusts the rest factor for each window that has ended.
    fn close_windows(&mut self, now: Instant) {
        let window = u64::try_from(LOAD_WINDOW.as_nanos()).unwrap_or(u64::MAX);
        let elapsed = now.0.saturating_sub(self.window_start.0) / window;
        if elapsed == 0 {
            return;
        }
        self.window_start = Instant(self.window_start.0 + elapsed * window);
        // The reported waits belong to the first of them. The others had no requests.
        for _ in 0..elapsed.min(QUIET_WINDOWS_MAX) {
            self.trackers.iter_mut().for_each(LatencyTracker::close_window);
            self.adjust_factor();
        }
    }

    fn adjust_factor(&mut self) {
        let has_samples = self.trackers.iter().any(|tracker| tracker.has_samples);
        let factor = if !has_samples {
            self.factor / 2
        } else if self.trackers.iter().any(LatencyTracker::is_slow) {
            self.factor * 2
        } else if self.trackers.iter().all(LatencyTracker::is_near_baseline) {
            self.factor - 1
        } else {
            self.factor
        };
        self.factor = factor.clamp(1, REST_FACTOR_MAX);
    }
}

#[cfg(test)]
mod tests;
