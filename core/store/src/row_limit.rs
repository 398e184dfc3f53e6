//! How many random rows a job may touch in one step, judged by the duration of its last steps.
//!
//! A random row costs microseconds in the page cache or on an SSD, and two seeks on a hard disk.
//! No fixed number suits both, so the limit starts small and follows the measured speed.

use std::time::Duration;

use mews_base::time::Instant;

/// The first limit, and the lowest. A hard disk needs about a quarter of a second for these rows.
pub const ROWS_MIN: usize = 16;

/// The highest limit. Beyond it, the sync is a negligible part of a commit.
const ROWS_MAX: usize = 4096;

/// The intended duration of a step: 50 seeks of a hard disk.
const TARGET_TIME: Duration = Duration::from_millis(400);

/// A step is fast if it takes no longer. Its time may be only that of a sync, so it lowers no
/// limit. The ratio to [`TARGET_TIME`] is the greatest growth in one step.
pub(crate) const FAST_TIME: Duration = Duration::from_millis(100);

/// A limit lapses unless a step confirms it within this time, because the cache may be cold again.
const LIFETIME: Duration = Duration::from_secs(10);

/// The number of rows for the next step.
#[derive(Clone, Copy, Debug, Default)]
pub struct RowLimit {
    rows: usize,
    valid_until: Instant,
}

impl RowLimit {
    pub fn rows(self, now: Instant) -> usize {
        if now < self.valid_until { self.rows } else { ROWS_MIN }
    }

    /// Adapts the limit to a step that has just ended. Small steps prove nothing about large ones,
    /// so the limit grows only from the rows that a step has really had.
    pub fn record_step(&mut self, now: Instant, rows: usize, took: Duration) {
        let fitting = rows as u128 * TARGET_TIME.as_micros() / took.max(FAST_TIME).as_micros();
        let fitting = usize::try_from(fitting).unwrap_or(ROWS_MAX).clamp(ROWS_MIN, ROWS_MAX);
        if took > FAST_TIME || fitting >= self.rows(now) {
            *self = Self { rows: fitting, valid_until: now.after(LIFETIME) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant(0);

    fn record(limit: &mut RowLimit, rows: usize, millis: u64) -> usize {
        limit.record_step(NOW, rows, Duration::from_millis(millis));
        limit.rows(NOW)
    }

    #[test]
    fn limit_grows_after_fast_steps_and_shrinks_after_a_slow_one() {
        let limit = &mut RowLimit::default();
        assert_eq!(limit.rows(NOW), 16);
        let grown = [16, 64, 256, 1024, 4096].map(|rows| record(limit, rows, 1));
        assert_eq!(grown, [64, 256, 1024, 4096, 4096]);
        assert_eq!([record(limit, 256, 1600), record(limit, 64, 9000)], [64, 16]);
    }

    #[test]
    fn small_fast_steps_neither_raise_nor_lower_the_limit() {
        let limit = &mut RowLimit::default();
        assert!((0..100).all(|_| record(limit, 1, 1) == 16));
        assert_eq!([record(limit, 256, 1), record(limit, 1, 30)], [1024, 1024]);
    }

    #[test]
    fn limit_lapses_unless_a_large_step_confirms_it() {
        let limit = &mut RowLimit::default();
        record(limit, 256, 1);
        limit.record_step(NOW.after(LIFETIME / 2), 1, Duration::ZERO);
        assert_eq!(limit.rows(NOW.after(LIFETIME)), 16);
    }
}
