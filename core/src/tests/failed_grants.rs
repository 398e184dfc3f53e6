//! A change fails after one node has stored it, and is withdrawn while that node is down.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{
    store::Table,
    testing::{
        Req,
        cluster::{Cluster, Delivery},
    },
};

const POLICY: &str = r#"{"Statement": {"Effect": "Allow", "Principal": "*",
    "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"}}"#;

const WEBSITE: &str = "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix>\
    </IndexDocument></WebsiteConfiguration>";

const EXPIRE_RULE: &str =
    "<Rule><Prefix/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>";

#[derive(Clone, Debug)]
enum Edit {
    Admin(String, Value),
    S3(Box<Req>),
}

impl Edit {
    fn from_request(request: Req) -> Self {
        Self::S3(Box::new(request))
    }

    fn succeeds_at(&self, cluster: &mut Cluster, at: usize) -> bool {
        match self {
            Self::Admin(call, body) => cluster.admin(at, call, body).status == 200,
            Self::S3(request) => cluster.send(at, Req::clone(request)).status < 300,
        }
    }
}

/// Three nodes with the key `guest`, and the ID of their bucket.
fn build_cluster() -> (Cluster, String) {
    let mut cluster = Cluster::replicated(3);
    // Sets all clocks, which date the key.
    cluster.elapse(Duration::from_secs(1));
    cluster.hosts.iter_mut().for_each(|host| host.add_key("guest", "a guest's secret", false));
    let bucket = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    (cluster, bucket["id"].as_str().unwrap().to_owned())
}

/// Gives the other nodes the rows of node 0, as anti-entropy does.
fn spread_rows(cluster: &mut Cluster) {
    let (first, others) = cluster.hosts.split_first_mut().unwrap();
    for table in [Table::AccessKey, Table::AdminToken, Table::Bucket] {
        for (key, value) in first.store.rows(table) {
            others.iter_mut().for_each(|host| host.merge(table, key, value.to_vec()));
        }
    }
}

/// Whether the answer to the call `read` changes when the failed grant spreads.
fn takes_effect(cluster: &mut Cluster, read: &str, grant: &Edit, removal: Option<&Edit>) -> bool {
    let cluster = &mut cluster.fork();
    cluster.elapse(Duration::from_secs(1));
    cluster.set_network(|call| {
        if call.effect.starts_with("Commit") { Delivery::Unreachable } else { Delivery::Answered }
    });
    assert!(!grant.succeeds_at(cluster, 0), "{grant:?}");
    cluster.set_down(&[0]);
    cluster.elapse(Duration::from_secs(1));
    assert!(removal.is_none_or(|it| it.succeeds_at(cluster, 1)), "{removal:?}");
    let before = cluster.admin(1, read, &Value::Null).ok();
    spread_rows(cluster);
    cluster.admin(1, read, &Value::Null).ok() != before
}

#[track_caller]
fn check_removals(cluster: &mut Cluster, read: &str, cases: &[(Edit, Edit)]) {
    let mut overruled = Vec::new();
    for (grant, removal) in cases {
        assert!(takes_effect(cluster, read, grant, None), "node 0 has not stored {grant:?}");
        if takes_effect(cluster, read, grant, Some(removal)) {
            overruled.push((grant, removal));
        }
    }
    assert!(overruled.is_empty(), "{} of {}: {overruled:?}", overruled.len(), cases.len());
}

#[test]
fn revocation_outlasts_a_failed_grant_to_a_key() {
    let (mut cluster, id) = build_cluster();
    let change = |call: &str, prefix: Option<&str>| {
        let permissions = json!({ "read": true });
        let body = json!({
            "bucketId": id, "accessKeyId": "guest", "permissions": permissions, "prefix": prefix,
        });
        Edit::Admin(call.to_owned(), body)
    };
    let update = |body: Value| Edit::Admin("UpdateKey?id=guest".to_owned(), body);
    let cases = [
        (change("AllowBucketKey", None), change("DenyBucketKey", None)),
        (change("AllowBucketKey", Some("a/")), change("DenyBucketKey", Some("a/"))),
        (change("AllowBucketKey", Some("a/")), change("DenyBucketKey", None)),
        (
            update(json!({ "allow": { "createBucket": true } })),
            update(json!({ "deny": { "createBucket": true } })),
        ),
    ];
    check_removals(&mut cluster, "GetKeyInfo?id=guest", &cases);
}

#[test]
fn scope_of_a_token_outlasts_a_failed_extension() {
    let (mut cluster, _) = build_cluster();
    let token = cluster.admin(0, "CreateAdminToken", &json!({ "scope": ["Metrics"] })).ok();
    let id = token["id"].as_str().unwrap();
    let update =
        |scope: &str| Edit::Admin(format!("UpdateAdminToken?id={id}"), json!({ "scope": [scope] }));
    let read = format!("GetAdminTokenInfo?id={id}");
    check_removals(&mut cluster, &read, &[(update("*"), update("Metrics"))]);
}

#[test]
fn removal_outlasts_a_failed_setting_of_a_bucket() {
    let (mut cluster, id) = build_cluster();
    let update = |body: Value| Edit::Admin(format!("UpdateBucket?id={id}"), body);
    let set_public = |enabled: bool| update(json!({ "publicRead": { "enabled": enabled } }));
    let set_acl =
        |name: &str| Edit::from_request(Req::put("/bucket?acl", "").header("x-amz-acl", name));
    let delete = |name: &str| Edit::from_request(Req::new("DELETE", &format!("/bucket?{name}")));
    let close = update(json!({ "closePublicAccess": true }));
    let policy = Edit::from_request(Req::put("/bucket?policy", POLICY));
    let website = Edit::from_request(Req::put("/bucket?website", WEBSITE));
    let lifecycle = Edit::from_request(Req::put_lifecycle(EXPIRE_RULE));
    let cases = [
        (set_public(true), set_public(false)),
        (set_public(true), close.clone()),
        (set_acl("public-read"), set_acl("private")),
        (set_acl("public-read"), close.clone()),
        (policy.clone(), delete("policy")),
        (policy, close.clone()),
        (website.clone(), delete("website")),
        (website.clone(), update(json!({ "websiteAccess": { "enabled": false } }))),
        (website, close),
        (lifecycle.clone(), delete("lifecycle")),
        (lifecycle, update(json!({ "lifecycleRules": [] }))),
    ];
    check_removals(&mut cluster, &format!("GetBucketInfo?id={id}"), &cases);
}
