//! Reads of one node's database, and their answers.

use bytes::Bytes;
use mews_base::id::{BucketId, Hash, Position, VersionId};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::{Stored, Table, digest, filter, recount, serial, trash};

/// A read of one node's database, answered from one snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Read {
    /// Rows by key → [`Answer::Values`], one for each key, in order.
    Get(#[serde(with = "serial::keys")] Vec<(Table, Vec<u8>)>),
    /// An object row and what a GET reads next: its inline payload, or the beginning of its block
    /// list → [`Answer::Object`].
    Object {
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        /// Whether to include payload or block list (GET) or not (HEAD).
        payload: bool,
    },
    /// The [digest](Answer::digest) of the object row at this key → [`Answer::Digest`].
    ObjectDigest(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Rows in key order → [`Answer::Rows`].
    Scan {
        table: Table,
        #[serde(with = "serde_bytes")]
        from: Vec<u8>,
        /// The first key after the range.
        #[serde(with = "serde_bytes")]
        until: Option<Vec<u8>>,
        limit: usize,
    },
    /// Row counts of these tables, in constant time → [`Answer::Counts`], in order.
    Count(Vec<Table>),
    /// One page of a bucket's listing, merged over index shards → [`Answer::Listing`].
    List(ListQuery),
    /// The [digest](Answer::digest) of such a page → [`Answer::Digest`].
    ListDigest(ListQuery),
    /// An anti-entropy query → [`Answer::Compared`].
    Compare(digest::CompareQuery),
    /// Finds wrong counts → [`Answer::Recounted`]. Local only, because it may read all counted
    /// rows.
    Recount(recount::RecountQuery),
    /// Replaced rows, for an undo. Each query names its answer.
    Trash(trash::TrashQuery),
    /// A scan that returns only its findings → [`Answer::Filtered`].
    Filter(filter::FilterQuery),
}

impl Read {
    /// Whether it takes microseconds. Others may occupy a thread for long enough to delay requests.
    pub fn is_point_read(&self) -> bool {
        match self {
            Self::Get(_) | Self::Object { .. } | Self::ObjectDigest(_) | Self::Count(_) => true,
            Self::Scan { .. }
            | Self::List(_)
            | Self::ListDigest(_)
            | Self::Compare(_)
            | Self::Recount(_)
            | Self::Filter(_)
            | Self::Trash(_) => false,
        }
    }

    /// The maximum number of rows in an answer to a peer. The longest page that a task reads from
    /// other nodes is the references of a block to purge. Rows have some hundred bytes; larger ones
    /// are read in smaller pages.
    pub const ROWS_MAX: usize = 10_000;

    /// Whether a peer may send it: the answer is bounded, and does not grow with the table.
    pub fn is_bounded(&self) -> bool {
        match self {
            Self::Get(keys) => keys.len() <= Self::ROWS_MAX,
            Self::Scan { limit, .. } => *limit <= Self::ROWS_MAX,
            Self::List(list) | Self::ListDigest(list) => list.limit <= Self::ROWS_MAX,
            Self::Compare(question) => question.is_bounded(Self::ROWS_MAX),
            Self::Trash(query) => query.is_bounded(Self::ROWS_MAX),
            Self::Object { .. } | Self::ObjectDigest(_) | Self::Count(_) => true,
            Self::Filter(query) => query.is_valid(),
            Self::Recount(_) => false,
        }
    }
}

/// One page of the objects (or open uploads) of a bucket, in key order over the given index shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListQuery {
    /// [`Table::Object`] or [`Table::Upload`].
    pub table: Table,
    pub bucket: BucketId,
    pub shards: Vec<u16>,
    #[serde(with = "serde_bytes")]
    pub prefix: Vec<u8>,
    /// Keys that contain this string after the prefix are rolled up into one common prefix, and
    /// skipped with a seek.
    #[serde(with = "serde_bytes")]
    pub delimiter: Vec<u8>,
    pub from: ListStart,
    /// Entries at most, common prefixes included.
    pub limit: usize,
    /// Whether several replicas are read and their pages merged. Then deleted rows are entries too,
    /// because another replica may not know of the deletion, and common prefixes have witnesses.
    pub merged: bool,
    /// Narrows a merged page.
    #[serde(default, skip_serializing_if = "ListFilter::is_all")]
    pub filter: ListFilter,
}

