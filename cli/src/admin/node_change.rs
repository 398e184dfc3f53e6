//! `mews node replace`, `remove` and `set`: changes of a node in one command.

use std::time::Duration;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{
        self, GetClusterLayoutResponse, GetClusterStatusResponse, Refusal, RoleChange,
        UpdateLayoutRequest,
    },
    call,
    node_names::{NodeNames, capitalize_name},
};
use mews_cluster::problem::code;
use mews_daemon::moment;

use super::{
    Client, Failure, Json, Output, confirm, find,
    layout::{format_role_capacity, list_down_nodes, show_staged_layout},
    plan::{Action, Plan, require_destroyed, show_result},
    status::{advise_switching_off, list_causes},
    wait::{WaitStatus, format_bytes_left, poll_until_complete},
};
use crate::{page::Page, terminal, times};

/// Replace a running or destroyed node with a new machine that inherits its name and zone.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "replace",
    example = "  {command_name} office\n  {command_name} office --destroyed --yes"
)]
pub struct NodeReplace {
    /// node to replace: name or ID prefix
    #[argh(positional)]
    old: String,
    /// replacement node that has already joined; if given, the command only prepares the change
    #[argh(positional)]
    new: Option<String>,
    /// declare the machine permanently lost; required if the node is down and there is no terminal
    #[argh(switch)]
    destroyed: bool,
    /// HOST or HOST:PORT at which the new machine can reach this node (default: same as for
    /// `mews node invite`)
    #[argh(option)]
    address: Option<String>,
    /// accept the plan without asking
    #[argh(switch)]
    yes: bool,
}

/// Remove a running or destroyed node. A running node keeps serving requests until its data has
/// moved to the others.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "remove",
    example = "  {command_name} cabin\n  {command_name} office --destroyed --yes"
)]
pub struct NodeRemove {
    /// node name or ID prefix
    #[argh(positional)]
    node: String,
    /// declare the machine permanently lost; required if the node is down and there is no terminal
    #[argh(switch)]
    destroyed: bool,
    /// do not wait until the node can be switched off
    #[argh(switch)]
    no_wait: bool,
    /// accept the plan without asking
    #[argh(switch)]
    yes: bool,
}

/// Change a node's zone or capacity, or how long it may be offline.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "set",
    example = "  {command_name} office --zone town --capacity 2T\n  {command_name} office --away 12h"
)]
pub struct NodeSet {
    /// node name or ID prefix
    #[argh(positional)]
    node: String,
    /// location whose nodes may fail together, such as a home
    #[argh(option, short = 'z')]
    zone: Option<String>,
    /// relative share of the data, not a limit: 500G, 2T, 1TiB
    #[argh(option, short = 'c')]
    capacity: Option<String>,
    /// how long the node may be offline at a time without triggering an alert: 12h, 3w; 0 removes
    /// the allowance
    #[argh(option)]
    away: Option<String>,
    /// skip the confirmation
    #[argh(switch)]
    yes: bool,
}

pub(super) fn replace_node(client: &Client, args: NodeReplace) -> Result<Output, Failure> {
    if let Some(new) = &args.new {
        if args.destroyed || args.yes || args.address.is_some() {
            return Err(Failure::usage("with --destroyed, --yes or --address, name only one node"));
        }
        let old = find::present_or_gone_node_id(client, &args.old)?;
        let request = api::ReplaceNodeRequest { old, new: find::node_id(client, new)? };
        return show_staged_layout(client.post(call::ReplaceNode, &request)?);
    }
    let status = find::fetch_status(client)?;
    let node = find::node_id_in_status(&status, &args.old)?;
    let plan = plan_removal(&name_node(&status, &node), args.destroyed, |is_destroyed| {
        let action = Action::RemoveNode { node: node.clone(), is_destroyed, is_replaced: true };
        Plan::show(client, action, args.address.clone())
    })?;
    let yes = is_accepted(&plan, args.yes, args.destroyed);
    Output::parse(plan.confirm_and_apply(client, yes)?, show_result)
}

