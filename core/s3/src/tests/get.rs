//! GetObject, HeadObject and GetObjectAttributes.

use mews_base::{
    checksum::{Algorithm, Checksum, Scope},
    id::{Hash, VersionId},
    time::Stamp,
};
use mews_cluster::effect::PeerError;
use mews_core::testing::{Host, Req};
use mews_domain::version::object_row_ops;
use mews_store::{
    Op, Table,
    block::encoding::encode_block,
    table::{
        self,
        block::BlockListRow,
        key,
        object::{Content, ManifestRef, Meta, ObjectRow},
        upload::{ManifestPart, ManifestRow, PartRow},
    },
};

use super::{get_ok, put_ok, take_trace, test_data};

fn get_range(host: &mut Host, target: &str, range: &str) -> (u16, String, Vec<u8>) {
    let reply = host.send(Req::get(target).header("range", range));
    if reply.status < 300 {
        assert_eq!(reply.body.len() as u64, reply.len, "{range}");
    }
    let content_range = reply.header("content-range").unwrap_or_default().to_owned();
    (reply.status, content_range, reply.body)
}

#[test]
fn get_of_a_small_object_takes_one_read() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "hello");
    take_trace(&mut host);
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"hello");
    assert_eq!(take_trace(&mut host), "Read object and payload\nRespond 200 full");
}

#[test]
fn get_prefetches_blocks() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(3500));
    take_trace(&mut host);
    assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(3500));
    let expected = "Read object and payload\nReserve\nLoadBlock\nRespond 200 stream\n\
        Reserve\nLoadBlock\nReserve\nSend 1000 B\nLoadBlock\nReserve\nSend 1000 B\nLoadBlock\n\
        Send 1000 B\nSend 500 B";
    assert_eq!(take_trace(&mut host), expected);
}

#[test]
fn without_spare_memory_no_block_is_fetched_ahead() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(2500));
    host.faults.no_spare_memory = true;
    take_trace(&mut host);
    assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(2500));
    let expected = "Read object and payload\nReserve\n\
         LoadBlock\nRespond 200 stream\n\
         Reserve\nSend 1000 B\nReserve\n\
         LoadBlock\nReserve\nSend 1000 B\n\
         Reserve\nLoadBlock\nSend 500 B";
    assert_eq!(take_trace(&mut host), expected);
}

#[test]
fn get_prefetches_at_most_two_blocks() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(9500));
    let mut running = host.begin(Req::get("/bucket/k"));
    let mut most = 0;
    while running.step_first(&mut host, "Reserve") || running.step(&mut host) {
        most = most.max(running.in_flight("LoadBlock"));
        assert!(running.in_flight("Send") <= 1);
    }
    assert_eq!(most, 2);
    assert_eq!(running.reply.body, test_data(9500));
}

#[test]
fn range_requests_return_the_right_bytes() {
    for len in [1, 7, 100, 101, 999, 1000, 1001, 3500] {
        let mut host = Host::new();
        let all = test_data(len);
        put_ok(&mut host, "/bucket/k", all.clone());
        for first in [0, 1, 6, 99, 100, 999, 1000, 1001, 2000, 3499] {
            for last in [first, first + 1, first + 998, first + 999, first + 1000, first + 9999] {
                let result = get_range(&mut host, "/bucket/k", &format!("bytes={first}-{last}"));
                if first >= len {
                    assert_eq!((result.0, result.1), (416, format!("bytes */{len}")));
                    continue;
                }
                let end = len.min(last + 1);
                let header = format!("bytes {first}-{}/{len}", end - 1);
                assert_eq!(result, (206, header, all[first..end].to_vec()), "of {len}");
            }
        }
        let suffix = get_range(&mut host, "/bucket/k", "bytes=-5");
        assert_eq!(suffix.2, all[len.saturating_sub(5)..]);
    }
}

#[test]
fn suffix_range_of_an_empty_object_returns_the_object() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "");
    assert_eq!(get_range(&mut host, "/bucket/k", "bytes=-8"), (200, String::new(), Vec::new()));
    for range in ["bytes=0-", "bytes=-0"] {
        assert_eq!(get_range(&mut host, "/bucket/k", range).0, 416, "{range}");
    }
}