/// The rows of a [merged](ListQuery::merged) page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListFilter {
    /// Live rows and tombstones.
    #[default]
    All,
    /// Live rows. After skipping `skips_max` tombstones, the page ends with the next one.
    Live { skips_max: usize },
    /// Only the rows with these keys and IDs, which are in order, whether live or not. No common
    /// prefixes.
    Only(Vec<(ByteBuf, Option<VersionId>)>),
}

impl ListFilter {
    pub fn is_all(&self) -> bool {
        *self == Self::All
    }
}

impl ListQuery {
    /// Whether a key may have several entries: uploads, or versions.
    pub fn has_ids(&self) -> bool {
        let is_versions = |shard: &u16| shard & Position::VERSIONS_FLAG != 0;
        self.table == Table::Upload || self.shards.iter().all(is_versions)
    }

    /// The common prefix that a key is rolled up into: up to and including the first delimiter
    /// after the prefix.
    pub fn common_prefix(&self, key: &[u8]) -> Option<Vec<u8>> {
        let delimiter = &self.delimiter[..];
        if delimiter.is_empty() {
            return None;
        }
        let rest = key.strip_prefix(&self.prefix[..])?;
        let at = rest.windows(delimiter.len()).position(|window| window == delimiter)?;
        Some(key[..self.prefix.len() + at + delimiter.len()].to_vec())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListStart {
    Start,
    /// After this key and all its uploads. If the key ends with a common prefix of the listing,
    /// after that prefix.
    After(#[serde(with = "serde_bytes")] Vec<u8>),
    /// In a listing of uploads or versions: after this one of this key.
    AfterUpload(#[serde(with = "serde_bytes")] Vec<u8>, VersionId),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// In byte order of the key.
    pub entries: Vec<ListEntry>,
    /// Whether more entries follow.
    pub truncated: bool,
}

impl Listing {
    pub(super) fn digest(&self) -> Hash {
        // One large input is hashed several times as fast as many short ones.
        let mut bytes = vec![u8::from(self.truncated)];
        let mut append = |kind: u8, field: &[u8]| {
            bytes.push(kind);
            bytes.extend_from_slice(&(field.len() as u64).to_be_bytes());
            bytes.extend_from_slice(field);
        };
        for entry in &self.entries {
            match entry {
                ListEntry::Row { key, upload, value } => {
                    append(b'k', key);
                    upload.iter().for_each(|upload| append(b'u', &upload.0));
                    append(b'v', value);
                }
                ListEntry::CommonPrefix { prefix, witnesses } => {
                    append(b'p', prefix);
                    for Witness { shard, mark } in witnesses {
                        append(b's', &shard.to_be_bytes());
                        append(b'm', &mark.to_be_bytes());
                    }
                }
            }
        }
        Hash::of(&bytes)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListEntry {
    /// Live, unless [`ListQuery::merged`] is set.
    Row {
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        /// In a listing of uploads: the upload's id. Of versions: the inverted id, or
        /// [`key::NULL_VERSION`](crate::table::key::NULL_VERSION).
        upload: Option<VersionId>,
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
    },
    CommonPrefix {
        /// Ends with the delimiter.
        #[serde(with = "serde_bytes")]
        prefix: Vec<u8>,
        /// With [`ListQuery::merged`], live rows that prove the prefix: the first of each index
        /// shard, in order of shards, at most [`Witness::MAX`]. Two replicas with one witness in
        /// common agree on the prefix.
        witnesses: Vec<Witness>,
    },
}

impl ListEntry {
    /// The key or the common prefix.
    pub fn key(&self) -> &[u8] {
        match self {
            Self::Row { key, .. } => key,
            Self::CommonPrefix { prefix, .. } => prefix,
        }
    }
}

/// A live row under a common prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// Its index shard.
    pub shard: u16,
    /// Identifies row and version: the beginning of a hash of the row's key and value.
    pub mark: u64,
}

impl Witness {
    /// Witnesses of an entry at most. Replicas that read different shards usually still have one of
    /// these in common.
    pub const MAX: usize = 4;
}

/// Rows as stored: keys, and encoded values.
pub type Rows = Vec<(Vec<u8>, Stored)>;

/// One replica's object row, with its payload or first blocks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectReply {
    /// The encoded row.
    #[serde(with = "serde_bytes")]
    pub row: Vec<u8>,
    /// The inline payload, if requested.
    pub inline: Option<Bytes>,
    /// The first rows of the block list, if requested: keys and values, at most
    /// [`ObjectReply::BLOCK_ROWS_MAX`].
    #[serde(with = "serial::rows")]
    pub blocks: Rows,
}

impl ObjectReply {
    /// Rows of a block list that come with an object: 64 MiB of the object in about 5 KiB.
    pub const BLOCK_ROWS_MAX: usize = 64;
}

/// No encoded row is empty.
pub(super) fn digest_object(found: Option<&ObjectReply>) -> Hash {
    Hash::of(found.map_or(&[], |found| &found.row))
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Values(Vec<Option<Stored>>),
    Object(Option<ObjectReply>),
    /// Keys and encoded rows.
    Rows(#[serde(with = "serial::rows")] Rows),
    /// Rows in each table.
    Counts(Vec<u64>),
    Listing(Listing),
    Compared(digest::CompareResult),
    Recounted(recount::RecountResult),
    Digest(Hash),
    Trash(trash::TrashPage),
    Filtered(filter::FilteredPage),
}

impl Answer {
    /// What replicas compare in place of an object or a page; `None` for other answers. For an
    /// object, it covers only the row, which decides on the payload. The previous release must
    /// compute the same digest.
    pub fn digest(&self) -> Option<Hash> {
        match self {
            Self::Object(found) => Some(digest_object(found.as_ref())),
            Self::Listing(listing) => Some(listing.digest()),
            Self::Values(_)
            | Self::Rows(_)
            | Self::Counts(_)
            | Self::Compared(_)
            | Self::Recounted(_)
            | Self::Digest(_)
            | Self::Filtered(_)
            | Self::Trash(_) => None,
        }
    }

    /// Whether this answers a [`Read::Get`] with a row for each key.
    pub fn has_all_values(&self) -> bool {
        matches!(self, Self::Values(values) if values.iter().all(Option::is_some))
    }

    /// The answer to a [`Read::Get`]. Panics on any other, as do the methods below: it would be a
    /// bug.
    pub fn into_values(self) -> Vec<Option<Stored>> {
        let Self::Values(values) = self else { self.panic_wrong_answer("a Get") };
        values
    }

    pub fn into_object(self) -> Option<ObjectReply> {
        let Self::Object(object) = self else { self.panic_wrong_answer("a read of an object") };
        object
    }

    pub fn into_rows(self) -> Rows {
        let Self::Rows(rows) = self else { self.panic_wrong_answer("a Scan") };
        rows
    }

    pub fn into_counts(self) -> Vec<u64> {
        let Self::Counts(counts) = self else { self.panic_wrong_answer("a Count") };
        counts
    }

    pub fn into_listing(self) -> Listing {
        let Self::Listing(listing) = self else { self.panic_wrong_answer("a List") };
        listing
    }

    pub fn into_compared(self) -> digest::CompareResult {
        let Self::Compared(findings) = self else { self.panic_wrong_answer("a Compare") };
        findings
    }

    pub fn into_recounted(self) -> recount::RecountResult {
        let Self::Recounted(recounted) = self else { self.panic_wrong_answer("a Recount") };
        recounted
    }

    fn panic_wrong_answer(&self, question: &str) -> ! {
        panic!("the store answered {question} with {self:?}")
    }
}
