//! Canned ACLs of buckets and objects: GetBucketAcl, PutBucketAcl, GetObjectAcl, PutObjectAcl, and the ACLs of new
//! buckets and objects.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/acl-overview.html>

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    access::{self, effective, has_acls},
    bucket::{list::Owner, setting},
    call::{Call, Response},
    error::{Code, S3Error},
    object::{get, marks},
    request::Request,
    xml,
};
use crate::{
    table::{access::BucketRow, public::Acl},
    task::Cx,
};

const HEADER: &str = "x-amz-acl";

const ROOT: &str = "AccessControlPolicy";

const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";

const AUTHENTICATED_USERS: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";

/// Has no effect, because the owner of a bucket always owns its objects.
const FOR_OWNER: &str = "bucket-owner-full-control";

/// The canned ACLs, by their names on AWS.
const CANNED: &[(&str, Acl)] = &[
    ("private", Acl::Private),
    ("public-read", Acl::PublicRead),
    ("public-read-write", Acl::PublicReadWrite),
    ("authenticated-read", Acl::AuthenticatedRead),
    ("bucket-owner-read", Acl::Private),
    (FOR_OWNER, Acl::Private),
];

/// The canned ACLs of AWS for services that do not exist here.
const FOR_SERVICES: &[&str] = &["aws-exec-read", "log-delivery-write"];

pub(crate) fn name(acl: Acl) -> &'static str {
    CANNED.iter().find(|(_, each)| *each == acl).map_or("private", |(name, _)| *name)
}

pub(crate) fn canned(name: &str) -> Result<Acl, S3Error> {
    if FOR_SERVICES.contains(&name) {
        return Err(S3Error::not_implemented(&format!("The ACL {name}")));
    }
    let found = CANNED.iter().find(|(each, _)| *each == name);
    let unknown = || S3Error::invalid_argument(HEADER, name, "The canned ACL is unknown.");
    found.map(|(_, acl)| *acl).ok_or_else(unknown)
}

/// The ACL in a request's header, if any.
fn of_header(request: &Request) -> Result<Option<Acl>, S3Error> {
    let name = request.header_text(HEADER)?.filter(|name| !name.is_empty());
    name.map(canned).transpose()
}

/// The ACL of the bucket that a request creates.
pub(crate) fn of_new_bucket(request: &Request) -> Result<Acl, S3Error> {
    Ok(of_header(request)?.unwrap_or_default())
}

/// The ACL of the object that a request creates.
pub(crate) fn of_new_object(call: &Call) -> Result<Acl, S3Error> {
    let Some(acl) = of_header(&call.request)? else { return Ok(Acl::Private) };
    if call.request.header(HEADER) == Some(FOR_OWNER.as_bytes()) {
        return Ok(acl);
    }
    check(&call.bucket().row, acl)?;
    Ok(acl)
}

/// Checks whether the bucket allows this ACL, for itself or for an object.
fn check(row: &BucketRow, acl: Acl) -> Result<(), S3Error> {
    if !has_acls(row) {
        let message =
            "The bucket does not allow ACLs: its object ownership is BucketOwnerEnforced.";
        return Err(S3Error::new(Code::AccessControlListNotSupported, message));
    }
    let blocks = row.public_access_block.value.is_some_and(|block| block.block_acls);
    if blocks && acl != Acl::Private {
        return Err(access::denied("the public access block of the bucket refuses public ACLs."));
    }
    Ok(())
}

pub(crate) async fn get_bucket_acl(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let row = setting::bucket_row(cx, call).await?;
    print(call, &row, row.acl.value)
}

pub(crate) async fn get_object_acl(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let stored = get::current(cx, call, &call.target(), false).await?;
    print(call, &call.bucket().row, stored.row.marks.acl.value)
}

