//! The transaction body: applies a batch to the tables. Synchronous, deterministic, and total for
//! valid batches.

use std::time::Duration;

use mews_base::{id::Hash, time::Timestamp};
use serde::Serialize;

use super::{
    Applied, Batch, Op, Outcome, StoreError, Stored, Table, Writer,
    block::presence::newest_key,
    claim,
    digest::{self, Fingerprint, RowHash},
    events, guard, hook, kept, key_use,
    read::{read_count, read_sound},
    recount, reshard, tombstone, trash, versions,
};
use crate::table::{
    self,
    access::{AccessKeyRow, AliasRow, BucketRow, SettingRow},
    ballot::BallotRow,
    block::{BlockCountRow, BlockListRow, BlockRefRow, FetchRow},
    key, merge,
    object::ObjectRow,
    queue::QueueItem,
    token::AdminTokenRow,
    upload::{IntentRow, ManifestRow, PartRow, UploadRow},
};

/// How long hooks delay the work that they queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletionDelays {
    /// How long an unreferenced block stays on disk.
    pub block: Duration,
    /// How long a tombstone is kept.
    pub tombstone: Duration,
}

/// Applies a batch: checks its guards against the state before it, then makes its changes in order,
/// hooks included.
///
/// # Errors
/// Those of the engine, or [`StoreError::Damaged`] for a stored or incoming row that does not
/// decode. The transaction then holds a part of the batch and must be aborted.
pub fn apply_batch(
    batch: &Batch,
    writer: &mut dyn Writer,
    delays: &DeletionDelays,
) -> Result<Outcome, StoreError> {
    if let Some(guard) = guard::find_failing_guard(batch, writer)? {
        return Ok(Outcome::Refused { guard });
    }
    let mut applier = BatchApplier::new(writer, batch.at, *delays);
    applier.stored_block = batch.stored;
    applier.bypasses_trash = batch.bypasses_trash;
    applier.ops = &batch.ops;
    for (index, op) in batch.ops.iter().enumerate() {
        applier.op_index = index;
        applier.apply_op(op)?;
        debug_assert!(!applier.replaces_damaged, "the next change would not be counted");
    }
    debug_assert!(
        applier.applied.superseded.is_sorted_by_key(|row| row.op),
        "`find_superseded` searches by the index of the change"
    );
    if let Some(block) = batch.stored {
        applier.writer.put(Table::Meta, &newest_key(block), &table::encode(&block))?;
    }
    Ok(Outcome::Applied(applier.applied))
}

fn invalid_row_error(table: Table, reason: &str) -> StoreError {
    StoreError::Damaged { table, reason: reason.to_owned() }
}

pub(super) fn read_intent(
    intent_key: &[u8],
    snapshot: &dyn Writer,
) -> Result<Option<IntentRow>, StoreError> {
    table::decode_optional(Table::Intent, snapshot.get(Table::Intent, intent_key)?)
}

/// Whether this intent voids the rows of `table` under its id. Void rows are never stored again,
/// even from a peer.
pub(super) fn is_voided_by(table: Table, intent: Option<IntentRow>) -> bool {
    match intent {
        None | Some(IntentRow::Writing { .. } | IntentRow::Abandoned) => false,
        Some(IntentRow::Done) => table == Table::Part,
        Some(IntentRow::Dropped) => true,
    }
}

pub(super) struct BatchApplier<'a> {
    pub(super) writer: &'a mut dyn Writer,
    pub(super) at: Timestamp,
    /// The block whose file is known to be on this node.
    pub(super) stored_block: Option<Hash>,
    /// See [`Batch::bypasses_trash`].
    pub(super) bypasses_trash: bool,
    ops: &'a [Op],
    /// Index of the current change in `ops`.
    pub(super) op_index: usize,
    pub(super) delays: DeletionDelays,
    pub(super) applied: Applied,
    /// Whether the row being merged replaces a damaged one, which all counts and the fingerprint
    /// include already. Usually it is the same row. If not, the counts are wrong until the recount
    /// that the merge requests.
    pub(super) replaces_damaged: bool,
}

impl<'a> BatchApplier<'a> {
    pub(super) fn new(writer: &'a mut dyn Writer, at: Timestamp, delays: DeletionDelays) -> Self {
        Self {
            writer,
            at,
            stored_block: None,
            bypasses_trash: false,
            ops: &[],
            op_index: 0,
            delays,
            applied: Applied::default(),
            replaces_damaged: false,
        }
    }

