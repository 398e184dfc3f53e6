//! Buckets with versioning on several nodes.

use std::time::Duration;

use mews_golden::search;

use super::{
    deletion_race::cluster_with_gateways, get_object, put_object, schedules::run_in_random_order,
    superseded::delete_many, test_bytes,
};
use crate::{
    job::{Job, JobOutcome},
    testing::{
        Req,
        cluster::{Cluster, Delivery, build_layout},
    },
};

pub(super) fn enable_versioning(cluster: &mut Cluster) {
    set_versioning(cluster, "Enabled");
}

fn set_versioning(cluster: &mut Cluster, status: &str) {
    let document =
        format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    assert_eq!(cluster.send(0, Req::put("/bucket?versioning", document)).outcome(), "200");
}

pub(super) fn put_version(
    cluster: &mut Cluster,
    at: usize,
    body: impl Into<bytes::Bytes>,
) -> String {
    let reply = cluster.send(at, Req::put("/bucket/k", body));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    reply.header("x-amz-version-id").expect("an id").to_owned()
}

pub(super) fn delete_version(id: &str) -> Req {
    Req::new("DELETE", &format!("/bucket/k?versionId={id}"))
}

/// The ids of all versions, newest first. The first one must be the latest.
pub(super) fn list_versions(cluster: &mut Cluster, at: usize) -> Vec<String> {
    let reply = cluster.send(at, Req::get("/bucket?versions"));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    let latest = reply.elements("IsLatest");
    assert!(latest.iter().enumerate().all(|(at, text)| (at == 0) == (*text == "true")));
    reply.elements("VersionId").into_iter().map(str::to_owned).collect()
}

#[test]
fn versions_cost_no_more_round_trips_than_objects() {
    let mut cluster = Cluster::replicated(3);
    enable_versioning(&mut cluster);
    let a = put_version(&mut cluster, 0, "a");
    put_version(&mut cluster, 0, "b");
    let mut timed = |ask: Req| cluster.send_timed(0, ask);
    assert_eq!(timed(Req::put("/bucket/k", "c")), ("200".to_owned(), 1));
    assert_eq!(timed(Req::get("/bucket/k")), ("200".to_owned(), 1));
    assert_eq!(timed(Req::get(&format!("/bucket/k?versionId={a}"))), ("200".to_owned(), 1));
    assert_eq!(timed(Req::get("/bucket?versions")), ("200".to_owned(), 1));
    assert_eq!(timed(Req::new("DELETE", "/bucket/k")), ("204".to_owned(), 1));
    assert_eq!(timed(delete_version(&a)), ("204".to_owned(), 4));
}

#[test]
fn a_replica_that_was_away_learns_of_all_versions() {
    for len in [10, 9000] {
        let mut cluster = Cluster::replicated(3);
        enable_versioning(&mut cluster);
        let a = put_version(&mut cluster, 0, test_bytes(len));
        cluster.set_down(&[2]);
        let b = put_version(&mut cluster, 0, test_bytes(len + 1));
        assert_eq!(cluster.send(0, delete_version(&a)).outcome(), "204");
        cluster.set_down(&[0]);
        assert_eq!(get_object(&mut cluster, 2, "k"), Ok(test_bytes(len + 1)));
        assert_eq!(list_versions(&mut cluster, 2), [&b[..]]);
        let gone = get_object(&mut cluster, 2, &format!("k?versionId={a}"));
        assert_eq!(gone, Err("404 NoSuchVersion".to_owned()));
    }
}

#[test]
fn concurrent_deletions_leave_the_newest_version_current() {
    for seed in 0..search::size(8, 100) {
        let mut cluster = cluster_with_gateways(3);
        enable_versioning(&mut cluster);
        let ids = ["a", "b", "c"].map(|body| put_version(&mut cluster, 0, body));
        let mut sessions =
            [(3, &ids[2]), (4, &ids[1])].map(|(at, id)| cluster.begin(at, delete_version(id)));
        run_in_random_order(&mut cluster, &mut sessions, seed);
        for session in &sessions {
            assert_eq!(session.running.reply.outcome(), "204", "seed {seed}");
        }
        for at in 0..5 {
            assert_eq!(
                get_object(&mut cluster, at, "k"),
                Ok(b"a".to_vec()),
                "node {at}, seed {seed}"
            );
            assert_eq!(list_versions(&mut cluster, at), [&ids[0][..]], "node {at}, seed {seed}");
        }
    }
}

