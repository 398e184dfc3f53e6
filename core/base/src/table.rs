//! The tables of a node's database.

use serde::{Deserialize, Serialize, Serializer};

macro_rules! tables {
    ($($(#[$doc:meta])* $table:ident = $name:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
        #[serde(try_from = "u8")]
        pub enum Table {
            $($(#[$doc])* $table,)*
        }

        impl Table {
            /// Every table, in the order in which an empty database creates them.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$table),*];

            /// The table's name in the database. Never changed once released.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$table => $name,)*
                }
            }
        }
    };
}

// A table's position in this list is its number in messages and rows: add new tables at the end.
tables! {
    /// Format marker and version, boot counter: a handful of local rows.
    Meta = "meta",
    /// Full copy: alias → bucket.
    Alias = "alias",
    /// Full copy: bucket.
    Bucket = "bucket",
    /// Full copy: access key and its permissions.
    AccessKey = "access_key",
    /// Full copy: token of the Admin API.
    AdminToken = "admin_token",
    /// Sharded: the current version of an object; read by listings.
    Object = "object",
    /// Sharded: the payload of a small object, in the partition and transaction of its row.
    Inline = "inline",
    /// Sharded: a multipart upload, open or closed.
    Upload = "upload",
    /// Sharded: an uploaded part.
    Part = "part",
    /// Sharded: the parts of a completed object, in pages.
    Manifest = "manifest",
    /// Sharded: data being written; its blocks are dropped if the writer never finishes.
    Intent = "intent",
    /// Sharded: the blocks of one version or part, a row for each, by offset.
    BlockList = "block_list",
    /// Sharded by block: references to blocks.
    BlockRef = "block_ref",
    /// Local: the number of references to a block on this node.
    BlockCount = "block_count",
    /// Local: objects and bytes of a bucket on this node.
    Counter = "counter",
    /// Local: queued jobs, by due time.
    Queue = "queue",
    /// Local on each node of a full copy: what it has promised and accepted for an alias.
    Ballot = "ballot",
    /// Local: blocks to check, and to fetch from another node if their file is missing or damaged.
    Fetch = "fetch",
    /// Local: blocks that could not be fetched, with the time of the next attempt.
    BlockError = "block_error",
    /// Local: a fingerprint of the rows of each table and position, updated with every change.
    Fingerprint = "fingerprint",
    /// Local: the bucket of each open upload, whose counter includes the upload's parts.
    OpenUpload = "open_upload",
    /// Full copy: a setting of the cluster, or one of a bucket that object requests do not need.
    Setting = "setting",
    /// Local: what this replica has promised and accepted for conditional writes of a key. Nearly
    /// always empty.
    Claim = "claim",
    /// Local: events that wait for their delivery to a webhook.
    Event = "event",
    /// Local: events that were delivered in the last minutes.
    Delivered = "delivered",
}

/// Encodes as its number. The name of the type is not encoded: by it, the simulator finds the
/// tables in a message.
impl Serialize for Table {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct("Table", &u8::from(*self))
    }
}

impl std::convert::From<Table> for u8 {
    fn from(table: Table) -> Self {
        table as Self
    }
}

impl TryFrom<u8> for Table {
    type Error = String;

    fn try_from(number: u8) -> Result<Self, String> {
        let table = Self::ALL.get(usize::from(number)).copied();
        table.ok_or_else(|| format!("no table has the number {number}"))
    }
}
