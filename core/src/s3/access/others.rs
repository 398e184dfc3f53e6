//! Access without a key permission: by the ACLs of a bucket and its objects, and by its public prefixes.

use super::{Access, Allowed};
use crate::{
    s3::{
        error::Code,
        request::{Operation, makes_object},
    },
    table::{
        access::BucketRow,
        public::{Acl, Ownership},
    },
};

/// Whether ACLs are enabled for this bucket and its objects.
pub(in crate::s3) fn has_acls(row: &BucketRow) -> bool {
    row.ownership.value != Some(Ownership::BucketOwnerEnforced)
}

/// `acl` is that of the bucket, or of an object in it.
pub(in crate::s3) fn effective(row: &BucketRow, acl: Acl) -> Acl {
    let is_ignored = row.public_access_block.value.is_some_and(|block| block.ignore_acls);
    if is_ignored || !has_acls(row) { Acl::Private } else { acl }
}

fn lets_read(acl: Acl, is_signed: bool) -> bool {
    match acl {
        Acl::Private => false,
        Acl::PublicRead | Acl::PublicReadWrite => true,
        Acl::AuthenticatedRead => is_signed,
    }
}

/// Whether `RestrictPublicBuckets` overrides the bucket's public settings.
pub(in crate::s3) fn is_restricted(row: &BucketRow) -> bool {
    row.public_access_block.value.is_some_and(|block| block.restrict)
}

pub(super) fn has_open_website(row: &BucketRow) -> bool {
    row.website.value.is_some() && !is_restricted(row)
}

/// Whether the ACL of an object can allow this operation.
pub(super) fn is_object_read(op: Operation) -> bool {
    matches!(op, Operation::GetObject | Operation::HeadObject)
}

/// Whether the operation reads its object's row first, so that a policy can use the object's tags.
pub(super) fn reads_object(op: Operation) -> bool {
    is_object_read(op)
        || matches!(
            op,
            Operation::GetObjectAttributes
                | Operation::GetObjectAcl
                | Operation::PutObjectAcl
                | Operation::GetObjectTagging
                | Operation::PutObjectTagging
                | Operation::DeleteObjectTagging
        )
}

/// Whether the operation lists the keys with a prefix.
pub(super) fn is_listing(op: Operation) -> bool {
    matches!(
        op,
        Operation::ListObjects
            | Operation::ListObjectsV2
            | Operation::ListObjectVersions
            | Operation::ListMultipartUploads
    )
}

/// Whether the ACL of a bucket can allow this read.
fn is_bucket_read(op: Operation) -> bool {
    matches!(
        op,
        Operation::HeadBucket
            | Operation::ListObjects
            | Operation::ListObjectsV2
            | Operation::ListObjectVersions
            | Operation::ListMultipartUploads
    )
}

/// Whether the ACL of a bucket can allow this write.
fn is_write(op: Operation) -> bool {
    makes_object(op)
        || matches!(
            op,
            Operation::DeleteObject
                | Operation::DeleteObjects
                | Operation::UploadPart
                | Operation::UploadPartCopy
                | Operation::CompleteMultipartUpload
                | Operation::AbortMultipartUpload
                | Operation::ListParts
        )
}

/// The access that public settings give to a sender without permission for the operation.
pub(super) fn allows(access: &Access<'_>) -> Option<Allowed> {
    let (op, row, is_signed) = (access.op, &access.bucket.row, access.sender.is_some());
    // Bucket settings cover current versions only. An older one may have been deleted or replaced on purpose.
    let is_current = !access.names_version();
    if is_object_read(op) {
        let public = row.public_read.value.as_ref().filter(|_| is_current && !is_restricted(row));
        if public.zip(access.key).is_some_and(|(public, key)| public.covers(key)) {
            return Some(Allowed::Everything);
        }
        return has_acls(row).then_some(Allowed::ByObject);
    }
    let acl = effective(row, row.acl.value);
    let locks = |(name, _): &(String, _)| name.starts_with("x-amz-object-lock-");
    let allowed = (is_bucket_read(op) && lets_read(acl, is_signed))
        || (is_write(op)
            && is_current
            && acl == Acl::PublicReadWrite
            // A stranger must not force the owner to keep an object.
            && !access.request.head.headers.iter().any(locks));
    allowed.then_some(Allowed::Everything)
}

pub(super) fn allows_object(access: &Access<'_>, acl: Acl) -> bool {
    let acl = effective(&access.bucket.row, acl);
    is_object_read(access.op) && lets_read(acl, access.sender.is_some())
}

pub(super) fn is_missing(code: Code) -> bool {
    matches!(code, Code::NoSuchKey | Code::NoSuchVersion | Code::MethodNotAllowed)
}
