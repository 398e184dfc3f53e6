//! The disk with the block files: the core's in-memory disk, which loses unsynced data in a crash,
//! with optional faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use mews_core::{
    block::{
        BlockEncoding,
        disk::{DirEntry, Disk, DiskError, Space},
        encoding::{BLOCK_MAX, decode_block},
        mem::MemDisk,
    },
    daemon::owner::DataDirOwner,
    id::Hash,
    store::{Snapshot, StoreError, Table},
    table::key,
};

use crate::fault::PlantedFault;

/// The directory of the database. It can be full, hung or dead.
pub const METADATA_DIR: &str = "meta";

/// A lasting fault of one directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirFault {
    /// The host holds back the work that would hang, until the block store skips the directory.
    Hung,
    Full,
    /// No new file fits, although the file system reports room.
    Refusing,
    /// Every call is an IO error.
    Dead,
    /// Only its empty mount point is left.
    Vanished,
}

/// The disk of a host. Outlives its processes.
pub struct SimDisk {
    pub mem: MemDisk,
    /// The owner of the files, as recorded in a file beside them.
    owner: Mutex<Option<DataDirOwner>>,
    /// The mark of a ban, in another such file.
    ban_mark: Mutex<Option<Vec<u8>>>,
    fault: Option<PlantedFault>,
    dir_faults: Mutex<BTreeMap<String, DirFault>>,
    /// Whether the capacity of `mem` is a quota that the reported space does not show.
    hides_capacity: AtomicBool,
    /// The files with a bad sector.
    unreadable: Mutex<BTreeSet<String>>,
    /// The blocks of which a sound file was unlinked, until the checker takes them.
    unlinked: Mutex<Vec<Hash>>,
}

impl SimDisk {
    pub fn new(fault: Option<PlantedFault>) -> Self {
        Self {
            mem: MemDisk::new(),
            owner: Mutex::default(),
            ban_mark: Mutex::default(),
            fault,
            dir_faults: Mutex::default(),
            hides_capacity: AtomicBool::new(false),
            unreadable: Mutex::default(),
            unlinked: Mutex::default(),
        }
    }

