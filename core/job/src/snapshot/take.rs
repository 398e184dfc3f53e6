//! Makes one snapshot, in an order that survives a crash after any step:
//!
//! 1. The snapshot enters the list of own snapshots, so that a later rotation removes its file.
//! 2. Its hold begins, so that no block of a copied row is deleted during the copy.
//! 3. The host copies the database.
//! 4. The hold stops covering new blocks, and the list marks the snapshot as complete.

use std::time::Duration;

use mews_cluster::{
    effect::{PeerError, SnapshotCommand, SnapshotId},
    task::Cx,
};
use mews_store::snapshots::OwnSnapshot;

use super::{
    SnapshotKind,
    own::{edit_own, forget_snapshot, list_own, to_id},
    renewal, rotation, unreadable,
};
use crate::{
    facts::damage::read_damage_count,
    gc::blocks::hold::{self, Reach},
};

/// Bounds the list of snapshots if a script moves each one out of a directory whose listing proves
/// nothing.
const MISSING_SNAPSHOTS_MAX: usize = 1000;

/// Makes a snapshot, and removes the oldest snapshots of its kind beyond the limit. Fails with
/// [`PeerError::Busy`] while another snapshot of its kind is being made.
pub async fn take(cx: &Cx, is_daily: bool) -> Result<SnapshotId, PeerError> {
    take_and_rotate(cx, SnapshotKind::from_daily_flag(is_daily)).await
}

pub(super) async fn take_and_rotate(cx: &Cx, kind: SnapshotKind) -> Result<SnapshotId, PeerError> {
    let id = copy_database(cx, kind, Reach::EndOfCopy).await?;
    rotation::remove_surplus(cx, cx.view().config.tuning, kind).await?;
    Ok(id)
}

/// Makes the snapshot of the objects that an undo is about to overwrite, and removes no other
/// snapshot.
///
/// The snapshot is a daily one, so the overwritten data yields to a tight disk. An explicit one
/// would rotate out the operator's oldest snapshot, which may be the only one from before the
/// accident.
pub(super) async fn take_for_undo(cx: &Cx) -> Result<SnapshotId, PeerError> {
    copy_database(cx, SnapshotKind::Daily, Reach::NextSnapshot).await
}

async fn copy_database(cx: &Cx, kind: SnapshotKind, reach: Reach) -> Result<SnapshotId, PeerError> {
    let is_daily = kind.is_daily();
    let on_disk = cx.snapshot(SnapshotCommand::List { is_daily }).await?.ids;
    let earlier = list_own(cx, kind).await?;
    let mut id = SnapshotId { at: cx.own_time().date(), is_daily };
    while on_disk.contains(&id) || earlier.iter().any(|other| other.at == id.at) {
        id.at = id.at.after(Duration::from_millis(1));
    }
    let begun = OwnSnapshot { at: id.at, is_daily, is_complete: false, state: None };
    edit_own(cx, |own| own.push(begun)).await?;
    // The state is read before the copy, so that a change during the copy causes a snapshot on the
    // next day.
    let mut state = if is_daily { renewal::read_state(cx, id.at).await } else { None };
    hold::begin(cx, id).await?;
    let rest = renewal::choose_rest(cx);
    let listing = match cx.snapshot(SnapshotCommand::Take { id, rest }).await {
        Ok(listing) => listing,
        Err(error) => {
            if is_daily {
                hold::remove_daily(cx, id.at).await?;
            }
            forget_snapshot(cx, id).await?;
            return Err(error);
        }
    };
    hold::finish(cx, id, reach).await?;
    if read_damage_count(cx).await != Ok(None) {
        // A snapshot without a state is never renewed. So a copy of damaged rows does not outlast
        // their repair.
        state = None;
    }
    let complete = OwnSnapshot { is_complete: true, state, ..begun };
    edit_own(cx, |own| {
        own.retain(|own| to_id(own) != id);
        own.push(complete);
    })
    .await?;
    if let Some(previous) = earlier.iter().rfind(|other| other.is_complete)
        && unreadable::is_damaged(cx, to_id(previous)).await
    {
        withdraw_damaged(cx, *previous).await?;
    }
    let missing = earlier.into_iter().filter(|other| !listing.ids.contains(&to_id(other)));
    for (newer, other) in missing.rev().enumerate() {
        // An operator has deleted the file or replaced its disk, or a crash has interrupted the
        // copy.
        if listing.proves_absence(to_id(&other)) || newer >= MISSING_SNAPSHOTS_MAX {
            record_gap(cx, other).await?;
            forget_snapshot(cx, to_id(&other)).await?;
        }
    }
    Ok(id)
}

/// No undo reads the snapshot any more. Its file stays until its hold ends.
async fn withdraw_damaged(cx: &Cx, damaged: OwnSnapshot) -> Result<(), PeerError> {
    record_gap(cx, damaged).await?;
    edit_own(cx, |own| {
        if let Some(entry) = own.iter_mut().find(|own| to_id(own) == to_id(&damaged)) {
            entry.is_complete = false;
        }
    })
    .await
}

/// The trash has skipped the rows of a daily snapshot until the next one was complete.
async fn record_gap(cx: &Cx, lost: OwnSnapshot) -> Result<(), PeerError> {
    if !lost.is_daily || !lost.is_complete {
        return Ok(());
    }
    let now = cx.view().corrected_time(cx.now()).date();
    hold::edit_daily(cx, lost.at, |daily| {
        daily.removed_until = daily.removed_until.max(daily.replaced_at.or(Some(now)));
    })
    .await
}
