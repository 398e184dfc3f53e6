//! The repair of tables replaces damaged rows, and reports those that it cannot replace.

use std::assert_matches;

use mews_base::id::BucketId;
use mews_store::{
    DAMAGED_COUNT_KEY, NEW_DAMAGE_KEY, RECOUNT_DUE_KEY, Writer as _, map::DAMAGED_PAYLOAD,
};

use super::{
    repair::{bucket_rows, finish_repairs, run_repair},
    *,
};
use crate::{
    block::inspect::read_resync_progress,
    repair::{Repair, launch, list_running, list_verified_tables},
};

/// Runs the repair of tables on the first node, one pass at a time, until it has verified all rows.
fn verify_all_rows(cluster: &mut Cluster) {
    for pass in 1..=list_verified_tables().count() {
        run_until_pass(cluster, pass);
    }
}

/// Runs the repair in ever longer pieces, until one of them reaches `pass`.
fn run_until_pass(cluster: &mut Cluster, pass: usize) {
    for effects in 1.. {
        let repairs = cluster.run_flow(0, |cx| async move { list_running(&cx).await });
        let tables = repairs.unwrap().into_iter().find(|(repair, _)| *repair == Repair::Tables);
        if tables.is_some_and(|(_, row)| usize::from(row.pass) >= pass) {
            return;
        }
        let is_interrupted = cluster.hosts[0].interrupt_job(Job::Repair, effects);
        assert!(is_interrupted, "the repair has ended");
    }
}

fn read_damage_count(cluster: &mut Cluster) -> Option<u64> {
    let count = |cx| async move { crate::facts::damage::read_damage_count(&cx).await };
    cluster.run_flow(0, count).unwrap()
}

/// An inline object of three bytes.
fn inline_object_op(bucket: BucketId) -> Op {
    let meta = Meta { size: 3, ..Meta::default() };
    let value = table::encode(&ObjectRow::new(test_id(9), Content::Inline(meta)));
    let key = key::object(bucket, 0, b"small");
    Op::Merge { table: Table::Object, key, value, inline: Some("abc".into()) }
}

/// Damages every row of a table.
pub(super) fn damage_table(host: &mut Host, table: Table) {
    let keys: Vec<Vec<u8>> = host.store.rows(table).map(|(key, _)| key.to_vec()).collect();
    assert!(!keys.is_empty(), "{table:?}");
    keys.iter().for_each(|key| host.store.put(table, key, b"").unwrap());
}

const REPLICATED_TABLES: [Table; 5] =
    [Table::Bucket, Table::Object, Table::Inline, Table::BlockList, Table::BlockRef];

pub(super) fn cluster_with_rows(replicas: usize) -> (Cluster, BucketId) {
    let mut cluster = fully_replicated(replicas);
    let bucket = BucketId([5; 16]);
    let blocks = [test_block(1), test_block(2)];
    for host in &mut cluster.hosts {
        host.put_data(POSITION, test_id(1), &blocks);
        host.apply_ops(bucket_rows(bucket));
        host.apply_ops(vec![inline_object_op(bucket)]);
    }
    (cluster, bucket)
}

#[test]
fn damaged_rows_are_replaced_by_those_of_other_replicas() {
    assert_damage_is_repaired(false);
}

#[test]
fn repair_leaves_no_damaged_entry_in_the_queue() {
    let (mut cluster, _) = cluster_with_rows(1);
    let host = &mut cluster.hosts[0];
    let job = table::queue::QueueItem::Reap { block: test_block(3).hash() };
    host.apply_ops(vec![Op::Enqueue { due: host.now.wall.after(PAST_ALL_DELAYS), job }]);
    damage_table(host, Table::Queue);
    run_repair(&mut cluster, 0, Repair::Tables);
    finish_repairs(&mut cluster, 0);
    assert_eq!(cluster.hosts[0].count(Table::Queue), 0);
    assert_eq!(read_damage_count(&mut cluster), None);
}

#[test]
fn repair_removes_a_damaged_payload_only_if_no_object_has_it() {
    for (version, reported) in [(test_id(8), None), (test_id(9), Some(1))] {
        let (mut cluster, bucket) = cluster_with_rows(1);
        let payload_key = key::inline(Position::of_shard(bucket, 0), version);
        cluster.hosts[0].store.put(Table::Inline, &payload_key, DAMAGED_PAYLOAD).unwrap();
        run_repair(&mut cluster, 0, Repair::Tables);
        finish_repairs(&mut cluster, 0);
        assert_eq!(cluster.hosts[0].count(Table::Inline), 1, "that of the object");
        assert_eq!(read_damage_count(&mut cluster), reported);
    }
}

