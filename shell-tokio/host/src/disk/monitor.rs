//! Checks regularly how much space the node's disks have, and whether they can be written.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use mews_core::{
    block::{
        checks::{FileSystemInfo, describe_metadata_dir},
        disk,
        files::BlockStore,
    },
    daemon::{plan, setup::Setup},
    node::gossip::DiskReport,
    store::{redb::Db, reserve::SpaceReserve},
    time::Timestamp,
};
use rustix::fs::StatVfsMountFlags;

use crate::{
    db::{commit_timer::CommitTimer, file::measure_allocated},
    disk::{ballast::adjust_ballast, read_space, subtract_inode_reserve, to_change_stamp},
    host::Host,
    mutex::Mutex,
    runtime::Runtime,
};

/// Turns off the warning `nearly-full` for disks, so that tests do not depend on the disk of their machine. Earlier releases
/// refuse unknown variables that begin with `MEWS_`.
const NO_WARNING_VARIABLE: &str = "MEWSD_NO_DISK_WARNING";

/// A small disk fills within minutes, and a check costs microseconds.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A commit takes milliseconds, and a second on a busy disk. Clients give up soon after this.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);

/// A search for the database's free pages reads all of it. The next one waits for this many times the duration of the
/// last.
const SCAN_PAUSE_FACTOR: u32 = 20;

/// Monitors the free space and the state of a node's directories. Each has a thread of its own, which may hang with it.
pub struct DiskMonitor {
    meta: String,
    db: Arc<Db>,
    files: Arc<BlockStore>,
    reserve: Arc<SpaceReserve>,
    commits: Arc<CommitTimer>,
    /// The last measurement of the metadata directory, with the free pages of the database.
    measured: Mutex<Option<(Result<FileSystemInfo, String>, Timestamp)>>,
}

