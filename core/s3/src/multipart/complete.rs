//! CompleteMultipartUpload:
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CompleteMultipartUpload.html>

use std::collections::BTreeMap;

use bytes::Bytes;
use mews_base::{
    checksum::{Algorithm, Checksum, ChecksumKind, Scope},
    time::Stamp,
};
use mews_cluster::{
    effect::ClientGone,
    flow::{Either, either},
    lease::LeasePurpose,
    quorum,
    task::Cx,
};
use mews_domain::{
    data::intent_op,
    digest::{Hasher, combine_etags},
    encryption::{
        Decryptor,
        checksum::{encrypt_checksum, object_checksum, part_checksum},
    },
    limits::PARTS_MAX,
    object::{
        ObjectError,
        row::{self, ObjectWrite, WriteOutcome},
        slices::{BlockSlices, DataSource, load_slice},
    },
    upload::Upload,
};
use mews_store::{
    Guard, Stored, Table,
    table::{
        object::{AttrValues, BlockListRef, Content, ManifestRef, Meta, ObjectRow, Sse},
        upload::{IntentRow, ManifestPart, PartRow, RowRef, UploadOptions, UploadRow},
    },
};
use serde::Serialize;

use super::{
    key_element, no_such_upload,
    parts::{self, ListedPart, PartListParser},
    requested_upload,
};
use crate::{
    body,
    call::{Response, S3Call},
    early_answer::{EarlyAnswer, EarlyHead},
    error::{Code, S3Error, no_such_bucket},
    event,
    object::{
        conditional_write::{self, WriteCondition},
        expiration, lock,
        meta::IMPORT_HEADER,
        version,
    },
    quota,
    request::{Request, sse::CUSTOMER_PREFIX},
    sse,
    xml::{self, common::ChecksumXml},
};

/// Part rows per read: 1,000 of them are about 150 KiB.
const PARTS_PER_READ: usize = 1000;

/// Limits how often a completion restarts because a part was replaced. Each restart means that a
/// client sent a part during the completion.
const ATTEMPTS_MAX: usize = 8;

