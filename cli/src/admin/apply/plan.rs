//! Computes the changes that make the cluster match a file.

use std::collections::{BTreeMap, BTreeSet};

use mews_admin_api::api::{
    self, GetBucketInfoKey, GetBucketInfoResponse, GetClusterLayoutResponse, GetKeyInfoResponse,
};
use mews_base::date;

use super::{
    file::{DesiredBucket, DesiredRole, DesiredState},
    namesakes::{self, NamedNodes},
};
use crate::admin::{
    Failure,
    bucket::{cors, merge_documents, site},
    change::{Change, KeyAccess, NewParameters},
    find,
};

/// The present state of everything that a file names.
#[derive(Debug, Default)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct CurrentState {
    /// By their names in the file.
    pub keys: BTreeMap<String, GetKeyInfoResponse>,
    /// By their names in the file.
    pub buckets: BTreeMap<String, GetBucketInfoResponse>,
    /// All buckets, for their aliases.
    pub listed_buckets: Vec<api::ListBucketsResponseItem>,
    /// Whether the node refuses public access. Only known if the file enables some.
    pub refuses_public_access: bool,
    /// The IDs of imported keys in the file that belong to deleted keys.
    pub deleted_key_ids: BTreeSet<String>,
    /// The number of layouts in force. Only known if the file has a layout.
    pub active_layouts: usize,
    /// Why nodes cannot get their first role, by their IDs.
    pub refused_nodes: BTreeMap<String, String>,
    /// Empty if the file has no layout.
    pub nodes: Vec<find::NamedItem>,
    /// The IDs of those that are down.
    pub down_nodes: BTreeSet<String>,
    /// `--replace-lost`.
    pub replaces_lost: bool,
    /// `None` if the file has no layout.
    pub layout: Option<GetClusterLayoutResponse>,
}

/// The changes, in a valid order.
pub fn plan_changes(wanted: &DesiredState, current: &CurrentState) -> Result<Vec<Change>, Failure> {
    let mut changes = plan_layout(wanted, current)?;
    for (name, key) in &wanted.keys {
        let existing = current.keys.get(name);
        match (existing, &key.import) {
            (Some(_), _) => {}
            (None, None) => changes.push(Change::MakeKey { key: name.clone() }),
            (None, Some((id, secret_file))) => changes.push(Change::ImportKeyFile {
                key: name.clone(),
                id: id.clone(),
                secret_file: secret_file.clone(),
            }),
        }
        let quotas =
            existing.map_or((None, None), |key| (key.quotas.max_size, key.quotas.max_objects));
        let max_size = key.max_size.unwrap_or(quotas.0);
        let max_objects = key.max_objects.unwrap_or(quotas.1);
        if (max_size, max_objects) != quotas {
            changes.push(Change::KeyQuotas { key: name.clone(), max_size, max_objects });
        }
        let is_allowed = existing.is_some_and(|key| key.permissions.create_bucket);
        if let Some(allow) = key.create_bucket.filter(|allow| *allow != is_allowed) {
            changes.push(Change::CreateBucket { key: name.clone(), allow });
        }
        let at = existing.and_then(|key| key.expiration.as_ref());
        let at = at.and_then(|at| date::parse_iso8601(at.as_bytes()));
        if let Some(expires) = key.expires.filter(|expires| *expires != at) {
            let expiration = expires.map(|at| date::to_iso8601(at).replace(".000Z", "Z"));
            changes.push(Change::Expiry { key: name.clone(), expiration });
        }
    }
    for (name, bucket) in &wanted.buckets {
        for key in bucket.key_names() {
            if !wanted.keys.contains_key(key) && !current.keys.contains_key(key) {
                return Err(Failure::Failed(format!(
                    "bucket {name} refers to the unknown key {key}; add [keys.{key}] to the file"
                )));
            }
        }
        changes.extend(plan_bucket(name, bucket, current)?);
    }
    Ok(changes)
}

