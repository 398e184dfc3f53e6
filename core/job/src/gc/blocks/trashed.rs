//! The blocks of the trash: how long they stay, and how much space they take.
//!
//! No hold covers a block that was written and deleted between two snapshots. Such a block waits in
//! the *trashed* range of the queue, from which the module `parked` deletes it.
//!
//! **Invariant:** before a block is evicted, the `TrashLedger` records the time of its deletion.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{id::Hash, time::Timestamp};
use mews_cluster::{
    effect::PeerError,
    node::control,
    quorum,
    task::Cx,
    view::{AgreedTime, CorrectedTime},
};
use mews_domain::{
    clock::assess_clock,
    meta::{self, MetaRow},
};
use mews_store::{
    Op, Stored, Table,
    table::{block::BlockCountRow, names::MetaKey, queue::to_waiting_key},
};
use serde::{Deserialize, Serialize};

use super::{
    DAY,
    entries::{WaitingRange, parse_trashed_epoch, reschedule_ops},
    gate::measure_or_assume,
    hold::list_daily_holds,
    unlink::ReapEntry,
};
use crate::{
    gc::pause::{Boundary, read_expiry_time},
    rows::commit_if,
};

/// Only the job `queue` changes a sound ledger, so it needs no guard.
pub(crate) const LEDGER_ROW: MetaRow<TrashLedger> = MetaRow::new(MetaKey::TrashBlocks);

/// The trash's blocks may take a third of the space that would be free without them.
const BUDGET_DIVISOR: u64 = 3;

/// Decides which deletions the trash still keeps.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrashWindow {
    /// The trash takes further blocks. A missing switch, as after a restore, is no reason to delete
    /// the present ones.
    pub(super) is_open: bool,
    duration: Duration,
    /// `None` while the clocks or data are in doubt. Nothing expires then.
    expiry_time: Option<AgreedTime>,
    corrected_time: CorrectedTime,
}

impl TrashWindow {
    /// `None` if the settings turn the trash off.
    pub(super) async fn load(cx: &Cx) -> Result<Option<Self>, PeerError> {
        let view = cx.view();
        let Some(duration) = view.config.tuning.trash_lifetime() else { return Ok(None) };
        let is_open = meta::TRASH_SWITCH.exists(cx).await?;
        let expiry_time = read_expiry_time(cx, assess_clock(cx).await?).await;
        let corrected_time = view.corrected_time(cx.now());
        Ok(Some(Self { is_open, duration, expiry_time, corrected_time }))
    }

    /// `snapshot_at` is the time of the last daily snapshot before the deletion, while its hold
    /// lasts. Epochs find that snapshot, so it bounds a date from a wrong clock.
    pub(super) fn keeps(self, deleted_at: Timestamp, snapshot_at: Option<Timestamp>) -> bool {
        if self.expiry_time.is_none() {
            return true;
        }
        let deleted_at = match snapshot_at {
            Some(snapshot_at) if snapshot_at.is_ahead_of(deleted_at) => snapshot_at.after(DAY),
            None if deleted_at > self.corrected_time.date().after(DAY) => return false,
            Some(_) | None => deleted_at,
        };
        !self.has_expired(deleted_at)
    }

    pub(super) fn has_expired(self, deleted_at: Timestamp) -> bool {
        self.expiry_time.is_some_and(|now| now.has_reached(deleted_at.after(self.duration)))
    }
}

/// The size of the trashed range, and its gap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TrashLedger {
    /// The bytes of the files, by the epoch of their deletion. A lost file or a crash falsifies one
    /// sum, and that error leaves with its epoch.
    #[serde(rename = "b")]
    bytes: BTreeMap<u64, u64>,
    /// Deletions up to this time may have lost their blocks for room.
    #[serde(rename = "u")]
    evicted_until: Option<Timestamp>,
}

mews_store::impl_decode!(TrashLedger);

impl TrashLedger {
    pub(crate) async fn load(cx: &Cx) -> Result<Self, PeerError> {
        Ok(match LEDGER_ROW.read(cx).await? {
            Some(Stored::Sound(ledger)) => ledger,
            // The damaged row may have recorded any eviction, so report a gap up to now.
            Some(Stored::Damaged) => {
                Self { evicted_until: Some(cx.own_time().date()), ..Self::default() }
            }
            None => Self::default(),
        })
    }

    pub(crate) fn count_bytes(&self) -> u64 {
        self.bytes.values().copied().fold(0, u64::saturating_add)
    }

    /// Call for each entry that leaves the front of the range, or of its part after the `boundary`.
    pub(super) fn subtract_entry(
        &mut self,
        row_key: &[u8],
        bytes: u64,
        boundary: Option<Boundary>,
    ) {
        let epoch = parse_trashed_epoch(row_key);
        self.bytes
            .retain(|other, _| *other >= epoch || boundary.is_some_and(|it| *other <= it.epoch));
        self.bytes.entry(epoch).and_modify(|sum| *sum = sum.saturating_sub(bytes));
    }

    pub(super) fn record_eviction(&mut self, deleted_at: Option<Timestamp>) {
        self.evicted_until = self.evicted_until.max(deleted_at);
    }

    pub(super) fn set_op(&self) -> Op {
        LEDGER_ROW.set_op(self)
    }
}

