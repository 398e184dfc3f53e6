//! Reads several databases as one. Rows merge as between replicas. Damage in one database is
//! recorded, and the others answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use mews_base::id::{BucketId, Position};
use mews_domain::data::Version;
use mews_store::{
    Cursor, Snapshot, StoreError, Stored, Table,
    table::{
        self, Decode,
        access::BucketRow,
        key::{self, RowRange},
        merge::Row,
        object::{Content, ObjectRow},
    },
};

use super::content::StoredVersion;

/// Bounds the report of a database that is damaged throughout.
const DAMAGE_LINES_MAX: usize = 100;

/// A scan that skips a damaged page also skips the rows whose keys share this many bytes with one
/// in it.
const BISECTED_KEY_BYTES: usize = 256;

/// The database of one node.
pub struct Replica {
    rows: Box<dyn Snapshot + Send + Sync>,
    damage: Mutex<BTreeSet<String>>,
}

impl Replica {
    pub fn new(rows: impl Snapshot + Send + Sync + 'static) -> Self {
        Self { rows: Box::new(rows), damage: Mutex::default() }
    }

    /// The damage that reads have met so far.
    pub fn list_damage(&self) -> Vec<String> {
        self.damage.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }

    fn record_damage(&self, text: String) {
        let mut damage = self.damage.lock().unwrap_or_else(PoisonError::into_inner);
        if damage.len() < DAMAGE_LINES_MAX {
            damage.insert(text);
        } else {
            damage.insert("there is further damage".to_owned());
        }
    }

    fn record_unreadable(&self, table: Table, error: &StoreError) {
        self.record_damage(format!("a part of table {} is unreadable: {error}", table.name()));
    }

    /// `None` if the row is missing or unreadable.
    pub(super) fn get(&self, table: Table, row_key: &[u8]) -> Option<Stored> {
        self.rows.get(table, row_key).unwrap_or_else(|error| {
            self.record_unreadable(table, &error);
            None
        })
    }

    /// `None` if the row is damaged.
    pub(super) fn decode<R: Decode>(
        &self,
        table: Table,
        row_key: &[u8],
        value: &Stored,
    ) -> Option<R> {
        let record = |_: &StoreError| {
            let object =
                key::parse_shard_and_key(table, row_key).filter(|_| table == Table::Object);
            self.record_damage(match object.zip(key::bucket_of(row_key)) {
                Some(((_, key), bucket)) => {
                    let key = String::from_utf8_lossy(&key);
                    format!("the metadata of {key:?} in bucket {bucket} is damaged")
                }
                None => {
                    format!("row {} of table {} is damaged", hex::encode(row_key), table.name())
                }
            });
        };
        table::decode(table, value).inspect_err(record).ok()
    }
}

/// The rows of one replica in a range. It continues behind a damaged page.
pub(super) struct RangeReader<'a> {
    replica: &'a Replica,
    table: Table,
    /// `position` is the start of the range, and then the key of the last row.
    pub(super) position: Vec<u8>,
    until: Option<Vec<u8>>,
    cursor: Option<Box<dyn Cursor + 'a>>,
}

impl<'a> RangeReader<'a> {
    pub(super) fn new(replica: &'a Replica, table: Table, (position, until): RowRange) -> Self {
        Self { replica, table, position, until, cursor: None }
    }

    /// Moves to the next row, and returns its value.
    pub(super) fn read_next(&mut self) -> Option<Stored> {
        loop {
            match self.try_read_next() {
                Ok(value) => return value,
                Err(error) => self.replica.record_unreadable(self.table, &error),
            }
            // The rest of a block list is of no use without the damaged part.
            if self.table == Table::BlockList {
                return None;
            }
            self.position = self.find_end_of_damage()?;
            self.cursor = None;
        }
    }

