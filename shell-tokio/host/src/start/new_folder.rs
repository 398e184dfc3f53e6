//! Takes back what a refused first start has created. An empty `./mews-data` would hide the node of
//! the system.

use std::{
    fs,
    path::{Path, PathBuf},
};

use mews_core::daemon::{plan, setup::Setup, startup::StartupError};

use crate::disk::if_found;

/// The paths that a first start creates before it has a node, and that do not exist yet.
pub(super) struct NewFolder {
    meta: PathBuf,
    files: Vec<PathBuf>,
    /// Each comes before its parent.
    dirs: Vec<PathBuf>,
}

impl NewFolder {
    /// `None` if the metadata directory exists.
    pub(super) fn find(setup: &Setup) -> Option<Self> {
        let meta = PathBuf::from(&setup.metadata_dir);
        if !is_missing(&meta) {
            return None;
        }
        let data = setup.data_dirs.iter().map(|dir| Path::new(&dir.path));
        let own = [plan::LOCK_FILE, plan::LAST_START_FILE].map(|name| meta.join(name));
        let locks = data.clone().map(|dir| dir.join(plan::DATA_LOCK));
        let files = locks.chain(own).filter(|file| is_missing(file)).collect();
        let parents = data.chain([meta.as_path()]).flat_map(Path::ancestors);
        let mut dirs: Vec<PathBuf> =
            parents.filter(|dir| is_missing(dir)).map(Path::to_owned).collect();
        dirs.sort_by(|one, other| other.cmp(one));
        Some(Self { meta, files, dirs })
    }

    /// Leaves everything once the node has a key, which a cluster may know. Never removes a
    /// directory with contents.
    pub(super) fn remove_if_unused(self, refusal: &StartupError) {
        let mut marks = [plan::NODE_KEY, plan::JOINING_FILE].into_iter();
        let is_unused = marks.all(|name| is_missing(&self.meta.join(name)));
        // The files may be those of a daemon that has started at the same time.
        if !is_unused || matches!(refusal, StartupError::Locked { .. }) {
            return;
        }
        let files = self.files.iter().map(|path| (path, fs::remove_file(path)));
        let dirs = self.dirs.iter().map(|path| (path, fs::remove_dir(path)));
        for (path, result) in files.chain(dirs) {
            if let Err(error) = if_found(result) {
                log::debug!("cannot remove {}: {error}", path.display());
            }
        }
    }
}

fn is_missing(path: &Path) -> bool {
    matches!(if_found(path.symlink_metadata()), Ok(None))
}
