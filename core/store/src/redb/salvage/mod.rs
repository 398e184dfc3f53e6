//! Copies all that is readable in a damaged database into a new one.
//!
//! **Invariant:** the damaged file is only read, and each row that can be reached and has its
//! checksum is in the new database. That includes the rows that only this node has, such as held
//! and kept ones.
//!
//! If rows are lost, the new database is marked as a copy. So its node recovers as after the
//! restore of a snapshot. The journal still applies to it.

mod pages;
mod rows;

use std::collections::BTreeSet;

use ::redb::StorageBackend;
use mews_base::time::Timestamp;
use pages::{Gap, PageReader, StoredRow, Tree};
use rows::Target;

use super::{Db, Format, OpenError, checksum, migration};
use crate::{
    COPY_MARKER_KEY, FORMAT_KEY, Snapshot, StoreError, Stored, Table, apply::DeletionDelays,
};

/// Bytes of rows in a commit. It bounds the dirty pages in memory.
const CHUNK_BYTES: usize = if cfg!(test) { 16 << 10 } else { 4 << 20 };

/// redb's page cache for the new database. Rows come in order, so most pages are written once.
const CACHE_BYTES: usize = 16 << 20;

/// The rows of other tables depend on these, so they are copied first.
const FIRST_TABLES: [Table; 4] = [Table::Meta, Table::Queue, Table::Inline, Table::Part];

/// These are not copied, but computed from the other rows.
const COMPUTED_TABLES: [Table; 3] = [Table::Fingerprint, Table::Counter, Table::OpenUpload];

/// The loss of their rows only causes work.
const REPLACEABLE_TABLES: [Table; 5] =
    [Table::BlockCount, Table::Fetch, Table::BlockError, Table::Queue, Table::Delivered];

#[derive(Clone, Copy, Debug)]
pub struct SalvageOptions {
    pub now: Timestamp,
    pub delays: DeletionDelays,
    /// Whether other nodes have replicas, from which the recovery fetches the lost rows.
    pub has_other_copies: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SalvageReport {
    /// The number of rows that were copied.
    pub rows: u64,
    /// The number of rows that were not, as far as it is known.
    pub unreadable_rows: u64,
    /// The tables that may have lost rows, except for those that could be made up for.
    pub damaged_tables: BTreeSet<Table>,
}

/// What a salvage has lost. Its marker tells the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SalvageLoss {
    /// Rows that the other replicas have, too.
    Rows,
    /// Perhaps also [held rows](crate::table::key::held_row) or [withheld
    /// ones](crate::WITHHELD_KEY), which no other node has.
    HeldRows,
}

impl SalvageLoss {
    /// The value at [`COPY_MARKER_KEY`].
    fn to_marker(self) -> &'static [u8] {
        match self {
            Self::Rows => b"salvaged",
            Self::HeldRows => b"salvaged without held rows",
        }
    }

    /// `None` unless the database is a salvage that has lost rows, and that no start has noticed
    /// yet.
    pub fn read(rows: &dyn Snapshot) -> Result<Option<Self>, StoreError> {
        let marker = rows.get(Table::Meta, COPY_MARKER_KEY)?.and_then(Stored::sound);
        Ok([Self::Rows, Self::HeldRows]
            .into_iter()
            .find(|it| marker.as_deref() == Some(it.to_marker())))
    }
}

/// Copies the readable rows in `damaged`, which no [`Db`] may have open, into a new database on
/// `fresh`, which must be empty. The new database is durable and closed afterwards.
///
/// After an error, the contents of `fresh` are of no use.
pub fn salvage_database(
    damaged: &dyn StorageBackend,
    fresh: impl StorageBackend,
    options: SalvageOptions,
) -> Result<SalvageReport, OpenError> {
    let mut reader = PageReader::new(damaged)?;
    let trees = reader.list_tables()?;
    if trees.is_empty() {
        return Err(OpenError::Damaged("none of its tables is readable".to_owned()));
    }
    let mut target = Target::new(Db::open(fresh, CACHE_BYTES, options.delays)?, options);
    let later = Table::ALL.into_iter().filter(|table| !FIRST_TABLES.contains(table));
    let mut report = SalvageReport::default();
    for table in FIRST_TABLES.into_iter().chain(later).filter(|it| !COMPUTED_TABLES.contains(it)) {
        let tree = trees.get(table.name().as_bytes());
        let (copied, gap) = match tree {
            Some(tree) => copy_table(&mut reader, table, *tree, &target)?,
            None => (0, Some(Gap::WHOLE_TABLE)),
        };
        report.rows += copied;
        if gap.is_none() && tree.is_some_and(|tree| tree.rows == copied && !tree.is_outdated) {
            continue;
        }
        let expected = tree.map_or(0, |tree| tree.rows);
        log::warn!(
            "salvage: {copied} of {expected} records in table {} are readable",
            table.name()
        );
        target.record_damage(table, gap);
        if !REPLACEABLE_TABLES.contains(&table) {
            report.unreadable_rows =
                report.unreadable_rows.saturating_add(expected.saturating_sub(copied));
            report.damaged_tables.insert(table);
        }
    }
    if !report.damaged_tables.is_empty() {
        target.mark_as_incomplete()?;
    }
    target.recompute_counts()?;
    reader.confirm_bad_sectors()?;
    Ok(report)
}

/// Returns the number of rows that it has copied, and where it has met damaged pages.
fn copy_table(
    reader: &mut PageReader<'_>,
    table: Table,
    tree: Tree,
    target: &Target,
) -> Result<(u64, Option<Gap>), OpenError> {
    let mut chunk = Vec::new();
    let mut chunk_bytes = 0;
    let mut copied = 0;
    let gap = reader.visit_rows(tree, &mut |row| {
        if table == Table::Meta && row.key == FORMAT_KEY {
            // The new database has its own.
            copied += 1;
            return check_format(&row);
        }
        let Some(value) = verify_row(table, &row) else { return Ok(()) };
        if table == Table::Meta && row.key == migration::PROGRESS_KEY {
            return Err(earlier_format_error());
        }
        chunk_bytes += row.key.len() + value.len();
        chunk.push((row.key.to_vec(), value.to_vec()));
        if chunk_bytes >= CHUNK_BYTES {
            copied += target.add_rows(table, std::mem::take(&mut chunk))?;
            chunk_bytes = 0;
        }
        Ok(())
    })?;
    copied += target.add_rows(table, chunk)?;
    Ok((copied, gap))
}

/// The value of a row, unless it is damaged or belongs to another table.
fn verify_row<'a>(table: Table, row: &StoredRow<'a>) -> Option<&'a [u8]> {
    let value = checksum::verify_checksum(row.key, row.value)?;
    (row.is_verified || migration::decodes_as_row(table, value)).then_some(value)
}

/// Refuses other formats, whose rows need a migration. Only its page can verify the marker.
fn check_format(marker: &StoredRow<'_>) -> Result<(), OpenError> {
    match Format::parse_marker(marker.value).filter(|_| marker.is_verified) {
        Some(format) if format > Format::CURRENT => Err(OpenError::Newer { format: format.0 }),
        Some(format) if format < Format::CURRENT => Err(earlier_format_error()),
        Some(_) | None => Ok(()),
    }
}

fn earlier_format_error() -> OpenError {
    OpenError::Damaged("it has the format of an earlier release".to_owned())
}
