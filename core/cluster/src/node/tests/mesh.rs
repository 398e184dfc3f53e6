use std::{cell::RefCell, time::Duration};

use mews_base::id::NodeId;

use super::net::{LATENCY, Net, host_id};
use crate::{
    node::{Contact, SavedState, links::Link},
    placement::layout::Role,
};

const SECOND: Duration = Duration::from_secs(1);

fn list_hosts(net: &Net) -> Vec<usize> {
    (0..net.machines.len()).collect()
}

#[test]
#[ignore = "left to .ci/run"]
fn one_address_is_enough_for_a_full_mesh() {
    let mut net = Net::running(12);
    let hosts = list_hosts(&net);
    let took = net.run_until(SECOND * 10, |net| net.is_mesh(&hosts));
    assert!(took < SECOND * 3, "{took:?}");
    // It stays so, and no pair keeps more than one connection.
    net.run_for(SECOND * 180);
    assert!(net.is_mesh(&hosts));
    for host in &hosts {
        let node = net.node(*host);
        let links: usize =
            hosts.iter().map(|b| node.cluster.membership.links.of_peer(host_id(*b)).count()).sum();
        assert_eq!(links, 11, "host {host}");
        assert_eq!(node.view().peers.len(), 11);
        assert!(node.view().peers.values().all(|peer| peer.up && peer.rtt.is_some()));
    }
    let dials = net.dials;
    net.run_for(SECOND * 60);
    assert_eq!(net.dials, dials, "who is connected dials nobody");
}

#[test]
fn both_ends_choose_the_same_of_two_connections() {
    let mut net = Net::new(2);
    // Each knows the other: both dial at once.
    net.machines[0].bootstrap =
        vec![Contact { id: Some(host_id(1)), address: "host-1:1".to_owned() }];
    net.machines[1].bootstrap =
        vec![Contact { id: Some(host_id(0)), address: "host-0:1".to_owned() }];
    net.start(0);
    net.start(1);
    net.run_for(SECOND);
    let both = |net: &Net, host: usize| {
        net.node(host).cluster.membership.links.of_peer(host_id(1 - host)).count()
    };
    assert_eq!((both(&net, 0), both(&net, 1)), (2, 2));
    let chosen = |net: &Net, host: usize| {
        let node = net.node(host);
        let link = node.link_to(host_id(1 - host)).unwrap();
        node.cluster.membership.links.get(link).unwrap().outbound
    };
    assert_eq!(chosen(&net, 0), host_id(0) < host_id(1));
    assert_eq!(chosen(&net, 1), host_id(1) < host_id(0));
    net.run_for(SECOND * 120);
    assert_eq!((both(&net, 0), both(&net, 1)), (1, 1), "the other one is closed");
    assert_eq!(chosen(&net, 0), host_id(0) < host_id(1));
}

#[test]
fn only_the_unused_one_of_two_outbound_connections_is_closed() {
    let mut net = Net::new(3);
    // Node 1 meets node 0 at two places at once, and the attempt that it makes first succeeds last.
    net.alias.1 = vec![0];
    let places = [net.alias.0, "host-0:1"];
    net.machines[1].bootstrap =
        places.map(|place| Contact { id: None, address: place.to_owned() }).to_vec();
    (0..3).for_each(|host| net.start(host));
    net.run_for(SECOND);
    let links = |net: &Net, host: usize| {
        net.node(host).cluster.membership.links.of_peer(host_id(1 - host)).count()
    };
    assert_eq!((links(&net, 0), links(&net, 1)), (2, 2));
    let chosen = |net: &Net, host: usize| {
        let link = net.node(host).link_to(host_id(1 - host)).expect("they are connected");
        net.other_end((host, link))
    };
    for _ in 0..120 {
        let used = chosen(&net, 0);
        assert_eq!(chosen(&net, 1), (0, net.node(0).link_to(host_id(1)).expect("as above")));
        net.run_for(SECOND);
        assert_eq!(chosen(&net, 0), used, "it is not closed, and nothing changes their minds");
    }
    assert_eq!((links(&net, 0), links(&net, 1)), (1, 1), "the other one is");
}