fn plan_bucket(
    name: &str,
    wanted: &DesiredBucket,
    all: &CurrentState,
) -> Result<Vec<Change>, Failure> {
    let mut changes = Vec::new();
    let name = name.to_owned();
    let empty = GetBucketInfoResponse::default();
    let current = all.buckets.get(&name).unwrap_or_else(|| {
        changes.push(Change::MakeBucket { bucket: name.clone(), alias: name.clone(), key: None });
        &empty
    });
    let aliases = wanted.aliases.iter().flatten();
    for alias in aliases.filter(|alias| !current.global_aliases.contains(alias)) {
        changes.push(Change::Alias { bucket: name.clone(), alias: alias.clone(), key: None });
    }
    for (key, names) in wanted.local_aliases.iter().flatten() {
        let grant = find_grant(current, all.keys.get(key));
        let has = grant.map_or_default(|grant| &grant.bucket_local_aliases[..]);
        for alias in names.iter().filter(|name| !has.contains(name)) {
            let bucket = name.clone();
            let key = key.clone();
            let alias = alias.clone();
            changes.push(Change::Alias { bucket, alias, key: Some(key) });
        }
    }
    let quotas = (current.quotas.max_size, current.quotas.max_objects);
    let max_size = wanted.max_size.unwrap_or(quotas.0);
    let max_objects = wanted.max_objects.unwrap_or(quotas.1);
    if (max_size, max_objects) != quotas {
        changes.push(Change::Quotas { bucket: name.clone(), max_size, max_objects });
    }
    let merge = |index, error| merge_documents(current, index, error);
    let site = current.website_config.as_ref().map(|_| merge(None, None));
    let website = wanted.website.clone().map(|it| it.map(|it| merge(it.index, it.error)));
    if let Some(wanted) = website.filter(|wanted| *wanted != site) {
        if let (Some(_), Some(host)) = (&wanted, site::find_redirect_all(current)) {
            return Err(Failure::Failed(format!(
                "the website {name} redirects all requests to {host}. Remove the redirect first: \
                 mews bucket website {name} --deny"
            )));
        }
        let rules = site::list_rules(current).len();
        changes.push(Change::Website { bucket: name.clone(), site: wanted, rules });
    }
    let api::GetBucketInfoPublicRead { enabled, prefixes } = &current.public_read;
    let public = enabled.then(|| prefixes.iter().cloned().collect::<BTreeSet<_>>());
    if let Some(prefixes) = wanted.public.clone().filter(|wanted| *wanted != public) {
        let prefixes = prefixes.map(Vec::from_iter);
        changes.push(Change::Public { bucket: name.clone(), prefixes });
    }
    if let Some(origins) = &wanted.cors_origins {
        let rules = cors::list_rules(current);
        if cors::declare_origins(&rules, origins) != rules {
            changes.push(Change::CorsOrigins { bucket: name.clone(), origins: origins.clone() });
        }
    }
    for (key, desired) in wanted.allow.iter().flatten() {
        let differences = compare_permissions(*desired, find_grant(current, all.keys.get(key)));
        for (permissions, change) in differences.into_iter().zip([Change::Allow, Change::Revoke]) {
            let bucket = name.clone();
            let key = key.clone();
            if permissions != [false; 3] {
                changes.push(change(KeyAccess { bucket, key, permissions, prefix: None }));
            }
        }
    }
    Ok(changes)
}

/// The bucket's entry for a key.
pub fn find_grant<'a>(
    bucket: &'a GetBucketInfoResponse,
    key: Option<&GetKeyInfoResponse>,
) -> Option<&'a GetBucketInfoKey> {
    let id = &key?.access_key_id;
    bucket.keys.iter().find(|grant| grant.access_key_id == *id)
}

/// The permissions to grant to a key, and those to revoke.
pub fn compare_permissions(desired: [bool; 3], grant: Option<&GetBucketInfoKey>) -> [[bool; 3]; 2] {
    let whole = grant.map_or_default(|it| it.permissions);
    let has = [whole.read, whole.write, whole.owner];
    let to_grant = std::array::from_fn(|at| desired[at] && !has[at]);
    let prefixes = grant.map_or_default(|it| &it.prefixes[..]);
    let has_in_part =
        [prefixes.iter().any(|it| it.read), prefixes.iter().any(|it| it.write), false];
    let to_revoke = std::array::from_fn(|at| (has[at] || has_in_part[at]) && !desired[at]);
    [to_grant, to_revoke]
}

fn plan_layout(wanted: &DesiredState, current: &CurrentState) -> Result<Vec<Change>, Failure> {
    let Some(layout) = &current.layout else { return Ok(Vec::new()) };
    let mut changes = Vec::new();
    for (name, role) in &wanted.nodes {
        let NamedNodes { mut id, successor } = namesakes::resolve_name(current, name)?;
        let find_role = |id: &str| layout.roles.iter().find(|role| role.id == id);
        let DesiredRole { zone, capacity, tags } = role.clone();
        // A successor inherits the tags of the lost node.
        let tags = tags.or_else(|| Some(find_role(&id)?.tags.clone())).unwrap_or_default();
        if let Some(new) = successor.filter(|_| current.replaces_lost) {
            namesakes::check_replacement(current, layout, name)?;
            changes.push(Change::RemoveLostNode { id: std::mem::replace(&mut id, new) });
        }
        if find_role(&id)
            .is_none_or(|it| (&it.zone, it.capacity, &it.tags) != (&zone, capacity, &tags))
        {
            changes.push(Change::Role { id, zone, capacity, tags });
        }
    }
    let mut new = wanted.parameters.clone();
    let existing = &layout.parameters;
    new.replication_factor.take_if(|copies| existing.replication_factor == u64::from(*copies));
    new.zone_redundancy.take_if(|zones| existing.zone_redundancy == *zones);
    new.primary_zone.take_if(|zone| existing.primary_zone == *zone);
    if new != NewParameters::default() {
        changes.push(Change::Parameters(new));
    }
    check_staged_changes(&changes, layout)?;
    Ok(changes)
}

/// Fails if there are staged changes that the file does not contain, because they would be applied
/// too.
fn check_staged_changes(
    changes: &[Change],
    layout: &GetClusterLayoutResponse,
) -> Result<(), Failure> {
    let is_planned = |staged: &api::StagedRole| {
        let Some(it) = &staged.role else {
            return changes
                .iter()
                .any(|it| matches!(it, Change::RemoveLostNode { id } if *id == staged.id));
        };
        changes.iter().any(|change| {
            let Change::Role { id, zone, capacity, tags } = change else { return false };
            (&staged.id, &it.zone, &it.capacity, &it.tags) == (id, zone, capacity, tags)
        })
    };
    let sets_parameters = changes.iter().any(|change| matches!(change, Change::Parameters(_)));
    let staged = &layout.staged_role_changes;
    if staged.iter().all(is_planned) && (sets_parameters || layout.staged_parameters.is_none()) {
        return Ok(());
    }
    Err(Failure::Failed(
        "the layout has other staged changes. See `mews layout show`, then apply them, or discard \
         them with `mews layout revert`"
            .to_owned(),
    ))
}

#[cfg(test)]
mod tests;
