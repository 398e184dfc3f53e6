//! Multipart uploads, from creation to completion or abort.

use std::{assert_matches, sync::Arc};

use mews_base::{
    checksum::Algorithm,
    id::{Position, VersionId},
    time::Stamp,
};
use mews_cluster::view::{PART_MIN, View};
use mews_core::testing::{Host, Reply, Req};
use mews_domain::digest;
use mews_store::{
    Table, Writer,
    table::{self, key, queue::QueueItem, upload::PartRow},
};
use serde_json::{Value, json};

use super::{assert_no_open_intent, get_ok, put_ok, take_trace, test_data};

/// The minimum length of all parts but the last.
const PART_LEN: usize = PART_MIN as usize;

/// A node with blocks large enough for whole parts.
fn setup_host() -> Host {
    let mut host = Host::new();
    let mut view = View::clone(&host.view);
    view.config.block_size = 1 << 20;
    host.view = Arc::new(view);
    host
}

pub(super) fn create_upload(host: &mut Host, target: &str) -> String {
    let reply = host.send(Req::new("POST", &format!("{target}?uploads")));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    reply.element("UploadId").expect("an id").to_owned()
}

/// Uploads a part and returns its entity tag, with quotes.
pub(super) fn put_part(
    host: &mut Host,
    target: &str,
    upload: &str,
    number: u16,
    body: &[u8],
) -> String {
    let reply = host.send(part_req(target, upload, number, body));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    let etag = reply.header("etag").expect("a tag").to_owned();
    assert_eq!(etag, format!("\"{}\"", hex::encode(digest::md5(body))));
    etag
}

pub(super) fn part_req(target: &str, upload: &str, number: u16, body: &[u8]) -> Req {
    Req::put(&format!("{target}?partNumber={number}&uploadId={upload}"), body.to_vec())
}

pub(super) fn complete_req(target: &str, upload: &str, parts: &[(u16, &str)]) -> Req {
    let parts: String = parts
        .iter()
        .map(|(number, etag)| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
        })
        .collect();
    let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    Req::new("POST", &format!("{target}?uploadId={upload}")).body(body)
}

pub(super) fn complete_upload(
    host: &mut Host,
    target: &str,
    upload: &str,
    parts: &[(u16, &str)],
) -> Reply {
    host.send(complete_req(target, upload, parts))
}

fn queued_jobs(host: &Host) -> Vec<QueueItem> {
    let rows = host.store.rows(Table::Queue);
    rows.map(|(_, value)| table::decode(Table::Queue, value).expect("a job")).collect()
}

#[test]
fn parts_become_an_object_in_one_commit() {
    let mut host = setup_host();
    let upload = create_upload(&mut host, "/bucket/k");
    let first = test_data(PART_LEN + 3);
    let last = b"the end".to_vec();
    let etags = [
        put_part(&mut host, "/bucket/k", &upload, 2, &first),
        put_part(&mut host, "/bucket/k", &upload, 9, &last),
    ];
    take_trace(&mut host);
    let reply = complete_upload(&mut host, "/bucket/k", &upload, &[(2, &etags[0]), (9, &etags[1])]);
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    let expected = "Read upload\nOpen\nCollect\nRead scan part\n\
         Commit: manifest, upload, object if bucket live, upload live, part unchanged, part \
         unchanged, newest, bucket unsealed, same rules\n\
         Respond 200 full";
    assert_eq!(take_trace(&mut host), expected);
    let whole = [first.clone(), last.clone()].concat();
    assert_eq!(get_ok(&mut host, "/bucket/k"), whole);
    let of_parts = [digest::md5(&first), digest::md5(&last)];
    let etag = format!("\"{}\"", digest::multipart_etag(&of_parts));
    assert_eq!(reply.element("ETag").map(|text| text.replace("&quot;", "\"")), Some(etag.clone()));
    assert_eq!(host.send(Req::new("HEAD", "/bucket/k")).header("etag"), Some(&etag[..]));
    let across = format!("bytes={}-{}", PART_LEN, PART_LEN + 5);
    let range = host.send(Req::get("/bucket/k").header("range", across));
    assert_eq!((range.status, &range.body[..]), (206, &whole[PART_LEN..PART_LEN + 6]));
    assert_no_open_intent(&host);
    assert_matches!(queued_jobs(&host)[0], QueueItem::TidyUpload { .. });
}

