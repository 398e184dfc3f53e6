//! The line on stderr that shows how far an import or a restore is.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use mews_base::{size::BinarySize, span::format_seconds};
use smol::Timer;

use crate::terminal::StatusLine;

/// For the estimate of the remaining time: the requests for one object take about as long as the
/// transfer of this many bytes.
const OBJECT_COST_BYTES: u64 = 256 << 10;

pub struct Progress {
    begun: Instant,
    bytes: Cell<u64>,
    objects: Cell<u64>,
    failed: Cell<u64>,
    /// The number and the size of all objects to copy, if they are known.
    total: Option<(u64, u64)>,
    /// The beginning of the line, such as "compared ".
    label: &'static str,
    status: StatusLine,
}

impl Progress {
    pub fn new(label: &'static str, total: Option<(u64, u64)>) -> Self {
        let bytes = Cell::new(0);
        let objects = Cell::new(0);
        let failed = Cell::new(0);
        let begun = Instant::now();
        Self { begun, bytes, objects, failed, total, label, status: StatusLine::new() }
    }

    /// Counts bytes as they are sent, before their object is complete.
    pub fn add_bytes(&self, bytes: u64) {
        self.bytes.set(self.bytes.get() + bytes);
    }

    /// Takes back bytes that have to be sent again.
    pub fn remove_bytes(&self, bytes: u64) {
        self.bytes.set(self.bytes.get().saturating_sub(bytes));
    }

    /// Counts an object that is done.
    pub fn count_object(&self) {
        self.objects.set(self.objects.get() + 1);
    }

    pub fn count_failure(&self) {
        self.failed.set(self.failed.get() + 1);
    }

    /// Extrapolates the seconds that the rest will take. `None` before any progress, or without
    /// totals.
    fn estimate_seconds_left(&self, elapsed: Duration) -> Option<u64> {
        let (all_objects, all_bytes) = self.total?;
        let weigh = |objects: u64, bytes: u64| (bytes + objects * OBJECT_COST_BYTES) as f64;
        let done = weigh(self.objects.get(), self.bytes.get());
        if done == 0.0 {
            return None;
        }
        let rest = (weigh(all_objects, all_bytes) - done).max(0.0);
        Some((elapsed.as_secs_f64() * rest / done).ceil() as u64)
    }

    /// For example: `5 of 10 objects, 1.0 MiB of 4.0 MiB, 1.0 MiB/s, 2 s left, 1 failed`.
    fn format_line(&self, elapsed: Duration) -> String {
        let objects = self.objects.get();
        let bytes = BinarySize(self.bytes.get());
        let mut line = match self.total {
            Some((all, size)) => {
                format!("{objects} of {all} objects, {bytes} of {}", BinarySize(size))
            }
            None => format!("{objects} objects, {bytes}"),
        };
        let per_second = (self.bytes.get() as f64 / elapsed.as_secs_f64().max(0.001)) as u64;
        line += &format!(", {}/s", BinarySize(per_second));
        if let Some(seconds) = self.estimate_seconds_left(elapsed) {
            line += &format!(", {} left", format_seconds(seconds));
        }
        if self.failed.get() > 0 {
            line += &format!(", {} failed", self.failed.get());
        }
        line
    }

    /// Updates the line on stderr again and again. It never returns; the caller drops it when the
    /// work is done.
    pub async fn show(&self) {
        loop {
            Timer::at(self.status.next_print()).await;
            self.status
                .update(|| format!("{}{}", self.label, self.format_line(self.begun.elapsed())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_line_estimates_the_remaining_time() {
        let progress = Progress::new("", Some((10, 4 << 20)));
        (0..5).for_each(|_| progress.count_object());
        progress.add_bytes(2 << 20);
        progress.remove_bytes(1 << 20);
        progress.count_failure();
        let line = progress.format_line(Duration::from_secs(1));
        assert_eq!(line, "5 of 10 objects, 1.0 MiB of 4.0 MiB, 1.0 MiB/s, 2 s left, 1 failed");
        assert_eq!(
            Progress::new("", None).format_line(Duration::from_secs(1)),
            "0 objects, 0 B, 0 B/s"
        );
    }
}
