//! Requests at a node whose clock differs from those of the others. The client has the time of
//! node 0.

use std::time::Duration;

use serde_json::{Value, json};

use super::{lock::enable_object_lock, put_object};
use crate::{
    date,
    testing::{
        KEY_ID, Reply, Req,
        cluster::{Cluster, build_layout, node_id},
    },
    time::Timestamp,
};

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);

/// Puts the clocks of these nodes ahead.
fn advance_clocks(cluster: &mut Cluster, nodes: &[usize], lead: Duration) {
    for node in nodes {
        cluster.skew[*node] = lead.as_millis() as u64;
    }
    cluster.gossip_clocks();
}

/// Lets node 0 see another node as down.
fn disconnect_peer(cluster: &mut Cluster, node: usize) {
    cluster.hosts[0].view_mut().peers.get_mut(&node_id(node)).expect("a peer").up = false;
}

fn build_locked_cluster(nodes: usize) -> Cluster {
    let mut cluster = Cluster::replicated(nodes);
    enable_object_lock(&mut cluster);
    let rules = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
         <DefaultRetention><Mode>COMPLIANCE</Mode><Days>30</Days></DefaultRetention></Rule>\
         </ObjectLockConfiguration>";
    assert_eq!(cluster.send(0, Req::put("/bucket?object-lock", rules).with_md5()).status, 200);
    cluster
}

fn put_version(cluster: &mut Cluster) -> Reply {
    cluster.send(0, Req::put("/bucket/k", "x").with_md5())
}

fn read_date(cluster: &mut Cluster, header: &str) -> Timestamp {
    let head = cluster.send(0, Req::new("HEAD", "/bucket/k"));
    let text = head.header(header).expect("a date").as_bytes();
    date::parse_http(text).or_else(|| date::parse_iso8601(text)).expect("a date")
}

#[track_caller]
fn assert_near(found: Timestamp, expected: Timestamp) {
    assert!(found.0.abs_diff(expected.0) < 10_000, "{}", date::to_iso8601(found));
}

#[track_caller]
fn assert_names_clock(reply: &Reply, difference: &str) {
    assert_eq!(reply.outcome(), "503 ServiceUnavailable");
    let own = format!("{:.16}", node_id(0).to_string());
    assert!(reply.text().contains(&own) && reply.text().contains(difference), "{}", reply.text());
}

#[test]
fn default_retention_needs_a_second_clock_within_fifteen_minutes() {
    let cluster = &mut build_locked_cluster(3);
    let second = Duration::from_secs(1);
    advance_clocks(cluster, &[1, 2], 15 * MINUTE - second);
    assert_eq!(put_version(cluster).status, 200);
    advance_clocks(cluster, &[1, 2], 15 * MINUTE + second);
    assert_names_clock(&put_version(cluster), "behind");
    let copy = Req::put("/bucket/copy", "").header("x-amz-copy-source", "/bucket/k");
    for request in [copy, Req::new("POST", "/bucket/k?uploads")] {
        assert_names_clock(&cluster.send(0, request), "behind");
    }

    let until = date::to_iso8601(cluster.now.wall.after(DAY));
    let put = Req::put("/bucket/k", "x").with_md5().header("x-amz-object-lock-mode", "GOVERNANCE");
    let put = put.header("x-amz-object-lock-retain-until-date", &until);
    assert_eq!(cluster.send(0, put).status, 200, "the client has chosen the date");
}

#[test]
fn fast_clock_sets_no_default_retention() {
    let cluster = &mut build_locked_cluster(3);
    cluster.now.wall = cluster.now.wall.after(60 * DAY);
    assert_names_clock(&put_version(cluster), "60 d ahead of");
}

#[test]
fn one_wrong_clock_stops_the_others_only_if_they_see_no_third() {
    let cluster = &mut build_locked_cluster(3);
    advance_clocks(cluster, &[2], 60 * DAY);
    assert_eq!(put_version(cluster).status, 200);
    assert_near(read_date(cluster, "last-modified"), cluster.now.wall);
    disconnect_peer(cluster, 1);
    assert_names_clock(&put_version(cluster), "60 d behind");
    assert_eq!(put_version(&mut build_locked_cluster(1)).status, 200, "it sees no other clock");
}

#[test]
fn node_that_has_just_connected_sets_no_default_retention() {
    let cluster = &mut build_locked_cluster(3);
    cluster.hosts[0].view_mut().peers.values_mut().for_each(|peer| peer.clock = None);
    assert_eq!(put_version(cluster).outcome(), "503 ServiceUnavailable");
    cluster.gossip_clocks();
    assert_eq!(put_version(cluster).status, 200);
}

