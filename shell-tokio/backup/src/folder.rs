//! Opens the folder of a backup, and reads and writes the files that describe its runs.
//!
//! Opening decides whether the folder may be used. A run must not fill the system's disk because a
//! USB disk is not mounted, mix two stores in one backup, or work beside another run.
//!
//! The *identity* is the file `backup.json`, which has the ID of the store, and the options that
//! the backup remembers. Each *run*, one execution of the backup, has a numbered file with the
//! settings of the buckets, and may have one with access keys.

use std::{
    collections::BTreeMap,
    fs::{DirBuilder, File, OpenOptions, Permissions, TryLockError},
    io::ErrorKind,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    durable::{Access, Root},
    error::BackupError,
    format::{
        self, FORMAT, IDENTITY_FILE, Identity, KeyRecord, LOCK_FILE, META_DIR, RUNS_DIR, RunRecord,
        SPARE_RUN_FILE, STAGING_DIR,
    },
    journal::Journal,
    mounts,
    remote::looks_remote,
};

pub const DEFAULT_KEEP: Duration = Duration::from_hours(30 * 24);

/// A run fills this file with a few megabytes before it copies objects. If the disk becomes full,
/// deleting the file makes room to commit the finished copies.
pub const RESERVE_FILE: &str = ".mews/incoming/reserve";

/// Names that operating systems put on an empty disk. A folder with only these still counts as
/// empty.
const SYSTEM_NAMES: [&str; 5] =
    ["lost+found", "System Volume Information", "$RECYCLE.BIN", "@eaDir", "#recycle"];

/// Only the owner may enter a backup, because it contains all private objects of the store.
const PRIVATE_MODE: u32 = 0o700;

#[derive(Serialize, Deserialize)]
struct KeysDocument {
    keys: Vec<KeyRecord>,
}

/// An open backup. It is locked: either by one run, or by any number of readers.
pub struct Folder {
    pub(crate) root: Root,
    /// `None` if `backup.json` is damaged.
    pub(crate) identity: Option<Identity>,
    /// Only for a reader: the renames that an interrupted run has committed, but not performed. The
    /// map leads from the path in the catalog to the path where the file still is.
    pub(crate) pending: BTreeMap<String, String>,
    /// What opening the folder has changed in it, as sentences for the report of the run.
    pub(crate) opening_notes: Vec<String>,
    _lock: Option<File>,
}

/// The command that opens a folder for a run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writer {
    Backup { adopts: bool },
    Export,
}

impl Folder {
    /// Whether a run has ever begun in this folder.
    pub fn is_backup(dir: &Path) -> Result<bool, BackupError> {
        let has = |name| {
            is_present(&dir.join(name)).map_err(|error| BackupError::inaccessible(dir, error))
        };
        Ok(has(IDENTITY_FILE)? || has(RUNS_DIR)?)
    }

    /// Refuses a target that looks remote, unless an earlier run has made a backup there.
    pub fn check_target(dir: &Path) -> Result<(), BackupError> {
        if looks_remote(dir) && !Self::is_backup(dir)? {
            return Err(BackupError::RemoteTarget(dir.to_owned()));
        }
        Ok(())
    }

    /// A file that belongs to the user of the last run. `None` without a backup.
    pub fn locate_last_write(dir: &Path) -> Option<PathBuf> {
        let files = [SPARE_RUN_FILE, IDENTITY_FILE].map(|name| dir.join(name));
        files.into_iter().find(|file| !matches!(is_present(file), Ok(false)))
    }

    /// Opens a backup without writing to it.
    pub fn open_for_reading(dir: &Path) -> Result<Self, BackupError> {
        if !Self::is_backup(dir)? {
            return Err(BackupError::NoBackup(dir.to_owned()));
        }
        let root = Root::open(dir)?;
        let lock = root.attempt_if_present("open", LOCK_FILE, |path| File::open(path))?;
        if let Some(file) = &lock {
            check_lock(&root, file.try_lock_shared())?;
        }
        let identity = read_identity(&root)?;
        let pending = Journal::read(&root)?.unwrap_or_default().list_pending(&root)?;
        Ok(Self { root, identity, pending, opening_notes: Vec::new(), _lock: lock })
    }

    /// Opens or creates the backup of a cluster, and finishes the commit of an interrupted run.
    ///
    /// The backup of another cluster is refused, unless `adopts` is set (`--adopt`).
    pub fn open_for_run(dir: &Path, cluster_id: &str, adopts: bool) -> Result<Self, BackupError> {
        Self::open_for_writing(dir, cluster_id, Writer::Backup { adopts })
    }

