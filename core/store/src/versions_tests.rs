//! Versions of an object beside its current row.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{
    id::{BucketId, VersionId},
    time::{Stamp, Timestamp},
};

use crate::{
    Batch, Op, Outcome, Snapshot, Table, Writer,
    apply::{Delays, apply},
    digest,
    map::MapStore,
    read,
    table::{
        self, CounterRow, key,
        object::{Content, Marks, Meta, ObjectRow, Slot, Tags},
        queue::QueueItem,
    },
};

const BUCKET: BucketId = BucketId([7; 16]);

fn row_key() -> Vec<u8> {
    key::object(BUCKET, 3, b"a/\0b")
}

fn id(n: u64) -> VersionId {
    VersionId::new(Stamp(n), [0; 8])
}

/// The changes of a write: the object row, and in a bucket with versioning the row of the version.
fn write(n: u64, content: Content, slot: Option<Slot>) -> Vec<Op> {
    let row = ObjectRow { slot, ..ObjectRow::new(id(n), content) };
    let inline = row.content.meta().map(|_| n.to_string().into());
    let (table, key) = (Table::Object, row_key());
    let kept = row.kept(&key, false);
    let kept = kept.map(|(key, row)| Op::merge(key, &row));
    let current = Op::Merge { table, key, value: table::encode(&row), inline };
    [current].into_iter().chain(kept).collect()
}

fn put(n: u64, slot: Option<Slot>) -> Vec<Op> {
    let size = n.to_string().len() as u64;
    write(n, Content::Inline(Meta { size, ..Meta::default() }), slot)
}

fn delete(version: Option<u64>, n: u64) -> Vec<Op> {
    let tombstone = ObjectRow::new(id(n), Content::Deleted);
    vec![Op::merge(key::version(&row_key(), version.map(id)), &tombstone)]
}

fn run(store: &mut MapStore, ops: Vec<Op>) {
    let delays = Delays { block: Duration::ZERO, tombstone: Duration::ZERO };
    let outcome = apply(&Batch::new(Timestamp(1), ops), store, &delays);
    assert!(matches!(outcome, Ok(Outcome::Applied(_))), "{outcome:?}");
}

/// The rows of the tables that all replicas must agree on, and the counters.
type State = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

fn state(store: &MapStore) -> State {
    let mut state = State::new();
    for table in [Table::Object, Table::Inline, Table::Counter] {
        let mut cursor = store.cursor(table, &[], None).expect("in memory");
        while cursor.advance().expect("in memory") {
            state.insert((table, cursor.key().to_vec()), cursor.value().to_vec());
        }
    }
    state
}

