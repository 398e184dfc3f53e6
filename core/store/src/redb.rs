//! The tables in redb, over a backend that the shell injects: a file, or the simulator's faulty
//! disk.
//!
//! A durable commit saves the allocator's state ("quick repair"). So reopening after a kill takes
//! milliseconds at any size, as measured. That costs two flushes, and 170 KiB for the smallest
//! change. So a daemon's commits are durable by their [journal](super::journal), and redb's only at
//! a checkpoint. Without a journal, as in a start, each commit is one.

mod changes;
mod checksum;
mod compaction;
mod damage;
mod error;
mod format;
mod journaled;
mod journaled_blocks;
mod migration;
pub mod salvage;
mod sectors;
mod stashed_blocks;
mod tables;

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, PoisonError},
};

use ::redb::{
    Builder, Database, ReadableDatabase, StorageBackend, TableDefinition, TableHandle,
    WriteTransaction,
};

use super::{
    BOOT_COUNT_KEY, Batch, COPY_MARKER_KEY, Outcome, ROWS_LOST, ReplacedVersions,
    SYNCED_LAYOUT_KEY, StoreError, Table, Writer,
    apply::{DeletionDelays, apply_batch},
    block::{deferred::DeferredBlock, files::BlockStore},
    journal::applied_batches,
    recent::RecentChanges,
};
use changes::ChangeLog;
pub(crate) use changes::FollowedState;
pub use compaction::{Compaction, Overwrite};
use damage::Damage;
pub use damage::is_page_damage;
pub use error::OpenError;
pub use format::Format;
use journaled::Journal;
pub use journaled::JournalReplay;
pub use journaled_blocks::SyncRunner;
use mews_base::metrics::Metrics;
use sectors::SectorGuard;
pub use tables::DbSnapshot;
use tables::WriteTables;

type RawBytes = &'static [u8];

pub(super) fn table_definition(table: Table) -> TableDefinition<'static, RawBytes, RawBytes> {
    TableDefinition::new(table.name())
}

pub(super) fn engine_error(error: impl Into<::redb::Error>) -> StoreError {
    StoreError::Engine(error.into().to_string())
}

/// An open database. Any thread may read; only the shell's writer thread commits.
pub struct Db {
    database: Database,
    format: Format,
    delays: DeletionDelays,
    boot: u64,
    /// The snapshot of the last commit, once it was requested. Opening a snapshot and its tables
    /// costs more than a read from it.
    shared_snapshot: Mutex<Option<Arc<DbSnapshot>>>,
    /// Locked for the whole of each commit, so that journal and database have the same order.
    journal: Mutex<Option<Journal>>,
    /// The files of the journal's blocks.
    files: Option<Arc<BlockStore>>,
    run_sync: SyncRunner,
    /// Only while a copy is made.
    change_log: Mutex<Option<ChangeLog>>,
    replaced: Mutex<ReplacedVersions>,
    recent: Arc<Mutex<RecentChanges>>,
    damage: Arc<Damage>,
    metrics: Arc<Metrics>,
}

impl Db {
    /// Opens the database on `backend`, or creates it if the backend is empty, and increments the
    /// boot counter. A database of an earlier [format](Self::format) keeps it until
    /// [`Db::migrate`]. An interrupted migration is finished.
    ///
    /// `cache_bytes` bounds redb's own page cache; everything else in memory is small. A database
    /// that is refused is left as it was.
    pub fn open(
        backend: impl StorageBackend,
        cache_bytes: usize,
        delays: DeletionDelays,
    ) -> Result<Self, OpenError> {
        let damage = Arc::<Damage>::default();
        let open = || {
            if is_half_created(&backend).map_err(disk_error)? {
                backend.set_len(0).map_err(disk_error)?;
            }
            if is_header_erased(&backend).map_err(disk_error)? {
                return Err(OpenError::Damaged("its header is erased".to_owned()));
            }
            let mut builder = Builder::new();
            builder.set_cache_size(cache_bytes);
            builder.set_repair_callback(|session| {
                let done = session.progress() * 100.0;
                log::warn!("checking the metadata database after an unclean shutdown: {done:.0} %");
            });
            let database = builder
                .create_with_backend(SectorGuard { file: backend, damage: Arc::clone(&damage) })?;
            let (format, boot) = increment_boot_counter(&database)?;
            let shared_snapshot = Mutex::default();
            let journal = Mutex::default();
            let replaced = Mutex::default();
            let metrics = Arc::default();
            let db = Self {
                database,
                format,
                delays,
                boot,
                shared_snapshot,
                journal,
                files: None,
                damage: Arc::clone(&damage),
                run_sync: |sync| sync(),
                change_log: Mutex::default(),
                replaced,
                recent: Arc::default(),
                metrics,
            };
            db.finish_migration()?;
            Ok(db)
        };
        catch_redb_panic(open)
    }

