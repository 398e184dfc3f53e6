//! Bucket policies.

use mews_core::testing::{Host, Req};

use super::put_ok;

const DENIED: &str = "403 AccessDenied";

/// Sets a policy with these statements. Each has `Effect`, `Action` and further members.
fn put_policy(host: &mut Host, statements: &[(&str, &str, &str, &str)]) -> String {
    let statement = |(effect, action, resource, rest): &(&str, &str, &str, &str)| {
        format!(
            r#"{{"Effect": "{effect}", "Principal": {{"AWS": ["*"]}}, "Action": "s3:{action}",
            "Resource": "arn:aws:s3:::bucket{resource}"{rest}}}"#
        )
    };
    let statements: Vec<String> = statements.iter().map(statement).collect();
    let policy = format!(r#"{{"Version": "2012-10-17", "Statement": [{}]}}"#, statements.join(","));
    host.send(Req::put("/bucket?policy", policy)).outcome()
}

fn send_anon(host: &mut Host, method: &str, target: &str) -> String {
    host.send(Req::new(method, target).anonymous()).outcome()
}

#[test]
fn policy_is_stored_without_its_byte_order_mark() {
    let mut host = Host::new();
    assert_eq!(put_policy(&mut host, &[("Allow", "GetObject", "/*", "")]), "204");
    let clean = host.send(Req::get("/bucket?policy")).text().replace("/*", "/a");
    assert_eq!(host.send(Req::put("/bucket?policy", format!("\u{feff}{clean}"))).status, 204);
    assert_eq!(host.send(Req::get("/bucket?policy")).text(), clean);
}

#[test]
fn minio_client_style_policies_allow_anonymous_access() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    assert_eq!(host.send(Req::get("/bucket?policy")).outcome(), "404 NoSuchBucketPolicy");
    assert_eq!(send_anon(&mut host, "GET", "/bucket/k"), DENIED);
    assert_eq!(put_policy(&mut host, &[("Allow", "GetObject", "/*", "")]), "204");
    assert_eq!(send_anon(&mut host, "GET", "/bucket/k"), "200");
    // Without permission to list, a client does not learn which keys exist.
    assert_eq!(send_anon(&mut host, "GET", "/bucket/none"), DENIED);
    let download = [
        ("Allow", "GetBucketLocation", "", ""),
        ("Allow", "ListBucket", "", ""),
        ("Allow", "GetObject", "/*", ""),
    ];
    assert_eq!(put_policy(&mut host, &download), "204");
    for (method, target, expected) in [
        ("GET", "/bucket?location", "200"),
        ("GET", "/bucket?list-type=2", "200"),
        ("GET", "/bucket/none", "404 NoSuchKey"),
        ("PUT", "/bucket/k", DENIED),
        ("GET", "/bucket?policy", DENIED),
    ] {
        assert_eq!(send_anon(&mut host, method, target), expected, "{method} {target}");
    }
    let status = host.send(Req::get("/bucket?policyStatus"));
    assert_eq!(status.element("IsPublic"), Some("true"));
    assert_eq!(put_policy(&mut host, &[("Allow", "PutObject", "/in/*", "")]), "204");
    assert_eq!(host.send(Req::put("/bucket/in/k", "new").anonymous()).outcome(), "200");
    // An ACL needs a permission of its own.
    let public = Req::put("/bucket/in/k", "x").header("x-amz-acl", "public-read");
    assert_eq!(host.send(public.anonymous()).outcome(), DENIED);
    assert_eq!(host.send(Req::new("DELETE", "/bucket?policy")).outcome(), "204");
    assert_eq!(send_anon(&mut host, "PUT", "/bucket/in/k"), DENIED);
}

#[test]
fn deny_applies_to_the_owner_who_can_still_delete_the_policy() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    assert_eq!(put_policy(&mut host, &[("Deny", "*", "*", "")]), "204");
    for (method, target) in [
        ("GET", "/bucket/k"),
        ("PUT", "/bucket/k"),
        ("GET", "/bucket"),
        ("HEAD", "/bucket"),
        ("GET", "/bucket?acl"),
    ] {
        let outcome = host.send(Req::new(method, target)).outcome();
        assert_eq!(outcome[..3], DENIED[..3], "{method} {target}");
    }
    assert_eq!(host.send(Req::get("/bucket?policy")).outcome(), "200");
    assert_eq!(host.send(Req::new("DELETE", "/bucket?policy")).outcome(), "204");
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "200");
}

