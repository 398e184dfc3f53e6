//! `mews apply`: changes the cluster to match a file.

mod check;
mod file;
mod plan;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use argh::{ArgsInfo, FromArgs};
use mews_core::admin::{
    api::{self, GetBucketInfoResponse, GetKeyInfoResponse, UpdateBucketRequest, UpdateKeyRequest},
    call::Call,
};
use serde_json::json;

use super::{
    Client, Failure, INFO_PAGE_SIZE, Output, bucket, find, key,
    value::{as_list, parse_answer},
    wait,
};
use crate::page::Page;
use file::DesiredState;
use plan::{ApplyChange, CurrentState};

/// Apply a configuration file for keys, buckets and the layout. Idempotent; anything that the file does not mention is unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "apply",
    example = "  {command_name} -f cluster.toml --diff && echo nothing to do\n  {command_name} -f cluster.toml",
    note = "The file:\n\n  [layout]\n  replication_factor = 3\n  zone_redundancy = \"maximum\"          # or a number\n  primary_zone = \"home\"                # or \"none\"\n  [layout.nodes.attic]                 # host name or ID prefix\n  zone = \"home\"\n  capacity = \"2T\"                      # or gateway = true\n  tags = [\"ssd\"]\n\n  [keys.phone]\n  create_bucket = true\n  expires = 2030-01-31                 # or a time, or \"never\"\n  [keys.old]                           # imported from another store\n  id = \"AKIAIOSFODNN7EXAMPLE\"\n  secret_file = \"old.secret\"           # beside this file\n\n  [buckets.photos]                     # with dots: [buckets.\"www.example.org\"]\n  aliases = [\"pictures\"]\n  local_aliases = {{ phone = [\"mine\"] }}  # aliases for single keys\n  max_size = \"200G\"                    # or \"none\"\n  max_objects = 1000000\n  website = {{ index = \"index.html\", error = \"404.html\" }}   # or true, or false\n  public = {{ prefixes = [\"shared/\"] }}                      # public read access; or true, or false\n  allow = {{ phone = [\"read\", \"write\"], old = [] }}         # read, write, owner; exactly these",
    error_code(0, "Applied, or nothing to change."),
    error_code(1, "Failure. With --diff: there are changes to apply."),
    error_code(2, "Usage error, or an invalid file.")
)]
pub struct ApplyArgs {
    /// configuration file
    #[argh(option, short = 'f', arg_name = "file")]
    file: String,
    /// show changes without applying them; exit code 1 if there are any
    #[argh(switch)]
    diff: bool,
}

/// `mews apply`.
pub fn run_apply(client: &Client, args: &ApplyArgs) -> Result<Output, Failure> {
    let path = Path::new(&args.file);
    let text = std::fs::read_to_string(path)
        .map_err(|error| Failure::Failed(format!("{}: {error}", args.file)))?;
    let refuse_file = |problems: Vec<String>| {
        let lines = problems.iter().map(|problem| format!("{}: {problem}", args.file));
        Failure::Unconfirmed(lines.collect::<Vec<_>>().join("\n"))
    };
    let wanted = file::parse_state(&text).map_err(refuse_file)?;
    let prefixes = wanted.buckets.values().filter_map(|bucket| bucket.public.as_ref()?.as_ref());
    bucket::warn_of_odd_prefixes(prefixes.flatten());
    let current = fetch_current_state(client, &wanted)?;
    let changes = plan::plan_changes(&wanted, &current).map_err(|failure| {
        let (Failure::Usage(reason) | Failure::Unconfirmed(reason) | Failure::Failed(reason)) =
            failure;
        refuse_file(vec![reason])
    })?;
    check::check_changes(&changes, &current, path).map_err(refuse_file)?;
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
        || wanted.zone_redundancy.is_some()
        || wanted.primary_zone.is_some();
    if wanted.buckets.values().any(|bucket| matches!(bucket.public, Some(Some(_)))) {
        // The token may lack this call. Then only the change itself shows the refusal.
        let info =
            client.fetch::<api::PerNode<api::LocalGetNodeInfoResponse>>(Call::GetNodeInfo, &[]);
        current.refuses_public_access = info.is_ok_and(|info| {
            info.success.values().any(|node| node.allow_public_access == Some(false))
        });
    }
    if has_layout {
        let status = find::fetch_status(client)?;
        current.primary_zone_obstacle = check::find_primary_zone_obstacle(&status);
        let without_role = status.nodes.iter().filter(|node| node.role.is_none());
        let refused =
            without_role.filter_map(|node| Some((node.id.clone(), node.refusal.clone()?)));
        current.refused_nodes = refused.collect();
        current.nodes = find::list_nodes(status);
        let layout = current.layout.insert(client.fetch(Call::GetClusterLayout, &[])?);
        if layout.version == 0 {
            // The first layout creates the cluster. Before it, there are no keys and buckets, and requests for them fail.
            return Ok(current);
        }
        current.active_layouts = count_active_layouts(client);
    }
    current.keys = read_keys(client, wanted)?;
    let new_keys = wanted.keys.iter().filter(|(name, _)| !current.keys.contains_key(*name));
    let imported = new_keys.filter_map(|(_, key)| Some(key.import.as_ref()?.0.clone()));
    current.deleted_key_ids = imported.filter(|id| is_deleted_key(client, id)).collect();
    current.listed_buckets = find::fetch_buckets(client)?;
    current.buckets = read_buckets(client, wanted, &current.listed_buckets)?;
    Ok(current)
}

