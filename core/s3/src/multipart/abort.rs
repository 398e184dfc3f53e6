//! AbortMultipartUpload:
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_AbortMultipartUpload.html>

use mews_cluster::task::Cx;

use super::{no_such_upload, requested_upload};
use crate::{
    call::{Response, S3Call},
    error::S3Error,
};

pub(crate) async fn abort_multipart_upload(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    match requested_upload(call)?.abort(cx).await? {
        true => Ok(Response::empty(204)),
        false => Err(no_such_upload()),
    }
}
