//! PutObject.

use mews_base::checksum::Algorithm;
use mews_cluster::effect::PeerError;
use mews_core::testing::{CommitFault, Host, Req};
use mews_domain::{digest, limits::PUT_SIZE_MAX};
use mews_store::Table;

use super::{assert_no_open_intent, get_ok, put_ok, take_trace, test_data};

#[test]
fn put_of_a_small_object_takes_one_commit() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "hello");
    let expected = "Open\nPull\nCommit: object and 5 B if bucket live, bucket unsealed, same \
         rules\nRespond 200 empty";
    assert_eq!(take_trace(&mut host), expected);
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"hello");
}

#[test]
fn put_of_an_empty_object_takes_one_commit() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "");
    let expected = "Open\nPull\nCommit: object and 0 B if bucket live, bucket unsealed, same \
         rules\nRespond 200 empty";
    assert_eq!(take_trace(&mut host), expected);
    let reply = host.send(Req::get("/bucket/k"));
    assert_eq!((reply.status, reply.len, reply.body.len()), (200, 0, 0));
    assert_eq!(reply.header("etag"), Some("\"d41d8cd98f00b204e9800998ecf8427e\""));
}

#[test]
fn put_of_one_block_commits_block_and_rows_together() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(1000));
    let expected = "Open\nPull\nStoreBlock 1000 B: block_list, block_ref, object if bucket live, \
         newest, bucket unsealed, same rules\n\
         Respond 200 empty";
    assert_eq!(take_trace(&mut host), expected);
    assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(1000));
    assert_eq!(host.count(Table::Intent), 0);
}

#[test]
fn multi_block_put_opens_and_closes_an_intent() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(4500));
    let expected = "Open\nPull\nPull\nStoreBlock 1000 B: intent writing, block_list, block_ref\n\
         Pull\nStoreBlock 1000 B: block_list, block_ref\n\
         Pull\nStoreBlock 1000 B: block_list, block_ref\n\
         Pull\nStoreBlock 1000 B: block_list, block_ref\n\
         StoreBlock 500 B: block_list, block_ref\n\
         Commit: object, intent done if bucket live, newest, data wanted, bucket unsealed, same \
         rules\nRespond 200 empty";
    assert_eq!(take_trace(&mut host), expected);
    assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(4500));
    assert_no_open_intent(&host);
}

#[test]
fn put_stores_blocks_while_receiving_the_next() {
    let mut host = Host::new();
    let mut running = host.begin(Req::put("/bucket/k", test_data(6000)));
    running.run_until(&mut host, "Pull");
    // The client is fast, and the disk is slow.
    let mut most = 0;
    while running.step_first(&mut host, "Pull") || running.step(&mut host) {
        most = most.max(running.in_flight("StoreBlock"));
        assert!(running.in_flight("Pull") <= 1);
    }
    assert_eq!(most, 3);
    assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(6000));
}

/// Otherwise, a crash could leave an orphaned block.
#[test]
fn no_second_block_is_stored_before_the_intent() {
    let mut host = Host::new();
    let mut running = host.begin(Req::put("/bucket/k", test_data(6000)));
    running.run_until(&mut host, "Pull");
    while !host.trace.iter().any(|line| line.starts_with("StoreBlock")) {
        assert!(running.in_flight("StoreBlock") <= 1);
        assert!(running.step_first(&mut host, "Pull") || running.step(&mut host));
    }
    assert_eq!(host.count(Table::Intent), 1);
}

#[test]
fn client_disconnect_during_put_leaves_no_data() {
    for cut in [0, 50, 900, 1500, 2500, 4499] {
        let mut host = Host::new();
        put_ok(&mut host, "/bucket/k", "before");
        take_trace(&mut host);
        let reply = host.send(Req::put("/bucket/k", test_data(4500)).disconnect_at(cut));
        assert_eq!(reply.outcome(), "400 IncompleteBody", "cut at {cut}");
        let effects = take_trace(&mut host);
        assert!(!effects.contains("object"), "{effects}");
        if effects.contains("StoreBlock") {
            assert!(effects.contains("Commit: intent dropped if intent unchanged"));
            let last_block = effects.rfind("StoreBlock");
            assert!(last_block < effects.find("intent dropped"), "{effects}");
            assert_eq!(host.count(Table::Queue), 2, "the drop, and the collection of the intent");
        }
        assert_no_open_intent(&host);
        assert_eq!(get_ok(&mut host, "/bucket/k"), b"before");
    }
}

