//! Describes the work on the objects of one bucket: from where to where, and how far it goes.

use crate::{
    client::{S3Bucket, S3Store},
    transfer::{
        model::{exclusion::BucketName, source::ObjectSource, version::ObjectFeatures},
        plan::{decision::Verdicts, review::AccessReview, settings::TargetFeatures},
    },
};

/// A bucket of the source, and the bucket of the cluster that receives its objects.
#[derive(Clone)]
pub struct BucketPair {
    /// The name of the bucket in messages.
    pub name: String,
    /// The names that `--exclude` matches.
    pub pattern_names: Vec<BucketName>,
    pub source: ObjectSource,
    /// The S3 API of the cluster.
    pub cluster: S3Store,
    /// The cluster's bucket, for reading and writing contents. It is `None` in a preview if the
    /// bucket is new, and in that of an import, which has no access key yet.
    pub target: Option<S3Bucket>,
    /// The same bucket at the Admin API, which lists its records. `None` if the bucket is new.
    pub records: Option<S3Bucket>,
    /// Whether all versions are listed, and not only the current objects.
    pub lists_versions: bool,
    pub source_features: ObjectFeatures,
    pub target_features: TargetFeatures,
    /// Whether this restore or an interrupted one has created the bucket, so that the versions in
    /// it come from the restore, and not from clients.
    pub is_unfinished: bool,
    /// Whether the cluster has an encryption key for SSE-S3.
    pub can_encrypt: bool,
    pub verdicts: Verdicts,
    /// How public the transfer may make the objects.
    pub access_review: AccessReview,
}

/// What is done with each object key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMode {
    /// Count what would be copied, and change nothing.
    Preview,
    /// Like `Preview`, but also read and compare the contents that both sides have.
    Verify,
    /// For `mews import --delete`: work only on the keys that the source no longer has.
    Delete,
    Copy,
    /// Work only on versions whose data the cluster has lost.
    Heal(HealStep),
}

/// The steps that give lost versions their data back, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealStep {
    /// For the preview: count the lost versions whose content the folder has.
    Find,
    /// Upload the data again without creating an object, which heals most versions in place.
    Refill,
    /// Replace each current version that is still lost by a new one.
    Rewrite,
}
