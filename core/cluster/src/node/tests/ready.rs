use std::time::Duration;

use super::{
    layouts::{apply_layout, start_quickstart_mesh, use_only_version},
    net::Net,
};
use crate::{job::Job, node::control::Command, view::AccessRows};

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
fn node_without_a_layout_is_ready_at_once() {
    let mut net = Net::new(1);
    net.start(0);
    assert!(is_ready(&mut net, 0));
}

#[test]
fn returning_node_trusts_its_access_rows_only_after_a_new_sync() {
    let net = &mut stop_two_of_three();
    let assess = |net: &Net| net.node(0).build_request_view().access_rows;
    let control = |net: &mut Net, command| {
        net.with_node(0, |node, now| node.control(now, command)).expect("accepted");
    };
    let sync = |net: &mut Net| {
        control(net, Command::Start(Job::Sync));
        net.run_for(SECOND * 2);
        control(net, Command::FullCopiesSynced);
    };
    for _ in 0..2 {
        sync(net);
        assert_eq!(assess(net), AccessRows::CutOff);
        net.start(1);
        net.run_until(SECOND * 60, |net| net.is_mesh(&[0, 1]));
        net.run_for(SECOND);
        assert_eq!(assess(net), AccessRows::Unconfirmed);
        sync(net);
        assert_eq!(assess(net), AccessRows::Current, "one absent node costs no round trips");
        net.stop(1);
    }
}
