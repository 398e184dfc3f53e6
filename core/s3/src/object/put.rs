//! PutObject.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html>

use bytes::Bytes;
use mews_base::time::Stamp;
use mews_cluster::{
    effect::{Chunk, PulledChunk},
    flow,
    task::Cx,
    view::View,
};
use mews_domain::{
    bucket::find::ResolvedBucket,
    data::Target,
    digest::to_hex,
    encryption::{Encryptor, checksum::encrypt_checksum},
    object::{
        block_writer::{self, ReceivedBody},
        row::{self, ObjectWrite, WriteOutcome},
    },
};
use mews_store::table::object::{BlockListRef, Content, Meta};

use crate::{
    body::{BodySummary, check_length},
    call::{Response, S3Call},
    error::{S3Error, no_such_bucket},
    object::{
        conditional_write::{self, WriteCondition, WriteReport, write_by_consensus},
        expiration, lock,
        meta::{self, ObjectOptions, RESTORED_ETAG_HEADER},
        version,
    },
    quota::{Addition, QuotaCheck},
    request::{form::FormUpload, lock::parse_lock_headers},
    sse,
};

/// Acknowledges an object once it is durable and current.
pub(crate) async fn put_object(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let requested_lock = parse_lock_headers(cx, &call.request)?;
    let target = lock::target_with_lock(cx, call, call.target(), requested_lock).await?;
    if target.lock.is_some() && call.request.form.is_none() {
        call.require_digest()?;
    }
    let len = check_length(&call.request)?;
    let options = ObjectOptions::from_request(call)?;
    let view = cx.view();
    let bucket = call.bucket();
    let etag = parse_restored_etag(call)?;
    // Few uploads have a condition, and its place would enlarge the future of each.
    let condition = WriteCondition::from_headers(call).map(Box::new);
    let needs_consensus = match &condition {
        Some(condition) => condition.prepare_put(cx, &target, len).await?,
        None => false,
    };
    let quotas = &QuotaCheck::load(cx, call).await?;
    let room = quotas.admit(cx, &target, Addition::Object(len)).await?;
    let encryptor = sse::new_encryptor(cx, call)?;
    let condition = condition.as_deref();
    let encryptor = encryptor.as_ref();
    call.open_object_body(cx, encryptor, None, room)?;
    call.wait_for_uplink(cx, target.position).await;

    let form = call.request.form.as_deref();
    let tags = options.attrs.tags.clone();
    let mut put = ObjectPut {
        view,
        bucket,
        target: &target,
        quotas,
        room,
        form,
        condition,
        encryptor,
        etag,
        options,
    };
    let (WriteOutcome::Done(version, _), summary) =
        put.store_body(cx, len, needs_consensus).await?
    else {
        return Err(no_such_bucket(&bucket.name));
    };

    let response = version::add_new_id(build_response(&summary), &target, version);
    let response = expiration::add_header(response, call, summary.len, &tags, cx.now().wall);
    Ok(sse::add_headers(response, call, encryptor.map(|encryptor| &encryptor.stored)))
}

/// Only the Admin API's path for backups knows this header.
fn parse_restored_etag(call: &S3Call) -> Result<Option<&str>, S3Error> {
    if !call.bucket().ignores_policy {
        return Ok(None);
    }
    let Some(etag) = call.request.header_text(RESTORED_ETAG_HEADER)? else { return Ok(None) };
    let is_multipart = etag.split_once('-').is_some_and(|(sum, parts)| {
        sum.len() == 32
            && sum.bytes().all(|it| it.is_ascii_hexdigit())
            && parts.parse::<u16>().is_ok()
    });
    let invalid = || {
        S3Error::invalid_argument(
            RESTORED_ETAG_HEADER,
            etag,
            "This is no ETag of a multipart object.",
        )
    };
    is_multipart.then_some(Some(etag)).ok_or_else(invalid)
}

/// A PUT whose headers are parsed and accepted.
struct ObjectPut<'a> {
    view: &'a View,
    bucket: &'a ResolvedBucket,
    target: &'a Target,
    quotas: &'a QuotaCheck<'a>,
    /// The greatest size that the quotas allowed at the beginning.
    room: u64,
    form: Option<&'a FormUpload>,
    condition: Option<&'a WriteCondition>,
    encryptor: Option<&'a Encryptor>,
    /// Stored in place of the MD5 of the body.
    etag: Option<&'a str>,
    /// Taken by the write.
    options: ObjectOptions,
}

type PutResult = Result<(WriteOutcome, BodySummary), S3Error>;

