//! Directories that hang, vanish and rot.

use std::assert_matches;

use mews_base::time::Timestamp;

use super::*;
use crate::block::watch::{Access, HUNG_SECONDS};

fn open_two_dirs() -> (Arc<MemDisk>, BlockStore) {
    let disk = Arc::new(MemDisk::new());
    let files = open_store(&disk, vec![data_dir("a", 1), data_dir("b", 1)]);
    store_all(&files, &test_blocks(0..20));
    (disk, files)
}

/// Returns how often the threads were to be replaced.
fn pass_seconds(files: &BlockStore, seconds: u64) -> usize {
    (0..seconds).filter(|second| files.tick(Timestamp(*second))).count()
}

/// Only the blocks in the first directory are unavailable, and none counts as lost.
fn assert_first_dir_is_skipped(disk: &MemDisk, files: &BlockStore) {
    let count_files = || disk.list_files().iter().filter(|file| file.starts_with("a/")).count();
    for hash in test_blocks(0..20).iter().map(Payload::hash) {
        let held = files.holds_blocks(&[hash], &|_| Ok(false));
        if files.preferred_dir(hash) == 0 {
            assert_matches!(held, Err(PeerError::Disk(_)));
            assert_matches!(files.load(hash), Err(PeerError::Disk(_)));
        } else {
            assert_eq!(held, Ok(vec![true]));
        }
    }
    let before = count_files();
    store_all(files, &test_blocks(0..40));
    test_blocks(0..40).iter().for_each(|block| assert_loads(files, block));
    assert_eq!(count_files(), before);
}

#[test]
fn stalled_directory_is_skipped_until_it_answers() {
    let (disk, files) = open_two_dirs();
    let call = files.begin_call("a", Access::Read).unwrap();
    assert_eq!(pass_seconds(&files, 15), 1);
    assert_eq!(check_state(&files, 0), DiskState::Ok, "a spin-up is no fault");
    assert!(files.has_slow_dir());
    assert_first_dir_is_skipped(&disk, &files);
    assert_eq!(pass_seconds(&files, HUNG_SECONDS), 0);
    assert_eq!([0, 1].map(|dir| check_state(&files, dir)), [DiskState::Hung, DiskState::Ok]);
    assert!(!files.has_slow_dir());
    drop(call);
    assert_eq!(check_state(&files, 0), DiskState::Ok);
}

#[test]
fn directory_without_room_for_a_whole_block_is_full() {
    let files = open_one_dir(&Arc::new(MemDisk::new()));
    for (available, state) in [(4096, DiskState::Ok), (4095, DiskState::Full)] {
        files.check_dir(0, |_| {
            Ok(FileSystemInfo {
                device: 1,
                change_stamp: 0,
                space: Space { total: 1 << 30, available },
                used: 1 << 30,
                writable: true,
                lacks_inodes: false,
                has_few_inodes: false,
            })
        });
        assert_eq!(files.list_disks()[0].0.state, state);
    }
}

#[test]
fn only_directory_reads_while_its_writes_hang() {
    let files = open_one_dir(&Arc::new(MemDisk::new()));
    let _call = files.begin_call("data", Access::Write).unwrap();
    assert_eq!(pass_seconds(&files, 15), 0);
    store_all(&files, &test_blocks(0..1));
    assert_eq!(pass_seconds(&files, HUNG_SECONDS), 1);
    assert_matches!(files.store(&test_blocks(1..2))[0], Err(PeerError::Disk(_)));
    assert_loads(&files, &test_block(0));
}

#[test]
fn unmounted_directory_is_noticed_by_the_first_io() {
    let (disk, files) = open_two_dirs();
    for file in disk.list_files().iter().filter(|file| file.starts_with("a/")) {
        disk.unlink(file).unwrap();
    }
    pass_seconds(&files, 100);
    assert_eq!(check_state(&files, 0), DiskState::Ok, "an idle disk is left alone");
    assert_first_dir_is_skipped(&disk, &files);
    assert_eq!(check_state(&files, 0), DiskState::Missing);
    let verified = [0, 1].map(|dir| files.list_disks()[dir].0.verified_at);
    assert_eq!(verified, [Some(Timestamp(0)), Some(Timestamp(99))]);
    disk.create("a/mews-marker", b"").unwrap();
    pass_seconds(&files, 1);
    assert_eq!(check_state(&files, 0), DiskState::Ok);
}

#[test]
fn block_on_a_disk_that_has_just_vanished_is_not_missing() {
    let (disk, files) = open_two_dirs();
    pass_seconds(&files, 1);
    let mut hashes = test_blocks(0..20).into_iter().map(|block| block.hash());
    let hash = hashes.find(|hash| files.preferred_dir(*hash) == 0).unwrap();
    files.load(hash).unwrap();
    for file in disk.list_files().iter().filter(|file| file.starts_with("a/")) {
        disk.unlink(file).unwrap();
    }
    assert_matches!(files.load(hash), Err(PeerError::Disk(_)));
}

#[test]
fn directory_that_the_start_left_out_is_never_touched() {
    let disk = open_two_dirs().0;
    let dirs = vec![data_dir("a", 1), data_dir("b", 1)];
    let left_out = [("a".to_owned(), "it is not mounted".to_owned())].into();
    let files =
        BlockStore::open_without(disk.clone(), dirs, store_options(DataFsync::Batch), &left_out)
            .unwrap();
    assert_first_dir_is_skipped(&disk, &files);
    assert_eq!(check_state(&files, 0), DiskState::Missing);
}

#[test]
fn each_rotten_file_counts_once_for_its_directory() {
    let (disk, files) = open_two_dirs();
    for file in disk.list_files().iter().filter(|file| file.starts_with("b/blocks")).take(3) {
        disk.damage_file(file, |bytes| bytes[0] ^= 1);
    }
    for block in [test_blocks(0..20), test_blocks(0..20)].concat() {
        files.run_chore(&BlockChore::Verify(block.hash()), &no_refs).unwrap();
    }
    store_all(&files, &test_blocks(0..20));
    assert_eq!([0, 1].map(|dir| files.list_disks()[dir].0.errors.checksum), [0, 3]);
}

#[test]
fn unlink_holds_up_only_its_own_block() {
    let (_, files) = open_two_dirs();
    let during_unlink = |hash| {
        assert!(files.try_pin(hash).unwrap().is_none());
        store_all(&files, &test_blocks(30..31));
        let _call = files.begin_call("a", Access::Write).unwrap();
        pass_seconds(&files, 5);
        assert!(files.has_files(&[hash]).is_err(), "its file is about to go");
        Ok(false)
    };
    assert_eq!(files.unlink_reaped(&[test_block(0).hash()], &during_unlink), Ok(1));
}
