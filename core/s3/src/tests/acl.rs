//! Canned ACLs, object ownership and the public access block.

use mews_core::testing::{Host, KEY_ID, Req};
use mews_store::table::access::Permissions;

use super::{access::set_permissions, put_ok};

/// A host with a second key, which has no permission for the bucket.
fn setup_host() -> Host {
    let mut host = Host::new();
    host.add_key("other", "other secret", false);
    host
}

fn put_with_acl(host: &mut Host, target: &str, acl: &str) -> String {
    host.send(Req::put(target, "x").header("x-amz-acl", acl)).outcome()
}

/// The outcomes for an anonymous client and for a key without permission.
fn send_as_others(host: &mut Host, method: &str, target: &str) -> [String; 2] {
    let req = || Req::new(method, target);
    [req().anonymous(), req().key("other", "other secret")].map(|req| host.send(req).outcome())
}

fn put_document(host: &mut Host, target: &str, document: &str) -> String {
    host.send(Req::put(target, document.to_owned())).outcome()
}

const DENIED: &str = "403 AccessDenied";

fn set_ownership(host: &mut Host, ownership: &str) -> String {
    let rule = format!("<Rule><ObjectOwnership>{ownership}</ObjectOwnership></Rule>");
    put_document(
        host,
        "/bucket?ownershipControls",
        &format!("<OwnershipControls>{rule}</OwnershipControls>"),
    )
}

fn set_access_block(host: &mut Host, switch: &str) {
    let document = format!(
        "<PublicAccessBlockConfiguration><{switch}>true</{switch}></PublicAccessBlockConfiguration>"
    );
    assert_eq!(put_document(host, "/bucket?publicAccessBlock", &document), "200");
}

#[test]
fn object_acl_controls_who_may_read() {
    let mut host = setup_host();
    for (acl, nobody, key) in [
        ("private", DENIED, DENIED),
        ("bucket-owner-full-control", DENIED, DENIED),
        ("public-read", "200", "200"),
        ("authenticated-read", DENIED, "200"),
    ] {
        assert_eq!(put_with_acl(&mut host, "/bucket/k", acl), "200");
        for method in ["GET", "HEAD"] {
            let outcomes =
                send_as_others(&mut host, method, "/bucket/k").map(|text| text[..3].to_owned());
            assert_eq!(outcomes, [&nobody[..3], &key[..3]], "{method} {acl}");
        }
        for (method, target) in [
            ("GET", "/bucket/k?acl"),
            ("GET", "/bucket/k?tagging"),
            ("GET", "/bucket/k?attributes"),
            ("PUT", "/bucket/k"),
            ("DELETE", "/bucket/k"),
            ("GET", "/bucket"),
            // Only clients that may list the bucket learn whether an object exists.
            ("GET", "/bucket/none"),
        ] {
            let denied = [DENIED, DENIED].map(str::to_owned);
            assert_eq!(
                send_as_others(&mut host, method, target),
                denied,
                "{method} {target} {acl}"
            );
        }
    }
    assert_eq!(put_with_acl(&mut host, "/bucket/k", "public"), "400 InvalidArgument");
    assert_eq!(put_with_acl(&mut host, "/bucket/k", "aws-exec-read"), "501 NotImplemented");
}

#[test]
fn object_acl_can_be_changed_and_is_not_copied() {
    let mut host = setup_host();
    put_ok(&mut host, "/bucket/k", "x");
    let acl = || Req::new("PUT", "/bucket/k?acl");
    assert_eq!(host.send(acl()).outcome(), "400 MissingSecurityHeader");
    assert_eq!(host.send(acl().header("x-amz-acl", "public-read")).outcome(), "200");
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/k")[0], "200");
    let document = host.send(Req::get("/bucket/k?acl")).text().to_owned();
    assert!(document.contains("global/AllUsers</URI>"), "{document}");
    let copy = |target| Req::new("PUT", target).header("x-amz-copy-source", "/bucket/k");
    assert_eq!(host.send(copy("/bucket/copy")).outcome(), "200");
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/copy")[0], DENIED);
    assert_eq!(put_document(&mut host, "/bucket/copy?acl", &document), "200");
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/copy")[0], "200");
    let onto_itself = copy("/bucket/k").header("x-amz-metadata-directive", "REPLACE");
    assert_eq!(host.send(onto_itself).outcome(), "200");
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/k")[0], DENIED);
}

