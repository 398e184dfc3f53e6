//! A database file that is only read. Opening a database and replaying its journal both write, so
//! those pages stay in memory.

use std::{collections::BTreeMap, fs::File, io, ops::Range, os::unix::fs::FileExt};

use redb::{BackendError, StorageBackend};

use crate::mutex::Mutex;

const PAGE_BYTES: u64 = 4096;

/// 512 MiB. The size of a journal bounds its replay far below that. Only an interrupted migration
/// rewrites a whole database.
const PAGES_MAX: usize = 128 << 10;

#[derive(Debug)]
pub(super) struct Overlay {
    file: File,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    len: u64,
    /// Bytes of the file from this offset on were truncated, or never existed.
    file_len: u64,
    pages: BTreeMap<u64, Vec<u8>>,
}

/// The pieces of a range: the number of a page, the range in that page, and the range in the
/// caller's buffer.
fn split_into_pages(
    offset: u64,
    len: usize,
) -> impl Iterator<Item = (u64, Range<usize>, Range<usize>)> {
    let end = offset + len as u64;
    (offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES)).map(move |page| {
        let start = page * PAGE_BYTES;
        let from = start.max(offset);
        let until = (start + PAGE_BYTES).min(end);
        let relative_to = |base: u64| (from - base) as usize..(until - base) as usize;
        (page, relative_to(start), relative_to(offset))
    })
}

impl Overlay {
    pub(super) fn new(file: File) -> io::Result<Self> {
        let len = file.metadata()?.len();
        Ok(Self {
            file,
            changes: Mutex::new(Changes { len, file_len: len, pages: BTreeMap::new() }),
        })
    }

    fn read_file(&self, file_len: u64, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let stored = file_len.saturating_sub(offset).min(out.len() as u64) as usize;
        out[stored..].fill(0);
        self.file.read_exact_at(&mut out[..stored], offset)
    }
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.changes.lock().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let changes = self.changes.lock();
        if offset.saturating_add(out.len() as u64) > changes.len {
            return Err(BackendError::Io(io::ErrorKind::UnexpectedEof.into()));
        }
        self.read_file(changes.file_len, offset, out)?;
        for (page, in_page, in_buffer) in split_into_pages(offset, out.len()) {
            if let Some(bytes) = changes.pages.get(&page) {
                out[in_buffer].copy_from_slice(&bytes[in_page]);
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut changes = self.changes.lock();
        changes.len = len;
        changes.file_len = changes.file_len.min(len);
        changes.pages.retain(|page, _| page * PAGE_BYTES < len);
        if let Some(last) = changes.pages.get_mut(&(len / PAGE_BYTES)) {
            last[(len % PAGE_BYTES) as usize..].fill(0);
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut changes = self.changes.lock();
        for (page, in_page, in_buffer) in split_into_pages(offset, data.len()) {
            let mut bytes = changes.pages.remove(&page).unwrap_or_default();
            if bytes.is_empty() {
                bytes.resize(PAGE_BYTES as usize, 0);
                if in_page.len() < bytes.len() {
                    self.read_file(changes.file_len, page * PAGE_BYTES, &mut bytes)?;
                }
            }
            bytes[in_page].copy_from_slice(&data[in_buffer]);
            changes.pages.insert(page, bytes);
        }
        changes.len = changes.len.max(offset + data.len() as u64);
        if changes.pages.len() > PAGES_MAX {
            return Err(BackendError::Io(io::Error::other(
                "its upgrade was interrupted, and is too large to finish in memory; export the \
                 snapshot from before the upgrade",
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn overlay_behaves_like_a_file_and_leaves_its_own_unchanged() {
        let original: Vec<u8> = (0..20_000_u32).map(|at| (at % 251) as u8 + 1).collect();
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(&original).unwrap();
        let overlay = Overlay::new(file.reopen().unwrap()).unwrap();
        let mut model = original.clone();
        let steps = [
            (10, 20, 20_000),
            (4000, 9000, 12_500),
            (0, 0, 30_000),
            (29_990, 20, 8192),
            (0, 1, 9000),
        ];
        for (offset, len, new_len) in steps {
            overlay.write(offset as u64, &vec![0xff; len]).unwrap();
            model.resize(model.len().max(offset + len), 0);
            model[offset..offset + len].fill(0xff);
            overlay.set_len(new_len as u64).unwrap();
            model.resize(new_len, 0);
            let mut read = vec![7; new_len - 5];
            overlay.read(5, &mut read).unwrap();
            assert!(read == model[5..], "after the write at {offset}");
            assert!(overlay.read(6, &mut read).is_err());
        }
        assert!(std::fs::read(file.path()).unwrap() == original);
    }
}
