//! `mews apply`: changes the cluster to match a file.

mod file;
mod plan;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use argh::{ArgsInfo, FromArgs};
use serde_json::{Map, Value, json};

use super::{
    Client, Failure, INFO_PAGE_SIZE, LIST_PAGE_SIZE, Output, find,
    value::{as_list, to_text},
    wait,
};
use crate::page::Page;
use file::{DesiredState, PERMISSIONS};
use plan::{ApplyChange, CurrentState, WebsiteDocuments};

/// Apply a configuration file for keys, buckets and the layout. Idempotent; anything that the file does not mention is unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "apply",
    example = "  {command_name} -f cluster.toml --diff && echo nothing to do\n  {command_name} -f cluster.toml",
    note = "The file:\n\n  [layout]\n  replication_factor = 3\n  zone_redundancy = \"maximum\"          # or a number\n  [layout.nodes.attic]                 # host name or ID prefix\n  zone = \"home\"\n  capacity = \"2T\"                      # or gateway = true\n  tags = [\"ssd\"]\n\n  [keys.phone]\n  create_bucket = true\n  expires = 2030-01-31                 # or a time, or \"never\"\n  [keys.old]                           # imported from another store\n  id = \"AKIAIOSFODNN7EXAMPLE\"\n  secret_file = \"old.secret\"           # beside this file\n\n  [buckets.photos]\n  aliases = [\"pictures\"]\n  local_aliases = {{ phone = [\"mine\"] }}  # aliases for single keys\n  max_size = \"200G\"                    # or \"none\"\n  max_objects = 1000000\n  website = {{ index = \"index.html\", error = \"404.html\" }}   # or true, or false\n  public = {{ prefixes = [\"shared/\"] }}                      # public read access; or true, or false\n  allow = {{ phone = [\"read\", \"write\"], old = [] }}         # read, write, owner; exactly these",
    error_code(0, "Applied, or nothing to change."),
    error_code(1, "Failure. With --diff: there are changes to apply."),
    error_code(2, "Usage error, or an invalid file.")
)]
pub struct Apply {
    /// configuration file
    #[argh(option, short = 'f', arg_name = "file")]
    file: String,
    /// show changes without applying them; exit code 1 if there are any
    #[argh(switch)]
    diff: bool,
}

/// `mews apply`.
pub fn run_apply(client: &Client, args: &Apply) -> Result<Output, Failure> {
    let path = Path::new(&args.file);
    let text = std::fs::read_to_string(path)
        .map_err(|error| Failure::Failed(format!("{}: {error}", args.file)))?;
    let wanted = file::parse_state(&text).map_err(|problems| {
        let lines = problems.iter().map(|problem| format!("{}: {problem}", args.file));
        Failure::Unconfirmed(lines.collect::<Vec<_>>().join("\n"))
    })?;
    let current = fetch_current_state(client, &wanted)?;
    let changes = plan::plan_changes(&wanted, &current)?;
    if !args.diff {
        ChangeApplier::new(&client.with_minimal_responses(), path, &current).apply_all(&changes)?;
    }
    let json = json!({ "applied": !args.diff, "changes": json!(changes) });
    let done = Output::with_page(json, show_changes(&changes, args.diff));
    Ok(done.with_failure((args.diff && !changes.is_empty()).then(String::new)))
}

fn show_changes(changes: &[ApplyChange], diff: bool) -> Page {
    if changes.is_empty() {
        return Page::new().line("No changes.");
    }
    let page = changes.iter().fold(Page::new(), |page, change| page.line(change));
    let made = changes.iter().any(|change| matches!(change, ApplyChange::MakeKey { .. }));
    match (diff, made) {
        (true, _) => page.line("Not applied. Run without --diff to apply these changes."),
        (false, true) => page.line("To show the secret of a key: mews key info KEY --show-secret"),
        (false, false) => page,
    }
}

/// The present state of everything that the file names.
fn fetch_current_state(client: &Client, wanted: &DesiredState) -> Result<CurrentState, Failure> {
    let mut current = CurrentState::default();
    let has_layout = !wanted.nodes.is_empty()
        || wanted.replication_factor.is_some()
        || wanted.zone_redundancy.is_some();
    if has_layout {
        current.status = client.get("GetClusterStatus", &[])?;
        current.layout = client.get("GetClusterLayout", &[])?;
        if current.layout["version"] == 0 {
            // The first layout creates the cluster. Before it, there are no keys and buckets, and requests for them fail.
            return Ok(current);
        }
    }
    current.keys = read_keys(client, wanted)?;
    current.buckets = read_buckets(client, wanted)?;
    Ok(current)
}

