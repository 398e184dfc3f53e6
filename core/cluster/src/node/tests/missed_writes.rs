//! When a node may lack writes, and so deletes no block.

use std::time::Duration;

use super::{
    net::{Net, host_id},
    revocations::start_three_nodes,
};
use crate::node::control;

const SECOND: Duration = Duration::from_secs(1);

/// Lets the sync that host 0 has begun last reach its quorums. Returns whether the host may still
/// lack writes.
fn report_quorum_sync(net: &mut Net) -> bool {
    net.with_node(0, |node, now| node.control(now, control::ReportQuorumSync));
    may_lack_writes(net)
}

fn may_lack_writes(net: &mut Net) -> bool {
    let mut answer = false;
    net.with_node(0, |node, now| answer = node.control(now, control::MayLackWrites));
    answer
}

#[test]
fn only_a_node_without_a_quorum_counts_as_cut_off() {
    let net = &mut start_three_nodes();
    assert!(!report_quorum_sync(net));
    for (host, is_cut_off) in [(2, false), (1, true)] {
        net.stop(host);
        net.run_for(SECOND * 2);
        assert_eq!(may_lack_writes(net), is_cut_off);
    }
}

#[test]
fn a_missed_write_stops_deletions_until_the_next_sync() {
    let net = &mut start_three_nodes();
    assert!(!report_quorum_sync(net));
    net.with_node(0, |node, _| node.record_failed_store());
    assert!(may_lack_writes(net));
    net.run_for(SECOND * 40);
    assert!(!report_quorum_sync(net));
    net.with_node(1, |node, _| node.record_missed_write(host_id(0), 1));
    net.run_for(SECOND * 30);
    assert!(may_lack_writes(net));
}

#[test]
fn a_node_that_misses_writes_during_each_sync_deletes_for_one_delay_after_its_start() {
    let net = &mut start_three_nodes();
    net.with_node(0, |node, _| node.record_failed_store());
    assert!(!report_quorum_sync(net));
    net.with_node(0, |node, _| node.record_failed_store());
    assert!(!may_lack_writes(net));
    net.run_for(net.node(0).view().config.block_delay);
    assert!(may_lack_writes(net));
}
