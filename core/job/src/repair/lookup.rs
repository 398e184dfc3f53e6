//! Looks up the rows for a page of a repair, with one read for each node.

use std::collections::BTreeMap;

use mews_base::{id::NodeId, sort};
use mews_cluster::{effect::PeerError, quorum, task::Cx, view::View};
use mews_store::{Read, Stored, Table};

use crate::{pacing::run_concurrently, rows::is_database_failure};

const CONCURRENT_NODES: usize = 16;

/// The rows that show that one item needs no repair, and the nodes that must all have them.
pub(super) struct Lookup<const N: usize> {
    pub(super) nodes: Vec<NodeId>,
    pub(super) keys: [(Table, Vec<u8>); N],
}

/// This node first, and absent nodes last.
pub(super) fn order_by_reach(view: &View, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    sort::by_key(&mut nodes, |node| (*node != view.node, !view.is_up(*node)));
    nodes
}

/// For each lookup, whether `is_sound` holds for the rows of all its nodes.
///
/// False proves nothing, because a node may have failed. The caller then examines that item by
/// itself.
pub(super) async fn confirm_items<const N: usize>(
    cx: &Cx,
    lookups: &[Lookup<N>],
    is_sound: fn(&[Option<Stored>]) -> bool,
) -> Result<Vec<bool>, PeerError> {
    let mut items_by_node: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (item, lookup) in lookups.iter().enumerate() {
        for node in &lookup.nodes {
            items_by_node.entry(*node).or_default().push(item);
        }
    }
    let mut reads = Vec::new();
    for (node, items) in &items_by_node {
        let keys = items.iter().flat_map(|item| lookups[*item].keys.clone());
        reads.push(read_values(cx, *node, keys.collect()));
    }
    let answers = run_concurrently(CONCURRENT_NODES, reads).await?;
    let mut confirmed = Vec::from_iter(lookups.iter().map(|lookup| !lookup.nodes.is_empty()));
    for (items, values) in items_by_node.values().zip(answers) {
        let mut rows = values.as_chunks::<N>().0.iter();
        for item in items {
            confirmed[*item] &= rows.next().is_some_and(|rows| is_sound(rows));
        }
    }
    Ok(confirmed)
}

/// Empty if the node fails.
async fn read_values(
    cx: &Cx,
    node: NodeId,
    keys: Vec<(Table, Vec<u8>)>,
) -> Result<Vec<Option<Stored>>, PeerError> {
    match quorum::read_holder(cx, node, Read::Get(keys)).await {
        Ok(answer) => Ok(answer.into_values()),
        Err(error) if node == cx.view().node && is_database_failure(&error) => Err(error),
        Err(error) => {
            log::debug!("checking a page row by row, because node {node} has failed: {error}");
            Ok(Vec::new())
        }
    }
}