#[test]
fn peers_reconnect_to_a_node_whose_address_changed() {
    let mut net = Net::running(4);
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1, 2, 3]));
    net.stop(2);
    net.run_for(SECOND * 120);
    net.machines[2].address = "elsewhere:1".to_owned();
    net.start(2);
    net.run_until(SECOND * 40, |net| net.is_mesh(&[0, 1, 2, 3]));
    // And the others find it there, should the connections break.
    net.set_cut(2, 3, true);
    net.run_for(SECOND * 20);
    assert!(!net.is_mesh(&[2, 3]));
    net.set_cut(2, 3, false);
    net.run_until(SECOND * 40, |net| net.is_mesh(&[2, 3]));
}

#[test]
fn peers_are_remembered_across_restarts_without_any_bootstrap_address() {
    let mut net = Net::running(4);
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1, 2, 3]));
    net.run_for(SECOND * 10);
    (0..4).for_each(|host| net.stop(host));
    net.machines.iter_mut().for_each(|machine| machine.bootstrap.clear());
    // The bootstrap node stays down.
    (1..4).for_each(|host| net.start(host));
    let took = net.run_until(SECOND * 10, |net| net.is_mesh(&[1, 2, 3]));
    assert!(took < SECOND * 2, "{took:?}");
    net.run_for(SECOND * 300);
    let before = net.dials;
    net.run_for(SECOND * 60);
    assert!(net.dials - before <= 3 * 5, "{} dials in a minute", net.dials - before);
    net.start(0);
    net.run_until(SECOND * 40, |net| net.is_mesh(&[0, 1, 2, 3]));
}

#[test]
fn new_connection_replaces_the_stale_one_after_a_power_loss() {
    let mut net = Net::running(2);
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1]));
    net.run_for(SECOND * 2);
    let stale = net.node(0).link_to(host_id(1)).unwrap();
    net.lose_power(1);
    net.start(1);
    net.run_for(SECOND * 2);
    let fresh = net.node(0).link_to(host_id(1)).unwrap();
    assert_ne!(stale, fresh);
    assert!(net.is_mesh(&[0, 1]));
    assert!(net.node(0).cluster.membership.links.get(stale).is_none());
}

#[test]
#[ignore = "left to .ci/run"]
fn nodes_without_a_role_are_forgotten_an_hour_after_they_were_last_seen() {
    let mut net = Net::running(3);
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1, 2]));
    net.stop(2);
    net.run_for(SECOND * 3500);
    assert!(net.node(0).cluster.membership.peers.contains_key(&host_id(2)));
    net.run_for(SECOND * 200);
    assert!(!net.node(0).cluster.membership.peers.contains_key(&host_id(2)));
    assert!(
        !net.node(1).cluster.membership.peers.contains_key(&host_id(2)),
        "nobody brings it up again"
    );
}

#[test]
#[ignore = "left to .ci/run"]
fn bootstrap_peer_is_dialled_however_long_it_is_down() {
    let mut net = Net::new(2);
    net.machines[0].bootstrap =
        vec![Contact { id: Some(host_id(1)), address: "host-1:1".to_owned() }];
    net.machines[1].bootstrap.clear();
    net.start(0);
    net.run_for(SECOND * 3 * 3600);
    net.start(1);
    net.run_until(SECOND * 40, |net| net.is_mesh(&[0, 1]));
    // It is also dialled after it has been forgotten as a peer.
    net.stop(1);
    net.with_node(0, |node, now| node.forget_peer(now, host_id(1)));
    net.machines[1].saved.peers = None;
    net.run_for(SECOND * 60);
    net.start(1);
    net.run_until(SECOND * 40, |net| net.is_mesh(&[0, 1]));
}

