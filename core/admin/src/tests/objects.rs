//! Objects through the Admin API: what a token permits, tickets, and links to share.

use mews_core::testing::cluster::{Cluster, Delivery};
use serde_json::{Value, json};

/// A bucket, an admin token with this scope, and three nodes.
fn cluster_with_token(scope: Value) -> (Cluster, String, String) {
    let mut cluster = Cluster::replicated(3);
    let bucket = cluster.admin(0, "CreateBucket", &json!({ "globalAlias": "photos" })).ok();
    let token = cluster.admin(0, "CreateAdminToken", &json!({ "scope": scope })).ok();
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    (cluster, text(&bucket["id"]), text(&token["secretToken"]))
}

#[test]
fn token_scope_limits_object_access() {
    let (mut cluster, id, reader) = cluster_with_token(json!(["ReadObjects", "UpdateBucket"]));
    let put = format!("PUT {id}?key=a%2F..%2Fb");
    assert_eq!(
        cluster.object_request(0, &put, "token", b"hello").status,
        200,
        "the configured token"
    );
    let got = cluster.object_request(1, &format!("GET {id}?key=a%2F..%2Fb"), &reader, b"");
    assert_eq!((got.status, got.text()), (200, "hello"));
    let listed = cluster.object_request(2, &format!("GET {id}?list-type=2"), &reader, b"");
    assert!(listed.status == 200 && listed.text().contains("<Key>a/../b</Key>"));
    // Neither writes, nor settings that only the S3 API has.
    for line in [put, format!("PUT {id}?policy"), format!("GET {id}?policy")] {
        let refused = cluster.object_request(0, &line, &reader, b"{}");
        assert!(refused.status == 403 && refused.text().contains("no access to"), "{line}");
    }
    for (line, token, status) in [
        (format!("GET {id}?key=a"), "", 403),
        (format!("GET {id}?key=a"), "0123456789abcdef01234567.x", 403),
        (format!("GET {}?key=a", "0b".repeat(16)), "token", 404),
        (format!("PUT {id}"), "token", 405),
        (format!("POST {id}"), "token", 405),
        ("GET photos?key=a".to_owned(), "token", 404),
    ] {
        assert_eq!(cluster.object_request(0, &line, token, b"").status, status, "{line}");
    }
}

#[test]
fn ticket_reads_one_object_until_expiry_or_token_deletion() {
    let (mut cluster, id, token) = cluster_with_token(json!(["*"]));
    for key in ["a", "b"] {
        assert_eq!(
            cluster.object_request(0, &format!("PUT {id}?key={key}"), &token, b"x").status,
            200
        );
    }
    let body = json!({ "bucketId": id, "key": "a" });
    let refused = cluster.admin(0, "CreateObjectTicket", &body);
    assert_eq!(refused.error(), "400 InvalidRequest", "the configured token signs none");
    let ticket = |cluster: &mut Cluster| {
        let answer = cluster.admin_as(&token, "CreateObjectTicket", &body).ok();
        answer["ticket"].as_str().expect("a ticket").to_owned()
    };
    let status = |cluster: &mut Cluster, line: &str, ticket: &str| {
        cluster.object_request(2, &format!("{line}&ticket={ticket}"), "", b"").status
    };
    let first = ticket(&mut cluster);
    assert_eq!(status(&mut cluster, &format!("GET {id}?key=a"), &first), 200);
    for line in
        ["GET ID?key=b", "DELETE ID?key=a", "GET ID?key=a&versionId=null", "GET ID?key=a&acl"]
    {
        assert_eq!(status(&mut cluster, &line.replace("ID", &id), &first), 403, "{line}");
    }
    cluster.elapse(std::time::Duration::from_secs(601));
    assert_eq!(status(&mut cluster, &format!("GET {id}?key=a"), &first), 403, "expired");
    let second = ticket(&mut cluster);
    let own = token.split('.').next().expect("an ID");
    cluster.admin(0, &format!("DeleteAdminToken?id={own}"), &Value::Null).ok();
    assert_eq!(status(&mut cluster, &format!("GET {id}?key=a"), &second), 403);
}

