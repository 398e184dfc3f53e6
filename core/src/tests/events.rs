//! Events on several nodes: delivered once, also after failures.

use std::time::Duration;

use super::{get_object, put_object};
use crate::{
    job::Job,
    store::Table,
    testing::{
        Req,
        cluster::{Cluster, Delivery, PeerCall, build_layout},
    },
};

const MINUTE: Duration = Duration::from_mins(1);

/// Three nodes, and a bucket that reports everything.
fn cluster_with_webhook() -> Cluster {
    let mut cluster = Cluster::replicated(3);
    configure_webhook(&mut cluster);
    cluster
}

fn configure_webhook(cluster: &mut Cluster) {
    for host in &mut cluster.hosts {
        host.view_mut().config.webhooks = vec!["w".to_owned()];
    }
    let rule = "<NotificationConfiguration><QueueConfiguration><Queue>arn:mews:webhook:::w</Queue>\
                <Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event></\
                QueueConfiguration></NotificationConfiguration>";
    let ask = Req::put("/bucket?notification", rule);
    let ask = ask.header("x-amz-skip-destination-validation", "true");
    assert_eq!(cluster.send(0, ask).outcome(), "200");
}

/// Runs the job on all nodes that are up, and returns the keys of the events since the last call.
fn deliver_events(cluster: &mut Cluster) -> Vec<String> {
    let mut keys = Vec::new();
    for at in 0..cluster.hosts.len() {
        if !cluster.down.contains(&at) {
            cluster.run(at, Job::Events);
            keys.extend(std::mem::take(&mut cluster.hosts[at].webhook_events));
        }
    }
    let key = |text: String| {
        let event: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        event["Records"][0]["s3"]["object"]["key"].as_str().expect("a key").to_owned()
    };
    let mut keys: Vec<String> = keys.into_iter().map(key).collect();
    keys.sort_unstable();
    keys
}

fn count_queued(cluster: &Cluster) -> usize {
    cluster.hosts.iter().map(|host| host.count(Table::Event)).sum()
}

#[test]
fn each_event_is_delivered_by_one_replica() {
    let mut cluster = cluster_with_webhook();
    let mut keys: Vec<String> = (0..20).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| put_object(&mut cluster, 0, key, "x"));
    assert_eq!(count_queued(&cluster), 60, "each replica has each event");
    keys.sort_unstable();
    assert_eq!(deliver_events(&mut cluster), keys);
    assert_eq!(count_queued(&cluster), 0);
    cluster.elapse(MINUTE * 15);
    assert_eq!(deliver_events(&mut cluster), [""; 0]);
    assert!(cluster.hosts.iter().all(|host| host.count(Table::Delivered) == 0), "forgotten");
}

#[test]
fn admin_api_writes_emit_events() {
    let mut cluster = cluster_with_webhook();
    let bucket = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &serde_json::Value::Null);
    let line = format!("PUT {}?key=a", bucket.ok()["id"].as_str().expect("an ID"));
    assert_eq!(cluster.object_request(0, &line, "token", b"x").status, 200);
    assert_eq!(deliver_events(&mut cluster), ["a"]);
}

#[test]
fn events_missed_by_one_replica_are_delivered_by_others() {
    for lost in 0..3 {
        let mut cluster = cluster_with_webhook();
        // This replica misses the writes.
        cluster.set_network(move |call: &PeerCall| {
            if call.to == lost { Delivery::Unreachable } else { Delivery::Answered }
        });
        let mut keys: Vec<String> = (0..20).map(|number| format!("k{number}")).collect();
        keys.iter().for_each(|key| put_object(&mut cluster, (lost + 1) % 3, key, "x"));
        cluster.set_network(|_| Delivery::Answered);
        keys.sort_unstable();
        let mut found = deliver_events(&mut cluster);
        assert!(found.len() < keys.len(), "some wait for the turn of another one");
        cluster.elapse(MINUTE);
        found.extend(deliver_events(&mut cluster));
        found.sort_unstable();
        assert_eq!(found, keys);
        assert_eq!(count_queued(&cluster), 0);
    }
}

#[test]
fn returning_replica_does_not_redeliver_events() {
    let mut cluster = cluster_with_webhook();
    put_object(&mut cluster, 0, "k", "x");
    // Node 2 has the event, and does not hear of the delivery.
    for host in &mut cluster.hosts {
        let view = host.view_mut();
        let away = view.peers.get_mut(&crate::testing::cluster::node_id(2));
        if let Some(peer) = away {
            peer.up = false;
        }
    }
    cluster.set_down(&[2]);
    assert_eq!(deliver_events(&mut cluster), ["k"]);
    cluster.set_down(&[]);
    for _ in 0..4 {
        cluster.elapse(MINUTE);
        assert_eq!(deliver_events(&mut cluster), [""; 0]);
    }
    assert_eq!(count_queued(&cluster), 0);
}

#[test]
fn events_are_delivered_after_webhook_outage() {
    let mut cluster = cluster_with_webhook();
    for host in &mut cluster.hosts {
        host.faults.webhook = Some("connection refused".to_owned());
    }
    let mut keys: Vec<String> = (0..9).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| put_object(&mut cluster, 0, key, "x"));
    for _ in 0..30 {
        assert_eq!(deliver_events(&mut cluster), [""; 0]);
        cluster.elapse(MINUTE * 2);
    }
    for host in &mut cluster.hosts {
        host.faults.webhook = None;
    }
    let mut found = Vec::new();
    for _ in 0..30 {
        cluster.elapse(Duration::from_secs(20));
        found.extend(deliver_events(&mut cluster));
    }
    found.sort_unstable();
    keys.sort_unstable();
    assert_eq!(found, keys, "once each");
    assert_eq!(count_queued(&cluster), 0);
    cluster.elapse(MINUTE * 60 * 24 * 4);
    put_object(&mut cluster, 0, "k", "x");
    assert_eq!(deliver_events(&mut cluster), ["k"]);
}

