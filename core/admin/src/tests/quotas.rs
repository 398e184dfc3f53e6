//! The problems of quotas, on a cluster with more nodes than copies.

use std::{cell::Cell, rc::Rc, time::Duration};

use mews_cluster::job::{Job, JobOutcome};
use mews_core::testing::{
    KEY_ID, Req,
    cluster::{Delivery, build_layout},
};

use super::*;

const NODES: usize = 5;

/// A cluster whose bucket has these quotas, and the call that changes them.
fn build_cluster(quotas: &Value) -> (Cluster, String) {
    let layout = build_layout(1, NODES, |at| (at..at + 3).map(|node| node % NODES).collect());
    let mut cluster = Cluster::new(NODES, &layout);
    let info = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    let update = format!("UpdateBucket?id={}", info["id"].as_str().expect("an ID"));
    cluster.admin(0, &update, &json!({ "quotas": quotas })).ok();
    (cluster, update)
}

fn put(cluster: &mut Cluster, key: usize, size: usize) -> u16 {
    cluster.send(1, Req::put(&format!("/bucket/{key}"), vec![7; size])).status
}

/// Lets a minute pass, and returns the problems at the last node.
fn list_problems(cluster: &mut Cluster) -> Vec<String> {
    for _ in 0..6 {
        cluster.elapse(Duration::from_secs(10));
        (0..NODES).for_each(|at| assert_eq!(cluster.run(at, Job::Quotas), JobOutcome::Done));
    }
    let status = cluster.admin(NODES - 1, "GetClusterStatus", &Value::Null).ok();
    let problems = status["problems"].as_array().expect("a list").iter();
    problems.map(|it| it["remedy"]["problem"].as_str().expect("a name").to_owned()).collect()
}

fn accept(cluster: &mut Cluster, problem: &str) {
    let mut request = json!({ "problem": problem, "choice": "accept" });
    request["state"] = cluster.admin(2, "ApplyRemedy", &request).ok()["state"].take();
    cluster.admin(2, "ApplyRemedy", &request).ok();
}

#[test]
#[ignore = "left to .ci/run"]
fn a_quota_warns_at_85_percent_and_after_an_acceptance_at_95() {
    for quotas in [json!({ "maxSize": 10_000 }), json!({ "maxObjects": 100 })] {
        let (mut cluster, _) = build_cluster(&quotas);
        let fill = |cluster: &mut Cluster, keys: std::ops::Range<usize>| {
            keys.for_each(|key| assert_eq!(put(cluster, key, 100), 200));
            list_problems(cluster)
        };
        assert_eq!(fill(&mut cluster, 0..84), [""; 0]);
        assert_eq!(fill(&mut cluster, 84..85), ["nearly-full:bucket"]);
        accept(&mut cluster, "nearly-full:bucket");
        assert_eq!(fill(&mut cluster, 85..94), [""; 0]);
        assert_eq!(fill(&mut cluster, 94..95), ["nearly-full:bucket"]);
    }
}

#[test]
fn a_quota_appears_in_the_unit_that_was_given() {
    let (mut cluster, _) = build_cluster(&json!({ "maxSize": 20_000 }));
    let refusal = cluster.send(1, Req::put("/bucket/large", vec![7; 20_500]));
    assert!(refusal.text().contains("the quota of 20 kB by 500 bytes"), "{}", refusal.text());
    assert_eq!(list_problems(&mut cluster), ["quota-full:bucket"]);
    let status = cluster.admin(0, "GetClusterStatus", &Value::Null).ok();
    let seen = "The quota of the bucket bucket (20 kB) refuses uploads.";
    assert_eq!(status["problems"][0]["seen"], seen);
}

#[test]
fn a_quota_that_refuses_uploads_is_a_problem_until_they_fit() {
    let (mut cluster, update) = build_cluster(&json!({ "maxSize": 10_000 }));
    assert_eq!([put(&mut cluster, 0, 6000), put(&mut cluster, 1, 6000)], [200, 403]);
    assert_eq!(list_problems(&mut cluster), ["quota-full:bucket"]);
    let health = cluster.admin(3, "GetClusterHealth", &Value::Null).ok();
    let message = health["message"].as_str().expect("text");
    assert!(message.starts_with("Everything works."), "{message}");
    assert!(message.ends_with(". The quota of the bucket bucket refuses uploads."), "{message}");
    assert_eq!(cluster.send(3, Req::new("DELETE", "/bucket/0")).status, 204);
    assert_eq!(list_problems(&mut cluster), [""; 0]);

    assert_eq!(put(&mut cluster, 2, 20_000), 403);
    assert_eq!(list_problems(&mut cluster), ["quota-full:bucket"]);
    cluster.admin(0, &update, &json!({ "quotas": { "maxSize": 30_000 } })).ok();
    assert_eq!(list_problems(&mut cluster), [""; 0]);

    assert_eq!(put(&mut cluster, 2, 40_000), 403);
    assert_eq!(list_problems(&mut cluster), ["quota-full:bucket"]);
    cluster.elapse(Duration::from_hours(2 * 24));
    assert_eq!(list_problems(&mut cluster), [""; 0], "a single refusal does not count for ever");
}

