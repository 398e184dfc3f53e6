//! Names the nodes whose snapshots of an earlier cluster may have objects that this cluster lacks.

use mews_base::id::NodeId;
use mews_cluster::{
    effect::SnapshotId,
    node::status::Status,
    problem::{Problem, code, format_id},
};
use mews_daemon::snapshots::format_name;

use super::Remedy;

/// The nodes that have an unrestored snapshot, or with `None`, that may have one.
///
/// Empty unless the loss of a restore is still open. Such snapshots stay on their disks for ever,
/// and would do harm as the answer to an unrelated loss.
fn list_unrestored(status: &Status) -> Vec<(NodeId, Option<SnapshotId>)> {
    let restores = status.nodes.iter().filter_map(|node| node.notices.snapshots.restored_at);
    // The earliest, so that the restore of one node takes no other node off the list.
    let Some(restored_at) = restores.min() else { return Vec::new() };
    if !status.list_problems().iter().any(|problem| problem.is(code::DATA_LOSS)) {
        return Vec::new();
    }
    // With more nodes than copies, even an older snapshot has objects that the restored one lacks.
    let is_partial = status.list_storage_nodes().len() > usize::from(status.lineage.copies());
    let mut nodes = Vec::new();
    for node in &status.nodes {
        let report = node.notices.snapshots;
        let needed = report.unrestored.filter(|id| is_partial || id.at > restored_at);
        if needed.is_some() || !report.is_complete {
            nodes.push((node.id, needed));
        }
    }
    nodes
}

fn describe_snapshot(name: &str, snapshot: Option<SnapshotId>) -> String {
    match snapshot {
        Some(id) => format!(
            "{name} has an unrestored snapshot of the earlier cluster ({}), which may be the only \
             record of some objects.",
            format_name(id)
        ),
        None => format!("{name} may have an unrestored snapshot of the earlier cluster."),
    }
}

/// The warning for a plan that gives up this node. `name` is the node's name in that plan.
pub(crate) fn warn_of_snapshot(status: &Status, node: NodeId, name: &str) -> Option<String> {
    let (_, snapshot) = list_unrestored(status).into_iter().find(|(id, _)| *id == node)?;
    Some(format!("{} Keep its disks.", describe_snapshot(name, snapshot)))
}

/// The warnings for a plan that accepts a loss.
pub(super) fn warn_of_acceptance(status: &Status) -> Vec<String> {
    let describe = |(node, snapshot)| describe_snapshot(&format_id(node), snapshot);
    let mut lines: Vec<String> = list_unrestored(status).into_iter().map(describe).collect();
    if !lines.is_empty() {
        let end = "Once you have accepted every loss, Mews no longer mentions these snapshots.";
        lines.push(end.to_owned());
    }
    lines
}

/// Begins the question and the step of `data-loss` with the snapshots that are to be restored.
pub(super) fn name_snapshots(status: &Status, problem: &Problem, mut remedy: Remedy) -> Remedy {
    if !problem.is(code::DATA_LOSS) {
        return remedy;
    }
    let known: Vec<String> = list_unrestored(status)
        .into_iter()
        .filter_map(|(node, id)| Some(format!("{} ({})", format_id(node), format_name(id?))))
        .collect();
    if known.is_empty() {
        return remedy;
    }
    let precaution = match (status.lineage.copies(), status.list_storage_nodes().len()) {
        (1, 0 | 1) => {
            " With one copy, a restore discards the node's present metadata, including all writes \
             since the loss."
        }
        (1, _) => {
            " First run `mews settings copies 2`, and wait for the copies: with one copy, a restore \
             discards the node's writes since the loss."
        }
        _ => "",
    };
    let advice = format!(
        "These nodes have an unrestored snapshot of the earlier cluster, which may contain missing \
         objects: {}.{precaution} Keep clients away. Then, for one node at a time: wait until \
         `mews node list` shows all nodes as up and none as recovering, and any layout change has \
         ended; stop the daemon; run `mewsd restore --force --from SNAPSHOT`; and start it once \
         with `--adopt-data`.",
        known.join(", ")
    );
    remedy.step = format!("{advice} {}", remedy.step);
    remedy.question = remedy.question.map(|question| format!("{advice} {question}"));
    remedy
}
