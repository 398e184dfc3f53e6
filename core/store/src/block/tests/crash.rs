//! Tests of the block store with power failures and kills at every step.

use std::sync::LazyLock;

use mews_golden::search;
use proptest::prelude::*;

use super::*;

/// Blocks that were stored and not reaped since. They must stay readable.
type Acknowledged = std::collections::BTreeSet<u64>;

/// One event in the history of the store.
#[derive(Clone, Debug)]
enum StoreStep {
    Store(Vec<u64>),
    Reap(u64),
    Rebalance(u64),
    /// Restarts the process. With a power failure, unsynced state is lost.
    Restart {
        power_failure: bool,
    },
}

const BLOCK_NUMBERS: std::ops::Range<u64> = 0..6;

/// Cached, because encoding the same blocks thousands of times would take most of the time.
fn cached_block(number: u64) -> (Payload, Bytes) {
    static BLOCKS: LazyLock<Vec<(Payload, Bytes)>> = LazyLock::new(|| {
        BLOCK_NUMBERS.map(test_block).map(|block| (block.clone(), plain_of(&block))).collect()
    });
    BLOCKS[usize::try_from(number).unwrap()].clone()
}

fn any_step() -> impl Strategy<Value = StoreStep> {
    prop_oneof![
        4 => proptest::collection::vec(BLOCK_NUMBERS, 1..4).prop_map(StoreStep::Store),
        1 => BLOCK_NUMBERS.prop_map(StoreStep::Reap),
        1 => BLOCK_NUMBERS.prop_map(StoreStep::Rebalance),
        2 => any::<bool>().prop_map(|power_failure| StoreStep::Restart { power_failure }),
    ]
}

struct CrashHarness {
    disk: Arc<MemDisk>,
    files: BlockStore,
    fsync: DataFsync,
    acknowledged: Acknowledged,
    seed: Seed,
}

impl CrashHarness {
    fn new(fsync: DataFsync, seed: u8) -> Self {
        let disk = Arc::new(MemDisk::new());
        let files = Self::open(&disk, fsync, false);
        Self { disk, files, fsync, acknowledged: Acknowledged::new(), seed: Seed::new([seed; 32]) }
    }

    fn open(disk: &Arc<MemDisk>, fsync: DataFsync, used_before: bool) -> BlockStore {
        let options = BlockStoreOptions { fsync, reserve: Some(0), used_before, block_size: 4096 };
        let dirs = vec![data_dir("a", 3), data_dir("b", 1), data_dir("c", 2)];
        BlockStore::open(disk.clone(), dirs, options).unwrap()
    }

    fn run(&mut self, step: &StoreStep) {
        match step {
            StoreStep::Store(numbers) => {
                let group: Vec<Payload> = numbers.iter().map(|n| cached_block(*n).0).collect();
                for (number, result) in numbers.iter().zip(self.files.store(&group)) {
                    if result.is_ok() {
                        self.acknowledged.insert(*number);
                    }
                }
            }
            StoreStep::Reap(number) => {
                // As soon as a deletion starts, the block may be missing.
                self.acknowledged.remove(number);
                let _ = self.files.unlink_reaped(&[cached_block(*number).0.hash()], &no_refs);
            }
            StoreStep::Rebalance(number) => {
                rebalance(&self.files, &[cached_block(*number).0]);
            }
            StoreStep::Restart { power_failure } => self.restart(*power_failure),
        }
    }

    fn restart(&mut self, power_failure: bool) {
        if power_failure {
            self.disk.crash(&mut self.seed);
        } else {
            self.disk.kill();
        }
        self.files = Self::open(&self.disk, self.fsync, true);
        self.assert_blocks_readable();
    }

