#[path = "apply_bucket_tests.rs"]
mod buckets;

use std::{assert_matches, collections::BTreeMap};

use bytes::Bytes;
use mews_base::{
    id::{BucketId, NodeId, Position, VersionId},
    time::Stamp,
};
use proptest::{collection::vec, prelude::*};

use super::*;
use crate::{
    Guard, Snapshot, Superseded,
    map::MapStore,
    read::read_count,
    table::{
        CounterRow,
        access::{AccessKeyRow, BucketRow, Lww, Permissions, SettingRow},
        encode,
        object::{BlockListRef, Content, ManifestRef, Meta},
    },
};

const DELAYS: DeletionDelays =
    DeletionDelays { block: Duration::from_mins(10), tombstone: Duration::from_hours(24) };
const NOW: Timestamp = Timestamp(1_000_000);
const BUCKET: BucketId = BucketId([5; 16]);

fn version_at(at: u64) -> VersionId {
    VersionId::new(Stamp(at), [7; 8])
}

fn object_key() -> Vec<u8> {
    key::object(BUCKET, 0, b"key")
}

fn shard_position() -> Position {
    Position::of_shard(BUCKET, 0)
}

fn sized_meta(size: u64) -> Meta {
    Meta { size, ..Meta::default() }
}

fn block_content(size: u64, data: u64) -> Content {
    Content::Blocks(sized_meta(size), BlockListRef { data: version_at(data), block_max: 1 })
}

fn object_op(at: u64, content: Content) -> Op {
    let inline = matches!(content, Content::Inline(_)).then(|| payload_at(at));
    let value = encode(&ObjectRow::new(version_at(at), content));
    Op::Merge { table: Table::Object, key: object_key(), value, inline }
}

fn payload_at(at: u64) -> Bytes {
    Bytes::from(format!("payload of {at}"))
}

fn merge_op<R: merge::Row>(key: Vec<u8>, row: &R) -> Op {
    Op::Merge { table: R::TABLE, key, value: encode(row), inline: None }
}

fn apply_ops(store: &mut MapStore, ops: Vec<Op>) -> Applied {
    match apply_batch(&Batch::new(NOW, ops), store, &DELAYS) {
        Ok(Outcome::Applied(applied)) => applied,
        other => panic!("an unguarded batch came to {other:?}"),
    }
}

fn apply_guard(store: &mut MapStore, guard: Guard) -> Outcome {
    let batch = Batch::new(NOW, Vec::new()).with_guard(guard);
    apply_batch(&batch, store, &DELAYS).expect("the rows decode")
}

fn is_refused(store: &mut MapStore, guard: Guard) -> bool {
    apply_guard(store, guard) == Outcome::Refused { guard: 0 }
}

fn queued_jobs(store: &MapStore) -> Vec<(Timestamp, QueueItem)> {
    let entry = |(key, value): (&[u8], &[u8])| {
        let due = key[..8].try_into().expect("eight bytes of due time");
        let job = table::decode(Table::Queue, value).expect("a queued job");
        (Timestamp(u64::from_be_bytes(due)), job)
    };
    store.rows(Table::Queue).map(entry).collect()
}

fn read_counters(store: &MapStore) -> CounterRow {
    read_count(store, Table::Counter, &BUCKET.0).expect("the row decodes").expect("it is sound")
}

fn read_refcount(store: &MapStore, block: Hash) -> Option<u64> {
    let value = store.get(Table::BlockCount, &key::block_count(block)).expect("a map");
    value.map(|value| {
        let row: BlockCountRow = table::decode(Table::BlockCount, &value).expect("a count");
        row.refs
    })
}

#[test]
fn overwrite_replaces_inline_payload_and_updates_counters() {
    let mut store = MapStore::default();
    apply_ops(&mut store, vec![object_op(1, Content::Inline(sized_meta(10)))]);
    assert_eq!(
        read_counters(&store),
        CounterRow { objects: 1, bytes: 10, metadata: 151, ..CounterRow::default() }
    );
    apply_ops(&mut store, vec![object_op(2, Content::Inline(sized_meta(4)))]);
    assert_eq!(
        read_counters(&store),
        CounterRow { objects: 1, bytes: 4, metadata: 151, ..CounterRow::default() }
    );
    let payloads: Vec<_> = store.rows(Table::Inline).collect();
    assert_eq!(payloads, [(&key::inline(shard_position(), version_at(2))[..], &payload_at(2)[..])]);
    assert_eq!(queued_jobs(&store), []);
}