#[test]
fn wall_clock_jump_does_not_expire_peers() {
    let mut net = Net::running(2);
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1]));
    net.run_for(SECOND * 10);
    (0..2).for_each(|host| net.stop(host));
    net.start(0);
    net.run_for(SECOND * 3);
    net.machines[0].clock_skew = SECOND * 50 * 365 * 86400;
    net.run_for(SECOND * 60);
    assert!(net.node(0).cluster.membership.peers.contains_key(&host_id(1)));
    net.run_for(SECOND * 3700);
    assert!(
        !net.node(0).cluster.membership.peers.contains_key(&host_id(1)),
        "after an hour, it is"
    );
}

#[test]
fn clock_skew_between_peers_is_measured() {
    let mut net = Net::new(2);
    net.machines[1].clock_skew = Duration::from_mins(1);
    (0..2).for_each(|host| net.start(host));
    net.run_for(SECOND * 5);
    let skew = |net: &Net, host: usize| {
        net.node(host).cluster.membership.peers[&host_id(1 - host)].clock_skew.unwrap()
    };
    assert!((59_900..=60_100).contains(&skew(&net, 0)), "{}", skew(&net, 0));
    assert!((-60_100..=-59_900).contains(&skew(&net, 1)));
}

thread_local! {
    static CLOCK_LOG: RefCell<Vec<log::Level>> = const { RefCell::new(Vec::new()) };
}

/// Records the levels of the lines about clocks, for each test apart.
struct ClockLogger;

impl log::Log for ClockLogger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        if record.args().to_string().starts_with("the clock of node") {
            CLOCK_LOG.with_borrow_mut(|levels| levels.push(record.level()));
        }
    }

    fn flush(&self) {}
}

#[test]
fn a_wrong_clock_is_logged_at_both_ends_with_one_warning() {
    log::set_logger(&ClockLogger).unwrap();
    log::set_max_level(log::LevelFilter::Info);
    let mut net = Net::new(2);
    net.machines[1].clock_skew = Duration::from_mins(1);
    (0..2).for_each(|host| net.start(host));
    net.run_for(SECOND * 60);
    let mut levels = CLOCK_LOG.take();
    levels.sort_unstable();
    assert_eq!(levels, [log::Level::Warn, log::Level::Info]);
}

#[test]
fn two_clusters_refuse_to_merge() {
    let mut net = Net::new(4);
    for (host, cluster) in [(0, 1), (1, 2)] {
        let role = Role { zone: "z".to_owned(), capacity: Some(1 << 30), tags: vec![] };
        let cluster = mews_base::id::ClusterId([cluster; 16]);
        let layout = crate::node::layouts::encode_first_layout(host_id(host), role, cluster);
        net.machines[host].saved = SavedState {
            keyring: None,
            ban_marks: Vec::new(),
            layout: Some(layout),
            peers: None,
            synced_version: 1,
            has_lost_rows: false,
            has_blocks: false,
        };
    }
    // One fresh node beside each; by mistake, the first cluster is told of the second.
    net.machines[1].bootstrap.clear();
    net.machines[3].bootstrap = vec![Contact { id: None, address: "host-1:1".to_owned() }];
    net.machines[0].bootstrap = vec![Contact { id: None, address: "host-1:1".to_owned() }];
    (0..4).for_each(|host| net.start(host));
    net.run_for(SECOND * 30);
    for (host, other) in [(0, 1), (1, 0)] {
        let cluster = net.node(host).lineage().cluster();
        assert_eq!(cluster.unwrap().0[0], u8::try_from(host).unwrap() + 1);
        assert!(net.node(host).link_to(host_id(other)).is_none(), "not connected");
        assert!(net.node(host).view().peers.keys().all(|peer| *peer != host_id(other)));
        assert!(net.node(host).cluster.membership.peers[&host_id(other)].foreign_cluster.is_some());
    }
    let dials = net.dials;
    net.run_for(SECOND * 60);
    assert!(net.dials - dials < 20, "{} dials", net.dials - dials);
}

