//! Nodes of several releases, and the level of their cluster.

use std::{assert_matches, time::Duration};

use bytes::Bytes;
use mews_base::{
    level::{FULL_STOP_ADVICE, Level},
    time::Now,
};

use super::{
    layouts::{apply_layout, role_in_zone, start_quickstart_mesh},
    net::{Net, host_id},
};
use crate::{
    effect::PeerError,
    node::{
        PeerResponse,
        control::{self, CommandError},
        gossip::MissingBlocks,
        jobs::CatchUpState,
    },
    placement::lineage::Lineage,
    rpc::{self, Request},
};

const SECOND: Duration = Duration::from_secs(1);
const OLD_LEVEL: Level = Level::OLDEST_PEER;
/// The level of a release that is too old to be a peer.
const OUTDATED_LEVEL: Level = Level(OLD_LEVEL.0 - 1);
const NEW_LEVEL: Level = Level::CURRENT;

/// Machines with the previous release. The first three have a role.
fn start_old_cluster(count: usize) -> Net {
    let mut net = Net::new(count);
    for host in 0..count {
        net.machines[host].level = OLD_LEVEL;
        net.start(host);
    }
    let hosts: Vec<usize> = (0..count).collect();
    net.run_until(10 * SECOND, |net| net.is_mesh(&hosts));
    apply_layout(&mut net, 0, &[0, 1, 2], 2);
    net.run_for(10 * SECOND);
    net
}

fn install_release(net: &mut Net, hosts: &[usize], level: Level) {
    for host in hosts {
        net.stop(*host);
        net.machines[*host].level = level;
        net.start(*host);
        net.run_for(10 * SECOND);
    }
}

fn list_levels(net: &Net, hosts: &[usize]) -> Vec<Level> {
    hosts.iter().map(|host| net.node(*host).view().level).collect()
}

/// Why a host refuses an item of the new level.
fn read_refusal(net: &Net, host: usize) -> String {
    let checked = net.node(host).view().check_level(NEW_LEVEL);
    checked.expect_err("the level is too low").to_string()
}

fn name_host(host: usize) -> String {
    format!("host-{host} ({:.16})", host_id(host).to_string())
}

#[test]
fn a_new_cluster_has_the_level_of_its_nodes_with_its_first_layout() {
    let mut net = Net::running(3);
    net.run_until(10 * SECOND, |net| net.is_mesh(&[0, 1, 2]));
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    assert_eq!(net.node(0).lineage().level(), NEW_LEVEL);
}

#[test]
fn a_single_node_raises_its_level_at_its_start() {
    let mut net = Net::new(1);
    net.machines[0].level = OLD_LEVEL;
    net.start(0);
    apply_layout(&mut net, 0, &[0], 1);
    net.run_for(10 * SECOND);
    install_release(&mut net, &[0], NEW_LEVEL);
    assert_eq!(list_levels(&net, &[0]), [NEW_LEVEL]);
    install_release(&mut net, &[0], OLD_LEVEL);
    assert_eq!(list_levels(&net, &[0]), [OLD_LEVEL], "it can go back");
}

#[test]
fn level_rises_after_the_last_upgrade_and_survives_restarts() {
    let mut net = start_old_cluster(3);
    let saved = net.machines[0].saved.layout.clone();
    install_release(&mut net, &[0, 1], NEW_LEVEL);
    assert!(net.is_mesh(&[0, 1, 2]));
    assert_eq!(list_levels(&net, &[0, 1, 2]), [OLD_LEVEL; 3]);
    assert_eq!(net.machines[0].saved.layout, saved, "the previous release has the same bytes");
    let obstacle = format!("node {} runs {}; upgrade it first", name_host(2), OLD_LEVEL.release());
    let expected = format!("this feature needs {} on all nodes: {obstacle}", NEW_LEVEL.release());
    assert_eq!(read_refusal(&net, 0), expected);
    install_release(&mut net, &[2], NEW_LEVEL);
    assert_eq!(list_levels(&net, &[0, 1, 2]), [NEW_LEVEL; 3]);
    (0..3).for_each(|host| net.stop(host));
    net.start(1);
    assert_eq!(list_levels(&net, &[1]), [NEW_LEVEL]);
}

/// Three stopped machines with the previous release, whose layout files name an outdated level.
fn stop_outdated_cluster() -> Net {
    let mut net = start_old_cluster(3);
    for host in 0..3 {
        net.stop(host);
        let mut lineage = read_saved_lineage(&net, host);
        lineage.cap_levels(OUTDATED_LEVEL);
        net.machines[host].saved.layout = Some(lineage.encode());
    }
    net
}

fn read_saved_lineage(net: &Net, host: usize) -> Lineage {
    Lineage::decode(net.machines[host].saved.layout.as_deref().unwrap()).unwrap()
}

