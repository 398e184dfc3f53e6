//! PutObject.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html>

use bytes::Bytes;

use crate::{
    effect::{Chunk, Pulled},
    flow, quorum,
    s3::{
        access,
        block_writer::{self, Received},
        body::Summary,
        call::{Call, Response, Target},
        digest::hexadecimal,
        error::{Code, S3Error},
        object::{
            conditional::{self, Condition, Ended},
            expiration, lock,
            meta::{self, Options},
            row::{self, Write, Written},
            version,
        },
        quota,
        sse::{self, Seal},
    },
    store::Guard,
    table::object::{Content, Data, Meta},
    task::Cx,
    time::Stamp,
    view::View,
};

/// The maximum size of one PUT: 5 GiB. <https://docs.aws.amazon.com/AmazonS3/latest/userguide/qfacts.html>
pub const SIZE_MAX: u64 = 5 << 30;

/// Acknowledges an object once it is durable and current.
pub(crate) async fn put_object(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let asked = lock::of_headers(cx, &call.request)?;
    let target = lock::locked(cx, call, call.target(), asked).await?;
    if target.lock.is_some() && call.request.form.is_none() {
        call.require_digest()?;
    }
    let len = check_length(call)?;
    let options = Options::of(call)?;
    let view = &call.view;
    let condition = Condition::of(call);
    let agreed = condition.is_some() && conditional::is_agreed(cx, view, &target).await?;
    if let Some(condition) = &condition
        && (!agreed || len > u64::from(view.config.block_size))
    {
        condition.foresee(cx, view, &target).await?;
    }
    quota::check(cx, call, &target, len).await?;
    let seal = sse::of_new(cx, call)?;
    call.open_data(cx, seal.as_ref(), None)?;
    let sse = seal.as_ref().map(|seal| seal.stored);
    let options = Options { seal, ..options };
    let pulled = cx.pull(view.config.block_size, view.config.inline_max).await?;
    if let Some(summary) = &pulled.end {
        check_form(call, summary.len)?;
        if summary.len > len {
            quota::check(cx, call, &target, summary.len).await?;
        }
    }
    let guards = vec![call.bucket().alive(view, target.position)];
    let bytes = match &pulled.chunk {
        Chunk::Inline(bytes) => Some(bytes.clone()),
        Chunk::None => Some(Bytes::new()),
        Chunk::Block(_) => None,
    };
    let (written, summary) = match (bytes, pulled.end) {
        (Some(bytes), Some(summary)) => {
            let write = inline(view, bytes, options, &summary, guards);
            let written = match &condition {
                Some(condition) => {
                    Box::pin(conditional::write(cx, call, &target, condition, write)).await.result
                }
                None => row::write(cx, view, &target, write, None).await,
            };
            (written?, summary)
        }
        (_, end) => {
            let first = Pulled { chunk: pulled.chunk, end };
            // Boxed to keep the state of large uploads out of the tasks for small objects.
            match &condition {
                Some(condition) if agreed => {
                    let put = put_blocks_if(cx, call, &target, condition, options, guards, first);
                    Box::pin(put).await?
                }
                condition => {
                    let condition = condition.as_ref();
                    let put = put_blocks(cx, call, &target, condition, options, guards, first);
                    Box::pin(put).await?
                }
            }
        }
    };
    match written {
        Written::Done(version, _) => {
            let response = version::tell(stored(&summary), &target, version);
            let response = expiration::tell_new(cx, call, response, summary.len)?;
            Ok(sse::tell(response, call, sse.as_ref()))
        }
        Written::Refused(_) => Err(access::no_such_bucket(&call.bucket().name)),
    }
}

/// Checks the length of an object whose blocks are stored.
async fn check_received(cx: Cx, call: &Call, target: &Target, len: u64) -> Result<(), S3Error> {
    check_form(call, len)?;
    quota::check(cx, call, target, len).await
}

fn check_form(call: &Call, len: u64) -> Result<(), S3Error> {
    call.request.form.as_ref().map_or(Ok(()), |form| form.check_len(len))
}

