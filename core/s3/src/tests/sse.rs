//! Server-side encryption.

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_base::checksum::Algorithm;
use mews_cluster::view::EncryptionKey;
use mews_core::testing::{Host, KEY_ID, Reply, Req};
use mews_domain::digest;
use mews_store::{
    Table,
    table::object::{Content, ObjectRow},
};

use super::{
    get_ok,
    multipart::{complete_req, part_req},
    policy_conditions::deny_if,
    put_ok,
};

const SSE_C: &str = "x-amz-server-side-encryption-customer-";
const SOURCE_SSE_C: &str = "x-amz-copy-source-server-side-encryption-customer-";
const SSE_S3: &str = "x-amz-server-side-encryption";

/// Must never reach a disk unencrypted.
const PLAIN: &[u8] = b"nobody who finds this disk may read these words";

fn setup_host() -> Host {
    let mut host = Host::new();
    let config = &mut host.view_mut().config;
    config.encryption_keys = vec![EncryptionKey::new([9; 32])];
    config.compression = None;
    // Small, because tests encrypt slowly.
    config.block_size = 16 << 10;
    config.part_min = 1;
    host
}

/// Adds a client's key, 32 times this byte.
fn with_key(req: Req, prefix: &str, byte: u8) -> Req {
    let key = [byte; 32];
    req.header(&format!("{prefix}algorithm"), "AES256")
        .header(&format!("{prefix}key"), STANDARD.encode(key))
        .header(&format!("{prefix}key-md5"), STANDARD.encode(digest::md5(&key)))
}

fn sse_c(req: Req) -> Req {
    with_key(req, SSE_C, 5)
}

/// An object of this length that has the text in each of its blocks.
fn plain_text(len: usize) -> Vec<u8> {
    PLAIN.iter().copied().cycle().take(len).collect()
}

/// Searches the disk and the rows.
fn has_plaintext(host: &Host) -> bool {
    let tables = [Table::Inline, Table::Object, Table::Part, Table::Upload];
    let has = |value: &[u8]| value.windows(PLAIN.len()).any(|window| window == PLAIN);
    host.disk.contains_bytes(PLAIN)
        || tables.into_iter().any(|table| host.store.rows(table).any(|(_, value)| has(value)))
}

fn assert_no_plaintext(host: &Host) {
    assert!(!has_plaintext(host));
    for table in [Table::Object, Table::Part, Table::Upload] {
        for (_, value) in host.store.rows(table) {
            let has_key = value.windows(32).any(|window| window == [5; 32] || window == [9; 32]);
            assert!(!has_key, "{}", table.name());
        }
    }
}

fn send_ok(host: &mut Host, ask: Req) -> Reply {
    let reply = host.send(ask);
    assert!(reply.status < 300, "{}", reply.text());
    reply
}

#[test]
fn sse_c_encrypts_with_the_customer_key() {
    let mut host = setup_host();
    for len in [0, 48, 8 << 10, 16 << 10, (40 << 10) + 77] {
        let body = plain_text(len);
        let stored = send_ok(&mut host, sse_c(Req::put("/bucket/k", body.clone())));
        assert_eq!(stored.header(&format!("{SSE_C}algorithm")), Some("AES256"));
        let plain_tag = format!("\"{}\"", hex::encode(digest::md5(&body)));
        assert_ne!(stored.header("etag"), Some(&*plain_tag));
        assert_no_plaintext(&host);
        let read = send_ok(&mut host, sse_c(Req::get("/bucket/k")));
        assert_eq!(read.body, body, "{len}");
        assert_eq!(read.header("etag"), stored.header("etag"));
        if len > 100 {
            let range = format!("bytes={}-{}", len / 3, len - 2);
            let part = send_ok(&mut host, sse_c(Req::get("/bucket/k").header("range", range)));
            assert_eq!(part.body, body[len / 3..=len - 2]);
        }
    }
    for (req, expected) in [
        (Req::get("/bucket/k"), "400 InvalidRequest"),
        (with_key(Req::get("/bucket/k"), SSE_C, 8), "400 InvalidRequest"),
        (Req::get("/bucket/k").header(SSE_S3, "AES256"), "400 InvalidArgument"),
        (sse_c(Req::get("/bucket/none")), "404 NoSuchKey"),
        (Req::new("DELETE", "/bucket/k"), "204"),
    ] {
        assert_eq!(host.send(req).outcome(), expected);
    }
    put_ok(&mut host, "/bucket/k", plain_text(20 << 10));
    assert!(has_plaintext(&host), "without encryption, the text is found");
    assert_eq!(host.send(sse_c(Req::get("/bucket/k"))).outcome(), "400 InvalidRequest");
}

