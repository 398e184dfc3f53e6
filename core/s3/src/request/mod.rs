//! Parses a request into bucket, key, operation and parameters. Reads no stored data, and checks
//! nothing that depends on the client.

pub mod acl;
pub(crate) mod addressing;
pub mod copy_source;
pub(crate) mod form;
pub mod lock;
mod operation;
pub(crate) mod query;
mod route;
pub(crate) mod sse;
pub(crate) mod tagging;
#[cfg(test)]
mod tests;
mod unsupported;

#[cfg(test)]
pub(super) use operation::list_routes;
use std::borrow::Cow;

use bytes::Bytes;
use mews_base::checksum::Algorithm;
use mews_cluster::view::Config;
pub use mews_domain::limits::KEY_MAX;
use mews_domain::{data::Version, site::bucket_of_host};
use mews_http::RequestHead;
pub use operation::{Operation, Requirement, operations};
use percent_encoding::percent_decode;
pub use query::QueryParams;
pub(super) use query::is_auth_parameter;
pub(super) use route::is_subresource;
pub(crate) use unsupported::{check_duplicates, check_supported};

use crate::{
    error::{Code, S3Error},
    request::form::FormUpload,
};

/// Header fields that count as parameters, too.
const CONDITION_FIELDS: [&str; 4] =
    ["if-match", "if-modified-since", "if-none-match", "if-unmodified-since"];

#[derive(Clone, Debug)]
pub struct Request {
    /// A presigned URL may carry conditions and other fields as parameters. These are appended to
    /// the header fields, unless a header field has the same name.
    pub head: RequestHead,
    /// `None` for requests to the service.
    pub bucket: Option<String>,
    /// Decoded but not normalised: valid UTF-8, 1 to 1024 bytes. `None` for requests to the service
    /// or a bucket.
    pub key: Option<Vec<u8>>,
    pub query: QueryParams,
    pub op: Operation,
    /// Whether the bucket is named by the host, and not by the path.
    pub(super) is_virtual_hosted: bool,
    /// Only for PostObject, once the form is read.
    pub(super) form: Option<Box<FormUpload>>,
    /// Whether the upload to which the request belongs is encrypted with a key of the cluster. Only
    /// read if the policy of the bucket depends on that.
    pub(super) is_upload_encrypted: bool,
    /// Whether `x-amz-acl` was made from the `x-amz-grant-*` headers.
    pub(super) is_acl_translated: bool,
    /// The number of fields in the head that were sent as headers.
    sent_header_count: usize,
}

/// Fails if the target is malformed, the key is too long, no operation has this method and these
/// parameters, or a header or parameter is not supported.
pub fn parse(head: RequestHead, config: &Config) -> Result<Request, S3Error> {
    let request = parse_unchecked(head, config)?;
    check_duplicates(&request)?;
    check_supported(&request)?;
    Ok(request)
}

/// Like [`parse`], but without the check for unsupported headers and parameters.
pub fn parse_unchecked(mut head: RequestHead, config: &Config) -> Result<Request, S3Error> {
    take_request(&mut head, config)
}

/// Like [`parse_unchecked`]. After a failure, the caller still has the head.
pub(crate) fn take_request(head: &mut RequestHead, config: &Config) -> Result<Request, S3Error> {
    let (path, query) = head.path_and_query();
    let query = QueryParams::parse(query.unwrap_or_default())?;
    let path = decode_path(path)?;
    let host = find_virtual_bucket(head, config);
    let is_virtual_hosted = host.is_some();
    let (bucket, key) = match host {
        Some(bucket) => (Some(bucket), parse_key(&path[1..])?),
        None => split_path(&path[1..])?,
    };
    let sent_header_count = head.headers.len();
    copy_conditions_to_headers(head, &query)?;
    copy_query_to_headers(head, &query);
    let op = route::find_operation(head, &query, bucket.is_some(), key.is_some())?;
    let request = Request::new(std::mem::take(head), bucket, key, op);
    Ok(Request { query, is_virtual_hosted, sent_header_count, ..request })
}

impl Request {
    /// A read of an object by a client without the S3 API, such as a browser. Ignores the query.
    pub(crate) fn for_object_read(
        head: RequestHead,
        bucket: &str,
        key: Vec<u8>,
        op: Operation,
    ) -> Self {
        Self::new(head, Some(bucket.to_owned()), Some(key), op)
    }

