//! Read-modify-write of full-copy rows.
//!
//! Concurrent writes of one value merge, and only the last one survives. So each edit is first
//! committed at the same node, the *arbiter*, on the condition that the row is unchanged there.
//! The edits that one node has received also [take turns](crate::node::edit_turns) at the arbiter.

use std::{cmp::Reverse, time::Duration};

use mews_base::{id::NodeId, sort, time::Instant};
use mews_store::{
    Batch, Guard, Op, Outcome, Read, Stored,
    table::{self, merge::Row},
};

use super::{
    AccessChangeError, get_confirmed, has_single_full_copy, prefer_temporary, read::check_answer,
    read_holder, write_access_change, write_full_copy_everywhere, write_full_copy_to_majority,
};
use crate::{
    effect::PeerError,
    flow::{Either, either, join},
    node::{control, edit_turns::EditedRow},
    rpc::RPC_TIMEOUT,
    task::{Cx, Reason},
};

/// The maximum number of attempts when edits at other nodes change the same row.
const ATTEMPTS_MAX: usize = 16;

/// After this time, an edit goes on without its turn, because it may be an urgent revocation.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(30);

/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// How long an edit waits for an arbiter that is late. It is not skipped at once, because one slow
/// commit makes a node late, and only in the view of its sender. Editors would then often choose
/// different arbiters.
const LATE_ARBITER_TIMEOUT: Duration = Duration::from_secs(2);

/// A row as a majority of the nodes has it, including deleted ones.
///
/// # Errors
/// [`PeerError`] if too few nodes answer, or the row cannot be read.
pub async fn get_confirmed_row<R: Row>(cx: &Cx, row_key: &[u8]) -> Result<Option<R>, PeerError> {
    let value = get_confirmed(cx, vec![(R::TABLE, row_key.to_vec())]).await?.pop().flatten();
    Ok(table::decode_optional(R::TABLE, value)?)
}

/// Changes a row as a majority of the nodes has it. The first callback maps the stored row, if any,
/// to the one to change. The change must be idempotent. Returns the final row once every reachable
/// node has it; `None` if concurrent writers have prevented or replaced the change.
pub async fn edit_row<R: Row, E: From<PeerError>>(
    cx: &Cx,
    row_key: &[u8],
    require_live: impl Fn(Option<R>) -> Result<R, E>,
    change: impl FnMut(&mut R) -> Result<(), E>,
) -> Result<Option<R>, E> {
    let write = |batch| async move {
        write_full_copy_everywhere(cx, batch).await.map(drop).map_err(E::from)
    };
    run_edit(cx, row_key, require_live, change, UnchangedRow::Skip, write).await
}

/// [`edit_row`] for a key or a bucket. It succeeds only as [`write_access_change`] does.
pub async fn edit_access_row<R: Row, E: From<PeerError> + From<AccessChangeError>>(
    cx: &Cx,
    row_key: &[u8],
    require_live: impl Fn(Option<R>) -> Result<R, E>,
    change: impl FnMut(&mut R) -> Result<(), E>,
) -> Result<Option<R>, E> {
    let write = |batch| async move { write_access_change(cx, batch).await.map_err(E::from) };
    run_edit(cx, row_key, require_live, change, UnchangedRow::Write, write).await
}

/// What an edit does if a quorum already has its result.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnchangedRow {
    Skip,
    /// Writes the row again, because the edit may repeat one that was stored but has not reached
    /// enough nodes.
    Write,
}

