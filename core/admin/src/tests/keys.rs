//! Access keys through the Admin API.

use std::time::Duration;

use mews_core::testing::{
    Host, KEY_ID, Req,
    cluster::{Cluster, Delivery},
};
use serde_json::{Value, json};

/// Creates a key. Returns its id and its secret.
pub(super) fn create_key(host: &mut Host, body: &Value) -> (String, String) {
    let key = host.admin("CreateKey", body).ok();
    let text = |field: &str| key[field].as_str().expect("a text").to_owned();
    (text("accessKeyId"), text("secretAccessKey"))
}

#[test]
fn key_secret_is_returned_only_on_creation_or_request() {
    let mut host = Host::new();
    let mut key = host.admin("CreateKey", &json!({ "name": "laptop" })).ok();
    let id = key["accessKeyId"].as_str().expect("an id").to_owned();
    let secret = key["secretAccessKey"].take();
    assert!(id.starts_with("GK") && id.len() == 26, "{id}");
    assert_eq!(secret.as_str().map(str::len), Some(64));
    let expected = json!({
        "accessKeyId": id,
        "secretAccessKey": null,
        "name": "laptop",
        "created": "2023-11-14T22:13:20.005Z",
        "expiration": null,
        "expired": false,
        "permissions": { "createBucket": false },
        "buckets": [],
        "quotas": { "maxSize": null, "maxObjects": null },
        "usage": null,
    });
    key["created"] = expected["created"].clone();
    assert_eq!(key, expected);
    let mut found = host.admin(&format!("GetKeyInfo?id={id}"), &Value::Null).ok();
    found["created"] = expected["created"].clone();
    assert_eq!(found, expected);
    let shown = host.admin(&format!("GetKeyInfo?id={id}&showSecretKey=true"), &Value::Null).ok();
    assert_eq!(shown["secretAccessKey"], secret);
}

#[test]
fn create_key_accepts_an_empty_body() {
    let mut host = Host::new();
    for body in [Value::Null, json!({})] {
        assert_eq!(host.admin("CreateKey", &body).ok()["name"], "");
    }
}

#[test]
fn key_is_found_by_name_or_id_prefix() {
    let mut host = Host::new();
    let (id, _) = create_key(&mut host, &json!({ "name": "Laptop" }));
    for text in [&id[..], &id[..12], "laptop"] {
        let found = host.admin(&format!("GetKeyInfo?search={text}"), &Value::Null).ok();
        assert_eq!(found["accessKeyId"], id.as_str(), "{text}");
    }
    create_key(&mut host, &json!({ "name": "laptop" }));
    let several = host.admin("GetKeyInfo?search=laptop", &Value::Null);
    assert_eq!(several.error(), "400 InvalidRequest");
    let none = host.admin("GetKeyInfo?search=desktop", &Value::Null);
    assert_eq!(none.error(), "404 NoSuchAccessKey");
    assert_eq!(host.admin("GetKeyInfo?id=GK", &Value::Null).error(), "404 NoSuchAccessKey");
    for query in ["", "?id=a&search=b", "?showSecretKey=true", "?id=a&showSecretKey=1"] {
        let answer = host.admin(&format!("GetKeyInfo{query}"), &Value::Null);
        assert_eq!(answer.error(), "400 InvalidRequest", "{query}");
    }
}

#[test]
fn update_key_changes_name_and_permissions() {
    let mut host = Host::new();
    let (id, secret) = create_key(&mut host, &Value::Null);
    let update = format!("UpdateKey?id={id}");
    let create = |name: &str| Req::put(name, "").key(&id, &secret);
    assert_eq!(host.send(create("/mine")).outcome(), "403 AccessDenied");
    let body = json!({ "name": "new", "allow": { "createBucket": true } });
    let key = host.admin(&update, &body).ok();
    assert_eq!((&key["name"], &key["permissions"]["createBucket"]), (&json!("new"), &json!(true)));
    assert_eq!(key["secretAccessKey"], Value::Null);
    assert_eq!(host.send(create("/mine")).outcome(), "200");
    let key = host.admin(&update, &json!({ "allow": { "createBucket": false } })).ok();
    assert_eq!(key["permissions"]["createBucket"], true, "what is not set is not meant");
    let key = host.admin(&update, &json!({ "deny": { "createBucket": true } })).ok();
    assert_eq!((&key["name"], &key["permissions"]["createBucket"]), (&json!("new"), &json!(false)));
    assert_eq!(host.send(create("/other")).outcome(), "403 AccessDenied");
    for body in [
        json!({ "allow": { "createBucket": true }, "deny": { "createBucket": true } }),
        json!({ "expiration": "2030-01-01T00:00:00Z", "neverExpires": true }),
        json!({ "expiration": "tomorrow" }),
        json!({ "allow": { "createBuckets": true } }),
        json!({ "surname": "x" }),
    ] {
        assert_eq!(host.admin(&update, &body).error(), "400 InvalidRequest", "{body}");
    }
    let none = host.admin("UpdateKey?id=none", &json!({ "name": "x" }));
    assert_eq!(none.error(), "404 NoSuchAccessKey");
}

