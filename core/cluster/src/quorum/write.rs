//! Quorum writes: to every member of every replica set in force, done when each set has its quorum.

use mews_base::id::{NodeId, Position};
use mews_store::{Applied, Batch, Outcome};

use super::{ask::Open, graver};
use crate::{
    effect::PeerError,
    task::{Cx, Wait},
    view::{Replicas, View},
};

pub(super) type Commit = Wait<Result<Outcome, PeerError>>;

/// Applies a batch on a write quorum of `position`, in each layout in force. The other replicas get it too, in the
/// background.
///
/// `Refused` means that a guard failed on some replica and that the batch has no quorum. Fewer replicas may still have
/// applied it. If a quorum has applied the batch, a refusal elsewhere does not matter: anything that forbids the batch
/// for good would have a quorum of its own, and the two would overlap.
///
/// # Errors
/// [`PeerError`] if too few replicas answer. Any of them may have applied the batch.
pub async fn write(
    cx: Cx,
    view: &View,
    position: Position,
    batch: Batch,
) -> Result<Outcome, PeerError> {
    let sets = view.ring.write_sets(position);
    to_sets(&sets, &[], |node| cx.commit(node, batch.clone())).await
}

/// Calls every node of `sets` and of `also`. Those of `also` do not count for quorums.
pub(super) async fn to_sets(
    sets: &[Replicas<'_>],
    also: &[NodeId],
    call: impl Fn(NodeId) -> Commit,
) -> Result<Outcome, PeerError> {
    send(sets, also, call, |_| true, &mut Vec::new()).await
}

/// [`to_sets`], but then waits for the answers of all nodes.
pub(super) async fn to_all(
    sets: &[Replicas<'_>],
    also: &[NodeId],
    call: impl Fn(NodeId) -> Commit,
) -> Result<Outcome, PeerError> {
    send(sets, also, call, |_| false, &mut Vec::new()).await
}

/// [`to_sets`], but also returns the nodes that have applied it by then.
pub(super) async fn reach(
    sets: &[Replicas<'_>],
    also: &[NodeId],
    call: impl Fn(NodeId) -> Commit,
    reached: &mut Vec<NodeId>,
) -> Result<Outcome, PeerError> {
    let mut answers = Vec::new();
    let outcome = send(sets, also, call, |_| true, &mut answers).await;
    reached.extend(answers.into_iter().map(|(node, _)| node));
    outcome
}

/// [`to_sets`], but then waits until the answers make the outcome clear (`is_clear`), or all nodes have answered.
/// `answers` collects those of the nodes that have applied the batch.
pub(super) async fn send(
    sets: &[Replicas<'_>],
    also: &[NodeId],
    call: impl Fn(NodeId) -> Commit,
    is_clear: impl Fn(&[(NodeId, Applied)]) -> bool,
    answers: &mut Vec<(NodeId, Applied)>,
) -> Result<Outcome, PeerError> {
    let mut nodes: Vec<NodeId> = Vec::new();
    for node in sets.iter().flat_map(|set| set.nodes).chain(also) {
        if !nodes.contains(node) {
            nodes.push(*node);
        }
    }
    let mut open = Open::new();
    for node in nodes {
        open.push(node, call(node));
    }
    let none = |set| Tally { set, applied: 0, failed: 0 };
    let mut tallies: Vec<Tally<'_>> = sets.iter().copied().map(none).collect();
    let (mut refused, mut failure) = (None, None);
    while !tallies.iter().all(Tally::is_reached) || !(is_clear(answers) || open.is_empty()) {
        if tallies.iter().any(Tally::is_lost) {
            return match refused {
                Some(guard) => Ok(Outcome::Refused { guard }),
                None => Err(failure.unwrap_or(PeerError::Unreachable)),
            };
        }
        let (node, answer) = open.next().await;
        let applied = matches!(answer, Ok(Outcome::Applied(_)));
        match answer {
            Ok(Outcome::Applied(applied)) => answers.push((node, applied)),
            Ok(Outcome::Refused { guard }) => {
                refused.get_or_insert(guard);
            }
            Err(error) => failure = Some(graver(failure.take(), error)),
        }
        for tally in tallies.iter_mut().filter(|tally| tally.set.nodes.contains(&node)) {
            tally.applied += usize::from(applied);
            tally.failed += usize::from(!applied);
        }
    }
    open.into_calls().for_each(Wait::detach);
    Ok(merge_answers(answers))
}

pub(super) fn merge_answers(answers: &[(NodeId, Applied)]) -> Outcome {
    let mut merged = Applied::default();
    for (_, applied) in answers {
        merged.superseded_by = merged.superseded_by.max(applied.superseded_by);
        merged.reaped.extend_from_slice(&applied.reaped);
    }
    Outcome::Applied(merged)
}

/// The progress of one replica set.
struct Tally<'a> {
    set: Replicas<'a>,
    applied: usize,
    failed: usize,
}

impl Tally<'_> {
    fn is_reached(&self) -> bool {
        self.applied >= self.set.write_quorum()
    }

    fn is_lost(&self) -> bool {
        self.set.nodes.len() - self.failed < self.set.write_quorum()
    }
}