    #[must_use]
    pub fn with_metrics(self, metrics: Arc<Metrics>) -> Self {
        Self { metrics, ..self }
    }

    pub fn set_recent_changes(&self, recent: RecentChanges) {
        *self.recent.lock().unwrap_or_else(PoisonError::into_inner) = recent;
    }

    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    pub fn format(&self) -> Format {
        self.format
    }

    /// A transaction whose commit is durable by itself, without the journal.
    fn begin_durable(&self) -> Result<WriteTransaction, StoreError> {
        let mut transaction = self.damage.guard_write(|| self.database.begin_write())?;
        transaction.set_quick_repair(true);
        Ok(transaction)
    }

    /// The number of times this database was opened, including this one.
    pub fn boot_count(&self) -> u64 {
        self.boot
    }

    /// Writes a row of [`Table::Meta`] durably. For the start, before the journal has begun.
    pub fn set_meta(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let transaction = self.begin_durable()?;
        self.damage.guard_write(|| self.format.put_meta(&transaction, key, value))?;
        self.damage.guard_write(|| transaction.commit())?;
        self.drop_shared_snapshot();
        Ok(())
    }

    /// Removes a row of [`Table::Meta`], as [`Db::set_meta`] writes one.
    pub fn remove_meta(&self, key: &[u8]) -> Result<(), StoreError> {
        let transaction = self.begin_durable()?;
        WriteTables::new(&transaction, self, &mut ReplacedVersions::default())
            .delete(Table::Meta, key)?;
        self.damage.guard_write(|| transaction.commit())?;
        self.drop_shared_snapshot();
        Ok(())
    }

    /// Advances the boot counter past `last_boot`, the last start that the node remembers outside
    /// of the database: the database was restored from an older state. With `incomplete`, also
    /// records that it has lost rows.
    pub fn advance_boot_past(
        &mut self,
        last_boot: u64,
        incomplete: bool,
    ) -> Result<(), StoreError> {
        let boot = self.boot.max(last_boot.saturating_add(1));
        let transaction = self.begin_durable()?;
        {
            let replaced = &mut ReplacedVersions::default();
            let mut tables = WriteTables::new(&transaction, self, replaced);
            tables.put(Table::Meta, BOOT_COUNT_KEY, &boot.to_be_bytes())?;
            tables.delete(Table::Meta, COPY_MARKER_KEY)?;
            // The trash lacks the changes since the older state.
            tables.delete(Table::Meta, crate::trash::STATE_KEY)?;
            if incomplete {
                tables.put(Table::Meta, SYNCED_LAYOUT_KEY, &ROWS_LOST.to_be_bytes())?;
            }
        }
        self.damage.guard_write(|| transaction.commit())?;
        self.boot = boot;
        Ok(())
    }

    /// The state as of the last commit. Later commits do not change it. As long as it exists, redb
    /// cannot reuse its pages.
    pub fn snapshot(&self) -> Result<DbSnapshot, StoreError> {
        Ok(DbSnapshot::new(self.damage.guard_read(|| self.database.begin_read())?, self))
    }

    /// Like [`Db::snapshot`], but shared by all readers until the next commit.
    pub fn shared_snapshot(&self) -> Result<Arc<DbSnapshot>, StoreError> {
        let mut latest = self.shared_snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(snapshot) = &*latest {
            return Ok(Arc::clone(snapshot));
        }
        let snapshot = Arc::new(self.snapshot()?);
        *latest = Some(Arc::clone(&snapshot));
        Ok(snapshot)
    }

