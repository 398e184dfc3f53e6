//! The console with an access key: the same answers as from the S3 API, and nothing else.

use std::time::Duration;

use mews_base::date;
use mews_core::testing::{
    Reply, Req,
    cluster::{Cluster, build_layout},
};
use mews_s3::sign::RequestSigner;
use serde_json::{Value, json};

const KEY_ID: &str = "GK0123456789abcdef01234567";
const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const DENIED: &str = "403 AccessDenied";

/// The key reads `photos` and writes below its `own/`. It has no permission for `taxes`, and
/// everybody reads `site`. Each has the object `a`. Also returns the ID of `photos`.
fn cluster_with_key() -> (Cluster, String) {
    let mut cluster = Cluster::replicated(3);
    let key = json!({ "accessKeyId": KEY_ID, "secretAccessKey": SECRET, "name": "tablet" });
    cluster.admin(0, "ImportKey", &key).ok();
    let [photos, _, site] = ["photos", "taxes", "site"].map(|name| {
        let bucket = cluster.admin(0, "CreateBucket", &json!({ "globalAlias": name })).ok();
        let id = bucket["id"].as_str().expect("an ID").to_owned();
        let stored = cluster.object_request(0, &format!("PUT {id}?key=a"), "token", b"x");
        assert_eq!(stored.status, 200);
        id
    });
    for (permissions, prefix) in
        [(json!({ "read": true }), None), (json!({ "write": true }), Some("own/"))]
    {
        let grant = json!({ "bucketId": photos, "accessKeyId": KEY_ID, "permissions": permissions, "prefix": prefix });
        cluster.admin(0, "AllowBucketKey", &grant).ok();
    }
    let public = json!({ "publicRead": { "enabled": true, "prefixes": [] } });
    cluster.admin(0, &format!("UpdateBucket?id={site}"), &public).ok();
    (cluster, photos)
}

/// The target below `/s3/` for one of the S3 API.
fn to_console_target(target: &str) -> String {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    match path[1..].split_once('/') {
        Some((bucket, key)) => format!("{bucket}?key={key}&{query}"),
        None => format!("{}?{query}", &path[1..]),
    }
}

fn send_to_console(cluster: &mut Cluster, req: Req) -> Reply {
    send_to_console_of(cluster, 1, req)
}

fn send_to_console_of(cluster: &mut Cluster, at: usize, req: Req) -> Reply {
    let (head, body, _) = req.host("console").into_head(cluster.now.wall);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let headers: Vec<_> =
        head.headers.iter().map(|(name, value)| (name.as_str(), text(value))).collect();
    let line = format!("{} {}", head.method, to_console_target(&text(&head.target)));
    cluster.object_request_with(at, &line, "", &body, &headers)
}

fn sign_request(method: &str, target: &str) -> Req {
    Req::new(method, target).key(KEY_ID, SECRET)
}

/// A link as the page makes it for an image or a download.
fn presign_link(cluster: &Cluster, target: &str) -> String {
    let mut signer = RequestSigner::new(KEY_ID, SECRET, &cluster.hosts[1].view.config.region);
    let link = signer.presign("GET", "console", target, Duration::from_mins(10), cluster.now.wall);
    to_console_target(&link.expect("a valid target"))
}

