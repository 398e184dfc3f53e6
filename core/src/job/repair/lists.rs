//! Repairs that drop orphaned data and uploads: no row refers to them.
//!
//! For each position, the repair gathers ids that have rows there, a bounded number at a time. It skips ids so young
//! that a writer may still use them. Then it removes the ids that an object, a proposal, a part or a manifest on any holder
//! refers to, and queues the others to be dropped.

use std::collections::BTreeSet;

use super::{AGE, RepairRow, is_first};
use crate::{
    effect::PeerError,
    id::{Position, VersionId},
    job::{
        commit_local, damaged, held,
        proof::{self, Names},
        queue, scan_local,
        void::{self, Listed},
    },
    store::{Op, Table},
    table::{key, queue::QueueItem, upload::IntentRow},
    task::Cx,
    view::View,
};

/// Ids gathered at a time, of 16 bytes each. For each such group, all rows of the position are read once.
const IDS: usize = 4096;

/// Queues the next orphaned data to be dropped.
pub(super) async fn versions(cx: Cx, view: &View, row: &mut RepairRow) -> Result<bool, PeerError> {
    let Some((position, mut ids)) = gather(cx, view, Table::BlockList, row).await? else {
        return Ok(false);
    };
    for table in [Table::Claim, Table::Object, Table::Part, Table::Manifest] {
        take_named(cx, view, position, table, Names::Data, &mut ids).await?;
    }
    let mut ops = Vec::new();
    for data in ids {
        if !is_begun(cx, view, position, data).await? {
            log::warn!("data {data} is orphaned and has blocks");
            let job = QueueItem::DropData { position, data, unless: None };
            ops.push(Op::Enqueue { due: cx.now().wall, job });
        }
    }
    enqueue(cx, view, row, ops).await
}

/// Queues the next orphaned uploads to be dropped: they have parts or a manifest, but no upload or object row refers to
/// them.
pub(super) async fn uploads(cx: Cx, view: &View, row: &mut RepairRow) -> Result<bool, PeerError> {
    let table = if row.pass == 0 { Table::Part } else { Table::Manifest };
    let Some((position, mut ids)) = gather(cx, view, table, row).await? else {
        let more = row.pass == 0;
        row.pass = 1;
        row.after.clear();
        return Ok(more);
    };
    for table in [Table::Claim, Table::Upload, Table::Object] {
        take_named(cx, view, position, table, Names::Uploads, &mut ids).await?;
    }
    let mut ops = Vec::new();
    for upload in ids {
        log::warn!("upload {upload} is orphaned and has rows");
        if queue::decides(view, position) {
            let job = QueueItem::DropUpload { position, upload, unless: None, aborted: None };
            ops.push(Op::Enqueue { due: cx.now().wall, job });
        } else {
            // Not treated as an aborted upload, which would be kept if it has a manifest.
            void::give_up(cx, view, Listed { position, id: upload }).await?;
            row.repaired += 1;
        }
    }
    enqueue(cx, view, row, ops).await
}

async fn enqueue(
    cx: Cx,
    view: &View,
    row: &mut RepairRow,
    ops: Vec<Op>,
) -> Result<bool, PeerError> {
    row.repaired += ops.len() as u64;
    if !ops.is_empty() {
        commit_local(cx, view, ops).await?;
    }
    Ok(true)
}

/// The next ids with rows in a table: of one position, old enough, at most [`IDS`]. `None` after the last.
async fn gather(
    cx: Cx,
    view: &View,
    table: Table,
    row: &mut RepairRow,
) -> Result<Option<(Position, BTreeSet<VersionId>)>, PeerError> {
    let mut ids = BTreeSet::new();
    let mut at = None;
    while ids.len() < IDS {
        // Reads one row for each id, and seeks past the others.
        let until = at.and_then(end_of);
        let page = scan_local(cx, view, table, row.after.clone(), until, 1).await?;
        let Some((row_key, _)) = page.rows.first() else { break };
        let malformed = || damaged(table, row_key);
        let position = row_key.first_chunk().map(|bytes| Position(u16::from_be_bytes(*bytes)));
        let position = position.ok_or_else(malformed)?;
        if !is_first(view, position) {
            let Some(end) = end_of(position) else { break };
            row.after = end;
            continue;
        }
        at = Some(position);
        let id = row_key.get(2..18).and_then(VersionId::from_slice).ok_or_else(malformed)?;
        row.checked += 1;
        if view.has_reached(id.stamp().wall().after(AGE), cx.now()) {
            ids.insert(id);
        }
        // No key follows those of the greatest id.
        row.after = key::after_prefix(&row_key[..18]).unwrap_or_else(|| vec![0xff; 64]);
    }
    Ok(at.map(|position| (position, ids)))
}

/// The first key after those of a position.
fn end_of(position: Position) -> Option<Vec<u8>> {
    key::after_prefix(&position.0.to_be_bytes())
}

/// Removes from `ids` those that rows of a table refer to at this position, on any holder.
async fn take_named(
    cx: Cx,
    view: &View,
    position: Position,
    table: Table,
    names: Names,
    ids: &mut BTreeSet<VersionId>,
) -> Result<(), PeerError> {
    for holder in view.ring.keepers(position) {
        // First, because a row that is published meanwhile is then found in its table.
        if table == Table::Object
            && !ids.is_empty()
            && held::has_rows_at(cx, view, holder, position).await?
        {
            ids.clear();
        }
        let rows = (table, proof::all_of(position));
        proof::take_named(cx, view, holder, rows, names, ids).await?;
    }
    Ok(())
}

/// Asks all holders. `job::intents` handles data with an open intent.
async fn is_begun(
    cx: Cx,
    view: &View,
    position: Position,
    data: VersionId,
) -> Result<bool, PeerError> {
    for holder in view.ring.keepers(position) {
        let fate = proof::fate_at(cx, view, holder, position, data).await?;
        if let Some(IntentRow::Writing { .. } | IntentRow::Abandoned) = fate {
            return Ok(true);
        }
    }
    Ok(false)
}