/// The changes that move these blocks into the trash.
pub(super) async fn prepare_admission(
    cx: &Cx,
    blocks: Vec<(ReapEntry, BlockCountRow)>,
) -> Result<Vec<Op>, PeerError> {
    let mut ops = Vec::new();
    if blocks.is_empty() {
        return Ok(ops);
    }
    // A block that was deleted twice arrives twice, but gets one entry, and must count once.
    let mut entries = BTreeMap::new();
    for ((row_key, block), count) in blocks {
        let due = WaitingRange::Trashed.to_due(&count);
        entries.insert(to_waiting_key(due, block, count.last_data), block);
        ops.extend(reschedule_ops((row_key, block), due));
    }
    let keys = entries.keys().map(|row_key| (Table::Queue, row_key.clone())).collect();
    let stored = quorum::get_local(cx, keys).await?;
    let mut new_by_epoch: BTreeMap<u64, Vec<Hash>> = BTreeMap::new();
    for ((row_key, block), stored) in entries.into_iter().zip(stored) {
        if stored.is_none() {
            new_by_epoch.entry(parse_trashed_epoch(&row_key)).or_default().push(block);
        }
    }
    let mut ledger = TrashLedger::load(cx).await?;
    for (epoch, blocks) in new_by_epoch {
        let added = measure_or_assume(cx, blocks).await;
        let sum = ledger.bytes.entry(epoch).or_default();
        *sum = sum.saturating_add(added);
    }
    ops.push(ledger.set_op());
    Ok(ops)
}

/// Resets the counted bytes. Call when the range is empty, because a stored ledger may still count
/// blocks that have left it.
pub(super) async fn clear_bytes(cx: &Cx) -> Result<(), PeerError> {
    let mut ledger = TrashLedger::load(cx).await?;
    if ledger.bytes.is_empty() {
        return Ok(());
    }
    ledger.bytes.clear();
    LEDGER_ROW.save(cx, &ledger).await
}

/// Replaces a damaged ledger by a gap. The present blocks then count for no budget, until they
/// expire.
pub(crate) async fn replace_damaged_ledger(cx: &Cx) -> Result<(), PeerError> {
    let ops = vec![TrashLedger::load(cx).await?.set_op()];
    // A refusal is no error: it means that the job `queue` has already replaced the row.
    commit_if(cx, ops, LEDGER_ROW.guard_encoded(Some(Stored::Damaged))).await?;
    Ok(())
}

/// Ends a gap that a clock has dated in the future. Otherwise each undo would report the gap until
/// that date.
pub(super) async fn correct_gap(cx: &Cx) -> Result<(), PeerError> {
    let mut ledger = TrashLedger::load(cx).await?;
    let now = cx.view().corrected_time(cx.now());
    let is_misdated = ledger.evicted_until.is_some_and(|until| now.is_misdated(until));
    if !is_misdated || assess_clock(cx).await?.trusted_time().is_none() {
        return Ok(());
    }
    ledger.evicted_until = Some(now.date());
    LEDGER_ROW.save(cx, &ledger).await
}

/// Whether the trash keeps nothing, because the metadata disk is close to its reserve.
pub(crate) async fn is_metadata_disk_full(cx: &Cx) -> Result<bool, PeerError> {
    Ok(meta::TRASH_SWITCH.read_sound(cx).await?.is_some_and(|switch| switch.budget == 0))
}

/// The bytes that the trash must evict now to meet its budget.
pub(super) async fn read_excess(cx: &Cx) -> Result<u64, PeerError> {
    if is_metadata_disk_full(cx).await? {
        // Evict everything, because each trashed block keeps two rows on the full disk.
        return Ok(u64::MAX);
    }
    let shortage = cx.ask(control::MeasureShortage).await;
    let Some(available) = shortage.available else { return Ok(0) };
    if shortage.pauses_eviction() {
        return Ok(0);
    }
    let bytes = TrashLedger::load(cx).await?.count_bytes();
    let budget = available.saturating_add(bytes) / BUDGET_DIVISOR;
    Ok(bytes.saturating_sub(budget))
}

/// The time up to which deletions may have lost blocks on this node for room, in the trash or under
/// a daily hold.
pub async fn read_evicted_until(cx: &Cx) -> Result<Option<Timestamp>, PeerError> {
    let mut until = TrashLedger::load(cx).await?.evicted_until;
    for hold in list_daily_holds(cx).await? {
        until = until.max(hold.daily().shortened_until);
    }
    Ok(until.min(Some(cx.view().corrected_time(cx.now()).date())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::times;

    #[test]
    fn snapshot_before_a_deletion_bounds_a_date_from_a_wrong_clock() {
        let day = |number: u32| Timestamp(1_700_000_000_000).after(DAY * number);
        let window = TrashWindow {
            is_open: true,
            duration: 4 * DAY,
            expiry_time: times::trusted(day(10)).agreed(),
            corrected_time: times::corrected(day(10)),
        };
        for (deleted, snapshot, is_kept) in [
            (7, None, true),
            (6, None, false),
            (6, Some(6), false),
            (0, Some(6), true),
            (0, Some(5), false),
            (400, Some(6), true),
            (400, None, false),
        ] {
            let keeps = window.keeps(day(deleted), snapshot.map(day));
            assert_eq!(keeps, is_kept, "day {deleted}, after {snapshot:?}");
        }
        assert!(TrashWindow { expiry_time: None, ..window }.keeps(day(0), None));
    }
}
