//! Fetches blocks from other nodes: those of a new partition, and those whose file is lost or
//! damaged.
//!
//! [`Table::Fetch`] lists the blocks to check. Hooks, the scrub, reads, repairs and [`presence`]
//! add to it. A block that is needed here and has no sound file is fetched from one of its
//! [sources]. If no node provides the block, it gets a row in [`Table::BlockError`]. It is retried
//! after a minute, then after two, and in the end every hour. A block that this node cannot store
//! stays in the queue, because operators take an error for a possible loss.

mod failure;
mod feed;
mod sources;

use std::{sync::OnceLock, time::Duration};

use failure::{FailureReason, RetryTrigger};
use mews_base::{backoff::Backoff, id::Hash, span::format_seconds, time::Timestamp};
use mews_cluster::{
    effect::PeerError,
    flow::{Either, either},
    node::{control, pace::WorkKind},
    quorum,
    task::{Cx, Reason},
    view::View,
};
use mews_domain::{meta::MetaRow, pager::Pager};
use mews_store::{
    Batch, Guard, Op, Outcome, Read, Stored, Table,
    block::{
        Payload,
        chore::{BlockChore, BlockHealth, ChoreReport},
        encoding,
    },
    table::{self, block::BlockErrorRow, key, names::MetaKey, queue::QueueItem},
};
use serde::{Deserialize, Serialize};
use sources::FetchError;

use super::{inspect, presence};
use crate::{
    JobOutcome,
    pacing::{TimeSlice, rest_after_page},
    report::note,
    rows::{
        commit_local, get_value, is_referenced, load_progress_row, merge_op, parse_block, remove_op,
    },
};

pub(crate) use failure::{is_given_up, mark_given_up};

pub(crate) const BACKOFF: Backoff = Backoff::from_secs(60, 3600);

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The wait after a holder had too much to send.
const BUSY_WAIT: Duration = Duration::from_secs(5);

/// A run gives up after writes to more folders than this have failed: then it is the disk, and not
/// a folder.
const FAILED_FOLDERS_MAX: usize = 2;

pub(crate) const PROGRESS_ROW: MetaRow<FetchedRow> = MetaRow::new(MetaKey::Fetched);

/// The progress of fetching: the value of the row at [`PROGRESS_ROW`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FetchedRow {
    /// When the queue last had its first block after being empty. The counts begin there.
    #[serde(rename = "s")]
    pub since: Timestamp,
    #[serde(rename = "c")]
    pub checked: u64,
    #[serde(rename = "f")]
    pub fetched: u64,
    /// The uncompressed size of the fetched blocks.
    #[serde(rename = "b")]
    pub bytes: u64,
}

mews_store::impl_decode!(FetchedRow);

/// State that all fetches of one run share.
struct FetchRun<'a> {
    cx: &'a Cx,
    slice: TimeSlice,
    /// It is not specific to any block, so the remaining ones stay in the queue.
    stop_reason: OnceLock<PeerError>,
    /// Folders that have rejected a block, by the first byte of its hash. Their other blocks are
    /// not worth a transfer.
    failed_folders: [OnceLock<(u8, PeerError)>; FAILED_FOLDERS_MAX],
}

/// Checks the queued blocks for one time slice. Once the disk is full or no other node is
/// reachable, it fetches nothing more, and only dequeues the blocks that are present or not needed.
/// Then the run fails with that reason.
pub async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    // A check that fails must not hold up the queue.
    let checked = presence::run_due_check(cx).await;
    let slice = TimeSlice::begin_with_preparation(cx);
    requeue_failed(cx).await?;
    let (stop_reason, failed_folders) = Default::default();
    let run = FetchRun { cx, slice, stop_reason, failed_folders };
    let (Either::Left(worked) | Either::Right(worked)) =
        either(feed::process_queue(&run), report_counts(cx)).await;
    worked?;
    let rejection = run.failed_folders[0].get().map(|(_, error)| error);
    if let Some(obstacle) = run.stop_reason.get().or(rejection) {
        return Err(obstacle.clone());
    }
    reset_progress_if_done(cx).await?;
    let outcome = checked?;
    Ok(if slice.is_over(cx) { JobOutcome::Paused } else { outcome })
}

