//! Hooks run in the transaction that changes a row. They maintain counters and payload rows, and queue jobs.

use std::cmp::Ordering;

use mews_base::id::{BucketId, Hash, Position, VersionId};

use super::{
    Snapshot, StoreError, Stored, Superseded, Table,
    apply::BatchApplier,
    counters::CounterChange,
    digest::{SHARDED_TABLES, is_tombstone},
    kept,
    read::{parse_position, read_count, read_payload, read_sound},
    snapshots::read_epoch,
    versions::{
        is_current, is_kept_under_id, is_payload_shared, needs_promotion, promote_remaining_null,
        queue_promotion, version_row_of_loser, version_row_of_replaced,
    },
    weight::{self, weigh_object, weigh_upload},
};
use crate::table::{
    self,
    block::{BlockCountRow, BlockRefRow},
    key,
    merge::Merged,
    object::{Content, Meta, ObjectRow},
    queue::QueueItem,
    upload::{IntentRow, OpenUploadRow, PartRow, UploadRow},
};

pub(super) fn short_key_error(table: Table, row_key: &[u8]) -> StoreError {
    StoreError::Damaged { table, reason: format!("key {} is too short", hex::encode(row_key)) }
}

/// The bucket in a key that begins with an index shard's prefix.
fn parse_bucket_id(table: Table, row_key: &[u8]) -> Result<BucketId, StoreError> {
    key::bucket_of(row_key).ok_or_else(|| short_key_error(table, row_key))
}

/// The objects, bytes and versions that a row adds to its bucket's counters.
pub(super) fn counter_contribution(row_key: &[u8], row: Option<&ObjectRow>) -> (i64, i128, i64) {
    let Some(row) = row.filter(|row| row.content != Content::Deleted) else { return (0, 0, 0) };
    let size = row.content.meta().map_or(0, |meta| i128::from(meta.size));
    if key::is_version(row_key) {
        (0, size, 1)
    } else {
        // The bytes of a version with a slot are counted there.
        (1, if row.slot.is_some() { 0 } else { size }, 0)
    }
}

pub(super) fn count_object(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    before: Option<&ObjectRow>,
    after: Option<&ObjectRow>,
) -> Result<(), StoreError> {
    if applier.replaces_damaged {
        return Ok(());
    }
    let (objects_before, bytes_before, versions_before) = counter_contribution(row_key, before);
    let (objects, bytes, versions) = counter_contribution(row_key, after);
    let bucket = parse_bucket_id(Table::Object, row_key)?;
    let weigh = |row: Option<&ObjectRow>| row.map_or(0, |row| weigh_object(row_key, row));
    let change = CounterChange {
        objects: objects - objects_before,
        bytes: bytes - bytes_before,
        versions: versions - versions_before,
        metadata: weigh(after) - weigh(before),
        ..CounterChange::default()
    };
    applier.change_counters(bucket, change)
}

