//! The hooks of references to blocks.

use mews_base::id::{Hash, VersionId};

use super::{queue_collection, short_key_error};
use crate::{
    StoreError, Table,
    apply::BatchApplier,
    kept,
    read::read_count,
    snapshots::read_epoch,
    table::{
        self,
        block::{BlockCountRow, BlockRefRow},
        key,
        merge::Merged,
        queue::QueueItem,
    },
};

/// Counts the block's live references. Runs after a reference was merged, and before one is removed
/// (`after` is then `None`).
pub(crate) fn on_block_ref_changed(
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
    let is_file_late = before == Some(BlockRefRow::Dropped) && applier.stored_block == Some(block);
    if is_file_late && applier.writer.get(Table::BlockCount, &key::block_count(block))?.is_none() {
        // The drop of an aborted upload has overtaken this block. Without a count, the file would
        // stay as an orphan.
        return change_refcount(applier, block, 0, Some(data)).map(drop);
    }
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

/// Changes a block's reference count, and returns the new one. At zero, the block is queued to be
/// reaped. `data` has gained or lost the reference; a recount knows none.
pub(crate) fn change_refcount(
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

/// Runs after a reference was merged. A dropped one is kept as a tombstone until every replica has
/// it.
pub(crate) fn collect_dropped_ref(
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
