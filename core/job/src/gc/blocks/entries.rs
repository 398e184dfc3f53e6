//! Decides where a held block waits in the queue.
//!
//! The hold of an explicit snapshot has a known end, which is the due time of its blocks. The end
//! of a daily hold is not known in advance. So its blocks are *parked*: their due times are beyond
//! any real date, in the order of the deletions. Both the end of a hold and a tight disk then
//! delete blocks from the front of the parked range. The blocks of the trash wait in the same way,
//! in a range of their own.

use std::time::Duration;

use mews_base::{id::Hash, time::Timestamp};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Op, Stored, Table,
    table::{
        self,
        block::BlockCountRow,
        key::{self, RowRange},
        queue::QueueItem,
    },
};

use super::unlink::ReapEntry;
use crate::{
    gc::pause::Boundary,
    rows::{commit_local, remove_op},
};

/// The low bits of a parked due time, which have the time of the deletion. They wrap every 17
/// years, and the deletions of that one day are then out of order.
const TIME_BITS: u32 = 39;

/// The greatest epoch that fits between the two bits of the ranges and the time of the deletion.
const EPOCH_MAX: u64 = (1 << (62 - TIME_BITS)) - 1;

/// A range of the queue whose entries are never due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitingRange {
    /// The blocks that only the trash keeps.
    Trashed,
    /// The blocks that daily snapshots hold.
    Parked,
}

impl WaitingRange {
    /// The due time of a block: the bit of the range, then the epoch of the deletion, then the time
    /// of the deletion.
    ///
    /// The epoch comes first, so no wrong clock moves a block past a snapshot.
    pub(super) fn to_due(self, count: &BlockCountRow) -> Timestamp {
        let from = match self {
            Self::Trashed => key::TRASHED_FROM,
            Self::Parked => key::PARKED_FROM,
        };
        let epoch = count.last_epoch.unwrap_or(0).min(EPOCH_MAX);
        let time = count.unreferenced_at.unwrap_or_default().0 % (1 << TIME_BITS);
        Timestamp(from.0 | (epoch << TIME_BITS) | time)
    }

    /// The key from which the entries of this range are not spared.
    pub(super) fn to_key(self, Boundary { epoch, time }: Boundary) -> Vec<u8> {
        let unreferenced_at = Some(time);
        let count =
            BlockCountRow { last_epoch: Some(epoch), unreferenced_at, ..Default::default() };
        key::queue_from(self.to_due(&count))
    }

    pub(super) fn to_rows(self) -> RowRange {
        let parked_from = key::queue_from(key::PARKED_FROM);
        match self {
            Self::Trashed => (key::queue_from(key::TRASHED_FROM), Some(parked_from)),
            Self::Parked => (parked_from, None),
        }
    }
}

/// The epoch in the key of a trashed block.
pub(super) fn parse_trashed_epoch(row_key: &[u8]) -> u64 {
    key::parse_queue_due(row_key).map_or(0, |due| (due.0 >> TIME_BITS) & EPOCH_MAX)
}

/// Whether the entry with this key is due at exactly this time.
pub(super) fn is_due_at(row_key: &[u8], due: Timestamp) -> bool {
    row_key.starts_with(&key::queue_from(due))
}

/// Whether any block is trashed or parked. Those that the `boundary` spares do not count.
pub(crate) async fn has_waiting_blocks(
    cx: &Cx,
    boundary: Option<Boundary>,
) -> Result<bool, PeerError> {
    for range in [WaitingRange::Trashed, WaitingRange::Parked] {
        let (front, end) = range.to_rows();
        let from = boundary.map_or(front, |boundary| range.to_key(boundary));
        if Pager::local(cx, Table::Queue, (from, end)).has_rows().await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The due time of the first entry in the queue.
pub(crate) async fn read_first_due(cx: &Cx) -> Result<Option<Timestamp>, PeerError> {
    let first = Pager::local(cx, Table::Queue, key::ALL).limit(1).next_row().await?;
    Ok(first.and_then(|(row_key, _)| key::parse_queue_due(&row_key)))
}

/// The changes that give the entry of a block another due time.
pub(super) fn reschedule_ops((row_key, block): ReapEntry, due: Timestamp) -> [Op; 2] {
    [remove_op(Table::Queue, row_key), Op::Enqueue { due, job: QueueItem::Reap { block } }]
}

/// The count of each block, in the order of the entries. A damaged count is `None`, like a missing
/// one: the transaction that reaps a block checks the count again.
pub(super) async fn read_counts(
    cx: &Cx,
    entries: &[ReapEntry],
) -> Result<Vec<Option<BlockCountRow>>, PeerError> {
    if entries.is_empty() {
        return Ok(Vec::new());
    }
    let keys = entries.iter().map(|(_, block)| (Table::BlockCount, key::block_count(*block)));
    let values = quorum::get_local(cx, keys.collect()).await?.into_iter();
    Ok(values.map(|value| table::decode(Table::BlockCount, &value?).ok()).collect())
}

/// Makes the blocks due now whose entries are due at `from`, so that the queue judges them again.
pub(super) async fn advance_blocks(cx: &Cx, from: Timestamp) -> Result<(), PeerError> {
    let delay = cx.view().config.block_delay;
    let until = key::queue_from(from.after(Duration::from_millis(1)));
    let mut pager = Pager::local(cx, Table::Queue, (key::queue_from(from), Some(until)));
    while let Some(rows) = pager.next_page().await? {
        let mut entries: Vec<ReapEntry> = Vec::new();
        for (row_key, value) in rows {
            if let Some(block) = decode_reap(&value) {
                entries.push((row_key, block));
            }
        }
        let counts = read_counts(cx, &entries).await?;
        let now = cx.own_time().date();
        let mut ops = Vec::new();
        for (entry, count) in entries.into_iter().zip(counts) {
            // A block that has just lost its last reference keeps its delay, because a download may
            // still read the block.
            let due = match count.and_then(|count| count.unreferenced_at) {
                Some(unreferenced_at) => unreferenced_at.min(now).after(delay).max(now),
                None => now,
            };
            if due < from {
                ops.extend(reschedule_ops(entry, due));
            }
        }
        commit_local(cx, ops).await?;
    }
    Ok(())
}

/// The block of an entry in the queue. `None` for any other job.
fn decode_reap(value: &Stored) -> Option<Hash> {
    let job = table::decode::<QueueItem>(Table::Queue, value);
    if let Ok(QueueItem::Reap { block }) = job { Some(block) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parked_blocks_are_ordered_by_epoch_and_then_by_time() {
        let present = 1_700_000_000_000;
        let oldest_first =
            [(None, present), (Some(2), 0), (Some(2), present), (Some(3), 0), (Some(u64::MAX), 0)];
        let dues = oldest_first.map(|(last_epoch, time)| {
            let unreferenced_at = Some(Timestamp(time));
            WaitingRange::Parked.to_due(&BlockCountRow {
                last_epoch,
                unreferenced_at,
                ..Default::default()
            })
        });
        assert!(dues[0] >= key::PARKED_FROM);
        assert!(dues.array_windows().all(|[one, next]| one < next), "{dues:?}");
    }
}
