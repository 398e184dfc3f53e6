//! Layout changes: blocks move as planned, and a former holder never removes the last copy.

use std::collections::BTreeMap;

use mews_cluster::placement::{
    explain::compare_layouts,
    layout::{Layout, Parameters, Redundancy, Role},
    solve::compute_layout,
};
use mews_golden::search;
use proptest::prelude::*;

use super::*;
use crate::block::scrub::DEFAULT_INTERVAL;

pub(super) trait Offloading {
    /// Puts a piece of data's blocks and references where the layout wants them.
    fn place_blocks(&mut self, layout: &Layout, data: VersionId, blocks: &[Payload]);
    /// Gives each node the references that it holds in this layout, as a sync would.
    fn pull_references(&mut self, layout: &Layout);
    fn list_sound_copies(&self, block: Hash) -> Vec<usize>;
}

impl Offloading for Cluster {
    fn place_blocks(&mut self, layout: &Layout, data: VersionId, blocks: &[Payload]) {
        for block in blocks {
            for index in block_holders(layout, block.hash()) {
                let host = &mut self.hosts[index];
                assert_eq!(host.files.store(std::slice::from_ref(block)), [Ok(())]);
                let rows = vec![ref_row(data, block)];
                let batch = Batch::new(host.now.wall, rows).with_stored_block(block.hash());
                host.apply(&batch).unwrap();
            }
        }
    }

    fn pull_references(&mut self, layout: &Layout) {
        let mut rows = BTreeMap::new();
        for host in &self.hosts {
            let all = host.store.rows(Table::BlockRef);
            rows.extend(all.map(|(key, value)| (key.to_vec(), value.to_vec())));
        }
        for (row_key, value) in rows {
            for index in block_holders(layout, Hash::from_slice(&row_key[..32]).unwrap()) {
                let table = Table::BlockRef;
                let key = row_key.clone();
                let value = value.clone();
                self.hosts[index].apply_ops(vec![Op::Merge { table, key, value, inline: None }]);
            }
        }
    }

    fn list_sound_copies(&self, block: Hash) -> Vec<usize> {
        (0..self.hosts.len()).filter(|index| self.hosts[*index].is_block_intact(block)).collect()
    }
}

fn block_holders(layout: &Layout, block: Hash) -> Vec<usize> {
    let nodes = layout.replicas(layout.partition_of(Position::of_block(block)));
    nodes.into_iter().map(|node| usize::from(node.0[0]) - 1).collect()
}

/// The same number of blocks for each of 256 partitions.
fn evenly_spread_blocks(per_partition: usize) -> Vec<Payload> {
    let mut counts = [0; 256];
    let mut blocks = Vec::new();
    for block in (0..).map(test_block) {
        let count = &mut counts[usize::from(block.hash().0[0])];
        if *count < per_partition {
            *count += 1;
            blocks.push(block);
        }
        if blocks.len() == 256 * per_partition {
            return blocks;
        }
    }
    unreachable!("numbers do not end")
}

/// 1024 blocks represent 20 GiB.
const SIMULATED_BLOCK_SIZE: u64 = 20 << 20;

