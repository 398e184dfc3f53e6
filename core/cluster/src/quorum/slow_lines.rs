//! Blocks on slow lines: each crosses a line once.
//!
//! A writer sends a block over slow lines only as often as a write quorum needs. The other holders
//! then get its rows, and fetch it. A second node gets it only if nothing moves to the first.

use std::{cmp::Reverse, time::Duration};

use mews_base::{
    id::{Hash, NodeId, Position},
    sort,
    time::Instant,
};
use mews_store::{Batch, Op, Outcome, block::Payload, table::queue::QueueItem};

use super::{
    hedged::{PendingCalls, hedge_delay},
    prefer_temporary,
    timer::WriteTimer,
    write::{PendingCommit, merge_outcomes},
};
use crate::{
    effect::PeerError,
    flow::{Either, either},
    node::{
        control,
        deliveries::DeliveryStep,
        uplink::{Admission, UplinkTurn},
    },
    task::{Cx, Reason, Wait},
    view::{Peer, Replicas, View},
};

/// How long nothing may move on a slow line, in addition to its round trips: TCP's wait after a
/// loss, and a disk's sync.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long the own disk may take before another copy is worth the uplink.
const LOCAL_STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a block's time on a slow line matters more than its round trip.
pub(super) fn is_large_block(view: &View, len: u32) -> bool {
    len > view.config.block_size / 4
}

/// A number that counts up with the blocks of an upload. Random ones would leave each line idle now
/// and then.
fn count_turn(cx: &Cx, hash: Hash) -> u64 {
    match cx.transferred().received {
        0 => u64::from(hash.0[31]),
        received => {
            u64::from(cx.request_id().0[0]) + received / u64::from(cx.view().config.block_size)
        }
    }
}

/// The same task with the present rates of its lines, if these have changed. An upload may outlast
/// the measurements that it began with, but must keep its layouts.
pub async fn refresh_line_rates(cx: &Cx) -> Option<Cx> {
    let view = cx.view();
    if view.peers.is_empty() {
        return None;
    }
    let newest = cx.ask(control::ReadView).await;
    let mut refreshed: Option<Box<View>> = None;
    // A lost connection has no rates. Its line has not become fast by that.
    for (node, now) in newest.peers.iter().filter(|(_, peer)| peer.up) {
        if let Some(before) = view.peers.get(node).filter(|peer| peer.slow_rates != now.slow_rates)
        {
            let copy = refreshed.get_or_insert_with(|| Box::new(view.clone()));
            copy.peers.insert(*node, Peer { slow_rates: now.slow_rates, ..*before });
        }
    }
    refreshed.map(|view| cx.with_view(*view))
}

/// The holders behind slow lines, with their rates, in the order in which a block goes to them.
pub(super) fn list_slow_holders(cx: &Cx, block: &Payload) -> Vec<(NodeId, u64)> {
    let view = cx.view();
    let is_any_slow = view.peers.values().any(|peer| peer.slow_rates.outgoing.is_some());
    if !is_any_slow {
        return Vec::new();
    }
    let holders = view.ring.holders(Position::of_block(block.hash()));
    let mut slow: Vec<_> =
        holders.iter().filter_map(|node| Some((*node, view.slow_rates(*node).outgoing?))).collect();
    if is_large_block(view, block.len()) && !slow.is_empty() {
        // Similar lines take turns, so that their holders share the work of passing the blocks on.
        let best = slow.iter().map(|(_, rate)| *rate).fold(0, u64::max);
        let first = count_turn(cx, block.hash()) % slow.len() as u64;
        slow.rotate_left(usize::try_from(first).unwrap_or(0));
        let keeps_up = |node| view.slow_rates(node).uplink >= Some(best / 3 * 2);
        sort::by_key(&mut slow, |(node, rate)| (Reverse((*rate).min(best / 3)), !keeps_up(*node)));
    }
    sort::by_key(&mut slow, |(node, _)| (view.is_late(*node), view.is_relayed_by(*node, &holders)));
    slow
}

/// So many uploads wait for the uplink that a further one would time out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UplinkFull;

const UPLINK_BUSY: Reason = Reason("other uploads have the uplink");

