//! The disk with the block files: the core's in-memory disk, which loses unsynced data in a crash, with optional
//! faults.

use std::sync::{Mutex, PoisonError};

use mews_core::{
    block::{
        disk::{DirEntry, Disk, DiskError, Space},
        mem::MemDisk,
    },
    daemon::owner::DataDirOwner,
    id::Hash,
    store::{Snapshot, StoreError, Table},
    table::key,
};

use crate::fault::PlantedFault;

/// The disk of a host. Outlives its processes.
pub struct SimDisk {
    pub mem: MemDisk,
    /// The owner of the files, as recorded in a file beside them.
    owner: Mutex<Option<DataDirOwner>>,
    fault: Option<PlantedFault>,
}

impl SimDisk {
    pub fn new(fault: Option<PlantedFault>) -> Self {
        Self { mem: MemDisk::new(), owner: Mutex::default(), fault }
    }

    /// Another disk with the same files.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self { mem: self.mem.durable_copy(), owner: Mutex::new(self.owner()), fault: self.fault }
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

    /// The owner of these files.
    pub fn owner(&self) -> Option<DataDirOwner> {
        // A simulation that panicked has failed anyway.
        *self.owner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_owner(&self, owner: DataDirOwner) {
        *self.owner.lock().unwrap_or_else(PoisonError::into_inner) = Some(owner);
    }
}

impl Disk for SimDisk {
    fn create(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.mem.create(path, bytes)
    }

    fn sync(&self, paths: &[String]) -> Result<(), DiskError> {
        if self.fault == Some(PlantedFault::NoFileSync) { Ok(()) } else { self.mem.sync(paths) }
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.mem.rename(from, to)
    }

    fn sync_dirs(&self, paths: &[String]) -> Result<(), DiskError> {
        if self.fault == Some(PlantedFault::NoDirectorySync) {
            Ok(())
        } else {
            self.mem.sync_dirs(paths)
        }
    }

    fn overwrite(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.mem.overwrite(path, bytes)
    }

    fn watch_file_system(&self, dir: &str) -> Result<bool, DiskError> {
        self.mem.watch_file_system(dir)
    }

    fn sync_file_system(&self, dir: &str) -> Result<(), DiskError> {
        if self.fault == Some(PlantedFault::NoCheckpointSync) {
            Ok(())
        } else {
            self.mem.sync_file_system(dir)
        }
    }

    fn scan(&self, path: &str, visit: &mut dyn FnMut(&str, u64)) -> Result<(), DiskError> {
        self.mem.scan(path, visit)
    }

    fn create_dir(&self, path: &str) -> Result<(), DiskError> {
        self.mem.create_dir(path)
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, DiskError> {
        self.mem.read(path)
    }

    fn stat(&self, path: &str) -> Result<Option<DirEntry>, DiskError> {
        self.mem.stat(path)
    }

    fn touch(&self, path: &str) -> Result<(), DiskError> {
        self.mem.touch(path)
    }

    fn unlink(&self, path: &str) -> Result<(), DiskError> {
        self.mem.unlink(path)
    }

    fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError> {
        self.mem.list(path)
    }

    fn space(&self, path: &str) -> Result<Space, DiskError> {
        self.mem.space(path)
    }
}
