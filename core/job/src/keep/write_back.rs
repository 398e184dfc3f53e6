//! Writes a kept version back as the current one.
//!
//! Its data gets new IDs, because the old ones are dropped for good. Its place in the write order
//! is as early as possible. So if the lost nodes return after all, their later writes win.

use bytes::Bytes;
use mews_base::{
    id::{Hash, Position, VersionId},
    time::Stamp,
};
use mews_cluster::effect::PeerError;
use mews_domain::{
    data::{Target, intent_op},
    object::references::Referrer,
    pager::Pager,
    version::object_row_ops,
};
use mews_store::{
    Batch, Guard, Op, Outcome, Read, Stored, Table,
    table::{
        self,
        block::BlockListRow,
        key,
        lock::Lock,
        object::{BlockListRef, Content, ManifestRef, ObjectRow, VersionSlot},
        upload::IntentRow,
    },
};

use super::contents::{ListCursor, Reader};
use crate::{
    pacing::run_concurrently,
    rows::{commit_quorum, merge_op},
};

const CONCURRENT_BLOCKS: usize = 8;

/// A version that can be read in full.
pub(super) struct Source {
    /// The position of its block lists.
    pub position: Position,
    pub row: ObjectRow,
    pub inline: Option<Bytes>,
}

/// Writes `source` over the object's `current` row: itself, a deletion, or a version that is lost.
///
/// # Errors
/// [`PeerError::Busy`] if the object or its bucket has changed.
pub(super) async fn restore_version(
    reader: Reader<'_>,
    target: &Target,
    source: Source,
    current: Option<&ObjectRow>,
) -> Result<(), PeerError> {
    let Reader { cx, .. } = reader;
    let (mut row, lost) = place_row(cx.new_version_after(Stamp(0)), &source.row, current);
    let mut ops = copy_data(reader, target.position, source.position, &mut row).await?;
    ops.extend(object_row_ops(&target.row_key, &row, source.inline));
    if let Some(lost) = lost {
        forget_data(reader, target.position, &lost.content).await?;
    }
    let lost_keys = lost.map(|lost| {
        let version_key = lost.to_version_row(&target.row_key, false).map(|(key, _)| key);
        version_key.into_iter().chain([target.row_key.clone()])
    });
    let lost_keys: Vec<Vec<u8>> = lost_keys.into_iter().flatten().collect();
    for holder in cx.view().ring.holders(target.position) {
        let bucket = target.bucket;
        let mut batch = Batch::new(cx.now().wall, Vec::new())
            .with_guard(Guard::NotDeleted { table: Table::Bucket, key: bucket.0.to_vec() })
            .with_guard(Guard::Unsealed { bucket });
        batch.guards.extend(target.rules_guard());
        let read = Read::Get(lost_keys.iter().map(|key| (Table::Object, key.clone())).collect());
        for (key, value) in lost_keys.iter().zip(cx.read(holder, read).await?.into_values()) {
            let Some(value) = value else { continue };
            let stored: ObjectRow = table::decode(Table::Object, &value)?;
            if lost.is_some_and(|lost| lost.version == stored.version) {
                let table = Table::Object;
                batch.ops.push(Op::Forget { table, key: key.clone() });
                batch.guards.push(Guard::Unchanged { table, key: key.clone(), value });
            }
        }
        batch.ops.extend(ops.iter().cloned());
        if let Outcome::Refused { .. } = cx.commit(holder, batch).await? {
            return Err(PeerError::Busy);
        }
    }
    Ok(())
}

/// The row that restores `old`, and the lost version that has to make room for it. `unique` is a
/// new ID.
///
/// A later row would make the lost version garbage, also on the lost nodes that have it in full. So
/// it is forgotten instead, as if it had never arrived. Only a version with an ID stays when
/// another one follows it.
fn place_row<'a>(
    unique: VersionId,
    old: &ObjectRow,
    current: Option<&'a ObjectRow>,
) -> (ObjectRow, Option<&'a ObjectRow>) {
    let content = old.content.clone();
    let has_id = |row: &ObjectRow| row.slot == Some(VersionSlot::Id) || row.is_final_tombstone();
    let as_version =
        |id| ObjectRow { slot: Some(VersionSlot::Id), ..ObjectRow::new(id, content.clone()) };
    let after =
        |base: &ObjectRow| ObjectRow::self_copy(base, base.version.next(unique), content.clone());
    let (row, lost) = match current {
        Some(current) if has_id(current) => {
            let place = VersionId::new(current.stamp(), [0xff; 8]);
            (as_version(place.next(unique)), None)
        }
        Some(current) if current.content == Content::Deleted => (after(current), None),
        Some(current) => (after(old), Some(current).filter(|it| it.version != old.version)),
        // The tombstone is collected, but a delete marker may remain among the versions.
        None if has_id(old) => (as_version(unique), None),
        None => (after(old), None),
    };
    let lock = old.lock.filter(|_| row.slot == Some(VersionSlot::Id));
    let row = ObjectRow {
        attrs: old.attrs.clone(),
        lock: lock.map(|lock| Lock { ballot: None, ..lock }),
        written_at: Some(old.written_at.unwrap_or(old.version.stamp())),
        date: old.date,
        ..row
    };
    (row, lost)
}

