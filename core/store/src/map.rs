//! The tables in memory: the simplest [`Writer`], for tests.

use std::{
    collections::{BTreeMap, btree_map},
    ops::Bound,
};

use super::{Cursor, ReplacedVersions, Snapshot, StoreError, Table, Writer};

#[derive(Clone, Debug, Default)]
pub struct MapStore {
    tables: BTreeMap<Table, BTreeMap<Vec<u8>, Vec<u8>>>,
    replaced: ReplacedVersions,
}

impl PartialEq for MapStore {
    fn eq(&self, other: &Self) -> bool {
        self.tables == other.tables
    }
}

impl Eq for MapStore {}

impl MapStore {
    pub fn rows(&self, table: Table) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.tables.get(&table).into_iter().flatten().map(|(key, value)| (&key[..], &value[..]))
    }
}

impl Snapshot for MapStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.tables.get(&table).and_then(|rows| rows.get(key)).cloned())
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
        Ok(Box::new(MapCursor { rows, row: (&[], &[]) }))
    }

    fn count(&self, table: Table) -> Result<u64, StoreError> {
        Ok(self.tables.get(&table).map_or(0, |rows| rows.len() as u64))
    }
}

impl Writer for MapStore {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.tables.entry(table).or_default().insert(key.to_vec(), value.to_vec());
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        if let Some(rows) = self.tables.get_mut(&table) {
            rows.remove(key);
        }
        Ok(())
    }

    fn replaced_versions(&mut self) -> &mut ReplacedVersions {
        &mut self.replaced
    }
}

struct MapCursor<'a> {
    /// `None` if the range is empty.
    rows: Option<btree_map::Range<'a, Vec<u8>, Vec<u8>>>,
    row: (&'a [u8], &'a [u8]),
}

impl Cursor for MapCursor<'_> {
    fn advance(&mut self) -> Result<bool, StoreError> {
        let next = self.rows.as_mut().and_then(Iterator::next);
        if let Some((key, value)) = next {
            self.row = (key, value);
        }
        Ok(next.is_some())
    }

    fn key(&self) -> &[u8] {
        self.row.0
    }

    fn value(&self) -> &[u8] {
        self.row.1
    }
}
