//! Object lock on several nodes.

use std::time::Duration;

use mews_golden::search;

use super::{
    deletion_race::cluster_with_gateways, get_object, put_object, schedules::run_in_random_order,
};
use crate::{
    date,
    job::block::purge::purge_blocks,
    testing::{Req, cluster::Cluster},
};

const MINUTE: Duration = Duration::from_mins(1);

pub(super) fn enable_object_lock(cluster: &mut Cluster) {
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(cluster.send(0, Req::put("/bucket?versioning", versioning)).outcome(), "200");
    assert_eq!(cluster.send(0, lock_rules()).outcome(), "200");
}

fn lock_rules() -> Req {
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></\
                ObjectLockConfiguration>";
    Req::put("/bucket?object-lock", lock).with_md5()
}

/// Writes an object, and returns the ID of its version.
fn put_version(cluster: &mut Cluster, body: &'static str) -> String {
    let reply = cluster.send(0, Req::put("/bucket/k", body).with_md5());
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    reply.header("x-amz-version-id").expect("an id").to_owned()
}

pub(super) fn delete_version(id: &str) -> Req {
    Req::new("DELETE", &format!("/bucket/k?versionId={id}"))
}

fn put_legal_hold(id: &str, status: &str) -> Req {
    let document = format!("<LegalHold><Status>{status}</Status></LegalHold>");
    Req::put(&format!("/bucket/k?legal-hold&versionId={id}"), document).with_md5()
}

fn put_retention(cluster: &Cluster, id: &str, period: Duration) -> Req {
    let until = date::to_iso8601(cluster.now.wall.after(period));
    let document = format!(
        "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>"
    );
    Req::put(&format!("/bucket/k?retention&versionId={id}"), document).with_md5()
}

#[test]
#[ignore = "left to .ci/run"]
fn legal_hold_and_concurrent_deletion_have_one_winner() {
    let mut won = [0, 0];
    for seed in 0..search::size(12, 200) {
        let mut cluster = cluster_with_gateways(3);
        enable_object_lock(&mut cluster);
        let id = put_version(&mut cluster, "a");
        // However old the version is.
        cluster.elapse(MINUTE * if seed % 2 == 0 { 0 } else { 24 * 60 });
        let mut sessions =
            [cluster.begin(3, put_legal_hold(&id, "ON")), cluster.begin(4, delete_version(&id))];
        run_in_random_order(&mut cluster, &mut sessions, seed);
        let outcomes = sessions.each_ref().map(|session| session.running.reply.outcome());
        let is_held = outcomes[0] == "200";
        let expected = if is_held { "403 AccessDenied" } else { "204" };
        assert_eq!(outcomes[1], expected, "seed {seed}: {outcomes:?}");
        won[usize::from(is_held)] += 1;
        for at in 0..5 {
            let found = get_object(&mut cluster, at, &format!("k?versionId={id}"));
            assert_eq!(found.is_ok(), is_held, "node {at}, seed {seed}");
        }
    }
    assert!(search::is_quick() || won.iter().all(|count| *count > 10), "{won:?}");
}

#[test]
fn legal_hold_survives_new_tags_if_the_writer_had_a_fast_clock() {
    let mut cluster = Cluster::replicated(3);
    enable_object_lock(&mut cluster);
    cluster.skew[0] = 20_000;
    let id = put_version(&mut cluster, "a");
    assert_eq!(cluster.send(1, put_legal_hold(&id, "ON")).outcome(), "200");
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    assert_eq!(cluster.send(2, Req::put("/bucket/k?tagging", tags).with_md5()).outcome(), "200");
    assert_eq!(cluster.send(1, delete_version(&id)).outcome(), "403 AccessDenied");
}

#[test]
fn null_version_lock_or_deletion_survives_concurrent_put() {
    for seed in 0..search::size(5, 40) {
        for (ask, expected) in
            [(put_legal_hold("null", "ON"), "200"), (delete_version("null"), "204")]
        {
            let mut cluster = cluster_with_gateways(3);
            put_object(&mut cluster, 0, "k", "a");
            enable_object_lock(&mut cluster);
            let mut sessions =
                [cluster.begin(3, ask), cluster.begin(4, Req::put("/bucket/k", "b"))];
            run_in_random_order(&mut cluster, &mut sessions, seed);
            let outcomes = sessions.each_ref().map(|session| session.running.reply.outcome());
            assert_eq!(outcomes, [expected, "200"], "seed {seed}");
            let is_kept = get_object(&mut cluster, 0, "k?versionId=null").is_ok();
            assert_eq!(is_kept, expected == "200", "seed {seed}");
        }
    }
}

