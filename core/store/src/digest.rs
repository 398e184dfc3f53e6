//! Anti-entropy: how two replicas find their differences without sending the rows that they share.
//!
//! For each table and ring position a node keeps a [`Fingerprint`], updated in the transaction of
//! each row's change. Replicas compare these first. Where two differ, the node that pulls cuts the
//! position's rows into ranges and requests the ranges' fingerprints. Then it requests the hashes
//! of the rows in ranges that differ, and at last the rows whose hashes it lacks. This is a search
//! tree over hashes (Merkle, 1987) that is built only where it is needed.
//!
//! That search hashes every row of the position. So replicas first try to explain the difference by
//! their [recent changes](crate::recent): see [`Changes`].

use bytes::Bytes;
use mews_base::id::{Position, VersionId};
use serde::{Deserialize, Serialize};

use super::{Encoded, Snapshot, StoreError, Stored, Table, read, tombstone::is_tombstone_obsolete};
use crate::table::{
    self, key,
    object::{Content, ObjectRow},
};

/// The number of rows and the wrapping sum of their hashes: equal for equal sets of rows, whatever
/// their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    #[serde(rename = "n")]
    pub rows: u64,
    /// Sum of [`RowHash`]es modulo 2¹²⁸.
    #[serde(rename = "s")]
    pub sum: RowHash,
}

/// The first 16 bytes of BLAKE3 over the length of a row's key, the key and the value, as a
/// little-endian number.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RowHash(#[serde(with = "serde_bytes")] [u8; 16]);

impl RowHash {
    pub fn of(row_key: &[u8], value: impl Encoded) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&(row_key.len() as u64).to_le_bytes());
        hasher.update(row_key);
        hasher.update(value.as_stored().as_wire());
        let mut hash = [0; 16];
        hash.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
        Self(hash)
    }

    fn to_u128(self) -> u128 {
        u128::from_le_bytes(self.0)
    }
}

impl std::fmt::Debug for RowHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().take(4).try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

crate::impl_decode!(Fingerprint);

impl Fingerprint {
    pub fn add(&mut self, row: RowHash) {
        *self = self.plus(Self { rows: 1, sum: row });
    }

    /// Removes a row. A fingerprint that wraps around becomes that of no rows; the next recount
    /// finds the error.
    pub fn subtract(&mut self, row: RowHash) {
        *self = self.minus(Self { rows: 1, sum: row });
    }

    /// The difference: added to the other one, it gives this one.
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        let sum = self.sum.to_u128().wrapping_sub(other.sum.to_u128());
        Self { rows: self.rows.wrapping_sub(other.rows), sum: RowHash(sum.to_le_bytes()) }
    }

    /// The fingerprint of two disjoint sets of rows.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let sum = self.sum.to_u128().wrapping_add(other.sum.to_u128());
        Self { rows: self.rows.wrapping_add(other.rows), sum: RowHash(sum.to_le_bytes()) }
    }
}

/// The sharded tables that replicas compare, in the order in which they are pulled. Rows that void
/// others come first, and referenced rows come before the rows that refer to them.
pub const SHARDED_TABLES: [Table; 7] = [
    Table::Intent,
    Table::BlockRef,
    Table::BlockList,
    Table::Manifest,
    Table::Part,
    Table::Object,
    Table::Upload,
];

/// The tables that every node has in full. Their fingerprints are at position 0.
pub const FULL_COPY_TABLES: [Table; 5] =
    [Table::Bucket, Table::Alias, Table::AccessKey, Table::AdminToken, Table::Setting];

/// The position whose fingerprint includes a row; `None` for tables that are not compared.
///
/// # Errors
/// [`StoreError::Damaged`] for a sharded row's key that is too short for a position.
pub fn fingerprint_position(table: Table, row_key: &[u8]) -> Result<Option<Position>, StoreError> {
    if SHARDED_TABLES.contains(&table) {
        read::parse_position(table, row_key).map(Some)
    } else if FULL_COPY_TABLES.contains(&table) {
        Ok(Some(Position(0)))
    } else {
        Ok(None)
    }
}

