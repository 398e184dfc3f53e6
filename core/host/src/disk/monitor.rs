//! Checks regularly how much space the node's disks have, and whether they can be written.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use mews_core::{
    block::{
        disk,
        files::{BlockStore, DataDir},
    },
    daemon::{plan, setup::Setup},
    node::gossip::{DiskReport, Space},
    store::{redb::Db, reserve::SpaceReserve},
};
use rustix::fs::StatVfsMountFlags;

use crate::{
    db::commit_timer::CommitTimer,
    disk::{ballast::adjust_ballast, read_space, subtract_inode_reserve},
};

/// A small disk fills within minutes, and a check costs microseconds.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A commit takes milliseconds, and a second on a busy disk. Clients give up soon after this.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);

/// A search for the database's free pages reads all of it. The next one waits for this many times the duration of the
/// last.
const SCAN_PAUSE_FACTOR: u32 = 20;

/// Monitors the free space and the health of a node's directories.
pub struct DiskMonitor {
    data: Vec<DataDir>,
    meta: String,
    db: Arc<Db>,
    files: Arc<BlockStore>,
    reserve: Arc<SpaceReserve>,
    commits: Arc<CommitTimer>,
    /// Whether the metadata disk was logged as too slow.
    stalled: bool,
    /// Directories that were logged as unwritable.
    unwritable: BTreeSet<String>,
    /// The earliest time of the next search for free pages.
    next_page_scan: Instant,
}

impl DiskMonitor {
    pub fn new(
        setup: &Setup,
        db: &Arc<Db>,
        files: &Arc<BlockStore>,
        reserve: &Arc<SpaceReserve>,
        commits: &Arc<CommitTimer>,
    ) -> Self {
        let (db, files, reserve) = (Arc::clone(db), Arc::clone(files), Arc::clone(reserve));
        let (data, meta) = (setup.data_dirs.clone(), setup.metadata_dir.clone());
        let (unwritable, next_page_scan) = (BTreeSet::new(), Instant::now());
        let (commits, stalled) = (Arc::clone(commits), false);
        Self { data, meta, db, files, reserve, commits, stalled, unwritable, next_page_scan }
    }

    /// Starts a thread that reports the state of the disks: once now, then every few seconds, for ever.
    pub fn start(mut self, on_measured: impl Fn(DiskReport) + Send + 'static) -> io::Result<()> {
        let thread = thread::Builder::new().name("space".to_owned());
        thread.spawn(move || {
            loop {
                adjust_ballast(Path::new(&self.meta));
                on_measured(self.check_disks());
                self.measure_free_pages();
                thread::sleep(CHECK_INTERVAL);
            }
        })?;
        Ok(())
    }

    fn check_disks(&mut self) -> DiskReport {
        let mut unwritable = BTreeSet::new();
        let data = self.measure_data(&mut unwritable);
        self.detect_stall();
        let metadata = self.measure_metadata(&mut unwritable);
        for dir in unwritable.difference(&self.unwritable) {
            log::error!(
                "{dir} is not writable, so this node stores no more data there. Check `findmnt -T {dir}` for a read-only file system (ro), and the kernel log (`dmesg`) for disk errors"
            );
        }
        for dir in self.unwritable.difference(&unwritable) {
            log::info!("{dir} is writable again");
        }
        self.unwritable = unwritable;
        let metrics = self.db.metrics();
        for (space, room) in [(data, &metrics.data_space), (metadata, &metrics.metadata_space)] {
            if let Some(space) = space {
                room.set(space.available, space.total);
            }
        }
        let unwritable = self.unwritable.len() as u64 + u64::from(self.stalled);
        let dirs = self.data.iter().filter(|dir| !dir.read_only).map(|dir| &dir.path);
        let lacks_inodes = dirs
            .chain([&self.meta])
            .any(|dir| stat_file_system(dir).is_ok_and(|info| info.lacks_inodes));
        DiskReport { disks: Vec::new(), data, metadata, unwritable, lacks_inodes }
    }

