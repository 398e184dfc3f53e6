//! The answers for load balancers and for the health checks of containers.
//!
//! A node that fails them gets no requests, and so none of the deletions that cure a full disk.
//! Uploads stop just above the reserve of a disk. So these answers count a disk as full only once
//! nothing but its reserve is left.

use mews_cluster::{
    node::{
        gossip::Space,
        status::{NodeStatus, Status},
    },
    problem::code,
    view::{AccessRows, View},
};
use mews_store::block::status::{DiskState, DiskStatus};

use super::compute_health;

fn overlook_full_disks(
    status: &Status,
    is_overlooked: impl Fn(&NodeStatus, &DiskStatus) -> bool,
) -> Status {
    let mut lenient = status.clone();
    for (node, reported) in lenient.nodes.iter_mut().zip(&status.nodes) {
        for disk in &mut node.disks {
            if disk.state == DiskState::Full && is_overlooked(reported, disk) {
                disk.state = DiskState::Ok;
            }
        }
    }
    lenient
}

/// Whether all data has a write quorum of nodes with more free space than their reserves.
pub(super) fn has_space_above_reserve(status: &Status) -> bool {
    let availability = overlook_full_disks(status, |_, _| true).assess();
    availability.writable == availability.partitions
}

/// The answer of `/health`. After a start, the peers count as up a moment before this node may ask
/// them about access keys, and it refuses all requests meanwhile.
pub(crate) fn answer_probe(view: &View, status: &Status) -> (bool, String) {
    let (is_available, line) = health_line(status);
    if is_available && view.access_rows == AccessRows::Unavailable {
        let line = "Mews is unavailable: this node cannot check access keys with a majority yet.\n";
        return (false, line.to_owned());
    }
    (is_available, line)
}

/// For load balancers: whether the cluster can serve requests, and a line that explains it.
pub(crate) fn health_line(status: &Status) -> (bool, String) {
    let status = overlook_full_disks(status, |node, disk| {
        let space = Space { total: disk.total, available: disk.available };
        !space.is_full() && !node.problems.iter().any(|it| it.is(code::NO_INODES))
    });
    let health = compute_health(&status);
    let storage = status.list_storage_nodes();
    let running = status.nodes.iter().filter(|node| node.up && storage.contains(&node.id));
    let full = running.filter(|node| node.has_used_up_space(false) || node.has_used_up_space(true));
    let text = format!(
        "Mews is {}: {} of {} partitions have a quorum, {} of {} storage nodes are up, {} are \
         full, {} directories are not writable, {} blocks lack a replica, {} recent requests \
         failed.\n",
        health.status,
        health.partitions_quorum,
        health.partitions,
        health.storage_nodes_up,
        health.storage_nodes,
        full.count(),
        health.unwritable_directories,
        health.blocks_missing,
        health.failed_requests,
    );
    (health.is_available(), text)
}
