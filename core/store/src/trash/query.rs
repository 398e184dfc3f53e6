//! The reads of one node's trash, and their answers.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{
    id::{BucketId, VersionId},
    time::{Stamp, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::{
    EarlierCoverage, RangeRelease, STATE_KEY, TrashState,
    entry::{self, ObjectBody},
    read_switch, read_usable,
};
use crate::{
    Answer, Read, Rows, Snapshot, StoreError, Stored, Table, serial,
    table::{
        key,
        object::{ObjectRow, WriteOrder},
    },
};

/// The newest entries of one `EntryClass` that a listing has for a key, besides the oldest. A key
/// may have 100,000.
pub const NEWEST_ENTRIES: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrashQuery {
    /// The entries of a bucket's objects in key order, over all shards → [`Answer::Trash`].
    List {
        bucket: BucketId,
        #[serde(with = "serde_bytes")]
        prefix: Vec<u8>,
        #[serde(with = "serde_bytes")]
        after: Option<Vec<u8>>,
        /// The last key of the range.
        #[serde(with = "serde_bytes")]
        through: Option<Vec<u8>>,
        /// A key with many entries shows only the oldest and the newest ones on each side of this
        /// time.
        since: Timestamp,
        /// The page ends after the key that reaches this number of entries.
        limit: usize,
    },
    /// The payload of an inline object → [`Answer::Values`], with one value.
    Payload {
        bucket: BucketId,
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        version: VersionId,
    },
    /// As [`Read::Get`], for block lists, manifests, and deleted buckets with their settings.
    Get(#[serde(with = "serial::keys")] Vec<(Table, Vec<u8>)>),
    /// As [`Read::Scan`], for the same tables.
    Scan {
        table: Table,
        #[serde(with = "serde_bytes")]
        from: Vec<u8>,
        #[serde(with = "serde_bytes")]
        until: Option<Vec<u8>>,
        limit: usize,
    },
}

impl TrashQuery {
    /// The same [`Read::Get`] or [`Read::Scan`] of the trash. `None` for other reads.
    pub fn from_read(read: Read) -> Option<Self> {
        if let Read::Get(keys) = read {
            return Some(Self::Get(keys));
        }
        let Read::Scan { table, from, until, limit } = read else { return None };
        Some(Self::Scan { table, from, until, limit })
    }

    pub(crate) fn is_bounded(&self, rows_max: usize) -> bool {
        match self {
            Self::List { limit, .. } | Self::Scan { limit, .. } => *limit <= rows_max,
            Self::Get(keys) => keys.len() <= rows_max,
            Self::Payload { .. } => true,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashPage {
    pub entries: Vec<TrashEntry>,
    /// Whether further keys follow.
    pub truncated: bool,
    pub coverage: Coverage,
    /// The last live row of the bucket, if the bucket is deleted.
    pub bucket: Option<Stored>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<EarlierCoverage>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<RangeRelease>,
}

/// The period for which one node's trash has all rows of a bucket that its snapshots lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The hooks have seen all changes since this time, and none has expired. `None` while the
    /// trash is off, or the node is still fetching rows.
    pub complete_since: Option<Timestamp>,
    /// Rows that were replaced up to this time may be missing, for lack of room or after damage.
    pub evicted_until: Option<Timestamp>,
}

/// A former object row or version row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashEntry {
    /// The S3 key.
    #[serde(rename = "k", with = "serde_bytes")]
    pub key: Vec<u8>,
    /// The shard of the key's object row.
    #[serde(rename = "s")]
    pub shard: u16,
    #[serde(rename = "p")]
    pub place: Place,
    /// An encoded [`ObjectRow`].
    #[serde(rename = "r")]
    pub row: Stored,
    /// `None` for a collected tombstone, a damaged entry, and a row from before a change of its
    /// tags or ACL.
    #[serde(rename = "n")]
    pub successor: Option<Successor>,
}

/// Which row of its key an entry was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Place {
    #[serde(rename = "c")]
    Current,
    #[serde(rename = "n")]
    NullVersion,
    #[serde(rename = "v")]
    Version(VersionId),
}

/// The row against which an entry has lost. The node may have missed rows between the two.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    #[serde(rename = "t")]
    pub at: Timestamp,
    /// Whether it is a tombstone or a delete marker.
    #[serde(rename = "d")]
    pub is_deletion: bool,
    /// The node's [sum of access stamps](crate::table::access::BucketRow::sum_access_stamps) when
    /// the entry was made. `None` for a row without contents, or without a sound row of the bucket.
    #[serde(rename = "a")]
    pub access_sum: Option<u64>,
}

/// When a row became the current one.
pub(super) fn date_row(row: &ObjectRow) -> Timestamp {
    if row.is_restored() { row.stamp().wall() } else { row.last_modified() }
}

pub(crate) fn answer_query(query: &TrashQuery, rows: &dyn Snapshot) -> Result<Answer, StoreError> {
    match query {
        TrashQuery::List { bucket, prefix, after, through, since, limit } => {
            let (first, end) =
                key::prefix_range(entry::object_prefix(*bucket, &key::escape_prefix(prefix)));
            let skip_key =
                |name: &Vec<u8>| entry::object_prefix(*bucket, &key::escape(&key::successor(name)));
            let from = after.iter().map(skip_key).fold(first, Vec::max);
            let until = through.iter().map(skip_key).chain(end).min();
            let (entries, truncated) = list_entries(rows, &from, until.as_deref(), *since, *limit)?;
            let state: Option<TrashState> = read_switch(rows)?.and(read_usable(rows, STATE_KEY)?);
            let TrashState { complete_since, earlier, releases, .. } = state.unwrap_or_default();
            let evicted_until = read_evicted_until(rows, *bucket, *since)?;
            let coverage = Coverage { complete_since, evicted_until };
            let bucket = get_row(rows, Table::Bucket, &bucket.0)?;
            Ok(Answer::Trash(TrashPage { entries, truncated, coverage, bucket, earlier, releases }))
        }
        TrashQuery::Payload { bucket, key, version } => {
            Ok(Answer::Values(vec![find_payload(rows, *bucket, key, *version)?]))
        }
        TrashQuery::Get(keys) => {
            let values = keys.iter().map(|(table, row_key)| get_row(rows, *table, row_key));
            values.collect::<Result<_, _>>().map(Answer::Values)
        }
        TrashQuery::Scan { table, from, until, limit } => {
            scan_rows(rows, *table, from, until.as_deref(), *limit).map(Answer::Rows)
        }
    }
}

fn read_evicted_until(
    rows: &dyn Snapshot,
    bucket: BucketId,
    since: Timestamp,
) -> Result<Option<Timestamp>, StoreError> {
    // A damaged record may have any date, so its gap must concern this undo.
    let unknown = since.after(Duration::from_millis(1));
    let gap = rows.get(Table::Meta, &entry::gap_key(bucket))?;
    Ok(gap.map(|gap| entry::split_date(&gap).map_or(unknown, |(date, _)| date)))
}

fn strip_date(value: Stored<&[u8]>) -> Stored {
    entry::split_date(&value).map_or(Stored::Damaged, |(_, row)| Stored::Sound(row.to_vec()))
}

fn get_row(
    rows: &dyn Snapshot,
    table: Table,
    row_key: &[u8],
) -> Result<Option<Stored>, StoreError> {
    let Some(prefix) = entry::table_prefix(table) else { return Ok(None) };
    let value = rows.get(Table::Meta, &[&prefix, row_key].concat())?;
    Ok(value.map(|value| strip_date(value.as_slice())))
}

fn scan_rows(
    rows: &dyn Snapshot,
    table: Table,
    from: &[u8],
    until: Option<&[u8]>,
    limit: usize,
) -> Result<Rows, StoreError> {
    let mut found = Vec::new();
    let Some(prefix) = entry::table_prefix(table) else { return Ok(found) };
    let until = until.map(|until| [&prefix, until].concat()).or_else(|| key::after_prefix(&prefix));
    let mut cursor = rows.cursor(Table::Meta, &[&prefix, from].concat(), until.as_deref())?;
    while found.len() < limit && cursor.advance()? {
        if let Some(row_key) = cursor.key().strip_prefix(&prefix[..]) {
            found.push((row_key.to_vec(), strip_date(cursor.value())));
        }
    }
    Ok(found)
}

fn parse_object<'a>(value: &'a Stored<&[u8]>) -> Option<(ObjectRow, ObjectBody<'a>)> {
    let body = ObjectBody::parse(entry::split_date(value)?.1)?;
    Some((body.decode_row()?, body))
}

