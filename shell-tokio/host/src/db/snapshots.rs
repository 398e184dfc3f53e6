//! Snapshots of the database, and restoring them.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError, TryLockError},
    thread,
    time::{Duration, Instant},
};

use mews_core::{
    block::dirs::MARKER_FILE,
    daemon::{
        plan,
        setup::Setup,
        snapshots::{self, DAILY_DIR, Place},
        startup::StartupError,
    },
    effect::{PeerError, SnapshotCommand, SnapshotId},
    id::Hash,
    store::{
        self, Answer, copy,
        redb::{Db, OpenError},
    },
    time::Timestamp,
};
use redb::backends::FileBackend;

use super::snapshot_reader::SnapshotReader;
use crate::{
    disk::{self, if_found},
    start::store_dir::startup_error,
};

/// The longest pause between two pieces of a copy.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Beside the database of a daily snapshot: the hash of that file.
const CHECKSUM_FILE: &str = "checksum";

/// The bytes of a file that are hashed between two pauses.
const HASHED_PIECE_BYTES: u64 = 4 << 20;

/// The directories of a node's snapshots. None of them need exist.
#[derive(Debug)]
pub struct Snapshots {
    /// For all but the daily ones.
    dir: PathBuf,
    /// The choices for the daily one.
    daily_dirs: Vec<PathBuf>,
    /// Earlier places of the daily one, such as read-only data directories. Only a restore looks there.
    former_dirs: Vec<PathBuf>,
    database: PathBuf,
    /// Held while a snapshot is made or waits: one for each kind, so that the daily one makes no command fail.
    request_locks: [Mutex<()>; 2],
    /// The database records its changes for one copy at a time.
    copy_lock: Mutex<()>,
    reader: SnapshotReader,
}

impl Snapshots {
    pub fn new(setup: &Setup) -> Self {
        let meta = Path::new(&setup.metadata_dir);
        let configured = setup.snapshots_dir.as_ref().map(PathBuf::from);
        let in_data_dirs = |is_unused: bool| -> Vec<PathBuf> {
            let dirs = setup.data_dirs.iter();
            let dirs = dirs.filter(|dir| (dir.read_only || configured.is_some()) == is_unused);
            dirs.map(|dir| Path::new(&dir.path).join(DAILY_DIR)).collect()
        };
        let mut daily_dirs = in_data_dirs(false);
        let former_dirs = in_data_dirs(true);
        let dir = configured.unwrap_or_else(|| meta.join(plan::SNAPSHOTS_DIR));
        if daily_dirs.is_empty() {
            daily_dirs.push(dir.clone());
        }
        Self {
            dir,
            daily_dirs,
            former_dirs,
            database: meta.join(plan::DATABASE),
            request_locks: Default::default(),
            copy_lock: Mutex::new(()),
            reader: SnapshotReader::default(),
        }
    }

    /// Performs a [`LocalEffect::Snapshot`](mews_core::effect::LocalEffect::Snapshot). Blocks for as long as a copy
    /// takes. [`PeerError::Busy`] if a snapshot of that kind is being made already.
    pub fn perform(&self, db: &Db, command: SnapshotCommand) -> Result<Vec<SnapshotId>, PeerError> {
        let is_daily = command.is_daily();
        match command {
            SnapshotCommand::List { .. } => {}
            SnapshotCommand::Take { id, rest } => {
                let _requested = match self.request_locks[usize::from(is_daily)].try_lock() {
                    Ok(requested) => requested,
                    Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
                    Err(TryLockError::WouldBlock) => return Err(PeerError::Busy),
                };
                let _copying = self.copy_lock.lock().unwrap_or_else(PoisonError::into_inner);
                self.take_snapshot(db, &snapshots::format_name(id), rest)?;
            }
            SnapshotCommand::Verify { id, rest } => self.verify_snapshot(db, id, rest)?,
            SnapshotCommand::Remove { id } => {
                self.reader.close(id);
                for dir in self.select_dirs(is_daily) {
                    let path = dir.join(snapshots::format_name(id));
                    if path.exists() {
                        remove_dir_if_exists(&path).map_err(|error| disk_error(&path, &error))?;
                        log::info!("removed metadata snapshot {}", path.display());
                    }
                }
            }
        }
        let paths = list_paths(self.select_dirs(is_daily));
        let ids = paths.iter().filter_map(|path| snapshots::parse_name(to_file_name(path)));
        Ok(ids.filter(|id| id.is_daily == is_daily).collect())
    }

    /// Performs a [`PeerEffect::ReadSnapshot`](mews_core::effect::PeerEffect::ReadSnapshot). Blocks.
    pub fn read(&self, id: SnapshotId, read: &store::Read) -> Result<Answer, PeerError> {
        self.reader.read(id, read, || Some(self.find_folder(id)?.join(plan::DATABASE)))
    }

    /// Closes the files of snapshots that nobody has read for a while.
    pub fn close_idle(&self) {
        self.reader.close_idle();
    }