fn read_keys(client: &Client, wanted: &DesiredState) -> Result<BTreeMap<String, Value>, Failure> {
    let keys = find::list_keys(client)?;
    let mut by_name: BTreeMap<&String, BTreeSet<&String>> = BTreeMap::new();
    for key in &keys {
        for name in key.names.iter().chain([&key.id]) {
            by_name.entry(name).or_default().insert(&key.id);
        }
    }
    let granted = wanted.buckets.values().flat_map(|bucket| bucket.key_names());
    let mut found = BTreeMap::new();
    for name in wanted.keys.keys().chain(granted).collect::<BTreeSet<_>>() {
        let imported = wanted.keys.get(name).and_then(|key| Some(&key.import.as_ref()?.0));
        let ids = by_name.get(imported.unwrap_or(name)).into_iter().flatten().copied();
        match &ids.filter(|id| imported.is_none_or(|imported| imported == *id)).collect::<Vec<_>>()
            [..]
        {
            [] => {}
            [id] => drop(found.insert(name.clone(), client.get("GetKeyInfo", &[("id", id)])?)),
            several => {
                return Err(Failure::Failed(format!(
                    "{} access keys have the name {name}; rename all but one with `mews key rename`",
                    several.len()
                )));
            }
        }
    }
    Ok(found)
}

/// From this number of buckets on, all are read at once: each `GetBucketInfo` reads every access key.
const BULK_READ_MIN_BUCKETS: usize = 32;

fn read_buckets(
    client: &Client,
    wanted: &DesiredState,
) -> Result<BTreeMap<String, Value>, Failure> {
    // The token or the daemon may lack this call. Other failures repeat below.
    let infos = (wanted.buckets.len() >= BULK_READ_MIN_BUCKETS)
        .then(|| client.get_all("ListBucketsInfo", INFO_PAGE_SIZE).ok())
        .flatten();
    let has_details = infos.is_some();
    let buckets = infos.map_or_else(|| client.get_all("ListBuckets", LIST_PAGE_SIZE), Ok)?;
    let mut found = BTreeMap::new();
    for bucket in as_list(&buckets) {
        let names = as_list(&bucket["globalAliases"]).iter().map(to_text);
        for name in names.filter(|name| wanted.buckets.contains_key(name)) {
            let read = || client.get("GetBucketInfo", &[("id", &to_text(&bucket["id"]))]);
            found.insert(name, if has_details { bucket.clone() } else { read()? });
        }
    }
    Ok(found)
}

/// Applies changes. Resolves names to ids.
struct ChangeApplier<'a> {
    client: &'a Client,
    /// The file. Paths of secrets are relative to it.
    path: &'a Path,
    key_ids: BTreeMap<String, String>,
    bucket_ids: BTreeMap<String, String>,
    layout_version: u64,
}

impl<'a> ChangeApplier<'a> {
    fn new(client: &'a Client, path: &'a Path, current: &CurrentState) -> Self {
        let ids = |all: &BTreeMap<String, Value>, id: &str| {
            all.iter().map(|(name, it)| (name.clone(), to_text(&it[id]))).collect()
        };
        Self {
            client,
            path,
            key_ids: ids(&current.keys, "accessKeyId"),
            bucket_ids: ids(&current.buckets, "id"),
            layout_version: current.layout["version"].as_u64().unwrap_or(0),
        }
    }

    fn apply_all(&mut self, changes: &[ApplyChange]) -> Result<(), Failure> {
        self.apply_layout(changes)?;
        for change in changes {
            self.apply_change(change).map_err(|failure| match failure {
                Failure::Failed(reason) => Failure::Failed(format!(
                    "{change}\n{reason}\nEarlier changes were applied. Fix the problem, then repeat the command"
                )),
                other @ (Failure::Usage(_) | Failure::Unconfirmed(_)) => other,
            })?;
        }
        Ok(())
    }

    /// Stages all layout changes and applies them together.
    fn apply_layout(&self, changes: &[ApplyChange]) -> Result<(), Failure> {
        let (mut roles, mut parameters) = (Vec::new(), Map::new());
        for change in changes {
            if let ApplyChange::Role { id, zone, capacity, tags } = change {
                roles.push(json!({ "id": id, "zone": zone, "capacity": capacity, "tags": tags }));
            }
            if let ApplyChange::Parameters { replication_factor, zone_redundancy } = change {
                let copies = replication_factor.map(|copies| ("replicationFactor", json!(copies)));
                let zones = zone_redundancy.clone().map(|zones| ("zoneRedundancy", zones));
                let set = copies.into_iter().chain(zones);
                parameters.extend(set.map(|(name, value)| (name.to_owned(), value)));
            }
        }
        if roles.is_empty() && parameters.is_empty() {
            return Ok(());
        }
        let mut body = Map::from_iter([("roles".to_owned(), json!(roles))]);
        if !parameters.is_empty() {
            body.insert("parameters".to_owned(), Value::Object(parameters));
        }
        self.client.post("UpdateClusterLayout", &Value::Object(body))?;
        let version = self.layout_version + 1;
        self.client.post("ApplyClusterLayout", &json!({ "version": version }))?;
        let is_layout = |change: &ApplyChange| {
            matches!(change, ApplyChange::Role { .. } | ApplyChange::Parameters { .. })
        };
        if version == 1 && !changes.iter().all(is_layout) {
            // A new cluster accepts keys and buckets only after its nodes have synced their tables.
            wait::for_layout_change(self.client)?;
        }
        Ok(())
    }

