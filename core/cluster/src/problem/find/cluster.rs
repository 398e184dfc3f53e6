//! Problems of the whole cluster, and of the queried node's jobs.

use std::collections::BTreeSet;

use mews_base::{id::NodeId, size::BinarySize};

use crate::{
    node::{
        copies::Availability,
        status::{ContactStatus, Status},
    },
    problem::{Problem, Subject, code, format_ids},
    view::Consistency,
};

pub(super) fn find_problems(status: &Status, availability: Availability) -> Vec<Problem> {
    let found = [
        find_no_layout(status),
        find_no_quorum(status, availability),
        find_unreachable_blocks(status, availability),
        find_missing_copies(status),
        find_missing_zones(status),
        find_unreplicated_writes(status),
        find_staged_layout(status),
        find_blocked_layout(status),
        find_layout_conflict(status),
        find_weak_consistency(status),
    ];
    found.into_iter().flatten().chain(find_stalled_jobs(status)).collect()
}

fn list_down(status: &Status, nodes: BTreeSet<NodeId>) -> Vec<NodeId> {
    nodes.into_iter().filter(|node| !status.is_up(*node)).collect()
}

fn find_no_layout(status: &Status) -> Option<Problem> {
    if status.lineage.version() > 0 {
        return None;
    }
    let errors: Vec<String> = status.contacts.iter().filter_map(ContactStatus::failure).collect();
    let seen = format!("No layout exists.{}", super::describe_attempts(&errors));
    Some(code::NO_LAYOUT.report(Subject::Cluster, seen))
}

fn find_no_quorum(status: &Status, availability: Availability) -> Option<Problem> {
    let lacking = availability.partitions - availability.with_quorum;
    if lacking == 0 {
        return None;
    }
    let subject = if list_down(status, status.list_storage_nodes()).is_empty() {
        "Too many nodes are catching up"
    } else if status.fork.is_some() {
        "This side of the fork has too few nodes"
    } else {
        "This node reaches too few nodes"
    };
    let seen = format!("{subject} to serve {} % of the data.", availability.to_percent(lacking));
    Some(code::NO_QUORUM.report(Subject::Cluster, seen))
}

fn find_unreachable_blocks(status: &Status, availability: Availability) -> Option<Problem> {
    if availability.lacking_blocks == 0 {
        return None;
    }
    let percent = availability.to_percent(availability.lacking_blocks);
    let mut seen =
        format!("For {percent} % of the data, no reachable node is known to have all blocks.");
    let holders = status.list_storage_nodes().into_iter().chain(status.former_holders());
    let down = list_down(status, holders.collect());
    if !down.is_empty() {
        seen += &format!(" The disks of {} may hold the only copies.", format_ids(&down));
    }
    Some(code::UNREACHABLE_BLOCKS.report(Subject::Cluster, seen))
}

fn find_missing_copies(status: &Status) -> Option<Problem> {
    let copies = status.lineage.copies();
    let wanted = status.lineage.wanted_copies();
    if copies >= wanted {
        return None;
    }
    let storage = status.lineage.current()?.storage.iter();
    let running = storage.filter(|node| status.is_up(**node)).count();
    let seen = if running < copies.into() {
        format!("Only {running} of the {wanted} configured copies can be reached.")
    } else {
        format!("Each object has only {copies} of the {wanted} configured copies.")
    };
    Some(code::MISSING_COPIES.report(Subject::Cluster, seen))
}

