use mews_base::time::Timestamp;

use super::*;
use crate::Table;

const START: Instant = Instant(0);

fn sized_batch(bytes: usize) -> Batch {
    let key = Vec::new();
    let value = vec![0; bytes];
    Batch::new(Timestamp(0), vec![Op::Merge { table: Table::Meta, key, value, inline: None }])
}

fn push<W>(queue: &mut CommitQueue<W>, batch: Batch, waiter: W, is_background: bool) {
    queue.push(START, QueuedBatch { batch, waiter, is_background, block_bytes: 0 });
}

/// Queues batches. Those whose names contain "job" are background batches.
fn push_named(queue: &mut CommitQueue<&'static str>, names: &[&'static str]) {
    for name in names {
        push(queue, sized_batch(1), *name, name.contains("job"));
    }
}

/// Commits the next group, and returns its waiters. `millis` gives the duration of a batch.
fn commit_timed<W>(queue: &mut CommitQueue<W>, millis: impl Fn(&W) -> u64) -> Vec<W> {
    let mut group = queue.take_group(START, false);
    let mut now = START;
    for (index, waiter) in group.waiters.iter().enumerate() {
        now = now.after(Duration::from_millis(millis(waiter)));
        if group.timer.end_batch(now, index) {
            break;
        }
    }
    queue.end_group(&mut group);
    assert_eq!(group.batches.len(), group.waiters.len());
    group.waiters
}

/// Like [`commit_timed`], with the same duration for each batch.
fn commit<W>(queue: &mut CommitQueue<W>, millis: u64) -> Vec<W> {
    commit_timed(queue, |_| millis)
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
fn transaction_ends_with_the_batch_that_uses_up_the_background_time() {
    let queue = &mut CommitQueue::default();
    push_named(queue, &["job 1", "put 1", "job 2", "job 3", "put 2", "job 4"]);
    assert_eq!(commit(queue, 60), ["job 1", "put 1", "job 2"]);
    assert_eq!(commit(queue, 60), ["put 2"]);
    push_named(queue, &["job 5"]);
    assert_eq!(commit(queue, 1), ["job 3", "job 4", "job 5"]);
}

#[test]
fn slow_commits_alternate_between_clients_and_one_whole_page_of_a_job() {
    let queue = &mut CommitQueue::default();
    push_named(queue, &["job"; 3]);
    assert_eq!(commit(queue, 4000), ["job"]);
    assert_eq!(commit(queue, 4000), ["job"], "no client waits");
    push_named(queue, &["put"]);
    assert_eq!(commit(queue, 4000), ["put"]);
    push_named(queue, &["put"]);
    assert_eq!(commit(queue, 4000), ["job"], "clients never starve the jobs");
}

#[test]
fn cached_pages_share_a_commit_but_the_cold_ones_after_them_do_not() {
    let queue = &mut CommitQueue::default();
    push_named(queue, &["job"; 8]);
    assert_eq!(commit(queue, 5).len(), 8);
    push_named(queue, &["job"; 8]);
    assert_eq!(commit(queue, 4000).len(), 1);
}

#[test]
fn slow_batches_of_clients_do_not_hold_back_the_jobs() {
    let queue = &mut CommitQueue::default();
    for _ in 0..2 {
        let names = ["put", "job", "put", "job", "put", "job"];
        push_named(queue, &names);
        assert_eq!(commit_timed(queue, |name| if *name == "put" { 400 } else { 5 }), names);
    }
}

#[test]
fn abandoned_background_batch_gives_up_after_a_while() {
    let queue = &mut CommitQueue::default();
    push_named(queue, &["slow job", "abandoned job", "job", "abandoned put"]);
    assert_eq!(commit(queue, 4000), ["slow job"]);
    let is_abandoned = |name: &&str| name.starts_with("abandoned");
    assert!(queue.remove_abandoned(START, is_abandoned).is_empty());
    let later = START.after(ABANDONED_WAIT_MAX);
    assert_eq!(queue.remove_abandoned(later, is_abandoned), ["abandoned job"]);
    assert_eq!([commit(queue, 1), commit(queue, 1)], [["abandoned put"], ["job"]]);
}
