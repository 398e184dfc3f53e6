//! The origin of a database: the cluster to which its rows belong.

use mews_base::{id::ClusterId, time::Timestamp};
use serde::{Deserialize, Serialize};

use super::names::MetaKey;

/// The key of the [`OriginRow`] in [`Table::Meta`](crate::Table::Meta). A new database has none until its first sync.
pub const ORIGIN_KEY: &[u8] = MetaKey::Origin.bytes();

/// Snapshots keep this row, so a restored database knows whether it is still in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginRow {
    /// `None` if the database is from a release that has not recorded it.
    #[serde(rename = "c", default)]
    pub cluster: Option<ClusterId>,
    /// Since when the database has rows that this cluster may never have had. `None` once the other nodes have fetched them.
    #[serde(rename = "f", default)]
    pub foreign_since: Option<Timestamp>,
}
