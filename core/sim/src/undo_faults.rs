//! The planted faults that prove the checker of `mews undo`.

use std::time::Duration;

use mews_core::{
    admin_api::api::UndoRequest,
    effect::{Effect, PeerEffect, SnapshotId},
    id::{NodeId, VersionId},
    store::{
        Answer, Op, Read, Snapshot, StoreError, Table,
        trash::{self, Coverage, Place, TrashQuery},
    },
    table::{self, key, object::ObjectRow},
    time::{Stamp, Timestamp},
};

use crate::fault::PlantedFault;

/// Changes an effect of the named task before the node `me` performs it. That node has these
/// snapshots, oldest first.
pub fn corrupt_effect(
    fault: PlantedFault,
    task: &str,
    me: NodeId,
    snapshots: &[SnapshotId],
    effect: &mut Effect,
) {
    let Effect::At(at, effect) = effect else { return };
    if fault == PlantedFault::StaleSnapshot
        && *at == me
        && let PeerEffect::ReadSnapshot { id, .. } = effect
        && let Some(oldest) = snapshots.first()
    {
        *id = *oldest;
    }
    if fault == PlantedFault::ForgedAudience
        && *at == me
        && let PeerEffect::ReadSnapshot { read, .. } = effect
        && reads_only_buckets(read)
    {
        let live_read = PeerEffect::Read(read.clone());
        *effect = live_read;
    }
    if fault == PlantedFault::LateUndo
        && task == "admin"
        && let PeerEffect::Commit(batch) = effect
    {
        batch.ops.iter_mut().for_each(postdate_object);
    }
    if fault == PlantedFault::StubbornTrash
        && let PeerEffect::Commit(batch) = effect
        && let Some(first) = batch.ops.first()
        && removes_entry(first)
    {
        // With one removal, the loop that empties the trash still ends.
        batch.ops.truncate(1);
    }
}

fn removes_entry(op: &Op) -> bool {
    matches!(op, Op::Remove { table: Table::Meta, key, .. } if key.starts_with(trash::PREFIX))
}

/// Changes a request before a node reads it.
pub fn corrupt_request(fault: Option<PlantedFault>, mut request: UndoRequest) -> UndoRequest {
    if fault == Some(PlantedFault::IgnoredUntil) {
        request.until = None;
    }
    if fault == Some(PlantedFault::IgnoredAsDeleted) {
        request.as_deleted = false;
    }
    if fault == Some(PlantedFault::IgnoredOverwrite) {
        request.overwrite = false;
    }
    request
}

/// Changes the answer of a node's database.
pub fn corrupt_answer(fault: Option<PlantedFault>, read: &Read, answer: &mut Answer) {
    let Answer::Trash(page) = answer else { return };
    if fault == Some(PlantedFault::StaleTrash) {
        page.entries.retain(|entry| entry.place == Place::Current);
        page.entries.dedup_by(|later, first| later.key == first.key);
    }
    if fault == Some(PlantedFault::RedatedDeletion) {
        page.entries.retain(|entry| {
            let row = table::decode::<ObjectRow>(Table::Object, &entry.row);
            entry.successor.is_none() || row.is_ok_and(|row| row.content.meta().is_some())
        });
    }
    if fault == Some(PlantedFault::ShortSightedTrash)
        && let Read::Trash(TrashQuery::List { since, .. }) = read
    {
        page.entries.retain(|entry| entry.successor.is_none_or(|it| it.at >= *since));
    }
    if fault == Some(PlantedFault::SilentGap) {
        page.coverage = Coverage { complete_since: Some(Timestamp(0)), evicted_until: None };
    }
    if fault == Some(PlantedFault::NeedlessGap) {
        page.coverage.complete_since = None;
    }
}

/// Whether the trash has evicted or refused a row.
///
/// # Errors
/// The database does not read.
pub fn has_gap(rows: &dyn Snapshot) -> Result<bool, StoreError> {
    let end = key::after_prefix(trash::GAP_PREFIX);
    rows.cursor(Table::Meta, trash::GAP_PREFIX, end.as_deref())?.advance()
}

fn reads_only_buckets(read: &Read) -> bool {
    matches!(read, Read::Get(keys) if keys.iter().all(|(table, _)| *table == Table::Bucket))
}

/// Places an object row a second after its write, so that it replaces the concurrent writes of
/// clients.
fn postdate_object(op: &mut Op) {
    if let Op::Merge { table: Table::Object, key: row_key, value, .. } = op
        && !key::is_version(row_key)
        && let Ok(mut row) = table::decode::<ObjectRow>(Table::Object, &*value)
    {
        let later = row.write_order().stamp().wall().after(Duration::from_secs(1));
        row.copy_source = Some(VersionId::new(Stamp::from_wall(later), [0; 8]));
        *value = table::encode(&row);
    }
}
