//! Storage usage of nodes. Their sum estimates the bytes that a layout change moves.

use mews_admin_api::{api, call::Call};
use mews_base::id::NodeId;
use mews_cluster::{
    node::status::Status,
    placement::{explain::BinarySize, layout::Layout},
    task::Cx,
    view::View,
};
use mews_domain::pager::{Pager, Paging};
use mews_store::{
    Table,
    table::{self, CounterRow, key},
};
use serde_json::Value;

use crate::{error::AdminError, per_node};

/// Buckets whose counters are read at a time: some 30 bytes each.
const PAGE_ROWS: usize = 1000;

/// The objects, bytes and uploads of which this node has a replica.
pub(super) async fn get_node_statistics(
    cx: Cx,
    view: &View,
) -> Result<api::LocalGetNodeStatisticsResponse, AdminError> {
    let sum = sum_counters(cx, view).await?;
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
    })
}

async fn sum_counters(cx: Cx, view: &View) -> Result<CounterRow, AdminError> {
    let mut sum = CounterRow::default();
    let mut pager = Pager::local(cx, view, Table::Counter, key::ALL)
        .limit(PAGE_ROWS)
        .paging(Paging::UntilEmpty);
    while let Some((_, value)) = pager.next_row().await? {
        let row: CounterRow = table::decode(Table::Counter, &value)
            .map_err(|error| AdminError::internal(error.to_string()))?;
        sum.objects = sum.objects.saturating_add(row.objects);
        sum.bytes = sum.bytes.saturating_add(row.bytes);
        sum.uploads = sum.uploads.saturating_add(row.uploads);
    }
    Ok(sum)
}

/// Bytes in the cluster, without replication. Extrapolates from the nodes that respond, assuming partitions of equal
/// size. `None` if there is no layout, or none of its nodes responds.
pub(super) async fn estimate_cluster_bytes(
    cx: Cx,
    view: &View,
    status: &Status,
) -> Result<Option<u64>, AdminError> {
    let Some(layout) = status.history.current() else { return Ok(None) };
    let call = per_node::build_call(Call::GetNodeStatistics, "");
    let others = layout.storage.iter().filter(|node| **node != view.node && status.is_up(**node));
    let asked: Vec<_> = others.map(|node| (*node, cx.call_admin(*node, call.clone()))).collect();
    let mut counts = Vec::new();
    if layout.storage.contains(&view.node) {
        counts.push((view.node, sum_counters(cx, view).await?.bytes));
    }
    for (node, asked) in asked {
        let text = asked.await.unwrap_or_else(|error| Err(error.to_string()));
        match text.and_then(|text| parse_stored_bytes(&text)) {
            Ok(bytes) => counts.push((node, bytes)),
            // The other nodes are enough for an estimate.
            Err(error) => log::debug!("cannot get the usage of {node}: {error}"),
        }
    }
    Ok(extrapolate_total(layout, &counts))
}

fn parse_stored_bytes(text: &str) -> Result<u64, String> {
    let answer: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    answer["bytes"].as_u64().ok_or_else(|| format!("no bytes in {text}"))
}

pub(super) fn extrapolate_total(layout: &Layout, counts: &[(NodeId, u64)]) -> Option<u64> {
    let loads = layout.partitions_per_node();
    let (mut bytes, mut copies) = (0_u128, 0_u128);
    for (node, counted) in counts {
        if let Ok(index) = layout.storage.binary_search(node) {
            bytes += u128::from(*counted);
            copies += u128::from(loads[index]);
        }
    }
    let all = (bytes * layout.partitions() as u128).checked_div(copies)?;
    Some(u64::try_from(all).unwrap_or(u64::MAX))
}