#[test]
fn invalid_sse_c_key_is_refused_and_not_echoed() {
    let mut host = setup_host();
    let key = STANDARD.encode([5; 32]);
    let with = |fields: &[(&str, &str)]| {
        fields.iter().fold(Req::put("/bucket/k", "x"), |ask, (name, value)| {
            ask.header(&format!("{SSE_C}{name}"), value)
        })
    };
    for (fields, expected) in [
        (&[("key", &key[..])][..], "400 InvalidArgument"),
        (&[("algorithm", "AES256")], "400 InvalidArgument"),
        (&[("algorithm", "AES256"), ("key", &key)], "400 InvalidArgument"),
        (&[("algorithm", "AES256"), ("key", &key), ("key-md5", "eA==")], "400 InvalidArgument"),
        (&[("algorithm", "AES"), ("key", &key)], "400 InvalidEncryptionAlgorithmError"),
    ] {
        let reply = host.send(with(fields));
        assert_eq!(reply.outcome(), expected, "{fields:?}");
        assert!(!reply.text().contains(&key), "{fields:?} {}", reply.text());
    }
    let both = sse_c(Req::put("/bucket/k", "x").header(SSE_S3, "AES256"));
    assert_eq!(host.send(both).outcome(), "400 InvalidArgument");
    let kms = Req::put("/bucket/k", "x").header(SSE_S3, "aws:kms");
    assert_eq!(host.send(kms).outcome(), "501 NotImplemented");
}

#[test]
fn signature_mismatch_does_not_echo_the_sse_c_key() {
    let mut host = setup_host();
    let reply = host.send(sse_c(Req::put("/bucket/k", "x")).key(KEY_ID, "wrong"));
    assert_eq!(reply.outcome(), "403 SignatureDoesNotMatch");
    let signed = reply.element("CanonicalRequest").expect("it is shown");
    assert!(signed.contains(&format!("{SSE_C}key:...\n")), "{signed}");
    assert!(!reply.text().contains(&STANDARD.encode([5; 32])), "{}", reply.text());
}

#[test]
fn retried_sse_c_put_returns_the_same_etag() {
    let mut host = setup_host();
    let mut create = || {
        let create = sse_c(Req::put("/bucket/k", plain_text(900))).header("if-none-match", "*");
        let reply = send_ok(&mut host, create.header("amz-sdk-invocation-id", "1"));
        reply.header("etag").expect("a tag").to_owned()
    };
    assert_eq!(create(), create());
}

#[test]
fn conditional_get_needs_the_sse_c_key() {
    let mut host = setup_host();
    let stored = send_ok(&mut host, sse_c(Req::put("/bucket/k", "x")));
    let etag = stored.header("etag").expect("a tag").to_owned();
    let get = Req::get("/bucket/k").header("if-none-match", etag);
    assert_eq!(host.send(get.clone()).outcome(), "400 InvalidRequest");
    assert_eq!(host.send(sse_c(get)).status, 304);
}

#[test]
fn sse_s3_encrypts_with_the_cluster_key() {
    let mut host = setup_host();
    let body = plain_text(40 << 10);
    let req = Req::put("/bucket/k", body.clone()).header(SSE_S3, "AES256");
    let stored = send_ok(&mut host, req);
    assert_eq!(stored.header(SSE_S3), Some("AES256"));
    let plain_tag = format!("\"{}\"", hex::encode(digest::md5(&body)));
    assert_eq!(stored.header("etag"), Some(&*plain_tag));
    assert_no_plaintext(&host);
    let read = send_ok(&mut host, Req::get("/bucket/k"));
    assert_eq!(read.header(SSE_S3), Some("AES256"));
    assert_eq!(read.body, body);
    // A new key encrypts, and the old one still decrypts.
    let keys = [[8; 32], [9; 32]].map(EncryptionKey::new);
    host.view_mut().config.encryption_keys = keys.to_vec();
    assert_eq!(get_ok(&mut host, "/bucket/k").len(), 40 << 10);
    host.view_mut().config.encryption_keys = keys[..1].to_vec();
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "500 InternalError");
    host.view_mut().config.encryption_keys.clear();
    let req = Req::put("/bucket/k", "x").header(SSE_S3, "AES256");
    assert_eq!(host.send(req).outcome(), "501 NotImplemented");
}

