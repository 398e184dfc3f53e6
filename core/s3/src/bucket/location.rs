//! GetBucketLocation.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketLocation.html>

use serde::Serialize;

use mews_cluster::task::Cx;

use crate::{
    call::{Response, S3Call},
    error::S3Error,
    xml,
};

#[derive(Serialize)]
struct BucketLocationXml<'a> {
    #[serde(rename = "$text")]
    region: &'a str,
}

/// Clients expect an empty location for `us-east-1`, as on AWS.
pub(crate) fn get_bucket_location(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let region = call.bucket().row.location.as_ref().unwrap_or(&cx.view().config.region).as_str();
    let region = if region == "us-east-1" { "" } else { region };
    Ok(Response::xml(200, xml::to_xml("LocationConstraint", &BucketLocationXml { region })?))
}
