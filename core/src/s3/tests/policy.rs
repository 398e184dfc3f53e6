//! Bucket policies.

use super::put;
use crate::testing::{Ask, Host};

const DENIED: &str = "403 AccessDenied";

/// Sets a policy with these statements. Each has `Effect`, `Action` and further members.
fn set(host: &mut Host, statements: &[(&str, &str, &str, &str)]) -> String {
    let statement = |(effect, action, resource, rest): &(&str, &str, &str, &str)| {
        format!(
            r#"{{"Effect": "{effect}", "Principal": {{"AWS": ["*"]}}, "Action": "s3:{action}",
            "Resource": "arn:aws:s3:::bucket{resource}"{rest}}}"#
        )
    };
    let statements: Vec<String> = statements.iter().map(statement).collect();
    let policy = format!(r#"{{"Version": "2012-10-17", "Statement": [{}]}}"#, statements.join(","));
    host.ask(Ask::put("/bucket?policy", policy)).outcome()
}

fn nobody(host: &mut Host, method: &str, target: &str) -> String {
    host.ask(Ask::new(method, target).anonymous()).outcome()
}

#[test]
fn a_policy_opens_a_bucket_as_mc_does() {
    let mut host = Host::new();
    put(&mut host, "/bucket/k", "x");
    assert_eq!(host.ask(Ask::get("/bucket?policy")).outcome(), "404 NoSuchBucketPolicy");
    assert_eq!(nobody(&mut host, "GET", "/bucket/k"), DENIED);
    assert_eq!(set(&mut host, &[("Allow", "GetObject", "/*", "")]), "204");
    assert_eq!(nobody(&mut host, "GET", "/bucket/k"), "200");
    // Without permission to list, a client does not learn which keys exist.
    assert_eq!(nobody(&mut host, "GET", "/bucket/none"), DENIED);
    let download = [
        ("Allow", "GetBucketLocation", "", ""),
        ("Allow", "ListBucket", "", ""),
        ("Allow", "GetObject", "/*", ""),
    ];
    assert_eq!(set(&mut host, &download), "204");
    for (method, target, expected) in [
        ("GET", "/bucket?location", "200"),
        ("GET", "/bucket?list-type=2", "200"),
        ("GET", "/bucket/none", "404 NoSuchKey"),
        ("PUT", "/bucket/k", DENIED),
        ("GET", "/bucket?policy", DENIED),
    ] {
        assert_eq!(nobody(&mut host, method, target), expected, "{method} {target}");
    }
    let status = host.ask(Ask::get("/bucket?policyStatus"));
    assert_eq!(status.element("IsPublic"), Some("true"));
    assert_eq!(set(&mut host, &[("Allow", "PutObject", "/in/*", "")]), "204");
    assert_eq!(host.ask(Ask::put("/bucket/in/k", "new").anonymous()).outcome(), "200");
    // An ACL needs a permission of its own.
    let public = Ask::put("/bucket/in/k", "x").header("x-amz-acl", "public-read");
    assert_eq!(host.ask(public.anonymous()).outcome(), DENIED);
    assert_eq!(host.ask(Ask::new("DELETE", "/bucket?policy")).outcome(), "204");
    assert_eq!(nobody(&mut host, "PUT", "/bucket/in/k"), DENIED);
}

#[test]
fn a_denial_is_for_the_owner_too_who_can_lift_it() {
    let mut host = Host::new();
    put(&mut host, "/bucket/k", "x");
    assert_eq!(set(&mut host, &[("Deny", "*", "*", "")]), "204");
    for (method, target) in [
        ("GET", "/bucket/k"),
        ("PUT", "/bucket/k"),
        ("GET", "/bucket"),
        ("HEAD", "/bucket"),
        ("GET", "/bucket?acl"),
    ] {
        let outcome = host.ask(Ask::new(method, target)).outcome();
        assert_eq!(outcome[..3], DENIED[..3], "{method} {target}");
    }
    assert_eq!(host.ask(Ask::get("/bucket?policy")).outcome(), "200");
    assert_eq!(host.ask(Ask::new("DELETE", "/bucket?policy")).outcome(), "204");
    assert_eq!(host.ask(Ask::get("/bucket/k")).outcome(), "200");
}

