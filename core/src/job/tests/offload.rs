//! Layout changes: blocks move as planned, and a former holder never removes the last copy.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::{
    job::scrub::PASS,
    placement::{
        explain::explain,
        layout::{Layout, Parameters, Redundancy, Role},
        solve::solve,
    },
};

impl Cluster {
    /// Puts a piece of data's blocks and references where the layout wants them.
    fn put_by(&mut self, layout: &Layout, data: VersionId, blocks: &[Payload]) {
        for block in blocks {
            for index in holders(layout, block.hash()) {
                let world = &mut self.hosts[index];
                assert_eq!(world.files.store(std::slice::from_ref(block)), [Ok(())]);
                let rows = vec![ref_row(data, block)];
                let batch = Batch::new(world.now.wall, rows).with_stored(block.hash());
                world.apply(&batch).unwrap();
            }
        }
    }

    /// Gives each node the references that it holds in this layout, as a sync would.
    fn pull(&mut self, layout: &Layout) {
        let mut rows = BTreeMap::new();
        for world in &self.hosts {
            let all = world.store.rows(Table::BlockRef);
            rows.extend(all.map(|(key, value)| (key.to_vec(), value.to_vec())));
        }
        for (row_key, value) in rows {
            for index in holders(layout, Hash::from_slice(&row_key[..32]).unwrap()) {
                let (table, key, value) = (Table::BlockRef, row_key.clone(), value.clone());
                self.hosts[index].change(vec![Op::Merge { table, key, value, inline: None }]);
            }
        }
    }

    fn copies(&self, block: Hash) -> Vec<usize> {
        (0..self.hosts.len()).filter(|index| self.hosts[*index].is_sound(block)).collect()
    }
}

fn holders(layout: &Layout, block: Hash) -> Vec<usize> {
    let nodes = layout.replicas(layout.partition_of(Position::of_block(block)));
    nodes.into_iter().map(|node| usize::from(node.0[0]) - 1).collect()
}

