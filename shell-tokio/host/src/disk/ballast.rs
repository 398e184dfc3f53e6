//! Keeps space and inodes on the metadata disk that no other program can take. They are freed once the disk is full, so
//! that the node still starts and deletes.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use mews_core::{
    block::{
        disk::{DiskError, Space},
        refusal::{RefusalWatch, Trial, remove_trial_files},
    },
    daemon::plan,
    time::Instant,
};

use crate::{
    disk::{self, StdDisk},
    system,
};

/// More than the files that a start creates.
const BALLAST_FILES: u64 = 16;

/// The pause between the attempts of a write that waits for space.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The file in the ballast's folder with which a start looks for room.
const PROBE_FILE: &str = "probe";

/// Measures the space and the free inodes of a directory.
type ReadRoom = fn(&Path) -> io::Result<(Space, u64)>;

/// Gives a file this many bytes of the disk.
type Preallocate = fn(&File, u64) -> io::Result<()>;

/// Makes room for the writes of the database and its journal.
#[derive(Debug)]
pub struct Ballast {
    meta: PathBuf,
    read_room: ReadRoom,
    preallocate: Preallocate,
    /// Held while the folder changes, so that a thread finds the space that another one is freeing.
    changing: Mutex<()>,
    pub(crate) refusals: Arc<RefusalWatch>,
    may_wait: AtomicBool,
    is_waiting: AtomicBool,
}

impl Ballast {
    pub(crate) fn new(meta: &Path) -> Self {
        Self {
            meta: meta.to_owned(),
            read_room,
            preallocate: system::preallocate_file,
            changing: Mutex::default(),
            refusals: Arc::new(RefusalWatch::new(&meta.to_string_lossy())),
            may_wait: false.into(),
            is_waiting: false.into(),
        }
    }

    /// Writes wait for space only while the node serves. A start or a stop fails instead.
    pub(crate) fn allow_waiting(&self, may_wait: bool) {
        self.may_wait.store(may_wait, Relaxed);
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting.load(Relaxed)
    }

    /// Frees the ballast if the files of a start may not fit. Only a write shows a quota that the
    /// file system does not report.
    pub(crate) fn make_room_for_start(&self) {
        if !mews_local::may_exist(self.folder()) {
            return;
        }
        if let Err(error) = remove_trial_files(&StdDisk::new(&self.meta), plan::BALLAST_DIR) {
            log::warn!("cannot clean up {}: {error}", self.folder().display());
        }
        let probe = self.folder().join(PROBE_FILE);
        let probed = (self.read_room)(&self.meta).and_then(|(space, _)| {
            let created = self.create_file(&probe, space.reserve_floor(None));
            created.and(fs::remove_file(&probe))
        });
        if probed.as_ref().is_err_and(disk::is_full) {
            self.free_after_refusal();
        }
        self.free_if_disk_is_full();
    }

    /// Frees the ballast if the disk is full, and restores it once there is plenty of room. During
    /// a refusal, only a trial restores it.
    pub(crate) fn adjust(&self) {
        self.free_if_disk_is_full();
        let _changing = self.lock();
        if self.refusals.is_refusing() {
            return;
        }
        match self.restore() {
            Ok(()) => {}
            Err(error) if disk::is_full(&error) => self.refusals.record_refusal(),
            Err(error) => log::debug!("cannot restore {}: {error}", self.folder().display()),
        }
    }

    /// Ends a refusal once the ballast is whole, the trial fits beside it, and `try_others` passes.
    pub(crate) fn run_trial_if_due(
        &self,
        now: Instant,
        trial: &Trial,
        try_others: impl FnOnce() -> Result<(), DiskError>,
    ) {
        // A write of the database that the trial crowds out waits here, and is then repeated.
        let _changing = self.lock();
        self.refusals.run_trial_if_due(now, || {
            // A trial would compete with the waiting write, which has just been refused anyway.
            if self.is_waiting() {
                return Err(DiskError::NoSpace);
            }
            self.restore().map_err(disk::to_disk_error)?;
            // Without a ballast, the reported space is short already, and decides by itself.
            if self.is_whole().map_err(disk::to_disk_error)? {
                trial.write(&StdDisk::new(&self.meta), plan::BALLAST_DIR, None)?;
            }
            try_others()
        });
    }

