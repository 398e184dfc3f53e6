//! Writes of keys, tokens and buckets that may take access away.
//!
//! Nodes without a majority go on serving if they have a read quorum in every partition. So a
//! change is confirmed only once a write quorum of some partition has it too: one of those nodes
//! then has it, and the others compare their rows with that node before they serve.

use mews_base::id::NodeId;
use mews_store::{Batch, Outcome};

use super::{distrust_full_copies, hedged::PendingCalls, prefer_temporary, timer::WriteTimer};
use crate::{
    effect::PeerError,
    task::Cx,
    view::{Replicas, Ring},
};

/// Why a change of access is not confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessChangeError {
    /// No node is known to have it.
    Peer(PeerError),
    /// It stays stored, but these nodes lack it, and may go on with the old rows.
    NotInForce { nodes: Vec<NodeId>, cause: PeerError },
}

/// Applies a batch without guards on every node with a role, and waits for all of them.
///
/// # Errors
/// [`AccessChangeError`] unless a majority and a write quorum of some partition have it.
pub async fn write_access_change(cx: &Cx, batch: Batch) -> Result<(), AccessChangeError> {
    let view = cx.view();
    let members = view.ring.members();
    let mut timer = WriteTimer::for_commit(cx, &view.ring.full_copy_write_sets());
    let mut pending = PendingCalls::new();
    for node in members {
        pending.push(*node, cx.commit(*node, batch.clone()));
    }
    let mut reached = Vec::new();
    let mut failure = None;
    while !pending.is_empty() {
        match timer.wait_for_answer(&mut pending, |node| *node).await {
            (node, Ok(Outcome::Applied(_))) => reached.push(node),
            (_, Ok(Outcome::Refused { guard })) => {
                panic!("guard {guard} of a batch without guards")
            }
            (_, Err(error)) => failure = Some(prefer_temporary(failure.take(), error)),
        }
    }
    let cause = failure.unwrap_or(PeerError::Unreachable);
    if reached.is_empty() {
        return Err(AccessChangeError::Peer(cause));
    }
    if !reached.contains(&view.node) {
        distrust_full_copies(cx).await;
    }
    if overlaps_serving_sides(&view.ring, &reached) {
        return Ok(());
    }
    let nodes = members.iter().copied().filter(|node| !reached.contains(node)).collect();
    Err(AccessChangeError::NotInForce { nodes, cause })
}

/// Whether every group of nodes that can serve requests includes one of these, whichever layout it
/// reads from.
fn overlaps_serving_sides(ring: &Ring, nodes: &[NodeId]) -> bool {
    let have_quorums = |sets: Vec<Replicas<'_>>| sets.iter().all(|set| set.has_write_quorum(nodes));
    have_quorums(ring.full_copy_write_sets())
        && ring.partitions().any(|(first, _)| have_quorums(ring.write_sets(first)))
}