/// The same number of blocks for each of 256 partitions.
fn even(per_partition: usize) -> Vec<Payload> {
    let mut counts = [0; 256];
    let mut blocks = Vec::new();
    for block in (0..).map(block) {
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
const STANDS_FOR: u64 = 20 << 20;

#[test]
fn a_rebalance_of_20_gib_moves_what_the_plan_said_and_no_more() {
    let blocks = even(4);
    let stored = blocks.len() as u64 * STANDS_FOR;
    assert_eq!(stored, 20 << 30);
    let parameters = Parameters {
        replication: 3,
        redundancy: Redundancy::AtLeast(1),
        bits: 8,
        primary_zone: None,
    };
    let role = |zone: &str| Role { zone: zone.to_owned(), capacity: Some(1 << 40), tags: vec![] };
    let mut roles: BTreeMap<NodeId, Role> = (0..3).map(|index| (node(index), role("a"))).collect();
    let old = solve(None, 1, roles.clone(), parameters.clone()).unwrap();
    roles.insert(node(3), role("b"));
    let new = solve(Some(&old), 2, roles, parameters).unwrap();
    let plan = explain(Some(&old), &new);

    let mut cluster = Cluster::bare(4, &old);
    cluster.put_by(&old, id(1), &blocks);
    cluster.set_layouts(&[&old, &new], 1);
    cluster.pull(&new);
    for index in 0..4 {
        assert_eq!(cluster.run(index, Job::Offload), Verdict::Done);
    }
    assert!(blocks.iter().all(|block| cluster.copies(block.hash()).len() == 3), "not yet");
    cluster.set_layouts(&[&new], 2);
    for index in 0..4 {
        while cluster.hosts[index].count(Table::Fetch) > 0 {
            assert_eq!(cluster.run(index, Job::Fetch), Verdict::Done);
        }
    }
    let scale = |bytes: u64| bytes / 8 * STANDS_FOR;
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
        let Ended { verdict, offloaded, .. } = cluster.end(index, Job::Offload);
        assert_eq!((verdict, offloaded.map(|done| done.handed_over)), (Verdict::Done, Some(2)));
    }
    cluster.pass(DELAYS.block);
    for index in 0..4 {
        assert_eq!(cluster.run(index, Job::Queue), Verdict::Done);
    }
    for block in &blocks {
        assert_eq!(cluster.copies(block.hash()), holders(&new, block.hash()));
    }
    for world in &cluster.hosts {
        world.check();
        assert_eq!(world.count(Table::BlockCount), world.blocks().len());
    }
    assert_eq!(scale(cluster.traffic.blocks.values().sum()), moved, "nothing has moved twice");
}

#[test]
fn rows_go_without_anything_being_dropped_elsewhere() {
    use crate::table::object::{Content, Data, Meta, ObjectRow};
    let old = layout(1, 2, |_| vec![0]);
    let new = layout(2, 2, |_| vec![1]);
    let bucket = crate::id::BucketId([9; 16]);
    let meta = Meta { size: 5, ..Meta::default() };
    let row = |version, content| table::encode(&ObjectRow::new(id(version), content));
    let op = |key: &[u8], value, inline: Option<&'static [u8]>| Op::Merge {
        table: Table::Object,
        key: key::object(bucket, 0, key),
        value,
        inline: inline.map(bytes::Bytes::from_static),
    };
    let data = Data { data: id(7), block_max: 8 };
    let mut cluster = Cluster::bare(2, &old);
    let position = Position::of_shard(bucket, 0);
    let ops = vec![
        op(b"inline", row(1, Content::Inline(meta.clone())), Some(b"bytes")),
        op(b"blocks", row(2, Content::Blocks(meta, data)), None),
        list_row(position, id(7), 0, &block(1)),
    ];
    (0..2).for_each(|index| cluster.hosts[index].change(ops.clone()));
    cluster.set_layouts(&[&new], 2);
    (0..2).for_each(|index| assert_eq!(cluster.run(index, Job::Offload), Verdict::Done));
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
fn former(row: Option<BlockRefRow>) -> (Cluster, VersionId) {
    let old = layout(1, 3, |_| vec![0]);
    let new = layout(2, 3, |_| vec![1]);
    let mut cluster = Cluster::bare(3, &old);
    let data = VersionId::new(Stamp::from_wall(cluster.now.wall), [1; 8]);
    cluster.put_by(&old, data, &[block(1)]);
    cluster.set_layouts(&[&new], 2);
    if let Some(row) = row {
        let (key, value) = (key::block_ref(block(1).hash(), data), table::encode(&row));
        let op = Op::Merge { table: Table::BlockRef, key, value, inline: None };
        cluster.hosts[1].change(vec![op]);
    }
    (cluster, data)
}

#[test]
fn a_reference_that_a_holder_knows_to_be_dropped_goes() {
    let (mut cluster, _) = former(Some(BlockRefRow::Dropped));
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Done);
    assert_eq!(cluster.hosts[0].count(Table::BlockRef), 0);
}

#[test]
fn a_reference_that_nobody_knows_is_handed_over_with_its_block() {
    for is_forgotten in [false, true] {
        let (mut cluster, _) = former(None);
        if is_forgotten {
            cluster.forget_layouts(0);
            cluster.set_layouts(&[&layout(9, 3, |_| vec![1])], 9);
        }
        assert_eq!(cluster.run(0, Job::Offload), Verdict::Failed, "the holder lacks the block");
        assert_eq!(cluster.run(1, Job::Fetch), Verdict::Done);
        assert!(cluster.hosts[1].is_sound(block(1).hash()));
        assert_eq!(cluster.run(0, Job::Offload), Verdict::Done);
        assert_eq!([0, 1].map(|index| cluster.hosts[index].count(Table::BlockRef)), [0, 1]);
    }
}

#[test]
fn what_comes_after_the_end_goes_too() {
    let (mut cluster, data) = former(Some(BlockRefRow::Dropped));
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Done);
    // From a request that began by the older layout.
    cluster.hosts[0].change(vec![list_row(HERE, data, 0, &block(1))]);
    for settled in [0, 2] {
        cluster.pass(Duration::from_secs(60));
        let offloaded = cluster.end(0, Job::Offload).offloaded;
        assert_eq!(offloaded, Some(Offloaded { handed_over: 2, settled }));
        assert_eq!(cluster.hosts[0].count(Table::BlockList), 0);
    }
}

