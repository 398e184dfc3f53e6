//! Selects the operation by method and parameters, like AWS.

use super::operation::{Operation, ROUTES, Resource, Route};
use crate::{
    http::RequestHead,
    s3::{
        error::{Code, S3Error},
        request::QueryParams,
    },
};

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
    // Otherwise, `DELETE /bucket/key?lifecycle` would delete the object.
    let bucket_routes = ROUTES.iter().filter(|route| route.resource == Resource::Bucket);
    let other = bucket_routes.filter(|route| is_named(route)).find_map(|route| route.parameter);
    if let (true, true, Some(other)) =
        (has_key && named.is_empty(), is_write_method(&head.method), other)
    {
        let message = format!("The parameter {other} belongs to buckets, not to objects.");
        return Err(S3Error::invalid_argument(other, "", message));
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
    refine_operation(found.operation, head, query)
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
        (Operation::ListObjects, _) => select_list_version(query)?,
        (operation, _) => operation,
    })
}

/// The version of the listing. A parameter of the other version would list the first page again and again.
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

fn missing_parameter(parameter: &str) -> S3Error {
    let message = format!("This operation needs the parameter {parameter} as well.");
    S3Error::invalid_argument(parameter, "", message)
}

/// Whether a query parameter selects an operation.
pub(in crate::s3) fn is_subresource(parameter: &str) -> bool {
    ROUTES.iter().any(|route| route.parameter == Some(parameter))
}
