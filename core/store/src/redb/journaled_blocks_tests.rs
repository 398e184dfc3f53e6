//! Blocks in the journal, with power failures and failing, full and missing data disks.

use std::assert_matches;

use mews_base::{
    error::PeerError,
    id::{Hash, VersionId},
    seed::Seed,
};

use super::*;
use crate::{
    block::{
        Payload,
        chore::BlockChore,
        disk::{Disk, MemDisk},
        encoding::encode_block,
        files::{BlockStoreOptions, DataDir},
    },
    journal::{SyncPolicy, empty_journal, parse_journal},
    table::block::BlockRefRow,
};

/// The header, four records, and the mark.
const JOURNAL_LEN: usize = 24 << 10;

fn test_block(number: u8) -> Payload {
    encode_block(vec![number; 2000].into(), number.is_multiple_of(2).then_some(1))
}

fn reference_batch(block: Hash) -> Batch {
    let row = BlockRefRow::Live { owner: None };
    let op = Op::merge(key::block_ref(block, VersionId::default()), &row);
    Batch::new(Timestamp(1), vec![op]).with_stored_block(block)
}

/// The disks of a node.
#[derive(Clone)]
struct NodeDisks {
    database: TestDisk,
    journal: TestDisk,
    data: Arc<MemDisk>,
    dirs: &'static [&'static str],
    syncs: SyncPolicy<'static>,
}

impl NodeDisks {
    fn new(dirs: &'static [&'static str]) -> Self {
        let (database, journal, data) = Default::default();
        Self { database, journal, data, dirs, syncs: SyncPolicy::EachRecord }
    }

    /// Starts as a daemon does.
    fn start(&self) -> Result<RunningNode, String> {
        let dir = |path: &&str| DataDir { path: (*path).to_owned(), capacity: 1, read_only: false };
        let options = BlockStoreOptions { reserve: Some(0), ..BlockStoreOptions::default() };
        let files =
            BlockStore::open(self.data.clone(), self.dirs.iter().map(dir).collect(), options);
        let files = Arc::new(files.map_err(|error| error.to_string())?);
        let mut db = open_db(&self.database);
        let left = self.journal.lock_state().0.clone();
        let mut replayed = 0;
        if let Ok(journal) = parse_journal(&left, "") {
            db.replay(Some(journal.clone())).unwrap();
            let blocks = db.list_journaled_blocks(&journal).unwrap();
            files.rewrite_blocks(&blocks).map_err(|error| error.to_string())?;
            replayed = blocks.len();
        }
        db.end_journal().unwrap();
        let run = u128::from(db.boot_count()).to_be_bytes();
        self.journal.lock_state().0 = empty_journal(&run, self.syncs, JOURNAL_LEN);
        db.set_block_store(Arc::clone(&files));
        db.begin_journal(self.journal.clone(), run, self.syncs).unwrap();
        Ok(RunningNode { db, files, disks: self.clone(), replayed })
    }

    fn find_file(&self, number: u8) -> String {
        let name = test_block(number).hash().to_string();
        self.data.list_files().into_iter().find(|file| file.contains(&name)).unwrap()
    }
}

struct RunningNode {
    db: Db,
    files: Arc<BlockStore>,
    disks: NodeDisks,
    /// The number of blocks that its start has written again.
    replayed: usize,
}

impl RunningNode {
    fn with_blocks(dirs: &'static [&'static str], count: u8) -> Self {
        let node = NodeDisks::new(dirs).start().unwrap();
        (0..count).for_each(|number| node.put(number).unwrap());
        node
    }

    fn put(&self, number: u8) -> Result<(), PeerError> {
        let block = test_block(number);
        let hash = block.hash();
        let deferred = self.files.store_or_defer(&[block], u32::MAX).remove(0)?;
        self.db.commit_with_blocks(&[reference_batch(hash)], deferred.as_slice())?.remove(0)?;
        Ok(())
    }

    fn reap(&self, number: u8) {
        let block = test_block(number).hash();
        let key = key::block_ref(block, VersionId::default());
        let ops = vec![Op::Remove { table: Table::BlockRef, key }, Op::Reap { block }];
        self.db.commit(&[Batch::new(Timestamp(2), ops)]).unwrap();
        assert_eq!(
            self.files.unlink_reaped(&[block], &|hash| self.db.has_block_count(hash)),
            Ok(1)
        );
    }

    /// The database gets no chance to close its file.
    fn cut_power(self, seed: u8) -> NodeDisks {
        let bytes = self.disks.database.lock_state().0.clone();
        self.disks.data.crash(&mut Seed::new([seed; 32]));
        NodeDisks { database: TestDisk(Arc::new(Mutex::new((bytes, false)))), ..self.disks }
    }

    fn assert_has_blocks(&self, numbers: impl IntoIterator<Item = u8>) {
        for number in numbers {
            let hash = test_block(number).hash();
            assert_eq!(self.db.has_block_count(hash), Ok(true), "block {number}");
            assert_eq!(self.files.load(hash).map(drop), Ok(()), "block {number}");
        }
    }

    /// Checks that the files need no journal.
    fn assert_files_are_durable(self, numbers: std::ops::Range<u8>) {
        self.disks.data.crash(&mut Seed::new([1; 32]));
        for number in numbers {
            assert_eq!(
                self.files.load(test_block(number).hash()).map(drop),
                Ok(()),
                "block {number}"
            );
        }
    }
}

