//! UploadPartCopy: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UploadPartCopy.html>
//!
//! Whole blocks of the source are referenced, and blocks cut by the range are stored again. The part's entity tag is
//! the MD5 of its bytes, which is not known in advance. So every byte is read once, however few are written.

use bytes::Bytes;

use super::{
    blocks::{self, DigestHashers, DigestOptions, DigestValues, Reencryption},
    conditions, copy_response, source,
};
use crate::{
    block::encoding::encode_block,
    domain::{
        object::{
            block_writer::{self, StoredBody},
            row::StoredObject,
        },
        upload::Upload,
    },
    effect::{Chunk, PulledChunk},
    s3::{
        body::BodySummary,
        body_stream::{BlockSlices, DataSource},
        call::{Response, S3Call, Target},
        error::{Code, S3Error},
        manifest::Manifest,
        multipart::{
            ChecksumXml,
            parts::PART_LEN_MAX,
            requested_upload,
            upload_part::{self, PartContext},
        },
        object::preconditions::Validators,
        quota, sse,
    },
    table::object::Content,
    task::Cx,
    time::Stamp,
};

/// Limits how often a copy restarts after a concurrent overwrite of its source.
const ATTEMPTS_MAX: usize = 3;

/// Copies a range of the source into a part.
pub(crate) async fn upload_part_copy(cx: Cx, call: &S3Call) -> Result<Response, S3Error> {
    let upload = requested_upload(call)?;
    let number = upload_part::parse_part_number(call)?;
    let context = upload_part::prepare_part(&upload, cx, call, number).await?;
    let from = source::resolve_and_authorize(cx, call).await?;
    let mut failed_version = None;
    for _ in 0..ATTEMPTS_MAX {
        let stored = source::read_object(cx, call, &from).await?;
        let version = stored.row.version;
        match try_copy(cx, call, &upload, number, &from.target, &stored, context).await {
            Err(error) if error.code == Code::InternalError && failed_version != Some(version) => {
                // If the row has not changed since the last attempt, the error is real.
                failed_version = Some(version);
            }
            other => return other,
        }
    }
    Err(S3Error::new(
        Code::SlowDown,
        "The source is being overwritten too often to be copied. Please try again.",
    ))
}

async fn try_copy(
    cx: Cx,
    call: &S3Call,
    upload: &Upload,
    number: u16,
    from: &Target,
    stored: &StoredObject,
    context: PartContext,
) -> Result<Response, S3Error> {
    let meta = stored.row.content.meta().expect("not a tombstone");
    let modified = stored.row.last_modified();
    let decryptor = sse::source_decryptor(call, meta)?;
    conditions::check(
        &call.request.head,
        Validators { etag: &meta.etag, modified, now: cx.now().wall },
    )?;
    let range = match call.request.header("x-amz-copy-source-range") {
        Some(header) => source::parse_range(header, meta.size)?,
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
    quota::check_part(cx, call, &upload.target, context.replaced_size, range.end - range.start)
        .await?;
    let recode =
        Reencryption { decryptor, encryptor: sse::part_encryptor(cx, call, context.sse.as_ref())? };
    let (salt, sse) =
        (meta.sse.map(|sse| sse.salt), recode.encryptor.as_ref().map(|encryptor| encryptor.stored));
    let recode =
        Some(recode).filter(|recode| recode.decryptor.is_some() || recode.encryptor.is_some());
    let digest_options =
        DigestOptions { md5: true, checksum: context.checksum_kind.map(|kind| kind.algorithm) };
    let position = upload.target.position;
    let source = match &stored.row.content {
        Content::Blocks(_, data) => Some(DataSource::Blocks(*data, salt)),
        Content::Parts(meta, parts) => Some(DataSource::Parts(Manifest::new(meta, parts))),
        Content::Inline(_) | Content::Deleted | Content::Marker => None,
    };
    let body = match source {
        Some(source) if !range.is_empty() => {
            let known = &stored.blocks;
            let slices = BlockSlices::new(from.position, &source, meta.size, range, known);
            let dest = (position, upload.part_ref(number));
            let copied = blocks::copy_data(
                cx,
                &call.view,
                dest,
                slices,
                digest_options,
                context.replaced_stamp,
                recode.as_ref(),
            )
            .await?;
            StoredBody {
                data: copied.data,
                summary: build_summary(copied.len, copied.digests, recode.as_ref()),
                block_max: copied.block_max,
                intent: Some(copied.intent),
                pending_block: None,
            }
        }
        Some(_) | None => {
            let bytes = stored.payload()?;
            let within = |n: u64| usize::try_from(n).expect("an inline payload is small");
            let bytes = bytes.slice(within(range.start)..within(range.end));
            let decryptor = recode.as_ref().and_then(|recode| recode.decryptor.as_ref());
            let bytes = match (decryptor, salt) {
                (Some(decryptor), Some(salt)) => decryptor.decrypt(&salt, range.start, &bytes),
                _ => bytes,
            };
            copy_inline(
                cx,
                call,
                (upload, number),
                bytes,
                digest_options,
                context.replaced_stamp,
                recode.as_ref(),
            )
            .await?
        }
    };
    let encryptor = recode.as_ref().and_then(|recode| recode.encryptor.as_ref());
    let row = upload_part::commit_part(cx, call, upload, number, &body, encryptor).await?;
    let checksum = ChecksumXml::of_part(body.summary.checksum.as_ref());
    let response = copy_response("CopyPartResult", &row.etag, checksum, row.data.stamp().wall())?;
    let response = source::add_version_header(response, from, &stored.row);
    Ok(sse::add_headers(response, call, sse.as_ref()))
}

/// Copies from an inline source: its bytes become a block, as for an upload.
async fn copy_inline(
    cx: Cx,
    call: &S3Call,
    (upload, number): (&Upload, u16),
    bytes: Bytes,
    digest_options: DigestOptions,
    seen: Stamp,
    recode: Option<&Reencryption>,
) -> Result<StoredBody, S3Error> {
    let mut digests = DigestHashers::new(digest_options);
    digests.update(&bytes);
    let summary = build_summary(bytes.len() as u64, digests.finish(), recode);
    let bytes = match recode.and_then(|recode| recode.encryptor.as_ref()) {
        Some(encryptor) => encryptor.encrypt(&bytes),
        None => bytes,
    };
    let chunk = if bytes.is_empty() {
        Chunk::None
    } else {
        Chunk::Block(encode_block(bytes, call.view.config.compression))
    };
    let pulled = PulledChunk { chunk, end: Some(summary) };
    let (position, row) = (upload.target.position, upload.part_ref(number));
    Ok(block_writer::store_body(cx, &call.view, position, row, pulled, seen).await?)
}

fn build_summary(len: u64, digests: DigestValues, recode: Option<&Reencryption>) -> BodySummary {
    let md5 = digests.md5.expect("the MD5 was asked for");
    let encryptor = recode.and_then(|recode| recode.encryptor.as_ref());
    let md5 = encryptor.map_or(md5, |encryptor| encryptor.entity_tag(md5));
    BodySummary { len, md5, checksum: digests.checksum }
}