/// Stores an object in blocks. `first` is the beginning of the body. With a condition, only where one replica decides.
async fn put_blocks(
    cx: Cx,
    call: &Call,
    target: &Target,
    condition: Option<&Condition>,
    options: Options,
    guards: Vec<Guard>,
    first: Pulled,
) -> Result<(Written, Summary), S3Error> {
    let view = &call.view;
    let (data, seen) = flow::join(
        block_writer::blocks(cx, view, target.position, target.row_ref(), first, Stamp(0)),
        row::stamp_beside(cx, view, target),
    )
    .await;
    let data = data?;
    let room = check_received(cx, call, target, data.summary.len).await;
    let seen = match room.and(seen) {
        Ok(seen) => seen,
        Err(error) => {
            block_writer::discard(cx, view, target.position, &data).await;
            return Err(error);
        }
    };
    let summary = data.summary.clone();
    let listed = Data { data: data.data, block_max: data.block_max };
    let content = Content::Blocks(meta_of(view, options.headers, options.seal, &summary), listed);
    let (marks, ops, manifest) = (options.marks, Vec::new(), Vec::new());
    let write = Write { content, marks, inline: None, guards, ops, manifest, request: None };
    let Ended { result, unused } = match condition {
        Some(condition) => {
            conditional::decide(cx, call, target, condition, write, Some(&data)).await
        }
        None => {
            let result = row::write_after(cx, view, target, write, Some(&data), seen).await;
            let failed = !matches!(result, Ok(Written::Done(..)));
            Ended { result, unused: failed && quorum::is_sole(view, target.position) }
        }
    };
    if unused {
        block_writer::discard(cx, view, target.position, &data).await;
    }
    Ok((result?, summary))
}

/// Stores an object in blocks if the condition holds, where several replicas decide. The last blocks are stored while the
/// key is claimed.
async fn put_blocks_if(
    cx: Cx,
    call: &Call,
    target: &Target,
    condition: &Condition,
    options: Options,
    guards: Vec<Guard>,
    first: Pulled,
) -> Result<(Written, Summary), S3Error> {
    let named_by = target.row_ref();
    let Received { summary, mut blocks } =
        block_writer::receive(cx, &call.view, target.position, named_by, first).await?;
    if let Err(error) = check_received(cx, call, target, summary.len).await {
        blocks.discard().await;
        return Err(error);
    }
    let content = Content::Blocks(
        meta_of(&call.view, options.headers, options.seal, &summary),
        blocks.listed(),
    );
    let (marks, ops, manifest) = (options.marks, Vec::new(), Vec::new());
    let write = Write { content, marks, inline: None, guards, ops, manifest, request: None };
    let Ended { result, unused } =
        conditional::agree(cx, call, target, condition, write, Some(&mut blocks)).await;
    if unused {
        blocks.discard().await;
    }
    Ok((result?, summary))
}

/// Returns the declared length, which is required. HTTP gives a request without framing an empty body. It is refused,
/// because a client or proxy that loses the body also loses its length, and the PUT would empty the object.
pub(crate) fn check_length(call: &Call) -> Result<u64, S3Error> {
    if call.request.form.is_some() {
        // Fields of any length may follow the file, so the form's length does not give the file's.
        return Ok(0);
    }
    let head = &call.request.head;
    // Only an aws-chunked body is checked against the decoded length.
    let is_held =
        head.get("x-amz-content-sha256").is_some_and(|value| value.starts_with(b"STREAMING-"));
    let decoded = head.get("x-amz-decoded-content-length");
    let decoded = decoded.and_then(|text| std::str::from_utf8(text).ok()?.parse::<u64>().ok());
    let framed = head.body_len.filter(|len| *len > 0 || head.get("content-length").is_some());
    let declared = if is_held { decoded.or(framed) } else { framed.or(decoded) };
    // The length of a body in chunks is known at its end.
    match declared.or_else(|| head.body_len.is_none().then_some(0)) {
        None => Err(S3Error::new(
            Code::MissingContentLength,
            "You must provide the Content-Length HTTP header.",
        )),
        Some(len) if len > SIZE_MAX => Err(S3Error::new(
            Code::EntityTooLarge,
            "Your proposed upload exceeds the maximum allowed size",
        )
        .detail("ProposedSize", len.to_string())
        .detail("MaxSizeAllowed", SIZE_MAX.to_string())),
        Some(len) => Ok(len),
    }
}

fn meta_of(
    view: &View,
    headers: Vec<(String, serde_bytes::ByteBuf)>,
    seal: Option<Seal>,
    summary: &Summary,
) -> Meta {
    let etag = hexadecimal(&summary.md5);
    let checksum = sse::seal_checksum(view, seal.as_ref(), &etag, summary.checksum.clone());
    Meta { size: summary.len, etag, headers, checksum, sse: seal.map(|seal| seal.stored) }
}

fn inline(
    view: &View,
    bytes: Bytes,
    options: Options,
    summary: &Summary,
    guards: Vec<Guard>,
) -> Write {
    Write {
        content: Content::Inline(meta_of(view, options.headers, options.seal, summary)),
        marks: options.marks,
        inline: Some(bytes),
        guards,
        ops: Vec::new(),
        manifest: Vec::new(),
        request: None,
    }
}

fn stored(summary: &Summary) -> Response {
    let mut response = Response::empty(200);
    response.head = meta::etag(response.head, &hexadecimal(&summary.md5));
    if let Some(checksum) = &summary.checksum {
        response.head = meta::checksum(response.head, checksum, None);
    }
    response
}