async fn run_edit<R: Row, E: From<PeerError>, F: Future<Output = Result<(), E>>>(
    cx: &Cx,
    row_key: &[u8],
    require_live: impl Fn(Option<R>) -> Result<R, E>,
    mut change: impl FnMut(&mut R) -> Result<(), E>,
    unchanged: UnchangedRow,
    write_everywhere: impl Fn(Batch) -> F,
) -> Result<Option<R>, E> {
    let is_single = has_single_full_copy(cx.view());
    let began = cx.now().mono;
    let mut apply_change = |stored: Option<R>| {
        let row = require_live(stored)?;
        let mut new = row.clone();
        change(&mut new).map(|()| (row, new))
    };
    let mut arbiters = Arbiters::list(cx);
    for attempt in 0..ATTEMPTS_MAX {
        if attempt > 1 {
            // Pause for a random time, because the editors that were refused would otherwise keep
            // colliding.
            let [byte] = cx.random();
            let pause = cx.now().mono.since(began).min(PAUSE_MAX) * u32::from(byte) / 256;
            cx.sleep(pause, Reason("letting another change of the row finish")).await;
        }
        let edited_row = || (R::TABLE, row_key.to_vec());
        let ticket = wait_for_turn(cx, edited_row, began.after(QUEUE_TIME_MAX)).await;
        let tried = Box::pin(arbiters.try_change(row_key, &mut apply_change)).await;
        cx.ask(control::EndEditTurn(edited_row(), ticket)).await;
        let (row, new) = match tried? {
            Attempt::Refused => continue,
            Attempt::Failed(error, base) => {
                // If only the arbiter has the row that has caused the error, write it to a
                // majority, so that the client's next read finds it too.
                if let Some(row) = base.row.filter(|_| !base.is_confirmed) {
                    write_full_copy_to_majority(cx, build_batch(cx, row_key, &row)).await?;
                }
                return Err(error);
            }
            Attempt::Unchanged(row, base) => {
                let is_repeated =
                    unchanged == UnchangedRow::Write && base.row.is_some() && !is_single;
                if is_repeated || !base.is_confirmed {
                    write_everywhere(build_batch(cx, row_key, &row)).await?;
                }
                return Ok(Some(row));
            }
            Attempt::Committed { row, new } => (row, new),
        };
        if is_single {
            return Ok((row.merge(new.clone()) == new).then_some(new));
        }
        write_everywhere(build_batch(cx, row_key, &new)).await?;
        // An editor with another arbiter may have overwritten the change. It is not written again,
        // because a later edit may also have replaced it on purpose, such as a revocation.
        let (stored, wanted) = apply_change(get_confirmed_row(cx, row_key).await?)?;
        return Ok((stored == wanted).then_some(stored));
    }
    Ok(None)
}

fn build_batch<R: Row>(cx: &Cx, row_key: &[u8], row: &R) -> Batch {
    Batch::new(cx.now().wall, vec![Op::merge(row_key, row)])
}

/// Returns the number of the edit's ticket once it has its turn, or at the `deadline`.
async fn wait_for_turn(cx: &Cx, row: impl Fn() -> EditedRow, deadline: Instant) -> u64 {
    let mut ticket = cx.ask(control::TakeEditTurn(row(), None)).await;
    while let Some(wait) = ticket.wait.filter(|_| cx.now().mono < deadline) {
        cx.sleep(wait, Reason("earlier changes of the row")).await;
        ticket = cx.ask(control::TakeEditTurn(row(), Some(ticket.number))).await;
    }
    ticket.number
}

/// The outcome of one read and commit at the arbiter.
enum Attempt<R, E> {
    /// The change has returned this error.
    Failed(E, EditBase<R>),
    Unchanged(R, EditBase<R>),
    /// The edit must start again.
    Refused,
    Committed {
        row: R,
        new: R,
    },
}

/// The state of a row on which an attempt builds.
struct EditBase<R> {
    /// The merge of the rows of a quorum and of the arbiter.
    row: Option<R>,
    /// False if the arbiter has an edit that the quorum lacks. Its writer may have been killed.
    is_confirmed: bool,
    /// Holds at the arbiter until the row changes there.
    guard: Guard,
}

/// The connected storage nodes that have not failed in this edit. The one with the lowest ID is the
/// arbiter.
struct Arbiters<'a> {
    cx: &'a Cx,
    /// The arbiter is the last.
    nodes: Vec<NodeId>,
    failure: Option<PeerError>,
}

impl<'a> Arbiters<'a> {
    fn list(cx: &'a Cx) -> Self {
        let view = cx.view();
        let mut nodes = view.ring.full_copy().nodes.to_vec();
        nodes.retain(|node| view.is_up(*node));
        sort::by_key(&mut nodes, |node| Reverse(*node));
        Self { cx, nodes, failure: None }
    }

