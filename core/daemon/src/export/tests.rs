use std::{cell::RefCell, collections::BTreeMap, ops::Range};

use bytes::Bytes;
use mews_base::{
    id::{BucketId, ClusterId, Hash, NodeId, Position, VersionId},
    time::{Stamp, Timestamp},
};
use mews_cluster::{
    node::layouts::default_role,
    placement::{
        layout::{Layout, Parameters},
        lineage::Lineage,
    },
    view::{Consistency, EncryptionKey},
};
use mews_domain::{
    data::Version,
    encryption::{Decryptor, cipher::Secret, decrypt},
};
use mews_store::{
    Cursor, Snapshot, StoreError, Stored, Table, Writer,
    digest::FullRow,
    map::MapStore,
    table::{
        self,
        access::BucketRow,
        block::BlockListRow,
        key,
        object::{Content, ManifestRef, Meta, ObjectRow, Sse, SseKey, VersionSlot},
        reshard::{KeyBound, Reshard},
        upload::{ManifestPart, ManifestRow, PartRow},
    },
};

use super::{
    content::{ContentReader, StoredVersion},
    coverage::{SourceFacts, find_cluster, prove_complete},
    held::list_held_buckets,
    rows::{Replica, find_version, list_keys},
};

const BUCKET: BucketId = BucketId([1; 16]);

fn version_at(time: u64) -> VersionId {
    VersionId::new(Stamp::from_wall(Timestamp(time)), [0; 8])
}

fn make_bucket() -> BucketRow {
    BucketRow { shards: 4, ..BucketRow::default() }
}

fn make_object(time: u64, slot: Option<VersionSlot>) -> ObjectRow {
    ObjectRow { slot, ..ObjectRow::new(version_at(time), Content::Inline(Meta::default())) }
}

fn make_row_key(name: &str) -> Vec<u8> {
    key::object(BUCKET, make_bucket().shard_of(name.as_bytes()), name.as_bytes())
}

/// A database with these object rows, and their version rows.
fn make_store(rows: &[(&str, ObjectRow)]) -> MapStore {
    let mut store = MapStore::default();
    for (name, row) in rows {
        let row_key = make_row_key(name);
        for (row_key, row) in
            row.to_version_row(&row_key, false).into_iter().chain([(row_key, row.clone())])
        {
            store.put(Table::Object, &row_key, &table::encode(&row)).unwrap();
        }
    }
    store
}

/// Each key with the times of its current row and of its version rows.
fn describe_keys(replicas: &[Replica], bucket: &BucketRow) -> Vec<String> {
    let time = |row: &ObjectRow| row.last_modified().0;
    let lines = list_keys(replicas, (BUCKET, bucket)).map(|rows| {
        let versions: Vec<_> = rows.versions.iter().map(time).collect();
        format!("{} {:?} {versions:?}", rows.key.escape_ascii(), rows.current.as_ref().map(time))
    });
    lines.collect()
}

#[test]
fn latest_row_wins_and_tombstones_count() {
    let deleted = ObjectRow::new(version_at(2), Content::Deleted);
    let old = make_object(1, None);
    let new = make_object(2, None);
    let first = make_store(&[("a", old.clone()), ("b", old.clone()), ("c", new.clone())]);
    let second = make_store(&[("a", new), ("b", deleted), ("c", old.clone()), ("a\0", old)]);
    let keys = describe_keys(&[first, second].map(Replica::new), &make_bucket());
    assert_eq!(keys, ["a Some(2) []", "a\\x00 Some(1) []", "c Some(2) []"]);
}

#[test]
fn null_version_survives_on_a_replica_that_has_missed_versioning() {
    let first = make_store(&[("k", make_object(1, None))]);
    let second = make_store(&[("k", make_object(2, Some(VersionSlot::Id)))]);
    let replicas = [first, second].map(Replica::new);
    let bucket = make_bucket();
    assert_eq!(describe_keys(&replicas, &bucket), ["k Some(2) [1, 2]"]);
    let found = find_version(&replicas, (BUCKET, &bucket), b"k", Version::Null);
    assert_eq!(found.unwrap().row.version, version_at(1));
}

#[test]
fn deleted_version_is_gone_before_the_promotion_of_the_next() {
    let [older, newer] = [1, 2].map(|time| make_object(time, Some(VersionSlot::Id)));
    let mut store = make_store(&[("k", older), ("k", newer.clone())]);
    let id = version_at(3);
    let tombstone = ObjectRow::conditional(id, Content::Deleted, Some(&newer), id, Timestamp(0));
    let version_key = key::version(&make_row_key("k"), Some(newer.version));
    store.put(Table::Object, &version_key, &table::encode(&tombstone)).unwrap();
    assert_eq!(describe_keys(&[Replica::new(store)], &make_bucket()), ["k None [1]"]);
}

