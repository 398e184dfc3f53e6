//! Writers, drops, jobs and crashes in random order lose no acknowledged data, and leak no block.

use std::assert_matches;

use mews_golden::search;
use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum NodeAction {
    /// A writer begins to write these blocks.
    Write(Vec<u64>),
    /// One of the acknowledged pieces of data is replaced or deleted.
    Drop(usize),
    /// A job begins.
    Job(Job),
    /// One task takes this many steps. `choice` selects which of its pending effects completes
    /// first.
    Steps { task: usize, steps: usize, choice: usize },
    /// Minutes pass.
    Pass(u64),
    /// The power fails.
    Crash,
}

fn any_actions() -> impl Strategy<Value = Vec<NodeAction>> {
    let job = prop_oneof![3 => Just(Job::Queue), 1 => Just(Job::Orphans), 1 => Just(Job::Intents)];
    let one = prop_oneof![
        // Few blocks, so that writers, droppers and reapers meet at the same ones.
        4 => proptest::collection::vec(0_u64..4, 1..4).prop_map(NodeAction::Write),
        4 => any::<usize>().prop_map(NodeAction::Drop),
        4 => job.prop_map(NodeAction::Job),
        12 => (any::<usize>(), 1_usize..8, 0_usize..8)
            .prop_map(|(task, steps, choice)| NodeAction::Steps { task, steps, choice }),
        2 => (1_u64..90).prop_map(NodeAction::Pass),
        1 => Just(NodeAction::Crash),
    ];
    proptest::collection::vec(one, 1..60)
}

struct RandomRun {
    host: Host,
    tasks: Vec<(RunningTask, TaskRole)>,
    acknowledged: Vec<VersionId>,
    /// Data that was being written during a crash.
    interrupted: BTreeSet<VersionId>,
    last_id: u64,
}

enum TaskRole {
    Writer(VersionId, Arc<std::sync::OnceLock<bool>>),
    Job(Job),
}

/// Writes data like an S3 handler: the intent, the blocks, and the final batch.
async fn write_data(cx: &Cx, data: VersionId, blocks: Vec<Payload>) -> bool {
    let written = async {
        let intent =
            intent_op(POSITION, data, IntentRow::writing(cx.view().boot, cx.view().node, None));
        commit_quorum(cx, POSITION, vec![intent]).await?;
        let mut window = mews_cluster::flow::Window::new(3);
        let mut offset = 0;
        for block in blocks {
            if window.is_full() {
                window.next().await.expect("full")?;
            }
            let rows = vec![block_list_op(POSITION, data, offset, &block), ref_row(data, &block)];
            offset += u64::from(block.len());
            let then = Batch::new(cx.now().wall, rows);
            window.push(Box::pin(quorum::store_block(cx, block, then)));
        }
        while let Some(stored) = window.next().await {
            stored?;
        }
        commit_quorum(cx, POSITION, vec![intent_op(POSITION, data, IntentRow::Done)]).await
    };
    Result::<(), PeerError>::is_ok(&written.await)
}

impl RandomRun {
    fn perform(&mut self, next: &NodeAction) {
        match next {
            NodeAction::Write(numbers) => {
                self.last_id += 1;
                let data = test_id(self.last_id);
                let blocks: Vec<Payload> = numbers.iter().map(|n| test_block(*n)).collect();
                let view = self.host.view.clone();
                let seed = self.host.seed.child();
                let done = Arc::new(std::sync::OnceLock::new());
                let slot = Arc::clone(&done);
                let task = Task::new("writer", seed, view, |cx| async move {
                    slot.set(write_data(&cx, data, blocks).await).expect("once");
                });
                let running = self.host.start_task(task);
                self.tasks.push((running, TaskRole::Writer(data, done)));
            }
            NodeAction::Drop(which) => {
                if !self.acknowledged.is_empty() {
                    let data = self.acknowledged.swap_remove(which % self.acknowledged.len());
                    self.host.apply_ops(vec![drop_data_op(self.host.now.wall, data)]);
                }
            }
            NodeAction::Job(job) => {
                // A node runs each job only once at a time.
                let same = |role: &TaskRole| matches!(role, TaskRole::Job(other) if other == job);
                if !self.tasks.iter().any(|(_, role)| same(role)) {
                    let seed = self.host.seed.child();
                    let (task, _) = create_task(*job, self.host.view.clone(), seed);
                    let running = self.host.start_task(task);
                    self.tasks.push((running, TaskRole::Job(*job)));
                }
            }
            NodeAction::Steps { task, steps, choice } => {
                if !self.tasks.is_empty() {
                    let index = task % self.tasks.len();
                    self.step_task(index, *steps, *choice);
                }
            }
            NodeAction::Pass(minutes) => self.host.elapse(Duration::from_secs(60 * minutes)),
            NodeAction::Crash => self.crash(),
        }
        self.host.assert_blocks_sound();
        self.assert_acknowledged();
    }

