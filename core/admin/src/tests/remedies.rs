//! The remedies of problems, for statuses that are made up, and their steps on one node.

use std::assert_matches;

use mews_admin_api::api::{self, ChoiceKind, Refusal, RemedyKind, RemedyResp};
use mews_base::level::{FULL_STOP_ADVICE, Level};
use mews_cluster::{
    node::layouts::growth::{Growth, Newcomer, plan_join},
    placement::{
        lineage::{Change, Fork, Side},
        trackers::Step,
    },
    problem::{Problem, Subject, code},
};

use super::{problems::three_nodes, *};
use crate::remedy::{self, removal::assess_loss};

pub(super) const CELLAR: NodeId = NodeId([8; 32]);
pub(super) const SHED: NodeId = NodeId([9; 32]);
const NEW: [NodeId; 2] = [NodeId([20; 32]), NodeId([21; 32])];

pub(super) fn change_lineage(status: &mut Status, change: impl FnOnce(&mut Lineage)) {
    change(Arc::make_mut(&mut status.lineage));
}

pub(super) fn finish_change(lineage: &mut Lineage) {
    for node in lineage.members() {
        for step in [Step::Ack, Step::Sync, Step::Read] {
            lineage.record_step(step, node, lineage.version());
        }
    }
    lineage.retire_versions();
}

pub(super) fn build_cluster(down: &[NodeId]) -> Status {
    let mut status = three_nodes();
    status.nodes.iter_mut().for_each(|node| node.up = !down.contains(&node.id));
    status
}

/// The cluster that has gone on without these nodes.
fn build_cluster_without(lost: &[NodeId]) -> Status {
    let mut status = build_cluster(lost);
    change_lineage(&mut status, |lineage| {
        let draft = lineage.draft_change(&Change { lost: lost.to_vec(), ..Change::default() });
        lineage.apply(draft.unwrap(), ClusterId::default(), Timestamp(1)).unwrap();
        finish_change(lineage);
    });
    status.nodes.retain(|node| node.up);
    status.nodes.iter_mut().flat_map(|node| &mut node.missing).for_each(|it| it.version = 2);
    status
}

/// A node connects, and its role is staged.
fn add_newcomer(status: &mut Status, id: NodeId, available: u64) -> Newcomer {
    let disk = Some(Space { total: 1 << 30, available });
    status.nodes.push(NodeStatus { id, up: true, disk, ..NodeStatus::default() });
    let role = Role { zone: id.to_string(), ..default_role(1 << 30) };
    change_lineage(status, |lineage| lineage.stage_role(id, Some(role), Timestamp(9)).unwrap());
    Newcomer { id, predecessor: None, has_blocks: false }
}

#[test]
fn plan_warns_of_a_role_for_a_lost_node_until_its_writes_are_safe() {
    let mut status = build_cluster_without(&[CELLAR, SHED]);
    let version = status.lineage.version();
    add_newcomer(&mut status, SHED, 1 << 29);
    let role = Role { zone: "shed".to_owned(), ..default_role(1 << 30) };
    let change = Change { roles: [(SHED, Some(role))].into(), ..Change::default() };
    let plan = status.lineage.draft_change(&change).unwrap().plan;
    for (handed_over, held_rows, is_warned) in
        [(None, 0, true), (Some(version), 1, true), (Some(version), 0, false)]
    {
        let returned = status.nodes.last_mut().unwrap();
        returned.handed_over = handed_over;
        returned.unconfirmed_rows = held_rows;
        let text = layout::describe_plan(&plan, &status).join("\n");
        assert_eq!(text.contains("A role can destroy them"), is_warned, "{text}");
    }
}

pub(super) fn list_causes(status: &Status) -> Vec<RemedyResp> {
    let remedies = cluster::get_status(status).problems.into_iter().filter_map(|it| it.remedy);
    remedies.filter(|remedy| remedy.caused_by.is_none()).collect()
}

pub(super) fn list_choices(remedy: &RemedyResp) -> Vec<&str> {
    remedy.choices.iter().map(|choice| choice.id.as_str()).collect()
}

#[test]
fn node_between_rival_bans_offers_no_ban_that_keeps_the_stolen_node() {
    let mut status = build_cluster(&[CELLAR, SHED]);
    status.undecided_rivals = [CELLAR, SHED].into();
    let problems = cluster::get_status(&status).problems;
    let remedy = problems.into_iter().find(|it| it.code == "rival-ban").unwrap().remedy.unwrap();
    assert!(remedy.kind == RemedyKind::Outside && remedy.choices.is_empty(), "{remedy:?}");
}

