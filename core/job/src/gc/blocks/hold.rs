//! The rows of holds: how a hold begins, how it is changed, and how it is removed.
//!
//! The rows in a snapshot are useless without their blocks. So a snapshot has a *hold*, which keeps
//! each block that the snapshot can refer to. No clock decides which blocks those are. A counter,
//! the *epoch*, rises before and after each copy, and [`HoldRow::covers`] compares the epochs of
//! the copy with the epochs in which a block had references.

use mews_base::{sort, time::Timestamp};
use mews_cluster::{
    effect::{PeerError, SnapshotId},
    task::Cx,
    view::View,
};
use mews_domain::meta;
use mews_store::{
    Batch, Guard, Op, Outcome, Stored, Table,
    snapshots::{DailyHold, HoldRow},
    table::key,
};

use super::entries::advance_blocks;
use crate::{
    facts::released::list_released_ranges,
    rows::{commit_if, commit_local, scan_meta},
};

/// The limit of a scan: more snapshots than are ever kept.
const SNAPSHOTS_MAX: usize = 2000;

/// A hold as it is stored.
#[derive(Clone)]
pub(crate) struct StoredHold {
    /// The time in the name of its snapshot.
    pub(crate) at: Timestamp,
    pub(crate) row: HoldRow,
    key: Vec<u8>,
    value: Stored,
}

impl StoredHold {
    fn parse((key, value): (Vec<u8>, Stored)) -> Option<Self> {
        let (at, _) = key::parse_snapshot(&key)?;
        // A stored row may be empty, and then covers epoch 0. A damaged row may be from any epoch,
        // so it covers all.
        let last_epoch = if value.is_damaged() { u64::MAX } else { 0 };
        let unknown = HoldRow { last_epoch, ..HoldRow::new(0, at) };
        let mut row = meta::SNAPSHOT_HOLDS.decode(&value).unwrap_or(unknown);
        if key == key::daily_snapshot(at) {
            // The key decides that the hold is a daily one, because a stored row may lack the daily
            // part, for example after damage.
            row.daily.get_or_insert_default();
        }
        Some(Self { at, row, key, value })
    }

    /// The daily part of the row. For a hold of another kind, that part is empty.
    pub(crate) fn daily(&self) -> DailyHold {
        self.row.daily.unwrap_or_default()
    }

    /// Whether the stored row marks the hold as ended. Such a row holds nothing.
    pub(crate) fn has_ended(&self) -> bool {
        self.daily().ended_at.is_some()
    }

    /// Whether the hold has the [reach](Reach::NextSnapshot) of a snapshot that an undo has
    /// requested. The answer can be wrong if an operator's snapshot has overlapped with the copy.
    pub(crate) fn is_for_undo(&self) -> bool {
        self.row.last_epoch.checked_sub(self.row.first_epoch) == Some(1)
    }

    /// Whether the row still has an end or a due time, which the module `earlier` converts.
    pub(crate) fn needs_adoption(&self) -> bool {
        self.has_ended() || self.daily().due != Timestamp(0)
    }

    pub(crate) fn set_op(&self, row: &HoldRow) -> Op {
        meta::SNAPSHOT_HOLDS.at(self.key.clone()).set_op(row)
    }

    pub(crate) fn guard_unchanged(&self) -> Guard {
        Guard::Unchanged { table: Table::Meta, key: self.key.clone(), value: self.value.clone() }
    }
}

/// The holds of all kinds, with those that have ended.
pub(crate) async fn list_holds(cx: &Cx) -> Result<Vec<StoredHold>, PeerError> {
    let rows = scan_meta(cx, key::SNAPSHOT_PREFIX, SNAPSHOTS_MAX).await?.rows;
    Ok(rows.into_iter().filter_map(StoredHold::parse).collect())
}

/// The holds of daily snapshots that have not ended, oldest first.
pub(crate) async fn list_daily_holds(cx: &Cx) -> Result<Vec<StoredHold>, PeerError> {
    Ok(select_daily_holds(list_holds(cx).await?))
}

/// Those of these holds that belong to daily snapshots and have not ended, oldest first.
pub(crate) fn select_daily_holds(mut holds: Vec<StoredHold>) -> Vec<StoredHold> {
    holds.retain(|hold| hold.row.daily.is_some() && !hold.has_ended());
    // By epoch, because the time in a name may be from a wrong clock.
    sort::by_key(&mut holds, |hold| hold.row.first_epoch);
    holds
}

/// The times of the explicit snapshots that have a hold. The snapshot before an upgrade is not
/// among them.
pub(crate) async fn list_explicit_times(cx: &Cx) -> Result<Vec<Timestamp>, PeerError> {
    let holds = list_holds(cx).await?.into_iter();
    Ok(holds.filter(|hold| hold.key == key::snapshot(hold.at)).map(|hold| hold.at).collect())
}

async fn read_hold(cx: &Cx, row_key: &[u8]) -> Result<Option<StoredHold>, PeerError> {
    let value = meta::SNAPSHOT_HOLDS.at(row_key.to_vec()).read_encoded(cx).await?;
    Ok(value.and_then(|value| StoredHold::parse((row_key.to_vec(), value))))
}

/// Changes a hold, if it still exists. Several jobs change the hold of a daily snapshot, so
/// `change` may run more than once.
pub(crate) async fn edit_hold(
    cx: &Cx,
    row_key: Vec<u8>,
    change: impl Fn(&mut HoldRow),
) -> Result<(), PeerError> {
    while let Some(mut hold) = read_hold(cx, &row_key).await? {
        change(&mut hold.row);
        if commit_if(cx, vec![hold.set_op(&hold.row)], hold.guard_unchanged()).await? {
            break;
        }
    }
    Ok(())
}

