//! Snapshots of the metadata: copies of the database, made while the node serves.
//!
//! A copy of rows is worth as much as the blocks that they refer to. So an unreferenced block is deleted only when no
//! snapshot may refer to it: every snapshot from before the last reference was dropped is removed, or older than the
//! hold that the operator has set. For that, each snapshot has a row in [`Table::Meta`], which is written before the
//! copy is made.

use std::time::Duration;

use super::{Verdict, commit_local, remove, scan_local};
use crate::{
    effect::{PeerError, SnapshotCommand},
    store::{Op, Table},
    table::{self, key},
    task::Cx,
    time::Timestamp,
    view::{Pace, View},
};

/// The limit of a scan: more snapshots than are ever kept.
const ROWS: usize = 2000;

/// Tolerated difference between clocks. Another node may date the drop of a block before a snapshot that precedes it.
const SKEW: Duration = Duration::from_secs(3600);

/// The times of snapshots that have a row, oldest first. Those from before upgrades only `with_upgrades`.
async fn rows(cx: Cx, view: &View, with_upgrades: bool) -> Result<Vec<Timestamp>, PeerError> {
    let (from, until) = (key::SNAPSHOT_PREFIX.to_vec(), key::after_prefix(key::SNAPSHOT_PREFIX));
    let page = scan_local(cx, view, Table::Meta, from, until, ROWS).await?;
    let at = |(row_key, _): (Vec<u8>, _)| {
        let (at, suffix) = row_key.strip_prefix(key::SNAPSHOT_PREFIX)?.split_first_chunk()?;
        (with_upgrades || suffix.is_empty()).then_some(Timestamp(u64::from_be_bytes(*at)))
    };
    Ok(page.rows.into_iter().filter_map(at).collect())
}

/// The snapshots on disk, oldest first.
pub async fn list(cx: Cx) -> Result<Vec<Timestamp>, PeerError> {
    cx.snapshot(SnapshotCommand::List).await
}

/// Makes a snapshot, and removes the oldest ones beyond the limit. Returns its time, which is its name. Fails with
/// [`PeerError::Busy`] while another snapshot is being made.
pub async fn take(cx: Cx, view: &View) -> Result<Timestamp, PeerError> {
    let (at, kept) = (cx.now().wall, view.config.tuning.snapshots_kept);
    let value = table::encode(&());
    let op = Op::Merge { table: Table::Meta, key: key::snapshot(at), value, inline: None };
    commit_local(cx, view, vec![op]).await?;
    let rest = match view.config.tuning.pace {
        Pace::Idle => 9,
        Pace::Normal => 1,
        Pace::Fast => 0,
    };
    match cx.snapshot(SnapshotCommand::Take { at, rest }).await {
        Ok(_) => {}
        Err(error) => {
            commit_local(cx, view, vec![remove(Table::Meta, key::snapshot(at))]).await?;
            return Err(error);
        }
    }
    prune(cx, view, at, kept).await?;
    Ok(at)
}

/// Removes all snapshots but the newest `kept`. Also removes the rows up to `last` whose snapshot no longer exists.
async fn prune(cx: Cx, view: &View, last: Timestamp, kept: u32) -> Result<(), PeerError> {
    let mut there = list(cx).await?;
    while there.len() > usize::try_from(kept).unwrap_or(usize::MAX) {
        there = cx.snapshot(SnapshotCommand::Remove { at: there[0] }).await?;
    }
    let rows = rows(cx, view, false).await?.into_iter();
    let gone = rows.filter(|at| *at <= last && !there.contains(at));
    let ops: Vec<Op> = gone.map(|at| remove(Table::Meta, key::snapshot(at))).collect();
    if ops.is_empty() { Ok(()) } else { commit_local(cx, view, ops).await }
}

/// Removes the oldest snapshots beyond `kept`.
pub async fn tidy(cx: Cx, view: &View, kept: u32) -> Result<(), PeerError> {
    let now = cx.now().wall;
    // A snapshot that is being made has a row, but no file yet. Its row stays if any snapshots are kept.
    let last = if kept == 0 { now } else { now.before(Duration::from_secs(24 * 3600)) };
    prune(cx, view, last, kept).await
}

/// Makes a snapshot if one is due.
pub(super) async fn run(cx: Cx, view: &View) -> Result<Verdict, PeerError> {
    let now = cx.now().wall;
    let known = rows(cx, view, false).await?;
    let due = view.config.snapshot_interval.is_some_and(|every| {
        // Also if the clock was set back to before the last snapshot.
        known.last().is_none_or(|last| now < *last || now >= last.after(every))
    });
    if !due || view.config.tuning.snapshots_kept == 0 {
        return Ok(Verdict::Done);
    }
    match take(cx, view).await {
        Ok(_) | Err(PeerError::Busy) => Ok(Verdict::Done),
        Err(error) => Err(error),
    }
}

/// The snapshots that keep blocks from being deleted.
pub(super) struct Hold {
    /// The times of snapshots that hold blocks.
    snapshots: Vec<Timestamp>,
    hold: Duration,
    /// For a hold that has ended by this node's clock, but not by the agreed time.
    again: Timestamp,
}

impl Hold {
    pub(super) async fn load(cx: Cx, view: &View) -> Result<Self, PeerError> {
        let (now, hold) = (cx.now(), view.config.tuning.snapshot_hold);
        let mut snapshots = rows(cx, view, true).await?;
        snapshots.retain(|at| !hold.is_zero() && !view.has_reached(at.after(hold), now));
        Ok(Self { snapshots, hold, again: now.wall.after(Duration::from_secs(600)) })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.snapshots.is_empty()
    }

    /// Until when to keep a block that has had no references since `dropped`; `None` if no snapshot holds it. An
    /// unknown `dropped` is from a release without snapshots.
    pub(super) fn of(&self, dropped: Option<Timestamp>) -> Option<Timestamp> {
        let before = dropped?.after(SKEW);
        let named = |at: &&Timestamp| **at < before;
        // The newest snapshot holds the longest.
        self.snapshots.iter().filter(named).max().map(|at| at.after(self.hold).max(self.again))
    }
}
