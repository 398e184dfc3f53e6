//! `mews status`, `mews health`, `mews stats`.

use std::time::Duration;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{
        Advice, GetClusterHealthResponse, GetClusterStatisticsResponse, GetClusterStatusResponse,
        HealthStatus, ZoneLineResp,
    },
    call,
};
use mews_base::{rate, release::Build};

use super::{
    Client, Failure, Output,
    backups::show_backups,
    layout::format_role_capacity,
    status::{
        describe_silences, describe_state, describe_unoptimised_nodes, format_free_space,
        is_deliberate, show_summary, sort_nodes,
    },
    value::{or_dash, shorten_id},
};
use crate::page::Page;

/// The status waits this long for the size of deleted data, because it is needed most when a node
/// hangs.
const USAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Show whether your data is safe, and what to do if it is not.
#[derive(FromArgs, ArgsInfo, Debug, Default)]
#[argh(subcommand, name = "status")]
pub struct StatusArgs {
    /// also show IDs, addresses, versions, bandwidth between zones, and full details of each
    /// problem
    #[argh(switch, short = 'v')]
    pub verbose: bool,
}

/// Check that all data can be read and written. Missing copies alone do not fail the check.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "health")]
pub struct HealthArgs {
    /// print nothing; only set the exit code
    #[argh(switch, short = 'q')]
    pub quiet: bool,
    /// succeed even if individual objects are unreadable; for health checks that take a node out of
    /// service
    #[argh(switch)]
    pub serving: bool,
    /// also fail if a node is down, a copy is missing, or the status shows a warning; useful in
    /// cron jobs
    #[argh(switch)]
    pub strict: bool,
}

/// Show disk usage.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "stats")]
pub struct StatsArgs {}

/// `mews status`.
pub fn run_status(client: &Client, args: &StatusArgs, as_json: bool) -> Result<Output, Failure> {
    let health = client.fetch(call::GetClusterHealth, &[])?;
    let status = client.call(call::GetClusterStatus, &[])?;
    let parsed = status.parse()?;
    let details = if args.verbose {
        show_status(parsed)
    } else {
        let deleted_data = if as_json { None } else { describe_deleted_data(client) };
        show_summary(&parsed, deleted_data)
    };
    Ok(Output::with_page(status, summarize_health(&health).blank_line().append(details)))
}

/// The figure of `mews stats`. The gossiped sizes in the status lack the deletions of the last 20
/// minutes.
fn describe_deleted_data(client: &Client) -> Option<String> {
    let client = client.clone().with_timeout(USAGE_TIMEOUT);
    // The status is complete without this line. `mews stats` waits longer, and reports the error.
    let usage = client.fetch(call::GetClusterStatistics, &[("showUsage", "true")]).ok()?.usage?;
    if usage.held_by_snapshots == 0 {
        return None;
    }
    let size = usage.format_deleted(usage.held_by_snapshots);
    Some(format!("Deleted data, kept for the undo: {size} for each copy."))
}

/// `mews health`.
pub fn run_health(client: &Client, args: &HealthArgs) -> Result<Output, Failure> {
    if args.strict && args.serving {
        return Err(Failure::Usage("use --strict or --serving, not both".to_owned()));
    }
    let json = client.call(call::GetClusterHealth, &[])?;
    let health = json.parse()?;
    let unavailable = health.status == HealthStatus::Unavailable;
    let full = health.partitions_writable < health.partitions;
    let lacks_blocks = health.blocks_failed > 0 && health.storage_nodes_up == health.storage_nodes;
    let unreadable = health.nodes_with_unreadable_data > 0
        || health.partitions_lacking_blocks > 0
        || lacks_blocks;
    let fails = if args.serving {
        health.is_serving != Some(true)
    } else {
        unavailable || full || unreadable
    };
    let failure = match fails {
        true => Some("the cluster is unavailable for some data; see `mews status`".to_owned()),
        false if args.strict => find_strict_failure(client, &health)?,
        false => None,
    };
    if args.quiet {
        return Ok(Output::text(String::new()).with_failure(failure.map(|_| String::new())));
    }
    Ok(Output::with_page(json, show_health(&health)).with_failure(failure))
}