#[test]
#[ignore = "left to .ci/run"]
fn rebalance_moves_exactly_the_planned_bytes() {
    let blocks = evenly_spread_blocks(4);
    let stored = blocks.len() as u64 * SIMULATED_BLOCK_SIZE;
    assert_eq!(stored, 20 << 30);
    let parameters = Parameters {
        replication: 3,
        redundancy: Redundancy::AtLeast(1),
        bits: 8,
        primary_zone: None,
        wanted: None,
    };
    let role = |zone: &str| Role { zone: zone.to_owned(), capacity: Some(1 << 40), tags: vec![] };
    let mut roles: BTreeMap<NodeId, Role> =
        (0..3).map(|index| (node_id(index), role("a"))).collect();
    let old = compute_layout(None, 1, roles.clone(), parameters.clone()).unwrap();
    roles.insert(node_id(3), role("b"));
    let new = compute_layout(Some(&old), 2, roles, parameters).unwrap();
    let plan = compare_layouts(Some(&old), &new);

    let mut cluster = Cluster::without_rows(4, &old);
    cluster.place_blocks(&old, test_id(1), &blocks);
    cluster.set_layouts(&[&old, &new], 1);
    cluster.pull_references(&new);
    for index in 0..4 {
        assert_eq!(cluster.run(index, Job::Offload), JobOutcome::Done);
    }
    assert!(
        blocks.iter().all(|block| cluster.list_sound_copies(block.hash()).len() == 3),
        "not yet"
    );
    cluster.set_layouts(&[&new], 2);
    for index in 0..4 {
        while cluster.hosts[index].count(Table::Fetch) > 0 {
            assert_eq!(cluster.run(index, Job::Fetch), JobOutcome::Done);
        }
    }
    let scale = |bytes: u64| bytes / 8 * SIMULATED_BLOCK_SIZE;
    for part in &plan.nodes {
        let taker = usize::from(part.node.0[0]) - 1;
        let taken = cluster.traffic.blocks.iter().filter(|((_, to), _)| *to == taker);
        let taken = scale(taken.map(|(_, bytes)| bytes).sum());
        assert_eq!(taken, stored / plan.partitions * part.gained, "node {taker}");
    }
    let moved = scale(cluster.traffic.blocks.values().sum());
    assert_eq!(moved, plan.bytes_moved(stored));
    assert!(moved <= stored * 3 / 4 + stored / 64, "a fair share for the fourth: {moved}");

    for index in 0..4 {
        // The first run removes the rows, and the second finds that none is left.
        assert_eq!(cluster.run(index, Job::Offload), JobOutcome::Done);
        let JobResult { outcome, offloaded, .. } = cluster.run_to_end(index, Job::Offload);
        assert_eq!((outcome, offloaded.map(|done| done.completed)), (JobOutcome::Done, Some(2)));
    }
    cluster.elapse(DELAYS.block);
    for index in 0..4 {
        assert_eq!(cluster.run(index, Job::Queue), JobOutcome::Done);
    }
    for block in &blocks {
        assert_eq!(cluster.list_sound_copies(block.hash()), block_holders(&new, block.hash()));
    }
    for host in &cluster.hosts {
        host.assert_blocks_sound();
        assert_eq!(host.count(Table::BlockCount), host.blocks().len());
    }
    assert_eq!(scale(cluster.traffic.blocks.values().sum()), moved, "nothing has moved twice");
}

#[test]
fn offload_removes_local_rows_without_dropping_data_elsewhere() {
    use mews_store::table::object::{BlockListRef, Content, Meta, ObjectRow};
    let old = build_layout(1, 2, |_| vec![0]);
    let new = build_layout(2, 2, |_| vec![1]);
    let bucket = mews_base::id::BucketId([9; 16]);
    let meta = Meta { size: 5, ..Meta::default() };
    let row = |version, content| table::encode(&ObjectRow::new(test_id(version), content));
    let op = |key: &[u8], value, inline: Option<&'static [u8]>| Op::Merge {
        table: Table::Object,
        key: key::object(bucket, 0, key),
        value,
        inline: inline.map(bytes::Bytes::from_static),
    };
    let data = BlockListRef { data: test_id(7), block_max: 8 };
    let mut cluster = Cluster::without_rows(2, &old);
    let position = Position::of_shard(bucket, 0);
    let ops = vec![
        op(b"inline", row(1, Content::Inline(meta.clone())), Some(b"bytes")),
        op(b"blocks", row(2, Content::Blocks(meta, data)), None),
        block_list_op(position, test_id(7), 0, &test_block(1)),
    ];
    (0..2).for_each(|index| cluster.hosts[index].apply_ops(ops.clone()));
    cluster.set_layouts(&[&new], 2);
    (0..2).for_each(|index| assert_eq!(cluster.run(index, Job::Offload), JobOutcome::Done));
    let left = |index: usize| {
        let tables = [
            Table::Object,
            Table::Inline,
            Table::BlockList,
            Table::Counter,
            Table::Fingerprint,
            Table::Queue,
        ];
        tables.map(|table| cluster.hosts[index].count(table))
    };
    assert_eq!(left(0), [0; 6]);
    assert_eq!(left(1)[..4], [2, 1, 1, 1]);
}

