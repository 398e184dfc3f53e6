//! How long each request may take while one node is sick.

use std::time::Duration;

use mews_core::{rpc::RPC_TIMEOUT, s3::request::Operation as Op};

/// The time for any request that needs only a quorum.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RequestClass {
    BucketRead,
    /// Also a change of an access key. It waits for every connected node, so that none goes on with
    /// the old rules.
    BucketChange,
    /// The creation or deletion of a bucket, which are several such changes.
    BucketLife,
    Listing,
    ObjectRead,
    ObjectWrite,
    AttributeChange,
    LockChange,
    Upload,
    Unsupported,
}

impl RequestClass {
    pub const ALL: [Self; 10] = [
        Self::BucketRead,
        Self::BucketChange,
        Self::BucketLife,
        Self::Listing,
        Self::ObjectRead,
        Self::ObjectWrite,
        Self::AttributeChange,
        Self::LockChange,
        Self::Upload,
        Self::Unsupported,
    ];

    pub fn of(operation: Op) -> Self {
        match operation {
            Op::ListBuckets
            | Op::HeadBucket
            | Op::GetBucketLocation
            | Op::GetBucketVersioning
            | Op::GetBucketWebsite
            | Op::GetBucketCors
            | Op::GetBucketTagging
            | Op::GetBucketLifecycleConfiguration
            | Op::GetBucketNotificationConfiguration
            | Op::GetObjectLockConfiguration
            | Op::GetBucketAcl
            | Op::GetBucketOwnershipControls
            | Op::GetBucketEncryption
            | Op::GetBucketPolicy
            | Op::GetBucketPolicyStatus
            | Op::GetPublicAccessBlock
            | Op::Options
            | Op::ReadUnset { .. } => Self::BucketRead,
            Op::PutBucketVersioning
            | Op::PutBucketWebsite
            | Op::DeleteBucketWebsite
            | Op::PutBucketCors
            | Op::DeleteBucketCors
            | Op::PutBucketTagging
            | Op::DeleteBucketTagging
            | Op::PutBucketLifecycleConfiguration
            | Op::DeleteBucketLifecycle
            | Op::PutBucketNotificationConfiguration
            | Op::PutObjectLockConfiguration
            | Op::PutBucketAcl
            | Op::PutBucketOwnershipControls
            | Op::DeleteBucketOwnershipControls
            | Op::PutBucketEncryption
            | Op::DeleteBucketEncryption
            | Op::PutBucketPolicy
            | Op::DeleteBucketPolicy
            | Op::PutPublicAccessBlock
            | Op::DeletePublicAccessBlock => Self::BucketChange,
            Op::CreateBucket | Op::DeleteBucket => Self::BucketLife,
            Op::ListObjects
            | Op::ListObjectsV2
            | Op::ListObjectVersions
            | Op::ListMultipartUploads
            | Op::ListParts => Self::Listing,
            Op::GetObject
            | Op::HeadObject
            | Op::GetObjectAttributes
            | Op::GetObjectTagging
            | Op::GetObjectAcl
            | Op::GetObjectRetention
            | Op::GetObjectLegalHold => Self::ObjectRead,
            Op::PutObject
            | Op::PostObject
            | Op::CopyObject
            | Op::DeleteObject
            | Op::DeleteObjects => Self::ObjectWrite,
            Op::PutObjectTagging | Op::DeleteObjectTagging | Op::PutObjectAcl => {
                Self::AttributeChange
            }
            Op::PutObjectRetention | Op::PutObjectLegalHold => Self::LockChange,
            Op::CreateMultipartUpload
            | Op::UploadPart
            | Op::UploadPartCopy
            | Op::CompleteMultipartUpload
            | Op::AbortMultipartUpload => Self::Upload,
            Op::Unsupported { .. } => Self::Unsupported,
        }
    }

    pub fn time_limit(self) -> Duration {
        let waiting_steps = match self {
            Self::BucketChange => 2,
            Self::BucketLife => 3,
            Self::BucketRead
            | Self::Listing
            | Self::ObjectRead
            | Self::ObjectWrite
            | Self::AttributeChange
            | Self::LockChange
            | Self::Upload
            | Self::Unsupported => 0,
        };
        ANSWER_TIME + waiting_steps * RPC_TIMEOUT
    }
}