#[test]
fn node_with_an_outdated_level_works_only_with_its_own_release() {
    let mut net = stop_outdated_cluster();
    (0..3).for_each(|host| net.start(host));
    install_release(&mut net, &[0], NEW_LEVEL);
    let status = net.node(0).status(net.clock(0));
    for host in [1, 2] {
        assert_eq!(net.node(0).link_to(host_id(host)), None);
        let refusal = status.find_node(host_id(host)).unwrap().refusal.as_ref().unwrap();
        assert!(refusal.contains(OLD_LEVEL.release()) && refusal.ends_with(FULL_STOP_ADVICE));
    }
    let skip = control::SkipDead { version: 1, nodes: vec![host_id(2)], missing_data: true };
    let skipped = net.with_node(0, |node, now| node.control(now, skip));
    assert_matches!(skipped, Err(CommandError::RefusedMember(_)));
    install_release(&mut net, &[1, 2], NEW_LEVEL);
    assert_eq!(list_levels(&net, &[0, 1, 2]), [NEW_LEVEL; 3]);
}

#[test]
fn outdated_cluster_uses_the_previous_level_without_recording_it() {
    let mut net = stop_outdated_cluster();
    net.machines.iter_mut().for_each(|machine| machine.level = NEW_LEVEL);
    (0..2).for_each(|host| net.start(host));
    net.run_for(30 * SECOND);
    assert!(net.is_mesh(&[0, 1]));
    assert_eq!(list_levels(&net, &[0, 1]), [OLD_LEVEL; 2]);
    let saved = read_saved_lineage(&net, 0);
    assert_eq!([saved.level(), saved.required_level()], [OUTDATED_LEVEL; 2]);
    net.start(2);
    net.run_until(30 * SECOND, |net| list_levels(net, &[0, 1, 2]) == [NEW_LEVEL; 3]);
}

#[test]
fn first_layout_of_two_releases_has_the_level_of_the_older_one() {
    let mut net = Net::new(3);
    net.machines[2].level = OLD_LEVEL;
    (0..3).for_each(|host| net.start(host));
    net.run_until(10 * SECOND, |net| net.is_mesh(&[0, 1, 2]));
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    assert_eq!(net.node(0).lineage().level(), OLD_LEVEL);
}

#[test]
fn first_layout_with_an_absent_node_has_the_level_of_the_previous_release() {
    let mut net = Net::new(3);
    (0..2).for_each(|host| net.start(host));
    net.run_until(10 * SECOND, |net| net.is_mesh(&[0, 1]));
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    assert_eq!(net.node(0).lineage().level(), OLD_LEVEL);
    net.machines[2].level = OLD_LEVEL;
    net.start(2);
    net.run_until(30 * SECOND, |net| net.is_mesh(&[0, 1, 2]));
}

#[test]
fn node_that_is_down_blocks_the_level_upgrade() {
    let mut net = start_old_cluster(3);
    install_release(&mut net, &[0, 1], NEW_LEVEL);
    net.stop(0);
    install_release(&mut net, &[2], NEW_LEVEL);
    assert_eq!(list_levels(&net, &[1, 2]), [OLD_LEVEL; 2]);
    assert!(
        read_refusal(&net, 1).ends_with("is down; start it first"),
        "{}",
        read_refusal(&net, 1)
    );
    net.machines[0].level = OLD_LEVEL;
    net.start(0);
    net.run_until(10 * SECOND, |net| net.is_mesh(&[0, 1, 2]));
}

#[test]
fn node_of_an_older_active_layout_blocks_the_level_upgrade() {
    let mut net = start_old_cluster(3);
    net.machines[0].sync_hangs = true;
    apply_layout(&mut net, 0, &[0, 1], 2);
    net.run_for(SECOND);
    install_release(&mut net, &[0, 1], NEW_LEVEL);
    assert_eq!(net.node(0).lineage().active().count(), 2);
    assert!(read_refusal(&net, 0).contains(&name_host(2)));
}

/// A cluster whose third node was removed, and whose other nodes were upgraded.
fn remove_old_node() -> Net {
    let mut net = start_old_cluster(3);
    apply_layout(&mut net, 0, &[0, 1], 2);
    net.run_until(30 * SECOND, |net| net.node(0).lineage().oldest() == 2);
    install_release(&mut net, &[0, 1], NEW_LEVEL);
    net
}

#[test]
fn removed_node_blocks_the_level_upgrade_until_drained() {
    let mut net = remove_old_node();
    for host in [0, 1] {
        let none_missing = MissingBlocks { version: 2, ..MissingBlocks::default() };
        net.with_node(host, |node, _| node.cluster.membership.info.missing = Some(none_missing));
    }
    // It is up, so it comes back.
    net.with_node(0, |node, now| node.control(now, control::Forget(host_id(2)))).unwrap();
    net.run_for(10 * SECOND);
    assert!(read_refusal(&net, 0).contains(&name_host(2)));
    net.with_node(2, |node, _| node.cluster.membership.info.handed_over = Some(2));
    // Every sync of this network fails, and so begins the catching up again.
    for host in [0, 1].repeat(100) {
        net.with_node(host, |node, _| {
            node.cluster.membership.needs_sync = false;
            node.jobs.catch_up = CatchUpState::CaughtUp;
        });
        net.run_for(SECOND / 20);
    }
    assert_eq!(list_levels(&net, &[0, 1]), [NEW_LEVEL; 2]);
}

