//! Delete markers of deletions that failed, and have reached only this node.
//!
//! Such a marker looks [deleted](super::deleted) once it is old, because no other holder has it.
//! But the deletion's tombstone stays, and replaces the object on the other holders. Without the
//! marker, they would list a latest version that no GET finds.

use mews_base::id::NodeId;
use mews_cluster::{effect::PeerError, task::Cx};
use mews_store::{
    Read, Stored, Table,
    table::{
        self, key,
        object::{Content, ObjectRow},
    },
};

use super::SyncError;
use crate::rows::get_value;

/// Whether this row of the table `Object` is a marker whose tombstone has yet to replace the object
/// on one of these holders. Nobody can have deleted such a marker: that would have given the holder
/// a later object row.
pub(super) async fn is_pending_marker(
    cx: &Cx,
    row_key: &[u8],
    value: &[u8],
    holders: &[NodeId],
) -> Result<bool, SyncError> {
    let marker = table::decode::<ObjectRow>(Table::Object, value).ok();
    let Some(marker) = marker.filter(|row| row.content == Content::Marker) else {
        return Ok(false);
    };
    let Some(object_key) = key::current_of_version(row_key) else { return Ok(false) };
    let own = decode_sound(get_value(cx, Table::Object, &object_key).await?);
    let Some(tombstone) = own.filter(|own| own.version == marker.version) else { return Ok(false) };
    for holder in holders {
        let read = Read::Get(vec![(Table::Object, object_key.clone())]);
        let theirs = match cx.read(*holder, read).await {
            Ok(answer) => decode_sound(answer.into_values().pop().flatten()),
            // A retry would find the same damaged row.
            Err(PeerError::Store(_)) => None,
            Err(error) => return Err(SyncError::Peer(error)),
        };
        if theirs.is_some_and(|theirs| theirs.write_order() < tombstone.write_order()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn decode_sound(value: Option<Stored>) -> Option<ObjectRow> {
    table::decode(Table::Object, &value?).ok()
}
