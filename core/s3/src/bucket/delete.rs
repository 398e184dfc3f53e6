//! DeleteBucket.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteBucket.html>

use mews_cluster::task::Cx;
use mews_domain::bucket::{
    delete::{self, DeleteOutcome},
    find::ResolvedBucket,
};

use crate::{
    call::{Response, S3Call},
    error::{Code, S3Error, no_such_bucket},
};

/// Deletes an empty bucket with all its aliases and open uploads.
pub async fn delete_bucket(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let ResolvedBucket { name, id, .. } = call.bucket();
    match delete::delete_bucket(cx, *id).await? {
        DeleteOutcome::Done => Ok(Response::empty(204)),
        DeleteOutcome::NotFound => Err(no_such_bucket(name)),
        DeleteOutcome::NotEmpty => {
            Err(S3Error::new(Code::BucketNotEmpty, "The bucket you tried to delete is not empty")
                .detail("BucketName", name.clone()))
        }
        DeleteOutcome::HasHeldObjects => {
            let message = "The bucket has objects that wait for a decision of the store's operator";
            Err(S3Error::new(Code::BucketNotEmpty, message).detail("BucketName", name.clone()))
        }
        DeleteOutcome::Contended => Err(S3Error::aborted()),
    }
}
