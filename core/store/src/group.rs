//! Group commit: selects the queued batches for one transaction.
//!
//! There is no timer. A group holds the batches that arrived during the last commit, up to some
//! bounds. The batches of background jobs have a further one, so that requests wait only briefly.

use std::{collections::VecDeque, time::Duration};

use mews_base::time::Instant;

use super::{
    Batch, ObjectReply, Op, Table,
    row_limit::{FAST_TIME, RowLimit},
};

/// Batches in a transaction at most. It keeps a commit short, and so the wait of the next group: at about 20 µs a
/// batch, 20 ms.
pub const GROUP_BATCHES_MAX: usize = 1024;

/// Bytes of batches in a transaction at most. It bounds the dirty pages of one commit, which redb holds in memory.
/// Random keys dirty a page of 4 KiB for a row of a few hundred bytes, so 4 MiB of rows dirty about 64 MiB of pages in
/// the worst case.
pub const GROUP_BYTES_MAX: usize = 4 << 20;

/// Changes in a transaction at most while the disk is full, unless a single batch has more. redb writes each changed
/// page to a free one, and reuses the old one two transactions later. So three transactions of deletions must fit into
/// the smallest reserve.
pub const FULL_DISK_CHANGES_MAX: usize = 256;

/// Bytes of deferred blocks in a transaction, before its last one. Its record is a copy of them.
const GROUP_BLOCK_BYTES_MAX: usize = 512 << 10;

/// A background batch that nobody awaits gives up after this time in the queue. Anti-entropy
/// assumes that a write lands within the timeouts of its calls or never. A shorter wait would cost
/// the slowest replica of a quorum write its rows whenever it lags a little.
const ABANDONED_WAIT_MAX: Duration = Duration::from_secs(5);

/// This many rows with adjacent keys count as one random row, because they share a page.
const ADJACENT_ROWS: usize = 16;

/// A batch that waits for the writer.
#[derive(Debug)]
pub struct QueuedBatch<W> {
    pub batch: Batch,
    pub waiter: W,
    /// Whether a job has sent it, on this node or on another one.
    pub is_background: bool,
    /// The size of its deferred block, if any.
    pub block_bytes: usize,
}

/// The batches that wait for the writer, in the order of their arrival.
///
/// **Invariant:** only a request's batch passes an earlier one, and only a background batch that
/// waits for admission. At least every second group admits the oldest background batch.
#[derive(Debug)]
pub struct CommitQueue<W> {
    /// Each with the time of its arrival.
    batches: VecDeque<(Instant, QueuedBatch<W>)>,
    background_limit: RowLimit,
    /// The last commit had background rows and was not fast, so waiting requests get the next one.
    is_clients_turn: bool,
}

impl<W> Default for CommitQueue<W> {
    fn default() -> Self {
        let background_limit = RowLimit::default();
        Self { batches: VecDeque::new(), background_limit, is_clients_turn: false }
    }
}

impl<W> CommitQueue<W> {
    pub fn push(&mut self, now: Instant, batch: QueuedBatch<W>) {
        self.batches.push_back((now, batch));
    }

    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether it has fewer batches than the largest group.
    pub fn has_room(&self) -> bool {
        self.batches.len() < GROUP_BATCHES_MAX
    }

    /// Removes the background batches that nobody awaits and that have waited too long. Returns
    /// their waiters. Call before each [`Self::take_group`].
    pub fn remove_abandoned(&mut self, now: Instant, is_abandoned: impl Fn(&W) -> bool) -> Vec<W> {
        let mut removed = Vec::new();
        let mut index = 0;
        while let Some((arrived_at, queued)) = self.batches.get(index)
            && now.since(*arrived_at) >= ABANDONED_WAIT_MAX
        {
            if queued.is_background && is_abandoned(&queued.waiter) {
                removed.extend(self.batches.remove(index).map(|(_, queued)| queued.waiter));
            } else {
                index += 1;
            }
        }
        removed
    }