#[test]
fn reuploaded_part_wins_even_if_the_clock_went_back() {
    let mut host = setup_host();
    let upload = create_upload(&mut host, "/bucket/k");
    put_part(&mut host, "/bucket/k", &upload, 1, b"the first try");
    host.now.wall = host.now.wall.before(std::time::Duration::from_mins(1));
    let etag = put_part(&mut host, "/bucket/k", &upload, 1, b"the second");
    let reply = complete_upload(&mut host, "/bucket/k", &upload, &[(1, &etag)]);
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"the second");
}

#[test]
fn completing_an_unknown_upload_does_not_read_the_body() {
    let mut host = setup_host();
    let upload = create_upload(&mut host, "/bucket/k");
    let target = format!("/bucket/k?uploadId={upload}");
    assert_eq!(host.send(Req::new("DELETE", &target)).status, 204);
    take_trace(&mut host);
    for upload in [&upload[..], &"0".repeat(upload.len())] {
        let reply = complete_upload(&mut host, "/bucket/k", upload, &[(1, "x")]);
        assert_eq!(reply.outcome(), "404 NoSuchUpload");
        assert_eq!(take_trace(&mut host), "Read upload\nRespond 404 full");
    }
}

/// Includes lists as long as clients send them, and as long as attackers send them.
#[test]
#[ignore = "left to .ci/run"]
fn very_long_part_lists_are_parsed_and_validated() {
    let mut host = setup_host();
    let upload = create_upload(&mut host, "/bucket/k");
    let etag = put_part(&mut host, "/bucket/k", &upload, 1, b"all");
    let req = |rest: &str| {
        let first = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
        let body = format!("<CompleteMultipartUpload>{first}{rest}</CompleteMultipartUpload>");
        Req::new("POST", &format!("/bucket/k?uploadId={upload}")).body(body)
    };
    let second = |number| format!("<Part><PartNumber>{number}</PartNumber><ETag/></Part>");
    assert_eq!(host.send(req(&second(1).repeat(100_000))).outcome(), "400 InvalidPart");
    assert_eq!(host.send(req(&[second(3), second(2)].concat())).outcome(), "400 InvalidPartOrder");
    assert_eq!(host.send(req(&"<Other/>".repeat(100_000))).outcome(), "200");
}

#[test]
fn upload_of_one_empty_part_completes() {
    let mut host = setup_host();
    let upload = create_upload(&mut host, "/bucket/k");
    let etag = put_part(&mut host, "/bucket/k", &upload, 1, b"");
    assert_eq!(complete_upload(&mut host, "/bucket/k", &upload, &[(1, &etag)]).outcome(), "200");
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"");
}

#[test]
fn multipart_responses_match_the_golden_file() {
    let mut host = setup_host();
    let req = Req::new("POST", "/bucket/a%26b?uploads")
        .header("x-amz-checksum-algorithm", "CRC32")
        .header("x-amz-checksum-type", "FULL_OBJECT");
    let created = host.send(req);
    assert_eq!(created.header("x-amz-checksum-algorithm"), Some("CRC32"));
    assert_eq!(created.header("x-amz-checksum-type"), Some("FULL_OBJECT"));
    let upload = created.element("UploadId").expect("an id").to_owned();
    let sent = host.send(part_req("/bucket/a%26b", &upload, 1, b"123456789"));
    assert_eq!(sent.header("x-amz-checksum-crc32"), Some("y/Q5Jg=="));
    let etag = sent.header("etag").expect("a tag").to_owned();
    let parts = host.send(Req::get(&format!("/bucket/a%26b?uploadId={upload}")));
    let uploads = host.send(Req::get("/bucket?uploads"));
    let done = complete_upload(&mut host, "/bucket/a%26b", &upload, &[(1, &etag)]);
    let documents = [created, parts, uploads, done].map(|reply| {
        let text = reply.text().replace(&upload, "UPLOAD").replace("><", ">\n<");
        text.lines()
            .filter(|line| !line.contains(":20.") && !line.contains("<?xml"))
            .collect::<Vec<_>>()
            .join("\n")
    });
    mews_golden::check("testdata/s3/multipart.xml", &documents.join("\n\n"));
}