#[test]
fn range_request_loads_only_its_blocks() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(300_500));
    take_trace(&mut host);
    let result = get_range(&mut host, "/bucket/k", "bytes=280000-281999");
    assert_eq!(result.2, test_data(300_500)[280_000..282_000]);
    let effects = take_trace(&mut host);
    assert_eq!(effects.matches("scan block_list").count(), 1, "{effects}");
    assert_eq!(effects.matches("LoadBlock").count(), 2, "{effects}");
}

#[test]
fn long_block_list_is_read_in_pages() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(400_500));
    take_trace(&mut host);
    assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(400_500));
    // The row comes with 64 blocks, and each further page has 256.
    assert_eq!(take_trace(&mut host).matches("scan block_list").count(), 2);
}

#[test]
fn several_ranges_get_the_whole_object() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "0123456789");
    let result = get_range(&mut host, "/bucket/k", "bytes=0-1,4-5");
    assert_eq!(result, (200, String::new(), b"0123456789".to_vec()));
}

#[test]
fn unsatisfiable_range_error_reports_the_object_size() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "0123456789");
    let reply = host.send(Req::get("/bucket/k").header("range", "bytes=10-"));
    assert_eq!(reply.outcome(), "416 InvalidRange");
    assert_eq!(reply.header("content-range"), Some("bytes */10"));
    assert_eq!(reply.element("ActualObjectSize"), Some("10"));
    assert_eq!(reply.element("RangeRequested"), Some("bytes=10-"));
}

#[test]
fn head_returns_the_headers_of_get_without_a_body() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(3500));
    for headers in [&[][..], &[("range", "bytes=5-")], &[("range", "bytes=9999-")]] {
        let req = |method| {
            let req = Req::new(method, "/bucket/k");
            headers.iter().fold(req, |req, (name, value)| req.header(name, value))
        };
        let get = host.send(req("GET"));
        let head = host.send(req("HEAD"));
        assert_eq!(get.status, head.status);
        let names = ["etag", "last-modified", "content-range", "accept-ranges", "content-type"];
        for name in names.iter().filter(|_| get.status < 300) {
            assert_eq!(get.header(name), head.header(name), "{name}");
        }
        assert!(head.body.is_empty());
        if get.status < 300 {
            assert_eq!(get.len, head.len);
        }
    }
}

#[test]
fn head_error_response_has_no_body() {
    let mut host = Host::new();
    let reply = host.send(Req::new("HEAD", "/bucket/none"));
    assert_eq!((reply.status, reply.body.len(), reply.response_count), (404, 0, 1));
    assert!(reply.header("x-amz-request-id").is_some());
}

#[test]
fn missing_object_returns_no_such_key_xml() {
    let mut host = Host::new();
    let reply = host.send(Req::get("/bucket/a%3Cb"));
    let id = reply.header("x-amz-request-id").expect("an id");
    let host_id = reply.header("x-amz-id-2").expect("an id");
    let text = reply.text().replace(id, "REQUEST").replace(host_id, "HOST");
    mews_golden::check("testdata/s3/no-such-key.xml", &text);
    assert_eq!(reply.header("content-type"), Some("application/xml"));
}

#[test]
fn get_returns_stored_headers() {
    let mut host = Host::new();
    let headers = [
        ("cache-control", "max-age=5"),
        ("content-disposition", "inline"),
        ("content-encoding", "gzip"),
        ("content-language", "de"),
        ("content-type", "text/plain"),
        ("expires", "Thu, 01 Dec 2033 16:00:00 GMT"),
        ("x-amz-meta-a", "one"),
        ("x-amz-website-redirect-location", "/other"),
    ];
    let req = headers
        .iter()
        .fold(Req::put("/bucket/k", "x"), |req, (name, value)| req.header(name, value));
    assert_eq!(host.send(req.header("x-amz-meta-b", "é")).status, 200);
    let reply = host.send(Req::get("/bucket/k"));
    for (name, value) in headers {
        assert_eq!(reply.header(name), Some(value), "{name}");
    }
    assert_eq!(reply.header("x-amz-meta-b"), Some("=?UTF-8?B?w6k=?="));
    assert_eq!(reply.header("last-modified"), Some("Tue, 14 Nov 2023 22:13:20 GMT"));
    let target = "/bucket/k?response-content-type=image%2Fpng&response-cache-control=no-store";
    let reply = host.send(Req::get(target));
    assert_eq!(reply.header("content-type"), Some("image/png"));
    assert_eq!(reply.header("cache-control"), Some("no-store"));
}

