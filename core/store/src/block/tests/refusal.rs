//! Disks that refuse writes although they report free space.

use std::time::Duration;

use mews_base::time::Instant;

use super::*;
use crate::block::{
    checks::{CommitState, describe_metadata_dir},
    refusal::{RefusalWatch, Trial},
};

const TRIAL_BYTES: u64 = 64 << 10;

fn create_trial() -> Trial {
    Trial { seed: Seed::new([1; 32]), bytes: TRIAL_BYTES }
}

fn at(seconds: u64) -> Instant {
    Instant(0).after(Duration::from_secs(seconds))
}

/// A store whose disk reports plenty of room, and has just refused a block.
fn open_refusing_store() -> (Arc<MemDisk>, BlockStore) {
    let disk = Arc::new(MemDisk::new());
    let lying = RecordingDisk { disk: disk.clone(), space: 1 << 30, ..RecordingDisk::default() };
    let dirs = vec![data_dir("data", 1)];
    let files = BlockStore::open(Arc::new(lying), dirs, store_options(DataFsync::Batch)).unwrap();
    store_all(&files, &test_blocks(1..2));
    disk.set_capacity(4_000);
    assert_eq!(files.store(&test_blocks(3..4)), [Err(PeerError::Full)]);
    (disk, files)
}

#[test]
fn refusing_directory_takes_no_block_until_a_whole_trial_fits() {
    let (disk, files) = open_refusing_store();
    let before = disk.list_files();
    disk.set_capacity(TRIAL_BYTES);
    files.run_trial_if_due(0, at(0), &create_trial());
    assert_eq!(files.store(&test_blocks(3..4)), [Err(PeerError::Full)], "although it would fit");
    assert_eq!(disk.list_files(), before);
    assert_eq!(files.unlink_reaped(&[test_block(1).hash()], &no_refs), Ok(1));
    disk.set_capacity(TRIAL_BYTES + 1_000);
    files.run_trial_if_due(0, at(10), &create_trial());
    assert_eq!(disk.list_files(), ["data/mews-marker"]);
    store_all(&files, &test_blocks(3..4));
}

#[test]
fn refusal_counts_as_full_at_once_and_is_confirmed_after_a_minute_of_failed_trials() {
    let (_, files) = open_refusing_store();
    for second in 0..=70 {
        files.run_trial_if_due(0, at(second), &create_trial());
        assert_eq!(check_state(&files, 0), DiskState::Full, "second {second}");
        let (status, _) = files.list_disks().remove(0);
        assert_eq!(status.confirmed_refusals == Some(0), second < 60, "second {second}");
    }
    let (status, _) = files.list_disks().remove(0);
    assert_eq!((status.confirmed_refusals, status.available), (Some(2), 1 << 39));
}

#[test]
fn trials_become_rare_on_a_disk_that_stays_full() {
    let watch = RefusalWatch::new("data");
    watch.record_refusal();
    let mut trials = 0;
    for second in 0..3600 {
        watch.run_trial_if_due(at(second), || {
            trials += 1;
            Err(DiskError::NoSpace)
        });
    }
    assert_eq!(trials, 60 + 50);
}

#[test]
fn only_a_lack_of_space_confirms_a_refusal() {
    for (error, is_refusing) in
        [(DiskError::Skipped("it hangs"), true), (DiskError::Other("EIO".to_owned()), false)]
    {
        let watch = RefusalWatch::new("data");
        watch.record_refusal();
        for second in [0, 60] {
            watch.run_trial_if_due(at(second), || Err(error.clone()));
        }
        assert_eq!(watch.count_confirmations(), is_refusing.then_some(0));
    }
}

#[test]
fn trial_leaves_the_reserve_alone() {
    let disk = MemDisk::new();
    disk.set_capacity(1_000);
    assert_eq!(create_trial().write(&disk, "", Some(1_000)), Ok(()));
    assert_eq!(disk.steps(), 0);
    assert_eq!(create_trial().write(&disk, "", Some(500)), Ok(()));
}

#[test]
fn directory_on_the_disk_of_the_database_shares_its_refusals() {
    let (disk, files) = open_refusing_store();
    disk.set_capacity(u64::MAX);
    files.run_trial_if_due(0, at(0), &create_trial());
    check_state(&files, 0);
    let database = Arc::new(RefusalWatch::new("meta"));
    files.set_database_device(1);
    files.share_refusals(&database);

    database.record_refusal();
    files.run_trial_if_due(0, at(10), &create_trial());
    assert_eq!(files.store(&test_blocks(3..4)), [Err(PeerError::Full)], "it would use the ballast");
    database.run_trial_if_due(at(10), || files.write_shared_trials(&create_trial()));
    store_all(&files, &test_blocks(3..4));

    disk.set_capacity(0);
    assert_eq!(files.store(&test_blocks(5..6)), [Err(PeerError::Full)]);
    database.run_trial_if_due(at(20), || files.write_shared_trials(&create_trial()));
    assert!(database.is_refusing());
}

#[test]
fn metadata_disk_whose_commit_waits_for_space_is_full_not_hung() {
    let info = FileSystemInfo {
        device: 1,
        change_stamp: 0,
        space: Space { total: 1 << 40, available: 1 << 39 },
        used: 1 << 39,
        writable: true,
        lacks_inodes: false,
        has_few_inodes: false,
    };
    for (commits, confirmed_refusals, state) in [
        (CommitState::Flowing, None, DiskState::Ok),
        (CommitState::Flowing, Some(0), DiskState::Full),
        (CommitState::WaitingForSpace, None, DiskState::Full),
        (CommitState::Stalled, None, DiskState::Hung),
    ] {
        let status =
            describe_metadata_dir("meta", &Ok(info), Timestamp(0), commits, confirmed_refusals);
        assert_eq!(status.state, state, "{commits:?}");
    }
}
