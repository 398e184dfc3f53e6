//! Buckets with versioning on several nodes.

use std::time::Duration;

use super::{
    bytes, contest::asked_through_gateways, get, orders::by_chance, put, superseded::delete_many,
};
use crate::{
    job::{Job, Verdict},
    testing::{
        Ask,
        cluster::{Cluster, Fate, layout},
    },
};

pub(super) fn enable(cluster: &mut Cluster) {
    set(cluster, "Enabled");
}

fn set(cluster: &mut Cluster, status: &str) {
    let document =
        format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    assert_eq!(cluster.ask(0, Ask::put("/bucket?versioning", document)).outcome(), "200");
}

fn write(cluster: &mut Cluster, at: usize, body: impl Into<bytes::Bytes>) -> String {
    let reply = cluster.ask(at, Ask::put("/bucket/k", body));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    reply.header("x-amz-version-id").expect("an id").to_owned()
}

fn delete(id: &str) -> Ask {
    Ask::new("DELETE", &format!("/bucket/k?versionId={id}"))
}

/// The ids of all versions, newest first. The first one must be the latest.
fn list(cluster: &mut Cluster, at: usize) -> Vec<String> {
    let reply = cluster.ask(at, Ask::get("/bucket?versions"));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    let latest = reply.elements("IsLatest");
    assert!(latest.iter().enumerate().all(|(at, text)| (at == 0) == (*text == "true")));
    reply.elements("VersionId").into_iter().map(str::to_owned).collect()
}

#[test]
fn versions_cost_no_more_round_trips_than_objects() {
    let mut cluster = Cluster::replicated(3);
    enable(&mut cluster);
    let a = write(&mut cluster, 0, "a");
    write(&mut cluster, 0, "b");
    let mut timed = |ask: Ask| cluster.timed(0, ask);
    assert_eq!(timed(Ask::put("/bucket/k", "c")), ("200".to_owned(), 1));
    assert_eq!(timed(Ask::get("/bucket/k")), ("200".to_owned(), 1));
    assert_eq!(timed(Ask::get(&format!("/bucket/k?versionId={a}"))), ("200".to_owned(), 1));
    assert_eq!(timed(Ask::get("/bucket?versions")), ("200".to_owned(), 1));
    assert_eq!(timed(Ask::new("DELETE", "/bucket/k")), ("204".to_owned(), 1));
    assert_eq!(timed(delete(&a)), ("204".to_owned(), 4));
}

#[test]
fn a_replica_that_was_away_learns_of_all_versions() {
    for len in [10, 9000] {
        let mut cluster = Cluster::replicated(3);
        enable(&mut cluster);
        let a = write(&mut cluster, 0, bytes(len));
        cluster.down(&[2]);
        let b = write(&mut cluster, 0, bytes(len + 1));
        assert_eq!(cluster.ask(0, delete(&a)).outcome(), "204");
        cluster.down(&[0]);
        assert_eq!(get(&mut cluster, 2, "k"), Ok(bytes(len + 1)));
        assert_eq!(list(&mut cluster, 2), [&b[..]]);
        let gone = get(&mut cluster, 2, &format!("k?versionId={a}"));
        assert_eq!(gone, Err("404 NoSuchVersion".to_owned()));
    }
}

#[test]
fn concurrent_deletions_leave_the_newest_version_current() {
    for seed in 0..100 {
        let mut cluster = asked_through_gateways(3);
        enable(&mut cluster);
        let ids = ["a", "b", "c"].map(|body| write(&mut cluster, 0, body));
        let mut sessions =
            [(3, &ids[2]), (4, &ids[1])].map(|(at, id)| cluster.begin(at, delete(id)));
        by_chance(&mut cluster, &mut sessions, seed);
        for session in &sessions {
            assert_eq!(session.running.reply.outcome(), "204", "seed {seed}");
        }
        for at in 0..5 {
            assert_eq!(get(&mut cluster, at, "k"), Ok(b"a".to_vec()), "node {at}, seed {seed}");
            assert_eq!(list(&mut cluster, at), [&ids[0][..]], "node {at}, seed {seed}");
        }
    }
}

