//! Estimates the queue on the way to the peer from the one-way delays of pings (RFC 6817).
//!
//! A delay includes the offset between two clocks, which cancels out against the *base*: the delay
//! without a queue. RFC 6817 takes the lowest delay as the base. But TCP delivers in order, so
//! under load each byte waits for the latest packet before it, and jitter looks like a queue. So
//! here, the base is the *top* of the lowest group of delays.

use std::{collections::VecDeque, time::Duration};

use mews_base::time::Instant;

use super::keepalive::Echo;

/// A group has at least so many samples, and covers this time.
const BASE_GROUP: (usize, Duration) = (12, Duration::from_millis(400));
const RECENT_GROUP: (usize, Duration) = (4, Duration::from_millis(100));
const SAMPLES_MAX: usize = 32;

/// In seconds. More than this is a queue.
const JITTER_MAX: f64 = 0.1;

/// The base rises by 7 ms a minute until samples lower it. So it follows a longer route, and the
/// drift of two clocks.
const BASE_RISE: f64 = 120e-6;

/// The state of the line during the recent samples. Times are in seconds.
pub(super) struct LineState {
    /// When the first of them was sent.
    pub since: Instant,
    /// The shortest queue. Single late packets do not change it.
    pub queue: f64,
    pub last_queue: f64,
    /// Bytes of background blocks that arrived per second.
    pub delivery_rate: f64,
    /// How long a new rate takes to show here.
    pub reaction_time: f64,
    /// The time since the sample before.
    pub elapsed: f64,
}

pub(super) struct DelayFilter {
    samples: VecDeque<Echo>,
    base: f64,
    pub min_rtt: Duration,
}

impl DelayFilter {
    pub fn new() -> Self {
        Self { samples: VecDeque::new(), base: f64::INFINITY, min_rtt: Duration::MAX }
    }

    pub fn has_base(&self) -> bool {
        self.samples.len() >= BASE_GROUP.0
    }

    /// `None` until the base is known.
    pub fn add_sample(&mut self, echo: Echo) -> Option<LineState> {
        let before = self.samples.back().unwrap_or(&echo);
        let elapsed = echo.sent_at.since(before.sent_at).as_secs_f64();
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(echo);
        self.min_rtt = self.min_rtt.min(echo.rtt);
        let delay = compute_delay(&echo);
        // One way has no more queue than both. This corrects a clock that jumps or drifts fast.
        let base_min = delay - echo.rtt.saturating_sub(self.min_rtt).as_secs_f64();
        self.base = (self.base + elapsed * BASE_RISE).min(delay + JITTER_MAX).max(base_min);
        let (_, low, high) = self.summarize_group(BASE_GROUP)?;
        // A few samples miss the very top.
        self.base = self.base.min(high + (high - low) / 2.0);

        let (first, low, _) = self.summarize_group(RECENT_GROUP)?;
        let span = match echo.arrived_at.since(first.arrived_at) {
            // After a long stall, all samples arrive at once.
            span if span < RECENT_GROUP.1 => span.max(echo.sent_at.since(first.sent_at)),
            span => span,
        };
        let bytes = echo.block_bytes - first.block_bytes;
        Some(LineState {
            since: first.sent_at,
            queue: (low - self.base).max(0.0),
            last_queue: delay - self.base,
            delivery_rate: bytes as f64 / span.as_secs_f64().max(0.001),
            reaction_time: (echo.rtt + RECENT_GROUP.1).as_secs_f64(),
            elapsed,
        })
    }

    /// The first sample of the latest group, and the group's lowest and highest delay.
    fn summarize_group(&self, (count, time): (usize, Duration)) -> Option<(Echo, f64, f64)> {
        let end = self.samples.back()?.arrived_at;
        let mut older = self.samples.range(..=self.samples.len().checked_sub(count)?);
        let first = older.rposition(|echo| end.since(echo.arrived_at) >= time).unwrap_or(0);
        let delays = self.samples.range(first..).map(compute_delay);
        Some((self.samples[first], delays.clone().reduce(f64::min)?, delays.reduce(f64::max)?))
    }

    pub fn memory_bytes(&self) -> usize {
        self.samples.capacity() * size_of::<Echo>()
    }
}

fn compute_delay(echo: &Echo) -> f64 {
    (echo.arrived_at.0 as f64 - echo.sent_at.0 as f64) / 1e9
}
