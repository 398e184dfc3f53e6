//! Server-side encryption.

use base64::{Engine, engine::general_purpose::STANDARD};

use super::{get, put};
use crate::{
    checksum::Algorithm,
    level::Level,
    s3::digest,
    store::Table,
    testing::{Ask, Host, KEY_ID, Reply},
    view::EncryptionKey,
};

const CUSTOMER: &str = "x-amz-server-side-encryption-customer-";
const SOURCE: &str = "x-amz-copy-source-server-side-encryption-customer-";
const CLUSTER: &str = "x-amz-server-side-encryption";

/// Must never reach a disk unencrypted.
const PLAIN: &[u8] = b"nobody who finds this disk may read these words";

fn host() -> Host {
    let mut host = Host::new();
    let config = &mut host.view_mut().config;
    config.encryption_keys = vec![EncryptionKey::new([9; 32])];
    config.compression = None;
    // Small, because tests encrypt slowly.
    (config.block_size, config.part_min) = (16 << 10, 1);
    host
}

/// Adds a client's key, 32 times this byte.
fn with_key(ask: Ask, prefix: &str, byte: u8) -> Ask {
    let key = [byte; 32];
    ask.header(&format!("{prefix}algorithm"), "AES256")
        .header(&format!("{prefix}key"), STANDARD.encode(key))
        .header(&format!("{prefix}key-md5"), STANDARD.encode(digest::md5(&key)))
}

fn sealed(ask: Ask) -> Ask {
    with_key(ask, CUSTOMER, 5)
}

/// An object of this length that has the text in each of its blocks.
fn object(len: usize) -> Vec<u8> {
    PLAIN.iter().copied().cycle().take(len).collect()
}

/// Searches the disk and the rows.
fn is_readable(host: &Host) -> bool {
    let tables = [Table::Inline, Table::Object, Table::Part, Table::Upload];
    let has = |value: &[u8]| value.windows(PLAIN.len()).any(|window| window == PLAIN);
    host.disk.contains(PLAIN)
        || tables.into_iter().any(|table| host.store.rows(table).any(|(_, value)| has(value)))
}

fn assert_nothing_is_readable(host: &Host) {
    assert!(!is_readable(host));
    for table in [Table::Object, Table::Part, Table::Upload] {
        for (_, value) in host.store.rows(table) {
            let has_key = value.windows(32).any(|window| window == [5; 32] || window == [9; 32]);
            assert!(!has_key, "{}", table.name());
        }
    }
}

fn ask(host: &mut Host, ask: Ask) -> Reply {
    let reply = host.ask(ask);
    assert!(reply.status < 300, "{}", reply.text());
    reply
}

#[test]
fn an_object_is_encrypted_with_the_key_of_its_client() {
    let mut host = host();
    for len in [0, 48, 8 << 10, 16 << 10, (40 << 10) + 77] {
        let body = object(len);
        let stored = ask(&mut host, sealed(Ask::put("/bucket/k", body.clone())));
        assert_eq!(stored.header(&format!("{CUSTOMER}algorithm")), Some("AES256"));
        let plain_tag = format!("\"{}\"", hex::encode(digest::md5(&body)));
        assert_ne!(stored.header("etag"), Some(&*plain_tag));
        assert_nothing_is_readable(&host);
        let read = ask(&mut host, sealed(Ask::get("/bucket/k")));
        assert_eq!(read.body, body, "{len}");
        assert_eq!(read.header("etag"), stored.header("etag"));
        if len > 100 {
            let range = format!("bytes={}-{}", len / 3, len - 2);
            let part = ask(&mut host, sealed(Ask::get("/bucket/k").header("range", range)));
            assert_eq!(part.body, body[len / 3..=len - 2]);
        }
    }
    for (asked, expected) in [
        (Ask::get("/bucket/k"), "400 InvalidRequest"),
        (with_key(Ask::get("/bucket/k"), CUSTOMER, 8), "400 InvalidRequest"),
        (Ask::get("/bucket/k").header(CLUSTER, "AES256"), "400 InvalidArgument"),
        (sealed(Ask::get("/bucket/none")), "404 NoSuchKey"),
        (Ask::new("DELETE", "/bucket/k"), "204"),
    ] {
        assert_eq!(host.ask(asked).outcome(), expected);
    }
    put(&mut host, "/bucket/k", object(20 << 10));
    assert!(is_readable(&host), "without encryption, the text is found");
    assert_eq!(host.ask(sealed(Ask::get("/bucket/k"))).outcome(), "400 InvalidRequest");
}

