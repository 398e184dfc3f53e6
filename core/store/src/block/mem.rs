//! An in-memory file system that loses unsynced writes in a simulated crash.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use mews_base::seed::Seed;

use super::disk::{DirEntry, Disk, DiskError, Space};

/// A [`Disk`] for tests and for the simulator. It keeps two states: the visible one and the durable
/// one. [`MemDisk::crash`] loses or tears changes that are not durable. The root is the empty path
/// or `/`.
#[derive(Default)]
pub struct MemDisk(Mutex<MemDiskState>);

#[derive(Clone, Default)]
struct MemDiskState {
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    names: Names,
    durable_names: Names,
    clock: u64,
    total: Option<u64>,
    dir_sizes: BTreeMap<String, u64>,
    steps: u64,
    direct_writes: usize,
    failure: Option<InjectedFailure>,
}

type Names = BTreeMap<String, NameEntry>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum NameEntry {
    File(u64),
    Dir,
}

#[derive(Clone)]
struct Inode {
    bytes: Vec<u8>,
    durable: Option<Vec<u8>>,
    modified: u64,
    /// A failed sync has dropped the write of `bytes`. Later syncs succeed without writing them, as
    /// on Linux.
    is_write_lost: bool,
}

impl Inode {
    fn sync(&mut self) {
        if !self.is_write_lost && self.durable.as_ref() != Some(&self.bytes) {
            self.durable = Some(self.bytes.clone());
        }
    }
}

#[derive(Clone, Copy)]
struct InjectedFailure {
    step: u64,
    is_permanent: bool,
}

impl MemDisk {
    /// An empty disk of unlimited size.
    pub fn new() -> Self {
        Self::default()
    }

    fn lock(&self) -> MutexGuard<'_, MemDiskState> {
        // A test that panicked with the lock held has failed anyway.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the modification time of files written from now on, in milliseconds since the epoch.
    pub fn set_clock(&self, millis: u64) {
        self.lock().clock = millis;
    }

    /// Limits the total size of all files.
    pub fn set_capacity(&self, bytes: u64) {
        self.lock().total = Some(bytes);
    }

    /// Lets a directory report the space of a file system of its own. Writes ignore that size.
    pub fn set_dir_size(&self, dir: &str, bytes: u64) {
        self.lock().dir_sizes.insert(dir.to_owned(), bytes);
    }

    /// The number of operations so far that change something, syncs included.
    pub fn steps(&self) -> u64 {
        self.lock().steps
    }

    /// The number of calls of [`Disk::create_direct`] so far.
    pub fn direct_writes(&self) -> usize {
        self.lock().direct_writes
    }

    /// Makes the operation fail that starts when [`MemDisk::steps`] is at `step`, and all later
    /// ones too if `is_permanent`.
    pub fn fail_at_step(&self, step: u64, is_permanent: bool) {
        self.lock().failure = Some(InjectedFailure { step, is_permanent });
    }

    /// Whether the injected failure has struck an operation since [`MemDisk::steps`] was at `step`.
    pub fn has_failed_since(&self, step: u64) -> bool {
        let state = self.lock();
        state.failure.is_some_and(|failure| {
            let first = if failure.is_permanent { failure.step.max(step) } else { failure.step };
            (step..state.steps).contains(&first)
        })
    }

    /// A power failure. For each change that was not made durable, `seed` decides whether and how
    /// far it got to the disk. Ends an injected failure.
    pub fn crash(&self, seed: &mut Seed) {
        self.lock().crash(seed);
    }

    /// Kills the process while the machine runs on: no write is lost. Ends an injected failure.
    pub fn kill(&self) {
        self.lock().failure = None;
    }

    /// Changes a file's bytes, the durable ones too, like bit rot. Panics if the file does not
    /// exist.
    pub fn damage_file(&self, path: &str, damage: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.lock();
        let Some(NameEntry::File(inode)) = state.names.get(path).copied() else {
            panic!("no file {path}");
        };
        let inode = state.inodes.get_mut(&inode).expect("names refer to inodes");
        damage(&mut inode.bytes);
        inode.durable = Some(inode.bytes.clone());
    }

    /// Whether any file contains these bytes. Unlinked files count too.
    pub fn contains_bytes(&self, wanted: &[u8]) -> bool {
        let state = self.lock();
        let has = |inode: &Inode| inode.bytes.windows(wanted.len()).any(|bytes| bytes == wanted);
        state.inodes.values().any(has)
    }

    /// Another disk with everything that a running process sees on this one, all of it durable.
    #[must_use]
    pub fn durable_copy(&self) -> Self {
        let mut state = self.lock().clone();
        state.durable_names.clone_from(&state.names);
        for inode in state.inodes.values_mut() {
            inode.durable = Some(inode.bytes.clone());
        }
        state.failure = None;
        Self(Mutex::new(state))
    }

