//! The nodes from which a block is fetched, and what their failures mean.

use mews_base::id::{Hash, NodeId, Position};
use mews_cluster::{effect::PeerError, node::loads::Lane, quorum, task::Cx};
use mews_store::block::Payload;
use mews_wire::limits::QUEUE_WAIT_MAX;

pub(super) enum FetchError {
    NoPeerReachable,
    /// A node has too much to send already.
    Busy,
    /// The error of each other node.
    AllFailed(Vec<(NodeId, PeerError)>),
}

/// Loads a block of about `bytes` bytes. A source that finds its own copy damaged or missing
/// repairs it itself.
///
/// After the known holders, all other nodes are asked. Of two layouts that were applied at the same
/// time, one is forgotten, and with it the holders of the blocks that were written under it.
pub(super) async fn load_block(
    cx: &Cx,
    (block, bytes): (Hash, u32),
) -> Result<Payload, FetchError> {
    let view = cx.view();
    let known = view.ring.sources(Position::of_block(block));
    let others = view.peers.keys().filter(|node| view.is_up(**node) && !known.contains(node));
    let nodes = known.iter().chain(others).copied().filter(|node| *node != view.node);
    let (up, down): (Vec<_>, Vec<_>) =
        nodes.partition(|node| view.peers.get(node).is_none_or(|peer| peer.up));
    let mut errors: Vec<_> = down.into_iter().map(|node| (node, PeerError::Unreachable)).collect();
    let patience = cx.now().mono.after(QUEUE_WAIT_MAX);
    let on_failure = |node, error| {
        // Only a holder that keeps sending takes so long: it yields to other traffic.
        let is_yielding = error == PeerError::TimedOut && cx.now().mono >= patience;
        errors.push((node, if is_yielding { PeerError::Busy } else { error }));
    };
    // No wait brings such a source back.
    let is_gone =
        |node: &NodeId| !view.peers.contains_key(node) && !view.ring.members().contains(node);
    let wanted = (block, bytes, Lane::Background);
    if let Some(payload) = quorum::load_from_sources(cx, wanted, up, on_failure).await {
        Ok(payload)
    } else if errors.iter().all(|(node, _)| is_gone(node)) {
        Err(FetchError::AllFailed(errors))
    } else if errors.iter().all(|(_, error)| *error == PeerError::Unreachable) {
        Err(FetchError::NoPeerReachable)
    } else if errors.iter().any(|(_, error)| *error == PeerError::Busy) {
        Err(FetchError::Busy)
    } else {
        Err(FetchError::AllFailed(errors))
    }
}
