//! UploadPartCopy: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UploadPartCopy.html>
//!
//! Whole blocks of the source are referenced, and blocks cut by the range are stored again. The
//! part's entity tag is the MD5 of its bytes, which is not known in advance. So every byte is read
//! once, however few are written.

use mews_base::checksum::Algorithm;
use mews_cluster::{
    effect::{Chunk, PulledChunk},
    task::Cx,
};
use mews_domain::{
    data::Target,
    object::{
        block_writer::{self, StoredBody},
        copy::{self, CopiedData, DigestOptions, DigestValues, Reencryption},
        row::StoredObject,
        slices::BlockSlices,
    },
    upload::Upload,
};
use mews_store::table::object::{BlockListRef, Content};

use super::{check_source_len, conditions, copy_response, source, source_overwritten_error};
use crate::{
    body::BodySummary,
    call::{Response, S3Call},
    early_answer::{EarlyAnswer, EarlyHead},
    error::S3Error,
    multipart::{
        requested_upload,
        upload_part::{self, PartContext},
    },
    object::{
        get::{ATTEMPTS_MAX, choose_reader, needs_reread},
        preconditions::Validators,
    },
    quota,
    request::copy_source::parse_range,
    sse,
    xml::common::ChecksumXml,
};

/// Copies a range of the source into a part.
pub(crate) async fn upload_part_copy(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let upload = requested_upload(call)?;
    let number = upload_part::parse_part_number(call)?;
    let context = upload_part::prepare_part(&upload, cx, number).await?;
    let from = source::resolve_and_authorize(cx, call).await?;
    let mut failed_version = None;
    let mut early = EarlyAnswer::default();
    for _ in 0..ATTEMPTS_MAX {
        let stored = source::read_object(&choose_reader(cx, failed_version), call, &from).await?;
        let version = stored.row.version;
        let part = (&upload, number);
        let result = try_copy(cx, call, part, &from.target, &stored, context, &mut early).await;
        if !needs_reread(&result, version, &mut failed_version) {
            return result;
        }
    }
    Err(source_overwritten_error())
}

async fn try_copy(
    cx: &Cx,
    call: &S3Call,
    (upload, number): (&Upload, u16),
    from: &Target,
    stored: &StoredObject,
    context: PartContext,
    early: &mut EarlyAnswer,
) -> Result<Response, S3Error> {
    let meta = stored.row.content.meta().expect("not a tombstone");
    let modified = stored.row.last_modified();
    let decryptor = sse::source_decryptor(cx, call, meta)?;
    let validators = Validators { etag: &meta.etag, modified, now: cx.now().wall };
    conditions::check(&call.request.head, validators)?;
    let range = match call.request.header("x-amz-copy-source-range") {
        Some(header) => parse_range(header, meta.size)?,
        None => 0..meta.size,
    };
    let len = range.end - range.start;
    check_source_len(len)?;
    let encryptor = sse::part_encryptor(cx, call, context.sse.as_ref())?;
    let recode = Reencryption { decryptor, encryptor };
    // The object is going to be at least as long.
    let added = quota::Addition::Part { size: len, replaced: context.replaced_size };
    let is_inline = matches!(stored.row.content, Content::Inline(_));
    // A range may cut blocks, which are charged afterwards. Its one byte lets a used-up allowance
    // refuse it.
    let charged = if is_inline || recode.is_needed() { len } else { u64::from(len < meta.size) };
    let quotas = quota::QuotaCheck::load(cx, call).await?;
    quotas.admit_copy(cx, &upload.target, added, charged).await?;
    let requested = context.checksum_kind.map(|kind| kind.algorithm);
    let options =
        DigestOptions { md5: true, checksum: Some(requested.unwrap_or(Algorithm::DEFAULT)) };
    let position = upload.target.position;
    let seen = context.replaced_stamp;
    let encryptor = recode.encryptor.as_ref();
    let add_headers = |response| {
        let response = source::add_version_header(response, from, &stored.row);
        sse::add_headers(response, call, encryptor.map(|encryptor| &encryptor.stored))
    };
    let body = match BlockSlices::of_object(from.position, stored, range.clone()) {
        Some(slices) if len > 0 => {
            let dest = (position, upload.part_ref(number));
            let slices = slices.until_disconnect();
            let work = Box::pin(async {
                Ok(copy::copy_data(cx, dest, slices, options, seen, &recode).await?)
            });
            let head = EarlyHead { call, known: add_headers(Response::empty(200)), target: None };
            let CopiedData {
                list: BlockListRef { data, block_max },
                len,
                new_len,
                digests,
                intent,
            } = early.run_long_work(cx, head, work).await?;
            quotas.charge_stored(cx, new_len.saturating_sub(charged)).await;
            let summary = build_summary(len, digests);
            StoredBody { data, summary, block_max, intent: Some(intent), pending_block: None }
        }
        // The bytes of an inline source become a block, as for an upload.
        Some(_) | None => {
            let (bytes, digests) = recode.convert_inline(stored, &range, options)?;
            let end = Some(build_summary(len, digests));
            let all = PulledChunk { chunk: Chunk::Inline(bytes), end, queued: Default::default() };
            block_writer::store_body(cx, position, upload.part_ref(number), all, seen).await?
        }
    };
    let row = upload_part::commit_part(cx, upload, number, &body, encryptor).await?;
    let checksum = ChecksumXml::of_part(requested.and(body.summary.checksum.as_ref()));
    let response = copy_response("CopyPartResult", &row.etag, checksum, row.data.stamp().wall())?;
    Ok(add_headers(response))
}

fn build_summary(len: u64, DigestValues { md5, checksum }: DigestValues) -> BodySummary {
    BodySummary { len, md5: md5.expect("the MD5 was asked for"), checksum }
}
