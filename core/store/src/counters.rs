//! Changes of counts. A count is derived from rows, so a wrong one refuses no change: it stops at
//! zero, and is recounted.

use mews_base::id::BucketId;

use crate::{
    RECOUNT_DUE_KEY, StoreError, Table,
    apply::BatchApplier,
    read::read_count,
    table::{self, CounterRow},
};

/// The differences to add to the fields of a [`CounterRow`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct CounterChange {
    pub objects: i64,
    pub bytes: i128,
    pub uploads: i64,
    pub parts: i128,
    pub versions: i64,
    pub metadata: i64,
}

impl BatchApplier<'_> {
    /// Makes the repair job launch a repair of counters.
    pub(super) fn request_recount(&mut self) -> Result<(), StoreError> {
        self.writer.put(Table::Meta, RECOUNT_DUE_KEY, &table::encode(&()))
    }

    /// Adds to a count. A sum out of range proves the count wrong.
    pub(super) fn add_to_count(&mut self, count: u64, delta: i128) -> Result<u64, StoreError> {
        let sum = i128::from(count).saturating_add(delta);
        if let Ok(sum) = u64::try_from(sum) {
            return Ok(sum);
        }
        self.request_recount()?;
        Ok(if sum < 0 { 0 } else { u64::MAX })
    }

    /// Changes a bucket's counters. Deletes the row if all are zero.
    pub(super) fn change_counters(
        &mut self,
        bucket: BucketId,
        change: CounterChange,
    ) -> Result<(), StoreError> {
        if change == CounterChange::default() {
            return Ok(());
        }
        let Some(row) = read_count::<CounterRow>(self.writer, Table::Counter, &bucket.0)? else {
            return self.request_recount();
        };
        let row = CounterRow {
            objects: self.add_to_count(row.objects, change.objects.into())?,
            bytes: self.add_to_count(row.bytes, change.bytes)?,
            uploads: self.add_to_count(row.uploads, change.uploads.into())?,
            parts: self.add_to_count(row.parts, change.parts)?,
            versions: self.add_to_count(row.versions, change.versions.into())?,
            metadata: self.add_to_count(row.metadata, change.metadata.into())?,
        };
        self.write_count(Table::Counter, &bucket.0, &row)
    }

    /// Changes the bytes and the weight counted for parts of a bucket's open uploads.
    pub(super) fn add_part_bytes(
        &mut self,
        bucket: BucketId,
        parts: i128,
        metadata: i64,
    ) -> Result<(), StoreError> {
        self.change_counters(bucket, CounterChange { parts, metadata, ..CounterChange::default() })
    }
}