#[test]
fn conditions_decide_between_200_304_and_412() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "hello");
    let tag = "\"5d41402abc4b2a76b9719d911017c592\"";
    let then = "Tue, 14 Nov 2023 22:13:20 GMT";
    let cases = [
        ("if-match", tag, 200),
        ("if-match", "\"other\"", 412),
        ("if-none-match", tag, 304),
        ("if-none-match", "*", 304),
        ("if-none-match", "\"other\"", 200),
        ("if-modified-since", then, 304),
        ("if-unmodified-since", then, 200),
        ("if-unmodified-since", "Tue, 14 Nov 2023 22:13:19 GMT", 412),
    ];
    for method in ["GET", "HEAD"] {
        for (name, value, status) in cases {
            let reply = host.send(Req::new(method, "/bucket/k").header(name, value));
            assert_eq!(reply.status, status, "{method} {name}: {value}");
            if status == 304 {
                assert_eq!(reply.header("etag"), Some(tag));
                assert_eq!((reply.len, reply.body.len()), (0, 0));
            }
        }
    }
}

#[test]
fn if_range_mismatch_returns_the_whole_object() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "hello");
    let req = |tag| Req::get("/bucket/k").header("range", "bytes=0-1").header("if-range", tag);
    assert_eq!(host.send(req("\"5d41402abc4b2a76b9719d911017c592\"")).body, b"he");
    assert_eq!(host.send(req("\"other\"")).body, b"hello");
}

#[test]
fn checksum_is_returned_only_on_request_and_without_a_range() {
    let mut host = Host::new();
    let req = Req::put("/bucket/k", "123456789").header("x-amz-checksum-crc32", "y/Q5Jg==");
    assert_eq!(host.send(req).status, 200);
    let req = || Req::get("/bucket/k").header("x-amz-checksum-mode", "ENABLED");
    let reply = host.send(req());
    assert_eq!(reply.header("x-amz-checksum-crc32"), Some("y/Q5Jg=="));
    assert_eq!(reply.header("x-amz-checksum-type"), Some("FULL_OBJECT"));
    assert_eq!(host.send(Req::get("/bucket/k")).header("x-amz-checksum-crc32"), None);
    let reply = host.send(req().header("range", "bytes=0-1"));
    assert_eq!(reply.header("x-amz-checksum-crc32"), None);
}

#[test]
fn missing_first_block_returns_500() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(2500));
    host.lose_blocks();
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "500 InternalError");
}

#[test]
fn a_block_that_is_lost_midway_ends_the_response_early() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(3500));
    host.faults.load = Some((2, PeerError::Corrupt));
    let reply = host.send(Req::get("/bucket/k"));
    assert_eq!((reply.status, reply.len, reply.response_count), (200, 3500, 1));
    assert_eq!(reply.body, test_data(3500)[..2000]);
}

#[test]
fn get_retries_with_the_new_version_after_an_overwrite() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", test_data(70_500));
    // Beyond the blocks that are read together with the row.
    let mut running = host.begin(Req::get("/bucket/k").header("range", "bytes=69000-69999"));
    running.run_until(&mut host, "Read scan block_list");
    let rows: Vec<_> = host.store.rows(Table::BlockList).map(|(key, _)| key.to_vec()).collect();
    put_ok(&mut host, "/bucket/k", vec![7; 70_000]);
    // Like the job that drops the old version's data.
    host.apply_ops(
        rows.into_iter().map(|key| Op::Remove { table: Table::BlockList, key }).collect(),
    );
    while running.step(&mut host) {}
    assert_eq!((running.reply.status, running.reply.body), (206, vec![7; 1000]));
}