    fn key_id<'b>(&'b self, name: &'b str) -> &'b str {
        self.key_ids.get(name).map_or(name, String::as_str)
    }

    fn bucket_id<'b>(&'b self, name: &'b str) -> &'b str {
        self.bucket_ids.get(name).map_or(name, String::as_str)
    }

    fn update_bucket(&self, bucket: &str, change: &Value) -> Result<Value, Failure> {
        self.client.post_with_query("UpdateBucket", &[("id", self.bucket_id(bucket))], change)
    }

    fn apply_change(&mut self, change: &ApplyChange) -> Result<(), Failure> {
        match change {
            // Applied together.
            ApplyChange::Role { .. } | ApplyChange::Parameters { .. } => return Ok(()),
            ApplyChange::MakeKey { key } => {
                let made = self.client.post("CreateKey", &json!({ "name": key }))?;
                self.key_ids.insert(key.clone(), to_text(&made["accessKeyId"]));
            }
            ApplyChange::ImportKey { key, id, secret_file } => {
                let secret = self.read_secret(secret_file)?;
                let body = json!({ "accessKeyId": id, "secretAccessKey": secret, "name": key });
                self.client.post("ImportKey", &body)?;
                self.key_ids.insert(key.clone(), id.clone());
            }
            ApplyChange::CreateBucket { key, allow } => {
                let how = if *allow { "allow" } else { "deny" };
                let body = Map::from_iter([(how.to_owned(), json!({ "createBucket": true }))]);
                let query = [("id", self.key_id(key))];
                self.client.post_with_query("UpdateKey", &query, &Value::Object(body))?;
            }
            ApplyChange::Expiry { key, expiration } => {
                let body = match expiration {
                    None => json!({ "neverExpires": true }),
                    Some(at) => json!({ "expiration": at }),
                };
                self.client.post_with_query("UpdateKey", &[("id", self.key_id(key))], &body)?;
            }
            ApplyChange::MakeBucket { bucket } => {
                let made = self.client.post("CreateBucket", &json!({ "globalAlias": bucket }))?;
                self.bucket_ids.insert(bucket.clone(), to_text(&made["id"]));
            }
            ApplyChange::Alias { bucket, alias } => {
                let body = json!({ "bucketId": self.bucket_id(bucket), "globalAlias": alias });
                self.client.post("AddBucketAlias", &body)?;
            }
            ApplyChange::LocalAlias { bucket, key, alias } => {
                let (bucket, key) = (self.bucket_id(bucket), self.key_id(key));
                let body = json!({ "bucketId": bucket, "accessKeyId": key, "localAlias": alias });
                self.client.post("AddBucketAlias", &body)?;
            }
            ApplyChange::Quotas { bucket, max_size, max_objects } => {
                let quotas = json!({ "maxSize": max_size, "maxObjects": max_objects });
                self.update_bucket(bucket, &json!({ "quotas": quotas }))?;
            }
            ApplyChange::Website { bucket, site, .. } => {
                let access = match site {
                    None => json!({ "enabled": false }),
                    Some(WebsiteDocuments { index, error }) => json!({
                        "enabled": true, "indexDocument": index, "errorDocument": error,
                    }),
                };
                self.update_bucket(bucket, &json!({ "websiteAccess": access }))?;
            }
            ApplyChange::Public { bucket, prefixes } => {
                let public = match prefixes {
                    None => json!({ "enabled": false }),
                    Some(prefixes) => json!({ "enabled": true, "prefixes": prefixes }),
                };
                self.update_bucket(bucket, &json!({ "publicRead": public }))?;
            }
            ApplyChange::Allow { bucket, key, permissions } => {
                self.change_permissions("AllowBucketKey", bucket, key, *permissions)?;
            }
            ApplyChange::Deny { bucket, key, permissions } => {
                self.change_permissions("DenyBucketKey", bucket, key, *permissions)?;
            }
        }
        Ok(())
    }

    fn change_permissions(
        &self,
        call: &str,
        bucket: &str,
        key: &str,
        permissions: [bool; 3],
    ) -> Result<Value, Failure> {
        let named = PERMISSIONS.iter().zip(permissions);
        let permissions: Map<String, Value> =
            named.map(|(word, is)| ((*word).to_owned(), json!(is))).collect();
        let body = json!({
            "bucketId": self.bucket_id(bucket),
            "accessKeyId": self.key_id(key),
            "permissions": permissions,
        });
        self.client.post(call, &body)
    }

    fn read_secret(&self, file: &Path) -> Result<String, Failure> {
        let path = self.path.parent().unwrap_or(Path::new("")).join(file);
        let text = std::fs::read_to_string(&path)
            .map_err(|error| Failure::Failed(format!("{}: {error}", path.display())))?;
        Ok(text.trim().to_owned())
    }
}
