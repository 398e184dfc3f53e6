//! The end of credentials, and of everything that derives from them.

use std::time::Duration;

use mews_core::testing::{KEY_ID, Req, cluster::Cluster};
use serde_json::{Value, json};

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
    let secrets = [0, 60, 60].map(|overlap| rotate_key(cluster, overlap));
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
