//! `GetClusterStatistics`: how much new data fits, and what uses the space.

use mews_admin_api::{api, node_names::NodeNames};
use mews_base::{id::NodeId, size::BinarySize};
use mews_cluster::{
    node::{
        gossip::Space,
        status::{NodeStatus, Status},
    },
    placement::explain::LayoutPlan,
    problem::code,
    task::Cx,
};
use mews_store::block::disk;

use crate::{cluster, error::AdminError, usage};

/// Assumes about 1 KiB of rows for a block of 1 MiB. Small objects need more.
const DATA_PER_METADATA_BYTE: u64 = 1024;

/// A value of [`api::SpaceLimit::resource`].
const METADATA: &str = "metadata";

pub(super) async fn get_statistics(
    cx: &Cx,
    shows_usage: bool,
) -> Result<api::GetClusterStatisticsResponse, AdminError> {
    let status = cluster::read_status(cx).await;
    let mut answer = describe_free_space(&status);
    if shows_usage {
        answer.usage = usage::estimate_cluster_usage(cx, &status).await?;
        let unknown = || "Used space: no storage node reports it\n".to_owned();
        answer.freeform += &answer.usage.as_ref().map_or_else(unknown, format_usage);
    }
    Ok(answer)
}

/// Each node gets a fixed share of all new data, so the first one that fills up is the limit.
pub(super) fn describe_free_space(status: &Status) -> api::GetClusterStatisticsResponse {
    let names = NodeNames::from_status(status);
    let mut all = Space::default();
    let mut limits = Vec::new();
    let mut unknown = Vec::new();
    let layout = status.lineage.current();
    let partitions = layout.map_or(0, |layout| layout.partitions() as u64);
    let loads = layout.iter().flat_map(|it| it.storage.iter().zip(it.partitions_per_node()));
    for (id, load) in loads.filter(|(_, load)| *load > 0) {
        let name = names.get(&id.to_string());
        let node = status.nodes.iter().find(|node| node.id == *id);
        let Some((node, data)) = node.and_then(|node| Some((node, node.find_data_room()?))) else {
            unknown.push(name);
            continue;
        };
        all.available = all.available.saturating_add(data.available);
        all.total = all.total.saturating_add(data.total);
        let (bytes, limit) = find_limit(node, data, &name);
        limits.push((bytes.saturating_mul(partitions) / load, limit));
    }
    let (fits, limited_by) = limits.into_iter().min_by_key(|(bytes, _)| *bytes).unzip();
    let data_avail = fits.unwrap_or(0);
    let usable_capacity = layout.map_or(0, |layout| layout.partition_size() * partitions);
    let mut freeform = format!(
        "Usable capacity of the layout: {}\n\
         Free disk space: {} of {}, enough for {} of new data with all copies\n",
        BinarySize(usable_capacity),
        BinarySize(all.available),
        BinarySize(all.total),
        BinarySize(data_avail)
    );
    freeform.extend(limited_by.as_ref().map(|limit| format!("Limited by {}\n", limit.text)));
    if data_avail > 0 && limited_by.as_ref().is_some_and(|limit| limit.resource == METADATA) {
        freeform += "Far less fits in small objects, which are stored on that disk\n";
    }
    if !unknown.is_empty() {
        freeform += &format!("Less may fit: the free space of {} is unknown\n", unknown.join(", "));
    }
    api::GetClusterStatisticsResponse {
        freeform,
        data_avail,
        usable_capacity,
        limited_by,
        usage: None,
    }
}

/// The new data that fits once a plan's copies are made. `reusing` has its copies on its disks
/// already. `None` if the stored bytes or the free space of a node are unknown.
pub(crate) fn estimate_room(
    status: &Status,
    plan: &LayoutPlan,
    reusing: Option<NodeId>,
) -> Option<u64> {
    let mut limits = Vec::new();
    for planned in plan.nodes.iter().filter(|node| node.partitions() > 0) {
        let node = status.find_node(planned.node)?;
        let (free, _) = find_limit(node, node.find_data_room()?, "");
        let fetched = if reusing == Some(planned.node) { 0 } else { planned.gained };
        let free = free.saturating_add(plan.estimate_bytes(planned.lost)?);
        let free = free.saturating_sub(plan.estimate_bytes(fetched)?);
        limits.push(free.saturating_mul(plan.partitions) / planned.partitions());
    }
    limits.into_iter().min()
}

/// The bytes of blocks that a node can still take, and the resource that runs out then.
fn find_limit(node: &NodeStatus, data: Space, name: &str) -> (u64, api::SpaceLimit) {
    let usable = |Space { total, available }| disk::Space { total, available }.usable_bytes(None);
    let by_rows = |Space { total, available }| {
        disk::Space { total, available }.metadata_room().saturating_mul(DATA_PER_METADATA_BYTE)
    };
    let (bytes, kind, space) = match node.condition.metadata {
        Some(metadata) if by_rows(metadata) < usable(data) => {
            (by_rows(metadata), METADATA, metadata)
        }
        Some(_) | None => (usable(data), "data", data),
    };
    let (resource, text) = match space.available {
        0 if node.problems.iter().any(|problem| problem.is(code::NO_INODES)) => {
            ("inodes", format!("the inodes of {name}"))
        }
        0 if node.condition.unwritable > 0 => {
            ("unwritable", format!("an unwritable {kind} disk of {name}"))
        }
        free => (kind, format!("the {kind} disk of {name}, with {} free", BinarySize(free))),
    };
    (bytes, api::SpaceLimit { node: node.id.to_string(), resource: resource.to_owned(), text })
}

fn format_usage(usage: &api::SpaceUsage) -> String {
    let free_soon = match usage.free_soon {
        0 => String::new(),
        bytes => format!("  deleted data, free in some minutes: {}\n", usage.format_deleted(bytes)),
    };
    let advice = match usage.quarantined {
        0 => "",
        _ => "; after a week, `mews repair block-refs --node '*'` frees them",
    };
    format!(
        "Used by one copy, before compression{}:\n  current objects: {}\n  old versions: {}\n  \
         open uploads: {}\n  deleted data, kept for the undo: {}\n{free_soon}\
         Quarantined files that no object claims, on all disks: {}{advice}\n",
        if usage.is_estimate { " (estimate)" } else { "" },
        BinarySize(usage.current_objects),
        BinarySize(usage.old_versions),
        BinarySize(usage.open_uploads),
        usage.format_deleted(usage.held_by_snapshots),
        BinarySize(usage.quarantined)
    )
}
