//! Picks out the parts of a planned restore that give somebody access, so that the user can be
//! asked about them separately. In the whole plan, one line about a stolen access key is easily
//! overlooked.

use std::collections::BTreeMap;

use mews_base::date;

use super::{
    model::{
        grant::{Grant, Permissions, subtract_grant},
        inventory::{InventoryBucket, InventoryKey, Treatment},
    },
    plan::risks::{list_risky_changes, may_allow_more, publishes_more},
    session::Session,
    survey::BucketSurvey,
};
use crate::admin::change::{Change, Dialect, KeyAccess};

/// The lines of the question "Restore this access, too?"
#[derive(Default)]
pub struct AccessQuestion {
    /// The planned changes that let an access key or the public do more than now.
    pub given: Vec<String>,
    /// The cluster's settings that may be a thief's. After a yes, the restore resets them to those
    /// of the backup. After a no, the restore changes no setting, so they stay.
    pub kept_after_no: Vec<String>,
}

/// Collects the lines of the question. `surveys` has the comparison of each bucket of the source,
/// or `None` for a bucket that is left out.
pub fn build_question(session: &Session<'_>, surveys: &[Option<BucketSurvey>]) -> AccessQuestion {
    let mut cluster = PresentAccess { keys: &session.target.keys, buckets: BTreeMap::new() };
    for position in 0..surveys.len() {
        if let Some(existing) = session.find_target_bucket(position) {
            cluster.buckets.insert(session.name_bucket(position), existing);
        }
    }
    let mut question = AccessQuestion::default();
    for change in session.plan.changes.iter().filter(|change| gives_access(change, &cluster)) {
        question.given.push(change.describe(Dialect::Import));
    }
    for (backup, survey) in session.source.buckets.iter().zip(surveys) {
        let Some(survey) = survey else { continue };
        let name = backup.name();
        let existing = cluster.buckets.get(&name).copied();
        for (kind, document) in survey.settings.iter().flat_map(|settings| &settings.writes) {
            let present = existing.and_then(|bucket| bucket.find_setting(*kind));
            if may_allow_more(*kind, document.as_deref(), present) {
                question.given.push(format!("~ bucket {name}: {} as in the backup", kind.title()));
            }
        }
        if let Some(diff) = &survey.objects
            && diff.tally.with_wider_access.count > 0
        {
            question
                .given
                .push(format!("~ bucket {name}: make public {}", diff.tally.with_wider_access));
        }
        if let (Some(existing), Treatment::Compare) = (existing, backup.treatment) {
            for setting in list_risky_changes(existing, backup) {
                question.kept_after_no.push(format!("! bucket {name}: {setting}"));
            }
        }
    }
    question
}

/// The access keys and buckets that the cluster has before the restore.
struct PresentAccess<'a> {
    keys: &'a [InventoryKey],
    /// By the names that the buckets have in the plan.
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
            let present = find_bucket(bucket).and_then(|it| it.public_prefixes.as_deref());
            publishes_more(prefixes.as_deref(), present)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_beyond_the_present_access_are_asked_about() {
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
