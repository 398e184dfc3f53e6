//! Watches the calls to each data directory, and keeps new ones away from a directory that hangs or
//! is gone.
//!
//! A call that hangs cannot be cancelled. But while it lasts, later calls are
//! [skipped](DiskError::Skipped), so a directory takes only the threads that were at work when it
//! stopped. Nothing here touches an idle disk.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use mews_base::{error::PeerError, time::Timestamp};

use super::{
    dirs::MARKER_FILE,
    disk::{DirEntry, Disk, DiskError, Space},
    files::{DataDir, to_peer_error},
    refusal::RefusalWatch,
    status::{DiskErrors, SyncCounts},
};

/// Seconds after which a call is slow, and other directories take over. That is no fault: the disk
/// may be spinning up.
const SLOW_SECONDS: u64 = 2;

/// Seconds after which a call hangs: twice the longest spin-up.
pub const HUNG_SECONDS: u64 = 30;

const NO_MARKER: &str = "its file mews-marker is gone";

const NOT_PREPARED: &str = "it is a new disk, for which the node has to restart";

/// A stalled write holds back only writes: a frozen or busy disk still reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    Read,
    Write,
}

/// What the calls to one directory have shown.
#[derive(Default)]
pub(super) struct Observations {
    seconds: u64,
    now: Option<Timestamp>,
    /// The number of calls in progress, by the second in which they began.
    calls: BTreeMap<(u64, Access), usize>,
    is_marker_due: bool,
    lacks_marker: bool,
    /// It has a marker again, but not the folders, the lock and the owner file that only a start
    /// creates.
    pub(super) is_new: bool,
    /// The [change stamp](DirEntry::change_stamp) of the marker. A read-only directory may never
    /// have had one.
    pub(super) marker: Option<u64>,
    /// See [`DiskStatus::returns`](super::status::DiskStatus::returns).
    pub(super) returns: u64,
    /// Why the node has started without it.
    left_out: Option<String>,
    /// A write has failed, and no sync has succeeded since.
    pub(super) is_failing: bool,
    /// The refusals of the database, while the directory is on its file system.
    pub(super) shared_refusals: Option<Arc<RefusalWatch>>,
    pub(super) errors: DiskErrors,
    pub(super) syncs: SyncCounts,
    pub(super) last_error: Option<String>,
    pub(super) verified_at: Option<Timestamp>,
}

impl Observations {
    /// The age of the oldest call that holds back this kind of access.
    fn count_stalled_seconds(&self, access: Access) -> u64 {
        let oldest = self.calls.keys().find(|(_, kind)| *kind <= access);
        oldest.map_or(0, |(began, _)| self.seconds - began)
    }

    pub(super) fn describe_hang(&self) -> Option<String> {
        let kinds = [(Access::Read, "read"), (Access::Write, "write")];
        let (_, name) = kinds.iter().find(|it| self.count_stalled_seconds(it.0) >= HUNG_SECONDS)?;
        Some(format!("a {name} has not returned for over {HUNG_SECONDS} s"))
    }

    fn record_marker(&mut self, marker: Option<u64>) {
        if marker.is_none() && self.marker.is_some() {
            self.lacks_marker = true;
            return;
        }
        self.returns += u64::from(self.lacks_marker || marker != self.marker);
        self.lacks_marker = false;
        self.marker = marker;
        self.verified_at = self.now;
    }

    pub(super) fn describe_absence(&self) -> Option<String> {
        self.left_out.clone().or_else(|| self.describe_loss().map(str::to_owned))
    }

    /// Why a directory that the start has found is no longer in use.
    fn describe_loss(&self) -> Option<&'static str> {
        self.lacks_marker.then_some(NO_MARKER).or(self.is_new.then_some(NOT_PREPARED))
    }
}

pub(super) struct DirWatch {
    path: String,
    is_read_only: bool,
    /// Seconds after which a stalled call makes others skip the directory.
    skip_seconds: u64,
    seen: Mutex<Observations>,
    pub(super) own_refusals: Arc<RefusalWatch>,
}

