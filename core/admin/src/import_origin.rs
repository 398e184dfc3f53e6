//! The bucket of another store from which `mews import` fills a bucket.
//!
//! The origin is a row of its own in the table `Setting`. It is no document of S3, so no client can
//! change it, and neither a backup nor an undo gives it to another bucket.

use std::collections::BTreeMap;

use mews_admin_api::api::{ErrorCode, ImportOrigin};
use mews_base::id::BucketId;
use mews_cluster::{quorum, task::Cx};
use mews_store::{
    Table,
    table::{self, access::SettingRow, key},
};

use crate::error::AdminError;

const ROW_NAME: &str = "import-origin";

/// Every node has the row. This is enough for the permissions of several thousand keys.
const DOCUMENT_BYTES_MAX: usize = 512 << 10;

/// The origins of those of these buckets that have one, by their IDs.
pub(super) async fn read_origins(
    cx: &Cx,
    buckets: &[BucketId],
) -> Result<BTreeMap<String, ImportOrigin>, AdminError> {
    let keys = buckets.iter().map(|id| (Table::Setting, key::setting(*id, ROW_NAME)));
    let mut origins = BTreeMap::new();
    for (id, value) in buckets.iter().zip(quorum::get_confirmed(cx, keys.collect()).await?) {
        let row: SettingRow = table::decode_optional(Table::Setting, value)?.unwrap_or_default();
        origins.extend(parse_origin(&row)?.map(|origin| (id.to_string(), origin)));
    }
    Ok(origins)
}

/// A recorded ID stays for ever, so that two imports at the same time cannot fill one bucket.
pub(super) async fn record_origin(
    cx: &Cx,
    bucket: BucketId,
    origin: &ImportOrigin,
) -> Result<(), AdminError> {
    let now = cx.now().wall;
    let change = |row: &mut SettingRow| {
        let mut origin = origin.clone();
        if let Some(recorded) = parse_origin(row)?.and_then(|recorded| recorded.id)
            && *origin.id.get_or_insert(recorded.clone()) != recorded
        {
            let message = "the bucket is a copy of another bucket; rename or delete it first";
            return Err(AdminError::conflict(ErrorCode::InvalidBucketState, message));
        }
        let document = serde_json::to_string(&origin)
            .map_err(|error| AdminError::internal(error.to_string()))?;
        if document.len() > DOCUMENT_BYTES_MAX {
            let message = format!("`importOrigin` is longer than {DOCUMENT_BYTES_MAX} bytes");
            return Err(AdminError::invalid(message));
        }
        row.document.set(Some(document), now);
        Ok(())
    };
    let or_empty = |row: Option<SettingRow>| Ok(row.unwrap_or_default());
    let edited = quorum::edit_row(cx, &key::setting(bucket, ROW_NAME), or_empty, change).await?;
    let contended = "another import is changing the origin of the bucket; try again";
    edited.map(drop).ok_or_else(|| AdminError::conflict(ErrorCode::OperationAborted, contended))
}

fn parse_origin(row: &SettingRow) -> Result<Option<ImportOrigin>, AdminError> {
    let parsed = row.document.value.as_deref().map(serde_json::from_str).transpose();
    parsed.map_err(|error| AdminError::internal(format!("cannot read an import's origin: {error}")))
}
