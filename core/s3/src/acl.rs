//! Canned ACLs of buckets and objects: GetBucketAcl, PutBucketAcl, GetObjectAcl, PutObjectAcl, and
//! grants in headers.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/acl-overview.html>

use bytes::Bytes;
use mews_cluster::task::Cx;
use mews_domain::bucket::{find::ResolvedBucket, public::effective_acl};
use mews_store::table::{access::BucketRow, public::Acl};
use serde::{Deserialize, Serialize};

use crate::{
    bucket::setting,
    call::{OwnerXml, Response, S3Call},
    error::{Code, S3Error, access_denied},
    object::{get, tags_and_acl, version},
    refusal::Refusal,
    request::{
        Request,
        acl::{
            ACL_HEADER, GRANT_HEADERS, canned_name, check_acl_allowed, is_grant_header,
            parse_acl_header,
        },
    },
    xml,
};

const XML_ROOT: &str = "AccessControlPolicy";

const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";

const AUTHENTICATED_USERS: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";

/// Adds the canned ACL that means the same as the request's `x-amz-grant-*` headers, so that every
/// rule about ACLs applies to them. Fails if there is none. `sender` is the ID of the access key.
pub(super) fn translate_grant_headers(
    request: &mut Request,
    sender: Option<&str>,
    bucket: Option<&ResolvedBucket>,
) -> Result<(), S3Error> {
    let mut headers = request.head.headers.iter();
    if !headers.any(|(name, value)| is_grant_header(request.op, name) && !value.is_empty()) {
        return Ok(());
    }
    if request.is_acl_translated {
        // With newer rows, the owner may differ.
        request.replace_header(ACL_HEADER, "");
    } else if parse_acl_header(request)?.is_some() {
        return Err(S3Error::invalid_request(
            "Specifying both Canned ACLs and Header Grants is not allowed",
        ));
    }
    let mut grants = Vec::new();
    for (header, permission) in GRANT_HEADERS {
        let list = request.header_text(header)?.unwrap_or_default();
        for text in list.split(',').map(str::trim).filter(|text| !text.is_empty()) {
            let message = "A grantee must look like this: id=\"ID\" or uri=\"URI\".";
            let grantee = parse_grantee(text)
                .ok_or_else(|| S3Error::invalid_argument(header, text, message))?;
            grants.push(Grant { grantee, permission: permission.to_owned() });
        }
    }
    // The same owner as in `OwnerXml::of`.
    let creator = bucket.and_then(|bucket| bucket.row.owner.as_ref()).map(|(id, _)| id.as_str());
    let owner = sender.map(|sender| creator.unwrap_or(sender).to_owned());
    let owner = owner.or_else(|| bucket.map(|bucket| bucket.id.to_string())).unwrap_or_default();
    request.replace_header(ACL_HEADER, canned_name(find_canned(&grants, &owner)?));
    request.is_acl_translated = true;
    Ok(())
}

/// Parses a grantee of a header: `id=…`, `uri=…` or `emailAddress=…`, with or without quotes.
fn parse_grantee(text: &str) -> Option<Grantee> {
    let (kind, name) = text.split_once('=')?;
    let name = Some(name.trim().trim_matches('"').to_owned());
    match kind.trim().to_ascii_lowercase().as_str() {
        "id" => Some(Grantee { id: name, ..Grantee::default() }),
        "uri" => Some(Grantee { group: name, ..Grantee::default() }),
        "emailaddress" => Some(Grantee { email: name, ..Grantee::default() }),
        _ => None,
    }
}

pub(crate) async fn get_bucket_acl(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let row = setting::read_bucket_row(cx, call).await?;
    build_response(call, &row, row.acl.value)
}

pub(crate) async fn get_object_acl(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let target = call.target();
    let stored = get::read_authorized(cx, call, &target, false).await?;
    let response = build_response(call, &call.bucket().row, stored.row.attrs.acl.value)?;
    Ok(version::add_read_id(response, &target, &stored.row))
}

