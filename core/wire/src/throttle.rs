//! Lets the blocks of background jobs yield to all other traffic on the line, like LEDBAT (RFC
//! 6817).
//!
//! Blocks are paced at the rate at which they arrive: a little faster while the queue is below a
//! target, and slower above it. Alone, they fill the line with a short queue. Ordinary TCP makes
//! the queue longer, and the rate falls. There is no window, because that would make the rate
//! depend on the return path.

use std::time::Duration;

use mews_base::time::Instant;

use super::{
    delay::{DelayFilter, LineState},
    keepalive::Echo,
    pacer::{Pacer, Piece},
};

/// In bytes per second. With a fiftieth of the highest rate, this keeps background work from
/// starving.
const RATE_MIN: f64 = 2000.0;
const PEAK_SHARE_MIN: f64 = 0.02;
const RATE_INITIAL: f64 = 50_000.0;

/// A peer this near is not paced until a queue appears.
const LOCAL_RTT: Duration = Duration::from_millis(2);
const RATE_UNPACED: f64 = 1e15;

/// Between pings, while blocks are sent.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// A sender that leaves its pace unused for longer has paused.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// At the end of each period, all connections of a node slow down, or their own queue would become
/// part of the base.
const DRAIN_PERIOD_MILLIS: u64 = 30_000;
const DRAIN_MILLIS: u64 = 800;

/// Slow start sets in gradually between so many reaction times without a queue.
const CALM_ROUNDS: (f64, f64) = (4.0, 8.0);

pub(super) struct Throttle {
    delays: DelayFilter,
    pacer: Pacer,
    /// What the line delivers, and the factor that brings the queue to its target.
    rate: f64,
    gain: f64,
    peak_rate: f64,
    /// For how many reaction times the rate was used without causing a queue.
    calm_rounds: f64,
    next_sample: Instant,
    /// The end of the last pause.
    resumed_at: Instant,
    /// All bytes of blocks so far.
    pub sent_bytes: u64,
    /// When other traffic last held the rate down, to the second.
    pub yielded_at: Option<Instant>,
}

impl Throttle {
    pub fn new() -> Self {
        Self {
            delays: DelayFilter::new(),
            pacer: Pacer::default(),
            rate: RATE_INITIAL,
            gain: 1.0,
            peak_rate: 0.0,
            calm_rounds: CALM_ROUNDS.1,
            next_sample: Instant::default(),
            resumed_at: Instant::default(),
            sent_bytes: 0,
            yielded_at: None,
        }
    }

    /// Whether the delay of the idle line is still unknown.
    pub fn needs_samples(&self) -> bool {
        !self.delays.has_base()
    }

    pub fn find_piece(&self, now: Instant) -> Piece {
        self.pacer.find_piece(now, self.compute_pace(now))
    }

    /// Returns whether a ping has to follow these bytes.
    pub fn record_sent(&mut self, now: Instant, bytes: usize) -> bool {
        if self.is_paused(now) {
            self.resumed_at = now;
        }
        self.pacer.record_sent(now, self.compute_pace(now), bytes);
        self.sent_bytes += bytes as u64;
        let is_ping_due = now >= self.next_sample;
        if is_ping_due {
            self.next_sample = now.after(SAMPLE_INTERVAL);
        }
        is_ping_due
    }

    fn is_paused(&self, at: Instant) -> bool {
        at.since(self.pacer.free_at) > PAUSE_MIN
    }

    fn compute_pace(&self, now: Instant) -> u64 {
        let factor = if self.needs_samples() || is_draining(now) {
            0.3
        } else {
            let (from, to) = CALM_ROUNDS;
            self.gain + 1.5 * ((self.calm_rounds - from) / (to - from)).clamp(0.0, 1.0).powi(2)
        };
        (self.rate * factor).max(self.compute_rate_min()) as u64
    }

    fn compute_rate_min(&self) -> f64 {
        // Bounded, because the line may have become much slower since its peak.
        (self.peak_rate * PEAK_SHARE_MIN).clamp(RATE_MIN, 16.0 * RATE_MIN)
    }

    /// The queue to aim at, in seconds: 24 ms at 1 Mbit/s, 15 ms at 100. So the slower of two
    /// connections catches up.
    fn compute_target(&self) -> f64 {
        (0.048 - 0.0015 * f64::from((self.rate as u64).max(1).ilog2())).max(0.015)
    }

    pub fn handle_echo(&mut self, now: Instant, echo: Echo) {
        if echo.rtt < LOCAL_RTT && self.delays.min_rtt >= LOCAL_RTT {
            self.rate = RATE_UNPACED;
        }
        let line = self.delays.add_sample(echo).filter(|line| line.delivery_rate > 0.0);
        if let Some(line) =
            line.filter(|line| !is_draining(line.since) && !is_draining(echo.sent_at))
        {
            let has_pause = line.since < self.resumed_at || self.is_paused(echo.sent_at);
            self.adjust_rate(now, &line, has_pause);
        }
    }

    fn adjust_rate(&mut self, now: Instant, line: &LineState, has_pause: bool) {
        let target = self.compute_target();
        let rate_min = self.compute_rate_min();
        if line.last_queue > target || line.queue > target / 2.0 {
            self.calm_rounds = 0.0;
        } else if line.delivery_rate > 0.6 * self.rate {
            // An unused rate proves nothing about a higher one.
            self.calm_rounds += (line.elapsed / line.reaction_time).min(1.0);
        }
        // A part of the way in each reaction time, or it would oscillate. A far longer queue is
        // that of other traffic.
        let change = 0.4 * (target - line.queue) - 0.6 * (line.queue - 2.0 * target).max(0.0);
        self.gain = (1.0 + change / line.reaction_time).max(0.5);
        self.peak_rate = self.peak_rate.max(line.delivery_rate);
        // Samples around a pause understate the line's rate, so only other traffic justifies
        // slowing down.
        let harmless_queue = if has_pause { 2.0 * target } else { target / 2.0 };
        if line.queue <= harmless_queue {
            let restart = if self.calm_rounds > CALM_ROUNDS.0 { RATE_INITIAL / 2.0 } else { 0.0 };
            self.rate = self.rate.max(line.delivery_rate).max(restart);
            return;
        }
        self.rate = line.delivery_rate.max(rate_min);
        let is_low = self.rate < (self.peak_rate / 4.0).max(2.0 * RATE_MIN);
        let is_news = self.yielded_at.is_none_or(|at| now.since(at).as_secs() > 0);
        if line.queue > 1.5 * target && is_low && is_news {
            self.yielded_at = Some(now);
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.delays.memory_bytes()
    }
}

fn is_draining(at: Instant) -> bool {
    at.0 / 1_000_000 % DRAIN_PERIOD_MILLIS >= DRAIN_PERIOD_MILLIS - DRAIN_MILLIS
}
