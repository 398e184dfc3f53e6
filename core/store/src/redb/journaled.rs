//! Commits through a [`journal`], and its replay.

use std::sync::{MutexGuard, PoisonError};

use ::redb::{BackendError, Durability, StorageBackend, WriteTransaction};
use mews_base::id::Hash;

use super::{Db, Format, engine_error, salvage::SalvageLoss};
use crate::{
    Batch, Guard, JOURNAL_KEY, Op, Snapshot, StoreError, Stored, Table,
    block::deferred::{DeferredBlock, DeferredFile},
    journal::{self, RecoveredJournal, RunId, SyncPolicy},
};

/// Calls of [`Db::tick_journal`] from the journal's first record to a checkpoint: an hour. A
/// damaged record loses all later ones, so their age must have a bound.
const AGE_TICKS_MAX: u32 = 3600;

/// Calls of [`Db::tick_journal`] without a commit before a checkpoint of a small database.
const IDLE_TICKS_MAX: u32 = 10;

/// A checkpoint writes 50 kB, and 125 kB for each GB of the database. Up to this size, a lone write
/// costs 100 kB with it.
const SMALL_DATABASE_BYTES_MAX: u64 = 400_000_000;

/// The journal of an open database.
pub(super) struct Journal {
    file: Box<dyn StorageBackend>,
    /// The files of the blocks in its records that are not durable yet.
    pub(super) deferred: Vec<DeferredFile>,
    run: RunId,
    /// Whether each record is synced before its transaction is committed.
    syncs_each: bool,
    last_record: u64,
    /// Changes since the last checkpoint.
    changes: usize,
    write_offset: u64,
    /// The page of the mark, at which the room for records ends.
    mark_offset: u64,
    /// Calls of [`Db::tick_journal`] since the first record.
    age_ticks: u32,
    /// Calls of [`Db::tick_journal`] since the last record.
    idle_ticks: u32,
    /// Whether a record was written since the last call of [`Db::tick_journal`].
    has_new_record: bool,
    /// Whether a write or sync has failed. The last record may then be incomplete, so a replay
    /// would not find later ones. A second sync could succeed although the data is lost.
    failed: bool,
}

impl Journal {
    /// The bytes of the file up to the end of the last record.
    pub(super) fn read_used_bytes(&self) -> std::io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.write_offset).map_err(std::io::Error::other)?];
        self.file.read(0, &mut bytes)?;
        Ok(bytes)
    }

    /// Writes or syncs the file, unless that has failed before.
    fn write(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<(), BackendError>,
    ) -> Result<(), StoreError> {
        if self.failed {
            return Err(StoreError::Engine("its journal could not be written".to_owned()));
        }
        let written = write(self).map_err(std::io::Error::from);
        self.failed = written.is_err();
        written.map_err(|error| StoreError::Engine(format!("its journal: {error}")))
    }

    /// Marks the last record as synced, so that a start notices if it is missing.
    fn write_mark(&mut self) -> Result<(), StoreError> {
        // After a checkpoint, the last number has no record, and the database has all changes.
        if self.is_empty() {
            return Ok(());
        }
        self.write(|journal| {
            let mark = journal::encode_mark(&journal.run, journal.last_record);
            journal.file.write(journal.mark_offset, &mark)?;
            journal.file.sync_data()
        })
    }

    fn is_empty(&self) -> bool {
        self.write_offset == journal::FIRST_RECORD_OFFSET
    }

    /// Call only after a checkpoint: the next record overwrites the first.
    fn rewind(&mut self) {
        self.write_offset = journal::FIRST_RECORD_OFFSET;
        self.changes = 0;
        self.age_ticks = 0;
        self.deferred.clear();
    }
}

/// The last journal record that a database contains.
#[derive(Clone, Copy)]
pub(super) struct JournalPosition {
    /// The number of the last record, or of the checkpoint after it.
    pub(super) number: u64,
    /// `None` in a new database, and in format 1.
    run: Option<RunId>,
}

impl JournalPosition {
    /// In place of a run: the database is complete without a journal.
    const NO_RUN: RunId = [0; 16];

