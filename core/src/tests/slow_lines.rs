//! Nodes behind slow lines, and websites without a quorum. The simulator has the scenarios with rates.

use super::{bytes, get, put};
use crate::{
    job::Job,
    level::Level,
    store::Table,
    testing::{
        Ask,
        cluster::{Cluster, layout, node},
    },
    view::SlowRates,
};

/// Three blocks.
const SIZE: usize = 3000;

fn three_homes() -> Cluster {
    let mut cluster = Cluster::replicated(3);
    for peer in cluster.hosts.iter_mut().flat_map(|host| host.view_mut().peers.values_mut()) {
        peer.slow = SlowRates { incoming: Some(625_000), outgoing: Some(625_000) };
    }
    cluster
}

#[test]
fn the_third_copy_is_a_row_until_it_is_fetched_from_the_other_holder() {
    let mut cluster = three_homes();
    put(&mut cluster, 0, "key", bytes(SIZE));
    let count_queued = |cluster: &Cluster| {
        cluster.hosts.iter().map(|host| host.count(Table::Fetch)).sum::<usize>()
    };
    assert_eq!((cluster.traffic.stored, count_queued(&cluster)), (3, 3));
    for node in [1, 2] {
        cluster.run(node, Job::Fetch);
    }
    assert_eq!(count_queued(&cluster), 0);
    assert!(cluster.traffic.blocks.keys().all(|(source, _)| *source != 0));
}

#[test]
fn a_write_over_slow_lines_is_on_a_quorum_or_fails() {
    for dead in [1, 2] {
        let mut cluster = three_homes();
        cluster.down.insert(dead);
        put(&mut cluster, 0, "key", bytes(SIZE));
        cluster.down = [0].into();
        assert_eq!(get(&mut cluster, dead, "key"), Ok(bytes(SIZE)));
        cluster.down = [1, 2].into();
        assert_eq!(cluster.ask(0, Ask::put("/bucket/other", bytes(SIZE))).status, 503);
    }
}

#[test]
fn a_cluster_with_a_node_of_the_release_before_sends_every_copy() {
    let mut cluster = three_homes();
    cluster.hosts[0].view_mut().level = Level::OLDEST_PEER;
    put(&mut cluster, 0, "key", bytes(SIZE));
    assert_eq!(cluster.traffic.stored, 6);
}

#[test]
fn only_websites_are_served_without_a_quorum_and_only_if_configured() {
    let mut cluster = Cluster::replicated(3);
    let website = "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>";
    assert_eq!(cluster.ask(0, Ask::put("/bucket?website", website).digested()).status, 200);
    put(&mut cluster, 0, "index.html", bytes(SIZE));
    for (down, serve_stale, status, mark) in
        [(1, true, 200, None), (2, false, 503, None), (2, true, 200, Some("true"))]
    {
        cluster.down(&[1, 2][..down]);
        cluster.hosts[0].view_mut().config.web.serve_stale = serve_stale;
        let page = cluster.browse(0, Ask::get("/").to("bucket"));
        assert_eq!((page.status, page.header("x-mews-stale")), (status, mark));
        assert_eq!(page.body == bytes(SIZE), status == 200);
    }
    assert_eq!(get(&mut cluster, 0, "index.html"), Err("503 ServiceUnavailable".to_owned()));
}

#[test]
fn a_block_whose_holder_was_out_of_reach_is_fetched_as_soon_as_that_is_back() {
    let mut cluster = Cluster::new(4, &layout(1, 4, |_| vec![0, 1, 2]));
    cluster.hosts[0].view_mut().peers.get_mut(&node(2)).expect("a peer").slow.outgoing = Some(1);
    put(&mut cluster, 0, "key", bytes(SIZE));
    // The gateway answers, so the node does not count as cut off.
    for (down, errors) in [(&[0, 1][..], 3), (&[], 0)] {
        cluster.down(down);
        cluster.run(2, Job::Fetch);
        assert_eq!(
            [Table::Fetch, Table::BlockError].map(|table| cluster.hosts[2].count(table)),
            [0, errors]
        );
    }
}