    fn apply_op(&mut self, op: &Op) -> Result<(), StoreError> {
        match op {
            Op::Merge { table, key, value, inline } => {
                if inline.is_some() && *table != Table::Object {
                    return Err(invalid_row_error(*table, "only object rows carry a payload"));
                }
                self.merge(*table, key, value, inline.as_deref())?;
                self.replaces_damaged = false;
                Ok(())
            }
            Op::Remove { table, key } => self.remove_with_hooks(*table, key),
            Op::Forget { table, key } => hook::forget_row(self, *table, key),
            Op::Correct(correction) => recount::apply_correction(self, correction),
            Op::Collect { table, key, value } => self.collect_tombstone(*table, key, value),
            Op::Enqueue { due, job } => self.enqueue(*due, job),
            Op::Reap { block } => self.reap_block(*block),
            Op::Claim { key, ballot, proposal, writer } => {
                let proposal = proposal.as_ref();
                let sender = writer.as_deref().copied();
                let delay = self.delays.tombstone;
                let claimed = claim::apply_claim(
                    self.writer,
                    self.at,
                    key,
                    *ballot,
                    proposal,
                    sender,
                    delay,
                )?;
                self.applied.claimed = Some(Box::new(claimed));
                Ok(())
            }
        }
    }
    pub(super) fn merge(
        &mut self,
        table: Table,
        key: &[u8],
        value: &[u8],
        inline: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        if self.is_void(table, key)? {
            return self.drop_late_part(table, key, value);
        }
        #[allow(clippy::wildcard_enum_match_arm, reason = "other tables are refused")]
        match table {
            Table::Object => {
                let merged = self.merge_row::<ObjectRow>(key, value)?;
                let sse = merged.after.content.meta().and_then(|meta| meta.sse);
                key_use::record_use(self.writer, sse)?;
                hook::on_object_merged(self, key, &merged, inline)?;
                versions::assign_missing_slot(self, key, &merged)
            }
            Table::Upload => {
                let merged = self.merge_row::<UploadRow>(key, value)?;
                key_use::record_use(self.writer, merged.after.sse())?;
                hook::on_upload_merged(self, key, &merged)
            }
            Table::Part => {
                let merged = self.merge_row::<PartRow>(key, value)?;
                hook::on_part_merged(self, key, &merged)
            }
            Table::Intent => {
                let merged = self.merge_row::<IntentRow>(key, value)?;
                hook::on_intent_merged(self, key, &merged)
            }
            Table::BlockRef => {
                let merged = self.merge_row::<BlockRefRow>(key, value)?;
                hook::on_block_ref_changed(self, key, merged.before, Some(merged.after))?;
                hook::collect_dropped_ref(self, key, &merged)
            }
            Table::Alias => self.merge_row::<AliasRow>(key, value).map(drop),
            Table::Bucket => {
                let merged = self.merge_row::<BucketRow>(key, value)?;
                reshard::track_unfinished(self.writer, key, &merged.after)?;
                trash::hook::keep_deleted_bucket(self, key, &merged)?;
                if merged.after.deleted { self.delete_settings(key) } else { Ok(()) }
            }
            Table::AccessKey => self.merge_access_key(key, value),
            Table::AdminToken => self.merge_row::<AdminTokenRow>(key, value).map(drop),
            Table::Setting => self.merge_row::<SettingRow>(key, value).map(drop),
            Table::Manifest => self.merge_row::<ManifestRow>(key, value).map(drop),
            Table::BlockList => self.merge_row::<BlockListRow>(key, value).map(drop),
            // A local register: the last write wins. Batches must not change the format marker.
            Table::Meta if key == super::FORMAT_KEY || key == super::BOOT_COUNT_KEY => {
                let reason = "the format marker and the boot counter are set at open only";
                Err(invalid_row_error(table, reason))
            }
            Table::Meta | Table::BlockError => self.writer.put(table, key, value),
            Table::Event => events::enqueue_event(self, key, value),
            Table::Delivered => events::mark_delivered(self, key),
            Table::Ballot => {
                // A local register too. Its writers guard it with the value that they read.
                table::decode::<BallotRow>(table, value)?;
                self.writer.put(table, key, value)
            }
            _ => Err(invalid_row_error(table, "rows of this kind are kept by hooks, not merged")),
        }
    }

