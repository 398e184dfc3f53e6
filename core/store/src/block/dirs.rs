//! The data directories: placement of blocks, file names, and the checks at startup.
//!
//! ```text
//! DIR/mews-marker               tells the directory from the empty mount point of an unmounted disk
//! DIR/blocks/ab/<64 hex>        a block, plain; with .zst, compressed; with the suffix .corrupted, damaged; with .orphan, orphaned
//! DIR/blocks/ab/cd/<64 hex>     the same, in a directory that release 0.1.0 or 0.2.0 has used
//! DIR/tmp/<64 hex>.<n>          being written; wiped at every start
//! ```
//!
//! `ab` is a *branch* folder, `cd` a *leaf* folder. A directory with leaves keeps them for new
//! blocks, so that it has one layout. Lookups try both places, because operators may move files
//! between directories.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use mews_base::{error::PeerError, id::Hash};

use super::{
    BlockEncoding,
    checks::FileSystemInfo,
    disk::{Disk, DiskError, INODES_PER_BLOCK},
    files::{BlockStoreError, DataDir, to_peer_error},
    watch::{Access, DirWatch, WatchedDisk},
};

/// Suffix of damaged files.
pub(super) const CORRUPTED_SUFFIX: &str = ".corrupted";

/// Suffix of quarantined files whose block has no reference count.
pub(super) const ORPHAN_SUFFIX: &str = ".orphan";

/// The number of leaf folders `ab/cd` in a data directory.
const LEAF_DIR_COUNT: usize = 1 << 16;

/// The number of branch folders `ab`. With ten million blocks, each has 39,000 entries, which file
/// systems index.
const BRANCH_DIR_COUNT: usize = 1 << 8;

/// Blocks spare this fraction of the database's disk. A fifth keeps them from causing the warning
/// at 85 %.
const DATABASE_ROOM_DIVISOR: u64 = 5;

pub const MARKER_FILE: &str = "mews-marker";
pub const MARKER_TEXT: &[u8] =
    b"This directory holds blocks of a Mews store. Mews uses it only if this file exists:\n \
      without it, the disk is probably not mounted.\n";

pub(super) struct BlockDir {
    pub(super) path: String,
    capacity: u64,
    pub(super) read_only: bool,
    placement_key: u64,
    /// Whether new blocks go into leaf folders.
    has_leaves: bool,
    /// Whether it had neither a block file nor a leaf folder when it was opened.
    pub(super) was_unused: bool,
    /// Whether [`Disk::sync_file_system`] works for it.
    is_watched: bool,
    /// A bit for each leaf and each branch folder whose own name, and those of its parents, are
    /// known to be durable.
    durable_folders: Vec<AtomicU64>,
    pub(super) watch: Arc<DirWatch>,
    pub(super) measured: Mutex<Option<Result<FileSystemInfo, String>>>,
    /// Held while a group renames and syncs its files. After a stall, two threads may store the
    /// same block, and the unsynced file of one must not replace the acknowledged file of the
    /// other.
    pub(super) renaming: Mutex<()>,
    /// Held during [`Disk::sync_file_system`], which may outlast its checkpoint.
    pub(super) syncing: Mutex<()>,
    has_failed_sync: AtomicBool,
}

impl BlockDir {
    fn open(disk: &dyn Disk, dir: &DataDir, watch: DirWatch) -> Result<Self, DiskError> {
        let is_present = watch.admit(Access::Read).is_ok();
        let folders = LEAF_DIR_COUNT + BRANCH_DIR_COUNT;
        let contents = if is_present {
            // The readable part of a failing disk must stay available, and lookups try both kinds
            // of folders.
            Some(classify_contents(disk, &dir.path).unwrap_or_else(|error| {
                log::error!("cannot list the folders of data directory {}: {error}", dir.path);
                BranchContents::Leaves
            }))
        } else {
            None
        };
        Ok(Self {
            placement_key: first_u64(&Hash::of(dir.path.as_bytes()).0),
            path: dir.path.clone(),
            capacity: dir.capacity.max(1),
            read_only: dir.read_only,
            has_leaves: contents == Some(BranchContents::Leaves),
            was_unused: contents == Some(BranchContents::Nothing),
            is_watched: is_present && !dir.read_only && disk.watch_file_system(&dir.path)?,
            durable_folders: (0..folders / 64).map(|_| AtomicU64::new(0)).collect(),
            watch: Arc::new(watch),
            measured: Mutex::default(),
            renaming: Mutex::default(),
            syncing: Mutex::default(),
            has_failed_sync: AtomicBool::new(false),
        })
    }

