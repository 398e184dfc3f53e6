//! Writes salvaged rows into the new database, and computes anew all that hooks derive from them.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::{Hash, Position, VersionId};

use super::{CHUNK_BYTES, SalvageLoss, SalvageOptions, pages::Gap};
use crate::{
    COPY_MARKER_KEY, DAMAGED_COUNT_KEY, HELD_COUNT_KEY, ReplacedVersions, Snapshot, StoreError,
    TABLE_REPAIR_KEY, Table, WITHHELD_KEY,
    apply::BatchApplier,
    digest,
    events::{self, QueueRow},
    hook,
    kept::{self, KeepSwitch, KeptBlock, KeptObject},
    key_use,
    read::{parse_position, read_payload, read_sound},
    recount::{self, Correction, RecountQuery},
    redb::{Db, tables::WriteTables},
    reshard,
    snapshots::{self, HoldRow, OWN_SNAPSHOTS_KEY, OwnSnapshot},
    table::{
        self,
        block::{BlockCountRow, BlockListRow, BlockRefRow},
        key,
        object::{Content, ObjectRow},
        origin::{ORIGIN_KEY, OriginRow},
        queue::QueueItem,
        upload::UploadRow,
    },
    tombstone,
};

/// Keys, and values that have passed their checksums.
type SoundRows = Vec<(Vec<u8>, Vec<u8>)>;

/// Blocks whose counts one transaction checks.
const BLOCKS_PER_RECOUNT: usize = if cfg!(test) { 16 } else { 32 << 10 };

/// The data ID of a reference that stands for lost ones. No data has it, so nothing drops the
/// reference.
const UNKNOWN_DATA: VersionId = VersionId([0; 16]);

type RowChange<'a> = dyn FnMut(&mut BatchApplier<'_>, &[u8], &[u8]) -> Result<(), StoreError> + 'a;

/// The new database.
pub(super) struct Target {
    db: Db,
    options: SalvageOptions,
    /// The tables that may have lost rows, and where their damaged pages are.
    damaged: BTreeMap<Table, Option<Gap>>,
}

impl Target {
    pub(super) fn new(db: Db, options: SalvageOptions) -> Self {
        Self { db, options, damaged: BTreeMap::new() }
    }

    pub(super) fn record_damage(&mut self, table: Table, gap: Option<Gap>) {
        self.damaged.insert(table, gap);
    }

    fn is_damaged(&self, table: Table) -> bool {
        self.damaged.contains_key(&table)
    }

