//! Hooks for buckets with versioning: how the object row and the rows that keep its versions depend
//! on each other.

use std::time::Duration;

use mews_base::id::BucketId;

use super::{
    Snapshot, StoreError, Stored, Table, apply::BatchApplier, hook::short_key_error,
    read::read_sound,
};
use crate::table::{
    self,
    access::BucketRow,
    key,
    merge::Merged,
    object::{self, Content, ObjectRow, VersionSlot},
    queue::QueueItem,
};

/// A write that is this much younger than the start of versioning was not in flight beside it, even
/// if clocks differ.
const VERSIONING_GRACE: Duration = Duration::from_mins(2);

/// Whether the writer of a row has missed that versioning is enabled: the row is clearly younger
/// than that, and has no ID. Most replicas have refused such a write. It must not destroy the
/// version that it replaces.
///
/// It must be false for acknowledged writes: the replicas that have accepted one drop the data that
/// it replaces.
pub(super) fn has_missed_versioning(
    snapshot: &dyn Snapshot,
    row_key: &[u8],
    row: &ObjectRow,
) -> Result<bool, StoreError> {
    has_missed_versioning_of(|id| read_sound(snapshot, Table::Bucket, &id.0), row_key, row)
}

/// Most rows need no look at their bucket.
fn has_missed_versioning_of(
    read_bucket: impl FnOnce(BucketId) -> Result<Option<BucketRow>, StoreError>,
    row_key: &[u8],
    row: &ObjectRow,
) -> Result<bool, StoreError> {
    let deletes_known_row =
        row.content == Content::Deleted && (row.ballot().is_some() || row.copy_source.is_some());
    if row.slot == Some(VersionSlot::Id) || deletes_known_row {
        return Ok(false);
    }
    let id = key::bucket_of(row_key).ok_or_else(|| short_key_error(Table::Object, row_key))?;
    let Some(bucket) = read_bucket(id)? else {
        return Ok(false);
    };
    // Resharding deletes the old rows of keys that have moved.
    let is_home = key::parse_shard_and_key(Table::Object, row_key)
        .is_some_and(|(shard, key)| bucket.is_active_shard(shard, &key));
    Ok(is_home
        && bucket.new_version_slot() == Some(VersionSlot::Id)
        && row.version.stamp().wall() > bucket.versioning.at.wall().after(VERSIONING_GRACE))
}

/// The row that keeps a version which has lost against `winner`, and its key. `None` if the version
/// is gone.
pub(super) fn version_row_of_loser(
    row_key: &[u8],
    loser: &ObjectRow,
    winner: &ObjectRow,
) -> Option<(Vec<u8>, ObjectRow)> {
    loser.to_version_row(row_key, winner.slot.is_some() || winner.is_final_tombstone())
}

/// The same for a version that this replica has stored. It also stays if the winner has missed
/// versioning.
pub(super) fn version_row_of_replaced(
    snapshot: &dyn Snapshot,
    row_key: &[u8],
    loser: &ObjectRow,
    winner: &ObjectRow,
) -> Result<Option<(Vec<u8>, ObjectRow)>, StoreError> {
    find_kept_version(|id| read_sound(snapshot, Table::Bucket, &id.0), row_key, loser, winner)
}

/// The version row, and its key, that a replica keeps of its row `loser` when `winner` arrives at
/// the same key.
///
/// # Errors
/// The key is malformed, or `read_bucket` fails.
pub fn find_kept_version(
    read_bucket: impl FnOnce(BucketId) -> Result<Option<BucketRow>, StoreError>,
    row_key: &[u8],
    loser: &ObjectRow,
    winner: &ObjectRow,
) -> Result<Option<(Vec<u8>, ObjectRow)>, StoreError> {
    let kept = version_row_of_loser(row_key, loser, winner);
    let is_lost =
        kept.is_none() && loser.content.meta().is_some() && loser.version != winner.version;
    // Nothing but its deletion replaces a version with an ID.
    let is_write = !key::is_version(row_key)
        || winner.slot == Some(VersionSlot::Null) && row_key.ends_with(&key::NULL_VERSION);
    if !is_lost || !is_write || !has_missed_versioning_of(read_bucket, row_key, winner)? {
        return Ok(kept);
    }
    if !key::is_version(row_key) {
        return Ok(loser.to_version_row(row_key, true));
    }
    // The refused write has become the null version on a replica that had missed the change too.
    let current = parse_current_key(row_key)?;
    Ok(ObjectRow { slot: Some(VersionSlot::Id), ..loser.clone() }.to_version_row(&current, true))
}

