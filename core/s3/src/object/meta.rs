//! Object metadata: what is stored, and the response headers made from it.

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_base::{checksum::Checksum, date, time::Timestamp};
use mews_domain::limits::STORAGE_CLASSES;
use mews_http::{ResponseHead, is_token_byte};
use mews_store::table::object::{AttrValues, Meta};
use serde_bytes::ByteBuf;

use crate::{
    call::S3Call,
    error::{Code, S3Error},
    request::{Request, acl::parse_new_acl, tagging},
};

/// The maximum size of user metadata: names without their prefix, and values.
/// <https://docs.aws.amazon.com/AmazonS3/latest/userguide/UsingMetadata.html>
pub const USER_METADATA_MAX: usize = 2048;

/// The maximum size of all stored fields, names and values. AWS accepts request headers of this
/// size, and larger response headers would break clients and proxies.
pub const STORED_HEADERS_MAX: usize = 8192;

/// The prefix of user metadata fields.
pub(crate) const USER_META_PREFIX: &str = "x-amz-meta-";

/// Header fields that are stored and returned with the object, besides user metadata. `mews import`
/// copies these.
pub const STORED_HEADERS: &[&str] = &[
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    CLASS_HEADER,
    REDIRECT_HEADER,
    IMPORT_HEADER,
];

/// Marks a copy by `mews import`, so that the next import can tell it from a write of a client. If
/// an owner of the bucket makes such a copy, it keeps the parts of its source, however small they
/// are, and so its entity tag.
pub const IMPORT_HEADER: &str = "x-mews-import";

/// The entity tag for a PUT of `mews restore`. A copy of a multipart object has that of its source,
/// but no parts to upload.
pub const RESTORED_ETAG_HEADER: &str = "x-mews-etag";

/// The storage class of an object, unless it is the first of [`STORAGE_CLASSES`].
pub const CLASS_HEADER: &str = "x-amz-storage-class";

/// The storage class of an object with these stored fields.
pub fn storage_class_of(headers: &[(String, ByteBuf)]) -> &'static str {
    parse_storage_class(
        headers.iter().find(|(name, _)| name == CLASS_HEADER).map(|(_, class)| &class[..]),
    )
}

/// The storage class of an object with this stored value of [`CLASS_HEADER`].
pub fn parse_storage_class(stored: Option<&[u8]>) -> &'static str {
    let known = STORAGE_CLASSES.iter().find(|class| Some(class.as_bytes()) == stored);
    known.copied().unwrap_or(STORAGE_CLASSES[0])
}

/// The website redirect of an object.
pub const REDIRECT_HEADER: &str = "x-amz-website-redirect-location";

const REDIRECT_MAX: usize = 2048;

/// List-valued header fields: several lines are one list (RFC 9110, 5.3).
const LIST_HEADERS: &[&str] = &["cache-control", "content-language"];

