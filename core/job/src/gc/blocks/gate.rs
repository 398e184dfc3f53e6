//! Decides whether a hold or the trash keeps a block whose deletion is due, and postpones such
//! blocks.
//!
//! Each deletion of a block passes this check, so no snapshot loses a block unnoticed.

use std::time::Duration;

use mews_base::{id::Hash, time::Timestamp};
use mews_cluster::{effect::PeerError, node::control, task::Cx, view::OwnTime};
use mews_store::{
    Batch, Op, Outcome, Table,
    block::chore::{BlockChore, ChoreReport},
    snapshots::{DailyHold, HoldRow},
    table::block::BlockCountRow,
};

use super::{
    entries::{WaitingRange, read_counts, reschedule_ops},
    expiry::has_firm_hold_ended,
    hold::{StoredHold, list_holds, select_daily_holds},
    holders::select_last_copies,
    trashed::{TrashLedger, TrashWindow, prepare_admission},
    unlink::{ReapEntry, Reaped, reap_entries},
};
use crate::{
    facts::references::may_lack_references,
    gc::veto::{self, Deletion, Permit, Scope},
    rows::{commit_local, remove_op},
};

/// The wait of a block whose hold has no known end, or has ended by this node's clock but not by
/// the agreed time.
const RECHECK_DELAY: Duration = Duration::from_mins(10);

/// The wait of a block for a sync, which usually follows a missed write within this time.
const SYNC_DELAY: Duration = Duration::from_mins(1);

/// The files that are measured for each page of the queue. Each costs a seek.
const FILES_SAMPLED: usize = 16;

/// Everything that may keep an unreferenced block now: the holds, the trash, a doubt, and a pending
/// sync.
pub(crate) struct BlockGate {
    /// The holds of explicit snapshots, and of snapshots before upgrades. They never yield.
    firm_holds: Vec<HoldRow>,
    /// Oldest first. Each lasts until the job `watch` removes its row.
    pub(super) daily_holds: Vec<StoredHold>,
    /// `None` if the settings turn the trash off.
    trash: Option<TrashWindow>,
    /// `None` while a doubt keeps every block.
    permit: Option<Permit>,
    /// See [`must_await_sync`].
    pub(super) awaits_sync: bool,
    /// How long a firm hold lasts.
    duration: Duration,
    now: OwnTime,
    /// The changes that let each firm hold begin again whose date is in the future.
    corrections: Vec<Op>,
}

/// The holds on one block.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cover {
    /// A hold that never yields keeps the block. Judge the block again at this time.
    pub(super) firm_until: Option<Timestamp>,
    /// The newest daily hold that keeps the block, as an index into [`BlockGate::daily_holds`].
    pub(super) newest_daily: Option<usize>,
    /// The trash keeps the block if no hold does.
    pub(super) is_in_window: bool,
}

impl BlockGate {
    /// Reads the holds, and stores nothing. A firm hold whose date is in the future counts as if it
    /// began now.
    pub(crate) async fn load(cx: &Cx) -> Result<Self, PeerError> {
        let view = cx.view();
        let now = cx.now();
        let duration = view.config.tuning.firm_hold();
        let own_time = cx.own_time();
        let corrected = view.corrected_time(now);
        let stored = list_holds(cx).await?;
        let mut firm_holds = Vec::new();
        let mut corrections = Vec::new();
        for hold in &stored {
            let mut row = hold.row;
            if row.daily.is_some() {
                continue;
            }
            if corrected.is_misdated(row.since) {
                row.since = corrected.date();
                corrections.push(hold.set_op(&row));
            }
            if !duration.is_zero() && !has_firm_hold_ended(&row, duration, view.agreed_time(now)) {
                firm_holds.push(row);
            }
        }
        let daily_holds = select_daily_holds(stored);
        let trash = TrashWindow::load(cx).await?;
        let permit = veto::find_permit(cx, Deletion::UnreferencedBlock, Scope::Node).await?;
        let awaits_sync = must_await_sync(cx).await?;
        Ok(Self {
            firm_holds,
            daily_holds,
            trash,
            permit,
            awaits_sync,
            duration,
            now: own_time,
            corrections,
        })
    }