#[test]
fn copy_source_may_be_readable_through_its_acl() {
    let mut host = setup_host();
    set_permissions(&mut host, "other", Permissions { write: true, ..Permissions::default() });
    let copy = || {
        Req::new("PUT", "/bucket/copy")
            .header("x-amz-copy-source", "/bucket/k")
            .key("other", "other secret")
    };
    put_ok(&mut host, "/bucket/k", "x");
    assert_eq!(host.send(copy()).outcome(), DENIED);
    assert_eq!(put_with_acl(&mut host, "/bucket/k", "authenticated-read"), "200");
    assert_eq!(host.send(copy()).outcome(), "200");
}

#[test]
fn multipart_object_gets_the_acl_of_its_upload() {
    let mut host = setup_host();
    let create = Req::new("POST", "/bucket/k?uploads").header("x-amz-acl", "public-read");
    let created = host.send(create);
    let upload = created.element("UploadId").expect("an id").to_owned();
    let part = host.send(Req::put(&format!("/bucket/k?uploadId={upload}&partNumber=1"), "x"));
    let etag = part.header("etag").expect("an entity tag").to_owned();
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></\
         CompleteMultipartUpload>"
    );
    let complete = Req::new("POST", &format!("/bucket/k?uploadId={upload}")).body(list);
    assert_eq!(host.send(complete).outcome(), "200");
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/k")[0], "200");
}

#[test]
fn the_acl_of_a_bucket_lets_others_list_and_write() {
    let mut host = setup_host();
    put_ok(&mut host, "/bucket/k", "x");
    let acl = |name| Req::new("PUT", "/bucket?acl").header("x-amz-acl", name);
    assert_eq!(host.send(acl("public-read")).outcome(), "200");
    let list = host.send(Req::get("/bucket").anonymous());
    assert_eq!(list.elements("Key"), ["k"]);
    for (method, target, expected) in [
        ("HEAD", "/bucket", "200"),
        ("GET", "/bucket?versions", "200"),
        ("GET", "/bucket?uploads", "200"),
        ("GET", "/bucket/none", "404 NoSuchKey"),
        ("GET", "/bucket/k", DENIED),
        ("PUT", "/bucket/k", DENIED),
    ] {
        let outcomes = send_as_others(&mut host, method, target);
        assert_eq!(outcomes, [expected, expected].map(str::to_owned), "{method} {target}");
    }
    assert_eq!(host.send(acl("public-read-write")).outcome(), "200");
    assert_eq!(host.send(Req::put("/bucket/new", "from nobody").anonymous()).outcome(), "200");
    assert_eq!(host.send(Req::get("/bucket/new")).body, b"from nobody");
    let held = Req::put("/bucket/new", "x").header("x-amz-object-lock-legal-hold", "ON");
    assert_eq!(host.send(held.anonymous()).outcome(), DENIED);
    assert_eq!(send_as_others(&mut host, "DELETE", "/bucket/new")[0], "204");
    assert_eq!(
        send_as_others(&mut host, "POST", "/bucket/k?uploads"),
        ["200", "200"].map(str::to_owned)
    );
    assert_eq!(host.send(acl("authenticated-read")).outcome(), "200");
    assert_eq!(send_as_others(&mut host, "GET", "/bucket"), [DENIED, "200"].map(str::to_owned));
}

#[test]
fn bucket_owner_enforced_disables_acls() {
    let mut host = setup_host();
    assert_eq!(
        host.send(Req::get("/bucket?ownershipControls")).outcome(),
        "404 OwnershipControlsNotFoundError"
    );
    assert_eq!(put_with_acl(&mut host, "/bucket/k", "public-read"), "200");
    let acl = |name| Req::new("PUT", "/bucket?acl").header("x-amz-acl", name);
    assert_eq!(host.send(acl("public-read")).outcome(), "200");
    let refused = "400 InvalidBucketAclWithObjectOwnership";
    assert_eq!(set_ownership(&mut host, "BucketOwnerEnforced"), refused);
    assert_eq!(host.send(acl("private")).outcome(), "200");
    assert_eq!(set_ownership(&mut host, "BucketOwnerEnforced"), "200");
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/k")[0], DENIED);
    let none = "400 AccessControlListNotSupported";
    assert_eq!(put_with_acl(&mut host, "/bucket/k2", "private"), none);
    assert_eq!(put_with_acl(&mut host, "/bucket/k2", "bucket-owner-full-control"), "200");
    assert_eq!(host.send(acl("private")).outcome(), none);
    let shown = host.send(Req::get("/bucket/k?acl")).text().to_owned();
    assert!(!shown.contains("AllUsers"), "{shown}");
    // The stored ACLs count again.
    assert_eq!(set_ownership(&mut host, "ObjectWriter"), "200");
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/k")[0], "200");
    assert_eq!(set_ownership(&mut host, "Somebody"), "400 MalformedXML");
}

