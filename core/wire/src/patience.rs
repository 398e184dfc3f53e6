//! When a request times out.

use std::time::Duration;

use mews_base::time::Instant;

use super::limits::WAIT_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    /// From the call to the response, queueing included.
    Total(Duration),
    /// Counts only time without progress. A block that waits behind others on a slow line has not failed.
    Stalled(Duration),
}

impl Patience {
    /// The deadline of a request, given the last progress of those ahead of it.
    pub fn find_deadline(self, began: Instant, progress: Instant) -> Instant {
        match self {
            Self::Total(time) => began.after(time),
            Self::Stalled(time) => began.max(progress).after(time).min(began.after(WAIT_MAX)),
        }
    }

    /// The remaining timeout after a wait outside the connection.
    #[must_use]
    pub fn deduct(self, waited: Duration) -> Self {
        match self {
            Self::Total(time) => Self::Total(time.saturating_sub(waited)),
            Self::Stalled(_) => self,
        }
    }

    /// The time limit on a connection without other traffic.
    pub fn shortest(self) -> Duration {
        let (Self::Total(time) | Self::Stalled(time)) = self;
        time
    }
}

impl From<Duration> for Patience {
    fn from(time: Duration) -> Self {
        Self::Total(time)
    }
}
