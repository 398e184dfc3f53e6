//! Plans the removal of a node, whether it runs or is gone for good.

use std::collections::{BTreeMap, BTreeSet};

use mews_admin_api::{
    api::{self, ErrorCode},
    node_names::NodeNames,
};
use mews_base::{id::NodeId, level::FULL_STOP_ADVICE};
use mews_cluster::{
    node::{
        layouts::spare,
        status::{NodeStatus, Status},
    },
    placement::lineage::Change,
    problem::{format_id, format_ids},
    task::Cx,
    trust::Predecessor,
};

use super::{
    action::{Operation, Plan},
    copies, snapshots,
    wish::is_ban_unconfirmed,
};
use crate::{error::AdminError, kept, keyring, recovery};

/// Each adds a layout, and none retires while a further node is missing. A lineage has room for a
/// few more.
const DECLARATIONS_MAX: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Removal {
    pub node: NodeId,
    pub is_destroyed: bool,
    pub is_replaced: bool,
    pub is_stolen: bool,
}

/// Whether it is up, or connected and refused.
pub(super) fn is_running(status: &Status, id: NodeId) -> bool {
    let runs = |node: &NodeStatus| node.up || status.is_kept_apart(node);
    status.find_node(id).is_some_and(runs)
}

/// Spare nodes take the place of the leaving one if copies would be missing otherwise. If the
/// operator has asked for a replacement, one in its zone does so in any case.
pub(crate) fn choose_change(status: &Status, removal: Removal) -> Change {
    let Removal { node, is_destroyed, is_replaced, .. } = removal;
    let lineage = &status.lineage;
    let mut change = match is_destroyed {
        true => Change { lost: vec![node], ..Change::default() },
        false => Change { roles: BTreeMap::from([(node, None)]), ..Change::default() },
    };
    let zone = lineage.role(node).filter(|role| role.capacity.is_some()).map(|role| &role.zone);
    let (neighbours, others): (Vec<_>, Vec<_>) = spare::list_successors(status, node)
        .into_iter()
        .partition(|(_, role)| role.as_ref().map(|role| &role.zone) == zone);
    let is_short = lineage.count_storage_after(&change) < lineage.copies();
    if is_short || (is_replaced && !neighbours.is_empty()) {
        // Further nodes would add no copy, and would spread a single one over more disks.
        change.roles.extend(neighbours.into_iter().chain(others).take(1));
    }
    // If no other node is left to store data, a leaving node gets its role back. A new machine
    // could not help, because none can join before the ban holds, and the ban may be waiting for
    // the destroyed node.
    if is_destroyed && is_ban_unconfirmed(status) && lineage.count_storage_after(&change) == 0 {
        change.roles.extend(spare::list_leaving_nodes(status).into_iter().take(1));
    }
    change
}

pub(super) fn leaves_no_storage(status: &Status, node: NodeId) -> bool {
    let removal = Removal { node, is_destroyed: true, is_replaced: false, is_stolen: false };
    status.lineage.count_storage_after(&choose_change(status, removal)) == 0
}

pub(super) async fn plan_removal(
    cx: &Cx,
    status: &Status,
    removal: Removal,
) -> Result<Plan, AdminError> {
    let Removal { node, is_destroyed, is_replaced, is_stolen } = removal;
    let lineage = &status.lineage;
    let name = format_id(node);
    let is_gone = lineage.is_gone(node) && !is_running(status, node);
    check_removal(status, removal, is_gone)?;
    // Only this node would forget it, and the others would go on asking.
    let has_problem = status.list_problems().iter().any(|problem| problem.node == Some(node));
    let done = |result: String| Plan { lines: vec![result.clone()], result, ..Plan::default() };
    let mut plan = if is_gone {
        done(format!("{name} is already gone."))
    } else if lineage.find_last_role(node).is_none()
        && !has_writes_to_hand_over(status, node)
        && !(is_destroyed && has_problem)
    {
        if !status.can_release(node) {
            let name = NodeNames::from_status(status).replace_ids(&name);
            return Err(AdminError::invalid(format!(
                "other nodes reach each other only through {name}; `mews status` explains how to \
                 fix that"
            )));
        }
        let line = format!("{name} stores nothing, so the cluster forgets it. Switch it off.");
        Plan::new(vec![line.clone()], Operation::Forget(node), line)
    } else if is_destroyed {
        plan_loss(cx, status, removal).await?
    } else if lineage.role(node).is_none() {
        done(format!("{name} is already leaving."))
    } else if is_replaced {
        done(format!(
            "{name} stays in service until the new machine has received its data. `mews status` \
             tells you when to switch it off."
        ))
    } else {
        let draft = lineage.draft_change(&choose_change(status, removal));
        let result =
            format!("{name} stays in service until the other nodes have received its data.");
        Plan { result, ..copies::plan_layout(cx, status, draft).await? }
    };
    // The plan of a loss has that warning already.
    let warning = snapshots::warn_of_snapshot(status, node, &name);
    if let Some(warning) = warning.filter(|line| !is_gone && !plan.lines.contains(line)) {
        plan.lines.push(warning);
    }
    if is_stolen {
        add_ban(status, removal, &mut plan);
    }
    if !is_gone && lineage.role(node).is_some() {
        plan.lines.push(format!("The entries of the history that {name} has recorded go with it."));
    }
    if is_replaced && !(is_destroyed && has_successor(status, removal)) {
        add_invitation(status, node, &mut plan)?;
    }
    Ok(plan)
}