/// The turn for `len` bytes at `position`, after which `unread` bytes follow. `None` if its quorum
/// needs no slow line.
fn plan_turn(cx: &Cx, position: Position, len: usize, unread: Option<u64>) -> Option<UplinkTurn> {
    let view = cx.view();
    view.peers.values().find_map(|peer| peer.slow_rates.outgoing)?;
    let holders = view.ring.holders(position).into_iter();
    let rate = holders.filter_map(|node| view.slow_rates(node).outgoing).max()?;
    let is_fast = |node: &&NodeId| view.is_up(**node) && view.slow_rates(**node).outgoing.is_none();
    let sets = view.ring.write_sets(position);
    let lacking = sets
        .iter()
        .map(|set| set.write_quorum().saturating_sub(set.nodes.iter().filter(is_fast).count()));
    let copies = lacking.fold(0, usize::max);
    (copies > 0).then(|| UplinkTurn {
        request: cx.request_id(),
        tenant: cx.tenant(),
        bytes: (copies * len) as u64,
        unread: unread.unwrap_or(u64::MAX),
        rate,
        is_urgent: false,
    })
}

/// Waits until an upload that has not begun would soon get its turns. Its blocks are still unknown,
/// so the `position` of its rows stands in for theirs.
pub async fn wait_for_uplink(cx: &Cx, position: Position) {
    let block_size = cx.view().config.block_size;
    let unread = cx.count_unread();
    if unread.is_none_or(|unread| unread <= block_size.into()) {
        return;
    }
    let mut refreshed: Option<Cx> = None;
    // A client that has missed its first heartbeat is blocked in a write, and would time out here.
    while !cx.has_body_begun() {
        let cx = refreshed.as_ref().unwrap_or(cx);
        let Some(turn) = plan_turn(cx, position, block_size as usize, unread) else { return };
        match cx.ask(control::AdmitUpload(turn)).await {
            Admission::Now => return,
            Admission::After(wait) => cx.sleep(wait, UPLINK_BUSY).await,
            Admission::Refused => unreachable!("only a turn is refused"),
        }
        refreshed = refresh_line_rates(cx).await.or(refreshed);
    }
}

/// Waits until an upload or a copy may store its next block, after which `unread` bytes follow.
/// `None` if the block's quorum needs no slow line. Otherwise, call [`end_uplink_turn`] once the
/// block is stored.
///
/// # Errors
/// Only for the first block of a request.
pub async fn take_uplink_turn(
    cx: &Cx,
    block: &Payload,
    unread: Option<u64>,
    is_urgent: bool,
) -> Result<Option<UplinkTurn>, UplinkFull> {
    // The blocks of jobs yield to those of requests, so a job with a turn would hold up the
    // uploads.
    if !cx.serves_request() {
        return Ok(None);
    }
    let turn =
        plan_turn(cx, Position::of_block(block.hash()), block.stored_bytes().1.len(), unread);
    let Some(turn) = turn.filter(|_| is_large_block(cx.view(), block.len())) else {
        return Ok(None);
    };
    let turn = UplinkTurn { is_urgent, ..turn };
    loop {
        match cx.ask(control::TakeTurn(turn)).await {
            Admission::Now => return Ok(Some(turn)),
            Admission::After(wait) => cx.sleep(wait, UPLINK_BUSY).await,
            Admission::Refused => return Err(UplinkFull),
        }
    }
}

pub async fn end_uplink_turn(cx: &Cx, turn: UplinkTurn) {
    cx.ask(control::EndTurn(turn)).await;
}

async fn record_step(cx: &Cx, step: DeliveryStep) -> Vec<NodeId> {
    cx.ask(control::Deliver(step)).await
}

/// A block on its way to a write quorum.
struct BlockDelivery<'a> {
    cx: &'a Cx,
    sets: Vec<Replicas<'a>>,
    block: Payload,
    then: Batch,
    /// Holders behind slow lines that have not been asked.
    spare: Vec<NodeId>,
    pending: PendingCalls<(NodeId, Instant), PendingCommit>,
    /// The nodes that have stored it, or probably will.
    counted: Vec<NodeId>,
}

