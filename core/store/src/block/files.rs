//! The block store of one node: files named by the hash of their contents, over an injected [`Disk`].
//!
//! Its guarantees, whatever the moment of a crash or a power failure:
//! - a block that [`Files::store`] has accepted exists afterwards (unless `data_fsync = off`);
//! - a file under a block's name that does not hold that block is never returned: every read is verified;
//! - a block that is pinned, or that a row counts, is never unlinked.
//!
//! After a crash, some files may be orphans: no row counts them. See `orphans`.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

pub use super::pins::Pin;
use super::{
    Form, Payload,
    dirs::{CORRUPTED, Dir, Dirs, ORPHANED, Room, leaf_of},
    disk::{Disk, DiskError, SYNCFS_FROM},
    encoding::{BLOCK_MAX, decode_block},
    pins::Pins,
};
use crate::StoreError;
use mews_base::{error::PeerError, id::Hash, metrics::Metrics};

/// A directory that holds blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDir {
    /// Relative to the disk's root, or absolute. Without a slash at its end.
    pub path: String,
    /// Its share of the blocks, relative to the other directories' capacities. In bytes, by convention.
    pub capacity: u64,
    /// Blocks in it are read and reaped, but new ones are stored elsewhere.
    pub read_only: bool,
}

/// When blocks become durable: `data_fsync` in the configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DataFsync {
    /// Blocks that arrive together share their syncs. An acknowledged block survives power loss.
    #[default]
    Batch,
    /// Each block has a sync of its own. An acknowledged block survives power loss.
    Each,
    /// No syncs. An acknowledged block survives a kill of the process, but not power loss.
    Off,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilesOptions {
    pub fsync: DataFsync,
    /// Bytes that stay free on each file system, so that deletes still work when it is full. By default as much as
    /// [`Space::reserve`](super::disk::Space::reserve) says.
    pub reserve: Option<u64>,
    /// Whether the database counts blocks ([`holds_blocks`](crate::read::holds_blocks)). Then a data directory without
    /// its marker file is an unmounted disk, and the store does not open.
    pub used_before: bool,
}

/// Why the block store does not open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilesError {
    None,
    /// One directory is configured twice.
    Twice {
        path: String,
    },
    /// The directory has lost its marker since the store last ran.
    NoMarker {
        path: String,
        /// The path of the missing marker.
        marker: String,
    },
    /// The directory cannot be read or prepared.
    Disk {
        path: String,
        error: DiskError,
    },
}

impl std::fmt::Display for FilesError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::None => write!(f, "no data directory; set `data_dir`"),
            Self::Twice { path } => write!(f, "data directory {path} is configured twice"),
            Self::NoMarker { path, marker } => write!(
                f,
                "data directory {path} has no marker file. Check that its disk is mounted. For a new, empty directory, create the file {marker}, then start again"
            ),
            Self::Disk { path, error } => write!(f, "data directory {path}: {error}"),
        }
    }
}

impl std::error::Error for FilesError {}

/// Whether a row counts this block now, not in an older snapshot: [`Table::BlockCount`](crate::Table::BlockCount) has a
/// row for it. Called while the pins are locked.
pub type Counted<'a> = &'a dyn Fn(Hash) -> Result<bool, StoreError>;

/// The block store. All methods block on the disk. Many threads may call them.
pub struct Files {
    pub(super) dirs: Dirs,
    pub(super) pins: Arc<Pins>,
    pub(super) fsync: DataFsync,
    /// Makes the names of temporary files unique.
    next_tmp: AtomicU64,
    metrics: Arc<Metrics>,
}

/// A block's file that is written, but not yet synced and renamed into place.
struct Piece {
    /// Its index in the group.
    index: usize,
    hash: Hash,
    /// The temporary file; `None` if a sound file existed before.
    tmp: Option<String>,
    file: String,
}

impl Piece {
    /// The file that has the bytes now.
    fn written(&self) -> &String {
        self.tmp.as_ref().unwrap_or(&self.file)
    }
}

enum Found {
    Nothing,
    Damaged(String),
    Sound(Payload),
}

