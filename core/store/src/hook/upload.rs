//! The hooks of multipart uploads and their parts.

use mews_base::id::{BucketId, Position, VersionId};

use super::{parse_bucket_id, queue_collection, short_key_error};
use crate::{
    Snapshot, StoreError, Stored, Table,
    apply::BatchApplier,
    counters::CounterChange,
    read::{parse_position, read_sound},
    table::{
        self, key,
        merge::Merged,
        queue::QueueItem,
        upload::{OpenUploadRow, PartRow, UploadRow},
    },
    weight::{self, weigh_upload},
};

pub(crate) fn parse_upload_key(row_key: &[u8]) -> Result<(Position, VersionId), StoreError> {
    let parts =
        key::parse_key_and_id(row_key).ok_or_else(|| short_key_error(Table::Upload, row_key))?;
    Ok((parse_position(Table::Upload, row_key)?, parts.1))
}

pub(crate) fn on_upload_merged(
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

pub(crate) fn count_upload(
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
pub(crate) fn on_upload_removed(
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
pub(crate) fn start_counting_parts(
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

/// Subtracts the parts of an upload from its bucket's counter: they now belong to an object, or
/// their data is being dropped. Reads at most 10,000 rows.
pub(super) fn stop_counting_parts(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
) -> Result<(), StoreError> {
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

/// The bucket whose counter includes the parts of this upload, given the key of the upload's
/// intent.
pub(crate) fn find_upload_bucket(
    snapshot: &dyn Snapshot,
    upload: &[u8],
) -> Result<Option<BucketId>, StoreError> {
    // The repair of counters rebuilds a damaged row.
    Ok(read_sound::<OpenUploadRow>(snapshot, Table::OpenUpload, upload)?.map(|row| row.bucket))
}

/// The total size and weight of an upload's parts on this node.
pub(crate) fn measure_parts(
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
pub(crate) fn on_part_removed(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    value: &Stored,
) -> Result<(), StoreError> {
    let size = part_size(value.as_slice())?;
    count_part_bytes(applier, row_key, -i128::from(size), -1)
}

/// Drops the blocks of the earlier upload of the same part.
pub(crate) fn on_part_merged(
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
