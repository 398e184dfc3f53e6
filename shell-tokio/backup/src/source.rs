//! The store that a run reads: a running cluster, or the directories of stopped nodes.

use std::io::Write;

use mews_admin_api::api::{BucketRecord, ObjectRecord};

/// The versions of each key, the oldest first. The keys ascend by their bytes.
pub type KeyListing<'a> = Box<dyn Iterator<Item = Result<Vec<ObjectRecord>, String>> + 'a>;

pub trait Source: Sync {
    /// An error ends the work on this bucket. The backup keeps the keys that were not listed.
    fn list_keys<'a>(&'a self, bucket: &'a BucketRecord) -> KeyListing<'a>;

    /// Each thread of a run has a reader of its own.
    fn open_reader(&self) -> Box<dyn ObjectReader + '_>;
}

pub trait ObjectReader {
    /// The present versions of a key, the oldest first. Only called after [`ReadError::Changed`].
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

    /// Writes the decrypted content. The run verifies it, and knows the errors of `into` itself.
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
    /// The backup lacks this version, for this reason.
    Failed(String),
    /// The source has stopped answering, which ends the run.
    Unreachable(String),
}
