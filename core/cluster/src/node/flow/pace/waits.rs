//! Measures how long requests wait for this node's database and disk, and for other nodes.
//!
//! The times are smoothed each second, beside a baseline that falls quickly and rises slowly. They
//! are only metrics, because they cannot tell a job's fault from a client's own cache miss.

use std::time::Duration;

use mews_base::time::Instant;

use crate::{effect::PeerEffect, history::WaitCause};

/// The interval at which the waits are smoothed. Running tasks report as often.
pub(crate) const LOAD_WINDOW: Duration = Duration::from_secs(1);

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
    /// See [`RequestId::is_administrative`](mews_base::id::RequestId::is_administrative).
    pub is_administrative: bool,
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

/// The waiting times of requests for an operation; zeros until there are any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latency {
    pub operation: Operation,
    /// Recent, smoothed.
    pub recent: Duration,
    /// The baseline.
    pub baseline: Duration,
}

/// The measurements of an operation.
#[derive(Clone, Copy, Debug, Default)]
struct LatencyTracker {
    /// The waits of the present window.
    sum: WaitSum,
    recent: u64,
    baseline: Option<u64>,
}

impl LatencyTracker {
    fn close_window(&mut self) {
        let Some(mean) = std::mem::take(&mut self.sum).mean() else { return };
        let baseline = *self.baseline.get_or_insert_with(|| {
            self.recent = mean;
            mean
        });
        self.recent = self.recent / 2 + mean / 2;
        self.baseline = Some(if mean < baseline {
            baseline - (baseline - mean) / 8
        } else {
            // Caps a stall at four times the usual time. If the slowdown lasts, it becomes usual
            // after some minutes.
            baseline + (mean.min(baseline.saturating_mul(4)) - baseline).div_ceil(256)
        });
    }
}

/// The measurements of all operations.
#[derive(Clone, Debug)]
pub(super) struct Latencies {
    trackers: [LatencyTracker; 5],
    window_start: Instant,
}

impl Latencies {
    pub(super) fn new(now: Instant) -> Self {
        Self { trackers: [LatencyTracker::default(); 5], window_start: now }
    }

    pub(super) fn record_waits(&mut self, now: Instant, waits: &Waits) {
        self.close_window_if_due(now);
        for (tracker, sum) in self.trackers.iter_mut().zip(waits.sums) {
            tracker.sum.add(sum);
        }
    }

    /// Includes the last waits, although no later request has closed their window.
    pub(super) fn list(&self, now: Instant) -> Vec<Latency> {
        let mut current = self.clone();
        current.close_window_if_due(now);
        let describe = |(operation, tracker): (Operation, LatencyTracker)| Latency {
            operation,
            recent: Duration::from_nanos(tracker.recent),
            baseline: Duration::from_nanos(tracker.baseline.unwrap_or(0)),
        };
        Operation::ALL.into_iter().zip(current.trackers).map(describe).collect()
    }

    fn close_window_if_due(&mut self, now: Instant) {
        if now >= self.window_start.after(LOAD_WINDOW) {
            self.window_start = now;
            self.trackers.iter_mut().for_each(LatencyTracker::close_window);
        }
    }
}
