//! The journal of the database, as a file beside it.

use std::{
    fs::{self, OpenOptions},
    path::Path,
    sync::{Arc, Weak, mpsc},
    thread,
    time::Duration,
};

use mews_core::{
    daemon::{messages, plan, startup::StartupError},
    store::{
        StoreError,
        journal::{self, SyncPolicy},
        redb::Db,
    },
};
use redb::{BackendError, StorageBackend, backends::FileBackend};

use crate::{
    disk::{self, ballast::Ballast, if_found},
    start::{
        machine,
        store_dir::{StoreDir, startup_error},
    },
    system,
};

/// With `metadata_fsync = false`, how long a change waits for its sync at most.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// How long a checkpoint waits for the data disks, before it stashes their blocks.
const DATA_SYNC_TIMEOUT: Duration = Duration::from_millis(500);

/// The file does not grow, but a copy-on-write file system needs space for each write.
#[derive(Debug)]
struct JournalFile {
    backend: FileBackend,
    ballast: Arc<Ballast>,
}

impl StorageBackend for JournalFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.backend.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.backend.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.backend.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.ballast.retry_while_full(|| Ok(self.backend.write(offset, data)?))?)
    }
}

/// Deletes a journal whose changes the database has. Idempotent.
pub fn remove(meta: &Path) -> Result<(), StartupError> {
    let path = meta.join(plan::JOURNAL);
    if if_found(fs::remove_file(&path)).map_err(startup_error(&path))?.is_some() {
        disk::sync_dir(meta).map_err(startup_error(&path))?;
    }
    Ok(())
}

fn unwritable_database_error(meta: &Path) -> impl Fn(StoreError) -> StartupError {
    let path = meta.join(plan::DATABASE).display().to_string();
    move |error| StartupError::explained(messages::unwritable_database(&path, &error.to_string()))
}

/// Makes the replay of the last journal durable.
pub fn finish_replay(db: &Db, meta: &Path) -> Result<(), StartupError> {
    db.end_journal().map_err(unwritable_database_error(meta))
}

/// Keeps a journal that is of no use here under another name.
pub fn set_aside(meta: &Path) -> Result<(), StartupError> {
    let path = meta.join(plan::JOURNAL);
    let aside = meta.join(plan::FOREIGN_JOURNAL);
    if if_found(fs::rename(&path, &aside)).map_err(startup_error(&path))?.is_some() {
        log::warn!("the journal is kept as {}", aside.display());
    }
    Ok(())
}

/// Begins a new journal of this size. With `fsync`, each commit waits for its sync.
pub fn begin(db: &Db, dir: &StoreDir, bytes: usize, fsync: bool) -> Result<(), StartupError> {
    let meta = &dir.meta;
    let path = meta.join(plan::JOURNAL);
    let run = machine::random_bytes()?;
    let machine = system::read_boot_id();
    let syncs =
        if fsync { SyncPolicy::EachRecord } else { SyncPolicy::Periodic { boot_id: &machine } };
    disk::replace_file(&path, &journal::empty_journal(&run, syncs, bytes))
        .map_err(startup_error(&path))?;
    let opened =
        OpenOptions::new().read(true).write(true).open(&path).map_err(startup_error(&path))?;
    let backend = FileBackend::new(opened);
    let file = JournalFile { backend, ballast: Arc::clone(&dir.ballast) };
    db.begin_journal(file, run, syncs).map_err(unwritable_database_error(meta))
}

/// Starts the thread that syncs the journal and makes checkpoints, for as long as the database is
/// open.
pub fn spawn_syncer(db: &Arc<Db>, meta: &Path) -> Result<(), StartupError> {
    let path = meta.join(plan::DATABASE);
    let weak = Arc::downgrade(db);
    let thread = thread::Builder::new().name("syncer".to_owned());
    thread.spawn(move || run_syncer(&weak, &path)).map(drop).map_err(machine::system_error)
}

fn run_syncer(db: &Weak<Db>, database_path: &Path) {
    loop {
        thread::sleep(SYNC_INTERVAL);
        let Some(db) = db.upgrade() else { return };
        // An unknown length only causes an earlier checkpoint. A disk that fails shows there.
        let len = fs::metadata(database_path).map_or(0, |file| file.len());
        if let Err(error) = db.tick_journal(len) {
            // The next commit fails for the same reason, and ends the daemon. Until then the
            // journal has all changes.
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
pub fn end(db: &Db, meta: &Path) -> Result<(), StoreError> {
    db.end_journal()?;
    if let Err(error) = remove(meta) {
        log::warn!("cannot delete the journal, which is no longer needed: {error}");
    }
    Ok(())
}

/// A [`SyncRunner`](mews_core::store::redb::SyncRunner). The sync of a file system also waits for
/// the writes of other programs.
pub fn run_data_sync(sync: Box<dyn FnOnce() + Send>) {
    let (running, ended) = mpsc::channel::<()>();
    let started = thread::Builder::new().name("data-sync".to_owned()).spawn(move || {
        sync();
        drop(running);
    });
    if let Err(error) = started {
        log::warn!("cannot start a thread to sync the data directories: {error}");
    }
    // The checkpoint sees whether the sync has a result.
    let _ = ended.recv_timeout(DATA_SYNC_TIMEOUT);
}
