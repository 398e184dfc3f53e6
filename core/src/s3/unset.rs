//! Reads of unsupported settings. Clients such as Terraform and aws-cli read them first. So the response is that of AWS
//! for a bucket whose setting was never set.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_Operations_Amazon_Simple_Storage_Service.html>

use super::{
    call::{Call, Response},
    error::{Code, S3Error},
    xml,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// The error for a missing setting.
    Error(Code, &'static str),
    /// A document with this root and this content.
    Document(&'static str, &'static str),
    /// An empty list with this root. A read of a single entry, which `id` names, results in an error.
    List(&'static str),
}

use Answer::{Document, Error, List};

/// By the name of the operation on AWS.
const READS: &[(&str, Answer)] = &[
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

pub(crate) fn read(call: &Call, name: &str) -> Result<Response, S3Error> {
    let read = READS.iter().find(|(each, _)| *each == name);
    let (_, answer) = *read.expect("each operation of this kind has an answer");
    let missing =
        |code, message| S3Error::new(code, message).detail("BucketName", &call.bucket().name);
    match answer {
        Error(code, message) => Err(missing(code, message)),
        List(_) if call.request.query.has("id") => {
            Err(missing(Code::NoSuchConfiguration, "The specified configuration does not exist."))
        }
        List(root) => Ok(document(root, "<IsTruncated>false</IsTruncated>")),
        Document(root, inside) => Ok(document(root, inside)),
    }
}

fn document(root: &str, inside: &str) -> Response {
    let (declaration, namespace) = (xml::DECLARATION, xml::NAMESPACE);
    let text = format!("{declaration}<{root} xmlns=\"{namespace}\">{inside}</{root}>");
    Response::xml(200, text)
}
