//! Reviews the plan of a restore, so that nobody gets more access without the user's consent.
//!
//! A backup shows the past. Since then, the owner may have locked a key out, or made a bucket
//! private, and a deleted bucket has left no trace of that. So without consent, these rules hold:
//!
//! * No access key and no bucket, new or in use, gets a permission or public access, and no object
//!   gets a public ACL, or a tag that gives access.
//! * No object becomes more public than it was in the backup.
//!
//! After the cutover, the source of an import shows the past, too. So the first rule also holds for
//! each bucket that clients have written to.
//!
//! The review also finds all that becomes public, for the preview.

use std::collections::BTreeMap;

use mews_base::date;
use mews_domain::bucket::readers::Way;

use super::{
    list::TransferPlan,
    review::{AccessReview, TagRules},
    settings::plan_settings,
};
use crate::{
    admin::change::{Change, Dialect, KeyAccess},
    transfer::model::{
        access::{AccessGuard, AccessSettings},
        grant::{Grant, Permissions, subtract_grant},
        inventory::{Inventory, InventoryBucket, InventoryKey, Treatment},
        options::AccessConsent,
        setting::SettingKind,
    },
};

/// Without consent, takes each change that gives access out of the plan. Returns the limits for the
/// objects of each bucket in `source`. `target`, the cluster, must have the settings of the
/// receiving buckets.
pub fn review_plan(
    plan: &mut TransferPlan,
    source: &Inventory,
    target: &Inventory,
) -> Vec<AccessReview> {
    let existing = plan.destinations.iter().map(|destination| destination.find_bucket(target));
    let pairs: Vec<_> = source.buckets.iter().zip(existing).collect();
    let mut cluster = PresentAccess { keys: &target.keys, buckets: BTreeMap::new() };
    for (bucket, existing) in pairs.iter().filter(|it| it.0.treatment != Treatment::Create) {
        cluster.buckets.extend(existing.map(|existing| (bucket.name(), existing)));
    }
    if plan.consent == AccessConsent::Missing {
        for change in plan.changes.extract_if(.., |change| gives_access(change, &cluster)) {
            plan.notes.withhold_access(describe_access(change, &target.keys));
        }
    }
    pairs.into_iter().map(|(bucket, existing)| review_bucket(plan, bucket, existing)).collect()
}

/// Like [`review_plan`], but for an import, and so only for the buckets that clients have written
/// to.
pub fn review_import(
    plan: &mut TransferPlan,
    source: &Inventory,
    target: &Inventory,
) -> Vec<AccessReview> {
    let lacks_consent = plan.consent == AccessConsent::Missing;
    let mut cluster = PresentAccess { keys: &target.keys, buckets: BTreeMap::new() };
    let existing = plan.destinations.iter().map(|destination| destination.find_bucket(target));
    let pairs: Vec<_> = source.buckets.iter().zip(existing).collect();
    for (bucket, existing) in pairs.iter().filter(|it| lacks_consent && it.0.has_client_writes) {
        cluster.buckets.extend(existing.map(|existing| (bucket.name(), existing)));
    }
    let is_withheld = |change: &mut Change| {
        change.find_bucket().is_some_and(|name| cluster.buckets.contains_key(name))
            && gives_access(change, &cluster)
    };
    for change in plan.changes.extract_if(.., is_withheld) {
        plan.notes.withhold_access(describe_access(change, &target.keys));
    }
    let review = |(bucket, existing): (&InventoryBucket, _)| {
        if !bucket.has_client_writes {
            return AccessReview::default();
        }
        let tag_rules = TagRules::find(&predict_access(plan, bucket, existing));
        AccessReview { tag_rules, lacks_consent, ..AccessReview::default() }
    };
    pairs.into_iter().map(review).collect()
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
    buckets: BTreeMap<String, &'a InventoryBucket>,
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
            let present = find_bucket(bucket).map_or_default(InventoryBucket::find_access);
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
    plan: &TransferPlan,
    bucket: &InventoryBucket,
    existing: Option<&InventoryBucket>,
) -> AccessReview {
    let present = existing.map_or_default(InventoryBucket::find_access).find_readers();
    let settings = predict_access(plan, bucket, existing);
    let outcome = settings.find_readers();
    AccessReview {
        limit: bucket.former_readers.clone(),
        may_exceed_limit: plan.consent == AccessConsent::Given && !bucket.is_limit_final,
        is_limit_final: bucket.is_limit_final,
        // In a new bucket, nobody has decided against a tag.
        tag_rules: match bucket.treatment {
            Treatment::Create => None,
            Treatment::Compare | Treatment::ObjectsOnly | Treatment::Finish => {
                TagRules::find(&settings)
            }
        },
        lacks_consent: plan.consent == AccessConsent::Missing,
        gains: outcome.list_public_gains(&present).iter().map(Way::describe).collect(),
        outcome: Some(outcome),
    }
}

/// The settings of the cluster's bucket once the plan and the settings of `source` are applied.
fn predict_access(
    plan: &TransferPlan,
    source: &InventoryBucket,
    existing: Option<&InventoryBucket>,
) -> AccessSettings {
    let mut bucket = existing.cloned().unwrap_or_default();
    let settings = plan_settings(source, &bucket.settings, existing, plan);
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
    bucket.find_access()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_beyond_the_present_access_need_consent() {
        let expiration = Some("2030-01-01T00:00:00Z".to_owned());
        let keys = [InventoryKey { id: "app".into(), expiration, ..InventoryKey::default() }];
        let bucket = InventoryBucket {
            grants: vec![Grant::full("app")],
            public_prefixes: Some(vec!["web/".to_owned()]),
            ..InventoryBucket::default()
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
