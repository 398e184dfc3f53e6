//! Changes of the layout, keys and buckets. `mews apply` and `mews import` plan them, and a
//! [`ChangeApplier`] makes them.

mod applier;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

pub use applier::{ChangeApplier, read_secret};
use mews_admin_api::api::ZoneRedundancy;
use mews_base::size::RoundSize;
use serde::Serialize;
use serde_json::{Value, json};

use super::{bucket::site, layout, value::shorten_id};

/// A change of the cluster. The fields `bucket` and `key` have an ID, or a name that the applier
/// resolves.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "change", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Change {
    /// A role in the layout.
    Role { id: String, zone: String, capacity: Option<u64>, tags: Vec<String> },
    /// The removal of a node for which the layout change does not wait.
    RemoveLostNode { id: String },
    /// The number of copies and zones, and the primary zone.
    Parameters(NewParameters),
    /// A new access key.
    MakeKey { key: String },
    /// An access key of another store. Later changes refer to its ID, because names may repeat.
    ImportKey {
        id: String,
        name: String,
        #[serde(skip)]
        secret: String,
        expiration: Option<String>,
    },
    /// The same with its secret in a file. Later changes refer to its name.
    ImportKeyFile { key: String, id: String, secret_file: PathBuf },
    /// Whether a key may create buckets.
    CreateBucket { key: String, allow: bool },
    /// When a key expires; `None` is never.
    Expiry { key: String, expiration: Option<String> },
    /// Both quotas of a key, as desired.
    KeyQuotas { key: String, max_size: Option<u64>, max_objects: Option<u64> },
    /// A new bucket with its first alias, which is local if there is a key.
    MakeBucket { bucket: String, alias: String, key: Option<String> },
    /// An additional alias.
    Alias { bucket: String, alias: String, key: Option<String> },
    /// Both quotas, as desired.
    Quotas { bucket: String, max_size: Option<u64>, max_objects: Option<u64> },
    /// The website's documents; `None` disables the website. Its `rules` are kept, or deleted with
    /// it.
    Website { bucket: String, site: Option<WebsiteDocuments>, rules: usize },
    /// Prefixes of publicly readable keys; an empty list means all keys, and `None` disables public
    /// access.
    Public { bucket: String, prefixes: Option<Vec<String>> },
    /// The origins of the CORS rule that `mews apply` manages; an empty list removes that rule.
    CorsOrigins { bucket: String, origins: Vec<String> },
    /// Permissions to grant.
    Allow(KeyAccess),
    /// Permissions to revoke.
    Revoke(KeyAccess),
}

/// Parameters of the layout; `None` keeps one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NewParameters {
    pub replication_factor: Option<u16>,
    pub zone_redundancy: Option<ZoneRedundancy>,
    /// `None` inside removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary_zone: Option<Option<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct WebsiteDocuments {
    /// The document for folders. `None` uses the cluster's default.
    pub index: Option<String>,
    pub error: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct KeyAccess {
    pub bucket: String,
    pub key: String,
    /// To read, to write, and to own.
    pub permissions: [bool; 3],
    pub prefix: Option<String>,
}

/// The command that prints a change. Their outputs differ in a few words, on which scripts rely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    Apply,
    Import,
}

impl Change {
    /// The key and the bucket that must exist before it.
    fn list_dependencies(&self) -> (Option<&String>, Option<&String>) {
        match self {
            Self::Role { .. }
            | Self::RemoveLostNode { .. }
            | Self::Parameters(_)
            | Self::MakeKey { .. } => (None, None),
            Self::ImportKey { .. } | Self::ImportKeyFile { .. } => (None, None),
            Self::CreateBucket { key, .. }
            | Self::Expiry { key, .. }
            | Self::KeyQuotas { key, .. } => (Some(key), None),
            Self::MakeBucket { key, .. } => (key.as_ref(), None),
            Self::Alias { bucket, key, .. } => (key.as_ref(), Some(bucket)),
            Self::Quotas { bucket, .. }
            | Self::Website { bucket, .. }
            | Self::CorsOrigins { bucket, .. }
            | Self::Public { bucket, .. } => (None, Some(bucket)),
            Self::Allow(it) | Self::Revoke(it) => (Some(&it.key), Some(&it.bucket)),
        }
    }

    /// The bucket that it changes, unless it creates that bucket.
    pub fn find_bucket(&self) -> Option<&String> {
        self.list_dependencies().1
    }

    /// The bucket to which it gives access. It has to wait for the bucket's policy.
    pub fn find_opened_bucket(&self) -> Option<&String> {
        let opens = matches!(self, Self::Allow(_) | Self::Public { prefixes: Some(_), .. })
            || matches!(self, Self::Website { site: Some(_), .. });
        self.find_bucket().filter(|_| opens)
    }

    pub fn to_json(&self, dialect: Dialect) -> Value {
        let mut json = json!(self);
        let (name, omitted): (_, &[_]) = match (dialect, self) {
            (Dialect::Apply, Self::ImportKeyFile { .. }) => ("importKey", &[]),
            (Dialect::Apply, Self::MakeBucket { .. }) => ("makeBucket", &["alias", "key"]),
            (Dialect::Apply, Self::Alias { key: None, .. }) => ("alias", &["key"]),
            (Dialect::Apply, Self::Alias { .. }) => ("localAlias", &[]),
            (Dialect::Apply, Self::Allow(_)) => ("allow", &["prefix"]),
            (Dialect::Apply, Self::Revoke(_)) => ("deny", &["prefix"]),
            (Dialect::Import, Self::CreateBucket { allow, .. }) => {
                (if *allow { "createBuckets" } else { "revokeCreateBuckets" }, &["allow"])
            }
            _ => return json,
        };
        json["change"] = json!(name);
        if let Some(fields) = json.as_object_mut() {
            fields.retain(|field, _| !omitted.contains(&field.as_str()));
        }
        json
    }