#[test]
fn requests_with_an_expired_key_are_denied() {
    let mut host = Host::new();
    let update = format!("UpdateKey?id={KEY_ID}");
    let key = host.admin(&update, &json!({ "expiration": "2023-11-14T22:14:20Z" })).ok();
    assert_eq!(
        (&key["expired"], &key["expiration"]),
        (&json!(false), &json!("2023-11-14T22:14:20.000Z"))
    );
    assert_eq!(host.send(Req::get("/")).outcome(), "200");
    host.elapse(Duration::from_mins(1));
    let reply = host.send(Req::get("/"));
    assert_eq!(reply.outcome(), "403 AccessDenied");
    assert!(reply.text().contains("expired on 2023-11-14T22:14:20.000Z"), "{}", reply.text());
    let wrong = host.send(Req::get("/").key(KEY_ID, "wrong"));
    assert_eq!(wrong.outcome(), "403 SignatureDoesNotMatch", "it tells strangers nothing");
    let listed = host.admin("ListKeys", &Value::Null).ok();
    assert_eq!(listed[0]["expired"], true);
    let key = host.admin(&update, &json!({ "neverExpires": true })).ok();
    assert_eq!((&key["expired"], &key["expiration"]), (&json!(false), &Value::Null));
    assert_eq!(host.send(Req::get("/")).outcome(), "200");
}

#[test]
fn import_key_accepts_aws_garage_and_minio_keys() {
    let mut host = Host::new();
    for (id, secret) in [
        ("AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"),
        (
            "GK0123456789abcdef01234567",
            "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
        ),
        ("minioadmin", "minioadmin"),
        ("a.b_c-d@e", "password"),
    ] {
        let body = json!({ "accessKeyId": id, "secretAccessKey": secret, "name": "imported" });
        let key = host.admin("ImportKey", &body).ok();
        assert_eq!((&key["accessKeyId"], &key["name"]), (&json!(id), &json!("imported")));
        assert_eq!(host.send(Req::get("/").key(id, secret)).outcome(), "200", "{id}");
        assert_eq!(host.admin("ImportKey", &body).error(), "409 KeyAlreadyExists");
    }
    for (id, secret) in
        [("", "password"), ("a/b", "password"), ("abc", "short"), ("a b", "password")]
    {
        let body = json!({ "accessKeyId": id, "secretAccessKey": secret });
        assert_eq!(host.admin("ImportKey", &body).error(), "400 InvalidRequest", "{id} {secret}");
    }
}

#[test]
fn deleted_key_id_cannot_be_reused() {
    let mut host = Host::new();
    let body = json!({ "accessKeyId": "reborn", "secretAccessKey": "password" });
    host.admin("ImportKey", &body).ok();
    let ask = || Req::get("/").key("reborn", "password");
    assert_eq!(host.send(ask()).outcome(), "200");
    assert_eq!(host.admin("DeleteKey?id=reborn", &Value::Null).ok(), Value::Null);
    assert_eq!(host.send(ask()).outcome(), "403 InvalidAccessKeyId");
    let again = host.admin("ImportKey", &body);
    assert_eq!(again.error(), "409 KeyAlreadyExists");
    assert!(again.json["message"].as_str().is_some_and(|text| text.contains("deleted")));
    assert_eq!(host.send(ask()).outcome(), "403 InvalidAccessKeyId");
    for call in ["DeleteKey?id=reborn", "GetKeyInfo?id=reborn"] {
        assert_eq!(host.admin(call, &Value::Null).error(), "404 NoSuchAccessKey");
    }
    assert_eq!(host.admin("ListKeys", &Value::Null).ok().as_array().map(Vec::len), Some(1));
    let body = json!({ "now": true });
    assert_eq!(host.admin("DeleteKey?id=reborn", &body).error(), "400 InvalidRequest");
}

#[test]
fn key_creation_and_deletion_take_effect_on_all_nodes() {
    let mut cluster = Cluster::replicated(3);
    let key = cluster.admin(0, "CreateKey", &json!({ "allow": { "createBucket": true } })).ok();
    let id = key["accessKeyId"].as_str().expect("an id").to_owned();
    let secret = key["secretAccessKey"].as_str().expect("a secret").to_owned();
    let ask = || Req::get("/").key(&id, &secret);
    for at in 0..3 {
        assert_eq!(cluster.send(at, ask()).outcome(), "200");
        let info = cluster.admin(at, &format!("GetKeyInfo?id={id}"), &Value::Null).ok();
        assert_eq!(info["accessKeyId"], id.as_str());
    }
    // The slowest node learns of the deletion late, and the answer waits for it.
    cluster.set_network(|call| match (call.to, call.effect.starts_with("Commit")) {
        (2, true) => Delivery::Slow(Duration::from_millis(500)),
        _ => Delivery::Answered,
    });
    cluster.admin(0, &format!("DeleteKey?id={id}"), &Value::Null).ok();
    cluster.set_network(|_| panic!("nobody is asked about a key that is known to be deleted"));
    let known = cluster.hosts[2].send(ask());
    assert_eq!(known.outcome(), "403 InvalidAccessKeyId");
}

#[test]
fn key_calls_fail_without_a_quorum() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[1, 2]);
    let created = cluster.admin(0, "CreateKey", &Value::Null);
    assert_eq!(created.error(), "503 ServiceUnavailable");
    let read = cluster.admin(0, "ListKeys", &Value::Null);
    assert_eq!(read.error(), "503 ServiceUnavailable");
}

#[test]
fn failed_rotation_says_whether_it_is_stored() {
    for (nodes, down, is_stored) in [(2, &[1][..], true), (3, &[1, 2][..], false)] {
        let mut cluster = Cluster::replicated(nodes);
        let key = cluster.admin(0, "CreateKey", &Value::Null).ok();
        let id = key["accessKeyId"].as_str().expect("an id");
        cluster.set_down(down);
        let failed = cluster.admin(0, &format!("RotateKey?id={id}"), &Value::Null);
        assert_eq!(failed.error(), "503 ServiceUnavailable");
        let message = failed.json["message"].as_str().expect("a message");
        assert_eq!(message.contains("the change is stored"), is_stored, "{message}");
        assert_eq!(message.contains("--show-secret"), is_stored, "{message}");
    }
}
