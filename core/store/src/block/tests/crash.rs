//! Tests of the block store with power failures and kills at every step.

use std::sync::LazyLock;

use proptest::prelude::*;

use super::*;

/// Blocks that were stored and not reaped since. They must stay readable.
type Acknowledged = std::collections::BTreeSet<u64>;

/// One event in the history of the store.
#[derive(Clone, Debug)]
enum Step {
    Store(Vec<u64>),
    Reap(u64),
    Rebalance(u64),
    /// Restarts the process. With a power failure, unsynced state is lost.
    Restart {
        power_failure: bool,
    },
}

const NUMBERS: std::ops::Range<u64> = 0..6;

/// Cached, because encoding the same blocks thousands of times would take most of the time.
fn cached(number: u64) -> (Payload, Bytes) {
    static BLOCKS: LazyLock<Vec<(Payload, Bytes)>> = LazyLock::new(|| {
        NUMBERS.map(block).map(|block| (block.clone(), plain_of(&block))).collect()
    });
    BLOCKS[usize::try_from(number).unwrap()].clone()
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => proptest::collection::vec(NUMBERS, 1..4).prop_map(Step::Store),
        1 => NUMBERS.prop_map(Step::Reap),
        1 => NUMBERS.prop_map(Step::Rebalance),
        2 => any::<bool>().prop_map(|power_failure| Step::Restart { power_failure }),
    ]
}

struct World {
    disk: Arc<MemDisk>,
    files: Files,
    fsync: DataFsync,
    acknowledged: Acknowledged,
    seed: Seed,
}

impl World {
    fn new(fsync: DataFsync, seed: u8) -> Self {
        let disk = Arc::new(MemDisk::new());
        let files = Self::open(&disk, fsync, false);
        Self { disk, files, fsync, acknowledged: Acknowledged::new(), seed: Seed::new([seed; 32]) }
    }

    fn open(disk: &Arc<MemDisk>, fsync: DataFsync, used_before: bool) -> Files {
        let options = FilesOptions { fsync, reserve: Some(0), used_before };
        let dirs = vec![dir("a", 3), dir("b", 1), dir("c", 2)];
        Files::open(disk.clone(), dirs, options).unwrap()
    }

    fn run(&mut self, step: &Step) {
        match step {
            Step::Store(numbers) => {
                let group: Vec<Payload> = numbers.iter().map(|n| cached(*n).0).collect();
                for (number, result) in numbers.iter().zip(self.files.store(&group)) {
                    if result.is_ok() {
                        self.acknowledged.insert(*number);
                    }
                }
            }
            Step::Reap(number) => {
                // As soon as a deletion starts, the block may be missing.
                self.acknowledged.remove(number);
                let _ = self.files.unlink_reaped(&[cached(*number).0.hash()], &none);
            }
            Step::Rebalance(number) => {
                let _ = self.files.chore(&Chore::Rebalance(cached(*number).0.hash()), &none);
            }
            Step::Restart { power_failure } => self.restart(*power_failure),
        }
    }

    fn restart(&mut self, power_failure: bool) {
        if power_failure {
            self.disk.crash(&mut self.seed);
        } else {
            self.disk.kill();
        }
        self.files = Self::open(&self.disk, self.fsync, true);
        self.check();
    }

    fn check(&self) {
        for number in NUMBERS {
            let (block, plain) = cached(number);
            match self.files.load(block.hash()) {
                Ok(loaded) => {
                    assert!(loaded.plain() == Some(plain), "{number}: half a block");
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
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Repeats one history with a power failure at each of its steps. The history has restarts and power failures of
    /// its own.
    #[test]
    fn what_was_acknowledged_survives_a_power_failure_at_any_step(
        history in proptest::collection::vec(step(), 1..8),
        seed in any::<u8>(),
        each in any::<bool>(),
    ) {
        let fsync = if each { DataFsync::Each } else { DataFsync::Batch };
        let mut whole = World::new(fsync, seed);
        let first = whole.disk.steps();
        history.iter().for_each(|step| whole.run(step));
        for crash_at in first..=whole.disk.steps() {
            let mut world = World::new(fsync, seed);
            for step in &history {
                // A restart within the history clears the injected failure, so inject it again.
                if world.disk.steps() <= crash_at {
                    world.disk.fail_at(crash_at, true);
                }
                if matches!(step, Step::Restart { .. }) {
                    world.disk.kill();
                }
                world.run(step);
                if world.disk.steps() > crash_at {
                    break;
                }
            }
            world.restart(true);
            world.restart(true);
        }
    }

    /// With `off`, a kill of the process at any step loses nothing, though a power failure may.
    #[test]
    fn unsynced_blocks_survive_a_kill(
        history in proptest::collection::vec(step(), 1..6),
    ) {
        let kills_only = |step: &Step| !matches!(step, Step::Restart { power_failure: true });
        let mut whole = World::new(DataFsync::Off, 0);
        let first = whole.disk.steps();
        let history: Vec<&Step> = history.iter().filter(|step| kills_only(step)).collect();
        history.iter().for_each(|step| whole.run(step));
        for kill_at in first..=whole.disk.steps() {
            let mut world = World::new(DataFsync::Off, 0);
            world.disk.fail_at(kill_at, true);
            for step in history.iter().filter(|step| !matches!(step, Step::Restart { .. })) {
                world.run(step);
            }
            world.restart(false);
        }
    }
}

/// Proves that the checker works: without syncs it finds losses.
#[test]
fn the_checker_sees_what_a_missing_sync_costs() {
    let lost = (0..32).filter(|seed| {
        let mut world = World::new(DataFsync::Off, *seed);
        world.run(&Step::Store(vec![0, 1, 2]));
        world.disk.crash(&mut world.seed);
        let files = World::open(&world.disk, DataFsync::Off, true);
        NUMBERS.take(3).any(|number| files.load(block(number).hash()).is_err())
    });
    assert!(lost.count() > 16);
}

/// The file may be from a time without syncs, so its existence proves nothing about its durability.
#[test]
fn a_block_found_from_a_time_without_syncs_is_made_durable() {
    for seed in 0..32 {
        let mut world = World::new(DataFsync::Off, seed);
        world.run(&Step::Store(vec![0, 1, 2]));
        world.fsync = DataFsync::Batch;
        world.acknowledged.clear();
        world.restart(false);
        world.run(&Step::Store(vec![0, 1]));
        assert_eq!(world.acknowledged.len(), 2);
        world.restart(true);
    }
}

#[test]
fn a_file_of_an_interrupted_write_is_durable_once_it_is_verified_and_synced() {
    let hash = cached(0).0.hash();
    let mut leftovers = 0;
    for (step, seed) in (0..12).flat_map(|step| (0..8).map(move |seed| (step, seed))) {
        let mut world = World::new(DataFsync::Batch, seed);
        world.disk.fail_at(world.disk.steps() + step, true);
        world.run(&Step::Store(vec![0]));
        world.restart(false);
        let report = world.files.chore(&Chore::VerifyAndSync(hash), &none).unwrap();
        if report == ChoreReport::Checked(Soundness::Sound) {
            leftovers += usize::from(world.acknowledged.insert(0));
        }
        world.restart(true);
        assert_eq!(world.files.load(hash).is_ok(), world.acknowledged.contains(&0), "step {step}");
    }
    assert!(leftovers > 0, "no write failed after its rename");
}
