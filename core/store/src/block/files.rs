//! The block store of one node: files named by the hash of their contents, over an injected
//! [`Disk`].
//!
//! Its guarantees, whatever the moment of a crash or a power failure:
//! - a block that [`BlockStore::store`] has accepted exists afterwards (unless `data_fsync = off`);
//! - a file under a block's name that does not hold that block is never returned: every read is
//!   verified;
//! - a block that is pinned, or that a row counts, is never unlinked.
//!
//! After a crash, some files may be orphans: no row counts them. See `orphans`. `write` stores
//! blocks, and `deferred` syncs those that the journal keeps until then.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64},
    },
};

use bytes::Bytes;
use mews_base::{error::PeerError, id::Hash, metrics::Metrics, time::Timestamp};

use super::{
    BlockEncoding, LoadForm, Payload,
    chore::BlockHealth,
    dirs::{BlockDirs, CORRUPTED_SUFFIX, ORPHAN_SUFFIX},
    disk::{Disk, DiskError},
    encoding::{DecodeBlockError, decode_block_as},
    fresh::FreshBlocks,
    hash_cache::{HASH_CACHE_BYTES_MIN, HashCache},
    pins::PinCounts,
};
use crate::StoreError;

pub use super::pins::BlockPin;

/// A directory that holds blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDir {
    /// Relative to the disk's root, or absolute. Without a slash at its end.
    pub path: String,
    /// Its share of the blocks, relative to the other directories' capacities. In bytes, by
    /// convention.
    pub capacity: u64,
    /// Blocks in it are read and reaped, but new ones are stored elsewhere.
    pub read_only: bool,
}

/// When blocks become durable: `data_fsync` in the configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DataFsync {
    /// Blocks that arrive together share their syncs, and small ones use the journal's. An
    /// acknowledged block survives power loss.
    #[default]
    Batch,
    /// Each block has a sync of its own. An acknowledged block survives power loss.
    Each,
    /// No syncs. An acknowledged block survives a kill of the process, but not power loss.
    Off,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockStoreOptions {
    pub fsync: DataFsync,
    /// Bytes that stay free on each file system, so that deletes still work when it is full. By
    /// default as much as [`Space::reserved_bytes`](super::disk::Space::reserved_bytes) says.
    pub reserve: Option<u64>,
    /// Whether the database counts blocks ([`has_block_counts`](crate::read::has_block_counts)).
    /// Then a data directory without its marker file is an unmounted disk, and the store does not
    /// open.
    pub used_before: bool,
    /// The bytes of a whole block. A directory without room for one is full.
    pub block_size: u32,
}

/// Why the block store does not open.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockStoreError {
    #[error("no data directory; set `data_dir`")]
    NoDataDir,
    /// One directory is configured twice.
    #[error("data directory {path} is configured twice")]
    DuplicateDir { path: String },
    /// The directory has lost its marker since the store last ran.
    #[error(
        "data directory {path} has no marker file. Check that its disk is mounted. For a new, \
         empty directory, create the file {marker}, then start again"
    )]
    NoMarker {
        path: String,
        /// The path of the missing marker.
        marker: String,
    },
    /// The directory cannot be read or prepared.
    #[error("data directory {path}: {error}")]
    Disk { path: String, error: DiskError },
}

/// Whether a row counts this block now, not in an older snapshot:
/// [`Table::BlockCount`](crate::Table::BlockCount) has a row for it. Called while the block cannot
/// be pinned.
pub type ReferenceCheck<'a> = &'a dyn Fn(Hash) -> Result<bool, StoreError>;

/// The block store. All methods block on the disk. Many threads may call them.
pub struct BlockStore {
    pub(super) dirs: BlockDirs,
    pub(super) pins: Arc<PinCounts>,
    pub(super) fsync: DataFsync,
    pub(super) block_size: u32,
    /// Makes the names of temporary files unique.
    pub(super) next_tmp_id: AtomicU64,
    /// False while the database has stashed blocks.
    pub(super) may_defer: AtomicBool,
    /// Held while a group of blocks moves between directories.
    pub(super) rebalancing: Mutex<()>,
    pub(super) fresh_blocks: FreshBlocks,
    pub(super) hash_cache: HashCache,
    pub(super) metrics: Arc<Metrics>,
}

/// Verifies the bytes of a block's file, and makes the result of a load from them.
pub(super) type FileDecoder<'a, T> =
    &'a dyn Fn(BlockEncoding, Bytes) -> Result<T, DecodeBlockError>;

