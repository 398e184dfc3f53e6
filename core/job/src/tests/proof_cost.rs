//! The rows that proofs and repairs of references read, and the bytes that they send.

use mews_base::id::BucketId;
use mews_domain::object::block_writer::block_ref_op;
use mews_store::table::object::{BlockListRef, VersionSlot};

use super::{repair::run_repair, *};
use crate::repair::Repair;

fn object_key(name: &[u8]) -> Vec<u8> {
    key::object(BucketId([7; 16]), 0, name)
}

fn shard_position() -> Position {
    key::position_of(&object_key(b"k")).unwrap()
}

fn version_key(version: u64) -> Vec<u8> {
    key::version(&object_key(b"k"), Some(test_id(version)))
}

/// `padding` is the length of its ETag.
fn version_op(version: u64, data: u64, padding: usize) -> Op {
    let meta = Meta { size: 8, etag: "e".repeat(padding), ..Meta::default() };
    let content = Content::Blocks(meta, BlockListRef { data: test_id(data), block_max: 8 });
    let row =
        ObjectRow { slot: Some(VersionSlot::Id), ..ObjectRow::new(test_id(version), content) };
    Op::merge(version_key(version), &row)
}

fn deletion_op(version: u64) -> Op {
    Op::merge(version_key(version), &ObjectRow::new(test_id(1_000_000), Content::Deleted))
}

fn list_op(data: u64) -> Op {
    block_list_op(shard_position(), test_id(data), 0, &test_block(data))
}

/// Three nodes with the versions `1..=count` of one key, each with data of its own.
fn cluster_with_versions(count: u64, padding: usize) -> Cluster {
    let mut cluster = fully_replicated(3);
    let ops = (1..=count).flat_map(|n| [list_op(n), version_op(n, n, padding)]);
    cluster.hosts[0].apply_ops(ops.collect());
    for at in [1, 2] {
        cluster.hosts[at].store = cluster.hosts[0].store.clone();
    }
    cluster
}

#[derive(Debug)]
struct Cost {
    rows: u64,
    bytes: u64,
}

fn measure_cost(cluster: &mut Cluster, work: impl FnOnce(&mut Cluster)) -> Cost {
    cluster.traffic = Traffic::default();
    cluster.hosts.iter_mut().for_each(|host| host.rows_read = 0);
    work(cluster);
    let rows = cluster.hosts.iter().map(|host| host.rows_read).sum();
    Cost { rows, bytes: cluster.traffic.bytes }
}

fn run_queue(cluster: &mut Cluster) {
    cluster.elapse(2 * DELAYS.block);
    assert_eq!(cluster.run(0, Job::Queue), JobOutcome::Done);
}

fn is_dropped(cluster: &Cluster, data: u64) -> bool {
    let row_key = key::intent(shard_position(), test_id(data));
    let value = cluster.hosts[0].store.get(Table::Intent, &row_key).unwrap();
    table::decode_optional(Table::Intent, value).unwrap() == Some(IntentRow::Dropped)
}

fn assert_flat_traffic(measure: impl Fn(u64) -> Cost) {
    let [few, many] = [120, 1200].map(measure);
    assert!(many.bytes < 2 * few.bytes, "{few:?}, then {many:?}");
}

#[test]
fn freeing_a_version_sends_no_other_versions() {
    assert_flat_traffic(|count| {
        let mut cluster = cluster_with_versions(count, 32);
        cluster.apply_on_replicas(vec![deletion_op(1)]);
        let cost = measure_cost(&mut cluster, run_queue);
        assert!(is_dropped(&cluster, 1));
        cost
    });
}

#[test]
fn queued_drops_of_one_key_share_a_scan() {
    let mut cluster = cluster_with_versions(301, 32);
    // The newest version shares the data of a deleted one.
    cluster.apply_on_replicas(vec![version_op(302, 7, 32)]);
    cluster.apply_on_replicas((1..=300).map(deletion_op).collect());
    run_queue(&mut cluster);
    assert_eq!(Vec::from_iter((1..=301).filter(|n| !is_dropped(&cluster, *n))), [7, 301]);
    let scans = cluster.hosts[1].trace.iter().filter(|line| *line == "Read filter object");
    assert_eq!(scans.count(), 1);
}

#[test]
fn shared_data_is_found_on_a_later_page_of_another_replica() {
    let mut cluster = cluster_with_versions(300, 8000);
    for at in [1, 2] {
        cluster.hosts[at].apply_ops(vec![version_op(0, 299, 32)]);
    }
    cluster.apply_on_replicas(vec![deletion_op(298), deletion_op(299)]);
    run_queue(&mut cluster);
    assert!(is_dropped(&cluster, 298) && !is_dropped(&cluster, 299));
}

