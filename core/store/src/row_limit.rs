//! How many random rows a task may touch in one step, judged by the duration of its last steps.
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

/// The highest target. Where even the shortest step is slow, the target rises up to this time. The
/// cause may be the rows and not a slow sync, so this must stay well below the 200 seeks that a
/// request may wait for.
const TARGET_TIME_MAX: Duration = Duration::from_secs(1);

/// A step that ends within this time never lowers the limit.
const FAST_TIME: Duration = Duration::from_millis(100);

/// The greatest growth in one step: the ratio of [`TARGET_TIME`] to [`FAST_TIME`].
const GROWTH_MAX: usize = 4;

/// A limit lapses unless a step confirms it within this time, because the cache may be cold again.
const LIFETIME: Duration = Duration::from_secs(10);

/// The number of rows for the next step.
#[derive(Clone, Copy, Debug, Default)]
pub struct RowLimit {
    rows: usize,
    valid_until: Instant,
    /// The shortest step since the limit was last at its lowest. It estimates the fixed cost of a
    /// step, such as a sync and the wait for a busy writer, which smaller steps would not save.
    shortest_step: Duration,
}

impl RowLimit {
    pub fn rows(self, now: Instant) -> usize {
        if now < self.valid_until { self.rows } else { ROWS_MIN }
    }

    /// Adapts the limit to a step that has just ended. Small steps prove nothing about large ones,
    /// so the limit grows only from the rows that a step has really had.
    pub fn record_step(&mut self, now: Instant, rows: usize, took: Duration) {
        let limit = self.rows(now);
        self.shortest_step = if limit == ROWS_MIN { took } else { self.shortest_step.min(took) };
        let usual_time = self.shortest_step.saturating_mul(2).clamp(FAST_TIME, TARGET_TIME_MAX);
        let target = usual_time.max(TARGET_TIME);
        let fitting = rows as u128 * target.as_micros() / took.max(FAST_TIME).as_micros();
        let fitting = usize::try_from(fitting).unwrap_or(ROWS_MAX).clamp(ROWS_MIN, ROWS_MAX);
        if took > usual_time {
            self.rows = fitting;
        } else if rows >= limit / GROWTH_MAX {
            self.rows = fitting.max(limit);
        } else {
            return;
        }
        self.valid_until = now.after(LIFETIME);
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

    /// The last of 100 successive steps of up to 256 rows, whose duration depends on their rows.
    fn settle(limit: &mut RowLimit, millis: impl Fn(u64) -> u64) -> usize {
        let mut now = NOW;
        let mut rows = 0;
        for _ in 0..100 {
            rows = limit.rows(now).min(256);
            let took = Duration::from_millis(millis(rows as u64));
            now = now.after(took);
            limit.record_step(now, rows, took);
        }
        rows
    }

    #[test]
    fn slow_sync_does_not_keep_the_steps_small() {
        for sync in [450, 800] {
            let limit = &mut RowLimit::default();
            record(limit, 16, 1);
            assert_eq!(settle(limit, |rows| sync + rows / 50), 256);
        }
    }

    #[test]
    fn steps_of_cold_rows_stay_small_also_after_a_slow_sync() {
        let limit = &mut RowLimit::default();
        assert_eq!(settle(limit, |rows| 16 * rows), 32);
        settle(limit, |_| 800);
        assert!(settle(limit, |rows| 16 * rows) < 64);
    }

    #[test]
    fn limit_lapses_unless_a_large_step_confirms_it() {
        let limit = &mut RowLimit::default();
        record(limit, 256, 1);
        limit.record_step(NOW.after(LIFETIME / 2), 1, Duration::ZERO);
        assert_eq!(limit.rows(NOW.after(LIFETIME)), 16);
    }
}
