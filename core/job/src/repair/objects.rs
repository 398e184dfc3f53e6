//! Checks the rows of objects, versions and uploads: what is listed must be readable, and its
//! encryption key recorded.
//!
//! It also runs once on a database that it has never checked, which may have unreadable versions
//! and unfinished undeletes.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::{Position, VersionId};
use mews_cluster::{effect::PeerError, quorum, task::Cx, view::View};
use mews_domain::{
    meta,
    object::{
        manifest::Manifest,
        slices::{BlockSlices, DataSource},
    },
    pager::{PAGE_ROWS, Pager},
    version::read_row,
};
use mews_store::{
    Batch, Op, Read, StoreError, Stored, Table,
    key_use::{self, KeyId},
    table::{
        self,
        block::BlockListRow,
        key,
        object::{Content, ObjectRow},
        queue::QueueItem,
        upload::{ManifestRow, UploadRow},
    },
};

use super::RepairRun;
use crate::{
    facts::damage::read_damage_count,
    report::note,
    returning::held_rows,
    rows::{commit_if, commit_local, parse_position, scan_from, scan_meta},
    version_name::name_version,
};

impl RepairRun<'_> {
    /// Checks the next rows: objects in the first pass, uploads in the second.
    pub(super) async fn check_object_page(&mut self) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        if self.row.pass == 0 && self.row.after.is_empty() {
            let known = scan_meta(cx, key_use::ROW_KEY_PREFIX, PAGE_ROWS).await?.rows.into_iter();
            let ops = known.map(|(row_key, _)| meta::KEY_USES.at(row_key).set_op(&false)).collect();
            commit_local(cx, ops).await?;
        }
        let table = if self.row.pass == 0 { Table::Object } else { Table::Upload };
        let page = scan_from(cx, table, &self.row.after).await?;
        self.row.checked += page.rows.len() as u64;
        // The repair of tables replaces damaged rows.
        let used: BTreeSet<KeyId> = if table == Table::Object {
            let decode =
                |(row_key, value): (_, Stored)| Some((row_key, table::decode(table, &value).ok()?));
            let objects: Vec<(Vec<u8>, ObjectRow)> =
                page.rows.into_iter().filter_map(decode).collect();
            self.check_objects(&objects).await?;
            let metas = objects.iter().filter_map(|(_, object)| object.content.meta());
            metas.filter_map(|meta| key_use::find_cluster_key(meta.sse)).collect()
        } else {
            let values = page.rows.iter().map(|(_, value)| value);
            let uploads = values.filter_map(|value| table::decode::<UploadRow>(table, value).ok());
            uploads.filter_map(|upload| key_use::find_cluster_key(upload.sse())).collect()
        };
        let mut ops = Vec::new();
        for id in used {
            let record = meta::KEY_USES.at(key_use::row_key(id));
            let stored = record.read_encoded(cx).await?.and_then(Stored::sound);
            if stored != Some(table::encode(&true)) {
                ops.push(record.set_op(&true));
            }
        }
        commit_local(cx, ops).await?;
        if self.row.advance_to(page.next) {
            return Ok(true);
        }
        self.row.pass += 1;
        if table == Table::Upload {
            forget_unused_keys(cx).await?;
        }
        Ok(table == Table::Object)
    }

    async fn check_objects(&mut self, objects: &[(Vec<u8>, ObjectRow)]) -> Result<(), PeerError> {
        let Self { cx, .. } = *self;
        let restored = restore_version_rows(cx, objects).await?;
        self.row.repaired += restored.len() as u64;
        // The newest version of each object on this page.
        let mut newest: BTreeMap<Vec<u8>, &ObjectRow> = BTreeMap::new();
        for (row_key, row) in objects {
            let position = parse_position(Table::Object, row_key)?;
            if !must_check(cx.view(), position) || row.content == Content::Deleted {
                continue;
            }
            if let Some(current) =
                key::current_of_version(row_key).filter(|_| key::is_version(row_key))
            {
                let known = newest.entry(current).or_insert(row);
                *known = if row.version > known.version { row } else { known };
            } else if row.slot.is_some() && !restored.contains(&row_key) {
                // The row that keeps this version is checked.
                continue;
            }
            if !has_local_lists(cx, position, row).await?
                && !is_readable(cx, position, row_key, row.version).await?
                && let Some(name) = name_version(cx, Table::Object, row_key).await?
            {
                note!("{name} cannot be read: the list of its blocks or parts is lost");
                self.row.record_unrepaired(name.to_string());
            }
        }
        newest.retain(|_, row| row.content.meta().is_some());
        self.row.repaired += queue_promotions(cx, newest.into_keys().collect()).await?;
        Ok(())
    }
}