    /// Whether a sync has failed in this process. The kernel may then have dropped writes that its
    /// cache still shows, and reports success for them from now on.
    pub(super) fn has_failed_sync(&self) -> bool {
        self.has_failed_sync.load(Relaxed)
    }

    /// Whether a checkpoint can make the files of this directory durable.
    pub(super) fn can_defer(&self) -> bool {
        self.is_watched && !self.has_failed_sync()
    }

    /// Remembers a failed sync, and returns its error. A file that was removed meanwhile is no
    /// failure of the disk.
    pub(super) fn record_failed_sync(&self, error: DiskError) -> PeerError {
        if matches!(error, DiskError::NoSpace | DiskError::Other(_))
            && !self.has_failed_sync.swap(true, Relaxed)
        {
            log::error!(
                "cannot sync data directory {}: {error}. Check the kernel log (`dmesg`) for disk \
                 errors",
                self.path
            );
        }
        to_peer_error(&self.path, error)
    }

    fn blocks_path(&self) -> String {
        format!("{}/blocks", self.path)
    }

    /// The folder of the blocks whose hashes begin with this byte.
    pub(super) fn branch_path(&self, first: u8) -> String {
        format!("{}/blocks/{first:02x}", self.path)
    }

    /// The folder of the blocks whose hashes begin with these two bytes.
    pub(super) fn leaf_path(&self, leaf: u16) -> String {
        let [first, second] = leaf.to_be_bytes();
        format!("{}/blocks/{first:02x}/{second:02x}", self.path)
    }

    /// The folder of a new file of this block.
    pub(super) fn folder_path(&self, hash: Hash) -> String {
        self.folder_path_in(self.has_leaves, hash)
    }

    fn folder_path_in(&self, is_leaf: bool, hash: Hash) -> String {
        if is_leaf { self.leaf_path(leaf_number(hash)) } else { self.branch_path(hash.0[0]) }
    }

    /// The path of a new file of this block.
    pub(super) fn file_path(&self, hash: Hash, form: BlockEncoding) -> String {
        join_file_name(&self.folder_path(hash), hash, form)
    }

    pub(super) fn tmp_path(&self) -> String {
        format!("{}/tmp", self.path)
    }

    /// The folders whose sync makes the name of this file durable.
    pub(super) fn list_unsynced_folders(&self, hash: Hash, file: &str) -> Vec<String> {
        let mut folders = vec![self.folder_path_in(self.is_in_leaf(hash, file), hash)];
        let (word, bit) = self.find_folder_bit(hash, file);
        if word.load(Relaxed) & bit == 0 {
            folders.extend([self.branch_path(hash.0[0]), self.blocks_path()]);
        }
        folders
    }

    /// Call after the sync of [`BlockDir::list_unsynced_folders`].
    pub(super) fn set_folder_durable(&self, hash: Hash, file: &str) {
        let (word, bit) = self.find_folder_bit(hash, file);
        word.fetch_or(bit, Relaxed);
    }

    fn find_folder_bit(&self, hash: Hash, file: &str) -> (&AtomicU64, u64) {
        let number = if self.is_in_leaf(hash, file) {
            usize::from(leaf_number(hash))
        } else {
            LEAF_DIR_COUNT + usize::from(hash.0[0])
        };
        (&self.durable_folders[number / 64], 1 << (number % 64))
    }

    fn is_in_leaf(&self, hash: Hash, file: &str) -> bool {
        file.rsplit_once('/').is_some_and(|(folder, _)| folder == self.leaf_path(leaf_number(hash)))
    }
}

/// Every path in these data directories at which the bytes of a block may be, likeliest first.
/// Needs no open directory.
pub fn list_possible_files(
    dirs: &[String],
    hash: Hash,
) -> impl Iterator<Item = (BlockEncoding, String)> {
    let [first, second] = leaf_number(hash).to_be_bytes();
    let branches = dirs.iter().map(move |dir| format!("{dir}/blocks/{first:02x}"));
    let folders = branches.clone().chain(branches.map(move |it| format!("{it}/{second:02x}")));
    let files = folders.flat_map(move |folder| {
        [BlockEncoding::Plain, BlockEncoding::Zstd]
            .map(|form| (form, join_file_name(&folder, hash, form)))
    });
    ["", ORPHAN_SUFFIX, CORRUPTED_SUFFIX]
        .into_iter()
        .flat_map(move |suffix| files.clone().map(move |(form, file)| (form, file + suffix)))
}

fn join_file_name(folder: &str, hash: Hash, form: BlockEncoding) -> String {
    match form {
        BlockEncoding::Plain => format!("{folder}/{hash}"),
        BlockEncoding::Zstd => format!("{folder}/{hash}.zst"),
    }
}

