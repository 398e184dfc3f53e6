//! What the status promises, and what its plans and remedies risk, for statuses that are made up.

mod namesakes;
mod relays;

use mews_admin_api::api::{self, ChoiceKind};
use mews_cluster::{
    node::{
        gossip::Line,
        layouts::growth::{Growth, Newcomer, plan_join},
    },
    placement::{layout::Redundancy, lineage::Change, trackers::Step},
    problem::format_id,
};

use super::{
    problems::lacking,
    remedies::{change_lineage, finish_change, list_causes, list_choices},
    *,
};
use crate::{
    health::get_health,
    remedy::{self, removal::choose_change},
};

/// Node 0 is the queried one.
fn id(number: usize) -> NodeId {
    NodeId([0x11 + number as u8; 32])
}

fn build_node(number: usize) -> NodeStatus {
    NodeStatus {
        id: id(number),
        up: true,
        hostname: Some(format!("n{number}")),
        version: Some("0.6.0".to_owned()),
        disk: Some(Space { total: 1 << 40, available: 1 << 39 }),
        missing: lacking(0),
        ..NodeStatus::default()
    }
}

/// A healthy cluster with one node for each letter, which is its zone. Capitals are gateways.
fn build_cluster(zones: &str, parameters: Parameters) -> Status {
    let build_role = |zone: char| Role {
        zone: zone.to_string(),
        capacity: zone.is_lowercase().then_some(1 << 40),
        tags: Vec::new(),
    };
    let roles = zones.chars().enumerate().map(|(number, zone)| (id(number), build_role(zone)));
    let layout = compute_layout(None, 1, roles.collect(), parameters.clone()).expect("a layout");
    let mut lineage = Lineage::new(ClusterId([1; 16]), layout);
    finish_change(&mut lineage);
    let nodes = (0..zones.len()).map(build_node).collect();
    Status { node: id(0), lineage: lineage.into(), parameters, nodes, ..single_node().1 }
}

fn build_three_copies(zones: &str) -> Status {
    build_cluster(zones, Parameters::default())
}

/// Only the `open` nodes accept connections from other zones. The first of them relays all other
/// pairs.
fn open_ports(status: &mut Status, open: &[usize]) {
    let lineage = Arc::clone(&status.lineage);
    let find_zone = |number| lineage.role(id(number)).map(|role| &role.zone);
    let count = status.nodes.len();
    for (own, node) in status.nodes.iter_mut().enumerate() {
        let build_line = |peer: usize| {
            let is_direct =
                open.contains(&own) || open.contains(&peer) || find_zone(own) == find_zone(peer);
            let relay = if is_direct { None } else { Some(id(open[0])) };
            Line {
                peer: id(peer),
                rtt_micros: Some(30_000),
                rate: None,
                relay,
                missed_bytes: 0,
                is_yielding: false,
            }
        };
        node.network.lines = (0..count).filter(|peer| *peer != own).map(build_line).collect();
    }
}

/// Applies a change, and lets all nodes finish it.
fn complete_change(status: &mut Status, change: &Change) {
    change_lineage(status, |lineage| {
        let draft = lineage.draft_change(change).expect("a layout");
        lineage.apply(draft, ClusterId::default(), Timestamp(1)).expect("the next version");
        finish_change(lineage);
    });
    let version = status.lineage.version();
    status.parameters = status.lineage.current().expect("a layout").parameters.clone();
    status.nodes.retain(|node| !change.lost.contains(&node.id));
    for node in &mut status.nodes {
        node.missing = Some(MissingBlocks { version, ..MissingBlocks::default() });
        node.handed_over = Some(version);
    }
}

fn lose_node(number: usize) -> Change {
    Change { lost: vec![id(number)], ..Change::default() }
}

fn remove_node(number: usize) -> Change {
    Change { roles: [(id(number), None)].into(), ..Change::default() }
}

fn list_codes(status: &Status) -> Vec<String> {
    status.list_problems().into_iter().map(|problem| problem.code).collect()
}

