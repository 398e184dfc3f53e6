//! UploadPart: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UploadPart.html>

use mews_base::{checksum::ChecksumKind, id::VersionId, time::Stamp};
use mews_cluster::{flow, quorum, task::Cx, view::View};
use mews_domain::{
    encryption::{Encryptor, checksum::encrypt_checksum},
    object::{
        ObjectError,
        block_writer::{self, StoredBody},
    },
    upload::Upload,
};
use mews_store::{
    Guard, Op, Outcome, Table,
    table::{
        object::Sse,
        upload::{PartRow, UploadOptions, UploadRow},
    },
};

use super::{no_such_upload, requested_upload};
use crate::{
    body::check_length,
    call::{Response, S3Call},
    error::S3Error,
    quota::{Addition, QuotaCheck},
    request::query,
    sse,
};

/// Stores the body in blocks, and makes them the part of this number. Replaces an earlier one.
pub(crate) async fn upload_part(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let upload = requested_upload(call)?;
    let number = parse_part_number(call)?;
    // A part may be as long as an object uploaded with one PUT.
    let len = check_length(&call.request)?;
    let PartContext { checksum_kind, replaced_stamp, replaced_size, sse } =
        prepare_part(&upload, cx, number).await?;
    let quotas = QuotaCheck::load(cx, call).await?;
    let added = |size| Addition::Part { size, replaced: replaced_size };
    let room = quotas.admit(cx, &upload.target, added(len)).await?;
    let encryptor = sse::part_encryptor(cx, call, sse.as_ref())?;
    // The completion needs this checksum, even if the client does not send it.
    let algorithm = checksum_kind.map(|kind| kind.algorithm);
    call.open_object_body(cx, encryptor.as_ref(), algorithm, room)?;
    call.wait_for_uplink(cx, upload.target.position).await;
    let sse = encryptor.as_ref().map(|encryptor| encryptor.stored);
    let view = cx.view();
    let first = cx.pull_chunk(view.config.block_size, view.config.inline_max).await?;
    let position = upload.target.position;
    let part = upload.part_ref(number);
    let body = block_writer::store_body(cx, position, part, first, replaced_stamp).await;
    let size = body.as_ref().ok().map(|body| body.summary.len);
    quotas.charge_undeclared(cx, len, room, size).await;
    let body = body?;
    if let Err(error) = quotas.check(cx, &upload.target, added(body.summary.len)).await {
        block_writer::discard_body(cx, position, &body).await;
        return Err(error);
    }
    let row = commit_part(cx, &upload, number, &body, encryptor.as_ref()).await?;
    let response = Response::empty(200).header("etag", format!("\"{}\"", row.etag));
    let response = sse::add_headers(response, call, sse.as_ref());
    // The default checksum is only for the completion.
    let is_requested = algorithm.is_some() || call.has_checksum();
    Ok(match body.summary.checksum.as_ref().filter(|_| is_requested) {
        Some(checksum) => {
            response.header(checksum.algorithm.header_name(), checksum.to_base64(None))
        }
        None => response,
    })
}

pub(crate) fn parse_part_number(call: &S3Call) -> Result<u16, S3Error> {
    query::parse_part_number(call.request.query.get("partNumber").unwrap_or_default())
}

/// The settings of an open upload, and the part that a new one replaces.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartContext {
    /// The checksum type that its parts need.
    pub checksum_kind: Option<ChecksumKind>,
    /// The stamp of the existing part with this number. The new part needs a later one, whatever
    /// the clock says, or it would lose to the part that it replaces.
    pub replaced_stamp: Stamp,
    /// The length of the existing part.
    pub replaced_size: u64,
    /// The encryption of the upload.
    pub sse: Option<Sse>,
}

/// Checks that the upload is open before the body is read, and reads the existing part.
pub(crate) async fn prepare_part(
    upload: &Upload,
    cx: &Cx,
    number: u16,
) -> Result<PartContext, S3Error> {
    let view = cx.view();
    let read_part = || upload.read_parts(cx, number, 1);
    let (row, parts) = if quorum::has_single_replica(view, upload.target.position) {
        (upload.read_row(cx).await?, None)
    } else {
        let (row, parts) = Box::pin(flow::join(upload.read_row(cx), read_part())).await;
        (row?, Some(parts?))
    };
    let UploadRow::Open(UploadOptions { checksum: checksum_kind, sse, .. }) = row else {
        return Err(no_such_upload());
    };
    let parts = match parts {
        Some(parts) => parts,
        None => read_part().await?,
    };
    let replaced = parts.first().filter(|(found, ..)| *found == number);
    let (replaced_stamp, replaced_size) =
        replaced.map_or((Stamp(0), 0), |(_, row, _)| (row.finished_at(), row.size));
    let position = upload.target.position;
    let part_key = upload.part_ref(number).key;
    let unsynced = quorum::read_unsynced_stamp(cx, position, &part_key, PartRow::finished_at);
    let replaced_stamp = replaced_stamp.max(unsynced.await?);
    Ok(PartContext { checksum_kind, replaced_stamp, replaced_size, sse })
}

/// Makes the stored data the part of this number if the upload is still open. Otherwise, drops the
/// data.
pub(crate) async fn commit_part(
    cx: &Cx,
    upload: &Upload,
    number: u16,
    body: &StoredBody,
    encryptor: Option<&Encryptor>,
) -> Result<PartRow, S3Error> {
    let view = cx.view();
    let position = upload.target.position;
    let etag = hex::encode(body.summary.md5);
    let row = PartRow {
        data: body.data,
        size: body.summary.len,
        block_max: body.block_max,
        checksum: encrypt_checksum(encryptor, &etag, body.summary.checksum.clone()),
        etag,
        salt: encryptor.map(|encryptor| encryptor.stored.salt),
        // The data is later than the part that it replaces.
        finished: Some(Stamp::later_than(cx.now().wall, body.data.stamp())),
    };
    let op = Op::merge(upload.part_ref(number).key, &row);
    let is_sole = quorum::has_single_replica(view, position);
    let guards = build_part_guards(view, upload, body.data, body.intent.is_some());
    let outcome = block_writer::commit_body(cx, position, body, guards.clone(), vec![op]).await;
    if is_sole && !matches!(outcome, Ok(Outcome::Applied(_))) {
        block_writer::discard_body(cx, position, body).await;
    }
    let Outcome::Refused { guard } = outcome? else { return Ok(row) };
    let is_closed = Guard::at(&guards, guard)?.checks_row_in(Table::Upload);
    Err(if is_closed { no_such_upload() } else { ObjectError::DataDropped.into() })
}

/// The guards of the batch that makes `data` a part: the upload is still open, and the data was not
/// dropped.
pub(crate) fn build_part_guards(
    view: &View,
    upload: &Upload,
    data: VersionId,
    has_intent: bool,
) -> Vec<Guard> {
    let position = upload.target.position;
    let mut guards = vec![upload.open_guard(view)];
    if !quorum::has_single_replica(view, position) {
        guards.extend(block_writer::not_dropped_guards(view, position, data));
    } else if has_intent {
        guards.push(Guard::Wanted { position, data });
    }
    guards
}