/// The others have answered before the node learns that its own row is damaged.
#[test]
fn damaged_rows_on_a_slow_disk_are_replaced() {
    assert_damage_is_repaired(true);
}

fn assert_damage_is_repaired(slow_disks: bool) {
    let (mut cluster, _) = cluster_with_rows(3);
    cluster.slow_disks = slow_disks;
    let right = cluster.hosts[0].store.clone();
    let counted = [Table::BlockCount, Table::Counter, Table::Fingerprint];
    let all = || REPLICATED_TABLES.into_iter().chain(counted);
    all().for_each(|table| damage_table(&mut cluster.hosts[0], table));
    run_repair(&mut cluster, 0, Repair::Tables);
    // The repair of tables has launched the repair of counters.
    finish_repairs(&mut cluster, 0);
    for table in all() {
        let rows = |store: &MapStore| -> Vec<(Vec<u8>, Vec<u8>)> {
            store.rows(table).map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
        };
        assert_eq!(rows(&cluster.hosts[0].store), rows(&right), "{table:?}");
    }
    cluster.hosts[0].assert_blocks_sound();
}

#[test]
fn damaged_rows_of_dropped_data_are_removed() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(super::tombstones::data_ops(5));
    damage_table(&mut cluster.hosts[0], Table::BlockList);
    let position = super::tombstones::shard_position();
    cluster.apply_on_replicas(vec![intent_op(position, test_id(5), IntentRow::Dropped)]);
    for at in [1, 2] {
        cluster.run(at, Job::Queue);
        assert_eq!(cluster.hosts[at].count(Table::BlockList), 0);
    }
    run_repair(&mut cluster, 0, Repair::Tables);
    assert_eq!(cluster.hosts[0].count(Table::BlockList), 0);
}

#[test]
fn a_read_repairs_the_damaged_row_that_it_meets() {
    let (mut cluster, bucket) = cluster_with_rows(3);
    let mut right = cluster.hosts[0].store.clone();
    // The read also records the damage, which launches the repair of tables.
    for key in [DAMAGED_COUNT_KEY, NEW_DAMAGE_KEY] {
        right.put(Table::Meta, key, &table::encode(&0_u64)).unwrap();
    }
    right.put(Table::Meta, RECOUNT_DUE_KEY, &table::encode(&())).unwrap();
    for damaged in [Table::Object, Table::Inline] {
        damage_table(&mut cluster.hosts[0], damaged);
        for name in [&b"small"[..], b"key"] {
            let key = key::object(bucket, 0, name);
            let found = cluster.run_flow(0, move |cx| async move {
                let position = Position::of_shard(bucket, 0);
                mews_cluster::quorum::read(&cx, position, Read::Object { key, payload: true }).await
            });
            let Ok(mews_store::Answer::Object(Some(found))) = found else { panic!("{found:?}") };
            assert_eq!(found.inline.is_some(), name == b"small");
        }
        assert_eq!(cluster.hosts[0].store, right, "{damaged:?}");
    }
}

#[test]
fn rows_that_are_read_together_need_a_sound_quorum_only_each() {
    let mut cluster = fully_replicated(3);
    let buckets = [BucketId([5; 16]), BucketId([6; 16])];
    for host in &mut cluster.hosts {
        host.apply_ops(buckets.into_iter().flat_map(bucket_rows).collect());
    }
    let read = |cluster: &mut Cluster| {
        let keys = buckets.map(|bucket| (Table::Bucket, bucket.0.to_vec())).to_vec();
        cluster.run_flow(0, move |cx| async move { quorum::get_local(&cx, keys).await })
    };
    let right = read(&mut cluster).unwrap();
    assert!(right.iter().all(Option::is_some));
    for (host, bucket) in cluster.hosts.iter_mut().zip(buckets) {
        host.store.put(Table::Bucket, &bucket.0, b"").unwrap();
    }
    assert_eq!(read(&mut cluster).unwrap(), right);
    for host in &mut cluster.hosts[..2] {
        host.store.put(Table::Bucket, &buckets[0].0, b"").unwrap();
    }
    assert!(read(&mut cluster).is_err(), "one sound copy is no quorum");
}

