//! Copies one object from store to store. Its bytes pass through without being kept.

use std::io;

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::{
    checksum::Algorithm,
    s3::{date, digest::Hasher, object::meta::STORAGE_CLASSES},
    time::Timestamp,
};

use super::{
    listing::{BucketPair, CopyItem},
    parts::{self, PartLayout},
    progress::Progress,
};
use crate::client::{
    ATTEMPTS_MAX, HttpResponse, S3Bucket, S3Connection, S3Request, back_off, uri_encode, wall_clock,
};

/// A larger object can only be stored in parts.
const PUT_MAX: u64 = 5 << 30;

/// How often to copy an object that changes during each copy.
const SOURCE_CHANGES_MAX: u32 = 5;

/// Header fields that the copy keeps, besides user metadata.
const COPIED_HEADERS: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-website-redirect-location",
];

/// The reason for which a copy has not been made.
#[derive(Debug)]
pub enum CopyError {
    /// Another try may succeed.
    Transient(String),
    /// The source has changed during the copy.
    SourceChanged,
    Permanent(String),
}

impl From<io::Error> for CopyError {
    fn from(error: io::Error) -> Self {
        Self::Transient(error.to_string())
    }
}

impl CopyError {
    pub fn from_response(what: &str, response: &HttpResponse) -> Self {
        let reason = format!("{what}: {}", response.error_text());
        if response.is_transient() { Self::Transient(reason) } else { Self::Permanent(reason) }
    }

    pub fn etag_mismatch() -> Self {
        let reason = "its content does not match its ETag. If the ETags of this store are no MD5 sums, add --ignore-etags";
        Self::Permanent(reason.to_owned())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyOutcome {
    Copied,
    /// The source does not have the object any more.
    SourceDeleted,
    /// Somebody has written another object in the cluster since the comparison.
    TargetKept,
}

/// The version of an object that was copied, and the entity tag of the copy.
pub struct CopiedObject {
    version: (String, Option<Timestamp>),
    etag: String,
}

impl CopiedObject {
    pub fn new(source_head: &HttpResponse, etag: String) -> Self {
        Self { version: source_version(source_head), etag }
    }
}

/// The result of one try: the copy, or the reason why there is none.
pub type AttemptResult = Result<Result<CopiedObject, CopyOutcome>, CopyError>;

/// The connections that copy one object at a time.
pub struct Copier<'a> {
    pub source: S3Connection,
    /// A second connection to the source, for HEAD and tags while the first one streams the body.
    pub source_metadata: S3Connection,
    pub target: S3Connection,
    pub progress: &'a Progress,
    /// The bytes of the current object that were added to `progress`.
    pub counted_bytes: u64,
    /// Whether the source's entity tags are no MD5 sums.
    pub ignores_etags: bool,
}

/// Whether an object is encrypted such that its entity tag is no MD5.
pub fn has_opaque_etag(source_head: &HttpResponse) -> bool {
    source_head.header("x-amz-server-side-encryption").is_some_and(|it| it != "AES256")
        || source_head.header("x-amz-server-side-encryption-customer-algorithm").is_some()
}

/// The MD5 of the whole object, if its entity tag is that.
fn md5_from_etag(source_head: &HttpResponse) -> Option<Vec<u8>> {
    hex::decode(source_head.etag())
        .ok()
        .filter(|md5| md5.len() == 16 && !has_opaque_etag(source_head))
}

/// The length of the body that the source is sending.
pub fn body_len(source_head: &HttpResponse) -> Result<u64, CopyError> {
    source_head.content_length().ok_or_else(|| CopyError::Permanent("it has no length".to_owned()))
}

fn source_version(source_head: &HttpResponse) -> (String, Option<Timestamp>) {
    let modified = source_head.header("last-modified");
    (source_head.etag(), modified.and_then(|text| date::parse_http(text.as_bytes())))
}

/// The header that protects objects which somebody writes in the cluster during the import.
pub fn write_condition(replaces: Option<&str>) -> (String, String) {
    match replaces {
        None => ("if-none-match".to_owned(), "*".to_owned()),
        Some(etag) => ("if-match".to_owned(), format!("\"{etag}\"")),
    }
}

impl Copier<'_> {
    /// Copies an object. Repeats that while the source changes.
    pub async fn copy(
        &mut self,
        pair: &BucketPair,
        item: &CopyItem,
    ) -> Result<CopyOutcome, String> {
        let (mut item, mut attempts, mut changes) = (item.clone(), 0, 0);
        self.counted_bytes = 0;
        loop {
            let error = match self.try_copy(pair, &item).await {
                Ok(Err(outcome)) => return Ok(outcome),
                Ok(Ok(copy)) => {
                    if self.is_current(pair, &item.entry.key, &copy.version).await? {
                        return Ok(CopyOutcome::Copied);
                    }
                    item.replaces = Some(copy.etag);
                    CopyError::SourceChanged
                }
                Err(error) => error,
            };
            self.rewind_progress(0);
            match error {
                CopyError::Permanent(reason) => return Err(reason),
                CopyError::Transient(reason) if attempts + 1 == ATTEMPTS_MAX => return Err(reason),
                CopyError::Transient(_) => {
                    back_off(attempts).await;
                    attempts += 1;
                }
                CopyError::SourceChanged if changes == SOURCE_CHANGES_MAX => {
                    return Err("it changes during each copy".to_owned());
                }
                CopyError::SourceChanged => changes += 1,
            }
        }
    }

