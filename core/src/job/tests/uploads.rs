//! Cleanup of uploads on several replicas, when the rows of a completion arrive late, partly, or never.

use super::{
    tombstones::{BUCKET, merge, position},
    *,
};
use crate::table::{
    access::BucketRow,
    block::BlockListRow,
    upload::{ManifestPart, ManifestRow, PartRow, UploadRow},
};

const UPLOAD: u64 = 3;

fn part(number: u64) -> PartRow {
    part_of(id(number))
}

/// The part of that number, of one block, whose data has the same number.
fn sent(number: u64) -> Vec<Op> {
    let hash = Hash([u8::try_from(number).unwrap(); 32]);
    vec![
        merge(key::block_list(position(), id(number), 0), &BlockListRow { block: hash, len: 1 }),
        merge(key::block_ref(hash, id(number)), &BlockRefRow::Live { owner: Some(position()) }),
        merge(key::part(position(), id(UPLOAD), u16::try_from(number).unwrap()), &part(number)),
    ]
}

fn closed(etag: Option<&str>) -> Op {
    let row = UploadRow::Closed { etag: etag.map(str::to_owned) };
    merge(key::upload(BUCKET, 0, b"key", id(UPLOAD)), &row)
}

fn manifest(number: u64) -> Op {
    let part = ManifestPart { number: 1, offset: 0, part: part(number) };
    merge(
        key::manifest(position(), id(UPLOAD), 0),
        &ManifestRow { parts: vec![part], completion: None },
    )
}

fn done() -> Op {
    intent_row(position(), id(UPLOAD), IntentRow::Done)
}

/// With a round trip for each deleted bucket, the job would never end in a store with thousands of them.
#[test]
fn deleted_buckets_cost_nobody_a_question() {
    let mut cluster = three();
    for number in 0..=u8::MAX {
        let row = BucketRow { shards: 1, deleted: true, ..BucketRow::default() };
        cluster.everywhere(vec![merge([number; 16].to_vec(), &row)]);
    }
    cluster.down.extend([1, 2]);
    assert_eq!(cluster.run(0, Job::Uploads), Verdict::Done);
    // One of them has an upload, which one node alone has heard of.
    cluster.down.clear();
    let open = UploadRow::Open(Default::default());
    let key = key::upload(BUCKET, 0, b"key", id(UPLOAD));
    cluster.hosts[1].change(vec![merge(key.clone(), &open)]);
    assert_eq!(cluster.run(1, Job::Uploads), Verdict::Done);
    let value = cluster.hosts[1].store.get(Table::Upload, &key).unwrap().unwrap();
    let row: UploadRow = table::decode(Table::Upload, &value).unwrap();
    assert!(!row.is_open());
}

#[test]
fn a_completion_that_is_heard_of_when_all_else_is_forgotten_ends() {
    let mut cluster = three();
    cluster.hosts[1].change(vec![closed(Some("e"))]);
    cluster.settle();
    cluster.is_empty();
}

#[test]
fn a_completion_whose_object_is_lost_drops_its_parts() {
    let mut cluster = three();
    cluster.everywhere(sent(5));
    // The only node with the manifest has lost its disk. The others have only the closed upload and its intent.
    cluster.everywhere(vec![closed(Some("e")), done()]);
    cluster.settle();
    cluster.is_empty();
}

#[test]
fn a_part_sent_again_goes_when_nothing_is_known_of_its_object() {
    let mut cluster = three();
    cluster.everywhere(sent(5));
    let again = merge(key::part(position(), id(UPLOAD), 5), &part(6));
    cluster.everywhere(vec![again, closed(Some("e")), done()]);
    cluster.settle();
    cluster.is_empty();
}

#[test]
fn parts_that_only_one_replica_knows_to_be_named_are_kept() {
    let mut cluster = three();
    cluster.everywhere([sent(5), sent(6)].concat());
    // Completed on one replica alone, which does not answer at first. The others have heard that it is closed.
    cluster.hosts[2].change(vec![manifest(6), closed(Some("e")), done()]);
    cluster.everywhere(vec![closed(Some("e"))]);
    cluster.down.insert(2);
    for at in [0, 1] {
        cluster.run(at, Job::Queue);
        assert_eq!(cluster.hosts[at].count(Table::Part), 2);
    }
    cluster.down.clear();
    cluster.settle();
    let kept = key::block_list(position(), id(6), 0);
    for at in 0..3 {
        assert_eq!(cluster.hosts[at].count(Table::Part), 0);
        assert_eq!(cluster.hosts[at].count(Table::BlockList), 1);
        assert!(cluster.hosts[at].store.get(Table::BlockList, &kept).unwrap().is_some());
    }
}