    /// Applies these batches in order, in one transaction, and commits it durably. Returns an
    /// outcome for each batch. A refused or damaged batch changes nothing and does not affect the
    /// others. No reader sees the changes before they are durable.
    ///
    /// # Errors
    /// [`StoreError::Engine`]: the disk failed. Either all of the batches are in the database or
    /// none, and only reopening tells which. The process must not write any more.
    pub fn commit(
        &self,
        batches: &[Batch],
    ) -> Result<Vec<Result<Outcome, StoreError>>, StoreError> {
        self.commit_with_blocks(batches, &[])
    }

    /// Like [`Db::commit`], and makes these blocks durable too, whatever the outcomes. They must be
    /// pinned.
    ///
    /// # Errors
    /// As [`Db::commit`].
    pub fn commit_with_blocks(
        &self,
        batches: &[Batch],
        blocks: &[DeferredBlock],
    ) -> Result<Vec<Result<Outcome, StoreError>>, StoreError> {
        self.commit_until(batches, blocks, &mut |_| false)
    }

    /// Like [`Db::commit_with_blocks`], but ends with the first batch for which `is_last` is true.
    /// Later batches are not applied, and have no outcome.
    ///
    /// # Errors
    /// As [`Db::commit`].
    pub fn commit_until(
        &self,
        batches: &[Batch],
        blocks: &[DeferredBlock],
        is_last: LastBatchCheck,
    ) -> Result<Vec<Result<Outcome, StoreError>>, StoreError> {
        let mut journal = self.lock_journal();
        let mut commit = |batches: &[Batch], blocks: &[DeferredBlock], is_last: LastBatchCheck| {
            self.apply_and_commit(batches, is_last, !blocks.is_empty(), |transaction, outcomes| {
                let applied = applied_batches(batches, outcomes);
                self.prepare_commit(journal.as_mut(), &applied, blocks, transaction)
            })
        };
        // The record comes first, so that the last batch of a repair sees all damage met until now.
        // Only a damaged page can fail a batch of the record, and such a page is reported anyway.
        if let Some(record) = self.damage.rows.take_record() {
            commit(&record, &[], &mut |_| false)?;
        }
        commit(batches, blocks, is_last)
    }

    /// Applies the batches in one transaction, and commits it if that has changed anything, or
    /// `is_forced`. `prepare` is called before the commit, which does not happen after an error.
    fn apply_and_commit(
        &self,
        batches: &[Batch],
        is_last: LastBatchCheck,
        is_forced: bool,
        mut prepare: impl FnMut(
            &mut WriteTransaction,
            &[Result<Outcome, StoreError>],
        ) -> Result<(), StoreError>,
    ) -> Result<Vec<Result<Outcome, StoreError>>, StoreError> {
        // A batch that fails leaves a part of itself in the transaction. So the transaction is
        // aborted and repeated without it, which is expensive, and as rare as a damaged row.
        let mut damaged: BTreeMap<usize, StoreError> = BTreeMap::new();
        self.damage.guard_transaction(|| {
            loop {
                let mut transaction = self.damage.guard_write(|| self.database.begin_write())?;
                match self.apply_all(batches, is_last, &transaction, &damaged) {
                    Ok(outcomes) => {
                        let applied = outcomes
                            .iter()
                            .any(|outcome| matches!(outcome, Ok(Outcome::Applied(_))));
                        if applied || is_forced {
                            prepare(&mut transaction, &outcomes)?;
                            self.damage.guard_write(|| transaction.commit())?;
                            self.drop_shared_snapshot();
                            self.end_change_log_if_full()?;
                        } else {
                            self.damage.guard_write(|| transaction.abort())?;
                        }
                        return Ok(outcomes);
                    }
                    Err((at, error))
                        if matches!(error, StoreError::Damaged { .. })
                            || is_page_damage(&error) =>
                    {
                        log::error!("cannot apply a batch: {error}");
                        self.damage.guard_write(|| transaction.abort())?;
                        let earlier = damaged.insert(at, error);
                        debug_assert!(earlier.is_none(), "each attempt leaves out one more batch");
                    }
                    Err((_, error)) => return Err(error),
                }
            }
        })
    }

    /// Runs before the outcomes are returned, because a client must be able to read an acknowledged
    /// commit.
    fn drop_shared_snapshot(&self) {
        let mut latest = self.shared_snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        drop(latest.take());
    }

