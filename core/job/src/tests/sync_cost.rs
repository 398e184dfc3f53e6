//! The rows and pages that anti-entropy reads.

use std::{cell::RefCell, rc::Rc};

use mews_base::level::Level;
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
fn missed_writes_are_found_without_recent_changes() {
    let obstacles: [fn(&mut Cluster); 3] = [
        forget_changes,
        |cluster| cluster.hosts[2].view_mut().level = Level(4),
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

/// The pages of 16 payloads that a source without a cache reads for a new node.
fn count_payload_pages(objects: u64, level: Level) -> usize {
    let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0, 1])]);
    cluster.hosts[0].apply_ops(scattered_objects(objects));
    cluster.hosts[1].view_mut().level = level;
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
fn new_node_reads_each_page_of_payloads_once() {
    let pages = count_payload_pages(OBJECTS, Level::CURRENT);
    // The first 256 rows come with their payloads.
    assert!(pages <= 256 + 3000 / 16 + 1, "{pages} pages");
    assert_eq!(count_payload_pages(OBJECTS, Level(4)), 3000);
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
