//! Follows a [salvage](mews_store::redb::salvage) that has lost rows, until they are back or their loss is confirmed.

use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::meta;
use mews_store::snapshots::SalvageRow;

use crate::{
    facts::loss::read_salvage,
    repair::{self, Repair},
    rows::commit_local,
};

/// Ends the salvage once the recovery has ended and no loss is on record. Returns whether it lasts.
pub(super) async fn follow_salvage(cx: &Cx, has_loss: bool) -> Result<bool, PeerError> {
    let Some(row) = read_salvage(cx).await? else { return Ok(false) };
    // The commit that ends a recovery also records its loss.
    if cx.view().recovering || cx.view().ring.version() == 0 {
        return Ok(true);
    }
    if !has_loss {
        commit_local(cx, vec![meta::SALVAGED.remove_op()]).await?;
    } else if !row.is_checked {
        repair::launch(cx, Repair::Objects).await?;
        meta::SALVAGED.save(cx, &SalvageRow { is_checked: true, ..row }).await?;
    }
    Ok(has_loss)
}