impl DirWatch {
    /// The only directory of a node is worth waiting for, until it hangs.
    pub(super) fn new(
        dir: &DataDir,
        marker: Option<u64>,
        is_only_dir: bool,
        left_out: Option<String>,
    ) -> Self {
        let skip_seconds = if is_only_dir { HUNG_SECONDS } else { SLOW_SECONDS };
        let seen = Mutex::new(Observations { marker, left_out, ..Observations::default() });
        let own_refusals = Arc::new(RefusalWatch::new(&dir.path));
        let path = dir.path.clone();
        Self { path, is_read_only: dir.read_only, skip_seconds, seen, own_refusals }
    }

    /// The refusals that count for this directory: those of the database, or else its own.
    pub(super) fn find_refusals(&self) -> Arc<RefusalWatch> {
        Arc::clone(self.lock().shared_refusals.as_ref().unwrap_or(&self.own_refusals))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Observations> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a second pass. True if calls skip the directory from now on.
    pub(super) fn tick(&self, now: Timestamp) -> bool {
        let mut seen = self.lock();
        if seen.now.replace(now).is_none() && seen.left_out.is_none() {
            // The start has just looked at it.
            seen.verified_at = Some(now);
        }
        seen.seconds += 1;
        seen.is_marker_due = true;
        [Access::Read, Access::Write]
            .map(|it| seen.count_stalled_seconds(it))
            .contains(&self.skip_seconds)
    }

    /// Whether a call is slow, but does not hang yet.
    pub(super) fn is_slow(&self) -> bool {
        (SLOW_SECONDS..HUNG_SECONDS).contains(&self.lock().count_stalled_seconds(Access::Write))
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.lock().count_stalled_seconds(Access::Write) >= self.skip_seconds
    }

    /// Fails if the directory is skipped.
    pub(super) fn admit(&self, access: Access) -> Result<(), DiskError> {
        let seen = self.lock();
        if seen.left_out.is_some() {
            Err(DiskError::Skipped("the node has started without its disk"))
        } else if seen.count_stalled_seconds(access) >= self.skip_seconds {
            Err(DiskError::Skipped("its disk does not answer"))
        } else {
            Ok(())
        }
    }

    pub(super) fn begin_call(self: &Arc<Self>, access: Access) -> DiskCall {
        let mut seen = self.lock();
        let key = (seen.seconds, access);
        *seen.calls.entry(key).or_default() += 1;
        DiskCall { dir: Arc::clone(self), key }
    }

    /// Times a call, and counts its error.
    fn observe<T>(
        self: &Arc<Self>,
        access: Access,
        call: impl FnOnce() -> Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        let _call = self.begin_call(access);
        call().inspect_err(|error| self.record_error(access, error))
    }

    fn record_error(&self, access: Access, error: &DiskError) {
        if *error == DiskError::NoSpace && !self.is_read_only {
            self.find_refusals().record_refusal();
        }
        let DiskError::Other(text) = error else { return };
        let mut seen = self.lock();
        seen.last_error = Some(text.clone());
        match access {
            Access::Read => seen.errors.read += 1,
            Access::Write => (seen.errors.write, seen.is_failing) = (seen.errors.write + 1, true),
        }
    }
}

/// A call to a disk, which lasts until this is dropped.
pub struct DiskCall {
    dir: Arc<DirWatch>,
    key: (u64, Access),
}

impl Drop for DiskCall {
    fn drop(&mut self) {
        let mut seen = self.dir.lock();
        match seen.calls.get_mut(&self.key) {
            Some(1) | None => drop(seen.calls.remove(&self.key)),
            Some(count) => *count -= 1,
        }
    }
}

/// A [`Disk`] for paths in data directories.
pub(super) struct WatchedDisk {
    pub(super) inner: Arc<dyn Disk>,
    pub(super) dirs: Vec<Arc<DirWatch>>,
}

impl WatchedDisk {
    pub(super) fn find_dir(&self, path: &str) -> &Arc<DirWatch> {
        let contains = |dir: &&Arc<DirWatch>| {
            path.strip_prefix(&dir.path)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        // One directory may be mounted inside another.
        let dir = self.dirs.iter().filter(contains).max_by_key(|dir| dir.path.len());
        dir.expect("the block store uses only its own directories")
    }

    /// Fails if the disk is no longer mounted. Looks once in each second with IO.
    pub(super) fn check_marker(&self, dir: &Arc<DirWatch>) -> Result<(), DiskError> {
        if dir.lock().is_marker_due {
            let found = dir.observe(Access::Read, || self.read_marker(dir));
            let mut seen = dir.lock();
            seen.is_marker_due = false;
            match found {
                Ok((marker, is_new)) => {
                    seen.record_marker(marker);
                    seen.is_new = is_new;
                }
                // The readable part of a failing disk stays available.
                Err(_) => seen.is_failing = true,
            }
        }
        dir.lock().describe_loss().map_or(Ok(()), |reason| Err(DiskError::Skipped(reason)))
    }

    /// Like [`Self::check_marker`], but also looks if it has done so in this second.
    pub(super) fn recheck_marker(&self, dir: &Arc<DirWatch>) -> Result<(), DiskError> {
        dir.lock().is_marker_due = true;
        self.check_marker(dir)
    }

    /// The change stamp of the marker, and whether the directory [is new](Observations::is_new).
    fn read_marker(&self, dir: &DirWatch) -> Result<(Option<u64>, bool), DiskError> {
        let stat = |name| self.inner.stat(&format!("{}/{name}", dir.path));
        let marker = stat(MARKER_FILE)?.map(|entry| entry.change_stamp);
        let seen = dir.lock();
        let is_known = marker == seen.marker && seen.describe_loss().is_none();
        drop(seen);
        let may_be_new = marker.is_some() && !is_known && !dir.is_read_only;
        Ok((marker, may_be_new && stat("tmp")?.is_none()))
    }

    /// A directory that was wiped within the last second has no fault of its disk.
    fn explain_missing_folder(&self, path: &str, error: DiskError) -> DiskError {
        if error != DiskError::NotFound {
            return error;
        }
        let absence = self.recheck_marker(self.find_dir(path)).err();
        absence.unwrap_or_else(|| DiskError::Other("its folder tmp is gone".to_owned()))
    }

    /// Fails if a disk has been unmounted since the last look at its marker, or is skipped.
    pub(super) fn recheck_markers(&self) -> Result<(), PeerError> {
        self.dirs.iter().try_for_each(|dir| {
            dir.lock().is_marker_due = true;
            let entered = self.enter(&dir.path, Access::Read);
            entered.map(drop).map_err(|error| to_peer_error(&dir.path, error))
        })
    }

    /// The directory of a path, unless it is skipped or gone.
    pub(super) fn enter(&self, path: &str, access: Access) -> Result<&Arc<DirWatch>, DiskError> {
        let dir = self.find_dir(path);
        dir.admit(access).and_then(|()| self.check_marker(dir)).map(|()| dir)
    }

    fn look<T>(
        &self,
        path: &str,
        call: impl FnOnce() -> Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        self.enter(path, Access::Read)?.observe(Access::Read, call)
    }

    /// Without the marker, a file that exists is still good, but one that does not proves nothing.
    fn watch_read<T>(
        &self,
        path: &str,
        call: impl FnOnce() -> Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        let dir = self.find_dir(path);
        dir.admit(Access::Read)?;
        let mounted = self.check_marker(dir);
        dir.observe(Access::Read, call).or_else(|error| mounted.and(Err(error)))
    }

    fn change(
        &self,
        path: &str,
        call: impl FnOnce() -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        self.enter(path, Access::Write)?.observe(Access::Write, call)
    }

    /// The later steps of a write are never skipped: they would leave its file behind.
    pub(super) fn finish(
        &self,
        path: &str,
        call: impl FnOnce(&dyn Disk) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        self.find_dir(path).observe(Access::Write, || call(&*self.inner))
    }
}

impl Disk for WatchedDisk {
    fn create(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.change(path, || {
            self.inner.create(path, bytes).map_err(|it| self.explain_missing_folder(path, it))
        })
    }

