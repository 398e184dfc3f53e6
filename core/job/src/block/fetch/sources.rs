//! Chooses the node from which a block is fetched. The uplinks of all its holders add up.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use mews_base::id::{Hash, NodeId, Position};
use mews_cluster::{
    effect::PeerError,
    task::Cx,
    view::{LOCAL_RTT, View},
};
use mews_store::block::Payload;

pub(super) enum FetchError {
    NoPeerReachable,
    /// A node has too much to send already.
    Busy,
    /// Contains the error of each node.
    AllFailed(String),
}

fn describe_failure(node: NodeId, error: &PeerError) -> String {
    format!("{node:?}: {error}")
}

/// The holders of a block that were unreachable, according to the text of [`FetchError::AllFailed`].
pub(super) fn list_unreached(view: &View, block: Hash, reason: &str) -> Vec<NodeId> {
    let mut holders = view.ring.holders(Position::of_block(block));
    holders.retain(|node| reason.contains(&describe_failure(*node, &PeerError::Unreachable)));
    holders
}

/// The loads that are under way, by peer.
pub(super) struct BlockSources(BTreeMap<NodeId, AtomicUsize>);

impl BlockSources {
    pub(super) fn new(view: &View) -> Self {
        Self(view.peers.keys().map(|node| (*node, AtomicUsize::new(0))).collect())
    }

    /// Asks one node after the other. One that finds its own copy damaged or missing repairs it itself. A
    /// block with a `writer` is new.
    pub(super) async fn load_block(
        &self,
        cx: Cx,
        view: &View,
        block: Hash,
        writer: Option<NodeId>,
    ) -> Result<Payload, FetchError> {
        let mut errors = Vec::new();
        for node in self.rank_nodes(view, Position::of_block(block), writer) {
            match self.load_from(cx, view, node, block, writer.is_some()).await {
                Ok(payload) => return Ok(payload),
                Err(error) => errors.push((node, error)),
            }
        }
        if errors.is_empty() {
            return Err(FetchError::AllFailed("no other node stores it".to_owned()));
        }
        if errors.iter().all(|(_, error)| *error == PeerError::Unreachable) {
            return Err(FetchError::NoPeerReachable);
        }
        if errors.iter().any(|(_, error)| *error == PeerError::Busy) {
            return Err(FetchError::Busy);
        }
        let reasons: Vec<_> =
            errors.iter().map(|(node, error)| describe_failure(*node, error)).collect();
        Err(FetchError::AllFailed(reasons.join(", ")))
    }

    /// Holders in the same network come first, because that costs no uplink, and the writer last. Of the others, those
    /// with the fewest loads come first, so a faster line gets more of them. After the known holders, all other nodes
    /// follow. Of two layouts that were applied at the same time, one is forgotten, and with it the holders of the
    /// blocks that were written under it.
    fn rank_nodes(&self, view: &View, position: Position, writer: Option<NodeId>) -> Vec<NodeId> {
        let mut nodes = view.ring.sources(position);
        let holders = view.ring.replicas(position).nodes.len();
        nodes[..holders].sort_by_key(|node| {
            let is_local = view.peers.get(node).is_some_and(|peer| {
                peer.slow_rates.incoming.is_none() && peer.rtt.is_some_and(|rtt| rtt < LOCAL_RTT)
            });
            (!is_local, Some(*node) == writer, self.0.get(node).map(|loads| loads.load(Relaxed)))
        });
        let others = view.peers.iter().filter(|(node, peer)| peer.up && !nodes.contains(node));
        let others: Vec<NodeId> = others.map(|(node, _)| *node).collect();
        nodes.into_iter().chain(others).filter(|node| *node != view.node).collect()
    }

    async fn load_from(
        &self,
        cx: Cx,
        view: &View,
        node: NodeId,
        block: Hash,
        is_new: bool,
    ) -> Result<Payload, PeerError> {
        if view.peers.get(&node).is_some_and(|peer| !peer.up) {
            return Err(PeerError::Unreachable);
        }
        let loads = self.0.get(&node);
        loads.map(|loads| loads.fetch_add(1, Relaxed));
        let loaded =
            if is_new { cx.load_new_block(node, block) } else { cx.load_block(node, block) };
        let loaded = loaded.await;
        loads.map(|loads| loads.fetch_sub(1, Relaxed));
        loaded
    }
}
