//! CompleteMultipartUpload: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CompleteMultipartUpload.html>

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;

use super::{
    ChecksumXml, key_text, named, no_such_upload,
    parts::{self, List, Listed, PARTS_MAX},
};
use crate::{
    checksum::{Algorithm, Checksum, ChecksumKind, Scope},
    domain::{data::intent_row, upload::Upload},
    level::Item,
    quorum,
    s3::{
        access,
        call::{Call, Response},
        error::{Code, S3Error},
        event,
        object::{
            conditional::{self, Condition},
            expiration, lock,
            row::{self, Write, Written},
            version,
        },
        quota,
        request::Request,
        sse::{self, Opener},
        xml,
    },
    store::Guard,
    table::{
        object::{Content, MarkValues, Meta, ObjectRow, Parts},
        upload::{IntentRow, ManifestPart, PartRow, RowRef, UploadOptions, UploadRow},
    },
    task::Cx,
};

/// Part rows per read: 1,000 of them are about 150 KiB.
const PAGE: usize = 1000;

/// Limits how often a completion restarts because a part was replaced. Each restart means that a client sent a part
/// during the completion.
const ROUNDS: usize = 8;

/// Turns the listed parts into the object, with one batch for the manifest, the object row and the closed upload. No
/// data is copied.
///
/// A guard protects each part row, because the data of a replaced part is dropped. Retries of a successful completion
/// get the same response for as long as the closed upload is kept.
pub(crate) async fn complete_multipart_upload(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let mut upload = named(call)?;
    let wanted = ExpectedObject::of(&call.request)?;
    // Check the upload first, so that the body of a request for a missing upload is never parsed.
    let mut row = upload.row(cx, &call.view).await?;
    if row == (UploadRow::Closed { etag: None }) {
        return Err(no_such_upload());
    }
    call.open(cx)?;
    let mut listed = listed(cx, call).await?;
    let condition = Condition::of(call);
    for _ in 0..ROUNDS {
        let (headers, marks, kind, sse) = match row {
            UploadRow::Open(UploadOptions { headers, tags, acl, checksum, lock, sse, .. }) => {
                upload.target = lock::locked(cx, call, upload.target, lock).await?;
                (headers, MarkValues { tags, acl }, checksum, sse)
            }
            UploadRow::Closed { etag } => return again(cx, call, &upload, etag, &listed).await,
        };
        let opener = sse::find_sent_key(call, sse.as_ref())?;
        let stored = all_parts(cx, call, &upload).await?;
        let is_encrypted = |(part, _): &(PartRow, _)| {
            part.checksum.as_ref().is_some_and(|checksum| checksum.is_encrypted)
        };
        let lacks_key = opener.is_none() && stored.values().any(is_encrypted);
        if lacks_key {
            // The entity tags identify the parts, whose checksums were verified with their upload.
            listed.iter_mut().for_each(|part| part.checksum = None);
        }
        let opened = open_checksums(opener.as_ref(), &stored);
        let chosen =
            parts::chosen(&listed, call.view.config.part_min, |number| opened.get(&number));
        let chosen = match chosen {
            Ok(chosen) => chosen,
            Err(error) => {
                // A completion or an abort since the upload was read has removed its parts.
                row = upload.row(cx, &call.view).await?;
                if row.is_open() {
                    return Err(error);
                }
                continue;
            }
        };
        let mut meta = Meta {
            size: parts::len(&chosen),
            etag: parts::etag(listed.iter().map(|part| &part.etag[..])).ok_or_else(no_md5)?,
            headers,
            checksum: if lacks_key {
                wanted.check_without_key(&chosen)?
            } else {
                wanted.check(&chosen, kind)?
            },
            sse,
        };
        // The bytes of its parts are counted already.
        quota::check(cx, call, &upload.target, 0).await?;
        let response = Response::xml(200, document(call, &meta, chosen.len())?);
        let response = expiration::tell(response, call, meta.size, &marks.tags, cx.now().wall);
        let seal = opener.zip(sse).map(|(opener, sse)| opener.to_seal(sse));
        meta.checksum = sse::seal_checksum(&call.view, seal.as_ref(), &meta.etag, meta.checksum);
        let write = batch(call, &upload, (meta, marks), chosen, &stored);
        let written = match &condition {
            Some(condition) => {
                let write = conditional::write(cx, call, &upload.target, condition, write);
                Box::pin(write).await.result
            }
            None => Box::pin(row::write(cx, &call.view, &upload.target, write, None)).await,
        };
        match written? {
            Written::Done(version, _) => {
                let response = version::tell(response, &upload.target, version);
                return Ok(sse::tell(response, call, sse.as_ref()));
            }
            Written::Refused(BUCKET) => {
                return Err(access::no_such_bucket(&call.bucket().name));
            }
            // Closed, or a part was replaced, or the object changed: the next round finds out which.
            Written::Refused(_) => row = upload.row(cx, &call.view).await?,
        }
    }
    Err(S3Error::new(
        Code::ConditionalRequestConflict,
        "Parts of this upload are being replaced during its completion. Wait until all parts are uploaded, then try again.",
    ))
}

