use std::collections::BTreeMap;

use mews_base::{id::BucketId, time::Stamp};
use mews_golden::search;
use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
};

use super::*;
use crate::{
    Answer, Read, Writer,
    map::MapStore,
    read,
    table::{
        encode,
        object::{Content, Meta, ObjectRow},
    },
};

const BUCKET: BucketId = BucketId([5; 16]);

fn object_row(live: bool) -> Vec<u8> {
    let content = if live { Content::Inline(Meta::default()) } else { Content::Deleted };
    encode(&ObjectRow::new(VersionId::new(Stamp(1), [0; 8]), content))
}

fn upload_row(open: bool) -> Vec<u8> {
    encode(&if open {
        UploadRow::Open(Default::default())
    } else {
        UploadRow::Closed { etag: None }
    })
}

/// Whether rows are live, by key and, for uploads, id.
type LivenessByKey = BTreeMap<(Vec<u8>, Option<VersionId>), bool>;

/// `rows` in the shards of a bucket, with other buckets' rows around them.
fn build_store(table: Table, shards: u16, rows: &LivenessByKey) -> MapStore {
    let mut store = MapStore::default();
    for bucket in [BucketId([4; 16]), BUCKET, BucketId([6; 16])] {
        for ((key, upload), live) in rows {
            let shard = key::shard_of(key, shards);
            let (row_key, value) = match upload {
                Some(upload) => (key::upload(bucket, shard, key, *upload), upload_row(*live)),
                None => (key::object(bucket, shard, key), object_row(*live)),
            };
            store.put(table, &row_key, &value).expect("a map takes everything");
        }
    }
    store
}

/// The simplest implementation of a listing, as the reference.
fn naive_listing(plan: &ListQuery, rows: &LivenessByKey) -> Listing {
    let mut entries: Vec<ListEntry> = Vec::new();
    for ((key, upload), live) in rows {
        if !live || !key.starts_with(&plan.prefix) {
            continue;
        }
        let common_prefix = |key: &[u8]| {
            let rest = &key[plan.prefix.len()..];
            let delimiter = &plan.delimiter[..];
            let ends = (0..=rest.len()).find(|at| rest[*at..].starts_with(delimiter));
            let at = ends.filter(|_| !delimiter.is_empty())?;
            Some(key[..plan.prefix.len() + at + delimiter.len()].to_vec())
        };
        let is_past = |after: &Vec<u8>| {
            let prefix = after.starts_with(&plan.prefix).then(|| common_prefix(after)).flatten();
            prefix.is_some_and(|prefix| key.starts_with(&prefix))
        };
        let wanted = match &plan.from {
            ListStart::Start => true,
            ListStart::After(after) => key > after && !is_past(after),
            ListStart::AfterUpload(after, id) => {
                (key, *upload) > (after, Some(*id)) && !is_past(after)
            }
        };
        if !wanted {
            continue;
        }
        let entry = match common_prefix(key) {
            Some(prefix) => ListEntry::CommonPrefix { prefix, witnesses: Vec::new() },
            None => {
                let value = if upload.is_some() { upload_row(true) } else { object_row(true) };
                ListEntry::Row { key: key.clone(), upload: *upload, value }
            }
        };
        if entries.last() != Some(&entry) {
            entries.push(entry);
        }
    }
    let truncated = entries.len() > plan.limit && plan.limit > 0;
    entries.truncate(plan.limit);
    Listing { entries, truncated }
}

fn run_listing(plan: &ListQuery, store: &MapStore) -> Listing {
    match read::answer_read(&Read::List(plan.clone()), store) {
        Ok(Answer::Listing(listing)) => listing,
        other => panic!("a listing was asked for, and this came: {other:?}"),
    }
}

#[test]
fn filters_skip_a_bounded_number_of_tombstones_or_select_rows() {
    let rows = (b'a'..=b'h').map(|key| ((vec![key], None), key == b'b' || key == b'g')).collect();
    let store = build_store(Table::Object, 3, &rows);
    let list = |filter| {
        let plan = ListQuery {
            table: Table::Object,
            bucket: BUCKET,
            shards: vec![0, 1, 2],
            prefix: Vec::new(),
            delimiter: Vec::new(),
            from: ListStart::Start,
            limit: 3,
            merged: true,
            filter,
        };
        let page = run_listing(&plan, &store);
        (page.entries.iter().map(|entry| char::from(entry.key()[0])).collect(), page.truncated)
    };
    assert_eq!(list(ListFilter::All), ("abc".to_owned(), true));
    assert_eq!(list(ListFilter::Live { skips_max: 6 }), ("bg".to_owned(), false));
    assert_eq!(list(ListFilter::Live { skips_max: 2 }), ("bd".to_owned(), true));
    let wanted = b"cfg".map(|key| (vec![key].into(), None));
    assert_eq!(list(ListFilter::Only(wanted.to_vec())), ("cfg".to_owned(), false));
}

