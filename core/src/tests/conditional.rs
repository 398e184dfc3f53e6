//! Conditional writes among several replicas.

use std::time::Duration;

use mews_golden::search;

use super::{
    deletion_race::{cluster_with_gateways, session_outcomes},
    get_object, put_object,
    schedules::run_in_random_order,
    superseded::delete_entry,
    test_bytes,
};
use crate::{
    job::{Job, JobOutcome},
    store::{
        Table,
        claim::{ClaimRow, WRITE_DURATION_MAX},
    },
    table::{self, object::ObjectRow},
    testing::{
        Req,
        cluster::{Cluster, Delivery, RTT, build_layout},
    },
};

pub(super) fn put_if_absent(body: &'static str) -> Req {
    Req::put("/bucket/k", body).header("if-none-match", "*")
}

fn put_if_match(etag: &str, body: &'static str) -> Req {
    Req::put("/bucket/k", body).header("if-match", etag)
}

fn read_etag(cluster: &mut Cluster) -> String {
    let reply = cluster.send(0, Req::new("HEAD", "/bucket/k"));
    reply.header("etag").expect("an entity tag").to_owned()
}

/// Three nodes, of which so many hold everything.
pub(super) fn cluster_with_replicas(replicas: usize) -> Cluster {
    Cluster::new(3, &build_layout(1, 3, |_| (0..replicas).collect()))
}

#[test]
fn a_write_succeeds_only_while_its_condition_holds() {
    [1, 3]
        .into_iter()
        .for_each(|replicas| check_conditional_writes(cluster_with_replicas(replicas)));
}

fn check_conditional_writes(mut cluster: Cluster) {
    let mut ask = |at: usize, ask: Req| cluster.send(at, ask).outcome();
    assert_eq!(ask(0, put_if_match("\"x\"", "a")), "404 NoSuchKey");
    assert_eq!(ask(0, put_if_absent("a")), "200");
    assert_eq!(ask(1, put_if_absent("b")), "412 PreconditionFailed");
    assert_eq!(ask(2, put_if_match("\"x\"", "b")), "412 PreconditionFailed");
    let first = read_etag(&mut cluster);
    assert_eq!(cluster.send(2, put_if_match(&first, "b")).outcome(), "200");
    assert_eq!(cluster.send(1, put_if_match(&first, "c")).outcome(), "412 PreconditionFailed");
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"b".to_vec()));
    let second = read_etag(&mut cluster);
    let delete = |etag: &str| Req::new("DELETE", "/bucket/k").header("if-match", etag);
    assert_eq!(cluster.send(0, delete(&first)).outcome(), "412 PreconditionFailed");
    assert_eq!(cluster.send(0, delete(&second)).outcome(), "204");
    assert_eq!(cluster.send(1, delete(&second)).outcome(), "404 NoSuchKey");
    assert_eq!(cluster.send(1, put_if_absent("d")).outcome(), "200");
    let unlike = |etag: &str| Req::put("/bucket/k", "b").header("if-none-match", etag);
    assert_eq!(cluster.send(1, unlike(&second)).outcome(), "200");
    assert_eq!(cluster.send(1, unlike(&second)).outcome(), "412 PreconditionFailed");
    put_object(&mut cluster, 2, "k", "e");
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"e".to_vec()), "a plain write replaces it");
}

