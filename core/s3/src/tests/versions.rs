//! Buckets with versioning.

use std::time::Duration;

use mews_core::testing::{Host, Reply, Req};
use mews_store::Table;

use super::{
    delete::delete_many,
    get_ok,
    lock::{date_in_days, host_with_lock, put_hold, put_retention},
    put_ok,
    tagging::{get_tags, put_tags as tag},
    test_data,
};

pub(super) fn put_versioning(status: &str) -> Req {
    let document =
        format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    Req::put("/bucket?versioning", document)
}

fn versioned_host() -> Host {
    let mut host = Host::new();
    assert_eq!(host.send(put_versioning("Enabled")).outcome(), "200");
    host
}

/// Writes an object and returns the id of its version.
fn put_version(host: &mut Host, key: &str, body: impl Into<bytes::Bytes>) -> String {
    let reply = host.send(Req::put(&format!("/bucket/{key}"), body));
    assert_eq!(reply.outcome(), "200");
    reply.header("x-amz-version-id").unwrap_or("null").to_owned()
}

fn delete_ok(host: &mut Host, target: &str) -> Reply {
    let reply = host.send(Req::new("DELETE", &format!("/bucket/{target}")));
    assert_eq!(reply.outcome(), "204");
    reply
}

/// One line for each entry of the listing: key, id (the position in `ids`), and whether it is the
/// latest.
fn list_entries(host: &mut Host, query: &str, ids: &[&str]) -> String {
    let reply = host.send(Req::get(&format!("/bucket?versions{query}")));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    let keys = reply.elements("Key");
    let versions = reply.elements("VersionId");
    let latest = reply.elements("IsLatest");
    let lines = keys.iter().zip(versions).zip(latest).map(|((key, version), latest)| {
        let id = ids.iter().position(|id| *id == version);
        let id = id.map_or(version.to_owned(), |id| id.to_string());
        format!("{key} {id}{}", if latest == "true" { " latest" } else { "" })
    });
    lines.collect::<Vec<_>>().join(", ")
}

#[test]
fn the_status_is_unset_until_versioning_is_enabled() {
    let mut host = Host::new();
    let mut status = |req: Option<Req>| {
        let changed = req.map(|req| host.send(req).outcome());
        let reply = host.send(Req::get("/bucket?versioning"));
        (changed.unwrap_or_default(), reply.elements("Status").join(","))
    };
    assert_eq!(status(None), (String::new(), String::new()));
    assert_eq!(status(Some(put_versioning("Enabled"))), ("200".to_owned(), "Enabled".to_owned()));
    assert_eq!(
        status(Some(put_versioning("Suspended"))),
        ("200".to_owned(), "Suspended".to_owned())
    );
    let refused = "400 IllegalVersioningConfigurationException".to_owned();
    assert_eq!(status(Some(put_versioning("enabled"))), (refused, "Suspended".to_owned()));
}

#[test]
fn every_version_stays_readable_until_it_is_deleted() {
    for (first, second) in [(5, 7), (9000, 12_000)] {
        let mut host = versioned_host();
        let a = put_version(&mut host, "k", test_data(first));
        let b = put_version(&mut host, "k", test_data(second));
        assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(second));
        assert_eq!(get_ok(&mut host, &format!("/bucket/k?versionId={a}")), test_data(first));
        assert_eq!(list_entries(&mut host, "", &[&a, &b]), "k 1 latest, k 0");
        host.elapse(Duration::from_hours(2 * 24));
        assert_eq!(get_ok(&mut host, &format!("/bucket/k?versionId={a}")), test_data(first));
        let reply = delete_ok(&mut host, &format!("k?versionId={a}"));
        assert_eq!(reply.header("x-amz-version-id"), Some(&a[..]));
        let gone = host.send(Req::get(&format!("/bucket/k?versionId={a}")));
        assert_eq!(gone.outcome(), "404 NoSuchVersion");
        assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(second));
        host.elapse(Duration::from_hours(2 * 24));
        assert_eq!(host.count(Table::Inline), usize::from(second < 8192));
        delete_ok(&mut host, &format!("k?versionId={b}"));
        assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchKey");
        assert_eq!(list_entries(&mut host, "", &[]), "");
        assert_eq!(host.send(Req::new("DELETE", "/bucket")).outcome(), "204");
    }
}

