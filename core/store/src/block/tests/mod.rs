//! Tests of the block store's guarantees, with torn writes, lost writes, full disks and IO errors.

#![allow(clippy::wildcard_enum_match_arm)]

mod crash;
mod database_room;
mod dirs;
mod mem_disk;
mod orphans;
mod pieces;
mod rebalance;
mod refusal;
mod watch;

use std::{
    assert_matches,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use mews_base::{error::PeerError, id::Hash, seed::Seed, time::Timestamp};

use super::{
    Payload,
    chore::{BlockChore, BlockHealth, ChoreReport, MoveReport},
    disk::{DirEntry, Disk, DiskError, MemDisk, SYNCFS_FILES_MIN, Space},
    encoding::encode_block,
    files::{BlockStore, BlockStoreError, BlockStoreOptions, DataDir, DataFsync},
};
use crate::{
    StoreError,
    block::{checks::FileSystemInfo, status::DiskState},
};

fn data_dir(path: &str, capacity: u64) -> DataDir {
    DataDir { path: path.to_owned(), capacity, read_only: false }
}

fn check_state(files: &BlockStore, dir: usize) -> DiskState {
    let space = Space { total: 1 << 40, available: 1 << 39 };
    files.check_dir(dir, |_| {
        Ok(FileSystemInfo {
            device: 1,
            change_stamp: 0,
            space,
            used: 1 << 39,
            writable: true,
            lacks_inodes: false,
            has_few_inodes: false,
        })
    });
    files.list_disks()[dir].0.state
}

fn store_options(fsync: DataFsync) -> BlockStoreOptions {
    BlockStoreOptions { fsync, reserve: Some(0), used_before: false, block_size: 4096 }
}

fn open_store(disk: &Arc<MemDisk>, dirs: Vec<DataDir>) -> BlockStore {
    BlockStore::open(disk.clone(), dirs, store_options(DataFsync::Batch)).unwrap()
}

fn open_one_dir(disk: &Arc<MemDisk>) -> BlockStore {
    open_store(disk, vec![data_dir("data", 1)])
}

/// The block with this number. Blocks with even numbers compress.
fn test_block(number: u64) -> Payload {
    let mut plain = vec![u8::try_from(number % 251).unwrap(); 3000];
    plain[..8].copy_from_slice(&number.to_le_bytes());
    if number % 2 == 1 {
        let mut seed = Seed::new([u8::try_from(number % 256).unwrap(); 32]);
        plain
            .chunks_mut(32)
            .for_each(|chunk| chunk.copy_from_slice(&seed.bytes::<32>()[..chunk.len()]));
        plain[..8].copy_from_slice(&number.to_le_bytes());
    }
    encode_block(plain.into(), Some(1))
}

fn test_blocks(numbers: std::ops::Range<u64>) -> Vec<Payload> {
    numbers.map(test_block).collect()
}

fn plain_of(payload: &Payload) -> Bytes {
    let (form, stored) = payload.stored_bytes();
    super::encoding::decode_block(payload.hash(), form, stored.clone(), u32::MAX)
        .unwrap()
        .plain_bytes()
        .unwrap()
}

fn store_all(files: &BlockStore, blocks: &[Payload]) {
    assert_eq!(files.store(blocks), vec![Ok(()); blocks.len()]);
}

fn no_refs(_: Hash) -> Result<bool, StoreError> {
    Ok(false)
}

fn rebalance(files: &BlockStore, blocks: &[Payload]) -> MoveReport {
    let chore = BlockChore::Rebalance(blocks.iter().map(Payload::hash).collect());
    files.run_chore(&chore, &no_refs).unwrap().into_moves()
}

/// Returns the number of moved blocks.
fn rebalance_all(files: &BlockStore, blocks: &[Payload]) -> u64 {
    let report = rebalance(files, blocks);
    assert_eq!(report.failures, []);
    report.moved
}

fn assert_loads(files: &BlockStore, block: &Payload) {
    let loaded = files.load(block.hash()).unwrap_or_else(|error| panic!("{block:?}: {error}"));
    assert!(loaded.plain_bytes() == Some(plain_of(block)), "{block:?} came back different");
}

#[test]
fn only_small_groups_that_are_synced_use_direct_io() {
    let direct_writes = |fsync, count: usize| {
        let disk = Arc::new(MemDisk::new());
        let files = BlockStore::open(disk.clone(), vec![data_dir("data", 1)], store_options(fsync))
            .unwrap();
        store_all(&files, &test_blocks(0..count as u64));
        disk.direct_writes()
    };
    assert_eq!(direct_writes(DataFsync::Batch, SYNCFS_FILES_MIN - 1), SYNCFS_FILES_MIN - 1);
    assert_eq!(direct_writes(DataFsync::Batch, SYNCFS_FILES_MIN), 0);
    assert_eq!(direct_writes(DataFsync::Each, SYNCFS_FILES_MIN), SYNCFS_FILES_MIN);
    assert_eq!(direct_writes(DataFsync::Off, 1), 0);
}

#[test]
fn compressed_and_plain_blocks_round_trip() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    store_all(&files, &[test_block(0), test_block(1), test_block(0)]);
    assert_loads(&files, &test_block(0));
    assert_loads(&files, &test_block(1));
    let names = disk.list_files();
    assert_eq!(names.len(), 3, "two blocks and the marker: {names:?}");
    assert!(names.iter().any(|name| name.ends_with(&format!("/{}.zst", test_block(0).hash()))));
    let hex = test_block(1).hash().to_string();
    assert!(names.contains(&format!("data/blocks/{}/{hex}", &hex[..2])));
    assert_eq!(files.load(test_block(2).hash()), Err(PeerError::Missing));
}