#[test]
fn without_replicas_a_damaged_object_is_an_error_until_it_is_written_again() {
    let (mut cluster, bucket) = cluster_with_rows(1);
    let key = key::object(bucket, 0, b"small");
    let plan = Read::Object { key, payload: true };
    for damaged in [Table::Object, Table::Inline] {
        damage_table(&mut cluster.hosts[0], damaged);
        run_repair(&mut cluster, 0, Repair::Tables);
        assert_matches!(
            answer_read(&plan, &cluster.hosts[0].store),
            Err(StoreError::Damaged { .. })
        );
        cluster.hosts[0].apply_ops(vec![inline_object_op(bucket)]);
        assert!(answer_read(&plan, &cluster.hosts[0].store).is_ok(), "{damaged:?}");
    }
}

#[test]
fn damaged_rows_are_reported_from_first_read_until_rewritten() {
    let (mut cluster, bucket) = cluster_with_rows(1);
    damage_table(&mut cluster.hosts[0], Table::Object);
    finish_repairs(&mut cluster, 0);
    assert_eq!(count_reported_rows(&mut cluster), 0, "nobody has met one");
    let key = key::object(bucket, 0, b"small");
    let found = cluster.run_flow(0, move |cx| async move {
        let position = Position::of_shard(bucket, 0);
        mews_cluster::quorum::read(&cx, position, Read::Object { key, payload: true }).await
    });
    assert!(found.is_err());
    verify_all_rows(&mut cluster);
    assert_eq!(count_reported_rows(&mut cluster), 2);
    finish_repairs(&mut cluster, 0);
    assert_eq!(count_reported_rows(&mut cluster), 2);
    // A damaged row may refer to data that looks orphaned.
    run_repair(&mut cluster, 0, Repair::Versions);
    let waits = |cluster: &mut Cluster| {
        let repairs = cluster.run_flow(0, |cx| async move { list_running(&cx).await });
        repairs.unwrap().iter().any(|(repair, _)| *repair == Repair::Versions)
    };
    assert!(waits(&mut cluster));
    let host = &mut cluster.hosts[0];
    host.apply_ops(bucket_rows(bucket));
    host.apply_ops(vec![inline_object_op(bucket)]);
    run_repair(&mut cluster, 0, Repair::Tables);
    assert_eq!(count_reported_rows(&mut cluster), 0);
    finish_repairs(&mut cluster, 0);
    assert!(!waits(&mut cluster));
}

#[test]
fn damage_that_a_read_meets_behind_the_repair_is_not_forgotten() {
    let (mut cluster, bucket) = cluster_with_rows(1);
    cluster.hosts[0].store.put(Table::Meta, DAMAGED_COUNT_KEY, &table::encode(&0_u64)).unwrap();
    cluster.run_flow(0, |cx| async move { launch(&cx, Repair::Tables).await }).unwrap();
    verify_all_rows(&mut cluster);
    damage_table(&mut cluster.hosts[0], Table::Inline);
    let read = Read::Object { key: key::object(bucket, 0, b"small"), payload: true };
    let found = cluster.run_flow(0, move |cx| async move {
        mews_cluster::quorum::read(&cx, Position::of_shard(bucket, 0), read).await
    });
    assert!(found.is_err());
    finish_repairs(&mut cluster, 0);
    assert_eq!(read_damage_count(&mut cluster), Some(0));
    finish_repairs(&mut cluster, 0);
    assert_eq!(read_damage_count(&mut cluster), Some(1));
}

pub(super) fn count_reported_rows(cluster: &mut Cluster) -> u64 {
    let resync = cluster.run_flow(0, |cx| async move { read_resync_progress(&cx).await });
    resync.unwrap().damaged_rows
}

#[test]
fn growth_keeps_and_reports_a_damaged_reference_of_the_only_copy() {
    let layouts = [layout_held_by(1, &[0]), layout_held_by(2, &[0, 1, 2])];
    let mut cluster = cluster_with_layouts(&layouts);
    let block = test_block(1);
    cluster.hosts[0].put_data(POSITION, test_id(1), std::slice::from_ref(&block));
    damage_table(&mut cluster.hosts[0], Table::BlockRef);
    assert_eq!(cluster.run(1, Job::Sync), JobOutcome::Synced { version: 2 });
    assert_eq!(count_reported_rows(&mut cluster), 1, "before any repair");
    cluster.sync_all();
    cluster.activate_layouts(&layouts[1..]);
    // The requested restoring would rebuild the reference from its list at once.
    let request = mews_store::table::names::MetaKey::RestorationDue.bytes();
    cluster.hosts[0].apply_ops(vec![remove_op(Table::Meta, request.to_vec())]);
    finish_repairs(&mut cluster, 0);
    run_repair(&mut cluster, 0, Repair::Counters);
    for _ in 0..3 {
        cluster.elapse(PAST_ALL_DELAYS);
        cluster.run(0, Job::Queue);
    }
    assert_eq!(count_reported_rows(&mut cluster), 1);
    assert!(cluster.hosts[0].is_block_intact(block.hash()));
    run_repair(&mut cluster, 0, Repair::References);
    run_repair(&mut cluster, 0, Repair::Tables);
    cluster.hosts[0].assert_blocks_sound();
    assert_eq!(count_reported_rows(&mut cluster), 0);
}