    fn crash(&mut self) {
        for (_, role) in self.tasks.drain(..) {
            if let TaskRole::Writer(data, _) = role {
                self.interrupted.insert(data);
            }
        }
        self.host.crash();
    }

    fn step_task(&mut self, index: usize, steps: usize, choice: usize) {
        let (running, role) = &mut self.tasks[index];
        for _ in 0..steps {
            if running.is_done() {
                break;
            }
            running.advance(&mut self.host, choice);
        }
        if running.is_done() {
            if let TaskRole::Writer(data, done) = role
                && done.get() == Some(&true)
            {
                self.acknowledged.push(*data);
            }
            self.tasks.swap_remove(index);
        }
    }

    /// Everything acknowledged has its rows.
    fn assert_acknowledged(&self) {
        for data in &self.acknowledged {
            let first = key::block_list(POSITION, *data, 0);
            let row = self.host.store.get(Table::BlockList, &first).unwrap();
            assert!(row.is_some(), "{data:?} was acknowledged");
        }
    }

    /// Crashes the tasks, runs the jobs, and asserts that only the needed rows and blocks are left.
    fn finish(mut self) {
        self.crash();
        // An interrupted pass may end with a pause, so that a whole pass follows. `Orphans` has two
        // passes: unlinks and search.
        for job in [Job::Intents, Job::Orphans, Job::Orphans] {
            let outcome = self.host.run(job);
            assert_matches!(outcome, JobOutcome::Done | JobOutcome::Paused);
        }
        self.host.run_jobs_for_days();
        self.host.assert_blocks_sound();
        self.assert_acknowledged();
        let wanted: BTreeSet<VersionId> = self.acknowledged.iter().copied().collect();
        let listed = self.host.store.rows(Table::BlockList);
        let listed: BTreeSet<VersionId> =
            listed.map(|(key, _)| VersionId::from_slice(&key[2..18]).unwrap()).collect();
        // A crash may follow a writer's final commit. Then its data stays, although it is not
        // acknowledged.
        let extra: BTreeSet<VersionId> = listed.difference(&wanted).copied().collect();
        assert!(listed.is_superset(&wanted) && extra.is_subset(&self.interrupted), "{extra:?}");
        let rows = self.host.store.rows(Table::BlockRef).map(|(key, _)| key.split_at(32));
        let (blocks, data): (BTreeSet<Hash>, BTreeSet<VersionId>) = rows
            .map(|(hash, data)| {
                (Hash::from_slice(hash).unwrap(), VersionId::from_slice(data).unwrap())
            })
            .unzip();
        assert_eq!((self.host.blocks(), listed), (blocks, data));
        assert_eq!(self.host.count(Table::BlockCount), self.host.blocks().len());
        assert_eq!((self.host.count(Table::Queue), self.host.count(Table::Intent)), (0, 0));
    }
}

fn check_actions(moves: &[NodeAction], seed: u8) {
    let mut play = RandomRun {
        host: bare_host(seed),
        tasks: Vec::new(),
        acknowledged: Vec::new(),
        interrupted: BTreeSet::new(),
        last_id: 0,
    };
    moves.iter().for_each(|next| play.perform(next));
    play.finish();
}

#[test]
fn a_long_interruption_of_the_orphan_search_leaks_no_data() {
    let moves = [
        NodeAction::Job(Job::Orphans),
        NodeAction::Write(vec![0]),
        NodeAction::Steps { task: 1, steps: 100, choice: 0 },
    ];
    // One of these numbers of steps ends inside the search, whose time slice then runs out.
    for steps in 1..12 {
        let interruption = [
            NodeAction::Steps { task: 0, steps, choice: 0 },
            NodeAction::Pass(30),
            NodeAction::Steps { task: 0, steps: 100, choice: 0 },
            NodeAction::Pass(90),
        ];
        check_actions(&[&moves[..], &interruption].concat(), 0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search::size(16, 128)))]

    #[test]
    fn random_writes_drops_and_crashes_lose_and_leak_no_data(moves in any_actions(), seed in any::<u8>()) {
        check_actions(&moves, seed);
    }
}
