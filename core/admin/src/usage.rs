//! Storage usage of nodes. Their sum estimates the bytes that a layout change moves.

use mews_admin_api::{
    api,
    call::{self, NodeCall},
};
use mews_base::{id::NodeId, size::BinarySize};
use mews_cluster::{node::status::Status, placement::layout::Layout, task::Cx};
use mews_domain::pager::{Pager, Paging};
use mews_store::{
    Table,
    table::{self, CounterRow, key},
};

use crate::{error::AdminError, per_node};

/// Buckets whose counters are read at a time: some 30 bytes each.
const PAGE_ROWS: usize = 1000;

/// The objects, bytes and uploads of which this node has a replica.
pub(super) async fn get_node_statistics(
    cx: &Cx,
) -> Result<api::LocalGetNodeStatisticsResponse, AdminError> {
    let sum = sum_counters(cx).await?;
    let measured = Box::pin(mews_job::usage::measure(cx)).await;
    let measured =
        measured.inspect_err(|error| log::warn!("cannot explain the used space: {error}"));
    let quarantined = mews_job::gc::blocks::quarantine::read_quarantined_bytes(cx).await?;
    let usage = measured.ok().map(|it| api::SpaceUsage {
        current_objects: sum.bytes.saturating_sub(it.old_versions),
        old_versions: it.old_versions,
        open_uploads: sum.parts,
        held_by_snapshots: it.held_by_snapshots,
        free_soon: it.free_soon,
        quarantined,
        is_estimate: it.is_estimate,
        has_more_deleted: it.has_more_deleted,
    });
    Ok(api::LocalGetNodeStatisticsResponse {
        freeform: format!(
            "{} objects ({}) and {} incomplete uploads on this node.\n",
            sum.objects,
            BinarySize(sum.bytes),
            sum.uploads
        ),
        objects: sum.objects,
        bytes: sum.bytes,
        uploads: sum.uploads,
        usage,
        snapshot_bytes: Some(cx.view().metrics.snapshot_bytes.get()).filter(|bytes| *bytes > 0),
    })
}

async fn sum_counters(cx: &Cx) -> Result<CounterRow, AdminError> {
    let mut sum = CounterRow::default();
    let mut pager =
        Pager::local(cx, Table::Counter, key::ALL).limit(PAGE_ROWS).paging(Paging::UntilEmpty);
    while let Some((_, value)) = pager.next_row().await? {
        let row: CounterRow = table::decode(Table::Counter, &value)
            .map_err(|error| AdminError::internal(error.to_string()))?;
        sum.objects = sum.objects.saturating_add(row.objects);
        sum.bytes = sum.bytes.saturating_add(row.bytes);
        sum.uploads = sum.uploads.saturating_add(row.uploads);
        sum.parts = sum.parts.saturating_add(row.parts);
    }
    Ok(sum)
}

/// Bytes in the cluster, without replication. Extrapolates from the nodes that respond, assuming
/// partitions of equal size. `None` if there is no layout, or none of its nodes responds.
pub(super) async fn estimate_cluster_bytes(
    cx: &Cx,
    status: &Status,
) -> Result<Option<u64>, AdminError> {
    let Some(layout) = status.lineage.current() else { return Ok(None) };
    let answers = ask_storage_nodes(cx, status, layout).await?;
    let counts: Vec<_> = answers.iter().map(|(node, answer)| (*node, answer.bytes)).collect();
    Ok(extrapolate_total(layout, &counts))
}

/// Like [`estimate_cluster_bytes`], by the kind of data.
pub(super) async fn estimate_cluster_usage(
    cx: &Cx,
    status: &Status,
) -> Result<Option<api::SpaceUsage>, AdminError> {
    let Some(layout) = status.lineage.current() else { return Ok(None) };
    let answers = ask_storage_nodes(cx, status, layout).await?.into_iter();
    let nodes: Vec<_> = answers.filter_map(|(node, answer)| Some((node, answer.usage?))).collect();
    let total = |bytes: fn(&api::SpaceUsage) -> u64| {
        let counts: Vec<_> = nodes.iter().map(|(node, usage)| (*node, bytes(usage))).collect();
        extrapolate_total(layout, &counts).unwrap_or(0)
    };
    Ok((!nodes.is_empty()).then(|| api::SpaceUsage {
        current_objects: total(|it| it.current_objects),
        old_versions: total(|it| it.old_versions),
        open_uploads: total(|it| it.open_uploads),
        held_by_snapshots: total(|it| it.held_by_snapshots),
        free_soon: total(|it| it.free_soon),
        quarantined: nodes.iter().map(|it| it.1.quarantined).fold(0, u64::saturating_add),
        is_estimate: nodes.len() < layout.storage.len() || nodes.iter().any(|it| it.1.is_estimate),
        has_more_deleted: nodes.iter().any(|it| it.1.has_more_deleted),
    }))
}

/// The statistics of the storage nodes that respond.
async fn ask_storage_nodes(
    cx: &Cx,
    status: &Status,
    layout: &Layout,
) -> Result<Vec<(NodeId, api::LocalGetNodeStatisticsResponse)>, AdminError> {
    let nodes = Vec::from_iter(layout.storage.iter().copied().filter(|node| status.is_up(*node)));
    let call = NodeCall::GetNodeStatistics(call::GetNodeStatistics);
    let mut answers = Box::pin(per_node::fan_out_to(cx, status, &nodes, call, b"", None)).await?;
    // The other nodes are enough for an estimate.
    for (node, error) in &answers.error {
        log::debug!("cannot get the usage of {node}: {error}");
    }
    let take_answer = |node: NodeId| Some((node, answers.success.remove(&node.to_string())?));
    Ok(nodes.into_iter().filter_map(take_answer).collect())
}

pub(super) fn extrapolate_total(layout: &Layout, counts: &[(NodeId, u64)]) -> Option<u64> {
    let loads = layout.partitions_per_node();
    let mut bytes = 0_u128;
    let mut copies = 0_u128;
    for (node, counted) in counts {
        if let Ok(index) = layout.storage.binary_search(node) {
            bytes += u128::from(*counted);
            copies += u128::from(loads[index]);
        }
    }
    let all = (bytes * layout.partitions() as u128).checked_div(copies)?;
    Some(u64::try_from(all).unwrap_or(u64::MAX))
}
