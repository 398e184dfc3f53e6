//! CopyObject and UploadPartCopy.

use mews_base::{checksum::Algorithm, id::VersionId, time::Stamp};
use mews_core::testing::{Host, Reply, Req};
use mews_domain::{digest, version::object_row_ops};
use mews_store::{
    Table, Writer,
    table::object::{Content, Meta, ObjectRow},
};

use super::{assert_no_open_intent, get_ok, put_ok, take_trace, test_data};

fn copy_req(target: &str, source: &str) -> Req {
    Req::put(target, "").header("x-amz-copy-source", source)
}

fn copy_ok(host: &mut Host, target: &str, source: &str) -> Reply {
    let reply = host.send(copy_req(target, source));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    reply
}

#[test]
fn a_small_object_is_copied_in_one_commit() {
    let mut host = Host::new();
    let put = Req::put("/bucket/a%20b", "hello").header("x-amz-meta-colour", "blue");
    assert_eq!(host.send(put).outcome(), "200");
    take_trace(&mut host);
    copy_ok(&mut host, "/bucket/copy", "/bucket/a%20b?versionId=null");
    let expected = "Read object and payload\nCommit: object and 5 B if bucket live, bucket \
         unsealed, same rules\nRespond 200 full";
    assert_eq!(take_trace(&mut host), expected);
    let reply = host.send(Req::get("/bucket/copy"));
    assert_eq!((&reply.body[..], reply.header("x-amz-meta-colour")), (&b"hello"[..], Some("blue")));
}

#[test]
fn blocks_are_copied_by_reference() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/source", test_data(4500));
    let blocks = host.blocks().len();
    take_trace(&mut host);
    let reply = copy_ok(&mut host, "/bucket/copy", "bucket/source");
    let trace = take_trace(&mut host);
    assert!(!trace.contains("LoadBlock") && !trace.contains("StoreBlock"), "{trace}");
    assert_eq!(host.blocks().len(), blocks);
    assert_eq!(host.count(Table::BlockRef), 10);
    let md5 = hex::encode(digest::md5(&test_data(4500)));
    assert!(reply.element("ETag").expect("a tag").contains(&md5));
    put_ok(&mut host, "/bucket/source", "overwritten");
    assert_eq!(get_ok(&mut host, "/bucket/copy"), test_data(4500));
    assert_no_open_intent(&host);
}

#[test]
fn copy_of_a_multipart_object_outlives_its_source() {
    let mut host = Host::new();
    let upload = host.send(Req::new("POST", "/bucket/source?uploads"));
    let upload = upload.element("UploadId").expect("an id").to_owned();
    let target = format!("/bucket/source?partNumber=5&uploadId={upload}");
    let part = host.send(Req::put(&target, test_data(2500)));
    let etag = part.header("etag").expect("a tag").to_owned();
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>5</PartNumber><ETag>{etag}</ETag></Part></\
         CompleteMultipartUpload>"
    );
    let target = format!("/bucket/source?uploadId={upload}");
    assert_eq!(host.send(Req::new("POST", &target).body(list)).outcome(), "200");
    copy_ok(&mut host, "/bucket/copy", "bucket/source");
    assert_eq!(get_ok(&mut host, "/bucket/copy"), test_data(2500));
    assert_eq!(host.send(Req::new("DELETE", "/bucket/source")).outcome(), "204");
    assert_eq!(get_ok(&mut host, "/bucket/copy"), test_data(2500));
}

#[test]
fn self_copy_must_change_metadata_and_moves_no_data() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(4500));
    let queued = host.count(Table::Queue);
    let refused = host.send(copy_req("/bucket/k", "bucket/k"));
    assert_eq!(refused.outcome(), "400 InvalidRequest");
    take_trace(&mut host);
    let replace = copy_req("/bucket/k", "bucket/k")
        .header("x-amz-metadata-directive", "REPLACE")
        .header("content-type", "text/new");
    assert_eq!(host.send(replace).outcome(), "200");
    let expected = "Read object and payload\nCommit: object if bucket live, object unchanged, data \
         wanted, in time, bucket unsealed, same rules\n\
         Respond 200 full";
    assert_eq!(take_trace(&mut host), expected);
    assert_eq!(host.count(Table::Queue), queued);
    let reply = host.send(Req::get("/bucket/k"));
    assert_eq!((&reply.body, reply.header("content-type")), (&test_data(4500), Some("text/new")));
}