    /// Stands for the writes that the node itself makes in a bucket.
    pub(crate) fn for_own_writes(bucket: &str) -> Self {
        let head = RequestHead {
            method: "PUT".to_owned(),
            target: b"/".to_vec(),
            headers: Vec::new(),
            body_len: Some(0),
            peer: String::new(),
            is_secure: false,
            is_http_1_0: false,
        };
        Self::new(head, Some(bucket.to_owned()), None, Operation::PutObject)
    }

    /// A virtual-hosted request without a query or a form.
    fn new(head: RequestHead, bucket: Option<String>, key: Option<Vec<u8>>, op: Operation) -> Self {
        Self {
            sent_header_count: head.headers.len(),
            head,
            bucket,
            key,
            query: QueryParams::default(),
            op,
            is_virtual_hosted: true,
            form: None,
            is_upload_encrypted: false,
            is_acl_translated: false,
        }
    }

    /// Adds the form, whose fields are in the head already.
    pub(super) fn set_form(&mut self, form: FormUpload) {
        self.form = Some(Box::new(form));
        self.sent_header_count = self.head.headers.len();
    }

    /// Removes the range and the conditions of the request.
    pub(crate) fn remove_conditions(&mut self) {
        self.head.headers.retain(|(name, _)| name != "range" && !name.starts_with("if-"));
        self.sent_header_count = self.head.headers.len();
    }

    /// Sets a field of a request whose signature is verified.
    pub(super) fn replace_header(&mut self, name: &str, value: &str) {
        self.head.headers.retain(|(each, _)| each != name);
        self.head.headers.push((name.to_owned(), Bytes::copy_from_slice(value.as_bytes())));
        self.sent_header_count = self.head.headers.len();
    }

    /// The header fields as sent, without those from the parameters of a presigned URL.
    pub fn sent_headers(&self) -> &[(String, Bytes)] {
        &self.head.headers[..self.sent_header_count]
    }

    /// Whether the `Authorization` header has a Signature V2.
    pub(super) fn has_sigv2_header(&self) -> bool {
        self.header("authorization").is_some_and(|value| value.starts_with(b"AWS "))
    }

    /// The version that the parameters name, if the operation has one. [`check_supported`] has
    /// refused anything else.
    pub(super) fn version(&self) -> Option<Version> {
        let is_ignored = self.key.is_none()
            || self.op.creates_object()
            || matches!(
                self.op,
                Operation::UploadPart
                    | Operation::UploadPartCopy
                    | Operation::ListParts
                    | Operation::CompleteMultipartUpload
                    | Operation::AbortMultipartUpload
            );
        self.query.get("versionId").filter(|_| !is_ignored).and_then(Version::parse)
    }

    /// The first value of a header field, or of its parameter in a presigned URL. `name` is in
    /// lower case.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.head.get(name)
    }

    /// Like [`Request::header`], as text. Fails if the value is not UTF-8.
    pub fn header_text(&self, name: &str) -> Result<Option<&str>, S3Error> {
        let Some(value) = self.header(name) else { return Ok(None) };
        let text = std::str::from_utf8(value).map_err(|_| {
            let shown = String::from_utf8_lossy(value);
            S3Error::invalid_argument(name, shown, format!("The value of {name} is not UTF-8."))
        })?;
        Ok(Some(text))
    }

    /// The `Content-Encoding` of the object: that of the request without `aws-chunked`, which only
    /// describes the transfer.
    pub fn content_encoding(&self) -> Option<Vec<u8>> {
        let codings =
            self.head.get_all("content-encoding").flat_map(|value| value.split(|b| *b == b','));
        let codings = codings.map(<[u8]>::trim_ascii);
        let kept: Vec<_> = codings
            .filter(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(b"aws-chunked"))
            .collect();
        if kept.is_empty() { None } else { Some(kept.join(&b", "[..])) }
    }

    /// The requested path, for error documents and logs.
    pub fn resource(&self) -> String {
        String::from_utf8_lossy(self.head.path_and_query().0).into_owned()
    }
}

