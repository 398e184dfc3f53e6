//! Decides about the rows of a node that returns with an old database.
//!
//! A row that its holders lack was either deleted meanwhile, or is the last copy. A
//! [recovery](crate::sync) and a [hand-over](crate::rebalance) both meet such rows. Their passes
//! collect the `evidence`, among it the verdict of the `judge`. The table in `decision` turns that
//! into an answer, which the pass then carries out.

pub(crate) mod copies;
pub(crate) mod decision;
pub(crate) mod evidence;
pub mod held_rows;
pub(crate) mod history;
pub(crate) mod judge;
pub(crate) mod local_aliases;
pub(crate) mod old_drops;
pub(crate) mod origin;
pub(crate) mod pending_row;
#[cfg(test)]
mod tests;
pub mod visibility;
pub(crate) mod witness;

use mews_base::time::Timestamp;
use mews_store::{
    Op, Table,
    table::{key, queue::QueueItem},
};

/// Queues the cleanup of the parts if a forgotten row is an upload. Parts that a completed object
/// uses stay. The others would otherwise stay on all holders for good.
pub(crate) fn plan_part_cleanup(table: Table, row_key: &[u8], due: Timestamp) -> Option<Op> {
    let (_, upload) = key::parse_key_and_id(row_key).filter(|_| table == Table::Upload)?;
    let job = QueueItem::TidyUpload { position: key::position_of(row_key)?, upload };
    Some(Op::Enqueue { due, job })
}