    /// The keys in a damaged page are unknown. So this bisects, byte by byte, for the last key from
    /// which a read fails.
    fn find_end_of_damage(&self) -> Option<Vec<u8>> {
        let is_behind_damage = |from: &[u8]| {
            let seek =
                || self.replica.rows.cursor(self.table, from, self.until.as_deref())?.advance();
            from > &self.position[..] && seek().is_ok()
        };
        let bytes = Vec::from_iter(1..=u8::MAX);
        let mut last = Vec::new();
        // S3 keys are UTF-8, so no further one follows a byte 0xff. Each failed read costs a panic
        // of redb.
        let is_last = |key: &Vec<u8>| key.ends_with(&[u8::MAX]) && *key > self.position;
        while last.len() < BISECTED_KEY_BYTES && !is_last(&last) {
            let count =
                bytes.partition_point(|byte| !is_behind_damage(&[&last, &[*byte][..]].concat()));
            last.push(bytes[..count].last().copied().unwrap_or(0));
        }
        key::after_prefix(&last)
    }

    fn try_read_next(&mut self) -> Result<Option<Stored>, StoreError> {
        let rows = &self.replica.rows;
        let until = self.until.as_deref();
        let cursor = match &mut self.cursor {
            Some(cursor) => cursor,
            none => none.insert(rows.cursor(self.table, &self.position, until)?),
        };
        Ok(cursor.advance()?.then(|| {
            cursor.key().clone_into(&mut self.position);
            cursor.value().cloned()
        }))
    }
}

/// Rows of all replicas with their keys. A key occurs once for each replica that has a sound row.
type Copies<R> = Vec<(Vec<u8>, R)>;

/// Reads the ranges side by side, and groups their rows by `find_group`, which must ascend within
/// each range.
fn scan_groups<'a, R: Row>(
    replicas: &'a [Replica],
    ranges: &[RowRange],
    find_group: fn(&[u8]) -> Vec<u8>,
) -> impl Iterator<Item = (Vec<u8>, Copies<R>)> + use<'a, R> {
    type Waiting<'a> = BTreeMap<Vec<u8>, Vec<(RangeReader<'a>, Stored)>>;
    let advance = move |mut reader: RangeReader<'a>, waiting: &mut Waiting<'a>| {
        if let Some(value) = reader.read_next() {
            waiting.entry(find_group(&reader.position)).or_default().push((reader, value));
        }
    };
    let mut waiting = Waiting::new();
    for replica in replicas {
        for range in ranges {
            advance(RangeReader::new(replica, R::TABLE, range.clone()), &mut waiting);
        }
    }
    std::iter::from_fn(move || {
        let group = waiting.first_key_value()?.0.clone();
        let mut copies = Vec::new();
        while let Some(readers) = waiting.remove(&group) {
            for (reader, value) in readers {
                let row = reader.replica.decode(R::TABLE, &reader.position, &value);
                copies.extend(row.map(|row| (reader.position.clone(), row)));
                advance(reader, &mut waiting);
            }
        }
        Some((group, copies))
    })
}

/// The merged rows in a range, with their keys.
pub fn scan_rows<R: Row>(
    replicas: &[Replica],
    range: RowRange,
) -> impl Iterator<Item = (Vec<u8>, R)> + use<'_, R> {
    scan_groups(replicas, &[range], <[u8]>::to_vec).filter_map(|(row_key, copies)| {
        Some((row_key, copies.into_iter().map(|(_, row)| row).reduce(R::merge)?))
    })
}

/// The sound copies of one row.
pub(super) fn read_copies<R: Row>(replicas: &[Replica], row_key: &[u8]) -> Vec<R> {
    let read =
        |replica: &Replica| replica.decode(R::TABLE, row_key, &replica.get(R::TABLE, row_key)?);
    replicas.iter().filter_map(read).collect()
}

/// The merged rows of an S3 key, without tombstones.
#[derive(Debug, PartialEq, Eq)]
pub struct KeyRows {
    pub key: Vec<u8>,
    pub current: Option<ObjectRow>,
    /// The version rows, delete markers included.
    pub versions: Vec<ObjectRow>,
}