#[test]
#[ignore = "left to .ci/run"]
fn removed_down_node_blocks_the_level_upgrade_until_forgotten() {
    let mut net = remove_old_node();
    net.stop(2);
    net.run_for(3700 * SECOND);
    assert!(read_refusal(&net, 0).contains("mews node forget"), "{}", read_refusal(&net, 0));
    net.with_node(0, |node, now| node.control(now, control::Forget(host_id(2)))).unwrap();
    net.run_for(10 * SECOND);
    assert_eq!(list_levels(&net, &[0, 1]), [NEW_LEVEL; 2]);
}

#[test]
fn older_releases_are_disconnected_before_the_level_rises() {
    let mut net = start_old_cluster(4);
    install_release(&mut net, &[0, 1], NEW_LEVEL);
    // This node cannot save that the new level is required, so it stays connected to the node
    // without a role.
    net.machines[1].disk_fails = true;
    install_release(&mut net, &[2], NEW_LEVEL);
    let links = |net: &Net| [0, 1, 2].map(|host| net.node(host).link_to(host_id(3)).is_some());
    assert_eq!(
        (links(&net), list_levels(&net, &[0, 1, 2])),
        ([false, true, false], vec![OLD_LEVEL; 3])
    );
    net.machines[1].disk_fails = false;
    net.run_for(10 * SECOND);
    assert_eq!((links(&net), list_levels(&net, &[0, 1, 2])), ([false; 3], vec![NEW_LEVEL; 3]));
}

/// Starts a fresh machine with this level, and returns host 0's reason for refusing it.
fn try_to_join(net: &mut Net, host: usize, level: Level) -> String {
    net.machines[host].saved = Default::default();
    install_release(net, &[host], level);
    assert_eq!(net.node(0).link_to(host_id(host)), None);
    assert_eq!(net.node(host).lineage().version(), 0, "it has got no layout");
    let status = net.node(0).status(net.clock(0));
    let node = status.nodes.iter().find(|node| node.id == host_id(host)).unwrap();
    assert_eq!((node.up, node.level), (false, Some(level)));
    node.refusal.clone().unwrap()
}

#[test]
fn a_node_below_the_level_cannot_join_until_its_upgrade() {
    let mut net = start_quickstart_mesh(2);
    let reason = try_to_join(&mut net, 1, OLD_LEVEL);
    let needed = NEW_LEVEL.release();
    let old = OLD_LEVEL.release();
    let expected =
        format!("runs {old}, but this cluster needs {needed} or later; upgrade it first");
    assert_eq!(reason, format!("node {} {expected}", name_host(1)));
    let stage = control::Stage {
        roles: vec![(host_id(1), Some(role_in_zone(1)))],
        parameters: None,
        force: true,
    };
    let staged = net.with_node(0, |node, now| node.control(now, stage));
    assert_eq!(staged.unwrap_err(), CommandError::BelowLevel(reason));
    install_release(&mut net, &[1], NEW_LEVEL);
    assert!(net.is_mesh(&[0, 1]));
    assert_eq!(list_levels(&net, &[1]), [NEW_LEVEL]);
}

#[test]
fn node_without_a_layout_refuses_releases_before_the_previous_one() {
    let mut net = Net::running(2);
    let reason = try_to_join(&mut net, 1, OUTDATED_LEVEL);
    assert!(reason.contains(&format!("runs {}", OUTDATED_LEVEL.release())), "{reason}");
    install_release(&mut net, &[1], OLD_LEVEL);
    net.run_until(120 * SECOND, |net| net.is_mesh(&[0, 1]));
}

#[test]
fn only_gossip_passes_after_a_peer_has_gone_back_to_a_refused_release() {
    let mut node = crate::testing::create_single_node(Now::default());
    let now = Now::default();
    // As if its earlier process, of this release, had lost its power.
    node.accept_link(now, host_id(1), NEW_LEVEL.protocol(), "host:1".to_owned());
    assert!(node.link_to(host_id(1)).is_some());
    let link = node.accept_link(now, host_id(1), OLD_LEVEL.protocol(), "host:2".to_owned());
    assert_eq!(node.link_to(host_id(1)), None);
    let request = Request::Holds { blocks: Vec::new(), request: None };
    let served = node.serve_peer(now, link, rpc::encode_request(&request, Bytes::new()));
    let PeerResponse::Reply(reply) = served else { panic!("it has started a task") };
    assert_eq!(reply, rpc::encode_error(PeerError::Busy));
}
