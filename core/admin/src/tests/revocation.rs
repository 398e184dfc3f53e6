//! The end of credentials, and of everything that derives from them.

use std::time::Duration;

use mews_cluster::view::AccessRows;
use mews_core::testing::{KEY_ID, Req, cluster::Cluster};
use serde_json::{Value, json};

use crate::{auth::Tokens, authorize::authorize_request};

fn to_text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

/// Returns the new secret.
fn rotate_key(cluster: &mut Cluster, overlap: u64) -> String {
    let body = json!({ "overlapSecs": overlap });
    let key = cluster.admin(0, &format!("RotateKey?id={KEY_ID}"), &body).ok();
    assert_eq!(key["previousSecretExpiration"].is_string(), overlap > 0);
    to_text(&key["secretAccessKey"])
}

fn list_with_secret(cluster: &mut Cluster, secret: &str) -> u16 {
    cluster.send(2, Req::get("/bucket").key(KEY_ID, secret)).status
}

#[test]
fn rotated_secret_ends_with_its_overlap_or_the_next_rotation() {
    let cluster = &mut Cluster::replicated(3);
    let secrets = [60, 0, 60].map(|overlap| rotate_key(cluster, overlap));
    let repeated = json!({ "overlapSecs": 60 });
    assert_eq!(cluster.admin(0, &format!("RotateKey?id={KEY_ID}"), &repeated).status, 400);
    assert_eq!(cluster.send(2, Req::get("/bucket")).outcome(), "403 SignatureDoesNotMatch");
    assert_eq!(secrets.each_ref().map(|it| list_with_secret(cluster, it)), [403, 200, 200]);
    cluster.elapse(Duration::from_secs(61));
    assert_eq!(secrets.each_ref().map(|it| list_with_secret(cluster, it)), [403, 403, 200]);
    let endless = json!({ "overlapSecs": u64::MAX });
    assert_eq!(cluster.admin(0, &format!("RotateKey?id={KEY_ID}"), &endless).status, 400);
}

#[test]
fn share_link_ends_with_its_rotated_secret() {
    let cluster = &mut Cluster::replicated(3);
    assert_eq!(cluster.send(0, Req::put("/bucket/k", "x")).status, 200);
    let bucket = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    let body = json!({
        "bucketId": bucket["id"], "key": "k", "accessKeyId": KEY_ID, "endpoint": "http://s3", "expiresInSecs": 60,
    });
    for _ in 0..2 {
        let url = to_text(&cluster.admin(0, "CreateShareLink", &body).ok()["url"]);
        let open = || Req::get(url.trim_start_matches("http://s3")).host("s3").anonymous();
        assert_eq!(cluster.send(2, open()).status, 200);
        rotate_key(cluster, 0);
        assert_eq!(cluster.send(2, open()).status, 403);
    }
}

/// Makes a change that node 2 misses.
fn change_during_cut<T>(cluster: &mut Cluster, change: impl FnOnce(&mut Cluster) -> T) -> T {
    cluster.set_down(&[2]);
    let result = change(cluster);
    cluster.set_down(&[]);
    cluster.hosts[2].view_mut().access_rows = AccessRows::Unconfirmed;
    result
}

#[test]
fn returning_node_honours_a_rotation_and_a_deletion_of_a_key() {
    let cluster = &mut Cluster::replicated(3);
    let secret = change_during_cut(cluster, |cluster| rotate_key(cluster, 0));
    assert_eq!(list_with_secret(cluster, &secret), 200);
    change_during_cut(cluster, |it| {
        it.admin(0, &format!("DeleteKey?id={KEY_ID}"), &Value::Null).ok()
    });
    assert_eq!(list_with_secret(cluster, &secret), 403);
}

