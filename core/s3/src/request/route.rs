//! Selects the operation by method and parameters, like AWS.

use mews_http::RequestHead;

use super::operation::{Operation, ROUTES, Resource, Route};
use crate::{
    error::{Code, S3Error},
    refusal::Refusal,
    request::QueryParams,
};

/// Parameters that are no subresource even without a value: arguments of operations, and words that
/// web pages append to links.
const PLAIN_PARAMETERS: &[&str] = &[
    "bucket-region",
    "cachebust",
    "cachebuster",
    "continuation-token",
    "delimiter",
    "download",
    "encoding-type",
    "fetch-owner",
    "inline",
    "list-type",
    "marker",
    "max-buckets",
    "max-keys",
    "max-parts",
    "nocache",
    "part-number-marker",
    "partNumber",
    "prefix",
    "raw",
    "start-after",
    "versionId",
];

/// Prefixes of more such parameters. AWS reserves `x-` for notes in its access logs.
const PLAIN_PREFIXES: &[&str] = &["cache-control", "content-", "if-", "response-", "x-"];

/// Parameters that only a listing of one bucket has. Some clients add `prefix` and `delimiter` to
/// ListBuckets, too.
const LISTING_PARAMETERS: &[&str] = &["list-type", "max-keys", "uploads", "versions"];

pub(super) fn find_operation(
    head: &RequestHead,
    query: &QueryParams,
    has_bucket: bool,
    has_key: bool,
) -> Result<Operation, S3Error> {
    if head.method == "OPTIONS" {
        return Ok(Operation::Options);
    }
    let (resource, kind) = match (has_bucket, has_key) {
        (_, true) => (Resource::Object, "OBJECT"),
        (true, false) => (Resource::Bucket, "BUCKET"),
        (false, false) => (Resource::Service, "SERVICE"),
    };
    let routes = || ROUTES.iter().filter(|route| route.resource == resource);
    // Fast path: most requests have no query.
    let is_plain = |route: &&Route| route.parameter.is_none() && route.method == head.method;
    if query.iter().next().is_none()
        && let Some(found) = routes().find(is_plain)
    {
        return refine_operation(found.operation, head, query);
    }
    let is_named = |route: &Route| route.parameter.is_some_and(|parameter| query.has(parameter));
    let mut named: Vec<&str> =
        routes().filter(|route| is_named(route)).filter_map(|route| route.parameter).collect();
    named.sort_unstable();
    named.dedup();
    if let [_, second, ..] = &named[..] {
        let message = format!("Conflicting query string parameters: {}", named.join(", "));
        return Err(S3Error::invalid_argument("ResourceType", *second, message));
    }
    // Otherwise, `DELETE /bucket/key?lifecycle` would delete the object, and
    // `DELETE /bucket?uploadId=1` the bucket.
    if has_bucket && named.is_empty() && is_write_method(&head.method) {
        let mut others = ROUTES.iter().filter(|route| is_named(route));
        if let Some(other) = others.find_map(|route| route.parameter) {
            let kind = if has_key { "objects" } else { "buckets" };
            let message = format!("The parameter {other} does not belong to {kind}.");
            return Err(S3Error::invalid_argument(other, "", message));
        }
    }
    // A parameter of another method makes the request invalid: GET with `?delete` is not a listing.
    let fits: &dyn Fn(&Route) -> bool =
        if routes().any(is_named) { &is_named } else { &|route| route.parameter.is_none() };
    let found = routes().find(|route| route.method == head.method && fits(route));
    let found = found.ok_or_else(|| {
        S3Error::new(
            Code::MethodNotAllowed,
            "The specified method is not allowed against this resource.",
        )
        .detail("Method", head.method.clone())
        .detail("ResourceType", kind)
    })?;
    let operation = refine_operation(found.operation, head, query)?;
    if matches!(found.parameter, None | Some("uploadId")) {
        check_subresources(operation, head, query)?;
    }
    Ok(operation)
}