impl BlockDelivery<'_> {
    fn send_to(&mut self, node: NodeId) {
        self.counted.push(node);
        let call = self.cx.store_block(node, self.block.clone(), self.then.clone());
        self.pending.push((node, self.cx.now().mono), call);
    }

    /// Stops counting on the holders that have stalled. Their answers still count if they come.
    async fn discount_stalled(&mut self, own: NodeId, timeout: Duration) {
        let awaited = self.pending.keys().filter(|(node, _)| self.counted.contains(node));
        let (local, holders): (Vec<_>, Vec<_>) =
            awaited.copied().partition(|(node, _)| *node == own);
        let step = DeliveryStep::Wait { holders, spare: self.spare.clone(), timeout };
        let mut stalled = record_step(self.cx, step).await;
        if local.iter().any(|(_, began)| self.cx.now().mono.since(*began) >= LOCAL_STALL_TIMEOUT) {
            stalled.push(own);
        }
        self.counted.retain(|node| !stalled.contains(node));
    }

    /// Sends to spare holders until each set has enough pending or finished writes for a quorum.
    fn send_to_spares(&mut self) {
        loop {
            let short: Vec<_> =
                self.sets.iter().filter(|set| !set.has_write_quorum(&self.counted)).collect();
            let count_sets =
                |node: &NodeId| short.iter().filter(|set| set.nodes.contains(node)).count();
            let useful =
                self.spare.iter().map(count_sets).enumerate().filter(|(_, sets)| *sets > 0);
            let Some((at, _)) = useful.min_by_key(|(_, sets)| Reverse(*sets)) else { return };
            let node = self.spare.remove(at);
            self.send_to(node);
        }
    }
}

/// [`store_block`](super::store_block), where the holders in `spare` get the block only if the
/// quorum needs them.
pub(super) async fn store_on_quorum(
    cx: &Cx,
    timer: &mut WriteTimer<'_>,
    block: Payload,
    then: Batch,
    mut spare: Vec<NodeId>,
) -> Result<Outcome, PeerError> {
    let view = cx.view();
    let avoided = record_step(cx, DeliveryStep::Begin).await;
    sort::by_key(&mut spare, |node| avoided.contains(node));
    let hash = block.hash();
    let holders = view.ring.holders(Position::of_block(hash));
    let timeout = STALL_TIMEOUT + hedge_delay(view, holders.iter().copied());
    let fast_holders: Vec<NodeId> =
        holders.into_iter().filter(|node| !spare.contains(node)).collect();
    let sets = view.ring.write_sets(Position::of_block(hash));
    let pending = PendingCalls::new();
    let counted = Vec::new();
    let mut delivery = BlockDelivery { cx, sets, block, then, spare, pending, counted };
    fast_holders.into_iter().for_each(|node| delivery.send_to(node));
    let mut answers = Vec::new();
    let mut stored = Vec::new();
    let mut refused = None;
    let mut failure = None;
    while !delivery.sets.iter().all(|set| set.has_write_quorum(&stored)) {
        delivery.send_to_spares();
        let awaited = delivery.pending.keys().map(|(node, _)| node);
        let possible: Vec<NodeId> =
            stored.iter().chain(awaited).chain(&delivery.spare).copied().collect();
        if !delivery.sets.iter().all(|set| set.has_write_quorum(&possible)) {
            let refused = refused.map(|guard| Outcome::Refused { guard });
            return refused.ok_or_else(|| failure.unwrap_or(PeerError::Unreachable));
        }
        let check = cx.sleep(STALL_CHECK_INTERVAL, Reason("a block on a slow line"));
        let next = timer.wait_for_answer(&mut delivery.pending, |(node, _)| *node);
        let Either::Left(((node, _), answer)) = either(next, check).await else {
            delivery.discount_stalled(view.node, timeout).await;
            continue;
        };
        record_step(cx, DeliveryStep::End { holder: node, has_failed: answer.is_err() }).await;
        match answer {
            Ok(Outcome::Applied(applied)) => {
                stored.push(node);
                delivery.counted.push(node);
                answers.push((node, applied));
            }
            Ok(Outcome::Refused { guard }) => {
                refused.get_or_insert(guard);
                delivery.counted.retain(|other| *other != node);
            }
            Err(error) => {
                failure = Some(prefer_temporary(failure.take(), error));
                delivery.counted.retain(|other| *other != node);
            }
        }
    }
    let BlockDelivery { pending, spare, mut then, .. } = delivery;
    pending.into_calls().for_each(Wait::detach);
    // Notify the spare holders only now, so that the block is stored when they fetch it.
    let job = QueueItem::Follow { block: hash, writer: view.node };
    then.ops.push(Op::Enqueue { due: cx.now().wall, job });
    for node in spare {
        cx.commit(node, then.clone()).detach();
    }
    Ok(merge_outcomes(&answers))
}