#[test]
#[ignore = "left to .ci/run"]
fn dials_to_the_own_address_back_off() {
    let mut net = Net::running(1);
    let address = net.machines[0].address.clone();
    let contact = || Contact { id: None, address: address.clone() };
    net.run_for(SECOND * 10);
    let before = net.dials;
    net.with_node(0, |node, now| node.connect(now, contact()));
    net.run_for(SECOND * 3600);
    assert!(net.dials <= before + 35, "{} dials in an hour", net.dials - before);
    let before = net.dials;
    net.run_for(SECOND * 3600);
    assert!(net.dials <= before + 24, "{} dials in an hour", net.dials - before);
    assert_eq!(net.node(0).view().peers.len(), 0);
}

#[test]
fn bootstrap_works_with_one_dns_name_for_all_nodes() {
    let mut net = Net::new(2);
    for machine in &mut net.machines {
        machine.bootstrap = vec![Contact { id: None, address: "all:1".to_owned() }];
    }
    // At first, each meets itself there.
    net.alias.1 = vec![0, 1, 0, 1, 1, 0];
    (0..2).for_each(|host| net.start(host));
    net.run_until(SECOND * 20, |net| net.is_mesh(&[0, 1]));
}

#[test]
fn node_never_dials_its_own_listen_address() {
    let mut net = Net::running(1);
    let own = "192.0.2.9:3901".to_owned();
    net.with_node(0, |node, _| node.set_listen_address(own.clone()));
    net.run_for(SECOND * 10);
    let before = net.dials;
    net.with_node(0, |node, now| node.connect(now, Contact { id: None, address: own.clone() }));
    net.run_for(SECOND * 120);
    assert_eq!(net.dials, before);
    let status = net.with_node(0, |node, now| node.status(now));
    assert!(status.nodes.iter().any(|node| node.address.is_some()));
}

#[test]
fn dials_to_a_peer_listed_at_the_own_address_back_off() {
    let mut net = Net::running(1);
    let address = net.machines[0].address.clone();
    net.run_for(SECOND * 10);
    let before = net.dials;
    net.with_node(0, |node, now| node.connect(now, Contact { id: Some(host_id(7)), address }));
    net.run_for(SECOND * 60);
    assert!(net.dials - before <= 8, "{} dials in a minute", net.dials - before);
    net.run_for(SECOND * 600);
    assert!(net.dials - before <= 60, "{} dials in eleven minutes", net.dials - before);
}

#[test]
fn reconnects_back_off_if_connections_drop_at_once() {
    let mut net = Net::new(2);
    net.machines[0].hangs_up = true;
    (0..2).for_each(|host| net.start(host));
    net.run_for(SECOND * 60);
    // Three dial loops: host 1 has a bootstrap address and a peer address, host 0 only a peer
    // address.
    assert!(net.dials <= 3 * 120, "{} dials in a minute", net.dials);
    net.machines[0].hangs_up = false;
    net.run_until(SECOND * 40, |net| net.is_mesh(&[0, 1]));
    net.run_for(SECOND * 60);
    net.set_cut(0, 1, true);
    net.set_cut(0, 1, false);
    let took = net.run_until(SECOND * 40, |net| net.is_mesh(&[0, 1]));
    assert!(took < SECOND, "a line that was good is tried at once: {took:?}");
}

#[test]
fn unresponsive_peers_do_not_starve_other_dials() {
    let mut net = Net::new(2);
    net.machines[1].bootstrap.clear();
    net.machines[0].bootstrap =
        vec![Contact { id: Some(host_id(1)), address: "host-1:1".to_owned() }];
    net.start(0);
    for hole in 1..=48 {
        // All their IDs sort before that of the real peer.
        let low = NodeId(std::array::from_fn(|at| if at == 31 { hole } else { 0 }));
        let contact = Contact { id: Some(low), address: format!("hole-{hole}:1") };
        net.with_node(0, |node, now| node.connect(now, contact));
    }
    net.run_for(SECOND * 300);
    net.start(1);
    net.run_until(SECOND * 120, |net| net.is_mesh(&[0, 1]));
}