    fn assert_blocks_readable(&self) {
        for number in BLOCK_NUMBERS {
            let (block, plain) = cached_block(number);
            match self.files.load(block.hash()) {
                Ok(loaded) => {
                    assert!(loaded.plain_bytes() == Some(plain), "{number}: half a block");
                }
                Err(error) => {
                    let lost = self.acknowledged.contains(&number);
                    assert!(!lost, "{number} was acknowledged: {error}");
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search::size(4, 48)))]

    /// Repeats one history with a power failure at each of its steps. The history has restarts and
    /// power failures of its own.
    #[test]
    #[ignore = "left to .ci/run"]
    fn acknowledged_blocks_survive_a_power_failure_at_any_step(
        history in proptest::collection::vec(any_step(), 1..8),
        seed in any::<u8>(),
        each in any::<bool>(),
    ) {
        let fsync = if each { DataFsync::Each } else { DataFsync::Batch };
        let mut full_run = CrashHarness::new(fsync, seed);
        let first = full_run.disk.steps();
        history.iter().for_each(|step| full_run.run(step));
        for crash_at in first..=full_run.disk.steps() {
            let mut harness = CrashHarness::new(fsync, seed);
            for step in &history {
                // A restart within the history clears the injected failure, so inject it again.
                if harness.disk.steps() <= crash_at {
                    harness.disk.fail_at_step(crash_at, true);
                }
                if matches!(step, StoreStep::Restart { .. }) {
                    harness.disk.kill();
                }
                harness.run(step);
                if harness.disk.steps() > crash_at {
                    break;
                }
            }
            harness.restart(true);
            harness.restart(true);
        }
    }

    /// With `off`, a kill of the process at any step loses nothing, though a power failure may.
    #[test]
    fn unsynced_blocks_survive_a_kill(
        history in proptest::collection::vec(any_step(), 1..6),
    ) {
        let kills_only = |step: &StoreStep| !matches!(step, StoreStep::Restart { power_failure: true });
        let mut full_run = CrashHarness::new(DataFsync::Off, 0);
        let first = full_run.disk.steps();
        let history: Vec<&StoreStep> = history.iter().filter(|step| kills_only(step)).collect();
        history.iter().for_each(|step| full_run.run(step));
        for kill_at in first..=full_run.disk.steps() {
            let mut harness = CrashHarness::new(DataFsync::Off, 0);
            harness.disk.fail_at_step(kill_at, true);
            for step in history.iter().filter(|step| !matches!(step, StoreStep::Restart { .. })) {
                harness.run(step);
            }
            harness.restart(false);
        }
    }
}

/// Proves that the checker works: without syncs it finds losses.
#[test]
fn power_failure_without_fsync_loses_blocks() {
    let lost = (0..32).filter(|seed| {
        let mut harness = CrashHarness::new(DataFsync::Off, *seed);
        harness.run(&StoreStep::Store(vec![0, 1, 2]));
        harness.disk.crash(&mut harness.seed);
        let files = CrashHarness::open(&harness.disk, DataFsync::Off, true);
        BLOCK_NUMBERS.take(3).any(|number| files.load(test_block(number).hash()).is_err())
    });
    assert!(lost.count() > 16);
}

/// The file may be from a time without syncs, so its existence proves nothing about its durability.
#[test]
fn storing_an_existing_unsynced_block_makes_it_durable() {
    for seed in 0..32 {
        let mut harness = CrashHarness::new(DataFsync::Off, seed);
        harness.run(&StoreStep::Store(vec![0, 1, 2]));
        harness.fsync = DataFsync::Batch;
        harness.acknowledged.clear();
        harness.restart(false);
        harness.run(&StoreStep::Store(vec![0, 1]));
        assert_eq!(harness.acknowledged.len(), 2);
        harness.restart(true);
    }
}

#[test]
fn verify_and_sync_makes_an_interrupted_write_durable() {
    let hash = cached_block(0).0.hash();
    let mut leftovers = 0;
    for (step, seed) in (0..12).flat_map(|step| (0..8).map(move |seed| (step, seed))) {
        let mut harness = CrashHarness::new(DataFsync::Batch, seed);
        harness.disk.fail_at_step(harness.disk.steps() + step, true);
        harness.run(&StoreStep::Store(vec![0]));
        harness.restart(false);
        let report = harness.files.run_chore(&BlockChore::VerifyAndSync(hash), &no_refs).unwrap();
        if report == ChoreReport::Checked(BlockHealth::Sound) {
            leftovers += usize::from(harness.acknowledged.insert(0));
        }
        harness.restart(true);
        assert_eq!(
            harness.files.load(hash).is_ok(),
            harness.acknowledged.contains(&0),
            "step {step}"
        );
    }
    assert!(leftovers > 0, "no write failed after its rename");
}