/// Looks under the ID of the version, and then among the null versions.
fn find_payload(
    rows: &dyn Snapshot,
    bucket: BucketId,
    name: &[u8],
    version: VersionId,
) -> Result<Option<Stored>, StoreError> {
    let prefix = entry::object_prefix(bucket, &key::escape(name));
    for id in [version, VersionId::default()] {
        let (from, until) = key::prefix_range([&prefix[..], &id.0].concat());
        let mut cursor = rows.cursor(Table::Meta, &from, until.as_deref())?;
        while cursor.advance()? {
            if let Some((row, body)) = parse_object(&cursor.value())
                && row.version == version
                && !body.payload.is_empty()
            {
                return Ok(Some(Stored::Sound(body.payload.to_vec())));
            }
        }
    }
    Ok(None)
}

/// Returns the entries of whole keys, and whether further keys follow.
fn list_entries(
    rows: &dyn Snapshot,
    from: &[u8],
    until: Option<&[u8]>,
    since: Timestamp,
    limit: usize,
) -> Result<(Vec<TrashEntry>, bool), StoreError> {
    let mut entries = Vec::new();
    let mut last_key = None;
    let mut selection = KeySelection::default();
    let mut cursor = rows.cursor(Table::Meta, from, until)?;
    while cursor.advance()? {
        // Only damage makes a key malformed, and the cursor has recorded that.
        let Some((key, shard, place)) = entry::parse_object_key(cursor.key()) else { continue };
        if last_key.as_ref() != Some(&key) {
            entries.extend(std::mem::take(&mut selection).into_entries());
            if entries.len() >= limit {
                return Ok((entries, true));
            }
            last_key = Some(key.clone());
        }
        let mut entry = TrashEntry { key, shard, place, row: Stored::Damaged, successor: None };
        match parse_object(&cursor.value()) {
            Some((row, body)) => {
                entry.row = Stored::Sound(body.row.to_vec());
                entry.successor = body.successor;
                selection.add_entry(entry, row, since);
            }
            None => selection.damaged = Some(entry),
        }
    }
    entries.extend(selection.into_entries());
    Ok((entries, false))
}

