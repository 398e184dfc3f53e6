//! Notices a jump of the clock, by the time that this node has stored last. The only storage node
//! of a cluster has nobody to ask for the time. And after a power failure, all nodes may agree that
//! it is 1970.

mod wake_up;

use std::time::Duration;

use mews_base::{
    date,
    time::{Instant, Now, Timestamp},
};
use mews_cluster::{
    effect::PeerError,
    quorum,
    task::Cx,
    view::{AgreedTime, CLOCK_JUMP_MAX, PeerClock, View},
};
use mews_store::{Batch, Op, Outcome, Table, table::names::MetaKey};
use serde::{Deserialize, Serialize};
use wake_up::{WakeUp, WakeUpRow, has_slept};

use crate::meta::MetaRow;

const CLOCK_ROW: MetaRow<ClockRow> = MetaRow::new(MetaKey::Clock);
const WAKE_UP_ROW: MetaRow<WakeUpRow> = MetaRow::new(MetaKey::WakeUp);

/// The uptime after which a clock counts as right without a confirmation. It adds up over restarts.
const DOUBT_MAX: Duration = Duration::from_hours(24);

/// The interval between writes of the row. Each wakes the disk.
const SAVE_INTERVAL: Duration = Duration::from_hours(1);

/// The interval while the clock is in doubt, and after a wake-up. It is shorter, because a restart
/// loses the uptime since the last write.
const DOUBT_SAVE_INTERVAL: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClockRow {
    /// The trusted time when the row was written.
    #[serde(rename = "t")]
    time: Timestamp,
    /// The process that has written it, and its monotonic clock.
    #[serde(rename = "b")]
    boot: u64,
    #[serde(rename = "m")]
    mono: u64,
    /// For how many seconds of uptime the clock has been in doubt.
    #[serde(rename = "d")]
    doubted_seconds: Option<u64>,
    /// Set only on a cluster's sole storage node, while its starts are wake-ups. Stored as a
    /// [`WakeUpRow`].
    #[serde(skip)]
    wake_up: Option<WakeUp>,
}

mews_store::impl_decode!(ClockRow);

impl ClockRow {
    /// Reads the row together with its wake-up. A damaged row counts as missing.
    async fn read(cx: &Cx) -> Result<Option<Self>, PeerError> {
        let keys = [CLOCK_ROW.key(), WAKE_UP_ROW.key()].map(|key| (Table::Meta, key.to_vec()));
        let mut values = quorum::get_local(cx, keys.to_vec()).await?.into_iter();
        let clock = values.next().flatten().and_then(|value| CLOCK_ROW.decode(value).ok());
        let wake_up = values.next().flatten().and_then(|value| WAKE_UP_ROW.decode(value).ok());
        Ok(clock.map(|clock| {
            let wake_up = wake_up.filter(|row| row.boot == clock.boot).map(|row| row.wake_up);
            Self { wake_up, ..clock }
        }))
    }

    /// The changes that store this row and its wake-up in place of `stored`.
    fn create_ops(self, stored: Option<Self>) -> Vec<Op> {
        let mut ops = vec![CLOCK_ROW.set_op(&self)];
        if let Some(wake_up) = self.wake_up {
            ops.push(WAKE_UP_ROW.set_op(&WakeUpRow { boot: self.boot, wake_up }));
        } else if stored.is_some_and(|stored| stored.wake_up.is_some()) {
            ops.push(WAKE_UP_ROW.remove_op());
        }
        ops
    }

    fn trusted_now(view: &View, now: Now, wake_up: Option<WakeUp>) -> Self {
        // If the clock has jumped since the wake-up and is trusted again, it was corrected or
        // confirmed. The wake-up's own clock is then obsolete, so the wake-up is dropped.
        let wake_up = wake_up.filter(|wake_up| !wake_up.has_jumped);
        Self { time: now.wall, boot: view.boot, mono: now.mono.0, doubted_seconds: None, wake_up }
    }

    /// The row as of now, and whether it is time to store it.
    fn advance(self, view: &View, now: Now) -> (Self, bool) {
        let is_ours = self.boot == view.boot;
        let uptime = if is_ours { now.mono.since(Instant(self.mono)) } else { Duration::ZERO };
        let wake_up = if is_ours {
            self.wake_up.map(|wake_up| wake_up.advance(uptime, now.wall))
        } else if self.is_wake_up(view, now.wall) {
            let wake_up = Some(WakeUp::new(now.wall, self.wake_up));
            if self.wake_up.is_some() {
                return (Self::trusted_now(view, now, wake_up), true);
            }
            wake_up
        } else {
            // A reboot soon after a wake-up, as for an update, keeps that wake-up. Otherwise, it
            // would end locks early, and the next wake-up would count as the first, and be doubted.
            let recent = self.wake_up.filter(|wake_up| wake_up.is_recent());
            recent.map(|wake_up| wake_up.advance(uptime, now.wall))
        };
        let trusted = Self::trusted_now(view, now, wake_up);
        let time = self.time.after(uptime);
        let has_jumped = are_far_apart(now.wall, time);
        let doubted = self.doubted_seconds.map_or(0, |seconds| seconds + uptime.as_secs());
        let is_new = !is_ours
            || has_jumped != self.doubted_seconds.is_some()
            || wake_up.map(|it| it.has_jumped) != self.wake_up.map(|it| it.has_jumped);
        if has_jumped && doubted < DOUBT_MAX.as_secs() {
            let row = Self { time, doubted_seconds: Some(doubted), wake_up, ..trusted };
            (row, is_new || uptime >= DOUBT_SAVE_INTERVAL)
        } else {
            let counts_uptime = self.wake_up.is_some_and(WakeUp::is_recent);
            let interval = if counts_uptime { DOUBT_SAVE_INTERVAL } else { SAVE_INTERVAL };
            (trusted, is_new || has_jumped || uptime >= interval)
        }
    }

