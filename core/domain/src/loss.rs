//! The local rows that say whether a database has lost data. The start and the jobs write them.

use mews_base::{date, time::Timestamp};
use mews_cluster::view::View;
use mews_store::{SYNCED_LAYOUT_KEY, Table, table};
use serde::{Deserialize, Serialize};

/// The key of this node's [`Witness`] in [`Table::Meta`].
pub const WITNESS_KEY: &[u8] = b"witness";

/// Since when a database has lost nothing. If it lacks a later row, the row was deleted, or is on a write quorum of the
/// other holders. The same applies to all rows of a node that has [compared](Self::compared) them since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    #[serde(rename = "s")]
    pub since: Timestamp,
    /// The [forced](mews_cluster::view::Ring::forced_version) version that this takes into account.
    #[serde(rename = "f")]
    pub forced: u64,
    /// The greatest `since` of the other members when they had last fetched all rows of this node. They had these rows
    /// after that loss.
    #[serde(rename = "c", default)]
    pub compared: Timestamp,
    /// Since when others fetch all its rows: its last recovery or layout change.
    #[serde(rename = "w", default)]
    pub complete_since: Timestamp,
    /// The beginning of the last run that has fetched the rows of all storage nodes.
    #[serde(rename = "a", default)]
    pub last_full_sync: Timestamp,
}

mews_store::impl_decode!(Witness);

impl Witness {
    pub fn decode(value: Option<&Vec<u8>>) -> Option<Self> {
        value.and_then(|value| table::decode(Table::Meta, value).ok())
    }

    /// Whether the database has lost no row that was written at this time. An eighth of the tombstone delay is for
    /// clocks that differ.
    pub fn covers(self, view: &View, written: Timestamp, compared: Timestamp) -> bool {
        self.forced >= view.ring.forced_version()
            && (self.since <= compared
                || self.since.after(view.config.tombstone_delay / 8) <= written)
    }
}

/// The rows of [`Table::Meta`] with which a new database founds a cluster: it lacks nothing, and has never lost anything.
pub fn founding_rows() -> [(&'static [u8], Vec<u8>); 2] {
    let witness = table::encode(&Witness::default());
    [(WITNESS_KEY, witness), (SYNCED_LAYOUT_KEY, 1_u64.to_be_bytes().to_vec())]
}

/// The key in [`Table::Meta`] of the text about the last known loss. It stays until the operator confirms it.
pub const LOSS_KEY: &[u8] = b"loss";

/// The value of the row at [`LOSS_KEY`]. `cause` is a sentence of the log.
pub fn describe_loss(at: Timestamp, cause: &str) -> String {
    format!("Data loss at {}: {cause}.", date::to_iso8601(at))
}

/// The time in a text of [`describe_loss`].
pub fn parse_loss_time(text: &str) -> Option<Timestamp> {
    let (time, _) = text.strip_prefix("Data loss at ")?.split_once(": ")?;
    date::parse_iso8601(time.as_bytes())
}
