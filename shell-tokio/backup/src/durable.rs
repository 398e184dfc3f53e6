//! Reads and writes the folder of a backup by relative paths, and makes changes survive a power
//! cut.
//!
//! A sync of each small file would be slow. So on a file system where `syncfs` is reliable, one
//! such call covers all changes. Elsewhere, each file and each changed folder is synced by itself.

use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use serde::Serialize;

use crate::{error::BackupError, format};

/// The top folder of a backup. All paths of its methods are relative to this folder.
pub struct Root {
    pub path: PathBuf,
    /// The opened top folder, if `syncfs` is reliable on its file system. Otherwise `None`.
    whole_disk: Option<File>,
    #[cfg(test)]
    pub kill: crate::tests::KillSwitch,
}

impl Root {
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        let whole_disk = system::open_for_syncs(path);
        let whole_disk = whole_disk.map_err(|error| BackupError::inaccessible(path, error))?;
        Ok(Self {
            path: path.to_owned(),
            whole_disk,
            #[cfg(test)]
            kill: crate::tests::KillSwitch::default(),
        })
    }

    pub fn join(&self, relative: &str) -> PathBuf {
        self.path.join(relative)
    }

    /// The error for a failed action on a path. `action` is a verb, as in "cannot *read* PATH".
    pub fn build_error(
        &self,
        action: &'static str,
        relative: &str,
        error: io::Error,
    ) -> BackupError {
        if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
            return BackupError::DiskFull(self.path.clone());
        }
        BackupError::Io { action, path: self.join(relative), error: error.into() }
    }

    /// Calls `work` with the absolute path. If `work` fails, the error message includes the action
    /// and the path.
    pub fn attempt<T>(
        &self,
        action: &'static str,
        relative: &str,
        work: impl FnOnce(&Path) -> io::Result<T>,
    ) -> Result<T, BackupError> {
        #[cfg(test)]
        self.kill.take_step()?;
        work(&self.join(relative)).map_err(|error| self.build_error(action, relative, error))
    }

    /// Like [`Self::attempt`], but returns `None` if the path does not exist.
    pub fn attempt_if_present<T>(
        &self,
        action: &'static str,
        relative: &str,
        work: impl FnOnce(&Path) -> io::Result<T>,
    ) -> Result<Option<T>, BackupError> {
        self.attempt(action, relative, |path| match work(path) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Ok(None)
            }
            result => result.map(Some),
        })
    }

    /// The metadata of a path, without following a symbolic link. `None` if the path does not
    /// exist.
    pub fn examine(&self, relative: &str) -> Result<Option<fs::Metadata>, BackupError> {
        self.attempt_if_present("examine", relative, |path| fs::symlink_metadata(path))
    }

    pub fn read_file(&self, relative: &str) -> Result<Option<Vec<u8>>, BackupError> {
        self.attempt_if_present("read", relative, |path| fs::read(path))
    }

    /// Removes a file, if it exists.
    pub fn remove_file(&self, relative: &str) -> Result<(), BackupError> {
        self.attempt_if_present("delete", relative, |path| fs::remove_file(path)).map(drop)
    }

    pub fn create_folders(&self, relative: &str) -> Result<(), BackupError> {
        self.attempt("create", relative, |path| fs::create_dir_all(path))
    }

    /// Removes a folder if it is empty. Returns whether the folder is gone, or never existed.
    pub fn remove_empty_folder(&self, relative: &str) -> Result<bool, BackupError> {
        let removed =
            self.attempt_if_present("delete", relative, |path| match fs::remove_dir(path) {
                Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(false),
                result => result.map(|()| true),
            });
        Ok(removed?.unwrap_or(true))
    }

    /// The names in a folder. A folder that does not exist counts as empty.
    pub fn list_names(&self, relative: &str) -> Result<Vec<String>, BackupError> {
        let names = self.attempt_if_present("list", relative, |path| {
            let mut names = Vec::new();
            for child in fs::read_dir(path)? {
                names.push(child?.file_name().to_string_lossy().into_owned());
            }
            Ok(names)
        })?;
        Ok(names.unwrap_or_default())
    }

    /// Syncs a new file, unless the `syncfs` in [`Self::sync_changes`] will cover it.
    pub fn sync_staged_file(&self, file: &File) -> io::Result<()> {
        if self.whole_disk.is_some() { Ok(()) } else { file.sync_all() }
    }

    /// Writes a new file. The file is durable only after the next [`Self::sync_changes`].
    pub fn stage_file(&self, relative: &str, bytes: &[u8]) -> Result<(), BackupError> {
        self.attempt("write", relative, |path| {
            let mut file = File::create(path)?;
            file.write_all(bytes)?;
            self.sync_staged_file(&file)
        })
    }

    /// Makes all new files durable, and also the creation, renaming or removal of these paths.
    pub fn sync_changes<'a>(
        &self,
        paths: impl Iterator<Item = &'a str>,
    ) -> Result<(), BackupError> {
        if let Some(folder) = &self.whole_disk {
            return self.attempt("sync", "", |_| system::sync_file_system(folder));
        }
        // Any folder above a path may be new, so each of those folders needs a sync.
        let mut folders = BTreeSet::from([""]);
        for path in paths {
            folders.extend(path.match_indices('/').map(|(slash, _)| &path[..slash]));
        }
        folders.into_iter().try_for_each(|folder| self.sync_folder(folder))
    }

    /// Makes the list of names in a folder durable.
    pub fn sync_folder(&self, relative: &str) -> Result<(), BackupError> {
        let sync = |path: &Path| match File::open(path)?.sync_all() {
            // Network file systems refuse to sync a folder. Their server stores changes at once.
            Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(()),
            result => result,
        };
        self.attempt_if_present("sync", relative, sync).map(drop)
    }

    /// Replaces a file atomically and durably, by writing a temporary file and renaming it.
    pub fn replace_file(
        &self,
        relative: &str,
        bytes: &[u8],
        access: Access,
    ) -> Result<(), BackupError> {
        let temporary = format!("{}/document.tmp", format::META_DIR);
        self.remove_file(&temporary)?;
        self.attempt("write", relative, |path| {
            let mode = if access == Access::Private { 0o600 } else { 0o666 };
            let mut options = OpenOptions::new();
            let mut file =
                options.write(true).create_new(true).mode(mode).open(self.join(&temporary))?;
            // exFAT and NTFS ignore the mode of a new file.
            if access == Access::Private && file.metadata()?.permissions().mode() & 0o077 != 0 {
                let reason = "its file system lets other users read it. Mount that with umask=077, \
                     or add --forget-keys instead of --keys";
                return Err(io::Error::other(reason));
            }
            file.write_all(bytes)?;
            file.sync_all()?;
            fs::rename(self.join(&temporary), path)
        })?;
        self.sync_folder(parent_of(relative))
    }

    /// Replaces a file by one line of JSON with a checksum.
    pub fn write_document(
        &self,
        relative: &str,
        document: &impl Serialize,
        access: Access,
    ) -> Result<(), BackupError> {
        let mut line = Vec::new();
        format::push_line(&mut line, document);
        self.replace_file(relative, &line, access)
    }
}

