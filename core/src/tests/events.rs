//! Events on several nodes: delivered once, also after failures.

use std::time::Duration;

use super::{get, put};
use crate::{
    job::Job,
    store::Table,
    testing::{
        Ask,
        cluster::{Call, Cluster, Fate, layout},
    },
};

const MINUTE: Duration = Duration::from_secs(60);

/// Three nodes, and a bucket that reports everything.
fn reporting() -> Cluster {
    let mut cluster = Cluster::replicated(3);
    configure(&mut cluster);
    cluster
}

fn configure(cluster: &mut Cluster) {
    for host in &mut cluster.hosts {
        host.view_mut().config.webhooks = vec!["w".to_owned()];
    }
    let rule = "<NotificationConfiguration><QueueConfiguration><Queue>arn:mews:webhook:::w</Queue><Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event></QueueConfiguration></NotificationConfiguration>";
    let ask = Ask::put("/bucket?notification", rule);
    let ask = ask.header("x-amz-skip-destination-validation", "true");
    assert_eq!(cluster.ask(0, ask).outcome(), "200");
}

/// Runs the job on all nodes that are up, and returns the keys of the events since the last call.
fn delivered(cluster: &mut Cluster) -> Vec<String> {
    let mut keys = Vec::new();
    for at in 0..cluster.hosts.len() {
        if !cluster.down.contains(&at) {
            cluster.run(at, Job::Events);
            keys.extend(std::mem::take(&mut cluster.hosts[at].notified));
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

fn waiting(cluster: &Cluster) -> usize {
    cluster.hosts.iter().map(|host| host.count(Table::Event)).sum()
}

#[test]
fn one_replica_delivers_and_the_others_learn_of_it() {
    let mut cluster = reporting();
    let mut keys: Vec<String> = (0..20).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| put(&mut cluster, 0, key, "x"));
    assert_eq!(waiting(&cluster), 60, "each replica has each event");
    keys.sort_unstable();
    assert_eq!(delivered(&mut cluster), keys);
    assert_eq!(waiting(&cluster), 0);
    cluster.pass(MINUTE * 15);
    assert_eq!(delivered(&mut cluster), [""; 0]);
    assert!(cluster.hosts.iter().all(|host| host.count(Table::Delivered) == 0), "forgotten");
}

#[test]
fn changes_by_operators_are_reported() {
    let mut cluster = reporting();
    let bucket = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &serde_json::Value::Null);
    let line = format!("PUT {}?key=a", bucket.ok()["id"].as_str().expect("an ID"));
    assert_eq!(cluster.object(0, &line, "token", b"x").status, 200);
    assert_eq!(delivered(&mut cluster), ["a"]);
}

#[test]
fn others_deliver_what_a_replica_has_missed_or_cannot_deliver() {
    for lost in 0..3 {
        let mut cluster = reporting();
        // This replica misses the writes.
        cluster.network(
            move |call: &Call| if call.to == lost { Fate::Unreachable } else { Fate::Answered },
        );
        let mut keys: Vec<String> = (0..20).map(|number| format!("k{number}")).collect();
        keys.iter().for_each(|key| put(&mut cluster, (lost + 1) % 3, key, "x"));
        cluster.network(|_| Fate::Answered);
        keys.sort_unstable();
        let mut found = delivered(&mut cluster);
        assert!(found.len() < keys.len(), "some wait for the turn of another one");
        cluster.pass(MINUTE);
        found.extend(delivered(&mut cluster));
        found.sort_unstable();
        assert_eq!(found, keys);
        assert_eq!(waiting(&cluster), 0);
    }
}

#[test]
fn a_replica_that_was_away_does_not_deliver_again() {
    let mut cluster = reporting();
    put(&mut cluster, 0, "k", "x");
    // Node 2 has the event, and does not hear of the delivery.
    for host in &mut cluster.hosts {
        let view = host.view_mut();
        let away = view.peers.get_mut(&crate::testing::cluster::node(2));
        if let Some(peer) = away {
            peer.up = false;
        }
    }
    cluster.down(&[2]);
    assert_eq!(delivered(&mut cluster), ["k"]);
    cluster.down(&[]);
    for _ in 0..4 {
        cluster.pass(MINUTE);
        assert_eq!(delivered(&mut cluster), [""; 0]);
    }
    assert_eq!(waiting(&cluster), 0);
}

#[test]
fn a_webhook_that_is_away_gets_its_events_later() {
    let mut cluster = reporting();
    for host in &mut cluster.hosts {
        host.faults.webhook = Some("connection refused".to_owned());
    }
    let mut keys: Vec<String> = (0..9).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| put(&mut cluster, 0, key, "x"));
    for _ in 0..30 {
        assert_eq!(delivered(&mut cluster), [""; 0]);
        cluster.pass(MINUTE * 2);
    }
    for host in &mut cluster.hosts {
        host.faults.webhook = None;
    }
    let mut found = Vec::new();
    for _ in 0..30 {
        cluster.pass(Duration::from_secs(20));
        found.extend(delivered(&mut cluster));
    }
    found.sort_unstable();
    keys.sort_unstable();
    assert_eq!(found, keys, "once each");
    assert_eq!(waiting(&cluster), 0);
    cluster.pass(MINUTE * 60 * 24 * 4);
    put(&mut cluster, 0, "k", "x");
    assert_eq!(delivered(&mut cluster), ["k"]);
}

