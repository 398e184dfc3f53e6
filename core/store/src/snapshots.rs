//! The rows in [`Table::Meta`] about snapshots of the database.
//!
//! No clock decides which blocks a snapshot can refer to. The *epoch* is a counter that rises
//! before and after each snapshot. A block's count has the epochs of its first reference and of the
//! drop of its last one.

use mews_base::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    Snapshot, StoreError, Table,
    digest::Fingerprint,
    read::read_sound,
    table::{block::BlockCountRow, names::MetaKey},
};

/// The key of the epoch, a `u64`. It is missing until the first snapshot that holds blocks.
pub const EPOCH_KEY: &[u8] = MetaKey::SnapshotEpoch.bytes();

/// The key of the snapshots that this database has made, as a list of [`OwnSnapshot`], oldest
/// first. It may remove only these. The list of a [copy](crate::copy) is empty: once that is
/// restored, the snapshots on disk are those of a lost database.
pub const OWN_SNAPSHOTS_KEY: &[u8] = MetaKey::OwnSnapshots.bytes();

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnSnapshot {
    /// The time in its name.
    #[serde(rename = "t")]
    pub at: Timestamp,
    #[serde(rename = "d")]
    pub is_daily: bool,
    /// False while it is being made, and after a crash during that.
    #[serde(rename = "c")]
    pub is_complete: bool,
    /// Set only for a daily snapshot that may stand for later days, if the database stays in this
    /// state.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub state: Option<CopiedState>,
}

/// The state of the database at the beginning of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedState {
    /// Of all replicated rows, except for the reports of backups.
    #[serde(rename = "f")]
    pub fingerprint: Fingerprint,
    /// See [`DailyHold::layout_version`].
    #[serde(rename = "v")]
    pub layout_version: u64,
    /// When the database was last found in this state.
    #[serde(rename = "t")]
    pub seen_at: Timestamp,
}

/// The value of the row at [`key::snapshot`](crate::table::key::snapshot): a snapshot's hold on
/// blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldRow {
    /// The epoch in which the copy began.
    #[serde(rename = "f")]
    pub first_epoch: u64,
    /// The epoch in which it ended. It is the same, unless another snapshot was requested
    /// meanwhile.
    #[serde(rename = "l")]
    pub last_epoch: u64,
    /// The start of the hold. Unlike the name of the snapshot, it is corrected if the clock was
    /// wrong.
    #[serde(rename = "s")]
    pub since: Timestamp,
    /// Only in the hold of a daily snapshot.
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    pub daily: Option<DailyHold>,
}

/// The further state of the hold of a daily snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DailyHold {
    /// The layout version whose rows the snapshot has; 0 during a layout change.
    #[serde(rename = "v")]
    pub layout_version: u64,
    /// The node held every partition, so the snapshot is complete under any later layout.
    #[serde(rename = "a")]
    pub has_all_partitions: bool,
    /// When the next daily snapshot was complete.
    #[serde(rename = "r")]
    pub replaced_at: Option<Timestamp>,
    /// Only release 0.5.0 sets it. From then on, the snapshot holds nothing.
    #[serde(rename = "e")]
    pub ended_at: Option<Timestamp>,
    /// Only release 0.5.0 sets it: the due time of the blocks that it has postponed for the
    /// snapshot.
    #[serde(rename = "t")]
    pub due: Timestamp,
    /// An estimate of the size of the files that it holds.
    #[serde(rename = "b")]
    pub bytes: u64,
    /// Deletions up to this time may have lost their data, because a disk was tight.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub shortened_until: Option<Timestamp>,
    /// Deletions up to this time may have lost their rows too, because a snapshot was lost, or
    /// removed for room.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub removed_until: Option<Timestamp>,
}

/// The key of the [`SalvageRow`].
pub const SALVAGED_KEY: &[u8] = MetaKey::Salvaged.bytes();

/// A [salvage](crate::redb::salvage) has lost rows. The row stays until the node has recovered
/// them, or the operator has confirmed the loss. Until then no block is reaped, because an earlier
/// snapshot may be restored instead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SalvageRow {
    /// The times of the earlier snapshots, which stay.
    #[serde(rename = "s")]
    pub snapshots: Vec<Timestamp>,
    /// Whether the search for unreadable objects was launched.
    #[serde(rename = "c")]
    pub is_checked: bool,
    /// The time of the first salvage whose loss is still open. Absent before 0.10.0.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub began_at: Option<Timestamp>,
}

crate::impl_decode!(Vec<OwnSnapshot>, HoldRow, SalvageRow);

impl SalvageRow {
    /// The row for a salvage that has just lost some of these rows.
    pub fn begin(rows: &dyn Snapshot) -> Result<Self, StoreError> {
        let own: Option<Vec<OwnSnapshot>> = read_sound(rows, Table::Meta, OWN_SNAPSHOTS_KEY)?;
        let open: Option<Self> = read_sound(rows, Table::Meta, SALVAGED_KEY)?;
        Ok(Self {
            snapshots: own.iter().flatten().map(|own| own.at).collect(),
            is_checked: false,
            began_at: open.and_then(|open| open.began_at),
        })
    }

    /// Dates the row, unless an earlier salvage has done so. The clock may be behind just after a
    /// boot, so the date is not before any snapshot.
    #[must_use]
    pub fn with_date(self, now: Timestamp) -> Self {
        let date = self.snapshots.iter().copied().fold(now, Timestamp::max);
        Self { began_at: self.began_at.or(Some(date)), ..self }
    }
}

impl HoldRow {
    pub fn new(epoch: u64, since: Timestamp) -> Self {
        Self { first_epoch: epoch, last_epoch: epoch, since, daily: None }
    }

    /// Whether the block may have had a reference while the snapshot was made, and has none now.
    pub fn covers(self, count: &BlockCountRow) -> bool {
        count.unreferenced_at.is_some()
            && count.first_epoch.unwrap_or(0) <= self.last_epoch
            && self.first_epoch <= count.last_epoch.unwrap_or(0)
    }
}

/// `None` for epoch 0, and if the row is damaged.
pub(crate) fn read_epoch(rows: &dyn Snapshot) -> Result<Option<u64>, StoreError> {
    read_sound(rows, Table::Meta, EPOCH_KEY)
}
