//! Host names of nodes that are down, and machines that share a node ID.

use std::time::Duration;

use super::{
    layouts::{apply_layout, start_quickstart_mesh, use_only_version},
    net::{Net, host_id},
};
use crate::{node::status::NodeStatus, problem::code};

const SECOND: Duration = Duration::from_secs(1);

/// Three hosts with roles, and a fourth that has never run.
fn start_with_spare() -> Net {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    net.run_until(SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
    net.machines.extend(Net::new(4).machines.pop());
    net
}

/// The state of host 2's node, as a host sees it.
fn describe_third(net: &Net, at: usize) -> NodeStatus {
    let nodes = net.node(at).status(net.clock(at)).nodes;
    nodes.into_iter().find(|node| node.id == host_id(2)).unwrap()
}

fn list_duplicates(net: &Net, at: usize) -> Vec<String> {
    let machines = describe_third(net, at).duplicates.into_iter();
    let mut names: Vec<String> = machines.map(|machine| machine.hostname).collect();
    names.sort();
    names
}

#[test]
fn a_dead_node_keeps_its_name_after_restarts_and_on_new_nodes() {
    let mut net = start_with_spare();
    (0..3).for_each(|host| net.stop(host));
    [0, 3].into_iter().for_each(|host| net.start(host));
    net.run_for(SECOND * 5);
    for host in [0, 3] {
        assert_eq!(describe_third(&net, host).hostname.as_deref(), Some("host-2"), "{host}");
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn two_machines_with_one_id_are_refused_and_named_until_one_stops() {
    // The copy has counted fewer starts than the original, as many, or more.
    for (restarts, copy_restarts) in [(1, 0), (0, 0), (0, 1)] {
        let mut net = start_with_spare();
        net.machines[3].saved = net.machines[2].saved.clone();
        net.machines[3].id = host_id(2);
        for (host, count) in [(2, restarts), (3, copy_restarts)] {
            for _ in 0..count {
                net.stop(host);
                net.start(host);
            }
        }
        net.stop(3);
        net.run_for(SECOND * 5);
        net.start(3);
        net.run_for(SECOND * 10);
        for _ in 0..10 {
            for host in 0..4 {
                assert_eq!(list_duplicates(&net, host), ["host-2", "host-3"], "{host}");
                let problems = net.node(host).status(net.clock(host)).list_problems();
                assert!(problems.iter().any(|it| it.is(code::DUPLICATE_NODE)), "{host}");
            }
            assert!([0, 1].iter().all(|host| net.node(*host).link_to(host_id(2)).is_none()));
            net.run_for(SECOND * 10);
        }
        net.stop(3);
        net.run_for(SECOND * 5);
        assert!(net.is_mesh(&[0, 1, 2]) && (0..3).all(|at| list_duplicates(&net, at).is_empty()));
    }
}

#[test]
fn a_node_that_restarts_or_moves_is_no_duplicate() {
    let mut net = start_with_spare();
    let run_without_duplicates = |net: &mut Net| {
        for _ in 0..300 {
            net.run_for(SECOND / 10);
            assert!([0, 1].iter().all(|host| list_duplicates(net, *host).is_empty()));
        }
        assert!(describe_third(net, 0).up);
    };
    net.lose_power(2);
    net.start(2);
    run_without_duplicates(&mut net);
    // A backup with fewer starts replaces it at another address, while its connections still look
    // alive.
    net.machines[3].saved = net.machines[2].saved.clone();
    net.machines[3].id = host_id(2);
    net.lose_power(2);
    net.start(3);
    run_without_duplicates(&mut net);
}
