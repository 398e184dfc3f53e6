//! Each extension of MinIO has its effect, or fails.

use mews_core::testing::{Host, Req, cluster::Cluster};
use serde_json::{Value, json};

use super::put_ok;

const UNPACK: &str = "x-amz-meta-snowball-auto-extract";

fn put_tagged(host: &mut Host, key: &str, tags: &str) {
    let put = Req::put(&format!("/bucket/{key}"), "x").header("x-amz-tagging", tags);
    assert_eq!(host.send(put).outcome(), "200");
}

fn enable_versioning(host: &mut Host) {
    let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    put_ok(host, "/bucket?versioning", document);
}

/// Each statement is an effect, an action and a resource, for everybody.
fn set_policy(host: &mut Host, statements: &[[&str; 3]]) {
    let statements = statements.iter().map(|[effect, action, resource]| {
        json!({
            "Effect": effect, "Principal": "*", "Action": format!("s3:{action}"),
            "Resource": format!("arn:aws:s3:::{resource}"),
        })
    });
    let policy = json!({ "Statement": Vec::from_iter(statements) });
    assert_eq!(host.send(Req::put("/bucket?policy", policy.to_string())).outcome(), "204");
}

/// The key and the tags of each entry with tags.
fn list_tags(host: &mut Host, req: Req) -> Vec<String> {
    let reply = host.send(req);
    assert_eq!(reply.outcome(), "200");
    let entries = reply.text().split("<Key>").filter_map(|entry| {
        let (key, rest) = entry.split_once("</Key>")?;
        let (tags, _) = rest.split_once("<UserTags>")?.1.split_once("</UserTags>")?;
        Some(format!("{key}: {tags}"))
    });
    entries.collect()
}

#[test]
fn listings_have_tags_only_on_request() {
    let mut host = Host::new();
    enable_versioning(&mut host);
    put_tagged(&mut host, "a/b", "folded=yes");
    put_ok(&mut host, "/bucket/b", "x");
    put_tagged(&mut host, "c", "old=yes");
    put_tagged(&mut host, "c", "keep=a%3Db%20c&more=");
    let mut list = |query| list_tags(&mut host, Req::get(&format!("/bucket?delimiter=/&{query}")));
    let current = "c: keep=a%3Db%20c&amp;more=";
    assert_eq!(list("metadata=true"), [current]);
    assert_eq!(list("list-type=2&metadata=true"), [current]);
    assert_eq!(list("versions&metadata=true"), [current, "c: old=yes"]);
    assert!(list("list-type=2").is_empty());
    assert!(list("versions&metadata=false").is_empty());
}

#[test]
fn listings_have_only_the_tags_that_the_sender_may_read() {
    let mut host = Host::new();
    put_tagged(&mut host, "open", "a=1");
    put_tagged(&mut host, "plain", "b=2");
    put_tagged(&mut host, "secret", "c=3");
    let statements = [
        ["Allow", "ListBucket", "bucket"],
        ["Allow", "GetObjectTagging", "bucket/open"],
        ["Deny", "GetObjectTagging", "bucket/secret"],
    ];
    set_policy(&mut host, &statements);
    let list = Req::get("/bucket?list-type=2&metadata=true");
    assert_eq!(list_tags(&mut host, list.clone().anonymous()), ["open: a=1"]);
    assert_eq!(list_tags(&mut host, list), ["open: a=1", "plain: b=2"]);
    let versions = Req::get("/bucket?versions&metadata=true");
    assert_eq!(list_tags(&mut host, versions), ["open: a=1", "plain: b=2"]);
}

#[test]
fn archives_are_neither_unpacked_nor_listed() {
    let mut host = Host::new();
    let put = Req::put("/bucket/a.tar", "x");
    assert_eq!(host.send(put.clone().header(UNPACK, "true")).outcome(), "501 NotImplemented");
    assert_eq!(host.send(Req::get("/bucket/a.tar")).outcome(), "404 NoSuchKey");
    assert_eq!(host.send(put.header(UNPACK, "false")).outcome(), "200");
    for (prefix, outcome) in [("a.zip/", "501 NotImplemented"), ("a/", "200")] {
        let list = Req::get(&format!("/bucket?list-type=2&prefix={prefix}"));
        assert_eq!(host.send(list.header("x-minio-extract", "true")).outcome(), outcome);
    }
}

