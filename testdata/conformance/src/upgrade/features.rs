//! The features of each release: how to store data with them, and how to verify it after an
//! upgrade.
//!
//! A change that adds a message, a table or a field adds its feature to [`FEATURES`], with the new
//! level. The dates of level 5 are not among them: only a wrong clock causes one, so the simulator
//! and the tests in memory cover them.

use std::{thread, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::{domain::digest::md5, level::Level};
use serde_json::{Value, json};

use crate::{
    admin,
    daemon::Daemon,
    signed::{self, BucketAccess},
    wire::{RawConnection, Response},
};

/// A feature, which uses a bucket of its own name.
pub struct Feature {
    name: &'static str,
    /// The level of the first release that has it.
    level: Level,
    store: fn(&BucketClient<'_>),
    verify: fn(&BucketClient<'_>),
}

const FEATURES: [Feature; 19] = [
    // First, because its snapshot empties the journal. A stored sample should have the other writes
    // in its journal.
    Feature { name: "undo", level: Level(6), store: store_undone, verify: verify_undone },
    Feature { name: "objects", level: Level(1), store: store_objects, verify: verify_objects },
    Feature { name: "uploads", level: Level(1), store: store_uploads, verify: verify_uploads },
    Feature { name: "website", level: Level(1), store: store_website, verify: verify_website },
    Feature { name: "versions", level: Level(2), store: store_versions, verify: verify_versions },
    Feature { name: "locks", level: Level(2), store: store_lock, verify: verify_lock },
    Feature { name: "tags", level: Level(2), store: store_tags, verify: verify_tags },
    Feature { name: "policy", level: Level(2), store: store_policy, verify: verify_policy },
    Feature {
        name: "lifecycle",
        level: Level(2),
        store: store_lifecycle,
        verify: verify_lifecycle,
    },
    Feature {
        name: "encryption",
        level: Level(2),
        store: store_encrypted,
        verify: verify_encrypted,
    },
    Feature {
        name: "conditions",
        level: Level(2),
        store: store_conditional,
        verify: verify_conditional,
    },
    Feature { name: "blocked", level: Level(3), store: store_blocked, verify: verify_blocked },
    Feature { name: "rotation", level: Level(4), store: store_rotation, verify: verify_rotation },
    Feature { name: "key-quota", level: Level(4), store: store_quota, verify: verify_quota },
    Feature { name: "backups", level: Level(4), store: store_report, verify: verify_report },
    Feature { name: "absence", level: Level(6), store: store_absence, verify: verify_absence },
    Feature { name: "retries", level: Level(9), store: store_retries, verify: verify_retries },
    Feature { name: "promoted", level: Level(10), store: store_promoted, verify: verify_promoted },
    Feature { name: "last-run", level: Level(12), store: store_last_run, verify: verify_last_run },
];

/// Stores all features up to this level, in buckets whose names begin with `prefix`. `token` is for
/// the Admin API.
pub fn store_all(daemon: &Daemon, token: &str, prefix: &str, level: Level) {
    for feature in FEATURES.iter().filter(|feature| feature.level <= level) {
        let bucket = BucketClient { daemon, token, name: format!("{prefix}-{}", feature.name) };
        bucket.expect(200, "PUT", "", &[], b"");
        (feature.store)(&bucket);
    }
}

/// Checks all that [`store_all`] has stored.
pub fn verify_all(daemon: &Daemon, token: &str, prefix: &str, level: Level) {
    for feature in FEATURES.iter().filter(|feature| feature.level <= level) {
        (feature.verify)(&BucketClient {
            daemon,
            token,
            name: format!("{prefix}-{}", feature.name),
        });
    }
}

type Headers<'a> = &'a [(&'a str, &'a str)];

/// A bucket at one node.
struct BucketClient<'a> {
    daemon: &'a Daemon,
    token: &'a str,
    name: String,
}

impl BucketClient<'_> {
    /// How often a request is repeated after a 503. A node that has just got its role refuses locks
    /// for a minute.
    const RETRIES: usize = 240;

    /// Sends a signed request, and checks the status of its answer. `headers` are in order.
    #[track_caller]
    fn expect(
        &self,
        status: u16,
        method: &str,
        key: &str,
        headers: Headers<'_>,
        body: &[u8],
    ) -> Response {
        let access = BucketAccess { bucket: &self.name, ..signed::DEFAULT_ACCESS };
        let mut retries = 0;
        let response = loop {
            let target = access.presign_at(self.daemon.s3(), method, key, headers);
            let response = self.send(method, &target, headers, body);
            if response.status != 503 || retries == Self::RETRIES {
                break response;
            }
            retries += 1;
            thread::sleep(Duration::from_millis(500));
        };
        let text = String::from_utf8_lossy(&response.body[..response.body.len().min(500)]);
        assert_eq!(response.status, status, "{method} {}/{key}: {text}", self.name);
        response
    }

    fn send(&self, method: &str, target: &str, headers: Headers<'_>, body: &[u8]) -> Response {
        let lines: String =
            headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let digest = if body.is_empty() {
            String::new()
        } else {
            format!("Content-MD5: {}\r\n", STANDARD.encode(md5(body)))
        };
        let host = self.daemon.s3();
        let length = body.len();
        let head = format!(
            "{method} {target} HTTP/1.1\r\n\
             Host: {host}\r\n{lines}{digest}Content-Length: {length}\r\n\
             Connection: close\r\n\r\n"
        );
        let mut conn = RawConnection::connect(self.daemon.s3());
        conn.send(&[head.as_bytes(), body].concat());
        let response = conn.response(false, Duration::from_mins(2));
        response.unwrap_or_else(|error| panic!("{method} {target}: {error:?}"))
    }

    /// Makes a call `METHOD CALL?QUERY` of the Admin API, which must succeed.
    #[track_caller]
    fn call(&self, call: &str, body: Option<Value>) -> Value {
        let (status, answer) = admin::call_admin(self.daemon, Some(self.token), call, body);
        assert_eq!(status, 200, "{call}: {answer}");
        answer
    }

    /// Creates an access key with the name of the bucket, and returns its ID.
    fn create_key(&self) -> String {
        let key = self.call("POST CreateKey", Some(json!({ "name": self.name })));
        key["accessKeyId"].as_str().expect("an ID").to_owned()
    }

    fn read_key(&self) -> Value {
        self.call(&format!("GET GetKeyInfo?search={}&showSecretKey=true", self.name), None)
    }

    #[track_caller]
    fn put(&self, key: &str, body: impl AsRef<[u8]>) -> Response {
        self.expect(200, "PUT", key, &[], body.as_ref())
    }

    #[track_caller]
    fn get_text(&self, key: &str) -> String {
        String::from_utf8(self.expect(200, "GET", key, &[], b"").body).expect("text")
    }

    #[track_caller]
    fn check_body(&self, key: &str, body: &[u8]) {
        assert!(self.expect(200, "GET", key, &[], b"").body == body, "{}/{key} differs", self.name);
    }

    #[track_caller]
    fn check_contains(&self, key: &str, part: &str) {
        let text = self.get_text(key);
        assert!(text.contains(part), "{}/{key} lacks {part}: {text}", self.name);
    }
}

/// The texts of all XML elements with this name.
fn find_texts(document: &str, name: &str) -> Vec<String> {
    let open = format!("<{name}>");
    let rests = document.split(&open).skip(1);
    rests.filter_map(|rest| Some(rest.split_once('<')?.0.to_owned())).collect()
}

/// Bytes that differ from block to block, and compress well: the stores are in the repository.
pub fn make_content(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at % 251 + at / 65_536 + len).to_le_bytes()[0]).collect()
}

