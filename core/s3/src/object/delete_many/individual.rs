//! Deletes entries like requests of their own: those that name a version or have a condition, and
//! all while the bucket moves to more shards.

use std::{borrow::Cow, collections::BTreeMap, convert::Infallible};

use mews_cluster::{flow, task::Cx};
use mews_domain::{
    data::{Target, Version},
    object::promotion::promote_newest_version,
};

use super::{Deletion, EntryResult, document::DeleteEntry};
use crate::{
    call::S3Call,
    error::S3Error,
    object::{
        conditional_write::WriteCondition,
        delete,
        version::{self, RemovedVersion},
    },
    resharding,
};

/// The version that an entry names.
fn requested_version(target: &Target, object: &DeleteEntry) -> Option<Version> {
    version::version_to_delete(target, object.version_id.as_deref().and_then(Version::parse))
}

/// Whether an entry names a version or has a condition.
pub(super) fn needs_own_request(target: &Target, object: &DeleteEntry) -> bool {
    let DeleteEntry { etag, size, last_modified_time, .. } = object;
    requested_version(target, object).is_some()
        || etag.as_ref().or(size.as_ref()).or(last_modified_time.as_ref()).is_some()
}

/// Returns the results in the order of `page`. The outer error fails the whole request.
pub(super) async fn delete_each(
    cx: &Cx,
    call: &S3Call,
    page: &[&Deletion<'_>],
    is_moving: bool,
) -> Result<Vec<EntryResult>, S3Error> {
    let mut deletions = Vec::new();
    for Deletion { entry, target, .. } in page {
        deletions.push(async move {
            if is_moving {
                return Box::pin(delete_while_resharding(cx, call, entry)).await;
            }
            Ok(Box::pin(delete_one(cx, call, target, entry)).await)
        });
    }
    let mut results = flow::try_join_bounded(deletions).await?;
    if !is_moving {
        promote_newest_versions(cx, page, &mut results).await;
    }
    Ok(results)
}

/// Deletes an object of a bucket that moves to more shards, like a request of its own. The outer
/// error fails the whole request, because clients repeat that, but not single entries.
async fn delete_while_resharding(
    cx: &Cx,
    call: &S3Call,
    object: &DeleteEntry,
) -> Result<EntryResult, S3Error> {
    let mut call = Cow::Borrowed(call);
    let key = object.key.as_bytes();
    resharding::wait_for_key(cx, &mut call, key).await?;
    let target = call.bucket().target(key);
    let deleted = delete_one(cx, &call, &target, object).await;
    if requested_version(&target, object).is_some() {
        promote_newest_version(cx, target.position, &target.row_key).await?;
    }
    if resharding::passes_freeze_check(cx, &mut call, key).await? {
        Ok(deleted)
    } else {
        Err(resharding::in_transit_error())
    }
}

/// Runs once for each object with deleted versions, because one promotion skips all of them.
async fn promote_newest_versions(cx: &Cx, page: &[&Deletion<'_>], results: &mut [EntryResult]) {
    let mut changed: BTreeMap<&[u8], (&Target, Vec<usize>)> = BTreeMap::new();
    for (at, Deletion { entry, target, .. }) in page.iter().enumerate() {
        if requested_version(target, entry).is_some() {
            changed.entry(&target.row_key).or_insert((target, Vec::new())).1.push(at);
        }
    }
    let mut promotions = Vec::new();
    for (target, entries) in changed.into_values() {
        promotions.push(async move {
            let promoted =
                Box::pin(promote_newest_version(cx, target.position, &target.row_key)).await;
            Ok::<_, Infallible>(promoted.err().map(|error| (entries, S3Error::from(error))))
        });
    }
    let Ok(failures) = flow::try_join_bounded(promotions).await;
    for (entries, error) in failures.into_iter().flatten() {
        entries.into_iter().for_each(|at| results[at] = Err(error.clone()));
    }
}

async fn delete_one(cx: &Cx, call: &S3Call, target: &Target, object: &DeleteEntry) -> EntryResult {
    let DeleteEntry { etag, size, last_modified_time: modified, version_id, .. } = object;
    let condition =
        WriteCondition::for_deletion(call, etag.as_deref(), size.as_deref(), modified.as_deref())?;
    if let Some(version) = requested_version(target, object) {
        let removed = version::delete_by_id(cx, call, target, version, condition.as_ref()).await?;
        return Ok((removed == RemovedVersion::Marker).then(|| version_id.clone()));
    }
    let marker = delete::delete_current(cx, call, target, condition.as_ref()).await?;
    Ok(marker.map(|marker| Some(marker.to_string())))
}
