//! Reaps blocks, and unlinks their files. A row leads to each file until it is gone, so the unlink
//! is repeated after a crash, and after a disk was away or has failed.

use mews_base::id::Hash;
use mews_cluster::{
    effect::PeerError,
    node::pace::WorkKind,
    task::{Cx, PageKind},
};
use mews_domain::{pager::Pager, pages::split_into_pages};
use mews_store::{
    Batch, Op, Outcome, StoreError, Table,
    block::{chore::BlockChore, status::DiskState},
    table::key::{self, UNLINK_PREFIX},
};

use crate::{
    JobOutcome,
    gc::veto::{Deletion, Permit},
    pacing::rest_after_page,
    pass::RowPass,
    report::note,
    rows::{commit_local, is_database_failure, remove_op},
};

/// The name of the pass that repeats failed unlinks.
pub(crate) const RETRY_PASS: &str = "unlinks";

/// The entry of a block in the queue: the key of its row, and the block.
pub(crate) type ReapEntry = (Vec<u8>, Hash);

/// The result of [`reap_entries`]. A block that is in use again, or that a lagging site keeps, is
/// in neither list.
#[derive(Default)]
pub(crate) struct Reaped {
    pub(crate) deleted: Vec<Hash>,
    /// These entries are still in the queue. The caller postpones them.
    pub(crate) failed: Vec<(ReapEntry, PeerError)>,
}

/// Deletes unreferenced blocks and their entries, and then unlinks their files.
pub(crate) async fn reap_entries(
    cx: &Cx,
    permit: Permit,
    entries: Vec<ReapEntry>,
) -> Result<Reaped, PeerError> {
    debug_assert!(permit.is_for(Deletion::UnreferencedBlock));
    let mut reaped = Reaped::default();
    let mut result = Ok(());
    for page in split_into_pages(cx, PageKind::at(cx.view().node, "reap blocks"), &entries) {
        result = reap_page(cx, page, &mut reaped).await;
        if result.is_err() {
            break;
        }
    }
    // Unlink the files of the reaped blocks even after a failure, because a full disk may have
    // caused that failure.
    let unlinked = unlink_files(cx, reaped.deleted.clone()).await;
    result.and(unlinked).map(|()| reaped)
}

/// Reaps blocks in one transaction. If a row is damaged, tries each block alone to find it.
async fn reap_page(cx: &Cx, entries: &[ReapEntry], reaped: &mut Reaped) -> Result<(), PeerError> {
    match commit_reaps(cx, entries).await {
        Ok(deleted) => {
            reaped.deleted.extend(deleted);
            return Ok(());
        }
        Err(PeerError::Store(StoreError::Damaged { .. })) => {}
        Err(error) => return Err(error),
    }
    for entry in entries {
        match commit_reaps(cx, std::slice::from_ref(entry)).await {
            Ok(deleted) => reaped.deleted.extend(deleted),
            Err(error) if is_database_failure(&error) => return Err(error),
            Err(error) => reaped.failed.push((entry.clone(), error)),
        }
    }
    Ok(())
}

/// [Reaps](Op::Reap) the blocks, and removes their entries. Returns the reaped blocks.
async fn commit_reaps(cx: &Cx, entries: &[ReapEntry]) -> Result<Vec<Hash>, PeerError> {
    let mut ops = Vec::new();
    for (row_key, block) in entries {
        ops.push(Op::Reap { block: *block });
        ops.push(remove_op(Table::Queue, row_key.clone()));
    }
    let reaped = match cx.commit(cx.view().node, Batch::new(cx.now().wall, ops)).await? {
        Outcome::Applied(applied) => applied.reaped,
        Outcome::Refused { .. } => unreachable!("the batch has no guard"),
    };
    debug_assert!(
        reaped.iter().all(|block| entries.iter().any(|(_, queued)| queued == block)),
        "only queued blocks are reaped"
    );
    Ok(reaped)
}

/// Repeats the unlinks that have failed, unless a directory is still out of reach.
pub(crate) async fn retry_pending(cx: &Cx) -> Result<JobOutcome, PeerError> {
    if cx
        .view()
        .faulty_dirs
        .values()
        .any(|state| matches!(state, DiskState::Missing | DiskState::Hung))
    {
        return Ok(JobOutcome::Done);
    }
    let pass = RowPass::resume(cx, RETRY_PASS).await?;
    let range = pass.trim_range(key::prefix_range(UNLINK_PREFIX));
    let mut pager = Pager::local(cx, Table::Meta, range);
    while let Some(rows) = pager.next_page().await? {
        let hashes = rows.iter().filter_map(|(row_key, _)| row_key.strip_prefix(UNLINK_PREFIX));
        unlink_files(cx, hashes.filter_map(Hash::from_slice).collect()).await?;
        rest_after_page(&pager, WorkKind::Backlog).await;
        if pass.is_slice_over() {
            break;
        }
    }
    pass.end_slice(pager.next, JobOutcome::Done).await
}

/// Unlinks the files of reaped blocks. A block whose unlink fails keeps its row, so that
/// [`retry_pending`] finds it.
async fn unlink_files(cx: &Cx, blocks: Vec<Hash>) -> Result<(), PeerError> {
    if blocks.is_empty() {
        return Ok(());
    }
    let failed = match cx.run_chore(BlockChore::Unlink(blocks.clone())).await {
        Err(PeerError::Disk(reason)) => {
            note!("cannot delete {} unreferenced blocks yet: {reason}", blocks.len());
            return Ok(());
        }
        report => report?.into_files(),
    };
    let unlinked = blocks.into_iter().filter(|block| !failed.contains(block));
    let ops = unlinked.map(|block| remove_op(Table::Meta, key::pending_unlink(block)));
    commit_local(cx, ops.collect()).await
}
