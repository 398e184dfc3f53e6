//! Errors of a node's database and of requests to nodes, and the text of a library's error.

use serde::{Deserialize, Serialize};

use crate::table::Table;

/// The text of an error, followed by those of its causes. Some libraries give the reason only
/// there.
pub fn describe_with_causes(error: impl std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

/// Errors of the local database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StoreError {
    /// The engine failed to read or write: a full or failing disk. The text is the engine's.
    #[error("metadata database: {0}")]
    Engine(String),
    /// A row does not decode: the database is damaged, or newer than this program.
    #[error("metadata database: damaged row in table {}: {reason}", table.name())]
    Damaged { table: Table, reason: String },
    /// The writer has stopped; this process commits nothing more.
    #[error("metadata database: closed")]
    Closed,
}

/// Why a node (this one or a peer) did not execute a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PeerError {
    /// There is no connection to it.
    #[error("node unreachable")]
    Unreachable,
    #[error("node timed out")]
    TimedOut,
    /// Too many requests are queued to it or in progress there.
    #[error("node is busy")]
    Busy,
    /// The sender's layout is older than any in force there. The sender must receive the newer one
    /// first.
    #[error("the cluster layout changed")]
    Outdated,
    /// It is still fetching rows that its database has lost or never had. So it cannot tell whether
    /// a missing row exists.
    #[error("node is still syncing")]
    Syncing,
    /// Its response or the request does not decode: an incompatible release, or damage.
    #[error("invalid message")]
    Malformed,
    #[error("{0}")]
    Store(StoreError),
    #[error("block missing")]
    Missing,
    /// It has the block, but damaged, and has set the file aside.
    #[error("block is damaged")]
    Corrupt,
    /// Its data directories have only their reserve left: it accepts only requests that free space.
    #[error("data directories are full, except for the reserve")]
    Full,
    /// Its disk failed. The text is the operating system's.
    #[error("disk error: {0}")]
    Disk(String),
    /// The disk of its database has only its reserve left: it accepts only requests that free
    /// space.
    #[error("the disk of metadata_dir is full, except for the reserve")]
    MetadataFull,
}

impl From<StoreError> for PeerError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl PeerError {
    /// Whether a retry may succeed once other nodes are back or have room.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Unreachable
            | Self::TimedOut
            | Self::Busy
            | Self::Outdated
            | Self::Syncing
            | Self::Full
            | Self::MetadataFull => true,
            Self::Malformed | Self::Store(_) | Self::Missing | Self::Corrupt | Self::Disk(_) => {
                false
            }
        }
    }
}
