//! Maintenance of block files: listing, measuring and verifying.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{error::PeerError, id::Hash};

use super::{
    chore::{BlockChore, BlockHealth, ChoreReport, FileList, ListedFile, pad_to_hash},
    dirs::{BlockDir, leaf_number, parse_file_name, parse_folder_name},
    disk::Disk,
    encoding::{self, BLOCK_MAX},
    files::{BlockStore, DataFsync, OnDamage, ReferenceCheck, to_peer_error},
};

/// Bounds a list to 6 MiB. A folder has so many files on a node with 33 million blocks. A larger
/// one takes several lists.
const LISTED_FILES_MAX: usize = if cfg!(test) { 4 } else { 1 << 17 };

impl BlockStore {
    /// Only [`BlockChore::Orphan`], [`BlockChore::Search`] and [`BlockChore::Unlink`] call
    /// `is_referenced`.
    pub fn run_chore(
        &self,
        chore: &BlockChore,
        is_referenced: ReferenceCheck,
    ) -> Result<ChoreReport, PeerError> {
        match chore {
            BlockChore::List { from, enough } => {
                let dirs = Vec::from_iter(&self.dirs.dirs);
                self.list_files(&dirs, *from, *enough).map(ChoreReport::Listed)
            }
            BlockChore::ListIn { dirs, from, enough } => {
                let dirs = self.select_marked_dirs(dirs);
                self.list_files(&dirs, *from, *enough).map(ChoreReport::Listed)
            }
            BlockChore::Measure(blocks) => self.measure_files(blocks).map(ChoreReport::Bytes),
            BlockChore::MeasureOrphans(blocks) => {
                self.measure_orphans(blocks).map(ChoreReport::Bytes)
            }
            BlockChore::Verify(hash) => self.verify(*hash).map(ChoreReport::Checked),
            BlockChore::Scrub(hash) => self.scrub(*hash).map(ChoreReport::Checked),
            BlockChore::VerifyAndSync(hash) => {
                self.verify_and_sync(*hash).map(ChoreReport::Checked)
            }
            BlockChore::Orphan { block, now, keep, act } => self
                .handle_orphan(*block, *now, *keep, *act, is_referenced)
                .map(ChoreReport::Orphan),
            BlockChore::Rebalance(blocks) => self.rebalance(blocks).map(ChoreReport::Moved),
            BlockChore::TakeFresh(hash) => {
                let fresh = self.take_fresh_block(*hash)?.then_some(*hash);
                Ok(ChoreReport::Files(Vec::from_iter(fresh)))
            }
            BlockChore::IdentifyDirs => Ok(ChoreReport::Dirs(self.identify_dirs())),
            BlockChore::ListUnusedDirs => Ok(ChoreReport::Paths(self.list_unused_dirs())),
            BlockChore::FindEmptyFiles { dirs, blocks } => {
                self.find_empty_files(dirs, blocks).map(ChoreReport::Files)
            }
            BlockChore::Search { blocks, copied_before } => {
                self.search_files(blocks, *copied_before, is_referenced).map(ChoreReport::Files)
            }
            BlockChore::Unlink(blocks) => {
                self.unlink_each(blocks, is_referenced).map(ChoreReport::Files)
            }
        }
    }

    fn measure_files(&self, blocks: &[Hash]) -> Result<u64, PeerError> {
        let mut bytes = 0;
        for block in blocks {
            for (_, _, file) in self.dirs.candidate_paths(*block) {
                let found = self.dirs.disk.stat(&file);
                if let Some(entry) = found.map_err(|error| to_peer_error(&file, error))? {
                    bytes += entry.len;
                    break;
                }
            }
        }
        Ok(bytes)
    }

    /// Returns the blocks that may still have a file. Fails if that is true of all.
    fn unlink_each(
        &self,
        blocks: &[Hash],
        is_referenced: ReferenceCheck,
    ) -> Result<Vec<Hash>, PeerError> {
        let mut failed = Vec::new();
        let mut last_error = None;
        for block in blocks {
            if let Err(error) = self.unlink_reaped(&[*block], is_referenced) {
                self.fail_if_slow(error.clone())?;
                failed.push(*block);
                last_error = Some(error);
            }
        }
        // In an empty mount point, every file seems to be gone.
        self.dirs.disk.recheck_markers()?;
        if let Some(error) = last_error {
            log::warn!("cannot delete {} unreferenced blocks yet: {error}", failed.len());
        }
        Ok(failed)
    }