    fn create_direct(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.change(path, || {
            self.inner
                .create_direct(path, bytes)
                .map_err(|it| self.explain_missing_folder(path, it))
        })
    }

    fn overwrite(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.change(path, || self.inner.overwrite(path, bytes))
    }

    fn sync(&self, paths: &[String]) -> Result<(), DiskError> {
        let Some(first) = paths.first() else { return Ok(()) };
        let dir = self.find_dir(first);
        let began = dir.lock().seconds;
        self.finish(first, |disk| disk.sync(paths))?;
        let mut seen = dir.lock();
        seen.is_failing = false;
        // A sound disk takes long for many files, too. A fast sync spans a tick only by chance.
        let is_slow = seen.seconds > began;
        if !is_slow || (paths.len() == 1 && seen.calls.is_empty()) {
            seen.syncs.count_sync(is_slow);
        }
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.change(from, || self.inner.rename(from, to))
    }

    fn sync_renamed(&self, paths: &[String]) -> Result<(), DiskError> {
        paths.first().map_or(Ok(()), |first| self.finish(first, |disk| disk.sync_renamed(paths)))
    }

    fn sync_dirs(&self, paths: &[String]) -> Result<(), DiskError> {
        paths.first().map_or(Ok(()), |first| self.finish(first, |disk| disk.sync_dirs(paths)))
    }

