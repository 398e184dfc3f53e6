//! Consensus on conditional writes: counts the replicas' answers to claims and proposals. [`mews_store::claim`] is a
//! replica's part.

use bytes::Bytes;
use mews_base::{
    id::{NodeId, Position, VersionId},
    level::Item,
};
use mews_store::{
    Answer, Batch, Claimed, Found, Guard, Op, Outcome, Read, Table,
    claim::Process,
    table::{self, merge::Row, object::ObjectRow},
};

use super::{
    ask::Open,
    graver,
    read::merged,
    repair::{self, Repaired, Terms},
};
use crate::{
    effect::PeerError,
    task::{Cx, Wait},
    view::{Replicas, View},
};

/// The outcome of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claims {
    Granted(Box<Granted>),
    /// Too many replicas have promised to refuse ballots smaller than this one.
    Refused(VersionId),
    /// The guard at this index did not hold on too many replicas.
    Unwanted {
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
pub struct Granted {
    /// The latest object row.
    pub row: Option<ObjectRow>,
    /// Whether the row stands, because a majority has it and nothing later. Otherwise, [`write_back`] may help.
    pub stands: bool,
    /// The row of each replica.
    pub rows: Vec<(NodeId, Option<Found>)>,
    /// A proposal that comes after the row.
    pub proposal: Option<Proposal>,
    /// Whether the writer of the proposal has ended. Otherwise, it may be about to write the row.
    pub abandoned: bool,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proposed {
    Accepted,
    /// Every replica has refused it, because of a promise for this ballot or a smaller one.
    Refused(VersionId),
    /// No replica has accepted it, because the guard at this index did not hold.
    Unwanted {
        guard: usize,
    },
    /// Some replicas may have accepted it.
    Uncertain,
}

/// The replicas that have to grant a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grant {
    Majority,
    /// Then no replica has a proposal that is not reported, and none accepts an earlier one again.
    All,
}

/// Claims the key of an object row under this ballot. `view` must have overlapping quorums
/// ([`View::for_deletion`]).
///
/// # Errors
/// [`PeerError`] if too few replicas answer.
pub async fn claim(
    cx: Cx,
    view: &View,
    position: Position,
    key: &[u8],
    ballot: VersionId,
    grant: Grant,
    guards: Vec<Guard>,
) -> Result<Claims, PeerError> {
    let sets = view.ring.write_sets(position);
    let op = Op::Claim { key: key.to_vec(), ballot, proposal: None, writer: None };
    let batch = Batch { guards, ..Batch::new(cx.now().wall, vec![op]) };
    let answers = ask(cx, view, &sets, batch, grant).await;
    if !answers.are_enough(&sets, grant) {
        if let Some(guard) = answers.refused {
            return Ok(Claims::Unwanted { guard });
        }
        return match (answers.promised, answers.failure) {
            (Some(promised), _) => Ok(Claims::Refused(promised)),
            (None, failure) => Err(failure.unwrap_or(PeerError::Unreachable)),
        };
    }
    let (mut row, mut proposal): (Option<ObjectRow>, Option<Proposal>) = (None, None);
    let (mut rows, mut places, mut abandoned) = (Vec::new(), Vec::new(), true);
    for (node, found, accepted, is_old) in answers.granted {
        let stored = found.as_ref().map(decode).transpose()?;
        row = match (row, stored.clone()) {
            (Some(row), Some(stored)) => Some(row.merge(stored)),
            (row, stored) => row.or(stored),
        };
        places.push((node, stored.as_ref().map(ObjectRow::place)));
        rows.push((node, found));
        if let Some(found) = accepted {
            let accepted = decode(&found)?;
            abandoned &= is_old;
            if proposal.as_ref().is_none_or(|latest| accepted.place() > latest.row.place()) {
                let (payload, manifest) = (found.inline, found.blocks);
                proposal = Some(Proposal { row: accepted, payload, manifest });
            }
        }
    }
    let place = row.as_ref().map(ObjectRow::place);
    let have = places.into_iter().filter(|(_, stored)| *stored == place);
    let have: Vec<NodeId> = have.map(|(node, _)| node).collect();
    Ok(Claims::Granted(Box::new(Granted {
        stands: sets.iter().all(|set| is_majority(set, &have)),
        proposal: proposal.filter(|proposal| Some(proposal.row.place()) > place),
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
pub async fn write_back(
    cx: Cx,
    view: &View,
    position: Position,
    key: &[u8],
    rows: Vec<(NodeId, Option<Found>)>,
    guards: &[Guard],
) -> Result<bool, PeerError> {
    let read = Read::Object { key: key.to_vec(), payload: false };
    let (nodes, answers): (Vec<_>, Vec<_>) =
        rows.into_iter().map(|(node, found)| (node, Answer::Object(found))).unzip();
    let merged = merged(&read, &answers)?;
    let (heard, terms) = ((&nodes[..], &answers[..]), Terms { guards, collected: None });
    let repaired = repair::sharded(cx, view, position, &read, heard, &merged, terms).await?;
    Ok(repaired == Repaired::Done)
}

/// Proposes a row under a ballot that was granted. Once it is accepted, only this row or a later one can follow the one
/// on which its condition held. A replica accepts it only if the guards hold.
pub async fn propose(
    cx: Cx,
    view: &View,
    position: Position,
    key: &[u8],
    ballot: VersionId,
    Proposal { row, payload, manifest }: &Proposal,
    guards: Vec<Guard>,
) -> Proposed {
    let sets = view.ring.write_sets(position);
    let proposal =
        Found { row: table::encode(row), inline: payload.clone(), blocks: manifest.clone() };
    let is_understood = view.check_level(Item::Field { of: "Op", name: "Claim.writer" }).is_ok();
    let writer = is_understood.then(|| Box::new(Process { node: view.node, boot: view.boot }));
    let op = Op::Claim { key: key.to_vec(), ballot, proposal: Some(proposal), writer };
    let batch = Batch { guards, ..Batch::new(cx.now().wall, vec![op]) };
    let answers = ask(cx, view, &sets, batch, Grant::Majority).await;
    if answers.is_majority(&sets) {
        return Proposed::Accepted;
    }
    if !answers.granted.is_empty() || answers.failure.is_some() {
        return Proposed::Uncertain;
    }
    match (answers.promised, answers.refused) {
        (None, Some(guard)) => Proposed::Unwanted { guard },
        (promised, _) => promised.map_or(Proposed::Uncertain, Proposed::Refused),
    }
}

fn decode(found: &Found) -> Result<ObjectRow, PeerError> {
    table::decode(Table::Object, &found.row).map_err(PeerError::Store)
}

fn is_majority(set: &Replicas<'_>, nodes: &[NodeId]) -> bool {
    set.nodes.iter().filter(|node| nodes.contains(node)).count() >= set.write_quorum()
}

#[derive(Default)]
struct Answers {
    /// Each replica's row and proposal, and whether that is abandoned.
    granted: Vec<(NodeId, Option<Found>, Option<Found>, bool)>,
    /// The greatest ballot that a refusing replica has promised.
    promised: Option<VersionId>,
    /// The guard that did not hold on some replica.
    refused: Option<usize>,
    failure: Option<PeerError>,
}

impl Answers {
    fn is_majority(&self, sets: &[Replicas<'_>]) -> bool {
        let granted: Vec<NodeId> = self.granted.iter().map(|(node, ..)| *node).collect();
        sets.iter().all(|set| is_majority(set, &granted))
    }

    fn are_enough(&self, sets: &[Replicas<'_>], grant: Grant) -> bool {
        let are_all =
            || self.promised.is_none() && self.refused.is_none() && self.failure.is_none();
        self.is_majority(sets) && (grant == Grant::Majority || are_all())
    }
}

/// Asks all replicas, until enough have granted it or all have answered.
async fn ask(cx: Cx, view: &View, sets: &[Replicas<'_>], batch: Batch, grant: Grant) -> Answers {
    let mut open = Open::new();
    let mut nodes: Vec<NodeId> = sets.iter().flat_map(|set| set.nodes).copied().collect();
    nodes.sort_unstable();
    nodes.dedup();
    let mut answers = Answers::default();
    for node in nodes {
        if node == view.node && view.recovering {
            // It has lost its promises.
            answers.failure = Some(PeerError::Syncing);
            continue;
        }
        open.push(node, cx.commit(node, batch.clone()));
    }
    while !open.is_empty() && (grant == Grant::All || !answers.is_majority(sets)) {
        let (node, answer) = open.next().await;
        let error = match answer {
            Ok(Outcome::Applied(applied)) => match applied.claimed.map(|claimed| *claimed) {
                Some(Claimed::Granted { row, proposal, abandoned, writer }) => {
                    let abandoned =
                        abandoned || writer.is_some_and(|writer| view.has_ended(writer));
                    answers.granted.push((node, row, proposal, abandoned));
                    continue;
                }
                Some(Claimed::Refused { promised }) => {
                    answers.promised = answers.promised.max(Some(promised));
                    continue;
                }
                Some(Claimed::Unable) => PeerError::Syncing,
                None => PeerError::Malformed,
            },
            Ok(Outcome::Refused { guard }) => {
                answers.refused = Some(guard);
                continue;
            }
            Err(error) => error,
        };
        answers.failure = Some(graver(answers.failure.take(), error));
    }
    open.into_calls().for_each(Wait::detach);
    answers
}
