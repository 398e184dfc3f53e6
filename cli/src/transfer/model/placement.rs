//! Where a bucket of the source goes, and how the transfer relates to the bucket that it finds
//! there.

use mews_domain::bucket::readers::Readers;

use super::{
    census::Evidence,
    cluster::{ClusterBucket, ClusterInventory},
};

#[derive(Clone, Debug, Default)]
pub struct Placement {
    pub destination: Destination,
    pub treatment: Treatment,
    pub stance: Stance,
    /// For the stance `AfterCutover`: its cause.
    pub witness: Option<Witness>,
    /// `None` if the objects may have any readers.
    pub limit: Option<ReaderLimit>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Destination {
    /// Into a bucket that the plan creates.
    #[default]
    New,
    /// Into the bucket with this position in the cluster's inventory.
    Existing(usize),
    /// The bucket cannot be transferred, for a reason that the notes give.
    Nowhere,
}

impl Destination {
    /// The existing bucket in `cluster` that this destination means.
    pub fn find_bucket(self, cluster: &ClusterInventory) -> Option<&ClusterBucket> {
        match self {
            Self::Existing(position) => cluster.buckets.get(position),
            Self::New | Self::Nowhere => None,
        }
    }
}

/// Which side has the later decisions about a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stance {
    /// An import creates the bucket, and no client writes to the cluster yet.
    Fresh,
    /// An import continues the bucket, and no client writes to the cluster yet.
    #[default]
    Following,
    /// Clients write to the cluster, so the source of the import shows the past.
    AfterCutover,
    /// The source is a folder, which shows the past, too.
    Restoring,
    /// `mews restore --objects-only`.
    ObjectsOnly,
}

/// The bucket that shows that clients may write to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Witness {
    /// Its name in the cluster.
    pub bucket: String,
    pub evidence: Evidence,
    /// Whether an import has filled the bucket. If not, its objects say nothing about other
    /// buckets.
    pub is_imported: bool,
}

/// How public the objects of a restore were in the backup.
#[derive(Clone, Debug, Default)]
pub struct ReaderLimit {
    pub readers: Readers,
    /// Whether even the user's consent does not lift the limit, because the backup may have objects
    /// that the owner deleted before publishing the bucket.
    pub is_final: bool,
}

/// How much a transfer may change about a bucket of the cluster. An import always has `Compare`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Treatment {
    /// The bucket may be in use. Its settings and permissions are compared, but a change that could
    /// undo somebody's decision needs `--overwrite`.
    #[default]
    Compare,
    /// The bucket only gets objects. Its settings and permissions are not even compared.
    ObjectsOnly,
    /// The restore creates the bucket, or finds it unused. Nobody can have decided anything about
    /// it, so it gets all settings of the backup. Its access still needs consent.
    Create,
    /// An interrupted restore has created the bucket, and has written its first settings, which the
    /// owner may have changed since. The bucket gets its remaining objects, and the settings that
    /// must be written after the objects.
    Finish,
}

impl Treatment {
    /// Whether the bucket is the work of this restore, or of an interrupted one.
    pub fn is_unfinished(self) -> bool {
        matches!(self, Self::Create | Self::Finish)
    }
}