fn find_missing_zones(status: &Status) -> Option<Problem> {
    let layout = status.lineage.current()?;
    let gap = layout.find_zone_gap()?;
    let mut sentences = Vec::new();
    if gap.zones < gap.wanted_zones {
        sentences.push(match Vec::from_iter(layout.list_storage_zones())[..] {
            [zone] => format!("All copies are in the zone {zone}."),
            _ if gap.zones == 1 => "Some objects have all their copies in one zone.".to_owned(),
            _ => format!("The copies are in only {} zones.", gap.zones),
        });
        sentences.push(format!("The cluster is configured for {} zones.", gap.wanted_zones));
    }
    if let Some(zone) = &gap.primary_zone {
        sentences.push(format!(
            "The zone {zone} is configured to work alone, but too few nodes remain for that."
        ));
    }
    // After a repair, the same gap comes back by a later loss. That is a new problem.
    let extent =
        format!("{} {:?} {}", gap.zones, gap.primary_zone, status.lineage.last_loss_version());
    Some(code::MISSING_ZONES.report(Subject::Cluster, sentences.join(" ")).acceptable(extent))
}

fn find_unreplicated_writes(status: &Status) -> Option<Problem> {
    let roles = status.lineage.current()?.roles.values();
    let zones: BTreeSet<&str> = roles.map(|role| role.zone.as_str()).collect();
    let describe = |zone: &&str| {
        let bytes = status.count_bytes_only_in(zone);
        let size = BinarySize(bytes);
        (bytes > 0).then(|| format!("Up to {size} of recent writes exist only in zone {zone}."))
    };
    let seen: Vec<String> = zones.iter().filter(|_| zones.len() > 1).filter_map(describe).collect();
    (!seen.is_empty()).then(|| code::WRITES_IN_ONE_ZONE.report(Subject::Cluster, seen.join(" ")))
}

fn find_staged_layout(status: &Status) -> Option<Problem> {
    let staged = Some(status.lineage.staged()).filter(|staged| !staged.is_empty())?;
    let nodes: Vec<NodeId> = staged.roles().map(|(node, _)| node).collect();
    let roles = (!nodes.is_empty()).then(|| format!("roles of {}", format_ids(&nodes)));
    let present = status.lineage.current().map(|layout| layout.parameters.replication);
    let parameters = staged.parameters().as_ref().map(|new| match new.replication {
        copies if Some(copies) == present => "parameters".to_owned(),
        copies => format!("replication factor {copies}"),
    });
    let changes: Vec<String> = roles.into_iter().chain(parameters).collect();
    Some(code::STAGED_LAYOUT.report(
        Subject::Cluster,
        format!("Staged layout changes have no effect yet: {}.", changes.join("; ")),
    ))
}

fn find_blocked_layout(status: &Status) -> Option<Problem> {
    let waiting = status.lineage.waiting_for().into_iter().flat_map(|step| step.nodes);
    let down = list_down(status, waiting.filter(|node| !status.is_locked_out(*node)).collect());
    (!down.is_empty()).then(|| {
        code::BLOCKED_LAYOUT.report(
            Subject::Cluster,
            format!("The layout change is waiting for nodes that are down: {}.", format_ids(&down)),
        )
    })
}

fn find_layout_conflict(status: &Status) -> Option<Problem> {
    let version = status.lineage.conflicts().last()?;
    Some(code::LAYOUT_CONFLICT.report(
        Subject::Cluster,
        format!(
            "Two different layouts were applied as version {version}, and one took precedence."
        ),
    ))
}

fn find_weak_consistency(status: &Status) -> Option<Problem> {
    let seen = match status.consistency {
        Consistency::Consistent => return None,
        Consistency::Degraded => "consistency_mode = \"degraded\": reads may return stale data.",
        Consistency::Dangerous => "consistency_mode = \"dangerous\": recent writes may be lost.",
    };
    Some(code::WEAK_CONSISTENCY.report(Subject::Node, seen).on(status.node))
}

fn find_stalled_jobs(status: &Status) -> impl Iterator<Item = Problem> {
    let problems = status.jobs.iter().filter_map(|job| {
        let name = job.job.name();
        let seen = format!("The job {name} is making no progress: {}.", job.stall?);
        Some(code::JOB_STALLED.report(Subject::Job(name.to_owned()), seen))
    });
    problems.map(|problem| problem.on(status.node))
}
