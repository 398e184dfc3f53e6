//! Describes the versions of one object key on both sides, with as few requests as possible.
//!
//! The cluster's records need no request. A version of another store is described by its listing
//! alone in two cases, and is inspected in all others:
//!
//! * The cluster lacks the key. The GET of the copy then completes the description.
//! * The listing proves that the cluster has an equal copy.
//!
//! So a listing that disagrees with the store's other answers costs requests, but causes no copy.

use mews_admin_api::api::ObjectRecord;

use super::{
    pair::{BucketPair, SyncMode},
    worker::KeyWorker,
};
use crate::{
    client::HttpResponse,
    transfer::{
        model::version::{KeyVersions, ListedVersion, ObjectFeatures, VersionInfo},
        read::{error::CopyError, file::describe_record, inspect::Inspection},
    },
};

/// A copy must be this much younger than its original to count as later. The clocks of two stores
/// differ, and some stores round times to seconds.
const MODIFIED_TOLERANCE_MS: u64 = 2000;

/// Whether `copy` was written after the last change of `original`. Any change of metadata gives an
/// object a new time, so such a copy also has the fields that the listing does not show.
fn is_later_copy(original: &ListedVersion, copy: &ListedVersion) -> bool {
    original.modified.0.saturating_add(MODIFIED_TOLERANCE_MS) < copy.modified.0
}

/// Whether ordinary listings prove that a key is up to date. Such a proof needs a source without
/// tags, locks and ACLs, because these can change without a new ETag or time.
pub fn is_equal_in_listings(worker: &KeyWorker<'_>, listed: &KeyVersions) -> bool {
    let ([source], [target]) = (&listed.source[..], &listed.target[..]) else { return false };
    let has_type =
        || target.record.as_ref().is_some_and(|it| it.headers.contains_key("content-type"));
    worker.mode != SyncMode::Verify
        && (!worker.pair.source_features.serves_untyped || source.size == 0 || has_type())
        && !worker.pair.source_features.has_attributes
        && (source.size, &source.etag) == (target.size, &target.etag)
        && is_later_copy(source, target)
}

/// Describes the `listed` versions of the cluster.
pub fn describe_target(
    pair: &BucketPair,
    listed: &[ListedVersion],
) -> Result<Vec<VersionInfo>, CopyError> {
    let features = ObjectFeatures { has_acls: pair.source_features.has_acls, ..Default::default() };
    let describe = |version: &ListedVersion| match version.record.as_deref() {
        // Nobody can read this version without the client's key, so only its listing counts.
        Some(record) if record.encryption.as_deref() == Some(ObjectRecord::SSE_C) => {
            Ok(VersionInfo { listed: version.clone(), ..Default::default() })
        }
        Some(record) => describe_record(record, version, features),
        None => Err("its record in the cluster is damaged. See `mews status`, or delete the \
                     object and repeat the command"
            .to_owned()),
    };
    listed.iter().map(describe).collect::<Result<_, _>>().map_err(CopyError::Permanent)
}

/// Describes the source's versions of a key, and leaves out those that cannot be copied. Returns
/// `None` if the current version cannot be copied, because an older one must not take its place.
pub async fn describe_source(
    worker: &mut KeyWorker<'_>,
    listed: &KeyVersions,
    target: &[VersionInfo],
) -> Result<Option<Vec<VersionInfo>>, CopyError> {
    let key = &listed.key;
    let features = worker.pair.source_features;
    let mut versions = Vec::new();
    for (number, version) in (1..).zip(&listed.source) {
        let inspection = match describe_by_listing(worker, listed, version, target).await? {
            Some(info) => Inspection::Found(info.into()),
            None => worker.copier.source.inspect_version(key, version, features).await?,
        };
        match admit_version(worker, key, version, inspection).await? {
            Some(info) => versions.push(info),
            None if number == listed.source.len() => return Ok(None),
            None => {}
        }
    }
    Ok(Some(versions))
}