pub(super) fn on_object_merged(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    merged: &Merged<ObjectRow>,
    inline: Option<&[u8]>,
) -> Result<(), StoreError> {
    let Merged { before, incoming, after, bytes_to_write } = merged;
    let position = parse_position(Table::Object, row_key)?;
    let is_counted = applier.replaces_damaged;
    debug_assert!(!is_counted || before.is_none(), "a damaged row takes no part in a merge");
    debug_assert!(
        before.iter().chain([incoming]).all(|row| row.write_order() <= after.write_order()),
        "the latest write wins"
    );
    let is_current = after.is_same_version(incoming);
    if !is_current || before.as_ref().is_some_and(|before| before.is_same_version(after)) {
        // The incoming row lost, or its hooks ran when it was first stored.
        if let (Content::Inline(meta), Some(payload), true) =
            (&incoming.content, inline, is_current)
        {
            restore_payload(applier, position, incoming.version, meta, payload)?;
        }
        // Its tags may have changed, or a null version from before versioning gets a row of its own.
        count_object(applier, row_key, before.as_ref(), Some(after))?;
        if let (Content::Deleted, Some(tombstone)) = (&after.content, bytes_to_write) {
            // Concurrent tagging has changed the tombstone's bytes, and collection needs an exact match.
            queue_collection(applier, Table::Object, row_key, tombstone)?;
        }
    } else {
        store_winner_payload(applier, row_key, position, merged, inline)?;
        if let (Content::Deleted, Some(tombstone)) = (&after.content, bytes_to_write) {
            queue_collection(applier, Table::Object, row_key, tombstone)?;
            if key::is_version(row_key)
                && needs_promotion(&*applier.writer, row_key, before.as_ref(), after)?
            {
                queue_promotion(applier, row_key)?;
            }
        }
        count_object(applier, row_key, before.as_ref(), Some(after))?;
        if let Some(before) = before.as_ref().filter(|_| !key::is_version(row_key)) {
            kept::keep_object(applier.writer, (position, row_key), before, after)?;
        }
    }
    let Some(before) = before else { return Ok(()) };
    let (loser, inline, kept) = match before.write_order().cmp(&incoming.write_order()) {
        Ordering::Equal => return Ok(()),
        // Its data may be gone, so it is kept only if every replica keeps it.
        Ordering::Greater => (incoming, inline, version_row_of_loser(row_key, incoming, after)),
        Ordering::Less => {
            (before, None, version_row_of_replaced(&*applier.writer, row_key, before, after)?)
        }
    };
    if !key::is_version(row_key) {
        record_replacement(applier, row_key, before, incoming);
    }
    match kept {
        Some((key, version)) => {
            applier.merge(Table::Object, &key, &table::encode(&version), inline)?
        }
        None => drop_content(applier, row_key, position, loser, Some(after))?,
    }
    promote_remaining_null(applier, row_key, after)?;
    // Merging a version row above may have overwritten the flag.
    applier.replaces_damaged = is_counted;
    Ok(())
}

/// Records which of two versions of an object has replaced the other, for the writer of the older one.
fn record_replacement(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    before: &ObjectRow,
    incoming: &ObjectRow,
) {
    if before.write_order() < incoming.write_order() {
        return applier.writer.replaced_versions().add(applier.at, row_key, before.version);
    }
    let op = applier.op_index;
    let by = before.stamp();
    let stood =
        applier.writer.replaced_versions().was_replaced(applier.at, row_key, incoming.version);
    applier.applied.superseded.push(Superseded { op, by, stood });
    applier.applied.superseded_by = applier.applied.superseded_by.max(Some(by));
}

fn store_winner_payload(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    position: Position,
    merged: &Merged<ObjectRow>,
    inline: Option<&[u8]>,
) -> Result<(), StoreError> {
    let row = &merged.after;
    match (&row.content, inline) {
        (Content::Inline(_), Some(payload)) => {
            applier.writer.put(Table::Inline, &key::inline(position, row.version), payload)
        }
        // The payload came with the object row. If it is damaged here, another replica may have it.
        (Content::Inline(_), None) if key::is_version(row_key) => Ok(()),
        (Content::Inline(_), None) => Err(StoreError::Damaged {
            table: Table::Object,
            reason: "an inline object came without its payload".to_owned(),
        }),
        (Content::Deleted | Content::Marker | Content::Blocks(..) | Content::Parts(..), None) => {
            Ok(())
        }
        (_, Some(_)) => Err(StoreError::Damaged {
            table: Table::Object,
            reason: "a payload came with an object that is not inline".to_owned(),
        }),
    }
}

/// Restores a payload that is missing or damaged.
fn restore_payload(
    applier: &mut BatchApplier<'_>,
    position: Position,
    version: VersionId,
    meta: &Meta,
    payload: &[u8],
) -> Result<(), StoreError> {
    match read_payload(&*applier.writer, position, version, meta.size) {
        Ok(_) => Ok(()),
        Err(StoreError::Damaged { .. }) => {
            applier.writer.put(Table::Inline, &key::inline(position, version), payload)
        }
        Err(error) => Err(error),
    }
}

