//! Recomputes counters and fingerprints from the rows of one snapshot, and returns the differences.
//!
//! A difference stays right while rows change, because every change adds to the current count. So
//! it can be applied later, in a transaction of its own.

use std::collections::BTreeMap;

use mews_base::{
    id::{BucketId, Hash, Position},
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

use super::{
    Batch, COUNTER_REPAIR_KEY, Op, RECOUNT_DUE_KEY, Snapshot, StoreError, Stored, Table, Writer,
    apply::{BatchApplier, DeletionDelays, apply_batch},
    counters::CounterChange,
    digest::{
        FULL_COPY_TABLES, Fingerprint, RowHash, SHARDED_TABLES, fingerprint_key,
        fingerprint_position,
    },
    hook::{self, change_refcount},
    read::{read_count, read_sound},
    weight::{weigh_object, weigh_upload},
};
use crate::table::{
    self, CounterRow,
    access::BucketRow,
    block::{BlockCountRow, BlockRefRow},
    key,
    object::ObjectRow,
    queue::QueueItem,
    upload::UploadRow,
};

/// Which counts to check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecountQuery {
    /// The references of the first `limit` blocks in [`Table::BlockRef`] and [`Table::BlockCount`]
    /// from this key on.
    Blocks {
        #[serde(with = "serde_bytes")]
        from: Vec<u8>,
        limit: usize,
    },
    /// The objects and uploads of a bucket, in its shards below this number.
    Bucket { bucket: BucketId, shards: u16 },
    /// The fingerprints of all tables at one position.
    Position(Position),
}