    /// Whether a row's data or upload has been dropped, or its bucket deleted, so that the row must
    /// not be stored again.
    fn is_void(&self, table: Table, row_key: &[u8]) -> Result<bool, StoreError> {
        if table == Table::Setting {
            let bucket = key::bucket_of_setting(row_key)
                .ok_or_else(|| invalid_row_error(table, "key too short"))?;
            return self.is_bucket_deleted(bucket);
        }
        if !matches!(table, Table::Part | Table::Manifest | Table::BlockList) {
            return Ok(false);
        }
        let intent_key =
            key::intent_of(row_key).ok_or_else(|| invalid_row_error(table, "key too short"))?;
        Ok(is_voided_by(table, read_intent(intent_key, self.writer)?))
    }

    /// Queues the removal of a part that arrives after its upload has ended. Its writer closes the
    /// intent of its data, so nothing else would collect the data. The job keeps it if the object
    /// contains the part. Replicas that send the part later send no intent.
    fn drop_late_part(
        &mut self,
        table: Table,
        row_key: &[u8],
        value: &[u8],
    ) -> Result<(), StoreError> {
        if table != Table::Part {
            return Ok(());
        }
        let data = table::decode::<PartRow>(table, value)?.data;
        let position = super::read::parse_position(table, row_key)?;
        let intent = key::intent(position, data);
        let closes_intent =
            |op: &Op| matches!(op, Op::Merge { table: Table::Intent, key, .. } if *key == intent);
        if !self.ops.iter().any(closes_intent) {
            return Ok(());
        }
        let upload =
            key::data_of(row_key).ok_or_else(|| invalid_row_error(table, "key too short"))?;
        self.enqueue(self.at, &QueueItem::DropPart { position, upload, data, since: None })
    }

    /// Replaces a row's value, or removes the row, and updates its fingerprint.
    pub(super) fn replace_row(
        &mut self,
        table: Table,
        row_key: &[u8],
        before: Option<&[u8]>,
        after: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        debug_assert!(
            !self.replaces_damaged || after.is_some(),
            "only a merge replaces a damaged row"
        );
        match after {
            Some(value) => self.writer.put(table, row_key, value)?,
            None => self.writer.delete(table, row_key)?,
        }
        let Some(position) = digest::fingerprint_position(table, row_key)? else { return Ok(()) };
        if before == after || self.replaces_damaged {
            return Ok(());
        }
        let key = digest::fingerprint_key(table, position);
        let stored = read_count::<Fingerprint>(self.writer, Table::Fingerprint, &key)?;
        // A damaged one is unchanged until the repair of tables rebuilds it.
        let Some(mut fingerprint) = stored else { return Ok(()) };
        if let Some(value) = before {
            fingerprint.subtract(RowHash::of(row_key, value));
        }
        if let Some(value) = after {
            fingerprint.add(RowHash::of(row_key, value));
        }
        self.write_count(Table::Fingerprint, &key, &fingerprint)
    }

    /// Stores a count. One that is zero has no row.
    pub(super) fn write_count<R: Serialize + Default + PartialEq>(
        &mut self,
        table: Table,
        row_key: &[u8],
        count: &R,
    ) -> Result<(), StoreError> {
        if *count == R::default() {
            self.writer.delete(table, row_key)
        } else {
            self.writer.put(table, row_key, &table::encode(count))
        }
    }
    pub(super) fn delete_row(&mut self, table: Table, row_key: &[u8]) -> Result<(), StoreError> {
        let before = self.writer.get(table, row_key)?;
        match before {
            Some(Stored::Sound(before)) => self.replace_row(table, row_key, Some(&before), None),
            // Its hash is unknown, so the repair of tables corrects the fingerprint.
            Some(Stored::Damaged) => self.writer.delete(table, row_key),
            None => Ok(()),
        }
    }

    /// Judges by this node's row alone. A deleted bucket stays deleted.
    fn is_bucket_deleted(&self, bucket: &[u8]) -> Result<bool, StoreError> {
        Ok(read_sound::<BucketRow>(self.writer, Table::Bucket, bucket)?
            .is_some_and(|row| row.deleted))
    }

