//! A wrong count refuses no deletion, causes none, and is recounted without the operator.

use mews_base::id::BucketId;
use mews_store::{
    DAMAGED_COUNT_KEY, Guard, Outcome, Writer as _,
    recount::{RecountQuery, run_recount},
    table::block::BlockCountRow,
};

use super::{
    damaged_rows::{cluster_with_rows, damage_table},
    repair::{finish_repairs, run_repair},
    *,
};
use crate::repair::Repair;

fn assert_recounted(cluster: &mut Cluster, bucket: BucketId) {
    finish_repairs(cluster, 0);
    for query in [
        RecountQuery::Bucket { bucket, shards: 1 },
        RecountQuery::Blocks { from: Vec::new(), limit: 99 },
    ] {
        assert_eq!(run_recount(&query, &cluster.hosts[0].store).unwrap().corrections, []);
    }
}

fn delete_object(bucket: BucketId, name: &[u8]) -> Op {
    Op::merge(key::object(bucket, 0, name), &ObjectRow::new(test_id(99), Content::Deleted))
}

fn is_bucket_empty(host: &mut Host, bucket: BucketId) -> bool {
    let batch = Batch::new(host.now.wall, Vec::new()).with_guard(Guard::Empty { bucket });
    matches!(host.apply(&batch).unwrap(), Outcome::Applied(_))
}

fn reset_block_count(host: &mut Host, block: &Payload) {
    let zero = table::encode(&BlockCountRow::default());
    host.store.put(Table::BlockCount, &key::block_count(block.hash()), &zero).unwrap();
}

#[test]
fn low_counter_refuses_no_removal_and_does_not_make_the_bucket_empty() {
    for case in 0..3 {
        let (mut cluster, bucket) = cluster_with_rows(1);
        let host = &mut cluster.hosts[0];
        let object = key::object(bucket, 0, b"small");
        let version = key::version(&object, Some(test_id(3)));
        host.apply_ops(vec![Op::merge(
            version.clone(),
            &ObjectRow::new(test_id(3), Content::Marker),
        )]);
        host.store.delete(Table::Counter, &bucket.0).unwrap();
        let forget = |key| Op::Forget { table: Table::Object, key };
        let removals = [delete_object(bucket, b"small"), forget(object), forget(version)];
        host.apply_ops(vec![removals[case].clone()]);
        assert!(!is_bucket_empty(host, bucket), "case {case}");
        assert_recounted(&mut cluster, bucket);
    }
}

#[test]
fn bucket_is_empty_after_the_deletion_of_its_damaged_objects() {
    let (mut cluster, bucket) = cluster_with_rows(1);
    let host = &mut cluster.hosts[0];
    damage_table(host, Table::Object);
    host.apply_ops(vec![delete_object(bucket, b"small"), delete_object(bucket, b"key")]);
    assert!(is_bucket_empty(host, bucket));
    assert_recounted(&mut cluster, bucket);
}

#[test]
fn low_reference_count_refuses_no_removal_and_deletes_no_block() {
    let block = test_block(1);
    let forget =
        Op::Forget { table: Table::BlockRef, key: key::block_ref(block.hash(), test_id(2)) };
    for op in [forget, Op::Reap { block: block.hash() }] {
        let (mut cluster, bucket) = cluster_with_rows(1);
        let host = &mut cluster.hosts[0];
        host.apply_ops(vec![ref_row(test_id(2), &block)]);
        reset_block_count(host, &block);
        host.apply_ops(vec![op]);
        cluster.elapse(PAST_ALL_DELAYS);
        cluster.run(0, Job::Queue);
        assert!(cluster.hosts[0].is_block_intact(block.hash()));
        assert_recounted(&mut cluster, bucket);
    }
}

#[test]
fn recount_frees_no_block_while_damage_may_hide_a_reference() {
    let (mut cluster, bucket) = cluster_with_rows(1);
    let block = test_block(1).hash();
    let store = &mut cluster.hosts[0].store;
    store.delete(Table::BlockRef, &key::block_ref(block, test_id(1))).unwrap();
    store.put(Table::Meta, DAMAGED_COUNT_KEY, &table::encode(&1_u64)).unwrap();
    run_repair(&mut cluster, 0, Repair::Counters);
    let is_referenced = move |cx| async move { crate::rows::is_referenced(&cx, block).await };
    assert_eq!(cluster.run_flow(0, is_referenced), Ok(true));
    run_repair(&mut cluster, 0, Repair::Tables);
    assert_recounted(&mut cluster, bucket);
}
