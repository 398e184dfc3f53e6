//! Keeps space and inodes on the metadata disk that no other program can take. They are freed once
//! the disk is full, so that the node still starts and deletes.

use std::{
    fs::{self, File},
    io,
    ops::Range,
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

/// The files that a refused write frees first. Deletions may use their room.
const DELETION_HALF: Range<u64> = BALLAST_FILES / 2..BALLAST_FILES;

/// The files whose room is for the cleanup after deletions. Only the cleanup frees blocks, so
/// deletions must not take its room.
const CLEANUP_HALF: Range<u64> = 0..BALLAST_FILES / 2;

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

    /// Frees the ballast if the files of a start may not fit. It writes a probe to find that out,
    /// because the file system may have a quota that it does not report. Call only if no other
    /// daemon uses the directory.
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
        if is_refused(&probed) {
            let _changing = self.lock();
            self.refusals.record_refusal();
            self.free();
        }
        self.free_if_disk_is_full();
    }

    /// Whether this many bytes fit beside a whole ballast, which it completes if necessary. Call
    /// only during a start, because the probe may fill the disk for a moment.
    pub(crate) fn probe_room(&self, bytes: u64) -> bool {
        let _changing = self.lock();
        if self.refusals.is_refusing() {
            return false;
        }
        // The probe is in the ballast's folder, so that the next start removes it after a crash.
        let probe = self.folder().join(PROBE_FILE);
        // The probe comes first, so that the ballast cannot take the last room of the start.
        let fits = disk::create_dirs(&self.folder())
            .and_then(|()| self.create_file(&probe, bytes))
            .and_then(|()| self.restore())
            .and_then(|()| self.has_half(DELETION_HALF));
        // btrfs frees the space only at its next commit.
        let removed = disk::if_found(fs::remove_file(&probe))
            .and_then(|_| system::try_sync_file_system(&self.meta));
        removed.and(fits).unwrap_or_else(|error| {
            log::info!("cannot allocate {bytes} bytes in {}: {error}", self.meta.display());
            false
        })
    }

    /// The further bytes that must be free before the ballast is whole again.
    pub(crate) fn count_missing_bytes(&self) -> io::Result<u64> {
        if self.has_half(DELETION_HALF)? {
            return Ok(0);
        }
        let (space, _) = (self.read_room)(&self.meta)?;
        // The ballast is restored only if it fits in addition to the reserve. During a refusal, the
        // limit is hidden, and the reported space has room for the reserve already.
        let reserve = if self.refusals.is_refusing() { 0 } else { space.reserved_bytes(None) };
        Ok(reserve + count_ballast_bytes(space))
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
        self.refusals.run_trial_if_due(now, || {
            // The trial may take the room of a write of the database. That write then waits for
            // this lock, and is repeated after the trial.
            let changing = self.lock();
            // A trial would compete with the waiting write, which has just been refused anyway.
            if self.is_waiting() {
                return Err(DiskError::NoSpace);
            }
            self.restore().map_err(disk::to_disk_error)?;
            // If the ballast is still incomplete, the file system itself reports the shortage. The
            // reserve then limits writes, so this directory needs no trial.
            let is_whole = || self.has_half(DELETION_HALF).map_err(disk::to_disk_error);
            let was_whole = is_whole()?;
            if was_whole {
                trial.write(&StdDisk::new(&self.meta), plan::BALLAST_DIR, None)?;
            }
            // A data directory may hang, and the writes of the database must not hang with it.
            drop(changing);
            try_others()?;
            if was_whole && !is_whole()? {
                return Err(DiskError::NoSpace);
            }
            Ok(())
        });
    }

    /// Asks the reserve again after a refusal, because another program may have taken it since the
    /// last check.
    pub(crate) fn retry_if_refused<E>(&self, admit: impl Fn() -> Result<(), E>) -> Result<(), E> {
        admit().or_else(|_| {
            self.free_if_disk_is_full();
            admit()
        })
    }

    /// Repeats a write that finds the disk full: without the ballast, and then until there is
    /// space. Not for syncs: a second one may succeed although the data is lost.
    pub(crate) fn retry_while_full(
        &self,
        mut write: impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut written = write();
        while is_refused(&written) {
            written = self.retry_with_freed_room(&mut write);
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

    /// Whether all files of a half exist. Its last file tells that, because it is created last and
    /// removed first.
    fn has_half(&self, half: Range<u64>) -> io::Result<bool> {
        self.folder().join((half.end - 1).to_string()).try_exists()
    }

    /// Frees only as much of the ballast as a refused write needs.
    fn retry_with_freed_room(&self, mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        let _changing = self.lock();
        // Record the refusal before freeing anything, so that no new data takes the freed room.
        self.refusals.record_refusal();
        // Try once more before freeing anything, because a trial may have ended meanwhile, or
        // another write may have freed a half.
        let mut written = write();
        if is_refused(&written) && self.has_half(DELETION_HALF)? {
            log::warn!(
                "the disk of {} is full; freeing half of this folder, so that deletions work",
                self.folder().display()
            );
            if let Err(error) = self.remove_half(DELETION_HALF) {
                log::warn!("cannot free the ballast in {}: {error}", self.meta.display());
            }
            written = write();
        }
        if is_refused(&written) && mews_local::may_exist(self.folder()) {
            // Deletions must not use the cleanup's half, which is freed next. If the file system
            // reports the shortage, the reserve stops them by itself. Otherwise, it is told to.
            let is_hidden = (self.read_room)(&self.meta).is_ok_and(has_plenty_of_room);
            if is_hidden && self.has_half(CLEANUP_HALF)? {
                log::error!(
                    "the disk of {} has no room for more deletions, until earlier ones free space. \
                     Raise its quota, or delete files of other programs there",
                    self.meta.display()
                );
                self.refusals.set_below_floor(true);
            }
            self.free();
            written = write();
        }
        written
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
                "the disk of {} is full; freeing the spare space in this folder",
                folder.display()
            ),
            Err(error) => log::warn!("cannot free the ballast in {}: {error}", self.meta.display()),
        }
    }

    /// Completes the ballast, if the file system reports plenty of room. Call with the lock.
    fn restore(&self) -> io::Result<()> {
        let (space, inodes) = (self.read_room)(&self.meta)?;
        if !has_plenty_of_room((space, inodes)) {
            // The shortage is no longer hidden, so the reserve can decide by the reported space
            // whether deletions fit.
            self.refusals.set_below_floor(false);
            return Ok(());
        }
        self.restore_half(CLEANUP_HALF, space)?;
        self.refusals.set_below_floor(false);
        self.restore_half(DELETION_HALF, space)
    }

    fn restore_half(&self, half: Range<u64>, space: Space) -> io::Result<()> {
        if self.has_half(half.clone())? {
            return Ok(());
        }
        let folder = self.folder();
        disk::create_dirs(&folder)?;
        let len = count_ballast_bytes(space) / BALLAST_FILES;
        let create = |number: u64| self.create_file(&folder.join(number.to_string()), len);
        let created = half.clone().try_for_each(create);
        if created.is_err() {
            // Remove the files again, because an incomplete half would keep the last room of the
            // disk from the database.
            self.remove_half(half)?;
        }
        created
    }

    fn remove_half(&self, half: Range<u64>) -> io::Result<()> {
        half.rev().try_for_each(|number| {
            disk::if_found(fs::remove_file(self.folder().join(number.to_string()))).map(drop)
        })
    }

    fn create_file(&self, path: &Path, len: u64) -> io::Result<()> {
        (self.preallocate)(&File::create(path)?, len.max(1))
    }
}