/// Gives `VersionSlot::Id` to a row without a slot that has replaced another one in a bucket with
/// versioning. It must not replace the null version.
pub(super) fn assign_missing_slot(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    Merged { before, incoming, after, .. }: &Merged<ObjectRow>,
) -> Result<(), StoreError> {
    let Some(before) = before else { return Ok(()) };
    if key::is_version(row_key) || after.slot.is_some() || after.is_final_tombstone() {
        return Ok(());
    }
    let is_versioned = incoming.slot.is_some()
        || before.slot.is_some()
        || (before.version != incoming.version
            && has_missed_versioning(&*applier.writer, row_key, after)?);
    if !is_versioned {
        return Ok(());
    }
    let row = ObjectRow { slot: Some(VersionSlot::Id), ..after.clone() };
    applier.merge(Table::Object, row_key, &table::encode(&row), None)?;
    match row.to_version_row(row_key, false) {
        Some((key, version)) => applier.merge(Table::Object, &key, &table::encode(&version), None),
        None => Ok(()),
    }
}

/// How long the node that deletes a version has to replace it in the object row, before the
/// replicas do that.
const PROMOTION_DELAY: Duration = Duration::from_mins(1);

pub(super) fn queue_promotion(
    applier: &mut BatchApplier<'_>,
    version_key: &[u8],
) -> Result<(), StoreError> {
    let key = parse_current_key(version_key)?;
    applier.enqueue(applier.at.after(PROMOTION_DELAY), &QueueItem::Promote { key })
}

/// Whether a version that arrives late is newer than what a promotion has made current. This
/// happens to a long copy, to a slow write, and to a conditional write whose base a promotion
/// without a claim has replaced.
pub(super) fn is_hidden_by_promotion(late: &ObjectRow, current: &ObjectRow) -> bool {
    let is_newer = current.is_promoted() && late.version_rank() > current.version_rank();
    late.content != Content::Deleted && (is_newer || current.is_final_tombstone())
}

/// Queues a promotion if a version arrives without its object row, and an earlier promotion hides
/// it. That happens in a hand-over, which does not send an object row that would lose the merge.
pub(super) fn reveal_late_version(
    applier: &mut BatchApplier<'_>,
    version_key: &[u8],
    version: &ObjectRow,
) -> Result<(), StoreError> {
    let current: Option<ObjectRow> =
        read_sound(&*applier.writer, Table::Object, &parse_current_key(version_key)?)?;
    if current.is_some_and(|current| is_hidden_by_promotion(version, &current)) {
        queue_promotion(applier, version_key)?;
    }
    Ok(())
}

/// Whether the row at this key keeps a version that is not deleted.
pub(super) fn is_stored(snapshot: &dyn Snapshot, version_key: &[u8]) -> Result<bool, StoreError> {
    row_matches(snapshot, version_key, |row| row.content != Content::Deleted)
}

/// Queues a promotion if the version of a new object row is deleted already. The version's
/// tombstone has queued none, because another version was current then. Only rows with a
/// `cas_order` are checked, because only a row that went through the register, or a promotion, can
/// arrive after the row of its version.
pub(super) fn replace_deleted_arrival(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    row: &ObjectRow,
) -> Result<(), StoreError> {
    if row.cas_order.is_none() {
        return Ok(());
    }
    let Some((version_key, version)) = row.to_version_row(row_key, false) else { return Ok(()) };
    let is_deleted = |kept: ObjectRow| {
        kept.version != version.version && kept.write_order() > version.write_order()
    };
    if row_matches(&*applier.writer, &version_key, is_deleted)? {
        queue_promotion(applier, &version_key)?;
    }
    Ok(())
}