    /// Replaces a directory by a durable copy, as `rsync -a` makes it. The copy has only the files
    /// whose path `is_copied`.
    pub fn replace_with_copy(&self, dir: &str, mut is_copied: impl FnMut(&str) -> bool) {
        let mut state = self.lock();
        let prefix = format!("{dir}/");
        let mut inside = state.names.clone();
        inside.retain(|path, _| path.starts_with(&prefix));
        state.names.retain(|path, _| !path.starts_with(&prefix));
        state.durable_names.retain(|path, _| !path.starts_with(&prefix));
        for (path, mut entry) in inside {
            if let NameEntry::File(number) = &mut entry {
                if !is_copied(&path) {
                    continue;
                }
                let mut copy = state.inodes[number].clone();
                copy.is_write_lost = false;
                copy.sync();
                *number = state.next_inode;
                state.next_inode += 1;
                state.inodes.insert(*number, copy);
            }
            state.names.insert(path.clone(), entry);
            state.durable_names.insert(path, entry);
        }
    }

    /// The paths of all files, in order.
    pub fn list_files(&self) -> Vec<String> {
        let state = self.lock();
        let files = state.names.iter().filter(|(_, entry)| matches!(entry, NameEntry::File(_)));
        files.map(|(path, _)| path.clone()).collect()
    }
}

