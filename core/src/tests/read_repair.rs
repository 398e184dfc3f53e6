//! Read repair: reads are monotonic, also if replicas have missed writes.

use std::time::Duration;

use super::{
    get_object,
    multipart::{complete_upload, create_upload, expect_etag, upload_part},
    put_object, test_bytes,
};
use crate::{
    effect::PeerError,
    store::{Op, StoreError, Table, Writer},
    table::{object::is_live, upload::IntentRow},
    testing::{
        CommitFault, Req,
        cluster::{Cluster, Delivery, Session, build_layout},
    },
};

/// A write whose last batch reaches only the replica `only`, and not that of the node that was
/// asked. So it is not acknowledged. Before that batch, the node makes `commits` local commits.
fn write_to_one_replica(cluster: &mut Cluster, only: usize, ask: Req, commits: usize) {
    cluster.set_network(move |call| match call.effect.starts_with("Commit: object") {
        true if call.to != only => Delivery::Lost,
        true | false => Delivery::Answered,
    });
    let failed = CommitFault::NotApplied(PeerError::Store(StoreError::Closed));
    cluster.hosts[0].faults.commit = Some((commits, failed));
    let reply = cluster.send(0, ask);
    assert_eq!(reply.outcome(), "503 ServiceUnavailable", "{}", reply.text());
    cluster.set_down(&[]);
}

#[test]
fn read_repair_makes_reads_monotonic() {
    for len in [5, 1000] {
        for head in [false, true] {
            let mut cluster = Cluster::replicated(3);
            put_object(&mut cluster, 0, "k", "old");
            let commits = if len > 100 { 1 } else { 0 };
            write_to_one_replica(&mut cluster, 2, Req::put("/bucket/k", test_bytes(len)), commits);
            // Read from the two replicas that lack the write.
            cluster.set_down(&[2]);
            assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"old".to_vec()));
            cluster.set_down(&[1]);
            if head {
                let reply = cluster.send(0, Req::new("HEAD", "/bucket/k"));
                assert_eq!((reply.status, reply.len), (200, len as u64));
            } else {
                assert_eq!(get_object(&mut cluster, 0, "k"), Ok(test_bytes(len)));
            }
            cluster.set_down(&[2]);
            assert_eq!(
                get_object(&mut cluster, 1, "k"),
                Ok(test_bytes(len)),
                "{len} after HEAD: {head}"
            );
        }
    }
}

/// The replica that has reported the object fails before it is asked for the payload.
#[test]
fn reads_stay_monotonic_if_replica_fails_during_head() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "old");
    write_to_one_replica(&mut cluster, 2, Req::put("/bucket/k", test_bytes(5)), 0);
    let mut told = false;
    cluster.set_network(move |call| match call.to {
        1 if !told => Delivery::Unreachable,
        2 if told => Delivery::Unreachable,
        _ => {
            told |= call.to == 2;
            Delivery::Answered
        }
    });
    let reply = cluster.send(0, Req::new("HEAD", "/bucket/k"));
    cluster.set_down(&[2]);
    let read = get_object(&mut cluster, 1, "k");
    assert!(reply.status == 503 || read == Ok(test_bytes(5)), "{} and then {read:?}", reply.status);
    assert_eq!(get_object(&mut cluster, 0, "k"), read);
}

/// The node that is asked has missed the object, and one of the other two has lost its payload.
#[test]
fn read_repair_takes_a_damaged_payload_from_another_replica() {
    let head = || Req::new("HEAD", "/bucket/k");
    let put = || Req::put("/bucket/k", test_bytes(1000));
    let create = || Req::put("/bucket/k", "new").header("if-none-match", "*");
    let requests: [(fn() -> Req, u16); 3] = [(head, 200), (put, 200), (create, 412)];
    for (build_request, status) in requests {
        for damaged in [1, 2] {
            let mut cluster = Cluster::replicated(3);
            cluster.set_down(&[0]);
            put_object(&mut cluster, 1, "k", "old");
            cluster.set_down(&[]);
            let store = &mut cluster.hosts[damaged].store;
            let key = store.rows(Table::Inline).next().unwrap().0.to_vec();
            store.delete(Table::Inline, &key).unwrap();
            let reply = cluster.send(0, build_request());
            assert_eq!(reply.status, status, "{damaged}: {}", reply.text());
        }
    }
}

