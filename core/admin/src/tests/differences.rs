//! The acceptance of a difference between the options of nodes.

use mews_admin_api::api::ChoiceKind;
use mews_cluster::{node::status::Status, options::StoreOptions};
use mews_core::testing::cluster::Cluster;

use super::{alerts::Watcher, problems::three_nodes};
use crate::accepted;

/// Three nodes with these values of `max_retention_days`.
fn build_status(limits: [Option<&str>; 3]) -> Status {
    let mut status = three_nodes();
    for (node, limit) in status.nodes.iter_mut().zip(limits) {
        let value = limit.map(|days| ("max_retention_days".to_owned(), days.to_owned()));
        node.options = Some(StoreOptions(value.into_iter().collect()));
    }
    status
}

#[test]
fn a_difference_names_option_values_and_nodes_and_can_be_accepted() {
    let status = build_status([Some("30"), None, None]);
    let problems = crate::cluster::get_status(&status).problems;
    let problem = problems.into_iter().find(|it| it.code == "different-options").unwrap();
    let remedy = problem.remedy.unwrap();
    for word in ["max_retention_days is 30 (on attic", "not set (on cellar", "shed"] {
        assert!(remedy.summary.contains(word), "{}", remedy.summary);
    }
    assert!(remedy.step.contains("mews.toml"), "{}", remedy.step);
    assert!(remedy.choices.iter().any(|it| it.kind == ChoiceKind::AcceptDifference));
}

#[test]
fn an_acceptance_holds_on_all_nodes_but_not_for_a_later_difference() {
    let mut cluster = Cluster::replicated(3);
    let is_problem = |cluster: &mut Cluster, at, limits| {
        let mut status = build_status(limits);
        cluster.run_flow(at, move |cx| async move {
            accepted::add_accepted(&cx, &mut status).await;
            !status.find_differences().is_empty()
        })
    };
    let limits = [Some("30"), Some("30"), None];
    assert!(is_problem(&mut cluster, 1, limits));
    let found = build_status(limits).find_differences();
    cluster
        .run_flow(0, move |cx| async move { accepted::accept_differences(&cx, &found).await })
        .unwrap();
    assert!(!is_problem(&mut cluster, 0, limits) && !is_problem(&mut cluster, 1, limits));
    assert!(is_problem(&mut cluster, 1, [Some("30"), None, None]));
    assert!(is_problem(&mut cluster, 1, [Some("30"), Some("30"), Some("9000")]));
}

#[test]
fn an_accepted_difference_is_not_announced_as_resolved() {
    let mut watcher = Watcher::new();
    watcher.status = build_status([Some("30"), None, None]);
    assert_eq!(watcher.watch(7 * 60), "Mews problem: different-options");
    watcher.status.accepted_differences = watcher.status.find_differences();
    assert_eq!(watcher.watch(25 * 60), "");
}
