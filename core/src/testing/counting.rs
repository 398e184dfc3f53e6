//! Counts the rows that reads touch, the entries that listings return, and calls to the disk.

use std::{cell::Cell, collections::BTreeSet, sync::Arc};

use super::Host;
use crate::{
    block::{
        disk::{DirEntry, Disk, DiskError, MemDisk, Space},
        files::{BlockStore, BlockStoreOptions, DataDir, DataFsync},
    },
    id::Position,
    metrics::value::Counter,
    store::{Answer, Cursor, Read, Snapshot, StoreError, Stored, Table, map::MapStore, read},
};

impl Host {
    pub(super) fn answer_read(&mut self, plan: &Read) -> Result<Answer, StoreError> {
        let answer = count_read(plan, &self.store, &mut self.rows_read);
        self.store.record_damage(&self.delays())?;
        answer
    }

    /// Opens the block store on these data directories, without syncs, and counts its listings.
    pub fn open_counted_dirs(&mut self, paths: &[&str]) {
        let to_dir =
            |path: &&str| DataDir { path: (*path).to_owned(), capacity: 1, read_only: false };
        let dirs = paths.iter().map(to_dir).collect();
        let options = BlockStoreOptions { fsync: DataFsync::Off, ..BlockStoreOptions::default() };
        let files = BlockStore::open(self.counting_disk.clone(), dirs, options);
        self.files = Arc::new(files.expect("a disk in memory"));
    }

    /// The entries of folders that were listed since [`Self::open_counted_dirs`].
    pub fn entries_listed(&self) -> u64 {
        self.counting_disk.entries.get()
    }

    /// The block files that [`Disk::stat`] has found since [`Self::open_counted_dirs`].
    pub fn files_examined(&self) -> u64 {
        self.counting_disk.examined.get()
    }

    /// The calls of [`Disk::unlink`] since [`Self::open_counted_dirs`], failed ones included.
    pub fn unlinks_tried(&self) -> u64 {
        self.counting_disk.unlinks.get()
    }
}

pub(super) fn count_read(
    plan: &Read,
    store: &MapStore,
    rows: &mut u64,
) -> Result<Answer, StoreError> {
    let snapshot = CountingSnapshot { store, rows: Cell::new(0) };
    let answer = read::answer_read(plan, &snapshot);
    *rows += snapshot.rows.get();
    answer
}

struct CountingSnapshot<'a> {
    store: &'a MapStore,
    rows: Cell<u64>,
}

impl Snapshot for CountingSnapshot<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        self.rows.set(self.rows.get() + 1);
        self.store.get(table, key)
    }

    fn cursor<'a>(
        &'a self,
        table: Table,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'a>, StoreError> {
        let cursor = self.store.cursor(table, from, until)?;
        Ok(Box::new(CountingCursor { cursor, rows: &self.rows }))
    }

    fn count(&self, table: Table) -> Result<u64, StoreError> {
        self.store.count(table)
    }

    fn report_missing(&self, table: Table, key: &[u8]) {
        self.store.report_missing(table, key);
    }

    fn list_recent_keys(
        &self,
        table: Table,
        position: Position,
        limit: usize,
    ) -> BTreeSet<Vec<u8>> {
        self.store.list_recent_keys(table, position, limit)
    }
}

struct CountingCursor<'a> {
    cursor: Box<dyn Cursor + 'a>,
    rows: &'a Cell<u64>,
}

impl Cursor for CountingCursor<'_> {
    fn advance(&mut self) -> Result<bool, StoreError> {
        let has_row = self.cursor.advance()?;
        self.rows.set(self.rows.get() + u64::from(has_row));
        Ok(has_row)
    }

    fn key(&self) -> &[u8] {
        self.cursor.key()
    }

    fn value(&self) -> Stored<&[u8]> {
        self.cursor.value()
    }
}

#[derive(Default)]
pub(super) struct CountingDisk {
    disk: Arc<MemDisk>,
    entries: Counter,
    examined: Counter,
    unlinks: Counter,
}

impl CountingDisk {
    pub(super) fn new(disk: &Arc<MemDisk>) -> Self {
        Self { disk: Arc::clone(disk), ..Self::default() }
    }
}

impl Disk for CountingDisk {
    /// [`Disk::scan`] calls this, too.
    fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError> {
        let entries = self.disk.list(path)?;
        self.entries.add(entries.len() as u64);
        Ok(entries)
    }

    fn create(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.disk.create(path, bytes)
    }

    fn sync(&self, paths: &[String]) -> Result<(), DiskError> {
        self.disk.sync(paths)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.disk.rename(from, to)
    }

    fn sync_dirs(&self, paths: &[String]) -> Result<(), DiskError> {
        self.disk.sync_dirs(paths)
    }

    fn create_dir(&self, path: &str) -> Result<(), DiskError> {
        self.disk.create_dir(path)
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, DiskError> {
        self.disk.read(path)
    }

    fn stat(&self, path: &str) -> Result<Option<DirEntry>, DiskError> {
        let entry = self.disk.stat(path)?;
        self.examined.add(u64::from(entry.is_some() && path.contains("/blocks/")));
        Ok(entry)
    }

    fn touch(&self, path: &str) -> Result<(), DiskError> {
        self.disk.touch(path)
    }

    fn unlink(&self, path: &str) -> Result<(), DiskError> {
        self.unlinks.increment();
        self.disk.unlink(path)
    }

    fn space(&self, path: &str) -> Result<Space, DiskError> {
        self.disk.space(path)
    }
}