/// Runs before an object row is removed, usually a collected tombstone.
pub(super) fn on_object_removed(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    row: &ObjectRow,
) -> Result<(), StoreError> {
    let position = parse_position(Table::Object, row_key)?;
    if key::is_version(row_key) || !is_payload_shared(&*applier.writer, row_key, row)? {
        drop_content(applier, row_key, position, row, None)?;
    }
    count_object(applier, row_key, Some(row), None)
}

/// Drops the data of the losing row, unless the winner has the same data. Blocks and parts stay listed for as long as
/// an unreferenced block stays on disk: a GET that has read the losing row continues to read their lists, page by page.
fn drop_content(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    position: Position,
    loser: &ObjectRow,
    winner: Option<&ObjectRow>,
) -> Result<(), StoreError> {
    debug_assert!(
        winner.is_none_or(|winner| loser.write_order() < winner.write_order()),
        "only an earlier write loses its data"
    );
    if winner.is_some_and(|winner| winner.version == loser.version) {
        // A conditional write that was completed under another ballot.
        return Ok(());
    }
    if key::is_version(row_key) && is_current(&*applier.writer, row_key, loser)? {
        // The data is dropped when another version replaces the object row.
        return Ok(());
    }
    if is_kept_under_id(&*applier.writer, row_key, loser)? {
        return Ok(());
    }
    let due = applier.at.after(applier.delays.block);
    match (&loser.content, winner.map(|row| &row.content)) {
        (Content::Deleted | Content::Marker, _) => Ok(()),
        (Content::Inline(_), _) => {
            applier.writer.delete(Table::Inline, &key::inline(position, loser.version))
        }
        (Content::Blocks(_, lost), Some(Content::Blocks(_, kept))) if lost.data == kept.data => {
            Ok(())
        }
        (Content::Parts(_, lost), Some(Content::Parts(_, kept))) if lost.upload == kept.upload => {
            Ok(())
        }
        (Content::Blocks(_, lost), _) => {
            let unless = Some(row_key.to_vec());
            applier.enqueue(due, &QueueItem::DropData { position, data: lost.data, unless })
        }
        (Content::Parts(_, lost), _) => {
            let unless = Some(row_key.to_vec());
            let upload = lost.upload;
            let aborted = None;
            applier.enqueue(due, &QueueItem::DropUpload { position, upload, unless, aborted })
        }
    }
}

pub(super) fn queue_collection(
    applier: &mut BatchApplier<'_>,
    table: Table,
    row_key: &[u8],
    tombstone: &[u8],
) -> Result<(), StoreError> {
    debug_assert_eq!(is_tombstone(table, tombstone), Ok(true), "only tombstones are collected");
    let due = applier.at.after(applier.delays.tombstone);
    let key = row_key.to_vec();
    let value = tombstone.to_vec();
    applier.enqueue(due, &QueueItem::Collect { table: u8::from(table), key, value, since: None })
}

pub(super) fn parse_upload_key(row_key: &[u8]) -> Result<(Position, VersionId), StoreError> {
    let parts =
        key::parse_key_and_id(row_key).ok_or_else(|| short_key_error(Table::Upload, row_key))?;
    Ok((parse_position(Table::Upload, row_key)?, parts.1))
}

pub(super) fn on_upload_merged(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    merged: &Merged<UploadRow>,
) -> Result<(), StoreError> {
    let Merged { before, after, incoming: _, bytes_to_write } = merged;
    if before.as_ref() == Some(after) {
        return Ok(());
    }
    let (position, upload) = parse_upload_key(row_key)?;
    if after.is_open() {
        debug_assert!(before.as_ref().is_none_or(UploadRow::is_open), "an upload never reopens");
        start_counting_parts(applier, row_key)?;
    } else {
        stop_counting_parts(applier, row_key)?;
    }
    if let UploadRow::Closed { etag } = after {
        let job = match etag {
            Some(_) => QueueItem::TidyUpload { position, upload },
            None => drop_upload_job(row_key, position, upload),
        };
        applier.enqueue(applier.at, &job)?;
        let tombstone = bytes_to_write.as_ref().expect("a row that changed is written");
        queue_collection(applier, Table::Upload, row_key, tombstone)?;
    }
    count_upload(applier, row_key, before.as_ref(), Some(after))
}