#[test]
fn returning_node_enforces_legal_hold() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "a");
    cluster.set_down(&[2]);
    enable_object_lock(&mut cluster);
    let b = put_version(&mut cluster, "b");
    for id in ["null", &b] {
        assert_eq!(cluster.send(0, put_legal_hold(id, "ON")).outcome(), "200");
    }
    cluster.set_down(&[0]);
    for id in ["null", &b] {
        // It learns the rules first.
        let mut asked = || cluster.send(2, delete_version(id)).outcome();
        let outcome = Some(asked()).filter(|outcome| outcome != "503 ServiceUnavailable");
        assert_eq!(outcome.unwrap_or_else(asked), "403 AccessDenied", "{id}");
    }
}

#[test]
fn a_node_that_was_away_applies_a_default_retention_set_by_a_slow_clock() {
    let mut cluster = Cluster::replicated(3);
    cluster.skew[0] = 60_000;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(cluster.send(0, Req::put("/bucket?versioning", versioning)).outcome(), "200");
    cluster.set_down(&[2]);
    let retention = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
         <DefaultRetention><Mode>COMPLIANCE</Mode><Days>30</Days></DefaultRetention></Rule></\
         ObjectLockConfiguration>";
    let set = Req::put("/bucket?object-lock", retention).with_md5();
    assert_eq!(cluster.send(1, set).outcome(), "200");
    cluster.set_down(&[]);
    let put = Req::put("/bucket/k", "a").with_md5();
    assert_eq!(cluster.send(2, put.clone()).outcome(), "503 ServiceUnavailable");
    // The node has learned the new rules.
    let reply = cluster.send(2, put);
    let id = reply.header("x-amz-version-id").expect("an id");
    assert_eq!(cluster.send(1, delete_version(id)).outcome(), "403 AccessDenied");
}

#[test]
fn one_wrong_clock_ends_no_retention() {
    let mut cluster = Cluster::replicated(3);
    enable_object_lock(&mut cluster);
    let id = put_version(&mut cluster, "a");
    let ask = put_retention(&cluster, &id, MINUTE * 5);
    assert_eq!(cluster.send(0, ask).outcome(), "200");
    cluster.skew[1] = 600_000;
    assert_eq!(cluster.send(1, delete_version(&id)).outcome(), "403 AccessDenied");
    cluster.elapse(MINUTE * 6);
    assert_eq!(cluster.send(0, delete_version(&id)).outcome(), "204");
}

#[test]
fn retention_survives_changes_of_current_version_and_tags() {
    let mut cluster = Cluster::replicated(3);
    enable_object_lock(&mut cluster);
    let a = put_version(&mut cluster, "a");
    let ask = put_retention(&cluster, &a, MINUTE * 60);
    assert_eq!(cluster.send(0, ask).outcome(), "200");
    let b = put_version(&mut cluster, "b");
    assert_eq!(cluster.send(1, delete_version(&b)).outcome(), "204");
    assert_eq!(get_object(&mut cluster, 2, "k"), Ok(b"a".to_vec()));
    let head = cluster.send(2, Req::new("HEAD", "/bucket/k"));
    assert_eq!(head.header("x-amz-object-lock-mode"), Some("COMPLIANCE"));
    put_version(&mut cluster, "c");
    assert_eq!(cluster.send(2, delete_version(&a)).outcome(), "403 AccessDenied");
    // A change of its tags leaves the lock.
    let tags = "<Tagging><TagSet><Tag><Key>t</Key><Value/></Tag></TagSet></Tagging>";
    let tag = Req::put(&format!("/bucket/k?tagging&versionId={a}"), tags).with_md5();
    assert_eq!(cluster.send(1, tag).outcome(), "200");
    assert_eq!(cluster.send(2, delete_version(&a)).outcome(), "403 AccessDenied");
}

