//! Cleanup of uploads on several replicas, when the rows of a completion arrive late, partly, or
//! never.

use mews_store::table::{
    access::BucketRow,
    block::BlockListRow,
    object::VersionSlot,
    upload::{ManifestPart, ManifestRow, PartRow, UploadRow},
};

use super::{
    tombstones::{BUCKET, merge_op, shard_position},
    *,
};

const UPLOAD_ID: u64 = 3;

fn part_row(number: u64) -> PartRow {
    one_byte_part(test_id(number))
}

/// The part of that number, of one block, whose data has the same number.
fn uploaded_part_ops(number: u64) -> Vec<Op> {
    let hash = Hash([u8::try_from(number).unwrap(); 32]);
    vec![
        merge_op(
            key::block_list(shard_position(), test_id(number), 0),
            &BlockListRow { block: hash, len: 1 },
        ),
        merge_op(
            key::block_ref(hash, test_id(number)),
            &BlockRefRow::Live { owner: Some(shard_position()) },
        ),
        merge_op(
            key::part(shard_position(), test_id(UPLOAD_ID), u16::try_from(number).unwrap()),
            &part_row(number),
        ),
    ]
}

fn close_upload_op(etag: Option<&str>) -> Op {
    let row = UploadRow::Closed { etag: etag.map(str::to_owned) };
    merge_op(key::upload(BUCKET, 0, b"key", test_id(UPLOAD_ID)), &row)
}

fn manifest_op(number: u64) -> Op {
    let part = ManifestPart { number: 1, offset: 0, part: part_row(number) };
    merge_op(
        key::manifest(shard_position(), test_id(UPLOAD_ID), 0),
        &ManifestRow { parts: vec![part], completion: None },
    )
}

fn done_intent() -> Op {
    intent_op(shard_position(), test_id(UPLOAD_ID), IntentRow::Done)
}

/// With a round trip for each deleted bucket, the job would never end in a store with thousands of
/// them.
#[test]
fn deleted_buckets_cause_no_peer_requests_in_upload_cleanup() {
    let mut cluster = three_replicas();
    for number in 0..=u8::MAX {
        let row = BucketRow { shards: 1, deleted: true, ..BucketRow::default() };
        cluster.apply_on_replicas(vec![merge_op([number; 16].to_vec(), &row)]);
    }
    cluster.down.extend([1, 2]);
    assert_eq!(cluster.run(0, Job::Uploads), JobOutcome::Done);
    // One of them has an upload, which one node alone has heard of.
    cluster.down.clear();
    let open = UploadRow::Open(Default::default());
    let key = key::upload(BUCKET, 0, b"key", test_id(UPLOAD_ID));
    cluster.hosts[1].apply_ops(vec![merge_op(key.clone(), &open)]);
    assert_eq!(cluster.run(1, Job::Uploads), JobOutcome::Done);
    let value = cluster.hosts[1].store.get(Table::Upload, &key).unwrap().unwrap();
    let row: UploadRow = table::decode(Table::Upload, &value).unwrap();
    assert!(!row.is_open());
}

