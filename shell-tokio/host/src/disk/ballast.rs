//! Keeps space and inodes on the metadata disk that no other program can take. They are freed once the disk is full, so
//! that the node still starts and deletes.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use mews_core::{block::disk::Space, daemon::plan};

use crate::{disk, system};

/// More than the files that a start creates.
const BALLAST_FILES: u64 = 16;

/// The pause between the attempts of a write that waits for space.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Held while the folder changes, so that a thread finds the space that another one is freeing.
static CHANGING: Mutex<()> = Mutex::new(());

/// Measures the space and the free inodes of a directory.
type ReadRoom = fn(&Path) -> io::Result<(Space, u64)>;

/// Makes room for the writes of the database and its journal.
#[derive(Debug)]
pub struct Ballast {
    meta: PathBuf,
    read_room: ReadRoom,
    may_wait: AtomicBool,
    is_waiting: AtomicBool,
}

impl Ballast {
    pub(crate) fn new(meta: &Path) -> Self {
        Self { meta: meta.to_owned(), read_room, may_wait: false.into(), is_waiting: false.into() }
    }

    /// Writes wait for space only while the node serves. A start or a stop fails instead.
    pub(crate) fn allow_waiting(&self, may_wait: bool) {
        self.may_wait.store(may_wait, Relaxed);
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting.load(Relaxed)
    }

    pub(crate) fn adjust(&self) {
        adjust_ballast_by(&self.meta, self.read_room);
    }

    /// Asks the reserve again after a refusal, because another program may have taken it since the last check.
    pub(crate) fn retry_if_refused<E>(&self, admit: impl Fn() -> Result<(), E>) -> Result<(), E> {
        admit().or_else(|_| {
            self.adjust();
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
            self.free();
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

    fn free(&self) {
        let _changing = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = free_ballast(&self.meta.join(plan::BALLAST_DIR)) {
            log::warn!("cannot free the ballast in {}: {error}", self.meta.display());
        }
    }
}

fn free_ballast(dir: &Path) -> io::Result<()> {
    if disk::if_found(fs::remove_dir_all(dir))?.is_some() {
        log::warn!(
            "the disk of {} is full; freeing this folder, so that deletions work",
            dir.display()
        );
    }
    Ok(())
}

/// Frees the ballast if the disk is full, and restores it once there is plenty of room.
pub(crate) fn adjust_ballast(meta: &Path) {
    adjust_ballast_by(meta, read_room);
}

fn adjust_ballast_by(meta: &Path, read_room: ReadRoom) {
    let _changing = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
    let adjust = |(space, inodes)| adjust_ballast_to(&meta.join(plan::BALLAST_DIR), space, inodes);
    if let Err(error) = read_room(meta).and_then(adjust) {
        log::debug!("cannot adjust the ballast in {}: {error}", meta.display());
    }
}

fn read_room(meta: &Path) -> io::Result<(Space, u64)> {
    let (space, stat) = disk::read_space(meta)?;
    Ok((space, if stat.f_files == 0 { u64::MAX } else { stat.f_favail }))
}

fn adjust_ballast_to(dir: &Path, space: Space, inodes: u64) -> io::Result<()> {
    // Deletions then have as much room as they must leave.
    let size = 2 * space.reserve_floor(None);
    let last_file = dir.join((BALLAST_FILES - 1).to_string());
    if space.available < space.reserve_floor(None) || inodes < BALLAST_FILES / 2 {
        free_ballast(dir)?;
    } else if !last_file.try_exists()?
        && space.usable_bytes(None) > size
        && inodes > 4 * BALLAST_FILES
    {
        disk::create_dirs(dir)?;
        for number in 0..BALLAST_FILES {
            let file = File::create(dir.join(number.to_string()))?;
            system::preallocate_file(&file, (size / BALLAST_FILES).max(1))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let dir = meta.path().join(plan::BALLAST_DIR);
        for (available, inodes, expected) in [
            (40 << 20, 1000, BALLAST_FILES),
            (5 << 20, 20, BALLAST_FILES),
            (0, 1000, 0),
            (9 << 20, 1000, 0),
            (40 << 20, 1000, BALLAST_FILES),
            (40 << 20, 0, 0),
            (40 << 20, BALLAST_FILES + 1, 0),
        ] {
            adjust_ballast_to(&dir, Space { total: 64 << 20, available }, inodes).unwrap();
            let files = fs::read_dir(&dir).map_or(0, Iterator::count);
            assert_eq!(files as u64, expected, "{available} bytes, {inodes} inodes");
        }
    }
}