#[test]
fn repair_of_an_upload_asks_for_a_retry_if_its_object_is_damaged() {
    let mut cluster = Cluster::replicated(3);
    let id = create_upload(&mut cluster, 1);
    let etag = expect_etag(&upload_part(&mut cluster, 1, &id, 1, test_bytes(1000)));
    cluster.set_down(&[0]);
    assert_eq!(complete_upload(&mut cluster, 1, &id, &[etag]).outcome(), "200");
    let store = &mut cluster.hosts[1].store;
    let key = store.rows(Table::Object).next().unwrap().0.to_vec();
    store.put(Table::Object, &key, b"").unwrap();
    let list_parts = || Req::get(&format!("/bucket/big?uploadId={id}"));
    cluster.set_down(&[2]);
    assert_eq!(cluster.send(0, list_parts()).outcome(), "503 ServiceUnavailable");
    cluster.set_down(&[1]);
    assert_eq!(cluster.send(0, list_parts()).outcome(), "404 NoSuchUpload");
}

/// One of the other two has never had the object, and the other one still has it.
#[test]
fn read_repair_spreads_old_tombstone() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[2]);
    put_object(&mut cluster, 0, "k", "old");
    cluster.set_down(&[]);
    write_to_one_replica(&mut cluster, 1, Req::new("DELETE", "/bucket/k"), 0);
    cluster.elapse(cluster.hosts[0].view.config.tombstone_delay);
    cluster.set_down(&[0]);
    assert_eq!(get_object(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
    cluster.set_down(&[1]);
    assert_eq!(get_object(&mut cluster, 2, "k"), Err("404 NoSuchKey".to_owned()));
}

/// Otherwise, the intent would look stale, and its data abandoned.
#[test]
fn read_repair_marks_intent_done() {
    let mut cluster = Cluster::replicated(3);
    write_to_one_replica(&mut cluster, 2, Req::put("/bucket/k", test_bytes(1000)), 1);
    let done = |cluster: &Cluster, at: usize| {
        let mut rows = cluster.hosts[at].store.rows(Table::Intent);
        rows.any(|(_, value)| value == crate::table::encode(&IntentRow::Done))
    };
    assert!(!done(&cluster, 0) && !done(&cluster, 1) && done(&cluster, 2));
    cluster.set_down(&[1]);
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(test_bytes(1000)));
    assert!(done(&cluster, 0), "and the other hears of it later");
}

#[test]
fn read_repair_spreads_unacknowledged_deletion() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "old");
    write_to_one_replica(&mut cluster, 2, Req::new("DELETE", "/bucket/k"), 0);
    cluster.set_down(&[1]);
    assert_eq!(get_object(&mut cluster, 0, "k"), Err("404 NoSuchKey".to_owned()));
    cluster.set_down(&[2]);
    assert_eq!(get_object(&mut cluster, 1, "k"), Err("404 NoSuchKey".to_owned()));
}

#[test]
fn read_that_cannot_repair_returns_503() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "old");
    write_to_one_replica(&mut cluster, 2, Req::put("/bucket/k", "new"), 0);
    cluster.set_network(|call| match (call.to, call.effect.starts_with("Commit")) {
        (1, _) | (_, true) => Delivery::Unreachable,
        (_, false) => Delivery::Answered,
    });
    assert_eq!(get_object(&mut cluster, 0, "k"), Err("503 ServiceUnavailable".to_owned()));
}

#[test]
fn reads_of_equal_replicas_write_nothing() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", test_bytes(2500));
    cluster.set_network(|call| {
        assert!(!call.effect.starts_with("Commit"), "{}", call.effect);
        Delivery::Answered
    });
    for at in 0..3 {
        assert_eq!(get_object(&mut cluster, at, "k"), Ok(test_bytes(2500)));
        assert_eq!(get_object(&mut cluster, at, "none"), Err("404 NoSuchKey".to_owned()));
    }
}

