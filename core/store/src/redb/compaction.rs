//! Free pages. redb reuses them, but returns only those at the end of the file to the file system.

use ::redb::{ReadableDatabase, ReadableTableMetadata};

use super::{Db, OpenError, engine_error, table_definition};
use crate::{StoreError, Table};

/// Compacting a smaller file is not worth it.
const COMPACT_FILE_BYTES_MIN: u64 = 16 << 20;

/// redb moves each page with rows. With more rows, a start would take too long.
const COMPACT_ROWS_MAX: u64 = 100_000;

/// Bytes of the largest rows, those with a payload or with the parts of an upload: 8 KiB beside a key are on a page of
/// 16 KiB. Bounds the time of a measurement.
const LARGE_ROW_BYTES: u64 = 16 << 10;

/// Disk space that a compaction may use. It moves pages to places in the file that have been written before.
const COMPACT_FREE_BYTES_MIN: u64 = 1 << 20;

impl Db {
    /// The bytes in pages with rows. The rest of the file is free, and is reused before the file grows. Reads the whole
    /// database, one table at a time, because redb cannot reuse the pages of a snapshot.
    pub fn used_bytes(&self) -> Result<u64, StoreError> {
        Table::ALL.iter().try_fold(0, |sum, table| {
            let transaction = self.database.begin_read().map_err(engine_error)?;
            let rows = transaction.open_table(table_definition(*table)).map_err(engine_error)?;
            let stats = rows.stats().map_err(engine_error)?;
            Ok(sum + stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes())
        })
    }

    /// Shrinks the file, of `len` bytes, if most of it is free and the few rows in it are quickly moved. Only
    /// at a start, before the database is used. With next to no `available` space the file stays as it is: redb fails
    /// for good if the disk fills up meanwhile.
    ///
    /// After an error, the database cannot be used.
    pub fn compact(&mut self, len: u64, available: u64) -> Result<(), OpenError> {
        if len < COMPACT_FILE_BYTES_MIN {
            return Ok(());
        }
        let (mut rows, mut large) = (0, 0);
        {
            let transaction = self.database.begin_read()?;
            for table in Table::ALL {
                let count = transaction.open_table(table_definition(table))?.len()?;
                rows += count;
                if matches!(table, Table::Inline | Table::Manifest) {
                    large += count * LARGE_ROW_BYTES;
                }
            }
        }
        if rows > COMPACT_ROWS_MAX || large > len / 2 || available < COMPACT_FREE_BYTES_MIN {
            return Ok(());
        }
        let used = self.used_bytes().map_err(|error| OpenError::Disk(error.to_string()))?;
        if used > len / 2 {
            return Ok(());
        }
        log::info!("compacting the metadata database: most of its {len} bytes are free");
        self.database.compact().map_err(|error| OpenError::Disk(error.to_string()))?;
        Ok(())
    }
}
