//! Grants and revokes the permissions of access keys on buckets.

use mews_admin_api::api::PermissionChange;
use mews_base::id::BucketId;
use mews_cluster::task::Cx;
use mews_domain::{key, limits::KEY_MAX};

use crate::{error::AdminError, row};

fn parse_prefix(change: &PermissionChange) -> Result<Option<&str>, AdminError> {
    match change.prefix.as_deref() {
        Some("") => {
            Err(AdminError::invalid("the prefix is empty; leave it out for the whole bucket"))
        }
        Some(prefix) if prefix.len() > KEY_MAX => {
            Err(AdminError::invalid(format!("the prefix is longer than {KEY_MAX} bytes")))
        }
        Some(_) if change.permissions.owner => Err(AdminError::invalid(
            "the owner permission is for the whole bucket, not for a prefix",
        )),
        prefix => Ok(prefix),
    }
}

pub(super) async fn allow(cx: &Cx, change: PermissionChange) -> Result<BucketId, AdminError> {
    let bucket = row::parse_bucket_id(&change.bucket_id)?;
    let prefix = parse_prefix(&change)?;
    let permissions = change.permissions.into();
    key::grant_permissions(cx, bucket, &change.access_key_id, prefix, permissions).await?;
    Ok(bucket)
}

pub(super) async fn deny(cx: &Cx, change: PermissionChange) -> Result<BucketId, AdminError> {
    let bucket = row::parse_bucket_id(&change.bucket_id)?;
    let prefix = parse_prefix(&change)?;
    let permissions = change.permissions.into();
    key::revoke_permissions(cx, bucket, &change.access_key_id, prefix, permissions).await?;
    Ok(bucket)
}