pub(super) enum FileState<T> {
    Missing,
    Damaged(String),
    Intact(T),
}

/// What a read does with a damaged file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnDamage {
    Keep,
    /// Renames it, with the suffix `.corrupted`.
    Quarantine,
}

impl BlockStore {
    /// Opens the data directories: checks their markers, writes them on the first start, and wipes
    /// temporary files. The time does not depend on the number of blocks.
    pub fn open(
        disk: Arc<dyn Disk>,
        dirs: Vec<DataDir>,
        options: BlockStoreOptions,
    ) -> Result<Self, BlockStoreError> {
        Self::open_without(disk, dirs, options, &BTreeMap::new())
    }

    /// Like [`BlockStore::open`], but never touches the paths in `left_out`. They are missing, for
    /// the given reasons.
    pub fn open_without(
        disk: Arc<dyn Disk>,
        dirs: Vec<DataDir>,
        options: BlockStoreOptions,
        left_out: &BTreeMap<String, String>,
    ) -> Result<Self, BlockStoreError> {
        let BlockStoreOptions { fsync, reserve, used_before, block_size } = options;
        Ok(Self {
            dirs: BlockDirs::open(disk, dirs, reserve, used_before, left_out)?,
            may_defer: AtomicBool::new(true),
            rebalancing: Mutex::default(),
            fresh_blocks: FreshBlocks::default(),
            hash_cache: HashCache::new(HASH_CACHE_BYTES_MIN),
            pins: Arc::default(),
            fsync,
            block_size,
            next_tmp_id: AtomicU64::new(0),
            metrics: Arc::default(),
        })
    }

    #[must_use]
    pub fn with_metrics(self, metrics: Arc<Metrics>) -> Self {
        Self { metrics, ..self }
    }

    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Keeps the block's files from being unlinked for as long as the pin lives.
    /// `PeerEffect::StoreBlock` holds one from before [`BlockStore::store`] until the rows that
    /// refer to the block are committed.
    pub fn pin(&self, hash: Hash) -> BlockPin {
        self.pins.pin(hash)
    }

    /// Like [`BlockStore::pin`], but never waits for a disk. `None` while the block's files are
    /// being unlinked or set aside.
    ///
    /// # Errors
    /// That may never end, because a directory is stalled.
    pub fn try_pin(&self, hash: Hash) -> Result<Option<BlockPin>, PeerError> {
        match self.pins.try_pin(hash) {
            None if self.has_stalled_dir() => {
                Err(PeerError::Disk(format!("block {hash} waits for a disk that does not answer")))
            }
            pin => Ok(pin),
        }
    }

    /// An unlink that has begun has not seen later references, so nobody may rely on the file until
    /// it is over.
    pub(super) fn wait_for_unlink(&self, hash: Hash) -> Result<(), PeerError> {
        drop(self.try_pin(hash)?.unwrap_or_else(|| self.pin(hash)));
        Ok(())
    }

    /// Names the device of the metadata database, so that blocks leave room there. An open database
    /// never moves.
    pub fn set_database_device(&self, device: u64) {
        self.dirs.database_device.get_or_init(|| device);
    }

    pub fn dir_count(&self) -> usize {
        self.dirs.dirs.len()
    }

    /// The index of the data directory that a block belongs to. If that one is full or fails,
    /// another one takes it.
    pub fn preferred_dir(&self, hash: Hash) -> usize {
        self.dirs.rank_dirs(hash)[0]
    }

    /// Reads a block and verifies it. The result is in [`BlockEncoding::Plain`].
    ///
    /// Errors: [`PeerError::Missing`]; [`PeerError::Corrupt`] if every file of it is damaged;
    /// [`PeerError::Disk`].
    ///
    /// Damaged files stay. A reader may be cancelled before it queues the repair, and nobody would
    /// know of the gap.
    pub fn load(&self, hash: Hash) -> Result<Payload, PeerError> {
        self.load_as(hash, LoadForm::Plain)
    }

    /// [`BlockStore::load`], with the result in the `wanted` form.
    pub fn load_as(&self, hash: Hash, wanted: LoadForm) -> Result<Payload, PeerError> {
        let decode = |form, stored| decode_block_as(hash, form, stored, wanted);
        self.load_with(hash, &decode, OnDamage::Keep)
    }

