//! Decides whether an object row stands.
//!
//! A row *stands* once a write quorum of each replica set in force has merged it, and a read quorum
//! of each had nothing later at that moment or at an earlier one. No reader returns a row, and no
//! writer acknowledges it as the last one, before it stands. A writer writes again only once its
//! row can never stand. A replica that lacks rows which it should have cannot tell whether a later
//! one exists.
//!
//! A model with three and four replicas, slow clocks, anti-entropy and a layout change was checked
//! exhaustively.
//!
//! One exception is outside that model. A set that reads do not use yet lacks rows anyway, and the
//! set that reads use has each row that stood. So in the future set, it is enough that all members
//! have merged the row, and none has a later one. Otherwise, no row could stand while its only copy
//! moves to a recovering node.

use mews_base::{
    id::{NodeId, Position},
    time::Stamp,
};
use mews_store::{
    Applied, Batch, Op, Outcome, Read, Refusable, Table,
    table::{self, object::ObjectRow},
};

use super::{
    client_write::write_for_client_until_decided,
    read::read_and_repair,
    timer::WriteTimer,
    unsynced::read_unsynced_stamps,
    write::{PendingCommit, write_until_decided},
};
use crate::{
    effect::PeerError,
    rpc::RPC_TIMEOUT,
    task::Cx,
    view::{Replicas, View},
};

/// The outcome of writing an object row that is to be the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LatestWrite {
    /// The row stands, so it is later than all rows that were acknowledged before the write began.
    Done,
    /// The row can never stand, so no reader has seen it or ever will. The writer may write again,
    /// with a stamp later than this.
    Superseded(Stamp),
    /// Undecided, because too few replicas have answered.
    Undecided,
    /// As in [`write()`](super::write()).
    Refused { guard: usize },
}

impl Refusable for LatestWrite {
    fn refused_index(&self) -> Option<usize> {
        if let Self::Refused { guard } = self { Some(*guard) } else { None }
    }
}

/// Whether a replica of `position` is down or late. If the others disagree, [`write_as_latest`]
/// would wait for it, and might stay undecided. The writer then uses [`read_stamps`] instead. This
/// is only a hint: both ways are always correct.
pub fn has_late_replica(view: &View, position: Position) -> bool {
    let is_late = |node: &NodeId| view.is_late(*node);
    view.ring.write_sets(position).iter().any(|set| set.nodes.iter().any(is_late))
}

/// The stamps of these object rows; 0 for an absent one. A row with a later stamp needs only one
/// [`write()`](super::write()).
///
/// A write quorum has each row that stood before this read, so the read finds it or a later one.
/// Any row that supersedes the new one is therefore concurrent, and may count as the later write.
/// No client sees these rows, so they need no repair.
///
/// The read asks a write quorum, although fewer replicas would find those rows. If the late replica
/// is needed and silent, the request then fails before any replica has its row.
///
/// # Errors
/// [`PeerError`] if too few replicas answer, or a row does not decode.
pub async fn read_stamps(
    cx: &Cx,
    position: Position,
    row_keys: Vec<Vec<u8>>,
) -> Result<Vec<Stamp>, PeerError> {
    let mut stamps = read_unsynced_stamps(cx, position, &row_keys, ObjectRow::stamp).await?;
    let read = Read::Get(row_keys.into_iter().map(|key| (Table::Object, key)).collect());
    let replicas = cx.view().ring.replicas(position);
    let ask = |needed| read_and_repair(cx, position, read.clone(), needed, &[]);
    let answer = match ask(replicas.write_quorum()).await {
        // A recovering replica refuses reads, but accepts the write.
        Err(PeerError::Syncing) if count_overlap(replicas) < replicas.write_quorum() => {
            ask(count_overlap(replicas)).await?
        }
        answer => answer?,
    };
    let values = answer.expect("no guards, so none is refused").into_values();
    for (stamp, value) in stamps.iter_mut().zip(values) {
        if let Some(value) = value {
            *stamp = table::decode::<ObjectRow>(Table::Object, &value)?.stamp().max(*stamp);
        }
    }
    Ok(stamps)
}

/// The replicas that must have no later row. Writes keep their order even if reads need no quorum.
pub(super) fn count_overlap(set: Replicas<'_>) -> usize {
    set.sync_quorum().min(set.write_quorum())
}

/// Writes an object row, and the rows that belong to it, for a writer that writes again if its row
/// is not the latest. It is sent as by [`write_for_client`](super::write_for_client).
///
/// # Errors
/// As [`write()`](super::write())'s.
pub async fn write_as_latest(
    cx: &Cx,
    position: Position,
    batch: Batch,
) -> Result<LatestWrite, PeerError> {
    let mut each = write_each_as_latest(cx, position, batch).await?;
    Ok(each.pop().expect("a batch with an object row"))
}