/// Fails the data disk at this step of ten writes, once or for good. Then the power fails, also
/// during the replay. Returns whether the writes have reached the step.
fn fail_data_disk_at(step: u8, is_permanent: bool) -> bool {
    let node = RunningNode::with_blocks(&["a", "b"], 0);
    let data = Arc::clone(&node.disks.data);
    let failure = data.steps() + u64::from(step);
    data.fail_at_step(failure, is_permanent);
    let acknowledged: Vec<u8> = (0..10).filter(|number| node.put(*number).is_ok()).collect();
    let is_reached = data.steps() > failure;
    let mut disks = node.cut_power(step);
    data.fail_at_step(data.steps() + 8 + u64::from(step % 16), true);
    match disks.start() {
        Ok(node) => disks = node.cut_power(step),
        Err(_) => data.crash(&mut Seed::new([step; 32])),
    }
    disks.start().unwrap().cut_power(step).start().unwrap().assert_has_blocks(acknowledged);
    is_reached
}

#[test]
#[ignore = "left to .ci/run"]
fn acknowledged_blocks_survive_a_power_failure_at_any_step() {
    assert!((0..u8::MAX).take_while(|step| fail_data_disk_at(*step, true)).count() > 30);
}

#[test]
#[ignore = "left to .ci/run"]
fn acknowledged_blocks_survive_one_error_at_any_step() {
    assert!((0..u8::MAX).take_while(|step| fail_data_disk_at(*step, false)).count() > 30);
}

#[test]
fn every_end_of_the_journal_makes_its_files_durable() {
    let ends: [fn(&RunningNode); 6] = [
        |node| node.db.checkpoint().unwrap(),
        |node| assert_eq!(node.db.checkpoint_after(1), Ok(true)),
        |node| (0..3600).for_each(|_| node.db.tick_journal(0).unwrap()),
        |node| node.db.end_journal().unwrap(),
        |node| drop(node.db.commit(&[put_batch("does not fit", 1)]).unwrap()),
        |node| {
            assert!(crate::copy::copy_database(&node.db, TestDisk::default(), &mut || {}).is_ok())
        },
    ];
    for end in ends {
        let node = RunningNode::with_blocks(&["a", "b"], 4);
        end(&node);
        node.assert_files_are_durable(0..4);
    }
}

#[test]
fn blocks_are_synced_at_once_without_a_synced_journal() {
    let ended = RunningNode::with_blocks(&["a"], 0);
    ended.db.end_journal().unwrap();
    let unsynced =
        NodeDisks { syncs: SyncPolicy::Periodic { boot_id: "" }, ..NodeDisks::new(&["a"]) };
    for node in [ended, unsynced.start().unwrap()] {
        (0..3).for_each(|number| node.put(number).unwrap());
        node.assert_files_are_durable(0..3);
    }
}

#[test]
fn replay_writes_only_the_blocks_since_the_last_checkpoint() {
    let node = RunningNode::with_blocks(&["a"], 3);
    node.db.checkpoint().unwrap();
    let node = node.cut_power(1).start().unwrap();
    assert_eq!(node.replayed, 0);
    node.put(3).unwrap();
    node.db.checkpoint().unwrap();
    node.put(4).unwrap();
    let node = node.cut_power(1).start().unwrap();
    assert_eq!(node.replayed, 1);
    node.assert_has_blocks(0..5);
}

/// redb makes its commits durable when it is dropped.
#[test]
fn replay_writes_blocks_whose_rows_the_database_has_already() {
    let disks = RunningNode::with_blocks(&["a"], 4).disks.clone();
    disks.data.crash(&mut Seed::new([1; 32]));
    let node = disks.start().unwrap();
    assert_eq!(node.replayed, 4);
    node.assert_files_are_durable(0..4);
}

