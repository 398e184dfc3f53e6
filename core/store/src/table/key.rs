//! Row keys. Every sharded row begins with its ring position, so that a partition is a range. Rows
//! that change together are adjacent.

use mews_base::{
    id::{BucketId, Hash, Position, VersionId},
    time::Timestamp,
};

use crate::{Table, table::names::MetaPrefix};

/// The first key, and the first key after the range. Without that, the range ends with the table.
pub type RowRange = (Vec<u8>, Option<Vec<u8>>);

/// All rows of a table.
pub const ALL: RowRange = (Vec::new(), None);

/// The rows whose keys begin with `prefix`.
pub fn prefix_range(prefix: impl Into<Vec<u8>>) -> RowRange {
    let prefix = prefix.into();
    let until = after_prefix(&prefix);
    (prefix, until)
}

/// The rows at a position.
pub fn position_range(position: Position) -> RowRange {
    prefix_range(position.0.to_be_bytes())
}

/// The rows from the first position to the last, both included.
pub fn partition_range((first, last): (Position, Position)) -> RowRange {
    let bytes = |position: u16| position.to_be_bytes().to_vec();
    (bytes(first.0), last.0.checked_add(1).map(bytes))
}

/// The rows of some data or an upload in `Intent`, `BlockList`, `Part` or `Manifest`.
pub fn data_range(position: Position, id: VersionId) -> RowRange {
    prefix_range(intent(position, id))
}

/// The ring position of a row in a sharded table.
pub fn position_of(row_key: &[u8]) -> Option<Position> {
    row_key.first_chunk().map(|bytes| Position(u16::from_be_bytes(*bytes)))
}

/// The share of a table before this key, in thousandths. Keys begin with bits of a hash, which are
/// evenly distributed.
pub fn thousandths_before(row_key: &[u8]) -> u16 {
    let byte = |index: usize| u32::from(row_key.get(index).copied().unwrap_or(0));
    u16::try_from((((byte(0) << 8) | byte(1)) * 1000) >> 16).expect("less than 1000")
}

pub fn shard_of(key: &[u8], shards: u16) -> u16 {
    let hash = blake3::hash(key);
    u16::from_be_bytes([hash.as_bytes()[0], hash.as_bytes()[1]]) % shards.max(1)
}

fn concat_parts(parts: &[&[u8]]) -> Vec<u8> {
    parts.concat()
}

/// The prefix of all keys of one index shard in [`Table::Object`] and `Upload`.
pub fn shard_prefix(bucket: BucketId, shard: u16) -> Vec<u8> {
    let position = Position::of_shard(bucket, shard);
    concat_parts(&[&position.0.to_be_bytes(), &bucket.0, &shard.to_be_bytes()])
}

const SHARD_PREFIX_LEN: usize = 2 + 16 + 2;

/// The rest of a key in `Object` or `Upload`, after the [`shard_prefix`].
pub fn strip_shard_prefix(row_key: &[u8]) -> Option<&[u8]> {
    row_key.get(SHARD_PREFIX_LEN..)
}

/// The shard in the key of an object or an upload. That of a version has
/// [`Position::VERSIONS_FLAG`].
pub fn parse_shard(row_key: &[u8]) -> Option<u16> {
    row_key.get(SHARD_OFFSET..SHARD_PREFIX_LEN)?.try_into().ok().map(u16::from_be_bytes)
}

pub fn bucket_of(row_key: &[u8]) -> Option<BucketId> {
    BucketId::from_slice(row_key.get(2..18)?)
}

/// The shard and the S3 key in the key of an object, a version or an upload.
pub fn parse_shard_and_key(table: Table, row_key: &[u8]) -> Option<(u16, Vec<u8>)> {
    let shard = parse_shard(row_key)?;
    let has_id = table == Table::Upload || is_version(row_key);
    let key =
        if has_id { parse_key_and_id(row_key)?.0 } else { parse_object_key(row_key).to_vec() };
    Some((shard & !Position::VERSIONS_FLAG, key))
}

/// `Setting`: the bucket, then the name of the setting.
pub fn setting(bucket: BucketId, name: &str) -> Vec<u8> {
    concat_parts(&[&bucket.0, name.as_bytes()])
}

/// The key in `Bucket` of the bucket that has this setting.
pub fn bucket_of_setting(row_key: &[u8]) -> Option<&[u8]> {
    row_key.get(..16)
}

/// `Object`: the shard's prefix, then the S3 key as it is.
pub fn object(bucket: BucketId, shard: u16, key: &[u8]) -> Vec<u8> {
    concat_parts(&[&shard_prefix(bucket, shard), key])
}