    /// Takes back what was counted beyond the first `kept` bytes, because it will be sent again.
    pub fn rewind_progress(&mut self, kept: u64) {
        self.progress.remove_bytes(self.counted_bytes - kept);
        self.counted_bytes = kept;
    }

    async fn try_copy(&mut self, pair: &BucketPair, item: &CopyItem) -> AttemptResult {
        let has_parts = item.entry.etag.contains('-') && item.entry.size > 0;
        if has_parts || item.entry.size > PUT_MAX {
            self.copy_multipart(pair, item).await
        } else {
            self.copy_whole(pair, item).await
        }
    }

    /// Whether the source still has the version that was copied. Otherwise, a change during the copy could look older
    /// than the copy, and would be missed by the next import.
    async fn is_current(
        &mut self,
        pair: &BucketPair,
        key: &str,
        copied: &(String, Option<Timestamp>),
    ) -> Result<bool, String> {
        let request = S3Request::object("HEAD", key);
        let response = self.source_metadata.send(&pair.source, &request).await?;
        // A deleted object has no newer version.
        Ok(!response.is_success() || source_version(&response) == *copied)
    }

    async fn copy_whole(&mut self, pair: &BucketPair, item: &CopyItem) -> AttemptResult {
        let key = &item.entry.key;
        let get = S3Request::object("GET", key);
        let get = get.header("x-amz-checksum-mode", "ENABLED");
        let source_head = self.source.open_response(&pair.source, &get).await?;
        match source_head.status {
            404 => return Ok(Err(CopyOutcome::SourceDeleted)),
            200 => {}
            _ => return Err(CopyError::from_response("cannot read it", &source_head)),
        }
        let len = body_len(&source_head)?;
        let mut headers = self.build_headers(pair, &item.entry.key, &source_head).await?;
        headers.extend(checksum_headers(&source_head));
        let sum = md5_from_etag(&source_head).filter(|_| !self.ignores_etags);
        // The cluster verifies the content before it stores it.
        headers.extend(sum.as_ref().map(|sum| ("content-md5".to_owned(), STANDARD.encode(sum))));
        headers.push(write_condition(item.replaces.as_deref()));
        let put = S3Request::object("PUT", key).headers(headers);
        let (response, sent) = self.stream_body(&pair.target, put, len, sum.is_none()).await?;
        match (response.status, response.code().as_str()) {
            (200, _) => {}
            (412 | 409, _) => return self.resolve_conflict(pair, item, &source_head).await,
            (400, "BadDigest" | "InvalidDigest") => return Err(CopyError::etag_mismatch()),
            _ => return Err(CopyError::from_response("cannot store it", &response)),
        }
        let etag = response.etag();
        if sent.is_some_and(|sent| sent != etag) {
            return Err(CopyError::Permanent(
                "it was damaged on its way. Repeat the command with --overwrite".to_owned(),
            ));
        }
        Ok(Ok(CopiedObject::new(&source_head, etag)))
    }