/// Turns the listed parts into the object, with one batch for the manifest, the object row and the
/// closed upload. No data is copied.
///
/// A guard protects each part row, because the data of a replaced part is dropped. Retries of a
/// successful completion get the same response for as long as the closed upload is kept.
pub(crate) async fn complete_multipart_upload(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let mut upload = requested_upload(call)?;
    let expected = ExpectedObject::from_headers(&call.request)?;
    // Check the upload first, so that the body of a request for a missing upload is never parsed.
    let mut row = upload.read_row(cx).await?;
    if row == (UploadRow::Closed { etag: None }) {
        return Err(no_such_upload());
    }
    let mut listed = read_part_list(cx, call).await?;
    let condition = WriteCondition::from_headers(call);
    let mut early = EarlyAnswer::default();
    for _ in 0..ATTEMPTS_MAX {
        let (headers, attrs, kind, sse) = match row {
            UploadRow::Open(UploadOptions { headers, tags, acl, checksum, lock, sse, .. }) => {
                upload.target = lock::target_with_lock(cx, call, upload.target, lock).await?;
                (headers, AttrValues { tags, acl }, checksum, sse)
            }
            UploadRow::Closed { etag } => {
                return handle_retry(cx, call, &upload, etag, &listed).await;
            }
        };
        sse::check_repeated_method(&call.request, sse.as_ref())?;
        let decryptor = sse::find_sent_key(cx, call, sse.as_ref())?;
        let stored = read_all_parts(cx, &upload).await?;
        let is_encrypted = |(part, _): &(PartRow, _)| {
            part.checksum.as_ref().is_some_and(|checksum| checksum.is_encrypted)
        };
        let lacks_key = decryptor.is_none() && stored.values().any(is_encrypted);
        if lacks_key {
            // The entity tags identify the parts, whose checksums were verified with their upload.
            listed.iter_mut().for_each(|part| part.checksum = None);
        }
        let decrypted = decrypt_checksums(decryptor.as_ref(), &stored);
        let is_import =
            call.request.header(IMPORT_HEADER).is_some() && call.bucket().permissions.owner;
        let part_min = if is_import { 0 } else { cx.view().config.part_min };
        let chosen = parts::select_listed(&listed, part_min, |number| decrypted.get(&number));
        let chosen = match chosen {
            Ok(chosen) => chosen,
            Err(error) => {
                // A completion or an abort since the upload was read has removed its parts.
                row = upload.read_row(cx).await?;
                if row.is_open() {
                    return Err(error);
                }
                continue;
            }
        };
        let crc = expected.find_full_crc().filter(|_| kind.is_none() && !lacks_key);
        let chosen = match crc.filter(|crc| !chosen.iter().all(|it| has_checksum(&it.part, *crc))) {
            Some(crc) => {
                expected.check_size(&chosen)?;
                Box::pin(precheck(cx, call, &upload, condition.as_ref())).await?;
                let known = sse::add_headers(Response::empty(200), call, sse.as_ref());
                let target = condition.is_none().then_some(&upload.target);
                let work = compute_missing_crcs(cx, call, &upload, sse.as_ref(), crc, chosen);
                early.run_long_work(cx, EarlyHead { call, known, target }, Box::pin(work)).await?
            }
            None => chosen,
        };
        let mut meta = Meta {
            size: parts::total_len(&chosen),
            etag: combine_etags(listed.iter().map(|part| &part.etag[..]))
                .ok_or_else(invalid_etag_error)?,
            headers,
            checksum: if lacks_key {
                expected.check_without_key(&chosen)?
            } else {
                expected.check(&chosen, kind)?
            },
            sse,
        };
        check_quota(cx, call, &upload).await?;
        let response = Response::xml(200, result_xml(call, &meta, chosen.len())?);
        let response =
            expiration::add_header(response, call, meta.size, &attrs.tags, cx.now().wall);
        let encryptor = decryptor.zip(sse).map(|(decryptor, sse)| decryptor.to_encryptor(sse));
        meta.checksum = encrypt_checksum(encryptor.as_ref(), &meta.etag, meta.checksum);
        let mut write = build_write(cx, call, &upload, (meta, attrs), chosen, &stored);
        write.promised = early.take_version(cx);
        let name = &call.bucket().name;
        let target = &upload.target;
        let written = match &condition {
            Some(condition) => {
                let write = conditional_write::write(cx, name, target, condition, write);
                Box::pin(write).await.result
            }
            None => Ok(Box::pin(write_unless_completed(cx, &upload, write)).await?),
        };
        match written? {
            WriteOutcome::Done(version, _) => {
                let response = version::add_new_id(response, &upload.target, version);
                return Ok(sse::add_headers(response, call, sse.as_ref()));
            }
            WriteOutcome::Refused(guard) if guard.checks_row_in(Table::Bucket) => {
                return Err(no_such_bucket(&call.bucket().name));
            }
            // Closed, or a part was replaced, or the object changed: the next round finds out
            // which.
            WriteOutcome::Refused(_) => row = upload.read_row(cx).await?,
        }
    }
    Err(S3Error::new(
        Code::ConditionalRequestConflict,
        "Parts of this upload are being replaced during its completion. Wait until all parts are \
         uploaded, then try again.",
    ))
}

/// Writes the object, unless the current version shows that another request has completed the
/// upload meanwhile.
///
/// A quorum would refuse the second row. But a replica that has missed the first completion would
/// accept the second row, which could then replace later writes from nodes with slower clocks.
async fn write_unless_completed(
    cx: &Cx,
    upload: &Upload,
    write: ObjectWrite,
) -> Result<WriteOutcome, ObjectError> {
    let target = &upload.target;
    if quorum::has_single_replica(cx.view(), target.position) {
        return row::write(cx, target, write, None).await;
    }
    let unsynced = target.read_unsynced_stamp(cx).await?;
    let current = row::read(&cx.for_fresh_reads(), target, false).await?.map(|stored| stored.row);
    let is_from_upload =
        current.as_ref().is_some_and(|row| row.content.data_id() == Some(upload.id));
    if is_from_upload && !upload.read_row(cx).await?.is_open() {
        return Ok(WriteOutcome::Refused(upload.open_guard(cx.view())));
    }
    let seen = current.map_or(Stamp(0), |row| row.stamp());
    row::write_after(cx, target, write, None, Some(seen.max(unsynced))).await
}

async fn read_part_list(cx: &Cx, call: &S3Call) -> Result<Vec<ListedPart>, S3Error> {
    let document = call.read_optional_document(cx).await?;
    let mut list = PartListParser::default();
    xml::for_each_element(cx, &document, parts::XML_ROOT, |element| list.add_element(element))
        .await?;
    list.finish()
}

async fn check_quota(cx: &Cx, call: &S3Call, upload: &Upload) -> Result<(), S3Error> {
    let quotas = quota::QuotaCheck::load(cx, call).await?;
    quotas.check(cx, &upload.target, quota::Addition::Completion).await?;
    Ok(())
}