/// The byte that a branch or leaf folder is named after; `None` for any other name.
pub(super) fn parse_folder_name(name: &str) -> Option<u8> {
    (name.len() == 2).then(|| u8::from_str_radix(name, 16).ok()).flatten()
}

/// The numbers of the branch folders of a data directory, in order.
fn list_branches(disk: &dyn Disk, dir: &str) -> Result<BTreeSet<u8>, DiskError> {
    let mut branches = BTreeSet::new();
    disk.scan(&format!("{dir}/blocks"), &mut |name, _| branches.extend(parse_folder_name(name)))?;
    Ok(branches)
}

/// The contents of the branch folders of a data directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BranchContents {
    Nothing,
    Files,
    Leaves,
}

/// Judges by the first branch with any contents: leaves are never removed.
fn classify_contents(disk: &dyn Disk, dir: &str) -> Result<BranchContents, DiskError> {
    for first in list_branches(disk, dir)? {
        let mut has_leaf = false;
        let mut has_file = false;
        disk.scan(&format!("{dir}/blocks/{first:02x}"), &mut |name, _| {
            has_leaf |= parse_folder_name(name).is_some();
            has_file |= parse_file_name(name).is_some();
        })?;
        if has_leaf || has_file {
            return Ok(if has_leaf { BranchContents::Leaves } else { BranchContents::Files });
        }
    }
    Ok(BranchContents::Nothing)
}

pub(super) fn leaf_number(hash: Hash) -> u16 {
    u16::from_be_bytes([hash.0[0], hash.0[1]])
}

/// The block that a file belongs to, set aside or not; `None` for a foreign file.
pub(super) fn parse_file_name(name: &str) -> Option<Hash> {
    let (hex, rest) = name.split_at_checked(64)?;
    let rest = rest.trim_suffix(ORPHAN_SUFFIX);
    let known = ["", ".zst", ".corrupted", ".zst.corrupted"].contains(&rest);
    known.then(|| Hash::from_hex(hex)).flatten()
}

pub(super) fn has_quarantine_suffix(name: &str) -> bool {
    name.ends_with(CORRUPTED_SUFFIX) || name.ends_with(ORPHAN_SUFFIX)
}

pub fn has_block_files(disk: &dyn Disk, dir: &str) -> Result<bool, DiskError> {
    let mut folders: Vec<String> =
        list_branches(disk, dir)?.iter().map(|first| format!("{dir}/blocks/{first:02x}")).collect();
    let mut has_file = false;
    while !has_file && let Some(folder) = folders.pop() {
        disk.scan(&folder, &mut |name, _| {
            folders.extend(parse_folder_name(name).map(|_| format!("{folder}/{name}")));
            has_file |= parse_file_name(name).is_some();
        })?;
    }
    Ok(has_file)
}

pub(super) struct BlockDirs {
    pub(super) disk: WatchedDisk,
    pub(super) dirs: Vec<BlockDir>,
    pub(super) reserve: Option<u64>,
    pub(super) database_device: OnceLock<u64>,
}

