//! Computes the changes that make the cluster match a file.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::PathBuf,
};

use mews_core::{
    admin::api::{
        self, GetBucketInfoKey, GetBucketInfoResponse, GetClusterLayoutResponse,
        GetKeyInfoResponse, ZoneRedundancy,
    },
    placement::explain::RoundSize,
    s3::date,
};
use serde::Serialize;

use super::file::{DesiredBucket, DesiredRole, DesiredState, DesiredWebsite};
use crate::admin::{Failure, bucket::site, find, value::shorten_id};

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
    /// Why the cluster cannot have a primary zone yet.
    pub primary_zone_obstacle: Option<String>,
    /// The IDs of imported keys in the file that belong to deleted keys.
    pub deleted_key_ids: BTreeSet<String>,
    /// The number of layouts in force. Only known if the file has a layout.
    pub active_layouts: usize,
    /// Why nodes cannot get their first role, by their IDs.
    pub refused_nodes: BTreeMap<String, String>,
    /// Empty if the file has no layout.
    pub nodes: Vec<find::NamedItem>,
    /// `None` if the file has no layout.
    pub layout: Option<GetClusterLayoutResponse>,
}

/// A necessary change.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "change", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum ApplyChange {
    /// A role in the layout.
    Role { id: String, zone: String, capacity: Option<u64>, tags: Vec<String> },
    /// The number of copies and zones, and the primary zone; `None` inside removes that.
    Parameters {
        replication_factor: Option<u16>,
        zone_redundancy: Option<ZoneRedundancy>,
        #[serde(skip_serializing_if = "Option::is_none")]
        primary_zone: Option<Option<String>>,
    },
    /// A new access key.
    MakeKey { key: String },
    /// An access key of another store.
    ImportKey { key: String, id: String, secret_file: PathBuf },
    /// Whether a key may create buckets.
    CreateBucket { key: String, allow: bool },
    /// When a key expires; `None` is never.
    Expiry { key: String, expiration: Option<String> },
    /// A new bucket.
    MakeBucket { bucket: String },
    /// An additional global alias.
    Alias { bucket: String, alias: String },
    /// An additional local alias.
    LocalAlias { bucket: String, key: String, alias: String },
    /// Both quotas, as desired.
    Quotas { bucket: String, max_size: Option<u64>, max_objects: Option<u64> },
    /// The website's documents; `None` disables the website. Its `rules` are kept, or deleted with it.
    Website { bucket: String, site: Option<WebsiteDocuments>, rules: usize },
    /// Prefixes of publicly readable keys; an empty set means all keys, and `None` disables public access.
    Public { bucket: String, prefixes: Option<BTreeSet<String>> },
    /// Permissions to grant.
    Allow { bucket: String, key: String, permissions: [bool; 3] },
    /// Permissions to revoke.
    Deny { bucket: String, key: String, permissions: [bool; 3] },
}

