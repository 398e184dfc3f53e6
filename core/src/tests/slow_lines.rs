//! Nodes behind slow lines, and websites without a quorum. The simulator has the scenarios with
//! rates.

use super::{get_object, put_object, test_bytes};
use crate::{
    job::Job,
    store::Table,
    testing::{
        Req,
        cluster::{Cluster, build_layout, node_id},
    },
    view::SlowRates,
};

/// Three blocks.
const OBJECT_SIZE: usize = 3000;

fn cluster_with_slow_lines() -> Cluster {
    let mut cluster = Cluster::replicated(3);
    slow_down_lines(&mut cluster);
    cluster
}

pub(super) fn slow_down_lines(cluster: &mut Cluster) {
    for peer in cluster.hosts.iter_mut().flat_map(|host| host.view_mut().peers.values_mut()) {
        peer.slow_rates =
            SlowRates { incoming: Some(625_000), outgoing: Some(625_000), uplink: None };
    }
}

#[test]
fn running_upload_sends_blocks_once_after_its_line_became_slow() {
    const BLOCKS: usize = 30;
    let mut cluster = Cluster::replicated(3);
    let body = test_bytes(BLOCKS * OBJECT_SIZE / 3);
    let mut upload = cluster.begin(0, Req::put("/bucket/key", body.clone()));
    while !upload.pending_calls().iter().any(|(_, call)| call.effect.starts_with("StoreBlock")) {
        assert!(upload.step(&mut cluster));
    }
    slow_down_lines(&mut cluster);
    upload.run(&mut cluster);
    // Only the blocks that were already in flight go to both peers.
    let sent = cluster.traffic.stored_blocks;
    assert!(sent <= 35, "{sent} blocks were sent");
    assert_eq!(get_object(&mut cluster, 2, "key"), Ok(body));
}

#[test]
fn botocore_waits_for_the_uplink_only_until_it_sends_its_body() {
    let mut cluster = cluster_with_slow_lines();
    let host = &mut cluster.hosts[0];
    host.faults.is_uplink_busy = true;
    let req = Req::put("/bucket/key", test_bytes(OBJECT_SIZE))
        .header("expect", "100-continue")
        .header("user-agent", "Botocore/1.40.0");
    let mut upload = host.begin(req);
    assert!((0..50).all(|_| upload.step(host) && upload.in_flight("Pull") == 0));
    upload.mark_body_begun();
    assert!((0..5).any(|_| upload.step(host) && upload.in_flight("Pull") == 1));
}

#[test]
fn slow_lines_defer_third_copy_to_background_fetch() {
    let mut cluster = cluster_with_slow_lines();
    put_object(&mut cluster, 0, "key", test_bytes(OBJECT_SIZE));
    let count_queued = |cluster: &Cluster| {
        cluster.hosts.iter().map(|host| host.count(Table::Fetch)).sum::<usize>()
    };
    assert_eq!((cluster.traffic.stored_blocks, count_queued(&cluster)), (3, 3));
    for node in [1, 2] {
        cluster.run(node, Job::Fetch);
    }
    assert_eq!(count_queued(&cluster), 0);
    assert!(cluster.hosts.iter().all(|host| host.blocks().len() == 3));
}

#[test]
fn a_write_over_slow_lines_is_on_a_quorum_or_fails() {
    for dead in [1, 2] {
        let mut cluster = cluster_with_slow_lines();
        cluster.down.insert(dead);
        put_object(&mut cluster, 0, "key", test_bytes(OBJECT_SIZE));
        cluster.down = [0].into();
        assert_eq!(get_object(&mut cluster, dead, "key"), Ok(test_bytes(OBJECT_SIZE)));
        cluster.down = [1, 2].into();
        assert_eq!(cluster.send(0, Req::put("/bucket/other", test_bytes(OBJECT_SIZE))).status, 503);
    }
}

#[test]
fn only_websites_are_served_without_a_quorum_and_only_if_configured() {
    let mut cluster = Cluster::replicated(3);
    let website = "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument>\
         </WebsiteConfiguration>";
    assert_eq!(cluster.send(0, Req::put("/bucket?website", website).with_md5()).status, 200);
    put_object(&mut cluster, 0, "index.html", test_bytes(OBJECT_SIZE));
    for (down, serve_stale, status, mark) in
        [(1, true, 200, None), (2, false, 503, None), (2, true, 200, Some("true"))]
    {
        cluster.set_down(&[1, 2][..down]);
        cluster.hosts[0].view_mut().config.web.serve_stale = serve_stale;
        let page = cluster.send_web(0, Req::get("/").host("bucket"));
        assert_eq!((page.status, page.header("x-mews-stale")), (status, mark));
        assert_eq!(page.body == test_bytes(OBJECT_SIZE), status == 200);
    }
    assert_eq!(get_object(&mut cluster, 0, "index.html"), Err("503 ServiceUnavailable".to_owned()));
}

#[test]
fn failed_fetch_is_retried_as_soon_as_holder_returns() {
    let mut cluster = Cluster::new(4, &build_layout(1, 4, |_| vec![0, 1, 2]));
    cluster.hosts[0].view_mut().peers.get_mut(&node_id(2)).expect("a peer").slow_rates.outgoing =
        Some(1);
    put_object(&mut cluster, 0, "key", test_bytes(OBJECT_SIZE));
    // The gateway answers, so the node does not count as cut off.
    for (down, errors) in [(&[0, 1][..], 3), (&[], 0)] {
        cluster.set_down(down);
        cluster.run(2, Job::Fetch);
        assert_eq!(
            [Table::Fetch, Table::BlockError].map(|table| cluster.hosts[2].count(table)),
            [0, errors]
        );
    }
}
