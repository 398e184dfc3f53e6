//! Request heads: finding the operation, and the claim of a signature. A key that is accepted is
//! within its limits.

use bytes::Bytes;
use mews_core::{
    http::RequestHead,
    s3::{
        auth,
        request::{self, KEY_MAX},
        sign::{PayloadSigning, RequestSigner},
    },
    time::Timestamp,
    view::Config,
};

pub(crate) const NOW: Timestamp = Timestamp(1_790_000_000_000);

pub fn check_input(input: &[u8]) {
    let config = Config { root_domain: Some("s3.example.org".to_owned()), ..Config::default() };
    let Ok(request) = request::parse(read_head(input), &config) else { return };
    if let Some(key) = &request.key {
        assert!(request.bucket.is_some() && (1..=KEY_MAX).contains(&key.len()));
    }
    let verified = auth::parse_claim(&request, NOW, &config)
        .and_then(|claim| claim.verify("secret", &request));
    drop(verified.and_then(|verified| verified.open_decoder(&request)));
}

/// Reads a method and a target from the first line, and a header from each other one. HTTP's syntax
/// is the shells' job.
pub(crate) fn read_head(input: &[u8]) -> RequestHead {
    let split_line = |line: &[u8]| {
        let mut parts = line.splitn(2, |byte| *byte == b' ');
        let name = String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned();
        (name, Bytes::copy_from_slice(parts.next().unwrap_or_default()))
    };
    let mut lines = input.split(|byte| *byte == b'\n').map(split_line);
    let (method, target) = lines.next().unwrap_or_default();
    RequestHead {
        method,
        target: target.to_vec(),
        headers: lines.map(|(name, value)| (name.to_ascii_lowercase(), value)).collect(),
        body_len: Some(0),
        peer: "192.0.2.1:1000".to_owned(),
        is_secure: false,
        is_http_1_0: false,
    }
}

pub fn list_samples() -> Vec<Vec<u8>> {
    let heads = [
        "GET /b?list-type=2&prefix=a%2F&max-keys=3\nhost h",
        "PUT /k%20?partNumber=1&uploadId=00\n\
         host b.s3.example.org:3900\nx-amz-copy-source /b/k?versionId=null",
        "PUT /b/k\nhost h\ncontent-md5 1B2M2Y8AsgTpgAmY7PhCfg==\nx-amz-checksum-crc32 AAAAAA==",
        "POST http://h/b?delete\nhost h\nx-amz-expected-bucket-owner 1",
        "GET /b/k?AWSAccessKeyId=MK1&Expires=1790000100&Signature=AAAA&x-amz-meta-a=b\nhost h",
        "GET /b/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&\
         X-Amz-Credential=MK1%2F20260921%2Fr%2Fs3%2Faws4_request&X-Amz-Date=20260921T141320Z&\
         X-Amz-Expires=60&X-Amz-SignedHeaders=host&X-Amz-Signature=00\n\
         host h",
    ];
    let add_signature = |text: &str| {
        let mut head = read_head(text.as_bytes());
        let unsigned = head.headers.len();
        RequestSigner::new("MK1", "secret", "r")
            .sign(&mut head, PayloadSigning::Unsigned, NOW)
            .ok()?;
        let lines = head.headers[unsigned..]
            .iter()
            .map(|(name, value)| [b"\n", name.as_bytes(), b" ", value].concat());
        Some([text.as_bytes().to_vec()].into_iter().chain(lines).flatten().collect())
    };
    heads.into_iter().filter_map(add_signature).chain(heads.map(Vec::from)).collect()
}
