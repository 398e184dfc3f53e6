//! Which snapshots an undo may read, and the request for a snapshot before an undo overwrites
//! objects.
//!
//! An undo reads only snapshots whose hold lasts. The blocks of any other may be gone, and its
//! objects were deleted longer ago than the operator wants to keep them.

use mews_base::{sort, time::Timestamp};
use mews_cluster::{
    effect::{PeerError, SnapshotId},
    node::control,
    task::Cx,
};
use mews_domain::meta;
use mews_store::table::key;

use super::{
    can_serve_request, own,
    unreadable::{find_gap_end, list_unreadable},
};
use crate::{
    Job,
    gc::blocks::{
        expiry::has_firm_hold_ended,
        hold::{self, StoredHold},
    },
};

/// A complete snapshot of this database whose hold lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OfferedSnapshot {
    pub id: SnapshotId,
    /// Its first epoch. Later snapshots have greater numbers, whatever the clock says.
    pub number: u64,
    /// When the database was last in this state. A day without a change renews a snapshot, but not
    /// its name.
    pub dated: Timestamp,
    /// 0 during a layout change, and for an explicit snapshot.
    pub layout_version: u64,
    pub has_all_partitions: bool,
}

/// The snapshots for an undo, oldest first, and whether a [`request`] is open. Also pauses the
/// yield of held blocks.
pub async fn list_offered(cx: &Cx) -> Result<(Vec<OfferedSnapshot>, bool), PeerError> {
    cx.ask(control::ReportUndo).await;
    // Before the snapshots: once the request is gone, its snapshot is in the list, unless it has
    // failed.
    let is_requested = meta::SNAPSHOT_REQUEST.exists(cx).await?;
    Ok((list_lasting(cx).await?, is_requested))
}

/// The snapshots for an undo, oldest first. Unlike [`list_offered`], it lets held blocks yield.
pub(crate) async fn list_lasting(cx: &Cx) -> Result<Vec<OfferedSnapshot>, PeerError> {
    let (own, _) = own::load_own(cx).await?;
    let mut offered = Vec::new();
    for hold in hold::list_holds(cx).await? {
        let id = SnapshotId { at: hold.at, is_daily: hold.row.daily.is_some() };
        let is_complete = own.iter().any(|own| own::to_id(own) == id && own.is_complete);
        if is_complete && is_lasting(cx, &hold) {
            offered.push(OfferedSnapshot {
                id,
                number: hold.row.first_epoch,
                dated: id.at.max(hold.row.since),
                layout_version: hold.daily().layout_version,
                has_all_partitions: hold.daily().has_all_partitions,
            });
        }
    }
    sort::by_key(&mut offered, |snapshot| snapshot.number);
    Ok(offered)
}

/// The time up to which an undo may miss deletions, because a daily snapshot is unreadable, or was
/// removed for room. The trash has skipped the rows of that snapshot.
pub async fn read_removed_until(cx: &Cx) -> Result<Option<Timestamp>, PeerError> {
    let holds = hold::list_daily_holds(cx).await?;
    let unreadable = list_unreadable(cx).await;
    let now = cx.view().corrected_time(cx.now()).date();
    let until = holds.iter().filter_map(|hold| find_gap_end(hold, &unreadable, now)).max();
    Ok(until.min(Some(now)))
}

/// The beginning of the newest complete daily snapshot with a hold. `None` if that snapshot is
/// unreadable, or may lack a present partition.
pub(crate) async fn find_newest_daily(cx: &Cx) -> Result<Option<Timestamp>, PeerError> {
    let (own, _) = own::load_own(cx).await?;
    let Some(newest) = own.iter().rfind(|own| own.is_daily && own.is_complete) else {
        return Ok(None);
    };
    if list_unreadable(cx).await.contains(&newest.at) {
        return Ok(None);
    }
    let row = meta::SNAPSHOT_HOLDS.at(key::daily_snapshot(newest.at));
    let Some(hold) = row.read_sound(cx).await? else { return Ok(None) };
    let daily = hold.daily.unwrap_or_default();
    let has_partitions =
        daily.has_all_partitions || daily.layout_version == cx.view().ring.version();
    if !has_partitions || daily.ended_at.is_some() {
        return Ok(None);
    }
    // Only the date of the hold is corrected after a clock was ahead.
    Ok(Some(newest.at.min(hold.since)))
}

/// The row of a daily hold is removed at its end. That of an explicit one stays as long as its
/// snapshot.
fn is_lasting(cx: &Cx, hold: &StoredHold) -> bool {
    let view = cx.view();
    let duration = view.config.tuning.firm_hold();
    if duration.is_zero() || hold.has_ended() {
        return false;
    }
    hold.row.daily.is_some()
        || !has_firm_hold_ended(&hold.row, duration, view.agreed_time(cx.now()))
}

/// Asks the job `snapshot` for a daily snapshot now. That gets a greater
/// [number](OfferedSnapshot::number) than the answer. `None`, and no request, if this node makes no
/// daily snapshots now, or they hold nothing.
pub async fn request(cx: &Cx) -> Result<Option<u64>, PeerError> {
    if !can_serve_request(cx.view()) {
        return Ok(None);
    }
    let epoch = hold::read_epoch(cx).await?;
    meta::SNAPSHOT_REQUEST.save(cx, &epoch).await?;
    cx.ask(control::StartJob(Job::Snapshot)).await;
    Ok(Some(epoch))
}