    /// Like [`Self::open_for_run`], but refuses to continue a backup that is no export. An export
    /// never takes an object for deleted. In a backup, its run would therefore combine deleted
    /// objects with the bucket's present public access, and a restore could publish them.
    pub fn open_for_export(dir: &Path, cluster_id: &str) -> Result<Self, BackupError> {
        Self::open_for_writing(dir, cluster_id, Writer::Export)
    }

    fn open_for_writing(dir: &Path, cluster_id: &str, writer: Writer) -> Result<Self, BackupError> {
        Self::check_target(dir)?;
        let is_new = !Self::is_backup(dir)?;
        if is_new {
            create_folder(dir)?;
        }
        let root = Root::open(dir)?;
        root.create_folders(META_DIR)?;
        let open = |path: &Path| OpenOptions::new().append(true).create(true).open(path);
        let lock = root.attempt("write", LOCK_FILE, open)?;
        check_lock(&root, lock.try_lock())?;
        let cluster_id = cluster_id.to_owned();
        let stored = read_identity(&root)?;
        let mut folder = Self {
            root,
            identity: stored.clone(),
            pending: BTreeMap::new(),
            opening_notes: Vec::new(),
            _lock: Some(lock),
        };
        // The file of each run has a copy of the identity, in case `backup.json` is damaged.
        let copy = if stored.is_none() { folder.read_last_run()?.backup } else { None };
        if copy.is_some() {
            let damage = folder.build_damage_error(IDENTITY_FILE);
            let note = format!("{damage}, and was replaced by its copy. Check its disk.");
            folder.opening_notes.push(note);
        }
        let identity = stored.or(copy);
        let is_export = writer == Writer::Export;
        if is_export && !is_new && !identity.as_ref().is_some_and(|known| known.is_export) {
            return Err(BackupError::NoExport(dir.to_owned()));
        }
        let adopts = writer == Writer::Backup { adopts: true };
        let mut identity = match identity {
            Some(identity) if adopts || identity.cluster_id == cluster_id => {
                Identity { cluster_id, is_export, ..identity }
            }
            Some(_) => return Err(BackupError::OtherStore(dir.to_owned())),
            None if is_new || adopts => Identity {
                format: FORMAT,
                cluster_id,
                is_export,
                equal_names: Vec::new(),
                last_run: 0,
                keep_secs: DEFAULT_KEEP.as_secs(),
                decrypts: false,
                consents: BTreeMap::new(),
                purges_from_run: None,
                last_success: None,
                id: None,
                acknowledged_run: None,
                rolled_back: false,
            },
            None => return Err(BackupError::DamagedIdentity(dir.to_owned())),
        };
        if adopts {
            identity.forget_store();
        }
        folder.opening_notes.extend(close_to_others(dir)?);
        folder.recover()?;
        folder.update_identity(identity)?;
        Ok(folder)
    }

    pub fn path(&self) -> &Path {
        &self.root.path
    }

    /// Performs the renames that were committed but not finished, if there are any. Then deletes
    /// the temporary files that were never committed.
    pub(crate) fn recover(&self) -> Result<(), BackupError> {
        self.root.remove_file(RESERVE_FILE)?;
        if let Some(journal) = Journal::read(&self.root)? {
            journal.replay(&self.root)?;
        }
        let remove = |path: &Path| std::fs::remove_dir_all(path);
        self.root.attempt_if_present("delete", STAGING_DIR, remove).map(drop)
    }

    /// Writes `backup.json`, unless it has this content already.
    pub(crate) fn update_identity(&mut self, identity: Identity) -> Result<(), BackupError> {
        if self.identity.as_ref() != Some(&identity) {
            self.root.write_document(IDENTITY_FILE, &identity, Access::Usual)?;
            self.identity = Some(identity);
        }
        Ok(())
    }

    /// The absolute path at which a file of the backup can be read. If an interrupted run has not
    /// renamed the file into place yet, this is the file's old path.
    pub fn locate_file(&self, file: &str) -> PathBuf {
        self.root.join(self.pending.get(file).map_or(file, String::as_str))
    }