/// Empty, in a row, in one block, in two.
const SIZES: [usize; 4] = [0, 100, 9000, (1 << 20) + 1];

fn store_objects(bucket: &BucketClient<'_>) {
    for size in SIZES {
        bucket.put(&format!("size/{size}"), make_content(size));
    }
    bucket.expect(200, "PUT", "ünï code", &[("x-amz-meta-colour", "blue")], b"named");
    let source = format!("{}/size/9000", bucket.name);
    bucket.expect(200, "PUT", "copy", &[("x-amz-copy-source", &source)], b"");
    bucket.put("replaced", make_content(20_000));
    bucket.put("replaced", "second");
    bucket.put("deleted", make_content(30_000));
    bucket.expect(204, "DELETE", "deleted", &[], b"");
}

fn verify_objects(bucket: &BucketClient<'_>) {
    for size in SIZES {
        bucket.check_body(&format!("size/{size}"), &make_content(size));
    }
    let range = bucket.expect(206, "GET", "size/1048577", &[("range", "bytes=500000-504095")], b"");
    assert!(range.body == make_content(1_048_577)[500_000..504_096], "the range differs");
    let named = bucket.expect(200, "GET", "ünï code", &[], b"");
    assert_eq!(named.header("x-amz-meta-colour"), Some("blue"));
    bucket.check_body("copy", &make_content(9000));
    bucket.check_body("replaced", b"second");
    bucket.expect(404, "GET", "deleted", &[], b"");
    let keys = find_texts(&bucket.get_text("?list-type=2"), "Key").join(" ");
    assert_eq!(keys, "copy replaced size/0 size/100 size/1048577 size/9000 ünï code");
}

