//! Tests of moves in groups: their syncs, and a crash or an error at each step.

use std::assert_matches;

use super::{
    dirs::{files_in, tiny_block},
    *,
};
use crate::block::watch::Access;

/// A disk whose directory `old` has these blocks, durably.
fn fill_old_dir(blocks: &[Payload]) -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    store_all(&open_store(&disk, vec![data_dir("old", 1)]), blocks);
    disk
}

/// Opens a store that empties `old` into these directories. Its uploads would not be synced.
fn open_for_drain(disk: Arc<dyn Disk>, targets: &[&str]) -> BlockStore {
    let mut dirs = vec![DataDir { read_only: true, ..data_dir("old", 1) }];
    dirs.extend(targets.iter().map(|path| data_dir(path, 1)));
    BlockStore::open(disk, dirs, store_options(DataFsync::Off)).unwrap()
}

/// The number of paths in each call of `sync`, and the number of calls of `sync_dirs`.
fn record_syncs(blocks: &[Payload], is_watched: bool) -> (Vec<usize>, usize) {
    let disk = fill_old_dir(blocks);
    let disk = RecordingDisk { disk, space: 1 << 40, is_watched, ..RecordingDisk::default() };
    let disk = Arc::new(disk);
    let files = open_for_drain(disk.clone(), &["new"]);
    disk.log.lock().unwrap().clear();
    assert_eq!(rebalance_all(&files, blocks), blocks.len() as u64);
    let log = disk.log.lock().unwrap();
    let syncs = log.iter().filter_map(|line| line.strip_prefix("sync "));
    let folder_syncs = log.iter().filter(|line| line.starts_with("sync_dirs "));
    (syncs.map(|paths| paths.split(' ').count()).collect(), folder_syncs.count())
}

#[test]
fn moved_blocks_share_one_sync_of_their_bytes_and_one_of_their_names() {
    let blocks: Vec<Payload> = (0..100).map(tiny_block).collect();
    assert_eq!(record_syncs(&blocks, true), (vec![100], 1));
}

#[test]
fn large_group_is_synced_in_parts() {
    // These do not compress, and two of them reach the limit for unsynced bytes.
    let blocks = [1, 3, 5, 7, 9].map(test_block);
    assert_eq!(record_syncs(&blocks, true), (vec![2, 4, 5], 1));
}

#[test]
fn groups_are_small_where_each_file_needs_its_own_sync() {
    let blocks: Vec<Payload> = (0..16).map(tiny_block).collect();
    assert_eq!(record_syncs(&blocks, false), (vec![7, 7, 2], 3));
}

#[test]
fn second_attempt_copies_nothing_while_the_first_waits_for_a_disk() {
    let blocks = test_blocks(0..10);
    let disk = fill_old_dir(&blocks);
    let files = open_for_drain(disk.clone(), &["new"]);
    let first_attempt = files.rebalancing.lock().unwrap();
    let slow_unlink = files.begin_call("old", Access::Write).unwrap();
    assert!((0..5).any(|second| files.tick(Timestamp(second))), "the shell repeats the chore");
    let chore = BlockChore::Rebalance(blocks.iter().map(Payload::hash).collect());
    assert_matches!(files.run_chore(&chore, &no_refs), Err(PeerError::Disk(_)));
    assert_eq!(files_in(&disk, "new"), 0);
    drop((slow_unlink, first_attempt));
    assert_eq!(rebalance_all(&files, &blocks), 10);
}

#[test]
fn rebalance_continues_after_a_group_has_panicked() {
    let blocks = test_blocks(0..10);
    let files = open_for_drain(fill_old_dir(&blocks), &["new"]);
    let lock = &files.rebalancing;
    let panicked = std::panic::catch_unwind(|| {
        let _group = lock.lock().unwrap();
        panic!("a group fails");
    });
    assert!(panicked.is_err() && lock.is_poisoned());
    assert_eq!(rebalance_all(&files, &blocks), 10);
}

/// Calls `check` after a rebalance that has failed at one of its steps, for each step.
fn fail_each_step(is_permanent: bool, check: impl Fn(&Arc<MemDisk>, &[Payload], BlockStore)) {
    let blocks = test_blocks(0..10);
    let filled = fill_old_dir(&blocks);
    for step in 0.. {
        let disk = Arc::new(filled.durable_copy());
        let files = open_for_drain(disk.clone(), &["a", "b"]);
        let first = disk.steps();
        disk.fail_at_step(first + step, is_permanent);
        let report = rebalance(&files, &blocks);
        let has_failed = disk.has_failed_since(first);
        assert_eq!(report.failures.len(), files_in(&disk, "old"), "step {step}");
        assert_eq!(report.failures.is_empty(), !has_failed, "step {step}");
        check(&disk, &blocks, files);
        if !has_failed {
            assert!(step > 40, "each block is created, synced, renamed and unlinked");
            return;
        }
    }
}

/// Checks that a rebalance finishes the work, and leaves one file of each block.
fn assert_drain_completes(disk: &MemDisk, files: &BlockStore, blocks: &[Payload]) {
    blocks.iter().for_each(|block| assert_loads(files, block));
    rebalance_all(files, blocks);
    assert_eq!(files_in(disk, "old"), 0);
    assert_eq!(files_in(disk, "a") + files_in(disk, "b"), blocks.len());
    assert!(!disk.list_files().iter().any(|file| file.contains("/tmp/")));
    blocks.iter().for_each(|block| assert_loads(files, block));
}

#[test]
fn moved_blocks_survive_a_power_failure_at_any_step() {
    for seed in 0..4 {
        fail_each_step(true, |disk, blocks, _| {
            disk.crash(&mut Seed::new([seed; 32]));
            assert_drain_completes(disk, &open_for_drain(disk.clone(), &["a", "b"]), blocks);
        });
    }
}

#[test]
fn error_at_any_step_of_a_move_is_reported_and_loses_no_block() {
    fail_each_step(false, |disk, blocks, files| {
        assert!(!disk.list_files().iter().any(|file| file.contains("/tmp/")));
        blocks.iter().for_each(|block| assert_loads(&files, block));
        disk.crash(&mut Seed::new([1; 32]));
        assert_drain_completes(disk, &open_for_drain(disk.clone(), &["a", "b"]), blocks);
    });
}