#[test]
fn returning_node_serves_no_bucket_that_was_made_private() {
    let website = "<WebsiteConfiguration><IndexDocument><Suffix>k</Suffix></IndexDocument></\
         WebsiteConfiguration>";
    let policy = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"}}"#;
    for (target, document, refusal) in
        [("/bucket?website", website, 404), ("/bucket?policy", policy, 403)]
    {
        let cluster = &mut Cluster::replicated(3);
        let read = |cluster: &mut Cluster| match document == website {
            true => cluster.send_web(2, Req::get("/k").host("bucket").anonymous()).status,
            false => cluster.send(2, Req::get("/bucket/k").anonymous()).status,
        };
        cluster.send(0, Req::put("/bucket/k", "x"));
        cluster.send(0, Req::put(target, document));
        assert_eq!(read(cluster), 200, "{target}");
        change_during_cut(cluster, |cluster| cluster.send(0, Req::new("DELETE", target)));
        assert_eq!(read(cluster), refusal, "{target}");
    }
}

#[test]
fn request_of_a_cut_off_node_reads_nothing_over_a_new_connection() {
    let cluster = &mut Cluster::replicated(3);
    let view = cluster.hosts[2].view_mut();
    view.access_rows = AccessRows::CutOff;
    view.peers.clear();
    for target in ["/bucket/k", "/bucket", "/bucket?versions", "/bucket?uploads"] {
        assert_eq!(cluster.send(2, Req::get(target)).status, 503, "{target}");
    }
}

/// Returns the ID and the token.
fn create_token(cluster: &mut Cluster, creator: &str, body: &Value) -> (String, String) {
    let token = cluster.admin_as(creator, "CreateAdminToken", body).ok();
    (to_text(&token["id"]), to_text(&token["secretToken"]))
}

fn delete_token(cluster: &mut Cluster, id: &str) {
    cluster.admin(0, &format!("DeleteAdminToken?id={id}"), &Value::Null).ok();
}

fn list_with_token(cluster: &mut Cluster, token: &str) -> u16 {
    cluster.object_request(2, "GET /v2/ListKeys", token, b"").status
}

#[test]
fn returning_node_refuses_a_deleted_token() {
    let cluster = &mut Cluster::replicated(3);
    let (id, token) = create_token(cluster, "token", &json!({}));
    assert_eq!(list_with_token(cluster, &token), 200);
    change_during_cut(cluster, |cluster| delete_token(cluster, &id));
    assert_eq!(list_with_token(cluster, &token), 403);
}

#[test]
fn session_has_the_scope_and_the_life_of_its_parent() {
    for (call, body) in [
        ("DeleteAdminToken", Value::Null),
        ("UpdateAdminToken", json!({ "scope": ["Metrics"] })),
        ("UpdateAdminToken", json!({ "expiration": "2020-01-01T00:00:00Z" })),
    ] {
        let cluster = &mut Cluster::replicated(3);
        let (id, parent) = create_token(cluster, "token", &json!({}));
        let (_, successor) = create_token(cluster, &parent, &json!({}));
        let (link_id, link) = create_token(cluster, &parent, &json!({ "session": true }));
        let (_, session) = create_token(cluster, &link, &json!({ "session": true }));
        delete_token(cluster, &link_id);
        assert_eq!(list_with_token(cluster, &session), 200);
        cluster.admin(0, &format!("{call}?id={id}"), &body).ok();
        assert_eq!(
            [session, successor].map(|it| list_with_token(cluster, &it)),
            [403, 200],
            "{body}"
        );
    }
}

#[test]
fn session_ends_when_the_configured_token_changes() {
    let cluster = &mut Cluster::replicated(3);
    let (_, link) = create_token(cluster, "token", &json!({ "session": true }));
    let (_, session) = create_token(cluster, &link, &json!({ "session": true }));
    for configured in ["token", "another"] {
        let tokens = Tokens::new(Some(configured), None);
        let header = format!("Bearer {session}");
        let is_valid = cluster.run_flow(0, |cx| async move {
            authorize_request(&cx, &tokens, Some(header.as_bytes()), "ListKeys").await.is_ok()
        });
        assert_eq!(is_valid, configured == "token");
    }
}
