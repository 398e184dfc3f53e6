//! Reads everything about a version in a store, except for its content: metadata, tags, lock and
//! ACL.
//!
//! One HEAD request tells most of these properties. Further requests are sent only for the things
//! that this store may leave out of its answer, because extra requests would multiply the time of
//! an import. The head of a GET, or a listing of MinIO, can take the place of that HEAD.

use std::collections::BTreeMap;

use mews_base::{date, time::Timestamp};
use mews_domain::{digest, limits::STORAGE_CLASSES};
use mews_s3::object::meta::{CLASS_HEADER, IMPORT_HEADER, STORED_HEADERS};

use crate::{
    client::{HttpResponse, S3Bucket, S3Connection, S3Request, uri_encode, wall_clock},
    transfer::model::{
        attributes::{Retention, parse_acl, parse_tags},
        version::{ENCRYPTION_HEADER, ListedVersion, ObjectFeatures, USER_PREFIX, VersionInfo},
        xml::Element,
    },
};

/// The value of [`IMPORT_HEADER`], which marks an object as the copy of the original with this
/// ETag. The value has a hash of the key, because a client's `CopyObject` to another key keeps the
/// field, and that new object must not pass for the work of an import.
pub fn format_origin(key: &str, etag: &str) -> String {
    format!("{}:{etag}", hex::encode(&digest::md5(key.as_bytes())[..8]))
}

/// Appends `versionId=ID` to the `parameters` of a query, if there is an ID.
pub fn select_version(parameters: &str, id: Option<&str>) -> String {
    let Some(id) = id else { return parameters.to_owned() };
    let separator = if parameters.is_empty() { "" } else { "&" };
    format!("{parameters}{separator}versionId={}", uri_encode(id, false))
}

/// Mews must not leave the type out as well, because browsers would then run any uploaded HTML.
const UNTYPED: &str = "without a Content-Type, which browsers guess at the old website; here, they \
                       download the object. Upload it again with a type";

/// The result of reading a version.
#[derive(Debug)]
pub enum Inspection {
    Found(Box<VersionInfo>),
    /// The version was deleted after the listing.
    Missing,
    /// The version exists, but cannot be copied, for this reason.
    Unreadable(String),
}

/// Reads the versions of one key in one bucket.
pub struct Inspector<'a> {
    pub connection: &'a mut S3Connection,
    pub bucket: &'a S3Bucket,
    pub features: ObjectFeatures,
    pub key: &'a str,
}

/// Whether an archived object can be read again. `header` is the value of `x-amz-restore`, such as
/// `ongoing-request="false", expiry-date="..."`.
fn is_restore_finished(header: &str) -> bool {
    header.contains("\"false\"")
}