/// Whether a spare node takes the place of a destroyed one, so that no invitation is needed. A node
/// that has come for the place of another lost node only stands in.
fn has_successor(status: &Status, removal: Removal) -> bool {
    let lineage = &status.lineage;
    let chosen = choose_change(status, removal).roles;
    // No node invites while a ban does not hold.
    if is_ban_unconfirmed(status) {
        return !chosen.is_empty();
    }
    let roles = spare::list_spare_nodes(status);
    let with_all_spares = Change { roles, lost: vec![removal.node], ..Change::default() };
    let is_short = lineage.count_storage_after(&with_all_spares) < lineage.wanted_copies();
    let find_zone = |node: NodeId| lineage.find_last_role(node).map(|(_, role)| &role.zone);
    let is_other_place = |zone| {
        zone != find_zone(removal.node)
            && status.gone_nodes.iter().any(|gone| find_zone(gone.id) == zone)
    };
    chosen.iter().any(|(node, role)| {
        let has_own_place = lineage.staged().has_change_for(*node) || lineage.is_left_out(*node);
        !has_own_place || !(is_short || is_other_place(role.as_ref().map(|role| &role.zone)))
    })
}

/// Whether a node has rows that no other one has. One that has joined the yielding side of a fork
/// is in no layout.
fn has_writes_to_hand_over(status: &Status, id: NodeId) -> bool {
    let since = status.lineage.lost_since(id).filter(|_| status.lineage.is_left_out(id));
    status.find_node(id).is_some_and(|node| node.unconfirmed_rows > 0 || node.handed_over < since)
}

fn check_removal(status: &Status, removal: Removal, is_gone: bool) -> Result<(), AdminError> {
    let Removal { node, is_destroyed, is_replaced, .. } = removal;
    let names = NodeNames::from_status(status);
    let refuse = |text: String| AdminError::invalid(names.replace_ids(&text));
    let name = format_id(node);
    let is_known =
        status.find_node(node).is_some() || status.lineage.find_last_role(node).is_some();
    if !is_known && !is_gone {
        let message = format!("no node has the ID {node}; see `mews status`");
        return Err(AdminError::not_found(ErrorCode::NoSuchNode, message));
    }
    copies::check_can_change(status)?;
    if !status.is_up(node) && !is_gone {
        status.check_may_be_lost(&[node])?;
    }
    let is_running = is_running(status, node) && !status.is_locked_out(node);
    if is_running && !status.is_up(node) {
        return Err(refuse(format!(
            "{name} is running, but the cluster refuses it; see `mews status` for the reason"
        )));
    }
    if is_running && is_destroyed {
        return Err(refuse(format!("{name} is running, so it is not destroyed; omit --destroyed")));
    }
    if !is_running && !is_destroyed && !is_gone {
        // A node of an older release may fail the handshake. That records no refusal, so the node
        // seems to be down although it is running.
        if status.lineage.is_level_outdated() {
            let message = format!("{name} is down, or runs an older release; {FULL_STOP_ADVICE}");
            return Err(refuse(message));
        }
        let message =
            format!("{name} is down. Start it, or if it is gone for good, add --destroyed");
        return Err(refuse(message).with_refusal(api::Refusal::NodeDown));
    }
    if status.is_up(node)
        && status.lineage.find_last_role(node).is_none()
        && has_writes_to_hand_over(status, node)
    {
        return Err(refuse(format!(
            "{name} holds writes that exist on no other node; see `mews fix`"
        )));
    }
    if is_destroyed && status.lineage.active().count() >= DECLARATIONS_MAX {
        return Err(refuse(
            "too many nodes were declared gone one by one; name all the others at once with `mews \
             layout recover`"
                .to_owned(),
        ));
    }
    if leaves_no_storage(status, node) && (is_destroyed || !is_replaced) {
        return Err(refuse(format!(
            "{name} is the only node that stores data; add another node first with `mews node \
             invite`"
        )));
    }
    Ok(())
}

