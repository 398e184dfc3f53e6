//! The origin that an import records in each of its buckets, with the access that it has given.
//!
//! If the cluster lacks access that an import has given before, somebody has withdrawn it there.
//! The record has a short digest for each item of such access, as long as the source gives it.

use std::collections::BTreeSet;

use mews_admin_api::api::ImportOrigin;
use mews_base::date;
use mews_domain::digest;
use serde_json::json;

use super::policy;
use crate::{
    admin::change::Change,
    transfer::model::{
        cluster::{ClusterBucket, ClusterInventory},
        grant::Grant,
        inventory::{Inventory, InventoryKey, SourceBucket},
        setting::{POLICY, SettingKind},
    },
};

/// The digests of the access that imports have given.
pub struct GivenAccess<'a>(BTreeSet<&'a String>);

impl<'a> GivenAccess<'a> {
    pub fn collect(buckets: impl IntoIterator<Item = &'a ClusterBucket>) -> Self {
        let origins = buckets.into_iter().filter_map(|bucket| bucket.origin.as_ref());
        Self(origins.flat_map(|origin| &origin.given).collect())
    }

    /// Whether an import has given any part of this change before.
    #[allow(clippy::wildcard_enum_match_arm, reason = "the other changes give no access")]
    pub fn includes(&self, change: &Change) -> bool {
        let items = match change {
            Change::Allow(it) => name_permissions(&it.key, it.prefix.as_deref(), it.permissions),
            Change::Public { prefixes, .. } => name_prefixes(prefixes.as_deref()),
            Change::Alias { alias, key: None, .. } => vec![name_alias(alias)],
            Change::CreateBucket { key, allow: true } => vec![name_creation(key)],
            Change::Expiry { key, expiration } => vec![name_expiry(key, expiration.as_deref())],
            _ => Vec::new(),
        };
        items.iter().any(|item| self.0.contains(item))
    }
}

/// Whether somebody has set, changed or removed this setting in the cluster since an import.
/// `present` is its document now.
pub fn is_changed_in_cluster(
    bucket: &ClusterBucket,
    kind: SettingKind,
    present: Option<&str>,
) -> bool {
    let Some(origin) = &bucket.origin else { return false };
    match present {
        None => origin.given.contains(&name_setting(kind)),
        Some(document) if kind == POLICY && policy::is_generated(document) => false,
        Some(document) => !origin.given.contains(&name_document(kind, document)),
    }
}

/// The origin of `copy`, which is the cluster's bucket for `bucket` of the `source`.
pub fn build_origin(
    (source, bucket): (&Inventory, &SourceBucket),
    (cluster, copy): (&ClusterInventory, &ClusterBucket),
) -> ImportOrigin {
    let recorded = copy.origin.as_ref();
    let earlier = GivenAccess::collect([copy]).0;
    let keys = || source.keys.iter().filter(|key| bucket.mentions_key(&key.id));
    let mut wanted =
        name_access(&bucket.aliases, &bucket.grants, bucket.public_prefixes.as_deref());
    wanted.extend(keys().flat_map(name_rights));
    let mut present = name_access(&copy.aliases, &copy.grants, copy.public_prefixes.as_deref());
    present.extend(keys().filter_map(|key| cluster.find_key(&key.id)).flat_map(name_rights));

    let mut given = wanted;
    given.retain(|item| present.contains(item) || earlier.contains(item));
    for kind in SettingKind::list_access_documents() {
        let original = bucket.find_setting(kind).map(|document| name_document(kind, document));
        let copied = copy.find_setting(kind).map(|document| name_document(kind, document));
        // The cluster may keep the document of an earlier import, if the source has changed since.
        let imported = copied.filter(|it| original.as_ref() == Some(it) || earlier.contains(it));
        if original.is_some() && (imported.is_some() || earlier.contains(&name_setting(kind))) {
            given.insert(name_setting(kind));
        }
        given.extend(imported);
    }
    let knows_all_access =
        source.is_complete && bucket.unreadable_keys.is_empty() && bucket.knows_restrictions();
    if !knows_all_access {
        given.extend(earlier.into_iter().cloned());
    }
    ImportOrigin {
        address: source.address.clone(),
        access_key_id: source.access_key_id.clone(),
        bucket: bucket.name(),
        id: bucket.origin_id.clone().or_else(|| recorded?.id.clone()),
        given: given.into_iter().collect(),
    }
}

fn name_access(
    aliases: &[String],
    grants: &[Grant],
    prefixes: Option<&[String]>,
) -> BTreeSet<String> {
    let mut items: BTreeSet<_> = aliases.iter().map(|alias| name_alias(alias)).collect();
    items.extend(name_prefixes(prefixes));
    for grant in grants {
        for (prefix, permissions) in grant.list_scopes() {
            items.extend(name_permissions(&grant.key, prefix, permissions.into()));
        }
    }
    items
}