#[test]
fn tombstone_deletes_inline_payload_and_queues_its_collection() {
    let mut store = MapStore::default();
    apply_ops(&mut store, vec![object_op(1, Content::Inline(sized_meta(10)))]);
    apply_ops(&mut store, vec![object_op(2, Content::Deleted)]);
    assert_eq!(store.rows(Table::Inline).count(), 0);
    assert_eq!(store.rows(Table::Counter).count(), 0, "a row of zeros is no row");
    let value = encode(&ObjectRow::new(version_at(2), Content::Deleted));
    let job = QueueItem::Collect {
        table: u8::from(Table::Object),
        key: object_key(),
        value,
        since: None,
    };
    assert_eq!(queued_jobs(&store), [(NOW.after(DELAYS.tombstone), job)]);
}

#[test]
fn older_object_version_is_reported_as_superseded() {
    let mut store = MapStore::default();
    apply_ops(&mut store, vec![object_op(5, Content::Inline(sized_meta(10)))]);
    let applied = apply_ops(&mut store, vec![object_op(3, Content::Inline(sized_meta(4)))]);
    assert_eq!(applied.superseded_by, Some(Stamp(5)));
    assert_eq!(read_counters(&store).bytes, 10);
    assert_eq!(store.rows(Table::Inline).count(), 1, "the loser's payload is not kept");
    let applied = apply_ops(&mut store, vec![object_op(5, Content::Inline(sized_meta(10)))]);
    assert_eq!(applied.superseded_by, None, "the same row again is no news");
}

#[test]
fn superseded_write_reports_whether_it_was_stored_before() {
    let mut store = MapStore::default();
    apply_ops(&mut store, vec![object_op(5, Content::Deleted)]);
    apply_ops(&mut store, vec![object_op(7, Content::Deleted)]);
    let late = |op, version| (op, Superseded { op, by: Stamp(7), stood: Some(version == 5) });
    let applied =
        apply_ops(&mut store, vec![object_op(5, Content::Deleted), object_op(6, Content::Deleted)]);
    for (op, superseded) in [late(0, 5), late(1, 6)] {
        assert_eq!(applied.find_superseded(op), Some(superseded));
    }
    assert_eq!(applied.find_superseded(2), None);
}

#[test]
fn data_of_superseded_version_is_dropped_in_any_arrival_order() {
    let winner = || object_op(9, Content::Inline(sized_meta(1)));
    let parts = ManifestRef {
        upload: version_at(3),
        count: 1,
        pages: vec![0],
        completion: None,
        has_own_pages: false,
    };
    let losers = [
        (
            block_content(10, 4),
            QueueItem::DropData {
                position: shard_position(),
                data: version_at(4),
                unless: Some(object_key()),
            },
        ),
        (
            Content::Parts(sized_meta(10), parts),
            QueueItem::DropUpload {
                position: shard_position(),
                upload: version_at(3),
                unless: Some(object_key()),
                aborted: None,
            },
        ),
    ];
    for (content, job) in losers {
        let mut replaced = MapStore::default();
        let mut late = MapStore::default();
        apply_ops(&mut replaced, vec![object_op(5, content.clone()), winner()]);
        apply_ops(&mut late, vec![winner(), object_op(5, content)]);
        assert_eq!(queued_jobs(&replaced), [(NOW.after(DELAYS.block), job)]);
        assert_eq!(replaced, late);
    }
}

#[test]
fn overwrite_with_the_same_data_id_keeps_the_data() {
    let mut store = MapStore::default();
    apply_ops(
        &mut store,
        vec![object_op(5, block_content(10, 4)), object_op(6, block_content(10, 4))],
    );
    assert_eq!(queued_jobs(&store), []);
}