impl Inspector<'_> {
    /// Reads one listed version. Fails only if the store does not answer.
    pub async fn inspect_version(&mut self, listed: &ListedVersion) -> Result<Inspection, String> {
        let info = VersionInfo { listed: listed.clone(), ..VersionInfo::default() };
        if listed.is_marker {
            return Ok(Inspection::Found(info.into()));
        }
        let head = self.send_request("HEAD", "", &info).await?;
        self.inspect_head(listed, &head, None).await
    }

    /// Reads a version whose `head` is known already. `listed_tags` are its tags, if a listing has
    /// shown them.
    pub async fn inspect_head(
        &mut self,
        listed: &ListedVersion,
        head: &HttpResponse,
        listed_tags: Option<&BTreeMap<String, String>>,
    ) -> Result<Inspection, String> {
        let mut info = VersionInfo { listed: listed.clone(), ..VersionInfo::default() };
        let is_archived = matches!(head.header(CLASS_HEADER), Some("GLACIER" | "DEEP_ARCHIVE"))
            || head.header("x-amz-archive-status").is_some();
        let is_restored = head.header("x-amz-restore").is_some_and(is_restore_finished);
        let reason = match (head.status, head.content_length()) {
            (404, _) => return Ok(Inspection::Missing),
            (200, _) if is_archived && !is_restored => "archived; restore it first".to_owned(),
            (200, Some(size)) => {
                info.listed.size = size;
                parse_head(&mut info, head, self.key);
                if self.features.serves_untyped && size > 0 && head.header("content-type").is_none()
                {
                    info.losses.push(UNTYPED.to_owned());
                }
                info.attributes.tags = self.read_tags(&mut info, head, listed_tags).await?;
                self.read_protection(&mut info, head).await?;
                return Ok(Inspection::Found(info.into()));
            }
            (200, None) => "no length".to_owned(),
            (400, _) => "unreadable (400), probably without the key of SSE-C".to_owned(),
            (status, _) => format!("unreadable ({status})"),
        };
        Ok(Inspection::Unreadable(reason))
    }

    /// Sends a request about this version. A temporary error of the store, such as 503, is a
    /// failure.
    async fn send_request(
        &mut self,
        method: &'static str,
        parameters: &str,
        info: &VersionInfo,
    ) -> Result<HttpResponse, String> {
        let query = select_version(parameters, info.listed.id.as_deref());
        let request = S3Request::object(method, self.key).query(query);
        let response = self.connection.send(self.bucket, &request).await?;
        if response.is_transient() { Err(response.error_text()) } else { Ok(response) }
    }

    /// Fetches and parses the document of one attribute, such as the tags. `name` is for messages,
    /// and `parameter` for the query. Returns `None` if the version has no such document. If the
    /// store refuses to send it, this also returns `None`, and notes the loss in `info`.
    async fn read_document<T>(
        &mut self,
        info: &mut VersionInfo,
        (name, parameter): (&str, &str),
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let response = self.send_request("GET", &format!("{parameter}="), info).await?;
        if matches!(response.status, 400 | 404) || response.is_unsupported() {
            return Ok(None);
        }
        let parsed =
            if response.is_success() { parse(&response.text()) } else { Err(response.summary()) };
        if let Err(reason) = &parsed {
            info.lacks_attributes = true;
            info.losses.push(format!("cannot read the {name} ({reason})"));
        }
        Ok(parsed.ok())
    }

    /// The tags of a version. Those of a listing are used only if `head` confirms their number.
    async fn read_tags(
        &mut self,
        info: &mut VersionInfo,
        head: &HttpResponse,
        listed_tags: Option<&BTreeMap<String, String>>,
    ) -> Result<BTreeMap<String, String>, String> {
        match (head.header("x-amz-tagging-count"), listed_tags) {
            (Some("0"), _) => Ok(BTreeMap::new()),
            (None, _) if !self.features.hides_tags => Ok(BTreeMap::new()),
            (Some(count), Some(tags)) if count.parse() == Ok(tags.len()) => Ok(tags.clone()),
            (Some(_) | None, _) => {
                let tags = self.read_document(info, ("tags", "tagging"), parse_tags).await?;
                Ok(tags.unwrap_or_default())
            }
        }
    }

    /// Fills in the lock and the ACL of a version. `head` is the answer to its HEAD request.
    async fn read_protection(
        &mut self,
        info: &mut VersionInfo,
        head: &HttpResponse,
    ) -> Result<(), String> {
        let (retention, has_event_hold) = self.read_retention(info, head).await?;
        info.attributes.retention = retention;
        info.attributes.has_legal_hold = match head.header("x-amz-object-lock-legal-hold") {
            None if self.features.hides_locks => {
                let is_on =
                    |text: &str| Ok(Element::parse_any(text)?.find_text("Status") == Some("ON"));
                self.read_document(info, ("legal hold", "legal-hold"), is_on).await? == Some(true)
            }
            status => status == Some("ON"),
        };
        // An event hold protects a version until somebody releases it, whatever its retention says.
        if has_event_hold {
            info.attributes.has_legal_hold = true;
            info.losses.push("with a legal hold in place of its event hold".to_owned());
        }
        if self.features.has_acls
            && let Some((canned, is_exact)) =
                self.read_document(info, ("ACL", "acl"), parse_acl).await?
        {
            info.attributes.acl = canned;
            if !is_exact {
                info.losses.push("without grants beyond a canned ACL".to_owned());
            }
        }
        Ok(())
    }

    /// The retention of a version, and whether it has an event hold of AWS. Both come from `head`,
    /// the answer to a HEAD request, if possible, and otherwise from a request of their own.
    async fn read_retention(
        &mut self,
        info: &mut VersionInfo,
        head: &HttpResponse,
    ) -> Result<(Option<Retention>, bool), String> {
        let now = wall_clock();
        let has_event_hold = head.header("x-amz-object-lock-event-hold") == Some("ON");
        let until = head.header("x-amz-object-lock-retain-until-date");
        let stated = head.header("x-amz-object-lock-mode").zip(until);
        match stated.map(|(mode, until)| Retention::parse(mode, until, now)) {
            Some(Ok(retention)) => return Ok((retention, has_event_hold)),
            None if !self.features.hides_locks => return Ok((None, has_event_hold)),
            Some(Err(_)) | None => {}
        }
        let parse = |document: &str| {
            let root = Element::parse_any(document)?;
            let retention = match (root.find_text("Mode"), root.find_text("RetainUntilDate")) {
                (Some(mode), Some(until)) => Retention::parse(mode, until, now)?,
                _ => None,
            };
            Ok((retention, root.find_text("EventHold") == Some("ON")))
        };
        let document = self.read_document(info, ("retention", "retention"), parse).await?;
        let (retention, is_held_in_document) = document.unwrap_or_default();
        Ok((retention, has_event_hold || is_held_in_document))
    }
}

