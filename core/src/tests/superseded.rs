//! Writers with wrong clocks: an acknowledged write comes after everything that was acknowledged before it.

use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};

use super::{bytes, get, put, spread};
use crate::{
    store::{Table, Writer},
    testing::{
        Ask,
        cluster::{Cluster, Fate, Session, layout},
    },
    view::View,
};

#[test]
fn a_writer_whose_clock_is_behind_still_comes_last() {
    for mut cluster in [Cluster::replicated(3), spread()] {
        cluster.skew[1] = 600_000;
        for (round, len) in [5, 1000, 2500, 5, 2500, 1000].into_iter().enumerate() {
            let (ahead, behind) = (format!("ahead {round}").into_bytes(), bytes(len));
            put(&mut cluster, 1, "k", ahead.clone());
            assert_eq!(get(&mut cluster, 0, "k"), Ok(ahead));
            put(&mut cluster, 0, "k", behind.clone());
            for at in 0..3 {
                assert_eq!(get(&mut cluster, at, "k"), Ok(behind.clone()), "{len} at {at}");
            }
        }
        put(&mut cluster, 1, "k", "ahead");
        assert_eq!(cluster.timed(0, Ask::new("DELETE", "/bucket/k")), ("204".to_owned(), 2));
        assert_eq!(get(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
    }
}

/// The disk of one replica has just been replaced. So its lack of a later row proves nothing.
#[test]
fn a_replica_that_lacks_rows_does_not_let_a_write_come_last() {
    for (ask, left) in [
        (Ask::put("/bucket/k", "new"), Ok(b"new".to_vec())),
        (Ask::new("DELETE", "/bucket/k"), Err("404 NoSuchKey".to_owned())),
    ] {
        let mut cluster = Cluster::new(3, &layout(1, 3, |_| vec![0, 1]));
        cluster.skew[1] = 600_000;
        put(&mut cluster, 1, "k", "ahead");
        let host = &mut cluster.hosts[0];
        let objects: Vec<_> = host.store.rows(Table::Object).map(|(key, _)| key.to_vec()).collect();
        objects.iter().for_each(|key| host.store.delete(Table::Object, key).expect("in memory"));
        host.view = Arc::new(View { recovering: true, ..(*host.view).clone() });
        let reply = cluster.ask(2, ask);
        assert!(reply.outcome().starts_with('2'), "{}", reply.outcome());
        assert_eq!(get(&mut cluster, 2, "k"), left);
    }
}

/// The first node has a version from the future, whose writer got no answer.
fn with_a_leftover() -> Cluster {
    let mut cluster = Cluster::replicated(3);
    put(&mut cluster, 1, "k", "old");
    cluster.skew[0] = 600_000;
    cluster.network(|call| match call.what.starts_with("Commit: object") {
        true => Fate::Lost,
        false => Fate::Answered,
    });
    let reply = cluster.ask(0, Ask::put("/bucket/k", "leftover"));
    assert_eq!(reply.outcome(), "503 ServiceUnavailable");
    cluster
}

/// A client may have seen the first write and replaced it. A second one would bring it back.
#[test]
fn what_came_last_on_a_quorum_is_not_written_twice() {
    for ask in [Ask::put("/bucket/k", "new"), Ask::new("DELETE", "/bucket/k")] {
        let mut cluster = with_a_leftover();
        let commits = Rc::new(Cell::new(0));
        let count = Rc::clone(&commits);
        cluster.network(move |call| {
            count.set(count.get() + usize::from(call.what.starts_with("Commit: object")));
            if call.to == 2 { Fate::Slow(Duration::from_millis(200)) } else { Fate::Answered }
        });
        let reply = cluster.ask(1, ask);
        assert!(reply.outcome().starts_with('2'), "{}", reply.outcome());
        assert_eq!(commits.get(), 2, "one round, to two others");
    }
}

#[test]
fn whether_it_came_last_is_found_out_before_it_is_written_again() {
    let mut cluster = with_a_leftover();
    cluster.down(&[2]);
    let ask = || Ask::put("/bucket/k", "new");
    assert_eq!(cluster.ask(1, ask()).outcome(), "503 SlowDown");
    assert_eq!(cluster.ask(1, ask()).outcome(), "200");
    for at in [0, 1] {
        assert_eq!(get(&mut cluster, at, "k"), Ok(b"new".to_vec()));
    }
}

/// Three replicas and three gateways.
fn with_gateways() -> Cluster {
    let mut cluster = Cluster::new(6, &layout(1, 6, |_| vec![0, 1, 2]));
    put(&mut cluster, 0, "k", "old");
    cluster.pass(Duration::from_secs(1));
    cluster
}

/// Delivers the session's call to this node.
fn deliver(session: &mut Session, cluster: &mut Cluster, to: usize) {
    let (id, _) = session.calls().into_iter().find(|(_, call)| call.to == to).expect("a call");
    session.deliver(cluster, id);
}

pub(super) fn delete_many(key: &str) -> Ask {
    delete_entry(&format!("<Key>{key}</Key>"))
}

/// A DeleteObjects request with one entry.
pub(super) fn delete_entry(entry: &str) -> Ask {
    let body = format!("<Delete><Object>{entry}</Object></Delete>");
    Ask::new("POST", "/bucket?delete").body(body).digested()
}

/// One replica has a write. A reader shows it and another write replaces it, all before the first writer's other
/// messages arrive.
#[test]
fn a_write_that_was_seen_is_not_written_again_over_a_later_one() {
    let gone = || Err("404 NoSuchKey".to_owned());
    let writes = [
        (Ask::put("/bucket/k", "seen"), Ok(b"seen".to_vec())),
        (Ask::new("DELETE", "/bucket/k"), gone()),
        (delete_many("k"), gone()),
    ];
    for (write, seen) in writes {
        let mut cluster = with_gateways();
        let mut slow = cluster.begin(3, write);
        deliver(&mut slow, &mut cluster, 2);
        assert_eq!(get(&mut cluster, 2, "k"), seen);
        put(&mut cluster, 4, "k", "later");
        deliver(&mut slow, &mut cluster, 0);
        deliver(&mut slow, &mut cluster, 1);
        slow.run(&mut cluster);
        assert!(slow.running.reply.status < 300, "{}", slow.running.reply.outcome());
        for at in 0..6 {
            assert_eq!(get(&mut cluster, at, "k"), Ok(b"later".to_vec()));
        }
    }
}

/// A reader has asked one replica before the acknowledged write reached it. On another one, it finds an older write
/// from a slow clock.
#[test]
fn a_read_does_not_show_what_is_behind_an_acknowledged_write() {
    let mut cluster = with_gateways();
    cluster.skew[3] = 60_000;
    let mut reader = cluster.begin(5, Ask::get("/bucket/k"));
    deliver(&mut reader, &mut cluster, 0);
    let mut acknowledged = cluster.begin(3, Ask::put("/bucket/k", "acknowledged"));
    deliver(&mut acknowledged, &mut cluster, 0);
    deliver(&mut acknowledged, &mut cluster, 2);
    assert_eq!(acknowledged.running.reply.outcome(), "200");
    let mut behind = cluster.begin(4, Ask::put("/bucket/k", "behind"));
    deliver(&mut behind, &mut cluster, 1);
    reader.run(&mut cluster);
    assert_eq!(reader.running.reply.body, b"acknowledged");
    assert_eq!(get(&mut cluster, 5, "k"), Ok(b"acknowledged".to_vec()));
}

/// No client can have seen the write, so it may still come last.
#[test]
fn a_write_that_lost_on_a_quorum_is_written_again() {
    let gone = || Err("404 NoSuchKey".to_owned());
    let writes = [
        (Ask::put("/bucket/k", "last"), Ok(b"last".to_vec())),
        (Ask::new("DELETE", "/bucket/k"), gone()),
        (delete_many("k"), gone()),
    ];
    for (write, last) in writes {
        let mut cluster = with_gateways();
        cluster.skew[4] = 60_000;
        let mut first = cluster.begin(4, Ask::put("/bucket/k", "first"));
        deliver(&mut first, &mut cluster, 0);
        deliver(&mut first, &mut cluster, 1);
        assert_eq!(first.running.reply.outcome(), "200");
        let reply = cluster.ask(3, write);
        assert!(reply.status < 300, "{}", reply.outcome());
        first.run(&mut cluster);
        assert_eq!(get(&mut cluster, 0, "k"), last);
    }
}

/// Each key of a request is written again, or not, independently of the others.
#[test]
fn of_many_deletions_each_is_repeated_on_its_own() {
    let mut cluster = with_gateways();
    put(&mut cluster, 0, "l", "old");
    cluster.skew[4] = 60_000;
    // One key has a later version that the deletion must replace. The deletion of the other key is seen, and then
    // replaced.
    put(&mut cluster, 4, "l", "ahead");
    let body = "<Delete><Object><Key>k</Key></Object><Object><Key>l</Key></Object></Delete>";
    let ask = Ask::new("POST", "/bucket?delete").body(body).digested();
    let mut slow = cluster.begin(3, ask);
    deliver(&mut slow, &mut cluster, 2);
    assert_eq!(get(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
    put(&mut cluster, 5, "k", "later");
    deliver(&mut slow, &mut cluster, 0);
    deliver(&mut slow, &mut cluster, 1);
    slow.run(&mut cluster);
    assert_eq!(slow.running.reply.elements("Deleted").len(), 2, "{}", slow.running.reply.text());
    assert_eq!(get(&mut cluster, 0, "k"), Ok(b"later".to_vec()));
    assert_eq!(get(&mut cluster, 0, "l"), Err("404 NoSuchKey".to_owned()));
}
