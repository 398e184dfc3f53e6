//! Object lock on several nodes.

use std::time::Duration;

use super::{contest::asked_through_gateways, get, orders::by_chance, put};
use crate::{
    job::purge::purge,
    s3::date,
    testing::{Ask, cluster::Cluster},
};

const MINUTE: Duration = Duration::from_secs(60);

fn enable(cluster: &mut Cluster) {
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(cluster.ask(0, Ask::put("/bucket?versioning", versioning)).outcome(), "200");
    assert_eq!(cluster.ask(0, lock_rules()).outcome(), "200");
}

fn lock_rules() -> Ask {
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    Ask::put("/bucket?object-lock", lock).digested()
}

/// Writes an object, and returns the ID of its version.
fn write(cluster: &mut Cluster, body: &'static str) -> String {
    let reply = cluster.ask(0, Ask::put("/bucket/k", body).digested());
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    reply.header("x-amz-version-id").expect("an id").to_owned()
}

fn delete(id: &str) -> Ask {
    Ask::new("DELETE", &format!("/bucket/k?versionId={id}"))
}

fn hold(id: &str, status: &str) -> Ask {
    let document = format!("<LegalHold><Status>{status}</Status></LegalHold>");
    Ask::put(&format!("/bucket/k?legal-hold&versionId={id}"), document).digested()
}

fn retain(cluster: &Cluster, id: &str, period: Duration) -> Ask {
    let until = date::iso8601(cluster.now.wall.after(period));
    let document = format!(
        "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>"
    );
    Ask::put(&format!("/bucket/k?retention&versionId={id}"), document).digested()
}

#[test]
fn of_a_lock_and_a_deletion_one_comes_first_everywhere() {
    let mut won = [0, 0];
    for seed in 0..200 {
        let mut cluster = asked_through_gateways(3);
        enable(&mut cluster);
        let id = write(&mut cluster, "a");
        // However old the version is.
        cluster.pass(MINUTE * if seed % 2 == 0 { 0 } else { 24 * 60 });
        let mut sessions = [cluster.begin(3, hold(&id, "ON")), cluster.begin(4, delete(&id))];
        by_chance(&mut cluster, &mut sessions, seed);
        let outcomes = sessions.each_ref().map(|session| session.running.reply.outcome());
        let is_held = outcomes[0] == "200";
        let expected = if is_held { "403 AccessDenied" } else { "204" };
        assert_eq!(outcomes[1], expected, "seed {seed}: {outcomes:?}");
        won[usize::from(is_held)] += 1;
        for at in 0..5 {
            let found = get(&mut cluster, at, &format!("k?versionId={id}"));
            assert_eq!(found.is_ok(), is_held, "node {at}, seed {seed}");
        }
    }
    assert!(won.iter().all(|count| *count > 10), "{won:?}");
}

#[test]
fn a_null_version_is_locked_or_deleted_while_another_replaces_it() {
    for seed in 0..40 {
        for (ask, expected) in [(hold("null", "ON"), "200"), (delete("null"), "204")] {
            let mut cluster = asked_through_gateways(3);
            put(&mut cluster, 0, "k", "a");
            enable(&mut cluster);
            let mut sessions =
                [cluster.begin(3, ask), cluster.begin(4, Ask::put("/bucket/k", "b"))];
            by_chance(&mut cluster, &mut sessions, seed);
            let outcomes = sessions.each_ref().map(|session| session.running.reply.outcome());
            assert_eq!(outcomes, [expected, "200"], "seed {seed}");
            let is_kept = get(&mut cluster, 0, "k?versionId=null").is_ok();
            assert_eq!(is_kept, expected == "200", "seed {seed}");
        }
    }
}

#[test]
fn a_node_that_was_away_knows_the_lock() {
    let mut cluster = Cluster::replicated(3);
    put(&mut cluster, 0, "k", "a");
    cluster.down(&[2]);
    enable(&mut cluster);
    let b = write(&mut cluster, "b");
    for id in ["null", &b] {
        assert_eq!(cluster.ask(0, hold(id, "ON")).outcome(), "200");
    }
    cluster.down(&[0]);
    for id in ["null", &b] {
        // It learns the rules first.
        let mut asked = || cluster.ask(2, delete(id)).outcome();
        let outcome = Some(asked()).filter(|outcome| outcome != "503 ServiceUnavailable");
        assert_eq!(outcome.unwrap_or_else(asked), "403 AccessDenied", "{id}");
    }
}

#[test]
fn a_node_that_was_away_applies_a_default_retention_set_by_a_slow_clock() {
    let mut cluster = Cluster::replicated(3);
    cluster.skew[0] = 60_000;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(cluster.ask(0, Ask::put("/bucket?versioning", versioning)).outcome(), "200");
    cluster.down(&[2]);
    let retention = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>30</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    let set = Ask::put("/bucket?object-lock", retention).digested();
    assert_eq!(cluster.ask(1, set).outcome(), "200");
    cluster.down(&[]);
    let put = Ask::put("/bucket/k", "a").digested();
    assert_eq!(cluster.ask(2, put.clone()).outcome(), "503 ServiceUnavailable");
    // The node has learned the new rules.
    let reply = cluster.ask(2, put);
    let id = reply.header("x-amz-version-id").expect("an id");
    assert_eq!(cluster.ask(1, delete(id)).outcome(), "403 AccessDenied");
}