/// A difference to add to a wrong count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Correction {
    Bucket {
        bucket: BucketId,
        objects: i64,
        bytes: i128,
        uploads: i64,
        #[serde(default)]
        parts: i128,
        #[serde(default)]
        versions: i64,
        #[serde(default)]
        metadata: i64,
    },
    /// An open upload whose parts are not counted.
    Upload {
        /// The key of its row.
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
    },
    Block {
        block: Hash,
        /// Live references.
        refs: i64,
    },
    Fingerprint {
        table: Table,
        position: Position,
        by: Fingerprint,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecountResult {
    pub corrections: Vec<Correction>,
    /// The number of counts checked.
    pub counts: u64,
    /// For blocks and positions: the key at which the next ones begin, if there are any.
    pub next: Option<Vec<u8>>,
}

pub fn run_recount(
    question: &RecountQuery,
    snapshot: &dyn Snapshot,
) -> Result<RecountResult, StoreError> {
    match question {
        RecountQuery::Blocks { from, limit } => recount_blocks(snapshot, from, *limit),
        RecountQuery::Bucket { bucket, shards } => recount_bucket(snapshot, *bucket, *shards),
        RecountQuery::Position(at) => recount_fingerprints(snapshot, *at),
    }
}

/// Whether a repair of counters is due or running, so that counts may be wrong.
pub(super) fn is_pending(snapshot: &dyn Snapshot) -> Result<bool, StoreError> {
    Ok(snapshot.get(Table::Meta, RECOUNT_DUE_KEY)?.is_some()
        || snapshot.get(Table::Meta, COUNTER_REPAIR_KEY)?.is_some())
}

/// The live references of a block. A damaged reference may be live.
pub(super) fn count_references(snapshot: &dyn Snapshot, block: Hash) -> Result<u64, StoreError> {
    let mut refs = 0;
    let until = key::after_prefix(&block.0);
    let mut cursor = snapshot.cursor(Table::BlockRef, &block.0, until.as_deref())?;
    while cursor.advance()? {
        let is_live = cursor.value().is_damaged()
            || table::decode::<BlockRefRow>(Table::BlockRef, cursor.value())?.is_live();
        refs += u64::from(is_live);
    }
    Ok(refs)
}

pub(super) fn signed_difference(actual: u64, stored: u64) -> i64 {
    // Both count rows of one disk.
    i64::try_from(i128::from(actual) - i128::from(stored)).expect("less than 2 to the 63rd rows")
}

fn recount_blocks(
    snapshot: &dyn Snapshot,
    from: &[u8],
    limit: usize,
) -> Result<RecountResult, StoreError> {
    let mut actual: BTreeMap<Hash, u64> = BTreeMap::new();
    let block_of = |table, row_key: &[u8]| {
        let short = || StoreError::Damaged { table, reason: "key too short".to_owned() };
        key::block_of(row_key).ok_or_else(short)
    };
    // Collect the blocks of both tables, in order.
    for table in [Table::BlockRef, Table::BlockCount] {
        let mut from = from.to_vec();
        let mut blocks = 0;
        while blocks < limit {
            let mut cursor = snapshot.cursor(table, &from, None)?;
            if !cursor.advance()? {
                break;
            }
            let block = block_of(table, cursor.key())?;
            actual.insert(block, 0);
            blocks += 1;
            match key::after_prefix(&block.0) {
                Some(next) => from = next,
                None => break,
            }
        }
    }
    let mut result = RecountResult::default();
    if actual.len() > limit {
        let first_left = actual.keys().nth(limit).copied().expect("there are more");
        actual.split_off(&first_left);
    }
    if actual.len() == limit {
        let last = actual.keys().next_back().expect("the limit is not zero");
        result.next = key::after_prefix(&last.0);
    }
    for block in actual.into_keys() {
        let refs = count_references(snapshot, block)?;
        let stored: Option<BlockCountRow> =
            read_count(snapshot, Table::BlockCount, &key::block_count(block))?;
        let stored = stored.map(|row| row.refs);
        result.counts += 1;
        if stored != Some(refs) {
            let stored = stored.unwrap_or_default();
            let refs = signed_difference(refs, stored);
            result.corrections.push(Correction::Block { block, refs });
        }
    }
    Ok(result)
}

fn recount_bucket(
    snapshot: &dyn Snapshot,
    bucket: BucketId,
    shards: u16,
) -> Result<RecountResult, StoreError> {
    let mut actual = CounterRow::default();
    let mut result = RecountResult { counts: 1, ..RecountResult::default() };
    for shard in (0..shards).flat_map(|shard| [shard, shard | Position::VERSIONS_FLAG]) {
        let prefix = key::shard_prefix(bucket, shard);
        let until = key::after_prefix(&prefix);
        let mut cursor = snapshot.cursor(Table::Object, &prefix, until.as_deref())?;
        while cursor.advance()? {
            if cursor.value().is_damaged() {
                // It may be live: the bucket must not look empty.
                actual.objects += 1;
                continue;
            }
            let row: ObjectRow = table::decode(Table::Object, cursor.value())?;
            let (objects, bytes, versions) = hook::counter_contribution(cursor.key(), Some(&row));
            actual.objects = actual.objects.saturating_add_signed(objects);
            actual.bytes = actual.bytes.saturating_add(u64::try_from(bytes).unwrap_or_default());
            actual.versions = actual.versions.saturating_add_signed(versions);
            actual.metadata += weigh_object(cursor.key(), &row).unsigned_abs();
        }
        let mut cursor = snapshot.cursor(Table::Upload, &prefix, until.as_deref())?;
        while cursor.advance()? {
            if cursor.value().is_damaged() {
                actual.uploads += 1;
            } else if let row @ UploadRow::Open(_) = table::decode(Table::Upload, cursor.value())? {
                actual.metadata += weigh_upload(cursor.key(), &row).unsigned_abs();
                actual.uploads += 1;
                let (position, upload) = hook::parse_upload_key(cursor.key())?;
                let upload = key::intent(position, upload);
                if hook::find_upload_bucket(snapshot, &upload)?.is_some() {
                    let (size, metadata) = hook::measure_parts(snapshot, &upload)?;
                    actual.metadata += metadata.unsigned_abs();
                    actual.parts = actual.parts.saturating_add(size);
                } else {
                    result.corrections.push(Correction::Upload { key: cursor.key().to_vec() });
                }
            }
        }
    }
    let stored: Option<CounterRow> = read_count(snapshot, Table::Counter, &bucket.0)?;
    if stored != Some(actual) {
        let stored = stored.unwrap_or_default();
        result.corrections.push(Correction::Bucket {
            bucket,
            objects: signed_difference(actual.objects, stored.objects),
            bytes: i128::from(actual.bytes) - i128::from(stored.bytes),
            uploads: signed_difference(actual.uploads, stored.uploads),
            parts: i128::from(actual.parts) - i128::from(stored.parts),
            versions: signed_difference(actual.versions, stored.versions),
            metadata: signed_difference(actual.metadata, stored.metadata),
        });
    }
    Ok(result)
}

/// Counts the parts of all open uploads, which format 1 did not.
pub(super) fn count_open_uploads(
    writer: &mut dyn Writer,
    delays: &DeletionDelays,
) -> Result<(), StoreError> {
    let mut open = Vec::new();
    let mut cursor = writer.cursor(Table::Upload, &[], None)?;
    while cursor.advance()? {
        if !cursor.value().is_damaged()
            && table::decode::<UploadRow>(Table::Upload, cursor.value())?.is_open()
        {
            open.push(Op::Correct(Correction::Upload { key: cursor.key().to_vec() }));
        }
    }
    drop(cursor);
    // The corrections do not depend on the time.
    apply_batch(&Batch::new(Timestamp(0), open), writer, delays).map(drop)
}

/// Weighs the metadata of all buckets, which formats before 4 did not.
pub(super) fn weigh_buckets(writer: &mut dyn Writer) -> Result<(), StoreError> {
    let mut buckets = Vec::new();
    let mut cursor = writer.cursor(Table::Counter, &[], None)?;
    while cursor.advance()? {
        buckets.extend(BucketId::from_slice(cursor.key()));
    }
    drop(cursor);
    for bucket in buckets {
        let row = read_sound::<BucketRow>(writer, Table::Bucket, &bucket.0)?;
        let counter = read_sound::<CounterRow>(writer, Table::Counter, &bucket.0)?;
        let (Some(row), Some(mut counter)) = (row, counter) else { continue };
        let shards = row.all_shards().last().map_or(0, |last| last + 1);
        if let Some(Correction::Bucket { metadata, .. }) =
            recount_bucket(writer, bucket, shards)?.corrections.pop()
        {
            counter.metadata = counter.metadata.saturating_add_signed(metadata);
            writer.put(Table::Counter, &bucket.0, &table::encode(&counter))?;
        }
    }
    Ok(())
}

fn recount_fingerprints(
    snapshot: &dyn Snapshot,
    at: Position,
) -> Result<RecountResult, StoreError> {
    let mut result = RecountResult::default();
    let (first, until) = key::position_range(at);
    // Fingerprints of full-copy tables are at position 0.
    let full_copy = FULL_COPY_TABLES.into_iter().filter(|_| at == Position(0));
    for table in SHARDED_TABLES.into_iter().chain(full_copy) {
        let (from, until) = if SHARDED_TABLES.contains(&table) {
            (&first[..], until.as_deref())
        } else {
            (&[][..], None)
        };
        let mut actual = Fingerprint::default();
        let mut damaged = false;
        let mut cursor = snapshot.cursor(table, from, until)?;
        while cursor.advance()? {
            damaged |= cursor.value().is_damaged();
            actual.add(RowHash::of(cursor.key(), cursor.value()));
        }
        if damaged {
            // The stored fingerprint has the row's sound value, which the repair restores.
            continue;
        }
        let stored: Option<Fingerprint> =
            read_count(snapshot, Table::Fingerprint, &fingerprint_key(table, at))?;
        result.counts += 1;
        if stored != Some(actual) {
            let by = actual.minus(stored.unwrap_or_default());
            debug_assert_eq!(
                stored.unwrap_or_default().plus(by),
                actual,
                "one correction suffices"
            );
            result.corrections.push(Correction::Fingerprint { table, position: at, by });
        }
    }
    result.next = find_next_position(snapshot, at)?.map(|next| key::position_range(next).0);
    Ok(result)
}

/// The next position with a row or a fingerprint. In a small store, most have neither.
fn find_next_position(
    snapshot: &dyn Snapshot,
    after: Position,
) -> Result<Option<Position>, StoreError> {
    let Some(first) = after.0.checked_add(1).map(Position) else { return Ok(None) };
    let mut next: Option<Position> = None;
    for table in SHARDED_TABLES {
        for (table, prefix) in [(table, &[][..]), (Table::Fingerprint, &[u8::from(table)])] {
            let from = [prefix, &first.0.to_be_bytes()].concat();
            let mut cursor = snapshot.cursor(table, &from, None)?;
            if cursor.advance()?
                && let Some(rest) = cursor.key().strip_prefix(prefix)
            {
                // A damaged key may be too short, or out of order.
                let found = key::position_of(rest).unwrap_or(first).max(first);
                next = Some(next.map_or(found, |next| next.min(found)));
            }
            if next == Some(first) {
                return Ok(next);
            }
        }
    }
    Ok(next)
}

/// Removes the row of a count if it is damaged. Its correction then starts at zero.
fn discard_damaged(
    applier: &mut BatchApplier<'_>,
    table: Table,
    row_key: &[u8],
) -> Result<(), StoreError> {
    match applier.writer.get(table, row_key)? {
        Some(Stored::Damaged) => applier.writer.delete(table, row_key),
        Some(Stored::Sound(_)) | None => Ok(()),
    }
}

pub(super) fn apply_correction(
    applier: &mut BatchApplier<'_>,
    correction: &Correction,
) -> Result<(), StoreError> {
    match correction {
        &Correction::Bucket { bucket, objects, bytes, uploads, parts, versions, metadata } => {
            discard_damaged(applier, Table::Counter, &bucket.0)?;
            let change = CounterChange { objects, bytes, uploads, parts, versions, metadata };
            applier.change_counters(bucket, change)
        }
        Correction::Upload { key } => {
            // The upload may have been closed since.
            let row = read_sound::<UploadRow>(applier.writer, Table::Upload, key)?;
            if row.is_some_and(|row| row.is_open()) {
                hook::start_counting_parts(applier, key)?;
            }
            Ok(())
        }
        Correction::Block { block, refs } => correct_block(applier, *block, *refs),
        Correction::Fingerprint { table, position, by } => {
            if fingerprint_position(*table, &position.0.to_be_bytes())? != Some(*position) {
                let reason = "rows of this kind have no fingerprint there".to_owned();
                return Err(StoreError::Damaged { table: *table, reason });
            }
            let key = fingerprint_key(*table, *position);
            discard_damaged(applier, Table::Fingerprint, &key)?;
            let stored = read_count::<Fingerprint>(applier.writer, Table::Fingerprint, &key)?;
            applier.write_count(Table::Fingerprint, &key, &stored.unwrap_or_default().plus(*by))
        }
    }
}

fn correct_block(
    applier: &mut BatchApplier<'_>,
    block: Hash,
    delta: i64,
) -> Result<(), StoreError> {
    discard_damaged(applier, Table::BlockCount, &key::block_count(block))?;
    match change_refcount(applier, block, delta, None)? {
        0 => Ok(()),
        _ => applier.enqueue(applier.at, &QueueItem::Fetch { block }),
    }
}
