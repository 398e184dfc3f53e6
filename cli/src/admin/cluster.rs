//! `mews status`, `mews health`, `mews stats`.

use argh::{ArgsInfo, FromArgs};
use mews_core::{
    admin::advice::{self, Advice},
    rate,
    release::Build,
};
use serde_json::Value;

use super::{
    Client, Failure, Output,
    layout::format_role_capacity,
    value::{as_list, format_bytes, format_duration, object_fields, short_id, shorten_id, to_text},
};
use crate::page::{Page, to_row};

/// Show nodes, their roles and health.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "status")]
pub struct StatusArgs {}

/// Check that all data can be read and written. Missing replicas alone are no failure.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "health")]
pub struct HealthArgs {
    /// print nothing; only set the exit code
    #[argh(switch, short = 'q')]
    pub quiet: bool,
    /// succeed although single objects cannot be read; for health checks that take a node out of service
    #[argh(switch)]
    pub serving: bool,
}

/// Show disk usage.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "stats")]
pub struct StatsArgs {}

/// `mews status`.
pub fn run_status(client: &Client) -> Result<Output, Failure> {
    let health = client.get("GetClusterHealth", &[])?;
    let status = client.get("GetClusterStatus", &[])?;
    let syncing = match client.get("GetNodeInfo", &[("node", "*")]) {
        Ok(answer) => warn_of_disabled_fsync(&answer),
        // The token may lack this permission.
        Err(Failure::Failed(reason) | Failure::Usage(reason) | Failure::Unconfirmed(reason)) => {
            Page::new().line(format!("Cannot check metadata_fsync on all nodes: {reason}."))
        }
    };
    let show = |status: &Value| {
        summarize_health(&health).blank_line().append(show_status(status)).append(syncing.clone())
    };
    Ok(Output::new(status, show))
}

/// Nodes that acknowledge writes before they are synced to disk, from the answer of `GetNodeInfo`.
fn warn_of_disabled_fsync(infos: &Value) -> Page {
    let nodes = object_fields(&infos["success"]);
    let lax = nodes.iter().filter(|(_, info)| info["metadataFsync"] == false);
    lax.fold(Page::new(), |page, (node, _)| {
        page.warning(format!(
            "{} runs with metadata_fsync = false: a power failure loses its newest metadata, which it then fetches from replicas.",
            shorten_id(node)
        ))
    })
}

/// `mews health`.
pub fn run_health(client: &Client, args: &HealthArgs) -> Result<Output, Failure> {
    let health = client.get("GetClusterHealth", &[])?;
    let unavailable = health["status"] == "unavailable";
    // Earlier releases do not have this field.
    let full = health["partitionsWritable"]
        .as_u64()
        .is_some_and(|n| Some(n) < health["partitions"].as_u64());
    let has_any = |field: &str| health[field].as_u64().is_some_and(|count| count > 0);
    let lacks_blocks =
        has_any("blocksFailed") && health["storageNodesUp"] == health["storageNodes"];
    let unreadable = has_any("nodesWithUnreadableData") || lacks_blocks;
    let fails = unavailable || full || (unreadable && !args.serving);
    if args.quiet {
        return Ok(Output::text(String::new()).with_failure(fails.then(String::new)));
    }
    let failed = "the cluster is unavailable for some data; see `mews status`".to_owned();
    Ok(Output::new(health, show_health).with_failure(fails.then_some(failed)))
}

/// `mews stats`.
pub fn run_stats(client: &Client) -> Result<Output, Failure> {
    let show = |json: &Value| Page::from(json["freeform"].as_str().unwrap_or_default());
    Ok(Output::new(client.get("GetClusterStatistics", &[])?, show))
}

