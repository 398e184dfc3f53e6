use mews_cluster::effect::PeerError;
use mews_http::decode::BodyError;
use mews_store::StoreError;

use crate::bucket::seal::LiftError;

/// Why an object was not read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    /// Too few replicas have executed a read or a write.
    #[error("{0}")]
    Peer(PeerError),
    /// The bucket of this name is deleted.
    #[error("bucket {0:?} is deleted")]
    BucketDeleted(String),
    /// Concurrent deletions of the bucket have sealed it again after each attempt.
    #[error("the bucket is being deleted")]
    Sealed,
    /// The writer followed outdated rules of the bucket. This node has the new ones now.
    #[error("the bucket's configuration has just changed")]
    RulesChanged,
    /// The write lost to concurrent writers too often.
    #[error("too many concurrent writes to this key")]
    Contended,
    /// The data was dropped before a row named it. Its writer took more than a day, or the cluster
    /// assumed that the writer was gone.
    #[error("the write took too long, and its data was dropped")]
    DataDropped,
    /// The version's lock forbids the change.
    #[error("object lock protects the version")]
    Locked,
    /// The retention has ended by this node's clock, but that clock has jumped or the node was off,
    /// and nobody has confirmed the clock.
    #[error("object lock protects the version until the clock is confirmed")]
    LockedUntilClockIsConfirmed,
    /// Only an owner of the bucket may end a legal hold.
    #[error("only an owner may end a legal hold")]
    HoldNeedsOwner,
    /// The client's body was not accepted.
    #[error("invalid body: {0:?}")]
    Body(BodyError),
    /// So many uploads wait for the uplink that this one would time out.
    #[error("too many uploads wait for the uplink")]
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
