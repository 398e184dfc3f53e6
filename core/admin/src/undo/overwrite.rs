//! Makes sure that each object that an undo replaces can come back in turn.
//!
//! Unless versioning keeps it, the nodes first take a snapshot. The undo then replaces only
//! versions that such a snapshot has, and that are from before one time. A second undo since that
//! time reverses the first.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_admin_api::{
    api::{ErrorCode, Refusal},
    node_names::NodeNames,
};
use mews_base::{id::NodeId, time::Timestamp};
use mews_cluster::task::{Cx, Reason};
use mews_domain::undo::{rule::KeyRecord, source::SnapshotSource};
use mews_store::table::{
    access::BucketRow,
    object::{ObjectRow, VersionSlot},
};

use super::{coverage::list_needed_nodes, cursor::Cursor, page::PAGE_TIME, snapshots};
use crate::{cluster, error::AdminError};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the cursor of the next page. It has its time once the undo may replace objects.
pub(super) async fn prepare(
    cx: &Cx,
    bucket: &BucketRow,
    mut cursor: Cursor,
) -> Result<Cursor, AdminError> {
    if !keeps_replaced_versions(bucket) {
        let baselines = match cursor.baselines.take() {
            Some(baselines) => baselines,
            None => snapshots::request_from_all(cx).await?,
        };
        let are_complete = wait_for_snapshots(cx, &baselines).await?;
        cursor.baselines = Some(baselines);
        if !are_complete {
            return Ok(cursor);
        }
    }
    Ok(Cursor { overwrites_before: Some(cx.now().wall), ..cursor })
}

/// Behind a load balancer, a page may reach a node with a slower clock. The reversal would take its
/// writes for earlier ones.
pub(super) fn check_clock(cursor: &Cursor, now: Timestamp) -> Result<(), AdminError> {
    if cursor.overwrites_before.is_some_and(|time| now < time) {
        let message = "this node's clock is behind that of the node that started the undo; retry, \
                       or repeat the undo on a single node";
        return Err(AdminError::unavailable(message));
    }
    Ok(())
}

fn keeps_replaced_versions(bucket: &BucketRow) -> bool {
    bucket.new_version_slot() == Some(VersionSlot::Id)
}

fn is_requested(snapshot: &SnapshotSource, baselines: &BTreeMap<String, u64>) -> bool {
    baselines.get(&snapshot.node.to_string()).is_some_and(|baseline| snapshot.number > *baseline)
}

/// Returns false if the nodes need longer than a page may take.
async fn wait_for_snapshots(
    cx: &Cx,
    baselines: &BTreeMap<String, u64>,
) -> Result<bool, AdminError> {
    let deadline = cx.now().mono.after(PAGE_TIME);
    loop {
        let offers = snapshots::list_offers(cx).await?;
        let requested =
            offers.snapshots.iter().filter(|snapshot| is_requested(snapshot, baselines));
        let done: Vec<NodeId> = requested.map(|snapshot| snapshot.node).collect();
        let needed = list_needed_nodes(&cx.view().ring, &done);
        if needed.is_empty() {
            return Ok(true);
        }
        let is_at_work = |node: &NodeId| baselines.contains_key(&node.to_string());
        if !needed.intersection(&offers.busy).any(is_at_work) {
            return Err(describe_failure(cx, &needed).await);
        }
        if cx.now().mono >= deadline {
            return Ok(false);
        }
        cx.sleep(POLL_INTERVAL, Reason("the snapshots before an overwrite")).await;
    }
}

async fn describe_failure(cx: &Cx, nodes: &BTreeSet<NodeId>) -> AdminError {
    let names = NodeNames::from_status(&cluster::read_status(cx).await);
    let nodes: Vec<String> = nodes.iter().map(|node| names.get(&node.to_string())).collect();
    let message = format!(
        "nothing was overwritten because the current objects could not be saved in a snapshot on \
         {}. Free up space there, run `mews worker set --node '*' metadata-daily-snapshot on`, or \
         choose another bucket with --to. If the accident is less than two days old, `mews \
         settings undo 2d` frees space by removing older snapshots",
        nodes.join(", ")
    );
    AdminError::conflict(ErrorCode::InvalidBucketState, message)
        .with_refusal(Refusal::SnapshotFailed)
}

/// Whether a second undo could bring the present row back, after a write under this row of the
/// bucket.
pub(super) fn is_reversible(
    cursor: &Cursor,
    snapshots: &[SnapshotSource],
    bucket: &BucketRow,
    record: &KeyRecord,
    present: &ObjectRow,
) -> bool {
    if cursor.overwrites_before.is_none_or(|time| present.last_modified() >= time) {
        return false;
    }
    if keeps_replaced_versions(bucket) {
        return true;
    }
    let Some(baselines) = &cursor.baselines else { return false };
    record
        .list_snapshots_with(present.version)
        .any(|index| is_requested(&snapshots[index], baselines))
}