/// Begins an upload with one part. Returns its ID, and the document that completes it.
fn begin_upload(bucket: &BucketClient<'_>, key: &str) -> (String, String) {
    let begun = bucket.expect(200, "POST", &format!("{key}?uploads="), &[], b"");
    let id = find_texts(&String::from_utf8_lossy(&begun.body), "UploadId").remove(0);
    let part = bucket.put(&format!("{key}?partNumber=1&uploadId={id}"), make_content(40_000));
    let etag = part.header("etag").expect("an ETag");
    let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
    (id, format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>"))
}

fn store_uploads(bucket: &BucketClient<'_>) {
    let (id, document) = begin_upload(bucket, "completed");
    bucket.expect(200, "POST", &format!("completed?uploadId={id}"), &[], document.as_bytes());
    begin_upload(bucket, "open");
}

fn verify_uploads(bucket: &BucketClient<'_>) {
    bucket.check_body("completed", &make_content(40_000));
    let ids = find_texts(&bucket.get_text("?uploads="), "UploadId");
    let [id] = &ids[..] else { panic!("one upload is open, not {ids:?}") };
    bucket.check_contains(&format!("open?uploadId={id}"), "<Size>40000</Size>");
}

fn store_website(bucket: &BucketClient<'_>) {
    let index = "<IndexDocument><Suffix>start.html</Suffix></IndexDocument>";
    bucket.put("?website=", format!("<WebsiteConfiguration>{index}</WebsiteConfiguration>"));
    let rule =
        "<AllowedOrigin>https://example.org</AllowedOrigin><AllowedMethod>GET</AllowedMethod>";
    bucket.put(
        "?cors=",
        format!("<CORSConfiguration><CORSRule>{rule}</CORSRule></CORSConfiguration>"),
    );
}

fn verify_website(bucket: &BucketClient<'_>) {
    bucket.check_contains("?website=", "start.html");
    bucket.check_contains("?cors=", "https://example.org");
}

fn enable_versioning(bucket: &BucketClient<'_>) {
    let status = "<Status>Enabled</Status>";
    bucket.put(
        "?versioning=",
        format!("<VersioningConfiguration>{status}</VersioningConfiguration>"),
    );
}

fn store_versions(bucket: &BucketClient<'_>) {
    bucket.put("k", make_content(SIZES[2]));
    enable_versioning(bucket);
    bucket.put("k", make_content(10_000));
    bucket.put("k", make_content(10));
    bucket.expect(204, "DELETE", "k", &[], b"");
}

fn verify_versions(bucket: &BucketClient<'_>) {
    bucket.expect(404, "GET", "k", &[], b"");
    // The first is the delete marker.
    let ids = find_texts(&bucket.get_text("?versions="), "VersionId");
    assert_eq!(ids.len(), 4, "{ids:?}");
    for (id, size) in ids[1..].iter().zip([10, 10_000, SIZES[2]]) {
        bucket.check_body(&format!("k?versionId={id}"), &make_content(size));
    }
}

/// Makes the null version current again.
fn store_promoted(bucket: &BucketClient<'_>) {
    bucket.put("k", make_content(SIZES[2]));
    enable_versioning(bucket);
    bucket.put("k", make_content(10));
    let ids = find_texts(&bucket.get_text("?versions="), "VersionId");
    bucket.expect(204, "DELETE", &format!("k?versionId={}", ids[0]), &[], b"");
}

fn verify_promoted(bucket: &BucketClient<'_>) {
    bucket.check_body("k", &make_content(SIZES[2]));
    assert_eq!(find_texts(&bucket.get_text("?versions="), "VersionId"), ["null"]);
}

fn store_lock(bucket: &BucketClient<'_>) {
    enable_versioning(bucket);
    let enabled = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>";
    bucket.put(
        "?object-lock=",
        format!("<ObjectLockConfiguration>{enabled}</ObjectLockConfiguration>"),
    );
    let until = ("x-amz-object-lock-retain-until-date", "2100-01-01T00:00:00Z");
    bucket.expect(200, "PUT", "k", &[("x-amz-object-lock-mode", "COMPLIANCE"), until], b"kept");
}

fn verify_lock(bucket: &BucketClient<'_>) {
    bucket.check_body("k", b"kept");
    bucket.check_contains("k?retention=", "<Mode>COMPLIANCE</Mode>");
    bucket.expect(409, "DELETE", "", &[], b"");
}

fn store_tags(bucket: &BucketClient<'_>) {
    bucket.expect(200, "PUT", "k", &[("x-amz-tagging", "colour=blue")], b"tagged");
    let tags = b"<Tagging><TagSet><Tag><Key>team</Key><Value>cats</Value></Tag></TagSet></Tagging>";
    bucket.expect(204, "PUT", "?tagging=", &[], tags);
}

fn verify_tags(bucket: &BucketClient<'_>) {
    bucket.check_contains("k?tagging=", "<Value>blue</Value>");
    bucket.check_contains("?tagging=", "<Value>cats</Value>");
}

fn store_policy(bucket: &BucketClient<'_>) {
    let resource = format!("arn:aws:s3:::{}/*", bucket.name);
    let statement = |effect, action| json!({ "Effect": effect, "Principal": "*", "Action": action, "Resource": resource });
    let statements = [statement("Allow", "s3:GetObject"), statement("Deny", "s3:DeleteObject")];
    let policy = json!({ "Version": "2012-10-17", "Statement": statements });
    bucket.expect(204, "PUT", "?policy=", &[], policy.to_string().as_bytes());
    bucket.put("k", "public");
}

fn verify_policy(bucket: &BucketClient<'_>) {
    bucket.expect(403, "DELETE", "k", &[], b"");
    assert_eq!(bucket.send("GET", &format!("/{}/k", bucket.name), &[], b"").body, b"public");
}

fn store_lifecycle(bucket: &BucketClient<'_>) {
    let rule = "<Status>Enabled</Status><Filter><Prefix>tmp/</Prefix></Filter><Expiration><Days>7</\
                Days></Expiration>";
    bucket.put(
        "?lifecycle=",
        format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>"),
    );
}

fn verify_lifecycle(bucket: &BucketClient<'_>) {
    bucket.check_contains("?lifecycle=", "<Days>7</Days>");
}

fn store_encrypted(bucket: &BucketClient<'_>) {
    for size in [100, 9000] {
        let encrypted = [("x-amz-server-side-encryption", "AES256")];
        bucket.expect(200, "PUT", &size.to_string(), &encrypted, &make_content(size));
    }
}

fn verify_encrypted(bucket: &BucketClient<'_>) {
    for size in [100, 9000] {
        let response = bucket.expect(200, "GET", &size.to_string(), &[], b"");
        assert_eq!(response.header("x-amz-server-side-encryption"), Some("AES256"));
        assert!(response.body == make_content(size), "{size} bytes differ");
    }
}

fn store_conditional(bucket: &BucketClient<'_>) {
    bucket.expect(200, "PUT", "k", &[("if-none-match", "*")], b"first");
}

fn verify_conditional(bucket: &BucketClient<'_>) {
    bucket.expect(412, "PUT", "k", &[("if-none-match", "*")], b"second");
    bucket.check_body("k", b"first");
}

const FIRST_TRY: [(&str, &str); 2] = [("if-none-match", "*"), ("amz-sdk-invocation-id", "first")];

fn store_retries(bucket: &BucketClient<'_>) {
    bucket.expect(200, "PUT", "k", &FIRST_TRY, b"first");
    bucket.expect(200, "PUT", "k", &[("if-match", "*")], b"second");
}

fn verify_retries(bucket: &BucketClient<'_>) {
    bucket.expect(200, "PUT", "k", &FIRST_TRY, b"first");
    bucket.check_body("k", b"second");
}

const BLOCKED_XML: &str =
    "<BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes>";

fn store_blocked(bucket: &BucketClient<'_>) {
    let root = "ServerSideEncryptionConfiguration";
    bucket.put("?encryption=", format!("<{root}><Rule>{BLOCKED_XML}</Rule></{root}>"));
}

fn verify_blocked(bucket: &BucketClient<'_>) {
    bucket.check_contains("?encryption=", BLOCKED_XML);
}

fn store_rotation(bucket: &BucketClient<'_>) {
    let id = bucket.create_key();
    let info = bucket.call(&format!("GET GetBucketInfo?globalAlias={}", bucket.name), None);
    let grant =
        json!({ "bucketId": info["id"], "accessKeyId": id, "permissions": { "read": true } });
    bucket.call("POST AllowBucketKey", Some(grant));
    bucket.put("first-secret", bucket.read_key()["secretAccessKey"].as_str().expect("a secret"));
    bucket.call(&format!("POST RotateKey?id={id}"), Some(json!({ "overlapSecs": 0 })));
}

fn verify_rotation(bucket: &BucketClient<'_>) {
    let key = bucket.read_key();
    let [id, rotated] =
        ["accessKeyId", "secretAccessKey"].map(|field| key[field].as_str().expect("a text"));
    for (secret, status) in [(&*bucket.get_text("first-secret"), 403), (rotated, 200)] {
        let access = BucketAccess { id, secret, bucket: &bucket.name };
        assert_eq!(access.send(bucket.daemon, "GET", "first-secret", b"").status, status);
    }
}

fn store_quota(bucket: &BucketClient<'_>) {
    let id = bucket.create_key();
    bucket.call(&format!("POST UpdateKey?id={id}"), Some(json!({ "quotas": { "maxSize": 5000 } })));
}

fn verify_quota(bucket: &BucketClient<'_>) {
    assert_eq!(bucket.read_key()["quotas"]["maxSize"], 5000);
}

fn store_report(bucket: &BucketClient<'_>) {
    bucket
        .call("POST ReportBackup", Some(json!({ "name": bucket.name, "objects": 7, "bytes": 9 })));
}

fn verify_report(bucket: &BucketClient<'_>) {
    let reports = bucket.call("GET ListBackups", None);
    let own = reports.as_array().expect("a list").iter().find(|it| it["name"] == bucket.name);
    assert_eq!(own.map(|report| &report["objects"]), Some(&json!(7)), "{reports}");
}

fn store_last_run(bucket: &BucketClient<'_>) {
    let id = hex::encode(md5(bucket.name.as_bytes()));
    bucket.call("POST UpdateBackupFolder", Some(json!({ "id": id, "lastRun": 7 })));
}

fn verify_last_run(bucket: &BucketClient<'_>) {
    let id = hex::encode(md5(bucket.name.as_bytes()));
    assert_eq!(bucket.call(&format!("GET GetBackupFolder?id={id}"), None)["lastRun"], 7);
}

fn list_members(bucket: &BucketClient<'_>) -> Vec<Value> {
    let status = bucket.call("GET GetClusterStatus", None);
    let nodes = status["nodes"].as_array().expect("a list").iter();
    nodes.filter(|node| !node["role"].is_null()).cloned().collect()
}

fn store_absence(bucket: &BucketClient<'_>) {
    let request = json!({ "node": list_members(bucket)[0]["id"], "mayBeAwaySecs": 3600 });
    bucket.call("POST SetNodeAbsence", Some(request));
}

fn verify_absence(bucket: &BucketClient<'_>) {
    // The status shows the node's own copy of the setting, which may come a moment later.
    let has_arrived = || list_members(bucket).iter().any(|node| node["mayBeAwaySecs"] == 3600);
    for _ in 0..BucketClient::RETRIES {
        if has_arrived() {
            return;
        }
        thread::sleep(Duration::from_millis(500));
    }
    panic!("no node may be away: {:?}", list_members(bucket));
}

fn store_undone(bucket: &BucketClient<'_>) {
    for size in [100, 9000] {
        bucket.put(&size.to_string(), make_content(size));
    }
    bucket.call("POST CreateMetadataSnapshot?node=*", None);
    for size in [100, 9000] {
        bucket.expect(204, "DELETE", &size.to_string(), &[], b"");
    }
    let info = bucket.call(&format!("GET GetBucketInfo?globalAlias={}", bucket.name), None);
    let request = json!({ "bucketId": info["id"], "since": info["created"] });
    let page = bucket.call("POST UndoDeletions", Some(request));
    assert_eq!(page["restored"]["objects"], 2, "{page}");
}

fn verify_undone(bucket: &BucketClient<'_>) {
    for size in [100, 9000] {
        bucket.check_body(&size.to_string(), &make_content(size));
    }
}
