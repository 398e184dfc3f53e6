//! Repairs of block files: missing ones, and those in the wrong directory.

use mews_base::id::Hash;
use mews_cluster::{effect::PeerError, quorum, task::Cx, view::View};
use mews_domain::pager::Pager;
use mews_store::{
    Op, Rows, Table,
    block::chore::{BlockChore, ChoreReport},
    table::{self, block::BlockCountRow, key, queue::QueueItem},
};

use super::{Repair, RepairRun, launch};
use crate::{
    block::inspect, commit_local, get_value, is_referenced, parse_block, remove_op, scan_from,
    set_meta_op,
};

/// Blocks per [`check_sample`]. If one of 12 data directories is lost, a sample misses it once in 16 times.
const SAMPLE_SIZE: usize = 32;

/// The same after a change of the disks, when no other sample may follow. It misses that directory once in 10^9 times.
const FIRST_SAMPLE_SIZE: usize = 256;

/// The key in [`Table::Meta`] of the boot and the [`View::dir_changes`] of the last sample.
const SAMPLED_KEY: &[u8] = b"sampled";

/// The key of a row in [`Table::Meta`] that requests a sample.
const SAMPLE_DUE_KEY: &[u8] = b"sample-due";

/// Files that are moved between two rests. Each is read and written as a whole, and each step lists a whole folder.
const MOVES_PER_STEP: usize = 64;

/// Failed moves that a rebalance logs as errors.
const ERRORS_LOGGED: u64 = 10;

impl RepairRun<'_> {
    /// Checks that the next referenced blocks have files, and queues missing blocks to be fetched.
    pub(super) async fn queue_missing(&mut self) -> Result<bool, PeerError> {
        let Self { cx, view, .. } = *self;
        let page = scan_from(cx, view, Table::BlockCount, &self.row.after).await?;
        let blocks = list_referenced(page.rows)?;
        self.row.checked += blocks.len() as u64;
        let due = cx.now().wall;
        let missing = list_missing(cx, view, blocks).await?.into_iter();
        let ops = missing.map(|block| Op::Enqueue { due, job: QueueItem::Fetch { block } });
        let ops: Vec<Op> = ops.collect();
        self.row.repaired += ops.len() as u64;
        commit_local(cx, view, ops).await?;
        Ok(self.row.advance_to(page.next))
    }

    /// Moves the next files to the directories where they belong.
    pub(super) async fn rebalance_page(&mut self) -> Result<bool, PeerError> {
        let cx = self.cx;
        let after = Hash::from_slice(&self.row.after);
        let files =
            cx.run_chore(BlockChore::List { after, limit: MOVES_PER_STEP }).await?.into_files();
        for file in &cx.run_chore(BlockChore::Sort(files.clone())).await?.into_files() {
            self.row.checked += 1;
            match cx.run_chore(BlockChore::Rebalance(*file)).await {
                Ok(ChoreReport::Moved(moved)) => self.row.repaired += u64::from(moved),
                Ok(other) => panic!("the block store answered Rebalance with {other:?}"),
                // The file stays in place, where reads still find it.
                Err(error) => {
                    // A full or dead disk would fill the log with a line for each block.
                    let is_logged = self.row.failed < ERRORS_LOGGED;
                    let level = if is_logged { log::Level::Error } else { log::Level::Debug };
                    log::log!(level, "rebalance: cannot move block {file}: {error}");
                    self.row.failed += 1;
                }
            }
        }
        Ok(self.row.advance_to(files.last().map(|last| last.0.to_vec())))
    }
}

/// Requests a sample, because a file may be missing. The disks are awake then anyway.
pub(crate) fn request_sample_op() -> Op {
    set_meta_op(SAMPLE_DUE_KEY, &true)
}

/// Looks for a lost disk: after a start, after a data directory has failed or returned, and on request. Otherwise it
/// touches no data disk.
pub(crate) async fn check_sample(cx: Cx, view: &View) -> Result<(), PeerError> {
    let disks = (view.boot, view.dir_changes);
    let size =
        if get_value(cx, view, Table::Meta, SAMPLED_KEY).await? != Some(table::encode(&disks)) {
            // A disk with the only copies may be back.
            inspect::retry_all(cx, view).await?;
            FIRST_SAMPLE_SIZE
        } else if get_value(cx, view, Table::Meta, SAMPLE_DUE_KEY).await?.is_some() {
            SAMPLE_SIZE
        } else {
            return Ok(());
        };
    let next = match find_unknown_loss(cx, view, size).await? {
        // A repair that was running already may have passed the block.
        true => request_sample_op(),
        false => remove_op(Table::Meta, SAMPLE_DUE_KEY.to_vec()),
    };
    commit_local(cx, view, vec![set_meta_op(SAMPLED_KEY, &disks), next]).await
}

/// Checks that a few random blocks have files. If one is missing and not queued to be fetched, launches
/// [`Repair::Blocks`]. A reference without a file is never normal and rarely alone: a data directory is new, emptied,
/// or on a dead disk.
async fn find_unknown_loss(cx: Cx, view: &View, size: usize) -> Result<bool, PeerError> {
    let from = cx.random::<32>().to_vec();
    let scan =
        |range, limit| Pager::local(cx, view, Table::BlockCount, range).limit(limit).first_page();
    let mut rows = scan((from.clone(), None), size).await?.rows;
    if rows.len() < size {
        // Continue from the first hash, so that a small store is checked completely.
        let first = scan((Vec::new(), Some(from)), size - rows.len()).await?;
        rows.extend(first.rows);
    }
    for block in list_missing(cx, view, list_referenced(rows)?).await? {
        let tables = [Table::Fetch, Table::BlockError];
        let keys = tables.map(|table| (table, key::block_count(block))).to_vec();
        let queued = quorum::get_local(cx, view, keys).await?.iter().any(Option::is_some);
        // The block may have been dropped and deleted since the rows were read.
        if !queued && is_referenced(cx, view, block).await? {
            if launch(cx, view, Repair::Blocks).await? {
                log::error!(
                    "block {block} is in use but has no file. Check for a new data directory or a failed disk. Checking all blocks now and fetching missing ones from other nodes"
                );
            }
            return Ok(true);
        }
    }
    Ok(false)
}

/// The blocks with references among these rows of [`Table::BlockCount`].
fn list_referenced(rows: Rows) -> Result<Vec<Hash>, PeerError> {
    let mut blocks = Vec::new();
    for (row_key, value) in rows {
        if table::decode::<BlockCountRow>(Table::BlockCount, &value)?.refs > 0 {
            blocks.push(parse_block(Table::BlockCount, &row_key)?);
        }
    }
    Ok(blocks)
}

/// The blocks without a file on a working disk of this node.
async fn list_missing(cx: Cx, view: &View, blocks: Vec<Hash>) -> Result<Vec<Hash>, PeerError> {
    if blocks.is_empty() {
        return Ok(blocks);
    }
    let held = inspect::ask_for_files(cx, view.node, &blocks).await?;
    Ok(blocks.into_iter().zip(held).filter(|it| it.1 != Some(true)).map(|it| it.0).collect())
}
