//! The question about a node that is not connected.

use mews_admin_api::api::{ChoiceKind, RemedyKind};
use mews_base::{
    id::NodeId,
    level::{FULL_STOP_ADVICE, Level},
    span::{self, format_seconds},
};
use mews_cluster::{
    node::status::Status,
    placement::trackers::Step,
    problem::{Problem, Question, code, format_id, format_ids},
};

use super::{
    Remedy, Texts,
    action::Action,
    question::{Offer, offer_answers},
    removal::{self, Removal},
    wish::is_ban_unconfirmed,
};
use crate::absence;

/// Whether a node is not connected, and not known to run either.
pub(super) fn is_away(status: &Status, node: NodeId) -> bool {
    status.is_locked_out(node) || !removal::is_running(status, node)
}

/// Whether there are several other members, and none is connected.
fn reaches_no_member(status: &Status) -> bool {
    let mut others = status.lineage.members();
    others.retain(|node| *node != status.node);
    others.len() > 1 && others.iter().all(|node| !removal::is_running(status, *node))
}

/// Whether the queried node has never had a role, and reaches no node that has one. No layout
/// change waits for such a node, so the cluster may have replaced all nodes that it knows.
///
/// Roles do not count if no earlier member has acknowledged their layout. Nodes that are cut off
/// may have applied it among themselves, and then nobody else waits for them either.
fn is_stranded(status: &Status) -> bool {
    let lineage = &status.lineage;
    let earlier = lineage.active().take(1).flat_map(|layout| layout.roles.keys());
    let acknowledged = earlier.map(|node| lineage.trackers().get(Step::Ack, *node));
    // After a declared loss, the operator has already chosen to go on with the remaining nodes.
    let known = acknowledged.fold(lineage.oldest().max(lineage.last_loss_version()), u64::max);
    let has_had_role = |node: NodeId| {
        let mut layouts = lineage.retired().chain(lineage.active());
        layouts.any(|layout| layout.version <= known && layout.roles.contains_key(&node))
    };
    let is_reached = |node: NodeId| has_had_role(node) && removal::is_running(status, node);
    !has_had_role(status.node) && !lineage.members().into_iter().any(is_reached)
}

/// Replaces the question at a stranded node, where "it is destroyed" would found a second, empty
/// store.
fn advise_stranded_node(status: &Status, node: NodeId, mut remedy: Remedy) -> Remedy {
    let step = format!(
        "{} This node stores nothing, and its view of the cluster may be out of date. If other \
         nodes are running, give it the address of one with `mews node connect HOST:PORT`. If none \
         is left, run `mews node replace {} --destroyed`.",
        advise_reconnecting(status, node),
        format_id(node)
    );
    remedy.choices.retain(|choice| choice.kind != ChoiceKind::Invite);
    Remedy { kind: RemedyKind::Outside, step, question: None, ..remedy }
}

/// The address of a node, if a node of another store answers there.
fn find_taken_address(status: &Status, node: NodeId) -> Option<&str> {
    status.find_node(node).filter(|it| it.is_displaced)?.address.as_deref()
}

fn describe_absence(status: &Status, node: NodeId) -> String {
    let name = format_id(node);
    if status.is_locked_out(node) {
        return format!("{name} is locked out by a ban, but the cluster still expects it.");
    }
    let known = status.find_node(node);
    if let Some(address) = find_taken_address(status, node) {
        return format!("Another store is responding in place of {name} at {address}.");
    }
    let mut summary = match known.and_then(|it| it.last_seen) {
        Some(seen) => {
            let seconds = status.now.wall.0.saturating_sub(seen.0) / 1000;
            format!("{name} has been unreachable for {}.", format_seconds(seconds))
        }
        None => format!("{name} is unreachable."),
    };
    // A node outlives its data disks, but not this one.
    if let Some(disk) = known.and_then(|it| it.find_faulty_metadata_disk()) {
        summary += &format!(" Its metadata disk {} was {}.", disk.path, disk.state.name());
    }
    let mut behind = Vec::from_iter(status.list_storage_nodes());
    behind.retain(|other| status.find_lost_relay(*other) == Some(node));
    if !behind.is_empty() {
        summary +=
            &format!(" It is the relay to {}, which may well be running.", format_ids(&behind));
    }
    if let Some(relay) = status.find_lost_relay(node) {
        summary += &format!(
            " It was reached only through {}, so it may well be running.",
            format_id(relay)
        );
    }
    if reaches_no_member(status) {
        summary += " This node cannot reach any other node, so its own network may be down.";
    }
    summary
}

fn advise_reconnecting(status: &Status, node: NodeId) -> String {
    let name = format_id(node);
    if find_taken_address(status, node).is_some() {
        return format!(
            "Stop that store, because its clients cannot see any of your objects. Check that the \
             disk or volume of {name} is mounted."
        );
    }
    match status.find_lost_relay(node) {
        Some(relay) => format!(
            "Start {}, or forward port 3901 to {name} and run `mews node connect HOST:PORT` with \
             its address.",
            format_id(relay)
        ),
        None => format!("Start or reconnect {name}."),
    }
}

