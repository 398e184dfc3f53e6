//! A returned node has an old row that one holder has yet to clean up, and that the others discard.

use mews_base::id::BucketId;

use super::{
    hand_over::HandingOver,
    tombstones::{blocks_content, merge_op},
    *,
};

const BUCKET: BucketId = BucketId([5; 16]);
const DATA: u64 = 5;
const UPLOAD: u64 = 4;

fn find_position() -> Position {
    Position::of_shard(BUCKET, 0)
}

fn build_part() -> Op {
    Op::merge(key::part(find_position(), test_id(UPLOAD), 1), &one_byte_part(test_id(DATA)))
}

/// The skipped nodes and the first holder have `row`. The holders `ended` have the intent of `id`.
fn return_with_row(row: &Op, (id, intent): (u64, IntentRow), ended: &[usize]) -> Cluster {
    let mut cluster = Cluster::with_old_layout();
    cluster.apply_on_replicas(vec![row.clone()]);
    for at in ended {
        cluster.hosts[*at].apply_ops(vec![intent_op(find_position(), test_id(id), intent.clone())]);
    }
    cluster.apply_forced_layout();
    cluster
}

#[test]
fn hand_over_does_not_wait_for_the_part_of_a_completed_upload() {
    let mut cluster = return_with_row(&build_part(), (UPLOAD, IntentRow::Done), &[3, 4]);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Part), [0, 1, 1, 0, 0]);
    assert_eq!(cluster.count_held(0), 0);
}

/// The completion may be lost with its only holder, and the upload would then need the part.
#[test]
fn hand_over_keeps_a_part_whose_completion_has_no_quorum() {
    let mut cluster = return_with_row(&build_part(), (UPLOAD, IntentRow::Done), &[4]);
    assert_ne!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Part), [1, 1, 1, 0, 0]);
}

#[test]
fn hand_over_does_not_wait_for_the_part_of_an_aborted_upload() {
    let mut cluster = return_with_row(&build_part(), (UPLOAD, IntentRow::Dropped), &[3, 4]);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Part), [0, 1, 1, 0, 0]);
}

#[test]
fn hand_over_keeps_the_list_of_a_held_object_whose_data_the_holders_have_dropped() {
    let list = block_list_op(find_position(), test_id(DATA), 0, &test_block(1));
    let mut cluster = return_with_row(&list, (DATA, IntentRow::Dropped), &[3, 4]);
    let object = ObjectRow::new(test_id(6), blocks_content(DATA));
    cluster.write_to_old_quorum(&[merge_op(key::object(BUCKET, 0, b"key"), &object)]);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.count_held(0), 1);
    assert_eq!(cluster.row_counts(Table::BlockList), [1, 1, 1, 0, 0]);
}

/// Data with a finished intent is in use, so its list is not void.
#[test]
fn hand_over_keeps_a_list_that_only_one_holder_has() {
    let list = block_list_op(find_position(), test_id(DATA), 0, &test_block(1));
    let mut cluster = return_with_row(&list, (DATA, IntentRow::Done), &[2, 3, 4]);
    assert_ne!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::BlockList), [1, 1, 1, 0, 0]);
}
