//! The local rows that say whether a database has lost data. The start and the jobs write them.

use mews_base::{date, time::Timestamp};
use mews_cluster::view::View;
use mews_store::{
    SYNCED_LAYOUT_KEY, Stored, Table,
    table::{self, names::MetaKey},
};
use serde::{Deserialize, Serialize};

/// The key of this node's [`Witness`] in [`Table::Meta`].
pub const WITNESS_KEY: &[u8] = MetaKey::Witness.bytes();

/// Since when a database has lost nothing. If it lacks a later row, the row was deleted, or is on a
/// write quorum of the other holders. The same applies to all rows of a node that has
/// [compared](Self::compared) them since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// The end of the last recovery without a read quorum of complete peers, or the time of the
    /// last skipped write quorum. A node that fetches rows adopts the latest time of its sources.
    #[serde(rename = "s")]
    pub since: Timestamp,
    /// The [forced](mews_cluster::view::Ring::forced_version) version that this takes into account.
    #[serde(rename = "f")]
    pub forced: u64,
    /// The greatest `since` of the other members when they had last fetched all rows of this node.
    /// They had these rows after that loss.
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
    pub fn decode(value: Option<&Stored>) -> Option<Self> {
        value.and_then(|value| table::decode(Table::Meta, value).ok())
    }

    /// Whether the database has lost no row that was written at this time. An eighth of the
    /// tombstone delay is for clocks that differ.
    pub fn covers(self, view: &View, written: Timestamp, compared: Timestamp) -> bool {
        self.forced >= view.ring.forced_version()
            && (self.since <= compared
                || self.since.after(view.config.tombstone_delay / 8) <= written)
    }
}

/// The rows of [`Table::Meta`] with which a new database founds a cluster: it lacks nothing, and
/// has never lost anything.
pub fn founding_rows() -> [(&'static [u8], Vec<u8>); 2] {
    let witness = table::encode(&Witness::default());
    [(WITNESS_KEY, witness), (SYNCED_LAYOUT_KEY, 1_u64.to_be_bytes().to_vec())]
}

/// The key in [`Table::Meta`] of the last known [`Loss`]. It stays until the operator confirms it.
pub const LOSS_KEY: &[u8] = MetaKey::Loss.bytes();

/// The value of the row at [`LOSS_KEY`]. It is stored as its text alone.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
pub struct Loss {
    /// `None` if the stored text has no time.
    pub at: Option<Timestamp>,
    /// A sentence for the operator.
    pub text: String,
}

mews_store::impl_decode!(Loss);

const LOSS_PREFIX: &str = "Data loss at ";

impl Loss {
    /// `cause` is a sentence of the log.
    pub fn new(at: Timestamp, cause: &str) -> Self {
        Self { at: Some(at), text: format!("{LOSS_PREFIX}{}: {cause}.", date::to_iso8601(at)) }
    }
}

impl From<String> for Loss {
    /// The only reader of the stored form, `Data loss at TIME: CAUSE.` Any other text is a loss
    /// without a time.
    fn from(text: String) -> Self {
        let parts = text.strip_prefix(LOSS_PREFIX).and_then(|rest| rest.split_once(": "));
        let at = parts.and_then(|(time, _)| date::parse_iso8601(time.as_bytes()));
        Self { at, text }
    }
}

impl Serialize for Loss {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.text.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_is_stored_as_its_text() {
        let loss = Loss::new(Timestamp(1500), "a disk failed: sda");
        let stored = table::encode(&"Data loss at 1970-01-01T00:00:01.500Z: a disk failed: sda.");
        assert_eq!(table::encode(&loss), stored);
        assert_eq!(table::decode(Table::Meta, &stored), Ok(loss));
        assert_eq!(Loss::from("lost".to_owned()).at, None);
    }
}
