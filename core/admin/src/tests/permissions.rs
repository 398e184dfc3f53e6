//! Permissions on buckets, through the Admin API.

use std::time::Duration;

use mews_core::testing::{
    AdminResponse, Host, KEY_ID, Req,
    cluster::{Cluster, Delivery},
};
use serde_json::{Value, json};

use super::buckets::get_bucket_id;

fn permission_request(bucket: &str, permissions: Value) -> Value {
    json!({ "bucketId": bucket, "accessKeyId": "other", "permissions": permissions })
}

fn find_permissions(info: &Value) -> Value {
    let keys = info["keys"].as_array().expect("a list");
    let other = keys.iter().find(|key| key["accessKeyId"] == "other");
    other.map_or(Value::Null, |key| key["permissions"].clone())
}

#[test]
fn permissions_are_granted_and_revoked_individually() {
    let mut host = Host::new();
    host.add_key("other", "other secret", false);
    let id = get_bucket_id(&mut host, "bucket");
    let put = || Req::put("/bucket/k", "x").key("other", "other secret");
    let get = || Req::get("/bucket/k").key("other", "other secret");
    assert_eq!(host.send(put()).outcome(), "403 AccessDenied");
    let info =
        host.admin("AllowBucketKey", &permission_request(&id, json!({ "write": true }))).ok();
    assert_eq!(find_permissions(&info), json!({ "read": false, "write": true, "owner": false }));
    assert_eq!(host.send(put()).outcome(), "200");
    assert_eq!(host.send(get()).outcome(), "403 AccessDenied");
    let more = permission_request(&id, json!({ "read": true, "write": false }));
    let info = host.admin("AllowBucketKey", &more).ok();
    assert_eq!(find_permissions(&info), json!({ "read": true, "write": true, "owner": false }));
    assert_eq!(host.send(get()).outcome(), "200");
    let info = host.admin("DenyBucketKey", &permission_request(&id, json!({ "write": true }))).ok();
    assert_eq!(find_permissions(&info), json!({ "read": true, "write": false, "owner": false }));
    assert_eq!(host.send(put()).outcome(), "403 AccessDenied");
    let info = host.admin("DenyBucketKey", &permission_request(&id, json!({ "read": true }))).ok();
    assert_eq!(find_permissions(&info), Value::Null, "a key that may do nothing is not listed");
}

#[test]
fn a_key_shows_the_prefixes_that_it_is_limited_to() {
    let mut host = Host::new();
    host.add_key("other", "other secret", false);
    let mut allow =
        permission_request(&get_bucket_id(&mut host, "bucket"), json!({ "read": true }));
    allow["prefix"] = json!("a/");
    host.admin("AllowBucketKey", &allow).ok();
    let key = host.admin("GetKeyInfo?id=other", &Value::Null).ok();
    let expected = json!([{ "prefix": "a/", "read": true, "write": false }]);
    assert_eq!(key["buckets"][0]["prefixes"], expected);
}

#[test]
fn grant_refuses_unknown_buckets_keys_and_permissions() {
    let mut host = Host::new();
    host.add_key("other", "other secret", false);
    let id = get_bucket_id(&mut host, "bucket");
    let none = permission_request(&"0".repeat(32), json!({ "read": true }));
    assert_eq!(host.admin("AllowBucketKey", &none).error(), "404 NoSuchBucket");
    let nobody =
        json!({ "bucketId": id, "accessKeyId": "nobody", "permissions": { "read": true } });
    assert_eq!(host.admin("AllowBucketKey", &nobody).error(), "404 NoSuchAccessKey");
    let unknown = permission_request(&id, json!({ "admin": true }));
    assert_eq!(host.admin("AllowBucketKey", &unknown).error(), "400 InvalidRequest");
}

#[test]
fn revoked_permission_is_denied_on_all_nodes() {
    let mut cluster = Cluster::replicated(3);
    cluster.hosts.iter_mut().for_each(|host| host.add_key("other", "other secret", false));
    let id = cluster.admin(0, "GetBucketInfo?search=bucket", &Value::Null).ok()["id"].clone();
    let id = id.as_str().expect("an id").to_owned();
    cluster
        .admin(
            1,
            "AllowBucketKey",
            &permission_request(&id, json!({ "read": true, "write": true })),
        )
        .ok();
    let put = || Req::put("/bucket/k", "x").key("other", "other secret");
    for at in 0..3 {
        assert_eq!(cluster.send(at, put()).outcome(), "200", "at {at}");
    }
    cluster.set_network(|call| match (call.to, call.effect.starts_with("Commit")) {
        (2, true) => Delivery::Slow(Duration::from_millis(500)),
        _ => Delivery::Answered,
    });
    cluster.admin(0, "DenyBucketKey", &permission_request(&id, json!({ "write": true }))).ok();
    for at in 0..3 {
        assert_eq!(cluster.send(at, put()).outcome(), "403 AccessDenied", "at {at}");
    }
}

fn change_read(host: &mut Host, call: &str, prefix: Option<&str>) -> AdminResponse {
    let mut body = permission_request(&get_bucket_id(host, "bucket"), json!({ "read": true }));
    body["prefix"] = json!(prefix);
    host.admin(call, &body)
}

#[test]
fn a_denial_removes_narrower_grants_and_fails_under_a_broader_one() {
    for (allowed, denied, is_removed) in [
        (Some("p/"), None, true),
        (Some("p/a"), Some("p/"), true),
        (None, Some("p/"), false),
        (Some("p"), Some("p/"), false),
    ] {
        let mut host = Host::new();
        host.add_key("other", "other secret", false);
        change_read(&mut host, "AllowBucketKey", allowed).ok();
        let status = change_read(&mut host, "DenyBucketKey", denied).status;
        let read = host.send(Req::get("/bucket/p/a").key("other", "other secret")).status;
        assert_eq!(
            (status, read),
            if is_removed { (200, 403) } else { (400, 404) },
            "{allowed:?} {denied:?}"
        );
    }
}

#[test]
fn denial_under_a_broader_grant_reports_remaining_permissions() {
    let mut host = Host::new();
    host.add_key("other", "other secret", false);
    change_read(&mut host, "AllowBucketKey", None).ok();
    let mut body = permission_request(
        &get_bucket_id(&mut host, "bucket"),
        json!({ "read": true, "write": true }),
    );
    body["prefix"] = json!("p/");
    host.admin("AllowBucketKey", &body).ok();
    let answer = host.admin("DenyBucketKey", &body);
    let message = answer.json["message"].as_str().unwrap();
    assert!(message.contains("still has read permission for the whole bucket"), "{message}");
    assert_eq!(host.send(Req::put("/bucket/p/a", "a").key("other", "other secret")).status, 403);
}

#[test]
fn a_token_can_read_keys_without_their_secrets() {
    let mut cluster = Cluster::replicated(1);
    for (scope, status) in [("GetKeyInfo", 200), ("GetKeyInfoWithoutSecret", 403)] {
        let token = cluster.admin(0, "CreateAdminToken", &json!({ "scope": [scope] })).ok();
        let token = token["secretToken"].as_str().expect("a secret");
        let mut read = |more: &str| {
            cluster.admin_as(token, &format!("GetKeyInfo?id={KEY_ID}{more}"), &Value::Null)
        };
        assert_eq!(read("").ok()["secretAccessKey"], Value::Null);
        assert_eq!(read("&showSecretKey=true").status, status, "{scope}");
    }
}