#[test]
fn object_lock_requests_take_expected_round_trips() {
    let mut cluster = Cluster::replicated(3);
    enable_object_lock(&mut cluster);
    let id = put_version(&mut cluster, "a");
    let mut timed = |ask: Req| cluster.send_timed(0, ask);
    assert_eq!(timed(Req::put("/bucket/k", "b").with_md5()), ("200".to_owned(), 1));
    assert_eq!(timed(Req::get("/bucket/k")), ("200".to_owned(), 2));
    assert_eq!(timed(put_legal_hold(&id, "ON")), ("200".to_owned(), 4));
    assert_eq!(timed(delete_version(&id)), ("403 AccessDenied".to_owned(), 2));
    assert_eq!(timed(put_legal_hold(&id, "OFF")), ("200".to_owned(), 4));
    assert_eq!(timed(delete_version(&id)), ("204".to_owned(), 6));
}

#[test]
fn a_null_version_that_is_current_again_stays_locked() {
    for count in [1, 3] {
        let mut cluster = Cluster::replicated(count);
        put_object(&mut cluster, 0, "k", "a");
        enable_object_lock(&mut cluster);
        assert_eq!(cluster.send(0, put_legal_hold("null", "ON")).outcome(), "200");
        let b = put_version(&mut cluster, "b");
        assert_eq!(cluster.send(0, delete_version(&b)).outcome(), "204");
        assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"a".to_vec()));
        assert_eq!(
            cluster.send(0, delete_version("null")).outcome(),
            "403 AccessDenied",
            "{count}"
        );
        put_version(&mut cluster, "c");
        assert_eq!(
            cluster.send(0, delete_version("null")).outcome(),
            "403 AccessDenied",
            "{count}"
        );
    }
}

#[test]
fn a_node_that_has_missed_object_lock_deletes_no_locked_version() {
    for late in [false, true] {
        let mut cluster = Cluster::replicated(3);
        cluster.set_down(&[2]);
        enable_object_lock(&mut cluster);
        let put = Req::put("/bucket/k", "b").with_md5();
        let put = if late { put } else { put.header("x-amz-object-lock-legal-hold", "ON") };
        let reply = cluster.send(0, put);
        let b = reply.header("x-amz-version-id").expect("an id").to_owned();
        if late {
            assert_eq!(cluster.send(0, put_legal_hold(&b, "ON")).outcome(), "200");
        }
        cluster.set_down(&[]);
        assert_eq!(cluster.send(2, delete_version(&b)).outcome(), "503 ServiceUnavailable");
        for at in 0..3 {
            assert_eq!(
                get_object(&mut cluster, at, &format!("k?versionId={b}")),
                Ok(b"b".to_vec()),
                "node {at}, {late}"
            );
            assert_eq!(cluster.send(at, delete_version(&b)).outcome(), "403 AccessDenied");
        }
    }
}

#[test]
fn node_that_missed_object_lock_returns_503_then_succeeds() {
    let ask = Req::put("/bucket/k", "b").with_md5().header("x-amz-object-lock-legal-hold", "ON");
    for ask in [ask, put_legal_hold("null", "ON"), Req::get("/bucket/k?legal-hold")] {
        let mut cluster = Cluster::replicated(3);
        put_object(&mut cluster, 0, "k", "a");
        cluster.set_down(&[2]);
        enable_object_lock(&mut cluster);
        assert_eq!(cluster.send(0, put_legal_hold("null", "ON")).outcome(), "200");
        cluster.set_down(&[]);
        assert_eq!(cluster.send(2, ask.clone()).outcome(), "503 ServiceUnavailable", "{ask:?}");
        assert_eq!(cluster.send(2, ask.clone()).outcome(), "200", "{ask:?}");
    }
}

