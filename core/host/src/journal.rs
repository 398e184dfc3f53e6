//! The journal of the database, as a file beside it.

use std::{
    fs::{self, OpenOptions},
    io::{self, ErrorKind},
    path::Path,
    sync::{Arc, Weak},
    thread,
    time::Duration,
};

use mews_core::{
    daemon::{plan, startup::StartupError, texts},
    store::{
        StoreError,
        journal::{self, Syncs, Unreadable},
        redb::{Db, Replayed},
    },
};
use redb::backends::FileBackend;

use crate::{disk, machine};

/// With `metadata_fsync = false`, how long a change waits for its sync at most.
const EVERY: Duration = Duration::from_secs(1);

/// Deletes a journal whose changes the database has. Idempotent.
pub fn remove(meta: &Path) -> Result<(), StartupError> {
    let path = meta.join(plan::JOURNAL);
    match fs::remove_file(&path) {
        Ok(()) => disk::sync_dir(meta).map_err(file(&path)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(file(&path)(error)),
    }
}

fn file(path: &Path) -> impl Fn(io::Error) -> StartupError {
    let path = path.display().to_string();
    move |error| StartupError::file(&path, &error)
}

/// Another database would not help: the changes are in the journal.
fn unusable(path: &Path, reason: &str) -> StartupError {
    StartupError::Data { reason: texts::unusable_journal(&path.display().to_string(), reason) }
}

fn unwritable(meta: &Path) -> impl Fn(StoreError) -> StartupError {
    let path = meta.join(plan::DATABASE).display().to_string();
    move |error| StartupError::Data {
        reason: texts::unwritable_database(&path, &error.to_string()),
    }
}

/// Whether the replay has recovered all changes of the last run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
    Complete,
    /// The machine was down before the last changes were synced.
    Unsynced,
    /// Acknowledged changes are missing.
    Incomplete,
}

/// Replays the journal of the last run. If changes are missing, the database has to be marked before [`settle`] makes the
/// result durable. `older`: the database was restored, so a journal of a later version is not its own.
pub fn replay(db: &Db, meta: &Path, older: bool) -> Result<Left, StartupError> {
    let path = meta.join(plan::JOURNAL);
    if db.has_ended().map_err(|error| unusable(&path, &error.to_string()))? {
        return Ok(Left::Complete);
    }
    let bytes = match fs::read(&path) {
        Ok(bytes) => Some(bytes),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => return Err(file(&path)(error)),
    };
    let remains = bytes.as_ref().map(|bytes| journal::open(bytes, &machine::start_id()));
    let remains = match remains.transpose() {
        Ok(remains) => remains,
        Err(Unreadable::Newer) if !older => {
            return Err(unusable(&path, "a later version of Mews has written it"));
        }
        Err(Unreadable::Newer | Unreadable::Damaged) => {
            log::error!("{} is not a readable journal", path.display());
            return Ok(Left::Incomplete);
        }
    };
    let torn = remains.as_ref().is_some_and(|remains| remains.torn);
    let replayed = db.replay(remains).map_err(|error| unusable(&path, &error.to_string()))?;
    let lost = match replayed {
        Replayed::Records { count, whole } => {
            if count > 0 {
                log::info!("recovered {count} transactions from the journal");
            }
            let complete = if torn { Left::Unsynced } else { Left::Complete };
            return Ok(if whole { complete } else { Left::Incomplete });
        }
        Replayed::Foreign => "belongs to another state of the database",
        Replayed::Missing => "is missing",
    };
    log::warn!("the journal {} {lost}", path.display());
    Ok(Left::Incomplete)
}

/// Makes the replay durable. A journal that is of no use here is kept under another name.
pub fn settle(db: &Db, meta: &Path, left: Left) -> Result<(), StartupError> {
    let path = meta.join(plan::JOURNAL);
    db.end_journal().map_err(unwritable(meta))?;
    let aside = meta.join(plan::FOREIGN_JOURNAL);
    if left != Left::Incomplete {
        return Ok(());
    }
    match fs::rename(&path, &aside) {
        Ok(()) => log::warn!("the journal is kept as {}", aside.display()),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(file(&path)(error)),
    }
    Ok(())
}

/// Begins a new journal, which replaces that of the last run. With `fsync`, each commit waits for its sync.
pub fn begin(db: &Arc<Db>, meta: &Path, fsync: bool) -> Result<(), StartupError> {
    let path = meta.join(plan::JOURNAL);
    let (run, machine) = (machine::random()?, machine::start_id());
    let syncs = if fsync { Syncs::Each } else { Syncs::Later { machine: &machine } };
    let create = |bytes| disk::replace(&path, &journal::blank(&run, syncs, bytes));
    // Delete the old journal first: a full disk may not hold two.
    remove(meta)?;
    match create(journal::BYTES) {
        // Then each commit is a checkpoint, which is slow, but deletions work.
        Err(error) if disk::is_full(&error) => create(0),
        created => created,
    }
    .map_err(file(&path))?;
    let opened = OpenOptions::new().read(true).write(true).open(&path).map_err(file(&path))?;
    let backend = FileBackend::new(opened).map_err(|error| StartupError::Database {
        path: path.display().to_string(),
        reason: error.to_string(),
    })?;
    db.begin_journal(backend, run, syncs).map_err(unwritable(meta))?;
    let weak = Arc::downgrade(db);
    let thread = thread::Builder::new().name("syncer".to_owned());
    thread.spawn(move || rest(&weak)).map_err(machine::system)?;
    Ok(())
}

fn rest(db: &Weak<Db>) {
    loop {
        thread::sleep(EVERY);
        let Some(db) = db.upgrade() else { return };
        if let Err(error) = db.rest() {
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
