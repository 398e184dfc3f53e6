//! Ends the process after panics that it cannot recover from.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::OnceLock,
    thread,
};

use mews_core::daemon::plan;

use crate::disk::if_found;

static MARKER: OnceLock<PathBuf> = OnceLock::new();

/// Lets an abort leave a marker in this directory, because a service manager may restart the daemon
/// unnoticed. Returns whether the previous process has left one.
pub fn record_aborts_in(meta: &Path) -> io::Result<bool> {
    let marker = MARKER.get_or_init(|| meta.join(plan::ABORT_MARKER));
    Ok(if_found(fs::remove_file(marker))?.is_some())
}

/// Ends the process if it is dropped by a panic that began after its creation. For threads and
/// steps that the process needs.
#[derive(Debug)]
pub struct AbortOnPanic {
    name: &'static str,
    /// Advice for the operator: the end of the log line.
    advice: &'static str,
    /// Whether a panic was in progress at its creation; that one does not end the process.
    was_panicking: bool,
}

impl AbortOnPanic {
    /// `name` is the name in the log.
    #[must_use = "it guards for as long as it is held"]
    pub fn new(name: &'static str) -> Self {
        Self { name, advice: "", was_panicking: thread::panicking() }
    }

    /// Also logs what to do about the panic.
    #[must_use = "it guards for as long as it is held"]
    pub fn with_advice(mut self, advice: &'static str) -> Self {
        self.advice = advice;
        self
    }
}

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if thread::panicking() && !self.was_panicking {
            log::error!("{} panicked (see above); shutting down{}", self.name, self.advice);
            if let Some(Err(error)) = MARKER.get().map(fs::File::create) {
                log::error!("cannot record the panic for the next start: {error}");
            }
            std::process::abort();
        }
    }
}
