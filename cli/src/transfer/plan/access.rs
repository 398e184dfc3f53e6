//! Reviews the plan of a restore, so that nobody gets more access than they have now.
//!
//! A backup shows the past. Since then, the owner may have locked a key out, or made a bucket
//! private. So without `--overwrite`, these rules hold:
//!
//! * A bucket that is in use gets no permission, global alias or public access from the backup, and
//!   its objects get no public ACL.
//! * No object becomes more public than it was in the backup.
//!
//! With or without `--overwrite`, the review finds all that becomes public, for the preview. An
//! *audience* is the access that the public has to a bucket.

use std::collections::BTreeSet;

use mews_store::table::public::Acl;

use super::{list::TransferPlan, settings::plan_settings};
use crate::{
    admin::change::Change,
    transfer::model::{
        audience::Audience,
        inventory::{Inventory, InventoryBucket, Treatment},
        version::VersionInfo,
    },
};

/// The limits for the objects of one bucket. The default has none, which is right for an import.
#[derive(Clone, Debug, Default)]
pub struct AccessReview {
    /// The audience that the objects had in the backup. `None` if any audience is right for them.
    limit: Option<Audience>,
    /// Whether `--overwrite` allows the objects to exceed `limit`.
    may_exceed_limit: bool,
    /// The audience of the bucket after the restore.
    outcome: Option<Audience>,
    /// Whether objects come back without a public ACL. The owner may have made an object private
    /// after the backup, and its deletion has left no trace of that.
    pub withholds_acls: bool,
    /// Describes the public access that the restore adds to the bucket.
    pub gains: Vec<String>,
}

impl AccessReview {
    /// Whether a version must not be restored, because it would be more public than in the backup.
    pub fn withholds_version(&self, key: &str, version: &VersionInfo) -> bool {
        !self.may_exceed_limit && self.exceeds_limit(key, version)
    }

    /// Whether restoring a version widens access: the version brings a public ACL along, or becomes
    /// more public than it was in the backup. A page that returns into its own website is public
    /// afterwards, but widens nothing.
    pub fn widens_access(&self, key: &str, version: &VersionInfo) -> bool {
        version.attributes.acl.is_some() || self.exceeds_limit(key, version)
    }

    /// Whether a version would be more public after the restore than it was in the backup.
    fn exceeds_limit(&self, key: &str, version: &VersionInfo) -> bool {
        let (Some(limit), Some(outcome)) = (&self.limit, &self.outcome) else { return false };
        let has_public_acl =
            matches!(version.attributes.acl, Some(Acl::PublicRead | Acl::PublicReadWrite));
        // A public ACL has made the object public already, unless a `Deny` that is gone now
        // overrode it.
        let was_public = has_public_acl && outcome.keeps_denials_of(limit);
        !version.listed.is_marker && !was_public && outcome.opens_beyond(limit, key)
    }

    /// Whether the public has access to a version after the restore: by its ACL, or by its bucket.
    pub fn is_public_afterwards(&self, key: &str, version: &VersionInfo) -> bool {
        let Some(outcome) = &self.outcome else { return false };
        let has_effective_acl = version.attributes.acl.is_some() && !outcome.ignores_acls;
        !version.listed.is_marker && (has_effective_acl || outcome.opens_key(key))
    }
}

/// Makes each change that gives access depend on `--overwrite`. Returns the limits for the objects
/// of each bucket in `source`. `target`, the cluster, must have the settings of the receiving
/// buckets.
pub fn review_plan(
    plan: &mut TransferPlan,
    source: &Inventory,
    target: &Inventory,
) -> Vec<AccessReview> {
    let existing = plan.destinations.iter().map(|destination| destination.find_bucket(target));
    let pairs: Vec<_> = source.buckets.iter().zip(existing).collect();
    let mut buckets_in_use = BTreeSet::new();
    for (bucket, existing) in &pairs {
        if existing.is_some() && bucket.treatment != Treatment::Create {
            buckets_in_use.insert(bucket.name());
        }
    }
    for change in std::mem::take(&mut plan.changes) {
        if may_undo_decision(&change, &buckets_in_use, target) {
            plan.plan_overwrite(change);
        } else {
            plan.changes.push(change);
        }
    }
    pairs.into_iter().map(|(bucket, existing)| review_bucket(plan, bucket, existing)).collect()
}

