//! Derives the [state](DiskStatus) of each data directory from its [calls](super::watch) and its
//! file system.

use std::sync::{Arc, PoisonError, atomic::Ordering::Relaxed};

use mews_base::time::{Instant, Timestamp};

use super::{
    dirs::BlockDir,
    disk::{Disk, DiskError, Space},
    files::BlockStore,
    refusal::{RefusalWatch, Trial},
    status::{DiskErrors, DiskState, DiskStatus, SyncCounts},
    watch::{Access, DiskCall},
};
use crate::redb::Compaction;

const READ_ONLY: &str = "its file system is read-only";

/// What the kernel knows of a directory's file system without waking its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileSystemInfo {
    pub device: u64,
    /// Changes when an entry of the directory itself is added or removed.
    pub change_stamp: u64,
    pub space: Space,
    /// The bytes of all files. As in `df`, the part that only root may use is neither used nor
    /// available.
    pub used: u64,
    pub writable: bool,
    /// Too few inodes are free for another block.
    pub lacks_inodes: bool,
    /// Its inodes are [nearly used up](super::disk::is_nearly_full).
    pub has_few_inodes: bool,
}

impl BlockStore {
    /// Call each second. Never waits for a disk. True if calls skip another directory from now on:
    /// the shell then replaces the threads that may be stuck in it.
    pub fn tick(&self, now: Timestamp) -> bool {
        self.dirs.dirs.iter().filter(|dir| dir.watch.tick(now)).count() > 0
    }

    /// Whether a directory is slow, but does not hang yet. Work that has failed for want of it
    /// should wait.
    pub fn has_slow_dir(&self) -> bool {
        self.dirs.dirs.iter().any(|dir| dir.watch.is_slow())
    }

    /// Whether calls skip a directory because it does not answer.
    pub fn has_stalled_dir(&self) -> bool {
        self.dirs.dirs.iter().any(|dir| dir.watch.is_stalled())
    }

    /// Times IO that the shell itself does in a data directory. Fails if that is skipped or gone.
    pub fn begin_call(&self, dir: &str, access: Access) -> Result<DiskCall, DiskError> {
        Ok(self.dirs.disk.enter(dir, access)?.begin_call(access))
    }

    /// Call every few seconds, on a thread that may hang with the directory. Touches its disk only
    /// after a sign of trouble.
    pub fn check_dir(
        &self,
        index: usize,
        measure: impl FnOnce(&str) -> Result<FileSystemInfo, String>,
    ) {
        let dir = &self.dirs.dirs[index];
        if dir.watch.admit(Access::Read).is_err() {
            return;
        }
        let call = dir.watch.begin_call(Access::Read);
        let measured = measure(&dir.path);
        drop(call);
        // An unmounted or emptied disk changes the device or the change stamp of its directory. The
        // marker of a sound, idle disk is read only then, so that the disk can sleep.
        let identify = |info: &FileSystemInfo| (info.device, info.change_stamp);
        let identity = measured.as_ref().ok().map(identify);
        let before = dir.measured.lock().unwrap_or_else(PoisonError::into_inner).replace(measured);
        let is_same =
            before.is_none_or(|it| it.is_ok_and(|info| Some(identify(&info)) == identity));
        let seen = dir.watch.lock();
        let is_failing = seen.is_failing;
        let is_missing = seen.describe_absence().is_some();
        drop(seen);
        if is_same && !is_failing && !is_missing {
            return;
        }
        let disk = &self.dirs.disk;
        // A change is seen only once, and may be later than this second's look at the marker.
        let marked =
            if is_same { disk.check_marker(&dir.watch) } else { disk.recheck_marker(&dir.watch) };
        if marked.is_ok() && is_failing && !dir.read_only {
            self.write_test_file(dir);
        }
    }

    /// Whether a directory was wiped or replaced since the start, and has a marker again. It counts
    /// as missing until the node restarts. Touches only the disk of a missing directory, and may
    /// hang with it.
    pub fn is_new_dir(&self, index: usize) -> bool {
        let dir = &self.dirs.dirs[index];
        let is_missing = dir.watch.lock().describe_absence().is_some();
        is_missing
            && self.dirs.disk.enter(&dir.path, Access::Read).is_err()
            && dir.watch.lock().is_new
    }