    fn list_files(
        &self,
        dirs: &[&BlockDir],
        from: Hash,
        enough: usize,
    ) -> Result<FileList, PeerError> {
        let mut found = BTreeMap::new();
        let mut next =
            self.scan_folders(dirs, from, enough.clamp(1, LISTED_FILES_MAX), &mut found)?;
        if found.len() > LISTED_FILES_MAX {
            next = found.pop_last().map(|(block, _)| block);
        }
        Ok(FileList { from, next, files: found.into_values().collect() })
    }

    /// Collects up to one more file than a list holds. Returns where the unread folders begin.
    fn scan_folders(
        &self,
        dirs: &[&BlockDir],
        from: Hash,
        enough: usize,
        found: &mut BTreeMap<Hash, ListedFile>,
    ) -> Result<Option<Hash>, PeerError> {
        // Adds the files of a folder, and returns its subfolders.
        let scan = |found: &mut BTreeMap<Hash, ListedFile>, folder: String, prefix: &[u8]| {
            let mut subfolders = Vec::new();
            let scanned = self.dirs.disk.scan(&folder, &mut |name, position| {
                subfolders.extend(parse_folder_name(name));
                // A file in the wrong folder is not ours: no lookup would find it by its name.
                let is_new = |hash: &Hash| hash.0.starts_with(prefix) && *hash >= from;
                if let Some(block) = parse_file_name(name).filter(is_new) {
                    let listed = found.entry(block).or_insert(ListedFile::unlisted(block));
                    listed.add_file(name, position);
                }
                if found.len() > LISTED_FILES_MAX + 1 {
                    found.pop_last();
                }
            });
            scanned.map(|()| subfolders).map_err(|error| to_peer_error(&folder, error))
        };
        for first in from.0[0]..=u8::MAX {
            if found.len() >= enough {
                return Ok(Some(pad_to_hash(&[first])));
            }
            let mut leaves = BTreeSet::new();
            for (index, dir) in dirs.iter().enumerate() {
                let seconds = scan(found, dir.branch_path(first), &[first])?.into_iter();
                leaves.extend(seconds.map(|second| (u16::from_be_bytes([first, second]), index)));
            }
            for (leaf, dir) in leaves.split_off(&(leaf_number(from), 0)) {
                let start = pad_to_hash(&leaf.to_be_bytes());
                if found.len() >= enough && found.range(start..).next().is_none() {
                    return Ok(Some(start));
                }
                scan(found, dirs[dir].leaf_path(leaf), &leaf.to_be_bytes())?;
            }
        }
        Ok(None)
    }

    fn verify(&self, hash: Hash) -> Result<BlockHealth, PeerError> {
        let health = self.scrub(hash)?;
        // The earlier files are obsolete. If one cannot be unlinked now, the next scrub finds it.
        if health == BlockHealth::Sound
            && let Err(error) = self.unlink_quarantined(hash)
        {
            log::warn!("cannot delete the set-aside files of block {hash}: {error}");
        }
        Ok(health)
    }

    fn scrub(&self, hash: Hash) -> Result<BlockHealth, PeerError> {
        self.wait_for_unlink(hash)?;
        let verify = |form, stored| encoding::verify_block(hash, form, stored, BLOCK_MAX);
        match self.load_with(hash, &verify, OnDamage::Quarantine) {
            Ok(_) => Ok(BlockHealth::Sound),
            Err(PeerError::Corrupt) => Ok(BlockHealth::Damaged),
            Err(PeerError::Missing) if self.is_quarantined(hash)? => Ok(BlockHealth::Damaged),
            Err(PeerError::Missing) => Ok(BlockHealth::Missing),
            Err(error) => Err(error),
        }
    }

    pub(super) fn verify_and_sync(&self, hash: Hash) -> Result<BlockHealth, PeerError> {
        let health = self.verify(hash)?;
        if health != BlockHealth::Sound || self.fsync == DataFsync::Off {
            return Ok(health);
        }
        let mut is_durable = false;
        let mut failure = None;
        for (dir, form, file) in self.dirs.candidate_paths(hash) {
            match self.modified_time(&file) {
                Ok(Some(_)) => {
                    self.make_durable(dir, hash, form, &file)?;
                    is_durable = true;
                }
                Ok(None) => {}
                Err(error) => failure = Some(error),
            }
        }
        failure.filter(|_| !is_durable).map_or(Ok(health), Err)
    }
}