fn format_permissions(permissions: [bool; 3]) -> String {
    let verbs = ["read", "write", "own"].into_iter().zip(permissions);
    let verbs: Vec<&str> = verbs.filter(|(_, is)| *is).map(|(verb, _)| verb).collect();
    verbs.join(", ")
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WebsiteDocuments {
    /// The document for folders. `None` uses the cluster's default.
    pub index: Option<String>,
    /// The document for errors.
    pub error: Option<String>,
}

impl WebsiteDocuments {
    fn of(bucket: &GetBucketInfoResponse) -> Option<Self> {
        let site = bucket.website_config.as_ref()?;
        Some(Self { index: Some(site.index_document.clone()), error: site.error_document.clone() })
    }

    /// The desired documents. Those that the file does not name are kept.
    fn merge(wanted: &DesiredWebsite, current: Option<Self>) -> Self {
        let Self { index, error } = current.unwrap_or(Self { index: None, error: None });
        let DesiredWebsite { index: new_index, error: new_error } = wanted.clone();
        Self { index: new_index.or(index), error: new_error.unwrap_or(error) }
    }
}

impl fmt::Display for ApplyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role { id, zone, capacity, tags } => {
                let capacity =
                    capacity.map_or("gateway".to_owned(), |it| RoundSize(it).to_string());
                write!(f, "~ node {}: zone {zone}, {capacity}", shorten_id(id))?;
                if tags.is_empty() { Ok(()) } else { write!(f, ", tags {}", tags.join(", ")) }
            }
            Self::Parameters { replication_factor, zone_redundancy, primary_zone } => {
                let copies = replication_factor.map(|copies| format!("{copies} copies"));
                let zones = zone_redundancy.map(|zones| match zones {
                    ZoneRedundancy::AtLeast(least) => format!("in at least {least} zones"),
                    ZoneRedundancy::Maximum => "in as many zones as possible".to_owned(),
                });
                let spread: Vec<String> = copies.into_iter().chain(zones).collect();
                let primary = primary_zone.as_ref().map(|zone| match zone {
                    Some(zone) => format!("primary zone {zone}"),
                    None => "no primary zone".to_owned(),
                });
                let spread = (!spread.is_empty()).then(|| spread.join(" "));
                let parts: Vec<String> = spread.into_iter().chain(primary).collect();
                write!(f, "~ layout: {}", parts.join(", "))
            }
            Self::MakeKey { key } => write!(f, "+ key {key}"),
            Self::ImportKey { key, id, .. } => write!(f, "+ key {key}, imported as {id}"),
            Self::CreateBucket { key, allow: true } => {
                write!(f, "~ key {key}: allow to create buckets")
            }
            Self::CreateBucket { key, allow: false } => {
                write!(f, "- key {key}: revoke permission to create buckets")
            }
            Self::Expiry { key, expiration: None } => write!(f, "~ key {key}: no expiry"),
            Self::Expiry { key, expiration: Some(at) } => write!(f, "~ key {key}: expires {at}"),
            Self::MakeBucket { bucket } => write!(f, "+ bucket {bucket}"),
            Self::Alias { bucket, alias } => write!(f, "~ bucket {bucket}: alias {alias}"),
            Self::LocalAlias { bucket, key, alias } => {
                write!(f, "~ bucket {bucket}: alias {alias} for key {key}")
            }
            Self::Quotas { bucket, max_size, max_objects } => {
                let size = max_size.map(|size| RoundSize(size).to_string());
                let objects = max_objects.map(|objects| format!("{objects} objects"));
                let bounds: Vec<String> = size.into_iter().chain(objects).collect();
                match &bounds[..] {
                    [] => write!(f, "~ bucket {bucket}: no quotas"),
                    bounds => write!(f, "~ bucket {bucket}: at most {}", bounds.join(" and ")),
                }
            }
            Self::Website { bucket, site: None, rules } => {
                write!(f, "- bucket {bucket}: disable website")?;
                if *rules == 0 {
                    Ok(())
                } else {
                    write!(f, ", delete {}", site::format_rule_count(*rules))
                }
            }
            Self::Website { bucket, site: Some(WebsiteDocuments { index, error }), .. } => {
                write!(f, "~ bucket {bucket}: enable website")?;
                index.as_ref().map_or(Ok(()), |index| write!(f, ", index {index}"))?;
                error.as_ref().map_or(Ok(()), |error| write!(f, ", error document {error}"))
            }
            Self::Public { bucket, prefixes: None } => {
                write!(f, "- bucket {bucket}: disable public read access")
            }
            Self::Public { bucket, prefixes: Some(prefixes) } => {
                write!(f, "~ bucket {bucket}: public read access to ")?;
                match &prefixes.iter().map(String::as_str).collect::<Vec<_>>()[..] {
                    [] => f.write_str("all objects"),
                    some => write!(f, "objects with the prefix {}", some.join(", ")),
                }
            }
            Self::Allow { bucket, key, permissions } => {
                write!(f, "~ bucket {bucket}: allow {key} to {}", format_permissions(*permissions))
            }
            Self::Deny { bucket, key, permissions } => {
                write!(
                    f,
                    "- bucket {bucket}: revoke from {key}: {}",
                    format_permissions(*permissions)
                )
            }
        }
    }
}

