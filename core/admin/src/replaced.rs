//! Keeps a node that was replaced some layouts ago from reappearing as "down".
//!
//! The lineage forgets that a node is gone together with the node's last layout. The list of peers
//! keeps that node for an hour, in which further replacements can retire that layout.

use mews_cluster::node::status::{NodeStatus, Status};

/// Moves such nodes to `gone_nodes`.
pub(super) fn hide_replaced_nodes(status: &mut Status) {
    let lineage = &status.lineage;
    if lineage.active().chain(lineage.retired()).any(|layout| layout.version == 1) {
        // No layout is forgotten yet.
        return;
    }
    let replaced = status.nodes.iter().filter(|node| is_replaced(status, node));
    let replaced = Vec::from_iter(replaced.map(|node| node.id));
    status.gone_nodes.extend(status.nodes.extract_if(.., |node| replaced.contains(&node.id)));
}

/// Whether a node is off, the cluster needs nothing from it, and a node with a role has its name.
fn is_replaced(status: &Status, node: &NodeStatus) -> bool {
    let lineage = &status.lineage;
    let is_off = !node.up && !status.is_kept_apart(node);
    if !is_off || node.hostname.is_none() {
        return false;
    }
    let is_unused = lineage.find_last_role(node.id).is_none()
        && !lineage.staged().has_change_for(node.id)
        && node.unconfirmed_rows == 0;
    let is_successor =
        |other: &NodeStatus| other.hostname == node.hostname && lineage.role(other.id).is_some();
    is_unused && status.nodes.iter().any(is_successor)
}