/// A former holder of a block, and a holder that knows its reference as `row` or not at all.
fn with_former_holder(row: Option<BlockRefRow>) -> (Cluster, VersionId) {
    let old = build_layout(1, 3, |_| vec![0]);
    let new = build_layout(2, 3, |_| vec![1]);
    let mut cluster = Cluster::without_rows(3, &old);
    let data = VersionId::new(Stamp::from_wall(cluster.now.wall), [1; 8]);
    cluster.place_blocks(&old, data, &[test_block(1)]);
    cluster.set_layouts(&[&new], 2);
    if let Some(row) = row {
        let key = key::block_ref(test_block(1).hash(), data);
        let value = table::encode(&row);
        let op = Op::Merge { table: Table::BlockRef, key, value, inline: None };
        cluster.hosts[1].apply_ops(vec![op]);
    }
    (cluster, data)
}

#[test]
fn former_holder_removes_a_reference_that_the_new_holder_has_dropped() {
    let (mut cluster, _) = with_former_holder(Some(BlockRefRow::Dropped));
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.hosts[0].count(Table::BlockRef), 0);
}

/// Such a file may be on a bad sector, which nothing repairs.
#[test]
fn offload_reads_no_file_that_its_holder_does_not_need() {
    let (mut cluster, _) = with_former_holder(Some(BlockRefRow::Dropped));
    let block = test_block(1);
    assert_eq!(cluster.hosts[1].files.store(std::slice::from_ref(&block)), [Ok(())]);
    cluster.hosts[1].damage_block(block.hash());
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    let has_file = cluster.hosts[1].files.has_files(&[block.hash()]);
    assert_eq!(has_file, Ok(vec![true]), "a read would have set it aside");
}

#[test]
fn unknown_reference_is_handed_over_with_its_block() {
    for is_forgotten in [false, true] {
        let (mut cluster, _) = with_former_holder(None);
        if is_forgotten {
            cluster.forget_layouts(0);
            cluster.set_layouts(&[&build_layout(9, 3, |_| vec![1])], 9);
        }
        assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Failed, "the holder lacks the block");
        assert_eq!(cluster.run(1, Job::Fetch), JobOutcome::Done);
        assert!(cluster.hosts[1].is_block_intact(test_block(1).hash()));
        assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
        assert_eq!([0, 1].map(|index| cluster.hosts[index].count(Table::BlockRef)), [0, 1]);
    }
}

/// After a fork, the other side has its own layout with that version, and may have lost the node in
/// it.
#[test]
fn a_node_reports_no_hand_over_for_a_layout_in_which_it_has_stored_data() {
    let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0, 1, 2])]);
    cluster.activate_layouts(&[layout_held_by(2, &[0])]);
    let report = |cluster: &mut Cluster| cluster.run_to_end(0, Job::Offload).offloaded.unwrap();
    assert_eq!(report(&mut cluster), OffloadProgress { handed_over: 0, completed: 2 });
    cluster.activate_layouts(&[layout_held_by(4, &[1, 2])]);
    cluster.set_recovering(&[0]);
    assert_eq!(report(&mut cluster).handed_over, 0, "it has not begun");
    cluster.set_recovering(&[]);
    assert_eq!(report(&mut cluster).handed_over, 4);
}

#[test]
fn former_holder_does_not_wait_for_a_block_that_it_lacks_too() {
    let (mut cluster, _) = with_former_holder(None);
    cluster.hosts[0].lose_block(test_block(1).hash());
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!([0, 1].map(|index| cluster.hosts[index].count(Table::BlockRef)), [0, 1]);
}