/// For any storage of the source, and for any time of the concurrent request during the copy.
#[test]
#[ignore = "left to .ci/run"]
fn a_copy_onto_itself_never_undoes_a_concurrent_write() {
    let replace =
        || copy_req("/bucket/k", "bucket/k").header("x-amz-metadata-directive", "REPLACE");
    let compute = || copy_req("/bucket/k", "bucket/k").header("x-amz-checksum-algorithm", "CRC32");
    for (len, copy) in [(50, replace()), (4500, replace()), (4500, compute())] {
        for new in [Some(test_data(60)), Some(test_data(3000)), None] {
            for steps in 0.. {
                let mut host = Host::new();
                put_ok(&mut host, "/bucket/k", test_data(len));
                let mut running = host.begin(copy.clone());
                let begun = (0..steps).all(|_| running.step(&mut host));
                match &new {
                    Some(new) => put_ok(&mut host, "/bucket/k", new.clone()),
                    None => assert_eq!(host.send(Req::new("DELETE", "/bucket/k")).status, 204),
                }
                while running.step(&mut host) {}
                let outcome = running.reply.outcome();
                let is_late = new.is_none() && outcome == "404 NoSuchKey";
                assert!(outcome == "200" || is_late, "{len} after {steps}: {outcome}");
                let found = host.send(Req::get("/bucket/k"));
                let found = (found.status == 200).then_some(found.body);
                assert!(found == new, "{len} after {steps}: the old bytes came back");
                assert_no_open_intent(&host);
                if !begun {
                    break;
                }
            }
        }
    }
}

#[test]
fn metadata_directive_copies_or_replaces_headers() {
    let mut host = Host::new();
    let put = Req::put("/bucket/k", "x")
        .header("content-type", "text/old")
        .header("x-amz-meta-a", "1")
        .header("x-amz-website-redirect-location", "/elsewhere");
    assert_eq!(host.send(put).outcome(), "200");
    // Without the directive, the request's own metadata is ignored.
    let kept = copy_req("/bucket/kept", "bucket/k").header("content-type", "text/new");
    assert_eq!(host.send(kept).outcome(), "200");
    let reply = host.send(Req::new("HEAD", "/bucket/kept"));
    assert_eq!(reply.header("content-type"), Some("text/old"));
    assert_eq!(reply.header("x-amz-meta-a"), Some("1"));
    assert_eq!(reply.header("x-amz-website-redirect-location"), None);
    let replaced = copy_req("/bucket/new", "bucket/k")
        .header("x-amz-metadata-directive", "REPLACE")
        .header("x-amz-meta-b", "2");
    assert_eq!(host.send(replaced).outcome(), "200");
    let reply = host.send(Req::new("HEAD", "/bucket/new"));
    assert_eq!((reply.header("x-amz-meta-a"), reply.header("x-amz-meta-b")), (None, Some("2")));
    let odd = copy_req("/bucket/new", "bucket/k").header("x-amz-metadata-directive", "MERGE");
    assert_eq!(host.send(odd).outcome(), "400 InvalidArgument");
}

#[test]
fn copy_computes_the_requested_checksum() {
    let mut host = Host::new();
    for (source, body) in [("small", test_data(50)), ("large", test_data(4500))] {
        put_ok(&mut host, &format!("/bucket/{source}"), body.clone());
        let ask = copy_req("/bucket/copy", &format!("bucket/{source}"))
            .header("x-amz-checksum-algorithm", "SHA256");
        let reply = host.send(ask);
        let expected = digest::compute_checksum(Algorithm::Sha256, &body).to_base64(None);
        assert_eq!(reply.element("ChecksumSHA256"), Some(&expected[..]));
        let head =
            host.send(Req::new("HEAD", "/bucket/copy").header("x-amz-checksum-mode", "ENABLED"));
        assert_eq!(head.header("x-amz-checksum-sha256"), Some(&expected[..]));
        assert_eq!(get_ok(&mut host, "/bucket/copy"), body);
    }
}

#[test]
fn copy_stores_a_block_again_if_its_count_row_is_gone() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/source", test_data(2500));
    let forgotten = host.blocks().pop_first().expect("a block");
    host.store.delete(Table::BlockCount, &forgotten.0).expect("a map");
    take_trace(&mut host);
    copy_ok(&mut host, "/bucket/copy", "bucket/source");
    let trace = take_trace(&mut host);
    assert_eq!(trace.matches("LoadBlock").count(), 1, "{trace}");
    assert_eq!(trace.matches("StoreBlock").count(), 1, "{trace}");
    assert_eq!(get_ok(&mut host, "/bucket/copy"), test_data(2500));
}

#[test]
fn copy_restarts_if_the_source_is_overwritten() {
    let mut host = Host::new();
    // More blocks than are read together with the row.
    put_ok(&mut host, "/bucket/source", test_data(70_500));
    let mut running = host.begin(copy_req("/bucket/copy", "bucket/source"));
    running.run_until(&mut host, "Read scan block_list");
    let lists: Vec<_> = host.store.rows(Table::BlockList).map(|(key, _)| key.to_vec()).collect();
    put_ok(&mut host, "/bucket/source", test_data(3500));
    // Like the job that drops the old data.
    for key in lists {
        host.store.delete(Table::BlockList, &key).expect("a map");
    }
    while running.step(&mut host) {}
    assert_eq!(running.reply.outcome(), "200", "{}", running.reply.text());
    assert_eq!(get_ok(&mut host, "/bucket/copy"), test_data(3500));
    assert_no_open_intent(&host);
}