#[test]
fn a_block_stored_again_in_another_form_is_not_stored_twice() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    store_all(&files, &[test_block(0)]);
    store_all(&files, &[encode_block(plain_of(&test_block(0)), None)]);
    assert_eq!(disk.list_files().len(), 2);
}

fn block_path(disk: &MemDisk, hash: Hash) -> String {
    let name = hash.to_string();
    disk.list_files().into_iter().find(|file| file.contains(&name)).unwrap()
}

fn assert_is_damaged(files: &BlockStore, hash: Hash) {
    let report = files.run_chore(&BlockChore::Verify(hash), &no_refs);
    assert_eq!(report, Ok(ChoreReport::Checked(BlockHealth::Damaged)));
}

#[test]
fn damaged_block_file_is_quarantined_and_repaired_by_an_upload() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    for number in [0, 1] {
        let block = test_block(number);
        store_all(&files, std::slice::from_ref(&block));
        let file = block_path(&disk, block.hash());
        disk.damage_file(&file, |bytes| *bytes.last_mut().unwrap() ^= 1);
        assert_eq!(files.load(block.hash()), Err(PeerError::Corrupt));
        assert_eq!(block_path(&disk, block.hash()), file, "the reader may never queue its repair");
        assert_is_damaged(&files, block.hash());
        assert_eq!(block_path(&disk, block.hash()), format!("{file}.corrupted"));
        assert_eq!(files.load(block.hash()), Err(PeerError::Missing));
        store_all(&files, std::slice::from_ref(&block));
        assert_loads(&files, &block);
    }
}

#[test]
fn storing_a_block_again_replaces_its_damaged_file() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    store_all(&files, &test_blocks(0..2));
    for block in test_blocks(0..2) {
        disk.damage_file(&block_path(&disk, block.hash()), |bytes| bytes.truncate(5));
    }
    store_all(&files, &test_blocks(0..2));
    test_blocks(0..2).iter().for_each(|block| assert_loads(&files, block));
}

