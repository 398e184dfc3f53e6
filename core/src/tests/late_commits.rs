//! Commits that take effect after their writer has stopped waiting.

use std::time::Duration;

use super::{get_object, put_object, test_bytes};
use crate::{
    job::Job,
    rpc::{ACK_LIFETIME, BLOCK_STALL_TIMEOUT, RPC_TIMEOUT},
    store::{Op, Table},
    testing::{
        Host, Req,
        cluster::{Cluster, Delivery, build_layout},
    },
};

const UNAVAILABLE: &str = "503 ServiceUnavailable";

/// Node 1 has the only copy of everything, and node 0 is a gateway.
fn create_single_replica() -> Cluster {
    let mut cluster = Cluster::new(2, &build_layout(1, 2, |_| vec![1]));
    put_object(&mut cluster, 0, "k", test_bytes(2500));
    put_object(&mut cluster, 0, "source", vec![7; 1500]);
    cluster
}

/// Fails the commit that closes the request's intent, lets the request clean up, and then delivers
/// that commit.
fn send_with_late_commit(cluster: &mut Cluster, request: Req) {
    let mut is_first = true;
    cluster.set_network(move |call| {
        let is_late = call.effect.contains("intent done") && std::mem::take(&mut is_first);
        if is_late { Delivery::Delayed } else { Delivery::Answered }
    });
    assert_eq!(cluster.send(0, request).outcome(), UNAVAILABLE);
    assert_eq!(cluster.deliver_delayed(), 1);
    for _ in 0..3 {
        cluster.run(1, Job::Queue);
        cluster.elapse(Duration::from_hours(1));
    }
}

#[test]
fn late_commit_of_dropped_data_does_not_replace_the_object() {
    let put = || Req::put("/bucket/k", vec![9; 3500]);
    let copy = || Req::put("/bucket/k", "").header("x-amz-copy-source", "/bucket/source");
    let self_copy = Req::put("/bucket/k", "")
        .header("x-amz-copy-source", "/bucket/k")
        .header("x-amz-metadata-directive", "REPLACE")
        .header("x-amz-checksum-algorithm", "SHA256");
    for request in
        [put(), put().header("if-match", "*"), copy(), copy().header("if-match", "*"), self_copy]
    {
        let cluster = &mut create_single_replica();
        let case = format!("{request:?}");
        let references = cluster.hosts[1].count(Table::BlockRef);
        send_with_late_commit(cluster, request);
        assert_eq!(get_object(cluster, 0, "k"), Ok(test_bytes(2500)), "{case}");
        assert_eq!(cluster.hosts[1].count(Table::BlockRef), references, "{case}");
    }
}

#[test]
fn late_commit_of_dropped_data_adds_no_part() {
    for is_copy in [false, true] {
        let cluster = &mut create_single_replica();
        let created = cluster.send(0, Req::new("POST", "/bucket/k?uploads"));
        let upload = format!("/bucket/k?uploadId={}", created.element("UploadId").unwrap());
        let target = format!("{upload}&partNumber=1");
        let request = if is_copy {
            Req::put(&target, "").header("x-amz-copy-source", "/bucket/source")
        } else {
            Req::put(&target, vec![9; 3500])
        };
        send_with_late_commit(cluster, request);
        let parts = cluster.send(0, Req::get(&upload));
        assert_eq!((parts.status, parts.element("PartNumber")), (200, None), "{is_copy}");
    }
}

/// Meanwhile, the other replica may have lost the write, and recovered.
#[test]
fn write_that_needs_the_own_hung_disk_times_out() {
    for (request, limit) in [
        (Req::put("/bucket/k", "new"), ACK_LIFETIME),
        (Req::put("/bucket/k", "new").header("if-match", "*"), RPC_TIMEOUT),
        (Req::put("/bucket/k", test_bytes(1000)), BLOCK_STALL_TIMEOUT),
        (Req::put("/another", ""), ACK_LIFETIME),
    ] {
        let mut cluster = Cluster::replicated(3);
        put_object(&mut cluster, 0, "k", "old");
        cluster.set_down(&[1]);
        cluster.slow_disks = true;
        let case = format!("{request:?}");
        let mut session = cluster.begin(0, request);
        session.run(&mut cluster);
        assert_eq!(session.running.reply.status, 503, "{case}");
        assert!(session.latency() >= limit, "{case}: {:?}", session.latency());
    }
}

/// The writer's process may have been stopped, so that no timeout has come first.
#[test]
fn acknowledgement_does_not_count_after_its_lifetime() {
    let second = Duration::from_secs(1);
    for (delay, expected) in [(ACK_LIFETIME - second, "200"), (ACK_LIFETIME + second, UNAVAILABLE)]
    {
        let mut cluster = Cluster::replicated(2);
        cluster.set_network(move |_| Delivery::Slow(delay));
        assert_eq!(cluster.send(0, Req::put("/bucket/k", "new")).outcome(), expected);
    }
}

#[test]
fn slow_disk_of_a_single_node_fails_no_write() {
    let mut host = Host::new();
    let mut put = host.begin(Req::put("/bucket/k", test_bytes(2500)));
    while put.step(&mut host) {
        host.elapse(2 * BLOCK_STALL_TIMEOUT);
    }
    assert_eq!(put.reply.outcome(), "200");
}

#[test]
fn replica_that_forgets_a_slow_block_gets_its_rows_again() {
    let mut cluster = Cluster::new(4, &build_layout(1, 4, |_| vec![0, 1, 2]));
    cluster.set_network(|call| match call.to {
        0 if call.effect.starts_with("StoreBlock") => Delivery::Slow(4 * ACK_LIFETIME),
        1 => Delivery::Unreachable,
        _ => Delivery::Answered,
    });
    let mut put = cluster.begin(3, Req::put("/bucket/k", test_bytes(1000)));
    while cluster.hosts[2].count(Table::BlockList) == 0 {
        assert!(put.step(&mut cluster));
    }
    let table = Table::BlockList;
    let rows = cluster.hosts[2].store.rows(table);
    let removals = rows.map(|(key, _)| Op::Remove { table, key: key.to_vec() }).collect();
    cluster.hosts[2].apply_ops(removals);
    put.run(&mut cluster);
    assert_eq!(put.running.reply.outcome(), "200");
    cluster.set_down(&[0]);
    assert_eq!(get_object(&mut cluster, 3, "k"), Ok(test_bytes(1000)));
}