#[test]
fn closing_an_upload_decrements_its_counter_and_queues_cleanup() {
    let open = UploadRow::Open(Default::default());
    let key = key::upload(BUCKET, 0, b"key", version_at(3));
    let position = shard_position();
    let jobs = [
        (Some("e".to_owned()), QueueItem::TidyUpload { position, upload: version_at(3) }),
        (
            None,
            QueueItem::DropUpload {
                position,
                upload: version_at(3),
                unless: None,
                aborted: Some(object_key()),
            },
        ),
    ];
    for (etag, job) in jobs {
        let mut store = MapStore::default();
        apply_ops(&mut store, vec![merge_op(key.clone(), &open)]);
        assert_eq!(read_counters(&store).uploads, 1);
        let live = Guard::Live { table: Table::Upload, key: key.clone() };
        assert!(!is_refused(&mut store, live.clone()));
        let closed = UploadRow::Closed { etag };
        apply_ops(&mut store, vec![merge_op(key.clone(), &closed)]);
        apply_ops(&mut store, vec![merge_op(key.clone(), &open), merge_op(key.clone(), &closed)]);
        assert_eq!(read_counters(&store).uploads, 0);
        assert!(is_refused(&mut store, live));
        let table = u8::from(Table::Upload);
        let value = encode(&closed);
        let collect = QueueItem::Collect { table, key: key.clone(), value, since: None };
        assert_eq!(queued_jobs(&store), [(NOW, job), (NOW.after(DELAYS.tombstone), collect)]);
        apply_ops(&mut store, vec![Op::Remove { table: Table::Upload, key: key.clone() }]);
        assert_eq!((store.rows(Table::Upload).count(), queued_jobs(&store).len()), (0, 2));
    }
}

#[test]
fn later_upload_of_the_same_part_wins() {
    let part = |data| PartRow {
        data: version_at(data),
        size: 1,
        block_max: 1,
        etag: String::new(),
        checksum: None,
        salt: None,
        finished: None,
    };
    let key = key::part(shard_position(), version_at(1), 7);
    for order in [[4, 6], [6, 4]] {
        let mut store = MapStore::default();
        apply_ops(&mut store, order.map(|data| merge_op(key.clone(), &part(data))).into());
        apply_ops(&mut store, vec![merge_op(key.clone(), &part(6))]);
        assert_eq!(store.get(Table::Part, &key), Ok(Some(Stored::Sound(encode(&part(6))))));
        let dropped = QueueItem::DropPart {
            position: shard_position(),
            upload: version_at(1),
            data: version_at(4),
            since: None,
        };
        assert_eq!(queued_jobs(&store), [(NOW, dropped)]);
    }
}

#[test]
fn finished_intent_is_queued_for_tombstone_collection() {
    let key = key::intent(shard_position(), version_at(1));
    let mut store = MapStore::default();
    apply_ops(
        &mut store,
        vec![merge_op(key.clone(), &IntentRow::writing(1, NodeId([1; 32]), None))],
    );
    assert_eq!(queued_jobs(&store), []);
    apply_ops(
        &mut store,
        vec![merge_op(key.clone(), &IntentRow::Done), merge_op(key.clone(), &IntentRow::Done)],
    );
    apply_ops(
        &mut store,
        vec![merge_op(key.clone(), &IntentRow::writing(1, NodeId([1; 32]), None))],
    );
    let table = u8::from(Table::Intent);
    let value = encode(&IntentRow::Done);
    let collect = QueueItem::Collect { table, key, value, since: None };
    assert_eq!(queued_jobs(&store), [(NOW.after(DELAYS.tombstone), collect)]);
}

#[test]
fn block_that_arrives_after_the_drop_of_its_reference_is_reaped() {
    let block = Hash([9; 32]);
    let row_key = key::block_ref(block, version_at(1));
    let mut store = MapStore::default();
    apply_ops(&mut store, vec![merge_op(row_key.clone(), &BlockRefRow::Dropped)]);
    let late = Batch::new(NOW, vec![merge_op(row_key, &BlockRefRow::Live { owner: None })]);
    apply_batch(&late, &mut store, &DELAYS).unwrap();
    assert_eq!(read_refcount(&store, block), None, "no file has arrived");
    apply_batch(&late.with_stored_block(block), &mut store, &DELAYS).unwrap();
    assert!(queued_jobs(&store).contains(&(NOW.after(DELAYS.block), QueueItem::Reap { block })));
    assert_eq!(apply_ops(&mut store, vec![Op::Reap { block }]).reaped, [block]);
}