fn find_strict_failure(
    client: &Client,
    health: &GetClusterHealthResponse,
) -> Result<Option<String>, Failure> {
    let status = client.fetch(call::GetClusterStatus, &[])?;
    let problems = status.problems.iter().filter(|it| !is_deliberate(it));
    let texts: String = problems.map(|problem| format!(" {}", problem.seen)).collect();
    let fails = health.status != HealthStatus::Healthy || !texts.is_empty();
    Ok(fails.then(|| format!("the cluster needs attention.{texts} See `mews status`")))
}

/// `mews stats`.
pub fn run_stats(client: &Client) -> Result<Output, Failure> {
    let show = |statistics: GetClusterStatisticsResponse| Page::from(statistics.freeform);
    let json = client.call(call::GetClusterStatistics, &[("showUsage", "true")])?;
    Output::parse(json, show)
}

pub(super) fn show_status(status: GetClusterStatusResponse) -> Page {
    let note = describe_unoptimised_nodes(&status);
    let silences = describe_silences(&status);
    let headings = ["node", "host", "address", "state", "zone", "capacity", "free", "version"];
    let rows = sort_nodes(&status.nodes).into_iter().map(|node| {
        let state = describe_state(node);
        let free = format_free_space(node);
        let (zone, capacity) = match &node.role {
            None if node.draining => ("-".to_owned(), "leaving".to_owned()),
            None => ("-".to_owned(), "no role".to_owned()),
            Some(role) => (role.zone.clone(), format_role_capacity(role.capacity)),
        };
        let version = or_dash(node.garage_version.as_ref());
        let build = Build::new(&version, node.commit.as_deref());
        let id = shorten_id(&node.id);
        let host = or_dash(node.hostname.as_ref());
        let address = or_dash(node.addr.as_ref());
        [id, host, address, state, zone, capacity, free, build.to_string()]
    });
    let page = Page::new().table(headings, rows).blank_line().append(show_zone_links(status.lines));
    let page = match status.backups[..] {
        [] => page,
        _ => page.append(show_backups(&status.backups)).blank_line(),
    };
    status.advice.into_iter().fold(page.lines(note).lines(silences), append_advice)
}

fn show_zone_links(lines: Vec<ZoneLineResp>) -> Page {
    if lines.is_empty() {
        return Page::new();
    }
    let rows = lines.into_iter().map(|line| {
        let rtt = or_dash(line.rtt_millis.map(|millis| format!("{millis:.0} ms")));
        let rate =
            line.bytes_per_second.map_or("not measured yet".to_owned(), rate::format_rounded);
        let note = if line.yielding { ", copies yield to other traffic" } else { "" };
        [line.from, line.to, rtt, rate + note]
    });
    Page::new().table(["from zone", "to zone", "round trip", "rate"], rows).blank_line()
}

fn append_advice(page: Page, Advice { is_warning, text }: Advice) -> Page {
    if is_warning { page.warning(text) } else { page.line(text) }
}

/// The daemon's sentence about the cluster's health.
pub(super) fn summarize_health(health: &GetClusterHealthResponse) -> Page {
    let is_warning = health.status != HealthStatus::Healthy;
    append_advice(Page::new(), Advice { is_warning, text: health.message.clone() })
}

fn show_health(health: &GetClusterHealthResponse) -> Page {
    let page = Page::new().line(format!(
        "{}: {} of {} partitions have a quorum, {} have all their nodes; {} of {} storage nodes \
         are up, {} of {} nodes connected; {} blocks lack a replica. {} storage nodes have a full \
         disk, {} directories are not writable, {} recent requests failed.",
        health.status,
        health.partitions_quorum,
        health.partitions,
        health.partitions_all_ok,
        health.storage_nodes_up,
        health.storage_nodes,
        health.connected_nodes,
        health.known_nodes,
        health.blocks_missing,
        health.storage_nodes_full,
        health.unwritable_directories,
        health.failed_requests,
    ));
    match health.partitions_lacking_blocks {
        0 => page,
        lacking => page.warning(format!(
            "In {lacking} partitions, no reachable node is known to have all blocks. `mews lost` \
             lists the objects that cannot be read."
        )),
    }
}
