//! The metadata database of a host: redb on a simulated disk with torn and lost writes, or
//! in-memory tables, which are faster.
//!
//! The in-memory tables commit transactions atomically and durably. The runs with redb show that
//! redb does the same on such a disk.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use mews_core::block::{Payload, deferred::DeferredBlock, files::BlockStore};
use mews_core::daemon::{
    start::{self, JournalState},
    startup::StartupError,
};
use mews_core::id::Hash;
use mews_core::store::{
    BOOT_COUNT_KEY, Batch, COPY_MARKER_KEY, Outcome, ROWS_LOST, ReplacedVersions,
    SYNCED_LAYOUT_KEY, Snapshot, StoreError, Table, Writer,
    apply::DeletionDelays,
    copy,
    journal::{self, SyncPolicy},
    map::{MapStore, UndoLog},
    recent::RecentChanges,
    redb::{Db, Format, OpenError},
    snapshots::{OWN_SNAPSHOTS_KEY, OwnSnapshot},
    table::{
        self,
        origin::{RESTORED_KEY, RestoredRow},
    },
};

use crate::{disk_image::DiskImage, rng::Rng};

/// The size of redb's cache: small, so that pages are read back from the disk.
const CACHE_SIZE: usize = 256 << 10;

/// The memory for recent changes: small, so that it overflows.
const RECENT_BYTES: usize = 8 << 10;

/// The size of the journal: small, so that there are many checkpoints.
pub const JOURNAL_SIZE: usize = 48 << 10;

/// The kind of database of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Engine {
    #[default]
    Redb,
    /// The in-memory tables.
    Map,
}

/// The stored database, which outlives the processes of a host.
#[derive(Clone, Default)]
pub struct DatabaseDisk {
    engine: Engine,
    /// The file of redb, and its journal.
    pub disk_image: DiskImage,
    /// A planted fault: the journal is not synced.
    pub skips_journal_sync: bool,
    /// A disaster has taken the journal, or damage its rows. Otherwise, a journal that does not
    /// replay is a bug.
    pub has_lost_journal: bool,
    tables: Arc<Mutex<MemoryTables>>,
}

#[derive(Default)]
/// The in-memory tables, with an undo log of changes that were not synced.
pub struct MemoryTables {
    store: MapStore,
    /// If syncs do nothing: the undo log of the latest commits, oldest first.
    unsynced: VecDeque<UndoLog>,
    ignores_syncs: bool,
}

impl DatabaseDisk {
    pub fn new(engine: Engine) -> Self {
        Self { engine, ..Self::default() }
    }

    fn lock_tables(&self) -> MutexGuard<'_, MemoryTables> {
        // A simulation that panicked has failed anyway.
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Plants a fault: from now on, syncs do nothing.
    pub fn ignore_syncs(&self) {
        self.disk_image.ignore_syncs();
        self.lock_tables().ignores_syncs = true;
    }

    /// Another disk with the present contents of this one, as a process reads them.
    #[must_use]
    pub fn copy(&self) -> Self {
        let rows = self.lock_tables();
        let copied = MemoryTables {
            store: rows.store.clone(),
            ignores_syncs: rows.ignores_syncs,
            ..MemoryTables::default()
        };
        Self {
            engine: self.engine,
            has_lost_journal: self.has_lost_journal,
            disk_image: self.disk_image.copy(),
            skips_journal_sync: self.skips_journal_sync,
            tables: Arc::new(Mutex::new(copied)),
        }
    }

    #[must_use]
    pub fn copy_without_damage(&self) -> Self {
        let copy = self.copy();
        copy.disk_image.forget_damage();
        copy
    }

    /// Reads the rows of a copy, so that this disk and its process notice nothing.
    ///
    /// # Errors
    /// The database does not open, or `read` fails.
    pub fn read_copy<R>(
        &self,
        delays: DeletionDelays,
        read: impl FnOnce(&dyn Snapshot) -> Result<R, StoreError>,
    ) -> Result<R, String> {
        let db = self.copy().open(delays)?;
        let result = db.read(read);
        db.close();
        result.map_err(|error| error.to_string())
    }

    /// Reads the rows of a database that no process has open, as if no page were bad.
    ///
    /// # Errors
    /// The database does not open, or `read` fails.
    pub fn read_at_rest<R>(
        &self,
        delays: DeletionDelays,
        read: impl FnOnce(&dyn Snapshot) -> Result<R, StoreError>,
    ) -> Result<R, String> {
        let result = match self.engine {
            Engine::Map => read(&self.lock_tables().store),
            Engine::Redb => self.copy_without_damage().open(delays)?.read(read),
        };
        result.map_err(|error| error.to_string())
    }