/// Refuses a completion before its parts are read, while the refusal can still have its status.
async fn precheck(
    cx: &Cx,
    call: &S3Call,
    upload: &Upload,
    condition: Option<&WriteCondition>,
) -> Result<(), S3Error> {
    check_quota(cx, call, upload).await?;
    match condition {
        Some(condition) => condition.precheck(cx, &upload.target).await,
        None => Ok(()),
    }
}

fn has_checksum(part: &PartRow, algorithm: Algorithm) -> bool {
    part.checksum.as_ref().is_some_and(|checksum| checksum.algorithm == algorithm)
}

/// Reads the parts that were uploaded with another algorithm than the completion names.
async fn compute_missing_crcs(
    cx: &Cx,
    call: &S3Call,
    upload: &Upload,
    sse: Option<&Sse>,
    crc: Algorithm,
    mut parts: Vec<ManifestPart>,
) -> Result<Vec<ManifestPart>, S3Error> {
    for ManifestPart { part, .. } in &mut parts {
        if has_checksum(part, crc) {
            continue;
        }
        let decryptor = sse::decryptor_if_encrypted(cx, call, sse, CUSTOMER_PREFIX)?;
        let list = BlockListRef { data: part.data, block_max: part.block_max };
        let source = DataSource::Blocks(list, part.salt);
        let mut slices =
            BlockSlices::new(upload.target.position, &source, part.size, 0..part.size, &[]);
        let mut hasher = Hasher::new(crc);
        while let Some(slice) = slices.next(cx).await? {
            let load = async {
                let _lease = cx.lease_memory(slice.block_len, LeasePurpose::Read).await;
                load_slice(cx, slice, decryptor.as_ref()).await
            };
            // Otherwise each retry of a client that has timed out would add a read of the whole
            // object.
            match either(cx.wait_for_disconnect(), load).await {
                Either::Left(()) => return Err(ClientGone.into()),
                Either::Right(bytes) => hasher.update(&bytes?),
            }
            cx.record_advance();
        }
        part.checksum = Some(hasher.finish());
    }
    Ok(parts)
}

pub(crate) fn build_write(
    cx: &Cx,
    call: &S3Call,
    upload: &Upload,
    (meta, attrs): (Meta, AttrValues),
    mut chosen: Vec<ManifestPart>,
    stored: &StoredParts,
) -> ObjectWrite {
    for part in &mut chosen {
        // The manifest keeps the stored checksum, which may be encrypted.
        part.part.checksum.clone_from(&stored[&part.number].0.checksum);
    }
    let view = cx.view();
    let position = upload.target.position;
    let is_sole = quorum::has_single_replica(view, position);
    let mut guards = vec![call.bucket().exists_guard(view, position), upload.open_guard(view)];
    if !is_sole {
        // Refuse the completion if a job has begun to drop the upload as aborted.
        guards.push(Guard::Wanted { position, data: upload.id });
    }
    for part in &chosen {
        guards.push(if is_sole {
            let RowRef { table, key } = upload.part_ref(part.number);
            Guard::Unchanged { table, key, value: stored[&part.number].1.clone() }
        } else {
            // A replica may lack the part's row, but none may have dropped its data.
            Guard::Wanted { position, data: part.part.data }
        });
    }
    let count = u16::try_from(chosen.len()).expect("numbers ascend and end at 10,000");
    let closed = UploadRow::Closed { etag: Some(meta.etag.clone()) };
    let (manifest, pages) = parts::to_manifest_pages(chosen);
    let mut ops = vec![upload.merge_op(&closed)];
    if !is_sole {
        // Voids the upload's part rows, also on replicas that get this batch late.
        ops.push(intent_op(position, upload.id, IntentRow::Done));
    }
    let parts =
        ManifestRef { upload: upload.id, count, pages, completion: None, has_own_pages: true };
    ObjectWrite { ops, manifest, ..ObjectWrite::new(Content::Parts(meta, parts), attrs, guards) }
}

/// Parts by number: the decoded and the encoded row.
pub(crate) type StoredParts = BTreeMap<u16, (PartRow, Stored)>;

fn decrypt_checksums(
    decryptor: Option<&Decryptor>,
    stored: &StoredParts,
) -> BTreeMap<u16, PartRow> {
    let open =
        |part: &PartRow| PartRow { checksum: part_checksum(decryptor, part), ..part.clone() };
    stored.iter().map(|(number, (part, _))| (*number, open(part))).collect()
}

