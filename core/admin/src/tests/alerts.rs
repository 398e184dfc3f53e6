//! The targets of alerts, and the choice of messages. The simulator tests the cooperation of nodes.

use std::time::Duration;

use mews_cluster::{
    alert::Delivery,
    node::{gossip::MissingBlocks, status::Status},
    problem::{Subject, code},
};
use mews_core::testing::cluster::Cluster;
use mews_domain::alert::{AlertFormat, AlertTarget, SentAlert};
use serde_json::{Value, json};

use super::{backup_access::create_token, problems::three_nodes};
use crate::alert::memory::Sightings;
use crate::alert::{Message, Survey};

pub(super) struct Watcher {
    pub status: Status,
    sightings: Sightings,
    sent: Vec<SentAlert>,
}

impl Watcher {
    pub fn new() -> Self {
        Self { status: three_nodes(), sightings: Sightings::default(), sent: Vec::new() }
    }

    /// The titles of the messages in the next minutes.
    pub fn watch(&mut self, minutes: u32) -> String {
        let step = Duration::from_secs(30);
        let mut titles = Vec::new();
        let mut survey = Survey::new(self.status.clone());
        for _ in 0..2 * minutes {
            let now = &mut self.status.now;
            now.mono = now.mono.after(step);
            now.wall = now.wall.after(step);
            survey.status.now = *now;
            survey.time = survey.time.after(step);
            survey.update_sightings(&mut self.sightings);
            if let Some((message, open)) = survey.plan_message(&self.sightings, self.sent.clone()) {
                titles.extend(message.map(|message| message.title));
                self.sent = open;
            }
        }
        titles.join("; ")
    }
}

#[test]
fn a_lasting_outage_is_repeated_daily_without_its_symptoms() {
    let mut watcher = Watcher::new();
    watcher.status.nodes[1].up = false;
    watcher.status.nodes[0].condition.failed = 1;
    assert_eq!(watcher.watch(2), "");
    assert_eq!(watcher.watch(24 * 60), "Mews problem: node-down on cellar");
    assert_eq!(watcher.watch(24 * 60), "Mews reminder: node-down on cellar");
    watcher.status.nodes[1].up = true;
    assert_eq!(watcher.watch(10), "Mews resolved: node-down on cellar");
    assert_eq!(watcher.watch(10), "Mews problem: failed-requests on attic");
}

#[test]
fn a_flapping_node_is_one_problem() {
    let mut watcher = Watcher::new();
    let titles = (0..30).map(|minute| {
        watcher.status.nodes[1].up = minute % 2 == 0;
        watcher.watch(1)
    });
    assert_eq!(titles.collect::<String>(), "Mews problem: node-down on cellar");
}

#[test]
fn only_a_large_and_long_lag_is_sent() {
    let mut watcher = Watcher::new();
    for (queued, hours, titles) in
        [(9, 30, ""), (900, 5, ""), (900, 2, "Mews problem: missing-blocks on shed"), (9, 1, "")]
    {
        watcher.status.nodes[2].missing =
            Some(MissingBlocks { version: 1, queued, failed: 0, bytes: queued << 20 });
        assert_eq!(watcher.watch(hours * 60), titles);
    }
}

#[test]
fn a_slow_disk_is_sent_sooner_than_a_busy_line() {
    for (subject, minutes) in [(Subject::Disk("data".to_owned()), 7), (Subject::Node, 359)] {
        let mut watcher = Watcher::new();
        watcher.status.nodes[1].problems.push(code::SLOW_REQUESTS.report(subject, ""));
        assert_eq!(watcher.watch(minutes), "");
        assert_eq!(watcher.watch(2), "Mews problem: slow-requests on cellar");
    }
}

#[test]
fn a_node_with_a_wrong_clock_blames_itself() {
    let mut watcher = Watcher::new();
    watcher.status.nodes[1..].iter_mut().for_each(|node| node.clock_skew = Some(90_000));
    assert_eq!(watcher.watch(5), "Mews problem: clock-skew on attic");
}

#[test]
fn a_problem_that_is_out_of_sight_is_not_resolved() {
    let mut watcher = Watcher::new();
    watcher.status.jobs[0].stall = Some("it waits");
    assert_eq!(watcher.watch(20), "Mews problem: job-stalled on attic");
    watcher.status.node = watcher.status.nodes[1].id;
    watcher.status.jobs[0].stall = None;
    assert_eq!(watcher.watch(20), "");
    watcher.status.nodes[0].up = false;
    assert_eq!(watcher.watch(20), "Mews problem: node-down on attic");
}