#[test]
fn object_is_readable_when_its_event_is_delivered() {
    let mut cluster = cluster_with_webhook();
    // One replica has the object and its event, and the client an error.
    cluster.set_network(|call: &PeerCall| match call.effect.starts_with("Commit") {
        true => Delivery::Unreachable,
        false => Delivery::Answered,
    });
    assert!(cluster.send(0, Req::put("/bucket/k", "x")).outcome().starts_with("503"));
    assert_eq!(deliver_events(&mut cluster), [""; 0], "nobody knows whether the write lasts");
    cluster.set_network(|_| Delivery::Answered);
    cluster.elapse(MINUTE * 3);
    // The first round begins behind the event that has failed.
    assert_eq!(deliver_events(&mut cluster), [""; 0]);
    assert_eq!(deliver_events(&mut cluster), ["k"]);
    cluster.set_down(&[0]);
    assert_eq!(get_object(&mut cluster, 1, "k"), Ok(b"x".to_vec()));
}

#[test]
fn a_conditional_write_is_reported_once() {
    for versioned in [false, true] {
        let mut cluster = cluster_with_webhook();
        if versioned {
            let status =
                "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
            put_object(&mut cluster, 0, "?versioning", status);
        }
        let ask = || {
            let ask = Req::put("/bucket/k", "x").header("if-none-match", "*");
            ask.header("amz-sdk-invocation-id", "1")
        };
        assert_eq!(cluster.send(0, ask()).outcome(), "200");
        assert_eq!(cluster.send(1, ask()).outcome(), "200", "a retry");
        assert_eq!(deliver_events(&mut cluster), ["k"]);
        assert_eq!(cluster.send(2, ask()).outcome(), "200");
        assert_eq!(deliver_events(&mut cluster), [""; 0]);
    }
}

#[test]
fn a_repeated_deletion_is_reported_once() {
    let mut cluster = cluster_with_webhook();
    put_object(&mut cluster, 0, "k", "x");
    assert_eq!(deliver_events(&mut cluster), ["k"]);
    for at in 0..3 {
        assert_eq!(cluster.send(at, Req::new("DELETE", "/bucket/k")).outcome(), "204");
    }
    assert_eq!(deliver_events(&mut cluster), ["k"]);
}

/// With notifications, a deletion reads first, and writes nothing for an object that is deleted.
#[test]
fn deleting_many_completes_a_deletion_that_only_one_replica_has() {
    let mut cluster = cluster_with_webhook();
    put_object(&mut cluster, 0, "k", "x");
    cluster.set_network(|call| {
        if call.effect.starts_with("Commit") { Delivery::Unreachable } else { Delivery::Answered }
    });
    assert_eq!(cluster.send(0, Req::new("DELETE", "/bucket/k")).status, 503);
    cluster.set_down(&[]);
    let document = "<Delete><Object><Key>k</Key></Object></Delete>";
    let reply = cluster.send(0, Req::new("POST", "/bucket?delete").body(document).with_md5());
    assert_eq!((reply.status, reply.element("Error")), (200, None));
    cluster.set_down(&[0]);
    assert_eq!(cluster.send(1, Req::get("/bucket")).elements("Key"), [""; 0]);
    assert_eq!(get_object(&mut cluster, 1, "k"), Err("404 NoSuchKey".to_owned()));
}

#[test]
fn new_holders_take_over_the_events() {
    let before = build_layout(1, 6, |_| vec![0, 1, 2]);
    let mut cluster = Cluster::new(6, &before);
    configure_webhook(&mut cluster);
    put_object(&mut cluster, 0, "k", "x");
    let after = build_layout(2, 6, |_| vec![3, 4, 5]);
    cluster.set_layouts(&[&before, &after], 1);
    for at in 3..6 {
        cluster.run(at, Job::Sync);
    }
    cluster.set_layouts(&[&after], 2);
    configure_webhook(&mut cluster);
    let mut found = deliver_events(&mut cluster);
    found.extend(deliver_events(&mut cluster));
    assert_eq!(found, ["k"]);
    assert_eq!(count_queued(&cluster), 0);
}

#[test]
fn node_that_missed_notification_rules_writes_no_object_without_event() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[2]);
    configure_webhook(&mut cluster);
    cluster.set_down(&[]);
    assert!(cluster.send(2, Req::put("/bucket/k", "x")).outcome().starts_with("503"));
    put_object(&mut cluster, 2, "k", "x");
    cluster.elapse(MINUTE);
    let mut found = deliver_events(&mut cluster);
    found.extend(deliver_events(&mut cluster));
    assert!(found.contains(&"k".to_owned()), "{found:?}");
}

#[test]
fn replicas_take_turns_for_events_from_a_clock_that_was_ahead() {
    let mut cluster = cluster_with_webhook();
    // Only the last node can deliver.
    cluster.hosts[..2].iter_mut().for_each(|host| host.view_mut().config.webhooks.clear());
    let right = cluster.now.wall;
    cluster.elapse(crate::testing::YEAR);
    (0..10).for_each(|number| put_object(&mut cluster, 2, &format!("k{number}"), "x"));
    cluster.now.wall = right;
    let mut delivered = 0;
    for _ in 0..9 {
        cluster.elapse(MINUTE / 2);
        delivered += deliver_events(&mut cluster).len();
    }
    assert_eq!(delivered, 10);
}
