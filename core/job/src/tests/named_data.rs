//! A sync had fetched an object, but not yet the rows that it names, when its sources were lost. They return days later.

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

fn build_key() -> Vec<u8> {
    key::object(BUCKET, 0, b"key")
}

fn build_object(version: u64, data: u64) -> Op {
    merge_op(build_key(), &ObjectRow::new(test_id(version), blocks_content(data)))
}

/// The skipped nodes have the `written` rows and the list of [`DATA`]. The present holders have only the row `synced`.
fn return_after_half_a_sync(written: &[Op], synced: &Op) -> Cluster {
    let mut cluster = Cluster::with_old_layout();
    let list = block_list_op(find_position(), test_id(DATA), 0, &test_block(1));
    cluster.write_to_old_quorum(&[list]);
    cluster.write_to_old_quorum(written);
    for holder in &mut cluster.hosts[2..] {
        holder.apply_ops(vec![synced.clone()]);
    }
    cluster.apply_forced_layout();
    cluster
}

#[test]
fn hand_over_sends_the_old_list_that_a_row_of_the_holders_names() {
    let part_key = key::part(find_position(), test_id(UPLOAD), 1);
    let part = Op::merge(part_key, &one_byte_part(test_id(DATA)));
    for (written, synced) in [
        (build_object(6, DATA), build_object(6, DATA)),
        (build_object(6, DATA), build_object(7, DATA)),
        (part.clone(), part),
    ] {
        let mut cluster = return_after_half_a_sync(&[written], &synced);
        assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
        assert_eq!(cluster.row_counts(Table::BlockList), [0, 1, 1, 1, 1], "{synced:?}");
    }
}

#[test]
fn hand_over_sends_the_old_manifest_of_a_synced_object_with_its_lists() {
    let written = completion_ops(build_key(), test_id(UPLOAD), test_id(DATA));
    let mut cluster = return_after_half_a_sync(&written, written.last().unwrap());
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Manifest), [0, 1, 1, 1, 1]);
    assert_eq!(cluster.row_counts(Table::BlockList), [0, 1, 1, 1, 1]);
}

#[test]
fn hand_over_sends_the_old_list_of_a_version_that_only_the_holders_have() {
    let row = ObjectRow::new(test_id(6), blocks_content(DATA));
    let version = merge_op(key::version(&build_key(), None), &row);
    let mut cluster = return_after_half_a_sync(&[], &version);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::BlockList), [0, 1, 1, 1, 1]);
}

#[test]
fn hand_over_does_not_send_the_list_of_an_overwritten_object() {
    let mut cluster = return_after_half_a_sync(&[build_object(6, DATA)], &build_object(8, 7));
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::BlockList), [0, 1, 0, 0, 0]);
}

#[test]
fn a_named_list_survives_an_outage_at_any_call_of_the_hand_over() {
    for answered in 0.. {
        let object = build_object(6, DATA);
        let mut cluster = return_after_half_a_sync(std::slice::from_ref(&object), &object);
        let mut calls = 0;
        cluster.set_network(move |call| {
            calls += usize::from(call.to != 0);
            if call.to != 0 && calls > answered {
                Delivery::Unreachable
            } else {
                Delivery::Answered
            }
        });
        let first_outcome = cluster.run(0, Job::Offload);
        cluster.set_network(|_| Delivery::Answered);
        assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done, "{answered}");
        let copies: usize = cluster.row_counts(Table::BlockList)[2..].iter().sum();
        assert!(copies >= 2, "{copies} copies after an outage at call {answered}");
        if first_outcome == JobOutcome::Done {
            break;
        }
    }
}

#[test]
fn discarding_held_references_keeps_the_blocks_of_a_synced_object() {
    let object = build_object(6, DATA);
    let block = test_block(1);
    let reference = BlockRefRow::Live { owner: Some(find_position()) };
    let reference = Op::merge(key::block_ref(block.hash(), test_id(DATA)), &reference);
    let written = [reference, object.clone()];
    let mut cluster = return_after_half_a_sync(&written, &object);
    assert_eq!(cluster.hosts[0].files.store(std::slice::from_ref(&block)), [Ok(())]);
    cluster.run_to_end(0, Job::Offload);
    let discarded = cluster.run_flow(0, |cx| async move { doubtful_rows::discard_rows(&cx).await });
    assert_eq!(discarded, Ok(1));
    cluster.run_jobs_for_hours(3);
    assert!((2..5).all(|index| cluster.hosts[index].is_block_intact(block.hash())));
}
