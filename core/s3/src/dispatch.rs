//! The handler of each S3 operation.

use std::{borrow::Cow, pin::Pin};

use mews_cluster::{quorum, task::Cx};
use mews_store::table::access::BucketRow;

use crate::{
    acl,
    bucket::{
        self,
        cors::BucketCors,
        encryption,
        lifecycle::BucketLifecycle,
        lock::BucketLock,
        notification::{self, Notifications},
        ownership::BucketOwnership,
        policy,
        public_access_block::BucketPublicAccess,
        setting::{delete, get, put},
        tagging::BucketTagging,
        versioning::BucketVersioning,
        website::BucketWebsite,
    },
    call::{Response, S3Call},
    copy,
    error::{Code, S3Error},
    list::{self, versions},
    multipart::{abort, complete, create, list_parts, list_uploads, upload_part},
    object::{
        self, attributes, lock,
        tags_and_acl::{delete_object_tagging, get_object_tagging, put_object_tagging},
    },
    post,
    request::Operation,
    resharding::{in_transit_error, passes_freeze_check, set_bucket_row, wait_for_key},
    unsupported_settings,
};

type Handler<'a> = Pin<Box<dyn Future<Output = Result<Response, S3Error>> + Send + 'a>>;

/// Boxes every handler, so that a request only needs memory for its own one.
async fn dispatch_operation(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let handler: Handler<'_> = match call.request.op {
        Operation::ListBuckets => Box::pin(bucket::list::list_buckets(cx, call)),
        Operation::CreateBucket => Box::pin(bucket::create::create_bucket(cx, call)),
        Operation::HeadBucket => return Ok(bucket::head::head_bucket(cx, call)),
        Operation::DeleteBucket => Box::pin(bucket::delete::delete_bucket(cx, call)),
        Operation::GetBucketLocation => return bucket::location::get_bucket_location(cx, call),
        Operation::GetBucketVersioning => Box::pin(get::<BucketVersioning>(cx, call)),
        Operation::PutBucketVersioning => Box::pin(put::<BucketVersioning>(cx, call)),
        Operation::GetBucketNotificationConfiguration => Box::pin(get::<Notifications>(cx, call)),
        Operation::PutBucketNotificationConfiguration => {
            Box::pin(notification::put_bucket_notification_configuration(cx, call))
        }
        Operation::GetObjectLockConfiguration => Box::pin(get::<BucketLock>(cx, call)),
        Operation::PutObjectLockConfiguration => Box::pin(put::<BucketLock>(cx, call)),
        Operation::GetBucketAcl => Box::pin(acl::get_bucket_acl(cx, call)),
        Operation::PutBucketAcl => Box::pin(acl::put_bucket_acl(cx, call)),
        Operation::GetObjectAcl => Box::pin(acl::get_object_acl(cx, call)),
        Operation::PutObjectAcl => Box::pin(acl::put_object_acl(cx, call)),
        Operation::GetBucketOwnershipControls => Box::pin(get::<BucketOwnership>(cx, call)),
        Operation::PutBucketOwnershipControls => Box::pin(put::<BucketOwnership>(cx, call)),
        Operation::DeleteBucketOwnershipControls => Box::pin(delete::<BucketOwnership>(cx, call)),
        Operation::GetBucketEncryption => Box::pin(encryption::get_bucket_encryption(cx, call)),
        Operation::PutBucketEncryption => Box::pin(encryption::put_bucket_encryption(cx, call)),
        Operation::DeleteBucketEncryption => {
            Box::pin(encryption::delete_bucket_encryption(cx, call))
        }
        Operation::GetBucketPolicy => Box::pin(policy::get_bucket_policy(cx, call)),
        Operation::PutBucketPolicy => Box::pin(policy::put_bucket_policy(cx, call)),
        Operation::DeleteBucketPolicy => Box::pin(policy::delete_bucket_policy(cx, call)),
        Operation::GetBucketPolicyStatus => Box::pin(policy::get_bucket_policy_status(cx, call)),
        Operation::GetPublicAccessBlock => Box::pin(get::<BucketPublicAccess>(cx, call)),
        Operation::PutPublicAccessBlock => Box::pin(put::<BucketPublicAccess>(cx, call)),
        Operation::DeletePublicAccessBlock => Box::pin(delete::<BucketPublicAccess>(cx, call)),
        Operation::GetObjectRetention => Box::pin(lock::get_object_retention(cx, call)),
        Operation::PutObjectRetention => Box::pin(lock::put_object_retention(cx, call)),
        Operation::GetObjectLegalHold => Box::pin(lock::get_object_legal_hold(cx, call)),
        Operation::PutObjectLegalHold => Box::pin(lock::put_object_legal_hold(cx, call)),
        Operation::ListObjectVersions => Box::pin(versions::list_object_versions(cx, call)),
        Operation::GetBucketWebsite => Box::pin(get::<BucketWebsite>(cx, call)),
        Operation::PutBucketWebsite => Box::pin(put::<BucketWebsite>(cx, call)),
        Operation::DeleteBucketWebsite => Box::pin(delete::<BucketWebsite>(cx, call)),
        Operation::ListObjects => Box::pin(list::v1::list_objects(cx, call)),
        Operation::ListObjectsV2 => Box::pin(list::v2::list_objects_v2(cx, call)),
        Operation::PutObject => Box::pin(object::put::put_object(cx, call)),
        Operation::PostObject => Box::pin(post::post_object(cx, call)),
        Operation::GetObject => Box::pin(object::get::get_object(cx, call)),
        Operation::HeadObject => Box::pin(object::get::head_object(cx, call)),
        Operation::GetObjectAttributes => Box::pin(attributes::get_object_attributes(cx, call)),
        Operation::DeleteObject => Box::pin(object::delete::delete_object(cx, call)),
        Operation::DeleteObjects => Box::pin(object::delete_many::delete_objects(cx, call)),
        Operation::CopyObject => Box::pin(copy::object::copy_object(cx, call)),
        Operation::CreateMultipartUpload => Box::pin(create::create_multipart_upload(cx, call)),
        Operation::UploadPart => Box::pin(upload_part::upload_part(cx, call)),
        Operation::UploadPartCopy => Box::pin(copy::part::upload_part_copy(cx, call)),
        Operation::CompleteMultipartUpload => {
            Box::pin(complete::complete_multipart_upload(cx, call))
        }
        Operation::AbortMultipartUpload => Box::pin(abort::abort_multipart_upload(cx, call)),
        Operation::ListParts => Box::pin(list_parts::list_parts(cx, call)),
        Operation::ListMultipartUploads => Box::pin(list_uploads::list_multipart_uploads(cx, call)),
        Operation::GetBucketCors => Box::pin(get::<BucketCors>(cx, call)),
        Operation::PutBucketCors => Box::pin(put::<BucketCors>(cx, call)),
        Operation::DeleteBucketCors => Box::pin(delete::<BucketCors>(cx, call)),
        Operation::GetBucketTagging => Box::pin(get::<BucketTagging>(cx, call)),
        Operation::PutBucketTagging => Box::pin(put::<BucketTagging>(cx, call)),
        Operation::DeleteBucketTagging => Box::pin(delete::<BucketTagging>(cx, call)),
        Operation::GetBucketLifecycleConfiguration => Box::pin(get::<BucketLifecycle>(cx, call)),
        Operation::PutBucketLifecycleConfiguration => Box::pin(put::<BucketLifecycle>(cx, call)),
        Operation::DeleteBucketLifecycle => Box::pin(delete::<BucketLifecycle>(cx, call)),
        Operation::GetObjectTagging => Box::pin(get_object_tagging(cx, call)),
        Operation::PutObjectTagging => Box::pin(put_object_tagging(cx, call)),
        Operation::DeleteObjectTagging => Box::pin(delete_object_tagging(cx, call)),
        // The caller adds the header fields of an allowed preflight.
        Operation::Options => return Ok(Response::empty(200)),
        Operation::ReadUnset { name, .. } => return unsupported_settings::get_setting(call, name),
        Operation::Unsupported { .. } => {
            return Err(S3Error::not_implemented(call.request.op.name()));
        }
    };
    handler.await
}

