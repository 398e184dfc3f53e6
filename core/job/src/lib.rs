//! Background jobs: the queue that hooks fill, and periodic maintenance.
//!
//! Each job is a flow of its own, driven like a request. A crash or a stop may interrupt it at any moment, and the next
//! run continues: every step is idempotent, and leaves rows that lead to the remaining work. A job holds at most a page
//! of rows in memory, however large the store is. After each page it rests for as long as [`mews_cluster::node::pace`] says,
//! which measures how long requests wait.
//!
//! [`mews_cluster::node`] schedules the jobs.

#![forbid(unsafe_code)]
// Tests that match one variant mean all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

pub mod block;
pub mod certificates;
pub mod events;
pub mod gc;
pub mod keep;
mod lifecycle;
pub mod rebalance;
pub mod repair;
mod reshard;
pub mod snapshot;
pub mod sync;
#[cfg(test)]
mod tests;

pub mod usage;
pub mod variables;
pub mod watch;

use std::{sync::Arc, time::Duration};

use mews_base::{
    id::{Hash, NodeId, Position, VersionId},
    seed::Seed,
    time::Instant,
};
pub use mews_cluster::job::{
    FetchProgress, Job, JobOutcome, JobResult, OffloadProgress, ResultSlot,
};
use mews_cluster::{
    effect::{PeerError, choose_log_level},
    flow::Window,
    node::{
        control,
        pace::{RestAdvice, RestQuery, WorkKind},
    },
    quorum,
    task::{Cx, Reason, Task},
    view::{Pace, View},
};
use mews_domain::pager::{PAGE_ROWS, Pager, RowPage};
use mews_store::{
    Batch, Guard, Op, Outcome, Read, StoreError, Table, is_damaged,
    table::{self, block::BlockCountRow, key},
};
use serde::Serialize;

/// The job as a task, and the slot for its result. If the slot is empty after the end of the task, the task has
/// panicked.
pub fn create_task(job: Job, view: Arc<View>, seed: Seed) -> (Task, ResultSlot) {
    let slot = ResultSlot::default();
    let result = Arc::clone(&slot);
    let view = Arc::new(view.for_deletion());
    let task = Task::new(job.name(), seed, view, |cx| async move {
        let cx = &cx;
        let before = read_progress(cx, job).await;
        let outcome = match job {
            Job::Queue => gc::queue::run(cx).await,
            Job::Intents => gc::intents::run(cx).await,
            Job::Uploads => {
                // Too costly for `Job::Watch`. This job runs every hour.
                mews_domain::policy::denials::report_policy_problems(cx).await;
                lifecycle::abort_uploads::run(cx).await
            }
            Job::Lifecycle => lifecycle::run(cx).await,
            Job::Orphans => gc::orphans::run(cx).await,
            Job::Scrub => block::scrub::run(cx).await,
            Job::Fetch => block::fetch::run(cx).await,
            Job::Sync => sync::run(cx).await,
            Job::Access => sync::compare_access_rows(cx).await,
            Job::Offload => rebalance::offload::run(cx).await,
            Job::Repair => repair::run(cx).await,
            Job::Snapshot => snapshot::run(cx).await,
            Job::Certificates => certificates::run(cx).await,
            Job::Events => events::run(cx).await,
            Job::Reshard => reshard::run(cx).await,
            Job::Watch => watch::run(cx).await,
            Job::Keep => Box::pin(keep::run(cx)).await,
            Job::Alerts => unreachable!("`mews-admin` creates its task"),
        };
        let is_stalled = outcome == Ok(JobOutcome::Paused)
            && before.is_some()
            && before == read_progress(cx, job).await;
        let outcome = if is_stalled { Ok(JobOutcome::Stalled(NO_PROGRESS)) } else { outcome };
        let missing = if matches!(job, Job::Fetch | Job::Repair) {
            let missing = block::inspect::read_resync_progress(cx).await;
            missing.inspect_err(|error| log::error!("cannot count missing blocks: {error}")).ok()
        } else {
            None
        };
        let offloaded = if job == Job::Offload {
            let state = rebalance::offload::read_state(cx).await;
            state.inspect_err(|error| log::error!("cannot read the state of offload: {error}")).ok()
        } else {
            None
        };
        let ended = match outcome {
            Ok(outcome) => JobResult { outcome, error: None, missing, offloaded },
            Err(error) => {
                log::log!(choose_log_level(&error), "{}: {error}", job.name());
                let error = Some(error.to_string());
                JobResult { outcome: JobOutcome::Failed, error, missing, offloaded }
            }
        };
        slot.set(ended).expect("a job ends once");
    });
    (task, result)
}

/// Why a job makes no progress.
const NO_PROGRESS: &str = "each run begins with the same step again; see the log";
const NO_AGREED_TIME: &str = "it deletes nothing by age until a majority of the storage nodes is \
     up and its clock is confirmed";