impl KeyRows {
    /// Also does the work that a replica does when rows meet, and the work that it would have
    /// queued.
    pub(super) fn merge(row_key: &[u8], copies: Copies<ObjectRow>) -> Self {
        let (mut versions, currents): (Vec<_>, Vec<_>) =
            copies.into_iter().partition(|(row_key, _)| key::is_version(row_key));
        let current = currents.iter().map(|(_, row)| row.clone()).reduce(Row::merge);
        if let Some(winner) = &current {
            // The replica with the winner may have missed the version before it.
            let is_versioned = winner.slot.is_some() || winner.is_final_tombstone();
            let losers =
                currents.iter().filter(|(_, row)| row.write_order() < winner.write_order());
            versions
                .extend(losers.filter_map(|(_, row)| row.to_version_row(row_key, is_versioned)));
        }
        let mut merged = BTreeMap::<Vec<u8>, ObjectRow>::new();
        for (version_key, row) in versions {
            let row = merged.remove(&version_key).into_iter().fold(row, Row::merge);
            merged.insert(version_key, row);
        }
        // A node may have stopped between the deletion of a version and the promotion of the next
        // one.
        let is_deleted = |(version_key, kept): (Vec<u8>, ObjectRow)| {
            merged.get(&version_key).is_some_and(|row| {
                row.content == Content::Deleted && row.write_order() > kept.write_order()
            })
        };
        let current = current.filter(|row| {
            row.content != Content::Deleted
                && !row.to_version_row(row_key, true).is_some_and(is_deleted)
        });
        let versions = merged.into_values().filter(|row| row.content != Content::Deleted).collect();
        Self { key: key::parse_object_key(row_key).to_vec(), current, versions }
    }

    pub(super) fn into_version(self, version: Version) -> Option<ObjectRow> {
        self.current.into_iter().chain(self.versions).find(|row| Version::of(row) == version)
    }
}

/// The keys of a bucket that have a version or a delete marker, in the order of their bytes.
pub fn list_keys<'a>(
    replicas: &'a [Replica],
    (id, bucket): (BucketId, &'a BucketRow),
) -> impl Iterator<Item = KeyRows> + 'a {
    let shards = bucket.all_shards().into_iter();
    let shards = shards.flat_map(|shard| [shard, shard | Position::VERSIONS_FLAG]);
    let ranges: Vec<_> = shards.map(|it| key::prefix_range(key::shard_prefix(id, it))).collect();
    let find_key = |row_key: &[u8]| {
        key::parse_shard_and_key(Table::Object, row_key).map_or_default(|(_, key)| key)
    };
    let keys = scan_groups(replicas, &ranges, find_key).map(move |(key, mut copies)| {
        // During resharding, a key has rows in two shards. Only those count that requests use.
        let shard = bucket.shard_of(&key);
        copies.retain(|(row_key, _)| {
            key::parse_shard(row_key).is_some_and(|it| it & !Position::VERSIONS_FLAG == shard)
        });
        KeyRows::merge(&key::object(id, shard, &key), copies)
    });
    keys.filter(|rows| rows.current.is_some() || !rows.versions.is_empty())
}

/// A version that [`list_keys`] has listed.
pub fn find_version(
    replicas: &[Replica],
    (id, bucket): (BucketId, &BucketRow),
    key: &[u8],
    version: Version,
) -> Option<StoredVersion> {
    let shard = bucket.shard_of(key);
    let row_key = key::object(id, shard, key);
    let copies = [row_key.clone(), key::version(&row_key, version.id())]
        .into_iter()
        .flat_map(|it| read_copies(replicas, &it).into_iter().map(move |row| (it.clone(), row)));
    let row = KeyRows::merge(&row_key, copies.collect()).into_version(version)?;
    Some(StoredVersion { position: Position::of_shard(id, shard), row, payload: None })
}
