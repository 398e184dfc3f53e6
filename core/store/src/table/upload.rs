//! Rows of multipart uploads: the upload, its parts, the manifest after completion. Also the
//! intents of data being written.

use mews_base::{
    checksum::{Checksum, ChecksumKind},
    id::{BucketId, NodeId, VersionId},
    time::Stamp,
};
use serde::{Deserialize, Serialize};

use super::{
    lock::Lock,
    object::{Sse, Tags},
    public::Acl,
};
use crate::Table;

/// The value of a row in [`Table::Upload`]. Closed wins a merge with open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadRow {
    #[serde(rename = "o")]
    Open(UploadOptions),
    /// Completed or aborted.
    #[serde(rename = "c")]
    Closed {
        /// The entity tag of a completed upload, for a client that retries because it did not
        /// receive the answer.
        #[serde(rename = "e")]
        etag: Option<String>,
    },
}

/// The settings of CreateMultipartUpload for the future object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadOptions {
    /// Stored header fields, as in [`super::object::Meta`].
    #[serde(rename = "h")]
    pub headers: Vec<(String, serde_bytes::ByteBuf)>,
    /// The kind of checksum that was requested.
    #[serde(rename = "k")]
    pub checksum: Option<ChecksumKind>,
    /// The access key of the request.
    #[serde(rename = "a")]
    pub initiator: String,
    #[serde(rename = "t", default, skip_serializing_if = "Tags::is_empty")]
    pub tags: Tags,
    #[serde(rename = "c", default, skip_serializing_if = "Acl::is_private")]
    pub acl: Acl,
    /// The lock of the future version, if headers have set one.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<Lock>,
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub sse: Option<Sse>,
}

impl UploadRow {
    pub fn is_open(&self) -> bool {
        matches!(self, Self::Open(_))
    }

    /// The encryption of an open upload.
    pub fn sse(&self) -> Option<Sse> {
        match self {
            Self::Open(options) => options.sse,
            Self::Closed { .. } => None,
        }
    }
}

/// The value of a row in [`Table::Part`]. Of two uploads of a part, the one that was finished last
/// wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRow {
    /// The id of its block list.
    #[serde(rename = "d")]
    pub data: VersionId,
    #[serde(rename = "s")]
    pub size: u64,
    /// Length in bytes of the longest block, as in [`super::object::BlockListRef`]; 0 for an empty
    /// part.
    #[serde(rename = "m")]
    pub block_max: u32,
    /// MD5 of the bytes, in hexadecimal.
    #[serde(rename = "e")]
    pub etag: String,
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<Checksum>,
    /// Only if it is encrypted: its part of the key.
    #[serde(rename = "n", default, skip_serializing_if = "Option::is_none", with = "serde_bytes")]
    pub salt: Option<[u8; 16]>,
    /// When its upload was finished. `None` in rows of earlier releases, whose order is that of
    /// their data ids.
    #[serde(rename = "f", default, skip_serializing_if = "Option::is_none")]
    pub finished: Option<Stamp>,
}

impl PartRow {
    pub fn finished_at(&self) -> Stamp {
        self.finished.unwrap_or(self.data.stamp())
    }
}

/// The value of a row in [`Table::OpenUpload`], keyed like the upload's intent. Local; kept by the
/// hooks of `Upload`. Rows exist for exactly the uploads whose parts are included in the bucket's
/// [`super::CounterRow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenUploadRow {
    #[serde(rename = "b")]
    pub bucket: BucketId,
}

/// One page of a completed object's parts, in order: a row of [`Table::Manifest`].
///
/// An upload may be completed more than once, also with other parts. Each completion has pages of
/// its own, which never change
/// ([`ManifestRef::has_own_pages`](super::object::ManifestRef::has_own_pages)). Of shared pages,
/// the later one wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestRow {
    /// At most [`ManifestRow::PARTS_PER_PAGE`].
    #[serde(rename = "p")]
    pub parts: Vec<ManifestPart>,
    /// The version that this completion made. `None` in rows of earlier releases.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub completion: Option<VersionId>,
}

impl ManifestRow {
    /// Parts in a page: 10,000 parts make 20 pages of about 40 KiB.
    pub const PARTS_PER_PAGE: usize = 500;
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestPart {
    /// The part number given by the client.
    #[serde(rename = "n")]
    pub number: u16,
    /// Its offset in the object.
    #[serde(rename = "o")]
    pub offset: u64,
    #[serde(rename = "r")]
    pub part: PartRow,
}

/// The value of a row in [`Table::Intent`]: the state of the data with an id (listed blocks, or an
/// upload's parts). Later variants win merges, except that an abandoned writing row keeps its
/// fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IntentRow {
    /// The process with this boot number is writing blocks. Once it has ended, they are orphaned.
    #[serde(rename = "w")]
    Writing {
        /// See `View::boot`.
        #[serde(rename = "b")]
        boot: u64,
        /// The node that writes. Zeros in rows of single-node releases.
        #[serde(rename = "n", default, skip_serializing_if = "is_nobody")]
        node: NodeId,
        /// The row that will refer to the data: one lookup tells whether it does. `None` in rows of
        /// earlier releases.
        #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
        referrer: Option<RowRef>,
        /// Equivalent to [`IntentRow::Abandoned`], whose merge into this row sets it.
        #[serde(rename = "a", default, skip_serializing_if = "std::ops::Not::not")]
        abandoned: bool,
    },
    /// The writer is gone. No batch may refer to the data any more. A job finds out whether an
    /// earlier one does.
    #[serde(rename = "a")]
    Abandoned,
    /// The rows that refer to the data are committed. For an upload: it is complete, and rows of
    /// its parts are void.
    #[serde(rename = "d")]
    Done,
    /// The data is garbage: rows under its id are void on all nodes.
    #[serde(rename = "v")]
    Dropped,
}

impl IntentRow {
    /// The intent of data that this node's current process writes for the row `named_by`.
    pub fn writing(boot: u64, node: NodeId, named_by: Option<RowRef>) -> Self {
        Self::Writing { boot, node, referrer: named_by, abandoned: false }
    }

    /// Whether batches that refer to the data are refused, because the writer is gone or the data
    /// is dropped.
    pub fn is_abandoned_or_dropped(&self) -> bool {
        match self {
            Self::Writing { abandoned, .. } => *abandoned,
            Self::Abandoned | Self::Dropped => true,
            Self::Done => false,
        }
    }
}

/// Table and key of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RowRef {
    #[serde(rename = "t")]
    pub table: Table,
    #[serde(rename = "k", with = "serde_bytes")]
    pub key: Vec<u8>,
}

/// Whether an intent is from a single-node release.
fn is_nobody(node: &NodeId) -> bool {
    *node == NodeId::default()
}