#[test]
fn a_bucket_can_encrypt_by_default() {
    let mut host = setup_host();
    let unset = "404 ServerSideEncryptionConfigurationNotFoundError";
    assert_eq!(host.send(Req::get("/bucket?encryption")).outcome(), unset);
    let document = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
                    <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>\
                    </ServerSideEncryptionConfiguration>";
    send_ok(&mut host, Req::put("/bucket?encryption", document));
    assert_eq!(
        send_ok(&mut host, Req::get("/bucket?encryption")).element("SSEAlgorithm"),
        Some("AES256")
    );
    let stored = send_ok(&mut host, Req::put("/bucket/k", plain_text(100)));
    assert_eq!(stored.header(SSE_S3), Some("AES256"));
    assert_no_plaintext(&host);
    send_ok(&mut host, Req::new("DELETE", "/bucket?encryption"));
    assert_eq!(send_ok(&mut host, Req::put("/bucket/k", "x")).header(SSE_S3), None);
    assert_eq!(host.send(Req::get("/bucket?encryption")).outcome(), unset);
}

fn put_encryption(host: &mut Host, rule: &str) -> String {
    let root = "ServerSideEncryptionConfiguration";
    let document = format!("<{root}><Rule>{rule}</Rule></{root}>");
    host.send(Req::put("/bucket?encryption", document)).outcome()
}

const DEFAULT_XML: &str = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
     </ApplyServerSideEncryptionByDefault>";

fn blocked_xml(name: &str) -> String {
    format!(
        "<BlockedEncryptionTypes><EncryptionType>{name}</EncryptionType></BlockedEncryptionTypes>"
    )
}

#[test]
fn blocked_sse_c_refuses_new_objects_and_keeps_old_ones_readable() {
    let mut host = setup_host();
    send_ok(&mut host, sse_c(Req::put("/bucket/old", PLAIN)));
    let rule =
        format!("{DEFAULT_XML}<BucketKeyEnabled>true</BucketKeyEnabled>{}", blocked_xml("SSE-C"));
    assert_eq!(put_encryption(&mut host, &rule), "200");
    assert_eq!(send_ok(&mut host, Req::get("/bucket?encryption")).element("Rule"), Some(&*rule));
    let copy = Req::new("PUT", "/bucket/k").header("x-amz-copy-source", "/bucket/old");
    let copy = with_key(copy, SOURCE_SSE_C, 5);
    for write in [Req::put("/bucket/k", "x"), Req::new("POST", "/bucket/k?uploads"), copy] {
        assert_eq!(host.send(sse_c(write.clone())).outcome(), "403 AccessDenied");
        send_ok(&mut host, write);
    }
    assert_eq!(send_ok(&mut host, sse_c(Req::get("/bucket/old"))).body, PLAIN);
    assert_eq!(put_encryption(&mut host, &blocked_xml("SSE-S3")), "400 MalformedXML");
    assert_eq!(put_encryption(&mut host, &blocked_xml("NONE")), "200");
    send_ok(&mut host, sse_c(Req::put("/bucket/k", "x")));
    let stored = send_ok(&mut host, Req::put("/bucket/k", "x"));
    assert_eq!(stored.header(SSE_S3), Some("AES256"), "the default encryption stays");
    assert_eq!(put_encryption(&mut host, &blocked_xml("SSE-C")), "200");
    send_ok(&mut host, Req::new("DELETE", "/bucket?encryption"));
    send_ok(&mut host, sse_c(Req::put("/bucket/k", "x")));
}

#[test]
fn completion_may_repeat_the_encryption_of_its_upload() {
    let mut host = setup_host();
    let create = Req::new("POST", "/bucket/k?uploads");
    for (create, expected) in
        [(create.clone(), "400 InvalidRequest"), (create.header(SSE_S3, "AES256"), "200")]
    {
        let created = send_ok(&mut host, create);
        let target = format!("/bucket/k?uploadId={}", created.element("UploadId").expect("an ID"));
        let part = send_ok(&mut host, Req::put(&format!("{target}&partNumber=1"), PLAIN));
        let etag = part.header("etag").expect("an ETag");
        let parts = format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></\
             CompleteMultipartUpload>"
        );
        let complete = Req::new("POST", &target).body(parts).header(SSE_S3, "AES256");
        assert_eq!(host.send(complete).outcome(), expected);
    }
    let read = send_ok(&mut host, Req::get("/bucket/k"));
    assert_eq!((&read.body[..], read.header(SSE_S3)), (PLAIN, Some("AES256")));
}

