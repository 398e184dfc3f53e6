//! Measures the throughput of a connection, and reports it to the peer.
//!
//! The receiver measures: while a message is incomplete, the sender has more to send, so bytes
//! arrive as fast as the line allows. A sender would see its kernel's buffers.

use std::time::Duration;

use mews_base::time::Instant;

use super::limits::{OUTPUT_BYTES_MAX, RECORD_MAX};
use crate::Priority;

/// A sample has this many bytes, or takes [`SAMPLE_TIME`].
const SAMPLE_BYTES: u64 = 256 << 10;
const SAMPLE_TIME: Duration = Duration::from_millis(250);

/// A packet has fewer bytes than this.
const PACKET_BYTES: usize = 1500;

/// The least time between two samples, each of which costs a frame.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// After this time without a sample, the next one replaces all others.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A measured rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    pub bytes_per_second: u64,
    /// Its latest sample. While long messages move, there are several each second.
    pub at: Instant,
}

/// The rates of a connection. Connections that use a line at the same time each measure their
/// share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rates {
    /// Background messages may have yielded, so they only raise it.
    pub incoming: Option<Rate>,
    /// The incoming rate of background messages.
    pub background: Option<Rate>,
    /// As the peer reports it.
    pub outgoing: Option<Rate>,
    /// When outgoing background blocks last yielded to other traffic on the line.
    pub yielded_at: Option<Instant>,
}

impl Rates {
    /// The rate at which messages of any class have last arrived.
    pub fn find_latest_incoming(self) -> Option<Rate> {
        self.incoming.into_iter().chain(self.background).max_by_key(|rate| rate.at)
    }

    /// The size of each buffer between the connection and its line. Urgent frames cannot overtake
    /// these bytes.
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
struct RateAverage {
    sample: RateSample,
    /// All samples. Each new one lowers the weight of the others by a quarter.
    smoothed: RateSample,
    sampled_at: Option<Instant>,
}

impl RateAverage {
    /// The new rate, if these bytes complete a sample.
    fn add_bytes(&mut self, now: Instant, bytes: usize, since: Instant) -> Option<Rate> {
        self.sample.bytes += bytes as u64;
        self.sample.time += now.since(since);
        let is_enough = self.sample.bytes >= SAMPLE_BYTES || self.sample.time >= SAMPLE_TIME;
        let pause = self.sampled_at.map_or(Duration::MAX, |at| now.since(at));
        if !is_enough || pause < SAMPLE_INTERVAL_MIN {
            return None;
        }
        let old = if pause > PAUSE_MAX { RateSample::default() } else { self.smoothed };
        let new = std::mem::take(&mut self.sample);
        let bytes = old.bytes / 4 * 3 + new.bytes;
        let time = old.time / 4 * 3 + new.time;
        self.smoothed = RateSample { bytes, time };
        self.sampled_at = Some(now);
        let rate = u128::from(bytes) * 1_000_000 / time.as_micros().max(1);
        Some(Rate { bytes_per_second: u64::try_from(rate).unwrap_or(u64::MAX), at: now })
    }
}

#[derive(Default)]
pub(super) struct RateMeter {
    /// The arrival of the last record, if it left a message of this class incomplete.
    last_partial: Option<(Instant, Priority)>,
    foreground: RateAverage,
    background: RateAverage,
    unreported: Option<u64>,
    pub rates: Rates,
}

impl RateMeter {
    pub fn record_arrival(&mut self, now: Instant, bytes: usize, incomplete: Option<Priority>) {
        let last = std::mem::replace(&mut self.last_partial, incomplete.map(|class| (now, class)));
        let Some((since, class)) = last else { return };
        // A short tail usually shares a packet with the record before it. Answers of one piece
        // would make any line look fast.
        if incomplete.is_none() && bytes < PACKET_BYTES {
            return;
        }
        let is_background = class == Priority::Background;
        let average = if is_background { &mut self.background } else { &mut self.foreground };
        let Some(rate) = average.add_bytes(now, bytes, since) else { return };
        if is_background {
            self.rates.background = Some(rate);
            if self.rates.incoming.is_some_and(|it| it.bytes_per_second > rate.bytes_per_second) {
                return;
            }
        }
        self.rates.incoming = Some(rate);
        // The peer plans its uploads by it.
        self.unreported = self.foreground.sampled_at.map(|_| rate.bytes_per_second);
    }

    /// The rate to report to the peer now.
    pub fn take_report(&mut self) -> Option<u64> {
        self.unreported.take()
    }

    pub fn handle_report(&mut self, now: Instant, bytes_per_second: u64) {
        self.rates.outgoing = Some(Rate { bytes_per_second, at: now });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_just_longer_than_a_record_give_no_rate() {
        let mut meter = RateMeter::default();
        for second in 0..2000 {
            let now = Instant(0).after(Duration::from_secs(second));
            meter.record_arrival(now, 16 << 10, Some(Priority::Bulk));
            meter.record_arrival(now, 300, None);
        }
        assert!(meter.rates.incoming.is_none());
    }

    #[test]
    fn background_blocks_that_yield_do_not_lower_the_rate_of_the_line() {
        use Priority::{Background, Bulk};
        let mut meter = RateMeter::default();
        let mut now = Instant(0);
        let seconds = [
            (Background, 5000),
            (Bulk, 90_000),
            (Background, 7000),
            (Background, 100_000),
            (Bulk, 2000),
        ];
        let reports = seconds.map(|(class, bytes)| {
            now = now.after(2 * PAUSE_MAX);
            meter.record_arrival(now, 0, Some(class));
            meter.record_arrival(now.after(Duration::from_secs(1)), bytes, None);
            assert_eq!(meter.rates.find_latest_incoming().unwrap().bytes_per_second, bytes as u64);
            meter.take_report()
        });
        assert_eq!(reports, [None, Some(90_000), None, Some(100_000), Some(2000)]);
    }
}
