//! The operating system's files, as a [`Disk`].

pub(crate) mod ballast;
pub(crate) mod ban_marks;
pub(crate) mod block_cache;
pub(crate) mod block_writers;
pub(crate) mod blocks;
pub(crate) mod history;
pub(crate) mod monitor;
mod spare_buffers;
pub(crate) mod state_files;
pub(crate) mod state_saver;
pub(crate) mod workers;

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, DirEntryExt, FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use mews_core::{
    block::disk::{
        DIRECT_ALIGNMENT, DirEntry, Disk, DiskError, SYNCFS_FILES_MIN, Space, UNCACHED_BLOCK_MIN,
    },
    daemon::plan,
};
use rustix::fs::{OFlags, StatVfs};

use crate::{mutex::Mutex, system};
use spare_buffers::SpareBuffers;

/// Paths are relative to a directory, or absolute.
#[derive(Debug)]
pub struct StdDisk {
    root: PathBuf,
    /// Open data directories. The kernel reports a lost write once to each descriptor that was open
    /// at the time.
    watched: Mutex<BTreeMap<String, Arc<File>>>,
    spare_buffers: SpareBuffers,
}

impl StdDisk {
    pub fn new(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            watched: Mutex::default(),
            spare_buffers: SpareBuffers::default(),
        }
    }

    fn resolve_path(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }

    /// Syncs the whole file system of these paths, if that is cheaper than a sync for each, and as
    /// safe.
    fn try_sync_together(&self, paths: &[String]) -> Result<bool, DiskError> {
        Ok(paths.len() >= SYNCFS_FILES_MIN
            && system::try_sync_file_system(&self.resolve_path(&paths[0]))
                .map_err(to_disk_error)?)
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is not ours")]
fn to_disk_error(error: io::Error) -> DiskError {
    match error.kind() {
        io::ErrorKind::NotFound => DiskError::NotFound,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskError::NoSpace,
        _ => DiskError::Other(error.to_string()),
    }
}

fn to_dir_entry(name: &std::ffi::OsStr, meta: &fs::Metadata) -> DirEntry {
    let modified = meta.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    DirEntry {
        name: name.to_string_lossy().into_owned(),
        len: meta.len(),
        modified: modified.map_or(0, |at| u64::try_from(at.as_millis()).unwrap_or(u64::MAX)),
        change_stamp: to_change_stamp(meta),
    }
}

/// Not the inode number: a copy on a new file system may get the same one, and FUSE may change it.
fn to_change_stamp(meta: &fs::Metadata) -> u64 {
    (meta.ctime() << 30 | meta.ctime_nsec()).cast_unsigned()
}

/// Drops a large file from the page cache, after its sync. Otherwise one large upload would replace
/// the database and all small objects there. The next block also gets the same pages, which is
/// cheaper than reclaiming others.
fn drop_from_page_cache(path: &Path) -> io::Result<()> {
    if fs::metadata(path)?.len() >= UNCACHED_BLOCK_MIN as u64 {
        system::drop_from_page_cache(path)?;
    }
    Ok(())
}

/// Whether these bytes are large, and aligned for direct IO.
fn suits_direct_io(bytes: &[u8]) -> bool {
    let mut ends = [bytes.as_ptr().addr(), bytes.len()].into_iter();
    bytes.len() >= UNCACHED_BLOCK_MIN && ends.all(|end| end.is_multiple_of(DIRECT_ALIGNMENT))
}

/// Opens a file without updating its access time, which would cost a write for each block that the
/// scrub reads. Linux allows that only to the file's owner, so others open the file as usual.
pub(crate) fn open_read_only(path: &Path) -> io::Result<File> {
    let flags = system::KEEP_ACCESS_TIME.bits().cast_signed();
    match OpenOptions::new().read(true).custom_flags(flags).open(path) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => File::open(path),
        opened => opened,
    }
}

/// Creates or truncates a file, with access for the owner only.
fn create_private_file(path: &Path, flags: OFlags) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(plan::SECRET_MODE);
    options.custom_flags(flags.bits().cast_signed()).open(path)
}

fn write_private_file(path: &Path, bytes: &[u8], flags: OFlags) -> io::Result<()> {
    create_private_file(path, flags)?.write_all(bytes)
}

/// The free inodes beyond the reserve. File systems without a limit, such as btrfs, report a total
/// of zero.
pub fn subtract_inode_reserve(total: u64, free: u64) -> u64 {
    /// More than all concurrent writes of blocks can overdraw.
    const RESERVE_MAX: u64 = 1024;
    if total == 0 { u64::MAX } else { free.saturating_sub(RESERVE_MAX.min(total / 8)) }
}