#[test]
fn access_key_gets_the_answers_of_the_s3_api() {
    let (mut cluster, photos) = cluster_with_key();
    let policy = json!({ "Version": "2012-10-17", "Statement": [{
        "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::photos/own/frozen",
    }] });
    let line = format!("PUT {photos}?policy");
    assert_eq!(
        cluster.object_request(1, &line, "token", policy.to_string().as_bytes()).status,
        204
    );
    let copy =
        |source: &str| sign_request("PUT", "/photos/own/c").header("x-amz-copy-source", source);
    let cases: [(&dyn Fn() -> Req, &str); 15] = [
        (&|| sign_request("GET", "/photos/a"), "200"),
        (&|| sign_request("GET", "/photos?list-type=2"), "200"),
        (&|| sign_request("PUT", "/photos/own/b"), "200"),
        (&|| copy("/photos/a"), "200"),
        (&|| copy("/taxes/a"), DENIED),
        (&|| sign_request("PUT", "/photos/b"), DENIED),
        (&|| sign_request("DELETE", "/photos/a"), DENIED),
        (&|| sign_request("PUT", "/photos/own/frozen"), DENIED),
        (&|| sign_request("DELETE", "/photos?policy"), DENIED),
        (&|| sign_request("DELETE", "/photos"), DENIED),
        (&|| sign_request("PUT", "/another"), DENIED),
        (&|| sign_request("GET", "/taxes/a"), DENIED),
        (&|| sign_request("GET", "/taxes?list-type=2"), DENIED),
        (&|| sign_request("GET", &format!("/{photos}/a")), "404 NoSuchBucket"),
        (&|| Req::get("/photos/a").key(KEY_ID, "wrong"), "403 SignatureDoesNotMatch"),
    ];
    for (at, (request, expected)) in cases.into_iter().enumerate() {
        assert_eq!(cluster.send(1, request()).outcome(), expected, "S3, case {at}");
        let reply = send_to_console(&mut cluster, request());
        assert_eq!(reply.outcome(), expected, "console, case {at}");
        assert_eq!(reply.header("content-security-policy"), Some("sandbox; default-src 'none'"));
    }
}

#[test]
fn access_key_learns_only_its_own_grants() {
    let (mut cluster, _) = cluster_with_key();
    let reply = send_to_console(&mut cluster, sign_request("GET", "/"));
    let description: Value = serde_json::from_slice(&reply.body).expect("JSON");
    let expected = json!([{
        "name": "photos",
        "permissions": { "read": true, "write": false, "owner": false },
        "prefixes": [{ "prefix": "own/", "read": false, "write": true }],
    }]);
    assert_eq!(description["buckets"], expected);
    assert!(!reply.text().contains(SECRET));
    let wrong = send_to_console(&mut cluster, Req::get("/").key(KEY_ID, "wrong"));
    assert_eq!(wrong.outcome(), "403 SignatureDoesNotMatch");
    for token in [SECRET.to_owned(), format!("{KEY_ID}.{SECRET}")] {
        assert_eq!(cluster.admin_as(&token, "ListBuckets", &Value::Null).error(), DENIED);
    }
}

fn describe_with_usage(cluster: &mut Cluster) -> Value {
    let reply = send_to_console(cluster, sign_request("GET", "/").header("x-mews-usage", "true"));
    serde_json::from_slice(&reply.body).expect("JSON")
}

#[test]
fn access_key_sees_usage_and_quota_only_as_an_owner_or_a_reader_of_the_whole_bucket() {
    let (mut cluster, photos) = cluster_with_key();
    let quotas = json!({ "quotas": { "maxSize": 500, "maxObjects": null } });
    cluster.admin(1, &format!("UpdateBucket?id={photos}"), &quotas).ok();
    cluster.admin(1, &format!("UpdateKey?id={KEY_ID}"), &quotas).ok();
    for (call, permission, prefix, is_shown, own_bytes) in [
        ("AllowBucketKey", "write", None, true, 0),
        ("DenyBucketKey", "read", None, false, 0),
        ("AllowBucketKey", "read", Some("own/"), false, 0),
        ("AllowBucketKey", "owner", None, true, 1),
    ] {
        let grant = json!({
            "bucketId": photos, "accessKeyId": KEY_ID,
            "permissions": { permission: true }, "prefix": prefix,
        });
        cluster.admin(1, call, &grant).ok();
        let key = describe_with_usage(&mut cluster);
        let bucket = &key["buckets"][0];
        assert_eq!(bucket["usage"]["bytes"].as_u64(), is_shown.then_some(1), "{call} {grant}");
        assert_eq!(bucket["quotas"]["maxSize"].as_u64(), is_shown.then_some(500));
        assert_eq!(key["quotas"], quotas["quotas"]);
        assert_eq!(key["usage"]["bytes"], own_bytes);
    }
}