/// Decodes the percent-encoding of a path once. Never normalises it: `.`, `..` and empty segments
/// are parts of keys.
pub(crate) fn decode_path(raw: &[u8]) -> Result<Vec<u8>, S3Error> {
    let invalid = || S3Error::new(Code::InvalidURI, "Couldn't parse the specified URI.");
    if !raw.starts_with(b"/") {
        return Err(invalid());
    }
    let path = Cow::from(percent_decode(raw)).into_owned();
    // AWS only accepts keys in UTF-8, and listings can only represent these.
    if std::str::from_utf8(&path).is_err() {
        return Err(invalid());
    }
    Ok(path)
}

/// Splits a path-style path: `BUCKET`, `BUCKET/` or `BUCKET/KEY`. It is empty for requests to the
/// service.
fn split_path(path: &[u8]) -> Result<(Option<String>, Option<Vec<u8>>), S3Error> {
    let slash = path.iter().position(|byte| *byte == b'/');
    let (bucket, rest) = match slash {
        Some(at) => (&path[..at], &path[at + 1..]),
        None => (path, &[][..]),
    };
    if bucket.is_empty() {
        if slash.is_some() {
            return Err(S3Error::new(
                Code::InvalidBucketName,
                "The specified bucket is not valid: the path begins with two slashes.",
            )
            .detail("BucketName", ""));
        }
        return Ok((None, None));
    }
    Ok((Some(String::from_utf8_lossy(bucket).into_owned()), parse_key(rest)?))
}

fn parse_key(path: &[u8]) -> Result<Option<Vec<u8>>, S3Error> {
    if path.len() > KEY_MAX {
        return Err(S3Error::new(Code::KeyTooLongError, "Your key is too long.")
            .detail("Size", path.len().to_string())
            .detail("MaxSizeAllowed", KEY_MAX.to_string()));
    }
    Ok(if path.is_empty() { None } else { Some(path.to_vec()) })
}

/// The bucket in the Host header: one or more labels before the configured root domain.
fn find_virtual_bucket(head: &RequestHead, config: &Config) -> Option<String> {
    bucket_of_host(std::str::from_utf8(head.get("host")?).ok()?, config)
}

/// Appends the conditions among the parameters to the header fields. The holder of a presigned URL
/// must not lift them with a header.
fn copy_conditions_to_headers(head: &mut RequestHead, query: &QueryParams) -> Result<(), S3Error> {
    for (name, value) in query.iter() {
        let name = CONDITION_FIELDS.iter().find(|each| each.eq_ignore_ascii_case(name));
        let (Some(name), value) = (name, value.trim()) else { continue };
        if value.is_empty() {
            continue;
        }
        if head.get_all(name).any(|sent| sent != value.as_bytes()) {
            let message =
                format!("The request has two different values of {name}. Send only the parameter.");
            return Err(S3Error::invalid_argument(name, value, message));
        }
        if head.get(name).is_none() {
            head.headers.push(((*name).to_owned(), Bytes::copy_from_slice(value.as_bytes())));
        }
    }
    Ok(())
}

/// Appends the parameters of a presigned URL that stand for header fields. Signers move them there,
/// because a browser that follows the URL sends no such headers. The signature covers them like the
/// rest of the URL.
///
/// With Signature V4, checksums are excepted: signers add that of an empty body to URLs whose body
/// they do not know, and AWS ignores it. Signature V2 does not tell a header from a parameter, so
/// all that it signs must count in both places.
fn copy_query_to_headers(head: &mut RequestHead, query: &QueryParams) {
    let is_version_2 = query.is_sigv2();
    if !query.is_presigned() && !is_version_2 {
        return;
    }
    let sent = head.headers.len();
    for (name, value) in query.iter() {
        let name = name.to_ascii_lowercase();
        let is_field = match name.as_str() {
            "x-amz-sdk-checksum-algorithm" => false,
            "content-md5" | "content-type" => is_version_2 || !value.is_empty(),
            // Signature V2 does not cover these.
            "cache-control" | "content-disposition" | "content-encoding" | "content-language" => {
                !is_version_2
            }
            name if is_auth_parameter(name) || Algorithm::from_header(name).is_some() => {
                is_version_2
            }
            name => name.starts_with("x-amz-"),
        };
        if is_field && !head.headers[..sent].iter().any(|(each, _)| *each == name) {
            let value = Bytes::copy_from_slice(value.trim().as_bytes());
            head.headers.push((name, value));
        }
    }
}