/// The changes, in a valid order.
pub fn plan_changes(
    wanted: &DesiredState,
    current: &CurrentState,
) -> Result<Vec<ApplyChange>, Failure> {
    let mut changes = plan_layout(wanted, current)?;
    for (name, key) in &wanted.keys {
        let existing = current.keys.get(name);
        match (existing, &key.import) {
            (Some(_), _) => {}
            (None, None) => changes.push(ApplyChange::MakeKey { key: name.clone() }),
            (None, Some((id, secret_file))) => changes.push(ApplyChange::ImportKey {
                key: name.clone(),
                id: id.clone(),
                secret_file: secret_file.clone(),
            }),
        }
        let is_allowed = existing.is_some_and(|key| key.permissions.create_bucket);
        if let Some(allow) = key.create_bucket.filter(|allow| *allow != is_allowed) {
            changes.push(ApplyChange::CreateBucket { key: name.clone(), allow });
        }
        let at = existing.and_then(|key| key.expiration.as_ref());
        let at = at.and_then(|at| date::parse_iso8601(at.as_bytes()));
        if let Some(expires) = key.expires.filter(|expires| *expires != at) {
            let expiration = expires.map(|at| date::to_iso8601(at).replace(".000Z", "Z"));
            changes.push(ApplyChange::Expiry { key: name.clone(), expiration });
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
) -> Result<Vec<ApplyChange>, Failure> {
    let mut changes = Vec::new();
    let name = name.to_owned();
    let empty = GetBucketInfoResponse::default();
    let current = all.buckets.get(&name).unwrap_or_else(|| {
        changes.push(ApplyChange::MakeBucket { bucket: name.clone() });
        &empty
    });
    for alias in wanted.aliases.iter().filter(|alias| !current.global_aliases.contains(alias)) {
        changes.push(ApplyChange::Alias { bucket: name.clone(), alias: alias.clone() });
    }
    for (key, names) in &wanted.local_aliases {
        let grant = find_grant(current, all.keys.get(key));
        let has = grant.map(|grant| &grant.bucket_local_aliases[..]).unwrap_or_default();
        for alias in names.iter().filter(|name| !has.contains(name)) {
            let (bucket, key, alias) = (name.clone(), key.clone(), alias.clone());
            changes.push(ApplyChange::LocalAlias { bucket, key, alias });
        }
    }
    let quotas = (current.quotas.max_size, current.quotas.max_objects);
    let max_size = wanted.max_size.unwrap_or(quotas.0);
    let max_objects = wanted.max_objects.unwrap_or(quotas.1);
    if (max_size, max_objects) != quotas {
        changes.push(ApplyChange::Quotas { bucket: name.clone(), max_size, max_objects });
    }
    let site = WebsiteDocuments::of(current);
    let website = wanted.website.as_ref();
    let website = website.map(|it| it.as_ref().map(|it| WebsiteDocuments::merge(it, site.clone())));
    if let Some(wanted) = website.filter(|wanted| *wanted != site) {
        if let (Some(_), Some(host)) = (&wanted, site::find_redirect_all(current)) {
            return Err(Failure::Failed(format!(
                "the website {name} redirects all requests to {host}. Remove the redirect first: mews bucket website {name} --deny"
            )));
        }
        let rules = site::list_rules(current).len();
        changes.push(ApplyChange::Website { bucket: name.clone(), site: wanted, rules });
    }
    let api::GetBucketInfoPublicRead { enabled, prefixes } = &current.public_read;
    let public = enabled.then(|| prefixes.iter().cloned().collect::<BTreeSet<_>>());
    if let Some(prefixes) = wanted.public.clone().filter(|wanted| *wanted != public) {
        changes.push(ApplyChange::Public { bucket: name.clone(), prefixes });
    }
    for (key, desired) in &wanted.allow {
        changes.extend(plan_permissions(
            &name,
            key,
            *desired,
            find_grant(current, all.keys.get(key)),
        ));
    }
    Ok(changes)
}

/// The bucket's entry for a key.
fn find_grant<'a>(
    bucket: &'a GetBucketInfoResponse,
    key: Option<&GetKeyInfoResponse>,
) -> Option<&'a GetBucketInfoKey> {
    let id = &key?.access_key_id;
    bucket.keys.iter().find(|grant| grant.access_key_id == *id)
}

