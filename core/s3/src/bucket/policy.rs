//! GetBucketPolicy, PutBucketPolicy, DeleteBucketPolicy, GetBucketPolicyStatus.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketPolicy.html>

use mews_cluster::task::Cx;
use mews_domain::{
    bucket::{find::RowSource, public::has_limited_website},
    policy::{BucketPolicy, SIZE_MAX, denials, is_public},
};
use mews_store::table::{access::BucketRow, public::Acl};
use serde::Serialize;

use super::setting;
use crate::{
    call::{Response, S3Call},
    error::{Code, S3Error, access_denied},
    refusal::Refusal,
    xml,
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PolicyStatusXml {
    is_public: bool,
}

/// Returns the document as it was sent.
pub(crate) async fn get_bucket_policy(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let row = setting::read_bucket_row(cx, call).await?;
    let answer = match row.policy.value.clone() {
        Some(policy) => Ok(Response::full(200, policy).header("content-type", "application/json")),
        None => Err(no_such_policy(call)),
    };
    setting::add_revision(call, &row.policy.value, answer)
}

pub(crate) async fn get_bucket_policy_status(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let row = setting::read_bucket_row(cx, call).await?;
    let is_public = match (is_public(&row), row.acl.value) {
        (None, Acl::Private) => return Err(no_such_policy(call)),
        (policy, acl) => policy == Some(true) || acl != Acl::Private,
    };
    Ok(Response::xml(200, xml::to_xml("PolicyStatus", &PolicyStatusXml { is_public })?))
}

pub(crate) async fn put_bucket_policy(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let document = call.read_document(cx).await?;
    let text = &mews_base::text::decode(&document).map_err(|it| malformed_policy(it.to_owned()))?;
    if text.len() > SIZE_MAX {
        return Err(malformed_policy(format!("it is longer than {SIZE_MAX} bytes")));
    }
    let bucket = call.bucket();
    let is_own =
        |name: &str| name == bucket.name || bucket.row.global_aliases().any(|each| each == name);
    let policy =
        BucketPolicy::parse(text, is_own).map_err(|error| malformed_policy(error.to_string()))?;
    if policy.needs_trusted_proxies() && cx.view().config.trusted_proxies.is_none() {
        return Err(malformed_policy(
            "aws:SourceIp, aws:SecureTransport and s3:TlsVersion need the option trusted_proxies \
             in the configuration of the nodes: the addresses of the proxies in front of them, or \
             an empty list"
                .to_owned(),
        ));
    }
    if let Some(fault) = denials::find_ineffective_deny(cx, &policy, RowSource::Quorum).await? {
        return Err(malformed_policy(fault));
    }
    let now = cx.now().wall;
    let change = |row: &mut BucketRow| {
        let blocks = row.public_access_block.value.is_some_and(|block| block.block_policy);
        if blocks && policy.is_public() {
            return Err(access_denied(
                "the public access block of the bucket refuses public policies.",
            )
            .because(Refusal::BlockedByBucket));
        }
        let new = Some(text.to_owned());
        setting::check_revision(call, &row.policy.value, &new)?;
        if !policy.publishes_objects() {
            check_website_is_unlimited(row)?;
        }
        row.policy.set(new, now);
        Ok(())
    };
    setting::edit_bucket(cx, call, change).await?;
    Ok(Response::empty(204))
}

pub(crate) async fn delete_bucket_policy(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let now = cx.now().wall;
    let change = |row: &mut BucketRow| {
        setting::check_revision(call, &row.policy.value, &None)?;
        check_website_is_unlimited(row)?;
        row.policy.set(None, now);
        row.policy.renew(now);
        Ok(())
    };
    setting::edit_bucket(cx, call, change).await?;
    Ok(Response::empty(204))
}

/// Refuses to remove the last statement that publishes objects while it limits a website. The edit
/// looks like a withdrawal of access, but the website would then serve all objects.
fn check_website_is_unlimited(row: &BucketRow) -> Result<(), S3Error> {
    if !has_limited_website(row) {
        return Ok(());
    }
    Err(S3Error::new(
        Code::InvalidBucketState,
        "The policy limits the website of this bucket, which would serve all objects without an \
         Allow of s3:GetObject for everybody. Remove the website first. To publish all objects, \
         first allow s3:GetObject to everybody for all of them.",
    ))
}

fn no_such_policy(call: &S3Call) -> S3Error {
    S3Error::new(Code::NoSuchBucketPolicy, "The bucket policy does not exist")
        .detail("BucketName", &call.bucket().name)
}

fn malformed_policy(what: String) -> S3Error {
    S3Error::new(Code::MalformedPolicy, format!("The policy is invalid: {what}."))
}
