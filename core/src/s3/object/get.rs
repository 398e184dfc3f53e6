//! GetObject and HeadObject.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObject.html>

use std::ops::Range;

use crate::{
    http::ResponseHead,
    s3::{
        call::{Body, Call, Response, Target},
        egress::{Egress, Pieces, Source},
        error::{Code, S3Error},
        manifest::Manifest,
        object::{
            conditions::{self, Current, Verdict},
            expiration, lock, meta,
            part::{self, AskedPart},
            range::{self, RangeRequest},
            row::{self, Stored},
            version,
        },
        sse::{self, Opener},
    },
    table::object::{Content, Meta, Tags},
    task::Cx,
};

/// Limits how often the row is read again after a concurrent overwrite dropped its blocks before the first one was
/// read.
const TRIES: usize = 3;

pub(crate) async fn get_object(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let target = call.target();
    let mut before = None;
    for _ in 0..TRIES {
        let stored = current(cx, call, &target, true).await?;
        let version = stored.row.version;
        match answer(cx, call, &target, stored, true).await {
            Err(error) if error.code == Code::InternalError && before != Some(version) => {
                // If the row has not changed since the last attempt, the error is real.
                before = Some(version);
            }
            other => return other,
        }
    }
    Err(S3Error::new(
        Code::SlowDown,
        "This object is being overwritten too often to be read. Please try again.",
    ))
}

pub(crate) async fn head_object(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let target = call.target();
    let stored = current(cx, call, &target, false).await?;
    answer(cx, call, &target, stored, false).await
}

/// Reads the current version, or the requested one, if the request may read it. A tombstone results in a 404.
pub(crate) async fn current(
    cx: Cx,
    call: &Call,
    target: &Target,
    payload: bool,
) -> Result<Stored, S3Error> {
    current_for(cx, call, target, payload, None).await
}

/// Like [`current`], for a request that sets `tags` by a document.
pub(crate) async fn current_for(
    cx: Cx,
    call: &Call,
    target: &Target,
    payload: bool,
    tags: Option<&Tags>,
) -> Result<Stored, S3Error> {
    let found = found(cx, call, target, payload).await;
    call.access(cx).check_object(found, tags, call.allowed)
}

/// Like [`current`], without the access check.
pub(crate) async fn found(
    cx: Cx,
    call: &Call,
    target: &Target,
    payload: bool,
) -> Result<Stored, S3Error> {
    let stored = match target.version {
        None => row::read(cx, &call.view, target, payload).await?,
        Some(named) => version::read(cx, &call.view, target, named, payload).await?,
    };
    match stored {
        Some(stored) if stored.row.content.meta().is_some() => Ok(stored),
        other => Err(Box::pin(version::missing(cx, call, target, other)).await?),
    }
}

pub(crate) fn no_such_key(target: &Target) -> S3Error {
    S3Error::new(Code::NoSuchKey, "The specified key does not exist.")
        .detail("Key", String::from_utf8_lossy(target.key()))
}

async fn answer(
    cx: Cx,
    call: &Call,
    target: &Target,
    stored: Stored,
    payload: bool,
) -> Result<Response, S3Error> {
    let request = &call.request;
    let meta = stored.row.content.meta().expect("not a tombstone");
    let modified = stored.row.written();
    let current = Current { etag: &meta.etag, modified, now: cx.now().wall };
    let part = match part::number(call)? {
        Some(number) => {
            Some(part::find(cx, &call.view, target, &stored.row.content, number).await?)
        }
        None => None,
    };
    let opener = sse::to_read(call, meta)?;
    match conditions::evaluate(&request.head, conditions::OBJECT, current) {
        Verdict::Holds => {}
        Verdict::NotModified(_) => {
            let head = meta::describe_version(ResponseHead::new(304, 0), meta, modified);
            return Ok(Response { head, body: Body::Empty });
        }
        Verdict::Failed(header) => return Err(conditions::failed(header)),
    }
    let selection = select(call, meta.size, current, part)?;
    let len = selection.range.end - selection.range.start;
    let status = if selection.partial { 206 } else { 200 };
    let mut head = meta::describe(ResponseHead::new(status, len), meta, modified, request);
    if selection.partial && len > 0 {
        let value = range::content_range(&selection.range, meta.size);
        head = head.header("content-range", value);
    }
    let tags = stored.row.marks.tags.value.len();
    if tags > 0 && call.signer.is_some() && call.access(cx).may_see("GetObjectTagging") {
        head = head.header("x-amz-tagging-count", tags.to_string());
    }
    head = tell_parts_and_checksum(
        head,
        call,
        &stored.row.content,
        (meta, opener.as_ref()),
        &selection,
    );
    let body = if payload {
        body(cx, call, target, &stored, (meta, opener), selection.range).await?
    } else {
        Body::Empty
    };
    let response = version::tell_read(Response { head, body }, target, &stored.row);
    let response = sse::tell(response, call, meta.sse.as_ref());
    let response = lock::tell(cx, call, target, &stored.row, response).await?;
    if target.version.is_some() {
        return Ok(response);
    }
    Ok(expiration::tell(response, call, meta.size, &stored.row.marks.tags.value, modified))
}