/// The permissions to grant to a key, and those to revoke.
fn plan_permissions(
    bucket: &str,
    key: &str,
    desired: [bool; 3],
    grant: Option<&GetBucketInfoKey>,
) -> Vec<ApplyChange> {
    let whole = grant.map(|it| it.permissions).unwrap_or_default();
    let has = [whole.read, whole.write, whole.owner];
    let to_grant = std::array::from_fn(|at| desired[at] && !has[at]);
    let prefixes = grant.map(|it| &it.prefixes[..]).unwrap_or_default();
    let has_in_part =
        [prefixes.iter().any(|it| it.read), prefixes.iter().any(|it| it.write), false];
    let to_revoke = std::array::from_fn(|at| (has[at] || has_in_part[at]) && !desired[at]);
    let (bucket, key) = (bucket.to_owned(), key.to_owned());
    let mut changes = Vec::new();
    if to_grant != [false; 3] {
        changes.push(ApplyChange::Allow {
            bucket: bucket.clone(),
            key: key.clone(),
            permissions: to_grant,
        });
    }
    if to_revoke != [false; 3] {
        changes.push(ApplyChange::Deny { bucket, key, permissions: to_revoke });
    }
    changes
}

fn plan_layout(wanted: &DesiredState, current: &CurrentState) -> Result<Vec<ApplyChange>, Failure> {
    let Some(layout) = &current.layout else { return Ok(Vec::new()) };
    let mut changes = Vec::new();
    for (name, role) in &wanted.nodes {
        let id = find::by_prefix(find::NODES, &current.nodes, name)?.id.clone();
        let existing = layout.roles.iter().find(|role| role.id == id);
        if existing.is_none_or(|it| !is_same_role(&it.zone, it.capacity, &it.tags, role)) {
            let DesiredRole { zone, capacity, tags } = role.clone();
            changes.push(ApplyChange::Role { id, zone, capacity, tags });
        }
    }
    let existing = &layout.parameters;
    let copies =
        wanted.replication_factor.filter(|it| existing.replication_factor != u64::from(*it));
    let zones = wanted.zone_redundancy.filter(|zones| existing.zone_redundancy != *zones);
    let primary_zone = wanted.primary_zone.clone().filter(|zone| existing.primary_zone != *zone);
    if copies.is_some() || zones.is_some() || primary_zone.is_some() {
        changes.push(ApplyChange::Parameters {
            replication_factor: copies,
            zone_redundancy: zones,
            primary_zone,
        });
    }
    check_staged_changes(&changes, layout)?;
    Ok(changes)
}

fn is_same_role(zone: &str, capacity: Option<u64>, tags: &[String], role: &DesiredRole) -> bool {
    zone == role.zone && capacity == role.capacity && tags.join(", ") == role.tags.join(", ")
}

/// Fails if there are staged changes that the file does not contain, because they would be applied too.
fn check_staged_changes(
    changes: &[ApplyChange],
    layout: &GetClusterLayoutResponse,
) -> Result<(), Failure> {
    let is_planned = |staged: &api::StagedRole| {
        let Some(it) = &staged.role else { return false };
        changes.iter().any(|change| {
            let ApplyChange::Role { id, zone, capacity, tags } = change.clone() else {
                return false;
            };
            let role = DesiredRole { zone, capacity, tags };
            staged.id == id && is_same_role(&it.zone, it.capacity, &it.tags, &role)
        })
    };
    let sets_parameters =
        changes.iter().any(|change| matches!(change, ApplyChange::Parameters { .. }));
    let staged = &layout.staged_role_changes;
    if staged.iter().all(is_planned) && (sets_parameters || layout.staged_parameters.is_none()) {
        return Ok(());
    }
    Err(Failure::Failed(
        "the layout has other staged changes. See `mews layout show`, then apply them, or discard them with `mews layout revert`"
            .to_owned(),
    ))
}

#[cfg(test)]
mod tests;
