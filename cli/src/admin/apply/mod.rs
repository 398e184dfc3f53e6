//! `mews apply`: changes the cluster to match a file.

mod check;
mod closures;
mod drift;
mod file;
mod namesakes;
mod plan;
mod secrets;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use argh::{ArgsInfo, FromArgs};
use file::DesiredState;
use mews_admin_api::{
    api::{self, GetBucketInfoResponse, GetKeyInfoResponse},
    call,
};
use plan::CurrentState;
use serde_json::json;

use super::{
    Client, Failure, Output,
    change::{Change, ChangeApplier, Dialect, NewParameters},
    find,
    prefix::warn_of_odd_prefixes,
    value::{as_list, parse_answer},
};
use crate::{page::Page, terminal};

/// Apply a configuration file that declares keys, buckets and the layout. The command is idempotent
/// and leaves anything not mentioned in the file unchanged. If a bucket has further grants or
/// aliases than the file lists, it prints the commands that remove them.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "apply",
    example = "  {command_name} -f cluster.toml --diff && echo nothing to do\n  {command_name} -f \
               cluster.toml",
    note = "Example file:\n\n  [layout]\n  replication_factor = 3\n  zone_redundancy = \
            \"maximum\"          # or a number\n  primary_zone = \"home\"                # or \
            \"none\"\n  [layout.nodes.attic]                 # host name or ID prefix\n  zone = \
            \"home\"\n  capacity = \"2T\"                      # or gateway = true\n  tags = \
            [\"ssd\"]\n\n  [keys.phone]\n  create_bucket = true\n  max_size = \
            \"500G\"                    # across all buckets it owns; also max_objects\n  expires \
            = 2030-01-31                 # or a time, or \"never\"\n  \
            [keys.old]                           # imported from another store\n  id = \
            \"AKIAIOSFODNN7EXAMPLE\"\n  secret_file = \"old.secret\"           # beside this \
            file\n\n  [buckets.photos]                     # with dots: \
            [buckets.\"www.example.org\"]\n  aliases = [\"pictures\"]\n  local_aliases = {{ phone \
            = [\"mine\"] }}  # aliases for single keys\n  max_size = \"200G\"                    # \
            or \"none\"\n  max_objects = 1000000\n  website = {{ index = \"index.html\", error = \
            \"404.html\" }}   # or true, or false\n  public = {{ prefixes = [\"shared/\"] \
            }}                      # public read access; or true, or false\n  cors_origins = \
            [\"https://app.example.org\"]               # keeps other CORS rules\n  \
            allow = {{ phone = \
            [\"read\", \"write\"], old = [] }}         # read, write, owner; [] revokes all",
    error_code(0, "Applied, or nothing to change."),
    error_code(
        1,
        "Failure, or a key's secret differs from its secret_file. With --diff: there are changes \
         to apply."
    ),
    error_code(2, "Usage error, or an invalid file.")
)]
pub struct ApplyArgs {
    /// configuration file
    #[argh(option, short = 'f', arg_name = "file")]
    file: String,
    /// show changes without applying them; exit code 1 if there are any
    #[argh(switch)]
    diff: bool,
    /// replace a node that is down with the new node of the same host name, and stop waiting for
    /// the old one; use only if its metadata is permanently lost
    #[argh(switch)]
    replace_lost: bool,
}

/// `mews apply`.
pub fn run_apply(client: &Client, args: &ApplyArgs) -> Result<Output, Failure> {
    let path = Path::new(&args.file);
    let text = crate::client::read_text(path)
        .map_err(|error| Failure::Failed(format!("{}: {error}", args.file)))?;
    let refuse_file = |problems: Vec<String>| {
        let lines = problems.iter().map(|problem| format!("{}: {problem}", args.file));
        Failure::Unconfirmed(lines.collect::<Vec<_>>().join("\n"))
    };
    let wanted = file::parse_state(&text).map_err(refuse_file)?;
    for (name, bucket) in &wanted.buckets {
        warn_of_odd_prefixes(name, bucket.public.iter().flatten().flatten());
    }
    let current =
        CurrentState { replaces_lost: args.replace_lost, ..fetch_current_state(client, &wanted)? };
    for name in wanted.nodes.keys().filter(|_| !args.replace_lost) {
        if namesakes::resolve_name(&current, name).is_ok_and(|it| it.successor.is_some()) {
            terminal::print_to_stderr(&Page::new().warning(format!(
                "{name} is down, and a new node has its name. If its metadata is lost for good, \
                 repeat this command with --replace-lost"
            )));
        }
    }
    let changes = plan::plan_changes(&wanted, &current)
        .map_err(|failure| refuse_file(vec![failure.to_string()]))?;
    let dir = path.parent().unwrap_or(Path::new(""));
    check::check_changes(&changes, &current, dir).map_err(refuse_file)?;
    // A differing secret must not hold back the other changes, so it only fails the result.
    let mut failures = secrets::find_differences(client, &wanted, &current, dir);
    let drift = drift::find_drift(&wanted, &current);
    if !args.diff {
        let closures = closures::list_closures(&wanted, &current);
        let client = client.with_minimal_responses();
        let mut applier = ChangeApplier::new(&client);
        applier.secrets_dir = dir.to_owned();
        applier.key_ids.extend(current.keys.into_iter().map(|(name, it)| (name, it.access_key_id)));
        applier.bucket_ids.extend(current.buckets.into_iter().map(|(name, it)| (name, it.id)));
        applier.apply_all(&changes, current.layout.map_or(0, |layout| layout.version))?;
        failures.extend(closures::send_closures(&client, applier, &closures));
    }
    let listed: Vec<_> = changes.iter().map(|change| change.to_json(Dialect::Apply)).collect();
    let json = json!({ "applied": !args.diff, "changes": listed, "drift": drift });
    let page = match (&changes[..], &failures[..]) {
        ([], [_, ..]) => Page::new(),
        _ => show_changes(&changes, args.diff),
    };
    let page = page.append(drift::show_drift(&drift));
    let fails = !failures.is_empty() || (args.diff && !changes.is_empty());
    Ok(Output::with_page(json, page).with_failure(fails.then(|| failures.join("\n"))))
}

