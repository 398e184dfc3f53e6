//! Nodes that others need in order to reach each other.

use mews_cluster::node::gossip::MovedPeer;

use super::*;

#[test]
fn the_only_relay_is_a_problem_and_two_forwarded_ports_are_none() {
    for (zones, open, needed) in [
        ("abc", &[0][..], Some("n0")),
        ("abc", &[0, 1], None),
        ("abcG", &[3], Some("n3")),
        ("abcGH", &[3, 4], None),
        ("abcGG", &[3, 4], Some("the zone G")),
    ] {
        let mut status = build_three_copies(zones);
        open_ports(&mut status, open);
        let message = get_health(&status).message;
        match needed {
            Some(name) => {
                assert!(
                    message.starts_with(&format!("Everything works, but not without {name}.")),
                    "{message}"
                );
                assert_eq!(list_codes(&status), ["only-relay"]);
            }
            None => assert!(message.starts_with("Everything is safe"), "{message}"),
        }
    }
}

/// Each move names the reporting node, the peer that has moved, and whether that peer has called.
fn report_moves(status: &mut Status, moves: &[(usize, usize, bool)]) {
    for &(node, peer, has_called) in moves {
        status.nodes[node].network.moved_peers.push(MovedPeer { peer: id(peer), has_called });
    }
}

#[test]
fn a_changed_address_is_a_problem_if_two_homes_would_depend_on_it() {
    for (zones, open, moves, is_problem) in [
        ("abc", &[0, 1][..], &[(2, 1, false)][..], true),
        ("abc", &[0, 1, 2], &[(2, 1, true)], false),
        ("abc", &[0, 1, 2], &[(2, 1, true), (1, 2, true)], true),
        ("abcG", &[0, 1, 3], &[(2, 1, false)], false),
        ("ab", &[0], &[(1, 0, false)], false),
    ] {
        let replication = zones.len().min(3).try_into().unwrap();
        let mut status = build_cluster(zones, Parameters { replication, ..Parameters::default() });
        open_ports(&mut status, open);
        report_moves(&mut status, moves);
        let has_problem = list_codes(&status).contains(&"only-relay".to_owned());
        assert_eq!(has_problem, is_problem, "{zones} {moves:?}");
        assert_eq!(status.find_needed_relays(), Default::default(), "plans judge the present");
    }
}

#[test]
fn accepting_a_changed_address_does_not_accept_an_only_relay() {
    let mut status = build_three_copies("abc");
    open_ports(&mut status, &[0, 1]);
    report_moves(&mut status, &[(2, 1, false)]);
    assert_eq!(status.assess_without(&[id(0)]).find_outage(), None, "a restart is allowed");
    let problem = status.list_problems().remove(0);
    status.accepted_problems.insert(problem.name(), problem.extent.unwrap());
    assert!(list_codes(&status).is_empty());
    open_ports(&mut status, &[0]);
    assert_eq!(list_codes(&status), ["only-relay"]);
}

#[test]
fn two_nodes_without_any_connection_make_the_third_one_needed() {
    let mut status = build_three_copies("abc");
    open_ports(&mut status, &[0]);
    status.nodes.iter_mut().for_each(|node| node.network.lines.retain(Line::is_direct));
    assert_eq!(list_codes(&status), ["only-relay"]);
}

#[test]
fn the_death_of_a_second_gateway_is_a_problem() {
    let mut status = build_three_copies("abcGH");
    open_ports(&mut status, &[3, 4]);
    status.nodes[4].up = false;
    let [cause] = &list_causes(&status)[..] else { panic!("one cause") };
    assert!(cause.summary.ends_with("The gateway n4 is down."), "{cause:?}");
}

#[test]
fn a_removed_node_is_not_given_away_while_it_is_the_only_relay() {
    for (open, is_spare) in [(&[3][..], false), (&[3, 0], true)] {
        let mut status = build_three_copies("abcd");
        open_ports(&mut status, open);
        let mut draft = status.lineage.draft_change(&remove_node(3)).expect("a layout");
        assert_eq!(status.review_draft(&mut draft), None);
        assert!(draft.plan.cautions[0].contains("reach each other only through"), "{open:?}");
        assert!(draft.plan.cautions[0].contains("needs a host name or a fixed IP address"));
        complete_change(&mut status, &remove_node(3));
        let node = cluster::get_status(&status).nodes.remove(3);
        assert_eq!(
            (node.may_be_switched_off, node.is_needed_as_relay),
            (Some(is_spare), !is_spare)
        );
    }
}

#[test]
fn a_removed_node_is_not_given_away_while_it_is_the_relay_to_a_draining_one() {
    let mut status = build_three_copies("aaabc");
    open_ports(&mut status, &[3]);
    complete_change(
        &mut status,
        &Change { roles: [(id(3), None), (id(4), None)].into(), ..Change::default() },
    );
    assert_eq!(cluster::get_status(&status).nodes[3].may_be_switched_off, Some(true));
    status.nodes[4].handed_over = None;
    let relay = cluster::get_status(&status).nodes.remove(3);
    assert_eq!((relay.may_be_switched_off, relay.is_needed_as_relay), (Some(false), true));
}