#[test]
fn only_unreferenced_blocks_are_reaped() {
    let block = Hash([9; 32]);
    let reference = |data| {
        merge_op(key::block_ref(block, version_at(data)), &BlockRefRow::Live { owner: None })
    };
    let remove = |data| {
        let key = key::block_ref(block, version_at(data));
        Op::Remove { table: Table::BlockRef, key }
    };
    let mut store = MapStore::default();
    assert!(is_refused(&mut store, Guard::Held { block }));
    apply_ops(&mut store, vec![reference(1), reference(2), reference(2)]);
    assert_eq!(read_refcount(&store, block), Some(2));
    apply_ops(&mut store, vec![remove(1), remove(1)]);
    assert_eq!((read_refcount(&store, block), queued_jobs(&store)), (Some(1), vec![]));
    let dropped = merge_op(key::block_ref(block, version_at(2)), &BlockRefRow::Dropped);
    apply_ops(&mut store, vec![dropped, reference(2), remove(2)]);
    assert_eq!(read_refcount(&store, block), Some(0));
    let table = u8::from(Table::BlockRef);
    let value = encode(&BlockRefRow::Dropped);
    let collect =
        QueueItem::Collect { table, key: key::block_ref(block, version_at(2)), value, since: None };
    let reap = (NOW.after(DELAYS.block), QueueItem::Reap { block });
    assert_eq!(queued_jobs(&store), [reap, (NOW.after(DELAYS.tombstone), collect)]);
    assert!(!is_refused(&mut store, Guard::Held { block }), "the file is still there");

    // A new reference before the block is reaped.
    apply_ops(&mut store, vec![reference(3)]);
    assert_eq!(apply_ops(&mut store, vec![Op::Reap { block }]).reaped, []);
    apply_ops(&mut store, vec![remove(3)]);
    assert_eq!(apply_ops(&mut store, vec![Op::Reap { block }]).reaped, [block]);
    assert_eq!(read_refcount(&store, block), None);
    assert_eq!(apply_ops(&mut store, vec![Op::Reap { block }]).reaped, []);
}

#[test]
fn guards_check_the_state_before_the_batch() {
    let mut store = MapStore::default();
    let key = object_key();
    let absent = Guard::Absent { table: Table::Object, key: key.clone() };
    let batch = Batch::new(NOW, vec![object_op(1, Content::Inline(sized_meta(1)))])
        .with_guard(absent.clone());
    assert_matches!(apply_batch(&batch, &mut store, &DELAYS), Ok(Outcome::Applied(_)));
    let before = store.clone();
    assert_eq!(apply_batch(&batch, &mut store, &DELAYS), Ok(Outcome::Refused { guard: 0 }));
    assert_eq!(store, before, "a refused batch changes nothing");

    let newest = |at| Guard::Newest { key: key.clone(), version: version_at(at) };
    assert!(is_refused(&mut store, newest(1)) && !is_refused(&mut store, newest(2)));
    assert!(is_refused(&mut store, Guard::Empty { bucket: BUCKET }));
    let value = store.get(Table::Object, &key).expect("a map").expect("the row");
    let unchanged = Guard::Unchanged { table: Table::Object, key: key.clone(), value };
    assert!(!is_refused(&mut store, unchanged.clone()));

    apply_ops(&mut store, vec![object_op(2, Content::Deleted)]);
    assert!(is_refused(&mut store, unchanged));
    assert!(!is_refused(&mut store, absent), "a tombstone is nobody");
    assert!(is_refused(&mut store, Guard::Live { table: Table::Object, key }));
    assert!(!is_refused(&mut store, Guard::Empty { bucket: BUCKET }));
}

#[test]
fn invalid_batches_are_errors() {
    let merge = |table, key: &[u8], value: Vec<u8>| Op::Merge {
        table,
        key: key.to_vec(),
        value,
        inline: None,
    };
    let bad = [
        merge(Table::Object, &object_key(), vec![]),
        merge(Table::Object, &object_key(), vec![UNKNOWN_ROW_VERSION, 0xa0]),
        merge(
            Table::Object,
            &object_key(),
            encode(&ObjectRow::new(version_at(1), Content::Inline(sized_meta(1)))),
        ),
        merge(Table::BlockRef, b"short", encode(&BlockRefRow::Live { owner: None })),
        merge(
            Table::BlockCount,
            &[0; 32],
            encode(&BlockCountRow { refs: 1, ..BlockCountRow::default() }),
        ),
        merge(Table::Counter, &BUCKET.0, encode(&CounterRow::default())),
        merge(Table::Meta, crate::FORMAT_KEY, b"mine".to_vec()),
        Op::Remove { table: Table::Counter, key: BUCKET.0.to_vec() },
        Op::Remove { table: Table::Meta, key: crate::BOOT_COUNT_KEY.to_vec() },
    ];
    for op in bad {
        let batch = Batch::new(NOW, vec![op]);
        let error = apply_batch(&batch, &mut MapStore::default(), &DELAYS);
        assert_matches!(error, Err(StoreError::Damaged { .. }), "{batch:?} gave {error:?}");
    }
}