#[test]
fn late_completion_row_without_other_rows_is_collected() {
    let mut cluster = three_replicas();
    cluster.hosts[1].apply_ops(vec![close_upload_op(Some("e"))]);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

#[test]
fn a_completion_whose_object_is_lost_drops_its_parts() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(uploaded_part_ops(5));
    // The only node with the manifest has lost its disk. The others have only the closed upload and
    // its intent.
    cluster.apply_on_replicas(vec![close_upload_op(Some("e")), done_intent()]);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

#[test]
fn replaced_part_is_dropped_if_its_object_is_lost() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(uploaded_part_ops(5));
    let again = merge_op(key::part(shard_position(), test_id(UPLOAD_ID), 5), &part_row(6));
    cluster.apply_on_replicas(vec![again, close_upload_op(Some("e")), done_intent()]);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

#[test]
fn parts_referenced_on_one_replica_are_kept() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([uploaded_part_ops(5), uploaded_part_ops(6)].concat());
    // Completed on one replica alone, which does not answer at first. The others have heard that it
    // is closed.
    cluster.hosts[2].apply_ops(vec![manifest_op(6), close_upload_op(Some("e")), done_intent()]);
    cluster.apply_on_replicas(vec![close_upload_op(Some("e"))]);
    cluster.down.insert(2);
    for at in [0, 1] {
        cluster.run(at, Job::Queue);
        assert_eq!(cluster.hosts[at].count(Table::Part), 2);
    }
    cluster.down.clear();
    cluster.run_jobs_for_days();
    let kept = key::block_list(shard_position(), test_id(6), 0);
    for host in &cluster.hosts[..3] {
        assert_eq!(host.count(Table::Part), 0);
        assert_eq!(host.count(Table::BlockList), 1);
        assert!(host.store.get(Table::BlockList, &kept).unwrap().is_some());
    }
}

/// The row of a completion at this time, as the current one and as a version.
fn completion_rows(at: u64, slot: Option<VersionSlot>) -> Vec<(Vec<u8>, ObjectRow)> {
    let upload = test_id(UPLOAD_ID);
    let parts =
        ManifestRef { upload, count: 1, pages: vec![0], completion: None, has_own_pages: false };
    let content = Content::Parts(Meta { size: 1, ..Meta::default() }, parts);
    let row = ObjectRow { slot, ..ObjectRow::new(test_id(at), content) };
    let current = key::object(BUCKET, 0, b"key");
    let version = row.to_version_row(&current, false);
    [(current, row)].into_iter().chain(version).collect()
}

/// Node 2 answers reads late, and can write nothing. It misses the deletion, at the time 20, of an
/// upload that was completed at the time 10. It may also have the only row of a second completion.
/// Returns whether node 0 drops the data.
fn is_dropped_beside_sick_holder(
    slot: Option<VersionSlot>,
    second_completion: Option<u64>,
) -> bool {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([uploaded_part_ops(5), vec![manifest_op(5)]].concat());
    for (row_key, row) in completion_rows(10, slot) {
        cluster.apply_on_replicas(vec![merge_op(row_key, &row)]);
    }
    if let Some(at) = second_completion {
        let (row_key, row) = completion_rows(at, slot).remove(0);
        cluster.hosts[2].apply_ops(vec![merge_op(row_key, &row)]);
    }
    for (row_key, _) in completion_rows(10, slot) {
        let tombstone = ObjectRow { slot, ..ObjectRow::new(test_id(20), Content::Deleted) };
        for host in &mut cluster.hosts[..2] {
            host.apply_ops(vec![merge_op(row_key.clone(), &tombstone)]);
        }
    }
    cluster.set_network(|call| match call.to {
        2 if call.effect.starts_with("Commit") => Delivery::Lost,
        2 => Delivery::Slow(Duration::from_secs(5)),
        _ => Delivery::Answered,
    });
    for _ in 0..6 {
        cluster.elapse(Duration::from_mins(10));
        cluster.run(0, Job::Queue);
    }
    cluster.hosts[0].count(Table::BlockList) == 0
}

#[test]
fn holder_that_cannot_write_does_not_keep_a_deleted_upload() {
    for slot in [None, Some(VersionSlot::Null), Some(VersionSlot::Id)] {
        assert!(is_dropped_beside_sick_holder(slot, None), "{slot:?}");
    }
    assert!(
        is_dropped_beside_sick_holder(None, Some(15)),
        "the deletion outranks both completions"
    );
}

#[test]
fn holder_that_cannot_write_keeps_an_upload_whose_row_can_become_a_version() {
    assert!(!is_dropped_beside_sick_holder(None, Some(25)), "the row outranks the deletion");
    assert!(!is_dropped_beside_sick_holder(Some(VersionSlot::Id), Some(15)), "it has its own ID");
}