/// Lists the blocks of `row` under new IDs, and makes it name these. Returns the changes to commit
/// with it.
async fn copy_data(
    reader: Reader<'_>,
    to: Position,
    from: Position,
    row: &mut ObjectRow,
) -> Result<Vec<Op>, PeerError> {
    let done = |id| intent_op(to, id, IntentRow::Done);
    match &mut row.content {
        Content::Deleted | Content::Marker | Content::Inline(_) => Ok(Vec::new()),
        Content::Blocks(meta, BlockListRef { data, .. }) => {
            *data = copy_list(reader, to, from, ListCursor::new(*data, meta.size)).await?;
            Ok(vec![done(*data)])
        }
        Content::Parts(meta, parts) => {
            let pages = reader.read_manifest(from, (meta, parts)).await?;
            let mut pages = pages.ok_or(PeerError::Missing)?;
            let mut ops = Vec::new();
            for part in pages.iter_mut().flat_map(|page| &mut page.parts).map(|it| &mut it.part) {
                part.data =
                    copy_list(reader, to, from, ListCursor::new(part.data, part.size)).await?;
                ops.push(done(part.data));
            }
            let upload = reader.cx.new_version_after(Stamp(0));
            *parts = ManifestRef { upload, ..parts.clone() };
            let pages = parts.mark_completion(to, upload, &pages).into_iter();
            ops.extend(pages.map(|(key, value)| merge_op(Table::Manifest, key, value)));
            ops.push(done(upload));
            Ok(ops)
        }
    }
}

/// Returns the ID of the copy. After a failure, the collection of intents drops it.
async fn copy_list(
    reader: Reader<'_>,
    to: Position,
    from: Position,
    mut list: ListCursor,
) -> Result<VersionId, PeerError> {
    let Reader { cx, .. } = reader;
    let data = cx.new_version_after(Stamp(0));
    let mut ops =
        vec![intent_op(to, data, IntentRow::writing(cx.view().boot, cx.view().node, None))];
    while let Some(page) = reader.read_blocks(from, &mut list).await? {
        // The list first, because a drop finds the references through it.
        ops.extend(
            page.iter().map(|(offset, row)| Op::merge(key::block_list(to, data, *offset), row)),
        );
        commit_quorum(cx, to, std::mem::take(&mut ops)).await?;
        let referrer = Referrer { cx, position: to, data };
        let blocks = page.into_iter().map(|(_, row)| row).collect();
        // A kept block has no references, so a layout change has not moved it to its new holders.
        let incomplete = referrer.add_references(blocks).await?;
        let stores = incomplete.into_iter().map(|row| referrer.store_again(row));
        run_concurrently(CONCURRENT_BLOCKS, stores.collect()).await?;
    }
    if list.is_at_end() { Ok(data) } else { Err(PeerError::Missing) }
}

/// Removes the rows of a lost version's data, without tombstones. Lost nodes that return hand them
/// over again.
async fn forget_data(
    reader: Reader<'_>,
    position: Position,
    content: &Content,
) -> Result<(), PeerError> {
    let Reader { cx, .. } = reader;
    let lists = reader.list_data(position, content).await?.unwrap_or_default();
    let upload = content.data_id().filter(|_| matches!(content, Content::Parts(..)));
    for id in lists.iter().map(|list| list.data).chain(upload) {
        for table in [Table::BlockList, Table::Part, Table::Manifest, Table::Intent] {
            for holder in cx.view().ring.holders(position) {
                let range = key::data_range(position, id);
                let mut pager = Pager::holder(cx, holder, table, range);
                while let Some(rows) = pager.next_page().await? {
                    if table == Table::BlockList {
                        let block = |(_, value): &(_, Stored)| {
                            table::decode(table, value).map(|it: BlockListRow| it.block)
                        };
                        let blocks: Vec<Hash> = rows.iter().map(block).collect::<Result<_, _>>()?;
                        let keys = blocks.into_iter().map(|block| key::block_ref(block, id));
                        forget_rows(reader, Table::BlockRef, keys.collect()).await?;
                    }
                    forget_rows(reader, table, rows.into_iter().map(|(key, _)| key).collect())
                        .await?;
                }
            }
        }
    }
    Ok(())
}

/// On all nodes at once, so that anti-entropy has no time to bring them back.
async fn forget_rows(
    Reader { cx, nodes }: Reader<'_>,
    table: Table,
    keys: Vec<Vec<u8>>,
) -> Result<(), PeerError> {
    let mut commits = Vec::new();
    for node in nodes {
        let may_have = |key: &&Vec<u8>| {
            key::position_of(key).is_some_and(|at| cx.view().ring.sources(at).contains(node))
        };
        let forget = |key: &Vec<u8>| Op::Forget { table, key: key.clone() };
        let ops: Vec<Op> = keys.iter().filter(may_have).map(forget).collect();
        commits.extend((!ops.is_empty()).then(|| cx.commit(*node, Batch::new(cx.now().wall, ops))));
    }
    for commit in commits {
        commit.await?;
    }
    Ok(())
}
