//! Deletes the rows that moved keys have left in an old shard. Their tombstones drop the data as
//! usual.

use std::collections::BTreeSet;

use mews_base::id::Position;
use mews_cluster::effect::PeerError;
use mews_domain::{index::ListKind, object::promotion, pager::PAGE_ROWS};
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
use crate::rows::commit_quorum;

/// A round deletes what it finds, and the next one finds nothing. More are needed only if a job has
/// made a version current meanwhile.
const ROUNDS_MAX: usize = 4;

impl BucketMove<'_> {
    pub(super) async fn clean_shard(
        &self,

        shard: u16,
        keys: KeySlice<'_>,
    ) -> Result<(), PeerError> {
        self.close_uploads(shard, keys).await?;
        for _ in 0..ROUNDS_MAX {
            if !self.delete_objects(shard, keys).await? {
                return Ok(());
            }
        }
        Err(PeerError::Busy)
    }

    async fn close_uploads(&self, shard: u16, keys: KeySlice<'_>) -> Result<(), PeerError> {
        let Self { cx, .. } = *self;
        let position = Position::of_shard(self.id, shard);
        let mut pager =
            self.scan_shard(shard, ListKind::Uploads, keys).limit(self.config.page_rows);
        while let Some(rows) = pager.next_page().await? {
            let mut ops = Vec::new();
            for (row_key, value) in rows {
                let row: UploadRow = table::decode(Table::Upload, &value)?;
                if row.is_open() {
                    ops.push(Op::merge(row_key, &UploadRow::Closed { etag: None }));
                }
            }
            commit_quorum(cx, position, ops).await?;
        }
        Ok(())
    }

    /// Deletes the objects and versions that any replica has. Returns whether there were any.
    async fn delete_objects(&self, shard: u16, keys: KeySlice<'_>) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        let position = Position::of_shard(self.id, shard);
        let all = cx.view().ring.replicas(position).nodes.len().max(1);
        let range = self.row_range(shard, ListKind::Objects, keys);
        let source = ShardReader::open(self, position, range, all, true).await?;
        let (mut from, until) = self.row_range(shard, ListKind::Versions, keys);
        let mut found = false;
        let mut versioned = BTreeSet::new();
        while from < until {
            let page = source.read_versions((from, until.clone()), PAGE_ROWS).await?;
            from = page.range.1.clone();
            let [mut rows, objects] = source.merge_rows(&page)?;
            rows.extend(objects.into_iter().filter(|_| from == until));
            let mut ops = Vec::new();
            for (row_key, row) in
                rows.into_iter().filter(|(_, row)| row.content != Content::Deleted)
            {
                found = true;
                if key::is_version(&row_key) || row.slot.is_none() {
                    ops.push(Op::merge(row_key, &self.build_tombstone(&row)));
                } else {
                    versioned.insert(row_key);
                }
            }
            commit_quorum(cx, position, ops).await?;
        }
        // A plain tombstone would become a delete marker here.
        for row_key in versioned {
            promotion::promote_newest_version(cx, position, &row_key).await?;
        }
        Ok(found)
    }

    /// A tombstone that replaces this row, even if it is locked: its copy has the lock.
    fn build_tombstone(&self, row: &ObjectRow) -> ObjectRow {
        // An undo takes a tombstone from before the move for a client's, so a slow clock must not
        // date this one earlier.
        let id = self.cx.new_version_after(row.changed_at().max(self.reshard.since));
        let lock = row.lock.map(|_| Lock { ballot: Some(id), ..Lock::default() });
        ObjectRow { lock, ..ObjectRow::new(id, Content::Deleted) }
    }
}