#[test]
fn copy_uses_the_encryption_of_its_own_request() {
    let mut host = setup_host();
    let of_cluster = |ask: Req| ask.header(SSE_S3, "AES256");
    for len in [100, (16 << 10) + 5] {
        let body = plain_text(len);
        for from in 0..3 {
            for to in 0..3 {
                let upload = Req::put("/bucket/from", body.clone());
                let upload =
                    [upload.clone(), sse_c(upload.clone()), of_cluster(upload)][from].clone();
                send_ok(&mut host, upload);
                let copy =
                    Req::new("PUT", "/bucket/to").header("x-amz-copy-source", "/bucket/from");
                let copy = if from == 1 { with_key(copy, SOURCE_SSE_C, 5) } else { copy };
                let copy = [copy.clone(), sse_c(copy.clone()), of_cluster(copy)][to].clone();
                send_ok(&mut host, copy);
                let read = Req::get("/bucket/to");
                let read = send_ok(&mut host, if to == 1 { sse_c(read) } else { read });
                assert_eq!(read.body, body, "{len} bytes from {from} to {to}");
                assert_eq!(read.header(SSE_S3), (to == 2).then_some("AES256"));
            }
        }
    }
    send_ok(&mut host, sse_c(Req::put("/bucket/from", "x")));
    let copy = Req::new("PUT", "/bucket/to").header("x-amz-copy-source", "/bucket/from");
    assert_eq!(host.send(copy).outcome(), "400 InvalidRequest");
}

#[test]
fn each_part_of_an_upload_is_encrypted() {
    let mut host = setup_host();
    send_ok(&mut host, Req::put("/bucket/from", plain_text(9_000)));
    let created = send_ok(&mut host, sse_c(Req::new("POST", "/bucket/k?uploads")));
    let upload = created.element("UploadId").expect("an id").to_owned();
    let part = |number: u8| format!("/bucket/k?uploadId={upload}&partNumber={number}");
    assert_eq!(host.send(Req::put(&part(1), "x")).outcome(), "400 InvalidRequest");
    let first = plain_text(20_000);
    let first_tag = send_ok(&mut host, sse_c(Req::put(&part(1), first.clone())));
    let copy = Req::new("PUT", &part(2)).header("x-amz-copy-source", "/bucket/from");
    let second_tag = send_ok(&mut host, sse_c(copy)).element("ETag").expect("a tag").to_owned();
    send_ok(&mut host, Req::new("DELETE", "/bucket/from"));
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part><Part>\
         <PartNumber>2</PartNumber><ETag>{second_tag}</ETag></Part></CompleteMultipartUpload>",
        first_tag.header("etag").expect("a tag")
    );
    let complete = Req::new("POST", &format!("/bucket/k?uploadId={upload}")).body(list);
    let other = with_key(complete.clone(), SSE_C, 6);
    assert_eq!(host.send(other).outcome(), "400 InvalidRequest");
    let done = send_ok(&mut host, complete);
    assert_eq!(done.header(&format!("{SSE_C}algorithm")), Some("AES256"));
    assert_eq!(done.header(&format!("{SSE_C}key-md5")), None, "the request had none");
    let whole = [first, plain_text(9_000)].concat();
    assert_eq!(send_ok(&mut host, sse_c(Req::get("/bucket/k"))).body, whole);
    let range = Req::get("/bucket/k").header("range", "bytes=19990-20010");
    assert_eq!(send_ok(&mut host, sse_c(range)).body, whole[19_990..=20_010]);
}

fn compute_checksum(algorithm: Algorithm, bytes: &[u8]) -> (Vec<u8>, String) {
    let checksum = digest::compute_checksum(algorithm, bytes);
    (checksum.value.clone(), checksum.to_base64(None))
}

fn is_stored(host: &Host, wanted: &[u8]) -> bool {
    let rows = [Table::Object, Table::Part, Table::Manifest]
        .into_iter()
        .flat_map(|table| host.store.rows(table));
    rows.into_iter().any(|(_, value)| value.windows(wanted.len()).any(|window| window == wanted))
}

fn read_checksum(host: &mut Host, req: Req, algorithm: Algorithm) -> Option<String> {
    let reply = host.send(req.header("x-amz-checksum-mode", "ENABLED"));
    reply.header(algorithm.header_name()).map(str::to_owned)
}

