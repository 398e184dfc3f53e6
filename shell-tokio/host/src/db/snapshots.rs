//! Takes, finds and removes snapshots of the database.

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
    effect::{PeerError, SnapshotCommand, SnapshotId, SnapshotListing},
    id::Hash,
    store::{self, Answer, copy, redb::Db},
    time::Timestamp,
};
use redb::backends::FileBackend;

use super::{file::measure_allocated, snapshot_reader::SnapshotReader};
use crate::disk::{self, if_found, monitor::measure_spare};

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
    /// Earlier places of the daily one, such as read-only data directories. Only a restore looks
    /// there.
    former_dirs: Vec<PathBuf>,
    /// A directory below one of these counts only while the marker of that disk is present.
    data_dirs: Vec<PathBuf>,
    /// Whether the start has left out a disk with snapshots: for the other kinds, and for the daily
    /// ones.
    lacks_disk: [bool; 2],
    database: PathBuf,
    /// Held while a snapshot is made or waits: one for each kind, so that the daily one makes no
    /// command fail.
    request_locks: [Mutex<()>; 2],
    /// The database records its changes for one copy at a time.
    copy_lock: Mutex<()>,
    reader: SnapshotReader,
    /// The data and metadata directories that take no new data after a refused write.
    refusing_dirs: Mutex<Vec<PathBuf>>,
}

/// The folders of one kind of snapshots.
#[derive(Default)]
struct Search {
    found: Vec<(SnapshotId, PathBuf)>,
    /// Why further snapshots may exist.
    failure: Option<PeerError>,
}

