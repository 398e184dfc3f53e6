//! Reads the rows of snapshots. Their files never change, so their checksums stay valid.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use mews_core::{
    effect::{PeerError, SnapshotId},
    store::{
        Answer, Read,
        apply::DeletionDelays,
        read::answer_read,
        redb::{Db, OpenError},
    },
    view::Config,
};
use rustix::io::Errno;

use super::overlay::Overlay;
use crate::mutex::Mutex;

/// The reads that run at once. Each occupies a thread.
pub(crate) const READS_MAX: usize = 4;

/// More than the three or four daily snapshots, and those of a few undos.
const OPEN_MAX: usize = 8;

/// For each open snapshot. An undo reads in the order of the keys.
const CACHE_BYTES: usize = 2 << 20;

/// An open file keeps its space after its removal, and its disk busy for `umount`.
const IDLE_MAX: Duration = Duration::from_mins(1);

/// Opens a database without writing to its file.
pub(crate) fn open_unchanged(file: File, path: &Path, cache_bytes: usize) -> Result<Db, String> {
    let failed = |error: io::Error| format!("cannot read {}: {error}", path.display());
    // redb would create a new database in an empty file.
    if file.metadata().map_err(failed)?.len() == 0 {
        return Err(format!("{} is empty", path.display()));
    }
    // The delays only date queued work, which never runs here.
    let Config { block_delay, tombstone_delay, .. } = Config::default();
    let delays = DeletionDelays { block: block_delay, tombstone: tombstone_delay };
    Db::open(Overlay::new(file).map_err(failed)?, cache_bytes, delays).map_err(|error| {
        // The usual advice for damage is about a start.
        if let OpenError::Damaged(reason) = &error {
            return format!("the database is damaged ({reason})");
        }
        error.to_string()
    })
}

/// Closes its database after the last read, also if that is damaged.
#[derive(Debug)]
struct SharedDb(Option<Db>);

impl Drop for SharedDb {
    fn drop(&mut self) {
        if let Some(db) = self.0.take() {
            db.close_damaged();
        }
    }
}

#[derive(Debug)]
struct OpenSnapshot {
    id: SnapshotId,
    db: Arc<SharedDb>,
    used_at: Instant,
}

/// The snapshots that were read recently. No disk is touched under its lock, because the disk may
/// hang.
#[derive(Debug, Default)]
pub(super) struct SnapshotReader {
    /// The least recently used comes first.
    open: Mutex<Vec<OpenSnapshot>>,
}

impl SnapshotReader {
    /// `find_file` is only called for a snapshot that is not open.
    pub(super) fn read(
        &self,
        id: SnapshotId,
        read: &Read,
        find_file: impl FnOnce() -> Result<PathBuf, PeerError>,
    ) -> Result<Answer, PeerError> {
        let shared = match self.find_open(id) {
            Some(shared) => shared,
            None => self.open_file(id, &find_file()?)?,
        };
        let db = shared.0.as_ref().ok_or(PeerError::Missing)?;
        let rows = db.shared_snapshot()?;
        Ok(answer_read(read, &*rows)?)
    }

    fn find_open(&self, id: SnapshotId) -> Option<Arc<SharedDb>> {
        let mut open = self.open.lock();
        let index = open.iter().position(|snapshot| snapshot.id == id)?;
        let db = open.remove(index).db;
        open.push(OpenSnapshot { id, db: Arc::clone(&db), used_at: Instant::now() });
        Some(db)
    }

    fn open_file(&self, id: SnapshotId, path: &Path) -> Result<Arc<SharedDb>, PeerError> {
        let file = File::open(path).map_err(|error| classify_open_error(path, &error))?;
        let db = open_unchanged(file, path, CACHE_BYTES).map_err(PeerError::Disk)?;
        let db = Arc::new(SharedDb(Some(db)));
        let mut open = self.open.lock();
        // A concurrent read may have opened the same snapshot.
        let mut closed: Vec<_> = open.extract_if(.., |other| other.id == id).collect();
        if open.len() >= OPEN_MAX {
            closed.push(open.remove(0));
        }
        open.push(OpenSnapshot { id, db: Arc::clone(&db), used_at: Instant::now() });
        drop(open);
        drop(closed);
        Ok(db)
    }

    pub(super) fn close(&self, id: SnapshotId) {
        self.close_where(|snapshot| snapshot.id == id);
    }

    pub(super) fn close_idle(&self) {
        self.close_where(|snapshot| snapshot.used_at.elapsed() >= IDLE_MAX);
    }

    fn close_where(&self, is_closed: impl Fn(&OpenSnapshot) -> bool) {
        let closed: Vec<_> = self.open.lock().extract_if(.., |it| is_closed(it)).collect();
        drop(closed);
    }
}

/// A lack of files or memory passes. An undo then waits for the snapshot, instead of taking older
/// versions from another one.
fn classify_open_error(path: &Path, error: &io::Error) -> PeerError {
    match Errno::from_io_error(error) {
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => PeerError::Busy,
        _ => PeerError::Disk(format!("{}: {error}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, fs};

    use mews_core::{store::Table, time::Timestamp};
    use redb::backends::FileBackend;

    use super::*;

    fn to_id(number: u64) -> SnapshotId {
        SnapshotId { at: Timestamp(number), is_daily: true }
    }

    fn create_database(path: &Path) {
        let file = File::options().read(true).write(true).create_new(true).open(path).unwrap();
        let delays = DeletionDelays { block: Duration::ZERO, tombstone: Duration::ZERO };
        let db = Db::open(FileBackend::new(file), CACHE_BYTES, delays).unwrap();
        db.set_meta(b"row", b"value").unwrap();
    }

    fn read_row(reader: &SnapshotReader, number: u64, path: &Path) -> Result<Answer, PeerError> {
        let read = Read::Get(vec![(Table::Meta, b"row".to_vec())]);
        reader.read(to_id(number), &read, || {
            Some(path.to_owned()).filter(|it| it.exists()).ok_or(PeerError::Missing)
        })
    }

    #[test]
    fn reads_leave_the_file_unchanged_and_few_snapshots_open() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db.redb");
        create_database(&path);
        let before = fs::read(&path).unwrap();
        let reader = SnapshotReader::default();
        for number in 0..10 {
            let values = read_row(&reader, number, &path).unwrap().into_values();
            assert_eq!(values, [Some(mews_core::store::Stored::Sound(b"value".to_vec()))]);
        }
        assert_eq!(reader.open.lock().len(), OPEN_MAX);
        reader.close(to_id(9));
        assert!(fs::read(&path).unwrap() == before);
        fs::remove_file(&path).unwrap();
        assert_eq!(read_row(&reader, 9, &path), Err(PeerError::Missing));
    }

    #[test]
    fn a_lack_of_open_files_is_temporary_and_a_disk_error_is_not() {
        let classify = |errno: Errno| classify_open_error(Path::new("db.redb"), &errno.into());
        assert!(classify(Errno::MFILE).is_temporary());
        assert!(!classify(Errno::IO).is_temporary());
    }

    #[test]
    fn an_empty_or_foreign_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db.redb");
        for contents in [Vec::new(), vec![7; 8192]] {
            fs::write(&path, contents).unwrap();
            let failure = read_row(&SnapshotReader::default(), 1, &path);
            assert_matches!(failure, Err(PeerError::Disk(_)));
        }
    }
}
