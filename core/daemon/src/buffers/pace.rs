//! Recognizes an upload that has stalled.

use std::time::Duration;

use mews_base::time::Instant;

/// 8 kbit/s, in bytes per second.
const STALL_RATE: u64 = 1000;

/// Outlasts a hiccup of Wi-Fi or DSL. Also, TCP may leave one connection of a crowded line silent
/// for seconds.
const STALL_LAG_MAX: Duration = Duration::from_secs(10);

/// The progress of one client. Earlier speed earns no credit for a later stall.
#[derive(Debug, Default)]
pub(super) struct ClientPace {
    awaited_since: Option<Instant>,
    /// The delay behind [`STALL_RATE`] before that wait.
    lag: Duration,
}

impl ClientPace {
    pub(super) fn begin_wait(&mut self, now: Instant) {
        self.awaited_since.get_or_insert(now);
    }

    pub(super) fn record_progress(&mut self, now: Instant, bytes: u64) {
        if let Some(since) = self.awaited_since.take() {
            self.lag += now.since(since);
        }
        let earned = Duration::from_micros(bytes.saturating_mul(1_000_000) / STALL_RATE);
        self.lag = self.lag.saturating_sub(earned);
    }

    /// The delay behind [`STALL_RATE`], if that is too long and the daemon waits for the client.
    pub(super) fn find_excess_lag(&self, now: Instant) -> Option<Duration> {
        let lag = self.lag + now.since(self.awaited_since?);
        if lag >= STALL_LAG_MAX { Some(lag) } else { None }
    }
}