#[test]
fn copy_source_must_exist_and_be_readable() {
    let mut host = Host::new();
    host.add_key("stranger", "secret", true);
    assert_eq!(host.send(Req::put("/theirs", "").key("stranger", "secret")).outcome(), "200");
    for (source, expected) in [
        ("bucket/none", "404 NoSuchKey"),
        ("nowhere/k", "404 NoSuchBucket"),
        ("theirs/k", "403 AccessDenied"),
        ("bucket", "400 InvalidArgument"),
        ("bucket/k?versionId=0123456789abcdef0123456789abcdef", "404 NoSuchVersion"),
    ] {
        assert_eq!(host.send(copy_req("/bucket/copy", source)).outcome(), expected, "{source}");
    }
    put_ok(&mut host, "/bucket/k", "x");
    let other =
        copy_req("/bucket/copy", "bucket/k").header("x-amz-copy-source-if-match", "\"other\"");
    assert_eq!(host.send(other).outcome(), "412 PreconditionFailed");
}

/// Creates an upload and copies a range of `bucket/source` into part 1.
fn copy_part(host: &mut Host, range: Option<&str>) -> (String, Reply) {
    let upload = host.send(Req::new("POST", "/bucket/k?uploads"));
    let upload = upload.element("UploadId").expect("an id").to_owned();
    let ask = copy_req(&format!("/bucket/k?partNumber=1&uploadId={upload}"), "bucket/source");
    let reply = host.send(match range {
        Some(range) => ask.header("x-amz-copy-source-range", range),
        None => ask,
    });
    (upload, reply)
}

#[test]
fn upload_part_copy_copies_any_range() {
    for len in [50, 1000, 4500] {
        let whole = test_data(len);
        for (from, to) in [(0, len), (1, len), (0, len - 1), (7, 8), (len / 3, len / 2)] {
            let mut host = Host::new();
            put_ok(&mut host, "/bucket/source", whole.clone());
            let (upload, reply) = copy_part(&mut host, Some(&format!("bytes={from}-{}", to - 1)));
            assert_eq!(reply.outcome(), "200", "{}", reply.text());
            let etag = reply.element("ETag").expect("a tag").to_owned();
            assert!(etag.contains(&hex::encode(digest::md5(&whole[from..to]))));
            let list = format!(
                "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></\
                 Part></CompleteMultipartUpload>"
            );
            let complete = Req::new("POST", &format!("/bucket/k?uploadId={upload}")).body(list);
            assert_eq!(host.send(complete).outcome(), "200");
            assert_eq!(get_ok(&mut host, "/bucket/k"), &whole[from..to], "{len}: {from}..{to}");
            assert_no_open_intent(&host);
        }
    }
}

#[test]
fn copy_fails_if_the_source_payload_is_truncated() {
    let mut host = Host::new();
    let target = super::build_call(&host, Req::put("/bucket/source", "")).target();
    let content = Content::Inline(Meta { size: 5, ..Meta::default() });
    let object = ObjectRow::new(VersionId::new(Stamp(1), [0; 8]), content);
    host.apply_ops(object_row_ops(&target.row_key, &object, Some("four".into())).collect());
    assert_eq!(copy_part(&mut host, None).1.outcome(), "500 InternalError");
    assert_eq!(host.send(copy_req("/bucket/copy", "bucket/source")).outcome(), "500 InternalError");
}

#[test]
fn upload_part_copy_shares_whole_blocks() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/source", test_data(4500));
    let blocks = host.blocks().len();
    let (_, reply) = copy_part(&mut host, Some("bytes=500-3999"));
    assert_eq!(reply.outcome(), "200");
    // Only the half block at the beginning is new.
    assert_eq!(host.blocks().len(), blocks + 1);
}

#[test]
fn copy_range_outside_the_source_is_refused() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/source", test_data(50));
    assert_eq!(copy_part(&mut host, Some("bytes=0-50")).1.outcome(), "400 InvalidArgument");
    assert_eq!(copy_part(&mut host, Some("bytes=0-")).1.outcome(), "400 InvalidArgument");
    assert_eq!(copy_part(&mut host, None).1.outcome(), "200");
}

#[test]
fn range_that_a_copy_would_ignore_is_refused() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "123456789");
    for (query, name) in
        [("", "range"), ("", "x-amz-copy-source-range"), ("?uploadId=1&partNumber=1", "range")]
    {
        let req =
            Req::put(&format!("/bucket/copy{query}"), "").header("x-amz-copy-source", "bucket/k");
        assert_eq!(host.send(req.header(name, "bytes=0-2")).outcome(), "400 InvalidRequest");
    }
}
