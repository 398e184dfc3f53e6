//! The rows of the trash: local copies of replaced rows that no daily snapshot may have. Only an
//! undo reads them.
//!
//! Hooks add *entries* within a budget, and `job::trash` removes them. All are rows of
//! [`Table::Meta`].

pub mod entry;
pub(crate) mod hook;
mod query;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use mews_base::{id::Position, time::Timestamp};
pub(crate) use query::answer_query;
pub use query::{Coverage, NEWEST_ENTRIES, Place, Successor, TrashEntry, TrashPage, TrashQuery};
use serde::{Deserialize, Serialize};

use crate::{
    Snapshot, StoreError, Table,
    table::{
        self,
        key::{self, RowRange},
        names::{MetaKey, MetaPrefix},
    },
};

/// The key of the [`TrashSwitch`]. Without a sound one, the hooks keep nothing.
pub const SWITCH_KEY: &[u8] = MetaKey::TrashSwitch.bytes();

/// The key of the [`TrashState`].
pub const STATE_KEY: &[u8] = MetaKey::TrashState.bytes();

/// The key of the weight of all entries that the hooks have ever added, a `u64`.
pub const ADDED_KEY: &[u8] = MetaKey::TrashAdded.bytes();

/// The prefix of all entries and gap records.
pub const PREFIX: &[u8] = MetaPrefix::Trash.bytes();

/// The prefix of the gap records. Each has the date of the last entry that its bucket has lost
/// early.
pub const GAP_PREFIX: &[u8] = MetaPrefix::TrashGap.bytes();

/// The job's instructions to the hooks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashSwitch {
    /// The limit of the [weight](weigh) of all entries.
    #[serde(rename = "b")]
    pub budget: u64,
    /// Rows from before this time are in a daily snapshot.
    #[serde(rename = "k")]
    pub keeps_from: Timestamp,
    /// The weight of the entries that the last sweep has left.
    #[serde(rename = "c")]
    pub counted: u64,
    /// The value at [`ADDED_KEY`] before that sweep.
    #[serde(rename = "a")]
    pub added_before: u64,
}

impl TrashSwitch {
    /// The weight of all entries, given the value at [`ADDED_KEY`]. An entry may count twice until
    /// the next sweep.
    pub fn estimate_weight(self, added: u64) -> u64 {
        self.counted.saturating_add(added.saturating_sub(self.added_before))
    }
}

/// The job's record of the period that the trash covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashState {
    /// See [`Coverage::complete_since`].
    #[serde(rename = "c")]
    pub complete_since: Option<Timestamp>,
    /// The last start in which the job has run. A start without the job may be one of a release
    /// without the hooks.
    #[serde(rename = "b")]
    pub boot: u64,
    /// The ranges that the node did not hold at the last run.
    #[serde(rename = "r")]
    pub released: Vec<(Position, Position)>,
    /// No entry or gap record is older.
    #[serde(rename = "o")]
    pub oldest: Timestamp,
    /// One for each gain of ranges, oldest first.
    #[serde(rename = "e", default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<EarlierCoverage>,
    /// One for each time that the node gave up ranges, oldest first.
    #[serde(rename = "l", default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<RangeRelease>,
}

/// The node gave up ranges at this time, so its trash has none of their later changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRelease {
    #[serde(rename = "a")]
    pub at: Timestamp,
    /// The ranges that the node already lacked before.
    #[serde(rename = "r")]
    pub lacked: Vec<(Position, Position)>,
}

impl RangeRelease {
    /// Whether the node still held the position just before this release.
    pub fn has_held(&self, position: Position) -> bool {
        is_outside(&self.lacked, position)
    }
}

/// The period for which the trash is still complete in the ranges that its node already had before
/// it gained others. The removal of one node gives new ranges to all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierCoverage {
    #[serde(rename = "c")]
    pub complete_since: Timestamp,
    /// The ranges that the node has lacked at some time since then.
    #[serde(rename = "r")]
    pub excluded: BTreeSet<(Position, Position)>,
}

impl EarlierCoverage {
    pub fn includes(&self, position: Position) -> bool {
        is_outside(&self.excluded, position)
    }
}

fn is_outside<'a>(
    ranges: impl IntoIterator<Item = &'a (Position, Position)>,
    position: Position,
) -> bool {
    !ranges.into_iter().any(|(first, last)| (*first..=*last).contains(&position))
}

crate::impl_decode!(TrashSwitch, TrashState);

/// The bytes that an entry takes in the database, whose pages may be half empty. The fixed part
/// also bounds the number of entries, and so the memory of a sweep.
pub fn weigh(entry_key: &[u8], value: &[u8]) -> u64 {
    128 + 2 * (entry_key.len() + value.len()) as u64
}

/// All rows of the trash in [`Table::Meta`]. The switch comes before the entries.
pub fn full_range() -> RowRange {
    (ADDED_KEY.to_vec(), key::after_prefix(PREFIX))
}

/// Whether a row belongs to the trash.
pub fn is_trash_row(table: Table, row_key: &[u8]) -> bool {
    table == Table::Meta
        && (row_key.starts_with(PREFIX) || [ADDED_KEY, STATE_KEY, SWITCH_KEY].contains(&row_key))
}

/// A row that does not decode counts as missing, because the trash must not fail a write.
fn read_usable<R: table::Decode>(
    rows: &dyn Snapshot,
    row_key: &[u8],
) -> Result<Option<R>, StoreError> {
    Ok(rows.get(Table::Meta, row_key)?.and_then(|value| table::decode(Table::Meta, &value).ok()))
}

/// The switch and the value at [`ADDED_KEY`]. `None` if the trash is off.
fn read_switch(rows: &dyn Snapshot) -> Result<Option<(TrashSwitch, u64)>, StoreError> {
    let Some(switch) = read_usable(rows, SWITCH_KEY)? else { return Ok(None) };
    Ok(read_usable(rows, ADDED_KEY)?.map(|added| (switch, added)))
}