#[test]
fn a_write_beside_a_deletion_of_the_current_version_stays_current() {
    for seed in 0..100 {
        for (write_beside, expected) in [
            (Ask::put("/bucket/k", "c"), Ok(b"c".to_vec())),
            (Ask::new("DELETE", "/bucket/k"), Err("404 NoSuchKey".to_owned())),
        ] {
            let mut cluster = asked_through_gateways(3);
            enable(&mut cluster);
            let ids = ["a", "b"].map(|body| write(&mut cluster, 0, body));
            let mut sessions = [cluster.begin(3, delete(&ids[1])), cluster.begin(4, write_beside)];
            by_chance(&mut cluster, &mut sessions, seed);
            let reply = &sessions[1].running.reply;
            let added = reply.header("x-amz-version-id").expect("an id").to_owned();
            for at in 0..5 {
                assert_eq!(get(&mut cluster, at, "k"), expected, "node {at}, seed {seed}");
                assert_eq!(list(&mut cluster, at), [&added[..], &ids[0]], "node {at}, seed {seed}");
            }
        }
    }
}

#[test]
fn the_last_write_is_the_newest_version_whatever_the_clocks_say() {
    for len in [10, 9000] {
        let mut cluster = Cluster::replicated(3);
        cluster.skew[1] = 600_000;
        enable(&mut cluster);
        let a = write(&mut cluster, 1, bytes(len));
        let b = write(&mut cluster, 0, bytes(len + 1));
        assert_eq!(list(&mut cluster, 2), [&b[..], &a]);
        let c = write(&mut cluster, 0, "c");
        assert_eq!(cluster.ask(0, delete(&c)).outcome(), "204");
        assert_eq!(get(&mut cluster, 2, "k"), Ok(bytes(len + 1)));
    }
}

