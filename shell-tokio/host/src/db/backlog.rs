//! Writes that a full disk has refused. redb fails for good after one failed write, and a write
//! that waits would block its readers. So they stay in memory, and the next sync waits for the
//! space.
//!
//! No commit passes that sync, and on a full disk each one has a checkpoint. So a backlog has the
//! pages of one checkpoint.

use std::{collections::VecDeque, io};

use redb::{BackendError, StorageBackend};

use crate::{disk::is_full, mutex::Mutex};

/// Offsets and bytes, oldest first.
#[derive(Debug, Default)]
pub(super) struct WriteBacklog(Mutex<VecDeque<(u64, Vec<u8>)>>);

impl WriteBacklog {
    /// Keeps the data if `write` finds the disk full, or if earlier writes wait.
    pub(super) fn write(
        &self,
        offset: u64,
        data: &[u8],
        write: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        if self.0.lock().is_empty() {
            match write() {
                Err(error) if is_full(&error) => {}
                written => return written,
            }
        }
        self.0.lock().push_back((offset, data.to_vec()));
        Ok(())
    }

    /// Reads by `read`, as if all writes had succeeded.
    pub(super) fn read(
        &self,
        offset: u64,
        out: &mut [u8],
        read: impl FnOnce(&mut [u8]) -> Result<(), BackendError>,
    ) -> Result<(), BackendError> {
        let writes = self.0.lock();
        if writes.is_empty() {
            drop(writes);
            return read(out);
        }
        read(out)?;
        for (at, data) in writes.iter() {
            let new = data.iter().skip(count_between(*at, offset));
            let old = out.iter_mut().skip(count_between(offset, *at));
            old.zip(new).for_each(|(old, new)| *old = *new);
        }
        Ok(())
    }

    pub(super) fn truncate(&self, len: u64) {
        self.0.lock().retain_mut(|(at, data)| {
            data.truncate(count_between(*at, len));
            !data.is_empty()
        });
    }

    /// After an error, the remaining writes stay.
    pub(super) fn flush(&self, file: &impl StorageBackend) -> io::Result<()> {
        let mut writes = self.0.lock();
        while let Some((offset, data)) = writes.front() {
            file.write(*offset, data)?;
            writes.pop_front();
        }
        Ok(())
    }
}

fn count_between(from: u64, until: u64) -> usize {
    usize::try_from(until.saturating_sub(from)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_writes_are_readable_and_reach_the_file_in_order() {
        let file = redb::backends::InMemoryBackend::new();
        let backlog = WriteBacklog::default();
        file.set_len(8).unwrap();
        assert!(backlog.write(0, b"x", || Err(io::Error::other("broken"))).is_err());
        backlog.write(0, b"aaaa", || Err(io::ErrorKind::StorageFull.into())).unwrap();
        backlog.write(3, b"bcde", || panic!("it overtakes")).unwrap();
        backlog.truncate(5);
        let mut before = [9; 5];
        let mut after = [9; 5];
        backlog.read(1, &mut before, |out| file.read(1, out)).unwrap();
        backlog.flush(&file).unwrap();
        file.read(1, &mut after).unwrap();
        assert_eq!([&before, &after], [b"aabc\0"; 2]);
    }
}
