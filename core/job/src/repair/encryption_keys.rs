//! Finds objects that need an old encryption key, and rewrites them. A key is old if it is not this node's first one.
//!
//! Each node handles the positions for which it is the first holder.

use std::fmt;

use mews_base::id::{BucketId, VersionId};
use mews_cluster::{effect::PeerError, task::Cx, view::View};
use mews_domain::{
    data::{Target, Version},
    object::reencrypt::{ReencryptError, reencrypt_object},
};
use mews_store::{
    Stored, Table,
    key_use::{self, KeyId},
    table::{self, access::BucketRow, key, object::ObjectRow, upload::UploadRow},
};

use super::{RepairRun, is_first_holder};
use crate::{PAGE_ROWS, get_row, malformed_key, parse_position, scan_from};

/// Pages that one call of [`list_old`] reads at most: it takes well below a second.
const PAGES_PER_CALL: usize = 32;

/// An object, version or upload as operators know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionName {
    /// Its first global alias, or else its ID.
    pub bucket: String,
    pub key: String,
    /// `None` for the current version of a bucket without versioning, and for an upload.
    pub version: Option<Version>,
    pub upload: Option<VersionId>,
}

impl fmt::Display for VersionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", format!("{}/{}", self.bucket, self.key))?;
        match (self.version, self.upload) {
            (Some(version), _) => write!(f, " (version {version})"),
            (None, Some(upload)) => write!(f, " (upload {upload})"),
            (None, None) => Ok(()),
        }
    }
}

/// The bucket and the S3 key of a row. `None` if no client finds the row: its bucket is deleted, or has moved to other shards.
async fn locate_row(
    cx: &Cx,
    table: Table,
    row_key: &[u8],
) -> Result<Option<(BucketId, BucketRow, Vec<u8>)>, PeerError> {
    let place = key::bucket_of(row_key).zip(key::parse_shard_and_key(table, row_key));
    let (id, (shard, key)) = place.ok_or_else(|| malformed_key(table, row_key))?;
    let bucket: Option<BucketRow> = get_row(cx, Table::Bucket, &id.0).await?;
    let bucket = bucket.filter(|bucket| !bucket.deleted && bucket.is_active_shard(shard, &key));
    Ok(bucket.map(|bucket| (id, bucket, key)))
}

/// The name of a row of objects or uploads. `None` if no client finds the row.
pub(crate) async fn name_version(
    cx: &Cx,
    table: Table,
    row_key: &[u8],
) -> Result<Option<VersionName>, PeerError> {
    let Some((id, bucket, key)) = locate_row(cx, table, row_key).await? else {
        return Ok(None);
    };
    let version =
        key::split_version(row_key).filter(|_| table == Table::Object && key::is_version(row_key));
    let version = version.map(|(_, id)| id.map_or(Version::Null, Version::Id));
    let upload = key::parse_key_and_id(row_key).filter(|_| table == Table::Upload);
    Ok(Some(VersionName {
        bucket: bucket.global_aliases().next().map_or_else(|| id.to_string(), str::to_owned),
        key: String::from_utf8_lossy(&key).into_owned(),
        version,
        upload: upload.map(|(_, id)| id),
    }))
}

/// The old key that a row needs. The repair of tables replaces damaged rows.
fn find_old_key(view: &View, table: Table, row_key: &[u8], value: &Stored) -> Option<KeyId> {
    let sse = if table == Table::Upload {
        table::decode::<UploadRow>(table, value).ok()?.sse()
    } else {
        table::decode::<ObjectRow>(table, value).ok()?.content.meta()?.sse
    };
    let current = view.config.encryption_keys.first().map(|key| key.id());
    let is_ours = is_first_holder(view, parse_position(table, row_key).ok()?);
    key_use::find_cluster_key(sse).filter(|id| is_ours && Some(*id) != current)
}

/// Where [`list_old`] continues: the table, and the key of the next row.
pub type ScanCursor = (Table, Vec<u8>);

/// Some objects, versions and uploads that need an old key, from `cursor` on. Also returns the next cursor, if rows are left.
pub async fn list_old(
    cx: &Cx,
    mut cursor: ScanCursor,
) -> Result<(Vec<(VersionName, KeyId)>, Option<ScanCursor>), PeerError> {
    let mut found = Vec::new();
    for _ in 0..PAGES_PER_CALL {
        let (table, from) = cursor;
        let page = scan_from(cx, table, &from).await?;
        for (row_key, value) in &page.rows {
            let Some(id) = find_old_key(cx.view(), table, row_key, value) else { continue };
            let has_version_row = table == Table::Object
                && !key::is_version(row_key)
                && table::decode::<ObjectRow>(table, value).is_ok_and(|row| row.slot.is_some());
            if !has_version_row {
                found.extend(name_version(cx, table, row_key).await?.map(|name| (name, id)));
            }
        }
        cursor = match page.next {
            Some(next) => (table, next),
            None if table == Table::Object => (Table::Upload, Vec::new()),
            None => return Ok((found, None)),
        };
        if found.len() >= PAGE_ROWS {
            break;
        }
    }
    Ok((found, Some(cursor)))
}

impl RepairRun<'_> {
    /// Rewrites the next object with an old key. Older versions cannot change, and keep theirs.
    pub(super) async fn rewrite_next(&mut self) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        let page = scan_from(cx, Table::Object, &self.row.after).await?;
        for (row_key, value) in &page.rows {
            self.row.checked += 1;
            if key::is_version(row_key)
                || find_old_key(cx.view(), Table::Object, row_key, value).is_none()
            {
                continue;
            }
            let Some((id, bucket, key)) = locate_row(cx, Table::Object, row_key).await? else {
                continue;
            };
            let target = Target::with_bucket_rules(id, &bucket, &key);
            match Box::pin(reencrypt_object(cx, &target)).await {
                Ok(is_rewritten) => self.row.repaired += u64::from(is_rewritten),
                Err(ReencryptError::Temporary(error)) => {
                    log::warn!("repair encryption: retrying an object later: {error}");
                    return Err(PeerError::Busy);
                }
                Err(ReencryptError::Permanent(error)) => {
                    if let Some(name) = name_version(cx, Table::Object, row_key).await? {
                        log::error!("cannot rewrite {name}: {error}");
                        self.row.record_unrepaired(name.to_string());
                    }
                }
            }
            // An object may take long, so the progress is saved after each.
            return Ok(self.row.advance_to(Some(key::successor(row_key))));
        }
        Ok(self.row.advance_to(page.next))
    }
}