/// The space that the newest of these snapshots takes, or 0 if that is unknown.
fn measure_newest(found: &[(SnapshotId, PathBuf)]) -> u64 {
    let Some((_, folder)) = found.iter().max_by_key(|(id, _)| id.at) else { return 0 };
    measure_allocated(&folder.join(plan::DATABASE)).unwrap_or_else(|error| {
        log::debug!("cannot measure {}: {error}", folder.display());
        0
    })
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
            data_dirs: setup.data_dirs.iter().map(|dir| PathBuf::from(&dir.path)).collect(),
            lacks_disk: [false; 2],
            database: meta.join(plan::DATABASE),
            request_locks: Default::default(),
            copy_lock: Mutex::new(()),
            reader: SnapshotReader::default(),
            refusing_dirs: Mutex::default(),
        }
    }

    /// `usable` is `setup` without the disks that the start has left out. Those are never touched,
    /// because they may hang.
    pub(crate) fn on_usable_disks(setup: &Setup, usable: &Setup) -> Self {
        let all = Self::new(setup);
        let usable = Self::new(usable);
        Self { lacks_disk: [usable.dir != all.dir, usable.daily_dirs != all.daily_dirs], ..usable }
    }

    /// Performs a [`LocalEffect::Snapshot`](mews_core::effect::LocalEffect::Snapshot). Blocks for
    /// as long as a copy takes. [`PeerError::Busy`] if a snapshot of that kind is being made
    /// already.
    pub fn perform(&self, db: &Db, command: SnapshotCommand) -> Result<SnapshotListing, PeerError> {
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
                for path in self.find_folders(id)? {
                    remove_dir_if_exists(&path).map_err(|error| disk_error(&path, &error))?;
                    log::info!("removed metadata snapshot {}", path.display());
                }
            }
        }
        let Search { found, failure } = self.search_dirs(is_daily);
        if is_daily {
            db.metrics().snapshot_bytes.set(measure_newest(&found));
        }
        let ids = found.into_iter().map(|(id, _)| id).collect();
        Ok(SnapshotListing { ids, is_complete: failure.is_none() && self.has_markers() })
    }

    /// Whether a missing disk would show. A directory outside those of the node looks empty while
    /// its disk is not mounted.
    fn has_markers(&self) -> bool {
        self.dir.starts_with(disk::parent_dir(&self.database))
            || self.find_data_dir(&self.dir).is_some()
    }

    /// Performs a [`PeerEffect::ReadSnapshot`](mews_core::effect::PeerEffect::ReadSnapshot).
    /// Blocks.
    pub fn read(&self, id: SnapshotId, read: &store::Read) -> Result<Answer, PeerError> {
        self.reader.read(id, read, || {
            let folders = self.find_folders(id)?;
            Ok(folders.first().ok_or(PeerError::Missing)?.join(plan::DATABASE))
        })
    }

    pub(crate) fn set_refusing_dirs(&self, dirs: Vec<PathBuf>) {
        *self.refusing_dirs.lock().unwrap_or_else(PoisonError::into_inner) = dirs;
    }

    /// Fails while the disk of `dir` refuses writes, so that a snapshot does not take the room that
    /// deletions need. The error is deliberately not that of a full disk, because the job would
    /// then purge deleted data to free a share of the whole file system.
    fn check_not_refusing(&self, dir: &Path) -> io::Result<()> {
        let owner = self.find_data_dir(dir).map_or(disk::parent_dir(dir), PathBuf::as_path);
        let refusing = self.refusing_dirs.lock().unwrap_or_else(PoisonError::into_inner);
        if refusing.iter().any(|it| it == owner) {
            return Err(io::Error::other("its disk refuses writes for lack of space"));
        }
        Ok(())
    }

    /// Closes the files of snapshots that nobody has read for a while.
    pub fn close_idle(&self) {
        self.reader.close_idle();
    }

    /// The folder of a snapshot, and its copies on other disks. Empty only if the snapshot is
    /// certainly gone.
    fn find_folders(&self, id: SnapshotId) -> Result<Vec<PathBuf>, PeerError> {
        let Search { mut found, failure } = self.search_dirs(id.is_daily);
        found.retain(|(other, _)| *other == id);
        match failure {
            Some(error) if found.is_empty() => Err(error),
            Some(_) | None => Ok(found.into_iter().map(|(_, path)| path).collect()),
        }
    }

    /// A directory that fails does not hide the snapshots in the others.
    fn search_dirs(&self, is_daily: bool) -> Search {
        let mut search = Search::default();
        if self.lacks_disk[usize::from(is_daily)] {
            let reason = "the node has started without one of its disks; see `mews disk list`";
            search.failure = Some(PeerError::Disk(reason.to_owned()));
        }
        let mut dirs = self.select_dirs(is_daily).to_vec();
        if is_daily || dirs.iter().all(|dir| self.find_data_dir(dir).is_some()) {
            // An earlier start may have put its snapshots beside the database, because it lacked
            // these disks, or found none of them private.
            dirs.push(self.locate_fallback_dir());
            dirs.dedup();
        }
        for dir in dirs {
            match self.list_mounted_dir(&dir) {
                Ok(paths) => {
                    let add_id =
                        |path: PathBuf| Some((snapshots::parse_name(to_file_name(&path))?, path));
                    search.found.extend(paths.into_iter().filter_map(add_id));
                }
                Err(error) => {
                    // No warning: the job may ask each minute, and the next snapshot warns of the
                    // disk.
                    log::debug!("cannot list {}: {error}", dir.display());
                    search.failure = Some(disk_error(&dir, &error));
                }
            }
        }
        search.found.retain(|(id, _)| id.is_daily == is_daily);
        search
    }

    /// The directory of snapshots beside the database.
    fn locate_fallback_dir(&self) -> PathBuf {
        self.database.with_file_name(plan::SNAPSHOTS_DIR)
    }

    fn list_mounted_dir(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        // Checked twice, because the disk may come or go during the listing.
        self.check_mounted(dir)?;
        let paths = list_dir(dir)?;
        self.check_mounted(dir)?;
        Ok(paths)
    }

    fn find_data_dir(&self, dir: &Path) -> Option<&PathBuf> {
        // The innermost one, if a disk is mounted below another.
        self.data_dirs.iter().filter(|data| dir.starts_with(data)).max()
    }

    fn check_mounted(&self, dir: &Path) -> io::Result<()> {
        if let Some(data) = self.find_data_dir(dir)
            && !data.join(MARKER_FILE).try_exists()?
        {
            return Err(io::Error::other("its disk is not mounted"));
        }
        Ok(())
    }

    fn select_dirs(&self, is_daily: bool) -> &[PathBuf] {
        if is_daily { &self.daily_dirs } else { std::slice::from_ref(&self.dir) }
    }

    /// Creates a directory of snapshots, and removes the remains of a crash from it. `None` if
    /// `is_private` rejects it.
    fn prepare_place(&self, dir: &Path, is_private: PrivacyCheck) -> io::Result<Option<Place>> {
        self.check_mounted(dir)?;
        disk::create_dirs(dir)?;
        remove_dir_if_exists(&dir.join(plan::SNAPSHOT_PARTIAL))?;
        self.check_not_refusing(dir)?;
        if !is_private(dir)? {
            return Ok(None);
        }
        Ok(Some(Place {
            dir: dir.display().to_string(),
            is_other_device: fs::metadata(dir)?.dev() != fs::metadata(&self.database)?.dev(),
            space: disk::read_space(dir)?.0,
        }))
    }

    /// The directory for the next snapshot. One that fails or is not private is skipped, if there
    /// are others.
    fn choose_dir(&self, is_daily: bool, is_private: PrivacyCheck) -> Result<PathBuf, PeerError> {
        let mut places = Vec::new();
        let mut failure = None;
        for dir in self.select_dirs(is_daily) {
            match self.prepare_place(dir, is_private) {
                Ok(Some(place)) => places.push(place),
                Ok(None) => {
                    log::info!("no snapshot goes to {}: all users can read it", dir.display())
                }
                Err(error) => {
                    log::warn!("cannot use {} for a snapshot: {error}", dir.display());
                    // `Full` makes the job purge deleted data, so it is returned only if the file
                    // system reports no room. Under a hidden quota, only failed trial writes may
                    // cause a purge.
                    let is_full = is_daily
                        && disk::is_full(&error)
                        && measure_spare(disk::parent_dir(dir)).is_ok_and(|bytes| bytes == 0);
                    failure = Some(if is_full { PeerError::Full } else { disk_error(dir, &error) });
                }
            }
        }
        if places.is_empty() {
            if let Some(error) = failure {
                return Err(error);
            }
            // Even if all users can read this directory, it exposes no more than the database does.
            let dir = self.locate_fallback_dir();
            let place = self.prepare_place(&dir, |_| Ok(true));
            places.extend(place.map_err(|error| disk_error(&dir, &error))?);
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

    /// Copies the database. After each piece, it pauses `pause_factor` times as long as the piece
    /// took.
    pub(crate) fn take_snapshot(
        &self,
        db: &Db,
        name: &str,
        pause_factor: u32,
    ) -> Result<(), PeerError> {
        let is_daily = snapshots::parse_name(name).is_some_and(|id| id.is_daily);
        // The operator has chosen the place of the other kinds.
        let is_private: PrivacyCheck = if is_daily { can_keep_private } else { |_| Ok(true) };
        let dir = self.choose_dir(is_daily, is_private)?;
        // Not a valid name of a snapshot, so that the remains of a crash are never taken for one.
        let partial = dir.join(plan::SNAPSHOT_PARTIAL);
        let path = dir.join(name);
        disk::create_dirs(&partial).map_err(|error| disk_error(&partial, &error))?;
        let file = partial.join(plan::DATABASE);
        let copied = self.copy_database(db, &file, pause_factor);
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
        let path = self.find_folders(id)?.into_iter().next();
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

    /// All databases that can be restored, by name: the snapshots, and those that a restore has set
    /// aside.
    fn list_restorable(&self) -> Vec<PathBuf> {
        let meta = disk::parent_dir(&self.database).to_owned();
        let own_dirs = [self.dir.clone(), self.locate_fallback_dir(), meta];
        let dirs = [&own_dirs[..], &self.daily_dirs, &self.former_dirs].concat();
        let mut paths = Vec::new();
        for dir in dirs {
            match list_dir(&dir) {
                Ok(listed) => paths.extend(listed),
                // A rescue goes on with the disks that work.
                Err(error) => log::warn!("cannot list {}: {error}", dir.display()),
            }
        }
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

    /// The database file that an operator has named: the file or the snapshot's directory, by its
    /// path or by its name. The error lists the names.
    pub(crate) fn find_database_file(&self, from: &str) -> Result<PathBuf, StartupError> {
        let known = self.list_restorable();
        let meta = disk::parent_dir(&self.database);
        let named = known.iter().filter(|path| to_file_name(path) == from).cloned();
        let paths = [PathBuf::from(from), self.dir.join(from), meta.join(from)];
        let files =
            paths.into_iter().chain(named).flat_map(|path| [path.join(plan::DATABASE), path]);
        let mut cause = "unknown snapshot".to_owned();
        for file in files {
            match mews_local::examine(&file) {
                Ok(Some(found)) if found.is_file() => return Ok(file),
                Ok(_) => {}
                Err(error) => cause = format!("cannot examine {}: {error}", file.display()),
            }
        }
        let names = self.list_names();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let reason = format!("{cause}; available: {names}");
        Err(StartupError::Snapshot { from: from.to_owned(), reason })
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

    /// Adds the names of the snapshots to the error of a database that is missing, or does not
    /// open.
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
        let backend = FileBackend::new(file);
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

/// The checksum of the database in a snapshot's folder. Unlike redb, it notices any damage, and
/// cannot panic over it.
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

pub(super) fn sync_all(paths: &[&Path]) -> io::Result<()> {
    paths.iter().try_for_each(|path| File::open(path)?.sync_all())
}

fn disk_error(path: &Path, error: &io::Error) -> PeerError {
    PeerError::Disk(format!("{}: {error}", path.display()))
}

/// Whether a snapshot in this directory would be hidden from other users.
type PrivacyCheck = fn(&Path) -> io::Result<bool>;

/// False if the file system ignores the mode of a new directory, as NTFS, exFAT and some network
/// shares do.
fn can_keep_private(dir: &Path) -> io::Result<bool> {
    let is_private = |dir: &Path| fs::metadata(dir).map(|found| found.mode() & 0o007 == 0);
    if is_private(dir)? {
        return Ok(true);
    }
    let trial = dir.join(plan::SNAPSHOT_PARTIAL);
    disk::create_dirs(&trial)?;
    let keeps_mode = is_private(&trial)?;
    remove_dir_if_exists(&trial)?;
    Ok(keeps_mode)
}

/// The entries of a directory, which need not exist.
fn list_dir(dir: &Path) -> io::Result<Vec<PathBuf>> {
    if_found(fs::read_dir(dir))?.into_iter().flatten().map(|entry| Ok(entry?.path())).collect()
}

/// Empty if it is not UTF-8, which no name of a snapshot is.
fn to_file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use mews_core::block::files::DataDir;

    use super::*;
    use crate::start::store_dir_tests::{TestHome, open_node};

    #[test]
    fn daily_snapshot_passes_over_disks_that_all_users_can_read() {
        let home = TestHome::new("public-disks");
        let locate = |name: &str| home.0.join(name).display().to_string();
        let dir = |name| DataDir { path: locate(name), capacity: 1, read_only: false };
        let mut setup = Setup { data_dirs: ["ext4", "ntfs"].map(dir).to_vec(), ..home.setup() };
        open_node(&setup).unwrap();
        let choose = |setup: &Setup| {
            Snapshots::new(setup).choose_dir(true, |dir| Ok(dir.iter().all(|part| part != "ntfs")))
        };
        assert_eq!(choose(&setup), Ok(home.0.join("ext4").join(DAILY_DIR)));
        setup.data_dirs.remove(0);
        assert_eq!(choose(&setup), Ok(home.meta(plan::SNAPSHOTS_DIR)));
        setup.snapshots_dir = Some(locate("ntfs/chosen"));
        assert_eq!(choose(&setup), Ok(home.meta(plan::SNAPSHOTS_DIR)));
    }

    #[test]
    fn daily_snapshot_goes_beside_the_database_if_no_folder_is_private() {
        let home = TestHome::new("public-share");
        open_node(&home.setup()).unwrap();
        let id = SnapshotId { at: Timestamp(1), is_daily: true };
        let name = snapshots::format_name(id);
        let folder = home.meta(plan::SNAPSHOTS_DIR).join(&name);
        for snapshots_dir in [None, Some(home.0.join("chosen").display().to_string())] {
            let snapshots = Snapshots::new(&Setup { snapshots_dir, ..home.setup() });
            let dir = snapshots.choose_dir(true, |_| Ok(false)).unwrap();
            fs::create_dir_all(dir.join(&name)).unwrap();
            assert_eq!(snapshots.find_folders(id), Ok(vec![folder.clone()]));
            assert_eq!(snapshots.list_names(), [name.as_str()]);
        }
    }

    #[test]
    fn readable_directory_keeps_snapshots_private_if_its_file_system_has_modes() {
        let home = TestHome::new("public-dir");
        fs::create_dir(&home.0).unwrap();
        fs::set_permissions(&home.0, fs::Permissions::from_mode(0o755)).unwrap();
        assert!(can_keep_private(&home.0).unwrap());
        assert_eq!(list_dir(&home.0).unwrap().len(), 0);
    }
}
