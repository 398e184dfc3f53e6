//! Measures the throughput of a connection, and reports it to the peer.
//!
//! The receiver measures: while a message is incomplete, the sender has more to send, so bytes arrive as fast as the line
//! allows. A sender would see its kernel's buffers.

use std::time::Duration;

use mews_base::time::Instant;

use super::limits::{OUTPUT_BYTES_MAX, RECORD_MAX};

/// A sample has this many bytes, or takes [`SAMPLE_TIME`].
const SAMPLE_BYTES: u64 = 256 << 10;
const SAMPLE_TIME: Duration = Duration::from_millis(250);

/// The least time between two samples, each of which costs a frame.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// A measured rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    pub bytes_per_second: u64,
    /// Its latest sample. While long messages move, there are several each second.
    pub at: Instant,
}

/// The rates of a connection. Connections that use a line at the same time each measure their share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rates {
    pub incoming: Option<Rate>,
    /// Peers of release 0.2.0 do not report it.
    pub outgoing: Option<Rate>,
    /// When outgoing background blocks last yielded to other traffic on the line.
    pub yielded_at: Option<Instant>,
}

impl Rates {
    /// The size of each buffer between the connection and its line. Urgent frames cannot overtake these bytes.
    pub fn limit_unsent_bytes(self) -> usize {
        /// 8 Mbit/s.
        const THIN_RATE: u64 = 1_000_000;
        let is_thin = self.outgoing.is_some_and(|rate| rate.bytes_per_second < THIN_RATE);
        if is_thin { RECORD_MAX } else { OUTPUT_BYTES_MAX }
    }
}

#[derive(Clone, Copy, Default)]
struct RateSample {
    bytes: u64,
    time: Duration,
}

#[derive(Default)]
pub(super) struct RateMeter {
    /// The arrival of the last record, if it left a message incomplete.
    last_partial_at: Option<Instant>,
    sample: RateSample,
    /// All samples. Each new one lowers the weight of the others by a quarter.
    smoothed: RateSample,
    is_unreported: bool,
    pub rates: Rates,
}

impl RateMeter {
    pub fn record_arrival(&mut self, now: Instant, bytes: usize, is_more_due: bool) {
        let due_since = std::mem::replace(&mut self.last_partial_at, is_more_due.then_some(now));
        let Some(since) = due_since else { return };
        self.sample.bytes += bytes as u64;
        self.sample.time += now.since(since);
        let is_enough = self.sample.bytes >= SAMPLE_BYTES || self.sample.time >= SAMPLE_TIME;
        let is_due =
            self.rates.incoming.is_none_or(|last| now >= last.at.after(SAMPLE_INTERVAL_MIN));
        if is_enough && is_due {
            let (old, new) = (self.smoothed, std::mem::take(&mut self.sample));
            let (bytes, time) = (old.bytes / 4 * 3 + new.bytes, old.time / 4 * 3 + new.time);
            self.smoothed = RateSample { bytes, time };
            let rate = u128::from(bytes) * 1_000_000 / time.as_micros().max(1);
            let bytes_per_second = u64::try_from(rate).unwrap_or(u64::MAX);
            self.rates.incoming = Some(Rate { bytes_per_second, at: now });
            self.is_unreported = true;
        }
    }

    /// The rate to report to the peer now.
    pub fn take_report(&mut self) -> Option<u64> {
        let rate = self.rates.incoming.filter(|_| std::mem::take(&mut self.is_unreported));
        rate.map(|rate| rate.bytes_per_second)
    }

    pub fn handle_report(&mut self, now: Instant, bytes_per_second: u64) {
        self.rates.outgoing = Some(Rate { bytes_per_second, at: now });
    }
}