fn payload(store: &MapStore, row_key: &[u8]) -> Option<String> {
    let found = read::object(row_key, true, store).expect("sound")?;
    found.inline.map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

fn counter(store: &MapStore) -> CounterRow {
    let value = store.get(Table::Counter, &BUCKET.0).expect("in memory");
    value.map_or_else(CounterRow::default, |value| {
        table::decode(Table::Counter, &value).expect("sound")
    })
}

#[test]
fn replicas_agree_in_whatever_order_writes_arrive() {
    let (null, with_id) = (Some(Slot::Null), Some(Slot::Id));
    let writes = [
        put(10, None),
        write(11, Content::Deleted, None),
        put(12, None),
        put(13, with_id),
        write(14, Content::Deleted, with_id),
        put(15, null),
        put(16, with_id),
        delete(Some(13), 17),
        put(18, null),
        put(19, with_id),
        delete(Some(16), 20),
    ];
    let mut first = MapStore::default();
    writes.iter().for_each(|ops| run(&mut first, ops.clone()));
    let (expected, row_key) = (state(&first), row_key());
    assert_eq!(payload(&first, &row_key).as_deref(), Some("19"));
    assert_eq!(payload(&first, &key::version(&row_key, None)).as_deref(), Some("18"));
    assert_eq!(payload(&first, &key::version(&row_key, Some(id(13)))), None);
    let counted = CounterRow { objects: 1, bytes: 4, versions: 3, ..CounterRow::default() };
    assert_eq!(counter(&first), counted, "versions 14, 18 and 19");
    for seed in 0..500_u64 {
        let mut order: Vec<usize> = (0..writes.len()).chain([seed as usize % 11]).collect();
        let mut random = blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof();
        for last in (1..order.len()).rev() {
            let mut byte = [0];
            random.fill(&mut byte);
            order.swap(last, usize::from(byte[0]) % (last + 1));
        }
        let mut store = MapStore::default();
        order.iter().for_each(|at| run(&mut store, writes[*at].clone()));
        assert_eq!(state(&store), expected, "{order:?}");
    }
}

#[test]
fn a_deleted_version_is_readable_while_it_is_current() {
    let mut store = MapStore::default();
    run(&mut store, put(10, Some(Slot::Id)));
    run(&mut store, delete(Some(10), 11));
    let (row_key, version) = (row_key(), key::version(&row_key(), Some(id(10))));
    assert_eq!(payload(&store, &row_key).as_deref(), Some("10"));
    let tombstone = store.get(Table::Object, &version).expect("in memory").expect("a tombstone");
    let is_spent = |store: &MapStore| {
        digest::is_spent(store, Table::Object, &version, &tombstone).expect("sound")
    };
    assert!(!is_spent(&store), "a late message would bring the version back");
    run(&mut store, put(12, Some(Slot::Id)));
    assert!(is_spent(&store));
    assert_eq!(
        store
            .get(Table::Inline, &key::inline(mews_base::id::Position::of_shard(BUCKET, 3), id(10))),
        Ok(None)
    );
}

#[test]
fn a_node_that_forgets_a_current_row_keeps_the_payload_of_its_version() {
    let mut store = MapStore::default();
    run(&mut store, put(10, Some(Slot::Id)));
    let (table, row_key) = (Table::Object, row_key());
    let version = key::version(&row_key, Some(id(10)));
    run(&mut store, vec![Op::Forget { table, key: row_key.clone() }]);
    assert_eq!(payload(&store, &version).as_deref(), Some("10"));
    run(&mut store, vec![Op::Forget { table, key: version }]);
    assert_eq!(state(&store), State::new());
    run(&mut store, put(10, Some(Slot::Id)));
    let version = key::version(&row_key, Some(id(10)));
    run(&mut store, vec![Op::Forget { table, key: version }]);
    assert_eq!(payload(&store, &row_key).as_deref(), Some("10"));
}

#[test]
fn a_null_version_keeps_its_payload_when_its_outdated_object_row_goes() {
    let (table, key) = (Table::Object, row_key());
    for removal in [Op::Remove { table, key: key.clone() }, Op::Forget { table, key }] {
        let mut store = MapStore::default();
        run(&mut store, put(10, None));
        run(&mut store, put(10, Some(Slot::Null)).split_off(1));
        run(&mut store, vec![removal]);
        assert_eq!(payload(&store, &key::version(&row_key(), None)).as_deref(), Some("10"));
    }
}

#[test]
fn a_null_version_that_was_given_an_id_keeps_its_payload_when_it_arrives_again() {
    let mut store = MapStore::default();
    run(&mut store, put(10, Some(Slot::Id)));
    run(&mut store, put(11, Some(Slot::Null)));
    run(&mut store, put(10, Some(Slot::Null)));
    assert_eq!(payload(&store, &key::version(&row_key(), Some(id(10)))).as_deref(), Some("10"));
}

#[test]
fn an_outdated_object_row_takes_the_payload_of_its_deleted_version_along() {
    let mut store = MapStore::default();
    run(&mut store, put(10, Some(Slot::Id)));
    run(&mut store, delete(Some(10), 11));
    run(&mut store, vec![Op::Remove { table: Table::Object, key: row_key() }]);
    assert_eq!(store.rows(Table::Inline).count(), 0);
}

#[test]
fn an_object_whose_payload_is_lost_can_be_replaced() {
    let mut store = MapStore::default();
    run(&mut store, put(10, None));
    let position = mews_base::id::Position::of_shard(BUCKET, 3);
    store.delete(Table::Inline, &key::inline(position, id(10))).expect("in memory");
    run(&mut store, put(11, Some(Slot::Id)));
    assert_eq!(payload(&store, &row_key()).as_deref(), Some("11"));
    let value = store.get(Table::Object, &key::version(&row_key(), None)).expect("in memory");
    assert!(value.is_some(), "another replica may have the payload");
}

#[test]
fn the_deletion_of_a_version_that_a_replica_has_missed_keeps_the_null_version() {
    let missed = ObjectRow { slot: Some(Slot::Id), ..ObjectRow::new(id(11), Content::Deleted) };
    let tombstone = ObjectRow::last_deleted(Some(&missed), id(13), Timestamp(0));
    let null = key::version(&row_key(), None);
    let mut store = MapStore::default();
    run(&mut store, put(10, None));
    run(&mut store, vec![Op::merge(row_key(), &tombstone)]);
    assert_eq!(payload(&store, &null).as_deref(), Some("10"));
    let jobs = store.rows(Table::Queue).map(|(_, job)| table::decode(Table::Queue, job));
    let jobs: Vec<QueueItem> = jobs.collect::<Result<_, _>>().expect("sound");
    assert!(jobs.contains(&QueueItem::Promote { key: row_key() }), "{jobs:?}");
    run(&mut store, put(14, Some(Slot::Id)));
    assert_eq!(payload(&store, &null).as_deref(), Some("10"));
}

/// Collection needs the exact bytes of the stored tombstone.
#[test]
fn an_expired_object_that_gets_tags_at_the_same_time_is_collected() {
    let inline = |row: &ObjectRow| Op::Merge {
        table: Table::Object,
        key: row_key(),
        value: table::encode(row),
        inline: Some("10".into()),
    };
    let meta = Meta { size: 2, ..Meta::default() };
    let object = ObjectRow::new(id(10), Content::Inline(meta));
    let tags = Tags::from([("k".to_owned(), "v".to_owned())]);
    let tagged = ObjectRow { marks: Marks::new(Stamp(12), tags.into()), ..object.clone() };
    let tombstone = ObjectRow::copy_of(&object, id(11), Content::Deleted);
    let expire = Op::merge(row_key(), &tombstone);
    for order in [[expire.clone(), inline(&tagged)], [inline(&tagged), expire]] {
        let mut store = MapStore::default();
        run(&mut store, vec![inline(&object)]);
        order.into_iter().for_each(|op| run(&mut store, vec![op]));
        let stored = store.get(Table::Object, &row_key()).expect("in memory").expect("a row");
        let row: ObjectRow = table::decode(Table::Object, &stored).expect("sound");
        assert_eq!((row.content, row.marks), (Content::Deleted, tagged.marks.clone()));
        let queued = store.rows(Table::Queue).any(|(_, item)| {
            let item: QueueItem = table::decode(Table::Queue, item).expect("sound");
            matches!(item, QueueItem::Collect { value, .. } if value == stored)
        });
        assert!(queued, "{:?}", store.rows(Table::Queue).collect::<Vec<_>>());
    }
}