async fn listed(cx: Cx, call: &Call) -> Result<Vec<Listed>, S3Error> {
    let document = cx.collect(call.request.op.document_max()).await?;
    let mut list = List::default();
    xml::each(cx, &document, parts::ROOT, |element| list.take(element)).await?;
    list.finish()
}

const BUCKET: usize = 0;

fn batch(
    call: &Call,
    upload: &Upload,
    (meta, marks): (Meta, MarkValues),
    mut chosen: Vec<ManifestPart>,
    stored: &StoredParts,
) -> Write {
    for part in &mut chosen {
        // The manifest keeps the stored checksum, which may be encrypted.
        part.part.checksum.clone_from(&stored[&part.number].0.checksum);
    }
    let (view, position) = (&call.view, upload.target.position);
    let sole = quorum::is_sole(view, position);
    let mut guards = vec![call.bucket().alive(view, position), upload.alive(view)];
    if !sole {
        // Refuse the completion if a job has begun to drop the upload as aborted.
        guards.push(Guard::Wanted { position, data: upload.id });
    }
    for part in &chosen {
        guards.push(if sole {
            let RowRef { table, key } = upload.part(part.number);
            Guard::Unchanged { table, key, value: stored[&part.number].1.clone() }
        } else {
            // A replica may lack the part's row, but none may have dropped its data.
            Guard::Wanted { position, data: part.part.data }
        });
    }
    let count = u16::try_from(chosen.len()).expect("numbers ascend and end at 10,000");
    let closed = UploadRow::Closed { etag: Some(meta.etag.clone()) };
    let (manifest, pages) = parts::pages(chosen);
    let mut ops = vec![upload.merge(&closed)];
    if !sole {
        // Voids the upload's part rows, also on replicas that get this batch late.
        ops.push(intent_row(position, upload.id, IntentRow::Done));
    }
    let has_own_pages = view.check_level(Item::Field { of: "Parts", name: "k" }).is_ok();
    let parts = Parts { upload: upload.id, count, pages, completion: None, has_own_pages };
    let content = Content::Parts(meta, parts);
    Write { content, marks, inline: None, guards, ops, manifest, request: None }
}

/// Parts by number: the decoded and the encoded row.
type StoredParts = BTreeMap<u16, (PartRow, Vec<u8>)>;

fn open_checksums(opener: Option<&Opener>, stored: &StoredParts) -> BTreeMap<u16, PartRow> {
    let open = |part: &PartRow| PartRow {
        checksum: sse::open_part_checksum(opener, part),
        ..part.clone()
    };
    stored.iter().map(|(number, (part, _))| (*number, open(part))).collect()
}