    /// Deletes blocks that none of these holds keeps. During a doubt or before a sync, their
    /// entries are postponed instead.
    pub(super) async fn reap_free_blocks(
        &self,
        cx: &Cx,
        entries: Vec<ReapEntry>,
    ) -> Result<Reaped, PeerError> {
        let delay = match self.permit {
            None => RECHECK_DELAY,
            Some(_) if self.awaits_sync => SYNC_DELAY,
            Some(permit) => {
                let entries = self.postpone_last_copies(cx, entries).await?;
                return reap_entries(cx, permit, entries).await;
            }
        };
        self.postpone_entries(cx, entries, delay).await?;
        Ok(Reaped::default())
    }

    /// Postpones the entries of blocks whose file on this node may be the last copy, even on a
    /// tight disk. Returns the other entries.
    async fn postpone_last_copies(
        &self,
        cx: &Cx,
        entries: Vec<ReapEntry>,
    ) -> Result<Vec<ReapEntry>, PeerError> {
        let blocks = entries.iter().map(|(_, block)| *block);
        let last_copies = select_last_copies(cx, blocks, is_short_of_space(cx).await).await?;
        if last_copies.is_empty() {
            return Ok(entries);
        }
        let (kept, free) = entries.into_iter().partition(|(_, block)| last_copies.contains(block));
        self.postpone_entries(cx, kept, RECHECK_DELAY).await?;
        Ok(free)
    }

    async fn postpone_entries(
        &self,
        cx: &Cx,
        entries: Vec<ReapEntry>,
        delay: Duration,
    ) -> Result<(), PeerError> {
        let due = self.now.after(delay);
        let ops = entries.into_iter().flat_map(|entry| reschedule_ops(entry, due));
        commit_local(cx, ops.collect()).await
    }

    /// The due times of the blocks that wait for the end of a firm hold.
    pub(crate) fn list_ends(&self) -> Vec<Timestamp> {
        self.firm_holds.iter().map(|hold| hold.since.after(self.duration)).collect()
    }

    /// An estimate of the bytes of the trashed and the parked blocks.
    pub(crate) async fn count_waiting_bytes(&self, cx: &Cx) -> Result<u64, PeerError> {
        let trashed = TrashLedger::load(cx).await?.count_bytes();
        let parked = self.daily_holds.iter().map(|hold| hold.daily().bytes);
        Ok(parked.fold(trashed, u64::saturating_add))
    }

    pub(crate) fn is_holding(&self, count: &BlockCountRow) -> bool {
        let cover = self.find_new_cover(count);
        cover.firm_until.is_some() || cover.newest_daily.is_some() || cover.is_in_window
    }

    /// Whether the trash or a hold will probably keep deleted data whose blocks still have their
    /// references. It relies on clocks, so only reports may use it.
    pub(crate) fn may_keep(&self, written_at: Timestamp) -> bool {
        let mut holds = self.daily_holds.iter().map(|hold| &hold.row).chain(&self.firm_holds);
        self.is_trash_open() || holds.any(|hold| written_at <= hold.since)
    }

    fn is_trash_open(&self) -> bool {
        self.trash.is_some_and(|trash| trash.is_open)
    }

    /// The cover of a block that is not in the trash yet.
    fn find_new_cover(&self, count: &BlockCountRow) -> Cover {
        let cover = self.find_cover(count);
        Cover { is_in_window: cover.is_in_window && self.is_trash_open(), ..cover }
    }

    pub(super) fn find_cover(&self, count: &BlockCountRow) -> Cover {
        let newest_daily = self.daily_holds.iter().rposition(|hold| hold.row.covers(count));
        Cover {
            firm_until: self.find_firm_end(count),
            newest_daily,
            is_in_window: self.is_in_window(count),
        }
    }