#[test]
fn removing_a_delete_marker_restores_the_object() {
    for days in [0, 2] {
        let mut host = versioned_host();
        let a = put_version(&mut host, "k", "a");
        let reply = delete_ok(&mut host, "k");
        assert_eq!(reply.header("x-amz-delete-marker"), Some("true"));
        let marker = reply.header("x-amz-version-id").expect("an id").to_owned();
        host.elapse(Duration::from_hours(days * 24));
        let missing = host.send(Req::get("/bucket/k"));
        assert_eq!(missing.outcome(), "404 NoSuchKey");
        assert_eq!(missing.header("x-amz-delete-marker"), Some("true"));
        assert_eq!(missing.header("x-amz-version-id"), Some(&marker[..]));
        let named = host.send(Req::get(&format!("/bucket/k?versionId={marker}")));
        assert_eq!(named.outcome(), "405 MethodNotAllowed");
        assert_eq!(named.header("allow"), Some("DELETE"));
        assert_eq!(list_entries(&mut host, "", &[&a, &marker]), "k 1 latest, k 0");
        assert_eq!(host.send(Req::new("DELETE", "/bucket")).outcome(), "409 BucketNotEmpty");
        let reply = delete_ok(&mut host, &format!("k?versionId={marker}"));
        assert_eq!(reply.header("x-amz-delete-marker"), Some("true"));
        assert_eq!(get_ok(&mut host, "/bucket/k"), b"a");
        assert_eq!(list_entries(&mut host, "", &[&a]), "k 0 latest");
    }
}

#[test]
fn objects_from_before_versioning_are_null_versions() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "old");
    delete_ok(&mut host, "k?versionId=0123456789abcdef0123456789abcdef");
    assert_eq!(
        get_ok(&mut host, "/bucket/k?versionId=null"),
        b"old",
        "another id is another version"
    );
    assert_eq!(host.send(put_versioning("Enabled")).outcome(), "200");
    assert_eq!(list_entries(&mut host, "", &[]), "k null latest");
    let a = put_version(&mut host, "k", "a");
    assert_eq!(get_ok(&mut host, "/bucket/k?versionId=null"), b"old");
    assert_eq!(list_entries(&mut host, "", &[&a]), "k 0 latest, k null");
    assert_eq!(host.send(put_versioning("Suspended")).outcome(), "200");
    assert_eq!(put_version(&mut host, "k", "new"), "null");
    assert_eq!(get_ok(&mut host, "/bucket/k?versionId=null"), b"new", "there is one null version");
    assert_eq!(list_entries(&mut host, "", &[&a]), "k null latest, k 0");
    assert_eq!(host.send(put_versioning("Enabled")).outcome(), "200");
    let b = put_version(&mut host, "k", "b");
    assert_eq!(list_entries(&mut host, "", &[&a, &b]), "k 1 latest, k null, k 0");
    delete_ok(&mut host, "k?versionId=null");
    assert_eq!(list_entries(&mut host, "", &[&a, &b]), "k 1 latest, k 0");
    assert_eq!(host.send(put_versioning("Suspended")).outcome(), "200");
    let reply = delete_ok(&mut host, "k");
    assert_eq!(reply.header("x-amz-version-id"), Some("null"));
    assert_eq!(list_entries(&mut host, "", &[&a, &b]), "k null latest, k 1, k 0");
}

#[test]
fn version_listing_is_independent_of_page_size() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/b", "null");
    put_ok(&mut host, "/bucket/f/1", "null");
    assert_eq!(host.send(put_versioning("Enabled")).outcome(), "200");
    for key in ["a", "a", "b", "b", "b", "c", "f/1", "f/2"] {
        put_version(&mut host, key, key);
    }
    delete_ok(&mut host, "c");
    let whole = list_entries(&mut host, "&delimiter=/", &[]);
    assert_eq!(whole.matches("latest").count(), 3);
    assert_eq!(whole.split(", ").count(), 8, "{whole}");
    for size in 1..6 {
        let mut lines = Vec::new();
        let mut prefixes = Vec::new();
        let mut from = String::new();
        loop {
            let query = format!("&delimiter=/&max-keys={size}{from}");
            let reply = host.send(Req::get(&format!("/bucket?versions{query}")));
            let page = list_entries(&mut host, &query, &[]);
            lines.extend(page.split(", ").filter(|line| !line.is_empty()).map(str::to_owned));
            let found = reply.elements("Prefix").into_iter().filter(|text| !text.is_empty());
            prefixes.extend(found.map(str::to_owned));
            if reply.elements("IsTruncated") != ["true"] {
                break;
            }
            let key = reply.elements("NextKeyMarker");
            let id = reply.elements("NextVersionIdMarker");
            from = format!("&key-marker={}&version-id-marker={}", key.join(""), id.join(""));
        }
        assert_eq!(lines.join(", "), whole, "{size} a page");
        assert_eq!(prefixes, ["f/"]);
    }
}