/// The rows of a shard in `Object` whose S3 keys begin with `prefix`: the current rows, and those
/// of the [versions](version).
pub fn object_ranges(bucket: BucketId, shard: u16, prefix: &[u8]) -> [RowRange; 2] {
    let versions = object(bucket, shard | Position::VERSIONS_FLAG, &escape_prefix(prefix));
    [object(bucket, shard, prefix), versions].map(prefix_range)
}

pub fn parse_object_key(row_key: &[u8]) -> &[u8] {
    &row_key[SHARD_PREFIX_LEN..]
}

/// `Object`, for one of the versions that a bucket with versioning keeps: the shard's prefix with
/// [`Position::VERSIONS_FLAG`], the S3 key with an end mark, and the inverted version id, so that
/// the newest version comes first. The null version has [`NULL_VERSION`] instead.
///
/// `row_key` is the key of the object row.
pub fn version(row_key: &[u8], id: Option<VersionId>) -> Vec<u8> {
    let id = id.map_or(NULL_VERSION, |id| invert_id(id).0);
    concat_parts(&[&versions_prefix(row_key), &id])
}

/// The parts of a version's key: the [`versions_prefix`], and its id unless it is the null version.
pub fn split_version(version_key: &[u8]) -> Option<(&[u8], Option<VersionId>)> {
    let (prefix, id) = version_key.split_last_chunk()?;
    Some((prefix, (*id != NULL_VERSION).then(|| invert_id(VersionId(*id)))))
}

/// The beginning of the keys of all versions of an object.
pub fn versions_prefix(row_key: &[u8]) -> Vec<u8> {
    let (shard, key) = row_key.split_at(SHARD_PREFIX_LEN);
    let mut prefix = concat_parts(&[shard, &escape(key)]);
    prefix[SHARD_OFFSET] |= VERSIONS_BIT;
    prefix
}

/// In place of the inverted id of the null version. No id is inverted to it.
pub const NULL_VERSION: [u8; 16] = [0; 16];

/// The first byte of the shard's number.
const SHARD_OFFSET: usize = 2 + 16;

const VERSIONS_BIT: u8 = Position::VERSIONS_FLAG.to_be_bytes()[0];

pub fn invert_id(id: VersionId) -> VersionId {
    VersionId(id.0.map(|byte| !byte))
}

/// Whether the key of a row in `Object` is that of a version, and not of an object's current row.
pub fn is_version(row_key: &[u8]) -> bool {
    row_key.get(SHARD_OFFSET).is_some_and(|byte| byte & VERSIONS_BIT != 0)
}

/// The key of the current row, given that of a version.
pub fn current_of_version(version_key: &[u8]) -> Option<Vec<u8>> {
    let (key, _) = parse_key_and_id(version_key)?;
    let mut row_key = concat_parts(&[version_key.get(..SHARD_PREFIX_LEN)?, &key]);
    row_key[SHARD_OFFSET] &= !VERSIONS_BIT;
    Some(row_key)
}

/// `Inline`: position and version.
pub fn inline(position: Position, version: VersionId) -> Vec<u8> {
    concat_parts(&[&position.0.to_be_bytes(), &version.0])
}

/// `Upload`: the shard's prefix, the S3 key with an end mark, then the upload id. Sorts by (key,
/// id).
pub fn upload(bucket: BucketId, shard: u16, key: &[u8], upload: VersionId) -> Vec<u8> {
    concat_parts(&[&shard_prefix(bucket, shard), &escape(key), &upload.0])
}

pub fn parse_key_and_id(row_key: &[u8]) -> Option<(Vec<u8>, VersionId)> {
    let rest = row_key.get(SHARD_PREFIX_LEN..)?;
    let (escaped, id) = rest.split_at_checked(rest.len().checked_sub(16)?)?;
    Some((unescape(escaped)?, VersionId::from_slice(id)?))
}

/// The `Upload` key of an upload to the object with this `Object` key.
pub fn upload_of_object(row_key: &[u8], upload: VersionId) -> Vec<u8> {
    let (shard, key) = row_key.split_at(SHARD_PREFIX_LEN);
    concat_parts(&[shard, &escape(key), &upload.0])
}

/// The `Object` key of the object that an upload creates, and the upload id.
pub fn object_of_upload(row_key: &[u8]) -> Option<(Vec<u8>, VersionId)> {
    let (key, upload) = parse_key_and_id(row_key)?;
    Some((concat_parts(&[row_key.get(..SHARD_PREFIX_LEN)?, &key]), upload))
}

/// `Part`: position, upload, part number.
pub fn part(position: Position, upload: VersionId, number: u16) -> Vec<u8> {
    concat_parts(&[&position.0.to_be_bytes(), &upload.0, &number.to_be_bytes()])
}

