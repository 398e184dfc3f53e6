//! The data directories at a start: their locks, their contents, and the owner files that name their node and database.

use std::{
    fs::{self, File},
    path::Path,
};

use mews_core::{
    block::{dirs, files::DataDir},
    daemon::{owner::DataDirOwner, plan, setup::Setup, start::DataDirFacts, startup::StartupError},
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

/// Looks at a data directory. The search for blocks is optional, because a failing disk can make it slow.
pub(crate) fn inspect_data_dir(path: &str, looks_for_blocks: bool) -> DataDirFacts {
    let has_blocks = looks_for_blocks
        && dirs::has_block_files(&StdDisk::new(Path::new(".")), path).unwrap_or_else(|error| {
            log::error!("cannot list {path}, which may have blocks: {error}");
            true
        });
    let real_path = fs::canonicalize(path).map_or(path.to_owned(), |it| it.display().to_string());
    DataDirFacts { path: path.to_owned(), real_path, owner: read_owner(path), has_blocks }
}

/// `None` for an unreadable file, because it is only a safeguard.
pub(crate) fn read_owner(dir: &str) -> Option<DataDirOwner> {
    DataDirOwner::parse(&fs::read_to_string(Path::new(dir).join(plan::OWNER_FILE)).ok()?)
}

/// Writes the owner file of the metadata directory, and those of the data directories.
pub(crate) fn save_owner(setup: &Setup, owner: DataDirOwner) -> Result<(), StartupError> {
    let text = owner.to_text();
    let save = |dir: &str| {
        let file = Path::new(dir).join(plan::OWNER_FILE);
        disk::replace_or_overwrite(&file, text.as_bytes()).map_err(startup_error(&file))
    };
    save(&setup.metadata_dir)?;
    for DataDir { path, read_only, .. } in &setup.data_dirs {
        match save(path) {
            // Nothing can be deleted there, so its owner does not matter.
            Err(StartupError::PermissionDenied { .. } | StartupError::ReadOnly { .. })
                if *read_only => {}
            done => done?,
        }
    }
    Ok(())
}