#[test]
fn damaged_file_of_a_pinned_block_is_not_quarantined() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    store_all(&files, &[test_block(0)]);
    let file = block_path(&disk, test_block(0).hash());
    disk.damage_file(&file, |bytes| bytes.clear());
    let pin = files.pin(test_block(0).hash());
    assert_is_damaged(&files, test_block(0).hash());
    assert_eq!(block_path(&disk, test_block(0).hash()), file);
    drop(pin);
}

#[test]
fn reaped_blocks_are_unlinked_unless_pinned_or_referenced() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    store_all(&files, &test_blocks(0..4));
    disk.damage_file(&block_path(&disk, test_block(3).hash()), |bytes| bytes.clear());
    assert_is_damaged(&files, test_block(3).hash());
    let pins = [files.pin(test_block(0).hash()), files.pin(test_block(0).hash())];
    let hashes: Vec<Hash> = test_blocks(0..5).iter().map(Payload::hash).collect();
    let counted = |hash: Hash| Ok(hash == test_block(1).hash());
    assert_eq!(files.unlink_reaped(&hashes, &counted), Ok(2));
    assert_eq!(disk.list_files().len(), 3, "blocks 0 and 1, the marker: {:?}", disk.list_files());
    let [first, second] = pins;
    drop(first);
    assert_eq!(files.unlink_reaped(&hashes[..1], &no_refs), Ok(0));
    drop(second);
    assert_eq!(files.unlink_reaped(&hashes[..1], &no_refs), Ok(1));
    let closed = |_| Err(StoreError::Closed);
    let error = files.unlink_reaped(&hashes, &closed);
    assert_eq!(error, Err(PeerError::Store(StoreError::Closed)));
    assert_loads(&files, &test_block(1));
}

#[test]
fn check_finds_an_intact_copy_even_if_quarantine_fails() {
    let disk = Arc::new(MemDisk::new());
    store_all(&open_store(&disk, vec![data_dir("a", 1)]), &test_blocks(0..1));
    store_all(&open_store(&disk, vec![data_dir("b", 1)]), &test_blocks(0..1));
    let files = open_store(&disk, vec![data_dir("a", 1), data_dir("b", 1)]);
    let victim =
        |dir: &str| disk.list_files().into_iter().find(|file| file.starts_with(dir)).unwrap();
    disk.damage_file(&victim("a/blocks/"), |bytes| bytes.clear());
    disk.fail_at_step(disk.steps(), true);
    assert_loads(&files, &test_block(0));
    let report = files.run_chore(&BlockChore::Verify(test_block(0).hash()), &no_refs);
    assert_eq!(report, Ok(ChoreReport::Checked(BlockHealth::Sound)));
    disk.kill();
    disk.damage_file(&victim("b/blocks/"), |bytes| bytes.clear());
    disk.fail_at_step(disk.steps(), true);
    assert_is_damaged(&files, test_block(0).hash());
}

#[test]
fn verify_distinguishes_intact_damaged_and_missing_blocks() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    store_all(&files, &test_blocks(0..2));
    disk.damage_file(&block_path(&disk, test_block(1).hash()), |bytes| bytes[40] ^= 4);
    let verify = |n| files.run_chore(&BlockChore::Verify(test_block(n).hash()), &no_refs).unwrap();
    assert_eq!(verify(0), ChoreReport::Checked(BlockHealth::Sound));
    assert_eq!(verify(1), ChoreReport::Checked(BlockHealth::Damaged));
    assert_eq!(verify(2), ChoreReport::Checked(BlockHealth::Missing));
}

