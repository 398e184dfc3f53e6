//! The origin of a database: the cluster to which its rows belong.

use mews_base::{id::ClusterId, time::Timestamp};
use serde::{Deserialize, Serialize};

use super::names::MetaKey;

/// The key of the [`OriginRow`] in [`Table::Meta`](crate::Table::Meta). A new database has none
/// until its first sync.
pub const ORIGIN_KEY: &[u8] = MetaKey::Origin.bytes();

/// Snapshots keep this row, so a restored database knows whether it is still in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginRow {
    /// `None` if the database is from a release that has not recorded it.
    #[serde(rename = "c", default)]
    pub cluster: Option<ClusterId>,
    /// Since when the database has rows that this cluster may never have had. `None` once the other
    /// nodes have fetched them.
    #[serde(rename = "f", default)]
    pub foreign_since: Option<Timestamp>,
}

/// The key of the [`RestoredRow`] in [`Table::Meta`](crate::Table::Meta).
pub const RESTORED_KEY: &[u8] = MetaKey::Restored.bytes();

/// The snapshot from which `mewsd restore` has made this database, if that snapshot was not known
/// to be from the node's own cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredRow {
    /// The cluster of the snapshot.
    #[serde(rename = "c")]
    pub cluster: ClusterId,
    /// The time in the snapshot's name. 0 if the name had none, so that all snapshots are newer.
    #[serde(rename = "t")]
    pub at: Timestamp,
    /// The operator has since accepted the loss on this node.
    #[serde(rename = "a")]
    pub is_accepted: bool,
}