#[test]
fn policy_that_hides_objects_from_a_reader_also_hides_the_usage() {
    let (mut cluster, photos) = cluster_with_key();
    for (action, resource, is_shown) in [
        ("s3:DeleteObject", "photos/*", true),
        ("s3:GetObject", "photos/private/*", false),
        ("s3:GetObjectVersion", "photos/*", false),
        ("s3:ListBucket", "photos", false),
        ("s3:ListBucketVersions", "photos", false),
    ] {
        let policy = json!({ "Version": "2012-10-17", "Statement": [{
            "Effect": "Deny", "Principal": "*", "Action": action,
            "Resource": format!("arn:aws:s3:::{resource}"),
        }] });
        let line = format!("PUT {photos}?policy");
        let stored = cluster.object_request(1, &line, "token", policy.to_string().as_bytes());
        assert_eq!(stored.status, 204);
        let key = describe_with_usage(&mut cluster);
        assert_eq!(key["buckets"][0].get("usage").is_some(), is_shown, "{action}");
    }
}

#[test]
fn console_serves_no_public_object_without_a_valid_signature() {
    let (mut cluster, _) = cluster_with_key();
    assert_eq!(cluster.send(1, Req::get("/site/a").anonymous()).outcome(), "200");
    for (line, status) in [
        ("GET site?key=a", 404),
        ("GET site?key=a&X-Amz-Signature=00", 400),
        ("GET ?X-Amz-Signature=00", 400),
        ("POST site?X-Amz-Signature=00", 405),
        ("OPTIONS site?key=a&X-Amz-Signature=00", 405),
    ] {
        let reply = cluster.object_request(1, line, "", b"");
        assert_eq!(reply.status, status, "{line}: {}", reply.outcome());
    }
    let link = presign_link(&cluster, "/photos/a");
    assert_eq!(cluster.object_request(1, &format!("GET {link}"), "", b"").text(), "x");
    for line in [format!("DELETE {link}"), format!("GET {}", link.replace("key=a", "key=b"))] {
        let reply = cluster.object_request(1, &line, "", b"");
        assert_eq!(reply.outcome(), "403 SignatureDoesNotMatch", "{line}");
    }
}

#[test]
fn session_and_links_end_when_the_key_expires_or_is_deleted() {
    let (mut cluster, _) = cluster_with_key();
    let link = format!("GET {}", presign_link(&cluster, "/photos/a"));
    let check = |cluster: &mut Cluster, expected: &str| {
        for target in ["/", "/photos/a"] {
            let reply = send_to_console(cluster, sign_request("GET", target));
            assert_eq!(reply.outcome(), expected, "{target}");
        }
        assert_eq!(cluster.object_request(1, &link, "", b"").outcome(), expected, "the link");
    };
    let update = format!("UpdateKey?id={KEY_ID}");
    let expiration = date::to_iso8601(cluster.now.wall.after(Duration::from_mins(1)));
    cluster.admin(1, &update, &json!({ "expiration": expiration })).ok();
    check(&mut cluster, "200");
    cluster.elapse(Duration::from_secs(61));
    check(&mut cluster, DENIED);
    cluster.admin(1, &update, &json!({ "neverExpires": true })).ok();
    check(&mut cluster, "200");
    cluster.admin(1, &format!("DeleteKey?id={KEY_ID}"), &Value::Null).ok();
    check(&mut cluster, "403 InvalidAccessKeyId");
}

#[test]
fn node_without_a_role_accepts_no_deleted_key_or_token() {
    let (mut cluster, photos) = cluster_with_key();
    let token = cluster.admin(0, "CreateAdminToken", &json!({ "scope": ["*"] })).ok();
    let [id, secret] = ["id", "secretToken"].map(|name| token[name].as_str().expect("a text"));
    cluster.set_layouts(&[&build_layout(2, 2, |_| vec![0, 1])], 2);
    let read_by_token = |cluster: &mut Cluster| {
        cluster.object_request(2, &format!("GET {photos}?key=a"), secret, b"").status
    };
    assert_eq!(read_by_token(&mut cluster), 200);
    cluster.admin(0, &format!("DeleteAdminToken?id={id}"), &json!({})).ok();
    assert_eq!(read_by_token(&mut cluster), 403);
    let by_key = send_to_console_of(&mut cluster, 2, sign_request("GET", "/photos/a"));
    assert_eq!(by_key.outcome(), "503 ServiceUnavailable");
}
