//! `mews apply`: changes the cluster to match a file.

mod file;
mod plan;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use argh::{ArgsInfo, FromArgs};
use serde_json::{Map, Value, json};

use self::{
    file::{DesiredState, PERMISSIONS},
    plan::{Change, Documents, Found},
};
use super::{
    Client, Done, Failure, INFO_PAGE, LIST_PAGE, find,
    value::{list, text},
    wait,
};
use crate::page::Page;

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
pub fn apply(client: &Client, args: &Apply) -> Result<Done, Failure> {
    let path = Path::new(&args.file);
    let text = std::fs::read_to_string(path)
        .map_err(|error| Failure::Failed(format!("{}: {error}", args.file)))?;
    let wanted = file::read(&text).map_err(|problems| {
        let lines = problems.iter().map(|problem| format!("{}: {problem}", args.file));
        Failure::Unconfirmed(lines.collect::<Vec<_>>().join("\n"))
    })?;
    let found = look(client, &wanted)?;
    let changes = plan::changes(&wanted, &found)?;
    if !args.diff {
        Maker::new(&client.with_minimal_answers(), path, &found).make(&changes)?;
    }
    let json = json!({ "applied": !args.diff, "changes": json!(changes) });
    let done = Done::said(json, told(&changes, args.diff));
    Ok(done.but((args.diff && !changes.is_empty()).then(String::new)))
}

fn told(changes: &[Change], diff: bool) -> Page {
    if changes.is_empty() {
        return Page::new().line("No changes.");
    }
    let page = changes.iter().fold(Page::new(), |page, change| page.line(change));
    let made = changes.iter().any(|change| matches!(change, Change::MakeKey { .. }));
    match (diff, made) {
        (true, _) => page.line("Not applied. Run without --diff to apply these changes."),
        (false, true) => page.line("To show the secret of a key: mews key info KEY --show-secret"),
        (false, false) => page,
    }
}

/// The present state of everything that the file names.
fn look(client: &Client, wanted: &DesiredState) -> Result<Found, Failure> {
    let mut found = Found::default();
    let has_layout = !wanted.nodes.is_empty()
        || wanted.replication_factor.is_some()
        || wanted.zone_redundancy.is_some();
    if has_layout {
        found.status = client.get("GetClusterStatus", &[])?;
        found.layout = client.get("GetClusterLayout", &[])?;
        if found.layout["version"] == 0 {
            // The first layout creates the cluster. Before it, there are no keys and buckets, and requests for them fail.
            return Ok(found);
        }
    }
    found.keys = read_keys(client, wanted)?;
    found.buckets = read_buckets(client, wanted)?;
    Ok(found)
}

fn read_keys(client: &Client, wanted: &DesiredState) -> Result<BTreeMap<String, Value>, Failure> {
    let keys = find::keys(client)?;
    let mut by_name: BTreeMap<&String, BTreeSet<&String>> = BTreeMap::new();
    for key in &keys {
        for name in key.names.iter().chain([&key.id]) {
            by_name.entry(name).or_default().insert(&key.id);
        }
    }
    let granted = wanted.buckets.values().flat_map(|bucket| bucket.keys());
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
const MANY_BUCKETS: usize = 32;

fn read_buckets(
    client: &Client,
    wanted: &DesiredState,
) -> Result<BTreeMap<String, Value>, Failure> {
    // The token or the daemon may lack this call. Other failures repeat below.
    let infos = (wanted.buckets.len() >= MANY_BUCKETS)
        .then(|| client.get_all("ListBucketsInfo", INFO_PAGE).ok())
        .flatten();
    let has_details = infos.is_some();
    let buckets = infos.map_or_else(|| client.get_all("ListBuckets", LIST_PAGE), Ok)?;
    let mut found = BTreeMap::new();
    for bucket in list(&buckets) {
        let names = list(&bucket["globalAliases"]).iter().map(text);
        for name in names.filter(|name| wanted.buckets.contains_key(name)) {
            let read = || client.get("GetBucketInfo", &[("id", &text(&bucket["id"]))]);
            found.insert(name, if has_details { bucket.clone() } else { read()? });
        }
    }
    Ok(found)
}

/// Applies changes. Resolves names to ids.
struct Maker<'a> {
    client: &'a Client,
    /// The file. Paths of secrets are relative to it.
    path: &'a Path,
    keys: BTreeMap<String, String>,
    buckets: BTreeMap<String, String>,
    version: u64,
}

impl<'a> Maker<'a> {
    fn new(client: &'a Client, path: &'a Path, found: &Found) -> Self {
        let ids = |all: &BTreeMap<String, Value>, id: &str| {
            all.iter().map(|(name, it)| (name.clone(), text(&it[id]))).collect()
        };
        Self {
            client,
            path,
            keys: ids(&found.keys, "accessKeyId"),
            buckets: ids(&found.buckets, "id"),
            version: found.layout["version"].as_u64().unwrap_or(0),
        }
    }

    fn make(&mut self, changes: &[Change]) -> Result<(), Failure> {
        self.lay_out(changes)?;
        for change in changes {
            self.one(change).map_err(|failure| match failure {
                Failure::Failed(reason) => Failure::Failed(format!(
                    "{change}\n{reason}\nEarlier changes were applied. Fix the problem, then repeat the command"
                )),
                other @ (Failure::Usage(_) | Failure::Unconfirmed(_)) => other,
            })?;
        }
        Ok(())
    }