#[test]
fn failed_commit_returns_503_and_creates_no_object() {
    for len in [5, 1000, 4500] {
        let commits = if len == 4500 { 6 } else { 1 };
        for n in 0..commits {
            let mut host = Host::new();
            let fault = CommitFault::NotApplied(PeerError::TimedOut);
            host.faults.commit = Some((n, fault));
            let reply = host.send(Req::put("/bucket/k", test_data(len)));
            assert_eq!(reply.outcome(), "503 ServiceUnavailable", "{len} bytes, commit {n}");
            assert_eq!(reply.header("retry-after"), Some("5"));
            assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchKey");
            assert_no_open_intent(&host);
        }
    }
}

#[test]
fn commit_that_times_out_but_was_applied_keeps_its_blocks() {
    let mut host = Host::new();
    host.faults.commit = Some((5, CommitFault::Applied(PeerError::TimedOut)));
    let reply = host.send(Req::put("/bucket/k", test_data(4500)));
    assert_eq!(reply.outcome(), "503 ServiceUnavailable");
    let effects = take_trace(&mut host);
    assert!(effects.contains("intent dropped"), "{effects}");
    // Dropping the data was refused, so the object is complete.
    assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(4500));
    assert!(host.store.rows(Table::Queue).all(|(_, value)| !is_drop_job(value)));
}

fn is_drop_job(value: &[u8]) -> bool {
    use mews_store::table::{self, queue::QueueItem};
    let job: QueueItem = table::decode(Table::Queue, value).expect("a job");
    matches!(job, QueueItem::DropData { .. } | QueueItem::DropUpload { .. })
}

#[test]
fn put_on_a_full_disk_returns_503_with_the_reason() {
    let mut host = Host::new();
    host.faults.commit = Some((0, CommitFault::NotApplied(PeerError::Full)));
    let reply = host.send(Req::put("/bucket/k", test_data(900)));
    assert_eq!(reply.outcome(), "503 ServiceUnavailable");
    assert!(reply.text().contains("full"), "{}", reply.text());
}

#[test]
fn an_overwrite_queues_the_old_blocks_to_be_dropped() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(2500));
    put_ok(&mut host, "/bucket/k", "small");
    assert_eq!(host.store.rows(Table::Queue).filter(|(_, value)| is_drop_job(value)).count(), 1);
    put_ok(&mut host, "/bucket/k", "smaller");
    assert_eq!(host.count(Table::Inline), 1);
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"smaller");
}

/// The last acknowledged write wins, even if the other one has the later version.
#[test]
fn last_acknowledged_write_wins() {
    for len in [5, 900, 2500] {
        let mut host = Host::new();
        let mut first = host.begin(Req::put("/bucket/k", test_data(len)));
        let last = if len == 2500 { "Commit: object, intent done" } else { "Pull" };
        first.run_until(&mut host, last);
        if len != 2500 {
            // The same step assigns its version and issues the commit.
            first.step(&mut host);
        }
        host.elapse(std::time::Duration::from_millis(5));
        put_ok(&mut host, "/bucket/k", "the other");
        take_trace(&mut host);
        while first.step(&mut host) {}
        assert_eq!(first.reply.status, 200);
        let effects = take_trace(&mut host);
        assert!(effects.matches(": ").count() >= 2, "went round again: {effects}");
        assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(len), "{len} bytes");
        assert!(host.store.rows(Table::Queue).all(|(_, value)| !is_drop_job(value)));
    }
}

#[test]
fn put_fails_if_the_bucket_is_deleted_concurrently() {
    for len in [5, 900, 2500] {
        let mut host = Host::new();
        let mut running = host.begin(Req::put("/bucket/k", test_data(len)));
        running.run_until(&mut host, "Pull");
        assert_eq!(host.send(Req::new("DELETE", "/bucket")).status, 204);
        while running.step(&mut host) {}
        assert_eq!(running.reply.outcome(), "404 NoSuchBucket", "{len} bytes");
        assert_eq!(host.count(Table::Object), 0);
        assert_no_open_intent(&host);
        let drops = host.store.rows(Table::Queue).filter(|(_, value)| is_drop_job(value)).count();
        assert_eq!(drops, usize::from(len == 2500));
    }
}

#[test]
fn put_response_has_etag_and_checksum() {
    let mut host = Host::new();
    let req = Req::put("/bucket/k", "123456789").header("x-amz-checksum-crc32", "y/Q5Jg==");
    let reply = host.send(req);
    assert_eq!(reply.status, 200);
    assert_eq!(reply.header("etag"), Some("\"25f9e794323b453885f5181f1b624d0b\""));
    assert_eq!(reply.header("x-amz-checksum-crc32"), Some("y/Q5Jg=="));
    assert_eq!(reply.header("x-amz-checksum-type"), Some("FULL_OBJECT"));
    assert_eq!((reply.len, reply.response_count), (0, 1));
}

