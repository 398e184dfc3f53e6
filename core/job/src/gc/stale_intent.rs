//! Decides whether the writer of an unfinished write is gone, so that its data may be dropped.
use mews_base::id::{NodeId, VersionId};
use mews_cluster::view::{AgreedTime, View};
use mews_store::table::upload::{IntentRow, RowRef};

use super::drop_replicated;

/// An intent without a writer counts as this node's, because only a single node can have stored
/// one.
pub(crate) fn is_own_intent(view: &View, writer: NodeId) -> bool {
    writer == view.node || writer == NodeId::default()
}

/// The row that was to refer to the data, if known. The outer `None` means that the writer may be
/// alive, or has ended the intent.
pub(crate) fn find_stale_referrer(
    view: &View,
    now: Option<AgreedTime>,
    id: VersionId,
    intent: IntentRow,
) -> Option<Option<RowRef>> {
    match intent {
        IntentRow::Writing { boot, node, referrer, abandoned } => {
            let own = is_own_intent(view, node);
            let min_age = drop_replicated::peer_intent_min_age(view);
            let is_old = now.is_some_and(|now| now.has_reached(id.stamp().wall().after(min_age)));
            // An abandoned intent is left from an interrupted search for rows that refer to the
            // data.
            let gone = abandoned || if own { boot != view.boot } else { is_old };
            gone.then_some(referrer)
        }
        IntentRow::Abandoned => Some(None),
        IntentRow::Done | IntentRow::Dropped => None,
    }
}