    /// Stages all layout changes and applies them together.
    fn lay_out(&self, changes: &[Change]) -> Result<(), Failure> {
        let (mut roles, mut parameters) = (Vec::new(), Map::new());
        for change in changes {
            if let Change::Role { id, zone, capacity, tags } = change {
                roles.push(json!({ "id": id, "zone": zone, "capacity": capacity, "tags": tags }));
            }
            if let Change::Parameters { replication_factor, zone_redundancy } = change {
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
        let version = self.version + 1;
        self.client.post("ApplyClusterLayout", &json!({ "version": version }))?;
        let is_layout =
            |change: &Change| matches!(change, Change::Role { .. } | Change::Parameters { .. });
        if version == 1 && !changes.iter().all(is_layout) {
            // A new cluster accepts keys and buckets only after its nodes have synced their tables.
            wait::transition(self.client)?;
        }
        Ok(())
    }

    fn key<'b>(&'b self, name: &'b str) -> &'b str {
        self.keys.get(name).map_or(name, String::as_str)
    }

    fn bucket<'b>(&'b self, name: &'b str) -> &'b str {
        self.buckets.get(name).map_or(name, String::as_str)
    }

    fn update(&self, bucket: &str, change: &Value) -> Result<Value, Failure> {
        self.client.post_at("UpdateBucket", &[("id", self.bucket(bucket))], change)
    }

    fn one(&mut self, change: &Change) -> Result<(), Failure> {
        match change {
            // Applied together.
            Change::Role { .. } | Change::Parameters { .. } => return Ok(()),
            Change::MakeKey { key } => {
                let made = self.client.post("CreateKey", &json!({ "name": key }))?;
                self.keys.insert(key.clone(), text(&made["accessKeyId"]));
            }
            Change::ImportKey { key, id, secret_file } => {
                let secret = self.secret(secret_file)?;
                let body = json!({ "accessKeyId": id, "secretAccessKey": secret, "name": key });
                self.client.post("ImportKey", &body)?;
                self.keys.insert(key.clone(), id.clone());
            }
            Change::CreateBucket { key, allow } => {
                let how = if *allow { "allow" } else { "deny" };
                let body = Map::from_iter([(how.to_owned(), json!({ "createBucket": true }))]);
                let query = [("id", self.key(key))];
                self.client.post_at("UpdateKey", &query, &Value::Object(body))?;
            }
            Change::Expiry { key, expiration } => {
                let body = match expiration {
                    None => json!({ "neverExpires": true }),
                    Some(at) => json!({ "expiration": at }),
                };
                self.client.post_at("UpdateKey", &[("id", self.key(key))], &body)?;
            }
            Change::MakeBucket { bucket } => {
                let made = self.client.post("CreateBucket", &json!({ "globalAlias": bucket }))?;
                self.buckets.insert(bucket.clone(), text(&made["id"]));
            }
            Change::Alias { bucket, alias } => {
                let body = json!({ "bucketId": self.bucket(bucket), "globalAlias": alias });
                self.client.post("AddBucketAlias", &body)?;
            }
            Change::LocalAlias { bucket, key, alias } => {
                let (bucket, key) = (self.bucket(bucket), self.key(key));
                let body = json!({ "bucketId": bucket, "accessKeyId": key, "localAlias": alias });
                self.client.post("AddBucketAlias", &body)?;
            }
            Change::Quotas { bucket, max_size, max_objects } => {
                let quotas = json!({ "maxSize": max_size, "maxObjects": max_objects });
                self.update(bucket, &json!({ "quotas": quotas }))?;
            }
            Change::Website { bucket, site, .. } => {
                let access = match site {
                    None => json!({ "enabled": false }),
                    Some(Documents { index, error }) => json!({
                        "enabled": true, "indexDocument": index, "errorDocument": error,
                    }),
                };
                self.update(bucket, &json!({ "websiteAccess": access }))?;
            }
            Change::Public { bucket, prefixes } => {
                let public = match prefixes {
                    None => json!({ "enabled": false }),
                    Some(prefixes) => json!({ "enabled": true, "prefixes": prefixes }),
                };
                self.update(bucket, &json!({ "publicRead": public }))?;
            }
            Change::Allow { bucket, key, permissions } => {
                self.permit("AllowBucketKey", bucket, key, *permissions)?;
            }
            Change::Deny { bucket, key, permissions } => {
                self.permit("DenyBucketKey", bucket, key, *permissions)?;
            }
        }
        Ok(())
    }

    fn permit(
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
            "bucketId": self.bucket(bucket),
            "accessKeyId": self.key(key),
            "permissions": permissions,
        });
        self.client.post(call, &body)
    }

    fn secret(&self, file: &Path) -> Result<String, Failure> {
        let path = self.path.parent().unwrap_or(Path::new("")).join(file);
        let text = std::fs::read_to_string(&path)
            .map_err(|error| Failure::Failed(format!("{}: {error}", path.display())))?;
        Ok(text.trim().to_owned())
    }
}
