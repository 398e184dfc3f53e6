//! Reads of one node's database, each from one snapshot.

use mews_base::id::{Position, VersionId};

use super::{
    Answer, Found, Read, Rows, Snapshot, StoreError, Table,
    digest::{self, FULL_COPY, SHARDED},
    is_damaged, list, recount,
};
use crate::table::{
    self, key,
    object::{Content, ObjectRow},
    summary::Summary,
};

/// Answers `plan` from `snapshot`.
pub fn read(plan: &Read, snapshot: &dyn Snapshot) -> Result<Answer, StoreError> {
    match plan {
        Read::Get(keys) => {
            let values = keys.iter().map(|(table, key)| {
                let value = snapshot.get(*table, key)?;
                // Fail for replicated tables, so that another node answers. Local rows exist only here: readers do
                // without them.
                let replicated =
                    SHARDED.contains(table) || FULL_COPY.contains(table) || *table == Table::Ballot;
                if replicated && value.as_ref().is_some_and(|value| is_damaged(*table, value)) {
                    return Err(damaged(*table, key));
                }
                Ok(value)
            });
            values.collect::<Result<_, _>>().map(Answer::Values)
        }
        Read::Object { key, payload } => object(key, *payload, snapshot).map(Answer::Object),
        Read::Scan { table, from, until, limit } => {
            let mut rows = Vec::new();
            let mut cursor = snapshot.cursor(*table, from, until.as_deref())?;
            while rows.len() < *limit && cursor.advance()? {
                rows.push((cursor.key().to_vec(), cursor.value().to_vec()));
            }
            Ok(Answer::Rows(rows))
        }
        Read::Count(tables) => {
            let counts = tables.iter().map(|table| snapshot.count(*table));
            counts.collect::<Result<_, _>>().map(Answer::Counts)
        }
        Read::List(plan) => list::list(plan, snapshot).map(Answer::Listing),
        Read::Recount(question) => recount::recount(question, snapshot).map(Answer::Recounted),
        Read::Compare(question) => digest::answer(question, snapshot).map(Answer::Compared),
    }
}

/// Whether any block has a reference count. Then a data directory without its marker has lost blocks. See
/// [`FilesOptions::used_before`](crate::block::files::FilesOptions::used_before).
pub fn holds_blocks(snapshot: &dyn Snapshot) -> Result<bool, StoreError> {
    snapshot.cursor(Table::BlockCount, &[], None)?.advance()
}

pub(super) fn object(
    row_key: &[u8],
    payload: bool,
    snapshot: &dyn Snapshot,
) -> Result<Option<Found>, StoreError> {
    let Some(row) = snapshot.get(Table::Object, row_key)? else { return Ok(None) };
    if is_damaged(Table::Object, &row) {
        return Err(damaged(Table::Object, row_key));
    }
    let mut found = Found { row, inline: None, blocks: Vec::new() };
    if !payload {
        return Ok(Some(found));
    }
    let position = position_of(Table::Object, row_key)?;
    match Summary::decode(&found.row)? {
        None => {}
        Some(Summary { is_inline: true, version, size, .. }) => {
            found.inline = Some(payload_of(snapshot, position, version, size)?.into());
        }
        Some(_) => {
            let row: ObjectRow = table::decode(Table::Object, &found.row)?;
            if let Content::Blocks(_, data) = row.content {
                found.blocks = blocks(position, data.data, snapshot)?;
            }
        }
    }
    Ok(Some(found))
}

/// The payload of an inline object. [`StoreError::Damaged`] if it is missing or fails its checksum.
pub(super) fn payload_of(
    snapshot: &dyn Snapshot,
    position: Position,
    version: VersionId,
    size: u64,
) -> Result<Vec<u8>, StoreError> {
    let payload = snapshot.get(Table::Inline, &key::inline(position, version))?;
    let sound = payload.filter(|payload| payload.len() as u64 == size || size == 0);
    sound.ok_or_else(|| StoreError::Damaged {
        table: Table::Inline,
        reason: format!("the payload of object version {version} is missing or damaged"),
    })
}

fn damaged(table: Table, row_key: &[u8]) -> StoreError {
    StoreError::Damaged { table, reason: format!("wrong checksum at {}", hex::encode(row_key)) }
}

fn blocks(
    position: Position,
    data: VersionId,
    snapshot: &dyn Snapshot,
) -> Result<Rows, StoreError> {
    let first = key::block_list(position, data, 0);
    let until = key::after_prefix(&first[..first.len() - size_of::<u64>()]);
    let mut rows = Vec::new();
    let mut cursor = snapshot.cursor(Table::BlockList, &first, until.as_deref())?;
    while rows.len() < Found::BLOCKS && cursor.advance()? {
        if is_damaged(Table::BlockList, cursor.value()) {
            return Err(damaged(Table::BlockList, cursor.key()));
        }
        rows.push((cursor.key().to_vec(), cursor.value().to_vec()));
    }
    Ok(rows)
}

/// The layout version up to which the database has all rows of its node; 0 before the first sync. See
/// [`SYNCED_KEY`](super::SYNCED_KEY).
pub fn synced(snapshot: &dyn Snapshot) -> Result<u64, StoreError> {
    let Some(value) = snapshot.get(Table::Meta, super::SYNCED_KEY)? else { return Ok(0) };
    if is_damaged(Table::Meta, &value) {
        return Ok(super::LOST);
    }
    let version = value.try_into().map(u64::from_be_bytes);
    version.map_err(|value: Vec<u8>| StoreError::Damaged {
        table: Table::Meta,
        reason: format!("{} bytes instead of a layout's version", value.len()),
    })
}

/// Whether the database is known to have lost rows.
pub fn lost(snapshot: &dyn Snapshot) -> Result<bool, StoreError> {
    let known = snapshot.get(Table::Meta, super::SYNCED_KEY)?.is_some();
    Ok(known && synced(snapshot)? == super::LOST)
}

/// The ring position at the beginning of every key of a sharded table.
pub(super) fn position_of(table: Table, row_key: &[u8]) -> Result<Position, StoreError> {
    match row_key {
        [high, low, ..] => Ok(Position(u16::from_be_bytes([*high, *low]))),
        [] | [_] => Err(StoreError::Damaged {
            table,
            reason: format!("key {} is too short", hex::encode(row_key)),
        }),
    }
}