#[test]
fn a_sync_that_meets_a_damaged_row_of_one_replica_has_it_repaired_without_an_alarm() {
    let layouts = [layout_held_by(1, &[0, 1, 2]), layout_held_by(2, &[0, 1, 3])];
    let mut cluster = cluster_with_layouts(&layouts);
    for host in &mut cluster.hosts[..3] {
        host.put_data(POSITION, test_id(1), &[test_block(1)]);
    }
    damage_table(&mut cluster.hosts[0], Table::BlockRef);
    cluster.run(3, Job::Sync);
    assert_eq!(count_reported_rows(&mut cluster), 0);
    finish_repairs(&mut cluster, 0);
    cluster.hosts[0].assert_blocks_sound();
}

#[test]
fn damaged_row_is_replaced_once_the_replicas_are_back() {
    let (mut cluster, _) = cluster_with_rows(3);
    damage_table(&mut cluster.hosts[0], Table::BlockList);
    cluster.down.insert(2);
    cluster.run_flow(0, |cx| async move { launch(&cx, Repair::Tables).await }).unwrap();
    assert_eq!(cluster.run(0, Job::Repair), JobOutcome::Failed);
    cluster.down.clear();
    // The second run proves that no damage is left.
    (0..2).for_each(|_| finish_repairs(&mut cluster, 0));
    assert_eq!(read_damage_count(&mut cluster), None);
    assert_eq!(cluster.replicated_rows(0), cluster.replicated_rows(1));
}

#[test]
fn damaged_state_of_the_node_is_reported() {
    let (mut cluster, _) = cluster_with_rows(3);
    for key in [&b"early"[..], b"late"] {
        cluster.hosts[0].store.put(Table::Meta, key, b"").unwrap();
    }
    cluster.hosts[0].store.put(Table::Ballot, b"photos", b"").unwrap();
    run_repair(&mut cluster, 0, Repair::Tables);
    assert_eq!(read_damage_count(&mut cluster), Some(3));
}

#[test]
fn damaged_record_of_damage_does_not_stop_the_repair() {
    for record in [DAMAGED_COUNT_KEY, NEW_DAMAGE_KEY, mews_store::TABLE_REPAIR_KEY] {
        let (mut cluster, _) = cluster_with_rows(3);
        let objects = cluster.replicated_rows(0).remove(&Table::Object);
        damage_table(&mut cluster.hosts[0], Table::Object);
        cluster.hosts[0].store.put(Table::Meta, DAMAGED_COUNT_KEY, &table::encode(&0_u64)).unwrap();
        cluster.hosts[0].store.put(Table::Meta, record, b"").unwrap();
        // The first run may only discard the damaged progress of a repair.
        assert_ne!(cluster.run(0, Job::Repair), JobOutcome::Failed, "{record:?}");
        finish_repairs(&mut cluster, 0);
        assert_eq!(cluster.replicated_rows(0).remove(&Table::Object), objects, "{record:?}");
    }
}

#[test]
fn damage_that_a_local_scan_meets_is_repaired_or_reported() {
    let replicated = [Table::Bucket, Table::Object, Table::BlockList, Table::BlockRef];
    let counted = [Table::BlockCount, Table::Counter, Table::Fingerprint];
    for table in replicated.into_iter().chain(counted) {
        for replicas in [1, 3] {
            let (mut cluster, _) = cluster_with_rows(replicas);
            finish_repairs(&mut cluster, 0);
            let right = cluster.hosts[0].store.clone();
            damage_table(&mut cluster.hosts[0], table);
            let scan =
                move |cx| async move { crate::rows::scan_from(&cx, table, &[]).await.map(drop) };
            cluster.run_flow(0, scan).unwrap();
            // One run repairs the rows, and the next one the counts.
            (0..2).for_each(|_| finish_repairs(&mut cluster, 0));
            if replicas == 1 && replicated.contains(&table) {
                assert_eq!(Ok(count_reported_rows(&mut cluster)), right.count(table), "{table:?}");
            } else {
                assert!(cluster.hosts[0].store.rows(table).eq(right.rows(table)), "{table:?}");
                assert_eq!(read_damage_count(&mut cluster), None, "{table:?}");
            }
        }
    }
}
