//! Finds *drift*: the grants and aliases that a bucket has beyond the lists in the file.
//!
//! They are only reported. A file cannot express grants for prefixes, and it may be applied
//! unattended, so removing them could cut off a backup or an application.

use std::collections::BTreeMap;

use mews_admin_api::api::{GetBucketInfoKey, GetBucketInfoResponse};
use mews_base::shell::quote;
use mews_domain::bucket::mark;
use serde::Serialize;

use super::{
    file::{DesiredBucket, DesiredState, PERMISSIONS},
    plan::CurrentState,
};
use crate::{admin::bucket::format_grant, page::Page};

/// A grant or an alias that the file does not list.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Drift {
    bucket: String,
    /// The access key of a grant or of a local alias. `None` for a global alias.
    access_key_id: Option<String>,
    /// `None` for a grant.
    alias: Option<String>,
    description: String,
    /// The command that removes the grant or the alias.
    command: String,
}

/// An existing bucket. The file may describe it under several of its names.
struct DeclaredBucket<'a> {
    info: &'a GetBucketInfoResponse,
    /// The file's entries for this bucket, each with its name. There is at least one.
    entries: Vec<(&'a String, &'a DesiredBucket)>,
    current: &'a CurrentState,
}

pub fn find_drift(wanted: &DesiredState, current: &CurrentState) -> Vec<Drift> {
    let mut buckets = BTreeMap::new();
    for (name, desired) in &wanted.buckets {
        if let Some(info) = current.buckets.get(name) {
            let empty = DeclaredBucket { info, entries: Vec::new(), current };
            buckets.entry(&info.id).or_insert(empty).entries.push((name, desired));
        }
    }
    let mut drift = Vec::new();
    for bucket in buckets.values() {
        drift.extend(bucket.info.keys.iter().filter_map(|key| bucket.find_unlisted_grant(key)));
        drift.extend(bucket.list_unlisted_aliases());
        drift.extend(
            bucket.info.keys.iter().flat_map(|key| bucket.list_unlisted_local_aliases(key)),
        );
    }
    drift.sort_by(|a, b| a.bucket.cmp(&b.bucket));
    drift
}

impl DeclaredBucket<'_> {
    fn name(&self) -> &str {
        self.entries[0].0
    }

    /// Whether a key's name in the file means this key.
    fn names_key(&self, name: &str, key: &GetBucketInfoKey) -> bool {
        self.current.keys.get(name).is_some_and(|named| named.access_key_id == key.access_key_id)
    }

    fn find_unlisted_grant(&self, key: &GetBucketInfoKey) -> Option<Drift> {
        let tables = Vec::from_iter(self.entries.iter().filter_map(|(_, it)| it.allow.as_ref()));
        let mut listed = tables.iter().flat_map(|table| table.keys());
        let held = [
            key.permissions.read || key.prefixes.iter().any(|it| it.read),
            key.permissions.write || key.prefixes.iter().any(|it| it.write),
            key.permissions.owner,
        ];
        if tables.is_empty() || held == [false; 3] || listed.any(|name| self.names_key(name, key)) {
            return None;
        }
        let names = PERMISSIONS.into_iter().zip(held).filter(|(_, is_held)| *is_held);
        let flags = Vec::from_iter(names.map(|(name, _)| name)).join(" --");
        let id = &key.access_key_id;
        let grant = format_grant(key.permissions, &key.prefixes);
        Some(Drift {
            bucket: self.name().to_owned(),
            access_key_id: Some(id.clone()),
            alias: None,
            description: format!("the key {id} ({}) has the permissions {grant}", key.name),
            command: format!(
                "mews bucket deny {} --key {} --{flags}",
                quote(self.name()),
                quote(id)
            ),
        })
    }

    fn list_unlisted_aliases(&self) -> Vec<Drift> {
        if self.entries.iter().all(|(_, desired)| desired.aliases.is_none()) {
            return Vec::new();
        }
        let mut aliases = Vec::from_iter(self.info.global_aliases.iter().map(String::as_str));
        // The aliases that mark an unfinished restore are no drift. If the user removed them, a
        // backup would take the objects that are not restored yet for deleted.
        let marks = mark::list_marks(&self.info.id, &aliases, false);
        aliases.retain(|alias| !marks.contains(alias));
        for (name, desired) in &self.entries {
            for listed in desired.aliases.iter().flatten().chain([*name]) {
                aliases.retain(|alias| *alias != listed.as_str());
            }
        }
        let describe = |alias: &str| Drift {
            bucket: self.name().to_owned(),
            access_key_id: None,
            alias: Some(alias.to_owned()),
            description: format!("it has the alias {alias}"),
            command: format!("mews bucket unalias {}", quote(alias)),
        };
        aliases.into_iter().map(describe).collect()
    }

    fn list_unlisted_local_aliases(&self, key: &GetBucketInfoKey) -> Vec<Drift> {
        let tables = self.entries.iter().filter_map(|(_, desired)| desired.local_aliases.as_ref());
        if tables.clone().next().is_none() {
            return Vec::new();
        }
        let of_key = tables.flatten().filter(|(name, _)| self.names_key(name, key));
        let listed = Vec::from_iter(of_key.flat_map(|(_, aliases)| aliases));
        let id = &key.access_key_id;
        let describe = |alias: &String| Drift {
            bucket: self.name().to_owned(),
            access_key_id: Some(id.clone()),
            alias: Some(alias.clone()),
            description: format!("the key {id} ({}) has the local alias {alias}", key.name),
            command: format!("mews bucket unalias {} --local {}", quote(alias), quote(id)),
        };
        let aliases = key.bucket_local_aliases.iter();
        aliases.filter(|alias| !listed.contains(alias)).map(describe).collect()
    }
}

