//! Quotas of buckets and of access keys.

use std::time::Duration;

use mews_core::testing::{
    Host, KEY_ID, Reply, Req,
    cluster::{Cluster, build_layout},
};
use mews_domain::limits::BUCKETS_PER_QUOTA_MAX;
use mews_store::Table;
use serde_json::{Value, json};

use super::{delete::delete_many, put_ok, test_data, versions::put_versioning};

fn set_quotas(host: &mut Host, quotas: &Value) {
    let info = host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    let update = format!("UpdateBucket?id={}", info["id"].as_str().expect("an id"));
    host.admin(&update, &json!({ "quotas": quotas })).ok();
}

fn assert_refused(reply: &Reply) {
    assert_eq!(reply.outcome(), "403 QuotaExceeded", "{}", reply.text());
    assert_eq!(reply.element("BucketName"), Some("bucket"));
}

#[test]
fn object_count_quota_is_enforced() {
    let mut host = Host::new();
    set_quotas(&mut host, &json!({ "maxObjects": 2 }));
    put_ok(&mut host, "/bucket/a", "1");
    put_ok(&mut host, "/bucket/b", test_data(3000));
    assert_refused(&host.send(Req::put("/bucket/c", "")));
    assert_refused(&host.send(Req::new("POST", "/bucket/c?uploads")));
    let copy = Req::new("PUT", "/bucket/c").header("x-amz-copy-source", "bucket/a");
    assert_refused(&host.send(copy));
    put_ok(&mut host, "/bucket/b", test_data(5000));
    assert_eq!(host.send(Req::new("DELETE", "/bucket/a")).status, 204);
    put_ok(&mut host, "/bucket/c", "");
}

#[test]
fn overwrite_frees_no_quota_if_the_old_object_stays_as_a_version() {
    let mut host = Host::new();
    set_quotas(&mut host, &json!({ "maxSize": 5000 }));
    assert_eq!(host.send(put_versioning("Enabled")).status, 200);
    put_ok(&mut host, "/bucket/a", test_data(2000));
    put_ok(&mut host, "/bucket/a", test_data(2000));
    assert_refused(&host.send(Req::put("/bucket/a", test_data(2000))));
    assert_eq!(host.send(put_versioning("Suspended")).status, 200);
    assert_refused(&host.send(Req::put("/bucket/a", test_data(2000))));
    // One null version replaces the other.
    put_ok(&mut host, "/bucket/a", test_data(1000));
    put_ok(&mut host, "/bucket/a", test_data(1000));
}

#[test]
fn size_quota_is_enforced() {
    let mut host = Host::new();
    set_quotas(&mut host, &json!({ "maxSize": 5000 }));
    put_ok(&mut host, "/bucket/a", test_data(3000));
    let stored = host.count(Table::BlockRef);
    assert_refused(&host.send(Req::put("/bucket/b", test_data(2001))));
    assert_refused(&host.send(Req::put("/bucket/b", test_data(2001)).chunked()));
    let understated =
        || Req::put("/bucket/b", test_data(2001)).header("x-amz-decoded-content-length", "0");
    assert_refused(&host.send(understated()));
    assert_eq!(host.count(Table::BlockRef), stored, "nothing of it was taken in");
    assert_refused(&host.send(understated().without_length()));
    put_ok(&mut host, "/bucket/b", test_data(2000));
    let copy = Req::new("PUT", "/bucket/c").header("x-amz-copy-source", "bucket/a");
    assert_refused(&host.send(copy));
    let relabelled = Req::new("PUT", "/bucket/a")
        .header("x-amz-copy-source", "bucket/a")
        .header("x-amz-metadata-directive", "REPLACE");
    assert_eq!(host.send(relabelled).outcome(), "200");
    assert_refused(&host.send(Req::put("/bucket/b", test_data(2001))));
    put_ok(&mut host, "/bucket/b", test_data(100));
    put_ok(&mut host, "/bucket/c", test_data(1900));
}

/// The object fits at the beginning of its upload, but no longer at the end.
#[test]
fn quota_counts_writes_made_during_an_upload() {
    let mut host = Host::new();
    set_quotas(&mut host, &json!({ "maxSize": 5000 }));
    let mut slow = host.begin(Req::put("/bucket/slow", test_data(3000)));
    slow.run_until(&mut host, "StoreBlock");
    put_ok(&mut host, "/bucket/fast", test_data(2500));
    while slow.step(&mut host) {}
    assert_refused(&slow.reply);
    super::assert_no_open_intent(&host);
    assert_eq!(host.send(Req::get("/bucket/slow")).outcome(), "404 NoSuchKey");
}

