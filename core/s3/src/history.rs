//! Records the changes of S3 requests in the [history](mews_cluster::history).

use mews_base::id::BucketId;
use mews_cluster::{
    history::{Action, EntryKind, RequestSource},
    task::Cx,
};
use mews_domain::request_log::record_change;

use crate::{
    call::{Response, S3Call},
    error::S3Error,
    request::{Operation, Requirement},
};

/// Names the bucket and the object in the request's entries and metrics.
pub(crate) fn set_target(cx: &Cx, call: &S3Call) {
    let name = call.bucket.as_ref().map(|bucket| &bucket.name).or(call.request.bucket.as_ref());
    cx.with_facts(|facts| {
        facts.bucket_id = call.bucket.as_ref().map(|bucket| bucket.id);
        facts.bucket = name.cloned().unwrap_or_default();
        facts.key = call.request.key.clone().unwrap_or_default();
    });
}

/// Names another object that the request reads, in its log line and in the trace.
pub(crate) fn set_source(cx: &Cx, bucket_id: Option<BucketId>, bucket: &str, key: &[u8]) {
    let source = RequestSource { bucket_id, bucket: bucket.to_owned(), key: key.to_vec() };
    cx.with_facts(|facts| facts.source = Some(Box::new(source)));
}

/// DeleteObjects records each of its keys itself.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "changes of buckets follow from their permission"
)]
fn find_kind(call: &S3Call) -> Option<EntryKind> {
    match call.request.op {
        Operation::DeleteObject => Some(EntryKind::Deletion),
        // Such a key only learns that its bucket exists.
        Operation::CreateBucket if !call.signer().key.create_bucket.value => None,
        Operation::PutObjectAcl
        | Operation::PutObjectTagging
        | Operation::DeleteObjectTagging
        | Operation::PutObjectRetention
        | Operation::PutObjectLegalHold => Some(EntryKind::ObjectSetting),
        op => {
            let is_about_bucket =
                matches!(op.needs(), Requirement::Owner | Requirement::CreateBucket);
            (is_about_bucket && call.request.head.method != "GET").then_some(EntryKind::Change)
        }
    }
}

/// The failure in an entry, which is empty after a success. `None` for a refusal, which has changed
/// nothing.
fn name_failure(error: Option<&S3Error>) -> Option<&'static str> {
    error.map_or(Some(""), |error| {
        matches!(error.code.status(), 500 | 503).then(|| error.code.name())
    })
}

pub(crate) fn record_call(cx: &Cx, call: &S3Call, result: &Result<Response, S3Error>) {
    let (Some(kind), Some(failure)) = (find_kind(call), name_failure(result.as_ref().err())) else {
        return;
    };
    let request = &call.request;
    let key = &String::from_utf8_lossy(request.key.as_deref().unwrap_or_default());
    let version = request.query.get("versionId");
    if kind == EntryKind::Deletion {
        return record_deletion(cx, call, key, version, result.as_ref().err());
    }
    let acl = request.head.get("x-amz-acl").map(|acl| format!("ACL {}", acl.escape_ascii()));
    let details = version.map(|version| format!("version {version}")).into_iter().chain(acl);
    let detail = &details.collect::<Vec<_>>().join(", ");
    record_change(cx, Action { kind, operation: request.op.name(), key, detail, failure });
}

pub(crate) fn record_deletion(
    cx: &Cx,
    call: &S3Call,
    key: &str,
    version: Option<&str>,
    error: Option<&S3Error>,
) {
    let Some(failure) = name_failure(error) else { return };
    let detail = &version.map_or_default(|version| format!("version {version}"));
    let kind = EntryKind::Deletion;
    let operation = call.request.op.name();
    record_change(cx, Action { kind, operation, key, detail, failure });
}
