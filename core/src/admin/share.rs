//! Links to download an object without an access key, until they expire.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    api,
    authorize::{AdminPrincipal, READ_OBJECTS},
    error::AdminError,
    row,
};
use crate::{
    domain::{bucket, key},
    http::host,
    s3::{
        auth::{EXPIRES_MAX, canonical},
        date,
        sign::RequestSigner,
    },
    task::Cx,
    view::View,
};

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(rename = "CreateShareLinkRequest")]
pub(super) struct ShareLinkRequest {
    bucket_id: String,
    key: String,
    version_id: Option<String>,
    // The key that signs the link. The link ends with it, or with its permission.
    access_key_id: String,
    // The URL of the S3 API as the recipient reaches it: `https://s3.example.org`.
    endpoint: String,
    #[schemars(range(min = 1, max = EXPIRES_MAX.as_secs()))]
    expires_in_secs: u64,
}

pub(super) async fn create_link(
    cx: Cx,
    view: &View,
    principal: &AdminPrincipal,
    request: ShareLinkRequest,
) -> Result<api::CreateShareLinkResponse, AdminError> {
    principal.check_scope(READ_OBJECTS)?;
    if request.key.is_empty() {
        return Err(AdminError::invalid("`key` is empty; a link is for one object"));
    }
    let id = row::parse_bucket_id(&request.bucket_id)?;
    let row = bucket::get(cx, view, id).await?;
    let key = key::get(cx, view, &request.access_key_id).await?;
    let covers = |(prefix, granted): (&String, &crate::table::access::Permissions)| {
        granted.read && request.key.starts_with(prefix.as_str())
    };
    if !key.permissions(id).read && !key.prefix_permissions(id).iter().any(covers) {
        return Err(AdminError::invalid(format!(
            "the access key {} may not read this object; choose another one, or grant it the permission",
            request.access_key_id
        )));
    }
    let expires = Duration::from_secs(request.expires_in_secs);
    if expires.is_zero() || expires > EXPIRES_MAX {
        return Err(AdminError::invalid(
            "`expiresInSecs` must be from 1 to 604800, which is a week",
        ));
    }
    let endpoint = request.endpoint.trim_end_matches('/');
    let host = host::parse_authority(endpoint).ok_or_else(|| {
        AdminError::invalid(
            "`endpoint` must be the URL of the S3 API without a path: https://s3.example.org",
        )
    })?;
    // Skip global aliases that a local alias of the key shadows.
    let shared = row
        .global_aliases()
        .find(|name| key.resolve_local_alias(name).is_none_or(|other| other == id));
    let name = key.local_aliases(id).next().or(shared).ok_or_else(|| {
        AdminError::invalid(
            "the bucket has no name that this access key can use; add a global alias",
        )
    })?;
    // Clients remove segments such as `..` from paths, but not encoded slashes.
    let keeps_slashes = !request.key.split('/').any(|segment| matches!(segment, "." | ".."));
    let mut target = format!("/{name}{}", if keeps_slashes { "/" } else { "%2F" });
    canonical::uri_encode(&mut target, request.key.as_bytes(), keeps_slashes);
    if let Some(version) = &request.version_id {
        target.push_str("?versionId=");
        canonical::uri_encode(&mut target, version.as_bytes(), false);
    }
    let now = cx.now().wall;
    let mut signer = RequestSigner::new(&request.access_key_id, &key.secret, &view.config.region);
    let target = signer.presign("GET", host, &target, expires, now)?;
    let until = now.after(expires);
    // The link expires with its access key at the latest.
    let until = key.expiration.value.map_or(until, |end| end.min(until));
    Ok(api::CreateShareLinkResponse {
        url: format!("{endpoint}{target}"),
        expiration: date::to_iso8601(until),
    })
}