/// Who may read a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Everybody whom the umask allows.
    Usual,
    /// Only the owner, because the file has secrets.
    Private,
}

/// The folder of a relative path: `a/b` for `a/b/c`, and the empty text for `a`.
pub fn parent_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

#[cfg(target_os = "linux")]
mod system {
    use std::{fs::File, io, path::Path};

    use mews_base::syncfs;

    /// Opens a folder for `sync_file_system`. Returns `None` if `syncfs` is not reliable there.
    pub fn open_for_syncs(dir: &Path) -> io::Result<Option<File>> {
        let magic = rustix::fs::statfs(dir)?.f_type.into();
        let system = rustix::system::uname();
        let is_reliable = syncfs::is_reliable(magic, &system.release().to_string_lossy());
        if is_reliable { File::open(dir).map(Some) } else { Ok(None) }
    }

    pub fn sync_file_system(dir: &File) -> io::Result<()> {
        rustix::fs::syncfs(dir)?;
        // `syncfs` may report success on a file system that has shut down after errors. An `fsync`
        // of the folder fails there, so it reveals that case.
        dir.sync_all()
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::{fs::File, io, path::Path};

    /// Only Linux has `syncfs`, so this function only checks that the folder can be opened.
    pub fn open_for_syncs(dir: &Path) -> io::Result<Option<File>> {
        File::open(dir).map(|_| None)
    }

    pub fn sync_file_system(_: &File) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