    fn is_in_window(&self, count: &BlockCountRow) -> bool {
        let Some((trash, deleted_at)) = self.trash.zip(count.unreferenced_at) else { return false };
        let epoch = count.last_epoch.unwrap_or(0);
        let before = self.daily_holds.iter().rfind(|hold| hold.row.first_epoch <= epoch);
        if before.is_none() && count.last_epoch.is_some() {
            // All holds began after the deletion, so they bound a date from a clock that was ahead.
            let first_start = self.daily_holds.iter().map(|hold| hold.row.since).min();
            if first_start.is_some_and(|start| trash.has_expired(start)) {
                return false;
            }
        }
        trash.keeps(deleted_at, before.map(|hold| hold.at))
    }

    fn find_firm_end(&self, count: &BlockCountRow) -> Option<Timestamp> {
        let soon = self.now.after(RECHECK_DELAY);
        if self.permit.is_none() && count.refs == 0 {
            return Some(soon);
        }
        let holds = self.firm_holds.iter().filter(|hold| hold.covers(count));
        let end = holds.map(|hold| hold.since).max()?.after(self.duration);
        // If this node's clock is far behind, the queue would take an entry at `end` for a misdated
        // one, so check again soon instead.
        let is_near = end.is_pending(self.now.date(), self.duration);
        Some(if is_near { end.max(soon) } else { soon })
    }
}

/// Whether deletions wait for a sync, because this node may have missed a write. That write may be
/// a copy that refers to an unreferenced block, and this node may have the block's last sound file.
/// After a loss of nodes, they also wait until the node has restored the references of its objects.
///
/// A nearly full disk deletes without waiting, because it may itself be the reason for the missed
/// writes.
async fn must_await_sync(cx: &Cx) -> Result<bool, PeerError> {
    let lacks_rows = cx.ask(control::MayLackWrites).await || may_lack_references(cx).await?;
    Ok(lacks_rows && !is_short_of_space(cx).await)
}

async fn is_short_of_space(cx: &Cx) -> bool {
    let block_size = u64::from(cx.view().config.block_size);
    let metadata_room = cx.ask(control::MeasureMetadataRoom).await;
    cx.ask(control::MeasureShortage).await.bytes > 0
        || metadata_room.is_some_and(|room| room < block_size)
}

/// What happens to a block whose deletion is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlockVerdict {
    /// The block has references again, so only its entry is removed. Its next deletion queues a new
    /// entry.
    InUse,
    /// Nothing keeps the block.
    Free,
    /// Only the trash keeps the block.
    Trashed,
    /// A hold that never yields keeps the block until this time.
    WaitsUntil(Timestamp),
    /// Only daily holds keep the block. Its bytes count for the newest of them, which has this
    /// index.
    Parked { hold: usize },
}

fn judge_block(count: &BlockCountRow, cover: Cover) -> BlockVerdict {
    if count.refs > 0 {
        return BlockVerdict::InUse;
    }
    match (cover.firm_until, cover.newest_daily) {
        (Some(until), _) => BlockVerdict::WaitsUntil(until),
        (None, Some(hold)) => BlockVerdict::Parked { hold },
        (None, None) if cover.is_in_window => BlockVerdict::Trashed,
        (None, None) => BlockVerdict::Free,
    }
}