    fn find_folder(&self, id: SnapshotId) -> Option<PathBuf> {
        let name = snapshots::format_name(id);
        self.select_dirs(id.is_daily).iter().map(|dir| dir.join(&name)).find(|path| path.exists())
    }

    fn select_dirs(&self, is_daily: bool) -> &[PathBuf] {
        if is_daily { &self.daily_dirs } else { std::slice::from_ref(&self.dir) }
    }

    /// Creates a directory of snapshots, and removes the remains of a crash from it.
    fn prepare_place(&self, dir: &Path) -> io::Result<Place> {
        // All others are in data directories.
        if dir != self.dir && !dir.with_file_name(MARKER_FILE).try_exists()? {
            return Err(io::Error::other("its disk is not mounted"));
        }
        disk::create_dirs(dir)?;
        remove_dir_if_exists(&dir.join(plan::SNAPSHOT_PARTIAL))?;
        Ok(Place {
            dir: dir.display().to_string(),
            is_other_device: fs::metadata(dir)?.dev() != fs::metadata(&self.database)?.dev(),
            space: disk::read_space(dir)?.0,
        })
    }

    /// The directory for the next snapshot. One that fails is skipped, if there are others.
    fn choose_dir(&self, is_daily: bool) -> Result<PathBuf, PeerError> {
        let mut places = Vec::new();
        let mut failure = None;
        for dir in self.select_dirs(is_daily) {
            match self.prepare_place(dir) {
                Ok(place) => places.push(place),
                Err(error) => {
                    log::warn!("cannot use {} for a snapshot: {error}", dir.display());
                    failure = Some(disk_error(dir, &error));
                }
            }
        }
        if let Some(error) = failure.filter(|_| places.is_empty()) {
            return Err(error);
        }
        let len = fs::metadata(&self.database).map_err(|e| disk_error(&self.database, &e))?.len();
        let place = snapshots::choose_place(&places, len, is_daily).map_err(|reason| {
            if !is_daily {
                return PeerError::Disk(reason);
            }
            log::warn!("{reason}");
            PeerError::Full
        })?;
        Ok(PathBuf::from(&place.dir))
    }