#[test]
fn open_fails_if_a_data_directory_lacks_its_marker() {
    let disk = Arc::new(MemDisk::new());
    let reopen = |dirs: Vec<DataDir>, used_before| {
        let options = BlockStoreOptions { used_before, ..BlockStoreOptions::default() };
        BlockStore::open(disk.clone(), dirs, options).map(drop)
    };
    assert_eq!(reopen(vec![], false), Err(BlockStoreError::NoDataDir));
    let twice = Err(BlockStoreError::DuplicateDir { path: "a".into() });
    assert_eq!(reopen(vec![data_dir("a", 1), data_dir("a", 1)], false), twice);
    assert_eq!(reopen(vec![data_dir("/mnt/a", 1)], false), Ok(()));
    disk.crash(&mut Seed::new([1; 32]));
    assert_eq!(reopen(vec![data_dir("/mnt/a", 1)], true), Ok(()));
    let error = reopen(vec![data_dir("/mnt/a", 1), data_dir("/mnt/b", 1)], true).unwrap_err();
    assert_eq!(
        error.to_string(),
        "data directory /mnt/b has no marker file. Check that its disk is mounted. For a new, \
         empty directory, create the file /mnt/b/mews-marker, then start again"
    );
    disk.create_dir("/mnt/b").unwrap();
    disk.create("/mnt/b/mews-marker", b"").unwrap();
    assert_eq!(reopen(vec![data_dir("/mnt/a", 1), data_dir("/mnt/b", 1)], true), Ok(()));
}

#[test]
fn open_removes_temporary_files() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    disk.fail_at_step(disk.steps() + 1, true);
    assert_matches!(files.store(&[test_block(0)])[0], Err(PeerError::Disk(_)));
    disk.kill();
    assert_eq!(disk.list_files().iter().filter(|file| file.contains("/tmp/")).count(), 1);
    open_one_dir(&disk);
    assert_eq!(disk.list_files(), ["data/mews-marker"]);
}

#[test]
fn full_disk_keeps_its_reserve_and_still_deletes_blocks() {
    let disk = Arc::new(MemDisk::new());
    disk.set_capacity(100_000);
    let files =
        BlockStore::open(disk.clone(), vec![data_dir("d", 1)], BlockStoreOptions::default())
            .unwrap();
    let sound: Vec<u64> = (0..200)
        .map(|n| 2 * n + 1)
        .take_while(|n| files.store(&[test_block(*n)])[0].is_ok())
        .collect();
    let left = disk.space("d").unwrap().available;
    assert!((25_000..28_100).contains(&left), "{left} bytes left: a quarter and less than a block");
    assert_eq!(files.store(&[test_block(1001), test_block(1)]), [Err(PeerError::Full), Ok(())]);
    let hashes: Vec<Hash> = sound.iter().map(|n| test_block(*n).hash()).collect();
    assert_eq!(files.unlink_reaped(&hashes, &no_refs), Ok(sound.len()));
    store_all(&files, &[test_block(1001)]);
}

#[test]
fn disk_full_within_a_group_fails_only_the_blocks_from_the_refusal_on() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    let small = encode_block(Bytes::from_static(b"small"), None);
    disk.set_capacity(4_000);
    // This disk reports too much free space, as a disk with other users may.
    let lying =
        Arc::new(RecordingDisk { disk: disk.clone(), space: 1 << 30, ..RecordingDisk::default() });
    drop(files);
    let files = BlockStore::open(lying, vec![data_dir("data", 1)], store_options(DataFsync::Batch))
        .unwrap();
    let results = files.store(&[test_block(1), test_block(3), small]);
    assert_eq!(results, [Ok(()), Err(PeerError::Full), Err(PeerError::Full)]);
    assert_loads(&files, &test_block(1));
    assert!(
        disk.list_files().iter().all(|file| !file.contains("/tmp/")),
        "{:?}",
        disk.list_files()
    );
}

#[test]
fn disk_without_free_inodes_is_reported_full_not_failing() {
    let disk =
        Arc::new(RecordingDisk { space: 1 << 30, inodes: Some(4), ..RecordingDisk::default() });
    let files =
        BlockStore::open(disk, vec![data_dir("d", 1)], store_options(DataFsync::Batch)).unwrap();
    assert_eq!(files.store(&[test_block(1), test_block(3)]), [Ok(()), Err(PeerError::Full)]);
    assert_ne!(check_state(&files, 0), DiskState::Failing);
}