/// A provisional description of one of the `listed` versions of a store. `None` if the version must
/// be inspected now.
async fn describe_by_listing(
    worker: &mut KeyWorker<'_>,
    listed: &KeyVersions,
    version: &ListedVersion,
    target: &[VersionInfo],
) -> Result<Option<VersionInfo>, String> {
    if worker.mode == SyncMode::Verify || version.is_marker || version.file.is_some() {
        return Ok(None);
    }
    let features = worker.pair.source_features;
    if features.lists_metadata
        && let Some(info) =
            worker.copier.source.inspect_listed(&listed.key, version, features).await?
    {
        let is_equal_copy = |copy: &VersionInfo| {
            info.is_copied_by(copy)
                && info.attributes == copy.attributes
                && is_later_copy(version, &copy.listed)
        };
        let suffices = target.is_empty() || target.iter().any(is_equal_copy);
        return Ok(suffices.then_some(info));
    }
    // An ordinary listing does not show whether a version can be copied. `--diff` must name those
    // that cannot, and an older version may be copied only if the current one can follow it.
    let can_wait = match worker.mode {
        SyncMode::Preview => !worker.options.diff,
        SyncMode::Copy => listed.source.len() == 1,
        SyncMode::Verify | SyncMode::Delete | SyncMode::Heal(_) => false,
    };
    let describe =
        || VersionInfo { listed: version.clone(), is_provisional: true, ..Default::default() };
    Ok((target.is_empty() && can_wait).then(describe))
}

/// Inspects a version with a `provisional` description, right before its copy. Returns `None` if it
/// cannot be copied. Otherwise, the result also has the head of a GET, if that has begun.
pub async fn complete_description(
    worker: &mut KeyWorker<'_>,
    key: &str,
    provisional: &VersionInfo,
) -> Result<Option<(VersionInfo, Option<HttpResponse>)>, CopyError> {
    let listed = &provisional.listed;
    let features = worker.pair.source_features;
    let (inspection, opened) = worker.copier.source.inspect_for_copy(key, listed, features).await?;
    let Some(version) = admit_version(worker, key, listed, inspection).await? else {
        return Ok(None);
    };
    for loss in version.losses.iter().filter(|loss| !provisional.losses.contains(loss)) {
        worker.record_difference(loss, key);
    }
    Ok(Some((version, opened)))
}

/// The description of a version, if it can be copied. If not, the tally gets the reason.
async fn admit_version(
    worker: &mut KeyWorker<'_>,
    key: &str,
    listed: &ListedVersion,
    inspection: Inspection,
) -> Result<Option<VersionInfo>, CopyError> {
    let pair = worker.pair;
    let obstacle = match inspection {
        Inspection::Found(info) => {
            let Some(obstacle) = find_obstacle(&info, pair.can_encrypt) else {
                let has_object_lock = pair.target_features.has_object_lock;
                return Ok(Some(remove_unsupported_lock(*info, has_object_lock)));
            };
            let lacks_key = info.encryption.is_some() && !pair.can_encrypt;
            worker.tally.borrow_mut().lacks_encryption_key |= lacks_key;
            obstacle
        }
        Inspection::Missing => {
            if worker.look_up_source(key).await?.iter().all(|it| it.id != listed.id) {
                return Err(CopyError::SourceChanged);
            }
            "listed, but not found".to_owned()
        }
        Inspection::Unreadable(reason) => reason,
    };
    worker.record_difference(format!("not copied: {obstacle}"), key);
    Ok(None)
}

/// Why the cluster cannot store a version. `can_encrypt` tells whether the cluster has an
/// encryption key for SSE-S3.
fn find_obstacle(version: &VersionInfo, can_encrypt: bool) -> Option<String> {
    if version.encryption.is_some() && !can_encrypt {
        Some("encrypted, but the cluster has no encryption_key".to_owned())
    } else if version.is_from_backup() {
        // The version comes from a Mews store, so its metadata is within the limits of Mews.
        None
    } else {
        version.find_obstacle()
    }
}

/// Removes the lock of a version that goes into a bucket without object lock, and notes that loss.
fn remove_unsupported_lock(mut version: VersionInfo, has_object_lock: bool) -> VersionInfo {
    let attributes = &mut version.attributes;
    let is_locked = attributes.retention.is_some() || attributes.has_legal_hold;
    if is_locked && !has_object_lock {
        attributes.retention = None;
        attributes.has_legal_hold = false;
        version.losses.push("without a lock, because object lock is not enabled".to_owned());
    }
    version
}
