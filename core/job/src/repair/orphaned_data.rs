//! The operator's repairs that drop orphaned data and uploads: no row refers to them.
//!
//! For each position, the repair gathers ids that have rows there, a bounded number at a time. It
//! skips ids so young that a writer may still use them. Then it removes the ids that an object, a
//! proposal, a part or a manifest on any holder refers to, and queues the others to be dropped.
//!
//! An orphan proves no fault. Its regular cleanup may still be queued, or wait for a node that was
//! off.

use std::collections::BTreeSet;

use mews_base::id::{NodeId, Position, VersionId};
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum, task::Cx};
use mews_domain::pager::{PAGE_ROWS, Pager, page_limit};
use mews_store::{
    Op, Read, Table,
    table::{self, key, queue::QueueItem, upload::IntentRow},
};

use super::{RepairRun, is_first_holder, is_old, unclaimed::StepError};
use crate::{
    gc::{
        drop_replicated::DataRef,
        drop_single::is_sole_holder,
        reference_check,
        veto::{Deletion, Permit},
    },
    pacing::{TimeSlice, yield_to_requests},
    rows::{commit_local, malformed_key, parse_position},
};

/// Ids gathered at a time, which take about 25 MB at the peak. For each such group, all rows of the
/// position are read once.
const DATA_IDS_PER_SCAN: usize = 500_000;

impl RepairRun<'_> {
    /// Queues the next orphaned data to be dropped.
    pub(super) async fn drop_orphaned_data(&mut self) -> Result<bool, StepError> {
        let referrers = [Table::Claim, Table::Object, Table::Part, Table::Manifest];
        self.drop_next_orphans(Table::BlockList, &referrers).await
    }

    /// Queues the next orphaned uploads to be dropped: they have parts or a manifest, but no upload
    /// or object row refers to them.
    pub(super) async fn drop_orphaned_uploads(&mut self) -> Result<bool, StepError> {
        let table = if self.row.pass == 0 { Table::Part } else { Table::Manifest };
        if self.drop_next_orphans(table, &[Table::Claim, Table::Upload, Table::Object]).await? {
            return Ok(true);
        }
        let more = self.row.pass == 0;
        self.row.pass = 1;
        self.row.after.clear();
        Ok(more)
    }

    /// Checks the next ids with rows in `table`. Returns false after the last.
    async fn drop_next_orphans(
        &mut self,
        table: Table,
        referrers: &[Table],
    ) -> Result<bool, StepError> {
        let Self { cx, .. } = *self;
        self.require_agreed_time()?;
        let Some(position) = self.find_next_position(table).await? else { return Ok(false) };
        let ids = self.collect_ids(table, position).await?;
        self.row.checked += ids.len() as u64;
        let old = ids.iter().copied().filter(|id| is_old(cx, *id)).collect();
        let Some((permit, orphans)) = self.select_orphans(position, referrers, old).await? else {
            return Ok(true);
        };
        let slice = TimeSlice::begin(cx);
        for page in Vec::from_iter(orphans).chunks(PAGE_ROWS) {
            // The permit and the consent age, and other jobs wait. The next step proves the rest
            // anew.
            if slice.is_over(cx) {
                self.row.after = key::data_range(position, page[0]).0;
                self.row.checked -= ids.iter().filter(|id| **id >= page[0]).count() as u64;
                break;
            }
            self.row.repaired += if table == Table::BlockList {
                drop_data(cx, permit, position, page).await?
            } else {
                drop_uploads(cx, permit, position, page).await?
            };
            self.search.freed = self.row.repaired;
        }
        Ok(true)
    }

    /// The next position with rows in a table for which this node is responsible.
    async fn find_next_position(&mut self, table: Table) -> Result<Option<Position>, PeerError> {
        let Self { cx, .. } = *self;
        loop {
            let range = (self.row.after.clone(), None);
            let page = Pager::local(cx, table, range).limit(1).first_page().await?;
            let Some((row_key, _)) = page.rows.first() else { return Ok(None) };
            let position = parse_position(table, row_key)?;
            if is_first_holder(cx.view(), position) {
                self.row.after.clone_from(row_key);
                return Ok(Some(position));
            }
            let (_, Some(end)) = key::position_range(position) else { return Ok(None) };
            self.row.after = end;
        }
    }

    /// The next ids with rows at a position, in order: about [`DATA_IDS_PER_SCAN`] at most.
    async fn collect_ids(
        &mut self,
        table: Table,
        position: Position,
    ) -> Result<Vec<VersionId>, PeerError> {
        let Self { cx, .. } = *self;
        let mut ids = Vec::new();
        while ids.len() < DATA_IDS_PER_SCAN {
            let began = cx.now().mono;
            let range = (self.row.after.clone(), key::position_range(position).1);
            let page = Pager::local(cx, table, range)
                .limit_at_most(page_limit(table))
                .first_page()
                .await?;
            for (row_key, _) in &page.rows {
                let id = key::data_of(row_key).ok_or_else(|| malformed_key(table, row_key))?;
                if ids.last() != Some(&id) {
                    ids.push(id);
                    // The next page skips the other rows of the id. No key follows those of the
                    // greatest id.
                    self.row.after =
                        key::data_range(position, id).1.unwrap_or_else(|| vec![0xff; 64]);
                }
            }
            if page.next.is_none() {
                break;
            }
            yield_to_requests(cx, WorkKind::Maintenance, began, 1).await;
        }
        Ok(ids)
    }

    /// Those of `ids` that no row of the `referrers` names on any holder. `None` if there are none,
    /// or the repair only counts them.
    async fn select_orphans(
        &mut self,
        position: Position,
        referrers: &[Table],
        mut ids: BTreeSet<VersionId>,
    ) -> Result<Option<(Permit, BTreeSet<VersionId>)>, StepError> {
        let Self { cx, .. } = *self;
        // In a healthy store, this node's own rows name all data. That needs neither a permit nor
        // another node.
        remove_named(cx, &[cx.view().node], position, referrers, &mut ids).await?;
        if ids.is_empty() {
            return Ok(None);
        }
        let permit = self.permit_freeing(Deletion::OrphanedData).await?;
        let holders = cx.view().ring.possible_holders(position);
        remove_named(cx, &holders, position, referrers, &mut ids).await?;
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
    ids: &mut BTreeSet<VersionId>,
) -> Result<(), PeerError> {
    for table in referrers {
        for node in nodes {
            let rows = (*table, key::position_range(position));
            reference_check::remove_referenced(cx, *node, rows, ids).await?;
        }
    }
    Ok(())
}