    /// Whether the start after the process that wrote this row is a wake-up. No start is one while
    /// a jump is in doubt, because a clock that stays wrong also advances by a week each week.
    fn is_wake_up(self, view: &View, now: Timestamp) -> bool {
        if view.ring.full_copy().nodes.len() > 1 {
            return false;
        }
        match self.wake_up {
            Some(previous) => !previous.has_jumped && has_slept(previous.clock, now),
            None => self.doubted_seconds.is_none() && has_slept(self.time, now),
        }
    }
}

fn are_far_apart(one: Timestamp, other: Timestamp) -> bool {
    one > other.after(CLOCK_JUMP_MAX) || other > one.after(CLOCK_JUMP_MAX)
}

/// The present time, while this node has no reason to doubt its clock. Schedules go by it, and
/// holds and the trash end by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrustedTime {
    date: Timestamp,
    agreed: Option<AgreedTime>,
}

impl TrustedTime {
    /// The date for a schedule.
    pub fn date(self) -> Timestamp {
        self.date
    }

    /// The time for deletions, if the clocks of a majority are known.
    pub fn agreed(self) -> Option<AgreedTime> {
        self.agreed
    }

    #[cfg(feature = "testing")]
    pub fn assume(date: Timestamp, agreed: Option<AgreedTime>) -> Self {
        Self { date, agreed }
    }
}

/// Whether the wall clock matches the last known time. Doubt ends after 24 hours of uptime, so no
/// job waits for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockState {
    Trusted(TrustedTime),
    /// The clock is far behind this time, which is the last known one plus the uptime since.
    Behind(Timestamp),
    /// The clock is far ahead of this time, or the node was off for long. No other nodes confirm
    /// the clock.
    Ahead(Timestamp),
}

impl ClockState {
    pub fn trusted_time(self) -> Option<TrustedTime> {
        match self {
            Self::Trusted(time) => Some(time),
            Self::Behind(_) | Self::Ahead(_) => None,
        }
    }
}

/// Reads the stored time, because the view has it only after the first run of the job `watch`.
pub async fn assess_clock(cx: &Cx) -> Result<ClockState, PeerError> {
    let view = cx.view();
    let stored = ClockRow::read(cx).await?;
    let now = cx.now();
    let agreed = view.agreed_time(now);
    let trusted = ClockState::Trusted(TrustedTime { date: now.wall, agreed });
    let row = stored.map(|stored| stored.advance(view, now).0);
    let Some(row) = row.filter(|row| row.doubted_seconds.is_some()) else {
        return Ok(trusted);
    };
    if now.wall < row.time {
        return Ok(ClockState::Behind(row.time));
    }
    let is_confirmed = view.ring.full_copy().nodes.len() > 1 && agreed.is_some();
    Ok(if is_confirmed { trusted } else { ClockState::Ahead(row.time) })
}

/// The time that must have passed a retention on the only storage node, besides its clock: the last
/// trusted time after a jump, and the time of the previous start on a machine that sleeps.
pub(crate) async fn read_lock_time(cx: &Cx) -> Result<Option<Timestamp>, PeerError> {
    let Some(stored) = ClockRow::read(cx).await? else { return Ok(None) };
    let (row, _) = stored.advance(cx.view(), cx.now());
    let before_jump = row.doubted_seconds.map(|_| row.time);
    let before_sleep = row.wake_up.and_then(|wake_up| wake_up.lock_time);
    Ok(before_jump.into_iter().chain(before_sleep).min())
}

/// Returns the trusted clock, and sentences about the jump if this node's clock is far ahead of it.
pub async fn check_clock(cx: &Cx) -> Result<(PeerClock, Option<String>), PeerError> {
    let view = cx.view();
    let stored = ClockRow::read(cx).await?;
    let now = cx.now();
    let (row, is_due) = match stored {
        Some(stored) => stored.advance(view, now),
        None => (ClockRow::trusted_now(view, now, None), true),
    };
    if is_due {
        let mut batch = Batch::new(now.wall, row.create_ops(stored));
        // A confirmation since the read must stay. The next run reports it.
        batch.guards.extend(stored.map(|row| CLOCK_ROW.guard(&row)));
        cx.commit(view.node, batch).await?;
    }
    let jump = row.doubted_seconds.filter(|_| now.wall > row.time).map(|doubted| {
        let hours = (DOUBT_MAX.as_secs() - doubted).div_ceil(3600);
        format!(
            "The clock says {}, but the last known time is {}. Nothing is deleted because of its \
             age for another {hours} h of uptime.",
            date::to_iso8601(now.wall),
            date::to_iso8601(row.time)
        )
    });
    Ok((PeerClock::new(row.time, now.mono), jump))
}

/// Records that the operator has confirmed the present time.
pub async fn confirm_clock(cx: &Cx) -> Result<(), PeerError> {
    let view = cx.view();
    let stored = ClockRow::read(cx).await?;
    let now = cx.now();
    // The wake-up stays, so a machine that sleeps needs no second confirmation.
    let wake_up = stored.and_then(|stored| stored.advance(view, now).0.wake_up);
    let row = ClockRow::trusted_now(view, now, wake_up.map(WakeUp::confirm));
    let batch = Batch::new(now.wall, row.create_ops(stored));
    cx.commit(view.node, batch).await.map(Outcome::assert_applied)
}