#[test]
fn write_concurrent_with_version_deletion_stays_current() {
    for seed in 0..search::size(8, 100) {
        for (write_beside, expected) in [
            (Req::put("/bucket/k", "c"), Ok(b"c".to_vec())),
            (Req::new("DELETE", "/bucket/k"), Err("404 NoSuchKey".to_owned())),
        ] {
            let mut cluster = cluster_with_gateways(3);
            enable_versioning(&mut cluster);
            let ids = ["a", "b"].map(|body| put_version(&mut cluster, 0, body));
            let mut sessions =
                [cluster.begin(3, delete_version(&ids[1])), cluster.begin(4, write_beside)];
            run_in_random_order(&mut cluster, &mut sessions, seed);
            let reply = &sessions[1].running.reply;
            let added = reply.header("x-amz-version-id").expect("an id").to_owned();
            for at in 0..5 {
                assert_eq!(get_object(&mut cluster, at, "k"), expected, "node {at}, seed {seed}");
                assert_eq!(
                    list_versions(&mut cluster, at),
                    [&added[..], &ids[0]],
                    "node {at}, seed {seed}"
                );
            }
        }
    }
}

#[test]
fn last_write_is_newest_version_despite_clock_skew() {
    for len in [10, 9000] {
        let mut cluster = Cluster::replicated(3);
        cluster.skew[1] = 600_000;
        enable_versioning(&mut cluster);
        let a = put_version(&mut cluster, 1, test_bytes(len));
        let b = put_version(&mut cluster, 0, test_bytes(len + 1));
        assert_eq!(list_versions(&mut cluster, 2), [&b[..], &a]);
        let c = put_version(&mut cluster, 0, "c");
        assert_eq!(cluster.send(0, delete_version(&c)).outcome(), "204");
        assert_eq!(get_object(&mut cluster, 2, "k"), Ok(test_bytes(len + 1)));
    }
}