async fn all_parts(cx: Cx, call: &Call, upload: &Upload) -> Result<StoredParts, S3Error> {
    let mut stored = StoredParts::new();
    let mut first = 1;
    loop {
        let page = upload.parts(cx, &call.view, first, PAGE).await?;
        let last = page.last().map(|(number, ..)| *number);
        let whole = page.len() == PAGE;
        stored.extend(page.into_iter().map(|(number, row, bytes)| (number, (row, bytes))));
        match last {
            Some(last) if whole && last < PARTS_MAX => first = last + 1,
            Some(_) | None => return Ok(stored),
        }
    }
}

/// Answers the retry of a successful completion, if it lists the same parts.
async fn again(
    cx: Cx,
    call: &Call,
    upload: &Upload,
    etag: Option<String>,
    listed: &[Listed],
) -> Result<Response, S3Error> {
    let same = parts::etag(listed.iter().map(|part| &part.etag[..]));
    let etag = etag.filter(|etag| same.as_ref() == Some(etag)).ok_or_else(no_such_upload)?;
    // The first try may have reached fewer replicas than a write quorum.
    let current = row::read_from_write_quorum(cx, &call.view, &upload.target).await?;
    let is_its = |row: &ObjectRow| matches!(&row.content, Content::Parts(_, parts) if parts.upload == upload.id);
    let Some(row) = current.map(|stored| stored.row).filter(is_its) else {
        // Overwritten since.
        let meta = Meta { etag, ..Meta::default() };
        return Ok(Response::xml(200, document(call, &meta, listed.len())?));
    };
    event::report(cx, &call.view, &upload.target, &row).await?;
    let meta = row.content.meta().expect("an object");
    let opener = sse::find_sent_key(call, meta.sse.as_ref())?;
    let meta = &Meta { checksum: sse::open_checksum(opener.as_ref(), meta), ..meta.clone() };
    let response = Response::xml(200, document(call, meta, listed.len())?);
    let response = version::tell(response, &upload.target, row.version);
    let tags = &row.marks.tags.value;
    let response = expiration::tell(response, call, meta.size, tags, row.written());
    Ok(sse::tell(response, call, meta.sse.as_ref()))
}

/// The expected size and checksum of the object, from the request's headers.
#[derive(Debug, Default, PartialEq, Eq)]
struct ExpectedObject {
    size: Option<u64>,
    checksum: Option<(Algorithm, String)>,
    scope: Option<Scope>,
}

impl ExpectedObject {
    fn of(request: &Request) -> Result<Self, S3Error> {
        let size = match request.header_text("x-amz-mp-object-size")? {
            None => None,
            Some(text) => Some(text.parse().map_err(|_| {
                let message = "The value of x-amz-mp-object-size is not a length in bytes.";
                S3Error::invalid_argument("x-amz-mp-object-size", text, message)
            })?),
        };
        let scope = match request.header_text("x-amz-checksum-type")? {
            None => None,
            Some(text) => Some(Scope::from_name(text.as_bytes()).ok_or_else(|| {
                let message = "Value for x-amz-checksum-type header is invalid.";
                S3Error::invalid_argument("x-amz-checksum-type", text, message)
            })?),
        };
        let mut checksum = None;
        for algorithm in Algorithm::ALL {
            if let Some(value) = request.header_text(algorithm.header())? {
                checksum = Some((algorithm, value.to_owned()));
            }
        }
        Ok(Self { size, checksum, scope })
    }

    /// Checks parts whose checksums cannot be decrypted. The object gets none.
    fn check_without_key(&self, parts: &[ManifestPart]) -> Result<Option<Checksum>, S3Error> {
        if self.checksum.is_some() {
            let message = "The checksums of the parts are encrypted. Send the x-amz-server-side-encryption-customer-* headers of the upload, too.";
            return Err(S3Error::new(Code::InvalidRequest, message));
        }
        Self { size: self.size, ..Self::default() }.check(parts, None)
    }

