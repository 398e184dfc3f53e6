//! Holds back objects and uploads of a returned node that may have been deleted while it was away.
//!
//! Such a row moves to [`Table::Meta`], where no client and no other node finds it. Its data stays: the repairs that drop
//! data skip its position, and the node offloads nothing. The operator decides whether to publish or discard the rows.

use serde_bytes::ByteBuf;

use crate::{
    domain::pager::{Pager, Paging},
    effect::PeerError,
    id::{NodeId, Position},
    job::{commit_local, malformed_key, read_meta, remove_op, set_meta_op},
    quorum,
    store::{
        Batch, Guard, Op, Outcome, Read, Table,
        digest::{self, CompareQuery, FullRow, RowKey},
    },
    table::{self, key},
    task::Cx,
    view::View,
};

/// The prefix of the keys of held rows. The row's own key follows, and the number of its table.
const PREFIX: &[u8] = b"held/";

/// The key of the number of held rows.
const COUNT_KEY: &[u8] = b"held";

/// Rows per batch: at most some 1 MiB with their payloads.
const ROWS_PER_BATCH: usize = 64;

/// Holds back the rows of a table at these keys, unless they have other values by now.
pub(crate) async fn hold_back(
    cx: Cx,
    view: &View,
    table: Table,
    rows: &[(&[u8], &[u8])],
) -> Result<(), PeerError> {
    for rows in rows.chunks(ROWS_PER_BATCH) {
        let keys = rows.iter().map(|(row_key, _)| RowKey::from(row_key.to_vec())).collect();
        let question = CompareQuery::Rows { table, keys, bytes: usize::MAX };
        let found = quorum::read_local(cx, view, Read::Compare(question)).await?;
        let found = found.into_compared().into_rows().unwrap_or_default();
        let mut batch = Batch::new(cx.now().wall, Vec::new());
        for ((row_key, value), row) in rows.iter().zip(found) {
            let Some(row) = row.filter(|(stored, _)| stored[..] == **value) else { continue };
            batch.ops.push(set_meta_op([PREFIX, row_key, &[u8::from(table)]].concat(), &row));
            batch.ops.push(Op::Forget { table, key: row_key.to_vec() });
            let (key, value) = (row_key.to_vec(), value.to_vec());
            batch.guards.push(Guard::Unchanged { table, key, value });
        }
        let count = count_rows(cx, view).await? + batch.guards.len() as u64;
        batch.ops.push(set_meta_op(COUNT_KEY, &count));
        if let Outcome::Refused { .. } = cx.commit(view.node, batch).await? {
            // A client has written one of them just now. The next sync looks at the others again.
            return Err(PeerError::Busy);
        }
    }
    Ok(())
}

pub(crate) async fn count_rows(cx: Cx, view: &View) -> Result<u64, PeerError> {
    let count = read_meta::<u64>(cx, view, COUNT_KEY).await?;
    Ok(count.map_or(0, |count| count.unwrap_or(1)))
}

/// Whether a node holds back rows at this position. They may name any data there.
pub(crate) async fn has_rows_at(
    cx: Cx,
    view: &View,
    node: NodeId,
    position: Position,
) -> Result<bool, PeerError> {
    let range = key::prefix_range([PREFIX, &key::position_range(position).0].concat());
    Pager::holder(cx, view, node, Table::Meta, range).has_rows().await
}

/// Puts the rows back into their tables, from where other nodes fetch them. Returns their number.
pub async fn publish_rows(cx: Cx, view: &View) -> Result<u64, PeerError> {
    release_rows(cx, view, |held_key, value| {
        let parts = held_key.strip_prefix(PREFIX).and_then(<[u8]>::split_last);
        let parts = parts.and_then(|(table, key)| Some((Table::try_from(*table).ok()?, key)));
        let (table, key) = parts.ok_or_else(|| malformed_key(Table::Meta, held_key))?;
        let (value, inline): FullRow = table::decode(Table::Meta, value)?;
        let (key, value) = (key.to_vec(), ByteBuf::into_vec(value));
        Ok(Some(Op::Merge { table, key, value, inline: digest::to_inline_bytes(inline) }))
    })
    .await
}

/// Deletes the rows. The monthly repairs then drop their data. Returns their number.
pub async fn discard_rows(cx: Cx, view: &View) -> Result<u64, PeerError> {
    release_rows(cx, view, |_, _| Ok(None)).await
}

/// Removes all held rows, each together with the change that `replace` makes of it.
async fn release_rows(
    cx: Cx,
    view: &View,
    replace: impl Fn(&[u8], &[u8]) -> Result<Option<Op>, PeerError>,
) -> Result<u64, PeerError> {
    let mut released = 0;
    let pager = Pager::local(cx, view, Table::Meta, key::prefix_range(PREFIX));
    let mut pager = pager.limit(ROWS_PER_BATCH).paging(Paging::Draining);
    while let Some(rows) = pager.next_page().await? {
        let mut ops = Vec::new();
        for (held_key, value) in rows {
            ops.extend(replace(&held_key, &value)?);
            ops.push(remove_op(Table::Meta, held_key));
            released += 1;
        }
        ops.extend((!pager.has_more()).then(|| remove_op(Table::Meta, COUNT_KEY.to_vec())));
        commit_local(cx, view, ops).await?;
    }
    Ok(released)
}