    /// Deletes the settings of a deleted bucket, because its own row stays for ever.
    fn delete_settings(&mut self, bucket: &[u8]) -> Result<(), StoreError> {
        // Whether the bucket's row was damaged does not matter for these rows.
        self.replaces_damaged = false;
        let mut keys = Vec::new();
        let until = key::after_prefix(bucket);
        let mut cursor = self.writer.cursor(Table::Setting, bucket, until.as_deref())?;
        while cursor.advance()? {
            keys.push(cursor.key().to_vec());
        }
        drop(cursor);
        for key in keys {
            trash::hook::keep_row(self, Table::Setting, &key)?;
            self.delete_row(Table::Setting, &key)?;
        }
        Ok(())
    }

    /// Removes entries of deleted buckets from the key's list of buckets, also when another node
    /// sends them again. Every request reads the list, and it would grow with each bucket that the
    /// key creates and deletes. Deleted buckets stay deleted, so these entries mean nothing.
    fn merge_access_key(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let merge::Merged { before, after: mut row, .. } =
            self.merge_row::<AccessKeyRow>(key, value)?;
        let count = row.buckets.len();
        // A lookup of all buckets for each new one would be quadratic. This way, a new one costs at
        // most 16 on average. The new one is always looked up. Otherwise, an entry that one node
        // has removed could come back to it for ever.
        if let Some(before) = before
            && before.buckets.len() + 1 == count
            && !count.is_multiple_of(count.div_ceil(16).next_power_of_two())
            && let Some(new) = row.buckets.keys().find(|it| !before.buckets.contains_key(it))
            && !self.is_bucket_deleted(&new.0)?
        {
            return Ok(());
        }
        let mut deleted = Vec::new();
        for bucket in row.buckets.keys() {
            if self.is_bucket_deleted(&bucket.0)? {
                deleted.push(*bucket);
            }
        }
        if deleted.is_empty() {
            return Ok(());
        }
        row.buckets.retain(|bucket, _| !deleted.contains(bucket));
        let stored = self.writer.get(Table::AccessKey, key)?.and_then(Stored::sound);
        self.replace_row(Table::AccessKey, key, stored.as_deref(), Some(&table::encode(&row)))
    }

    fn merge_row<R: merge::Row>(
        &mut self,
        key: &[u8],
        value: &[u8],
    ) -> Result<merge::Merged<R>, StoreError> {
        let stored = self.writer.get(R::TABLE, key)?;
        self.replaces_damaged = stored == Some(Stored::Damaged);
        if self.replaces_damaged {
            self.request_recount()?;
        }
        let stored = stored.and_then(Stored::sound);
        let merged = merge::merge_with_stored::<R>(stored.as_deref(), value)?;
        if let Some(bytes) = &merged.bytes_to_write {
            self.replace_row(R::TABLE, key, stored.as_deref(), Some(bytes))?;
        }
        Ok(merged)
    }

    fn remove_with_hooks(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        #[allow(clippy::wildcard_enum_match_arm, reason = "most rows have no hook")]
        match table {
            Table::Object => {
                if let Some(value) = self.writer.get(table, key)? {
                    hook::on_object_removed(self, key, &table::decode(table, &value)?)?;
                }
            }
            Table::Upload => {
                if let Some(value) = self.writer.get(table, key)? {
                    hook::on_upload_removed(self, key, &table::decode(table, &value)?)?;
                }
            }
            Table::BlockRef => {
                if let Some(value) = self.writer.get(table, key)? {
                    let before: BlockRefRow = table::decode(table, &value)?;
                    hook::on_block_ref_changed(self, key, Some(before), None)?;
                }
            }
            Table::Meta if key == super::FORMAT_KEY || key == super::BOOT_COUNT_KEY => {
                let reason = "the format marker and the boot counter stay";
                return Err(invalid_row_error(table, reason));
            }
            Table::BlockList => {
                kept::keep_row(self.writer, (table, kept::LIST_PREFIX), key)?;
                trash::hook::keep_row(self, table, key)?;
            }
            Table::Manifest => {
                kept::keep_row(self.writer, (table, kept::MANIFEST_PREFIX), key)?;
                trash::hook::keep_row(self, table, key)?;
            }
            Table::Event => events::on_event_removed(self, key)?,
            Table::Part => {
                if let Some(value) = self.writer.get(table, key)? {
                    hook::on_part_removed(self, key, &value)?;
                }
            }
            Table::Inline
            | Table::BlockCount
            | Table::Counter
            | Table::Fingerprint
            | Table::OpenUpload => {
                let reason = "rows of this kind are kept by hooks, not removed";
                return Err(invalid_row_error(table, reason));
            }
            // No hook: the job that removes these rows also drops their data.
            _ => {}
        }
        self.delete_row(table, key)
    }

