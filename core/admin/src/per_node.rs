//! Calls about nodes: this one, another one, or all of them.

use std::collections::BTreeMap;

use mews_admin_api::{api, call::Call};
use mews_base::id::NodeId;
use mews_cluster::{flow::BoxFuture, rpc::AdminCall, task::Cx, view::View};
use serde_json::{Value, json};

use crate::{
    block, cluster, disk, encryption, error::AdminError, history, invitation,
    json_body::parse_body, kept, metrics_history, usage, warning, worker,
};

/// Makes the call on every node that `selector` names: `self` (the default), `*`, or the prefix of one id.
pub(super) async fn fan_out(
    cx: &Cx,
    call: Call,
    selector: Option<&str>,
    body: &[u8],
) -> Result<api::PerNode<Value>, AdminError> {
    let view = cx.view();
    let began = cx.now().wall;
    let status = cluster::read_status(cx).await?;
    let nodes: Vec<NodeId> = match selector.unwrap_or("self") {
        "self" => vec![view.node],
        "*" => status
            .nodes
            .iter()
            .map(|node| node.id)
            .filter(|id| !status.is_locked_out(*id))
            .collect(),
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
    let request = build_call(call, parameters);
    let others = nodes.iter().filter(|node| **node != view.node);
    let others: Vec<_> =
        others.map(|node| (*node, cx.call_admin(*node, request.clone()))).collect();
    let mut success = BTreeMap::new();
    let mut failed = BTreeMap::new();
    if nodes.contains(&view.node) {
        match Box::pin(run_locally(cx, call, body)).await {
            Ok(answer) => drop(success.insert(view.node.to_string(), answer)),
            // If only one node is asked, its error is the request's.
            Err(error) if nodes.len() == 1 => return Err(error),
            Err(error) => drop(failed.insert(view.node.to_string(), error.message)),
        }
    }
    for (node, reply) in others {
        let text = reply.await.unwrap_or_else(|error| Err(error.to_string()));
        match text.and_then(|text| serde_json::from_str(&text).map_err(|error| error.to_string())) {
            Ok(answer) => drop(success.insert(node.to_string(), answer)),
            Err(message) => drop(failed.insert(node.to_string(), message)),
        }
    }
    if call == Call::SetWorkerVariable
        && selector == Some("*")
        && success.contains_key(&view.node.to_string())
    {
        Box::pin(worker::share_variable(cx, parse_body(body)?, began, &mut failed)).await?;
    }
    Ok(api::PerNode { success, error: failed })
}

/// Answers a peer that forwards a call about this node.
pub fn handle_peer_call<'a>(
    cx: &'a Cx,
    call: &'a AdminCall,
) -> BoxFuture<'a, Result<String, String>> {
    Box::pin(async move {
        let Some(known) = Call::from_name(&call.call).filter(|call| call.is_per_node()) else {
            return Err(format!("this node runs a release without the call {}", call.call));
        };
        let answer = run_locally(cx, known, call.parameters.as_bytes()).await;
        answer.map(|answer| answer.to_string()).map_err(|error| error.message)
    })
}

/// Makes a call about this node.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "`dispatch_call` has the calls about the cluster"
)]
pub(super) async fn run_locally(cx: &Cx, call: Call, body: &[u8]) -> Result<Value, AdminError> {
    Ok(match call {
        Call::GetNodeInfo => json!(get_node_info(cx.view())),
        Call::GetNodeHistory => json!(metrics_history::get_node_history(cx).await?),
        Call::ListNodeHistory => json!(history::list_own_entries(cx, body).await?),
        Call::GetNodeStatistics => json!(usage::get_node_statistics(cx).await?),
        Call::LaunchRepairOperation => {
            json!(worker::launch_repair(cx, parse_body(body)?).await?)
        }
        Call::ListWorkers => json!(worker::list(cx, parse_body(body)?).await?),
        Call::GetWorkerInfo => json!(worker::get_info(cx, parse_body(body)?).await?),
        Call::GetWorkerVariable => json!(worker::get_variables(cx, parse_body(body)?).await?),
        Call::SetWorkerVariable => json!(worker::set_variable(cx, parse_body(body)?).await?),
        Call::CreateMetadataSnapshot => json!(worker::take_snapshot(cx).await?),
        Call::ConfirmNodeWarning => {
            json!(warning::confirm_warning(cx, parse_body(body)?).await?)
        }
        Call::ClearDiskErrors => json!(disk::clear_errors(cx, parse_body(body)?).await?),
        Call::TestAlertTargets => json!(crate::alert::send_test(cx).await?),
        Call::ListHeldObjects => json!(warning::list_held(cx, parse_body(body)?).await?),
        Call::ListObjectsWithOldKey => {
            json!(encryption::list_objects(cx, parse_body(body)?).await?)
        }
        Call::ListKeptObjects => json!(kept::list_objects(cx, parse_body(body)?).await?),
        Call::RestoreKeptObjects => {
            json!(kept::restore_objects(cx, parse_body(body)?).await?)
        }
        Call::DiscardKeptObjects => json!(kept::discard_objects(cx).await?),
        Call::ListInvitations => json!(invitation::list(cx).await?),
        Call::RevokeInvitation => json!(invitation::revoke(cx, parse_body(body)?).await?),
        Call::AssignJoinedNode => {
            json!(invitation::assign_role(cx, parse_body(body)?).await?)
        }
        Call::ListBlockErrors => json!(block::list_errors(cx).await?),
        Call::GetBlockInfo => json!(block::get_info(cx, parse_body(body)?).await?),
        Call::RetryBlockResync => json!(block::retry_fetches(cx, parse_body(body)?).await?),
        Call::PreviewPurgeBlocks => json!(block::preview_purge(cx, parse_body(body)?).await?),
        Call::PurgeBlocks => json!(block::purge_blocks(cx, parse_body(body)?).await?),
        _ => return Err(AdminError::internal("this call applies to the whole cluster")),
    })
}

pub(super) fn describe_s3_api(view: &View) -> api::NodeEndpoint {
    let config = &view.config;
    api::NodeEndpoint {
        public_url: Some(config.public_url.clone()),
        port: config.s3_ports.http,
        tls_port: config.s3_ports.tls,
        root_domain: config.root_domain.clone(),
    }
}

fn get_node_info(view: &View) -> api::LocalGetNodeInfoResponse {
    let config = &view.config;
    api::LocalGetNodeInfoResponse {
        node_id: view.node.to_string(),
        garage_version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: config.commit.map(str::to_owned),
        garage_features: Vec::new(),
        rust_version: env!("CARGO_PKG_RUST_VERSION").to_owned(),
        db_engine: "redb".to_owned(),
        program: "mews".to_owned(),
        metadata_fsync: Some(config.metadata_fsync),
        allow_public_access: Some(config.allow_public_access),
        region: config.region.clone(),
        s3_api: describe_s3_api(view),
        s3_web: api::NodeEndpoint {
            public_url: None,
            port: config.web_ports.http,
            tls_port: config.web_ports.tls,
            root_domain: config.web.root_domain.clone(),
        },
    }
}

pub(super) fn build_call(call: Call, parameters: &str) -> AdminCall {
    AdminCall { call: call.name().to_owned(), parameters: parameters.to_owned(), request: None }
}
