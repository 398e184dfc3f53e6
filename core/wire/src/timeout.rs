//! When a request times out.

use std::time::Duration;

use mews_base::time::Instant;

use super::limits::QUEUE_WAIT_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestTimeout {
    /// From the call to the response, queueing included.
    Total(Duration),
    /// Counts only time without progress. A block that waits behind others on a slow line has not
    /// failed.
    Idle(Duration),
    /// Like `Total(usual)`, but up to `most` while blocks move. Those in the kernels' buffers
    /// cannot be overtaken.
    Stretched { usual: Duration, most: Duration },
}

impl RequestTimeout {
    /// The deadline of a request, given the last progress of those ahead of it.
    pub fn deadline(self, began: Instant, progress: Instant) -> Instant {
        match self {
            Self::Total(time) => began.after(time),
            Self::Idle(time) => began.max(progress).after(time).min(began.after(QUEUE_WAIT_MAX)),
            Self::Stretched { usual, most } => {
                began.max(progress).after(usual).min(began.after(most))
            }
        }
    }

    /// The remaining timeout after a wait outside the connection.
    #[must_use]
    pub fn minus_waited(self, waited: Duration) -> Self {
        match self {
            Self::Total(time) => Self::Total(time.saturating_sub(waited)),
            Self::Idle(_) => self,
            Self::Stretched { usual, most } => {
                Self::Stretched { usual, most: most.saturating_sub(waited) }
            }
        }
    }

    /// The time limit on a connection without other traffic.
    pub fn duration(self) -> Duration {
        let (Self::Total(time) | Self::Idle(time) | Self::Stretched { usual: time, .. }) = self;
        time
    }
}

impl From<Duration> for RequestTimeout {
    fn from(time: Duration) -> Self {
        Self::Total(time)
    }
}
