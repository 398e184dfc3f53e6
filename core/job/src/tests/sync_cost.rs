//! The rows and pages that anti-entropy reads, and its round trips.

use std::{cell::RefCell, rc::Rc};

use mews_store::{COLLECTED_COUNT_KEY, Writer, digest::CompareQuery, recent::RecentChanges};

use super::{
    sync::{forget_changes, object_op},
    *,
};

const OBJECTS: u64 = 3000;

/// Objects of one position, whose versions have another order than their keys.
fn scattered_objects(count: u64) -> Vec<Op> {
    (0..count).map(|n| object_op(0, &n.to_be_bytes(), 1 + n * 1237 % count, true)).collect()
}

fn filled_cluster() -> Cluster {
    let mut cluster = three_replicas();
    cluster.hosts[0].apply_ops(scattered_objects(OBJECTS));
    for at in [1, 2] {
        cluster.hosts[at].store = cluster.hosts[0].store.clone();
    }
    cluster
}

/// The third node misses ten each of new objects, overwrites and deletions, and restarts.
fn miss_writes(cluster: &mut Cluster) {
    let write = |n: u64, live| object_op(0, &n.to_be_bytes(), 2 * OBJECTS, live);
    let ops = (0..10).flat_map(|n| {
        [write(OBJECTS + n, true), write(n * 300, true), write(n * 300 + 150, false)]
    });
    for at in [0, 1] {
        cluster.hosts[at].apply_ops(ops.clone().collect());
    }
    cluster.hosts[2].store.set_recent_changes(RecentChanges::default());
}

/// The rows that all nodes together read for a sync of one.
fn count_sync_reads(cluster: &mut Cluster, at: usize) -> u64 {
    cluster.hosts.iter_mut().for_each(|host| host.rows_read = 0);
    assert_eq!(cluster.run(at, Job::Sync), JobOutcome::Synced { version: 1 });
    cluster.hosts.iter().map(|host| host.rows_read).sum()
}

fn assert_equal_objects(cluster: &Cluster, one: usize, other: usize) {
    for table in [Table::Object, Table::Inline] {
        let rows = |at: usize| cluster.hosts[at].store.rows(table);
        assert!(rows(one).eq(rows(other)), "{table:?}");
    }
}

#[test]
fn missed_writes_are_found_without_reading_the_other_rows() {
    let mut cluster = filled_cluster();
    miss_writes(&mut cluster);
    // The first lacks nothing.
    for at in [0, 2] {
        let rows = count_sync_reads(&mut cluster, at);
        assert!(rows < 500, "{rows} rows for the sync of node {at}");
    }
    assert_equal_objects(&cluster, 0, 2);
    assert_equal_objects(&cluster, 0, 1);
}

#[test]
#[ignore = "left to .ci/run"]
fn missed_writes_are_found_without_recent_changes() {
    let obstacles: [fn(&mut Cluster); 2] = [
        forget_changes,
        // The recent changes explain only a part of the difference.
        |cluster| {
            forget_changes(cluster);
            (0..2).for_each(|at| cluster.hosts[at].apply_ops(vec![object_op(0, b"new", 1, true)]));
        },
    ];
    for obstruct in obstacles {
        let mut cluster = filled_cluster();
        miss_writes(&mut cluster);
        obstruct(&mut cluster);
        assert!(count_sync_reads(&mut cluster, 2) > OBJECTS);
        assert_equal_objects(&cluster, 0, 2);
    }
}

/// Two nodes with equal objects, except that the first has deleted every 25th.
fn miss_scattered_deletions(shards: u16, objects: u64) -> Cluster {
    let write = |n: u64, at, is_live| {
        let shard = u16::try_from(n % u64::from(shards)).unwrap();
        object_op(shard, &n.to_be_bytes(), at, is_live)
    };
    let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0, 1])]);
    cluster.hosts[0].apply_ops((0..objects).map(|n| write(n, 1, true)).collect());
    cluster.hosts[1].store = cluster.hosts[0].store.clone();
    cluster.hosts[0].apply_ops((0..objects).step_by(25).map(|n| write(n, 2, false)).collect());
    forget_changes(&mut cluster);
    cluster
}

/// The round trips in sequence that the second node needs to catch up, beyond those of a sync
/// between equal nodes.
fn count_round_trips(cluster: &mut Cluster) -> u64 {
    let [differing, equal] = [(); 2].map(|()| {
        let mut sync = cluster.begin_job(1, Job::Sync);
        let mut trips = 0;
        while !sync.is_done() {
            let calls = sync.pending_calls();
            if calls.is_empty() {
                sync.step(cluster);
            } else {
                trips += 1;
                calls.into_iter().for_each(|(id, _)| sync.deliver(cluster, id));
            }
        }
        assert_equal_objects(cluster, 0, 1);
        trips
    });
    differing - equal
}

/// Lets the second node get one page of hashes in a second.
fn slow_down_line(cluster: &mut Cluster) {
    let peer = cluster.hosts[1].view_mut().peers.get_mut(&node_id(0)).unwrap();
    peer.slow_rates.incoming = Some(32 << 10);
}