#[test]
fn the_quota_of_a_key_warns_once_it_is_set() {
    let (mut cluster, _) = build_cluster(&json!({}));
    assert_eq!(put(&mut cluster, 0, 900), 200);
    assert_eq!(list_problems(&mut cluster), [""; 0]);
    let quotas = json!({ "quotas": { "maxSize": 1000 } });
    cluster.admin(0, &format!("UpdateKey?id={KEY_ID}"), &quotas).ok();
    assert_eq!(list_problems(&mut cluster), [format!("nearly-full:{KEY_ID}")]);
    assert_eq!(put(&mut cluster, 1, 900), 403);
    assert_eq!(list_problems(&mut cluster), [format!("quota-full:{KEY_ID}")]);
}

#[test]
fn an_idle_cluster_with_a_nearly_full_quota_asks_no_other_node() {
    let (mut cluster, _) = build_cluster(&json!({ "maxSize": 1000 }));
    assert_eq!(put(&mut cluster, 0, 900), 200);
    assert_eq!(list_problems(&mut cluster), ["nearly-full:bucket"]);
    let calls = Rc::new(Cell::new(0));
    let counted = Rc::clone(&calls);
    cluster.set_network(move |call| {
        counted.set(counted.get() + usize::from(call.from != call.to));
        Delivery::Answered
    });
    assert_eq!(list_problems(&mut cluster), ["nearly-full:bucket"]);
    assert_eq!(calls.get(), 0);
}

fn scrape(cluster: &mut Cluster, at: usize, is_private: bool) -> String {
    let page =
        cluster.run_flow(at, |cx| async move { crate::metrics::get_page(&cx, is_private).await });
    page.expect("the metrics")
}

#[test]
fn the_alert_of_a_full_quota_identifies_its_bucket() {
    let (mut cluster, update) = build_cluster(&json!({ "maxSize": 10_000 }));
    let (_, id) = update.split_once('=').unwrap();
    assert_eq!(put(&mut cluster, 0, 20_000), 403);
    assert_eq!(list_problems(&mut cluster), ["quota-full:bucket"]);
    cluster.elapse(Duration::from_hours(1));
    for (is_private, name) in [(true, "bucket"), (false, "")] {
        let page = scrape(&mut cluster, 0, is_private);
        let labels =
            format!(r#"{{code="quota-full",severity="warning",id="{id}",name="{name}"}} 1"#);
        assert!(page.contains(&labels), "{page}");
    }
}

/// The sum over all nodes of the samples that begin like this.
fn sum_samples(cluster: &mut Cluster, series: &str) -> u64 {
    let pages: String = (0..NODES).map(|at| scrape(cluster, at, false)).collect();
    let samples = pages.lines().filter(|line| line.starts_with(series));
    samples.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

#[test]
fn the_usages_of_a_quota_at_all_nodes_add_up_to_its_copies() {
    let (mut cluster, _) = build_cluster(&json!({ "maxSize": 10_000 }));
    let quotas = json!({ "quotas": { "maxObjects": 50 } });
    cluster.admin(0, &format!("UpdateKey?id={KEY_ID}"), &quotas).ok();
    (0..7).for_each(|key| assert_eq!(put(&mut cluster, key, 100), 200));
    assert_eq!(sum_samples(&mut cluster, r#"mews_quota_used{kind="bucket""#), 3 * 700);
    assert_eq!(sum_samples(&mut cluster, r#"mews_quota_used{kind="key""#), 3 * 7);
    let page = scrape(&mut cluster, 4, true);
    assert!(page.contains(r#"name="bucket",resource="bytes"} 10000"#), "{page}");
    assert!(page.contains(r#"resource="objects"} 50"#), "{page}");
    assert!(!scrape(&mut cluster, 4, false).contains(r#"name="bucket",resource"#));
}

#[test]
fn the_traffic_of_an_unused_bucket_is_exported_as_zero() {
    let (mut cluster, update) = build_cluster(&json!({}));
    let (_, id) = update.split_once('=').unwrap();
    let sample = format!("mews_bucket_sent_bytes_total{{id=\"{id}\",name=\"\"}} 0\n");
    assert!(scrape(&mut cluster, 4, false).contains(&sample));
}