    /// Copies the database. After each piece, it pauses `pause_factor` times as long as the piece took.
    pub(crate) fn take_snapshot(
        &self,
        db: &Db,
        name: &str,
        pause_factor: u32,
    ) -> Result<(), PeerError> {
        let is_daily = snapshots::parse_name(name).is_some_and(|id| id.is_daily);
        let dir = self.choose_dir(is_daily)?;
        // Not a valid name of a snapshot, so that the remains of a crash are never taken for one.
        let partial = dir.join(plan::SNAPSHOT_PARTIAL);
        let path = dir.join(name);
        disk::create_dirs(&partial).map_err(|error| disk_error(&partial, &error))?;
        let file = partial.join(plan::DATABASE);
        let private = if is_daily { check_private(&partial) } else { Ok(()) };
        let copied = private.and_then(|()| self.copy_database(db, &file, pause_factor));
        let made = copied.and_then(|rows| {
            if is_daily {
                write_checksum(&partial, pause_factor).map_err(|it| disk_error(&partial, &it))?;
            }
            sync_all(&[&file, &partial]).map_err(|error| disk_error(&file, &error))?;
            fs::rename(&partial, &path).map_err(|error| disk_error(&path, &error))?;
            sync_all(&[&dir]).map_err(|error| disk_error(&dir, &error))?;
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

    /// See [`SnapshotCommand::Verify`].
    fn verify_snapshot(&self, db: &Db, id: SnapshotId, pause_factor: u32) -> Result<(), PeerError> {
        let name = snapshots::format_name(id);
        let path = self.find_folder(id);
        let path = path.ok_or_else(|| PeerError::Disk(format!("{name} is missing")))?;
        let failed = |error: io::Error| disk_error(&path, &error);
        let stored = fs::read(path.join(CHECKSUM_FILE)).map_err(failed)?;
        if stored != compute_checksum(&path, pause_factor).map_err(failed)?.as_bytes() {
            return Err(PeerError::Disk(format!("{} is damaged", path.display())));
        }
        if copy::verify_rows(db, &mut create_pause(pause_factor)).map_err(PeerError::Store)? {
            return Ok(());
        }
        Err(PeerError::Disk("the database is damaged, or has just changed".to_owned()))
    }

    /// All databases that can be restored, by name: the snapshots, and those that a restore has set aside.
    fn list_restorable(&self) -> Vec<PathBuf> {
        let meta = disk::parent_dir(&self.database).to_owned();
        let dirs = [&[self.dir.clone(), meta][..], &self.daily_dirs, &self.former_dirs].concat();
        let mut paths = list_paths(&dirs);
        paths.retain(|path| {
            let name = to_file_name(path);
            snapshots::parse_name(name).is_some()
                || plan::is_upgrade_snapshot(name)
                || plan::is_database_backup(name)
        });
        paths.sort_by(|a, b| (a.file_name(), a).cmp(&(b.file_name(), b)));
        paths.dedup();
        paths
    }

    /// The database file that an operator has named: the file or the snapshot's directory, by its path or by its name.
    /// The error lists the names.
    pub(crate) fn find_database_file(&self, from: &str) -> Result<PathBuf, StartupError> {
        let known = self.list_restorable();
        let meta = disk::parent_dir(&self.database);
        let named = known.iter().filter(|path| to_file_name(path) == from).cloned();
        let paths = [PathBuf::from(from), self.dir.join(from), meta.join(from)];
        let mut files =
            paths.into_iter().chain(named).flat_map(|path| [path.join(plan::DATABASE), path]);
        files.find(|path| path.is_file()).ok_or_else(|| {
            let names = self.list_names();
            let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            let reason = format!("unknown snapshot; available: {names}");
            StartupError::Snapshot { from: from.to_owned(), reason }
        })
    }

    /// The folders of all snapshots, with their times.
    pub(crate) fn list_with_times(&self) -> Vec<(Timestamp, PathBuf)> {
        let add_time = |path: PathBuf| Some((plan::find_snapshot_time(to_file_name(&path))?, path));
        self.list_restorable().into_iter().filter_map(add_time).collect()
    }

    /// The names that a restore accepts, sorted.
    pub(crate) fn list_names(&self) -> Vec<String> {
        self.list_restorable().iter().map(|path| to_file_name(path).to_owned()).collect()
    }

    /// Adds the names of the snapshots to the error of a database that is missing, or does not open.
    pub(crate) fn name_in_refusal(&self, error: StartupError) -> StartupError {
        let is_lost = matches!(
            error,
            StartupError::NoDatabase { .. }
                | StartupError::Database { .. }
                | StartupError::DamagedDatabase { .. }
        );
        let names = if is_lost { self.list_names() } else { Vec::new() };
        if names.is_empty() {
            return error;
        }
        StartupError::explained(format!("{error}\nThese snapshots exist: {}", names.join(", ")))
    }

    fn copy_database(&self, db: &Db, to: &Path, pause_factor: u32) -> Result<u64, PeerError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(plan::SECRET_MODE);
        let file = options.open(to).map_err(|error| disk_error(to, &error))?;
        let backend = FileBackend::new(file).map_err(|error| PeerError::Disk(error.to_string()))?;
        copy::copy_database(db, backend, &mut create_pause(pause_factor)).map_err(PeerError::Store)
    }
}

/// Each call sleeps `factor` times as long as the work since the last one took.
fn create_pause(factor: u32) -> impl FnMut() {
    let mut began = Instant::now();
    move || {
        thread::sleep(began.elapsed().saturating_mul(factor).min(PAUSE_MAX));
        began = Instant::now();
    }
}

/// The checksum of the database in a snapshot's folder. Unlike redb, it notices any damage, and cannot panic over it.
fn compute_checksum(folder: &Path, pause_factor: u32) -> io::Result<String> {
    let file = File::open(folder.join(plan::DATABASE))?;
    let mut pause = create_pause(pause_factor);
    let mut hash = Hash::of(&[]);
    let mut piece = Vec::new();
    loop {
        piece.clear();
        piece.extend(hash.0);
        if (&file).take(HASHED_PIECE_BYTES).read_to_end(&mut piece)? == 0 {
            return Ok(format!("{hash}\n"));
        }
        hash = Hash::of(&piece);
        pause();
    }
}

fn write_checksum(folder: &Path, pause_factor: u32) -> io::Result<()> {
    let path = folder.join(CHECKSUM_FILE);
    fs::write(&path, compute_checksum(folder, pause_factor)?)?;
    sync_all(&[&path])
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

/// Fails if the file system has ignored the mode of a new directory, as exFAT and some network shares do.
fn check_private(dir: &Path) -> Result<(), PeerError> {
    let mode = fs::metadata(dir).map_err(|error| disk_error(dir, &error))?.mode();
    if mode & 0o007 == 0 {
        return Ok(());
    }
    Err(PeerError::Disk(format!(
        "all users can read {}, and a snapshot contains the secrets of access keys",
        disk::parent_dir(dir).display()
    )))
}

/// The entries of directories, which need not exist. One that fails must not hide the snapshots in the others.
fn list_paths(dirs: &[PathBuf]) -> Vec<PathBuf> {
    let list = |dir: &PathBuf| -> io::Result<Vec<PathBuf>> {
        if_found(fs::read_dir(dir))?.into_iter().flatten().map(|entry| Ok(entry?.path())).collect()
    };
    let listed = dirs.iter().filter_map(|dir| {
        list(dir).inspect_err(|error| log::warn!("cannot list {}: {error}", dir.display())).ok()
    });
    listed.flatten().collect()
}

/// Empty if it is not UTF-8, which no name of a snapshot is.
fn to_file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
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
