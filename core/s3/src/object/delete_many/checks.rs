//! Finds the entries that are malformed or not permitted.

use std::time::Duration;

use mews_cluster::task::{Cx, Reason};
use mews_domain::{data::Version, policy::STEPS_MAX};

use super::document::DeleteEntry;
use crate::{
    access::{AccessCheck, AccessGrant},
    call::S3Call,
    error::{Code, S3Error},
    request::KEY_MAX,
};

/// All keys together may take as many steps of policy evaluation as this many single requests.
const POLICY_BUDGET_FACTOR: usize = 32;

/// The task yields its thread after this many steps of policy evaluation.
const STEPS_PER_YIELD: usize = 2 * STEPS_MAX;

/// The refusal of each entry, if any.
pub(super) async fn check_entries(
    cx: &Cx,
    call: &S3Call,
    objects: &[DeleteEntry],
) -> Vec<Option<S3Error>> {
    let max_steps = STEPS_MAX.min(STEPS_MAX * POLICY_BUDGET_FACTOR / objects.len());
    let access = AccessCheck { max_steps, ..call.access(cx) };
    let is_per_object = call.allowed == AccessGrant::ByObject;
    let mut refusals = Vec::with_capacity(objects.len());
    for chunk in objects.chunks(STEPS_PER_YIELD / max_steps) {
        if is_per_object && !refusals.is_empty() {
            // A task can only yield its thread by sleeping.
            cx.sleep(Duration::from_nanos(1), Reason("checking many keys")).await;
        }
        refusals.extend(chunk.iter().map(|object| {
            let version = object.version_id.as_deref().and_then(Version::parse);
            let compares = object.etag.as_deref().is_some_and(|etag| etag != "*")
                || object.size.is_some()
                || object.last_modified_time.is_some();
            find_entry_error(object).or_else(|| {
                let needs_check = is_per_object || version.is_some() || compares;
                needs_check.then(|| access.check_deletion(&object.key, version, compares).err())?
            })
        }));
    }
    refusals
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
