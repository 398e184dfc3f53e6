//! Finds the entries that are malformed or not permitted.

use mews_cluster::task::Cx;
use mews_domain::data::Version;

use super::document::DeleteEntry;
use crate::{
    access::{AccessGrant, many::check_each},
    call::S3Call,
    error::{Code, S3Error},
    request::KEY_MAX,
};

/// The refusal of each entry, if any.
pub(super) async fn check_entries(
    cx: &Cx,
    call: &S3Call,
    objects: &[DeleteEntry],
) -> Vec<Option<S3Error>> {
    let is_per_object = call.allowed == AccessGrant::ByObject;
    check_each(cx, call, objects, |access, object| {
        let version = object.version_id.as_deref().and_then(Version::parse);
        let compares = object.etag.as_deref().is_some_and(|etag| etag != "*")
            || object.size.is_some()
            || object.last_modified_time.is_some();
        find_entry_error(object).or_else(|| {
            let needs_check = is_per_object || version.is_some() || compares;
            needs_check.then(|| access.check_deletion(&object.key, version, compares).err())?
        })
    })
    .await
}

fn find_entry_error(object: &DeleteEntry) -> Option<S3Error> {
    if object.key.is_empty() {
        return Some(S3Error::new(Code::InvalidArgument, "A key must have at least one byte."));
    }
    if object.key.len() > KEY_MAX {
        return Some(S3Error::new(Code::KeyTooLongError, "Your key is too long."));
    }
    if object.version_id.as_deref().is_some_and(|id| Version::parse(id).is_none()) {
        return Some(S3Error::new(Code::NoSuchVersion, "The specified version does not exist."));
    }
    None
}