    pub(super) fn load_with<T>(
        &self,
        hash: Hash,
        decode: FileDecoder<T>,
        on_damage: OnDamage,
    ) -> Result<T, PeerError> {
        let loaded = match self.try_load(hash, decode, on_damage) {
            Err(PeerError::Missing | PeerError::Corrupt) if self.restore_orphan(hash)? => {
                self.try_load(hash, decode, on_damage)
            }
            // A pass may miss a block that is being moved: not yet in the first directory, no
            // longer in the second.
            Err(PeerError::Missing) if self.dirs.dirs.len() > 1 => {
                self.try_load(hash, decode, on_damage)
            }
            done => done,
        };
        if matches!(loaded, Err(PeerError::Missing)) {
            // Its disk may have been unmounted within the last second.
            self.dirs.disk.recheck_markers()?;
        }
        loaded
    }

    fn try_load<T>(
        &self,
        hash: Hash,
        decode: FileDecoder<T>,
        on_damage: OnDamage,
    ) -> Result<T, PeerError> {
        let mut error = PeerError::Missing;
        for (_, form, file) in self.dirs.candidate_paths(hash) {
            match self.read_and_verify(form, &file, decode) {
                Ok(FileState::Intact(payload)) => return Ok(payload),
                Ok(FileState::Missing) => {}
                Ok(FileState::Damaged(reason)) if on_damage == OnDamage::Keep => {
                    log::error!("{file}: {reason}");
                    error = PeerError::Corrupt;
                }
                Ok(FileState::Damaged(reason)) => {
                    match self.quarantine_damaged(hash, form, &file, decode, &reason) {
                        Some(payload) => return Ok(payload),
                        None => error = PeerError::Corrupt,
                    }
                }
                Err(failure @ DiskError::Skipped(_)) => error = to_peer_error(&file, failure),
                Err(failure) => {
                    log::error!("{file}: {failure}");
                    error = to_peer_error(&file, failure);
                }
            }
        }
        Err(error)
    }

    /// Which of these blocks have a file, unverified. Fails if one may be in a directory that does
    /// not work.
    pub fn has_files(&self, blocks: &[Hash]) -> Result<Vec<bool>, PeerError> {
        blocks.iter().map(|hash| Ok(self.find_file_date(*hash)?.is_some())).collect()
    }

    /// When a file of this block was written; `None` if it has none. Restores an orphan.
    pub(super) fn find_file_date(&self, hash: Hash) -> Result<Option<Timestamp>, PeerError> {
        self.wait_for_unlink(hash)?;
        match self.stat_block(hash)? {
            None if self.restore_orphan(hash)? => self.stat_block(hash),
            found => Ok(found),
        }
    }