#[test]
fn a_wrong_digest_stores_nothing() {
    let cases = [
        ("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==", "400 BadDigest"),
        ("content-md5", "short", "400 InvalidDigest"),
        ("x-amz-checksum-crc32", "AAAAAA==", "400 BadDigest"),
    ];
    for (name, value, outcome) in cases {
        for len in [9, 2500] {
            let mut host = Host::new();
            let reply = host.send(Req::put("/bucket/k", test_data(len)).header(name, value));
            assert_eq!(reply.outcome(), outcome, "{name}: {value}");
            assert_eq!(host.count(Table::Object), 0);
            assert_no_open_intent(&host);
        }
    }
}

#[test]
fn aws_chunked_body_is_decoded() {
    let mut host = Host::new();
    let req = Req::put("/bucket/k", test_data(2500)).chunked();
    let req = req.header("content-encoding", "aws-chunked,gzip");
    assert_eq!(host.send(req).outcome(), "200");
    assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(2500));
    let reply = host.send(Req::get("/bucket/k"));
    assert_eq!(reply.header("content-encoding"), Some("gzip"));
}

#[test]
#[ignore = "left to .ci/run"]
fn http_chunked_body_needs_no_content_length() {
    let mut host = Host::new();
    for len in [0, 1, 2 << 20] {
        let reply = host.send(Req::put("/bucket/k", test_data(len)).without_length());
        assert_eq!(reply.outcome(), "200");
        assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(len));
    }
}

#[test]
fn supported_storage_classes_are_stored_and_returned() {
    let mut host = Host::new();
    let with = |class: &str| Req::put("/bucket/k", "x").header("x-amz-storage-class", class);
    assert_eq!(host.send(with("STANDARD_IA")).outcome(), "200");
    assert_eq!(host.send(Req::get("/bucket/k")).header("x-amz-storage-class"), Some("STANDARD_IA"));
    assert_eq!(host.send(Req::get("/bucket")).element("StorageClass"), Some("STANDARD_IA"));
    let copy = Req::new("PUT", "/bucket/copy").header("x-amz-copy-source", "/bucket/k");
    assert_eq!(host.send(copy).outcome(), "200");
    assert_eq!(host.send(Req::get("/bucket/copy")).header("x-amz-storage-class"), None);
    assert_eq!(host.send(with("STANDARD")).outcome(), "200");
    assert_eq!(host.send(Req::get("/bucket/k")).header("x-amz-storage-class"), None);
    assert_eq!(host.send(with("GLACIER")).outcome(), "501 NotImplemented");
}

#[test]
fn put_without_content_length_is_refused() {
    let mut host = Host::new();
    host.send(Req::put("/bucket/k", "kept"));
    let reply = host.send(Req::put("/bucket/k", "").unframed());
    assert_eq!(reply.outcome(), "411 MissingContentLength");
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"kept");
    assert_eq!(host.send(Req::put("/bucket/k", "")).outcome(), "200");
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"");
}

#[test]
fn every_checksum_is_verified_or_refused() {
    let mut host = Host::new();
    for algorithm in Algorithm::ALL {
        let put = |bytes| {
            let value = digest::compute_checksum(algorithm, bytes).to_base64(None);
            Req::put("/bucket/k", "123456789").header(algorithm.header_name(), value)
        };
        assert_eq!(host.send(put(b"123456788")).outcome(), "400 BadDigest", "{algorithm:?}");
        assert_eq!(host.send(put(b"123456789")).outcome(), "200", "{algorithm:?}");
    }
    let unknown = Req::put("/bucket/k", "x").header("x-amz-checksum-sha3", "AAAA");
    assert_eq!(host.send(unknown).outcome(), "501 NotImplemented");
}

#[test]
fn put_over_5_gib_is_refused_before_reading_the_body() {
    let mut host = Host::new();
    let len = (PUT_SIZE_MAX + 1).to_string();
    let req = Req::put("/bucket/k", "x").header("x-amz-decoded-content-length", len);
    let req = req.without_length();
    assert_eq!(host.send(req).outcome(), "400 EntityTooLarge");
    assert!(!take_trace(&mut host).contains("Pull"));
}