/// Starts a thread that does some work now, and then after each pause, for ever.
fn repeat(name: &str, pause: Duration, mut work: impl FnMut() + Send + 'static) -> io::Result<()> {
    let run = move || loop {
        work();
        thread::sleep(pause);
    };
    thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

impl DiskMonitor {
    pub fn new(
        setup: &Setup,
        db: &Arc<Db>,
        files: &Arc<BlockStore>,
        reserve: &Arc<SpaceReserve>,
        commits: &Arc<CommitTimer>,
    ) -> Arc<Self> {
        let db = Arc::clone(db);
        let files = Arc::clone(files);
        let reserve = Arc::clone(reserve);
        let meta = setup.metadata_dir.clone();
        let commits = Arc::clone(commits);
        Arc::new(Self { meta, db, files, reserve, commits, measured: Mutex::default() })
    }

    pub fn start<R: Runtime>(self: Arc<Self>, host: Arc<Host<R>>) -> io::Result<()> {
        for dir in 0..self.files.dir_count() {
            let files = Arc::clone(&self.files);
            let check = move || {
                files.check_dir(dir, |path| {
                    stat_file_system(path).map_err(|error| error.to_string())
                })
            };
            // The first report has the space already.
            check();
            repeat(&format!("space-{dir}"), CHECK_INTERVAL, check)?;
        }
        let monitor = Arc::clone(&self);
        let clock = host.clock;
        let snapshots = Arc::clone(&host.snapshots);
        let mut next_page_scan = Instant::now();
        self.measure_metadata(clock.now().wall);
        repeat("space", CHECK_INTERVAL, move || {
            adjust_ballast(Path::new(&monitor.meta));
            monitor.measure_metadata(clock.now().wall);
            monitor.measure_free_pages(&mut next_page_scan);
            snapshots.close_idle();
        })?;
        let db = Arc::clone(&self.db);
        repeat("stashed-blocks", CHECK_INTERVAL, move || {
            // The state of the disk tells the operator.
            if let Err(error) = db.write_stashed_blocks() {
                log::debug!("cannot write the stashed blocks: {error}");
            }
        })?;
        let mut stalled_until = Instant::now();
        repeat("disks", Duration::from_secs(1), move || {
            if self.files.tick(clock.now().wall) {
                host.blocks.workers.replace();
            }
            let now = Instant::now();
            if self.commits.take_longest(now) >= STALL_THRESHOLD {
                stalled_until = now + CHECK_INTERVAL;
            }
            let report = self.report_disks(now < stalled_until);
            host.with_node_now(|node, now| node.record_disks(now, report));
        })
    }

    /// Waits for no disk.
    fn report_disks(&self, are_commits_stalled: bool) -> DiskReport {
        let mut disks = self.files.list_disks();
        if let Some((measured, at)) = self.measured.lock().clone() {
            let mut status = describe_metadata_dir(&self.meta, &measured, at, are_commits_stalled);
            self.db.add_damage_to(&mut status);
            disks.push((status, measured.ok()));
        }
        let mut report = DiskReport::summarize(disks);
        if std::env::var_os(NO_WARNING_VARIABLE).is_some() {
            report.fills.clear();
        }
        let metrics = self.db.metrics();
        for (space, room) in
            [(report.data, &metrics.data_space), (report.metadata, &metrics.metadata_space)]
        {
            if let Some(space) = space {
                room.set(space.available, space.total);
            }
        }
        let mut syncs = self.files.take_sync_counts();
        syncs.push((self.meta.clone(), self.commits.take_sync_counts()));
        DiskReport { syncs, ..report }
    }

    fn measure_metadata(&self, now: Timestamp) {
        let measured =
            stat_file_system(&self.meta).map_err(|error| error.to_string()).and_then(|info| {
                self.files.set_database_device(info.device);
                let space = self.reserve.metadata_space().map_err(|error| error.to_string())?;
                Ok(FileSystemInfo { space, ..info })
            });
        *self.measured.lock() = Some((measured, now));
    }

    /// Measures the free space inside the database, if its file system has nothing free but the reserve.
    fn measure_free_pages(&self, next_page_scan: &mut Instant) {
        if !self.reserve.is_disk_full().unwrap_or(false) || Instant::now() < *next_page_scan {
            return;
        }
        let began = Instant::now();
        match measure_database(&self.db, &Path::new(&self.meta).join(plan::DATABASE)) {
            Ok((file, used)) => self.reserve.set_file_usage(file, used),
            Err(error) => {
                log::warn!("cannot measure the free space inside the metadata database: {error}")
            }
        }
        *next_page_scan = Instant::now() + began.elapsed() * SCAN_PAUSE_FACTOR;
    }
}

/// Bytes that the database has allocated on the disk, and those that it uses.
fn measure_database(db: &Db, file: &Path) -> Result<(u64, u64), String> {
    let allocated = measure_allocated(file).map_err(|error| error.to_string())?;
    let used = db.used_bytes().map_err(|error| error.to_string())?;
    Ok((allocated, used))
}

/// The bytes that can be written to a directory without touching the default reserve.
pub(crate) fn measure_spare(dir: &std::path::Path) -> io::Result<u64> {
    Ok(stat_file_system(&dir.to_string_lossy())?.space.usable_bytes(None))
}

pub(crate) fn stat_file_system(dir: &str) -> io::Result<FileSystemInfo> {
    let found = fs::metadata(dir)?;
    let change_stamp = to_change_stamp(&found);
    let (space, stat) = read_space(Path::new(dir))?;
    let lacks_inodes = subtract_inode_reserve(stat.f_files, stat.f_favail) < disk::INODES_PER_BLOCK;
    let writable = !stat.f_flag.contains(StatVfsMountFlags::RDONLY);
    let has_few_inodes =
        disk::is_nearly_full(stat.f_files.saturating_sub(stat.f_ffree), stat.f_favail);
    let device = found.dev();
    let used = stat.f_blocks.saturating_sub(stat.f_bfree).saturating_mul(stat.f_frsize);
    Ok(FileSystemInfo { device, change_stamp, space, used, writable, lacks_inodes, has_few_inodes })
}
