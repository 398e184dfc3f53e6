//! Consensus on bucket names, by a majority of the nodes with a full copy. If two nodes create a
//! bucket with the same name at once, one of them wins, and the other learns of it.
//!
//! This is CASPaxos (Rystsov, 2018): a register per name, changed by prepare and accept, without a
//! log or a leader. The acceptors are rows of [`Table::Ballot`]. An acceptor's step is a
//! compare-and-swap of its row ([`Guard::Unchanged`]), which is atomic in its node's writer.
//!
//! The register's value is the [`AliasRow`] itself. An alias row that is later than any accepted
//! proposal also counts as the value. Such rows are older than ballots, or come from acceptors that
//! a layout change has left behind. That is safe, because a proposal only ever replaces a row with
//! a later one.
//!
//! A proposal carries all rows that belong to it. A proposer that finds an accepted proposal
//! finishes it first. So a change that a crash has interrupted is either complete or gone, never
//! partial.

use std::collections::BTreeSet;

use mews_base::{
    backoff::Backoff,
    id::{BucketId, NodeId},
    time::Stamp,
};
use mews_store::{
    Batch, Guard, Op, Outcome, Read, Stored, Table,
    table::{
        self,
        access::{AliasRow, Lww},
        ballot::{Accepted, Ballot, BallotRow, FullCopyRow},
        merge,
    },
};

use super::{
    get_local, hedged::PendingCalls, prefer_temporary, timer::WriteTimer,
    write_full_copy_to_majority,
};
use crate::{
    effect::PeerError,
    task::{Cx, Reason},
    view::Replicas,
};

/// The maximum number of rounds lost to other proposers. Each wait is longer than the last, with
/// random jitter, so that one proposer gets through.
const ROUNDS_MAX: u32 = 24;

/// The maximum number of rounds in which nodes fail that had just answered.
const FAILURES_MAX: u32 = 3;

/// The pauses between rounds of consensus. The first is about a round trip.
pub const ROUND_BACKOFF: Backoff = Backoff::from_millis(10, 640);

/// A new value for a name.
#[derive(Clone, Debug)]
pub struct NameChange {
    /// Later than the alias that it replaces.
    pub alias: AliasRow,
    /// Other rows that become visible together with the alias.
    pub rows: Vec<FullCopyRow>,
}

/// Changes the value of `name`. `decide` gets the current value and returns the new one, or `None`
/// to keep it. It may be called several times. Returns the final value, once it is settled and
/// written to the full-copy tables.
///
/// # Errors
/// [`PeerError`] if no majority answers, or others keep changing the name. The change may still
/// take effect later.
pub async fn change_alias(
    cx: &Cx,
    name: &str,
    decide: impl Fn(&AliasRow) -> Option<NameChange>,
) -> Result<AliasRow, PeerError> {
    let mut failures = 0;
    let mut finished = None;
    let mut proposer = Proposer::new(cx, name);
    for round in 0..ROUNDS_MAX {
        if round > 0 {
            let pause = ROUND_BACKOFF.random_delay(round, cx.random());
            cx.sleep(pause, Reason("letting another proposer finish")).await;
        }
        match proposer.run_round(&decide, finished.as_ref()).await {
            Ok(RoundOutcome::Decided(settled)) => return Ok(settled),
            Ok(RoundOutcome::FinishedOther(ballot)) => finished = Some(ballot),
            Ok(RoundOutcome::Lost) => {}
            Err(RoundError::NoMajority(error)) => return Err(error),
            Err(RoundError::Interrupted(error)) => {
                failures += 1;
                if failures == FAILURES_MAX {
                    return Err(error);
                }
            }
        }
    }
    Err(PeerError::Busy)
}

/// Finishes a change of `name` whose rows have not reached all nodes; false if there is none. A
/// failed creation may have reached a single node, and this node may have acknowledged objects in
/// the new bucket.
///
/// # Errors
/// As [`change_alias`].
pub async fn finish_alias_change(cx: &Cx, name: &str) -> Result<bool, PeerError> {
    let proposer = Proposer::new(cx, name);
    let acceptors = proposer.read_acceptors().await?;
    let (_, Some(accepted)) = proposer.current_value(&acceptors) else { return Ok(false) };
    if !is_half_done(&accepted, &acceptors) && has_rows_locally(cx, &accepted).await? {
        return Ok(false);
    }
    change_alias(cx, name, |_| None).await?;
    Ok(true)
}

