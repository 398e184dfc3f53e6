//! Checks that the disks of an idle node or cluster are consistent: every row is referenced, every
//! block is counted and has a file, and every counter equals a recount.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::{
    id::{BucketId, Hash, NodeId, Position, VersionId},
    store::{Snapshot, StoreError, Table, kept, weight},
    table::{
        self, CounterRow,
        block::{BlockCountRow, BlockListRow, BlockRefRow},
        decode, key,
        object::{Content, ObjectRow},
        queue::QueueItem,
        upload::{IntentRow, ManifestRow, PartRow, UploadRow},
    },
    time::Timestamp,
};

use crate::host::Host;

/// Data that a row refers to: its position and id, and its expected length in bytes.
type ReferencedData = BTreeMap<(Position, VersionId), u64>;

/// All errors on an idle single node. Queued work that is due later (tombstones) is correct;
/// overdue work is an error.
pub fn check_idle_node(host: &Host) -> Vec<String> {
    let Some((db, _)) = host.stores() else { return vec!["the node is not running".into()] };
    let boot = db.boot();
    let mut errors = db
        .read(|snapshot| check_sharded_rows(snapshot, &|writer, _| writer == boot))
        .unwrap_or_else(|error| vec![format!("the database does not read: {error}")]);
    errors.extend(check_local_state(host));
    errors
}

/// All errors in the rows that clients have caused, on a single node or in a whole cluster.
/// `is_writer_alive` tells whether the writer with this boot number and node may still be at work.
///
/// # Errors
/// A row that does not decode.
pub fn check_sharded_rows(
    snapshot: &dyn Snapshot,
    is_writer_alive: &dyn Fn(u64, NodeId) -> bool,
) -> Result<Vec<String>, StoreError> {
    let mut check = ConsistencyCheck { snapshot, errors: Vec::new() };
    let mut referenced = check.check_objects(&mut BTreeMap::new())?;
    check.check_uploads(&mut BTreeMap::new(), &mut referenced)?;
    check.check_intents(is_writer_alive, &mut referenced)?;
    let listed = check.check_block_lists(&referenced)?;
    check.check_references(&listed)?;
    Ok(check.errors)
}

/// All errors in a node's records about its own rows: counters, counts and files.
pub fn check_local_state(host: &Host) -> Vec<String> {
    let Some((db, files)) = host.stores() else { return vec!["the node is not running".into()] };
    let result = db.read(|snapshot| {
        let mut check = ConsistencyCheck { snapshot, errors: Vec::new() };
        check.check_counters()?;
        let blocks = check.check_block_counts()?;
        for block in &blocks {
            if let Err(error) = files.load(*block) {
                check.errors.push(format!("block {block:?} is counted, and its file: {error}"));
            }
        }
        check.check_block_files(host, &blocks, &check.list_kept_blocks()?);
        Ok(check.errors)
    });
    let errors =
        result.unwrap_or_else(|error| vec![format!("the database does not read: {error}")]);
    errors.into_iter().map(|errors| format!("host {}: {errors}", host.number)).collect()
}

struct ConsistencyCheck<'a> {
    snapshot: &'a dyn Snapshot,
    errors: Vec<String>,
}

