//! The sentence of the health, for statuses that are made up.

use mews_cluster::view::{AccessRows, View};
use mews_cluster::{
    placement::layout::Role,
    problem::{Subject, code},
};

use super::{
    problems::{join_advice, lacking, three_nodes},
    *,
};
use crate::health::{get_health, health_line};

/// The first nodes of [`three_nodes`], each with a copy.
fn keep_nodes(count: u16) -> Status {
    let mut status = three_nodes();
    status.nodes.truncate(count.into());
    status.parameters.replication = count;
    let roles = status.nodes.iter().map(|node| (node.id, default_role(1 << 30))).collect();
    let layout = compute_layout(None, 1, roles, status.parameters.clone()).expect("a layout");
    status.lineage = Lineage::new(ClusterId([1; 16]), layout).into();
    status
}

fn start_check(node: &mut NodeStatus) {
    node.notices.may_lack_writes = true;
    node.network.is_comparing = true;
}

#[test]
fn health_message_says_what_works_with_how_many_copies_and_why() {
    type Change = fn(&mut [NodeStatus]);
    let cases: [(Change, &str); 9] = [
        (
            |_| (),
            "Everything is safe. Each object has 3 copies, in 3 zones, and any one of them may fail.",
        ),
        (|nodes| nodes[2].up = false, "Everything works, with 2 of 3 copies: shed is down."),
        (
            |nodes| nodes[2].missing = lacking(9),
            "Everything works, with 2 of 3 copies: shed is catching up.",
        ),
        (
            |nodes| start_check(&mut nodes[2]),
            "Everything works, with 2 of 3 copies, and 1 more being checked.",
        ),
        (
            |nodes| nodes[1].condition.failed = 1,
            "Objects can be read and written, with 3 copies: 1 recent request failed.",
        ),
        (
            |nodes| nodes[1].problems.push(code::PANIC.report(Subject::Node, "Seen.")),
            "Everything works, with 3 copies: cellar has a problem.",
        ),
        (|nodes| nodes[1].damaged_rows = 2, "Some objects cannot be read: cellar has a problem."),
        (
            |nodes| {
                for node in &mut nodes[1..] {
                    node.disk = Some(Space { total: 1 << 40, available: 0 });
                }
            },
            "Objects can be read, but not written: a disk on cellar is full, a disk on shed is \
             full.",
        ),
        (
            |nodes| nodes[1..].iter_mut().for_each(|node| node.up = false),
            "Nothing can be read or written: that needs 2 of 3 nodes, but cellar and shed are \
             down.",
        ),
    ];
    for (change, expected) in cases {
        let mut status = three_nodes();
        change(&mut status.nodes);
        assert_eq!(get_health(&status).message, expected);
    }
}

#[test]
fn one_of_two_nodes_is_called_read_only_and_keeps_its_status() {
    let mut status = keep_nodes(2);
    status.nodes[1].up = false;
    status.nodes[1].last_seen = Some(Timestamp(status.now.wall.0 - 49_000));
    let health = get_health(&status);
    assert_eq!(
        health.message,
        "Objects can be read, but not written: that needs 2 of 2 nodes, but cellar has been \
         down for 49 s."
    );
    assert_eq!(health.status.as_str(), "unavailable");
    assert!(!health_line(&status).0);
}

#[test]
fn copies_are_counted_against_the_wanted_ones() {
    let mut status = keep_nodes(1);
    let roles = [(ME, default_role(1 << 30))].into();
    let parameters = status.parameters.clone().with_wish(Parameters::default());
    let layout = compute_layout(None, 1, roles, parameters).expect("a layout");
    status.lineage = Lineage::new(ClusterId([1; 16]), layout).into();
    assert_eq!(get_health(&status).message, "Everything works, with 1 of 3 copies.");
}

#[test]
fn copies_that_are_being_checked_are_not_called_lost() {
    type Change = fn(&mut [NodeStatus]);
    let restart: Change = |nodes| nodes[2].missing = None;
    let fill_disk: Change = |nodes| nodes[2].missing = lacking(900);
    let upload_while_cut: Change = |nodes| {
        nodes[0].filled_version = 1;
        nodes[0].missing = lacking(2);
        nodes[2].up = false;
    };
    for (change, expected, unproven) in [
        (restart, "Everything works, and the copies are being checked.", 3),
        (
            fill_disk,
            "Everything works, with 2 of 3 copies: shed is catching up. The remaining copies are \
             being checked and may lack recent writes.",
            2,
        ),
        (upload_while_cut, "Everything works, with 2 of 3 copies: shed is down, attic is", 2),
    ] {
        let mut status = three_nodes();
        status.nodes.iter_mut().for_each(start_check);
        change(&mut status.nodes);
        let health = get_health(&status);
        assert!(health.message.starts_with(expected), "{}", health.message);
        assert_eq!(health.status.as_str(), "degraded");
        let answer = cluster::get_status(&status);
        assert_eq!(answer.complete_copies, Some(0), "a check proves nothing before its end");
        assert_eq!(answer.copies_being_checked, Some(unproven));
        let advice = join_advice(&status);
        assert!(advice.contains(&format!("and {unproven} are being checked.")), "{advice}");
        assert!(!advice.contains("known to"), "{advice}");
    }
}

#[test]
fn nodes_that_still_fill_are_not_said_to_be_checked() {
    let mut status = three_nodes();
    status.nodes[1].missing = lacking(900);
    status.nodes[2].recovering = true;
    let message = get_health(&status).message;
    assert!(message.starts_with("Everything works, with 1 of 3 copies: "), "{message}");
    assert!(join_advice(&status).contains("only 1 is known to be complete"));
}

#[test]
fn zone_is_named_once_all_of_its_nodes_are_down() {
    let mut status = three_nodes();
    let role = |zone: &str| Role { zone: zone.to_owned(), ..default_role(1 << 30) };
    let roles = status.nodes.iter().map(|node| node.id).zip(["home", "farm", "farm"].map(role));
    let layout = compute_layout(None, 1, roles.collect(), Parameters::default()).expect("a layout");
    status.lineage = Lineage::new(ClusterId([1; 16]), layout).into();
    for (node, end) in [(2, ": shed is down."), (1, "but the zone farm is down (2 nodes).")] {
        status.nodes[node].up = false;
        let message = get_health(&status).message;
        assert!(message.ends_with(end), "{message}");
    }
}

#[test]
fn probe_fails_while_the_node_refuses_requests_although_its_status_has_a_quorum() {
    let (node, status) = super::single_node();
    for (access_rows, is_ready) in
        [(AccessRows::Unconfirmed, true), (AccessRows::Unavailable, false)]
    {
        let view = View { access_rows, ..View::clone(node.view()) };
        assert_eq!(crate::health::answer_probe(&view, &status).0, is_ready);
    }
}
