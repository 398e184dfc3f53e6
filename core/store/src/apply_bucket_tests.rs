//! The deletion of a bucket takes its permissions and settings with it.

use super::*;

/// Otherwise the list of a key that creates and deletes many buckets would grow for ever.
#[test]
fn access_key_permanently_drops_permissions_of_deleted_buckets() {
    let mut store = MapStore::default();
    let live = BucketId([1; 16]);
    let gone = BucketId([2; 16]);
    let allowed = |buckets: &[BucketId]| {
        let all = Lww { at: Stamp(1), value: Permissions::ALL };
        let buckets = buckets.iter().map(|bucket| (*bucket, all.clone())).collect();
        merge_op(b"key".to_vec(), &AccessKeyRow { buckets, ..AccessKeyRow::default() })
    };
    let listed = |store: &MapStore| {
        let value = store.get(Table::AccessKey, b"key").expect("it reads").expect("a row");
        let row: AccessKeyRow = table::decode(Table::AccessKey, &value).expect("it decodes");
        row.buckets.into_keys().collect::<Vec<_>>()
    };
    apply_ops(&mut store, vec![allowed(&[live, gone])]);
    assert_eq!(listed(&store), [live, gone], "the buckets may be on their way");
    let mut other = store.clone();
    let deleted = BucketRow { deleted: true, ..BucketRow::default() };
    for store in [&mut store, &mut other] {
        apply_ops(store, vec![merge_op(gone.0.to_vec(), &deleted)]);
    }
    apply_ops(&mut store, vec![allowed(&[live])]);
    assert_eq!(listed(&store), [live]);
    // The other replica has not written the key since. Both are equal once each has received the
    // other's row.
    let value = store.get(Table::AccessKey, b"key").expect("it reads").expect("a row");
    apply_ops(&mut store, vec![allowed(&[live, gone])]);
    let value = value.sound().expect("sound");
    let theirs = Op::Merge { table: Table::AccessKey, key: b"key".to_vec(), value, inline: None };
    apply_ops(&mut other, vec![theirs]);
    assert_eq!(listed(&store), [live]);
    assert!(store.rows(Table::AccessKey).eq(other.rows(Table::AccessKey)));
    assert!(store.rows(Table::Fingerprint).eq(other.rows(Table::Fingerprint)));
}

/// Otherwise the replicas would pass the entry on to each other for ever.
#[test]
fn long_list_of_an_access_key_takes_no_entry_of_a_deleted_bucket() {
    let mut store = MapStore::default();
    let allow_up_to = |last: u8| {
        let all = Lww { at: Stamp(1), value: Permissions::ALL };
        let buckets = (1..=last).map(|number| (BucketId([number; 16]), all.clone())).collect();
        merge_op(b"key".to_vec(), &AccessKeyRow { buckets, ..AccessKeyRow::default() })
    };
    let deleted = BucketRow { deleted: true, ..BucketRow::default() };
    apply_ops(&mut store, vec![merge_op(vec![17; 16], &deleted), allow_up_to(16)]);
    let before = store.get(Table::AccessKey, b"key").expect("it reads");
    apply_ops(&mut store, vec![allow_up_to(17)]);
    assert_eq!(store.get(Table::AccessKey, b"key").expect("it reads"), before);
}

/// Otherwise they would stay for ever, like the row of the bucket.
#[test]
fn deleting_a_bucket_permanently_removes_its_settings() {
    let mut store = MapStore::default();
    let live = BucketId([1; 16]);
    let gone = BucketId([2; 16]);
    let tags = |bucket| {
        let document = Lww { at: Stamp(1), value: Some("tags".to_owned()) };
        merge_op(key::setting(bucket, "tagging"), &SettingRow { document })
    };
    apply_ops(&mut store, vec![tags(live)]);
    let without = store.clone();
    apply_ops(&mut store, vec![tags(gone)]);
    assert_eq!(store.count(Table::Setting), Ok(2), "the bucket may be on its way");
    let deleted = BucketRow { deleted: true, ..BucketRow::default() };
    apply_ops(&mut store, vec![merge_op(gone.0.to_vec(), &deleted)]);
    // Another node may not know of the deletion yet, and send the row again.
    apply_ops(&mut store, vec![tags(gone)]);
    assert!(store.rows(Table::Setting).eq(without.rows(Table::Setting)));
    let mut without = without;
    apply_ops(&mut without, vec![merge_op(gone.0.to_vec(), &deleted)]);
    assert!(store.rows(Table::Fingerprint).eq(without.rows(Table::Fingerprint)));
}

#[test]
fn damaged_count_of_events_is_recounted() {
    let mut store = MapStore::default();
    let event_key = |webhook, at| key::event(webhook, version_at(at), &object_key());
    for (webhook, at) in [("a", 1), ("a", 2), ("a", 3), ("b", 4)] {
        store.put(Table::Event, &event_key(webhook, at), b"event").expect("a map");
    }
    let count_key = events::queue_key("a");
    store.put(Table::Meta, &count_key, b"").expect("a map");
    apply_ops(&mut store, vec![Op::Remove { table: Table::Event, key: event_key("a", 1) }]);
    let count = read_sound(&store, Table::Meta, &count_key);
    assert_eq!(count, Ok(Some(events::QueueRow { waiting: 2, dropped: 0 })));
}