    /// Finds out whether the metadata disk hardly completes writes. Then requests time out, as if it were unwritable.
    fn detect_stall(&mut self) {
        let longest = self.commits.take_longest(Instant::now());
        let stalled = longest >= STALL_THRESHOLD;
        if stalled && !self.stalled {
            log::error!(
                "the disk of {} is too slow: a commit has taken {} s, so requests time out. Check the kernel log (`dmesg`) for disk errors, and the load of the disk (`iostat -x 1`)",
                self.meta,
                longest.as_secs()
            );
        } else if self.stalled && !stalled {
            log::info!("the disk of {} is fast enough again", self.meta);
        }
        self.stalled = stalled;
    }

    /// The space of the data directories, each file system counted once. Unwritable ones count as full.
    fn measure_data(&self, unwritable: &mut BTreeSet<String>) -> Option<Space> {
        let (mut seen, mut all) = (BTreeSet::new(), Space::default());
        for dir in &self.data {
            let info = match stat_file_system(&dir.path) {
                Ok(info) => info,
                Err(error) => {
                    log::warn!("cannot measure the free space of {}: {error}", dir.path);
                    unwritable.insert(dir.path.clone());
                    continue;
                }
            };
            let fails =
                !info.writable || (!info.lacks_inodes && self.files.is_dir_failing(&dir.path));
            if fails && !dir.read_only {
                unwritable.insert(dir.path.clone());
            }
            if seen.insert(info.device) {
                all.total = all.total.saturating_add(info.space.total);
                if !dir.read_only && !fails && !info.lacks_inodes {
                    all.available = all.available.saturating_add(info.space.available);
                }
            }
        }
        Some(all).filter(|all| all.total > 0)
    }

    fn measure_metadata(&self, unwritable: &mut BTreeSet<String>) -> Option<Space> {
        let dir = &self.meta;
        match (stat_file_system(dir), self.reserve.metadata_space()) {
            (Ok(info), Ok(disk::Space { total, available })) => {
                if info.writable && !self.stalled {
                    return Some(Space { total, available });
                }
                if !info.writable {
                    unwritable.insert(dir.clone());
                }
                Some(Space { total, available: 0 })
            }
            (Err(error), _) => {
                log::warn!("cannot measure the free space of {dir}: {error}");
                None
            }
            (_, Err(error)) => {
                log::warn!("cannot measure the free space of {dir}: {error}");
                None
            }
        }
    }

    /// Measures the free space inside the database, if its file system has nothing free but the reserve.
    fn measure_free_pages(&mut self) {
        if !self.reserve.is_disk_full().unwrap_or(false) || Instant::now() < self.next_page_scan {
            return;
        }
        let began = Instant::now();
        match measure_database(&self.db, &Path::new(&self.meta).join(plan::DATABASE)) {
            Ok((file, used)) => self.reserve.set_file_usage(file, used),
            Err(error) => {
                log::warn!("cannot measure the free space inside the metadata database: {error}")
            }
        }
        self.next_page_scan = Instant::now() + began.elapsed() * SCAN_PAUSE_FACTOR;
    }
}

/// Bytes that the database has allocated on the disk, and those that it uses.
fn measure_database(db: &Db, file: &Path) -> Result<(u64, u64), String> {
    /// The unit of `st_blocks`, on every file system.
    const BLOCK: u64 = 512;
    let allocated = fs::metadata(file).map_err(|error| error.to_string())?.blocks() * BLOCK;
    let used = db.used_bytes().map_err(|error| error.to_string())?;
    Ok((allocated, used))
}

/// The file system of a directory.
struct FileSystemInfo {
    device: u64,
    space: disk::Space,
    writable: bool,
    /// Too few inodes are free for another block.
    lacks_inodes: bool,
}

/// The bytes that can be written to a directory without touching the default reserve.
pub(crate) fn measure_spare(dir: &std::path::Path) -> io::Result<u64> {
    Ok(stat_file_system(&dir.to_string_lossy())?.space.usable_bytes(None))
}

fn stat_file_system(dir: &str) -> io::Result<FileSystemInfo> {
    let device = fs::metadata(dir)?.dev();
    let (space, stat) = read_space(Path::new(dir))?;
    let lacks_inodes = subtract_inode_reserve(stat.f_files, stat.f_favail) < disk::INODES_PER_BLOCK;
    let writable = !stat.f_flag.contains(StatVfsMountFlags::RDONLY);
    Ok(FileSystemInfo { device, space, writable, lacks_inodes })
}
