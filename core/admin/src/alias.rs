//! Aliases of buckets: global ones, and local ones of an access key.

use mews_admin_api::api::AliasRequest;
use mews_base::id::BucketId;
use mews_cluster::task::Cx;
use mews_domain::bucket::{alias, name};

use crate::{error::AdminError, row};

/// The bucket, the name, and the key that has it for itself, if it is a local alias.
fn parse_alias_request(
    request: AliasRequest,
) -> Result<(BucketId, String, Option<String>), AdminError> {
    let id = row::parse_bucket_id(&request.bucket_id)?;
    match (request.global_alias, request.local_alias, request.access_key_id) {
        (Some(name), None, None) => Ok((id, name, None)),
        (None, Some(name), key @ Some(_)) => Ok((id, name, key)),
        _ => {
            Err(AdminError::invalid("use either `globalAlias`, or `localAlias` with `accessKeyId`"))
        }
    }
}

pub(super) async fn add(cx: &Cx, body: AliasRequest) -> Result<BucketId, AdminError> {
    let (id, name, key) = parse_alias_request(body)?;
    name::check(&name)?;
    match key {
        Some(key) => alias::add_local(cx, id, &key, &name).await?,
        None => alias::add_global(cx, id, &name).await?,
    }
    Ok(id)
}

pub(super) async fn remove(cx: &Cx, body: AliasRequest) -> Result<BucketId, AdminError> {
    let (id, name, key) = parse_alias_request(body)?;
    match key {
        Some(key) => alias::remove_local(cx, id, &key, &name).await?,
        None => alias::remove_global(cx, id, &name).await?,
    }
    Ok(id)
}