#[test]
fn a_replica_that_missed_a_deletion_keeps_no_shared_data() {
    let mut cluster = cluster_with_versions(1, 32);
    cluster.apply_on_replicas(vec![version_op(2, 1, 32), deletion_op(1)]);
    for at in [1, 2] {
        cluster.hosts[at].apply_ops(vec![deletion_op(2)]);
    }
    run_queue(&mut cluster);
    assert!(is_dropped(&cluster, 1));
}

#[test]
fn the_search_for_the_newest_version_sends_few_tombstones() {
    assert_flat_traffic(|count| {
        let mut cluster = cluster_with_versions(1, 32);
        cluster.apply_on_replicas((3..count).map(deletion_op).collect());
        for at in [1, 2] {
            cluster.hosts[at].apply_ops(vec![version_op(2, 2, 32)]);
        }
        measure_cost(&mut cluster, |cluster| {
            let newest = cluster.run_flow(0, |cx| async move {
                mews_domain::version::newest_version(&cx, shard_position(), &object_key(b"k")).await
            });
            assert_eq!(newest.unwrap().unwrap().version, test_id(2));
        })
    });
}

#[test]
fn freeing_a_replaced_part_sends_no_manifest() {
    assert_flat_traffic(|count| {
        let mut cluster = cluster_with_versions(0, 0);
        let position = shard_position();
        let upload = test_id(5000);
        let part = |n| ManifestPart { number: 1, offset: n, part: one_byte_part(test_id(n)) };
        let page = ManifestRow { parts: (2..count).map(part).collect(), completion: None };
        let mut ops = vec![Op::merge(key::manifest(position, upload, 0), &page)];
        for data in [1, 2] {
            let job = QueueItem::DropPart { position, upload, data: test_id(data), since: None };
            ops.extend([list_op(data), Op::Enqueue { due: Timestamp(0), job }]);
        }
        cluster.apply_on_replicas(ops);
        let cost = measure_cost(&mut cluster, run_queue);
        assert!(is_dropped(&cluster, 1) && !is_dropped(&cluster, 2));
        cost
    });
}

#[test]
#[ignore = "left to .ci/run"]
fn the_search_for_one_orphan_is_linear_and_fetches_no_index() {
    let [few, many] = [1300, 13_000].map(|count| {
        let mut cluster = cluster_with_versions(count, 32);
        cluster.apply_on_replicas(vec![list_op(0)]);
        // The first run begins the periodic repairs.
        super::repair::finish_repairs(&mut cluster, 0);
        let cost = measure_cost(&mut cluster, |cluster| run_repair(cluster, 0, Repair::Versions));
        run_queue(&mut cluster);
        assert!(is_dropped(&cluster, 0));
        assert_eq!(cluster.hosts[0].count(Table::Intent), 1);
        cost
    });
    assert!(many.rows <= 10 * few.rows && many.bytes < 2 * few.bytes, "{few:?}, then {many:?}");
}

#[test]
fn references_on_other_nodes_are_checked_by_the_page() {
    const BLOCKS: u64 = 500;
    let layout = build_layout(1, 5, |partition| (0..3).map(|n| (partition + n) % 5).collect());
    let mut cluster = Cluster::without_rows(5, &layout);
    for (at, host) in cluster.hosts.iter_mut().enumerate() {
        for n in 0..BLOCKS {
            let block = test_block(n).hash();
            if host.view.ring.holds(node_id(at), shard_position()) {
                host.apply_ops(vec![list_op(n)]);
            }
            // Five references are lost.
            if n >= 5 && host.view.ring.holds(node_id(at), Position::of_block(block)) {
                host.apply_ops(vec![block_ref_op(shard_position(), test_id(n), block)]);
            }
        }
    }
    for (repair, bytes_per_block) in [(Repair::References, 50), (Repair::BlockRefs, 300)] {
        let cost = measure_cost(&mut cluster, |cluster| {
            (0..5).for_each(|at| run_repair(cluster, at, repair));
        });
        let references: usize = cluster.hosts.iter().map(|host| host.count(Table::BlockRef)).sum();
        assert_eq!(references as u64, 3 * BLOCKS);
        assert!(cost.bytes < bytes_per_block * BLOCKS, "{repair:?}: {cost:?}");
    }
}
