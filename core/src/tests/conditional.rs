//! Conditional writes among several replicas.

use std::time::Duration;

use super::{
    bytes,
    contest::{asked_through_gateways, outcomes},
    get,
    orders::by_chance,
    put,
    superseded::delete_entry,
};
use crate::{
    job::{Job, Verdict},
    store::claim::LONGEST_WRITE,
    testing::{
        Ask,
        cluster::{Cluster, Fate, RTT, layout},
    },
};

fn create(body: &'static str) -> Ask {
    Ask::put("/bucket/k", body).header("if-none-match", "*")
}

fn replace(etag: &str, body: &'static str) -> Ask {
    Ask::put("/bucket/k", body).header("if-match", etag)
}

fn etag(cluster: &mut Cluster) -> String {
    let reply = cluster.ask(0, Ask::new("HEAD", "/bucket/k"));
    reply.header("etag").expect("an entity tag").to_owned()
}

/// Three nodes, of which so many hold everything.
fn held_by(replicas: usize) -> Cluster {
    Cluster::new(3, &layout(1, 3, |_| (0..replicas).collect()))
}

#[test]
fn a_write_succeeds_only_while_its_condition_holds() {
    [1, 3].into_iter().for_each(|replicas| creations_and_replacements(held_by(replicas)));
}

fn creations_and_replacements(mut cluster: Cluster) {
    let mut ask = |at: usize, ask: Ask| cluster.ask(at, ask).outcome();
    assert_eq!(ask(0, replace("\"x\"", "a")), "404 NoSuchKey");
    assert_eq!(ask(0, create("a")), "200");
    assert_eq!(ask(1, create("b")), "412 PreconditionFailed");
    assert_eq!(ask(2, replace("\"x\"", "b")), "412 PreconditionFailed");
    let first = etag(&mut cluster);
    assert_eq!(cluster.ask(2, replace(&first, "b")).outcome(), "200");
    assert_eq!(cluster.ask(1, replace(&first, "c")).outcome(), "412 PreconditionFailed");
    assert_eq!(get(&mut cluster, 0, "k"), Ok(b"b".to_vec()));
    let second = etag(&mut cluster);
    let delete = |etag: &str| Ask::new("DELETE", "/bucket/k").header("if-match", etag);
    assert_eq!(cluster.ask(0, delete(&first)).outcome(), "412 PreconditionFailed");
    assert_eq!(cluster.ask(0, delete(&second)).outcome(), "204");
    assert_eq!(cluster.ask(1, delete(&second)).outcome(), "404 NoSuchKey");
    assert_eq!(cluster.ask(1, create("d")).outcome(), "200");
    let unlike = |etag: &str| Ask::put("/bucket/k", "b").header("if-none-match", etag);
    assert_eq!(cluster.ask(1, unlike(&second)).outcome(), "200");
    assert_eq!(cluster.ask(1, unlike(&second)).outcome(), "412 PreconditionFailed");
    put(&mut cluster, 2, "k", "e");
    assert_eq!(get(&mut cluster, 0, "k"), Ok(b"e".to_vec()), "a plain write replaces it");
}

