//! Maintenance of block files: listing, verifying, moving between directories.

use std::collections::BTreeSet;

use bytes::Bytes;
use mews_base::{error::PeerError, id::Hash};

use super::{
    Form,
    chore::{Chore, ChoreReport, Soundness},
    dirs::{LEAVES, leaf_of, parse_name},
    disk::DiskError,
    encoding::{self, BLOCK_MAX},
    files::{Counted, DataFsync, Files, failed},
};

impl Files {
    /// Only [`Chore::Orphan`] calls `counted`.
    pub fn chore(&self, chore: &Chore, counted: Counted) -> Result<ChoreReport, PeerError> {
        match chore {
            Chore::List { after, limit } => self.list(*after, *limit).map(ChoreReport::Files),
            Chore::Verify(hash) => self.verify(*hash).map(ChoreReport::Checked),
            Chore::VerifyAndSync(hash) => self.verify_and_sync(*hash).map(ChoreReport::Checked),
            Chore::Orphan { block, now, keep, act } => {
                self.orphan(*block, *now, *keep, *act, counted).map(ChoreReport::Orphan)
            }
            Chore::Rebalance(hash) => self.rebalance(*hash).map(ChoreReport::Moved),
        }
    }

    /// Hashes in order. Only one leaf folder and the page are in memory at a time: with a thousand million blocks,
    /// about 15,000 names.
    fn list(&self, after: Option<Hash>, limit: usize) -> Result<Vec<Hash>, PeerError> {
        let mut page = Vec::new();
        let mut leaf = after.map_or(0, |after| usize::from(leaf_of(after)));
        let mut branch = None;
        let mut present = [false; 256];
        while leaf < LEAVES && page.len() < limit {
            let number = u16::try_from(leaf).expect("below LEAVES");
            let [first, second] = number.to_be_bytes();
            if branch != Some(first) {
                branch = Some(first);
                present = self.leaves_of(first)?;
            }
            if present[usize::from(second)] {
                let found = self.blocks_in(number)?;
                let new = found.into_iter().filter(|hash| after.is_none_or(|after| *hash > after));
                page.extend(new.take(limit - page.len()));
            }
            leaf += 1;
        }
        Ok(page)
    }

    /// Which leaf folders a branch has, in any data directory.
    fn leaves_of(&self, first: u8) -> Result<[bool; 256], PeerError> {
        let mut present = [false; 256];
        for dir in &self.dirs.dirs {
            let path = dir.branch(first);
            for entry in self.dirs.disk.list(&path).map_err(|error| failed(&path, error))? {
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

    fn blocks_in(&self, leaf: u16) -> Result<BTreeSet<Hash>, PeerError> {
        let mut hashes = BTreeSet::new();
        for dir in &self.dirs.dirs {
            let path = dir.leaf(leaf);
            let entries = self.dirs.disk.list(&path).map_err(|error| failed(&path, error))?;
            let found = entries.iter().filter_map(|entry| parse_name(&entry.name));
            // A file in the wrong folder is not ours: no lookup would find it by its name.
            hashes.extend(found.filter(|hash| leaf_of(*hash) == leaf));
        }
        Ok(hashes)
    }

    fn verify(&self, hash: Hash) -> Result<Soundness, PeerError> {
        match self.load(hash) {
            Ok(_) => {
                // The earlier files are obsolete. If one cannot be unlinked now, the next scrub finds it.
                if let Err(error) = self.unlink_set_aside(hash) {
                    log::warn!("cannot delete the set-aside files of block {hash}: {error}");
                }
                Ok(Soundness::Sound)
            }
            Err(PeerError::Corrupt) => Ok(Soundness::Damaged),
            Err(PeerError::Missing) if self.is_set_aside(hash)? => Ok(Soundness::Damaged),
            Err(PeerError::Missing) => Ok(Soundness::Missing),
            Err(error) => Err(error),
        }
    }

    fn verify_and_sync(&self, hash: Hash) -> Result<Soundness, PeerError> {
        let soundness = self.verify(hash)?;
        if soundness != Soundness::Sound || self.fsync == DataFsync::Off {
            return Ok(soundness);
        }
        for (dir, _, file) in self.dirs.places(hash) {
            if self.dirs.disk.stat(&file).map_err(|error| failed(&file, error))?.is_some() {
                self.make_durable(dir, hash, &file)?;
            }
        }
        Ok(soundness)
    }

    /// Moves a block to the first directory of its order that has room: copied durably, then unlinked in the old
    /// directory. If another task uses the block meanwhile, the old file stays as a spare copy, and the next rebalance
    /// removes it.
    fn rebalance(&self, hash: Hash) -> Result<bool, PeerError> {
        let _pin = self.pin(hash);
        if self.is_only_at_home(hash)? {
            return Ok(false);
        }
        let copies = self.copies(hash)?;
        let Some(first) = copies.first() else { return Ok(false) };
        let wanted = self.dirs.order(hash)[0];
        let home = if first.dir == wanted {
            // The file may be new, or from a time without syncs.
            self.make_durable(first.dir, hash, &first.file)?;
            first.dir
        } else {
            match self.dirs.room().take(hash, first.stored.len() as u64, &[]) {
                Some(dir) if dir != first.dir => {
                    self.put_copy(dir, hash, first.form, &first.stored)?;
                    dir
                }
                // The operator is about to remove this disk.
                None if self.dirs.dirs[first.dir].read_only => return Err(PeerError::Full),
                Some(_) | None => return Ok(false),
            }
        };
        let mut moved = false;
        for Copy { file, .. } in copies.iter().filter(|copy| copy.dir != home) {
            let unlinked = self.pins.unless_pinned(hash, 1, || match self.dirs.disk.unlink(file) {
                Ok(()) => Ok(true),
                Err(DiskError::NotFound) => Ok(false),
                Err(error) => Err(failed(file, error)),
            });
            moved |= unlinked.unwrap_or(Ok(false))?;
        }
        Ok(moved)
    }

    /// If true, a rebalance need not read or move the block.
    fn is_only_at_home(&self, hash: Hash) -> Result<bool, PeerError> {
        let home = self.dirs.order(hash)[0];
        let (mut there, mut elsewhere) = (false, false);
        for (dir, _, file) in self.dirs.places(hash) {
            let stat = self.dirs.disk.stat(&file).map_err(|error| failed(&file, error))?;
            there |= stat.is_some() && dir == home;
            elsewhere |= stat.is_some() && dir != home;
        }
        Ok(there && !elsewhere)
    }

    /// The sound files of a block, in its order of directories. Rarely more than one.
    fn copies(&self, hash: Hash) -> Result<Vec<Copy>, PeerError> {
        let mut copies = Vec::new();
        for (dir, form, file) in self.dirs.places(hash) {
            let stored = match self.dirs.disk.read(&file) {
                Ok(stored) => Bytes::from(stored),
                Err(DiskError::NotFound) => continue,
                Err(error) => return Err(failed(&file, error)),
            };
            if encoding::decode_block(hash, form, stored.clone(), BLOCK_MAX).is_ok() {
                copies.push(Copy { dir, form, file, stored });
            }
        }
        Ok(copies)
    }
}

struct Copy {
    dir: usize,
    form: Form,
    file: String,
    stored: Bytes,
}