/// Queues a promotion if the null version is left after all. The node that has deleted the last
/// other version may not have found it, because replicas that miss that one have the null version
/// in the object row.
pub(super) fn promote_remaining_null(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    row: &ObjectRow,
) -> Result<(), StoreError> {
    if !row.is_final_tombstone() {
        return Ok(());
    }
    match applier.writer.get(Table::Object, &key::version(row_key, None))? {
        Some(value) if value.is_damaged() || object::is_live(&value)? => {
            let job = QueueItem::Promote { key: row_key.to_vec() };
            applier.enqueue(applier.at.after(PROMOTION_DELAY), &job)
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether there is an object row at this key for which `test` holds. A damaged one may be such a
/// row.
fn row_matches(
    snapshot: &dyn Snapshot,
    row_key: &[u8],
    test: impl FnOnce(ObjectRow) -> bool,
) -> Result<bool, StoreError> {
    match snapshot.get(Table::Object, row_key)? {
        Some(Stored::Damaged) => Ok(true),
        Some(Stored::Sound(value)) => table::decode(Table::Object, &value).map(test),
        None => Ok(false),
    }
}

/// Whether the version that a tombstone has deleted may have been the current one, so that another
/// must replace it.
pub(super) fn needs_promotion(
    snapshot: &dyn Snapshot,
    version_key: &[u8],
    deleted: Option<&ObjectRow>,
    tombstone: &ObjectRow,
) -> Result<bool, StoreError> {
    let row_key = parse_current_key(version_key)?;
    // In the object row, a current delete marker is a tombstone, which is collected after a day.
    let is_marker = deleted.is_some_and(|row| row.content == Content::Marker);
    if is_marker && snapshot.get(Table::Object, &row_key)?.is_none() {
        return Ok(true);
    }
    is_deleted_but_current(snapshot, version_key, tombstone)
}

/// Whether the object row still has the version that the tombstone at this key has deleted.
pub(super) fn is_deleted_but_current(
    snapshot: &dyn Snapshot,
    version_key: &[u8],
    tombstone: &ObjectRow,
) -> Result<bool, StoreError> {
    let row_key = parse_current_key(version_key)?;
    row_matches(snapshot, &row_key, |row| {
        let kept = row.to_version_row(&row_key, true);
        kept.is_some_and(|(key, kept)| {
            key == version_key && kept.write_order() < tombstone.write_order()
        })
    })
}

/// Whether the object row beside a version's row still has this version.
pub(super) fn is_current(
    snapshot: &dyn Snapshot,
    version_key: &[u8],
    version: &ObjectRow,
) -> Result<bool, StoreError> {
    let row_key = parse_current_key(version_key)?;
    row_matches(snapshot, &row_key, |row| row.version == version.version)
}

/// Whether a null version that has lost its place lives on under its ID; see
/// [`version_row_of_replaced`].
pub(super) fn is_kept_under_id(
    snapshot: &dyn Snapshot,
    row_key: &[u8],
    row: &ObjectRow,
) -> Result<bool, StoreError> {
    if !key::is_version(row_key) || !row_key.ends_with(&key::NULL_VERSION) {
        return Ok(false);
    }
    let current = parse_current_key(row_key)?;
    row_matches(snapshot, &key::version(&current, Some(row.version)), |kept| {
        kept.version == row.version
    })
}

/// Whether the payload of a row also belongs to another one: the object row, or the row that keeps
/// its version.
pub(super) fn is_payload_shared(
    snapshot: &dyn Snapshot,
    row_key: &[u8],
    row: &ObjectRow,
) -> Result<bool, StoreError> {
    if key::is_version(row_key) {
        return is_current(snapshot, row_key, row);
    }
    let Some((version_key, _)) = row.to_version_row(row_key, true) else { return Ok(false) };
    row_matches(snapshot, &version_key, |kept| kept.version == row.version)
}

/// The key of the current row, given that of a version.
fn parse_current_key(version_key: &[u8]) -> Result<Vec<u8>, StoreError> {
    key::current_of_version(version_key).ok_or_else(|| short_key_error(Table::Object, version_key))
}