/// The rows in which a job that works in slices records where it continues. `None` for other jobs, and if the database
/// fails: the job then reports that itself.
async fn read_progress(cx: &Cx, job: Job) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
    let prefixes = [(Job::Lifecycle, lifecycle::PROGRESS_KEY), (Job::Repair, repair::PREFIX)];
    let (_, prefix) = prefixes.into_iter().find(|(each, _)| *each == job)?;
    scan_meta(cx, prefix, PAGE_ROWS).await.ok().map(|page| page.rows)
}

/// The first rows of [`Table::Meta`] with this prefix.
async fn scan_meta(cx: &Cx, prefix: &[u8], limit: usize) -> Result<RowPage, PeerError> {
    Pager::local(cx, Table::Meta, key::prefix_range(prefix)).limit(limit).first_page().await
}

/// An encoded row of this node.
async fn get_value(cx: &Cx, table: Table, row_key: &[u8]) -> Result<Option<Vec<u8>>, PeerError> {
    Ok(quorum::get_local(cx, vec![(table, row_key.to_vec())]).await?.pop().flatten())
}

/// A row of this node. A damaged one is an error.
async fn get_row<T: table::Decode>(
    cx: &Cx,
    table: Table,
    row_key: &[u8],
) -> Result<Option<T>, PeerError> {
    Ok(table::decode_optional(table, get_value(cx, table, row_key).await?)?)
}

/// A row of [`Table::Meta`], if it exists. A damaged one is `Some(None)`.
async fn read_meta<T: table::Decode>(
    cx: &Cx,
    row_key: &[u8],
) -> Result<Option<Option<T>>, PeerError> {
    let value = get_value(cx, Table::Meta, row_key).await?;
    Ok(value.map(|value| table::decode(Table::Meta, &value).ok()))
}

/// The saved progress of a job. A row that does not decode counts as none, and is logged with `warning`.
async fn load_progress_row<T: table::Decode>(
    cx: &Cx,
    row_key: &[u8],
    warning: &str,
) -> Result<Option<T>, PeerError> {
    let row = table::decode_optional(Table::Meta, get_value(cx, Table::Meta, row_key).await?);
    Ok(row.inspect_err(|error| log::warn!("{warning}: {error}")).ok().flatten())
}

async fn save_meta<T: Serialize>(cx: &Cx, row_key: &[u8], row: &T) -> Result<(), PeerError> {
    commit_local(cx, vec![set_meta_op(row_key, row)]).await
}

fn set_meta_op<T: Serialize>(row_key: impl Into<Vec<u8>>, row: &T) -> Op {
    merge_op(Table::Meta, row_key.into(), table::encode(row))
}

/// The page size for jobs that decode the rows of any table. A page of a manifest has 500 parts and about 40 KiB.
fn page_limit(table: Table) -> usize {
    if table == Table::Manifest { 2 } else { PAGE_ROWS }
}

/// Rests after a page, unless it was the last.
async fn rest_after_page(pager: &Pager<'_>, work: WorkKind) {
    if pager.has_more() {
        yield_to_requests(pager.cx, work, pager.began, 1).await;
    }
}

/// A run ends after this time, and the job starts again. A run keeps the view from its start, and a new layout waits
/// for every run with an older view.
const SLICE_LENGTH: Duration = Duration::from_secs(20);

/// The time slice of a run.
#[derive(Clone, Copy, Debug)]
struct TimeSlice {
    end: Instant,
    pace: Pace,
}

impl TimeSlice {
    fn begin(cx: &Cx) -> Self {
        Self { end: cx.now().mono.after(SLICE_LENGTH), pace: cx.view().config.tuning.pace }
    }

    fn is_over(self, cx: &Cx) -> bool {
        cx.now().mono >= self.end
    }

    /// The number of blocks in flight. Each is in memory as a whole: 16 MiB at most with blocks of 1 MiB.
    fn blocks_in_flight(self) -> usize {
        match self.pace {
            Pace::Idle => 1,
            Pace::Normal => 4,
            Pace::Fast => 16,
        }
    }
}

/// Rests after the step that began at `began`, for as long as [`mews_cluster::node::pace`] says. If requests wait no longer
/// than usual and the operator has set nothing, that is `times` the duration of the step.
async fn yield_to_requests(cx: &Cx, work: WorkKind, began: Instant, times: u32) {
    let taken = cx.now().mono.since(began).saturating_mul(times);
    let mut rested = Duration::ZERO;
    loop {
        let ask = RestQuery { work, took: taken, rested };
        let RestAdvice { rest, ask_again } = cx.ask(control::Rest(ask)).await;
        if !rest.is_zero() {
            cx.sleep(rest, Reason("yielding to requests")).await;
        }
        rested += rest;
        if !ask_again {
            return;
        }
    }
}

