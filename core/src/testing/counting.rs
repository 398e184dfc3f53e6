//! Counts the rows that reads touch.

use std::{cell::Cell, collections::BTreeSet};

use super::Host;
use crate::{
    id::Position,
    store::{Answer, Cursor, Read, Snapshot, StoreError, Stored, Table, map::MapStore, read},
};

impl Host {
    pub(super) fn answer_read(&mut self, plan: &Read) -> Result<Answer, StoreError> {
        let snapshot = CountingSnapshot { store: &self.store, rows: Cell::new(0) };
        let answer = read::answer_read(plan, &snapshot);
        self.rows_read += snapshot.rows.get();
        self.store.record_damage(&self.delays())?;
        answer
    }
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
