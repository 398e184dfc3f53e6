//! The requests for a pass of the repair `references`, which restores the references that listed
//! blocks lack.
use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::meta::{MetaRow, MetaRows};
use mews_store::{
    Op, Read, Table,
    table::names::{MetaKey, MetaPrefix},
};

use super::repairs::Repair;

/// The time at which a requested pass begins.
pub(crate) const DUE_ROW: MetaRow<Timestamp> = MetaRow::new(MetaKey::RestorationDue);

pub(crate) const AT_ONCE: Timestamp = Timestamp(0);

/// In a requested pass, a node checks all its lists, because the other holders may not have them
/// yet.
pub(crate) const REQUESTED_PASS: u8 = 1;

/// The time of the latest loss of rows, on any node, for which this node has requested a pass.
pub(crate) fn handled_loss_row() -> MetaRow<Timestamp> {
    MetaRows::new(MetaPrefix::Repaired).named("block-refs/loss")
}

/// Makes the node that commits this change restore the references of all its lists.
pub(crate) fn request_restoration_op() -> Op {
    DUE_ROW.set_op(&AT_ONCE)
}

/// The changes that request one pass for each loss. A handled time after `now` is from a wrong
/// clock, and is ignored.
pub(crate) async fn follow_loss_ops(
    cx: &Cx,
    lost_at: Timestamp,
    now: Timestamp,
) -> Result<Vec<Op>, PeerError> {
    if !lost_at.is_set() {
        return Ok(Vec::new());
    }
    let handled = handled_loss_row().read_sound(cx).await?;
    if handled.is_some_and(|handled| (lost_at..=now).contains(&handled)) {
        return Ok(Vec::new());
    }
    Ok(vec![request_restoration_op(), handled_loss_row().set_op(&lost_at)])
}

/// Whether this node has yet to end its pass after a skipped write quorum. Until then, a block
/// without a reference may belong to an object whose references were on the lost nodes.
pub(crate) async fn may_lack_references(cx: &Cx) -> Result<bool, PeerError> {
    let view = cx.view();
    let forced = view.ring.forced_version();
    if forced == 0 || !view.has_role() {
        return Ok(false);
    }
    // The first sync under the forced layout requests the pass.
    if view.complete_version < forced || DUE_ROW.read_sound(cx).await? == Some(AT_ONCE) {
        return Ok(true);
    }
    let running = Repair::References.progress_row().read_sound(cx).await?;
    Ok(running.is_some_and(|row| row.pass == REQUESTED_PASS))
}

/// Whether a connected storage node has yet to end a pass, or has left a reference to a retry.
pub(crate) async fn is_restoring_anywhere(cx: &Cx) -> Result<bool, PeerError> {
    let view = cx.view();
    let keys = vec![
        (Table::Meta, DUE_ROW.key().to_vec()),
        (Table::Meta, Repair::References.progress_row().key().to_vec()),
    ];
    for node in view.ring.list_storage_nodes().into_iter().filter(|node| view.is_up(*node)) {
        let rows = quorum::read_holder(cx, node, Read::Get(keys.clone())).await?.into_values();
        if rows != [None, None] {
            return Ok(true);
        }
    }
    Ok(false)
}
