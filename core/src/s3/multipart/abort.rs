//! AbortMultipartUpload: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_AbortMultipartUpload.html>

use super::{no_such_upload, requested_upload};
use crate::{
    s3::{
        call::{Response, S3Call},
        error::S3Error,
    },
    task::Cx,
};

pub(crate) async fn abort_multipart_upload(cx: Cx, call: &S3Call) -> Result<Response, S3Error> {
    match requested_upload(call)?.abort(cx, &call.view).await? {
        true => Ok(Response::empty(204)),
        false => Err(no_such_upload()),
    }
}