#[test]
fn a_deletion_needs_the_size_and_time_of_its_condition() {
    for replicas in [1, 3] {
        let mut cluster = held_by(replicas);
        put(&mut cluster, 0, "k", "five!");
        let reply = cluster.ask(0, Ask::new("HEAD", "/bucket/k"));
        let written = reply.header("last-modified").expect("a time").to_owned();
        let entry = |name: &str, value: &str| {
            delete_entry(&format!("<Key>k</Key><{name}>{value}</{name}>"))
        };
        let delete = |name: &str, value: &str| {
            Ask::new("DELETE", "/bucket/k").header(&format!("x-amz-if-match-{name}"), value)
        };
        let before = "Tue, 14 Nov 2000 22:13:20 GMT";
        for (name, value) in [("Size", "4"), ("LastModifiedTime", before), ("ETag", "x")] {
            let reply = cluster.ask(1, entry(name, value));
            assert_eq!(reply.elements("Code"), ["PreconditionFailed"], "{name}");
        }
        assert_eq!(cluster.ask(1, delete("size", "4")).outcome(), "412 PreconditionFailed");
        let late = cluster.ask(1, delete("last-modified-time", before));
        assert_eq!(late.outcome(), "412 PreconditionFailed");
        assert_eq!(cluster.ask(1, delete("size", "five")).outcome(), "400 InvalidArgument");
        assert_eq!(get(&mut cluster, 2, "k"), Ok(b"five!".to_vec()));
        assert_eq!(cluster.ask(1, entry("Size", "5")).elements("Key"), ["k"]);
        assert_eq!(get(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
        assert_eq!(cluster.ask(1, entry("ETag", "*")).elements("Code"), ["NoSuchKey"]);
        put(&mut cluster, 0, "k", "again");
        assert_eq!(cluster.ask(1, delete("last-modified-time", &written)).outcome(), "204");
        assert_eq!(cluster.ask(1, delete("size", "5")).outcome(), "204", "nothing is there");
    }
}

#[test]
fn copies_and_uploads_succeed_only_while_their_condition_holds() {
    [1, 3].into_iter().for_each(|replicas| copies_and_uploads(held_by(replicas)));
}

fn copies_and_uploads(mut cluster: Cluster) {
    for (len, key) in [(10, "small"), (2500, "large")] {
        put(&mut cluster, 0, key, bytes(len));
        let copy = |name, value: &str| {
            let ask =
                Ask::put("/bucket/k", "").header("x-amz-copy-source", format!("bucket/{key}"));
            ask.header(name, value)
        };
        assert_eq!(cluster.ask(0, copy("if-match", "*")).outcome(), "404 NoSuchKey");
        assert_eq!(cluster.ask(1, copy("if-none-match", "*")).outcome(), "200");
        assert_eq!(cluster.ask(2, copy("if-none-match", "*")).outcome(), "412 PreconditionFailed");
        let current = etag(&mut cluster);
        assert_eq!(cluster.ask(2, copy("if-match", &current)).outcome(), "200");
        assert_eq!(get(&mut cluster, 0, "k"), Ok(bytes(len)));
        // The upload stays open until its condition holds.
        let upload = Upload::begin(&mut cluster);
        let complete = |name| upload.complete().header(name, &current);
        assert_eq!(cluster.ask(1, complete("if-none-match")).outcome(), "412 PreconditionFailed");
        assert_eq!(cluster.ask(1, complete("if-match")).outcome(), "200");
        assert_eq!(cluster.ask(1, complete("if-match")).outcome(), "200", "a retry");
        assert_eq!(get(&mut cluster, 2, "k"), Ok(bytes(900)));
        assert_eq!(cluster.ask(1, Ask::new("DELETE", "/bucket/k")).status, 204);
    }
}

/// Regression: the abort dropped the parts, and the next conditional write completed the proposal that used them.
#[test]
fn an_upload_that_is_aborted_during_its_completion_stays_whole() {
    let mut cluster = asked_through_gateways(3);
    let upload = Upload::begin(&mut cluster);
    cluster.network(|call| {
        if call.what.contains("manifest") { Fate::Unreachable } else { Fate::Answered }
    });
    let completed = cluster.ask(3, upload.complete().header("if-none-match", "*"));
    assert_eq!(completed.status, 503);
    cluster.network(|_| Fate::Answered);
    let id = &upload.id;
    let abort = Ask::new("DELETE", &format!("/bucket/k?uploadId={id}"));
    assert_eq!(cluster.ask(1, abort).outcome(), "204");
    for _ in 0..4 {
        for at in 0..3 {
            assert_eq!(cluster.run(at, Job::Queue), Verdict::Done);
        }
        cluster.pass(Duration::from_secs(3600));
    }
    assert_eq!(cluster.ask(1, create("b")).outcome(), "412 PreconditionFailed");
    assert_eq!(get(&mut cluster, 2, "k"), Ok(bytes(900)));
}

/// An upload of one part to the key `k`.
struct Upload {
    id: String,
    part: String,
}

impl Upload {
    fn begin(cluster: &mut Cluster) -> Self {
        let begun = cluster.ask(0, Ask::new("POST", "/bucket/k?uploads"));
        let id = begun.element("UploadId").expect("an id").to_owned();
        let part = Ask::put(&format!("/bucket/k?partNumber=1&uploadId={id}"), bytes(900));
        let part = cluster.ask(1, part).header("etag").expect("an entity tag").to_owned();
        Self { id, part }
    }

    fn complete(&self) -> Ask {
        let Self { id, part } = self;
        let part = format!("<Part><ETag>{part}</ETag><PartNumber>1</PartNumber></Part>");
        let body = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
        Ask::new("POST", &format!("/bucket/k?uploadId={id}")).body(body)
    }
}

#[test]
fn it_takes_three_round_trips_or_one_if_the_condition_fails() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(cluster.timed(0, create("a")), ("200".to_owned(), 3));
    assert_eq!(cluster.timed(1, create("b")), ("412 PreconditionFailed".to_owned(), 1));
    // The blocks are stored while the key is claimed.
    for len in [1000, 2500] {
        let key = format!("/bucket/{len}");
        let blocks = || Ask::put(&key, bytes(len)).header("if-none-match", "*");
        let trips = if len > 1000 { 4 } else { 3 };
        assert_eq!(cluster.timed(0, blocks()), ("200".to_owned(), trips));
        assert_eq!(get(&mut cluster, 1, &format!("{len}")), Ok(bytes(len)));
        // The data is dropped before the answer, unless the body is too long to be read in vain.
        let trips = if len > 1000 { 1 } else { 2 };
        assert_eq!(cluster.timed(1, blocks()), ("412 PreconditionFailed".to_owned(), trips));
    }
}

#[test]
fn a_retry_does_not_fail_because_of_its_first_try() {
    for (replicas, len) in [(1, 10), (1, 900), (3, 10), (3, 900)] {
        let mut cluster = held_by(replicas);
        let by = |id: &'static str| {
            let create = Ask::put("/bucket/k", bytes(len)).header("if-none-match", "*");
            create.header("amz-sdk-invocation-id", id)
        };
        assert_eq!(cluster.ask(0, by("1")).outcome(), "200");
        assert_eq!(cluster.ask(1, by("1")).outcome(), "200");
        assert_eq!(cluster.ask(1, by("2")).outcome(), "412 PreconditionFailed");
        assert_eq!(get(&mut cluster, 2, "k"), Ok(bytes(len)));
    }
}

