//! Parses and formats the JSON fields that access keys, buckets and tokens share.

use mews_admin_api::api;
use mews_base::{date, id::BucketId, time::Timestamp};
use mews_domain as domain;
use mews_domain::limits::NAME_MAX;
use mews_store::table::access::{Permissions, PrefixPermissions};

use crate::error::AdminError;

pub(super) fn parse_bucket_id(text: &str) -> Result<BucketId, AdminError> {
    BucketId::from_hex(text).ok_or_else(|| domain::Error::NoSuchBucket(text.to_owned()).into())
}

/// Refuses a name of an access key or a token that is too long.
pub(super) fn check_name(name: Option<String>) -> Result<Option<String>, AdminError> {
    if name.as_ref().is_some_and(|name| name.len() > NAME_MAX) {
        return Err(AdminError::invalid(format!("`name` is longer than {NAME_MAX} bytes")));
    }
    Ok(name)
}

/// Returns `None` to keep the current expiration, and `Some(None)` to remove it.
pub(super) fn parse_expiration(
    text: Option<String>,
    never: bool,
) -> Result<Option<Option<Timestamp>>, AdminError> {
    match (text, never) {
        (Some(_), true) => {
            Err(AdminError::invalid("expiration and neverExpires are mutually exclusive"))
        }
        (None, _) => Ok(never.then_some(None)),
        (Some(text), false) => match date::parse_iso8601(text.as_bytes()) {
            Some(at) => Ok(Some(Some(at))),
            None => Err(AdminError::invalid(format!(
                "expiration: invalid date `{text}`; example: 2030-12-31T23:59:59Z"
            ))),
        },
    }
}

pub(super) fn describe_permissions(granted: Permissions) -> api::PermissionFlags {
    api::PermissionFlags { read: granted.read, write: granted.write, owner: granted.owner }
}

pub(super) fn describe_prefixes(granted: &PrefixPermissions) -> Vec<api::GetBucketInfoKeyPrefix> {
    let each = granted.iter().map(|(prefix, granted)| api::GetBucketInfoKeyPrefix {
        prefix: prefix.clone(),
        read: granted.read,
        write: granted.write,
    });
    each.collect()
}

/// Decodes the parameter `after` of a listing. Without it, the listing begins with the first row.
pub(super) fn parse_after(after: Option<String>) -> Result<Vec<u8>, AdminError> {
    hex::decode(after.unwrap_or_default()).map_err(|_| invalid_after())
}

pub(super) fn invalid_after() -> AdminError {
    AdminError::invalid("after: expected the value of `next` in the last answer")
}