#[test]
fn rows_arriving_after_offload_are_offloaded_too() {
    let (mut cluster, data) = with_former_holder(Some(BlockRefRow::Dropped));
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    // From a request that began by the older layout.
    cluster.hosts[0].apply_ops(vec![block_list_op(POSITION, data, 0, &test_block(1))]);
    for completed in [0, 2] {
        cluster.elapse(Duration::from_mins(1));
        let offloaded = cluster.run_to_end(0, Job::Offload).offloaded;
        assert_eq!(offloaded, Some(OffloadProgress { handed_over: 2, completed }));
        assert_eq!(cluster.hosts[0].count(Table::BlockList), 0);
    }
}

#[test]
fn offload_proceeds_during_next_layout_change() {
    let (mut cluster, _) = with_former_holder(Some(BlockRefRow::Dropped));
    let next = build_layout(3, 3, |_| vec![2]);
    cluster.set_layouts(&[&build_layout(2, 3, |_| vec![1]), &next], 2);
    cluster.hosts[0].apply_ops(vec![block_list_op(POSITION, test_id(1), 0, &test_block(1))]);
    cluster.run(0, Job::Offload);
    assert_eq!(cluster.hosts[0].count(Table::BlockList), 0);
}

#[test]
fn surplus_copy_replaces_a_rotten_one_before_it_is_removed() {
    let old = build_layout(1, 3, |_| vec![0, 1, 2]);
    let blocks: Vec<Payload> = (0..20).map(test_block).collect();
    let mut cluster = Cluster::without_rows(3, &old);
    cluster.place_blocks(&old, test_id(1), &blocks);
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
    cluster.hosts[0].damage_block(blocks[7].hash());
    cluster.set_layouts(&[&build_layout(2, 3, |_| vec![0])], 2);
    let offload = |cluster: &mut Cluster, index| {
        let handed_over = cluster.run_to_end(index, Job::Offload).offloaded.unwrap().handed_over;
        (handed_over, cluster.hosts[index].count(Table::BlockRef))
    };
    assert_eq!([1, 2].map(|index| offload(&mut cluster, index)), [(0, 1); 2], "not drained");
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
    assert_eq!([1, 2].map(|index| offload(&mut cluster, index)), [(2, 0); 2]);
    cluster.hosts[0].assert_blocks_sound();
}

#[test]
fn move_with_equally_many_copies_verifies_no_file_again() {
    let (mut cluster, _) = with_former_holder(Some(BlockRefRow::Live { owner: None }));
    assert_eq!(cluster.run(1, Job::Fetch), JobOutcome::Done);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.hosts[1].count(Table::Fetch), 0);
}

#[test]
fn released_file_stays_while_it_is_the_last_copy() {
    let (mut cluster, _) = with_former_holder(Some(BlockRefRow::Live { owner: None }));
    let block = test_block(1);
    assert_eq!(cluster.run(1, Job::Fetch), JobOutcome::Done);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    let list_copies_after_reap = |cluster: &mut Cluster| {
        cluster.elapse(PAST_ALL_DELAYS);
        cluster.run_to_end(0, Job::Queue);
        cluster.list_sound_copies(block.hash())
    };
    cluster.hosts[1].lose_block(block.hash());
    assert_eq!(list_copies_after_reap(&mut cluster), [0]);
    assert_eq!(cluster.hosts[1].files.store(std::slice::from_ref(&block)), [Ok(())]);
    cluster.set_down(&[1]);
    assert_eq!(list_copies_after_reap(&mut cluster), [0, 1]);
    cluster.set_down(&[]);
    assert_eq!(list_copies_after_reap(&mut cluster), [1]);
}

/// The first node has released its file of the block to the three others.
fn release_to_three_holders() -> (Cluster, Payload) {
    let mut cluster = Cluster::without_rows(4, &build_layout(1, 4, |_| vec![1, 2, 3]));
    let block = test_block(1);
    for host in &mut cluster.hosts {
        assert_eq!(host.files.store(std::slice::from_ref(&block)), [Ok(())]);
        host.apply_ops(vec![ref_row(test_id(1), &block)]);
    }
    for at in 1..4 {
        assert_eq!(cluster.run(at, Job::Fetch), JobOutcome::Done);
    }
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    (cluster, block)
}

