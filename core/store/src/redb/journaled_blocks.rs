//! The blocks in the journal: a checkpoint makes their files durable, or stashes them.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use ::redb::WriteTransaction;
use mews_base::id::Hash;

use super::{
    Db,
    journaled::{Journal, undecodable_record_error},
};
use crate::{
    Snapshot, StoreError, Table,
    block::{Payload, deferred::DeferredBlock, files::BlockStore},
    journal::{JournalRecords, RecoveredJournal, parse_journal},
    table::key,
};

/// Runs the sync of the data directories for a checkpoint. Commits wait for it, so it should leave
/// a slow one to another thread.
pub type SyncRunner = fn(Box<dyn FnOnce() + Send>);

impl Db {
    /// Sets the block store whose deferred blocks this database commits. Writes the stashed blocks,
    /// whose files a crash may have torn.
    pub fn set_block_store(&mut self, files: Arc<BlockStore>) {
        self.files = Some(files);
        if let Err(error) = self.write_stashed_blocks() {
            log::warn!("the database keeps some blocks until a data directory takes them: {error}");
        }
    }

    pub fn set_sync_runner(&mut self, run_sync: SyncRunner) {
        self.run_sync = run_sync;
    }

    /// The blocks whose files may be missing or torn after a crash. Call it after [`Db::replay`],
    /// and pass the result to [`BlockStore::rewrite_blocks`] before [`Db::end_journal`].
    ///
    /// They include those of records that the database had before the replay: redb makes all
    /// commits durable when it is closed, and so does a start that fails later.
    pub fn list_journaled_blocks(
        &self,
        journal: &RecoveredJournal<'_>,
    ) -> Result<Vec<Payload>, StoreError> {
        let position = self.read_journal_position()?;
        let lacks_checkpoint =
            || journal.records.clone().any(|(number, _)| number == position.number);
        if !position.matches_journal(journal) || !lacks_checkpoint() {
            return Ok(Vec::new());
        }
        // Not the shared snapshot, which would stay open and prevent a compaction.
        let rows = self.snapshot()?;
        let mut seen = BTreeSet::new();
        let mut needed = Vec::new();
        for block in decode_blocks(journal.records.clone(), |hash| seen.insert(hash))? {
            if rows.get(Table::BlockCount, &key::block_count(block.hash()))?.is_some() {
                needed.push(block);
            }
        }
        Ok(needed)
    }

    /// Makes the files of all committed blocks durable, so that the rows of an earlier snapshot no
    /// longer need the journal.
    pub(crate) fn sync_committed_blocks(&self) -> Result<(), StoreError> {
        self.checkpoint()?;
        self.write_stashed_blocks().map_err(|error| {
            StoreError::Engine(format!(
                "no data directory takes the blocks in its journal: {error}"
            ))
        })
    }

    /// Makes the files of the journal's blocks durable, and those of `fresh` ones, which are in no
    /// record. A block whose sync is uncertain or late is stashed, so the journal is needed until
    /// `transaction` is durable.
    pub(super) fn sync_blocks(
        &self,
        journal: Option<&Journal>,
        fresh: &[DeferredBlock],
        transaction: &WriteTransaction,
    ) -> Result<(), StoreError> {
        let journaled = journal.iter().flat_map(|journal| &journal.deferred);
        let deferred: Vec<_> =
            journaled.chain(fresh.iter().map(|block| &block.file)).cloned().collect();
        if deferred.is_empty() {
            return Ok(());
        }
        let files = self.files.as_ref().expect("only a database with a block store gets blocks");
        let all: BTreeSet<Hash> = deferred.iter().map(|file| file.hash).collect();
        let result = Arc::new(OnceLock::new());
        let store = Arc::clone(files);
        let synced = Arc::clone(&result);
        (self.run_sync)(Box::new(move || drop(synced.set(store.sync_deferred(&deferred)))));
        let mut uncertain = result.get().cloned().unwrap_or(all);
        let fresh = fresh.iter().filter(|deferred| uncertain.remove(&deferred.block.hash()));
        let mut blocks: Vec<Payload> = fresh.map(|deferred| deferred.block.clone()).collect();
        if let Some(journal) = journal {
            blocks.extend(self.read_counted_blocks(journal, uncertain)?);
        }
        if !blocks.is_empty() {
            log::info!(
                "a data disk is busy or failing; the database keeps {} new blocks meanwhile",
                blocks.len()
            );
            files.allow_deferring(false);
        }
        self.stash_in(transaction, &blocks)
    }

    /// Reads these blocks from the journal, except those that were reaped since.
    fn read_counted_blocks(
        &self,
        journal: &Journal,
        hashes: BTreeSet<Hash>,
    ) -> Result<Vec<Payload>, StoreError> {
        let mut missing = BTreeSet::new();
        for hash in hashes {
            if self.has_block_count(hash)? {
                missing.insert(hash);
            }
        }
        if missing.is_empty() {
            return Ok(Vec::new());
        }
        let failed = |reason: &str| StoreError::Engine(format!("its journal: {reason}"));
        let bytes = journal.read_used_bytes().map_err(|error| failed(&error.to_string()))?;
        let parsed = parse_journal(&bytes, "").map_err(|_| failed("the header is damaged"))?;
        let blocks = decode_blocks(parsed.records, |hash| missing.remove(&hash))?;
        if missing.is_empty() { Ok(blocks) } else { Err(failed("a record is damaged")) }
    }

    /// Whether the block has a reference count row in the latest state.
    pub fn has_block_count(&self, hash: Hash) -> Result<bool, StoreError> {
        Ok(self.shared_snapshot()?.get(Table::BlockCount, &key::block_count(hash))?.is_some())
    }
}

fn decode_blocks(
    records: JournalRecords<'_>,
    mut is_wanted: impl FnMut(Hash) -> bool,
) -> Result<Vec<Payload>, StoreError> {
    let mut blocks = Vec::new();
    for (number, record) in records {
        let decoded = record.and_then(|record| record.decode_blocks(&mut is_wanted));
        blocks.extend(decoded.map_err(|error| undecodable_record_error(number, &error))?);
    }
    Ok(blocks)
}
