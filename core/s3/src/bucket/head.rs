//! HeadBucket.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_HeadBucket.html>

use mews_cluster::task::Cx;

use crate::call::{Response, S3Call};

pub(crate) fn head_bucket(cx: &Cx, call: &S3Call) -> Response {
    Response::empty(200)
        .header(super::ARN_HEADER, super::format_arn(&call.bucket().name))
        .header("x-amz-bucket-region", &cx.view().config.region)
        .header("x-amz-access-point-alias", "false")
}
