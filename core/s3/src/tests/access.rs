//! Access control.

use mews_base::{id::BucketId, time::Stamp};
use mews_core::testing::{Host, KEY_ID, Req};
use mews_store::{
    Snapshot, Table,
    table::{
        self,
        access::{AccessKeyRow, AliasRow, BucketRow, Lww, Permissions, PublicRead},
    },
};

use super::put_ok;

fn bucket_id(host: &Host) -> BucketId {
    let value = host.store.get(Table::Alias, b"bucket").expect("a map").expect("an alias");
    let row: AliasRow = table::decode(Table::Alias, &value).expect("an alias");
    row.bucket.value.expect("a bucket")
}

/// Changes the row of a key like the Admin API.
fn change_key(host: &mut Host, id: &str, change: impl FnOnce(&mut AccessKeyRow, Stamp)) {
    let value = host.store.get(Table::AccessKey, id.as_bytes()).expect("a map").expect("a key");
    let mut row: AccessKeyRow = table::decode(Table::AccessKey, &value).expect("a key");
    let at = Stamp::later_than(host.now.wall, Stamp(0));
    change(&mut row, Stamp(at.0 + 1));
    host.merge(Table::AccessKey, id.as_bytes(), table::encode(&row));
}

pub(super) fn set_permissions(host: &mut Host, id: &str, permissions: Permissions) {
    let bucket = bucket_id(host);
    change_key(host, id, |row, at| {
        row.buckets.insert(bucket, Lww { at, value: permissions });
    });
}

#[test]
fn a_request_without_signature_is_denied() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    assert_eq!(host.send(Req::get("/bucket/k").anonymous()).outcome(), "403 AccessDenied");
}

/// Makes objects with these prefixes public, or all objects.
fn make_public(host: &mut Host, prefixes: &[&str]) {
    let id = bucket_id(host);
    let prefixes = prefixes.iter().map(|text| (*text).to_owned());
    let value = host.store.get(Table::Bucket, &id.0).expect("a map").expect("a bucket");
    let mut row: BucketRow = table::decode(Table::Bucket, &value).expect("a bucket");
    let at = Stamp::later_than(host.now.wall, row.public_read.at);
    row.public_read = Lww { at, value: Some(PublicRead { prefixes: prefixes.collect() }) };
    host.merge(Table::Bucket, &id.0, table::encode(&row));
}

#[test]
fn public_prefixes_allow_only_anonymous_reads() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/img/k", "x");
    put_ok(&mut host, "/bucket/k", "x");
    make_public(&mut host, &["doc/", "img/"]);
    let mut outcome =
        |method: &str, target: &str| host.send(Req::new(method, target).anonymous()).outcome();
    assert_eq!(outcome("GET", "/bucket/img/k"), "200");
    assert_eq!(outcome("HEAD", "/bucket/img/k"), "200");
    assert_eq!(outcome("GET", "/bucket/img/none"), "404 NoSuchKey");
    for (method, target) in [
        ("GET", "/bucket/k"),
        ("GET", "/bucket/img"),
        ("GET", "/bucket/"),
        ("GET", "/bucket?list-type=2&prefix=img/"),
        ("GET", "/"),
        ("GET", "/bucket/img/k?attributes"),
        ("PUT", "/bucket/img/k"),
        ("DELETE", "/bucket/img/k"),
        ("POST", "/bucket/img/k?uploads"),
        ("POST", "/bucket?delete"),
    ] {
        assert_eq!(outcome(method, target), "403 AccessDenied", "{method} {target}");
    }
    assert_eq!(outcome("GET", "/none/img/k"), "404 NoSuchBucket");
    make_public(&mut host, &[]);
    assert_eq!(host.send(Req::get("/bucket/k").anonymous()).body, b"x");
    let list = host.send(Req::get("/bucket?list-type=2").anonymous());
    assert_eq!(list.outcome(), "403 AccessDenied");
}

#[test]
fn bad_signature_is_refused_even_for_public_objects() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    make_public(&mut host, &[]);
    let wrong = host.send(Req::get("/bucket/k").key(KEY_ID, "wrong"));
    assert_eq!(wrong.outcome(), "403 SignatureDoesNotMatch");
    let nobody = host.send(Req::get("/bucket/k").key("nobody", "secret"));
    assert_eq!(nobody.outcome(), "403 InvalidAccessKeyId");
    let basic = Req::get("/bucket/k").anonymous().header("authorization", "Basic eDp5");
    assert_eq!(host.send(basic).outcome(), "400 InvalidArgument");
    for part in ["X-Amz-Credential=k", "x-amz-expires=1", "Signature=x", "AWSAccessKeyId=k"] {
        let half = host.send(Req::get(&format!("/bucket/k?{part}")).anonymous());
        assert_eq!(half.outcome(), "403 AccessDenied", "{part}");
    }
}

