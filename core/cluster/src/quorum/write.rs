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
    let mut pending = PendingCalls::new();
    for node in collect_distinct(sets.iter().flat_map(|set| set.nodes).chain(extra_nodes)) {
        pending.push(node, call(node));
    }
    let none = |set| SetTally { set, applied: 0, failed: 0 };
    let mut tallies: Vec<SetTally<'_>> = sets.iter().copied().map(none).collect();
    let mut refused = None;
    let mut failure = None;
    while !tallies.iter().all(SetTally::is_reached) || !(is_decided(answers) || pending.is_empty())
    {
        let gives_up = refused.is_some() && pending.keys().all(|node| late_nodes.contains(node));
        if gives_up || tallies.iter().any(SetTally::is_lost) {
            return match refused {
                Some(guard) => Ok(Outcome::Refused { guard }),
                None => Err(failure.unwrap_or(PeerError::Unreachable)),
            };
        }
        let (node, answer) = timer.wait_for_answer(&mut pending, |node| *node).await;
        let applied = matches!(answer, Ok(Outcome::Applied(_)));
        match answer {
            Ok(Outcome::Applied(applied)) => answers.push((node, applied)),
            Ok(Outcome::Refused { guard }) => {
                refused.get_or_insert(guard);
            }
            // It takes precedence over an absent node, because it lets a read go on without its
            // repair.
            Err(PeerError::MetadataFull) if failure == Some(PeerError::Unreachable) => {
                failure = Some(PeerError::MetadataFull);
            }
            Err(error) => failure = Some(prefer_temporary(failure.take(), error)),
        }
        for tally in tallies.iter_mut().filter(|tally| tally.set.nodes.contains(&node)) {
            tally.applied += usize::from(applied);
            tally.failed += usize::from(!applied);
        }
    }
    pending.into_calls().for_each(Wait::detach);
    Ok(merge_outcomes(answers))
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

impl SetTally<'_> {
    fn is_reached(&self) -> bool {
        self.applied >= self.set.write_quorum()
    }

    fn is_lost(&self) -> bool {
        self.set.nodes.len() - self.failed < self.set.write_quorum()
    }
}
