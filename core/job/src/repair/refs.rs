//! Repairs of references: drops those whose data is gone, and restores those that listed blocks lack.
//!
//! A reference is garbage if its data is two days old and does not list any block: data is dropped as a whole, its list
//! last. So checking a reference costs one row, however long the list is.
//!
//! An interrupted write may leave a reference to a block that the data does not list. A job that drops the data follows
//! the list, and would miss that reference. So this repair itself decides whether to drop unfinished data.

use std::collections::BTreeMap;

use mews_base::id::{Hash, NodeId, Position, VersionId};
use mews_cluster::{effect::PeerError, flow::Window, task::Cx};
use mews_domain::{data::drop_reference_op, object::listed_block::ListedBlock, pager::Pager};
use mews_store::{
    Encoded, Table,
    table::{
        self,
        block::{BlockListRow, BlockRefRow},
        key,
        upload::IntentRow,
    },
};

use super::{ORPHAN_AGE_MIN, RepairRun, is_first_holder};
use crate::{
    commit_quorum,
    gc::{
        drop_replicated::{DataKind, DataRef},
        intents,
        veto::{self, CleanupError, Deletion, Permit, Scope},
    },
    malformed_key, parse_block_ref, parse_position, run_concurrently, scan_from,
};

const CONCURRENT_READS: usize = 16;

const RESTORING_PASS: u8 = 1;

/// The same work as a run of its own, after a loss. That run does not count as the monthly one.
pub(super) const PASS_AFTER_LOSS: u8 = 2;

impl RepairRun<'_> {
    /// Checks the next page: references in the first pass, lists in the second.
    pub(super) async fn repair_references(&mut self) -> Result<bool, PeerError> {
        if self.row.pass == 0 {
            if !self.drop_orphaned_references().await? {
                self.row.pass = RESTORING_PASS;
            }
            return Ok(true);
        }
        self.restore_missing_references().await
    }

    /// Drops the next references whose data is gone.
    async fn drop_orphaned_references(&mut self) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        let page = scan_from(cx, Table::BlockRef, &self.row.after).await?;
        let mut by_data: BTreeMap<(Position, VersionId), Vec<Hash>> = BTreeMap::new();
        // The repair of tables replaces damaged rows.
        for (row_key, value) in page.rows.iter().filter(|row| !row.1.is_damaged()) {
            let (block, data) = parse_block_ref(row_key)?;
            let reference = table::decode(Table::BlockRef, value)?;
            let old = cx.view().has_reached(data.stamp().wall().after(ORPHAN_AGE_MIN), cx.now());
            if let BlockRefRow::Live { owner: Some(owner) } = reference
                && old
                && is_first_holder(cx.view(), Position::of_block(block))
            {
                self.row.checked += 1;
                by_data.entry((owner, data)).or_default().push(block);
            }
        }
        let checks =
            by_data.keys().map(|&(position, id)| prove_dropped(DataRef { cx, position, id }));
        let permits = run_concurrently(CONCURRENT_READS, checks.collect()).await?;
        for (((position, id), blocks), permit) in by_data.into_iter().zip(permits) {
            if let Some(permit) = permit {
                drop_references(DataRef { cx, position, id }, permit, &blocks).await?;
                self.row.repaired += blocks.len() as u64;
            }
        }
        Ok(self.row.advance_to(page.next))
    }

    /// Checks the next page of block lists.
    async fn restore_missing_references(&mut self) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        let page = scan_from(cx, Table::BlockList, &self.row.after).await?;
        let mut window = Window::new(CONCURRENT_READS);
        for (row_key, value) in page.rows {
            if value.is_damaged() {
                continue;
            }
            let block = table::decode::<BlockListRow>(Table::BlockList, &value)?.block;
            let position = parse_position(Table::BlockList, &row_key)?;
            let data =
                key::data_of(&row_key).ok_or_else(|| malformed_key(Table::BlockList, &row_key))?;
            let old = cx.view().has_reached(data.stamp().wall().after(ORPHAN_AGE_MIN), cx.now());
            if !old || !is_first_holder(cx.view(), position) {
                continue;
            }
            self.row.checked += 1;
            if window.is_full() {
                let repaired = window.next().await.expect("a full window is not empty")?;
                self.row.repaired += u64::from(repaired);
            }
            let offset = key::parse_block_list_offset(&row_key)
                .ok_or_else(|| malformed_key(Table::BlockList, &row_key))?;
            window.push(ListedBlock { position, data, offset, block }.restore_reference(cx));
        }
        while let Some(repaired) = window.next().await {
            self.row.repaired += u64::from(repaired?);
        }
        Ok(self.row.advance_to(page.next))
    }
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

/// A permit if only references are left of the data. If its writer has left it unfinished, decides now whether to drop it.
async fn prove_dropped(data: DataRef<'_>) -> Result<Option<Permit>, PeerError> {
    let DataRef { cx, position, id } = data;
    let holders = cx.view().ring.possible_holders(position);
    // Most data is listed, and needs no permit.
    if read_remains(data, &holders).await? == DataRemains::List {
        return Ok(None);
    }
    let scope = Scope::Position(position);
    let Some(permit) = veto::find_permit(cx, Deletion::OrphanedData, scope).await? else {
        return Ok(None);
    };
    // Again, because a hand-over may have brought the list and ended in between.
    match read_remains(data, &holders).await? {
        DataRemains::Nothing => Ok(Some(permit)),
        DataRemains::List => Ok(None),
        DataRemains::Unfinished(intent) => {
            let referrer = intents::find_stale_referrer(cx.view(), cx.now(), id, intent);
            let Some(referrer) = referrer else { return Ok(None) };
            let kind = DataKind::Data(referrer.as_ref());
            match data.drop_unless_in_doubt(Deletion::InterruptedWrite, kind).await {
                Ok(true) => Ok(Some(permit)),
                Ok(false) | Err(CleanupError::Vetoed(_)) => Ok(None),
                Err(CleanupError::Failed(error)) => Err(error),
            }
        }
    }
}

/// The rows of a piece of data, apart from references.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DataRemains {
    /// No rows, or rows that are void because the data is dropped.
    Nothing,
    /// An intent that is neither done nor dropped.
    Unfinished(IntentRow),
    List,
}

/// The rows of the data on these holders.
pub(crate) async fn read_remains(
    data: DataRef<'_>,
    holders: &[NodeId],
) -> Result<DataRemains, PeerError> {
    let DataRef { cx, position, id } = data;
    for holder in holders.iter().copied() {
        match data.read_intent_at(holder).await? {
            Some(intent @ (IntentRow::Writing { .. } | IntentRow::Abandoned)) => {
                return Ok(DataRemains::Unfinished(intent));
            }
            Some(IntentRow::Dropped) => return Ok(DataRemains::Nothing),
            Some(IntentRow::Done) | None => {}
        }
        let list = Pager::holder(cx, holder, Table::BlockList, key::data_range(position, id));
        if list.has_rows().await? {
            return Ok(DataRemains::List);
        }
    }
    Ok(DataRemains::Nothing)
}

/// Whether the holders list the data of a live reference.
pub(crate) async fn is_listed(
    cx: &Cx,
    row_key: &[u8],
    value: impl Encoded,
) -> Result<bool, PeerError> {
    let BlockRefRow::Live { owner: Some(owner) } = table::decode(Table::BlockRef, value)? else {
        return Ok(false);
    };
    let data = DataRef { cx, position: owner, id: parse_block_ref(row_key)?.1 };
    Ok(read_remains(data, &cx.view().ring.holders(owner)).await? == DataRemains::List)
}
