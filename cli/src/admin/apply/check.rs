//! Finds the changes that the cluster would refuse, before the first one is made. The rules are the
//! daemon's own.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use mews_admin_api::api::{self, ZoneRedundancy};
use mews_base::id::NodeId;
use mews_cluster::placement::{
    layout::{Parameters, Redundancy, Role},
    lineage::{ACTIVE_MAX, ApplyError},
    solve,
};
use mews_domain::{
    bucket::name,
    cors::parse_rules,
    key,
    limits::{ALIASES_MAX, BUCKETS_PER_KEY_MAX, NAME_MAX},
    website,
};
use mews_store::table::access::Website;

use super::plan::CurrentState;
use crate::admin::{
    bucket::cors,
    change::{Change, Dialect, read_secret},
};

/// Fails with all mistakes. `dir` is the base of relative paths of secrets.
pub fn check_changes(
    changes: &[Change],
    current: &CurrentState,
    dir: &Path,
) -> Result<(), Vec<String>> {
    let mut checker = ChangeChecker::new(current, dir);
    let mut mistakes = Vec::new();
    for change in changes {
        if let Err(reason) = checker.check_change(change) {
            mistakes.push(format!("{}: {reason}", change.describe_unsigned(Dialect::Apply)));
        }
    }
    mistakes
        .extend(check_layout(changes, current).err().map(|reason| format!("[layout] {reason}")));
    if mistakes.is_empty() { Ok(()) } else { Err(mistakes) }
}

/// The cluster after the changes so far. It identifies buckets and keys by their IDs, and new ones
/// by their names in the file.
struct ChangeChecker<'a> {
    current: &'a CurrentState,
    dir: &'a Path,
    /// The bucket of each alias, by the key of a local alias and the name.
    buckets_by_alias: BTreeMap<(Option<&'a str>, &'a str), &'a str>,
    /// The number of aliases, by key and bucket.
    alias_counts: BTreeMap<(Option<&'a str>, &'a str), usize>,
    buckets_by_key: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// The nodes and imported keys that the changes have named.
    named_ids: BTreeSet<&'a str>,
}

impl<'a> ChangeChecker<'a> {
    fn new(current: &'a CurrentState, dir: &'a Path) -> Self {
        let grants = current.keys.values().map(|key| {
            (key.access_key_id.as_str(), key.buckets.iter().map(|it| it.id.as_str()).collect())
        });
        let mut buckets_by_alias = BTreeMap::new();
        let mut alias_counts = BTreeMap::new();
        for bucket in &current.listed_buckets {
            let global = bucket.global_aliases.iter().map(|alias| (None, alias.as_str()));
            let local = bucket.local_aliases.iter();
            let local = local.map(|it| (Some(it.access_key_id.as_str()), it.alias.as_str()));
            for (key, alias) in global.chain(local) {
                buckets_by_alias.insert((key, alias), bucket.id.as_str());
                *alias_counts.entry((key, bucket.id.as_str())).or_default() += 1;
            }
        }
        let buckets_by_key = grants.collect();
        let named_ids = BTreeSet::new();
        Self { current, dir, buckets_by_alias, alias_counts, buckets_by_key, named_ids }
    }

