//! Hooks run in the transaction that changes a row. They maintain counters and payload rows, and
//! queue jobs.

mod block;
mod object;
mod upload;

use mews_base::id::BucketId;

pub(super) use self::{
    block::{change_refcount, collect_dropped_ref, on_block_ref_changed},
    object::{count_object, counter_contribution, on_object_merged, on_object_removed},
    upload::{
        count_upload, find_upload_bucket, measure_parts, on_part_merged, on_part_removed,
        on_upload_merged, on_upload_removed, parse_upload_key, start_counting_parts,
    },
};
use crate::{
    StoreError, Table,
    apply::BatchApplier,
    digest::SHARDED_TABLES,
    read::parse_position,
    table::{
        self, key,
        merge::Merged,
        object::{Content, ObjectRow},
        queue::QueueItem,
        upload::{IntentRow, UploadRow},
    },
    tombstone::is_tombstone,
    versions::is_payload_shared,
};

pub(super) fn short_key_error(table: Table, row_key: &[u8]) -> StoreError {
    StoreError::Damaged { table, reason: format!("key {} is too short", hex::encode(row_key)) }
}

/// The bucket in a key that begins with an index shard's prefix.
fn parse_bucket_id(table: Table, row_key: &[u8]) -> Result<BucketId, StoreError> {
    key::bucket_of(row_key).ok_or_else(|| short_key_error(table, row_key))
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
    if [Table::Inline, Table::Queue].contains(&table) {
        // The repair of tables has misread the row.
        return Ok(());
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
            upload::stop_counting_parts(applier, row_key)?;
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