#[test]
fn checksums_of_objects_with_a_clients_key_are_stored_encrypted() {
    for body in [plain_text(10), plain_text(40_000)] {
        let mut host = setup_host();
        let algorithm = Algorithm::Sha256;
        let (value, text) = compute_checksum(algorithm, &body);
        let put = sse_c(Req::put("/bucket/k", body)).header(algorithm.header_name(), &text);
        assert_eq!(host.send(put).header(algorithm.header_name()), Some(&*text));
        let copy = |to: &str| {
            with_key(Req::put(to, "").header("x-amz-copy-source", "bucket/k"), SOURCE_SSE_C, 5)
        };
        let copied = host.send(with_key(copy("/bucket/copy"), SSE_C, 6));
        assert_eq!(copied.element("ChecksumSHA256"), Some(&*text));
        assert!(!is_stored(&host, &value));
        assert_eq!(host.send(copy("/bucket/plain")).outcome(), "200");
        for ask in [
            sse_c(Req::get("/bucket/k")),
            with_key(Req::get("/bucket/copy"), SSE_C, 6),
            Req::get("/bucket/plain"),
        ] {
            assert_eq!(read_checksum(&mut host, ask, algorithm).as_ref(), Some(&text));
        }
    }
}

#[test]
fn a_copy_onto_itself_encrypts_a_checksum_that_is_stored_in_plain() {
    let mut host = setup_host();
    let algorithm = Algorithm::Sha256;
    let (value, text) = compute_checksum(algorithm, PLAIN);
    host.send(sse_c(Req::put("/bucket/k", PLAIN)).header(algorithm.header_name(), &text));
    host.store.rewrite_rows(Table::Object, |row: &mut ObjectRow| {
        let Content::Inline(meta) = &mut row.content else { panic!("it is small") };
        let checksum = meta.checksum.as_mut().expect("a checksum");
        checksum.value = value.clone();
        checksum.is_encrypted = false;
    });
    assert!(is_stored(&host, &value));
    let read = read_checksum(&mut host, sse_c(Req::get("/bucket/k")), algorithm);
    assert_eq!(read.as_ref(), Some(&text));
    let copy = with_key(
        Req::put("/bucket/k", "").header("x-amz-copy-source", "bucket/k"),
        SOURCE_SSE_C,
        5,
    );
    assert_eq!(host.send(sse_c(copy)).outcome(), "200");
    assert!(!is_stored(&host, &value));
    assert_eq!(read_checksum(&mut host, sse_c(Req::get("/bucket/k")), algorithm), Some(text));
}

#[test]
fn checksums_of_parts_need_the_clients_key() {
    let algorithm = Algorithm::Crc64Nvme;
    let (value, text) = compute_checksum(algorithm, PLAIN);
    for has_key in [true, false] {
        let mut host = setup_host();
        let create = sse_c(Req::new("POST", "/bucket/k?uploads"))
            .header("x-amz-checksum-algorithm", algorithm.name());
        let upload =
            format!("/bucket/k?uploadId={}", host.send(create).element("UploadId").expect("an ID"));
        let part = host.send(sse_c(Req::put(&format!("{upload}&partNumber=1"), PLAIN)));
        assert_eq!(part.header(algorithm.header_name()), Some(&*text));
        let send = |ask: Req| if has_key { sse_c(ask) } else { ask };
        let expected = has_key.then_some(&*text);
        assert_eq!(host.send(send(Req::get(&upload))).element(algorithm.element_name()), expected);
        let complete = Req::new("POST", &upload).body(format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag>\
             <ChecksumCRC64NVME>{text}</ChecksumCRC64NVME></Part></CompleteMultipartUpload>",
            part.header("etag").expect("a tag")
        ));
        assert_eq!(
            host.send(complete.clone().header(algorithm.header_name(), &text)).outcome(),
            "400 InvalidRequest"
        );
        for _ in ["first", "repeated"] {
            let reply = host.send(send(complete.clone()));
            assert_eq!((reply.status, reply.element(algorithm.element_name())), (200, expected));
        }
        assert!(!is_stored(&host, &value));
        assert_eq!(
            read_checksum(&mut host, sse_c(Req::get("/bucket/k")), algorithm).as_deref(),
            expected
        );
        let of_part =
            read_checksum(&mut host, sse_c(Req::get("/bucket/k?partNumber=1")), algorithm);
        assert_eq!(of_part.as_ref(), Some(&text));
    }
}

