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
//! Each job asks after each step how long to rest ([`Ask`]). The rest is proportional to the step's time, so steps on a
//! busy disk already lead to longer rests.

use std::time::Duration;

use mews_base::time::{Instant, Now};

use super::Node;
use crate::{effect::Effect, view::Pace};

/// The longest rest between two steps. It guarantees a minimum rate of steps.
pub const REST_MAX: Duration = Duration::from_secs(10);

/// The same for work that requests leave behind, which must not pile up. A page of 256 rows per second is more than the
/// number of objects that such a slow disk can write.
pub const REST_OWED_MAX: Duration = Duration::from_secs(1);

/// The longest rest at the pace [`Pace::Fast`].
pub const REST_FAST_MAX: Duration = Duration::from_millis(50);

/// A longer rest is split into pieces of this length, so that it ends soon after the load has fallen.
const PIECE: Duration = Duration::from_millis(500);

/// With [`Pace::Idle`], how long there must have been no requests.
const QUIET: Duration = Duration::from_secs(1);

/// The interval at which the load is judged. Running tasks report as often.
pub(crate) const WINDOW: Duration = Duration::from_secs(1);

/// The maximum number of windows without requests to process. After that, no load is left to forget.
const QUIET_WINDOWS: u64 = 8;

/// The maximum ratio of a rest to the step before it.
const FACTOR_MAX: u32 = 64;

/// With [`Pace::Idle`], rests are longer by this factor.
const IDLE: u32 = 9;

/// Half a millisecond, in nanoseconds: smaller differences are ignored.
const NOISE: u64 = 500_000;

/// The operations that tasks wait for: slow ones that background work can slow down further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Read,
    Commit,
    /// Writing a block to the own disk, with its rows.
    StoreBlock,
    /// Reading a block from the own disk.
    LoadBlock,
    /// The answer of another node.
    Remote,
}

impl Operation {
    pub const ALL: [Self; 5] =
        [Self::Read, Self::Commit, Self::StoreBlock, Self::LoadBlock, Self::Remote];

    /// The operation that an effect on the own node causes, if it is measured.
    pub fn of(effect: &Effect) -> Option<Self> {
        match effect {
            Effect::Read { .. } => Some(Self::Read),
            Effect::Commit { .. } => Some(Self::Commit),
            Effect::StoreBlock { .. } => Some(Self::StoreBlock),
            Effect::LoadBlock { .. } => Some(Self::LoadBlock),
            Effect::Holds { .. }
            | Effect::Chore(_)
            | Effect::Snapshot(_)
            | Effect::Acme(_)
            | Effect::Control(_)
            | Effect::Ask { .. }
            | Effect::Notify { .. }
            | Effect::Open(_)
            | Effect::Pull { .. }
            | Effect::Collect { .. }
            | Effect::Respond { .. }
            | Effect::Reserve { .. }
            | Effect::Send(_)
            | Effect::Waited(_)
            | Effect::Cancel(_) => None,
        }
    }

    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "Read",
            Self::Commit => "Commit",
            Self::StoreBlock => "StoreBlock",
            Self::LoadBlock => "LoadBlock",
            Self::Remote => "Remote",
        }
    }
}

/// The number and the total duration of waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sum {
    count: u64,
    nanos: u64,
}

impl Sum {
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
    sums: [Sum; 5],
    /// The client's request has failed, but not through the client's fault.
    pub failed: bool,
}

impl Waits {
    pub fn add(&mut self, operation: Operation, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.sums[operation as usize].add(Sum { count: 1, nanos });
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The kinds of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Maintenance, which can wait.
    Upkeep,
    /// Work that requests leave behind, or that slows them down until it is done. It must keep up with them.
    Owed,
    /// Fetching rows and blocks that this node should have, but lacks.
    Missing,
}

/// A job's question after a step: how long should it rest?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ask {
    pub work: Work,
    /// The duration of the step; doubled for a job that should use less of the disk.
    pub took: Duration,
    /// How long the job has rested since the step.
    pub rested: Duration,
}

/// The answer to [`Ask`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    pub rest: Duration,
    /// Whether to ask again after the rest, because it may have to be longer.
    pub again: bool,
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
    pub waits: Vec<Waited>,
}

impl PaceStatus {
    /// The ratio of a rest to the step before it, at the present pace.
    pub fn times(&self) -> u32 {
        times(self.pace, self.factor)
    }

    /// The operation with the greatest slowdown.
    pub fn slowest(&self) -> Option<&Waited> {
        self.waits.iter().max_by_key(|waited| waited.recent.saturating_sub(waited.usual))
    }
}

/// The waiting times of requests for an operation; zeros until there are any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waited {
    pub operation: Operation,
    /// Recent, smoothed.
    pub recent: Duration,
    /// The baseline.
    pub usual: Duration,
}

fn times(pace: Pace, factor: u32) -> u32 {
    match pace {
        Pace::Idle => factor.saturating_mul(IDLE),
        Pace::Normal => factor,
        Pace::Fast => factor.saturating_sub(1),
    }
}

/// The measurements of an operation.
#[derive(Clone, Copy, Debug, Default)]
struct Signal {
    /// The waits of the present window.
    sum: Sum,
    recent: u64,
    usual: Option<u64>,
    /// Whether there were any waits in the last window.
    heard: bool,
}