#[test]
fn policy_allows_or_denies_reads_by_object_tags() {
    let mut host = Host::new();
    for (key, class) in [("open", "a"), ("closed", "b")] {
        let req = Req::put(&format!("/bucket/{key}"), "x");
        assert_eq!(
            host.send(req.header("x-amz-tagging", format!("class={class}"))).outcome(),
            "200"
        );
    }
    let tag = r#", "Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "a"}}"#;
    assert_eq!(put_policy(&mut host, &[("Allow", "GetObject", "/*", tag)]), "204");
    assert_eq!(send_anon(&mut host, "GET", "/bucket/open"), "200");
    assert_eq!(send_anon(&mut host, "GET", "/bucket/closed"), DENIED);
    assert_eq!(send_anon(&mut host, "GET", "/bucket/none"), DENIED);
    assert_eq!(put_policy(&mut host, &[("Deny", "GetObject", "/*", tag)]), "204");
    assert_eq!(host.send(Req::get("/bucket/open")).outcome(), DENIED);
    assert_eq!(host.send(Req::get("/bucket/closed")).outcome(), "200");
    let copy = Req::new("PUT", "/bucket/copy").header("x-amz-copy-source", "/bucket/open");
    assert_eq!(host.send(copy).outcome(), DENIED);
}

#[test]
fn policy_can_restrict_request_tag_keys() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    let other = r#", "Condition": {"ForAnyValue:StringNotEquals": {"s3:RequestObjectTagKeys": ["a", "b"]}}"#;
    assert_eq!(put_policy(&mut host, &[("Deny", "PutObjectTagging", "/*", other)]), "204");
    let mut tag = |key: &str| {
        let document =
            format!("<Tagging><TagSet><Tag><Key>{key}</Key><Value/></Tag></TagSet></Tagging>");
        host.send(Req::put("/bucket/k?tagging", document).with_md5()).outcome()
    };
    assert_eq!(tag("a"), "200");
    assert_eq!(tag("c"), DENIED);
    let with = |tags: &str| Req::put("/bucket/k", "x").header("x-amz-tagging", tags);
    assert_eq!(host.send(with("a=1&b=2")).outcome(), "200");
    assert_eq!(host.send(with("a=1&c=2")).outcome(), DENIED);
}

#[test]
fn delete_objects_authorizes_each_key_separately() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    put_ok(&mut host, "/bucket/kept/k", "x");
    assert_eq!(put_policy(&mut host, &[("Deny", "DeleteObject", "/kept/*", "")]), "204");
    let both = "<Delete><Object><Key>k</Key></Object><Object><Key>kept/k</Key></Object></Delete>";
    let reply = host.send(Req::new("POST", "/bucket?delete").body(both).with_md5());
    assert_eq!(reply.outcome(), "200");
    assert_eq!(reply.elements("Key"), ["k", "kept/k"]);
    assert_eq!(reply.element("Code"), Some("AccessDenied"));
    assert_eq!(host.send(Req::get("/bucket/kept/k")).outcome(), "200");
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchKey");
}

#[test]
fn public_policies_can_be_blocked() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    let block = |host: &mut Host, switch: &str| {
        let root = "PublicAccessBlockConfiguration";
        let document = format!("<{root}><{switch}>true</{switch}></{root}>");
        assert_eq!(host.send(Req::put("/bucket?publicAccessBlock", document)).outcome(), "200");
    };
    assert_eq!(put_policy(&mut host, &[("Allow", "GetObject", "/*", "")]), "204");
    block(&mut host, "BlockPublicPolicy");
    assert_eq!(put_policy(&mut host, &[("Allow", "GetObject", "/*", "")]), DENIED);
    assert_eq!(send_anon(&mut host, "GET", "/bucket/k"), "200");
    block(&mut host, "RestrictPublicBuckets");
    assert_eq!(send_anon(&mut host, "GET", "/bucket/k"), DENIED);
}

