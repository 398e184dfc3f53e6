//! The parts of a closed upload are dropped on all replicas, except those that its object uses.

use mews_store::table::upload::UploadRow;

use super::{
    hand_over::{DAY, HandingOver},
    tombstones::{
        BUCKET, completed_upload_ops, data_ops, merge_op, object_op, part_ops, shard_position,
        two_byte_part,
    },
    *,
};

/// The node was away from just after the completion until the upload's row and intent were
/// collected, so it has never removed the parts.
#[test]
fn restoring_a_held_multipart_object_leaves_no_parts_on_its_holders() {
    let mut cluster = Cluster::with_old_layout();
    let mut ops = [part_ops(), completed_upload_ops()].concat();
    ops.retain(|op| !matches!(op, Op::Merge { table: Table::Upload, .. }));
    cluster.hosts[0].apply_ops(ops);
    cluster.elapse(DAY);
    cluster.apply_forced_layout();
    cluster.run_jobs_for_hours(3);
    assert!(cluster.count_held(0) > 0);
    cluster.publish_held(0);
    cluster.run_jobs_for_hours(3);
    assert_eq!(cluster.row_counts(Table::Manifest)[2..], [1, 1, 1]);
    assert_eq!(cluster.row_counts(Table::Part)[2..], [0, 0, 0]);
}

/// A node gets a partition back before it has offloaded its rows.
#[test]
fn unused_parts_are_dropped_when_partition_returns() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(part_ops());
    cluster.apply_on_replicas(completed_upload_ops());
    cluster.activate_layouts(&[layout_held_by(2, &[0, 1])]);
    for at in 0..3 {
        assert_eq!(cluster.run(at, Job::Queue), JobOutcome::Done);
    }
    assert_eq!([0, 1, 2].map(|at| cluster.hosts[at].count(Table::Part)), [0, 0, 2]);
    cluster.activate_layouts(&[layout_held_by(3, &[0, 1, 2])]);
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Part, 0);
    cluster.assert_rows(Table::BlockList, 2);
}

#[test]
#[ignore = "left to .ci/run"]
fn completed_upload_keeps_only_used_parts_on_every_replica() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(part_ops());
    cluster.apply_on_replicas(completed_upload_ops());
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Part, 0);
    cluster.assert_rows(Table::Manifest, 1);
    cluster.assert_rows(Table::BlockList, 2);
    cluster.assert_rows(Table::BlockRef, 2);
    cluster.assert_rows(Table::Intent, 0);
    cluster.assert_rows(Table::Queue, 0);
    assert_eq!(cluster.replicated_rows(0), cluster.replicated_rows(1));

    cluster.apply_on_replicas(vec![object_op(10, Content::Deleted)]);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

#[test]
fn a_replica_that_does_not_know_the_manifest_drops_no_part() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(part_ops());
    // Node 0 has only the closed upload row, from a node that is down now.
    cluster.hosts[0].apply_ops(completed_upload_ops().split_off(2));
    cluster.down.insert(2);
    cluster.run(0, Job::Queue);
    cluster.run(1, Job::Queue);
    assert_eq!(cluster.hosts[0].count(Table::Part), 2);
    assert_eq!(cluster.hosts[0].count(Table::Intent), 0);
    cluster.down.clear();
    cluster.hosts[2].apply_ops(completed_upload_ops());
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::BlockList, 2);
    cluster.assert_rows(Table::Part, 0);
}

#[test]
fn aborted_upload_is_removed_from_all_replicas() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(part_ops());
    let closed = UploadRow::Closed { etag: None };
    cluster.hosts[1].apply_ops(vec![merge_op(key::upload(BUCKET, 0, b"key", test_id(3)), &closed)]);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

#[test]
fn completion_wins_over_concurrent_abort() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(part_ops());
    // Two of three have completed it; the third has heard of an abort first, and of nothing else.
    let closed = UploadRow::Closed { etag: None };
    cluster.hosts[0].apply_ops(vec![merge_op(key::upload(BUCKET, 0, b"key", test_id(3)), &closed)]);
    for at in [1, 2] {
        let done = intent_op(shard_position(), test_id(3), IntentRow::Done);
        cluster.hosts[at].apply_ops([completed_upload_ops(), vec![done]].concat());
    }
    cluster.run(0, Job::Queue);
    assert_eq!(cluster.hosts[0].count(Table::BlockList), 4, "nothing is dropped on its word");
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Object, 1);
    cluster.assert_rows(Table::Manifest, 1);
    cluster.assert_rows(Table::BlockList, 2);
    cluster.assert_rows(Table::Part, 0);
    cluster.assert_rows(Table::Queue, 0);
}

#[test]
fn abort_cleanup_waits_for_all_holders() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(part_ops());
    let closed = UploadRow::Closed { etag: None };
    cluster.hosts[0].apply_ops(vec![merge_op(key::upload(BUCKET, 0, b"key", test_id(3)), &closed)]);
    let done = intent_op(shard_position(), test_id(3), IntentRow::Done);
    cluster.hosts[2].apply_ops([completed_upload_ops(), vec![done]].concat());
    cluster.down.insert(2);
    cluster.run(0, Job::Queue);
    assert_eq!(cluster.hosts[0].count(Table::BlockList), 4);
    // Meanwhile nobody else may complete it.
    let wanted = mews_store::Guard::Wanted { position: shard_position(), data: test_id(3) };
    let batch = Batch::new(Timestamp(0), completed_upload_ops()).with_guard(wanted);
    let outcome = cluster.hosts[1].apply(&batch);
    assert_eq!(outcome, Ok(Outcome::Refused { guard: 0 }));
    cluster.down.clear();
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Object, 1);
    cluster.assert_rows(Table::BlockList, 2);
}

/// A part that is sent again replaces the first; whether the object is made of the first is up to
/// the completion.
fn replace_part(cluster: &mut Cluster) {
    cluster.apply_on_replicas(part_ops());
    let again = merge_op(key::part(shard_position(), test_id(3), 1), &two_byte_part(7));
    cluster.apply_on_replicas([data_ops(7), vec![again]].concat());
    cluster.elapse(PAST_ALL_DELAYS);
    for at in 0..3 {
        cluster.run(at, Job::Queue);
    }
    cluster.assert_rows(Table::BlockList, 6);
}

#[test]
fn replaced_part_is_kept_if_completion_uses_it() {
    let mut cluster = three_replicas();
    replace_part(&mut cluster);
    cluster.apply_on_replicas(completed_upload_ops());
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::BlockList, 2);
    let list = key::block_list(shard_position(), test_id(5), 0);
    assert!(cluster.hosts[0].store.get(Table::BlockList, &list).unwrap().is_some());
    cluster.assert_rows(Table::Queue, 0);
}

#[test]
fn replaced_part_is_dropped_with_aborted_upload() {
    let mut cluster = three_replicas();
    replace_part(&mut cluster);
    let closed = UploadRow::Closed { etag: None };
    cluster.hosts[1].apply_ops(vec![merge_op(key::upload(BUCKET, 0, b"key", test_id(3)), &closed)]);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}
