//! Tests of orphaned files.

use std::time::Duration;

use super::*;
use crate::block::chore::OrphanState;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

/// Runs the orphan check on a block at this time.
fn check_orphan(files: &BlockStore, hash: Hash, now: u64, counted: bool) -> OrphanState {
    let keep = Duration::from_millis(7 * DAY);
    let chore = BlockChore::Orphan { block: hash, now: Timestamp(now), keep, act: true };
    match files.run_chore(&chore, &|_| Ok(counted)).unwrap() {
        ChoreReport::Orphan(orphan) => orphan,
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_old_unreferenced_unpinned_files_are_orphans() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    disk.set_clock(DAY);
    store_all(&files, &[test_block(0)]);
    let hash = test_block(0).hash();
    assert_eq!(check_orphan(&files, hash, DAY + HOUR, false), OrphanState::No, "too young");
    assert_eq!(check_orphan(&files, hash, DAY + HOUR + 1, true), OrphanState::No, "counted");
    let pin = files.pin(hash);
    assert_eq!(check_orphan(&files, hash, DAY + HOUR + 1, false), OrphanState::No, "pinned");
    drop(pin);
    assert_eq!(
        check_orphan(&files, test_block(1).hash(), DAY, false),
        OrphanState::No,
        "not there"
    );
    assert!(!block_path(&disk, hash).ends_with(".orphan"));
    assert_eq!(check_orphan(&files, hash, DAY + HOUR + 1, false), OrphanState::Found);
    assert!(block_path(&disk, hash).ends_with(".orphan"));
}

#[test]
fn quarantined_orphan_is_unlinked_after_a_week_unless_used_again() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    let hashes = test_blocks(0..4).iter().map(Payload::hash).collect::<Vec<_>>();
    store_all(&files, &test_blocks(0..4));
    disk.set_clock(2 * DAY);
    for hash in &hashes {
        assert_eq!(check_orphan(&files, *hash, 2 * DAY, false), OrphanState::Found);
        assert_eq!(check_orphan(&files, *hash, 9 * DAY - 1, false), OrphanState::Kept);
    }
    assert_loads(&files, &test_block(0));
    assert_eq!(files.has_files(&hashes[1..2]), Ok(vec![true]));
    assert_eq!(check_orphan(&files, hashes[2], 9 * DAY, true), OrphanState::No, "counted again");
    assert_eq!(check_orphan(&files, hashes[3], 9 * DAY, false), OrphanState::Expired);
    assert_eq!(files.load(hashes[3]), Err(PeerError::Missing));
    test_blocks(0..3).iter().for_each(|block| assert_loads(&files, block));
    // A restored block gets a new quarantine period.
    disk.set_clock(20 * DAY);
    assert_eq!(check_orphan(&files, hashes[0], 20 * DAY, false), OrphanState::Found);
    assert_eq!(check_orphan(&files, hashes[0], 20 * DAY, false), OrphanState::Kept);
}

#[test]
fn search_for_files_ends_the_quarantine_only_of_a_referenced_block() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    store_all(&files, &[test_block(0)]);
    let hash = test_block(0).hash();
    disk.set_clock(2 * DAY);
    assert_eq!(check_orphan(&files, hash, 2 * DAY, false), OrphanState::Found);
    let search = BlockChore::Search { blocks: vec![hash], copied_before: None };
    assert_eq!(files.run_chore(&search, &no_refs).unwrap().into_files(), [hash]);
    assert_eq!(check_orphan(&files, hash, 3 * DAY, false), OrphanState::Kept);
    assert_eq!(files.run_chore(&search, &|_| Ok(true)).unwrap().into_files(), []);
    assert!(!block_path(&disk, hash).ends_with(".orphan"));
}

#[test]
fn quarantined_file_survives_a_power_failure() {
    for seed in 0..32 {
        let disk = Arc::new(MemDisk::new());
        let files = open_one_dir(&disk);
        store_all(&files, &[test_block(0)]);
        disk.set_clock(2 * DAY);
        assert_eq!(check_orphan(&files, test_block(0).hash(), 2 * DAY, false), OrphanState::Found);
        disk.crash(&mut Seed::new([seed; 32]));
        assert_loads(&open_one_dir(&disk), &test_block(0));
    }
}

#[test]
fn future_mtime_restarts_the_retention_of_an_orphan() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    disk.set_clock(1000 * DAY);
    store_all(&files, &[test_block(0)]);
    let hash = test_block(0).hash();
    assert_eq!(
        check_orphan(&files, hash, 2 * DAY, false),
        OrphanState::Found,
        "written by a clock far ahead"
    );
    assert_eq!(
        check_orphan(&files, hash, 2 * DAY, false),
        OrphanState::Found,
        "and set aside by it"
    );
    disk.set_clock(2 * DAY);
    assert_eq!(check_orphan(&files, hash, 2 * DAY, false), OrphanState::Found);
    assert_eq!(check_orphan(&files, hash, 3 * DAY, false), OrphanState::Kept);
}

#[test]
fn verify_removes_the_orphan_file_of_a_block_stored_again() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    store_all(&files, &[test_block(0)]);
    disk.set_clock(2 * DAY);
    assert_eq!(check_orphan(&files, test_block(0).hash(), 2 * DAY, false), OrphanState::Found);
    store_all(&files, &[test_block(0)]);
    assert_eq!(disk.list_files().len(), 3, "{:?}", disk.list_files());
    let verify = files.run_chore(&BlockChore::Verify(test_block(0).hash()), &no_refs);
    assert_eq!(verify, Ok(ChoreReport::Checked(BlockHealth::Sound)));
    assert_eq!(disk.list_files().len(), 2, "{:?}", disk.list_files());
    assert_loads(&files, &test_block(0));
}