#[test]
fn the_object_is_there_when_its_event_arrives() {
    let mut cluster = reporting();
    // One replica has the object and its event, and the client an error.
    cluster.network(|call: &Call| match call.what.starts_with("Commit") {
        true => Fate::Unreachable,
        false => Fate::Answered,
    });
    assert!(cluster.ask(0, Ask::put("/bucket/k", "x")).outcome().starts_with("503"));
    assert_eq!(delivered(&mut cluster), [""; 0], "nobody knows whether the write lasts");
    cluster.network(|_| Fate::Answered);
    cluster.pass(MINUTE * 3);
    // The first round begins behind the event that has failed.
    assert_eq!(delivered(&mut cluster), [""; 0]);
    assert_eq!(delivered(&mut cluster), ["k"]);
    cluster.down(&[0]);
    assert_eq!(get(&mut cluster, 1, "k"), Ok(b"x".to_vec()));
}

#[test]
fn a_conditional_write_is_reported_once() {
    for versioned in [false, true] {
        let mut cluster = reporting();
        if versioned {
            let status =
                "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
            put(&mut cluster, 0, "?versioning", status);
        }
        let ask = || {
            let ask = Ask::put("/bucket/k", "x").header("if-none-match", "*");
            ask.header("amz-sdk-invocation-id", "1")
        };
        assert_eq!(cluster.ask(0, ask()).outcome(), "200");
        assert_eq!(cluster.ask(1, ask()).outcome(), "200", "a retry");
        assert_eq!(delivered(&mut cluster), ["k"]);
        assert_eq!(cluster.ask(2, ask()).outcome(), "200");
        assert_eq!(delivered(&mut cluster), [""; 0]);
    }
}

#[test]
fn a_repeated_deletion_is_reported_once() {
    let mut cluster = reporting();
    put(&mut cluster, 0, "k", "x");
    assert_eq!(delivered(&mut cluster), ["k"]);
    for at in 0..3 {
        assert_eq!(cluster.ask(at, Ask::new("DELETE", "/bucket/k")).outcome(), "204");
    }
    assert_eq!(delivered(&mut cluster), ["k"]);
}

#[test]
fn new_holders_take_over_the_events() {
    let before = layout(1, 6, |_| vec![0, 1, 2]);
    let mut cluster = Cluster::new(6, &before);
    configure(&mut cluster);
    put(&mut cluster, 0, "k", "x");
    let after = layout(2, 6, |_| vec![3, 4, 5]);
    cluster.set_layouts(&[&before, &after], 1);
    for at in 3..6 {
        cluster.run(at, Job::Sync);
    }
    cluster.set_layouts(&[&after], 2);
    configure(&mut cluster);
    let mut found = delivered(&mut cluster);
    found.extend(delivered(&mut cluster));
    assert_eq!(found, ["k"]);
    assert_eq!(waiting(&cluster), 0);
}

#[test]
fn a_node_that_has_missed_the_configuration_writes_nothing_without_its_event() {
    let mut cluster = Cluster::replicated(3);
    cluster.down(&[2]);
    configure(&mut cluster);
    cluster.down(&[]);
    assert!(cluster.ask(2, Ask::put("/bucket/k", "x")).outcome().starts_with("503"));
    put(&mut cluster, 2, "k", "x");
    cluster.pass(MINUTE);
    let mut found = delivered(&mut cluster);
    found.extend(delivered(&mut cluster));
    assert!(found.contains(&"k".to_owned()), "{found:?}");
}