#[test]
fn completing_an_upload_is_idempotent() {
    let mut host = setup_host();
    let upload = create_upload(&mut host, "/bucket/k");
    let etag = put_part(&mut host, "/bucket/k", &upload, 1, b"x");
    let other = hex::encode(digest::md5(b"y"));
    let first = complete_upload(&mut host, "/bucket/k", &upload, &[(1, &etag)]);
    let second = complete_upload(&mut host, "/bucket/k", &upload, &[(1, &etag)]);
    assert_eq!(first.text(), second.text());
    put_ok(&mut host, "/bucket/k", "overwritten");
    let third = complete_upload(&mut host, "/bucket/k", &upload, &[(1, &etag)]);
    assert_eq!(third.outcome(), "200");
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"overwritten");
    let different = complete_upload(&mut host, "/bucket/k", &upload, &[(1, &other)]);
    assert_eq!(different.outcome(), "404 NoSuchUpload");
}

#[test]
fn import_header_allows_small_parts_only_to_owners() {
    let mut host = setup_host();
    host.add_key("MKwriter", "the secret of a writer", false);
    let id = host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok()["id"].take();
    let permissions = json!({ "read": true, "write": true });
    let grant = json!({ "bucketId": id, "accessKeyId": "MKwriter", "permissions": permissions });
    host.admin("AllowBucketKey", &grant).ok();
    let as_writer = |req: Req| req.key("MKwriter", "the secret of a writer");
    let upload = create_upload(&mut host, "/bucket/k");
    let etags = [1, 2].map(|number| put_part(&mut host, "/bucket/k", &upload, number, b"x"));
    let completion = complete_req("/bucket/k", &upload, &[(1, &etags[0]), (2, &etags[1])])
        .header("x-mews-import", "origin");
    assert_eq!(host.send(as_writer(completion.clone())).outcome(), "400 EntityTooSmall");
    assert_eq!(host.send(completion).outcome(), "200");

    host.send(as_writer(Req::put("/bucket/marked", "x").header("x-mews-import", "origin")));
    assert_eq!(host.send(Req::get("/bucket/marked")).header("x-mews-import"), Some("origin"));
}

#[test]
fn completion_part_list_must_match_the_uploaded_parts() {
    let mut host = setup_host();
    let upload = create_upload(&mut host, "/bucket/k");
    let small = put_part(&mut host, "/bucket/k", &upload, 1, b"x");
    let last = put_part(&mut host, "/bucket/k", &upload, 2, b"y");
    let cases: [(&[(u16, &str)], &str); 5] = [
        (&[], "400 MalformedXML"),
        (&[(2, &last), (1, &small)], "400 InvalidPartOrder"),
        (&[(1, &last)], "400 InvalidPart"),
        (&[(3, &last)], "400 InvalidPart"),
        (&[(1, &small), (2, &last)], "400 EntityTooSmall"),
    ];
    for (parts, expected) in cases {
        assert_eq!(complete_upload(&mut host, "/bucket/k", &upload, parts).outcome(), expected);
    }
    let sized = |size: &str| {
        complete_req("/bucket/k", &upload, &[(2, &last)]).header("x-amz-mp-object-size", size)
    };
    assert_eq!(host.send(sized("2")).outcome(), "400 InvalidRequest");
    assert_eq!(host.send(sized("two")).outcome(), "400 InvalidArgument");
    assert_eq!(host.send(sized("1")).outcome(), "200");
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"y");
}