#[test]
fn texts_of_users_stay_text_and_fit_each_service() {
    let mut watcher = Watcher::new();
    let name = format!("```<!channel> @everyone\r\n~!id {}", "é".repeat(3000));
    let problem = code::BACKUP_OVERDUE.report(Subject::Backup(name.clone()), name);
    watcher.status.nodes[1].problems.push(problem);
    assert_eq!(watcher.watch(5), "Mews problem: backup-overdue on cellar");
    let (message, _) =
        Survey::new(watcher.status).plan_message(&watcher.sightings, Vec::new()).unwrap();
    let message = message.unwrap();
    assert!(message.text.len() < 4096 && !message.text.contains("\n~"));
    for (format, field) in [(AlertFormat::Slack, "text"), (AlertFormat::Discord, "content")] {
        let target =
            AlertTarget { id: String::new(), format, url: String::new(), authorization: None };
        let Delivery::Http { body: Some(body), .. } = message.build_request(&target) else {
            panic!("no POST")
        };
        let body: Value = serde_json::from_str(&body).unwrap();
        let text = body[field].as_str().unwrap();
        assert!(text.len() <= 2000 && text.matches('`').count() == 6, "{text}");
        assert_eq!(text.contains("&lt;!channel&gt;"), format == AlertFormat::Slack);
    }
}

#[test]
fn no_alert_is_larger_than_the_test_message() {
    let status = three_nodes();
    let name = "&\"".repeat(500);
    let problem = code::BACKUP_OVERDUE.report(Subject::Backup(name.clone()), name);
    let alert = Message::new(&status, [vec![problem; 100], Vec::new(), Vec::new()]);
    for format in AlertFormat::ALL {
        let target =
            AlertTarget { id: String::new(), format, url: String::new(), authorization: None };
        let [alert, test] = [&alert, &Message::for_test(&status)].map(|message| {
            let Delivery::Http { body, .. } = message.build_request(&target) else { panic!() };
            body.unwrap_or_default()
        });
        assert!(alert.len() <= test.len(), "{}: {alert}", format.name());
        if format == AlertFormat::Json {
            let alert: Value = serde_json::from_str(&alert).unwrap();
            let listed = alert["new"].as_array().unwrap().len();
            assert!((1..100).contains(&listed) && alert["omitted"] == 100 - listed);
        } else {
            assert!(test.len() <= 2000, "Discord takes no more");
        }
    }
}

/// These nodes are in memory, and send nothing.
#[test]
fn targets_are_validated_bounded_and_listed_without_secrets() {
    let mut cluster = Cluster::replicated(3);
    let mut add = |body: Value| cluster.admin(0, "AddAlertTarget", &body);
    for (field, value) in [
        ("url", "file:///a"),
        ("url", "http://a:b@c.test"),
        ("format", "command"),
        ("auth", "a\r\nb: c"),
    ] {
        let mut body = json!({ "url": "http://a.test" });
        body[field] = json!(value);
        assert_eq!(add(body).status, 400, "{value}");
    }
    for (url, format) in [
        ("https://ntfy.sh/secret", "ntfy"),
        ("https://a.test/message?token=secret", "gotify"),
        ("https://hooks.slack.com/services/secret", "slack"),
        ("https://discord.com/api/webhooks/1/secret", "discord"),
        ("https://discord.com/api/webhooks/1/secret/slack", "slack"),
        ("https://hc-ping.com/secret", "heartbeat"),
        ("http://a.test/api/push/secret?status=up", "heartbeat"),
        ("http://a.test?secret", "json"),
        ("http://a.test/?secret", "json"),
    ] {
        assert_eq!(add(json!({ "url": url, "auth": "secret" })).ok()["format"], format);
    }
    assert_eq!(add(json!({ "url": "http://ninth.test" })).status, 400);
    let listed = cluster.admin(2, "ListAlertTargets", &Value::Null).ok();
    assert!(listed[7].is_object() && !listed.to_string().contains("secret"), "{listed}");
}

#[test]
fn only_a_full_administrator_changes_targets() {
    let mut cluster = Cluster::replicated(1);
    for (scope, statuses) in
        [(json!(["AddAlertTarget", "RemoveAlertTarget"]), [403, 403]), (json!(["*"]), [200, 404])]
    {
        let token = create_token(&mut cluster, &json!({ "scope": scope }));
        let added = cluster.admin_as(&token, "AddAlertTarget", &json!({ "url": "http://a.test" }));
        let removed = cluster.admin_as(&token, "RemoveAlertTarget?id=0", &Value::Null);
        assert_eq!([added.status, removed.status], statuses);
    }
}

#[test]
fn a_target_that_is_added_again_keeps_its_id() {
    let mut cluster = Cluster::replicated(1);
    let body = json!({ "url": "http://a.test" });
    let [first, second] = [(); 2].map(|()| cluster.admin(0, "AddAlertTarget", &body).ok());
    assert_eq!(first["id"], second["id"]);
}
