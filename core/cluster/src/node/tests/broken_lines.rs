//! A node that cannot reach a running member, and so misses its revocations.

use std::time::Duration;

use mews_base::id::ClusterId;

use super::{
    layouts::{apply_layout, role_in_zone, start_quickstart_mesh, use_only_version},
    net::{Net, host_id},
    revocations::{assess_access_rows, start_three_nodes, start_two_sites},
    trust::ban_host,
};
use crate::{
    node::{gossip::LINES_MAX, membership::revocations::watch_access_rows},
    placement::layout::Role,
    view::AccessRows::{self, Current, CutOff, Unconfirmed},
};

const SECOND: Duration = Duration::from_secs(1);

/// From the end of a connection until its nodes distrust their rows.
const DETECTION_TIME: Duration = Duration::from_secs(9);

fn start_cluster(count: usize, copies: u16) -> Net {
    let hosts: Vec<usize> = (0..count).collect();
    let mut net = start_quickstart_mesh(count);
    apply_layout(&mut net, 0, &hosts, copies);
    net.run_until(SECOND * 20, |net| use_only_version(net, &hosts, 2));
    net.run_for(SECOND * 40);
    net
}

fn turn_into_gateway(net: &mut Net, host: usize) {
    let applied = net.with_node(0, |node, now| {
        node.change_layout(now, |lineage| {
            let role = Role { capacity: None, ..role_in_zone(host) };
            lineage.stage_role(host_id(host), Some(role), now.wall).unwrap();
            let draft = lineage.draft()?;
            lineage.apply(draft, ClusterId([9; 16]), now.wall)
        })
    });
    applied.unwrap();
    let hosts: Vec<usize> = (0..net.machines.len()).collect();
    net.run_until(SECOND * 20, |net| use_only_version(net, &hosts, 3));
    net.run_for(SECOND * 40);
}

fn break_line(net: &mut Net, one: usize, other: usize) {
    net.set_cut(one, other, true);
    net.run_for(DETECTION_TIME);
}

/// Asserts the states of the first hosts at every moment of this time.
#[track_caller]
fn assert_steady(net: &mut Net, time: Duration, expected: &[AccessRows]) {
    let end = net.now.after(time);
    while net.now < end {
        let states = (0..expected.len()).map(|host| assess_access_rows(net, host));
        assert_eq!(states.collect::<Vec<_>>(), expected, "{:?} before the end", end.since(net.now));
        net.run_for(SECOND / 20);
    }
}

#[test]
fn both_ends_ask_their_quorum_until_the_line_returns() {
    for copies in 1..=3 {
        let net = &mut start_cluster(3, copies);
        break_line(net, 0, 2);
        // Brief gossip, which omits the lines, begins after a minute.
        assert_steady(net, SECOND * 180, &[Unconfirmed, Current, Unconfirmed]);
        net.machines[2].access_job_fails = true;
        net.set_cut(0, 2, false);
        net.run_until(SECOND * 60, |net| net.is_mesh(&[0, 1, 2]));
        net.run_for(SECOND * 2);
        assert_steady(net, SECOND * 5, &[Current, Current, Unconfirmed]);
        net.machines[2].access_job_fails = false;
        net.run_until(SECOND * 60, |net| assess_access_rows(net, 2) == Current);
    }
}

#[test]
fn comparison_waits_for_the_end_of_a_broken_line() {
    let net = &mut start_three_nodes();
    break_line(net, 0, 2);
    for _ in 0..100 {
        let is_due = net.with_node(0, |node, now| watch_access_rows(now, &mut node.cluster));
        assert!(!is_due, "its result would be void at once");
        net.run_for(SECOND / 10);
    }
    net.stop(2);
    net.run_until(SECOND * 3, |net| assess_access_rows(net, 0) == Current);
}

#[test]
fn node_that_starts_beyond_a_broken_line_asks_its_quorum() {
    let net = &mut start_three_nodes();
    net.stop(2);
    net.set_cut(0, 2, true);
    net.start(2);
    net.run_for(DETECTION_TIME);
    assert_steady(net, SECOND * 30, &[Unconfirmed, Current, Unconfirmed]);
}

#[test]
fn relayed_member_causes_no_distrust() {
    let net = &mut start_three_nodes();
    net.has_relays = true;
    net.set_cut(0, 2, true);
    assert_steady(net, SECOND * 60, &[Current; 3]);
    assert!(net.is_mesh(&[0, 1, 2]));
}

#[test]
fn dead_member_that_has_missed_writes_causes_no_distrust() {
    // With more peers than lines, the absence of a line from gossip says nothing.
    for count in [3, LINES_MAX + 3] {
        let net = &mut start_cluster(count, 3);
        let dead = count - 1;
        net.stop(dead);
        net.with_node(1, |node, _| node.record_missed_write(host_id(dead), 1000));
        assert_steady(net, SECOND * 30, &vec![Current; dead]);
    }
}

#[test]
fn broken_line_is_found_with_more_peers_than_gossip_has_lines() {
    let count = LINES_MAX + 4;
    let net = &mut start_cluster(count, 3);
    for host in (0..count).step_by(2) {
        net.set_cut(host, host + 1, true);
    }
    net.run_for(DETECTION_TIME);
    assert_steady(net, SECOND * 5, &vec![Unconfirmed; count]);
}

#[test]
fn broken_line_to_a_gateway_counts_at_both_ends() {
    let net = &mut start_cluster(4, 3);
    turn_into_gateway(net, 3);
    break_line(net, 0, 3);
    assert_steady(net, SECOND * 10, &[Unconfirmed, Current, Current, Unconfirmed]);
}

#[test]
fn each_of_two_storage_nodes_trusts_its_rows_because_it_confirms_every_revocation() {
    let net = &mut start_cluster(3, 2);
    turn_into_gateway(net, 2);
    net.set_cut(0, 1, true);
    assert_steady(net, SECOND * 30, &[Current; 3]);
}

#[test]
fn line_to_a_banned_member_causes_no_distrust() {
    let net = &mut start_three_nodes();
    let lines = net.node(1).cluster.membership.list_lines();
    ban_host(net, 0, 2, &[0, 1]).unwrap();
    net.run_for(SECOND * 60);
    // The report of a peer that has not enforced the ban.
    net.with_node(0, |node, now| {
        let peer = node.cluster.membership.peers.get_mut(&host_id(1)).unwrap();
        peer.info.as_mut().unwrap().network.lines = lines;
        node.handle_timeout(now);
    });
    assert_eq!(assess_access_rows(net, 0), Current);
}

#[test]
fn primary_zone_serves_although_one_of_its_nodes_reaches_the_other_site() {
    let net = &mut start_two_sites();
    (2..7).for_each(|host| net.set_cut(0, host, true));
    net.run_for(SECOND * 2);
    assert_steady(net, SECOND * 60, &[CutOff, Current]);
}

#[test]
fn primary_zone_asks_no_quorum_while_it_notices_the_loss_of_the_other_site() {
    let net = &mut start_two_sites();
    // The connections time out one after the other, within the interval of their pings.
    net.lose_power(2);
    net.run_for(SECOND * 10);
    net.with_node(0, |node, now| {
        let link = node.link_to(host_id(2)).unwrap();
        node.handle_link_down(now, link, "silent");
    });
    assert_steady(net, SECOND * 30, &[Current, Current]);
}
