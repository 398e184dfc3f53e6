//! Finds the snapshots of an earlier cluster that this node has not restored.
//!
//! After the loss of all metadata, a new cluster begins with the snapshot of one node. A node that
//! joins without restoring its own may have further objects there, and no database lists them.

use mews_base::{date, id::ClusterId, sort};
use mews_cluster::{
    effect::{PeerError, SnapshotCommand, SnapshotId},
    flow::{Either, either},
    node::{control, gossip::EarlierSnapshots},
    task::{Cx, Reason},
};
use mews_domain::meta;
use mews_store::{
    Op, Read, Table,
    block::status::DiskState,
    table::{
        self,
        origin::{ORIGIN_KEY, OriginRow, RestoredRow},
    },
};

use super::{own, unreadable::CHECK_TIMEOUT};
use crate::{Job, report::note};

/// The most snapshots that one search opens. A bound is needed because each restore leaves a few
/// snapshots that no database removes.
const OPENED_MAX: usize = 32;

/// The search runs after a start, and when any of this changes, so it wakes no sleeping disk.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Occasion {
    cluster: ClusterId,
    dir_changes: u64,
    /// Whether each disk is faulty.
    disk_faults: Vec<bool>,
}

#[derive(Clone, Debug, Default)]
struct LastSearch {
    /// `None` after a start.
    occasion: Option<Occasion>,
    found: EarlierSnapshots,
}

/// The result of the last search, and the snapshot that this node has restored.
pub(crate) async fn describe_snapshots(cx: &Cx) -> Result<EarlierSnapshots, PeerError> {
    let LastSearch { found, .. } = cx.ask(control::Recall::<LastSearch>::default()).await;
    let restored = read_open_restore(cx).await?;
    Ok(EarlierSnapshots { restored_at: restored.map(|row| row.at), ..found })
}

/// The restore of another cluster's snapshot, until its loss is accepted.
pub(crate) async fn read_open_restore(cx: &Cx) -> Result<Option<RestoredRow>, PeerError> {
    Ok(read_restored(cx).await?.filter(|row| !row.is_accepted))
}

/// Records that the loss is accepted, so that no later loss recommends the snapshots of that time.
/// The row stays, because the node's own snapshot would otherwise count as unrestored again.
pub(crate) async fn accept_restore_op(cx: &Cx) -> Result<Option<Op>, PeerError> {
    let restored = meta::RESTORED.read_sound(cx).await?;
    Ok(restored.map(|row| meta::RESTORED.set_op(&RestoredRow { is_accepted: true, ..row })))
}

/// The record of the restore, unless the snapshot is from the present cluster. A node that was
/// restored without a layout may since have returned to the cluster of its snapshot.
async fn read_restored(cx: &Cx) -> Result<Option<RestoredRow>, PeerError> {
    let restored = meta::RESTORED.read_sound(cx).await?;
    Ok(restored.filter(|row| Some(row.cluster) != cx.view().cluster))
}

/// Searches the snapshots, if there is a new occasion.
pub(crate) async fn search_if_due(cx: &Cx) -> Result<(), PeerError> {
    let Some(cluster) = cx.view().cluster else { return Ok(()) };
    let states = cx.ask(control::ListDiskStates).await;
    let disk_faults = states.iter().map(|state| state.is_faulty()).collect();
    let occasion = Some(Occasion { cluster, dir_changes: cx.view().dir_changes, disk_faults });
    let last = cx.ask(control::Recall::<LastSearch>::default()).await;
    if last.occasion == occasion || states.contains(&DiskState::Hung) {
        return Ok(());
    }
    let timeout = cx.sleep(CHECK_TIMEOUT, Reason("the disks of the snapshots"));
    let mut found = match either(search_snapshots(cx, cluster), timeout).await {
        Either::Left(found) => found?,
        Either::Right(()) => {
            note!("cannot search the snapshots of earlier clusters: a disk does not answer");
            EarlierSnapshots::default()
        }
    };
    if !found.is_complete {
        // Keep the result of the last search, because its snapshot may be on a disk that is now
        // missing.
        found.unrestored = found.unrestored.max(last.found.unrestored);
    }
    cx.ask(control::Remember(LastSearch { occasion, found })).await;
    if found.unrestored != last.found.unrestored {
        cx.ask(control::StartJob(Job::Watch)).await;
    }
    Ok(())
}

/// Opens only snapshots that this database has not made. A node that was never restored has none.
async fn search_snapshots(cx: &Cx, cluster: ClusterId) -> Result<EarlierSnapshots, PeerError> {
    let mut found = EarlierSnapshots { is_complete: true, ..EarlierSnapshots::default() };
    let mut ids = Vec::new();
    for is_daily in [false, true] {
        let listing = cx.snapshot(SnapshotCommand::List { is_daily }).await?;
        found.is_complete &= listing.is_complete;
        ids.extend(listing.ids);
    }
    let (own, _) = own::load_own(cx).await?;
    let restored_at = read_restored(cx).await?.map(|row| row.at);
    ids.retain(|id| Some(id.at) > restored_at && own.iter().all(|own| own::to_id(own) != *id));
    sort::by_key(&mut ids, |id| id.at);
    for id in ids.iter().rev().take(OPENED_MAX) {
        match read_cluster(cx, *id).await {
            Ok(Some(origin)) if origin != cluster => {
                return Ok(EarlierSnapshots { unrestored: Some(*id), ..found });
            }
            Ok(_) => {}
            // A lack of memory or of file descriptors passes, so the job retries.
            Err(PeerError::Busy) => return Err(PeerError::Busy),
            Err(error) => {
                note!("cannot read the snapshot of {}: {error}", date::to_iso8601(id.at));
                found.is_complete = false;
            }
        }
    }
    found.is_complete &= ids.len() <= OPENED_MAX;
    Ok(found)
}

/// `None` for a snapshot that names no cluster, such as one from before the first sync of its
/// database.
async fn read_cluster(cx: &Cx, id: SnapshotId) -> Result<Option<ClusterId>, PeerError> {
    let read = Read::Get(vec![(Table::Meta, ORIGIN_KEY.to_vec())]);
    let value = cx.read_snapshot(cx.view().node, id, read).await?.into_values().pop().flatten();
    let origin = table::decode_optional::<OriginRow>(Table::Meta, value)?;
    Ok(origin.and_then(|origin| origin.cluster))
}
