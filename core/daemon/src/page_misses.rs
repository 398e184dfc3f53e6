//! Chooses the thread for a read of one object, by the time that the database has lately waited for
//! its disk.
//!
//! A read takes microseconds from the page cache, so a worker thread does it at once. A miss takes
//! about 0.1 ms on an SSD and up to 30 ms on a hard disk. The worker serves nobody meanwhile, and
//! cannot abandon the read.

use std::time::Duration;

/// About the cost of passing a read to another thread. Workers read while the average read waits
/// less than this.
const WAIT_PER_READ: Duration = Duration::from_micros(25);

/// Lets a few fast misses come in a row.
const DEBT_TOLERATED: Duration = Duration::from_millis(1);

/// A disk is slow if two misses in a row take this long. A single one may have waited for the
/// processor.
const SLOW_MISS_MIN: Duration = Duration::from_micros(500);

/// A worker waits for a slow disk at most once in this many reads, and a database in memory is soon
/// read directly again.
const READS_AFTER_SLOW_MISS: u32 = 256;

/// The reads of all threads that have missed the kernel's page cache.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PageMisses {
    unfinished: usize,
    was_last_fast: bool,
    /// The time of the misses, less [`WAIT_PER_READ`] for each read since.
    debt: Duration,
}

impl PageMisses {
    pub fn begin_miss(&mut self) {
        self.unfinished += 1;
    }

    pub fn end_miss(&mut self, took: Duration) {
        let debt_max = DEBT_TOLERATED + WAIT_PER_READ * READS_AFTER_SLOW_MISS;
        let is_fast = took < SLOW_MISS_MIN;
        let is_disk_slow = !is_fast && !self.was_last_fast;
        self.debt = if is_disk_slow { debt_max } else { debt_max.min(self.debt + took) };
        self.was_last_fast = is_fast;
        self.unfinished -= 1;
    }

    /// Counts a read, and returns whether a worker may do it. During a miss none may, because the
    /// disk may hang.
    pub fn admit_inline_read(&mut self) -> bool {
        let is_admitted = self.unfinished == 0 && self.debt <= DEBT_TOLERATED;
        self.debt = self.debt.saturating_sub(WAIT_PER_READ);
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each miss of so many microseconds: how many of the following `reads` go to other
    /// threads.
    fn count_diverted(micros: &[u64], reads: usize) -> Vec<usize> {
        let mut misses = PageMisses::default();
        let count = |micros: &u64| {
            misses.begin_miss();
            misses.end_miss(Duration::from_micros(*micros));
            (0..reads).filter(|_| !misses.admit_inline_read()).count()
        };
        micros.iter().map(count).collect()
    }

    #[test]
    fn fast_misses_divert_reads_only_if_they_are_frequent() {
        assert_eq!(count_diverted(&[200; 100], 30), [0; 100]);
        assert_eq!(count_diverted(&[200; 100], 1)[5..], [1; 95]);
    }

    #[test]
    fn each_miss_of_a_slow_disk_diverts_256_reads() {
        assert_eq!(count_diverted(&[500, 500, 60_000_000], 1000), [256; 3]);
    }

    #[test]
    fn single_late_miss_of_a_fast_disk_diverts_reads_in_proportion() {
        assert_eq!(count_diverted(&[100, 2000, 100, 8000], 1000), [0, 40, 0, 256]);
    }

    #[test]
    fn no_worker_reads_while_a_miss_hangs() {
        let mut misses = PageMisses::default();
        misses.begin_miss();
        misses.begin_miss();
        misses.end_miss(Duration::ZERO);
        assert!((0..1000).all(|_| !misses.admit_inline_read()));
    }
}
