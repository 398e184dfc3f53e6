//! Read repair: reads are monotonic, also if replicas have missed writes.

use std::time::Duration;

use super::{bytes, get, put};
use crate::{
    effect::PeerError,
    store::{Op, StoreError, Table},
    table::{object::is_live, upload::IntentRow},
    testing::{
        Ask, CommitFault,
        cluster::{Cluster, Fate, Session, layout},
    },
};

/// A write whose last batch reaches only the replica `only`, and not that of the node that was asked. So it is not
/// acknowledged. Before that batch, the node makes `commits` local commits.
fn put_at_only(cluster: &mut Cluster, only: usize, ask: Ask, commits: usize) {
    cluster.network(move |call| match call.what.starts_with("Commit: object") {
        true if call.to != only => Fate::Lost,
        true | false => Fate::Answered,
    });
    let failed = CommitFault::Nothing(PeerError::Store(StoreError::Closed));
    cluster.hosts[0].faults.commit = Some((commits, failed));
    let reply = cluster.ask(0, ask);
    assert_eq!(reply.outcome(), "503 ServiceUnavailable", "{}", reply.text());
    cluster.down(&[]);
}

#[test]
fn what_one_read_has_seen_later_reads_see() {
    for len in [5, 1000] {
        for head in [false, true] {
            let mut cluster = Cluster::replicated(3);
            put(&mut cluster, 0, "k", "old");
            let commits = if len > 100 { 1 } else { 0 };
            put_at_only(&mut cluster, 2, Ask::put("/bucket/k", bytes(len)), commits);
            // Read from the two replicas that lack the write.
            cluster.down(&[2]);
            assert_eq!(get(&mut cluster, 0, "k"), Ok(b"old".to_vec()));
            cluster.down(&[1]);
            if head {
                let reply = cluster.ask(0, Ask::new("HEAD", "/bucket/k"));
                assert_eq!((reply.status, reply.len), (200, len as u64));
            } else {
                assert_eq!(get(&mut cluster, 0, "k"), Ok(bytes(len)));
            }
            cluster.down(&[2]);
            assert_eq!(get(&mut cluster, 1, "k"), Ok(bytes(len)), "{len} after HEAD: {head}");
        }
    }
}

/// The replica that has reported the object fails before it is asked for the payload.
#[test]
fn what_head_has_seen_later_reads_see() {
    let mut cluster = Cluster::replicated(3);
    put(&mut cluster, 0, "k", "old");
    put_at_only(&mut cluster, 2, Ask::put("/bucket/k", bytes(5)), 0);
    let mut told = false;
    cluster.network(move |call| match call.to {
        1 if !told => Fate::Unreachable,
        2 if told => Fate::Unreachable,
        _ => {
            told |= call.to == 2;
            Fate::Answered
        }
    });
    let reply = cluster.ask(0, Ask::new("HEAD", "/bucket/k"));
    cluster.down(&[2]);
    let read = get(&mut cluster, 1, "k");
    assert!(reply.status == 503 || read == Ok(bytes(5)), "{} and then {read:?}", reply.status);
    assert_eq!(get(&mut cluster, 0, "k"), read);
}