impl Files {
    /// Opens the data directories: checks their markers, writes them on the first start, and wipes temporary files. The
    /// time does not depend on the number of blocks.
    pub fn open(
        disk: Arc<dyn Disk>,
        dirs: Vec<DataDir>,
        options: FilesOptions,
    ) -> Result<Self, FilesError> {
        let FilesOptions { fsync, reserve, used_before } = options;
        Ok(Self {
            dirs: Dirs::open(disk, dirs, reserve, used_before)?,
            pins: Arc::default(),
            fsync,
            next_tmp: AtomicU64::new(0),
            metrics: Arc::default(),
        })
    }

    #[must_use]
    pub fn metered(self, metrics: Arc<Metrics>) -> Self {
        Self { metrics, ..self }
    }

    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Keeps the block's files from being unlinked for as long as the pin lives. `Effect::StoreBlock` holds one from
    /// before [`Files::store`] until the rows that refer to the block are committed.
    pub fn pin(&self, hash: Hash) -> Pin {
        self.pins.pin(hash)
    }

    pub fn dirs(&self) -> usize {
        self.dirs.dirs.len()
    }

    /// The index of the data directory that a block belongs to. If that one is full or fails, another one takes it.
    pub fn dir_of(&self, hash: Hash) -> usize {
        self.dirs.order(hash)[0]
    }

    /// Stores blocks, with shared syncs unless configured otherwise, and returns a result for each, in order. An
    /// existing file is compared, and synced like a new one: it may be from a write that was never acknowledged.
    ///
    /// Errors: [`PeerError::Full`] if only the reserve is left, [`PeerError::Disk`].
    pub fn store(&self, blocks: &[Payload]) -> Vec<Result<(), PeerError>> {
        let _pins: Vec<Pin> = blocks.iter().map(|block| self.pin(block.hash())).collect();
        match self.fsync {
            DataFsync::Batch | DataFsync::Off => self.store_group(blocks),
            DataFsync::Each => blocks
                .iter()
                .flat_map(|block| self.store_group(std::slice::from_ref(block)))
                .collect(),
        }
    }

    /// Whether this data directory cannot be written to. If its last write has failed, this writes a test file: other
    /// writes may not follow soon.
    pub fn fails(&self, path: &str) -> bool {
        let failed = |dir: &&Dir| dir.path == path && dir.fails.load(Relaxed);
        self.dirs.dirs.iter().filter(failed).any(|dir| {
            let fails = self.try_write(dir).is_err();
            dir.fails.store(fails, Relaxed);
            fails
        })
    }

    fn try_write(&self, dir: &Dir) -> Result<(), DiskError> {
        let tmp = format!("{}/trial.{}", dir.tmp(), self.next_tmp.fetch_add(1, Relaxed));
        let disk = &self.dirs.disk;
        let written =
            disk.create(&tmp, b"trial").and_then(|()| disk.sync(std::slice::from_ref(&tmp)));
        self.discard(&tmp);
        written
    }

    /// Reads a block and verifies it. The result is in [`Form::Plain`].
    ///
    /// Errors: [`PeerError::Missing`]; [`PeerError::Corrupt`] if every file of it was damaged (they are set aside, with
    /// the suffix `.corrupted`); [`PeerError::Disk`].
    pub fn load(&self, hash: Hash) -> Result<Payload, PeerError> {
        match self.load_pass(hash) {
            Err(PeerError::Missing | PeerError::Corrupt) if self.bring_back(hash)? => {
                self.load_pass(hash)
            }
            // A pass may miss a block that is being moved: not yet in the first directory, no longer in the second.
            Err(PeerError::Missing) if self.dirs.dirs.len() > 1 => self.load_pass(hash),
            done => done,
        }
    }

    fn load_pass(&self, hash: Hash) -> Result<Payload, PeerError> {
        let mut error = PeerError::Missing;
        for (_, form, file) in self.dirs.places(hash) {
            match self.look(hash, form, &file) {
                Ok(Found::Sound(payload)) => return Ok(payload),
                Ok(Found::Nothing) => {}
                Ok(Found::Damaged(reason)) => match self.set_aside(hash, form, &file, &reason) {
                    Some(payload) => return Ok(payload),
                    None => error = PeerError::Corrupt,
                },
                Err(failure) => {
                    log::error!("{file}: {failure}");
                    error = failed(&file, failure);
                }
            }
        }
        Err(error)
    }