pub(super) fn count_upload(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    before: Option<&UploadRow>,
    after: Option<&UploadRow>,
) -> Result<(), StoreError> {
    if applier.replaces_damaged {
        return Ok(());
    }
    let count = |row: Option<&UploadRow>| i64::from(row.is_some_and(UploadRow::is_open));
    let weigh = |row: Option<&UploadRow>| row.map_or(0, |row| weigh_upload(row_key, row));
    let uploads = count(after) - count(before);
    let metadata = weigh(after) - weigh(before);
    let change = CounterChange { uploads, metadata, ..CounterChange::default() };
    applier.change_counters(parse_bucket_id(Table::Upload, row_key)?, change)
}

fn drop_upload_job(row_key: &[u8], position: Position, upload: VersionId) -> QueueItem {
    let aborted = key::object_of_upload(row_key).map(|(object, _)| object);
    QueueItem::DropUpload { position, upload, unless: None, aborted }
}

/// Runs before an upload row is removed, usually one that was closed long ago.
pub(super) fn on_upload_removed(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    row: &UploadRow,
) -> Result<(), StoreError> {
    if !row.is_open() {
        return Ok(());
    }
    let (position, upload) = parse_upload_key(row_key)?;
    applier.enqueue(applier.at, &drop_upload_job(row_key, position, upload))?;
    stop_counting_parts(applier, row_key)?;
    count_upload(applier, row_key, Some(row), None)
}

/// Adds the parts of an upload to its bucket's counter, now and as they arrive.
pub(super) fn start_counting_parts(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
) -> Result<(), StoreError> {
    let (position, upload) = parse_upload_key(row_key)?;
    let key = key::intent(position, upload);
    if find_upload_bucket(&*applier.writer, &key)?.is_some() {
        return Ok(());
    }
    let bucket = parse_bucket_id(Table::Upload, row_key)?;
    applier.writer.put(Table::OpenUpload, &key, &table::encode(&OpenUploadRow { bucket }))?;
    let (size, metadata) = measure_parts(&*applier.writer, &key)?;
    applier.add_part_bytes(bucket, size.into(), metadata)
}

/// Subtracts the parts of an upload from its bucket's counter: they now belong to an object, or their data is being
/// dropped. Reads at most 10,000 rows.
fn stop_counting_parts(applier: &mut BatchApplier<'_>, row_key: &[u8]) -> Result<(), StoreError> {
    let (position, upload) = parse_upload_key(row_key)?;
    let key = key::intent(position, upload);
    let bucket = find_upload_bucket(&*applier.writer, &key)?;
    applier.writer.delete(Table::OpenUpload, &key)?;
    match bucket {
        Some(bucket) => {
            let (size, metadata) = measure_parts(&*applier.writer, &key)?;
            applier.add_part_bytes(bucket, -i128::from(size), -metadata)
        }
        None => Ok(()),
    }
}

/// The bucket whose counter includes the parts of this upload, given the key of the upload's intent.
pub(super) fn find_upload_bucket(
    snapshot: &dyn Snapshot,
    upload: &[u8],
) -> Result<Option<BucketId>, StoreError> {
    // The repair of counters rebuilds a damaged row.
    Ok(read_sound::<OpenUploadRow>(snapshot, Table::OpenUpload, upload)?.map(|row| row.bucket))
}

/// The total size and weight of an upload's parts on this node.
pub(super) fn measure_parts(
    snapshot: &dyn Snapshot,
    upload: &[u8],
) -> Result<(u64, i64), StoreError> {
    let until = key::after_prefix(upload);
    let mut cursor = snapshot.cursor(Table::Part, upload, until.as_deref())?;
    let mut size = 0_u64;
    let mut metadata = 0;
    while cursor.advance()? {
        size = size.saturating_add(part_size(cursor.value())?);
        metadata += i64::from(weight::ROW);
    }
    Ok((size, metadata))
}

