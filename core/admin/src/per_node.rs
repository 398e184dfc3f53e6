//! Calls about nodes: this one, another one, or all of them.

use std::{collections::BTreeMap, time::Duration};

use mews_admin_api::{
    api::{self, ErrorCode},
    call::{Call, NodeCall, Target},
    outcome::Outcome,
};
use mews_base::id::NodeId;
use mews_cluster::{
    effect::PeerError,
    flow::{BoxFuture, Either, either},
    node::status::Status,
    rpc::AdminCall,
    task::{Cx, Reason},
    view::View,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    block, cluster, disk, encryption,
    error::AdminError,
    history, invitation, join, kept, metrics_series, trace,
    typed_call::{NodeAnswer, ServedCall},
    undo, usage, warning, worker,
};

/// Makes the call on every node that `selector` names: `self` (the default), `*`, or the prefix of
/// one id.
pub(super) async fn fan_out(
    cx: &Cx,
    call: NodeCall,
    selector: Option<&str>,
    body: &[u8],
) -> Result<api::PerNode<Value>, AdminError> {
    let view = cx.view();
    let began = cx.now().wall;
    let status = cluster::read_status(cx).await;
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
                    return Err(AdminError::not_found(ErrorCode::NoSuchNode, message));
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
    let mut answers = fan_out_to(cx, &status, &nodes, call, body, None).await?;
    if let NodeCall::SetWorkerVariable(call) = call
        && selector == Some("*")
        && answers.success.contains_key(&view.node.to_string())
    {
        Box::pin(worker::share_variable(cx, call.parse(body)?, began, &mut answers.error)).await?;
    }
    Ok(answers)
}

/// Makes the call on these nodes. One that has not answered within the `timeout` counts as failed.
pub(super) async fn fan_out_to<T: DeserializeOwned>(
    cx: &Cx,
    status: &Status,
    nodes: &[NodeId],
    call: NodeCall,
    body: &[u8],
    timeout: Option<Duration>,
) -> Result<api::PerNode<T>, AdminError> {
    let view = cx.view();
    let deadline = timeout.map(|timeout| cx.now().mono.after(timeout));
    let parameters =
        std::str::from_utf8(body).map_err(|_| AdminError::invalid("the body is not UTF-8"))?;
    // All nodes are asked concurrently. There are hundreds at most.
    let request = build_call(call.into(), parameters);
    let others = nodes.iter().filter(|node| **node != view.node);
    let others: Vec<_> =
        others.map(|node| (*node, cx.call_admin(*node, request.clone()))).collect();
    let mut success = BTreeMap::new();
    let mut failed = BTreeMap::new();
    if nodes.contains(&view.node) {
        match Box::pin(run_locally(cx, call, body)).await {
            Ok(answer) => {
                let answer = serde_json::from_value(answer.into_value());
                let answer = answer.map_err(|error| AdminError::internal(error.to_string()))?;
                success.insert(view.node.to_string(), answer);
            }
            // If only one node is asked, its error is the request's.
            Err(error) if nodes.len() == 1 => return Err(error),
            Err(error) => {
                let message = error.judge_outcome(cx, call.into()).describe_failure();
                failed.insert(view.node.to_string(), message);
            }
        }
    }
    for (node, reply) in others {
        let reply = match deadline {
            None => reply.await,
            Some(deadline) => {
                let timer = cx.sleep(deadline.since(cx.now().mono), Reason("another node"));
                match either(reply, timer).await {
                    Either::Left(reply) => reply,
                    Either::Right(()) => Err(PeerError::TimedOut),
                }
            }
        };
        let was_up = status.nodes.iter().any(|it| it.id == node && it.up);
        let is_answer_lost = matches!(reply, Err(PeerError::TimedOut | PeerError::Malformed))
            || (was_up && matches!(reply, Err(PeerError::Unreachable)));
        let outcome =
            if is_answer_lost { Outcome::Unknown(call.into()) } else { Outcome::Unchanged };
        match parse_reply(reply) {
            Ok(answer) => drop(success.insert(node.to_string(), answer)),
            Err(reason) => drop(failed.insert(node.to_string(), outcome.explain_failure(&reason))),
        }
    }
    Ok(api::PerNode { success, error: failed })
}

/// The answer of another node, or the text to show in its place. Nodes send each other no error
/// codes.
fn parse_reply<T: DeserializeOwned>(
    reply: Result<Result<String, String>, PeerError>,
) -> Result<T, String> {
    let answer = reply.map_err(|error| error.to_string())??;
    serde_json::from_str(&answer).map_err(|error| error.to_string())
}

/// Answers a peer that forwards a call about this node.
pub fn handle_peer_call<'a>(
    cx: &'a Cx,
    call: &'a AdminCall,
) -> BoxFuture<'a, Result<String, String>> {
    Box::pin(async move {
        let Some(Target::Nodes(known)) = Call::from_name(&call.call).map(Call::target) else {
            return Err(format!("this node runs a release without the call {}", call.call));
        };
        let answer = run_locally(cx, known, call.parameters.as_bytes()).await;
        let answer =
            answer.map_err(|error| error.judge_outcome(cx, known.into()).describe_failure());
        answer.map(|answer| answer.into_value().to_string())
    })
}

