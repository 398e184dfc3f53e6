//! Recomputes counters and fingerprints from the rows of one snapshot, and returns the differences.
//!
//! A difference stays right while rows change, because every change adds to the current count. So it can be applied
//! later, in a transaction of its own.

use std::collections::BTreeMap;

use mews_base::{
    id::{BucketId, Hash, Position},
    time::Timestamp,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    Batch, Op, Snapshot, StoreError, Table, Writer,
    apply::{Body, Delays, apply},
    digest::{FULL_COPY, Fingerprint, RowHash, SHARDED, counted_at, fingerprint_key},
    hook::{self, change_references},
    is_damaged,
};
use crate::table::{
    self, CounterRow,
    block::{BlockCountRow, BlockRefRow},
    key,
    object::ObjectRow,
    queue::QueueItem,
    upload::UploadRow,
};

/// Which counts to check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Recount {
    /// The references of the first `limit` blocks in [`Table::BlockRef`] and [`Table::BlockCount`] from this key on.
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
pub struct Recounted {
    pub corrections: Vec<Correction>,
    /// The number of counts checked.
    pub counts: u64,
    /// For blocks: where the next page begins, if there is one.
    pub next: Option<Vec<u8>>,
}

pub fn recount(question: &Recount, snapshot: &dyn Snapshot) -> Result<Recounted, StoreError> {
    match question {
        Recount::Blocks { from, limit } => blocks(snapshot, from, *limit),
        Recount::Bucket { bucket, shards } => self::bucket(snapshot, *bucket, *shards),
        Recount::Position(at) => position(snapshot, *at),
    }
}

fn difference(found: u64, counted: u64) -> i64 {
    // Both count rows of one disk.
    i64::try_from(i128::from(found) - i128::from(counted)).expect("less than 2 to the 63rd rows")
}

/// The stored count; the default if there is no row. `None` if the row is damaged and must be rebuilt.
fn counted<R: DeserializeOwned + Default>(
    snapshot: &dyn Snapshot,
    table: Table,
    row_key: &[u8],
) -> Result<Option<R>, StoreError> {
    match snapshot.get(table, row_key)? {
        Some(value) if is_damaged(table, &value) => Ok(None),
        Some(value) => table::decode(table, &value).map(Some),
        None => Ok(Some(R::default())),
    }
}

fn blocks(snapshot: &dyn Snapshot, from: &[u8], limit: usize) -> Result<Recounted, StoreError> {
    let mut found: BTreeMap<Hash, u64> = BTreeMap::new();
    let block_of = |table, row_key: &[u8]| {
        let block = row_key.get(..32).and_then(Hash::from_slice);
        let short = || StoreError::Damaged { table, reason: "key too short".to_owned() };
        block.ok_or_else(short)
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
            found.insert(block, 0);
            blocks += 1;
            match key::after_prefix(&block.0) {
                Some(next) => from = next,
                None => break,
            }
        }
    }
    let mut result = Recounted::default();
    if found.len() > limit {
        let first_left = found.keys().nth(limit).copied().expect("there are more");
        found.split_off(&first_left);
    }
    if found.len() == limit {
        let last = found.keys().next_back().expect("the limit is not zero");
        result.next = key::after_prefix(&last.0);
    }
    for block in found.into_keys() {
        let mut refs = 0;
        let until = key::after_prefix(&block.0);
        let mut cursor = snapshot.cursor(Table::BlockRef, &block.0, until.as_deref())?;
        while cursor.advance()? {
            // A damaged reference may be live.
            let live = is_damaged(Table::BlockRef, cursor.value())
                || table::decode::<BlockRefRow>(Table::BlockRef, cursor.value())?.is_live();
            refs += u64::from(live);
        }
        let counted: Option<BlockCountRow> =
            counted(snapshot, Table::BlockCount, &key::block_count(block))?;
        let counted = counted.map(|row| row.refs);
        result.counts += 1;
        if counted != Some(refs) {
            let counted = counted.unwrap_or_default();
            let refs = difference(refs, counted);
            result.corrections.push(Correction::Block { block, refs });
        }
    }
    Ok(result)
}

fn bucket(snapshot: &dyn Snapshot, bucket: BucketId, shards: u16) -> Result<Recounted, StoreError> {
    let mut found = CounterRow::default();
    let mut result = Recounted { counts: 1, ..Recounted::default() };
    for shard in (0..shards).flat_map(|shard| [shard, shard | Position::VERSIONS]) {
        let prefix = key::shard_prefix(bucket, shard);
        let until = key::after_prefix(&prefix);
        let mut cursor = snapshot.cursor(Table::Object, &prefix, until.as_deref())?;
        while cursor.advance()? {
            if is_damaged(Table::Object, cursor.value()) {
                // It may be live: the bucket must not look empty.
                found.objects += 1;
                continue;
            }
            let row: ObjectRow = table::decode(Table::Object, cursor.value())?;
            let (objects, bytes, versions) = hook::weight(cursor.key(), Some(&row));
            found.objects = found.objects.saturating_add_signed(objects);
            found.bytes = found.bytes.saturating_add(u64::try_from(bytes).unwrap_or_default());
            found.versions = found.versions.saturating_add_signed(versions);
        }
        let mut cursor = snapshot.cursor(Table::Upload, &prefix, until.as_deref())?;
        while cursor.advance()? {
            if is_damaged(Table::Upload, cursor.value()) {
                found.uploads += 1;
            } else if table::decode::<UploadRow>(Table::Upload, cursor.value())?.is_open() {
                found.uploads += 1;
                let (position, upload) = hook::upload_of(cursor.key())?;
                let upload = key::intent(position, upload);
                if hook::counted_upload(snapshot, &upload)?.is_some() {
                    let size = hook::parts_size(snapshot, &upload)?;
                    found.parts = found.parts.saturating_add(size);
                } else {
                    result.corrections.push(Correction::Upload { key: cursor.key().to_vec() });
                }
            }
        }
    }
    let counted: Option<CounterRow> = counted(snapshot, Table::Counter, &bucket.0)?;
    if counted != Some(found) {
        let counted = counted.unwrap_or_default();
        result.corrections.push(Correction::Bucket {
            bucket,
            objects: difference(found.objects, counted.objects),
            bytes: i128::from(found.bytes) - i128::from(counted.bytes),
            uploads: difference(found.uploads, counted.uploads),
            parts: i128::from(found.parts) - i128::from(counted.parts),
            versions: difference(found.versions, counted.versions),
        });
    }
    Ok(result)
}

