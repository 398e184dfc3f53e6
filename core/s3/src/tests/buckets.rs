//! Operations on buckets.

use mews_core::testing::{Host, Req};
use serde_json::{Value, json};

use super::{put_ok, take_trace};

const LOCATION_XML: &str = "<CreateBucketConfiguration xmlns=\"http://s3.amazonaws.com/doc/\
     2006-03-01/\"><LocationConstraint>eu-west-1</LocationConstraint></CreateBucketConfiguration>";

#[test]
fn a_bucket_is_created_in_one_commit() {
    let mut host = Host::new();
    let reply = host.send(Req::put("/new-bucket", ""));
    assert_eq!((reply.status, reply.header("location")), (200, Some("/new-bucket")));
    let effects = take_trace(&mut host);
    let commit = "Commit: alias, bucket, access_key if alias absent";
    assert!(effects.contains(commit), "{effects}");
    put_ok(&mut host, "/new-bucket/k", "x");
}

#[test]
fn bucket_name_cannot_be_taken_by_another_key() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    assert_eq!(host.send(Req::put("/bucket", "")).outcome(), "200", "nothing changes");
    assert_eq!(host.send(Req::get("/bucket/k")).text(), "x");
    host.add_key("other", "other secret", true);
    let other = Req::put("/bucket", "").key("other", "other secret");
    assert_eq!(host.send(other).outcome(), "409 BucketAlreadyExists");
}

/// Gives the key `app` one permission.
fn grant_to_app(host: &mut Host, bucket: &str, permission: &str, prefix: Option<&str>) {
    let info = host.admin(&format!("GetBucketInfo?globalAlias={bucket}"), &Value::Null).ok();
    let grant = json!({
        "bucketId": info["id"], "accessKeyId": "app", "permissions": { permission: true }, "prefix": prefix,
    });
    host.admin("AllowBucketKey", &grant).ok();
}

#[test]
fn creation_of_an_existing_bucket_succeeds_for_a_writer_and_changes_nothing() {
    for (permission, prefix, may_create, expected) in [
        ("write", None, false, "200"),
        ("write", None, true, "200"),
        ("write", Some("app/"), false, "200"),
        ("read", None, false, "409 BucketAlreadyExists"),
        ("read", Some("app/"), true, "409 BucketAlreadyExists"),
    ] {
        let mut host = Host::new();
        host.add_key("app", "secret", may_create);
        grant_to_app(&mut host, "bucket", permission, prefix);
        take_trace(&mut host);
        let reply = host.send(Req::put("/bucket", "").key("app", "secret"));
        assert_eq!(reply.outcome(), expected, "{permission} {prefix:?}");
        let effects = take_trace(&mut host);
        assert!(!effects.contains("Commit"), "{effects}");
        if !may_create {
            let history = host.admin("ListHistory", &json!({})).ok().to_string();
            assert_eq!(history.matches("CreateBucket").count(), 1, "only the owner's: {history}");
        }
    }
}

#[test]
fn creation_of_an_existing_bucket_fails_if_it_lacks_a_requested_setting() {
    const LOCK: &str = "x-amz-bucket-object-lock-enabled";
    let with_tags = |path: &str, keys: &[&str]| {
        let tags = keys.iter().map(|key| format!("<Tag><Key>{key}</Key><Value>v</Value></Tag>"));
        let tags = format!("<Tags>{}</Tags>", String::from_iter(tags));
        Req::put(path, format!("<CreateBucketConfiguration>{tags}</CreateBucketConfiguration>"))
    };
    let mut host = Host::new();
    host.add_key("app", "secret", false);
    let full = with_tags("/full", &["a", "b"]).header(LOCK, "true");
    assert_eq!(host.send(full.header("x-amz-acl", "public-read")).outcome(), "200");
    for (bucket, outcome) in [("bucket", "409 BucketAlreadyOwnedByYou"), ("full", "200")] {
        grant_to_app(&mut host, bucket, "write", None);
        let path = &format!("/{bucket}");
        for (req, expected) in [
            (Req::put(path, "").header(LOCK, "true"), outcome),
            (Req::put(path, "").header("x-amz-acl", "public-read"), outcome),
            (with_tags(path, &["a"]), outcome),
            (Req::put(path, "").header(LOCK, "false").header("x-amz-acl", "private"), "200"),
        ] {
            assert_eq!(host.send(req.clone()).outcome(), expected, "the owner of {bucket}");
            assert_eq!(host.send(req.key("app", "secret")).outcome(), expected, "{bucket}");
        }
    }
}

#[test]
fn listing_of_objects_without_a_bucket_is_refused() {
    let mut host = Host::new();
    for query in
        ["list-type=2&prefix=", "delimiter=%2F&max-keys=1", "max-keys=1000", "versions", "uploads"]
    {
        let reply = host.send(Req::get(&format!("/?{query}")));
        assert_eq!(reply.outcome(), "400 InvalidRequest", "{query}");
        assert!(reply.text().contains("path style") && reply.text().contains("root_domain"));
    }
    for query in ["prefix=b", "delimiter=%2F", "max-buckets=5", "max-keys=1"] {
        assert_eq!(host.send(Req::get(&format!("/?{query}"))).elements("Name"), ["bucket"]);
    }
}

#[test]
fn only_one_concurrent_bucket_creation_succeeds() {
    let mut host = Host::new();
    host.add_key("other", "other secret", true);
    let mut first = host.begin(Req::put("/new-bucket", ""));
    first.run_until(&mut host, "Commit");
    let other = Req::put("/new-bucket", "").key("other", "other secret");
    assert_eq!(host.send(other).outcome(), "200");
    while first.step(&mut host) {}
    assert_eq!(first.reply.outcome(), "409 BucketAlreadyExists");
}

