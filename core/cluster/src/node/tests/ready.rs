use std::time::Duration;

use super::{
    layouts::{apply_layout, start_quickstart_mesh, use_only_version},
    net::Net,
};
use crate::view::Consistency;

const SECOND: Duration = Duration::from_secs(1);

/// Three nodes that hold everything, two of which are stopped.
fn stop_two_of_three() -> Net {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    net.run_until(SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
    net.run_for(SECOND * 40);
    net.stop(1);
    net.stop(2);
    net
}

fn is_ready(net: &mut Net, host: usize) -> bool {
    net.with_node(host, |node, now| node.is_ready(now))
}

#[test]
fn node_is_ready_once_connected_to_its_peers() {
    let mut net = stop_two_of_three();
    net.start(2);
    net.start(1);
    assert!(!is_ready(&mut net, 1), "it knows nobody yet");
    net.run_until(SECOND * 3, |net| net.is_mesh(&[0, 1, 2]));
    net.run_for(SECOND);
    assert!(is_ready(&mut net, 1));
}

#[test]
fn node_is_ready_without_an_unreachable_peer_if_it_has_quorums() {
    let mut net = stop_two_of_three();
    net.start(1);
    net.run_for(SECOND * 5);
    assert!(is_ready(&mut net, 1));
}

#[test]
fn isolated_node_is_ready_after_the_startup_timeout() {
    let mut net = stop_two_of_three();
    net.stop(0);
    net.start(1);
    net.run_for(SECOND * 9);
    assert!(!is_ready(&mut net, 1), "the others may be starting, too");
    net.run_for(SECOND * 2);
    assert!(is_ready(&mut net, 1));
}

#[test]
fn node_that_needs_no_peer_is_ready_only_once_requests_may_use_its_rows() {
    let mut net = stop_two_of_three();
    net.stop(0);
    net.machines[1].consistency = Consistency::Dangerous;
    net.start(1);
    net.run_for(SECOND * 4);
    // The wait for a peer's report has ended, but the node has not run since.
    let mut later = net.clock(1);
    later.mono = later.mono.after(SECOND * 2);
    assert!(net.node(1).view().recovering && !net.node(1).is_ready(later));
    net.run_for(SECOND * 2);
    assert!(!net.node(1).view().recovering && is_ready(&mut net, 1));
}

#[test]
fn node_without_a_layout_is_ready_at_once() {
    let mut net = Net::new(1);
    net.start(0);
    assert!(is_ready(&mut net, 0));
}
