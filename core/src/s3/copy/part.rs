//! UploadPartCopy: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UploadPartCopy.html>
//!
//! Whole blocks of the source are referenced, and blocks cut by the range are stored again. The part's entity tag is
//! the MD5 of its bytes, which is not known in advance. So every byte is read once, however few are written.

use bytes::Bytes;

use super::{
    answer,
    blocks::{self, DigestOptions, Digests, Recode, Sums},
    conditions, source,
};
use crate::{
    block::encoding::encode_block,
    domain::upload::Upload,
    effect::{Chunk, Pulled},
    s3::{
        block_writer::{self, Ingested},
        body::Summary,
        call::{Call, Response, Target},
        egress::{Pieces, Source},
        error::{Code, S3Error},
        manifest::Manifest,
        multipart::{
            ChecksumXml, named,
            parts::PART_LEN_MAX,
            upload_part::{self, Opened},
        },
        object::{conditions::Current, row::Stored},
        quota, sse,
    },
    table::object::Content,
    task::Cx,
    time::Stamp,
};

/// Limits how often a copy restarts after a concurrent overwrite of its source.
const TRIES: usize = 3;

/// Copies a range of the source into a part.
pub(crate) async fn upload_part_copy(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let upload = named(call)?;
    let number = upload_part::number_of(call)?;
    let opened = upload_part::open(&upload, cx, call, number).await?;
    let from = source::locate(cx, call).await?;
    let mut before = None;
    for _ in 0..TRIES {
        let stored = source::current(cx, call, &from).await?;
        let version = stored.row.version;
        match attempt(cx, call, &upload, number, &from.target, &stored, opened).await {
            Err(error) if error.code == Code::InternalError && before != Some(version) => {
                // If the row has not changed since the last attempt, the error is real.
                before = Some(version);
            }
            other => return other,
        }
    }
    Err(S3Error::new(
        Code::SlowDown,
        "The source is being overwritten too often to be copied. Please try again.",
    ))
}

async fn attempt(
    cx: Cx,
    call: &Call,
    upload: &Upload,
    number: u16,
    from: &Target,
    stored: &Stored,
    opened: Opened,
) -> Result<Response, S3Error> {
    let meta = stored.row.content.meta().expect("not a tombstone");
    let modified = stored.row.written();
    let opener = sse::to_copy(call, meta)?;
    conditions::check(
        &call.request.head,
        Current { etag: &meta.etag, modified, now: cx.now().wall },
    )?;
    let range = match call.request.header("x-amz-copy-source-range") {
        Some(header) => source::range(header, meta.size)?,
        None => 0..meta.size,
    };
    if range.end - range.start > PART_LEN_MAX {
        return Err(S3Error::new(
            Code::InvalidRequest,
            format!(
                "The specified copy source is larger than the maximum allowable size for a copy source: {PART_LEN_MAX}"
            ),
        ));
    }
    // The object is going to be at least as long.
    quota::check_part(cx, call, &upload.target, opened.before, range.end - range.start).await?;
    let recode = Recode { opener, seal: sse::of_part(cx, call, opened.sse.as_ref())? };
    let (salt, sse) = (meta.sse.map(|sse| sse.salt), recode.seal.as_ref().map(|seal| seal.stored));
    let recode = Some(recode).filter(|recode| recode.opener.is_some() || recode.seal.is_some());
    let wanted = DigestOptions { md5: true, checksum: opened.kind.map(|kind| kind.algorithm) };
    let position = upload.target.position;
    let source = match &stored.row.content {
        Content::Blocks(_, data) => Some(Source::Blocks(*data, salt)),
        Content::Parts(meta, parts) => Some(Source::Parts(Manifest::new(meta, parts))),
        Content::Inline(_) | Content::Deleted | Content::Marker => None,
    };
    let ingested = match source {
        Some(source) if !range.is_empty() => {
            let known = &stored.blocks;
            let pieces = Pieces::new(from.position, &source, meta.size, range, known);
            let into = (position, upload.part(number));
            let copied =
                blocks::copy(cx, &call.view, into, pieces, wanted, opened.seen, recode.as_ref())
                    .await?;
            Ingested {
                data: copied.data,
                summary: summary(copied.len, copied.digests, recode.as_ref()),
                block_max: copied.block_max,
                intent: Some(copied.intent),
                pending: None,
            }
        }
        Some(_) | None => {
            let bytes = stored.payload()?;
            let within = |n: u64| usize::try_from(n).expect("an inline payload is small");
            let bytes = bytes.slice(within(range.start)..within(range.end));
            let opener = recode.as_ref().and_then(|recode| recode.opener.as_ref());
            let bytes = match (opener, salt) {
                (Some(opener), Some(salt)) => opener.open(&salt, range.start, &bytes),
                _ => bytes,
            };
            small(cx, call, (upload, number), bytes, wanted, opened.seen, recode.as_ref()).await?
        }
    };
    let seal = recode.as_ref().and_then(|recode| recode.seal.as_ref());
    let row = upload_part::commit(cx, call, upload, number, &ingested, seal).await?;
    let checksum = ChecksumXml::of_part(ingested.summary.checksum.as_ref());
    let response = answer("CopyPartResult", &row.etag, checksum, row.data.stamp().wall())?;
    let response = source::tell(response, from, &stored.row);
    Ok(sse::tell(response, call, sse.as_ref()))
}

/// Copies from an inline source: its bytes become a block, as for an upload.
async fn small(
    cx: Cx,
    call: &Call,
    (upload, number): (&Upload, u16),
    bytes: Bytes,
    wanted: DigestOptions,
    seen: Stamp,
    recode: Option<&Recode>,
) -> Result<Ingested, S3Error> {
    let mut digests = Digests::new(wanted);
    digests.update(&bytes);
    let summary = summary(bytes.len() as u64, digests.finish(), recode);
    let bytes = match recode.and_then(|recode| recode.seal.as_ref()) {
        Some(seal) => seal.seal(&bytes),
        None => bytes,
    };
    let chunk = if bytes.is_empty() {
        Chunk::None
    } else {
        Chunk::Block(encode_block(bytes, call.view.config.compression))
    };
    let pulled = Pulled { chunk, end: Some(summary) };
    let (position, row) = (upload.target.position, upload.part(number));
    block_writer::blocks(cx, &call.view, position, row, pulled, seen).await
}

fn summary(len: u64, digests: Sums, recode: Option<&Recode>) -> Summary {
    let md5 = digests.md5.expect("the MD5 was asked for");
    let seal = recode.and_then(|recode| recode.seal.as_ref());
    let md5 = seal.map_or(md5, |seal| seal.entity_tag(md5));
    Summary { len, md5, checksum: digests.checksum }
}
