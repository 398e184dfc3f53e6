//! The file system calls of the block store: injected, so that the simulator can tear and lose
//! writes.
//!
//! Durability takes several small steps, because a crash may happen between any two.
//! [`Disk::create`] and [`Disk::sync`] make the bytes durable, [`Disk::rename`] makes them visible,
//! [`Disk::sync_dirs`] makes the name durable.

use bytes::Bytes;

#[cfg(any(test, feature = "testing"))]
pub use super::mem::MemDisk;

/// Direct IO needs bytes that begin and end at multiples of the sector size. No usual device has
/// larger sectors.
pub const DIRECT_ALIGNMENT: usize = 4 << 10;

/// Blocks of at least this size do not stay in the page cache: half of the default size of a block.
pub const UNCACHED_BLOCK_MIN: usize = 512 << 10;

/// From this many files on, one flush of the whole file system is cheaper than one for each.
pub const SYNCFS_FILES_MIN: usize = 8;

/// A disk error. `Other` has the operating system's message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    #[error("no such file")]
    NotFound,
    #[error("no space left on the device")]
    NoSpace,
    /// The call was not made, because its directory hangs or is gone.
    #[error("{0}")]
    Skipped(&'static str),
    #[error("{0}")]
    Other(String),
}

/// Bytes on the file system of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub total: u64,
    /// Bytes that this process may still use.
    pub available: u64,
}

/// The default reserve at most. A delete writes little, but the database may have to grow before it
/// can shrink. Its largest transaction (4 MiB of rows, each row on pages of its own) touches some
/// 64 MiB of pages, and redb reuses free pages only in the next but one. The reserve covers that
/// several times.
const RESERVE_MAX: u64 = 1 << 30;

/// The default reserve is this fraction of a small file system.
const RESERVE_DIVISOR: u64 = 20;

/// The default reserve at least, unless that is more than a quarter. Deleting a thousand objects
/// temporarily took 5 MiB.
const RESERVE_MIN: u64 = 16 << 20;

/// The maximum part of the reserve that is kept for tombstone collection.
const RESERVE_FLOOR_MAX: u64 = 16 << 20;

/// Commits replace pages, so each measurement of a full database finds a few free ones. The next
/// writes use them up.
const METADATA_SLACK: u64 = 1 << 20;

/// A block needs a file, and perhaps two new folders.
pub const INODES_PER_BLOCK: u64 = 3;

/// Below this share of free bytes or inodes, a node deletes blocks that it keeps only for an undo.
const FREE_PERCENT_MIN: u8 = 15;

/// This much free space is enough on a disk of any size: a client with 10 Gbit/s needs four
/// measurements to fill it.
const FREE_BYTES_ENOUGH: u64 = 50 << 30;

/// The bytes that a disk must free so that it is no longer *tight*: below both 15 % and 50 GiB of
/// free space.
pub fn count_missing_bytes(used: u64, available: u64) -> u64 {
    let share = used.saturating_add(available).saturating_mul(FREE_PERCENT_MIN.into()) / 100;
    share.min(FREE_BYTES_ENOUGH).saturating_sub(available)
}

/// Whether less than 15 % is free. As in `df`, the part that only root may use does not count.
pub fn is_nearly_full(used: u64, available: u64) -> bool {
    let all = u128::from(used) + u128::from(available);
    u128::from(available) * 100 < all * u128::from(FREE_PERCENT_MIN)
}

impl Space {
    /// The last part of the [reserve](Self::reserved_bytes). Deletes may not use it: tombstone
    /// collection and the files beside the database need it.
    pub fn reserve_floor(self, reserve: Option<u64>) -> u64 {
        RESERVE_FLOOR_MAX.min(self.reserved_bytes(reserve) / 4)
    }

    /// The bytes that stay free: `bytes`, or by default 5 % or 1 GiB, whichever is smaller, and
    /// more of a tiny file system.
    pub fn reserved_bytes(self, bytes: Option<u64>) -> u64 {
        let least = RESERVE_MIN.min(self.total / 4);
        bytes.unwrap_or_else(|| RESERVE_MAX.min(self.total / RESERVE_DIVISOR).max(least))
    }

    /// The bytes that may be used without touching the [reserve](Self::reserved_bytes), so that
    /// deletes still work on a full disk.
    pub fn usable_bytes(self, reserve: Option<u64>) -> u64 {
        self.available.saturating_sub(self.reserved_bytes(reserve))
    }

    /// The bytes of a metadata disk that reports may promise. Without any, the disk counts as full.
    pub fn metadata_room(self) -> u64 {
        self.usable_bytes(None).saturating_sub(METADATA_SLACK)
    }

