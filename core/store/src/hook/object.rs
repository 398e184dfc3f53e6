//! The hooks of object rows and version rows.

use std::cmp::Ordering;

use mews_base::id::{Position, VersionId};

use super::{parse_bucket_id, queue_collection};
use crate::{
    StoreError, Superseded, Table,
    apply::BatchApplier,
    counters::CounterChange,
    kept,
    read::{parse_position, read_payload},
    table::{
        self, key,
        merge::Merged,
        object::{Content, Meta, ObjectRow},
        queue::QueueItem,
    },
    trash::{self, hook::Payload},
    versions::{
        is_current, is_hidden_by_promotion, is_kept_under_id, is_payload_shared, is_stored,
        needs_promotion, promote_remaining_null, queue_promotion, replace_deleted_arrival,
        reveal_late_version, version_row_of_loser, version_row_of_replaced,
    },
    weight::weigh_object,
};

/// The objects, bytes and versions that a row adds to its bucket's counters.
pub(crate) fn counter_contribution(row_key: &[u8], row: Option<&ObjectRow>) -> (i64, i128, i64) {
    let Some(row) = row.filter(|row| row.content != Content::Deleted) else { return (0, 0, 0) };
    let size = row.content.meta().map_or(0, |meta| i128::from(meta.size));
    if key::is_version(row_key) {
        (0, size, 1)
    } else {
        // The bytes of a version with a slot are counted there.
        (1, if row.slot.is_some() { 0 } else { size }, 0)
    }
}

pub(crate) fn count_object(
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

pub(crate) fn on_object_merged(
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
        // Its tags may have changed, or a null version from before versioning gets a row of its
        // own.
        count_object(applier, row_key, before.as_ref(), Some(after))?;
        if let (Content::Deleted, Some(tombstone)) = (&after.content, bytes_to_write) {
            // Concurrent tagging has changed the tombstone's bytes, and collection needs an exact
            // match.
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
        if before.is_none() && key::is_version(row_key) {
            reveal_late_version(applier, row_key, after)?;
        }
        replace_deleted_arrival(applier, row_key, after)?;
        count_object(applier, row_key, before.as_ref(), Some(after))?;
        if let Some(before) = before.as_ref().filter(|_| !key::is_version(row_key)) {
            kept::keep_object(applier.writer, (position, row_key), before, after)?;
        }
    }
    let Some(before) = before else { return Ok(()) };
    trash::hook::keep_former_attrs(applier, row_key, before, after)?;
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
    // If a promotion hides a newer version, queue another one to make that version current. A
    // promotion that has just won has usually replaced a deleted version, which needs none. But one
    // from the other side of a fork may replace a version that still exists.
    if let Some((version_key, version)) = &kept
        && is_hidden_by_promotion(version, after)
        && (before.write_order() > incoming.write_order()
            || is_stored(&*applier.writer, version_key)?)
    {
        queue_promotion(applier, version_key)?;
    }
    let payload = if kept.is_some() { Payload::Live } else { Payload::Dropped(inline) };
    trash::hook::keep_loser(applier, row_key, loser, after, payload)?;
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

/// Records which of two versions of an object has replaced the other, for the writer of the older
/// one.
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
pub(crate) fn on_object_removed(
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

/// Drops the data of the losing row, unless the winner has the same data. Blocks and parts stay
/// listed for as long as an unreferenced block stays on disk: a GET that has read the losing row
/// continues to read their lists, page by page.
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

#[cfg(test)]
#[path = "../versions_tests.rs"]
mod tests;