#[test]
fn unknown_or_aborted_upload_returns_no_such_upload() {
    let mut host = setup_host();
    let upload = create_upload(&mut host, "/bucket/k");
    let etag = put_part(&mut host, "/bucket/k", &upload, 1, b"x");
    let none = "0".repeat(32);
    let reqs = |upload: &str, target: &str| {
        [
            part_req(target, upload, 1, b"x"),
            complete_req(target, upload, &[(1, &etag)]),
            Req::get(&format!("{target}?uploadId={upload}")),
            Req::new("DELETE", &format!("{target}?uploadId={upload}")),
        ]
    };
    for (upload, target) in
        [(&none[..], "/bucket/k"), ("../x", "/bucket/k"), (&upload, "/bucket/other")]
    {
        for req in reqs(upload, target) {
            assert_eq!(host.send(req).outcome(), "404 NoSuchUpload");
        }
    }
    let abort = Req::new("DELETE", &format!("/bucket/k?uploadId={upload}"));
    assert_eq!(host.send(abort).outcome(), "204");
    assert_matches!(queued_jobs(&host)[0], QueueItem::DropUpload { .. });
    for req in reqs(&upload, "/bucket/k") {
        assert_eq!(host.send(req).outcome(), "404 NoSuchUpload");
    }
    for number in ["0", "10001", "x", ""] {
        let req = Req::put(&format!("/bucket/k?partNumber={number}&uploadId={upload}"), "x");
        assert_eq!(host.send(req).outcome(), "400 InvalidArgument", "{number}");
    }
}

#[test]
fn a_part_for_an_upload_that_is_aborted_meanwhile_is_dropped() {
    let mut host = Host::new();
    let upload = create_upload(&mut host, "/bucket/k");
    let mut running = host.begin(part_req("/bucket/k", &upload, 1, &test_data(4500)));
    running.run_until(&mut host, "Commit: part");
    let abort = Req::new("DELETE", &format!("/bucket/k?uploadId={upload}"));
    assert_eq!(host.send(abort).outcome(), "204");
    while running.step(&mut host) {}
    assert_eq!(running.reply.outcome(), "404 NoSuchUpload");
    assert_no_open_intent(&host);
    assert!(queued_jobs(&host).iter().any(|job| matches!(job, QueueItem::DropData { .. })));
    assert_eq!(host.count(Table::Part), 0);
}

#[test]
fn a_part_replaced_during_completion_is_never_lost() {
    for (again, expected) in [(&b"first"[..], "200"), (&b"other"[..], "400 InvalidPart")] {
        let mut host = Host::new();
        let upload = create_upload(&mut host, "/bucket/k");
        let etag = put_part(&mut host, "/bucket/k", &upload, 1, b"first");
        let mut running = host.begin(complete_req("/bucket/k", &upload, &[(1, &etag)]));
        running.run_until(&mut host, "Commit: manifest");
        put_part(&mut host, "/bucket/k", &upload, 1, again);
        while running.step(&mut host) {}
        assert_eq!(running.reply.outcome(), expected);
        // The data of the first attempt is queued to be dropped, so the object must name that of
        // the second.
        let dropped = queued_jobs(&host).into_iter().find_map(|job| match job {
            QueueItem::DropPart { data, .. } => Some(data),
            QueueItem::DropData { .. }
            | QueueItem::DropUpload { .. }
            | QueueItem::TidyUpload { .. }
            | QueueItem::Promote { .. }
            | QueueItem::Collect { .. }
            | QueueItem::Reap { .. }
            | QueueItem::Fetch { .. }
            | QueueItem::Follow { .. } => None,
        });
        let manifest = host.store.rows(Table::Manifest).next().map(|(_, value)| {
            let row: table::upload::ManifestRow =
                table::decode(Table::Manifest, value).expect("a manifest");
            row.parts[0].part.data
        });
        assert!(dropped.is_some() && manifest != dropped);
        assert_eq!(manifest.is_some(), expected == "200");
    }
}