/// Uploads after their last quota check do not count each other. The bucket exceeds its quota at
/// most by these, and then refuses further writes.
#[test]
fn quota_is_exceeded_at_most_by_concurrent_uploads() {
    for in_flight in [1, 3] {
        let mut host = Host::new();
        set_quotas(&mut host, &json!({ "maxSize": 5000 }));
        put_ok(&mut host, "/bucket/first", test_data(3000));
        let begin = |n: usize| host.begin(Req::put(&format!("/bucket/{n}"), test_data(1900)));
        let mut all: Vec<_> = (0..in_flight).map(begin).collect();
        // All uploads have passed their last check before the first becomes visible.
        for each in &mut all {
            each.run_until(&mut host, "Commit");
            // Skips the commit of an intent, if any.
            while each.peek_effect().is_some_and(|line| !line.contains("object"))
                && each.step(&mut host)
            {}
        }
        for each in &mut all {
            while each.step(&mut host) {}
            assert_eq!(each.reply.outcome(), "200");
        }
        let info = host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
        assert_eq!(info["bytes"], json!(3000 + 1900 * in_flight));
        let over = (3000 + 1900 * in_flight).saturating_sub(5000);
        assert!(over <= 1900 * (in_flight - 1), "all but the one that there was room for");
        assert_refused(&host.send(Req::put("/bucket/late", test_data(1900))));
    }
}

#[test]
fn quota_counts_parts_and_completed_uploads() {
    let mut host = Host::new();
    set_quotas(&mut host, &json!({ "maxSize": 5000 }));
    let reply = host.send(Req::new("POST", "/bucket/multi?uploads"));
    let upload = reply.element("UploadId").expect("an id").to_owned();
    let part = |number, len| {
        let target = format!("/bucket/multi?uploadId={upload}&partNumber={number}");
        Req::put(&target, test_data(len))
    };
    assert_refused(&host.send(part(1, 5001)));
    let etag = host.send(part(1, 3000)).header("etag").expect("an etag").to_owned();
    // Parts of unfinished uploads count, too.
    assert_refused(&host.send(part(2, 2001)));
    let understated = part(2, 2001).header("x-amz-decoded-content-length", "0").without_length();
    assert_refused(&host.send(understated));
    super::assert_no_open_intent(&host);
    assert_refused(&host.send(Req::put("/bucket/other", test_data(2001))));
    put_ok(&mut host, "/bucket/other", test_data(2000));
    assert_eq!(host.send(part(1, 3000)).outcome(), "200", "it replaces one as long");
    let listed = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
    let complete = || {
        let body = format!("<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>");
        Req::new("POST", &format!("/bucket/multi?uploadId={upload}")).body(body)
    };
    // The bytes are already stored, whatever the quota is now.
    set_quotas(&mut host, &json!({ "maxSize": 1000 }));
    assert_eq!(host.send(complete()).outcome(), "200");
    // A client that missed the response gets the same one.
    assert_eq!(host.send(complete()).outcome(), "200");
    set_quotas(&mut host, &json!({ "maxSize": 6000 }));
    assert_refused(&host.send(Req::put("/bucket/third", test_data(1001))));
    put_ok(&mut host, "/bucket/third", test_data(1000));
}

#[test]
fn aborting_an_upload_frees_its_quota() {
    let mut host = Host::new();
    set_quotas(&mut host, &json!({ "maxSize": 5000 }));
    let reply = host.send(Req::new("POST", "/bucket/multi?uploads"));
    let upload = reply.element("UploadId").expect("an id").to_owned();
    put_ok(&mut host, &format!("/bucket/multi?uploadId={upload}&partNumber=1"), test_data(4000));
    assert_refused(&host.send(Req::put("/bucket/other", test_data(2000))));
    let abort = Req::new("DELETE", &format!("/bucket/multi?uploadId={upload}"));
    assert_eq!(host.send(abort).status, 204);
    put_ok(&mut host, "/bucket/other", test_data(2000));
}

#[test]
fn quota_counts_copied_parts() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/source", test_data(3000));
    set_quotas(&mut host, &json!({ "maxSize": 5000 }));
    let reply = host.send(Req::new("POST", "/bucket/multi?uploads"));
    let upload = reply.element("UploadId").expect("an id").to_owned();
    let target = format!("/bucket/multi?uploadId={upload}&partNumber=1");
    let copy = || Req::new("PUT", &target).header("x-amz-copy-source", "bucket/source");
    assert_refused(&host.send(copy()));
    let range = copy().header("x-amz-copy-source-range", "bytes=0-1999");
    assert_eq!(host.send(range).outcome(), "200");
}