/// The key in [`Table::Fingerprint`]: the table's number, then the position.
pub fn fingerprint_key(table: Table, position: Position) -> [u8; 3] {
    let [high, low] = position.0.to_be_bytes();
    [u8::from(table), high, low]
}

/// An anti-entropy query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareQuery {
    /// The fingerprint of each of these ranges of positions, both ends included →
    /// [`CompareResult::Fingerprints`].
    Positions(Vec<(Table, Position, Position)>),
    /// The fingerprint of each of these ranges of rows; a range without an end goes to the table's
    /// → [`CompareResult::Fingerprints`].
    Ranges {
        table: Table,
        ranges: Vec<KeyRange>,
        /// Rows to read at most; `None` for all. The answer omits the ranges that are not finished
        /// by then.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rows: Option<u64>,
    },
    /// Cuts the beginning of a range of rows into smaller ranges; only on the own node →
    /// [`CompareResult::Cut`].
    Cut {
        table: Table,
        range: KeyRange,
        /// Rows in a piece.
        rows: u64,
        /// Pieces at most. The last one ends where the next would begin.
        pieces: usize,
    },
    /// Keys and hashes of rows, in key order → [`CompareResult::Hashes`].
    Hashes { table: Table, range: KeyRange, limit: usize },
    /// Whether this node has exactly these rows → [`CompareResult::Flags`].
    Same { table: Table, rows: Vec<(RowKey, RowHash)> },
    /// These rows, with the payloads of inline objects → [`CompareResult::Rows`].
    Rows {
        table: Table,
        keys: Vec<RowKey>,
        /// The answer ends with the row that reaches this size.
        bytes: usize,
    },
    /// Whether this node has exactly these tombstones, and has removed everything that they void →
    /// [`CompareResult::Flags`].
    Forgettable(Vec<(Table, RowKey, RowHash)>),
    /// The rows at these keys, and at most `recent` rows that this node has changed last →
    /// [`CompareResult::Changes`].
    Changes { table: Table, position: Position, keys: Vec<RowKey>, recent: usize },
    /// Rows of objects in key order, without their payloads → [`CompareResult::Objects`].
    Objects {
        range: KeyRange,
        limit: usize,
        /// The answer ends with the row that reaches this size.
        bytes: usize,
    },
    /// The payloads of inline objects, given their versions and sizes →
    /// [`CompareResult::Payloads`].
    Payloads { position: Position, versions: Vec<(VersionId, u64)> },
}

impl CompareQuery {
    /// Bytes of rows in one answer to a peer at most. A full message has as much again, for the
    /// last row.
    const BYTES_MAX: usize = 2 << 20;

    /// Rows that a peer may have hashed for one answer: about a second of one core of a small
    /// board.
    pub const HASHED_ROWS_MAX: u64 = 1 << 19;

    /// Whether the answer has at most this many rows or facts about rows, and does not grow with
    /// the table.
    pub fn is_bounded(&self, rows: usize) -> bool {
        match self {
            Self::Hashes { limit, .. } => *limit <= rows,
            Self::Rows { bytes, .. } => *bytes <= Self::BYTES_MAX,
            Self::Changes { keys, recent, .. } => keys.len().saturating_add(*recent) <= rows,
            Self::Objects { limit, bytes, .. } => *limit <= rows && *bytes <= Self::BYTES_MAX,
            Self::Payloads { versions, .. } => {
                let bytes = versions.iter().map(|(_, size)| *size).fold(0, u64::saturating_add);
                versions.len() <= rows && bytes <= Self::BYTES_MAX as u64
            }
            Self::Cut { .. } => false,
            Self::Ranges { rows, .. } => rows.is_none_or(|rows| rows <= Self::HASHED_ROWS_MAX),
            Self::Positions(_) | Self::Same { .. } | Self::Forgettable(_) => true,
        }
    }
}

pub type RowKey = serde_bytes::ByteBuf;

/// The first key, and the first key after the range.
pub type KeyRange = (RowKey, Option<RowKey>);

/// A row's value, and the payload of an inline object.
pub type FullRow = (RowKey, Option<serde_bytes::ByteBuf>);

