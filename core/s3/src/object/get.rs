//! GetObject and HeadObject.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObject.html>

use std::{borrow::Cow, ops::Range};

use mews_base::id::VersionId;
use mews_cluster::task::Cx;
use mews_domain::{
    data::Target,
    encryption::{
        Decryptor,
        checksum::{object_checksum, part_checksum},
        decrypt,
    },
    object::{
        row::{self, StoredObject},
        slices::BlockSlices,
    },
};
use mews_http::ResponseHead;
use mews_store::table::object::{Content, Meta, Tags};

use crate::{
    body_stream::BodyStream,
    call::{Body, Response, S3Call},
    error::{Code, S3Error},
    object::{
        expiration, lock, meta,
        part::{self, RequestedPart},
        preconditions::{self, ConditionResult, Validators},
        range::{self, RangeRequest},
        version,
    },
    refusal::Refusal,
    resharding, sse,
};

/// Limits how often the row is read again after a concurrent overwrite dropped its blocks before
/// the first one was read.
pub(crate) const ATTEMPTS_MAX: usize = 3;

pub(crate) async fn get_object(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let target = call.target();
    let mut failed_version = None;
    for _ in 0..ATTEMPTS_MAX {
        let stored = match call.object.as_ref().filter(|_| failed_version.is_none()) {
            Some(object) => object.stored.clone(),
            None => {
                let reader = &choose_reader(cx, failed_version);
                read_authorized_with_tags(reader, call, &target, true, None).await?
            }
        };
        let version = stored.row.version;
        let result = build_response(cx, call, &target, stored, true).await;
        if !needs_reread(&result, version, &mut failed_version) {
            return result;
        }
    }
    Err(S3Error::new(
        Code::SlowDown,
        "This object is being overwritten too often to be read. Please try again.",
    ))
}

/// Whether a concurrent overwrite may have dropped the data of this version. If the same version
/// has `failed` in the last attempt, too, the error is real.
pub(crate) fn needs_reread(
    result: &Result<Response, S3Error>,
    version: VersionId,
    failed: &mut Option<VersionId>,
) -> bool {
    matches!(result, Err(error) if error.code == Code::InternalError)
        && failed.replace(version) != Some(version)
}

/// The context for the next read of an object's row. After a failure, the read must be fresh. A
/// single replica would return the same stale row, whose data may be dropped, and the error would
/// look like damage.
pub(crate) fn choose_reader(cx: &Cx, failed: Option<VersionId>) -> Cx {
    if failed.is_some() { cx.for_fresh_reads() } else { cx.clone() }
}

pub(crate) async fn head_object(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let target = call.target();
    let stored = read_authorized(cx, call, &target, false).await?;
    build_response(cx, call, &target, stored, false).await
}

/// Reads the current version, or the requested one, if the request may read it. A tombstone results
/// in a 404.
pub(crate) async fn read_authorized(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    payload: bool,
) -> Result<StoredObject, S3Error> {
    match &call.object {
        Some(object) => Ok(object.stored.clone()),
        None => read_authorized_with_tags(cx, call, target, payload, None).await,
    }
}

/// Like [`read_authorized`], also while the bucket is resharded. The call then has the bucket's
/// newer row.
pub(crate) async fn read_in_any_shard(
    cx: &Cx,
    call: &mut Cow<'_, S3Call>,
    key: &[u8],
    payload: bool,
) -> Result<StoredObject, S3Error> {
    loop {
        resharding::wait_for_key(cx, call, key).await?;
        let target = Target { version: call.request.version(), ..call.bucket().target(key) };
        let stored = read_authorized_with_tags(cx, call, &target, payload, None).await;
        if resharding::passes_freeze_check(cx, call, key).await? {
            return stored;
        }
    }
}

/// Like [`read_authorized`], but never reuses the row of the call. `tags` are those of the
/// request's document.
pub(crate) async fn read_authorized_with_tags(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    payload: bool,
    tags: Option<&Tags>,
) -> Result<StoredObject, S3Error> {
    let found = read_requested(cx, call, target, payload).await;
    call.access(cx).check_object(found, tags, call.allowed)
}

/// Like [`read_authorized`], without the access check.
pub(crate) async fn read_requested(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    payload: bool,
) -> Result<StoredObject, S3Error> {
    let stored = match target.version {
        None => row::read(cx, target, payload).await?,
        Some(named) => version::read(cx, target, named, payload).await?,
    };
    match stored {
        Some(stored) if stored.row.content.meta().is_some() => Ok(stored),
        other => Err(Box::pin(version::not_found_error(cx, call, target, other)).await?),
    }
}

pub(crate) fn no_such_key(target: &Target) -> S3Error {
    let error = S3Error::new(Code::NoSuchKey, "The specified key does not exist.")
        .detail("Key", String::from_utf8_lossy(target.key()));
    if target.key().starts_with(b"/") { error.because(Refusal::LeadingSlash) } else { error }
}