#[test]
fn a_removed_gateway_stays_needed_as_relay_while_no_request_works() {
    for (open, is_spare) in [(&[3][..], false), (&[3, 0], true)] {
        let mut status = build_three_copies("abcG");
        open_ports(&mut status, open);
        complete_change(&mut status, &remove_node(3));
        status.nodes[..3].iter_mut().for_each(|node| node.recovering = true);
        assert!(status.assess_without(&[]).find_outage().is_some());
        let gateway = cluster::get_status(&status).nodes.remove(3);
        assert_eq!(
            (gateway.may_be_switched_off, gateway.is_needed_as_relay),
            (Some(is_spare), !is_spare)
        );
    }
}

#[test]
fn only_one_of_two_removed_relays_is_given_away() {
    let mut status = build_three_copies("abcde");
    open_ports(&mut status, &[3, 4]);
    complete_change(
        &mut status,
        &Change { roles: [(id(3), None), (id(4), None)].into(), ..Change::default() },
    );
    let nodes = cluster::get_status(&status).nodes;
    let verdicts = [3, 4].map(|at| (nodes[at].may_be_switched_off, nodes[at].is_needed_as_relay));
    assert_eq!(verdicts, [(Some(true), false), (Some(false), true)]);
    assert!(status.list_problems().iter().any(|problem| problem.code == "only-relay"));
}

#[test]
fn the_removal_of_a_second_relay_takes_back_no_release() {
    for (first, second) in [(3, 4), (4, 3)] {
        let mut status = build_three_copies("abcde");
        open_ports(&mut status, &[3, 4]);
        complete_change(&mut status, &remove_node(first));
        assert!(status.can_release(id(first)));

        let mut draft = status.lineage.draft_change(&remove_node(second)).expect("a layout");
        assert_eq!(status.review_draft(&mut draft), None);
        let cautions = draft.plan.cautions.join(" ");
        assert!(cautions.contains(&format_id(id(second))), "{cautions}");
        complete_change(&mut status, &remove_node(second));
        assert_eq!([first, second].map(|node| status.can_release(id(node))), [true, false]);
    }
}

#[test]
fn a_node_that_never_had_a_role_is_not_given_away_while_it_is_the_relay_to_a_draining_one() {
    let mut status = build_three_copies("aaab");
    status.nodes.push(build_node(4));
    open_ports(&mut status, &[4]);
    complete_change(&mut status, &remove_node(3));
    assert!(status.can_release(id(4)));
    status.nodes[3].handed_over = None;
    assert!(!status.can_release(id(4)));
}

#[test]
fn the_status_names_a_removed_relay_that_only_a_draining_node_needs() {
    let mut status = build_three_copies("aaabG");
    open_ports(&mut status, &[4]);
    complete_change(&mut status, &remove_node(3));
    complete_change(&mut status, &remove_node(4));
    status.nodes[3].handed_over = None;
    assert!(!status.can_release(id(4)));
    assert!(status.list_problems().iter().any(|problem| problem.code == "only-relay"));
}

#[test]
fn the_only_relay_to_a_member_that_is_down_is_not_released() {
    let mut status = build_three_copies("aabG");
    open_ports(&mut status, &[3]);
    complete_change(&mut status, &remove_node(3));
    status.nodes[2].up = false;
    assert!(!status.can_release(id(3)));
    open_ports(&mut status, &[0, 3]);
    assert!(status.can_release(id(3)));
}

#[test]
fn a_draining_node_that_reaches_no_member_releases_no_gateway() {
    let mut status = build_three_copies("abcdG");
    complete_change(&mut status, &remove_node(0));
    complete_change(&mut status, &remove_node(4));
    status.nodes[0].handed_over = None;
    assert!(status.can_release(id(4)));
    for member in &mut status.nodes[1..4] {
        member.up = false;
    }
    assert!(!status.can_release(id(4)));
}

#[test]
fn a_dead_relay_is_the_cause_of_the_absences_behind_it() {
    for (zones, relay, has_restarted) in [("abcG", 3, false), ("abcG", 3, true), ("abc", 2, false)]
    {
        let mut status = build_three_copies(zones);
        open_ports(&mut status, &[relay]);
        for node in &mut status.nodes[1..] {
            node.up = false;
            if has_restarted {
                *node = NodeStatus {
                    id: node.id,
                    hostname: node.hostname.clone(),
                    ..NodeStatus::default()
                };
            }
        }
        let [cause] = &list_causes(&status)[..] else { panic!("{:?}", list_causes(&status)) };
        assert_eq!(cause.question, Some(format!("What has happened to n{relay}?")));
        assert!(cause.summary.contains("It is the relay to n1"), "{cause:?}");
    }
}