#[test]
fn two_nodes_that_are_down_are_the_only_causes_of_an_outage() {
    let status = build_cluster(&[CELLAR, SHED]);
    assert!(status.list_problems().iter().any(|it| it.is(code::NO_QUORUM)));
    let causes = list_causes(&status);
    let questions: Vec<&str> = causes.iter().filter_map(|it| it.question.as_deref()).collect();
    assert_eq!(questions, ["What has happened to cellar?", "What has happened to shed?"]);
    assert_eq!(causes.len(), 2);
    assert_eq!(list_choices(&causes[0]), ["leave", "replace", "remove", "ban", "newAddress"]);
    let replace = &causes[0].choices[1];
    assert_eq!(replace.command.as_deref(), Some("mews node replace cellar --destroyed"));
    assert_eq!(replace.calls, ["RemoveNode", "CreateInvitation"]);
}

#[test]
fn only_a_node_that_reaches_no_other_suspects_its_own_line() {
    let suspects_line = |down: &[NodeId]| {
        list_causes(&build_cluster(down))[0].summary.contains("its own network may be down")
    };
    assert!(suspects_line(&[CELLAR, SHED]));
    assert!(!suspects_line(&[SHED]));
}

/// The shed is not connected, and the layout file names an outdated level.
fn build_outdated_cluster() -> Status {
    let mut status = build_cluster(&[SHED]);
    change_lineage(&mut status, |lineage| lineage.cap_levels(Level(7)));
    status
}

fn refuse_release(status: &mut Status, id: NodeId) {
    let node = status.nodes.iter_mut().find(|node| node.id == id).unwrap();
    node.up = false;
    node.level = Some(Level(9));
    node.refusal = Some("it runs 0.9.0".to_owned());
}

#[test]
fn no_node_is_offered_for_destruction_while_the_level_is_outdated() {
    let mut status = build_outdated_cluster();
    for summary in ["shed is unreachable.", "shed runs 0.9.0, so this node refuses it."] {
        let [cause] = &list_causes(&status)[..] else { panic!("one cause") };
        assert_eq!((&cause.kind, cause.choices.len()), (&RemedyKind::Outside, 0));
        assert_eq!(cause.summary, summary);
        assert!(cause.step.contains(FULL_STOP_ADVICE), "{}", cause.step);
        refuse_release(&mut status, SHED);
    }
}

#[test]
fn refused_node_cannot_be_declared_lost() {
    let mut status = build_cluster(&[SHED]);
    refuse_release(&mut status, CELLAR);
    assert!(status.check_may_be_lost(&[SHED, CELLAR]).is_err());
    assert_eq!(status.check_may_be_lost(&[SHED]), Ok(()));
    let causes = list_causes(&status);
    let refusal = causes.iter().find(|cause| cause.summary.contains("0.9.0")).unwrap();
    assert_eq!((refusal.step.as_str(), refusal.choices.len()), ("Upgrade cellar.", 0));
}

#[test]
fn refused_member_of_an_outdated_cluster_may_be_the_relay_to_an_absent_one() {
    let mut status = build_outdated_cluster();
    assert_eq!(status.check_may_be_lost(&[SHED]), Ok(()));
    refuse_release(&mut status, CELLAR);
    assert!(status.check_may_be_lost(&[SHED]).is_err());
}

#[test]
fn refused_node_without_a_role_may_be_the_relay_to_an_absent_member() {
    let mut status = build_outdated_cluster();
    let mut relay = status.nodes[0].clone();
    relay.id = NEW[0];
    status.nodes.push(relay);
    assert_eq!(status.check_may_be_lost(&[SHED]), Ok(()));
    refuse_release(&mut status, NEW[0]);
    assert!(status.check_may_be_lost(&[SHED]).is_err());
}

#[test]
fn a_gossiped_problem_of_a_later_release_gets_no_choice() {
    let mut status = build_cluster(&[]);
    let known = code::PANIC.report(Subject::Node, "Seen.");
    status.nodes[1].problems.push(Problem { code: "later".to_owned(), ..known });
    let [cause] = &list_causes(&status)[..] else { panic!("one cause") };
    assert_eq!((&cause.kind, cause.choices.len()), (&RemedyKind::Outside, 0));
}

