//! Calls about the earlier contents that a lagging site keeps, and their part in a recovery.

use std::{collections::BTreeMap, time::Duration};

use mews_admin_api::api;
use mews_base::{
    date,
    id::{BucketId, NodeId},
    size::BinarySize,
};
use mews_cluster::{
    effect::PeerError,
    node::status::Status,
    placement::layout::Layout,
    problem::code,
    quorum,
    task::{Cx, Reason},
    view::View,
};
use mews_job::keep::{
    self, KeepRequest,
    inventory::{self, KeptObjects},
};
use mews_store::{
    Table,
    table::{self, access::BucketRow, key},
};

use crate::{error::AdminError, row};

pub(super) const OBJECTS_PER_PAGE: usize = 500;

/// How long a recovery waits for the restoration. The layout change waits for the request
/// meanwhile.
const RESTORATION_WAIT: Duration = Duration::from_secs(8);

pub async fn list_objects(
    cx: &Cx,
    request: Option<api::KeptListRequest>,
) -> Result<api::LocalListKeptObjectsResponse, AdminError> {
    let view = cx.view();
    let from = row::parse_after(request.unwrap_or_default().after)?;
    let is_busy = keep::is_working(cx, view.node, view.ring.forced_version()).await?;
    let losses = inventory::count_losses(cx, view.node).await?;
    let mut kept = KeptObjects::new(cx, view.node, from);
    let mut objects = Vec::new();
    let mut next = None;
    let mut names = BTreeMap::new();
    while let Some(object) = kept.next().await? {
        let row_key = &object.newest.row_key;
        let place = key::bucket_of(row_key).zip(key::parse_shard_and_key(Table::Object, row_key));
        let (id, (_, name)) = place.ok_or_else(|| AdminError::internal("a kept key is damaged"))?;
        let bucket = match names.get(&id) {
            Some(bucket) => Option::clone(bucket),
            None => name_bucket(cx, id).await?,
        };
        names.insert(id, bucket.clone());
        objects.push(api::KeptObjectResp {
            bucket_id: id.to_string(),
            bucket,
            key: String::from_utf8_lossy(&name).into_owned(),
            bytes: object.bytes,
            last_modified: date::to_iso8601(object.newest.row.last_modified()).to_string(),
            is_deleted: object.is_deleted,
            is_offered: object.newest.losses < losses,
        });
        if objects.len() == OBJECTS_PER_PAGE {
            next = object.range.1.map(hex::encode);
            break;
        }
    }
    Ok(api::LocalListKeptObjectsResponse { objects, next, is_busy })
}

/// `None` if it is deleted.
async fn name_bucket(cx: &Cx, id: BucketId) -> Result<Option<String>, PeerError> {
    let value = quorum::get_local(cx, vec![(Table::Bucket, id.0.to_vec())]).await?.pop();
    let row: Option<BucketRow> = table::decode_optional(Table::Bucket, value.flatten())?;
    let name = |row: BucketRow| row.global_aliases().next().map_or(id.to_string(), str::to_owned);
    Ok(row.filter(|row| !row.deleted).map(name))
}

pub(super) async fn restore_objects(
    cx: &Cx,
    request: Option<api::KeptRestoreRequest>,
) -> Result<api::Nothing, AdminError> {
    let parse = |id: String| {
        BucketId::from_hex(&id)
            .ok_or_else(|| AdminError::invalid("bucketId: expected a bucket's ID"))
    };
    let bucket = request.unwrap_or_default().bucket_id.map(parse).transpose()?;
    submit_request(cx, KeepRequest::Restore(bucket)).await
}

pub(super) async fn discard_objects(cx: &Cx) -> Result<api::Nothing, AdminError> {
    submit_request(cx, KeepRequest::Discard).await
}

async fn submit_request(cx: &Cx, request: KeepRequest) -> Result<api::Nothing, AdminError> {
    match keep::submit_request(cx, request).await {
        Err(PeerError::Busy) => Err(AdminError::invalid(
            "the node has not finished the last request about its kept objects; see `mews worker \
             info keep`",
        )),
        submitted => Ok(submitted.map(|()| api::Nothing)?),
    }
}

fn list_survivors(view: &View, lost: &[NodeId]) -> Vec<NodeId> {
    let mut nodes = view.ring.list_storage_nodes();
    nodes.retain(|node| !lost.contains(node) && view.is_up(*node));
    nodes
}

/// The lines of a recovery's plan about the objects that it can bring back.
pub async fn describe_kept(
    cx: &Cx,
    lost: &[NodeId],
    name_node: impl Fn(NodeId) -> String,
) -> Vec<String> {
    let mut lines = Vec::new();
    let mut overwritten = 0;
    let mut deleted = 0;
    for node in list_survivors(cx.view(), lost) {
        let name = name_node(node);
        match inventory::count_objects(cx, node).await {
            Ok(kept) if kept.overwritten + kept.deleted == 0 => {}
            Ok(kept) => {
                overwritten += kept.overwritten;
                deleted += kept.deleted;
                lines.push(format!(
                    "{name} has kept the earlier contents of {} overwritten and {} deleted \
                     objects, up to {}.",
                    kept.overwritten,
                    kept.deleted,
                    BinarySize(kept.bytes)
                ));
            }
            Err(_) if !cx.view().ring.find_site(node).may_lag => {}
            Err(error) => lines.push(format!("Cannot ask {name} for earlier contents: {error}.")),
        }
    }
    if overwritten > 0 {
        lines.push(
            "Overwritten objects whose newest contents have not arrived in full get their last \
             complete contents back. If the lost nodes return, their newer contents take over \
             again. This runs in the background; `mews kept list` names the objects that are left."
                .to_owned(),
        );
    }
    if deleted > 0 {
        lines.push(
            "Deleted objects stay deleted. A backup program may need them, if the data that \
             replaced them is lost: `mews kept list` names them, and `mews kept restore` undeletes \
             them after the recovery."
                .to_owned(),
        );
    }
    lines
}

/// Waits a little for the restoration after the loss in layout `version`. So unless many objects
/// are kept, it ends with the command.
pub(super) async fn wait_for_restoration(cx: &Cx, lost: &[NodeId], version: u64) {
    let end = cx.now().mono.after(RESTORATION_WAIT);
    for node in list_survivors(cx.view(), lost) {
        let log =
            |error: &PeerError| log::info!("cannot ask node {node} for its progress: {error}");
        while keep::is_working(cx, node, version).await.inspect_err(log) == Ok(true) {
            if cx.now().mono >= end {
                return;
            }
            cx.sleep(Duration::from_millis(50), Reason("kept objects are being restored")).await;
        }
    }
}

/// The running nodes with objects to restore. These do not move to other nodes.
pub(super) fn list_offering_nodes(status: &Status) -> impl Iterator<Item = NodeId> {
    let offers = status.list_problems().into_iter().filter(|it| it.is(code::RESTORABLE_OBJECTS));
    offers.filter_map(|problem| problem.node).filter(|node| status.is_up(*node))
}

/// Refuses a layout that takes the storage role of such a node.
pub(super) fn check_offers_stay(status: &Status, layout: &Layout) -> Result<(), AdminError> {
    let stores =
        |node: &NodeId| status.lineage.current().is_some_and(|it| it.storage.contains(node));
    match list_offering_nodes(status).find(|node| stores(node) && !layout.storage.contains(node)) {
        None => Ok(()),
        Some(node) => Err(AdminError::invalid(format!(
            "node {node} keeps the last copies of deleted objects, which would go with its role; \
             see `mews kept list`, then run `mews kept restore` or `mews kept discard` first"
        ))),
    }
}