pub fn show_drift(drift: &[Drift]) -> Page {
    if drift.is_empty() {
        return Page::new();
    }
    let heading = "The file does not list the following. Add each to the file, or remove it with \
                   its command:";
    drift.iter().fold(Page::new().line(heading), |page, it| {
        page.warning(format!("! bucket {}: {}", it.bucket, it.description))
            .line(format!("    {}", it.command))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::file::parse_state, *};
    use crate::admin::value::sample;

    fn list_commands(file: &str) -> Vec<String> {
        let docs = json!({
            "id": "d0c5",
            "globalAliases": ["docs", "papers", mark::build_copy_mark("d0c5", "all")],
            "keys": [
                { "accessKeyId": "GK1", "permissions": { "read": true } },
                { "accessKeyId": "GK2", "permissions": { "read": true, "owner": true } },
                { "accessKeyId": "GK3", "prefixes": [{ "prefix": "a/", "write": true }] },
                { "accessKeyId": "GK4", "bucketLocalAliases": ["mine"] },
            ],
        });
        let current = sample(&json!({
            "keys": { "stays": { "accessKeyId": "GK1" }, "guest": { "accessKeyId": "GK4" } },
            "buckets": { "docs": docs, "papers": docs },
        }));
        let wanted = parse_state(file).expect("a valid file");
        find_drift(&wanted, &current).into_iter().map(|drift| drift.command).collect()
    }

    #[test]
    fn unlisted_grants_include_those_for_prefixes() {
        assert_eq!(
            list_commands("[buckets.docs]\nallow = { stays = ['read'] }"),
            [
                "mews bucket deny docs --key GK2 --read --owner",
                "mews bucket deny docs --key GK3 --write"
            ]
        );
        assert_eq!(list_commands("[buckets.docs]\nallow = {}").len(), 3);
    }

    #[test]
    fn unlisted_aliases_exclude_the_marks_of_a_restore() {
        assert_eq!(list_commands("[buckets.docs]\naliases = []"), ["mews bucket unalias papers"]);
        assert_eq!(
            list_commands("[buckets.docs]\nlocal_aliases = {}"),
            ["mews bucket unalias mine --local GK4"]
        );
    }

    #[test]
    fn listed_and_undeclared_items_are_no_drift() {
        for file in [
            "[buckets.docs]",
            "[buckets.new]\nallow = {}\naliases = []",
            "[buckets.docs]\naliases = ['papers']\nlocal_aliases = { guest = ['mine'] }",
            "[buckets.docs]\naliases = []\n[buckets.papers]",
        ] {
            assert_eq!(list_commands(file), [""; 0], "{file}");
        }
    }
}
