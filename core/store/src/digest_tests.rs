use mews_base::{
    id::{BucketId, Hash, NodeId, VersionId},
    time::{Stamp, Timestamp},
};
use mews_golden::search;
use proptest::{collection::vec, prelude::*};

use super::*;
use crate::{
    Batch, Op, Outcome,
    apply::{DeletionDelays, apply_batch},
    map::MapStore,
    table::{
        access::{AliasRow, Lww},
        block::{BlockListRow, BlockRefRow},
        merge::Row,
        object::Meta,
        upload::{IntentRow, PartRow},
    },
};

const DELAYS: DeletionDelays = DeletionDelays {
    block: std::time::Duration::from_mins(10),
    tombstone: std::time::Duration::from_hours(24),
};

fn data_id(number: u64) -> VersionId {
    VersionId::new(Stamp(number), [1; 8])
}

fn any_position() -> impl Strategy<Value = Position> {
    prop_oneof![Just(Position(0)), Just(Position(0x1234)), Just(Position(0xffff))]
}

fn merge_op<R: Row>(key: Vec<u8>, row: &R) -> Op {
    Op::Merge { table: R::TABLE, key, value: table::encode(row), inline: None }
}

fn object_key(name: u8) -> Vec<u8> {
    key::object(BucketId([2; 16]), 0, &[name])
}

fn object_op(name: u8, at: u64) -> Op {
    let live = at.is_multiple_of(2);
    let content = if live { Content::Inline(Meta::default()) } else { Content::Deleted };
    let version = VersionId::new(Stamp(at), [name; 8]);
    let value = table::encode(&ObjectRow::new(version, content));
    let inline = live.then(|| "x".into());
    Op::Merge { table: Table::Object, key: object_key(name), value, inline }
}

fn intent_row(row: u8) -> IntentRow {
    match row {
        0 => IntentRow::writing(1, NodeId([1; 32]), None),
        1 => IntentRow::Abandoned,
        2 => IntentRow::Done,
        _ => IntentRow::Dropped,
    }
}

/// Rows of all kinds are stored, replaced, collected, removed and handed over.
fn any_op() -> impl Strategy<Value = Op> {
    let reference = |hash: u8, data: u64| key::block_ref(Hash([hash; 32]), data_id(data));
    let line = |position, data, offset| key::block_list(position, data_id(data), offset);
    let tombstone = table::encode(&BlockRefRow::Dropped);
    prop_oneof![
        4 => (0..3_u8, 0..4_u64).prop_map(|(name, at)| object_op(name, at)),
        1 => (0..3_u8).prop_map(|name| Op::Remove { table: Table::Object, key: object_key(name) }),
        1 => (0..3_u8).prop_map(|name| Op::Forget { table: Table::Object, key: object_key(name) }),
        2 => (any_position(), 0..2_u64, 0..4_u8)
            .prop_map(|(position, data, row)| merge_op(key::intent(position, data_id(data)), &intent_row(row))),
        1 => (any_position(), 0..2_u64).prop_map(|(position, data)| {
            let key = key::intent(position, data_id(data));
            let value = table::encode(&IntentRow::Dropped);
            Op::Collect { table: Table::Intent, key, value }
        }),
        3 => (any_position(), 0..2_u64, 0..3_u64).prop_map(move |(position, data, offset)| {
            merge_op(line(position, data, offset), &BlockListRow { block: Hash([7; 32]), len: 1 })
        }),
        1 => (any_position(), 0..2_u64, 0..3_u64).prop_map(move |(position, data, offset)| {
            Op::Remove { table: Table::BlockList, key: line(position, data, offset) }
        }),
        1 => (any_position(), 0..2_u64, 0..3_u64).prop_map(|(position, upload, data)| {
            let row = PartRow {
                data: data_id(data), size: 1, block_max: 1, etag: String::new(), checksum: None, salt: None, finished: None
            };
            merge_op(key::part(position, data_id(upload), 1), &row)
        }),
        2 => (0..2_u8, 0..2_u64, any::<bool>()).prop_map(move |(hash, data, live)| {
            let live = live.then_some(BlockRefRow::Live { owner: None });
            merge_op(reference(hash, data), &live.unwrap_or(BlockRefRow::Dropped))
        }),
        1 => (0..2_u8, 0..2_u64).prop_map(move |(hash, data)| Op::Collect {
            table: Table::BlockRef,
            key: reference(hash, data),
            value: tombstone.clone(),
        }),
        1 => (0..3_u64).prop_map(|at| {
            merge_op(b"name".to_vec(), &AliasRow { bucket: Lww { at: Stamp(at), value: None } })
        }),
    ]
}