/// Whether this node has the rows of a proposal. Its alias proves nothing: anti-entropy copies one
/// table after the other.
async fn has_rows_locally(cx: &Cx, accepted: &Accepted) -> Result<bool, PeerError> {
    for row in &accepted.rows {
        let table = row.table().ok_or(PeerError::Malformed)?;
        let local = get_local(cx, vec![(table, row.key.clone())]).await?;
        let Some(local) = local.into_iter().next().flatten() else { return Ok(false) };
        let local = local.require(table)?;
        let merged = merge::merge_encoded(table, local.clone(), row.value.clone());
        if merged.map_err(PeerError::Store)? != local {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The state of an acceptor, as read.
struct Acceptor {
    /// The encoded row, for the compare-and-swap.
    value: Option<Stored>,
    row: BallotRow,
    alias: Option<AliasRow>,
}

/// The reason for which a round ended early.
enum RoundError {
    /// Too few nodes answer at all.
    NoMajority(PeerError),
    /// Nodes that had answered before have failed.
    Interrupted(PeerError),
}

/// The outcome of a round.
enum RoundOutcome {
    /// The value of the name.
    Decided(AliasRow),
    /// Another proposer's incomplete change, now finished. The round did not make its own change.
    FinishedOther(AliasRow),
    /// Another proposer interfered.
    Lost,
}

struct Proposer<'a> {
    cx: &'a Cx,
    key: Vec<u8>,
    sets: Vec<Replicas<'a>>,
    /// The nodes whose commits are late or have failed. With a hung or full disk, a node still
    /// answers reads at once.
    sick_nodes: BTreeSet<NodeId>,
}

impl<'a> Proposer<'a> {
    fn new(cx: &'a Cx, name: &str) -> Self {
        let sets = cx.view().ring.full_copy_write_sets();
        Self {
            cx,
            key: name.as_bytes().to_vec(),
            sets,
            sick_nodes: cx.view().late_nodes.iter().copied().collect(),
        }
    }

    /// `finished` is the value that earlier rounds have written to the tables.
    async fn run_round(
        &mut self,
        decide: impl Fn(&AliasRow) -> Option<NameChange>,
        finished: Option<&AliasRow>,
    ) -> Result<RoundOutcome, RoundError> {
        let acceptors = self.read_acceptors().await.map_err(RoundError::NoMajority)?;
        let highest = acceptors.iter().map(|(_, acceptor)| acceptor.row.promised).max();
        let ballot = Ballot {
            counter: highest.unwrap_or_default().counter.saturating_add(1),
            node: self.cx.view().node,
            random: u64::from_be_bytes(self.cx.random()),
        };
        let promised: Vec<(NodeId, Option<Stored>, BallotRow)> = acceptors
            .iter()
            .map(|(node, acceptor)| {
                let row = BallotRow { promised: ballot, ..acceptor.row.clone() };
                (*node, acceptor.value.clone(), row)
            })
            .collect();
        let Some(promised) = self.compare_and_swap(promised).await? else {
            return Ok(RoundOutcome::Lost);
        };
        let (current, accepted) = self.current_value(&acceptors);
        let half_done = accepted.as_ref().is_some_and(|accepted| {
            finished != Some(&accepted.alias) && is_half_done(accepted, &acceptors)
        });
        let change = decide(&current);
        let has_change = change.is_some();
        let proposal = match (change, accepted) {
            // Its rows are on too few nodes. Once another value replaces it, nobody would know of
            // them.
            (Some(_), Some(accepted)) if half_done => Accepted { ballot, ..accepted },
            (Some(change), _) => Accepted { ballot, alias: change.alias, rows: change.rows },
            (None, Some(accepted)) => Accepted { ballot, ..accepted },
            // The value is in the table only: it is settled, and there is nothing to finish.
            (None, None) => return Ok(RoundOutcome::Decided(current)),
        };
        let next = promised.into_iter().map(|(node, row)| {
            let accepted = Some(proposal.clone());
            (
                node,
                Some(Stored::Sound(table::encode(&row))),
                BallotRow { promised: ballot, accepted },
            )
        });
        if self.compare_and_swap(next.collect()).await?.is_none() {
            return Ok(RoundOutcome::Lost);
        }
        self.publish(&proposal).await.map_err(RoundError::Interrupted)?;
        Ok(match has_change && half_done {
            true => RoundOutcome::FinishedOther(proposal.alias),
            false => RoundOutcome::Decided(proposal.alias),
        })
    }

    /// The register's value among a majority, and the proposal that it comes from, if any.
    fn current_value(&self, acceptors: &[(NodeId, Acceptor)]) -> (AliasRow, Option<Accepted>) {
        let accepted = acceptors.iter().filter_map(|(_, each)| each.row.accepted.as_ref());
        let accepted = accepted.max_by_key(|accepted| accepted.ballot).cloned();
        let rows = acceptors.iter().filter_map(|(_, each)| each.alias.clone());
        let stored = rows.reduce(merge::Row::merge);
        let none = AliasRow { bucket: Lww { at: Stamp(0), value: None } };
        match (stored, accepted) {
            (Some(stored), Some(accepted)) if stored.bucket.at > accepted.alias.bucket.at => {
                (stored, None)
            }
            (_, Some(accepted)) => (accepted.alias.clone(), Some(accepted)),
            (stored, None) => (stored.unwrap_or(none), None),
        }
    }

    /// Reads a majority. A round asks only these nodes, so the read goes on while others could
    /// replace the sick ones.
    async fn read_acceptors(&self) -> Result<Vec<(NodeId, Acceptor)>, PeerError> {
        let keys = vec![(Table::Ballot, self.key.clone()), (Table::Alias, self.key.clone())];
        let read = Read::Get(keys);
        let mut pending = PendingCalls::new();
        for node in self.nodes() {
            pending.push(node, self.cx.read(node, read.clone()));
        }
        let mut answers = Vec::new();
        let mut failure = None;
        while !self.is_majority(&answers, |(node, _)| *node)
            || self.can_avoid_sick_nodes(&answers, pending.keys().copied())
        {
            if pending.is_empty() {
                return Err(failure.unwrap_or(PeerError::Unreachable));
            }
            let (node, answer) = pending.next().await;
            let answer = answer.and_then(|answer| super::read::check_answer(&read, answer));
            match answer.and_then(|answer| decode_acceptor(answer.into_values())) {
                Ok(acceptor) => answers.push((node, acceptor)),
                Err(error) => failure = Some(prefer_temporary(failure.take(), error)),
            }
        }
        Ok(answers)
    }

    /// Whether the healthy nodes that have answered are no majority, but would be one with those
    /// that are about to answer.
    fn can_avoid_sick_nodes(
        &self,
        answers: &[(NodeId, Acceptor)],
        pending: impl Iterator<Item = NodeId>,
    ) -> bool {
        let is_healthy =
            |node: &NodeId| !self.sick_nodes.contains(node) && self.cx.view().is_up(*node);
        let mut healthy = Vec::from_iter(answers.iter().map(|(node, _)| *node).filter(is_healthy));
        let has_majority = self.is_majority(&healthy, |node| *node);
        healthy.extend(pending.filter(is_healthy));
        !has_majority && self.is_majority(&healthy, |node| *node)
    }

    /// Swaps the acceptors' rows, if unchanged. Returns the swapped ones if they are a majority.
    async fn compare_and_swap(
        &mut self,
        rows: Vec<(NodeId, Option<Stored>, BallotRow)>,
    ) -> Result<Option<Vec<(NodeId, BallotRow)>>, RoundError> {
        let table = Table::Ballot;
        let key = self.key.clone();
        let mut pending = PendingCalls::new();
        for (node, before, row) in rows {
            let op =
                Op::Merge { table, key: key.clone(), value: table::encode(&row), inline: None };
            let guard = match before {
                Some(value) => Guard::Unchanged { table, key: key.clone(), value },
                None => Guard::Absent { table, key: key.clone() },
            };
            let batch = Batch::new(self.cx.now().wall, vec![op]).with_guard(guard);
            pending.push((node, row), self.cx.commit(node, batch));
        }
        let mut timer = WriteTimer::for_commit(self.cx, &self.sets);
        let mut swapped = Vec::new();
        let mut failure = None;
        while !self.is_majority(&swapped, |(node, _)| *node) {
            if pending.is_empty() {
                return failure.map_or(Ok(None), |error| Err(RoundError::Interrupted(error)));
            }
            let (what, outcome) = timer.wait_for_answer(&mut pending, |(node, _)| *node).await;
            match outcome {
                Ok(Outcome::Applied(_)) => swapped.push(what),
                Ok(Outcome::Refused { .. }) => {}
                Err(error) => {
                    self.sick_nodes.insert(what.0);
                    failure = Some(prefer_temporary(failure.take(), error));
                }
            }
        }
        Ok(Some(swapped))
    }

    /// Writes a settled proposal to the tables.
    async fn publish(&self, settled: &Accepted) -> Result<(), PeerError> {
        let mut ops = vec![Op::merge(self.key.clone(), &settled.alias)];
        for row in &settled.rows {
            // A proposer of a later release may have tables that this one does not know.
            let table = row.table().ok_or(PeerError::Malformed)?;
            let key = row.key.clone();
            let value = row.value.clone();
            ops.push(Op::Merge { table, key, value, inline: None });
        }
        let batch = Batch::new(self.cx.now().wall, ops);
        match write_full_copy_to_majority(self.cx, batch).await? {
            Outcome::Applied(_) => Ok(()),
            Outcome::Refused { guard } => panic!("guard {guard} of a batch without guards"),
        }
    }

    fn nodes(&self) -> Vec<NodeId> {
        let members = self.sets.iter().flat_map(|set| set.nodes).copied();
        // A recovering node has lost its promises, and would promise anything.
        let lost = self.cx.view().recovering.then_some(self.cx.view().node);
        let mut nodes: Vec<NodeId> = members.filter(|node| Some(*node) != lost).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Whether these are a majority in each layout in force. Any two such groups share a node.
    fn is_majority<T>(&self, responses: &[T], node: impl Fn(&T) -> NodeId) -> bool {
        self.sets.iter().all(|set| {
            let counted = responses.iter().filter(|each| set.nodes.contains(&node(each))).count();
            counted > set.nodes.len() / 2
        })
    }
}

/// Whether some acceptor lacks rows of the proposal.
fn is_half_done(accepted: &Accepted, acceptors: &[(NodeId, Acceptor)]) -> bool {
    let has_alias = |acceptor: &Acceptor| {
        let alias = acceptor.alias.as_ref();
        alias.is_some_and(|alias| alias.bucket.at >= accepted.alias.bucket.at)
    };
    !accepted.rows.is_empty() && !acceptors.iter().all(|(_, acceptor)| has_alias(acceptor))
}

fn decode_acceptor(values: Vec<Option<Stored>>) -> Result<Acceptor, PeerError> {
    let mut values = values.into_iter();
    let value = values.next().flatten();
    let alias = values.next().flatten();
    let row = value.as_ref().map(|value| table::decode(Table::Ballot, value));
    let row = row.transpose().map_err(PeerError::Store)?.unwrap_or_default();
    let alias = alias.map(|value| table::decode(Table::Alias, value));
    Ok(Acceptor { value, row, alias: alias.transpose().map_err(PeerError::Store)? })
}

/// Removes the alias `name` of `bucket`. Does nothing if the name belongs to something else by now.
pub async fn release_alias(cx: &Cx, name: &str, bucket: BucketId) -> Result<AliasRow, PeerError> {
    let now = cx.now().wall;
    change_alias(cx, name, |current| {
        let at = Stamp::later_than(now, current.bucket.at);
        let alias = AliasRow { bucket: Lww { at, value: None } };
        let is_ours = current.bucket.value == Some(bucket);
        is_ours.then(|| NameChange { alias, rows: Vec::new() })
    })
    .await
}