/// A disk that records its calls, or reports a wrong amount of free space.
#[derive(Default)]
struct RecordingDisk {
    disk: Arc<MemDisk>,
    log: Mutex<Vec<String>>,
    space: u64,
    inodes: Option<u64>,
    is_watched: bool,
}

impl RecordingDisk {
    fn record_call(&self, what: &str, paths: &[String]) {
        // Cuts each component to its first four characters: the rest of hashes and counters does
        // not matter here.
        let short = |path: &String| {
            path.split('/').map(|part| &part[..part.len().min(4)]).collect::<Vec<_>>().join("/")
        };
        let paths: Vec<String> = paths.iter().map(short).collect();
        self.log.lock().unwrap().push(format!("{what} {}", paths.join(" ")));
    }
}

impl Disk for RecordingDisk {
    fn create(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.record_call("create", &[path.to_owned()]);
        self.disk.create(path, bytes)
    }
    fn sync(&self, paths: &[String]) -> Result<(), DiskError> {
        self.record_call("sync", paths);
        self.disk.sync(paths)
    }
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.record_call("rename", &[to.to_owned()]);
        self.disk.rename(from, to)
    }
    fn sync_dirs(&self, paths: &[String]) -> Result<(), DiskError> {
        self.record_call("sync_dirs", paths);
        self.disk.sync_dirs(paths)
    }
    fn watch_file_system(&self, _: &str) -> Result<bool, DiskError> {
        Ok(self.is_watched)
    }
    fn create_dir(&self, path: &str) -> Result<(), DiskError> {
        self.record_call("create_dir", &[path.to_owned()]);
        self.disk.create_dir(path)
    }
    fn read(&self, path: &str) -> Result<Vec<u8>, DiskError> {
        self.disk.read(path)
    }
    fn stat(&self, path: &str) -> Result<Option<DirEntry>, DiskError> {
        self.disk.stat(path)
    }
    fn touch(&self, path: &str) -> Result<(), DiskError> {
        self.disk.touch(path)
    }
    fn unlink(&self, path: &str) -> Result<(), DiskError> {
        self.record_call("unlink", &[path.to_owned()]);
        self.disk.unlink(path)
    }
    fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError> {
        self.disk.list(path)
    }
    fn space(&self, _: &str) -> Result<Space, DiskError> {
        Ok(Space { total: self.space, available: self.space })
    }
    fn count_spare_inodes(&self, _: &str) -> Result<u64, DiskError> {
        Ok(self.inodes.unwrap_or(u64::MAX))
    }
}

fn record_disk_calls(fsync: DataFsync, groups: &[&[Payload]]) -> Vec<String> {
    let disk = Arc::new(RecordingDisk { space: 1 << 40, ..RecordingDisk::default() });
    let files =
        BlockStore::open(disk.clone(), vec![data_dir("d", 1)], store_options(fsync)).unwrap();
    disk.log.lock().unwrap().clear();
    groups.iter().for_each(|group| store_all(&files, group));
    let log = disk.log.lock().unwrap();
    log.clone()
}

#[test]
fn block_group_shares_syncs_in_crash_safe_order() {
    let log = record_disk_calls(DataFsync::Batch, &[&test_blocks(0..2), &test_blocks(0..1)]);
    // 93d5… and 812b… are the blocks' hashes. The second group finds its block on disk, and may not
    // rely on earlier syncs.
    let expected = "\
create d/tmp/93d5
create d/tmp/812b
rename d/bloc/93/93d5
create_dir d/bloc/93
rename d/bloc/93/93d5
rename d/bloc/81/812b
create_dir d/bloc/81
rename d/bloc/81/812b
sync d/bloc/93/93d5 d/bloc/81/812b
sync_dirs d/bloc d/bloc/81 d/bloc/93
sync d/bloc/93/93d5
sync_dirs d/bloc/93";
    assert_eq!(log.join("\n"), expected);
}