/// The one holder that answers may be lost while the node waits for the silent ones.
#[test]
fn released_file_stays_while_only_one_of_three_holders_confirms_its_own() {
    let (mut cluster, block) = release_to_three_holders();
    for (down, is_kept) in [(&[2, 3][..], true), (&[3], false)] {
        cluster.set_down(down);
        cluster.elapse(PAST_ALL_DELAYS);
        cluster.run_to_end(0, Job::Queue);
        assert_eq!(cluster.hosts[0].is_block_intact(block.hash()), is_kept, "{down:?}");
    }
}

/// The holders that lack the block may themselves wait for this node to make room.
#[test]
fn tight_disk_frees_a_released_file_that_one_holder_has_if_all_answer() {
    let (mut cluster, block) = release_to_three_holders();
    cluster.hosts[2..].iter().for_each(|host| host.lose_block(block.hash()));
    for (shortage, down, is_kept) in [(0, &[][..], true), (1, &[3], true), (1, &[], false)] {
        cluster.hosts[0].faults.shortage.bytes = shortage;
        cluster.set_down(down);
        cluster.elapse(PAST_ALL_DELAYS);
        cluster.run_to_end(0, Job::Queue);
        assert_eq!(cluster.hosts[0].is_block_intact(block.hash()), is_kept, "{shortage} {down:?}");
    }
}

#[test]
fn tight_disk_keeps_a_released_file_if_the_only_other_one_has_rotted() {
    let (mut cluster, block) = release_to_three_holders();
    cluster.hosts[1].damage_block(block.hash());
    cluster.hosts[2..].iter().for_each(|host| host.lose_block(block.hash()));
    cluster.hosts[0].faults.shortage.bytes = 1;
    cluster.elapse(PAST_ALL_DELAYS);
    cluster.run_to_end(0, Job::Queue);
    assert!(cluster.hosts[0].is_block_intact(block.hash()));
}

#[test]
fn survivor_deletes_no_file_before_it_has_restored_its_references() {
    let (mut cluster, _) = with_former_holder(Some(BlockRefRow::Live { owner: None }));
    assert_eq!(cluster.run(1, Job::Fetch), JobOutcome::Done);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    cluster.set_layouts(&[&build_layout(3, 3, |_| vec![0])], 3);
    let view = cluster.hosts[0].view_mut();
    view.ring = view.ring.clone().with_forced(3);
    cluster.hosts[0].apply_ops(vec![facts::references::request_restoration_op()]);
    for has_file in [true, false] {
        cluster.elapse(PAST_ALL_DELAYS);
        cluster.run_to_end(0, Job::Queue);
        assert_eq!(cluster.hosts[0].is_block_intact(test_block(1).hash()), has_file);
        super::repair::finish_repairs(&mut cluster, 0);
    }
}

/// A node that was declared lost may return with the only row that names the block.
#[test]
fn trash_of_a_survivor_keeps_a_released_file_that_none_of_its_rows_names() {
    for has_undo in [true, false] {
        let (mut cluster, _) = with_former_holder(Some(BlockRefRow::Live { owner: None }));
        cluster.hosts[0].view_mut().config.tuning.daily_snapshot = has_undo;
        cluster.run(0, Job::Trash);
        assert_eq!(cluster.run(1, Job::Fetch), JobOutcome::Done);
        assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
        cluster.set_layouts(&[&build_layout(3, 3, |_| vec![0])], 3);
        let view = cluster.hosts[0].view_mut();
        view.ring = view.ring.clone().with_forced(3);
        super::repair::finish_repairs(&mut cluster, 0);
        cluster.elapse(PAST_ALL_DELAYS);
        cluster.run_to_end(0, Job::Queue);
        assert_eq!(cluster.hosts[0].is_block_intact(test_block(1).hash()), has_undo);
    }
}

