//! The hold of snapshots on blocks.
//!
//! A copy of rows is worth as much as the blocks that they refer to. So an unreferenced block stays while a snapshot can
//! refer to it, until that is removed or its hold has expired. The [`HoldRow`] is written before the copy begins.

use std::time::Duration;

use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::{meta, pager::Pager};
use mews_store::{
    Op, Table, is_damaged,
    snapshots::HoldRow,
    table::{self, block::BlockCountRow, key, queue::QueueItem},
};

use crate::{commit_local, remove_op, scan_meta, watch::salvage::read_salvage};

/// The limit of a scan: more snapshots than are ever kept.
const SNAPSHOTS_MAX: usize = 2000;

/// The wait of a block whose hold has no known end, or has ended by this node's clock but not by the agreed time.
const RECHECK_DELAY: Duration = Duration::from_secs(600);

/// All holds, with the keys of their rows.
async fn list_holds(cx: &Cx) -> Result<Vec<(Vec<u8>, HoldRow)>, PeerError> {
    let rows = scan_meta(cx, key::SNAPSHOT_PREFIX, SNAPSHOTS_MAX).await?.rows;
    let parse = |(row_key, value): (Vec<u8>, Vec<u8>)| {
        let (at, _) = key::parse_snapshot(&row_key)?;
        // The rows of releases before 0.4.0 are empty, and from epoch 0. A damaged row may be from any epoch.
        let last_epoch = if is_damaged(Table::Meta, &value) { u64::MAX } else { 0 };
        let unknown = HoldRow { last_epoch, ..HoldRow::new(0, at) };
        Some((row_key, meta::SNAPSHOT_HOLDS.decode(&value).unwrap_or(unknown)))
    };
    Ok(rows.into_iter().filter_map(parse).collect())
}

/// The times of the snapshots with a hold, except for those from before upgrades.
pub(super) async fn list_rotated(cx: &Cx) -> Result<Vec<Timestamp>, PeerError> {
    let holds = list_holds(cx).await?;
    let snapshots = holds.iter().filter_map(|(row_key, _)| key::parse_snapshot(row_key));
    Ok(snapshots.filter(|(_, is_upgrade)| !is_upgrade).map(|(at, _)| at).collect())
}

async fn read_epoch(cx: &Cx) -> Result<u64, PeerError> {
    if let Some(Some(epoch)) = meta::SNAPSHOT_EPOCH.read(cx).await? {
        return Ok(epoch);
    }
    // If the row is damaged, the holds tell how far it had come.
    let holds = list_holds(cx).await?;
    Ok(holds.iter().map(|(_, hold)| hold.first_epoch + 1).max().unwrap_or(0))
}

/// Begins the epoch and the hold of the snapshot named `at`.
pub(super) async fn begin(cx: &Cx, at: Timestamp) -> Result<HoldRow, PeerError> {
    let epoch = read_epoch(cx).await? + 1;
    let hold = HoldRow::new(epoch, cx.view().corrected_time(cx.now()));
    let ops = vec![
        meta::SNAPSHOT_EPOCH.set_op(&epoch),
        meta::SNAPSHOT_HOLDS.at(key::snapshot(at)).set_op(&hold),
    ];
    commit_local(cx, ops).await.map(|()| hold)
}

/// Ends the epoch of a complete snapshot, so that it holds no later block.
pub(super) async fn finish(cx: &Cx, at: Timestamp, hold: HoldRow) -> Result<(), PeerError> {
    let hold = HoldRow { last_epoch: read_epoch(cx).await?, ..hold };
    let next = hold.last_epoch + 1;
    let ops = vec![
        meta::SNAPSHOT_EPOCH.set_op(&next),
        meta::SNAPSHOT_HOLDS.at(key::snapshot(at)).set_op(&hold),
    ];
    commit_local(cx, ops).await
}