#[test]
#[ignore = "left to .ci/run"]
fn scattered_changes_take_one_round_trip_for_500_rows() {
    for (shards, objects) in [(1, 16_000), (16, 40_000)] {
        let mut cluster = miss_scattered_deletions(shards, objects);
        let trips = count_round_trips(&mut cluster);
        assert!(trips <= objects / 500, "{trips} with {shards} shards");
        assert_eq!(cluster.traffic.rows as u64, objects / 25);
        assert!(cluster.traffic.max_in_flight <= 16);
    }
}

#[test]
fn slow_line_carries_one_page_of_hashes_at_a_time() {
    let mut cluster = miss_scattered_deletions(8, 8 * 384);
    slow_down_line(&mut cluster);
    count_round_trips(&mut cluster);
    assert_eq!(cluster.traffic.max_in_flight, 1);
}

#[test]
fn single_rows_of_many_positions_share_round_trips_on_a_slow_line() {
    let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0, 1])]);
    cluster.hosts[0].apply_ops((0..48).map(|shard| object_op(shard, b"key", 1, true)).collect());
    slow_down_line(&mut cluster);
    let trips = count_round_trips(&mut cluster);
    assert!(trips <= 16, "{trips} round trips");
}

#[test]
fn range_that_grows_during_the_search_is_compared_to_its_end() {
    let write = |n: u64, at| object_op(0, &n.to_be_bytes(), at, true);
    let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0, 1])]);
    for host in &mut cluster.hosts {
        // These rows fill all pieces of one split.
        host.view_mut().config.sync.leaf_rows = 2;
        host.apply_ops((1..=128).map(|n| write(n, 1)).collect());
    }
    cluster.hosts[0].apply_ops(vec![write(128, 2)]);
    forget_changes(&mut cluster);
    let mut sync = cluster.begin_job(1, Job::Sync);
    while !sync
        .pending_calls()
        .iter()
        .any(|(_, call)| matches!(call.question, Some(CompareQuery::Ranges { .. })))
    {
        assert!(sync.step(&mut cluster));
    }
    cluster.hosts.iter_mut().for_each(|host| host.apply_ops(vec![write(0, 1)]));
    sync.run(&mut cluster);
    assert_equal_objects(&cluster, 0, 1);
}

/// The pages of 16 payloads that a source without a cache reads for a new node.
fn count_payload_pages(objects: u64) -> usize {
    let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0, 1])]);
    cluster.hosts[0].apply_ops(scattered_objects(objects));
    let source = cluster.hosts[0].store.clone();
    let versions = Rc::new(RefCell::new(Vec::new()));
    let read = Rc::clone(&versions);
    cluster.set_network(move |call| {
        let find_version = |row_key: &[u8]| {
            let value = source.get(Table::Object, row_key).unwrap().unwrap();
            table::decode::<ObjectRow>(Table::Object, &value).unwrap().version
        };
        if let Some(CompareQuery::Rows { keys, .. }) = &call.question {
            read.borrow_mut().extend(keys.iter().map(|row_key| find_version(row_key)));
        } else if let Some(CompareQuery::Payloads { versions, .. }) = &call.question {
            read.borrow_mut().extend(versions.iter().map(|(version, _)| *version));
        }
        Delivery::Answered
    });
    cluster.run(1, Job::Sync);
    assert_equal_objects(&cluster, 0, 1);
    versions.take().chunk_by(|one, next| one.stamp().0 / 16 == next.stamp().0 / 16).count()
}

#[test]
#[ignore = "left to .ci/run"]
fn new_node_reads_each_page_of_payloads_once() {
    let pages = count_payload_pages(OBJECTS);
    // The first 256 rows come with their payloads.
    assert!(pages <= 256 + 3000 / 16 + 1, "{pages} pages");
}

/// Changes the source, and the new node, while rows wait there for their payloads.
fn join_during(change: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0, 1])]);
    cluster.hosts[0].apply_ops(scattered_objects(600));
    let mut sync = cluster.begin_job(1, Job::Sync);
    while cluster.traffic.rows < 600 {
        assert!(sync.step(&mut cluster));
    }
    assert_eq!(cluster.hosts[1].count(Table::Object), 256, "no row comes before its payload");
    change(&mut cluster);
    sync.run(&mut cluster);
    cluster
}

#[test]
fn object_that_is_replaced_before_its_payload_is_fetched_arrives_in_its_new_version() {
    let cluster = join_during(|cluster| {
        let write = |n: u64, live| object_op(0, &n.to_be_bytes(), 1000, live);
        cluster.hosts[0].apply_ops(vec![write(400, true), write(500, false)]);
    });
    assert_equal_objects(&cluster, 0, 1);
}

#[test]
fn waiting_rows_are_fetched_again_after_a_tombstone_was_collected() {
    let cluster = join_during(|cluster| {
        // Its payload stays, as if a kept version shared it.
        let Op::Merge { key, .. } = &scattered_objects(600)[400] else { unreachable!() };
        cluster.hosts[0].store.delete(Table::Object, key).unwrap();
        cluster.hosts[1].store.put(Table::Meta, COLLECTED_COUNT_KEY, &1_u64.to_be_bytes()).unwrap();
    });
    assert!(
        cluster.hosts[0].store.rows(Table::Object).eq(cluster.hosts[1].store.rows(Table::Object))
    );
}
