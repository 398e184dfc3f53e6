//! Nodes that are dead or slow, or that apply a write and never answer.

use std::{collections::BTreeSet, time::Duration};

use super::{get_object, put_object, spread_cluster, test_bytes};
use crate::{
    effect::PeerError,
    id::Hash,
    seed::Seed,
    store::{Table, Writer as _},
    table::{
        self,
        block::{BlockListRow, BlockRefRow},
        upload::IntentRow,
    },
    testing::{
        Host, Req,
        cluster::{Cluster, Delivery, RTT, build_layout, node_id},
    },
    view::{Ring, View},
};

#[test]
fn requests_succeed_with_one_of_three_nodes_down() {
    for dead in 0..3 {
        let mut cluster = Cluster::replicated(3);
        put_object(&mut cluster, 0, "before", test_bytes(2500));
        cluster.set_down(&[dead]);
        for at in (0..3).filter(|at| *at != dead) {
            for (key, len) in [("inline", 5), ("block", 1000), ("blocks", 3500)] {
                put_object(&mut cluster, at, key, test_bytes(len));
                assert_eq!(get_object(&mut cluster, at, key), Ok(test_bytes(len)));
            }
            assert_eq!(get_object(&mut cluster, at, "before"), Ok(test_bytes(2500)));
            let list = cluster.send(at, Req::get("/bucket?list-type=2"));
            assert_eq!(list.elements("Key"), ["before", "block", "blocks", "inline"]);
            let delete = cluster.send(at, Req::new("DELETE", "/bucket/inline"));
            assert_eq!(delete.status, 204);
            assert_eq!(get_object(&mut cluster, at, "inline"), Err("404 NoSuchKey".to_owned()));
        }
    }
}

#[test]
fn requests_without_quorum_return_503() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "old");
    cluster.set_down(&[1, 2]);
    for ask in [
        Req::put("/bucket/k", "new"),
        Req::put("/bucket/k", test_bytes(1000)),
        Req::put("/bucket/k", test_bytes(3500)),
        Req::get("/bucket/k"),
        Req::new("DELETE", "/bucket/k"),
        Req::get("/bucket?list-type=2"),
        Req::get("/"),
        Req::put("/another", ""),
        Req::new("DELETE", "/bucket"),
        Req::get("/unknown/k"),
    ] {
        let reply = cluster.send(0, ask);
        assert_eq!(reply.outcome(), "503 ServiceUnavailable");
        assert_eq!(reply.header("retry-after"), Some("5"));
        assert_eq!(reply.header("x-amz-retry-after"), Some("5000"));
    }
}

/// Any row of the list may be the only one that is stored, and the writer may not survive to drop
/// the data.
#[test]
fn each_block_list_row_is_written_with_its_intent() {
    for (mut cluster, at) in [(Cluster::replicated(3), 0), (spread_cluster(), 6)] {
        let lines = std::rc::Rc::new(std::cell::Cell::new(0));
        let seen = std::rc::Rc::clone(&lines);
        cluster.set_network(move |call| {
            if call.effect.contains("block_list") {
                assert!(call.effect.contains("intent writing"), "{}", call.effect);
                seen.set(seen.get() + 1);
            }
            Delivery::Answered
        });
        put_object(&mut cluster, at, "k", test_bytes(3500));
        assert!(lines.get() > 4, "{} lines", lines.get());
    }
}

/// The node does not know that a layout exists, or does not know yet that it had vouched for one.
#[test]
fn wiped_node_does_not_count_towards_read_quorum() {
    for knows_the_layout in [false, true] {
        let mut cluster = Cluster::replicated(3);
        cluster.set_down(&[2]);
        put_object(&mut cluster, 0, "k", "acknowledged");
        let lost = std::mem::replace(
            &mut cluster.hosts[1],
            Host::without_rows(node_id(1), Seed::new([7; 32])),
        );
        let mut view = View { complete_version: 0, ..View::clone(&lost.view) };
        if !knows_the_layout {
            view.ring = Ring::empty();
        }
        cluster.hosts[1].view = view.into();
        cluster.set_down(&[0]);
        let unsure = Err("503 ServiceUnavailable".to_owned());
        assert_eq!(
            get_object(&mut cluster, 2, "k"),
            unsure,
            "knows the layout: {knows_the_layout}"
        );
        cluster.set_down(&[]);
        assert_eq!(get_object(&mut cluster, 2, "k"), Ok(b"acknowledged".to_vec()));
    }
}

