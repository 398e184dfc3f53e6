//! Damaged pages. redb trusts the pages of a file that was closed cleanly, so a bad sector makes it
//! panic.
//!
//! Such damage is a [`StoreError::Engine`]. [`StoreError::Damaged`] means one known row, which jobs
//! skip or replace, but nobody knows which rows a damaged page had.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use ::redb::ReadableTable;

use super::{Db, engine_error};
use crate::{StoreError, Table, block::status::DiskStatus, damaged_rows::DamagedRows};

/// Begins the text of the error. The previous release sends and recognises the same text.
const DAMAGED_PAGE: &str = "damaged page";

/// The damage that an open database has met.
#[derive(Default)]
pub(crate) struct Damage {
    pub(super) rows: DamagedRows,
    is_found: AtomicBool,
    /// Set if damage has interrupted a change. redb's state in memory is then unfit for any further
    /// commit.
    write_error: OnceLock<StoreError>,
    /// The disk's error for the first bad sector.
    read_error: OnceLock<String>,
}

impl Damage {
    pub(super) fn record_bad_sector(&self, offset: u64, error: &std::io::Error) {
        self.is_found.store(true, Relaxed);
        if self.read_error.set(error.to_string()).is_ok() {
            log::error!("cannot read the metadata database at byte {offset}: {error}");
        }
    }

    /// Records damage that redb has not noticed, and returns its error.
    pub(crate) fn record_page(&self, reason: &str) -> StoreError {
        self.is_found.store(true, Relaxed);
        StoreError::Engine(format!("{DAMAGED_PAGE} ({reason})"))
    }

    /// Runs a call of redb that changes nothing.
    pub(crate) fn guard_read<T, E: Into<::redb::Error>>(
        &self,
        call: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, StoreError> {
        let reason = match catch_unwind(AssertUnwindSafe(|| call().map_err(Into::into))) {
            Ok(Err(::redb::Error::Corrupted(reason))) => reason,
            Ok(result) => return result.map_err(engine_error),
            Err(panic) => describe_panic(&*panic),
        };
        Err(self.record_page(&reason))
    }

    /// Runs a call of redb that changes the database, unless damage has interrupted an earlier one.
    pub(super) fn guard_write<T, E: Into<::redb::Error>>(
        &self,
        call: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, StoreError> {
        if let Some(error) = self.write_error.get() {
            return Err(error.clone());
        }
        self.guard_read(call).inspect_err(|error| {
            if is_page_damage(error) {
                self.write_error.get_or_init(|| error.clone());
            }
        })
    }

    /// Runs a whole transaction. After damage, redb may panic again when it drops that. Other
    /// panics are bugs, and continue.
    pub(super) fn guard_transaction<T>(
        &self,
        transaction: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        catch_unwind(AssertUnwindSafe(transaction)).unwrap_or_else(|panic| {
            Err(self.write_error.get().cloned().unwrap_or_else(|| resume_unwind(panic)))
        })
    }
}

/// Whether a damaged page has caused this error. The rest of the database is still readable then.
pub fn is_page_damage(error: &StoreError) -> bool {
    matches!(error, StoreError::Engine(text) if text.starts_with(DAMAGED_PAGE))
}

pub(super) fn describe_panic(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason given").to_owned()
}

impl Db {
    /// Whether a call has met a damaged page since the database was opened.
    pub fn is_damaged(&self) -> bool {
        self.damage.is_found.load(Relaxed)
    }

    /// Whether a damaged row waits for the next commit to record it. The shell of an idle node must
    /// cause that commit.
    pub fn has_unrecorded_damage(&self) -> bool {
        self.damage.rows.is_unrecorded()
    }

    /// Counts the damage as one error of the metadata disk. Each request may meet the same page
    /// again.
    pub fn add_damage_to(&self, disk: &mut DiskStatus) {
        if let Some(error) = self.damage.read_error.get() {
            disk.errors.read += 1;
            disk.seen
                .get_or_insert_with(|| format!("a page of the database is unreadable: {error}"));
        } else if self.is_damaged() {
            disk.errors.checksum += 1;
            disk.seen.get_or_insert_with(|| "a page of the database is damaged".to_owned());
        }
    }

    /// Reads all rows, up to the first damaged page.
    pub fn verify_pages(&self) -> Result<(), StoreError> {
        Table::ALL.into_iter().try_for_each(|table| self.measure_rows(table, usize::MAX).map(drop))
    }

    /// The stored bytes of the first rows of a table. Verifies no checksum, because the format
    /// marker has none.
    pub(super) fn measure_rows(&self, table: Table, limit: usize) -> Result<u64, StoreError> {
        let snapshot = self.snapshot()?;
        let rows = snapshot.table(table)?;
        self.damage.guard_read(|| {
            rows.range(..)?.take(limit).try_fold(0, |sum, row| {
                row.map(|(key, value)| sum + (key.value().len() + value.value().len()) as u64)
            })
        })
    }

    /// Closes a database that may be damaged. redb commits once more when it closes a file, and may
    /// panic over that.
    pub fn close_damaged(self) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(self))) {
            log::warn!("cannot close the metadata database: {}", describe_panic(&*panic));
        }
    }
}