#[test]
fn a_node_that_has_missed_object_lock_replaces_no_locked_version() {
    for ask in [
        Req::put("/bucket/k", "c"),
        Req::put("/bucket/k", super::test_bytes(9000)),
        Req::new("DELETE", "/bucket/k"),
    ] {
        let mut cluster = Cluster::replicated(3);
        put_object(&mut cluster, 0, "k", "a");
        cluster.set_down(&[2]);
        enable_object_lock(&mut cluster);
        assert_eq!(cluster.send(0, put_legal_hold("null", "ON")).outcome(), "200");
        cluster.set_down(&[]);
        assert_eq!(cluster.send(2, ask.clone()).outcome(), "503 ServiceUnavailable");
        // This brings the refused write to the other replicas.
        drop(get_object(&mut cluster, 2, "k"));
        put_version(&mut cluster, "d");
        for at in 0..3 {
            assert_eq!(
                get_object(&mut cluster, at, "k?versionId=null"),
                Ok(b"a".to_vec()),
                "node {at}, {ask:?}"
            );
            assert_eq!(cluster.send(at, delete_version("null")).outcome(), "403 AccessDenied");
        }
    }
}

#[test]
fn tags_stay_with_a_locked_version() {
    let tags = "<Tagging><TagSet><Tag><Key>t</Key><Value/></Tag></TagSet></Tagging>";
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "a");
    enable_object_lock(&mut cluster);
    for id in [None, Some("b")] {
        let id = id.map_or("null".to_owned(), |body| put_version(&mut cluster, body));
        assert_eq!(cluster.send(0, put_legal_hold(&id, "ON")).outcome(), "200");
        let tag = Req::put("/bucket/k?tagging", tags).with_md5();
        assert_eq!(cluster.send(1, tag).outcome(), "200");
        put_version(&mut cluster, "c");
        let reply = cluster.send(2, Req::get(&format!("/bucket/k?tagging&versionId={id}")));
        assert_eq!(reply.elements("Key"), ["t"], "{id}");
        assert_eq!(cluster.send(2, delete_version(&id)).outcome(), "403 AccessDenied");
    }
}

#[test]
fn write_repeated_for_clock_skew_leaves_one_locked_version() {
    let mut cluster = Cluster::replicated(3);
    cluster.skew[1] = 600_000;
    enable_object_lock(&mut cluster);
    for at in [1, 0] {
        let put = Req::put("/bucket/k", "a").with_md5();
        let reply = cluster.send(at, put.header("x-amz-object-lock-legal-hold", "ON"));
        assert_eq!(reply.outcome(), "200");
    }
    let reply = cluster.send(2, Req::get("/bucket?versions"));
    assert_eq!(reply.elements("VersionId").len(), 2, "{}", reply.text());
}

#[test]
fn purge_keeps_locked_versions() {
    let mut cluster = Cluster::replicated(3);
    enable_object_lock(&mut cluster);
    let ids = ["ON", "OFF"].map(|hold| {
        let put = Req::put("/bucket/k", super::test_bytes(9000)).with_md5();
        let reply = cluster.send(0, put.header("x-amz-object-lock-legal-hold", hold));
        reply.header("x-amz-version-id").expect("an id").to_owned()
    });
    let lost = *cluster.hosts[0].blocks().first().expect("a block");
    let purged = cluster.run_flow(0, move |cx| async move { purge_blocks(&cx, &[lost]).await });
    assert_eq!(purged.unwrap().unneeded, [], "the locked version still contains the block");
    let reply = cluster.send(0, Req::get("/bucket?versions"));
    assert_eq!(reply.elements("VersionId"), [&ids[0]]);
}

#[test]
fn locked_bucket_gives_version_ids_despite_concurrent_suspension() {
    let lock = lock_rules();
    let status = |status| {
        format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>")
    };
    let mut locked = 0;
    for seed in 0..search::size(5, 40) {
        let mut cluster = cluster_with_gateways(3);
        cluster.send(0, Req::put("/bucket?versioning", status("Enabled")));
        let suspend = Req::put("/bucket?versioning", status("Suspended"));
        let mut sessions = [cluster.begin(3, lock.clone()), cluster.begin(4, suspend)];
        run_in_random_order(&mut cluster, &mut sessions, seed);
        if cluster.send(0, Req::get("/bucket?object-lock")).outcome() == "200" {
            locked += 1;
            put_version(&mut cluster, "a");
        }
    }
    assert!(search::is_quick() || locked > 0);
}