fn is_refused(written: &io::Result<()>) -> bool {
    written.as_ref().is_err_and(disk::is_full)
}

/// Deletions then have as much room as they must leave.
fn count_ballast_bytes(space: Space) -> u64 {
    2 * space.reserve_floor(None)
}

/// Whether the file system reports enough space and inodes for a ballast.
fn has_plenty_of_room((space, inodes): (Space, u64)) -> bool {
    space.usable_bytes(None) > count_ballast_bytes(space) && inodes > 4 * BALLAST_FILES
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
        GRANTED.set(3 << 20);
        ballast.adjust();
        assert_eq!((count_files(&ballast), ballast.refusals.is_refusing()), (0, true));
        let trial = Trial { seed: Seed::new([1; 32]), bytes: 4096 };
        for (second, granted, others, files, is_refusing) in [
            (0, 7 << 20, Ok(()), BALLAST_FILES / 2, true),
            (10, 4 << 20, Err(DiskError::NoSpace), BALLAST_FILES, true),
            (20, 0, Ok(()), BALLAST_FILES, false),
        ] {
            GRANTED.set(granted);
            let now = Instant(0).after(Duration::from_secs(second));
            ballast.run_trial_if_due(now, &trial, || others);
            let found = (count_files(&ballast), ballast.refusals.is_refusing());
            assert_eq!(found, (files, is_refusing), "second {second}");
        }
    }

    /// Makes a write that fits only beside at most `files` files of the ballast.
    fn write_beside(ballast: &Ballast, files: u64) {
        let write = || -> io::Result<()> {
            let fits = count_files(ballast) <= files;
            if fits { Ok(()) } else { Err(io::ErrorKind::QuotaExceeded.into()) }
        };
        ballast.retry_while_full(write).unwrap();
    }

    #[test]
    fn deletions_stop_from_the_loss_of_the_second_half_until_its_return() {
        let meta = tempfile::tempdir().unwrap();
        let ballast = create_ballast(meta.path());
        let read_state = || (count_files(&ballast), ballast.refusals.is_below_floor());
        ballast.adjust();
        write_beside(&ballast, BALLAST_FILES - 1);
        assert_eq!(read_state(), (BALLAST_FILES / 2, false));
        write_beside(&ballast, 0);
        assert_eq!(read_state(), (0, true));
        let trial = Trial { seed: Seed::new([1; 32]), bytes: 4096 };
        for (second, granted, expected) in
            [(0, 3 << 20, (0, true)), (10, 5 << 20, (BALLAST_FILES / 2, false))]
        {
            GRANTED.set(granted);
            ballast
                .run_trial_if_due(Instant(0).after(Duration::from_secs(second)), &trial, || Ok(()));
            assert_eq!(read_state(), expected, "second {second}");
            assert!(ballast.refusals.is_refusing());
        }
    }

    #[test]
    fn reported_space_alone_stops_deletions_on_a_plainly_full_disk() {
        let meta = tempfile::tempdir().unwrap();
        let ballast = create_ballast(meta.path());
        ballast.adjust();
        REPORTED.set((0, 1000));
        write_beside(&ballast, 0);
        assert!(!ballast.refusals.is_below_floor());
        ballast.refusals.set_below_floor(true);
        let trial = Trial { seed: Seed::new([1; 32]), bytes: 4096 };
        ballast.run_trial_if_due(Instant(0), &trial, || Ok(()));
        assert!(!ballast.refusals.is_below_floor(), "no half would ever return");
    }

    #[test]
    fn write_refused_only_for_a_moment_frees_nothing() {
        let meta = tempfile::tempdir().unwrap();
        let ballast = create_ballast(meta.path());
        ballast.adjust();
        let mut refusal = Some(io::Error::from(io::ErrorKind::QuotaExceeded));
        ballast.retry_while_full(|| refusal.take().map_or(Ok(()), Err)).unwrap();
        assert_eq!(count_files(&ballast), BALLAST_FILES);
    }

    #[test]
    fn write_frees_the_ballast_during_the_trial_of_a_data_directory_and_fails_the_trial() {
        let meta = tempfile::tempdir().unwrap();
        let ballast = create_ballast(meta.path());
        ballast.refusals.record_refusal();
        let trial = Trial { seed: Seed::new([1; 32]), bytes: 4096 };
        ballast.run_trial_if_due(Instant(0), &trial, || {
            assert!(ballast.changing.try_lock().is_ok(), "the write would wait for this trial");
            write_beside(&ballast, BALLAST_FILES - 1);
            Ok(())
        });
        let found = (count_files(&ballast), ballast.refusals.is_refusing());
        assert_eq!(found, (BALLAST_FILES / 2, true));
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
    fn probe_passes_only_beside_a_whole_ballast() {
        for (reported_mib, granted_mib, fits, files) in [
            (40, 28, true, BALLAST_FILES),
            (40, 27, false, BALLAST_FILES / 2),
            (40, 19, false, 0),
            (9, 28, false, 0),
        ] {
            let meta = tempfile::tempdir().unwrap();
            let ballast = create_ballast(meta.path());
            REPORTED.set((reported_mib << 20, 1000));
            GRANTED.set(granted_mib << 20);
            let found = (ballast.probe_room(20 << 20), count_files(&ballast));
            assert_eq!(found, (fits, files), "{granted_mib} of {reported_mib} MiB");
        }
    }

    #[test]
    fn probe_gets_no_room_from_a_ballast_that_the_start_has_freed() {
        let meta = tempfile::tempdir().unwrap();
        let ballast = create_ballast(meta.path());
        ballast.adjust();
        GRANTED.set(0);
        ballast.make_room_for_start();
        GRANTED.set(9 << 20);
        assert!(!ballast.probe_room(1 << 20));
        assert_eq!(count_files(&ballast), 0);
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
