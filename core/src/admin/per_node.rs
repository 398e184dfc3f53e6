//! Calls about nodes: this one, another one, or all of them.

use serde_json::{Map, Value, json};

use super::{
    block, call::Call, cluster, encryption, error::AdminError, history, json_body::parse_body,
    usage, warning, worker,
};
use crate::{id::NodeId, rpc::AdminCall, task::Cx, view::View};

/// Makes the call on every node that `selector` names: `self` (the default), `*`, or the prefix of one id. Answers
/// `{success: {node: answer}, error: {node: message}}`.
pub(super) async fn fan_out(
    cx: Cx,
    view: &View,
    call: Call,
    selector: Option<&str>,
    body: &[u8],
) -> Result<Value, AdminError> {
    let status = cluster::read_status(cx).await?;
    let nodes: Vec<NodeId> = match selector.unwrap_or("self") {
        "self" => vec![view.node],
        "*" => status.nodes.iter().map(|node| node.id).collect(),
        prefix => {
            let matching = |node: &NodeId| node.to_string().starts_with(prefix);
            let found = status.nodes.iter().map(|node| node.id).filter(matching);
            let found: Vec<NodeId> = found.collect();
            match found.len() {
                0 => {
                    let message = format!("no node has the ID prefix `{prefix}`");
                    return Err(AdminError::not_found("NoSuchNode", message));
                }
                1 => found,
                n => {
                    return Err(AdminError::invalid(format!(
                        "the ID prefix `{prefix}` is ambiguous: {n} nodes match"
                    )));
                }
            }
        }
    };
    let parameters =
        std::str::from_utf8(body).map_err(|_| AdminError::invalid("the body is not UTF-8"))?;
    // All nodes are asked concurrently. There are hundreds at most.
    let others: Vec<_> = nodes
        .iter()
        .filter(|node| **node != view.node)
        .map(|node| {
            let call = call.name().to_owned();
            (
                *node,
                cx.call_admin(
                    *node,
                    AdminCall { call, parameters: parameters.to_owned(), request: None },
                ),
            )
        })
        .collect();
    let (mut success, mut failed) = (Map::new(), Map::new());
    if nodes.contains(&view.node) {
        match Box::pin(run_locally(cx, view, call, body)).await {
            Ok(answer) => success.insert(view.node.to_string(), answer),
            // If only one node is asked, its error is the request's.
            Err(error) if nodes.len() == 1 => return Err(error),
            Err(error) => failed.insert(view.node.to_string(), json!(error.message)),
        };
    }
    for (node, reply) in others {
        let answer = match reply.await {
            Ok(Ok(text)) => serde_json::from_str(&text).map_err(|error| error.to_string()),
            Ok(Err(message)) => Err(message),
            Err(error) => Err(error.to_string()),
        };
        match answer {
            Ok(answer) => success.insert(node.to_string(), answer),
            Err(message) => failed.insert(node.to_string(), json!(message)),
        };
    }
    Ok(json!({ "success": success, "error": failed }))
}

/// Answers a peer that forwards a call about this node.
pub async fn handle_peer_call(cx: Cx, view: &View, call: &AdminCall) -> Result<String, String> {
    let Some(known) = Call::from_name(&call.call).filter(|call| call.is_per_node()) else {
        return Err(format!("this node runs a release without the call {}", call.call));
    };
    let answer = run_locally(cx, view, known, call.parameters.as_bytes()).await;
    answer.map(|answer| answer.to_string()).map_err(|error| error.message)
}

/// Makes a call about this node.
pub(super) async fn run_locally(
    cx: Cx,
    view: &View,
    call: Call,
    body: &[u8],
) -> Result<Value, AdminError> {
    match call {
        Call::GetNodeInfo => Ok(json!({
            "nodeId": view.node.to_string(),
            "garageVersion": env!("CARGO_PKG_VERSION"),
            "commit": view.config.commit,
            "garageFeatures": [],
            "rustVersion": env!("CARGO_PKG_RUST_VERSION"),
            "dbEngine": "redb",
            "program": "mews",
            "metadataFsync": view.config.metadata_fsync,
            "region": view.config.region,
            "s3Api": {
                "publicUrl": view.config.public_url,
                "port": view.config.s3_ports.http,
                "tlsPort": view.config.s3_ports.tls,
                "rootDomain": view.config.root_domain,
            },
            "s3Web": {
                "port": view.config.web_ports.http,
                "tlsPort": view.config.web_ports.tls,
                "rootDomain": view.config.web.root_domain,
            },
        })),
        Call::GetNodeHistory => history::get_node_history(cx).await,
        Call::GetNodeStatistics => usage::get_node_statistics(cx, view).await,
        Call::LaunchRepairOperation => worker::launch_repair(cx, view, parse_body(body)?).await,
        Call::ListWorkers => worker::list(cx, view, parse_body(body)?).await,
        Call::GetWorkerInfo => worker::get_info(cx, view, parse_body(body)?).await,
        Call::GetWorkerVariable => worker::get_variables(cx, view, parse_body(body)?).await,
        Call::SetWorkerVariable => worker::set_variable(cx, view, parse_body(body)?).await,
        Call::CreateMetadataSnapshot => worker::take_snapshot(cx, view).await,
        Call::ConfirmNodeWarning => warning::confirm_warning(cx, view, parse_body(body)?).await,
        Call::ListObjectsWithOldKey => encryption::list_objects(cx, view, parse_body(body)?).await,
        Call::ListBlockErrors => block::list_errors(cx, view).await,
        Call::GetBlockInfo => block::get_info(cx, view, parse_body(body)?).await,
        Call::RetryBlockResync => block::retry_fetches(cx, view, parse_body(body)?).await,
        Call::PurgeBlocks => block::purge_blocks(cx, view, parse_body(body)?).await,
        Call::GetClusterStatus
        | Call::GetClusterHealth
        | Call::GetClusterStatistics
        | Call::ConnectClusterNodes
        | Call::GetClusterLayout
        | Call::UpdateClusterLayout
        | Call::PreviewClusterLayoutChanges
        | Call::ApplyClusterLayout
        | Call::RevertClusterLayout
        | Call::GetClusterLayoutHistory
        | Call::ClusterLayoutSkipDeadNodes
        | Call::RecoverClusterLayout
        | Call::DrainNode
        | Call::ReplaceNode
        | Call::ForgetNode
        | Call::ListAdminTokens
        | Call::GetAdminTokenInfo
        | Call::GetCurrentAdminTokenInfo
        | Call::CreateAdminToken
        | Call::UpdateAdminToken
        | Call::DeleteAdminToken
        | Call::ListKeys
        | Call::ListKeysInfo
        | Call::GetKeyInfo
        | Call::CreateKey
        | Call::ImportKey
        | Call::UpdateKey
        | Call::DeleteKey
        | Call::ListBuckets
        | Call::ListBucketsInfo
        | Call::GetBucketInfo
        | Call::CreateBucket
        | Call::UpdateBucket
        | Call::DeleteBucket
        | Call::CleanupIncompleteUploads
        | Call::AllowBucketKey
        | Call::DenyBucketKey
        | Call::AddBucketAlias
        | Call::RemoveBucketAlias
        | Call::InspectObject
        | Call::CreateObjectTicket
        | Call::CreateShareLink => {
            Err(AdminError::internal("this call applies to the whole cluster"))
        }
    }
}
