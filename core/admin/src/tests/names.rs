//! The names of nodes during and after a replacement, and the copies in an outage, for statuses
//! that are made up.

use mews_admin_api::node_names::NodeNames;
use mews_cluster::{placement::lineage::Change, problem::format_id};

use super::{
    problems::three_nodes,
    remedies::{change_lineage, finish_change},
    *,
};
use crate::replaced::hide_replaced_nodes;

const SHED: NodeId = NodeId([9; 32]);

/// A further node with the name of `shed` connects.
fn add_namesake(status: &mut Status, number: u8) -> NodeId {
    let id = NodeId([number; 32]);
    let shed = status.find_node(SHED).expect("a node").clone();
    status.nodes.push(NodeStatus { id, up: true, ..shed });
    id
}

fn replace_node(status: &mut Status, old: NodeId, new: NodeId) {
    change_lineage(status, |lineage| {
        let roles = [(new, lineage.role(old).cloned()), (old, None)].into();
        let draft = lineage.draft_change(&Change { roles, ..Change::default() }).expect("a layout");
        lineage.apply(draft, ClusterId::default(), Timestamp(1)).expect("the next version");
        finish_change(lineage);
    });
}

fn switch_off(status: &mut Status, id: NodeId) {
    status.nodes.iter_mut().filter(|node| node.id == id).for_each(|node| node.up = false);
}

#[test]
fn running_node_that_is_replaced_is_called_the_old_one() {
    let mut status = three_nodes();
    let successor = add_namesake(&mut status, 20);
    replace_node(&mut status, SHED, successor);
    let answer = cluster::get_status(&status);
    let remedies = answer.problems.iter().filter_map(|problem| problem.remedy.as_ref());
    let summaries = Vec::from_iter(remedies.map(|remedy| &remedy.summary));
    assert!(summaries.iter().any(|it| it.starts_with("The old shed is leaving")), "{summaries:?}");
    let names = NodeNames::from_answer(&answer);
    assert_eq!(names.get(&SHED.to_string()), "the old shed");
    assert_eq!(names.get(&successor.to_string()), "the new shed");
}

#[test]
fn question_about_a_reinstalled_node_has_its_name_and_commands_with_its_id() {
    let mut status = three_nodes();
    add_namesake(&mut status, 20);
    switch_off(&mut status, SHED);
    let problems = cluster::get_status(&status).problems;
    let down = problems.into_iter().find(|problem| problem.code == "node-down");
    let remedy = down.and_then(|problem| problem.remedy).expect("a remedy");
    assert_eq!(remedy.question.as_deref(), Some("What has happened to the old shed?"));
    let command = format!("mews node replace {} --destroyed", format_id(SHED));
    assert!(remedy.choices.iter().any(|it| it.command.as_ref() == Some(&command)), "{remedy:?}");
}

#[test]
fn replaced_node_stays_gone_after_its_layouts_are_forgotten() {
    let mut status = three_nodes();
    let mut present = SHED;
    for number in 20..40 {
        let successor = add_namesake(&mut status, number);
        replace_node(&mut status, present, successor);
        switch_off(&mut status, present);
        present = successor;
    }
    assert!(status.lineage.find_last_role(SHED).is_none(), "its layout is forgotten");
    let spare = add_namesake(&mut status, 50);
    hide_replaced_nodes(&mut status);
    assert!(status.find_node(SHED).is_none());
    assert!(status.gone_nodes.iter().any(|node| node.id == SHED));
    assert!(status.find_node(present).is_some() && status.find_node(spare).is_some());
}

#[test]
fn complete_node_without_a_quorum_counts_as_a_reachable_copy() {
    let mut status = three_nodes();
    assert_eq!(cluster::get_status(&status).reachable_copies, Some(3));
    status.nodes[1].up = false;
    status.nodes[2].up = false;
    let answer = cluster::get_status(&status);
    assert_eq!(answer.reachable_copies, Some(1));
    assert_eq!(answer.complete_copies, Some(0), "the others may have later writes");
    status.nodes[0].recovering = true;
    assert_eq!(cluster::get_status(&status).reachable_copies, Some(0));
}
