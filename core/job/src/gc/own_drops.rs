//! Keeps the drops of data in an outdated database from reaching other nodes.
//!
//! A restored image, or one side of a fork, has dropped data on proofs from its own rows. These may
//! have missed an object that names the data, and that the present holders have acknowledged. The
//! holders drop data themselves when they get the tombstone of its object. The rows are forgotten,
//! not only skipped, because anti-entropy would spread them later.

use mews_cluster::{effect::PeerError, task::Cx};
use mews_store::{
    Encoded, Op, Read, Rows, Table,
    digest::{FullRow, RowKey},
    table::{self, block::BlockRefRow, key, upload::IntentRow},
};

use crate::rows::commit_local;

/// Forgets those of these local rows that say that data is dropped. Returns the others.
pub(crate) async fn forget_drops(cx: &Cx, table: Table, rows: Rows) -> Result<Rows, PeerError> {
    let (drops, others): (Rows, Rows) =
        rows.into_iter().partition(|(_, value)| is_drop(table, value));
    let ops = drops.into_iter().map(|(key, _)| Op::Forget { table, key });
    commit_local(cx, ops.collect()).await?;
    Ok(others)
}

/// The indexes of the requested rows that belong to the list of a [hidden drop](hide_drops). A peer
/// that fetched such a list without its intent would report the blocks of a failed write as lost.
///
/// Call this before the rows are read, because a list is removed before its drop is forgotten.
pub async fn find_dropped_lists(
    cx: &Cx,
    wanted: Option<&(Table, Vec<RowKey>)>,
) -> Result<Vec<usize>, PeerError> {
    let Some((Table::BlockList, keys)) = wanted.filter(|_| is_hiding_drops(cx)) else {
        return Ok(Vec::new());
    };
    let intents = keys.iter().map(|row_key| key::intent_of(row_key).unwrap_or_default());
    let read = Read::Get(intents.map(|intent| (Table::Intent, intent.to_vec())).collect());
    let intents = cx.read(cx.view().node, read).await?.into_values().into_iter().enumerate();
    Ok(intents.filter_map(|(at, intent)| is_drop(Table::Intent, &intent?).then_some(at)).collect())
}

/// Takes the drops and [their lists](find_dropped_lists) out of an answer to a peer's sync, if this
/// node has yet to forget them.
/// Recovering nodes fetch from each other, and a peer may know of a new role before this node does.
pub fn hide_drops(cx: &Cx, table: Table, rows: &mut [Option<FullRow>], dropped_lists: &[usize]) {
    if !is_hiding_drops(cx) {
        return;
    }
    for (at, row) in rows.iter_mut().enumerate() {
        row.take_if(|(value, _)| is_drop(table, &value[..]) || dropped_lists.contains(&at));
    }
}

fn is_hiding_drops(cx: &Cx) -> bool {
    cx.view().must_forget_drops || cx.view().is_left_out
}

/// Done intents and closed uploads are tombstones too, but they must stay. So do rows that do not
/// decode: a repair or the hand-over reports them.
fn is_drop(table: Table, value: impl Encoded) -> bool {
    if table == Table::Intent {
        matches!(table::decode(table, value), Ok(IntentRow::Dropped))
    } else if table == Table::BlockRef {
        matches!(table::decode(table, value), Ok(BlockRefRow::Dropped))
    } else {
        false
    }
}