    pub(super) fn stat_block(&self, hash: Hash) -> Result<Option<Timestamp>, PeerError> {
        let mut failure = None;
        for (_, _, file) in self.dirs.candidate_paths(hash) {
            match self.dirs.disk.stat(&file) {
                // No block is empty, but a power failure leaves empty files.
                Ok(Some(entry)) if entry.len > 0 => return Ok(Some(Timestamp(entry.modified))),
                Ok(_) => {}
                Err(error) => failure = Some(to_peer_error(&file, error)),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Which of these blocks have a file that other nodes may rely on. A power failure can leave a
    /// torn file of a write that was never acknowledged. So a file is verified and synced, unless
    /// the node [has accepted](crate::read::has_accepted_block) it.
    pub fn holds_blocks(
        &self,
        blocks: &[Hash],
        is_accepted: &dyn Fn(Hash) -> Result<bool, StoreError>,
    ) -> Result<Vec<bool>, PeerError> {
        let mut held = self.has_files(blocks)?;
        for (hash, held) in blocks.iter().zip(&mut held).filter(|(_, held)| **held) {
            if !is_accepted(*hash)? {
                *held = self.verify_and_sync(*hash)? == BlockHealth::Sound;
            }
        }
        Ok(held)
    }

    /// Unlinks blocks that a commit has [reaped](crate::Applied::reaped), after that commit. Pinned
    /// blocks stay, as do those that are counted again. Returns the number of blocks unlinked, or
    /// the first error; an error does not stop the others.
    pub fn unlink_reaped(
        &self,
        hashes: &[Hash],
        is_referenced: ReferenceCheck,
    ) -> Result<usize, PeerError> {
        let mut unlinked = 0;
        let mut first_error = None;
        for hash in hashes {
            let removed = self.pins.unless_pinned(*hash, 0, || {
                if is_referenced(*hash)? {
                    return Ok(false);
                }
                self.unlink_all(*hash)
            });
            match removed.unwrap_or(Ok(false)) {
                Ok(removed) => unlinked += usize::from(removed),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        first_error.map_or(Ok(unlinked), Err)
    }

    /// Unlinks every file of a block, those that were set aside included. Returns whether there was
    /// any.
    pub(super) fn unlink_all(&self, hash: Hash) -> Result<bool, PeerError> {
        let mut any = false;
        let mut failure = None;
        for (_, _, file) in self.dirs.candidate_paths(hash) {
            let damaged = format!("{file}{CORRUPTED_SUFFIX}");
            let orphaned = [&file, &damaged].map(|file| format!("{file}{ORPHAN_SUFFIX}"));
            for file in orphaned.into_iter().chain([damaged, file]) {
                match self.dirs.disk.unlink(&file) {
                    Ok(()) => any = true,
                    Err(DiskError::NotFound) => {}
                    Err(error) => failure = Some(to_peer_error(&file, error)),
                }
            }
        }
        if any {
            self.metrics.blocks.deleted.increment();
        }
        failure.map_or(Ok(any), Err)
    }

    pub(super) fn unlink_quarantined(&self, hash: Hash) -> Result<(), PeerError> {
        let places = self.dirs.candidate_paths(hash).into_iter();
        let suffixes = [
            CORRUPTED_SUFFIX.to_owned(),
            ORPHAN_SUFFIX.to_owned(),
            format!("{CORRUPTED_SUFFIX}{ORPHAN_SUFFIX}"),
        ];
        for file in
            places.flat_map(|(_, _, file)| suffixes.each_ref().map(|end| format!("{file}{end}")))
        {
            match self.dirs.disk.unlink(&file) {
                Ok(()) => log::info!("{file}: deleted, because the block is intact again"),
                Err(DiskError::NotFound | DiskError::Skipped(_)) => {}
                Err(error) => return Err(to_peer_error(&file, error)),
            }
        }
        Ok(())
    }

    pub(super) fn is_quarantined(&self, hash: Hash) -> Result<bool, PeerError> {
        for (_, _, file) in self.dirs.candidate_paths(hash) {
            let file = format!("{file}{CORRUPTED_SUFFIX}");
            if self.modified_time(&file)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn read_and_verify<T>(
        &self,
        form: BlockEncoding,
        file: &str,
        decode: FileDecoder<T>,
    ) -> Result<FileState<T>, DiskError> {
        let stored = match self.dirs.disk.read_block(file) {
            Ok(stored) => stored,
            Err(DiskError::NotFound) => return Ok(FileState::Missing),
            Err(error) => return Err(error),
        };
        self.metrics.blocks.bytes_read.add(stored.len() as u64);
        Ok(match decode(form, stored) {
            Ok(payload) => FileState::Intact(payload),
            Err(error) => FileState::Damaged(error.to_string()),
        })
    }

    /// Renames a damaged file. If a writer has just replaced it, returns the sound block instead.
    /// The file stays if a writer is about to replace it, or if it cannot be renamed; then the next
    /// read finds it damaged again.
    fn quarantine_damaged<T>(
        &self,
        hash: Hash,
        form: BlockEncoding,
        file: &str,
        decode: FileDecoder<T>,
        reason: &str,
    ) -> Option<T> {
        let found = self.pins.unless_pinned(hash, 0, || {
            let found = self.read_and_verify(form, file, decode)?;
            if let FileState::Damaged(_) = found {
                log::error!("{file}: {reason}; set aside as {file}{CORRUPTED_SUFFIX}");
                // A power failure leaves empty files of unacknowledged writes on a sound disk.
                if self.dirs.disk.stat(file)?.is_some_and(|entry| entry.len > 0) {
                    self.dirs.disk.find_dir(file).lock().errors.checksum += 1;
                }
                self.dirs.disk.rename(file, &format!("{file}{CORRUPTED_SUFFIX}"))?;
                self.metrics.blocks.corrupted.increment();
            }
            Ok(found)
        });
        match found {
            Some(Ok(FileState::Intact(payload))) => Some(payload),
            Some(Ok(FileState::Damaged(_) | FileState::Missing)) | None => None,
            Some(Err(error)) => {
                let error: DiskError = error;
                log::error!("{file}: {reason}; cannot set it aside: {error}");
                None
            }
        }
    }
}

pub(super) fn to_peer_error(path: &str, error: DiskError) -> PeerError {
    match error {
        DiskError::NoSpace => PeerError::Full,
        DiskError::NotFound | DiskError::Skipped(_) | DiskError::Other(_) => {
            PeerError::Disk(format!("{path}: {error}"))
        }
    }
}
