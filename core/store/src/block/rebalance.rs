//! Moves blocks between data directories, in groups that share their syncs.
//!
//! Each block is copied to a temporary file, so only one is in memory. The group then syncs these
//! files, renames them and syncs their folders, whatever `data_fsync` says. Only then are the old
//! files unlinked. A block is pinned from its read until that unlink.

use std::{
    collections::BTreeMap,
    sync::{PoisonError, TryLockError},
};

use bytes::Bytes;
use mews_base::{error::PeerError, id::Hash, sort};

use super::{
    BlockEncoding,
    chore::MoveReport,
    disk::{Disk, DiskError, SYNCFS_FILES_MIN},
    encoding::{self, BLOCK_MAX},
    files::{BlockPin, BlockStore, to_peer_error},
    write::{StagedFile, SyncOrder},
};

/// The copies in a directory are synced after this many bytes, which a slow hard disk writes within
/// a second. If a sync took two seconds, the node would skip the disk as slow.
const UNSYNCED_BYTES_MAX: u64 = if cfg!(test) { 6000 } else { 32 << 20 };

/// The most copies that are committed together in a directory where each file needs a sync of its
/// own.
const SINGLY_SYNCED_FILES_MAX: usize = SYNCFS_FILES_MIN - 1;

struct BlockCopy {
    dir: usize,
    form: BlockEncoding,
    file: String,
    stored: Bytes,
}

/// A block whose old files are to be unlinked.
struct Move {
    hash: Hash,
    /// The directories and paths of the old files.
    sources: Vec<(usize, String)>,
    len: u64,
    _pin: BlockPin,
}

/// The moves to one directory whose copies are not yet durable.
struct PendingMoves {
    /// Whether one flush of the file system may serve all copies.
    shares_flushes: bool,
    moves: Vec<Move>,
    /// The index of each is that of its move.
    copies: Vec<StagedFile>,
    unsynced_bytes: u64,
}

struct MoveGroup<'a> {
    store: &'a BlockStore,
    /// By the index of their target.
    pending: BTreeMap<usize, PendingMoves>,
    report: MoveReport,
    /// An error that a slow disk may have caused. The shell repeats the chore after it.
    slow_error: Option<PeerError>,
}

impl MoveGroup<'_> {
    /// Copies a block to the first directory of its order that has room, unless it is there.
    fn begin_move(&mut self, hash: Hash) -> Result<(), PeerError> {
        let store = self.store;
        store.wait_for_unlink(hash)?;
        let pin = store.pin(hash);
        let preferred = store.dirs.rank_dirs(hash)[0];
        let mut budget = store.dirs.space_budget().with_leaving_bytes(self.sum_leaving_bytes());
        let may_stay = !budget.is_spared(preferred, 0);
        if may_stay && store.is_only_in_dir(hash, preferred)? {
            return Ok(());
        }
        let copies = store.read_intact_copies(hash)?;
        let Some(first) = copies.first() else { return Ok(()) };
        let len = first.stored.len() as u64;
        let move_to = |target: usize| {
            let sources = copies.iter().filter(|copy| copy.dir != target);
            let sources = sources.map(|copy| (copy.dir, copy.file.clone())).collect();
            Move { hash, sources, len, _pin: pin }
        };
        if may_stay && first.dir == preferred {
            // The file may be new, or from a time without syncs.
            store.make_durable(first.dir, hash, first.form, &first.file)?;
            return self.unlink_sources(&move_to(first.dir));
        }
        match budget.allocate(hash, len, &[]) {
            Some(dir) if dir != first.dir => self.stage_copy(dir, move_to(dir), first),
            // The operator is about to remove this disk.
            None if store.dirs.dirs[first.dir].read_only => Err(PeerError::Full),
            Some(_) | None => Ok(()),
        }
    }

    /// For each directory, the bytes that the pending moves will free.
    fn sum_leaving_bytes(&self) -> Vec<u64> {
        let mut bytes = vec![0; self.store.dir_count()];
        for moving in self.pending.values().flat_map(|pending| &pending.moves) {
            for (dir, _) in &moving.sources {
                bytes[*dir] += moving.len;
            }
        }
        bytes
    }

    fn stage_copy(&mut self, dir: usize, moving: Move, from: &BlockCopy) -> Result<(), PeerError> {
        let store = self.store;
        let mut pending = self.pending.remove(&dir).unwrap_or_else(|| PendingMoves {
            shares_flushes: store.dirs.dirs[dir].can_defer(),
            moves: Vec::new(),
            copies: Vec::new(),
            unsynced_bytes: 0,
        });
        let index = pending.moves.len();
        let written = store.write_tmp_file(index, dir, moving.hash, from.form, &from.stored, false);
        let staged = written.map(|copy| {
            pending.copies.push(copy);
            pending.unsynced_bytes += moving.len;
            pending.moves.push(moving);
        });
        if !pending.shares_flushes && pending.moves.len() >= SINGLY_SYNCED_FILES_MAX {
            self.finish_moves(dir, pending);
        } else if pending.unsynced_bytes < UNSYNCED_BYTES_MAX || self.sync_copies(dir, &mut pending)
        {
            self.pending.insert(dir, pending);
        }
        staged
    }

    /// Syncs the bytes of the copies, without the lock that uploads need. If that fails, the copies
    /// are removed, and their moves count as failed.
    fn sync_copies(&mut self, dir: usize, pending: &mut PendingMoves) -> bool {
        if std::mem::take(&mut pending.unsynced_bytes) == 0 {
            return true;
        }
        // Pass the copies that are already synced too. A few new ones alone would get one flush
        // each, instead of one flush of the file system for all.
        let synced = self.store.sync_bytes(dir, &pending.copies, StagedFile::path_before_rename);
        if let Err(error) = &synced {
            for moving in &pending.moves {
                self.record_failure(moving.hash, error.clone());
            }
        }
        synced.is_ok()
    }

    fn finish_moves(&mut self, dir: usize, mut pending: PendingMoves) {
        if !self.sync_copies(dir, &mut pending) {
            return;
        }
        let block_dir = &self.store.dirs.dirs[dir];
        let renaming = block_dir.renaming.lock();
        let results = self.store.commit_files(dir, pending.copies, SyncOrder::Earlier);
        drop(renaming);
        // A file system reports a lost write to only one of its flushes, which may be an upload's.
        // After any failed sync in this directory, the old files must therefore stay.
        let may_be_lost = pending.shares_flushes && block_dir.has_failed_sync();
        for (index, committed) in results {
            let moving = &pending.moves[index];
            let finished = match committed {
                Ok(()) if may_be_lost => {
                    Err(PeerError::Disk(format!("{}: a sync has failed", block_dir.path)))
                }
                Ok(()) => self.unlink_sources(moving),
                Err(error) => Err(error),
            };
            if let Err(error) = finished {
                self.record_failure(moving.hash, error);
            }
        }
    }

    /// If another task uses the block, the old files stay as spare copies until the next rebalance.
    fn unlink_sources(&mut self, moving: &Move) -> Result<(), PeerError> {
        let BlockStore { pins, dirs, .. } = self.store;
        let mut has_moved = false;
        for (_, file) in &moving.sources {
            match pins.unless_pinned(moving.hash, 1, || dirs.disk.unlink(file)) {
                Some(Ok(())) => has_moved = true,
                Some(Err(DiskError::NotFound)) | None => {}
                Some(Err(error)) => return Err(to_peer_error(file, error)),
            }
        }
        self.report.moved += u64::from(has_moved);
        Ok(())
    }

    fn record_failure(&mut self, hash: Hash, error: PeerError) {
        match self.store.fail_if_slow(error.clone()) {
            Ok(()) => self.report.failures.push((hash, error)),
            Err(error) => self.slow_error = Some(error),
        }
    }
}

