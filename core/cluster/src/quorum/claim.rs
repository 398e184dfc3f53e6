//! Consensus on conditional writes: counts the replicas' answers to claims and proposals.
//! [`mews_store::claim`] is a replica's part.

use bytes::Bytes;
use mews_base::{
    id::{NodeId, Position, VersionId},
    time::{Instant, Timestamp},
};
use mews_store::{
    Answer, Batch, ClaimReply, Guard, ObjectReply, Op, Outcome, Read, Stored, Table,
    claim::ProcessId,
    table::{self, merge::Row, object::ObjectRow},
};

use super::{
    hedged::PendingCalls,
    prefer_temporary,
    read::merge_replica_answers,
    repair::{self, RepairConditions, RepairOutcome},
    timer::WriteTimer,
};
use crate::{
    effect::PeerError,
    flow::{Either, either},
    task::{Cx, Reason, Wait},
    view::{Replicas, View},
};

/// The outcome of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimOutcome {
    Granted(Box<GrantedClaim>),
    /// Too many replicas have promised to refuse ballots smaller than this one.
    Refused(VersionId),
    /// The guard at this index did not hold on too many replicas.
    GuardFailed {
        guard: usize,
    },
}

/// An object row that is proposed, with all that is written with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    pub row: ObjectRow,
    pub payload: Option<Bytes>,
    /// Keys and values of the manifest's pages, if the object has parts.
    pub manifest: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The state of the key on a majority of the replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantedClaim {
    /// The latest object row.
    pub row: Option<ObjectRow>,
    /// Whether the row stands, because a majority has it and nothing later. Otherwise,
    /// [`write_back_latest`] may help.
    pub row_stands: bool,
    /// The row of each replica.
    pub rows: Vec<(NodeId, Option<ObjectReply>)>,
    /// A proposal that comes after the row.
    pub proposal: Option<Proposal>,
    /// Whether a writer other than its own may complete the proposal now.
    pub is_completable: bool,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalOutcome {
    Accepted,
    /// Every replica has refused it, because of a promise for this ballot or a smaller one.
    Refused(VersionId),
    /// No replica has accepted it, because the guard at this index did not hold.
    GuardFailed {
        guard: usize,
    },
    /// Some replicas may have accepted it, and the database of another one is full.
    NoSpace,
    /// Some replicas may have accepted it.
    Uncertain,
}

/// The replicas that have to grant a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimQuorum {
    Majority,
    /// Then no replica has a proposal that is not reported, and none accepts an earlier one again.
    All,
}

/// Claims the key of an object row under this ballot. The view of `cx` must have overlapping
/// quorums ([`Cx::for_deletion`]).
///
/// # Errors
/// [`PeerError`] if too few replicas answer.
pub async fn claim_key(
    cx: &Cx,
    position: Position,
    key: &[u8],
    ballot: VersionId,
    grant: ClaimQuorum,
    guards: Vec<Guard>,
) -> Result<ClaimOutcome, PeerError> {
    let view = cx.view();
    let sets = view.ring.write_sets(position);
    let writer = Some(name_writer(view));
    let op = Op::Claim { key: key.to_vec(), ballot, proposal: None, writer };
    let batch = Batch { guards, ..Batch::new(cx.now().wall, vec![op]) };
    let answers = collect_grants(cx, &sets, batch, Step::Claim(grant)).await;
    if !answers.is_majority(&sets) || (grant == ClaimQuorum::All && !answers.are_unanimous()) {
        if let Some(guard) = answers.failed_guard {
            return Ok(ClaimOutcome::GuardFailed { guard });
        }
        return match (answers.promised, answers.failure) {
            (Some(promised), _) => Ok(ClaimOutcome::Refused(promised)),
            (None, failure) => Err(failure.unwrap_or(PeerError::Unreachable)),
        };
    }
    let proposal = answers.find_proposal().cloned();
    let is_completable = match &proposal {
        Some(proposal) if proposal.row.is_completed_by_vote() => {
            answers.are_unanimous() || answers.knows_all_rivals(&sets)
        }
        Some(_) | None => answers.granted.iter().all(|it| it.proposal.is_none() || it.is_abandoned),
    };
    let row = answers.granted.iter().filter_map(|it| it.row.clone()).reduce(ObjectRow::merge);
    let position_of =
        |row: &Option<ObjectRow>| row.as_ref().map(|it| (it.write_order(), it.rank()));
    let have_row = answers.list_nodes(|grant| position_of(&grant.row) == position_of(&row));
    Ok(ClaimOutcome::Granted(Box::new(GrantedClaim {
        row_stands: is_majority(&sets, &have_row),
        rows: answers.granted.into_iter().map(|it| (it.node, it.encoded_row)).collect(),
        row,
        proposal,
        is_completable,
    })))
}

fn name_writer(view: &View) -> Box<ProcessId> {
    Box::new(ProcessId { node: view.node, boot: view.boot })
}