    fn collect_tombstone(
        &mut self,
        table: Table,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), StoreError> {
        if !tombstone::is_tombstone(table, value)? {
            return Err(invalid_row_error(table, "only tombstones are collected"));
        }
        if self.writer.get(table, key)?.is_some_and(|stored| stored.equals(value))
            && tombstone::is_tombstone_obsolete(&*self.writer, table, key, value)?
            && !tombstone::is_recent_tombstone(table, value, self.at, self.delays.tombstone)?
        {
            self.replace_row(table, key, Some(value), None)?;
            if table == Table::Object {
                trash::hook::keep_tombstone(self, key, value)?;
            }
            let count = self.writer.get(Table::Meta, super::COLLECTED_COUNT_KEY)?;
            let count =
                count.and_then(|count| Some(u64::from_be_bytes(count.sound()?.try_into().ok()?)));
            let count = count.unwrap_or(0) + 1;
            self.writer.put(Table::Meta, super::COLLECTED_COUNT_KEY, &count.to_be_bytes())?;
        }
        Ok(())
    }

    /// Queues a job, due at `due` at the earliest. An equal job queued for that time may be running
    /// and have read the state before this change. So this one becomes another row, a millisecond
    /// later.
    pub(super) fn enqueue(
        &mut self,
        mut due: Timestamp,
        job: &QueueItem,
    ) -> Result<(), StoreError> {
        if let QueueItem::Fetch { block } | QueueItem::Follow { block, .. } = job {
            let writer =
                if let QueueItem::Follow { writer, .. } = job { Some(*writer) } else { None };
            let row = FetchRow { queued_at: due, writer };
            return self.writer.put(Table::Fetch, &key::block_count(*block), &table::encode(&row));
        }
        let value = table::encode(job);
        if let QueueItem::Reap { block } = job
            && due >= key::TRASHED_FROM
        {
            let count_key = key::block_count(*block);
            let count = read_sound::<BlockCountRow>(self.writer, Table::BlockCount, &count_key)?;
            let last_data = count.and_then(|count| count.last_data);
            let key = table::queue::to_waiting_key(due, *block, last_data);
            return self.writer.put(Table::Queue, &key, &value);
        }
        let hash = blake3::hash(&value);
        // It is not running yet. And the end of a snapshot's hold finds its blocks by their exact
        // due time.
        let is_waiting_reap = matches!(job, QueueItem::Reap { .. }) && due > self.at;
        loop {
            let key = key::queue(due, &hash);
            if is_waiting_reap || self.writer.get(Table::Queue, &key)?.is_none() {
                return self.writer.put(Table::Queue, &key, &value);
            }
            due.0 = due.0.saturating_add(1);
        }
    }

    fn reap_block(&mut self, block: Hash) -> Result<(), StoreError> {
        let key = key::block_count(block);
        // If the row is damaged, there may be references to the block.
        let row = read_sound::<BlockCountRow>(self.writer, Table::BlockCount, &key)?;
        if row.is_none_or(|row| row.refs > 0) {
            return Ok(());
        }
        let uncounted = recount::count_references(self.writer, block)?;
        if uncounted > 0 {
            // A wrong count must not cost a block.
            hook::change_refcount(self, block, recount::signed_difference(uncounted, 0), None)?;
            return self.request_recount();
        }
        if !kept::defer_reap(self.writer, block)? {
            for table in [Table::BlockCount, Table::Fetch, Table::BlockError] {
                self.writer.delete(table, &key)?;
            }
            self.writer.put(Table::Meta, &key::pending_unlink(block), &table::encode(&()))?;
            self.applied.reaped.push(block);
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "apply_tests.rs"]
mod tests;