/// The data that may go with a node.
pub(crate) struct Loss {
    /// Empty if the other nodes have everything.
    pub lines: Vec<String>,
    /// See [`Draft::is_forced`](mews_cluster::placement::lineage::Draft::is_forced).
    pub is_forced: bool,
    /// Some partitions have no other replica.
    is_certain: bool,
    /// Some partitions may lack recent writes.
    is_stale: bool,
}

pub(crate) fn assess_loss(status: &Status, node: NodeId) -> Loss {
    let name = format_id(node);
    let survivors = recovery::count_survivors(status, &[node]);
    let is_storage = status.list_storage_nodes().contains(&node);
    let lost_percent = (survivors.lost_partitions() * 100).div_ceil(survivors.partitions().max(1));
    let is_certain = is_storage && lost_percent > 0;
    let is_stale = is_storage && survivors.stale > 0;
    let is_former_holder = status.former_holders().contains(&node);
    let lacks_blocks =
        (is_storage || is_former_holder) && status.count_partitions_lacking_blocks() > 0;
    let is_undrained = is_former_holder
        && !is_storage
        && status.find_node(node).is_none_or(|it| !status.is_drained(it));
    let mut losses = Vec::new();
    if is_certain {
        losses.push(format!(
            "About {lost_percent} % of all objects are lost because they have no other copy."
        ));
    }
    if is_stale {
        losses.push(format!(
            "Recent writes may be lost if they were stored only on {name} and on nodes that were \
             lost earlier."
        ));
    }
    if lacks_blocks || is_undrained || has_writes_to_hand_over(status, node) {
        losses.push(format!(
            "{name} may hold the only copies of some objects, so keep its disks if they still \
             exist. `mews lost` lists the objects that cannot be read."
        ));
    }
    losses.extend(snapshots::warn_of_snapshot(status, node, &name));
    // Their restoration waits for this node, so it cannot come first.
    let keeper = kept::list_offering_nodes(status).find(|it| status.former_holders().contains(it));
    losses.extend(keeper.map(|keeper| {
        format!(
            "{} is leaving, and the deleted objects that it keeps will be lost with it.",
            format_id(keeper)
        )
    }));
    let lacks_quorum = status.lineage.may_lose_writes_without(&[node], &status.list_down_members());
    Loss {
        lines: losses,
        is_forced: is_certain || is_stale || lacks_blocks || lacks_quorum,
        is_certain,
        is_stale,
    }
}

/// Whether the loss of a node would move its share to the survivors, which waiting for its
/// successor avoids.
pub(super) fn can_await_successor(status: &Status, node: NodeId) -> bool {
    let removal = Removal { node, is_destroyed: true, is_replaced: true, is_stolen: false };
    let lineage = &status.lineage;
    let has_share = lineage.role(node).is_some_and(|role| role.capacity.is_some());
    let change = choose_change(status, removal);
    has_share
        && !status.is_locked_out(node)
        && change.roles.is_empty()
        && lineage.count_storage_after(&change) >= lineage.copies()
}

/// Only an invitation. The node keeps its place, so that no data moves before its successor has
/// joined.
pub(super) fn plan_awaited_successor(status: &Status, node: NodeId) -> Result<Plan, AdminError> {
    let name = format_id(node);
    let line = format!(
        "Until the new machine has joined, the objects stored on {name} are one copy short, and \
         the node still counts as down."
    );
    let result = format!("Once the new machine has joined, run `mews fix` and replace {name}.");
    let mut plan = Plan { lines: vec![line], result, ..Plan::default() };
    add_invitation(status, node, &mut plan)?;
    Ok(plan)
}