impl ConsistencyCheck<'_> {
    fn map_rows<R>(
        &self,
        table: Table,
        mut row: impl FnMut(&[u8], &[u8]) -> Result<R, StoreError>,
    ) -> Result<Vec<R>, StoreError> {
        let mut cursor = self.snapshot.cursor(table, &[], None)?;
        let mut rows = Vec::new();
        while cursor.advance()? {
            rows.push(row(cursor.key(), cursor.value().as_wire())?);
        }
        Ok(rows)
    }

    fn check_objects(
        &mut self,
        counters: &mut BTreeMap<BucketId, CounterRow>,
    ) -> Result<ReferencedData, StoreError> {
        let rows = self.map_rows(Table::Object, |key, value| {
            Ok((key.to_vec(), decode::<ObjectRow>(Table::Object, value)?))
        })?;
        let mut referenced = ReferencedData::new();
        let mut inline = BTreeMap::new();
        let mut manifests = BTreeMap::new();
        for (row_key, row) in rows {
            let position = decode_position(&row_key);
            let label =
                format!("object {}", String::from_utf8_lossy(key::parse_object_key(&row_key)));
            if row.content != Content::Deleted {
                let bucket = BucketId::from_slice(&row_key[2..18]).unwrap_or_default();
                let counter = counters.entry(bucket).or_default();
                let is_version = key::is_version(&row_key);
                let meta = row.content.meta();
                counter.metadata += weight::weigh_object(&row_key, &row).unsigned_abs();
                counter.versions += u64::from(is_version);
                counter.objects += u64::from(!is_version);
                // The bytes of a version with a slot are counted there.
                let is_counted = is_version || row.slot.is_none();
                counter.bytes += meta.filter(|_| is_counted).map_or(0, |meta| meta.size);
            }
            match &row.content {
                Content::Deleted | Content::Marker => {}
                Content::Inline(meta) => {
                    inline.insert(key::inline(position, row.version), (label, meta.size));
                }
                Content::Blocks(meta, data) => {
                    let is_other = referenced.insert((position, data.data), meta.size).is_some();
                    if is_other && row.slot.is_none() {
                        self.errors.push(format!("{label}: its data is another's too"));
                    }
                }
                Content::Parts(meta, parts) => {
                    manifests.insert(parts.page_key(position, 0), (label, meta.size));
                }
            }
        }
        let payloads =
            self.map_rows(Table::Inline, |key, value| Ok((key.to_vec(), value.len())))?;
        for (row_key, len) in payloads {
            match inline.remove(&row_key) {
                Some((_, size)) if size == len as u64 => {}
                Some((label, size)) => {
                    self.errors.push(format!("{label}: {size} bytes, and its payload has {len}"));
                }
                None => self.errors.push(format!("payload {} is nobody's", hex::encode(row_key))),
            }
        }
        for (label, _) in inline.into_values() {
            self.errors.push(format!("{label}: its payload is missing"));
        }
        self.check_manifests(&manifests, &mut referenced)?;
        Ok(referenced)
    }

    /// `objects` has the key of the first page of each object's manifest, and the object's name and
    /// size.
    fn check_manifests(
        &mut self,
        objects: &BTreeMap<Vec<u8>, (String, u64)>,
        referenced: &mut ReferencedData,
    ) -> Result<(), StoreError> {
        let pages = self.map_rows(Table::Manifest, |key, value| {
            Ok((key.to_vec(), decode::<ManifestRow>(Table::Manifest, value)?))
        })?;
        let mut sizes: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
        for (mut first, page) in pages {
            let upload = VersionId::from_slice(&first[2..18]).unwrap_or_default();
            first[18..20].fill(0);
            // The manifests of all completions stay until the upload is dropped.
            if !objects.keys().any(|key| key[..18] == first[..18]) {
                self.errors.push(format!("manifest of {upload:?} is nobody's"));
            }
            for part in page.parts {
                let size = sizes.entry(first.clone()).or_default();
                if part.offset != *size {
                    let number = part.number;
                    self.errors.push(format!("manifest of {upload:?}: part {number} is misplaced"));
                }
                *size += part.part.size;
                // The parts that only an unused completion names may be dropped.
                let len = if objects.contains_key(&first) { part.part.size } else { u64::MAX };
                let known =
                    referenced.entry((decode_position(&first), part.part.data)).or_insert(len);
                *known = len.min(*known);
            }
        }
        for (first, (label, size)) in objects {
            let found = sizes.get(first).copied().unwrap_or(0);
            if found != *size {
                self.errors.push(format!("{label}: {size} bytes, and its parts have {found}"));
            }
        }
        Ok(())
    }

    fn check_uploads(
        &mut self,
        counters: &mut BTreeMap<BucketId, CounterRow>,
        referenced: &mut ReferencedData,
    ) -> Result<(), StoreError> {
        let rows = self.map_rows(Table::Upload, |key, value| {
            Ok((key.to_vec(), decode::<UploadRow>(Table::Upload, value)?))
        })?;
        let mut open = BTreeMap::new();
        for (row_key, row) in rows {
            if row.is_open() {
                let bucket = BucketId::from_slice(&row_key[2..18]).unwrap_or_default();
                let counter = counters.entry(bucket).or_default();
                counter.uploads += 1;
                counter.metadata += weight::weigh_upload(&row_key, &row).unsigned_abs();
                let data_key =
                    key::parse_key_and_id(&row_key).map(|(_, id)| (decode_position(&row_key), id));
                open.extend(data_key.map(|data_key| (data_key, bucket)));
            }
        }
        let parts = self.map_rows(Table::Part, |key, value| {
            Ok((key.to_vec(), decode::<PartRow>(Table::Part, value)?))
        })?;
        for (row_key, part) in parts {
            let data_key = (
                decode_position(&row_key),
                VersionId::from_slice(&row_key[2..18]).unwrap_or_default(),
            );
            match open.get(&data_key) {
                Some(bucket) => {
                    let counter = counters.entry(*bucket).or_default();
                    counter.parts += part.size;
                    counter.metadata += u64::from(weight::ROW);
                }
                None => self.errors.push(format!("part of {:?}, which is not open", data_key.1)),
            }
            referenced.insert((data_key.0, part.data), part.size);
        }
        for (_, job) in read_queue(self.snapshot)? {
            if let QueueItem::DropPart { position, upload, data, .. } = job
                && open.contains_key(&(position, upload))
            {
                // A replaced part: a pending completion may still name it. Its length is unknown.
                referenced.insert((position, data), u64::MAX);
            }
        }
        Ok(())
    }

    fn check_intents(
        &mut self,
        is_writer_alive: &dyn Fn(u64, NodeId) -> bool,
        referenced: &mut ReferencedData,
    ) -> Result<(), StoreError> {
        let rows = self.map_rows(Table::Intent, |key, value| {
            Ok((key.to_vec(), decode::<IntentRow>(Table::Intent, value)?))
        })?;
        for (row_key, row) in rows {
            if let IntentRow::Writing { boot: writer, node, .. } = row {
                let id = VersionId::from_slice(&row_key[2..18]).unwrap_or_default();
                if is_writer_alive(writer, node) {
                    // A write may be in progress, so the length is unknown.
                    referenced.insert((decode_position(&row_key), id), u64::MAX);
                } else {
                    self.errors.push(format!("intent {id:?} of boot {writer} still stands"));
                }
            }
        }
        Ok(())
    }

    /// Counters must equal a recount of this node's rows.
    fn check_counters(&mut self) -> Result<(), StoreError> {
        let mut recount = ConsistencyCheck { snapshot: self.snapshot, errors: Vec::new() };
        let mut counted = BTreeMap::new();
        let mut referenced = recount.check_objects(&mut counted)?;
        recount.check_uploads(&mut counted, &mut referenced)?;
        let rows = self.map_rows(Table::Counter, |key, value| {
            let bucket = BucketId::from_slice(key).unwrap_or_default();
            Ok((bucket, decode::<CounterRow>(Table::Counter, value)?))
        })?;
        let stored: BTreeMap<BucketId, CounterRow> = rows.into_iter().collect();
        if stored != counted {
            self.errors.push(format!("counters say {stored:?}, a recount {counted:?}"));
        }
        Ok(())
    }

    /// Block lists must be complete for all referenced data, and there must be no others. Returns
    /// all pairs of a block and the data that lists it.
    fn check_block_lists(
        &mut self,
        referenced: &ReferencedData,
    ) -> Result<BTreeSet<(Hash, VersionId)>, StoreError> {
        let rows = self.map_rows(Table::BlockList, |key, value| {
            Ok((key.to_vec(), decode::<BlockListRow>(Table::BlockList, value)?))
        })?;
        let mut listed = BTreeSet::new();
        let mut sizes: BTreeMap<(Position, VersionId), u64> = BTreeMap::new();
        for (row_key, row) in rows {
            let id = VersionId::from_slice(&row_key[2..18]).unwrap_or_default();
            let data_key = (decode_position(&row_key), id);
            listed.insert((row.block, id));
            if !referenced.contains_key(&data_key) {
                self.errors.push(format!("block list of {id:?} is nobody's"));
            }
            let size = sizes.entry(data_key).or_default();
            if key::parse_block_list_offset(&row_key) != Some(*size)
                && referenced.get(&data_key) != Some(&u64::MAX)
            {
                self.errors.push(format!("block list of {id:?} has a hole at {size}"));
            }
            *size += u64::from(row.len);
        }
        for (data_key, size) in referenced {
            let found = sizes.get(data_key).copied().unwrap_or(0);
            if found != *size && *size != u64::MAX {
                self.errors.push(format!(
                    "data {:?}: {size} bytes, and its blocks have {found}",
                    data_key.1
                ));
            }
        }
        Ok(listed)
    }

    /// The live references, as (block, data).
    fn read_live_refs(&self) -> Result<BTreeSet<(Hash, VersionId)>, StoreError> {
        let rows = self.map_rows(Table::BlockRef, |key, value| {
            Ok((key.to_vec(), decode::<BlockRefRow>(Table::BlockRef, value)?))
        })?;
        let mut live = BTreeSet::new();
        for (row_key, row) in rows {
            let block = Hash::from_slice(&row_key[..32]).unwrap_or_default();
            let data = VersionId::from_slice(&row_key[32..]).unwrap_or_default();
            if row.is_live() {
                live.insert((block, data));
            }
        }
        Ok(live)
    }

    /// References must match the block lists.
    fn check_references(&mut self, listed: &BTreeSet<(Hash, VersionId)>) -> Result<(), StoreError> {
        let live = self.read_live_refs()?;
        for (block, data) in listed.difference(&live) {
            self.errors.push(format!("{data:?} lists block {block:?} without a reference"));
        }
        for (block, data) in live.difference(listed) {
            self.errors.push(format!("{data:?} refers to block {block:?} and does not list it"));
        }
        Ok(())
    }

    /// Each block's count must equal the number of its references here. Returns the counted blocks.
    fn check_block_counts(&mut self) -> Result<BTreeSet<Hash>, StoreError> {
        let mut counts: BTreeMap<Hash, u64> = BTreeMap::new();
        for (block, _) in self.read_live_refs()? {
            *counts.entry(block).or_default() += 1;
        }
        let rows = self.map_rows(Table::BlockCount, |key, value| {
            let block = Hash::from_slice(key).unwrap_or_default();
            Ok((block, decode::<BlockCountRow>(Table::BlockCount, value)?.refs))
        })?;
        let mut stored: BTreeMap<Hash, u64> = rows.into_iter().collect();
        let kept = self.list_kept_blocks()?;
        stored.retain(|block, refs| *refs > 0 || !kept.contains(block));
        if stored != counts {
            self.errors.push(format!("blocks are counted {stored:?}, a recount gives {counts:?}"));
        }
        Ok(stored.into_keys().collect())
    }

    /// The blocks that a site keeps until it has caught up. Some have never arrived.
    fn list_kept_blocks(&self) -> Result<BTreeSet<Hash>, StoreError> {
        let parse = |key: &[u8], _: &[u8]| {
            Ok(key.strip_prefix(kept::BLOCK_PREFIX).and_then(Hash::from_slice))
        };
        Ok(self.map_rows(Table::Meta, parse)?.into_iter().flatten().collect())
    }

    /// There must be a file for each counted block, and no others in the data directory but those
    /// of `kept` blocks.
    fn check_block_files(&mut self, host: &Host, blocks: &BTreeSet<Hash>, kept: &BTreeSet<Hash>) {
        let mut found = BTreeSet::new();
        for path in host.disk().mem.list_files() {
            let name = path.rsplit('/').next().unwrap_or_default();
            if name.ends_with(".orphan") {
                // Only the operator ends a quarantine, which `Stress::empty_quarantine` checks.
                continue;
            }
            let damaged = name.strip_suffix(".corrupted").map(|name| name.trim_end_matches(".zst"));
            if damaged
                .and_then(Hash::from_hex)
                .is_some_and(|block| blocks.contains(&block) || kept.contains(&block))
            {
                // It was unlinked, and a power failure has restored it. The monthly scrub unlinks
                // it again.
                continue;
            }
            match Hash::from_hex(name.trim_end_matches(".zst")) {
                Some(block) if path.contains("/blocks/") => drop(found.insert(block)),
                Some(_) | None if path.contains("/blocks/") || path.contains("/tmp/") => {
                    self.errors.push(format!("{path} is left over"));
                }
                Some(_) | None => {}
            }
        }
        for block in found.difference(blocks).filter(|block| !kept.contains(block)) {
            self.errors.push(format!("the file of block {block:?} is nobody's"));
        }
        for block in blocks.difference(&found) {
            self.errors.push(format!("block {block:?} has no file"));
        }
    }
}