    fn decode(value: &[u8]) -> Option<Self> {
        let (number, run) = value.split_first_chunk()?;
        let run = if run.is_empty() { None } else { Some(run.try_into().ok()?) };
        Some(Self { number: u64::from_be_bytes(*number), run })
    }

    fn encode(self) -> Vec<u8> {
        let run = self.run.as_ref().map_or(&[][..], |run| &run[..]);
        [&self.number.to_be_bytes()[..], run].concat()
    }

    /// Whether this is the journal that the database needs. The first format does not name its run.
    pub(super) fn matches_journal(self, journal: &RecoveredJournal<'_>) -> bool {
        self.run.is_none_or(|run| journal.run_id().is_none_or(|written| written == run))
    }
}

fn write_position(
    transaction: &WriteTransaction,
    db: &Db,
    position: JournalPosition,
) -> Result<(), StoreError> {
    let format = db.format;
    let position =
        JournalPosition { run: position.run.filter(|_| format.has_journal_run_id()), ..position };
    db.damage.guard_write(|| format.put_meta(transaction, JOURNAL_KEY, &position.encode()))
}

pub(super) fn undecodable_record_error(number: u64, error: &std::io::Error) -> StoreError {
    StoreError::Engine(format!(
        "record {number} was written by another version of Mews, which is needed once more \
         ({error})"
    ))
}

/// Whether a guard can hold for a damaged row, and fail for the sound one.
fn may_rely_on_damage(guard: &Guard) -> bool {
    matches!(guard, Guard::Unchanged { value: Stored::Damaged, .. } | Guard::Newest { .. })
}

/// The result of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalReplay {
    /// The number of transactions replayed. `whole` is false if some are missing, because records
    /// or rows are damaged.
    Records { count: u64, is_complete: bool },
    /// The journal belongs to another database, or to another state of this one: for example, to
    /// that before a restore.
    Foreign,
    /// The journal that this database needs does not exist.
    Missing,
}

impl Db {
    pub(super) fn lock_journal(&self) -> MutexGuard<'_, Option<Journal>> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a transaction and its blocks durable by the journal. Without a journal or room in it,
    /// the transaction becomes a checkpoint instead. After an error, it must not be committed, and
    /// neither must any other.
    pub(super) fn prepare_commit(
        &self,
        journal: Option<&mut Journal>,
        applied: &[(&Batch, Option<Hash>)],
        mut blocks: &[DeferredBlock],
        transaction: &mut WriteTransaction,
    ) -> Result<(), StoreError> {
        let Some(journal) = journal else {
            transaction.set_quick_repair(true);
            return self.sync_blocks(None, blocks, transaction);
        };
        debug_assert!(
            !journal.is_empty() || (journal.changes == 0 && journal.deferred.is_empty()),
            "each change and each deferred block has a record"
        );
        if !journal.syncs_each {
            debug_assert!(
                journal.deferred.is_empty(),
                "only a synced record makes a block durable"
            );
            self.sync_blocks(None, std::mem::take(&mut blocks), transaction)?;
        }
        let number = journal.last_record + 1;
        let position = JournalPosition { number, run: Some(journal.run) };
        write_position(transaction, self, position)?;
        let payloads: Vec<_> = blocks.iter().map(|deferred| &deferred.block).collect();
        let record = journal::encode_record(&journal.run, number, applied, &payloads);
        let end = journal.write_offset + record.len() as u64;
        if end > journal.mark_offset {
            self.sync_blocks(Some(journal), blocks, transaction)?;
            transaction.set_quick_repair(true);
            journal.last_record = number;
            // If this commit fails, the process writes no more.
            journal.rewind();
            return Ok(());
        }
        journal.last_record = number;
        journal.idle_ticks = 0;
        journal.has_new_record = true;
        journal.write(|journal| {
            journal.file.write(journal.write_offset, &record)?;
            if journal.syncs_each { journal.file.sync_data() } else { Ok(()) }
        })?;
        journal.write_offset = end;
        journal.changes += applied.iter().map(|(batch, _)| batch.ops.len()).sum::<usize>();
        journal.deferred.extend(blocks.iter().map(|deferred| deferred.file.clone()));
        transaction.set_durability(Durability::None).map_err(engine_error)
    }

