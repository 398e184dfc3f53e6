//! Why a backup cannot be opened, read or continued.

use std::{io, path::PathBuf, sync::Arc};

use crate::format::IDENTITY_FILE;

/// The type is `Clone`, because the first error of a run is handed to all threads, to end them.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{0} has no backup. Check the path, and that its disk is mounted")]
    NoBackup(PathBuf),
    #[error("{dir} is below {mount_point}, which is not mounted. Mount it first")]
    NotMounted { dir: PathBuf, mount_point: String },
    #[error(
        "{0} would be on the system's disk. Check that its disk is mounted. To use the system's \
         disk, choose a folder outside /mnt and /media, for example below /srv"
    )]
    SystemDisk(PathBuf),
    #[error(
        "{0} would be in memory (tmpfs). Check that its disk is mounted. To use the system's \
         disk, choose a folder outside /mnt and /media, for example below /srv"
    )]
    InMemory(PathBuf),
    #[error(
        "{0} looks like a remote target, but Mews writes only to local folders. For a copy \
         elsewhere, see docs/backup.md#off-site-and-cloud-backups. For a local folder of this \
         name, put ./ before it"
    )]
    RemoteTarget(PathBuf),
    #[error("the folder above {0} does not exist. Check that its disk is mounted")]
    NoParent(PathBuf),
    #[error(
        "no permission to create {0}. Check that its disk is mounted; a container sees a later \
         mount only with `rslave`, or after a restart. The user of the backup must own the mounted \
         disk, but not the empty mount point"
    )]
    ClosedParent(PathBuf),
    #[error(
        "{dir} is no backup, and contains other files, such as {name}. Choose a new or empty \
         folder"
    )]
    ForeignFile { dir: PathBuf, name: String },
    #[error(
        "{0} is the backup of another store. Choose another folder. If this store was restored \
         from it, add --adopt to your backup command once"
    )]
    OtherStore(PathBuf),
    #[error(
        "{0} has a backup, or an export of an earlier release. An export would mix its objects \
         with deleted ones there. Choose a new folder"
    )]
    NoExport(PathBuf),
    #[error(
        "{dir} has format {format}, which a later release has written. Upgrade Mews on this \
         machine"
    )]
    LaterFormat { dir: PathBuf, format: u64 },
    #[error("{0} is in use by another backup, restore or verification. Wait until that ends")]
    InUse(PathBuf),

    #[error("{0} is damaged")]
    DamagedFile(PathBuf),
    /// The path is the folder of the backup.
    #[error(
        "{0}/{IDENTITY_FILE} is damaged. If this is the backup of this store, add --adopt and \
         your --keep to your backup command once"
    )]
    DamagedIdentity(PathBuf),
    #[error("{0} is damaged. Delete it, and add --repair to your backup command once")]
    DamagedJournal(PathBuf),
    #[error("{0} is a symbolic link or another disk. Put the folder itself back there")]
    ReplacedFolder(PathBuf),

    #[error(
        "{0} is full. Earlier runs are intact. Make room, or shorten --keep; the next run \
         continues"
    )]
    DiskFull(PathBuf),
    #[error("{dir}: {error}")]
    Inaccessible { dir: PathBuf, error: Arc<io::Error> },
    /// `action` is a verb, such as "read".
    #[error("cannot {action} {path}: {error}")]
    Io { action: &'static str, path: PathBuf, error: Arc<io::Error> },
    #[error(
        "cannot set the times of files in {0}, because they belong to another user. Mount it with \
         uid= and the user of the backup"
    )]
    NoFileTimes(PathBuf),
    #[error("cannot create a file for {name} in {parent}")]
    NoFileName { name: String, parent: PathBuf },

    #[error("the store has no bucket {0}")]
    UnknownBucket(String),
    /// The [`Source`](crate::Source) has stopped answering, for this reason.
    #[error("{0}")]
    SourceUnreachable(String),
    #[error("the backup was not opened for a run")]
    ReadOnly,
    #[error("the threads of the backup have ended unexpectedly")]
    ThreadsEnded,
}

impl BackupError {
    /// Whether the error concerns only one path, so that the run can go on with other keys and
    /// buckets.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self, Self::Io { .. } | Self::ReplacedFolder(_) | Self::NoFileName { .. })
    }

    pub(crate) fn inaccessible(dir: impl Into<PathBuf>, error: io::Error) -> Self {
        Self::Inaccessible { dir: dir.into(), error: error.into() }
    }
}
