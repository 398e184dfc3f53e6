//! The short form of `mews status`, and `mews node list`.

use std::time::Duration;

use mews_admin_api::{
    advice::{advise_on_undo, advise_wiping},
    api::{BackupResp, DiskStateResp, GetClusterStatusResponse, NodeResp, ProblemResp, RemedyResp},
    call,
    node_names::NodeNames,
};
use mews_base::{
    release::{Build, OPTIMISATION_ADVICE},
    size::{BinarySize, RoundSize},
    span::format_seconds,
};
use mews_cluster::problem::{AlertDelay, code};

use super::{
    Client, Failure, Output,
    equal_causes::group_causes,
    value::{format_time, or_dash, shorten_id},
};
use crate::page::Page;

/// A problem that no other one explains.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cause<'a> {
    pub problem: &'a ProblemResp,
    pub remedy: &'a RemedyResp,
}

pub(super) fn is_deliberate(problem: &ProblemResp) -> bool {
    code::find(&problem.code).is_some_and(|code| code.alert_delay == AlertDelay::Never)
}

/// The worst comes first.
pub(super) fn list_causes(status: &GetClusterStatusResponse) -> impl Iterator<Item = Cause<'_>> {
    let all = status.problems.iter();
    all.filter_map(|problem| Some(Cause { problem, remedy: problem.remedy.as_ref()? }))
        .filter(|cause| cause.remedy.caused_by.is_none())
}

/// Everything below the sentence about the cluster's health.
pub(super) fn show_summary(
    status: &GetClusterStatusResponse,
    deleted_data: Option<String>,
) -> Page {
    let names = NodeNames::from_answer(status);
    let nodes = sort_nodes(&status.nodes);
    let rows = nodes.iter().map(|node| {
        let state = describe_state_and_use(node);
        [label_node(&names, node), state, format_zone(node), format_free_space(node)]
    });
    let is_paused = status.undo.as_ref().is_some_and(|undo| undo.pause.is_some());
    let removed = nodes.iter().filter(|it| it.is_up && it.may_be_switched_off == Some(true));
    let page =
        Page::new()
            .table(["node", "state", "zone", "free"], rows)
            .blank_line()
            .append(show_last_backup(&status.backups))
            .lines(super::undo::describe_reach(status))
            .lines(super::undo::describe_pause(status))
            .lines(is_paused.then_some(
                "A shorter `mews settings undo` ends that pause; check `mews lost` first.",
            ))
            .lines(deleted_data)
            .lines(removed.map(|node| {
                advise_switching_off(status, node, &label_node(&names, node))
                    + advise_wiping(status, node)
            }))
            .lines(describe_upgrade(status, &names))
            .lines(describe_unoptimised_nodes(status))
            .lines(describe_silences(status))
            .lines(describe_accepted(status));
    group_causes(status, &nodes, &names).into_iter().fold(page, |page, group| {
        let RemedyResp { summary, step, .. } = group.first.remedy;
        let page = page.blank_line().warning(summary).line(format!("  {step}"));
        match &group.other_nodes[..] {
            [] => page,
            [name] => page.line(format!("  This also affects {name}.")),
            all => page.line(format!(
                "  This also affects {} other nodes: {}.",
                all.len(),
                all.join(", ")
            )),
        }
    })
}

/// By zone and name. Nodes without a zone come last.
pub(super) fn sort_nodes(nodes: &[NodeResp]) -> Vec<&NodeResp> {
    let mut sorted = Vec::from_iter(nodes);
    sorted.sort_by_key(|node| {
        let zone = node.role.as_ref().map(|role| &role.zone);
        (zone.is_none(), zone, node.hostname.as_deref().map(split_number))
    });
    sorted
}

/// Splits off a final number, so that `node2` sorts before `node10`.
fn split_number(name: &str) -> (&str, Option<u64>) {
    let stem = name.trim_end_matches(|it: char| it.is_ascii_digit());
    (stem, name[stem.len()..].parse().ok())
}

pub(super) fn describe_accepted(status: &GetClusterStatusResponse) -> impl Iterator<Item = String> {
    let remedies = status.accepted_problems.iter().filter_map(|problem| problem.remedy.as_ref());
    remedies.map(|remedy| format!("By your choice: {}", remedy.summary))
}

/// The cases in which no alert is sent. They are no problems: somebody who uses Prometheus needs no
/// target.
pub(super) fn describe_silences(status: &GetClusterStatusResponse) -> Vec<String> {
    let names = NodeNames::from_answer(status);
    let no_target = "Alerts have no target. Add one with: mews alert add URL";
    let no_target = (status.has_alert_target == Some(false)).then(|| no_target.to_owned());
    let nodes = sort_nodes(&status.nodes).into_iter();
    no_target.into_iter().chain(nodes.filter_map(|it| describe_away_time(&names, it))).collect()
}