    /// Commits through this journal from now on. The file must be [`journal::empty_journal`] and
    /// durable.
    pub fn begin_journal(
        &self,
        file: impl StorageBackend,
        run: RunId,
        syncs: SyncPolicy<'_>,
    ) -> Result<(), StoreError> {
        assert_eq!(self.format, Format::CURRENT, "a database is migrated before it is used");
        let last_record = self.read_journal_position()?.number;
        let len = file.len().map_err(|error| StoreError::Engine(error.to_string()))?;
        self.commit_position(JournalPosition { number: last_record, run: Some(run) }, None)?;
        *self.lock_journal() = Some(Journal {
            file: Box::new(file),
            deferred: Vec::new(),
            run,
            syncs_each: syncs == SyncPolicy::EachRecord,
            last_record,
            changes: 0,
            write_offset: journal::FIRST_RECORD_OFFSET,
            mark_offset: journal::locate_mark(len),
            age_ticks: 0,
            idle_ticks: 0,
            has_new_record: false,
            failed: false,
        });
        Ok(())
    }

    pub(super) fn read_journal_position(&self) -> Result<JournalPosition, StoreError> {
        let value = self.snapshot()?.get(Table::Meta, JOURNAL_KEY)?;
        let Some(value) = value else { return Ok(JournalPosition { number: 0, run: None }) };
        JournalPosition::decode(&value.require(Table::Meta)?).ok_or_else(|| StoreError::Damaged {
            table: Table::Meta,
            reason: "the number of the last record of the journal is none".to_owned(),
        })
    }

    /// Whether the database is complete, so that a journal file beside it is obsolete.
    pub fn has_journal_ended(&self) -> Result<bool, StoreError> {
        Ok(self.read_journal_position()?.run == Some(JournalPosition::NO_RUN))
    }

    /// Applies the records of the last run's journal that this database lacks. No new journal may
    /// have begun. Then [its blocks](Db::list_journaled_blocks) must be written again. The old
    /// journal must be kept until [`Db::end_journal`] has made the result durable.
    pub fn replay(
        &self,
        journal: Option<RecoveredJournal<'_>>,
    ) -> Result<JournalReplay, StoreError> {
        let position = self.read_journal_position()?;
        let mut last = position.number;
        let mut count = 0;
        let mut whole = true;
        let journal = match journal {
            // A journal may remain from an interrupted start or stop.
            _ if position.run == Some(JournalPosition::NO_RUN) => {
                return Ok(JournalReplay::Records { count, is_complete: whole });
            }
            Some(journal) if position.matches_journal(&journal) => journal,
            Some(_) => return Ok(JournalReplay::Foreign),
            None if position.run.is_some() => return Ok(JournalReplay::Missing),
            None => return Ok(JournalReplay::Records { count, is_complete: whole }),
        };
        let mut records = journal.records.clone();
        let is_salvaged = SalvageLoss::read(&self.snapshot()?)?.is_some();
        if last == 0 && is_salvaged {
            // The position is lost. Repeated merges do no harm, and the node recovers anyway.
            last = records.clone().next().map_or(0, |(first, _)| first.saturating_sub(1));
        }
        for (number, record) in &mut records {
            if number <= last {
                continue;
            }
            if number > last + 1 {
                return Ok(JournalReplay::Foreign);
            }
            let mut batches =
                record.map_err(|error| undecodable_record_error(number, &error))?.batches;
            if is_salvaged {
                // The salvage has computed all counts anew.
                batches
                    .iter_mut()
                    .for_each(|batch| batch.ops.retain(|op| !matches!(op, Op::Correct(_))));
            } else {
                // Drop the guards that expect a damaged row. They held when the batch was
                // acknowledged, but would refuse it now if only a bad cable had garbled that row.
                for batch in &mut batches {
                    batch.guards.retain(|guard| !may_rely_on_damage(guard));
                }
            }
            let outcomes =
                self.apply_and_commit(&batches, &mut |_| false, true, |transaction, _| {
                    write_position(transaction, self, JournalPosition { number, ..position })?;
                    transaction.set_durability(Durability::None).map_err(engine_error)
                })?;
            if journal::applied_batches(&batches, &outcomes).len() < batches.len() {
                log::error!("a part of record {number} of the journal cannot be applied again");
                whole = false;
            }
            last = number;
            count += 1;
        }
        if journal.is_cut_short {
            log::error!("the journal is shorter than it was created, so records may be missing");
            whole = false;
        }
        // Records that were not synced may be missing in the middle.
        if !journal.may_be_truncated && records.has_record_after(last) {
            log::error!("record {} of the journal is damaged; later ones are useless", last + 1);
            whole = false;
        }
        Ok(JournalReplay::Records { count, is_complete: whole })
    }

