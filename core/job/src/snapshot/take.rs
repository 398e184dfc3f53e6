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
    hold::{self, Reach},
    own::{edit_own, forget_snapshot, list_own, to_id},
    renewal, rotation,
};
use crate::repair;

/// Bounds the list of snapshots if a script moves each one out of a directory whose listing proves nothing.
const MISSING_SNAPSHOTS_MAX: usize = 1000;

/// Makes a snapshot, and removes the oldest snapshots of its kind beyond the limit. Fails with [`PeerError::Busy`] while
/// another snapshot of its kind is being made.
pub async fn take(cx: &Cx, is_daily: bool) -> Result<SnapshotId, PeerError> {
    take_and_rotate(cx, SnapshotKind::from_daily_flag(is_daily)).await
}

pub(super) async fn take_and_rotate(cx: &Cx, kind: SnapshotKind) -> Result<SnapshotId, PeerError> {
    let id = copy_database(cx, kind, Reach::EndOfCopy).await?;
    rotation::remove_surplus(cx, cx.view().config.tuning, kind).await?;
    Ok(id)
}

/// Makes the snapshot of the objects that an undo is about to overwrite, and removes no other snapshot.
///
/// The snapshot is a daily one, so the overwritten data yields to a tight disk. An explicit one would rotate out the
/// operator's oldest snapshot, which may be the only one from before the accident.
pub(super) async fn take_for_undo(cx: &Cx) -> Result<SnapshotId, PeerError> {
    copy_database(cx, SnapshotKind::Daily, Reach::NextSnapshot).await
}

async fn copy_database(cx: &Cx, kind: SnapshotKind, reach: Reach) -> Result<SnapshotId, PeerError> {
    let is_daily = kind.is_daily();
    let on_disk = cx.snapshot(SnapshotCommand::List { is_daily }).await?.ids;
    let earlier: Vec<SnapshotId> = list_own(cx, kind).await?.iter().map(to_id).collect();
    let mut id = SnapshotId { at: cx.now().wall, is_daily };
    while on_disk.contains(&id) || earlier.contains(&id) {
        id.at = id.at.after(Duration::from_millis(1));
    }
    let begun = OwnSnapshot { at: id.at, is_daily, is_complete: false, state: None };
    edit_own(cx, |own| own.push(begun)).await?;
    // The state is read before the copy, so that a change during the copy causes a snapshot on the next day.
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
    if repair::read_damage_count(cx).await != Ok(None) {
        // A snapshot without a state is never renewed. So a copy of damaged rows does not outlast their repair.
        state = None;
    }
    let complete = OwnSnapshot { is_complete: true, state, ..begun };
    edit_own(cx, |own| {
        own.retain(|own| to_id(own) != id);
        own.push(complete);
    })
    .await?;
    let missing = earlier.into_iter().filter(|other| !listing.ids.contains(other));
    for (newer, other) in missing.rev().enumerate() {
        // An operator has deleted the file, or a crash has interrupted the copy.
        if listing.proves_absence(other) || newer >= MISSING_SNAPSHOTS_MAX {
            forget_snapshot(cx, other).await?;
        }
    }
    Ok(id)
}
