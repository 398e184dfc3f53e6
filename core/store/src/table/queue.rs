//! The local queue. Hooks add jobs in the transaction that makes them necessary, so that a crash
//! cannot lose them. A job may run twice; each is idempotent.

use mews_base::{
    id::{Hash, NodeId, Position, VersionId},
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

use super::key;

/// The key of the entry of a parked or trashed block. `last_data` is from the block's count.
pub fn to_waiting_key(due: Timestamp, block: Hash, last_data: Option<u16>) -> Vec<u8> {
    let job = blake3::hash(&super::encode(&QueueItem::Reap { block }));
    match last_data {
        Some(last_data) => key::parked(due, last_data, &job),
        None => key::queue(due, &job),
    }
}

/// A queued job: the value of a row in [`Table::Queue`](crate::Table::Queue), keyed by (due time,
/// hash of the job).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueItem {
    /// Drop the references and the block list of a piece of data.
    #[serde(rename = "data")]
    DropData {
        /// The ring position of its block list.
        #[serde(rename = "p")]
        position: Position,
        #[serde(rename = "d")]
        data: VersionId,
        /// The key of an object row that may have come to refer to the data again. Then the data is
        /// kept. See [`Guard::Newest`](crate::Guard::Newest).
        #[serde(
            rename = "o",
            with = "serde_bytes",
            default,
            skip_serializing_if = "Option::is_none"
        )]
        unless: Option<Vec<u8>>,
    },
    /// Drop every part of an upload and its manifest.
    #[serde(rename = "upload")]
    DropUpload {
        /// The ring position of the object.
        #[serde(rename = "p")]
        position: Position,
        #[serde(rename = "u")]
        upload: VersionId,
        /// The key of an object row that may have come to refer to the upload again. Then it is
        /// kept.
        #[serde(
            rename = "o",
            with = "serde_bytes",
            default,
            skip_serializing_if = "Option::is_none"
        )]
        unless: Option<Vec<u8>>,
        /// The key of the object that an aborted upload was to create. `None` in rows of earlier
        /// releases.
        #[serde(
            rename = "a",
            with = "serde_bytes",
            default,
            skip_serializing_if = "Option::is_none"
        )]
        aborted: Option<Vec<u8>>,
    },
    /// Drop the data of a part that was uploaded again, unless the completed object contains it.
    #[serde(rename = "part")]
    DropPart {
        #[serde(rename = "p")]
        position: Position,
        #[serde(rename = "u")]
        upload: VersionId,
        #[serde(rename = "d")]
        data: VersionId,
        /// Since when the upload has been known to be open.
        #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
        since: Option<Timestamp>,
    },
    /// After completion: drop the parts that the manifest does not list, and all part rows.
    #[serde(rename = "tidy")]
    TidyUpload {
        #[serde(rename = "p")]
        position: Position,
        #[serde(rename = "u")]
        upload: VersionId,
    },
    /// Remove a tombstone that every replica has by now, unless the row has changed since.
    #[serde(rename = "tombstone")]
    Collect {
        /// Index of the table in [`Table::ALL`](crate::Table::ALL).
        #[serde(rename = "t")]
        table: u8,
        #[serde(rename = "k", with = "serde_bytes")]
        key: Vec<u8>,
        #[serde(rename = "v", with = "serde_bytes")]
        value: Vec<u8>,
        /// Since when it has waited for other replicas to have the tombstone.
        #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
        since: Option<Timestamp>,
    },
    /// Make the newest version of an object current if the object row has a deleted one.
    #[serde(rename = "promote")]
    Promote {
        /// The key of the object row.
        #[serde(rename = "k", with = "serde_bytes")]
        key: Vec<u8>,
    },
    /// Delete a block without references.
    #[serde(rename = "reap")]
    Reap {
        #[serde(rename = "h")]
        block: Hash,
    },
    /// Verify a block's file, and fetch the block from another node if it is missing or damaged.
    /// Due at once. Kept in a table of its own, [`Table::Fetch`](crate::Table::Fetch), so that
    /// deletes do not wait behind terabytes of fetches.
    #[serde(rename = "fetch")]
    Fetch {
        #[serde(rename = "h")]
        block: Hash,
    },
    /// Like [`QueueItem::Fetch`], for a new block that its writer has sent only to a quorum.
    #[serde(rename = "follow")]
    Follow {
        #[serde(rename = "h")]
        block: Hash,
        #[serde(rename = "w")]
        writer: NodeId,
    },
}
