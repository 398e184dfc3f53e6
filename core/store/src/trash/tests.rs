//! The hooks and the reads of the trash.

use std::time::Duration;

use mews_base::{
    id::{BucketId, VersionId},
    time::Stamp,
};

use super::*;
use crate::{
    Answer, Batch, Op, Stored, Writer,
    apply::{DeletionDelays, apply_batch},
    map::MapStore,
    table::{
        access::{BucketRow, SettingRow},
        object::{Content, Meta, ObjectRow, VersionSlot},
    },
};

const BUCKET: BucketId = BucketId([7; 16]);
const NOW: Timestamp = Timestamp(1000);

fn create_store(budget: u64, keeps_from: u64) -> MapStore {
    let mut store = MapStore::default();
    let switch = TrashSwitch { budget, keeps_from: Timestamp(keeps_from), ..Default::default() };
    store.put(Table::Meta, SWITCH_KEY, &table::encode(&switch)).unwrap();
    store.put(Table::Meta, ADDED_KEY, &table::encode(&0_u64)).unwrap();
    store
}

fn apply_ops(store: &mut MapStore, ops: impl IntoIterator<Item = Op>) {
    let delays = DeletionDelays { block: Duration::ZERO, tombstone: Duration::ZERO };
    apply_batch(&Batch::new(NOW, ops.into_iter().collect()), store, &delays)
        .unwrap()
        .assert_applied();
}

fn id_at(time: u64) -> VersionId {
    VersionId::new(Stamp::from_wall(Timestamp(time)), [0; 8])
}

fn row_key(name: &str) -> Vec<u8> {
    key::object(BUCKET, key::shard_of(name.as_bytes(), 16), name.as_bytes())
}

fn build_row(time: u64) -> ObjectRow {
    ObjectRow::new(id_at(time), Content::Inline(Meta { size: 16, ..Meta::default() }))
}

/// The payload is the ID of the version.
fn write_op(key: Vec<u8>, row: &ObjectRow) -> Op {
    let inline = Some(row.version.0.to_vec().into());
    Op::Merge { table: Table::Object, key, value: table::encode(row), inline }
}

fn put_op(name: &str, time: u64) -> Op {
    write_op(row_key(name), &build_row(time))
}

/// Lists the keys up to `x`.
fn list_page(store: &MapStore, prefix: &str, after: Option<&str>, limit: usize) -> TrashPage {
    let after = after.map(Vec::from);
    let query = TrashQuery::List {
        bucket: BUCKET,
        prefix: prefix.into(),
        after,
        through: Some("x".into()),
        since: Timestamp(100),
        limit,
    };
    let Ok(Answer::Trash(page)) = answer_query(&query, store) else { panic!("no page") };
    page
}

/// The times of all listed rows and of their successors.
fn list_times(store: &MapStore) -> Vec<(u64, Option<u64>)> {
    let to_times = |entry: TrashEntry| {
        let row: ObjectRow = table::decode(Table::Object, &entry.row).unwrap();
        (row.last_modified().0, entry.successor.map(|successor| successor.at.0))
    };
    let mut times: Vec<_> =
        list_page(store, "", None, 100).entries.into_iter().map(to_times).collect();
    times.sort_unstable();
    times
}

fn has_payload(store: &MapStore, time: u64) -> bool {
    let query = TrashQuery::Payload { bucket: BUCKET, key: "a".into(), version: id_at(time) };
    answer_query(&query, store).unwrap().into_values()
        == [Some(Stored::Sound(id_at(time).0.to_vec()))]
}

#[test]
fn replaced_late_and_collected_rows_are_kept_but_forgotten_ones_are_not() {
    let mut store = create_store(1 << 20, 0);
    let tombstone = ObjectRow::new(id_at(4), Content::Deleted);
    let table = Table::Object;
    apply_ops(&mut store, [1, 3, 3, 2].map(|time| put_op("a", time)));
    apply_ops(&mut store, [Op::merge(row_key("a"), &tombstone)]);
    apply_ops(
        &mut store,
        [Op::Collect { table, key: row_key("a"), value: table::encode(&tombstone) }],
    );
    apply_ops(&mut store, [put_op("b", 5), Op::Forget { table, key: row_key("b") }]);
    assert_eq!(list_times(&store), [(1, Some(3)), (2, Some(3)), (3, Some(4)), (4, None)]);
    assert!((1..=3).all(|time| has_payload(&store, time)));
    assert_eq!(store.count(Table::Inline), Ok(0));
}

#[test]
fn row_of_a_snapshot_is_kept_only_with_new_tags_or_a_wrong_clock() {
    let mut tagged = build_row(2);
    tagged.attrs.tags.set([("a".to_owned(), "b".to_owned())].into(), Timestamp(60));
    let all = [(1, Some(2)), (2, None), (2, Some(70))];
    for (keeps_from, kept) in [(50, &all[2..]), (NOW.0 + 1, &all[..])] {
        let mut store = create_store(1 << 20, keeps_from);
        apply_ops(
            &mut store,
            [put_op("a", 1), put_op("a", 2), write_op(row_key("a"), &tagged), put_op("a", 70)],
        );
        assert_eq!(list_times(&store), kept);
    }
}

