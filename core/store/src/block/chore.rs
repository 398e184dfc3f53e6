//! Maintenance of the own node's block files, as effects. Background jobs issue them and decide what to do.

use std::time::Duration;

use mews_base::{id::Hash, time::Timestamp};

use super::presence::DirIdentities;

/// A piece of maintenance, small enough to be paced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockChore {
    /// The next blocks after `after`, in order of hash, that have a file (even in quarantine) → [`ChoreReport::Files`].
    List {
        /// The end of the last page; `None` to begin.
        after: Option<Hash>,
        limit: usize,
    },
    /// Sort blocks by the position of their files on the disks, so that a hard disk reads them in one sweep →
    /// [`ChoreReport::Files`].
    Sort(Vec<Hash>),
    /// Sum the sizes of the files of these blocks → [`ChoreReport::Bytes`].
    Measure(Vec<Hash>),
    /// As `Measure`, for the files that are quarantined as orphans.
    MeasureOrphans(Vec<Hash>),
    /// Verify one block against its hash. A damaged file is quarantined (set aside). Quarantined files are removed if
    /// the block is intact again → [`ChoreReport::Checked`].
    Verify(Hash),
    /// As `Verify`, and makes the name of a sound file durable: it may be from a write that failed before its last sync.
    VerifyAndSync(Hash),
    /// Find out whether the files of a block are orphans: no row counts it, and it was not written recently →
    /// [`ChoreReport::Orphan`].
    Orphan {
        block: Hash,
        /// The time, by the clock of the machine that the disk is on.
        now: Timestamp,
        /// How long orphans stay in quarantine before they are unlinked.
        keep: Duration,
        /// Whether to quarantine new orphans and unlink expired ones. False is a dry run.
        act: bool,
    },
    /// Move one block to the data directory where it belongs → [`ChoreReport::Moved`].
    Rebalance(Hash),
    /// Tell which directories are in place, without touching their disks → [`ChoreReport::Dirs`].
    IdentifyDirs,
    /// Look for the files of these blocks → [`ChoreReport::Files`], with the blocks that have none on a working disk.
    Search {
        blocks: Vec<Hash>,
        /// The files may be from a copy that has ended before this time. Those that it has written last are verified.
        copied_before: Option<Timestamp>,
    },
    /// Unlink the files of [reaped](crate::Op::Reap) blocks, unless they are pinned or counted again →
    /// [`ChoreReport::Files`], with the blocks for which that has failed.
    Unlink(Vec<Hash>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChoreReport {
    Files(Vec<Hash>),
    Checked(BlockHealth),
    /// The state before any action.
    Orphan(OrphanState),
    Moved(bool),
    Bytes(u64),
    Dirs(DirIdentities),
}

impl ChoreReport {
    /// Panics on a report of another kind, as do the methods below: it would be a bug.
    pub fn into_files(self) -> Vec<Hash> {
        let Self::Files(files) = self else { self.panic_wrong_report("List") };
        files
    }

    pub fn into_health(self) -> BlockHealth {
        let Self::Checked(health) = self else { self.panic_wrong_report("Verify") };
        health
    }

    pub fn into_dirs(self) -> DirIdentities {
        let Self::Dirs(dirs) = self else { self.panic_wrong_report("IdentifyDirs") };
        dirs
    }

    fn panic_wrong_report(&self, chore: &str) -> ! {
        panic!("the block store answered {chore} with {self:?}")
    }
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