/// Formats the answer of `GetClusterStatus`.
pub(super) fn show_status(status: &Value) -> Page {
    let mut rows =
        vec![to_row(&["node", "host", "address", "state", "zone", "capacity", "free", "version"])];
    for node in as_list(&status["nodes"]) {
        let role = &node["role"];
        let state = match (&node["isUp"], &node["lastSeenSecsAgo"]) {
            _ if node["refusal"].is_string() => "refused".to_owned(),
            (Value::Bool(true), _) if node["recovering"] == true => "recovering".to_owned(),
            (Value::Bool(true), _) => "up".to_owned(),
            (_, Value::Null) => "down".to_owned(),
            (_, seen) => format!("down for {}", format_duration(seen.as_u64().unwrap_or(0))),
        };
        let (zone, capacity) = match (role, &node["draining"]) {
            (Value::Null, Value::Bool(true)) => ("-".to_owned(), "leaving".to_owned()),
            (Value::Null, _) => ("-".to_owned(), "no role".to_owned()),
            (role, _) => (to_text(&role["zone"]), format_role_capacity(role)),
        };
        rows.push(vec![
            short_id(&node["id"]),
            to_text(&node["hostname"]),
            to_text(&node["addr"]),
            state,
            zone,
            capacity,
            format_bytes(&node["dataPartition"]["available"]),
            Build { version: &to_text(&node["garageVersion"]), commit: node["commit"].as_str() }
                .to_string(),
        ]);
    }
    read_advice(status)
        .into_iter()
        .fold(Page::new().table(rows).blank_line().append(show_zone_links(status)), append_advice)
}

fn show_zone_links(status: &Value) -> Page {
    let lines = as_list(&status["lines"]);
    if lines.is_empty() {
        return Page::new();
    }
    let rows = lines.iter().map(|line| {
        let rtt =
            line["rttMillis"].as_f64().map_or("-".to_owned(), |millis| format!("{millis:.0} ms"));
        let rate = line["bytesPerSecond"]
            .as_u64()
            .map_or("not measured yet".to_owned(), rate::format_rounded);
        vec![to_text(&line["from"]), to_text(&line["to"]), rtt, rate]
    });
    let head = to_row(&["from zone", "to zone", "round trip", "rate"]);
    Page::new().table([head].into_iter().chain(rows).collect()).blank_line()
}

/// The daemon's advice, because a later release knows of more problems than this program. Release 0.1.0 gives none.
fn read_advice(status: &Value) -> Vec<Advice> {
    let Some(given) = status["advice"].as_array() else { return advice::describe_status(status) };
    let read = |line: &Value| Advice {
        is_warning: line["isWarning"] == true,
        text: to_text(&line["text"]),
    };
    given.iter().map(read).collect()
}

fn append_advice(page: Page, Advice { is_warning, text }: Advice) -> Page {
    if is_warning { page.warning(text) } else { page.line(text) }
}

/// The cluster's health, in a sentence.
pub(super) fn summarize_health(health: &Value) -> Page {
    append_advice(Page::new(), advice::describe_health(health))
}

/// Formats the answer of `GetClusterHealth`.
fn show_health(health: &Value) -> Page {
    Page::new().line(format!(
        "{}: {} of {} partitions have a quorum, {} have all their nodes; {} of {} storage nodes are up, {} of {} nodes connected; {} blocks lack a replica. {} storage nodes have a full disk, {} directories are not writable, {} recent requests failed.",
        to_text(&health["status"]),
        health["partitionsQuorum"],
        health["partitions"],
        health["partitionsAllOk"],
        health["storageNodesUp"],
        health["storageNodes"],
        health["connectedNodes"],
        health["knownNodes"],
        to_text(&health["blocksMissing"]),
        to_text(&health["storageNodesFull"]),
        to_text(&health["unwritableDirectories"]),
        to_text(&health["failedRequests"]),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::page::Screen;

    #[test]
    fn status_warns_of_nodes_without_metadata_fsync() {
        let infos = json!({
            "success": {
                "1f3a1f3a1f3a1f3a1f3a": { "metadataFsync": false },
                "2b2b2b2b2b2b2b2b2b2b": { "metadataFsync": true },
            },
            "error": { "3c3c3c3c3c3c3c3c3c3c": "it is down" },
        });
        let text = warn_of_disabled_fsync(&infos).render(Screen::default());
        assert!(
            text.starts_with("1f3a1f3a1f3a1f3a runs with metadata_fsync = false: a power failure"),
            "{text}"
        );
        assert!(!text.contains("2b2b") && !text.contains("3c3c"), "{text}");
    }
}
