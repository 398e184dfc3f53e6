//! The checksum of data that comes without one.

use mews_base::checksum::Algorithm;
use mews_core::testing::{Host, Reply, Req};
use mews_domain::digest;

use super::{
    multipart::{complete_req, complete_upload, create_upload, part_req, put_part},
    put_ok, test_data,
};

const HEADER: &str = "x-amz-checksum-crc64nvme";

/// The published check value of CRC-64/NVME, for the text `123456789`.
const CHECK_VALUE: &str = "rosUhgp5mIg=";

fn setup_host() -> Host {
    let mut host = Host::new();
    host.view_mut().config.part_min = 1;
    host
}

fn read_with_checksum(host: &mut Host, req: Req) -> Reply {
    host.send(req.header("x-amz-checksum-mode", "ENABLED"))
}

/// Completes an upload of these parts, each sent with a checksum of its algorithm, if any.
fn upload_parts(host: &mut Host, parts: [(&str, Option<Algorithm>); 2]) -> Reply {
    let upload = create_upload(host, "/bucket/k");
    let [first, second] = [1, 2].map(|number| {
        let (body, algorithm) = parts[usize::from(number) - 1];
        let mut req = part_req("/bucket/k", &upload, number, body.as_bytes());
        if let Some(algorithm) = algorithm {
            let value = digest::compute_checksum(algorithm, body.as_bytes()).to_base64(None);
            req = req.header(algorithm.header_name(), value);
        }
        host.send(req).header("etag").expect("a tag").to_owned()
    });
    let reply = complete_upload(host, "/bucket/k", &upload, &[(1, &first), (2, &second)]);
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    reply
}

#[test]
fn put_without_a_checksum_gets_a_crc64nvme() {
    let mut host = setup_host();
    assert_eq!(host.send(Req::put("/bucket/k", "123456789")).header(HEADER), Some(CHECK_VALUE));
    let body = test_data(30_000);
    let expected = digest::compute_checksum(Algorithm::Crc64Nvme, &body).to_base64(None);
    assert_eq!(host.send(Req::put("/bucket/k", body).chunked()).outcome(), "200");
    let read = read_with_checksum(&mut host, Req::get("/bucket/k"));
    assert_eq!(read.header(HEADER), Some(&*expected));
    assert_eq!(read.header("x-amz-checksum-type"), Some("FULL_OBJECT"));
    let own = Req::put("/bucket/k", "123456789").header("x-amz-checksum-crc32", "y/Q5Jg==");
    assert_eq!(host.send(own).header(HEADER), None);
}

#[test]
fn range_has_the_checksum_only_if_it_covers_the_object() {
    let mut host = setup_host();
    put_ok(&mut host, "/bucket/k", "123456789");
    for (range, expected) in [
        ("bytes=0-8", Some(CHECK_VALUE)),
        ("bytes=-100", Some(CHECK_VALUE)),
        ("bytes=0-7", None),
        ("bytes=1-", None),
    ] {
        let reply = read_with_checksum(&mut host, Req::get("/bucket/k").header("range", range));
        assert_eq!((reply.status, reply.header(HEADER)), (206, expected), "{range}");
    }
}

#[test]
fn upload_without_an_algorithm_gets_the_crc_that_all_its_parts_have() {
    let mut host = setup_host();
    let reply = upload_parts(&mut host, [("1234", None), ("56789", None)]);
    assert_eq!(reply.element("ChecksumCRC64NVME"), Some(CHECK_VALUE));
    let read = read_with_checksum(&mut host, Req::get("/bucket/k"));
    assert_eq!(read.header(HEADER), Some(CHECK_VALUE));
    let crc32 = Some(Algorithm::Crc32);
    let sha1 = Some(Algorithm::Sha1);
    let reply = upload_parts(&mut host, [("1234", crc32), ("56789", crc32)]);
    assert_eq!(reply.element("ChecksumCRC32"), Some("y/Q5Jg=="));
    for [first, second] in [[None, crc32], [sha1, sha1]] {
        let reply = upload_parts(&mut host, [("1234", first), ("56789", second)]);
        assert_eq!(reply.element("ChecksumType"), None);
    }
}

