//! Deleted rows stay deleted on all replicas. Their tombstones are collected once every replica has them.

use super::*;
use crate::{
    id::BucketId,
    table::{
        block::BlockListRow,
        merge::Row,
        object::{Content, Data, Meta, ObjectRow, Parts},
        queue::QueueItem,
        upload::{ManifestPart, ManifestRow, PartRow, UploadRow},
    },
};

pub(super) const BUCKET: BucketId = BucketId([4; 16]);

pub(super) fn merge<R: Row>(key: Vec<u8>, row: &R) -> Op {
    Op::Merge { table: R::TABLE, key, value: table::encode(row), inline: None }
}

pub(super) fn position() -> Position {
    Position::of_shard(BUCKET, 0)
}

pub(super) fn object(at: u64, content: Content) -> Op {
    let key = key::object(BUCKET, 0, b"key");
    merge(key, &ObjectRow::new(id(at), content))
}

/// Two blocks of data, as a writer leaves them.
pub(super) fn data(number: u64) -> Vec<Op> {
    let mut ops = Vec::new();
    for (offset, hash) in [[0x12; 32], [0xf0; 32]].into_iter().enumerate() {
        let row = BlockListRow { block: Hash(hash), len: 1 };
        ops.push(merge(key::block_list(position(), id(number), offset as u64), &row));
        let row = BlockRefRow::Live { owner: Some(position()) };
        ops.push(merge(key::block_ref(Hash(hash), id(number)), &row));
    }
    ops
}

pub(super) fn blocks(number: u64) -> Content {
    let meta = Meta { size: 2, ..Meta::default() };
    Content::Blocks(meta, Data { data: id(number), block_max: 1 })
}

#[test]
fn deleted_data_goes_everywhere_and_leaves_nothing() {
    let mut cluster = three();
    cluster.everywhere([data(5), vec![object(1, blocks(5))]].concat());
    cluster.everywhere(vec![object(2, Content::Deleted)]);
    cluster.settle();
    cluster.is_empty();
}

#[test]
fn a_replica_that_was_away_brings_nothing_back() {
    let mut cluster = three();
    cluster.everywhere([data(5), vec![object(1, blocks(5))]].concat());
    cluster.down.insert(2);
    for at in [0, 1] {
        cluster.hosts[at].change(vec![object(2, Content::Deleted)]);
    }
    // For weeks.
    for _ in 0..4 {
        cluster.settle();
    }
    for at in [0, 1] {
        assert_eq!(cluster.hosts[at].count(Table::BlockList), 0);
        assert_eq!(cluster.hosts[at].count(Table::Object), 1, "the tombstone waits");
        assert_eq!(cluster.hosts[at].count(Table::BlockRef), 2, "these too");
        assert_eq!(cluster.hosts[at].count(Table::Intent), 1);
    }
    cluster.down.clear();
    cluster.sync();
    let value = cluster.hosts[2].store.get(Table::Object, &key::object(BUCKET, 0, b"key"));
    let row: ObjectRow = table::decode(Table::Object, &value.unwrap().unwrap()).unwrap();
    assert_eq!(row.content, Content::Deleted);
    cluster.settle();
    cluster.is_empty();
}

/// A node returns, and a peer reads its old row. Before the peer merges that row, the node gets the tombstone,
/// and all replicas collect it.
#[test]
fn what_a_peer_had_a_moment_ago_does_not_outlive_its_tombstone() {
    let mut cluster = three();
    cluster.everywhere(vec![object(1, blocks(5))]);
    for at in [0, 1] {
        cluster.hosts[at].change(vec![object(2, Content::Deleted)]);
    }
    cluster.pass(LONG);
    cluster.before_merge = Some(Box::new(|cluster| {
        assert!(matches!(cluster.run(2, Job::Sync), Verdict::Synced { .. }));
        assert_eq!(cluster.run(0, Job::Queue), Verdict::Done);
        cluster.has(Table::Object, 0);
    }));
    assert!(matches!(cluster.run(1, Job::Sync), Verdict::Synced { .. }));
    assert!(cluster.before_merge.is_none(), "the old row was on its way");
    cluster.has(Table::Object, 0);
    cluster.settle();
    cluster.is_empty();
}

