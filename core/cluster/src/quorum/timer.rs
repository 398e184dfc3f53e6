//! Limits how long a write to several replicas takes, because a replica may lose what it has
//! acknowledged.
//!
//! Suppose that C acknowledges a row, loses its database, and recovers from A and B. If A applied
//! the row only then, the writer would count two copies, and there would be one. So all
//! acknowledgements of a quorum arrive within [`ACK_LIFETIME`], and no recovery begins sooner than
//! that after a start.
//!
//! The only replica has no limit: its slow disk fails no write. Like a commit at another node, one
//! that has timed out may still be applied.

use std::time::Duration;

use mews_base::{id::NodeId, time::Instant};
use mews_store::Outcome;

use super::{
    hedged::PendingCalls, is_single_node, restore::make_damage_retryable, write::PendingCommit,
};
use crate::{
    effect::PeerError,
    flow::{Either, either},
    rpc::{ACK_LIFETIME, BLOCK_STALL_TIMEOUT, RPC_TIMEOUT},
    task::{Cx, Reason},
    view::Replicas,
};

type CommitAnswer = Result<Outcome, PeerError>;

/// The time limit of one write.
pub(super) struct WriteTimer<'a> {
    cx: &'a Cx,
    own: &'a NodeId,
    /// `None` for a single replica.
    deadline: Option<Instant>,
    /// A block may take minutes on a slow line, so later acknowledgements count too.
    is_block: bool,
    first_peer_ack_at: Option<Instant>,
    /// The deadline also limits the calls to other nodes. Set if some were sent after the write's
    /// beginning, because their own timeouts would end too late.
    limits_all_calls: bool,
}

impl<'a> WriteTimer<'a> {
    pub(super) fn for_commit(cx: &'a Cx, sets: &[Replicas<'_>]) -> Self {
        Self::start(cx, sets, ACK_LIFETIME)
    }

    /// The promises of conditional writes expire, so their limit is shorter.
    pub(super) fn for_claim(cx: &'a Cx, sets: &[Replicas<'_>]) -> Self {
        Self::start(cx, sets, RPC_TIMEOUT)
    }

    /// Limits only the own node. The caller checks [`Self::has_expired_ack`] afterwards.
    pub(super) fn for_block(cx: &'a Cx, sets: &[Replicas<'_>]) -> Self {
        Self { is_block: true, ..Self::start(cx, sets, BLOCK_STALL_TIMEOUT) }
    }

    fn start(cx: &'a Cx, sets: &[Replicas<'_>], limit: Duration) -> Self {
        let deadline = (!is_single_node(sets)).then(|| cx.now().mono.after(limit));
        Self {
            cx,
            own: &cx.view().node,
            deadline,
            is_block: false,
            first_peer_ack_at: None,
            limits_all_calls: false,
        }
    }

    pub(super) fn limit_all_calls(&mut self) {
        self.limits_all_calls = true;
    }

    /// Whether another node may have lost its rows and recovered since its acknowledgement. That
    /// may have spent the other half of its lifetime on the way.
    pub(super) fn has_expired_ack(&self) -> bool {
        self.first_peer_ack_at.is_some_and(|at| self.cx.now().mono.since(at) > ACK_LIFETIME / 2)
    }

    /// [`PendingCalls::next`], with [`PeerError::TimedOut`] for an acknowledgement that is too
    /// late.
    pub(super) async fn wait_for_answer<K>(
        &mut self,
        pending: &mut PendingCalls<K, PendingCommit>,
        node_of: impl Fn(&K) -> NodeId,
    ) -> (K, CommitAnswer) {
        // Calls to other nodes time out by themselves, so most writes need no timer.
        let (key, answer) = match self.deadline {
            Some(deadline)
                if self.limits_all_calls || pending.keys().all(|key| node_of(key) == *self.own) =>
            {
                Box::pin(wait_until(self.cx, pending, deadline)).await
            }
            Some(_) | None => pending.next().await,
        };
        let has_other_replicas = self.deadline.is_some();
        match answer {
            Ok(Outcome::Applied(_)) => {}
            Err(error) if has_other_replicas => {
                return (key, Err(make_damage_retryable(self.cx, error)));
            }
            Ok(Outcome::Refused { .. }) | Err(_) => return (key, answer),
        }
        let now = self.cx.now().mono;
        if !self.is_block && self.deadline.is_some_and(|deadline| now > deadline) {
            return (key, Err(PeerError::TimedOut));
        }
        if node_of(&key) != *self.own {
            self.first_peer_ack_at.get_or_insert(now);
        }
        (key, answer)
    }
}

async fn wait_until<K>(
    cx: &Cx,
    pending: &mut PendingCalls<K, PendingCommit>,
    deadline: Instant,
) -> (K, CommitAnswer) {
    let timeout = cx.sleep(deadline.since(cx.now().mono), Reason("the time limit of a write"));
    if let Either::Left(answer) = either(pending.next(), timeout).await {
        return answer;
    }
    let (key, call) = pending.pop().expect("a call is pending");
    // The other replicas may have a quorum, and then this one needs the batch.
    call.detach();
    (key, Err(PeerError::TimedOut))
}
