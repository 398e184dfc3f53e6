//! Checks regularly how much space the node's disks have, and whether they can be written.

use std::{
    error::Error,
    fs, io,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use mews_core::{
    block::{
        checks::{CommitState, FileSystemInfo, describe_metadata_dir, offer_compaction},
        disk,
        files::BlockStore,
        refusal::{TRIAL_BYTES, Trial},
    },
    daemon::{plan, setup::Setup, startup::StartupError},
    node::gossip::DiskReport,
    seed::Seed,
    store::{
        redb::{Compaction, Db, Overwrite},
        reserve::SpaceReserve,
    },
    time::{self, Timestamp},
};
use rustix::fs::StatVfsMountFlags;

use crate::{
    db::{commit_timer::CommitTimer, file::measure_allocated},
    disk::{
        ballast::Ballast, history::HistoryFiles, read_space, subtract_inode_reserve,
        to_change_stamp,
    },
    host::Host,
    mutex::Mutex,
    runtime::Runtime,
    start::machine::random_bytes,
    system,
};

/// Turns off the warning `nearly-full` for disks, so that tests do not depend on the disk of their
/// machine. It does not begin with `MEWS_`, because a daemon refuses unknown variables that do.
const NO_WARNING_VARIABLE: &str = "MEWSD_NO_DISK_WARNING";

/// A small disk fills within minutes, and a check costs microseconds.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The pause between the checks of a directory that refuses writes, so that its trials are on time.
const REFUSAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A commit takes milliseconds, and a second on a busy disk. Clients give up soon after this.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);

/// A search for the database's free pages reads all of it. The next one waits for this many times
/// the duration of the last.
const SCAN_PAUSE_FACTOR: u32 = 20;

/// Monitors the free space and the state of a node's directories. Each has a thread of its own,
/// which may hang with it.
pub struct DiskMonitor {
    meta: String,
    data_dirs: Vec<String>,
    db: Arc<Db>,
    files: Arc<BlockStore>,
    reserve: Arc<SpaceReserve>,
    commits: Arc<CommitTimer>,
    ballast: Arc<Ballast>,
    trial: Trial,
    /// The last measurement of the metadata directory, with the free pages of the database.
    measured: Mutex<Option<(Result<FileSystemInfo, String>, Timestamp)>>,
    /// What a restart would do to the database, while its disk is nearly full.
    compaction: Mutex<Option<Compaction>>,
}

/// Starts a thread that does some work now, and then after each pause, for ever.
fn repeat(name: &str, pause: Duration, mut work: impl FnMut() + Send + 'static) -> io::Result<()> {
    repeat_after(name, move || {
        work();
        pause
    })
}