/// Of six nodes, each three hold some positions. Their tombstones are not collected one group after the other.
#[test]
fn tombstones_of_different_holders_are_collected_side_by_side() {
    let mut cluster = replicas(&[layout(1, 6, |p| (p..p + 3).map(|at| at % 6).collect())]);
    for number in 0..60_u8 {
        let bucket = BucketId([number; 16]);
        let row = ObjectRow::new(id(2), Content::Deleted);
        let tombstone = merge(key::object(bucket, 0, b"key"), &row);
        let holders = cluster.hosts[0].view.ring.holders(Position::of_shard(bucket, 0));
        for holder in holders {
            cluster.hosts[usize::from(holder.0[0]) - 1].change(vec![tombstone.clone()]);
        }
    }
    cluster.pass(LONG);
    for at in 0..6 {
        assert_eq!(cluster.run(at, Job::Queue), Verdict::Done);
    }
    assert!((0..6).all(|at| cluster.hosts[at].count(Table::Object) == 0));
    // A node shares positions with three groups.
    assert_eq!(cluster.traffic.side_by_side, 3);
}

/// The clock of one node is days ahead. If the others believed it, nothing would delete the old row of a node that has
/// been away since this morning.
#[test]
fn one_wrong_clock_collects_no_tombstone_early() {
    let mut cluster = three();
    let written = cluster.now.wall.0;
    cluster.everywhere(vec![object(written, Content::Deleted)]);
    cluster.skew[1] = LONG.as_millis() as u64;
    cluster.pass(Duration::from_secs(60));
    assert_eq!(cluster.run(1, Job::Queue), Verdict::Done);
    assert_eq!([0, 2].map(|at| cluster.hosts[at].count(Table::Object)), [1, 1]);
    cluster.skew[1] = 0;
    cluster.settle();
    cluster.has(Table::Object, 0);
}

/// Such a tombstone deletes an object whose writer's clock was ahead.
#[test]
fn a_tombstone_with_a_late_date_is_collected_later() {
    let mut cluster = three();
    let late = cluster.now.wall.after(Duration::from_secs(8 * 3600));
    cluster.everywhere(vec![object(late.0, Content::Deleted)]);
    cluster.settle();
    cluster.is_empty();
}

#[test]
fn a_tombstone_that_one_replica_lacks_is_kept() {
    let mut cluster = three();
    for at in [0, 1] {
        cluster.hosts[at].change(vec![object(2, Content::Deleted)]);
    }
    cluster.pass(LONG);
    for at in 0..3 {
        assert_eq!(cluster.run(at, Job::Queue), Verdict::Done);
    }
    assert_eq!([0, 1, 2].map(|at| cluster.hosts[at].count(Table::Object)), [1, 1, 0]);
    cluster.sync();
    cluster.has(Table::Object, 1);
}

#[test]
fn a_tombstone_waits_about_as_long_as_a_replica_was_away() {
    for away in [1, 10, 1_000] {
        let mut cluster = three();
        for at in [0, 1] {
            cluster.hosts[at].change(vec![object(2, Content::Deleted)]);
        }
        cluster.pass(LONG);
        cluster.down.insert(2);
        let queued = |cluster: &Cluster| {
            cluster.hosts[0].store.rows(Table::Queue).next().map(|(key, _)| key.to_vec())
        };
        let minutes = |cluster: &mut Cluster, minutes: u64| {
            let mut looks = 0;
            for _ in 0..minutes {
                let before = queued(cluster);
                cluster.pass(Duration::from_secs(60));
                cluster.run(0, Job::Queue);
                looks += u64::from(queued(cluster) != before);
            }
            looks
        };
        let looks = minutes(&mut cluster, away);
        assert!(looks <= 20, "{looks} looks in {away} minutes");
        assert_eq!(cluster.hosts[0].count(Table::Object), 1);
        cluster.down.clear();
        cluster.sync();
        minutes(&mut cluster, away / 2 + 1);
        assert_eq!(cluster.hosts[0].count(Table::Object), 0, "away for {away} minutes");
    }
}

#[test]
fn work_put_off_until_all_is_forgotten_makes_no_new_tombstone() {
    let unless = Some(key::object(BUCKET, 0, b"key"));
    let (position, upload) = (position(), id(3));
    for late in [
        QueueItem::DropData { position, data: id(5), unless },
        QueueItem::DropData { position, data: id(5), unless: None },
        QueueItem::DropPart { position, upload, data: id(5), since: None },
        QueueItem::DropUpload {
            position,
            upload,
            unless: Some(key::object(BUCKET, 0, b"key")),
            aborted: None,
        },
    ] {
        let mut cluster = three();
        cluster.everywhere([data(5), vec![object(1, blocks(5))]].concat());
        cluster.everywhere(vec![object(2, Content::Deleted)]);
        cluster.settle();
        cluster.hosts[1].change(vec![Op::Enqueue { due: Timestamp(0), job: late }]);
        assert_eq!(cluster.run(1, Job::Queue), Verdict::Done);
        cluster.is_empty();
    }
}

