//! The events of a run in order: always hashed, and kept as text if requested.

use std::fmt;

use mews_core::time::Instant;

/// The record of a run. Two runs with the same seed must have the same hash, or the simulator is
/// not deterministic.
#[derive(Debug)]
pub struct Trace {
    hasher: blake3::Hasher,
    line_count: u64,
    text: Option<Vec<String>>,
}

impl Trace {
    /// An empty record. With `keep`, its text is available afterwards.
    pub fn new(keep: bool) -> Self {
        Self { hasher: blake3::Hasher::new(), line_count: 0, text: keep.then(Vec::new) }
    }

    pub fn keeps_text(&self) -> bool {
        self.text.is_some()
    }

    pub fn record(&mut self, at: Instant, what: fmt::Arguments<'_>) {
        let line = format!("{} {what}", format_time(at));
        self.hasher.update(line.as_bytes()).update(b"\n");
        self.line_count += 1;
        if let Some(text) = &mut self.text {
            text.push(line);
        }
    }

    /// Adds a line that is identified by numbers. The hash covers these. The text is only created
    /// if it is kept, because most lines are never read.
    pub fn record_lazily(
        &mut self,
        at: Instant,
        numbers: &[u64],
        describe: impl FnOnce() -> String,
    ) {
        self.hasher.update(&at.0.to_le_bytes());
        for number in numbers {
            self.hasher.update(&number.to_le_bytes());
        }
        self.line_count += 1;
        if let Some(text) = &mut self.text {
            text.push(format!("{} {}", format_time(at), describe()));
        }
    }

    /// Adds text that is not part of the hash.
    pub fn record_unhashed(&mut self, at: Instant, describe: impl FnOnce() -> String) {
        if let Some(text) = &mut self.text {
            text.push(format!("{} {}", format_time(at), describe()));
        }
    }

    /// The number of lines.
    pub fn len(&self) -> u64 {
        self.line_count
    }

    pub fn is_empty(&self) -> bool {
        self.line_count == 0
    }

    /// The hash over all lines, in hexadecimal.
    pub fn hash(&self) -> String {
        hex::encode(&self.hasher.finalize().as_bytes()[..16])
    }

    /// The lines, if they were kept.
    pub fn text(&self) -> &[String] {
        self.text.as_deref().unwrap_or_default()
    }
}

fn format_time(at: Instant) -> String {
    let micros = at.0 / 1000;
    format!("{:>6}.{:06}", micros / 1_000_000, micros % 1_000_000)
}