#[test]
fn a_staged_change_that_has_no_layout_is_not_offered() {
    let chosen = Parameters { primary_zone: Some("a".to_owned()), ..Parameters::default() };
    let mut status = build_cluster("aab", chosen.clone());
    change_lineage(&mut status, |lineage| {
        let two_copies = Parameters { replication: 2, ..chosen };
        lineage.stage_parameters(two_copies, Timestamp(1)).expect("valid parameters");
    });
    let remedy = cluster::get_status(&status).problems.remove(0).remedy.expect("a remedy");
    assert_eq!(list_choices(&remedy), ["revert", "leave"]);
}

#[test]
fn status_of_a_minority_claims_all_data_or_none() {
    let primary = Parameters { primary_zone: Some("a".to_owned()), ..Parameters::default() };
    for (mut status, readable) in
        [(build_three_copies("aabbb"), 0), (build_cluster("aabbb", primary), 256)]
    {
        status.nodes[2..].iter_mut().for_each(|node| node.up = false);
        assert_eq!(status.assess().readable, readable);
        assert_eq!(get_health(&status).partitions_quorum, readable);
    }
}

#[test]
fn majority_without_a_write_quorum_cannot_change_buckets() {
    let primary = Parameters { primary_zone: Some("b".to_owned()), ..Parameters::default() };
    let mut status = build_cluster("aaabb", primary);
    status.nodes[3..].iter_mut().for_each(|node| node.up = false);
    let availability = status.assess();
    assert!(availability.can_change_settings && !availability.can_change_buckets);
}

fn find_remedy_of(status: &Status, code: &str) -> api::RemedyResp {
    let problem = cluster::get_status(status).problems.into_iter().find(|it| it.code == code);
    problem.and_then(|problem| problem.remedy).expect("the problem, with a remedy")
}

#[test]
fn a_change_that_would_stop_writes_is_not_offered() {
    let mut status = build_three_copies("abc");
    change_lineage(&mut status, |lineage| {
        let two_copies = Parameters { replication: 2, ..Parameters::default() };
        lineage.stage_parameters(two_copies, Timestamp(1)).expect("valid parameters");
    });
    let remedy = find_remedy_of(&status, "staged-layout");
    assert_eq!(list_choices(&remedy), ["apply", "revert", "leave"]);
    status.nodes[2].disk = Some(Space { total: 1 << 40, available: 0 });
    let remedy = find_remedy_of(&status, "staged-layout");
    assert_eq!(list_choices(&remedy), ["revert", "leave"]);
    assert!(remedy.step.contains("writes fail until the disks of n2"), "{}", remedy.step);
}

#[test]
fn held_rows_are_offered_for_restoration_only_if_that_can_work() {
    use mews_cluster::node::gossip::DoubtState;
    let mut status = build_three_copies("abc");
    status.nodes[1].unconfirmed_rows = 1;
    let cases: [(DoubtState, &[&str]); 3] = [
        (DoubtState::Open, &["restore", "export", "discard", "leave"]),
        (DoubtState::Growing, &[]),
        (DoubtState::Unrestorable, &["export", "discard", "leave"]),
    ];
    for (doubt, choices) in cases {
        status.nodes[1].notices.doubt = doubt;
        assert_eq!(list_choices(&find_remedy_of(&status, "held-rows")), choices, "{doubt:?}");
    }
}

#[test]
fn lost_objects_are_not_asked_about_while_their_node_syncs() {
    let mut status = build_three_copies("abc");
    change_lineage(&mut status, |lineage| {
        let draft = lineage.draft_change(&Change::default()).expect("a layout");
        lineage.apply(draft, ClusterId::default(), Timestamp(1)).expect("the next version");
    });
    status.nodes[1].missing = Some(MissingBlocks { version: 2, failed: 1, ..Default::default() });
    assert_eq!(find_remedy_of(&status, "failed-blocks").kind, api::RemedyKind::Wait);
    change_lineage(&mut status, finish_change);
    assert_eq!(find_remedy_of(&status, "failed-blocks").kind, api::RemedyKind::Question);
}

