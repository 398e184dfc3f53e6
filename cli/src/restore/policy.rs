//! Gives the policy of a restored bucket a name that the cluster accepts.
//!
//! A policy keeps working when its bucket is renamed, and so may have a name that the bucket no
//! longer has. The cluster refuses such a policy when it is written again.

use mews_domain::bucket::mark;
use mews_store::table::access::RESTORE_MARK_PREFIX;

use crate::transfer::{
    model::{
        cluster::ClusterBucket,
        inventory::SourceBucket,
        setting::{POLICY, find_document},
    },
    plan::policy::{is_equal, rename_bucket},
};

/// `existing` is the cluster's bucket that receives `bucket`, unless the restore creates it.
pub fn rename_policy(bucket: &mut SourceBucket, existing: Option<&ClusterBucket>) {
    let Some(document) = bucket.find_setting(POLICY) else { return };
    let present = existing.and_then(|it| find_document(&it.settings, POLICY));
    if let Some(present) = present.filter(|it| is_equal(&drop_names(it), &drop_names(document))) {
        return bucket.replace_setting(POLICY, Some(present.to_owned()));
    }
    let mut names = existing.map_or(&bucket.aliases, |it| &it.aliases).clone();
    names.retain(|name| !name.starts_with(RESTORE_MARK_PREFIX));
    // A restore cannot address a bucket by a local alias. So a bucket without a global one is named
    // by its ID, or by its mark while that ID is unknown.
    let name = match (names.first(), existing) {
        (Some(name), _) => name.clone(),
        (None, Some(existing)) => existing.id.clone(),
        (None, None) => mark::build_creation_mark(&bucket.name()),
    };
    let is_lost = |former: &str| !names.iter().any(|name| name == former);
    if let Some(renamed) = rename_bucket(document, is_lost, &name) {
        bucket.replace_setting(POLICY, Some(renamed));
    }
}

/// The policy with one name in all resources. The name has no effect on what it allows.
fn drop_names(document: &str) -> String {
    rename_bucket(document, |_| true, "-").unwrap_or_else(|| document.to_owned())
}