fn describe_away_time(names: &NodeNames, node: &NodeResp) -> Option<String> {
    let time = mews_base::span::format_duration(Duration::from_secs(node.may_be_away_secs?));
    let name = label_node(names, node);
    Some(match node.is_away_on_purpose {
        true => format!("{name} is away on purpose, for up to {time} without an alert."),
        false => format!("{name} may be away for up to {time} without an alert."),
    })
}

/// Its name, with its address if another machine has that name, too.
fn label_node(names: &NodeNames, node: &NodeResp) -> String {
    let name = names.get(&node.id);
    let Some(hostname) = node.hostname.as_ref().filter(|it| !it.is_empty() && **it != name) else {
        return name;
    };
    let address = node.addr.as_ref().map(|address| format!(" at {address}"));
    if name == shorten_id(&node.id) {
        // Its host name is unfit for sentences.
        return format!("{hostname} ({name}{})", address.unwrap_or_default());
    }
    name + &address.unwrap_or_default()
}

pub(super) fn advise_switching_off(
    status: &GetClusterStatusResponse,
    node: &NodeResp,
    name: &str,
) -> String {
    format!("The cluster no longer needs {name}: switch it off.{}", advise_on_undo(status, node))
}

fn show_last_backup(backups: &[BackupResp]) -> Page {
    // The times have one format, so their texts sort like them.
    let successes = backups.iter().filter_map(|it| Some((it.last_success.as_ref()?, &it.name)));
    let line = match successes.max() {
        Some((at, name)) => format!("Last backup: {} ({name}).", format_time(at)),
        None => "No backup yet. Create one with: mews backup DIR".to_owned(),
    };
    let failed = backups.iter().filter(|it| it.failure.is_some());
    Page::new().line(line).lines(
        failed.map(|it| {
            format!("The last run of backup {} failed; see `mews backup list`.", it.name)
        }),
    )
}

/// The nodes that an upgrade waits for.
fn describe_upgrade(status: &GetClusterStatusResponse, names: &NodeNames) -> Option<String> {
    let waiting = status.level.waiting_for.iter();
    let waiting: Vec<String> = waiting.map(|it| names.get(&it.node)).collect();
    (!waiting.is_empty()).then(|| {
        format!(
            "The upgrade is waiting for {}. Until it completes, only the features of {} are \
             available.",
            waiting.join(", "),
            status.level.release
        )
    })
}

/// A note rather than a problem, because such a node is only slower.
pub(super) fn describe_unoptimised_nodes(status: &GetClusterStatusResponse) -> Option<String> {
    let names = NodeNames::from_answer(status);
    let nodes = sort_nodes(&status.nodes).into_iter().filter(|it| it.is_up && it.is_unoptimised);
    let nodes: Vec<String> = nodes.map(|node| names.get(&node.id)).collect();
    if nodes.is_empty() {
        return None;
    }
    Some(format!("Note: an unoptimised build runs on {}. {OPTIMISATION_ADVICE}", nodes.join(", ")))
}

/// `mews node list`.
pub(super) fn run_node_list(client: &Client) -> Result<Output, Failure> {
    let json = client.call(call::GetClusterStatus, &[])?;
    let status = json.parse()?;
    let rows = sort_nodes(&status.nodes).into_iter().map(|node| {
        let capacity = node.role.as_ref().and_then(|role| role.capacity);
        let version = or_dash(node.garage_version.as_ref());
        [
            or_dash(node.hostname.as_ref()),
            shorten_id(&node.id),
            or_dash(node.addr.as_ref()),
            describe_state_and_use(node),
            format_zone(node),
            or_dash(capacity.map(RoundSize)),
            format_free_space(node),
            Build::new(&version, node.commit.as_deref()).to_string(),
        ]
    });
    let headings = ["node", "id", "address", "state", "zone", "capacity", "free", "version"];
    Ok(Output::with_page(json.raw()["nodes"].clone(), Page::new().table(headings, rows)))
}

pub(super) fn describe_state(node: &NodeResp) -> String {
    match node.last_seen_secs_ago {
        _ if node.refusal.is_some() => "refused".to_owned(),
        _ if node.is_up && node.recovering => "recovering".to_owned(),
        _ if node.is_up => {
            let troubled = node.disks.iter().filter(|disk| disk.state != DiskStateResp::Ok);
            let worst = troubled.min_by_key(|disk| disk.state == DiskStateResp::Full);
            worst.map_or("up".to_owned(), |disk| format!("up, disk {}", disk.state))
        }
        None => "down".to_owned(),
        Some(seen) => format!("down for {}", format_seconds(seen)),
    }
}

/// The state, and whether the node stores no copies.
pub(super) fn describe_state_and_use(node: &NodeResp) -> String {
    let state = describe_state(node);
    match &node.role {
        Some(role) if role.capacity.is_some() => state,
        Some(_) => format!("{state}, gateway"),
        None if node.draining || node.may_be_switched_off == Some(false) => {
            format!("{state}, leaving")
        }
        None => format!("{state}, not in use"),
    }
}