pub(crate) async fn read_all_parts(cx: &Cx, upload: &Upload) -> Result<StoredParts, S3Error> {
    let mut stored = StoredParts::new();
    let mut first = 1;
    loop {
        let page = upload.read_parts(cx, first, PARTS_PER_READ).await?;
        let last = page.last().map(|(number, ..)| *number);
        let is_full_page = page.len() == PARTS_PER_READ;
        stored.extend(page.into_iter().map(|(number, row, bytes)| (number, (row, bytes))));
        match last {
            Some(last) if is_full_page && last < PARTS_MAX => first = last + 1,
            Some(_) | None => return Ok(stored),
        }
    }
}

/// Answers the retry of a successful completion, if it lists the same parts.
async fn handle_retry(
    cx: &Cx,
    call: &S3Call,
    upload: &Upload,
    etag: Option<String>,
    listed: &[ListedPart],
) -> Result<Response, S3Error> {
    let listed_etag = combine_etags(listed.iter().map(|part| &part.etag[..]));
    let etag = etag.filter(|etag| listed_etag.as_ref() == Some(etag)).ok_or_else(no_such_upload)?;
    // The first try may have reached fewer replicas than a write quorum.
    let current = row::read_from_write_quorum(cx, &upload.target).await?;
    let is_from_upload = |row: &ObjectRow| {
        matches!(&row.content, Content::Parts(_, parts)
            if parts.upload == upload.id)
    };
    let Some(row) = current.map(|stored| stored.row).filter(is_from_upload) else {
        // Overwritten since.
        let meta = Meta { etag, ..Meta::default() };
        return Ok(Response::xml(200, result_xml(call, &meta, listed.len())?));
    };
    event::report_change(cx, &upload.target, &row).await?;
    let meta = row.content.meta().expect("an object");
    let decryptor = sse::find_sent_key(cx, call, meta.sse.as_ref())?;
    let meta = &Meta { checksum: object_checksum(decryptor.as_ref(), meta), ..meta.clone() };
    let response = Response::xml(200, result_xml(call, meta, listed.len())?);
    let response = version::add_new_id(response, &upload.target, row.version);
    let tags = &row.attrs.tags.value;
    let response = expiration::add_header(response, call, meta.size, tags, row.last_modified());
    Ok(sse::add_headers(response, call, meta.sse.as_ref()))
}

/// The expected size and checksum of the object, from the request's headers.
#[derive(Debug, Default, PartialEq, Eq)]
struct ExpectedObject {
    size: Option<u64>,
    checksum: Option<(Algorithm, String)>,
    scope: Option<Scope>,
}

impl ExpectedObject {
    fn from_headers(request: &Request) -> Result<Self, S3Error> {
        let size = match request.header_text("x-amz-mp-object-size")? {
            None => None,
            Some(text) => Some(text.parse().map_err(|_| {
                let message = "The value of x-amz-mp-object-size is not a length in bytes.";
                S3Error::invalid_argument("x-amz-mp-object-size", text, message)
            })?),
        };
        let scope = match request.header_text("x-amz-checksum-type")? {
            None | Some("") => None,
            Some(text) => Some(Scope::from_name(text.as_bytes()).ok_or_else(|| {
                let message = "Value for x-amz-checksum-type header is invalid.";
                S3Error::invalid_argument("x-amz-checksum-type", text, message)
            })?),
        };
        let mut checksum = None;
        for algorithm in Algorithm::ALL {
            let value = request.header_text(algorithm.header_name())?;
            let Some(value) = value.filter(|value| !value.is_empty()) else { continue };
            let (digest, _part_count) = value.split_once('-').unwrap_or((value, ""));
            if algorithm.decode(digest.as_bytes()).is_none() {
                return Err(body::invalid_checksum_error(algorithm));
            }
            checksum = Some((algorithm, value.to_owned()));
        }
        Ok(Self { size, checksum, scope })
    }

    /// The kind of the named checksum. Only a composite one ends with the number of parts.
    fn infer_kind(&self) -> Option<ChecksumKind> {
        let (algorithm, value) = self.checksum.as_ref()?;
        let is_full = algorithm.allows_scope(Scope::FullObject)
            && !(value.contains('-') && algorithm.allows_scope(Scope::Composite));
        let scope = if is_full { Scope::FullObject } else { Scope::Composite };
        Some(ChecksumKind { algorithm: *algorithm, scope: self.scope.unwrap_or(scope) })
    }