#[test]
fn resharded_bucket_is_read_where_requests_would_read_it() {
    let moved = KeyBound::Through(b"b".to_vec());
    let reshard = Reshard { first_shard: 4, shards: 8, moved, ..Reshard::default() };
    // "a" was deleted after its move, and its tombstone is collected. "c" has an unfinished copy.
    let mut store = make_store(&["a", "b", "c"].map(|name| (name, make_object(2, None))));
    for (name, time) in [(b"b", 3), (b"c", 1)] {
        let row_key = key::object(BUCKET, reshard.shard_of(name), name);
        store.put(Table::Object, &row_key, &table::encode(&make_object(time, None))).unwrap();
    }
    let bucket = BucketRow { reshard: Some(Box::new(reshard)), ..make_bucket() };
    assert_eq!(describe_keys(&[Replica::new(store)], &bucket), ["b Some(3) []", "c Some(2) []"]);
}

#[test]
fn damaged_row_is_named_and_another_replica_answers() {
    let mut damaged = MapStore::default();
    damaged.put(Table::Object, &make_row_key("line\nfeed"), &[]).unwrap();
    let replicas = [damaged, make_store(&[("line\nfeed", make_object(1, None))])].map(Replica::new);
    assert_eq!(describe_keys(&replicas, &make_bucket()), ["line\\nfeed Some(1) []"]);
    assert!(replicas[0].list_damage()[0].contains(r#""line\nfeed""#));
    assert!(replicas[1].list_damage().is_empty());
}

fn hold_row(store: &mut MapStore, row_key: &[u8], row: &ObjectRow, payload: &[u8]) {
    let held: FullRow = (table::encode(row).into(), Some(payload.to_vec().into()));
    store.put(Table::Meta, &key::held_row(Table::Object, row_key), &table::encode(&held)).unwrap();
}

#[test]
fn held_objects_of_a_deleted_bucket_form_a_private_bucket_of_their_own() {
    let mut bucket = BucketRow { deleted: true, ..make_bucket() };
    bucket.aliases.entry("photos".to_owned()).or_default();
    bucket.public_read.value = Some(Default::default());
    let mut store = make_store(&[("handed over", make_object(1, None))]);
    store.put(Table::Bucket, &BUCKET.0, &table::encode(&bucket)).unwrap();
    let small = ObjectRow::new(version_at(2), Content::Inline(Meta { size: 3, ..Meta::default() }));
    // The held key of "a\0" sorts before that of "a".
    for name in [&b"a"[..], b"a\0"] {
        hold_row(&mut store, &key::object(BUCKET, 0, name), &small, b"new");
    }
    hold_row(&mut store, &key::object(BUCKET, 1, b"moved"), &make_object(1, None), b"");
    hold_row(&mut store, &key::object(BUCKET, 9, b"moved"), &make_object(3, None), b"");

    let replicas = [Replica::new(store)];
    let (id, held) = list_held_buckets(&replicas).pop_first().unwrap();
    assert_ne!(id, BUCKET);
    assert_eq!(Vec::from_iter(held.row.global_aliases()), ["photos-held-01010101"]);
    assert!(!held.row.deleted && held.row.public_read.value.is_none());
    let keys = Vec::from_iter(held.list_keys(&replicas).map(|rows| rows.key));
    assert_eq!(keys, [&b"a"[..], b"a\0", b"moved"]);
    assert_eq!(describe_keys(&replicas, &bucket), ["handed over Some(1) []"]);

    let moved = held.find_version(&replicas, b"moved", Version::Null).unwrap();
    assert_eq!((moved.position, moved.row.version), (Position::of_shard(BUCKET, 9), version_at(3)));
    let reader = ContentReader { replicas: &replicas, keys: &[], load_block: &|_| unreachable!() };
    let mut contents = Vec::new();
    let mut write = |bytes: &[u8]| {
        contents.extend_from_slice(bytes);
        Ok(())
    };
    reader.read(&held.find_version(&replicas, b"a", Version::Null).unwrap(), &mut write).unwrap();
    assert_eq!(contents, b"new");
}

#[test]
fn held_versions_are_exported_without_delete_markers() {
    let mut store = MapStore::default();
    let row_key = make_row_key("k");
    let [older, current] = [1, 2].map(|time| make_object(time, Some(VersionSlot::Id)));
    let marker = ObjectRow { content: Content::Marker, ..make_object(3, Some(VersionSlot::Id)) };
    hold_row(&mut store, &row_key, &current, b"");
    for row in [&older, &marker] {
        hold_row(&mut store, &key::version(&row_key, Some(row.version)), row, b"");
    }
    hold_row(&mut store, &key::version(&make_row_key("gone"), Some(marker.version)), &marker, b"");

    let replicas = [Replica::new(store)];
    let (_, held) = list_held_buckets(&replicas).pop_first().unwrap();
    let [rows] = &Vec::from_iter(held.list_keys(&replicas))[..] else { panic!("not one key") };
    let versions = Vec::from_iter(rows.versions.iter().map(|row| row.version));
    assert_eq!(versions, [current.version, older.version]);
}

/// A database in which a cursor fails when it reaches a row in this range.
struct DamagedPage(MapStore, Range<Vec<u8>>);

struct FailingCursor<'a>(Box<dyn Cursor + 'a>, &'a Range<Vec<u8>>);

impl Snapshot for DamagedPage {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        self.0.get(table, key)
    }

    fn cursor<'a>(
        &'a self,
        table: Table,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'a>, StoreError> {
        Ok(Box::new(FailingCursor(self.0.cursor(table, from, until)?, &self.1)))
    }

    fn count(&self, table: Table) -> Result<u64, StoreError> {
        self.0.count(table)
    }
}