/// Fills in the ETag, the time, the encryption and the metadata of a version from the answer to a
/// HEAD.
pub fn parse_head(info: &mut VersionInfo, head: &HttpResponse, key: &str) {
    let modified = head.header("last-modified").and_then(|it| date::parse_http(it.as_bytes()));
    info.listed.etag = head.etag();
    info.listed.modified = modified.unwrap_or(Timestamp(0));
    // The mark of an import counts only if it was made for this very key.
    let mark_of_key = format_origin(key, "");
    let origin = head.header(IMPORT_HEADER).and_then(|mark| mark.strip_prefix(&mark_of_key));
    info.origin = origin.map(str::to_owned);
    info.encryption = head.header(ENCRYPTION_HEADER).map(str::to_owned);
    if info.has_opaque_etag() {
        info.losses.push("encrypted with the key of the cluster instead of KMS".to_owned());
    }
    if head.header("x-amz-missing-meta").is_some_and(|count| count != "0") {
        info.losses.push("without metadata that the source cannot send".to_owned());
    }
    for (name, value) in &head.headers {
        let Some(value) = convert_header(name, value.trim()) else { continue };
        // Several fields with one name are one list.
        let joined = info.headers.get(name).map(|before| format!("{before},{value}"));
        info.headers.insert(name.clone(), joined.unwrap_or(value));
    }
}

/// The value that a copy gets for a header field of its original. `None` if Mews does not store the
/// field, or if the value is the default anyway.
fn convert_header(name: &str, value: &str) -> Option<String> {
    if name.starts_with(USER_PREFIX) {
        return Some(value.to_owned());
    }
    let value = match (name, value) {
        // `aws-chunked` describes how the object was uploaded, and is no property of its content.
        ("content-encoding", codings) => {
            let codings = codings.split(',').map(str::trim).filter(|it| *it != "aws-chunked");
            codings.collect::<Vec<_>>().join(",")
        }
        // The first class is the default. A class that Mews does not know becomes the default, too.
        (CLASS_HEADER, class) if !STORAGE_CLASSES[1..].contains(&class) => return None,
        ("content-type", "binary/octet-stream") => return None,
        // This header marks the copy that an import has written. It is not carried over, because
        // each new copy gets its own.
        (IMPORT_HEADER, _) => return None,
        (_, value) => value.to_owned(),
    };
    if STORED_HEADERS.contains(&name) && !value.is_empty() { Some(value) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_headers(key: &str, headers: &[(&str, &str)]) -> VersionInfo {
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let head =
            HttpResponse { headers: headers.iter().map(pair).collect(), ..Default::default() };
        let mut info = VersionInfo::default();
        parse_head(&mut info, &head, key);
        info
    }

    #[test]
    fn a_copy_keeps_the_metadata() {
        let headers = [
            ("content-type", "text/plain"),
            ("content-encoding", "aws-chunked, gzip"),
            ("content-length", "5"),
            ("x-amz-meta-a", "b"),
            ("x-amz-meta-a", "c"),
            ("x-amz-meta-empty", ""),
            ("x-amz-storage-class", "DEEP_ARCHIVE"),
        ];
        let kept = parse_headers("k", &headers).headers.into_iter();
        let expected = [
            "content-encoding=gzip",
            "content-type=text/plain",
            "x-amz-meta-a=b,c",
            "x-amz-meta-empty=",
        ];
        assert_eq!(
            kept.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>(),
            expected
        );
        assert!(parse_headers("k", &[("x-amz-meta-a", "\u{fffd}")]).find_obstacle().is_some());
    }

    #[test]
    fn a_copy_keeps_each_field_that_mews_stores() {
        for name in STORED_HEADERS.iter().filter(|name| **name != IMPORT_HEADER) {
            // This value is valid for the storage class, and as good as any for the other fields.
            let kept = parse_headers("k", &[(name, STORAGE_CLASSES[1])]).headers;
            assert!(kept.contains_key(*name), "{name}");
        }
    }

    #[test]
    fn copy_with_another_etag_is_known_by_its_origin_under_its_own_key() {
        let source = parse_headers("k", &[("etag", "\"e-2\"")]);
        let origin = format_origin("k", "e-2");
        let headers = [("etag", "\"other\""), (IMPORT_HEADER, origin.as_str())];
        assert!(source.is_copied_by(&parse_headers("k", &headers)));
        assert_eq!(parse_headers("renamed", &headers).origin, None);
    }

    #[test]
    fn clear_copy_of_an_encrypted_object_is_none() {
        let clear = parse_headers("k", &[("etag", "e")]);
        let encrypted = parse_headers("k", &[("etag", "e"), (ENCRYPTION_HEADER, "AES256")]);
        assert!(!encrypted.is_copied_by(&clear) && clear.is_copied_by(&encrypted));
    }
}
