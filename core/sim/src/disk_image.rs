//! The disk under the metadata database and its journal. It has 512-byte sectors, and loses or
//! tears writes that were not synced. Damage lies over the sound bytes, so that the checkers can
//! still read those.

use std::{
    collections::BTreeMap,
    fmt, io,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use mews_core::seed::Seed;
use redb::{BackendError, StorageBackend};

/// The unit of atomic writes.
const SECTOR_SIZE: usize = 512;

type Sector = [u8; SECTOR_SIZE];

/// The size of redb's pages. Larger ones consist of several.
const PAGE_SIZE: usize = 4096;

const EIO: i32 = 5;

/// Damage to a page of the database. It lasts until the page is written again, when a real disk
/// takes a spare sector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageDamage {
    Zeroed,
    /// Reads fail with EIO.
    Unreadable,
    /// A bit of the byte at this offset in the file.
    Flipped {
        offset: usize,
    },
}

impl PageDamage {
    /// The damaged bytes of the file.
    fn find_range(self, page: usize) -> Range<usize> {
        match self {
            Self::Zeroed | Self::Unreadable => page..page + PAGE_SIZE,
            Self::Flipped { offset } => offset..offset + 1,
        }
    }
}

/// A disk with the database and its journal. Outlives the processes that have them open.
#[derive(Clone, Default)]
pub struct DiskImage(Arc<Mutex<DiskState>>);

#[derive(Default)]
struct DiskState {
    database: SimFile,
    journal: SimFile,
    /// The number of crashes. A process of an earlier epoch has lost access to the files.
    epoch: u64,
    steps: u64,
    stop_at: Option<u64>,
    /// There is no room for a further file. The database can grow into the space that a daemon
    /// keeps for it.
    is_full: bool,
    /// A planted fault: syncs do nothing.
    ignores_syncs: bool,
    /// Each with its offset.
    bad_pages: Vec<(usize, PageDamage)>,
    /// Every call fails with EIO.
    is_failing: bool,
    /// Whether it has had bad pages, or has been failing.
    has_failed: bool,
    /// The offsets of the latest reads, if they are recorded.
    reads: Option<Vec<usize>>,
}

#[derive(Clone, Default)]
struct SimFile {
    /// The contents as a running process reads them.
    current: Vec<u8>,
    /// The contents that are certain to survive a power failure.
    durable: Vec<u8>,
    /// All writes to each sector since the last sync, oldest first. Any of them may have reached
    /// the disk.
    unsynced: BTreeMap<usize, Vec<Sector>>,
}

impl SimFile {
    fn from_bytes(bytes: Vec<u8>) -> Self {
        Self { current: bytes.clone(), durable: bytes, unsynced: BTreeMap::new() }
    }

    fn crash(&mut self, seed: &mut Seed) {
        let mut left = std::mem::take(&mut self.durable);
        let grown = self.current.len();
        if left.len() != grown && seed.below(2) == 0 {
            left.resize(grown, 0);
        }
        // From "nearly no writes survive" to "nearly all do". Both ends find bugs that the middle
        // does not.
        let odds = [1, 4, 8, 12, 15];
        let odds = odds[usize::try_from(seed.below(5)).unwrap_or(0)];
        for (sector, versions) in std::mem::take(&mut self.unsynced) {
            let at = sector * SECTOR_SIZE;
            if seed.below(16) >= odds || at >= left.len() {
                continue;
            }
            // The last version is the likeliest, because the cache held it.
            let pick =
                if seed.below(4) == 0 { seed.below(versions.len() as u64) } else { u64::MAX };
            let pick = usize::try_from(pick).unwrap_or(usize::MAX).min(versions.len() - 1);
            let end = left.len().min(at + SECTOR_SIZE);
            left[at..end].copy_from_slice(&versions[pick][..end - at]);
        }
        self.current.clone_from(&left);
        self.durable = left;
    }

