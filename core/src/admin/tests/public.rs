//! Whether a bucket is public, and how to close it.

use serde_json::{Value, json};

use super::buckets::id_of;
use crate::testing::{Ask, Host};

fn update_bucket(host: &mut Host, change: Value) -> Value {
    let call = format!("UpdateBucket?id={}", id_of(host, "bucket"));
    host.admin(&call, &change).ok()
}

/// The settings that open the bucket, on which GetBucketInfo and ListBuckets agree.
fn list_openings(host: &mut Host) -> Vec<String> {
    let public =
        host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok()["publicAccess"].take();
    assert_eq!(host.admin("ListBuckets", &Value::Null).ok()[0]["publicAccess"], public);
    let openings = public["openings"].as_array().expect("a list");
    assert_eq!(public["isPublic"], !openings.is_empty());
    openings.iter().map(|each| each["setting"].as_str().expect("a name").to_owned()).collect()
}

fn write_statement(effect: &str, action: &str) -> Value {
    json!({ "Effect": effect, "Principal": "*", "Action": action, "Resource": "arn:aws:s3:::bucket/*" })
}

fn open_in_every_way() -> Host {
    let mut host = Host::new();
    assert_eq!(list_openings(&mut host), [""; 0]);
    assert_eq!(host.ask(Ask::put("/bucket/k", "x").header("x-amz-acl", "public-read")).status, 200);
    update_bucket(
        &mut host,
        json!({ "publicRead": { "enabled": true }, "websiteAccess": { "enabled": true } }),
    );
    assert_eq!(
        host.ask(Ask::put("/bucket?acl", "").header("x-amz-acl", "public-read")).status,
        200
    );
    let statements =
        [write_statement("Allow", "s3:GetObject"), write_statement("Deny", "s3:DeleteObject")];
    let policy = json!({ "Statement": statements }).to_string();
    assert_eq!(host.ask(Ask::put("/bucket?policy", policy)).status, 204);
    assert_eq!(list_openings(&mut host), ["prefixes", "policy", "acl", "website"]);
    host
}

#[test]
fn closing_a_bucket_ends_every_public_access_and_keeps_denials() {
    let mut host = open_in_every_way();
    let info = update_bucket(&mut host, json!({ "closePublicAccess": true }));
    assert_eq!(
        info["publicAccess"],
        json!({ "isPublic": false, "openings": [], "objectAcls": false })
    );
    for target in ["/bucket", "/bucket/k"] {
        assert_eq!(host.ask(Ask::get(target).anonymous()).status, 403, "{target}");
    }
    assert_eq!(host.browse(Ask::get("/k").to("bucket")).status, 404);
    let policy: Value =
        serde_json::from_slice(&host.ask(Ask::get("/bucket?policy")).body).expect("JSON");
    assert_eq!(policy, json!({ "Statement": [write_statement("Deny", "s3:DeleteObject")] }));
}

#[test]
fn settings_without_an_effect_do_not_make_a_bucket_public() {
    let mut host = open_in_every_way();
    let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";
    assert_eq!(host.ask(Ask::put("/bucket?publicAccessBlock", block)).status, 200);
    assert_eq!(list_openings(&mut host), ["acl"]);
    host.view_mut().config.allow_public_access = false;
    assert_eq!(list_openings(&mut host), [""; 0]);
}
