//! Pages of block files. A folder has no order, so even one page needs all its names. Each pass
//! therefore keeps the list of its present folder.
//!
//! A list may be outdated, so it only proposes blocks. Each chore looks at the files again, and the
//! next pass finds newer ones.

use mews_base::{id::Hash, sort};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::pager::PAGE_ROWS;
use mews_store::block::chore::{BlockChore, FileList, ListedFile};

use super::PassMemory;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FilePass {
    Scrub,
    Orphans,
    /// A repair, by its name.
    Repair(&'static str),
}

impl FilePass {
    /// The next files in order of hash. Only an empty page is the last. Without `after`, a new pass
    /// begins.
    pub(crate) async fn read_page(
        self,
        cx: &Cx,
        after: Option<Hash>,
        limit: usize,
    ) -> Result<Vec<ListedFile>, PeerError> {
        let mut list = match (after, self.recall_list(cx).await) {
            (Some(after), Some(list)) if list.covers(after) => list,
            _ => self.list_files(cx, after.unwrap_or(Hash([0; 32]))).await?,
        };
        loop {
            let rest = &list.files[list.files.partition_point(|file| Some(file.block) <= after)..];
            match list.next {
                Some(next) if rest.is_empty() => list = self.list_files(cx, next).await?,
                Some(_) | None => return Ok(rest[..limit.min(rest.len())].to_vec()),
            }
        }
    }

    /// Brings blocks from the order of their hashes into that of their files on the disk. Unlisted
    /// blocks come first.
    pub(crate) async fn sort_by_position(self, cx: &Cx, blocks: &[Hash]) -> Vec<ListedFile> {
        if blocks.is_empty() {
            return Vec::new();
        }
        let mut kept = self.recall_list(cx).await;
        let mut placed = Vec::new();
        for block in blocks {
            let list = match kept.filter(|list| list.covers(*block)) {
                Some(list) => list,
                None => self.list_or_skip_folder(cx, *block).await,
            };
            placed.push(list.find_file(*block).unwrap_or(ListedFile::unlisted(*block)));
            kept = Some(list);
        }
        sort::by_key(&mut placed, |file| file.position);
        placed
    }

    pub(crate) async fn forget_list(self, cx: &Cx) {
        PassMemory::edit(cx, |memory| memory.lists.remove(&self)).await;
    }

    async fn list_or_skip_folder(self, cx: &Cx, from: Hash) -> FileList {
        match self.list_files(cx, from).await {
            Ok(list) => list,
            Err(error) => {
                // The work on the blocks meets the same error, and reports it.
                log::debug!("cannot list the folder of block {from}: {error}");
                self.keep_list(cx, FileList::skip_folder(from)).await
            }
        }
    }

    async fn list_files(self, cx: &Cx, from: Hash) -> Result<FileList, PeerError> {
        let report = cx.run_chore(BlockChore::List { from, enough: PAGE_ROWS }).await?;
        Ok(self.keep_list(cx, report.into_list()).await)
    }

    async fn keep_list(self, cx: &Cx, list: FileList) -> FileList {
        PassMemory::edit(cx, |memory| memory.lists.insert(self, list.clone())).await;
        list
    }

    async fn recall_list(self, cx: &Cx) -> Option<FileList> {
        PassMemory::recall(cx).await.lists.remove(&self)
    }
}