    /// `change` returns the row before and after the change.
    async fn try_change<R: Row, E>(
        &mut self,
        row_key: &[u8],
        mut change: impl FnMut(Option<R>) -> Result<(R, R), E>,
    ) -> Result<Attempt<R, E>, PeerError> {
        let base = self.read_base::<R>(row_key).await?;
        let (row, new) = match change(base.row.clone()) {
            Ok((row, new)) if new == row => return Ok(Attempt::Unchanged(row, base)),
            Ok(rows) => rows,
            Err(error) => return Ok(Attempt::Failed(error, base)),
        };
        let batch = build_batch(self.cx, row_key, &new).with_guard(base.guard);
        let is_committed = self.try_commit(batch).await?;
        Ok(if is_committed { Attempt::Committed { row, new } } else { Attempt::Refused })
    }

    async fn read_base<R: Row>(&mut self, row_key: &[u8]) -> Result<EditBase<R>, PeerError> {
        let cx = self.cx;
        let read = Read::Get(vec![(R::TABLE, row_key.to_vec())]);
        let (confirmed, value) = if has_single_full_copy(cx.view()) {
            let value = cx.read(self.find_arbiter()?, read.clone()).await?;
            let value = check_answer(&read, value)?.into_values().pop().flatten();
            (table::decode_optional(R::TABLE, value.as_ref())?, value)
        } else {
            let (row, value) = join(get_confirmed_row(cx, row_key), self.read_value(&read)).await;
            (row?, value?)
        };
        let row = table::decode_optional(R::TABLE, value.as_ref())?;
        let row = row.into_iter().chain(confirmed.clone()).reduce(R::merge);
        let key = row_key.to_vec();
        let guard = match value {
            Some(value) => Guard::Unchanged { table: R::TABLE, key, value },
            None => Guard::Absent { table: R::TABLE, key },
        };
        Ok(EditBase { is_confirmed: row == confirmed, row, guard })
    }

    /// Reads one row at the first arbiter that answers.
    async fn read_value(&mut self, read: &Read) -> Result<Option<Stored>, PeerError> {
        loop {
            let node = self.find_arbiter()?;
            let answer = self.wait_for(node, read_holder(self.cx, node, read.clone())).await;
            match answer.and_then(|answer| check_answer(read, answer)) {
                Ok(answer) => return Ok(answer.into_values().pop().flatten()),
                Err(error) => self.dismiss_arbiter(error),
            }
        }
    }

    /// False if the edit must start again, because the arbiter has refused the batch or failed.
    async fn try_commit(&mut self, batch: Batch) -> Result<bool, PeerError> {
        let node = self.find_arbiter()?;
        match self.wait_for(node, self.cx.commit(node, batch)).await {
            Ok(outcome) => Ok(matches!(outcome, Outcome::Applied(_))),
            Err(error) => {
                self.dismiss_arbiter(error);
                self.find_arbiter().map(|_| false)
            }
        }
    }

    /// Fails with the error of the dismissed ones if no node is left.
    fn find_arbiter(&self) -> Result<NodeId, PeerError> {
        let failure = || self.failure.clone().unwrap_or(PeerError::Unreachable);
        self.nodes.last().copied().ok_or_else(failure)
    }

    fn dismiss_arbiter(&mut self, error: PeerError) {
        self.nodes.pop();
        self.failure = Some(prefer_temporary(self.failure.take(), error));
    }

    /// Limits the wait for a call, because the own disk has no timeout. A single node has no limit:
    /// its slow disk fails no write.
    async fn wait_for<T>(
        &self,
        node: NodeId,
        call: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        let view = self.cx.view();
        let limit = if view.is_late(node) && self.nodes.len() > 1 {
            LATE_ARBITER_TIMEOUT
        } else if node == view.node && !has_single_full_copy(view) {
            RPC_TIMEOUT
        } else {
            return call.await;
        };
        match either(call, self.cx.sleep(limit, Reason("the arbiter of an edit"))).await {
            Either::Left(answer) => answer,
            Either::Right(()) => Err(PeerError::TimedOut),
        }
    }
}