#[test]
fn objects_are_open_by_their_tags() {
    let mut host = Host::new();
    for (key, class) in [("open", "a"), ("closed", "b")] {
        let ask = Ask::put(&format!("/bucket/{key}"), "x");
        assert_eq!(
            host.ask(ask.header("x-amz-tagging", format!("class={class}"))).outcome(),
            "200"
        );
    }
    let tag = r#", "Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "a"}}"#;
    assert_eq!(set(&mut host, &[("Allow", "GetObject", "/*", tag)]), "204");
    assert_eq!(nobody(&mut host, "GET", "/bucket/open"), "200");
    assert_eq!(nobody(&mut host, "GET", "/bucket/closed"), DENIED);
    assert_eq!(nobody(&mut host, "GET", "/bucket/none"), DENIED);
    assert_eq!(set(&mut host, &[("Deny", "GetObject", "/*", tag)]), "204");
    assert_eq!(host.ask(Ask::get("/bucket/open")).outcome(), DENIED);
    assert_eq!(host.ask(Ask::get("/bucket/closed")).outcome(), "200");
    let copy = Ask::new("PUT", "/bucket/copy").header("x-amz-copy-source", "/bucket/open");
    assert_eq!(host.ask(copy).outcome(), DENIED);
}

#[test]
fn new_tags_can_be_limited() {
    let mut host = Host::new();
    put(&mut host, "/bucket/k", "x");
    let other = r#", "Condition": {"ForAnyValue:StringNotEquals": {"s3:RequestObjectTagKeys": ["a", "b"]}}"#;
    assert_eq!(set(&mut host, &[("Deny", "PutObjectTagging", "/*", other)]), "204");
    let mut tag = |key: &str| {
        let document =
            format!("<Tagging><TagSet><Tag><Key>{key}</Key><Value/></Tag></TagSet></Tagging>");
        host.ask(Ask::put("/bucket/k?tagging", document).digested()).outcome()
    };
    assert_eq!(tag("a"), "200");
    assert_eq!(tag("c"), DENIED);
    let with = |tags: &str| Ask::put("/bucket/k", "x").header("x-amz-tagging", tags);
    assert_eq!(host.ask(with("a=1&b=2")).outcome(), "200");
    assert_eq!(host.ask(with("a=1&c=2")).outcome(), DENIED);
}

#[test]
fn each_key_of_delete_objects_is_decided() {
    let mut host = Host::new();
    put(&mut host, "/bucket/k", "x");
    put(&mut host, "/bucket/kept/k", "x");
    assert_eq!(set(&mut host, &[("Deny", "DeleteObject", "/kept/*", "")]), "204");
    let both = "<Delete><Object><Key>k</Key></Object><Object><Key>kept/k</Key></Object></Delete>";
    let reply = host.ask(Ask::new("POST", "/bucket?delete").body(both).digested());
    assert_eq!(reply.outcome(), "200");
    assert_eq!(reply.elements("Key"), ["k", "kept/k"]);
    assert_eq!(reply.element("Code"), Some("AccessDenied"));
    assert_eq!(host.ask(Ask::get("/bucket/kept/k")).outcome(), "200");
    assert_eq!(host.ask(Ask::get("/bucket/k")).outcome(), "404 NoSuchKey");
}

#[test]
fn public_policies_can_be_blocked() {
    let mut host = Host::new();
    put(&mut host, "/bucket/k", "x");
    let block = |host: &mut Host, switch: &str| {
        let root = "PublicAccessBlockConfiguration";
        let document = format!("<{root}><{switch}>true</{switch}></{root}>");
        assert_eq!(host.ask(Ask::put("/bucket?publicAccessBlock", document)).outcome(), "200");
    };
    assert_eq!(set(&mut host, &[("Allow", "GetObject", "/*", "")]), "204");
    block(&mut host, "BlockPublicPolicy");
    assert_eq!(set(&mut host, &[("Allow", "GetObject", "/*", "")]), DENIED);
    assert_eq!(nobody(&mut host, "GET", "/bucket/k"), "200");
    block(&mut host, "RestrictPublicBuckets");
    assert_eq!(nobody(&mut host, "GET", "/bucket/k"), DENIED);
}