#[test]
fn invalid_bucket_names_are_refused() {
    let mut host = Host::new();
    for name in ["ab", "Upper", "under_score", "192.168.0.1"] {
        let reply = host.send(Req::put(&format!("/{name}"), ""));
        assert_eq!(reply.outcome(), "400 InvalidBucketName", "{name}");
    }
}

#[test]
fn create_bucket_accepts_another_region_unless_region_is_strict() {
    let mut host = Host::new();
    assert_eq!(host.send(Req::put("/new-bucket", LOCATION_XML)).outcome(), "200");
    let location = host.send(Req::get("/new-bucket?location"));
    assert!(location.text().ends_with(">eu-west-1</LocationConstraint>"), "{}", location.text());
    let nowhere = LOCATION_XML.replace("eu-west-1", "nowhere");
    let reply = host.send(Req::put("/newer-bucket", nowhere));
    assert_eq!(reply.outcome(), "400 InvalidLocationConstraint");
    let mut view = (*host.view).clone();
    view.config.region_strict = true;
    host.view = view.into();
    let reply = host.send(Req::put("/newer-bucket", LOCATION_XML));
    assert_eq!(reply.outcome(), "400 InvalidLocationConstraint");
    let home = LOCATION_XML.replace("eu-west-1", "mews");
    assert_eq!(host.send(Req::put("/newer-bucket", home)).outcome(), "200");
    assert_eq!(host.send(Req::put("/newest-bucket", "<x/>")).outcome(), "400 MalformedXML");
}

#[test]
fn buckets_are_listed_by_name() {
    let mut host = Host::new();
    host.send(Req::put("/another", ""));
    let reply = host.send(Req::get("/"));
    mews_golden::check("testdata/s3/list-buckets.xml", reply.text());
    host.add_key("other", "other secret", false);
    let others = host.send(Req::get("/").key("other", "other secret"));
    assert_eq!((others.status, others.elements("Name").len()), (200, 0));
}

#[test]
fn list_buckets_is_paginated() {
    let mut host = Host::new();
    for name in ["b-1", "b-2", "b-3", "c-1"] {
        assert_eq!(host.send(Req::put(&format!("/{name}"), "")).status, 200);
    }
    let reply = host.send(Req::get("/?prefix=b-&max-buckets=2"));
    assert_eq!(reply.elements("Name"), ["b-1", "b-2"]);
    let token = reply.element("ContinuationToken").expect("more").to_owned();
    let target = format!("/?prefix=b-&max-buckets=2&continuation-token={token}");
    let reply = host.send(Req::get(&target));
    assert_eq!(reply.elements("Name"), ["b-3"]);
    assert_eq!(reply.element("ContinuationToken"), None);
    for is_strict in [false, true] {
        host.view_mut().config.region_strict = is_strict;
        let elsewhere = host.send(Req::get("/?bucket-region=moon"));
        assert_eq!((elsewhere.status, elsewhere.elements("Name").is_empty()), (200, is_strict));
    }
    assert_eq!(host.send(Req::get("/?max-buckets=0")).outcome(), "400 InvalidArgument");
}

#[test]
fn an_empty_bucket_can_be_deleted_and_its_name_taken_again() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    let delete = || Req::new("DELETE", "/bucket");
    assert_eq!(host.send(delete()).outcome(), "409 BucketNotEmpty");
    assert_eq!(host.send(Req::new("DELETE", "/bucket/k")).status, 204);
    assert_eq!(host.send(delete()).status, 204);
    assert_eq!(host.send(delete()).outcome(), "404 NoSuchBucket");
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchBucket");
    assert_eq!(host.send(Req::get("/")).elements("Name").len(), 0);
    assert_eq!(host.send(Req::put("/bucket", "")).outcome(), "200");
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchKey");
}

#[test]
fn head_bucket_and_get_location_report_the_region() {
    let mut host = Host::new();
    let reply = host.send(Req::new("HEAD", "/bucket"));
    assert_eq!((reply.status, reply.header("x-amz-bucket-region")), (200, Some("mews")));
    assert_eq!(host.send(Req::new("HEAD", "/none")).status, 404);
    let reply = host.send(Req::get("/bucket?location"));
    mews_golden::check("testdata/s3/location.xml", reply.text());
    let reply = host.send(Req::get("/bucket?versioning"));
    mews_golden::check("testdata/s3/versioning.xml", reply.text());
}

#[test]
fn bucket_operations_report_the_arn() {
    let mut host = Host::new();
    for method in ["PUT", "HEAD"] {
        let reply = host.send(Req::new(method, "/another"));
        assert_eq!(reply.header("x-amz-bucket-arn"), Some("arn:aws:s3:::another"), "{method}");
    }
    assert_eq!(host.send(Req::get("/")).element("BucketArn"), Some("arn:aws:s3:::another"));
}

#[test]
fn empty_continuation_token_lists_buckets_from_the_start() {
    assert_eq!(Host::new().send(Req::get("/?continuation-token=")).element("Name"), Some("bucket"));
}

#[test]
fn international_name_and_headers_without_an_effect_are_accepted() {
    let mut host = Host::new();
    let create =
        |value| Req::put("/xn--bcher-kva.example", "").header("x-amz-bucket-namespace", value);
    assert_eq!(host.send(create("account-regional")).status, 501);
    assert_eq!(host.send(create("global")).status, 200);
    let put = Req::put("/bucket/k", "x");
    assert_eq!(
        host.send(put.header("x-amz-server-side-encryption-bucket-key-enabled", "true")).status,
        200
    );
}
