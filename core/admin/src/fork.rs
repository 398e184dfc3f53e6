//! `ContinueClusterLayout`: ends a fork. One side continues, and the others hand over their writes.

use mews_admin_api::{
    api::{self, ContinueRequest},
    node_names::NodeNames,
};
use mews_base::id::NodeId;
use mews_cluster::{
    node::{control, status::Status},
    placement::lineage::{Fork, Resolution},
    problem::format_ids,
    task::Cx,
};

use crate::{
    cluster::{self, parse_node_id},
    error::AdminError,
    keyring::wait_until,
};

const NO_FORK_MESSAGE: &str = "this node sees no fork. If `mews status` shows nodes of the other \
     side as down, start them first";

pub(super) async fn continue_layout(
    cx: &Cx,
    request: ContinueRequest,
) -> Result<api::ContinueClusterLayoutResponse, AdminError> {
    let node = parse_node_id(&request.node)?;
    let status = cluster::read_status(cx).await;
    let (fork, resolution) = resolve_fork(&status, node)?;
    let version = resolution.lineage.version();
    if request.version.is_some_and(|wanted| wanted != version) {
        return Err(AdminError::invalid(format!(
            "a layout has changed, and the next version is {version}; run `mews layout continue` \
             again"
        )));
    }
    let answer = api::ContinueClusterLayoutResponse {
        message: describe_resolution(&status, fork, &resolution),
        version,
        continuing_nodes: resolution.lineage.members().iter().map(ToString::to_string).collect(),
        yielding_nodes: resolution.yielding.iter().map(ToString::to_string).collect(),
        applied: request.version.is_some(),
    };
    if answer.applied {
        cx.ask(control::EndFork(resolution)).await?;
        cluster::wait_for_save(cx).await?;
    }
    Ok(answer)
}

/// Also waits until the sides have joined. Before that, the yielding nodes count as gone, so the
/// status would have no problem for their hand-over.
pub(super) async fn continue_and_wait(cx: &Cx, request: ContinueRequest) -> Result<(), AdminError> {
    let fork = cluster::read_status(cx).await.fork;
    let sides = fork.iter().flat_map(|fork| &fork.sides);
    let nodes: Vec<NodeId> = sides.flat_map(|side| side.nodes.iter().copied()).collect();
    continue_layout(cx, request).await?;
    // The choice is made, even if a node has stopped meanwhile.
    wait_until(cx, |status, _| nodes.iter().all(|node| status.is_up(*node))).await?;
    Ok(())
}

fn resolve_fork(status: &Status, node: NodeId) -> Result<(&Fork, Resolution), AdminError> {
    let fork = status.fork.as_ref().ok_or_else(|| AdminError::invalid(NO_FORK_MESSAGE))?;
    let resolution = fork.resolve(node).map_err(|error| AdminError::invalid(error.to_string()))?;
    Ok((fork, resolution))
}

/// The plan of a remedy with which the side of `node` continues, and its version.
pub(super) fn plan_continuation(
    status: &Status,
    node: NodeId,
) -> Result<(Vec<String>, u64), AdminError> {
    let (fork, Resolution { lineage, yielding }) = resolve_fork(status, node)?;
    let mut down = lineage.members();
    down.retain(|node| fork.sides.iter().all(|side| !side.nodes.contains(node)));
    let mut lines = vec![
        format!("These nodes go on: {}.", format_ids(&Vec::from_iter(lineage.members()))),
        format!(
            "These stop serving clients, and hand over their writes: {}. Until that is done, those \
             writes are not readable.",
            format_ids(&Vec::from_iter(yielding))
        ),
        "If both groups have written the same key, the later write wins. `mews fix` then lists the \
         writes of the other group that have lost."
            .to_owned(),
    ];
    if !down.is_empty() {
        let down = format_ids(&Vec::from_iter(down));
        lines
            .push(format!("That group also needs {down}. Requests may fail until these are back."));
    }
    Ok((lines, lineage.version()))
}

/// Describes what happens to each side.
fn describe_resolution(status: &Status, fork: &Fork, resolution: &Resolution) -> Vec<String> {
    let Resolution { lineage, yielding } = resolution;
    let names = NodeNames::from_status(status);
    let join = |nodes: Vec<&NodeId>| {
        nodes.iter().map(|node| names.get(&node.to_string())).collect::<Vec<_>>().join(", ")
    };
    let members = lineage.members();
    let copies = lineage.current().map_or(0, |layout| layout.parameters.replication);
    let mut lines = vec![
        format!(
            "Nodes that continue: {}. Layout version {} has a replication factor of {copies}.",
            join(members.iter().collect()),
            lineage.version()
        ),
        format!(
            "Nodes that lose their roles: {}. They stop serving clients, and hand over their \
             writes. Until that is done, these writes are not readable.",
            join(yielding.iter().collect())
        ),
        "If both sides have written the same key, the later write wins. Objects older than a day \
         that only one side has may need your decision; `mews status` shows them."
            .to_owned(),
        "The nodes without a role erase nothing.".to_owned(),
    ];
    let is_down = |node: &&NodeId| fork.sides.iter().all(|side| !side.nodes.contains(node));
    let down: Vec<&NodeId> = members.iter().filter(is_down).collect();
    if !down.is_empty() {
        lines.push(format!(
            "Down on the side that continues: {}. Requests may fail until these are back.",
            join(down)
        ));
    }
    lines
}