/// `None` if the cluster cannot store the setting now.
fn offer_absence(status: &Status, node: NodeId) -> Option<Offer> {
    let is_member = status.lineage.members().contains(&node);
    if !is_member || !status.assess().can_change_settings {
        return None;
    }
    let time = absence::propose_time(status, node);
    let text = span::format_duration(time).replace(' ', "");
    Some(Offer {
        nodes: vec![node],
        command: Some(format!("mews node set {} --away {text}", format_id(node))),
        ..Offer::new(ChoiceKind::Away, Some(Action::AllowAbsence(node, time)))
    })
}

/// The way out for a node that has really died. It names no command, because the manual has the
/// check that must come first.
const DEAD_NODE_ADVICE: &str = "If its machine no longer exists, see \"Upgrade a stopped cluster\" \
    in the manual.";

/// The step for each absent node while the level is outdated. Such a node may be running an older
/// release, so declaring it destroyed could split the cluster.
fn advise_full_stop() -> String {
    format!(
        "This cluster has not completed an upgrade to {}, so it cannot go on node by node. Instead, \
         {FULL_STOP_ADVICE}. If you have begun node by node, upgrade the rest now. Declare no node \
         destroyed.",
        Level::OLDEST_PEER.release()
    )
}

/// The remedy for a node that is refused because of its release.
pub(super) fn advise_upgrade(status: &Status, node: NodeId, texts: Texts) -> Remedy {
    let level = status.find_node(node).and_then(|it| it.level);
    let summary = level.map_or(texts.summary, |level| {
        format!("{} runs {}, so this node refuses it.", format_id(node), level.release())
    });
    let step = if status.lineage.is_level_outdated() { advise_full_stop() } else { texts.step };
    Remedy::outside(summary, step)
}

pub(super) fn ask_about_machine(status: &Status, node: NodeId) -> Remedy {
    let name = format_id(node);
    let is_locked_out = status.is_locked_out(node);
    let summary = describe_absence(status, node);
    let reconnect = advise_reconnecting(status, node);
    if status.lineage.is_level_outdated() && !is_locked_out {
        return Remedy::outside(
            summary,
            format!("{reconnect} {} {DEAD_NODE_ADVICE}", advise_full_stop()),
        );
    }
    let declare = |kind, is_replaced, is_stolen, command: Option<&str>| {
        let removal = Removal { node, is_destroyed: true, is_replaced, is_stolen };
        let command = command.map(|verb| format!("mews node {verb} {name} --destroyed"));
        Offer { nodes: vec![node], command, ..Offer::new(kind, Some(Action::Remove(removal))) }
    };
    let has_role = status.lineage.role(node).is_some();
    let mut offers = Vec::new();
    if removal::leaves_no_storage(status, node) {
        offers.push(Offer::invite_nodes(1));
    } else {
        if has_role {
            offers.push(declare(ChoiceKind::Replace, true, false, Some("replace")));
        }
        offers.push(declare(ChoiceKind::Remove, false, false, Some("remove")));
        if !is_locked_out {
            offers.push(declare(ChoiceKind::Ban, has_role, true, None));
        }
        if removal::can_await_successor(status, node) && !is_ban_unconfirmed(status) {
            let invitation = Offer::new(ChoiceKind::Invite, Some(Action::InviteSuccessor(node)));
            offers.push(Offer { nodes: vec![node], ..invitation });
        }
    }
    if !is_locked_out {
        offers.extend(offer_absence(status, node));
        let command = Some("mews node connect HOST:PORT".to_owned());
        offers.push(Offer {
            nodes: vec![node],
            command,
            ..Offer::new(ChoiceKind::NewAddress, None)
        });
    }
    let step = match absence::find_time_left(status, node) {
        _ if is_locked_out => format!("Replace or remove {name} with `mews fix`."),
        Some(left) => format!(
            "It is off on purpose and will not trigger an alert for another {}. If it is gone for \
             good, run `mews fix`.",
            format_seconds(left.as_secs())
        ),
        None => {
            format!("{reconnect} If it is gone for good or has a new address, run `mews fix`.")
        }
    };
    let mut remedy =
        offer_answers(Question::MachineOrWait, Texts { summary, step }, Some(node), offers);
    if is_locked_out {
        remedy.choices.retain(|choice| choice.action.is_some());
    }
    if is_stranded(status) { advise_stranded_node(status, node, remedy) } else { remedy }
}

/// Asks about a node that a problem of the whole cluster waits for. It may be one without a problem
/// of its own.
pub(super) fn ask_about_awaited(status: &Status, problem: &Problem, texts: Texts) -> Remedy {
    let mut awaited = Vec::new();
    if problem.is(code::BLOCKED_LAYOUT) {
        awaited.extend(status.lineage.waiting_for().into_iter().flat_map(|step| step.nodes));
    } else if problem.is(code::NO_QUORUM) {
        awaited.extend(status.list_storage_nodes());
    } else if problem.is(code::UNREACHABLE_BLOCKS) {
        awaited.extend(status.list_storage_nodes().into_iter().chain(status.former_holders()));
    }
    if let Some(node) = awaited.into_iter().find(|node| is_away(status, *node)) {
        return ask_about_machine(status, node);
    }
    let returned = problem.node.filter(|node| status.lineage.is_left_out(*node));
    let summary = returned.map_or(texts.summary, |node| {
        format!("{} is back and is handing over its writes to the other nodes.", format_id(node))
    });
    Remedy::wait(summary, texts.step)
}
