//! Reads the objects that nodes hold back, as buckets of their own.
//!
//! A returned node also has all its old objects. If the held ones stood among these, their restore
//! would revive each object that clients have deleted since, and revert each edit.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::{BucketId, Position};
use mews_domain::{bucket::name::build_export_name, data::Version};
use mews_store::{
    Stored, Table,
    digest::FullRow,
    table::{
        access::{BucketRow, Lww},
        key,
        merge::Row,
        object::ObjectRow,
    },
};

use super::{
    content::StoredVersion,
    rows::{KeyRows, RangeReader, Replica, read_copies},
};

/// The held objects of one bucket.
pub struct HeldBucket {
    /// The bucket in the export. It is private, and has only the settings that its objects need.
    pub row: BucketRow,
    /// The ID of the bucket in the store.
    origin: BucketId,
    /// The keys of the held rows, by S3 key. They are sorted here, because the suffix of a held key
    /// changes the order.
    row_keys: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
}

/// The buckets with held objects, deleted ones included, by their IDs in the export.
pub fn list_held_buckets(replicas: &[Replica]) -> BTreeMap<BucketId, HeldBucket> {
    let mut buckets = BTreeMap::new();
    for replica in replicas {
        let mut reader = RangeReader::new(replica, Table::Meta, key::held_range(&[]));
        while reader.read_next().is_some() {
            let Some((Table::Object, row_key)) = key::parse_held_row(&reader.position) else {
                continue;
            };
            let place =
                key::bucket_of(row_key).zip(key::parse_shard_and_key(Table::Object, row_key));
            let Some((origin, (_, key))) = place else { continue };
            let id = BucketId(origin.0.map(|byte| !byte));
            let bucket = buckets.entry(id).or_insert_with(|| HeldBucket::new(replicas, origin));
            bucket.row_keys.entry(key).or_default().insert(row_key.to_vec());
        }
    }
    buckets
}

impl HeldBucket {
    fn new(replicas: &[Replica], origin: BucketId) -> Self {
        let copies = read_copies::<BucketRow>(replicas, &origin.0).into_iter();
        let original = copies.reduce(Row::merge).unwrap_or_default();
        let name = build_export_name(origin, &original);
        let row = BucketRow {
            created: original.created,
            aliases: BTreeMap::from([(name, Lww { value: true, ..Lww::default() })]),
            versioning: original.versioning,
            lock: original.lock,
            encryption: original.encryption,
            ..BucketRow::default()
        };
        Self { row, origin, row_keys: BTreeMap::new() }
    }

    /// The keys that have a held version with contents, in the order of their bytes.
    pub fn list_keys<'a>(&'a self, replicas: &'a [Replica]) -> impl Iterator<Item = KeyRows> + 'a {
        self.row_keys.keys().filter_map(|key| {
            let (shard, versions) = self.read_versions(replicas, key)?;
            let rows = self.merge_versions(shard, key, &versions);
            (rows.current.is_some() || !rows.versions.is_empty()).then_some(rows)
        })
    }

    /// A version that [`Self::list_keys`] has listed.
    pub fn find_version(
        &self,
        replicas: &[Replica],
        key: &[u8],
        version: Version,
    ) -> Option<StoredVersion> {
        let (shard, held) = self.read_versions(replicas, key)?;
        let row = self.merge_versions(shard, key, &held).into_version(version)?;
        let mut copies = held.into_iter().filter(|it| it.row.version == row.version);
        let payload = copies.find_map(|it| it.payload);
        Some(StoredVersion { position: Position::of_shard(self.origin, shard), row, payload })
    }

    /// The held rows of a key, and their shard. After a resharding, the higher shard is the later.
    /// Delete markers are left out, because a restored marker could hide a newer object.
    fn read_versions(&self, replicas: &[Replica], key: &[u8]) -> Option<(u16, Vec<HeldVersion>)> {
        let row_keys = self.row_keys.get(key)?;
        let find_shard = |row_key: &Vec<u8>| {
            key::parse_shard(row_key).map(|shard| shard & !Position::VERSIONS_FLAG)
        };
        let shard = row_keys.iter().filter_map(find_shard).max()?;
        let mut versions = Vec::new();
        for row_key in row_keys.iter().filter(|it| find_shard(it) == Some(shard)) {
            versions.extend(replicas.iter().filter_map(|it| HeldVersion::read(it, row_key)));
        }
        versions.retain(|version| version.row.content.meta().is_some());
        Some((shard, versions))
    }

    fn merge_versions(&self, shard: u16, key: &[u8], held: &[HeldVersion]) -> KeyRows {
        let mut copies = Vec::new();
        for HeldVersion { row_key, row, .. } in held {
            copies.push((row_key.clone(), row.clone()));
            // Derive the version row from the object row, because the version row may have been
            // handed over while the object row was held back.
            copies.extend(row.to_version_row(row_key, false));
        }
        KeyRows::merge(&key::object(self.origin, shard, key), copies)
    }
}

/// The copy of a held row on one node.
struct HeldVersion {
    row_key: Vec<u8>,
    row: ObjectRow,
    payload: Option<Vec<u8>>,
}

impl HeldVersion {
    /// `None` if the row is missing or damaged. The replica records the damage.
    fn read(replica: &Replica, row_key: &[u8]) -> Option<Self> {
        let held_key = key::held_row(Table::Object, row_key);
        let held = replica.get(Table::Meta, &held_key)?;
        let (value, payload): FullRow = replica.decode(Table::Meta, &held_key, &held)?;
        let row = replica.decode(Table::Object, row_key, &Stored::Sound(value.into_vec()))?;
        let payload = payload.map(|payload| payload.into_vec());
        Some(Self { row_key: row_key.to_vec(), row, payload })
    }
}