impl ObjectPut<'_> {
    /// Receives the body, whose declared length is `len`, and writes the object.
    async fn store_body(&mut self, cx: &Cx, len: u64, needs_consensus: bool) -> PutResult {
        let Self { view, bucket, target, condition, .. } = *self;
        let pulled = cx.pull_chunk(view.config.block_size, view.config.inline_max).await?;
        match &pulled.end {
            Some(summary) if summary.len > len => self.check_received_size(cx, summary.len).await?,
            Some(summary) => self.check_form_size(summary.len)?,
            None => {}
        }
        let (bytes, summary) = match pulled {
            PulledChunk { chunk: Chunk::Inline(bytes), end: Some(summary), .. } => (bytes, summary),
            PulledChunk { chunk: Chunk::None, end: Some(summary), .. } => (Bytes::new(), summary),
            // Boxed to keep the state of large uploads out of the tasks for small objects.
            first => return Box::pin(self.put_large(cx, first, len, needs_consensus)).await,
        };
        // In one expression: a variable that was assigned to would stay in the future.
        let write =
            ObjectWrite { inline: Some(bytes), ..self.build_write(&summary, Content::Inline) };
        let written = match condition {
            Some(condition) => {
                Box::pin(conditional_write::write(cx, &bucket.name, target, condition, write))
                    .await
                    .result?
            }
            // `row::write` would keep another copy of `write` in the future.
            None => row::write_after(cx, target, write, None, None).await?,
        };
        Ok((written, summary))
    }

    async fn put_large(
        &mut self,
        cx: &Cx,
        first: PulledChunk,
        len: u64,
        needs_consensus: bool,
    ) -> PutResult {
        let size = first.end.as_ref().map(|summary| summary.len);
        let result = match self.condition.filter(|_| needs_consensus) {
            Some(condition) => Box::pin(self.put_by_consensus(cx, condition, first)).await,
            None => self.put_blocks(cx, first).await,
        };
        let size = size.or(result.as_ref().ok().map(|(_, summary)| summary.len));
        self.quotas.charge_undeclared(cx, len, self.room, size).await;
        result
    }

    /// Stores an object in blocks. `first` is the beginning of the body. With a condition, only
    /// where one replica decides.
    async fn put_blocks(&mut self, cx: &Cx, first: PulledChunk) -> PutResult {
        let Self { view, target, condition, .. } = *self;
        let (body, seen) = flow::join(
            block_writer::store_body(cx, target.position, target.row_ref(), first, Stamp(0)),
            row::read_stamp_if_replicated(cx, target),
        )
        .await;
        let body = body?;
        let size_check = self.check_received_size(cx, body.summary.len).await;
        let seen = match size_check.and(seen.map_err(S3Error::from)) {
            Ok(seen) => seen,
            Err(error) => {
                block_writer::discard_body(cx, target.position, &body).await;
                return Err(error);
            }
        };
        let summary = body.summary.clone();
        let data = BlockListRef { data: body.data, block_max: body.block_max };
        let write = self.build_write(&summary, |meta| Content::Blocks(meta, data));
        let WriteReport { result, is_data_unused } = match condition {
            Some(condition) => {
                conditional_write::write_locally(cx, target, condition, write, Some(&body)).await
            }
            None => {
                let result = row::write_after(cx, target, write, Some(&body), seen).await;
                WriteReport::unconditional(view, target, result)
            }
        };
        if is_data_unused {
            block_writer::discard_body(cx, target.position, &body).await;
        }
        Ok((result?, summary))
    }

    /// Stores an object in blocks if the condition holds, where several replicas decide. The last
    /// blocks are stored while the key is claimed.
    async fn put_by_consensus(
        &mut self,
        cx: &Cx,
        condition: &WriteCondition,
        first: PulledChunk,
    ) -> PutResult {
        let Self { bucket, target, .. } = *self;
        let named_by = target.row_ref();
        let ReceivedBody { summary, mut writer } =
            block_writer::receive_body(cx, target.position, named_by, first).await?;
        if let Err(error) = self.check_received_size(cx, summary.len).await {
            writer.discard().await;
            return Err(error);
        }
        let data = writer.data_ref();
        let write = self.build_write(&summary, |meta| Content::Blocks(meta, data));
        let WriteReport { result, is_data_unused } =
            write_by_consensus(cx, &bucket.name, target, condition, write, Some(&mut writer)).await;
        if is_data_unused {
            writer.discard().await;
        }
        Ok((result?, summary))
    }

    async fn check_received_size(&self, cx: &Cx, len: u64) -> Result<(), S3Error> {
        self.check_form_size(len)?;
        self.quotas.check(cx, self.target, Addition::Object(len)).await
    }

    fn check_form_size(&self, len: u64) -> Result<(), S3Error> {
        self.form.map_or(Ok(()), |form| form.check_len(len))
    }

    /// The write of a received body. `content` adds the location of its bytes to the metadata.
    fn build_write(
        &mut self,
        summary: &BodySummary,
        content: impl FnOnce(Meta) -> Content,
    ) -> ObjectWrite {
        let Self { view, bucket, target, encryptor, .. } = *self;
        let ObjectOptions { headers, attrs } = std::mem::take(&mut self.options);
        let etag = self.etag.map_or_else(|| to_hex(&summary.md5), str::to_owned);
        let checksum = encrypt_checksum(encryptor, &etag, summary.checksum.clone());
        let sse = encryptor.map(|encryptor| encryptor.stored);
        let content = content(Meta { size: summary.len, etag, headers, checksum, sse });
        ObjectWrite::new(content, attrs, vec![bucket.exists_guard(view, target.position)])
    }
}

fn build_response(summary: &BodySummary) -> Response {
    let mut response = Response::empty(200);
    response.head = meta::add_etag(response.head, &to_hex(&summary.md5));
    if let Some(checksum) = &summary.checksum {
        response.head = meta::add_checksum(response.head, checksum, None);
    }
    response
}