#[test]
fn the_status_says_safe_only_if_each_node_and_each_zone_may_fail() {
    let copies = |replication| Parameters { replication, ..Parameters::default() };
    for (zones, replication, expected) in [
        (
            "abc",
            3,
            "Everything is safe. Each object has 3 copies, in 3 zones, and any one of them may fail.",
        ),
        (
            "aabc",
            3,
            "Everything is safe. Each object has 3 copies, in 3 zones, and any one of them may fail. \
             Without the zone a, buckets and keys cannot be changed.",
        ),
        (
            "aaa",
            3,
            "Everything works. Each object has 3 copies, all in the zone a, and any one node may fail.",
        ),
        (
            "aab",
            3,
            "Everything works, but not without the zone a. Each object has 3 copies, in 2 zones, and \
             any one node may fail.",
        ),
        (
            "ab",
            2,
            "Everything works, but not without n0 or n1. Each object has 2 copies, in 2 zones.",
        ),
        ("ab", 1, "Everything works. Each object has 1 copy, on 1 of 2 nodes."),
    ] {
        let status = build_cluster(zones, copies(replication));
        let health = get_health(&status);
        assert_eq!(health.message, expected);
        assert_eq!(health.survival.expect("healthy").is_safe, expected.contains("is safe"));
        assert_eq!(list_codes(&status), [""; 0], "the operator has chosen this");
    }
}

#[test]
fn the_status_says_that_near_nodes_without_named_zones_seem_to_be_in_one_place() {
    // The zones are a, b and c. The first nodes are in one network.
    for (names, near, address, expected) in [
        ("abc", 3, "10.0.0.1:1", Some("a, b, c")),
        ("abc", 2, "10.0.0.1:1", Some("a, b")),
        ("abc", 0, "127.0.0.1:1", Some("a, b, c")),
        ("abc", 0, "10.0.0.1:1", None),
        ("xyz", 3, "127.0.0.1:1", None),
    ] {
        let mut status = build_three_copies("abc");
        open_ports(&mut status, &[0, 1, 2]);
        for (node, name) in status.nodes.iter_mut().zip(names.chars()) {
            node.hostname = Some(name.to_string());
            node.address = Some(address.to_owned());
        }
        let lines = status.nodes[..near].iter_mut().flat_map(|node| &mut node.network.lines);
        lines.filter(|line| line.peer < id(near)).for_each(|line| line.rtt_micros = Some(300));
        let message = get_health(&status).message;
        let doubt = message.split_once(". The nodes ").map(|(_, doubt)| doubt.to_owned());
        let end = "seem to be in one place, so they may fail together.";
        assert_eq!(doubt, expected.map(|names| format!("{names} {end}")), "{message}");
        let verdict = match expected {
            Some(_) => "Everything is safe if the zones fail independently. ",
            None => "Everything is safe. ",
        };
        assert!(message.starts_with(verdict), "{message}");
        assert_eq!(list_codes(&status), [""; 0]);
    }
}

#[test]
fn an_accepted_weakness_is_no_problem_and_not_safe_until_it_changes() {
    let mut status = build_three_copies("abc");
    open_ports(&mut status, &[0]);
    assert_eq!(list_choices(&list_causes(&status)[0]), ["leave", "accept"]);
    let problem = status.list_problems().remove(0);
    status.accepted_problems.insert(problem.name(), problem.extent.expect("acceptable"));
    let answer = cluster::get_status(&status);
    assert_eq!((answer.problems.len(), answer.accepted_problems.len()), (0, 1));
    assert!(get_health(&status).message.starts_with("Everything works, but not without n0."));
    open_ports(&mut status, &[1]);
    assert_eq!(list_codes(&status), ["only-relay"]);
}

#[test]
fn an_acceptance_reaches_the_other_nodes_with_or_without_a_role() {
    let layout = mews_core::testing::cluster::build_layout(1, 3, |_| vec![0, 1, 2]);
    let cluster = &mut Cluster::new(4, &layout);
    assert!(!cluster.hosts[3].view_mut().has_role());
    let acceptance =
        crate::accepted::Acceptance { problem: "p".to_owned(), extent: "e".to_owned() };
    let accept = |cx| async move { crate::accepted::accept_problem(&cx, &acceptance).await };
    cluster.run_flow(0, accept).expect("all nodes are up");
    for host in [1, 3] {
        let accepted = cluster.run_flow(host, |cx| async move {
            let mut status = build_three_copies("abc");
            open_ports(&mut status, &[0]);
            crate::accepted::add_accepted(&cx, &mut status).await;
            status.accepted_problems
        });
        assert_eq!(accepted, [("p".to_owned(), "e".to_owned())].into(), "host {host}");
    }
}

