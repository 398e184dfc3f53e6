//! Stores blocks: a temporary file, its renaming, and the syncs that make both durable.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering::Relaxed,
};

use mews_base::{error::PeerError, id::Hash};

use super::{
    BlockEncoding, Payload,
    deferred::{DeferredBlock, DeferredFile},
    dirs::SpaceBudget,
    disk::{Disk, DiskError, SYNCFS_FILES_MIN},
    encoding::{BLOCK_MAX, verify_block},
    files::{BlockPin, BlockStore, DataFsync, FileState, to_peer_error},
    watch::Access,
};

/// A block's file that is written, but not yet synced and renamed into place.
pub(super) struct StagedFile {
    /// Its index in the group.
    pub(super) index: usize,
    pub(super) hash: Hash,
    /// The temporary file; `None` if `file` has the bytes already.
    pub(super) tmp: Option<String>,
    pub(super) file: String,
}

impl StagedFile {
    pub(super) fn path_before_rename(&self) -> &String {
        self.tmp.as_ref().unwrap_or(&self.file)
    }
}

/// When the bytes of staged files are synced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncOrder {
    /// A power failure leaves no torn file. Required if a file is replaced, which may be the only
    /// sound copy.
    BeforeRename,
    /// A journaling file system then commits bytes and name together, so the sync of the folder
    /// costs no further flush.
    AfterRename,
    /// The caller has synced the bytes, so only the names remain.
    Earlier,
    Never,
}

/// The result of storing one block. The block is durable, unless it is returned for the journal.
pub type StoreResult = Result<Option<DeferredBlock>, PeerError>;

impl BlockStore {
    /// Stores blocks, with shared syncs unless configured otherwise, and returns a result for each,
    /// in order. An existing file is compared, and synced like a new one: it may be from a write
    /// that was never acknowledged.
    ///
    /// Errors: [`PeerError::Full`] if only the reserve is left, [`PeerError::Disk`].
    pub fn store(&self, blocks: &[Payload]) -> Vec<Result<(), PeerError>> {
        self.store_or_defer(blocks, 0).into_iter().map(|result| result.map(drop)).collect()
    }

    /// Like [`BlockStore::store`], but may leave blocks of up to `deferred_max` bytes unsynced. The
    /// caller must pass those to [`Db::commit_with_blocks`](crate::redb::Db::commit_with_blocks),
    /// with the rows that refer to them.
    pub fn store_or_defer(&self, blocks: &[Payload], deferred_max: u32) -> Vec<StoreResult> {
        let _pins: Vec<BlockPin> = blocks.iter().map(|block| self.pin(block.hash())).collect();
        let deferred_max = if self.may_defer.load(Relaxed) { deferred_max } else { 0 };
        let mut results = match self.fsync {
            DataFsync::Batch => self.store_group(blocks, deferred_max),
            DataFsync::Off => self.store_group(blocks, 0),
            DataFsync::Each => blocks.chunks(1).flat_map(|one| self.store_group(one, 0)).collect(),
        };
        // A dead disk may fail only at the sync. It comes last now, so another one takes the block.
        for (block, result) in blocks.chunks(1).zip(&mut results) {
            if self.dir_count() > 1 && matches!(result, Err(PeerError::Disk(_))) {
                *result = self.store_group(block, 0).remove(0);
            }
        }
        results
    }

    fn store_group(&self, blocks: &[Payload], deferred_max: u32) -> Vec<StoreResult> {
        let mut results = vec![Ok(None); blocks.len()];
        let mut first_indexes = BTreeMap::new();
        let mut budget = self.dirs.space_budget();
        let mut by_dir: BTreeMap<usize, Vec<StagedFile>> = BTreeMap::new();
        // In a small group, each file waits for the device anyway. A slow device gets large groups,
        // and writes their files in parallel.
        let is_direct = self.fsync != DataFsync::Off && blocks.len() < SYNCFS_FILES_MIN;
        for (index, block) in blocks.iter().enumerate() {
            if first_indexes.contains_key(&block.hash()) {
                continue;
            }
            first_indexes.insert(block.hash(), index);
            match self.stage_block(index, block, &mut budget, is_direct) {
                Ok((dir, staged)) => by_dir.entry(dir).or_default().push(staged),
                Err(error) => results[index] = Err(error),
            }
        }
        // One directory after the other, so that a failing disk fails only its own blocks.
        for (dir, staged_files) in by_dir {
            let block_dir = &self.dirs.dirs[dir];
            let _renaming = block_dir.renaming.lock();
            let (deferred, others): (Vec<_>, Vec<_>) =
                staged_files.into_iter().partition(|staged| {
                    (1..=deferred_max).contains(&blocks[staged.index].len())
                        && block_dir.can_defer()
                        && !self.replaces_file(staged)
                });
            let order = if self.fsync == DataFsync::Off {
                SyncOrder::Never
            } else if is_direct && !others.iter().any(|staged| self.replaces_file(staged)) {
                SyncOrder::AfterRename
            } else {
                // A large group shares its two syncs among many blocks.
                SyncOrder::BeforeRename
            };
            for (index, result) in self.commit_files(dir, others, order) {
                results[index] = result.map(|()| None);
            }
            for staged in deferred {
                let renamed = self.rename_into_place(&staged);
                let file = DeferredFile { dir, hash: staged.hash, path: staged.file };
                let block = blocks[staged.index].clone();
                results[staged.index] = renamed.map(|()| Some(DeferredBlock { block, file }));
            }
        }
        for (index, block) in blocks.iter().enumerate() {
            let first = first_indexes[&block.hash()];
            if first != index {
                results[index] = results[first].clone();
            }
        }
        results
    }