#[test]
fn released_file_stays_while_its_node_takes_the_partition_back_from_a_dead_holder() {
    let (mut cluster, _) = with_former_holder(Some(BlockRefRow::Live { owner: None }));
    assert_eq!(cluster.run(1, Job::Fetch), JobOutcome::Done);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    cluster.set_layouts(&[&build_layout(2, 3, |_| vec![1]), &build_layout(3, 3, |_| vec![0])], 2);
    cluster.hosts[1].lose_block(test_block(1).hash());
    cluster.set_down(&[1]);
    cluster.elapse(PAST_ALL_DELAYS);
    cluster.run(0, Job::Queue);
    assert_eq!(cluster.list_sound_copies(test_block(1).hash()), [0]);
}

#[derive(Clone, Debug)]
enum ClusterAction {
    /// A job of a node runs to its end.
    Run(usize, Job),
    /// A node goes away, or comes back.
    Toggle(usize),
    /// A file of a holder is damaged, if there are other sound copies.
    Damage(usize, usize),
    /// Minutes pass.
    Pass(u64),
}

fn any_actions() -> impl Strategy<Value = Vec<ClusterAction>> {
    let job = prop_oneof![3 => Just(Job::Fetch), 4 => Just(Job::Offload), 2 => Just(Job::Queue), 1 => Just(Job::Orphans)];
    let one = prop_oneof![
        8 => (0_usize..5, job).prop_map(|(node, job)| ClusterAction::Run(node, job)),
        2 => (0_usize..5).prop_map(ClusterAction::Toggle),
        1 => (0_usize..5, 0_usize..12).prop_map(|(node, block)| ClusterAction::Damage(node, block)),
        2 => (1_u64..20).prop_map(ClusterAction::Pass),
    ];
    proptest::collection::vec(one, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search::size(4, 48)))]
    #[test]
    #[ignore = "left to .ci/run"]
    fn offload_never_removes_last_copy_of_block(from in 0_usize..5, by in 1_usize..5, moves in any_actions()) {
        let old = build_layout(1, 5, |p| vec![(p + from) % 5, (p + from + 1) % 5]);
        let new = build_layout(2, 5, |p| vec![(p + from + by) % 5, (p + from + by + 1) % 5]);
        let blocks: Vec<Payload> = (0..12).map(test_block).collect();
        let mut cluster = Cluster::without_rows(5, &old);
        cluster.place_blocks(&old, test_id(1), &blocks);
        cluster.set_layouts(&[&old, &new], 1);
        cluster.pull_references(&new);
        cluster.set_layouts(&[&new], 2);
        let mut down = BTreeSet::new();
        for next in moves {
            match next {
                ClusterAction::Run(index, job) => {
                    cluster.run(index, job);
                }
                ClusterAction::Toggle(index) => {
                    if !down.remove(&index) {
                        down.insert(index);
                    }
                    cluster.set_down(&down.iter().copied().collect::<Vec<_>>());
                }
                ClusterAction::Damage(index, number) => {
                    let hash = blocks[number].hash();
                    let others = cluster.list_sound_copies(hash).iter().any(|copy| *copy != index);
                    // Two copies need not survive a disk failure during a move.
                    let moved = block_holders(&new, hash).iter().all(|index| cluster.hosts[*index].is_block_intact(hash));
                    if others && moved && cluster.hosts[index].block_path(hash).is_some() && block_holders(&new, hash).contains(&index) {
                        cluster.hosts[index].damage_block(hash);
                    }
                }
                ClusterAction::Pass(minutes) => cluster.elapse(Duration::from_secs(60 * minutes)),
            }
            for block in &blocks {
                prop_assert!(!cluster.list_sound_copies(block.hash()).is_empty(), "{:?} is lost", block.hash());
            }
        }
        cluster.set_down(&[]);
        for _ in 0..4 {
            for index in 0..5 {
                // The scrub finds the damage, and so does a node that is asked for the block.
                for job in [Job::Scrub, Job::Fetch, Job::Offload, Job::Queue] {
                    cluster.run(index, job);
                }
            }
            cluster.elapse(DEFAULT_INTERVAL);
        }
        for block in &blocks {
            let mut expected = block_holders(&new, block.hash());
            expected.sort_unstable();
            prop_assert_eq!(cluster.list_sound_copies(block.hash()), expected);
        }
    }
}