#[test]
fn one_wrong_clock_ends_no_retention() {
    let mut cluster = Cluster::replicated(3);
    enable(&mut cluster);
    let id = write(&mut cluster, "a");
    let ask = retain(&cluster, &id, MINUTE * 5);
    assert_eq!(cluster.ask(0, ask).outcome(), "200");
    cluster.skew[1] = 600_000;
    assert_eq!(cluster.ask(1, delete(&id)).outcome(), "403 AccessDenied");
    cluster.pass(MINUTE * 6);
    assert_eq!(cluster.ask(0, delete(&id)).outcome(), "204");
}

#[test]
fn a_lock_stays_with_its_version() {
    let mut cluster = Cluster::replicated(3);
    enable(&mut cluster);
    let a = write(&mut cluster, "a");
    let ask = retain(&cluster, &a, MINUTE * 60);
    assert_eq!(cluster.ask(0, ask).outcome(), "200");
    let b = write(&mut cluster, "b");
    assert_eq!(cluster.ask(1, delete(&b)).outcome(), "204");
    assert_eq!(get(&mut cluster, 2, "k"), Ok(b"a".to_vec()));
    let head = cluster.ask(2, Ask::new("HEAD", "/bucket/k"));
    assert_eq!(head.header("x-amz-object-lock-mode"), Some("COMPLIANCE"));
    write(&mut cluster, "c");
    assert_eq!(cluster.ask(2, delete(&a)).outcome(), "403 AccessDenied");
    // A change of its tags leaves the lock.
    let tags = "<Tagging><TagSet><Tag><Key>t</Key><Value/></Tag></TagSet></Tagging>";
    let tag = Ask::put(&format!("/bucket/k?tagging&versionId={a}"), tags).digested();
    assert_eq!(cluster.ask(1, tag).outcome(), "200");
    assert_eq!(cluster.ask(2, delete(&a)).outcome(), "403 AccessDenied");
}

#[test]
fn locks_cost_a_few_round_trips() {
    let mut cluster = Cluster::replicated(3);
    enable(&mut cluster);
    let id = write(&mut cluster, "a");
    let mut timed = |ask: Ask| cluster.timed(0, ask);
    assert_eq!(timed(Ask::put("/bucket/k", "b").digested()), ("200".to_owned(), 1));
    assert_eq!(timed(Ask::get("/bucket/k")), ("200".to_owned(), 2));
    assert_eq!(timed(hold(&id, "ON")), ("200".to_owned(), 4));
    assert_eq!(timed(delete(&id)), ("403 AccessDenied".to_owned(), 2));
    assert_eq!(timed(hold(&id, "OFF")), ("200".to_owned(), 4));
    assert_eq!(timed(delete(&id)), ("204".to_owned(), 6));
}

#[test]
fn a_null_version_that_is_current_again_stays_locked() {
    for count in [1, 3] {
        let mut cluster = Cluster::replicated(count);
        put(&mut cluster, 0, "k", "a");
        enable(&mut cluster);
        assert_eq!(cluster.ask(0, hold("null", "ON")).outcome(), "200");
        let b = write(&mut cluster, "b");
        assert_eq!(cluster.ask(0, delete(&b)).outcome(), "204");
        assert_eq!(get(&mut cluster, 0, "k"), Ok(b"a".to_vec()));
        assert_eq!(cluster.ask(0, delete("null")).outcome(), "403 AccessDenied", "{count}");
        write(&mut cluster, "c");
        assert_eq!(cluster.ask(0, delete("null")).outcome(), "403 AccessDenied", "{count}");
    }
}

#[test]
fn a_node_that_has_missed_object_lock_deletes_no_locked_version() {
    for late in [false, true] {
        let mut cluster = Cluster::replicated(3);
        cluster.down(&[2]);
        enable(&mut cluster);
        let put = Ask::put("/bucket/k", "b").digested();
        let put = if late { put } else { put.header("x-amz-object-lock-legal-hold", "ON") };
        let reply = cluster.ask(0, put);
        let b = reply.header("x-amz-version-id").expect("an id").to_owned();
        if late {
            assert_eq!(cluster.ask(0, hold(&b, "ON")).outcome(), "200");
        }
        cluster.down(&[]);
        assert_eq!(cluster.ask(2, delete(&b)).outcome(), "503 ServiceUnavailable");
        for at in 0..3 {
            assert_eq!(
                get(&mut cluster, at, &format!("k?versionId={b}")),
                Ok(b"b".to_vec()),
                "node {at}, {late}"
            );
            assert_eq!(cluster.ask(at, delete(&b)).outcome(), "403 AccessDenied");
        }
    }
}