/// The same for a batch with any number of object rows. Returns their outcomes in order.
///
/// # Errors
/// As [`write()`](super::write())'s.
pub async fn write_each_as_latest(
    cx: &Cx,
    position: Position,
    batch: Batch,
) -> Result<Vec<LatestWrite>, PeerError> {
    let sets = cx.view().ring.write_sets(position);
    let rows = list_object_indices(&batch.ops);
    let of_each = |answers: &[(NodeId, Applied)]| -> Vec<LatestWrite> {
        rows.iter().map(|row| decide_outcome(cx.view(), position, &sets, answers, *row)).collect()
    };
    let is_decided =
        |answers: &[(NodeId, Applied)]| !of_each(answers).contains(&LatestWrite::Undecided);
    let mut answers = Vec::new();
    let began = cx.now().mono;
    Ok(match write_for_client_until_decided(cx, &sets, &batch, is_decided, &mut answers).await? {
        Outcome::Refused { guard } => vec![LatestWrite::Refused { guard }; rows.len()],
        Outcome::Applied(_) => {
            // By then, a replica may have forgotten that it once had the row (`store::replaced`).
            let is_late = cx.now().mono.since(began) > RPC_TIMEOUT;
            let distrust = |outcome| {
                if is_late && outcome != LatestWrite::Done {
                    LatestWrite::Undecided
                } else {
                    outcome
                }
            };
            of_each(&answers).into_iter().map(distrust).collect()
        }
    })
}

/// Writes `ops` back for a reader, with one `call` to each node. Returns [`LatestWrite::Done`] if
/// all object rows among them stand, as far as is known once a write quorum has them. A new read
/// finds out more than waiting does, unless a member of the quorum lacks rows.
pub(super) async fn write_back_objects(
    timer: &mut WriteTimer<'_>,
    view: &View,
    position: Position,
    sets: &[Replicas<'_>],
    ops: &[Op],
    call: impl Fn(NodeId) -> PendingCommit,
) -> Result<LatestWrite, PeerError> {
    let rows = list_object_indices(ops);
    let stand = |answers: &[(NodeId, Applied)]| {
        rows.iter()
            .all(|row| decide_outcome(view, position, sets, answers, *row) == LatestWrite::Done)
    };
    let lacks = |(node, applied): &(NodeId, Applied)| {
        let is_unsure =
            |row: &usize| applied.find_superseded(*row).is_some_and(|by| by.by == Stamp(0));
        (*node == view.node && view.recovering) || rows.iter().any(is_unsure)
    };
    let is_decided = |answers: &[(NodeId, Applied)]| !answers.iter().any(lacks) || stand(answers);
    let mut answers = Vec::new();
    Ok(match write_until_decided(timer, sets, &[], call, is_decided, &mut answers).await? {
        Outcome::Refused { guard } => LatestWrite::Refused { guard },
        Outcome::Applied(_) if stand(&answers) => LatestWrite::Done,
        Outcome::Applied(_) => LatestWrite::Undecided,
    })
}

/// The indices of the object rows among the changes.
fn list_object_indices(ops: &[Op]) -> Vec<usize> {
    ops.iter().enumerate().filter(|(_, op)| op.is_object_write()).map(|(at, _)| at).collect()
}

/// The outcome of the object row at index `row` of the batch, from the answers so far.
fn decide_outcome(
    view: &View,
    position: Position,
    sets: &[Replicas<'_>],
    answers: &[(NodeId, Applied)],
    row: usize,
) -> LatestWrite {
    let lacks = |node: NodeId| node == view.node && view.recovering;
    let mut stands = true;
    let mut barred = true;
    let mut all = true;
    for set in sets {
        let mut merged = 0;
        let mut last = 0;
        let mut never = 0;
        let mut has_later_row = false;
        for (node, applied) in answers.iter().filter(|(node, _)| set.nodes.contains(node)) {
            merged += 1;
            let superseded = applied.find_superseded(row);
            has_later_row |= superseded.is_some_and(|superseded| superseded.by > Stamp(0));
            match superseded.map(|superseded| superseded.stood) {
                None if lacks(*node) => {}
                None | Some(Some(true)) => last += 1,
                Some(Some(false)) => never += 1,
                Some(None) => {}
            }
        }
        let is_unopposed = merged == set.nodes.len() && !has_later_row;
        let is_latest = last >= count_overlap(*set)
            || (is_unopposed && view.ring.is_future_set(position, *set));
        stands &= merged >= set.write_quorum() && is_latest;
        barred &= never >= set.write_quorum();
        all &= merged == set.nodes.len() && last == 0;
    }
    let later =
        answers.iter().filter_map(|(_, applied)| applied.find_superseded(row)).map(|by| by.by);
    match later.max().filter(|later| *later > Stamp(0)) {
        _ if stands => LatestWrite::Done,
        // Only its writer's messages bring a row into a replica set. If none of them has made it
        // current, no replica has it.
        Some(stamp) if barred || all => LatestWrite::Superseded(stamp),
        Some(_) | None => LatestWrite::Undecided,
    }
}
