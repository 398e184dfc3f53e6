//! The keys and values of the trash's entries.
//!
//! Each value begins with its *date*, the time at which the row was replaced or removed. For most
//! tables, the row follows as it was stored. A gap record has only a date.

use mews_base::{
    id::{BucketId, Position, VersionId},
    time::Timestamp,
};

use super::{GAP_PREFIX, PREFIX, Place, Successor};
use crate::{
    Encoded, Table,
    table::{self, key, object::ObjectRow, upload::ManifestRow},
};

/// The byte after [`PREFIX`] for each table. A sweep relies on this order: objects name manifests,
/// and both name block lists.
const TABLE_TAGS: [(Table, u8); 5] = [
    (Table::Object, OBJECT_TAG),
    (Table::Manifest, b'b'),
    (Table::BlockList, b'c'),
    (Table::Bucket, b'd'),
    (Table::Setting, b'e'),
];

const OBJECT_TAG: u8 = b'a';

/// Version, shard, time of the last change, and whether the entry has a payload.
const OBJECT_SUFFIX_LEN: usize = 16 + 2 + 8 + 1;

/// The beginning of the keys of a table's entries. `None` if the trash keeps no rows of the table.
pub(super) fn table_prefix(table: Table) -> Option<Vec<u8>> {
    let (_, tag) = TABLE_TAGS.into_iter().find(|(each, _)| *each == table)?;
    Some([PREFIX, &[tag]].concat())
}

/// The beginning of the keys of a bucket's objects whose escaped keys begin with `escaped`.
pub(super) fn object_prefix(bucket: BucketId, escaped: &[u8]) -> Vec<u8> {
    [PREFIX, &[OBJECT_TAG], &bucket.0, escaped].concat()
}

/// Sorts by bucket, S3 key and version. A version row has the ID from its own key, which a
/// tombstone's row lacks. The last two parts keep an entry from replacing one with other tags, or
/// with the payload.
pub(super) fn object_key(row_key: &[u8], row: &ObjectRow, has_payload: bool) -> Option<Vec<u8>> {
    let (_, name) = key::parse_shard_and_key(Table::Object, row_key)?;
    let mut id = row.version;
    if key::is_version(row_key) {
        id = key::split_version(row_key)?.1.unwrap_or_default();
    }
    let prefix = object_prefix(key::bucket_of(row_key)?, &key::escape(&name));
    let shard = key::parse_shard(row_key)?.to_be_bytes();
    let changed_at = row.changed_at().0.to_be_bytes();
    Some([&prefix[..], &id.0, &shard, &changed_at, &[has_payload.into()]].concat())
}

/// The S3 key, the shard and the place in an [`object_key`].
pub(super) fn parse_object_key(entry_key: &[u8]) -> Option<(Vec<u8>, u16, Place)> {
    let rest = entry_key.get(PREFIX.len() + 1 + size_of::<BucketId>()..)?;
    let (escaped, suffix) = rest.split_last_chunk::<OBJECT_SUFFIX_LEN>()?;
    let (id, suffix) = suffix.split_first_chunk()?;
    let shard = u16::from_be_bytes(*suffix.first_chunk()?);
    let place = if shard & Position::VERSIONS_FLAG == 0 {
        Place::Current
    } else if VersionId(*id) == VersionId::default() {
        Place::NullVersion
    } else {
        Place::Version(VersionId(*id))
    };
    Some((key::unescape(escaped)?, shard & !Position::VERSIONS_FLAG, place))
}

pub fn gap_key(bucket: BucketId) -> Vec<u8> {
    [GAP_PREFIX, &bucket.0].concat()
}

pub fn join_date(date: Timestamp, body: &[u8]) -> Vec<u8> {
    [&date.0.to_be_bytes(), body].concat()
}

/// Reverses [`join_date`]. `None` for a damaged value.
pub fn split_date(value: &impl Encoded) -> Option<(Timestamp, &[u8])> {
    let (date, body) = value.as_stored().sound()?.split_first_chunk()?;
    Some((Timestamp(u64::from_be_bytes(*date)), body))
}

/// The value of an object's entry, after its date. It is no CBOR, so that a listing passes the
/// payload without a copy.
pub(super) struct ObjectBody<'a> {
    pub successor: Option<Successor>,
    pub row: &'a [u8],
    /// Empty if the entry has none.
    pub payload: &'a [u8],
}

impl<'a> ObjectBody<'a> {
    pub(super) fn encode(&self, date: Timestamp) -> Vec<u8> {
        let Successor { at, is_deletion, access_sum } = self.successor.unwrap_or_default();
        let flags = [self.successor.is_some(), is_deletion, access_sum.is_some()].map(u8::from);
        let numbers = [at.0, access_sum.unwrap_or(0), self.row.len() as u64].map(u64::to_be_bytes);
        [&date.0.to_be_bytes()[..], &flags, numbers.as_flattened(), self.row, self.payload].concat()
    }

    pub(super) fn parse(body: &'a [u8]) -> Option<Self> {
        let ([has_successor, is_deletion, has_sum], rest) = body.split_first_chunk()?;
        let (at, rest) = rest.split_first_chunk()?;
        let (sum, rest) = rest.split_first_chunk()?;
        let (row_len, rest) = rest.split_first_chunk()?;
        let (row, payload) =
            rest.split_at_checked(u64::from_be_bytes(*row_len).try_into().ok()?)?;
        let at = Timestamp(u64::from_be_bytes(*at));
        let access_sum = if *has_sum == 0 { None } else { Some(u64::from_be_bytes(*sum)) };
        let successor = match has_successor {
            0 => None,
            _ => Some(Successor { at, is_deletion: *is_deletion != 0, access_sum }),
        };
        Some(Self { successor, row, payload })
    }

    pub(super) fn decode_row(&self) -> Option<ObjectRow> {
        table::decode(Table::Object, self.row).ok()
    }
}

/// The owner that the key of an entry names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    Bucket(BucketId),
    /// Block lists and manifests do not know their bucket.
    Data(VersionId),
}

fn split_table(entry_key: &[u8]) -> Option<(Table, &[u8])> {
    let (tag, rest) = entry_key.strip_prefix(PREFIX)?.split_first()?;
    let (table, _) = TABLE_TAGS.into_iter().find(|(_, each)| each == tag)?;
    Some((table, rest))
}

/// The owner of an entry or a gap record. `None` for any other key.
pub fn parse_owner(entry_key: &[u8]) -> Option<Owner> {
    if let Some(bucket) = entry_key.strip_prefix(GAP_PREFIX) {
        return BucketId::from_slice(bucket).map(Owner::Bucket);
    }
    let (table, rest) = split_table(entry_key)?;
    if matches!(table, Table::Manifest | Table::BlockList) {
        key::data_of(rest).map(Owner::Data)
    } else {
        Some(Owner::Bucket(BucketId(*rest.first_chunk()?)))
    }
}

/// The IDs of the block lists and manifests that an entry needs. An entry that does not decode
/// needs none.
pub fn list_named_data(entry_key: &[u8], body: &[u8]) -> Vec<VersionId> {
    match split_table(entry_key) {
        Some((Table::Object, _)) => {
            let row = ObjectBody::parse(body).and_then(|body| body.decode_row());
            row.and_then(|row| row.content.data_id()).into_iter().collect()
        }
        Some((Table::Manifest, _)) => {
            let page = table::decode::<ManifestRow>(Table::Manifest, body);
            page.iter().flat_map(|page| &page.parts).map(|part| part.part.data).collect()
        }
        Some(_) | None => Vec::new(),
    }
}
