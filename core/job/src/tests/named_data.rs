//! A sync had fetched an object, but not yet the rows that it names, when its sources were lost.
//! They return days later.

use mews_base::id::BucketId;
use mews_store::table::upload::{UploadOptions, UploadRow};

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

/// The skipped nodes have the `written` rows and the list of [`DATA`]. The present holders have
/// only the row `synced`.
fn return_after_half_a_sync(written: &[Op], synced: &Op) -> Cluster {
    let mut cluster = Cluster::with_old_layout();
    let list = block_list_op(find_position(), test_id(DATA), 0, &test_block(1));
    cluster.write_to_old_quorum(&[list]);
    cluster.write_to_old_quorum(written);
    write_to_holders(&mut cluster, synced);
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
    let object = build_object(6, DATA);
    let create_cluster = || return_after_half_a_sync(std::slice::from_ref(&object), &object);
    interrupt_each_call(create_cluster, &[Table::BlockList]);
}

/// After a second attempt, a write quorum must have the row of each of these tables.
fn interrupt_each_call(create_cluster: impl Fn() -> Cluster, tables: &[Table]) {
    for answered in 0.. {
        let mut cluster = create_cluster();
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
        for table in tables {
            let copies: usize = cluster.row_counts(*table)[2..].iter().sum();
            assert!(copies >= 2, "{copies} copies in {table:?} after an outage at call {answered}");
        }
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
    let discarded = cluster.run_flow(0, |cx| async move { held_rows::discard_rows(&cx).await });
    assert_eq!(discarded, Ok(1));
    cluster.run_jobs_for_hours(3);
    assert!((2..5).all(|index| cluster.hosts[index].is_block_intact(block.hash())));
}

/// A client has completed the upload at the holders, which had its part but not the part's list.
#[test]
fn hand_over_sends_the_old_lists_of_a_manifest_that_only_the_holders_have() {
    let completion = completion_ops(build_key(), test_id(UPLOAD), test_id(DATA));
    let mut cluster = return_after_half_a_sync(&[], &completion[0]);
    write_to_holders(&mut cluster, &completion[1]);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::BlockList), [0, 1, 1, 1, 1]);
}

fn write_to_holders(cluster: &mut Cluster, op: &Op) {
    for holder in &mut cluster.hosts[2..] {
        holder.apply_ops(vec![op.clone()]);
    }
}

fn build_upload(row: &UploadRow) -> Op {
    Op::merge(key::upload_of_object(&build_key(), test_id(UPLOAD)), row)
}

/// The holders have an open upload, but not its part. The list of that part has eight bytes.
fn return_with_part(size: u64, is_referenced: bool) -> Cluster {
    let upload = build_upload(&UploadRow::Open(UploadOptions::default()));
    let part = PartRow { size, ..one_byte_part(test_id(DATA)) };
    let part = Op::merge(key::part(find_position(), test_id(UPLOAD), 1), &part);
    let mut cluster = return_after_half_a_sync(&[upload.clone(), part], &upload);
    if is_referenced {
        write_to_holders(&mut cluster, &ref_row(test_id(DATA), &test_block(1)));
    }
    cluster
}

#[test]
fn old_part_of_an_open_upload_is_handed_over_despite_an_outage_at_any_call() {
    interrupt_each_call(|| return_with_part(8, true), &[Table::Part, Table::BlockList]);
}

#[test]
fn hand_over_holds_a_part_of_an_open_upload_that_may_lack_blocks() {
    for (size, is_referenced) in [(8, false), (16, true)] {
        let mut cluster = return_with_part(size, is_referenced);
        cluster.run_to_end(0, Job::Offload);
        assert_eq!(cluster.count_held(0), 1);
        assert_eq!(cluster.row_counts(Table::Part)[2..], [0, 0, 0]);
        let publish = |cx| async move { held_rows::request_publication(&cx).await };
        assert_eq!(cluster.run_flow(0, publish), Ok(true));
        cluster.run_to_end(0, Job::Offload);
        assert_eq!(cluster.count_held(0), 0);
        assert_eq!(cluster.row_counts(Table::Part)[2..], [1, 1, 1]);
        assert_eq!(cluster.row_counts(Table::BlockList)[2..], [1, 1, 1]);
    }
}

#[test]
fn hand_over_does_not_send_the_part_of_an_aborted_upload() {
    let mut cluster = return_with_part(8, true);
    write_to_holders(&mut cluster, &build_upload(&UploadRow::Closed { etag: None }));
    cluster.run_to_end(0, Job::Offload);
    assert_eq!(cluster.count_held(0), 0);
    assert_eq!(cluster.row_counts(Table::Part)[2..], [0, 0, 0]);
}