/// Ends the hold of the snapshot named `at`.
pub(super) async fn release(cx: &Cx, at: Timestamp) -> Result<(), PeerError> {
    let row = meta::SNAPSHOT_HOLDS.at(key::snapshot(at));
    let hold = row.read(cx).await?.flatten();
    commit_local(cx, vec![row.remove_op()]).await?;
    recheck_blocks(cx, hold.map_or(at, |hold| hold.since)).await
}

/// Lets the queue judge all held blocks again, after the operator has shortened the hold that the task's view has.
pub(super) async fn recheck_all(cx: &Cx) -> Result<(), PeerError> {
    for (_, hold) in list_holds(cx).await? {
        recheck_blocks(cx, hold.since).await?;
    }
    Ok(())
}

/// Makes the blocks due that wait for the end of the hold that began at `since`. They all have the same due time.
async fn recheck_blocks(cx: &Cx, since: Timestamp) -> Result<(), PeerError> {
    let end = since.after(cx.view().config.tuning.snapshot_hold);
    let range = (key::queue_from(end), Some(key::queue_from(end.after(Duration::from_millis(1)))));
    // Not at once: a block that is due at that time by chance keeps its delay for reads in flight.
    let due = cx.now().wall.after(cx.view().config.block_delay);
    if end <= due {
        return Ok(());
    }
    let mut pager = Pager::local(cx, Table::Queue, range);
    while let Some(rows) = pager.next_page().await? {
        let mut ops = Vec::new();
        for (row_key, value) in rows {
            if let Ok(job @ QueueItem::Reap { .. }) = table::decode(Table::Queue, &value) {
                ops.extend([remove_op(Table::Queue, row_key), Op::Enqueue { due, job }]);
            }
        }
        commit_local(cx, ops).await?;
    }
    Ok(())
}

/// The snapshots that keep blocks from being deleted.
pub(crate) struct SnapshotHold {
    holds: Vec<HoldRow>,
    /// After a salvage, any snapshot may be restored, and lost rows may refer to any block.
    holds_all: bool,
    duration: Duration,
    now: Timestamp,
}

impl SnapshotHold {
    /// A hold that a wrong clock has dated in the future begins again.
    pub(crate) async fn load(cx: &Cx) -> Result<Self, PeerError> {
        let view = cx.view();
        let now = cx.now();
        let duration = view.config.tuning.snapshot_hold;
        let corrected = view.corrected_time(now);
        let mut holds = Vec::new();
        let mut ops = Vec::new();
        for (row_key, mut hold) in list_holds(cx).await? {
            if hold.since.is_ahead_of(corrected) {
                hold.since = corrected;
                ops.push(meta::SNAPSHOT_HOLDS.at(row_key).set_op(&hold));
            }
            if !duration.is_zero() && !view.has_reached(hold.since.after(duration), now) {
                holds.push(hold);
            }
        }
        commit_local(cx, ops).await?;
        let holds_all = read_salvage(cx).await?.is_some();
        Ok(Self { holds, holds_all, duration, now: now.wall })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.holds.is_empty() && !self.holds_all
    }

    /// The due times of held blocks in the queue.
    pub(crate) fn list_ends(&self) -> Vec<Timestamp> {
        self.holds.iter().map(|hold| hold.since.after(self.duration)).collect()
    }

    /// When to judge a block again; `None` if no snapshot holds it.
    pub(crate) fn held_until(&self, count: &BlockCountRow) -> Option<Timestamp> {
        let soon = self.now.after(RECHECK_DELAY);
        if self.holds_all && count.refs == 0 {
            return Some(soon);
        }
        let holds = self.holds.iter().filter(|hold| hold.covers(count));
        let end = holds.map(|hold| hold.since).max()?.after(self.duration);
        // If this node's clock is behind, the queue would take the end for a wrong date.
        let is_near = end.is_pending(self.now, self.duration);
        Some(if is_near { end.max(soon) } else { soon })
    }
}
