//! The repair `block-refs`, and its pass that drops the references whose data is gone.
//!
//! A reference is garbage if its data is two days old and does not list any block: data is dropped
//! as a whole, its list last. So checking a reference costs one row, however long the list is.
//!
//! An interrupted write may leave a reference to a block that the data does not list. A job that
//! drops the data follows the list, and would miss that reference. So this repair itself decides
//! whether to drop unfinished data.

use std::collections::BTreeMap;

use mews_base::id::{Hash, Position, VersionId};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::data::drop_reference_op;
use mews_store::{
    Rows, Stored, Table,
    table::{self, block::BlockRefRow, key, upload::IntentRow},
};

use super::{
    RepairRun, is_first_holder, is_old,
    lookup::{Lookup, confirm_items, order_by_reach},
    unclaimed::StepError,
};
use crate::{
    facts::references::REQUESTED_PASS,
    gc::{
        drop_replicated::{DataKind, DataRef},
        remains::{DataRemains, read_remains},
        stale_intent::find_stale_referrer,
        veto::{CleanupError, Deletion, Permit},
    },
    pacing::run_concurrently,
    rows::{commit_quorum, parse_block_ref, scan_from},
};

const CONCURRENT_READS: usize = 16;

const DROPPING_PASS: u8 = REQUESTED_PASS + 1;
const COUNTING_PASS: u8 = DROPPING_PASS + 1;

/// The blocks that each piece of data refers to, by its position and ID.
type BlocksByData = BTreeMap<(Position, VersionId), Vec<Hash>>;

impl RepairRun<'_> {
    /// Checks the next page. The restoring comes first, because the later passes may wait.
    pub(super) async fn repair_references(&mut self) -> Result<bool, StepError> {
        self.row.pass = self.row.pass.max(REQUESTED_PASS);
        let has_more = match self.row.pass {
            REQUESTED_PASS => self.restore_references().await?,
            DROPPING_PASS => self.drop_orphaned_references().await?,
            COUNTING_PASS => self.count_orphans().await?,
            _ => return self.delete_orphans().await,
        };
        if !has_more {
            self.row.pass += 1;
        }
        Ok(true)
    }

    /// Drops or counts the next references whose data is gone.
    async fn drop_orphaned_references(&mut self) -> Result<bool, StepError> {
        let Self { cx, .. } = *self;
        self.require_agreed_time()?;
        let page = scan_from(cx, Table::BlockRef, &self.row.after).await?;
        let old = self.group_old_references(&page.rows)?;
        let unlisted = select_unlisted(cx, old).await?;
        // Most data is listed, and needs no permit.
        if unlisted.is_empty() {
            return Ok(self.row.advance_to(page.next));
        }
        let permit = self.permit_freeing(Deletion::OrphanedData).await?;
        for ((position, id), blocks) in unlisted {
            let data = DataRef { cx, position, id };
            let count = blocks.len() as u64;
            let Some(permit) = permit else {
                self.search.kept += count;
                continue;
            };
            if prove_dropped(data).await? {
                drop_references(data, permit, &blocks).await?;
                self.search.freed += count;
                self.row.repaired += count;
            }
        }
        Ok(self.row.advance_to(page.next))
    }

    /// The live references of old data for which this node is responsible.
    fn group_old_references(&mut self, rows: &Rows) -> Result<BlocksByData, PeerError> {
        let mut by_data = BlocksByData::new();
        // The repair of tables replaces damaged rows.
        for (row_key, value) in rows.iter().filter(|row| !row.1.is_damaged()) {
            let (block, data) = parse_block_ref(row_key)?;
            if let BlockRefRow::Live { owner: Some(owner) } = table::decode(Table::BlockRef, value)?
                && is_old(self.cx, data)
                && is_first_holder(self.cx.view(), Position::of_block(block))
            {
                self.row.checked += 1;
                by_data.entry((owner, data)).or_default().push(block);
            }
        }
        Ok(by_data)
    }
}

async fn select_unlisted(cx: &Cx, by_data: BlocksByData) -> Result<BlocksByData, PeerError> {
    let by_data = remove_listed(cx, by_data).await?;
    let reads = by_data.keys().map(|&(position, id)| find_remains(DataRef { cx, position, id }));
    let remains = run_concurrently(CONCURRENT_READS, reads.collect()).await?;
    let pairs = by_data.into_iter().zip(remains);
    Ok(pairs.filter(|(_, remains)| *remains != DataRemains::List).map(|(data, _)| data).collect())
}

/// Leaves out the data whose first block the nearest holder lists. In a healthy store, that is all
/// data.
async fn remove_listed(cx: &Cx, by_data: BlocksByData) -> Result<BlocksByData, PeerError> {
    let view = cx.view();
    let mut lookups = Vec::new();
    for &(position, id) in by_data.keys() {
        let mut nodes = order_by_reach(view, view.ring.replicas(position).nodes.to_vec());
        nodes.truncate(1);
        let intent = (Table::Intent, key::intent(position, id));
        let first_block = (Table::BlockList, key::block_list(position, id, 0));
        lookups.push(Lookup { nodes, keys: [intent, first_block] });
    }
    let confirmed = confirm_items(cx, &lookups, is_finished_list).await?;
    let pairs = by_data.into_iter().zip(confirmed);
    Ok(pairs.filter(|(_, is_listed)| !is_listed).map(|(data, _)| data).collect())
}

fn is_finished_list(rows: &[Option<Stored>]) -> bool {
    let [intent, Some(_)] = rows else { return false };
    matches!(
        table::decode_optional(Table::Intent, intent.as_ref()),
        Ok(None | Some(IntentRow::Done))
    )
}

/// The first list ends the search.
async fn find_remains(data: DataRef<'_>) -> Result<DataRemains, PeerError> {
    let view = data.cx.view();
    let holders = order_by_reach(view, view.ring.possible_holders(data.position));
    read_remains(data, &holders).await
}

async fn drop_references(
    data: DataRef<'_>,
    permit: Permit,
    blocks: &[Hash],
) -> Result<(), PeerError> {
    let DataRef { cx, position, id } = data;
    debug_assert!(permit.covers(position));
    for block in blocks {
        let ops = vec![drop_reference_op(cx.view(), *block, id)];
        commit_quorum(cx, Position::of_block(*block), ops).await?;
    }
    Ok(())
}

/// Whether only references are left of the data. If its writer has left it unfinished, decides now
/// whether to drop it.
///
/// Call with a permit. A hand-over may have brought the list, and ended before that permit.
async fn prove_dropped(data: DataRef<'_>) -> Result<bool, CleanupError> {
    let DataRef { cx, id, .. } = data;
    match find_remains(data).await? {
        DataRemains::Nothing => Ok(true),
        DataRemains::List => Ok(false),
        DataRemains::Unfinished(intent) => {
            let now = cx.view().agreed_time(cx.now());
            let referrer = find_stale_referrer(cx.view(), now, id, intent);
            let Some(referrer) = referrer else { return Ok(false) };
            let kind = DataKind::Data(referrer.as_ref());
            data.drop_unless_in_doubt(Deletion::InterruptedWrite, kind).await
        }
    }
}
