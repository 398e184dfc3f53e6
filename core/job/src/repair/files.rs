//! Repairs of block files: missing ones, and those in the wrong directory.

use mews_base::{id::Hash, sort};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_store::block::chore::{BlockChore, ListedFile};

use super::{Repair, RepairRun, read_unrepaired};
use crate::{block::presence, pass::FilePass, report::note};

/// The files that a rebalance checks between two rests. The files that move in one step share their
/// flushes, and only a part of them moves to an added disk, so a smaller step would flush too
/// often.
const FILES_PER_STEP: usize = 256;

/// With large blocks, a step has fewer files. A hard disk moves these bytes within the longest
/// rest, so requests still get half of its time.
const BYTES_PER_STEP: usize = 256 << 20;

/// Failed moves that a rebalance logs as errors.
const ERRORS_LOGGED: u64 = 10;

/// With one data directory, no file can move. A pass would only end the report of an earlier
/// failure.
pub(super) async fn needs_rebalance(cx: &Cx) -> Result<bool, PeerError> {
    let dirs = cx.run_chore(BlockChore::IdentifyDirs).await?.into_dirs();
    Ok(dirs.markers.len() > 1
        || !cx.view().faulty_dirs.is_empty()
        || read_unrepaired(cx, Repair::Rebalance).await?.is_some())
}

impl RepairRun<'_> {
    /// Checks that the next referenced blocks have files, and queues missing blocks to be fetched.
    pub(super) async fn queue_missing(&mut self) -> Result<bool, PeerError> {
        let page = presence::check_page(self.cx, &self.row.after).await?;
        self.row.checked += page.checked;
        self.row.repaired += page.missing;
        Ok(self.row.advance_to(page.next))
    }

    /// Moves the next files to the directories where they belong.
    pub(super) async fn rebalance_page(&mut self) -> Result<bool, PeerError> {
        let cx = self.cx;
        let after = Hash::from_slice(&self.row.after);
        let limit =
            (BYTES_PER_STEP / cx.view().config.block_size as usize).clamp(1, FILES_PER_STEP);
        let mut files = read_full_page(cx, after, limit).await?;
        // A short page is the last one. A further step would list its folder again.
        let last = files.get(limit - 1).map(|last| last.block.0.to_vec());
        sort::by_key(&mut files, |file| file.position);
        let blocks = files.iter().map(|file| file.block).collect();
        let report = cx.run_chore(BlockChore::Rebalance(blocks)).await?.into_moves();
        self.row.checked += files.len() as u64;
        self.row.repaired += report.moved;
        for (block, error) in report.failures {
            // A full or dead disk would fill the log with a line for each block.
            if self.row.failed < ERRORS_LOGGED {
                note!("rebalance: cannot move block {block}: {error}");
            }
            self.row.failed += 1;
        }
        Ok(self.row.advance_to(last))
    }
}

/// Continues beyond the end of a list, because a short page costs as many flushes as a full one.
async fn read_full_page(
    cx: &Cx,
    after: Option<Hash>,
    limit: usize,
) -> Result<Vec<ListedFile>, PeerError> {
    let pass = FilePass::Repair(Repair::Rebalance.name());
    let mut files = pass.read_page(cx, after, limit).await?;
    while files.len() < limit
        && let Some(last) = files.last()
    {
        let more = pass.read_page(cx, Some(last.block), limit - files.len()).await?;
        if more.is_empty() {
            break;
        }
        files.extend(more);
    }
    Ok(files)
}
