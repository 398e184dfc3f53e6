//! The storage formats of the database, and the marker that names them.
//!
//! | format | values |
//! |---|---|
//! | 1 | have no checksum |
//! | 2 | have one if they were written since format 1, except for a few rows of [`Table::Meta`] |
//! | 3 | all have one |
//! | 4 | as in format 3. [`Table::Meta`] has rows that 0.3.0 would ignore, and so delete data that they protect. Counters include metadata |
//!
//! A database of an earlier format is opened only to replay its journal and to take a snapshot.
//! Then it is [migrated](super::migration).

use ::redb::{ReadableTable, WriteTransaction};

use super::{OpenError, RawBytes, checksum, migration, table_definition};
use crate::{BOOT_COUNT_KEY, FORMAT_KEY, Table};

/// The first word of the marker.
const MARKER_NAME: &str = "mews";

/// The number of a storage format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Format(pub u32);

impl Format {
    /// The format of this release.
    pub const CURRENT: Self = Self(4);

    /// The first format in which every value has a checksum.
    pub(super) const WITH_CHECKSUMS: Self = Self(3);

    /// Reads the marker. It has no checksum in any format, so that every release can read it.
    pub(crate) fn read(meta: &impl ReadableTable<RawBytes, RawBytes>) -> Result<Self, OpenError> {
        let foreign = || OpenError::Foreign("it has no format marker of ours".to_owned());
        let marker = meta.get(FORMAT_KEY)?.ok_or_else(foreign)?;
        let format = Self::parse_marker(marker.value()).ok_or_else(foreign)?;
        if format > Self::CURRENT { Err(OpenError::Newer { format: format.0 }) } else { Ok(format) }
    }

    pub(super) fn parse_marker(marker: &[u8]) -> Option<Self> {
        let (name, number) = std::str::from_utf8(marker).ok()?.split_once(' ')?;
        number.parse().ok().filter(|_| name == MARKER_NAME).map(Self)
    }

    pub(super) fn write_marker(self, transaction: &WriteTransaction) -> Result<(), OpenError> {
        let mut meta = transaction.open_table(table_definition(Table::Meta))?;
        meta.insert(FORMAT_KEY, format!("{MARKER_NAME} {}", self.0).as_bytes())?;
        Ok(())
    }

    /// Whether [`JOURNAL_KEY`](crate::JOURNAL_KEY) may name a run. In format 1, it has only a
    /// number.
    pub(super) fn has_journal_run_id(self) -> bool {
        self >= Self(2)
    }

    /// A value as it is stored. Formats 1 and 2 allow values without a checksum.
    pub(super) fn encode_value(self, row_key: &[u8], value: &[u8]) -> Vec<u8> {
        if self >= Self::WITH_CHECKSUMS {
            checksum::append_checksum(row_key, value)
        } else {
            value.to_vec()
        }
    }

    /// The value in these stored bytes; `None` if it is damaged.
    pub(super) fn verify<'v>(
        self,
        table: Table,
        row_key: &[u8],
        stored: &'v [u8],
    ) -> Option<&'v [u8]> {
        checksum::verify_checksum(row_key, stored).or_else(|| {
            let is_sound =
                self < Self::WITH_CHECKSUMS && migration::is_legacy_value(table, row_key, stored);
            is_sound.then_some(stored)
        })
    }

    /// Writes a row of [`Table::Meta`] outside of a batch.
    pub(crate) fn put_meta(
        self,
        transaction: &WriteTransaction,
        row_key: &[u8],
        value: &[u8],
    ) -> Result<(), ::redb::TableError> {
        let mut meta = transaction.open_table(table_definition(Table::Meta))?;
        meta.insert(row_key, &self.encode_value(row_key, value)[..])?;
        Ok(())
    }

    pub(crate) fn read_boot_count(
        self,
        meta: &impl ReadableTable<RawBytes, RawBytes>,
    ) -> Result<u64, OpenError> {
        let damaged = |state: &str| OpenError::Damaged(format!("the boot counter is {state}"));
        let stored = meta.get(BOOT_COUNT_KEY)?.ok_or_else(|| damaged("missing"))?;
        let value = self.verify(Table::Meta, BOOT_COUNT_KEY, stored.value());
        let value = value.and_then(|value| value.try_into().ok());
        value.map(u64::from_be_bytes).ok_or_else(|| damaged("unreadable"))
    }
}

impl std::fmt::Display for Format {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}
