//! Deferred syncs: the journal has the bytes of a small block, so its file needs no sync until the
//! next checkpoint.
//!
//! The file is written and renamed before its rows are committed, as any other. So reads find it,
//! and a full or dead disk fails the request. After each crash, it is written again from the
//! journal. A checkpoint that cannot sync it in time stashes it in the database.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering::Relaxed,
};

use mews_base::{error::PeerError, id::Hash};

use super::{
    Payload,
    disk::{Disk, DiskError},
    files::{BlockStore, to_peer_error},
    write::{StagedFile, SyncOrder},
};

/// The largest block whose sync is deferred. A hard disk writes it to the journal in a tenth of the
/// time of a flush, and the journal has room for sixty.
pub const DEFERRED_BLOCK_MAX: u32 = 64 << 10;

/// A block whose file is in place, but not durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeferredBlock {
    pub(crate) block: Payload,
    pub(crate) file: DeferredFile,
}

impl DeferredBlock {
    /// The bytes that it adds to the journal.
    pub fn stored_len(&self) -> usize {
        self.block.stored_bytes().1.len()
    }
}

/// The file of a [`DeferredBlock`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeferredFile {
    pub(super) dir: usize,
    pub(crate) hash: Hash,
    pub(super) path: String,
}

impl BlockStore {
    pub(crate) fn allow_deferring(&self, is_allowed: bool) {
        self.may_defer.store(is_allowed, Relaxed);
    }

    /// Makes these files and their folders durable, with one sync for each data directory. Returns
    /// the blocks for which that is not certain: a sync of their directory has failed, now or
    /// earlier, or their file is gone.
    pub(crate) fn sync_deferred(&self, files: &[DeferredFile]) -> BTreeSet<Hash> {
        let disk = &self.dirs.disk;
        let dirs = &self.dirs.dirs;
        let mut synced: BTreeSet<usize> = files.iter().map(|file| file.dir).collect();
        synced.retain(|dir| {
            let dir = &dirs[*dir];
            let Ok(_syncing) = dir.syncing.try_lock() else { return false };
            let sync = || disk.sync_file_system(&dir.path);
            !dir.has_failed_sync() && sync().map_err(|error| dir.record_failed_sync(error)).is_ok()
        });
        let is_durable = |file: &DeferredFile| {
            synced.contains(&file.dir) && matches!(disk.stat(&file.path), Ok(Some(_)))
        };
        files.iter().filter(|file| !is_durable(file)).map(|file| file.hash).collect()
    }

    /// Writes blocks of the journal durably, also if their files exist: a cache may show bytes that
    /// the disk lacks. They were acknowledged, so they may use the reserve, and each writable
    /// directory is tried.
    ///
    /// # Errors
    /// The last error of a block that no directory has taken.
    pub fn rewrite_blocks(&self, blocks: &[Payload]) -> Result<(), PeerError> {
        let _pins: Vec<_> = blocks.iter().map(|block| self.pin(block.hash())).collect();
        let read_only = PeerError::Disk("all data directories are read-only".to_owned());
        let mut failures: BTreeMap<usize, PeerError> =
            (0..blocks.len()).map(|index| (index, read_only.clone())).collect();
        // Writable directories come first in each block's order.
        for rank in 0..self.dirs.dirs.iter().filter(|dir| !dir.read_only).count() {
            let mut by_dir: BTreeMap<usize, Vec<StagedFile>> = BTreeMap::new();
            for index in std::mem::take(&mut failures).into_keys() {
                let dir = self.dirs.rank_dirs(blocks[index].hash())[rank];
                match self.stage_again(index, dir, &blocks[index]) {
                    Ok(staged) => by_dir.entry(dir).or_default().push(staged),
                    Err(error) => drop(failures.insert(index, error)),
                }
            }
            for (dir, staged_files) in by_dir {
                let _renaming = self.dirs.dirs[dir].renaming.lock();
                let results = self.commit_files(dir, staged_files, SyncOrder::BeforeRename);
                let results = results.into_iter();
                failures.extend(results.filter_map(|(index, result)| Some((index, result.err()?))));
            }
        }
        failures.into_values().next().map_or(Ok(()), Err)
    }

    /// Writes a temporary file. On a full disk, overwrites the block's file instead, which usually
    /// needs no space.
    fn stage_again(
        &self,
        index: usize,
        dir: usize,
        block: &Payload,
    ) -> Result<StagedFile, PeerError> {
        let hash = block.hash();
        let (form, bytes) = block.stored_bytes();
        match self.write_tmp_file(index, dir, hash, form, bytes, false) {
            Err(PeerError::Full) => {
                let file = self.dirs.dirs[dir].file_path(hash, form);
                match self.dirs.disk.overwrite(&file, bytes) {
                    Ok(()) => Ok(StagedFile { index, hash, tmp: None, file }),
                    Err(DiskError::NotFound) => Err(PeerError::Full),
                    Err(error) => Err(to_peer_error(&file, error)),
                }
            }
            staged => staged,
        }
    }
}
