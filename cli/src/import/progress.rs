//! Shows how far an import is.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use mews_cluster::placement::explain::BinarySize;
use smol::Timer;

use crate::{admin::value::format_duration, terminal::StatusLine};

/// A small object takes about as long as this number of bytes of a large one.
const OBJECT_COST_BYTES: u64 = 256 << 10;

pub struct Progress {
    begun: Instant,
    bytes: Cell<u64>,
    objects: Cell<u64>,
    failed: Cell<u64>,
    /// The objects and bytes to copy, if they are known.
    total: Option<(u64, u64)>,
    /// The beginning of the line.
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

    /// Counts bytes on their way.
    pub fn add_bytes(&self, bytes: u64) {
        self.bytes.set(self.bytes.get() + bytes);
    }

    /// Takes back bytes that have to be sent again.
    pub fn remove_bytes(&self, bytes: u64) {
        self.bytes.set(self.bytes.get().saturating_sub(bytes));
    }

    /// Counts an object that needs no further work.
    pub fn count_object(&self, is_failed: bool) {
        let count = if is_failed { &self.failed } else { &self.objects };
        count.set(count.get() + 1);
    }

    fn format_line(&self, elapsed: Duration) -> String {
        let bytes = self.bytes.get();
        let objects = self.objects.get();
        let per_second = (bytes as f64 / elapsed.as_secs_f64().max(0.001)) as u64;
        let (of_objects, of_bytes, rest) = match self.total {
            None => Default::default(),
            Some((all, size)) => {
                let work = |objects: u64, bytes: u64| (bytes + objects * OBJECT_COST_BYTES) as f64;
                let done = (work(objects, bytes) / work(all, size).max(1.0)).min(1.0);
                let left = elapsed.as_secs_f64() * (1.0 - done) / done.max(1e-9);
                let rest =
                    (done > 0.0).then(|| format!(", {} left", format_duration(left.ceil() as u64)));
                (
                    format!(" of {all}"),
                    format!(" of {}", BinarySize(size)),
                    rest.unwrap_or_default(),
                )
            }
        };
        let failed = match self.failed.get() {
            0 => String::new(),
            failed => format!(", {failed} failed"),
        };
        format!(
            "{objects}{of_objects} objects, {}{of_bytes}, {}/s{rest}{failed}",
            BinarySize(bytes),
            BinarySize(per_second)
        )
    }

    /// Writes to stderr, for as long as it is polled.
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
        (0..5).for_each(|_| progress.count_object(false));
        progress.add_bytes(2 << 20);
        progress.remove_bytes(1 << 20);
        progress.count_object(true);
        let line = progress.format_line(Duration::from_secs(1));
        assert_eq!(line, "5 of 10 objects, 1.0 MiB of 4.0 MiB, 1.0 MiB/s, 2 s left, 1 failed");
        assert_eq!(
            Progress::new("", None).format_line(Duration::from_secs(1)),
            "0 objects, 0 B, 0 B/s"
        );
    }
}
