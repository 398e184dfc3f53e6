//! CleanupIncompleteUploads: aborts old multipart uploads.

use std::time::Duration;

use mews_admin_api::api::{self, CleanupRequest};
use mews_cluster::task::Cx;
use mews_domain::{bucket, upload};

use crate::{error::AdminError, row};

pub(super) async fn abort_incomplete(
    cx: &Cx,
    body: CleanupRequest,
) -> Result<api::CleanupIncompleteUploadsResponse, AdminError> {
    let id = row::parse_bucket_id(&body.bucket_id)?;
    let row = bucket::get(cx, id).await?;
    let age = Duration::from_secs(body.older_than_secs);
    let aborted = upload::abort_older(cx, id, &row, age).await?;
    Ok(api::CleanupIncompleteUploadsResponse { uploads_deleted: aborted })
}