async fn build_response(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    stored: StoredObject,
    payload: bool,
) -> Result<Response, S3Error> {
    let request = &call.request;
    let meta = stored.row.content.meta().expect("not a tombstone");
    let modified = stored.row.last_modified();
    let current = Validators { etag: &meta.etag, modified, now: cx.now().wall };
    let part = match part::parse_number(call)? {
        Some(number) => Some(part::find(cx, target, &stored.row.content, number).await?),
        None => None,
    };
    let decryptor = sse::object_decryptor(cx, call, meta)?;
    match preconditions::evaluate(&request.head, preconditions::OBJECT_HEADERS, current) {
        ConditionResult::Holds => {}
        ConditionResult::NotModified(_) => {
            let head = meta::add_cache_headers(ResponseHead::new(304, 0), meta, modified);
            return Ok(Response { head, body: Body::Empty });
        }
        ConditionResult::Failed(header) => return Err(preconditions::failed_error(header)),
    }
    let selection = select_range(call, meta.size, current, part)?;
    let len = selection.range.end - selection.range.start;
    let status = if selection.partial { 206 } else { 200 };
    let mut head =
        meta::add_object_headers(ResponseHead::new(status, len), meta, modified, request);
    if selection.partial && len > 0 {
        let value = range::content_range(&selection.range, meta.size);
        head = head.header("content-range", value);
    }
    let tags = stored.row.attrs.tags.value.len();
    if tags > 0 && call.signer.is_some() && call.access(cx).may_read_property("GetObjectTagging") {
        head = head.header("x-amz-tagging-count", tags.to_string());
    }
    head = add_part_and_checksum(head, call, &stored, (meta, decryptor.as_ref()), &selection);
    let body = if payload {
        build_body(cx, call, target, &stored, (meta, decryptor), selection.range).await?
    } else {
        Body::Empty
    };
    let response = version::add_read_id(Response { head, body }, target, &stored.row);
    let response = sse::add_headers(response, call, meta.sse.as_ref());
    let response = lock::add_headers(cx, call, target, &stored.row, response).await?;
    if target.version.is_some() {
        return Ok(response);
    }
    Ok(expiration::add_header(response, call, meta.size, &stored.row.attrs.tags.value, modified))
}

/// The requested bytes.
struct SelectedRange {
    range: Range<u64>,
    partial: bool,
    part: Option<RequestedPart>,
}

fn select_range(
    call: &S3Call,
    size: u64,
    current: Validators<'_>,
    part: Option<RequestedPart>,
) -> Result<SelectedRange, S3Error> {
    let head = &call.request.head;
    let range_header = head.get("range").filter(|_| preconditions::range_applies(head, current));
    if let Some(part) = part {
        return Ok(SelectedRange { range: part.range(size), partial: size > 0, part: Some(part) });
    }
    match range::resolve_header(range_header, size) {
        RangeRequest::Whole => Ok(SelectedRange { range: 0..size, partial: false, part: None }),
        RangeRequest::Part(range) => Ok(SelectedRange { range, partial: true, part: None }),
        RangeRequest::Unsatisfiable => {
            let requested = String::from_utf8_lossy(range_header.unwrap_or_default());
            Err(S3Error::new(Code::InvalidRange, "The requested range is not satisfiable")
                .detail("RangeRequested", requested)
                .detail("ActualObjectSize", size.to_string())
                .header("content-range", format!("bytes */{size}")))
        }
    }
}

fn add_part_and_checksum(
    mut head: ResponseHead,
    call: &S3Call,
    stored: &StoredObject,
    (meta, decryptor): (&Meta, Option<&Decryptor>),
    selection: &SelectedRange,
) -> ResponseHead {
    let count = match &stored.row.content {
        Content::Parts(_, parts) => Some(parts.count),
        Content::Deleted | Content::Marker | Content::Inline(_) | Content::Blocks(..) => None,
    };
    if let (Some(count), Some(_)) = (count, &selection.part) {
        head = head.header("x-amz-mp-parts-count", count.to_string());
    }
    let checksum_mode = call.request.header("x-amz-checksum-mode");
    if !checksum_mode.is_some_and(|mode| mode.eq_ignore_ascii_case(b"enabled")) {
        return head;
    }
    match &selection.part {
        Some(RequestedPart::InManifest(part)) => match part_checksum(decryptor, &part.part) {
            // The checksum of a part covers exactly its bytes, but the type is that of the object.
            Some(checksum) => {
                let scope = meta.checksum.as_ref().map_or(checksum.scope, |whole| whole.scope);
                head.header(checksum.algorithm.header_name(), checksum.to_base64(None))
                    .header("x-amz-checksum-type", scope.name())
            }
            None => head,
        },
        Some(RequestedPart::Whole) | None => match &object_checksum(decryptor, meta) {
            // The checksum covers the whole object, so responses with less omit it.
            Some(checksum) if selection.range == (0..meta.size) => {
                meta::add_checksum(head, checksum, count)
            }
            Some(_) | None => head,
        },
    }
}

async fn build_body(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    stored: &StoredObject,
    (meta, decryptor): (&Meta, Option<Decryptor>),
    range: Range<u64>,
) -> Result<Body, S3Error> {
    if range.is_empty() {
        return Ok(Body::Empty);
    }
    let Some(slices) = BlockSlices::of_object(target.position, stored, range.clone()) else {
        let place = meta.sse.map(|sse| (sse.salt, range.start));
        let bytes = stored.slice_payload(&range)?;
        return Ok(Body::Full(decrypt(decryptor.as_ref(), place, bytes)));
    };
    let slices = slices.for_download();
    let stream = BodyStream::start(cx, slices, call.signer.is_none(), decryptor).await?;
    Ok(Body::Stream(Box::new(stream)))
}
