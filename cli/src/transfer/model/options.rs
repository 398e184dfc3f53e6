//! The options that `mews import` and `mews restore` share. Most fields are the flag of that name.

use std::rc::Rc;

use super::{
    exclusion::{BucketName, Exclusions},
    inventory::SourceBucket,
};
use crate::failure::Failure;

/// Whether a transfer may let an access key or the public do more than the cluster allows now.
/// Neither `--yes` nor `--overwrite` is such a consent. An import needs it only after the cutover,
/// and for access that it has given before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessConsent {
    /// All further access is withheld, and reported.
    #[default]
    Missing,
    /// The access that the source is known to give today returns, but nothing beyond it: no secret
    /// that may have been rotated, and no object that would be more public than at the source.
    Implied,
    /// The user has passed `--allow-access`, or has agreed at a terminal.
    Given,
}

/// The options that let a transfer take further steps. Only `plan::decision` reads them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// Let the source win wherever the cluster differs.
    pub overwrite: bool,
    /// For an import: delete the copies of objects that the source no longer has.
    pub delete: bool,
    /// For an import: copy although clients write to the cluster.
    pub after_cutover: bool,
    pub consent: AccessConsent,
}

#[derive(Clone, Debug, Default)]
pub struct TransferOptions {
    /// The buckets to transfer; empty for all.
    pub bucket: Vec<String>,
    /// Patterns for the buckets, or for the objects as `BUCKET/KEY`, to leave out.
    pub exclude: Rc<Exclusions>,
    /// The S3 endpoint of the cluster, if an import must not ask the Admin API for it.
    pub endpoint: Option<String>,
    /// The number of objects that are copied at the same time.
    pub connections: usize,
    /// Only show what would change.
    pub diff: bool,
    /// Only compare both sides, including the content of each object.
    pub verify: bool,
    pub flags: Flags,
    /// No flag, but a part of `mews fix`: copy only the keys of which the cluster has no version at
    /// all, and name each key that is missing or differs.
    pub only_missing: bool,
    /// Do not verify contents against their ETags, because those of the source are no MD5 sums.
    pub ignore_etags: bool,
    /// Do not ask for a confirmation.
    pub yes: bool,
}

impl TransferOptions {
    /// Fails if `--bucket` has a name that is not among the `names` of the source's buckets.
    pub fn check_bucket_names(&self, names: &[String]) -> Result<(), Failure> {
        match self.bucket.iter().find(|name| !names.contains(name)) {
            Some(name) => Err(Failure::Failed(format!("the source has no bucket {name}"))),
            None => Ok(()),
        }
    }

    /// Whether `--bucket` and `--exclude` select the bucket with this name.
    pub fn selects_name(&self, name: &str) -> bool {
        self.is_wanted(name) && !self.exclude.excludes_bucket(name, &[BucketName::from_alias(name)])
    }

    /// Whether a bucket is selected by one of its names, and excluded by none of them.
    pub fn selects_bucket(&self, bucket: &SourceBucket) -> bool {
        bucket.list_names().iter().any(|name| self.is_wanted(name))
            && !self.exclude.excludes_bucket(&bucket.name(), &bucket.list_pattern_names())
    }

    fn is_wanted(&self, name: &str) -> bool {
        self.bucket.is_empty() || self.bucket.iter().any(|wanted| wanted == name)
    }
}