#[test]
fn a_wrong_key_is_refused_and_not_repeated() {
    let mut host = host();
    let key = STANDARD.encode([5; 32]);
    let with = |fields: &[(&str, &str)]| {
        fields.iter().fold(Ask::put("/bucket/k", "x"), |ask, (name, value)| {
            ask.header(&format!("{CUSTOMER}{name}"), value)
        })
    };
    for (fields, expected) in [
        (&[("key", &key[..])][..], "400 InvalidArgument"),
        (&[("algorithm", "AES256")], "400 InvalidArgument"),
        (&[("algorithm", "AES256"), ("key", &key)], "400 InvalidArgument"),
        (&[("algorithm", "AES256"), ("key", &key), ("key-md5", "eA==")], "400 InvalidArgument"),
        (&[("algorithm", "AES"), ("key", &key)], "400 InvalidEncryptionAlgorithmError"),
    ] {
        let reply = host.ask(with(fields));
        assert_eq!(reply.outcome(), expected, "{fields:?}");
        assert!(!reply.text().contains(&key), "{fields:?} {}", reply.text());
    }
    let both = sealed(Ask::put("/bucket/k", "x").header(CLUSTER, "AES256"));
    assert_eq!(host.ask(both).outcome(), "400 InvalidArgument");
    let kms = Ask::put("/bucket/k", "x").header(CLUSTER, "aws:kms");
    assert_eq!(host.ask(kms).outcome(), "501 NotImplemented");
}

#[test]
fn a_wrong_signature_does_not_repeat_the_key_for_the_object() {
    let mut host = host();
    let reply = host.ask(sealed(Ask::put("/bucket/k", "x")).key(KEY_ID, "wrong"));
    assert_eq!(reply.outcome(), "403 SignatureDoesNotMatch");
    let signed = reply.element("CanonicalRequest").expect("it is shown");
    assert!(signed.contains(&format!("{CUSTOMER}key:...\n")), "{signed}");
    assert!(!reply.text().contains(&STANDARD.encode([5; 32])), "{}", reply.text());
}

#[test]
fn a_retry_gets_the_entity_tag_of_its_first_try() {
    let mut host = host();
    let mut create = || {
        let create = sealed(Ask::put("/bucket/k", object(900))).header("if-none-match", "*");
        let reply = ask(&mut host, create.header("amz-sdk-invocation-id", "1"));
        reply.header("etag").expect("a tag").to_owned()
    };
    assert_eq!(create(), create());
}

#[test]
fn without_the_key_conditions_reveal_nothing() {
    let mut host = host();
    let stored = ask(&mut host, sealed(Ask::put("/bucket/k", "x")));
    let etag = stored.header("etag").expect("a tag").to_owned();
    let get = Ask::get("/bucket/k").header("if-none-match", etag);
    assert_eq!(host.ask(get.clone()).outcome(), "400 InvalidRequest");
    assert_eq!(host.ask(sealed(get)).status, 304);
}

#[test]
fn an_object_is_encrypted_with_the_key_of_the_cluster() {
    let mut host = host();
    let body = object(40 << 10);
    let asked = Ask::put("/bucket/k", body.clone()).header(CLUSTER, "AES256");
    let stored = ask(&mut host, asked);
    assert_eq!(stored.header(CLUSTER), Some("AES256"));
    let plain_tag = format!("\"{}\"", hex::encode(digest::md5(&body)));
    assert_eq!(stored.header("etag"), Some(&*plain_tag));
    assert_nothing_is_readable(&host);
    let read = ask(&mut host, Ask::get("/bucket/k"));
    assert_eq!(read.header(CLUSTER), Some("AES256"));
    assert_eq!(read.body, body);
    // A new key encrypts, and the old one still decrypts.
    let keys = [[8; 32], [9; 32]].map(EncryptionKey::new);
    host.view_mut().config.encryption_keys = keys.to_vec();
    assert_eq!(get(&mut host, "/bucket/k").len(), 40 << 10);
    host.view_mut().config.encryption_keys = keys[..1].to_vec();
    assert_eq!(host.ask(Ask::get("/bucket/k")).outcome(), "500 InternalError");
    host.view_mut().config.encryption_keys.clear();
    let asked = Ask::put("/bucket/k", "x").header(CLUSTER, "AES256");
    assert_eq!(host.ask(asked).outcome(), "501 NotImplemented");
}