#[test]
fn a_node_that_has_missed_object_lock_asks_for_another_try() {
    let ask = Ask::put("/bucket/k", "b").digested().header("x-amz-object-lock-legal-hold", "ON");
    for ask in [ask, hold("null", "ON"), Ask::get("/bucket/k?legal-hold")] {
        let mut cluster = Cluster::replicated(3);
        put(&mut cluster, 0, "k", "a");
        cluster.down(&[2]);
        enable(&mut cluster);
        assert_eq!(cluster.ask(0, hold("null", "ON")).outcome(), "200");
        cluster.down(&[]);
        assert_eq!(cluster.ask(2, ask.clone()).outcome(), "503 ServiceUnavailable", "{ask:?}");
        assert_eq!(cluster.ask(2, ask.clone()).outcome(), "200", "{ask:?}");
    }
}

#[test]
fn a_node_that_has_missed_object_lock_replaces_no_locked_version() {
    for ask in [
        Ask::put("/bucket/k", "c"),
        Ask::put("/bucket/k", super::bytes(9000)),
        Ask::new("DELETE", "/bucket/k"),
    ] {
        let mut cluster = Cluster::replicated(3);
        put(&mut cluster, 0, "k", "a");
        cluster.down(&[2]);
        enable(&mut cluster);
        assert_eq!(cluster.ask(0, hold("null", "ON")).outcome(), "200");
        cluster.down(&[]);
        assert_eq!(cluster.ask(2, ask.clone()).outcome(), "503 ServiceUnavailable");
        // This brings the refused write to the other replicas.
        drop(get(&mut cluster, 2, "k"));
        write(&mut cluster, "d");
        for at in 0..3 {
            assert_eq!(
                get(&mut cluster, at, "k?versionId=null"),
                Ok(b"a".to_vec()),
                "node {at}, {ask:?}"
            );
            assert_eq!(cluster.ask(at, delete("null")).outcome(), "403 AccessDenied");
        }
    }
}

#[test]
fn tags_stay_with_a_locked_version() {
    let tags = "<Tagging><TagSet><Tag><Key>t</Key><Value/></Tag></TagSet></Tagging>";
    let mut cluster = Cluster::replicated(3);
    put(&mut cluster, 0, "k", "a");
    enable(&mut cluster);
    for id in [None, Some("b")] {
        let id = id.map_or("null".to_owned(), |body| write(&mut cluster, body));
        assert_eq!(cluster.ask(0, hold(&id, "ON")).outcome(), "200");
        let tag = Ask::put("/bucket/k?tagging", tags).digested();
        assert_eq!(cluster.ask(1, tag).outcome(), "200");
        write(&mut cluster, "c");
        let reply = cluster.ask(2, Ask::get(&format!("/bucket/k?tagging&versionId={id}")));
        assert_eq!(reply.elements("Key"), ["t"], "{id}");
        assert_eq!(cluster.ask(2, delete(&id)).outcome(), "403 AccessDenied");
    }
}

#[test]
fn a_repeated_write_leaves_one_locked_version() {
    let mut cluster = Cluster::replicated(3);
    cluster.skew[1] = 600_000;
    enable(&mut cluster);
    for at in [1, 0] {
        let put = Ask::put("/bucket/k", "a").digested();
        let reply = cluster.ask(at, put.header("x-amz-object-lock-legal-hold", "ON"));
        assert_eq!(reply.outcome(), "200");
    }
    let reply = cluster.ask(2, Ask::get("/bucket?versions"));
    assert_eq!(reply.elements("VersionId").len(), 2, "{}", reply.text());
}

#[test]
fn a_block_that_is_given_up_takes_no_locked_version_with_it() {
    let mut cluster = Cluster::replicated(3);
    enable(&mut cluster);
    let ids = ["ON", "OFF"].map(|hold| {
        let put = Ask::put("/bucket/k", super::bytes(9000)).digested();
        let reply = cluster.ask(0, put.header("x-amz-object-lock-legal-hold", hold));
        reply.header("x-amz-version-id").expect("an id").to_owned()
    });
    let lost = *cluster.hosts[0].blocks().first().expect("a block");
    let purged = cluster.flow(0, move |cx, view| async move { purge(cx, &view, lost).await });
    assert!(purged.is_ok(), "{purged:?}");
    let reply = cluster.ask(0, Ask::get("/bucket?versions"));
    assert_eq!(reply.elements("VersionId"), [&ids[0]]);
}

#[test]
fn versions_that_can_be_locked_have_ids_even_if_versioning_is_suspended_at_the_same_time() {
    let (lock, status) = (lock_rules(), |status| {
        format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>")
    });
    let mut locked = 0;
    for seed in 0..40 {
        let mut cluster = asked_through_gateways(3);
        cluster.ask(0, Ask::put("/bucket?versioning", status("Enabled")));
        let suspend = Ask::put("/bucket?versioning", status("Suspended"));
        let mut sessions = [cluster.begin(3, lock.clone()), cluster.begin(4, suspend)];
        by_chance(&mut cluster, &mut sessions, seed);
        if cluster.ask(0, Ask::get("/bucket?object-lock")).outcome() == "200" {
            locked += 1;
            write(&mut cluster, "a");
        }
    }
    assert!(locked > 0);
}
