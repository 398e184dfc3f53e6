//! Versions of an object beside its current row.

use std::{assert_matches, collections::BTreeMap, time::Duration};

use mews_base::{
    id::{BucketId, VersionId},
    time::{Stamp, Timestamp},
};

use crate::{
    Batch, Op, Outcome, Snapshot, Table, Writer,
    apply::{DeletionDelays, apply_batch},
    map::MapStore,
    read,
    table::{
        self, CounterRow, key,
        object::{Content, Meta, MutableAttrs, ObjectRow, Tags, VersionSlot},
        queue::QueueItem,
    },
    tombstone,
};

const BUCKET: BucketId = BucketId([7; 16]);

fn row_key() -> Vec<u8> {
    key::object(BUCKET, 3, b"a/\0b")
}

fn id_at(n: u64) -> VersionId {
    VersionId::new(Stamp(n), [0; 8])
}

/// The changes of a write: the object row, and in a bucket with versioning the row of the version.
fn write_ops(n: u64, content: Content, slot: Option<VersionSlot>) -> Vec<Op> {
    let row = ObjectRow { slot, ..ObjectRow::new(id_at(n), content) };
    let inline = row.content.meta().map(|_| n.to_string().into());
    let table = Table::Object;
    let key = row_key();
    let kept = row.to_version_row(&key, false);
    let kept = kept.map(|(key, row)| Op::merge(key, &row));
    let current = Op::Merge { table, key, value: table::encode(&row), inline };
    [current].into_iter().chain(kept).collect()
}

fn put_ops(n: u64, slot: Option<VersionSlot>) -> Vec<Op> {
    let size = n.to_string().len() as u64;
    write_ops(n, Content::Inline(Meta { size, ..Meta::default() }), slot)
}

fn delete_ops(version: Option<u64>, n: u64) -> Vec<Op> {
    let tombstone = ObjectRow::new(id_at(n), Content::Deleted);
    vec![Op::merge(key::version(&row_key(), version.map(id_at)), &tombstone)]
}

fn apply_ops(store: &mut MapStore, ops: Vec<Op>) {
    let delays = DeletionDelays { block: Duration::ZERO, tombstone: Duration::ZERO };
    let outcome = apply_batch(&Batch::new(Timestamp(1), ops), store, &delays);
    assert_matches!(outcome, Ok(Outcome::Applied(_)));
}

/// The rows of the tables that all replicas must agree on, and the counters.
type ReplicaState = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

fn replica_state(store: &MapStore) -> ReplicaState {
    let mut state = ReplicaState::new();
    for table in [Table::Object, Table::Inline, Table::Counter] {
        let mut cursor = store.cursor(table, &[], None).expect("in memory");
        while cursor.advance().expect("in memory") {
            state.insert((table, cursor.key().to_vec()), cursor.value().as_wire().to_vec());
        }
    }
    state
}

