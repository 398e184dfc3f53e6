//! Names the object, version or upload of a row for operators.
use std::fmt;

use mews_base::id::{BucketId, VersionId};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::data::Version;
use mews_store::{
    Table,
    table::{access::BucketRow, key},
};

use crate::rows::{get_row, malformed_key};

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

/// The bucket and the S3 key of a row. `None` if no client finds the row: its bucket is deleted, or
/// has moved to other shards.
pub(crate) async fn locate_row(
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
    let bucket = bucket.global_aliases().next().map_or_else(|| id.to_string(), str::to_owned);
    Ok(Some(build_version_name(bucket, table, row_key, &key)))
}

/// The name of a row of objects whose bucket has no row, and therefore only its ID.
pub(crate) fn name_without_bucket(id: BucketId, row_key: &[u8]) -> Result<VersionName, PeerError> {
    let place = key::parse_shard_and_key(Table::Object, row_key);
    let (_, key) = place.ok_or_else(|| malformed_key(Table::Object, row_key))?;
    Ok(build_version_name(id.to_string(), Table::Object, row_key, &key))
}

/// The name of a row of objects or uploads with the S3 key `key`.
pub(crate) fn build_version_name(
    bucket: String,
    table: Table,
    row_key: &[u8],
    key: &[u8],
) -> VersionName {
    let version =
        key::split_version(row_key).filter(|_| table == Table::Object && key::is_version(row_key));
    let version = version.map(|(_, id)| id.map_or(Version::Null, Version::Id));
    let upload = key::parse_key_and_id(row_key).filter(|_| table == Table::Upload);
    VersionName {
        bucket,
        key: String::from_utf8_lossy(key).into_owned(),
        version,
        upload: upload.map(|(_, id)| id),
    }
}
