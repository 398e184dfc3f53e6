//! Uploads by forms, and Signature Version 2.

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::testing::{Host, KEY_ID, Req, SECRET};
use ring::hmac;

use super::{get_ok, test_data};
use crate::auth::canonical::{CredentialScope, signing_key};

const DENIED: &str = "403 AccessDenied";

/// A form with these fields and this file.
fn form_req(fields: &[(&str, &str)], file: &[u8]) -> Req {
    let mut body = Vec::new();
    for (name, value) in fields {
        let part =
            format!("--XX\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n");
        body.extend_from_slice(part.as_bytes());
    }
    body.extend_from_slice(
        b"--XX\r\nContent-Disposition: form-data; name=\"file\"; filename=\"cat.jpg\"\r\n\
          Content-Type: image/jpeg\r\n\r\n",
    );
    body.extend_from_slice(file);
    body.extend_from_slice(
        b"\r\n--XX\r\nContent-Disposition: form-data; name=\"submit\"\r\n\r\nUpload\r\n--XX--\r\n",
    );
    Req::new("POST", "/bucket")
        .anonymous()
        .header("content-type", "multipart/form-data; boundary=XX")
        .body(body)
}

/// The Base64 form of a policy with conditions beside those that every form here needs.
pub(super) fn encode_policy(conditions: &str) -> String {
    STANDARD.encode(format!(
        r#"{{"expiration": "2030-01-01T00:00:00Z", "conditions": [{{"bucket": "bucket"}}, ["starts-with", "$key", "in/"],
        ["starts-with", "$x-amz-algorithm", ""], ["starts-with", "$x-amz-credential", ""],
        ["starts-with", "$x-amz-date", ""]{conditions}]}}"#
    ))
}

/// A form with a policy that is signed with Version 4.
pub(super) fn signed_form(policy: &str, fields: &[(&str, &str)], file: &[u8]) -> Req {
    let scope = CredentialScope {
        day: "20231114".to_owned(),
        region: "mews".to_owned(),
        service: "s3".to_owned(),
    };
    let credential = format!("{KEY_ID}/{scope}");
    let signature = hmac::sign(&signing_key(SECRET, &scope), policy.as_bytes());
    let signature = hex::encode(signature);
    let of_policy = [
        ("policy", policy),
        ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
        ("x-amz-credential", &credential),
        ("x-amz-date", "20231114T000000Z"),
        ("x-amz-signature", &signature),
    ];
    form_req(&[fields, &of_policy[..]].concat(), file)
}

#[test]
fn form_fields_become_object_metadata() {
    let mut host = Host::new();
    let conditions = r#", {"acl": "public-read"}, ["starts-with", "$Content-Type", "image/"], ["starts-with", "$tagging", ""],
        ["eq", "$x-amz-meta-a", "b"], {"success_action_status": "201"}"#;
    let tagging = "<Tagging><TagSet><Tag><Key>k l</Key><Value>v</Value></Tag></TagSet></Tagging>";
    let fields = [
        ("Key", "in/${filename}"),
        ("acl", "public-read"),
        ("Content-Type", "image/jpeg"),
        ("x-amz-meta-a", "b"),
        ("tagging", tagging),
        ("success_action_status", "201"),
        ("x-ignore-a", "b"),
    ];
    let reply = host.send(signed_form(&encode_policy(conditions), &fields, b"a cat"));
    assert_eq!(reply.outcome(), "201", "{}", reply.text());
    assert_eq!(reply.element("Key"), Some("in/cat.jpg"));
    assert!(reply.text().contains("<PostResponse><Location>"), "{}", reply.text());
    let stored = host.send(Req::get("/bucket/in/cat.jpg"));
    assert_eq!(stored.body, b"a cat");
    for (name, value) in
        [("content-type", "image/jpeg"), ("x-amz-meta-a", "b"), ("x-amz-tagging-count", "1")]
    {
        assert_eq!(stored.header(name), Some(value), "{name}");
    }
    assert_eq!(stored.header("etag"), reply.header("etag"));
    assert_eq!(host.send(Req::get("/bucket/in/cat.jpg").anonymous()).outcome(), "200");
}

