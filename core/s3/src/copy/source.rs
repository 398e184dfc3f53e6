//! Finds, authorises and reads the source of a copy.

use mews_cluster::task::Cx;
use mews_domain::{
    bucket::find::{ResolvedBucket, RowSource, find_or_confirm},
    data::{Target, Version},
    object::row::StoredObject,
};
use mews_store::table::object::ObjectRow;

use crate::{
    access::{self, AccessCheck, AccessGrant},
    call::{Response, S3Call},
    error::{Code, S3Error, no_such_bucket},
    history,
    object::get,
    request::{Operation, copy_source::parse},
    resharding,
};

/// The source that a request names, and may read if its ACL allows that.
pub(crate) struct ResolvedSource {
    bucket: ResolvedBucket,
    pub(super) target: Target,
}

impl ResolvedSource {
    /// A copy reads its source like GetObject.
    fn access<'a>(&'a self, cx: &'a Cx, call: &'a S3Call) -> AccessCheck<'a> {
        AccessCheck {
            bucket: &self.bucket,
            key: Some(self.target.key()),
            op: Operation::GetObject,
            version: self.target.version,
            ..call.access(cx)
        }
    }
}

pub(crate) async fn resolve_and_authorize(
    cx: &Cx,
    call: &S3Call,
) -> Result<ResolvedSource, S3Error> {
    let header = call.request.header("x-amz-copy-source").unwrap_or_default();
    let source = parse(header, &cx.view().config)?;
    // The lookup may fail, and the request has tried to read the source all the same.
    history::set_source(cx, None, &source.bucket, &source.key);
    let mut bucket = if source.bucket == call.bucket().name {
        call.bucket().clone()
    } else {
        let key = Some(&*call.signer().key);
        let name = &source.bucket;
        let found = find_or_confirm(cx, key, name, |found| found.permissions.read).await?;
        found.ok_or_else(|| no_such_bucket(&source.bucket))?
    };
    let is_same_bucket = bucket.id == call.bucket().id;
    bucket.ignores_policy = call.bucket().ignores_policy && is_same_bucket;
    // The console names the source's bucket by its ID.
    let name = if is_same_bucket { &call.bucket().name } else { &source.bucket };
    history::set_source(cx, Some(bucket.id), name, &source.key);
    let header = (&call.request, "x-amz-source-expected-bucket-owner");
    access::check_owner(cx, header, Some(&bucket), RowSource::Quorum).await?;
    if bucket.is_in_transit(&source.key) {
        bucket.row = Box::pin(resharding::wait_until_moved(cx, &bucket, &source.key)).await?.into();
    }
    let target = Target { version: source.version, ..bucket.target(&source.key) };
    let located = ResolvedSource { bucket, target };
    located.access(cx, call).authorize()?;
    Ok(located)
}

/// Checks that a copy may take over the tags of its source.
pub(super) fn check_tags(
    cx: &Cx,
    call: &S3Call,
    from: &ResolvedSource,
    stored: &StoredObject,
) -> Result<(), S3Error> {
    let tags = &stored.row.attrs.tags.value;
    if tags.is_empty() {
        return Ok(());
    }
    let reads = AccessCheck { op: Operation::GetObjectTagging, ..from.access(cx, call) };
    reads.check_object(Ok(stored.clone()), None, AccessGrant::ByObject)?;
    call.access(cx).check_copied_tags(tags)
}

/// Reads the source, with its payload or the beginning of its block list.
pub(crate) async fn read_object(
    cx: &Cx,
    call: &S3Call,
    from: &ResolvedSource,
) -> Result<StoredObject, S3Error> {
    let found = get::read_requested(cx, call, &from.target, true).await;
    if Box::pin(resharding::find_row_if_frozen(cx, &from.bucket, from.target.key()))
        .await?
        .is_some()
    {
        return Err(resharding::in_transit_error());
    }
    from.access(cx, call).check_object(found, None, AccessGrant::ByObject).map_err(|error| {
        if error.code == Code::MethodNotAllowed {
            let message = "The source of a copy request may not be a delete marker.";
            return S3Error::invalid_request(message);
        }
        error
    })
}

/// Adds the version of the source.
pub(super) fn add_version_header(response: Response, from: &Target, row: &ObjectRow) -> Response {
    match from.slot {
        Some(_) => response.header("x-amz-copy-source-version-id", Version::of(row).to_string()),
        None => response,
    }
}