const UNKNOWN_ROW_VERSION: u8 = table::ROW_VERSION + 1;

#[test]
fn counter_stops_at_zero_and_requests_a_recount() {
    let mut store = MapStore::default();
    apply_ops(&mut store, vec![object_op(1, Content::Inline(sized_meta(1)))]);
    store.delete(Table::Counter, &BUCKET.0).expect("a map");
    assert_eq!(recount::is_pending(&store), Ok(false));
    apply_ops(&mut store, vec![object_op(2, Content::Deleted)]);
    assert_eq!(read_counters(&store), CounterRow::default());
    assert_eq!(recount::is_pending(&store), Ok(true));
}

fn open_upload_row() -> UploadRow {
    UploadRow::Open(Default::default())
}

fn part_op(upload: u64, number: u16, data: u64, size: u64) -> Op {
    let data = version_at(data);
    let etag = String::new();
    let part =
        PartRow { data, size, block_max: 1, etag, checksum: None, salt: None, finished: None };
    merge_op(key::part(shard_position(), version_at(upload), number), &part)
}

#[test]
fn parts_are_counted_while_their_upload_is_open() {
    let mut store = MapStore::default();
    let upload = key::upload(BUCKET, 0, b"key", version_at(3));
    apply_ops(&mut store, vec![part_op(3, 1, 10, 100), part_op(9, 1, 10, 7)]);
    assert_eq!(read_counters(&store).parts, 0, "nobody knows whose they are");
    apply_ops(
        &mut store,
        vec![merge_op(upload.clone(), &open_upload_row()), part_op(3, 2, 11, 20)],
    );
    assert_eq!(read_counters(&store).parts, 120);
    apply_ops(&mut store, vec![part_op(3, 1, 12, 50)]);
    assert_eq!(read_counters(&store).parts, 70, "sent again");
    apply_ops(&mut store, vec![merge_op(upload, &UploadRow::Closed { etag: None })]);
    apply_ops(&mut store, vec![part_op(3, 3, 13, 5)]);
    assert_eq!(read_counters(&store), CounterRow::default());
    assert_eq!(store.rows(Table::OpenUpload).count(), 0);
}

/// Two uploads of a bucket are stored, replaced, ended, removed and handed over, in any order.
fn any_upload_op() -> impl Strategy<Value = Op> {
    let upload = |upload| key::upload(BUCKET, 0, b"key", version_at(upload));
    let part = |upload, number| key::part(shard_position(), version_at(upload), number);
    prop_oneof![
        2 => (0..2_u64).prop_map(move |at| merge_op(upload(at), &open_upload_row())),
        1 => (0..2_u64).prop_map(move |at| merge_op(upload(at), &UploadRow::Closed { etag: None })),
        1 => (0..2_u64).prop_map(move |at| Op::Remove { table: Table::Upload, key: upload(at) }),
        1 => (0..2_u64).prop_map(move |at| Op::Forget { table: Table::Upload, key: upload(at) }),
        4 => (0..2_u64, 1..3_u16, 1..5_u64)
            .prop_map(|(at, number, data)| part_op(at, number, data, data * 10)),
        1 => (0..2_u64, 1..3_u16)
            .prop_map(move |(at, number)| Op::Remove { table: Table::Part, key: part(at, number) }),
        1 => (0..2_u64, 1..3_u16)
            .prop_map(move |(at, number)| Op::Forget { table: Table::Part, key: part(at, number) }),
    ]
}

type EncodedRows = Vec<(Vec<u8>, Vec<u8>)>;

/// The tables on which all replicas must agree. The queue may differ: it holds this node's own
/// work.
fn replicated_tables(store: &MapStore) -> BTreeMap<Table, EncodedRows> {
    let tables = [Table::Object, Table::Inline, Table::Counter, Table::BlockRef, Table::BlockCount];
    let rows = |table| store.rows(table).map(|(k, v)| (k.to_vec(), v.to_vec())).collect();
    tables.into_iter().map(|table| (table, rows(table))).collect()
}

