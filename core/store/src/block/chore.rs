//! Maintenance of the own node's block files, as effects. Background jobs issue them and decide
//! what to do.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use mews_base::{error::PeerError, id::Hash, time::Timestamp};

use super::{dirs::has_quarantine_suffix, presence::DirIdentities};

/// A piece of maintenance, small enough to be paced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockChore {
    /// List the blocks that have a file, even in quarantine → [`ChoreReport::Listed`].
    List {
        from: Hash,
        /// The list ends with the folder in which it reaches this length.
        enough: usize,
    },
    /// As `List`, in the data directories with these paths. Skips one without a marker file.
    ListIn { dirs: BTreeSet<String>, from: Hash, enough: usize },
    /// Sum the sizes of the files of these blocks → [`ChoreReport::Bytes`].
    Measure(Vec<Hash>),
    /// As `Measure`, for the files that are quarantined as orphans.
    MeasureOrphans(Vec<Hash>),
    /// Verify one block against its hash. A damaged file is quarantined (set aside). Quarantined
    /// files are removed if the block is intact again → [`ChoreReport::Checked`].
    Verify(Hash),
    /// As `Verify`, but does not look for quarantined files beside a sound one.
    Scrub(Hash),
    /// As `Verify`, and makes the name of a sound file durable: it may be from a write that failed
    /// before its last sync.
    VerifyAndSync(Hash),
    /// Find out whether the files of a block are orphans: no row counts it, and it was not written
    /// recently → [`ChoreReport::Orphan`].
    Orphan {
        block: Hash,
        /// The time, by the clock of the machine that the disk is on.
        now: Timestamp,
        /// How long orphans stay in quarantine before they are unlinked.
        keep: Duration,
        /// Whether to quarantine new orphans and unlink expired ones. False is a dry run.
        act: bool,
    },
    /// Move blocks to the data directories where they belong, in this order and with shared syncs →
    /// [`ChoreReport::Moved`]. Fails only while a disk is slow or hangs.
    Rebalance(Vec<Hash>),
    /// Tell which directories are in place, without touching their disks → [`ChoreReport::Dirs`].
    IdentifyDirs,
    /// Tell which directories had no block file at the start → [`ChoreReport::Paths`].
    ListUnusedDirs,
    /// Look for empty files in the data directories with these paths → [`ChoreReport::Files`], with
    /// the blocks that have one.
    FindEmptyFiles { dirs: BTreeSet<String>, blocks: Vec<Hash> },
    /// Look for the files of these blocks → [`ChoreReport::Files`], with the blocks that have none
    /// on a working disk.
    Search {
        blocks: Vec<Hash>,
        /// The files may be from a copy that has ended before this time. Those that it has written
        /// last are verified.
        copied_before: Option<Timestamp>,
    },
    /// Unlink the files of [reaped](crate::Op::Reap) blocks, unless they are pinned or counted
    /// again → [`ChoreReport::Files`], with the blocks for which that has failed.
    Unlink(Vec<Hash>),
    /// Tell whether the last write of a block has made its first file → [`ChoreReport::Files`],
    /// with the block if it has.
    TakeFresh(Hash),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChoreReport {
    Files(Vec<Hash>),
    Listed(FileList),
    Checked(BlockHealth),
    /// The state before any action.
    Orphan(OrphanState),
    Moved(MoveReport),
    Bytes(u64),
    Dirs(DirIdentities),
    Paths(BTreeSet<String>),
}

impl ChoreReport {
    /// Panics on a report of another kind, as do the methods below: it would be a bug.
    pub fn into_files(self) -> Vec<Hash> {
        let Self::Files(files) = self else {
            self.panic_wrong_report("Search, FindEmptyFiles, Unlink or TakeFresh")
        };
        files
    }

    pub fn into_list(self) -> FileList {
        let Self::Listed(list) = self else { self.panic_wrong_report("List") };
        list
    }

    pub fn into_health(self) -> BlockHealth {
        let Self::Checked(health) = self else { self.panic_wrong_report("Verify") };
        health
    }

    pub fn into_moves(self) -> MoveReport {
        let Self::Moved(moves) = self else { self.panic_wrong_report("Rebalance") };
        moves
    }

    pub fn into_dirs(self) -> DirIdentities {
        let Self::Dirs(dirs) = self else { self.panic_wrong_report("IdentifyDirs") };
        dirs
    }

    pub fn into_paths(self) -> BTreeSet<String> {
        let Self::Paths(paths) = self else { self.panic_wrong_report("ListUnusedDirs") };
        paths
    }

    fn panic_wrong_report(&self, chore: &str) -> ! {
        panic!("the block store answered {chore} with {self:?}")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MoveReport {
    /// The number of blocks that have left a directory.
    pub moved: u64,
    /// These blocks keep their old files, where reads still find them.
    pub failures: Vec<(Hash, PeerError)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedFile {
    pub block: Hash,
    /// A hard disk reads its files fastest in this order. It is from the folder, because a `stat`
    /// would cause a seek itself.
    pub position: u64,
    /// Whether a file of the block is quarantined, as damaged or as an orphan.
    pub has_quarantined_file: bool,
    /// Whether a file of the block is not quarantined.
    pub has_regular_file: bool,
}

impl ListedFile {
    /// A block of which no file was seen.
    pub fn unlisted(block: Hash) -> Self {
        Self { block, position: 0, has_quarantined_file: false, has_regular_file: false }
    }

    /// Takes note of one more file of the block.
    pub(super) fn add_file(&mut self, name: &str, position: u64) {
        self.position = position;
        if has_quarantine_suffix(name) {
            self.has_quarantined_file = true;
        } else {
            self.has_regular_file = true;
        }
    }
}

/// All block files in a range of hashes.
#[derive(Clone, PartialEq, Eq)]
pub struct FileList {
    pub from: Hash,
    /// The start of the next list; `None` after the last folder.
    pub next: Option<Hash>,
    /// In order of hash.
    pub files: Arc<[ListedFile]>,
}

impl FileList {
    /// A list without files, up to the end of the folder.
    pub fn skip_folder(from: Hash) -> Self {
        let next = from.0[0].checked_add(1).map(|folder| pad_to_hash(&[folder]));
        Self { from, next, files: Arc::default() }
    }

    pub fn covers(&self, block: Hash) -> bool {
        self.from <= block && self.next.is_none_or(|next| block < next)
    }

    pub fn find_file(&self, block: Hash) -> Option<ListedFile> {
        let at = self.files.binary_search_by_key(&block, |file| file.block).ok()?;
        Some(self.files[at])
    }
}

/// Traces print the list for each page.
impl fmt::Debug for FileList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FileList({:?}..{:?}, {} files)", self.from, self.next, self.files.len())
    }
}

/// The first hash with this prefix.
pub(super) fn pad_to_hash(prefix: &[u8]) -> Hash {
    let mut hash = [0; 32];
    hash[..prefix.len()].copy_from_slice(prefix);
    Hash(hash)
}

/// The result of verifying one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockHealth {
    Sound,
    /// Its file is damaged, and was quarantined by this check or an earlier one.
    Damaged,
    /// It has no file at all.
    Missing,
}

/// Whether the files of a block are orphans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrphanState {
    /// No: the block is counted, is being written or was written recently, or has no files.
    No,
    /// Orphans that are not quarantined yet.
    Found,
    /// Orphans in quarantine.
    Kept,
    /// Orphans that have been in quarantine for long enough to be unlinked.
    Expired,
}
