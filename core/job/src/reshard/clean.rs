//! Deletes the rows that moved keys have left in an old shard. Their tombstones drop the data as usual.

use std::collections::BTreeSet;

use mews_base::id::Position;
use mews_cluster::effect::PeerError;
use mews_domain::{index::ListKind, pager::Pager, version};
use mews_store::{
    Op, Table,
    table::{
        self, key,
        lock::Lock,
        object::{Content, ObjectRow},
        upload::UploadRow,
    },
};

use super::{BucketMove, KeySlice, source::ShardReader};
use crate::{PAGE_ROWS, commit_quorum};

/// A round deletes what it finds, and the next one finds nothing. More are needed only if a job has made a version
/// current meanwhile.
const ROUNDS_MAX: usize = 4;

pub(super) async fn clean_shard(
    mover: &BucketMove<'_>,
    shard: u16,
    keys: KeySlice<'_>,
) -> Result<(), PeerError> {
    close_uploads(mover, shard, keys).await?;
    for _ in 0..ROUNDS_MAX {
        if !delete_objects(mover, shard, keys).await? {
            return Ok(());
        }
    }
    Err(PeerError::Busy)
}

async fn close_uploads(
    mover: &BucketMove<'_>,
    shard: u16,
    keys: KeySlice<'_>,
) -> Result<(), PeerError> {
    let BucketMove { cx, view, .. } = *mover;
    let position = Position::of_shard(mover.id, shard);
    let (from, until) = mover.row_range(shard, ListKind::Uploads, keys);
    let pager = Pager::quorum(cx, view, position, Table::Upload, (from, Some(until)));
    let mut pager = pager.limit(mover.config.page_rows);
    while let Some(rows) = pager.next_page().await? {
        let mut ops = Vec::new();
        for (row_key, value) in rows {
            let row: UploadRow = table::decode(Table::Upload, &value)?;
            if row.is_open() {
                ops.push(Op::merge(row_key, &UploadRow::Closed { etag: None }));
            }
        }
        commit_quorum(cx, view, position, ops).await?;
    }
    Ok(())
}

/// Deletes the objects and versions that any replica has. Returns whether there were any.
async fn delete_objects(
    mover: &BucketMove<'_>,
    shard: u16,
    keys: KeySlice<'_>,
) -> Result<bool, PeerError> {
    let BucketMove { cx, view, .. } = *mover;
    let position = Position::of_shard(mover.id, shard);
    let all = view.ring.replicas(position).nodes.len().max(1);
    let range = mover.row_range(shard, ListKind::Objects, keys);
    let source = ShardReader::open(mover, position, range, all, true).await?;
    let (mut from, until) = mover.row_range(shard, ListKind::Versions, keys);
    let (mut found, mut versioned) = (false, BTreeSet::new());
    while from < until {
        let page = source.read_versions((from, until.clone()), PAGE_ROWS).await?;
        from = page.range.1.clone();
        let [mut rows, objects] = source.merge_rows(&page)?;
        rows.extend(objects.into_iter().filter(|_| from == until));
        let mut ops = Vec::new();
        for (row_key, row) in rows.into_iter().filter(|(_, row)| row.content != Content::Deleted) {
            found = true;
            if key::is_version(&row_key) || row.slot.is_none() {
                ops.push(Op::merge(row_key, &build_tombstone(mover, &row)));
            } else {
                versioned.insert(row_key);
            }
        }
        commit_quorum(cx, view, position, ops).await?;
    }
    // A plain tombstone would become a delete marker here.
    for row_key in versioned {
        version::promote_newest_version(cx, view, position, &row_key).await?;
    }
    Ok(found)
}

/// A tombstone that replaces this row, even if it is locked: its copy has the lock.
fn build_tombstone(mover: &BucketMove<'_>, row: &ObjectRow) -> ObjectRow {
    let id = mover.cx.new_version_after(row.changed_at());
    let lock = row.lock.map(|_| Lock { ballot: Some(id), ..Lock::default() });
    ObjectRow { lock, ..ObjectRow::new(id, Content::Deleted) }
}