    /// Checks the parts, and returns the object's checksum.
    fn check(
        &self,
        parts: &[ManifestPart],
        kind: Option<ChecksumKind>,
    ) -> Result<Option<Checksum>, S3Error> {
        let invalid = |message: String| S3Error::new(Code::InvalidRequest, message);
        let size = parts::len(parts);
        if self.size.is_some_and(|wanted| wanted != size) {
            return Err(invalid(format!(
                "The provided 'x-amz-mp-object-size' header does not match what was computed: the parts have {size} bytes."
            )));
        }
        // An upload created without a checksum may still be verified here, if its parts have the necessary checksums.
        let kind = kind.or_else(|| {
            let (algorithm, _) = self.checksum.as_ref()?;
            let full = if algorithm.allows(Scope::FullObject) {
                Scope::FullObject
            } else {
                Scope::Composite
            };
            Some(ChecksumKind { algorithm: *algorithm, scope: self.scope.unwrap_or(full) })
        });
        let Some(kind) = kind else {
            return match self.scope {
                None => Ok(None),
                Some(_) => Err(invalid(
                    "The x-amz-checksum-type header does not fit: the upload was created without a checksum algorithm."
                        .to_owned(),
                )),
            };
        };
        if self.scope.is_some_and(|scope| scope != kind.scope) {
            return Err(S3Error::new(
                Code::BadDigest,
                format!(
                    "The upload was created with the {} checksum type, which the x-amz-checksum-type header must not contradict.",
                    kind.scope.name()
                ),
            ));
        }
        let computed = parts::checksum(parts, kind).ok_or_else(|| {
            invalid(format!(
                "The {} checksum of the object cannot be computed: not every part has one of this algorithm.",
                kind.algorithm.name()
            ))
        })?;
        match &self.checksum {
            Some((algorithm, _)) if *algorithm != kind.algorithm => Err(invalid(format!(
                "The upload was created using the {} checksum algorithm, and {} is named at its completion.",
                kind.algorithm.name(),
                algorithm.name()
            ))),
            Some((_, value)) if !says(value, &computed, parts.len()) => Err(S3Error::new(
                Code::BadDigest,
                format!(
                    "The {} you specified did not match the calculated checksum.",
                    kind.algorithm.name()
                ),
            )),
            Some(_) | None => Ok(Some(computed)),
        }
    }
}

/// Compares a header with this checksum. A composite one may end with the number of parts.
fn says(text: &str, checksum: &Checksum, parts: usize) -> bool {
    let end = format!("-{parts}");
    let value = match checksum.scope {
        Scope::Composite => text.strip_suffix(&end).unwrap_or(text),
        Scope::FullObject => text,
    };
    checksum.algorithm.decode(value.as_bytes()).is_some_and(|value| value == checksum.value)
}

fn no_md5() -> S3Error {
    S3Error::new(Code::InternalError, "A stored part has an entity tag that is no MD5.")
}

#[derive(Serialize)]
struct CompletedXml<'a> {
    #[serde(rename = "Location")]
    location: String,
    #[serde(rename = "Bucket")]
    bucket: &'a str,
    #[serde(rename = "Key")]
    key: &'a str,
    #[serde(rename = "ETag")]
    etag: String,
    #[serde(flatten)]
    checksum: ChecksumXml,
}

fn document(call: &Call, meta: &Meta, parts: usize) -> Result<Bytes, S3Error> {
    let host = call.request.header("host").map(String::from_utf8_lossy).unwrap_or_default();
    let scheme = if call.request.head.is_secure { "https" } else { "http" };
    let parts = u16::try_from(parts).ok();
    xml::to_xml(
        "CompleteMultipartUploadResult",
        &CompletedXml {
            location: format!("{scheme}://{host}{}", call.request.resource()),
            bucket: &call.bucket().name,
            key: key_text(call),
            etag: format!("\"{}\"", meta.etag),
            checksum: ChecksumXml::of_object(meta.checksum.as_ref(), parts),
        },
    )
}