    /// Asks the reserve again after a refusal, because another program may have taken it since the last check.
    pub(crate) fn retry_if_refused<E>(&self, admit: impl Fn() -> Result<(), E>) -> Result<(), E> {
        admit().or_else(|_| {
            self.free_if_disk_is_full();
            admit()
        })
    }

    /// Repeats a write that finds the disk full: without the ballast, and then until there is space. Not for syncs: a second
    /// one may succeed although the data is lost.
    pub(crate) fn retry_while_full(
        &self,
        mut write: impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        let is_refused = |written: &io::Result<()>| written.as_ref().is_err_and(disk::is_full);
        let mut written = write();
        while is_refused(&written) {
            self.free_after_refusal();
            written = write();
            if !is_refused(&written) || !self.may_wait.load(Relaxed) {
                break;
            }
            if !self.is_waiting.swap(true, Relaxed) {
                log::error!(
                    "the disk of {} is completely full, so this node only serves reads. Delete \
                     files of other programs there",
                    self.meta.display()
                );
            }
            thread::sleep(RETRY_INTERVAL);
        }
        if self.is_waiting.swap(false, Relaxed) && written.is_ok() {
            log::info!("the disk of {} takes writes again", self.meta.display());
        }
        written
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn folder(&self) -> PathBuf {
        self.meta.join(plan::BALLAST_DIR)
    }

    fn is_whole(&self) -> io::Result<bool> {
        self.folder().join((BALLAST_FILES - 1).to_string()).try_exists()
    }

    fn free_after_refusal(&self) {
        let _changing = self.lock();
        // First, so that no new data takes the freed room.
        self.refusals.record_refusal();
        self.free();
    }

    /// Takes the lock only on a full disk, because each refused upload calls this during a trial.
    fn free_if_disk_is_full(&self) {
        match (self.read_room)(&self.meta) {
            Ok((space, inodes)) => {
                if space.available < space.reserve_floor(None) || inodes < BALLAST_FILES / 2 {
                    let _changing = self.lock();
                    self.free();
                }
            }
            Err(error) => log::debug!("cannot measure {}: {error}", self.meta.display()),
        }
    }

    /// Call with the lock.
    fn free(&self) {
        let folder = self.folder();
        match disk::if_found(fs::remove_dir_all(&folder)) {
            Ok(None) => {}
            Ok(Some(())) => log::warn!(
                "the disk of {} is full; freeing this folder, so that deletions work",
                folder.display()
            ),
            Err(error) => log::warn!("cannot free the ballast in {}: {error}", self.meta.display()),
        }
    }

    /// Completes the ballast, if the file system reports plenty of room. Call with the lock.
    fn restore(&self) -> io::Result<()> {
        let (space, inodes) = (self.read_room)(&self.meta)?;
        // Deletions then have as much room as they must leave.
        let size = 2 * space.reserve_floor(None);
        if self.is_whole()? || space.usable_bytes(None) <= size || inodes <= 4 * BALLAST_FILES {
            return Ok(());
        }
        let folder = self.folder();
        disk::create_dirs(&folder)?;
        let created = (0..BALLAST_FILES).try_for_each(|number| {
            self.create_file(&folder.join(number.to_string()), size / BALLAST_FILES)
        });
        if created.is_err() {
            // A part of the ballast would keep the last room of the disk from the deletions.
            fs::remove_dir_all(&folder)?;
        }
        created
    }

    fn create_file(&self, path: &Path, len: u64) -> io::Result<()> {
        (self.preallocate)(&File::create(path)?, len.max(1))
    }
}

fn read_room(meta: &Path) -> io::Result<(Space, u64)> {
    let (space, stat) = disk::read_space(meta)?;
    Ok((space, if stat.f_files == 0 { u64::MAX } else { stat.f_favail }))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use mews_core::seed::Seed;

    use super::*;

    thread_local! {
        /// The free bytes and inodes that the disk of [`create_ballast`] reports.
        static REPORTED: Cell<(u64, u64)> = const { Cell::new((40 << 20, 1000)) };
        /// The bytes that it really grants.
        static GRANTED: Cell<u64> = const { Cell::new(u64::MAX) };
    }

    /// A ballast of 8 MiB, on a disk of 64 MiB.
    fn create_ballast(meta: &Path) -> Ballast {
        let read_room: ReadRoom = |_| {
            let (available, inodes) = REPORTED.get();
            Ok((Space { total: 64 << 20, available }, inodes))
        };
        let preallocate: Preallocate = |_, len| {
            GRANTED.set(GRANTED.get().checked_sub(len).ok_or(io::ErrorKind::QuotaExceeded)?);
            Ok(())
        };
        Ballast { read_room, preallocate, ..Ballast::new(meta) }
    }

    fn count_files(ballast: &Ballast) -> u64 {
        fs::read_dir(ballast.folder()).map_or(0, Iterator::count) as u64
    }

    #[test]
    fn refusal_lasts_until_the_ballast_is_whole_and_the_trials_pass() {
        let meta = tempfile::tempdir().unwrap();
        let ballast = create_ballast(meta.path());
        GRANTED.set(7 << 20);
        ballast.adjust();
        assert_eq!((count_files(&ballast), ballast.refusals.is_refusing()), (0, true));
        let trial = Trial { seed: Seed::new([1; 32]), bytes: 4096 };
        for (second, granted, others, files, is_refusing) in [
            (0, 7 << 20, Ok(()), 0, true),
            (10, 8 << 20, Err(DiskError::NoSpace), BALLAST_FILES, true),
            (20, 0, Ok(()), BALLAST_FILES, false),
        ] {
            GRANTED.set(granted);
            let now = Instant(0).after(Duration::from_secs(second));
            ballast.run_trial_if_due(now, &trial, || others);
            let found = (count_files(&ballast), ballast.refusals.is_refusing());
            assert_eq!(found, (files, is_refusing), "second {second}");
        }
    }

    #[test]
    fn start_frees_the_ballast_under_a_quota_that_is_used_up() {
        let meta = tempfile::tempdir().unwrap();
        let ballast = create_ballast(meta.path());
        ballast.adjust();
        ballast.make_room_for_start();
        assert_eq!(count_files(&ballast), BALLAST_FILES);
        GRANTED.set(1 << 20);
        ballast.make_room_for_start();
        assert_eq!((count_files(&ballast), ballast.refusals.is_refusing()), (0, true));
    }

    #[test]
    fn a_refused_write_frees_the_ballast_and_then_waits() {
        let meta = tempfile::tempdir().unwrap();
        let ballast = Ballast::new(meta.path());
        let dir = meta.path().join(plan::BALLAST_DIR);
        let write = |is_full| if is_full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) };
        fs::create_dir(&dir).unwrap();
        assert!(
            ballast.retry_while_full(|| Err(io::Error::other("broken"))).is_err() && dir.exists()
        );
        ballast.retry_while_full(|| write(dir.exists())).unwrap();
        assert!(ballast.refusals.is_refusing(), "uploads do not get its room");
        assert!(ballast.retry_while_full(|| write(true)).is_err());
        ballast.allow_waiting(true);
        ballast.retry_while_full(|| write(!ballast.is_waiting())).unwrap();
        assert!(!ballast.is_waiting());
    }

    #[test]
    fn a_refused_deletion_is_retried_without_the_ballast() {
        let meta = tempfile::tempdir().unwrap();
        let dir = meta.path().join(plan::BALLAST_DIR);
        fs::create_dir(&dir).unwrap();
        let admit = || if dir.exists() { Err("full") } else { Ok(()) };
        let ballast = |read_room: ReadRoom| Ballast { read_room, ..Ballast::new(meta.path()) };
        let in_reserve = ballast(|_| Ok((Space { total: 64 << 20, available: 5 << 20 }, 1000)));
        assert_eq!(in_reserve.retry_if_refused(admit), Err("full"), "uploads do not get it");
        let filled = ballast(|_| Ok((Space { total: 64 << 20, available: 0 }, 1000)));
        assert_eq!(filled.retry_if_refused(admit), Ok(()));
    }

    #[test]
    fn the_ballast_is_freed_without_space_or_inodes_and_returns_with_both() {
        let meta = tempfile::tempdir().unwrap();
        let ballast = create_ballast(meta.path());
        for (available, inodes, expected) in [
            (40 << 20, 1000, BALLAST_FILES),
            (5 << 20, 20, BALLAST_FILES),
            (0, 1000, 0),
            (9 << 20, 1000, 0),
            (40 << 20, 1000, BALLAST_FILES),
            (40 << 20, 0, 0),
            (40 << 20, BALLAST_FILES + 1, 0),
        ] {
            REPORTED.set((available, inodes));
            ballast.adjust();
            assert_eq!(count_files(&ballast), expected, "{available} bytes, {inodes} inodes");
        }
    }
}