/// The rows of a table at a position, in two parts. If two replicas have the same `rest` for the
/// same keys, they differ at no other key. That holds for any choice of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// In key order. `None` if there is no row.
    pub rows: Vec<(RowKey, Option<RowHash>)>,
    /// The fingerprint of all other rows.
    pub rest: Fingerprint,
}

impl Changes {
    pub fn list_keys(&self) -> Vec<RowKey> {
        self.rows.iter().map(|(row_key, _)| row_key.clone()).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareResult {
    /// One for each range, in order; fewer if there are too many rows.
    Fingerprints(Vec<Fingerprint>),
    /// For each piece the first key after it (`None` at the end of an unbounded range), and its
    /// fingerprint.
    Cut(Vec<(Option<RowKey>, Fingerprint)>),
    Hashes(Vec<(RowKey, RowHash)>),
    /// One for each requested key, in order, `None` for a missing row. Fewer, but at least one, if
    /// they exceed the requested size.
    Rows(Vec<Option<FullRow>>),
    /// One for each row or tombstone.
    Flags(Vec<bool>),
    Changes(Changes),
    /// Keys and values. Empty only if the range is.
    Objects(Vec<(RowKey, Stored)>),
    /// One for each version, in order. `None` if it is missing or damaged.
    Payloads(Vec<Option<serde_bytes::ByteBuf>>),
}

impl CompareResult {
    pub fn into_changes(self) -> Option<Changes> {
        if let Self::Changes(changes) = self { Some(changes) } else { None }
    }

    pub fn into_objects(self) -> Option<Vec<(RowKey, Stored)>> {
        if let Self::Objects(rows) = self { Some(rows) } else { None }
    }

    pub fn into_payloads(self) -> Option<Vec<Option<serde_bytes::ByteBuf>>> {
        if let Self::Payloads(payloads) = self { Some(payloads) } else { None }
    }

    pub fn into_fingerprints(self) -> Option<Vec<Fingerprint>> {
        if let Self::Fingerprints(each) = self { Some(each) } else { None }
    }

    pub fn into_pieces(self) -> Option<Vec<(Option<RowKey>, Fingerprint)>> {
        if let Self::Cut(pieces) = self { Some(pieces) } else { None }
    }

    pub fn into_hashes(self) -> Option<Vec<(RowKey, RowHash)>> {
        if let Self::Hashes(hashes) = self { Some(hashes) } else { None }
    }

    pub fn into_rows(self) -> Option<Vec<Option<FullRow>>> {
        if let Self::Rows(rows) = self { Some(rows) } else { None }
    }

    pub fn into_flags(self) -> Option<Vec<bool>> {
        if let Self::Flags(flags) = self { Some(flags) } else { None }
    }
}

pub fn answer_comparison(
    question: &CompareQuery,
    snapshot: &dyn Snapshot,
) -> Result<CompareResult, StoreError> {
    match question {
        CompareQuery::Positions(ranges) => {
            let each = ranges.iter().map(|(table, from, last)| {
                let until = fingerprint_key(*table, *last);
                sum_fingerprints(snapshot, fingerprint_key(*table, *from), until)
            });
            each.collect::<Result<_, _>>().map(CompareResult::Fingerprints)
        }
        CompareQuery::Ranges { table, ranges, rows } => {
            let rows = rows.unwrap_or(u64::MAX);
            fingerprint_ranges(snapshot, *table, ranges, rows).map(CompareResult::Fingerprints)
        }
        CompareQuery::Cut { table, range, rows, pieces } => {
            split_range(snapshot, *table, range, *rows, *pieces).map(CompareResult::Cut)
        }
        CompareQuery::Hashes { table, range: (from, until), limit } => {
            let mut hashes = Vec::new();
            let mut cursor = snapshot.cursor(*table, from, until.as_ref().map(|key| &key[..]))?;
            while hashes.len() < *limit && cursor.advance()? {
                let hash = RowHash::of(cursor.key(), cursor.value());
                hashes.push((RowKey::from(cursor.key()), hash));
            }
            Ok(CompareResult::Hashes(hashes))
        }
        CompareQuery::Rows { table, keys, bytes } => {
            read_full_rows(snapshot, *table, keys, *bytes).map(CompareResult::Rows)
        }
        CompareQuery::Same { table, rows } => {
            let same = |(row_key, hash): &(RowKey, RowHash)| {
                let value = snapshot.get(*table, row_key)?;
                Ok(value.is_some_and(|value| RowHash::of(row_key, &value) == *hash))
            };
            rows.iter().map(same).collect::<Result<_, _>>().map(CompareResult::Flags)
        }
        CompareQuery::Forgettable(tombstones) => {
            let each = tombstones
                .iter()
                .map(|(table, row_key, hash)| is_collectable(snapshot, *table, row_key, *hash));
            each.collect::<Result<_, _>>().map(CompareResult::Flags)
        }
        CompareQuery::Changes { table, position, keys, recent } => {
            read_changes(snapshot, *table, *position, keys, *recent).map(CompareResult::Changes)
        }
        CompareQuery::Objects { range, limit, bytes } => {
            read_objects(snapshot, range, *limit, *bytes).map(CompareResult::Objects)
        }
        CompareQuery::Payloads { position, versions } => {
            let read = |(version, size): &(VersionId, u64)| {
                match read::read_payload(snapshot, *position, *version, *size) {
                    Ok(payload) => Ok(Some(payload.into())),
                    // Usually, its object was replaced meanwhile.
                    Err(StoreError::Damaged { .. }) => Ok(None),
                    Err(error) => Err(error),
                }
            };
            versions.iter().map(read).collect::<Result<_, _>>().map(CompareResult::Payloads)
        }
    }
}

fn read_changes(
    snapshot: &dyn Snapshot,
    table: Table,
    position: Position,
    keys: &[RowKey],
    recent: usize,
) -> Result<Changes, StoreError> {
    let mut all = snapshot.list_recent_keys(table, position, recent);
    all.extend(keys.iter().map(|row_key| row_key.to_vec()));
    all.retain(|row_key| fingerprint_position(table, row_key) == Ok(Some(position)));
    let stored = fingerprint_key(table, position);
    let mut rest = sum_fingerprints(snapshot, stored, stored)?;
    let mut rows = Vec::with_capacity(all.len());
    for row_key in all {
        let hash = snapshot.get(table, &row_key)?.map(|value| RowHash::of(&row_key, &value));
        if let Some(hash) = hash {
            rest.subtract(hash);
        }
        rows.push((row_key.into(), hash));
    }
    Ok(Changes { rows, rest })
}

fn read_objects(
    snapshot: &dyn Snapshot,
    (from, until): &KeyRange,
    limit: usize,
    bytes: usize,
) -> Result<Vec<(RowKey, Stored)>, StoreError> {
    let mut rows = Vec::new();
    let mut size = 0;
    let mut cursor = snapshot.cursor(Table::Object, from, until.as_ref().map(|key| &key[..]))?;
    while (rows.is_empty() || (rows.len() < limit && size < bytes)) && cursor.advance()? {
        size += cursor.key().len() + cursor.value().as_wire().len();
        rows.push((RowKey::from(cursor.key()), cursor.value().cloned()));
    }
    Ok(rows)
}

/// The sum of stored fingerprints, both ends included.
fn sum_fingerprints(
    snapshot: &dyn Snapshot,
    from: [u8; 3],
    last: [u8; 3],
) -> Result<Fingerprint, StoreError> {
    let until = key::successor(&last);
    let mut sum = Fingerprint::default();
    let mut cursor = snapshot.cursor(Table::Fingerprint, &from, Some(&until))?;
    while cursor.advance()? {
        // Without the damaged one the sums differ, so replicas compare the rows themselves.
        if !cursor.value().is_damaged() {
            sum = sum.plus(table::decode(Table::Fingerprint, cursor.value())?);
        }
    }
    Ok(sum)
}

/// The fingerprints of ranges of rows, computed from the rows. Stops before the range in which the
/// total exceeds `limit` rows.
fn fingerprint_ranges(
    snapshot: &dyn Snapshot,
    table: Table,
    ranges: &[KeyRange],
    limit: u64,
) -> Result<Vec<Fingerprint>, StoreError> {
    let mut sums = Vec::with_capacity(ranges.len());
    let mut left = limit;
    for (from, until) in ranges {
        let mut sum = Fingerprint::default();
        let mut cursor = snapshot.cursor(table, from, until.as_ref().map(|key| &key[..]))?;
        while cursor.advance()? {
            if left == 0 {
                return Ok(sums);
            }
            left -= 1;
            sum.add(RowHash::of(cursor.key(), cursor.value()));
        }
        sums.push(sum);
    }
    Ok(sums)
}

fn split_range(
    snapshot: &dyn Snapshot,
    table: Table,
    (from, until): &KeyRange,
    rows: u64,
    limit: usize,
) -> Result<Vec<(Option<RowKey>, Fingerprint)>, StoreError> {
    let mut pieces = Vec::new();
    let mut piece = Fingerprint::default();
    let mut cursor = snapshot.cursor(table, from, until.as_ref().map(|key| &key[..]))?;
    while cursor.advance()? {
        if piece.rows >= rows.max(1) {
            pieces.push((Some(RowKey::from(cursor.key())), std::mem::take(&mut piece)));
            if pieces.len() >= limit {
                return Ok(pieces);
            }
        }
        piece.add(RowHash::of(cursor.key(), cursor.value()));
    }
    pieces.push((until.clone(), piece));
    Ok(pieces)
}

fn read_full_rows(
    snapshot: &dyn Snapshot,
    table: Table,
    keys: &[RowKey],
    bytes: usize,
) -> Result<Vec<Option<FullRow>>, StoreError> {
    let mut rows = Vec::new();
    let mut size = 0;
    for row_key in keys {
        if size >= bytes && !rows.is_empty() {
            break;
        }
        let row = read_full_row(snapshot, table, row_key)?;
        if let Some((value, inline)) = &row {
            size += row_key.len() + value.len() + inline.as_ref().map_or(0, |bytes| bytes.len());
        }
        rows.push(row);
    }
    debug_assert_eq!(rows.is_empty(), keys.is_empty(), "each answer advances the sync");
    Ok(rows)
}

fn read_full_row(
    snapshot: &dyn Snapshot,
    table: Table,
    row_key: &[u8],
) -> Result<Option<FullRow>, StoreError> {
    let value = snapshot.get(table, row_key)?.and_then(Stored::sound);
    let Some(value) = value else { return Ok(None) };
    if table != Table::Object {
        return Ok(Some((RowKey::from(value), None)));
    }
    let row: ObjectRow = table::decode(table, &value)?;
    let payload = match &row.content {
        Content::Inline(meta) => {
            let position = read::parse_position(table, row_key)?;
            match read::read_payload(snapshot, position, row.version, meta.size) {
                Ok(payload) => Some(RowKey::from(payload)),
                // One damaged payload must not hold up the other rows of the page.
                Err(error @ StoreError::Damaged { .. }) => {
                    log::error!("{error}");
                    return Ok(None);
                }
                Err(error) => return Err(error),
            }
        }
        Content::Deleted | Content::Marker | Content::Blocks(..) | Content::Parts(..) => None,
    };
    Ok(Some((RowKey::from(value), payload)))
}

fn is_collectable(
    snapshot: &dyn Snapshot,
    table: Table,
    row_key: &[u8],
    hash: RowHash,
) -> Result<bool, StoreError> {
    match snapshot.get(table, row_key)? {
        Some(Stored::Sound(value)) if RowHash::of(row_key, &value) == hash => {
            is_tombstone_obsolete(snapshot, table, row_key, &value)
        }
        Some(_) | None => Ok(false),
    }
}

pub fn to_inline_bytes(inline: Option<serde_bytes::ByteBuf>) -> Option<Bytes> {
    inline.map(|bytes| Bytes::from(bytes.into_vec()))
}

#[cfg(test)]
#[path = "digest_tests.rs"]
mod tests;