#[test]
fn public_access_can_be_blocked() {
    let mut host = setup_host();
    assert_eq!(put_with_acl(&mut host, "/bucket/k", "public-read"), "200");
    set_access_block(&mut host, "BlockPublicAcls");
    assert_eq!(put_with_acl(&mut host, "/bucket/k2", "public-read"), DENIED);
    assert_eq!(put_with_acl(&mut host, "/bucket/k2", "authenticated-read"), DENIED);
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/k")[0], "200");
    set_access_block(&mut host, "IgnorePublicAcls");
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/k")[0], DENIED);
    assert_eq!(put_with_acl(&mut host, "/bucket/k2", "public-read"), "200");
    let shown = host.send(Req::get("/bucket?publicAccessBlock")).text().to_owned();
    assert!(shown.contains("<IgnorePublicAcls>true</IgnorePublicAcls>"), "{shown}");
    assert!(shown.contains("<BlockPublicAcls>false</BlockPublicAcls>"), "{shown}");
    assert_eq!(host.send(Req::new("DELETE", "/bucket?publicAccessBlock")).outcome(), "204");
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/k2")[0], "200");
}

#[test]
fn the_operator_can_forbid_public_access() {
    let mut host = setup_host();
    assert_eq!(put_with_acl(&mut host, "/bucket/k", "public-read"), "200");
    host.view_mut().config.allow_public_access = false;
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/k"), [DENIED, "200"].map(str::to_owned));
}

#[test]
fn create_bucket_applies_acl_and_ownership_headers() {
    let mut host = setup_host();
    let create = |name: &str| Req::new("PUT", name).header("x-amz-acl", "public-read");
    assert_eq!(host.send(create("/open")).outcome(), "200");
    assert_eq!(send_as_others(&mut host, "GET", "/open")[0], "200");
    let enforced = |req: Req| req.header("x-amz-object-ownership", "BucketOwnerEnforced");
    let refused = "400 InvalidBucketAclWithObjectOwnership";
    assert_eq!(host.send(enforced(create("/closed"))).outcome(), refused);
    assert_eq!(host.send(enforced(Req::new("PUT", "/closed"))).outcome(), "200");
    let shown = host.send(Req::get("/closed?ownershipControls")).text().to_owned();
    assert!(shown.contains("BucketOwnerEnforced"), "{shown}");
}

#[test]
fn grant_headers_work_if_they_equal_a_canned_acl() {
    let mut host = setup_host();
    let everybody = "uri=\"http://acs.amazonaws.com/groups/global/AllUsers\"";
    let owner = format!("id={KEY_ID}");
    let grant = |target: &str, permission: &str, to: &str| {
        Req::put(target, "").header(&format!("x-amz-grant-{permission}"), to)
    };
    assert_eq!(host.send(grant("/bucket/k", "read", &format!("{owner}, {everybody}"))).status, 200);
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/k"), ["200", "200"]);
    assert_eq!(host.send(grant("/bucket/k?acl", "full-control", &owner)).status, 200);
    assert_eq!(send_as_others(&mut host, "GET", "/bucket/k"), [DENIED, DENIED]);
    assert_eq!(host.send(grant("/second", "read", everybody)).status, 200);
    assert_eq!(send_as_others(&mut host, "GET", "/second"), ["200", "200"]);
    for (req, expected) in [
        (grant("/bucket/k", "read", "id=other"), "501 NotImplemented"),
        (grant("/bucket/k", "write-acp", everybody), "501 NotImplemented"),
        (grant("/bucket/k", "read", "everybody"), "400 InvalidArgument"),
        (
            grant("/bucket/k", "read", everybody).header("x-amz-acl", "private"),
            "400 InvalidRequest",
        ),
        (grant("/bucket/k", "read", "id=other").anonymous(), DENIED),
    ] {
        assert_eq!(host.send(req).outcome(), expected);
    }
    set_access_block(&mut host, "BlockPublicAcls");
    assert_eq!(host.send(grant("/bucket/k", "read", everybody)).outcome(), DENIED);
}

#[test]
fn unsigned_listings_show_no_owners() {
    let mut host = setup_host();
    put_ok(&mut host, "/bucket/k", "x");
    assert_eq!(
        host.send(Req::put("/bucket?acl", "").header("x-amz-acl", "public-read")).status,
        200
    );
    for target in ["/bucket", "/bucket?list-type=2&fetch-owner=true", "/bucket?versions"] {
        assert_eq!(host.send(Req::get(target)).element("ID"), Some(KEY_ID), "{target}");
        let unsigned = host.send(Req::get(target).anonymous());
        assert_eq!((unsigned.element("Key"), unsigned.element("Owner")), (Some("k"), None));
    }
}