impl Cursor for FailingCursor<'_> {
    fn advance(&mut self) -> Result<bool, StoreError> {
        let has_row = self.0.advance()?;
        if has_row && self.1.contains(&self.0.key().to_vec()) {
            return Err(StoreError::Engine("damaged page".to_owned()));
        }
        Ok(has_row)
    }

    fn key(&self) -> &[u8] {
        self.0.key()
    }

    fn value(&self) -> Stored<&[u8]> {
        self.0.value()
    }
}

#[test]
fn damaged_page_loses_only_its_own_rows() {
    let bucket = BucketRow { shards: 1, ..make_bucket() };
    let row_key = |number: usize| key::object(BUCKET, 0, format!("photos/{number:03}").as_bytes());
    for lost in [0..7, 13..38, 95..100] {
        let mut store = MapStore::default();
        for number in 0..100 {
            store
                .put(Table::Object, &row_key(number), &table::encode(&make_object(1, None)))
                .unwrap();
        }
        let replicas = [Replica::new(DamagedPage(store, row_key(lost.start)..row_key(lost.end)))];
        assert_eq!(describe_keys(&replicas, &bucket).len(), 100 - lost.len(), "{lost:?}");
        assert_eq!(replicas[0].list_damage().len(), 1);
    }
}

#[test]
fn encrypted_parts_are_assembled_from_the_rows_of_several_replicas() {
    let position = Position(7);
    let old_key = EncryptionKey::new([2; 32]);
    let mut stores = [(); 3].map(|()| MapStore::default());
    let mut blocks = BTreeMap::new();
    let cipher = Decryptor(Secret::new(old_key.bytes()));
    let parts = [(1_u8, ["ab", "cd"]), (2, ["ef", "gh"])].map(|(number, texts)| {
        let data = version_at(number.into());
        let salt = [number; 16];
        for ((text, offset), store) in texts.into_iter().zip([0, 2]).zip(&mut stores) {
            let sealed = decrypt(Some(&cipher), Some((salt, offset)), Bytes::from(text));
            let row = BlockListRow { block: Hash::of(&sealed), len: 2 };
            let row_key = key::block_list(position, data, offset);
            store.put(Table::BlockList, &row_key, &table::encode(&row)).unwrap();
            blocks.insert(row.block, sealed);
        }
        let etag = String::new();
        let salt = Some(salt);
        let part =
            PartRow { data, size: 4, block_max: 2, etag, checksum: None, salt, finished: None };
        ManifestPart { number: number.into(), offset: 4 * u64::from(number - 1), part }
    });
    let upload = version_at(9);
    let manifest =
        ManifestRef { upload, count: 2, pages: vec![0], completion: None, has_own_pages: false };
    let page = table::encode(&ManifestRow { parts: parts.to_vec(), completion: None });
    stores[2].put(Table::Manifest, &manifest.page_key(position, 0), &page).unwrap();
    let sse = Some(Sse { key: SseKey::Cluster(old_key.id()), salt: [0; 16] });
    let row =
        ObjectRow::new(upload, Content::Parts(Meta { size: 8, sse, ..Meta::default() }, manifest));

    let version = StoredVersion { position, row, payload: None };
    let replicas = stores.map(Replica::new);
    let keys = [EncryptionKey::new([1; 32]), old_key];
    let read = |replicas, keys| {
        let bytes = RefCell::new(Vec::new());
        let reader =
            ContentReader { replicas, keys, load_block: &|hash| Ok(blocks[&hash].clone()) };
        let mut write = |block: &[u8]| {
            bytes.borrow_mut().extend_from_slice(block);
            Ok(())
        };
        reader.read(&version, &mut write).map(|()| bytes.take())
    };
    assert_eq!(read(&replicas, &keys).unwrap(), b"abcdefgh");
    assert!(read(&replicas, &keys[..1]).unwrap_err().contains("--encryption-key-file"));
    assert!(read(&replicas[1..], &keys).unwrap_err().contains("list of blocks is incomplete"));
    assert!(read(&replicas[..2], &keys).unwrap_err().contains("list of parts is missing"));
}

