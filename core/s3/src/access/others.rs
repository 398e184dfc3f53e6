//! Access without a key permission: by the ACLs of a bucket and its objects, and by its public
//! prefixes.

use mews_domain::bucket::public::{effective_acl, has_acls, is_restricted};
use mews_store::table::public::Acl;

use super::{AccessCheck, AccessGrant};
use crate::{error::Code, request::Operation};

fn acl_allows_read(acl: Acl, is_signed: bool) -> bool {
    match acl {
        Acl::Private => false,
        Acl::PublicRead | Acl::PublicReadWrite => true,
        Acl::AuthenticatedRead => is_signed,
    }
}

/// Whether the ACL of an object can allow this operation.
pub(super) fn is_object_read(op: Operation) -> bool {
    matches!(op, Operation::GetObject | Operation::HeadObject)
}

/// Whether the operation reads its object's row first, so that a policy can use the object's tags.
pub(super) fn reads_object_row(op: Operation) -> bool {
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

/// Whether the ACL of a bucket can allow this write.
fn is_bucket_write(op: Operation) -> bool {
    op.creates_object()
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
pub(super) fn find_public_grant(access: &AccessCheck<'_>) -> Option<AccessGrant> {
    let op = access.op;
    let row = &access.bucket.row;
    let is_signed = access.sender.is_some();
    // Bucket settings cover current versions only. An older one may have been deleted or replaced
    // on purpose.
    let is_current = !access.names_version();
    if is_object_read(op) {
        let public = row.public_read.value.as_ref().filter(|_| is_current && !is_restricted(row));
        if public.zip(access.key).is_some_and(|(public, key)| public.covers(key)) {
            return Some(AccessGrant::Everything);
        }
        return has_acls(row).then_some(AccessGrant::ByObject);
    }
    let acl = effective_acl(row, row.acl.value);
    let is_lock_header = |(name, _): &(String, _)| name.starts_with("x-amz-object-lock-");
    let is_bucket_read = op.is_listing() || op == Operation::HeadBucket;
    let allowed = (is_bucket_read && acl_allows_read(acl, is_signed))
        || (is_bucket_write(op)
            && is_current
            && acl == Acl::PublicReadWrite
            // A stranger must not force the owner to keep an object.
            && !access.request.head.headers.iter().any(is_lock_header));
    allowed.then_some(AccessGrant::Everything)
}

pub(super) fn object_acl_allows(access: &AccessCheck<'_>, acl: Acl) -> bool {
    let acl = effective_acl(&access.bucket.row, acl);
    is_object_read(access.op) && acl_allows_read(acl, access.sender.is_some())
}

pub(super) fn is_not_found(code: Code) -> bool {
    matches!(code, Code::NoSuchKey | Code::NoSuchVersion | Code::MethodNotAllowed)
}