/// Only one replica has the tombstone. Without it, the others would keep referring to dropped data.
#[test]
fn data_is_dropped_when_others_know_what_stands_in_its_place() {
    let mut cluster = three();
    cluster.everywhere([data(5), vec![object(1, blocks(5))]].concat());
    cluster.hosts[1].change(vec![object(2, Content::Deleted)]);
    cluster.pass(Duration::from_secs(3600));
    assert_eq!(cluster.run(1, Job::Queue), Verdict::Done);
    let row = |at: usize| {
        let stored = cluster.hosts[at].store.get(Table::Object, &key::object(BUCKET, 0, b"key"));
        stored.unwrap()
    };
    assert!(row(0) == row(1) || row(2) == row(1));
}

/// An upload was marked as dropped while the layout changed from several replicas to one.
#[test]
fn what_several_gave_up_one_alone_drops() {
    let mut cluster = replicas(&[held_by(1, &[0])]);
    let manifest = completed().swap_remove(0);
    cluster.hosts[0].change([parts(), vec![manifest]].concat());
    cluster.hosts[0].change(vec![intent_row(position(), id(3), IntentRow::Dropped)]);
    cluster.settle();
    for table in crate::store::digest::SHARDED {
        assert_eq!(cluster.hosts[0].count(table), 0, "{table:?}");
    }
}

#[test]
fn lists_of_dropped_data_stay_away_whoever_brings_them() {
    let mut cluster = three();
    cluster.hosts[0].change(data(5));
    for at in [1, 2] {
        cluster.hosts[at].change(vec![intent_row(position(), id(5), IntentRow::Dropped)]);
    }
    assert_eq!(cluster.run(1, Job::Sync), Verdict::Synced { version: 1 });
    assert_eq!(cluster.hosts[1].count(Table::BlockList), 0);
    cluster.settle();
    cluster.is_empty();
}

#[test]
fn data_that_is_named_again_is_kept() {
    let mut cluster = three();
    cluster.everywhere([data(5), vec![object(1, blocks(5))]].concat());
    // A deletion came in between, and the writer repeated its commit with a later version.
    cluster.everywhere(vec![object(2, Content::Deleted)]);
    cluster.everywhere(vec![object(3, blocks(5))]);
    cluster.settle();
    cluster.has(Table::Object, 1);
    cluster.has(Table::BlockList, 2);
    cluster.has(Table::BlockRef, 2);
    cluster.has(Table::Queue, 0);
}

pub(super) fn part(number: u64) -> PartRow {
    PartRow {
        data: id(number),
        size: 2,
        block_max: 1,
        etag: String::new(),
        checksum: None,
        salt: None,
        finished: None,
    }
}

/// An upload of two parts, of which the object is made of the first.
pub(super) fn completed() -> Vec<Op> {
    let named = ManifestPart { number: 1, offset: 0, part: part(5) };
    let parts =
        Parts { upload: id(3), count: 1, pages: vec![0], completion: None, has_own_pages: false };
    let meta = Meta { size: 2, ..Meta::default() };
    vec![
        merge(
            key::manifest(position(), id(3), 0),
            &ManifestRow { parts: vec![named], completion: None },
        ),
        object(9, Content::Parts(meta, parts)),
        merge(key::upload(BUCKET, 0, b"key", id(3)), &UploadRow::Closed { etag: Some("e".into()) }),
    ]
}

fn parts() -> Vec<Op> {
    let row = |number, of| merge(key::part(position(), id(3), number), &part(of));
    [data(5), data(6), vec![row(1, 5), row(2, 6)]].concat()
}

