//! Finds the buckets that a restore has not finished. The backup may have the only copies of the
//! objects that they lack.

use std::{collections::BTreeMap, path::Path};

use mews_admin_api::api::BucketRecord;
use mews_base::shell::quote;
use mews_cluster::problem::join_some;
use mews_domain::bucket::mark;

use crate::failure::Failure;

/// Removes the marks of restores from the aliases of a bucket, so that no folder and no restored
/// bucket is named after one. Returns whether the bucket had any.
pub fn strip_marks(bucket: &mut BucketRecord) -> bool {
    let aliases = std::mem::take(&mut bucket.global_aliases);
    let mut names: Vec<&str> = aliases.iter().map(String::as_str).collect();
    let marks = mark::list_marks(&bucket.id, &names, bucket.creator.is_some());
    names.retain(|name| !marks.contains(name));
    bucket.global_aliases = names.into_iter().map(str::to_owned).collect();
    !marks.is_empty()
}

/// Strips the marks of all buckets, and returns the names of the marked ones by their IDs.
///
/// It also removes the buckets that a restore has created, but not yet named. They are empty. As
/// buckets of their own in the backup, they would keep the repeated restore from filling them.
pub fn take_unfinished(buckets: &mut Vec<BucketRecord>) -> BTreeMap<String, String> {
    let mut unfinished = BTreeMap::new();
    buckets.retain_mut(|bucket| {
        if !strip_marks(bucket) {
            return true;
        }
        let name = bucket.global_aliases.first();
        unfinished.insert(bucket.id.clone(), name.unwrap_or(&bucket.id).clone());
        name.is_some() || bucket.grants.iter().any(|grant| !grant.local_aliases.is_empty())
    });
    unfinished
}

/// The error of `--adopt` for the folder `dir`, while the restore of these buckets is unfinished.
pub fn refuse_adoption(unfinished: &BTreeMap<String, String>, dir: &Path) -> Failure {
    let names = join_some(&Vec::from_iter(unfinished.values().cloned()));
    Failure::Failed(format!(
        "--adopt is refused, because the restore of these buckets has not finished: {names}. The \
         backup may have the only copies of their missing objects. Repeat `mews restore {}` with \
         the same options, or keep the buckets as they are with `mews fix`. If the folder already \
         belongs to this store, leave out --adopt",
        quote(&dir.to_string_lossy())
    ))
}
