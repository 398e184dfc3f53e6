//! A rule that is accepted applies, to the values that the operation uses.

use mews_core::testing::{Host, KEY_ID, Reply, Req};
use mews_store::{
    Table,
    table::{
        self,
        access::{BucketRow, Permissions},
    },
};
use serde_json::{Value, json};

use super::{access::set_permissions, put_ok};

const DENIED: &str = "403 AccessDenied";

fn policy_json(effect: &str, principal: Value, condition: Value) -> String {
    let resources = ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"];
    let statement = json!({
        "Effect": effect, "Principal": principal, "Action": "s3:*", "Resource": resources, "Condition": condition,
    });
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

pub(super) fn deny_if(host: &mut Host, condition: Value) {
    let reply = host.send(Req::put("/bucket?policy", policy_json("Deny", json!("*"), condition)));
    assert_eq!(reply.outcome(), "204", "{}", reply.text());
}

fn list_warnings(host: &mut Host) -> Vec<String> {
    host.run_flow(|cx| async move {
        mews_domain::policy::denials::report_policy_problems(&cx).await;
    });
    host.problems.iter().map(mews_cluster::problem::Problem::text).collect()
}

#[test]
fn a_denial_that_names_no_access_key_is_refused() {
    let mut host = Host::new();
    let mut set = |effect, principal, condition| -> Reply {
        host.send(Req::put("/bucket?policy", policy_json(effect, principal, condition)))
    };
    let own = format!("arn:aws:iam:::user/{KEY_ID}");
    let none = json!({});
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
    put_ok(&mut host, "/bucket/k", "x");
    let (id, value) = host.store.rows(Table::Bucket).next().expect("a bucket");
    let id = id.to_vec();
    let mut row = table::decode::<BucketRow>(Table::Bucket, value).expect("a row");
    let names =
        json!({ "AWS": ["arn:aws:iam:::user/intern", format!("arn:aws:iam:::user/{KEY_ID}")] });
    row.policy.set(Some(policy_json("Deny", names, json!({}))), host.now.wall);
    host.merge(Table::Bucket, &id, table::encode(&row));
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), DENIED);
    let warnings = list_warnings(&mut host).concat();
    assert!(
        warnings.starts_with("Check the policy of bucket bucket: it denies access to intern,"),
        "{warnings}"
    );
}

#[test]
fn acl_condition_also_applies_to_an_acl_in_the_body() {
    let mut host = Host::new();
    let public = Req::put("/bucket/public", "x").header("x-amz-acl", "public-read");
    assert_eq!(host.send(public).outcome(), "200");
    put_ok(&mut host, "/bucket/k", "x");
    let [public, private] =
        ["public", "k"].map(|key| host.send(Req::get(&format!("/bucket/{key}?acl"))).body);
    deny_if(&mut host, json!({ "StringEquals": { "s3:x-amz-acl": "public-read" } }));
    for target in ["/bucket/k?acl", "/bucket?acl"] {
        assert_eq!(host.send(Req::put(target, public.clone())).outcome(), DENIED, "{target}");
        assert_eq!(host.send(Req::put(target, private.clone())).outcome(), "200", "{target}");
    }
}

#[test]
fn conditions_see_the_values_that_the_operation_uses() {
    let copy_source =
        || Req::new("POST", "/bucket/k?uploads").header("x-amz-copy-source", "bucket/in");
    for (condition, req) in [
        (json!({ "StringEquals": { "s3:max-keys": "1000" } }), Req::get("/bucket?max-keys=01000")),
        (json!({ "Null": { "s3:max-keys": true } }), Req::get("/bucket?max-keys=")),
        (
            json!({ "Null": { "s3:x-amz-acl": true } }),
            Req::put("/bucket/k", "x").header("x-amz-acl", ""),
        ),
        (json!({ "Null": { "s3:x-amz-copy-source": true } }), copy_source()),
        (
            json!({ "StringEquals": { "s3:authType": "REST-HEADER" } }),
            Req::get("/bucket?Signature=x"),
        ),
    ] {
        let mut host = Host::new();
        deny_if(&mut host, condition.clone());
        assert_eq!(host.send(req).outcome(), DENIED, "{condition}");
    }
}

#[test]
fn write_only_key_can_set_a_public_acl_only_on_upload() {
    let mut host = Host::new();
    host.add_key("writer", "secret", false);
    set_permissions(&mut host, "writer", Permissions { write: true, ..Permissions::default() });
    let mut write = |target, acl| {
        host.send(Req::put(target, "").header("x-amz-acl", acl).key("writer", "secret")).outcome()
    };
    assert_eq!(write("/bucket/k", "public-read"), "200");
    assert_eq!(write("/bucket/k?acl", "private"), "200");
    assert_eq!(write("/bucket/k?acl", "authenticated-read"), DENIED);
}

#[test]
fn a_version_with_a_public_acl_is_readable_by_its_id() {
    let mut host = Host::new();
    let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(host.send(Req::put("/bucket?versioning", enable).with_md5()).outcome(), "200");
    let stored = host.send(Req::put("/bucket/k", "old").header("x-amz-acl", "public-read"));
    put_ok(&mut host, "/bucket/k", "new");
    let target =
        format!("/bucket/k?versionId={}", stored.header("x-amz-version-id").expect("an ID"));
    assert_eq!(host.send(Req::get(&target).anonymous()).body, b"old");
}

#[test]
fn ignored_fields_meet_no_condition() {
    let put = |target: &str| Req::put(&format!("/bucket/k{target}"), "");
    let part = || put("?uploadId=1&partNumber=1");
    let create = Req::new("POST", "/bucket/k?uploads");
    let headers = [
        ("x-amz-server-side-encryption-customer-algorithm", "", put("")),
        ("if-none-match", "*", create),
        ("if-match", "*", put("?tagging")),
        ("if-match", "*", Req::new("DELETE", "/bucket/k?uploadId=1")),
        ("x-amz-acl", "private", Req::new("DELETE", "/bucket/k")),
        ("x-amz-storage-class", "STANDARD", part()),
        ("x-amz-website-redirect-location", "/a", put("?acl")),
        ("x-amz-metadata-directive", "COPY", part().header("x-amz-copy-source", "bucket/a")),
    ];
    let others = [
        ("max-keys", Req::get("/bucket?uploads&max-keys=1")),
        ("VersionId", put("?versionId=null")),
        ("VersionId", Req::get("/bucket?versionId=null")),
        ("RequestObjectTag/a", Req::get("/bucket/k").header("x-amz-tagging", "a=b")),
    ];
    let headers = headers.map(|(name, value, req)| (name, req.header(name, value)));
    let mut host = Host::new();
    for (key, req) in headers.into_iter().chain(others) {
        deny_if(&mut host, json!({ "Null": { format!("s3:{key}"): true } }));
        assert_eq!(host.send(req).outcome(), DENIED, "{key}");
    }
}
