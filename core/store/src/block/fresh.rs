//! Remembers which blocks had no file before their last write, so that a refused write can free its
//! file.
//!
//! An older file without a count may be the last copy of a block that a lost database refers to,
//! and must stay.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
};

use mews_base::{error::PeerError, id::Hash};

use super::{
    dirs::{CORRUPTED_SUFFIX, ORPHAN_SUFFIX},
    disk::Disk,
    files::BlockStore,
};

/// More than the writes that wait for their commits at one time. The file of a forgotten block is
/// left to the job `orphans`.
const FRESH_BLOCKS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct FreshBlocks(Mutex<VecDeque<Hash>>);

impl FreshBlocks {
    fn add(&self, block: Hash) {
        let mut blocks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if blocks.len() == FRESH_BLOCKS_MAX {
            blocks.pop_front();
        }
        blocks.push_back(block);
    }

    /// Returns whether the block was listed.
    fn remove(&self, block: Hash) -> bool {
        let mut blocks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = blocks.len();
        blocks.retain(|fresh| *fresh != block);
        blocks.len() < count
    }
}

impl BlockStore {
    /// Call this before the block gets its file. `is_found` says whether a sound file is known to
    /// exist.
    pub(super) fn record_write(&self, block: Hash, is_found: bool) {
        let is_absent = |(_, _, file): (_, _, String)| self.dirs.disk.stat(&file) == Ok(None);
        if !is_found && self.dirs.candidate_paths(block).into_iter().all(is_absent) {
            self.fresh_blocks.add(block);
        } else {
            self.fresh_blocks.remove(block);
        }
    }

    /// Whether the last write of this block has made its first file, with none in quarantine
    /// either. True only once per write.
    pub(super) fn take_fresh_block(&self, block: Hash) -> Result<bool, PeerError> {
        if !self.fresh_blocks.remove(block) {
            return Ok(false);
        }
        for (_, _, file) in self.dirs.candidate_paths(block) {
            let damaged = format!("{file}{CORRUPTED_SUFFIX}");
            let orphaned = [&file, &damaged].map(|file| format!("{file}{ORPHAN_SUFFIX}"));
            for file in orphaned.into_iter().chain([damaged]) {
                if self.modified_time(&file)?.is_some() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
