//! Reads of one node's database, each from one snapshot.

use mews_base::id::{Hash, Position, VersionId};

use super::{
    Answer, ObjectReply, Read, Rows, Snapshot, StoreError, Stored, Table,
    answer::digest_object,
    digest::{self, FULL_COPY_TABLES, SHARDED_TABLES},
    filter, list, recount, trash,
};
use crate::table::{
    self,
    block::BlockCountRow,
    key,
    object::{Content, ObjectRow},
    summary::ObjectSummary,
};

/// Answers `plan` from `snapshot`.
pub fn answer_read(plan: &Read, snapshot: &dyn Snapshot) -> Result<Answer, StoreError> {
    match plan {
        Read::Get(keys) => {
            let values = keys.iter().map(|(table, key)| {
                let value = snapshot.get(*table, key)?;
                // Fail for replicated tables, so that another node answers. Local rows exist only
                // here: readers do without them.
                let replicated = SHARDED_TABLES.contains(table)
                    || FULL_COPY_TABLES.contains(table)
                    || *table == Table::Ballot;
                if replicated && value.as_ref().is_some_and(Stored::is_damaged) {
                    return Err(checksum_error(*table, key));
                }
                Ok(value)
            });
            values.collect::<Result<_, _>>().map(Answer::Values)
        }
        Read::Object { key, payload } => read_object(key, *payload, snapshot).map(Answer::Object),
        Read::ObjectDigest(key) => {
            Ok(Answer::Digest(digest_object(read_object(key, false, snapshot)?.as_ref())))
        }
        Read::Scan { table, from, until, limit } => {
            let mut rows = Vec::new();
            let mut cursor = snapshot.cursor(*table, from, until.as_deref())?;
            while rows.len() < *limit && cursor.advance()? {
                rows.push((cursor.key().to_vec(), cursor.value().cloned()));
            }
            Ok(Answer::Rows(rows))
        }
        Read::Count(tables) => {
            let counts = tables.iter().map(|table| snapshot.count(*table));
            counts.collect::<Result<_, _>>().map(Answer::Counts)
        }
        Read::List(plan) => list::list_page(plan, snapshot).map(Answer::Listing),
        Read::ListDigest(plan) => Ok(Answer::Digest(list::list_page(plan, snapshot)?.digest())),
        Read::Filter(query) => filter::filter_page(query, snapshot).map(Answer::Filtered),
        Read::Trash(query) => trash::answer_query(query, snapshot),
        Read::Recount(question) => recount::run_recount(question, snapshot).map(Answer::Recounted),
        Read::Compare(question) => {
            digest::answer_comparison(question, snapshot).map(Answer::Compared)
        }
    }
}

/// Whether any block has a reference count. Then a data directory without its marker has lost
/// blocks. See
/// [`BlockStoreOptions::used_before`](crate::block::files::BlockStoreOptions::used_before).
pub fn has_block_counts(snapshot: &dyn Snapshot) -> Result<bool, StoreError> {
    snapshot.cursor(Table::BlockCount, &[], None)?.advance()
}

/// Whether a file of this block came from an acknowledged write, or has been verified: the block
/// has references, and no fetch of it is queued or has failed.
pub fn has_accepted_block(snapshot: &dyn Snapshot, block: Hash) -> Result<bool, StoreError> {
    let row_key = key::block_count(block);
    let count = read_sound::<BlockCountRow>(snapshot, Table::BlockCount, &row_key)?;
    let has_row = |table| snapshot.get(table, &row_key).map(|row| row.is_some());
    Ok(count.is_some_and(|count| count.refs > 0)
        && !has_row(Table::Fetch)?
        && !has_row(Table::BlockError)?)
}

pub(super) fn read_object(
    row_key: &[u8],
    with_payload: bool,
    snapshot: &dyn Snapshot,
) -> Result<Option<ObjectReply>, StoreError> {
    let Some(row) = snapshot.get(Table::Object, row_key)? else { return Ok(None) };
    let Stored::Sound(row) = row else { return Err(checksum_error(Table::Object, row_key)) };
    let mut found = ObjectReply { row, inline: None, blocks: Vec::new() };
    if !with_payload {
        return Ok(Some(found));
    }
    let position = parse_position(Table::Object, row_key)?;
    match ObjectSummary::decode(&found.row)? {
        None => {}
        Some(ObjectSummary { is_inline: true, version, size, .. }) => {
            let payload = read_payload(snapshot, position, version, size);
            if let Err(StoreError::Damaged { .. }) = payload {
                snapshot.report_missing(Table::Inline, &key::inline(position, version));
            }
            found.inline = Some(payload?.into());
        }
        Some(_) => {
            let row: ObjectRow = table::decode(Table::Object, &found.row)?;
            if let Content::Blocks(_, data) = row.content {
                found.blocks = read_first_blocks(position, data.data, snapshot)?;
            }
        }
    }
    Ok(Some(found))
}

