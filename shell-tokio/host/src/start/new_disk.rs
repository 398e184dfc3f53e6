//! Takes a missing data directory for a new disk while the node runs.

use std::{collections::BTreeMap, fs, os::unix::fs::MetadataExt, path::Path};

use mews_core::daemon::{
    plan,
    setup::Setup,
    start::dirs::{DirProblem, check_awaited},
};

use super::{
    data_dirs::{check_owner, init_disk},
    probe::{diagnose, resolve_path},
    store_dir::StoreDir,
};
use crate::disk;

/// Performs [`LocalEffect::InitializeDisk`](mews_core::effect::LocalEffect::InitializeDisk).
pub struct DiskInitializer {
    meta: String,
    left_out: BTreeMap<String, DirProblem>,
}

impl DiskInitializer {
    pub(super) fn new(store_dir: &StoreDir, setup: &Setup) -> Self {
        let left_out = store_dir.data.lock().left_out.clone();
        Self { meta: setup.metadata_dir.clone(), left_out }
    }

    /// Blocks for as long as the disk takes.
    pub(crate) fn initialize(&self, dir: &str) -> Result<(), String> {
        check_awaited(&self.left_out, dir)?;
        check_owner(&self.meta, dir)?;
        // The folder of `quickstart`, `join` or a package is usually on the system disk.
        let is_in_own_folder = is_beside_metadata(&self.meta, dir);
        if is_in_own_folder {
            disk::create_dirs(Path::new(dir)).map_err(|it| diagnose(dir, &it).explain(dir))?;
        }
        init_disk(dir, is_in_own_folder).map_err(|error| error.to_string())?;
        log::warn!("{dir} is a new disk; this node fetches its blocks from other nodes");
        Ok(())
    }
}

/// Whether these are the `meta` and `data` of one folder on one device. Any other directory may be
/// the mount point of a missing disk.
pub(super) fn is_beside_metadata(meta: &str, dir: &str) -> bool {
    let meta = resolve_path(Path::new(meta));
    let meta = Path::new(&meta);
    let Some(folder) = meta.parent() else { return false };
    let read_device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    let device = read_device(Path::new(dir)).or_else(|| read_device(folder));
    meta.ends_with(plan::META_DIR)
        && folder.join(plan::DATA_DIR) == Path::new(&resolve_path(Path::new(dir)))
        && read_device(meta).is_some_and(|own| Some(own) == device)
}