#[test]
fn secure_transport_condition_requires_trusted_proxies() {
    let mut host = Host::new();
    let tls = r#", "Condition": {"Bool": {"aws:SecureTransport": "false"}}"#;
    let deny = [("Deny", "GetObject", "/*", tls)];
    let policy = put_policy(&mut host, &deny);
    assert_eq!(policy, "400 MalformedPolicy");
    host.view_mut().config.trusted_proxies = Some(Vec::new());
    assert_eq!(put_policy(&mut host, &deny), "204");
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), DENIED);
}

#[test]
fn deny_also_covers_null_versions_copies_and_websites() {
    let mut host = Host::new();
    let tagged = Req::put("/bucket/k", "x").header("x-amz-tagging", "a=1");
    assert_eq!(host.send(tagged).outcome(), "200");
    assert_eq!(put_policy(&mut host, &[("Deny", "DeleteObject", "/*", "")]), "204");
    let null = Req::new("DELETE", "/bucket/k?versionId=null");
    assert_eq!(host.send(null).outcome(), DENIED);
    assert_eq!(put_policy(&mut host, &[("Deny", "PutObjectTagging", "/*", "")]), "204");
    let copy = || Req::new("PUT", "/bucket/copy").header("x-amz-copy-source", "/bucket/k");
    assert_eq!(host.send(copy()).outcome(), DENIED, "the tags come along");
    let without = copy().header("x-amz-tagging-directive", "REPLACE");
    assert_eq!(host.send(without).outcome(), "200");
    let website = "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument>\
         </WebsiteConfiguration>";
    assert_eq!(host.send(Req::put("/bucket?website", website).with_md5()).outcome(), "200");
    let page = || Req::get("/k").host("bucket");
    assert_eq!(host.send_web(page()).status, 200);
    assert_eq!(put_policy(&mut host, &[("Deny", "GetObject", "/k", "")]), "204");
    assert_eq!(host.send_web(page()).status, 403);
    // A public policy does not let anonymous clients take over the bucket.
    assert_eq!(put_policy(&mut host, &[("Allow", "*", "*", "")]), "204");
    assert_eq!(send_anon(&mut host, "DELETE", "/bucket?policy"), DENIED);
}

/// The parts of an upload do not have the header, and are encrypted like the upload.
#[test]
fn encryption_policy_allows_parts_of_encrypted_uploads() {
    let mut host = Host::new();
    let config = &mut host.view_mut().config;
    config.encryption_keys = vec![mews_cluster::view::EncryptionKey::new([9; 32])];
    let missing = r#", "Condition": {"Null": {"s3:x-amz-server-side-encryption": "true"}}"#;
    assert_eq!(put_policy(&mut host, &[("Deny", "PutObject", "/*", missing)]), "204");
    let create = Req::new("POST", "/bucket/k?uploads");
    assert_eq!(host.send(create).outcome(), DENIED);
    let create = Req::new("POST", "/bucket/k?uploads");
    let reply = host.send(create.header("x-amz-server-side-encryption", "AES256"));
    let upload = reply.element("UploadId").expect("an id").to_owned();
    let part = Req::put(&format!("/bucket/k?partNumber=1&uploadId={upload}"), "x");
    assert_eq!(host.send(part).outcome(), "200");
}

#[test]
fn copy_source_condition_matches_every_encoding() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/secret/k", "x");
    let source = r#", "Condition": {"StringLike": {"s3:x-amz-copy-source": "bucket/secret/*"}}"#;
    assert_eq!(put_policy(&mut host, &[("Deny", "PutObject", "/*", source)]), "204");
    for spelling in ["bucket/secret/k", "/bucket/secret/k", "bucket%2Fsecret%2Fk"] {
        let copy = Req::new("PUT", "/bucket/copy").header("x-amz-copy-source", spelling);
        assert_eq!(host.send(copy).outcome(), DENIED, "{spelling}");
    }
}
