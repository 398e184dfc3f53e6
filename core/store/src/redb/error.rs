//! Errors when a database is opened.

use ::redb::{DatabaseError, StorageError};

use super::Format;
use crate::StoreError;

/// Why a database does not open. The text says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error(
        "this is not a metadata database of Mews ({0}). Check the path of the metadata directory. \
         Nothing in it was changed"
    )]
    Foreign(String),
    #[error(
        "the metadata database has format {format}, but this version of Mews supports only up to \
         {}. Use the newer version that wrote it, or restore the snapshot from before the upgrade. \
         Nothing was changed",
        Format::CURRENT
    )]
    Newer { format: u32 },
    #[error(
        "the metadata database is damaged ({0}). Check the disk. Then run `mewsd salvage`, or \
         restore a snapshot. The data blocks are not affected"
    )]
    Damaged(String),
    /// Another process has it open.
    #[error(
        "the metadata database is in use by another process. Check whether this daemon is already \
         running"
    )]
    Busy,
    /// The text is the operating system's.
    #[error(
        "cannot access the metadata database: {0}. Check the disk, its free space and the \
         permissions of the metadata directory"
    )]
    Disk(String),
}

impl From<StoreError> for OpenError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Damaged { .. } => Self::Damaged(error.to_string()),
            StoreError::Engine(_) if super::is_page_damage(&error) => {
                Self::Damaged(error.to_string())
            }
            StoreError::Engine(_) | StoreError::Closed => Self::Disk(error.to_string()),
        }
    }
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the enum is not ours and may grow")]
impl From<DatabaseError> for OpenError {
    fn from(error: DatabaseError) -> Self {
        match error {
            DatabaseError::DatabaseAlreadyOpen => Self::Busy,
            DatabaseError::UpgradeRequired(format) => {
                Self::Foreign(format!("a redb file of the old format {format}"))
            }
            DatabaseError::RepairAborted => Self::Damaged("its repair did not finish".to_owned()),
            DatabaseError::Storage(error) => error.into(),
            other => Self::Damaged(other.to_string()),
        }
    }
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the enum is not ours and may grow")]
impl From<StorageError> for OpenError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Corrupted(reason) => Self::Damaged(reason),
            // redb's error for a file without its magic number.
            StorageError::Io(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                Self::Foreign(error.to_string())
            }
            StorageError::Io(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                Self::Damaged("the file is cut short".to_owned())
            }
            other => Self::Disk(other.to_string()),
        }
    }
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the enum is not ours and may grow")]
impl From<::redb::TableError> for OpenError {
    fn from(error: ::redb::TableError) -> Self {
        match error {
            ::redb::TableError::Storage(error) => error.into(),
            other => Self::Foreign(other.to_string()),
        }
    }
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the enum is not ours and may grow")]
impl From<::redb::TransactionError> for OpenError {
    fn from(error: ::redb::TransactionError) -> Self {
        match error {
            ::redb::TransactionError::Storage(error) => error.into(),
            other => Self::Damaged(other.to_string()),
        }
    }
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the enum is not ours and may grow")]
impl From<::redb::CommitError> for OpenError {
    fn from(error: ::redb::CommitError) -> Self {
        match error {
            ::redb::CommitError::Storage(error) => error.into(),
            other => Self::Damaged(other.to_string()),
        }
    }
}