#[test]
fn conditional_delete_checks_size_and_modification_time() {
    for replicas in [1, 3] {
        let mut cluster = cluster_with_replicas(replicas);
        put_object(&mut cluster, 0, "k", "five!");
        let reply = cluster.send(0, Req::new("HEAD", "/bucket/k"));
        let written = reply.header("last-modified").expect("a time").to_owned();
        let entry = |name: &str, value: &str| {
            delete_entry(&format!("<Key>k</Key><{name}>{value}</{name}>"))
        };
        let delete = |name: &str, value: &str| {
            Req::new("DELETE", "/bucket/k").header(&format!("x-amz-if-match-{name}"), value)
        };
        let before = "Tue, 14 Nov 2000 22:13:20 GMT";
        for (name, value) in [("Size", "4"), ("LastModifiedTime", before), ("ETag", "x")] {
            let reply = cluster.send(1, entry(name, value));
            assert_eq!(reply.elements("Code"), ["PreconditionFailed"], "{name}");
        }
        assert_eq!(cluster.send(1, delete("size", "4")).outcome(), "412 PreconditionFailed");
        let late = cluster.send(1, delete("last-modified-time", before));
        assert_eq!(late.outcome(), "412 PreconditionFailed");
        assert_eq!(cluster.send(1, delete("size", "five")).outcome(), "400 InvalidArgument");
        assert_eq!(get_object(&mut cluster, 2, "k"), Ok(b"five!".to_vec()));
        assert_eq!(cluster.send(1, entry("Size", "5")).elements("Key"), ["k"]);
        assert_eq!(get_object(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
        assert_eq!(cluster.send(1, entry("ETag", "*")).elements("Code"), ["NoSuchKey"]);
        put_object(&mut cluster, 0, "k", "again");
        assert_eq!(cluster.send(1, delete("last-modified-time", &written)).outcome(), "204");
        assert_eq!(cluster.send(1, delete("size", "5")).outcome(), "204", "nothing is there");
    }
}

#[test]
fn copies_and_uploads_succeed_only_while_their_condition_holds() {
    [1, 3]
        .into_iter()
        .for_each(|replicas| check_conditional_copies(cluster_with_replicas(replicas)));
}

fn check_conditional_copies(mut cluster: Cluster) {
    for (len, key) in [(10, "small"), (2500, "large")] {
        put_object(&mut cluster, 0, key, test_bytes(len));
        let copy = |name, value: &str| {
            let ask =
                Req::put("/bucket/k", "").header("x-amz-copy-source", format!("bucket/{key}"));
            ask.header(name, value)
        };
        assert_eq!(cluster.send(0, copy("if-match", "*")).outcome(), "404 NoSuchKey");
        assert_eq!(cluster.send(1, copy("if-none-match", "*")).outcome(), "200");
        assert_eq!(cluster.send(2, copy("if-none-match", "*")).outcome(), "412 PreconditionFailed");
        let current = read_etag(&mut cluster);
        assert_eq!(cluster.send(2, copy("if-match", &current)).outcome(), "200");
        assert_eq!(get_object(&mut cluster, 0, "k"), Ok(test_bytes(len)));
        // The upload stays open until its condition holds.
        let upload = OnePartUpload::begin(&mut cluster);
        let complete = |name| upload.complete().header(name, &current);
        assert_eq!(cluster.send(1, complete("if-none-match")).outcome(), "412 PreconditionFailed");
        assert_eq!(cluster.send(1, complete("if-match")).outcome(), "200");
        assert_eq!(cluster.send(1, complete("if-match")).outcome(), "200", "a retry");
        assert_eq!(get_object(&mut cluster, 2, "k"), Ok(test_bytes(900)));
        assert_eq!(cluster.send(1, Req::new("DELETE", "/bucket/k")).status, 204);
    }
}

/// Regression: the abort dropped the parts, and the next conditional write completed the proposal
/// that used them.
#[test]
fn upload_aborted_during_conditional_completion_stays_readable() {
    let mut cluster = cluster_with_gateways(3);
    let upload = OnePartUpload::begin(&mut cluster);
    cluster.set_network(|call| {
        if call.effect.contains("manifest") { Delivery::Unreachable } else { Delivery::Answered }
    });
    let completed = cluster.send(3, upload.complete().header("if-none-match", "*"));
    assert_eq!(completed.status, 503);
    cluster.set_network(|_| Delivery::Answered);
    let id = &upload.id;
    let abort = Req::new("DELETE", &format!("/bucket/k?uploadId={id}"));
    assert_eq!(cluster.send(1, abort).outcome(), "204");
    for _ in 0..4 {
        for at in 0..3 {
            assert_eq!(cluster.run(at, Job::Queue), JobOutcome::Done);
        }
        cluster.elapse(Duration::from_hours(1));
    }
    assert_eq!(cluster.send(1, put_if_absent("b")).outcome(), "412 PreconditionFailed");
    assert_eq!(get_object(&mut cluster, 2, "k"), Ok(test_bytes(900)));
}

/// An upload of one part to the key `k`.
struct OnePartUpload {
    id: String,
    part: String,
}

impl OnePartUpload {
    fn begin(cluster: &mut Cluster) -> Self {
        let begun = cluster.send(0, Req::new("POST", "/bucket/k?uploads"));
        let id = begun.element("UploadId").expect("an id").to_owned();
        let part = Req::put(&format!("/bucket/k?partNumber=1&uploadId={id}"), test_bytes(900));
        let part = cluster.send(1, part).header("etag").expect("an entity tag").to_owned();
        Self { id, part }
    }

    fn complete(&self) -> Req {
        let Self { id, part } = self;
        let part = format!("<Part><ETag>{part}</ETag><PartNumber>1</PartNumber></Part>");
        let body = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
        Req::new("POST", &format!("/bucket/k?uploadId={id}")).body(body)
    }
}

#[test]
fn conditional_put_takes_three_round_trips_or_one_on_failure() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(cluster.send_timed(0, put_if_absent("a")), ("200".to_owned(), 3));
    assert_eq!(cluster.send_timed(1, put_if_absent("b")), ("412 PreconditionFailed".to_owned(), 1));
    // The blocks are stored while the key is claimed.
    for len in [1000, 2500] {
        let key = format!("/bucket/{len}");
        let blocks = || Req::put(&key, test_bytes(len)).header("if-none-match", "*");
        let trips = if len > 1000 { 4 } else { 3 };
        assert_eq!(cluster.send_timed(0, blocks()), ("200".to_owned(), trips));
        assert_eq!(get_object(&mut cluster, 1, &format!("{len}")), Ok(test_bytes(len)));
        // The data is dropped before the answer, unless the body is too long to be read in vain.
        let trips = if len > 1000 { 1 } else { 2 };
        assert_eq!(cluster.send_timed(1, blocks()), ("412 PreconditionFailed".to_owned(), trips));
    }
}

#[test]
fn retried_conditional_put_succeeds() {
    for (replicas, len) in [(1, 10), (1, 900), (3, 10), (3, 900)] {
        let mut cluster = cluster_with_replicas(replicas);
        let by = |id: &'static str| {
            let create = Req::put("/bucket/k", test_bytes(len)).header("if-none-match", "*");
            create.header("amz-sdk-invocation-id", id)
        };
        assert_eq!(cluster.send(0, by("1")).outcome(), "200");
        assert_eq!(cluster.send(1, by("1")).outcome(), "200");
        assert_eq!(cluster.send(1, by("2")).outcome(), "412 PreconditionFailed");
        assert_eq!(get_object(&mut cluster, 2, "k"), Ok(test_bytes(len)));
    }
}