#[test]
fn write_only_token_cannot_copy_or_share_objects() {
    let (mut cluster, id, writer) = cluster_with_token(json!(["WriteObjects", "CreateShareLink"]));
    assert_eq!(
        cluster.object_request(0, &format!("PUT {id}?key=a"), &writer, b"secret").status,
        200
    );
    let copy = format!("PUT {id}?key=b");
    let source = ("x-amz-copy-source", format!("/{id}/a"));
    assert_eq!(
        cluster.object_request_with(0, &copy, &writer, b"", std::slice::from_ref(&source)).status,
        403
    );
    assert_eq!(cluster.object_request_with(0, &copy, "token", b"", &[source]).status, 200);
    let body = json!({
        "bucketId": id, "key": "a", "accessKeyId": "GK1", "endpoint": "https://a", "expiresInSecs": 60,
    });
    assert_eq!(cluster.admin_as(&writer, "CreateShareLink", &body).error(), "403 AccessDenied");
}

#[test]
fn early_answer_to_a_long_copy_is_sandboxed() {
    let (mut cluster, id, token) = cluster_with_token(json!(["*"]));
    let data: Vec<u8> = (0..20_000_u32).map(|at| (at % 251) as u8).collect();
    assert_eq!(cluster.object_request(0, &format!("PUT {id}?key=a"), &token, &data).status, 200);
    let key = mews_cluster::view::EncryptionKey::new([9; 32]);
    for host in &mut cluster.hosts {
        host.view_mut().config.encryption_keys = vec![key];
    }
    cluster.set_network(|_| Delivery::Slow(std::time::Duration::from_secs(2)));
    let headers = [
        ("x-amz-copy-source", format!("/{id}/a")),
        ("x-amz-server-side-encryption", "AES256".to_owned()),
    ];
    let reply = cluster.object_request_with(0, &format!("PUT {id}?key=b"), &token, b"", &headers);
    assert!(reply.status == 200 && reply.text().contains(" <CopyObjectResult"), "{}", reply.text());
    assert_eq!(reply.header("content-security-policy"), Some("sandbox; default-src 'none'"));
    assert_eq!(reply.header("content-type"), Some("application/xml"));
    assert!(reply.header("x-amz-request-id").is_some());
}

#[test]
fn share_link_needs_a_key_with_read_permission() {
    let (mut cluster, id, _) = cluster_with_token(json!(["*"]));
    let key = cluster.admin(0, "CreateKey", &json!({ "name": "reader" })).ok();
    let mut body = json!({
        "bucketId": id, "key": "a b", "accessKeyId": key["accessKeyId"],
        "endpoint": "https://s3.example.org/", "expiresInSecs": 60,
    });
    let refused = cluster.admin(0, "CreateShareLink", &body);
    assert_eq!(refused.error(), "400 InvalidRequest");
    let granted = json!({ "bucketId": id, "accessKeyId": key["accessKeyId"], "permissions": { "read": true } });
    cluster.admin(0, "AllowBucketKey", &granted).ok();
    let link = cluster.admin(0, "CreateShareLink", &body).ok();
    let url = link["url"].as_str().expect("a URL");
    assert!(url.starts_with("https://s3.example.org/photos/a%20b?X-Amz-Algorithm="), "{url}");
    for (field, value) in [("endpoint", json!("s3.example.org")), ("expiresInSecs", json!(604_801))]
    {
        let before = std::mem::replace(&mut body[field], value);
        assert_eq!(cluster.admin(0, "CreateShareLink", &body).error(), "400 InvalidRequest");
        body[field] = before;
    }
    body["key"] = json!("a/../b");
    let link = cluster.admin(0, "CreateShareLink", &body).ok();
    let url = link["url"].as_str().expect("a URL");
    assert!(url.starts_with("https://s3.example.org/photos%2Fa%2F..%2Fb?"), "{url}");
}

#[test]
fn narrow_scopes_include_their_steps() {
    let (mut cluster, id, reader) = cluster_with_token(json!(["ReadObjects"]));
    cluster.admin_as(&reader, "GetCurrentAdminTokenInfo", &Value::Null).ok();
    cluster.admin_as(&reader, "CreateObjectTicket", &json!({ "bucketId": id, "key": "a" })).ok();
    let (mut cluster, id, writer) = cluster_with_token(json!(["WriteObjects"]));
    for (query, status) in [("uploads", 200), ("versioning", 200), ("list-type=2", 403)] {
        let reply = cluster.object_request(0, &format!("GET {id}?{query}"), &writer, b"");
        assert_eq!(reply.status, status, "{query}");
    }
}
