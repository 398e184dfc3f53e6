//! Problems of nodes that are back after a recovery, or run twice.

use super::{Problem, Subject, code, format_id};
use crate::{
    node::status::{Machine, NodeStatus, Status},
    placement::lineage::Side,
};

pub(super) fn find_problems(status: &Status) -> impl Iterator<Item = Problem> {
    let of_nodes = status.nodes.iter().flat_map(|node| {
        let found = find_duplicate(node).into_iter().chain(find_spare_copies(status, node));
        found.map(|problem| problem.on(node.id))
    });
    find_fork(status).into_iter().chain(of_nodes)
}

fn find_fork(status: &Status) -> Option<Problem> {
    let fork = status.fork.as_ref()?;
    let describe = |side: &Side| {
        let nodes: Vec<String> = side.nodes.iter().copied().map(format_id).collect();
        let copies = side.lineage.current().map_or(0, |layout| layout.parameters.replication);
        format!("{} with replication factor {copies}", nodes.join(" and "))
    };
    let described: Vec<String> = fork.sides.iter().map(describe).collect();
    let cause = if fork.list_undisputed_losses().is_empty() {
        "Groups of nodes have conflicting layouts, as after `mews layout recover` has removed \
         nodes that are running"
    } else {
        "Some nodes have yet to accept that others are gone for good"
    };
    let seen =
        format!("{cause}. The sides of this fork exchange no data: {}.", described.join("; "));
    Some(code::FORK.report(Subject::Cluster, seen))
}

fn find_duplicate(node: &NodeStatus) -> Option<Problem> {
    let describe = |machine: &Machine| match &machine.address {
        Some(address) => format!("{} at {address}", machine.hostname),
        None => format!("{} behind a relay", machine.hostname),
    };
    let machines: Vec<String> = node.duplicates.iter().map(describe).collect();
    if machines.is_empty() {
        return None;
    }
    // In parentheses, the ID is not replaced by a host name.
    let seen = format!(
        "These machines run with the same node ID ({}), so all are refused: {}.",
        format_id(node.id),
        machines.join(", ")
    );
    Some(code::DUPLICATE_NODE.report(Subject::Node, seen))
}

fn find_spare_copies(status: &Status, node: &NodeStatus) -> Option<Problem> {
    let name = format_id(node.id);
    status.keeps_spare_copies(node).then(|| {
        code::SPARE_COPIES.report(
            Subject::Node,
            format!(
                "{name} was removed as lost and has handed over its writes. It keeps its data \
                 because objects have fewer copies than before."
            ),
        )
    })
}