pub(crate) async fn put_bucket_acl(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let acl = read_requested_acl(cx, call).await?;
    let now = cx.now().wall;
    let call = &authorize_document(cx, call, acl)?;
    let change = |row: &mut BucketRow| {
        check_acl_allowed(row, acl)?;
        row.acl.set(acl, now);
        if acl == Acl::Private {
            row.acl.renew(now);
        }
        Ok(())
    };
    setting::edit_bucket(cx, call, change).await?;
    Ok(Response::empty(200))
}

pub(crate) async fn put_object_acl(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let acl = read_requested_acl(cx, call).await?;
    let call = &authorize_document(cx, call, acl)?;
    check_acl_allowed(&call.bucket().row, acl)?;
    let row =
        tags_and_acl::update_attrs(cx, call, None, |attrs, now| attrs.acl.set(acl, now)).await?;
    Ok(version::add_read_id(Response::empty(200), &call.target(), &row))
}

/// A header such as `bucket-owner-full-control` stays, because it is not the name of its ACL.
fn authorize_document(cx: &Cx, call: &S3Call, acl: Acl) -> Result<S3Call, S3Error> {
    match parse_acl_header(&call.request)? {
        Some(_) => Ok(call.clone()),
        None => call.authorize_as_headers(cx, &[(ACL_HEADER, canned_name(acl))]),
    }
}

