//! Failures of other people's services reach the operator, once, and do not hide those of the
//! store.

use std::time::Duration;

use mews_cluster::{
    acme::Validity,
    node::{
        gossip::{CertificateInfo, MissingBlocks},
        status::Status,
    },
    problem::{Problem, Subject, code},
};
use mews_core::testing::Host;
use mews_store::block::status::DiskState;
use serde_json::{Value, json};

use super::{
    alerts::Watcher,
    problems::{set_only_disk, three_nodes},
};
use crate::{alert::create_alert_task, cluster::get_status, health::get_health};

fn report_webhook() -> Problem {
    let problem = code::WEBHOOK_FAILING.report(Subject::Job("photos".to_owned()), "It fails.");
    problem.acceptable("failing".to_owned())
}

fn report_lapsed_domain() -> Problem {
    let problem = code::CERTIFICATE_RENEWAL.report(Subject::Bucket("a.test".into()), "It fails.");
    problem.acceptable("failing".to_owned())
}

#[test]
fn dead_webhook_is_one_alert_on_three_nodes_and_leaves_the_store_safe() {
    let mut watcher = Watcher::new();
    let headline = get_health(&watcher.status).message;
    watcher.status.nodes.iter_mut().for_each(|node| node.problems.push(report_webhook()));
    assert_eq!(get_health(&watcher.status).message, headline);
    let names = Vec::from_iter(watcher.status.list_problems().iter().map(Problem::name));
    assert_eq!(names, ["webhook-failing:photos"]);
    assert_eq!(watcher.watch(60), "Mews problem: webhook-failing");
    watcher.status.accepted_problems.insert(names[0].clone(), "failing".to_owned());
    assert_eq!(watcher.status.list_problems(), []);
}

#[test]
fn failing_alerts_are_no_symptom_of_the_outage_that_they_fail_to_tell() {
    let mut status = three_nodes();
    status.nodes[1].up = false;
    status.nodes[0].problems.push(code::ALERT_FAILING.report(Subject::Node, "It fails."));
    let problems = get_status(&status).problems;
    let failing = problems.iter().find(|problem| problem.code == "alert-failing").expect("listed");
    assert_eq!(failing.remedy.as_ref().expect("a remedy").caused_by, None);
}

/// The heartbeats in the ninth to the eleventh minute of a fault, beside a second target that
/// `refuses_alerts` or not.
fn count_heartbeats(refuses_alerts: bool, add_fault: impl Fn(&mut Status)) -> usize {
    let mut host = Host::new();
    for url in ["https://ntfy.test/topic", "https://monitor.test/ping/1"] {
        host.admin("AddAlertTarget", &json!({ "url": url })).ok();
    }
    host.faults.refuses_alerts = refuses_alerts;
    let mut status = three_nodes();
    add_fault(&mut status);
    for step in 0..11 * 6 {
        if step == 8 * 6 {
            host.heartbeats = 0;
        }
        host.elapse(Duration::from_secs(10));
        host.status = Some(Status { now: host.now, ..status.clone() });
        let (task, _) = create_alert_task(host.view.clone(), host.seed.child());
        host.run_task(task);
    }
    host.heartbeats
}

#[test]
fn heartbeat_stops_only_if_a_serious_alert_reaches_nobody() {
    let stop_node = |status: &mut Status| status.nodes[1].up = false;
    assert!(count_heartbeats(false, stop_node) > 0);
    assert_eq!(count_heartbeats(true, stop_node), 0);
    assert!(count_heartbeats(true, |it| it.nodes[0].problems.push(report_lapsed_domain())) > 0);
    let rotten = Some(MissingBlocks { version: 1, queued: 1, failed: 1, bytes: 9 });
    let lose_block = |it: &mut Status| it.nodes.iter_mut().for_each(|node| node.missing = rotten);
    assert!(count_heartbeats(false, lose_block) > 0);
}

#[test]
fn heartbeat_stops_while_nothing_can_be_stored() {
    let lose_disks = |status: &mut Status| {
        status.nodes.iter_mut().for_each(|node| set_only_disk(node, DiskState::Missing));
    };
    assert_eq!(count_heartbeats(false, lose_disks), 0);
}

#[test]
fn status_tells_whether_alerts_have_a_target() {
    let mut host = Host::new();
    let read = |host: &mut Host| {
        host.admin("GetClusterStatus", &Value::Null).ok()["hasAlertTarget"].clone()
    };
    assert_eq!(read(&mut host), false);
    host.admin("AddAlertTarget", &json!({ "url": "https://ntfy.test/topic" })).ok();
    assert_eq!(read(&mut host), true);
}

#[test]
fn new_token_keeps_the_format_of_a_target_and_a_command_shows_no_argument() {
    let mut host = Host::new();
    let url = "https://chat.test/hook";
    host.admin("AddAlertTarget", &json!({ "url": url, "format": "slack" })).ok();
    let changed = host.admin("AddAlertTarget", &json!({ "url": url, "auth": "new" })).ok();
    assert_eq!(changed["format"], "slack");
    host.view_mut().config.alert_command = vec!["notify --token secret".to_owned()];
    assert_eq!(host.admin("ListAlertTargets", &Value::Null).ok()[1]["address"], "notify");
}

#[test]
fn unusable_certificate_files_are_a_problem_while_the_previous_ones_are_valid() {
    let mut status = three_nodes();
    let from = status.now.wall;
    let valid = Some(Validity { from, until: from.after(Duration::from_hours(90 * 24)) });
    let error = Some("the key does not match".to_owned());
    status.nodes[1].certificate =
        Some(CertificateInfo { name: "tls.pem".to_owned(), valid, error });
    assert!(status.list_problems().iter().any(|problem| problem.is(code::CERTIFICATE_EXPIRY)));
}