/// Stores an object with parts of these numbers and sizes, like a completed upload.
fn put_parts(host: &mut Host, key: &str, parts: &[(u16, usize)]) -> Vec<u8> {
    let upload = VersionId([9; 16]);
    let target = super::build_call(host, Req::put(&format!("/bucket/{key}"), "")).target();
    let merge = |table, key, value| Op::Merge { table, key, value, inline: None };
    let all = test_data(parts.iter().map(|(_, size)| size).sum());
    let mut rest = &all[..];
    let mut offset = 0;
    let mut ops = Vec::new();
    let mut listed = Vec::new();
    for (number, size) in parts {
        let (content, after) = rest.split_at(*size);
        let data = VersionId::new(Stamp(u64::from(*number)), [5; 8]);
        for (index, block) in content.chunks(1000).enumerate() {
            let row = BlockListRow { block: Hash::of(block), len: block.len() as u32 };
            assert_eq!(host.files.store(&[encode_block(block.to_vec().into(), None)]), [Ok(())]);
            let row_key = key::block_list(target.position, data, index as u64 * 1000);
            ops.push(merge(Table::BlockList, row_key, table::encode(&row)));
        }
        let block_max = 1000.min(*size as u32);
        let size = *size as u64;
        let part = PartRow {
            data,
            size,
            block_max,
            etag: format!("part{number}"),
            checksum: None,
            salt: None,
            finished: None,
        };
        listed.push(ManifestPart { number: *number, offset, part });
        rest = after;
        offset += size;
    }
    let mut pages = Vec::new();
    for (page, parts) in (0..).zip(listed.chunks(ManifestRow::PARTS_PER_PAGE)) {
        pages.push(parts[0].offset);
        let row = ManifestRow { parts: parts.to_vec(), completion: None };
        let row_key = key::manifest(target.position, upload, page);
        ops.push(merge(Table::Manifest, row_key, table::encode(&row)));
    }
    let count = listed.len() as u16;
    let checksum = Some(Checksum::new(Algorithm::Crc32, Scope::Composite, vec![0; 4]));
    let meta =
        Meta { size: all.len() as u64, etag: format!("e-{count}"), checksum, ..Meta::default() };
    let content = Content::Parts(
        meta,
        ManifestRef { upload, count, pages, completion: None, has_own_pages: false },
    );
    let version = VersionId::new(Stamp::from_wall(host.now.wall), [0; 8]);
    ops.extend(object_row_ops(&target.row_key, &ObjectRow::new(version, content), None));
    host.apply_ops(ops);
    all
}

#[test]
fn ranges_can_span_multipart_parts() {
    let mut host = Host::new();
    let all = put_parts(&mut host, "k", &[(1, 1500), (2, 2000), (3, 700)]);
    assert_eq!(get_ok(&mut host, "/bucket/k"), all);
    for (first, last) in [(0, 0), (1499, 1500), (1400, 3600), (3500, 4199), (2600, 2600)] {
        let result = get_range(&mut host, "/bucket/k", &format!("bytes={first}-{last}"));
        assert_eq!(result.2, all[first..=last], "{first}-{last}");
    }
}

#[test]
fn a_part_is_read_by_its_number() {
    let mut host = Host::new();
    let all = put_parts(&mut host, "k", &[(2, 1500), (3, 2000), (7, 700)]);
    let req = |method, number| Req::new(method, &format!("/bucket/k?partNumber={number}"));
    let reply = host.send(req("GET", 2));
    assert_eq!((reply.status, &reply.body[..]), (206, &all[1500..3500]));
    assert_eq!(reply.header("content-range"), Some("bytes 1500-3499/4200"));
    assert_eq!(reply.header("x-amz-mp-parts-count"), Some("3"));
    assert_eq!(reply.header("etag"), Some("\"e-3\""));
    let head = host.send(req("HEAD", 3));
    assert_eq!((head.status, head.len), (206, 700));
    let beyond = host.send(req("GET", 4));
    assert_eq!(beyond.outcome(), "416 InvalidPartNumber");
    assert_eq!(beyond.element("ActualPartCount"), Some("3"));
    assert_eq!(host.send(req("HEAD", 4)).status, 416);
    assert_eq!(host.send(req("GET", 0)).outcome(), "400 InvalidArgument");
    assert_eq!(host.send(req("GET", 10_001)).outcome(), "400 InvalidArgument");
    let both = req("GET", 2).header("range", "bytes=0-1");
    assert_eq!(host.send(both).outcome(), "400 InvalidRequest");
}

