//! The node of this machine: its directory, and the user whose files it has. `mews` and both
//! daemons use the same rules.
//!
//! It also wraps the calls to the C library for `mews-host`, which forbids unsafe code.

#[cfg(target_env = "gnu")]
pub mod glibc;
mod user;

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::FileExt,
    path::Path,
};

use mews_daemon::{config, plan};
pub use user::{User, is_root};

/// Whether an error proves that a path does not exist.
pub fn is_absence(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// The metadata of a path, through symbolic links. `None` if the path does not exist.
pub fn examine(path: impl AsRef<Path>) -> io::Result<Option<fs::Metadata>> {
    match fs::metadata(path) {
        Err(error) if is_absence(&error) => Ok(None),
        found => found.map(Some),
    }
}

/// False only if the path certainly does not exist. For callers that use the path next, and so
/// report its error.
pub fn may_exist(path: impl AsRef<Path>) -> bool {
    !matches!(examine(path), Ok(None))
}

/// The directory of a command without `--dir`.
pub fn find_default_dir() -> &'static str {
    // A link to a disk that is not mounted still means the node of this folder.
    let has_own = match fs::symlink_metadata(plan::DEFAULT_DIR) {
        Ok(_) => true,
        // Under `sudo -u mews`, the working directory is often closed to that user.
        Err(error) => !is_absence(&error) && error.kind() != ErrorKind::PermissionDenied,
    };
    if !has_own && may_exist(plan::SYSTEM_DIR) { plan::SYSTEM_DIR } else { plan::DEFAULT_DIR }
}

pub fn is_system_dir(dir: &str) -> bool {
    Path::new(dir) == Path::new(plan::SYSTEM_DIR)
}

/// Whether [`plan::SYSTEM_CONFIG`] describes a whole node, as that of a package does.
pub fn has_package_config() -> bool {
    match fs::read_to_string(plan::SYSTEM_CONFIG) {
        Ok(text) => config::is_complete(&text) != Some(false),
        // A package writes UTF-8, and Docker mounts a directory in place of a missing file.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::IsADirectory) => {
            false
        }
        Err(error) => !is_absence(&error),
    }
}

/// The user who has last started the node with these metadata and data directories. Opens nothing
/// in them.
///
/// Each start replaces [`plan::OWNER_FILE`]. The directories' own owners would not tell that root
/// runs the daemon.
pub fn find_node_user(dirs: impl IntoIterator<Item: AsRef<Path>>) -> Option<User> {
    dirs.into_iter().find_map(|dir| User::find_file_owner(&dir.as_ref().join(plan::OWNER_FILE)))
}

/// The same for the directory of `quickstart`, of `join` or of the system.
pub fn find_folder_user(dir: &str) -> Option<User> {
    find_node_user([plan::META_DIR, plan::DATA_DIR].map(|name| Path::new(dir).join(name)))
}

/// Replaces the contents `old` of a configuration file, and keeps its owner, its mode and its
/// links. Its directory may be read-only, as for a package or a container.
pub fn write_in_place(file: &File, old: &[u8], new: &[u8]) -> io::Result<()> {
    let write = |bytes: &[u8]| {
        file.write_all_at(bytes, 0)?;
        file.set_len(bytes.len() as u64)?;
        file.sync_all()
    };
    // The old text needs no further space.
    write(new).or_else(|error| write(old).and(Err(error)))
}
