//! Nodes know which encryption keys their objects need, and rewrite the objects that need an old
//! one.

use mews_cluster::view::EncryptionKey;
use mews_core::testing::{Reply, Req};

use super::{repair::run_repair, *};
use crate::repair::{Repair, encryption_keys::list_old, launch};

const OLD_KEY: u8 = 9;
const NEW_KEY: u8 = 8;
const OBJECTS: [(&str, usize); 4] =
    [("blocks", 40_000), ("empty", 0), ("inline", 20), ("parts", 30_000)];

fn set_keys(cluster: &mut Cluster, keys: &[u8]) {
    for host in &mut cluster.hosts {
        let config = &mut host.view_mut().config;
        config.encryption_keys = keys.iter().map(|byte| EncryptionKey::new([*byte; 32])).collect();
        // Small, because tests encrypt slowly.
        config.block_size = 16 << 10;
        config.part_min = 1;
    }
}

fn send_expecting_success(cluster: &mut Cluster, ask: Req) -> Reply {
    let reply = cluster.send(0, ask);
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    reply
}

fn set_versioning(cluster: &mut Cluster, status: &str) {
    let document =
        format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    send_expecting_success(cluster, Req::put("/bucket?versioning", document));
}

fn add_encryption_and_metadata(ask: Req) -> Req {
    ask.header("x-amz-server-side-encryption", "AES256")
        .header("x-amz-meta-a", "b")
        .header("x-amz-tagging", "c=d")
}

fn make_body(len: usize) -> Vec<u8> {
    (0..=250).cycle().take(len).collect()
}

/// Stores [`OBJECTS`] with the old key, and then adds the new one.
fn store_objects(cluster: &mut Cluster) {
    set_keys(cluster, &[OLD_KEY]);
    for (key, len) in &OBJECTS[..3] {
        send_expecting_success(
            cluster,
            add_encryption_and_metadata(Req::put(&format!("/bucket/{key}"), make_body(*len))),
        );
    }
    let begun = send_expecting_success(
        cluster,
        add_encryption_and_metadata(Req::new("POST", "/bucket/parts?uploads")),
    );
    let upload = format!("/bucket/parts?uploadId={}", begun.element("UploadId").unwrap());
    let mut parts = String::new();
    for (number, part) in (1..).zip(make_body(30_000).chunks(20_000)) {
        let stored = send_expecting_success(
            cluster,
            Req::put(&format!("{upload}&partNumber={number}"), part.to_vec()),
        );
        let etag = stored.header("etag").unwrap();
        parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    }
    let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    send_expecting_success(cluster, Req::new("POST", &upload).body(document));
    cluster.elapse(Duration::from_hours(1));
    set_keys(cluster, &[NEW_KEY, OLD_KEY]);
}

/// Reads all objects, and returns their headers that must not change.
fn read_objects(cluster: &mut Cluster) -> Vec<[String; 4]> {
    let read = |(key, len): (&str, usize)| {
        let reply = send_expecting_success(cluster, Req::get(&format!("/bucket/{key}")));
        assert!(reply.body == make_body(len), "{key}");
        ["etag", "last-modified", "x-amz-meta-a", "x-amz-tagging-count"]
            .map(|name| reply.header(name).expect(name).to_owned())
    };
    OBJECTS.into_iter().map(read).collect()
}

fn list_objects_with_old_key(cluster: &mut Cluster) -> Vec<String> {
    let list = |at| {
        cluster
            .run_flow(at, |cx| async move { list_old(&cx, (Table::Object, Vec::new())).await })
            .unwrap()
            .0
    };
    let mut keys: Vec<String> = (0..3).flat_map(list).map(|(name, _)| name.key).collect();
    keys.sort();
    keys
}

/// Those of the old and the new key that a node reports as in use.
fn list_used_keys(cluster: &mut Cluster) -> Vec<u8> {
    assert_eq!(cluster.run(0, Job::Watch), JobOutcome::Done);
    let used = &cluster.hosts[0].watch_report.as_ref().unwrap().notices.keys_in_use;
    let is_used =
        |byte: &u8| used.contains(&u64::from_be_bytes(EncryptionKey::new([*byte; 32]).id()));
    [OLD_KEY, NEW_KEY].into_iter().filter(is_used).collect()
}

fn repair_everywhere(cluster: &mut Cluster, which: Repair) {
    (0..3).for_each(|at| run_repair(cluster, at, which));
}

