//! Ends the process after panics that it cannot recover from.

use std::thread;

/// Ends the process if it is dropped by a panic that began after its creation. For threads and steps that the process
/// needs.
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
            std::process::abort();
        }
    }
}