#[test]
fn exactly_one_of_two_concurrent_creations_succeeds() {
    for seed in 0..search::size(20, 400) {
        let mut cluster = cluster_with_gateways(3);
        let a = cluster.begin(3, put_if_absent("a"));
        let b = cluster.begin(4, put_if_absent("b"));
        let mut sessions = [a, b];
        run_in_random_order(&mut cluster, &mut sessions, seed);
        let winner = match session_outcomes(&sessions).each_ref().map(|outcome| &outcome[..]) {
            ["200", "412 PreconditionFailed"] => "a",
            ["412 PreconditionFailed", "200"] => "b",
            other => panic!("{other:?} with seed {seed}"),
        };
        for at in 0..5 {
            assert_eq!(
                get_object(&mut cluster, at, "k"),
                Ok(winner.into()),
                "at {at} with seed {seed}"
            );
        }
    }
}

#[test]
fn conditional_put_without_quorum_returns_503_not_412() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[1, 2]);
    assert_eq!(cluster.send(0, put_if_absent("a")).status, 503);
}

/// Regression: reads found nothing on the nearest replicas, so the writer claimed the key again and
/// again.
#[test]
fn conditional_put_finds_row_on_distant_replica() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[0, 1]);
    assert_eq!(cluster.send(2, Req::put("/bucket/k", "old")).status, 503);
    cluster.set_network(|call| {
        let is_late = call.to == 1 && call.effect.contains("claim");
        if is_late { Delivery::Slow(RTT * 2) } else { Delivery::Answered }
    });
    assert_eq!(cluster.send(0, put_if_absent("a")).outcome(), "412 PreconditionFailed");
    assert_eq!(get_object(&mut cluster, 1, "k"), Ok(b"old".to_vec()));
}

/// Gives the accepted proposals the stored form that names no base, and so permits no vote.
pub(super) fn forget_bases_of_proposals(cluster: &mut Cluster) {
    for host in &mut cluster.hosts {
        host.store.rewrite_rows(Table::Claim, |claim: &mut ClaimRow| {
            let Some((accepted_at, proposal)) = &mut claim.accepted else { return };
            let ObjectRow { version, content, attrs, .. } =
                table::decode(Table::Object, &proposal.row).unwrap();
            let oldest = accepted_at.before(WRITE_DURATION_MAX);
            let row = ObjectRow::conditional(version, content, None, claim.promised, oldest);
            assert!(!row.is_completed_by_vote());
            proposal.row = table::encode(&ObjectRow { attrs, ..row });
        });
    }
}

#[test]
fn proposal_without_a_base_is_completed_a_minute_after_its_writer_died() {
    let mut cluster = cluster_with_gateways(3);
    cluster.set_network(|call| {
        if call.effect.contains("object and") { Delivery::Unreachable } else { Delivery::Answered }
    });
    assert_eq!(cluster.send(3, put_if_absent("a")).status, 503);
    cluster.set_network(|_| Delivery::Answered);
    forget_bases_of_proposals(&mut cluster);
    let early = cluster.send(4, put_if_absent("b"));
    assert_eq!(early.outcome(), "503 SlowDown", "the first one may still be at work");
    assert!(early.text().contains("has not ended"), "{}", early.text());
    assert_eq!(cluster.run(1, Job::Queue), JobOutcome::Done);
    assert_eq!(get_object(&mut cluster, 0, "k"), Err("404 NoSuchKey".to_owned()));
    cluster.elapse(WRITE_DURATION_MAX);
    assert_eq!(cluster.run(1, Job::Queue), JobOutcome::Done);
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"a".to_vec()));
    assert_eq!(cluster.send(4, put_if_absent("b")).outcome(), "412 PreconditionFailed");
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"a".to_vec()));
}