impl BlockDirs {
    /// Checks the directories, prepares new ones and wipes the files of unfinished writes.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        dirs: Vec<DataDir>,
        reserve: Option<u64>,
        used_before: bool,
        left_out: &BTreeMap<String, String>,
    ) -> Result<Self, BlockStoreError> {
        if dirs.is_empty() {
            return Err(BlockStoreError::NoDataDir);
        }
        if dirs.iter().all(|dir| dir.read_only) {
            log::warn!("all data directories are read-only: this node rejects new blocks");
        }
        for (i, dir) in dirs.iter().enumerate() {
            if dirs[..i].iter().any(|other| other.path == dir.path) {
                return Err(BlockStoreError::DuplicateDir { path: dir.path.clone() });
            }
        }
        let mut opened = Vec::with_capacity(dirs.len());
        for dir in &dirs {
            let path = dir.path.clone();
            let marker = format!("{}/{MARKER_FILE}", dir.path);
            let failed = |error| BlockStoreError::Disk { path: dir.path.clone(), error };
            let reason = left_out.get(&path).cloned();
            let has_marker = reason.is_some() || disk.stat(&marker).map_err(failed)?.is_some();
            if !has_marker && used_before {
                return Err(BlockStoreError::NoMarker { path, marker });
            }
            // In a read-only one, write nothing, not even a marker: the file system may be
            // read-only too.
            if !dir.read_only && reason.is_none() {
                prepare_data_dir(&*disk, &path, has_marker).map_err(failed)?;
            }
            let found = if reason.is_none() { disk.stat(&marker).map_err(failed)? } else { None };
            let watch =
                DirWatch::new(dir, found.map(|it| it.change_stamp), dirs.len() == 1, reason);
            opened.push(BlockDir::open(&*disk, dir, watch).map_err(failed)?);
        }
        let watches = opened.iter().map(|dir| Arc::clone(&dir.watch)).collect();
        let disk = WatchedDisk { inner: disk, dirs: watches };
        Ok(Self { disk, dirs: opened, reserve, database_device: OnceLock::new() })
    }

    /// The last measurement of a directory, if the directory shares its file system with the
    /// database.
    pub(super) fn find_database_disk(&self, index: usize) -> Option<FileSystemInfo> {
        let measured = self.dirs[index].measured.lock().unwrap_or_else(PoisonError::into_inner);
        match *measured {
            Some(Ok(info)) if self.database_device.get() == Some(&info.device) => Some(info),
            Some(_) | None => None,
        }
    }

    /// The directories in the block's order of preference. Writable ones come first, by weighted
    /// rendezvous hashing (Thaler and Ravishankar 1998, with the weights of Schindelhauer and
    /// Schomaker 2005), so that a new directory receives only its fair share. Read-only ones
    /// follow.
    pub(super) fn rank_dirs(&self, hash: Hash) -> Vec<usize> {
        let block = first_u64(&hash.0[8..]);
        let mut order: Vec<(usize, u64)> = (0..self.dirs.len())
            .map(|index| (index, minus_log2(mix_bits(block ^ self.dirs[index].placement_key))))
            .collect();
        order.sort_by(|(a, log_a), (b, log_b)| {
            let dir_a = &self.dirs[*a];
            let dir_b = &self.dirs[*b];
            // Score = capacity / log, greatest first. Multiplied out, because integers are the same
            // on every machine.
            let score_a = u128::from(dir_a.capacity) * u128::from(*log_b);
            let score_b = u128::from(dir_b.capacity) * u128::from(*log_a);
            let by_score = score_b.cmp(&score_a);
            dir_a.read_only.cmp(&dir_b.read_only).then(by_score).then(a.cmp(b))
        });
        order.into_iter().map(|(index, _)| index).collect()
    }

    /// Every path at which a file of this block may be, likeliest first.
    pub(super) fn candidate_paths(&self, hash: Hash) -> Vec<(usize, BlockEncoding, String)> {
        let order = self.rank_dirs(hash);
        let mut paths = Vec::with_capacity(4 * order.len());
        for is_usual in [true, false] {
            for index in &order {
                let dir = &self.dirs[*index];
                let folder = dir.folder_path_in(dir.has_leaves == is_usual, hash);
                let forms = [BlockEncoding::Plain, BlockEncoding::Zstd];
                paths.extend(forms.map(|form| (*index, form, join_file_name(&folder, hash, form))));
            }
        }
        paths
    }

    /// The space that may still be used, for each directory.
    pub(super) fn space_budget(&self) -> SpaceBudget<'_> {
        SpaceBudget {
            dirs: self,
            remaining: vec![None; self.dirs.len()],
            leaving: Vec::new(),
            failure: PeerError::Full,
        }
    }
}

/// Counts the space that one group of blocks uses. Groups on several threads do not see each
/// other's counts. They overdraw by threads × one group at most, a few dozen MiB, which the reserve
/// covers.
pub(super) struct SpaceBudget<'a> {
    dirs: &'a BlockDirs,
    /// Bytes and inodes.
    remaining: Vec<Option<(u64, u64)>>,
    /// The bytes that a rebalance is about to unlink. They cannot be allocated yet.
    leaving: Vec<u64>,
    /// Why a block has found no room. A dead disk is not full.
    pub(super) failure: PeerError,
}