/// Entries of one key that play the same part in an undo, so that only the oldest and the newest
/// ones matter.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EntryClass {
    shard: u16,
    is_current: bool,
    has_contents: bool,
    /// Deleted versions are a class of their own, because an undo may ask for one however often the
    /// key was written before and after it.
    is_deleted: bool,
    is_written_before: bool,
    is_changed_before: bool,
}

/// Orders entries by their writes, and those of one write by their changes.
type EntryRank = (WriteOrder, Stamp);

/// The entries of one key that a listing shows.
#[derive(Default)]
struct KeySelection {
    classes: BTreeMap<EntryClass, Vec<(EntryRank, TrashEntry)>>,
    damaged: Option<TrashEntry>,
}

impl KeySelection {
    fn add_entry(&mut self, entry: TrashEntry, row: ObjectRow, since: Timestamp) {
        let changed_at = row.changed_at();
        let class = EntryClass {
            shard: entry.shard,
            is_current: entry.place == Place::Current,
            has_contents: row.content.meta().is_some(),
            is_deleted: entry.successor.is_some_and(|successor| successor.is_deletion),
            is_written_before: date_row(&row) < since,
            is_changed_before: changed_at.wall() < since,
        };
        // A locked version row would outrank all others.
        let rank = (ObjectRow { lock: None, ..row }.write_order(), changed_at);
        let entries = self.classes.entry(class).or_default();
        entries.insert(entries.partition_point(|(other, _)| *other <= rank), (rank, entry));
        if entries.len() > 1 + NEWEST_ENTRIES {
            entries.remove(1);
        }
    }

    fn into_entries(self) -> impl Iterator<Item = TrashEntry> {
        self.classes.into_values().flatten().map(|(_, entry)| entry).chain(self.damaged)
    }
}
