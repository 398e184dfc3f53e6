//! Repairs of block files: missing ones, and those in the wrong directory.

use mews_base::{id::Hash, sort};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_store::block::chore::{BlockChore, ChoreReport, ListedFile};

use super::{Repair, RepairRun, read_unrepaired};
use crate::{block::presence, pass::FilePass};

/// Files that are moved between two rests. Each is read and written as a whole.
const MOVES_PER_STEP: usize = 64;

/// Failed moves that a rebalance logs as errors.
const ERRORS_LOGGED: u64 = 10;

/// With one data directory, no file can move. A pass would only end the report of an earlier failure.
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
        let pass = FilePass::Repair(Repair::Rebalance.name());
        let mut files = pass.read_page(cx, after, MOVES_PER_STEP).await?;
        let last = files.last().map(|last| last.block.0.to_vec());
        sort::by_key(&mut files, |file| file.position);
        for ListedFile { block: file, .. } in &files {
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
        Ok(self.row.advance_to(last))
    }
}