/// The requested bytes.
struct Selection {
    range: Range<u64>,
    partial: bool,
    part: Option<AskedPart>,
}

fn select(
    call: &Call,
    size: u64,
    current: Current<'_>,
    part: Option<AskedPart>,
) -> Result<Selection, S3Error> {
    let head = &call.request.head;
    let asked_range = head.get("range").filter(|_| conditions::range_counts(head, current));
    if let Some(part) = part {
        return Ok(Selection { range: part.range(size), partial: size > 0, part: Some(part) });
    }
    match range::asked(asked_range, size) {
        RangeRequest::Whole => Ok(Selection { range: 0..size, partial: false, part: None }),
        RangeRequest::Part(range) => Ok(Selection { range, partial: true, part: None }),
        RangeRequest::Unsatisfiable => {
            let requested = String::from_utf8_lossy(asked_range.unwrap_or_default());
            Err(S3Error::new(Code::InvalidRange, "The requested range is not satisfiable")
                .detail("RangeRequested", requested)
                .detail("ActualObjectSize", size.to_string())
                .header("content-range", format!("bytes */{size}")))
        }
    }
}

fn tell_parts_and_checksum(
    mut head: ResponseHead,
    call: &Call,
    content: &Content,
    (meta, opener): (&Meta, Option<&Opener>),
    selection: &Selection,
) -> ResponseHead {
    let count = match content {
        Content::Parts(_, parts) => Some(parts.count),
        Content::Deleted | Content::Marker | Content::Inline(_) | Content::Blocks(..) => None,
    };
    if let (Some(count), Some(_)) = (count, &selection.part) {
        head = head.header("x-amz-mp-parts-count", count.to_string());
    }
    let asked = call.request.header("x-amz-checksum-mode");
    if !asked.is_some_and(|mode| mode.eq_ignore_ascii_case(b"enabled")) {
        return head;
    }
    match &selection.part {
        Some(AskedPart::Of(part)) => match sse::open_part_checksum(opener, &part.part) {
            // The checksum of a part covers exactly its bytes, but the type is that of the object.
            Some(checksum) => {
                let scope = meta.checksum.as_ref().map_or(checksum.scope, |whole| whole.scope);
                head.header(checksum.algorithm.header(), checksum.text(None))
                    .header("x-amz-checksum-type", scope.name())
            }
            None => head,
        },
        Some(AskedPart::Whole) | None => match &sse::open_checksum(opener, meta) {
            // The checksum covers the whole object, so responses with a range omit it.
            Some(checksum) if selection.part.is_some() || !selection.partial => {
                meta::checksum(head, checksum, count)
            }
            Some(_) | None => head,
        },
    }
}

async fn body(
    cx: Cx,
    call: &Call,
    target: &Target,
    stored: &Stored,
    (meta, opener): (&Meta, Option<Opener>),
    range: Range<u64>,
) -> Result<Body, S3Error> {
    if range.is_empty() {
        return Ok(Body::Empty);
    }
    let source = match &stored.row.content {
        Content::Deleted | Content::Marker => unreachable!("a tombstone is answered by 404"),
        Content::Inline(_) => {
            let payload = stored.inline.as_ref().filter(|bytes| bytes.len() as u64 == meta.size);
            let torn = || row::torn(crate::store::Table::Inline, "the payload is missing or cut");
            let payload = payload.ok_or_else(torn)?;
            let within = |n: u64| usize::try_from(n).expect("within the payload");
            let bytes = payload.slice(within(range.start)..within(range.end));
            return Ok(Body::Full(match (&opener, &meta.sse) {
                (Some(opener), Some(sse)) => opener.open(&sse.salt, range.start, &bytes),
                _ => bytes,
            }));
        }
        Content::Blocks(_, data) => Source::Blocks(*data, meta.sse.map(|sse| sse.salt)),
        Content::Parts(_, parts) => Source::Parts(Manifest::new(meta, parts)),
    };
    let pieces = Pieces::new(target.position, &source, meta.size, range, &stored.blocks);
    let egress = Egress::begin(cx, &call.view, pieces, call.signer.is_none(), opener).await?;
    Ok(Body::Stream(Box::new(egress)))
}