/// Postpones the entries of the blocks that a hold or the trash keeps, and deletes the other
/// blocks.
pub(crate) async fn reap_due_blocks(cx: &Cx, entries: Vec<ReapEntry>) -> Result<Reaped, PeerError> {
    if entries.is_empty() {
        return Ok(Reaped::default());
    }
    let mut gate = BlockGate::load(cx).await?;
    // Correct the dates only here, when a deletion is due, because no earlier deletion is due under
    // a clock that is behind. Under such a clock, every hold seems to be from the future, and its
    // new date would end it as soon as the clock is right.
    commit_local(cx, std::mem::take(&mut gate.corrections)).await?;
    let has_holds = !gate.firm_holds.is_empty() || !gate.daily_holds.is_empty();
    if !has_holds && !gate.is_trash_open() && gate.permit.is_some() {
        return gate.reap_free_blocks(cx, entries).await;
    }
    let counts = read_counts(cx, &entries).await?;
    let mut free = Vec::new();
    let mut trashed = Vec::new();
    let mut batch = Batch::new(gate.now.date(), Vec::new());
    let mut parked_by_hold: Vec<Vec<Hash>> = vec![Vec::new(); gate.daily_holds.len()];
    for ((row_key, block), count) in entries.into_iter().zip(counts) {
        let Some(count) = count else {
            free.push((row_key, block));
            continue;
        };
        match judge_block(&count, gate.find_new_cover(&count)) {
            // Only the entry goes. If the block lost its references meanwhile, a reap would delete
            // it without a look at the holds.
            BlockVerdict::InUse => batch.ops.push(remove_op(Table::Queue, row_key)),
            BlockVerdict::Free => free.push((row_key, block)),
            BlockVerdict::Trashed => trashed.push(((row_key, block), count)),
            BlockVerdict::WaitsUntil(due) => {
                batch.ops.extend(reschedule_ops((row_key, block), due));
            }
            BlockVerdict::Parked { hold } => {
                parked_by_hold[hold].push(block);
                let due = WaitingRange::Parked.to_due(&count);
                batch.ops.extend(reschedule_ops((row_key, block), due));
            }
        }
    }
    batch.ops.extend(prepare_admission(cx, trashed).await?);
    for (hold, parked) in gate.daily_holds.iter().zip(parked_by_hold) {
        if parked.is_empty() {
            continue;
        }
        // At least one byte: a hold with 0 bytes is renewed on days without a change, and would
        // keep its blocks for ever.
        let added = estimate_bytes(cx, parked).await.max(1);
        let daily = DailyHold { bytes: hold.daily().bytes.saturating_add(added), ..hold.daily() };
        batch.ops.push(hold.set_op(&HoldRow { daily: Some(daily), ..hold.row }));
        batch.guards.push(hold.guard_unchanged());
    }
    if !batch.ops.is_empty()
        && let Outcome::Refused { .. } = cx.commit(cx.view().node, batch).await?
    {
        log::debug!("a hold has changed or ended, so the next run judges its blocks again");
    }
    gate.reap_free_blocks(cx, free).await
}

/// The size of the files of these blocks, from a sample. It is 0 if their disk fails, because that
/// space will not become free.
async fn estimate_bytes(cx: &Cx, mut blocks: Vec<Hash>) -> u64 {
    let count = blocks.len() as u64;
    blocks.truncate(FILES_SAMPLED);
    let sampled = blocks.len() as u64;
    measure_files(cx, blocks).await.unwrap_or(0).saturating_mul(count) / sampled.max(1)
}

/// The size of the files of these blocks, or their greatest size if their disk fails. With a size
/// of 0, a failing disk would let all blocks yield.
pub(super) async fn measure_or_assume(cx: &Cx, blocks: Vec<Hash>) -> u64 {
    let greatest = blocks.len() as u64 * u64::from(cx.view().config.block_size);
    measure_files(cx, blocks).await.unwrap_or(greatest)
}

/// The size of the files of these blocks. `None` if their disk fails.
pub(crate) async fn measure_files(cx: &Cx, blocks: Vec<Hash>) -> Option<u64> {
    match cx.run_chore(BlockChore::Measure(blocks)).await {
        Ok(ChoreReport::Bytes(bytes)) => Some(bytes),
        other => {
            log::debug!("cannot measure the blocks of deleted data: {other:?}");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_is_parked_only_if_daily_holds_alone_keep_it() {
        let until = Timestamp(5);
        for (refs, firm_until, newest_daily, verdict) in [
            (1, Some(until), Some(2), BlockVerdict::InUse),
            (0, None, None, BlockVerdict::Free),
            (0, Some(until), None, BlockVerdict::WaitsUntil(until)),
            (0, Some(until), Some(2), BlockVerdict::WaitsUntil(until)),
            (0, None, Some(2), BlockVerdict::Parked { hold: 2 }),
        ] {
            let count = BlockCountRow { refs, ..BlockCountRow::default() };
            let cover = Cover { firm_until, newest_daily, is_in_window: false };
            assert_eq!(judge_block(&count, cover), verdict);
            let young = if verdict == BlockVerdict::Free { BlockVerdict::Trashed } else { verdict };
            assert_eq!(judge_block(&count, Cover { is_in_window: true, ..cover }), young);
        }
    }
}