fn part_size(value: Stored<&[u8]>) -> Result<u64, StoreError> {
    if value.is_damaged() {
        return Ok(0);
    }
    table::decode::<PartRow>(Table::Part, value).map(|row| row.size)
}

fn count_part_bytes(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    delta: i128,
    rows: i64,
) -> Result<(), StoreError> {
    let upload = key::intent_of(row_key).ok_or_else(|| short_key_error(Table::Part, row_key))?;
    match find_upload_bucket(&*applier.writer, upload)? {
        Some(bucket) => applier.add_part_bytes(bucket, delta, rows * i64::from(weight::ROW)),
        None => Ok(()),
    }
}

/// Runs before a part row is removed.
pub(super) fn on_part_removed(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    value: &Stored,
) -> Result<(), StoreError> {
    let size = part_size(value.as_slice())?;
    count_part_bytes(applier, row_key, -i128::from(size), -1)
}

/// Drops the blocks of the earlier upload of the same part.
pub(super) fn on_part_merged(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    merged: &Merged<PartRow>,
) -> Result<(), StoreError> {
    if !applier.replaces_damaged {
        let size = |row: &PartRow| i128::from(row.size);
        let size_before = merged.before.as_ref().map_or(0, size);
        let rows = i64::from(merged.before.is_none());
        count_part_bytes(applier, row_key, size(&merged.after) - size_before, rows)?;
    }
    let Some(before) = &merged.before else { return Ok(()) };
    let position = parse_position(Table::Part, row_key)?;
    let upload = key::data_of(row_key).ok_or_else(|| short_key_error(Table::Part, row_key))?;
    let at = applier.at;
    for lost in [before.data, merged.incoming.data] {
        if lost != merged.after.data {
            applier
                .enqueue(at, &QueueItem::DropPart { position, upload, data: lost, since: None })?;
        }
    }
    Ok(())
}

pub(super) fn on_intent_merged(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    merged: &Merged<IntentRow>,
) -> Result<(), StoreError> {
    let Some(written) = &merged.bytes_to_write else { return Ok(()) };
    debug_assert!(
        merged.before != Some(IntentRow::Dropped) || merged.after == IntentRow::Dropped,
        "dropped data stays dropped"
    );
    match merged.after {
        IntentRow::Writing { .. } | IntentRow::Abandoned => Ok(()),
        IntentRow::Done => queue_collection(applier, Table::Intent, row_key, written),
        IntentRow::Dropped => {
            let (position, data) = key::parse_intent(row_key)
                .ok_or_else(|| short_key_error(Table::Intent, row_key))?;
            applier.enqueue(applier.at, &QueueItem::DropData { position, data, unless: None })?;
            queue_collection(applier, Table::Intent, row_key, written)
        }
    }
}

/// Counts the block's live references. Runs after a reference was merged, and before one is removed (`after` is then
/// `None`).
pub(super) fn on_block_ref_changed(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    before: Option<BlockRefRow>,
    after: Option<BlockRefRow>,
) -> Result<(), StoreError> {
    let (block, data) =
        key::parse_block_ref(row_key).ok_or_else(|| short_key_error(Table::BlockRef, row_key))?;
    let live = |row: Option<BlockRefRow>| i64::from(row.is_some_and(BlockRefRow::is_live));
    let change = live(after) - live(before);
    debug_assert!(change <= 0 || before.is_none(), "a dropped reference never revives");
    if change == 0 || applier.replaces_damaged {
        return Ok(());
    }
    let refs = change_refcount(applier, block, change, Some(data))?;
    if change > 0 && refs == 1 && applier.stored_block != Some(block) {
        // A new block whose file did not come with the reference: it may be missing on this node.
        applier.enqueue(applier.at, &QueueItem::Fetch { block })?;
    }
    Ok(())
}

