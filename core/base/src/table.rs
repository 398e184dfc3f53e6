//! The tables of a node's database.

use serde::{Deserialize, Serialize, Serializer};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "u8")]
pub enum Table {
    /// Format marker and version, boot counter: a handful of local rows.
    Meta,
    /// Full copy: alias → bucket.
    Alias,
    /// Full copy: bucket.
    Bucket,
    /// Full copy: access key and its permissions.
    AccessKey,
    /// Full copy: token of the Admin API.
    AdminToken,
    /// Sharded: the current version of an object; read by listings.
    Object,
    /// Sharded: the payload of a small object, in the partition and transaction of its row.
    Inline,
    /// Sharded: a multipart upload, open or closed.
    Upload,
    /// Sharded: an uploaded part.
    Part,
    /// Sharded: the parts of a completed object, in pages.
    Manifest,
    /// Sharded: data being written; its blocks are dropped if the writer never finishes.
    Intent,
    /// Sharded: the blocks of one version or part, a row for each, by offset.
    BlockList,
    /// Sharded by block: references to blocks.
    BlockRef,
    /// Local: the number of references to a block on this node.
    BlockCount,
    /// Local: objects and bytes of a bucket on this node.
    Counter,
    /// Local: queued jobs, by due time.
    Queue,
    /// Local on each node of a full copy: what it has promised and accepted for an alias.
    Ballot,
    /// Local: blocks to check, and to fetch from another node if their file is missing or damaged.
    Fetch,
    /// Local: blocks that could not be fetched, with the time of the next attempt.
    BlockError,
    /// Local: a fingerprint of the rows of each table and position, updated with every change.
    Fingerprint,
    /// Local: the bucket of each open upload, whose counter includes the upload's parts.
    OpenUpload,
    /// Full copy: a setting of the cluster, or one of a bucket that object requests do not need.
    Setting,
    /// Local: what this replica has promised and accepted for conditional writes of a key. Nearly always empty.
    Claim,
    /// Local: events that wait for their delivery to a webhook.
    Event,
    /// Local: events that were delivered in the last minutes.
    Delivered,
}

impl Table {
    /// Every table, in the order in which an empty database creates them.
    pub const ALL: [Self; 25] = [
        Self::Meta,
        Self::Alias,
        Self::Bucket,
        Self::AccessKey,
        Self::AdminToken,
        Self::Object,
        Self::Inline,
        Self::Upload,
        Self::Part,
        Self::Manifest,
        Self::Intent,
        Self::BlockList,
        Self::BlockRef,
        Self::BlockCount,
        Self::Counter,
        Self::Queue,
        Self::Ballot,
        Self::Fetch,
        Self::BlockError,
        Self::Fingerprint,
        Self::OpenUpload,
        Self::Setting,
        Self::Claim,
        Self::Event,
        Self::Delivered,
    ];

    /// The table's name in the database. Never changed once released.
    pub fn name(self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::Alias => "alias",
            Self::Bucket => "bucket",
            Self::AccessKey => "access_key",
            Self::AdminToken => "admin_token",
            Self::Object => "object",
            Self::Inline => "inline",
            Self::Upload => "upload",
            Self::Part => "part",
            Self::Manifest => "manifest",
            Self::Intent => "intent",
            Self::BlockList => "block_list",
            Self::BlockRef => "block_ref",
            Self::BlockCount => "block_count",
            Self::Counter => "counter",
            Self::Queue => "queue",
            Self::Ballot => "ballot",
            Self::Fetch => "fetch",
            Self::BlockError => "block_error",
            Self::Fingerprint => "fingerprint",
            Self::OpenUpload => "open_upload",
            Self::Setting => "setting",
            Self::Claim => "claim",
            Self::Event => "event",
            Self::Delivered => "delivered",
        }
    }
}

/// Encodes as its number. The name of the type is not encoded: by it, the simulator finds the tables in a message.
impl Serialize for Table {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct("Table", &u8::from(*self))
    }
}

impl std::convert::From<Table> for u8 {
    fn from(table: Table) -> Self {
        let index = Table::ALL.iter().position(|each| *each == table);
        index.and_then(|index| Self::try_from(index).ok()).expect("every table is in Table::ALL")
    }
}

impl TryFrom<u8> for Table {
    type Error = String;

    fn try_from(number: u8) -> Result<Self, String> {
        let table = Self::ALL.get(usize::from(number)).copied();
        table.ok_or_else(|| format!("no table has the number {number}"))
    }
}
