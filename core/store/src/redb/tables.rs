//! The rows of a redb transaction, as [`Snapshot`] and [`Writer`]. Each value is verified when it
//! is read.

use std::{
    cell::OnceCell,
    collections::BTreeSet,
    ops::Bound,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use ::redb::{
    AccessGuard, ReadOnlyTable, ReadTransaction, ReadableTable, ReadableTableMetadata,
    WriteTransaction,
};
use mews_base::{id::Position, metrics::Metrics};

use super::{
    Db, Format, RawBytes, changes::ChangeLog, damage::Damage, engine_error, table_definition,
};
use crate::{
    Cursor, FORMAT_KEY, ReplacedVersions, Snapshot, StoreError, Stored, Table, Writer,
    recent::RecentChanges,
};

type TableCells<T> = [T; Table::ALL.len()];

fn table_index(table: Table) -> usize {
    let at = Table::ALL.iter().position(|t| *t == table);
    at.expect("every table is in Table::ALL")
}

/// A consistent view of a [`Db`]. Threads may share it.
pub struct DbSnapshot {
    transaction: ReadTransaction,
    /// Opened on first use, since most reads need one or two.
    tables: TableCells<OnceLock<ReadOnlyTable<RawBytes, RawBytes>>>,
    format: Format,
    metrics: Arc<Metrics>,
    recent: Arc<Mutex<RecentChanges>>,
    pub(crate) damage: Arc<Damage>,
}

impl DbSnapshot {
    pub(super) fn new(transaction: ReadTransaction, db: &Db) -> Self {
        let metrics = Arc::clone(&db.metrics);
        let damage = Arc::clone(&db.damage);
        let recent = Arc::clone(&db.recent);
        Self { transaction, tables: Default::default(), format: db.format, metrics, recent, damage }
    }

    fn verifier(&self, table: Table) -> ValueVerifier<'_> {
        ValueVerifier { table, format: self.format, metrics: &self.metrics, damage: &self.damage }
    }

    /// Whether a value as it is stored has its checksum. Records a damaged one.
    pub(crate) fn verify_stored(&self, table: Table, key: &[u8], stored: &[u8]) -> bool {
        !self.verifier(table).verify(key, stored).is_damaged()
    }

    /// Every row of a table, with values as stored: with their checksums, damaged or not.
    pub(crate) fn raw_rows(
        &self,
        table: Table,
    ) -> Result<::redb::Range<'_, RawBytes, RawBytes>, StoreError> {
        self.table(table)?.range(..).map_err(engine_error)
    }

    pub(crate) fn table(
        &self,
        table: Table,
    ) -> Result<&ReadOnlyTable<RawBytes, RawBytes>, StoreError> {
        let cell = &self.tables[table_index(table)];
        if let Some(open) = cell.get() {
            return Ok(open);
        }
        let open =
            self.damage.guard_read(|| self.transaction.open_table(table_definition(table)))?;
        Ok(cell.get_or_init(|| open))
    }
}

impl Snapshot for DbSnapshot {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        self.verifier(table).get(self.table(table)?, key)
    }

    fn cursor<'a>(
        &'a self,
        table: Table,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'a>, StoreError> {
        open_cursor(self.table(table)?, self.verifier(table), from, until)
    }

    fn count(&self, table: Table) -> Result<u64, StoreError> {
        let rows = self.table(table)?;
        self.damage.guard_read(|| rows.len())
    }

    fn report_missing(&self, table: Table, key: &[u8]) {
        self.damage.rows.add(table, key);
    }

    fn list_recent_keys(
        &self,
        table: Table,
        position: Position,
        limit: usize,
    ) -> BTreeSet<Vec<u8>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner).list_keys(table, position, limit)
    }
}

/// Verifies stored values and strips their checksums.
#[derive(Clone, Copy)]
struct ValueVerifier<'a> {
    table: Table,
    format: Format,
    metrics: &'a Metrics,
    damage: &'a Damage,
}

impl ValueVerifier<'_> {
    fn get(
        &self,
        rows: &impl ReadableTable<RawBytes, RawBytes>,
        key: &[u8],
    ) -> Result<Option<Stored>, StoreError> {
        self.damage.guard_read(|| {
            rows.get(key).map(|found| Some(self.verify(key, found?.value()).cloned()))
        })
    }

    /// The value without its checksum. Every read, listing and write passes here, so no caller
    /// needs to record damage.
    fn verify<'v>(&self, key: &[u8], stored: &'v [u8]) -> Stored<&'v [u8]> {
        if let Some(value) = self.format.verify(self.table, key, stored) {
            return Stored::Sound(value);
        }
        if self.table == Table::Meta && key == FORMAT_KEY {
            return Stored::Sound(stored);
        }
        log::error!("damaged row {} in table {}", hex::encode(key), self.table.name());
        self.metrics.table(self.table).damaged.increment();
        self.damage.rows.add(self.table, key);
        Stored::Damaged
    }
}