    fn sync(&mut self) {
        let Self { current, durable, unsynced } = self;
        durable.resize(current.len(), 0);
        for sector in std::mem::take(unsynced).into_keys() {
            let from = sector * SECTOR_SIZE;
            let to = current.len().min(from + SECTOR_SIZE);
            if from < to {
                durable[from..to].copy_from_slice(&current[from..to]);
            }
        }
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let Self { current, unsynced, .. } = self;
        let at = to_index(offset);
        let end = at + data.len();
        current.get_mut(at..end).ok_or(io::ErrorKind::UnexpectedEof)?.copy_from_slice(data);
        for sector in at / SECTOR_SIZE..end.div_ceil(SECTOR_SIZE) {
            let from = sector * SECTOR_SIZE;
            let to = current.len().min(from + SECTOR_SIZE);
            let mut version = [0; SECTOR_SIZE];
            version[..to - from].copy_from_slice(&current[from..to]);
            unsynced.entry(sector).or_default().push(version);
        }
        Ok(())
    }
}

impl DiskImage {
    fn lock(&self) -> MutexGuard<'_, DiskState> {
        // A simulation that panicked has failed anyway.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the database's file for a new process.
    pub fn open(&self) -> FileHandle {
        FileHandle { disk_image: self.clone(), epoch: self.lock().epoch, is_journal: false }
    }

    /// The journal, as a process reads it.
    pub fn journal(&self) -> Vec<u8> {
        self.lock().journal.current.clone()
    }

    /// Replaces the journal, atomically and durably, and opens it. No bytes are no journal.
    ///
    /// # Errors
    /// The power has failed.
    pub fn replace_journal(&self, bytes: Vec<u8>) -> io::Result<FileHandle> {
        let handle = FileHandle { is_journal: true, ..self.open() };
        handle.count_step()?.journal = SimFile::from_bytes(bytes);
        Ok(handle)
    }

    pub fn has_database(&self) -> bool {
        !self.lock().database.current.is_empty()
    }

    pub fn has_journal(&self) -> bool {
        !self.lock().journal.current.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.lock().is_full
    }

    pub fn set_full(&self, is_full: bool) {
        self.lock().is_full = is_full;
    }

    /// The number of requested operations that change the disk, including syncs.
    pub fn steps(&self) -> u64 {
        self.lock().steps
    }

    /// From this step on, operations do nothing until the next crash: the power fails in the middle
    /// of an operation.
    pub fn stop_at(&self, step: u64) {
        self.lock().stop_at = Some(step);
    }

    /// Whether the step given to [`DiskImage::stop_at`] has come.
    pub fn has_stopped(&self) -> bool {
        let state = self.lock();
        state.stop_at.is_some_and(|stop| state.steps > stop)
    }

    pub fn is_failing(&self) -> bool {
        self.lock().is_failing
    }

    pub fn set_failing(&self, is_failing: bool) {
        let mut state = self.lock();
        state.is_failing = is_failing;
        state.has_failed |= is_failing;
    }

    pub fn damage_page(&self, offset: usize, damage: PageDamage) {
        let mut state = self.lock();
        state.bad_pages.push((offset, damage));
        state.has_failed = true;
    }

    pub fn list_bad_pages(&self) -> Vec<(usize, PageDamage)> {
        self.lock().bad_pages.clone()
    }

    /// Whether a read may fail, or may have failed.
    pub fn has_failed(&self) -> bool {
        self.lock().has_failed
    }

    pub fn forget_damage(&self) {
        let mut state = self.lock();
        state.bad_pages.clear();
        state.has_failed = false;
    }

    /// The offset of these bytes in the database's file, from this one on.
    pub fn find_bytes(&self, from: usize, wanted: &[u8]) -> Option<usize> {
        let state = self.lock();
        let mut windows = state.database.current.get(from..)?.windows(wanted.len());
        windows.position(|bytes| bytes == wanted).map(|at| from + at)
    }