    /// The description without its sign, for use in a message.
    pub fn describe_unsigned(&self, dialect: Dialect) -> String {
        self.describe(dialect).trim_start_matches(['+', '-', '~', ' ']).to_owned()
    }

    /// A line that begins with `+`, `~` or `-`.
    pub fn describe(&self, dialect: Dialect) -> String {
        match self {
            Self::Role { id, zone, capacity, tags } => {
                let capacity = layout::format_role_capacity(*capacity);
                let tags = add_label(", tags", &(!tags.is_empty()).then(|| tags.join(", ")));
                format!("~ node {}: zone {zone}, {capacity}{tags}", shorten_id(id))
            }
            Self::RemoveLostNode { id } => format!("- node {}: lost", shorten_id(id)),
            Self::Parameters(new) => {
                let copies = new.replication_factor.map(|copies| format!("{copies} copies"));
                let spread = join_pair(copies, " ", new.zone_redundancy.map(layout::format_zones));
                let primary = new.primary_zone.as_ref().map(|zone| match zone {
                    Some(zone) => format!("primary zone {zone}"),
                    None => "no primary zone".to_owned(),
                });
                add_label("~ layout:", &join_pair(spread, ", ", primary))
            }
            Self::MakeKey { key } => format!("+ key {key}"),
            Self::ImportKey { id, name, expiration, .. } => {
                format!("+ key {id} ({name}){}", add_label(", expires", expiration))
            }
            Self::ImportKeyFile { key, id, .. } => format!("+ key {key}, imported as {id}"),
            Self::CreateBucket { key, allow } => match allow {
                true => format!("~ key {key}: allow to create buckets"),
                false => format!("- key {key}: revoke permission to create buckets"),
            },
            Self::Expiry { key, expiration: None } => format!("~ key {key}: no expiry"),
            Self::Expiry { key, expiration: Some(at) } => format!("~ key {key}: expires {at}"),
            Self::MakeBucket { alias, key, .. } => {
                format!("+ bucket {alias}{}", add_label(" for key", key))
            }
            Self::Alias { bucket, alias, key } => {
                format!("~ bucket {bucket}: alias {alias}{}", add_label(" for key", key))
            }
            Self::Quotas { bucket: name, max_size, max_objects }
            | Self::KeyQuotas { key: name, max_size, max_objects } => {
                let kind = if matches!(self, Self::Quotas { .. }) { "bucket" } else { "key" };
                let size = max_size.map(|size| RoundSize(size).to_string());
                match join_pair(size, " and ", max_objects.map(|it| format!("{it} objects"))) {
                    Some(bounds) => format!("~ {kind} {name}: at most {bounds}"),
                    None => format!("~ {kind} {name}: no quotas"),
                }
            }
            Self::Website { bucket, site: None, rules } => {
                let rules = (*rules > 0).then(|| site::format_rule_count(*rules));
                format!("- bucket {bucket}: disable website{}", add_label(", delete", &rules))
            }
            Self::Website { bucket, site: Some(WebsiteDocuments { index, error }), .. } => {
                let documents = add_label(", index", index) + &add_label(", error document", error);
                format!("~ bucket {bucket}: enable website{documents}")
            }
            Self::Public { bucket, prefixes: None } => {
                format!("- bucket {bucket}: disable public read access")
            }
            Self::Public { bucket, prefixes: Some(prefixes) } => {
                let scope = match (dialect, prefixes.is_empty()) {
                    (Dialect::Apply, true) => " to all objects",
                    (Dialect::Apply, false) => " to objects with the prefix ",
                    (Dialect::Import, true) => "",
                    (Dialect::Import, false) => " to ",
                };
                format!("~ bucket {bucket}: public read access{scope}{}", prefixes.join(", "))
            }
            Self::CorsOrigins { bucket, origins } if origins.is_empty() => {
                format!("- bucket {bucket}: remove the declared CORS origins")
            }
            Self::CorsOrigins { bucket, origins } => {
                format!("~ bucket {bucket}: CORS origins {}", origins.join(", "))
            }
            Self::Allow(access @ KeyAccess { bucket, key, .. }) => {
                format!("~ bucket {bucket}: allow {key} to {}", format_access(access))
            }
            Self::Revoke(access @ KeyAccess { bucket, key, .. }) => {
                format!("- bucket {bucket}: revoke from {key}: {}", format_access(access))
            }
        }
    }
}

/// Empty without a value.
fn add_label(label: &str, value: &Option<String>) -> String {
    value.as_ref().map_or_default(|value| format!("{label} {value}"))
}

fn join_pair(first: Option<String>, separator: &str, second: Option<String>) -> Option<String> {
    first.into_iter().chain(second).reduce(|first, second| first + separator + &second)
}

fn format_access(access: &KeyAccess) -> String {
    let verbs = ["read", "write", "own"].into_iter().zip(access.permissions);
    let verbs: Vec<&str> = verbs.filter_map(|(verb, is_set)| is_set.then_some(verb)).collect();
    verbs.join(", ") + &add_label(" below", &access.prefix)
}
