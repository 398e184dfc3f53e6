//! Consensus on conditional writes: counts the replicas' answers to claims and proposals. [`mews_store::claim`] is a
//! replica's part.

use bytes::Bytes;
use mews_base::{
    id::{NodeId, Position, VersionId},
    level::Feature,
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
    task::{Cx, Wait},
    view::Replicas,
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
    /// Whether the row stands, because a majority has it and nothing later. Otherwise, [`write_back_latest`] may help.
    pub row_stands: bool,
    /// The row of each replica.
    pub rows: Vec<(NodeId, Option<ObjectReply>)>,
    /// A proposal that comes after the row.
    pub proposal: Option<Proposal>,
    /// Whether the writer of the proposal has ended. Otherwise, it may be about to write the row.
    pub abandoned: bool,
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

/// Claims the key of an object row under this ballot. The view of `cx` must have overlapping quorums
/// ([`Cx::for_deletion`]).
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
    let sets = cx.view().ring.write_sets(position);
    let op = Op::Claim { key: key.to_vec(), ballot, proposal: None, writer: None };
    let batch = Batch { guards, ..Batch::new(cx.now().wall, vec![op]) };
    let answers = collect_grants(cx, &sets, batch, grant).await;
    if !answers.are_enough(&sets, grant) {
        if let Some(guard) = answers.failed_guard {
            return Ok(ClaimOutcome::GuardFailed { guard });
        }
        return match (answers.promised, answers.failure) {
            (Some(promised), _) => Ok(ClaimOutcome::Refused(promised)),
            (None, failure) => Err(failure.unwrap_or(PeerError::Unreachable)),
        };
    }
    let mut row: Option<ObjectRow> = None;
    let mut proposal: Option<Proposal> = None;
    let mut rows = Vec::new();
    let mut places = Vec::new();
    let mut abandoned = true;
    for (node, found, accepted, is_old) in answers.granted {
        let stored = found.as_ref().map(decode_object_row).transpose()?;
        row = match (row, stored.clone()) {
            (Some(row), Some(stored)) => Some(row.merge(stored)),
            (row, stored) => row.or(stored),
        };
        places.push((node, stored.as_ref().map(ObjectRow::write_order)));
        rows.push((node, found));
        if let Some(found) = accepted {
            let accepted = decode_object_row(&found)?;
            abandoned &= is_old;
            if proposal
                .as_ref()
                .is_none_or(|latest| accepted.write_order() > latest.row.write_order())
            {
                let payload = found.inline;
                let mut manifest = Vec::new();
                for (key, page) in found.blocks {
                    manifest.push((key, page.require(Table::Manifest)?));
                }
                proposal = Some(Proposal { row: accepted, payload, manifest });
            }
        }
    }
    let place = row.as_ref().map(ObjectRow::write_order);
    let have = places.into_iter().filter(|(_, stored)| *stored == place);
    let have: Vec<NodeId> = have.map(|(node, _)| node).collect();
    Ok(ClaimOutcome::Granted(Box::new(GrantedClaim {
        row_stands: sets.iter().all(|set| set.has_write_quorum(&have)),
        proposal: proposal.filter(|proposal| Some(proposal.row.write_order()) > place),
        row,
        rows,
        abandoned,
    })))
}

/// Writes the latest of these rows back, like a read of these replicas. A read of others may find neither that row nor
/// a later one. Returns whether the row stands now.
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

/// Proposes a row under a ballot that was granted. Once it is accepted, only this row or a later one can follow the one
/// on which its condition held. A replica accepts it only if the guards hold.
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
    let is_understood = view.supports(Feature::ClaimWriters);
    let writer = is_understood.then(|| Box::new(ProcessId { node: view.node, boot: view.boot }));
    let op = Op::Claim { key: key.to_vec(), ballot, proposal: Some(proposal), writer };
    let batch = Batch { guards, ..Batch::new(cx.now().wall, vec![op]) };
    let answers = collect_grants(cx, &sets, batch, ClaimQuorum::Majority).await;
    if answers.is_majority(&sets) {
        return ProposalOutcome::Accepted;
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

#[derive(Default)]
struct ClaimResponses {
    /// Each replica's row and proposal, and whether that is abandoned.
    granted: Vec<(NodeId, Option<ObjectReply>, Option<ObjectReply>, bool)>,
    /// The greatest ballot that a refusing replica has promised.
    promised: Option<VersionId>,
    /// The guard that did not hold on some replica.
    failed_guard: Option<usize>,
    failure: Option<PeerError>,
}

impl ClaimResponses {
    fn is_majority(&self, sets: &[Replicas<'_>]) -> bool {
        let granted: Vec<NodeId> = self.granted.iter().map(|(node, ..)| *node).collect();
        sets.iter().all(|set| set.has_write_quorum(&granted))
    }

    fn are_enough(&self, sets: &[Replicas<'_>], grant: ClaimQuorum) -> bool {
        let are_all =
            || self.promised.is_none() && self.failed_guard.is_none() && self.failure.is_none();
        self.is_majority(sets) && (grant == ClaimQuorum::Majority || are_all())
    }
}

/// Asks all replicas, until enough have granted it or all have answered.
async fn collect_grants(
    cx: &Cx,
    sets: &[Replicas<'_>],
    batch: Batch,
    grant: ClaimQuorum,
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
            answers.failure = Some(PeerError::Syncing);
            continue;
        }
        pending.push(node, cx.commit(node, batch.clone()));
    }
    while !pending.is_empty() && (grant == ClaimQuorum::All || !answers.is_majority(sets)) {
        let (node, answer) = timer.wait_for_answer(&mut pending, |node| *node).await;
        let error = match answer {
            Ok(Outcome::Applied(applied)) => match applied.claimed.map(|claimed| *claimed) {
                Some(ClaimReply::Granted { row, proposal, abandoned, writer }) => {
                    let abandoned =
                        abandoned || writer.is_some_and(|writer| view.has_ended(writer));
                    answers.granted.push((node, row, proposal, abandoned));
                    continue;
                }
                Some(ClaimReply::Refused { promised }) => {
                    answers.promised = answers.promised.max(Some(promised));
                    continue;
                }
                Some(ClaimReply::Unable) => PeerError::Syncing,
                None => PeerError::Malformed,
            },
            Ok(Outcome::Refused { guard }) => {
                answers.failed_guard = Some(guard);
                continue;
            }
            Err(error) => error,
        };
        answers.failure = Some(prefer_temporary(answers.failure.take(), error));
    }
    pending.into_calls().for_each(Wait::detach);
    answers
}