/// The fingerprint of a table at a position, computed from the rows.
fn compute_fingerprint(store: &MapStore, wanted: Table, at: Position) -> Fingerprint {
    let mut sum = Fingerprint::default();
    for (row_key, value) in store.rows(wanted) {
        if fingerprint_position(wanted, row_key) == Ok(Some(at)) {
            sum.add(RowHash::of(row_key, value));
        }
    }
    sum
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search::size(32, 256)))]

    #[test]
    fn fingerprints_always_equal_a_recount(batches in vec(vec(any_op(), 1..6), 1..30)) {
        let mut store = MapStore::default();
        for ops in batches {
            let outcome = apply_batch(&Batch::new(Timestamp(1), ops), &mut store, &DELAYS);
            prop_assert!(matches!(outcome, Ok(Outcome::Applied(_))), "{:?}", outcome);
        }
        let mut expected = std::collections::BTreeMap::new();
        for table in SHARDED_TABLES.into_iter().chain(FULL_COPY_TABLES) {
            for (row_key, _) in store.rows(table) {
                let at = fingerprint_position(table, row_key).unwrap().unwrap();
                let key = fingerprint_key(table, at).to_vec();
                expected.insert(key, table::encode(&compute_fingerprint(&store, table, at)));
            }
        }
        let stored = store.rows(Table::Fingerprint);
        let stored = stored.map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
        prop_assert_eq!(expected, stored, "and none for a position without rows");
    }

    #[test]
    fn range_fingerprints_sum_to_the_table_fingerprint(names in vec(any::<[u8; 2]>(), 0..60), rows in 1..20_u64) {
        let mut store = MapStore::default();
        for name in &names {
            let key = key::object(BucketId([2; 16]), 0, name);
            crate::Writer::put(&mut store, Table::Upload, &key, name).unwrap();
        }
        let count = |ranges: &[KeyRange], limit| fingerprint_ranges(&store, Table::Upload, ranges, limit).unwrap();
        let whole = (RowKey::new(), None);
        let all = split_range(&store, Table::Upload, &whole, rows, usize::MAX).unwrap();
        let mut ranges = Vec::new();
        let mut from = RowKey::new();
        for (until, piece) in &all {
            prop_assert!(piece.rows <= rows);
            ranges.push((from, until.clone()));
            from = until.clone().unwrap_or_default();
        }
        let fingerprints: Vec<Fingerprint> = all.iter().map(|(_, piece)| *piece).collect();
        prop_assert_eq!(count(&ranges, u64::MAX), &fingerprints[..]);
        let sum = fingerprints.iter().fold(Fingerprint::default(), |sum, piece| sum.plus(*piece));
        prop_assert_eq!(count(std::slice::from_ref(&whole), u64::MAX), [sum]);
        prop_assert_eq!(all.last().map(|(until, _)| until.clone()), Some(None));
        // The answer is a prefix of the unlimited one.
        for limit in 1..=all.len() {
            let some = split_range(&store, Table::Upload, &whole, rows, limit).unwrap();
            prop_assert_eq!(&some, &all[..limit]);
        }
        for limit in 0..=sum.rows {
            let some = count(&ranges, limit);
            let read: u64 = some.iter().map(|piece| piece.rows).sum();
            prop_assert!(read <= limit && fingerprints.starts_with(&some));
            let next = fingerprints.get(some.len()).map(|piece| read + piece.rows);
            prop_assert!(next.is_none_or(|rows| rows > limit), "as many as fit");
        }
    }
}

#[test]
fn row_hash_depends_on_the_key_value_boundary() {
    assert_ne!(RowHash::of(b"ab", b"c"), RowHash::of(b"a", b"bc"));
}