    /// Returns the offsets of the reads since the last call.
    pub fn record_reads(&self) -> Vec<usize> {
        self.lock().reads.replace(Vec::new()).unwrap_or_default()
    }

    /// Renames the database of another disk over this one's, which lies on other sectors. The
    /// journal stays.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn replace_database(&self, other: &Self) -> io::Result<()> {
        let handle = self.open();
        let mut state = handle.count_step()?;
        state.database = other.lock().database.clone();
        state.bad_pages.clear();
        Ok(())
    }

    /// Plants a fault: from now on, syncs do nothing.
    pub fn ignore_syncs(&self) {
        self.lock().ignores_syncs = true;
    }

    /// Kills the process, which loses its open files. The machine and its caches survive.
    pub fn kill(&self) {
        let mut state = self.lock();
        state.epoch += 1;
        state.stop_at = None;
    }

    /// A power failure. Each sector has its last synced contents, or one of the later writes.
    pub fn crash(&self, seed: &mut Seed) {
        self.kill();
        let mut state = self.lock();
        state.database.crash(seed);
        state.journal.crash(seed);
    }

    /// Another disk with the present contents of the files, as a process reads them, fully synced.
    #[must_use]
    pub fn copy(&self) -> Self {
        let state = self.lock();
        let database = &state.database.current;
        let journal = &state.journal.current;
        Self(Arc::new(Mutex::new(DiskState {
            database: SimFile::from_bytes(database.clone()),
            journal: SimFile::from_bytes(journal.clone()),
            ignores_syncs: state.ignores_syncs,
            bad_pages: state.bad_pages.clone(),
            ..DiskState::default()
        })))
    }

    #[must_use]
    pub fn copy_without_damage(&self) -> Self {
        let copy = self.copy();
        copy.forget_damage();
        copy
    }

    /// A fingerprint of the database's file, as a process reads it.
    pub fn fingerprint(&self) -> [u8; 32] {
        *blake3::hash(&self.lock().database.current).as_bytes()
    }
}

impl fmt::Debug for DiskImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DiskImage({} B)", self.lock().database.current.len())
    }
}

/// A file, as opened by a process.
#[derive(Debug)]
pub struct FileHandle {
    disk_image: DiskImage,
    epoch: u64,
    /// Whether it is the journal.
    is_journal: bool,
}

impl FileHandle {
    /// The state, unless the process is dead.
    fn lock_if_alive(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.disk_image.lock();
        if state.epoch == self.epoch {
            Ok(state)
        } else {
            Err(io::Error::other("the process is dead"))
        }
    }

    fn lock_if_working(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.lock_if_alive()?;
        if state.is_failing { Err(io::Error::from_raw_os_error(EIO)) } else { Ok(state) }
    }

    /// Counts a step that changes the disk. Fails from the step at which the power fails.
    fn count_step(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.lock_if_working()?;
        state.steps += 1;
        match state.stop_at {
            Some(stop) if state.steps > stop => Err(io::Error::other("the power has failed")),
            Some(_) | None => Ok(state),
        }
    }

    fn file<'s>(&self, state: &'s mut DiskState) -> &'s mut SimFile {
        if self.is_journal { &mut state.journal } else { &mut state.database }
    }
}

fn to_index(offset: u64) -> usize {
    usize::try_from(offset).expect("simulated files are small")
}