/// Changes the daily part of the hold of the daily snapshot named `at`, if that hold still exists.
pub(crate) async fn edit_daily(
    cx: &Cx,
    at: Timestamp,
    change: impl Fn(&mut DailyHold),
) -> Result<(), PeerError> {
    let row_key = key::daily_snapshot(at);
    edit_hold(cx, row_key, |row| change(row.daily.get_or_insert_default())).await
}

fn to_row_key(id: SnapshotId) -> Vec<u8> {
    if id.is_daily { key::daily_snapshot(id.at) } else { key::snapshot(id.at) }
}

pub(crate) async fn read_epoch(cx: &Cx) -> Result<u64, PeerError> {
    Ok(load_epoch(cx).await?.0)
}

/// The epoch, and the guard for a commit that raises it. A daily and an explicit snapshot can
/// overlap, and a late commit of one must not set the epoch back.
async fn load_epoch(cx: &Cx) -> Result<(u64, Guard), PeerError> {
    let value = meta::SNAPSHOT_EPOCH.read_encoded(cx).await?;
    let stored = value.as_ref().and_then(|value| meta::SNAPSHOT_EPOCH.decode(value).ok());
    let guard = meta::SNAPSHOT_EPOCH.guard_encoded(value);
    if let Some(epoch) = stored {
        return Ok((epoch, guard));
    }
    // The row of the epoch is missing or damaged. The newest hold shows how far the counter had
    // come.
    let holds = list_holds(cx).await?;
    let epoch = holds.iter().map(|hold| hold.row.first_epoch + 1).max().unwrap_or(0);
    Ok((epoch, guard))
}

/// The daily part of the hold of a snapshot that begins now.
pub(crate) fn create_daily_hold(view: &View) -> DailyHold {
    let version = view.ring.version();
    let is_settled = view.ring.oldest() == version && !view.recovering;
    DailyHold {
        layout_version: if is_settled { version } else { 0 },
        has_all_partitions: is_settled && list_released_ranges(view).is_empty(),
        ..DailyHold::default()
    }
}

/// Begins the epoch and the hold of a snapshot. Call before the copy begins.
pub(crate) async fn begin(cx: &Cx, id: SnapshotId) -> Result<(), PeerError> {
    loop {
        let (previous, guard) = load_epoch(cx).await?;
        let epoch = previous + 1;
        let mut hold = HoldRow::new(epoch, cx.view().corrected_time(cx.now()).date());
        if id.is_daily {
            hold.daily = Some(create_daily_hold(cx.view()));
        }
        let ops = vec![
            meta::SNAPSHOT_EPOCH.set_op(&epoch),
            meta::SNAPSHOT_HOLDS.at(to_row_key(id)).set_op(&hold),
        ];
        if commit_if(cx, ops, guard).await? {
            return Ok(());
        }
    }
}

/// The last moment at which a new block still falls under a hold.
#[derive(Clone, Copy)]
pub(crate) enum Reach {
    /// The snapshot cannot refer to a block that arrives after the copy.
    EndOfCopy,
    /// For an undo, all nodes take a snapshot, and they finish at different times. A row in the
    /// last of those snapshots can refer to a block that has arrived here after this node's copy.
    NextSnapshot,
}

/// Ends the epoch of a complete snapshot.
pub(crate) async fn finish(cx: &Cx, id: SnapshotId, reach: Reach) -> Result<(), PeerError> {
    loop {
        let (epoch, guard) = load_epoch(cx).await?;
        let next_epoch = epoch + 1;
        let last_epoch = match reach {
            Reach::EndOfCopy => epoch,
            Reach::NextSnapshot => next_epoch,
        };
        let ops = vec![meta::SNAPSHOT_EPOCH.set_op(&next_epoch)];
        let mut batch = Batch::new(cx.now().wall, ops).with_guard(guard);
        if let Some(hold) = read_hold(cx, &to_row_key(id)).await? {
            batch.ops.push(hold.set_op(&HoldRow { last_epoch, ..hold.row }));
            batch.guards.push(hold.guard_unchanged());
        }
        if let Outcome::Applied(_) = cx.commit(cx.view().node, batch).await? {
            return Ok(());
        }
    }
}

/// Ends the hold of the daily snapshot named `at`. The queue then finds that no hold covers its
/// parked blocks.
pub(crate) async fn remove_daily(cx: &Cx, at: Timestamp) -> Result<(), PeerError> {
    commit_local(cx, vec![meta::SNAPSHOT_HOLDS.at(key::daily_snapshot(at)).remove_op()]).await
}

/// Ends the hold of the explicit snapshot named `at`, and makes its blocks due.
pub(crate) async fn release_explicit(cx: &Cx, at: Timestamp) -> Result<(), PeerError> {
    let row = meta::SNAPSHOT_HOLDS.at(key::snapshot(at));
    let hold = row.read_sound(cx).await?;
    commit_local(cx, vec![row.remove_op()]).await?;
    recheck_blocks(cx, hold.map_or(at, |hold| hold.since)).await
}

/// Makes the blocks of all holds due, except for the parked blocks of daily snapshots. Call after
/// the operator has shortened the duration of holds, while the task's view still has the old
/// duration.
pub(crate) async fn recheck_explicit_holds(cx: &Cx) -> Result<(), PeerError> {
    for hold in list_holds(cx).await? {
        if hold.row.daily.is_none() {
            recheck_blocks(cx, hold.row.since).await?;
        }
    }
    Ok(())
}

/// Makes the blocks due that wait for the end of the hold that began at `since`. That end is the
/// due time of all of them.
async fn recheck_blocks(cx: &Cx, since: Timestamp) -> Result<(), PeerError> {
    advance_blocks(cx, since.after(cx.view().config.tuning.firm_hold())).await
}