    /// Makes the deferred blocks and then the database durable, so that the next record is written
    /// to the beginning of the journal. Does nothing if there are no records.
    ///
    /// # Errors
    /// [`StoreError::Engine`]: the disk failed. The process must not write any more.
    pub fn checkpoint(&self) -> Result<(), StoreError> {
        match &mut *self.lock_journal() {
            Some(journal) => self.checkpoint_journal(journal),
            None => Ok(()),
        }
    }

    /// Makes a checkpoint if there were this many changes since the last one, and returns whether
    /// it did. Each change may dirty some pages, which the checkpoint writes while commits wait.
    ///
    /// # Errors
    /// See [`Db::checkpoint`].
    pub fn checkpoint_after(&self, changes: usize) -> Result<bool, StoreError> {
        match &mut *self.lock_journal() {
            Some(journal) if journal.changes >= changes => {
                self.checkpoint_journal(journal).map(|()| true)
            }
            Some(_) | None => Ok(false),
        }
    }

    /// Call each second, with the length of the database's file. After a new record, marks it, or
    /// syncs a journal that is synced periodically. Makes a checkpoint once the first record is an
    /// hour old, or once a small database has been idle for ten seconds.
    ///
    /// # Errors
    /// See [`Db::checkpoint`].
    pub fn tick_journal(&self, database_len: u64) -> Result<(), StoreError> {
        let mut journal = self.lock_journal();
        let Some(journal) = &mut *journal else { return Ok(()) };
        journal.age_ticks = journal.age_ticks.saturating_add((!journal.is_empty()).into());
        journal.idle_ticks = journal.idle_ticks.saturating_add(1);
        let is_idle = journal.idle_ticks > IDLE_TICKS_MAX;
        let is_small = database_len <= SMALL_DATABASE_BYTES_MAX;
        if journal.age_ticks >= AGE_TICKS_MAX || (is_idle && is_small) {
            self.checkpoint_journal(journal)
        } else if !std::mem::take(&mut journal.has_new_record) {
            Ok(())
        } else if journal.syncs_each {
            journal.write_mark()
        } else {
            journal.write(|journal| journal.file.sync_data())
        }
    }

    /// Makes the database durable without a journal, whose file is of no use then. Later commits
    /// are durable, each by itself. After an error, the journal is still needed.
    pub fn end_journal(&self) -> Result<(), StoreError> {
        // Locked until the journal is gone, so that no commit gets into it after the last
        // checkpoint.
        let mut journal = self.lock_journal();
        let number = match &*journal {
            Some(journal) => journal.last_record,
            None => self.read_journal_position()?.number,
        };
        self.commit_position(
            JournalPosition { number, run: Some(JournalPosition::NO_RUN) },
            journal.as_ref(),
        )?;
        *journal = None;
        Ok(())
    }

    fn checkpoint_journal(&self, journal: &mut Journal) -> Result<(), StoreError> {
        if !journal.is_empty() {
            // A number without a record tells a replay that the blocks of the earlier records are
            // durable.
            let number = journal.last_record + 1;
            let run = Some(journal.run);
            self.commit_position(JournalPosition { number, run }, Some(journal))?;
            journal.last_record = number;
            journal.rewind();
        }
        Ok(())
    }

    /// A durable commit, which makes earlier ones durable too, with the blocks of their journal.
    fn commit_position(
        &self,
        position: JournalPosition,
        journal: Option<&Journal>,
    ) -> Result<(), StoreError> {
        self.damage.guard_transaction(|| {
            let transaction = self.begin_durable()?;
            self.sync_blocks(journal, &[], &transaction)?;
            write_position(&transaction, self, position)?;
            self.damage.guard_write(|| transaction.commit())
        })
    }
}