/// A page of this node's rows, from this key on.
async fn scan_from(cx: &Cx, table: Table, from: &[u8]) -> Result<RowPage, PeerError> {
    Pager::local(cx, table, (from.to_vec(), None)).first_page().await
}

/// Commits changes without guards on this node, if there are any.
async fn commit_local(cx: &Cx, ops: Vec<Op>) -> Result<(), PeerError> {
    if ops.is_empty() {
        return Ok(());
    }
    cx.commit(cx.view().node, Batch::new(cx.now().wall, ops)).await.map(Outcome::assert_applied)
}

/// Commits changes without guards on a write quorum of the position, if there are any.
async fn commit_quorum(cx: &Cx, position: Position, ops: Vec<Op>) -> Result<(), PeerError> {
    if ops.is_empty() {
        return Ok(());
    }
    quorum::write(cx, position, Batch::new(cx.now().wall, ops)).await.map(Outcome::assert_applied)
}

/// Whether this node has a reference to the block. A damaged count means yes.
async fn is_referenced(cx: &Cx, block: Hash) -> Result<bool, PeerError> {
    let value = get_value(cx, Table::BlockCount, &key::block_count(block)).await?;
    let Some(value) = value else { return Ok(false) };
    Ok(is_damaged(Table::BlockCount, &value)
        || table::decode::<BlockCountRow>(Table::BlockCount, &value)?.refs > 0)
}

/// The results of futures in their order, of which `max` run at a time. Ends with the first error.
async fn run_concurrently<T, E, F>(max: usize, futures: Vec<F>) -> Result<Vec<T>, E>
where
    F: Future<Output = Result<T, E>>,
{
    let mut window = Window::new(max);
    let mut results = Vec::new();
    for future in futures {
        if window.is_full() {
            results.extend(window.next().await.transpose()?);
        }
        window.push(future);
    }
    while let Some(result) = window.next().await {
        results.push(result?);
    }
    Ok(results)
}

/// The nodes in the order in which they take a task. Each `turn` begins with another node.
fn order_for_turn(mut nodes: Vec<NodeId>, turn: u128) -> Vec<NodeId> {
    nodes.sort_unstable();
    let first = turn % nodes.len().max(1) as u128;
    nodes.rotate_left(usize::try_from(first).expect("less than their number"));
    nodes
}

/// Reads a row with its payload, so that damage to either is noticed.
fn full_row_read(table: Table, row_key: &[u8]) -> Read {
    let key = row_key.to_vec();
    if table == Table::Object {
        Read::Object { key, payload: true }
    } else {
        Read::Get(vec![(table, key)])
    }
}

fn remove_op(table: Table, key: Vec<u8>) -> Op {
    Op::Remove { table, key }
}

/// The ring position at the beginning of a sharded row's key.
fn parse_position(table: Table, row_key: &[u8]) -> Result<Position, PeerError> {
    key::position_of(row_key).ok_or_else(|| malformed_key(table, row_key))
}

/// The block and the data in the key of a reference.
fn parse_block_ref(row_key: &[u8]) -> Result<(Hash, VersionId), PeerError> {
    key::parse_block_ref(row_key).ok_or_else(|| malformed_key(Table::BlockRef, row_key))
}

/// The block in a table that has one row for each.
fn parse_block(table: Table, row_key: &[u8]) -> Result<Hash, PeerError> {
    Hash::from_slice(row_key).ok_or_else(|| malformed_key(table, row_key))
}

fn malformed_key(table: Table, key: &[u8]) -> PeerError {
    let reason = format!("malformed key {}", hex::encode(key));
    PeerError::Store(StoreError::Damaged { table, reason })
}

/// Whether the database itself has failed, and not just one of its rows. That ends a run.
fn is_database_failure(error: &PeerError) -> bool {
    matches!(error, PeerError::Store(StoreError::Engine(_) | StoreError::Closed))
}

/// Commits on this node if the guard holds. Returns whether it did.
async fn commit_if(cx: &Cx, ops: Vec<Op>, guard: Guard) -> Result<bool, PeerError> {
    let batch = Batch::new(cx.now().wall, ops).with_guard(guard);
    Ok(matches!(cx.commit(cx.view().node, batch).await?, Outcome::Applied(_)))
}

/// Holds while a row of [`Table::Meta`] has this value, or stays absent.
fn meta_guard(row_key: &[u8], value: Option<Vec<u8>>) -> Guard {
    let table = Table::Meta;
    let key = row_key.to_vec();
    match value {
        Some(value) => Guard::Unchanged { table, key, value },
        None => Guard::Absent { table, key },
    }
}

/// Merges an encoded row without a payload.
fn merge_op(table: Table, key: Vec<u8>, value: Vec<u8>) -> Op {
    Op::Merge { table, key, value, inline: None }
}