/// Keys of critical bytes: the delimiter, its neighbours, and both ends of the range.
fn any_key() -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![
        4 => prop_oneof![Just(b'a'), Just(b'/')],
        1 => prop_oneof![Just(0), Just(b'.'), Just(b'0'), Just(0xff)],
    ];
    vec(byte, 1..6)
}

fn any_prefix() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![3 => Just(Vec::new()), 2 => any_key().prop_map(|mut key| {
        key.truncate(2);
        key
    })]
}

fn any_delimiter() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![Just(Vec::new()), Just(b"/".to_vec()), Just(b"a/".to_vec()), Just(vec![0xff])]
}

fn any_id() -> impl Strategy<Value = VersionId> {
    (0..3_u64).prop_map(|at| VersionId::new(Stamp(at), [at.to_le_bytes()[0]; 8]))
}

fn any_plan(
    table: Table,
    from: impl Strategy<Value = ListStart>,
) -> impl Strategy<Value = ListQuery> {
    let plan = (1..5_u16, any_prefix(), any_delimiter(), from, 0..8_usize);
    plan.prop_map(move |(shards, prefix, delimiter, from, limit)| {
        let shards = (0..shards).collect();
        ListQuery {
            table,
            bucket: BUCKET,
            shards,
            prefix,
            delimiter,
            from,
            limit,
            merged: false,
            filter: ListFilter::All,
        }
    })
}

fn shard_count(plan: &ListQuery) -> u16 {
    u16::try_from(plan.shards.len()).expect("few shards")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search::size(128, 1024)))]

    #[test]
    fn object_listing_matches_the_reference_implementation(
        keys in btree_map(any_key(), proptest::bool::weighted(0.8), 0..40),
        plan in any_plan(Table::Object, option::of(any_key()).prop_map(|key| {
            key.map_or(ListStart::Start, ListStart::After)
        })),
    ) {
        let rows: LivenessByKey = keys.into_iter().map(|(key, live)| ((key, None), live)).collect();
        let store = build_store(Table::Object, shard_count(&plan), &rows);
        prop_assert_eq!(run_listing(&plan, &store), naive_listing(&plan, &rows));
    }

    #[test]
    fn upload_listing_matches_the_reference_implementation(
        rows in btree_map((any_key(), any_id().prop_map(Some)), proptest::bool::weighted(0.8), 0..40),
        plan in any_plan(Table::Upload, prop_oneof![
            Just(ListStart::Start),
            any_key().prop_map(ListStart::After),
            (any_key(), any_id()).prop_map(|(key, id)| ListStart::AfterUpload(key, id)),
        ]),
    ) {
        let store = build_store(Table::Upload, shard_count(&plan), &rows);
        prop_assert_eq!(run_listing(&plan, &store), naive_listing(&plan, &rows));
    }

    #[test]
    fn concatenated_pages_equal_the_full_listing(
        keys in btree_map(any_key(), proptest::bool::weighted(0.8), 0..40),
        mut plan in any_plan(Table::Object, Just(ListStart::Start)),
    ) {
        let rows: LivenessByKey = keys.into_iter().map(|(key, live)| ((key, None), live)).collect();
        let store = build_store(Table::Object, shard_count(&plan), &rows);
        let whole = naive_listing(&ListQuery { limit: usize::MAX, ..plan.clone() }, &rows);
        plan.limit = plan.limit.max(1);
        let mut joined = Vec::new();
        loop {
            let page = run_listing(&plan, &store);
            joined.extend(page.entries);
            match joined.last() {
                Some(ListEntry::Row { key, .. } | ListEntry::CommonPrefix { prefix: key, .. }) if page.truncated => {
                    plan.from = ListStart::After(key.clone());
                }
                Some(_) | None => break,
            }
        }
        prop_assert_eq!(joined, whole.entries);
    }
}
