//! Rows for consensus on the owner of an alias: the state of one CASPaxos acceptor (Rystsov,
//! "CASPaxos: Replicated State Machines without logs", 2018). Local and never synced: the promise
//! of another node does not bind this one.

use mews_base::id::NodeId;
use serde::{Deserialize, Serialize};

use super::{access::AliasRow, encode, merge::Row};
use crate::Table;

/// A number that two proposers never share; the greater one supersedes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Ballot {
    /// Greater than any that its proposer had seen.
    #[serde(rename = "c")]
    pub counter: u64,
    #[serde(rename = "n")]
    pub node: NodeId,
    /// Distinguishes concurrent proposals of one node.
    #[serde(rename = "r")]
    pub random: u64,
}

/// The value of a row in [`Table::Ballot`], keyed by the alias.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BallotRow {
    /// The promise: smaller ballots are not accepted.
    #[serde(rename = "p")]
    pub promised: Ballot,
    /// The last proposal accepted.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub accepted: Option<Accepted>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    #[serde(rename = "b")]
    pub ballot: Ballot,
    /// The new value of the alias.
    #[serde(rename = "v")]
    pub alias: AliasRow,
    /// Rows to write with the proposal, so that any node can complete it.
    #[serde(rename = "w", default, skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<FullCopyRow>,
}

/// A row of a full-copy table, encoded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullCopyRow {
    /// Index of the table in [`Table::ALL`].
    #[serde(rename = "t")]
    pub table: u8,
    #[serde(rename = "k", with = "serde_bytes")]
    pub key: Vec<u8>,
    #[serde(rename = "v", with = "serde_bytes")]
    pub value: Vec<u8>,
}

impl FullCopyRow {
    /// Encodes a row of its table.
    pub fn new<R: Row>(key: impl Into<Vec<u8>>, row: &R) -> Self {
        Self { table: R::TABLE.into(), key: key.into(), value: encode(row) }
    }

    /// `None` if this release does not know the table.
    pub fn table(&self) -> Option<Table> {
        Table::ALL.get(usize::from(self.table)).copied()
    }
}