    /// The bytes of a metadata disk that the trash may count on. They end a quarter of the reserve
    /// before writes are refused, because the rows of trashed blocks keep growing until the next
    /// measurement.
    pub fn trash_room(self) -> u64 {
        self.usable_bytes(None).saturating_sub(self.reserved_bytes(None) / 4)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// Without the path.
    pub name: String,
    pub len: u64,
    /// When it was last written, in milliseconds since the epoch.
    pub modified: u64,
    /// Stays the same while the file is left alone. Unlike `modified`, no copy can preserve it.
    pub change_stamp: u64,
}

/// A file system. Paths are relative to a root that the shell chooses, with `/` between components.
/// All calls block, and the shell makes them on threads for blocking work. Many threads may call at
/// once.
pub trait Disk: Send + Sync {
    /// Creates or truncates a file. Not yet durable.
    fn create(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError>;
    /// Like [`Disk::create`], with direct IO where possible. That takes half the CPU time, but
    /// waits for the device.
    fn create_direct(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.create(path, bytes)
    }
    /// Replaces the bytes of an existing file, in the space that it has. Not yet durable.
    fn overwrite(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.stat(path)?.ok_or(DiskError::NotFound)?;
        self.create(path, bytes)
    }
    /// Makes the bytes of these files durable. They are in one data directory, hence on one file
    /// system, so that one flush of the device can serve them all.
    fn sync(&self, paths: &[String]) -> Result<(), DiskError>;
    /// Renames a file within its file system, and replaces an existing one. Atomic; not yet
    /// durable. [`DiskError::NotFound`] if the file, or the directory of its new name, does not
    /// exist.
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;
    /// Precedes [`Disk::sync_dirs`], with the new names of files in one data directory. It is for
    /// file systems that cannot sync a directory.
    fn sync_renamed(&self, _paths: &[String]) -> Result<(), DiskError> {
        Ok(())
    }
    /// Makes the names in these directories durable. The root is the empty path. All directories of
    /// one call are on one file system, except a data directory and its parent.
    fn sync_dirs(&self, paths: &[String]) -> Result<(), DiskError>;
    /// Prepares [`Disk::sync_file_system`] for a data directory, before blocks are written to it.
    /// False if its file system has no reliable call for that.
    fn watch_file_system(&self, _dir: &str) -> Result<bool, DiskError> {
        Ok(false)
    }
    /// Makes all files and folders of a watched data directory durable. Fails if a write has been
    /// lost since the last call, even if another sync has reported that.
    fn sync_file_system(&self, _dir: &str) -> Result<(), DiskError> {
        Err(DiskError::Other("its file system is not watched".to_owned()))
    }
    /// Creates a directory and its missing parents. Idempotent. Not yet durable: the name of a
    /// directory is, once its parent has been through [`Disk::sync_dirs`].
    fn create_dir(&self, path: &str) -> Result<(), DiskError>;
    fn read(&self, path: &str) -> Result<Vec<u8>, DiskError>;
    /// Like [`Disk::read`], into a buffer that a later call may reuse.
    fn read_block(&self, path: &str) -> Result<Bytes, DiskError> {
        self.read(path).map(Bytes::from)
    }
    /// Reads `len` bytes from `offset` on, or fewer if the file ends earlier.
    fn read_range(&self, path: &str, offset: u32, len: u32) -> Result<Vec<u8>, DiskError> {
        let bytes = self.read(path)?;
        let rest = bytes.get(offset as usize..).unwrap_or_default();
        Ok(rest[..rest.len().min(len as usize)].to_vec())
    }
    /// Size and time of a file; `None` if it does not exist.
    fn stat(&self, path: &str) -> Result<Option<DirEntry>, DiskError>;
    /// Sets the modification time of a file to now, durably.
    fn touch(&self, path: &str) -> Result<(), DiskError>;
    fn unlink(&self, path: &str) -> Result<(), DiskError>;
    /// The entries of a directory, subdirectories included, in any order. Empty if the directory
    /// does not exist.
    fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError>;
    /// Like [`Disk::list`], but reads no inode and keeps no entry in memory. `visit` gets each
    /// name, and a number that grows with the file's position on the disk as far as that is known.
    fn scan(&self, path: &str, visit: &mut dyn FnMut(&str, u64)) -> Result<(), DiskError> {
        self.list(path)?.iter().for_each(|entry| visit(&entry.name, 0));
        Ok(())
    }
    fn space(&self, path: &str) -> Result<Space, DiskError>;
    /// The number of files and folders that blocks may still use. Some inodes stay free, because a
    /// start needs them.
    fn count_spare_inodes(&self, _path: &str) -> Result<u64, DiskError> {
        Ok(u64::MAX)
    }
}