#[test]
fn one_copy_after_a_recovery_is_a_problem_until_two_nodes_have_joined() {
    let mut status = build_cluster_without(&[CELLAR, SHED]);
    let [gap] = &list_causes(&status)[..] else { panic!("one cause") };
    assert_eq!(gap.problem, "missing-copies");
    assert_eq!(list_choices(gap), ["invite", "keepCopies", "leave"]);
    status.invited_nodes = 2;
    assert_eq!(list_causes(&status)[0].kind, RemedyKind::Outside, "it is not advised again");

    let first = add_newcomer(&mut status, NEW[0], 1 << 30);
    let first = Newcomer { predecessor: Some(CELLAR), ..first };
    assert_eq!(plan_join(&status, first, Some(0)), Ok(Growth::NeedsThirdNode));
    let choices = list_causes(&status).into_iter().flat_map(|it| it.choices);
    assert!(choices.into_iter().all(|it| it.kind != ChoiceKind::Apply), "it would spread one copy");
    let second = add_newcomer(&mut status, NEW[1], 1 << 30);
    let Ok(Growth::Planned(draft)) = plan_join(&status, second, Some(0)) else { panic!("no plan") };
    assert_eq!(draft.layout.parameters, Parameters::default());
}

#[test]
fn second_destroyed_node_is_asked_about_before_the_missing_copies() {
    let mut status = build_cluster_without(&[CELLAR]);
    status.nodes.iter_mut().for_each(|node| node.up = node.id != SHED);
    let causes = list_causes(&status);
    assert_eq!(causes[0].question.as_deref(), Some("What has happened to shed?"));
    assert_eq!(causes[1].summary, "Only 1 of the 3 configured copies can be reached.");
}

#[test]
fn a_join_that_closes_the_gap_applies_no_other_staged_change() {
    let mut status = build_cluster_without(&[SHED]);
    change_lineage(&mut status, |lineage| lineage.stage_drain(CELLAR, Timestamp(5)).unwrap());
    add_newcomer(&mut status, NEW[0], 1 << 30);
    let own = add_newcomer(&mut status, NEW[1], 1 << 30);
    let Ok(Growth::Planned(draft)) = plan_join(&status, own, Some(0)) else { panic!("no plan") };
    assert_eq!(BTreeSet::from_iter(draft.layout.storage), BTreeSet::from([ME, CELLAR, NEW[1]]));
}

#[test]
fn a_successor_needs_no_room_for_the_blocks_that_it_has() {
    let mut status = build_cluster_without(&[SHED]);
    let empty = add_newcomer(&mut status, NEW[0], 1 << 20);
    assert_eq!(plan_join(&status, empty, Some(1 << 29)), Ok(Growth::MayNotFit));
    assert_eq!(list_choices(&list_causes(&status)[0]), ["grow", "leave"], "the operator decides");
    let filled = Newcomer { has_blocks: true, ..empty };
    assert_matches!(plan_join(&status, filled, Some(1 << 29)), Ok(Growth::Planned(_)));
}

#[test]
fn a_lost_node_that_is_back_alone_gets_time_to_rejoin() {
    let mut status = build_cluster_without(&[SHED]);
    let own = Side { lineage: Arc::clone(&status.lineage), nodes: [ME, CELLAR].into() };
    let returned = Side { lineage: build_cluster(&[]).lineage, nodes: [SHED].into() };
    status.fork = Some(Fork { sides: vec![own, returned] });
    let [cause] = &list_causes(&status)[..] else { panic!("one cause") };
    assert_eq!(cause.kind, RemedyKind::Wait);
    make_fork_old(&mut status);
    assert_eq!(list_causes(&status)[0].choices[0].label, "The group of cellar, attic");
}

fn find_remedy_of_fork(status: &Status) -> RemedyResp {
    list_causes(status).into_iter().find(|it| it.problem == "fork").expect("a fork")
}

fn make_fork_old(status: &mut Status) {
    let long_ago = status.now.wall.before(std::time::Duration::from_mins(10));
    status.first_seen.insert((code::FORK.name.to_owned(), None, Subject::Cluster), long_ago);
}

#[test]
fn nodes_get_time_to_accept_the_loss_of_a_node_that_is_not_connected() {
    let build_status = |own: &[NodeId]| {
        let mut status = build_cluster(&[SHED]);
        let nodes = own.iter().copied().collect();
        let own = Side { lineage: Arc::clone(&status.lineage), nodes };
        let other = Side { lineage: build_cluster_without(&[SHED]).lineage, nodes: NEW.into() };
        status.fork = Some(Fork { sides: vec![own, other] });
        status
    };
    let mut status = build_status(&[ME, CELLAR]);
    assert_eq!(find_remedy_of_fork(&status).kind, RemedyKind::Wait);
    make_fork_old(&mut status);
    assert_eq!(find_remedy_of_fork(&status).kind, RemedyKind::Question);
    let disputed = build_status(&[ME, CELLAR, SHED]);
    assert_eq!(find_remedy_of_fork(&disputed).kind, RemedyKind::Question);
}