#[test]
fn reads_are_hedged_around_silent_replica() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "inline", "hello");
    put_object(&mut cluster, 0, "block", test_bytes(1000));
    for silent in 1..3 {
        cluster.set_network(
            move |call| if call.to == silent { Delivery::Lost } else { Delivery::Answered },
        );
        for target in ["/bucket/inline", "/bucket/block", "/bucket?list-type=2"] {
            let mut session = cluster.begin(0, Req::get(target));
            session.run_until_response(&mut cluster);
            assert_eq!(session.running.reply.status, 200);
            // At most three round trips until another replica is asked, and one for its answer.
            assert!(session.latency() <= RTT * 4, "{target}: {:?}", session.latency());
            session.run(&mut cluster);
        }
        let mut session = cluster.begin(0, Req::put("/bucket/inline", "hello"));
        session.run_until_response(&mut cluster);
        assert_eq!(session.round_trips(), 1, "a write asks all");
        session.run(&mut cluster);
    }
}

/// The block list continues on another page, which is slow, too. Meanwhile, blocks are requested
/// from other replicas.
#[test]
#[ignore = "left to .ci/run"]
fn block_loads_are_hedged_while_list_page_is_pending() {
    let mut cluster = Cluster::new(4, &build_layout(1, 4, |_| vec![0, 1, 2]));
    let body = test_bytes(300 * 1024);
    put_object(&mut cluster, 3, "k", body.clone());
    cluster.set_network(|call| match call.effect.as_str() {
        "Read scan block_list" => Delivery::Slow(Duration::from_secs(1)),
        "LoadBlock" if call.to == 0 => Delivery::Slow(Duration::from_secs(5)),
        _ => Delivery::Answered,
    });
    assert_eq!(get_object(&mut cluster, 3, "k"), Ok(body));
    let copy = Req::put("/bucket/copy", "").header("x-amz-copy-source", "bucket/k");
    assert_eq!(cluster.send(3, copy.header("x-amz-checksum-algorithm", "SHA256")).outcome(), "200");
}

#[test]
fn slow_block_load_is_hedged() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", test_bytes(1000));
    cluster.hosts[0].lose_blocks();
    cluster.set_network(|call| match (call.to, call.effect.as_str()) {
        (1, "LoadBlock") => Delivery::Slow(Duration::from_secs(5)),
        _ => Delivery::Answered,
    });
    let mut session = cluster.begin(0, Req::get("/bucket/k"));
    session.run(&mut cluster);
    assert_eq!(session.running.reply.body, test_bytes(1000));
    assert!(session.latency() < Duration::from_millis(300), "{:?}", session.latency());
}

#[test]
fn lost_block_is_served_by_peer_and_queued_for_repair() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", test_bytes(3500));
    cluster.hosts[0].lose_blocks();
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(test_bytes(3500)));
    assert_eq!(cluster.hosts[0].count(Table::Fetch), 4);
    for host in &mut cluster.hosts {
        host.lose_blocks();
    }
    assert_eq!(get_object(&mut cluster, 1, "k"), Err("500 InternalError".to_owned()));
    cluster.set_down(&[2]);
    let unsure = Err("503 ServiceUnavailable".to_owned());
    assert_eq!(get_object(&mut cluster, 1, "k"), unsure, "the node that is down may have it");
}

/// The final batch may have been applied on a node that does not answer. So the data stays, and its
/// intent leads to it.
#[test]
fn data_of_commit_with_unknown_outcome_is_kept() {
    for applied in [None, Some(1), Some(2)] {
        let mut cluster = Cluster::replicated(3);
        cluster.set_network(move |call| {
            if !call.effect.starts_with("Commit: object") {
                Delivery::Answered
            } else if Some(call.to) == applied {
                Delivery::AnswerLost
            } else {
                Delivery::Unreachable
            }
        });
        let reply = cluster.send(0, Req::put("/bucket/k", test_bytes(3500)));
        assert_eq!(reply.outcome(), "503 ServiceUnavailable");
        for (index, host) in cluster.hosts.iter().enumerate() {
            assert_eq!(host.count(Table::BlockList), 4);
            let (_, intent) = host.store.rows(Table::Intent).next().expect("the intent");
            let intent: IntentRow = table::decode(Table::Intent, intent).expect("an intent");
            let done = index == 0 || Some(index) == applied;
            assert_eq!(intent == IntentRow::Done, done, "{intent:?} at {index}");
        }
        cluster.set_down(&[]);
        // The coordinator has applied the batch. So a read through it returns the object, and from
        // then on every read does.
        assert_eq!(get_object(&mut cluster, 0, "k"), Ok(test_bytes(3500)));
        cluster.set_down(&[0]);
        assert_eq!(get_object(&mut cluster, 1, "k"), Ok(test_bytes(3500)));
    }
}

