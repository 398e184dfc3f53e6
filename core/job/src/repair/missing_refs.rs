//! Restores the references that listed blocks lack. That frees nothing, so it runs by itself and
//! waits for no doubt.

use std::time::Duration;

use mews_base::id::Position;
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::object::listed_block::{ListedBlock, ReferenceOutcome};
use mews_store::{
    StoreError, Stored, Table,
    table::{
        self,
        block::{BlockListRow, BlockRefRow},
        key,
    },
};

use super::{
    Repair, RepairRow, RepairRun, is_first_holder, is_old, is_running,
    lookup::{Lookup, confirm_items, order_by_reach},
};
use crate::{
    facts::references::{AT_ONCE, DUE_ROW, REQUESTED_PASS},
    pacing::run_concurrently,
    rows::{commit_if, commit_local, malformed_key, parse_position, scan_from},
};

const CONCURRENT_BLOCKS: usize = 16;

/// In the monthly pass, only the first holder of a list checks it.
const MONTHLY_PASS: u8 = 0;

/// A new request begins a running pass again, because the pass may be past the new lists. A retry
/// waits for its end.
pub(super) async fn launch_requested_pass(cx: &Cx) -> Result<(), PeerError> {
    let Some(due) = DUE_ROW.read(cx).await? else { return Ok(()) };
    let due = due.sound().unwrap_or(AT_ONCE);
    let now = cx.own_time().date();
    if due != AT_ONCE
        && (due.is_pending(now, find_retry_delay(cx)) || is_running(cx, Repair::References).await?)
    {
        return Ok(());
    }
    let row = RepairRow { pass: REQUESTED_PASS, ..RepairRow::new(now) };
    let mut ops = vec![Repair::References.progress_row().set_op(&row), DUE_ROW.remove_op()];
    if due == AT_ONCE {
        // Check the objects too, because the loss may also have taken block lists. Without its
        // list, a block is never fetched, so no failed fetch would reveal the unreadable object.
        ops.push(Repair::Objects.progress_row().set_op(&RepairRow::new(now)));
    }
    commit_local(cx, ops).await
}

/// A dropped reference can be restored only after its tombstone is collected.
fn find_retry_delay(cx: &Cx) -> Duration {
    cx.view().config.tombstone_delay / 4
}

impl RepairRun<'_> {
    /// Checks the next page of block lists.
    pub(super) async fn restore_references(&mut self) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        let page = scan_from(cx, Table::BlockList, &self.row.after).await?;
        let mut blocks = Vec::new();
        // The repair of tables replaces damaged rows.
        for (row_key, value) in page.rows.iter().filter(|row| !row.1.is_damaged()) {
            let listed = parse_listed_block(row_key, value)?;
            if self.row.pass != MONTHLY_PASS || is_first_holder(cx.view(), listed.position) {
                blocks.push(listed);
            }
        }
        self.row.checked += blocks.len() as u64;
        let suspects = remove_referenced(cx, blocks, self.row.pass).await?;
        let attempts = suspects.into_iter().map(|listed| restore_block(cx, listed));
        let results = run_concurrently(CONCURRENT_BLOCKS, attempts.collect()).await?;
        self.row.repaired +=
            results.iter().filter(|it| **it == ReferenceOutcome::Done).count() as u64;
        if results.contains(&ReferenceOutcome::Blocked) {
            let retry = DUE_ROW.set_op(&cx.own_time().after(find_retry_delay(cx)));
            // An existing request stays, because it is due sooner.
            commit_if(cx, vec![retry], DUE_ROW.guard_encoded(None)).await?;
        }
        Ok(self.row.advance_to(page.next))
    }
}

fn parse_listed_block(row_key: &[u8], value: &Stored) -> Result<ListedBlock, PeerError> {
    let malformed = || malformed_key(Table::BlockList, row_key);
    Ok(ListedBlock {
        position: parse_position(Table::BlockList, row_key)?,
        data: key::data_of(row_key).ok_or_else(malformed)?,
        offset: key::parse_block_list_offset(row_key).ok_or_else(malformed)?,
        block: table::decode::<BlockListRow>(Table::BlockList, value)?.block,
    })
}

/// Leaves out the blocks with a live reference. One holder is enough, because anti-entropy brings
/// its reference to the others. The deletion of files relies on a requested pass, which therefore
/// believes only this node or a read quorum.
async fn remove_referenced(
    cx: &Cx,
    blocks: Vec<ListedBlock>,
    pass: u8,
) -> Result<Vec<ListedBlock>, PeerError> {
    let view = cx.view();
    let mut lookups = Vec::new();
    for listed in &blocks {
        let replicas = view.ring.replicas(Position::of_block(listed.block));
        let mut nodes = order_by_reach(view, replicas.nodes.to_vec());
        let is_one_enough = pass == MONTHLY_PASS || nodes.contains(&view.node);
        nodes.truncate(if is_one_enough { 1 } else { replicas.read_quorum() });
        let keys = [(Table::BlockRef, key::block_ref(listed.block, listed.data))];
        lookups.push(Lookup { nodes, keys });
    }
    let confirmed = confirm_items(cx, &lookups, is_live_reference).await?;
    let pairs = blocks.into_iter().zip(confirmed);
    Ok(pairs.filter(|(_, is_live)| !is_live).map(|(listed, _)| listed).collect())
}

fn is_live_reference(rows: &[Option<Stored>]) -> bool {
    let [Some(reference)] = rows else { return false };
    table::decode(Table::BlockRef, reference).is_ok_and(BlockRefRow::is_live)
}

async fn restore_block(cx: &Cx, listed: ListedBlock) -> Result<ReferenceOutcome, PeerError> {
    let may_be_written = !is_old(cx, listed.data);
    match listed.restore_reference(cx, may_be_written).await {
        // One damaged row must not keep the later blocks from their references. The read has
        // reported it.
        Err(PeerError::Store(StoreError::Damaged { .. })) => Ok(ReferenceOutcome::Skipped),
        // That is also the answer while a damaged row keeps a quorum from agreeing.
        Err(PeerError::Busy) => Ok(ReferenceOutcome::Blocked),
        result => result,
    }
}