/// Turns the error for a missing file into `None`.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// The space of a path's file system, and its other statistics.
pub fn read_space(path: &Path) -> io::Result<(Space, StatVfs)> {
    let stat = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    Ok((Space { total: bytes(stat.f_blocks), available: bytes(stat.f_bavail) }, stat))
}

pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The directory of a file.
pub fn parent_dir(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Makes the names in a directory durable.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// On FUSE, syncs files of one file system again after their renaming, because [`sync_dir`] may do
/// nothing there. ext4, XFS and btrfs below it then store the new names, too.
fn sync_renamed(paths: &[PathBuf]) -> io::Result<()> {
    match paths.first() {
        Some(first) if system::is_on_fuse(first)? => {
            paths.iter().try_for_each(|path| File::open(path)?.sync_all())
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether Mews cannot be sure that acknowledged writes in this directory survive a power cut. Logs
/// that, too.
pub fn warn_of_fuse(dir: &Path) -> bool {
    let is_on_fuse = system::is_on_fuse(dir).unwrap_or_else(|error| {
        log::warn!("cannot detect the file system of {}: {error}", dir.display());
        false
    });
    if is_on_fuse {
        log::warn!(
            "{} is on a FUSE file system, which may lose acknowledged writes in a power cut. If it \
             is a pool, use its disks directly",
            dir.display()
        );
    }
    is_on_fuse
}

/// Creates a directory and its parents, durably, with access for the owner only.
pub fn create_dirs(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(plan::DIR_MODE).create(path) {
        Ok(()) => sync_dir(parent_dir(path)),
        Err(error)
            if error.kind() == io::ErrorKind::AlreadyExists && fs::metadata(path)?.is_dir() =>
        {
            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create_dirs(parent_dir(path))?;
            DirBuilder::new().mode(plan::DIR_MODE).create(path)?;
            sync_dir(parent_dir(path))
        }
        Err(error) => Err(error),
    }
}

/// Replaces a small file, with access for the owner only. After a crash, either the old one or the
/// new one exists, complete.
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let tmp = path.with_added_extension("tmp");
    let mut file = create_private_file(&tmp, OFlags::empty())?;
    // The page cache of Linux keeps a large write as one unit, and some file systems write all of
    // it again after a small change, as in the journal.
    bytes.chunks(4 << 10).try_for_each(|piece| file.write_all(piece))?;
    file.sync_all()?;
    fs::rename(&tmp, path)?;
    sync_renamed(&[path.to_owned()])?;
    sync_dir(parent_dir(path))
}

/// Like [`replace_file`]. On a full disk, it overwrites the file in place, which needs no inode and
/// usually no space. A crash may then damage the file.
pub fn replace_or_overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    match replace_file(path, bytes) {
        Err(error) if is_full(&error) && path.try_exists()? => {
            overwrite_file(path, bytes)?.sync_all()
        }
        replaced => replaced,
    }
}

fn overwrite_file(path: &Path, bytes: &[u8]) -> io::Result<File> {
    let mut file = OpenOptions::new().write(true).open(path)?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    Ok(file)
}

fn read_file_range(path: &Path, offset: u32, len: u32) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len as usize];
    match open_read_only(path)?.read_exact_at(&mut bytes, offset.into()) {
        // A truncated file is a damaged block, but no error of the disk.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(Vec::new()),
        read => read.map(|()| bytes),
    }
}

impl Disk for StdDisk {
    fn create(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        write_private_file(&self.resolve_path(path), bytes, OFlags::empty()).map_err(to_disk_error)
    }

    fn create_direct(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        if let Some(direct) = system::DIRECT_IO.filter(|_| suits_direct_io(bytes))
            && write_private_file(&self.resolve_path(path), bytes, direct).is_ok()
        {
            return Ok(());
        }
        // Not all file systems support it. This write begins again, and reports real errors.
        self.create(path, bytes)
    }

    fn overwrite(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        overwrite_file(&self.resolve_path(path), bytes).map(drop).map_err(to_disk_error)
    }

    fn watch_file_system(&self, dir: &str) -> Result<bool, DiskError> {
        let watched = system::open_for_syncs(&self.resolve_path(dir)).map_err(to_disk_error)?;
        let Some(file) = watched else { return Ok(false) };
        self.watched.lock().insert(dir.to_owned(), Arc::new(file));
        Ok(true)
    }

