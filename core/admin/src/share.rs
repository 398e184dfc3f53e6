//! Links to download an object without an access key, until they expire.

use std::time::Duration;

use mews_admin_api::api::{self, ShareLinkRequest};
use mews_base::date;
use mews_cluster::task::Cx;
use mews_domain::{bucket, key, limits::EXPIRES_MAX};
use mews_http::host;
use mews_s3::{auth::canonical, sign::RequestSigner};

use crate::{
    authorize::{AdminPrincipal, READ_OBJECTS},
    error::AdminError,
    row,
};

pub(super) async fn create_link(
    cx: &Cx,
    principal: &AdminPrincipal,
    request: ShareLinkRequest,
) -> Result<api::CreateShareLinkResponse, AdminError> {
    principal.check_scope(READ_OBJECTS)?;
    if request.key.is_empty() {
        return Err(AdminError::invalid("`key` is empty; a link is for one object"));
    }
    let id = row::parse_bucket_id(&request.bucket_id)?;
    let row = bucket::get(cx, id).await?;
    let key = key::get(cx, &request.access_key_id).await?;
    if let Some(end) = key.expiration.value.filter(|end| *end <= cx.expiry_time().date()) {
        return Err(AdminError::invalid(format!(
            "the access key {} expired at {}; choose another one",
            request.access_key_id,
            date::to_iso8601(end)
        )));
    }
    let covers = |(prefix, granted): (&String, &mews_store::table::access::Permissions)| {
        granted.read && request.key.starts_with(prefix.as_str())
    };
    if !key.permissions(id).read && !key.prefix_permissions(id).iter().any(covers) {
        return Err(AdminError::invalid(format!(
            "the access key {} may not read this object; choose another one, or grant it the \
             permission",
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
    let now = cx.expiry_time().date();
    let mut signer =
        RequestSigner::new(&request.access_key_id, key.current_secret(), &cx.view().config.region);
    let target = signer.presign("GET", host, &target, expires, now)?;
    let until = now.after(expires);
    // The link expires with its access key at the latest.
    let until = key.expiration.value.map_or(until, |end| end.min(until));
    Ok(api::CreateShareLinkResponse {
        url: format!("{endpoint}{target}"),
        expiration: date::to_iso8601(until),
    })
}
