//! Hedged reads: asks the nearest nodes first, and others when these fail or are slow.

use std::{
    future::{Future, poll_fn},
    pin::Pin,
    task::Poll,
    time::Duration,
};

use mews_base::id::NodeId;

use super::prefer_temporary;
use crate::{
    effect::PeerError,
    flow::{Either, either},
    task::{Cx, Reason},
    view::{Replicas, View},
};

/// The shortest wait before a hedged request. Covers a slow local disk or a late timer.
const HEDGE_DELAY_MIN: Duration = Duration::from_millis(20);

/// The longest wait before a hedged request: a node that needs longer counts as unreachable.
const HEDGE_DELAY_MAX: Duration = Duration::from_secs(2);

/// The assumed round trip to a node without a measurement.
const ASSUMED_RTT: Duration = Duration::from_millis(50);

/// `nodes` in the order in which to ask them: this one, then connected ones, nearest first, then
/// late ones, then the others. A node that is still recovering does not ask itself.
pub(super) fn order_for_read(view: &View, nodes: &[NodeId]) -> Vec<NodeId> {
    let mut order: Vec<NodeId> =
        nodes.iter().copied().filter(|node| *node != view.node || !view.recovering).collect();
    order.retain(|node| !view.lacks_majority() || view.is_up(*node));
    order.sort_by_key(|node| (*node != view.node, !view.is_up(*node), view.is_late(*node)));
    order
}

/// How long to wait for these nodes before a hedged request: three round trips to the farthest.
pub(super) fn hedge_delay(view: &View, asked: impl Iterator<Item = NodeId>) -> Duration {
    max_rtt(view, asked).saturating_mul(3).clamp(HEDGE_DELAY_MIN, HEDGE_DELAY_MAX)
}

/// The round-trip time to the farthest of these nodes.
pub(super) fn max_rtt(view: &View, nodes: impl Iterator<Item = NodeId>) -> Duration {
    let rtt = |node: NodeId| match view.peers.get(&node) {
        _ if node == view.node => Duration::ZERO,
        Some(peer) => peer.rtt.unwrap_or(ASSUMED_RTT),
        None => ASSUMED_RTT,
    };
    nodes.map(rtt).max().unwrap_or_default()
}

/// Calls in flight, each with a key.
pub(super) struct PendingCalls<K, F> {
    calls: Vec<(K, F)>,
}