/// Runs the operation of a call, wherever its keys are.
pub(crate) async fn run_operation(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let key = match (&call.bucket, &call.request.key) {
        (Some(bucket), _) if call.request.op.is_listing() && bucket.may_move(cx) => {
            return Box::pin(run_listing(cx, call)).await;
        }
        (Some(_), Some(key)) if call.request.op != Operation::Options => key,
        _ => return dispatch_operation(cx, call).await,
    };
    let mut call = Cow::Borrowed(call);
    loop {
        wait_for_key(cx, &mut call, key).await?;
        let mut outcome = dispatch_operation(cx, &call).await;
        if may_have_read_stale_row(cx, &call, &outcome) {
            call.to_mut().object = None;
            outcome = Box::pin(dispatch_operation(&cx.for_fresh_reads(), &call)).await;
        }
        if passes_freeze_check(cx, &mut call, key).await? {
            return outcome;
        }
        if !matches!(&call.request.head.method[..], "GET" | "HEAD") {
            return Err(in_transit_error());
        }
    }
}

/// Whether the error may come from a stale row whose manifest is dropped. Downloads and copies
/// [read the row again](object::get::choose_reader) themselves.
fn may_have_read_stale_row(cx: &Cx, call: &S3Call, outcome: &Result<Response, S3Error>) -> bool {
    matches!(call.request.op, Operation::HeadObject | Operation::GetObjectAttributes)
        && cx.view().has_stale_reads()
        && outcome.as_ref().is_err_and(|error| error.code == Code::InternalError)
}

async fn run_listing(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let mut call = Cow::Borrowed(call);
    let row: Option<BucketRow> = quorum::get_confirmed_row(cx, &call.bucket().id.0).await?;
    if let Some(row) = row {
        set_bucket_row(&mut call, row);
    }
    dispatch_operation(cx, &call).await
}
