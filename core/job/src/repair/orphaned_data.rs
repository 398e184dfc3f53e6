//! Repairs that drop orphaned data and uploads: no row refers to them.
//!
//! For each position, the repair gathers ids that have rows there, a bounded number at a time. It skips ids so young
//! that a writer may still use them. Then it removes the ids that an object, a proposal, a part or a manifest on any holder
//! refers to, and queues the others to be dropped.

use std::collections::BTreeSet;

use mews_base::id::{Position, VersionId};
use mews_cluster::{effect::PeerError, task::Cx, view::View};
use mews_domain::pager::Pager;
use mews_store::{
    Op, Table,
    table::{key, queue::QueueItem, upload::IntentRow},
};

use super::{ORPHAN_AGE_MIN, RepairRow, is_first_holder};
use crate::{
    commit_local,
    gc::{
        drop_replicated::{self, DataRef},
        queue,
        reference_check::{self, IdKind},
    },
    malformed_key, parse_position,
    sync::held_rows,
};

/// Ids gathered at a time, of 16 bytes each. For each such group, all rows of the position are read once.
const DATA_IDS_PER_SCAN: usize = 4096;

/// Queues the next orphaned data to be dropped.
pub(super) async fn drop_orphaned_data(
    cx: Cx,
    view: &View,
    row: &mut RepairRow,
) -> Result<bool, PeerError> {
    let Some((position, mut ids)) = collect_old_ids(cx, view, Table::BlockList, row).await? else {
        return Ok(false);
    };
    for table in [Table::Claim, Table::Object, Table::Part, Table::Manifest] {
        remove_referenced(cx, view, position, table, IdKind::Data, &mut ids).await?;
    }
    let mut ops = Vec::new();
    for data in ids {
        if !has_open_intent(cx, view, position, data).await? {
            log::warn!("data {data} is orphaned and has blocks");
            let job = QueueItem::DropData { position, data, unless: None };
            ops.push(Op::Enqueue { due: cx.now().wall, job });
        }
    }
    row.repaired += ops.len() as u64;
    commit_local(cx, view, ops).await.map(|()| true)
}

/// Queues the next orphaned uploads to be dropped: they have parts or a manifest, but no upload or object row refers to
/// them.
pub(super) async fn drop_orphaned_uploads(
    cx: Cx,
    view: &View,
    row: &mut RepairRow,
) -> Result<bool, PeerError> {
    let table = if row.pass == 0 { Table::Part } else { Table::Manifest };
    let Some((position, mut ids)) = collect_old_ids(cx, view, table, row).await? else {
        let more = row.pass == 0;
        row.pass = 1;
        row.after.clear();
        return Ok(more);
    };
    for table in [Table::Claim, Table::Upload, Table::Object] {
        remove_referenced(cx, view, position, table, IdKind::Uploads, &mut ids).await?;
    }
    let mut ops = Vec::new();
    for upload in ids {
        log::warn!("upload {upload} is orphaned and has rows");
        if queue::is_sole_holder(view, position) {
            let job = QueueItem::DropUpload { position, upload, unless: None, aborted: None };
            ops.push(Op::Enqueue { due: cx.now().wall, job });
        } else {
            // Not treated as an aborted upload, which would be kept if it has a manifest.
            drop_replicated::mark_dropped(cx, view, DataRef { position, id: upload }).await?;
            row.repaired += 1;
        }
    }
    row.repaired += ops.len() as u64;
    commit_local(cx, view, ops).await.map(|()| true)
}

/// The next ids with rows in a table: of one position, old enough, at most [`DATA_IDS_PER_SCAN`]. `None` after the last.
async fn collect_old_ids(
    cx: Cx,
    view: &View,
    table: Table,
    row: &mut RepairRow,
) -> Result<Option<(Position, BTreeSet<VersionId>)>, PeerError> {
    let mut ids = BTreeSet::new();
    let mut at = None;
    while ids.len() < DATA_IDS_PER_SCAN {
        // Reads one row for each id, and seeks past the others.
        let range = (row.after.clone(), at.and_then(|at| key::position_range(at).1));
        let page = Pager::local(cx, view, table, range).limit(1).first_page().await?;
        let Some((row_key, _)) = page.rows.first() else { break };
        let position = parse_position(table, row_key)?;
        if !is_first_holder(view, position) {
            let (_, Some(end)) = key::position_range(position) else { break };
            row.after = end;
            continue;
        }
        at = Some(position);
        let id = key::data_of(row_key).ok_or_else(|| malformed_key(table, row_key))?;
        row.checked += 1;
        if view.has_reached(id.stamp().wall().after(ORPHAN_AGE_MIN), cx.now()) {
            ids.insert(id);
        }
        // No key follows those of the greatest id.
        row.after = key::data_range(position, id).1.unwrap_or_else(|| vec![0xff; 64]);
    }
    Ok(at.map(|position| (position, ids)))
}

/// Removes from `ids` those that rows of a table refer to at this position, on any holder.
async fn remove_referenced(
    cx: Cx,
    view: &View,
    position: Position,
    table: Table,
    kind: IdKind,
    ids: &mut BTreeSet<VersionId>,
) -> Result<(), PeerError> {
    // First, because a row that is published meanwhile is then found in its table.
    if table == Table::Object
        && !ids.is_empty()
        && held_rows::has_rows_at(cx, view, position).await?
    {
        ids.clear();
    }
    for holder in view.ring.possible_holders(position) {
        let rows = (table, key::position_range(position));
        reference_check::remove_referenced(cx, view, holder, rows, kind, ids).await?;
    }
    Ok(())
}

/// Asks all holders. `job::gc::intents` handles data with an open intent.
async fn has_open_intent(
    cx: Cx,
    view: &View,
    position: Position,
    data: VersionId,
) -> Result<bool, PeerError> {
    for holder in view.ring.possible_holders(position) {
        let intent = reference_check::read_intent_at(cx, view, holder, position, data).await?;
        if let Some(IntentRow::Writing { .. } | IntentRow::Abandoned) = intent {
            return Ok(true);
        }
    }
    Ok(false)
}