/// Writes the latest of these rows back, like a read of these replicas. A read of others may find
/// neither that row nor a later one. Returns whether the row stands now.
///
/// # Errors
/// [`PeerError`] if too few replicas answer.
pub async fn write_back_latest(
    cx: &Cx,
    position: Position,
    key: &[u8],
    rows: Vec<(NodeId, Option<ObjectReply>)>,
    guards: &[Guard],
) -> Result<bool, PeerError> {
    let read = Read::Object { key: key.to_vec(), payload: false };
    let (nodes, answers): (Vec<_>, Vec<_>) =
        rows.into_iter().map(|(node, found)| (node, Answer::Object(found))).unzip();
    let merged = merge_replica_answers(&read, &answers)?;
    let responses = (&nodes[..], &answers[..]);
    let terms = RepairConditions { guards, collected: None };
    let repaired = repair::repair_sharded(cx, position, &read, responses, &merged, terms).await?;
    Ok(repaired == RepairOutcome::Done)
}

/// Proposes a row under a ballot that was granted. Once it is accepted, only this row or a later
/// one can follow the one on which its condition held. A replica accepts it only if the guards
/// hold.
pub async fn propose_row(
    cx: &Cx,
    position: Position,
    key: &[u8],
    ballot: VersionId,
    Proposal { row, payload, manifest }: &Proposal,
    guards: Vec<Guard>,
) -> ProposalOutcome {
    let view = cx.view();
    let sets = view.ring.write_sets(position);
    let blocks = manifest.iter().cloned().map(|(key, page)| (key, Stored::Sound(page))).collect();
    let proposal = ObjectReply { row: table::encode(row), inline: payload.clone(), blocks };
    let writer = Some(name_writer(view));
    let op = Op::Claim { key: key.to_vec(), ballot, proposal: Some(proposal), writer };
    let batch = Batch { guards, ..Batch::new(cx.now().wall, vec![op]) };
    let answers = collect_grants(cx, &sets, batch, Step::Proposal).await;
    if answers.is_majority(&sets) {
        return ProposalOutcome::Accepted;
    }
    if answers.promised.is_none() && answers.failure == Some(PeerError::MetadataFull) {
        return ProposalOutcome::NoSpace;
    }
    if !answers.granted.is_empty() || answers.failure.is_some() {
        return ProposalOutcome::Uncertain;
    }
    match (answers.promised, answers.failed_guard) {
        (None, Some(guard)) => ProposalOutcome::GuardFailed { guard },
        (promised, _) => promised.map_or(ProposalOutcome::Uncertain, ProposalOutcome::Refused),
    }
}

fn decode_object_row(found: &ObjectReply) -> Result<ObjectRow, PeerError> {
    table::decode(Table::Object, &found.row).map_err(PeerError::Store)
}

fn decode_proposal(found: ObjectReply) -> Result<Proposal, PeerError> {
    let row = decode_object_row(&found)?;
    let mut manifest = Vec::new();
    for (key, page) in found.blocks {
        manifest.push((key, page.require(Table::Manifest)?));
    }
    Ok(Proposal { row, payload: found.inline, manifest })
}

