//! Group commit: selects the queued batches for one transaction.
//!
//! There is no timer. A group holds the batches that arrived during the last commit, up to two bounds.

use super::{Batch, ObjectReply, Op};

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

/// Batches for one transaction, each with its waiter.
#[derive(Debug)]
pub struct CommitGroup<W> {
    batches: Vec<Batch>,
    waiters: Vec<W>,
    bytes: usize,
    changes: usize,
}

impl<W> Default for CommitGroup<W> {
    fn default() -> Self {
        Self { batches: Vec::new(), waiters: Vec::new(), bytes: 0, changes: 0 }
    }
}

impl<W> CommitGroup<W> {
    /// Adds a batch. A batch over the bound is a group of its own.
    pub fn push(&mut self, batch: Batch, waiter: W) {
        self.bytes += estimate_bytes(&batch);
        self.changes += batch.ops.len();
        self.batches.push(batch);
        self.waiters.push(waiter);
    }

    /// Whether the group has to be committed, on a disk that is full or not.
    pub fn is_full(&self, full_disk: bool) -> bool {
        self.batches.len() >= GROUP_BATCHES_MAX
            || self.bytes >= GROUP_BYTES_MAX
            || (full_disk && self.changes >= FULL_DISK_CHANGES_MAX)
    }

    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub fn batches(&self) -> &[Batch] {
        &self.batches
    }

    /// Empties the group and returns the waiters, in the order of their batches.
    pub fn take_waiters(&mut self) -> Vec<W> {
        self.batches.clear();
        self.bytes = 0;
        self.changes = 0;
        std::mem::take(&mut self.waiters)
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
mod tests {
    use super::*;
    use crate::Table;
    use mews_base::time::Timestamp;

    fn sized_batch(bytes: usize) -> Batch {
        let key = Vec::new();
        let value = vec![0; bytes];
        Batch::new(Timestamp(0), vec![Op::Merge { table: Table::Meta, key, value, inline: None }])
    }

    #[test]
    fn commit_group_is_full_by_batch_count_or_bytes() {
        let mut many = CommitGroup::default();
        for waiter in 0..GROUP_BATCHES_MAX {
            assert!(!many.is_full(false));
            many.push(sized_batch(1), waiter);
        }
        assert!(many.is_full(false));
        many.take_waiters();
        (0..FULL_DISK_CHANGES_MAX).for_each(|waiter| many.push(sized_batch(1), waiter));
        assert!(many.is_full(true) && !many.is_full(false));

        let mut large = CommitGroup::default();
        large.push(sized_batch(GROUP_BYTES_MAX - 1), ());
        assert!(!large.is_full(false));
        large.push(sized_batch(1), ());
        assert!(large.is_full(false));
        assert_eq!(large.take_waiters().len(), 2);
        assert!(large.is_empty() && !large.is_full(false));
    }
}