/// Whether this node checks the position. One holder is enough, and it is the running one with the
/// lowest ID, because after a disaster some holders may be down for long.
fn must_check(view: &View, position: Position) -> bool {
    let running = view.ring.holders(position).into_iter().filter(|node| view.is_up(*node));
    running.min() == Some(view.node)
}

/// Removes the records of keys that neither this repair nor a write has found in use since the
/// repair began.
async fn forget_unused_keys(cx: &Cx) -> Result<(), PeerError> {
    // These rows may need any key.
    if read_damage_count(cx).await?.is_some() || held_rows::count_rows(cx).await? > 0 {
        return Ok(());
    }
    for (key, _) in scan_meta(cx, key_use::ROW_KEY_PREFIX, PAGE_ROWS).await?.rows {
        let row = meta::KEY_USES.at(key);
        commit_if(cx, vec![row.remove_op()], row.guard(&false)).await?;
    }
    Ok(())
}

/// Writes the missing rows of the current versions among these objects, and returns the keys of the
/// objects. Without such a row, neither the list of versions nor `mews lost` finds the object, and
/// a delete marker ends with its tombstone.
async fn restore_version_rows<'a>(
    cx: &Cx,
    objects: &'a [(Vec<u8>, ObjectRow)],
) -> Result<BTreeSet<&'a Vec<u8>>, PeerError> {
    let mut current = Vec::new();
    let mut lookups = Vec::new();
    for (row_key, row) in objects {
        let Some((version_key, _)) = row.to_version_row(row_key, false) else { continue };
        let position = parse_position(Table::Object, row_key)?;
        if must_check(cx.view(), position) {
            current.push((position, row_key));
            lookups.push((Table::Object, version_key));
        }
    }
    let mut restored = BTreeSet::new();
    if lookups.is_empty() {
        return Ok(restored);
    }
    let local = quorum::get_local(cx, lookups).await?;
    for ((position, row_key), version) in current.into_iter().zip(local) {
        if version.is_none()
            && name_version(cx, Table::Object, row_key).await?.is_some()
            && Box::pin(restore_version_row(&cx.for_deletion(), position, row_key)).await?
        {
            restored.insert(row_key);
        }
    }
    Ok(restored)
}

/// Writes the row of the object's current version if a quorum lacks it, and returns whether it did.
/// It asks a quorum, because this node may lack the row only because it lags.
async fn restore_version_row(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
) -> Result<bool, PeerError> {
    let read = Read::Object { key: row_key.to_vec(), payload: true };
    let Some(found) = quorum::read(cx, position, read).await?.into_object() else {
        return Ok(false);
    };
    let row: ObjectRow = table::decode(Table::Object, &found.row)?;
    let Some((version_key, _)) = row.to_version_row(row_key, false) else { return Ok(false) };
    if read_row(cx, position, version_key, false).await?.is_some() {
        return Ok(false);
    }
    let ops = quorum::build_object_ops(cx, position, row_key, &found).await?;
    quorum::write(cx, position, Batch::new(cx.now().wall, ops)).await?;
    Ok(true)
}