    fn sync_file_system(&self, dir: &str) -> Result<(), DiskError> {
        let file = self.watched.lock().get(dir).cloned();
        let file = file.ok_or_else(|| DiskError::Other("it is not watched".to_owned()))?;
        system::sync_file_system(&file).map_err(to_disk_error)?;
        let devices = [file.metadata(), fs::metadata(self.resolve_path(dir))];
        match devices.map(|meta| meta.map(|meta| meta.dev()).ok()) {
            [Some(synced), Some(current)] if synced == current => Ok(()),
            _ => Err(DiskError::Other("its disk is no longer mounted there".to_owned())),
        }
    }

    fn sync(&self, paths: &[String]) -> Result<(), DiskError> {
        if !self.try_sync_together(paths)? {
            let sync = |path: &String| File::open(self.resolve_path(path))?.sync_data();
            paths.iter().try_for_each(sync).map_err(to_disk_error)?;
        }
        for path in paths {
            if let Err(error) = drop_from_page_cache(&self.resolve_path(path)) {
                log::debug!("cannot drop {path} from the page cache: {error}");
            }
        }
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        fs::rename(self.resolve_path(from), self.resolve_path(to)).map_err(to_disk_error)
    }

    fn sync_renamed(&self, paths: &[String]) -> Result<(), DiskError> {
        let paths: Vec<PathBuf> = paths.iter().map(|path| self.resolve_path(path)).collect();
        sync_renamed(&paths).map_err(to_disk_error)
    }

    fn sync_dirs(&self, paths: &[String]) -> Result<(), DiskError> {
        if self.try_sync_together(paths)? {
            return Ok(());
        }
        paths.iter().try_for_each(|path| sync_dir(&self.resolve_path(path)).map_err(to_disk_error))
    }

