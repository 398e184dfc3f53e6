//! Snapshots of the database, and restoring them.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{Mutex, TryLockError},
    thread,
    time::{Duration, Instant},
};

use mews_core::{
    block::disk::Disk,
    daemon::{plan, startup::StartupError},
    effect::{PeerError, SnapshotCommand},
    store::{
        copy,
        redb::{Db, OpenError},
    },
    time::Timestamp,
};
use redb::backends::FileBackend;

use crate::{
    disk::{self, StdDisk, if_found},
    start::store_dir::startup_error,
};

/// The longest pause between two pieces of a copy.
const PAUSE_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Snapshots {
    dir: PathBuf,
    database: PathBuf,
    creation_lock: Mutex<()>,
}

impl Snapshots {
    /// `dir` need not exist.
    pub fn new(dir: PathBuf, database: PathBuf) -> Self {
        Self { dir, database, creation_lock: Mutex::new(()) }
    }

    /// Performs a [`LocalEffect::Snapshot`](mews_core::effect::LocalEffect::Snapshot), and returns all snapshots after it.
    /// Blocks for as long as a copy takes. [`PeerError::Busy`] if a snapshot is being made already.
    pub fn perform(&self, db: &Db, command: SnapshotCommand) -> Result<Vec<Timestamp>, PeerError> {
        match command {
            SnapshotCommand::List => {}
            SnapshotCommand::Take { at, rest } => {
                let _making = match self.creation_lock.try_lock() {
                    Ok(making) => making,
                    Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
                    Err(TryLockError::WouldBlock) => return Err(PeerError::Busy),
                };
                self.take_snapshot(db, &plan::snapshot_name(at), rest)?;
            }
            SnapshotCommand::Remove { at } => {
                let path = self.dir.join(plan::snapshot_name(at));
                remove_dir_if_exists(&path).map_err(|error| disk_error(&path, &error))?;
            }
        }
        self.list().map_err(|error| disk_error(&self.dir, &error))
    }

    fn list(&self) -> io::Result<Vec<Timestamp>> {
        let names = list_names(&self.dir)?;
        let mut found: Vec<_> =
            names.iter().filter_map(|name| plan::parse_snapshot_name(name)).collect();
        found.sort_unstable();
        Ok(found)
    }

    /// Copies the database. After each piece, it pauses `pause_factor` times as long as the piece took.
    pub(crate) fn take_snapshot(
        &self,
        db: &Db,
        name: &str,
        pause_factor: u32,
    ) -> Result<(), PeerError> {
        let dir = |error: io::Error| disk_error(&self.dir, &error);
        disk::create_dirs(&self.dir).map_err(dir)?;
        let path = self.dir.join(name);
        // Not a valid name of a snapshot, so that the remains of a crash are never taken for one.
        let partial = self.dir.join(plan::SNAPSHOT_PARTIAL);
        remove_dir_if_exists(&partial).map_err(|error| disk_error(&partial, &error))?;
        let needed =
            fs::metadata(&self.database).map_err(|e| disk_error(&self.database, &e))?.len();
        let space = StdDisk::new(Path::new(".")).space(&self.dir.display().to_string());
        let space = space.map_err(|error| PeerError::Disk(error.to_string()))?;
        let spare = space.usable_bytes(None);
        if spare < needed {
            let reason = format!(
                "not enough space for a snapshot in {}: {needed} bytes needed, {spare} available",
                self.dir.display()
            );
            return Err(PeerError::Disk(reason));
        }
        disk::create_dirs(&partial).map_err(|error| disk_error(&partial, &error))?;
        let file = partial.join(plan::DATABASE);
        let made = self.copy_database(db, &file, pause_factor).and_then(|rows| {
            sync_all(&[&file, &partial]).map_err(|error| disk_error(&file, &error))?;
            fs::rename(&partial, &path).map_err(|error| disk_error(&path, &error))?;
            sync_all(&[&self.dir]).map_err(dir)?;
            Ok(rows)
        });
        if made.is_err()
            && let Err(error) = remove_dir_if_exists(&partial)
        {
            log::warn!("cannot remove {}: {error}", partial.display());
        }
        let rows = made?;
        log::info!("created metadata snapshot {} with {rows} rows", path.display());
        Ok(())
    }