#[test]
fn parts_are_listed_in_pages() {
    let mut host = Host::new();
    let upload = create_upload(&mut host, "/bucket/k");
    for number in [3, 1, 10_000, 7] {
        put_part(&mut host, "/bucket/k", &upload, number, b"x");
    }
    let mut page = |query: &str| {
        let reply = host.send(Req::get(&format!("/bucket/k?uploadId={upload}{query}")));
        assert_eq!(reply.outcome(), "200", "{}", reply.text());
        let next = reply.element("NextPartNumberMarker").map(str::to_owned);
        (reply.elements("PartNumber").join(" "), next, reply.element("IsTruncated") == Some("true"))
    };
    let marker = |text: &str| Some(text.to_owned());
    assert_eq!(page(""), ("1 3 7 10000".to_owned(), marker("10000"), false));
    assert_eq!(page("&max-parts=2"), ("1 3".to_owned(), marker("3"), true));
    assert_eq!(
        page("&max-parts=2&part-number-marker=3"),
        ("7 10000".to_owned(), marker("10000"), false)
    );
    assert_eq!(page("&part-number-marker=10000"), (String::new(), marker("0"), false));
    assert_eq!(page("&max-parts=0"), (String::new(), marker("0"), false));
    let bad = host.send(Req::get(&format!("/bucket/k?uploadId={upload}&max-parts=-1")));
    assert_eq!(bad.outcome(), "400 InvalidArgument");
}

#[test]
fn uploads_are_listed_in_pages() {
    let mut host = Host::new();
    let mut ids = Vec::new();
    for key in ["a/1", "a/2", "b", "b", "c"] {
        ids.push(create_upload(&mut host, &format!("/bucket/{key}")));
    }
    let abort = Req::new("DELETE", &format!("/bucket/c?uploadId={}", ids[4]));
    assert_eq!(host.send(abort).outcome(), "204");
    let mut page = |query: &str| {
        let reply = host.send(Req::get(&format!("/bucket?uploads{query}")));
        assert_eq!(reply.outcome(), "200", "{}", reply.text());
        let found: Vec<_> = reply
            .elements("UploadId")
            .iter()
            .map(|id| ids.iter().position(|each| each == id))
            .collect();
        let found: Vec<_> = found.into_iter().map(|at| at.expect("one of ours")).collect();
        let next = ["NextKeyMarker", "NextUploadIdMarker"]
            .map(|name| reply.element(name).unwrap_or_default().to_owned());
        (found, reply.elements("CommonPrefixes").concat(), next)
    };
    let end = |key: &str, at: usize| [key.to_owned(), ids[at].clone()];
    let a = "<Prefix>a/</Prefix>".to_owned();
    assert_eq!(page(""), (vec![0, 1, 2, 3], String::new(), end("b", 3)));
    assert_eq!(page("&prefix=a/"), (vec![0, 1], String::new(), end("a/2", 1)));
    assert_eq!(page("&delimiter=/"), (vec![2, 3], a.clone(), end("b", 3)));
    let first = page("&max-uploads=3");
    assert_eq!(first, (vec![0, 1, 2], String::new(), ["b".to_owned(), ids[2].clone()]));
    let rest = page(&format!("&key-marker=b&upload-id-marker={}", ids[2]));
    assert_eq!(rest, (vec![3], String::new(), end("b", 3)));
    assert_eq!(page("&key-marker=b"), (vec![], String::new(), [String::new(), String::new()]));
    let only_prefixes = (vec![], a.clone(), [String::new(), String::new()]);
    assert_eq!(page("&delimiter=/&prefix=a"), only_prefixes);
    let rolled = page("&delimiter=/&max-uploads=1");
    assert_eq!(rolled, (vec![], a, ["a/".to_owned(), String::new()]));
    assert_eq!(page("&delimiter=/&key-marker=a/"), (vec![2, 3], String::new(), end("b", 3)));
}

