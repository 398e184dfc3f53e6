//! The work of a request grows no faster than its size. These tests count steps and reads, not time.

use std::sync::Arc;

use serde_json::{Value, json};

use super::put;
use crate::{
    job::Job,
    s3::access::policy::read_stored,
    store::Table,
    testing::{Ask, Host},
};

const TOO_COSTLY: &str = "too many steps";

fn allow_if(resource: &str, condition: Value) -> Host {
    let statement = json!({
        "Effect": "Allow", "Principal": "*", "Action": "s3:*",
        "Resource": format!("arn:aws:s3:::bucket/{resource}"), "Condition": condition,
    });
    let mut host = Host::new();
    put(&mut host, "/bucket/k", "x");
    let policy = json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();
    assert_eq!(host.ask(Ask::put("/bucket?policy", policy)).outcome(), "204");
    host
}

fn read_with_long_headers(host: &mut Host) -> String {
    let ask = Ask::get("/bucket/k")
        .header("referer", "a".repeat(10_000))
        .header("user-agent", "a".repeat(5000));
    let reply = host.ask(ask.anonymous());
    assert_eq!(reply.outcome(), "403 AccessDenied");
    reply.text().to_owned()
}

#[test]
fn variables_are_not_expanded_beyond_the_text_that_has_to_fit() {
    let mut host = allow_if(&"${aws:referer}".repeat(1400), json!({}));
    assert!(!read_with_long_headers(&mut host).contains(TOO_COSTLY));
    let mut host =
        allow_if("*", json!({ "StringLike": { "aws:referer": vec!["*${aws:useragent}b"; 6] } }));
    assert!(!read_with_long_headers(&mut host).contains(TOO_COSTLY));
}

#[test]
fn a_request_that_exceeds_the_steps_of_a_policy_is_refused_with_that_reason() {
    let mut host =
        allow_if("*", json!({ "StringLike": { "aws:referer": "*?${aws:useragent}b*" } }));
    assert!(read_with_long_headers(&mut host).contains(TOO_COSTLY));
}

#[test]
fn a_large_policy_decides_each_of_a_thousand_keys() {
    let mut sites: Vec<String> = (0..500).map(|n| format!("https://*.site{n}.example/*")).collect();
    sites.push("https://last.example/*".to_owned());
    let mut host = allow_if("*", json!({ "StringLike": { "aws:referer": sites } }));
    let keys: String = (0..1000).map(|n| format!("<Object><Key>{n}</Key></Object>")).collect();
    let ask =
        Ask::new("POST", "/bucket?delete").body(format!("<Delete>{keys}</Delete>")).digested();
    let reply = host.ask(ask.header("referer", "https://last.example/a/page").anonymous());
    assert_eq!(reply.elements("Deleted").len(), 1000);
}

#[test]
fn a_stored_policy_is_parsed_once_for_many_decisions() {
    assert!(Arc::ptr_eq(&read_stored("{}"), &read_stored("{}")));
}

#[test]
fn deleting_the_newest_version_does_not_read_all_that_were_deleted_before() {
    let mut host = Host::new();
    let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(host.ask(Ask::put("/bucket?versioning", enable).digested()).outcome(), "200");
    let mut write = |n: usize| {
        let reply = host.ask(Ask::put("/bucket/k", n.to_string()));
        reply.header("x-amz-version-id").expect("an ID").to_owned()
    };
    let versions: Vec<String> = (0..330).map(&mut write).collect();
    for (n, version) in versions.iter().enumerate().skip(2).rev() {
        host.trace.clear();
        assert_eq!(
            host.ask(Ask::new("DELETE", &format!("/bucket/k?versionId={version}"))).status,
            204
        );
        let scans = host.trace.iter().filter(|line| line.starts_with("Read scan object")).count();
        assert!((2..=4).contains(&scans), "version {n}: {:?}", host.trace);
        assert_eq!(host.ask(Ask::get("/bucket/k")).text(), (n - 1).to_string());
    }
    host.pass(std::time::Duration::from_secs(61));
    host.trace.clear();
    let queued = host.count(Table::Queue);
    host.run(Job::Queue);
    assert!(host.count(Table::Queue) + 328 <= queued);
    assert!(host.trace.iter().filter(|line| line.starts_with("Read scan object")).count() <= 6);
}
