//! Policies that depend on the client's address, at a node that cannot know it.

use mews_core::testing::{Host, Req};
use serde_json::{Value, json};

use super::put_ok;

/// The object of the tests has the address of their client in its key.
const OBJECT: &str = "/bucket/home/192.0.2.1";
const OWN_OBJECT: &str = "arn:aws:s3:::bucket/home/${aws:SourceIp}";
const ALL_OBJECTS: &str = "arn:aws:s3:::bucket/*";

/// `members` are the resources and the conditions of the only statement, which is about reads.
fn put_policy(effect: &str, mut members: Value) -> Req {
    members["Effect"] = json!(effect);
    members["Principal"] = json!("*");
    members["Action"] = json!("s3:GetObject");
    Req::put("/bucket?policy", json!({ "Version": "2012-10-17", "Statement": members }).to_string())
}

/// A node without `trusted_proxies`, whose policy another node has accepted.
fn create_node(effect: &str, members: Value) -> Host {
    let mut host = Host::new();
    put_ok(&mut host, OBJECT, "x");
    put_ok(&mut host, "/bucket/other", "x");
    host.view_mut().config.trusted_proxies = Some(Vec::new());
    let reply = host.send(put_policy(effect, members));
    assert_eq!(reply.status, 204, "{}", reply.text());
    host.view_mut().config.trusted_proxies = None;
    host
}

fn with_condition(condition: &Value) -> Value {
    json!({ "Resource": ALL_OBJECTS, "Condition": condition })
}

#[test]
fn statement_that_depends_on_an_unknown_address_never_allows_and_always_denies() {
    let conditions = [
        json!({ "IpAddress": { "aws:SourceIp": "192.0.2.0/24" } }),
        json!({ "IpAddress": { "aws:SourceIp": "10.0.0.0/8" } }),
        json!({ "NotIpAddress": { "aws:SourceIp": "192.0.2.0/24" } }),
        json!({ "NotIpAddress": { "aws:SourceIp": "10.0.0.0/8" } }),
        json!({ "IpAddressIfExists": { "aws:SourceIp": "192.0.2.0/24" } }),
        json!({ "Null": { "aws:SourceIp": "true" } }),
        json!({ "Null": { "aws:SourceIp": "false" } }),
        json!({ "StringEquals": { "aws:Referer": "${aws:SourceIp}" } }),
        json!({ "StringNotEquals": { "aws:Referer": "${aws:SourceIp, 'none'}" } }),
    ];
    let resources = [json!({ "Resource": OWN_OBJECT }), json!({ "NotResource": OWN_OBJECT })];
    for members in conditions.iter().map(with_condition).chain(resources) {
        let allowed = create_node("Allow", members.clone()).send(Req::get(OBJECT).anonymous());
        let denied = create_node("Deny", members.clone()).send(Req::get(OBJECT));
        assert_eq!([allowed.status, denied.status], [403, 403], "{members}");
    }
}

#[test]
fn other_parts_of_a_statement_count_although_the_address_is_unknown() {
    let condition = json!({
        "IpAddress": { "aws:SourceIp": "10.0.0.0/8" },
        "StringEquals": { "aws:UserAgent": "crawler" },
    });
    let mut host = create_node("Deny", with_condition(&condition));
    assert_eq!(host.send(Req::get(OBJECT)).status, 200);
    assert_eq!(host.send(Req::get(OBJECT).header("user-agent", "crawler")).status, 403);

    let mut host = create_node("Deny", json!({ "Resource": OWN_OBJECT }));
    assert_eq!(host.send(Req::get("/bucket/other")).status, 200);
    let mut host = create_node("Allow", json!({ "NotResource": OWN_OBJECT }));
    assert_eq!(host.send(Req::get("/bucket/other").anonymous()).status, 200);
}

#[test]
fn address_is_unknown_if_a_trusted_proxy_names_no_valid_one() {
    let condition = json!({ "IpAddress": { "aws:SourceIp": "10.0.0.0/8" } });
    let mut host = create_node("Deny", with_condition(&condition));
    host.view_mut().config.trusted_proxies = Some(vec!["192.0.2.1/32".parse().unwrap()]);
    let read_as = |client| host.send(Req::get(OBJECT).header("x-forwarded-for", client)).status;
    assert_eq!(["203.0.113.7", "10.0.0.7", "unknown"].map(read_as), [200, 403, 403]);
}

#[test]
fn address_as_a_variable_requires_trusted_proxies() {
    let reply = Host::new().send(put_policy("Allow", json!({ "Resource": OWN_OBJECT })));
    assert_eq!(reply.outcome(), "400 MalformedPolicy");
    assert!(reply.text().contains("trusted_proxies"), "{}", reply.text());
}
