//! The work of a request grows no faster than its size. These tests count steps and reads, not
//! time.

use std::sync::Arc;

use mews_core::testing::{Host, Req};
use mews_domain::policy::parse_cached;
use mews_job::Job;
use mews_store::Table;
use serde_json::{Value, json};

use super::put_ok;

const TOO_COSTLY: &str = "too many steps";

fn allow_if(resource: &str, condition: Value) -> Host {
    let statement = json!({
        "Effect": "Allow", "Principal": "*", "Action": "s3:*",
        "Resource": format!("arn:aws:s3:::bucket/{resource}"), "Condition": condition,
    });
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    let policy = json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();
    assert_eq!(host.send(Req::put("/bucket?policy", policy)).outcome(), "204");
    host
}

fn read_with_long_headers(host: &mut Host) -> String {
    let req = Req::get("/bucket/k")
        .header("referer", "a".repeat(10_000))
        .header("user-agent", "a".repeat(5000));
    let reply = host.send(req.anonymous());
    assert_eq!(reply.outcome(), "403 AccessDenied");
    reply.text().to_owned()
}

#[test]
fn policy_variable_expansion_is_bounded_by_the_input() {
    let mut host = allow_if(&"${aws:referer}".repeat(1400), json!({}));
    assert!(!read_with_long_headers(&mut host).contains(TOO_COSTLY));
    let mut host =
        allow_if("*", json!({ "StringLike": { "aws:referer": vec!["*${aws:useragent}b"; 6] } }));
    assert!(!read_with_long_headers(&mut host).contains(TOO_COSTLY));
}

#[test]
fn request_over_the_policy_step_budget_is_refused() {
    let mut host =
        allow_if("*", json!({ "StringLike": { "aws:referer": "*?${aws:useragent}b*" } }));
    assert!(read_with_long_headers(&mut host).contains(TOO_COSTLY));
}

#[test]
fn large_policy_stays_in_budget_for_1000_deleted_keys() {
    let mut sites: Vec<String> = (0..500).map(|n| format!("https://*.site{n}.example/*")).collect();
    sites.push("https://last.example/*".to_owned());
    let mut host = allow_if("*", json!({ "StringLike": { "aws:referer": sites } }));
    let keys: String = (0..1000).map(|n| format!("<Object><Key>{n}</Key></Object>")).collect();
    let req =
        Req::new("POST", "/bucket?delete").body(format!("<Delete>{keys}</Delete>")).with_md5();
    let reply = host.send(req.header("referer", "https://last.example/a/page").anonymous());
    assert_eq!(reply.elements("Deleted").len(), 1000);
}

#[test]
fn a_stored_policy_is_parsed_once_for_many_decisions() {
    assert!(Arc::ptr_eq(&parse_cached("{}"), &parse_cached("{}")));
}

#[test]
#[ignore = "left to .ci/run"]
fn deleting_the_newest_version_does_not_scan_all_tombstones() {
    let mut host = Host::new();
    let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(host.send(Req::put("/bucket?versioning", enable).with_md5()).outcome(), "200");
    let mut write = |n: usize| {
        let reply = host.send(Req::put("/bucket/k", n.to_string()));
        reply.header("x-amz-version-id").expect("an ID").to_owned()
    };
    let versions: Vec<String> = (0..330).map(&mut write).collect();
    for (n, version) in versions.iter().enumerate().skip(2).rev() {
        host.trace.clear();
        assert_eq!(
            host.send(Req::new("DELETE", &format!("/bucket/k?versionId={version}"))).status,
            204
        );
        let scans = host.trace.iter().filter(|line| line.starts_with("Read scan object")).count();
        assert!((2..=4).contains(&scans), "version {n}: {:?}", host.trace);
        assert_eq!(host.send(Req::get("/bucket/k")).text(), (n - 1).to_string());
    }
    host.elapse(std::time::Duration::from_secs(61));
    host.trace.clear();
    let queued = host.count(Table::Queue);
    host.run(Job::Queue);
    assert!(host.count(Table::Queue) + 328 <= queued);
    assert!(host.trace.iter().filter(|line| line.starts_with("Read scan object")).count() <= 6);
}
