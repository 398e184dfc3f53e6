//! Time as values from the shell: the core never reads a clock.
//!
//! `std::time::Instant` cannot be built from a number or written to a trace, so the core has two
//! types of its own: [`Instant`] for durations and timeouts, [`Timestamp`] for dates.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A point on the shell's monotonic clock, in nanoseconds since an origin of the shell's choosing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// The instant `wait` later. Saturates instead of wrapping.
    pub fn after(self, wait: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// The time since `earlier`; zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// Wall-clock time, in milliseconds since the Unix epoch.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

/// A stored time may be this far ahead of a clock without being wrong: clocks differ, and are
/// corrected in small steps.
const CLOCK_SLACK: Duration = Duration::from_mins(15);

/// The beginning of 2020, which is earlier than every release.
const PRESENT_MIN: Timestamp = Timestamp(1_577_836_800_000);

impl Timestamp {
    /// The timestamp `wait` later; saturates.
    pub fn after(self, wait: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX)))
    }

    /// The timestamp `wait` earlier; stops at the epoch.
    pub fn before(self, wait: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX)))
    }

    /// Whether the clock that showed this time was set. A board without a battery starts in 1970.
    pub fn is_set(self) -> bool {
        self >= PRESENT_MIN
    }

    /// Whether this stored time of a past event is from a clock that was ahead.
    pub fn is_ahead_of(self, now: Self) -> bool {
        self > now.after(CLOCK_SLACK)
    }

    /// Whether to keep waiting for this stored time, which was at most `wait_max` away when it was
    /// stored. A time that is further away is from a wrong clock, and counts as reached.
    pub fn is_pending(self, now: Self, wait_max: Duration) -> bool {
        now < self && !self.is_ahead_of(now.after(wait_max))
    }

    pub fn seconds(self) -> u64 {
        self.0 / 1000
    }
}

/// Both clocks at one moment. Every call into a state machine has one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// For timeouts and durations.
    pub mono: Instant,
    /// For dates in rows, signatures and listings.
    pub wall: Timestamp,
}

/// Why a state machine has a timeout, for debugging.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reason(pub &'static str);

/// A hybrid logical clock reading (Kulkarni et al., 2014): 48 bits of milliseconds, 16 bits of
/// counter.
///
/// It follows the wall clock. Yet a writer that has seen a stamp can always make a greater one,
/// however much the clocks of the two machines differ.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Stamp(pub u64);

impl Stamp {
    /// The first stamp of the wall clock's current millisecond.
    pub fn from_wall(wall: Timestamp) -> Self {
        Self(wall.0 << 16)
    }

    /// A stamp at `wall`, or just after `seen` if the clock is behind it.
    pub fn later_than(wall: Timestamp, seen: Self) -> Self {
        Self::from_wall(wall).max(Self(seen.0.saturating_add(1)))
    }

    /// The wall-clock part.
    pub fn wall(self) -> Timestamp {
        Timestamp(self.0 >> 16)
    }
}
