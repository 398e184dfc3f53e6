//! Decides which runs of a backup are older than `--keep`. This module deletes nothing.
//!
//! The age of a run is not the difference of two dates. If all clocks jumped ahead by a year, every
//! run would look old, and all deleted objects would expire at once. So the age is the sum of the
//! *pauses* between the later runs, and an unusually long pause counts as zero.
//!
//! For example, after runs on the days 100, 101, 102 and 467, the first run is two days old.

use std::time::Duration;

use mews_base::time::Timestamp;

/// A pause of up to this length always counts. A daily timer stays below it.
const USUAL_PAUSE: Duration = Duration::from_hours(36);

/// After this many long pauses, they are the backup's schedule, as with a weekly run. From then on,
/// pauses of a similar length count for `--keep`.
const PAUSES_OF_A_SCHEDULE: usize = 3;

/// The facts on which the expiry depends, at the beginning of a run.
#[derive(Clone, Copy)]
pub struct Retention<'a> {
    /// The number and the start of each earlier run, the oldest first.
    pub starts: &'a [(u64, Timestamp)],
    pub now: Timestamp,
    /// How long deleted objects must stay in the backup.
    pub keep: Duration,
}

impl Retention<'_> {
    /// The newest run that is at least `keep` old. That run must stay, because it shows the store
    /// as it was `keep` ago. All runs before it may expire. Returns `None` if no run is so old.
    pub fn find_oldest_kept(&self) -> Option<u64> {
        let pauses = self.list_pauses();
        let limit = find_pause_limit(&pauses);
        let mut age = Duration::ZERO;
        for ((run, _), pause) in self.starts.iter().rev().zip(pauses) {
            if pause <= limit {
                age += pause;
            }
            if age >= self.keep {
                return Some(*run);
            }
        }
        None
    }

    /// The time since the last run, if that pause is too long to count. The backup's disk may have
    /// been in a drawer, but a jump of the clocks would look the same.
    pub fn find_uncounted_pause(&self) -> Option<Duration> {
        let pauses = self.list_pauses();
        let last = *pauses.first()?;
        if last > find_pause_limit(&pauses) { Some(last) } else { None }
    }

    /// The pause after each run, beginning with the newest run. If a run has a later date than one
    /// of its successors, a clock was wrong, and the pause after that run is zero.
    fn list_pauses(&self) -> Vec<Duration> {
        let mut pauses = Vec::new();
        let mut next_start = self.now;
        for (_, start) in self.starts.iter().rev() {
            pauses.push(Duration::from_millis(next_start.0.saturating_sub(start.0)));
            next_start = next_start.min(*start);
        }
        pauses
    }
}

/// The longest pause that counts. One or two long pauses may be jumps of a clock, so the third
/// longest pause is taken as the backup's schedule, and a pause may exceed the schedule by half. So
/// weekly runs give a limit of ten and a half days.
fn find_pause_limit(pauses: &[Duration]) -> Duration {
    let mut sorted = pauses.to_vec();
    sorted.sort_unstable();
    let schedule = sorted.iter().rev().nth(PAUSES_OF_A_SCHEDULE - 1).copied().unwrap_or_default();
    USUAL_PAUSE.max(schedule + schedule / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400_000;

    /// Each row has the days of the runs 1, 2, 3 and so on, followed by today. Its second value is
    /// the oldest run that must stay with `--keep 3d`.
    fn assert_oldest_kept(rows: &[(&[u64], Option<u64>)]) {
        for (days, expected) in rows {
            let times = days.iter().map(|day| Timestamp(day * DAY));
            let mut starts: Vec<_> = (1..).zip(times).collect();
            let (_, now) = starts.pop().unwrap();
            let retention =
                Retention { starts: &starts, now, keep: Duration::from_millis(3 * DAY) };
            assert_eq!(retention.find_oldest_kept(), *expected, "{days:?}");
        }
    }

    #[test]
    fn run_stays_until_the_next_one_is_older_than_the_limit() {
        assert_oldest_kept(&[
            (&[100, 101, 102], None),
            (&[100, 101, 102, 103], Some(1)),
            (&[100, 101, 102, 103, 104], Some(2)),
        ]);
    }

    #[test]
    fn jump_of_the_clocks_shortens_nothing_and_expiry_goes_on_after_it() {
        assert_oldest_kept(&[
            (&[100, 101, 102, 467], None),
            (&[100, 100, 465, 830], None),
            // Run 2 is three days old: one day before the jump, and two days after the jump.
            (&[100, 101, 102, 467, 468, 469], Some(2)),
        ]);
    }

    #[test]
    fn clock_that_returns_neither_hastens_nor_stops_the_expiry() {
        assert_oldest_kept(&[
            (&[100, 0, 102, 103], None),
            (&[100, 465, 100, 465, 100, 465, 100, 465], None),
            (&[100, 9000, 101, 102, 103, 104], Some(3)),
            (&[100, 101, 102, 103, 0], None),
        ]);
    }

    #[test]
    fn long_pauses_count_once_they_are_the_schedule() {
        assert_oldest_kept(&[
            (&[100, 160, 220], None),
            (&[100, 160, 220, 290], Some(3)),
            // The weeks count, but the year after run 4 does not.
            (&[100, 107, 114, 121, 486], Some(3)),
        ]);
    }
}