/// Keeps the status current during a long run. Ends only with an error.
async fn report_counts(cx: &Cx) -> Result<(), PeerError> {
    loop {
        cx.sleep(REPORT_INTERVAL, Reason("counting the missing blocks")).await;
        let missing = inspect::read_resync_progress(cx).await?;
        cx.ask(control::ReportMissing(missing)).await;
    }
}

/// Once the queue is empty, logs the counts and resets them.
async fn reset_progress_if_done(cx: &Cx) -> Result<(), PeerError> {
    let FetchedRow { checked, fetched, bytes, .. } = load_progress(cx).await?;
    let counts = Read::Count(vec![Table::Fetch]);
    if checked == 0 || quorum::read_local(cx, counts).await?.into_counts() != [0] {
        return Ok(());
    }
    log::info!("fetch: checked {checked} blocks, fetched {fetched} ({bytes} bytes)");
    commit_local(cx, vec![PROGRESS_ROW.remove_op()]).await
}

/// All zeros while nothing is queued.
pub(crate) async fn load_progress(cx: &Cx) -> Result<FetchedRow, PeerError> {
    let warning = "fetch: cannot read the saved progress, starting at 0";
    Ok(load_progress_row(cx, &PROGRESS_ROW, warning).await?.unwrap_or_default())
}

/// Queues failed blocks again whose retry delay is over, or whose holder is back. While many blocks
/// cannot be fetched, each run reads all their rows, of some 200 bytes each, with a rest after each
/// page.
async fn requeue_failed(cx: &Cx) -> Result<(), PeerError> {
    let view = cx.view();
    let mut pager = Pager::local(cx, Table::BlockError, key::ALL);
    while let Some(rows) = pager.next_page().await? {
        let now = cx.own_time().date();
        let mut ops = Vec::new();
        for (row_key, value) in rows {
            let block = parse_block(Table::BlockError, &row_key)?;
            if !inspect::is_held(view, block) {
                continue;
            }
            let mut row = if value.is_damaged() {
                BlockErrorRow {
                    errors: 1,
                    first_failure: now,
                    last_failure: now,
                    next_attempt: now,
                    reason: String::new(),
                    cause: None,
                    unreached: Vec::new(),
                }
            } else {
                table::decode(Table::BlockError, &value)?
            };
            let enqueue = Op::Enqueue { due: now, job: QueueItem::Fetch { block } };
            let unreached = match RetryTrigger::from_stored(&row, view, block) {
                RetryTrigger::PartitionReturns => {
                    ops.extend([remove_op(Table::BlockError, row_key), enqueue]);
                    continue;
                }
                RetryTrigger::HolderReturns(unreached) => unreached,
            };
            let is_up = |node: &_| view.peers.get(node).is_some_and(|peer| peer.up);
            let has_holder_returned = unreached.iter().any(is_up);
            if row.next_attempt.is_pending(now, BACKOFF.max) && !has_holder_returned {
                continue;
            }
            if has_holder_returned && is_given_up(&row) {
                row.unreached.clear();
            } else if has_holder_returned {
                row.reason = FailureReason::HolderReturned.to_string();
                row.cause = Some(FailureReason::HolderReturned.to_cause());
            }
            row.next_attempt = now.after(retry_delay(row.errors));
            ops.push(merge_op(Table::BlockError, row_key, table::encode(&row)));
            ops.push(enqueue);
        }
        commit_local(cx, ops).await?;
        rest_after_page(&pager, WorkKind::Recovery).await;
    }
    Ok(())
}

/// The retry delay after this many failures in a row.
pub(crate) fn retry_delay(errors: u32) -> Duration {
    BACKOFF.delay(errors.saturating_sub(1))
}

