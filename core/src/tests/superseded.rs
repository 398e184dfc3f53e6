//! Writers with wrong clocks: an acknowledged write comes after everything that was acknowledged
//! before it.

use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};

use super::{get_object, put_object, spread_cluster, test_bytes};
use crate::{
    store::{Table, Writer},
    testing::{
        Req,
        cluster::{Cluster, Delivery, Session, build_layout, node_id},
    },
    view::{Consistency, View},
};

#[test]
fn last_write_wins_despite_slow_clock() {
    for mut cluster in [Cluster::replicated(3), spread_cluster()] {
        cluster.skew[1] = 600_000;
        for (round, len) in [5, 1000, 2500, 5, 2500, 1000].into_iter().enumerate() {
            let ahead = format!("ahead {round}").into_bytes();
            let behind = test_bytes(len);
            put_object(&mut cluster, 1, "k", ahead.clone());
            assert_eq!(get_object(&mut cluster, 0, "k"), Ok(ahead));
            put_object(&mut cluster, 0, "k", behind.clone());
            for at in 0..3 {
                assert_eq!(get_object(&mut cluster, at, "k"), Ok(behind.clone()), "{len} at {at}");
            }
        }
        put_object(&mut cluster, 1, "k", "ahead");
        assert_eq!(cluster.send_timed(0, Req::new("DELETE", "/bucket/k")), ("204".to_owned(), 2));
        assert_eq!(get_object(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
    }
}

/// The disk of one replica has just been replaced. So its lack of a later row proves nothing.
#[test]
fn recovering_replica_cannot_confirm_that_write_is_latest() {
    for (ask, left) in [
        (Req::put("/bucket/k", "new"), Ok(b"new".to_vec())),
        (Req::new("DELETE", "/bucket/k"), Err("404 NoSuchKey".to_owned())),
    ] {
        let mut cluster = Cluster::new(3, &build_layout(1, 3, |_| vec![0, 1]));
        cluster.skew[1] = 600_000;
        put_object(&mut cluster, 1, "k", "ahead");
        let host = &mut cluster.hosts[0];
        let objects: Vec<_> = host.store.rows(Table::Object).map(|(key, _)| key.to_vec()).collect();
        objects.iter().for_each(|key| host.store.delete(Table::Object, key).expect("in memory"));
        host.view = Arc::new(View { recovering: true, ..(*host.view).clone() });
        let reply = cluster.send(2, ask);
        assert!(reply.outcome().starts_with('2'), "{}", reply.outcome());
        assert_eq!(get_object(&mut cluster, 2, "k"), left);
    }
}

/// The first node has a version from the future, whose writer got no answer.
fn with_unacknowledged_write() -> Cluster {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 1, "k", "old");
    cluster.skew[0] = 600_000;
    cluster.set_network(|call| match call.effect.starts_with("Commit: object") {
        true => Delivery::Lost,
        false => Delivery::Answered,
    });
    let reply = cluster.send(0, Req::put("/bucket/k", "leftover"));
    assert_eq!(reply.outcome(), "503 ServiceUnavailable");
    cluster
}

/// A client may have seen the first write and replaced it. A second one would bring it back.
#[test]
fn write_that_won_on_a_quorum_is_not_repeated() {
    for ask in [Req::put("/bucket/k", "new"), Req::new("DELETE", "/bucket/k")] {
        let mut cluster = with_unacknowledged_write();
        let commits = Rc::new(Cell::new(0));
        let count = Rc::clone(&commits);
        cluster.set_network(move |call| {
            count.set(count.get() + usize::from(call.effect.starts_with("Commit: object")));
            if call.to == 2 {
                Delivery::Slow(Duration::from_millis(200))
            } else {
                Delivery::Answered
            }
        });
        let reply = cluster.send(1, ask);
        assert!(reply.outcome().starts_with('2'), "{}", reply.outcome());
        assert_eq!(commits.get(), 2, "one round, to two others");
    }
}

#[test]
fn write_with_undecided_order_returns_503_instead_of_repeating() {
    let mut cluster = with_unacknowledged_write();
    cluster.set_down(&[2]);
    let ask = || Req::put("/bucket/k", "new");
    assert_eq!(cluster.send(1, ask()).outcome(), "503 SlowDown");
    assert_eq!(cluster.send(1, ask()).outcome(), "200");
    for at in [0, 1] {
        assert_eq!(get_object(&mut cluster, at, "k"), Ok(b"new".to_vec()));
    }
}

/// The first node has a later row, and only the third one could tell whether a reader has seen the
/// write.
#[test]
fn write_beside_a_down_or_late_replica_is_decided_without_it() {
    let gone = || Err("404 NoSuchKey".to_owned());
    let writes = [
        (Req::put("/bucket/k", "new"), Ok(b"new".to_vec())),
        (Req::new("DELETE", "/bucket/k"), gone()),
        (delete_many("k"), gone()),
    ];
    let hints: [fn(&mut View); 2] = [
        |view| view.peers.get_mut(&node_id(2)).expect("a peer").up = false,
        |view| view.late_nodes.extend([node_id(2)]),
    ];
    for (write, last) in writes {
        for hint in hints {
            let mut cluster = with_unacknowledged_write();
            cluster.set_network(|call| match call.to {
                2 => Delivery::Lost,
                _ => Delivery::Answered,
            });
            hint(cluster.hosts[1].view_mut());
            let (outcome, round_trips) = cluster.send_timed(1, write.clone());
            assert!(outcome.starts_with('2') && round_trips == 2, "{outcome}, {round_trips}");
            cluster.set_down(&[]);
            for at in 0..3 {
                assert_eq!(get_object(&mut cluster, at, "k"), last);
            }
        }
    }
}

/// The replicas may have forgotten by then that a reader has seen the write.
#[test]
fn superseded_write_is_not_repeated_after_late_answers() {
    for (seconds, last) in [(9, "new"), (11, "ahead")] {
        let mut cluster = Cluster::replicated(3);
        cluster.skew[1] = 600_000;
        put_object(&mut cluster, 1, "k", "ahead");
        cluster.set_network(move |_| Delivery::Slow(Duration::from_secs(seconds)));
        let status = cluster.send(0, Req::put("/bucket/k", "new")).status;
        assert_eq!(status, if last == "new" { 200 } else { 503 });
        assert_eq!(get_object(&mut cluster, 0, "k"), Ok(last.into()));
    }
}

/// The writer lacks the latest row, and its reads would ask only itself.
#[test]
fn write_beside_a_late_replica_keeps_its_order_without_read_quorums() {
    let layout = build_layout(1, 3, |_| vec![0, 1, 2]);
    let mut cluster = Cluster::new(3, &layout);
    cluster.mode = Consistency::Degraded;
    cluster.set_layouts(&[&layout], 1);
    cluster.skew[1] = 600_000;
    cluster.set_down(&[0]);
    put_object(&mut cluster, 1, "k", "ahead");
    cluster.set_down(&[2]);
    cluster.hosts[0].view_mut().late_nodes.insert(node_id(2));
    put_object(&mut cluster, 0, "k", "last");
    assert_eq!(get_object(&mut cluster, 1, "k"), Ok(b"last".to_vec()));
}

/// Three replicas and three gateways.
fn with_gateways() -> Cluster {
    let mut cluster = Cluster::new(6, &build_layout(1, 6, |_| vec![0, 1, 2]));
    put_object(&mut cluster, 0, "k", "old");
    cluster.elapse(Duration::from_secs(1));
    cluster
}

/// Delivers the session's call to this node.
fn deliver_call(session: &mut Session, cluster: &mut Cluster, to: usize) {
    let (id, _) =
        session.pending_calls().into_iter().find(|(_, call)| call.to == to).expect("a call");
    session.deliver(cluster, id);
}

pub(super) fn delete_many(key: &str) -> Req {
    delete_entry(&format!("<Key>{key}</Key>"))
}

/// A DeleteObjects request with one entry.
pub(super) fn delete_entry(entry: &str) -> Req {
    let body = format!("<Delete><Object>{entry}</Object></Delete>");
    Req::new("POST", "/bucket?delete").body(body).with_md5()
}

/// One replica has a write. A reader shows it and another write replaces it, all before the first
/// writer's other messages arrive.
#[test]
fn write_seen_by_reader_is_not_repeated_over_later_write() {
    let gone = || Err("404 NoSuchKey".to_owned());
    let writes = [
        (Req::put("/bucket/k", "seen"), Ok(b"seen".to_vec())),
        (Req::new("DELETE", "/bucket/k"), gone()),
        (delete_many("k"), gone()),
    ];
    for (write, seen) in writes {
        let mut cluster = with_gateways();
        let mut slow = cluster.begin(3, write);
        deliver_call(&mut slow, &mut cluster, 2);
        assert_eq!(get_object(&mut cluster, 2, "k"), seen);
        put_object(&mut cluster, 4, "k", "later");
        deliver_call(&mut slow, &mut cluster, 0);
        deliver_call(&mut slow, &mut cluster, 1);
        slow.run(&mut cluster);
        assert!(slow.running.reply.status < 300, "{}", slow.running.reply.outcome());
        for at in 0..6 {
            assert_eq!(get_object(&mut cluster, at, "k"), Ok(b"later".to_vec()));
        }
    }
}

/// A reader has asked one replica before the acknowledged write reached it. On another one, it
/// finds an older write from a slow clock.
#[test]
fn read_never_returns_version_older_than_acknowledged_write() {
    let mut cluster = with_gateways();
    cluster.skew[3] = 60_000;
    let mut reader = cluster.begin(5, Req::get("/bucket/k"));
    deliver_call(&mut reader, &mut cluster, 0);
    let mut acknowledged = cluster.begin(3, Req::put("/bucket/k", "acknowledged"));
    deliver_call(&mut acknowledged, &mut cluster, 0);
    deliver_call(&mut acknowledged, &mut cluster, 2);
    assert_eq!(acknowledged.running.reply.outcome(), "200");
    let mut behind = cluster.begin(4, Req::put("/bucket/k", "behind"));
    deliver_call(&mut behind, &mut cluster, 1);
    reader.run(&mut cluster);
    assert_eq!(reader.running.reply.body, b"acknowledged");
    assert_eq!(get_object(&mut cluster, 5, "k"), Ok(b"acknowledged".to_vec()));
}

/// No client can have seen the write, so it may still come last.
#[test]
fn write_superseded_on_a_quorum_is_repeated() {
    let gone = || Err("404 NoSuchKey".to_owned());
    let writes = [
        (Req::put("/bucket/k", "last"), Ok(b"last".to_vec())),
        (Req::new("DELETE", "/bucket/k"), gone()),
        (delete_many("k"), gone()),
    ];
    for (write, last) in writes {
        let mut cluster = with_gateways();
        cluster.skew[4] = 60_000;
        let mut first = cluster.begin(4, Req::put("/bucket/k", "first"));
        deliver_call(&mut first, &mut cluster, 0);
        deliver_call(&mut first, &mut cluster, 1);
        assert_eq!(first.running.reply.outcome(), "200");
        let reply = cluster.send(3, write);
        assert!(reply.status < 300, "{}", reply.outcome());
        first.run(&mut cluster);
        assert_eq!(get_object(&mut cluster, 0, "k"), last);
    }
}

/// Each key of a request is written again, or not, independently of the others.
#[test]
fn multi_object_delete_repeats_each_key_independently() {
    let mut cluster = with_gateways();
    put_object(&mut cluster, 0, "l", "old");
    cluster.skew[4] = 60_000;
    // One key has a later version that the deletion must replace. The deletion of the other key is
    // seen, and then replaced.
    put_object(&mut cluster, 4, "l", "ahead");
    let body = "<Delete><Object><Key>k</Key></Object><Object><Key>l</Key></Object></Delete>";
    let ask = Req::new("POST", "/bucket?delete").body(body).with_md5();
    let mut slow = cluster.begin(3, ask);
    deliver_call(&mut slow, &mut cluster, 2);
    assert_eq!(get_object(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
    put_object(&mut cluster, 5, "k", "later");
    deliver_call(&mut slow, &mut cluster, 0);
    deliver_call(&mut slow, &mut cluster, 1);
    slow.run(&mut cluster);
    assert_eq!(slow.running.reply.elements("Deleted").len(), 2, "{}", slow.running.reply.text());
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"later".to_vec()));
    assert_eq!(get_object(&mut cluster, 0, "l"), Err("404 NoSuchKey".to_owned()));
}