#[test]
fn copy_can_restore_an_older_version() {
    for len in [3, 9000] {
        let mut host = versioned_host();
        let a = put_version(&mut host, "k", test_data(len));
        put_version(&mut host, "k", "b");
        let source = format!("/bucket/k?versionId={a}");
        let reply = host.send(Req::put("/bucket/k", "").header("x-amz-copy-source", source));
        assert_eq!(reply.outcome(), "200");
        assert_eq!(reply.header("x-amz-copy-source-version-id"), Some(&a[..]));
        let copy = reply.header("x-amz-version-id").expect("an id").to_owned();
        delete_ok(&mut host, &format!("k?versionId={a}"));
        host.elapse(Duration::from_hours(2 * 24));
        assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(len));
        assert_eq!(get_ok(&mut host, &format!("/bucket/k?versionId={copy}")), test_data(len));
    }
}

#[test]
fn delete_objects_deletes_versions_and_adds_markers() {
    let mut host = versioned_host();
    let a = put_version(&mut host, "k", "a");
    let b = put_version(&mut host, "k", "b");
    let c = put_version(&mut host, "l", "c");
    let marker = delete_ok(&mut host, "l").header("x-amz-version-id").expect("an id").to_owned();
    let entry = |key: &str, id: &str| {
        format!("<Object><Key>{key}</Key><VersionId>{id}</VersionId></Object>")
    };
    let entries = [entry("k", &b), entry("l", &marker), entry("k", &c)].concat();
    let document = format!("<Delete>{entries}<Object><Key>m</Key></Object></Delete>");
    let reply = host.send(delete_many(&document));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    assert_eq!(reply.elements("Key"), ["k", "l", "k", "m"]);
    assert_eq!(reply.elements("DeleteMarker"), ["true", "true"]);
    assert_eq!(reply.elements("DeleteMarkerVersionId")[0], marker);
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"a");
    assert_eq!(get_ok(&mut host, "/bucket/l"), b"c");
    let added = reply.elements("DeleteMarkerVersionId")[1].to_owned();
    assert_eq!(
        list_entries(&mut host, "", &[&a, &c, &added]),
        "k 0 latest, l 1 latest, m 2 latest"
    );
}

#[test]
fn deleting_an_unknown_version_changes_nothing() {
    let id = "0123456789abcdef0123456789abcdef";
    for status in [None, Some("Enabled")] {
        let mut host = Host::new();
        put_ok(&mut host, "/bucket/k", "a");
        if let Some(status) = status {
            assert_eq!(host.send(put_versioning(status)).outcome(), "200");
        }
        delete_ok(&mut host, &format!("k?versionId={id}"));
        assert_eq!(get_ok(&mut host, "/bucket/k"), b"a", "{status:?}");
    }
}

#[test]
fn a_version_is_deleted_only_if_the_condition_holds() {
    let mut host = versioned_host();
    let ids = ["one", "two", "three"].map(|body| put_version(&mut host, "k", body));
    let path = format!("/bucket/k?versionId={}", ids[0]);
    let etag = host.send(Req::new("HEAD", &path)).header("etag").expect("a tag").to_owned();
    let req = |tag: &str| Req::new("DELETE", &path).header("if-match", tag);
    assert_eq!(host.send(req("\"other\"")).outcome(), "412 PreconditionFailed");
    assert_eq!(host.send(req(&etag)).outcome(), "204");
    assert_eq!(host.send(req(&etag)).outcome(), "404 NoSuchKey");
    let object = |id, size| {
        format!("<Object><Key>k</Key><VersionId>{id}</VersionId><Size>{size}</Size></Object>")
    };
    let body = format!("<Delete>{}{}</Delete>", object(&ids[1], 4), object(&ids[2], 5));
    let reply = host.send(delete_many(&body));
    assert_eq!(reply.elements("Code"), ["PreconditionFailed"]);
    assert_eq!(reply.elements("VersionId"), [&ids[2][..], &ids[1]]);
    assert_eq!(host.send(Req::get("/bucket/k")).text(), "two");
}

