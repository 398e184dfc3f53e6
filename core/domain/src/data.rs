//! The locations of objects, and the rows that track their data.

use std::{fmt, sync::Arc};

use mews_base::{
    id::{BucketId, Hash, Position, VersionId},
    time::Stamp,
};
use mews_cluster::{effect::PeerError, quorum, task::Cx, view::View};
use mews_store::{
    Guard, Op, Table,
    table::{
        access::BucketRow,
        block::BlockRefRow,
        key,
        lock::Lock,
        object::{ObjectRow, VersionSlot},
        upload::{IntentRow, RowRef},
    },
};

use crate::notification::EventContext;

/// The location of an object, whether or not it exists, and the bucket settings that apply to its
/// writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub bucket: BucketId,
    /// The index shard that the key falls into.
    pub shard: u16,
    /// The ring position of the shard, and of all the object's rows except block references and
    /// counts.
    pub position: Position,
    /// The key of its row in [`Table::Object`].
    pub row_key: Vec<u8>,
    /// Where the bucket keeps versions written now, if it has versioning.
    pub slot: Option<VersionSlot>,
    /// The last change of the bucket's rules that the writer knows. `None` if the write does not
    /// depend on them.
    pub rules_stamp: Option<Stamp>,
    /// The lock of versions written now.
    pub lock: Option<Lock>,
    /// The version that the client asks for. `None` for the current one.
    pub version: Option<Version>,
    /// Set if writes queue event notifications.
    pub event_context: Option<Arc<EventContext>>,
}

/// A client's name for a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    Null,
    Id(VersionId),
}

impl Version {
    /// `None` for text that cannot name a version.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "null" => Some(Self::Null),
            id => VersionId::from_hex(id).map(Self::Id),
        }
    }

    /// `None` for the null version.
    pub fn id(self) -> Option<VersionId> {
        if let Self::Id(id) = self { Some(id) } else { None }
    }

    /// The name of the version in a row.
    pub fn of(row: &ObjectRow) -> Self {
        match row.slot {
            Some(VersionSlot::Id) => Self::Id(row.version),
            Some(VersionSlot::Null) | None => Self::Null,
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Id(id) => id.fmt(f),
        }
    }
}

impl Target {
    /// See [`quorum::read_unsynced_stamp`].
    pub async fn read_unsynced_stamp(&self, cx: &Cx) -> Result<Stamp, PeerError> {
        quorum::read_unsynced_stamp(cx, self.position, &self.row_key, ObjectRow::stamp).await
    }

    /// The location of a key, in the shard that the bucket's row assigns.
    pub fn of(bucket: BucketId, row: &BucketRow, key: &[u8]) -> Self {
        Self::in_shard(bucket, row.shard_of(key), key)
    }

    pub fn in_shard(bucket: BucketId, shard: u16, key: &[u8]) -> Self {
        let row_key = key::object(bucket, shard, key);
        Self {
            bucket,
            shard,
            position: key::position_of(&row_key).expect("an object's key begins with its position"),
            row_key,
            slot: None,
            rules_stamp: None,
            lock: None,
            version: None,
            event_context: None,
        }
    }

    /// For writes that follow the bucket's versioning status and other rules.
    pub fn with_bucket_rules(bucket: BucketId, row: &BucketRow, key: &[u8]) -> Self {
        let slot = row.new_version_slot();
        let rules_stamp = Some(row.rules_changed_at());
        Self { slot, rules_stamp, ..Self::of(bucket, row, key) }
    }

    /// The key of the row that keeps a version.
    pub fn version_key(&self, version: Version) -> Vec<u8> {
        key::version(&self.row_key, version.id())
    }

    /// The object with this key in [`Table::Object`].
    pub fn from_row_key(row_key: Vec<u8>) -> Option<Self> {
        let bucket = key::bucket_of(&row_key)?;
        let shard = key::parse_shard(&row_key)?;
        Some(Self {
            bucket,
            shard,
            position: Position::of_shard(bucket, shard),
            row_key,
            slot: None,
            rules_stamp: None,
            lock: None,
            version: None,
            event_context: None,
        })
    }

    /// The location of the row that keeps a version.
    pub fn version_row(&self, version: Version) -> Self {
        Self { row_key: self.version_key(version), ..self.clone() }
    }

    /// A guard that the bucket's rules have not changed since the writer read them.
    pub fn rules_guard(&self) -> Option<Guard> {
        self.rules_stamp.map(|since| Guard::Rules { bucket: self.bucket, since })
    }

    pub fn row_ref(&self) -> RowRef {
        RowRef { table: Table::Object, key: self.row_key.clone() }
    }

    pub fn key(&self) -> &[u8] {
        key::parse_object_key(&self.row_key)
    }
}

/// Removes a block reference if only one node has ever held it. Otherwise, replaces it with a
/// tombstone.
pub fn drop_reference_op(view: &View, block: Hash, data: VersionId) -> Op {
    let key = key::block_ref(block, data);
    if quorum::has_single_source(view, Position::of_block(block)) {
        return Op::Remove { table: Table::BlockRef, key };
    }
    Op::merge(key, &BlockRefRow::Dropped)
}

/// Sets the intent of data: being written, done or dropped.
pub fn intent_op(position: Position, data: VersionId, row: IntentRow) -> Op {
    Op::merge(key::intent(position, data), &row)
}