#[test]
fn a_lost_zone_is_a_problem_that_a_reinstalled_node_ends() {
    for redundancy in [Redundancy::AtLeast(2), Redundancy::Maximum] {
        let mut status = build_cluster("aaab", Parameters { redundancy, ..Parameters::default() });
        complete_change(&mut status, &lose_node(3));
        let [gap] = &list_causes(&status)[..] else { panic!("one cause") };
        assert_eq!(
            gap.summary,
            "All copies are in the zone a. The cluster is configured for 2 zones."
        );
        assert_eq!(list_choices(gap), ["invite", "accept", "leave"]);
        assert!(get_health(&status).message.starts_with("Everything works. "));
        status.nodes.push(build_node(7));
        assert_eq!(list_causes(&status)[0].choices[0].label, "Redistribute the copies across n7");
    }
}

#[test]
fn a_staged_node_that_is_down_does_not_occupy_a_lost_zone() {
    let mut status = build_three_copies("aaab");
    complete_change(&mut status, &lose_node(3));
    let role = Role { zone: "b".to_owned(), capacity: Some(1 << 40), tags: Vec::new() };
    change_lineage(&mut status, |it| it.stage_role(id(6), Some(role), Timestamp(9)).unwrap());
    status.nodes.push(build_node(6));
    let find_zone = |status: &Status| {
        let vacancy = mews_cluster::node::layouts::spare::find_vacancy(status, &build_node(7));
        vacancy.map(|(_, role)| role.zone)
    };
    assert_eq!(find_zone(&status), None);
    status.nodes.last_mut().unwrap().up = false;
    assert_eq!(find_zone(&status).as_deref(), Some("b"));
}

#[test]
fn a_staged_move_that_fills_the_primary_zone_is_offered_instead_of_an_invitation() {
    let chosen = Parameters { primary_zone: Some("a".to_owned()), ..Parameters::default() };
    for (zone, choices) in
        [("a", &["apply", "revert", "accept", "leave"][..]), ("d", &["invite", "accept", "leave"])]
    {
        let mut status = build_cluster("aabc", chosen.clone());
        complete_change(&mut status, &lose_node(1));
        let role = Role { zone: zone.to_owned(), capacity: Some(1 << 40), tags: Vec::new() };
        change_lineage(&mut status, |it| it.stage_role(id(2), Some(role), Timestamp(9)).unwrap());
        assert_eq!(list_choices(&find_remedy_of(&status, "missing-zones")), choices);
    }
}

#[test]
fn a_successor_inherits_the_zone_and_takes_the_share_directly() {
    for zones in ["aab", "aabc"] {
        let mut status = build_three_copies(zones);
        status.nodes[1].up = false;
        let may_wait = list_choices(&list_causes(&status)[0]).contains(&"invite");
        assert_eq!(may_wait, zones.len() > 3, "only then would the survivors get its share");
        status.nodes.extend([build_node(7), build_node(8)]);
        let removal = remedy::removal::Removal {
            node: id(1),
            is_destroyed: true,
            is_replaced: true,
            is_stolen: false,
        };
        let roles = choose_change(&status, removal).roles;
        let zones: Vec<&str> = roles.values().flatten().map(|role| role.zone.as_str()).collect();
        assert_eq!(zones, ["a"]);
    }
}

#[test]
fn a_leaving_node_is_offered_again_while_copies_are_missing() {
    let mut status = build_three_copies("abc");
    complete_change(&mut status, &remove_node(2));
    let [gap] = &list_causes(&status)[..] else { panic!("one cause") };
    let take_back = gap.choices.iter().find(|choice| choice.kind == ChoiceKind::TakeBack);
    assert_eq!(take_back.expect("an offer").label, "Keep n2 after all");
}