#[test]
fn a_manifest_of_several_pages_is_searched_by_number_and_offset() {
    let mut host = Host::new();
    let parts: Vec<(u16, usize)> = (0..1203).map(|n| (n * 2 + 1, 101)).collect();
    let all = put_parts(&mut host, "k", &parts);
    for index in [0, 499, 500, 700, 1202] {
        let number = index + 1;
        let reply = host.send(Req::get(&format!("/bucket/k?partNumber={number}")));
        assert_eq!(reply.body, all[index * 101..(index + 1) * 101], "part {number}");
        let first = index * 101 + 100;
        let last = (index * 101 + 130).min(all.len() - 1);
        let result = get_range(&mut host, "/bucket/k", &format!("bytes={first}-{last}"));
        assert_eq!(result.2, all[first..=last]);
    }
    assert_eq!(get_ok(&mut host, "/bucket/k"), all);
}

#[test]
fn part_1_of_a_non_multipart_object_is_the_whole_object() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "hello");
    let reply = host.send(Req::get("/bucket/k?partNumber=1"));
    assert_eq!((reply.status, &reply.body[..]), (206, &b"hello"[..]));
    assert_eq!(reply.header("content-range"), Some("bytes 0-4/5"));
    assert_eq!(reply.header("x-amz-mp-parts-count"), None);
    let second = host.send(Req::get("/bucket/k?partNumber=2"));
    assert_eq!(second.outcome(), "416 InvalidPartNumber");
}

#[test]
fn get_object_attributes_returns_only_requested_attributes() {
    let mut host = Host::new();
    let req = Req::put("/bucket/k", "123456789").header("x-amz-checksum-crc32", "y/Q5Jg==");
    assert_eq!(host.send(req).status, 200);
    let req =
        |names: &str| Req::get("/bucket/k?attributes").header("x-amz-object-attributes", names);
    let reply = host.send(req("ETag, Checksum,StorageClass,ObjectSize,ObjectParts"));
    mews_golden::check("testdata/s3/attributes.xml", reply.text());
    assert_eq!(reply.header("last-modified"), Some("Tue, 14 Nov 2023 22:13:20 GMT"));
    let reply = host.send(req("ObjectSize"));
    assert_eq!((reply.element("ObjectSize"), reply.element("ETag")), (Some("9"), None));
    assert_eq!(host.send(req("Size")).outcome(), "400 InvalidArgument");
    assert_eq!(host.send(Req::get("/bucket/k?attributes")).outcome(), "400 InvalidArgument");
}

#[test]
fn get_object_attributes_paginates_parts() {
    let mut host = Host::new();
    let parts: Vec<(u16, usize)> = (1..=1005).map(|n| (n + 3, 101)).collect();
    put_parts(&mut host, "k", &parts);
    let req = || Req::get("/bucket/k?attributes").header("x-amz-object-attributes", "ObjectParts");
    let mut page = |marker: &str, max: &str| {
        let req = req().header("x-amz-part-number-marker", marker).header("x-amz-max-parts", max);
        let reply = host.send(req);
        assert_eq!(reply.element("PartsCount"), Some("1005"));
        let numbers = reply.elements("PartNumber");
        let ends =
            [numbers.first(), numbers.last()].map(|end| end.map_or("", |end| end).to_owned());
        let next = reply.element("NextPartNumberMarker").expect("a marker").to_owned();
        (ends, next, reply.element("IsTruncated") == Some("true"))
    };
    let ends = |first: &str, last: &str| [first.to_owned(), last.to_owned()];
    assert_eq!(page("0", "1000"), (ends("1", "1000"), "1000".to_owned(), true));
    assert_eq!(page("1000", "1000"), (ends("1001", "1005"), "1005".to_owned(), false));
    assert_eq!(page("498", "3"), (ends("499", "501"), "501".to_owned(), true));
    assert_eq!(page("1005", "3"), (ends("", ""), "0".to_owned(), false));
}