    fn bucket_id(&self, name: &'a str) -> &'a str {
        self.current.buckets.get(name).map_or(name, |bucket| &bucket.id)
    }

    fn key_id(&self, name: &'a str) -> &'a str {
        self.current.keys.get(name).map_or(name, |key| &key.access_key_id)
    }

    fn check_change(&mut self, change: &'a Change) -> Result<(), String> {
        match change {
            Change::Role { id, .. } | Change::ImportKeyFile { id, .. }
                if self.named_ids.contains(id.as_str()) =>
            {
                Err("the file has two entries for this ID; remove one".to_owned())
            }
            Change::MakeKey { key } | Change::ImportKeyFile { key, .. } if key.len() > NAME_MAX => {
                Err(format!("the name is longer than {NAME_MAX} bytes"))
            }
            Change::ImportKeyFile { id, .. } if self.current.deleted_key_ids.contains(id) => {
                Err(key::describe_deleted(id))
            }
            Change::Role { id, .. } => {
                self.named_ids.insert(id);
                self.current.refused_nodes.get(id).cloned().map_or(Ok(()), Err)
            }
            Change::ImportKeyFile { id, secret_file, .. } => {
                self.named_ids.insert(id);
                Ok(key::check_credentials(id, &read_secret(&self.dir.join(secret_file))?)?)
            }
            Change::MakeBucket { bucket, alias, key } | Change::Alias { bucket, alias, key } => {
                self.add_alias(bucket, key.as_ref().map(|key| self.key_id(key)), alias)?;
                key.as_ref().map_or(Ok(()), |key| self.add_bucket_to_key(bucket, key))
            }
            Change::Allow(access) => self.add_bucket_to_key(&access.bucket, &access.key),
            Change::Website { site: Some(site), .. } => {
                // The daemon has checked its default index document.
                let index = site.index.clone().unwrap_or_else(|| "index.html".to_owned());
                let site = Website { index, error: site.error.clone(), ..Website::default() };
                website::check_config(&site).map_err(|error| error.to_string())
            }
            Change::Public { prefixes: Some(_), .. } if self.current.refuses_public_access => {
                Err("the configuration of the node has allow_public_access = false".to_owned())
            }
            Change::Public { prefixes: Some(prefixes), .. } => {
                api::NewPublicRead { enabled: true, prefixes: Some(prefixes.clone()) }.check()
            }
            Change::CorsOrigins { bucket, origins } => {
                let rules = self.current.buckets.get(bucket).map(cors::list_rules);
                let rules = cors::declare_origins(&rules.unwrap_or_default(), origins);
                parse_rules(rules).map(drop).map_err(|error| error.to_string())
            }
            Change::Parameters(_)
            | Change::RemoveLostNode { .. }
            | Change::MakeKey { .. }
            | Change::CreateBucket { .. }
            | Change::Expiry { .. }
            | Change::Quotas { .. }
            | Change::KeyQuotas { .. }
            | Change::Website { .. }
            | Change::Public { .. }
            | Change::ImportKey { .. }
            | Change::Revoke(_) => Ok(()),
        }
    }

    fn add_alias(
        &mut self,
        bucket: &'a str,
        key: Option<&'a str>,
        alias: &'a str,
    ) -> Result<(), String> {
        name::check(alias).map_err(|invalid| invalid.rule)?;
        let bucket = self.bucket_id(bucket);
        if let Some(owner) = self.buckets_by_alias.get(&(key, alias)) {
            return if *owner == bucket {
                Ok(())
            } else {
                Err("another bucket has this name".to_owned())
            };
        }
        self.buckets_by_alias.insert((key, alias), bucket);
        let count = self.alias_counts.entry((key, bucket)).or_default();
        *count += 1;
        if *count > ALIASES_MAX {
            return Err(format!("a bucket can have at most {ALIASES_MAX} such aliases"));
        }
        Ok(())
    }

    fn add_bucket_to_key(&mut self, bucket: &'a str, key: &'a str) -> Result<(), String> {
        let bucket = self.bucket_id(bucket);
        let key = self.key_id(key);
        let buckets = self.buckets_by_key.entry(key).or_default();
        if buckets.insert(bucket) && buckets.len() > BUCKETS_PER_KEY_MAX {
            return Err(format!("a key can have at most {BUCKETS_PER_KEY_MAX} buckets"));
        }
        Ok(())
    }
}

/// Computes the layout as the daemon will. Its own preview would need the changes to be staged.
fn check_layout(changes: &[Change], current: &CurrentState) -> Result<(), String> {
    let Some(layout) = &current.layout else { return Ok(()) };
    let to_redundancy = |zones| match zones {
        ZoneRedundancy::Maximum => Redundancy::Maximum,
        ZoneRedundancy::AtLeast(zones) => Redundancy::AtLeast(zones),
    };
    let roles = layout.roles.iter().map(|it| {
        (
            it.id.clone(),
            Role { zone: it.zone.clone(), capacity: it.capacity, tags: it.tags.clone() },
        )
    });
    let mut roles: BTreeMap<String, Role> = roles.collect();
    // Staged parameters are the base of a change.
    let base = layout.staged_parameters.as_ref().unwrap_or(&layout.parameters);
    let mut parameters = Parameters {
        replication: u16::try_from(base.replication_factor).unwrap_or(u16::MAX),
        redundancy: to_redundancy(base.zone_redundancy),
        bits: u8::try_from(base.partitions.max(1).ilog2()).unwrap_or(u8::MAX),
        primary_zone: base.primary_zone.clone(),
        wanted: None,
    };
    let mut is_changed = false;
    for change in changes.iter().cloned() {
        if let Change::Role { id, zone, capacity, tags } = change {
            roles.insert(id, Role { zone, capacity, tags });
            is_changed = true;
        } else if let Change::RemoveLostNode { id } = change {
            roles.remove(&id);
        } else if let Change::Parameters(new) = change {
            parameters.replication = new.replication_factor.unwrap_or(parameters.replication);
            parameters.redundancy =
                new.zone_redundancy.map_or(parameters.redundancy, to_redundancy);
            parameters.primary_zone = new.primary_zone.unwrap_or(parameters.primary_zone);
            is_changed = true;
        }
    }
    if !is_changed {
        return Ok(());
    }
    if current.active_layouts >= ACTIVE_MAX {
        return Err(ApplyError::InTransition.to_string());
    }
    let roles = roles.into_iter().filter_map(|(id, role)| Some((NodeId::from_hex(&id)?, role)));
    let solved = solve::compute_layout(None, 1, roles.collect(), parameters);
    solved.map(drop).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        super::{file::parse_state, plan::plan_changes},
        *,
    };
    use crate::admin::value::sample;

    fn find_mistakes(text: &str, change_state: impl Fn(&mut CurrentState)) -> String {
        let node = "1f".repeat(32);
        let local = json!([{ "accessKeyId": "GK1", "alias": "mine" }]);
        let mut current = sample(&json!({
            "keys": { "phone": { "accessKeyId": "GK1" } },
            "listed_buckets": [{ "id": "b1", "globalAliases": ["music"], "localAliases": local }],
            "nodes": [{ "id": node, "names": ["attic"] }],
            "layout": {
                "roles": [{ "id": node, "zone": "home", "capacity": 1 << 30 }],
                "parameters": { "replicationFactor": 1, "partitions": 256 },
            },
        }));
        change_state(&mut current);
        let changes = plan_changes(&parse_state(text).expect(text), &current).expect(text);
        check_changes(&changes, &current, Path::new("")).err().unwrap_or_default().join("\n")
    }

    #[test]
    fn changes_that_the_cluster_would_refuse_are_mistakes() {
        let names: Vec<String> = (0..101).map(|number| format!("name-{number}")).collect();
        let role = "zone = 'office'\ncapacity = '1G'";
        for (text, mistake) in [
            ("[buckets.Photos]", "bucket Photos: bucket names must consist of lowercase"),
            ("[buckets.site]\naliases = ['a']", "alias a: bucket names must have 3 to 63"),
            ("[buckets.site]\naliases = ['music']", "alias music: another bucket has this name"),
            ("[buckets.one]\naliases = ['two']\n[buckets.two]", "bucket two: another bucket"),
            (
                "[buckets.site]\nlocal_aliases = { phone = ['mine'] }",
                "another bucket has this name",
            ),
            (&format!("[buckets.site]\naliases = {names:?}"), "at most 100 such aliases"),
            ("[buckets.site]\nwebsite = { index = '/index.html' }", "index /index.html: "),
            (&format!("[buckets.site]\npublic.prefixes = {names:?}"), "at most 100 key prefixes"),
            ("[keys.old]\nid = 'A'\nsecret_file = 'absent'", "imported as A: absent: "),
            ("[keys.old]\nid = 'A/B'\nsecret_file = 'Cargo.toml'", "an access key ID has"),
            ("[layout]\nreplication_factor = 3", "[layout] the replication factor 3 needs 3"),
            ("[layout]\nprimary_zone = 'moon'", "`moon` cannot be the primary zone"),
            ("[layout.nodes.attic]\nzone = 'a'\ncapacity = 5", "invalid capacity of 5 bytes"),
            (&format!("[layout.nodes.attic]\n{role}\n[layout.nodes.1f1f]\n{role}"), "two entries"),
        ] {
            let found = find_mistakes(text, |_| ());
            assert!(found.contains(mistake), "{text}: {found}");
        }
        let valid = format!(
            "[layout.nodes.attic]\n{role}\n\
             [buckets.site]\naliases = ['site', 'mine']\n\
             public = true"
        );
        assert_eq!(find_mistakes(&valid, |_| ()), "");
        let found = find_mistakes(&valid, |state| state.refuses_public_access = true);
        assert!(found.ends_with("allow_public_access = false"), "{found}");
        let refused = BTreeMap::from([("1f".repeat(32), "it runs another release".to_owned())]);
        let found = find_mistakes(&valid, |state| state.refused_nodes = refused.clone());
        assert!(found.ends_with(": it runs another release"), "{found}");
        let found = find_mistakes(&valid, |state| state.active_layouts = ACTIVE_MAX);
        assert!(found.starts_with("[layout] 5 layout versions are already active"), "{found}");
    }
}