#[test]
fn default_checksum_never_reveals_data_with_a_clients_key() {
    let (value, text) = compute_checksum(Algorithm::DEFAULT, PLAIN);
    let mut host = setup_host();
    send_ok(&mut host, sse_c(Req::put("/bucket/put", PLAIN)));
    let created = send_ok(&mut host, sse_c(Req::new("POST", "/bucket/parts?uploads")));
    let upload = created.element("UploadId").expect("an ID");
    let part = send_ok(&mut host, sse_c(part_req("/bucket/parts", upload, 1, PLAIN)));
    let parts = [(1, part.header("etag").expect("a tag"))];
    send_ok(&mut host, sse_c(complete_req("/bucket/parts", upload, &parts)));
    put_ok(&mut host, "/bucket/copy", PLAIN);
    let copy = Req::put("/bucket/copy", "").header("x-amz-copy-source", "bucket/copy");
    send_ok(&mut host, sse_c(copy));
    assert!(!is_stored(&host, &value));
    for target in ["/bucket/put", "/bucket/parts", "/bucket/copy"] {
        let found = read_checksum(&mut host, sse_c(Req::get(target)), Algorithm::DEFAULT);
        assert_eq!(found.as_ref(), Some(&text), "{target}");
    }
}

#[test]
fn paused_download_continues_at_the_right_byte() {
    let mut host = setup_host();
    let body = plain_text(60_000);
    send_ok(&mut host, Req::put("/bucket/k", body.clone()).header(SSE_S3, "AES256"));
    for (pause_after, no_spare_memory) in [(1001, false), (1001, true), (16_000, false)] {
        host.faults.pause_after = Some(pause_after);
        host.faults.no_spare_memory = no_spare_memory;
        let reply = host.send(Req::get("/bucket/k").header("range", "bytes=7-58999"));
        assert!(reply.body == body[7..59_000], "{pause_after}");
    }
}

#[test]
fn policy_that_demands_sse_c_checks_each_side_of_a_copy() {
    let mut host = setup_host();
    put_ok(&mut host, "/bucket/plain", PLAIN);
    deny_if(&mut host, serde_json::json!({ "Null": { format!("s3:{SSE_C}algorithm"): true } }));
    send_ok(&mut host, sse_c(Req::put("/bucket/k", PLAIN)));
    let copy = |source| sse_c(Req::put("/bucket/copy", "")).header("x-amz-copy-source", source);
    send_ok(&mut host, with_key(copy("bucket/k"), SOURCE_SSE_C, 5));
    assert_eq!(host.send(copy("bucket/plain")).status, 403);
}

#[test]
fn completion_verifies_a_crc_that_the_parts_lack() {
    let mut host = setup_host();
    let body = plain_text(40_000);
    let [plain, sse_s3]: [fn(Req) -> Req; 2] = [|req| req, |req| req.header(SSE_S3, "AES256")];
    for (encrypt, add_key) in [(plain, plain), (sse_s3, plain), (sse_c, sse_c)] {
        for crc in [Algorithm::Crc32, Algorithm::Crc64Nvme] {
            let created = send_ok(&mut host, encrypt(Req::new("POST", "/bucket/k?uploads")));
            let upload = created.element("UploadId").expect("an ID");
            let (start, end) = body.split_at(20_001);
            let first = part_req("/bucket/k", upload, 1, start)
                .header("x-amz-checksum-crc32", compute_checksum(Algorithm::Crc32, start).1);
            let [one, two] = [first, part_req("/bucket/k", upload, 2, end)].map(|req| {
                send_ok(&mut host, add_key(req)).header("etag").expect("a tag").to_owned()
            });
            for (bytes, expected) in [(start, "400 BadDigest"), (&body[..], "200")] {
                let req = add_key(complete_req("/bucket/k", upload, &[(1, &one), (2, &two)]));
                let reply =
                    host.send(req.header(crc.header_name(), compute_checksum(crc, bytes).1));
                assert_eq!(reply.outcome(), expected);
            }
            let read = add_key(Req::get("/bucket/k")).header("x-amz-checksum-mode", "ENABLED");
            assert_eq!(
                host.send(read).header(crc.header_name()),
                Some(&*compute_checksum(crc, &body).1)
            );
        }
    }
}

#[test]
fn default_encryption_allows_a_copy_onto_itself() {
    let mut host = setup_host();
    let rule = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></\
                ApplyServerSideEncryptionByDefault>";
    assert_eq!(put_encryption(&mut host, rule), "200");
    put_ok(&mut host, "/bucket/k", PLAIN);
    send_ok(&mut host, Req::put("/bucket/k", "").header("x-amz-copy-source", "bucket/k"));
    assert_eq!(get_ok(&mut host, "/bucket/k"), PLAIN);
}
