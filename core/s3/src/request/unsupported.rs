//! Refuses headers and parameters of unsupported features by name. They are never ignored.

use mews_base::checksum::Algorithm;
use mews_domain::{data::Version, limits::STORAGE_CLASSES};

use crate::{
    error::{Code, S3Error},
    request::{
        Operation, Request,
        acl::{is_grant_header, parse_canned, parse_ownership},
        sse,
    },
};

/// Fields that are refused with any value.
const REFUSED_HEADERS: &[&str] = &[
    "x-amz-bucket-namespace",
    "x-amz-bypass-governance-retention",
    "x-amz-if-match-initiated-time",
    "x-amz-if-match-last-modified-time",
    "x-amz-if-match-size",
    "x-amz-mfa",
    "x-amz-write-offset-bytes",
];

/// Prefixes of fields that are refused with any value.
const REFUSED_PREFIXES: &[&str] = &[
    "x-amz-copy-source-server-side-encryption-",
    "x-amz-grant-",
    "x-amz-object-lock-",
    "x-amz-server-side-encryption",
];

/// The ends of `x-amz-checksum-*` fields that contain no checksum.
const CHECKSUM_OPTIONS: &[&str] = &["algorithm", "mode", "type"];

/// On AWS, objects of these storage classes must be restored before they are read, or are in other
/// systems.
const UNSUPPORTED_CLASSES: &[&str] =
    &["DEEP_ARCHIVE", "EXPRESS_ONEZONE", "FSX_ONTAP", "FSX_OPENZFS", "GLACIER", "OUTPOSTS", "SNOW"];

/// Fields that may be repeated, because their values are lists. User metadata fields are lists,
/// too.
const LIST_HEADERS: &[&str] =
    &["x-amz-object-attributes", "x-amz-optional-object-attributes", "x-amz-trailer"];

/// Refuses repeated fields: a proxy may have used the other value.
pub(crate) fn check_duplicates(request: &Request) -> Result<(), S3Error> {
    // A preflight has the parameters of the following request, but does not use them.
    if request.op == Operation::Options {
        return Ok(());
    }
    let headers = &request.head.headers;
    let single = |name: &str| {
        name.starts_with("x-amz-")
            && !name.starts_with("x-amz-meta-")
            && !LIST_HEADERS.contains(&name)
    };
    let duplicate = headers.iter().enumerate().find(|(at, (name, _))| {
        single(name) && headers[..*at].iter().any(|(before, _)| before == name)
    });
    match duplicate {
        None => Ok(()),
        Some((_, (name, _))) => {
            Err(S3Error::invalid_request(format!("Duplicate header {name}. Send it only once.")))
        }
    }
}

/// Fails on the first unsupported header or parameter. As on AWS, this runs after authorization.
pub(crate) fn check_supported(request: &Request) -> Result<(), S3Error> {
    if request.op == Operation::Options {
        return Ok(());
    }
    for (name, value) in &request.head.headers {
        check_header(request.op, name, value)?;
    }
    sse::check_headers(request)?;
    let message = match request.query.get("versionId") {
        None | Some("null") => return Ok(()),
        Some("") => "Version id cannot be the empty string.",
        Some(id) if Version::parse(id).is_none() => "Invalid version id specified",
        Some(_) if request.op.creates_object() => "This operation does not accept a version-id.",
        Some(_) => return Ok(()),
    };
    let version = request.query.get("versionId").unwrap_or_default();
    Err(S3Error::invalid_argument("versionId", version, message))
}