/// Header fields that a `response-*` parameter of a GET or HEAD overrides.
const OVERRIDABLE_HEADERS: &[&str] = &[
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

/// Like AWS, the media type of objects stored without one.
const DEFAULT_CONTENT_TYPE: &str = "binary/octet-stream";

/// The website redirect that the request sets for its object.
pub fn parse_redirect(request: &Request) -> Result<Option<&[u8]>, S3Error> {
    let Some(location) = request.header(REDIRECT_HEADER).filter(|location| !location.is_empty())
    else {
        return Ok(None);
    };
    let refused = |message| Err(S3Error::new(Code::InvalidRedirectLocation, message));
    let begins = |with: &&[u8]| location.starts_with(with);
    if ![&b"/"[..], b"http://", b"https://"].iter().any(begins) {
        return refused(
            "The website redirect location must have a prefix of 'http://' or 'https://' or '/'.",
        );
    }
    if location.len() > REDIRECT_MAX {
        return refused("The length of website redirect location cannot exceed 2,048 characters.");
    }
    Ok(Some(location))
}

/// Metadata that a request sets for its new object.
#[derive(Clone, Debug, Default)]
pub struct ObjectOptions {
    /// Header fields to store.
    pub headers: Vec<(String, ByteBuf)>,
    pub attrs: AttrValues,
}

impl ObjectOptions {
    pub fn from_request(call: &S3Call) -> Result<Self, S3Error> {
        let headers = stored_headers(&call.request)?;
        let tags = tagging::parse_header(&call.request)?;
        let acl = parse_new_acl(&call.request, &call.bucket().row)?;
        Ok(Self { headers, attrs: AttrValues { tags, acl } })
    }
}

/// The fields of a request that are stored with the object: names in lower case, unique and sorted.
pub fn stored_headers(request: &Request) -> Result<Vec<(String, ByteBuf)>, S3Error> {
    parse_redirect(request)?;
    let head = &request.head;
    let mut stored: Vec<(String, ByteBuf)> = Vec::new();
    for (name, value) in &head.headers {
        let user = name.starts_with(USER_META_PREFIX);
        if (value.is_empty() && !user)
            || (name == CLASS_HEADER && value == STORAGE_CLASSES[0].as_bytes())
        {
            continue;
        }
        // `content-encoding` is added below, without the coding `aws-chunked`.
        if !user && (!STORED_HEADERS.contains(&name.as_str()) || name == "content-encoding") {
            continue;
        }
        // Fields of forms and parameters of URLs may have any name, but the object is returned with
        // it.
        if !name.bytes().all(is_token_byte) {
            let message = "The name of a metadata field may only have characters that HTTP allows.";
            return Err(S3Error::invalid_argument("x-amz-meta-*", name, message));
        }
        match stored.iter_mut().find(|(each, _)| each == name) {
            Some((_, before)) if user || LIST_HEADERS.contains(&name.as_str()) => {
                before.push(b',');
                before.extend_from_slice(value);
            }
            Some(_) => {}
            None => stored.push((name.clone(), ByteBuf::from(value.to_vec()))),
        }
    }
    if let Some(encoding) = request.content_encoding() {
        stored.push(("content-encoding".to_owned(), ByteBuf::from(encoding)));
    }
    let user = stored.iter().filter(|(name, _)| name.starts_with(USER_META_PREFIX));
    let size: usize =
        user.map(|(name, value)| name.len() - USER_META_PREFIX.len() + value.len()).sum();
    if size > USER_METADATA_MAX {
        let message = "Your metadata headers exceed the maximum allowed metadata size";
        return Err(S3Error::new(Code::MetadataTooLarge, message)
            .detail("Size", size.to_string())
            .detail("MaxSizeAllowed", USER_METADATA_MAX.to_string()));
    }
    let size: usize = stored.iter().map(|(name, value)| name.len() + value.len()).sum();
    if size > STORED_HEADERS_MAX {
        let message = "The headers to be stored with the object exceed the maximum allowed size";
        return Err(S3Error::new(Code::MetadataTooLarge, message)
            .detail("Size", size.to_string())
            .detail("MaxSizeAllowed", STORED_HEADERS_MAX.to_string()));
    }
    stored.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(stored)
}

/// Adds the entity tag, in quotes.
pub fn add_etag(head: ResponseHead, etag: &str) -> ResponseHead {
    head.header("etag", ["\"", etag, "\""].concat())
}

/// Adds the fields that identify the version and control caching. A 304 has them, too.
pub fn add_cache_headers(head: ResponseHead, meta: &Meta, modified: Timestamp) -> ResponseHead {
    let mut head = add_etag(head, &meta.etag).header("last-modified", date::to_http(modified));
    for (name, value) in &meta.headers {
        if name == "cache-control" || name == "expires" {
            head = head.header(name.clone(), value);
        }
    }
    head
}

/// Adds the object's headers for GET and HEAD. Parameters of the request may override some.
pub fn add_object_headers(
    head: ResponseHead,
    meta: &Meta,
    modified: Timestamp,
    request: &Request,
) -> ResponseHead {
    let mut head = add_etag(head, &meta.etag)
        .header("last-modified", date::to_http(modified))
        .header("accept-ranges", "bytes");
    let overridden = |name: &str| {
        let mut asked = request.query.iter().filter(|(_, _)| OVERRIDABLE_HEADERS.contains(&name));
        asked.find(|(each, _)| each.strip_prefix("response-") == Some(name)).map(|(_, value)| value)
    };
    let mut named: Vec<&str> = Vec::with_capacity(meta.headers.len());
    for (name, value) in &meta.headers {
        named.push(name);
        head = match overridden(name) {
            Some(instead) => head.header(name.clone(), instead),
            None if name.starts_with(USER_META_PREFIX) => {
                head.header(name.clone(), encode_rfc2047(value))
            }
            None => head.header(name.clone(), value),
        };
    }
    for name in OVERRIDABLE_HEADERS {
        if named.contains(name) {
            continue;
        }
        if let Some(value) = overridden(name) {
            head = head.header(*name, value);
        } else if *name == "content-type" {
            head = head.header(*name, DEFAULT_CONTENT_TYPE);
        }
    }
    head
}

/// Adds an additional checksum and its type. `parts` is the number of parts of a multipart object.
pub fn add_checksum(head: ResponseHead, checksum: &Checksum, parts: Option<u16>) -> ResponseHead {
    head.header(checksum.algorithm.header_name(), checksum.to_base64(parts))
        .header("x-amz-checksum-type", checksum.scope.name())
}

/// Encodes metadata for a header like AWS: ASCII unchanged, other text as encoded words (RFC 2047).
/// Bytes that are not UTF-8 are read as Latin-1, as HTTP formerly did.
pub fn encode_rfc2047(value: &[u8]) -> Vec<u8> {
    if value.iter().all(|byte| (b' '..=b'~').contains(byte) || *byte == b'\t') {
        return value.to_vec();
    }
    let text = match std::str::from_utf8(value) {
        Ok(text) => text.to_owned(),
        Err(_) => value.iter().map(|byte| char::from(*byte)).collect(),
    };
    // An encoded word has at most 75 characters: 12 for its frame and 60 of Base64, which hold 45
    // bytes.
    let mut words: Vec<String> = vec![String::new()];
    for c in text.chars() {
        let word = words.last_mut().expect("there is always a word");
        if word.len() + c.len_utf8() > 45 {
            words.push(c.to_string());
        } else {
            word.push(c);
        }
    }
    let words: Vec<_> =
        words.iter().map(|word| format!("=?UTF-8?B?{}?=", STANDARD.encode(word))).collect();
    words.join(" ").into_bytes()
}

#[cfg(test)]
mod tests {
    use mews_cluster::view::Config;

    use super::*;
    use crate::{request, tests::build_head};

    fn put_request(target: &str, headers: &[(&str, &str)]) -> Request {
        let head = build_head("PUT", target.as_bytes(), headers);
        request::parse(head, &Config::default()).expect("a request")
    }

    fn format_headers(headers: &[(impl std::fmt::Display, Vec<u8>)]) -> String {
        let lines = headers.iter();
        let lines =
            lines.map(|(name, value)| format!("{name}: {}\n", String::from_utf8_lossy(value)));
        lines.collect()
    }

    #[test]
    fn only_object_headers_are_stored_merged_and_sorted() {
        let request = put_request(
            "/b/k",
            &[
                ("x-amz-meta-b", "1"),
                ("content-encoding", "aws-chunked, gzip"),
                ("content-type", "text/plain"),
                ("x-amz-date", "20260101T000000Z"),
                ("x-amz-storage-class", "STANDARD"),
                ("x-amz-meta-a", "x"),
                ("x-amz-meta-a", "y"),
                ("cache-control", ""),
            ],
        );
        let stored = stored_headers(&request).expect("small").into_iter();
        let stored: Vec<_> = stored.map(|(name, value)| (name, value.into_vec())).collect();
        let expected = "content-encoding: gzip\ncontent-type: text/plain\n\
             x-amz-meta-a: x,y\nx-amz-meta-b: 1\n";
        assert_eq!(format_headers(&stored), expected);
    }

    #[test]
    fn user_metadata_is_limited_to_2_kib() {
        let fits = "v".repeat(USER_METADATA_MAX - 1);
        assert!(stored_headers(&put_request("/b/k", &[("x-amz-meta-k", &fits)])).is_ok());
        let over = "v".repeat(USER_METADATA_MAX);
        let error = stored_headers(&put_request("/b/k", &[("x-amz-meta-k", &over)]));
        assert_eq!(error.map_err(|error| error.code), Err(Code::MetadataTooLarge));
    }

    #[test]
    fn non_ascii_metadata_is_sent_as_rfc2047_words() {
        assert_eq!(encode_rfc2047(b"plain text"), b"plain text");
        assert_eq!(encode_rfc2047("café".as_bytes()), b"=?UTF-8?B?Y2Fmw6k=?=");
        assert_eq!(encode_rfc2047(b"caf\xe9"), b"=?UTF-8?B?Y2Fmw6k=?=");
        let long = encode_rfc2047("é".repeat(30).as_bytes());
        let long = String::from_utf8(long).expect("ascii");
        assert_eq!(long.split(' ').count(), 2);
        assert!(long.split(' ').all(|word| word.len() <= 75));
    }

    #[test]
    fn response_parameters_override_stored_headers() {
        let meta = Meta {
            etag: "e".to_owned(),
            headers: vec![
                ("content-disposition".to_owned(), ByteBuf::from("inline")),
                ("x-amz-meta-k".to_owned(), ByteBuf::from("v")),
            ],
            ..Meta::default()
        };
        let target = "/b/k?response-content-disposition=attachment%0d%0ax-evil:1&\
             response-expires=never&response-etag=x";
        let head = add_object_headers(
            ResponseHead::new(200, 0),
            &meta,
            Timestamp(0),
            &put_request(target, &[]),
        );
        let expected = "etag: \"e\"\nlast-modified: Thu, 01 Jan 1970 00:00:00 GMT\n\
             accept-ranges: bytes\ncontent-disposition: attachment  x-evil:1\n\
             x-amz-meta-k: v\ncontent-type: binary/octet-stream\n\
             expires: never\n";
        assert_eq!(format_headers(&head.headers), expected);
    }
}