/// No node holds the whole bucket, and replicas are counted once.
#[test]
fn quota_is_enforced_across_nodes() {
    for down in [&[][..], &[3]] {
        let mut cluster =
            Cluster::new(6, &build_layout(1, 6, |p| vec![p % 6, (p + 1) % 6, (p + 2) % 6]));
        let info = cluster.admin(0, "GetBucketInfo?search=bucket", &Value::Null).ok();
        let id = info["id"].as_str().expect("an id").to_owned();
        let quotas = json!({ "quotas": { "maxObjects": 60, "maxSize": 6000 } });
        cluster.admin(0, &format!("UpdateBucket?id={id}"), &quotas).ok();
        cluster.set_down(down);
        let mut stored = 0;
        while stored < 200 {
            let req = Req::put(&format!("/bucket/{stored}"), test_data(50));
            let reply = cluster.send(stored % 3, req);
            if reply.status != 200 {
                assert_refused(&reply);
                break;
            }
            stored += 1;
        }
        match down {
            [] => {
                assert_eq!(stored, 60);
                let info = cluster.admin(5, &format!("GetBucketInfo?id={id}"), &Value::Null).ok();
                assert_eq!((&info["objects"], &info["bytes"]), (&json!(60), &json!(3000)));
            }
            // With one of six nodes down, its share is estimated from the average of the others.
            _ => assert!((45..=80).contains(&stored), "{stored}"),
        }
    }
}

fn read_count(host: &mut Host, name: &str) -> u64 {
    host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok()[name].as_u64().expect(name)
}

fn put_tag(target: &str) -> Req {
    let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>vv</Value></Tag></TagSet></Tagging>";
    Req::put(&format!("{target}?tagging"), tags).with_md5()
}

#[test]
fn metadata_is_counted_until_its_deletion() {
    let mut host = Host::new();
    let reply = host.send(Req::new("POST", "/bucket/multi?uploads"));
    let upload = format!("/bucket/multi?uploadId={}", reply.element("UploadId").expect("an id"));
    put_ok(&mut host, "/bucket/k", "");
    let part = Req::put(&format!("{upload}&partNumber=1"), "");
    for (req, added) in [(put_tag("/bucket/k"), 3), (part.clone(), 128), (part, 0)] {
        let before = read_count(&mut host, "metadataBytes");
        assert_eq!(host.send(req).status, 200);
        assert_eq!(read_count(&mut host, "metadataBytes"), before + added);
    }
    for target in [&upload, "/bucket/k"] {
        assert_eq!(host.send(Req::new("DELETE", target)).status, 204);
    }
    assert_eq!(host.count(Table::Counter), 0);
}

#[test]
fn empty_versions_and_uploads_are_bounded() {
    for (req, freeing) in [
        (Req::put("/bucket/k", ""), "versionId"),
        (Req::new("POST", "/bucket/k?uploads"), "uploadId"),
    ] {
        let mut host = Host::new();
        set_quotas(&mut host, &json!({ "maxSize": 1_000_000 }));
        assert_eq!(host.send(put_versioning("Enabled")).status, 200);
        let req = req.header("content-disposition", "x".repeat(7500));
        let first = host.send(req.clone());
        let stored = (0..150).take_while(|_| host.send(req.clone()).status == 200).count();
        assert!((120..134).contains(&stored), "{stored}");
        assert_refused(&host.send(req.clone()));
        let id =
            first.header("x-amz-version-id").or_else(|| first.element("UploadId")).expect("an id");
        assert_eq!(host.send(Req::new("DELETE", &format!("/bucket/k?{freeing}={id}"))).status, 204);
        assert_eq!(host.send(req).status, 200);
    }
}

#[test]
fn delete_markers_are_bounded_and_no_deletion_is_refused() {
    let mut host = Host::new();
    set_quotas(&mut host, &json!({ "maxSize": 1_000_000 }));
    assert_eq!(host.send(put_versioning("Enabled")).status, 200);
    put_ok(&mut host, "/bucket/a", "1");
    put_ok(&mut host, "/bucket/b", "1");
    let absent = (0..900).map(|n| format!("<Object><Key>{n:01000}</Key></Object>"));
    let absent = Vec::from_iter(absent).concat();
    assert_eq!(host.send(delete_many(&format!("<Delete>{absent}</Delete>"))).status, 200);
    assert_refused(&host.send(put_tag("/bucket/a")));
    let both = "<Delete><Object><Key>a</Key></Object><Object><Key>none</Key></Object></Delete>";
    for _ in 0..2 {
        assert_eq!(host.send(delete_many(both)).elements("Deleted").len(), 2);
        assert_eq!(host.send(Req::new("DELETE", "/bucket/b")).status, 204);
        assert_eq!(["objects", "versions"].map(|it| read_count(&mut host, it)), [0, 904]);
    }
}