pub(crate) async fn put_bucket_acl(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let (acl, now) = (requested(cx, call).await?, cx.now().wall);
    let call = &authorize_document(cx, call, acl)?;
    let change = |row: &mut BucketRow| {
        check(row, acl)?;
        row.acl.set(acl, now);
        Ok(())
    };
    setting::edit_bucket(cx, call, change).await?;
    Ok(Response::empty(200))
}

pub(crate) async fn put_object_acl(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let acl = requested(cx, call).await?;
    let call = &authorize_document(cx, call, acl)?;
    check(&call.bucket().row, acl)?;
    marks::change(cx, call, None, |marks, now| marks.acl.set(acl, now)).await?;
    Ok(Response::empty(200))
}

/// Authorises the request again with the document's ACL as its header, because policy conditions test the header.
fn authorize_document(cx: Cx, call: &Call, acl: Acl) -> Result<Call, S3Error> {
    let mut call = call.clone();
    if of_header(&call.request)?.is_none() {
        call.request.replace_header(HEADER, name(acl));
        call.allowed = call.access(cx).decide()?;
    }
    Ok(call)
}

/// The ACL in the header or in the body of a request.
async fn requested(cx: Cx, call: &Call) -> Result<Acl, S3Error> {
    let of_header = of_header(&call.request)?;
    call.open(cx)?;
    let document = cx.collect(call.request.op.document_max()).await?;
    match of_header {
        None if document.is_empty() => Err(S3Error::new(
            Code::MissingSecurityHeader,
            "Your request was missing a required header: send x-amz-acl, or an AccessControlPolicy as the body.",
        )),
        None => parse(&document, &Owner::of(call)),
        Some(_) if !document.is_empty() => Err(S3Error::new(
            Code::InvalidRequest,
            "This request does not support content: send either x-amz-acl or an AccessControlPolicy.",
        )),
        Some(acl) => Ok(acl),
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Policy {
    owner: Owner,
    access_control_list: Grants,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Grants {
    #[serde(default)]
    grant: Vec<Grant>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Grant {
    grantee: Grantee,
    permission: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Grantee {
    #[serde(rename = "@xmlns:xsi", default)]
    namespace: String,
    #[serde(rename = "@xsi:type", default)]
    kind: String,
    #[serde(rename = "ID", default, skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(rename = "DisplayName", default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(rename = "URI", default, skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    #[serde(rename = "EmailAddress", default, skip_serializing)]
    email: Option<String>,
}

/// Parses a document that means the same as a canned ACL.
fn parse(document: &[u8], owner: &Owner) -> Result<Acl, S3Error> {
    let policy: Policy = xml::parse_known(document, ROOT).map_err(|error| {
        S3Error::new(Code::MalformedACLError, "The XML you provided was not well-formed or did not validate against our published schema.")
            .because(error)
    })?;
    if policy.owner.id != owner.id {
        return Err(access::denied("the Owner of the ACL must be the one that a GET of it shows."));
    }
    let (mut all, mut authenticated) = (Vec::new(), Vec::new());
    for Grant { grantee, permission } in &policy.access_control_list.grant {
        if !["FULL_CONTROL", "READ", "WRITE", "READ_ACP", "WRITE_ACP"].contains(&&**permission) {
            let message = format!("The permission {permission} of the ACL is unknown.");
            return Err(S3Error::new(Code::MalformedACLError, message));
        }
        match (&grantee.id, grantee.group.as_deref(), &grantee.email) {
            (Some(id), None, None) if *id == owner.id => {}
            (None, Some(ALL_USERS), None) => all.push(&**permission),
            (None, Some(AUTHENTICATED_USERS), None) => authenticated.push(&**permission),
            _ => return Err(not_canned("A grant to a single user or another group")),
        }
    }
    all.sort_unstable();
    match (&all[..], &authenticated[..]) {
        ([], []) => Ok(Acl::Private),
        (["READ"], []) => Ok(Acl::PublicRead),
        (["READ", "WRITE"], []) => Ok(Acl::PublicReadWrite),
        ([], ["READ"]) => Ok(Acl::AuthenticatedRead),
        _ => Err(not_canned("An ACL that is not equal to a canned one")),
    }
}

fn not_canned(what: &str) -> S3Error {
    S3Error::not_implemented(&format!("{what} (use a bucket policy instead)"))
}

fn print(call: &Call, row: &BucketRow, acl: Acl) -> Result<Response, S3Error> {
    let document = to_xml(Owner::of(call), effective(row, acl))?;
    Ok(Response::xml(200, document))
}

fn to_xml(owner: Owner, acl: Acl) -> Result<Bytes, S3Error> {
    let groups: &[(&str, &str)] = match acl {
        Acl::Private => &[],
        Acl::PublicRead => &[(ALL_USERS, "READ")],
        Acl::PublicReadWrite => &[(ALL_USERS, "READ"), (ALL_USERS, "WRITE")],
        Acl::AuthenticatedRead => &[(AUTHENTICATED_USERS, "READ")],
    };
    let grant = |kind: &str, permission: &str| Grant {
        grantee: Grantee {
            namespace: "http://www.w3.org/2001/XMLSchema-instance".to_owned(),
            kind: kind.to_owned(),
            id: None,
            name: None,
            group: None,
            email: None,
        },
        permission: permission.to_owned(),
    };
    let mut grants: Vec<Grant> = groups
        .iter()
        .map(|(group, permission)| {
            let mut grant = grant("Group", permission);
            grant.grantee.group = Some((*group).to_owned());
            grant
        })
        .collect();
    let mut full = grant("CanonicalUser", "FULL_CONTROL");
    (full.grantee.id, full.grantee.name) =
        (Some(owner.id.clone()), Some(owner.display_name.clone()));
    grants.push(full);
    xml::to_xml(ROOT, &Policy { owner, access_control_list: Grants { grant: grants } })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner() -> Owner {
        Owner { id: "MK1".to_owned(), display_name: "laptop".to_owned() }
    }

    #[test]
    fn a_document_means_the_canned_acl_that_it_was_printed_for() {
        for acl in [Acl::Private, Acl::PublicRead, Acl::PublicReadWrite, Acl::AuthenticatedRead] {
            let document = to_xml(owner(), acl).expect("plain text");
            assert_eq!(parse(&document, &owner()), Ok(acl));
        }
    }

    #[test]
    fn a_document_with_other_grants_is_refused() {
        let with = |grantee: &str, permission: &str| {
            let document = format!(
                "<AccessControlPolicy><Owner><ID>MK1</ID></Owner><AccessControlList><Grant><Grantee>{grantee}</Grantee>\
                 <Permission>{permission}</Permission></Grant></AccessControlList></AccessControlPolicy>"
            );
            parse(document.as_bytes(), &owner()).map_err(|error| error.code)
        };
        let all = format!("<URI>{ALL_USERS}</URI>");
        assert_eq!(with("<ID>MK1</ID>", "FULL_CONTROL"), Ok(Acl::Private));
        assert_eq!(with(&all, "READ"), Ok(Acl::PublicRead));
        assert_eq!(with(&all, "WRITE"), Err(Code::NotImplemented));
        assert_eq!(with(&all, "READ_ACP"), Err(Code::NotImplemented));
        assert_eq!(with("<ID>MK2</ID>", "READ"), Err(Code::NotImplemented));
        assert_eq!(with("<EmailAddress>a@b.c</EmailAddress>", "READ"), Err(Code::NotImplemented));
        assert_eq!(with(&all, "LIST"), Err(Code::MalformedACLError));
        let stranger = Owner { id: "MK2".to_owned(), display_name: String::new() };
        let document = to_xml(stranger, Acl::Private).expect("plain text");
        assert_eq!(parse(&document, &owner()).map_err(|error| error.code), Err(Code::AccessDenied));
    }
}
