//! Hooks and guards for the [move](crate::table::reshard) of a bucket to more shards.

use mews_base::id::BucketId;

use super::{Op, StoreError, Table, Writer};
use crate::table::{access::BucketRow, key, reshard::unfinished_key};

/// Runs after a bucket row was merged. Keeps the list of unfinished moves, so that their job need
/// not read all buckets.
pub(super) fn track_unfinished(
    writer: &mut dyn Writer,
    id: &[u8],
    row: &BucketRow,
) -> Result<(), StoreError> {
    let (Some(reshard), Some(bucket)) = (&row.reshard, BucketId::from_slice(id)) else {
        return Ok(());
    };
    if reshard.is_finished() {
        writer.delete(Table::Meta, &unfinished_key(bucket))
    } else {
        writer.put(Table::Meta, &unfinished_key(bucket), b"1")
    }
}

/// Whether any of these changes writes an object of a frozen key to its old shard.
pub(super) fn writes_frozen_key(row: &BucketRow, ops: &[Op]) -> bool {
    let Some(reshard) = &row.reshard else { return false };
    ops.iter().any(|op| {
        let Op::Merge { table: Table::Object, key: row_key, .. } = op else { return false };
        key::parse_shard_and_key(Table::Object, row_key)
            .is_some_and(|(shard, key)| shard < reshard.first_shard && reshard.frozen.covers(&key))
    })
}
