//! Quorum writes: to every member of every replica set in force, done when each set has its quorum.

use std::time::Duration;

use mews_base::id::{NodeId, Position};
use mews_store::{Applied, Batch, Outcome};

use super::{
    hedged::{PendingCalls, max_rtt},
    prefer_temporary,
    timer::WriteTimer,
};
use crate::{
    effect::PeerError,
    task::{Cx, Wait},
    view::{Replicas, View, collect_distinct},
};

pub(super) type PendingCommit = Wait<Result<Outcome, PeerError>>;

/// Applies a batch on a write quorum of `position`, in each layout in force. The other replicas get
/// it too, in the background.
///
/// `Refused` means that a guard failed on some replica and that the batch has no quorum. Fewer
/// replicas may still have applied it. If a quorum has applied the batch, a refusal elsewhere does
/// not matter: anything that forbids the batch for good would have a quorum of its own, and the two
/// would overlap.
///
/// # Errors
/// [`PeerError`] if too few replicas answer in time. Any of them may have applied the batch, or
/// apply it later.
pub async fn write(cx: &Cx, position: Position, batch: Batch) -> Result<Outcome, PeerError> {
    let sets = cx.view().ring.write_sets(position);
    let timer = &mut WriteTimer::for_commit(cx, &sets);
    write_to_sets(timer, &sets, &[], |node| cx.commit(node, batch.clone())).await
}

/// The round-trip time of [`write()`]: to the farthest node of the nearest write quorum.
pub fn write_rtt(view: &View, position: Position) -> Duration {
    let sets = view.ring.write_sets(position);
    let nearest = sets.iter().flat_map(|set| set.nodes.iter().take(set.write_quorum()));
    max_rtt(view, nearest.copied())
}

/// Applies a batch on every holder of `position`. `Refused` means that a guard failed on one of
/// them.
///
/// # Errors
/// [`PeerError`] if a holder does not answer in time. Any of them may have applied the batch.
pub async fn write_to_all(cx: &Cx, position: Position, batch: Batch) -> Result<Outcome, PeerError> {
    let ring = &cx.view().ring;
    let timer = &mut WriteTimer::for_commit(cx, &ring.write_sets(position));
    let mut pending = PendingCalls::new();
    for node in ring.holders(position) {
        pending.push(node, cx.commit(node, batch.clone()));
    }
    let mut answers = Vec::new();
    while !pending.is_empty() {
        let (node, answer) = timer.wait_for_answer(&mut pending, |node| *node).await;
        match answer? {
            Outcome::Applied(applied) => answers.push((node, applied)),
            refused @ Outcome::Refused { .. } => return Ok(refused),
        }
    }
    Ok(merge_outcomes(&answers))
}