/// Changes a block's reference count, and returns the new one. At zero, the block is queued to be reaped. `data`
/// has gained or lost the reference; a recount knows none.
pub(super) fn change_refcount(
    applier: &mut BatchApplier<'_>,
    block: Hash,
    delta: i64,
    data: Option<VersionId>,
) -> Result<u64, StoreError> {
    let key = key::block_count(block);
    let stored = read_count::<BlockCountRow>(applier.writer, Table::BlockCount, &key)?;
    let Some(stored) = stored else {
        // The count is unknown until the repair of counters: the block is kept.
        applier.request_recount()?;
        return Ok(u64::MAX);
    };
    let refs = applier.add_to_count(stored.refs, delta.into())?;
    let unreferenced_at = (refs == 0).then_some(applier.at);
    let is_new = stored == BlockCountRow::default();
    let first_epoch = if is_new { read_epoch(&*applier.writer)? } else { stored.first_epoch };
    let last_epoch = if refs == 0 { read_epoch(&*applier.writer)? } else { None };
    let last_data = match data {
        Some(VersionId([.., high, low])) if refs == 0 => Some(u16::from_be_bytes([high, low])),
        Some(_) | None => None,
    };
    let row = BlockCountRow { refs, unreferenced_at, first_epoch, last_epoch, last_data };
    applier.writer.put(Table::BlockCount, &key, &table::encode(&row))?;
    if refs == 0 {
        let due = applier.at.after(applier.delays.block);
        applier.enqueue(due, &QueueItem::Reap { block })?;
        kept::keep_block(applier.writer, block)?;
        if applier.writer.get(Table::BlockError, &key)?.is_some() {
            // A block without references is not missing.
            applier.writer.delete(Table::BlockError, &key)?;
        }
    }
    Ok(refs)
}

/// Removes a row that this node no longer holds, and subtracts it from the counters.
pub(super) fn forget_row(
    applier: &mut BatchApplier<'_>,
    table: Table,
    row_key: &[u8],
) -> Result<(), StoreError> {
    let Some(value) = applier.writer.get(table, row_key)? else { return Ok(()) };
    if value.is_damaged() {
        // Other nodes hold it now. What it added to the counters is unknown.
        applier.request_recount()?;
        return applier.writer.delete(table, row_key);
    }
    if !SHARDED_TABLES.contains(&table) {
        let reason = "only sharded rows are forgotten".to_owned();
        return Err(StoreError::Damaged { table, reason });
    }
    #[allow(clippy::wildcard_enum_match_arm, reason = "nothing is counted for the others")]
    match table {
        Table::Object => {
            let row: ObjectRow = table::decode(table, &value)?;
            if matches!(row.content, Content::Inline(_))
                && !is_payload_shared(&*applier.writer, row_key, &row)?
            {
                let position = parse_position(table, row_key)?;
                applier.writer.delete(Table::Inline, &key::inline(position, row.version))?;
            }
            count_object(applier, row_key, Some(&row), None)?;
        }
        Table::Upload => {
            let row: UploadRow = table::decode(table, &value)?;
            stop_counting_parts(applier, row_key)?;
            count_upload(applier, row_key, Some(&row), None)?;
        }
        Table::Part => on_part_removed(applier, row_key, &value)?,
        Table::BlockRef => {
            on_block_ref_changed(applier, row_key, Some(table::decode(table, &value)?), None)?
        }
        _ => {}
    }
    applier.delete_row(table, row_key)
}

/// Runs after a reference was merged. A dropped one is kept as a tombstone until every replica has it.
pub(super) fn collect_dropped_ref(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    merged: &Merged<BlockRefRow>,
) -> Result<(), StoreError> {
    match (merged.after, &merged.bytes_to_write) {
        (BlockRefRow::Dropped, Some(tombstone)) => {
            queue_collection(applier, Table::BlockRef, row_key, tombstone)
        }
        (BlockRefRow::Dropped, None) | (BlockRefRow::Live { .. }, _) => Ok(()),
    }
}

#[cfg(test)]
#[path = "versions_tests.rs"]
mod tests;