#[test]
fn anonymous_requests_cannot_override_response_headers() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    make_public(&mut host, &[]);
    let target = "/bucket/k?response-content-type=text%2Fhtml";
    assert_eq!(host.send(Req::get(target).anonymous()).outcome(), "400 InvalidRequest");
    assert_eq!(host.send(Req::get(target)).outcome(), "200");
}

#[test]
fn unknown_access_key_error_names_the_key() {
    let mut host = Host::new();
    let reply = host.send(Req::get("/bucket/k").key("nobody", "secret"));
    assert_eq!(reply.outcome(), "403 InvalidAccessKeyId");
    assert_eq!(reply.element("AWSAccessKeyId"), Some("nobody"));
}

#[test]
fn wrong_secret_gives_signature_mismatch() {
    let mut host = Host::new();
    let reply = host.send(Req::get("/bucket/k").key(KEY_ID, "wrong"));
    assert_eq!(reply.outcome(), "403 SignatureDoesNotMatch");
    // The error does not reveal which buckets exist, either.
    let reply = host.send(Req::get("/none/k").key(KEY_ID, "wrong"));
    assert_eq!(reply.outcome(), "403 SignatureDoesNotMatch");
}

#[test]
fn deleted_access_key_is_refused() {
    let mut host = Host::new();
    change_key(&mut host, KEY_ID, |row, _| row.deleted = true);
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "403 InvalidAccessKeyId");
}

#[test]
fn no_such_bucket_error_names_the_bucket() {
    let mut host = Host::new();
    let reply = host.send(Req::get("/none/k"));
    assert_eq!(reply.outcome(), "404 NoSuchBucket");
    assert_eq!(reply.element("BucketName"), Some("none"));
}

#[test]
fn permissions_are_per_key_and_bucket() {
    let req = |method: &str, target: &str| Req::new(method, target).key("other", "other secret");
    let delete = "<Delete><Object><Key>k</Key></Object></Delete>";
    let many = || req("POST", "/bucket?delete").body(delete).header("content-md5", "x");
    let operations: Vec<(Req, &str)> = vec![
        (req("GET", "/bucket/k"), "r"),
        (req("HEAD", "/bucket/k"), "r"),
        (req("GET", "/bucket/k?attributes"), "r"),
        (req("GET", "/bucket"), "r"),
        (req("GET", "/bucket?list-type=2"), "r"),
        (req("PUT", "/bucket/k"), "w"),
        (req("DELETE", "/bucket/k"), "w"),
        (many(), "w"),
        (req("HEAD", "/bucket"), "rwo"),
        (req("GET", "/bucket?location"), "rwo"),
        (req("GET", "/bucket?versioning"), "rwo"),
        (req("DELETE", "/bucket"), "o"),
    ];
    for granted in ["", "r", "w", "o"] {
        for (operation, needed) in &operations {
            let mut host = Host::new();
            put_ok(&mut host, "/bucket/k", "x");
            host.add_key("other", "other secret", false);
            let has = |letter: char| granted.contains(letter);
            let permissions = Permissions { read: has('r'), write: has('w'), owner: has('o') };
            set_permissions(&mut host, "other", permissions);
            let reply = host.send(operation.clone());
            let allowed = granted.chars().any(|letter| needed.contains(letter));
            assert_eq!(reply.status != 403, allowed, "{operation:?} with {granted:?}");
        }
    }
}

#[test]
fn create_bucket_needs_the_create_permission() {
    let mut host = Host::new();
    host.add_key("other", "other secret", false);
    let req = || Req::put("/new-bucket", "").key("other", "other secret");
    assert_eq!(host.send(req()).outcome(), "403 AccessDenied");
    change_key(&mut host, "other", |row, at| row.create_bucket = Lww { at, value: true });
    assert_eq!(host.send(req()).outcome(), "200");
}

#[test]
fn every_response_has_a_unique_request_id() {
    let mut host = Host::new();
    let first = host.send(Req::get("/bucket"));
    let second = host.send(Req::get("/none"));
    let id =
        |reply: &mews_core::testing::Reply| reply.header("x-amz-request-id").map(str::to_owned);
    assert!(id(&first).is_some() && id(&second).is_some() && id(&first) != id(&second));
    assert_eq!(second.element("RequestId").map(str::to_owned), id(&second));
    assert_eq!(first.header("server"), Some("Mews"));
}

#[test]
fn not_implemented_error_names_the_operation() {
    let mut host = Host::new();
    let reply = host.send(Req::put("/bucket?logging", "<BucketLoggingStatus/>"));
    assert_eq!(reply.outcome(), "501 NotImplemented");
    assert!(reply.text().contains("PutBucketLogging"), "{}", reply.text());
}