/// Completes an upload of two parts with a checksum, and returns the response.
fn complete_checksummed(algorithm: &str, kind: &str, headers: &[(&str, &str)]) -> Reply {
    let mut host = setup_host();
    let req = Req::new("POST", "/bucket/k?uploads")
        .header("x-amz-checksum-algorithm", algorithm)
        .header("x-amz-checksum-type", kind);
    let upload = host.send(req).element("UploadId").expect("an id").to_owned();
    let etags = [&test_data(PART_LEN)[..], b"end"].map(|body| {
        let number = if body.len() == 3 { 2 } else { 1 };
        put_part(&mut host, "/bucket/k", &upload, number, body)
    });
    let req = complete_req("/bucket/k", &upload, &[(1, &etags[0]), (2, &etags[1])]);
    host.send(headers.iter().fold(req, |req, (name, value)| req.header(name, value)))
}

#[test]
#[ignore = "left to .ci/run"]
fn full_object_checksum_covers_all_parts() {
    let whole = [&test_data(PART_LEN)[..], b"end"].concat();
    for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
        let reply = complete_checksummed(algorithm.name(), "FULL_OBJECT", &[]);
        let expected = digest::compute_checksum(algorithm, &whole).to_base64(None);
        assert_eq!(
            reply.element(algorithm.element_name()),
            Some(&expected[..]),
            "{}",
            reply.text()
        );
        assert_eq!(reply.element("ChecksumType"), Some("FULL_OBJECT"));
    }
}

#[test]
fn composite_checksum_combines_the_part_checksums() {
    let algorithm = Algorithm::Sha256;
    let values = [&test_data(PART_LEN)[..], b"end"]
        .map(|part| digest::compute_checksum(algorithm, part).value);
    let composite = digest::composite_checksum(algorithm, values.iter().map(|value| &value[..]));
    let expected = composite.expect("two hashes").to_base64(Some(2));
    let header = |value: &str| {
        complete_checksummed("SHA256", "COMPOSITE", &[("x-amz-checksum-sha256", value)])
    };
    let reply = header(&expected);
    assert_eq!(reply.element("ChecksumSHA256"), Some(&expected[..]), "{}", reply.text());
    assert_eq!(header("AAAA").outcome(), "400 InvalidRequest");
    let wrong = digest::compute_checksum(algorithm, b"other").to_base64(None);
    assert_eq!(header(&wrong).outcome(), "400 BadDigest");
    let other =
        complete_checksummed("SHA256", "COMPOSITE", &[("x-amz-checksum-type", "FULL_OBJECT")]);
    assert_eq!(other.outcome(), "400 BadDigest");
}

#[test]
fn part_must_use_the_checksum_algorithm_of_its_upload() {
    let mut host = Host::new();
    let req = Req::new("POST", "/bucket/k?uploads").header("x-amz-checksum-algorithm", "SHA256");
    let upload = host.send(req).element("UploadId").expect("an id").to_owned();
    let req = part_req("/bucket/k", &upload, 1, b"123456789");
    let crc = req.clone().header("x-amz-checksum-crc32", "y/Q5Jg==");
    assert_eq!(host.send(crc).outcome(), "400 InvalidRequest");
    // Computed by the store if the client omits it.
    let sha = digest::compute_checksum(Algorithm::Sha256, b"123456789").to_base64(None);
    assert_eq!(host.send(req).header("x-amz-checksum-sha256"), Some(&sha[..]));
}