/// A block was stored, but its row in the list was not. The writer drops the block's reference,
/// because no other node would find it.
#[test]
fn failed_put_drops_references_of_unlisted_blocks() {
    let mut cluster = spread_cluster();
    cluster.set_network(|call| {
        let is_list = call.effect.starts_with("Commit:") && call.effect.contains("block_list");
        if is_list { Delivery::Unreachable } else { Delivery::Answered }
    });
    let reply = cluster.send(6, Req::put("/bucket/k", test_bytes(3500)));
    assert_eq!(reply.outcome(), "503 ServiceUnavailable");
    let mut let_go = 0;
    for host in &cluster.hosts {
        let listed: BTreeSet<Hash> = host
            .store
            .rows(Table::BlockList)
            .map(|(_, value)| table::decode::<BlockListRow>(Table::BlockList, value))
            .map(|row| row.expect("a row").block)
            .collect();
        for (row_key, value) in host.store.rows(Table::BlockRef) {
            let row: BlockRefRow = table::decode(Table::BlockRef, value).expect("a row");
            let block = Hash::from_slice(&row_key[..32]).expect("a block");
            // A block on the same replicas as its list is stored with its line, and dropped with
            // it.
            assert_eq!(row.is_live(), listed.contains(&block));
            let_go += usize::from(!row.is_live());
        }
    }
    assert!(let_go > 0, "every block lives with its list");
}

/// A write that fails before its final batch is dropped on all replicas.
#[test]
fn data_of_incomplete_put_is_dropped() {
    let mut cluster = Cluster::replicated(3);
    let reply = cluster.send(0, Req::put("/bucket/k", test_bytes(3500)).disconnect_at(2700));
    assert_eq!(reply.outcome(), "400 IncompleteBody");
    for host in &cluster.hosts {
        let (_, intent) = host.store.rows(Table::Intent).next().expect("the intent");
        let intent: IntentRow = table::decode(Table::Intent, intent).expect("an intent");
        assert_eq!(intent, IntentRow::Dropped);
        assert_eq!(host.count(Table::Queue), 2, "to drop the data, and to forget that");
    }
}

/// The first node knows that this one is late. Calls to it time out.
fn silence_node(cluster: &mut Cluster, late: usize) {
    cluster.hosts[0].view_mut().late_nodes.insert(node_id(late));
    cluster.set_network(move |call| match call.to == late {
        true => Delivery::Lost,
        false => Delivery::Answered,
    });
}

#[test]
fn requests_do_not_ask_a_late_replica_first() {
    for late in [1, 2] {
        let mut cluster = Cluster::replicated(3);
        super::slow_lines::slow_down_lines(&mut cluster);
        silence_node(&mut cluster, late);
        let mut put = cluster.begin(0, Req::put("/bucket/k", test_bytes(8000)));
        put.run(&mut cluster);
        assert_eq!(put.running.reply.outcome(), "200");
        assert!(put.latency() < Duration::from_millis(500), "{:?}", put.latency());
        assert_eq!(cluster.send_timed(0, Req::new("HEAD", "/bucket/k")), ("200".to_owned(), 1));
    }
}

/// The second node has missed the block, so it refuses a reference to it.
#[test]
fn copy_stores_a_block_again_instead_of_waiting_for_a_late_replica() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[1]);
    put_object(&mut cluster, 0, "k", test_bytes(1000));
    silence_node(&mut cluster, 2);
    let request = Req::put("/bucket/copy", "").header("x-amz-copy-source", "bucket/k");
    let mut copy = cluster.begin(0, request);
    copy.run(&mut cluster);
    assert_eq!(copy.running.reply.outcome(), "200");
    assert!(copy.latency() < Duration::from_millis(500), "{:?}", copy.latency());
    assert_eq!(cluster.hosts[1].blocks().len(), 1);
}

/// The failing disks may have sound copies, so the client is told to try again.
#[test]
fn block_behind_failing_disks_is_not_called_lost() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "key", test_bytes(1000));
    cluster.hosts[0].lose_blocks();
    for host in &mut cluster.hosts[1..] {
        host.faults.load = Some((0, PeerError::Disk("I/O error".to_owned())));
    }
    assert_eq!(get_object(&mut cluster, 0, "key"), Err("503 ServiceUnavailable".to_owned()));
}

#[test]
fn write_that_needs_a_replica_with_a_damaged_row_asks_for_a_retry() {
    let mut cluster = Cluster::replicated(2);
    let damaged = &mut cluster.hosts[1].store;
    let row_key = damaged.rows(Table::Bucket).next().expect("the bucket").0.to_vec();
    damaged.put(Table::Bucket, &row_key, b"").expect("in memory");
    assert_eq!(cluster.send(0, Req::put("/bucket/key", "body")).status, 503);
}
