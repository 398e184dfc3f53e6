//! Links to download an object without an access key, until they expire.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    admit::{Holder, READ_OBJECTS},
    error::Error,
    row,
};
use crate::{
    domain::{bucket, key},
    http::host,
    s3::{
        auth::{EXPIRES_MAX, canonical},
        date,
        sign::Signer,
    },
    task::Cx,
    time::Timestamp,
    view::View,
};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct New {
    bucket_id: String,
    key: String,
    version_id: Option<String>,
    /// The key that signs the link. The link ends with it, or with its permission.
    access_key_id: String,
    /// The URL of the S3 API as the recipient reaches it: `https://s3.example.org`.
    endpoint: String,
    expires_in_secs: u64,
}

pub(super) async fn create(cx: Cx, view: &View, holder: &Holder, new: New) -> Result<Value, Error> {
    holder.needs(READ_OBJECTS)?;
    if new.key.is_empty() {
        return Err(Error::bad("`key` is empty; a link is for one object"));
    }
    let id = row::bucket_id(&new.bucket_id)?;
    let row = bucket::get(cx, view, id).await?;
    let key = key::get(cx, view, &new.access_key_id).await?;
    let covers = |(prefix, may): (&String, &crate::table::access::Permissions)| {
        may.read && new.key.starts_with(prefix.as_str())
    };
    if !key.permissions(id).read && !key.prefixes(id).iter().any(covers) {
        return Err(Error::bad(format!(
            "the access key {} may not read this object; choose another one, or grant it the permission",
            new.access_key_id
        )));
    }
    let expires = Duration::from_secs(new.expires_in_secs);
    if expires.is_zero() || expires > EXPIRES_MAX {
        return Err(Error::bad("`expiresInSecs` must be from 1 to 604800, which is a week"));
    }
    let endpoint = new.endpoint.trim_end_matches('/');
    let host = host::authority(endpoint).ok_or_else(|| {
        Error::bad(
            "`endpoint` must be the URL of the S3 API without a path: https://s3.example.org",
        )
    })?;
    // Skip global aliases that a local alias of the key shadows.
    let shared = row.names().find(|name| key.local(name).is_none_or(|other| other == id));
    let name = key.local_names(id).next().or(shared).ok_or_else(|| {
        Error::bad("the bucket has no name that this access key can use; add a global alias")
    })?;
    // Clients remove segments such as `..` from paths, but not encoded slashes.
    let is_kept = !new.key.split('/').any(|segment| matches!(segment, "." | ".."));
    let mut target = format!("/{name}{}", if is_kept { "/" } else { "%2F" });
    canonical::encode(&mut target, new.key.as_bytes(), is_kept);
    if let Some(version) = &new.version_id {
        target.push_str("?versionId=");
        canonical::encode(&mut target, version.as_bytes(), false);
    }
    let now = cx.now().wall;
    let mut signer = Signer::new(&new.access_key_id, &key.secret, &view.config.region);
    let target = signer.presign("GET", host, &target, expires, now)?;
    let millis = u64::try_from(expires.as_millis()).unwrap_or(u64::MAX);
    let until = Timestamp(now.0.saturating_add(millis));
    // The link expires with its access key at the latest.
    let until = key.expiration.value.map_or(until, |end| end.min(until));
    Ok(json!({ "url": format!("{endpoint}{target}"), "expiration": date::iso8601(until) }))
}