    /// Finds out whether a failing directory works again: other writes may not follow soon.
    fn write_test_file(&self, dir: &BlockDir) {
        let tmp = format!("{}/trial.{}", dir.tmp_path(), self.next_tmp_id.fetch_add(1, Relaxed));
        let disk = &self.dirs.disk;
        match disk.create(&tmp, b"trial").and_then(|()| disk.sync(std::slice::from_ref(&tmp))) {
            Err(DiskError::Skipped(_)) => {}
            // The watch has recorded the result.
            Ok(()) | Err(_) => self.remove_tmp_file(&tmp),
        }
    }

    /// Whether the data directory with this path takes no new data, because of a refused write.
    pub fn is_refusing(&self, path: &str) -> bool {
        let mut dirs = self.dirs.dirs.iter();
        dirs.any(|dir| dir.path == path && dir.watch.find_refusals().is_refusing())
    }

    /// Lets the directories on the database's file system share the database's refusals. Otherwise
    /// blocks would take the room of a freed ballast. Call regularly, because mounts change.
    pub fn share_refusals(&self, database: &Arc<RefusalWatch>) {
        for (index, dir) in self.dirs.dirs.iter().enumerate() {
            let is_shared = !dir.read_only && self.dirs.find_database_disk(index).is_some();
            dir.watch.lock().shared_refusals = is_shared.then(|| Arc::clone(database));
        }
    }

    /// Whether a directory [shares the refusals](Self::share_refusals) of the database.
    pub fn shares_database_disk(&self) -> bool {
        self.dirs.dirs.iter().any(|dir| dir.watch.lock().shared_refusals.is_some())
    }

    /// Tries a directory that refuses writes, unless it shares the refusals of the database. Call
    /// on a thread that may hang with the directory.
    pub fn run_trial_if_due(&self, index: usize, now: Instant, trial: &Trial) {
        let dir = &self.dirs.dirs[index];
        if dir.watch.lock().shared_refusals.is_none() {
            dir.watch.own_refusals.run_trial_if_due(now, || self.write_trial(dir, trial));
        }
    }

    /// Tries the directories that share the refusals of the database. In a pool, they may be on
    /// other disks than the database.
    ///
    /// # Errors
    /// Only [`DiskError::NoSpace`]. Other faults show in the state of their directory.
    pub fn write_shared_trials(&self, trial: &Trial) -> Result<(), DiskError> {
        for dir in &self.dirs.dirs {
            let is_shared = dir.watch.lock().shared_refusals.is_some();
            if is_shared && self.write_trial(dir, trial) == Err(DiskError::NoSpace) {
                return Err(DiskError::NoSpace);
            }
        }
        Ok(())
    }

    fn write_trial(&self, dir: &BlockDir, trial: &Trial) -> Result<(), DiskError> {
        let disk = &self.dirs.disk;
        // The whole trial is one call to the disk, because a trial whose later calls were skipped
        // would leave its files behind.
        disk.enter(&dir.path, Access::Write)?;
        disk.finish(&dir.path, |disk| trial.write(disk, &dir.tmp_path(), self.dirs.reserve))
    }

    /// The data directories in the order of the configuration, with their last measurements. Never
    /// waits for a disk.
    pub fn list_disks(&self) -> Vec<(DiskStatus, Option<FileSystemInfo>)> {
        self.dirs.dirs.iter().map(|dir| self.describe_dir(dir)).collect()
    }

    /// The syncs in each data directory since the last call.
    pub fn take_sync_counts(&self) -> Vec<(String, SyncCounts)> {
        let take = |dir: &BlockDir| (dir.path.clone(), std::mem::take(&mut dir.watch.lock().syncs));
        self.dirs.dirs.iter().map(take).collect()
    }