#[test]
fn a_version_is_deleted_whatever_the_clocks_say() {
    let mut cluster = Cluster::replicated(3);
    cluster.skew[1] = 600_000;
    enable(&mut cluster);
    let a = write(&mut cluster, 0, "a");
    let b = write(&mut cluster, 1, "b");
    assert_eq!(cluster.ask(1, delete(&b)).outcome(), "204");
    assert_eq!(cluster.ask(0, delete(&a)).outcome(), "204");
    assert_eq!(get(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
}

#[test]
fn conditional_writes_tell_their_versions() {
    let mut cluster = Cluster::replicated(3);
    enable(&mut cluster);
    let put = Ask::put("/bucket/k", "a").header("if-none-match", "*");
    let reply = cluster.ask(0, put);
    let a = reply.header("x-amz-version-id").expect("an id").to_owned();
    let etag = reply.header("etag").expect("a tag");
    let reply = cluster.ask(0, Ask::new("DELETE", "/bucket/k").header("if-match", etag));
    assert_eq!(reply.header("x-amz-delete-marker"), Some("true"));
    let marker = reply.header("x-amz-version-id").expect("an id");
    assert_eq!(list(&mut cluster, 1), [marker, &a]);
}

#[test]
fn a_write_replaces_an_older_version_that_is_current_again() {
    for len in [10, 9000] {
        let mut cluster = Cluster::replicated(3);
        cluster.skew[1] = 600_000;
        enable(&mut cluster);
        write(&mut cluster, 0, "a");
        let b = write(&mut cluster, 1, "b");
        assert_eq!(cluster.ask(0, delete(&b)).outcome(), "204");
        write(&mut cluster, 0, bytes(len));
        assert_eq!(get(&mut cluster, 2, "k"), Ok(bytes(len)));
    }
}

#[test]
fn a_null_version_outlives_the_deletion_of_an_earlier_one() {
    for len in [10, 9000] {
        let mut cluster = Cluster::replicated(3);
        cluster.skew[1] = 600_000;
        put(&mut cluster, 0, "k", "old");
        enable(&mut cluster);
        let a = write(&mut cluster, 0, "a");
        assert_eq!(cluster.ask(1, delete("null")).outcome(), "204");
        set(&mut cluster, "Suspended");
        put(&mut cluster, 0, "k", bytes(len));
        assert_eq!(cluster.ask(0, delete(&a)).outcome(), "204");
        assert_eq!(get(&mut cluster, 2, "k"), Ok(bytes(len)));
        set(&mut cluster, "Enabled");
        write(&mut cluster, 0, "b");
        assert_eq!(get(&mut cluster, 2, "k?versionId=null"), Ok(bytes(len)));
    }
}

#[test]
fn a_conditional_write_beside_a_deletion_of_the_current_version_stays_current() {
    let mut written = 0;
    for seed in 0..24 {
        let mut cluster = asked_through_gateways(3);
        enable(&mut cluster);
        write(&mut cluster, 0, "a");
        let reply = cluster.ask(0, Ask::put("/bucket/k", "b"));
        let (id, etag) = (reply.header("x-amz-version-id"), reply.header("etag"));
        let put = Ask::put("/bucket/k", "c").header("if-match", etag.expect("a tag"));
        let mut sessions = [cluster.begin(3, delete(id.expect("an id"))), cluster.begin(4, put)];
        by_chance(&mut cluster, &mut sessions, seed);
        let is_written = sessions[1].running.reply.outcome() == "200";
        written += u32::from(is_written);
        let expected = if is_written { b"c" } else { b"a" };
        for at in 0..5 {
            assert_eq!(get(&mut cluster, at, "k"), Ok(expected.to_vec()), "node {at}, seed {seed}");
        }
    }
    assert!(written > 0);
}

/// The versions have the order in which they were current, whatever is deleted afterwards.
#[test]
fn a_conditional_write_that_lost_to_another_one_is_the_older_version() {
    let mut lost = 0;
    for seed in 0..24 {
        let mut cluster = asked_through_gateways(3);
        enable(&mut cluster);
        let create = Ask::put("/bucket/k", "a").header("if-none-match", "*");
        let mut sessions = [cluster.begin(3, create), cluster.begin(4, Ask::put("/bucket/k", "b"))];
        by_chance(&mut cluster, &mut sessions, seed);
        let current = get(&mut cluster, 0, "k");
        let replies = sessions.map(|session| session.running.reply);
        if replies[0].outcome() != "200" || current != Ok(b"b".to_vec()) {
            continue;
        }
        lost += 1;
        let [a, b] =
            replies.map(|reply| reply.header("x-amz-version-id").expect("an id").to_owned());
        assert_eq!(list(&mut cluster, 0), [&b[..], &a], "seed {seed}");
        let c = write(&mut cluster, 0, "c");
        assert_eq!(cluster.ask(0, delete(&c)).outcome(), "204");
        assert_eq!(get(&mut cluster, 0, "k"), current, "seed {seed}");
    }
    assert!(lost > 0);
}

#[test]
fn a_conditional_write_shows_its_own_time() {
    let mut cluster = Cluster::replicated(3);
    enable(&mut cluster);
    write(&mut cluster, 0, "a");
    let modified = |cluster: &mut Cluster| {
        let reply = cluster.ask(0, Ask::new("HEAD", "/bucket/k"));
        reply.header("last-modified").expect("a time").to_owned()
    };
    let before = modified(&mut cluster);
    cluster.pass(Duration::from_secs(3600));
    let put = Ask::put("/bucket/k", "b").header("if-match", "*");
    assert_eq!(cluster.ask(0, put).outcome(), "200");
    let after = modified(&mut cluster);
    cluster.pass(Duration::from_secs(3600));
    write(&mut cluster, 0, "c");
    let later = modified(&mut cluster);
    let hour = |text: &str| text[17..19].parse::<u32>().expect("an hour");
    assert_eq!((hour(&after), hour(&later)), ((hour(&before) + 1) % 24, (hour(&before) + 2) % 24));
}

#[test]
fn a_node_that_has_missed_the_change_replaces_no_version() {
    let missed = || {
        let mut cluster = Cluster::replicated(3);
        put(&mut cluster, 0, "k", "a");
        cluster.down(&[2]);
        enable(&mut cluster);
        let b = write(&mut cluster, 0, "b");
        // Before that, replicas cannot tell a refused write from one that was in flight.
        cluster.pass(Duration::from_secs(180));
        cluster.down(&[]);
        (cluster, b)
    };
    for ask in [
        Ask::put("/bucket/k", "c"),
        Ask::put("/bucket/k", bytes(9000)),
        Ask::put("/bucket/k", "c").header("if-match", "*"),
        Ask::new("DELETE", "/bucket/k"),
        delete_many("k"),
    ] {
        let (mut cluster, b) = missed();
        let reply = cluster.ask(2, ask.clone());
        assert_eq!(reply.outcome(), "503 ServiceUnavailable", "{ask:?}: {}", reply.text());
        assert!(reply.text().contains("has just been changed"));
        // The node has learned the new rules.
        assert!(["200", "204"].contains(&&*cluster.ask(2, ask).outcome()));
        let versions = list(&mut cluster, 1);
        assert!(versions.contains(&b) && versions.contains(&"null".to_owned()), "{versions:?}");
        assert_first_version_stays(&mut cluster, b"a");
    }
}

/// Compares all replicas. Then each has the version with these bytes.
fn assert_first_version_stays(cluster: &mut Cluster, body: &[u8]) {
    for job in [Job::Sync, Job::Sync, Job::Queue] {
        (0..3).for_each(|at| assert_ne!(cluster.run(at, job), Verdict::Failed));
        cluster.pass(Duration::from_secs(3600));
    }
    for at in 0..3 {
        let ids = list(cluster, at);
        let mut bodies = ids.iter().map(|id| get(cluster, at, &format!("k?versionId={id}")));
        assert!(bodies.any(|found| found.as_deref() == Ok(body)), "node {at} lists {ids:?}");
    }
}

#[test]
fn a_failed_write_of_a_node_that_was_cut_off_replaces_no_version() {
    for ask in [Ask::put("/bucket/k", "refused"), Ask::new("DELETE", "/bucket/k")] {
        for (len, is_written_again) in [(1, false), (1, true), (9000, false), (9000, true)] {
            let mut cluster = Cluster::replicated(3);
            put(&mut cluster, 0, "k", bytes(len));
            cluster.down(&[2]);
            enable(&mut cluster);
            cluster.pass(Duration::from_secs(180));
            assert_eq!(cluster.ask(2, ask.clone()).status, 503);
            cluster.pass(Duration::from_secs(1));
            cluster.down(&[]);
            if is_written_again {
                write(&mut cluster, 0, "b");
            }
            assert_first_version_stays(&mut cluster, &bytes(len));
        }
    }
}

#[test]
fn a_null_version_that_one_outdated_replica_keeps_does_not_lose_its_data() {
    let mut cluster = Cluster::replicated(3);
    put(&mut cluster, 0, "k", bytes(9000));
    enable(&mut cluster);
    write(&mut cluster, 0, "a");
    cluster.down(&[2]);
    set(&mut cluster, "Suspended");
    cluster.pass(Duration::from_secs(180));
    cluster.down(&[]);
    // Node 2 takes this for the write of a node that has missed versioning.
    put(&mut cluster, 0, "k", "new");
    cluster.pass(Duration::from_secs(3600));
    for away in [&[2][..], &[]] {
        cluster.down(away);
        for at in [0, 1, 0, 1] {
            cluster.run(at, Job::Queue);
        }
    }
    for job in [Job::Sync, Job::Queue] {
        cluster.run(2, job);
    }
    let listing = cluster.ask(2, Ask::get("/bucket?versions"));
    let versions = listing.elements("VersionId");
    assert_eq!(versions.len(), 3);
    for id in versions {
        assert_eq!(cluster.ask(2, Ask::get(&format!("/bucket/k?versionId={id}"))).status, 200);
    }
}

#[test]
fn a_conditional_write_from_before_versioning_is_older_than_versions_by_a_slow_clock() {
    let mut cluster = Cluster::replicated(3);
    cluster.skew[0] = 30_000;
    let first = Ask::put("/bucket/k", "null").header("if-none-match", "*");
    assert_eq!(cluster.ask(0, first).status, 200);
    enable(&mut cluster);
    let (a, b) = (write(&mut cluster, 1, "a"), write(&mut cluster, 1, "b"));
    assert_eq!(list(&mut cluster, 1), [&b[..], &a[..], "null"]);
    assert_eq!(cluster.ask(1, delete(&b)).status, 204);
    assert_eq!(get(&mut cluster, 1, "k"), Ok(b"a".to_vec()));
}

#[test]
fn rules_that_only_one_replica_has_are_learned_from_it() {
    let mut cluster = Cluster::new(5, &layout(1, 5, |_| vec![3, 4]));
    cluster.network(|call| {
        if call.what.starts_with("Commit") { Fate::Unreachable } else { Fate::Answered }
    });
    let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(cluster.ask(4, Ask::put("/bucket?versioning", document)).status, 503);
    cluster.down(&[]);
    assert_eq!(cluster.ask(0, Ask::put("/bucket/k", "a")).outcome(), "503 ServiceUnavailable");
    write(&mut cluster, 0, "a");
}

#[test]
fn a_refused_write_leaves_the_null_version() {
    for (ask, len) in [
        (Ask::put("/bucket/k", "c"), 1),
        (Ask::put("/bucket/k", bytes(9000)), 9001),
        (Ask::new("DELETE", "/bucket/k"), 1),
    ] {
        let mut cluster = Cluster::replicated(3);
        put(&mut cluster, 0, "k", bytes(len));
        cluster.down(&[2]);
        enable(&mut cluster);
        write(&mut cluster, 0, "b");
        cluster.down(&[]);
        assert_eq!(cluster.ask(2, ask.clone()).outcome(), "503 ServiceUnavailable");
        for at in [2, 0, 1] {
            drop(get(&mut cluster, at, "k"));
            let null = get(&mut cluster, at, "k?versionId=null");
            assert_eq!(null, Ok(bytes(len)), "node {at}, {ask:?}");
        }
    }
}