#[test]
fn duplicate_headers_are_refused_except_user_metadata() {
    let mut host = Host::new();
    let twice =
        |name: &str| Req::put("/bucket/k", "x").header(name, "private").header(name, "private");
    let reply = host.send(twice("x-amz-acl"));
    assert_eq!(reply.outcome(), "400 InvalidRequest");
    assert!(reply.text().contains("x-amz-acl"), "{}", reply.text());
    assert_eq!(host.send(twice("x-amz-meta-a")).outcome(), "200");
    let stored = host.send(Req::get("/bucket/k"));
    assert_eq!(stored.header("x-amz-meta-a"), Some("private,private"));
}

#[test]
fn total_size_of_stored_headers_is_limited() {
    let mut host = Host::new();
    let req = |len| {
        let half = "x".repeat(4000);
        let req = Req::put("/bucket/k", "x").header("content-type", &half[..]);
        req.header("cache-control", &half[..]).header("content-language", "x".repeat(len))
    };
    // The field names have 41 bytes.
    assert_eq!(host.send(req(151)).outcome(), "200");
    assert_eq!(host.send(req(152)).outcome(), "400 MetadataTooLarge");
}

#[test]
fn too_much_metadata_is_refused() {
    let mut host = Host::new();
    let req = Req::put("/bucket/k", "x").header("x-amz-meta-k", "v".repeat(2048));
    assert_eq!(host.send(req).outcome(), "400 MetadataTooLarge");
}

#[test]
fn put_if_none_match_refuses_a_matching_object() {
    let mut host = Host::new();
    let req = |body: &'static str| Req::put("/bucket/k", body).header("if-none-match", "*");
    assert_eq!(host.send(req("one")).outcome(), "200");
    let reply = host.send(req("two"));
    assert_eq!(reply.outcome(), "412 PreconditionFailed");
    assert_eq!(reply.element("Condition"), Some("If-None-Match"));
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"one");
    assert_eq!(host.send(Req::new("DELETE", "/bucket/k")).status, 204);
    assert_eq!(host.send(req("three")).outcome(), "200");
    let other = |tag: &str| Req::put("/bucket/k", "four").header("if-none-match", tag);
    assert_eq!(host.send(other("\"tag\"")).outcome(), "200");
    let current = host.send(Req::get("/bucket/k")).header("etag").expect("a tag").to_owned();
    assert_eq!(host.send(other(&current)).outcome(), "412 PreconditionFailed");
}

#[test]
fn only_one_concurrent_if_none_match_put_succeeds() {
    for len in [5, 900, 2500] {
        let mut host = Host::new();
        let req = || Req::put("/bucket/k", test_data(len)).header("if-none-match", "*");
        let mut first = host.begin(req());
        first.run_until(&mut host, "Pull");
        assert_eq!(host.send(req()).outcome(), "200");
        while first.step(&mut host) {}
        assert_eq!(first.reply.outcome(), "412 PreconditionFailed");
        assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(len));
        assert_no_open_intent(&host);
    }
}

#[test]
fn put_if_match_needs_the_current_etag() {
    let mut host = Host::new();
    let req = |body: &'static str, tag: &str| Req::put("/bucket/k", body).header("if-match", tag);
    assert_eq!(host.send(req("x", "\"any\"")).outcome(), "404 NoSuchKey");
    put_ok(&mut host, "/bucket/k", "one");
    assert_eq!(host.send(req("x", "\"other\"")).outcome(), "412 PreconditionFailed");
    let tag = host.send(Req::get("/bucket/k")).header("etag").map(str::to_owned);
    let tag = tag.expect("a tag");
    let mut late = host.begin(req("late", &tag));
    late.run_until(&mut host, "Pull");
    assert_eq!(host.send(req("two", &tag)).outcome(), "200");
    while late.step(&mut host) {}
    assert_eq!(late.reply.outcome(), "412 PreconditionFailed");
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"two");
}

#[test]
fn keys_are_stored_without_normalisation() {
    let mut host = Host::new();
    let keys =
        ["a//b", "/x", "..", ".", "../y", "a/./b", "%00%01", "%C3%A9", "k%20k", "k+k", "%25"];
    for key in keys {
        put_ok(&mut host, &format!("/bucket/{key}"), key);
    }
    assert_eq!(host.count(Table::Object), keys.len());
    for key in keys {
        assert_eq!(get_ok(&mut host, &format!("/bucket/{key}")), key.as_bytes());
    }
    let longest = "k".repeat(1024);
    put_ok(&mut host, &format!("/bucket/{longest}"), "long");
    let over = host.send(Req::put(&format!("/bucket/{longest}k"), "longer"));
    assert_eq!(over.outcome(), "400 KeyTooLongError");
}
