//! One version of an object, at the source or in the cluster, and when two versions count as equal.
//!
//! A copy gets a new version ID and a new time, so neither shows whether the cluster has a version
//! already. The size, the ETag and the metadata are compared instead.

use std::{collections::BTreeMap, path::PathBuf, rc::Rc};

use mews_admin_api::api::ObjectRecord;
use mews_backup::Entry;
use mews_base::time::Timestamp;
use mews_http::limits::Limits;
use mews_s3::object::meta::{USER_METADATA_MAX, encode_rfc2047};

use super::attributes::Attributes;
use crate::client::HttpResponse;

/// Begins the name of each header field with user metadata.
pub const USER_PREFIX: &str = "x-amz-meta-";
pub const ENCRYPTION_HEADER: &str = "x-amz-server-side-encryption";

/// The one stored header field that the listings of MinIO do not show.
pub const UNLISTED_HEADER: &str = "expires";

/// The most header fields that an upload needs beside user metadata, such as those of its
/// signature.
const OWN_HEADERS_MAX: usize = 26;

/// Which tags, locks and ACLs the objects of a source bucket can have, and how to read them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectFeatures {
    /// Whether the source has tags, locks or ACLs at all. If not, the listings suffice to compare.
    pub has_attributes: bool,
    /// Whether a HEAD may omit the number of tags, so that the tags need a request of their own.
    pub hides_tags: bool,
    /// Whether a HEAD may omit retention and legal hold, so that they need requests of their own.
    pub hides_locks: bool,
    /// Whether a listing with `metadata=true` has the metadata, tags and lock of each version.
    pub lists_metadata: bool,
    /// Whether the ACLs of objects are read and copied.
    pub has_acls: bool,
    /// Whether no object may gain an ACL, as with `mews restore --objects-only`. An object in the
    /// cluster may still lose an ACL that it did not have in the backup.
    pub gives_no_acls: bool,
    /// Whether a website of the source sends an object without a type as it is, so that browsers
    /// guess the type.
    pub serves_untyped: bool,
    /// Whether the copies get no retention and no legal hold, as with `mews restore --to`.
    pub drops_locks: bool,
}

/// A version that comes from a file: in a backup, or in an ordinary folder that the user uploads.
#[derive(Debug, PartialEq, Eq)]
pub struct SourceFile {
    /// The entry in the backup's catalog. For an ordinary folder, an entry is made up from the
    /// file.
    pub entry: Entry,
    /// The file with the content. `None` for an empty folder, a delete marker or a missing content.
    pub path: Option<PathBuf>,
    /// Whether the file is in a backup. The file of an ordinary folder has no ETag.
    pub is_from_backup: bool,
}

/// What a listing of MinIO with `metadata=true` adds about a version.
#[derive(Debug, PartialEq, Eq)]
pub struct ListedMetadata {
    /// The answer that a HEAD request would get, without [`UNLISTED_HEADER`].
    pub head: HttpResponse,
    pub tags: BTreeMap<String, String>,
}

/// What a listing tells about a version or a delete marker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedVersion {
    /// The version ID. `None` in a listing without versions.
    pub id: Option<String>,
    /// Whether this is a delete marker.
    pub is_marker: bool,
    pub size: u64,
    /// The ETag, without quotes.
    pub etag: String,
    pub modified: Timestamp,
    /// The file of this version, if it comes from a backup or an ordinary folder.
    pub file: Option<Rc<SourceFile>>,
    /// All other properties, if this version is in the cluster and its record is not damaged.
    pub record: Option<Rc<ObjectRecord>>,
    pub metadata: Option<Rc<ListedMetadata>>,
}

/// The versions of one object key at the source, and in the cluster (`target`). Both lists begin
/// with the oldest version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyVersions {
    pub key: String,
    pub source: Vec<ListedVersion>,
    pub target: Vec<ListedVersion>,
}