#[test]
fn payload_of_a_version_is_kept_once_the_version_is_deleted() {
    for (slot, id, place) in [
        (VersionSlot::Id, Some(id_at(1)), Place::Version(id_at(1))),
        (VersionSlot::Null, None, Place::NullVersion),
    ] {
        let mut store = create_store(1 << 20, 0);
        for (time, slot) in [(1, slot), (2, VersionSlot::Id)] {
            apply_ops(
                &mut store,
                [write_op(row_key("a"), &ObjectRow { slot: Some(slot), ..build_row(time) })],
            );
        }
        assert!(!has_payload(&store, 1));
        let tombstone = ObjectRow::new(id_at(3), Content::Deleted);
        apply_ops(&mut store, [Op::merge(key::version(&row_key("a"), id), &tombstone)]);
        assert!(has_payload(&store, 1));
        let places: Vec<_> =
            list_page(&store, "", None, 9).entries.iter().map(|entry| entry.place).collect();
        assert_eq!(places, [place, Place::Current]);
    }
}

#[test]
fn flood_stays_within_the_budget_and_records_a_gap() {
    let mut store = create_store(5000, 0);
    apply_ops(&mut store, (1..5).map(|time| put_op("a", time)));
    assert_eq!(list_page(&store, "", None, 0).coverage.evicted_until, None);
    apply_ops(&mut store, (5..100).map(|time| put_op("a", time)));
    assert_eq!(list_page(&store, "", None, 0).coverage.evicted_until, Some(NOW));
    let entries = store.rows(Table::Meta).filter(|(key, _)| (PREFIX..GAP_PREFIX).contains(key));
    let weight: u64 = entries.map(|(key, value)| weigh(key, value)).sum();
    assert!((4500..=5000).contains(&weight), "{weight}");
}

#[test]
fn bypass_records_a_gap_and_keeps_the_earlier_entries() {
    let mut store = create_store(1 << 20, 0);
    apply_ops(&mut store, [put_op("a", 1), put_op("a", 2)]);
    let bypassing = Batch { bypasses_trash: true, ..Batch::new(NOW, vec![put_op("a", 3)]) };
    // The journal replays the encoded batch.
    let mut encoded = Vec::new();
    ciborium::into_writer(&bypassing, &mut encoded).unwrap();
    let replayed: Batch = ciborium::from_reader(&encoded[..]).unwrap();
    let delays = DeletionDelays { block: Duration::ZERO, tombstone: Duration::ZERO };
    apply_batch(&replayed, &mut store, &delays).unwrap().assert_applied();
    assert_eq!(list_page(&store, "", None, 0).coverage.evicted_until, Some(NOW));
    apply_ops(&mut store, [put_op("a", 4)]);
    assert_eq!(list_times(&store), [(1, Some(2)), (3, Some(4))]);
    assert!(has_payload(&store, 1) && !has_payload(&store, 2));
}

#[test]
fn listing_pages_by_whole_keys_over_all_shards() {
    let mut store = create_store(1 << 20, 0);
    for name in ["a", "b", "b\0", "b/c", "x", "x\0"] {
        apply_ops(&mut store, (1..=3).map(|time| put_op(name, time)));
    }
    assert_eq!(list_page(&store, "x", None, 9).entries.len(), 2);
    for (after, name, truncated) in
        [(None, "b", true), (Some("b"), "b\0", true), (Some("b\0"), "b/c", false)]
    {
        let page = list_page(&store, "b", after, 1);
        let keys: Vec<_> = page.entries.iter().map(|entry| &entry.key[..]).collect();
        assert_eq!((keys, page.truncated), (vec![name.as_bytes(); 2], truncated));
    }
}

#[test]
fn listing_of_a_busy_key_has_the_ends_on_both_sides_of_the_time() {
    let mut store = create_store(1 << 20, 0);
    apply_ops(&mut store, (1..=200).map(|time| put_op("a", time)));
    let times: Vec<_> = list_times(&store).into_iter().map(|(time, _)| time).collect();
    assert_eq!(times, [1..2, 84..101, 184..200].into_iter().flatten().collect::<Vec<_>>());
}

#[test]
fn damaged_or_malformed_rows_fail_no_write_and_no_listing() {
    let mut sound = create_store(1 << 20, 0);
    apply_ops(&mut sound, [put_op("a", 1), put_op("a", 2)]);
    let keys: Vec<_> = sound.rows(Table::Meta).map(|(key, _)| key).collect();
    assert_eq!(keys.len(), 3);
    for row_key in keys {
        for garbage in [&b""[..], b"no row of any kind at all, really"] {
            let mut store = sound.clone();
            store.put(Table::Meta, row_key, garbage).unwrap();
            apply_ops(&mut store, [put_op("a", 3)]);
            let entries = list_page(&store, "", None, 9).entries;
            let is_entry = row_key.starts_with(PREFIX);
            assert_eq!(entries.iter().any(|entry| entry.row.is_damaged()), is_entry);
            assert_eq!(has_payload(&store, 2), is_entry);
        }
    }
}

#[test]
fn deleted_bucket_leaves_its_last_row_and_its_settings() {
    let mut store = create_store(1 << 20, 0);
    let live = BucketRow::default();
    let deletion = Op::merge(BUCKET.0, &BucketRow { deleted: true, ..live.clone() });
    let setting = key::setting(BUCKET, "tagging");
    apply_ops(
        &mut store,
        [Op::merge(BUCKET.0, &live), Op::merge(setting.clone(), &SettingRow::default())],
    );
    apply_ops(&mut store, [deletion.clone(), deletion]);
    assert_eq!(list_page(&store, "", None, 0).bucket, Some(Stored::Sound(table::encode(&live))));
    let scan = TrashQuery::Scan { table: Table::Setting, from: Vec::new(), until: None, limit: 9 };
    let kept = (setting, Stored::Sound(table::encode(&SettingRow::default())));
    assert_eq!(answer_query(&scan, &store), Ok(Answer::Rows(vec![kept])));
}
