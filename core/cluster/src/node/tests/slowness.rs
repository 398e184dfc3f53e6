//! Disks and lines that are slow although no request waits for them.

use std::time::Duration;

use mews_store::block::status::SyncCounts;
use mews_wire::{Rate, Rates};

use super::{
    layouts::{apply_layout, start_quickstart_mesh},
    net::{Net, host_id},
};
use crate::{
    node::gossip::DiskReport,
    problem::{Code, code},
};

const PERIOD: Duration = Duration::from_secs(12);

pub(super) fn start_three_members() -> Net {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    net.run_for(PERIOD);
    net
}

/// The hosts that host 0 blames.
fn list_blamed(net: &Net, code: Code) -> Vec<usize> {
    let problems = net.node(0).status(net.clock(0)).list_problems();
    let has =
        |host: &usize| problems.iter().any(|it| it.is(code) && it.node == Some(host_id(*host)));
    (0..3).filter(has).collect()
}

#[test]
fn a_disk_is_slow_while_most_syncs_are() {
    let mut net = Net::running(3);
    for (all, slow, periods, is_slow) in
        [(1, 1, 4, true), (0, 0, 7, false), (2, 2, 1, false), (20, 9, 3, false)]
    {
        for _ in 0..periods {
            let syncs = vec![("/a".to_owned(), SyncCounts { all, slow })];
            net.with_node(2, |node, now| {
                node.record_disks(now, DiskReport { syncs, ..DiskReport::default() })
            });
            net.run_for(PERIOD);
        }
        assert_eq!(list_blamed(&net, code::DISK_SLOW), Vec::from_iter(is_slow.then_some(2)));
    }
}

#[test]
fn only_an_idle_line_that_was_local_is_slow() {
    let net = &mut start_three_members();
    let measure = |net: &mut Net, millis, bytes_per_second| {
        for (host, peer) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
            net.with_node(host, |node, now| {
                let link = node.link_to(host_id(peer)).unwrap();
                // The transfer lasts for the whole step.
                let incoming = Some(Rate { bytes_per_second, at: now.mono.after(4 * PERIOD) });
                node.record_rates(now, link, Rates { incoming, ..Rates::default() });
                node.record_rtt(
                    now,
                    link,
                    Duration::from_millis(if host + peer > 1 { millis } else { 1 }),
                );
            });
        }
        net.run_for(4 * PERIOD);
        list_blamed(net, code::LINE_SLOW)
    };
    for (millis, rate, is_slow) in
        [(1, 1, false), (30, 1, false), (200, 1, true), (30, 1, true), (9, 1, false)]
    {
        assert_eq!(measure(net, millis, rate), Vec::from_iter(is_slow.then_some(2)), "{millis} ms");
    }
    // It moves to another home, whose household uploads something.
    net.stop(2);
    net.start(2);
    net.run_for(PERIOD);
    assert!(measure(net, 30, 1).is_empty() && measure(net, 400, 1).is_empty());
    // It is local again, and a fast transfer fills the queues.
    assert!(measure(net, 1, 1).is_empty() && measure(net, 200, 9 << 20).is_empty());
}

#[test]
fn one_stall_of_a_machine_is_no_slow_line() {
    let net = &mut start_three_members();
    let mut rtt = Duration::from_millis(1);
    for ping in 0..40 {
        let sample = Duration::from_millis(if ping == 5 { 8000 } else { 1 });
        rtt = rtt - rtt / 8 + sample / 8;
        for (host, peer) in [(0, 2), (2, 0), (1, 2), (2, 1)] {
            net.with_node(host, |node, now| {
                let link = node.link_to(host_id(peer)).unwrap();
                node.record_rtt(now, link, rtt);
            });
        }
        net.run_for(mews_wire::limits::PING_INTERVAL);
        assert_eq!(list_blamed(net, code::LINE_SLOW), [0; 0], "after ping {ping}");
    }
}