fn show_changes(changes: &[Change], diff: bool) -> Page {
    if changes.is_empty() {
        return Page::new().line("No changes.");
    }
    let page = Page::new().lines(changes.iter().map(|change| change.describe(Dialect::Apply)));
    let made = changes.iter().any(|change| matches!(change, Change::MakeKey { .. }));
    match (diff, made) {
        (true, _) => page.line("Not applied. Run without --diff to apply these changes."),
        (false, true) => page.line("To show the secret of a key: mews key info KEY --show-secret"),
        (false, false) => page,
    }
}

/// The present state of everything that the file names.
fn fetch_current_state(client: &Client, wanted: &DesiredState) -> Result<CurrentState, Failure> {
    let mut current = CurrentState::default();
    if wanted.buckets.values().any(|bucket| matches!(bucket.public, Some(Some(_)))) {
        // The token may lack this call. Then only the change itself shows the refusal.
        let info = client.fetch(call::GetNodeInfo, &[]);
        current.refuses_public_access =
            info.is_ok_and(|info| info.success.values().any(|node| !node.allow_public_access));
    }
    if !wanted.nodes.is_empty() || wanted.parameters != NewParameters::default() {
        let status = find::fetch_status(client)?;
        let without_role = status.nodes.iter().filter(|node| node.role.is_none());
        let refused =
            without_role.filter_map(|node| Some((node.id.clone(), node.refusal.clone()?)));
        current.refused_nodes = refused.collect();
        current.down_nodes =
            status.nodes.iter().filter(|node| !node.is_up).map(|node| node.id.clone()).collect();
        current.nodes = find::list_nodes(status);
        let layout = current.layout.insert(client.fetch(call::GetClusterLayout, &[])?);
        if layout.version == 0 {
            // The first layout creates the cluster. Before it, there are no keys and buckets, and
            // requests for them fail.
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
    let history = client.fetch(call::GetClusterLayoutHistory, &[]);
    let versions = history.map_or_default(|history| history.versions);
    versions
        .iter()
        .filter(|version| version.status != api::ClusterLayoutVersionStatus::Historical)
        .count()
}

fn is_deleted_key(client: &Client, id: &str) -> bool {
    let found = client.call(call::GetKeyInfo, &[("id", id)]);
    found.is_err_and(|failure| failure.is_refusal(api::Refusal::DeletedKey))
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
                drop(found.insert(name.clone(), client.fetch(call::GetKeyInfo, &[("id", id)])?))
            }
            several => {
                return Err(Failure::Failed(format!(
                    "{} access keys have the name {name}; rename all but one with `mews key \
                     rename`",
                    several.len()
                )));
            }
        }
    }
    Ok(found)
}

/// From this number of buckets on, all are read at once: each `GetBucketInfo` reads every access
/// key.
const BULK_READ_MIN_BUCKETS: usize = 32;

fn read_buckets(
    client: &Client,
    wanted: &DesiredState,
    all: &[api::ListBucketsResponseItem],
) -> Result<BTreeMap<String, GetBucketInfoResponse>, Failure> {
    let is_wanted = |name: &String| wanted.buckets.contains_key(name);
    let mut found = BTreeMap::new();
    // After any failure, the buckets are read one by one, because the token may lack the scope for
    // the list. A failure with another cause recurs there, and is reported.
    if wanted.buckets.len() >= BULK_READ_MIN_BUCKETS
        && let Ok(infos) = client.get_bucket_infos()
    {
        for info in as_list(infos.raw()) {
            let names = parse_answer::<GetBucketInfoResponse>(info)?.global_aliases;
            for name in names.into_iter().filter(is_wanted) {
                found.insert(name, parse_answer(info)?);
            }
        }
        return Ok(found);
    }
    for listed in all {
        for name in listed.global_aliases.iter().filter(|name| is_wanted(name)) {
            found.insert(name.clone(), client.fetch(call::GetBucketInfo, &[("id", &listed.id)])?);
        }
    }
    Ok(found)
}
