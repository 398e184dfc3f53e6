//! Problems of nodes that reach each other only through a third.

use std::collections::BTreeSet;

use mews_base::id::NodeId;

use crate::{
    node::status::Status,
    problem::{Problem, Subject, code, format_id, format_ids},
};

pub(super) fn find_problems(status: &Status) -> Vec<Problem> {
    let mut problems = find_lost_relays(status);
    problems.extend(find_only_relay(status));
    problems.extend(find_relayed_neighbours(status));
    problems
}

/// A relay that stores data has the problem `node-down` instead.
fn find_lost_relays(status: &Status) -> Vec<Problem> {
    let storage = status.list_storage_nodes();
    let relays = storage.iter().filter_map(|node| status.find_lost_relay(*node));
    let mut relays: BTreeSet<NodeId> = relays.collect();
    relays.retain(|relay| !storage.contains(relay) && !status.is_locked_out(*relay));
    let report = |relay: NodeId| {
        let last_seen = status.find_node(relay)?.last_seen;
        let seen =
            format!("{} is down, and other nodes depend on it as their relay.", format_id(relay));
        Some(code::RELAY_DOWN.report(Subject::Node, seen).on(relay).since(last_seen))
    };
    relays.into_iter().filter_map(report).collect()
}

fn find_only_relay(status: &Status) -> Option<Problem> {
    // The absence of a storage node is the greater problem. Nothing else reports that of a second
    // gateway.
    if !status.list_storage_nodes().into_iter().all(|node| status.is_up(node)) {
        return None;
    }
    let relays = status.find_needed_relays();
    let mut sentences = Vec::new();
    let mut extents = Vec::new();
    if let Some(sentence) = relays.describe_as_relays() {
        sentences.push(sentence);
        extents.push(relays.list_names().join(", "));
    }
    // Name the relays that have left too. The status does not release them even if no request needs
    // them, and the operator must learn why.
    let mut leaving = status.list_leaving_relays();
    leaving.retain(|node| !relays.nodes.contains(node));
    for name in leaving.into_iter().map(format_id) {
        sentences
            .push(format!("{name} has left, but some nodes still need it to reach each other."));
        extents.push(name);
    }
    let mut after_moves = status.find_needed_after_moves();
    after_moves.nodes.retain(|node| !relays.nodes.contains(node));
    after_moves.zones.retain(|zone| !relays.zones.contains(zone));
    if !after_moves.is_empty() {
        sentences.push(format!(
            "Other nodes know {} only by an IP address that has changed within the last 30 days. \
             If that address changes again while {} is down, requests fail.",
            format_ids(&status.list_moving_nodes()),
            after_moves.format_alternatives()
        ));
        extents.push(format!("addresses without {}", after_moves.list_names().join(", ")));
    }
    if sentences.is_empty() {
        return None;
    }
    for node in status.list_down_members() {
        sentences.push(format!("The gateway {} is down.", format_id(node)));
    }
    let problem = code::ONLY_RELAY.report(Subject::Cluster, sentences.join(" "));
    Some(problem.acceptable(extents.join("+")))
}

/// One problem for each node that has a relay to a later node of its zone.
fn find_relayed_neighbours(status: &Status) -> Vec<Problem> {
    let find_zone = |node| Some(&status.lineage.role(node)?.zone);
    let found = status.list_relayed_pairs().into_iter().filter_map(|([first, second], relay)| {
        let zone = find_zone(first).filter(|zone| Some(*zone) == find_zone(second))?;
        let [one, other, relay] = [first, second, relay].map(format_id);
        let seen = format!(
            "{one} and {other} are both in zone {zone}, but communicate through {relay} and would \
             be disconnected without it."
        );
        Some(code::RELAYED_IN_ZONE.report(Subject::Node, seen).on(first))
    });
    let mut problems: Vec<Problem> = found.collect();
    problems.dedup_by_key(|problem| problem.node);
    problems
}
