//! The gossip of an idle cluster, beside other programs that write to its disks.

use std::time::Duration;

use mews_store::block::status::DiskStatus;

use super::{
    layouts::{apply_layout, start_quickstart_mesh},
    net::{Net, host_id},
};
use crate::{
    node::gossip::{DiskReport, NodeInfo, Space},
    testing::create_disk,
};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const GIB: u64 = 1 << 30;

fn report_space(net: &mut Net, host: usize, available: u64) {
    let space = Some(Space { total: 100 * GIB, available });
    let metadata = DiskStatus { is_metadata: true, ..create_disk("/var/lib/mews/meta") };
    let disks = vec![create_disk("/var/lib/mews/data"), metadata];
    let report = DiskReport { disks, data: space, metadata: space, ..DiskReport::default() };
    net.with_node(host, |node, now| node.record_disks(now, report));
}

/// It has sent brief messages for some minutes.
fn start_idle_cluster(count: usize) -> Net {
    let mut net = start_quickstart_mesh(count);
    apply_layout(&mut net, 0, &(0..count).collect::<Vec<_>>(), 3);
    (0..count).for_each(|host| report_space(&mut net, host, 20 * GIB));
    net.run_for(5 * MINUTE);
    net
}

/// What a host knows about the first one.
fn read_first_info(net: &Net, host: usize) -> NodeInfo {
    net.node(host).cluster.membership.peers[&host_id(0)].info.clone().expect("they have met")
}

#[test]
#[ignore = "left to .ci/run"]
fn idle_gossip_beside_busy_disks_stays_within_its_budget() {
    // Only gossip: pings, anti-entropy and the headers of TCP/IP come on top.
    for (count, megabytes_max) in [(3, 200), (12, 1000)] {
        let mut net = start_idle_cluster(count);
        let before = net.sent.1;
        for step in 0..60 {
            let available = 20 * GIB - step % 4 * GIB / 3;
            (0..count).for_each(|host| report_space(&mut net, host, available));
            net.run_for(10 * SECOND);
        }
        // Each message is sent by one node, and received by another.
        let megabytes = 2 * (net.sent.1 - before) / count as u64 * (6 * 24 * 30) / 1_000_000;
        assert!(megabytes <= megabytes_max, "{count} nodes: {megabytes} MB each in a month");
    }
}

#[test]
fn large_change_of_space_and_a_full_disk_are_known_at_once() {
    let mut net = start_idle_cluster(3);
    let total = 100 * GIB;
    let steps = (0..20 * GIB).step_by(1 << 20);
    let last_full = steps.take_while(|&available| Space { total, available }.is_full()).last();
    let full = last_full.expect("a disk has a reserve");
    for available in [17 * GIB, full + (1 << 20), full] {
        report_space(&mut net, 0, available);
        net.run_for(2 * SECOND);
        assert_eq!(read_first_info(&net, 1).disk, Some(Space { total, available }));
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn lines_outlast_brief_messages_and_follow_changes() {
    let mut net = start_idle_cluster(3);
    let count_lines = |net: &Net| read_first_info(net, 1).network.lines.len();
    assert_eq!(count_lines(&net), 2);
    net.stop(1);
    net.start(1);
    net.run_for(5 * MINUTE);
    assert_eq!(count_lines(&net), 2);
    net.stop(2);
    net.run_for(2 * SECOND);
    assert_eq!(count_lines(&net), 1);
}

#[test]
fn gossip_omits_unchanged_peers_and_lines() {
    let mut net = Net::running(3);
    net.run_for(5 * MINUTE);
    net.with_node(0, |node, now| {
        let summary = node.cluster.layouts.summary();
        let reply = node.cluster.membership.build_gossip_reply(host_id(1), now, summary);
        let Ok(crate::rpc::Reply::Gossip(gossip)) = crate::rpc::decode_reply(&reply) else {
            panic!("it is gossip")
        };
        assert!(gossip.is_brief && gossip.peers.is_empty() && gossip.info.network.lines.is_empty());
    });
}
