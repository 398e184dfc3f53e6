//! Requests as Terraform, MinIO's SDKs and programs with Signature V2 send them.

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_base::date;
use mews_core::testing::{Host, KEY_ID, Req, SECRET};
use ring::hmac;

use super::{get_ok, put_ok};
use crate::auth::canonical::EMPTY_SHA256;

fn create_with_tag(host: &mut Host, key: &str) -> String {
    let tags = format!("<Tags><Tag><Key>{key}</Key><Value>web</Value></Tag></Tags>");
    let document = format!("<CreateBucketConfiguration>{tags}</CreateBucketConfiguration>");
    host.send(Req::put("/tagged", document)).outcome()
}

#[test]
fn bucket_is_created_with_its_tags_or_not_at_all() {
    let mut host = Host::new();
    assert_eq!(create_with_tag(&mut host, "aws:team"), "400 InvalidTag");
    assert_eq!(host.send(Req::get("/tagged?tagging")).outcome(), "404 NoSuchBucket");
    assert_eq!(create_with_tag(&mut host, "team"), "200");
    assert_eq!(create_with_tag(&mut host, "team"), "200", "a retry");
    assert_eq!(create_with_tag(&mut host, "other"), "409 BucketAlreadyOwnedByYou");
    let tags = host.send(Req::get("/tagged?tagging"));
    assert_eq!(tags.elements("Tag"), ["<Key>team</Key><Value>web</Value>"]);
}

#[test]
fn policy_may_spell_its_id_like_minio() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    let policy = r#"{"ID":"P1","Statement":[{"Effect":"Allow","Principal":{"AWS":["*"]},"Action":["s3:GetObject"],"Resource":["arn:aws:s3:::bucket/*"]}]}"#;
    assert_eq!(host.send(Req::put("/bucket?policy", policy)).outcome(), "204");
    assert_eq!(host.send(Req::get("/bucket?policy")).text(), policy);
    assert_eq!(host.send(Req::get("/bucket/k").anonymous()).outcome(), "200");
}

/// Adds a Signature V2 with the current date. `fields` are the signed lines that follow the date.
fn sign_v2(host: &Host, req: Req, method: &str, fields: &str) -> Req {
    let date = date::to_http(host.now.wall);
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, SECRET.as_bytes());
    let signature = hmac::sign(&key, format!("{method}\n\n\n{date}\n{fields}").as_bytes());
    let authorization = format!("AWS {KEY_ID}:{}", STANDARD.encode(signature));
    req.anonymous().header("date", date).header("authorization", authorization)
}

#[test]
fn empty_put_needs_no_length_if_it_has_the_digest_of_its_body() {
    let mut host = Host::new();
    let empty = Req::put("/bucket/k", "").unframed();
    let hashed = empty.clone().header("x-amz-content-sha256", EMPTY_SHA256);
    let fields = format!("x-amz-content-sha256:{EMPTY_SHA256}\n/bucket/k");
    for req in [sign_v2(&host, hashed, "PUT", &fields), empty.with_md5()] {
        put_ok(&mut host, "/bucket/k", "before");
        assert_eq!(host.send(req).outcome(), "200");
        assert_eq!(get_ok(&mut host, "/bucket/k"), b"");
    }
}

#[test]
fn sigv2_header_may_sign_a_bucket_with_or_without_a_slash() {
    let mut host = Host::new();
    for (signed, expected) in
        [("/bucket?acl", "200"), ("/bucket/?acl", "200"), ("/bucket/", "403 SignatureDoesNotMatch")]
    {
        let req = sign_v2(&host, Req::get("/bucket?acl"), "GET", signed);
        assert_eq!(host.send(req).outcome(), expected, "{signed}");
    }
}

#[test]
fn policy_and_configuration_can_refuse_sigv2_headers() {
    let mut host = Host::new();
    let put = sign_v2(&host, Req::put("/bucket/k", "x"), "PUT", "/bucket/k");
    assert_eq!(host.send(put.clone()).outcome(), "200");
    let policy = r#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::bucket/*",
        "Condition":{"StringEquals":{"s3:signatureversion":"AWS"}}}}"#;
    assert_eq!(host.send(Req::put("/bucket?policy", policy)).outcome(), "204");
    assert_eq!(host.send(put.clone()).outcome(), "403 AccessDenied");
    put_ok(&mut host, "/bucket/k", "with V4");
    host.view_mut().config.signature_v2 = false;
    assert_eq!(host.send(put).outcome(), "400 InvalidRequest");
}

#[test]
fn sigv2_cannot_sign_chunks() {
    let mut host = Host::new();
    let mode = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD";
    let put = Req::put("/bucket/k", "x").header("x-amz-content-sha256", mode);
    let put = sign_v2(&host, put, "PUT", &format!("x-amz-content-sha256:{mode}\n/bucket/k"));
    let reply = host.send(put);
    assert_eq!(reply.outcome(), "403 SignatureDoesNotMatch");
    assert!(reply.text().contains("Signed chunks need"), "{}", reply.text());
}

#[test]
fn head_that_a_proxy_has_turned_into_get_is_refused_with_its_cause() {
    let mut host = Host::new();
    super::put_ok(&mut host, "/bucket/k", "content");
    let mut send_as_get = |secret: &str| {
        let signed = Req::new("HEAD", "/bucket/k").key(mews_core::testing::KEY_ID, secret);
        let (head, ..) = signed.into_head(host.now.wall);
        let fields = head.headers.iter().filter(|(name, _)| name != "host");
        let get = Req::get("/bucket/k").anonymous();
        let reply = host.send(fields.fold(get, |get, (name, value)| get.header(name, value)));
        assert_eq!(reply.outcome(), "403 SignatureDoesNotMatch");
        let message = reply.element("Message").expect("a message");
        (message.contains("signed as HEAD"), message.contains("Check your key"))
    };
    assert_eq!(send_as_get(mews_core::testing::SECRET), (true, false));
    assert_eq!(send_as_get("a wrong secret"), (false, true));
}
