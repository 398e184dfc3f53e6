//! The tables in memory: the simplest [`Writer`], for tests.
//!
//! Values have no checksums, and are kept [as on the wire](Stored::as_wire). So a test damages a
//! row by emptying it.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map},
    ops::Bound,
};

use mews_base::id::Position;

use super::{
    Batch, Cursor, Outcome, ReplacedVersions, Snapshot, StoreError, Stored, Table, Writer,
    apply::{DeletionDelays, apply_batch},
    damaged_rows::DamagedRows,
    recent::RecentChanges,
};

/// Stands for a payload with a wrong checksum.
pub const DAMAGED_PAYLOAD: &[u8] = b"\0damaged payload\0";

#[derive(Clone, Debug, Default)]
pub struct MapStore {
    tables: BTreeMap<Table, BTreeMap<Vec<u8>, Vec<u8>>>,
    replaced: ReplacedVersions,
    recent: RecentChanges,
    damaged: DamagedRows,
}

impl PartialEq for MapStore {
    fn eq(&self, other: &Self) -> bool {
        self.tables == other.tables
    }
}

impl Eq for MapStore {}

/// The earlier value of each row that a transaction has changed, in the order of the changes.
pub type UndoLog = Vec<(Table, Vec<u8>, Option<Vec<u8>>)>;

impl MapStore {
    pub fn rows(&self, table: Table) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.tables.get(&table).into_iter().flatten().map(|(key, value)| (&key[..], &value[..]))
    }

    /// Changes the bytes of all rows of a table, without a merge and without any consequence for
    /// other rows. Tests use it to get rows in a form that is still stored, but no longer written.
    pub fn rewrite_rows<R: serde::Serialize + crate::table::Decode>(
        &mut self,
        table: Table,
        change: impl Fn(&mut R),
    ) {
        for value in self.tables.entry(table).or_default().values_mut() {
            let mut row = crate::table::decode(table, &*value).expect("a sound row");
            change(&mut row);
            *value = crate::table::encode(&row);
        }
    }

    pub fn set_recent_changes(&mut self, recent: RecentChanges) {
        self.recent = recent;
    }

    /// Records the damaged rows that were met, as each commit of a real database does.
    pub fn record_damage(&mut self, delays: &DeletionDelays) -> Result<(), StoreError> {
        for batch in self.damaged.take_record().into_iter().flatten() {
            apply_batch(&batch, self, delays)?;
        }
        Ok(())
    }

    fn verify<'v>(&self, table: Table, key: &[u8], value: &'v [u8]) -> Stored<&'v [u8]> {
        // A payload may be empty. Its readers compare its length with the object's size.
        let value = match (table, value) {
            (Table::Inline, DAMAGED_PAYLOAD) => Stored::Damaged,
            (Table::Inline, _) => Stored::Sound(value),
            (_, _) => Stored::from_wire(value),
        };
        if value.is_damaged() {
            self.damaged.add(table, key);
        }
        value
    }

    fn get_unverified(&self, table: Table, key: &[u8]) -> Option<&Vec<u8>> {
        self.tables.get(&table)?.get(key)
    }

    /// Applies a batch in a transaction of its own. A batch that fails changes no row.
    pub fn apply_atomically(
        &mut self,
        batch: &Batch,
        delays: &DeletionDelays,
    ) -> Result<(Outcome, UndoLog), StoreError> {
        self.record_damage(delays)?;
        let mut writer = UndoableWriter { store: self, undo: Vec::new() };
        let result = apply_batch(batch, &mut writer, delays);
        let undo = writer.undo;
        match result {
            Ok(outcome) => Ok((outcome, undo)),
            Err(error) => {
                self.roll_back(undo);
                Err(error)
            }
        }
    }

    pub fn roll_back(&mut self, undo: UndoLog) {
        for (table, key, before) in undo.into_iter().rev() {
            let rows = self.tables.entry(table).or_default();
            match before {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
    }
}

impl Snapshot for MapStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        Ok(self.get_unverified(table, key).map(|value| self.verify(table, key, value).cloned()))
    }

    fn cursor<'a>(
        &'a self,
        table: Table,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'a>, StoreError> {
        let range = (Bound::Included(from), until.map_or(Bound::Unbounded, Bound::Excluded));
        let rows = self.tables.get(&table).filter(|_| until.is_none_or(|until| from < until));
        let rows = rows.map(|rows| rows.range::<[u8], _>(range));
        Ok(Box::new(MapCursor { store: self, table, rows, row: (&[], Stored::Sound(&[])) }))
    }

    fn count(&self, table: Table) -> Result<u64, StoreError> {
        Ok(self.tables.get(&table).map_or(0, |rows| rows.len() as u64))
    }

    fn report_missing(&self, table: Table, key: &[u8]) {
        self.damaged.add(table, key);
    }

    fn list_recent_keys(
        &self,
        table: Table,
        position: Position,
        limit: usize,
    ) -> BTreeSet<Vec<u8>> {
        self.recent.list_keys(table, position, limit)
    }
}

impl Writer for MapStore {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.recent.record(table, key);
        self.damaged.forget(table, key);
        self.tables.entry(table).or_default().insert(key.to_vec(), value.to_vec());
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        self.recent.record(table, key);
        self.damaged.forget(table, key);
        if let Some(rows) = self.tables.get_mut(&table) {
            rows.remove(key);
        }
        Ok(())
    }

    fn replaced_versions(&mut self) -> &mut ReplacedVersions {
        &mut self.replaced
    }
}

/// A transaction on the in-memory tables that can be rolled back.
struct UndoableWriter<'a> {
    store: &'a mut MapStore,
    undo: UndoLog,
}

impl Snapshot for UndoableWriter<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        self.store.get(table, key)
    }

    fn cursor<'a>(
        &'a self,
        table: Table,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'a>, StoreError> {
        self.store.cursor(table, from, until)
    }

    fn count(&self, table: Table) -> Result<u64, StoreError> {
        self.store.count(table)
    }
}

impl Writer for UndoableWriter<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.undo.push((table, key.to_vec(), self.store.get_unverified(table, key).cloned()));
        self.store.put(table, key, value)
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        if let Some(before) = self.store.get_unverified(table, key).cloned() {
            self.undo.push((table, key.to_vec(), Some(before)));
            self.store.delete(table, key)?;
        }
        Ok(())
    }

    fn replaced_versions(&mut self) -> &mut ReplacedVersions {
        self.store.replaced_versions()
    }
}

struct MapCursor<'a> {
    store: &'a MapStore,
    table: Table,
    /// `None` if the range is empty.
    rows: Option<btree_map::Range<'a, Vec<u8>, Vec<u8>>>,
    row: (&'a [u8], Stored<&'a [u8]>),
}

impl Cursor for MapCursor<'_> {
    fn advance(&mut self) -> Result<bool, StoreError> {
        let next = self.rows.as_mut().and_then(Iterator::next);
        if let Some((key, value)) = next {
            self.row = (key, self.store.verify(self.table, key, value));
        }
        Ok(next.is_some())
    }

    fn key(&self) -> &[u8] {
        self.row.0
    }

    fn value(&self) -> Stored<&[u8]> {
        self.row.1
    }
}
