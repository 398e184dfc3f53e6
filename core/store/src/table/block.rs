//! Rows about blocks: the block lists of data, references to blocks, and the number of references
//! on this node.

use mews_base::{
    id::{Hash, Position},
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

/// The value of a row in [`Table::BlockList`](crate::Table::BlockList), keyed by (data id, offset).
/// Immutable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockListRow {
    #[serde(rename = "h")]
    pub block: Hash,
    /// Its length in plain bytes.
    #[serde(rename = "l")]
    pub len: u32,
}

/// The value of a row in [`Table::BlockRef`](crate::Table::BlockRef), keyed by (block, data id).
/// Dropped wins merges: a data id, once dropped, never comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BlockRefForm", into = "BlockRefForm")]
pub enum BlockRefRow {
    Live {
        /// The ring position of the data's block list. Missing in rows of single-node releases.
        owner: Option<Position>,
    },
    Dropped,
}

impl BlockRefRow {
    pub fn is_live(self) -> bool {
        match self {
            Self::Live { .. } => true,
            Self::Dropped => false,
        }
    }
}

/// A [`BlockRefRow`] as it is encoded. The form without an owner is older.
#[derive(Serialize, Deserialize)]
enum BlockRefForm {
    #[serde(rename = "l")]
    Live,
    #[serde(rename = "o")]
    Owned(Position),
    #[serde(rename = "d")]
    Dropped,
}

impl From<BlockRefForm> for BlockRefRow {
    fn from(form: BlockRefForm) -> Self {
        match form {
            BlockRefForm::Live => Self::Live { owner: None },
            BlockRefForm::Owned(owner) => Self::Live { owner: Some(owner) },
            BlockRefForm::Dropped => Self::Dropped,
        }
    }
}

impl From<BlockRefRow> for BlockRefForm {
    fn from(row: BlockRefRow) -> Self {
        match row {
            BlockRefRow::Live { owner: None } => Self::Live,
            BlockRefRow::Live { owner: Some(owner) } => Self::Owned(owner),
            BlockRefRow::Dropped => Self::Dropped,
        }
    }
}

/// The value of a row in [`Table::BlockCount`](crate::Table::BlockCount). Local; kept by the hook
/// of `BlockRef`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockCountRow {
    /// Live references. At zero the block is queued to be reaped.
    #[serde(rename = "n")]
    pub refs: u64,
    /// When the count reached zero. Missing in rows from before metadata snapshots existed.
    #[serde(rename = "z", default, skip_serializing_if = "Option::is_none")]
    pub unreferenced_at: Option<Timestamp>,
    /// The [epoch](crate::snapshots) of the first reference. Missing for epoch 0.
    #[serde(rename = "f", default, skip_serializing_if = "Option::is_none")]
    pub first_epoch: Option<u64>,
    /// The epoch in which the count reached zero. Missing for epoch 0, and while there are
    /// references.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub last_epoch: Option<u64>,
    /// Two random bytes of the ID of the data whose reference went last. They keep the blocks of
    /// one object together in the [parked](super::key::parked) range of the queue. Missing while
    /// there are references, and after a recount.
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    pub last_data: Option<u16>,
}

/// The value of a row in [`Table::Fetch`](crate::Table::Fetch), keyed by block. Local. Rewritten
/// each time a block is found missing or damaged, so that a job that has checked the file before
/// does not remove the new row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRow {
    #[serde(rename = "t")]
    pub queued_at: Timestamp,
    /// The node that has just written the block. Stored rows may have it, but nothing reads it.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<mews_base::id::NodeId>,
}

/// The value of a row in [`Table::BlockError`](crate::Table::BlockError), keyed by block. Local.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockErrorRow {
    /// Consecutive failures to fetch the block.
    #[serde(rename = "n")]
    pub errors: u32,
    #[serde(rename = "f")]
    pub first_failure: Timestamp,
    #[serde(rename = "l")]
    pub last_failure: Timestamp,
    #[serde(rename = "x")]
    pub next_attempt: Timestamp,
    /// The reason, for operators.
    #[serde(rename = "r")]
    pub reason: String,
    /// The reason, for decisions. Releases before 0.5.0 write none.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<BlockErrorCause>,
    /// With [`BlockErrorCause::GivenUp`], the nodes that the last fetch could not reach. Releases
    /// before 0.10.0 write none.
    #[serde(rename = "u", default, skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<mews_base::id::NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockErrorCause {
    /// It is lost, and only leftover references need it.
    #[serde(rename = "g")]
    GivenUp,
    /// This node no longer holds the block.
    #[serde(rename = "m")]
    Moved,
    /// No node has provided it. These were unreachable; there may be none.
    #[serde(rename = "p")]
    NotProvided(Vec<mews_base::id::NodeId>),
}