impl Signal {
    fn close(&mut self) {
        let mean = std::mem::take(&mut self.sum).mean();
        self.heard = mean.is_some();
        let Some(mean) = mean else { return };
        let usual = *self.usual.get_or_insert_with(|| {
            self.recent = mean;
            mean
        });
        self.recent = self.recent / 2 + mean / 2;
        self.usual = Some(if mean < usual {
            usual - (usual - mean) / 8
        } else {
            // Caps a stall at four times the usual time. If the slowdown lasts, it becomes usual after some minutes.
            usual + (mean.min(usual.saturating_mul(4)) - usual).div_ceil(256)
        });
    }

    fn is_slow(&self) -> bool {
        let usual = self.usual.unwrap_or(self.recent);
        self.heard && self.recent > usual.saturating_mul(2).max(usual.saturating_add(2 * NOISE))
    }

    fn is_fine(&self) -> bool {
        let usual = self.usual.unwrap_or(self.recent);
        let most = usual.saturating_add(usual / 4).max(usual.saturating_add(NOISE));
        !self.heard || self.recent <= most
    }
}

/// Measures the load and decides about rests.
#[derive(Clone, Debug)]
pub struct Pacer {
    signals: [Signal; 5],
    /// The start of the present window.
    window: Instant,
    /// When a request was last in progress.
    served: Option<Instant>,
    factor: u32,
    rest: Duration,
}

impl Pacer {
    pub fn new(now: Instant) -> Self {
        let signals = [Signal::default(); 5];
        Self { signals, window: now, served: None, factor: 1, rest: Duration::ZERO }
    }

    /// Records the start or end of a request.
    pub fn request(&mut self, now: Instant) {
        self.served = Some(now);
    }

    /// Records the waits of a foreground task.
    pub fn waited(&mut self, now: Instant, waits: &Waits) {
        self.pass(now);
        self.served = Some(now);
        for (signal, sum) in self.signals.iter_mut().zip(waits.sums) {
            signal.sum.add(sum);
        }
    }

    /// How long a job rests, with this number of requests in flight.
    pub fn rest(&mut self, now: Instant, pace: Pace, requests: usize, ask: Ask) -> Backoff {
        self.pass(now);
        let Ask { work, took, rested } = ask;
        // Otherwise, deletions in particular would be slower than the clients that make them.
        let pace = if pace == Pace::Idle && work != Work::Upkeep { Pace::Normal } else { pace };
        let most = match (pace, work) {
            (Pace::Fast, _) => REST_FAST_MAX,
            (Pace::Idle | Pace::Normal, Work::Upkeep) => REST_MAX,
            (Pace::Idle | Pace::Normal, Work::Owed | Work::Missing) => REST_OWED_MAX,
        };
        let factor = if work == Work::Missing { 1 } else { self.factor };
        let mut rest = took.saturating_mul(times(pace, factor)).min(most);
        let recent = self.served.is_some_and(|served| now < served.after(QUIET));
        if pace == Pace::Idle && (requests > 0 || recent) {
            rest = most;
        }
        self.rest = rest;
        let left = rest.saturating_sub(rested);
        Backoff { rest: left.min(PIECE), again: left > PIECE }
    }

    pub fn status(&self, pace: Pace) -> PaceStatus {
        let waits =
            Operation::ALL.into_iter().zip(&self.signals).map(|(operation, signal)| Waited {
                operation,
                recent: Duration::from_nanos(signal.recent),
                usual: Duration::from_nanos(signal.usual.unwrap_or(0)),
            });
        PaceStatus { pace, factor: self.factor, rest: self.rest, waits: waits.collect() }
    }

    /// Adjusts the rest factor for each window that has ended.
    fn pass(&mut self, now: Instant) {
        let window = u64::try_from(WINDOW.as_nanos()).unwrap_or(u64::MAX);
        let over = now.0.saturating_sub(self.window.0) / window;
        if over == 0 {
            return;
        }
        self.window = Instant(self.window.0 + over * window);
        // The reported waits belong to the first of them. The others had no requests.
        for _ in 0..over.min(QUIET_WINDOWS) {
            self.signals.iter_mut().for_each(Signal::close);
            self.judge();
        }
    }

    fn judge(&mut self) {
        let heard = self.signals.iter().any(|signal| signal.heard);
        let factor = if !heard {
            self.factor / 2
        } else if self.signals.iter().any(Signal::is_slow) {
            self.factor * 2
        } else if self.signals.iter().all(Signal::is_fine) {
            self.factor - 1
        } else {
            self.factor
        };
        self.factor = factor.clamp(1, FACTOR_MAX);
    }
}

impl Node {
    /// How long a job rests after a step. Jobs do not rest while the node lacks rows, because until then it cannot
    /// serve requests.
    pub(super) fn rest(&mut self, now: Now, ask: Ask) -> Backoff {
        let pace = self.view.config.tuning.pace;
        let pace = if self.view.recovering { Pace::Fast } else { pace };
        self.pacer.rest(now.mono, pace, self.requests, ask)
    }
}

#[cfg(test)]
mod tests;