#[test]
fn a_change_under_way_does_not_keep_what_no_layout_in_force_wants() {
    let (mut cluster, _) = former(Some(BlockRefRow::Dropped));
    let next = layout(3, 3, |_| vec![2]);
    cluster.set_layouts(&[&layout(2, 3, |_| vec![1]), &next], 2);
    cluster.hosts[0].change(vec![list_row(HERE, id(1), 0, &block(1))]);
    cluster.run(0, Job::Offload);
    assert_eq!(cluster.hosts[0].count(Table::BlockList), 0);
}

#[derive(Clone, Debug)]
enum Move {
    /// A job of a node runs to its end.
    Run(usize, Job),
    /// A node goes away, or comes back.
    Toggle(usize),
    /// A file of a holder is damaged, if there are other sound copies.
    Damage(usize, usize),
    /// Minutes pass.
    Pass(u64),
}

fn moves() -> impl Strategy<Value = Vec<Move>> {
    let job = prop_oneof![3 => Just(Job::Fetch), 4 => Just(Job::Offload), 2 => Just(Job::Queue), 1 => Just(Job::Orphans)];
    let one = prop_oneof![
        8 => (0_usize..5, job).prop_map(|(node, job)| Move::Run(node, job)),
        2 => (0_usize..5).prop_map(Move::Toggle),
        1 => (0_usize..5, 0_usize..12).prop_map(|(node, block)| Move::Damage(node, block)),
        2 => (1_u64..20).prop_map(Move::Pass),
    ];
    proptest::collection::vec(one, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]
    #[test]
    fn the_last_copies_are_never_given_up(from in 0_usize..5, by in 1_usize..5, moves in moves()) {
        let old = layout(1, 5, |p| vec![(p + from) % 5, (p + from + 1) % 5]);
        let new = layout(2, 5, |p| vec![(p + from + by) % 5, (p + from + by + 1) % 5]);
        let blocks: Vec<Payload> = (0..12).map(block).collect();
        let mut cluster = Cluster::bare(5, &old);
        cluster.put_by(&old, id(1), &blocks);
        cluster.set_layouts(&[&old, &new], 1);
        cluster.pull(&new);
        cluster.set_layouts(&[&new], 2);
        let mut down = BTreeSet::new();
        for next in moves {
            match next {
                Move::Run(index, job) => {
                    cluster.run(index, job);
                }
                Move::Toggle(index) => {
                    if !down.remove(&index) {
                        down.insert(index);
                    }
                    cluster.down(&down.iter().copied().collect::<Vec<_>>());
                }
                Move::Damage(index, number) => {
                    let hash = blocks[number].hash();
                    let others = cluster.copies(hash).iter().any(|copy| *copy != index);
                    // Two copies need not survive a disk failure during a move.
                    let moved = holders(&new, hash).iter().all(|index| cluster.hosts[*index].is_sound(hash));
                    if others && moved && cluster.hosts[index].file(hash).is_some() && holders(&new, hash).contains(&index) {
                        cluster.hosts[index].damage(hash);
                    }
                }
                Move::Pass(minutes) => cluster.pass(Duration::from_secs(60 * minutes)),
            }
            for block in &blocks {
                prop_assert!(!cluster.copies(block.hash()).is_empty(), "{:?} is lost", block.hash());
            }
        }
        cluster.down(&[]);
        for _ in 0..4 {
            for index in 0..5 {
                // The scrub finds the damage, and so does a node that is asked for the block.
                for job in [Job::Scrub, Job::Fetch, Job::Offload, Job::Queue] {
                    cluster.run(index, job);
                }
            }
            cluster.pass(PASS);
        }
        for block in &blocks {
            let mut expected = holders(&new, block.hash());
            expected.sort_unstable();
            prop_assert_eq!(cluster.copies(block.hash()), expected);
        }
    }
}
