//! Reviews a plan, so that nobody gets more access without the user's consent.
//!
//! A backup shows the past, and so does the source of an import after the cutover. Since then, the
//! owner may have locked a key out, or made a bucket private, and a deleted bucket has left no
//! trace of that. So without consent, these rules hold:
//!
//! * No access key and no bucket, new or in use, gets a permission or public access, and no object
//!   gets a public ACL, or a tag that gives access.
//! * No restored object becomes more public than it was in the backup.
//!
//! Before the cutover, an import needs consent only for access that it has given before.
//!
//! The review also finds all that a restore makes public, for the preview.

use std::collections::BTreeMap;

use mews_base::date;
use mews_domain::bucket::readers::Way;

use super::{
    decision::{Step, Verdict},
    origin::GivenAccess,
    review::{AccessReview, TagRules},
    settings::plan_settings,
    transfer_plan::{BucketPlan, TransferPlan},
};
use crate::{
    admin::change::{Change, Dialect, KeyAccess},
    transfer::model::{
        access::{AccessGuard, AccessSettings},
        cluster::{ClusterBucket, ClusterInventory},
        grant::{Grant, Permissions, subtract_grant},
        inventory::{Inventory, InventoryKey, SourceBucket},
        placement::Treatment,
        setting::{Setting, SettingKind},
    },
};

/// Takes each change out of the plan that gives access without the consent that it needs, and adds
/// the limits for the objects of each bucket.
pub fn review_plan(
    mut plan: TransferPlan,
    source: &Inventory,
    target: &ClusterInventory,
) -> TransferPlan {
    let mut cluster = PresentAccess { keys: &target.keys, buckets: BTreeMap::new() };
    let mut rules = BTreeMap::new();
    for (bucket, BucketPlan { placement, verdicts, .. }) in source.buckets.iter().zip(&plan.buckets)
    {
        let existing = placement.destination.find_bucket(target);
        if placement.treatment != Treatment::Create {
            cluster.buckets.extend(existing.map(|existing| (bucket.name(), existing)));
        }
        rules.insert(bucket.name(), (*verdicts, GivenAccess::collect(existing)));
    }
    // A later stage has other buckets, and must not give a key its withdrawn rights back either.
    let rule_of_keys = (plan.verdicts, GivenAccess::collect(&target.buckets));
    let is_withheld = |change: &mut Change| {
        let (verdicts, given) =
            change.find_bucket().and_then(|name| rules.get(name)).unwrap_or(&rule_of_keys);
        let step = if given.includes(change) { Step::GiveAccessAgain } else { Step::GiveAccess };
        !verdicts.allows(step) && gives_access(change, &cluster)
    };
    for change in plan.changes.extract_if(.., is_withheld) {
        plan.notes.withhold_access(describe_access(change, &target.keys));
    }
    for (bucket, bucket_plan) in source.buckets.iter().zip(&mut plan.buckets) {
        let existing = bucket_plan.placement.destination.find_bucket(target);
        bucket_plan.review = review_bucket(&plan.changes, bucket, bucket_plan, existing);
    }
    plan
}

/// Describes a withheld change. A permission gets the name of its access key, because the owner
/// must recognise a stolen one.
fn describe_access(mut change: Change, keys: &[InventoryKey]) -> String {
    if let Change::Allow(access) = &mut change
        && let Some(key) = keys.iter().find(|key| key.id == access.key)
    {
        access.key = format!("{} ({})", key.id, key.name);
    }
    change.describe_unsigned(Dialect::Import)
}

/// The access keys and buckets that the cluster has before the transfer.
struct PresentAccess<'a> {
    keys: &'a [InventoryKey],
    /// The buckets in use, by the names that they have in the plan.
    buckets: BTreeMap<String, &'a ClusterBucket>,
}

/// Whether a change lets an access key or the public do more than the `cluster` allows now.
fn gives_access(change: &Change, cluster: &PresentAccess<'_>) -> bool {
    let find_bucket = |name: &String| cluster.buckets.get(name).copied();
    match change {
        Change::Allow(access) => {
            let present = find_bucket(&access.bucket).and_then(|it| it.find_grant(&access.key));
            !subtract_grant(&to_grant(access), present).is_empty()
        }
        Change::Public { bucket, prefixes } => {
            let present = find_bucket(bucket).map_or_default(ClusterBucket::find_access);
            let wanted = AccessSettings::new(&[], prefixes.as_deref());
            AccessGuard::new(present).gives_access(SettingKind::PublicRead, &wanted)
        }
        Change::Expiry { key, expiration } => {
            let existing = cluster.keys.iter().find(|existing| existing.id == *key);
            existing.is_none_or(|it| ends_later(expiration.as_deref(), it.expiration.as_deref()))
        }
        // A global alias, which has no access key, is a further public address of a bucket in use.
        Change::Alias { bucket, key, .. } => key.is_none() && find_bucket(bucket).is_some(),
        Change::CreateBucket { allow, .. } => *allow,
        Change::Website { site, .. } => site.is_some(),
        Change::MakeKey { .. } | Change::ImportKey { .. } | Change::ImportKeyFile { .. } => true,
        Change::Role { .. }
        | Change::RemoveLostNode { .. }
        | Change::Parameters(_)
        | Change::KeyQuotas { .. }
        | Change::MakeBucket { .. }
        | Change::Quotas { .. }
        | Change::CorsOrigins { .. }
        | Change::Revoke(_) => false,
    }
}

