//! The data directories: placement of blocks, file names, and the checks at startup.
//!
//! ```text
//! DIR/mews-marker               tells the directory from the empty mount point of an unmounted disk
//! DIR/blocks/ab/cd/<64 hex>     a block, plain; with .zst, compressed; with the suffix .corrupted, damaged; with .orphan, orphaned
//! DIR/tmp/<64 hex>.<n>          being written; wiped at every start
//! ```

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use mews_base::id::Hash;

use super::{
    BlockEncoding,
    disk::{Disk, DiskError, INODES_PER_BLOCK},
    files::{BlockStoreError, DataDir},
};

/// Suffix of damaged files.
pub(super) const CORRUPTED_SUFFIX: &str = ".corrupted";

/// Suffix of quarantined files whose block has no reference count.
pub(super) const ORPHAN_SUFFIX: &str = ".orphan";

/// The number of leaf folders `ab/cd` in a data directory.
pub(super) const LEAF_DIR_COUNT: usize = 1 << 16;

const MARKER_FILE: &str = "mews-marker";
const MARKER_TEXT: &[u8] =
    b"This directory holds blocks of a Mews store. Mews starts only if this file exists:\n without it, the disk is probably not mounted.\n";

pub(super) struct BlockDir {
    pub(super) path: String,
    capacity: u64,
    pub(super) read_only: bool,
    placement_key: u64,
    /// A bit for each leaf folder whose own name, and those of its parents, are known to be durable.
    durable_leaves: Vec<AtomicU64>,
    /// Whether the last write to it has failed.
    pub(super) is_failing: AtomicBool,
}

impl BlockDir {
    fn new(dir: DataDir) -> Self {
        let digest = Hash::of(dir.path.as_bytes());
        Self {
            placement_key: first_u64(&digest.0),
            path: dir.path,
            capacity: dir.capacity.max(1),
            read_only: dir.read_only,
            durable_leaves: (0..LEAF_DIR_COUNT / 64).map(|_| AtomicU64::new(0)).collect(),
            is_failing: AtomicBool::new(false),
        }
    }