impl FetchRun<'_> {
    fn postpone_rest(&self, obstacle: PeerError) -> FetchOutcome {
        self.stop_reason.get_or_init(|| obstacle);
        FetchOutcome::Postponed
    }

    /// Checks a block and removes it from the queue. If the database or the disk fails, so does the
    /// run: blocks that cannot be stored are not worth a transfer each.
    async fn process_block(
        &self,
        block: Hash,
        value: Stored,
        expected_bytes: u32,
    ) -> Result<FetchOutcome, PeerError> {
        let Self { cx, .. } = *self;
        let row_key = key::block_count(block);
        let folder = block.0[0];
        if self.failed_folders.iter().filter_map(OnceLock::get).any(|it| it.0 == folder)
            && is_referenced(cx, block).await?
        {
            return Ok(FetchOutcome::Postponed);
        }
        let began = cx.now().mono;
        let outcome = self.verify_or_fetch(block, &value, expected_bytes).await?;
        record_metrics(cx.view(), &outcome, cx.now().mono.since(began));
        match &outcome {
            FetchOutcome::NotNeeded | FetchOutcome::Sound => {
                cx.commit(cx.view().node, dequeue_batch(cx, block, value)).await?;
            }
            FetchOutcome::Fetched { .. } | FetchOutcome::Postponed => {}
            FetchOutcome::Failed { reason } => self.record_failure(block, value, reason).await?,
            FetchOutcome::StoreFailed { error } => {
                // A node has provided it, so an earlier error is obsolete.
                if get_value(cx, Table::BlockError, &row_key).await?.is_some() {
                    commit_local(cx, vec![remove_op(Table::BlockError, row_key)]).await?;
                }
                if *error == PeerError::Full {
                    return Ok(self.postpone_rest(PeerError::Full));
                }
                let mut slots = self.failed_folders.iter();
                let has_slot =
                    slots.any(|it| it.get_or_init(|| (folder, error.clone())).0 == folder);
                return if has_slot { Ok(FetchOutcome::Postponed) } else { Err(error.clone()) };
            }
        }
        Ok(outcome)
    }

    async fn verify_or_fetch(
        &self,
        block: Hash,
        value: &Stored,
        expected_bytes: u32,
    ) -> Result<FetchOutcome, PeerError> {
        let Self { cx, .. } = *self;
        if !is_referenced(cx, block).await? {
            return Ok(FetchOutcome::NotNeeded);
        }
        let mut damaged = false;
        match cx.run_chore(BlockChore::VerifyAndSync(block)).await.map(ChoreReport::into_health) {
            Ok(BlockHealth::Sound) => return Ok(FetchOutcome::Sound),
            Ok(BlockHealth::Damaged) => damaged = true,
            Ok(BlockHealth::Missing) => {}
            // The disk cannot read or sync the file. A fetched file replaces it.
            Err(PeerError::Disk(reason)) => log::debug!("block {block}: {reason}"),
            Err(error) => return Err(error),
        }
        if !inspect::is_held(cx.view(), block) {
            // Keep an error row: a layout may return the partition before the reference is
            // offloaded.
            return Ok(FetchOutcome::Failed { reason: FailureReason::Moved });
        }
        if self.stop_reason.get().is_some() {
            return Ok(FetchOutcome::Postponed);
        }
        let payload = match sources::load_block(cx, (block, expected_bytes)).await {
            Ok(payload) => payload,
            Err(FetchError::Busy) => {
                cx.sleep(BUSY_WAIT, Reason("the holders are busy")).await;
                return Ok(FetchOutcome::Postponed);
            }
            Err(FetchError::NoPeerReachable) => {
                return Ok(self.postpone_rest(PeerError::Unreachable));
            }
            Err(FetchError::AllFailed(errors)) => {
                return Ok(FetchOutcome::Failed { reason: FailureReason::NotProvided(errors) });
            }
        };
        let len = payload.len();
        let received = payload.stored_len();
        // If the block is no longer needed by now, its file is an orphan, which `job::orphans`
        // finds.
        let held = Guard::Held { block };
        let then = dequeue_batch(cx, block, value.clone()).with_guard(held);
        match cx.store_block(cx.view().node, compress_if_configured(cx.view(), payload), then).await
        {
            Ok(Outcome::Applied(_)) => {
                if damaged && let Err(error) = cx.run_chore(BlockChore::Verify(block)).await {
                    // The verification removes the damaged file. The next scrub does that, too.
                    note!("cannot verify fetched block {block}: {error}");
                }
                Ok(FetchOutcome::Fetched { len, received })
            }
            Ok(Outcome::Refused { .. }) => Ok(FetchOutcome::Fetched { len: 0, received }),
            Err(error @ (PeerError::Disk(_) | PeerError::Full)) => {
                Ok(FetchOutcome::StoreFailed { error })
            }
            Err(error) => Err(error),
        }
    }

    /// Moves a block from the queue to the list of errors.
    async fn record_failure(
        &self,
        block: Hash,
        value: Stored,
        reason: &FailureReason,
    ) -> Result<(), PeerError> {
        let Self { cx, .. } = *self;
        let row_key = key::block_count(block);
        // The last reference may have gone during the fetch. Its hook removes only the errors that
        // exist by then.
        let count = get_value(cx, Table::BlockCount, &row_key).await?;
        if !is_referenced(cx, block).await? {
            return cx.commit(cx.view().node, dequeue_batch(cx, block, value)).await.map(drop);
        }
        // A damaged row is replaced.
        let before = get_value(cx, Table::BlockError, &row_key).await?;
        let before: Option<BlockErrorRow> =
            before.and_then(|value| table::decode(Table::BlockError, &value).ok());
        let is_purged = before.as_ref().is_some_and(is_given_up);
        let now = cx.own_time().date();
        let errors = before.as_ref().map_or(0, |row| row.errors).saturating_add(1);
        let first_failure = before.map_or(now, |row| row.first_failure.min(now));
        // Reads and returning holders cause early attempts. Those must not turn a short outage into
        // an hour's wait.
        let outage = Duration::from_millis(now.0 - first_failure.0);
        let wait = retry_delay(errors).min(BACKOFF.first + outage);
        // The log has one line for a node that is down, and needs none for each of its blocks.
        let retry = format_seconds(wait.as_secs());
        let text = format!("cannot fetch block {block}: {reason}; retrying in {retry}");
        if !is_purged
            && inspect::is_held(cx.view(), block)
            && !reason.has_unreached_holder(cx.view(), block)
        {
            note!("{text}");
        } else {
            log::debug!("{text}");
        }
        let row = BlockErrorRow {
            errors,
            first_failure,
            last_failure: now,
            next_attempt: now.after(wait),
            reason: reason.to_string(),
            cause: Some(reason.to_cause()),
            unreached: Vec::new(),
        };
        let row = if is_purged { mark_given_up(row) } else { row };
        let error = merge_op(Table::BlockError, row_key.clone(), table::encode(&row));
        let ops = vec![remove_op(Table::Fetch, row_key.clone()), error];
        let unchanged = Guard::Unchanged { table: Table::Fetch, key: row_key.clone(), value };
        let mut batch = Batch::new(now, ops).with_guard(unchanged);
        if let Some(value @ Stored::Sound(_)) = count {
            batch.guards.push(Guard::Unchanged { table: Table::BlockCount, key: row_key, value });
        }
        cx.commit(cx.view().node, batch).await?;
        Ok(())
    }
}