    /// Decides about an object that the cluster did not have at the comparison. It may be our own copy, whose
    /// acknowledgement was lost.
    pub async fn resolve_conflict(
        &mut self,
        pair: &BucketPair,
        item: &CopyItem,
        source_head: &HttpResponse,
    ) -> AttemptResult {
        let request = S3Request::object("HEAD", &item.entry.key);
        let existing = self.target.send(&pair.target, &request).await;
        let existing = existing.map_err(CopyError::Transient)?;
        let is_copy = existing.is_success() && existing.etag() == source_head.etag();
        let copy = is_copy.then(|| CopiedObject::new(source_head, existing.etag()));
        Ok(copy.ok_or(CopyOutcome::TargetKept))
    }

    /// Sends the body that the source is sending. Returns the answer, and the MD5 of the body if it is wanted.
    pub async fn stream_body(
        &mut self,
        to: &S3Bucket,
        request: S3Request<'_>,
        len: u64,
        hashes: bool,
    ) -> Result<(HttpResponse, Option<String>), CopyError> {
        let mut hasher = hashes.then(|| Hasher::new(Algorithm::Md5));
        self.target.begin_request(to, &request.streamed_body(len)).await?;
        let mut sent = Ok(());
        while let Some(piece) = self.source.read_chunk().await? {
            sent = self.target.write_body(piece).await;
            if sent.is_err() {
                // The answer tells why.
                break;
            }
            hasher.iter_mut().for_each(|hasher| hasher.update(piece));
            self.counted_bytes += piece.len() as u64;
            self.progress.add_bytes(piece.len() as u64);
        }
        let response = self.target.finish_request(sent).await?;
        Ok((response, hasher.map(|hasher| hex::encode(hasher.finish().value))))
    }

    /// The header fields of the copy.
    pub async fn build_headers(
        &mut self,
        pair: &BucketPair,
        key: &str,
        source_head: &HttpResponse,
    ) -> Result<Vec<(String, String)>, CopyError> {
        let mut headers = select_headers(source_head, pair.has_object_lock, wall_clock())
            .map_err(CopyError::Permanent)?;
        if source_head.header("x-amz-tagging-count").is_some_and(|count| count != "0") {
            let request = S3Request::object("GET", key).query("tagging=");
            let response = self.source_metadata.send(&pair.source, &request).await;
            let response = response.map_err(CopyError::Transient)?;
            if !response.is_success() {
                return Err(CopyError::from_response("cannot read its tags", &response));
            }
            headers.push(("x-amz-tagging".to_owned(), tags_to_header(&response.text())?));
        }
        Ok(headers)
    }

    async fn copy_multipart(&mut self, pair: &BucketPair, item: &CopyItem) -> AttemptResult {
        let key = &item.entry.key;
        let head = S3Request::object("HEAD", key);
        let ask = self.source_metadata.send(&pair.source, &head).await;
        let source_head = ask.map_err(CopyError::Transient)?;
        if source_head.status == 404 {
            return Ok(Err(CopyOutcome::SourceDeleted));
        }
        let total = source_head.content_length().filter(|_| source_head.is_success());
        let total =
            total.ok_or_else(|| CopyError::from_response("cannot read it", &source_head))?;
        let first = self.source_metadata.send(&pair.source, &head.query("partNumber=1")).await;
        let first = first.map_err(CopyError::Transient)?;
        let first_len = first.content_length().filter(|_| first.is_success());
        let layout = PartLayout::new(total, &source_head.etag(), first_len);
        parts::copy_in_parts(self, pair, item, &source_head, layout).await
    }
}

/// The tags in a document, as a header field.
fn tags_to_header(document: &str) -> Result<String, CopyError> {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Tagging {
        tag_set: TagSet,
    }
    #[derive(serde::Deserialize)]
    struct TagSet {
        #[serde(rename = "Tag", default)]
        tags: Vec<Tag>,
    }
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Tag {
        key: String,
        #[serde(default)]
        value: String,
    }
    let tagging: Tagging = quick_xml::de::from_str(document)
        .map_err(|error| CopyError::Permanent(format!("cannot read its tags: {error}")))?;
    let pair =
        |tag: &Tag| format!("{}={}", uri_encode(&tag.key, false), uri_encode(&tag.value, false));
    Ok(tagging.tag_set.tags.iter().map(pair).collect::<Vec<_>>().join("&"))
}

