//! Keeps the deletions of data on a node that a recovery has left out from reaching the present holders.
//!
//! Its side of a fork has dropped data on proofs from its own nodes. These may have missed an object that names the
//! data, and that the present holders have acknowledged. The holders drop data themselves when they get the tombstone
//! of its object. The rows are forgotten, not only skipped, because anti-entropy would spread them under a later role.

use mews_cluster::{effect::PeerError, task::Cx};
use mews_store::{
    Op, Rows, Stored, Table,
    table::{self, block::BlockRefRow, upload::IntentRow},
};

use crate::rows::commit_local;

/// Forgets those of these local rows that say that data is dropped, if this node is left out. Returns the others.
pub(super) async fn forget_drops(cx: &Cx, table: Table, rows: Rows) -> Result<Rows, PeerError> {
    if !cx.view().is_left_out {
        return Ok(rows);
    }
    let (drops, others): (Rows, Rows) =
        rows.into_iter().partition(|(_, value)| is_drop(table, value));
    let ops = drops.into_iter().map(|(key, _)| Op::Forget { table, key });
    commit_local(cx, ops.collect()).await?;
    Ok(others)
}

/// The hand-over reports rows that do not decode.
fn is_drop(table: Table, value: &Stored) -> bool {
    (table == Table::Intent && matches!(table::decode(table, value), Ok(IntentRow::Dropped)))
        || (table == Table::BlockRef
            && matches!(table::decode(table, value), Ok(BlockRefRow::Dropped)))
}