    fn create_dir(&self, path: &str) -> Result<(), DiskError> {
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(plan::DIR_MODE);
        builder.create(self.resolve_path(path)).map_err(to_disk_error)
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, DiskError> {
        fs::read(self.resolve_path(path)).map_err(to_disk_error)
    }

    fn read_block(&self, path: &str) -> Result<Bytes, DiskError> {
        self.spare_buffers.read_file(&self.resolve_path(path)).map_err(to_disk_error)
    }

    fn read_range(&self, path: &str, offset: u32, len: u32) -> Result<Vec<u8>, DiskError> {
        read_file_range(&self.resolve_path(path), offset, len).map_err(to_disk_error)
    }

    fn stat(&self, path: &str) -> Result<Option<DirEntry>, DiskError> {
        let path = self.resolve_path(path);
        let meta = if_found(fs::metadata(&path)).map_err(to_disk_error)?;
        Ok(meta.map(|meta| to_dir_entry(path.file_name().unwrap_or_default(), &meta)))
    }

    fn touch(&self, path: &str) -> Result<(), DiskError> {
        let touched = File::open(self.resolve_path(path)).and_then(|file| {
            file.set_modified(SystemTime::now())?;
            file.sync_all()
        });
        touched.map_err(to_disk_error)
    }

    fn unlink(&self, path: &str) -> Result<(), DiskError> {
        fs::remove_file(self.resolve_path(path)).map_err(to_disk_error)
    }

    fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError> {
        let entries = if_found(fs::read_dir(self.resolve_path(path))).map_err(to_disk_error)?;
        let mut found = Vec::new();
        for item in entries.into_iter().flatten() {
            let item = item.map_err(to_disk_error)?;
            // It may be deleted between the two calls.
            let meta = if_found(item.metadata()).map_err(to_disk_error)?;
            found.extend(meta.map(|meta| to_dir_entry(&item.file_name(), &meta)));
        }
        Ok(found)
    }

    /// ext4, XFS and btrfs put the bytes of a file near its inode, or allocate both in the same
    /// order.
    fn scan(&self, path: &str, visit: &mut dyn FnMut(&str, u64)) -> Result<(), DiskError> {
        let entries = if_found(fs::read_dir(self.resolve_path(path))).map_err(to_disk_error)?;
        for item in entries.into_iter().flatten() {
            let item = item.map_err(to_disk_error)?;
            visit(&item.file_name().to_string_lossy(), item.ino());
        }
        Ok(())
    }

    fn space(&self, path: &str) -> Result<Space, DiskError> {
        Ok(read_space(&self.resolve_path(path)).map_err(to_disk_error)?.0)
    }

    fn count_spare_inodes(&self, path: &str) -> Result<u64, DiskError> {
        let (_, stat) = read_space(&self.resolve_path(path)).map_err(to_disk_error)?;
        Ok(subtract_inode_reserve(stat.f_files, stat.f_favail))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Like FUSE, `/proc` answers `syncfs` with success and does nothing. Unlike it, it refuses the
    /// sync of a file.
    #[test]
    #[cfg(target_os = "linux")]
    fn files_are_synced_singly_where_syncfs_is_unreliable() {
        let group = vec!["version".to_owned(); SYNCFS_FILES_MIN];
        assert!(StdDisk::new(Path::new("/proc")).sync(&group).is_err());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn syncs_are_not_deferred_where_syncfs_is_unreliable() {
        let disk = StdDisk::new(Path::new("/"));
        assert_eq!(disk.watch_file_system("proc"), Ok(false));
        assert!(disk.sync_file_system("proc").is_err());
    }

    #[test]
    fn overwrite_needs_an_existing_file_and_sets_its_length() {
        let dir = tempfile::tempdir().unwrap();
        let disk = StdDisk::new(dir.path());
        assert_eq!(disk.overwrite("block", b"new"), Err(DiskError::NotFound));
        disk.create("block", b"longer").unwrap();
        disk.overwrite("block", b"new").unwrap();
        assert_eq!(disk.read("block").unwrap(), b"new");
    }

    #[test]
    fn copy_of_a_file_has_another_change_stamp_despite_its_date() {
        let dir = tempfile::tempdir().unwrap();
        let disk = StdDisk::new(dir.path());
        let create = |name: &str| {
            File::create(dir.path().join(name)).unwrap().set_modified(UNIX_EPOCH).unwrap();
            disk.stat(name).unwrap().unwrap()
        };
        let original = create("original");
        // Longer than a tick of the kernel's clock.
        std::thread::sleep(std::time::Duration::from_millis(20));
        assert_ne!(create("copy").change_stamp, original.change_stamp);
        disk.read("original").unwrap();
        assert_eq!(disk.stat("original"), Ok(Some(original)));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn reads_of_a_block_keep_its_access_time() {
        let dir = tempfile::tempdir().unwrap();
        let disk = StdDisk::new(dir.path());
        disk.create("block", b"bytes").unwrap();
        let file = File::open(dir.path().join("block")).unwrap();
        file.set_times(fs::FileTimes::new().set_accessed(UNIX_EPOCH)).unwrap();
        assert_eq!(disk.read_block("block").unwrap(), b"bytes"[..]);
        assert_eq!(disk.read_range("block", 1, 2).unwrap(), b"yt");
        assert_eq!(file.metadata().unwrap().accessed().unwrap(), UNIX_EPOCH);
    }

    /// Unless root runs the test, Linux refuses to keep the access time of this file.
    #[test]
    fn file_of_another_user_is_readable() {
        let bytes = StdDisk::new(Path::new("/bin")).read_block("sh").unwrap();
        assert_eq!(bytes, fs::read("/bin/sh").unwrap());
    }

    #[test]
    fn inode_reserve_applies_only_if_inodes_are_limited() {
        assert_eq!(subtract_inode_reserve(2048, 256), 0);
        assert_eq!(subtract_inode_reserve(1 << 20, 1030), 6);
        assert_eq!(subtract_inode_reserve(0, 0), u64::MAX);
    }

    #[test]
    fn a_direct_write_stores_bytes_of_any_size_and_alignment() {
        let dir = tempfile::tempdir().unwrap();
        let disk = StdDisk::new(dir.path());
        let memory: Vec<u8> =
            (0..=250).cycle().take(UNCACHED_BLOCK_MIN + 2 * DIRECT_ALIGNMENT).collect();
        let aligned = &memory[memory.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT..];
        let large = &aligned[..UNCACHED_BLOCK_MIN];
        assert!(suits_direct_io(large));
        for other in
            [&aligned[..=UNCACHED_BLOCK_MIN], &aligned[1..=UNCACHED_BLOCK_MIN], &large[..4096]]
        {
            assert!(!suits_direct_io(other));
            disk.create_direct("block", other).unwrap();
            assert!(disk.read("block").unwrap() == other);
        }
        disk.create_direct("block", large).unwrap();
        assert!(disk.read("block").unwrap() == large);
        let Some(direct) = system::DIRECT_IO else { return };
        // These devices refuse direct IO, as some file systems do.
        assert!(write_private_file(Path::new("/dev/null"), large, direct).is_err());
        disk.create_direct("/dev/null", large).unwrap();
        assert_matches!(disk.create_direct("/dev/full", large), Err(DiskError::NoSpace));
    }
}