#[test]
fn a_key_can_be_limited_to_a_prefix() {
    let mut host = Host::new();
    for key in ["reports/k", "other/k"] {
        put_ok(&mut host, &format!("/bucket/{key}"), "x");
    }
    host.add_key("other", "other secret", false);
    let bucket = bucket_id(&host);
    change_key(&mut host, "other", |row, at| {
        let read = Permissions { read: true, ..Permissions::default() };
        let write = Permissions { write: true, ..Permissions::default() };
        let prefixes = [("reports/".to_owned(), read), ("in/".to_owned(), write)];
        row.prefixes.insert(bucket, Lww { at, value: prefixes.into() });
    });
    let req = |method: &str, target: &str| Req::new(method, target).key("other", "other secret");
    for (method, target, expected) in [
        ("GET", "/bucket/reports/k", "200"),
        ("GET", "/bucket/reports/none", "404 NoSuchKey"),
        ("GET", "/bucket/other/k", "403 AccessDenied"),
        ("GET", "/bucket/other/none", "403 AccessDenied"),
        ("PUT", "/bucket/reports/k", "403 AccessDenied"),
        ("PUT", "/bucket/in/k", "200"),
        ("GET", "/bucket/in/k", "403 AccessDenied"),
        ("GET", "/bucket?prefix=reports/", "200"),
        ("GET", "/bucket?prefix=reports/2026", "200"),
        ("GET", "/bucket?prefix=report", "403 AccessDenied"),
        ("GET", "/bucket", "403 AccessDenied"),
        ("GET", "/bucket?location", "200"),
        ("GET", "/bucket?cors", "403 AccessDenied"),
        ("DELETE", "/bucket", "403 AccessDenied"),
    ] {
        assert_eq!(host.send(req(method, target)).outcome(), expected, "{method} {target}");
    }
    assert_eq!(host.send(req("GET", "/")).elements("Name"), ["bucket"]);
    let copy = |from: &str| req("PUT", "/bucket/in/copy").header("x-amz-copy-source", from);
    assert_eq!(host.send(copy("/bucket/reports/k")).outcome(), "200");
    assert_eq!(host.send(copy("/bucket/other/k")).outcome(), "403 AccessDenied");
    assert_eq!(host.send(copy("/bucket/reports/none")).outcome(), "404 NoSuchKey");
    let both =
        "<Delete><Object><Key>in/k</Key></Object><Object><Key>other/k</Key></Object></Delete>";
    let reply = host.send(req("POST", "/bucket?delete").body(both).with_md5());
    assert_eq!((reply.status, reply.element("Code")), (200, Some("AccessDenied")));
    assert_eq!(host.send(Req::get("/bucket/other/k")).outcome(), "200");
}

#[test]
fn an_expected_owner_must_own_the_bucket() {
    let mut host = Host::new();
    host.add_key("other", "other secret", true);
    put_ok(&mut host, "/bucket/k", "x");
    for (owner, expected) in [
        (KEY_ID, "200"),
        ("other", "403 AccessDenied"),
        ("123456789012", "403 AccessDenied"),
        ("MK0123456789abcdef01234567", "403 AccessDenied"),
        ("0000", "400 InvalidBucketOwnerAWSAccountID"),
        ("", "400 InvalidBucketOwnerAWSAccountID"),
    ] {
        let req = Req::get("/bucket/k").header("x-amz-expected-bucket-owner", owner);
        assert_eq!(host.send(req).outcome(), expected, "{owner}");
        let copy = Req::new("PUT", "/bucket/copy").header("x-amz-copy-source", "bucket/k");
        let copy = copy.header("x-amz-source-expected-bucket-owner", owner);
        assert_eq!(host.send(copy).outcome(), expected, "{owner}");
    }
}

/// Otherwise, a key that may only write could try out entity tags.
#[test]
fn if_match_write_needs_read_permission() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    set_permissions(&mut host, KEY_ID, Permissions { read: false, write: true, owner: false });
    let write = |name: &str, value: &str| Req::put("/bucket/k", "y").header(name, value);
    assert_eq!(host.send(write("if-match", "*")).outcome(), "403 AccessDenied");
    assert_eq!(host.send(write("if-none-match", "*")).outcome(), "412 PreconditionFailed");
}

#[test]
fn header_values_are_validated_after_authorization() {
    let mut host = Host::new();
    let req = || Req::put("/bucket/k", "x").header("x-amz-acl", "whatever");
    assert_eq!(host.send(req()).outcome(), "400 InvalidArgument");
    assert_eq!(host.send(req().anonymous()).outcome(), "403 AccessDenied");
}