/// One of the other two has never had the object, and the other one still has it.
#[test]
fn a_deletion_that_was_seen_late_stays() {
    let mut cluster = Cluster::replicated(3);
    cluster.down(&[2]);
    put(&mut cluster, 0, "k", "old");
    cluster.down(&[]);
    put_at_only(&mut cluster, 1, Ask::new("DELETE", "/bucket/k"), 0);
    cluster.pass(cluster.hosts[0].view.config.tombstone_delay);
    cluster.down(&[0]);
    assert_eq!(get(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
    cluster.down(&[1]);
    assert_eq!(get(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
}

/// Otherwise, the intent would look stale, and its data abandoned.
#[test]
fn what_is_repaired_is_known_to_be_named() {
    let mut cluster = Cluster::replicated(3);
    put_at_only(&mut cluster, 2, Ask::put("/bucket/k", bytes(1000)), 1);
    let done = |cluster: &Cluster, at: usize| {
        let mut rows = cluster.hosts[at].store.rows(Table::Intent);
        rows.any(|(_, value)| value == crate::table::encode(&IntentRow::Done))
    };
    assert!(!done(&cluster, 0) && !done(&cluster, 1) && done(&cluster, 2));
    cluster.down(&[1]);
    assert_eq!(get(&mut cluster, 0, "k"), Ok(bytes(1000)));
    assert!(done(&cluster, 0), "and the other hears of it later");
}

#[test]
fn a_deletion_that_was_seen_stays() {
    let mut cluster = Cluster::replicated(3);
    put(&mut cluster, 0, "k", "old");
    put_at_only(&mut cluster, 2, Ask::new("DELETE", "/bucket/k"), 0);
    cluster.down(&[1]);
    assert_eq!(get(&mut cluster, 0, "k"), Err("404 NoSuchKey".to_owned()));
    cluster.down(&[2]);
    assert_eq!(get(&mut cluster, 1, "k"), Err("404 NoSuchKey".to_owned()));
}

#[test]
fn a_read_that_cannot_repair_is_not_answered() {
    let mut cluster = Cluster::replicated(3);
    put(&mut cluster, 0, "k", "old");
    put_at_only(&mut cluster, 2, Ask::put("/bucket/k", "new"), 0);
    cluster.network(|call| match (call.to, call.what.starts_with("Commit")) {
        (1, _) | (_, true) => Fate::Unreachable,
        (_, false) => Fate::Answered,
    });
    assert_eq!(get(&mut cluster, 0, "k"), Err("503 ServiceUnavailable".to_owned()));
}

#[test]
fn replicas_that_agree_are_not_written_to() {
    let mut cluster = Cluster::replicated(3);
    put(&mut cluster, 0, "k", bytes(2500));
    cluster.network(|call| {
        assert!(!call.what.starts_with("Commit"), "{}", call.what);
        Fate::Answered
    });
    for at in 0..3 {
        assert_eq!(get(&mut cluster, at, "k"), Ok(bytes(2500)));
        assert_eq!(get(&mut cluster, at, "none"), Err("404 NoSuchKey".to_owned()));
    }
}

/// Replicas collect a tombstone one after the other, once all have it and it is old. A read does not restore it.
#[test]
fn a_tombstone_that_is_being_forgotten_is_let_go() {
    let mut cluster = Cluster::replicated(3);
    put(&mut cluster, 0, "k", "old");
    assert_eq!(cluster.ask(0, Ask::new("DELETE", "/bucket/k")).status, 204);
    cluster.pass(cluster.hosts[0].view.config.tombstone_delay);
    let (row, _) = cluster.hosts[1].store.rows(Table::Object).next().expect("the tombstone");
    let row = row.to_vec();
    crate::store::Writer::delete(&mut cluster.hosts[1].store, Table::Object, &row).expect("a map");
    assert_eq!(get(&mut cluster, 0, "k"), Err("404 NoSuchKey".to_owned()));
    assert_eq!(cluster.hosts[1].count(Table::Object), 0);
}

/// With two copies, a read quorum is one. But what one of them shows is on the other one, too, unless that one is away.
#[test]
fn what_one_of_two_copies_shows_the_other_shows_too() {
    for len in [5, 1000] {
        let mut cluster = Cluster::replicated(2);
        put(&mut cluster, 0, "k", "old");
        cluster.network(|call| match call.what.starts_with("Commit: object") {
            true => Fate::Lost,
            false => Fate::Answered,
        });
        let reply = cluster.ask(1, Ask::put("/bucket/k", bytes(len)));
        assert_eq!(reply.outcome(), "503 ServiceUnavailable", "{}", reply.text());
        cluster.down(&[]);
        assert_eq!(get(&mut cluster, 1, "k"), Ok(bytes(len)));
        cluster.down(&[1]);
        assert_eq!(get(&mut cluster, 0, "k"), Ok(bytes(len)));
        // A read does not wait for a copy that is away, and only briefly for a silent one.
        assert_eq!(cluster.timed(0, Ask::get("/bucket/k")), ("200".to_owned(), 0));
        cluster.network(|_| Fate::Lost);
        assert_eq!(cluster.timed(0, Ask::get("/bucket/k")), ("200".to_owned(), 3));
    }
}

/// The only replica that lacks a tombstone gets it, and all replicas collect it. Their clocks are ahead, or they would keep
/// it for a day.
fn forget_tombstone(cluster: &mut Cluster) {
    let is_tombstone = |(_, value): &(&[u8], &[u8])| !is_live(value).expect("an object row");
    let tombstone = cluster.hosts[1].store.rows(Table::Object).find(is_tombstone);
    let tombstone = tombstone.map(|(key, value)| (key.to_vec(), value.to_vec()));
    let (key, value) = tombstone.expect("a tombstone");
    cluster.hosts[0].merge(Table::Object, &key, value.clone());
    let ahead = cluster.hosts[0].view.config.tombstone_delay.as_millis() as u64;
    cluster.skew.fill(ahead);
    cluster.pass(Duration::ZERO);
    for host in &mut cluster.hosts[..3] {
        let (key, value) = (key.clone(), value.clone());
        host.change(vec![Op::Collect { table: Table::Object, key, value }]);
    }
    cluster.skew.fill(0);
}

/// Delivers the calls to these nodes, one after the other.
fn deliver(session: &mut Session, cluster: &mut Cluster, to: &[usize]) {
    for to in to {
        let (id, _) = session.calls().into_iter().find(|(_, call)| call.to == *to).expect("a call");
        session.deliver(cluster, id);
    }
}

/// A replica returns with an old row, and answers a reader. Then it gets the tombstone, and all replicas collect it.
/// After that, the others tell the reader that they have no row.
#[test]
fn a_read_does_not_bring_back_a_deleted_object() {
    let mut cluster = Cluster::new(4, &layout(1, 4, |_| vec![0, 1, 2]));
    put(&mut cluster, 1, "k", "old");
    cluster.down(&[0]);
    assert_eq!(cluster.ask(1, Ask::new("DELETE", "/bucket/k")).status, 204);
    cluster.down(&[]);
    cluster.pass(cluster.hosts[0].view.config.tombstone_delay * 2);
    let mut reader = cluster.begin(3, Ask::get("/bucket/k"));
    deliver(&mut reader, &mut cluster, &[0]);
    forget_tombstone(&mut cluster);
    reader.run(&mut cluster);
    assert_eq!(reader.running.reply.outcome(), "404 NoSuchKey");
    assert_eq!((0..3).map(|at| cluster.hosts[at].count(Table::Object)).sum::<usize>(), 0);
}

/// The same happens while the reader checks that no tombstone was collected.
#[test]
fn an_old_row_is_not_repaired_where_tombstones_were_forgotten_meanwhile() {
    let mut cluster = Cluster::new(4, &layout(1, 4, |_| vec![0, 1, 2]));
    cluster.down(&[1]);
    put(&mut cluster, 0, "k", "old");
    cluster.down(&[]);
    cluster.pass(cluster.hosts[0].view.config.tombstone_delay * 2);
    let mut reader = cluster.begin(3, Ask::get("/bucket/k"));
    // Two reads find that the rows differ, two ask for collected tombstones, and one reads the old row again.
    deliver(&mut reader, &mut cluster, &[0, 1, 0, 1, 0]);
    cluster.down(&[0]);
    assert_eq!(cluster.ask(1, Ask::new("DELETE", "/bucket/k")).status, 204);
    cluster.down(&[]);
    forget_tombstone(&mut cluster);
    reader.run(&mut cluster);
    assert_eq!(reader.running.reply.outcome(), "404 NoSuchKey");
    assert_eq!((0..3).map(|at| cluster.hosts[at].count(Table::Object)).sum::<usize>(), 0);
}

#[test]
fn an_old_row_that_a_replica_lacks_is_repaired() {
    let mut cluster = Cluster::new(4, &layout(1, 4, |_| vec![0, 1, 2]));
    assert_eq!(cluster.ask(1, Ask::new("DELETE", "/bucket/other")).status, 204);
    forget_tombstone(&mut cluster);
    cluster.down(&[1]);
    put(&mut cluster, 0, "k", "old");
    cluster.pass(cluster.hosts[0].view.config.tombstone_delay * 2);
    cluster.down(&[2]);
    assert_eq!(get(&mut cluster, 3, "k"), Ok(b"old".to_vec()));
    assert_eq!(cluster.hosts[1].count(Table::Object), 1);
}

/// Two data disks were replaced, so their nodes have the references but no files.
#[test]
fn a_copy_is_on_as_many_disks_as_an_upload() {
    for mut cluster in [Cluster::replicated(3), super::spread()] {
        put(&mut cluster, 0, "k", bytes(1000));
        let holders = |cluster: &Cluster| {
            let hosts = cluster.hosts.iter().enumerate();
            hosts
                .filter(|(_, host)| !host.blocks().is_empty())
                .map(|(at, _)| at)
                .collect::<Vec<_>>()
        };
        let before = holders(&cluster);
        assert_eq!(before.len(), 3);
        before[..2].iter().for_each(|at| cluster.hosts[*at].lose_blocks());
        let copy = Ask::put("/bucket/copy", "").header("x-amz-copy-source", "/bucket/k");
        assert_eq!(cluster.ask(0, copy).outcome(), "200");
        assert_eq!(holders(&cluster), before);
    }
}

/// One disk was replaced. The copy need not wait for it, and its node fetches the block.
#[test]
fn a_copy_queues_a_block_to_be_fetched_where_its_file_is_missing() {
    let mut cluster = Cluster::replicated(3);
    put(&mut cluster, 0, "k", bytes(1000));
    cluster.hosts[1].lose_blocks();
    let copy = Ask::put("/bucket/copy", "").header("x-amz-copy-source", "/bucket/k");
    assert_eq!(cluster.ask(0, copy).outcome(), "200");
    assert_eq!(cluster.hosts[1].store.rows(Table::Fetch).count(), 1);
    assert_eq!(cluster.hosts[2].store.rows(Table::Fetch).count(), 0);
}
