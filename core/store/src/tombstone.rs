//! Tombstones: the rows that only record a deletion, and when a node no longer needs them.

use std::time::Duration;

use mews_base::time::Timestamp;

use crate::{
    Encoded, Snapshot, StoreError, Table,
    table::{
        self,
        block::BlockRefRow,
        key,
        object::{self, ObjectRow},
        upload::{IntentRow, UploadRow},
    },
    versions,
};

/// Whether a row only records a deletion.
///
/// # Errors
/// [`StoreError::Damaged`] for a row that does not decode.
pub fn is_tombstone(table: Table, value: impl Encoded) -> Result<bool, StoreError> {
    #[allow(clippy::wildcard_enum_match_arm, reason = "others have no tombstones")]
    match table {
        Table::Object => object::is_live(value).map(|live| !live),
        Table::Upload => table::decode::<UploadRow>(table, value).map(|row| !row.is_open()),
        Table::BlockRef => table::decode::<BlockRefRow>(table, value).map(|row| !row.is_live()),
        Table::Intent => table::decode(table, value).map(|row| match row {
            IntentRow::Done | IntentRow::Dropped => true,
            IntentRow::Writing { .. } | IntentRow::Abandoned => false,
        }),
        _ => Ok(false),
    }
}

/// Whether an object was deleted so recently, by the clock of a node, that the node still needs its
/// tombstone. `delay` is how long tombstones are kept. One that is dated further ahead than that
/// has a wrong date, and does not count as recent.
///
/// # Errors
/// [`StoreError::Damaged`] for a row that does not decode.
pub fn is_recent_tombstone(
    table: Table,
    value: &[u8],
    now: Timestamp,
    delay: Duration,
) -> Result<bool, StoreError> {
    if table != Table::Object {
        return Ok(false);
    }
    let deleted_at = table::decode::<ObjectRow>(table, value)?.changed_at().wall();
    let lifetime = delay - compute_clock_tolerance(delay);
    Ok(deleted_at.after(lifetime) > now && deleted_at <= now.after(delay))
}

/// How much earlier a holder gives up a tombstone if another node collects it, because clocks
/// differ.
pub fn compute_clock_tolerance(delay: Duration) -> Duration {
    delay / 8
}

/// Whether this node has removed everything that a tombstone voids.
pub(super) fn is_tombstone_obsolete(
    snapshot: &dyn Snapshot,
    table: Table,
    row_key: &[u8],
    value: &[u8],
) -> Result<bool, StoreError> {
    if table == Table::Object {
        // Without the tombstone, an earlier conditional write or change of a lock could be
        // completed.
        let is_claimed = snapshot.get(Table::Claim, row_key)?.is_some();
        if is_claimed || !key::is_version(row_key) {
            return Ok(!is_claimed);
        }
        let tombstone = table::decode(table, value)?;
        return Ok(!versions::is_deleted_but_current(snapshot, row_key, &tombstone)?);
    }
    if table != Table::Intent {
        return Ok(true);
    }
    let voided: &[Table] = match table::decode(table, value)? {
        // For an upload, its parts are tidied. Other data has no parts under its id.
        IntentRow::Done => &[Table::Part],
        IntentRow::Dropped => &[Table::Part, Table::Manifest, Table::BlockList],
        IntentRow::Writing { .. } | IntentRow::Abandoned => return Ok(false),
    };
    let until = key::after_prefix(row_key);
    for table in voided {
        if snapshot.cursor(*table, row_key, until.as_deref())?.advance()? {
            return Ok(false);
        }
    }
    Ok(true)
}