/// The plan without a node that is gone for good. It begins with what that loses.
async fn plan_loss(cx: &Cx, status: &Status, removal: Removal) -> Result<Plan, AdminError> {
    let node = removal.node;
    let Loss { lines: mut losses, is_forced, is_certain, is_stale } = assess_loss(status, node);
    let mut draft = status.lineage.draft_change(&choose_change(status, removal));
    draft.iter_mut().for_each(|draft| draft.is_forced = is_forced);
    let mut plan = copies::plan_layout(cx, status, draft).await?;
    if plan.may_not_fit && can_await_successor(status, node) {
        plan.lines.push(format!(
            "To let a new machine take over the data of {0} directly, decline this plan and answer \
             `mews fix` with \"invite its successor and wait for it\".",
            format_id(node),
        ));
    }
    if is_certain || is_stale {
        for operation in &mut plan.operations {
            if let Operation::Apply(draft) = operation {
                *operation = Operation::GiveUp { draft: draft.clone(), is_certain };
            }
        }
    }
    plan.loses_data = !losses.is_empty();
    plan.given_up.clone_from(&losses);
    let mut others = status.list_down_members();
    others.retain(|it| *it != node);
    if losses.is_empty() {
        losses.push(match others[..] {
            [] => "Nothing is lost.".to_owned(),
            _ => format!("Nothing is lost if these nodes come back: {}.", format_ids(&others)),
        });
    }
    plan.lines.splice(0..0, losses);
    plan.result = format!("{} is gone for good. {}", format_id(node), plan.result);
    Ok(plan)
}

fn add_ban(status: &Status, removal: Removal, plan: &mut Plan) {
    let node = removal.node;
    let banned = BTreeSet::from([node]);
    let mut members = keyring::propose_members(status, &banned);
    // Those that get a role by this plan, or may still have the only copies of some objects.
    let successors = choose_change(status, removal).roles.into_keys();
    let up = status.nodes.iter().filter(|it| it.up).map(|it| it.id);
    let holders =
        up.filter(|id| has_writes_to_hand_over(status, *id)).chain(status.former_holders());
    members.extend(successors.chain(holders).filter(|it| *it != node));
    plan.lines.push(format!("{} is locked out.", format_id(node)));
    plan.lines.extend(describe_ban(status, &banned, &members));
    plan.operations.insert(0, Operation::Ban { banned, members });
    plan.result += " The thief knows the secrets of all access keys, so replace them.";
}

fn describe_ban(
    status: &Status,
    banned: &BTreeSet<NodeId>,
    members: &BTreeSet<NodeId>,
) -> Vec<String> {
    let staying: Vec<String> = members.iter().copied().map(format_id).collect();
    let first = format!(
        "All invitations are revoked, and only these nodes receive the new secret: {}. A thief can \
         add nodes, so check that each of them is yours.",
        staying.join(", ")
    );
    let others = status.nodes.iter().map(|it| it.id).filter(|id| !banned.contains(id));
    let others = others.filter(|id| !members.contains(id) && !status.is_locked_out(*id));
    let name_other = |id| format!("{} is locked out too, until it joins again.", format_id(id));
    [first].into_iter().chain(others.map(name_other)).collect()
}

/// The nodes that a ban keeps by the lineage alone, so that each side of rival bans finds the same
/// ones.
pub(super) fn list_common_members(status: &Status) -> BTreeSet<NodeId> {
    let lineage = &status.lineage;
    let roles = lineage.active().chain(lineage.retired()).flat_map(|it| it.roles.keys().copied());
    let is_banned = |node: &NodeId| status.ban.iter().any(|ban| ban.banned.contains(node));
    roles.filter(|node| !lineage.is_gone(*node) && !is_banned(node)).chain([status.node]).collect()
}

pub(super) fn plan_repeated_ban(status: &Status) -> Plan {
    let banned = BTreeSet::new();
    let members = list_common_members(status);
    let lines = describe_ban(status, &banned, &members);
    Plan::new(lines, Operation::Ban { banned, members }, "The ban has been repeated.")
}

fn add_invitation(status: &Status, node: NodeId, plan: &mut Plan) -> Result<(), AdminError> {
    let Some((_, role)) = status.lineage.find_last_role(node) else {
        return Err(AdminError::invalid(
            "that node stores nothing, so there is nothing for a replacement to inherit; use `mews \
             node invite`",
        ));
    };
    let known = status.nodes.iter().chain(&status.gone_nodes).find(|it| it.id == node);
    let name = known.and_then(|it| it.hostname.clone()).filter(|name| !name.is_empty());
    plan.lines.push(match &name {
        Some(name) => format!("A new machine inherits the name {name} and the zone {}.", role.zone),
        None => format!("A new machine inherits the zone {}.", role.zone),
    });
    let predecessor = Some(Predecessor { node, name, role: role.clone() });
    plan.operations.push(Operation::Invite { nodes: 1, predecessor });
    Ok(())
}