#[test]
fn a_bucket_can_encrypt_by_default() {
    let mut host = host();
    let unset = "404 ServerSideEncryptionConfigurationNotFoundError";
    assert_eq!(host.ask(Ask::get("/bucket?encryption")).outcome(), unset);
    let document = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
                    <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>\
                    </ServerSideEncryptionConfiguration>";
    ask(&mut host, Ask::put("/bucket?encryption", document));
    assert_eq!(
        ask(&mut host, Ask::get("/bucket?encryption")).element("SSEAlgorithm"),
        Some("AES256")
    );
    let stored = ask(&mut host, Ask::put("/bucket/k", object(100)));
    assert_eq!(stored.header(CLUSTER), Some("AES256"));
    assert_nothing_is_readable(&host);
    ask(&mut host, Ask::new("DELETE", "/bucket?encryption"));
    assert_eq!(ask(&mut host, Ask::put("/bucket/k", "x")).header(CLUSTER), None);
    assert_eq!(host.ask(Ask::get("/bucket?encryption")).outcome(), unset);
}

#[test]
fn a_copy_is_encrypted_as_its_request_says() {
    let mut host = host();
    let of_cluster = |ask: Ask| ask.header(CLUSTER, "AES256");
    for len in [100, (16 << 10) + 5] {
        let body = object(len);
        for from in 0..3 {
            for to in 0..3 {
                let upload = Ask::put("/bucket/from", body.clone());
                let upload =
                    [upload.clone(), sealed(upload.clone()), of_cluster(upload)][from].clone();
                ask(&mut host, upload);
                let copy =
                    Ask::new("PUT", "/bucket/to").header("x-amz-copy-source", "/bucket/from");
                let copy = if from == 1 { with_key(copy, SOURCE, 5) } else { copy };
                let copy = [copy.clone(), sealed(copy.clone()), of_cluster(copy)][to].clone();
                ask(&mut host, copy);
                let read = Ask::get("/bucket/to");
                let read = ask(&mut host, if to == 1 { sealed(read) } else { read });
                assert_eq!(read.body, body, "{len} bytes from {from} to {to}");
                assert_eq!(read.header(CLUSTER), (to == 2).then_some("AES256"));
            }
        }
    }
    ask(&mut host, sealed(Ask::put("/bucket/from", "x")));
    let copy = Ask::new("PUT", "/bucket/to").header("x-amz-copy-source", "/bucket/from");
    assert_eq!(host.ask(copy).outcome(), "400 InvalidRequest");
}

#[test]
fn each_part_of_an_upload_is_encrypted() {
    let mut host = host();
    ask(&mut host, Ask::put("/bucket/from", object(9_000)));
    let created = ask(&mut host, sealed(Ask::new("POST", "/bucket/k?uploads")));
    let upload = created.element("UploadId").expect("an id").to_owned();
    let part = |number: u8| format!("/bucket/k?uploadId={upload}&partNumber={number}");
    assert_eq!(host.ask(Ask::put(&part(1), "x")).outcome(), "400 InvalidRequest");
    let first = object(20_000);
    let first_tag = ask(&mut host, sealed(Ask::put(&part(1), first.clone())));
    let copy = Ask::new("PUT", &part(2)).header("x-amz-copy-source", "/bucket/from");
    let second_tag = ask(&mut host, sealed(copy)).element("ETag").expect("a tag").to_owned();
    ask(&mut host, Ask::new("DELETE", "/bucket/from"));
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>\
         <Part><PartNumber>2</PartNumber><ETag>{second_tag}</ETag></Part></CompleteMultipartUpload>",
        first_tag.header("etag").expect("a tag")
    );
    let complete = Ask::new("POST", &format!("/bucket/k?uploadId={upload}")).body(list);
    let other = with_key(complete.clone(), CUSTOMER, 6);
    assert_eq!(host.ask(other).outcome(), "400 InvalidRequest");
    let done = ask(&mut host, complete);
    assert_eq!(done.header(&format!("{CUSTOMER}algorithm")), Some("AES256"));
    assert_eq!(done.header(&format!("{CUSTOMER}key-md5")), None, "the request had none");
    let whole = [first, object(9_000)].concat();
    assert_eq!(ask(&mut host, sealed(Ask::get("/bucket/k"))).body, whole);
    let range = Ask::get("/bucket/k").header("range", "bytes=19990-20010");
    assert_eq!(ask(&mut host, sealed(range)).body, whole[19_990..=20_010]);
}

fn compute_checksum(algorithm: Algorithm, bytes: &[u8]) -> (Vec<u8>, String) {
    let checksum = digest::checksum(algorithm, bytes);
    (checksum.value.clone(), checksum.text(None))
}