    /// Takes the batches of the next transaction, on a disk that is full or not. The group is empty
    /// only if the queue is. A batch over a bound is the last of its group.
    pub fn take_group(&mut self, now: Instant, full_disk: bool) -> CommitGroup<W> {
        let rows_max = self.background_limit.rows(now);
        let has_client = self.batches.iter().any(|(_, queued)| !queued.is_background);
        let mut admits = !(self.is_clients_turn && has_client);
        let mut group = CommitGroup::new();
        let mut passed = Vec::new();
        while !group.is_full(full_disk)
            && let Some((arrived_at, queued)) = self.batches.pop_front()
        {
            if queued.is_background {
                let rows = group.background_rows + count_random_rows(&queued.batch);
                admits &= group.background_rows == 0 || rows <= rows_max;
                if !admits {
                    passed.push((arrived_at, queued));
                    continue;
                }
                group.background_rows = rows;
            }
            group.push(queued);
        }
        for entry in passed.into_iter().rev() {
            self.batches.push_front(entry);
        }
        group
    }

    /// Adapts the admission to the duration of a commit that has just ended.
    pub fn record_commit(&mut self, now: Instant, group: &CommitGroup<W>, took: Duration) {
        let has_background = group.background_rows > 0;
        self.is_clients_turn = has_background && took > FAST_TIME;
        if has_background {
            self.background_limit.record_step(now, group.background_rows, took);
        }
    }
}

/// Batches for one transaction.
#[derive(Debug)]
pub struct CommitGroup<W> {
    pub batches: Vec<Batch>,
    /// In the order of the batches.
    pub waiters: Vec<W>,
    bytes: usize,
    block_bytes: usize,
    changes: usize,
    background_rows: usize,
}

impl<W> CommitGroup<W> {
    fn new() -> Self {
        Self {
            batches: Vec::new(),
            waiters: Vec::new(),
            bytes: 0,
            block_bytes: 0,
            changes: 0,
            background_rows: 0,
        }
    }

    fn push(&mut self, queued: QueuedBatch<W>) {
        self.bytes += estimate_bytes(&queued.batch);
        self.block_bytes += queued.block_bytes;
        self.changes += queued.batch.ops.len();
        self.batches.push(queued.batch);
        self.waiters.push(queued.waiter);
    }

    fn is_full(&self, full_disk: bool) -> bool {
        self.batches.len() >= GROUP_BATCHES_MAX
            || self.bytes >= GROUP_BYTES_MAX
            || self.block_bytes >= GROUP_BLOCK_BYTES_MAX
            || (full_disk && self.changes >= FULL_DISK_CHANGES_MAX)
    }
}

/// Roughly how many random rows a batch changes; at least one. Jobs change the queue and the block
/// lists in the order of their keys. Such commits are fast on any disk, and must not raise the
/// limit for the others.
fn count_random_rows(batch: &Batch) -> usize {
    let is_adjacent = |op: &&Op| match op {
        Op::Merge { table, .. } | Op::Remove { table, .. } | Op::Forget { table, .. } => {
            matches!(table, Table::Queue | Table::BlockList | Table::Meta)
        }
        Op::Enqueue { .. } => true,
        Op::Collect { .. } | Op::Claim { .. } | Op::Correct(_) | Op::Reap { .. } => false,
    };
    let adjacent = batch.ops.iter().filter(is_adjacent).count();
    (batch.ops.len() - adjacent + adjacent / ADJACENT_ROWS).max(1)
}

/// Roughly how many bytes a batch writes.
fn estimate_bytes(batch: &Batch) -> usize {
    // A queue row with its key, or a count row.
    const SMALL_ROW: usize = 64;
    let ops = batch.ops.iter().map(|op| match op {
        Op::Merge { key, value, inline, table: _ } => {
            key.len() + value.len() + inline.as_ref().map_or(0, |payload| payload.len())
        }
        Op::Collect { key, value, table: _ } => key.len() + value.len(),
        Op::Claim { key, proposal, ballot: _, writer: _ } => {
            let payload =
                |found: &ObjectReply| found.inline.as_ref().map_or(0, |payload| payload.len());
            key.len()
                + proposal.as_ref().map_or(SMALL_ROW, |found| found.row.len() + payload(found))
        }
        Op::Remove { key, table: _ } | Op::Forget { key, table: _ } => key.len(),
        Op::Correct(_) | Op::Enqueue { .. } | Op::Reap { .. } => SMALL_ROW,
    });
    ops.sum()
}

#[cfg(test)]
#[path = "group_tests.rs"]
mod tests;
