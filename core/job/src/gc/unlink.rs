//! Reaps blocks, and unlinks their files. A row leads to each file until it is gone. So neither a crash nor a disk that
//! is away or fails keeps deleted data for good.

use mews_base::id::Hash;
use mews_cluster::{effect::PeerError, node::pace::WorkKind, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Batch, Op, Outcome, Table,
    block::{chore::BlockChore, status::DiskState},
    table::key::{self, UNLINK_PREFIX},
};

use crate::{commit_local, remove_op, rest_after_page};

/// Commits changes that [reap](Op::Reap) blocks, and then unlinks these.
pub(super) async fn commit_reaps(cx: &Cx, ops: Vec<Op>) -> Result<(), PeerError> {
    if ops.is_empty() {
        return Ok(());
    }
    match cx.commit(cx.view().node, Batch::new(cx.now().wall, ops)).await? {
        Outcome::Applied(applied) => unlink_files(cx, applied.reaped).await,
        Outcome::Refused { .. } => unreachable!("the batch has no guard"),
    }
}

/// Repeats the unlinks that have failed, unless a directory is still out of reach.
pub(super) async fn retry_pending(cx: &Cx) -> Result<(), PeerError> {
    if cx
        .view()
        .faulty_dirs
        .values()
        .any(|state| matches!(state, DiskState::Missing | DiskState::Hung))
    {
        return Ok(());
    }
    let mut pager = Pager::local(cx, Table::Meta, key::prefix_range(UNLINK_PREFIX));
    while let Some(rows) = pager.next_page().await? {
        let hashes = rows.iter().filter_map(|(row_key, _)| row_key.strip_prefix(UNLINK_PREFIX));
        unlink_files(cx, hashes.filter_map(Hash::from_slice).collect()).await?;
        rest_after_page(&pager, WorkKind::Backlog).await;
    }
    Ok(())
}

/// The rows of the blocks that may still have a file stay.
async fn unlink_files(cx: &Cx, blocks: Vec<Hash>) -> Result<(), PeerError> {
    if blocks.is_empty() {
        return Ok(());
    }
    let failed = match cx.run_chore(BlockChore::Unlink(blocks.clone())).await {
        Err(PeerError::Disk(reason)) => {
            log::warn!("cannot delete {} unreferenced blocks yet: {reason}", blocks.len());
            return Ok(());
        }
        report => report?.into_files(),
    };
    let unlinked = blocks.into_iter().filter(|block| !failed.contains(block));
    let ops = unlinked.map(|block| remove_op(Table::Meta, key::pending_unlink(block)));
    commit_local(cx, ops.collect()).await
}
