//! Calls about the keys of encrypted objects.

use mews_admin_api::api::{self, OldKeyListRequest};
use mews_cluster::task::Cx;
use mews_job::repair::encryption_keys;
use mews_store::Table;

use crate::{cluster, error::AdminError, row};

pub(super) async fn list_objects(
    cx: &Cx,
    request: Option<OldKeyListRequest>,
) -> Result<api::LocalListObjectsWithOldKeyResponse, AdminError> {
    let cursor = match request.unwrap_or_default().after {
        None => (Table::Object, Vec::new()),
        Some(text) => parse_cursor(&text).ok_or_else(row::invalid_after)?,
    };
    let (found, next) = encryption_keys::list_old(cx, cursor).await?;
    let objects = found.into_iter().map(|(name, key)| api::ObjectWithOldKey {
        bucket: name.bucket,
        key: name.key,
        version_id: name.version.map(|version| version.to_string()),
        upload_id: name.upload.map(|upload| upload.to_string()),
        encryption_key: hex::encode(key),
    });
    let next = next.map(|(table, key)| hex::encode([&[u8::from(table)], &key[..]].concat()));
    Ok(api::LocalListObjectsWithOldKeyResponse { objects: objects.collect(), next })
}

fn parse_cursor(text: &str) -> Option<encryption_keys::ScanCursor> {
    let bytes = hex::decode(text).ok()?;
    let (table, key) = bytes.split_first()?;
    let table = Table::try_from(*table).ok()?;
    matches!(table, Table::Object | Table::Upload).then(|| (table, key.to_vec()))
}

/// Checks that all members can read what this node is going to write, and write the same.
pub(super) async fn check_same_key(cx: &Cx) -> Result<(), AdminError> {
    let Some(ours) =
        cx.view().config.encryption_keys.first().map(|key| u64::from_be_bytes(key.id()))
    else {
        return Err(AdminError::invalid("this node has no encryption_key"));
    };
    let status = cluster::read_status(cx).await;
    let mut members = status.nodes.iter().filter(|node| status.lineage.role(node.id).is_some());
    match members.find(|node| !node.up || node.encryption_keys.first() != Some(&ours)) {
        None => Ok(()),
        Some(node) => Err(AdminError::invalid(format!(
            "node {:.16} is down, or has another first key than {ours:016x}; start all nodes with \
             the same encryption_key",
            node.id.to_string()
        ))),
    }
}