#[test]
fn a_side_that_would_have_no_storage_node_is_not_offered() {
    let apply = |lineage: &mut Lineage, change: Change| {
        let draft = lineage.draft_change(&change).unwrap();
        lineage.apply(draft, ClusterId::default(), Timestamp(1)).unwrap();
        finish_change(lineage);
    };
    let mut status = build_cluster(&[SHED]);
    let roles = [(NEW[0], Some(Role { capacity: None, ..default_role(0) }))].into();
    change_lineage(&mut status, |lineage| apply(lineage, Change { roles, ..Change::default() }));
    let mut recovered = Lineage::clone(&status.lineage);
    apply(&mut recovered, Change { lost: vec![SHED], ..Change::default() });
    let own = Side { lineage: Arc::clone(&status.lineage), nodes: [ME, CELLAR].into() };
    let gateway = Side { lineage: Arc::new(recovered), nodes: [NEW[0]].into() };
    let fork = Fork { sides: vec![own, gateway] };
    assert!(fork.resolve(ME).is_ok() && fork.resolve(NEW[0]).is_err());
    status.fork = Some(fork);
    make_fork_old(&mut status);
    let remedy = find_remedy_of_fork(&status);
    assert_eq!(remedy.choices.len(), 2, "{remedy:?}");
    assert_eq!(remedy.choices[0].label, "The group of cellar, attic");
}

#[test]
fn a_fork_comes_before_the_problems_of_its_other_side() {
    let mut status = build_cluster_without(&[SHED]);
    let own = Side { lineage: Arc::clone(&status.lineage), nodes: [ME, CELLAR].into() };
    let other = Side { lineage: build_cluster(&[]).lineage, nodes: [SHED].into() };
    status.fork = Some(Fork { sides: vec![own, other] });
    let problems = vec![code::DATA_LOSS.report(Subject::Node, "Seen.")];
    status.nodes.push(NodeStatus { id: SHED, problems, ..NodeStatus::default() });
    assert!(status.list_problems().iter().any(|it| it.is(code::DATA_LOSS)));
    let [cause] = &list_causes(&status)[..] else { panic!("one cause") };
    assert_eq!(cause.problem, "fork");
}

#[test]
fn a_change_that_waits_for_a_gateway_asks_about_it() {
    let mut status = build_cluster(&[]);
    change_lineage(&mut status, |lineage| {
        let role = Role { capacity: None, ..default_role(0) };
        let roles = [(NEW[0], Some(role))].into();
        let draft = lineage.draft_change(&Change { roles, ..Change::default() });
        lineage.apply(draft.unwrap(), ClusterId::default(), Timestamp(1)).unwrap();
        finish_change(lineage);
    });
    status.nodes.iter_mut().flat_map(|node| &mut node.missing).for_each(|it| it.version = 2);
    assert_eq!(list_causes(&status), [], "nothing waits for it");
    add_newcomer(&mut status, NEW[1], 1 << 30);
    let [cause] = &list_causes(&status)[..] else { panic!("one cause") };
    assert_eq!(cause.choices[2].kind, ChoiceKind::Remove);
    assert_eq!(cause.choices[2].nodes, [NEW[0].to_string()]);
}

#[test]
fn loss_of_a_node_names_the_data_that_only_it_may_have() {
    let mut status = build_cluster(&[SHED]);
    let loss = assess_loss(&status, SHED);
    assert_eq!((loss.lines.len(), loss.is_forced), (0, false));
    status.nodes[2].unconfirmed_rows = 1;
    assert!(assess_loss(&status, SHED).lines[0].contains("may hold the only copies"));
    let mut status = build_cluster(&[SHED]);
    status.nodes.iter_mut().flat_map(|node| &mut node.missing).for_each(|it| it.failed = 1);
    let loss = assess_loss(&status, SHED);
    assert_eq!((loss.lines.len(), loss.is_forced), (1, true), "the others lack blocks");
    assert!(assess_loss(&build_cluster(&[CELLAR, SHED]), SHED).is_forced, "without a quorum");
}

#[test]
fn a_step_is_refused_without_the_state_of_its_plan() {
    let cluster = &mut Cluster::replicated(1);
    let mut set_copies = |copies, state: Option<&str>| {
        let request = api::SetCopiesRequest { copies, state: state.map(str::to_owned) };
        cluster.run_flow(0, move |cx| async move {
            remedy::set_copies(&cx, &AdminPrincipal::ConfigToken, request).await
        })
    };
    let plan = set_copies(3, None).unwrap();
    assert!(!plan.applied && plan.message[0].starts_with("Objects will have fewer"), "{plan:?}");
    let refusal = set_copies(2, Some(&plan.state)).unwrap_err();
    assert_eq!((refusal.status, refusal.refusal), (409, Some(Refusal::Outdated)));
    assert_eq!(set_copies(0, None).unwrap_err().status, 400);
}