fn check_header(op: Operation, name: &str, value: &[u8]) -> Result<(), S3Error> {
    // An empty value requests nothing.
    if value.is_empty() || !may_be_refused(name) {
        return Ok(());
    }
    let text = String::from_utf8_lossy(value);
    let refused = || {
        let shown: String = text.chars().take(64).collect();
        Err(S3Error::not_implemented(&format!("The header {name}: {shown}"))
            .detail("Header", name)
            .detail(
                "additionalMessage",
                "A header you provided implies functionality that is not implemented.",
            ))
    };
    // The value is not echoed, because it may be a secret.
    let refused_name =
        || Err(S3Error::not_implemented(&format!("The header {name}")).detail("Header", name));
    match name {
        "x-amz-acl" => parse_canned(&text).map(drop),
        "x-amz-server-side-encryption"
            if matches!(
                op,
                Operation::GetObject
                    | Operation::HeadObject
                    | Operation::UploadPart
                    | Operation::UploadPartCopy
            ) =>
        {
            let message =
                "x-amz-server-side-encryption header is not supported for this operation.";
            Err(S3Error::invalid_argument(name, &*text, message))
        }
        _ if sse::accepts_header(op, name) || is_grant_header(op, name) => Ok(()),
        "x-amz-bucket-object-lock-enabled" | "x-amz-server-side-encryption-bucket-key-enabled"
            if text.eq_ignore_ascii_case("false") =>
        {
            Ok(())
        }
        "x-amz-bucket-object-lock-enabled"
            if op == Operation::CreateBucket && text.eq_ignore_ascii_case("true") =>
        {
            Ok(())
        }
        "x-amz-bucket-object-lock-enabled" => refused(),
        // Each bucket's name is global, and a bucket key changes only what KMS charges.
        "x-amz-bucket-namespace" if op == Operation::CreateBucket && text == "global" => Ok(()),
        "x-amz-server-side-encryption-bucket-key-enabled"
            if op.creates_object() && text.eq_ignore_ascii_case("true") =>
        {
            Ok(())
        }
        "x-amz-object-ownership" => match parse_ownership(&text) {
            Some(_) => Ok(()),
            None => {
                Err(S3Error::invalid_argument(name, &*text, "The object ownership is unknown."))
            }
        },
        "x-amz-transition-default-minimum-object-size" if text == "all_storage_classes_128K" => {
            Ok(())
        }
        "x-amz-transition-default-minimum-object-size" => refused(),
        "x-amz-storage-class" if STORAGE_CLASSES.contains(&&*text) => Ok(()),
        "x-amz-storage-class" if UNSUPPORTED_CLASSES.contains(&&*text) => refused(),
        "x-amz-storage-class" => Err(S3Error::new(
            Code::InvalidStorageClass,
            "The storage class you specified is not valid.",
        )
        .detail("StorageClassRequested", text)),
        "content-range"
            if op.is_copy() || matches!(op, Operation::PutObject | Operation::UploadPart) =>
        {
            refused()
        }
        "x-amz-copy-source-range" if op == Operation::UploadPartCopy => Ok(()),
        "range" | "x-amz-copy-source-range" if op.is_copy() => {
            Err(S3Error::invalid_request(format!(
                "This copy cannot have the header {name}. To copy a range, use UploadPartCopy with \
                 x-amz-copy-source-range."
            )))
        }
        "x-amz-object-lock-mode"
        | "x-amz-object-lock-retain-until-date"
        | "x-amz-object-lock-legal-hold"
            if op.creates_object() =>
        {
            Ok(())
        }
        "x-amz-bypass-governance-retention" if is_bool(&text) && may_bypass_retention(op) => Ok(()),
        "x-amz-tagging" if op.creates_object() => Ok(()),
        "x-amz-tagging" => refused_name(),
        "x-amz-if-match-size" | "x-amz-if-match-last-modified-time"
            if op == Operation::DeleteObject =>
        {
            Ok(())
        }
        _ if is_unknown_checksum(name) => refused_name(),
        _ if REFUSED_HEADERS.contains(&name) => refused_name(),
        _ if REFUSED_PREFIXES.iter().any(|family| name.starts_with(family)) => refused_name(),
        _ => Ok(()),
    }
}

/// Whether the request may ignore the retention of a version.
fn may_bypass_retention(op: Operation) -> bool {
    matches!(op, Operation::DeleteObject | Operation::DeleteObjects | Operation::PutObjectRetention)
}

fn is_bool(text: &str) -> bool {
    text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false")
}

/// Whether a header contains a checksum of an unsupported algorithm.
fn is_unknown_checksum(name: &str) -> bool {
    name.strip_prefix("x-amz-checksum-").is_some_and(|rest| {
        Algorithm::from_header(name).is_none() && !CHECKSUM_OPTIONS.contains(&rest)
    })
}

/// Quickly skips the many fields that are never refused.
fn may_be_refused(name: &str) -> bool {
    name.starts_with("x-amz-") || name == "content-range" || name == "range"
}