#[test]
fn versions_are_deleted_despite_clock_skew() {
    let mut cluster = Cluster::replicated(3);
    cluster.skew[1] = 600_000;
    enable_versioning(&mut cluster);
    let a = put_version(&mut cluster, 0, "a");
    let b = put_version(&mut cluster, 1, "b");
    assert_eq!(cluster.send(1, delete_version(&b)).outcome(), "204");
    assert_eq!(cluster.send(0, delete_version(&a)).outcome(), "204");
    assert_eq!(get_object(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
}

#[test]
fn conditional_writes_return_version_ids() {
    let mut cluster = Cluster::replicated(3);
    enable_versioning(&mut cluster);
    let put = Req::put("/bucket/k", "a").header("if-none-match", "*");
    let reply = cluster.send(0, put);
    let a = reply.header("x-amz-version-id").expect("an id").to_owned();
    let etag = reply.header("etag").expect("a tag");
    let reply = cluster.send(0, Req::new("DELETE", "/bucket/k").header("if-match", etag));
    assert_eq!(reply.header("x-amz-delete-marker"), Some("true"));
    let marker = reply.header("x-amz-version-id").expect("an id");
    assert_eq!(list_versions(&mut cluster, 1), [marker, &a]);
}

#[test]
fn a_write_replaces_an_older_version_that_is_current_again() {
    for len in [10, 9000] {
        let mut cluster = Cluster::replicated(3);
        cluster.skew[1] = 600_000;
        enable_versioning(&mut cluster);
        put_version(&mut cluster, 0, "a");
        let b = put_version(&mut cluster, 1, "b");
        assert_eq!(cluster.send(0, delete_version(&b)).outcome(), "204");
        put_version(&mut cluster, 0, test_bytes(len));
        assert_eq!(get_object(&mut cluster, 2, "k"), Ok(test_bytes(len)));
    }
}

#[test]
fn a_null_version_outlives_the_deletion_of_an_earlier_one() {
    for len in [10, 9000] {
        let mut cluster = Cluster::replicated(3);
        cluster.skew[1] = 600_000;
        put_object(&mut cluster, 0, "k", "old");
        enable_versioning(&mut cluster);
        let a = put_version(&mut cluster, 0, "a");
        assert_eq!(cluster.send(1, delete_version("null")).outcome(), "204");
        set_versioning(&mut cluster, "Suspended");
        put_object(&mut cluster, 0, "k", test_bytes(len));
        assert_eq!(cluster.send(0, delete_version(&a)).outcome(), "204");
        assert_eq!(get_object(&mut cluster, 2, "k"), Ok(test_bytes(len)));
        set_versioning(&mut cluster, "Enabled");
        put_version(&mut cluster, 0, "b");
        assert_eq!(get_object(&mut cluster, 2, "k?versionId=null"), Ok(test_bytes(len)));
    }
}

#[test]
fn conditional_write_concurrent_with_version_deletion_stays_current() {
    let mut written = 0;
    for seed in 0..search::size(6, 24) {
        let mut cluster = cluster_with_gateways(3);
        enable_versioning(&mut cluster);
        put_version(&mut cluster, 0, "a");
        let reply = cluster.send(0, Req::put("/bucket/k", "b"));
        let id = reply.header("x-amz-version-id");
        let etag = reply.header("etag");
        let put = Req::put("/bucket/k", "c").header("if-match", etag.expect("a tag"));
        let mut sessions =
            [cluster.begin(3, delete_version(id.expect("an id"))), cluster.begin(4, put)];
        run_in_random_order(&mut cluster, &mut sessions, seed);
        let is_written = sessions[1].running.reply.outcome() == "200";
        written += u32::from(is_written);
        let expected = if is_written { b"c" } else { b"a" };
        for at in 0..5 {
            assert_eq!(
                get_object(&mut cluster, at, "k"),
                Ok(expected.to_vec()),
                "node {at}, seed {seed}"
            );
        }
    }
    assert!(search::is_quick() || written > 0);
}

/// The versions have the order in which they were current, whatever is deleted afterwards.
#[test]
fn a_conditional_write_that_lost_to_another_one_is_the_older_version() {
    let mut lost = 0;
    for seed in 0..search::size(6, 24) {
        let mut cluster = cluster_with_gateways(3);
        enable_versioning(&mut cluster);
        let create = Req::put("/bucket/k", "a").header("if-none-match", "*");
        let mut sessions = [cluster.begin(3, create), cluster.begin(4, Req::put("/bucket/k", "b"))];
        run_in_random_order(&mut cluster, &mut sessions, seed);
        let current = get_object(&mut cluster, 0, "k");
        let replies = sessions.map(|session| session.running.reply);
        if replies[0].outcome() != "200" || current != Ok(b"b".to_vec()) {
            continue;
        }
        lost += 1;
        let [a, b] =
            replies.map(|reply| reply.header("x-amz-version-id").expect("an id").to_owned());
        assert_eq!(list_versions(&mut cluster, 0), [&b[..], &a], "seed {seed}");
        let c = put_version(&mut cluster, 0, "c");
        assert_eq!(cluster.send(0, delete_version(&c)).outcome(), "204");
        assert_eq!(get_object(&mut cluster, 0, "k"), current, "seed {seed}");
    }
    assert!(search::is_quick() || lost > 0);
}

#[test]
fn conditional_write_has_its_own_last_modified_time() {
    let mut cluster = Cluster::replicated(3);
    enable_versioning(&mut cluster);
    put_version(&mut cluster, 0, "a");
    let modified = |cluster: &mut Cluster| {
        let reply = cluster.send(0, Req::new("HEAD", "/bucket/k"));
        reply.header("last-modified").expect("a time").to_owned()
    };
    let before = modified(&mut cluster);
    cluster.elapse(Duration::from_hours(1));
    let put = Req::put("/bucket/k", "b").header("if-match", "*");
    assert_eq!(cluster.send(0, put).outcome(), "200");
    let after = modified(&mut cluster);
    cluster.elapse(Duration::from_hours(1));
    put_version(&mut cluster, 0, "c");
    let later = modified(&mut cluster);
    let hour = |text: &str| text[17..19].parse::<u32>().expect("an hour");
    assert_eq!((hour(&after), hour(&later)), ((hour(&before) + 1) % 24, (hour(&before) + 2) % 24));
}

#[test]
fn node_that_missed_versioning_replaces_no_version() {
    let missed = || {
        let mut cluster = Cluster::replicated(3);
        put_object(&mut cluster, 0, "k", "a");
        cluster.set_down(&[2]);
        enable_versioning(&mut cluster);
        let b = put_version(&mut cluster, 0, "b");
        // Before that, replicas cannot tell a refused write from one that was in flight.
        cluster.elapse(Duration::from_mins(3));
        cluster.set_down(&[]);
        (cluster, b)
    };
    for ask in [
        Req::put("/bucket/k", "c"),
        Req::put("/bucket/k", test_bytes(9000)),
        Req::put("/bucket/k", "c").header("if-match", "*"),
        Req::new("DELETE", "/bucket/k"),
        delete_many("k"),
    ] {
        let (mut cluster, b) = missed();
        let reply = cluster.send(2, ask.clone());
        assert_eq!(reply.outcome(), "503 ServiceUnavailable", "{ask:?}: {}", reply.text());
        assert!(reply.text().contains("has just been changed"));
        // The node has learned the new rules.
        assert!(["200", "204"].contains(&&*cluster.send(2, ask).outcome()));
        let versions = list_versions(&mut cluster, 1);
        assert!(versions.contains(&b) && versions.contains(&"null".to_owned()), "{versions:?}");
        assert_first_version_stays(&mut cluster, b"a");
    }
}

/// Compares all replicas. Then each has the version with these bytes.
fn assert_first_version_stays(cluster: &mut Cluster, body: &[u8]) {
    for job in [Job::Sync, Job::Sync, Job::Queue] {
        (0..3).for_each(|at| assert_ne!(cluster.run(at, job), JobOutcome::Failed));
        cluster.elapse(Duration::from_hours(1));
    }
    for at in 0..3 {
        let ids = list_versions(cluster, at);
        let mut bodies = ids.iter().map(|id| get_object(cluster, at, &format!("k?versionId={id}")));
        assert!(bodies.any(|found| found.as_deref() == Ok(body)), "node {at} lists {ids:?}");
    }
}

#[test]
fn a_failed_write_of_a_node_that_was_cut_off_replaces_no_version() {
    for ask in [Req::put("/bucket/k", "refused"), Req::new("DELETE", "/bucket/k")] {
        for (len, is_written_again) in [(1, false), (1, true), (9000, false), (9000, true)] {
            let mut cluster = Cluster::replicated(3);
            put_object(&mut cluster, 0, "k", test_bytes(len));
            cluster.set_down(&[2]);
            enable_versioning(&mut cluster);
            cluster.elapse(Duration::from_mins(3));
            assert_eq!(cluster.send(2, ask.clone()).status, 503);
            cluster.elapse(Duration::from_secs(1));
            cluster.set_down(&[]);
            if is_written_again {
                put_version(&mut cluster, 0, "b");
            }
            assert_first_version_stays(&mut cluster, &test_bytes(len));
        }
    }
}

#[test]
fn a_null_version_that_one_outdated_replica_keeps_does_not_lose_its_data() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", test_bytes(9000));
    enable_versioning(&mut cluster);
    put_version(&mut cluster, 0, "a");
    cluster.set_down(&[2]);
    set_versioning(&mut cluster, "Suspended");
    cluster.elapse(Duration::from_mins(3));
    cluster.set_down(&[]);
    // Node 2 takes this for the write of a node that has missed versioning.
    put_object(&mut cluster, 0, "k", "new");
    cluster.elapse(Duration::from_hours(1));
    for away in [&[2][..], &[]] {
        cluster.set_down(away);
        for at in [0, 1, 0, 1] {
            cluster.run(at, Job::Queue);
        }
    }
    for job in [Job::Sync, Job::Queue] {
        cluster.run(2, job);
    }
    let listing = cluster.send(2, Req::get("/bucket?versions"));
    let versions = listing.elements("VersionId");
    assert_eq!(versions.len(), 3);
    for id in versions {
        assert_eq!(cluster.send(2, Req::get(&format!("/bucket/k?versionId={id}"))).status, 200);
    }
}

#[test]
fn null_version_sorts_before_versions_written_with_slow_clock() {
    let mut cluster = Cluster::replicated(3);
    cluster.skew[0] = 30_000;
    let first = Req::put("/bucket/k", "null").header("if-none-match", "*");
    assert_eq!(cluster.send(0, first).status, 200);
    enable_versioning(&mut cluster);
    let a = put_version(&mut cluster, 1, "a");
    let b = put_version(&mut cluster, 1, "b");
    assert_eq!(list_versions(&mut cluster, 1), [&b[..], &a[..], "null"]);
    assert_eq!(cluster.send(1, delete_version(&b)).status, 204);
    assert_eq!(get_object(&mut cluster, 1, "k"), Ok(b"a".to_vec()));
}

#[test]
fn versioning_status_on_one_replica_is_learned_by_writers() {
    let mut cluster = Cluster::new(5, &build_layout(1, 5, |_| vec![3, 4]));
    cluster.set_network(|call| {
        if call.effect.starts_with("Commit") { Delivery::Unreachable } else { Delivery::Answered }
    });
    let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(cluster.send(4, Req::put("/bucket?versioning", document)).status, 503);
    cluster.set_down(&[]);
    assert_eq!(cluster.send(0, Req::put("/bucket/k", "a")).outcome(), "503 ServiceUnavailable");
    put_version(&mut cluster, 0, "a");
}

#[test]
fn a_refused_write_leaves_the_null_version() {
    for (ask, len) in [
        (Req::put("/bucket/k", "c"), 1),
        (Req::put("/bucket/k", test_bytes(9000)), 9001),
        (Req::new("DELETE", "/bucket/k"), 1),
    ] {
        let mut cluster = Cluster::replicated(3);
        put_object(&mut cluster, 0, "k", test_bytes(len));
        cluster.set_down(&[2]);
        enable_versioning(&mut cluster);
        put_version(&mut cluster, 0, "b");
        cluster.set_down(&[]);
        assert_eq!(cluster.send(2, ask.clone()).outcome(), "503 ServiceUnavailable");
        for at in [2, 0, 1] {
            drop(get_object(&mut cluster, at, "k"));
            let null = get_object(&mut cluster, at, "k?versionId=null");
            assert_eq!(null, Ok(test_bytes(len)), "node {at}, {ask:?}");
        }
    }
}