pub(super) fn remove_node(client: &Client, args: &NodeRemove) -> Result<Output, Failure> {
    let status = find::fetch_status(client)?;
    let node = find::node_id_in_status(&status, &args.node)?;
    let name = name_node(&status, &node);
    let plan = plan_removal(&name, args.destroyed, |is_destroyed| {
        let action = Action::RemoveNode { node: node.clone(), is_destroyed, is_replaced: false };
        Plan::show(client, action, None)
    })?;
    let yes = is_accepted(&plan, args.yes, args.destroyed);
    let json = plan.confirm_and_apply(client, yes)?;
    let is_running = status.nodes.iter().any(|it| it.id == node && it.is_up);
    if args.no_wait || !is_running {
        return Output::parse(json, show_result);
    }
    terminal::print_to_stderr(&show_result(json.parse()?));
    terminal::print_message(&format!("Waiting for {name}. Ctrl-C does not stop its removal."));
    let poll = || Ok(assess_removal(&find::fetch_status(client)?, &node, &name));
    Ok(Output::with_line(json, poll_until_complete(poll, str::to_owned)?))
}

/// `--yes` alone was typed before the question about the machine, so it cannot have meant a loss.
fn is_accepted(plan: &Plan, yes: bool, is_destroyed: bool) -> bool {
    yes && (is_destroyed || !plan.loses_data)
}

fn name_node(status: &GetClusterStatusResponse, id: &str) -> String {
    NodeNames::from_answer(status).get(id)
}

/// Shows the plan. If the daemon finds the node down, the operator first has to say that it is
/// destroyed.
fn plan_removal(
    name: &str,
    is_destroyed: bool,
    show_plan: impl Fn(bool) -> Result<Plan, Failure>,
) -> Result<Plan, Failure> {
    match show_plan(is_destroyed) {
        Err(failure) if failure.is_refusal(Refusal::NodeDown) => {
            require_destroyed(name)?;
            show_plan(true)
        }
        result => result,
    }
}

fn assess_removal(status: &GetClusterStatusResponse, id: &str, name: &str) -> WaitStatus {
    let subject = capitalize_name(name);
    let Some(node) = status.nodes.iter().find(|it| it.id == id) else {
        return WaitStatus::Complete(format!("{subject} has left the cluster."));
    };
    if node.role.is_some() {
        return WaitStatus::Failed(format!("{name} was put to use again; keep it running"));
    }
    let down = list_down_nodes(status);
    // While a problem concerns a node that is down, the wait goes on: only after its return is it
    // known whether that node still needs the removed one as a relay.
    let awaits_node = list_causes(status)
        .any(|it| it.problem.subject.node.iter().any(|node| down.contains(node)));
    if node.is_needed_as_relay && !awaits_node {
        return WaitStatus::Failed(format!(
            "{name} has handed over its data, but other nodes reach each other only through it. Keep \
             it running; `mews status` says how to end that"
        ));
    }
    // The field is null for a node that has stored nothing, such as a gateway.
    if node.may_be_switched_off.unwrap_or(!node.draining) {
        return WaitStatus::Complete(advise_switching_off(status, node, name));
    }
    let may_delay = |node: &String| node == id || down.contains(node);
    let obstacle = list_causes(status).find(|it| {
        it.problem.subject.node.iter().any(may_delay) || it.problem.code == code::DISK_FULL.name
    });
    WaitStatus::Running(match obstacle {
        Some(cause) => format!("{} {}", cause.remedy.summary, cause.remedy.step),
        None => format!("{subject} is handing over its data.{}", format_bytes_left(status)),
    })
}

const OTHER_CHANGES: &str = "other changes of nodes are waiting; decide on them with `mews fix`";

pub(super) fn set_node(client: &Client, args: NodeSet) -> Result<Output, Failure> {
    let changes_role = args.zone.is_some() || args.capacity.is_some();
    match &args.away {
        Some(_) if changes_role => {
            return Err(Failure::usage("set --away in a command of its own"));
        }
        Some(time) => {
            let time = parse_away_time(time)?;
            return set_away_time(client, find::node_id(client, &args.node)?, time);
        }
        None if !changes_role => {
            return Err(Failure::usage("nothing to change; add --zone or --capacity, or --away"));
        }
        None => {}
    }
    let capacity = args.capacity.as_deref().map(mews_base::size::parse);
    let capacity = capacity.transpose().map_err(Failure::Usage)?;
    let id = find::node_id(client, &args.node)?;
    let status = find::fetch_status(client)?;
    let name = name_node(&status, &id);
    let role = status.nodes.iter().find(|it| it.id == id).and_then(|it| it.role.as_ref());
    let role =
        role.ok_or_else(|| Failure::failed(format!("{name} is not in use; see `mews fix`")))?;
    let down = list_down_nodes(&status);
    if !down.is_empty() {
        let down = down.join(", ");
        return Err(Failure::failed(format!(
            "this needs all nodes; start {down}, or see `mews fix`"
        )));
    }
    let zone = args.zone.unwrap_or_else(|| role.zone.clone());
    let capacity = capacity.or(role.capacity);
    let result = format!("zone {zone}, {}", format_role_capacity(capacity));
    let effect = format!("this sets {name} to {result}, and may move copies between the nodes");
    confirm::require_confirmation(args.yes, &effect)?;
    let tags = role.tags.clone();
    let json =
        apply_role(client, RoleChange { id, remove: false, zone: Some(zone), capacity, tags })?;
    Ok(Output::with_line(json, format!("Set {name} to {result}.")))
}

