//! The health of the cluster: what can be read and written, and whether all copies are known to
//! exist.

mod message;
mod neighbours;
mod probe;

use mews_admin_api::api;
use mews_base::id::NodeId;
use mews_cluster::{
    node::{
        copies::Availability,
        status::{
            NodeStatus, Status,
            survival::{Survival, WeakPoints},
        },
    },
    problem::{DataState, Problem, Severity, code},
    view::Consistency,
};

pub(super) use probe::answer_probe;
#[cfg(test)]
pub(super) use probe::health_line;

/// Whether the status claims that every object has all its copies, and can be read at every node.
pub fn is_healthy(status: &Status, mode: Consistency) -> bool {
    compute_health(&Status { consistency: mode, ..status.clone() }).status
        == api::HealthStatus::Healthy
}

/// Whether all data has its quorum, and a write quorum of usable disks. Single objects may still be
/// unreadable.
pub(super) fn is_serving(status: &Status) -> bool {
    let Availability { partitions, with_quorum, .. } = status.assess();
    partitions > 0 && with_quorum == partitions && probe::has_space_above_reserve(status)
}

/// Without `message`, `survival` and `is_serving`.
pub(super) fn compute_health(status: &Status) -> api::GetClusterHealthResponse {
    judge_health(status, status.assess(), &status.list_problems())
}

fn judge_health(
    status: &Status,
    availability: Availability,
    problems: &[Problem],
) -> api::GetClusterHealthResponse {
    let storage = status.list_storage_nodes();
    let copying = status.copy_progress();
    let up = || status.nodes.iter().filter(|node| node.up);
    let storage_up = || up().filter(|node| storage.contains(&node.id));
    // Other replicas answer in place of a damaged database, if there are any.
    let has_one_copy = status.parameters.replication == 1;
    let is_unreadable = |it: &Problem| {
        it.kind().is_some_and(|code| code.data == DataState::Unreadable)
            || (has_one_copy && it.is(code::DATABASE_DAMAGED))
    };
    let cannot_read = |node: &&NodeStatus| {
        problems.iter().any(|it| it.node == Some(node.id) && is_unreadable(it))
    };
    // Until a node has counted its blocks under a later layout, it does not know what it lacks.
    let has_moved = storage.len() > 1 && status.lineage.version() > 1;
    let is_lagging = |node: &&NodeStatus| {
        node.notices.may_lack_writes || (has_moved && copying.unknown.contains(&node.id))
    };
    let lagging = up().filter(is_lagging).count();
    // Catching up is no problem, but it leaves the copies unproven.
    let is_proven = lagging == 0 && availability.fully_reached == availability.partitions;
    let summary = if problems.iter().any(|it| it.is_any(&[code::NO_LAYOUT, code::NO_QUORUM])) {
        api::HealthStatus::Unavailable
    } else if !is_proven || problems.iter().any(|problem| problem.severity >= Severity::Error) {
        api::HealthStatus::Degraded
    } else {
        api::HealthStatus::Healthy
    };
    let lag = status.nodes.iter().map(|node| status.count_lag_bytes(node));
    api::GetClusterHealthResponse {
        status: summary,
        message: String::new(),
        known_nodes: status.nodes.len(),
        connected_nodes: up().count(),
        storage_nodes: storage.len(),
        storage_nodes_up: storage_up().count(),
        storage_nodes_ok: storage_up().count(),
        storage_nodes_full: storage_up()
            .filter(|it| it.has_full_data_disks() || it.has_full_metadata_disk())
            .count(),
        unwritable_directories: up().map(|node| node.condition.unwritable).sum(),
        failed_requests: up().map(|node| node.condition.failed).sum(),
        nodes_with_problems: up().filter(|it| cannot_read(it) || it.needs_operator()).count(),
        nodes_with_unreadable_data: up().filter(cannot_read).count(),
        nodes_catching_up: lagging,
        partitions: availability.partitions,
        partitions_quorum: availability.with_quorum,
        partitions_writable: availability.writable,
        partitions_all_ok: availability.fully_reached,
        partitions_lacking_blocks: availability.lacking_blocks,
        blocks_missing: copying.blocks,
        blocks_failed: copying.failed,
        bytes_missing: lag.fold(0, u64::saturating_add),
        survival: None,
        is_serving: None,
    }
}

pub(super) fn get_health(status: &Status) -> api::GetClusterHealthResponse {
    let availability = status.assess();
    let mut problems = status.list_all_problems();
    let has_problems = problems.iter().any(|problem| !problem.is_external());
    problems.retain(|problem| !status.is_accepted(problem));
    let mut health = judge_health(status, availability, &problems);
    let mut survival = None;
    if health.status == api::HealthStatus::Healthy {
        survival = Some(status.assess_survival());
    }
    health.survival = survival.as_ref().map(|it| describe_survival(status, it, has_problems));
    health.is_serving = Some(is_serving(status));
    let findings = message::Findings {
        status,
        availability,
        problems: &problems,
        health: &health,
        survival: survival.as_ref(),
    };
    let message = findings.describe();
    api::GetClusterHealthResponse { message, ..health }
}

fn describe_survival(
    status: &Status,
    survival: &Survival,
    has_problems: bool,
) -> api::SurvivalResp {
    let format_nodes = |nodes: &[NodeId]| nodes.iter().map(ToString::to_string).collect();
    let describe = |points: &WeakPoints| api::WeakPointsResp {
        nodes: format_nodes(&points.nodes),
        zones: points.zones.clone(),
    };
    let survives_each = survival.needed_for_objects.is_empty() && survival.cut_off_nodes.is_empty();
    api::SurvivalResp {
        is_safe: survives_each && !has_problems,
        zones: status.lineage.current().map_or(0, |layout| layout.count_zones_of_copies()),
        cut_off_nodes: format_nodes(&survival.cut_off_nodes),
        needed_for_objects: describe(&survival.needed_for_objects),
        needed_for_buckets: describe(&survival.needed_for_buckets),
    }
}
