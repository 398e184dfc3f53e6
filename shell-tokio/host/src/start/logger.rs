//! The log on stderr.

use std::{
    io::{self, Write},
    sync::{Arc, LazyLock, OnceLock},
};

use log::{Level, Log, Metadata, Record};
use mews_core::{
    daemon::{
        log::{LogConfig, add_journal_priority, name_nodes},
        log_throttle::{self, LogThrottle},
    },
    id::NodeId,
    metrics::Metrics,
    secret::hide_tokens,
    time::Timestamp,
};

use crate::{clock::read_wall_clock, mutex::Mutex};

struct StderrLogger {
    logging: LogConfig,
    repeats: Mutex<LogThrottle>,
    node_names: Mutex<Vec<(NodeId, String)>>,
}

impl StderrLogger {
    /// The number of similar lines omitted before this one; `None` if it is omitted too.
    fn count_suppressed(&self, record: &Record<'_>, now: Timestamp) -> Option<u64> {
        match log_throttle::find_kind(record) {
            Some(kind) if !self.logging.is_enabled(record.target(), Level::Debug) => {
                self.repeats.lock().admit(&kind, now)
            }
            Some(_) | None => Some(0),
        }
    }
}

impl Log for StderrLogger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.logging.is_enabled(metadata.target(), metadata.level())
    }

    fn log(&self, record: &Record<'_>) {
        let now = read_wall_clock();
        if self.enabled(record.metadata())
            && let Some(suppressed) = self.count_suppressed(record, now)
        {
            let text = hide_tokens(&record.args().to_string());
            let text = name_nodes(&text, &self.node_names.lock());
            let mut line = self.logging.format_line(
                now,
                &record.to_builder().args(format_args!("{text}")).build(),
                suppressed,
            );
            line.push('\n');
            // If stderr is closed, the error cannot be reported anywhere.
            drop(write_to_stderr(record.level(), &line));
        }
    }

    fn flush(&self) {}
}

/// systemd names the device and the inode of its stream, because a process with another stderr may
/// inherit the variable.
static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else { return false };
    let stderr = rustix::fs::fstat(io::stderr());
    stderr.is_ok_and(|stderr| stream == format!("{}:{}", stderr.st_dev, stderr.st_ino))
});

/// Writes whole lines, with their priority if stderr is systemd's journal.
pub(super) fn write_to_stderr(level: Level, text: &str) -> io::Result<()> {
    if *IS_JOURNAL {
        return io::stderr().write_all(add_journal_priority(level, text).as_bytes());
    }
    io::stderr().write_all(text.as_bytes())
}

static LOGGER: OnceLock<StderrLogger> = OnceLock::new();

/// Sets the names with which later lines show these nodes.
pub fn set_node_names(names: Vec<(NodeId, String)>) {
    if let Some(logger) = LOGGER.get() {
        *logger.node_names.lock() = names;
    }
}

/// The metrics that count panics.
static PANIC_METRICS: OnceLock<Arc<Metrics>> = OnceLock::new();

/// Counts panics in these metrics. Later calls have no effect.
pub fn count_panics(metrics: Arc<Metrics>) {
    PANIC_METRICS.get_or_init(|| metrics);
}

/// Starts the log, which includes panics.
pub fn start(logging: LogConfig) {
    let max = logging.max_level();
    let logger = LOGGER.get_or_init(|| StderrLogger {
        logging,
        repeats: Mutex::default(),
        node_names: Mutex::default(),
    });
    log::set_logger(logger).expect("set once, at the start");
    log::set_max_level(max);
    std::panic::set_hook(Box::new(|panic| {
        log::error!(target: "panic", "{panic}");
        if let Some(metrics) = PANIC_METRICS.get() {
            metrics.panics.increment();
        }
    }));
}