    /// The blocks that the next start would write from the journal. Empty if that start would fail.
    pub fn list_journal_blocks(&self, delays: DeletionDelays) -> Vec<Hash> {
        if self.engine == Engine::Map {
            return Vec::new();
        }
        let copy = self.copy_without_damage();
        let replayed = copy.open_without_journal(delays).and_then(|db| copy.replay_journal(&db));
        let blocks = replayed.map_or_else(|_| Vec::new(), |(_, blocks)| blocks);
        blocks.iter().map(Payload::hash).collect()
    }

    /// Reads the in-memory tables, also while no process has them open. `None` with redb.
    pub fn peek<R>(&self, read: impl FnOnce(&dyn Snapshot) -> R) -> Option<R> {
        (self.engine == Engine::Map).then(|| read(&self.lock_tables().store))
    }

    /// Flips a bit in every fourth payload of the in-memory tables. With redb, such a value would
    /// read as empty because of its wrong checksum. If `unnoticed`, the damaged value is returned.
    pub fn corrupt_payloads(&self, rng: &mut Rng, unnoticed: bool) {
        let mut rows = self.lock_tables();
        let payloads: Vec<(Vec<u8>, Vec<u8>)> = rows
            .store
            .rows(Table::Inline)
            .map(|(key, value)| (key.to_vec(), value.to_vec()))
            .collect();
        for (key, mut value) in payloads {
            if !value.is_empty() && rng.one_in(4) {
                let at = rng.index(value.len());
                value[at] ^= 0x10;
                if !unnoticed {
                    value.clear();
                }
                rows.store.put(Table::Inline, &key, &value).expect("a map does not fail");
            }
        }
    }

    pub fn kill(&self) {
        self.disk_image.kill();
    }

    pub fn crash(&self, rng: &mut Rng) {
        self.disk_image.crash(&mut rng.seed());
        let mut rows = self.lock_tables();
        let kept = rng.index(rows.unsynced.len() + 1);
        for lost in rows.unsynced.split_off(kept).into_iter().rev() {
            rows.store.roll_back(lost);
        }
        rows.unsynced.clear();
    }

    /// Whether a process has created the database.
    pub fn exists(&self) -> bool {
        match self.engine {
            Engine::Redb => self.disk_image.has_database(),
            Engine::Map => self.lock_tables().store.rows(Table::Meta).next().is_some(),
        }
    }

    /// Opens the database and replays its journal, for a look at its rows.
    ///
    /// # Errors
    /// It does not open.
    pub fn open(&self, delays: DeletionDelays) -> Result<Database, String> {
        let db = self.open_without_journal(delays).map_err(|error| error.to_string())?;
        match self.replay_journal(&db) {
            Ok(_) => Ok(db),
            Err(error) => {
                db.close();
                Err(error.to_string())
            }
        }
    }

    /// Also returns the journal's blocks.
    ///
    /// # Errors
    /// The error that the operator gets if it does not replay.
    pub fn replay_journal(
        &self,
        db: &Database,
    ) -> Result<(JournalState, Vec<Payload>), StartupError> {
        let Database::Redb(db) = db else { return Ok((JournalState::Ended, Vec::new())) };
        let read = || Ok(Some(self.disk_image.journal()).filter(|bytes| !bytes.is_empty()));
        let (journal, blocks) = start::replay_journal(db, "journal", read, "")?;
        let is_lost = matches!(journal, JournalState::Incomplete | JournalState::Newer);
        if is_lost && !self.has_lost_journal {
            return Err(StartupError::explained(format!(
                "the journal was not replayed: {journal:?}"
            )));
        }
        Ok((journal, blocks))
    }

