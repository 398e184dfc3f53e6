//! Checks the guards of a batch against the state before it.

use mews_base::id::{BucketId, Position};

use super::{
    Batch, Guard, StoreError, Stored, Table, Writer,
    apply::{is_voided_by, read_intent},
    hook,
    read::read_count,
    recount,
    reshard::writes_frozen_key,
};
use crate::table::{
    self, CounterRow,
    access::{AccessKeyRow, AliasRow, BucketRow},
    key,
    object::{self, ObjectRow, WriteOrder},
    token::AdminTokenRow,
    upload::UploadRow,
};

/// The index of the first guard that does not hold.
pub(super) fn find_failing_guard(
    batch: &Batch,
    snapshot: &dyn Writer,
) -> Result<Option<usize>, StoreError> {
    let mut buckets = BucketRowCache::default();
    for (index, guard) in batch.guards.iter().enumerate() {
        if !evaluate_guard(guard, batch, snapshot, &mut buckets)? {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// The bucket of a batch's guards. Several of them need its row, which takes longer to decode than
/// others.
#[derive(Default)]
struct BucketRowCache(Option<(Vec<u8>, Option<BucketRow>)>);

impl BucketRowCache {
    fn get(&mut self, id: &[u8], snapshot: &dyn Writer) -> Result<Option<&BucketRow>, StoreError> {
        if self.0.as_ref().is_none_or(|(known, _)| known != id) {
            let row = table::decode_optional(Table::Bucket, snapshot.get(Table::Bucket, id)?)?;
            self.0 = Some((id.to_vec(), row));
        }
        Ok(self.0.as_ref().and_then(|(_, row)| row.as_ref()))
    }
}

fn evaluate_guard(
    guard: &Guard,
    Batch { at, ops, .. }: &Batch,
    snapshot: &dyn Writer,
    buckets: &mut BucketRowCache,
) -> Result<bool, StoreError> {
    match guard {
        Guard::Live { table: Table::Bucket, key } => {
            Ok(buckets.get(key, snapshot)?.is_some_and(|row| !row.deleted))
        }
        Guard::NotDeleted { table: Table::Bucket, key } => {
            Ok(buckets.get(key, snapshot)?.is_none_or(|row| !row.deleted))
        }
        Guard::Absent { table, key } => Ok(!is_row_live(*table, key, snapshot)?),
        Guard::Live { table, key } => is_row_live(*table, key, snapshot),
        Guard::NotDeleted { table, key } => {
            Ok(is_row_live(*table, key, snapshot)? || snapshot.get(*table, key)?.is_none())
        }
        Guard::Before { deadline } => Ok(at < deadline),
        Guard::After { time } => Ok(time <= at),
        Guard::Unchanged { table, key, value } => {
            Ok(snapshot.get(*table, key)?.as_ref() == Some(value))
        }
        Guard::Empty { bucket } => {
            is_bucket_empty(*bucket, buckets.get(&bucket.0, snapshot)?, snapshot)
        }
        Guard::Unsealed { bucket } => {
            Ok(buckets.get(&bucket.0, snapshot)?.is_none_or(|row| !row.is_sealed()))
        }
        Guard::Rules { bucket, since } => {
            let row = buckets.get(&bucket.0, snapshot)?;
            Ok(row
                .is_none_or(|row| row.rules_changed_at() <= *since && !writes_frozen_key(row, ops)))
        }
        Guard::Uncopied { bucket, key } => {
            let reshard = buckets.get(&bucket.0, snapshot)?.and_then(|row| row.reshard.as_ref());
            Ok(reshard.is_none_or(|reshard| !reshard.copied.covers(key)))
        }
        Guard::Newest { key, version } => match snapshot.get(Table::Object, key)? {
            Some(Stored::Damaged) => Ok(true),
            Some(Stored::Sound(value)) => {
                let row: ObjectRow = table::decode(Table::Object, &value)?;
                Ok(row.write_order() < WriteOrder::of(*version))
            }
            None => Ok(true),
        },
        Guard::Wanted { position, data } => {
            let intent = read_intent(&key::intent(*position, *data), snapshot)?;
            Ok(!intent.is_some_and(|intent| intent.is_abandoned_or_dropped()))
        }
        Guard::Held { block } => {
            Ok(snapshot.get(Table::BlockCount, &key::block_count(*block))?.is_some())
        }
    }
}

fn is_row_live(table: Table, key: &[u8], snapshot: &dyn Writer) -> Result<bool, StoreError> {
    let Some(value) = snapshot.get(table, key)? else { return Ok(false) };
    #[allow(clippy::wildcard_enum_match_arm, reason = "other rows live while they exist")]
    match table {
        Table::Alias => {
            table::decode::<AliasRow>(table, &value).map(|row| row.bucket.value.is_some())
        }
        Table::Bucket => table::decode::<BucketRow>(table, &value).map(|row| !row.deleted),
        Table::AccessKey => table::decode::<AccessKeyRow>(table, &value).map(|row| !row.deleted),
        Table::AdminToken => table::decode::<AdminTokenRow>(table, &value).map(|row| !row.deleted),
        Table::Object => object::is_live(&value),
        Table::Upload => {
            let row: UploadRow = table::decode(table, &value)?;
            // An upload closed on another node: the intent that voids its parts may arrive before
            // the closed upload row.
            let (position, upload) = hook::parse_upload_key(key)?;
            let intent = read_intent(&key::intent(position, upload), snapshot)?;
            Ok(row.is_open() && !is_voided_by(Table::Part, intent))
        }
        _ => Ok(true),
    }
}

/// Goes by the bucket's counter. While that may be wrong, the rows decide, which means reading all
/// tombstones.
fn is_bucket_empty(
    bucket: BucketId,
    row: Option<&BucketRow>,
    snapshot: &dyn Writer,
) -> Result<bool, StoreError> {
    if !recount::is_pending(snapshot)?
        && let Some(counter) = read_count::<CounterRow>(snapshot, Table::Counter, &bucket.0)?
    {
        return Ok((counter.objects, counter.versions) == (0, 0));
    }
    let Some(row) = row else { return Ok(false) };
    for shard in
        row.all_shards().into_iter().flat_map(|shard| [shard, shard | Position::VERSIONS_FLAG])
    {
        let (from, until) = key::prefix_range(key::shard_prefix(bucket, shard));
        let mut cursor = snapshot.cursor(Table::Object, &from, until.as_deref())?;
        while cursor.advance()? {
            if cursor.value().is_damaged() || object::is_live(cursor.value())? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