impl MemDiskState {
    /// Counts an operation, and fails it if a failure was injected for it.
    fn count_operation(&mut self) -> Result<(), DiskError> {
        let step = self.steps;
        self.steps += 1;
        match self.failure {
            Some(failure)
                if step == failure.step || (failure.is_permanent && step > failure.step) =>
            {
                Err(DiskError::Other("injected failure".to_owned()))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn dir_exists(&self, path: &str) -> bool {
        path.is_empty() || path == "/" || self.names.get(path) == Some(&NameEntry::Dir)
    }

    fn find_inode(&self, path: &str) -> Result<&Inode, DiskError> {
        self.find_inode_number(path).map(|number| &self.inodes[&number])
    }

    fn find_inode_number(&self, path: &str) -> Result<u64, DiskError> {
        match self.names.get(path) {
            Some(NameEntry::File(inode)) => Ok(*inode),
            Some(NameEntry::Dir) => Err(DiskError::Other("is a directory".to_owned())),
            None => Err(DiskError::NotFound),
        }
    }

    fn free_bytes(&self) -> u64 {
        self.total.map_or(u64::MAX, |total| total.saturating_sub(self.used_bytes()))
    }

    fn used_bytes(&self) -> u64 {
        let files = self.names.values().filter_map(|entry| match entry {
            NameEntry::File(inode) => self.inodes.get(inode),
            NameEntry::Dir => None,
        });
        files.map(|inode| inode.bytes.len() as u64).sum()
    }

    /// Frees inodes that have neither a visible nor a durable name. Runs only once there may be
    /// many.
    fn drop_unlinked_inodes(&mut self) {
        if self.inodes.len() < 2 * (self.names.len() + self.durable_names.len()) + 16 {
            return;
        }
        let named = &list_inodes(&self.names) | &list_inodes(&self.durable_names);
        self.inodes.retain(|inode, _| named.contains(inode));
    }

    fn crash(&mut self, seed: &mut Seed) {
        let paths: BTreeSet<String> =
            self.names.keys().chain(self.durable_names.keys()).cloned().collect();
        let mut names = Names::new();
        for path in paths {
            let new = self.names.get(&path);
            let old = self.durable_names.get(&path);
            let survivor = if new == old || seed.below(2) == 0 { old } else { new };
            // In order of path, a folder comes before its contents.
            if let Some(entry) = survivor
                && has_ancestors(&names, &path)
            {
                names.insert(path, *entry);
            }
        }
        self.complete_torn_renames(&mut names);
        for inode in self.inodes.values_mut() {
            if inode.durable.as_ref() != Some(&inode.bytes) {
                inode.bytes = torn_contents(inode, seed);
                inode.durable = Some(inode.bytes.clone());
            }
            inode.is_write_lost = false;
        }
        self.names.clone_from(&names);
        self.durable_names = names;
        self.failure = None;
        self.drop_unlinked_inodes();
    }

    /// A rename is atomic, so a file that has lost its durable name in a crash has its new one.
    fn complete_torn_renames(&self, survivors: &mut Names) {
        let torn = &list_inodes(&self.durable_names) - &list_inodes(survivors);
        for (path, entry) in &self.names {
            if matches!(entry, NameEntry::File(inode) if torn.contains(inode))
                && has_ancestors(survivors, path)
            {
                survivors.insert(path.clone(), *entry);
            }
        }
    }
}

fn list_inodes(names: &Names) -> BTreeSet<u64> {
    let inodes = names.values().filter_map(|entry| match entry {
        NameEntry::File(inode) => Some(*inode),
        NameEntry::Dir => None,
    });
    inodes.collect()
}

fn has_ancestors(names: &Names, path: &str) -> bool {
    ancestor_dirs(path).all(|parent| names.get(parent) == Some(&NameEntry::Dir))
}

/// The remains of a file whose bytes were not synced: the old ones, a prefix of the new ones, that
/// prefix with zeros to the full length, or all new ones.
fn torn_contents(inode: &Inode, seed: &mut Seed) -> Vec<u8> {
    let len = inode.bytes.len();
    let cut = usize::try_from(seed.below(len as u64 + 1)).expect("at most a file's length");
    match seed.below(4) {
        0 => inode.durable.clone().unwrap_or_default(),
        1 => inode.bytes[..cut].to_vec(),
        2 => {
            let mut bytes = inode.bytes[..cut].to_vec();
            bytes.resize(len, 0);
            bytes
        }
        _ => inode.bytes.clone(),
    }
}

fn parent_dir(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// The entries of a folder, without those of its subfolders.
fn dir_children<'a>(
    names: &'a Names,
    path: &'a str,
) -> impl Iterator<Item = (&'a String, &'a NameEntry)> {
    // Entries of the root have no common prefix.
    let prefix = if path.is_empty() { String::new() } else { format!("{path}/") };
    let mut range = names.range(prefix.clone()..);
    std::iter::from_fn(move || {
        loop {
            let (name, entry) = range.next().filter(|(name, _)| name.starts_with(&prefix))?;
            match name[prefix.len()..].split_once('/') {
                None => return Some((name, entry)),
                // The first name after everything in the subfolder: `0` follows the slash.
                Some((folder, _)) => range = names.range(format!("{prefix}{folder}0")..),
            }
        }
    })
}

/// All folders above, except the root.
fn ancestor_dirs(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(parent_dir(path)), |path| Some(parent_dir(path)))
        .take_while(|path| !path.is_empty())
}

impl Disk for MemDisk {
    fn create(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.count_operation()?;
        if !state.dir_exists(parent_dir(path)) {
            return Err(DiskError::NotFound);
        }
        let free = state.free_bytes();
        let fits = usize::try_from(free).unwrap_or(usize::MAX).min(bytes.len());
        let written = bytes[..fits].to_vec();
        let modified = state.clock;
        let inode = Inode { bytes: written, durable: None, modified, is_write_lost: false };
        let number = state.next_inode;
        state.next_inode += 1;
        state.inodes.insert(number, inode);
        state.names.insert(path.to_owned(), NameEntry::File(number));
        if fits < bytes.len() { Err(DiskError::NoSpace) } else { Ok(()) }
    }

    fn create_direct(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.lock().direct_writes += 1;
        self.create(path, bytes)
    }

    fn overwrite(&self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.count_operation()?;
        let room = state.free_bytes().saturating_add(state.find_inode(path)?.bytes.len() as u64);
        if room < bytes.len() as u64 {
            return Err(DiskError::NoSpace);
        }
        if let Some(NameEntry::File(inode)) = state.names.get(path).copied()
            && let Some(inode) = state.inodes.get_mut(&inode)
        {
            inode.bytes = bytes.to_vec();
            inode.is_write_lost = false;
        }
        Ok(())
    }

    fn watch_file_system(&self, _dir: &str) -> Result<bool, DiskError> {
        Ok(true)
    }

    /// Each data directory counts as a file system of its own.
    fn sync_file_system(&self, dir: &str) -> Result<(), DiskError> {
        let mut state = self.lock();
        let result = state.count_operation();
        let MemDiskState { names, durable_names, inodes, .. } = &mut *state;
        let prefix = format!("{dir}/");
        let inside = || names.iter().filter(|(name, _)| name.starts_with(&prefix));
        for (_, entry) in inside() {
            if let NameEntry::File(inode) = entry
                && let Some(inode) = inodes.get_mut(inode)
            {
                inode.is_write_lost |= result.is_err();
                inode.sync();
            }
        }
        if result.is_ok() {
            durable_names.retain(|name, _| !name.starts_with(&prefix));
            durable_names.extend(inside().map(|(name, entry)| (name.clone(), *entry)));
        }
        result
    }

    fn sync(&self, paths: &[String]) -> Result<(), DiskError> {
        let mut state = self.lock();
        for path in paths {
            state.count_operation()?;
            state.find_inode(path)?;
            if let Some(NameEntry::File(inode)) = state.names.get(path).copied()
                && let Some(inode) = state.inodes.get_mut(&inode)
            {
                inode.sync();
            }
        }
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.count_operation()?;
        state.find_inode(from)?;
        if !state.dir_exists(parent_dir(to)) {
            return Err(DiskError::NotFound);
        }
        if let Some(entry) = state.names.remove(from) {
            state.names.insert(to.to_owned(), entry);
        }
        state.drop_unlinked_inodes();
        Ok(())
    }

    fn sync_dirs(&self, paths: &[String]) -> Result<(), DiskError> {
        let mut state = self.lock();
        for path in paths {
            state.count_operation()?;
            if !state.dir_exists(path) {
                return Err(DiskError::NotFound);
            }
            let path = path.trim_end_matches('/');
            let MemDiskState { names, durable_names, .. } = &mut *state;
            let gone =
                dir_children(durable_names, path).filter(|(name, _)| !names.contains_key(*name));
            let gone: Vec<String> = gone.map(|(name, _)| name.clone()).collect();
            let new = dir_children(names, path)
                .filter(|(name, entry)| durable_names.get(*name) != Some(*entry))
                .map(|(name, entry)| (name.clone(), *entry));
            let new: Vec<(String, NameEntry)> = new.collect();
            for name in gone {
                durable_names.remove(&name);
            }
            durable_names.extend(new);
        }
        state.drop_unlinked_inodes();
        Ok(())
    }

    fn create_dir(&self, path: &str) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.count_operation()?;
        for dir in ancestor_dirs(path).chain([path]) {
            match state.names.get(dir) {
                Some(NameEntry::File(_)) => {
                    return Err(DiskError::Other("not a directory".to_owned()));
                }
                Some(NameEntry::Dir) => {}
                None => drop(state.names.insert(dir.to_owned(), NameEntry::Dir)),
            }
        }
        Ok(())
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, DiskError> {
        self.lock().find_inode(path).map(|inode| inode.bytes.clone())
    }

    fn stat(&self, path: &str) -> Result<Option<DirEntry>, DiskError> {
        let state = self.lock();
        if matches!(state.names.get(path), Some(NameEntry::Dir)) {
            let name = base_name(path);
            return Ok(Some(DirEntry { name, len: 0, modified: 0, change_stamp: 0 }));
        }
        match state.find_inode_number(path) {
            Ok(number) => Ok(Some(to_dir_entry(path, number, &state.inodes[&number]))),
            Err(DiskError::NotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn touch(&self, path: &str) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.count_operation()?;
        state.find_inode(path)?;
        let clock = state.clock;
        if let Some(NameEntry::File(inode)) = state.names.get(path).copied()
            && let Some(inode) = state.inodes.get_mut(&inode)
        {
            inode.modified = clock;
        }
        Ok(())
    }

    fn unlink(&self, path: &str) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.count_operation()?;
        state.find_inode(path)?;
        state.names.remove(path);
        state.drop_unlinked_inodes();
        Ok(())
    }

    fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError> {
        let state = self.lock();
        let path = path.trim_end_matches('/');
        Ok(dir_children(&state.names, path)
            .map(|(name, what)| match what {
                NameEntry::File(inode) => to_dir_entry(name, *inode, &state.inodes[inode]),
                NameEntry::Dir => {
                    DirEntry { name: base_name(name), len: 0, modified: 0, change_stamp: 0 }
                }
            })
            .collect())
    }

    /// Files lie in the order of their creation.
    fn scan(&self, path: &str, visit: &mut dyn FnMut(&str, u64)) -> Result<(), DiskError> {
        for (name, entry) in dir_children(&self.lock().names, path) {
            let position = if let NameEntry::File(inode) = entry { *inode } else { 0 };
            visit(&base_name(name), position);
        }
        Ok(())
    }

    fn space(&self, path: &str) -> Result<Space, DiskError> {
        let state = self.lock();
        if let Some(&total) = state.dir_sizes.get(path) {
            let prefix = format!("{path}/");
            let sizes = state.names.iter().map(|(name, entry)| match entry {
                NameEntry::File(number) if name.starts_with(&prefix) => {
                    state.inodes[number].bytes.len() as u64
                }
                NameEntry::File(_) | NameEntry::Dir => 0,
            });
            return Ok(Space { total, available: total.saturating_sub(sizes.sum()) });
        }
        Ok(Space { total: state.total.unwrap_or(u64::MAX), available: state.free_bytes() })
    }
}

fn base_name(path: &str) -> String {
    path.rsplit_once('/').map_or(path, |(_, base)| base).to_owned()
}

fn to_dir_entry(path: &str, number: u64, inode: &Inode) -> DirEntry {
    let len = inode.bytes.len() as u64;
    DirEntry { name: base_name(path), len, modified: inode.modified, change_stamp: number }
}
