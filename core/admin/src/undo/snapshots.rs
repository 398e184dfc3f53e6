//! The snapshots that the nodes offer to an undo: ListSnapshots and RequestSnapshot, and their
//! answers from all nodes.

use std::collections::{BTreeMap, BTreeSet};

use mews_admin_api::{
    api::{HeldSnapshotResp, LocalListSnapshotsResponse, LocalRequestSnapshotResponse},
    call::{self, NodeCall},
};
use mews_base::{date, id::NodeId};
use mews_cluster::task::Cx;
use mews_daemon::snapshots::{format_name, parse_name};
use mews_domain::undo::source::SnapshotSource;
use mews_job::{gc::blocks::trashed, snapshot::offer};
use serde::de::DeserializeOwned;

use super::gaps::TrashSource;
use crate::{error::AdminError, per_node};

pub(crate) async fn list_own_snapshots(cx: &Cx) -> Result<LocalListSnapshotsResponse, AdminError> {
    let (held, is_requested) = offer::list_offered(cx).await?;
    let snapshots = held.into_iter().map(|snapshot| HeldSnapshotResp {
        name: format_name(snapshot.id),
        number: snapshot.number,
        time: date::to_iso8601(snapshot.dated),
        layout_version: snapshot.layout_version,
        has_all_partitions: snapshot.has_all_partitions,
    });
    Ok(LocalListSnapshotsResponse {
        snapshots: snapshots.collect(),
        is_requested,
        data_evicted_until: trashed::read_evicted_until(cx).await?.map(date::to_iso8601),
        metadata_evicted_until: offer::read_removed_until(cx).await?.map(date::to_iso8601),
    })
}

pub(crate) async fn request_own_snapshot(
    cx: &Cx,
) -> Result<LocalRequestSnapshotResponse, AdminError> {
    Ok(LocalRequestSnapshotResponse { number: offer::request(cx).await? })
}

/// The answers of all nodes to ListSnapshots.
pub(super) struct Offers {
    /// Without their rows of the bucket.
    pub snapshots: Vec<SnapshotSource>,
    /// Without the facts that only a listing of the bucket tells. Empty while a node of the cluster
    /// has no trash.
    pub trashes: Vec<TrashSource>,
    /// The nodes that are still making a requested snapshot.
    pub busy: BTreeSet<NodeId>,
    /// The reason for each node that has not answered, by its ID.
    pub missing: BTreeMap<String, String>,
}

/// Also asks nodes without a role: a former holder may have the only snapshot of a partition.
pub(super) async fn list_offers(cx: &Cx) -> Result<Offers, AdminError> {
    let call = NodeCall::ListSnapshots(call::ListSnapshots);
    let (answers, missing) = ask_all::<LocalListSnapshotsResponse>(cx, call).await?;
    let mut offers =
        Offers { snapshots: Vec::new(), trashes: Vec::new(), busy: BTreeSet::new(), missing };
    for (node, answer) in answers {
        let parsed: Option<Vec<_>> =
            answer.snapshots.iter().map(|snapshot| parse_snapshot(node, snapshot)).collect();
        let Some(parsed) = parsed else {
            offers.missing.insert(node.to_string(), "its list of snapshots is invalid".to_owned());
            continue;
        };
        offers.snapshots.extend(parsed);
        offers.trashes.push(parse_trash(node, &answer));
        if answer.is_requested {
            offers.busy.insert(node);
        }
    }
    Ok(offers)
}

fn parse_trash(node: NodeId, answer: &LocalListSnapshotsResponse) -> TrashSource {
    let parse_time = |text: &Option<String>| date::parse_iso8601(text.as_ref()?.as_bytes());
    TrashSource {
        node,
        complete_since: None,
        earlier: Vec::new(),
        releases: Vec::new(),
        rows_evicted_until: parse_time(&answer.metadata_evicted_until),
        blocks_evicted_until: parse_time(&answer.data_evicted_until),
        bucket: None,
    }
}

fn parse_snapshot(node: NodeId, snapshot: &HeldSnapshotResp) -> Option<SnapshotSource> {
    Some(SnapshotSource {
        node,
        id: parse_name(&snapshot.name)?,
        number: snapshot.number,
        dated: date::parse_iso8601(snapshot.time.as_bytes())?,
        layout_version: snapshot.layout_version,
        has_all_partitions: snapshot.has_all_partitions,
        bucket: None,
    })
}

/// Asks all nodes for a daily snapshot, and returns their *baselines* by node ID. A baseline is the
/// node's snapshot counter at the request, so a snapshot with a greater `number` was taken after
/// the request. A node that does not answer, or takes no such snapshots, has no baseline.
pub(super) async fn request_from_all(cx: &Cx) -> Result<BTreeMap<String, u64>, AdminError> {
    let call = NodeCall::RequestSnapshot(call::RequestSnapshot);
    let (answers, _) = ask_all::<LocalRequestSnapshotResponse>(cx, call).await?;
    let baselines =
        answers.into_iter().filter_map(|(node, answer)| Some((node.to_string(), answer.number?)));
    Ok(baselines.collect())
}

/// The answers, and the reasons of the nodes without one.
async fn ask_all<T: DeserializeOwned>(
    cx: &Cx,
    call: NodeCall,
) -> Result<(Vec<(NodeId, T)>, BTreeMap<String, String>), AdminError> {
    let all = Box::pin(per_node::fan_out(cx, call, Some("*"), b"")).await?;
    let mut answers = Vec::new();
    let mut missing = all.error;
    for (id, answer) in all.success {
        match serde_json::from_value(answer) {
            Ok(answer) => answers.extend(NodeId::from_hex(&id).map(|node| (node, answer))),
            Err(error) => drop(missing.insert(id, error.to_string())),
        }
    }
    Ok((answers, missing))
}
