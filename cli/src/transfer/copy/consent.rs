//! Takes the tags and ACLs out of a copy that would give access without the user's consent. The
//! tally gets the reason for each.

use std::collections::BTreeMap;

use super::worker::KeyWorker;
use crate::transfer::{
    model::{attributes::Attributes, version::VersionInfo},
    plan::{
        decision::{Step, Verdict},
        review::gives_access_by_acl,
        versions::VersionMatch,
    },
};

/// Makes each version of the source private, unless its copy in the target has the same ACL
/// already. So no object gains access, and a copy with any other ACL counts as different.
pub fn remove_new_acls(source: &mut [VersionInfo], target: &[VersionInfo], found: &VersionMatch) {
    let copies: BTreeMap<usize, usize> = found.matched.iter().copied().collect();
    for (position, version) in source.iter_mut().enumerate() {
        let present_acl = copies.get(&position).and_then(|copy| target[*copy].attributes.acl);
        if version.attributes.acl != present_acl {
            version.attributes.acl = None;
        }
    }
}

/// The attributes that show the last decision about a key in the cluster: those of its newest
/// version, also behind a delete marker. A key without one has no tags and no ACL.
pub fn find_present_attributes(target: &[VersionInfo]) -> Attributes {
    let newest = target.iter().rfind(|version| !version.listed.is_marker);
    newest.map_or_default(|version| version.attributes.clone())
}

/// Limits the ACL and the tags of a version before it is copied. `target` has the versions of the
/// key in the cluster. Returns false if no tags are safe, so that the version must be withheld.
pub fn limit_new_copy(
    worker: &mut KeyWorker<'_>,
    key: &str,
    version: &mut VersionInfo,
    target: &[VersionInfo],
) -> bool {
    if version.listed.is_marker {
        return true;
    }
    let review = &worker.pair.access_review;
    let present = find_present_attributes(target);
    if review.gives_access_by_tags(key, &version.attributes, &present) && !admit_tags(worker, key) {
        let Some(tags) = review.choose_safe_tags(key, &version.attributes, &present) else {
            worker.record_finding(|tally| tally.withheld_objects.add(key));
            return false;
        };
        version.attributes.tags = tags;
    }
    if version.attributes.acl.is_none() {
        return true;
    }
    // If the cluster has the same data with the same ACL, as behind a delete marker, nobody gains
    // access.
    let is_shared_already = target.iter().any(|present| {
        present.attributes.acl == version.attributes.acl && version.has_data_of(present)
    });
    if !admit_acl(worker, key, is_shared_already) {
        version.attributes.acl = None;
    }
    true
}

/// The attributes of a copy that the cluster has already. Further access depends on the user's
/// consent alone, and all other changes on `--overwrite`.
pub struct ConsentedAttributes {
    /// Those of the source, without the access that lacks consent.
    pub wanted: Attributes,
    /// Those of the copy, with the access that has consent.
    pub granted: Attributes,
}

pub fn limit_existing_copy(
    worker: &mut KeyWorker<'_>,
    key: &str,
    source: &Attributes,
    copy: &Attributes,
) -> ConsentedAttributes {
    let review = &worker.pair.access_review;
    let mut wanted = source.clone();
    let mut granted = copy.clone();
    if gives_access_by_acl(source, copy) {
        if admit_acl(worker, key, false) {
            granted.acl = source.acl;
        } else {
            wanted.acl = copy.acl;
        }
    }
    if review.gives_access_by_tags(key, source, copy) {
        if admit_tags(worker, key) {
            granted.tags = review.replace_deciding_tags(&copy.tags, &source.tags);
        } else {
            wanted.tags = review.replace_deciding_tags(&source.tags, &copy.tags);
        }
    }
    ConsentedAttributes { wanted, granted }
}

/// Returns whether a version may get its public ACL.
fn admit_acl(worker: &mut KeyWorker<'_>, key: &str, is_shared_already: bool) -> bool {
    if worker.pair.target_features.refuses_acls {
        worker.record_difference("without its ACL, which the bucket's settings refuse", key);
        false
    } else if worker.pair.access_review.lacks_consent && !is_shared_already {
        worker.record_finding(|tally| tally.withheld_acls.add(key));
        false
    } else {
        true
    }
}

/// Returns whether a version may get the tags that give access to it.
fn admit_tags(worker: &mut KeyWorker<'_>, key: &str) -> bool {
    if !worker.pair.access_review.lacks_consent {
        return true;
    }
    if matches!(worker.pair.verdicts.decide(Step::GiveAccess), Verdict::Never(_)) {
        let reason = "without the tags that give access, which only a restore with --allow-access \
                      instead of --objects-only adds";
        worker.record_difference(reason, key);
    } else {
        worker.record_finding(|tally| tally.withheld_tags.add(key));
    }
    false
}