/// Whether a change could give back access that somebody has taken away since the backup. Nobody
/// can have taken access away from an access key that the cluster lacks, or from a bucket that is
/// not in use.
fn may_undo_decision(
    change: &Change,
    buckets_in_use: &BTreeSet<String>,
    target: &Inventory,
) -> bool {
    let is_known = |id: &String| target.keys.iter().any(|key| key.id == *id);
    match change {
        Change::Allow(access) => buckets_in_use.contains(&access.bucket) && is_known(&access.key),
        // A global alias, which belongs to no access key, is also an address at which the public
        // finds the bucket.
        Change::Alias { bucket, key, .. } => key.is_none() && buckets_in_use.contains(bucket),
        Change::Public { bucket, .. } | Change::Website { bucket, .. } => {
            buckets_in_use.contains(bucket)
        }
        Change::CreateBucket { key, .. } | Change::Expiry { key, .. } => is_known(key),
        Change::Role { .. }
        | Change::RemoveLostNode { .. }
        | Change::Parameters(_)
        | Change::MakeKey { .. }
        | Change::ImportKey { .. }
        | Change::ImportKeyFile { .. }
        | Change::KeyQuotas { .. }
        | Change::MakeBucket { .. }
        | Change::Quotas { .. }
        | Change::CorsOrigins { .. }
        | Change::Revoke(_) => false,
    }
}

/// The limits for the objects of `bucket`, which goes into the cluster's bucket `existing`.
fn review_bucket(
    plan: &TransferPlan,
    bucket: &InventoryBucket,
    existing: Option<&InventoryBucket>,
) -> AccessReview {
    let present = existing.map_or_default(InventoryBucket::find_audience);
    let outcome = predict_audience(plan, bucket, existing);
    let is_in_use = existing.is_some() && !bucket.treatment.is_unfinished();
    AccessReview {
        limit: bucket.audience.clone(),
        may_exceed_limit: plan.overwrites,
        withholds_acls: is_in_use && !plan.overwrites,
        gains: outcome.describe_gains(&present),
        outcome: Some(outcome),
    }
}

/// The audience of the cluster's bucket once the plan and the settings of `source` are applied.
fn predict_audience(
    plan: &TransferPlan,
    source: &InventoryBucket,
    existing: Option<&InventoryBucket>,
) -> Audience {
    let mut bucket = existing.cloned().unwrap_or_default();
    let has_objects = existing.is_some_and(InventoryBucket::may_have_objects);
    let settings = plan_settings(source, &bucket.settings, has_objects, plan.overwrites);
    for (kind, document) in settings.writes {
        bucket.replace_setting(kind, document);
    }
    let name = source.name();
    for change in &plan.changes {
        let Change::Public { bucket: changed, prefixes } = change else { continue };
        // The transfer publishes no prefix while a `Deny` of the source's policy is not in force.
        let is_skipped = prefixes.is_some() && settings.features.lacks_denial;
        if *changed == name && !is_skipped {
            bucket.public_prefixes.clone_from(prefixes);
        }
    }
    bucket.find_audience()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        admin::change::KeyAccess,
        transfer::model::{grant::Permissions, inventory::InventoryKey},
    };

    #[test]
    fn only_known_keys_and_buckets_in_use_have_decisions_to_undo() {
        let known = InventoryKey { id: "known".to_owned(), ..InventoryKey::default() };
        let cluster = Inventory { keys: vec![known], ..Inventory::default() };
        let allow = |bucket: &str, key: &str| {
            let permissions = Permissions::ALL.into();
            Change::Allow(KeyAccess {
                bucket: bucket.into(),
                key: key.into(),
                permissions,
                prefix: None,
            })
        };
        let alias = |key: Option<&str>| Change::Alias {
            bucket: "used".into(),
            alias: "name".into(),
            key: key.map(str::to_owned),
        };
        let publish =
            |bucket: &str| Change::Public { bucket: bucket.into(), prefixes: Some(Vec::new()) };
        for (row, (change, may_undo)) in (1..).zip([
            (allow("used", "known"), true),
            (allow("used", "restored"), false),
            (allow("new", "known"), false),
            (alias(None), true),
            (alias(Some("known")), false),
            (publish("used"), true),
            (publish("new"), false),
            (Change::CreateBucket { key: "known".into(), allow: true }, true),
            (Change::Expiry { key: "known".into(), expiration: None }, true),
        ]) {
            let in_use = ["used".to_owned()].into();
            assert_eq!(may_undo_decision(&change, &in_use, &cluster), may_undo, "row {row}");
        }
    }
}
