//! The list of the snapshots that this database has made.
//!
//! **Invariant:** a database removes only the snapshots in this list, in the order of the list. Any
//! other snapshot may be the last copy of a lost database, and the time in a name may be from a
//! wrong clock.

use mews_cluster::{
    effect::{PeerError, SnapshotId},
    task::Cx,
};
use mews_domain::meta;
use mews_store::{Stored, snapshots::OwnSnapshot};

use super::SnapshotKind;
use crate::{gc::blocks::hold, rows::commit_if};

pub(super) fn to_id(own: &OwnSnapshot) -> SnapshotId {
    SnapshotId { at: own.at, is_daily: own.is_daily }
}

/// The snapshots that this database has made, oldest first, and the stored value of the list.
pub(super) async fn load_own(cx: &Cx) -> Result<(Vec<OwnSnapshot>, Option<Stored>), PeerError> {
    let value = meta::OWN_SNAPSHOTS.read_encoded(cx).await?;
    let own = match &value {
        // A damaged list counts as empty, so no snapshot is removed.
        Some(value) => meta::OWN_SNAPSHOTS.decode(value).unwrap_or_default(),
        // A database may lack the list. Its holds then name the snapshots.
        None => {
            let times = hold::list_explicit_times(cx).await?.into_iter();
            times
                .map(|at| OwnSnapshot { at, is_daily: false, is_complete: true, state: None })
                .collect()
        }
    };
    Ok((own, value))
}

/// The snapshots of one kind that this database has made, oldest first.
pub(crate) async fn list_own(cx: &Cx, kind: SnapshotKind) -> Result<Vec<OwnSnapshot>, PeerError> {
    let (mut own, _) = load_own(cx).await?;
    own.retain(|own| own.is_daily == kind.is_daily());
    Ok(own)
}

/// Changes the list. The job and the calls of operators may do so at the same time, so `change` may
/// run more than once.
pub(super) async fn edit_own(
    cx: &Cx,
    change: impl Fn(&mut Vec<OwnSnapshot>),
) -> Result<(), PeerError> {
    loop {
        let (mut own, before) = load_own(cx).await?;
        change(&mut own);
        let ops = vec![meta::OWN_SNAPSHOTS.set_op(&own)];
        if commit_if(cx, ops, meta::OWN_SNAPSHOTS.guard_encoded(before)).await? {
            return Ok(());
        }
    }
}

/// Removes a snapshot without a file from the list, and ends the hold of an explicit snapshot.
///
/// The hold of a daily snapshot stays until it expires, because an undo may find the same objects
/// in another node's snapshot.
pub(super) async fn forget_snapshot(cx: &Cx, id: SnapshotId) -> Result<(), PeerError> {
    edit_own(cx, |own| own.retain(|own| to_id(own) != id)).await?;
    if id.is_daily { Ok(()) } else { hold::release_explicit(cx, id.at).await }
}