/// Returns the number of queued drops. `job::intents` handles data with an open intent on any
/// holder.
async fn drop_data(
    cx: &Cx,
    permit: Permit,
    position: Position,
    orphans: &[VersionId],
) -> Result<u64, PeerError> {
    debug_assert!(permit.covers(position));
    let keys = Vec::from_iter(orphans.iter().map(|id| (Table::Intent, key::intent(position, *id))));
    let mut closed = BTreeSet::from_iter(orphans.iter().copied());
    for holder in cx.view().ring.possible_holders(position) {
        let values = quorum::read_holder(cx, holder, Read::Get(keys.clone())).await?.into_values();
        for (id, value) in orphans.iter().zip(values) {
            let intent = table::decode_optional(Table::Intent, value)?;
            if let Some(IntentRow::Writing { .. } | IntentRow::Abandoned) = intent {
                closed.remove(id);
            }
        }
    }
    let mut ops = Vec::new();
    for &data in &closed {
        log::info!("data {data} is orphaned and has blocks");
        let job = QueueItem::DropData { position, data, unless: None };
        ops.push(Op::Enqueue { due: cx.own_time().date(), job });
    }
    commit_local(cx, ops).await?;
    Ok(closed.len() as u64)
}

/// Returns the number of drops.
async fn drop_uploads(
    cx: &Cx,
    permit: Permit,
    position: Position,
    orphans: &[VersionId],
) -> Result<u64, PeerError> {
    for &id in orphans {
        log::info!("upload {id} is orphaned and has rows");
        let upload = DataRef { cx, position, id };
        // Not queued like an aborted upload, for which a manifest is a sign of use.
        if is_sole_holder(cx.view(), position) {
            upload.drop_all_rows(permit, false).await?;
        } else {
            upload.mark_dropped(permit).await?;
        }
    }
    Ok(orphans.len() as u64)
}
