//! The headers about ACLs and object ownership.

use mews_domain::bucket::public::has_acls;
use mews_store::table::{
    access::BucketRow,
    public::{Acl, Ownership},
};

use crate::{
    error::{Code, S3Error, access_denied},
    refusal::Refusal,
    request::{Operation, Request},
};

pub(crate) const ACL_HEADER: &str = "x-amz-acl";

/// Has no effect, because the owner of a bucket always owns its objects.
pub(crate) const OWNER_FULL_CONTROL: &str = "bucket-owner-full-control";

/// The canned ACLs, by their names on AWS.
const CANNED_ACLS: &[(&str, Acl)] = &[
    ("private", Acl::Private),
    ("public-read", Acl::PublicRead),
    ("public-read-write", Acl::PublicReadWrite),
    ("authenticated-read", Acl::AuthenticatedRead),
    ("bucket-owner-read", Acl::Private),
    (OWNER_FULL_CONTROL, Acl::Private),
];

/// The headers that grant a permission, each with its name in documents.
pub(crate) const GRANT_HEADERS: [(&str, &str); 5] = [
    ("x-amz-grant-full-control", "FULL_CONTROL"),
    ("x-amz-grant-read", "READ"),
    ("x-amz-grant-read-acp", "READ_ACP"),
    ("x-amz-grant-write", "WRITE"),
    ("x-amz-grant-write-acp", "WRITE_ACP"),
];

/// The canned ACLs of AWS for services that do not exist here.
const AWS_SERVICE_ACLS: &[&str] = &["aws-exec-read", "log-delivery-write"];

pub fn canned_name(acl: Acl) -> &'static str {
    CANNED_ACLS.iter().find(|(_, each)| *each == acl).map_or("private", |(name, _)| *name)
}

pub(crate) fn parse_canned(name: &str) -> Result<Acl, S3Error> {
    if AWS_SERVICE_ACLS.contains(&name) {
        return Err(S3Error::not_implemented(&format!("The ACL {name}")));
    }
    let found = CANNED_ACLS.iter().find(|(each, _)| *each == name);
    let unknown = || S3Error::invalid_argument(ACL_HEADER, name, "The canned ACL is unknown.");
    found.map(|(_, acl)| *acl).ok_or_else(unknown)
}

/// The ACL in a request's header, if any.
pub(crate) fn parse_acl_header(request: &Request) -> Result<Option<Acl>, S3Error> {
    let name = request.header_text(ACL_HEADER)?.filter(|name| !name.is_empty());
    name.map(parse_canned).transpose()
}

/// Whether the header grants a permission in the ACL that this operation sets.
pub(crate) fn is_grant_header(op: Operation, name: &str) -> bool {
    sets_acl(op) && GRANT_HEADERS.iter().any(|(header, _)| *header == name)
}

pub(crate) fn sets_acl(op: Operation) -> bool {
    op.creates_object()
        || matches!(op, Operation::CreateBucket | Operation::PutBucketAcl | Operation::PutObjectAcl)
}

/// Checks whether the bucket allows this ACL, for itself or for an object.
pub(crate) fn check_acl_allowed(row: &BucketRow, acl: Acl) -> Result<(), S3Error> {
    if !has_acls(row) {
        let message =
            "The bucket does not allow ACLs: its object ownership is BucketOwnerEnforced.";
        return Err(S3Error::new(Code::AccessControlListNotSupported, message));
    }
    let blocks_acls = row.public_access_block.value.is_some_and(|block| block.block_acls);
    if blocks_acls && acl != Acl::Private {
        return Err(access_denied("the public access block of the bucket refuses public ACLs.")
            .because(Refusal::BlockedByBucket));
    }
    Ok(())
}

/// The ACL of the object that a request creates.
pub(crate) fn parse_new_acl(request: &Request, row: &BucketRow) -> Result<Acl, S3Error> {
    let Some(acl) = parse_acl_header(request)? else { return Ok(Acl::Private) };
    if request.header(ACL_HEADER) == Some(OWNER_FULL_CONTROL.as_bytes()) {
        return Ok(acl);
    }
    check_acl_allowed(row, acl)?;
    Ok(acl)
}

pub(crate) const OWNERSHIPS: &[(&str, Ownership)] = &[
    ("BucketOwnerEnforced", Ownership::BucketOwnerEnforced),
    ("BucketOwnerPreferred", Ownership::BucketOwnerPreferred),
    ("ObjectWriter", Ownership::ObjectWriter),
];

/// The ownership of this name, also for `x-amz-object-ownership`.
pub fn parse_ownership(name: &str) -> Option<Ownership> {
    OWNERSHIPS.iter().find(|(each, _)| *each == name).map(|(_, ownership)| *ownership)
}