impl SpaceBudget<'_> {
    /// Lets [`Self::is_spared`] count these bytes of each directory as free. Otherwise a group
    /// would move too many blocks off the database's disk, and the next rebalance some back.
    pub(super) fn with_leaving_bytes(self, leaving: Vec<u64>) -> Self {
        Self { leaving, ..self }
    }

    /// Takes `len` bytes from the first writable directory in the block's order that has room and
    /// is not in `refused`. Failing ones come last, after those that are [spared](Self::is_spared).
    pub(super) fn allocate(&mut self, hash: Hash, len: u64, refused: &[usize]) -> Option<usize> {
        let mut order = self.dirs.rank_dirs(hash);
        order.sort_by_cached_key(|index| {
            let is_failing = self.dirs.dirs[*index].watch.lock().is_failing;
            (is_failing, self.is_spared(*index, len))
        });
        let mut writable = order
            .into_iter()
            .filter(|index| !self.dirs.dirs[*index].read_only && !refused.contains(index));
        writable.find(|index| {
            let (bytes, inodes) = self.remaining_in(*index);
            let left = bytes.checked_sub(len).zip(inodes.checked_sub(INODES_PER_BLOCK));
            self.remaining[*index] = left.or(self.remaining[*index]);
            left.is_some()
        })
    }

    /// Whether a directory should leave its space to the database, because another disk has more. A
    /// full database refuses all uploads. Judges the state after `len` bytes have moved here, so
    /// that a rebalance does not move them back.
    pub(super) fn is_spared(&mut self, index: usize, len: u64) -> bool {
        let dirs = self.dirs;
        let Some(info) = dirs.find_database_disk(index) else { return false };
        let left = self.predict_free_bytes(index).saturating_sub(len);
        if left >= info.space.total / DATABASE_ROOM_DIVISOR {
            return false;
        }
        dirs.dirs.iter().enumerate().any(|(other, dir)| {
            let is_failing = dir.watch.lock().is_failing;
            if dir.read_only || is_failing || dirs.find_database_disk(other).is_some() {
                return false;
            }
            let (_, inodes) = self.remaining_in(other);
            inodes >= INODES_PER_BLOCK && self.predict_free_bytes(other).saturating_add(len) > left
        })
    }

    fn predict_free_bytes(&mut self, index: usize) -> u64 {
        let leaving = self.leaving.get(index).copied().unwrap_or(0);
        self.remaining_in(index).0.saturating_add(leaving)
    }

    fn remaining_in(&mut self, index: usize) -> (u64, u64) {
        if self.dirs.dirs[index].watch.find_refusals().is_refusing() {
            return (0, 0);
        }
        if let Some(left) = self.remaining[index] {
            return left;
        }
        let path = &self.dirs.dirs[index].path;
        let BlockDirs { disk, reserve, .. } = self.dirs;
        let left = disk
            .space(path)
            .and_then(|space| Ok((space.usable_bytes(*reserve), disk.count_spare_inodes(path)?)));
        let left = left.unwrap_or_else(|error| {
            self.failure = to_peer_error(path, error);
            (0, 0)
        });
        self.remaining[index] = Some(left);
        left
    }
}

fn prepare_data_dir(disk: &dyn Disk, path: &str, has_marker: bool) -> Result<(), DiskError> {
    let blocks = format!("{path}/blocks");
    let tmp = format!("{path}/tmp");
    disk.create_dir(&blocks)?;
    disk.create_dir(&tmp)?;
    // A NAS may add folders of its own. The temporary files of Mews end with a number.
    let is_own = |name: &str| {
        name == MARKER_FILE
            || name.rsplit_once('.').is_some_and(|(_, end)| end.parse::<u64>().is_ok())
    };
    for stale in disk.list(&tmp)?.iter().filter(|entry| is_own(&entry.name)) {
        disk.unlink(&format!("{tmp}/{}", stale.name))?;
    }
    if !has_marker {
        // A rename makes the marker complete or missing, never partial.
        let new = format!("{tmp}/{MARKER_FILE}");
        disk.create(&new, MARKER_TEXT)?;
        disk.sync(std::slice::from_ref(&new))?;
        disk.rename(&new, &format!("{path}/{MARKER_FILE}"))?;
    }
    // Include the directory's own name: the first start may just have created it.
    let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
    let parent = if parent.is_empty() && path.starts_with('/') { "/" } else { parent };
    disk.sync_dirs(&[path.to_owned(), parent.to_owned()])?;
    Ok(())
}

fn first_u64(bytes: &[u8]) -> u64 {
    bytes.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Spreads the bits of a number: the finalizer of splitmix64 (Steele, Lea and Flood 2014).
fn mix_bits(number: u64) -> u64 {
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

/// −log₂(x / 2⁶⁴) in units of 2⁻³², at least 1. Fixed point: floats may differ in the last bit
/// between machines.
fn minus_log2(x: u64) -> u64 {
    let x = x.max(1);
    let zeros = x.leading_zeros();
    // 1 ≤ m < 2, as a fixed-point number of 63 fractional bits. Squaring doubles the logarithm, bit
    // by bit.
    let mut m = x << zeros;
    let mut fraction = 0;
    for _ in 0..32 {
        let square = (u128::from(m) * u128::from(m)) >> 63;
        let carry = square >> 64 != 0;
        fraction = fraction << 1 | u64::from(carry);
        let square = if carry { square >> 1 } else { square };
        m = u64::try_from(square).expect("less than 2, hence below 2^64");
    }
    (u64::from(zeros + 1) << 32) - fraction
}
