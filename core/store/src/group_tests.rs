use mews_base::{id::Hash, time::Timestamp};

use super::*;

const START: Instant = Instant(0);

fn sized_batch(bytes: usize) -> Batch {
    let key = Vec::new();
    let value = vec![0; bytes];
    Batch::new(Timestamp(0), vec![Op::Merge { table: Table::Meta, key, value, inline: None }])
}

fn random_rows(count: usize) -> Batch {
    Batch::new(Timestamp(0), vec![Op::Reap { block: Hash([0; 32]) }; count])
}

fn push<W>(queue: &mut CommitQueue<W>, batch: Batch, waiter: W, is_background: bool) {
    queue.push(START, QueuedBatch { batch, waiter, is_background, block_bytes: 0 });
}

/// Commits the next group in this time, and returns its waiters.
fn commit<W>(queue: &mut CommitQueue<W>, millis: u64) -> Vec<W> {
    let group = queue.take_group(START, false);
    queue.record_commit(START, &group, Duration::from_millis(millis));
    group.waiters
}

#[test]
fn commit_group_is_full_by_batch_count_or_bytes() {
    let queue = &mut CommitQueue::default();
    for _ in 0..GROUP_BATCHES_MAX + FULL_DISK_CHANGES_MAX + 1 {
        push(queue, sized_batch(1), (), false);
    }
    assert!(!queue.has_room());
    assert_eq!(commit(queue, 1).len(), GROUP_BATCHES_MAX);
    assert_eq!(queue.take_group(START, true).batches.len(), FULL_DISK_CHANGES_MAX);

    for bytes in [GROUP_BYTES_MAX - 2, 1, 1] {
        push(queue, sized_batch(bytes), (), false);
    }
    assert_eq!([commit(queue, 1).len(), commit(queue, 1).len()], [3, 1]);

    for _ in 0..3 {
        let block_bytes = GROUP_BLOCK_BYTES_MAX / 2;
        let batch = sized_batch(1);
        queue.push(START, QueuedBatch { batch, waiter: (), is_background: false, block_bytes });
    }
    assert_eq!([commit(queue, 1).len(), commit(queue, 1).len()], [2, 1]);
    assert!(queue.is_empty());
}

#[test]
fn clients_pass_the_background_batches_beyond_the_limit() {
    let queue = &mut CommitQueue::default();
    for (name, rows) in [("job 1", 10), ("put 1", 500), ("job 2", 10), ("job 3", 1), ("put 2", 1)] {
        push(queue, random_rows(rows), name, name.starts_with("job"));
    }
    assert_eq!(commit(queue, 1), ["job 1", "put 1", "put 2"], "job 3 stays behind job 2");
    assert_eq!(commit(queue, 1), ["job 2", "job 3"]);
}

#[test]
fn slow_commits_alternate_between_clients_and_one_whole_page_of_a_job() {
    let queue = &mut CommitQueue::default();
    (0..3).for_each(|_| push(queue, random_rows(256), "page", true));
    assert_eq!(commit(queue, 4000), ["page"]);
    assert_eq!(commit(queue, 4000), ["page"], "no client waits");
    push(queue, random_rows(1), "put", false);
    assert_eq!(commit(queue, 4000), ["put"]);
    push(queue, random_rows(1), "put", false);
    assert_eq!(commit(queue, 4000), ["page", "put"], "clients never starve the jobs");
}

#[test]
fn fast_commits_soon_admit_all_concurrent_pages_together() {
    let queue = &mut CommitQueue::default();
    let mut commit_round = || {
        (0..8).for_each(|_| push(queue, random_rows(256), (), true));
        let groups = std::iter::repeat_with(|| commit(queue, 5).len());
        groups.take_while(|pages| *pages > 0).collect::<Vec<_>>()
    };
    assert_eq!(commit_round(), [1, 4, 3]);
    assert_eq!(commit_round(), [8]);
}

#[test]
fn fast_commits_of_adjacent_rows_admit_no_more_random_ones() {
    let queue = &mut CommitQueue::default();
    let removal = Op::Remove { table: Table::BlockList, key: Vec::new() };
    push(queue, Batch::new(Timestamp(0), vec![removal; 64]), (), true);
    commit(queue, 1);
    (0..8).for_each(|_| push(queue, random_rows(16), (), true));
    assert_eq!(commit(queue, 1).len(), 1);
}

#[test]
fn abandoned_background_batch_gives_up_after_a_while() {
    let queue = &mut CommitQueue::default();
    for name in ["abandoned job", "job", "abandoned put"] {
        push(queue, random_rows(1), name, name.ends_with("job"));
    }
    let is_abandoned = |name: &&str| name.starts_with("abandoned");
    assert!(queue.remove_abandoned(START, is_abandoned).is_empty());
    let later = START.after(ABANDONED_WAIT_MAX);
    assert_eq!(queue.remove_abandoned(later, is_abandoned), ["abandoned job"]);
    assert_eq!(commit(queue, 1), ["job", "abandoned put"]);
}