    /// Finds the block, or creates a temporary file for it.
    fn stage_block(
        &self,
        index: usize,
        block: &Payload,
        budget: &mut SpaceBudget,
        is_direct: bool,
    ) -> Result<(usize, StagedFile), PeerError> {
        let hash = block.hash();
        let found = self.find_intact_file(block);
        self.record_write(hash, found.is_some());
        if let Some((dir, file)) = found {
            return Ok((dir, StagedFile { index, hash, tmp: None, file }));
        }
        let (form, bytes) = block.stored_bytes();
        let mut failure = None;
        let mut refused = Vec::new();
        while let Some(dir) = budget.allocate(hash, bytes.len() as u64, &refused) {
            match self.write_tmp_file(index, dir, hash, form, bytes, is_direct) {
                Ok(staged) => return Ok((dir, staged)),
                // The disk is dead, read-only or full: the next directory takes the block.
                Err(error) => {
                    refused.push(dir);
                    failure = failure.filter(|earlier| *earlier != PeerError::Full).or(Some(error));
                }
            }
        }
        Err(failure.unwrap_or_else(|| budget.failure.clone()))
    }

    pub(super) fn write_tmp_file(
        &self,
        index: usize,
        dir: usize,
        hash: Hash,
        form: BlockEncoding,
        bytes: &[u8],
        is_direct: bool,
    ) -> Result<StagedFile, PeerError> {
        let block_dir = &self.dirs.dirs[dir];
        let tmp =
            format!("{}/{hash}.{}", block_dir.tmp_path(), self.next_tmp_id.fetch_add(1, Relaxed));
        let create = if is_direct { Disk::create_direct } else { Disk::create };
        if let Err(error) = create(&self.dirs.disk, &tmp, bytes) {
            if !matches!(error, DiskError::Skipped(_)) {
                self.remove_tmp_file(&tmp);
            }
            return Err(to_peer_error(&tmp, error));
        }
        self.metrics().blocks.bytes_written.add(bytes.len() as u64);
        Ok(StagedFile { index, hash, tmp: Some(tmp), file: block_dir.file_path(hash, form) })
    }

    /// The path of a sound file of this block, if any. Compares its bytes, so that a new upload
    /// replaces a file that has been damaged since. After a failed sync, the bytes of a directory's
    /// files may be only in the cache.
    fn find_intact_file(&self, block: &Payload) -> Option<(usize, String)> {
        let (form, bytes) = block.stored_bytes();
        let places = self.dirs.candidate_paths(block.hash()).into_iter();
        let mut places = places.filter(|(dir, _, file)| {
            !self.dirs.dirs[*dir].has_failed_sync()
                && self.dirs.disk.enter(file, Access::Write).is_ok()
        });
        let (dir, _, file) = places.find(|(_, found, file)| {
            if *found == form {
                self.dirs.disk.read(file).is_ok_and(|stored| stored == **bytes)
            } else {
                let verify = |form, stored| verify_block(block.hash(), form, stored, BLOCK_MAX);
                let state = self.read_and_verify(*found, file, &verify);
                matches!(state, Ok(FileState::Intact(_)))
            }
        })?;
        Some((dir, file))
    }

    /// Whether the renaming of this file may replace another one.
    fn replaces_file(&self, staged: &StagedFile) -> bool {
        staged.tmp.is_some() && self.dirs.disk.stat(&staged.file) != Ok(None)
    }

    /// Makes the staged files of one directory visible and, unless the order is
    /// [`SyncOrder::Never`], durable.
    pub(super) fn commit_files(
        &self,
        dir: usize,
        mut staged_files: Vec<StagedFile>,
        order: SyncOrder,
    ) -> Vec<(usize, Result<(), PeerError>)> {
        let mut results = Vec::with_capacity(staged_files.len());
        let mut synced = Ok(());
        if order == SyncOrder::BeforeRename {
            synced = self.sync_bytes(dir, &staged_files, StagedFile::path_before_rename);
        }
        if synced.is_ok() {
            staged_files.retain(|staged| {
                let renamed = self.rename_into_place(staged);
                renamed.map_err(|error| results.push((staged.index, Err(error)))).is_ok()
            });
        }
        if order == SyncOrder::AfterRename {
            synced = self.sync_bytes(dir, &staged_files, |staged| &staged.file);
        }
        if order != SyncOrder::Never {
            synced = synced.and_then(|()| self.sync_folders(dir, &staged_files));
        }
        results.extend(staged_files.iter().map(|staged| (staged.index, synced.clone())));
        results
    }