#[test]
#[ignore = "left to .ci/run"]
fn form_file_is_stored_within_content_length_range() {
    let mut host = Host::new();
    let key = [("key", "in/k")];
    for len in [0, 1, 8 << 10, 30 << 10, (2 << 20) + 5] {
        let file = test_data(len);
        assert_eq!(
            host.send(signed_form(&encode_policy(""), &key, &file)).outcome(),
            "204",
            "{len}"
        );
        assert_eq!(get_ok(&mut host, "/bucket/in/k"), file);
    }
    let range = encode_policy(r#", ["content-length-range", 3, 30000]"#);
    for (len, expected) in
        [(2, "400 EntityTooSmall"), (3, "204"), (30_000, "204"), (30_001, "400 EntityTooLarge")]
    {
        assert_eq!(
            host.send(signed_form(&range, &key, &test_data(len))).outcome(),
            expected,
            "{len}"
        );
    }
    let least = encode_policy(r#", ["content-length-range", 3000000, 4000000]"#);
    let short = host.send(signed_form(&least, &key, &test_data(2 << 20)));
    assert_eq!(short.outcome(), "400 EntityTooSmall");
    assert_eq!(get_ok(&mut host, "/bucket/in/k").len(), 30_000);
}

#[test]
fn a_form_without_a_valid_policy_is_refused() {
    let mut host = Host::new();
    let key = [("key", "in/k")];
    assert_eq!(host.send(form_req(&key, b"x")).outcome(), DENIED);
    assert_eq!(
        host.send(signed_form(&encode_policy(""), &[("key", "out/k")], b"x")).outcome(),
        DENIED
    );
    let more = [("key", "in/k"), ("acl", "private")];
    assert_eq!(host.send(signed_form(&encode_policy(""), &more, b"x")).outcome(), DENIED);
    let wrong = signed_form(&encode_policy(""), &key, b"x");
    let body = String::from_utf8(wrong.clone().into_body().to_vec()).expect("text");
    let body = body.replace("x-amz-signature\"\r\n\r\n", "x-amz-signature\"\r\n\r\n0");
    assert_eq!(host.send(wrong.body(body)).outcome(), "403 SignatureDoesNotMatch");
    let policy = encode_policy("");
    assert_eq!(host.send(form_req(&[key[0], ("policy", &policy)], b"x")).outcome(), DENIED);
    let half_signed = form_req(&[key[0], ("policy", &policy), ("AWSAccessKeyId", KEY_ID)], b"x");
    assert_eq!(host.send(half_signed).outcome(), "400 InvalidArgument");
    assert_eq!(host.send(signed_form("e30=", &key, b"x")).outcome(), "400 InvalidPolicyDocument");
    assert_eq!(
        host.send(signed_form(&encode_policy(""), &[], b"x")).outcome(),
        "400 InvalidArgument"
    );
    let name = [("key", "in/k"), ("x-amz-meta-file name", "x")];
    let any = encode_policy(r#", ["starts-with", "$x-amz-meta-file name", ""]"#);
    assert_eq!(host.send(signed_form(&any, &name, b"x")).outcome(), "400 InvalidArgument");
    let text = Req::new("POST", "/bucket").anonymous().header("content-type", "text/plain");
    assert_eq!(host.send(text).outcome(), "412 PreconditionFailed");
    // Without a policy, everybody must be allowed to write.
    let open = Req::new("PUT", "/bucket?acl").header("x-amz-acl", "public-read-write");
    assert_eq!(host.send(open).outcome(), "200");
    assert_eq!(host.send(form_req(&key, b"x")).outcome(), "204");
}

#[test]
fn form_upload_follows_success_action_redirect() {
    let mut host = Host::new();
    let policy = encode_policy(r#", ["starts-with", "$success_action_redirect", ""]"#);
    let mut target = |url: &str| {
        let fields = [("key", "in/a b"), ("success_action_redirect", url)];
        let reply = host.send(signed_form(&policy, &fields, b"x"));
        (reply.status, reply.header("location").map_or_default(str::to_owned))
    };
    let (status, url) = target("https://example.org/done?a=b");
    assert_eq!(status, 303);
    let etag = "%229dd4e461268c8034f5c8564e155c67a6%22";
    assert_eq!(
        url,
        format!("https://example.org/done?a=b&bucket=bucket&key=in%2Fa%20b&etag={etag}")
    );
    assert_eq!(target("javascript:alert(1)").0, 204);
}

#[test]
fn form_answers_have_the_etag_and_the_default_checksum() {
    let mut host = Host::new();
    let policy = encode_policy(r#", ["starts-with", "$success_action_redirect", ""]"#);
    for (url, status) in [("", 204), ("https://example.org/", 303)] {
        let fields = [("key", "in/k"), ("success_action_redirect", url)];
        let reply = host.send(signed_form(&policy, &fields, b"123456789"));
        assert_eq!((reply.status, reply.header("etag").is_some()), (status, true));
        assert_eq!(reply.header("x-amz-checksum-crc64nvme"), Some("rosUhgp5mIg="));
    }
}

#[test]
fn file_name_variable_stays_if_the_file_has_no_name() {
    let mut host = Host::new();
    let named = signed_form(&encode_policy(""), &[("key", "in/${filename}")], b"x");
    let body = String::from_utf8(named.clone().into_body().to_vec()).expect("text");
    assert_eq!(host.send(named.body(body.replace("; filename=\"cat.jpg\"", ""))).status, 204);
    assert_eq!(get_ok(&mut host, "/bucket/in/%24%7Bfilename%7D"), b"x");
}

#[test]
fn form_tagging_of_another_shape_is_accepted_unless_it_has_tags() {
    let mut host = Host::new();
    let policy = encode_policy(r#", ["starts-with", "$tagging", ""]"#);
    for (tagging, expected) in [
        ("", "204"),
        ("<Other></Other>", "204"),
        ("a=b", "400 MalformedXML"),
        ("<Other>", "400 MalformedXML"),
        ("<TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet>", "400 MalformedXML"),
    ] {
        let form = signed_form(&policy, &[("key", "in/k"), ("tagging", tagging)], b"x");
        assert_eq!(host.send(form).outcome(), expected, "{tagging}");
    }
}

/// As botocore signs it.
#[test]
fn sigv2_presigned_urls_are_verified() {
    let mut host = Host::new();
    let until = "1700003600";
    let url = |method: &str, path: &str, signed: &str, more: &str| {
        let text = format!("{method}\n\n\n{until}\n{signed}");
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, SECRET.as_bytes());
        let signature = STANDARD.encode(hmac::sign(&key, text.as_bytes()));
        let signature = signature.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
        let query = format!("AWSAccessKeyId={KEY_ID}&Signature={signature}&Expires={until}{more}");
        Req::new(method, &format!("{path}?{query}")).anonymous()
    };
    let put = url("PUT", "/bucket/a%20b", "/bucket/a%20b", "").body("hello");
    assert_eq!(host.send(put).outcome(), "200");
    let kind = "response-content-type";
    let signed = format!("/bucket/a%20b?{kind}=text/plain");
    let reply = host.send(url("GET", "/bucket/a%20b", &signed, &format!("&{kind}=text%2Fplain")));
    assert_eq!(reply.body, b"hello");
    assert_eq!(reply.header("content-type"), Some("text/plain"));
    let list = url("GET", "/bucket", "/bucket/", "&list-type=2");
    assert_eq!(host.send(list).outcome(), "200");
    let more = url("DELETE", "/bucket", "/bucket/", "&ownershipControls");
    assert_eq!(host.send(more).outcome(), "403 SignatureDoesNotMatch");
    let other = url("GET", "/bucket/a%20b", "/bucket/k", "");
    assert_eq!(host.send(other).outcome(), "403 SignatureDoesNotMatch");
    host.elapse(std::time::Duration::from_secs(3700));
    assert_eq!(host.send(url("GET", "/bucket/a%20b", "/bucket/a%20b", "")).outcome(), DENIED);
    host.view_mut().config.signature_v2 = false;
    let refused = url("GET", "/bucket/a%20b", "/bucket/a%20b", "");
    assert_eq!(host.send(refused).outcome(), "400 InvalidRequest");
}

#[test]
fn every_listed_content_type_must_meet_the_post_policy() {
    let mut host = Host::new();
    let policy = encode_policy(r#", ["starts-with", "$Content-Type", "image/"]"#);
    let mut post = |types: &[&str]| {
        let fields: Vec<_> =
            types.iter().map(|kind| ("Content-Type", *kind)).chain([("key", "in/k")]).collect();
        host.send(signed_form(&policy, &fields, b"x")).outcome()
    };
    assert_eq!(post(&["image/png, image/gif"]), "204");
    assert_eq!(post(&["image/avif;codecs=av01,mp4a"]), "204");
    assert_eq!(post(&["image/png,text/html"]), DENIED);
    assert_eq!(post(&["image/png", "text/html"]), DENIED);
}

/// A URL of Signature V2 with this query, whose signer has signed these fields and parameters.
fn presign_v2(method: &str, query: &str, fields: &str, parameters: &str) -> Req {
    let text = format!("{method}\n\n\n1900000000\n{fields}/bucket/k{parameters}");
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, SECRET.as_bytes());
    let signature = STANDARD.encode(hmac::sign(&key, text.as_bytes())).replace('+', "%2B");
    let target = format!(
        "/bucket/k?AWSAccessKeyId={KEY_ID}&Expires=1900000000&Signature={signature}&{query}"
    );
    Req::new(method, &target).anonymous()
}

#[test]
fn sigv2_url_cannot_hide_a_signed_field_in_another() {
    let mut host = Host::new();
    let fields = "x-amz-meta-a:1\nx-amz-tagging:b=c:d\n";
    for (query, expected) in [
        ("x-amz-meta-a=1%0Ax-amz-tagging:b=c:d", DENIED),
        ("x-amz-meta-a=1&x-amz-tagging:b%3Dc=d", DENIED),
        ("x-amz-meta-a=1&x-amz-tagging=b=c:d", "200"),
    ] {
        assert_eq!(
            host.send(presign_v2("PUT", query, fields, "").body("x")).outcome(),
            expected,
            "{query}"
        );
    }
    let parameters = "?response-content-type=a&b&versionId=null";
    for (query, expected) in [
        ("response-content-type=a%26b%26versionId%3Dnull", DENIED),
        ("response-content-type=a%26b&versionId=null", "200"),
    ] {
        assert_eq!(
            host.send(presign_v2("GET", query, "", parameters)).outcome(),
            expected,
            "{query}"
        );
    }
}

#[test]
fn checksum_parameter_of_a_sigv2_url_is_verified() {
    let mut host = Host::new();
    let mut put = |body: &'static str| {
        let req = presign_v2(
            "PUT",
            "x-amz-checksum-crc32=y/Q5Jg==",
            "x-amz-checksum-crc32:y/Q5Jg==\n",
            "",
        );
        host.send(req.body(body)).outcome()
    };
    assert_eq!([put("123456789"), put("other")], ["200", "400 BadDigest"]);
}

#[test]
fn ignored_form_fields_meet_no_condition() {
    let mut host = Host::new();
    let policy = encode_policy(r#", ["starts-with", "$x-amz-content-sha256", ""]"#);
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, SECRET.as_bytes());
    let signature = STANDARD.encode(hmac::sign(&key, policy.as_bytes()));
    let fields = [
        ("key", "in/k"),
        ("policy", &policy),
        ("AWSAccessKeyId", KEY_ID),
        ("signature", &signature),
        ("x-amz-date", "20231114T000000Z"),
        ("x-amz-content-sha256", &"0".repeat(64)),
    ];
    assert_eq!(host.send(form_req(&fields, b"x")).outcome(), "204");
    for key in ["s3:signatureAge", "s3:x-amz-content-sha256"] {
        super::policy_conditions::deny_if(&mut host, serde_json::json!({ "Null": { key: true } }));
        assert_eq!(host.send(form_req(&fields, b"x")).outcome(), DENIED, "{key}");
    }
}
