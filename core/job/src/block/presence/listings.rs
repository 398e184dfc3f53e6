//! Finds the files of a full check in the listings of folders, which costs a hard disk one read for
//! some thirty blocks instead of a seek for each.
//!
//! A name says nothing about the bytes of its file. Listings therefore serve only for a directory
//! that is no copy, because a copy that ends early leaves truncated files.

use std::collections::BTreeSet;

use mews_base::id::Hash;
use mews_cluster::{node::control, task::Cx};
use mews_domain::pager::PAGE_ROWS;
use mews_store::block::chore::{BlockChore, ChoreReport, FileList};

/// Kept only in memory, so a check that continues after a restart examines each file.
#[derive(Clone, Debug, Default)]
pub(super) struct Listings {
    /// The paths of the data directories in which a listed file name counts as proof that the block
    /// is stored.
    pub(super) dirs: BTreeSet<String>,
    /// The list of the present folder.
    list: Option<FileList>,
}

impl Listings {
    pub(super) fn new(dirs: BTreeSet<String>) -> Self {
        Self { dirs, list: None }
    }

    pub(super) async fn recall(cx: &Cx) -> Self {
        cx.ask(control::Recall::<Self>::default()).await
    }

    pub(super) async fn remember(self, cx: &Cx) {
        cx.ask(control::Remember(self)).await;
    }

    /// Those of the sorted `blocks` that have no file in the listings, or only a quarantined one.
    pub(super) async fn select_unlisted(&mut self, cx: &Cx, blocks: Vec<Hash>) -> Vec<Hash> {
        if self.dirs.is_empty() {
            return blocks;
        }
        let mut unlisted = Vec::new();
        for block in blocks {
            let list = match self.list.take() {
                Some(list) if list.covers(block) => list,
                Some(_) | None => self.list_or_skip_folder(cx, block).await,
            };
            if !list.find_file(block).is_some_and(|file| file.has_regular_file) {
                unlisted.push(block);
            }
            self.list = Some(list);
        }
        unlisted
    }

    async fn list_or_skip_folder(&self, cx: &Cx, from: Hash) -> FileList {
        let chore = BlockChore::ListIn { dirs: self.dirs.clone(), from, enough: PAGE_ROWS };
        cx.run_chore(chore).await.map(ChoreReport::into_list).unwrap_or_else(|error| {
            // The folder's blocks stay unlisted, so the caller searches for each file. That search
            // meets the same error, and counts the block as missing.
            log::debug!("cannot list the folder of block {from}: {error}");
            FileList::skip_folder(from)
        })
    }
}

/// Whether these directories have no empty or unreadable file among the blocks of `sample`. A power
/// failure without syncs leaves empty files, and changes no marker.
pub(super) async fn are_reliable(cx: &Cx, dirs: &BTreeSet<String>, sample: &[Hash]) -> bool {
    for page in sample.chunks(PAGE_ROWS) {
        let chore = BlockChore::FindEmptyFiles { dirs: dirs.clone(), blocks: page.to_vec() };
        match cx.run_chore(chore).await.map(ChoreReport::into_files) {
            Ok(empty) if empty.is_empty() => {}
            Ok(_) => return false,
            Err(error) => {
                log::debug!("cannot examine a sample of the block files: {error}");
                return false;
            }
        }
    }
    true
}