#[test]
fn a_completion_can_be_conditional() {
    let mut host = Host::new();
    let upload = create_upload(&mut host, "/bucket/k");
    let etag = put_part(&mut host, "/bucket/k", &upload, 1, b"x");
    let req = complete_req("/bucket/k", &upload, &[(1, &etag)]);
    let mut running = host.begin(req.clone().header("if-none-match", "*"));
    running.run_until(&mut host, "Commit");
    put_ok(&mut host, "/bucket/k", "first");
    while running.step(&mut host) {}
    assert_eq!(running.reply.outcome(), "412 PreconditionFailed");
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"first");
    let current = format!("\"{}\"", hex::encode(digest::md5(b"first")));
    assert_eq!(host.send(req.header("if-match", current)).outcome(), "200");
}

#[test]
#[ignore = "left to .ci/run"]
fn completing_10000_parts_takes_one_commit() {
    let mut host = Host::new();
    let upload = create_upload(&mut host, "/bucket/k");
    let id = VersionId::from_hex(&upload).expect("an id");
    let (row_key, _) = host.store.rows(Table::Upload).next().expect("the upload");
    let position = Position(u16::from_be_bytes([row_key[0], row_key[1]]));
    let etag = hex::encode(digest::md5(b"x"));
    for number in 1..=10_000 {
        let data = VersionId::new(Stamp(u64::from(number)), [0; 8]);
        let row = PartRow {
            data,
            size: PART_MIN,
            block_max: 1 << 20,
            etag: etag.clone(),
            checksum: None,
            salt: None,
            finished: None,
        };
        let row = table::encode(&row);
        host.store.put(Table::Part, &key::part(position, id, number), &row).expect("a map");
    }
    let list: Vec<(u16, &str)> = (1..=10_000).map(|number| (number, &etag[..])).collect();
    take_trace(&mut host);
    let reply = complete_upload(&mut host, "/bucket/k", &upload, &list);
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    let commits = take_trace(&mut host).matches("Commit").count();
    assert_eq!((commits, host.count(Table::Manifest)), (1, 20));
    for number in [1, 500, 501, 10_000] {
        let head = host.send(Req::new("HEAD", &format!("/bucket/k?partNumber={number}")));
        assert_eq!(head.status, 206);
        assert_eq!((head.len, head.header("x-amz-mp-parts-count")), (PART_MIN, Some("10000")));
        let first = u64::from(number - 1_u16) * PART_MIN;
        let range = format!("bytes {first}-{}/{}", first + PART_MIN - 1, 10_000 * PART_MIN);
        assert_eq!(head.header("content-range"), Some(&range[..]));
    }
}

#[test]
fn completion_succeeds_if_a_duplicate_request_finishes_first() {
    let mut host = setup_host();
    let upload = create_upload(&mut host, "/bucket/k");
    let etag = put_part(&mut host, "/bucket/k", &upload, 1, b"hello");
    let complete = || complete_req("/bucket/k", &upload, &[(1, &etag)]);
    let mut slow = host.begin(complete());
    slow.run_until(&mut host, "Collect");
    assert_eq!(host.send(complete()).outcome(), "200");
    let parts: Vec<_> = host.store.rows(Table::Part).map(|(key, _)| key.to_vec()).collect();
    parts.iter().for_each(|key| host.store.delete(Table::Part, key).expect("a map"));
    while slow.step(&mut host) {}
    assert_eq!(slow.reply.outcome(), "200");
}

#[test]
fn answers_leave_out_a_key_that_xml_cannot_represent() {
    let mut host = Host::new();
    let target = "/bucket/a%01";
    let created = host.send(Req::new("POST", &format!("{target}?uploads")));
    let upload = created.element("UploadId").expect("an id");
    let etag = put_part(&mut host, target, upload, 1, b"x");
    let listed = host.send(Req::get(&format!("{target}?uploadId={upload}")));
    let completed = complete_upload(&mut host, target, upload, &[(1, &etag)]);
    for reply in [&created, &listed, &completed] {
        assert!(reply.status == 200 && !reply.text().contains("&#"), "{}", reply.text());
    }
    assert_eq!(get_ok(&mut host, target), b"x");
}