    /// Not timed, because it also waits for the writes of other programs.
    fn sync_file_system(&self, path: &str) -> Result<(), DiskError> {
        let dir = self.enter(path, Access::Write)?;
        self.inner
            .sync_file_system(path)
            .inspect_err(|error| dir.record_error(Access::Write, error))
    }

    fn create_dir(&self, path: &str) -> Result<(), DiskError> {
        self.finish(path, |disk| disk.create_dir(path))
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, DiskError> {
        self.watch_read(path, || self.inner.read(path))
    }

    fn read_block(&self, path: &str) -> Result<Bytes, DiskError> {
        self.watch_read(path, || self.inner.read_block(path))
    }

    fn read_range(&self, path: &str, offset: u32, len: u32) -> Result<Vec<u8>, DiskError> {
        self.watch_read(path, || self.inner.read_range(path, offset, len))
    }

    fn stat(&self, path: &str) -> Result<Option<DirEntry>, DiskError> {
        self.look(path, || self.inner.stat(path))
    }

    fn touch(&self, path: &str) -> Result<(), DiskError> {
        self.change(path, || self.inner.touch(path))
    }

    fn unlink(&self, path: &str) -> Result<(), DiskError> {
        self.change(path, || match self.inner.unlink(path) {
            // A read-only file system refuses before it looks for the file.
            Err(DiskError::Other(_)) if self.inner.stat(path) == Ok(None) => {
                Err(DiskError::NotFound)
            }
            unlinked => unlinked,
        })
    }

    fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError> {
        self.look(path, || self.inner.list(path))
    }

    fn scan(&self, path: &str, visit: &mut dyn FnMut(&str, u64)) -> Result<(), DiskError> {
        // A large folder takes long on a sound disk, so each entry counts as an answer.
        let dir = self.enter(path, Access::Read)?;
        let mut call = dir.begin_call(Access::Read);
        let scanned = self.inner.scan(path, &mut |name, position| {
            drop(std::mem::replace(&mut call, dir.begin_call(Access::Read)));
            visit(name, position);
        });
        scanned.inspect_err(|error| dir.record_error(Access::Read, error))
    }

    fn space(&self, path: &str) -> Result<Space, DiskError> {
        self.look(path, || self.inner.space(path))
    }

    fn count_spare_inodes(&self, path: &str) -> Result<u64, DiskError> {
        self.look(path, || self.inner.count_spare_inodes(path))
    }
}