/// Queues a promotion for those of these objects that have a version and no object row. Returns
/// their number.
async fn queue_promotions(cx: &Cx, row_keys: Vec<Vec<u8>>) -> Result<u64, PeerError> {
    let lookups = row_keys.iter().map(|row_key| (Table::Object, row_key.clone())).collect();
    let mut ops = Vec::new();
    for (key, value) in row_keys.iter().zip(quorum::get_local(cx, lookups).await?) {
        if value.is_none() && name_version(cx, Table::Object, key).await?.is_some() {
            let job = QueueItem::Promote { key: key.clone() };
            ops.push(Op::Enqueue { due: cx.own_time().date(), job });
        }
    }
    let count = ops.len() as u64;
    commit_local(cx, ops).await.map(|()| count)
}

/// Whether this node has the object's own manifest and the whole block lists of its data. This
/// spares the questions to a quorum.
async fn has_local_lists(cx: &Cx, position: Position, row: &ObjectRow) -> Result<bool, PeerError> {
    let mut data = Vec::new();
    match &row.content {
        Content::Deleted | Content::Marker | Content::Inline(_) => return Ok(true),
        Content::Blocks(meta, listed) => {
            data.extend((meta.size > 0).then_some((listed.data, meta.size)))
        }
        Content::Parts(_, parts) => {
            let pages = parts.page_keys(position).map(|key| (Table::Manifest, key)).collect();
            for value in quorum::get_local(cx, pages).await? {
                let page = value
                    .and_then(|value| table::decode::<ManifestRow>(Table::Manifest, &value).ok());
                let Some(page) = page.filter(|page| page.completion == parts.completion) else {
                    return Ok(false);
                };
                let parts = page.parts.iter().filter(|part| part.part.size > 0);
                data.extend(parts.map(|part| (part.part.data, part.part.size)));
            }
        }
    }
    let firsts = data.iter().map(|(id, _)| (Table::BlockList, key::block_list(position, *id, 0)));
    let firsts = quorum::get_local(cx, firsts.collect()).await?;
    for ((id, size), first) in data.into_iter().zip(firsts) {
        let Some(first) = first else { return Ok(false) };
        if measure_line(&first) < size && measure_list(cx, position, id).await? < size {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The bytes of the data that the local lines of its list cover.
async fn measure_list(cx: &Cx, position: Position, data: VersionId) -> Result<u64, PeerError> {
    let mut pager = Pager::local(cx, Table::BlockList, key::data_range(position, data));
    let mut size = 0;
    while let Some((_, line)) = pager.next_row().await? {
        size += measure_line(&line);
    }
    Ok(size)
}

/// A damaged line covers nothing, so that a quorum decides.
fn measure_line(line: &Stored) -> u64 {
    table::decode::<BlockListRow>(Table::BlockList, line).map_or(0, |row| row.len.into())
}

/// Whether a quorum lists all blocks of a version, or has another one by now.
async fn is_readable(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
    version: VersionId,
) -> Result<bool, PeerError> {
    let Some(row) = read_version(cx, position, row_key, version).await? else {
        return Ok(true);
    };
    let (size, source) = match &row.content {
        Content::Deleted | Content::Marker | Content::Inline(_) => return Ok(true),
        Content::Blocks(meta, data) => (meta.size, DataSource::Blocks(*data, None)),
        Content::Parts(meta, parts) => (meta.size, DataSource::Parts(Manifest::new(meta, parts))),
    };
    let mut pieces = BlockSlices::new(position, &source, size, 0..size, &[]);
    loop {
        match pieces.next(cx).await {
            Ok(Some(_)) => {}
            Ok(None) => return Ok(true),
            Err(PeerError::Store(StoreError::Damaged { .. })) => {
                return Ok(read_version(cx, position, row_key, version).await?.is_none());
            }
            Err(error) => return Err(error),
        }
    }
}

async fn read_version(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
    version: VersionId,
) -> Result<Option<ObjectRow>, PeerError> {
    let read = Read::Object { key: row_key.to_vec(), payload: false };
    let found = quorum::read(cx, position, read).await?.into_object();
    let row = table::decode_optional::<ObjectRow>(Table::Object, found.map(|found| found.row))?;
    Ok(row.filter(|row| row.version == version))
}
