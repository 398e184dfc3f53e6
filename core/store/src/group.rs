//! Group commit: selects the queued batches for one transaction.
//!
//! There is no timer. A group holds the batches that arrived during the last commit, up to some
//! bounds. The batches of background jobs also have a bound on their time, so that requests wait
//! only briefly: a random row costs microseconds in the page cache, and two seeks on a hard disk.

use std::{collections::VecDeque, time::Duration};

use mews_base::time::Instant;

use super::{Batch, ObjectReply, Op};

/// Batches in a transaction at most. It keeps a commit short, and so the wait of the next group: at
/// about 20 µs a batch, 20 ms.
pub const GROUP_BATCHES_MAX: usize = 1024;

/// Bytes of batches in a transaction at most. It bounds the dirty pages of one commit, which redb
/// holds in memory. Random keys dirty a page of 4 KiB for a row of a few hundred bytes, so 4 MiB of
/// rows dirty about 64 MiB of pages in the worst case.
pub const GROUP_BYTES_MAX: usize = 4 << 20;

/// Changes in a transaction at most while the disk is full, unless a single batch has more. redb
/// writes each changed page to a free one, and reuses the old one two transactions later. So three
/// transactions of deletions must fit into the smallest reserve.
pub const FULL_DISK_CHANGES_MAX: usize = 256;

/// Bytes of deferred blocks in a transaction, before its last one. Its record is a copy of them.
const GROUP_BLOCK_BYTES_MAX: usize = 512 << 10;

/// A background batch that nobody awaits is dropped after this time in the queue, because
/// anti-entropy assumes that a write is applied within the timeouts of its calls or never. With a
/// shorter time, the slowest replica of a quorum write would miss rows whenever it lags a little.
const ABANDONED_WAIT_MAX: Duration = Duration::from_secs(5);

/// A transaction ends once its background batches have taken this long. An SSD applies some
/// thousand rows in this time. The sync and the batches of requests do not count, because fewer
/// background rows would not shorten them.
const BACKGROUND_TIME_MAX: Duration = Duration::from_millis(100);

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
/// **Invariant:** a batch overtakes an earlier one only during the clients' turn, and only if it is
/// a request's batch and the earlier one a background batch. At least every second group admits the
/// oldest background batch.
#[derive(Debug)]
pub struct CommitQueue<W> {
    /// Each with the time of its arrival.
    batches: VecDeque<(Instant, QueuedBatch<W>)>,
    /// The last transaction has used up its background time, so waiting requests get the next one.
    is_clients_turn: bool,
}

impl<W> Default for CommitQueue<W> {
    fn default() -> Self {
        Self { batches: VecDeque::new(), is_clients_turn: false }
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
        let has_client = self.batches.iter().any(|(_, queued)| !queued.is_background);
        let passes_background = self.is_clients_turn && has_client;
        let mut group = CommitGroup::new(now);
        let mut passed = Vec::new();
        while !group.is_full(full_disk)
            && let Some((arrived_at, queued)) = self.batches.pop_front()
        {
            if queued.is_background && passes_background {
                passed.push((arrived_at, queued));
            } else {
                group.push(arrived_at, queued);
            }
        }
        for entry in passed.into_iter().rev() {
            self.batches.push_front(entry);
        }
        group
    }

    /// Removes the batches from the group that its transaction has not admitted, and queues them
    /// again in their former places. Their deferred blocks must be committed again with them,
    /// because a checkpoint in between saves only blocks that have a reference.
    pub fn end_group(&mut self, group: &mut CommitGroup<W>) {
        self.is_clients_turn = group.timer.last_admitted.is_some();
        let Some(last) = group.timer.last_admitted else { return };
        let rest = group.batches.drain(last + 1..).zip(group.waiters.drain(last + 1..));
        for ((batch, waiter), arrival) in rest.zip(&group.timer.arrivals[last + 1..]).rev() {
            let Arrival { at, is_background, block_bytes } = *arrival;
            let queued = QueuedBatch { batch, waiter, is_background, block_bytes };
            self.batches.push_front((at, queued));
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Arrival {
    at: Instant,
    is_background: bool,
    block_bytes: usize,
}

/// Times the batches of a group while the writer applies them, and decides which one is the last.
#[derive(Debug)]
pub struct GroupTimer {
    /// In the order of the batches.
    arrivals: Vec<Arrival>,
    batch_began: Instant,
    background_time: Duration,
    /// The index of the batch that has used up the background time.
    last_admitted: Option<usize>,
}

impl GroupTimer {
    /// Call after each applied batch. Returns whether the transaction must end with this batch.
    pub fn end_batch(&mut self, now: Instant, index: usize) -> bool {
        let began = std::mem::replace(&mut self.batch_began, now);
        if self.arrivals[index].is_background {
            self.background_time += now.since(began);
        }
        let is_last = self.background_time >= BACKGROUND_TIME_MAX;
        if is_last {
            self.last_admitted = Some(index);
        }
        is_last
    }
}

/// Batches for one transaction.
#[derive(Debug)]
pub struct CommitGroup<W> {
    pub batches: Vec<Batch>,
    /// In the order of the batches.
    pub waiters: Vec<W>,
    pub timer: GroupTimer,
    bytes: usize,
    block_bytes: usize,
    changes: usize,
}

impl<W> CommitGroup<W> {
    fn new(now: Instant) -> Self {
        let timer = GroupTimer {
            arrivals: Vec::new(),
            batch_began: now,
            background_time: Duration::ZERO,
            last_admitted: None,
        };
        Self {
            batches: Vec::new(),
            waiters: Vec::new(),
            timer,
            bytes: 0,
            block_bytes: 0,
            changes: 0,
        }
    }

    fn push(&mut self, arrived_at: Instant, queued: QueuedBatch<W>) {
        let QueuedBatch { is_background, block_bytes, .. } = queued;
        self.timer.arrivals.push(Arrival { at: arrived_at, is_background, block_bytes });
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