#[test]
fn a_removed_node_serves_the_undo_until_the_other_trashes_cover_the_period() {
    let day = std::time::Duration::from_hours(24);
    let start = mews_base::time::Timestamp(1_700_000_000_000);
    let mut status = build_three_copies("abcd");
    complete_change(&mut status, &remove_node(3));
    status.nodes.iter_mut().for_each(|it| it.notices.holds.trash_since = Some(start.after(day)));
    assert!(crate::undo::date_former_holders(&status, 4 * day).is_empty());
    status.nodes[3].notices.holds.trash_since = Some(start);
    let until = mews_base::date::to_iso8601(start.after(5 * day));
    let dates = crate::undo::date_former_holders(&status, 4 * day);
    assert_eq!(dates, [(id(3).to_string(), until)].into());
}

#[test]
fn the_only_copy_is_spread_only_on_request() {
    let mut status = build_cluster("a", Parameters { replication: 1, ..Parameters::default() });
    for number in [1, 2] {
        status.nodes.push(build_node(number));
        let role = Role { zone: number.to_string(), ..default_role(1 << 40) };
        change_lineage(&mut status, |it| {
            it.stage_role(id(number), Some(role), Timestamp(9)).unwrap()
        });
    }
    let newcomer = Newcomer { id: id(2), predecessor: Some(id(9)), has_blocks: false };
    assert_eq!(plan_join(&status, newcomer, Some(0)), Ok(Growth::NotAutomatic));
    let [cause] = &list_causes(&status)[..] else { panic!("one cause") };
    assert_eq!(cause.choices[0].label, "Use n1, n2, for 3 copies");
    assert!(cause.choices[1].label.ends_with("any disk failure loses data"), "{cause:?}");
}

#[test]
fn the_answer_to_a_staged_change_does_not_lower_the_wanted_copies() {
    let mut status = build_three_copies("abc");
    complete_change(&mut status, &Change { lost: vec![id(1), id(2)], ..Change::default() });
    status.nodes.push(build_node(3));
    for number in [0, 3] {
        let role = Role { zone: number.to_string(), ..default_role(1 << 40) };
        change_lineage(&mut status, |it| {
            it.stage_role(id(number), Some(role), Timestamp(9)).unwrap()
        });
    }
    assert_eq!(list_choices(&find_remedy_of(&status, "staged-layout")), ["revert", "leave"]);
}

#[test]
fn a_voluntary_change_that_would_stop_writes_is_refused() {
    let two_copies = Change { copies: Some(2), wanted_copies: Some(2), ..Change::default() };
    let mut status = build_three_copies("abc");
    status.nodes[2].up = false;
    let mut loss = status.lineage.draft_change(&lose_node(2)).expect("a layout");
    assert_eq!(status.review_draft(&mut loss), None);
    for change in [two_copies, remove_node(1)] {
        let status = status.clone();
        let planned = Cluster::replicated(1).run_flow(0, move |cx| async move {
            let draft = status.lineage.draft_change(&change);
            remedy::copies::plan_layout(&cx, &status, draft).await.map(drop)
        });
        let refusal = planned.expect_err("it needs n2").message;
        assert!(refusal.contains("writes fail until n2 is back"), "{refusal}");
    }
}

#[test]
fn a_remedy_does_not_stop_a_second_node() {
    let find_advice = |status: &Status| {
        let mut problems = cluster::get_status(status).problems.into_iter();
        let api::ProblemResp { advice, remedy, .. } =
            problems.find(|it| it.code == "damaged-rows").unwrap();
        assert_eq!(advice, remedy.unwrap().step);
        advice
    };
    let mut status = build_three_copies("abc");
    status.nodes[1].damaged_rows = 2;
    assert!(
        find_advice(&status).ends_with("stop n1, run `mewsd salvage` there, and start it again.")
    );
    status.nodes[2].up = false;
    assert!(find_advice(&status).starts_with("Keep n1 running and start n2 first"));
}

