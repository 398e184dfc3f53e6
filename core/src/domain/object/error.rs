use std::fmt;

use crate::{
    domain::bucket::seal::LiftError, effect::PeerError, http::decode::BodyError, store::StoreError,
};

/// Why an object was not read or written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectError {
    /// Too few replicas have executed a read or a write.
    Peer(PeerError),
    /// The bucket of this name is deleted.
    BucketDeleted(String),
    /// Concurrent deletions of the bucket have sealed it again after each attempt.
    Sealed,
    /// The writer followed outdated rules of the bucket. This node has the new ones now.
    RulesChanged,
    /// The write lost to concurrent writers too often.
    Contended,
    /// The data was dropped before a row named it. Its writer took more than a day, or the cluster assumed that the
    /// writer was gone.
    DataDropped,
    /// The version's lock forbids the change.
    Locked,
    /// Only an owner of the bucket may end a legal hold.
    HoldNeedsOwner,
    /// The client's body was not accepted.
    Body(BodyError),
    /// So many uploads wait for the uplink that this one would time out.
    UplinkFull,
}

impl ObjectError {
    /// Whether the cluster cannot do it at present, but may later.
    pub fn is_unavailable(&self) -> bool {
        use PeerError::{Corrupt, Missing, Store};
        let is_data_lost =
            matches!(self, Self::Peer(Missing | Corrupt | Store(StoreError::Damaged { .. })));
        matches!(self, Self::Peer(_) | Self::RulesChanged | Self::DataDropped) && !is_data_lost
    }

    /// Whether a later retry may succeed: the cluster is unavailable or overloaded.
    pub fn is_temporary(&self) -> bool {
        self.is_unavailable() || matches!(self, Self::Contended | Self::UplinkFull)
    }
}

impl fmt::Display for ObjectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peer(error) => error.fmt(f),
            Self::BucketDeleted(name) => write!(f, "bucket {name:?} is deleted"),
            Self::Sealed => f.write_str("the bucket is being deleted"),
            Self::RulesChanged => f.write_str("the bucket's configuration has just changed"),
            Self::Contended => f.write_str("too many concurrent writes to this key"),
            Self::DataDropped => f.write_str("the write took too long, and its data was dropped"),
            Self::Locked => f.write_str("object lock protects the version"),
            Self::HoldNeedsOwner => f.write_str("only an owner may end a legal hold"),
            Self::Body(error) => write!(f, "invalid body: {error:?}"),
            Self::UplinkFull => f.write_str("too many uploads wait for the uplink"),
        }
    }
}

impl From<PeerError> for ObjectError {
    fn from(error: PeerError) -> Self {
        Self::Peer(error)
    }
}

impl From<LiftError> for ObjectError {
    fn from(error: LiftError) -> Self {
        match error {
            LiftError::Deleted { name } => Self::BucketDeleted(name),
            LiftError::Peer(error) => Self::Peer(error),
        }
    }
}
