//! Lets the blocks of background jobs yield to all other traffic on the line, like LEDBAT (RFC 6817).
//!
//! A window of bytes is sent for each round trip of a ping. The window follows the delay that queues add to the shortest
//! round trip. Alone, it fills the line with a short queue. Ordinary TCP makes the queue longer, and the window shrinks.

use std::time::Duration;

use mews_base::time::Instant;

use super::{Priority, limits::WINDOW_BYTES};

/// The queueing delay that background blocks may cause.
const TARGET_DELAY: Duration = Duration::from_millis(50);

/// Keeps background work from starving.
const WINDOW_MIN: i64 = 8 << 10;
const WINDOW_INITIAL: i64 = 64 << 10;
const WINDOW_MAX: i64 = WINDOW_BYTES[Priority::Background as usize] as i64;

/// The shortest round trip is that of the last one or two such periods, because routes change.
const BASE_RTT_PERIOD: Duration = Duration::from_secs(300);

pub(super) struct Throttle {
    window: i64,
    /// Bytes left for this round trip. Negative after a frame that was longer.
    budget: i64,
    /// The shortest round trips of the present period, and of the one before.
    min_rtts: [Duration; 2],
    period_start: Instant,
}

impl Throttle {
    pub fn new(now: Instant) -> Self {
        let min_rtts = [Duration::MAX; 2];
        Self { window: WINDOW_INITIAL, budget: WINDOW_INITIAL, min_rtts, period_start: now }
    }

    pub fn has_budget(&self) -> bool {
        self.budget > 0
    }

    /// Whether a ping has to begin the next round.
    pub fn needs_ping(&self) -> bool {
        self.budget < self.window
    }

    pub fn record_sent(&mut self, bytes: usize) {
        self.budget = self.budget.saturating_sub_unsigned(bytes as u64);
    }

    pub fn end_round(&mut self, now: Instant, rtt: Duration) {
        if now >= self.period_start.after(BASE_RTT_PERIOD) {
            (self.min_rtts, self.period_start) = ([rtt, self.min_rtts[0]], now);
        }
        self.min_rtts[0] = self.min_rtts[0].min(rtt);
        let target_rtt = self.min_rtts[0].min(self.min_rtts[1]) + TARGET_DELAY;
        // An unused window proves nothing about a larger one.
        let window_max = if self.has_budget() { self.window } else { self.window * 2 };
        let fitting = u128::from(self.window.unsigned_abs()) * target_rtt.as_micros()
            / rtt.as_micros().max(1);
        // A third of the way, because a ping sees the queue of the round before. More would oscillate.
        let scaled =
            (2 * self.window).saturating_add(i64::try_from(fitting).unwrap_or(window_max)) / 3;
        if self.needs_ping() {
            self.window = scaled.min(window_max).clamp(WINDOW_MIN, WINDOW_MAX);
        }
        self.budget = self.budget.min(0) + self.window;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The share of a line of 5 Mbit/s and 30 ms that background blocks take after a while, and the delay that they cause.
    fn simulate_link(throttle: &mut Throttle, foreign_queue_millis: i64) -> (f64, i64) {
        const BYTES_PER_MILLI: i64 = 625;
        let (mut queue, mut share) = (0, 0.0);
        for _ in 0..60 {
            let (rtt, sent) = (30 + queue.max(foreign_queue_millis), throttle.budget);
            throttle.record_sent(sent.unsigned_abs() as usize);
            share = sent as f64 / (rtt * BYTES_PER_MILLI) as f64;
            queue = (queue + sent / BYTES_PER_MILLI - rtt).max(0);
            throttle.end_round(Instant(0), Duration::from_millis(rtt.unsigned_abs()));
        }
        (share, queue)
    }

    #[test]
    fn throttle_fills_an_idle_link_and_yields_on_a_busy_one() {
        let mut throttle = Throttle::new(Instant(0));
        for _ in 0..2 {
            let (share, queue) = simulate_link(&mut throttle, 0);
            assert!(share > 0.9 && queue < 80, "{share}, {queue} ms");
            let (share, _) = simulate_link(&mut throttle, 200);
            assert!(share > 0.0 && share < 0.1, "{share}");
        }
    }
}