    /// The definition of a full data disk. Uploads stop before the last bytes above the reserve are
    /// used.
    fn refuses_whole_block(&self, info: &FileSystemInfo) -> bool {
        let usable = info.space.usable_bytes(self.dirs.reserve);
        info.lacks_inodes || usable < u64::from(self.block_size.max(1))
    }

    fn describe_dir(&self, dir: &BlockDir) -> (DiskStatus, Option<FileSystemInfo>) {
        let measured = dir.measured.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let confirmations = dir.watch.find_refusals().count_confirmations();
        let mut confirmed_refusals = None;
        let seen = dir.watch.lock();
        let (state, cause) = match (seen.describe_absence(), seen.describe_hang(), &measured) {
            (Some(cause), ..) => (DiskState::Missing, Some(cause)),
            (_, Some(cause), _) => (DiskState::Hung, Some(cause)),
            (.., Some(Err(cause))) => (DiskState::Failing, Some(cause.clone())),
            _ if dir.read_only => (DiskState::Ok, None),
            (.., Some(Ok(info))) if !info.writable => {
                (DiskState::Failing, Some(READ_ONLY.to_owned()))
            }
            _ if seen.is_failing => (DiskState::Failing, None),
            (.., Some(Ok(info))) if self.refuses_whole_block(info) => (DiskState::Full, None),
            _ if confirmations.is_some() => {
                confirmed_refusals = confirmations;
                (DiskState::Full, None)
            }
            _ => (DiskState::Ok, None),
        };
        // The mount point of a missing disk is on another one.
        let info = measured.and_then(Result::ok).filter(|_| state != DiskState::Missing);
        let status = DiskStatus {
            path: dir.path.clone(),
            is_metadata: false,
            is_read_only: dir.read_only,
            state,
            seen: cause.or_else(|| seen.last_error.clone()),
            errors: seen.errors,
            verified_at: seen.verified_at,
            total: info.map_or(0, |info| info.space.total),
            available: info.map_or(0, |info| info.space.available),
            compaction: None,
            returns: seen.returns,
            confirmed_refusals,
        };
        (status, info)
    }
}

/// Whether the commits of the database end in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitState {
    Flowing,
    /// The disk answers, but keeps refusing the writes of a commit.
    WaitingForSpace,
    Stalled,
}

/// Adds the offer to the status of each full disk on the database's file system, because a
/// compaction frees space only there.
pub fn offer_compaction(disks: &mut [(DiskStatus, Option<FileSystemInfo>)], offer: Compaction) {
    let database = disks.iter().find(|(disk, _)| disk.is_metadata).and_then(|(_, info)| *info);
    for (disk, info) in disks {
        let is_shared = info.zip(database).is_some_and(|(own, other)| own.device == other.device);
        disk.compaction = (is_shared && disk.state == DiskState::Full).then_some(offer);
    }
}

/// The state of the metadata directory, from a measurement at this time.
pub fn describe_metadata_dir(
    path: &str,
    measured: &Result<FileSystemInfo, String>,
    at: Timestamp,
    commits: CommitState,
    confirmed_refusals: Option<u64>,
) -> DiskStatus {
    let (state, seen) = match measured {
        _ if commits == CommitState::Stalled => {
            (DiskState::Hung, Some("commits are too slow, so requests time out"))
        }
        Err(cause) => (DiskState::Failing, Some(cause.as_str())),
        Ok(info) if !info.writable => (DiskState::Failing, Some(READ_ONLY)),
        Ok(info) if info.space.metadata_room() == 0 => (DiskState::Full, None),
        Ok(_) if commits == CommitState::WaitingForSpace || confirmed_refusals.is_some() => {
            (DiskState::Full, None)
        }
        Ok(_) => (DiskState::Ok, None),
    };
    let Space { total, available } =
        measured.as_ref().map_or(Space { total: 0, available: 0 }, |info| info.space);
    DiskStatus {
        path: path.to_owned(),
        is_metadata: true,
        is_read_only: false,
        state,
        seen: seen.map(str::to_owned),
        errors: DiskErrors::default(),
        verified_at: measured.is_ok().then_some(at),
        total,
        available,
        compaction: None,
        returns: 0,
        confirmed_refusals,
    }
}
