//! Webhooks that fail or refuse events.

use std::time::Duration;

use mews_cluster::problem::code;
use mews_core::testing::Host;
use mews_job::Job;
use mews_store::Table;

use super::{
    notification::{CREATED, MINIO_ARN, filter_xml, put_rules, rule_xml, setup_host},
    put_ok,
};

/// The webhook `photos` gets the events below `a/`, and `other` those below `b/`.
fn subscribe() -> Host {
    let mut host = setup_host();
    let photos = rule_xml(MINIO_ARN, &[CREATED], &filter_xml("a/", ""));
    let other = rule_xml("arn:minio:sqs::other:webhook", &[CREATED], &filter_xml("b/", ""));
    assert_eq!(put_rules(&mut host, &format!("{photos}{other}")), "200");
    host
}

fn run_for_seconds(host: &mut Host, seconds: u32) {
    for _ in 0..seconds {
        host.run(Job::Events);
        host.elapse(Duration::from_secs(1));
    }
}

fn describe_problems(host: &Host) -> String {
    let failing = host.problems.iter().filter(|problem| problem.is(code::WEBHOOK_FAILING));
    failing.map(|problem| problem.seen.as_str()).collect()
}

#[test]
fn dead_webhook_is_a_problem_until_its_events_arrive_and_delays_no_other() {
    let mut host = subscribe();
    host.faults.webhook_refusal = Some(("a/", 401));
    (0..20).for_each(|number| put_ok(&mut host, &format!("/bucket/a/{number}"), "x"));
    run_for_seconds(&mut host, 1);
    assert_eq!(describe_problems(&host), "", "one failure is no problem");
    run_for_seconds(&mut host, 60);
    let seen = "Events are waiting for the webhook photos: it answered 401.";
    assert_eq!(describe_problems(&host), seen);
    assert!(host.view.metrics.events.failed.get() < 30, "a round ends at its first refusal");
    put_ok(&mut host, "/bucket/b/1", "x");
    run_for_seconds(&mut host, 1);
    assert_eq!(host.webhook_events.len(), 1);
    host.faults.webhook_refusal = None;
    run_for_seconds(&mut host, 15);
    assert_eq!((host.count(Table::Event), describe_problems(&host)), (0, String::new()));
}

#[test]
fn events_of_a_removed_webhook_are_a_problem() {
    let mut host = subscribe();
    host.view_mut().config.webhooks.clear();
    put_ok(&mut host, "/bucket/a/1", "x");
    run_for_seconds(&mut host, 1);
    assert!(describe_problems(&host).contains("photos: it is not in the configuration of"));
}

#[test]
fn rejected_events_delay_no_other_and_are_tried_every_five_minutes() {
    let mut host = subscribe();
    host.faults.webhook_refusal = Some((".txt", 400));
    (0..30).for_each(|number| put_ok(&mut host, &format!("/bucket/a/{number}.txt"), "x"));
    run_for_seconds(&mut host, 5);
    put_ok(&mut host, "/bucket/a/cat.jpg", "x");
    run_for_seconds(&mut host, 1);
    assert_eq!(host.webhook_events.len(), 1);
    assert!(describe_problems(&host).contains("400"), "another event's success does not end it");
    run_for_seconds(&mut host, 280);
    assert_eq!(host.view.metrics.events.failed.get(), 30);
    host.faults.webhook_refusal = None;
    run_for_seconds(&mut host, 20);
    assert_eq!((host.webhook_events.len(), describe_problems(&host)), (31, String::new()));
}
