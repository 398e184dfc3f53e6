//! UndoDeletions within one bucket. Only the first node reads its snapshots here; the simulator has
//! several.

use std::time::Duration;

use mews_admin_api::api::{OmissionReason, UndoPage};
use mews_base::date;
use mews_cluster::{effect::PeerError, job::Job};
use mews_core::testing::{AdminResponse, CommitFault, Req, cluster::Delivery};
use mews_store::Table;

use super::*;

pub(super) const HOUR: Duration = Duration::from_hours(1);

/// A cluster with the bucket `bucket`, and the time from which an undo reaches back.
pub(super) struct Store {
    pub(super) cluster: Cluster,
    pub(super) id: String,
    pub(super) since: String,
}

/// Bytes in which no two blocks are equal.
pub(super) fn build_body(seed: u8, len: usize) -> Vec<u8> {
    let mut body = vec![0; len];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut body);
    body
}

impl Store {
    pub(super) fn new(nodes: usize) -> Self {
        let mut cluster = Cluster::replicated(nodes);
        for host in &mut cluster.hosts {
            host.view_mut().config.part_min = 1;
            host.view_mut().config.allow_public_access = true;
        }
        let info = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
        Self { cluster, id: info["id"].as_str().unwrap().to_owned(), since: String::new() }
    }

    pub(super) fn send_ok(&mut self, request: Req) -> mews_core::testing::Reply {
        let reply = self.cluster.send(0, request);
        assert!((200..300).contains(&reply.status), "{}", reply.text());
        reply
    }

    pub(super) fn put(&mut self, key: &str, body: impl Into<bytes::Bytes>) {
        self.send_ok(Req::put(&format!("/bucket/{key}"), body));
    }

