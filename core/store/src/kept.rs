//! Hooks that keep old data on a node whose site may lag behind another zone. `job::keep` decides
//! when they run, and releases or restores the data.
//!
//! Replicated rows change as on any other node. The old object rows, block lists and manifests are
//! copied to [`Table::Meta`], where no client, repair or anti-entropy finds them. A block without
//! references gets a row there that stops its deletion.

use mews_base::id::{Hash, Position};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::{
    StoreError, Stored, Table, Writer,
    read::{read_payload, read_sound},
};
use crate::table::{
    self, key,
    names::{MetaKey, MetaPrefix},
    object::{Content, ObjectRow},
};

/// The key of the [`KeepSwitch`]. Without it, nothing is kept.
pub const SWITCH_KEY: &[u8] = MetaKey::KeepSwitch.bytes();

/// The prefix of the keys of all kept data.
pub const PREFIX: &[u8] = MetaPrefix::Kept.bytes();
pub const OBJECT_PREFIX: &[u8] = MetaPrefix::KeptObject.bytes();
pub const LIST_PREFIX: &[u8] = MetaPrefix::KeptList.bytes();
pub const MANIFEST_PREFIX: &[u8] = MetaPrefix::KeptManifest.bytes();
pub const BLOCK_PREFIX: &[u8] = MetaPrefix::KeptBlock.bytes();

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepSwitch {
    /// Counts the rounds in which the site has caught up. It dates kept data, because clocks may be
    /// wrong.
    #[serde(rename = "g")]
    pub generation: u64,
    /// Counts the losses of nodes. Objects from before the last one stay until the operator
    /// decides.
    #[serde(rename = "l")]
    pub losses: u64,
    /// False once the site cannot lag any more. The objects that are kept by then still need their
    /// lists and blocks.
    #[serde(rename = "o")]
    pub keeps_objects: bool,
}

/// A version that was current on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptObject {
    #[serde(rename = "g")]
    pub generation: u64,
    #[serde(rename = "l")]
    pub losses: u64,
    /// The key of its row in [`Table::Object`].
    #[serde(rename = "k", with = "serde_bytes")]
    pub row_key: Vec<u8>,
    #[serde(rename = "r")]
    pub row: ObjectRow,
    #[serde(rename = "i")]
    pub inline: Option<ByteBuf>,
    /// Whether a deletion has replaced it, and not another version.
    #[serde(rename = "d")]
    pub is_deleted: bool,
    /// Whether the site has all its blocks, and keeps them for as long as this row exists.
    #[serde(rename = "p")]
    pub is_pinned: bool,
}

/// A row of a block list, or a page of a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptRow {
    #[serde(rename = "g")]
    pub generation: u64,
    #[serde(rename = "v", with = "serde_bytes")]
    pub value: Vec<u8>,
}

/// A block that has lost its last reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBlock {
    #[serde(rename = "g")]
    pub generation: u64,
    /// Whether the queue has tried to delete it. Its release then has to queue it again.
    #[serde(rename = "d")]
    pub is_due: bool,
}

crate::impl_decode!(KeepSwitch, KeptObject, KeptRow, KeptBlock);

/// The prefix of the kept versions of an object. The newest one comes first.
pub fn object_prefix(row_key: &[u8]) -> Vec<u8> {
    [OBJECT_PREFIX, &key::escape(row_key)].concat()
}

/// The prefix of the kept versions that include the one at this key.
pub fn object_prefix_of(kept_key: &[u8]) -> &[u8] {
    &kept_key[..kept_key.len().saturating_sub(8 + 16)]
}

fn object_key(row_key: &[u8], row: &ObjectRow) -> Vec<u8> {
    let age = (!row.stamp().0).to_be_bytes();
    [&object_prefix(row_key)[..], &age, &key::invert_id(row.version).0].concat()
}

fn block_key(block: Hash) -> Vec<u8> {
    [BLOCK_PREFIX, &block.0].concat()
}

fn read_switch(writer: &dyn Writer) -> Result<Option<KeepSwitch>, StoreError> {
    read_sound(writer, Table::Meta, SWITCH_KEY)
}

/// Runs when `after` has replaced the object row `before`, and before the payload of that one is
/// dropped.
pub(super) fn keep_object(
    writer: &mut dyn Writer,
    (position, row_key): (Position, &[u8]),
    before: &ObjectRow,
    after: &ObjectRow,
) -> Result<(), StoreError> {
    let Some(meta) = before.content.meta() else { return Ok(()) };
    // An inline payload arrives with its row, so the node lacks nothing of the new version.
    if before.version == after.version || matches!(after.content, Content::Inline(_)) {
        return Ok(());
    }
    let Some(KeepSwitch { generation, losses, keeps_objects: true }) = read_switch(writer)? else {
        return Ok(());
    };
    let inline = if let Content::Inline(_) = before.content {
        match read_payload(writer, position, before.version, meta.size) {
            Ok(payload) => Some(ByteBuf::from(payload)),
            // There is nothing to keep, and the write must not fail for that.
            Err(StoreError::Damaged { .. }) => return Ok(()),
            Err(error) => return Err(error),
        }
    } else {
        None
    };
    // An earlier version becomes current only if the later one was deleted by its ID.
    let is_deleted_by_id = after.is_promoted() && after.version < before.version;
    let kept = KeptObject {
        generation,
        losses,
        row_key: row_key.to_vec(),
        row: before.clone(),
        inline,
        is_deleted: after.content == Content::Deleted || is_deleted_by_id,
        is_pinned: false,
    };
    writer.put(Table::Meta, &object_key(row_key, before), &table::encode(&kept))
}

/// Runs before a row of a block list or a manifest is removed. `prefix` is that of its table.
pub(super) fn keep_row(
    writer: &mut dyn Writer,
    (table, prefix): (Table, &[u8]),
    row_key: &[u8],
) -> Result<(), StoreError> {
    let Some(KeepSwitch { generation, .. }) = read_switch(writer)? else { return Ok(()) };
    let value = writer.get(table, row_key)?.and_then(Stored::sound);
    let Some(value) = value else { return Ok(()) };
    let kept = table::encode(&KeptRow { generation, value });
    writer.put(Table::Meta, &[prefix, row_key].concat(), &kept)
}

/// Runs when a block has lost its last reference.
pub(super) fn keep_block(writer: &mut dyn Writer, block: Hash) -> Result<(), StoreError> {
    let Some(KeepSwitch { generation, .. }) = read_switch(writer)? else { return Ok(()) };
    let kept = KeptBlock { generation, is_due: false };
    writer.put(Table::Meta, &block_key(block), &table::encode(&kept))
}

/// Runs when the deletion of a block is due. Returns whether the block is kept.
pub(super) fn defer_reap(writer: &mut dyn Writer, block: Hash) -> Result<bool, StoreError> {
    let key = block_key(block);
    let Some(kept) = read_sound::<KeptBlock>(writer, Table::Meta, &key)? else { return Ok(false) };
    writer.put(Table::Meta, &key, &table::encode(&KeptBlock { is_due: true, ..kept }))?;
    Ok(true)
}