fn read_text(store: &MapStore, row_key: &[u8]) -> Option<String> {
    let found = read::read_object(row_key, true, store).expect("sound")?;
    found.inline.map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

fn read_counter(store: &MapStore) -> CounterRow {
    let value = store.get(Table::Counter, &BUCKET.0).expect("in memory");
    value.map_or_else(CounterRow::default, |value| {
        table::decode(Table::Counter, &value).expect("sound")
    })
}

#[test]
fn versioned_replicas_converge_in_any_write_order() {
    let null = Some(VersionSlot::Null);
    let with_id = Some(VersionSlot::Id);
    let writes = [
        put_ops(10, None),
        write_ops(11, Content::Deleted, None),
        put_ops(12, None),
        put_ops(13, with_id),
        write_ops(14, Content::Deleted, with_id),
        put_ops(15, null),
        put_ops(16, with_id),
        delete_ops(Some(13), 17),
        put_ops(18, null),
        put_ops(19, with_id),
        delete_ops(Some(16), 20),
    ];
    let mut first = MapStore::default();
    writes.iter().for_each(|ops| apply_ops(&mut first, ops.clone()));
    let expected = replica_state(&first);
    let row_key = row_key();
    assert_eq!(read_text(&first, &row_key).as_deref(), Some("19"));
    assert_eq!(read_text(&first, &key::version(&row_key, None)).as_deref(), Some("18"));
    assert_eq!(read_text(&first, &key::version(&row_key, Some(id_at(13)))), None);
    let counted = CounterRow { objects: 1, bytes: 4, versions: 3, ..read_counter(&first) };
    assert_eq!(read_counter(&first), counted, "versions 14, 18 and 19");
    for seed in 0..500_u64 {
        let mut order: Vec<usize> = (0..writes.len()).chain([seed as usize % 11]).collect();
        let mut random = blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof();
        for last in (1..order.len()).rev() {
            let mut byte = [0];
            random.fill(&mut byte);
            order.swap(last, usize::from(byte[0]) % (last + 1));
        }
        let mut store = MapStore::default();
        order.iter().for_each(|at| apply_ops(&mut store, writes[*at].clone()));
        assert_eq!(replica_state(&store), expected, "{order:?}");
    }
}

#[test]
fn a_deleted_version_is_readable_while_it_is_current() {
    let mut store = MapStore::default();
    apply_ops(&mut store, put_ops(10, Some(VersionSlot::Id)));
    apply_ops(&mut store, delete_ops(Some(10), 11));
    let version = key::version(&row_key(), Some(id_at(10)));
    let row_key = row_key();
    assert_eq!(read_text(&store, &row_key).as_deref(), Some("10"));
    let tombstone = store.get(Table::Object, &version).expect("in memory").expect("a tombstone");
    let tombstone = tombstone.sound().expect("sound");
    let is_spent = |store: &MapStore| {
        tombstone::is_tombstone_obsolete(store, Table::Object, &version, &tombstone).expect("sound")
    };
    assert!(!is_spent(&store), "a late message would bring the version back");
    apply_ops(&mut store, put_ops(12, Some(VersionSlot::Id)));
    assert!(is_spent(&store));
    assert_eq!(
        store.get(
            Table::Inline,
            &key::inline(mews_base::id::Position::of_shard(BUCKET, 3), id_at(10))
        ),
        Ok(None)
    );
}

#[test]
fn offloading_an_object_row_keeps_the_payload_of_its_version_row() {
    let mut store = MapStore::default();
    apply_ops(&mut store, put_ops(10, Some(VersionSlot::Id)));
    let table = Table::Object;
    let row_key = row_key();
    let version = key::version(&row_key, Some(id_at(10)));
    apply_ops(&mut store, vec![Op::Forget { table, key: row_key.clone() }]);
    assert_eq!(read_text(&store, &version).as_deref(), Some("10"));
    apply_ops(&mut store, vec![Op::Forget { table, key: version }]);
    assert_eq!(replica_state(&store), ReplicaState::new());
    apply_ops(&mut store, put_ops(10, Some(VersionSlot::Id)));
    let version = key::version(&row_key, Some(id_at(10)));
    apply_ops(&mut store, vec![Op::Forget { table, key: version }]);
    assert_eq!(read_text(&store, &row_key).as_deref(), Some("10"));
}

#[test]
fn removing_an_outdated_object_row_keeps_the_null_version_payload() {
    let table = Table::Object;
    let key = row_key();
    for removal in [Op::Remove { table, key: key.clone() }, Op::Forget { table, key }] {
        let mut store = MapStore::default();
        apply_ops(&mut store, put_ops(10, None));
        apply_ops(&mut store, put_ops(10, Some(VersionSlot::Null)).split_off(1));
        apply_ops(&mut store, vec![removal]);
        assert_eq!(read_text(&store, &key::version(&row_key(), None)).as_deref(), Some("10"));
    }
}

#[test]
fn resent_null_version_keeps_the_payload_stored_under_its_id() {
    let mut store = MapStore::default();
    apply_ops(&mut store, put_ops(10, Some(VersionSlot::Id)));
    apply_ops(&mut store, put_ops(11, Some(VersionSlot::Null)));
    apply_ops(&mut store, put_ops(10, Some(VersionSlot::Null)));
    assert_eq!(
        read_text(&store, &key::version(&row_key(), Some(id_at(10)))).as_deref(),
        Some("10")
    );
}

#[test]
fn removing_the_object_row_of_a_deleted_version_deletes_its_payload() {
    let mut store = MapStore::default();
    apply_ops(&mut store, put_ops(10, Some(VersionSlot::Id)));
    apply_ops(&mut store, delete_ops(Some(10), 11));
    apply_ops(&mut store, vec![Op::Remove { table: Table::Object, key: row_key() }]);
    assert_eq!(store.rows(Table::Inline).count(), 0);
}

#[test]
fn an_object_whose_payload_is_lost_can_be_replaced() {
    let mut store = MapStore::default();
    apply_ops(&mut store, put_ops(10, None));
    let position = mews_base::id::Position::of_shard(BUCKET, 3);
    store.delete(Table::Inline, &key::inline(position, id_at(10))).expect("in memory");
    apply_ops(&mut store, put_ops(11, Some(VersionSlot::Id)));
    assert_eq!(read_text(&store, &row_key()).as_deref(), Some("11"));
    let value = store.get(Table::Object, &key::version(&row_key(), None)).expect("in memory");
    assert!(value.is_some(), "another replica may have the payload");
}

#[test]
fn deleting_a_version_unknown_to_a_replica_keeps_its_null_version() {
    let missed =
        ObjectRow { slot: Some(VersionSlot::Id), ..ObjectRow::new(id_at(11), Content::Deleted) };
    let tombstone = ObjectRow::final_tombstone(Some(&missed), id_at(13), Timestamp(0));
    let null = key::version(&row_key(), None);
    let mut store = MapStore::default();
    apply_ops(&mut store, put_ops(10, None));
    apply_ops(&mut store, vec![Op::merge(row_key(), &tombstone)]);
    assert_eq!(read_text(&store, &null).as_deref(), Some("10"));
    let jobs = store.rows(Table::Queue).map(|(_, job)| table::decode(Table::Queue, job));
    let jobs: Vec<QueueItem> = jobs.collect::<Result<_, _>>().expect("sound");
    assert!(jobs.contains(&QueueItem::Promote { key: row_key() }), "{jobs:?}");
    apply_ops(&mut store, put_ops(14, Some(VersionSlot::Id)));
    assert_eq!(read_text(&store, &null).as_deref(), Some("10"));
}

/// Collection needs the exact bytes of the stored tombstone.
#[test]
fn tombstone_is_collected_if_tagging_races_with_expiration() {
    let inline = |row: &ObjectRow| Op::Merge {
        table: Table::Object,
        key: row_key(),
        value: table::encode(row),
        inline: Some("10".into()),
    };
    let meta = Meta { size: 2, ..Meta::default() };
    let object = ObjectRow::new(id_at(10), Content::Inline(meta));
    let tags = Tags::from([("k".to_owned(), "v".to_owned())]);
    let tagged = ObjectRow { attrs: MutableAttrs::new(Stamp(12), tags.into()), ..object.clone() };
    let tombstone = ObjectRow::self_copy(&object, id_at(11), Content::Deleted);
    let expire = Op::merge(row_key(), &tombstone);
    for order in [[expire.clone(), inline(&tagged)], [inline(&tagged), expire]] {
        let mut store = MapStore::default();
        apply_ops(&mut store, vec![inline(&object)]);
        order.into_iter().for_each(|op| apply_ops(&mut store, vec![op]));
        let stored = store.get(Table::Object, &row_key()).expect("in memory").expect("a row");
        let row: ObjectRow = table::decode(Table::Object, &stored).expect("sound");
        assert_eq!((row.content, row.attrs), (Content::Deleted, tagged.attrs.clone()));
        let queued = store.rows(Table::Queue).any(|(_, item)| {
            let item: QueueItem = table::decode(Table::Queue, item).expect("sound");
            matches!(item, QueueItem::Collect { value, .. } if stored.equals(&value))
        });
        assert!(queued, "{:?}", store.rows(Table::Queue).collect::<Vec<_>>());
    }
}

#[test]
fn promotion_of_one_side_of_a_fork_does_not_hide_a_newer_version_of_the_other() {
    let with_id = Some(VersionSlot::Id);
    let meta = Meta { size: 2, ..Meta::default() };
    let old = ObjectRow { slot: with_id, ..ObjectRow::new(id_at(10), Content::Inline(meta)) };
    let deleted = ObjectRow { version: id_at(12), ..old.clone() };
    let value = table::encode(&ObjectRow::promotion(old, Some(&deleted), id_at(13), Timestamp(0)));
    let inline = Some("10".into());
    let promotion = vec![Op::Merge { table: Table::Object, key: row_key(), value, inline }];
    let newer = put_ops(11, with_id);
    let is_promotion_queued = |batches: &[&[Op]]| {
        let mut store = MapStore::default();
        batches.iter().for_each(|ops| apply_ops(&mut store, ops.to_vec()));
        let mut jobs = store.rows(Table::Queue).map(|(_, job)| table::decode(Table::Queue, job));
        jobs.any(|job| matches!(job, Ok(QueueItem::Promote { .. })))
    };
    assert!(is_promotion_queued(&[&newer, &promotion]));
    assert!(is_promotion_queued(&[&promotion, &newer[1..]]), "only the version's row arrives");
    assert!(!is_promotion_queued(&[&promotion, &put_ops(14, with_id)]));
}