fn is_majority(sets: &[Replicas<'_>], nodes: &[NodeId]) -> bool {
    sets.iter().all(|set| set.has_write_quorum(nodes))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Claim(ClaimQuorum),
    Proposal,
}

/// What a replica has reported with its grant.
struct Grant {
    node: NodeId,
    row: Option<ObjectRow>,
    encoded_row: Option<ObjectReply>,
    proposal: Option<Proposal>,
    /// Whether the writer of the proposal has ended.
    is_abandoned: bool,
    suspended_until: Option<Timestamp>,
}

#[derive(Default)]
struct ClaimResponses {
    granted: Vec<Grant>,
    /// The greatest ballot that a refusing replica has promised.
    promised: Option<VersionId>,
    /// The guard that did not hold on some replica.
    failed_guard: Option<usize>,
    /// Set if the answer of some replica is unknown. That replica may have granted the request.
    failure: Option<PeerError>,
    /// Whether the round has ended before the last answer.
    has_unheard_replicas: bool,
}

impl ClaimResponses {
    fn record_answer(
        &mut self,
        view: &View,
        node: NodeId,
        answer: Result<Outcome, PeerError>,
    ) -> Result<(), PeerError> {
        let applied = match answer? {
            Outcome::Applied(applied) => applied,
            Outcome::Refused { guard } => {
                self.failed_guard = Some(guard);
                return Ok(());
            }
        };
        match *applied.claimed.ok_or(PeerError::Malformed)? {
            ClaimReply::Granted { row, proposal, abandoned, writer, suspended_until } => {
                self.granted.push(Grant {
                    node,
                    row: row.as_ref().map(decode_object_row).transpose()?,
                    encoded_row: row,
                    proposal: proposal.map(decode_proposal).transpose()?,
                    is_abandoned: abandoned || writer.is_some_and(|it| view.has_ended(it)),
                    suspended_until,
                });
            }
            ClaimReply::Refused { promised } => self.promised = self.promised.max(Some(promised)),
            ClaimReply::Unable => return Err(PeerError::Syncing),
        }
        Ok(())
    }

    fn record_failure(&mut self, error: PeerError) {
        self.failure = Some(prefer_temporary(self.failure.take(), error));
    }

    fn list_nodes(&self, is_wanted: impl Fn(&Grant) -> bool) -> Vec<NodeId> {
        self.granted.iter().filter(|grant| is_wanted(grant)).map(|grant| grant.node).collect()
    }

    fn is_majority(&self, sets: &[Replicas<'_>]) -> bool {
        is_majority(sets, &self.list_nodes(|_| true))
    }

    /// Whether every replica has granted the request.
    fn are_unanimous(&self) -> bool {
        let has_refusal = self.promised.is_some() || self.failed_guard.is_some();
        !has_refusal && self.failure.is_none() && !self.has_unheard_replicas
    }

    /// The latest proposal, if it comes after all rows.
    fn find_proposal(&self) -> Option<&Proposal> {
        let rows = self.granted.iter().filter_map(|grant| grant.row.as_ref());
        let latest_row = rows.map(ObjectRow::rank).max();
        let proposals = self.granted.iter().filter_map(|grant| grant.proposal.as_ref());
        let latest = proposals.max_by_key(|proposal| proposal.row.rank());
        latest.filter(|proposal| Some(proposal.row.rank()) > latest_row)
    }

    /// Whether a majority has granted the claim, and none of it can have forgotten a rival of the
    /// latest proposal. The row of such a rival may wait at an absent replica. It has a later
    /// place, so it would replace a write completed by a vote.
    fn knows_all_rivals(&self, sets: &[Replicas<'_>]) -> bool {
        let proposal = self.find_proposal().filter(|it| it.row.is_completed_by_vote());
        let proposed_at = proposal.and_then(|it| it.row.ballot()).map(|it| it.stamp().wall());
        let remembers =
            |grant: &Grant| proposed_at.is_none_or(|at| grant.suspended_until <= Some(at));
        is_majority(sets, &self.list_nodes(remembers))
    }

    /// Whether the round has failed, so that the answers of late replicas are not worth a wait.
    fn is_refused(&self, sets: &[Replicas<'_>], step: Step, pending: &[NodeId]) -> bool {
        let may_succeed = || is_majority(sets, &[&self.list_nodes(|_| true), pending].concat());
        match step {
            Step::Claim(ClaimQuorum::All) => false,
            Step::Claim(ClaimQuorum::Majority) => {
                self.promised.is_some() || (self.failed_guard.is_some() && !may_succeed())
            }
            // A failed guard ends the write only if all replicas confirm it.
            Step::Proposal => self.promised.is_some(),
        }
    }
}

/// Asks all replicas, until enough have granted the request, or only late ones could still save it.
async fn collect_grants(
    cx: &Cx,
    sets: &[Replicas<'_>],
    batch: Batch,
    step: Step,
) -> ClaimResponses {
    let view = cx.view();
    let mut pending = PendingCalls::new();
    let mut nodes: Vec<NodeId> = sets.iter().flat_map(|set| set.nodes).copied().collect();
    nodes.sort_unstable();
    nodes.dedup();
    let mut timer = WriteTimer::for_claim(cx, sets);
    let mut answers = ClaimResponses::default();
    for node in nodes {
        if node == view.node && view.recovering {
            // It has lost its promises.
            answers.record_failure(PeerError::Syncing);
            continue;
        }
        pending.push(node, cx.commit(node, batch.clone()));
    }
    let sent_at = cx.now().mono;
    let needs_all = step == Step::Claim(ClaimQuorum::All);
    while !pending.is_empty() && (needs_all || !answers.knows_all_rivals(sets)) {
        let awaited: Vec<NodeId> = pending.keys().copied().collect();
        let next = timer.wait_for_answer(&mut pending, |node| *node);
        let (node, answer) = if answers.is_refused(sets, step, &awaited) {
            match either(next, wait_until_late(cx, &awaited, sent_at)).await {
                Either::Left(answer) => answer,
                Either::Right(()) => {
                    answers.record_failure(PeerError::TimedOut);
                    break;
                }
            }
        } else {
            next.await
        };
        if let Err(error) = answers.record_answer(view, node, answer) {
            answers.record_failure(error);
        }
    }
    answers.has_unheard_replicas = !pending.is_empty();
    pending.into_calls().for_each(Wait::detach);
    answers
}

/// Returns once all these nodes are late. The view of a request does not show the nodes that have
/// become late since its start.
async fn wait_until_late(cx: &Cx, nodes: &[NodeId], sent_at: Instant) {
    let view = cx.view();
    let prompt = nodes.iter().filter(|node| !view.is_late(**node));
    if let Some(time) = prompt.map(|node| view.estimate_commit_time(*node)).max() {
        let pause = sent_at.after(time).since(cx.now().mono);
        cx.sleep(pause, Reason("the last answers to a refused round")).await;
    }
}