/// Like [`repeat`], with work that returns the next pause.
fn repeat_after(name: &str, mut work: impl FnMut() -> Duration + Send + 'static) -> io::Result<()> {
    let run = move || loop {
        thread::sleep(work());
    };
    thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

fn choose_pause(is_refusing: bool) -> Duration {
    if is_refusing { REFUSAL_CHECK_INTERVAL } else { CHECK_INTERVAL }
}

impl DiskMonitor {
    pub fn new(
        setup: &Setup,
        db: &Arc<Db>,
        files: &Arc<BlockStore>,
        reserve: &Arc<SpaceReserve>,
        commits: &Arc<CommitTimer>,
        ballast: &Arc<Ballast>,
    ) -> Result<Arc<Self>, StartupError> {
        // A trial that is smaller than a block could pass where each block is refused.
        let bytes = TRIAL_BYTES.max(setup.config.block_size.into());
        Ok(Arc::new(Self {
            meta: setup.metadata_dir.clone(),
            data_dirs: setup.data_dirs.iter().map(|dir| dir.path.clone()).collect(),
            db: Arc::clone(db),
            files: Arc::clone(files),
            reserve: Arc::clone(reserve),
            commits: Arc::clone(commits),
            ballast: Arc::clone(ballast),
            trial: Trial { seed: Seed::new(random_bytes()?), bytes },
            measured: Mutex::default(),
            compaction: Mutex::default(),
        }))
    }

    pub fn start<R: Runtime>(self: Arc<Self>, host: Arc<Host<R>>) -> io::Result<()> {
        let clock = host.clock;
        for dir in 0..self.files.dir_count() {
            // The first report has the space already.
            self.measure_data_dir(dir);
            let monitor = Arc::clone(&self);
            repeat_after(&format!("space-{dir}"), move || {
                monitor.measure_data_dir(dir);
                monitor.files.run_trial_if_due(dir, clock.now().mono, &monitor.trial);
                choose_pause(monitor.files.is_refusing(&monitor.data_dirs[dir]))
            })?;
        }
        let monitor = Arc::clone(&self);
        let snapshots = Arc::clone(&host.snapshots);
        let mut next_page_scan = Instant::now();
        self.measure_metadata(clock.now().wall);
        repeat("space", CHECK_INTERVAL, move || {
            monitor.measure_metadata(clock.now().wall);
            monitor.measure_free_pages(&mut next_page_scan);
            snapshots.close_idle();
        })?;
        let monitor = Arc::clone(&self);
        // During a refusal, this check runs more often, because deletions may use up the room for
        // their cleanup until the next one.
        repeat_after("cleanup", move || {
            monitor.check_cleanup();
            choose_pause(monitor.ballast.refusals.is_refusing())
        })?;
        // The first check runs before the node serves, because restoring the ballast shows whether
        // a refusal has outlasted the restart, and may fill the disk for a moment.
        self.check_ballast(clock.now().mono);
        let monitor = Arc::clone(&self);
        repeat_after("ballast", move || {
            monitor.check_ballast(clock.now().mono);
            choose_pause(monitor.ballast.refusals.is_refusing())
        })?;
        let db = Arc::clone(&self.db);
        repeat("stashed-blocks", CHECK_INTERVAL, move || {
            // The state of the disk tells the operator.
            if let Err(error) = db.write_stashed_blocks() {
                log::debug!("cannot write the stashed blocks: {error}");
            }
        })?;
        let mut stalls = StallWatch::default();
        repeat("disks", Duration::from_secs(1), move || {
            if self.files.tick(clock.now().wall) {
                host.blocks.workers.replace();
            }
            let now = Instant::now();
            let longest = self.commits.take_longest(now);
            let commits = stalls.judge(now, longest, self.ballast.is_waiting());
            let report = self.report_disks(commits, &host.history);
            let refusing = self.data_dirs.iter().filter(|dir| self.files.is_refusing(dir));
            let meta = self.ballast.refusals.is_refusing().then_some(&self.meta);
            host.snapshots.set_refusing_dirs(refusing.chain(meta).map(Into::into).collect());
            host.with_node_now(|node, now| node.record_disks(now, report));
        })
    }

    fn measure_data_dir(&self, dir: usize) {
        self.files.check_dir(dir, |path| stat_file_system(path).map_err(|error| error.to_string()));
    }

    fn check_ballast(&self, now: time::Instant) {
        self.ballast.adjust();
        let try_data_dirs = || self.files.write_shared_trials(&self.trial);
        self.ballast.run_trial_if_due(now, &self.trial, try_data_dirs);
    }

    fn check_cleanup(&self) {
        let has_blocks = self.files.shares_database_disk();
        let rows = self.db.snapshot();
        if let Err(error) = rows.and_then(|rows| self.reserve.check_cleanup(&rows, has_blocks)) {
            log::warn!("cannot tell whether deletions are waiting for their cleanup: {error}");
        }
    }

    /// Waits for no disk.
    fn report_disks(&self, commits: CommitState, history: &HistoryFiles) -> DiskReport {
        let mut disks = self.files.list_disks();
        if let Some((measured, at)) = self.measured.lock().clone() {
            let confirmations = self.ballast.refusals.count_confirmations();
            let mut status =
                describe_metadata_dir(&self.meta, &measured, at, commits, confirmations);
            self.db.add_damage_to(&mut status);
            history.add_failures_to(&mut status);
            disks.push((status, measured.ok()));
        }
        if let Some(compaction) = *self.compaction.lock() {
            offer_compaction(&mut disks, compaction);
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
                self.files.share_refusals(&self.ballast.refusals);
                let space = self.reserve.metadata_space().map_err(|error| error.to_string())?;
                Ok(FileSystemInfo { space, ..info })
            });
        *self.measured.lock() = Some((measured, now));
    }

    /// Measures the free space inside the database, if its file system is nearly full.
    fn measure_free_pages(&self, next_page_scan: &mut Instant) {
        if !self.reserve.is_disk_nearly_full().unwrap_or(false) {
            *self.compaction.lock() = None;
            return;
        }
        let began = Instant::now();
        if began < *next_page_scan {
            return;
        }
        if let Err(error) = self.scan_pages() {
            log::warn!("cannot measure the free space inside the metadata database: {error}");
        }
        *next_page_scan = Instant::now() + began.elapsed() * SCAN_PAUSE_FACTOR;
    }

    fn scan_pages(&self) -> Result<(), Box<dyn Error>> {
        let meta = Path::new(&self.meta);
        let len = measure_allocated(&meta.join(plan::DATABASE))?;
        // During a refusal, free pages are not counted, because the reserve admits no new data
        // however many there are.
        if !self.ballast.refusals.is_refusing() && self.reserve.is_disk_full()? {
            self.reserve.set_file_usage(len, self.db.used_bytes()?);
        }
        let overwrite = system::find_overwrite(meta)?;
        let mut compaction = self.db.plan_compaction(len, overwrite)?;
        if let Some(compaction) = compaction.as_mut().filter(|_| overwrite == Overwrite::MayCopy) {
            compaction.needed_bytes += self.ballast.count_missing_bytes()?;
        }
        *self.compaction.lock() = compaction;
        Ok(())
    }
}

/// Tells a hung metadata disk from one on which a commit waits for space.
#[derive(Default)]
struct StallWatch {
    stalled_until: Option<Instant>,
    /// A commit that has waited for space ends a moment later, and its duration is no stall.
    excused_until: Option<Instant>,
}

impl StallWatch {
    /// `longest` is the longest commit since the last call.
    fn judge(&mut self, now: Instant, longest: Duration, is_waiting: bool) -> CommitState {
        if is_waiting {
            self.excused_until = Some(now + CHECK_INTERVAL);
        }
        if longest >= STALL_THRESHOLD {
            if self.excused_until > Some(now) {
                return CommitState::WaitingForSpace;
            }
            self.stalled_until = Some(now + CHECK_INTERVAL);
        }
        if self.stalled_until > Some(now) { CommitState::Stalled } else { CommitState::Flowing }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_that_waits_for_space_is_no_stall() {
        let start = Instant::now();
        let mut stalls = StallWatch::default();
        for (second, longest, is_waiting, state) in [
            (1, 1, true, CommitState::Flowing),
            (60, 60, true, CommitState::WaitingForSpace),
            (61, 61, false, CommitState::WaitingForSpace),
            (62, 0, false, CommitState::Flowing),
            (80, 5, false, CommitState::Stalled),
            (89, 0, false, CommitState::Stalled),
            (90, 0, false, CommitState::Flowing),
        ] {
            let now = start + Duration::from_secs(second);
            let judged = stalls.judge(now, Duration::from_secs(longest), is_waiting);
            assert_eq!(judged, state, "second {second}");
        }
    }
}
