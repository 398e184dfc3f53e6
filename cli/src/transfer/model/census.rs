//! The facts about a whole bucket that a comparison collects on its way.

/// The number of keys in a bucket, as MinIO's scanner has counted it on the disks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyCount {
    pub keys: u64,
    /// The time of the count, for messages.
    pub time: String,
}

/// The facts about all keys of a bucket, including those that `--exclude` leaves out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// The number of keys in the source's listing, also of those that have only delete markers.
    pub source_keys: u64,
    /// Whether both sides have the same content under some key. Empty objects do not count, because
    /// unrelated buckets often share a folder marker.
    pub has_common_object: bool,
    /// The first key with a version in the cluster that is not known to come from an import. Delete
    /// markers do not count, because those of an import have no mark either.
    pub client_write: Option<String>,
}
