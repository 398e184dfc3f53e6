//! Deletes the rows that moved keys have left in an old shard. Their tombstones drop the data as usual.

use std::collections::BTreeSet;

use super::{Keys, Move, source::Source};
use crate::{
    domain::{index::Listed, version},
    effect::PeerError,
    id::Position,
    job::{PAGE, commit, scan},
    store::{Op, Table},
    table::{
        self, key,
        lock::Lock,
        object::{Content, ObjectRow},
        upload::UploadRow,
    },
};

/// A round deletes what it finds, and the next one finds nothing. More are needed only if a job has made a version
/// current meanwhile.
const ROUNDS: usize = 4;

pub(super) async fn shard(mover: &Move<'_>, shard: u16, keys: Keys<'_>) -> Result<(), PeerError> {
    uploads(mover, shard, keys).await?;
    for _ in 0..ROUNDS {
        if !objects(mover, shard, keys).await? {
            return Ok(());
        }
    }
    Err(PeerError::Busy)
}

async fn uploads(mover: &Move<'_>, shard: u16, keys: Keys<'_>) -> Result<(), PeerError> {
    let Move { cx, view, .. } = *mover;
    let position = Position::of_shard(mover.id, shard);
    let (from, until) = mover.rows(shard, Listed::Uploads, keys);
    let mut from = Some(from);
    while let Some(first) = from {
        let range = (first, Some(until.clone()));
        let page = scan(cx, view, position, Table::Upload, range, mover.config.page).await?;
        from = page.next;
        let mut ops = Vec::new();
        for (row_key, value) in page.rows {
            let row: UploadRow = table::decode(Table::Upload, &value).map_err(PeerError::Store)?;
            ops.extend(
                row.is_open().then(|| Op::merge(row_key, &UploadRow::Closed { etag: None })),
            );
        }
        if !ops.is_empty() {
            commit(cx, view, position, ops).await?;
        }
    }
    Ok(())
}

/// Deletes the objects and versions that any replica has. Returns whether there were any.
async fn objects(mover: &Move<'_>, shard: u16, keys: Keys<'_>) -> Result<bool, PeerError> {
    let Move { cx, view, .. } = *mover;
    let position = Position::of_shard(mover.id, shard);
    let all = view.ring.replicas(position).nodes.len().max(1);
    let range = mover.rows(shard, Listed::Objects, keys);
    let source = Source::open(mover, position, range, all, true).await?;
    let (mut from, until) = mover.rows(shard, Listed::Versions, keys);
    let (mut found, mut versioned) = (false, BTreeSet::new());
    while from < until {
        let page = source.versions((from, until.clone()), PAGE).await?;
        from = page.range.1.clone();
        let [mut rows, objects] = source.merged(&page).map_err(PeerError::Store)?;
        rows.extend(objects.into_iter().filter(|_| from == until));
        let mut ops = Vec::new();
        for (row_key, row) in rows.into_iter().filter(|(_, row)| row.content != Content::Deleted) {
            found = true;
            if key::is_version(&row_key) || row.slot.is_none() {
                ops.push(Op::merge(row_key, &tombstone(mover, &row)));
            } else {
                versioned.insert(row_key);
            }
        }
        if !ops.is_empty() {
            commit(cx, view, position, ops).await?;
        }
    }
    // A plain tombstone would become a delete marker here.
    for row_key in versioned {
        version::settle(cx, view, position, &row_key).await?;
    }
    Ok(found)
}

/// A tombstone that replaces this row, even if it is locked: its copy has the lock.
fn tombstone(mover: &Move<'_>, row: &ObjectRow) -> ObjectRow {
    let id = mover.cx.version_past(row.changed());
    let lock = row.lock.map(|_| Lock { ballot: Some(id), ..Lock::default() });
    ObjectRow { lock, ..ObjectRow::new(id, Content::Deleted) }
}
