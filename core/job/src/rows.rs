//! Reads, commits and key parsers that all jobs use.

use mews_base::id::{Hash, Position, VersionId};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::{
    meta::MetaRow,
    pager::{Pager, RowPage},
};
use mews_store::{
    Batch, Guard, Op, Outcome, Read, Rows, StoreError, Stored, Table,
    table::{self, block::BlockCountRow, key},
};

use crate::report::note;

/// The first rows of [`Table::Meta`] with this prefix.
pub(crate) async fn scan_meta(cx: &Cx, prefix: &[u8], limit: usize) -> Result<RowPage, PeerError> {
    Pager::local(cx, Table::Meta, key::prefix_range(prefix)).limit(limit).first_page().await
}

/// An encoded row of this node.
pub(crate) async fn get_value(
    cx: &Cx,
    table: Table,
    row_key: &[u8],
) -> Result<Option<Stored>, PeerError> {
    Ok(quorum::get_local(cx, vec![(table, row_key.to_vec())]).await?.pop().flatten())
}

/// A row of this node. A damaged one is an error.
pub(crate) async fn get_row<T: table::Decode>(
    cx: &Cx,
    table: Table,
    row_key: &[u8],
) -> Result<Option<T>, PeerError> {
    Ok(table::decode_optional(table, get_value(cx, table, row_key).await?)?)
}

/// The saved progress of a job. A row that does not decode counts as none, and is logged with
/// `warning`.
pub(crate) async fn load_progress_row<T: table::Decode>(
    cx: &Cx,
    row: &MetaRow<T>,
    warning: &str,
) -> Result<Option<T>, PeerError> {
    let row = table::decode_optional(Table::Meta, row.read_encoded(cx).await?);
    Ok(row.inspect_err(|error| note!("{warning}: {error}")).ok().flatten())
}

/// A page of this node's rows, from this key on.
pub(crate) async fn scan_from(cx: &Cx, table: Table, from: &[u8]) -> Result<RowPage, PeerError> {
    Pager::local(cx, table, (from.to_vec(), None)).first_page().await
}

/// Commits changes without guards on this node, if there are any.
pub(crate) async fn commit_local(cx: &Cx, ops: Vec<Op>) -> Result<(), PeerError> {
    if ops.is_empty() {
        return Ok(());
    }
    cx.commit(cx.view().node, Batch::new(cx.now().wall, ops)).await.map(Outcome::assert_applied)
}

/// Commits changes without guards on a write quorum of the position, if there are any.
pub(crate) async fn commit_quorum(
    cx: &Cx,
    position: Position,
    ops: Vec<Op>,
) -> Result<(), PeerError> {
    if ops.is_empty() {
        return Ok(());
    }
    quorum::write(cx, position, Batch::new(cx.now().wall, ops)).await.map(Outcome::assert_applied)
}

/// Whether this node has a reference to the block. A damaged count means yes.
pub(crate) async fn is_referenced(cx: &Cx, block: Hash) -> Result<bool, PeerError> {
    let value = get_value(cx, Table::BlockCount, &key::block_count(block)).await?;
    let Some(value) = value else { return Ok(false) };
    Ok(value.is_damaged() || table::decode::<BlockCountRow>(Table::BlockCount, &value)?.refs > 0)
}

/// Reads a row with its payload, so that damage to either is noticed.
pub(crate) fn full_row_read(table: Table, row_key: &[u8]) -> Read {
    let key = row_key.to_vec();
    if table == Table::Object {
        Read::Object { key, payload: true }
    } else {
        Read::Get(vec![(table, key)])
    }
}

pub(crate) fn remove_op(table: Table, key: Vec<u8>) -> Op {
    Op::Remove { table, key }
}

/// The ring position at the beginning of a sharded row's key.
pub(crate) fn parse_position(table: Table, row_key: &[u8]) -> Result<Position, PeerError> {
    key::position_of(row_key).ok_or_else(|| malformed_key(table, row_key))
}

/// The block and the data in the key of a reference.
pub(crate) fn parse_block_ref(row_key: &[u8]) -> Result<(Hash, VersionId), PeerError> {
    key::parse_block_ref(row_key).ok_or_else(|| malformed_key(Table::BlockRef, row_key))
}

/// The block in a table that has one row for each.
pub(crate) fn parse_block(table: Table, row_key: &[u8]) -> Result<Hash, PeerError> {
    Hash::from_slice(row_key).ok_or_else(|| malformed_key(table, row_key))
}

pub(crate) fn malformed_key(table: Table, key: &[u8]) -> PeerError {
    let reason = format!("malformed key {}", hex::encode(key));
    PeerError::Store(StoreError::Damaged { table, reason })
}

/// Whether the database itself has failed, and not just one of its rows. That ends a run.
pub(crate) fn is_database_failure(error: &PeerError) -> bool {
    matches!(error, PeerError::Store(StoreError::Engine(_) | StoreError::Closed))
}

/// Commits on this node if the guard holds. Returns whether it did.
pub(crate) async fn commit_if(cx: &Cx, ops: Vec<Op>, guard: Guard) -> Result<bool, PeerError> {
    let batch = Batch::new(cx.now().wall, ops).with_guard(guard);
    Ok(matches!(cx.commit(cx.view().node, batch).await?, Outcome::Applied(_)))
}

/// Merges an encoded row without a payload.
pub(crate) fn merge_op(table: Table, key: Vec<u8>, value: Vec<u8>) -> Op {
    Op::Merge { table, key, value, inline: None }
}

/// Commits `ops` on this node, unless one of these rows of [`Table::Meta`] has changed. Returns
/// whether it did.
pub(crate) async fn commit_if_unchanged(
    cx: &Cx,
    rows: Rows,
    ops: Vec<Op>,
) -> Result<bool, PeerError> {
    if ops.is_empty() {
        return Ok(true);
    }
    let guard = |(key, value)| Guard::Unchanged { table: Table::Meta, key, value };
    let guards = rows.into_iter().map(guard).collect();
    let outcome =
        cx.commit(cx.view().node, Batch { guards, ..Batch::new(cx.now().wall, ops) }).await?;
    Ok(matches!(outcome, Outcome::Applied(_)))
}
