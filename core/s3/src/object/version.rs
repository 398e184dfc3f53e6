//! Reads and deletions of versions by id, and their headers.

use mews_base::{date, id::VersionId};
use mews_cluster::{quorum, task::Cx};
use mews_domain::{
    data::{Target, Version},
    object::{
        lock::{LockChange, apply_change},
        row::{self, StoredObject},
    },
    version,
};
use mews_store::{
    Batch, Guard, Refusable,
    table::object::{Content, ObjectRow, VersionSlot},
};

use crate::{
    call::{Response, S3Call},
    error::{Code, S3Error, no_such_bucket},
    event,
    object::{conditional_write::WriteCondition, get::no_such_key, lock},
    request::Operation,
};

/// Reads a version. `None` if it does not exist; it may be a delete marker.
pub async fn read(
    cx: &Cx,
    target: &Target,
    version: Version,
    payload: bool,
) -> Result<Option<StoredObject>, S3Error> {
    if version == Version::Null {
        // Written before versioning was enabled, and not replaced since.
        let current = row::read(cx, target, payload).await?;
        let null = |stored: &StoredObject| {
            Version::of(&stored.row) == Version::Null && stored.row.content.meta().is_some()
        };
        if let Some(stored) = current.filter(null) {
            return Ok(Some(stored));
        }
    }
    let found = row::read(cx, &target.version_row(version), payload).await?;
    Ok(found.filter(|stored| stored.row.content != Content::Deleted))
}

/// The error for an object that has no current version, or not the requested one.
pub(crate) async fn not_found_error(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    stored: Option<StoredObject>,
) -> Result<S3Error, S3Error> {
    let Some(version) = target.version else {
        let no_such_key = no_such_key(target);
        if target.slot.is_none()
            || stored.as_ref().is_some_and(|stored| stored.row.is_final_tombstone())
        {
            return Ok(no_such_key);
        }
        // The object row does not keep a delete marker for long.
        let marker = match stored.map(|stored| stored.row).filter(|row| row.slot.is_some()) {
            Some(row) => Some(row),
            None => version::newest_version(cx, target.position, &target.row_key).await?,
        };
        let marker = marker.filter(|row| row.content.meta().is_none());
        return Ok(match marker {
            Some(row) if refuses_current_marker(call.request.op) => marker_error(call, &row),
            Some(row) => with_marker_headers(no_such_key, &row),
            None => no_such_key,
        });
    };
    Ok(match stored {
        Some(stored) => marker_error(call, &stored.row),
        None => S3Error::new(Code::NoSuchVersion, "The specified version does not exist.")
            .detail("Key", String::from_utf8_lossy(target.key()))
            .detail("VersionId", version.to_string()),
    })
}

/// Whether AWS answers 405 instead of 404 if the current version is a delete marker.
fn refuses_current_marker(op: Operation) -> bool {
    matches!(
        op,
        Operation::GetObjectTagging
            | Operation::PutObjectTagging
            | Operation::DeleteObjectTagging
            | Operation::PutObjectAcl
            | Operation::PutObjectRetention
            | Operation::PutObjectLegalHold
    )
}

/// The 405 for an operation on a delete marker.
fn marker_error(call: &S3Call, marker: &ObjectRow) -> S3Error {
    let message = "The specified method is not allowed against this resource.";
    let error = S3Error::new(Code::MethodNotAllowed, message)
        .detail("Method", &call.request.head.method)
        .detail("ResourceType", "DeleteMarker")
        .header("allow", "DELETE")
        .header("last-modified", date::to_http(marker.last_modified()));
    with_marker_headers(error, marker)
}

fn with_marker_headers(error: S3Error, marker: &ObjectRow) -> S3Error {
    error
        .header("x-amz-delete-marker", "true")
        .header("x-amz-version-id", Version::of(marker).to_string())
}

/// Adds the id of a new version. Null versions are not announced.
pub(crate) fn add_new_id(response: Response, target: &Target, version: VersionId) -> Response {
    match target.slot {
        Some(VersionSlot::Id) => response.header("x-amz-version-id", version.to_string()),
        Some(VersionSlot::Null) | None => response,
    }
}

/// Adds the id of a version that was read or changed.
pub(crate) fn add_read_id(response: Response, target: &Target, row: &ObjectRow) -> Response {
    match target.slot {
        Some(_) => response.header("x-amz-version-id", Version::of(row).to_string()),
        None => response,
    }
}

/// Describes a delete marker in the response to a deletion.
pub(crate) fn add_marker_headers(response: Response, version: Version) -> Response {
    response.header("x-amz-delete-marker", "true").header("x-amz-version-id", version.to_string())
}

/// The version that a deletion names. In a bucket without versioning, the null version is the
/// object itself.
pub(crate) fn version_to_delete(target: &Target, named: Option<Version>) -> Option<Version> {
    named.filter(|version| target.slot.is_some() || *version != Version::Null)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RemovedVersion {
    Nothing,
    Object,
    Marker,
}

/// Deletes a version for good if the condition holds. A [promotion](mews_domain::object::promotion)
/// must follow, also after an earlier deletion.
pub(crate) async fn delete_by_id(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    version: Version,
    condition: Option<&WriteCondition>,
) -> Result<RemovedVersion, S3Error> {
    let cx = &cx.for_deletion();
    let position = target.position;
    let has_lock = call.bucket().row.lock.value.is_some();
    let stored = read(cx, target, version, has_lock).await?;
    let found = stored.as_ref().map(|stored| stored.row.clone());
    // The deletion affects exactly the row on which the condition holds.
    condition.map_or(Ok(()), |condition| condition.check(target, found.as_ref()))?;
    if found.is_none() {
        // Only one replica may have the tombstone of an earlier deletion, which was not
        // acknowledged.
        let stored = row::read_from_write_quorum(cx, &target.version_row(version)).await?;
        if let (Some(StoredObject { row, .. }), Version::Id(id)) = (stored, version) {
            let event = target.removal_event_op(version, id, row.version);
            event::enqueue_event(cx, target, row.last_modified(), event).await?;
        }
    }
    let removal = |row: &ObjectRow| {
        target.removal_event_op(version, row.version, cx.new_version_after(row.stamp()))
    };
    let removal = found.as_ref().and_then(removal);
    if has_lock {
        if found.is_some() {
            let stored = stored.filter(|_| version != Version::Null);
            let change = LockChange::Delete;
            let bypass = lock::bypasses_governance(cx, call, target);
            Box::pin(apply_change(cx, target, version, stored, change, bypass)).await?;
            event::enqueue_event(cx, target, cx.now().wall, removal).await?;
        }
    } else if let Some(row) = &found {
        let deletion = version::deletion_op(cx, target, version, row);
        let ops = [deletion].into_iter().chain(removal).collect();
        let mut guards = vec![call.bucket().exists_guard(cx.view(), position)];
        guards.extend(target.rules_guard());
        let batch = Batch { guards: guards.clone(), ..Batch::new(cx.now().wall, ops) };
        match quorum::write_for_client(cx, position, batch).await?.find_refusal(&guards)? {
            None => {}
            Some(Guard::Rules { .. }) => {
                return Err(row::outdated_rules_error(cx, target).await.into());
            }
            Some(_) => return Err(no_such_bucket(&call.bucket().name)),
        }
    }
    Ok(match found.map(|row| row.content.meta().is_some()) {
        None => RemovedVersion::Nothing,
        Some(true) => RemovedVersion::Object,
        Some(false) => RemovedVersion::Marker,
    })
}
