//! Quotas and lists in a cluster where no node holds a whole bucket.

use std::{cell::RefCell, rc::Rc};

use mews_core::testing::{
    KEY_ID, Req, SECRET,
    cluster::{Cluster, Delivery, RTT, build_layout},
};
use mews_store::{Table, Writer};
use serde_json::{Value, json};

const SLOW_TRIPS: u32 = 100;

fn five_nodes() -> Cluster {
    Cluster::new(5, &build_layout(1, 5, |p| vec![p % 5, (p + 1) % 5, (p + 2) % 5]))
}

/// One cluster with a quota of the bucket, and one with a quota of its owner.
fn limit_size(max: u64) -> [Cluster; 2] {
    let mut clusters = [five_nodes(), five_nodes()];
    let quotas = json!({ "quotas": { "maxSize": max } });
    let bucket = clusters[0].admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    let id = bucket["id"].as_str().unwrap();
    clusters[0].admin(0, &format!("UpdateBucket?id={id}"), &quotas).ok();
    clusters[1].admin(0, &format!("UpdateKey?id={KEY_ID}"), &quotas).ok();
    clusters
}

fn delay_counters(cluster: &mut Cluster, nodes: &'static [usize]) {
    cluster.set_network(move |call| {
        let is_slow = nodes.contains(&call.to) && call.effect.contains("counter");
        if is_slow { Delivery::Slow(RTT * SLOW_TRIPS) } else { Delivery::Answered }
    });
}

/// Returns whether the upload was stored, and whether it waited for a slow node.
fn upload(cluster: &mut Cluster, key: &str, size: usize) -> (bool, bool) {
    let (outcome, trips) =
        cluster.send_timed(0, Req::put(&format!("/bucket/{key}"), vec![7; size]));
    assert!(outcome == "200" || outcome.contains("QuotaExceeded"), "{outcome}");
    (outcome == "200", trips >= SLOW_TRIPS)
}

#[test]
fn upload_waits_for_a_slow_node_only_near_its_quota() {
    for mut cluster in limit_size(10_000) {
        delay_counters(&mut cluster, &[4]);
        assert_eq!(upload(&mut cluster, "a", 2000), (true, false));
        assert_eq!(upload(&mut cluster, "b", 4000), (true, false));
        assert_eq!(upload(&mut cluster, "c", 4001), (false, true));
        assert_eq!(upload(&mut cluster, "c", 4000), (true, true));
    }
}

#[test]
fn upload_under_a_quota_waits_for_a_read_quorum_of_each_shard() {
    for mut cluster in limit_size(10_000) {
        delay_counters(&mut cluster, &[3, 4]);
        assert_eq!(upload(&mut cluster, "a", 1), (true, true));
    }
}

#[test]
fn upload_without_a_length_gets_all_the_room_of_its_quota() {
    for mut cluster in limit_size(10_000) {
        upload(&mut cluster, "a", 3000);
        let request = Req::put("/bucket/b", vec![7; 7000]).without_length();
        assert_eq!(cluster.send(0, request).outcome(), "200");
    }
}

/// The reads that a call sends to other nodes.
fn list_peer_calls(cluster: &mut Cluster, call: &str) -> Vec<String> {
    let calls = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&calls);
    cluster.set_network(move |call| {
        seen.borrow_mut().push(call.effect.clone());
        Delivery::Answered
    });
    cluster.admin(0, call, &Value::Null).ok();
    calls.take()
}

#[test]
fn more_buckets_and_keys_cause_no_more_calls_between_nodes() {
    let mut cluster = five_nodes();
    let calls = [
        "GetBucketInfo?globalAlias=bucket",
        "GetKeyInfo?search=MKtest",
        "ListBuckets",
        "ListBucketsInfo?limit=10000",
        "ListKeys",
        "ListKeysInfo?limit=10000",
    ];
    let before = calls.map(|call| list_peer_calls(&mut cluster, call).len());
    for number in 0..130 {
        let id = format!("user-{number}");
        let key = json!({ "accessKeyId": id, "secretAccessKey": SECRET.replace(' ', "-") });
        cluster.admin(0, "ImportKey", &key).ok();
        if number < 5 {
            let bucket = json!({ "localAlias": { "accessKeyId": id, "alias": "mine" } });
            cluster.admin(0, "CreateBucket", &bucket).ok();
        }
    }
    for (call, before) in calls.into_iter().zip(before) {
        let sent = list_peer_calls(&mut cluster, call);
        assert_eq!(sent.len(), before, "{call}: {sent:?}");
        assert!(!sent.iter().any(|effect| effect.contains("scan")), "{call}: {sent:?}");
    }
    assert_eq!(count_keys(&mut cluster), 131);
}

fn count_keys(cluster: &mut Cluster) -> usize {
    cluster.admin(0, "ListKeys", &Value::Null).ok().as_array().unwrap().len()
}

#[test]
fn list_shows_a_revocation_that_its_node_has_missed() {
    let mut cluster = five_nodes();
    cluster.set_down(&[0, 1]);
    cluster.admin(2, &format!("DeleteKey?id={KEY_ID}"), &json!({})).ok();
    cluster.set_down(&[]);
    assert_eq!(count_keys(&mut cluster), 0);
    cluster.set_down(&[2, 3, 4]);
    assert!(cluster.admin(0, "ListKeys", &Value::Null).error().starts_with("503"));
}

#[test]
fn list_does_not_trust_the_stored_fingerprint_of_its_node() {
    let mut cluster = five_nodes();
    cluster.hosts[0].store.delete(Table::AccessKey, KEY_ID.as_bytes()).unwrap();
    assert_eq!(count_keys(&mut cluster), 1);
}
