//! The health of the cluster: what can be read and written, and whether all copies are known to exist.

use std::collections::BTreeSet;

use super::{
    advice::{self, Outage},
    api,
    node_names::NodeNames,
};
use crate::{
    id::NodeId,
    node::{
        gossip::Space,
        status::{NodeStatus, Status},
    },
    problem::{Severity, code},
    view::Consistency,
};

/// Whether the status claims that every object has all its copies, and can be read at every node.
pub fn is_healthy(status: &Status, mode: Consistency) -> bool {
    compute_health(status, mode).status.0 == "healthy"
}

impl api::GetClusterHealthResponse {
    /// Whether everything can be read, and written where disks have space.
    pub fn is_available(&self) -> bool {
        self.partitions > 0 && self.partitions_quorum == self.partitions
    }

    /// Whether everything can be written.
    pub fn is_writable(&self) -> bool {
        self.partitions > 0 && self.partitions_writable == self.partitions
    }
}

/// Without the `message`.
pub(super) fn compute_health(status: &Status, mode: Consistency) -> api::GetClusterHealthResponse {
    let history = &status.history;
    let mut storage: Vec<NodeId> =
        history.active().flat_map(|layout| history.storage(layout)).collect();
    storage.sort_unstable();
    storage.dedup();
    let reachable: Vec<NodeId> =
        storage.iter().copied().filter(|node| status.is_up(*node)).collect();
    let is_up = |node: &NodeId| reachable.binary_search(node).is_ok();
    // A recovering node accepts writes, while others answer reads for it.
    let recovering = status.nodes.iter().filter(|node| node.recovering).map(|node| node.id);
    let recovering: Vec<NodeId> = recovering.collect();
    let is_complete = |node: &NodeId| is_up(node) && !recovering.contains(node);
    let up = || status.nodes.iter().filter(|node| node.up);
    let full: Vec<NodeId> = up().filter(|node| is_full(node)).map(|node| node.id).collect();
    let partitions = history.current().map_or(0, |layout| layout.partitions());
    let (mut with_quorum, mut writable, mut fully_replicated) = (0, 0, 0);
    for partition in 0..partitions {
        let (mut has_quorum, mut has_room, mut has_all) = (true, true, true);
        for layout in history.active() {
            let nodes = history.replicas(layout, partition);
            if nodes.is_empty() {
                // All nodes are lost for good, and the replicas of the next layout have taken over.
                continue;
            }
            let up = nodes.iter().filter(|node| is_up(node)).count();
            let complete = nodes.iter().filter(|node| is_complete(node)).count();
            let needed = mode.quorums(nodes.len(), layout.replicas(partition).len());
            has_quorum &= up >= needed.write && complete >= needed.read;
            let stores = |node: &&NodeId| is_up(node) && !full.contains(node);
            has_room &= nodes.iter().filter(stores).count() >= needed.write;
            has_all &= complete == nodes.len();
        }
        with_quorum += usize::from(has_quorum);
        writable += usize::from(has_quorum && has_room);
        fully_replicated += usize::from(has_all);
    }
    let copying = status.copy_progress();
    let full = full.iter().filter(|node| is_up(node)).count();
    let unwritable = up().map(|node| node.condition.unwritable).sum();
    let failed_requests = up().map(|node| node.condition.failed).sum();
    let cannot_read = |node: &&NodeStatus| {
        let lacks_key =
            history.role(node.id).is_some() && !status.list_missing_keys(node).is_empty();
        lacks_key
            || node.damaged_rows > 0
            || node.problems.iter().any(|problem| problem.is(code::UNREADABLE_OBJECTS))
    };
    let unreadable = up().filter(cannot_read).count();
    let has_problems = |node: &&NodeStatus| cannot_read(node) || node.needs_operator();
    let with_problems = up().filter(has_problems).count();
    // Until a node has counted its blocks under a later layout, it does not know what it lacks.
    let has_moved = storage.len() > 1 && history.version() > 1;
    let is_lagging = |node: &&NodeStatus| {
        node.notices.may_lack_writes || (has_moved && copying.unknown.contains(&node.id))
    };
    let lagging = up().filter(is_lagging).count();
    let summary = if partitions == 0 || with_quorum < partitions {
        "unavailable"
    } else if reachable.len() < storage.len()
        || fully_replicated < partitions
        || copying.blocks > 0
        || full > 0
        || unwritable > 0
        || failed_requests > 0
        || with_problems > 0
        || status.list_problems().iter().any(|problem| {
            problem.severity >= Severity::Error && problem.node.is_none_or(|id| status.is_up(id))
        })
        || lagging > 0
    {
        "degraded"
    } else {
        "healthy"
    };
    let lag = status.nodes.iter().map(|node| status.count_lag_bytes(node));
    api::GetClusterHealthResponse {
        status: api::HealthStatus(summary.to_owned()),
        message: String::new(),
        known_nodes: status.nodes.len(),
        connected_nodes: up().count(),
        storage_nodes: storage.len(),
        storage_nodes_up: reachable.len(),
        storage_nodes_ok: reachable.len(),
        storage_nodes_full: full,
        unwritable_directories: unwritable,
        failed_requests,
        nodes_with_problems: with_problems,
        nodes_with_unreadable_data: unreadable,
        nodes_catching_up: lagging,
        partitions,
        partitions_quorum: with_quorum,
        partitions_writable: writable,
        partitions_all_ok: fully_replicated,
        blocks_missing: copying.blocks,
        blocks_failed: copying.failed,
        bytes_missing: lag.fold(0, u64::saturating_add),
    }
}

/// Whether the disk for data or metadata is full.
pub(super) fn is_full(node: &NodeStatus) -> bool {
    [node.disk, node.condition.metadata].into_iter().flatten().any(Space::is_full)
}

pub(super) fn get_health(status: &Status, mode: Consistency) -> api::GetClusterHealthResponse {
    let mut health = compute_health(status, mode);
    health.message = advice::describe_health(&health, &find_outage(status)).text;
    health
}

fn find_outage(status: &Status) -> Outage {
    let (history, names) = (&status.history, NodeNames::from_status(status));
    let storage: BTreeSet<NodeId> =
        history.active().flat_map(|layout| history.storage(layout)).collect();
    let layout = history.current().filter(|_| history.active().count() == 1);
    let copies = layout.map(|layout| layout.parameters.replication);
    let mut outage = Outage { copies, ..Outage::default() };
    for id in storage {
        let (name, node) = (names.get(&id.to_string()), status.nodes.iter().find(|it| it.id == id));
        if !status.is_up(id) {
            let seen = node.and_then(|node| node.last_seen);
            outage
                .down
                .push((name, seen.map(|seen| status.now.wall.0.saturating_sub(seen.0) / 1000)));
        } else if node.is_some_and(|node| node.recovering) {
            outage.recovering.push(name);
        }
    }
    outage
}

/// For load balancers: whether requests can be served, and a line that explains it.
pub(super) fn health_line(status: &Status, mode: Consistency) -> (bool, String) {
    let health = compute_health(status, mode);
    let text = format!(
        "Mews is {}: {} of {} partitions have a quorum, {} of {} storage nodes are up, {} are full, {} directories are not writable, {} blocks lack a replica, {} recent requests failed.\n",
        health.status.0,
        health.partitions_quorum,
        health.partitions,
        health.storage_nodes_up,
        health.storage_nodes,
        health.storage_nodes_full,
        health.unwritable_directories,
        health.blocks_missing,
        health.failed_requests,
    );
    (health.is_available(), text)
}
