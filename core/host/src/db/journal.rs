//! The journal of the database, as a file beside it.

use std::{
    fs::{self, OpenOptions},
    path::Path,
    sync::{Arc, Weak},
    thread,
    time::Duration,
};

use mews_core::{
    block::Payload,
    daemon::{messages, plan, startup::StartupError},
    store::{
        StoreError,
        journal::{self, JournalError, SyncPolicy},
        redb::{Db, JournalReplay},
    },
};
use redb::backends::FileBackend;

use crate::{
    disk::{self, if_found},
    start::{machine, store_dir::startup_error},
    system,
};

/// With `metadata_fsync = false`, how long a change waits for its sync at most.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Deletes a journal whose changes the database has. Idempotent.
pub fn remove(meta: &Path) -> Result<(), StartupError> {
    let path = meta.join(plan::JOURNAL);
    if if_found(fs::remove_file(&path)).map_err(startup_error(&path))?.is_some() {
        disk::sync_dir(meta).map_err(startup_error(&path))?;
    }
    Ok(())
}

/// Another database would not help: the changes are in the journal.
fn unusable_journal_error(path: &Path, reason: &str) -> StartupError {
    StartupError::explained(messages::unusable_journal(&path.display().to_string(), reason))
}

fn unwritable_database_error(meta: &Path) -> impl Fn(StoreError) -> StartupError {
    let path = meta.join(plan::DATABASE).display().to_string();
    move |error| StartupError::explained(messages::unwritable_database(&path, &error.to_string()))
}

/// Whether the replay has recovered all changes of the last run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayOutcome {
    Complete,
    /// The machine was down before the last changes were synced.
    Unsynced,
    /// Acknowledged changes are missing.
    Incomplete,
}

/// Replays the journal of the last run, and returns its blocks. Before [`finish_replay`] makes the result durable, these have
/// to be written again, and the database has to be marked if changes are missing. `is_restored`: the database was restored,
/// so a journal of a later version is not its own.
pub fn replay(
    db: &Db,
    meta: &Path,
    is_restored: bool,
) -> Result<(ReplayOutcome, Vec<Payload>), StartupError> {
    let path = meta.join(plan::JOURNAL);
    let unusable = |error: StoreError| unusable_journal_error(&path, &error.to_string());
    if db.has_journal_ended().map_err(unusable)? {
        return Ok((ReplayOutcome::Complete, Vec::new()));
    }
    let bytes = if_found(fs::read(&path)).map_err(startup_error(&path))?;
    let remains =
        bytes.as_ref().map(|bytes| journal::parse_journal(bytes, &system::read_boot_id()));
    let remains = match remains.transpose() {
        Ok(remains) => remains,
        Err(JournalError::Newer) if !is_restored => {
            return Err(unusable_journal_error(&path, "a later version of Mews has written it"));
        }
        Err(JournalError::Newer | JournalError::Damaged) => {
            log::error!("{} is not a readable journal", path.display());
            return Ok((ReplayOutcome::Incomplete, Vec::new()));
        }
    };
    let torn = remains.as_ref().is_some_and(|remains| remains.may_be_truncated);
    let replayed = db.replay(remains.clone()).map_err(unusable)?;
    let blocks = remains.map(|remains| db.list_journaled_blocks(&remains)).transpose();
    let blocks = blocks.map_err(unusable)?.unwrap_or_default();
    let lost = match replayed {
        JournalReplay::Records { count, is_complete } => {
            if count > 0 {
                log::info!("recovered {count} transactions from the journal");
            }
            let complete = if torn { ReplayOutcome::Unsynced } else { ReplayOutcome::Complete };
            return Ok((if is_complete { complete } else { ReplayOutcome::Incomplete }, blocks));
        }
        JournalReplay::Foreign => "belongs to another state of the database",
        JournalReplay::Missing => "is missing",
    };
    log::warn!("the journal {} {lost}", path.display());
    Ok((ReplayOutcome::Incomplete, blocks))
}

/// Makes the replay durable. A journal that is of no use here is kept under another name.
pub fn finish_replay(db: &Db, meta: &Path, outcome: ReplayOutcome) -> Result<(), StartupError> {
    let path = meta.join(plan::JOURNAL);
    db.end_journal().map_err(unwritable_database_error(meta))?;
    let aside = meta.join(plan::FOREIGN_JOURNAL);
    if outcome == ReplayOutcome::Incomplete
        && if_found(fs::rename(&path, &aside)).map_err(startup_error(&path))?.is_some()
    {
        log::warn!("the journal is kept as {}", aside.display());
    }
    Ok(())
}

/// Begins a new journal, which replaces that of the last run. With `fsync`, each commit waits for its sync.
pub fn begin(db: &Arc<Db>, meta: &Path, fsync: bool) -> Result<(), StartupError> {
    let path = meta.join(plan::JOURNAL);
    let (run, machine) = (machine::random_bytes()?, system::read_boot_id());
    let syncs =
        if fsync { SyncPolicy::EachRecord } else { SyncPolicy::Periodic { boot_id: &machine } };
    let create = |bytes| disk::replace_file(&path, &journal::empty_journal(&run, syncs, bytes));
    // Delete the old journal first: a full disk may not hold two.
    remove(meta)?;
    match create(journal::JOURNAL_BYTES) {
        // Then each commit is a checkpoint, which is slow, but deletions work.
        Err(error) if disk::is_full(&error) => create(0),
        created => created,
    }
    .map_err(startup_error(&path))?;
    let opened =
        OpenOptions::new().read(true).write(true).open(&path).map_err(startup_error(&path))?;
    let backend = FileBackend::new(opened).map_err(|error| StartupError::Database {
        path: path.display().to_string(),
        reason: error.to_string(),
    })?;
    db.begin_journal(backend, run, syncs).map_err(unwritable_database_error(meta))?;
    let weak = Arc::downgrade(db);
    let thread = thread::Builder::new().name("syncer".to_owned());
    thread.spawn(move || run_syncer(&weak)).map_err(machine::system_error)?;
    Ok(())
}

fn run_syncer(db: &Weak<Db>) {
    loop {
        thread::sleep(SYNC_INTERVAL);
        let Some(db) = db.upgrade() else { return };
        if let Err(error) = db.tick_journal() {
            // The next commit fails for the same reason, and ends the daemon. Until then the journal has all changes.
            log::error!("cannot sync the metadata: {error}");
            // A checkpoint saves what the journal may lack.
            if let Err(error) = db.checkpoint() {
                log::error!("cannot write the metadata database: {error}");
            }
            return;
        }
    }
}

/// Ends the journal at a clean stop. So the database's file alone is complete.
pub fn end(db: &Db, meta: &Path) {
    if let Err(error) = db.end_journal() {
        log::error!("cannot sync the metadata database: {error}. Keeping its journal");
    } else if let Err(error) = remove(meta) {
        log::warn!("cannot delete the journal, which is no longer needed: {error}");
    }
}