pub(super) fn parse_away_time(text: &str) -> Result<Duration, Failure> {
    // No script relies on seconds here.
    if let Some(number) = moment::find_bare_number(text) {
        moment::check_bare_number(number, true).map_err(Failure::Usage)?;
    }
    times::parse_duration(text).map_err(Failure::Usage)
}

pub(super) fn set_away_time(
    client: &Client,
    node: String,
    time: Duration,
) -> Result<Output, Failure> {
    let request = api::SetNodeAbsenceRequest { node, may_be_away_secs: time.as_secs() };
    let json = client.post(call::SetNodeAbsence, &request)?;
    Output::parse(json, |answer: api::SetNodeAbsenceResponse| Page::new().lines(answer.message))
}

/// Applies one role, and never a change that somebody else has staged.
fn apply_role(
    client: &Client,
    role: RoleChange,
) -> Result<Json<api::ApplyClusterLayoutResponse>, Failure> {
    let before = client.fetch(call::GetClusterLayout, &[])?;
    if before.staged_parameters.is_some() || !before.staged_role_changes.is_empty() {
        return Err(Failure::failed(OTHER_CHANGES));
    }
    let id = role.id.clone();
    let is_only_change = |layout: &GetClusterLayoutResponse| {
        layout.staged_parameters.is_none()
            && layout.staged_role_changes.iter().all(|it| it.id == id)
    };
    let request = UpdateLayoutRequest { roles: vec![role], ..Default::default() };
    if !is_only_change(&client.post(call::UpdateClusterLayout, &request)?.parse()?) {
        return Err(Failure::failed(OTHER_CHANGES));
    }
    let request = api::ApplyLayoutRequest { version: before.version + 1 };
    let applied = client.post(call::ApplyClusterLayout, &request);
    let is_refused = matches!(applied, Err(Failure::Api { .. }));
    if is_refused && is_only_change(&client.fetch(call::GetClusterLayout, &[])?) {
        client.call(call::RevertClusterLayout, &[])?;
    }
    applied
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::value::sample;

    #[test]
    fn end_of_a_removal_says_until_when_the_disk_serves_the_undo() {
        let status = sample(&json!({
            "nodes": [{ "id": "aa", "mayBeSwitchedOff": true }],
            "undo": { "formerHolders": { "aa": "2026-03-06T12:00:00.000Z" } },
        }));
        let WaitStatus::Complete(text) = assess_removal(&status, "aa", "cabin") else { panic!() };
        let expected = "switch it off. Its disk serves the undo until 2026-03-06T12:00:00Z";
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn removal_ends_only_when_the_node_may_be_switched_off() {
        for (node, expected) in [
            (json!({ "id": "aa", "draining": true }), "running"),
            (json!({ "id": "aa", "mayBeSwitchedOff": false }), "running"),
            (json!({ "id": "aa", "mayBeSwitchedOff": true }), "complete"),
            (json!({ "id": "aa", "mayBeSwitchedOff": false, "isNeededAsRelay": true }), "failed"),
            (json!({ "id": "aa", "role": { "zone": "home" } }), "failed"),
            (json!({ "id": "bb" }), "complete"),
        ] {
            let found = match assess_removal(&sample(&json!({ "nodes": [node] })), "aa", "cabin") {
                WaitStatus::Running(_) => "running",
                WaitStatus::Complete(_) => "complete",
                WaitStatus::Failed(_) => "failed",
            };
            assert_eq!(found, expected, "{node}");
        }
    }
}
