//! Bad sectors. A disk answers them with an error, after which redb would refuse all further calls.
//! So a page on a bad sector reads as zeros instead, which is [damage](super::damage) of that page
//! alone.

use std::{io, ops::Bound, sync::Arc};

use ::redb::{BackendError, StorageBackend};

use super::damage::Damage;

/// The result of a read from a disk that works as a whole.
pub(super) enum SectorRead {
    Done,
    /// The buffer has zeros instead.
    Bad(io::Error),
}

/// Reads a range of the file. It is on a bad sector if it fails twice, and the file's header is
/// readable in between. A backend should read that header from the disk, not from a cache.
///
/// # Errors
/// The disk fails as a whole, or the range is beyond the end of the file.
pub(super) fn read_sectors(
    file: &dyn StorageBackend,
    offset: u64,
    out: &mut [u8],
) -> io::Result<SectorRead> {
    let read = |offset, out: &mut [u8]| file.read(offset, out).map_err(io::Error::from);
    let Err(error) = read(offset, out) else { return Ok(SectorRead::Done) };
    if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::OutOfMemory) {
        return Err(error);
    }
    read(0, &mut [0])?;
    match read(offset, out) {
        Ok(()) => Ok(SectorRead::Done),
        // Zeros in place of the header would look like a new file.
        Err(error) if offset == 0 => Err(error),
        Err(error) => {
            out.fill(0);
            Ok(SectorRead::Bad(error))
        }
    }
}

/// A database's file whose bad sectors read as zeros.
pub(super) struct SectorGuard<B> {
    pub(super) file: B,
    pub(super) damage: Arc<Damage>,
}

impl<B: StorageBackend> std::fmt::Debug for SectorGuard<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.file.fmt(f)
    }
}

impl<B: StorageBackend> StorageBackend for SectorGuard<B> {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if let SectorRead::Bad(error) = read_sectors(&self.file, offset, out)? {
            self.damage.record_bad_sector(offset, &error);
        }
        Ok(())
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.file.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}