pub fn part_number(row_key: &[u8]) -> Option<u16> {
    row_key.get(18..20)?.try_into().ok().map(u16::from_be_bytes)
}

/// `Manifest`: position, upload, page.
pub fn manifest(position: Position, upload: VersionId, page: u16) -> Vec<u8> {
    concat_parts(&[&position.0.to_be_bytes(), &upload.0, &page.to_be_bytes()])
}

/// `Manifest`, for a page that belongs to one completion alone.
pub fn completion_page(
    position: Position,
    upload: VersionId,
    page: u16,
    completion: VersionId,
) -> Vec<u8> {
    concat_parts(&[&manifest(position, upload, page), &completion.0])
}

/// `Intent`: position and the id of the data being written.
pub fn intent(position: Position, data: VersionId) -> Vec<u8> {
    concat_parts(&[&position.0.to_be_bytes(), &data.0])
}

pub fn parse_intent(row_key: &[u8]) -> Option<(Position, VersionId)> {
    Some((position_of(row_key)?, VersionId::from_slice(row_key.get(2..)?)?))
}

/// The key of the intent that a row of `BlockList`, `Part` or `Manifest` belongs to. The row's key
/// begins with it.
pub fn intent_of(row_key: &[u8]) -> Option<&[u8]> {
    row_key.get(..18)
}

/// The data or the upload that a row of `Intent`, `BlockList`, `Part` or `Manifest` belongs to.
pub fn data_of(row_key: &[u8]) -> Option<VersionId> {
    VersionId::from_slice(row_key.get(2..18)?)
}

/// `BlockList`: position and id of the data, then the block's offset in it.
pub fn block_list(position: Position, data: VersionId, offset: u64) -> Vec<u8> {
    concat_parts(&[&position.0.to_be_bytes(), &data.0, &offset.to_be_bytes()])
}

pub fn parse_block_list_offset(row_key: &[u8]) -> Option<u64> {
    row_key.get(18..26)?.try_into().ok().map(u64::from_be_bytes)
}

/// `BlockRef`: the block, then the data that refers to it. A block's hash begins with its position.
pub fn block_ref(block: Hash, data: VersionId) -> Vec<u8> {
    concat_parts(&[&block.0, &data.0])
}

pub fn parse_block_ref(row_key: &[u8]) -> Option<(Hash, VersionId)> {
    Some((block_of(row_key)?, VersionId::from_slice(row_key.get(32..)?)?))
}

/// The block of a row in `BlockRef` or `BlockCount`.
pub fn block_of(row_key: &[u8]) -> Option<Hash> {
    row_key.first_chunk().copied().map(Hash)
}

pub fn block_count(block: Hash) -> Vec<u8> {
    block.0.to_vec()
}

/// `Event` and `Delivered`: the webhook, a zero, the version that the event is about, and a hash of
/// the key of its row. The same event has the same key on every node, and however often it is
/// reported.
pub fn event(webhook: &str, version: VersionId, row_key: &[u8]) -> Vec<u8> {
    let hash = blake3::hash(row_key);
    concat_parts(&[webhook.as_bytes(), &[0], &version.0, &hash.as_bytes()[..8]])
}

/// The rows of a webhook in `Event` or `Delivered`.
pub fn webhook_range(webhook: &str) -> RowRange {
    prefix_range(concat_parts(&[webhook.as_bytes(), &[0]]))
}

/// The webhook of a key in `Event`.
pub fn webhook_of(event_key: &[u8]) -> Option<&str> {
    let end = event_key.iter().position(|byte| *byte == 0)?;
    std::str::from_utf8(&event_key[..end]).ok()
}

/// `Queue`: the due time, then the beginning of the job's hash.
pub fn queue(due: Timestamp, job: &blake3::Hash) -> Vec<u8> {
    concat_parts(&[&due.0.to_be_bytes(), &job.as_bytes()[..8]])
}

/// Entries of `Queue` with this due time or a later one are never due. Up to [`PARKED_FROM`], they
/// are the blocks of the trash.
pub const TRASHED_FROM: Timestamp = Timestamp(1 << 62);

/// Entries of `Queue` with this due time or a later one are the blocks that daily snapshots hold.
pub const PARKED_FROM: Timestamp = Timestamp(1 << 63);

/// `Queue`, for a parked or trashed block: two bytes of its last data replace the beginning of the
/// job's hash. So the blocks of one object are neighbours, also among the drops of one millisecond.
pub fn parked(due: Timestamp, last_data: u16, job: &blake3::Hash) -> Vec<u8> {
    concat_parts(&[&due.0.to_be_bytes(), &last_data.to_be_bytes(), &job.as_bytes()[2..8]])
}