/// Calls every node of `sets` and of `extra_nodes`. Those of `extra_nodes` do not count for
/// quorums.
pub(super) async fn write_to_sets(
    timer: &mut WriteTimer<'_>,
    sets: &[Replicas<'_>],
    extra_nodes: &[NodeId],
    call: impl Fn(NodeId) -> PendingCommit,
) -> Result<Outcome, PeerError> {
    write_until_decided(timer, sets, extra_nodes, call, |_| true, &mut Vec::new()).await
}

/// [`write_to_sets`], but then waits until the answers make the outcome clear (`is_decided`), or
/// all nodes have answered. `answers` collects those of the nodes that have applied the batch.
pub(super) fn write_until_decided(
    timer: &mut WriteTimer<'_>,
    sets: &[Replicas<'_>],
    extra_nodes: &[NodeId],
    call: impl Fn(NodeId) -> PendingCommit,
    is_decided: impl Fn(&[(NodeId, Applied)]) -> bool,
    answers: &mut Vec<(NodeId, Applied)>,
) -> impl Future<Output = Result<Outcome, PeerError>> {
    write_or_give_up(timer, sets, extra_nodes, call, is_decided, &[], answers)
}

/// [`write_until_decided`], but a refusal counts as soon as only `late_nodes` could still overrule
/// it.
pub(super) async fn write_or_give_up(
    timer: &mut WriteTimer<'_>,
    sets: &[Replicas<'_>],
    extra_nodes: &[NodeId],
    call: impl Fn(NodeId) -> PendingCommit,
    is_decided: impl Fn(&[(NodeId, Applied)]) -> bool,
    late_nodes: &[NodeId],
    answers: &mut Vec<(NodeId, Applied)>,
) -> Result<Outcome, PeerError> {
    let mut write = QuorumWrite::new(sets, answers);
    for node in collect_distinct(sets.iter().flat_map(|set| set.nodes).chain(extra_nodes)) {
        write.pending.push(node, call(node));
    }
    if write.wait_for_decision(timer, is_decided, late_nodes).await {
        Ok(write.into_success())
    } else {
        write.into_failure()
    }
}

/// The calls of one write, and their answers so far.
pub(super) struct QuorumWrite<'a> {
    pub pending: PendingCalls<NodeId, PendingCommit>,
    tallies: Vec<SetTally<'a>>,
    answers: &'a mut Vec<(NodeId, Applied)>,
    /// The failed guard of the first refusal.
    refused: Option<usize>,
    /// The answers which prove that their node has not applied the batch.
    pub rejections: usize,
    failure: Option<PeerError>,
}

impl<'a> QuorumWrite<'a> {
    pub(super) fn new(sets: &[Replicas<'a>], answers: &'a mut Vec<(NodeId, Applied)>) -> Self {
        let tallies =
            sets.iter().map(|set| SetTally { set: *set, applied: 0, failed: 0 }).collect();
        Self {
            pending: PendingCalls::new(),
            tallies,
            answers,
            refused: None,
            rejections: 0,
            failure: None,
        }
    }

    /// Whether each set would have its quorum if these nodes, which have not answered, applied the
    /// batch.
    pub(super) fn would_be_reached_with(&self, nodes: &[NodeId]) -> bool {
        self.tallies
            .iter()
            .all(|it| it.applied + it.set.count_among(nodes) >= it.set.write_quorum())
    }

    pub(super) fn is_lost(&self) -> bool {
        self.tallies.iter().any(|it| it.set.nodes.len() - it.failed < it.set.write_quorum())
    }

    pub(super) fn has_applied(&self, node: NodeId) -> bool {
        self.answers.iter().any(|(applied, _)| *applied == node)
    }

    /// Whether the write has its quorums. Each member of the sets must have been called. The
    /// arguments are those of [`write_or_give_up`].
    pub(super) async fn wait_for_decision(
        &mut self,
        timer: &mut WriteTimer<'_>,
        is_decided: impl Fn(&[(NodeId, Applied)]) -> bool,
        late_nodes: &[NodeId],
    ) -> bool {
        while !self.would_be_reached_with(&[])
            || !(is_decided(self.answers) || self.pending.is_empty())
        {
            let gives_up =
                self.refused.is_some() && self.pending.keys().all(|node| late_nodes.contains(node));
            if gives_up || self.is_lost() {
                return false;
            }
            self.take_answer(timer).await;
        }
        true
    }

    /// Waits for the next answer. Only call this while a call is pending.
    pub(super) async fn take_answer(&mut self, timer: &mut WriteTimer<'_>) {
        let (node, answer) = timer.wait_for_answer(&mut self.pending, |node| *node).await;
        let applied = matches!(answer, Ok(Outcome::Applied(_)));
        let is_rejected =
            matches!(answer, Ok(Outcome::Refused { .. }) | Err(PeerError::MetadataFull));
        self.rejections += usize::from(is_rejected);
        match answer {
            Ok(Outcome::Applied(applied)) => self.answers.push((node, applied)),
            Ok(Outcome::Refused { guard }) => self.refused = self.refused.or(Some(guard)),
            // It takes precedence over an absent node, because it lets a read go on without its
            // repair.
            Err(PeerError::MetadataFull) if self.failure == Some(PeerError::Unreachable) => {
                self.failure = Some(PeerError::MetadataFull);
            }
            Err(error) => self.failure = Some(prefer_temporary(self.failure.take(), error)),
        }
        for tally in self.tallies.iter_mut().filter(|tally| tally.set.nodes.contains(&node)) {
            tally.applied += usize::from(applied);
            tally.failed += usize::from(!applied);
        }
    }

    /// The pending calls continue in the background.
    pub(super) fn into_success(self) -> Outcome {
        self.pending.into_calls().for_each(Wait::detach);
        merge_outcomes(self.answers)
    }

    /// Cancels the pending calls.
    pub(super) fn into_failure(self) -> Result<Outcome, PeerError> {
        match self.refused {
            Some(guard) => Ok(Outcome::Refused { guard }),
            None => Err(self.failure.unwrap_or(PeerError::Unreachable)),
        }
    }
}

pub(super) fn merge_outcomes(answers: &[(NodeId, Applied)]) -> Outcome {
    let mut merged = Applied::default();
    for (_, applied) in answers {
        merged.superseded_by = merged.superseded_by.max(applied.superseded_by);
        merged.reaped.extend_from_slice(&applied.reaped);
    }
    Outcome::Applied(merged)
}

/// The progress of one replica set.
struct SetTally<'a> {
    set: Replicas<'a>,
    applied: usize,
    failed: usize,
}
