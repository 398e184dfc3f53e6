//! Recoveries that call running nodes lost.

use std::time::Duration;

use mews_golden::search;

use super::{
    layouts::{
        apply_layout, recover_without, role_in_zone, start_quickstart_mesh, use_only_version,
    },
    net::{Net, host_id},
};
use crate::{
    node::control::{self, CommandError, DEAD_AFTER},
    placement::lineage::{ForkError, Resolution},
    problem::code,
};

const SECOND: Duration = Duration::from_secs(1);

/// Longer than any node waits before it adopts a recovery, with the time to reconnect.
const LONG: Duration = Duration::from_secs(110);

/// The first `storage` of `count` hosts have three copies, in layout version 2.
pub(super) fn start_cluster(storage: usize, count: usize) -> Net {
    let mut net = start_quickstart_mesh(count);
    apply_layout(&mut net, 0, &Vec::from_iter(0..storage), 3);
    net.run_until(SECOND * 20, |net| use_only_version(net, &Vec::from_iter(0..count), 2));
    net
}

pub(super) fn set_cut(net: &mut Net, one: &[usize], other: &[usize], is_cut: bool) {
    for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
        net.set_cut(a, b, is_cut);
    }
}

/// Host 2 is cut off from the other two, and continues alone with version 3.
fn recover_during_cut(net: &mut Net) {
    set_cut(net, &[0, 1], &[2], true);
    assert_eq!(recover_without(net, 2, &[0, 1]), Ok(3));
    net.run_for(SECOND * 5);
}

pub(super) fn heal(net: &mut Net) {
    net.cut_pairs.clear();
    net.run_for(LONG);
}

pub(super) fn start_fork() -> Net {
    let mut net = start_cluster(3, 3);
    recover_during_cut(&mut net);
    heal(&mut net);
    net
}

/// Asserts that each side is connected in itself, sends the others no requests, and reports them.
#[track_caller]
fn assert_forked(net: &Net, sides: &[&[usize]], versions: &[u64]) {
    for (side, version) in sides.iter().zip(versions) {
        assert!(net.is_mesh(side), "{side:?}");
        for host in *side {
            let node = net.node(*host);
            assert_eq!(node.lineage().version(), *version, "host {host}");
            let status = node.status(net.clock(*host));
            assert!(status.list_problems().iter().any(|it| it.is(code::FORK)), "host {host}");
            assert_eq!(status.fork.map(|it| it.sides.len()), Some(sides.len()), "host {host}");
            for other in sides.concat().into_iter().filter(|other| !side.contains(other)) {
                assert_eq!(node.link_to(host_id(other)), None, "{host} to {other}");
            }
        }
    }
}

fn resolve(net: &Net, at: usize, chosen: usize) -> Result<Resolution, ForkError> {
    find_fork(net.node(at)).expect("a fork").resolve(host_id(chosen))
}

fn apply(net: &mut Net, at: usize, resolution: Resolution) -> Result<(), CommandError> {
    let command = control::EndFork(resolution);
    net.with_node(at, |node, now| node.control(now, command)).map(drop)
}

pub(super) fn continue_with(net: &mut Net, at: usize, chosen: usize) {
    let resolution = resolve(net, at, chosen).unwrap();
    apply(net, at, resolution).unwrap();
}

/// Asserts that all running hosts use one layout, in which only these have roles.
#[track_caller]
fn assert_continued(net: &mut Net, members: &[usize], version: u64) {
    let running = (0..net.machines.len()).filter(|host| net.machines[*host].node.is_some());
    let running: Vec<usize> = running.collect();
    net.run_for(SECOND * 45);
    assert!(net.is_mesh(&running) && use_only_version(net, &running, version));
    for host in running {
        let node = net.node(host);
        assert_eq!(node.lineage(), net.node(members[0]).lineage(), "host {host}");
        assert_eq!(node.lineage().members(), members.iter().map(|it| host_id(*it)).collect());
        assert_eq!((find_fork(node), node.view().recovering), (None, false), "host {host}");
        assert_eq!(node.view().ring.forced_version(), version);
    }
}

fn find_fork(node: &crate::node::Node) -> Option<crate::placement::lineage::Fork> {
    node.cluster.layouts.find_fork(&node.cluster.membership)
}

