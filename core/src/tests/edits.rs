//! Concurrent edits of one key, bucket or setting.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{
    effect::PeerError,
    seed::Seed,
    store::Table,
    testing::{
        CommitFault, KEY_ID, Req,
        cluster::{Cluster, Delivery, Session, build_layout, node_id},
    },
};

fn read_bucket(cluster: &mut Cluster, at: usize) -> Value {
    cluster.admin(at, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok()
}

/// The body of a call that allows or denies access to a prefix.
fn describe_grant(bucket: &Value, prefix: &str) -> Value {
    let permissions = json!({ "write": true, "read": true });
    json!({ "bucketId": bucket["id"], "accessKeyId": "guest", "permissions": permissions, "prefix": prefix })
}

fn can_write(cluster: &mut Cluster, at: usize, prefix: &str) -> bool {
    let put = Req::put(&format!("/bucket/{prefix}k"), "x").key("guest", "a guest's secret");
    cluster.send(at, put).status == 200
}

/// Adds the key `guest`, and returns the bucket.
fn add_guest(cluster: &mut Cluster) -> Value {
    cluster.hosts.iter_mut().for_each(|host| host.add_key("guest", "a guest's secret", false));
    read_bucket(cluster, 0)
}

/// Runs requests to their ends in a random order of their steps. Returns their statuses.
fn interleave_sessions(cluster: &mut Cluster, mut sessions: Vec<Session>, number: u8) -> Vec<u16> {
    let mut seed = Seed::new([number; 32]);
    let mut open: Vec<usize> = (0..sessions.len()).collect();
    while !open.is_empty() {
        let at = seed.below(open.len() as u64) as usize;
        if !sessions[open[at]].step(cluster) {
            open.swap_remove(at);
        }
    }
    sessions.iter().map(|session| session.running.reply.status).collect()
}

/// Revokes two prefixes and grants two others at once, through these nodes.
fn check_parallel_edits(cluster: &mut Cluster, nodes: [usize; 4], seed: u8) {
    let bucket = add_guest(cluster);
    let edits = [("a/", false), ("b/", false), ("c/", true), ("d/", true)];
    for (prefix, _) in &edits[..2] {
        cluster.admin(nodes[0], "AllowBucketKey", &describe_grant(&bucket, prefix)).ok();
    }
    let sessions = nodes.into_iter().zip(edits).map(|(at, (prefix, allows))| {
        let call = if allows { "AllowBucketKey" } else { "DenyBucketKey" };
        cluster.begin_admin(at, call, &describe_grant(&bucket, prefix))
    });
    let sessions = sessions.collect();
    assert_eq!(interleave_sessions(cluster, sessions, seed), [200; 4], "seed {seed}");
    for (at, (prefix, allows)) in nodes.into_iter().zip(edits) {
        assert_eq!(can_write(cluster, at, prefix), allows, "{prefix} at {at}, seed {seed}");
    }
}

#[test]
fn parallel_edits_of_a_key_all_take_effect() {
    for seed in 0..40 {
        // Node 3 is a gateway.
        let cluster = &mut Cluster::new(4, &build_layout(1, 4, |_| vec![0, 1, 2]));
        check_parallel_edits(cluster, if seed % 2 == 0 { [1; 4] } else { [0, 1, 2, 3] }, seed);
    }
}

#[test]
fn parallel_edits_take_effect_although_one_node_finds_the_arbiter_late() {
    for seed in 0..20 {
        let cluster = &mut Cluster::replicated(3);
        cluster.hosts[2].view_mut().late_nodes.insert(node_id(0));
        check_parallel_edits(cluster, [1, 2, 1, 2], seed);
    }
}

#[test]
fn parallel_edits_take_effect_while_the_first_node_fails() {
    for seed in 0..20 {
        let cluster = &mut Cluster::replicated(3);
        cluster.hosts[0].view_mut().recovering = true;
        check_parallel_edits(cluster, [1, 2, 1, 2], seed);
    }
}

#[test]
fn parallel_first_writes_of_a_setting_all_take_effect() {
    for (nodes, seed) in [1, 3].into_iter().flat_map(|nodes| (0..20).map(move |it| (nodes, it))) {
        let cluster = &mut Cluster::replicated(nodes);
        // A single node makes no calls, so its requests interleave only at its disk.
        cluster.slow_disks = nodes == 1;
        let add = |number: usize| {
            let target = json!({ "url": format!("https://alerts.example/{number}") });
            cluster.begin_admin(number % nodes, "AddAlertTarget", &target)
        };
        let sessions = (0..3).map(add).collect();
        assert_eq!(interleave_sessions(cluster, sessions, seed), [200; 3]);
        cluster.slow_disks = false;
        let listed = cluster.admin(0, "ListAlertTargets", &Value::Null).ok().to_string();
        assert_eq!(listed.matches("alerts.example").count(), 3, "{nodes}, {seed}: {listed}");
    }
}

#[test]
fn exactly_one_of_concurrent_editors_with_a_revision_succeeds() {
    for seed in 0..20 {
        let cluster = &mut Cluster::replicated(3);
        let bucket = read_bucket(cluster, 0);
        let call = format!("UpdateBucket?id={}", bucket["id"].as_str().unwrap());
        let update = |at: usize| {
            let body = json!({ "quotas": { "maxSize": at + 1 }, "ifRevision": bucket["revision"] });
            cluster.begin_admin(at, &call, &body)
        };
        let sessions = (0..3).map(update).collect();
        let statuses = interleave_sessions(cluster, sessions, seed);
        let stored = read_bucket(cluster, 2)["quotas"]["maxSize"].as_u64().expect("a quota");
        assert_eq!(statuses, [1, 2, 3].map(|size| if size == stored { 200 } else { 409 }));
    }
}

#[test]
fn edit_passes_an_arbiter_that_cannot_commit() {
    let rename = format!("UpdateKey?id={KEY_ID}");
    let cluster = &mut Cluster::replicated(3);
    cluster.hosts[0].faults.commit = Some((0, CommitFault::NotApplied(PeerError::MetadataFull)));
    assert_eq!(cluster.admin(1, &rename, &json!({ "name": "full" })).ok()["name"], "full");

    cluster.set_network(|call| match (call.to, call.effect.starts_with("Commit")) {
        (0, true) => Delivery::Lost,
        _ => Delivery::Answered,
    });
    // The write to all nodes waits ten seconds in any case.
    for (name, seconds_max) in [("hung", 21), ("late", 13)] {
        let mut session = cluster.begin_admin(1, &rename, &json!({ "name": name }));
        session.run(cluster);
        assert_eq!(session.running.reply.status, 200, "{name}");
        assert!(session.latency() < Duration::from_secs(seconds_max), "{:?}", session.latency());
        cluster.hosts[1].view_mut().late_nodes.insert(node_id(0));
    }
}

/// Makes a call at node 2 whose commits reach only node 0, as if node 2 had been killed after that.
fn abandon_after_first_commit(cluster: &mut Cluster, call: &str, body: &Value) {
    let mut session = cluster.begin_admin(2, call, body);
    let is_committing = |session: &Session| {
        session.pending_calls().iter().any(|(_, call)| call.effect.starts_with("Commit"))
    };
    while !is_committing(&session) {
        assert!(session.step(cluster));
    }
    while is_committing(&session) {
        assert!(session.step(cluster));
    }
}

/// Five nodes, of which node 4 asks node 0 last.
fn build_cluster_with_distant_arbiter() -> Cluster {
    let mut cluster = Cluster::replicated(5);
    cluster.hosts[4].view_mut().late_nodes.insert(node_id(0));
    cluster
}

#[test]
fn repetition_of_an_interrupted_edit_reaches_all_nodes() {
    let cluster = &mut build_cluster_with_distant_arbiter();
    let grant = describe_grant(&add_guest(cluster), "a/");
    cluster.admin(0, "AllowBucketKey", &grant).ok();
    abandon_after_first_commit(cluster, "DenyBucketKey", &grant);
    assert!(can_write(cluster, 4, "a/"), "only the arbiter has the edit");
    cluster.admin(4, "DenyBucketKey", &grant).ok();
    for host in &cluster.hosts {
        let [rows, first] = [host, &cluster.hosts[0]].map(|it| it.store.rows(Table::AccessKey));
        assert!(rows.eq(first));
    }
    assert!(!can_write(cluster, 4, "a/"));
}

#[test]
fn editor_sees_the_interrupted_edit_that_has_caused_its_conflict() {
    let cluster = &mut build_cluster_with_distant_arbiter();
    let bucket = read_bucket(cluster, 4);
    let call = format!("UpdateBucket?id={}", bucket["id"].as_str().unwrap());
    abandon_after_first_commit(cluster, &call, &json!({ "quotas": { "maxSize": 1 } }));
    let update =
        |read: Value| json!({ "quotas": { "maxSize": 2 }, "ifRevision": read["revision"] });
    assert_eq!(cluster.admin(4, &call, &update(bucket)).error(), "409 OperationAborted");
    let again = update(read_bucket(cluster, 4));
    assert_eq!(cluster.admin(4, &call, &again).ok()["quotas"]["maxSize"], 2);
}

#[test]
fn slow_grant_does_not_undo_a_later_revocation() {
    let cluster = &mut Cluster::replicated(3);
    let grant = describe_grant(&add_guest(cluster), "a/");
    cluster.set_network(|call| match (call.from, call.to) {
        (0, 2) => Delivery::Slow(Duration::from_secs(8)),
        _ => Delivery::Answered,
    });
    let mut allow = cluster.begin_admin(0, "AllowBucketKey", &grant);
    let has_grant = |cluster: &Cluster| {
        let [first, second, third] =
            [0, 1, 2].map(|at| Vec::from_iter(cluster.hosts[at].store.rows(Table::AccessKey)));
        first == second && second != third
    };
    while !has_grant(cluster) {
        assert!(allow.step(cluster));
    }
    cluster.admin(1, "DenyBucketKey", &grant).ok();
    allow.run(cluster);
    assert_eq!(allow.running.reply.status, 409);
    assert!(!can_write(cluster, 1, "a/"));
}

#[test]
fn forty_edits_of_a_key_at_one_node_take_turns_and_none_is_refused() {
    let cluster = &mut Cluster::replicated(3);
    let bucket = add_guest(cluster);
    cluster.set_network(|_| Delivery::Slow(Duration::from_millis(200)));
    let grant = |number| {
        cluster.begin_admin(1, "AllowBucketKey", &describe_grant(&bucket, &format!("{number}/")))
    };
    let mut open: Vec<Session> = (0..40).map(grant).collect();
    while let Some(next) = (0..open.len()).min_by_key(|at| open[*at].find_next_time()) {
        if !open[next].step(cluster) {
            assert_eq!(open.swap_remove(next).running.reply.status, 200);
        }
    }
    let attempts = cluster.hosts[1]
        .trace
        .iter()
        .filter(|line| line.contains("TakeEditTurn") && line.contains("None"));
    assert_eq!(attempts.count(), 40, "no edit needs a second attempt");
}
