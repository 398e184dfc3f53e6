//! Parameters and elements that must not be ignored, and those that may.

use std::time::Duration;

use mews_core::testing::{HOST, Host, KEY_ID, Req, SECRET};

use super::{get_ok, put_ok};
use crate::sign::RequestSigner;

fn presign_request(host: &Host, method: &str, target: &str) -> Req {
    let mut signer = RequestSigner::new(KEY_ID, SECRET, "mews");
    let url = signer.presign(method, HOST, target, Duration::from_mins(1), host.now.wall);
    Req::new(method, &url.expect("a valid target")).anonymous()
}

#[test]
fn conditions_in_a_presigned_url_are_evaluated() {
    let mut host = Host::new();
    let stored = host.send(Req::put("/bucket/k", "first"));
    let etag = stored.header("etag").expect("an ETag").replace('"', "%22");
    for (method, query, status) in [
        ("PUT", "If-None-Match=%2A", 412),
        ("PUT", "if-match=other", 412),
        ("DELETE", "If-Match=other", 412),
        ("DELETE", "If-None-Match=%2A", 501),
        ("GET", &format!("If-None-Match={etag}"), 304),
        ("GET", "If-Unmodified-Since=Mon,%2012%20Oct%202009%2017:50:30%20GMT", 412),
        ("PUT", "Content-MD5=1B2M2Y8AsgTpgAmY7PhCfg%3D%3D", 400),
    ] {
        let req = presign_request(&host, method, &format!("/bucket/k?{query}"));
        let req = if method == "PUT" { req.body("second") } else { req };
        assert_eq!(host.send(req).status, status, "{method} {query}");
    }
    let create = presign_request(&host, "PUT", "/bucket/k?If-None-Match=%2A").body("second");
    assert_eq!(host.send(create.clone().header("if-none-match", "*")).status, 412);
    assert_eq!(host.send(create.header("if-none-match", "other")).outcome(), "400 InvalidArgument");
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"first");
    let replace =
        presign_request(&host, "PUT", &format!("/bucket/k?If-Match={etag}")).body("second");
    assert_eq!(host.send(replace).outcome(), "200");
}

#[test]
fn object_headers_in_a_presigned_url_are_stored() {
    let mut host = Host::new();
    let put =
        presign_request(&host, "PUT", "/bucket/k?Cache-Control=no-store&Content-Type=text%2Fcsv");
    assert_eq!(host.send(put.body("x")).outcome(), "200");
    let read = host.send(Req::get("/bucket/k"));
    assert_eq!(read.header("cache-control"), Some("no-store"));
    assert_eq!(read.header("content-type"), Some("text/csv"));
}

#[test]
fn unknown_subresource_does_not_select_the_plain_operation() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "kept");
    put_ok(&mut host, "/empty", "");
    for (req, name) in [
        (Req::put("/bucket/k?future", "<X/>"), "future"),
        (presign_request(&host, "PUT", "/bucket/k?future=").body("<X/>"), "future"),
        (Req::new("DELETE", "/bucket/k?newFeature&versionId=null"), "newFeature"),
        (Req::new("DELETE", "/bucket/k?future&uploadId=1"), "future"),
        (Req::new("DELETE", "/empty?new-setting"), "new-setting"),
        (Req::get("/bucket?new-setting="), "new-setting"),
        (Req::get("/bucket/k?part"), "part"),
        (Req::get("/bucket/k?part&partNumber=1&uploadId=1"), "GetPart"),
        (Req::get("/bucket?default-storage-class"), "GetBucketDefaultStorageClass"),
    ] {
        let reply = host.send(req);
        assert_eq!(reply.outcome(), "501 NotImplemented", "{name}");
        assert!(reply.text().contains(&format!("{name} is not implemented")), "{}", reply.text());
    }
    assert_eq!(
        host.send(Req::new("DELETE", "/empty/?uploadId=1")).outcome(),
        "400 InvalidArgument"
    );
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"kept");
    get_ok(&mut host, "/empty");
}

#[test]
fn harmless_parameters_are_ignored() {
    let mut host = Host::new();
    for query in
        ["x-id=PutObject", "x-trace", "_=17", "1700000000", "d41d8cd9", "v", "nocache", "part=2"]
    {
        put_ok(&mut host, &format!("/bucket/k?{query}"), query);
        assert_eq!(get_ok(&mut host, &format!("/bucket/k?{query}")), query.as_bytes());
    }
    get_ok(&mut host, "/bucket?prefix=&delimiter=&marker=&max-keys=");
    let public = Req::put("/bucket/k", "x").header("x-amz-acl", "public-read");
    assert_eq!(host.send(public).outcome(), "200");
    for link in
        [Req::get("/bucket/k?iefix").anonymous(), presign_request(&host, "GET", "/bucket/k?any")]
    {
        assert_eq!(host.send(link).body, b"x");
    }
}

#[test]
fn unknown_element_is_refused_by_name() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    for (target, root) in [
        ("?acl", "AccessControlPolicy"),
        ("?cors", "CORSConfiguration"),
        ("?encryption", "ServerSideEncryptionConfiguration"),
        ("?lifecycle", "LifecycleConfiguration"),
        ("?notification", "NotificationConfiguration"),
        ("?object-lock", "ObjectLockConfiguration"),
        ("?ownershipControls", "OwnershipControls"),
        ("?publicAccessBlock", "PublicAccessBlockConfiguration"),
        ("?tagging", "Tagging"),
        ("?versioning", "VersioningConfiguration"),
        ("?website", "WebsiteConfiguration"),
        ("/k?legal-hold", "LegalHold"),
        ("/k?retention", "Retention"),
    ] {
        let mut put = |content: &str| {
            let document = format!("<{root}>{content}</{root}>");
            host.send(Req::put(&format!("/bucket{target}"), document).with_md5())
        };
        let reply = put("<Future>1</Future>");
        assert_eq!(reply.outcome(), "501 NotImplemented", "{target}");
        assert!(reply.text().contains("The element Future is not"), "{}", reply.text());
        assert_eq!(put("stray text").status, 400, "{target}");
    }
}