enum FetchOutcome {
    /// This node has no reference to it.
    NotNeeded,
    /// Its file is sound and durable.
    Sound,
    /// It was fetched and stored, and has left the queue. Its `len` plain bytes took `received`
    /// bytes on the line.
    Fetched { len: u32, received: u32 },
    /// No node provided it.
    Failed { reason: FailureReason },
    /// A node provided it, but no data directory could store it.
    StoreFailed { error: PeerError },
    /// It stays in the queue, because of [`FetchRun::stop_reason`] or a busy holder.
    Postponed,
}

fn record_metrics(view: &View, outcome: &FetchOutcome, took: Duration) {
    let fetches = &view.metrics.fetches;
    fetches.checked.increment();
    fetches.duration.record_duration(took);
    match outcome {
        FetchOutcome::NotNeeded | FetchOutcome::Sound => {}
        FetchOutcome::Fetched { .. } => fetches.fetched.increment(),
        FetchOutcome::Failed { .. }
        | FetchOutcome::StoreFailed { .. }
        | FetchOutcome::Postponed => fetches.failed.increment(),
    }
}

/// Removes a block from the queue and from the list of errors, unless it has been queued again
/// meanwhile.
fn dequeue_batch(cx: &Cx, block: Hash, value: Stored) -> Batch {
    let key = key::block_count(block);
    let ops = vec![remove_op(Table::Fetch, key.clone()), remove_op(Table::BlockError, key.clone())];
    let unchanged = Guard::Unchanged { table: Table::Fetch, key, value };
    Batch::new(cx.now().wall, ops).with_guard(unchanged)
}

/// Compresses the block as this node stores blocks, if it arrived uncompressed, as from a peer
/// without compression.
fn compress_if_configured(view: &View, payload: Payload) -> Payload {
    match (payload.plain_bytes(), view.config.compression) {
        (Some(plain), level @ Some(_)) => encoding::encode_block(plain, level),
        (Some(_), None) | (None, _) => payload,
    }
}