    /// The numbers of the runs that have not expired, the oldest first.
    pub fn list_runs(&self) -> Result<Vec<u64>, BackupError> {
        let names = self.root.list_names(RUNS_DIR)?;
        let parse = |name: &String| name.strip_suffix(".json")?.parse().ok();
        let mut numbers: Vec<u64> = names.iter().filter_map(parse).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    pub fn read_run(&self, number: u64) -> Result<RunRecord, BackupError> {
        self.read_run_file(&run_file(number, "json"), number)
    }

    /// `None` if the file of the run is damaged. An IO error is no damage, because it may pass.
    pub(crate) fn read_sound_run(&self, number: u64) -> Result<Option<RunRecord>, BackupError> {
        match self.read_run(number) {
            Err(BackupError::DamagedFile(_)) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Reads the second copy of a run's file. Returns `None` if there is no sound one: only the
    /// last run has a copy, and a backup may lack even that.
    pub fn read_spare_run(&self, number: u64) -> Option<RunRecord> {
        self.read_run_file(SPARE_RUN_FILE, number).ok()
    }

    /// Reads a run from its file, or else from the second copy. `None` if neither is sound.
    pub fn read_run_or_spare(&self, number: u64) -> Option<RunRecord> {
        self.read_run(number).ok().or_else(|| self.read_spare_run(number))
    }

    /// Fails if the second copy of the last run is damaged. A missing or outdated copy is no
    /// damage, because an interrupted run leaves an outdated copy, and backups of 0.4.0 have none.
    pub(crate) fn check_spare_run(&self) -> Result<(), BackupError> {
        let Some(line) = self.root.read_file(SPARE_RUN_FILE)? else { return Ok(()) };
        match format::parse_line::<RunRecord>(&line) {
            Some(_) => Ok(()),
            None => Err(self.build_damage_error(SPARE_RUN_FILE)),
        }
    }

    /// Reads the file of a run. The file counts as damaged if it describes another run than
    /// `number`, or if the folder of a bucket would be outside the backup.
    fn read_run_file(&self, file: &str, number: u64) -> Result<RunRecord, BackupError> {
        let is_valid = |run: &RunRecord| {
            let mut folders = run.buckets.iter().map(|state| state.folder.as_str());
            run.number == number && folders.all(format::is_contained)
        };
        let run = self.root.read_file(file)?.and_then(|line| format::parse_line(&line));
        run.filter(is_valid).ok_or_else(|| self.build_damage_error(file))
    }

    /// Reads the last run whose file is sound. Without one, returns a run that has no buckets.
    pub(crate) fn read_last_run(&self) -> Result<RunRecord, BackupError> {
        for number in self.list_runs()?.into_iter().rev() {
            match self.read_sound_run(number) {
                Ok(Some(run)) => return Ok(run),
                Ok(None) => {}
                Err(error) => return self.read_spare_run(number).ok_or(error),
            }
        }
        Ok(RunRecord::default())
    }

    /// Writes the file of the newest run, and its second copy.
    pub(crate) fn write_run(&self, run: &RunRecord) -> Result<(), BackupError> {
        self.root.create_folders(RUNS_DIR)?;
        self.root.write_document(&run_file(run.number, "json"), run, Access::Usual)?;
        // This write syncs `.mews`, which also makes a newly created `.mews/runs` durable.
        self.root.write_document(SPARE_RUN_FILE, run, Access::Usual)
    }

    /// Replaces the file of a run that is not the newest one, and so has no second copy.
    pub(crate) fn rewrite_old_run(&self, run: &RunRecord) -> Result<(), BackupError> {
        self.root.write_document(&run_file(run.number, "json"), run, Access::Usual)
    }

    /// Deletes the files of an expired run. If the `next` run has stored no access keys, it
    /// inherits those of the expired run, so that the backup never loses its last keys.
    pub(crate) fn remove_run(&self, number: u64, next: u64) -> Result<(), BackupError> {
        let keys = run_file(number, "keys.json");
        let next_keys = run_file(next, "keys.json");
        if self.root.examine(&next_keys)?.is_none() {
            let rename = |path: &Path| std::fs::rename(path, self.root.join(&next_keys));
            self.root.attempt_if_present("move", &keys, rename)?;
        }
        self.root.remove_file(&keys)?;
        self.root.remove_file(&run_file(number, "json"))
    }

    /// Reads the access keys of a run. Returns `None` if this run has not stored them.
    pub fn read_keys(&self, number: u64) -> Result<Option<Vec<KeyRecord>>, BackupError> {
        let file = run_file(number, "keys.json");
        let Some(line) = self.root.read_file(&file)? else { return Ok(None) };
        match format::parse_line::<KeysDocument>(&line) {
            Some(document) => Ok(Some(document.keys)),
            None => Err(self.build_damage_error(&file)),
        }
    }

    /// Whether any run has stored the access keys.
    pub fn has_keys(&self) -> Result<bool, BackupError> {
        Ok(!self.list_key_files()?.is_empty())
    }

    /// Whether a restore of this run can bring access keys: its own, or those of an earlier run.
    pub(crate) fn has_keys_for_run(&self, run: u64) -> Result<bool, BackupError> {
        let last_usable = run_file(run, "keys.json");
        Ok(self.list_key_files()?.iter().any(|file| *file <= last_usable))
    }

    /// Deletes the access keys of all runs.
    pub fn forget_keys(&self) -> Result<(), BackupError> {
        self.list_key_files()?.iter().try_for_each(|file| self.root.remove_file(file))?;
        self.root.sync_folder(RUNS_DIR)
    }

    /// The files with access keys. Hidden files, such as those that macOS adds, are left out.
    fn list_key_files(&self) -> Result<Vec<String>, BackupError> {
        let names = self.root.list_names(RUNS_DIR)?.into_iter();
        let names = names.filter(|name| name.ends_with(".keys.json") && !name.starts_with('.'));
        Ok(names.map(|name| format!("{RUNS_DIR}/{name}")).collect())
    }

    pub(crate) fn write_keys(&self, number: u64, keys: Vec<KeyRecord>) -> Result<(), BackupError> {
        let file = run_file(number, "keys.json");
        self.root.write_document(&file, &KeysDocument { keys }, Access::Private)
    }

    pub(crate) fn build_damage_error(&self, file: &str) -> BackupError {
        BackupError::DamagedFile(self.root.join(file))
    }
}

fn is_present(path: &Path) -> std::io::Result<bool> {
    match path.try_exists() {
        Err(error) if error.kind() == ErrorKind::NotADirectory => Ok(false),
        found => found,
    }
}

fn run_file(number: u64, extension: &str) -> String {
    format!("{RUNS_DIR}/{number:06}.{extension}")
}

/// Reads `backup.json`. Returns `None` if the file is missing or damaged. Fails if a later release
/// has written a format that this one would misread.
fn read_identity(root: &Root) -> Result<Option<Identity>, BackupError> {
    let line = root.read_file(IDENTITY_FILE)?.unwrap_or_default();
    let document = format::parse_line::<serde_json::Value>(&line).unwrap_or_default();
    match document["format"].as_u64() {
        Some(format) if format > FORMAT.into() => {
            Err(BackupError::LaterFormat { dir: root.path.clone(), format })
        }
        _ => Ok(serde_json::from_value(document).ok()),
    }
}

/// Converts the result of an attempt to lock the backup.
fn check_lock(root: &Root, result: Result<(), TryLockError>) -> Result<(), BackupError> {
    result.map_err(|error| match error {
        TryLockError::WouldBlock => BackupError::InUse(root.path.clone()),
        TryLockError::Error(error) => root.build_error("lock", LOCK_FILE, error),
    })
}

/// Prepares `dir` for a new backup: creates it, or accepts an existing folder that is empty.
/// Parents are not created, because a missing parent usually means that a disk is not mounted.
fn create_folder(dir: &Path) -> Result<(), BackupError> {
    let absolute =
        std::path::absolute(dir).map_err(|error| BackupError::inaccessible(dir, error))?;
    mounts::check_mounted(&absolute)?;
    let examine = || dir.metadata().map_err(|error| BackupError::inaccessible(dir, error));
    match DirBuilder::new().mode(PRIVATE_MODE).create(dir) {
        Ok(()) => return Root::open(absolute.parent().unwrap_or(dir))?.sync_folder(""),
        Err(error) if error.kind() == ErrorKind::AlreadyExists && examine()?.is_dir() => {}
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(BackupError::NoParent(dir.to_owned()));
        }
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            return Err(BackupError::ClosedParent(dir.to_owned()));
        }
        Err(error) => {
            let path = dir.to_owned();
            return Err(BackupError::Io { action: "create", path, error: error.into() });
        }
    }
    let is_foreign = |name: &String| !name.starts_with('.') && !SYSTEM_NAMES.contains(&&**name);
    match Root::open(dir)?.list_names("")?.into_iter().find(is_foreign) {
        None => Ok(()),
        Some(name) => Err(BackupError::ForeignFile { dir: dir.to_owned(), name }),
    }
}

/// Makes the folder of a backup private if all users may enter it, and returns a note about
/// that. A folder that is open only to a group stays so, because it was prepared for a reader.
fn close_to_others(dir: &Path) -> Result<Option<String>, BackupError> {
    let is_open = || match dir.metadata() {
        Ok(found) => Ok(found.permissions().mode() & 0o007 != 0),
        Err(error) => Err(BackupError::inaccessible(dir, error)),
    };
    if !is_open()? {
        return Ok(None);
    }
    // Shares and exFAT refuse a new mode, or ignore it. A readable backup is better than none.
    let outcome = match std::fs::set_permissions(dir, Permissions::from_mode(PRIVATE_MODE)) {
        Err(error) => format!("is open to other users, and its mode cannot be changed: {error}"),
        Ok(()) if is_open()? => "is open to other users. Mount its disk with umask=077".to_owned(),
        Ok(()) => "was open to other users, and now has mode 700".to_owned(),
    };
    Ok(Some(format!("{} {outcome}.", dir.display())))
}