    fn apply_all(
        &self,
        batches: &[Batch],
        is_last: LastBatchCheck,
        transaction: &WriteTransaction,
        damaged: &BTreeMap<usize, StoreError>,
    ) -> Result<Vec<Result<Outcome, StoreError>>, (usize, StoreError)> {
        let mut replaced = self.replaced.lock().unwrap_or_else(PoisonError::into_inner);
        let mut change_log = self.lock_change_log();
        let mut tables = WriteTables::new(transaction, self, &mut replaced);
        tables.change_log = change_log.as_mut();
        let mut outcomes = Vec::with_capacity(batches.len());
        for (at, batch) in batches.iter().enumerate() {
            outcomes.push(match damaged.get(&at) {
                Some(error) => Err(error.clone()),
                None => {
                    Ok(apply_batch(batch, &mut tables, &self.delays)
                        .map_err(|error| (at, error))?)
                }
            });
            if is_last(at) {
                break;
            }
        }
        Ok(outcomes)
    }
}

/// Gets the index of each batch that has just been applied, and decides whether the transaction
/// ends there. A damaged batch makes the transaction begin again at index 0.
pub type LastBatchCheck<'a> = &'a mut dyn FnMut(usize) -> bool;

impl std::fmt::Debug for Db {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Db(boot {})", self.boot)
    }
}

/// Opens a database, and turns panics into errors. redb trusts the pages of a file that was closed
/// cleanly, so damage on disk may make it panic.
pub(super) fn catch_redb_panic<T>(
    open: impl FnOnce() -> Result<T, OpenError>,
) -> Result<T, OpenError> {
    catch_unwind(AssertUnwindSafe(open))
        .unwrap_or_else(|panic| Err(OpenError::Damaged(damage::describe_panic(&*panic))))
}

pub(crate) fn disk_error(error: impl Into<std::io::Error>) -> OpenError {
    OpenError::Disk(error.into().to_string())
}

/// Whether a crash has interrupted redb's creation of the file. redb writes its header without the
/// magic number first, and the magic number last. Until then the file has nothing else, and redb
/// would refuse it for ever.
fn is_half_created(backend: &impl StorageBackend) -> std::io::Result<bool> {
    /// The header of redb's format: all that a creation writes.
    const HEADER: usize = 512;
    const MAGIC: usize = 9;
    /// Longer than any file that redb has just created.
    const NEW_FILE_BYTES_MAX: u64 = 8 << 20;
    let len = backend.len()?;
    let mut magic = [0; MAGIC];
    if len < HEADER as u64 || len > NEW_FILE_BYTES_MAX {
        return Ok(false);
    }
    backend.read(0, &mut magic)?;
    if magic != [0; MAGIC] {
        return Ok(false);
    }
    let mut bytes = vec![0; usize::try_from(len).unwrap_or(0)];
    backend.read(0, &mut bytes)?;
    Ok(bytes[HEADER..].iter().all(|byte| *byte == 0))
}

/// Whether the first sector has zeros, which redb would take for the file of another program.
fn is_header_erased(backend: &impl StorageBackend) -> std::io::Result<bool> {
    let mut sector = [1; 512];
    if backend.len()? >= sector.len() as u64 {
        backend.read(0, &mut sector)?;
    }
    Ok(sector == [0; 512])
}

/// Checks the format marker and increments the boot counter. In an empty database, creates marker
/// and tables.
fn increment_boot_counter(database: &Database) -> Result<(Format, u64), OpenError> {
    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true);
    let empty = transaction.list_tables()?.next().is_none();
    let ours = empty || transaction.list_tables()?.any(|t| t.name() == Table::Meta.name());
    if !ours {
        transaction.abort()?;
        return Err(OpenError::Foreign("a redb file of another program".to_owned()));
    }
    let (format, last) = if empty {
        Format::CURRENT.write_marker(&transaction)?;
        (Format::CURRENT, 0)
    } else {
        let meta = transaction.open_table(table_definition(Table::Meta))?;
        let format = Format::read(&meta)?;
        (format, format.read_boot_count(&meta)?)
    };
    let boot = last + 1;
    format.put_meta(&transaction, BOOT_COUNT_KEY, &boot.to_be_bytes())?;
    for table in Table::ALL {
        // Creates the tables that an earlier format lacks. Its release ignores them.
        transaction.open_table(table_definition(table))?;
    }
    transaction.commit()?;
    Ok((format, boot))
}

#[cfg(test)]
#[path = "redb_tests.rs"]
mod tests;
