//! Evidence that the data directories have the files which the database counts.
//! `job::block::presence` decides on it.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{error::PeerError, id::Hash, time::Timestamp};
use serde::{Deserialize, Serialize};

use super::{
    dirs::BlockDir,
    disk::Disk,
    files::{BlockStore, ReferenceCheck, to_peer_error},
};
use crate::table::names::{MetaKey, MetaPrefix};

/// The key of the [`CheckRow`] in [`Table::Meta`](crate::Table::Meta).
pub const CHECK_KEY: &[u8] = MetaKey::BlockCheck.bytes();

/// The key prefix in [`Table::Meta`](crate::Table::Meta) of the block that each folder has received
/// last. The value is its hash.
pub const NEWEST_PREFIX: &[u8] = MetaPrefix::NewestBlock.bytes();

/// Files that a search reads. A copy that ends early truncates the files that it was writing, which
/// have the latest dates.
const LAST_WRITTEN_FILES: usize = 4;

pub fn newest_key(block: Hash) -> Vec<u8> {
    [NEWEST_PREFIX, &block.0[..1]].concat()
}

/// Tells the data directories from their copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirIdentities {
    /// The [change stamp](super::disk::DirEntry::change_stamp) of each directory's marker file, by
    /// the directory's path. A missing directory has no entry.
    #[serde(rename = "m")]
    pub markers: BTreeMap<String, u64>,
    /// The sum of [`DiskStatus::returns`](super::status::DiskStatus::returns).
    #[serde(rename = "r")]
    pub returns: u64,
}

/// The last check: the value of the row at [`CHECK_KEY`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckRow {
    /// The process that has made it.
    #[serde(rename = "b")]
    pub boot: u64,
    /// How often that process had seen the state of a directory change.
    #[serde(rename = "c")]
    pub dir_changes: u64,
    #[serde(rename = "d")]
    pub dirs: DirIdentities,
    /// A full check that has not ended.
    #[serde(rename = "f")]
    pub full: Option<FullCheck>,
}

crate::impl_decode!(CheckRow, Hash);

impl CheckRow {
    /// The state without any evidence: a full check is due.
    pub fn unchecked() -> Self {
        Self {
            boot: 0,
            dir_changes: 0,
            dirs: DirIdentities::default(),
            full: Some(FullCheck::default()),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullCheck {
    #[serde(rename = "s")]
    pub started: Option<Timestamp>,
    /// The key at which it continues.
    #[serde(rename = "a", with = "serde_bytes")]
    pub from: Vec<u8>,
    #[serde(rename = "c")]
    pub checked: u64,
    #[serde(rename = "m")]
    pub missing: u64,
}

impl BlockStore {
    /// By the last look at each marker. Never waits for a disk.
    pub(super) fn identify_dirs(&self) -> DirIdentities {
        let mut identities = DirIdentities::default();
        for dir in &self.dirs.dirs {
            let seen = dir.watch.lock();
            identities.returns += seen.returns;
            if seen.describe_absence().is_none() {
                identities.markers.insert(dir.path.clone(), seen.marker.unwrap_or(0));
            }
        }
        identities
    }

    pub(super) fn list_unused_dirs(&self) -> BTreeSet<String> {
        let unused = self.dirs.dirs.iter().filter(|dir| dir.was_unused);
        unused.map(|dir| dir.path.clone()).collect()
    }

    /// The directories with these paths, except those without a marker. A read-only directory may
    /// lack one, and then cannot be told from a copy of it, whose files may be truncated.
    pub(super) fn select_marked_dirs(&self, paths: &BTreeSet<String>) -> Vec<&BlockDir> {
        let selected = self.dirs.dirs.iter().filter(|dir| paths.contains(&dir.path));
        selected.filter(|dir| dir.watch.lock().marker.is_some()).collect()
    }

    pub(super) fn find_empty_files(
        &self,
        dirs: &BTreeSet<String>,
        blocks: &[Hash],
    ) -> Result<Vec<Hash>, PeerError> {
        let mut found = Vec::new();
        for block in blocks {
            for (dir, _, file) in self.dirs.candidate_paths(*block) {
                if !dirs.contains(&self.dirs.dirs[dir].path) {
                    continue;
                }
                let entry = self.dirs.disk.stat(&file).map_err(|it| to_peer_error(&file, it))?;
                if entry.is_some_and(|entry| entry.len == 0) {
                    found.push(*block);
                    break;
                }
            }
        }
        Ok(found)
    }

    /// See [`BlockChore::Search`](super::chore::BlockChore::Search).
    pub(super) fn search_files(
        &self,
        blocks: &[Hash],
        copied_before: Option<Timestamp>,
        is_referenced: ReferenceCheck,
    ) -> Result<Vec<Hash>, PeerError> {
        let mut missing = Vec::new();
        let mut dated = Vec::new();
        for block in blocks {
            match self.search_file(*block, is_referenced) {
                Ok(Some(written)) if Some(written) <= copied_before => {
                    dated.push((written, *block))
                }
                Ok(Some(_)) => {}
                Ok(None) => missing.push(*block),
                Err(error) => {
                    self.fail_if_slow(error)?;
                    missing.push(*block);
                }
            }
        }
        dated.sort_unstable();
        for (_, block) in dated.into_iter().rev().take(LAST_WRITTEN_FILES) {
            if let Err(error) = self.load(block) {
                self.fail_if_slow(error)?;
                missing.push(block);
            }
        }
        Ok(missing)
    }

    /// Like [`Self::find_file_date`], but leaves an unreferenced file in quarantine. Otherwise each
    /// start of the node would begin the quarantine of its newest files anew.
    fn search_file(
        &self,
        block: Hash,
        is_referenced: ReferenceCheck,
    ) -> Result<Option<Timestamp>, PeerError> {
        self.wait_for_unlink(block)?;
        match self.stat_block(block)? {
            // An unreadable row may be a reference.
            None if is_referenced(block) != Ok(false) => self.find_file_date(block),
            found => Ok(found),
        }
    }

    /// An error proves nothing while a disk may be spinning up. The shell then repeats the work.
    pub(super) fn fail_if_slow(&self, error: PeerError) -> Result<(), PeerError> {
        if matches!(error, PeerError::Disk(_)) && self.has_slow_dir() { Err(error) } else { Ok(()) }
    }
}