    fn copy_database(&self, db: &Db, to: &Path, pause_factor: u32) -> Result<u64, PeerError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(plan::SECRET_MODE);
        let file = options.open(to).map_err(|error| disk_error(to, &error))?;
        let backend = FileBackend::new(file).map_err(|error| PeerError::Disk(error.to_string()))?;
        let mut began = Instant::now();
        let mut pause = || {
            thread::sleep(began.elapsed().saturating_mul(pause_factor).min(PAUSE_MAX));
            began = Instant::now();
        };
        copy::copy_database(db, backend, &mut pause).map_err(PeerError::Store)
    }
}

/// Removes a directory with its contents. Idempotent.
fn remove_dir_if_exists(path: &Path) -> io::Result<()> {
    if_found(fs::remove_dir_all(path)).map(drop)
}

fn sync_all(paths: &[&Path]) -> io::Result<()> {
    paths.iter().try_for_each(|path| File::open(path)?.sync_all())
}

fn disk_error(path: &Path, error: &io::Error) -> PeerError {
    PeerError::Disk(format!("{}: {error}", path.display()))
}

/// The names of all databases that can be restored: the snapshots in `dir`, and those that a restore has kept beside
/// `database`.
pub(crate) fn list_restorable(dir: &Path, database: &Path) -> io::Result<Vec<String>> {
    let mut names = list_names(dir)?;
    names.retain(|name| {
        plan::parse_snapshot_name(name).is_some() || plan::is_upgrade_snapshot(name)
    });
    let beside = list_names(disk::parent_dir(database))?;
    names.extend(beside.into_iter().filter(|name| plan::is_database_backup(name)));
    Ok(names)
}

/// The sorted names in a directory, which need not exist.
fn list_names(dir: &Path) -> io::Result<Vec<String>> {
    let entries = if_found(fs::read_dir(dir))?.into_iter().flatten();
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<String>>>()?;
    names.sort_unstable();
    Ok(names)
}

/// The database file that an operator has named: the file or the snapshot's directory, by its path or by its
/// [name](list_restorable).
pub(crate) fn find_database_file(from: &str, dir: &Path, database: &Path) -> Option<PathBuf> {
    let candidates = [PathBuf::from(from), dir.join(from), disk::parent_dir(database).join(from)];
    let files = candidates.into_iter().flat_map(|path| [path.join(plan::DATABASE), path]);
    files.into_iter().find(|path| path.is_file())
}

/// Copies the database in `from` to a file beside the one that it will replace. Repairs the copy if it was not closed
/// cleanly, and marks it as a copy.
pub(crate) fn prepare_restore(from: &Path, database: &Path) -> Result<PathBuf, StartupError> {
    let path = database.with_extension("restored");
    let made = fs::copy(from, &path).map_err(startup_error(&path)).and_then(|_| {
        verify_and_mark_copy(&path).map_err(|reason| {
            let from = from.display().to_string();
            StartupError::Snapshot { from, reason }
        })?;
        let mode = std::os::unix::fs::PermissionsExt::from_mode(plan::SECRET_MODE);
        fs::set_permissions(&path, mode).map_err(startup_error(&path))?;
        sync_all(&[&path]).map_err(startup_error(&path))
    });
    if made.is_err()
        && let Err(error) = if_found(fs::remove_file(&path))
    {
        log::warn!("cannot remove {}: {error}", path.display());
    }
    made.map(|()| path)
}

/// Replaces `database` by a copy. Keeps the old one as `aside`, and returns whether it existed.
pub(crate) fn replace_database(
    copy: &Path,
    database: &Path,
    aside: &Path,
) -> Result<bool, StartupError> {
    // A link, so that there is a database at any time. Some file systems have none.
    let link = fs::hard_link(database, aside).or_else(|_| fs::rename(database, aside));
    let kept = if_found(link).map_err(startup_error(database))?.is_some();
    fs::rename(copy, database).map_err(startup_error(database))?;
    let dir = disk::parent_dir(database);
    sync_all(&[dir]).map_err(startup_error(dir))?;
    Ok(kept)
}

/// Fails if the file is damaged or foreign.
fn verify_and_mark_copy(path: &Path) -> Result<(), String> {
    let file = OpenOptions::new().read(true).write(true).open(path);
    let file = file.map_err(|error| error.to_string())?;
    let backend = FileBackend::new(file).map_err(|error| error.to_string())?;
    copy::adopt_as_copy(backend).map_err(|error: OpenError| error.to_string())
}
