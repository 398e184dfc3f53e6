//! Reuses the buffers of blocks that were read. The allocator returns such buffers to the system,
//! and their page faults took a seventh of a download's CPU time.

use std::{
    collections::VecDeque,
    io::{self, Read},
    path::Path,
    sync::Arc,
};

use bytes::Bytes;

use super::open_read_only;
use crate::mutex::Mutex;

/// The allocator reuses smaller buffers by itself.
const BUFFER_BYTES_MIN: usize = 128 << 10;

/// A buffer only waits from the end of one block's transfer until the next read, so a few are
/// enough.
const SPARE_BYTES_MAX: usize = 4 << 20;

/// Empty buffers, the oldest first.
#[derive(Clone, Debug, Default)]
pub struct SpareBuffers(Arc<Mutex<VecDeque<Vec<u8>>>>);

impl SpareBuffers {
    pub fn read_file(&self, path: &Path) -> io::Result<Bytes> {
        let mut file = open_read_only(path)?;
        let len = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
        let mut bytes = self.take_buffer(len).unwrap_or_default();
        bytes.try_reserve_exact(len)?;
        file.read_to_end(&mut bytes)?;
        if !(BUFFER_BYTES_MIN..=SPARE_BYTES_MAX).contains(&len) {
            return Ok(bytes.into());
        }
        Ok(Bytes::from_owner(ReturningBuffer { bytes, spares: self.clone() }))
    }

    /// A larger buffer would exceed the memory that the block has reserved.
    fn take_buffer(&self, len: usize) -> Option<Vec<u8>> {
        let mut spares = self.0.lock();
        let newest = spares.iter().rposition(|buffer| buffer.capacity() == len)?;
        spares.remove(newest)
    }
}

struct ReturningBuffer {
    bytes: Vec<u8>,
    spares: SpareBuffers,
}

impl AsRef<[u8]> for ReturningBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for ReturningBuffer {
    fn drop(&mut self) {
        self.bytes.clear();
        let mut spares = self.spares.0.lock();
        spares.push_back(std::mem::take(&mut self.bytes));
        while spares.iter().map(Vec::capacity).sum::<usize>() > SPARE_BYTES_MAX {
            spares.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_buffers_are_bounded_and_serve_only_files_of_their_size() {
        let dir = tempfile::tempdir().unwrap();
        let spares = SpareBuffers::default();
        let read_back = |byte: u8, len: usize| {
            let path = dir.path().join("block");
            std::fs::write(&path, vec![byte; len]).unwrap();
            let bytes = spares.read_file(&path).unwrap();
            assert!(bytes == vec![byte; len]);
            bytes
        };
        drop([1, 2, 3, 4, 5, 6].map(|byte| read_back(byte, 1 << 20)));
        let _shorter = read_back(7, 1 << 19);
        assert_eq!(spares.0.lock().len(), 4);
        let _equal = read_back(8, 1 << 20);
        assert_eq!(spares.0.lock().len(), 3);
    }
}
