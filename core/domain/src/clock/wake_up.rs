//! Recognises a machine that sleeps, such as a backup server that runs for two hours a week.
//!
//! A *wake-up* is a start that finds the clock between one and 16 days beyond the previous stop.
//! One wake-up looks like a jump of the clock, which the node doubts for a day of uptime. Such a
//! machine needs months for that much uptime, so from the second wake-up in a row, the node trusts
//! its clock.

use std::time::Duration;

use mews_base::time::Timestamp;
use mews_cluster::view::CLOCK_JUMP_MAX;
use serde::{Deserialize, Serialize};

use super::{DOUBT_MAX, are_far_apart};

/// Allows for one missed week. A wrong clock can make deletions this early at each wake-up.
const SLEEP_MAX: Duration = Duration::from_hours(16 * 24);

/// Whether a start at `now` is a wake-up.
pub(super) fn has_slept(stopped_at: Timestamp, now: Timestamp) -> bool {
    stopped_at.after(CLOCK_JUMP_MAX) < now && now <= stopped_at.after(SLEEP_MAX)
}

/// The stored form of the latest wake-up, in a row beside the clock's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WakeUpRow {
    /// The process that has written the row. If another process has written the clock's row since,
    /// this row is stale.
    #[serde(rename = "b")]
    pub boot: u64,
    #[serde(rename = "w")]
    pub wake_up: WakeUp,
}

mews_store::impl_decode!(WakeUpRow);

/// The latest wake-up, and the clock since.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WakeUp {
    /// The clock at the last write of the row, without any jump since the wake-up. Unlike the
    /// trusted time, it includes the sleep.
    #[serde(rename = "c")]
    pub clock: Timestamp,
    /// The wall clock is far from `clock`, so the next start is no wake-up.
    #[serde(rename = "j")]
    pub has_jumped: bool,
    /// A retention ends only once both the clock and this time have passed it. `None` after a
    /// confirmation, and at the first wake-up, where the doubt about the clock protects the locks.
    #[serde(rename = "l")]
    pub lock_time: Option<Timestamp>,
    /// The `lock_time` of the next wake-up: the time of this one, or of a later confirmation.
    #[serde(rename = "n")]
    next_lock_time: Timestamp,
    /// The uptime since the wake-up, summed over restarts.
    #[serde(rename = "u")]
    uptime_seconds: u64,
}

impl WakeUp {
    pub(super) fn new(now: Timestamp, previous: Option<Self>) -> Self {
        Self {
            clock: now,
            has_jumped: false,
            lock_time: previous.map(|previous| previous.next_lock_time),
            next_lock_time: now,
            uptime_seconds: 0,
        }
    }

    /// Whether the node has run for less than a day since.
    pub(super) fn is_recent(self) -> bool {
        self.uptime_seconds < DOUBT_MAX.as_secs()
    }

    /// A day of uptime confirms the clock, so the locks of a machine that stays on still end.
    pub(super) fn advance(self, uptime: Duration, now: Timestamp) -> Self {
        let expected = self.clock.after(uptime);
        let has_jumped = are_far_apart(now, expected);
        let clock = if has_jumped { expected } else { now };
        let uptime_seconds = self.uptime_seconds + uptime.as_secs();
        let advanced = Self { clock, has_jumped, uptime_seconds, ..self };
        if advanced.is_recent() { advanced } else { advanced.confirm() }
    }

    pub(super) fn confirm(self) -> Self {
        Self { lock_time: None, next_lock_time: self.clock, ..self }
    }
}
