//! The interface to the store that a run copies: a running cluster for `mews backup`, or the
//! directories of stopped nodes for `mewsd export`.

use std::io::Write;

use mews_admin_api::api::{BucketRecord, ObjectRecord};

/// The keys of a bucket, in ascending order of their bytes. Each item has all versions of one key,
/// the oldest first.
pub type KeyListing<'a> = Box<dyn Iterator<Item = Result<Vec<ObjectRecord>, ListError>> + 'a>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListError {
    /// The store has this key, but cannot tell its versions. The key stays in the backup as it is,
    /// and the listing continues.
    DamagedKey(String),
    /// The listing ends, for the given reason. All further keys stay in the backup as they are.
    Failed(String),
}

/// What a run may conclude if the source does not list an object that the backup has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Coverage {
    /// The source is the whole store, so the object was deleted.
    #[default]
    Whole,
    /// The source is the whole store, but reports that it may have lost objects, or was rolled
    /// back. An object that the store no longer lists stays in the backup, so that a restore of the
    /// last run brings the object back.
    AfterLoss,
    /// The source may be older than the backup, or only a part of the store, as in an export from
    /// some nodes. The run concludes nothing: it only adds later writes, and expires nothing.
    Partial,
}

pub trait Source: Sync {
    fn list_keys<'a>(&'a self, bucket: &'a BucketRecord) -> KeyListing<'a>;

    /// Whether the user has left out a whole bucket on purpose, so that the store has not lost it.
    fn excludes_bucket(&self, _bucket: &BucketRecord) -> bool {
        false
    }

    /// Whether the listing leaves out an object key on purpose, so that the store has not lost it.
    fn excludes_key(&self, _bucket: &BucketRecord, _key: &str) -> bool {
        false
    }

    /// Opens a reader of contents. Each thread of a run has its own.
    fn open_reader(&self) -> Box<dyn ObjectReader + '_>;
}

pub trait ObjectReader {
    /// Lists one key again, after a read has failed with [`ReadError::Changed`]. Returns the
    /// versions that the key has now, the oldest first.
    fn look_up_key(
        &mut self,
        bucket: &BucketRecord,
        key: &str,
    ) -> Result<Vec<ObjectRecord>, String>;

    /// The lengths of the parts of a version that was uploaded in parts.
    fn list_parts(
        &mut self,
        bucket: &BucketRecord,
        version: &ObjectRecord,
    ) -> Result<Vec<u64>, ReadError>;

    /// Writes the decrypted content of a version to `into`. The caller verifies the bytes. If
    /// `into` fails, any error may be returned, because the caller has recorded the cause.
    fn read_content(
        &mut self,
        bucket: &BucketRecord,
        version: &ObjectRecord,
        into: &mut dyn Write,
    ) -> Result<(), ReadError>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The version was deleted or replaced after the listing.
    Changed,
    /// This version cannot be read, for the given reason. The run goes on without it.
    Failed(String),
    /// The source has stopped answering, which ends the run.
    Unreachable(String),
}
