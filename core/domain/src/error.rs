use mews_cluster::{effect::PeerError, quorum::AccessChangeError};
use mews_store::StoreError;

/// The error of an operation on buckets or access keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// No bucket has this ID, ID prefix or name.
    NoSuchBucket(String),
    /// No access key has this ID, ID prefix or name.
    NoSuchKey(String),
    /// The search text, and two of its matches.
    Ambiguous(String, [String; 2]),
    KeyExists(String),
    /// There was an access key with this ID, which is never used again.
    KeyDeleted(String),
    /// The requested access key was deleted.
    NoLongerKey(String),
    NameTaken(String),
    /// The bucket does not have this name.
    NoSuchAlias(String),
    /// A bucket keeps its last name: without one, nobody could reach its objects.
    LastAlias,
    /// The key keeps these permissions for a prefix, because it has them for this shorter one, or
    /// for the whole bucket.
    BroaderGrant(Option<String>, mews_store::table::access::Permissions),
    /// A collection is full. The text names the limit, and what to do.
    Limit(String),
    /// Concurrent writers have prevented or replaced a change of this row.
    Contended(String),
    /// A change that may take access away has reached too few nodes.
    Unconfirmed(AccessChangeError),
    /// Too few nodes answer.
    Peer(PeerError),
}

impl From<PeerError> for Error {
    fn from(error: PeerError) -> Self {
        Self::Peer(error)
    }
}

impl From<AccessChangeError> for Error {
    fn from(error: AccessChangeError) -> Self {
        Self::Unconfirmed(error)
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        Self::Peer(PeerError::Store(error))
    }
}
