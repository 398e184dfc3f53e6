//! Versions, locks, tags, encryption and access arrive, also if they change between two imports.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::domain::digest;

use super::{ImportPair, assert_omitted, parse_incomplete};
use crate::{
    daemon::{BUCKET, Daemon},
    programs,
    signed::{self, BucketAccess},
    wire::{RawConnection, Response},
};

/// Sends a request with these `x-amz-` fields, which are in order. It must succeed.
pub fn send_with(daemon: &Daemon, line: &str, fields: &[(&str, &str)], body: &str) -> Response {
    let (method, key) = line.split_once(' ').expect("a method and a key");
    let target = signed::presign_target(daemon, method, key, fields);
    let fields: String =
        fields.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let host = daemon.s3();
    let len = body.len();
    let md5 = STANDARD.encode(digest::md5(body.as_bytes()));
    let mut connection = RawConnection::try_connect(host).expect("the daemon listens");
    let head = format!("Host: {host}\r\nContent-Length: {len}\r\nContent-MD5: {md5}\r\n{fields}");
    connection.send(format!("{method} {target} HTTP/1.1\r\n{head}\r\n{body}").as_bytes());
    let response = connection.response(false, Duration::from_secs(20)).expect("a response");
    assert!(response.status < 300, "{line}: {}", String::from_utf8_lossy(&response.body));
    response
}

pub fn read_text(daemon: &Daemon, key: &str) -> String {
    String::from_utf8(signed::get(daemon, key).body).expect("text")
}

/// The texts of all elements with this name.
pub fn list_elements(document: &str, name: &str) -> Vec<String> {
    let read = |rest: &str| rest.split('<').next().map(str::to_owned);
    document.split(&format!("<{name}>")).skip(1).filter_map(read).collect()
}

pub fn start_empty() -> ImportPair {
    let binary = programs::mewsd();
    ImportPair { source: Daemon::start(&binary), target: Daemon::start(&binary) }
}

pub fn enable_versioning(daemon: &Daemon) {
    let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    send_with(daemon, "PUT ?versioning=", &[], document);
}

#[test]
fn all_versions_arrive_in_their_order_and_stay_encrypted() {
    let stores = start_empty();
    let ImportPair { source, target } = &stores;
    enable_versioning(source);
    send_with(source, "PUT doc", &[("x-amz-server-side-encryption", "AES256")], "first");
    send_with(source, "DELETE doc", &[], "");
    send_with(source, "PUT doc", &[("x-amz-acl", "public-read")], "second");
    assert_eq!(stores.import_all()["objects"], 3);
    send_with(source, "DELETE doc", &[], "");
    assert_eq!(stores.import_all()["objects"], 1);
    let [old, new] = [source, target].map(|it| read_text(it, "?versions="));
    assert_eq!(list_elements(&old, "ETag"), list_elements(&new, "ETag"));
    assert_eq!(
        (new.matches("<DeleteMarker>").count(), signed::get(target, "doc").status),
        (2, 404)
    );
    let ids = list_elements(&new, "VersionId");
    let first = signed::get(target, &format!("doc?versionId={}", ids[3]));
    assert_eq!(first.header("x-amz-server-side-encryption"), Some("AES256"), "{new}");
    assert!(read_text(target, &format!("doc?acl=&versionId={}", ids[1])).contains("AllUsers"));
    let verified = stores.import_garage(&["--verify"]).output().expect("it runs");
    assert!(verified.status.success(), "{verified:?}");
}

#[test]
fn later_locks_and_tags_arrive_and_the_default_retention_does_not() {
    let stores = start_empty();
    let ImportPair { source, target } = &stores;
    enable_versioning(source);
    send_with(source, "PUT old", &[], "from before the lock");
    let rule =
        "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>";
    let enabled = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>";
    let lock = format!("<ObjectLockConfiguration>{enabled}{rule}</ObjectLockConfiguration>");
    send_with(source, "PUT ?object-lock=", &[], &lock);
    stores.import_all();
    assert_eq!(signed::get(target, "old").header("x-amz-object-lock-mode"), None);

    let until = "<RetainUntilDate>2100-01-01T00:00:00Z</RetainUntilDate>";
    let retention = format!("<Retention><Mode>COMPLIANCE</Mode>{until}</Retention>");
    let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
    send_with(source, "PUT old?retention=", &[], &retention);
    send_with(source, "PUT old?legal-hold=", &[], "<LegalHold><Status>ON</Status></LegalHold>");
    send_with(source, "PUT old?tagging=", &[], tags);
    let verify = || stores.import_garage(&["--verify", "--json"]).output().expect("it runs");
    assert_eq!(parse_incomplete(&verify())["buckets"][0]["updates"], 1);
    let summary = stores.import_all();
    assert!(summary["objects"] == 0 && summary["updates"] == 1, "{summary}");
    for part in ["old?retention=", "old?legal-hold=", "old?tagging="] {
        assert_eq!(read_text(source, part), read_text(target, part));
    }
    assert!(verify().status.success());
}

#[test]
fn revoked_access_and_deleted_objects_are_named() {
    let stores = start_empty();
    let reader = BucketAccess { id: "READER", secret: "secret-of-the-reader", bucket: BUCKET };
    stores.run_at_source(&["key", "import", reader.id, reader.secret]);
    stores.run_at_source(&["bucket", "allow", BUCKET, "--key", reader.id, "--read"]);
    for key in ["PUT kept", "PUT deleted"] {
        send_with(&stores.source, key, &[], "content");
    }
    stores.import_all();
    stores.run_at_source(&["bucket", "deny", BUCKET, "--key", reader.id, "--read"]);
    send_with(&stores.source, "DELETE deleted", &[], "");
    let output = stores.import_garage(&["--yes", "--json"]).output().expect("it runs");
    assert_omitted(&parse_incomplete(&output), &["revoke from READER", "deleted at the source"]);
    assert_eq!(reader.send(&stores.target, "GET", "kept", b"").status, 200);
    let mut command = stores.import_garage(&["--yes", "--overwrite", "--exclude", "*/del*"]);
    assert!(command.output().expect("it runs").status.success());
    assert_eq!(reader.send(&stores.target, "GET", "kept", b"").status, 403);
}