#[test]
#[ignore = "left to .ci/run"]
fn either_side_continues_by_a_command_on_either_side() {
    for (at, chosen, members) in [(0, 1, &[0, 1][..]), (2, 0, &[0, 1]), (1, 2, &[2]), (2, 2, &[2])]
    {
        let mut net = start_fork();
        assert_forked(&net, &[&[0, 1], &[2]], &[2, 3]);
        let resolution = resolve(&net, at, chosen).unwrap();
        assert_eq!(apply(&mut net, at, resolution.clone()), Ok(()));
        assert!(apply(&mut net, at, resolution).is_err(), "a second time");
        assert_continued(&mut net, members, 4);
    }
}

#[test]
fn no_request_passes_while_the_sides_of_a_fork_connect() {
    let mut net = start_cluster(3, 3);
    recover_during_cut(&mut net);
    net.cut_pairs.clear();
    for _ in 0..10_000 {
        net.run_for(Duration::from_millis(4));
        assert!([0, 1].iter().all(|host| !net.node(2).cluster.membership.is_up(host_id(*host))));
    }
    assert_forked(&net, &[&[0, 1], &[2]], &[2, 3]);
}

#[test]
fn a_lost_node_gets_a_role_before_its_hand_over_only_by_force() {
    let mut net = start_fork();
    continue_with(&mut net, 0, 2);
    assert_continued(&mut net, &[2], 4);
    let stage = |net: &mut Net, force| {
        let roles = vec![(host_id(0), Some(role_in_zone(0)))];
        let stage = control::Stage { roles, parameters: None, force };
        net.with_node(2, |node, now| node.control(now, stage)).is_ok()
    };
    assert!(!stage(&mut net, false));
    let replace = control::Replace { old: host_id(2), new: host_id(0) };
    assert!(net.with_node(2, |node, now| node.control(now, replace)).is_err());
    assert!(stage(&mut net, true));

    net.with_node(0, |node, _| node.cluster.membership.info.handed_over = Some(4));
    net.run_for(SECOND * 30);
    assert!(stage(&mut net, false));
}