fn open_cursor<'a, T: ReadableTable<RawBytes, RawBytes>>(
    table: &'a T,
    verifier: ValueVerifier<'a>,
    from: &[u8],
    until: Option<&[u8]>,
) -> Result<Box<dyn Cursor + 'a>, StoreError> {
    if until.is_some_and(|until| until <= from) {
        return Ok(Box::new(RangeCursor {
            range: None,
            row: None,
            len: Stored::Sound(0),
            checks: verifier,
        }));
    }
    let until = until.map_or(Bound::Unbounded, Bound::Excluded);
    let range = verifier.damage.guard_read(|| table.range((Bound::Included(from), until)))?;
    Ok(Box::new(RangeCursor {
        range: Some(range),
        row: None,
        len: Stored::Sound(0),
        checks: verifier,
    }))
}

struct RangeCursor<'a> {
    /// `None` if the range is empty.
    range: Option<::redb::Range<'a, RawBytes, RawBytes>>,
    row: Option<(AccessGuard<'a, RawBytes>, AccessGuard<'a, RawBytes>)>,
    /// Length of the row's value, without its checksum.
    len: Stored<usize>,
    checks: ValueVerifier<'a>,
}

impl Cursor for RangeCursor<'_> {
    fn advance(&mut self) -> Result<bool, StoreError> {
        self.checks.damage.guard_read(|| {
            self.row = self.range.as_mut().and_then(Iterator::next).transpose()?;
            if let Some((key, value)) = &self.row {
                self.len = self.checks.verify(key.value(), value.value()).map(<[u8]>::len);
            }
            Ok::<_, ::redb::StorageError>(self.row.is_some())
        })
    }

    fn key(&self) -> &[u8] {
        self.row.as_ref().expect("advance has returned true").0.value()
    }

    fn value(&self) -> Stored<&[u8]> {
        let stored = self.row.as_ref().expect("advance has returned true").1.value();
        self.len.map(|len| &stored[..len])
    }
}

/// The write transaction for the transaction body. Opens each table once, on first use.
pub(super) struct WriteTables<'t> {
    transaction: &'t WriteTransaction,
    tables: TableCells<OnceCell<::redb::Table<'t, RawBytes, RawBytes>>>,
    replaced: &'t mut ReplacedVersions,
    recent: &'t Mutex<RecentChanges>,
    pub(super) change_log: Option<&'t mut ChangeLog>,
    format: Format,
    metrics: &'t Metrics,
    damage: &'t Damage,
}

impl<'t> WriteTables<'t> {
    pub(super) fn new(
        transaction: &'t WriteTransaction,
        db: &'t Db,
        replaced: &'t mut ReplacedVersions,
    ) -> Self {
        let format = db.format;
        let metrics = &*db.metrics;
        Self {
            transaction,
            tables: Default::default(),
            replaced,
            recent: &db.recent,
            change_log: None,
            damage: &db.damage,
            format,
            metrics,
        }
    }

    fn table(&self, table: Table) -> Result<&::redb::Table<'t, RawBytes, RawBytes>, StoreError> {
        let cell = &self.tables[table_index(table)];
        if let Some(open) = cell.get() {
            return Ok(open);
        }
        let open =
            self.damage.guard_write(|| self.transaction.open_table(table_definition(table)))?;
        Ok(cell.get_or_init(|| open))
    }

    fn verifier(&self, table: Table) -> ValueVerifier<'t> {
        ValueVerifier { table, format: self.format, metrics: self.metrics, damage: self.damage }
    }

    /// The table, for a change of the row with this key.
    fn table_mut(
        &mut self,
        table: Table,
        key: &[u8],
    ) -> Result<&mut ::redb::Table<'t, RawBytes, RawBytes>, StoreError> {
        self.damage.rows.forget(table, key);
        if let Some(log) = &mut self.change_log {
            log.record(table, key);
        }
        self.recent.lock().unwrap_or_else(PoisonError::into_inner).record(table, key);
        self.table(table)?;
        Ok(self.tables[table_index(table)].get_mut().expect("it was just opened"))
    }
}

impl Snapshot for WriteTables<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        self.verifier(table).get(self.table(table)?, key)
    }

    fn cursor<'a>(
        &'a self,
        table: Table,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'a>, StoreError> {
        open_cursor(self.table(table)?, self.verifier(table), from, until)
    }

    fn count(&self, table: Table) -> Result<u64, StoreError> {
        let rows = self.table(table)?;
        self.damage.guard_read(|| rows.len())
    }
}

impl Writer for WriteTables<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let stored = self.format.encode_value(key, value);
        let damage = self.damage;
        let rows = self.table_mut(table, key)?;
        damage.guard_write(|| rows.insert(key, &stored[..]).map(drop))?;
        self.metrics.table(table).updates.increment();
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        let damage = self.damage;
        let rows = self.table_mut(table, key)?;
        let removed = damage.guard_write(|| rows.remove(key).map(|old| old.is_some()))?;
        if removed {
            self.metrics.table(table).deletes.increment();
        }
        Ok(())
    }

    fn replaced_versions(&mut self) -> &mut ReplacedVersions {
        self.replaced
    }
}