/// Makes a call about this node.
pub(super) async fn run_locally(
    cx: &Cx,
    call: NodeCall,
    body: &[u8],
) -> Result<NodeAnswer, AdminError> {
    Ok(match call {
        NodeCall::GetNodeInfo(call) => call.encode_own(get_node_info(cx).await),
        NodeCall::GetNodeHistory(call) => {
            call.encode_own(metrics_series::get_node_history(cx).await?)
        }
        NodeCall::ListNodeHistory(call) => {
            call.encode_own(history::list_own_entries(cx, call.parse(body)?).await?)
        }
        NodeCall::ListNodeRequests(call) => {
            call.encode_own(trace::list_own_requests(cx, call.parse(body)?).await?)
        }
        NodeCall::ListNodeKeyTraffic(call) => call.encode_own(trace::list_own_traffic(cx).await),
        NodeCall::GetNodeStatistics(call) => call.encode_own(usage::get_node_statistics(cx).await?),
        NodeCall::LaunchRepairOperation(call) => {
            call.encode_own(worker::launch_repair(cx, call.parse(body)?).await?)
        }
        NodeCall::ListWorkers(call) => call.encode_own(worker::list(cx, call.parse(body)?).await?),
        NodeCall::GetWorkerInfo(call) => {
            call.encode_own(worker::get_info(cx, call.parse(body)?).await?)
        }
        NodeCall::GetWorkerVariable(call) => {
            call.encode_own(worker::get_variables(cx, call.parse(body)?).await?)
        }
        NodeCall::SetWorkerVariable(call) => {
            call.encode_own(worker::set_variable(cx, call.parse(body)?).await?)
        }
        NodeCall::CreateMetadataSnapshot(call) => call.encode_own(worker::take_snapshot(cx).await?),
        NodeCall::ListSnapshots(call) => call.encode_own(undo::list_own_snapshots(cx).await?),
        NodeCall::RequestSnapshot(call) => call.encode_own(undo::request_own_snapshot(cx).await?),
        NodeCall::ConfirmNodeWarning(call) => {
            call.encode_own(warning::confirm_warning(cx, call.parse(body)?).await?)
        }
        NodeCall::ClearDiskErrors(call) => {
            call.encode_own(disk::clear_errors(cx, call.parse(body)?).await?)
        }
        NodeCall::InitializeDisk(call) => {
            call.encode_own(disk::initialize(cx, call.parse(body)?).await?)
        }
        NodeCall::TestAlertTargets(call) => call.encode_own(crate::alert::send_test(cx).await?),
        NodeCall::ListHeldObjects(call) => {
            call.encode_own(warning::list_held(cx, call.parse(body)?).await?)
        }
        NodeCall::ListObjectsWithOldKey(call) => {
            call.encode_own(encryption::list_objects(cx, call.parse(body)?).await?)
        }
        NodeCall::ListKeptObjects(call) => {
            call.encode_own(kept::list_objects(cx, call.parse(body)?).await?)
        }
        NodeCall::RestoreKeptObjects(call) => {
            call.encode_own(kept::restore_objects(cx, call.parse(body)?).await?)
        }
        NodeCall::DiscardKeptObjects(call) => call.encode_own(kept::discard_objects(cx).await?),
        NodeCall::ListInvitations(call) => call.encode_own(invitation::list(cx).await?),
        NodeCall::RevokeInvitation(call) => {
            call.encode_own(invitation::revoke(cx, call.parse(body)?).await?)
        }
        NodeCall::AssignJoinedNode(call) => {
            call.encode_own(join::assign_role(cx, call.parse(body)?).await?)
        }
        NodeCall::ListBlockErrors(call) => call.encode_own(block::list_errors(cx).await?),
        NodeCall::GetBlockInfo(call) => {
            call.encode_own(block::get_info(cx, call.parse(body)?).await?)
        }
        NodeCall::RetryBlockResync(call) => {
            call.encode_own(block::retry_fetches(cx, call.parse(body)?).await?)
        }
        NodeCall::PreviewPurgeBlocks(call) => {
            call.encode_own(block::preview_purge(cx, call.parse(body)?).await?)
        }
        NodeCall::PurgeBlocks(call) => {
            call.encode_own(block::purge_blocks(cx, call.parse(body)?).await?)
        }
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

async fn get_node_info(cx: &Cx) -> api::LocalGetNodeInfoResponse {
    let status = crate::cluster::read_status(cx).await;
    let node_addresses = status.nodes.into_iter().map(|node| {
        let is_own = node.id == status.node;
        let all = if is_own { node.network.local_addresses } else { Vec::from_iter(node.address) };
        (node.id.to_string(), all)
    });
    let view = cx.view();
    let config = &view.config;
    api::LocalGetNodeInfoResponse {
        node_id: view.node.to_string(),
        garage_version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: config.build.commit.map(str::to_owned),
        garage_features: Vec::new(),
        rust_version: env!("CARGO_PKG_RUST_VERSION").to_owned(),
        db_engine: "redb".to_owned(),
        program: "mews".to_owned(),
        metadata_fsync: config.metadata_fsync,
        allow_public_access: config.allow_public_access,
        region: config.region.clone(),
        node_addresses: node_addresses.collect(),
        s3_api: describe_s3_api(view),
        s3_web: api::NodeEndpoint {
            public_url: None,
            port: config.web_ports.http,
            tls_port: config.web_ports.tls,
            root_domain: config.web.root_domain.clone(),
        },
    }
}

fn build_call(call: Call, parameters: &str) -> AdminCall {
    AdminCall { call: call.name().to_owned(), parameters: parameters.to_owned(), request: None }
}