#[test]
fn two_slow_clocks_of_five_count_a_retention_from_the_time_of_the_majority() {
    let cluster = &mut build_locked_cluster(5);
    advance_clocks(cluster, &[2, 3, 4], 60 * MINUTE);
    assert_eq!(put_version(cluster).status, 200);
    let until = read_date(cluster, "x-amz-object-lock-retain-until-date");
    assert_near(until, cluster.now.wall.after(60 * MINUTE + 30 * DAY));
}

#[test]
fn conditional_writes_need_a_second_clock() {
    // Node 3 is a gateway, whose clock confirms nothing.
    let cluster = &mut Cluster::new(4, &build_layout(1, 4, |_| vec![0, 1, 2]));
    put_object(cluster, 0, "k", "old");
    advance_clocks(cluster, &[1, 2], 16 * MINUTE);
    let copy = Req::put("/bucket/k2", "").header("x-amz-copy-source", "/bucket/k");
    let requests = [
        copy.header("if-none-match", "*"),
        Req::put("/bucket/k", "new").header("if-match", "*"),
        Req::new("DELETE", "/bucket/k").header("if-match", "*"),
    ];
    for request in requests.clone() {
        assert_names_clock(&cluster.send(0, request), "behind");
    }
    assert_eq!(super::get_object(cluster, 0, "k"), Ok(b"old".to_vec()));
    advance_clocks(cluster, &[1], Duration::ZERO);
    for request in requests {
        assert!(cluster.send(0, request).status < 300);
    }
}

#[test]
fn slow_clock_does_not_make_an_object_old() {
    let cluster = &mut Cluster::replicated(3);
    advance_clocks(cluster, &[1, 2], 60 * MINUTE);
    for body in [b"small".to_vec(), super::test_bytes(3500)] {
        put_object(cluster, 0, "k", body);
        assert_near(read_date(cluster, "last-modified"), cluster.now.wall.after(60 * MINUTE));
    }
}

#[test]
fn keys_and_links_expire_by_the_time_of_the_majority_but_tokens_do_not() {
    let cluster = &mut Cluster::replicated(3);
    put_object(cluster, 0, "k", "x");
    let bucket = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    let link = json!({
        "bucketId": bucket["id"], "key": "k", "accessKeyId": KEY_ID, "endpoint": "http://s3", "expiresInSecs": 600,
    });
    let create_link = |cluster: &mut Cluster| {
        let created = cluster.admin(0, "CreateShareLink", &link).ok();
        let target = created["url"].as_str().unwrap().trim_start_matches("http://s3");
        Req::get(target).host("s3").anonymous()
    };
    let old_link = create_link(cluster);
    let expiry = json!({ "expiration": date::to_iso8601(cluster.now.wall.after(DAY)) });
    cluster.admin(0, &format!("UpdateKey?id={KEY_ID}"), &expiry).ok();
    let token = cluster.admin(0, "CreateAdminToken", &expiry).ok();

    advance_clocks(cluster, &[2], 2 * DAY);
    assert_eq!(cluster.send(0, old_link.clone()).status, 200, "one fast clock is no majority");
    advance_clocks(cluster, &[1], 60 * MINUTE);
    assert!(cluster.send(0, old_link).text().contains("Request has expired"));
    let new_link = create_link(cluster);
    assert_eq!(cluster.send(0, new_link).status, 200);

    advance_clocks(cluster, &[1], 2 * DAY);
    assert_eq!(cluster.send(0, Req::get("/bucket/k")).outcome(), "403 AccessDenied");
    let keys = cluster.admin_as(token["secretToken"].as_str().unwrap(), "ListKeys", &Value::Null);
    assert_eq!(keys.ok()[0]["expired"], true);
}

#[test]
fn overlap_of_a_rotation_follows_the_time_of_the_majority() {
    let cluster = &mut Cluster::replicated(3);
    advance_clocks(cluster, &[1, 2], 60 * MINUTE);
    cluster.admin(0, &format!("RotateKey?id={KEY_ID}"), &json!({ "overlapSecs": 600 })).ok();
    assert_eq!(cluster.send(0, Req::get("/bucket")).status, 200);
    advance_clocks(cluster, &[1, 2], 71 * MINUTE);
    assert_eq!(cluster.send(0, Req::get("/bucket")).outcome(), "403 SignatureDoesNotMatch");
}