/// Counts the parts of all open uploads, which format 1 did not.
pub(super) fn count_uploads(writer: &mut dyn Writer, delays: &Delays) -> Result<(), StoreError> {
    let mut open = Vec::new();
    let mut cursor = writer.cursor(Table::Upload, &[], None)?;
    while cursor.advance()? {
        if !is_damaged(Table::Upload, cursor.value())
            && table::decode::<UploadRow>(Table::Upload, cursor.value())?.is_open()
        {
            open.push(Op::Correct(Correction::Upload { key: cursor.key().to_vec() }));
        }
    }
    drop(cursor);
    // The corrections do not depend on the time.
    apply(&Batch::new(Timestamp(0), open), writer, delays).map(drop)
}

fn position(snapshot: &dyn Snapshot, at: Position) -> Result<Recounted, StoreError> {
    let mut result = Recounted::default();
    let first = at.0.to_be_bytes();
    let until = key::after_prefix(&first);
    // Fingerprints of full-copy tables are at position 0.
    let full_copy = FULL_COPY.into_iter().filter(|_| at == Position(0));
    for table in SHARDED.into_iter().chain(full_copy) {
        let (from, until) =
            if SHARDED.contains(&table) { (&first[..], until.as_deref()) } else { (&[][..], None) };
        let (mut found, mut damaged) = (Fingerprint::default(), false);
        let mut cursor = snapshot.cursor(table, from, until)?;
        while cursor.advance()? {
            damaged |= is_damaged(table, cursor.value());
            found.add(RowHash::of(cursor.key(), cursor.value()));
        }
        if damaged {
            // The stored fingerprint has the row's sound value, which the repair restores.
            continue;
        }
        let counted: Option<Fingerprint> =
            counted(snapshot, Table::Fingerprint, &fingerprint_key(table, at))?;
        result.counts += 1;
        if counted != Some(found) {
            let by = found.less(counted.unwrap_or_default());
            result.corrections.push(Correction::Fingerprint { table, position: at, by });
        }
    }
    Ok(result)
}

/// Removes the row of a count if it is damaged. Its correction then starts at zero.
fn discard_damaged(body: &mut Body<'_>, table: Table, row_key: &[u8]) -> Result<(), StoreError> {
    match body.writer.get(table, row_key)? {
        Some(value) if is_damaged(table, &value) => body.writer.delete(table, row_key),
        Some(_) | None => Ok(()),
    }
}

pub(super) fn correct(body: &mut Body<'_>, correction: &Correction) -> Result<(), StoreError> {
    match correction {
        Correction::Bucket { bucket, objects, bytes, uploads, parts, versions } => {
            discard_damaged(body, Table::Counter, &bucket.0)?;
            body.count(*bucket, *objects, *bytes, *uploads)?;
            body.count_versions(*bucket, *versions)?;
            body.count_parts(*bucket, *parts)
        }
        Correction::Upload { key } => match body.writer.get(Table::Upload, key)? {
            // The upload may have been closed since.
            Some(value)
                if !is_damaged(Table::Upload, &value)
                    && table::decode::<UploadRow>(Table::Upload, &value)?.is_open() =>
            {
                hook::open_upload(body, key)
            }
            Some(_) | None => Ok(()),
        },
        Correction::Block { block, refs } => correct_block(body, *block, *refs),
        Correction::Fingerprint { table, position, by } => {
            if counted_at(*table, &position.0.to_be_bytes())? != Some(*position) {
                let reason = "rows of this kind have no fingerprint there".to_owned();
                return Err(StoreError::Damaged { table: *table, reason });
            }
            let key = fingerprint_key(*table, *position);
            discard_damaged(body, Table::Fingerprint, &key)?;
            let counted = match body.writer.get(Table::Fingerprint, &key)? {
                Some(value) => table::decode(Table::Fingerprint, &value)?,
                None => Fingerprint::default(),
            };
            let corrected = counted.and(*by);
            if corrected == Fingerprint::default() {
                body.writer.delete(Table::Fingerprint, &key)
            } else {
                body.writer.put(Table::Fingerprint, &key, &table::encode(&corrected))
            }
        }
    }
}

fn correct_block(body: &mut Body<'_>, block: Hash, by: i64) -> Result<(), StoreError> {
    discard_damaged(body, Table::BlockCount, &key::block_count(block))?;
    match change_references(body, block, by)? {
        0 => Ok(()),
        _ => body.enqueue(body.at, &QueueItem::Fetch { block }),
    }
}
