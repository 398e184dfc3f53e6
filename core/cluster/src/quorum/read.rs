//! Quorum reads: merges the answers row by row, and repairs stale replicas before it returns.

use mews_base::id::{NodeId, Position};
use mews_store::{Answer, Guard, Read, table::merge};

use super::{
    digests::{DigestPlan, expand_digests, find_agreed},
    hedged::hedged_read_of_sets,
    repair::{self, RepairConditions, RepairOutcome},
    restore::{check_intact, is_damaged_row_error, make_damage_retryable, restore_rows},
};
use crate::{effect::PeerError, task::Cx};

/// The maximum number of attempts when a later version arrives between the answers and their
/// repair. Each attempt fails only if the key was written meanwhile. So this is reached only if it
/// is written faster than replicas get the writes.
const ATTEMPTS_MAX: usize = 8;

/// Asks a read quorum of `position` and merges the answers row by row. If replicas differ, the
/// merged rows are first written back to a write quorum, so that no later read returns older data.
/// An object row must stand then. If a later one has replaced it, the read starts again.
///
/// For an object, only one replica of the quorum sends its row at first, and the others a digest.
/// If these differ, all are asked again.
///
/// This requires that a write quorum has everything on which the answers agree, in every layout in
/// force. So for rows that are written back, enough replicas are asked at once to prove that. Slow
/// replicas are not waited for. This has two consequences:
/// * With two copies, a read may return a row from one of them while the other is down. Until the
///   row's writer gets its answer, later reads may miss that row.
/// * During a layout change, recent writes are written back to the replicas that have not answered.
///
/// For listings, see [`super::list_bucket()`]: their pages do not merge row by row.
///
/// # Errors
/// [`PeerError`] if too few replicas answer, or too few accept a repair; [`PeerError::Busy`] if
/// others write too fast.
pub async fn read(cx: &Cx, position: Position, read: Read) -> Result<Answer, PeerError> {
    let need = cx.view().ring.replicas(position).read_quorum();
    let answer = read_and_repair(cx, position, read, need, &[]).await?;
    Ok(answer.expect("no guards, so none is refused"))
}

/// The same with a write quorum: a write quorum has the returned rows by then, although their
/// writer may never have got an answer. For callers that acknowledge the rows in the writer's
/// place. That holds only for the rows that a read writes back: those of a [`Read::Object`], and
/// uploads.
///
/// # Errors
/// As [`read`]'s.
pub async fn read_from_write_quorum(
    cx: &Cx,
    position: Position,
    read: Read,
) -> Result<Answer, PeerError> {
    let need = cx.view().ring.replicas(position).write_quorum();
    let answer = read_and_repair(cx, position, read, need, &[]).await?;
    Ok(answer.expect("no guards, so none is refused"))
}

/// [`read`], or [`read_from_write_quorum`] if `needs_write_quorum`, for callers that must not bring
/// an object to replicas which refuse these `guards`. `None` if that would have been necessary.
///
/// # Errors
/// As [`read`]'s.
pub fn read_guarded(
    cx: &Cx,
    position: Position,
    read: Read,
    needs_write_quorum: bool,
    guards: &[Guard],
) -> impl Future<Output = Result<Option<Answer>, PeerError>> {
    let replicas = cx.view().ring.replicas(position);
    let need = if needs_write_quorum { replicas.write_quorum() } else { replicas.read_quorum() };
    read_and_repair(cx, position, read, need, guards)
}

/// The answers of a read quorum of `position` to `call`, neither merged nor written back.
///
/// # Errors
/// [`PeerError`] if too few replicas answer.
pub async fn ask_read_quorum<T, F: Future<Output = Result<T, PeerError>>>(
    cx: &Cx,
    position: Position,
    call: impl Fn(NodeId) -> F,
) -> Result<Vec<(NodeId, T)>, PeerError> {
    let replicas = cx.view().ring.replicas(position);
    let call = |node| Box::pin(call(node));
    if let [node] = replicas.nodes {
        return Ok(vec![(*node, call(*node).await?)]);
    }
    hedged_read_of_sets(cx, (replicas, replicas.read_quorum()), &[], call, |_, _| {}).await
}

/// The answer of one replica of `position`: this node, or else the nearest. Asks another one beside
/// a slow one. Only for rows that never change, because the answer may be stale, and an absent row
/// proves nothing.
///
/// # Errors
/// The error of the first replica that answers.
pub async fn read_from_nearest(
    cx: &Cx,
    position: Position,
    read: &Read,
) -> Result<Answer, PeerError> {
    let replicas = cx.view().ring.replicas(position);
    let call = |node| Box::pin(async move { Ok(cx.read(node, read.clone()).await) });
    let mut answers = hedged_read_of_sets(cx, (replicas, 1), &[], call, |_, _| {}).await?;
    let (_, answer) = answers.pop().ok_or(PeerError::Unreachable)?;
    check_answer(read, answer?)
}

