//! Free pages. redb reuses them, but returns only those at the end of the file to the file system.

use ::redb::{CompactionMode, ReadableTableMetadata};

use super::{Db, OpenError, catch_redb_panic, is_page_damage};
use crate::{Snapshot, StoreError, Table};

/// Compacting a smaller file is not worth it.
const COMPACT_FILE_BYTES_MIN: u64 = 16 << 20;

/// redb keeps the path of each used page in memory, roughly 200 bytes for 4 KiB. With more, a small
/// machine might not start.
const COMPACT_USED_BYTES_MAX: u64 = 2 << 30;

/// The rows of each table from which its size is estimated.
const SAMPLE_ROWS: usize = 1000;

/// Disk space that a compaction may use. It moves pages to places in the file that have been
/// written before.
const COMPACT_FREE_BYTES_MIN: u64 = 1 << 20;

impl Db {
    /// The bytes in pages with rows. The rest of the file is free, and is reused before the file
    /// grows. Reads the whole database, one table at a time, because redb cannot reuse the pages of
    /// a snapshot.
    pub fn used_bytes(&self) -> Result<u64, StoreError> {
        Table::ALL.iter().try_fold(0, |sum, table| {
            let snapshot = self.snapshot()?;
            let rows = snapshot.table(*table)?;
            let stats = self.damage.guard_read(|| rows.stats())?;
            Ok(sum + stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes())
        })
    }

    /// Whether the rows use at most this many bytes. An estimate comes first, so that a usual start
    /// reads little.
    fn fits_into(&self, bytes: u64) -> Result<bool, StoreError> {
        let rows = self.snapshot()?;
        let mut stored = 0;
        for table in Table::ALL {
            let count = rows.count(table)?;
            stored +=
                self.measure_rows(table, SAMPLE_ROWS)? / count.clamp(1, SAMPLE_ROWS as u64) * count;
        }
        // Pages are about half full.
        Ok(2 * stored <= bytes && self.used_bytes()? <= bytes)
    }

    /// Shrinks the file, which has `len` bytes on the disk, if most of them are free. Only
    /// at a start, before the database is used. With next to no `available` space the file stays as
    /// it is: redb fails for good if the disk fills up meanwhile.
    ///
    /// After an error, the database cannot be used.
    pub fn compact(&mut self, len: u64, available: u64) -> Result<(), OpenError> {
        if len < COMPACT_FILE_BYTES_MIN || available < COMPACT_FREE_BYTES_MIN {
            return Ok(());
        }
        match self.fits_into(COMPACT_USED_BYTES_MAX.min(len / 2)) {
            Ok(true) => {}
            Err(error) if !is_page_damage(&error) => return Err(error.into()),
            // The running node reports the damage.
            Ok(false) | Err(_) => return Ok(()),
        }
        log::info!("compacting the metadata database: most of its {len} bytes are free");
        self.drop_shared_snapshot();
        catch_redb_panic(|| {
            let compacted = self.database.compact(CompactionMode::Balanced);
            compacted.map(drop).map_err(|error| OpenError::Disk(error.to_string()))
        })
    }
}