fn is_stored(host: &Host, wanted: &[u8]) -> bool {
    let rows = [Table::Object, Table::Part, Table::Manifest]
        .into_iter()
        .flat_map(|table| host.store.rows(table));
    rows.into_iter().any(|(_, value)| value.windows(wanted.len()).any(|window| window == wanted))
}

fn read_checksum(host: &mut Host, ask: Ask, algorithm: Algorithm) -> Option<String> {
    let reply = host.ask(ask.header("x-amz-checksum-mode", "ENABLED"));
    reply.header(algorithm.header()).map(str::to_owned)
}

#[test]
fn checksums_of_objects_with_a_clients_key_are_stored_encrypted() {
    for body in [object(10), object(40_000)] {
        let (mut host, algorithm) = (host(), Algorithm::Sha256);
        let (value, text) = compute_checksum(algorithm, &body);
        let put = sealed(Ask::put("/bucket/k", body)).header(algorithm.header(), &text);
        assert_eq!(host.ask(put).header(algorithm.header()), Some(&*text));
        let copy = |to: &str| {
            with_key(Ask::put(to, "").header("x-amz-copy-source", "bucket/k"), SOURCE, 5)
        };
        let copied = host.ask(with_key(copy("/bucket/copy"), CUSTOMER, 6));
        assert_eq!(copied.element("ChecksumSHA256"), Some(&*text));
        assert!(!is_stored(&host, &value));
        assert_eq!(host.ask(copy("/bucket/plain")).outcome(), "200");
        for ask in [
            sealed(Ask::get("/bucket/k")),
            with_key(Ask::get("/bucket/copy"), CUSTOMER, 6),
            Ask::get("/bucket/plain"),
        ] {
            assert_eq!(read_checksum(&mut host, ask, algorithm).as_ref(), Some(&text));
        }
    }
}

#[test]
fn a_copy_onto_itself_encrypts_a_checksum_from_before_the_upgrade() {
    let (mut host, algorithm) = (host(), Algorithm::Sha256);
    let (value, text) = compute_checksum(algorithm, PLAIN);
    host.view_mut().level = Level(2);
    host.ask(sealed(Ask::put("/bucket/k", PLAIN)).header(algorithm.header(), &text));
    assert!(is_stored(&host, &value), "nodes of 0.2.0 need it so");
    host.view_mut().level = Level::CURRENT;
    let copy =
        with_key(Ask::put("/bucket/k", "").header("x-amz-copy-source", "bucket/k"), SOURCE, 5);
    assert_eq!(host.ask(sealed(copy)).outcome(), "200");
    assert!(!is_stored(&host, &value));
    assert_eq!(read_checksum(&mut host, sealed(Ask::get("/bucket/k")), algorithm), Some(text));
}

#[test]
fn checksums_of_parts_need_the_clients_key() {
    let algorithm = Algorithm::Crc64Nvme;
    let (value, text) = compute_checksum(algorithm, PLAIN);
    for has_key in [true, false] {
        let mut host = host();
        let create = sealed(Ask::new("POST", "/bucket/k?uploads"))
            .header("x-amz-checksum-algorithm", algorithm.name());
        let upload =
            format!("/bucket/k?uploadId={}", host.ask(create).element("UploadId").expect("an ID"));
        let part = host.ask(sealed(Ask::put(&format!("{upload}&partNumber=1"), PLAIN)));
        assert_eq!(part.header(algorithm.header()), Some(&*text));
        let send = |ask: Ask| if has_key { sealed(ask) } else { ask };
        let expected = has_key.then_some(&*text);
        assert_eq!(host.ask(send(Ask::get(&upload))).element(algorithm.element()), expected);
        let complete = Ask::new("POST", &upload).body(format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag>\
             <ChecksumCRC64NVME>{text}</ChecksumCRC64NVME></Part></CompleteMultipartUpload>",
            part.header("etag").expect("a tag")
        ));
        assert_eq!(
            host.ask(complete.clone().header(algorithm.header(), &text)).outcome(),
            "400 InvalidRequest"
        );
        for _ in ["first", "repeated"] {
            let reply = host.ask(send(complete.clone()));
            assert_eq!((reply.status, reply.element(algorithm.element())), (200, expected));
        }
        assert!(!is_stored(&host, &value));
        assert_eq!(
            read_checksum(&mut host, sealed(Ask::get("/bucket/k")), algorithm).as_deref(),
            expected
        );
        let of_part =
            read_checksum(&mut host, sealed(Ask::get("/bucket/k?partNumber=1")), algorithm);
        assert_eq!(of_part.as_ref(), Some(&text));
    }
}