#[test]
fn restores_and_imports_keep_the_request_to_unpack_as_metadata() {
    let mut cluster = Cluster::replicated(1);
    let import = Req::put("/bucket/imported", "x").header("x-mews-import", "origin");
    assert_eq!(cluster.send(0, import.header(UNPACK, "true")).outcome(), "200");
    let info = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    let line = format!("PUT /backup/{}?key=restored", info["id"].as_str().unwrap());
    let headers = [(UNPACK, "true".to_owned())];
    assert_eq!(cluster.object_request_with(0, &line, "token", b"x", &headers).outcome(), "200");
    for key in ["imported", "restored"] {
        let stored = cluster.send(0, Req::get(&format!("/bucket/{key}")));
        assert_eq!(stored.header(UNPACK), Some("true"), "{key}");
    }
}

fn force_delete(target: &str) -> Req {
    Req::new("DELETE", &format!("/bucket/{target}")).header("x-minio-force-delete", "true")
}

#[test]
fn forced_deletion_of_a_folder_is_refused() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/users/7/scan", "x");
    put_ok(&mut host, "/bucket/users/7", "x");
    assert_eq!(host.send(force_delete("users/7")).outcome(), "204", "the object exists");
    assert_eq!(host.send(Req::get("/bucket/users/7")).outcome(), "404 NoSuchKey");
    for folder in ["users/7", "users/7/", "users"] {
        assert_eq!(host.send(force_delete(folder)).outcome(), "501 NotImplemented", "{folder}");
    }
    assert_eq!(host.send(force_delete("user")).outcome(), "204", "no folder");
    assert_eq!(host.send(Req::new("DELETE", "/bucket/users/7")).outcome(), "204");
    assert_eq!(host.send(force_delete("users/7/scan")).outcome(), "204");
    assert_eq!(host.send(force_delete("users/7")).outcome(), "204", "the folder is gone");
}

#[test]
fn forced_deletion_reveals_no_folder_to_a_sender_who_may_not_list() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/users/7/scan", "x");
    set_policy(&mut host, &[["Allow", "DeleteObject", "bucket/*"]]);
    assert_eq!(host.send(force_delete("users/7").anonymous()).outcome(), "204");
}

#[test]
fn forced_deletion_in_a_versioned_bucket_must_name_a_version() {
    let mut host = Host::new();
    enable_versioning(&mut host);
    let put = host.send(Req::put("/bucket/k", "x"));
    assert_eq!(host.send(force_delete("k")).outcome(), "501 NotImplemented");
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "200");
    let named = format!("k?versionId={}", put.header("x-amz-version-id").unwrap());
    assert_eq!(host.send(force_delete(&named)).outcome(), "204");
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchKey");
}

#[test]
fn listings_have_only_the_metadata_of_objects_that_the_sender_may_read() {
    let mut host = Host::new();
    for key in ["open", "secret"] {
        let put = Req::put(&format!("/bucket/{key}"), "x").header("x-amz-meta-keep-it", "a<b");
        assert_eq!(host.send(put.header("x-amz-meta-no!name", "x")).outcome(), "200");
    }
    set_policy(
        &mut host,
        &[["Allow", "ListBucket", "bucket"], ["Allow", "GetObject", "bucket/open"]],
    );
    let element = "<UserMetadata><X-Amz-Meta-Keep-It>a&lt;b</X-Amz-Meta-Keep-It></UserMetadata>";
    let mut count = |req: Req| host.send(req).text().matches(element).count();
    assert_eq!(count(Req::get("/bucket?metadata=true").anonymous()), 1);
    for (query, expected) in
        [("list-type=2&metadata=true", 2), ("versions&metadata=true", 2), ("", 0)]
    {
        assert_eq!(count(Req::get(&format!("/bucket?{query}"))), expected, "{query}");
    }
}

#[test]
fn page_with_large_tags_ends_early_and_the_next_one_continues() {
    let mut host = Host::new();
    let tag = |number| format!("<Tag><Key>{number}</Key><Value>{}</Value></Tag>", "語".repeat(256));
    let tags =
        format!("<Tagging><TagSet>{}</TagSet></Tagging>", String::from_iter((0..10).map(tag)));
    for number in 10..70 {
        put_ok(&mut host, &format!("/bucket/{number}"), "x");
        put_ok(&mut host, &format!("/bucket/{number}?tagging"), tags.clone());
    }
    for (listing, marker) in [("list-type=2", "start-after"), ("versions", "key-marker")] {
        let path = format!("/bucket?{listing}&metadata=true");
        let first = host.send(Req::get(&path));
        assert!(first.element("IsTruncated") == Some("true") && first.text().len() < 1_200_000);
        let keys = first.elements("Key");
        let next = Req::get(&format!("{path}&{marker}={}", keys[keys.len() - 1]));
        assert_eq!(keys.len() + list_tags(&mut host, next).len(), 60);
    }
}
