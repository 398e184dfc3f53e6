//! Writes the mark of a ban to the data directories.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use bytes::Bytes;
use mews_core::{
    block::dirs::MARKER_FILE,
    daemon::{plan, setup::Setup},
};

use crate::{disk, start::abort::AbortOnPanic};

/// The writable data directories.
pub(crate) struct BanMarkDirs(Arc<[PathBuf]>);

impl BanMarkDirs {
    /// `setup` must lack the directories that the start has left out.
    pub(crate) fn new(setup: &Setup) -> Self {
        let writable = setup.data_dirs.iter().filter(|dir| !dir.read_only);
        Self(writable.map(|dir| PathBuf::from(&dir.path)).collect())
    }

    /// Writes on a thread of its own, so that a hung data disk delays no other save. The node has
    /// one such save at a time.
    pub(crate) fn save_mark(
        &self,
        mark: Bytes,
        on_saved: impl FnOnce(Result<(), String>) + Send + 'static,
    ) -> io::Result<()> {
        let dirs = Arc::clone(&self.0);
        let write_all = move || {
            let _abort = AbortOnPanic::new("the thread that records a ban");
            let mut result = Ok(());
            for dir in dirs.iter() {
                if let Err(error) = write_mark(dir, &mark) {
                    result = Err(format!("{}: {error}", dir.display()));
                }
            }
            on_saved(result);
        };
        thread::Builder::new().name("ban-mark".to_owned()).spawn(write_all).map(drop)
    }
}

fn write_mark(dir: &Path, mark: &[u8]) -> io::Result<()> {
    if !dir.join(MARKER_FILE).try_exists()? {
        return Err(io::Error::other("its disk is not mounted"));
    }
    if read_mark(dir).as_deref() == Some(mark) {
        return Ok(());
    }
    disk::replace_or_overwrite(&dir.join(plan::BAN_MARK_FILE), mark)
}

/// `None` also for an unreadable file: a failing disk must not prevent a start.
pub(crate) fn read_mark(dir: &Path) -> Option<Vec<u8>> {
    let path = dir.join(plan::BAN_MARK_FILE);
    disk::if_found(fs::read(&path)).unwrap_or_else(|error| {
        log::warn!("cannot read {}: {error}", path.display());
        None
    })
}
