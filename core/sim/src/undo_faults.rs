//! The planted faults that prove the checker of `mews undo`.

use std::time::Duration;

use mews_core::{
    effect::{Effect, PeerEffect, SnapshotId},
    id::{NodeId, VersionId},
    store::{Op, Read, Table},
    table::{self, key, object::ObjectRow},
    time::Stamp,
};

use crate::fault::PlantedFault;

/// Changes an effect of the named task before the node `me` performs it. That node has these snapshots, oldest first.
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
}

fn reads_only_buckets(read: &Read) -> bool {
    matches!(read, Read::Get(keys) if keys.iter().all(|(table, _)| *table == Table::Bucket))
}

/// Places an object row a second after its write, so that it replaces the concurrent writes of clients.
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