#[test]
fn of_two_creations_exactly_one_succeeds() {
    for seed in 0..400 {
        let mut cluster = asked_through_gateways(3);
        let (a, b) = (cluster.begin(3, create("a")), cluster.begin(4, create("b")));
        let mut sessions = [a, b];
        by_chance(&mut cluster, &mut sessions, seed);
        let winner = match outcomes(&sessions).each_ref().map(|outcome| &outcome[..]) {
            ["200", "412 PreconditionFailed"] => "a",
            ["412 PreconditionFailed", "200"] => "b",
            other => panic!("{other:?} with seed {seed}"),
        };
        for at in 0..5 {
            assert_eq!(get(&mut cluster, at, "k"), Ok(winner.into()), "at {at} with seed {seed}");
        }
    }
}

#[test]
fn a_write_without_a_majority_is_never_called_a_failed_condition() {
    let mut cluster = Cluster::replicated(3);
    cluster.down(&[1, 2]);
    assert_eq!(cluster.ask(0, create("a")).status, 503);
}

/// Regression: reads found nothing on the nearest replicas, so the writer claimed the key again and again.
#[test]
fn a_write_finds_a_row_that_only_a_distant_replica_has() {
    let mut cluster = Cluster::replicated(3);
    cluster.down(&[0, 1]);
    assert_eq!(cluster.ask(2, Ask::put("/bucket/k", "old")).status, 503);
    cluster.network(|call| {
        let is_late = call.to == 1 && call.what.contains("claim");
        if is_late { Fate::Slow(RTT * 2) } else { Fate::Answered }
    });
    assert_eq!(cluster.ask(0, create("a")).outcome(), "412 PreconditionFailed");
    assert_eq!(get(&mut cluster, 1, "k"), Ok(b"old".to_vec()));
}

#[test]
fn a_write_whose_node_died_before_the_end_is_completed_a_minute_later() {
    let mut cluster = asked_through_gateways(3);
    cluster.network(|call| {
        if call.what.contains("object and") { Fate::Unreachable } else { Fate::Answered }
    });
    assert_eq!(cluster.ask(3, create("a")).status, 503);
    cluster.network(|_| Fate::Answered);
    let early = cluster.ask(4, create("b"));
    assert_eq!(early.outcome(), "503 SlowDown", "the first one may still be at work");
    assert!(early.text().contains("or after a minute"), "{}", early.text());
    assert_eq!(cluster.run(1, Job::Queue), Verdict::Done);
    assert_eq!(get(&mut cluster, 0, "k"), Err("404 NoSuchKey".to_owned()));
    cluster.pass(LONGEST_WRITE);
    assert_eq!(cluster.run(1, Job::Queue), Verdict::Done);
    assert_eq!(get(&mut cluster, 0, "k"), Ok(b"a".to_vec()));
    assert_eq!(cluster.ask(4, create("b")).outcome(), "412 PreconditionFailed");
    assert_eq!(get(&mut cluster, 0, "k"), Ok(b"a".to_vec()));
}