/// Zero if the token lacks this call. Then only the change itself shows a refusal.
fn count_active_layouts(client: &Client) -> usize {
    let history =
        client.fetch::<api::GetClusterLayoutHistoryResponse>(Call::GetClusterLayoutHistory, &[]);
    let versions = history.map(|history| history.versions).unwrap_or_default();
    versions.iter().filter(|version| version.status.0 != "Historical").count()
}

fn is_deleted_key(client: &Client, id: &str) -> bool {
    let deleted = mews_core::domain::key::describe_deleted(id);
    let found = client.get(Call::GetKeyInfo, &[("id", id)]);
    matches!(found, Err(Failure::Failed(reason)) if reason.starts_with(&deleted))
}

fn read_keys(
    client: &Client,
    wanted: &DesiredState,
) -> Result<BTreeMap<String, GetKeyInfoResponse>, Failure> {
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
            [id] => {
                drop(found.insert(name.clone(), client.fetch(Call::GetKeyInfo, &[("id", id)])?))
            }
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
    all: &[api::ListBucketsResponseItem],
) -> Result<BTreeMap<String, GetBucketInfoResponse>, Failure> {
    let is_wanted = |name: &String| wanted.buckets.contains_key(name);
    let mut found = BTreeMap::new();
    // The token or the daemon may lack this call. Other failures repeat below.
    if wanted.buckets.len() >= BULK_READ_MIN_BUCKETS
        && let Ok(infos) = client.get_all(Call::ListBucketsInfo, INFO_PAGE_SIZE)
    {
        for info in as_list(&infos) {
            let names = parse_answer::<GetBucketInfoResponse>(info)?.global_aliases;
            for name in names.into_iter().filter(is_wanted) {
                found.insert(name, parse_answer(info)?);
            }
        }
        return Ok(found);
    }
    for listed in all {
        for name in listed.global_aliases.iter().filter(|name| is_wanted(name)) {
            found.insert(name.clone(), client.fetch(Call::GetBucketInfo, &[("id", &listed.id)])?);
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
        let keys = current.keys.iter().map(|(name, it)| (name.clone(), it.access_key_id.clone()));
        let buckets = current.buckets.iter().map(|(name, it)| (name.clone(), it.id.clone()));
        Self {
            client,
            path,
            key_ids: keys.collect(),
            bucket_ids: buckets.collect(),
            layout_version: current.layout.as_ref().map_or(0, |layout| layout.version),
        }
    }

    fn apply_all(&mut self, changes: &[ApplyChange]) -> Result<(), Failure> {
        self.apply_layout(changes)?;
        for change in changes {
            self.apply_change(change).map_err(|failure| {
                failure.map_reason(|reason| format!(
                    "{change}\n{reason}\nEarlier changes were applied. Fix the problem, then repeat the command"
                ))
            })?;
        }
        Ok(())
    }

    /// Stages all layout changes and applies them together.
    fn apply_layout(&self, changes: &[ApplyChange]) -> Result<(), Failure> {
        let mut body = api::UpdateLayoutRequest::default();
        for change in changes {
            if let ApplyChange::Role { id, zone, capacity, tags } = change.clone() {
                body.roles.push(api::RoleChange {
                    id,
                    remove: false,
                    zone: Some(zone),
                    capacity,
                    tags,
                });
            }
            if let ApplyChange::Parameters { replication_factor, zone_redundancy, primary_zone } =
                change.clone()
            {
                body.parameters = Some(api::ParametersChange {
                    replication_factor,
                    zone_redundancy,
                    primary_zone,
                    partitions: None,
                });
            }
        }
        if body.roles.is_empty() && body.parameters.is_none() {
            return Ok(());
        }
        self.client.post(Call::UpdateClusterLayout, &body)?;
        let version = self.layout_version + 1;
        self.client.post(Call::ApplyClusterLayout, &api::ApplyLayoutRequest { version })?;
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

    fn update_key(&self, name: &str, change: &UpdateKeyRequest) -> Result<(), Failure> {
        key::update_key(self.client, self.key_id(name), change).map(drop)
    }

    fn update_bucket(&self, name: &str, change: &UpdateBucketRequest) -> Result<(), Failure> {
        bucket::update_bucket(self.client, self.bucket_id(name), change).map(drop)
    }

    fn add_alias(&self, name: &str, alias: &str, key: Option<&str>) -> Result<(), Failure> {
        let key_id = key.map(|key| self.key_id(key).to_owned());
        let body = bucket::build_alias_request(self.bucket_id(name), alias, key_id);
        self.client.post(Call::AddBucketAlias, &body).map(drop)
    }

    fn apply_change(&mut self, change: &ApplyChange) -> Result<(), Failure> {
        match change.clone() {
            // Applied together.
            ApplyChange::Role { .. } | ApplyChange::Parameters { .. } => Ok(()),
            ApplyChange::MakeKey { key } => {
                let body = UpdateKeyRequest { name: Some(key.clone()), ..Default::default() };
                let created: GetKeyInfoResponse =
                    parse_answer(&self.client.post(Call::CreateKey, &body)?)?;
                self.key_ids.insert(key, created.access_key_id);
                Ok(())
            }
            ApplyChange::ImportKey { key, id, secret_file } => {
                let secret_access_key =
                    check::read_secret(self.path, &secret_file).map_err(Failure::Failed)?;
                self.key_ids.insert(key.clone(), id.clone());
                let body =
                    api::ImportKeyRequest { access_key_id: id, secret_access_key, name: Some(key) };
                self.client.post(Call::ImportKey, &body).map(drop)
            }
            ApplyChange::CreateBucket { key, allow } => {
                self.update_key(&key, &key::build_create_bucket_change(allow))
            }
            ApplyChange::Expiry { key, expiration } => {
                let never_expires = expiration.is_none();
                self.update_key(
                    &key,
                    &UpdateKeyRequest { expiration, never_expires, ..Default::default() },
                )
            }
            ApplyChange::MakeBucket { bucket } => {
                let created: GetBucketInfoResponse =
                    parse_answer(&bucket::create_bucket(self.client, &bucket)?)?;
                self.bucket_ids.insert(bucket, created.id);
                Ok(())
            }
            ApplyChange::Alias { bucket, alias } => self.add_alias(&bucket, &alias, None),
            ApplyChange::LocalAlias { bucket, key, alias } => {
                self.add_alias(&bucket, &alias, Some(&key))
            }
            ApplyChange::Quotas { bucket, max_size, max_objects } => {
                let quotas = Some(api::NewQuotas { max_size, max_objects });
                self.update_bucket(&bucket, &UpdateBucketRequest { quotas, ..Default::default() })
            }
            ApplyChange::Website { bucket, site, .. } => {
                let access = site.map(|site| api::WebsiteAccess {
                    enabled: true,
                    index_document: site.index,
                    error_document: site.error,
                    ..Default::default()
                });
                let website_access = Some(access.unwrap_or_default());
                self.update_bucket(
                    &bucket,
                    &UpdateBucketRequest { website_access, ..Default::default() },
                )
            }
            ApplyChange::Public { bucket, prefixes } => {
                let enabled = prefixes.is_some();
                let public_read =
                    Some(api::NewPublicRead { enabled, prefixes: prefixes.map(Vec::from_iter) });
                self.update_bucket(
                    &bucket,
                    &UpdateBucketRequest { public_read, ..Default::default() },
                )
            }
            ApplyChange::Allow { bucket, key, permissions } => {
                self.change_permissions(Call::AllowBucketKey, &bucket, &key, permissions)
            }
            ApplyChange::Deny { bucket, key, permissions } => {
                self.change_permissions(Call::DenyBucketKey, &bucket, &key, permissions)
            }
        }
    }

    fn change_permissions(
        &self,
        call: Call,
        bucket: &str,
        key: &str,
        [read, write, owner]: [bool; 3],
    ) -> Result<(), Failure> {
        let body = api::PermissionChange {
            bucket_id: self.bucket_id(bucket).to_owned(),
            access_key_id: self.key_id(key).to_owned(),
            permissions: api::PermissionFlags { read, write, owner },
            prefix: None,
        };
        self.client.post(call, &body).map(drop)
    }
}
