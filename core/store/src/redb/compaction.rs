//! Free pages. redb reuses them, but returns only those at the end of the file to the file system.

use ::redb::{CompactionMode, ReadableTableMetadata};
use mews_base::size::BinarySize;
use serde::{Deserialize, Serialize};

use super::{Db, OpenError, catch_redb_panic, is_page_damage};
use crate::{Snapshot, StoreError, Table};

/// Compacting a smaller file is not worth it.
const COMPACT_FILE_BYTES_MIN: u64 = 16 << 20;

/// redb keeps the path of each used page in memory, roughly 200 bytes for 4 KiB. With more, a small
/// machine might not start.
const COMPACT_USED_BYTES_MAX: u64 = 2 << 30;

/// The rows of each table from which its size is estimated.
const SAMPLE_ROWS: usize = 1000;

/// The free space that a compaction needs if the file system overwrites in place. It moves pages to
/// places in the file that have been written before.
const IN_PLACE_BYTES: u64 = 1 << 20;

/// Elsewhere, each write takes new space, and the old extents may become free too late. A
/// compaction writes up to about this multiple of the used bytes.
///
/// The factor is measured with redb alone, on btrfs images with 11 and 62 MiB of rows in a file of
/// four times that size. A compaction wrote 2.2 to 3.05 times the used bytes. btrfs frees some of
/// that meanwhile, but not reliably: on a full disk, one compaction failed with 1.5 times the used
/// bytes free, and another passed with 1.25.
const COPY_FACTOR: u64 = 3;

/// The least free space there, because the commits of a compaction and the files of a start do not
/// shrink with the rows.
const COPY_BYTES_MIN: u64 = 16 << 20;

/// Whether a write to an allocated part of a file needs free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overwrite {
    InPlace,
    /// It does on a copy-on-write file system, and may on an unknown one.
    MayCopy,
}

/// The compaction of a database that is mostly free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {
    /// The bytes of the file's free pages.
    #[serde(rename = "f")]
    pub freed_bytes: u64,
    /// The free space that it needs meanwhile.
    #[serde(rename = "n")]
    pub needed_bytes: u64,
}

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

    /// The compaction of the file, which has `len` bytes on the disk. `None` unless most of them
    /// are free. An estimate comes first, so that a usual start reads little.
    pub fn plan_compaction(
        &self,
        len: u64,
        overwrite: Overwrite,
    ) -> Result<Option<Compaction>, StoreError> {
        let used_max = COMPACT_USED_BYTES_MAX.min(len / 2);
        if len < COMPACT_FILE_BYTES_MIN || self.estimate_used_bytes()? > used_max {
            return Ok(None);
        }
        let used = self.used_bytes()?;
        let needed_bytes = match overwrite {
            Overwrite::InPlace => IN_PLACE_BYTES,
            Overwrite::MayCopy => COPY_BYTES_MIN.max(COPY_FACTOR * used),
        };
        Ok((used <= used_max).then(|| Compaction { freed_bytes: len - used, needed_bytes }))
    }

    fn estimate_used_bytes(&self) -> Result<u64, StoreError> {
        let rows = self.snapshot()?;
        let mut stored = 0;
        for table in Table::ALL {
            let count = rows.count(table)?;
            stored +=
                self.measure_rows(table, SAMPLE_ROWS)? / count.clamp(1, SAMPLE_ROWS as u64) * count;
        }
        // Pages are about half full.
        Ok(2 * stored)
    }

    /// Shrinks the file as [`Db::plan_compaction`] says. Only at a start, before the database is
    /// used. Without enough room the file stays as it is, because redb fails for good if the disk
    /// fills up meanwhile. A quota may be missing from the `available` bytes, so where writes need
    /// new space, `probe` must confirm that the needed bytes fit.
    ///
    /// After an error, the database cannot be used.
    pub fn compact(
        &mut self,
        len: u64,
        available: u64,
        overwrite: Overwrite,
        probe: impl FnOnce(u64) -> bool,
    ) -> Result<(), OpenError> {
        let needed = match self.plan_compaction(len, overwrite) {
            Ok(Some(compaction)) => compaction.needed_bytes,
            Err(error) if !is_page_damage(&error) => return Err(error.into()),
            // The running node reports the damage.
            Ok(None) | Err(_) => return Ok(()),
        };
        if available < needed || (overwrite == Overwrite::MayCopy && !probe(needed)) {
            log::warn!(
                "most of the metadata database is free, but its disk has no room to shrink it. To \
                 do so, make room for {} beyond the node's reserve and spare space, and restart it",
                BinarySize(needed)
            );
            return Ok(());
        }
        log::info!("compacting the metadata database: most of its {len} bytes are free");
        self.drop_shared_snapshot();
        catch_redb_panic(|| {
            let compacted = self.database.compact(CompactionMode::Balanced);
            compacted.map(drop).map_err(|error| OpenError::Disk(error.to_string()))
        })
    }
}
