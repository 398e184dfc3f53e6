//! Starts of nodes that have missed a ban, or have lost it.

use std::time::Duration;

use super::{
    forks::{heal, set_cut, start_cluster},
    layouts::apply_layout,
    net::{Net, host_id},
    trust::{ban_host, has_problem, is_alone},
};
use crate::{node::TrustCommand, problem::code};

const SECOND: Duration = Duration::from_secs(1);

/// Host 1 is off while host 0 bans host 2, whose thief then applies a layout.
fn ban_while_one_is_off() -> Net {
    let mut net = start_cluster(3, 3);
    net.run_for(SECOND * 10);
    net.stop(1);
    ban_host(&mut net, 0, 2, &[0, 1]).unwrap();
    apply_layout(&mut net, 2, &[1, 2], 2);
    net.run_for(SECOND * 100);
    net
}

/// Host 1 must neither admit the thief nor take its layout at any moment.
fn run_beside_thief(net: &mut Net) {
    for _ in 0..1000 {
        net.run_for(SECOND / 100);
        assert_eq!(net.node(1).link_to(host_id(2)), None);
        assert_eq!(net.node(1).lineage().version(), 2);
    }
}

#[test]
fn returning_node_hears_a_member_that_can_only_dial_in() {
    let mut net = ban_while_one_is_off();
    net.machines[0].drops_dials = true;
    net.start(1);
    run_beside_thief(&mut net);
    assert!(net.is_mesh(&[0, 1]));
}

#[test]
fn returning_node_obeys_no_rival_ban_until_the_operator_repeats_one() {
    let mut net = ban_while_one_is_off();
    ban_host(&mut net, 2, 0, &[1, 2]).unwrap();
    net.start(1);
    run_beside_thief(&mut net);
    assert!(is_alone(&net, 1) && has_problem(&net, 1, code::RIVAL_BAN));
    net.lose_power(1);
    set_cut(&mut net, &[0], &[1], true);
    net.start(1);
    run_beside_thief(&mut net);
    ban_host(&mut net, 1, 2, &[0, 1]).unwrap();
    heal(&mut net);
    assert!(net.is_mesh(&[0, 1]) && !has_problem(&net, 1, code::RIVAL_BAN));
    assert_eq!(net.node(0).lineage().version(), 2);
}

#[test]
#[ignore = "left to .ci/run"]
fn restart_does_not_reopen_rival_bans_that_the_operator_has_settled() {
    let mut net = start_cluster(4, 4);
    set_cut(&mut net, &[0], &[1, 2, 3], true);
    ban_host(&mut net, 0, 3, &[0, 1, 2]).unwrap();
    let members = (0..4).map(host_id).collect();
    let rival = TrustCommand::Ban { banned: [].into(), members };
    net.with_node(3, |node, now| node.control(now, rival)).unwrap();
    net.run_for(SECOND * 5);
    // Host 2 still has only the thief's ban when host 1 returns.
    set_cut(&mut net, &[1], &[2], true);
    ban_host(&mut net, 1, 3, &[0, 1, 2]).unwrap();
    net.run_for(SECOND * 5);
    net.stop(1);
    net.stop(3);
    heal(&mut net);
    net.start(1);
    heal(&mut net);
    assert!(net.is_mesh(&[0, 1, 2]) && !has_problem(&net, 1, code::RIVAL_BAN));
}

#[test]
fn gateway_holds_requests_back_during_its_hearing() {
    let mut net = start_cluster(3, 4);
    net.run_for(SECOND * 10);
    net.stop(2);
    net.stop(3);
    net.machines[2].drops_dials = true;
    net.start(3);
    net.run_for(SECOND);
    assert!(!net.node(3).is_ready(net.clock(3)));
    net.run_for(SECOND * 4);
    assert!(net.node(3).is_ready(net.clock(3)) && net.is_mesh(&[0, 1, 3]));
}

#[test]
fn start_waits_only_for_a_member_that_neither_answers_nor_refuses() {
    for is_silent in [false, true] {
        let mut net = start_cluster(3, 3);
        net.run_for(SECOND * 10);
        net.stop(1);
        net.stop(2);
        net.machines[2].drops_dials = is_silent;
        net.start(1);
        let time = net.run_until(SECOND * 5, |net| net.is_mesh(&[0, 1]));
        assert_eq!(time > SECOND / 10, is_silent, "{time:?}");
    }
}

#[test]
fn member_that_has_lost_its_keyring_admits_only_members() {
    let mut net = ban_while_one_is_off();
    net.start(1);
    run_beside_thief(&mut net);
    // The disks lack the mark of the ban, so the next start must save it.
    net.stop(1);
    net.machines[1].saved.ban_marks.clear();
    net.start(1);
    net.run_for(SECOND);
    net.stop(1);
    net.machines[1].saved.keyring = None;
    set_cut(&mut net, &[0], &[1], true);
    net.start(1);
    run_beside_thief(&mut net);
    assert!(has_problem(&net, 1, code::BAN_PENDING));
    heal(&mut net);
    assert!(net.is_mesh(&[0, 1]) && net.node(1).keyring() == net.node(0).keyring());
}

#[test]
fn advice_for_a_member_that_stays_away_names_the_old_secret_and_an_invitation() {
    let net = ban_while_one_is_off();
    let problems = net.node(0).status(net.clock(0)).list_problems();
    let advice = &problems.iter().find(|it| it.is(code::BAN_PENDING)).unwrap().advice;
    assert!(advice.contains("old rpc_secret") && advice.contains("mews node invite"), "{advice}");
}