impl StorageBackend for FileHandle {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file(&mut *self.lock_if_alive()?).current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut state = self.lock_if_working()?;
        let at = to_index(offset);
        state.reads.iter_mut().for_each(|reads| reads.push(at));
        let current = &self.file(&mut state).current;
        let bytes =
            current.get(at..at + out.len()).ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(bytes);
        for (page, damage) in state.bad_pages.iter().filter(|_| !self.is_journal) {
            let hit = damage.find_range(*page);
            let hit = hit.start.max(at)..hit.end.min(at + out.len());
            if hit.is_empty() {
                continue;
            }
            match damage {
                PageDamage::Zeroed => out[hit.start - at..hit.end - at].fill(0),
                PageDamage::Unreadable => return Err(io::Error::from_raw_os_error(EIO).into()),
                PageDamage::Flipped { offset } => out[offset - at] ^= 0x10,
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.file(&mut *self.count_step()?).current.resize(to_index(len), 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut state = self.count_step()?;
        if !state.ignores_syncs {
            self.file(&mut state).sync();
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.count_step()?;
        if !self.is_journal {
            let written = to_index(offset)..to_index(offset) + data.len();
            state.bad_pages.retain(|(page, it)| !written.contains(&it.find_range(*page).start));
        }
        Ok(self.file(&mut state).write(offset, data)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_keeps_synced_writes_and_may_lose_or_tear_others() {
        let mut kept = 0;
        let mut lost = 0;
        let mut torn = 0;
        for n in 0..64 {
            let disk_image = DiskImage::default();
            let file = disk_image.open();
            file.set_len(4096).unwrap();
            file.write(0, &[1; 4096]).unwrap();
            file.sync_data().unwrap();
            file.write(0, &[2; 2048]).unwrap();
            disk_image.crash(&mut Seed::new([n; 32]));
            assert!(file.len().is_err(), "its process is dead");
            let mut bytes = [0; 4096];
            disk_image.open().read(0, &mut bytes).unwrap();
            assert_eq!(bytes[2048..], [1; 2048]);
            for sector in bytes[..2048].chunks(SECTOR_SIZE) {
                assert!(sector.iter().all(|byte| *byte == sector[0]), "a sector is whole");
            }
            match bytes[..2048].iter().filter(|byte| **byte == 2).count() {
                0 => lost += 1,
                2048 => kept += 1,
                _ => torn += 1,
            }
        }
        assert!(kept > 2 && lost > 2 && torn > 10, "{kept} kept, {lost} lost, {torn} torn");
    }

    #[test]
    fn damage_lasts_until_its_page_is_written() {
        let disk_image = DiskImage::default();
        let file = disk_image.open();
        file.set_len(3 * 4096).unwrap();
        file.write(0, &[1; 3 * 4096]).unwrap();
        disk_image.damage_page(0, PageDamage::Flipped { offset: 4095 });
        disk_image.damage_page(4096, PageDamage::Zeroed);
        disk_image.damage_page(8192, PageDamage::Unreadable);
        let mut bytes = [0; 3];
        file.read(4094, &mut bytes).unwrap();
        assert_eq!(bytes, [1, 0x11, 0]);
        assert!(file.read(8190, &mut bytes).is_err());
        disk_image.copy_without_damage().open().read(8190, &mut bytes).unwrap();
        assert_eq!(bytes, [1; 3]);
        file.write(8192, &[2; 4096]).unwrap();
        file.read(8190, &mut bytes).unwrap();
        assert_eq!(bytes, [0, 0, 2]);
    }

    #[test]
    fn process_kill_keeps_unsynced_writes() {
        let disk_image = DiskImage::default();
        let file = disk_image.open();
        file.set_len(3).unwrap();
        file.write(0, b"abc").unwrap();
        disk_image.kill();
        assert!(file.write(0, b"xyz").is_err());
        let mut bytes = [0; 3];
        disk_image.open().read(0, &mut bytes).unwrap();
        assert_eq!(&bytes, b"abc");
    }

    #[test]
    fn operations_fail_from_the_stop_step_on() {
        let disk_image = DiskImage::default();
        let file = disk_image.open();
        disk_image.stop_at(2);
        file.set_len(1024).unwrap();
        file.write(0, &[1]).unwrap();
        assert!(!disk_image.has_stopped());
        assert!(file.sync_data().is_err());
        assert!(disk_image.has_stopped());
    }
}