#[test]
fn reencrypted_objects_are_unchanged_and_need_no_old_key() {
    let mut cluster = Cluster::replicated(3);
    repair_everywhere(&mut cluster, Repair::Objects);
    store_objects(&mut cluster);
    let before = read_objects(&mut cluster);
    assert_eq!(list_objects_with_old_key(&mut cluster), OBJECTS.map(|(key, _)| key));
    assert_eq!(list_used_keys(&mut cluster), [OLD_KEY]);
    repair_everywhere(&mut cluster, Repair::Encryption);
    assert_eq!(list_objects_with_old_key(&mut cluster), [""; 0]);
    assert_eq!(list_used_keys(&mut cluster), [OLD_KEY, NEW_KEY], "nothing has proven it unused");
    repair_everywhere(&mut cluster, Repair::Objects);
    assert_eq!(list_used_keys(&mut cluster), [NEW_KEY]);
    set_keys(&mut cluster, &[NEW_KEY]);
    cluster.run_jobs_for_days();
    assert_eq!(read_objects(&mut cluster), before);
    cluster.assert_rows(Table::Manifest, 0);
}

#[test]
fn reencryption_keeps_old_versions_and_copies_their_lock() {
    let mut cluster = Cluster::replicated(3);
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></\
                ObjectLockConfiguration>";
    set_versioning(&mut cluster, "Enabled");
    send_expecting_success(&mut cluster, Req::put("/bucket?object-lock", lock).with_md5());
    store_objects(&mut cluster);
    let hold = Req::put("/bucket/blocks?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>");
    send_expecting_success(&mut cluster, hold.with_md5());
    repair_everywhere(&mut cluster, Repair::Encryption);
    repair_everywhere(&mut cluster, Repair::Objects);
    assert_eq!(list_objects_with_old_key(&mut cluster), OBJECTS.map(|(key, _)| key));
    assert_eq!(list_used_keys(&mut cluster), [OLD_KEY, NEW_KEY]);
    set_keys(&mut cluster, &[NEW_KEY]);
    read_objects(&mut cluster);
    assert_eq!(
        send_expecting_success(&mut cluster, Req::get("/bucket/blocks?legal-hold"))
            .element("Status"),
        Some("ON")
    );
}

#[test]
fn reencryption_keeps_null_version_while_versioning_is_suspended() {
    let mut cluster = Cluster::replicated(3);
    send_expecting_success(&mut cluster, Req::put("/bucket/inline", "null"));
    set_versioning(&mut cluster, "Enabled");
    store_objects(&mut cluster);
    set_versioning(&mut cluster, "Suspended");
    let before = read_objects(&mut cluster);
    repair_everywhere(&mut cluster, Repair::Encryption);
    set_keys(&mut cluster, &[NEW_KEY]);
    assert_ne!(read_objects(&mut cluster), before, "new versions have a new date");
    assert_eq!(
        send_expecting_success(&mut cluster, Req::get("/bucket/inline?versionId=null")).text(),
        "null"
    );
}

#[test]
fn version_deleted_during_reencryption_stays_deleted() {
    let mut cluster = Cluster::replicated(1);
    set_versioning(&mut cluster, "Enabled");
    set_keys(&mut cluster, &[OLD_KEY]);
    let stored = send_expecting_success(
        &mut cluster,
        add_encryption_and_metadata(Req::put("/bucket/k", make_body(40_000))),
    );
    set_keys(&mut cluster, &[NEW_KEY, OLD_KEY]);
    let launched = cluster.run_flow(0, |cx| async move { launch(&cx, Repair::Encryption).await });
    assert_eq!(launched, Ok(true));
    let files = cluster.hosts[0].blocks().len();
    let host = &mut cluster.hosts[0];
    let mut job =
        host.start_task(create_task(Job::Repair, Arc::clone(&host.view), Seed::new([1; 32])).0);
    while host.blocks().len() == files {
        assert!(job.step(host), "it stores a block");
    }
    let version = stored.header("x-amz-version-id").unwrap();
    assert_eq!(
        host.send(Req::new("DELETE", &format!("/bucket/k?versionId={version}"))).status,
        204
    );
    while job.step(host) {}
    assert_eq!(host.send(Req::get("/bucket?versions")).elements("Key"), [""; 0]);
}

#[test]
fn reencryption_reports_and_keeps_objects_with_missing_key() {
    let mut cluster = Cluster::replicated(3);
    store_objects(&mut cluster);
    set_keys(&mut cluster, &[NEW_KEY]);
    repair_everywhere(&mut cluster, Repair::Encryption);
    let list = |at| {
        cluster.run_flow(at, |cx| async move { crate::repair::list_failures(&cx).await }).unwrap()
    };
    let names: Vec<String> = (0..3).flat_map(list).flat_map(|(_, left)| left.names).collect();
    assert!(names.len() == 4 && names.contains(&"\"bucket/parts\"".to_owned()), "{names:?}");
    set_keys(&mut cluster, &[OLD_KEY]);
    read_objects(&mut cluster);
}