/// Refuses an unknown subresource, which would otherwise select the plain operation:
/// `PUT key?future` would replace the object with a document. Links and forms of browsers may have
/// any parameters, as on AWS.
fn check_subresources(
    operation: Operation,
    head: &RequestHead,
    query: &QueryParams,
) -> Result<(), S3Error> {
    let is_write = is_write_method(&head.method) && operation != Operation::PostObject;
    let is_refused = matches!(operation, Operation::Unsupported { .. });
    let unknown = query.iter().find(|(name, value)| value.is_empty() && may_be_subresource(name));
    match unknown {
        Some((name, _)) if !is_refused && (is_write || head.get("authorization").is_some()) => {
            Err(S3Error::not_implemented(&format!("The subresource {name}")))
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether an unknown parameter is named like the subresources of S3: words that begin in lower
/// case. Cache busters are numbers, hashes or single letters.
fn may_be_subresource(name: &str) -> bool {
    name.len() >= "acl".len()
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'-')
        && !PLAIN_PARAMETERS.contains(&name)
        && !PLAIN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        && !is_subresource(name)
}

fn is_write_method(method: &str) -> bool {
    matches!(method, "PUT" | "POST" | "DELETE")
}

/// Distinguishes operations with the same method and parameter.
#[allow(clippy::wildcard_enum_match_arm, reason = "most are alone")]
fn refine_operation(
    operation: Operation,
    head: &RequestHead,
    query: &QueryParams,
) -> Result<Operation, S3Error> {
    let is_copy = head.get("x-amz-copy-source").is_some();
    Ok(match (operation, query.has("partNumber")) {
        // Storing the part as an object with this key would lose it.
        (Operation::PutObject, true) => return Err(missing_parameter("uploadId")),
        (Operation::UploadPart, false) => return Err(missing_parameter("partNumber")),
        (Operation::PutObject, false) if is_copy => Operation::CopyObject,
        (Operation::UploadPart, true) if is_copy => Operation::UploadPartCopy,
        (Operation::ListParts, _) if query.has("part") => {
            Operation::Unsupported { name: "GetPart" }
        }
        (Operation::Unsupported { name: "GetObjectAnnotation" }, _)
            if !query.has("annotationName") =>
        {
            Operation::Unsupported { name: "ListObjectAnnotations" }
        }
        // The client would take the list of buckets for an empty bucket, and a sync would delete
        // its files.
        (Operation::ListBuckets, _) if is_listing_of_objects(query) => return Err(missing_bucket()),
        (Operation::ListObjects, _) => select_list_version(query)?,
        (operation, _) => operation,
    })
}

fn is_listing_of_objects(query: &QueryParams) -> bool {
    // WinSCP tests each login with this ListBuckets.
    let is_login_test = query.get("max-keys") == Some("1") && query.iter().count() == 1;
    !is_login_test && LISTING_PARAMETERS.iter().any(|name| query.has(name))
}

/// The version of the listing. A parameter of the other version would list the first page again and
/// again.
fn select_list_version(query: &QueryParams) -> Result<Operation, S3Error> {
    let (operation, others, message): (_, &[&str], _) = match query.get("list-type") {
        Some("2") => (Operation::ListObjectsV2, &["marker"], "unsupported"),
        _ => (Operation::ListObjects, &["continuation-token", "start-after"], "only supported"),
    };
    match others.iter().find(|name| query.get(name).is_some_and(|value| !value.is_empty())) {
        Some(name) => {
            let message = format!("{name} is {message} in REST.GET.BUCKET with list-type=2");
            Err(S3Error::invalid_argument(name, query.get(name).unwrap_or_default(), message))
        }
        None => Ok(operation),
    }
}

fn missing_bucket() -> S3Error {
    let message = "This request lists objects, but its path names no bucket. If the bucket is in \
         the host name, switch the client to path style, or set root_domain on the server.";
    S3Error::new(Code::InvalidRequest, message).because(Refusal::BucketInHost)
}

fn missing_parameter(parameter: &str) -> S3Error {
    let message = format!("This operation needs the parameter {parameter} as well.");
    S3Error::invalid_argument(parameter, "", message)
}

/// Whether a query parameter selects an operation.
pub(crate) fn is_subresource(parameter: &str) -> bool {
    ROUTES.iter().any(|route| route.parameter == Some(parameter))
}