    pub(super) fn blocks_path(&self) -> String {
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

    /// The path of a block's file, whether it exists or not.
    pub(super) fn file_path(&self, hash: Hash, form: BlockEncoding) -> String {
        let suffix = match form {
            BlockEncoding::Plain => "",
            BlockEncoding::Zstd => ".zst",
        };
        format!("{}/{hash}{suffix}", self.leaf_path(leaf_number(hash)))
    }

    pub(super) fn tmp_path(&self) -> String {
        format!("{}/tmp", self.path)
    }

    pub(super) fn is_leaf_durable(&self, leaf: u16) -> bool {
        self.durable_leaves[usize::from(leaf) / 64].load(Relaxed) & (1 << (leaf % 64)) != 0
    }

    pub(super) fn set_leaf_durable(&self, leaf: u16) {
        self.durable_leaves[usize::from(leaf) / 64].fetch_or(1 << (leaf % 64), Relaxed);
    }
}

pub(super) fn leaf_number(hash: Hash) -> u16 {
    u16::from_be_bytes([hash.0[0], hash.0[1]])
}

/// The block that a file in a leaf folder belongs to, set aside or not; `None` for a foreign file.
pub(super) fn parse_file_name(name: &str) -> Option<Hash> {
    let (hex, rest) = name.split_at_checked(64)?;
    let rest = rest.strip_suffix(ORPHAN_SUFFIX).unwrap_or(rest);
    let known = ["", ".zst", ".corrupted", ".zst.corrupted"].contains(&rest);
    known.then(|| Hash::from_hex(hex)).flatten()
}

pub fn has_block_files(disk: &dyn Disk, dir: &str) -> Result<bool, DiskError> {
    let blocks = format!("{dir}/blocks");
    for branch in disk.list(&blocks)? {
        let branch = format!("{blocks}/{}", branch.name);
        for leaf in disk.list(&branch)? {
            let files = disk.list(&format!("{branch}/{}", leaf.name))?;
            if files.iter().any(|file| parse_file_name(&file.name).is_some()) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

pub(super) struct BlockDirs {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dirs: Vec<BlockDir>,
    reserve: Option<u64>,
}

impl BlockDirs {
    /// Checks the directories, prepares new ones and wipes the files of unfinished writes.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        dirs: Vec<DataDir>,
        reserve: Option<u64>,
        used_before: bool,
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
        for dir in &dirs {
            let (path, marker) = (dir.path.clone(), format!("{}/{MARKER_FILE}", dir.path));
            let failed = |error| BlockStoreError::Disk { path: dir.path.clone(), error };
            let has_marker = disk.stat(&marker).map_err(failed)?.is_some();
            if !has_marker && used_before {
                return Err(BlockStoreError::NoMarker { path, marker });
            }
            // In a read-only one, write nothing, not even a marker: the file system may be read-only too.
            if !dir.read_only {
                prepare_data_dir(&*disk, &path, has_marker).map_err(failed)?;
            }
        }
        let dirs = dirs.into_iter().map(BlockDir::new).collect();
        Ok(Self { disk, dirs, reserve })
    }

    /// The directories in the block's order of preference. Writable ones come first, by weighted rendezvous hashing
    /// (Thaler and Ravishankar 1998, with the weights of Schindelhauer and Schomaker 2005), so that a new directory
    /// receives only its fair share. Read-only ones follow.
    pub(super) fn rank_dirs(&self, hash: Hash) -> Vec<usize> {
        let block = first_u64(&hash.0[8..]);
        let mut order: Vec<(usize, u64)> = (0..self.dirs.len())
            .map(|index| (index, minus_log2(mix_bits(block ^ self.dirs[index].placement_key))))
            .collect();
        order.sort_by(|(a, log_a), (b, log_b)| {
            let (dir_a, dir_b) = (&self.dirs[*a], &self.dirs[*b]);
            // Score = capacity / log, greatest first. Multiplied out, because integers are the same on every machine.
            let score_a = u128::from(dir_a.capacity) * u128::from(*log_b);
            let score_b = u128::from(dir_b.capacity) * u128::from(*log_a);
            let by_score = score_b.cmp(&score_a);
            dir_a.read_only.cmp(&dir_b.read_only).then(by_score).then(a.cmp(b))
        });
        order.into_iter().map(|(index, _)| index).collect()
    }

    /// Every path at which a file of this block may be, likeliest first.
    pub(super) fn candidate_paths(&self, hash: Hash) -> Vec<(usize, BlockEncoding, String)> {
        let forms = [BlockEncoding::Plain, BlockEncoding::Zstd];
        let order = self.rank_dirs(hash).into_iter();
        order
            .flat_map(|index| {
                forms.map(|form| (index, form, self.dirs[index].file_path(hash, form)))
            })
            .collect()
    }

    /// The space that may still be used, for each directory.
    pub(super) fn space_budget(&self) -> SpaceBudget<'_> {
        SpaceBudget { dirs: self, remaining: vec![None; self.dirs.len()] }
    }
}

/// Counts the space that one group of blocks uses. Groups on several threads do not see each other's counts. They
/// overdraw by threads × one group at most, a few dozen MiB, which the reserve covers.
pub(super) struct SpaceBudget<'a> {
    dirs: &'a BlockDirs,
    /// Bytes and inodes.
    remaining: Vec<Option<(u64, u64)>>,
}

impl SpaceBudget<'_> {
    /// Takes `len` bytes from the first writable directory in the block's order that has room and is not in `refused`.
    pub(super) fn allocate(&mut self, hash: Hash, len: u64, refused: &[usize]) -> Option<usize> {
        let order = self.dirs.rank_dirs(hash).into_iter();
        let mut writable =
            order.filter(|index| !self.dirs.dirs[*index].read_only && !refused.contains(index));
        writable.find(|index| {
            let (bytes, inodes) = self.remaining_in(*index);
            let left = bytes.checked_sub(len).zip(inodes.checked_sub(INODES_PER_BLOCK));
            self.remaining[*index] = left.or(self.remaining[*index]);
            left.is_some()
        })
    }

    fn remaining_in(&mut self, index: usize) -> (u64, u64) {
        if let Some(left) = self.remaining[index] {
            return left;
        }
        let path = &self.dirs.dirs[index].path;
        let BlockDirs { disk, reserve, .. } = self.dirs;
        let left = disk
            .space(path)
            .and_then(|space| Ok((space.usable_bytes(*reserve), disk.count_spare_inodes(path)?)));
        let left = left.unwrap_or_else(|error| {
            log::error!("data directory {path}: {error}; no more blocks are written to it");
            (0, 0)
        });
        self.remaining[index] = Some(left);
        left
    }
}

fn prepare_data_dir(disk: &dyn Disk, path: &str, has_marker: bool) -> Result<(), DiskError> {
    let (blocks, tmp) = (format!("{path}/blocks"), format!("{path}/tmp"));
    disk.create_dir(&blocks)?;
    disk.create_dir(&tmp)?;
    for stale in disk.list(&tmp)? {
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

/// −log₂(x / 2⁶⁴) in units of 2⁻³², at least 1. Fixed point: floats may differ in the last bit between machines.
fn minus_log2(x: u64) -> u64 {
    let x = x.max(1);
    let zeros = x.leading_zeros();
    // 1 ≤ m < 2, as a fixed-point number of 63 fractional bits. Squaring doubles the logarithm, bit by bit.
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