/// An unacknowledged deletion reached a node that was about to leave, but not its successor.
/// The cleanup that the first node has queued must not affect the successor's rows.
#[test]
fn a_former_holder_drops_nothing_of_the_only_one() {
    for late in [object(10, Content::Deleted), completed().pop().expect("a closed upload")] {
        let mut cluster = replicas(&[held_by(1, &[0]), held_by(2, &[1])]);
        let is_deletion = late != completed().pop().expect("a closed upload");
        let there = if is_deletion { [parts(), completed()].concat() } else { parts() };
        for at in [0, 1] {
            cluster.hosts[at].change(there.clone());
        }
        cluster.hosts[0].change(vec![late]);
        cluster.adopt(&[held_by(2, &[1])]);
        cluster.pass(LONG);
        let rows = cluster.rows_of(1);
        cluster.run(0, Job::Queue);
        let after = cluster.rows_of(1);
        for table in [Table::Object, Table::Part, Table::Manifest, Table::BlockList] {
            assert_eq!(after[&table], rows[&table], "{table:?}");
        }
    }
}

/// A node gets a partition back before it has offloaded its rows.
#[test]
fn a_position_that_comes_back_is_tidied() {
    let mut cluster = three();
    cluster.everywhere(parts());
    cluster.everywhere(completed());
    cluster.adopt(&[held_by(2, &[0, 1])]);
    for at in 0..3 {
        assert_eq!(cluster.run(at, Job::Queue), Verdict::Done);
    }
    assert_eq!([0, 1, 2].map(|at| cluster.hosts[at].count(Table::Part)), [0, 0, 2]);
    cluster.adopt(&[held_by(3, &[0, 1, 2])]);
    cluster.settle();
    cluster.has(Table::Part, 0);
    cluster.has(Table::BlockList, 2);
}

#[test]
fn a_completed_upload_keeps_what_it_names_on_every_replica() {
    let mut cluster = three();
    cluster.everywhere(parts());
    cluster.everywhere(completed());
    cluster.settle();
    cluster.has(Table::Part, 0);
    cluster.has(Table::Manifest, 1);
    cluster.has(Table::BlockList, 2);
    cluster.has(Table::BlockRef, 2);
    cluster.has(Table::Intent, 0);
    cluster.has(Table::Queue, 0);
    assert_eq!(cluster.rows_of(0), cluster.rows_of(1));

    cluster.everywhere(vec![object(10, Content::Deleted)]);
    cluster.settle();
    cluster.is_empty();
}

#[test]
fn a_replica_that_does_not_know_the_manifest_drops_no_part() {
    let mut cluster = three();
    cluster.everywhere(parts());
    // Node 0 has only the closed upload row, from a node that is down now.
    cluster.hosts[0].change(completed().split_off(2));
    cluster.down.insert(2);
    cluster.run(0, Job::Queue);
    cluster.run(1, Job::Queue);
    assert_eq!(cluster.hosts[0].count(Table::Part), 2);
    assert_eq!(cluster.hosts[0].count(Table::Intent), 0);
    cluster.down.clear();
    cluster.hosts[2].change(completed());
    cluster.settle();
    cluster.has(Table::BlockList, 2);
    cluster.has(Table::Part, 0);
}

#[test]
fn an_aborted_upload_goes_everywhere() {
    let mut cluster = three();
    cluster.everywhere(parts());
    let closed = UploadRow::Closed { etag: None };
    cluster.hosts[1].change(vec![merge(key::upload(BUCKET, 0, b"key", id(3)), &closed)]);
    cluster.settle();
    cluster.is_empty();
}

#[test]
fn an_upload_that_is_aborted_here_and_completed_there_is_complete() {
    let mut cluster = three();
    cluster.everywhere(parts());
    // Two of three have completed it; the third has heard of an abort first, and of nothing else.
    let closed = UploadRow::Closed { etag: None };
    cluster.hosts[0].change(vec![merge(key::upload(BUCKET, 0, b"key", id(3)), &closed)]);
    for at in [1, 2] {
        let done = intent_row(position(), id(3), IntentRow::Done);
        cluster.hosts[at].change([completed(), vec![done]].concat());
    }
    cluster.run(0, Job::Queue);
    assert_eq!(cluster.hosts[0].count(Table::BlockList), 4, "nothing is dropped on its word");
    cluster.settle();
    cluster.has(Table::Object, 1);
    cluster.has(Table::Manifest, 1);
    cluster.has(Table::BlockList, 2);
    cluster.has(Table::Part, 0);
    cluster.has(Table::Queue, 0);
}

