//! Believes a write that the kernel has refused for lack of space.
//!
//! The free space of a file system shows neither a btrfs quota nor a full disk in a pool. So after
//! a refusal, a directory takes no new data until a [`Trial`] succeeds. The measured free space
//! stays as it is, because with none the reserve would refuse deletions, and the trash would evict
//! its data.

use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use mews_base::{seed::Seed, time::Instant};

use super::disk::{Disk, DiskError};

/// The size of a trial on a real disk. A few bytes would fit where no upload does.
pub const TRIAL_BYTES: u64 = 16 << 20;

/// A trial is split into files, so that only a part of it is in memory. With more files, their
/// sync would be that of the whole file system, and wait for the writes of other programs.
const TRIAL_FILES: u64 = 4;

/// The time between two trials of a recent refusal.
pub const TRIAL_INTERVAL: Duration = Duration::from_secs(10);

/// Trials must fail for this long before the node purges deleted data. Another program may fill a
/// disk for a moment, and that must not cost the data of the undo.
pub const CONFIRMATION_TIME: Duration = Duration::from_mins(1);

/// A disk may stay full for good, and each trial wears it. So from this age of a refusal on, the
/// trials are [`LATE_TRIAL_INTERVAL`] apart.
const LATE_AGE: Duration = Duration::from_mins(10);

const LATE_TRIAL_INTERVAL: Duration = Duration::from_mins(1);

/// A write that finds out whether a directory has room again.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The bytes are random, because a file system may compress or deduplicate others.
    pub seed: Seed,
    pub bytes: u64,
}

impl Trial {
    /// Writes files into `folder`, and removes them again. They take no more than the free space
    /// that the file system reports above the reserve. A disk that is visibly full therefore
    /// passes, which ends the refusal, and its reported free space then keeps new data away.
    pub fn write(
        &self,
        disk: &dyn Disk,
        folder: &str,
        reserve: Option<u64>,
    ) -> Result<(), DiskError> {
        let bytes = self.bytes.min(disk.space(folder)?.usable_bytes(reserve));
        if bytes < TRIAL_FILES {
            return Ok(());
        }
        let paths = list_trial_files(folder);
        let mut seed = self.seed.clone();
        let mut contents = vec![0; usize::try_from(bytes / TRIAL_FILES).unwrap_or_default()];
        let created = paths.iter().try_for_each(|path| {
            for chunk in contents.chunks_mut(4096) {
                chunk.copy_from_slice(&seed.bytes::<4096>()[..chunk.len()]);
            }
            disk.create(path, &contents)
        });
        // NFS may refuse the bytes only at their sync.
        let written = created.and_then(|()| disk.sync(&paths));
        let removed = remove_trial_files(disk, folder);
        written.and(removed)
    }
}

/// The names end with a number, so a start wipes them from the folder `tmp` of a data directory.
fn list_trial_files(folder: &str) -> Vec<String> {
    (0..TRIAL_FILES).map(|number| format!("{folder}/room.{number}")).collect()
}

/// Removes the files of a trial, as far as they exist.
pub fn remove_trial_files(disk: &dyn Disk, folder: &str) -> Result<(), DiskError> {
    list_trial_files(folder).iter().try_for_each(|path| match disk.unlink(path) {
        Err(DiskError::NotFound) => Ok(()),
        unlinked => unlinked,
    })
}

/// Whether a directory has refused a write, and has passed no trial since.
#[derive(Debug)]
pub struct RefusalWatch {
    dir: String,
    refusal: Mutex<Option<Refusal>>,
    is_below_floor: AtomicBool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Refusal {
    first_trial_at: Option<Instant>,
    next_trial_at: Option<Instant>,
    confirmations: u64,
}

impl RefusalWatch {
    pub fn new(dir: &str) -> Self {
        Self { dir: dir.to_owned(), refusal: Mutex::default(), is_below_floor: false.into() }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Refusal>> {
        self.refusal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call after `ENOSPC` or `EDQUOT`.
    pub fn record_refusal(&self) {
        let mut refusal = self.lock();
        if refusal.is_none() {
            *refusal = Some(Refusal::default());
            drop(refusal);
            log::warn!(
                "the disk of {} has refused a write for lack of space, so it takes no new data for \
                 now. If `df` shows free space, look for a quota or a full disk in a pool",
                self.dir
            );
        }
    }

    pub fn is_refusing(&self) -> bool {
        self.lock().is_some()
    }

    /// Set while only the room for the cleanup after deletions is left, although the file system
    /// reports more than the [floor](super::disk::Space::reserve_floor) of the reserve.
    pub fn set_below_floor(&self, is_below: bool) {
        self.is_below_floor.store(is_below, Relaxed);
    }

    pub fn is_below_floor(&self) -> bool {
        self.is_below_floor.load(Relaxed)
    }

    /// The failed trials of the present refusal, apart from those in its [`CONFIRMATION_TIME`].
    /// `None` without a refusal.
    pub fn count_confirmations(&self) -> Option<u64> {
        self.lock().map(|refusal| refusal.confirmations)
    }

    /// Call about each second during a refusal, always from the same thread.
    pub fn run_trial_if_due(&self, now: Instant, trial: impl FnOnce() -> Result<(), DiskError>) {
        let Some(mut refusal) = *self.lock() else { return };
        if refusal.next_trial_at.is_some_and(|due| now < due) {
            return;
        }
        let first_trial_at = *refusal.first_trial_at.get_or_insert(now);
        let age = now.since(first_trial_at);
        let interval = if age < LATE_AGE { TRIAL_INTERVAL } else { LATE_TRIAL_INTERVAL }.as_secs();
        // Counted from the first trial, so that late calls do not add up.
        let next_age = Duration::from_secs((age.as_secs() / interval + 1) * interval);
        refusal.next_trial_at = Some(first_trial_at.after(next_age));
        let next = match trial() {
            Ok(()) => {
                log::info!("the disk of {} has passed a trial write", self.dir);
                None
            }
            Err(DiskError::NoSpace) => {
                refusal.confirmations += u64::from(age >= CONFIRMATION_TIME);
                Some(refusal)
            }
            Err(DiskError::Skipped(_)) => Some(refusal),
            // A broken disk is not full. The next write reports its fault, or is refused again.
            Err(error @ (DiskError::NotFound | DiskError::Other(_))) => {
                log::warn!("cannot make a trial write in {}: {error}", self.dir);
                None
            }
        };
        *self.lock() = next;
    }
}