/// Everything about a version or a delete marker, except for its content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionInfo {
    pub listed: ListedVersion,
    /// The header fields that are stored with the version. Fields with a default value are left
    /// out.
    pub headers: BTreeMap<String, String>,
    /// The algorithm of the encryption at rest, such as `AES256`.
    pub encryption: Option<String>,
    /// If an import has written this version: the ETag of the original, which may differ from its
    /// own.
    pub origin: Option<String>,
    /// For the file of an ordinary folder, which has no ETag: the ETag of a version in the cluster
    /// that was found to have the same content.
    pub equal_etag: Option<String>,
    pub attributes: Attributes,
    /// Whether the tags, the lock or the ACL could not be read.
    pub lacks_attributes: bool,
    /// Describes each property of this version that a copy will lack.
    pub losses: Vec<String>,
    /// Whether this description comes from a listing alone. It is then incomplete, so the version
    /// is inspected before it is copied.
    pub is_provisional: bool,
}

impl VersionInfo {
    /// Whether `copy`, a version in the cluster, has the content and the metadata of this one.
    pub fn has_data_of(&self, copy: &Self) -> bool {
        if self.listed.is_marker || copy.listed.is_marker {
            return self.listed.is_marker == copy.listed.is_marker;
        }
        let is_known = |(name, _): &(&String, _)| !self.is_provisional || *name != UNLISTED_HEADER;
        self.listed.size == copy.listed.size
            && self.has_content_of(copy)
            && self.encode_headers().eq(copy.encode_headers().filter(is_known))
    }

    /// Whether the ETags show that `copy` has the bytes of this version.
    fn has_content_of(&self, copy: &Self) -> bool {
        let etag = &self.listed.etag;
        if self.is_plain_file() {
            return self.equal_etag.as_ref() == Some(&copy.listed.etag);
        }
        // For a store that sends no ETags, only the time can show a change since the copy.
        if etag.is_empty() && self.listed.modified > copy.listed.modified {
            return false;
        }
        *etag == copy.listed.etag || copy.origin.as_ref() == Some(etag)
    }

    /// Like [`Self::has_data_of`], but an unencrypted `copy` of an encrypted version does not
    /// count.
    pub fn is_copied_by(&self, copy: &Self) -> bool {
        self.has_data_of(copy) && (self.encryption.is_none() || copy.encryption.is_some())
    }

    /// The header fields as Mews returns them, with non-ASCII values encoded. That makes the fields
    /// of two stores comparable.
    fn encode_headers(&self) -> impl Iterator<Item = (&String, Vec<u8>)> {
        self.headers.iter().map(|(name, value)| (name, encode_rfc2047(value.as_bytes())))
    }

    /// Whether this version comes from a backup.
    pub fn is_from_backup(&self) -> bool {
        self.listed.file.as_ref().is_some_and(|file| file.is_from_backup)
    }

    /// Whether this version is a file of an ordinary folder.
    pub fn is_plain_file(&self) -> bool {
        self.listed.file.is_some() && !self.is_from_backup()
    }

    /// Whether the ETag cannot verify the content, because the version is encrypted with KMS.
    pub fn has_opaque_etag(&self) -> bool {
        self.encryption.as_ref().is_some_and(|algorithm| algorithm != "AES256")
    }

    /// Why Mews would refuse the metadata of this version. `None` if it can store the version.
    pub fn find_obstacle(&self) -> Option<String> {
        let user_fields = || self.headers.iter().filter(|(name, _)| name.starts_with(USER_PREFIX));
        let sizes = user_fields().map(|(name, value)| name.len() - USER_PREFIX.len() + value.len());
        let count_max = Limits::default().header_count - OWN_HEADERS_MAX;
        if sizes.sum::<usize>() > USER_METADATA_MAX {
            Some(format!("more than {USER_METADATA_MAX} bytes of metadata"))
        } else if user_fields().count() > count_max {
            Some(format!("more than {count_max} metadata fields"))
        } else if self.headers.values().any(|value| value.contains(char::REPLACEMENT_CHARACTER)) {
            Some("metadata that is not UTF-8".to_owned())
        } else {
            None
        }
    }
}

/// The number of parts that a multipart ETag ends with: 3 for `9b2c…-3`. `None` for other ETags.
pub fn count_etag_parts(etag: &str) -> Option<u64> {
    let (_, count) = etag.rsplit_once('-')?;
    count.parse().ok()
}
