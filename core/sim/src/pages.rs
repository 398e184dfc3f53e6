//! Finds the pages of redb on which each row depends, by watching redb read a sound copy of the
//! file. So the checker knows exactly which rows a bad page takes, without the code of the salvage.

use mews_core::store::Table;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use crate::disk_image::DiskImage;

/// The checksum and its trailer.
pub(crate) const CHECKSUM_LEN: usize = 8;

pub(crate) struct LocatedRow {
    pub table: Table,
    pub key: Vec<u8>,
    /// The value with its checksum.
    pub stored: Vec<u8>,
    /// The offsets of the pages from the table's root to the row.
    pub path: Vec<usize>,
}

impl LocatedRow {
    /// Empty for the marker of the format, which has no checksum.
    pub(crate) fn value(&self) -> &[u8] {
        &self.stored[..self.stored.len().saturating_sub(CHECKSUM_LEN)]
    }
}

pub(crate) fn define_table(table: Table) -> TableDefinition<'static, &'static [u8], &'static [u8]> {
    TableDefinition::new(table.name())
}

/// The rows of these tables at the last checkpoint, as if no page were bad.
pub(crate) fn locate_rows(image: &DiskImage, tables: &[Table]) -> Result<Vec<LocatedRow>, String> {
    let copy = image.copy_without_damage();
    let locate = || -> Result<Vec<LocatedRow>, redb::Error> {
        let database = Database::builder().set_cache_size(0).create_with_backend(copy.open())?;
        let transaction = database.begin_read()?;
        copy.record_reads();
        transaction.list_tables()?.for_each(drop);
        let catalogue = copy.record_reads();
        let mut located = Vec::new();
        for &table in tables {
            let rows = transaction.open_table(define_table(table))?;
            for row in rows.iter()? {
                let (key, stored) = row?;
                copy.record_reads();
                // An open table keeps its root in memory.
                transaction.open_table(define_table(table))?.get(key.value())?;
                let mut path = copy.record_reads();
                path.retain(|page| !catalogue.contains(page));
                assert!(!path.is_empty(), "redb has no cache here");
                let key = key.value().to_vec();
                located.push(LocatedRow { table, key, stored: stored.value().to_vec(), path });
            }
        }
        Ok(located)
    };
    locate().map_err(|error| format!("a sound copy of the database does not read: {error}"))
}

/// Removes all rows of a table, bypassing the store.
pub(crate) fn clear_table(image: &DiskImage, table: Table) -> Result<(), String> {
    let clear = || -> Result<(), redb::Error> {
        let database = Database::builder().create_with_backend(image.open())?;
        let transaction = database.begin_write()?;
        transaction.open_table(define_table(table))?.retain(|_, _| false)?;
        Ok(transaction.commit()?)
    };
    clear().map_err(|error| error.to_string())
}
