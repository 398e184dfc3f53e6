//! Anti-entropy makes replicas equal, at a cost proportional to their difference.

use std::assert_matches;

use mews_base::id::BucketId;
use mews_cluster::{
    node::status::NodeStatus,
    placement::layout::{Layout, Role},
    rpc::RPC_TIMEOUT,
    testing::create_single_node,
    view::{Consistency, SyncLimits},
};
use mews_golden::search;
use mews_store::{
    Stored,
    digest::CompareQuery,
    read::read_synced_layout,
    recent::RecentChanges,
    table::{
        access::{AliasRow, Lww},
        block::BlockListRow,
        merge::Row,
        object::{Content, Meta, ObjectRow},
        upload::{ManifestRow, PartRow, UploadRow},
    },
};
use proptest::prelude::*;

use super::*;

fn merge_op<R: Row>(key: Vec<u8>, row: &R) -> Op {
    Op::Merge { table: R::TABLE, key, value: table::encode(row), inline: None }
}

fn bucket_id(number: u8) -> BucketId {
    BucketId([number; 16])
}

/// A small object, or its deletion.
pub(super) fn object_op(shard: u16, name: &[u8], at: u64, live: bool) -> Op {
    let meta = Meta { size: 3, ..Meta::default() };
    let content = if live { Content::Inline(meta) } else { Content::Deleted };
    let key = key::object(bucket_id(1), shard, name);
    let random = blake3::hash(&key).as_bytes()[..8].try_into().unwrap();
    let version = VersionId::new(Stamp(at), random);
    let value = table::encode(&ObjectRow::new(version, content));
    Op::Merge { table: Table::Object, key, value, inline: live.then(|| "abc".into()) }
}

/// As after a restart of all nodes: only the full comparison finds the differences.
pub(super) fn forget_changes(cluster: &mut Cluster) {
    for host in &mut cluster.hosts {
        host.store.set_recent_changes(RecentChanges::default());
    }
}

fn part_row(data: u64) -> PartRow {
    one_byte_part(test_id(data))
}

fn any_op() -> impl Strategy<Value = Op> {
    let writing = |boot| IntentRow::writing(boot, node_id(0), None);
    let position = prop_oneof![Just(POSITION), Just(Position(0)), Just(Position(0xffff))];
    let intent = prop_oneof![Just(writing(1)), Just(IntentRow::Abandoned), Just(IntentRow::Done)];
    let reference = prop_oneof![
        Just(BlockRefRow::Live { owner: None }),
        Just(BlockRefRow::Live { owner: Some(POSITION) }),
        Just(BlockRefRow::Dropped),
    ];
    let upload = prop_oneof![
        Just(UploadRow::Open(Default::default())),
        Just(UploadRow::Closed { etag: None }),
    ];
    prop_oneof![
        // Two versions of a key are two different rows; one version is one row.
        8 => (0..3_u16, 0..40_u8, 0..4_u64)
            .prop_map(|(shard, name, at)| object_op(shard, &[name], at, at % 3 != 2)),
        1 => (position.clone(), 0..3_u64, intent)
            .prop_map(|(position, data, row)| intent_op(position, test_id(data), row)),
        1 => (0..3_u8, 0..3_u64, reference)
            .prop_map(|(hash, data, row)| merge_op(key::block_ref(Hash([hash; 32]), test_id(data)), &row)),
        1 => (position.clone(), 10..12_u64, 0..3_u64).prop_map(|(position, data, offset)| {
            let row = BlockListRow { block: Hash([7; 32]), len: 1 };
            merge_op(key::block_list(position, test_id(data), offset), &row)
        }),
        1 => (0..3_u64, upload)
            .prop_map(|(upload, row)| merge_op(key::upload(bucket_id(1), 0, b"k", test_id(upload)), &row)),
        1 => (position.clone(), 20..22_u64, 0..3_u64)
            .prop_map(|(position, upload, data)| merge_op(key::part(position, test_id(upload), 1), &part_row(data))),
        1 => (position, 0..2_u16).prop_map(|(position, page)| {
            merge_op(key::manifest(position, test_id(30), page), &ManifestRow { parts: vec![], completion: None })
        }),
    ]
}