#[test]
fn an_abort_waits_for_whoever_may_know_of_a_completion() {
    let mut cluster = three();
    cluster.everywhere(parts());
    let closed = UploadRow::Closed { etag: None };
    cluster.hosts[0].change(vec![merge(key::upload(BUCKET, 0, b"key", id(3)), &closed)]);
    let done = intent_row(position(), id(3), IntentRow::Done);
    cluster.hosts[2].change([completed(), vec![done]].concat());
    cluster.down.insert(2);
    cluster.run(0, Job::Queue);
    assert_eq!(cluster.hosts[0].count(Table::BlockList), 4);
    // Meanwhile nobody else may complete it.
    let wanted = crate::store::Guard::Wanted { position: position(), data: id(3) };
    let batch = Batch::new(Timestamp(0), completed()).guarded(wanted);
    let outcome = cluster.hosts[1].apply(&batch);
    assert_eq!(outcome, Ok(Outcome::Refused { guard: 0 }));
    cluster.down.clear();
    cluster.settle();
    cluster.has(Table::Object, 1);
    cluster.has(Table::BlockList, 2);
}

/// A part that is sent again replaces the first; whether the object is made of the first is up to the completion.
fn part_again(cluster: &mut Cluster) {
    cluster.everywhere(parts());
    let again = merge(key::part(position(), id(3), 1), &part(7));
    cluster.everywhere([data(7), vec![again]].concat());
    cluster.pass(LONG);
    for at in 0..3 {
        cluster.run(at, Job::Queue);
    }
    cluster.has(Table::BlockList, 6);
}

#[test]
fn a_part_replaced_while_its_upload_is_completed_is_kept_if_it_is_named() {
    let mut cluster = three();
    part_again(&mut cluster);
    cluster.everywhere(completed());
    cluster.settle();
    cluster.has(Table::BlockList, 2);
    let list = key::block_list(position(), id(5), 0);
    assert!(cluster.hosts[0].store.get(Table::BlockList, &list).unwrap().is_some());
    cluster.has(Table::Queue, 0);
}

#[test]
fn a_replaced_part_goes_with_its_upload() {
    let mut cluster = three();
    part_again(&mut cluster);
    let closed = UploadRow::Closed { etag: None };
    cluster.hosts[1].change(vec![merge(key::upload(BUCKET, 0, b"key", id(3)), &closed)]);
    cluster.settle();
    cluster.is_empty();
}

pub(super) fn writing(boot: u64) -> Op {
    intent_row(position(), id(5), IntentRow::writing(boot, node(0), None))
}

#[test]
fn what_an_earlier_run_of_a_node_left_is_dropped_everywhere() {
    let mut cluster = three();
    cluster.everywhere([vec![writing(1)], data(5)].concat());
    cluster.restart();
    assert_eq!(cluster.run(0, Job::Intents), Verdict::Done);
    cluster.settle();
    cluster.is_empty();
}

#[test]
fn data_that_one_replica_knows_to_be_named_is_kept() {
    let mut cluster = three();
    cluster.everywhere([vec![writing(1)], data(5)].concat());
    let named = vec![intent_row(position(), id(5), IntentRow::Done), object(1, blocks(5))];
    cluster.hosts[2].change(named);
    cluster.restart();
    cluster.down.insert(2);
    assert_eq!(cluster.run(0, Job::Intents), Verdict::Failed, "all have to say");
    cluster.down.clear();
    assert_eq!(cluster.run(0, Job::Intents), Verdict::Done);
    cluster.settle();
    cluster.has(Table::BlockList, 2);
    cluster.has(Table::Object, 1);
    cluster.has(Table::Intent, 0);
}

#[test]
fn an_abandoned_writer_comes_too_late() {
    let mut cluster = three();
    cluster.everywhere([vec![writing(1)], data(5)].concat());
    cluster.restart();
    cluster.down.insert(2);
    cluster.run(0, Job::Intents);
    let ops = vec![intent_row(position(), id(5), IntentRow::Done), object(1, blocks(5))];
    let wanted = crate::store::Guard::Wanted { position: position(), data: id(5) };
    let batch = Batch::new(Timestamp(0), ops).guarded(wanted);
    let mut outcome = |at: usize| cluster.hosts[at].apply(&batch);
    assert_eq!(outcome(0), Ok(Outcome::Refused { guard: 0 }));
    assert_eq!(outcome(1), Ok(Outcome::Refused { guard: 0 }));
    assert!(matches!(outcome(2), Ok(Outcome::Applied(_))), "it has not heard");
}