    /// Opens or creates the database, and counts the boot.
    ///
    /// # Errors
    /// The error that the operator gets if it does not open.
    pub fn open_without_journal(&self, delays: DeletionDelays) -> Result<Database, StartupError> {
        match self.engine {
            Engine::Redb => match Db::open(self.disk_image.open(), CACHE_SIZE, delays) {
                Ok(db) => {
                    db.set_recent_changes(RecentChanges::with_limit(RECENT_BYTES));
                    Ok(Database::Redb(Box::new(db)))
                }
                Err(OpenError::Damaged(reason)) => Err(StartupError::DamagedDatabase { reason }),
                Err(error) => Err(StartupError::explained(error)),
            },
            Engine::Map => {
                let mut rows = self.lock_tables();
                let before =
                    rows.store.get(Table::Meta, BOOT_COUNT_KEY).map_err(StartupError::explained)?;
                let before = before.and_then(|bytes| bytes.sound()?.try_into().ok());
                let boot = before.map_or(0, u64::from_be_bytes) + 1;
                let put = rows.store.put(Table::Meta, BOOT_COUNT_KEY, &boot.to_be_bytes());
                put.map_err(StartupError::explained)?;
                *rows.store.replaced_versions() = ReplacedVersions::default();
                rows.store.set_recent_changes(RecentChanges::with_limit(RECENT_BYTES));
                drop(rows);
                Ok(Database::Map { map: self.tables.clone(), boot, delays })
            }
        }
    }

    /// Creates a journal of this size, and lets the database commit through it.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn begin_journal(&self, db: &Db, bytes: usize) -> Result<(), String> {
        let mut run = [0; 16];
        run[..8].copy_from_slice(&db.boot_count().to_be_bytes());
        let syncs = if self.skips_journal_sync {
            SyncPolicy::Periodic { boot_id: "" }
        } else {
            SyncPolicy::EachRecord
        };
        let file = self.disk_image.replace_journal(journal::empty_journal(&run, syncs, bytes));
        let file = file.map_err(|error| error.to_string())?;
        db.begin_journal(file, run, syncs).map_err(|error| error.to_string())
    }

    /// A copy with all commits so far that needs no journal, as a snapshot.
    ///
    /// # Errors
    /// The database does not open.
    pub fn copy_without_journal(&self, delays: DeletionDelays) -> Result<Self, String> {
        let copy = self.copy();
        if self.engine == Engine::Redb
            && let Database::Redb(db) = copy.open(delays)?
        {
            db.end_journal().map_err(|error| error.to_string())?;
            copy.disk_image.replace_journal(Vec::new()).map_err(|error| error.to_string())?;
        }
        Ok(copy)
    }

    /// Marks the database as a restored copy, as `mewsd restore` does.
    ///
    /// # Errors
    /// It is not a sound database.
    pub fn mark_as_copy(&self, restored: Option<&RestoredRow>) -> Result<(), String> {
        match self.engine {
            Engine::Redb => copy::adopt_as_copy(self.disk_image.open(), restored)
                .map_err(|error| error.to_string()),
            Engine::Map => {
                let store = &mut self.lock_tables().store;
                let mut mark = || {
                    if store.get(Table::Meta, OWN_SNAPSHOTS_KEY)?.is_some() {
                        let none = table::encode(&Vec::<OwnSnapshot>::new());
                        store.put(Table::Meta, OWN_SNAPSHOTS_KEY, &none)?;
                    }
                    if let Some(restored) = restored {
                        store.put(Table::Meta, RESTORED_KEY, &table::encode(restored))?;
                    }
                    store.put(Table::Meta, COPY_MARKER_KEY, b"1")
                };
                mark().map_err(|error| error.to_string())
            }
        }
    }
}

/// The database, as opened by a process.
pub enum Database {
    Redb(Box<Db>),
    Map {
        map: Arc<Mutex<MemoryTables>>,
        /// The number of times that the tables were opened.
        boot: u64,
        /// For `apply`.
        delays: DeletionDelays,
    },
}

impl Database {
    /// The number of times that it was opened, including this one.
    pub fn boot(&self) -> u64 {
        match self {
            Self::Redb(db) => db.boot_count(),
            Self::Map { boot, .. } => *boot,
        }
    }

    pub fn is_damaged(&self) -> bool {
        matches!(self, Self::Redb(db) if db.is_damaged())
    }

    /// redb may panic when it closes a damaged database.
    pub fn close(self) {
        if let Self::Redb(db) = self
            && db.is_damaged()
        {
            db.close_damaged();
        }
    }

    pub fn format(&self) -> Format {
        match self {
            Self::Redb(db) => db.format(),
            Self::Map { .. } => Format::CURRENT,
        }
    }

