//! Maintenance of block files: listing, verifying, moving between directories.

use std::collections::BTreeSet;

use bytes::Bytes;
use mews_base::{error::PeerError, id::Hash};

use super::{
    BlockEncoding,
    chore::{BlockChore, BlockHealth, ChoreReport},
    dirs::{LEAF_DIR_COUNT, leaf_number, parse_file_name},
    disk::DiskError,
    encoding::{self, BLOCK_MAX},
    files::{BlockStore, DataFsync, ReferenceCheck, to_peer_error},
};

impl BlockStore {
    /// Only [`BlockChore::Orphan`] calls `is_referenced`.
    pub fn run_chore(
        &self,
        chore: &BlockChore,
        is_referenced: ReferenceCheck,
    ) -> Result<ChoreReport, PeerError> {
        match chore {
            BlockChore::List { after, limit } => {
                self.list_blocks(*after, *limit).map(ChoreReport::Files)
            }
            BlockChore::Verify(hash) => self.verify(*hash).map(ChoreReport::Checked),
            BlockChore::VerifyAndSync(hash) => {
                self.verify_and_sync(*hash).map(ChoreReport::Checked)
            }
            BlockChore::Orphan { block, now, keep, act } => self
                .handle_orphan(*block, *now, *keep, *act, is_referenced)
                .map(ChoreReport::Orphan),
            BlockChore::Rebalance(hash) => self.rebalance(*hash).map(ChoreReport::Moved),
        }
    }

    /// Hashes in order. Only one leaf folder and the page are in memory at a time: with a thousand million blocks,
    /// about 15,000 names.
    fn list_blocks(&self, after: Option<Hash>, limit: usize) -> Result<Vec<Hash>, PeerError> {
        let mut page = Vec::new();
        let mut leaf = after.map_or(0, |after| usize::from(leaf_number(after)));
        let mut branch = None;
        let mut present = [false; 256];
        while leaf < LEAF_DIR_COUNT && page.len() < limit {
            let number = u16::try_from(leaf).expect("below LEAVES");
            let [first, second] = number.to_be_bytes();
            if branch != Some(first) {
                branch = Some(first);
                present = self.list_leaf_dirs(first)?;
            }
            if present[usize::from(second)] {
                let found = self.list_blocks_in_leaf(number)?;
                let new = found.into_iter().filter(|hash| after.is_none_or(|after| *hash > after));
                page.extend(new.take(limit - page.len()));
            }
            leaf += 1;
        }
        Ok(page)
    }

    /// Which leaf folders a branch has, in any data directory.
    fn list_leaf_dirs(&self, first: u8) -> Result<[bool; 256], PeerError> {
        let mut present = [false; 256];
        for dir in &self.dirs.dirs {
            let path = dir.branch_path(first);
            for entry in self.dirs.disk.list(&path).map_err(|error| to_peer_error(&path, error))? {
                let name = entry.name.as_str();
                if name.len() == 2
                    && let Ok(second) = u8::from_str_radix(name, 16)
                {
                    present[usize::from(second)] = true;
                }
            }
        }
        Ok(present)
    }

    fn list_blocks_in_leaf(&self, leaf: u16) -> Result<BTreeSet<Hash>, PeerError> {
        let mut hashes = BTreeSet::new();
        for dir in &self.dirs.dirs {
            let path = dir.leaf_path(leaf);
            let entries =
                self.dirs.disk.list(&path).map_err(|error| to_peer_error(&path, error))?;
            let found = entries.iter().filter_map(|entry| parse_file_name(&entry.name));
            // A file in the wrong folder is not ours: no lookup would find it by its name.
            hashes.extend(found.filter(|hash| leaf_number(*hash) == leaf));
        }
        Ok(hashes)
    }

    fn verify(&self, hash: Hash) -> Result<BlockHealth, PeerError> {
        match self.load(hash) {
            Ok(_) => {
                // The earlier files are obsolete. If one cannot be unlinked now, the next scrub finds it.
                if let Err(error) = self.unlink_quarantined(hash) {
                    log::warn!("cannot delete the set-aside files of block {hash}: {error}");
                }
                Ok(BlockHealth::Sound)
            }
            Err(PeerError::Corrupt) => Ok(BlockHealth::Damaged),
            Err(PeerError::Missing) if self.is_quarantined(hash)? => Ok(BlockHealth::Damaged),
            Err(PeerError::Missing) => Ok(BlockHealth::Missing),
            Err(error) => Err(error),
        }
    }

    fn verify_and_sync(&self, hash: Hash) -> Result<BlockHealth, PeerError> {
        let health = self.verify(hash)?;
        if health != BlockHealth::Sound || self.fsync == DataFsync::Off {
            return Ok(health);
        }
        for (dir, _, file) in self.dirs.candidate_paths(hash) {
            if self.modified_time(&file)?.is_some() {
                self.make_durable(dir, hash, &file)?;
            }
        }
        Ok(health)
    }

    /// Moves a block to the first directory of its order that has room: copied durably, then unlinked in the old
    /// directory. If another task uses the block meanwhile, the old file stays as a spare copy, and the next rebalance
    /// removes it.
    fn rebalance(&self, hash: Hash) -> Result<bool, PeerError> {
        let _pin = self.pin(hash);
        if self.is_only_in_preferred_dir(hash)? {
            return Ok(false);
        }
        let copies = self.read_intact_copies(hash)?;
        let Some(first) = copies.first() else { return Ok(false) };
        let preferred = self.dirs.rank_dirs(hash)[0];
        let target = if first.dir == preferred {
            // The file may be new, or from a time without syncs.
            self.make_durable(first.dir, hash, &first.file)?;
            first.dir
        } else {
            match self.dirs.space_budget().allocate(hash, first.stored.len() as u64, &[]) {
                Some(dir) if dir != first.dir => {
                    self.store_copy(dir, hash, first.form, &first.stored)?;
                    dir
                }
                // The operator is about to remove this disk.
                None if self.dirs.dirs[first.dir].read_only => return Err(PeerError::Full),
                Some(_) | None => return Ok(false),
            }
        };
        let mut moved = false;
        for BlockCopy { file, .. } in copies.iter().filter(|copy| copy.dir != target) {
            let unlinked = self.pins.unless_pinned(hash, 1, || match self.dirs.disk.unlink(file) {
                Ok(()) => Ok(true),
                Err(DiskError::NotFound) => Ok(false),
                Err(error) => Err(to_peer_error(file, error)),
            });
            moved |= unlinked.unwrap_or(Ok(false))?;
        }
        Ok(moved)
    }

    /// If true, a rebalance need not read or move the block.
    fn is_only_in_preferred_dir(&self, hash: Hash) -> Result<bool, PeerError> {
        let preferred = self.dirs.rank_dirs(hash)[0];
        let (mut in_preferred, mut elsewhere) = (false, false);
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
            let stored = match self.dirs.disk.read(&file) {
                Ok(stored) => Bytes::from(stored),
                Err(DiskError::NotFound) => continue,
                Err(error) => return Err(to_peer_error(&file, error)),
            };
            if encoding::decode_block(hash, form, stored.clone(), BLOCK_MAX).is_ok() {
                copies.push(BlockCopy { dir, form, file, stored });
            }
        }
        Ok(copies)
    }
}

struct BlockCopy {
    dir: usize,
    form: BlockEncoding,
    file: String,
    stored: Bytes,
}