fn format_zone(node: &NodeResp) -> String {
    or_dash(node.role.as_ref().map(|role| &role.zone))
}

pub(super) fn format_free_space(node: &NodeResp) -> String {
    // A dead disk must not look full.
    let space = node.data_partition.as_ref();
    let space = space.filter(|it| it.available > 0 || node.unwritable_directories == 0);
    or_dash(space.map(|space| BinarySize(space.available)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{admin::value::sample, page::Screen};

    #[test]
    fn summary_has_the_nodes_the_last_backup_and_one_step_for_each_cause() {
        let role = json!({ "zone": "home", "capacity": 1 });
        let status = sample(&json!({
            "nodes": [
                {
                    "id": "aa", "hostname": "attic", "displayName": "attic", "isUp": true, "role": role,
                    "dataPartition": { "available": 2048 },
                },
                { "id": "bb", "hostname": "office", "displayName": "office", "lastSeenSecsAgo": 7300, "role": role, "mayBeAwaySecs": 3600 },
                { "id": "cc", "hostname": "cabin", "displayName": "cabin", "isUp": true, "mayBeSwitchedOff": true },
            ],
            "level": { "release": "0.10.0", "waitingFor": [{ "node": "bb" }] },
            "backups": [
                { "name": "usb", "lastSuccess": "2026-12-02T03:00:00.000Z" },
                { "name": "nas", "lastSuccess": "2026-12-01T03:00:00.000Z", "failure": "full" },
            ],
            "problems": [
                { "remedy": { "problem": "down", "summary": "office is down.", "step": "Wait." } },
                { "remedy": { "causedBy": "down", "summary": "Requests have failed." } },
            ],
        }));
        let expected = "\
node    state           zone  free
attic   up              home  2.0 KiB
office  down for 2 h    home  -
cabin   up, not in use  -     -

Last backup: 2026-12-02T03:00:00Z (usb).
The last run of backup nas failed; see `mews backup list`.
The cluster no longer needs cabin: switch it off.
The upgrade is waiting for office. Until it completes, only the features of 0.10.0 are available.
office may be away for up to 1h without an alert.

office is down.
  Wait.
";
        assert_eq!(show_summary(&status, None).render(Screen::default()), expected);
    }

    #[test]
    fn note_names_the_running_nodes_with_an_unoptimised_build() {
        let describe = |nodes| describe_unoptimised_nodes(&sample(&json!({ "nodes": nodes })));
        let optimised =
            json!({ "id": "aa", "hostname": "attic", "displayName": "attic", "isUp": true });
        let down = json!({ "id": "bb", "hostname": "office", "displayName": "office", "isUnoptimised": true });
        let slow = json!({ "id": "cc", "hostname": "cabin", "displayName": "cabin", "isUp": true, "isUnoptimised": true });
        assert_eq!(describe(json!([optimised, down])), None);
        let note = describe(json!([optimised, down, slow])).unwrap();
        assert!(note.starts_with("Note: an unoptimised build runs on cabin. "), "{note}");
    }

    #[test]
    fn summary_sorts_nodes_and_states_equal_problems_once() {
        let nodes = [("b", "west"), ("n10", "east"), ("a", "west"), ("n2", "east"), ("n1", "east")];
        let nodes = nodes.map(|(name, zone)| {
            let role = json!({ "zone": zone, "capacity": 1 });
            json!({ "id": name, "hostname": name, "displayName": name, "isUp": zone == "west", "role": role })
        });
        let problems = [
            ("node-down", "n10", "has been unreachable for 50 s"),
            ("node-down", "n2", "is unreachable"),
            ("node-down", "n1", "has been unreachable for 49 s"),
            ("disk-full", "a", "has filled /mnt/a"),
            ("disk-full", "b", "has filled /mnt/b"),
            ("no-fsync", "b", "takes a risk"),
            ("no-fsync", "a", "takes a risk"),
        ];
        let problems = problems.map(|(code, node, text)| {
            let summary = format!("{node} {text}.");
            let remedy = json!({ "summary": summary, "step": format!("Check {node}.") });
            json!({ "code": code, "subject": { "node": node }, "remedy": remedy })
        });
        let status = sample(&json!({ "nodes": nodes, "problems": problems }));
        let expected = "\
node  state  zone  free
n1    down   east  -
n2    down   east  -
n10   down   east  -
a     up     west  -
b     up     west  -

No backup yet. Create one with: mews backup DIR

n1 has been unreachable for 49 s.
  Check n1.
  This also affects 2 other nodes: n2, n10.

a has filled /mnt/a.
  Check a.

b has filled /mnt/b.
  Check b.

a takes a risk.
  Check a.
  This also affects b.
";
        assert_eq!(show_summary(&status, None).render(Screen::default()), expected);
    }
}