#[test]
fn failed_sync_is_never_repeated_without_writing_again() {
    let node = RunningNode::with_blocks(&["a"], 4);
    let data = &node.disks.data;
    data.fail_at_step(data.steps(), true);
    node.db.checkpoint().unwrap();
    assert!(node.db.write_stashed_blocks().is_err());
    assert_eq!((0..3600).try_for_each(|_| node.db.tick_journal(0)), Ok(()), "an idle node waits");
    // The disk recovers, and its cache still shows the files.
    data.kill();
    node.db.write_stashed_blocks().unwrap();
    assert_eq!(node.files.store_or_defer(&[test_block(4)], u32::MAX), [Ok(None)]);
    node.assert_files_are_durable(0..5);
}

#[test]
fn journal_stays_until_a_data_directory_takes_its_blocks() {
    let node = RunningNode::with_blocks(&["a"], 4);
    node.disks.data.fail_at_step(node.disks.data.steps(), true);
    let disks = NodeDisks { data: Arc::default(), dirs: &["new"], ..node.cut_power(1) };
    disks.data.set_capacity(1000);
    assert!(disks.start().is_err() && disks.start().is_err());
    disks.data.set_capacity(10_000);
    disks.start().unwrap().assert_has_blocks(0..4);
}

#[test]
fn replay_on_a_full_disk_overwrites_the_files() {
    let node = RunningNode::with_blocks(&["a"], 4);
    let disks = node.disks.clone();
    drop(node);
    disks.data.set_capacity(0);
    let node = disks.start().unwrap();
    assert_eq!(node.replayed, 4);
    node.reap(3);
    node.db.checkpoint().unwrap();
    node.assert_files_are_durable(0..3);
}

#[test]
fn checkpoint_restores_damaged_and_missing_files_but_no_reaped_ones() {
    let node = RunningNode::with_blocks(&["a"], 3);
    node.disks.data.damage_file(&node.disks.find_file(0), Vec::clear);
    let verify = BlockChore::Verify(test_block(0).hash());
    node.files.run_chore(&verify, &|_| Ok(true)).unwrap();
    node.disks.data.unlink(&node.disks.find_file(1)).unwrap();
    node.reap(2);
    node.db.checkpoint().unwrap();
    node.db.write_stashed_blocks().unwrap();
    assert_eq!(node.files.load(test_block(2).hash()), Err(PeerError::Missing));
    node.assert_files_are_durable(0..2);
}

#[test]
fn replay_writes_no_reaped_block() {
    let node = RunningNode::with_blocks(&["a"], 2);
    node.reap(1);
    assert_eq!(node.cut_power(1).start().unwrap().replayed, 1);
}

#[test]
fn checkpoint_that_does_not_wait_for_the_data_disk_loses_no_block() {
    let ends: [fn(&RunningNode); 3] =
        [|node| node.db.checkpoint().unwrap(), |node| node.db.end_journal().unwrap(), |_| {}];
    for end in ends {
        let mut node = RunningNode::with_blocks(&["a"], 4);
        node.db.set_sync_runner(drop);
        end(&node);
        (4..12).for_each(|number| node.put(number).unwrap());
        assert_eq!(node.files.store_or_defer(&[test_block(12)], u32::MAX), [Ok(None)]);
        node.reap(0);
        let node = node.cut_power(1).start().unwrap();
        assert_matches!(node.files.store_or_defer(&[test_block(13)], u32::MAX)[..], [Ok(Some(_))]);
        let steps = node.disks.data.steps();
        node.db.write_stashed_blocks().unwrap();
        assert_eq!(node.disks.data.steps(), steps, "they are written once");
        node.assert_files_are_durable(1..12);
    }
}

#[test]
fn batch_beyond_the_end_of_a_transaction_is_committed_later_with_its_block() {
    let mut node = RunningNode::with_blocks(&["a"], 0);
    node.db.set_sync_runner(drop);
    let blocks = [0, 1].map(test_block);
    let stored = node.files.store_or_defer(&blocks, u32::MAX).into_iter();
    let deferred: Vec<_> = stored.map(|stored| stored.unwrap().unwrap()).collect();
    let batches = blocks.each_ref().map(|block| reference_batch(block.hash()));
    assert_eq!(node.db.commit_until(&batches, &deferred, &mut |_| true).unwrap().len(), 1);
    assert_eq!(node.db.has_block_count(blocks[1].hash()), Ok(false));
    node.db.checkpoint().unwrap();
    node.db.commit_with_blocks(&batches[1..], &deferred[1..]).unwrap();
    node.cut_power(1).start().unwrap().assert_has_blocks(0..2);
}
