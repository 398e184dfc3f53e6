//! `mews history`.

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{api, call};
use mews_base::{date, shell::quote, time::Timestamp};
use mews_cluster::history::{ActorKind, EntryKind};

use super::{
    Client, Failure, Output, prefix::warn_of_odd_prefixes, undo::advise_after_history,
    value::format_time,
};
use crate::{
    page::Page,
    times::{parse_since, parse_until},
};

/// Show who deleted or changed what, and why requests were slow.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "history",
    example = "Find out who deleted an object:\n  {command_name} --bucket photos --object \
               2026/cat.jpg --since 2d",
    example = "Show where slow requests spent their time:\n  {command_name} --kind slow \
               --since 1h",
    note = "Merges the entries of all nodes. The exit code is 1 if a node does not respond."
)]
pub struct HistoryArgs {
    /// name or full ID of a bucket, which may have been deleted
    #[argh(option)]
    bucket: Option<String>,
    /// object key
    #[argh(option)]
    object: Option<String>,
    /// alias for --object; for an access key, use --by
    #[argh(option)]
    key: Option<String>,
    /// object key prefix
    #[argh(option)]
    prefix: Option<String>,
    /// name or full ID of an access key or admin token, or `lifecycle`
    #[argh(option)]
    by: Option<String>,
    /// change, deletion, object-setting or slow (default: all)
    #[argh(option)]
    kind: Option<String>,
    /// earliest time: an age such as 2d, or 2026-01-31, or 2026-01-31T12:00:00Z
    #[argh(option, from_str_fn(parse_since))]
    since: Option<Timestamp>,
    /// latest time, in the same format
    #[argh(option, from_str_fn(parse_until))]
    until: Option<Timestamp>,
    /// show older entries, from the cursor printed below a truncated list
    #[argh(option)]
    before: Option<String>,
    /// number of most recent entries to show (default 100, at most 2000)
    #[argh(option)]
    limit: Option<u32>,
}

/// `mews history`.
pub fn run_history(client: &Client, args: HistoryArgs) -> Result<Output, Failure> {
    let HistoryArgs { bucket, object, key, prefix, by: actor, kind, since, until, before, limit } =
        args;
    if object.is_some() && key.is_some() {
        return Err(Failure::usage("--key is the same as --object; for an access key, use --by"));
    }
    let request = api::ListHistoryRequest {
        kind,
        bucket,
        key: object.or_else(|| key.clone()),
        prefix,
        actor,
        since: since.map(date::to_iso8601),
        until: until.map(date::to_iso8601),
        before,
        limit,
        group: false,
        bursts: false,
    };
    let json = client.post(call::ListHistory, &request)?;
    let answer = json.parse()?;
    // Lines instead of a table, which would shorten keys and details.
    let page = Page::new().lines(answer.entries.iter().map(format_entry));
    let page = match answer.entries.first() {
        None => {
            warn_of_odd_prefixes(request.bucket.as_deref().unwrap_or_default(), &request.prefix);
            let hint = key.map(|key| {
                format!(
                    "--key selects an object key. To select an access key, use: --by {}",
                    quote(&key)
                )
            });
            page.line("No entries match.").lines(hint)
        }
        Some(first) if answer.has_more => {
            page.line(format!("For older entries, add: --before {}", first.cursor))
        }
        Some(_) => page,
    };
    let page = page.lines(advise_after_history(client, &request, &answer.entries));
    let failure = (!answer.missing_nodes.is_empty())
        .then(|| "the history is incomplete; try again when all nodes are up".to_owned());
    Ok(Output::with_page(json, answer.warnings.iter().fold(page, Page::warning))
        .with_failure(failure))
}

/// Rejected changes are not recorded, so a recorded failure may still have taken effect.
fn format_failure(entry: &api::HistoryEntry, failure: &str) -> String {
    if entry.kind == EntryKind::Slow.name() {
        return format!("failed ({failure})");
    }
    let command = call::Call::from_name(&entry.operation).and_then(call::Call::check_command);
    let check = command.map_or_default(|command| format!("; see `mews {command}`"));
    format!("failed ({failure}), but may have taken effect{check}")
}

/// User-supplied texts are quoted, so that an object key cannot be mistaken for the actor.
fn format_entry(entry: &api::HistoryEntry) -> String {
    let target =
        entry.bucket.as_ref().or(entry.bucket_id.as_ref()).map(|bucket| match &entry.key {
            Some(key) => format!("{bucket} {key:?}"),
            None => bucket.clone(),
        });
    let noun = if entry.actor_kind == ActorKind::Client.name() { "key" } else { "token" };
    let actor = match (&entry.actor_id, &entry.actor_name) {
        (Some(id), Some(name)) => Some(format!("by {noun} {name:?} ({id})")),
        (Some(id), None) => Some(format!("by {noun} {id}")),
        (None, Some(name)) => Some(format!("by {name}")),
        (None, None) => entry.client.as_ref().map(|_| "unsigned".to_owned()),
    };
    let parts = [
        Some(format_time(&entry.time)),
        Some(entry.node_name.clone()),
        Some(format!(
            "{}{}",
            if entry.kind == EntryKind::Slow.name() { "slow " } else { "" },
            entry.operation
        )),
        target,
        actor,
        entry.client.as_ref().map(|client| format!("from {client}")),
        entry.failure.as_ref().map(|failure| format_failure(entry, failure)),
        entry.detail.clone(),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("  ")
}