#[test]
fn default_checksums_of_parts_only_serve_the_completion() {
    let mut host = setup_host();
    put_ok(&mut host, "/bucket/source", "56789");
    let upload = create_upload(&mut host, "/bucket/k");
    let sent = host.send(part_req("/bucket/k", &upload, 1, b"1234"));
    assert_eq!(sent.header(HEADER), None);
    let copy = part_req("/bucket/k", &upload, 2, b"").header("x-amz-copy-source", "bucket/source");
    let copied = host.send(copy);
    let listed = host.send(Req::get(&format!("/bucket/k?uploadId={upload}")));
    assert!(!copied.text().contains("Checksum") && !listed.text().contains("Checksum"));
    let etags = listed.elements("ETag");
    let complete = || complete_req("/bucket/k", &upload, &[(1, etags[0]), (2, etags[1])]);
    assert_eq!(host.send(complete().header(HEADER, "AAAAAAAAAAA=")).outcome(), "400 BadDigest");
    assert_eq!(host.send(complete().header(HEADER, CHECK_VALUE)).outcome(), "200");
}

#[test]
fn empty_checksum_fields_request_nothing() {
    let mut host = setup_host();
    let create = Req::new("POST", "/bucket/k?uploads").header("x-amz-checksum-algorithm", "");
    let created = host.send(create.header("x-amz-checksum-type", ""));
    let upload = created.element("UploadId").expect("an ID");
    let etag = put_part(&mut host, "/bucket/k", upload, 1, b"123456789");
    let part = format!("<PartNumber>1</PartNumber><ETag>{etag}</ETag><ChecksumCRC32/>");
    let document =
        format!("<CompleteMultipartUpload><Part>{part}</Part></CompleteMultipartUpload>");
    let complete = complete_req("/bucket/k", upload, &[]).body(document);
    let reply = host.send(complete.header("x-amz-checksum-crc32", ""));
    assert_eq!(reply.element("ChecksumCRC64NVME"), Some(CHECK_VALUE), "{}", reply.text());
    let copy = Req::put("/bucket/copy", "").header("x-amz-copy-source", "bucket/k");
    let copy = copy.header("x-amz-checksum-algorithm", "").header("x-amz-metadata-directive", "");
    assert_eq!(host.send(copy).element("ChecksumCRC64NVME"), Some(CHECK_VALUE));
}

#[test]
fn attributes_list_parts_only_with_a_composite_checksum() {
    let mut host = setup_host();
    let mut read_attributes = |kind: &str| {
        let create = Req::new("POST", "/bucket/k?uploads").header("x-amz-checksum-type", kind);
        let created = host.send(create.header("x-amz-checksum-algorithm", "CRC32"));
        let upload = created.element("UploadId").expect("an ID");
        let etag = put_part(&mut host, "/bucket/k", upload, 1, b"123456789");
        assert_eq!(complete_upload(&mut host, "/bucket/k", upload, &[(1, &etag)]).status, 200);
        let req = Req::get("/bucket/k?attributes");
        host.send(req.header("x-amz-object-attributes", "Checksum,ObjectParts"))
    };
    let of_part = digest::compute_checksum(Algorithm::Crc32, b"123456789").value;
    let composite = digest::compute_checksum(Algorithm::Crc32, &of_part).to_base64(None);
    assert_eq!(read_attributes("COMPOSITE").elements("ChecksumCRC32"), [&*composite, "y/Q5Jg=="]);
    let full = read_attributes("FULL_OBJECT");
    assert_eq!(full.element("ObjectParts"), Some("<PartsCount>1</PartsCount>"));
}

#[test]
fn completion_recognises_a_composite_crc_by_its_part_count() {
    let mut host = setup_host();
    let upload = create_upload(&mut host, "/bucket/k");
    let name = "x-amz-checksum-crc32";
    let sent = host.send(part_req("/bucket/k", &upload, 1, b"123456789").header(name, "y/Q5Jg=="));
    let of_part = digest::compute_checksum(Algorithm::Crc32, b"123456789").value;
    let composite = digest::compute_checksum(Algorithm::Crc32, &of_part).to_base64(None) + "-1";
    let req = complete_req("/bucket/k", &upload, &[(1, sent.header("etag").expect("a tag"))]);
    assert_eq!(host.send(req.header(name, composite)).element("ChecksumType"), Some("COMPOSITE"));
}

#[test]
fn disconnect_ends_only_a_completion_that_reads_the_parts() {
    let mut host = setup_host();
    let body = test_data(4500);
    let upload = create_upload(&mut host, "/bucket/k");
    let sent = host.send(part_req("/bucket/k", &upload, 1, &body));
    for (crc, expected) in [(Algorithm::Crc32, "400 RequestTimeout"), (Algorithm::Crc64Nvme, "200")]
    {
        let req = complete_req("/bucket/k", &upload, &[(1, sent.header("etag").expect("a tag"))])
            .header(crc.header_name(), digest::compute_checksum(crc, &body).to_base64(None));
        assert_eq!(host.send(req.disconnect_at(usize::MAX)).outcome(), expected);
    }
}
