//! The scope `Backup`, and objects below `/backup/`.

use mews_admin_api::call::Call;
use mews_core::testing::{
    Req,
    cluster::{Cluster, Delivery},
};
use serde_json::{Value, json};

const DENY_ALL: &str = r#"{"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"]}]}"#;

pub(super) fn create_token(cluster: &mut Cluster, change: &Value) -> String {
    let token = cluster.admin(0, "CreateAdminToken", change).ok();
    token["secretToken"].as_str().unwrap().to_owned()
}

/// Three nodes, and the ID of a bucket with the object `a`, whose policy denies everything.
fn cluster_with_denying_policy() -> (Cluster, String) {
    let mut cluster = Cluster::replicated(3);
    let page = Req::put("/bucket/a", "hello").header("content-type", "text/html");
    assert_eq!(cluster.send(0, page).status, 200);
    assert_eq!(cluster.send(0, Req::put("/bucket?policy", DENY_ALL)).status, 204);
    let bucket = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    (cluster, bucket["id"].as_str().unwrap().to_owned())
}

#[test]
fn backup_scope_covers_only_its_own_calls() {
    let mut cluster = Cluster::replicated(1);
    let token = create_token(&mut cluster, &json!({ "scope": ["Backup"] }));
    let calls = Call::ALL.iter().map(|call| call.name());
    let allowed = calls.filter(|call| cluster.admin_as(&token, call, &Value::Null).status != 403);
    assert_eq!(
        allowed.collect::<Vec<_>>(),
        [
            "GetCurrentAdminTokenInfo",
            "ListBucketRecords",
            "ListObjectRecords",
            "ListObjectParts",
            "ReportBackup",
            "ListBackups",
            "GetBackupFolder",
            "UpdateBackupFolder"
        ]
    );
}

#[test]
fn backup_scope_only_reads_objects_whatever_the_policy_says() {
    let (mut cluster, id) = cluster_with_denying_policy();
    let token = create_token(&mut cluster, &json!({ "scope": ["Backup"] }));
    cluster.hosts[1].view_mut().config.console = false;
    let get = format!("GET /backup/{id}?key=a&versionId=null");
    let range = [("range", "bytes=1-2".to_owned())];
    let got = cluster.object_request_with(1, &get, &token, b"", &range);
    assert_eq!((got.status, got.text()), (206, "el"));
    assert_eq!(got.header("content-type"), Some("text/plain; charset=utf-8"));
    assert_eq!(got.header("content-security-policy"), Some("sandbox; default-src 'none'"));
    let other = [("if-match", "\"other\"".to_owned())];
    assert_eq!(cluster.object_request_with(1, &get, &token, b"", &other).status, 412);
    for (line, status) in [
        ("HEAD /backup/ID?key=a", 200),
        ("GET /backup/ID?key=b", 404),
        ("PUT /backup/ID?key=a", 403),
        ("DELETE /backup/ID?key=a", 403),
        ("POST /backup/ID?key=a&uploads", 403),
        ("GET /backup/ID?key=a&tagging", 403),
        ("GET /backup/ID?list-type=2", 403),
        ("DELETE /backup/ID?policy", 403),
        ("GET /s3/ID?key=a", 403),
    ] {
        let reply = cluster.object_request(0, &line.replace("ID", &id), &token, b"");
        assert_eq!(reply.status, status, "{line}");
    }
    cluster.set_network(|call| {
        assert!(!call.effect.contains("token"), "the node has the token: {}", call.effect);
        Delivery::Answered
    });
    assert_eq!(cluster.object_request(2, &get, &token, b"").status, 200);
}

#[test]
fn other_scopes_tickets_and_keys_do_not_get_past_the_policy() {
    let (mut cluster, id) = cluster_with_denying_policy();
    let console = create_token(&mut cluster, &json!({ "scope": ["ReadObjects", "WriteObjects"] }));
    let full = create_token(&mut cluster, &json!({ "scope": ["*"] }));
    let ticket = json!({ "bucketId": id, "key": "a" });
    let ticket = cluster.admin_as(&full, "CreateObjectTicket", &ticket).ok()["ticket"].take();
    let get = format!("GET /backup/{id}?key=a");
    for (line, token) in [
        (get.clone(), ""),
        (get.clone(), &console),
        (format!("PUT /backup/{id}?key=a"), &console),
        (format!("{get}&ticket={}", ticket.as_str().unwrap()), ""),
        (format!("GET /s3/{id}?key=a"), &full),
    ] {
        assert_eq!(cluster.object_request(0, &line, token, b"").status, 403, "{line}");
    }
    let (signed, _, _) = Req::get("/bucket/a").into_head(cluster.now.wall);
    let signature = String::from_utf8(signed.get("authorization").unwrap().to_vec()).unwrap();
    let refused = cluster.object_request_with(0, &get, "", b"", &[("authorization", signature)]);
    assert!(refused.status == 403 && refused.text().contains("Bearer"), "{}", refused.text());
}

#[test]
fn full_token_restores_despite_the_policy_but_not_despite_other_rules() {
    let (mut cluster, id) = cluster_with_denying_policy();
    let token = create_token(&mut cluster, &json!({ "scope": ["*"] }));
    let send = |cluster: &mut Cluster, line: &str, body: &str, header: Option<(&str, &str)>| {
        let (method, query) = line.split_once(' ').unwrap();
        let line = format!("{method} /backup/{id}?{query}");
        let headers: Vec<_> = header.iter().map(|(name, value)| (*name, (*value).into())).collect();
        cluster.object_request_with(0, &line, &token, body.as_bytes(), &headers)
    };
    let created = send(&mut cluster, "POST key=m&uploads", "", None);
    let upload = format!("key=m&uploadId={}", created.element("UploadId").unwrap());
    let parts = [1, 2].map(|number| {
        let part = send(&mut cluster, &format!("PUT {upload}&partNumber={number}"), "x", None);
        let etag = part.header("etag").unwrap();
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
    });
    let parts = format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.concat());
    let block = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></\
                 PublicAccessBlockConfiguration>";
    for (line, body, header, outcome) in [
        (&*format!("POST {upload}"), &*parts, Some(("x-mews-import", "x")), "200"),
        ("PUT key=b", "x", None, "200"),
        ("PUT key=c", "", Some(("x-amz-copy-source", &*format!("/{id}/a"))), "200"),
        ("GET versions", "", None, "200"),
        ("PUT publicAccessBlock", block, None, "200"),
        ("PUT key=b&acl", "", Some(("x-amz-acl", "public-read")), "403 AccessDenied"),
    ] {
        assert_eq!(send(&mut cluster, line, body, header).outcome(), outcome, "{line}");
    }
    let quotas = json!({ "quotas": { "maxSize": 1, "maxObjects": null } });
    cluster.admin(0, &format!("UpdateBucket?id={id}"), &quotas).ok();
    let refused = send(&mut cluster, "PUT key=d", "too much", None);
    assert!(refused.status >= 400 && refused.text().contains("quota"), "{}", refused.text());
}
