//! The place from which the objects of a bucket come: another S3 store, or files on a disk. The
//! files are a backup, or an ordinary folder.

use std::{path::PathBuf, rc::Rc};

use mews_backup::{BucketState, Folder};

use crate::client::S3Bucket;

#[derive(Clone)]
pub enum ObjectSource {
    /// A bucket of a store, with an access key that may read it.
    Store(Box<S3Bucket>),
    Files(Rc<FileBucket>),
}

impl ObjectSource {
    pub fn as_store(&self) -> Option<&S3Bucket> {
        match self {
            Self::Store(bucket) => Some(bucket),
            Self::Files(_) => None,
        }
    }

    /// Only the object keys with this prefix are transferred. An import from a store takes all
    /// objects.
    pub fn prefix(&self) -> &str {
        match self {
            Self::Store(_) => "",
            Self::Files(bucket) => &bucket.prefix,
        }
    }
}

/// The files that become the objects of one bucket.
pub struct FileBucket {
    pub origin: FileOrigin,
    /// The value of `--prefix`; empty for all keys.
    pub prefix: String,
}

pub enum FileOrigin {
    /// One bucket of a backup, as it was after the run with this number.
    Backup { folder: Rc<Folder>, run: u64, state: Box<BucketState> },
    /// An ordinary folder. The path of each file below it is the key.
    Plain(PathBuf),
}