/// Replicas collect a tombstone one after the other, once all have it and it is old. A read does
/// not restore it.
#[test]
fn read_repair_does_not_restore_collected_tombstone() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "old");
    assert_eq!(cluster.send(0, Req::new("DELETE", "/bucket/k")).status, 204);
    cluster.elapse(cluster.hosts[0].view.config.tombstone_delay);
    let (row, _) = cluster.hosts[1].store.rows(Table::Object).next().expect("the tombstone");
    let row = row.to_vec();
    crate::store::Writer::delete(&mut cluster.hosts[1].store, Table::Object, &row).expect("a map");
    assert_eq!(get_object(&mut cluster, 0, "k"), Err("404 NoSuchKey".to_owned()));
    assert_eq!(cluster.hosts[1].count(Table::Object), 0);
}

/// With two copies, a read quorum is one. But what one of them shows is on the other one, too,
/// unless that one is away.
#[test]
fn reads_are_monotonic_with_two_replicas() {
    for len in [5, 1000] {
        let mut cluster = Cluster::replicated(2);
        put_object(&mut cluster, 0, "k", "old");
        cluster.set_network(|call| match call.effect.starts_with("Commit: object") {
            true => Delivery::Lost,
            false => Delivery::Answered,
        });
        let reply = cluster.send(1, Req::put("/bucket/k", test_bytes(len)));
        assert_eq!(reply.outcome(), "503 ServiceUnavailable", "{}", reply.text());
        cluster.set_down(&[]);
        assert_eq!(get_object(&mut cluster, 1, "k"), Ok(test_bytes(len)));
        cluster.set_down(&[1]);
        assert_eq!(get_object(&mut cluster, 0, "k"), Ok(test_bytes(len)));
        // A read does not wait for a copy that is away, and only briefly for a silent one.
        assert_eq!(cluster.send_timed(0, Req::get("/bucket/k")), ("200".to_owned(), 0));
        cluster.set_network(|_| Delivery::Lost);
        assert_eq!(cluster.send_timed(0, Req::get("/bucket/k")), ("200".to_owned(), 3));
    }
}

/// The only replica that lacks a tombstone gets it, and all replicas collect it. Their clocks are
/// ahead, or they would keep it for a day.
fn collect_tombstone(cluster: &mut Cluster) {
    let is_tombstone = |(_, value): &(&[u8], &[u8])| !is_live(value).expect("an object row");
    let tombstone = cluster.hosts[1].store.rows(Table::Object).find(is_tombstone);
    let tombstone = tombstone.map(|(key, value)| (key.to_vec(), value.to_vec()));
    let (key, value) = tombstone.expect("a tombstone");
    cluster.hosts[0].merge(Table::Object, &key, value.clone());
    let ahead = cluster.hosts[0].view.config.tombstone_delay.as_millis() as u64;
    cluster.skew.fill(ahead);
    cluster.elapse(Duration::ZERO);
    for host in &mut cluster.hosts[..3] {
        let key = key.clone();
        let value = value.clone();
        host.apply_ops(vec![Op::Collect { table: Table::Object, key, value }]);
    }
    cluster.skew.fill(0);
}

/// Delivers the calls to these nodes, one after the other.
fn deliver_calls(session: &mut Session, cluster: &mut Cluster, to: &[usize]) {
    for to in to {
        let (id, _) =
            session.pending_calls().into_iter().find(|(_, call)| call.to == *to).expect("a call");
        session.deliver(cluster, id);
    }
}

/// A replica returns with an old row, and answers a reader. Then it gets the tombstone, and all
/// replicas collect it. After that, the others tell the reader that they have no row.
#[test]
fn a_read_does_not_bring_back_a_deleted_object() {
    let mut cluster = Cluster::new(4, &build_layout(1, 4, |_| vec![0, 1, 2]));
    put_object(&mut cluster, 1, "k", "old");
    cluster.set_down(&[0]);
    assert_eq!(cluster.send(1, Req::new("DELETE", "/bucket/k")).status, 204);
    cluster.set_down(&[]);
    cluster.elapse(cluster.hosts[0].view.config.tombstone_delay * 2);
    let mut reader = cluster.begin(3, Req::get("/bucket/k"));
    deliver_calls(&mut reader, &mut cluster, &[0]);
    collect_tombstone(&mut cluster);
    reader.run(&mut cluster);
    assert_eq!(reader.running.reply.outcome(), "404 NoSuchKey");
    assert_eq!((0..3).map(|at| cluster.hosts[at].count(Table::Object)).sum::<usize>(), 0);
}

