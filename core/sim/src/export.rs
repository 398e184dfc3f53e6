//! Exports objects from snapshots, with the code of `mewsd export`.

use bytes::Bytes;
use mews_core::{
    daemon::export::{
        content::{ContentReader, StoredVersion},
        rows::{Replica, list_keys, scan_rows},
    },
    domain::digest,
    id::{BucketId, Hash, Position},
    table::{access::BucketRow, key, object::Meta},
    view::EncryptionKey,
};

/// An object, or an older version of one.
pub(crate) struct ExportedObject {
    pub key: String,
    meta: Meta,
    /// The error is the one that the operator gets.
    pub content: Result<Vec<u8>, String>,
}

impl ExportedObject {
    /// Whether the export has succeeded with other bytes than those that the client had sent.
    pub(crate) fn has_wrong_bytes(&self) -> bool {
        let Ok(bytes) = &self.content else { return false };
        // The entity tag of an upload in parts is no hash of the whole.
        let is_hash = !self.meta.etag.contains('-');
        bytes.len() as u64 != self.meta.size
            || (is_hash && hex::encode(digest::md5(bytes)) != self.meta.etag)
    }
}

/// All objects of all buckets in these databases.
pub(crate) fn export_objects(
    replicas: &[Replica],
    keys: &[EncryptionKey],
    load_block: &dyn Fn(Hash) -> Result<Bytes, String>,
) -> Vec<ExportedObject> {
    let reader = ContentReader { replicas, keys, load_block };
    let mut objects = Vec::new();
    for (id, bucket) in scan_rows::<BucketRow>(replicas, key::ALL) {
        let Some(id) = BucketId::from_slice(&id).filter(|_| !bucket.deleted) else { continue };
        for rows in list_keys(replicas, (id, &bucket)) {
            let position = Position::of_shard(id, bucket.shard_of(&rows.key));
            for row in rows.current.iter().chain(&rows.versions) {
                let Some(meta) = row.content.meta() else { continue };
                let mut bytes = Vec::new();
                let version = StoredVersion { position, row: row.clone(), payload: None };
                let read = reader.read(&version, &mut |next| {
                    bytes.extend_from_slice(next);
                    Ok(())
                });
                let key = String::from_utf8_lossy(&rows.key).into_owned();
                let content = read.map(|()| bytes);
                objects.push(ExportedObject { key, meta: meta.clone(), content });
            }
        }
    }
    objects
}
