//! Reads that ask further replicas where the consistency mode asks only one.
//!
//! One replica may have an object without its manifest or its list of blocks, because it was away
//! while these were written. So only replicas that overlap every write prove that a row is missing.

use mews_base::id::Position;
use mews_store::{Answer, Read, table::merge};

use super::{
    hedged::{PendingCalls, order_for_read},
    prefer_temporary,
    read::{check_answer, read},
    restore::check_intact,
};
use crate::{effect::PeerError, task::Cx};

/// [`read`] for rows that another row refers to. If the mode asks one replica, and its answer is
/// not complete, merges the answers of the other replicas until the result is complete.
///
/// An incomplete result proves that the rows are missing.
///
/// # Errors
/// [`PeerError`] if the result is incomplete, and too few replicas answer for that proof.
pub async fn read_referenced(
    cx: &Cx,
    position: Position,
    question: Read,
    is_complete: impl Fn(&Answer) -> bool + Sync,
) -> Result<Answer, PeerError> {
    let replicas = cx.view().ring.replicas(position);
    if replicas.read_quorum() >= replicas.absence_quorum() {
        return read(cx, position, question).await;
    }
    let nearest = read(cx, position, question.clone()).await?;
    if is_complete(&nearest) {
        return Ok(nearest);
    }
    Box::pin(ask_all_replicas(cx, position, &question, nearest, &is_complete)).await
}

/// Asks the nearest replica again, because `merged` does not say which one has answered.
async fn ask_all_replicas(
    cx: &Cx,
    position: Position,
    question: &Read,
    mut merged: Answer,
    is_complete: &(dyn Fn(&Answer) -> bool + Sync),
) -> Result<Answer, PeerError> {
    let replicas = cx.view().ring.replicas(position);
    let mut pending = PendingCalls::new();
    for node in order_for_read(cx.view(), replicas.nodes) {
        pending.push((), cx.read(node, question.clone()));
    }
    let mut answered = 0;
    let mut failure = None;
    while !pending.is_empty() {
        let ((), answer) = pending.next().await;
        let answer = answer.and_then(|answer| check_answer(question, answer));
        match answer.and_then(|answer| check_intact(question, answer)) {
            Ok(answer) => {
                answered += 1;
                merged = merge::answers(question, merged, answer)?;
            }
            Err(error) => failure = Some(prefer_temporary(failure, error)),
        }
        if is_complete(&merged) || answered >= replicas.absence_quorum() {
            return Ok(merged);
        }
    }
    Err(failure.unwrap_or(PeerError::Unreachable))
}

/// A [fresh](Cx::for_fresh_reads) read while enough replicas answer, and otherwise a [`read`]. For
/// rows whose absence nobody would notice, but which a node that is cut off must still serve.
///
/// # Errors
/// As [`read`]'s.
pub async fn read_fresh_if_possible(
    cx: &Cx,
    position: Position,
    question: Read,
) -> Result<Answer, PeerError> {
    let fresh = cx.for_fresh_reads();
    let quorum = fresh.view().ring.replicas(position).read_quorum();
    if quorum > cx.view().ring.replicas(position).read_quorum() {
        match read(&fresh, position, question.clone()).await {
            Err(error) if error.is_temporary() => log::debug!("reading one replica only: {error}"),
            result => return result,
        }
    }
    read(cx, position, question).await
}