/// The lower bound of the keys in `Queue` that are due at this time or later.
pub fn queue_from(due: Timestamp) -> Vec<u8> {
    due.0.to_be_bytes().to_vec()
}

/// The due time in a key of `Queue`.
pub fn parse_queue_due(row_key: &[u8]) -> Option<Timestamp> {
    Some(Timestamp(u64::from_be_bytes(*row_key.first_chunk()?)))
}

/// The smallest key that is greater than this one.
pub fn successor(row_key: &[u8]) -> Vec<u8> {
    concat_parts(&[row_key, &[0]])
}

/// The first key after all those that begin with `prefix`; `None` if there is none.
pub fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

/// Order-preserving and prefix-free: 0x00 becomes 0x00 0xff, and 0x00 0x00 ends the key.
pub fn escape(key: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(key.len() + 2);
    for byte in key {
        escaped.push(*byte);
        if *byte == 0 {
            escaped.push(0xff);
        }
    }
    escaped.extend_from_slice(&[0, 0]);
    escaped
}

/// The beginning of all escaped keys that begin with `prefix`: [`escape`] without the end mark.
pub fn escape_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut escaped = escape(prefix);
    escaped.truncate(escaped.len() - 2);
    escaped
}

pub(crate) fn unescape(escaped: &[u8]) -> Option<Vec<u8>> {
    let escaped = escaped.strip_suffix(&[0, 0])?;
    let mut key = Vec::with_capacity(escaped.len());
    let mut bytes = escaped.iter();
    while let Some(byte) = bytes.next() {
        key.push(*byte);
        if *byte == 0 && bytes.next() != Some(&0xff) {
            return None;
        }
    }
    Some(key)
}

const HELD_PREFIX: &[u8] = MetaPrefix::HeldRow.bytes();

/// The prefix of [`pending_unlink`].
pub const UNLINK_PREFIX: &[u8] = MetaPrefix::Unlink.bytes();

/// The key in [`Table::Meta`] of a block that is reaped, but may still have a file.
pub fn pending_unlink(block: Hash) -> Vec<u8> {
    [UNLINK_PREFIX, &block.0].concat()
}

/// The key in [`Table::Meta`] of a row that is held back.
pub fn held_row(table: Table, row_key: &[u8]) -> Vec<u8> {
    concat_parts(&[HELD_PREFIX, row_key, &[u8::from(table)]])
}

pub fn parse_held_row(held_key: &[u8]) -> Option<(Table, &[u8])> {
    let (table, row_key) = held_key.strip_prefix(HELD_PREFIX)?.split_last()?;
    Some((Table::try_from(*table).ok()?, row_key))
}

/// The held rows whose own keys begin with this prefix.
pub fn held_range(prefix: &[u8]) -> RowRange {
    prefix_range(concat_parts(&[HELD_PREFIX, prefix]))
}

/// The key in [`Table::Meta`] of the mark on a row that the operator has asked to publish.
pub fn published_mark(table: Table, row_key: &[u8]) -> Vec<u8> {
    concat_parts(&[MetaPrefix::Published.bytes(), row_key, &[u8::from(table)]])
}

pub fn published_range() -> RowRange {
    prefix_range(MetaPrefix::Published.bytes().to_vec())
}

/// The prefix of the keys in [`Table::Meta`] for which blocks are held: one for each snapshot of
/// the metadata.
pub const SNAPSHOT_PREFIX: &[u8] = MetaPrefix::Snapshot.bytes();

pub fn snapshot(at: Timestamp) -> Vec<u8> {
    concat_parts(&[SNAPSHOT_PREFIX, &at.0.to_be_bytes()])
}

/// The key of a snapshot from before an upgrade, which later snapshots do not replace.
pub fn upgrade_snapshot(at: Timestamp) -> Vec<u8> {
    concat_parts(&[&snapshot(at), b"/upgrade"])
}

/// The key of a daily snapshot.
pub fn daily_snapshot(at: Timestamp) -> Vec<u8> {
    concat_parts(&[&snapshot(at), b"/daily"])
}

/// The time of a snapshot, and whether it is outside the usual rotation: daily, or from before an
/// upgrade.
pub fn parse_snapshot(row_key: &[u8]) -> Option<(Timestamp, bool)> {
    let (at, suffix) = row_key.strip_prefix(SNAPSHOT_PREFIX)?.split_first_chunk()?;
    Some((Timestamp(u64::from_be_bytes(*at)), !suffix.is_empty()))
}
