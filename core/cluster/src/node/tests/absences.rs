//! The beginning of a member's absence, across restarts of the node that misses it.

use std::time::Duration;

use super::{
    layouts::{apply_layout, start_quickstart_mesh},
    net::{Net, host_id},
};

const MINUTE: Duration = Duration::from_mins(1);

fn start_cluster() -> Net {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    net.run_for(MINUTE);
    net
}

/// Runs host 0 anew for three minutes. Returns the rounded minutes for which it then misses host 2.
fn restart_and_measure(net: &mut Net) -> Option<u64> {
    net.stop(0);
    net.start(0);
    net.run_for(3 * MINUTE);
    let status = net.node(0).status(net.clock(0));
    let since = status.find_node(host_id(2))?.absent_since?;
    Some((status.now.wall.seconds() - since.seconds() + 30) / 60)
}

#[test]
#[ignore = "left to .ci/run"]
fn an_absence_outlasts_restarts_and_ends_with_the_return() {
    let mut net = start_cluster();
    net.stop(2);
    net.run_for(MINUTE);
    assert_eq!([(); 2].map(|()| restart_and_measure(&mut net)), [Some(4), Some(7)]);
    net.start(2);
    assert_eq!(restart_and_measure(&mut net), None);
}

#[test]
fn an_absence_counts_anew_if_the_peer_was_back_while_this_node_was_off() {
    let mut net = start_cluster();
    net.stop(2);
    net.run_for(MINUTE);
    net.stop(0);
    net.start(2);
    net.run_for(MINUTE);
    net.stop(2);
    assert_eq!([(); 2].map(|()| restart_and_measure(&mut net)), [Some(3), Some(6)]);
}

#[test]
fn an_absence_that_was_dated_by_a_fast_clock_is_dated_again() {
    let mut net = start_cluster();
    net.machines[0].clock_skew = 1_000_000 * MINUTE;
    net.stop(2);
    net.run_for(MINUTE);
    net.machines[0].clock_skew = Duration::ZERO;
    assert_eq!([(); 2].map(|()| restart_and_measure(&mut net)), [Some(3), Some(6)]);
}