fn name_rights(key: &InventoryKey) -> Vec<String> {
    let mut items = vec![name_expiry(&key.id, key.expiration.as_deref())];
    if key.creates_buckets {
        items.push(name_creation(&key.id));
    }
    items
}

fn name_permissions(key: &str, prefix: Option<&str>, permissions: [bool; 3]) -> Vec<String> {
    let given =
        ["read", "write", "owner"].into_iter().zip(permissions).filter(|(_, is_set)| *is_set);
    given.map(|(name, _)| hash_item(&[name, key, prefix.unwrap_or_default()])).collect()
}

fn name_prefixes(prefixes: Option<&[String]>) -> Vec<String> {
    match prefixes {
        None => Vec::new(),
        Some([]) => vec![hash_item(&["public"])],
        Some(prefixes) => prefixes.iter().map(|prefix| hash_item(&["public", prefix])).collect(),
    }
}

fn name_alias(alias: &str) -> String {
    hash_item(&["alias", alias])
}

fn name_creation(key: &str) -> String {
    hash_item(&["create-bucket", key])
}

fn name_expiry(key: &str, expiration: Option<&str>) -> String {
    // Stores print times with different precision.
    let time = expiration.and_then(|text| date::parse_iso8601(text.as_bytes()));
    hash_item(&["expiry", key, &time.map_or_default(|time| (time.0 / 1000).to_string())])
}

fn name_setting(kind: SettingKind) -> String {
    hash_item(&["setting", kind.name()])
}

fn name_document(kind: SettingKind, document: &str) -> String {
    let normal = if kind == POLICY { policy::normalize(document) } else { None };
    hash_item(&["setting", kind.name(), &normal.map_or(document.to_owned(), |it| it.to_string())])
}

/// Buckets store these digests, so the parts of an item must never change.
fn hash_item(parts: &[&str]) -> String {
    digest::sha256_hex(json!(parts).to_string().as_bytes())[..16].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        admin::change::KeyAccess,
        transfer::model::{access::samples::SITE, setting::WEBSITE},
    };

    /// Records the origin of `copy`, as an import of `bucket` would.
    fn record(bucket: &SourceBucket, copy: &mut ClusterBucket, is_complete: bool) {
        let source = Inventory { is_complete, ..Inventory::default() };
        copy.origin = Some(build_origin((&source, bucket), (&ClusterInventory::default(), copy)));
    }

    #[test]
    fn permission_counts_as_given_from_its_arrival_until_the_source_drops_it() {
        let permissions = [true, false, false];
        let access =
            KeyAccess { bucket: String::new(), key: "app".into(), permissions, prefix: None };
        let is_given =
            |copy: &_| GivenAccess::collect([copy]).includes(&Change::Allow(access.clone()));
        let shared = SourceBucket { grants: vec![Grant::full("app")], ..SourceBucket::default() };
        let mut copy = ClusterBucket::default();
        record(&shared, &mut copy, true);
        assert!(!is_given(&copy), "an interrupted import has not given it");
        copy.grants.clone_from(&shared.grants);
        record(&shared, &mut copy, true);
        copy.grants.clear();
        record(&shared, &mut copy, true);
        assert!(is_given(&copy));
        record(&SourceBucket::default(), &mut copy, false);
        assert!(is_given(&copy), "the S3 API alone shows no permissions");
        record(&SourceBucket::default(), &mut copy, true);
        assert!(!is_given(&copy));
    }

    #[test]
    fn setting_counts_as_changed_only_if_the_cluster_has_changed_it() {
        let mut site = SourceBucket::default();
        site.replace_setting(WEBSITE, Some(SITE.to_owned()));
        let mut copy = ClusterBucket::default();
        record(&site, &mut copy, true);
        assert!(!is_changed_in_cluster(&copy, WEBSITE, None));
        copy.settings.clone_from(&site.settings);
        record(&site, &mut copy, true);
        site.replace_setting(WEBSITE, Some(SITE.replace("index", "start")));
        record(&site, &mut copy, true);
        assert!(!is_changed_in_cluster(&copy, WEBSITE, Some(SITE)));
        assert!(is_changed_in_cluster(&copy, WEBSITE, None));
        assert!(is_changed_in_cluster(&copy, WEBSITE, Some("another")));
    }

    #[test]
    fn digests_keep_their_stored_form() {
        assert_eq!(name_alias("photos"), "59da7613fc463ffd");
    }
}