/// The ACL in the header or in the body of a request.
async fn read_requested_acl(cx: &Cx, call: &S3Call) -> Result<Acl, S3Error> {
    let header_acl = parse_acl_header(&call.request)?;
    let document = call.read_optional_document(cx).await?;
    match header_acl {
        None if document.is_empty() => Err(S3Error::new(
            Code::MissingSecurityHeader,
            "Your request was missing a required header: send x-amz-acl, or an AccessControlPolicy \
             as the body.",
        )),
        None => parse_document(&document, &OwnerXml::of(call)),
        Some(_) if !document.is_empty() => Err(S3Error::invalid_request(
            "This request does not support content: send either x-amz-acl or an \
             AccessControlPolicy.",
        )),
        Some(acl) => Ok(acl),
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct AclXml {
    owner: OwnerXml,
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

#[derive(Default, Serialize, Deserialize)]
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
fn parse_document(document: &[u8], owner: &OwnerXml) -> Result<Acl, S3Error> {
    let policy: AclXml = xml::parse_strict(document, XML_ROOT).map_err(|error| {
        if error.code == Code::NotImplemented {
            return error;
        }
        S3Error::new(
            Code::MalformedACLError,
            "The XML you provided was not well-formed or did not validate against our published \
             schema.",
        )
        .with_cause(error)
    })?;
    if policy.owner.id != owner.id {
        return Err(access_denied("the Owner of the ACL must be the one that a GET of it shows.")
            .because(Refusal::WrongOwner));
    }
    find_canned(&policy.access_control_list.grant, &owner.id)
}

/// The canned ACL that means the same as these grants. The owner, which has this ID, always has
/// full control.
fn find_canned(grants: &[Grant], owner: &str) -> Result<Acl, S3Error> {
    let mut all = Vec::new();
    let mut authenticated = Vec::new();
    for Grant { grantee, permission } in grants {
        if !GRANT_HEADERS.iter().any(|(_, known)| known == permission) {
            let message = format!("The permission {permission} of the ACL is unknown.");
            return Err(S3Error::new(Code::MalformedACLError, message));
        }
        match (&grantee.id, grantee.group.as_deref(), &grantee.email) {
            (Some(id), None, None) if id == owner => {}
            (None, Some(ALL_USERS), None) => all.push(&**permission),
            (None, Some(AUTHENTICATED_USERS), None) => authenticated.push(&**permission),
            _ => return Err(not_canned_error("A grant to a single user or another group")),
        }
    }
    // Tools add a grant to the ACL that they have read, even if it is there already.
    all.sort_unstable();
    all.dedup();
    authenticated.dedup();
    match (&all[..], &authenticated[..]) {
        ([], []) => Ok(Acl::Private),
        (["READ"], []) => Ok(Acl::PublicRead),
        (["READ", "WRITE"], []) => Ok(Acl::PublicReadWrite),
        ([], ["READ"]) => Ok(Acl::AuthenticatedRead),
        _ => Err(not_canned_error("An ACL that is not equal to a canned one")),
    }
}

fn not_canned_error(what: &str) -> S3Error {
    S3Error::not_implemented(&format!("{what} (use a bucket policy instead)"))
}

fn build_response(call: &S3Call, row: &BucketRow, acl: Acl) -> Result<Response, S3Error> {
    let document = to_xml(OwnerXml::of(call), effective_acl(row, acl))?;
    Ok(Response::xml(200, document))
}

fn to_xml(owner: OwnerXml, acl: Acl) -> Result<Bytes, S3Error> {
    let groups: &[(&str, &str)] = match acl {
        Acl::Private => &[],
        Acl::PublicRead => &[(ALL_USERS, "READ")],
        Acl::PublicReadWrite => &[(ALL_USERS, "READ"), (ALL_USERS, "WRITE")],
        Acl::AuthenticatedRead => &[(AUTHENTICATED_USERS, "READ")],
    };
    let grant = |kind: &str, permission: &str, grantee| {
        let namespace = "http://www.w3.org/2001/XMLSchema-instance".to_owned();
        let grantee = Grantee { namespace, kind: kind.to_owned(), ..grantee };
        Grant { grantee, permission: permission.to_owned() }
    };
    let of_groups = groups.iter().map(|(group, permission)| {
        grant(
            "Group",
            permission,
            Grantee { group: Some((*group).to_owned()), ..Grantee::default() },
        )
    });
    let id = Some(owner.id.clone());
    let name = Some(owner.display_name.clone());
    let full = grant("CanonicalUser", "FULL_CONTROL", Grantee { id, name, ..Grantee::default() });
    let grants = of_groups.chain([full]).collect();
    xml::to_xml(XML_ROOT, &AclXml { owner, access_control_list: Grants { grant: grants } })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_owner() -> OwnerXml {
        OwnerXml { id: "MK1".to_owned(), display_name: "laptop".to_owned() }
    }

    #[test]
    fn canned_acls_round_trip_through_xml() {
        for acl in [Acl::Private, Acl::PublicRead, Acl::PublicReadWrite, Acl::AuthenticatedRead] {
            let document = to_xml(sample_owner(), acl).expect("plain text");
            assert_eq!(parse_document(&document, &sample_owner()), Ok(acl));
        }
    }

    #[test]
    fn acl_document_with_non_canned_grants_is_refused() {
        let with = |grantee: &str, permission: &str| {
            let document = format!(
                "<AccessControlPolicy><Owner><ID>MK1</ID></Owner><AccessControlList><Grant>\
                 <Grantee>{grantee}</Grantee><Permission>{permission}</Permission></Grant></\
                 AccessControlList></AccessControlPolicy>"
            );
            parse_document(document.as_bytes(), &sample_owner()).map_err(|error| error.code)
        };
        let all = format!("<URI>{ALL_USERS}</URI>");
        assert_eq!(with("<ID>MK1</ID>", "FULL_CONTROL"), Ok(Acl::Private));
        assert_eq!(with(&all, "READ"), Ok(Acl::PublicRead));
        assert_eq!(with(&all, "WRITE"), Err(Code::NotImplemented));
        assert_eq!(with(&all, "READ_ACP"), Err(Code::NotImplemented));
        assert_eq!(with("<ID>MK2</ID>", "READ"), Err(Code::NotImplemented));
        assert_eq!(with("<EmailAddress>a@b.c</EmailAddress>", "READ"), Err(Code::NotImplemented));
        assert_eq!(with(&all, "LIST"), Err(Code::MalformedACLError));
        let again =
            format!("{all}</Grantee><Permission>READ</Permission></Grant><Grant><Grantee>{all}");
        assert_eq!(with(&again, "READ"), Ok(Acl::PublicRead));
        let stranger = OwnerXml { id: "MK2".to_owned(), display_name: String::new() };
        let document = to_xml(stranger, Acl::Private).expect("plain text");
        assert_eq!(
            parse_document(&document, &sample_owner()).map_err(|error| error.code),
            Err(Code::AccessDenied)
        );
    }
}
