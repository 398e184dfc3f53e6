//! The operator's repairs that drop orphaned data and uploads: no row refers to them.
//!
//! For each position, the repair gathers ids that have rows there, a bounded number at a time. It skips ids so young
//! that a writer may still use them. Then it removes the ids that an object, a proposal, a part or a manifest on any holder
//! refers to, and queues the others to be dropped.
//!
//! An orphan proves no fault. Its regular cleanup may still be queued, or wait for a node that was off.

use std::collections::BTreeSet;

use mews_base::id::{NodeId, Position, VersionId};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Op, Table,
    table::{key, queue::QueueItem, upload::IntentRow},
};

use super::{RepairRun, is_first_holder, is_old, unclaimed::StepError};
use crate::{
    commit_local,
    gc::{
        drop_replicated::DataRef,
        queue,
        reference_check::{self, IdKind},
        veto::{Deletion, Permit},
    },
    malformed_key, parse_position,
};

/// Ids gathered at a time, of 16 bytes each. For each such group, all rows of the position are read once.
const DATA_IDS_PER_SCAN: usize = 4096;

impl RepairRun<'_> {
    /// Queues the next orphaned data to be dropped.
    pub(super) async fn drop_orphaned_data(&mut self) -> Result<bool, StepError> {
        let Self { cx, .. } = *self;
        self.require_agreed_time()?;
        let Some((position, ids)) = self.collect_old_ids(Table::BlockList).await? else {
            return Ok(false);
        };
        let referrers = [Table::Claim, Table::Object, Table::Part, Table::Manifest];
        let Some((permit, ids)) =
            self.select_orphans(position, &referrers, IdKind::Data, ids).await?
        else {
            return Ok(true);
        };
        debug_assert!(permit.covers(position));
        let mut ops = Vec::new();
        for data in ids {
            if !has_open_intent(DataRef { cx, position, id: data }).await? {
                log::info!("data {data} is orphaned and has blocks");
                let job = QueueItem::DropData { position, data, unless: None };
                ops.push(Op::Enqueue { due: cx.now().wall, job });
            }
        }
        self.row.repaired += ops.len() as u64;
        self.search.freed = self.row.repaired;
        commit_local(cx, ops).await?;
        Ok(true)
    }

    /// Queues the next orphaned uploads to be dropped: they have parts or a manifest, but no upload or object row refers to
    /// them.
    pub(super) async fn drop_orphaned_uploads(&mut self) -> Result<bool, StepError> {
        let Self { cx, .. } = *self;
        self.require_agreed_time()?;
        let table = if self.row.pass == 0 { Table::Part } else { Table::Manifest };
        let Some((position, ids)) = self.collect_old_ids(table).await? else {
            let more = self.row.pass == 0;
            self.row.pass = 1;
            self.row.after.clear();
            return Ok(more);
        };
        let referrers = [Table::Claim, Table::Upload, Table::Object];
        let Some((permit, ids)) =
            self.select_orphans(position, &referrers, IdKind::Uploads, ids).await?
        else {
            return Ok(true);
        };
        let mut ops = Vec::new();
        for upload in ids {
            log::info!("upload {upload} is orphaned and has rows");
            if queue::is_sole_holder(cx.view(), position) {
                let job = QueueItem::DropUpload { position, upload, unless: None, aborted: None };
                ops.push(Op::Enqueue { due: cx.now().wall, job });
            } else {
                // Not treated as an aborted upload, which would be kept if it has a manifest.
                DataRef { cx, position, id: upload }.mark_dropped(permit).await?;
                self.row.repaired += 1;
            }
        }
        self.row.repaired += ops.len() as u64;
        self.search.freed = self.row.repaired;
        commit_local(cx, ops).await?;
        Ok(true)
    }

    /// The next ids with rows in a table: of one position, old enough, at most [`DATA_IDS_PER_SCAN`]. `None` after the last.
    async fn collect_old_ids(
        &mut self,
        table: Table,
    ) -> Result<Option<(Position, BTreeSet<VersionId>)>, PeerError> {
        let Self { cx, .. } = *self;
        let mut ids = BTreeSet::new();
        let mut at = None;
        while ids.len() < DATA_IDS_PER_SCAN {
            // Reads one row for each id, and seeks past the others.
            let range = (self.row.after.clone(), at.and_then(|at| key::position_range(at).1));
            let page = Pager::local(cx, table, range).limit(1).first_page().await?;
            let Some((row_key, _)) = page.rows.first() else { break };
            let position = parse_position(table, row_key)?;
            if !is_first_holder(cx.view(), position) {
                let (_, Some(end)) = key::position_range(position) else { break };
                self.row.after = end;
                continue;
            }
            at = Some(position);
            let id = key::data_of(row_key).ok_or_else(|| malformed_key(table, row_key))?;
            self.row.checked += 1;
            if is_old(cx, id) {
                ids.insert(id);
            }
            // No key follows those of the greatest id.
            self.row.after = key::data_range(position, id).1.unwrap_or_else(|| vec![0xff; 64]);
        }
        Ok(at.map(|position| (position, ids)))
    }

    /// Those of `ids` that no row of the `referrers` names on any holder. `None` if there are none, or the repair only counts them.
    async fn select_orphans(
        &mut self,
        position: Position,
        referrers: &[Table],
        kind: IdKind,
        mut ids: BTreeSet<VersionId>,
    ) -> Result<Option<(Permit, BTreeSet<VersionId>)>, StepError> {
        let Self { cx, .. } = *self;
        // In a healthy store, this node's own rows name all data. That needs neither a permit nor another node.
        remove_named(cx, &[cx.view().node], position, referrers, kind, &mut ids).await?;
        if ids.is_empty() {
            return Ok(None);
        }
        let permit = self.permit_freeing(Deletion::OrphanedData).await?;
        let holders = cx.view().ring.possible_holders(position);
        remove_named(cx, &holders, position, referrers, kind, &mut ids).await?;
        let Some(permit) = permit else {
            self.search.kept += ids.len() as u64;
            return Ok(None);
        };
        Ok(Some((permit.renew(cx).await?, ids)))
    }
}

/// Goes table by table, because an ID moves from one of the `referrers` to a later one.
async fn remove_named(
    cx: &Cx,
    nodes: &[NodeId],
    position: Position,
    referrers: &[Table],
    kind: IdKind,
    ids: &mut BTreeSet<VersionId>,
) -> Result<(), PeerError> {
    for table in referrers {
        for node in nodes {
            let rows = (*table, key::position_range(position));
            reference_check::remove_referenced(cx, *node, rows, kind, ids).await?;
        }
    }
    Ok(())
}

/// Asks all holders. `job::gc::intents` handles data with an open intent.
async fn has_open_intent(data: DataRef<'_>) -> Result<bool, PeerError> {
    for holder in data.cx.view().ring.possible_holders(data.position) {
        let intent = data.read_intent_at(holder).await?;
        if let Some(IntentRow::Writing { .. } | IntentRow::Abandoned) = intent {
            return Ok(true);
        }
    }
    Ok(false)
}
