//! Snapshots of the metadata: copies of the database, made while the node serves.
//!
//! A copy of rows is worth as much as the blocks that they refer to. So an unreferenced block is deleted only when no
//! snapshot may refer to it: every snapshot from before the last reference was dropped is removed, or older than the
//! hold that the operator has set. For that, each snapshot has a row in [`Table::Meta`], which is written before the
//! copy is made.

use std::time::Duration;

use super::{JobOutcome, commit_local, remove_op, save_meta, scan_meta};
use crate::{
    effect::{PeerError, SnapshotCommand},
    store::{Op, Table},
    table::key,
    task::Cx,
    time::Timestamp,
    view::{Pace, View},
};

/// The limit of a scan: more snapshots than are ever kept.
const SNAPSHOTS_MAX: usize = 2000;

/// Tolerated difference between clocks. Another node may date the drop of a block before a snapshot that precedes it.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3600);

/// The times of snapshots that have a row, oldest first. Those from before upgrades only `with_upgrades`.
async fn list_recorded(
    cx: Cx,
    view: &View,
    with_upgrades: bool,
) -> Result<Vec<Timestamp>, PeerError> {
    let rows = scan_meta(cx, view, key::SNAPSHOT_PREFIX, SNAPSHOTS_MAX).await?.rows;
    let snapshots = rows.iter().filter_map(|(row_key, _)| key::parse_snapshot(row_key));
    Ok(snapshots.filter(|(_, is_upgrade)| with_upgrades || !is_upgrade).map(|(at, _)| at).collect())
}

/// The snapshots on disk, oldest first.
pub async fn list(cx: Cx) -> Result<Vec<Timestamp>, PeerError> {
    cx.snapshot(SnapshotCommand::List).await
}

/// Makes a snapshot, and removes the oldest ones beyond the limit. Returns its time, which is its name. Fails with
/// [`PeerError::Busy`] while another snapshot is being made.
pub async fn take(cx: Cx, view: &View) -> Result<Timestamp, PeerError> {
    let (at, kept) = (cx.now().wall, view.config.tuning.snapshots_kept);
    save_meta(cx, view, &key::snapshot(at), &()).await?;
    let rest = match view.config.tuning.pace {
        Pace::Idle => 9,
        Pace::Normal => 1,
        Pace::Fast => 0,
    };
    if let Err(error) = cx.snapshot(SnapshotCommand::Take { at, rest }).await {
        commit_local(cx, view, vec![remove_op(Table::Meta, key::snapshot(at))]).await?;
        return Err(error);
    }
    prune_through(cx, view, at, kept).await?;
    Ok(at)
}

/// Removes all snapshots but the newest `kept`. Also removes the rows up to `last` whose snapshot no longer exists.
async fn prune_through(cx: Cx, view: &View, last: Timestamp, kept: u32) -> Result<(), PeerError> {
    let mut on_disk = list(cx).await?;
    while on_disk.len() > usize::try_from(kept).unwrap_or(usize::MAX) {
        on_disk = cx.snapshot(SnapshotCommand::Remove { at: on_disk[0] }).await?;
    }
    let rows = list_recorded(cx, view, false).await?.into_iter();
    let gone = rows.filter(|at| *at <= last && !on_disk.contains(at));
    let ops: Vec<Op> = gone.map(|at| remove_op(Table::Meta, key::snapshot(at))).collect();
    commit_local(cx, view, ops).await
}

/// Removes the oldest snapshots beyond `kept`.
pub async fn remove_oldest(cx: Cx, view: &View, kept: u32) -> Result<(), PeerError> {
    let now = cx.now().wall;
    // A snapshot that is being made has a row, but no file yet. Its row stays if any snapshots are kept.
    let last = if kept == 0 { now } else { now.before(Duration::from_secs(24 * 3600)) };
    prune_through(cx, view, last, kept).await
}

/// Makes a snapshot if one is due.
pub(super) async fn run(cx: Cx, view: &View) -> Result<JobOutcome, PeerError> {
    let now = cx.now().wall;
    let known = list_recorded(cx, view, false).await?;
    let due = view.config.snapshot_interval.is_some_and(|every| {
        // Also if the clock was set back to before the last snapshot.
        known.last().is_none_or(|last| now < *last || now >= last.after(every))
    });
    if !due || view.config.tuning.snapshots_kept == 0 {
        return Ok(JobOutcome::Done);
    }
    match take(cx, view).await {
        Ok(_) | Err(PeerError::Busy) => Ok(JobOutcome::Done),
        Err(error) => Err(error),
    }
}

/// The snapshots that keep blocks from being deleted.
pub(super) struct SnapshotHold {
    /// The times of snapshots that hold blocks.
    snapshots: Vec<Timestamp>,
    duration: Duration,
    /// For a hold that has ended by this node's clock, but not by the agreed time.
    recheck_at: Timestamp,
}

impl SnapshotHold {
    pub(super) async fn load(cx: Cx, view: &View) -> Result<Self, PeerError> {
        let (now, duration) = (cx.now(), view.config.tuning.snapshot_hold);
        let mut snapshots = list_recorded(cx, view, true).await?;
        snapshots.retain(|at| !duration.is_zero() && !view.has_reached(at.after(duration), now));
        Ok(Self { snapshots, duration, recheck_at: now.wall.after(Duration::from_secs(600)) })
    }
    pub(super) fn is_empty(&self) -> bool {
        self.snapshots.is_empty()
    }

    /// Until when to keep a block that has had no references since `dropped`; `None` if no snapshot holds it. An
    /// unknown `dropped` is from a release without snapshots.
    pub(super) fn held_until(&self, dropped: Option<Timestamp>) -> Option<Timestamp> {
        let before = dropped?.after(CLOCK_SKEW_MAX);
        // The newest snapshot holds the longest.
        let newest = self.snapshots.iter().filter(|at| **at < before).max()?;
        Some(newest.after(self.duration).max(self.recheck_at))
    }
}