fn decode_position(row_key: &[u8]) -> Position {
    Position(u16::from_be_bytes([row_key[0], row_key[1]]))
}

/// The queued work of a node, or of several together, with its due times.
fn read_queue(snapshot: &dyn Snapshot) -> Result<Vec<(Timestamp, QueueItem)>, StoreError> {
    let mut jobs = Vec::new();
    let mut cursor = snapshot.cursor(Table::Queue, &[], None)?;
    while cursor.advance()? {
        let due = cursor.key().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        jobs.push((Timestamp(due), table::decode(Table::Queue, cursor.value())?));
    }
    Ok(jobs)
}

/// The number of these blocks that are referenced on a host, but have no file there.
///
/// # Errors
/// The database or the disk does not read.
pub fn count_missing_files(host: &Host, blocks: &BTreeSet<Hash>) -> Result<usize, String> {
    let Some((db, files)) = host.stores() else { return Err("the node is not running".into()) };
    let counted = db.read(|snapshot| {
        let mut counted = Vec::new();
        let mut cursor = snapshot.cursor(Table::BlockCount, &[], None)?;
        while cursor.advance()? {
            if decode::<BlockCountRow>(Table::BlockCount, cursor.value())?.refs > 0 {
                let block = Hash::from_slice(cursor.key());
                counted.extend(block.filter(|block| blocks.contains(block)));
            }
        }
        Ok(counted)
    });
    let counted = counted.map_err(|error| error.to_string())?;
    let held = files.has_files(&counted).map_err(|error| error.to_string())?;
    Ok(held.into_iter().filter(|held| !held).count())
}