/// The fields of the source's answer that the copy gets. `locks` tells whether it can have a retention.
fn select_headers(
    source_head: &HttpResponse,
    locks: bool,
    now: Timestamp,
) -> Result<Vec<(String, String)>, String> {
    let until = source_head.header("x-amz-object-lock-retain-until-date");
    let until = until.and_then(|until| date::parse_iso8601(until.as_bytes()));
    let is_retained = locks && until.is_some_and(|until| until > now);
    let mut headers = Vec::new();
    for (name, value) in &source_head.headers {
        let is_copied = match name.as_str() {
            "x-amz-storage-class" => STORAGE_CLASSES.contains(&value.as_str()),
            "x-amz-object-lock-mode" | "x-amz-object-lock-retain-until-date" => is_retained,
            "x-amz-object-lock-legal-hold" => locks && value == "ON",
            name => COPIED_HEADERS.contains(&name) || name.starts_with("x-amz-meta-"),
        };
        if !is_copied {
            continue;
        }
        let mut value = value.clone();
        if name == "content-encoding" {
            // `aws-chunked` describes the upload, not the object.
            let codings = value.split(',').map(str::trim).filter(|it| *it != "aws-chunked");
            value = codings.collect::<Vec<_>>().join(",");
        }
        if value.contains('\u{fffd}') {
            return Err(format!("its header {name} is not UTF-8"));
        }
        if !value.is_empty() {
            headers.push((name.clone(), value));
        }
    }
    Ok(headers)
}

/// The checksum of the whole object. The cluster verifies and keeps it.
fn checksum_headers(source_head: &HttpResponse) -> impl Iterator<Item = (String, String)> {
    let is_sum = |name: &str| {
        name.strip_prefix("x-amz-checksum-").is_some_and(|kind| kind != "type" && kind != "mode")
    };
    let is_whole =
        source_head.header("x-amz-checksum-type").is_none_or(|kind| kind == "FULL_OBJECT");
    let fields = source_head.headers.iter().filter(move |(name, _)| is_whole && is_sum(name));
    // The checksum of parts ends with their number.
    fields.filter(|(_, value)| !value.contains('-')).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response_with(headers: &[(&str, &str)]) -> HttpResponse {
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        HttpResponse { headers: headers.iter().map(pair).collect(), ..HttpResponse::default() }
    }

    #[test]
    fn a_copy_keeps_the_metadata() {
        let source_head = response_with(&[
            ("content-type", "text/plain"),
            ("content-encoding", "aws-chunked, gzip"),
            ("content-length", "5"),
            ("server", "MinIO"),
            ("x-amz-meta-a", "b"),
            ("x-amz-storage-class", "DEEP_ARCHIVE"),
            ("x-amz-object-lock-mode", "GOVERNANCE"),
            ("x-amz-object-lock-retain-until-date", "2026-12-24T00:00:00Z"),
            ("x-amz-object-lock-legal-hold", "OFF"),
        ]);
        let at = |text: &str| date::parse_iso8601(text.as_bytes()).expect("a time");
        let names = |locks, now| -> Vec<String> {
            let kept = select_headers(&source_head, locks, at(now)).expect("text");
            kept.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
        };
        let plain = ["content-type=text/plain", "content-encoding=gzip", "x-amz-meta-a=b"];
        assert_eq!(names(false, "2026-01-01T00:00:00Z"), plain);
        assert_eq!(names(true, "2027-01-01T00:00:00Z"), plain);
        assert_eq!(names(true, "2026-01-01T00:00:00Z").len(), 5);
        assert!(
            select_headers(&response_with(&[("x-amz-meta-a", "\u{fffd}")]), false, Timestamp(0))
                .is_err()
        );
    }

    #[test]
    fn tags_become_a_header() {
        let document = "<Tagging><TagSet><Tag><Key>a b</Key><Value>1&amp;2</Value></Tag><Tag><Key>c</Key><Value></Value></Tag></TagSet></Tagging>";
        assert!(matches!(tags_to_header(document), Ok(tags) if tags == "a%20b=1%262&c="));
    }

    #[test]
    fn only_checksums_of_the_whole_object_are_kept() {
        let count = |headers: &[(&str, &str)]| checksum_headers(&response_with(headers)).count();
        assert_eq!(count(&[("x-amz-checksum-crc32", "AAAAAA==")]), 1);
        assert_eq!(count(&[("x-amz-checksum-crc32", "AAAAAA==-2")]), 0);
        let composite = ("x-amz-checksum-type", "COMPOSITE");
        assert_eq!(count(&[("x-amz-checksum-crc32", "AAAAAA=="), composite]), 0);
    }
}