    pub(super) fn put_parts(&mut self, key: &str, parts: &[Vec<u8>]) {
        let created = self.send_ok(Req::new("POST", &format!("/bucket/{key}?uploads")));
        let path = format!("/bucket/{key}?uploadId={}", created.element("UploadId").unwrap());
        let mut list = String::new();
        for (number, part) in (1..).zip(parts) {
            let reply =
                self.send_ok(Req::put(&format!("{path}&partNumber={number}"), part.clone()));
            let etag = reply.header("etag").unwrap();
            list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let document = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        self.send_ok(Req::new("POST", &path).body(document));
    }

    pub(super) fn delete(&mut self, key: &str) {
        self.send_ok(Req::new("DELETE", &format!("/bucket/{key}")));
    }

    pub(super) fn get(&mut self, path: &str) -> Option<Vec<u8>> {
        let reply = self.cluster.send(0, Req::get(path));
        if reply.status == 404 {
            return None;
        }
        assert_eq!(reply.status, 200, "{}", reply.text());
        Some(reply.body)
    }

    pub(super) fn set_versioning(&mut self, status: &str) {
        let document =
            format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.send_ok(Req::put("/bucket?versioning", document).with_md5());
    }

    /// Makes the snapshots that are due or requested.
    pub(super) fn take_snapshots(&mut self) {
        for node in 0..self.cluster.hosts.len() {
            self.cluster.run(node, Job::Snapshot);
        }
    }

    /// Later changes are the accident.
    pub(super) fn mark_time(&mut self) {
        self.cluster.elapse(HOUR);
        self.since = date::to_iso8601(self.cluster.now.wall);
        self.cluster.elapse(HOUR);
    }

    pub(super) fn prepare_accident(&mut self) {
        self.cluster.elapse(HOUR);
        self.take_snapshots();
        self.mark_time();
    }

    /// Lets the queue drop the references of deleted data, and judge its blocks.
    pub(super) fn collect_garbage(&mut self) {
        for _ in 0..3 {
            self.cluster.elapse(HOUR);
            for node in 0..self.cluster.hosts.len() {
                self.cluster.run(node, Job::Queue);
            }
        }
    }

    pub(super) fn build_request(&self, mut options: Value) -> Value {
        options["since"] = json!(self.since);
        if options["bucket"].is_null() {
            options["bucketId"] = json!(self.id);
        }
        options
    }

    pub(super) fn call_undo(&mut self, options: Value) -> AdminResponse {
        let request = self.build_request(options);
        self.cluster.admin(0, "UndoDeletions", &request)
    }

    pub(super) fn run_page(&mut self, options: Value) -> UndoPage {
        self.cluster.elapse(Duration::from_secs(1));
        serde_json::from_value(self.call_undo(options).ok()).unwrap()
    }

    /// Runs all pages, and the job that makes the snapshots for which they wait.
    pub(super) fn run_pages(&mut self, mut options: Value) -> Vec<UndoPage> {
        let mut pages = Vec::new();
        loop {
            let page = self.run_page(options.clone());
            if page.is_waiting {
                self.take_snapshots();
            }
            options["cursor"] = json!(page.next);
            pages.push(page);
            if options["cursor"].is_null() {
                return pages;
            }
            assert!(pages.len() < 50, "the undo does not end");
        }
    }

    /// Returns the number of objects that are back, and the omitted ones.
    pub(super) fn undo(&mut self, options: Value) -> (u64, Vec<(String, OmissionReason)>) {
        let pages = self.run_pages(options);
        let restored = pages.iter().map(|page| page.restored.objects).sum();
        let omitted = pages.into_iter().flat_map(|page| page.omitted);
        (restored, omitted.map(|omission| (omission.key, omission.reason)).collect())
    }

    fn count_open_uploads(&mut self) -> usize {
        self.send_ok(Req::get("/bucket?uploads")).elements("UploadId").len()
    }
}

pub(super) fn omit_one(key: &str, reason: OmissionReason) -> Vec<(String, OmissionReason)> {
    vec![(key.to_owned(), reason)]
}

#[test]
#[ignore = "left to .ci/run"]
fn deleted_objects_of_each_kind_come_back_and_a_new_one_is_named() {
    for nodes in [1, 3] {
        let mut store = Store::new(nodes);
        let parts = [build_body(1, 2500), build_body(2, 10)];
        let objects = [("empty", 0), ("inline", 50), ("block", 500), ("blocks", 300_000)]
            .map(|(key, len)| (key, build_body(3, len)));
        for (key, body) in &objects {
            let request = Req::put(&format!("/bucket/{key}"), body.clone());
            store.send_ok(request.header("x-amz-tagging", "a=b").header("x-amz-meta-c", "d"));
        }
        store.put_parts("parts", &parts);
        store.put("unwanted", "old");
        store.cluster.elapse(HOUR);
        store.take_snapshots();
        store.delete("unwanted");
        store.put("new", "young");
        store.mark_time();
        let etag = store.send_ok(Req::get("/bucket/parts")).header("etag").map(str::to_owned);
        for key in ["empty", "inline", "block", "blocks", "parts", "new"] {
            store.delete(key);
        }
        store.collect_garbage();

        let plan = store.run_page(json!({ "bucket": "bucket", "dryRun": true }));
        assert_eq!((plan.deleted.objects, plan.deleted.bytes), (5, 303_060));
        assert_eq!((plan.restored.objects, plan.deleted_earlier), (0, 1));
        assert_eq!(store.get("/bucket/inline"), None);
        let sent_before = store.cluster.traffic.stored_blocks;
        assert_eq!(store.undo(json!({})), (5, omit_one("new", OmissionReason::TooNew)));
        assert_eq!(store.cluster.traffic.stored_blocks, sent_before);
        assert_eq!(store.undo(json!({})).0, 0, "a repetition changes nothing");

        // The objects must not depend on the holds any more.
        for host in &mut store.cluster.hosts {
            host.view_mut().config.tuning.snapshot_hold = Duration::ZERO;
        }
        for node in 0..nodes {
            store.cluster.run(node, Job::Watch);
        }
        store.collect_garbage();
        for (key, body) in objects {
            let reply = store.send_ok(Req::get(&format!("/bucket/{key}")));
            assert!(reply.body == body, "{key}");
            let headers = ["x-amz-meta-c", "x-amz-tagging-count"].map(|name| reply.header(name));
            assert_eq!(headers, [Some("d"), Some("1")], "{key}");
        }
        let second = store.send_ok(Req::get("/bucket/parts?partNumber=2"));
        assert_eq!((&second.body, second.header("etag")), (&parts[1], etag.as_deref()));
        assert_eq!((store.get("/bucket/unwanted"), store.count_open_uploads()), (None, 0));
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn an_undo_of_many_keys_takes_several_pages_and_keeps_to_its_prefix() {
    let mut store = Store::new(1);
    let keys: Vec<String> =
        (0..1100).map(|number| format!("a/{number}")).chain(["b".into()]).collect();
    keys.iter().for_each(|key| store.put(key, key.clone()));
    store.prepare_accident();
    keys.iter().for_each(|key| store.delete(key));
    let pages = store.run_pages(json!({ "prefix": "a/" }));
    assert_eq!(pages.iter().map(|page| page.restored.objects).collect::<Vec<_>>(), [1000, 100]);
    assert_eq!(
        (store.get("/bucket/a/999"), store.get("/bucket/b")),
        (Some(b"a/999".to_vec()), None)
    );

    let history = json!({ "kind": "change", "group": true, "bucket": "bucket" });
    let history = store.cluster.admin(0, "ListHistory", &history).ok();
    let entry = history["entries"].as_array().unwrap().last().unwrap();
    assert_eq!((&entry["operation"], &entry["count"]), (&json!("UndoDeletions"), &json!(2)));
    let detail = entry["detail"].as_str().unwrap();
    assert!(detail.contains("restored=100") && detail.contains(&store.since), "{detail}");
}

#[test]
#[ignore = "left to .ci/run"]
fn the_history_omits_later_pages_of_an_undo_that_restore_nothing() {
    let mut store = Store::new(1);
    (0..1100).for_each(|number| store.put(&format!("{number:04}"), "text"));
    store.prepare_accident();
    store.delete("0000");
    let pages = store.run_pages(json!({}));
    assert_eq!(pages.iter().map(|page| page.restored.objects).collect::<Vec<_>>(), [1, 0]);

    let history = store.cluster.admin(0, "ListHistory", &json!({ "kind": "change" })).ok();
    let entries = history["entries"].as_array().unwrap().iter();
    assert_eq!(entries.filter(|entry| entry["operation"] == "UndoDeletions").count(), 1);
}

fn overwrite_object() -> Store {
    let mut store = Store::new(1);
    store.put("key", build_body(1, 3000));
    store.prepare_accident();
    store.put("key", build_body(2, 3000));
    store.collect_garbage();
    store
}

#[test]
fn an_overwritten_object_returns_only_on_request_and_a_second_undo_reverses_that() {
    let mut store = overwrite_object();
    // A snapshot of the damage hides nothing.
    store.cluster.elapse(24 * HOUR);
    store.take_snapshots();
    let page = store.run_page(json!({}));
    assert_eq!((page.overwritten.objects, page.restored.objects), (1, 0));
    store.put("key", build_body(3, 3000));

    let pages = store.run_pages(json!({ "overwrite": true }));
    let steps: Vec<_> = pages.iter().map(|page| (page.is_waiting, page.restored.objects)).collect();
    assert_eq!(steps, [(true, 0), (false, 0), (false, 1)]);
    assert!(store.get("/bucket/key") == Some(build_body(1, 3000)));
    store.collect_garbage();
    store.since.clone_from(&pages[1].time);
    assert_eq!(store.undo(json!({ "overwrite": true })), (1, Vec::new()));
    assert!(store.get("/bucket/key") == Some(build_body(3, 3000)));
}

#[test]
fn an_overwritten_object_in_no_snapshot_is_named_or_counted() {
    let mut store = Store::new(1);
    store.prepare_accident();
    ["copied", "uploaded"].into_iter().for_each(|key| store.put(key, "young"));
    store.mark_time();
    store.put("uploaded", "junk");
    let copy = Req::put("/bucket/copied", "").header("x-amz-copy-source", "/bucket/copied");
    store.send_ok(copy.header("x-amz-metadata-directive", "REPLACE"));
    assert_eq!(store.run_page(json!({ "dryRun": true })).written, 2);
    let options = json!({ "dryRun": true, "overwrite": true });
    assert_eq!(store.run_page(options.clone()).written, 1);
    assert_eq!(store.undo(options), (0, omit_one("copied", OmissionReason::TooNew)));
}

#[test]
fn only_a_write_that_the_new_snapshot_has_is_overwritten() {
    for is_in_snapshot in [true, false] {
        let mut store = overwrite_object();
        let waiting = store.run_page(json!({ "overwrite": true }));
        if is_in_snapshot {
            store.put("key", "concurrent");
            store.take_snapshots();
        } else {
            store.take_snapshots();
            store.put("key", "concurrent");
        }
        let pages = store.run_pages(json!({ "overwrite": true, "cursor": waiting.next }));
        if is_in_snapshot {
            assert_eq!(pages[1].restored.objects, 1);
            store.since.clone_from(&pages[0].time);
            store.undo(json!({ "overwrite": true }));
        } else {
            assert_eq!(pages[1].omitted[0].reason, OmissionReason::Changed);
        }
        assert_eq!(store.get("/bucket/key"), Some(b"concurrent".to_vec()));
    }
}

#[test]
fn without_a_new_snapshot_nothing_is_overwritten() {
    let mut store = overwrite_object();
    store.cluster.hosts[0].faults.snapshot = Some(PeerError::Full);
    let waiting = store.run_page(json!({ "overwrite": true }));
    store.take_snapshots();
    let refused = store.call_undo(json!({ "overwrite": true, "cursor": waiting.next }));
    assert_eq!(refused.error(), "409 InvalidBucketState");

    store.cluster.hosts[0].faults.snapshot = None;
    store.cluster.hosts[0].view_mut().config.tuning.daily_snapshot = false;
    assert_eq!(store.call_undo(json!({ "overwrite": true })).error(), "409 InvalidBucketState");

    let forged = hex::encode(json!({ "overwrites_before": store.cluster.now.wall.0 }).to_string());
    let omitted = omit_one("key", OmissionReason::Changed);
    assert_eq!(store.undo(json!({ "overwrite": true, "cursor": forged })), (0, omitted));
    assert!(store.get("/bucket/key") == Some(build_body(2, 3000)));
}

#[test]
fn a_slower_clock_overwrites_nothing_that_the_reversal_would_miss() {
    let mut store = overwrite_object();
    store.cluster.skew[0] = 60_000;
    let waiting = store.run_page(json!({ "overwrite": true }));
    store.take_snapshots();
    let prepared = store.run_page(json!({ "overwrite": true, "cursor": waiting.next }));
    let options = json!({ "overwrite": true, "cursor": prepared.next });
    store.cluster.skew[0] = 0;
    store.cluster.elapse(Duration::from_secs(1));
    assert_eq!(store.call_undo(options.clone()).status, 503);

    store.cluster.elapse(HOUR);
    assert_eq!(store.undo(options), (1, Vec::new()));
    store.since = prepared.time;
    assert_eq!(store.undo(json!({ "overwrite": true })), (1, Vec::new()));
    assert!(store.get("/bucket/key") == Some(build_body(2, 3000)));
}

#[test]
fn invalid_requests_are_refused() {
    let mut store = Store::new(1);
    store.mark_time();
    assert_eq!(store.call_undo(json!({})).error(), "409 InvalidBucketState", "no snapshot");
    store.prepare_accident();
    let cases = [
        (json!({ "cursor": "zz" }), "400 InvalidRequest"),
        (json!({ "cursor": hex::encode("[1]") }), "400 InvalidRequest"),
        (json!({ "bucket": "bucket" }), "400 InvalidRequest"),
        (json!({ "bucket": "other", "dryRun": true }), "404 NoSuchBucket"),
        (json!({ "to": "Not A Name" }), "400 InvalidBucketName"),
    ];
    for (options, expected) in cases {
        assert_eq!(store.call_undo(options.clone()).error(), expected, "{options}");
    }
    for since in ["yesterday", "2100-01-01T00:00:00Z"] {
        store.since = since.to_owned();
        assert_eq!(store.call_undo(json!({})).error(), "400 InvalidRequest", "{since}");
    }
}

#[test]
fn source_needs_its_exact_name_or_eight_digits_of_its_id() {
    let mut store = Store::new(1);
    store.prepare_accident();
    let id = store.id.clone();
    for name in ["bucket", &id, &id[..8]] {
        assert_eq!(store.run_page(json!({ "bucket": name, "dryRun": true })).bucket_id, id);
    }
    for name in ["", "buck", &id[..2], &id[..7]] {
        let refusal = store.call_undo(json!({ "bucket": name, "dryRun": true }));
        assert_eq!(refusal.error(), "404 NoSuchBucket", "{name}");
    }
}

#[test]
fn a_version_below_a_marker_returns_unless_it_was_purged() {
    let mut store = Store::new(3);
    store.put("null", "before versioning");
    store.cluster.elapse(HOUR);
    store.set_versioning("Enabled");
    store.put("purged", "kept");
    let purged = store.send_ok(Req::put("/bucket/purged", "a mistake"));
    store.cluster.elapse(HOUR);
    store.take_snapshots();
    store.delete(&format!("purged?versionId={}", purged.header("x-amz-version-id").unwrap()));
    store.put("null", "in no snapshot");
    store.put("overwritten", "good");
    store.mark_time();
    store.delete("null");
    store.delete("purged");
    store.put("overwritten", "junk");
    let pages = store.run_pages(json!({ "overwrite": true }));
    assert!(pages.iter().all(|page| !page.is_waiting), "versioning keeps the junk");
    for (key, body) in [("null", "in no snapshot"), ("purged", "kept"), ("overwritten", "good")] {
        assert_eq!(store.get(&format!("/bucket/{key}")), Some(body.into()), "{key}");
    }
}

#[test]
fn with_suspended_versioning_an_older_null_version_is_not_destroyed() {
    let mut store = Store::new(1);
    store.put("key", "null version");
    store.cluster.elapse(HOUR);
    store.set_versioning("Enabled");
    store.put("key", "current");
    store.prepare_accident();
    store.delete("key");
    store.set_versioning("Suspended");
    assert_eq!(store.undo(json!({})), (0, omit_one("key", OmissionReason::Occupied)));
    store.set_versioning("Enabled");
    assert_eq!(store.undo(json!({})), (1, Vec::new()));
    assert_eq!(store.get("/bucket/key?versionId=null"), Some(b"null version".to_vec()));
}

#[test]
fn an_object_without_its_blocks_is_named_and_leaves_nothing() {
    for is_multipart in [false, true] {
        let mut store = Store::new(1);
        if is_multipart {
            store.put_parts("key", &[build_body(1, 3000), build_body(2, 3000)]);
        } else {
            store.put("key", build_body(1, 3000));
        }
        store.prepare_accident();
        store.delete("key");
        store.collect_garbage();
        let host = &store.cluster.hosts[0];
        host.lose_block(*host.blocks().first().unwrap());
        assert_eq!(store.undo(json!({})), (0, omit_one("key", OmissionReason::Lost)));
        store.collect_garbage();
        assert_eq!((store.get("/bucket/key"), store.count_open_uploads()), (None, 0));
        let rows = [Table::BlockRef, Table::BlockList].map(|it| store.cluster.hosts[0].count(it));
        assert_eq!(rows, [0, 0]);
    }
}

#[test]
fn after_any_failed_commit_a_repeated_undo_brings_the_object_back() {
    for commit in 0..8 {
        for fault in [CommitFault::NotApplied, CommitFault::Applied] {
            let mut store = Store::new(1);
            let parts = [build_body(1, 1500), build_body(2, 1500)];
            store.put_parts("key", &parts);
            store.prepare_accident();
            store.delete("key");
            store.collect_garbage();
            store.cluster.hosts[0].faults.commit = Some((commit, fault(PeerError::TimedOut)));
            let omitted = omit_one("key", OmissionReason::Unavailable);
            assert_eq!(store.undo(json!({})), (0, omitted), "commit {commit}");
            assert!(store.undo(json!({})).1.is_empty());
            store.collect_garbage();
            assert!(store.get("/bucket/key") == Some(parts.concat()), "commit {commit}");
        }
    }
}

/// Three nodes and a deleted object with so many parts that a page cannot finish it, between two
/// small ones.
fn delete_very_large_object() -> (Store, Vec<u8>) {
    let mut store = Store::new(3);
    let parts: Vec<_> = (0..40).map(|seed| build_body(seed, 200)).collect();
    store.put("a", "before");
    store.put_parts("large", &parts);
    store.put("z", "after");
    store.prepare_accident();
    ["a", "large", "z"].into_iter().for_each(|key| store.delete(key));
    // The limit for a large object is a number of blocks.
    store.cluster.hosts[0].view_mut().config.block_size = 1;
    store.cluster.set_network(|_| Delivery::Slow(Duration::from_secs(1)));
    (store, parts.concat())
}

#[test]
fn a_very_large_object_continues_its_upload_on_the_next_page() {
    let (mut store, body) = delete_very_large_object();
    let pages = store.run_pages(json!({}));
    let counts: Vec<_> = pages.iter().map(|it| (it.deleted.objects, it.restored.objects)).collect();
    assert_eq!(counts, [(1, 1), (0, 0), (1, 1), (1, 1)]);
    assert!(store.get("/bucket/large") == Some(body));
    assert_eq!(store.count_open_uploads(), 0);
}

#[test]
fn the_next_page_aborts_an_upload_that_is_no_longer_needed_but_none_of_a_client() {
    let (mut store, _) = delete_very_large_object();
    let first = store.run_page(json!({}));
    let unfinished = store.run_page(json!({ "cursor": first.next }));
    assert_eq!(store.count_open_uploads(), 1);
    store.put("large", "newer");
    assert_eq!(store.undo(json!({ "cursor": unfinished.next })), (1, Vec::new()));
    assert_eq!(store.count_open_uploads(), 0);

    let foreign = store.send_ok(Req::new("POST", "/bucket/large?uploads"));
    let forged = json!({ "upload": { "key": b"large", "id": foreign.element("UploadId") } });
    store.undo(json!({ "cursor": hex::encode(forged.to_string()) }));
    assert_eq!(store.count_open_uploads(), 1);
}

#[test]
fn quotas_and_lifecycle_rules_apply_to_returning_objects() {
    let mut store = Store::new(1);
    store.put("large", build_body(1, 5000));
    store.put("tmp/file", "expired");
    store.prepare_accident();
    store.delete("large");
    store.delete("tmp/file");
    let quota = json!({ "quotas": { "maxSize": 4000 } });
    store.cluster.admin(0, &format!("UpdateBucket?id={}", store.id), &quota).ok();
    store.send_ok(Req::put_lifecycle(
        "<Rule><ID>r</ID><Status>Enabled</Status><Filter><Prefix>tmp/</Prefix></Filter>\
         <Expiration><Days>1</Days></Expiration></Rule>",
    ));
    store.cluster.elapse(48 * HOUR);
    let page = store.run_page(json!({}));
    assert_eq!((page.restored.objects, page.expired, page.omitted.len()), (0, 1, 1));
    assert_eq!(page.omitted[0].reason, OmissionReason::Refused);
}

#[test]
fn a_summary_counts_all_pages_so_far_and_a_repeated_page_once() {
    let mut store = Store::new(1);
    let keys: Vec<String> = (0..1002).map(|number| number.to_string()).collect();
    keys.iter().for_each(|key| store.put(key, ""));
    store.prepare_accident();
    keys.iter().for_each(|key| store.delete(key));
    let mut pages = store.run_pages(json!({ "dryRun": true, "summarize": true }));
    let cursor = pages[0].next.clone();
    pages.push(store.run_page(json!({ "dryRun": true, "summarize": true, "cursor": cursor })));
    let planned = pages.into_iter().map(|page| page.summary.unwrap().planned);
    assert_eq!(planned.collect::<Vec<_>>(), [1000, 1002, 1002]);
    let forged = json!({ "dryRun": true, "summarize": true, "cursor": "7b7d.[]" });
    assert_eq!(store.call_undo(forged).status, 400);
}

#[test]
fn an_undo_of_one_key_leaves_longer_keys_deleted() {
    let mut store = Store::new(1);
    let keys = ["report.doc", "report.docx"];
    keys.iter().for_each(|key| store.put(key, "text"));
    store.prepare_accident();
    keys.iter().for_each(|key| store.delete(key));
    assert_eq!(store.call_undo(json!({ "key": "report.doc", "prefix": "r" })).status, 400);
    assert_eq!(store.undo(json!({ "key": "report" })).0, 0);
    assert_eq!(store.undo(json!({ "key": "report.doc" })).0, 1);
    assert_eq!(store.get("/bucket/report.docx"), None);
}