/// Whether a host has an intent of data that is being written.
pub fn has_write_in_progress(host: &Host) -> bool {
    let writing = host.peek(|rows| {
        let mut cursor = rows.cursor(Table::Intent, &[], None)?;
        while cursor.advance()? {
            if let IntentRow::Writing { .. } = decode(Table::Intent, cursor.value())? {
                return Ok(true);
            }
        }
        Ok(false)
    });
    writing == Some(true)
}

/// Blocks wait for days while snapshots hold them. `stress::holds` checks that they go in the end.
fn may_be_held(host: &Host, job: &QueueItem) -> bool {
    host.checks_holds() && matches!(job, QueueItem::Reap { .. })
}

pub fn has_queued_work(host: &Host) -> bool {
    let look = |snapshot: &dyn Snapshot| {
        let mut cursor = snapshot.cursor(Table::Queue, &[], None)?;
        while cursor.advance()? {
            if !decode(Table::Queue, cursor.value()).is_ok_and(|job| may_be_held(host, &job)) {
                return Ok(true);
            }
        }
        Ok(false)
    };
    host.stores().is_some_and(|(db, _)| db.read(look).unwrap_or(true))
}

/// The queued work on a host: the number of items, and a description of the first. `None` if there
/// is none.
pub fn describe_queue(host: &Host) -> Result<Option<String>, String> {
    let Some((db, _)) = host.stores() else { return Err("the node is not running".into()) };
    let mut jobs = db.read(read_queue).map_err(|error| error.to_string())?;
    jobs.retain(|(_, job)| !may_be_held(host, job));
    let first = jobs.first().map(|(due, job)| {
        let job: String = format!("{job:?}").chars().take(120).collect();
        format!("{} jobs queued, the first due at {}: {job}", jobs.len(), due.0)
    });
    Ok(first)
}

/// Whether each queued job of a host is the postponed collection of a tombstone that is gone.
pub(crate) fn has_only_obsolete_retries(host: &Host) -> Result<bool, String> {
    let Some((db, _)) = host.stores() else { return Err("the node is not running".into()) };
    let mut jobs = db.read(read_queue).map_err(|error| error.to_string())?;
    jobs.retain(|(_, job)| !may_be_held(host, job));
    for (_, job) in jobs {
        let QueueItem::Collect { table, key, since: Some(_), .. } = job else { return Ok(false) };
        let Some(table) = Table::ALL.get(usize::from(table)) else { return Ok(false) };
        if host.read_rows(*table)?.contains_key(&key) {
            return Ok(false);
        }
    }
    Ok(true)
}