    /// Syncs the bytes of files. If that fails, it is unknown which are durable, and a second sync
    /// could falsely succeed. So the new ones are removed.
    pub(super) fn sync_bytes(
        &self,
        dir: usize,
        staged_files: &[StagedFile],
        current_path: impl Fn(&StagedFile) -> &String,
    ) -> Result<(), PeerError> {
        if staged_files.is_empty() {
            return Ok(());
        }
        let paths: Vec<String> = staged_files.iter().map(&current_path).cloned().collect();
        self.dirs.disk.sync(&paths).map_err(|error| {
            for staged in staged_files.iter().filter(|staged| staged.tmp.is_some()) {
                self.remove_tmp_file(current_path(staged));
            }
            self.dirs.dirs[dir].record_failed_sync(error)
        })
    }

    fn rename_into_place(&self, staged: &StagedFile) -> Result<(), PeerError> {
        let Some(tmp) = &staged.tmp else { return Ok(()) };
        // Without the temporary file, the disk may be unmounted: create no folder in its mount
        // point.
        let renamed = self.dirs.disk.finish(tmp, |disk| {
            match (disk.rename(tmp, &staged.file), staged.file.rsplit_once('/')) {
                (Err(DiskError::NotFound), Some((folder, _))) if disk.stat(tmp) != Ok(None) => {
                    disk.create_dir(folder).and_then(|()| disk.rename(tmp, &staged.file))
                }
                (done, _) => done,
            }
        });
        renamed.map_err(|error| {
            self.remove_tmp_file(tmp);
            to_peer_error(&staged.file, error)
        })
    }

    /// Makes the names of these files durable. Also syncs the folders above, unless this process
    /// has done so: another writer, or an earlier process, may have created a folder without
    /// syncing it.
    fn sync_folders(&self, dir: usize, staged_files: &[StagedFile]) -> Result<(), PeerError> {
        if staged_files.is_empty() {
            return Ok(());
        }
        let block_dir = &self.dirs.dirs[dir];
        let failed = |error| block_dir.record_failed_sync(error);
        let files: Vec<String> = staged_files.iter().map(|staged| staged.file.clone()).collect();
        self.dirs.disk.sync_renamed(&files).map_err(failed)?;
        let folders = staged_files.iter();
        let folders =
            folders.flat_map(|staged| block_dir.list_unsynced_folders(staged.hash, &staged.file));
        let folders = Vec::from_iter(folders.collect::<BTreeSet<String>>());
        self.dirs.disk.sync_dirs(&folders).map_err(failed)?;
        for staged in staged_files {
            block_dir.set_folder_durable(staged.hash, &staged.file);
        }
        Ok(())
    }

    /// Makes an existing file durable, whatever is configured. After a failed sync, only writing it
    /// again does that.
    pub(super) fn make_durable(
        &self,
        dir: usize,
        hash: Hash,
        form: BlockEncoding,
        file: &str,
    ) -> Result<(), PeerError> {
        let block_dir = &self.dirs.dirs[dir];
        self.dirs.disk.enter(file, Access::Write).map_err(|error| to_peer_error(file, error))?;
        if block_dir.has_failed_sync() && !block_dir.read_only {
            let bytes = self.dirs.disk.read(file).map_err(|error| to_peer_error(file, error))?;
            let staged = self.write_tmp_file(0, dir, hash, form, &bytes, false)?;
            return self.commit_file(dir, StagedFile { file: file.to_owned(), ..staged });
        }
        self.commit_file(dir, StagedFile { index: 0, hash, tmp: None, file: file.to_owned() })
    }

    fn commit_file(&self, dir: usize, staged: StagedFile) -> Result<(), PeerError> {
        let _renaming = self.dirs.dirs[dir].renaming.lock();
        let mut results = self.commit_files(dir, vec![staged], SyncOrder::BeforeRename);
        results.pop().map_or(Ok(()), |(_, result)| result)
    }

    /// Removes the file of a write that has failed. If it stays, the next start wipes it, or it is
    /// an orphan.
    pub(super) fn remove_tmp_file(&self, tmp: &str) {
        match self.dirs.disk.finish(tmp, |disk| disk.unlink(tmp)) {
            Ok(()) | Err(DiskError::NotFound) => {}
            Err(error) => log::warn!("cannot delete the unfinished file {tmp}: {error}"),
        }
    }
}
