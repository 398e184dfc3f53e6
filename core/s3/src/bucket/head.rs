//! HeadBucket.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_HeadBucket.html>

use crate::call::{Response, S3Call};

pub(crate) fn head_bucket(call: &S3Call) -> Response {
    Response::empty(200)
        .header(super::ARN_HEADER, super::format_arn(&call.bucket().name))
        .header("x-amz-bucket-region", &call.view.config.region)
        .header("x-amz-access-point-alias", "false")
}
