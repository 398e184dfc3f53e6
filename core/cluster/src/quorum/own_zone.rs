//! A write that needs another zone reaches its own zone last.
//!
//! If a zone's line fails during a write, only the replicas in that zone would get the row. The
//! other zones go on without them, and when they return, their row would replace later conditional
//! writes. So these replicas are *held*: they get the row only once they would complete the quorum.
//! That is safe, because to the protocols it looks like a slow message.

use mews_base::id::NodeId;
use mews_store::{Applied, Batch, Outcome};

use super::{timer::WriteTimer, write::QuorumWrite};
use crate::{
    effect::PeerError,
    flow::{Either, either},
    node::control,
    task::{Cx, Reason},
    view::{Replicas, View, collect_distinct},
};

/// The `connected` replicas in this node's zone, unless they are a write quorum by themselves.
pub(super) fn list_held_replicas(
    view: &View,
    sets: &[Replicas<'_>],
    mut connected: Vec<NodeId>,
) -> Vec<NodeId> {
    connected.retain(|node| view.ring.have_same_zone(*node, view.node));
    if sets.iter().all(|set| set.has_write_quorum(&connected)) { Vec::new() } else { connected }
}

/// [`write_until_decided`](super::write::write_until_decided), but the `held` replicas get the
/// batch only once they and those that have applied it are a write quorum of each set.
pub(super) async fn write_own_zone_last(
    cx: &Cx,
    sets: &[Replicas<'_>],
    held: &[NodeId],
    batch: &Batch,
    is_decided: impl Fn(&[(NodeId, Applied)]) -> bool,
    answers: &mut Vec<(NodeId, Applied)>,
) -> Result<Outcome, PeerError> {
    let timer = &mut WriteTimer::for_commit(cx, sets);
    let mut write = QuorumWrite::new(sets, answers);
    let others =
        collect_distinct(sets.iter().flat_map(|set| set.nodes).filter(|it| !held.contains(it)));
    for node in &others {
        write.pending.push(*node, cx.commit(*node, batch.clone()));
    }
    // This loop never waits without a pending call. The held replicas have not failed, so after the
    // last answer of the others, either they would complete the quorums or the write is lost.
    while !write.would_be_reached_with(held) {
        if write.is_lost() {
            let may_be_stored = write.rejections < others.len();
            return give_up(cx, write, if may_be_stored { held } else { &[] }).await;
        }
        write.take_answer(timer).await;
    }
    let commit_time = held.iter().map(|node| cx.view().estimate_commit_time(*node)).max();
    let late_at = cx.now().mono.after(commit_time.unwrap_or_default());
    // The release does not extend the time limit of the write, because the earlier acknowledgements
    // must still be valid when the quorum is complete.
    timer.limit_all_calls();
    for node in held {
        write.pending.push(*node, cx.commit(*node, batch.clone()));
    }
    if !write.wait_for_decision(timer, is_decided, &[]).await {
        return give_up(cx, write, held).await;
    }
    // Wait briefly for the held replicas, because reads and quotas ask the nearest replica first,
    // and the next read would have to repair it. Wait also for one that the view calls late,
    // because a single checkpoint marks a node as late for seconds. Only a disk that is reported as
    // hung is not worth the wait.
    let is_awaited = |node: &NodeId| held.contains(node) && !cx.view().hung_nodes.contains(node);
    while write.pending.keys().any(is_awaited) {
        let late = cx.sleep(late_at.since(cx.now().mono), Reason("a write to the own zone"));
        if let Either::Right(()) = either(write.take_answer(timer), late).await {
            break;
        }
    }
    Ok(write.into_success())
}

/// Fails the write, and reports the `held` replicas that lack it, so that they fetch it soon. The
/// host reports only calls that have failed, and these replicas may never have been called. They
/// would then differ from the others until their regular sync.
async fn give_up(cx: &Cx, write: QuorumWrite<'_>, held: &[NodeId]) -> Result<Outcome, PeerError> {
    let lacking: Vec<NodeId> = held.iter().copied().filter(|it| !write.has_applied(*it)).collect();
    let failure = write.into_failure();
    // The report starts their sync. If a distant replica applies the row only after that sync, the
    // next regular one spreads it.
    if !lacking.is_empty() {
        cx.ask(control::ReportMissedWrite(lacking)).await;
    }
    failure
}
