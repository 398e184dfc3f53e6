use std::time::{self, Duration, SystemTime, UNIX_EPOCH};

use mews_core::time::{Instant, Now, Timestamp};

pub fn read_wall_clock() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    // A clock before 1970 is unusable. Requests will fail at their signatures.
    since.map_or(Timestamp(0), |since| {
        Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    })
}

/// Both clocks. The monotonic one counts from the start of the process.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: time::Instant,
}

impl Clock {
    pub fn start() -> Self {
        Self { origin: time::Instant::now() }
    }

    pub fn now(self) -> Now {
        Now { mono: self.mono(), wall: read_wall_clock() }
    }

    pub fn mono(self) -> Instant {
        Instant::default().after(self.origin.elapsed())
    }

    /// Converts to the standard library's type.
    pub fn to_std(self, at: Instant) -> time::Instant {
        // Far enough in the future never to come.
        let never = Duration::from_hours(30 * 365 * 24);
        let since = at.since(Instant::default()).min(never);
        self.origin + since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maximum_instant_converts_without_overflow() {
        let clock = Clock::start();
        let never = Instant::default().after(Duration::MAX);
        assert!(clock.to_std(never) > clock.to_std(clock.mono()) + Duration::from_hours(24));
    }
}