#[test]
fn a_restart_right_after_a_peer_joins_keeps_its_address() {
    let mut net = Net::running(3);
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1, 2]));
    net.run_for(SECOND / 10);
    (0..2).for_each(|host| net.stop(host));
    net.start(1);
    assert!(!net.node(1).cluster.membership.peers[&host_id(2)].addresses.is_empty());
}

#[test]
fn a_restart_dials_the_address_that_has_worked_first() {
    let mut net = Net::running(2);
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1]));
    let outdated = Contact { id: Some(host_id(0)), address: "outdated:1".to_owned() };
    net.with_node(1, |node, now| node.connect(now, outdated));
    net.run_for(SECOND * 10);
    net.stop(1);
    // Now the other node rarely dials.
    net.run_for(SECOND * 300);
    net.machines[1].bootstrap.clear();
    net.start(1);
    net.run_until(SECOND / 10, |net| net.is_mesh(&[0, 1]));
}

#[test]
fn the_end_of_a_relayed_connection_causes_a_direct_attempt_at_once() {
    let mut net = Net::running(2);
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1]));
    net.set_cut(0, 1, true);
    net.run_for(SECOND * 300);
    let relayed = net.with_node(1, |node, now| {
        let links = &mut node.cluster.membership.links;
        let id = links.allocate_id();
        let mut link = Link::new(host_id(0), 1, true, "relay:1".to_owned(), now.mono);
        link.relay = Some(host_id(2));
        links.insert(id, link);
        id
    });
    net.set_cut(0, 1, false);
    net.with_node(1, |node, now| node.handle_link_down(now, relayed, "hung up"));
    net.run_until(SECOND / 10, |net| net.is_mesh(&[0, 1]));
}

#[test]
fn damaged_peers_file_is_ignored_and_replaced() {
    for damage in [&b""[..], b"\xff", b"\x01nonsense", b"\x02"] {
        let mut net = Net::new(2);
        net.machines[1].saved.peers = Some(damage.to_vec());
        (0..2).for_each(|host| net.start(host));
        net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1]));
        net.run_for(SECOND * 10);
        assert_ne!(net.machines[1].saved.peers.as_deref(), Some(damage));
        net.stop(1);
        net.machines[1].bootstrap.clear();
        net.start(1);
        net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1]));
    }
}

#[test]
fn peer_rtt_comes_from_the_connection_in_use() {
    let mut net = Net::new(2);
    // Each knows the other: both dial at once, and there are two connections.
    net.machines[0].bootstrap =
        vec![Contact { id: Some(host_id(1)), address: "host-1:1".to_owned() }];
    net.machines[1].bootstrap =
        vec![Contact { id: Some(host_id(0)), address: "host-0:1".to_owned() }];
    (0..2).for_each(|host| net.start(host));
    net.run_for(SECOND * 5);
    let rtt = |net: &Net| net.node(0).view().peers[&host_id(1)].rtt;
    assert_eq!(rtt(&net), Some(LATENCY * 2));
    let used = net.node(0).link_to(host_id(1)).unwrap();
    let links: Vec<_> =
        net.node(0).cluster.membership.links.of_peer(host_id(1)).map(|(link, _)| link).collect();
    assert_eq!(links.len(), 2);
    for link in links {
        let far = SECOND * if link == used { 1 } else { 2 };
        net.with_node(0, |node, now| node.record_rtt(now, link, far));
        assert!(rtt(&net) != Some(SECOND * 2));
    }
    net.run_for(SECOND * 30);
    assert_eq!(rtt(&net), Some(SECOND), "gossip that is faster changes nothing");
}