#[test]
fn tagging_a_version_does_not_affect_other_versions() {
    let mut host = versioned_host();
    let a = put_version(&mut host, "k", "a");
    let b = put_version(&mut host, "k", "b");
    let marker = delete_ok(&mut host, "k").header("x-amz-version-id").expect("an id").to_owned();
    host.elapse(Duration::from_hours(3 * 24));
    let at_a = format!("/bucket/k?versionId={a}");
    let at_b = format!("/bucket/k?versionId={b}");
    assert_eq!(host.send(tag(&at_a, &[("t", "1")])).outcome(), "200");
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchKey");
    assert_eq!(list_entries(&mut host, "", &[&a, &b, &marker]), "k 2 latest, k 1, k 0");
    assert_eq!(get_tags(&mut host, &at_a), "t=1");
    assert_eq!(get_tags(&mut host, &at_b), "");
    delete_ok(&mut host, &format!("k?versionId={marker}"));
    assert_eq!(host.send(tag(&at_b, &[("t", "2")])).outcome(), "200");
    assert_eq!(get_tags(&mut host, "/bucket/k"), "t=2", "the current version has one set of tags");
    assert_eq!(host.send(tag("/bucket/k", &[("t", "3")])).outcome(), "200");
    assert_eq!(get_tags(&mut host, &at_b), "t=3");
}

#[test]
fn each_marker_of_delete_objects_has_its_own_id() {
    let mut host = versioned_host();
    let objects = "<Object><Key>k</Key></Object><Object><Key>l</Key></Object>";
    let reply = host.send(delete_many(&format!("<Delete>{objects}</Delete>")));
    let ids = reply.elements("DeleteMarkerVersionId");
    assert_ne!(ids[0], ids[1]);
    assert_eq!(list_entries(&mut host, "", &ids), "k 0 latest, l 1 latest");
}

#[test]
fn current_delete_marker_refuses_tags_and_changes() {
    let mut host = host_with_lock();
    let id = put_version(&mut host, "k", "x");
    let private = || Req::put("/bucket/k?acl", "").header("x-amz-acl", "private");
    for req in [private(), Req::get("/bucket/k?acl")] {
        assert_eq!(host.send(req).header("x-amz-version-id"), Some(&*id));
    }
    delete_ok(&mut host, "k");
    let refused = "405 MethodNotAllowed";
    for (req, expected) in [
        (Req::get("/bucket/k?tagging"), refused),
        (tag("/bucket/k", &[("a", "b")]), refused),
        (Req::new("DELETE", "/bucket/k?tagging"), refused),
        (private(), refused),
        (put_hold("/bucket/k", "ON"), refused),
        (put_retention("/bucket/k", "GOVERNANCE", &date_in_days(&host, 1)), refused),
        (Req::get("/bucket/k?acl"), "404 NoSuchKey"),
    ] {
        let reply = host.send(req);
        assert_eq!(reply.outcome(), expected);
        assert_eq!(reply.header("x-amz-delete-marker"), Some("true"));
    }
    assert_eq!(host.send(Req::get("/bucket/never?tagging")).outcome(), "404 NoSuchKey");
}

#[test]
fn the_owner_of_a_delete_marker_is_no_access_key() {
    let mut host = Host::new();
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    host.send(Req::put("/bucket?versioning", enabled).with_md5());
    host.send(Req::put("/bucket/k", "x"));
    host.send(Req::new("DELETE", "/bucket/k"));
    let listed = host.send(Req::get("/bucket?versions"));
    let is_lister = listed.elements("ID").into_iter().map(|id| id == mews_core::testing::KEY_ID);
    assert!(is_lister.eq([false, true]), "{}", listed.text());
}

#[test]
fn copy_announces_its_null_version_while_versioning_is_suspended() {
    let mut host = versioned_host();
    assert_eq!(host.send(put_versioning("Suspended")).outcome(), "200");
    assert_eq!(host.send(Req::put("/bucket/k", "x")).header("x-amz-version-id"), None);
    let copy = Req::put("/bucket/copy", "").header("x-amz-copy-source", "bucket/k");
    assert_eq!(host.send(copy).header("x-amz-version-id"), Some("null"));
}