    /// Makes changes in one durable transaction.
    fn change<T>(
        &self,
        change: impl FnOnce(&mut BatchApplier<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let transaction = self.db.begin_durable()?;
        let mut replaced = ReplacedVersions::default();
        let mut tables = WriteTables::new(&transaction, &self.db, &mut replaced);
        let result =
            change(&mut BatchApplier::new(&mut tables, self.options.now, self.options.delays))?;
        drop(tables);
        self.db.damage.guard_write(|| transaction.commit())?;
        Ok(result)
    }

    /// Calls `change` for each row whose key has this prefix, in transactions of bounded size.
    fn change_each(
        &self,
        table: Table,
        prefix: &[u8],
        change: &mut RowChange<'_>,
    ) -> Result<(), StoreError> {
        let until = key::after_prefix(prefix);
        let mut from = prefix.to_vec();
        loop {
            let rows = self.read_chunk(table, &from, until.as_deref())?;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            from = key::successor(last);
            self.change(|applier| {
                rows.iter().try_for_each(|(key, value)| change(applier, key, value))
            })?;
        }
    }

    fn read_chunk(
        &self,
        table: Table,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<SoundRows, StoreError> {
        let snapshot = self.db.snapshot()?;
        let mut cursor = snapshot.cursor(table, from, until)?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        while bytes < CHUNK_BYTES && cursor.advance()? {
            let value = cursor.value().require(table)?;
            bytes += cursor.key().len() + value.len();
            rows.push((cursor.key().to_vec(), value.to_vec()));
        }
        Ok(rows)
    }

    /// Returns the number of rows that it has taken.
    pub(super) fn add_rows(&self, table: Table, rows: SoundRows) -> Result<u64, StoreError> {
        if rows.is_empty() {
            return Ok(0);
        }
        self.change(|applier| {
            let mut added = 0;
            for (row_key, value) in &rows {
                match self.add_row(applier, table, row_key, value) {
                    Ok(()) => added += 1,
                    Err(error @ StoreError::Damaged { .. }) => log::warn!("salvage: {error}"),
                    Err(error) => return Err(error),
                }
            }
            Ok(added)
        })
    }

    /// Changes nothing if it fails with [`StoreError::Damaged`].
    fn add_row(
        &self,
        applier: &mut BatchApplier<'_>,
        table: Table,
        row_key: &[u8],
        value: &[u8],
    ) -> Result<(), StoreError> {
        digest::fingerprint_position(table, row_key)?;
        // A damaged link may lead to a page twice. The new database has a boot counter already.
        if table != Table::Meta && applier.writer.get(table, row_key)?.is_some() {
            return Ok(());
        }
        let is_tombstone = tombstone::is_tombstone(table, value)?;
        if table == Table::Object {
            self.count_object(applier, row_key, &table::decode(table, value)?)?;
        } else if table == Table::Upload {
            count_upload(applier, row_key, &table::decode(table, value)?)?;
        } else if table == Table::Bucket {
            reshard::track_unfinished(applier.writer, row_key, &table::decode(table, value)?)?;
        }
        if is_tombstone && self.is_damaged(Table::Queue) {
            hook::queue_collection(applier, table, row_key, value)?;
        }
        applier.replace_row(table, row_key, None, Some(value))
    }

    fn count_object(
        &self,
        applier: &mut BatchApplier<'_>,
        row_key: &[u8],
        row: &ObjectRow,
    ) -> Result<(), StoreError> {
        if let Content::Inline(meta) = &row.content {
            let position = parse_position(Table::Object, row_key)?;
            match read_payload(&*applier.writer, position, row.version, meta.size) {
                Ok(_) => {}
                // The row still tells the operator which object is lost.
                Err(StoreError::Damaged { .. }) if !self.options.has_other_copies => {
                    request_repair_of_tables(applier)?;
                }
                // Replicas compare only rows. Without this one, the recovery fetches it with its
                // payload.
                Err(error) => return Err(error),
            }
        }
        hook::count_object(applier, row_key, None, Some(row))?;
        key_use::record_use(applier.writer, row.content.meta().and_then(|meta| meta.sse))
    }

    /// Call it after the last row.
    pub(super) fn recompute_counts(&self) -> Result<(), StoreError> {
        if self.is_damaged(Table::BlockRef) {
            self.change_each(Table::BlockList, &[], &mut restore_reference)?;
        }
        if self.is_damaged(Table::Meta) {
            self.restore_settings()?;
        }
        if self.is_damaged(Table::Object) && self.options.has_other_copies {
            self.remove_orphaned_payloads()?;
        }
        self.recount_blocks()?;
        if self.is_damaged(Table::BlockCount) {
            self.change_each(Table::Meta, kept::BLOCK_PREFIX, &mut restore_kept_count)?;
        }
        let tables_with_work = [Table::Meta, Table::Queue, Table::Fetch, Table::BlockError];
        if tables_with_work.into_iter().any(|it| self.is_damaged(it)) {
            self.change_each(Table::BlockCount, &[], &mut |applier, row_key, value| {
                self.queue_block(applier, row_key, value)
            })?;
        }
        self.recount_events()?;
        let held = self.count_held_rows()?;
        self.change(|applier| {
            if applier.writer.get(Table::Meta, DAMAGED_COUNT_KEY)?.is_some() {
                request_repair_of_tables(applier)?;
            }
            applier.writer.delete(Table::Meta, WITHHELD_KEY)?;
            applier.write_count(Table::Meta, HELD_COUNT_KEY, &held)
        })
    }

    fn count_held_rows(&self) -> Result<u64, StoreError> {
        let mut held = 0;
        self.change_each(Table::Meta, &key::held_range(&[]).0, &mut |_, _, _| {
            held += 1;
            Ok(())
        })?;
        Ok(held)
    }

    /// Only the row of an object removes its payload, and a lost row never returns if it has been
    /// replaced since. The recovery fetches all other rows with their payloads.
    fn remove_orphaned_payloads(&self) -> Result<(), StoreError> {
        let mut position = None;
        let mut used = BTreeSet::new();
        self.change_each(Table::Inline, &[], &mut |applier, row_key, _| {
            let at = parse_position(Table::Inline, row_key)?;
            if position.replace(at) != Some(at) {
                used = list_payload_keys(&*applier.writer, at)?;
            }
            if used.contains(row_key) {
                return Ok(());
            }
            applier.writer.delete(Table::Inline, row_key)?;
            // The journal may bring a version that relies on this payload.
            request_repair_of_tables(applier)
        })
    }

    fn recount_blocks(&self) -> Result<(), StoreError> {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            next = self.change(|applier| {
                let question = RecountQuery::Blocks { from, limit: BLOCKS_PER_RECOUNT };
                let result = recount::run_recount(&question, &*applier.writer)?;
                for correction in result.corrections {
                    let correction = self.replace_lost_references(applier, correction)?;
                    recount::apply_correction(applier, &correction)?;
                }
                Ok(result.next)
            })?;
        }
        Ok(())
    }

    /// Keeps a block for good whose lost references no replica brings back: an object at another
    /// node may need it.
    fn replace_lost_references(
        &self,
        applier: &mut BatchApplier<'_>,
        correction: Correction,
    ) -> Result<Correction, StoreError> {
        let Correction::Block { block, refs: refs @ ..0 } = correction else {
            return Ok(correction);
        };
        let is_lost = self.is_damaged(Table::BlockRef)
            && (!self.options.has_other_copies || has_withheld_rows(&*applier.writer)?);
        let is_added = is_lost
            && add_reference(applier, block, UNKNOWN_DATA, BlockRefRow::Live { owner: None })?;
        Ok(Correction::Block { block, refs: refs + i64::from(is_added) })
    }

    /// Queues the work for a block again, because its row in a queue may be lost.
    fn queue_block(
        &self,
        applier: &mut BatchApplier<'_>,
        row_key: &[u8],
        value: &[u8],
    ) -> Result<(), StoreError> {
        let Some(block) = Hash::from_slice(row_key) else { return Ok(()) };
        let count: BlockCountRow = table::decode(Table::BlockCount, value)?;
        // A kept block waits with a row of `Meta`, and has none in the queue.
        let may_have_been_kept = self.is_damaged(Table::Meta);
        if count.refs == 0 && (may_have_been_kept || self.is_damaged(Table::Queue)) {
            if may_have_been_kept {
                kept::keep_block(applier.writer, block)?;
            }
            applier.enqueue(applier.at.after(applier.delays.block), &QueueItem::Reap { block })
        } else if count.refs > 0
            && (self.is_damaged(Table::Fetch) || self.is_damaged(Table::BlockError))
        {
            applier.enqueue(applier.at, &QueueItem::Fetch { block })
        } else {
            Ok(())
        }
    }

    fn recount_events(&self) -> Result<(), StoreError> {
        let mut waiting: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
        self.change_each(Table::Meta, &events::queue_key(""), &mut |_, row_key, _| {
            waiting.insert(row_key.to_vec(), 0);
            Ok(())
        })?;
        self.change_each(Table::Event, &[], &mut |_, row_key, _| {
            if let Some(webhook) = key::webhook_of(row_key) {
                *waiting.entry(events::queue_key(webhook)).or_default() += 1;
            }
            Ok(())
        })?;
        self.change(|applier| {
            for (row_key, waiting) in waiting {
                let row: QueueRow =
                    read_sound(applier.writer, Table::Meta, &row_key)?.unwrap_or_default();
                applier.writer.put(
                    Table::Meta,
                    &row_key,
                    &table::encode(&QueueRow { waiting, ..row }),
                )?;
            }
            Ok(())
        })
    }

    /// Replaces lost rows of [`Table::Meta`] whose absence would let the node delete data.
    fn restore_settings(&self) -> Result<(), StoreError> {
        let mut epoch = None;
        self.change_each(Table::Meta, key::SNAPSHOT_PREFIX, &mut |_, _, value| {
            let hold = table::decode::<HoldRow>(Table::Meta, value).ok();
            epoch = epoch.max(hold.map(|hold| hold.last_epoch + 1));
            Ok(())
        })?;
        let mut switch: Option<KeepSwitch> = None;
        self.change_each(Table::Meta, kept::PREFIX, &mut |applier, row_key, value| {
            let switch =
                switch.get_or_insert(KeepSwitch { keeps_objects: true, ..KeepSwitch::default() });
            if row_key.starts_with(kept::BLOCK_PREFIX) {
                let block: KeptBlock = table::decode(Table::Meta, value)?;
                switch.generation = switch.generation.max(block.generation);
            } else if row_key.starts_with(kept::OBJECT_PREFIX) {
                // They may have been offered to the operator, so they stay until a decision.
                let object: KeptObject = table::decode(Table::Meta, value)?;
                switch.generation = switch.generation.max(object.generation);
                switch.losses = switch.losses.max(object.losses + 1);
                // Its pins may be lost. The job writes them again.
                let object = table::encode(&KeptObject { is_pinned: false, ..object });
                applier.writer.put(Table::Meta, row_key, &object)?;
            }
            Ok(())
        })?;
        let defaults = [
            (snapshots::EPOCH_KEY, epoch.as_ref().map(table::encode)),
            (kept::SWITCH_KEY, switch.as_ref().map(table::encode)),
            // The rows may be foreign.
            (ORIGIN_KEY, Some(table::encode(&OriginRow::default()))),
            (OWN_SNAPSHOTS_KEY, Some(table::encode(&Vec::<OwnSnapshot>::new()))),
        ];
        self.change(|applier| {
            for (row_key, value) in defaults {
                if let (None, Some(value)) = (applier.writer.get(Table::Meta, row_key)?, value) {
                    applier.writer.put(Table::Meta, row_key, &value)?;
                }
            }
            Ok(())
        })
    }

    /// Makes the next start recover. Call it before [`Self::recompute_counts`], which replaces the
    /// number of held rows.
    pub(super) fn mark_as_incomplete(&self) -> Result<(), StoreError> {
        let held = self.count_held_rows()?;
        let gap = self.damaged.get(&Table::Meta).and_then(Option::as_ref);
        self.change(|applier| {
            let lacks_held_rows =
                match read_sound::<u64>(applier.writer, Table::Meta, HELD_COUNT_KEY)? {
                    Some(before) => before > held,
                    None => gap.is_some_and(|gap| gap.contains(HELD_COUNT_KEY)),
                };
            // A lost reference is restored or replaced, and a local row is no data.
            let is_data = |table: &Table| is_replicated(*table) && *table != Table::BlockRef;
            let lacks_withheld_rows =
                self.damaged.keys().any(is_data) && has_withheld_rows(&*applier.writer)?;
            let loss = if lacks_held_rows || lacks_withheld_rows {
                SalvageLoss::HeldRows
            } else {
                SalvageLoss::Rows
            };
            // No start may have seen the result of an earlier salvage yet.
            let loss = loss.max(SalvageLoss::read(&*applier.writer)?.unwrap_or(loss));
            applier.writer.put(Table::Meta, COPY_MARKER_KEY, loss.to_marker())
        })
    }
}

/// Whether the other nodes lack damaged rows of this one, although the layout may have several
/// copies.
fn has_withheld_rows(rows: &dyn Snapshot) -> Result<bool, StoreError> {
    Ok(rows.get(Table::Meta, WITHHELD_KEY)?.is_some())
}

fn is_replicated(table: Table) -> bool {
    table == Table::Inline
        || digest::SHARDED_TABLES.contains(&table)
        || digest::FULL_COPY_TABLES.contains(&table)
}

fn count_upload(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    row: &UploadRow,
) -> Result<(), StoreError> {
    if row.is_open() {
        hook::start_counting_parts(applier, row_key)?;
    }
    hook::count_upload(applier, row_key, None, Some(row))?;
    key_use::record_use(applier.writer, row.sse())
}

/// The keys of the payloads of the objects at a position.
fn list_payload_keys(
    rows: &dyn Snapshot,
    position: Position,
) -> Result<BTreeSet<Vec<u8>>, StoreError> {
    let (from, until) = key::position_range(position);
    let mut cursor = rows.cursor(Table::Object, &from, until.as_deref())?;
    let mut keys = BTreeSet::new();
    while cursor.advance()? {
        let row: ObjectRow = table::decode(Table::Object, cursor.value())?;
        if let Content::Inline(_) = row.content {
            keys.insert(key::inline(position, row.version));
        }
    }
    Ok(keys)
}

fn request_repair_of_tables(applier: &mut BatchApplier<'_>) -> Result<(), StoreError> {
    // A running repair has counted rows of the old database, and would report them again at its
    // end.
    applier.writer.delete(Table::Meta, TABLE_REPAIR_KEY)?;
    applier.writer.put(Table::Meta, DAMAGED_COUNT_KEY, &table::encode(&0_u64))
}

/// Adds a reference without counting it. Returns false if it has a row already.
fn add_reference(
    applier: &mut BatchApplier<'_>,
    block: Hash,
    data: VersionId,
    reference: BlockRefRow,
) -> Result<bool, StoreError> {
    let row_key = key::block_ref(block, data);
    let is_new = applier.writer.get(Table::BlockRef, &row_key)?.is_none();
    if is_new {
        applier.replace_row(Table::BlockRef, &row_key, None, Some(&table::encode(&reference)))?;
    }
    Ok(is_new)
}

/// Restores the reference of a row in a block list, if this node has counted references to its
/// block.
fn restore_reference(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    value: &[u8],
) -> Result<(), StoreError> {
    let block = table::decode::<BlockListRow>(Table::BlockList, value)?.block;
    let count: Option<BlockCountRow> =
        read_sound(applier.writer, Table::BlockCount, &key::block_count(block))?;
    if let Some(data) = key::data_of(row_key).filter(|_| count.is_some_and(|count| count.refs > 0))
    {
        add_reference(
            applier,
            block,
            data,
            BlockRefRow::Live { owner: key::position_of(row_key) },
        )?;
    }
    Ok(())
}

/// Gives a kept block its count again. Without one, it would be an orphan.
fn restore_kept_count(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    _: &[u8],
) -> Result<(), StoreError> {
    let Some(block) = Hash::from_slice(&row_key[kept::BLOCK_PREFIX.len()..]) else { return Ok(()) };
    if applier.writer.get(Table::BlockCount, &key::block_count(block))?.is_none() {
        hook::change_refcount(applier, block, 0, None)?;
    }
    Ok(())
}