/// The same happens while the reader checks that no tombstone was collected.
#[test]
fn read_repair_skips_old_row_after_concurrent_tombstone_collection() {
    let mut cluster = Cluster::new(4, &build_layout(1, 4, |_| vec![0, 1, 2]));
    cluster.set_down(&[1]);
    put_object(&mut cluster, 0, "k", "old");
    cluster.set_down(&[]);
    cluster.elapse(cluster.hosts[0].view.config.tombstone_delay * 2);
    let mut reader = cluster.begin(3, Req::get("/bucket/k"));
    // Two reads find that the rows differ, two ask for collected tombstones, and one reads the old
    // row again.
    deliver_calls(&mut reader, &mut cluster, &[0, 1, 0, 1, 0]);
    cluster.set_down(&[0]);
    assert_eq!(cluster.send(1, Req::new("DELETE", "/bucket/k")).status, 204);
    cluster.set_down(&[]);
    collect_tombstone(&mut cluster);
    reader.run(&mut cluster);
    assert_eq!(reader.running.reply.outcome(), "404 NoSuchKey");
    assert_eq!((0..3).map(|at| cluster.hosts[at].count(Table::Object)).sum::<usize>(), 0);
}

#[test]
fn an_old_row_that_a_replica_lacks_is_repaired() {
    let mut cluster = Cluster::new(4, &build_layout(1, 4, |_| vec![0, 1, 2]));
    assert_eq!(cluster.send(1, Req::new("DELETE", "/bucket/other")).status, 204);
    collect_tombstone(&mut cluster);
    cluster.set_down(&[1]);
    put_object(&mut cluster, 0, "k", "old");
    cluster.elapse(cluster.hosts[0].view.config.tombstone_delay * 2);
    cluster.set_down(&[2]);
    assert_eq!(get_object(&mut cluster, 3, "k"), Ok(b"old".to_vec()));
    assert_eq!(cluster.hosts[1].count(Table::Object), 1);
}

/// Two data disks were replaced, so their nodes have the references but no files.
#[test]
fn copy_restores_block_files_missing_on_a_quorum() {
    for mut cluster in [Cluster::replicated(3), super::spread_cluster()] {
        put_object(&mut cluster, 0, "k", test_bytes(1000));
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
        let copy = Req::put("/bucket/copy", "").header("x-amz-copy-source", "/bucket/k");
        assert_eq!(cluster.send(0, copy).outcome(), "200");
        assert_eq!(holders(&cluster), before);
    }
}

/// One disk was replaced. The copy need not wait for it, and its node fetches the block.
#[test]
fn a_copy_queues_a_block_to_be_fetched_where_its_file_is_missing() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", test_bytes(1000));
    cluster.hosts[1].lose_blocks();
    let copy = Req::put("/bucket/copy", "").header("x-amz-copy-source", "/bucket/k");
    assert_eq!(cluster.send(0, copy).outcome(), "200");
    assert_eq!(cluster.hosts[1].store.rows(Table::Fetch).count(), 1);
    assert_eq!(cluster.hosts[2].store.rows(Table::Fetch).count(), 0);
}

#[test]
fn copy_compresses_the_block_files_that_it_restores() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", vec![7; 1000]);
    let block = cluster.hosts[2].blocks().pop_first().expect("a block");
    let path = cluster.hosts[2].block_path(block).expect("a file");
    assert!(path.ends_with(".zst"), "{path}");
    cluster.hosts[..2].iter_mut().for_each(|host| host.lose_blocks());
    let copy = Req::put("/bucket/copy", "").header("x-amz-copy-source", "/bucket/k");
    assert_eq!(cluster.send(0, copy).outcome(), "200");
    assert!(cluster.hosts.iter().all(|host| host.block_path(block).as_ref() == Some(&path)));
}