/// The grant that has exactly the permissions of one planned change.
fn to_grant(access: &KeyAccess) -> Grant {
    let [read, write, owner] = access.permissions;
    let permissions = Permissions { read, write, owner };
    match &access.prefix {
        Some(prefix) => Grant { prefixes: vec![(prefix.clone(), permissions)], ..Grant::default() },
        None => Grant { permissions, ..Grant::default() },
    }
}

/// Whether the expiry `one` of an access key is later than `other`. `None` means never.
fn ends_later(one: Option<&str>, other: Option<&str>) -> bool {
    match (one, other) {
        (_, None) => false,
        (None, Some(_)) => true,
        (Some(one), Some(other)) => {
            date::parse_iso8601(one.as_bytes()) > date::parse_iso8601(other.as_bytes())
        }
    }
}

/// The limits for the objects of `bucket`, which goes into the cluster's bucket `existing`.
fn review_bucket(
    changes: &[Change],
    bucket: &SourceBucket,
    plan: &BucketPlan,
    existing: Option<&ClusterBucket>,
) -> AccessReview {
    let BucketPlan { placement, verdicts, .. } = plan;
    if !verdicts.guards(Step::GiveAccess) {
        return AccessReview::default();
    }
    let settings = predict_access(changes, bucket, plan, existing);
    // In a new bucket, nobody has decided against a tag.
    let is_new = existing.is_none() || placement.treatment == Treatment::Create;
    let mut review = AccessReview {
        tag_rules: if is_new { None } else { TagRules::find(&settings) },
        lacks_consent: !verdicts.allows(Step::GiveAccess),
        ..AccessReview::default()
    };
    if bucket.is_from_files() {
        let present = existing.map_or_default(ClusterBucket::find_access).find_readers();
        let outcome = settings.find_readers();
        review.gains = outcome.list_public_gains(&present).iter().map(Way::describe).collect();
        review.outcome = Some(outcome);
    }
    if let Some(limit) = &placement.limit {
        let verdict = verdicts.decide(Step::ExceedBackup);
        review.is_limit_final = limit.is_final || matches!(verdict, Verdict::Never(_));
        if limit.is_final || verdict != Verdict::Do {
            review.limit = Some(limit.readers.clone());
        }
    }
    review
}

/// The settings of the cluster's bucket once the changes and the settings of `source` are applied.
fn predict_access(
    changes: &[Change],
    source: &SourceBucket,
    plan: &BucketPlan,
    existing: Option<&ClusterBucket>,
) -> AccessSettings {
    let mut bucket = existing.cloned().unwrap_or_default();
    let settings = plan_settings(source, &bucket.settings, existing, plan);
    for (kind, document) in settings.writes {
        bucket.settings.retain(|setting| setting.kind != kind);
        bucket.settings.extend(document.map(|document| Setting { kind, document }));
    }
    let name = source.name();
    for change in changes {
        let Change::Public { bucket: changed, prefixes } = change else { continue };
        // The transfer publishes no prefix while a `Deny` of the source's policy is not in force.
        let is_skipped = prefixes.is_some() && settings.features.lacks_denial;
        if *changed == name && !is_skipped {
            bucket.public_prefixes.clone_from(prefixes);
        }
    }
    bucket.find_access()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_beyond_the_present_access_need_consent() {
        let expiration = Some("2030-01-01T00:00:00Z".to_owned());
        let keys = [InventoryKey { id: "app".into(), expiration, ..InventoryKey::default() }];
        let bucket = ClusterBucket {
            grants: vec![Grant::full("app")],
            public_prefixes: Some(vec!["web/".to_owned()]),
            ..ClusterBucket::default()
        };
        let cluster = PresentAccess { keys: &keys, buckets: [("used".to_owned(), &bucket)].into() };
        let access = |bucket: &str, key: &str| KeyAccess {
            bucket: bucket.into(),
            key: key.into(),
            permissions: Permissions::ALL.into(),
            prefix: None,
        };
        let publish = |prefixes: Option<&str>| Change::Public {
            bucket: "used".into(),
            prefixes: prefixes.map(|all| all.split_whitespace().map(str::to_owned).collect()),
        };
        let expire = |time: Option<&str>| Change::Expiry {
            key: "app".into(),
            expiration: time.map(str::to_owned),
        };
        let alias = |bucket: &str, key: Option<&str>| Change::Alias {
            bucket: bucket.into(),
            alias: "name".into(),
            key: key.map(str::to_owned),
        };
        let import_key = Change::ImportKey {
            id: "old".into(),
            name: "old".into(),
            secret: "secret".into(),
            expiration: None,
        };
        for (row, (change, expected)) in (1..).zip([
            (Change::Allow(access("used", "denied")), true),
            (Change::Allow(access("new", "app")), true),
            (Change::Allow(access("used", "app")), false),
            (Change::Revoke(access("used", "app")), false),
            // The empty text publishes all objects.
            (publish(Some("")), true),
            (publish(Some("mail/")), true),
            (publish(Some("web/a/")), false),
            (publish(None), false),
            (expire(None), true),
            (expire(Some("2031-01-01T00:00:00Z")), true),
            (expire(Some("2029-01-01T00:00:00Z")), false),
            (alias("used", None), true),
            (alias("used", Some("app")), false),
            (alias("new", None), false),
            (Change::CreateBucket { key: "app".into(), allow: true }, true),
            (Change::CreateBucket { key: "app".into(), allow: false }, false),
            (import_key, true),
            (Change::Quotas { bucket: "used".into(), max_size: None, max_objects: None }, false),
        ]) {
            assert_eq!(gives_access(&change, &cluster), expected, "row {row}");
        }
    }
}
