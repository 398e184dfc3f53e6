//! The dates of writes that follow one from a clock that was far ahead.

use std::time::Duration;

use super::{
    get_object, put_object, test_bytes,
    versions::{enable_versioning, list_versions},
};
use crate::{
    date,
    job::Job,
    testing::{Req, YEAR, cluster::Cluster},
    time::Timestamp,
};

const DAY: Duration = Duration::from_hours(24);

/// Writes `k` while the clocks are a year ahead.
pub(super) fn put_under_fast_clock(cluster: &mut Cluster) {
    cluster.now.wall = cluster.now.wall.after(YEAR);
    put_object(cluster, 0, "k", "early");
    cluster.now.wall = cluster.now.wall.before(YEAR);
}

fn send_ok(cluster: &mut Cluster, request: Req) -> Vec<Timestamp> {
    let reply = cluster.send(0, request);
    assert!(reply.status < 300, "{}", reply.text());
    let parse = |text: &str| date::parse_iso8601(text.as_bytes()).expect("a date");
    reply.elements("LastModified").into_iter().map(parse).collect()
}

/// The date of `k`. Its headers and both listings must agree.
fn read_date(cluster: &mut Cluster) -> Timestamp {
    let head = cluster.send(0, Req::new("HEAD", "/bucket/k"));
    let date = date::parse_http(head.header("last-modified").expect("a date").as_bytes());
    for listing in ["/bucket?prefix=k", "/bucket?versions&prefix=k"] {
        assert_eq!(send_ok(cluster, Req::get(listing)).first(), date.as_ref(), "{listing}");
    }
    date.expect("a date")
}

#[track_caller]
fn assert_present(cluster: &Cluster, date: Timestamp, what: &str) {
    assert!(date.0.abs_diff(cluster.now.wall.0) < 60_000, "{what}: {}", date::to_iso8601(date));
}

fn upload_in_parts(cluster: &mut Cluster) {
    let begun = cluster.send(0, Req::new("POST", "/bucket/k?uploads"));
    let upload = format!("/bucket/k?uploadId={}", begun.elements("UploadId")[0]);
    let part = cluster.send(0, Req::put(&format!("{upload}&partNumber=1"), "part"));
    let etag = part.header("etag").expect("an ETag");
    let parts = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
    let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    send_ok(cluster, Req::new("POST", &upload).body(document));
}

#[test]
fn each_kind_of_overwrite_has_its_own_date() {
    for (nodes, has_versioning) in [(1, false), (1, true), (3, false), (3, true)] {
        let cluster = &mut Cluster::replicated(nodes);
        if has_versioning {
            enable_versioning(cluster);
        }
        put_object(cluster, 0, "source", "copied");
        put_under_fast_clock(cluster);
        let copy = |source| Req::put("/bucket/k", "").header("x-amz-copy-source", source);
        for (kind, request) in [
            ("small", Req::put("/bucket/k", "x")),
            ("large", Req::put("/bucket/k", test_bytes(3500))),
            ("metadata", copy("/bucket/k").header("x-amz-metadata-directive", "REPLACE")),
            ("conditional", Req::put("/bucket/k", "y").header("if-match", "*")),
            ("copy", copy("/bucket/source")),
        ] {
            cluster.elapse(DAY);
            let what = format!("{kind}, {nodes} nodes, versioning {has_versioning}");
            let answered = send_ok(cluster, request);
            for date in answered.into_iter().chain([read_date(cluster)]) {
                assert_present(cluster, date, &what);
            }
        }
        cluster.elapse(DAY);
        send_ok(cluster, Req::new("DELETE", "/bucket/k"));
        upload_in_parts(cluster);
        let date = read_date(cluster);
        assert_present(cluster, date, "in parts");
        assert_eq!(get_object(cluster, nodes - 1, "k"), Ok(b"part".to_vec()));
    }
}

#[test]
fn versions_keep_their_order_and_their_dates() {
    let cluster = &mut Cluster::replicated(3);
    enable_versioning(cluster);
    put_under_fast_clock(cluster);
    put_object(cluster, 0, "k", "second");
    let second = read_date(cluster);
    cluster.elapse(DAY);
    send_ok(cluster, Req::new("DELETE", "/bucket/k"));
    let dates = send_ok(cluster, Req::get("/bucket?versions"));
    assert_present(cluster, dates[0], "the delete marker");
    assert!(dates[1] == second && dates[2].is_ahead_of(dates[0]), "{dates:?}");

    let marker = list_versions(cluster, 0).remove(0);
    send_ok(cluster, Req::new("DELETE", &format!("/bucket/k?versionId={marker}")));
    assert_eq!(get_object(cluster, 1, "k"), Ok(b"second".to_vec()));
    assert_eq!(read_date(cluster), second);
}

#[test]
fn conditions_and_lifecycle_rules_count_from_the_date() {
    let cluster = &mut Cluster::replicated(3);
    let rule =
        "<Rule><Prefix/><Status>Enabled</Status><Expiration><Days>5</Days></Expiration></Rule>";
    send_ok(cluster, Req::put_lifecycle(rule));
    put_under_fast_clock(cluster);
    put_object(cluster, 0, "k", "second");
    cluster.elapse(DAY);
    let now = date::to_http(cluster.now.wall).to_string();
    let unchanged = Req::get("/bucket/k").header("if-modified-since", &now);
    assert_eq!(cluster.send(0, unchanged).status, 304);
    for (days, expected) in [(3, true), (4, false)] {
        cluster.elapse(DAY * days);
        for at in 0..3 {
            cluster.run(at, Job::Lifecycle);
        }
        assert_eq!(get_object(cluster, 0, "k").is_ok(), expected);
    }
}

#[test]
fn clock_behind_the_majority_does_not_backdate_an_overwrite() {
    let cluster = &mut Cluster::replicated(3);
    put_under_fast_clock(cluster);
    let first = read_date(cluster);
    cluster.skew[1..].fill(YEAR.as_millis() as u64);
    cluster.gossip_clocks();
    put_object(cluster, 0, "k", "second");
    assert_eq!(read_date(cluster), first);
}
