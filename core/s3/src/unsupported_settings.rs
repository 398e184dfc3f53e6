//! Reads of unsupported settings. Clients such as Terraform and aws-cli read them first. So the
//! response is that of AWS for a bucket whose setting was never set.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_Operations_Amazon_Simple_Storage_Service.html>

use crate::{
    call::{Response, S3Call},
    error::{Code, S3Error},
    xml,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnsetResponse {
    /// The error for a missing setting.
    Error(Code, &'static str),
    /// A document with this root and this content.
    Document(&'static str, &'static str),
    /// An empty list with this root. A read of a single entry, which `id` names, results in an
    /// error.
    List(&'static str),
}

use UnsetResponse::{Document, Error, List};

/// By the name of the operation on AWS.
const UNSET_RESPONSES: &[(&str, UnsetResponse)] = &[
    ("GetBucketAccelerateConfiguration", Document("AccelerateConfiguration", "")),
    ("GetBucketAnalyticsConfiguration", List("ListBucketAnalyticsConfigurationResult")),
    (
        "GetBucketIntelligentTieringConfiguration",
        List("ListBucketIntelligentTieringConfigurationsOutput"),
    ),
    ("GetBucketInventoryConfiguration", List("ListInventoryConfigurationsResult")),
    ("GetBucketLogging", Document("BucketLoggingStatus", "")),
    ("GetBucketMetricsConfiguration", List("ListMetricsConfigurationsResult")),
    (
        "GetBucketReplication",
        Error(
            Code::ReplicationConfigurationNotFoundError,
            "The replication configuration was not found",
        ),
    ),
    (
        "GetBucketRequestPayment",
        Document("RequestPaymentConfiguration", "<Payer>BucketOwner</Payer>"),
    ),
];

pub(crate) fn get_setting(call: &S3Call, name: &str) -> Result<Response, S3Error> {
    let read = UNSET_RESPONSES.iter().find(|(each, _)| *each == name);
    let (_, response) = *read.expect("each operation of this kind has an answer");
    let missing =
        |code, message| S3Error::new(code, message).detail("BucketName", &call.bucket().name);
    match response {
        Error(code, message) => Err(missing(code, message)),
        List(_) if call.request.query.has("id") => {
            Err(missing(Code::NoSuchConfiguration, "The specified configuration does not exist."))
        }
        List(root) => Ok(xml_response(root, "<IsTruncated>false</IsTruncated>")),
        Document(root, content) => Ok(xml_response(root, content)),
    }
}

fn xml_response(root: &str, content: &str) -> Response {
    let declaration = xml::DECLARATION;
    let namespace = xml::NAMESPACE;
    let text = format!("{declaration}<{root} xmlns=\"{namespace}\">{content}</{root}>");
    Response::xml(200, text)
}