impl<K, T, F> PendingCalls<K, F>
where
    F: Future<Output = Result<T, PeerError>> + Unpin,
{
    pub(super) fn new() -> Self {
        Self { calls: Vec::new() }
    }

    pub(super) fn push(&mut self, key: K, call: F) {
        self.calls.push((key, call));
    }

    pub(super) fn len(&self) -> usize {
        self.calls.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &K> {
        self.calls.iter().map(|(key, _)| key)
    }

    /// Stops waiting for the newest call, and returns it.
    pub(super) fn pop(&mut self) -> Option<(K, F)> {
        self.calls.pop()
    }

    /// Cancels the calls with this key.
    pub(super) fn cancel(&mut self, key: &K)
    where
        K: PartialEq,
    {
        self.calls.retain(|(other, _)| other != key);
    }

    /// The calls that are still in flight.
    pub(super) fn into_calls(self) -> impl Iterator<Item = F> {
        self.calls.into_iter().map(|(_, call)| call)
    }

    /// The next answer. Only call this while there are calls.
    pub(super) async fn next(&mut self) -> (K, Result<T, PeerError>) {
        poll_fn(|cx| {
            for at in 0..self.calls.len() {
                if let Poll::Ready(answer) = Pin::new(&mut self.calls[at].1).poll(cx) {
                    let (key, _) = self.calls.remove(at);
                    return Poll::Ready((key, answer));
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// A replica set in a [`hedged_read_of_sets`], with the number of answers wanted from it.
struct ReadGroup {
    order: Vec<NodeId>,
    /// The number of members that were asked or skipped.
    tried: usize,
    wanted: usize,
}

/// A [`hedged_read_of_sets`] in progress.
struct GroupRead<C, T, F> {
    call: C,
    groups: Vec<ReadGroup>,
    pending: PendingCalls<NodeId, F>,
    asked: Vec<NodeId>,
    answers: Vec<(NodeId, T)>,
}

impl<C, T, F> GroupRead<C, T, F>
where
    C: Fn(NodeId) -> F,
    F: Future<Output = Result<T, PeerError>> + Unpin,
{
    fn count_answered(&self, group: &ReadGroup) -> usize {
        self.answers.iter().filter(|(node, _)| group.order.contains(node)).count()
    }

    fn count_pending(&self, group: &ReadGroup) -> usize {
        self.pending.keys().filter(|node| group.order.contains(node)).count()
    }

    /// Asks one more member of a group. False if all have been asked.
    fn ask_next(&mut self, group: usize) -> bool {
        let group = &mut self.groups[group];
        while let Some(node) = group.order.get(group.tried).copied() {
            group.tried += 1;
            if !self.asked.contains(&node) {
                self.asked.push(node);
                self.pending.push(node, (self.call)(node));
                return true;
            }
        }
        false
    }

    /// Asks enough members of each group to get the answers wanted, provided that all of them
    /// answer.
    fn ask_enough(&mut self) {
        for at in 0..self.groups.len() {
            let group = &self.groups[at];
            let lacking =
                group.wanted.saturating_sub(self.count_answered(group) + self.count_pending(group));
            let _enough = (0..lacking).all(|_| self.ask_next(at));
        }
    }

    fn is_complete(&self) -> bool {
        self.groups.iter().all(|group| {
            self.count_answered(group) >= group.wanted || self.count_pending(group) == 0
        })
    }
}

/// Answers of `need` replicas, and of enough members of each set in `extra_sets` to prove that a
/// write quorum of it has what they agree on. It waits for the latter no longer than until a hedged
/// request would be due. `on_failure` is called for each failure.
///
/// # Errors
/// [`PeerError`] if fewer answer than needed.
pub(super) async fn hedged_read_of_sets<T, F>(
    cx: &Cx,
    (replicas, need): (Replicas<'_>, usize),
    extra_sets: &[Replicas<'_>],
    call: impl Fn(NodeId) -> F,
    mut on_failure: impl FnMut(NodeId, &PeerError),
) -> Result<Vec<(NodeId, T)>, PeerError>
where
    F: Future<Output = Result<T, PeerError>> + Unpin,
{
    let view = cx.view();
    let group = |set: &Replicas<'_>, wanted| ReadGroup {
        order: order_for_read(view, set.nodes),
        tried: 0,
        wanted,
    };
    let groups = std::iter::once(group(&replicas, need))
        .chain(extra_sets.iter().map(|set| group(set, set.proof_quorum())));
    let groups: Vec<ReadGroup> = groups.collect();
    if need == 0 || groups[0].order.len() < need {
        return Err(if view.recovering { PeerError::Syncing } else { PeerError::Unreachable });
    }
    let pending = PendingCalls::new();
    let asked = Vec::new();
    let answers = Vec::new();
    let mut state = GroupRead { call, groups, pending, asked, answers };
    state.ask_enough();
    let mut failure = None;
    let mut deadline = None;
    loop {
        let first = &state.groups[0];
        let answered = state.count_answered(first);
        let pending = state.count_pending(first);
        if answered + pending < need {
            return Err(failure.unwrap_or(PeerError::Unreachable));
        }
        if answered >= need && state.is_complete() {
            return Ok(state.answers);
        }
        let others = first.order.iter().any(|node| !state.asked.contains(node));
        let delay = hedge_delay(view, state.pending.keys().copied());
        let delay = if answered >= need {
            let now = cx.now().mono;
            Some(deadline.get_or_insert(now.after(delay)).since(now))
        } else {
            others.then_some(delay)
        };
        let event = match delay {
            Some(delay) => {
                let slow = cx.sleep(delay, Reason("asking another replica beside a slow one"));
                either(state.pending.next(), slow).await
            }
            None => Either::Left(state.pending.next().await),
        };
        match event {
            Either::Left((node, Ok(answer))) => state.answers.push((node, answer)),
            Either::Left((node, Err(error))) => {
                on_failure(node, &error);
                failure = Some(prefer_temporary(failure.take(), error));
                state.ask_enough();
            }
            Either::Right(()) if answered >= need => return Ok(state.answers),
            Either::Right(()) => {
                state.ask_next(0);
            }
        }
    }
}