fn any_op() -> impl Strategy<Value = Op> {
    let content = prop_oneof![
        Just(Content::Deleted),
        Just(Content::Inline(sized_meta(3))),
        Just(block_content(5, 1)),
    ];
    let reference =
        prop_oneof![Just(BlockRefRow::Live { owner: None }), Just(BlockRefRow::Dropped)];
    prop_oneof![
        // A version has one content, as in practice.
        (1..6_u64, content).prop_map(|(at, content)| {
            let kind = match content {
                Content::Deleted | Content::Marker => 0,
                Content::Inline(_) => 1,
                Content::Blocks(..) | Content::Parts(..) => 2,
            };
            object_op(at * 3 + kind, content)
        }),
        (0..2_u8, 1..3_u64, reference).prop_map(|(hash, data, reference)| {
            merge_op(key::block_ref(Hash([hash; 32]), version_at(data)), &reference)
        }),
    ]
}

proptest! {
    #[test]
    fn upload_counters_equal_a_recount(batches in vec(vec(any_upload_op(), 1..4), 1..20)) {
        let mut store = MapStore::default();
        for ops in batches {
            apply_ops(&mut store, ops);
        }
        let question = recount::RecountQuery::Bucket { bucket: BUCKET, shards: 1 };
        let recounted = recount::run_recount(&question, &store).expect("the rows decode");
        prop_assert_eq!(recounted.corrections, []);
    }

    #[test]
    fn replicas_converge_in_any_row_order(
        (ops, shuffled) in vec(any_op(), 1..12).prop_flat_map(|ops| {
            (Just(ops.clone()), Just(ops).prop_shuffle())
        }),
        again in 0..12_usize,
    ) {
        let mut a = MapStore::default();
        let mut b = MapStore::default();
        apply_ops(&mut a, ops);
        let again: Vec<_> = shuffled.iter().take(again).cloned().collect();
        apply_ops(&mut b, shuffled);
        apply_ops(&mut b, again);
        let mut a = replicated_tables(&a);
        let mut b = replicated_tables(&b);
        // Removes counts of zero: a block that lost all its references has one only where it ever
        // had a live reference.
        for side in [&mut a, &mut b] {
            let counted = |value: &[u8]| {
                let row: BlockCountRow = table::decode(Table::BlockCount, value).expect("a count");
                row.refs
            };
            side.entry(Table::BlockCount).or_default().retain(|(_, value)| counted(value) > 0);
        }
        prop_assert_eq!(a, b);
    }
}

/// An upload was completed or aborted while one of its parts was on its way, and the node has
/// forgotten its row. Only the intent is left.
#[test]
fn part_arriving_after_its_upload_ended_is_dropped() {
    for end in [IntentRow::Done, IntentRow::Dropped] {
        let upload = version_at(3);
        let data = version_at(5);
        let mut store = MapStore::default();
        apply_ops(&mut store, vec![merge_op(key::intent(shard_position(), upload), &end)]);
        let queued = store.count(Table::Queue).unwrap();
        let part = PartRow {
            data,
            size: 1,
            block_max: 1,
            etag: String::new(),
            checksum: None,
            salt: None,
            finished: None,
        };
        let part = merge_op(key::part(shard_position(), upload, 1), &part);
        apply_ops(&mut store, vec![part.clone()]);
        assert_eq!(store.count(Table::Queue), Ok(queued), "a replica brings it again");
        apply_ops(
            &mut store,
            vec![part, merge_op(key::intent(shard_position(), data), &IntentRow::Done)],
        );
        assert_eq!(store.count(Table::Part), Ok(0));
        let job = QueueItem::DropPart { position: shard_position(), upload, data, since: None };
        assert!(queued_jobs(&store).contains(&(NOW, job)), "after {end:?}");
    }
}

/// The queued job may be running, and have read the state before the latest change.
#[test]
fn job_queued_twice_for_the_same_time_gets_two_rows() {
    let mut store = MapStore::default();
    let job = QueueItem::Reap { block: Hash([1; 32]) };
    for _ in 0..2 {
        apply_ops(&mut store, vec![Op::Enqueue { due: NOW, job: job.clone() }]);
    }
    let rows: Vec<_> = store.rows(Table::Queue).map(|(_, value)| value.to_vec()).collect();
    assert_eq!(rows, [table::encode(&job), table::encode(&job)]);
}

#[test]
fn block_queued_twice_for_a_later_time_keeps_that_time() {
    let mut store = MapStore::default();
    let job = QueueItem::Reap { block: Hash([1; 32]) };
    let due = Timestamp(NOW.0 + 1000);
    for _ in 0..2 {
        apply_ops(&mut store, vec![Op::Enqueue { due, job: job.clone() }]);
    }
    assert_eq!(queued_jobs(&store), [(due, job)]);
}