#[test]
fn a_node_that_yields_keeps_its_copies_until_the_cluster_has_as_many_as_before() {
    let mut net = start_fork();
    let roles = vec![(host_id(0), Some(role_in_zone(0)))];
    let stage = control::Stage { roles, parameters: None, force: false };
    let staged = net.with_node(2, |node, now| node.control(now, stage));
    assert_eq!(staged.err(), Some(CommandError::OtherSide(host_id(0))));
    continue_with(&mut net, 0, 2);
    assert_continued(&mut net, &[2], 4);
    for (hosts, is_left_out) in [(&[1, 2][..], true), (&[0, 1, 2], false)] {
        assert!(net.node(0).view().is_left_out);
        let version = apply_layout(&mut net, 2, hosts, hosts.len() as u16);
        net.run_until(SECOND * 30, |net| use_only_version(net, &[0, 1, 2], version));
        assert_eq!(net.node(0).view().is_left_out, is_left_out);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn a_lost_node_that_returns_alone_adopts_the_recovery_and_is_not_drained() {
    let mut net = start_cluster(3, 4);
    // It has had a quorum without the node that remains.
    net.stop(2);
    net.run_for(LONG);
    [0, 1].into_iter().for_each(|host| net.stop(host));
    net.start(2);
    assert_eq!(recover_without(&mut net, 2, &[0, 1]), Ok(3));
    net.start(0);
    net.run_for(DEAD_AFTER);
    assert_continued(&mut net, &[2], 3);
    // The second one is alone, too: the first has no role any more.
    net.start(1);
    net.run_for(DEAD_AFTER);
    assert_continued(&mut net, &[2], 3);
    for (hosts, is_drained) in [(&[2, 3][..], false), (&[1, 2, 3], true)] {
        let version = apply_layout(&mut net, 2, hosts, hosts.len() as u16);
        net.run_until(SECOND * 30, |net| use_only_version(net, &[0, 1, 2, 3], version));
        let mut status = net.node(2).status(net.clock(2));
        for node in &mut status.nodes {
            node.handed_over = Some(version);
            node.network.is_comparing = false;
            node.missing.get_or_insert_default().version = version;
        }
        let returned = status.nodes.iter().find(|node| node.id == host_id(0)).unwrap();
        assert_eq!(status.is_drained(returned), is_drained);
        assert_eq!(status.list_problems().iter().any(|it| it.is(code::SPARE_COPIES)), !is_drained);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn a_lost_node_is_not_drained_until_the_objects_of_another_one_are_complete() {
    let mut net = start_cluster(3, 5);
    [0, 1].into_iter().for_each(|host| net.stop(host));
    net.run_for(LONG);
    assert_eq!(recover_without(&mut net, 2, &[0, 1]), Ok(3));
    for host in [0, 1] {
        net.start(host);
        net.run_for(LONG);
        assert_continued(&mut net, &[2], 3);
    }
    let version = apply_layout(&mut net, 2, &[2, 3, 4], 3);
    net.run_until(SECOND * 30, |net| use_only_version(net, &[0, 1, 2, 3, 4], version));
    // The other node searches its rows, holds one back, and hands it over. Then a holder fetches
    // the block of that object.
    for (stage, has_handed_over, held, missing) in [
        ("searching", false, 0, 0),
        ("down while searching", false, 0, 0),
        ("holding", true, 1, 0),
        ("down while holding", true, 1, 0),
        ("fetching", true, 0, 1),
        ("complete", true, 0, 0),
    ] {
        let mut status = net.node(2).status(net.clock(2));
        for node in &mut status.nodes {
            let is_other = node.id == host_id(1);
            node.handed_over = (has_handed_over || !is_other).then_some(version);
            node.unconfirmed_rows = if is_other { held } else { 0 };
            node.network.is_comparing = false;
            let lacking = node.missing.get_or_insert_default();
            lacking.version = version;
            lacking.queued = if node.id == host_id(2) { missing } else { 0 };
        }
        if stage.starts_with("down") {
            status.gone_nodes.extend(status.nodes.extract_if(.., |node| node.id == host_id(1)));
        }
        let is_drained = status.is_drained(status.find_node(host_id(0)).unwrap());
        assert_eq!(is_drained, stage == "complete", "{stage}");
        let is_draining = status.list_problems().iter().any(|it| it.is(code::NODE_DRAINING));
        assert_eq!(is_draining, !is_drained && stage != "holding", "{stage}");
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn lost_nodes_that_start_seconds_apart_fork_and_remember_it() {
    let mut net = start_cluster(3, 3);
    [0, 1].into_iter().for_each(|host| net.stop(host));
    assert_eq!(recover_without(&mut net, 2, &[0, 1]), Ok(3));
    for host in [0, 1] {
        net.run_for(SECOND * 40);
        net.start(host);
    }
    net.run_for(LONG);
    assert_forked(&net, &[&[0, 1], &[2]], &[2, 3]);
    (0..3).for_each(|host| net.stop(host));
    [0, 2].into_iter().for_each(|host| net.start(host));
    net.run_for(LONG);
    assert_forked(&net, &[&[0], &[2]], &[2, 3]);
    // The decision also holds for the node that is down.
    continue_with(&mut net, 0, 2);
    assert_continued(&mut net, &[2], 4);
    net.start(1);
    assert_continued(&mut net, &[2], 4);
}

#[test]
#[ignore = "left to .ci/run"]
fn a_node_that_kept_a_quorum_refuses_the_recovery_while_its_partner_is_down() {
    let mut net = start_cluster(3, 3);
    recover_during_cut(&mut net);
    net.run_for(SECOND * 40);
    net.stop(1);
    heal(&mut net);
    assert_forked(&net, &[&[0], &[2]], &[2, 3]);
    assert_eq!(resolve(&net, 0, 1), Err(ForkError::NoSide(host_id(1))));
    net.start(1);
    net.run_for(LONG);
    assert_forked(&net, &[&[0, 1], &[2]], &[2, 3]);
}

#[test]
#[ignore = "left to .ci/run"]
fn layouts_that_the_majority_applied_meanwhile_stay_on_its_side() {
    let cases = [(1, 2, &[2][..]), (3, 0, &[0, 1, 3]), (3, 2, &[2]), (8, 0, &[0, 1, 3])];
    for (layouts, chosen, members) in cases.into_iter().take(search::size(2, cases.len())) {
        let mut net = start_cluster(3, 4);
        set_cut(&mut net, &[3], &[2], true);
        recover_during_cut(&mut net);
        for round in 0..layouts {
            let version = apply_layout(&mut net, 0, &[0, 1, 3], 3);
            let nodes = vec![host_id(2)];
            let skip = control::SkipDead { version, nodes, missing_data: true };
            let skipped = net.with_node(0, |node, now| node.control(now, skip));
            assert_eq!(skipped.is_ok(), round == 0);
            net.run_until(SECOND * 30, |net| use_only_version(net, &[0, 1, 3], version));
        }
        heal(&mut net);
        assert_forked(&net, &[&[0, 1, 3], &[2]], &[2 + layouts, 3]);
        continue_with(&mut net, 3, chosen);
        assert_continued(&mut net, members, 3 + layouts);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn three_nodes_that_each_recovered_alone_are_joined_by_one_command() {
    let mut net = start_cluster(3, 3);
    net.set_cut(0, 1, true);
    recover_during_cut(&mut net);
    assert_eq!(recover_without(&mut net, 0, &[1, 2]), Ok(3));
    assert_eq!(recover_without(&mut net, 1, &[0, 2]), Ok(3));
    heal(&mut net);
    assert_forked(&net, &[&[0], &[1], &[2]], &[3, 3, 3]);
    continue_with(&mut net, 0, 1);
    assert_continued(&mut net, &[1], 4);
}

#[test]
#[ignore = "left to .ci/run"]
fn opposite_decisions_leave_a_fork_that_the_next_one_ends() {
    for (chosen_at_0, chosen_at_2) in [(0, 2), (2, 0)] {
        let mut net = start_fork();
        continue_with(&mut net, 0, chosen_at_0);
        continue_with(&mut net, 2, chosen_at_2);
        net.run_for(LONG);
        assert!((0..3).all(|host| find_fork(net.node(host)).is_some()));
        continue_with(&mut net, 2, 0);
        assert_continued(&mut net, &[0, 1], 5);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn a_node_that_sees_both_sides_does_not_spread_the_recovery() {
    let mut net = start_cluster(3, 4);
    net.machines.extend(Net::new(5).machines.pop());
    recover_during_cut(&mut net);
    net.run_for(LONG);
    assert_eq!([0, 1, 3].map(|host| net.node(host).lineage().version()), [2; 3]);
    // A new node meets the recovery first.
    net.machines[4].bootstrap[0].address = "host-2:1".to_owned();
    set_cut(&mut net, &[4], &[0, 1, 3], true);
    net.start(4);
    net.run_for(SECOND * 10);
    heal(&mut net);
    assert_forked(&net, &[&[0, 1, 3], &[2, 4]], &[2, 3]);
    continue_with(&mut net, 4, 0);
    assert_continued(&mut net, &[0, 1], 4);
}

#[test]
#[ignore = "left to .ci/run"]
fn a_member_that_the_recovery_does_not_name_stays_with_its_quorum() {
    for (chosen, members) in [(2, &[0, 1, 2][..]), (4, &[3, 4])] {
        let mut net = start_cluster(5, 5);
        set_cut(&mut net, &[0, 1, 2], &[3, 4], true);
        assert_eq!(recover_without(&mut net, 3, &[0, 1]), Ok(3));
        net.run_for(SECOND * 5);
        heal(&mut net);
        assert_forked(&net, &[&[0, 1, 2], &[3, 4]], &[2, 3]);
        continue_with(&mut net, 2, chosen);
        assert_continued(&mut net, members, 4);
    }
}

#[test]
fn the_remaining_nodes_adopt_a_recovery_without_an_interruption() {
    let mut net = start_cluster(5, 5);
    [3, 4].into_iter().for_each(|host| net.stop(host));
    net.run_for(LONG);
    assert_eq!(recover_without(&mut net, 1, &[3, 4]), Ok(3));
    net.run_until(SECOND * 10, |net| {
        assert!(net.is_mesh(&[0, 1, 2]) && (0..3).all(|host| find_fork(net.node(host)).is_none()));
        use_only_version(net, &[0, 1, 2], 3)
    });
}

#[test]
fn a_recovery_at_a_node_without_a_role_is_adopted_although_another_member_is_down() {
    let mut net = start_cluster(4, 5);
    [2, 3].into_iter().for_each(|host| net.stop(host));
    net.run_for(LONG);
    assert_eq!(recover_without(&mut net, 4, &[3]), Ok(3));
    net.run_until(SECOND * 10, |net| {
        assert!([0, 1, 4].iter().all(|host| find_fork(net.node(*host)).is_none()));
        [0, 1].iter().all(|host| net.node(*host).lineage().version() == 3)
    });
}

#[test]
#[ignore = "left to .ci/run"]
fn a_quorum_waits_before_it_adopts_the_recovery_of_a_member_that_was_cut_off() {
    let mut net = start_cluster(4, 5);
    net.stop(3);
    set_cut(&mut net, &[0, 1], &[2, 4], true);
    net.run_for(LONG);
    assert_eq!(recover_without(&mut net, 2, &[3]), Ok(3));
    net.run_for(SECOND * 10);
    // Only the node without a role brings the recovery.
    net.stop(2);
    net.cut_pairs.clear();
    net.run_until(LONG, |net| find_fork(net.node(0)).is_some());
    net.run_until(LONG, |net| net.node(0).lineage().version() == 3);
}
