//! Records which encryption keys of the cluster the rows of this node need.
//!
//! Each such key has a row in [`Table::Meta`]. A transaction that stores an encrypted object or
//! upload creates it. Only a pass over all rows can remove it (`job::repair::objects`): the pass
//! sets the value to false, and every use sets it to true again. So a key in use always has a row.

use super::{Snapshot, StoreError, Table, Writer};
use crate::table::{
    self, key,
    names::MetaPrefix,
    object::{Sse, SseKey},
};

/// The prefix of the rows' keys. The ID of the encryption key follows.
pub const ROW_KEY_PREFIX: &[u8] = MetaPrefix::KeyUse.bytes();

/// The ID of an encryption key of the cluster.
pub type KeyId = [u8; 8];

pub fn row_key(id: KeyId) -> Vec<u8> {
    [ROW_KEY_PREFIX, &id].concat()
}

pub fn parse_row_key(row_key: &[u8]) -> Option<KeyId> {
    row_key.strip_prefix(ROW_KEY_PREFIX)?.try_into().ok()
}

/// The key of the cluster that data with this encryption needs.
pub fn find_cluster_key(sse: Option<Sse>) -> Option<KeyId> {
    match sse?.key {
        SseKey::Cluster(id) => Some(id),
        SseKey::Customer(_) => None,
    }
}

pub(super) fn record_use(writer: &mut dyn Writer, sse: Option<Sse>) -> Result<(), StoreError> {
    let Some(id) = find_cluster_key(sse) else { return Ok(()) };
    let row_key = row_key(id);
    let used = table::encode(&true);
    if writer.get(Table::Meta, &row_key)?.is_some_and(|stored| stored.equals(&used)) {
        return Ok(());
    }
    writer.put(Table::Meta, &row_key, &used)
}

/// The keys that rows of this node may need.
pub fn list_used_keys(snapshot: &dyn Snapshot) -> Result<Vec<KeyId>, StoreError> {
    let until = key::after_prefix(ROW_KEY_PREFIX);
    let mut cursor = snapshot.cursor(Table::Meta, ROW_KEY_PREFIX, until.as_deref())?;
    let mut ids = Vec::new();
    while cursor.advance()? {
        ids.extend(parse_row_key(cursor.key()));
    }
    Ok(ids)
}
