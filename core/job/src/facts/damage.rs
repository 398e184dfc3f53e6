//! Damaged rows that this node cannot pass on, and that no other node has.
//!
//! A layout change completes without such a *withheld* row, so the new holders lack it, and the
//! block that it refers to.
//!
//! **Invariant:** the node records and gossips that before a peer or a hand-over continues without
//! the row. The record stays until a salvage, or until a repair of tables has found no damage.

use mews_cluster::{effect::PeerError, node::control, quorum, task::Cx, view::View};
use mews_domain::meta;
use mews_store::{
    Batch, StoreError, Stored, Table,
    digest::{FULL_COPY_TABLES, RowKey},
    table::key,
};

use crate::rows::full_row_read;

/// Reports the damaged rows among those that a peer's sync has asked for in vain. The others were
/// deleted meanwhile.
///
/// # Errors
/// The damage is not on record. The peer must then get no answer.
pub async fn report_unsent_rows(cx: &Cx, table: Table, keys: &[RowKey]) -> Result<(), PeerError> {
    for row_key in keys {
        // The read records the damage. With other replicas, the repair of tables then looks for a
        // sound row.
        if is_damaged_here(cx, table, row_key).await && is_only_replica(cx.view(), table, row_key) {
            return record_withholding(cx).await;
        }
    }
    Ok(())
}

/// Whether a row or its payload is damaged on this node.
pub(crate) async fn is_damaged_here(cx: &Cx, table: Table, row_key: &[u8]) -> bool {
    let row = quorum::read_local(cx, full_row_read(table, row_key)).await;
    matches!(row, Err(PeerError::Store(StoreError::Damaged { .. })))
}

/// Whether a layout in force keeps the row on this node alone.
fn is_only_replica(view: &View, table: Table, row_key: &[u8]) -> bool {
    let sets = match key::position_of(row_key) {
        Some(position) if !FULL_COPY_TABLES.contains(&table) => view.ring.write_sets(position),
        Some(_) | None => view.ring.full_copy_write_sets(),
    };
    sets.iter().any(|set| set.nodes == [view.node])
}

/// Records and gossips that this node withholds a row. That also launches the repair of tables,
/// which counts and names such rows.
pub(crate) async fn record_withholding(cx: &Cx) -> Result<(), PeerError> {
    let now = cx.own_time().date();
    let mark = Batch::new(now, vec![meta::WITHHELD.set_op(&true)]);
    let mark = mark.with_guard(meta::WITHHELD.guard_encoded(None));
    for batch in Batch::record_damage(now).into_iter().chain([mark]) {
        cx.commit(cx.view().node, batch).await?;
    }
    cx.ask(control::ReportWithheldRow).await;
    Ok(())
}

pub(crate) async fn is_withholding(cx: &Cx) -> Result<bool, PeerError> {
    // Both rows must exist, because a database may have a stale mark without a count.
    Ok(meta::DAMAGED_COUNT.exists(cx).await? && meta::WITHHELD.exists(cx).await?)
}

/// The number of damaged rows in the status. A withheld row counts at once, because the repair of
/// tables may take days to reach it.
pub(crate) async fn count_reported_rows(cx: &Cx) -> Result<u64, PeerError> {
    match read_damage_count(cx).await? {
        None => Ok(0),
        Some(0) => meta::WITHHELD.exists(cx).await.map(u64::from),
        Some(count) => Ok(count),
    }
}

/// The number of damaged rows that the last repair of tables left. `Some(0)` if another damaged row
/// was read since, or if the count's own row is damaged: an error would keep the repair of tables
/// from ever running.
pub(crate) async fn read_damage_count(cx: &Cx) -> Result<Option<u64>, PeerError> {
    Ok(meta::DAMAGED_COUNT.read(cx).await?.map(Stored::sound_or_default))
}