    /// Another disk with the same files.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self {
            mem: self.mem.durable_copy(),
            owner: Mutex::new(self.owner()),
            ban_mark: Mutex::new(self.read_ban_mark()),
            ..Self::new(self.fault)
        }
    }

    /// With [`PlantedFault::BlindOrphanGc`]: unlinks the files of blocks that no row counts.
    ///
    /// # Errors
    /// A row that does not read.
    pub fn unlink_uncounted(&self, rows: &dyn Snapshot) -> Result<(), StoreError> {
        for path in self.mem.list_files().iter().filter(|path| path.contains("/blocks/")) {
            let name = path.rsplit('/').next().unwrap_or_default();
            let Some(block) = Hash::from_hex(name.trim_end_matches(".zst")) else { continue };
            if rows.get(Table::BlockCount, &key::block_count(block))?.is_none() {
                let unlinked = self.mem.unlink(path);
                unlinked.map_err(|error| StoreError::Engine(format!("{path}: {error:?}")))?;
            }
        }
        Ok(())
    }

    /// The blocks of which the node has unlinked a sound file since the last call.
    pub fn take_unlinked_blocks(&self) -> Vec<Hash> {
        std::mem::take(&mut self.lock_unlinked())
    }

    fn lock_unlinked(&self) -> MutexGuard<'_, Vec<Hash>> {
        self.unlinked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The block whose sound bytes this file has, also under the name of a file that is set aside.
    fn identify_sound_block(&self, path: &str) -> Option<Hash> {
        let bytes = self.mem.read(path).ok().filter(|_| !self.is_unreadable(path))?;
        let name = path.split_once("/blocks/")?.1.rsplit('/').next()?;
        let block = Hash::from_hex(name.split('.').next()?)?;
        let form = if name.contains(".zst") { BlockEncoding::Zstd } else { BlockEncoding::Plain };
        decode_block(block, form, bytes.into(), BLOCK_MAX).ok()?;
        Some(block)
    }

    pub fn set_dir_fault(&self, dir: &str, fault: Option<DirFault>) {
        let mut faults = self.dir_faults.lock().unwrap_or_else(PoisonError::into_inner);
        faults.remove(dir);
        faults.extend(fault.map(|fault| (dir.to_owned(), fault)));
    }

    /// Limits the size of all files, while the disk reports a TiB of free space.
    pub fn set_hidden_quota(&self, bytes: u64) {
        self.mem.set_capacity(bytes);
        self.hides_capacity.store(true, Relaxed);
    }

    pub fn find_dir_fault(&self, path: &str) -> Option<DirFault> {
        self.dir_faults
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(path.split('/').next()?)
            .copied()
    }

    /// Reads of this file fail with EIO, until it is replaced.
    pub fn set_unreadable(&self, path: &str) {
        self.lock_unreadable().insert(path.to_owned());
    }

    pub fn is_unreadable(&self, path: &str) -> bool {
        self.lock_unreadable().contains(path)
    }

    fn lock_unreadable(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.unreadable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check_dir(&self, path: &str) -> Result<(), DiskError> {
        match self.find_dir_fault(path) {
            None | Some(DirFault::Full | DirFault::Refusing) => Ok(()),
            Some(DirFault::Hung) => {
                Err(DiskError::Other("a call has reached a hung disk".to_owned()))
            }
            Some(DirFault::Dead) => Err(describe_eio()),
            Some(DirFault::Vanished) => Err(DiskError::NotFound),
        }
    }

    /// The owner of these files.
    pub fn owner(&self) -> Option<DataDirOwner> {
        // A simulation that panicked has failed anyway.
        *self.owner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn read_ban_mark(&self) -> Option<Vec<u8>> {
        self.ban_mark.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn set_ban_mark(&self, mark: Vec<u8>) {
        *self.ban_mark.lock().unwrap_or_else(PoisonError::into_inner) = Some(mark);
    }

    pub fn set_owner(&self, owner: DataDirOwner) {
        *self.owner.lock().unwrap_or_else(PoisonError::into_inner) = Some(owner);
    }
}

fn describe_eio() -> DiskError {
    DiskError::Other("Input/output error".to_owned())
}

impl Disk for SimDisk {
    fn create(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.check_dir(path)?;
        if self.find_dir_fault(path) == Some(DirFault::Refusing) {
            return Err(DiskError::NoSpace);
        }
        self.lock_unreadable().remove(path);
        self.mem.create(path, bytes)
    }

    fn sync(&self, paths: &[String]) -> Result<(), DiskError> {
        paths.iter().try_for_each(|path| self.check_dir(path))?;
        if self.fault == Some(PlantedFault::NoFileSync) { Ok(()) } else { self.mem.sync(paths) }
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.check_dir(from)?;
        self.mem.rename(from, to)?;
        let mut unreadable = self.lock_unreadable();
        unreadable.remove(to);
        if unreadable.remove(from) {
            unreadable.insert(to.to_owned());
        }
        Ok(())
    }

    fn sync_dirs(&self, paths: &[String]) -> Result<(), DiskError> {
        paths.iter().try_for_each(|path| self.check_dir(path))?;
        if self.fault == Some(PlantedFault::NoDirectorySync) {
            Ok(())
        } else {
            self.mem.sync_dirs(paths)
        }
    }

    fn overwrite(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.check_dir(path)?;
        self.mem.overwrite(path, bytes)?;
        self.lock_unreadable().remove(path);
        Ok(())
    }

    fn watch_file_system(&self, dir: &str) -> Result<bool, DiskError> {
        self.check_dir(dir)?;
        self.mem.watch_file_system(dir)
    }

    fn sync_file_system(&self, dir: &str) -> Result<(), DiskError> {
        self.check_dir(dir)?;
        if self.fault == Some(PlantedFault::NoCheckpointSync) {
            Ok(())
        } else {
            self.mem.sync_file_system(dir)
        }
    }

    fn scan(&self, path: &str, visit: &mut dyn FnMut(&str, u64)) -> Result<(), DiskError> {
        self.check_dir(path)?;
        self.mem.scan(path, visit)
    }

    fn create_dir(&self, path: &str) -> Result<(), DiskError> {
        self.check_dir(path)?;
        self.mem.create_dir(path)
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, DiskError> {
        self.check_dir(path)?;
        let bytes = self.mem.read(path)?;
        if self.is_unreadable(path) { Err(describe_eio()) } else { Ok(bytes) }
    }

    fn stat(&self, path: &str) -> Result<Option<DirEntry>, DiskError> {
        match self.check_dir(path) {
            Err(DiskError::NotFound) => Ok(None),
            checked => checked.and_then(|()| self.mem.stat(path)),
        }
    }

    fn touch(&self, path: &str) -> Result<(), DiskError> {
        self.check_dir(path)?;
        self.mem.touch(path)
    }

    fn unlink(&self, path: &str) -> Result<(), DiskError> {
        self.check_dir(path)?;
        let block = self.identify_sound_block(path);
        self.mem.unlink(path)?;
        self.lock_unlinked().extend(block);
        Ok(())
    }

    fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError> {
        self.check_dir(path)?;
        self.mem.list(path)
    }

    fn space(&self, path: &str) -> Result<Space, DiskError> {
        let mut space = self.mem.space(path)?;
        if self.hides_capacity.load(Relaxed) {
            space = Space { total: 1 << 40, available: 1 << 40 };
        }
        Ok(if self.find_dir_fault(path) == Some(DirFault::Full) {
            Space { available: 0, ..space }
        } else {
            space
        })
    }
}
