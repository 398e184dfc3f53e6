//! Buckets on several nodes: rows that some nodes lack, deletion, refusals by some replicas.

use std::assert_matches;

use serde_json::json;

use super::{get_object, put_object, spread_cluster};
use crate::{
    store::{Snapshot, Table, Writer},
    testing::{
        KEY_ID, Req, SECRET,
        cluster::{Cluster, Delivery, build_layout},
    },
};

/// Makes a node forget all access keys, buckets and aliases.
fn forget_full_copies(cluster: &mut Cluster, at: usize) {
    for table in [Table::AccessKey, Table::Alias, Table::Bucket] {
        let store = &mut cluster.hosts[at].store;
        let keys: Vec<_> = store.rows(table).map(|(key, _)| key.to_vec()).collect();
        keys.iter().for_each(|key| store.delete(table, key).expect("a map"));
    }
}

#[test]
fn lagging_node_asks_majority_before_refusing() {
    for (mut cluster, at) in [(Cluster::replicated(3), 2), (spread_cluster(), 6)] {
        put_object(&mut cluster, 0, "k", "hello");
        forget_full_copies(&mut cluster, at);
        assert_eq!(get_object(&mut cluster, at, "k"), Ok(b"hello".to_vec()));
        // The node has stored what it learned.
        cluster.set_network(|call| {
            assert!(!call.effect.contains("alias"), "{}", call.effect);
            Delivery::Answered
        });
        assert_eq!(get_object(&mut cluster, at, "k"), Ok(b"hello".to_vec()));
        cluster.set_down(&[]);
        forget_full_copies(&mut cluster, at);
        let buckets = cluster.send(at, Req::get("/"));
        assert_eq!(buckets.elements("Name"), ["bucket"]);
        assert_eq!(cluster.send(at, Req::get("/none/k")).outcome(), "404 NoSuchBucket");
        let stranger = Req::get("/bucket/k").key("stranger", "secret");
        assert_eq!(cluster.send(at, stranger).outcome(), "403 InvalidAccessKeyId");
    }
}

#[test]
fn key_may_use_bucket_whose_creation_arrives_during_request() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "hello");
    let id = KEY_ID.as_bytes();
    let granted = cluster.hosts[0].store.get(Table::AccessKey, id).expect("a map").expect("a key");
    let granted = granted.sound().expect("no damage");
    forget_full_copies(&mut cluster, 2);
    for host in &mut cluster.hosts {
        host.store.delete(Table::AccessKey, id).expect("a map");
        host.add_key(KEY_ID, SECRET, true);
    }
    let mut request = cluster.begin(2, Req::get("/bucket/k"));
    while !request.pending_calls().iter().any(|(_, call)| call.effect == "Read bucket") {
        assert!(request.step(&mut cluster), "the bucket is never confirmed");
    }
    cluster.hosts.iter_mut().for_each(|host| host.merge(Table::AccessKey, id, granted.clone()));
    request.run(&mut cluster);
    assert_eq!(request.running.reply.outcome(), "200");
}

#[test]
fn lagging_node_serves_website() {
    for (mut cluster, at) in [(Cluster::replicated(3), 2), (spread_cluster(), 6)] {
        put_object(&mut cluster, 0, "index.html", "hello");
        let found = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &json!(null)).ok();
        let update = format!("UpdateBucket?id={}", found["id"].as_str().expect("an id"));
        let site = |enabled| json!({ "websiteAccess": { "enabled": enabled } });
        cluster.admin(0, &update, &site(true)).ok();
        forget_full_copies(&mut cluster, at);
        let visit = |host| Req::get("/").host(host);
        assert_eq!(cluster.send_web(at, visit("bucket")).text(), "hello");
        assert_eq!(cluster.send_web(at, visit("none")).status, 404);
        // Alone, a node cannot tell that a bucket does not exist.
        let all: Vec<usize> = (0..cluster.hosts.len()).filter(|other| *other != at).collect();
        cluster.set_down(&all);
        forget_full_copies(&mut cluster, at);
        assert_eq!(cluster.send_web(at, visit("none")).status, 503);
        cluster.set_down(&[]);
        cluster.admin(0, &update, &site(false)).ok();
        assert_eq!(cluster.send_web(at, visit("bucket")).status, 404);
    }
}

#[test]
fn replicas_accept_objects_of_bucket_they_do_not_know() {
    let mut cluster = Cluster::replicated(3);
    forget_full_copies(&mut cluster, 1);
    forget_full_copies(&mut cluster, 2);
    put_object(&mut cluster, 0, "k", "hello");
    assert_eq!(cluster.hosts[1].count(Table::Object), 1);
    let upload = cluster.send(0, Req::new("POST", "/bucket/k?uploads"));
    assert_eq!(upload.status, 200);
    assert_eq!(cluster.hosts[2].count(Table::Upload), 1);
}