#[test]
fn a_policy_that_needs_the_proxies_needs_their_names() {
    let mut host = Host::new();
    let tls = r#", "Condition": {"Bool": {"aws:SecureTransport": "false"}}"#;
    let deny = [("Deny", "GetObject", "/*", tls)];
    let policy = set(&mut host, &deny);
    assert_eq!(policy, "400 MalformedPolicy");
    host.view_mut().config.trusted_proxies = Some(Vec::new());
    assert_eq!(set(&mut host, &deny), "204");
    assert_eq!(host.ask(Ask::get("/bucket/k")).outcome(), DENIED);
}

#[test]
fn no_other_way_leads_around_a_denial() {
    let mut host = Host::new();
    let tagged = Ask::put("/bucket/k", "x").header("x-amz-tagging", "a=1");
    assert_eq!(host.ask(tagged).outcome(), "200");
    assert_eq!(set(&mut host, &[("Deny", "DeleteObject", "/*", "")]), "204");
    let null = Ask::new("DELETE", "/bucket/k?versionId=null");
    assert_eq!(host.ask(null).outcome(), DENIED);
    assert_eq!(set(&mut host, &[("Deny", "PutObjectTagging", "/*", "")]), "204");
    let copy = || Ask::new("PUT", "/bucket/copy").header("x-amz-copy-source", "/bucket/k");
    assert_eq!(host.ask(copy()).outcome(), DENIED, "the tags come along");
    let without = copy().header("x-amz-tagging-directive", "REPLACE");
    assert_eq!(host.ask(without).outcome(), "200");
    let website = "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>";
    assert_eq!(host.ask(Ask::put("/bucket?website", website).digested()).outcome(), "200");
    let page = || Ask::get("/k").to("bucket");
    assert_eq!(host.browse(page()).status, 200);
    assert_eq!(set(&mut host, &[("Deny", "GetObject", "/k", "")]), "204");
    assert_eq!(host.browse(page()).status, 403);
    // A public policy does not let anonymous clients take over the bucket.
    assert_eq!(set(&mut host, &[("Allow", "*", "*", "")]), "204");
    assert_eq!(nobody(&mut host, "DELETE", "/bucket?policy"), DENIED);
}

/// The parts of an upload do not have the header, and are encrypted like the upload.
#[test]
fn a_policy_that_requires_encryption_allows_the_parts_of_encrypted_uploads() {
    let mut host = Host::new();
    let config = &mut host.view_mut().config;
    config.encryption_keys = vec![crate::view::EncryptionKey::new([9; 32])];
    let missing = r#", "Condition": {"Null": {"s3:x-amz-server-side-encryption": "true"}}"#;
    assert_eq!(set(&mut host, &[("Deny", "PutObject", "/*", missing)]), "204");
    let create = Ask::new("POST", "/bucket/k?uploads");
    assert_eq!(host.ask(create).outcome(), DENIED);
    let create = Ask::new("POST", "/bucket/k?uploads");
    let reply = host.ask(create.header("x-amz-server-side-encryption", "AES256"));
    let upload = reply.element("UploadId").expect("an id").to_owned();
    let part = Ask::put(&format!("/bucket/k?partNumber=1&uploadId={upload}"), "x");
    assert_eq!(host.ask(part).outcome(), "200");
}

#[test]
fn a_copy_source_is_the_same_in_every_spelling() {
    let mut host = Host::new();
    put(&mut host, "/bucket/secret/k", "x");
    let source = r#", "Condition": {"StringLike": {"s3:x-amz-copy-source": "bucket/secret/*"}}"#;
    assert_eq!(set(&mut host, &[("Deny", "PutObject", "/*", source)]), "204");
    for spelling in ["bucket/secret/k", "/bucket/secret/k", "bucket%2Fsecret%2Fk"] {
        let copy = Ask::new("PUT", "/bucket/copy").header("x-amz-copy-source", spelling);
        assert_eq!(host.ask(copy).outcome(), DENIED, "{spelling}");
    }
}