#[test]
fn data_fsync_each_syncs_every_block_and_off_syncs_none() {
    let each = record_disk_calls(DataFsync::Each, &[&test_blocks(0..3)]);
    let count =
        |log: &[String], what: &str| log.iter().filter(|line| line.starts_with(what)).count();
    assert_eq!((count(&each, "sync "), count(&each, "sync_dirs ")), (3, 3));
    let off = record_disk_calls(DataFsync::Off, &[&test_blocks(0..3)]);
    assert_eq!((count(&off, "sync"), count(&off, "create d")), (0, 3));
}

#[test]
fn failed_sync_fails_all_blocks_and_leaves_no_files() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    // Each file is created, and renamed twice around the creation of its folder. Then come the
    // syncs.
    disk.fail_at_step(disk.steps() + 9, false);
    for result in files.store(&test_blocks(0..2)) {
        assert_matches!(result, Err(PeerError::Disk(_)));
    }
    assert_eq!(disk.list_files(), ["data/mews-marker"]);
    store_all(&files, &test_blocks(0..2));
}

/// The old file may be sound although it cannot be read now.
#[test]
fn existing_file_is_replaced_only_by_a_synced_one() {
    let disk = Arc::new(RecordingDisk { space: 1 << 40, ..RecordingDisk::default() });
    let files =
        BlockStore::open(disk.clone(), vec![data_dir("d", 1)], store_options(DataFsync::Batch))
            .unwrap();
    store_all(&files, &test_blocks(0..1));
    disk.disk.damage_file(&block_path(&disk.disk, test_block(0).hash()), |bytes| bytes.clear());
    disk.log.lock().unwrap().clear();
    store_all(&files, &test_blocks(0..1));
    let expected =
        ["create d/tmp/93d5", "sync d/tmp/93d5", "rename d/bloc/93/93d5", "sync_dirs d/bloc/93"];
    assert_eq!(*disk.log.lock().unwrap(), expected);
}

#[test]
fn only_small_blocks_with_batched_syncs_are_deferred() {
    let is_deferred = |disk: Arc<dyn Disk>, fsync, deferred_max| {
        let files = BlockStore::open(disk, vec![data_dir("d", 1)], store_options(fsync)).unwrap();
        files.store_or_defer(&test_blocks(0..1), deferred_max).remove(0).unwrap().is_some()
    };
    let disk = || Arc::new(MemDisk::new());
    assert!(is_deferred(disk(), DataFsync::Batch, 3000));
    assert!(!is_deferred(disk(), DataFsync::Batch, 2999));
    assert!(!is_deferred(disk(), DataFsync::Each, 3000));
    assert!(!is_deferred(disk(), DataFsync::Off, 3000));
    let unwatched = Arc::new(RecordingDisk { space: 1 << 40, ..RecordingDisk::default() });
    assert!(!is_deferred(unwatched, DataFsync::Batch, 3000));
}

#[test]
fn torn_file_of_an_unacknowledged_write_is_not_held() {
    let disk = Arc::new(MemDisk::new());
    let files = open_one_dir(&disk);
    assert!(files.store_or_defer(&test_blocks(0..2), 3000).iter().all(Result::is_ok));
    let hashes: Vec<Hash> = test_blocks(0..3).iter().map(Payload::hash).collect();
    disk.damage_file(&block_path(&disk, hashes[0]), |bytes| bytes.truncate(1));
    assert_eq!(files.holds_blocks(&hashes, &|_| Ok(true)), Ok(vec![true, true, false]));
    assert_eq!(files.holds_blocks(&hashes, &no_refs), Ok(vec![false, true, false]));
    for seed in 0..8 {
        disk.crash(&mut Seed::new([seed; 32]));
        assert_loads(&open_one_dir(&disk), &test_block(1));
    }
}
