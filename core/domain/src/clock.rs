//! Notices a jump of the clock, by the time that this node has stored last. The only storage node of a cluster has nobody
//! to ask for the time. And after a power failure, all nodes may agree that it is 1970.

use std::time::Duration;

use mews_base::{
    date,
    time::{Instant, Now, Timestamp},
};
use mews_cluster::{
    effect::PeerError,
    task::Cx,
    view::{AgreedTime, CLOCK_JUMP_MAX, PeerClock, View},
};
use mews_store::{Batch, table::names::MetaKey};
use serde::{Deserialize, Serialize};

use crate::meta::MetaRow;

const CLOCK_ROW: MetaRow<ClockRow> = MetaRow::new(MetaKey::Clock);

/// The uptime after which a clock counts as right without a confirmation. It adds up over restarts.
const DOUBT_MAX: Duration = Duration::from_secs(24 * 3600);

/// The interval between writes of the row. Each wakes the disk.
const SAVE_INTERVAL: Duration = Duration::from_secs(3600);

/// The interval while the clock is in doubt. It is shorter, because a restart loses the uptime since the last write.
const DOUBT_SAVE_INTERVAL: Duration = Duration::from_secs(600);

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
}

mews_store::impl_decode!(ClockRow);

impl ClockRow {
    fn trusted_now(view: &View, now: Now) -> Self {
        Self { time: now.wall, boot: view.boot, mono: now.mono.0, doubted_seconds: None }
    }

    /// The row as of now, and whether it is time to store it.
    fn advance(self, view: &View, now: Now) -> (Self, bool) {
        let is_ours = self.boot == view.boot;
        let uptime = if is_ours { now.mono.since(Instant(self.mono)) } else { Duration::ZERO };
        let time = self.time.after(uptime);
        let has_jumped =
            now.wall > time.after(CLOCK_JUMP_MAX) || time > now.wall.after(CLOCK_JUMP_MAX);
        let doubted = self.doubted_seconds.map_or(0, |seconds| seconds + uptime.as_secs());
        let is_new = !is_ours || has_jumped != self.doubted_seconds.is_some();
        if has_jumped && doubted < DOUBT_MAX.as_secs() {
            let row = Self { time, doubted_seconds: Some(doubted), ..Self::trusted_now(view, now) };
            (row, is_new || uptime >= DOUBT_SAVE_INTERVAL)
        } else {
            (Self::trusted_now(view, now), is_new || has_jumped || uptime >= SAVE_INTERVAL)
        }
    }
}

/// The present time, while this node has no reason to doubt its clock. Schedules go by it, and holds and the trash end by it.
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

/// Whether the wall clock matches the last known time. Doubt ends after 24 hours of uptime, so no job waits for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockState {
    Trusted(TrustedTime),
    /// The clock is far behind this time, which is the last known one plus the uptime since.
    Behind(Timestamp),
    /// The clock is far ahead of this time, or the node was off for long. No other nodes confirm the clock.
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
    let stored = CLOCK_ROW.read_sound(cx).await?;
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

/// Returns the trusted clock, and sentences about the jump if this node's clock is far ahead of it.
pub async fn check_clock(cx: &Cx) -> Result<(PeerClock, Option<String>), PeerError> {
    let view = cx.view();
    let stored = CLOCK_ROW.read_sound(cx).await?;
    let now = cx.now();
    let (row, is_due) = match stored {
        Some(stored) => stored.advance(view, now),
        None => (ClockRow::trusted_now(view, now), true),
    };
    if is_due {
        let mut batch = Batch::new(now.wall, vec![CLOCK_ROW.set_op(&row)]);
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
    CLOCK_ROW.save(cx, &ClockRow::trusted_now(cx.view(), cx.now())).await
}
