//! The choice of relays, and paths that drop large packets.

use std::time::Duration;

use mews_wire::{Rate, Rates};

use super::net::{Net, host_id};
use crate::problem::code;

const SECOND: Duration = Duration::from_secs(1);

/// Hosts 2 and 3 need a relay. Host 0 is the only one, until host 1 is started.
fn start_behind_nat(uplink_mbit: [u64; 2]) -> Net {
    let mut net = Net::new(4);
    net.has_relays = true;
    net.set_cut(2, 3, true);
    for host in [0, 1] {
        net.machines[host].uplink_mbit = Some(uplink_mbit[host]);
    }
    [0, 2, 3].into_iter().for_each(|host| net.start(host));
    net.run_until(10 * SECOND, |net| uses_relay(net, 0));
    net
}

fn uses_relay(net: &Net, relay: usize) -> bool {
    [(2, 3), (3, 2)].into_iter().all(|(host, peer)| {
        let node = net.node(host);
        let link =
            node.link_to(host_id(peer)).and_then(|link| node.cluster.membership.links.get(link));
        link.is_some_and(|link| link.relay == Some(host_id(relay)))
    })
}

/// Reports blocks on the relayed connection.
fn report_blocks(net: &mut Net) {
    for (host, peer) in [(2, 3), (3, 2)] {
        net.with_node(host, |node, now| {
            let incoming = Some(Rate { bytes_per_second: 100_000, at: now.mono });
            let rates = Rates { incoming, ..Rates::default() };
            node.record_rates(now, node.link_to(host_id(peer)).unwrap(), rates);
        });
    }
}

#[test]
fn a_relayed_connection_moves_to_a_faster_relay_without_a_gap() {
    let mut net = start_behind_nat([1, 200]);
    let old = net.node(2).link_to(host_id(3)).unwrap();
    net.start(1);
    net.run_until(8 * SECOND, |net| {
        assert!(net.is_mesh(&[2, 3]));
        uses_relay(net, 1)
    });
    // The old connection stays while blocks pass it.
    for _ in 0..5 {
        for (host, link) in [(2, old), net.other_end((2, old))] {
            net.with_node(host, |node, now| node.record_rates(now, link, Rates::default()));
        }
        net.run_for(30 * SECOND);
    }
    assert!(net.node(2).cluster.membership.links.get(old).is_some());
    let sent = net.sent.1;
    net.run_for(150 * SECOND);
    assert!(uses_relay(&net, 1) && net.sent.1 - sent < 200_000, "idle nodes measure nothing");
    assert_eq!(net.node(2).cluster.membership.links.of_peer(host_id(3)).count(), 1);
}

#[test]
fn a_relay_stays_until_another_is_twice_as_fast() {
    let mut net = start_behind_nat([20, 30]);
    net.start(1);
    net.run_for(30 * SECOND);
    assert!(uses_relay(&net, 0));
    net.machines[0].uplink_mbit = Some(5);
    report_blocks(&mut net);
    net.run_until(8 * SECOND, |net| uses_relay(net, 1));
}

#[test]
fn a_relay_that_comes_and_goes_is_used_ever_more_seldom() {
    let mut net = start_behind_nat([1, 200]);
    let moves = (0..12).filter(|_| {
        net.start(1);
        net.run_for(8 * SECOND);
        let has_moved = uses_relay(&net, 1);
        net.stop(1);
        net.run_for(2 * SECOND);
        has_moved
    });
    assert!((2..=6).contains(&moves.count()));
}

#[test]
fn blocks_through_a_relay_cause_a_direct_attempt() {
    let mut net = start_behind_nat([1, 1]);
    net.run_for(100 * SECOND);
    net.set_cut(2, 3, false);
    report_blocks(&mut net);
    net.run_until(SECOND / 10, |net| net.node(2).cluster.membership.links.is_direct(host_id(3)));
}

fn describe_black_hole(net: &Net) -> Option<String> {
    let problems = net.node(0).status(net.clock(0)).list_problems();
    problems.into_iter().find(|problem| problem.is(code::MTU_BLACK_HOLE)).map(|it| it.seen)
}

#[test]
fn a_path_that_drops_large_packets_gets_smaller_segments() {
    for (passing, seconds, used) in [(1400, 40, "1200 bytes"), (1000, 55, "536 bytes")] {
        let mut net = Net::running(2);
        net.segment_max = Some(passing);
        net.run_for(seconds * SECOND);
        assert!(describe_black_hole(&net).unwrap().contains(used));
        let dials = net.dials;
        net.run_for(60 * SECOND);
        assert!(net.is_mesh(&[0, 1]) && net.dials == dials);
    }
}

#[test]
fn one_stalled_connection_is_no_black_hole() {
    let mut net = Net::running(2);
    net.segment_max = Some(1400);
    net.run_for(10 * SECOND);
    net.segment_max = None;
    net.run_for(60 * SECOND);
    assert!(net.is_mesh(&[0, 1]) && describe_black_hole(&net).is_none());
}

#[test]
fn the_status_has_the_error_of_the_last_attempt_until_one_succeeds() {
    let mut net = Net::running(2);
    net.run_for(SECOND);
    for (is_cut, expected) in [(true, &["nobody there"][..]), (false, &[])] {
        net.set_cut(0, 1, is_cut);
        net.run_for(10 * SECOND);
        let nodes = net.node(0).status(net.clock(0)).nodes;
        assert_eq!(nodes.into_iter().flat_map(|it| it.dial_errors).collect::<Vec<_>>(), expected);
    }
}
