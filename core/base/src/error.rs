//! Errors of a node's database and of requests to nodes.

use serde::{Deserialize, Serialize};

use crate::table::Table;

/// Errors of the local database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreError {
    /// The engine failed to read or write: a full or failing disk. The text is the engine's.
    Engine(String),
    /// A row does not decode: the database is damaged, or newer than this program.
    Damaged { table: Table, reason: String },
    /// The writer has stopped; this process commits nothing more.
    Closed,
}

impl std::fmt::Display for StoreError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Engine(reason) => write!(f, "metadata database: {reason}"),
            Self::Damaged { table, reason } => {
                write!(f, "metadata database: damaged row in table {}: {reason}", table.name())
            }
            Self::Closed => write!(f, "metadata database: closed"),
        }
    }
}

impl std::error::Error for StoreError {}

/// Why a node (this one or a peer) did not execute a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerError {
    /// There is no connection to it.
    Unreachable,
    TimedOut,
    /// Too many requests are queued to it or in progress there.
    Busy,
    /// The sender's layout is older than any in force there. The sender must receive the newer one first.
    Outdated,
    /// It is still fetching rows that its database has lost or never had. So it cannot tell whether a missing row
    /// exists.
    Syncing,
    /// Its response or the request does not decode: an incompatible release, or damage.
    Malformed,
    Store(StoreError),
    Missing,
    /// It has the block, but damaged, and has set the file aside.
    Corrupt,
    /// Its data directories have only their reserve left: it accepts only requests that free space.
    Full,
    /// Its disk failed. The text is the operating system's.
    Disk(String),
    /// The disk of its database has only its reserve left: it accepts only requests that free space.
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

impl std::fmt::Display for PeerError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unreachable => write!(f, "node unreachable"),
            Self::TimedOut => write!(f, "node timed out"),
            Self::Busy => write!(f, "node is busy"),
            Self::Outdated => write!(f, "the cluster layout changed"),
            Self::Syncing => write!(f, "node is still syncing"),
            Self::Malformed => write!(f, "invalid message"),
            Self::Store(error) => error.fmt(f),
            Self::Missing => write!(f, "block missing"),
            Self::Corrupt => write!(f, "block is damaged"),
            Self::Full => write!(f, "data directories are full, except for the reserve"),
            Self::Disk(reason) => write!(f, "disk error: {reason}"),
            Self::MetadataFull => {
                write!(f, "the disk of metadata_dir is full, except for the reserve")
            }
        }
    }
}

impl std::error::Error for PeerError {}