    /// The algorithm of the named checksum, if that is a CRC of the whole object.
    fn find_full_crc(&self) -> Option<Algorithm> {
        let ChecksumKind { algorithm, scope } = self.infer_kind()?;
        (scope == Scope::FullObject && algorithm.allows_scope(scope)).then_some(algorithm)
    }

    /// Checks parts whose checksums cannot be decrypted. The object gets none.
    fn check_without_key(&self, parts: &[ManifestPart]) -> Result<Option<Checksum>, S3Error> {
        if self.checksum.is_some() {
            let message = "The checksums of the parts are encrypted. Send the \
                 x-amz-server-side-encryption-customer-* headers of the upload, too.";
            return Err(S3Error::invalid_request(message));
        }
        Self { size: self.size, ..Self::default() }.check(parts, None)
    }

    fn check_size(&self, parts: &[ManifestPart]) -> Result<(), S3Error> {
        let size = parts::total_len(parts);
        if self.size.is_some_and(|wanted| wanted != size) {
            return Err(S3Error::invalid_request(format!(
                "The provided 'x-amz-mp-object-size' header does not match what was computed: the \
                 parts have {size} bytes."
            )));
        }
        Ok(())
    }

    /// Checks the parts, and returns the object's checksum.
    fn check(
        &self,
        parts: &[ManifestPart],
        kind: Option<ChecksumKind>,
    ) -> Result<Option<Checksum>, S3Error> {
        self.check_size(parts)?;
        // An upload created without a checksum may still be verified here, if its parts have the
        // necessary checksums.
        let Some(kind) = kind.or_else(|| self.infer_kind()) else {
            return match (self.scope, parts::derive_full_checksum(parts)) {
                (None, derived) | (Some(Scope::FullObject), derived @ Some(_)) => Ok(derived),
                (Some(_), _) => Err(S3Error::invalid_request(
                    "The x-amz-checksum-type header does not fit: the upload was created without a \
                     checksum algorithm.",
                )),
            };
        };
        if self.scope.is_some_and(|scope| scope != kind.scope) {
            return Err(S3Error::new(
                Code::BadDigest,
                format!(
                    "The upload was created with the {} checksum type, which the \
                     x-amz-checksum-type header must not contradict.",
                    kind.scope.name()
                ),
            ));
        }
        let name = kind.algorithm.name();
        let computed = parts::combine_checksums(parts, kind).ok_or_else(|| {
            S3Error::invalid_request(format!(
                "The {name} checksum of the object cannot be computed: not every part has one of \
                 this algorithm."
            ))
        })?;
        match &self.checksum {
            Some((algorithm, _)) if *algorithm != kind.algorithm => {
                Err(S3Error::invalid_request(format!(
                    "The upload was created using the {name} checksum algorithm, and {} is named \
                     at its completion.",
                    algorithm.name()
                )))
            }
            Some((_, value)) if !checksum_matches(value, &computed, parts.len()) => {
                let message =
                    format!("The {name} you specified did not match the calculated checksum.");
                Err(S3Error::new(Code::BadDigest, message))
            }
            Some(_) | None => Ok(Some(computed)),
        }
    }
}

/// Compares a header with this checksum. A composite one may end with the number of parts.
fn checksum_matches(text: &str, checksum: &Checksum, parts: usize) -> bool {
    let end = format!("-{parts}");
    let value = match checksum.scope {
        Scope::Composite => text.trim_suffix(&end),
        Scope::FullObject => text,
    };
    checksum.algorithm.decode(value.as_bytes()).is_some_and(|value| value == checksum.value)
}

fn invalid_etag_error() -> S3Error {
    S3Error::new(Code::InternalError, "A stored part has an entity tag that is no MD5.")
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct CompletedXml<'a> {
    location: String,
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(rename = "ETag")]
    etag: String,
    #[serde(flatten)]
    checksum: ChecksumXml,
}

fn result_xml(call: &S3Call, meta: &Meta, parts: usize) -> Result<Bytes, S3Error> {
    let host = call.request.header("host").map_or_default(String::from_utf8_lossy);
    let scheme = call.request.head.client_scheme();
    let parts = u16::try_from(parts).ok();
    let document = CompletedXml {
        location: format!("{scheme}://{host}{}", call.request.resource()),
        bucket: &call.bucket().name,
        key: key_element(call),
        etag: format!("\"{}\"", meta.etag),
        checksum: ChecksumXml::of_object(meta.checksum.as_ref(), parts),
    };
    xml::to_xml("CompleteMultipartUploadResult", &document)
}