/// The payload of an inline object. [`StoreError::Damaged`] if it is missing or fails its checksum.
pub(super) fn read_payload(
    snapshot: &dyn Snapshot,
    position: Position,
    version: VersionId,
    size: u64,
) -> Result<Vec<u8>, StoreError> {
    let payload = snapshot.get(Table::Inline, &key::inline(position, version))?;
    let intact = match payload {
        Some(Stored::Sound(payload)) if payload.len() as u64 == size || size == 0 => Some(payload),
        Some(Stored::Damaged) if size == 0 => Some(Vec::new()),
        Some(Stored::Sound(_) | Stored::Damaged) | None => None,
    };
    intact.ok_or_else(|| StoreError::Damaged {
        table: Table::Inline,
        reason: format!("the payload of object version {version} is missing or damaged"),
    })
}

fn checksum_error(table: Table, row_key: &[u8]) -> StoreError {
    StoreError::Damaged { table, reason: format!("wrong checksum at {}", hex::encode(row_key)) }
}

fn read_first_blocks(
    position: Position,
    data: VersionId,
    snapshot: &dyn Snapshot,
) -> Result<Rows, StoreError> {
    let first = key::block_list(position, data, 0);
    let until = key::intent_of(&first).and_then(key::after_prefix);
    let mut rows = Vec::new();
    let mut cursor = snapshot.cursor(Table::BlockList, &first, until.as_deref())?;
    while rows.len() < ObjectReply::BLOCK_ROWS_MAX && cursor.advance()? {
        if cursor.value().is_damaged() {
            return Err(checksum_error(Table::BlockList, cursor.key()));
        }
        rows.push((cursor.key().to_vec(), cursor.value().cloned()));
    }
    Ok(rows)
}

/// The layout version up to which the database has all rows of its node; 0 before the first sync.
/// See [`SYNCED_LAYOUT_KEY`](super::SYNCED_LAYOUT_KEY).
pub fn read_synced_layout(snapshot: &dyn Snapshot) -> Result<u64, StoreError> {
    let Some(value) = snapshot.get(Table::Meta, super::SYNCED_LAYOUT_KEY)? else { return Ok(0) };
    let Stored::Sound(value) = value else { return Ok(super::ROWS_LOST) };
    let version = value.try_into().map(u64::from_be_bytes);
    version.map_err(|value: Vec<u8>| StoreError::Damaged {
        table: Table::Meta,
        reason: format!("{} bytes instead of a layout's version", value.len()),
    })
}

/// Whether the database is known to have lost rows.
pub fn has_lost_rows(snapshot: &dyn Snapshot) -> Result<bool, StoreError> {
    let known = snapshot.get(Table::Meta, super::SYNCED_LAYOUT_KEY)?.is_some();
    Ok(known && read_synced_layout(snapshot)? == super::ROWS_LOST)
}

/// The ring position at the beginning of every key of a sharded table.
pub(super) fn parse_position(table: Table, row_key: &[u8]) -> Result<Position, StoreError> {
    key::position_of(row_key).ok_or_else(|| super::hook::short_key_error(table, row_key))
}

/// A row, unless it is missing or damaged.
pub(super) fn read_sound<R: table::Decode>(
    snapshot: &dyn Snapshot,
    table: Table,
    row_key: &[u8],
) -> Result<Option<R>, StoreError> {
    let value = snapshot.get(table, row_key)?;
    table::decode_optional(table, value.and_then(Stored::sound))
}

/// A count; the default if there is no row. `None` if the row is damaged, and a repair has to
/// rebuild it.
pub(super) fn read_count<R: table::Decode + Default>(
    snapshot: &dyn Snapshot,
    table: Table,
    row_key: &[u8],
) -> Result<Option<R>, StoreError> {
    match snapshot.get(table, row_key)? {
        Some(Stored::Damaged) => Ok(None),
        Some(Stored::Sound(value)) => table::decode(table, &value).map(Some),
        None => Ok(Some(R::default())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Writer, map::MapStore};

    #[test]
    fn block_is_accepted_only_with_references_and_without_a_pending_fetch() {
        let block = Hash([1; 32]);
        let row_key = key::block_count(Hash([1; 32]));
        for (refs, pending, is_accepted) in [
            (1, None, true),
            (0, None, false),
            (1, Some(Table::Fetch), false),
            (1, Some(Table::BlockError), false),
        ] {
            let mut store = MapStore::default();
            let count = table::encode(&BlockCountRow { refs, ..BlockCountRow::default() });
            store.put(Table::BlockCount, &row_key, &count).unwrap();
            pending.into_iter().for_each(|table| store.put(table, &row_key, b"row").unwrap());
            assert_eq!(has_accepted_block(&store, block), Ok(is_accepted), "{refs}, {pending:?}");
        }
    }
}
