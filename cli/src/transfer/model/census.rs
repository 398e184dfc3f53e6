//! The facts about the objects of a whole bucket, on which the plan of an import depends.

/// What is known about objects that a source serves, but does not list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HiddenKeys {
    /// The source lists all its objects.
    #[default]
    Impossible,
    /// MinIO's scanner has counted the keys on its drive, at this time.
    Counted { keys: u64, time: String },
    /// MinIO has no count that would show hidden keys, for this reason.
    Uncounted(String),
}

/// The facts about all keys of one of the cluster's buckets, including those that `--exclude`
/// leaves out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// The first sign that the bucket has data that no import has written.
    pub evidence: Option<Evidence>,
    /// Whether an import has written any version.
    pub has_copies: bool,
    /// Whether any of these copies is not empty. Unrelated buckets often share a folder marker.
    pub has_copied_content: bool,
    /// `None` if the plan does not need it.
    pub overlap: Option<Overlap>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// This key has a version without the mark of an import. Delete markers do not count, because
    /// those of an import have no mark either.
    ClientWrite(String),
    /// This key has a damaged record, which may be a client's.
    DamagedRecord(String),
    /// The bucket cannot be listed, for this reason.
    Unlisted(String),
}

/// How the objects of a bucket relate to those of a bucket of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Overlap {
    /// Both have the same content under some key, and it is not empty.
    Common,
    Disjoint {
        /// Whether the cluster has a copy whose key the source lacks, and that is not excluded.
        has_surplus: bool,
    },
    /// A listing has failed, for this reason.
    Unknown(String),
}
