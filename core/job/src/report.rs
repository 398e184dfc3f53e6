//! The only ways for a job to log a warning or an error.
//!
//! Operators do not read logs, so a failure that lasts must reach the status. These are macros, so
//! that a line of the log names the module of its job.

/// Reports a failure that the job leaves behind, and tries again after the given time. See
/// [`Cx::leave_failure`](mews_cluster::task::Cx::leave_failure).
///
/// The text must have no count that changes between retries, because each change causes gossip.
macro_rules! fail {
    ($cx:expr, $retry_in:expr, $($text:tt)+) => {{
        let text = format!($($text)+);
        log::error!("{text}");
        $cx.leave_failure(text, $retry_in);
    }};
}

/// Logs something that is over, or that has a problem of its own in the status.
macro_rules! note {
    ($($text:tt)+) => {
        log::warn!($($text)+)
    };
}

pub(crate) use fail;
pub(crate) use note;

/// The time until the retry of a failure that each run of the job meets again.
pub(crate) const NEXT_RUN: std::time::Duration = std::time::Duration::ZERO;