proptest! {
    // Each case is six runs over three stores.
    #![proptest_config(ProptestConfig::with_cases(search::size(4, 32)))]

    #[test]
    #[ignore = "left to .ci/run"]
    fn sync_makes_random_replicas_equal(
        ops in proptest::collection::vec((any_op(), 1..8_u8), 1..200),
        has_small_limits: bool,
    ) {
        let mut cluster = three_replicas();
        for host in cluster.hosts.iter_mut().filter(|_| has_small_limits) {
            host.view_mut().config.sync = SyncLimits { leaf_rows: 2, page_rows: 4, waiting_bytes: 1000 };
            host.store.set_recent_changes(RecentChanges::with_limit(4000));
        }
        for (op, nodes) in ops {
            for at in (0..3).filter(|at| nodes & (1 << at) != 0) {
                cluster.hosts[at].apply_ops(vec![op.clone()]);
            }
        }
        cluster.sync_all();
        prop_assert_eq!(cluster.replicated_rows(0), cluster.replicated_rows(1));
        prop_assert_eq!(cluster.replicated_rows(1), cluster.replicated_rows(2));
        let rows = cluster.traffic.rows;
        let hashes = cluster.traffic.hashes;
        cluster.sync_all();
        prop_assert_eq!((rows, hashes), (cluster.traffic.rows, cluster.traffic.hashes), "equals compare by fingerprints");
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn sync_transfers_only_differing_rows() {
    let mut cluster = three_replicas();
    let ops: Vec<Op> = (0..6000_u64).map(|n| object_op(0, &n.to_be_bytes(), 1, true)).collect();
    for host in &mut cluster.hosts[..3] {
        host.apply_ops(ops.clone());
    }
    cluster.sync_all();
    assert_eq!((cluster.traffic.rows, cluster.traffic.hashes), (0, 0));
    let asked = cluster.traffic.comparisons;
    // 6 to ask about full copies, 6 times 4 about partitions in pages.
    assert!(asked <= 6 * (1 + 4 * 2), "{asked} questions among equals");

    for n in [17_u64, 3000, 5999] {
        for at in [1, 2] {
            cluster.hosts[at].apply_ops(vec![object_op(0, &n.to_be_bytes(), 2, n != 3000)]);
        }
    }
    forget_changes(&mut cluster);
    assert_eq!(cluster.run(0, Job::Sync), JobOutcome::Synced { version: 1 });
    assert_eq!(cluster.traffic.rows, 3, "only what differs travels");
    assert!(cluster.traffic.hashes <= 3 * 64, "{} hashes", cluster.traffic.hashes);
    assert!(
        cluster.traffic.comparisons - asked <= 40,
        "{} questions",
        cluster.traffic.comparisons - asked
    );
    assert_eq!(cluster.replicated_rows(0), cluster.replicated_rows(1));
}

#[test]
fn sync_pulls_many_rows_in_pages() {
    let mut cluster = three_replicas();
    let ops: Vec<Op> = (0..3000_u64).map(|n| object_op(0, &n.to_be_bytes(), 1, true)).collect();
    cluster.hosts[1].apply_ops(ops);
    cluster.run(0, Job::Sync);
    assert_eq!(cluster.replicated_rows(0), cluster.replicated_rows(1));
    assert_eq!(cluster.traffic.rows, 3000);
}

/// Three nodes that hash 2,000 rows within the time of a question, and a position of 5,000. Two
/// nodes have 20 rows that the third lacks.
fn large_slow_cluster() -> Cluster {
    let mut cluster = three_replicas();
    let objects = |rest: fn(u64) -> bool| -> Vec<Op> {
        let some = (0..5000_u64).filter(|n| rest(n % 250));
        some.map(|n| object_op(0, &n.to_be_bytes(), 1, true)).collect()
    };
    for host in &mut cluster.hosts[..3] {
        host.apply_ops(objects(|rest| rest != 0));
    }
    for at in [0, 1] {
        cluster.hosts[at].apply_ops(objects(|rest| rest == 0));
    }
    forget_changes(&mut cluster);
    hash_slowly(&mut cluster, RPC_TIMEOUT / 2000);
    cluster
}

/// The first two nodes, which have the same rows, take this time to hash one for the third.
fn hash_slowly(cluster: &mut Cluster, each: Duration) {
    let store = cluster.hosts[0].store.clone();
    cluster.set_network(move |call| {
        let Some(CompareQuery::Ranges { table, ranges, rows }) = &call.question else {
            return Delivery::Answered;
        };
        let within = |key: &[u8]| {
            ranges.iter().any(|(from, until)| {
                key >= &from[..] && until.as_ref().is_none_or(|until| key < &until[..])
            })
        };
        let there = store.rows(*table).filter(|(key, _)| within(key)).count() as u64;
        let takes = each * u32::try_from(there.min(rows.unwrap_or(u64::MAX))).unwrap();
        if takes < RPC_TIMEOUT { Delivery::Slow(takes) } else { Delivery::Lost }
    });
}

#[test]
#[ignore = "left to .ci/run"]
fn large_position_syncs_within_rpc_timeout() {
    for recovering in [false, true] {
        let mut cluster = large_slow_cluster();
        if recovering {
            cluster.hosts[2].view_mut().recovering = true;
        }
        let verdicts = [(); 3].map(|()| cluster.run(2, Job::Sync));
        assert_eq!(
            cluster.replicated_rows(2),
            cluster.replicated_rows(0),
            "recovering {recovering}"
        );
        assert_eq!(verdicts[2], JobOutcome::Synced { version: 1 }, "recovering {recovering}");
        assert_eq!(cluster.traffic.rows, 20, "only what differs travels");
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn sync_that_skips_slow_peer_is_incomplete() {
    let mut cluster = large_slow_cluster();
    hash_slowly(&mut cluster, Duration::from_secs(1));
    assert_eq!(cluster.run(2, Job::Sync), JobOutcome::SyncedByQuorum { version: 1 });
    cluster.down.extend([0, 1]);
    assert_eq!(cluster.run(2, Job::Sync), JobOutcome::Synced { version: 1 }, "until they are back");
}

#[test]
fn sync_is_repeated_if_a_connection_breaks_while_its_peer_stays_up() {
    let outcomes = [
        (true, JobOutcome::SyncedByQuorum { version: 1 }),
        (false, JobOutcome::Synced { version: 1 }),
    ];
    for (up, outcome) in outcomes {
        let mut cluster = three_replicas();
        cluster.set_network(|call| match call.to {
            0 => Delivery::Unreachable,
            _ => Delivery::Answered,
        });
        let mut status = create_single_node(cluster.now).status(cluster.now);
        status.nodes = vec![NodeStatus { id: node_id(0), up, ..NodeStatus::default() }];
        cluster.hosts[2].status = Some(status);
        assert_eq!(cluster.run(2, Job::Sync), outcome);
    }
}

#[test]
fn damaged_row_does_not_block_sync_of_others() {
    let mut cluster = three_replicas();
    (0..3).for_each(|at| cluster.hosts[at].apply_ops(vec![object_op(0, b"damaged", 1, true)]));
    let store = &mut cluster.hosts[0].store;
    let damaged = key::object(bucket_id(1), 0, b"damaged");
    mews_store::Writer::put(store, Table::Object, &damaged, b"").unwrap();
    cluster.hosts[0].apply_ops(vec![object_op(0, b"here", 1, true)]);
    cluster.hosts[1].apply_ops(vec![object_op(0, b"there", 1, true)]);
    cluster.sync_all();
    cluster.sync_all();
    cluster.assert_rows(Table::Object, 3);
    // It may have been newer than what one other node has: a read quorum replaces it.
    let stored = cluster.hosts[0].store.get(Table::Object, &damaged).unwrap();
    assert_eq!(stored, Some(Stored::Damaged));
}

#[test]
fn gateway_syncs_full_copy_tables_but_no_partitions() {
    let mut first = layout_held_by(1, &[0, 1, 2]);
    let gateway = Role { zone: "z".to_owned(), capacity: None, tags: Vec::new() };
    first.roles.insert(node_id(3), gateway);
    let mut cluster = cluster_with_layouts(&[first]);
    let alias = |bucket| AliasRow { bucket: Lww { at: Stamp(bucket), value: None } };
    cluster.hosts[1].apply_ops(vec![merge_op(b"photos".to_vec(), &alias(1))]);
    cluster.hosts[2].apply_ops(vec![merge_op(b"photos".to_vec(), &alias(2))]);
    cluster.hosts[1].apply_ops(vec![object_op(0, b"key", 1, true)]);
    cluster.run(3, Job::Sync);
    let stored = cluster.hosts[3].store.get(Table::Alias, b"photos").unwrap();
    assert_eq!(stored, Some(Stored::Sound(table::encode(&alias(2)))));
    assert_eq!(cluster.hosts[3].count(Table::Object), 0, "a gateway holds no partition");
}

/// A write that reached two of three, one of which is lost.
fn cluster_with_wiped_node(layouts: &[Layout]) -> Cluster {
    let mut cluster = cluster_with_layouts(layouts);
    cluster.hosts[0].apply_ops(vec![object_op(0, b"key", 1, true)]);
    cluster.hosts[1].apply_ops(vec![object_op(0, b"key", 1, true)]);
    cluster.hosts[0].store = MapStore::default();
    cluster.hosts[0].view_mut().recovering = true;
    cluster
}

#[test]
fn wiped_node_must_sync_from_all_other_replicas() {
    let mut cluster = cluster_with_wiped_node(&[layout_held_by(1, &[0, 1, 2])]);
    cluster.down.insert(1);
    assert_eq!(cluster.run(0, Job::Sync), JobOutcome::Failed, "the third does not know enough");
    assert_eq!(read_synced_layout(&cluster.hosts[0].store), Ok(0));
    cluster.down.clear();
    assert_eq!(cluster.run(0, Job::Sync), JobOutcome::Synced { version: 1 });
    assert_eq!(cluster.replicated_rows(0), cluster.replicated_rows(1));
    assert_eq!(read_synced_layout(&cluster.hosts[0].store), Ok(1));
}

#[test]
fn two_wiped_nodes_recover_without_deadlock() {
    let mut cluster = cluster_with_wiped_node(&[layout_held_by(1, &[0, 1, 2])]);
    cluster.hosts[2].store = MapStore::default();
    cluster.hosts[2].view_mut().recovering = true;
    cluster.sync_all();
    assert_eq!(cluster.replicated_rows(0), cluster.replicated_rows(2));
    assert_eq!(cluster.hosts[2].count(Table::Object), 1);
}

#[test]
fn recovering_node_does_not_count_towards_sync_quorum() {
    let mut cluster =
        cluster_with_wiped_node(&[layout_held_by(1, &[0, 1, 2]), layout_held_by(2, &[2, 3, 4])]);
    // The node with the row is down. Of the other former holders, one has missed the write and one
    // is wiped.
    cluster.down.insert(1);
    assert_eq!(cluster.run(3, Job::Sync), JobOutcome::Failed);
    cluster.down.clear();
    assert_eq!(cluster.run(3, Job::Sync), JobOutcome::Synced { version: 2 });
    assert_eq!(cluster.hosts[3].count(Table::Object), 1);
}

#[test]
fn new_holder_syncs_from_read_quorum_of_former_holders() {
    let mut cluster =
        cluster_with_layouts(&[layout_held_by(1, &[0, 1, 2]), layout_held_by(2, &[2, 3, 4])]);
    cluster.hosts[0].apply_ops(vec![object_op(0, b"key", 1, true)]);
    cluster.hosts[1].apply_ops(vec![object_op(0, b"key", 1, true)]);
    cluster.down.extend([0, 1, 4]);
    assert_eq!(cluster.run(3, Job::Sync), JobOutcome::Failed);
    assert_eq!(cluster.hosts[3].count(Table::Object), 0);
    cluster.down.remove(&1);
    assert_eq!(cluster.run(3, Job::Sync), JobOutcome::Synced { version: 2 });
    assert_eq!(cluster.hosts[3].count(Table::Object), 1);
    // A node in both layouts counts itself towards the quorum.
    assert_eq!(cluster.run(2, Job::Sync), JobOutcome::Synced { version: 2 });
    assert_eq!(cluster.hosts[2].count(Table::Object), 1);
}

#[test]
fn degraded_mode_still_needs_full_quorum_to_sync() {
    let layouts = [layout_held_by(1, &[0, 1, 2]), layout_held_by(2, &[0, 3, 4])];
    let mut cluster = cluster_with_layouts(&layouts);
    cluster.mode = Consistency::Degraded;
    cluster.activate_layouts(&layouts);
    cluster.hosts[1].apply_ops(vec![object_op(0, b"key", 1, true)]);
    cluster.hosts[2].apply_ops(vec![object_op(0, b"key", 1, true)]);
    cluster.down.extend([1, 2]);
    for at in [0, 3, 4] {
        assert_eq!(cluster.run(at, Job::Sync), JobOutcome::Failed, "node {at} knows nothing of it");
    }
    cluster.hosts[0].view_mut().recovering = true;
    assert_eq!(cluster.run(0, Job::Sync), JobOutcome::Failed);
    cluster.down.remove(&1);
    cluster.set_recovering(&[]);
    for at in [0, 3, 4] {
        assert_eq!(cluster.run(at, Job::Sync), JobOutcome::Synced { version: 2 });
        assert_eq!(cluster.hosts[at].count(Table::Object), 1);
    }
}

#[test]
fn undecodable_row_does_not_block_sync_of_others() {
    let mut cluster = three_replicas();
    cluster.hosts[1].apply_ops(vec![object_op(0, b"a", 1, true), object_op(0, b"c", 1, true)]);
    let store = &mut cluster.hosts[1].store;
    let damaged = key::object(bucket_id(1), 0, b"b");
    mews_store::Writer::put(store, Table::Upload, &damaged, b"\x09odd").unwrap();
    let fingerprint =
        mews_store::digest::fingerprint_key(Table::Upload, Position::of_shard(bucket_id(1), 0));
    let one = mews_store::digest::Fingerprint { rows: 1, ..Default::default() };
    let value = table::encode(&one);
    mews_store::Writer::put(store, Table::Fingerprint, &fingerprint, &value).unwrap();
    cluster.run(0, Job::Sync);
    assert_eq!(cluster.hosts[0].count(Table::Object), 2);
    assert_eq!(cluster.hosts[0].count(Table::Upload), 0);
}

/// Each position takes several round trips. Sequential pulls would delay a layout change by
/// minutes.
#[test]
fn small_positions_are_synced_concurrently() {
    let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0, 1])]);
    for number in 0..100_u8 {
        let key = key::object(BucketId([number; 16]), 0, b"key");
        let row = ObjectRow::new(test_id(2), Content::Deleted);
        let value = table::encode(&row);
        cluster.hosts[0].apply_ops(vec![Op::Merge {
            table: Table::Object,
            key,
            value,
            inline: None,
        }]);
    }
    assert_matches!(cluster.run(1, Job::Sync), JobOutcome::Synced { .. });
    assert_eq!(cluster.hosts[1].count(Table::Object), 100);
    assert_eq!(cluster.traffic.max_in_flight, 16);
}

#[test]
fn an_upload_that_is_completed_during_a_sync_comes_with_its_manifest() {
    let mut cluster = three_replicas();
    cluster.hosts[1].apply_ops(vec![object_op(0, b"key", 1, true)]);
    let mut sync = cluster.begin_job(0, Job::Sync);
    while cluster.traffic.hashes == 0 {
        assert!(sync.step(&mut cluster));
    }
    cluster.hosts[1].apply_ops(completion_ops(
        key::object(bucket_id(1), 0, b"key"),
        test_id(5),
        test_id(6),
    ));
    sync.run(&mut cluster);
    assert_eq!([Table::Object, Table::Manifest].map(|table| cluster.hosts[0].count(table)), [1, 1]);
}
