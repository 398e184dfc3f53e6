//! A rule that is accepted applies, to the values that the operation uses.

use serde_json::{Value, json};

use super::{access::permit, put};
use crate::{
    store::Table,
    table::{
        self,
        access::{BucketRow, Permissions},
    },
    testing::{Ask, Host, KEY_ID, Reply},
};

const DENIED: &str = "403 AccessDenied";

fn write_policy(effect: &str, principal: Value, condition: Value) -> String {
    let resources = ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"];
    let statement = json!({
        "Effect": effect, "Principal": principal, "Action": "s3:*", "Resource": resources, "Condition": condition,
    });
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

fn deny_if(host: &mut Host, condition: Value) {
    let reply = host.ask(Ask::put("/bucket?policy", write_policy("Deny", json!("*"), condition)));
    assert_eq!(reply.outcome(), "204", "{}", reply.text());
}

fn list_warnings(host: &mut Host) -> Vec<String> {
    let found = host.flow(|cx, view| async move {
        crate::s3::access::policy::denials::describe_void(cx, &view).await
    });
    found.expect("a sound database")
}

#[test]
fn a_denial_that_names_no_access_key_is_refused() {
    let mut host = Host::new();
    let mut set = |effect, principal, condition| -> Reply {
        host.ask(Ask::put("/bucket?policy", write_policy(effect, principal, condition)))
    };
    let (own, none) = (format!("arn:aws:iam:::user/{KEY_ID}"), json!({}));
    for name in [
        &format!("arn:aws:iam::123456789012:user/{KEY_ID}"),
        "arn:aws:iam:::user/intern",
        "arn:aws:iam::123456789012:root",
        "123456789012",
    ] {
        let reply = set("Deny", json!({ "AWS": [own, name] }), none.clone());
        assert_eq!(reply.outcome(), "400 MalformedPolicy", "{name}");
        assert!(
            reply.text().contains(name.rsplit('/').next().expect("a part")),
            "{}",
            reply.text()
        );
        assert_eq!(set("Allow", json!({ "AWS": name }), none.clone()).outcome(), "204");
    }
    for (effect, condition, expected) in [
        ("Deny", json!({ "StringEquals": { "aws:username": "intern" } }), "400 MalformedPolicy"),
        (
            "Deny",
            json!({ "ArnEquals": { "aws:PrincipalArn": "arn:aws:iam::1:user/intern" } }),
            "400 MalformedPolicy",
        ),
        (
            "Allow",
            json!({ "StringNotEquals": { "aws:username": "intern" } }),
            "400 MalformedPolicy",
        ),
        ("Deny", json!({ "StringNotEquals": { "aws:username": "intern" } }), "204"),
        ("Deny", json!({ "StringEquals": { "aws:username": KEY_ID } }), "204"),
        (
            "Deny",
            json!({ "StringEqualsIgnoreCase": { "aws:username": "intern" } }),
            "400 MalformedPolicy",
        ),
        (
            "Deny",
            json!({ "ArnLike": { "aws:PrincipalArn": "arn:aws:iam::*:user/intern" } }),
            "400 MalformedPolicy",
        ),
    ] {
        assert_eq!(set(effect, json!("*"), condition.clone()).outcome(), expected, "{condition}");
    }
    assert_eq!(set("Deny", json!({ "AWS": own }), none).outcome(), "204");
    assert_eq!(list_warnings(&mut host), [""; 0]);
}

#[test]
fn a_stored_denial_that_names_no_access_key_stays_and_is_reported() {
    let mut host = Host::new();
    put(&mut host, "/bucket/k", "x");
    let (id, value) = host.store.rows(Table::Bucket).next().expect("a bucket");
    let (id, mut row) =
        (id.to_vec(), table::decode::<BucketRow>(Table::Bucket, value).expect("a row"));
    let names =
        json!({ "AWS": ["arn:aws:iam:::user/intern", format!("arn:aws:iam:::user/{KEY_ID}")] });
    row.policy.set(Some(write_policy("Deny", names, json!({}))), host.now.wall);
    host.merge(Table::Bucket, &id, table::encode(&row));
    assert_eq!(host.ask(Ask::get("/bucket/k")).outcome(), DENIED);
    let warnings = list_warnings(&mut host).concat();
    assert!(
        warnings.starts_with("Check the policy of bucket bucket: it denies access to intern,"),
        "{warnings}"
    );
}

#[test]
fn a_condition_on_the_acl_also_applies_to_a_document() {
    let mut host = Host::new();
    let public = Ask::put("/bucket/public", "x").header("x-amz-acl", "public-read");
    assert_eq!(host.ask(public).outcome(), "200");
    put(&mut host, "/bucket/k", "x");
    let [public, private] =
        ["public", "k"].map(|key| host.ask(Ask::get(&format!("/bucket/{key}?acl"))).body);
    deny_if(&mut host, json!({ "StringEquals": { "s3:x-amz-acl": "public-read" } }));
    for target in ["/bucket/k?acl", "/bucket?acl"] {
        assert_eq!(host.ask(Ask::put(target, public.clone())).outcome(), DENIED, "{target}");
        assert_eq!(host.ask(Ask::put(target, private.clone())).outcome(), "200", "{target}");
    }
}

#[test]
fn conditions_see_the_values_that_the_operation_uses() {
    let copy_source =
        || Ask::new("POST", "/bucket/k?uploads").header("x-amz-copy-source", "bucket/in");
    for (condition, ask) in [
        (json!({ "StringEquals": { "s3:max-keys": "1000" } }), Ask::get("/bucket?max-keys=01000")),
        (json!({ "Null": { "s3:max-keys": true } }), Ask::get("/bucket?max-keys=")),
        (
            json!({ "Null": { "s3:x-amz-acl": true } }),
            Ask::put("/bucket/k", "x").header("x-amz-acl", ""),
        ),
        (json!({ "Null": { "s3:x-amz-copy-source": true } }), copy_source()),
        (
            json!({ "StringEquals": { "s3:authType": "REST-HEADER" } }),
            Ask::get("/bucket?Signature=x"),
        ),
    ] {
        let mut host = Host::new();
        deny_if(&mut host, condition.clone());
        assert_eq!(host.ask(ask).outcome(), DENIED, "{condition}");
    }
}

#[test]
fn a_key_that_only_writes_sets_an_acl_with_its_upload_and_can_make_objects_private() {
    let mut host = Host::new();
    host.add_key("writer", "secret", false);
    permit(&mut host, "writer", Permissions { write: true, ..Permissions::default() });
    let mut write = |target, acl| {
        host.ask(Ask::put(target, "").header("x-amz-acl", acl).key("writer", "secret")).outcome()
    };
    assert_eq!(write("/bucket/k", "public-read"), "200");
    assert_eq!(write("/bucket/k?acl", "private"), "200");
    assert_eq!(write("/bucket/k?acl", "authenticated-read"), DENIED);
}

#[test]
fn a_version_with_a_public_acl_is_readable_by_its_id() {
    let mut host = Host::new();
    let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(host.ask(Ask::put("/bucket?versioning", enable).digested()).outcome(), "200");
    let stored = host.ask(Ask::put("/bucket/k", "old").header("x-amz-acl", "public-read"));
    put(&mut host, "/bucket/k", "new");
    let target =
        format!("/bucket/k?versionId={}", stored.header("x-amz-version-id").expect("an ID"));
    assert_eq!(host.ask(Ask::get(&target).anonymous()).body, b"old");
}
