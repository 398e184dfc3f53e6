//! Drops data that only one node holds: its references, then its block list. Blocks without other
//! references are deleted later. For data on several nodes see [`super::drop_replicated`].

use mews_base::id::Position;
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum, task::PageKind, view::View};
use mews_domain::{
    data::drop_reference_op,
    pager::{PAGE_ROWS, Pager, Paging},
    pages::PageTimer,
};
use mews_store::{
    Table,
    table::{self, block::BlockListRow, key},
};

use super::{drop_replicated::DataRef, veto::Permit};
use crate::{
    pacing::{rest_after_page, run_concurrently},
    rows::{commit_quorum, remove_op},
};

/// References that are dropped concurrently, if their replicas are not those of the list.
const CONCURRENT_DROPS: usize = 16;

impl DataRef<'_> {
    /// Drops everything listed under `data`. Idempotent, also after a crash: a block's reference is
    /// dropped in the same transaction as its line in the list, or before it.
    pub(crate) async fn drop_data(self, permit: Permit) -> Result<(), PeerError> {
        let Self { cx, position, id } = self;
        debug_assert!(permit.covers(position));
        debug_assert!(
            quorum::has_single_source(cx.view(), position),
            "another replica would revive the rows"
        );
        let list = key::data_range(position, id);
        let mut pager =
            Pager::quorum(cx, position, Table::BlockList, list).paging(Paging::Draining);
        let kind = PageKind::at_quorum("drop listed blocks");
        loop {
            pager = pager.limit_at_most(cx.page_rows(kind).min(PAGE_ROWS));
            let Some(rows) = pager.next_page().await? else { return Ok(()) };
            let count = rows.len();
            let mut ops = Vec::with_capacity(2 * rows.len());
            let mut elsewhere = Vec::new();
            for (row_key, value) in rows {
                let block = table::decode::<BlockListRow>(Table::BlockList, &value)?.block;
                let reference = drop_reference_op(cx.view(), block, id);
                let at = Position::of_block(block);
                if quorum::have_same_replicas(cx.view(), position, at) {
                    ops.push(reference);
                } else {
                    elsewhere.push(commit_quorum(cx, at, vec![reference]));
                }
                ops.push(remove_op(Table::BlockList, row_key));
            }
            run_concurrently(CONCURRENT_DROPS, elsewhere).await?;
            let timer = PageTimer::begin(cx, kind);
            commit_quorum(cx, position, ops).await?;
            timer.end(count);
            rest_after_page(&pager, WorkKind::Backlog).await;
        }
    }
}

/// Whether this node is the only holder of the position, and always has been.
pub(crate) fn is_sole_holder(view: &View, position: Position) -> bool {
    quorum::has_single_source(view, position) && view.ring.holds(view.node, position)
}
