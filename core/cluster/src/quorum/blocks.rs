//! Blocks: stored on a write quorum of their position.

use std::time::Duration;

use mews_base::{
    id::{Hash, NodeId, Position},
    time::Reason,
};
use mews_store::{
    Batch, Guard, Op, Outcome, Table,
    block::{Payload, chore::BlockChore},
    table::{key, queue::QueueItem},
};

use super::{
    get_local,
    hedged::{PendingCalls, max_rtt, order_for_read},
    slow_lines,
    timer::WriteTimer,
    write::{write, write_or_give_up, write_rtt, write_to_sets},
};
use crate::{
    effect::PeerError,
    task::{Cx, Wait},
    view::{Replicas, View},
};

/// After this time, a check of files is hedged.
const SLOW_CHECK_TIME: Duration = Duration::from_millis(500);

/// Stores a block on a write quorum of its position, together with the rows of `then`, which must
/// belong to the same replica set (see [`have_same_replicas`](super::have_same_replicas)). Outcome
/// and errors as in [`write`](super::write()).
pub async fn store_block(cx: &Cx, block: Payload, then: Batch) -> Result<Outcome, PeerError> {
    let hash = block.hash();
    let position = Position::of_block(hash);
    let sets = cx.view().ring.write_sets(position);
    let timer = &mut WriteTimer::for_block(cx, &sets);
    let slow = slow_lines::list_slow_holders(cx, &block);
    let outcome = if slow.is_empty() {
        let call = |node| cx.store_block(node, block.clone(), then.clone());
        write_to_sets(timer, &sets, &[], call).await?
    } else {
        let spare = slow.into_iter().map(|(node, _)| node).collect();
        Box::pin(slow_lines::store_on_quorum(cx, timer, block.clone(), then.clone(), spare)).await?
    };
    drop(block);
    let is_own_node = |set: &Replicas<'_>| set.nodes == [cx.view().node];
    if matches!(outcome, Outcome::Refused { .. }) && sets.iter().all(is_own_node) {
        Box::pin(release_refused_block(cx, hash)).await;
    }
    if matches!(outcome, Outcome::Applied(_)) && timer.has_expired_ack() {
        // A replica that has lost the rows meanwhile gets them again, and then fetches the block.
        return Box::pin(write(cx, position, then)).await;
    }
    Ok(outcome)
}

/// Frees the file of a block whose rows this node has just refused, unless the block had a file or
/// a count before. Not for a commit that has failed or timed out, because that may still be
/// applied.
pub async fn release_refused_block(cx: &Cx, block: Hash) {
    let released = async {
        for block in cx.run_chore(BlockChore::TakeFresh(block)).await?.into_files() {
            cx.commit(cx.view().node, Batch::release_block(cx.now().wall, block)).await?;
        }
        Ok::<(), PeerError>(())
    };
    if let Err(error) = released.await {
        log::warn!(
            "cannot free block {block} of a refused write, left to the orphans job: {error}"
        );
    }
}

/// The round-trip time of [`store_block`].
pub fn store_rtt(view: &View, hash: Hash) -> Duration {
    write_rtt(view, Position::of_block(hash))
}

/// The round-trip time of [`load_block`](super::load_block): to the nearest source.
pub fn load_rtt(view: &View, hash: Hash) -> Duration {
    let sources = order_for_read(view, &view.ring.sources(Position::of_block(hash)));
    max_rtt(view, sources.into_iter().take(1))
}