    /// Which of these blocks have a file, unverified.
    pub fn holds(&self, blocks: &[Hash]) -> Result<Vec<bool>, PeerError> {
        let held = |hash: &Hash| {
            for (_, _, file) in self.dirs.places(*hash) {
                match self.dirs.disk.stat(&file) {
                    Ok(Some(_)) => return Ok(true),
                    Ok(None) => {}
                    Err(error) => return Err(failed(&file, error)),
                }
            }
            self.bring_back(*hash)
        };
        blocks.iter().map(held).collect()
    }

    /// Unlinks blocks that a commit has [reaped](crate::Applied::reaped), after that commit. Pinned blocks stay, as do
    /// those that are counted again. Returns the number of blocks unlinked, or the first error; an error does not stop
    /// the others.
    pub fn unlink_reaped(&self, hashes: &[Hash], counted: Counted) -> Result<usize, PeerError> {
        let mut unlinked = 0;
        let mut first_error = None;
        for hash in hashes {
            let removed = self.pins.unless_pinned(*hash, 0, || {
                if counted(*hash).map_err(PeerError::Store)? {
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

    /// Unlinks every file of a block, those that were set aside included. Returns whether there was any.
    pub(super) fn unlink_all(&self, hash: Hash) -> Result<bool, PeerError> {
        let mut any = false;
        for (_, _, file) in self.dirs.places(hash) {
            let damaged = format!("{file}{CORRUPTED}");
            let orphaned = [&file, &damaged].map(|file| format!("{file}{ORPHANED}"));
            for file in orphaned.into_iter().chain([damaged, file]) {
                match self.dirs.disk.unlink(&file) {
                    Ok(()) => any = true,
                    Err(DiskError::NotFound) => {}
                    Err(error) => return Err(failed(&file, error)),
                }
            }
        }
        if any {
            self.metrics.blocks.deleted.increment();
        }
        Ok(any)
    }

    pub(super) fn unlink_set_aside(&self, hash: Hash) -> Result<(), PeerError> {
        let places = self.dirs.places(hash).into_iter();
        let aside = [CORRUPTED.to_owned(), ORPHANED.to_owned(), format!("{CORRUPTED}{ORPHANED}")];
        for file in
            places.flat_map(|(_, _, file)| aside.each_ref().map(|end| format!("{file}{end}")))
        {
            match self.dirs.disk.unlink(&file) {
                Ok(()) => log::info!("{file}: deleted, because the block is intact again"),
                Err(DiskError::NotFound) => {}
                Err(error) => return Err(failed(&file, error)),
            }
        }
        Ok(())
    }

    pub(super) fn is_set_aside(&self, hash: Hash) -> Result<bool, PeerError> {
        for (_, _, file) in self.dirs.places(hash) {
            let file = format!("{file}{CORRUPTED}");
            if self.dirs.disk.stat(&file).map_err(|error| failed(&file, error))?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn look(&self, hash: Hash, form: Form, file: &str) -> Result<Found, DiskError> {
        let stored = match self.dirs.disk.read(file) {
            Ok(stored) => stored,
            Err(DiskError::NotFound) => return Ok(Found::Nothing),
            Err(error) => return Err(error),
        };
        self.metrics.blocks.read.add(stored.len() as u64);
        Ok(match decode_block(hash, form, stored.into(), BLOCK_MAX) {
            Ok(payload) => Found::Sound(payload),
            Err(error) => Found::Damaged(error.to_string()),
        })
    }

    /// Renames a damaged file. If a writer has just replaced it, returns the sound block instead. The file stays if a
    /// writer is about to replace it, or if it cannot be renamed; then the next read finds it damaged again.
    fn set_aside(&self, hash: Hash, form: Form, file: &str, reason: &str) -> Option<Payload> {
        let found = self.pins.unless_pinned(hash, 0, || {
            let found = self.look(hash, form, file)?;
            if let Found::Damaged(_) = found {
                log::error!("{file}: {reason}; set aside as {file}{CORRUPTED}");
                self.dirs.disk.rename(file, &format!("{file}{CORRUPTED}"))?;
                self.metrics.blocks.corrupted.increment();
            }
            Ok(found)
        });
        match found {
            Some(Ok(Found::Sound(payload))) => Some(payload),
            Some(Ok(Found::Damaged(_) | Found::Nothing)) | None => None,
            Some(Err(error)) => {
                let error: DiskError = error;
                log::error!("{file}: {reason}; cannot set it aside: {error}");
                None
            }
        }
    }

    fn store_group(&self, blocks: &[Payload]) -> Vec<Result<(), PeerError>> {
        let mut results = vec![Ok(()); blocks.len()];
        let mut firsts = BTreeMap::new();
        let mut room = self.dirs.room();
        let mut by_dir: BTreeMap<usize, Vec<Piece>> = BTreeMap::new();
        // In a small group, each file waits for the device anyway. A slow device gets large groups, and writes their
        // files in parallel.
        let is_direct = self.fsync != DataFsync::Off && blocks.len() < SYNCFS_FROM;
        for (index, block) in blocks.iter().enumerate() {
            if firsts.contains_key(&block.hash()) {
                continue;
            }
            firsts.insert(block.hash(), index);
            match self.begin(index, block, &mut room, is_direct) {
                Ok((dir, piece)) => by_dir.entry(dir).or_default().push(piece),
                Err(error) => results[index] = Err(error),
            }
        }
        // One directory after the other, so that a failing disk fails only its own blocks.
        for (dir, pieces) in by_dir {
            let durable = self.fsync != DataFsync::Off;
            let settled = self.settle(dir, pieces, durable);
            let fails = settled.iter().any(|(_, result)| result.is_err());
            self.dirs.dirs[dir].fails.store(fails, Relaxed);
            for (index, result) in settled {
                results[index] = result;
            }
        }
        for (index, block) in blocks.iter().enumerate() {
            let first = firsts[&block.hash()];
            results[index] = results[first].clone();
        }
        results
    }

    /// Finds the block, or creates a temporary file for it.
    fn begin(
        &self,
        index: usize,
        block: &Payload,
        room: &mut Room,
        is_direct: bool,
    ) -> Result<(usize, Piece), PeerError> {
        let hash = block.hash();
        if let Some((dir, file)) = self.held(block) {
            return Ok((dir, Piece { index, hash, tmp: None, file }));
        }
        let (form, bytes) = block.stored();
        let (mut failure, mut refused) = (PeerError::Full, Vec::new());
        while let Some(dir) = room.take(hash, bytes.len() as u64, &refused) {
            match self.create(index, dir, hash, form, bytes, is_direct) {
                Ok(piece) => return Ok((dir, piece)),
                // The disk is dead, read-only or full: the next directory takes the block.
                Err(error) => {
                    let failing = &self.dirs.dirs[dir];
                    // Once for each failure of the directory, not for each block.
                    if !failing.fails.swap(true, Relaxed) {
                        log::error!("data directory {}: {error}", failing.path);
                    }
                    refused.push(dir);
                    failure = error;
                }
            }
        }
        Err(failure)
    }

    fn create(
        &self,
        index: usize,
        dir: usize,
        hash: Hash,
        form: Form,
        bytes: &[u8],
        is_direct: bool,
    ) -> Result<Piece, PeerError> {
        let home = &self.dirs.dirs[dir];
        let tmp = format!("{}/{hash}.{}", home.tmp(), self.next_tmp.fetch_add(1, Relaxed));
        let create = if is_direct { Disk::create_direct } else { Disk::create };
        if let Err(error) = create(&*self.dirs.disk, &tmp, bytes) {
            self.discard(&tmp);
            return Err(failed(&tmp, error));
        }
        self.metrics.blocks.written.add(bytes.len() as u64);
        Ok(Piece { index, hash, tmp: Some(tmp), file: home.file(hash, form) })
    }

    /// The path of a sound file of this block, if any. Compares its bytes, so that a new upload replaces a file that
    /// has been damaged since.
    fn held(&self, block: &Payload) -> Option<(usize, String)> {
        let (form, bytes) = block.stored();
        let mut places = self.dirs.places(block.hash()).into_iter();
        let (dir, _, file) = places.find(|(_, found, file)| {
            if *found == form {
                self.dirs.disk.read(file).is_ok_and(|stored| stored == **bytes)
            } else {
                matches!(self.look(block.hash(), *found, file), Ok(Found::Sound(_)))
            }
        })?;
        Some((dir, file))
    }

    /// Makes the staged files of one directory durable and visible: sync, rename, sync the folders.
    fn settle(
        &self,
        dir: usize,
        mut pieces: Vec<Piece>,
        durable: bool,
    ) -> Vec<(usize, Result<(), PeerError>)> {
        let disk = &*self.dirs.disk;
        if durable {
            let written: Vec<String> = pieces.iter().map(|piece| piece.written().clone()).collect();
            if let Err(error) = disk.sync(&written) {
                // It is unknown which files are durable, and a second sync could falsely succeed.
                pieces
                    .iter()
                    .filter_map(|piece| piece.tmp.as_ref())
                    .for_each(|tmp| self.discard(tmp));
                let error = failed(&self.dirs.dirs[dir].path, error);
                return pieces.iter().map(|piece| (piece.index, Err(error.clone()))).collect();
            }
        }
        let mut results = Vec::with_capacity(pieces.len());
        pieces.retain(|piece| match self.show(dir, piece) {
            Ok(()) => true,
            Err(error) => {
                results.push((piece.index, Err(failed(&piece.file, error))));
                false
            }
        });
        let synced = if durable { self.sync_folders(dir, &pieces) } else { Ok(()) };
        results.extend(pieces.iter().map(|piece| (piece.index, synced.clone())));
        results
    }

    fn show(&self, dir: usize, piece: &Piece) -> Result<(), DiskError> {
        let Some(tmp) = &piece.tmp else { return Ok(()) };
        let disk = &*self.dirs.disk;
        let renamed = match disk.rename(tmp, &piece.file) {
            Err(DiskError::NotFound) => {
                let leaf = self.dirs.dirs[dir].leaf(leaf_of(piece.hash));
                disk.create_dir(&leaf).and_then(|()| disk.rename(tmp, &piece.file))
            }
            done => done,
        };
        if renamed.is_err() {
            self.discard(tmp);
        }
        renamed
    }

    /// Makes the names of these files durable. Also syncs the folders above, unless this process has done so: another
    /// writer, or an earlier process, may have created a folder without syncing it.
    fn sync_folders(&self, dir: usize, pieces: &[Piece]) -> Result<(), PeerError> {
        let home = &self.dirs.dirs[dir];
        let files: Vec<String> = pieces.iter().map(|piece| piece.file.clone()).collect();
        self.dirs.disk.sync_renamed(&files).map_err(|error| failed(&home.path, error))?;
        let mut leaves: Vec<u16> = pieces.iter().map(|piece| leaf_of(piece.hash)).collect();
        leaves.sort_unstable();
        leaves.dedup();
        let mut folders: Vec<String> = leaves.iter().map(|leaf| home.leaf(*leaf)).collect();
        let mut branches: Vec<u8> = Vec::new();
        let new = leaves.iter().filter(|leaf| !home.leaf_is_durable(**leaf));
        branches.extend(new.map(|leaf| leaf.to_be_bytes()[0]));
        branches.dedup();
        if !branches.is_empty() {
            folders.extend(branches.iter().map(|branch| home.branch(*branch)));
            folders.push(home.blocks());
        }
        if folders.is_empty() {
            return Ok(());
        }
        self.dirs.disk.sync_dirs(&folders).map_err(|error| failed(&home.path, error))?;
        leaves.iter().for_each(|leaf| home.set_leaf_durable(*leaf));
        Ok(())
    }

    /// Stores a copy of a block in a directory, durably whatever is configured.
    pub(super) fn put_copy(
        &self,
        dir: usize,
        hash: Hash,
        form: Form,
        bytes: &[u8],
    ) -> Result<(), PeerError> {
        let piece = self.create(0, dir, hash, form, bytes, false)?;
        let mut results = self.settle(dir, vec![piece], true);
        results.pop().map_or(Ok(()), |(_, result)| result)
    }

    /// Makes an existing file durable, whatever is configured.
    pub(super) fn make_durable(&self, dir: usize, hash: Hash, file: &str) -> Result<(), PeerError> {
        let piece = Piece { index: 0, hash, tmp: None, file: file.to_owned() };
        let mut results = self.settle(dir, vec![piece], true);
        results.pop().map_or(Ok(()), |(_, result)| result)
    }

    /// Removes a temporary file. If that fails, the next start wipes it.
    fn discard(&self, tmp: &str) {
        match self.dirs.disk.unlink(tmp) {
            Ok(()) | Err(DiskError::NotFound) => {}
            Err(error) => log::warn!("{tmp}: {error}; it is deleted at the next start"),
        }
    }
}

pub(super) fn failed(path: &str, error: DiskError) -> PeerError {
    match error {
        DiskError::NoSpace => PeerError::Full,
        DiskError::NotFound | DiskError::Other(_) => PeerError::Disk(format!("{path}: {error}")),
    }
}