#[test]
fn repeated_deletion_over_quota_needs_a_write_quorum() {
    let mut cluster = Cluster::replicated(2);
    let info = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    let update = format!("UpdateBucket?id={}", info["id"].as_str().expect("an id"));
    cluster.admin(0, &update, &json!({ "quotas": { "maxSize": 1000 } })).ok();
    let absent =
        String::from_iter((0..900).map(|n| format!("<Object><Key>{n:01000}</Key></Object>")));
    for req in [
        put_versioning("Enabled"),
        Req::put("/bucket/k", "1"),
        delete_many(&format!("<Delete>{absent}</Delete>")),
    ] {
        assert_eq!(cluster.send(0, req).status, 200);
    }
    cluster.set_down(&[1]);
    for _ in 0..2 {
        assert_eq!(cluster.send(0, Req::new("DELETE", "/bucket/k")).status, 503);
        let batch = delete_many("<Delete><Object><Key>k</Key></Object></Delete>");
        assert!(cluster.send(0, batch).elements("Deleted").is_empty());
    }
}

#[test]
fn body_without_length_is_cut_off_at_the_quota() {
    let mut host = Host::new();
    set_quotas(&mut host, &json!({ "maxSize": 5000 }));
    let reply = host.send(Req::put("/bucket/k", test_data(100_000)).without_length());
    assert_eq!(reply.outcome(), "403 QuotaExceeded");
    assert!(host.blocks().len() <= 6, "{}", host.blocks().len());
}

#[test]
fn turnover_is_bounded() {
    let mut host = Host::new();
    set_quotas(&mut host, &json!({ "maxSize": 1 << 30 }));
    put_ok(&mut host, "/bucket/k", "1");
    // Each may have stored as much as the quota.
    for _ in 0..3 {
        let broken = Req::put("/bucket/k", test_data(9000)).without_length().disconnect_at(8000);
        assert_eq!(host.send(broken).outcome(), "400 IncompleteBody");
    }
    assert_eq!(host.send(Req::put("/bucket/k", "2")).outcome(), "503 SlowDown");
    assert_eq!(host.send(Req::new("DELETE", "/bucket/k")).status, 204);
    host.elapse(Duration::from_mins(10));
    put_ok(&mut host, "/bucket/k", "2");
}

#[test]
fn only_copies_that_store_data_count_as_turnover() {
    for is_key_quota in [false, true] {
        let mut host = Host::new();
        let quotas = json!({ "maxSize": 1 << 30 });
        if is_key_quota {
            host.admin(&format!("UpdateKey?id={KEY_ID}"), &json!({ "quotas": quotas })).ok();
        } else {
            set_quotas(&mut host, &quotas);
        }
        put_ok(&mut host, "/bucket/large", test_data(9000));
        put_ok(&mut host, "/bucket/inline", "1");
        // These use up the allowance.
        for _ in 0..3 {
            host.send(Req::put("/bucket/k", test_data(9000)).without_length().disconnect_at(8000));
        }
        let upload = host.send(Req::new("POST", "/bucket/k?uploads"));
        let part = &format!("k?partNumber=1&uploadId={}", upload.element("UploadId").unwrap());
        let copy = |from: &str, to: &str| {
            Req::new("PUT", &format!("/bucket/{to}"))
                .header("x-amz-copy-source", format!("bucket/{from}"))
        };
        for (request, outcome) in [
            (copy("large", "large").header("x-amz-metadata-directive", "REPLACE"), "200"),
            (copy("large", "other"), "200"),
            (copy("large", part), "200"),
            (copy("large", part).header("x-amz-copy-source-range", "bytes=1-9"), "503 SlowDown"),
            (copy("inline", part), "503 SlowDown"),
            (copy("inline", "other"), "503 SlowDown"),
        ] {
            assert_eq!(host.send(request).outcome(), outcome);
        }
    }
}

#[test]
fn key_quota_covers_all_its_buckets_and_all_their_writers() {
    let mut host = Host::new();
    let update = format!("UpdateKey?id={KEY_ID}");
    let quotas = json!({ "quotas": { "maxSize": 5000 } });
    put_ok(&mut host, "/other", "");
    put_ok(&mut host, "/other/k", test_data(3000));
    assert_eq!(host.admin(&update, &quotas).ok()["usage"]["bytes"], 3000);
    assert_eq!(host.send(Req::new("DELETE", "/bucket")).status, 204);
    assert_eq!(
        host.send(Req::put("/bucket", "").header("x-amz-acl", "public-read-write")).status,
        200
    );
    assert_refused(&host.send(Req::put("/bucket/k", test_data(2001))));
    assert_refused(&host.send(Req::put("/bucket/k", test_data(2001)).anonymous()));
    put_ok(&mut host, "/bucket/k", test_data(2000));
    (2..BUCKETS_PER_QUOTA_MAX).for_each(|n| put_ok(&mut host, &format!("/more-{n}"), ""));
    assert_eq!(host.send(Req::put("/last", "")).outcome(), "400 TooManyBuckets");
    host.admin(&update, &json!({ "quotas": {} })).ok();
    put_ok(&mut host, "/last", "");
    put_ok(&mut host, "/last/k", "1");
}