/// [`write()`](super::write()) of references to blocks that are already stored. Also returns the
/// `blocks` that must be stored again before the write may be acknowledged: fewer than a write
/// quorum have both the references and the block's file.
///
/// The replicas check the files while they commit, so this takes no longer than the write. A
/// replica without a file queues the block to be fetched.
pub async fn write_references(
    cx: &Cx,
    position: Position,
    batch: Batch,
    blocks: &[Hash],
) -> Result<(Outcome, Vec<Hash>), PeerError> {
    let view = cx.view();
    let sets = view.ring.write_sets(position);
    let holders = view.ring.holders(position);
    let checks = holders.into_iter().map(|node| (node, cx.has_blocks(node, blocks.to_vec())));
    let checks: Vec<(NodeId, Wait<_>)> = checks.collect();
    let mut applied = Vec::new();
    let call = |node| cx.commit(node, batch.clone());
    // If one replica lacks a block and another is late, storing the block again is faster than
    // waiting.
    let late: Vec<NodeId> = view.late_nodes.iter().copied().collect();
    let timer = &mut WriteTimer::for_commit(cx, &sets);
    let outcome = write_or_give_up(timer, &sets, &[], call, |_| true, &late, &mut applied).await?;
    if let Outcome::Refused { .. } = outcome {
        return Ok((outcome, Vec::new()));
    }
    // For each block, the replicas with both its references and its file.
    let mut complete: Vec<Vec<NodeId>> = vec![Vec::new(); blocks.len()];
    let has_applied = |node: &NodeId| applied.iter().any(|(each, _)| each == node);
    let mut pending = PendingCalls::new();
    for (node, check) in checks {
        // A replica whose data disk hangs commits, but never checks. One that has committed later
        // then takes its place.
        let is_spare = !has_applied(&node);
        let call = &call;
        pending.push(
            node,
            Box::pin(async move {
                if is_spare {
                    cx.sleep(SLOW_CHECK_TIME, Reason("a replica checks its files")).await;
                    if let Outcome::Refused { .. } = call(node).await? {
                        return Err(PeerError::Missing);
                    }
                }
                check.await
            }),
        );
    }
    let is_short = |nodes: &[NodeId]| !sets.iter().all(|set| set.has_write_quorum(nodes));
    let mut checked = Vec::new();
    while pending.keys().any(has_applied) && is_short(&checked) {
        let (node, held) = match pending.next().await {
            (node, Ok(held)) => (node, held),
            (node, Err(_)) if !has_applied(&node) => continue,
            (node, Err(error)) => {
                log::warn!("cannot get the list of blocks from node {node}: {error}");
                (node, Vec::new())
            }
        };
        checked.push(node);
        let mut missing = Vec::new();
        for (at, block) in blocks.iter().enumerate() {
            match held.get(at) {
                Some(true) => complete[at].push(node),
                Some(false) | None => missing.push(*block),
            }
        }
        if !missing.is_empty() {
            let due = cx.now().wall;
            let fetch = |block| Op::Enqueue { due, job: QueueItem::Fetch { block } };
            let fetches = missing.into_iter().map(fetch).collect();
            cx.commit(node, Batch::new(due, fetches)).detach();
        }
    }
    let short = blocks.iter().zip(&complete).filter(|(_, nodes)| is_short(nodes));
    Ok((outcome, short.map(|(block, _)| *block).collect()))
}

/// Queues the check of a block whose file the own node could not read. If the block is needed, it
/// is then fetched from another node. Call this when the own node's
/// [`PeerEffect::LoadBlock`](crate::effect::PeerEffect::LoadBlock) failed with
/// [`PeerError::Missing`], [`PeerError::Corrupt`] or [`PeerError::Disk`]. Does nothing while the
/// block is queued or waits for a retry.
pub async fn queue_block_repair(cx: &Cx, block: Hash) {
    let rows = [Table::Fetch, Table::BlockError].map(|table| (table, key::block_count(block)));
    let queued = get_local(cx, rows.to_vec()).await;
    if queued.is_ok_and(|rows| rows.iter().all(Option::is_none)) {
        let due = cx.now().wall;
        let batch = Batch::new(due, vec![Op::Enqueue { due, job: QueueItem::Fetch { block } }]);
        // The disk may hang. If the commit fails, the next read or the scrub queues the block.
        cx.commit(cx.view().node, batch.with_guard(Guard::Held { block })).detach();
    }
}