    /// As [`Db::set_meta`].
    ///
    /// # Errors
    /// Errors of the engine.
    pub fn set_meta(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        match self {
            Self::Redb(db) => db.set_meta(key, value),
            Self::Map { map, .. } => map.lock().unwrap_or_else(PoisonError::into_inner).store.put(
                Table::Meta,
                key,
                value,
            ),
        }
    }

    /// As [`Db::remove_meta`].
    ///
    /// # Errors
    /// Errors of the engine.
    pub fn remove_meta(&self, key: &[u8]) -> Result<(), StoreError> {
        match self {
            Self::Redb(db) => db.remove_meta(key),
            Self::Map { map, .. } => {
                map.lock().unwrap_or_else(PoisonError::into_inner).store.delete(Table::Meta, key)
            }
        }
    }

    /// As [`Db::set_block_store`].
    pub fn set_block_store(&mut self, files: &Arc<BlockStore>) {
        if let Self::Redb(db) = self {
            db.set_block_store(Arc::clone(files));
        }
    }

    /// Declares this database to be older than that of start `before`. As
    /// [`Db::advance_boot_past`].
    ///
    /// # Errors
    /// Errors of the engine.
    pub fn advance_boot_past(&mut self, before: u64, incomplete: bool) -> Result<(), StoreError> {
        match self {
            Self::Redb(db) => db.advance_boot_past(before, incomplete),
            Self::Map { map, boot, .. } => {
                *boot = (*boot).max(before + 1);
                let mut rows = map.lock().unwrap_or_else(PoisonError::into_inner);
                rows.store.put(Table::Meta, BOOT_COUNT_KEY, &boot.to_be_bytes())?;
                rows.store.delete(Table::Meta, COPY_MARKER_KEY)?;
                rows.store.delete(Table::Meta, mews_core::store::trash::STATE_KEY)?;
                if !incomplete {
                    return Ok(());
                }
                rows.store.put(Table::Meta, SYNCED_LAYOUT_KEY, &ROWS_LOST.to_be_bytes())
            }
        }
    }

    /// Reads the state of the last commit.
    ///
    /// # Errors
    /// Errors of the engine or of `read`.
    pub fn read<R>(
        &self,
        read: impl FnOnce(&dyn Snapshot) -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        match self {
            Self::Redb(db) => read(&db.snapshot()?),
            Self::Map { map, .. } => {
                let rows = map.lock().unwrap_or_else(PoisonError::into_inner);
                read(&rows.store)
            }
        }
    }

    /// A snapshot of the last commit.
    ///
    /// # Errors
    /// Errors of the engine.
    pub fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        match self {
            Self::Redb(db) => Ok(Box::new(db.snapshot()?)),
            Self::Map { map, .. } => {
                let rows = map.lock().unwrap_or_else(PoisonError::into_inner);
                Ok(Box::new(rows.store.clone()))
            }
        }
    }

    /// Applies these batches in order and commits them durably. As [`Db::commit`].
    ///
    /// # Errors
    /// As [`Db::commit`].
    pub fn commit(
        &self,
        batches: &[Batch],
    ) -> Result<Vec<Result<Outcome, StoreError>>, StoreError> {
        self.commit_with_blocks(batches, &[])
    }

    /// As [`Db::commit_with_blocks`].
    ///
    /// # Errors
    /// As [`Db::commit_with_blocks`].
    pub fn commit_with_blocks(
        &self,
        batches: &[Batch],
        blocks: &[DeferredBlock],
    ) -> Result<Vec<Result<Outcome, StoreError>>, StoreError> {
        match self {
            Self::Redb(db) => db.commit_with_blocks(batches, blocks),
            Self::Map { map, delays, .. } => {
                assert!(blocks.is_empty(), "the in-memory tables have no journal");
                let mut rows = map.lock().unwrap_or_else(PoisonError::into_inner);
                Ok(batches.iter().map(|batch| rows.apply(batch, delays)).collect())
            }
        }
    }
}

impl MemoryTables {
    fn apply(&mut self, batch: &Batch, delays: &DeletionDelays) -> Result<Outcome, StoreError> {
        let (outcome, changes) = self.store.apply_atomically(batch, delays)?;
        if self.ignores_syncs {
            /// More commits than any crash is likely to lose.
            const UNSYNCED_COMMITS_MAX: usize = 64;
            self.unsynced.push_back(changes);
            if self.unsynced.len() > UNSYNCED_COMMITS_MAX {
                self.unsynced.pop_front();
            }
        }
        Ok(outcome)
    }
}
