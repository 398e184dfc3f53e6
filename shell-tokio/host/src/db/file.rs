//! The file of the database, and whether its reads wait for the disk.

use std::{
    fs::File, io, ops::Bound, os::unix::fs::MetadataExt, path::Path, sync::Arc, time::Instant,
};

use mews_core::daemon::page_misses::PageMisses;
use redb::{BackendError, StorageBackend, backends::FileBackend};

use crate::{db::backlog::WriteBacklog, disk::ballast::Ballast, mutex::Mutex, system};

/// [`PageMisses`], shared by all threads that read the database.
#[derive(Debug, Default)]
pub struct PageCacheMisses(Mutex<PageMisses>);

impl PageCacheMisses {
    /// Whether the next read of an object may wait too long for a worker thread. Counts that read.
    pub fn are_costly(&self) -> bool {
        !self.0.lock().admit_inline_read()
    }

    fn measure_miss<T>(&self, read: impl FnOnce() -> T) -> T {
        self.0.lock().begin_miss();
        let began = Instant::now();
        let result = read();
        let took = began.elapsed();
        self.0.lock().end_miss(took);
        result
    }
}

/// The bytes that a file has on the disk. redb doubles the length of its file, and leaves a hole
/// there.
pub(crate) fn measure_allocated(file: &Path) -> io::Result<u64> {
    /// The unit of `st_blocks`, on every file system.
    const BLOCK: u64 = 512;
    Ok(file.metadata()?.blocks() * BLOCK)
}

/// redb's own backend, which also records [`PageCacheMisses`], and outlasts a full disk.
#[derive(Debug)]
pub struct DatabaseFile {
    backend: FileBackend,
    file: File,
    misses: Arc<PageCacheMisses>,
    ballast: Arc<Ballast>,
    backlog: WriteBacklog,
}

impl DatabaseFile {
    pub fn new(
        file: File,
        misses: Arc<PageCacheMisses>,
        ballast: Arc<Ballast>,
    ) -> io::Result<Self> {
        Ok(Self {
            backend: FileBackend::new(file.try_clone()?),
            file,
            misses,
            ballast,
            backlog: WriteBacklog::default(),
        })
    }
}

impl StorageBackend for DatabaseFile {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.backlog.read(offset, out, |out| {
            if offset == 0 {
                // After an error, a read of the header tells a bad sector from a failed disk.
                system::drop_first_page_from_cache(&self.file)?;
                return self.backend.read(offset, out);
            }
            match system::read_from_page_cache(&self.file, offset, out) {
                Some(true) => Ok(()),
                Some(false) => self.misses.measure_miss(|| self.backend.read(offset, out)),
                None => self.backend.read(offset, out),
            }
        })
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.backend.len()
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.backlog.truncate(len);
        Ok(self.ballast.retry_while_full(|| Ok(self.backend.set_len(len)?))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.ballast.retry_while_full(|| self.backlog.flush(&self.backend))?;
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.backlog.write(offset, data, || Ok(self.backend.write(offset, data)?))?)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.backend.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.backend.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.backend.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.backend.query_lock_range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_leave_the_workers_during_and_after_a_slow_miss() {
        let misses = PageCacheMisses::default();
        misses.measure_miss(|| {
            assert!(misses.are_costly());
            std::thread::sleep(std::time::Duration::from_millis(1));
        });
        assert_eq!((0..1000).filter(|_| misses.are_costly()).count(), 256);
    }

    #[test]
    fn only_reads_beyond_the_page_cache_count_as_misses() {
        let file = tempfile::tempfile().unwrap();
        let misses = Arc::<PageCacheMisses>::default();
        let can_tell = system::read_from_page_cache(&file, 0, &mut [0]).is_some();
        let ballast = Arc::new(Ballast::new(Path::new("unused")));
        let database = DatabaseFile::new(file, Arc::clone(&misses), ballast).unwrap();
        database.write(1, b"page").unwrap();
        let has_missed = || *misses.0.lock() != PageMisses::default();
        let mut read = [0; 4];
        database.read(1, &mut read).unwrap();
        assert_eq!((&read, has_missed()), (b"page", false));
        // The kernel also returns only a part of a range if the rest is not in its cache.
        assert!(database.read(2, &mut read).is_err(), "a part is never taken for the whole");
        assert_eq!(has_missed(), can_tell);
    }
}
