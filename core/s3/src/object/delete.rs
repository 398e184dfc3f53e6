//! DeleteObject.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObject.html>

use mews_base::id::VersionId;
use mews_cluster::{quorum, task::Cx};
use mews_domain::{
    data::{Target, Version},
    object::{
        promotion::promote_newest_version,
        row::{self, ObjectWrite, StoredObject, WriteOutcome},
    },
};
use mews_store::table::object::{AttrValues, Content, VersionSlot};

use crate::{
    call::{Response, S3Call},
    error::S3Error,
    event, minio,
    object::{
        conditional_write::{self, WriteCondition},
        version::{self, RemovedVersion},
    },
    quota,
};

/// Idempotent: deleting an absent object also returns 204, and writes nothing if one replica
/// decides.
pub(crate) async fn delete_object(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let target = call.target();
    let head = &call.request.head;
    if head.get("if-none-match").is_some() {
        return Err(S3Error::not_implemented("If-None-Match of a DELETE"));
    }
    let condition = WriteCondition::for_deletion(
        call,
        call.request.header_text("if-match")?,
        call.request.header_text("x-amz-if-match-size")?,
        call.request.header_text("x-amz-if-match-last-modified-time")?,
    )?;
    if let Some(version) = version::version_to_delete(&target, target.version) {
        let removed = version::delete_by_id(cx, call, &target, version, condition.as_ref());
        let removed = Box::pin(removed).await?;
        promote_newest_version(cx, target.position, &target.row_key).await?;
        let response = Response::empty(204).header("x-amz-version-id", version.to_string());
        return Ok(match removed {
            RemovedVersion::Marker => response.header("x-amz-delete-marker", "true"),
            RemovedVersion::Object | RemovedVersion::Nothing => response,
        });
    }
    if minio::is_forced_deletion(&call.request) {
        Box::pin(minio::check_forced_deletion(cx, call, &target)).await?;
    }
    // With several replicas, a read first would cost a second round trip, and a tombstone costs
    // little. But the deletion of an absent object is not to be reported.
    let is_sole = quorum::has_single_replica(cx.view(), target.position);
    let reads_first = is_sole || target.event_context.is_some();
    if condition.is_none() && target.slot.is_none() && reads_first {
        let stored = row::read_from_write_quorum(cx, &target).await?;
        let Some(StoredObject { row, .. }) = stored else { return Ok(Response::empty(204)) };
        if row.content.meta().is_none() {
            if !is_sole {
                // An earlier try may have reached too few replicas.
                event::report_change(cx, &target, &row).await?;
            }
            return Ok(Response::empty(204));
        }
    }
    Ok(match delete_current(cx, call, &target, condition.as_ref()).await? {
        Some(marker) => version::add_marker_headers(Response::empty(204), marker),
        None => Response::empty(204),
    })
}

/// Deletes the current version. Returns the delete marker, if it has made one.
pub(super) async fn delete_current(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    condition: Option<&WriteCondition>,
) -> Result<Option<Version>, S3Error> {
    if !quota::admit_tombstones(cx, call, quota::weigh_tombstone(target)).await {
        // An earlier try may have reached too few replicas.
        let stored = row::read_from_write_quorum(cx, target).await?;
        if stored.as_ref().is_none_or(|stored| stored.row.content.meta().is_none()) {
            condition.map_or(Ok(()), |condition| condition.check(target, None))?;
            if let Some(stored) =
                stored.filter(|_| !quorum::has_single_replica(cx.view(), target.position))
            {
                event::report_change(cx, target, &stored.row).await?;
            }
            return Ok(None);
        }
    }
    let write = ObjectWrite::new(Content::Deleted, AttrValues::default(), Vec::new());
    let written = match condition {
        Some(condition) => {
            Box::pin(conditional_write::write(cx, &call.bucket().name, target, condition, write))
                .await
                .result
        }
        None => row::write(cx, target, write, None).await.map_err(S3Error::from),
    };
    match written? {
        WriteOutcome::Done(version, _) => Ok(marker_version(target, version)),
        WriteOutcome::Refused(guard) => unreachable!("{guard:?} of a write without guards"),
    }
}

/// The delete marker that a deletion has made, in a bucket with versioning.
pub(super) fn marker_version(target: &Target, version: VersionId) -> Option<Version> {
    target.slot.map(|slot| match slot {
        VersionSlot::Null => Version::Null,
        VersionSlot::Id => Version::Id(version),
    })
}