pub(super) async fn read_and_repair(
    cx: &Cx,
    position: Position,
    mut read: Read,
    need: usize,
    guards: &[Guard],
) -> Result<Option<Answer>, PeerError> {
    let view = cx.view();
    let replicas = view.ring.replicas(position);
    let sets =
        if repair::is_written_back(&read) { view.ring.write_sets(position) } else { Vec::new() };
    if let ([node], [] | [_]) = (replicas.nodes, &sets[..]) {
        let answer = cx.read(*node, read.clone()).await?;
        return check_answer(&read, answer).map(Some);
    }
    let mut old = false;
    let mut plan = DigestPlan::new(view, &read, replicas, need);
    // The attempt with digests does not count: it fails whenever the replicas differ.
    for _ in 0..ATTEMPTS_MAX + usize::from(plan.has_digests()) {
        let collected = if old {
            Some(Box::pin(repair::read_collected_counts(cx, position)).await)
        } else {
            None
        };
        let mut damaged = Vec::new();
        let failed =
            |node, error: &PeerError| damaged.extend(is_damaged_row_error(error).then_some(node));
        let asked = (replicas, need);
        let answers = if matches!(read, Read::Scan { .. }) {
            let read = &read;
            let call = |node| {
                Box::pin(async move { check_intact(read, cx.read(node, read.clone()).await?) })
            };
            Box::pin(hedged_read_of_sets(cx, asked, &sets, call, failed)).await?
        } else {
            let answers = hedged_read_of_sets(cx, asked, &sets, |node| plan.ask(cx, node), failed);
            match answers.await {
                // This read needs more replicas than usual, as before a write with two copies. The
                // others may suffice to restore a damaged row, so a retry can succeed.
                Err(error) if need > replicas.read_quorum() => {
                    return Err(make_damage_retryable(cx, error));
                }
                answers => answers?,
            }
        };
        plan = DigestPlan::without_digests(&read);
        let (nodes, mut answers): (Vec<_>, Vec<_>) = answers.into_iter().unzip();
        if let Some(agreed) = find_agreed(&answers)
            && damaged.is_empty()
            && repair::has_read_quorums(view, position, &nodes)
        {
            return check_answer(&read, answers.swap_remove(agreed)).map(Some);
        }
        let Some(answers) = expand_digests(answers) else { continue };
        let answers: Vec<Answer> = answers
            .into_iter()
            .map(|answer| check_answer(&read, answer))
            .collect::<Result<_, _>>()?;
        let merged = merge_replica_answers(&read, &answers)?;
        let responses = (&nodes[..], &answers[..]);
        let terms = RepairConditions { guards, collected: collected.as_ref() };
        let repair = repair::repair_sharded(cx, position, &read, responses, &merged, terms);
        match Box::pin(repair).await? {
            RepairOutcome::Done => {
                if !damaged.is_empty() {
                    restore_rows(cx, &damaged, (&read, &merged));
                }
                return Ok(Some(merged));
            }
            RepairOutcome::Replaced => {}
            RepairOutcome::Refused => return Ok(None),
            RepairOutcome::MaybeCollected => old = true,
            RepairOutcome::SourceDamaged => {
                // A read of anything but an object fails. Only the damaged replica may know the
                // object of a completed upload, so the client must wait for the repair of tables.
                let Read::Object { payload, .. } = &mut read else {
                    return Err(PeerError::Syncing);
                };
                // Read again with the payload. The damaged replica then fails, so others answer in
                // its place, and its payload is restored from theirs.
                *payload = true;
                plan = DigestPlan::without_digests(&read);
            }
        }
    }
    Err(PeerError::Busy)
}

/// Merges the answers of several replicas.
pub(super) fn merge_replica_answers(read: &Read, answers: &[Answer]) -> Result<Answer, PeerError> {
    let mut answers = answers.iter().cloned();
    let first = answers.next().expect("a quorum has at least one answer");
    answers
        .try_fold(first, |merged, answer| merge::answers(read, merged, answer))
        .map_err(PeerError::Store)
}

/// Checks that the answer matches the question: a peer may send anything.
pub(super) fn check_answer(read: &Read, answer: Answer) -> Result<Answer, PeerError> {
    let fits = match (read, &answer) {
        (Read::Get(keys), Answer::Values(values)) => keys.len() == values.len(),
        (Read::Scan { limit, .. }, Answer::Rows(rows)) => rows.len() <= *limit,
        (Read::List(list), Answer::Listing(listing)) => listing.entries.len() <= list.limit,
        (Read::Object { .. }, Answer::Object(_)) => true,
        (other, _) => {
            log::warn!("a node answered {other:?} with something else");
            false
        }
    };
    if fits { Ok(answer) } else { Err(PeerError::Malformed) }
}