#[test]
fn deleted_bucket_refuses_writes_and_frees_its_name() {
    for nodes in [3, 4] {
        let mut cluster = Cluster::replicated(nodes);
        put_object(&mut cluster, 0, "k", "x");
        let delete = || Req::new("DELETE", "/bucket");
        assert_eq!(cluster.send(1, delete()).outcome(), "409 BucketNotEmpty");
        assert_eq!(cluster.send(1, Req::new("DELETE", "/bucket/k")).status, 204);
        assert_eq!(cluster.send(1, delete()).outcome(), "204");
        for at in 0..nodes {
            let reply = cluster.send(at, Req::put("/bucket/k", "x"));
            assert_eq!(reply.outcome(), "404 NoSuchBucket", "at {at}");
        }
        assert_eq!(cluster.send(2, Req::put("/bucket", "")).outcome(), "200");
        put_object(&mut cluster, 1, "k", "again");
        assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"again".to_vec()));
        let again = cluster.send(1, Req::put("/bucket", ""));
        assert_eq!(again.outcome(), "200");
        assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"again".to_vec()));
    }
}

/// The object is on two of three replicas. The node that deletes lacks it.
#[test]
fn bucket_deletion_checks_emptiness_on_a_quorum() {
    let mut cluster = Cluster::replicated(3);
    cluster
        .set_network(|call| if call.to == 2 { Delivery::Unreachable } else { Delivery::Answered });
    put_object(&mut cluster, 0, "k", "x");
    cluster.set_down(&[1]);
    assert_eq!(cluster.send(2, Req::new("DELETE", "/bucket")).outcome(), "409 BucketNotEmpty");
}

/// A node that has missed the deletion accepts the request, but a majority of the replicas refuses
/// it.
#[test]
fn write_to_deleted_bucket_is_refused_by_majority() {
    let mut cluster = Cluster::replicated(3);
    cluster
        .set_network(|call| if call.to == 0 { Delivery::Unreachable } else { Delivery::Answered });
    assert_eq!(cluster.send(1, Req::new("DELETE", "/bucket")).outcome(), "204");
    cluster.set_down(&[]);
    assert_eq!(cluster.send(0, Req::put("/bucket/k", "x")).outcome(), "404 NoSuchBucket");
    assert_eq!(
        cluster.send(0, Req::put("/bucket/k", super::test_bytes(3500))).outcome(),
        "404 NoSuchBucket"
    );
    let upload = cluster.send(0, Req::new("POST", "/bucket/k?uploads"));
    assert_eq!(upload.outcome(), "404 NoSuchBucket");
}

/// One replica that refuses, whatever its reason, does not outvote two that accept.
#[test]
fn guard_refusal_needs_to_prevent_a_quorum_to_fail_write() {
    use crate::{
        id::Position,
        quorum,
        store::{Batch, Guard, Op, Outcome},
    };
    let mut cluster = Cluster::without_bucket(3, &build_layout(1, 3, |_| vec![0, 1, 2]));
    let table = Table::AccessKey;
    let key = b"only there".to_vec();
    for refusing in 0..3 {
        cluster.hosts.iter_mut().for_each(|host| drop(host.store.delete(table, &key)));
        cluster.hosts[refusing].add_key("only there", "secret", true);
        let absent = Guard::Absent { table, key: key.clone() };
        let outcome = |cluster: &mut Cluster, guard: Guard| {
            cluster.run_flow(0, |cx| async move {
                let batch = Batch::new(cx.now().wall, Vec::<Op>::new()).with_guard(guard);
                quorum::write(&cx, Position(0), batch).await
            })
        };
        assert_matches!(outcome(&mut cluster, absent), Ok(Outcome::Applied(_)));
        let live = Guard::Live { table, key: key.clone() };
        assert_eq!(outcome(&mut cluster, live), Ok(Outcome::Refused { guard: 0 }));
    }
}

#[test]
fn change_of_a_setting_succeeds_while_rivals_keep_replacing_it() {
    let set_versioning = |status: &str| {
        let status = format!("<Status>{status}</Status>");
        let document = format!("<VersioningConfiguration>{status}</VersioningConfiguration>");
        Req::put("/bucket?versioning", document)
    };
    let mut cluster = Cluster::replicated(3);
    let mut change = cluster.begin(0, set_versioning("Enabled"));
    while change.step(&mut cluster) {
        assert_eq!(cluster.send(1, set_versioning("Suspended")).status, 200);
    }
    assert_eq!(change.running.reply.outcome(), "200");
    assert!(cluster.send(2, Req::get("/bucket?versioning")).text().contains("Suspended"));
}

#[test]
fn change_of_an_acl_reports_a_conflict_and_leaves_the_later_one() {
    let set_acl = |acl: &str| Req::put("/bucket?acl", "").header("x-amz-acl", acl);
    let mut cluster = Cluster::replicated(3);
    let mut change = cluster.begin(0, set_acl("public-read"));
    while let Some((id, _)) = change.pending_calls().into_iter().next() {
        // Before the change is stored, this call would renew the stamp and make it start again.
        if cluster.send(0, Req::get("/bucket?acl")).text().contains("AllUsers") {
            assert_eq!(cluster.send(1, set_acl("private")).status, 200);
        }
        change.deliver(&mut cluster, id);
    }
    change.run(&mut cluster);
    assert_eq!(change.running.reply.outcome(), "409 OperationAborted");
    assert!(!cluster.send(2, Req::get("/bucket?acl")).text().contains("AllUsers"));
}