#[test]
fn the_full_disk_of_a_node_that_waits_for_data_is_a_warning() {
    let mut status = build_three_copies("abc");
    let disk = Some(Space { total: 1 << 40, available: 0 });
    status.nodes.push(NodeStatus { disk, ..build_node(3) });
    let list_full_disks = |status: &Status| {
        let full = status.list_problems().into_iter().filter(|it| it.code == "disk-full");
        Vec::from_iter(full.map(|problem| (problem.node, problem.severity)))
    };
    let expected = [(Some(id(3)), mews_cluster::problem::Severity::Warning)];
    assert_eq!(list_full_disks(&status), expected, "a spare node");
    let stage = |status: &mut Status, capacity, at| {
        let role = Role { zone: "d".to_owned(), capacity, tags: Vec::new() };
        change_lineage(status, |lineage| lineage.stage_role(id(3), Some(role), at).unwrap());
    };
    stage(&mut status, Some(1 << 40), Timestamp(1));
    assert_eq!(list_full_disks(&status), expected, "a staged storage node");
    stage(&mut status, None, Timestamp(2));
    assert_eq!(list_full_disks(&status), [], "a staged gateway");
}

#[test]
fn a_node_without_a_role_that_reaches_no_member_does_not_ask_to_give_them_up() {
    let mut status = build_three_copies("abc");
    status.nodes.push(build_node(3));
    status.node = id(3);
    status.nodes[0].up = false;
    assert_eq!(find_remedy_of(&status, "node-down").kind, api::RemedyKind::Question);
    status.nodes[1].up = false;
    status.nodes[2].up = false;
    let remedy = find_remedy_of(&status, "node-down");
    assert_eq!(remedy.kind, api::RemedyKind::Outside);
    assert!(remedy.step.contains("`mews node connect HOST:PORT`"), "{}", remedy.step);
}

#[test]
fn roles_that_no_earlier_member_knows_leave_a_node_stranded() {
    let mut status = build_three_copies("abc");
    status.nodes.iter_mut().for_each(|node| node.up = false);
    status.nodes.extend([build_node(3), build_node(4)]);
    status.node = id(3);
    change_lineage(&mut status, |lineage| {
        for node in [id(3), id(4)] {
            let role = Role { zone: "d".to_owned(), capacity: Some(1 << 40), tags: Vec::new() };
            lineage.stage_role(node, Some(role), Timestamp(1)).unwrap();
        }
        lineage.apply(lineage.draft().unwrap(), ClusterId::default(), Timestamp(2)).unwrap();
        lineage.record_step(Step::Ack, id(3), 2);
        lineage.record_step(Step::Ack, id(4), 2);
    });
    assert_eq!(find_remedy_of(&status, "node-down").kind, api::RemedyKind::Outside);
    change_lineage(&mut status, |lineage| assert!(lineage.record_step(Step::Ack, id(0), 2)));
    assert_eq!(find_remedy_of(&status, "node-down").kind, api::RemedyKind::Question);
}

#[test]
fn a_node_without_a_layout_says_how_to_reach_the_others() {
    let (_, mut status) = single_node();
    status.lineage = Lineage::default().into();
    let remedy = find_remedy_of(&status, "no-layout");
    let leave = remedy.choices.iter().find(|it| it.kind == ChoiceKind::Leave).expect("an answer");
    assert!(leave.label.contains("`mews node connect HOST:PORT`"), "{}", leave.label);
}

#[test]
fn the_maintenance_check_refuses_a_node_that_is_needed() {
    let ask = |status: &Status| {
        let mut host = mews_core::testing::Host::new();
        host.status = Some(status.clone());
        ["?maintenance=true", "/read?maintenance=true", "?maintenance=false"].map(|end| {
            let req = mews_core::testing::Req::get(&format!("/minio/health/cluster{end}"));
            host.send(req.anonymous()).status
        })
    };
    let mut status = build_three_copies("abc");
    assert_eq!(ask(&status), [200; 3]);
    status.nodes[2].disk = Some(Space { total: 1 << 40, available: 0 });
    assert_eq!(ask(&status), [412, 200, 200], "another node is full");
    status.nodes[2].up = false;
    assert_eq!(ask(&status), [412, 412, 200], "another node is down");
    let mut status = build_three_copies("Gabc");
    assert_eq!(ask(&status), [200; 3], "a gateway");
    open_ports(&mut status, &[0]);
    assert_eq!(ask(&status), [412, 412, 200], "the only relay");
    assert_eq!(ask(&single_node().1), [412, 412, 200], "a single node");
}