impl BlockStore {
    /// See [`BlockChore::Rebalance`](super::chore::BlockChore::Rebalance).
    pub(super) fn rebalance(&self, blocks: &[Hash]) -> Result<MoveReport, PeerError> {
        // The shell repeats a chore beside its first attempt once a directory stalls. Two groups
        // with the same blocks would copy them twice, and their pins would keep the old files.
        let _rebalancing = match self.rebalancing.try_lock() {
            Ok(guard) => guard,
            Err(TryLockError::WouldBlock) if self.has_stalled_dir() => {
                let reason = "earlier moves wait for a disk that does not answer";
                return Err(PeerError::Disk(reason.to_owned()));
            }
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => {
                self.rebalancing.lock().unwrap_or_else(PoisonError::into_inner)
            }
        };
        let mut group = MoveGroup {
            store: self,
            pending: BTreeMap::new(),
            report: MoveReport::default(),
            slow_error: None,
        };
        for block in blocks {
            if let Err(error) = group.begin_move(*block) {
                group.record_failure(*block, error);
            }
            if group.slow_error.is_some() {
                break;
            }
        }
        while let Some((dir, pending)) = group.pending.pop_first() {
            group.finish_moves(dir, pending);
        }
        group.slow_error.map_or(Ok(group.report), Err)
    }

    /// Reads no file.
    fn is_only_in_dir(&self, hash: Hash, preferred: usize) -> Result<bool, PeerError> {
        let mut in_preferred = false;
        let mut elsewhere = false;
        for (dir, _, file) in self.dirs.candidate_paths(hash) {
            let stat = self.modified_time(&file)?;
            in_preferred |= stat.is_some() && dir == preferred;
            elsewhere |= stat.is_some() && dir != preferred;
        }
        Ok(in_preferred && !elsewhere)
    }

    /// The sound files of a block, in its order of directories. Rarely more than one.
    fn read_intact_copies(&self, hash: Hash) -> Result<Vec<BlockCopy>, PeerError> {
        let mut copies = Vec::new();
        for (dir, form, file) in self.dirs.candidate_paths(hash) {
            let stored = match self.dirs.disk.read_block(&file) {
                Ok(stored) => stored,
                Err(DiskError::NotFound) => continue,
                Err(error) => return Err(to_peer_error(&file, error)),
            };
            if encoding::decode_block(hash, form, stored.clone(), BLOCK_MAX).is_ok() {
                copies.push(BlockCopy { dir, form, file, stored });
            }
        }
        let order = self.dirs.rank_dirs(hash);
        sort::by_key(&mut copies, |copy| order.iter().position(|dir| *dir == copy.dir));
        Ok(copies)
    }
}