/// The facts of each node in a cluster with three copies.
fn make_cluster(count: u8) -> Vec<SourceFacts> {
    let storage: Vec<_> = (1..=count).map(|number| NodeId([number; 32])).collect();
    let parameters = Parameters { replication: 3, ..Parameters::default() };
    let assignment = (0..3 << parameters.bits).map(|at: u16| at % u16::from(count)).collect();
    let roles = storage.iter().map(|node| (*node, default_role(1 << 40))).collect();
    let layout = Layout {
        version: 1,
        parameters,
        roles,
        storage: storage.clone(),
        assignment,
        wanted_zones: None,
        is_one_copy_unchosen: false,
    };
    let lineage = Some(Lineage::new(ClusterId([1; 16]), layout));
    let facts = SourceFacts { lineage, synced_version: 1, ..SourceFacts::default() };
    storage.into_iter().map(|node| SourceFacts { node: Some(node), ..facts.clone() }).collect()
}

#[test]
fn completeness_needs_a_read_quorum_of_sound_nodes_for_each_partition() {
    let prove = |sources: &[SourceFacts]| prove_complete(sources, Consistency::Consistent);
    let nodes = make_cluster(3);
    assert_eq!(prove(&nodes[..2]), Ok(()));
    let reason = prove(&[nodes[0].clone(), nodes[0].clone()]).unwrap_err();
    assert!(reason.contains("too few copies of 256 of 256"), "{reason}");
    assert!(reason.contains("nodes: 0202020202020202 (zone default), 03"), "{reason}");
    assert!(prove_complete(&nodes[..2], Consistency::Dangerous).is_err());

    let damaged = SourceFacts { defects: vec!["damage".to_owned()], ..nodes[0].clone() };
    for unsound in [damaged, SourceFacts { synced_version: 0, ..nodes[0].clone() }] {
        assert!(prove(&[unsound.clone(), nodes[1].clone()]).is_err());
        assert_eq!(prove(&[unsound, nodes[1].clone(), nodes[2].clone()]), Ok(()));
    }
    let reason = prove(&make_cluster(6)[..3]).unwrap_err();
    assert!(reason.contains("no complete copy of 128 of 256"), "{reason}");
    assert!(
        prove(&[SourceFacts::default()]).unwrap_err().contains("layout of the cluster is unknown")
    );
}

#[test]
fn export_by_time_needs_one_snapshot_of_each_partition() {
    let prove = |count, change: fn(&mut SourceFacts)| {
        let mut source = SourceFacts { is_chosen_by_time: true, ..make_cluster(count).remove(0) };
        change(&mut source);
        prove_complete(&[source], Consistency::Consistent).is_ok()
    };
    assert!(prove(3, |_| ()));
    assert!(!prove(6, |_| ()));
    assert!(!prove(3, |source| source.synced_version = 0));
    assert!(prove(6, |source| source.has_all_partitions = true), "the cluster has grown since");
    assert!(!prove(3, |source| {
        source.has_all_partitions = true;
        source.defects.push("damage".to_owned());
    }));
}

#[test]
fn sources_of_different_clusters_are_refused() {
    let of_cluster =
        |id| SourceFacts { origin: Some(ClusterId([id; 16])), ..SourceFacts::default() };
    let mut sources = [make_cluster(3), vec![SourceFacts::default(), of_cluster(1)]].concat();
    assert_eq!(find_cluster(&sources), Ok(Some(ClusterId([1; 16]))));
    sources.push(of_cluster(2));
    assert!(find_cluster(&sources).unwrap_err().contains("different clusters"));
}
