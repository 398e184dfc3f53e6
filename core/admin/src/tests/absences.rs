//! Nodes that are off on purpose, and the problems for Prometheus.

use std::time::Duration;

use mews_cluster::problem::{Subject, code};
use mews_core::testing::cluster::node_id;

use super::{
    alerts::Watcher,
    problems::{lacking, three_nodes},
    remedies::{list_causes, list_choices},
    *,
};
use crate::metric_labels::Labels;
use crate::{absence, alert::Survey, health::get_health, metrics};

const HOUR: Duration = Duration::from_hours(1);

fn switch_off(status: &mut Status, node: usize) {
    status.nodes[node].up = false;
    status.nodes[node].last_seen = Some(status.now.wall);
}

/// The node `cellar` has just been switched off, and may be away for 12 hours.
fn watch_planned_absence() -> Watcher {
    let mut watcher = Watcher::new();
    watcher.status.away_times.insert(watcher.status.nodes[1].id, 12 * HOUR);
    switch_off(&mut watcher.status, 1);
    watcher
}

#[test]
fn a_planned_absence_and_its_lag_send_no_alert_until_the_time_is_over() {
    let mut watcher = watch_planned_absence();
    watcher.status.nodes[2].missing = lacking(900);
    watcher.status.jobs[0].stall = Some("it waits");
    assert_eq!(watcher.watch(12 * 60 + 1), "");
    assert!(get_health(&watcher.status).message.contains("cellar has been down for"));
    assert_eq!(watcher.watch(5), "Mews problem: node-down on cellar");
}

#[test]
fn a_restart_of_the_sender_does_not_extend_a_planned_absence() {
    let mut watcher = watch_planned_absence();
    watcher.status.nodes[1].last_seen = None;
    watcher.status.nodes[1].absent_since = Some(watcher.status.now.wall.before(11 * HOUR));
    assert_eq!(watcher.watch(61), "");
    assert_eq!(watcher.watch(5), "Mews problem: node-down on cellar");
}

#[test]
fn each_absence_gets_the_whole_time() {
    let mut watcher = watch_planned_absence();
    for _ in 0..3 {
        assert_eq!(watcher.watch(9 * 60) + &watcher.watch(1), "");
        watcher.status.nodes[1].up = true;
        assert_eq!(watcher.watch(15 * 60), "");
        switch_off(&mut watcher.status, 1);
    }
}

#[test]
fn a_second_failure_during_a_planned_absence_sends_an_alert() {
    type Change = fn(&mut Status);
    let failures: [(Change, &str); 3] = [
        (|status| switch_off(status, 2), "no-quorum, and 1 more"),
        (|status| status.nodes[2].condition.unwritable = 1, "disk-unwritable on shed"),
        (|status| status.nodes[0].condition.failed = 1, "failed-requests on attic"),
    ];
    for (fail, topic) in failures {
        let mut watcher = watch_planned_absence();
        fail(&mut watcher.status);
        assert_eq!(watcher.watch(20), format!("Mews problem: {topic}"));
    }
}

#[test]
fn an_absence_that_is_declared_after_its_alert_ends_only_with_the_return() {
    let mut watcher = Watcher::new();
    switch_off(&mut watcher.status, 1);
    assert_eq!(watcher.watch(5), "Mews problem: node-down on cellar");
    watcher.status.away_times.insert(watcher.status.nodes[1].id, 72 * HOUR);
    assert_eq!(watcher.watch(25 * 60), "");
    watcher.status.nodes[1].up = true;
    assert_eq!(watcher.watch(5), "Mews resolved: node-down on cellar");
}

#[test]
fn off_on_purpose_is_the_last_answer_and_proposes_enough_time() {
    let mut status = three_nodes();
    switch_off(&mut status, 1);
    status.now.wall = status.now.wall.after(40 * HOUR);
    let remedy = &list_causes(&status)[0];
    assert!(list_choices(remedy).starts_with(&["leave", "replace", "remove", "ban"]));
    let command = remedy.choices.last().and_then(|choice| choice.command.as_deref());
    assert_eq!(command, Some("mews node set cellar --away 3d"));
    status.away_times.insert(status.nodes[1].id, 72 * HOUR);
    let step = &list_causes(&status)[0].step;
    assert!(
        step.starts_with("It is off on purpose and will not trigger an alert for another 32 h"),
        "{step}"
    );
}

#[test]
fn the_time_reaches_the_other_nodes_and_can_be_ended() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[2]);
    let mut set = |node: NodeId, seconds: u64| {
        let request = json!({ "node": node.to_string(), "mayBeAwaySecs": seconds });
        let answer = cluster.admin(0, "SetNodeAbsence", &request);
        let stored = cluster.run_flow(1, |cx| async move {
            let mut status = three_nodes();
            absence::add_away_times(&cx, &mut status).await;
            status.away_times
        });
        (answer.status, Vec::from_iter(stored))
    };
    assert_eq!(set(node_id(2), 3600), (200, vec![(node_id(2), HOUR)]));
    assert_eq!([set(node_id(2), u64::MAX).0, set(NodeId([0xee; 32]), 1).0], [400; 2]);
    assert_eq!(set(node_id(2), 0), (200, Vec::new()));
}

fn list_pressing(status: &Status) -> Vec<String> {
    Survey::new(status.clone()).list_pressing_problems().map(|it| it.code.clone()).collect()
}

#[test]
fn each_code_that_alerts_is_pressing_after_its_delay() {
    for code in code::ALL {
        let mut status = three_nodes();
        let problem = code.report(Subject::Node, "Seen.").since(status.now.wall);
        status.nodes[1].problems.push(problem);
        status.nodes[2].missing = lacking(900);
        status.now.wall = status.now.wall.after(6 * HOUR);
        let is_deliberate = code.alert_delay == mews_cluster::problem::AlertDelay::Never;
        assert_eq!(
            list_pressing(&status).contains(&code.name.to_owned()),
            !is_deliberate,
            "{code:?}"
        );
    }
}

#[test]
fn young_accepted_and_excused_problems_are_not_pressing() {
    let mut status = watch_planned_absence().status;
    status.nodes[2].condition.failed = 1;
    let seen = "Seen.";
    let problem = code::QUOTA_FULL.report(Subject::Bucket("b".to_owned()), seen);
    status.accepted_problems.insert(problem.name(), "1".to_owned());
    status.quota_problems.push(problem.acceptable("1".to_owned()));
    assert_eq!(list_pressing(&status), [""; 0]);
    let format_page = |status: &Status| {
        metrics::format_page(single_node().0.view(), status, &[], &[], &[], &Labels::default())
    };
    assert!(format_page(&status).contains("mews_storage_nodes_away 1\n"));
    status.away_times.clear();
    let id = status.nodes[1].id;
    let sample = format!(
        "mews_pressing_problems{{code=\"node-down\",severity=\"error\",id=\"{id}\",name=\"\"}} 1"
    );
    assert!(format_page(&status).contains(&sample), "{}", format_page(&status));
}
