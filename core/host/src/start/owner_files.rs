//! Owner files: the node and the database that a directory belongs to, and the number of the node's starts.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use mews_core::{
    block::{dirs, files::DataDir},
    daemon::{owner::DataDirOwner, plan, setup::Setup, startup::StartupError},
    id::{DatabaseId, NodeId},
};

use crate::{
    disk::{self, StdDisk},
    start::store_dir::{lock_dir, startup_error},
};

/// Keeps other daemons out of the data directories, for as long as the files are open.
pub(crate) fn lock_data_dirs(setup: &Setup) -> Result<Vec<File>, StartupError> {
    let mut locks = Vec::new();
    for dir in &setup.data_dirs {
        let path = Path::new(&dir.path);
        if !dir.read_only {
            disk::create_dirs(path).map_err(startup_error(path))?;
        }
        match lock_dir(&dir.path, &path.join(plan::DATA_LOCK)) {
            Ok(lock) => locks.push(lock),
            Err(StartupError::Locked { pid: Some(by), .. }) if by == std::process::id() => {
                let reason = format!("data_dir lists {} twice, with different paths", dir.path);
                return Err(StartupError::explained(reason));
            }
            // Without write access, no daemon can delete a block.
            Err(StartupError::PermissionDenied { .. } | StartupError::ReadOnly { .. })
                if dir.read_only => {}
            Err(error) => return Err(error),
        }
    }
    Ok(locks)
}

/// Refuses an empty database if there are blocks, because it would count none of them.
pub(crate) fn check_database(setup: &Setup) -> Result<(), StartupError> {
    let database = Path::new(&setup.metadata_dir).join(plan::DATABASE);
    if setup.adopt_data || fs::metadata(database).is_ok_and(|file| file.len() > 0) {
        return Ok(());
    }
    let disk = StdDisk::new(Path::new("."));
    let has_key = Path::new(&setup.metadata_dir).join(plan::NODE_KEY).exists();
    for DataDir { path, .. } in &setup.data_dirs {
        let holds = dirs::has_block_files(&disk, path);
        if holds.map_err(|error| StartupError::explained(format!("{path}: {error}")))? {
            let owner = OwnerFiles::read(Path::new(path)).filter(|_| !has_key);
            let former_owner = owner.map(|owner| owner.node);
            let (meta, data) = (setup.metadata_dir.clone(), path.clone());
            return Err(StartupError::NoDatabase { meta, data, former_owner });
        }
    }
    Ok(())
}

/// The owner files of a node.
pub(crate) struct OwnerFiles {
    pub(crate) node: NodeId,
    meta: PathBuf,
    data: Vec<DataDir>,
}

impl OwnerFiles {
    pub(crate) fn new(node: NodeId, setup: &Setup) -> Self {
        Self { node, meta: PathBuf::from(&setup.metadata_dir), data: setup.data_dirs.clone() }
    }

    /// `None` for an unreadable file, because it is only a safeguard.
    fn read(dir: &Path) -> Option<DataDirOwner> {
        fs::read_to_string(dir.join(plan::OWNER_FILE)).ok().as_deref().and_then(DataDirOwner::parse)
    }

    fn read_own(&self) -> impl Iterator<Item = DataDirOwner> {
        let data = self.data.iter().map(|dir| Path::new(&dir.path));
        let owners = [self.meta.as_path()].into_iter().chain(data).filter_map(Self::read);
        owners.filter(|owner| owner.node == self.node)
    }

    /// The last start of the node in any of the files.
    pub(crate) fn last_start(&self) -> u64 {
        self.read_own().map(|owner| owner.start_count).max().unwrap_or(0)
    }

    /// The database of the node's last start, if the files have one.
    pub(crate) fn last_database(&self) -> Option<DatabaseId> {
        self.read_own().max_by_key(|owner| owner.start_count).and_then(|owner| owner.database)
    }

    /// Checks that all data directories belong to this node and this database.
    pub(crate) fn check(&self, database: DatabaseId) -> Result<(), StartupError> {
        self.data.iter().try_for_each(|dir| match Self::read(Path::new(&dir.path)) {
            Some(owner) => owner.check(&dir.path, self.node, database),
            None => Ok(()),
        })
    }

    /// Assigns all directories to this node, as of this start.
    pub(crate) fn save(
        &self,
        start_count: u64,
        database: Option<DatabaseId>,
    ) -> Result<(), StartupError> {
        let text = DataDirOwner { node: self.node, start_count, database }.to_text();
        let save = |dir: &Path| {
            let file = dir.join(plan::OWNER_FILE);
            disk::replace_or_overwrite(&file, text.as_bytes()).map_err(startup_error(&file))
        };
        save(&self.meta)?;
        for DataDir { path, read_only, .. } in &self.data {
            match save(Path::new(path)) {
                // Nothing can be deleted there, so its owner does not matter.
                Err(StartupError::PermissionDenied { .. } | StartupError::ReadOnly { .. })
                    if *read_only => {}
                done => done?,
            }
        }
        Ok(())
    }
}
