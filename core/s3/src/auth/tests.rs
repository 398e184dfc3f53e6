use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mews_base::checksum::Algorithm;
use mews_domain::limits::EXPIRES_MAX;
use mews_http::RequestHead;
use proptest::prelude::*;
use ring::hmac;

use super::{canonical::CanonicalRequest, *};
use crate::{
    body::{BodyDecoder, BodyError},
    error::Code,
    request::{QueryParams, parse_unchecked},
    sign::{PayloadSigning, RequestSigner},
    tests::build_head,
};

const SUITE_SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
const S3_SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";

macro_rules! vector {
    ($name:literal) => {
        ($name, include_str!(concat!("../../../../testdata/sigv4/", $name)))
    };
}

const SIGV4_SUITE: &[(&str, &str)] = &[
    vector!("suite/get-header-key-duplicate.txt"),
    vector!("suite/get-header-value-order.txt"),
    vector!("suite/get-header-value-trim.txt"),
    vector!("suite/get-relative-relative-unnormalized.txt"),
    vector!("suite/get-slashes-unnormalized.txt"),
    vector!("suite/get-space-unnormalized.txt"),
    vector!("suite/get-unreserved.txt"),
    vector!("suite/get-utf8.txt"),
    vector!("suite/get-vanilla-query-order-key-case.txt"),
    vector!("suite/get-vanilla-utf8-query.txt"),
    vector!("suite/post-x-www-form-urlencoded.txt"),
];

const S3_EXAMPLES: &[(&str, &str)] = &[
    vector!("s3/get-bucket-lifecycle.txt"),
    vector!("s3/get-object-range.txt"),
    vector!("s3/list-objects.txt"),
    vector!("s3/presigned-get-object.txt"),
    vector!("s3/put-object.txt"),
    vector!("s3/put-object-chunked.txt"),
    vector!("s3/put-object-trailer.txt"),
];

/// Parses a request in the format of the test vectors, whose targets may contain blanks.
fn parse_vector(text: &str) -> RequestHead {
    let (head, body) = text.split_once("\n\n").unwrap();
    let mut lines = head.lines();
    let line = lines.next().unwrap().strip_suffix(" HTTP/1.1").unwrap();
    let (method, target) = line.split_once(' ').unwrap();
    let field = |line: &str| {
        let (name, value) = line.split_once(':').unwrap();
        (name.to_ascii_lowercase(), Bytes::from(value.trim().to_owned()))
    };
    RequestHead {
        method: method.to_owned(),
        target: target.as_bytes().to_vec(),
        headers: lines.map(field).collect(),
        body_len: Some(body.len() as u64),
        peer: String::new(),
        is_secure: false,
        is_http_1_0: false,
    }
}

fn test_config() -> Config {
    Config { root_domain: Some("s3.amazonaws.com".to_owned()), ..Config::default() }
}

/// About noon of the day on which the examples of the S3 documentation were signed.
const EXAMPLE_DATE: Timestamp = Timestamp(1_369_353_600_000);

fn parse_head(head: RequestHead) -> Request {
    parse_unchecked(head, &test_config()).unwrap()
}

fn verify_head(
    head: RequestHead,
    secret: &str,
    now: Timestamp,
) -> Result<VerifiedRequest, S3Error> {
    let request = parse_head(head);
    parse_claim(&request, now, &test_config())?.verify(secret, &request)
}

fn error_code(result: Result<VerifiedRequest, S3Error>) -> Code {
    result.expect_err("it must be refused").code
}

#[test]
fn signatures_match_the_aws_sigv4_test_suite() {
    for (name, text) in SIGV4_SUITE {
        let head = parse_vector(text);
        let authorization = String::from_utf8(head.get("authorization").unwrap().to_vec()).unwrap();
        let after =
            |start: &str| authorization.split_once(start).unwrap().1.split(',').next().unwrap();
        let signed: Vec<&str> = after("SignedHeaders=").split(';').collect();
        let payload =
            mews_domain::digest::sha256_hex(text.split_once("\n\n").unwrap().1.as_bytes());
        let (path, query) = head.path_and_query();
        let canonical = CanonicalRequest {
            method: &head.method,
            path,
            query: &QueryParams::parse(query.unwrap_or_default()).unwrap(),
            is_presigned: false,
            headers: &head.headers,
            signed_headers: &signed,
            payload_hash: &payload,
        }
        .format();
        let scope = CredentialScope {
            day: "20150830".to_owned(),
            region: "us-east-1".to_owned(),
            service: "service".to_owned(),
        };
        let text = canonical::string_to_sign("20150830T123600Z", &scope, &canonical);
        let key = canonical::signing_key(SUITE_SECRET, &scope);
        let signature = hex::encode(hmac::sign(&key, text.as_bytes()));
        assert_eq!(signature, after("Signature="), "{name}:\n{canonical}");
    }
}

#[test]
fn the_examples_of_the_s3_documentation_verify() {
    for (name, text) in S3_EXAMPLES {
        let verified = verify_head(parse_vector(text), S3_SECRET, EXAMPLE_DATE);
        assert_eq!(
            verified.map_err(|error| format!("{name}: {error:?}")).unwrap().key_id(),
            "AKIAIOSFODNN7EXAMPLE"
        );
        assert_eq!(
            error_code(verify_head(parse_vector(text), SUITE_SECRET, EXAMPLE_DATE)),
            Code::SignatureDoesNotMatch,
            "{name}"
        );
    }
}

#[test]
fn tampering_with_a_signed_request_is_refused() {
    for (name, text) in S3_EXAMPLES {
        let mut head = parse_vector(text);
        head.method = if head.method == "GET" { "PUT" } else { "GET" }.to_owned();
        assert_eq!(
            error_code(verify_head(head, S3_SECRET, EXAMPLE_DATE)),
            Code::SignatureDoesNotMatch,
            "{name}: method"
        );
        let mut head = parse_vector(text);
        head.target.splice(1..1, *b"x");
        assert_eq!(
            error_code(verify_head(head, S3_SECRET, EXAMPLE_DATE)),
            Code::SignatureDoesNotMatch,
            "{name}: path"
        );
        let mut head = parse_vector(text);
        head.target.extend_from_slice(if head.target.contains(&b'?') { b"&a=b" } else { b"?a=b" });
        assert_eq!(
            error_code(verify_head(head, S3_SECRET, EXAMPLE_DATE)),
            Code::SignatureDoesNotMatch,
            "{name}: query"
        );
        let mut head = parse_vector(text);
        head.headers.iter_mut().find(|(name, _)| name == "host").unwrap().1 =
            Bytes::from("elsewhere.s3.amazonaws.com");
        assert_eq!(
            error_code(verify_head(head, S3_SECRET, EXAMPLE_DATE)),
            Code::SignatureDoesNotMatch,
            "{name}: host"
        );
        let mut head = parse_vector(text);
        head.headers.push(("x-amz-meta-added".to_owned(), Bytes::from("1")));
        assert_eq!(
            error_code(verify_head(head, S3_SECRET, EXAMPLE_DATE)),
            Code::AccessDenied,
            "{name}: an unsigned header"
        );
    }
}

/// Decodes the 66,560 letters of the documentation's example, framed with the published signatures.
fn decode_chunked_example(head: &str, signatures: &str, announced: u64) -> Result<(), BodyError> {
    let mut signatures = signatures.lines();
    let mut raw = Vec::new();
    for size in [65536, 1024, 0] {
        let signature = signatures.next().unwrap();
        raw.extend_from_slice(format!("{size:x};chunk-signature={signature}\r\n").as_bytes());
        raw.extend(std::iter::repeat_n(b'a', size));
        if size > 0 {
            raw.extend_from_slice(b"\r\n");
        }
    }
    if let Some(signature) = signatures.next() {
        raw.extend_from_slice(b"x-amz-checksum-crc32c:sOO8/Q==\r\n");
        raw.extend_from_slice(format!("x-amz-trailer-signature:{signature}\r\n").as_bytes());
    }
    raw.extend_from_slice(b"\r\n");
    assert_eq!(raw.len() as u64, announced, "the example's own content-length");
    let mut head = parse_vector(head);
    head.body_len = Some(raw.len() as u64);
    let request = parse_head(head);
    let verified = parse_claim(&request, EXAMPLE_DATE, &test_config())
        .unwrap()
        .verify(S3_SECRET, &request)
        .unwrap();
    let mut decoder = verified.open_decoder(&request).unwrap();
    let mut out = BytesMut::new();
    for piece in raw.chunks(1000) {
        decoder.push(piece, &mut out)?;
    }
    assert_eq!(decoder.finish(&[])?.len, 66560);
    assert_eq!(out.len(), 66560);
    Ok(())
}

#[test]
fn the_chunked_example_of_the_documentation_verifies() {
    let head = include_str!("../../../../testdata/sigv4/s3/put-object-chunked.txt");
    let signatures = include_str!("../../../../testdata/sigv4/s3/put-object-chunked.signatures");
    decode_chunked_example(head, signatures, 66824).unwrap();
    let wrong = signatures.replacen('8', "9", 1);
    assert_eq!(decode_chunked_example(head, &wrong, 66824), Err(BodyError::BadSignature));
}

#[test]
fn the_trailer_example_of_the_documentation_verifies() {
    let head = include_str!("../../../../testdata/sigv4/s3/put-object-trailer.txt");
    let signatures = include_str!("../../../../testdata/sigv4/s3/put-object-trailer.signatures");
    let announced = 66946;
    decode_chunked_example(head, signatures, announced).unwrap();
    let at = signatures.trim_end().len() - 1;
    let wrong = format!("{}0\n", &signatures[..at]);
    assert_eq!(decode_chunked_example(head, &wrong, announced), Err(BodyError::BadSignature));
}

const NOW: Timestamp = Timestamp(1_790_000_000_000);

fn unsigned_head(method: &str, target: &str) -> RequestHead {
    build_head(method, target.as_bytes(), &[("host", "127.0.0.1:3900")])
}

fn test_signer() -> RequestSigner {
    RequestSigner::new("GK/with/slashes", "secret", "garage")
}

fn signed_head(method: &str, target: &str) -> RequestHead {
    let mut head = unsigned_head(method, target);
    test_signer().sign(&mut head, PayloadSigning::Unsigned, NOW).unwrap();
    head
}

fn set_header(head: &mut RequestHead, name: &str, value: &str) {
    head.headers.retain(|(each, _)| each != name);
    head.headers.push((name.to_owned(), Bytes::from(value.to_owned())));
}

#[test]
fn requests_from_our_signer_verify() {
    for target in [
        "/",
        "/b",
        "/b/a//b",
        "/b/../y",
        "/b/%2E",
        "/b/a%20b+c%2Bd",
        "/b/%E1%88%B4?list-type=2&prefix=a+b%2F&delimiter",
    ] {
        let verified = verify_head(signed_head("GET", target), "secret", NOW).unwrap();
        assert_eq!(verified.key_id(), "GK/with/slashes");
        assert_eq!(verified.mode(), PayloadMode::Unsigned);
        assert_eq!(
            error_code(verify_head(signed_head("GET", target), "wrong", NOW)),
            Code::SignatureDoesNotMatch
        );
    }
    for payload in [
        PayloadSigning::Signed(b"abc"),
        PayloadSigning::Chunked(None),
        PayloadSigning::Chunked(Some(Algorithm::Crc32)),
        PayloadSigning::UnsignedChunked(Algorithm::Crc64Nvme),
    ] {
        let mut head = unsigned_head("PUT", "/b/k");
        test_signer().sign(&mut head, payload, NOW).unwrap();
        verify_head(head, "secret", NOW).unwrap();
    }
}

#[test]
fn presigned_urls_verify_until_they_expire() {
    let hour = Duration::from_hours(1);
    let target = test_signer()
        .presign("GET", "127.0.0.1:3900", "/b/a%20b?response-content-type=text%2Fplain", hour, NOW)
        .unwrap();
    verify_head(unsigned_head("GET", &target), "secret", NOW).unwrap();
    verify_head(unsigned_head("GET", &target), "secret", NOW.after(hour)).unwrap();
    let late = verify_head(
        unsigned_head("GET", &target),
        "secret",
        NOW.after(hour).after(Duration::from_secs(1)),
    );
    let error = late.unwrap_err();
    assert_eq!((error.code, error.message.as_str()), (Code::AccessDenied, "Request has expired"));
    assert_eq!(
        error_code(verify_head(unsigned_head("PUT", &target), "secret", NOW)),
        Code::SignatureDoesNotMatch
    );
    assert_eq!(
        error_code(verify_head(unsigned_head("GET", &target), "secret", NOW.before(SKEW_MAX * 2))),
        Code::AccessDenied
    );
    let never =
        test_signer().presign("GET", "127.0.0.1:3900", "/b/k", Duration::ZERO, NOW).unwrap();
    assert_eq!(
        error_code(verify_head(unsigned_head("GET", &never), "secret", NOW)),
        Code::AccessDenied
    );
    let week = test_signer()
        .presign("GET", "h", "/b/k", EXPIRES_MAX + Duration::from_secs(1), NOW)
        .unwrap();
    assert_eq!(
        error_code(verify_head(unsigned_head("GET", &week), "secret", NOW)),
        Code::AuthorizationQueryParametersError
    );
    for part in [
        "X-Amz-Credential",
        "X-Amz-Date",
        "X-Amz-Expires",
        "X-Amz-SignedHeaders",
        "X-Amz-Signature",
    ] {
        let without = target.replacen(part, "y", 1);
        assert_eq!(
            error_code(verify_head(unsigned_head("GET", &without), "secret", NOW)),
            Code::AuthorizationQueryParametersError,
            "{part}"
        );
    }
}

#[test]
fn clock_skew_is_limited_to_15_minutes() {
    verify_head(signed_head("GET", "/"), "secret", NOW.after(SKEW_MAX)).unwrap();
    verify_head(signed_head("GET", "/"), "secret", NOW.before(SKEW_MAX)).unwrap();
    let over = SKEW_MAX + Duration::from_secs(1);
    assert_eq!(
        error_code(verify_head(signed_head("GET", "/"), "secret", NOW.after(over))),
        Code::RequestTimeTooSkewed
    );
    assert_eq!(
        error_code(verify_head(signed_head("GET", "/"), "secret", NOW.before(over))),
        Code::RequestTimeTooSkewed
    );
}

#[test]
fn strict_region_error_names_the_expected_region() {
    let request = parse_head(signed_head("GET", "/"));
    let strict = Config { region_strict: true, ..test_config() };
    let error = parse_claim(&request, NOW, &strict).unwrap_err();
    assert_eq!(error.code, Code::AuthorizationHeaderMalformed);
    assert!(error.details.contains(&("Region", "mews".to_owned())));
    let there = Config { region: "garage".to_owned(), ..strict };
    parse_claim(&request, NOW, &there).unwrap();
}

#[test]
fn malformed_authentication_gets_specific_error_codes() {
    let authorization = |value: &str| {
        let mut head = signed_head("GET", "/b");
        set_header(&mut head, "authorization", value);
        error_code(verify_head(head, "secret", NOW))
    };
    assert_eq!(
        error_code(verify_head(unsigned_head("GET", "/b"), "secret", NOW)),
        Code::AccessDenied
    );
    assert_eq!(authorization("AWS key:signature"), Code::SignatureDoesNotMatch);
    assert_eq!(authorization("AWS key"), Code::InvalidArgument);
    assert_eq!(authorization("AWS4-ECDSA-P256-SHA256 Credential=a"), Code::NotImplemented);
    assert_eq!(authorization("Bearer x"), Code::InvalidArgument);
    for value in [
        "AWS4-HMAC-SHA256",
        "AWS4-HMAC-SHA256 ",
        "AWS4-HMAC-SHA256 Credential=k/20260921/r/s3/aws4_request",
        "AWS4-HMAC-SHA256 Credential=k/20260921/r/s3/aws4_request, SignedHeaders=host",
        "AWS4-HMAC-SHA256 Credential=k, SignedHeaders=host, Signature=0",
        "AWS4-HMAC-SHA256 Credential=k/20260921/r/ec2/aws4_request, SignedHeaders=host, \
         Signature=0",
        "AWS4-HMAC-SHA256 Credential=k/20260921/r/s3/aws3_request, SignedHeaders=host, Signature=0",
        "AWS4-HMAC-SHA256 Credential=k/20200101/r/s3/aws4_request, SignedHeaders=host, Signature=0",
        "AWS4-HMAC-SHA256 Credential=k/20260921/r/s3/aws4_request, SignedHeaders=Host, Signature=0",
        "AWS4-HMAC-SHA256 Credential=k/20260921/r/s3/aws4_request, SignedHeaders=host, \
         SignedHeaders=host, Signature=0",
    ] {
        assert_eq!(authorization(value), Code::AuthorizationHeaderMalformed, "{value}");
    }
    let unsigned_host = "AWS4-HMAC-SHA256 Credential=k/20260921/r/s3/aws4_request, \
         SignedHeaders=x-amz-date, Signature=0";
    assert_eq!(authorization(unsigned_host), Code::AccessDenied);

    let mut head = signed_head("GET", "/b");
    head.headers.retain(|(name, _)| name != "x-amz-content-sha256");
    assert_eq!(error_code(verify_head(head, "secret", NOW)), Code::MissingSecurityHeader);
    let mut head = signed_head("GET", "/b");
    set_header(&mut head, "x-amz-content-sha256", "STREAMING-UNSIGNED-PAYLOAD");
    assert_eq!(error_code(verify_head(head, "secret", NOW)), Code::InvalidArgument);
    let mut head = signed_head("GET", "/b");
    set_header(&mut head, "x-amz-date", "yesterday");
    assert_eq!(error_code(verify_head(head, "secret", NOW)), Code::AccessDenied);
    let mut head = unsigned_head("GET", "/b");
    set_header(&mut head, "x-amz-security-token", "token");
    test_signer().sign(&mut head, PayloadSigning::Unsigned, NOW).unwrap();
    assert_eq!(error_code(verify_head(head, "secret", NOW)), Code::InvalidToken);
    let both = test_signer().presign("GET", "127.0.0.1:3900", "/b", SKEW_MAX, NOW).unwrap();
    assert_eq!(
        error_code(verify_head(signed_head("GET", &both), "secret", NOW)),
        Code::InvalidArgument
    );
}

/// A GET with a `Date` header, whose signature also covers these fields.
fn sign_fields(fields: &[(&str, &str)]) -> RequestHead {
    let mut head = unsigned_head("GET", "/b/k");
    fields.iter().for_each(|(name, value)| set_header(&mut head, name, value));
    let mut names: Vec<&str> =
        fields.iter().map(|(name, _)| *name).chain(["date", "host"]).collect();
    names.sort_unstable();
    set_header(&mut head, "x-amz-content-sha256", "UNSIGNED-PAYLOAD");
    set_header(&mut head, "date", &date::to_http(NOW));
    let stamp = date::to_amz(NOW);
    let scope = CredentialScope {
        day: stamp[..8].to_owned(),
        region: "r".to_owned(),
        service: "s3".to_owned(),
    };
    let parts = CanonicalRequest {
        method: "GET",
        path: b"/b/k",
        query: &QueryParams::default(),
        is_presigned: false,
        headers: &head.headers,
        signed_headers: &names,
        payload_hash: "UNSIGNED-PAYLOAD",
    };
    let text = canonical::string_to_sign(&stamp, &scope, &parts.format());
    let signature =
        hex::encode(hmac::sign(&canonical::signing_key("secret", &scope), text.as_bytes()));
    let authorization = format!(
        "AWS4-HMAC-SHA256 Credential=k/{scope},SignedHeaders={},Signature={signature}",
        names.join(";")
    );
    set_header(&mut head, "authorization", &authorization);
    head
}

#[test]
fn date_header_is_used_without_x_amz_date() {
    verify_head(sign_fields(&[]), "secret", NOW).unwrap();
}

#[test]
fn proxy_may_rewrite_accept_encoding_and_remove_expect() {
    let pass_proxy = |fields: &[(&str, &str)], secret: &str| {
        let mut head = sign_fields(fields);
        set_header(&mut head, "accept-encoding", "gzip, br");
        head.headers.retain(|(name, _)| name != "expect" && name != "range");
        verify_head(head, secret, NOW)
    };
    let identity = ("accept-encoding", "identity");
    let expect = ("expect", "100-continue");
    for fields in [&[identity][..], &[expect], &[("accept-encoding", "gzip"), expect]] {
        pass_proxy(fields, "secret").unwrap();
        assert_eq!(error_code(pass_proxy(fields, "wrong")), Code::SignatureDoesNotMatch);
    }
    for (name, value) in [("accept-encoding", "zstd"), ("range", "bytes=0-1")] {
        let error = pass_proxy(&[(name, value)], "secret").unwrap_err();
        assert!(error.message.contains(&format!("header {name}")), "{}", error.message);
    }
}

/// The examples of <https://docs.aws.amazon.com/AmazonS3/latest/API/RESTAuthentication.html>.
#[test]
fn sigv2_headers_match_the_examples_of_aws() {
    for (line, field, time, signature) in [
        ("GET /photos/puppy.jpg", "Accept: */*", "19:36:42", "bWq2s1WEIj+Ydj0vQ697zp+IXMU="),
        (
            "PUT /photos/puppy.jpg",
            "Content-Type: image/jpeg",
            "21:15:45",
            "MyyxeRY7whkBe+bq8fHCL/2kKUg=",
        ),
        ("GET /?prefix=photos", "Accept: */*", "19:42:41", "htDYFYduRNen8P9ZfE/s9SuKy0U="),
        ("GET /?acl", "Accept: */*", "19:44:46", "c2WLPFtWHVgbEmeEG93a4cG37dM="),
    ] {
        let date = format!("Tue, 27 Mar 2007 {time} +0000");
        let head = parse_vector(&format!(
            "{line} HTTP/1.1\nHost: johnsmith.s3.amazonaws.com\n\
             {field}\nDate: {date}\nAuthorization: AWS key:{signature}\n\n"
        ));
        let now = date::parse_mail(date.as_bytes()).unwrap();
        assert_eq!(verify_head(head.clone(), S3_SECRET, now).unwrap().key_id(), "key");
        let late = verify_head(head.clone(), S3_SECRET, now.after(SKEW_MAX * 2));
        assert_eq!(error_code(late), Code::RequestTimeTooSkewed);
        // A new `x-amz-date` must not renew an old request.
        let mut replayed = head;
        set_header(&mut replayed, "x-amz-date", &date::to_http(NOW));
        assert_eq!(error_code(verify_head(replayed, S3_SECRET, NOW)), Code::SignatureDoesNotMatch);
    }
}

#[test]
fn signature_mismatch_shows_the_signed_string_but_no_secret() {
    let error = verify_head(signed_head("GET", "/b/k"), "another secret", NOW).unwrap_err();
    let names: Vec<&str> = error.details.iter().map(|(name, _)| *name).collect();
    assert_eq!(names, ["AWSAccessKeyId", "StringToSign", "SignatureProvided", "CanonicalRequest"]);
    assert!(!format!("{error:?}").contains("another secret"));
    assert!(!format!("{:?}", test_signer()).contains("secret\""));
}

#[test]
fn presigned_x_amz_parameters_count_as_headers() {
    let target =
        "/b/k?x-amz-meta-a=1&x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-sdk-checksum-algorithm=CRC32";
    let target = test_signer().presign("PUT", "127.0.0.1:3900", target, SKEW_MAX, NOW).unwrap();
    let request = parse_head(unsigned_head("PUT", &target));
    assert_eq!(request.header("x-amz-meta-a"), Some(&b"1"[..]));
    assert_eq!(request.header("x-amz-checksum-crc32"), None);
    let verified =
        parse_claim(&request, NOW, &test_config()).unwrap().verify("secret", &request).unwrap();
    assert_eq!(verified.open_decoder(&request).unwrap().algorithm(), None);
    let plain = crate::request::parse_unchecked(
        unsigned_head("PUT", "/b/k?x-amz-meta-a=1"),
        &test_config(),
    )
    .unwrap();
    assert_eq!(plain.header("x-amz-meta-a"), None);
}

proptest! {
    #[test]
    fn random_authorization_headers_are_refused(
        text in "(AWS4-HMAC-SHA256 )?(Credential=[a-z/0-9]{0,9}(/20260921/r/s3/\
                 aws4_request)?|SignedHeaders=[a-zA-Z;:]{0,9}|Signature=\\PC{0,9}|[, \
                 =]|\\PC){0,6}",
        date in "(20260921T[0-9]{6}Z|\\PC{0,16})",
        hash in "(UNSIGNED-PAYLOAD|STREAMING-AWS4-HMAC-SHA256-PAYLOAD|[0-9a-f]{64}|\\PC{0,9})",
    ) {
        let mut head = unsigned_head("GET", "/b/k");
        set_header(&mut head, "authorization", &text);
        set_header(&mut head, "x-amz-date", &date);
        set_header(&mut head, "x-amz-content-sha256", &hash);
        prop_assert!(verify_head(head, "secret", NOW).is_err());
    }

    #[test]
    fn random_presigned_parameters_are_refused(
        credential in "([a-z]{0,3}%2F20260921%2Fr%2Fs3%2Faws4_request|[a-z%0-9]{0,12})",
        date in "(20260921T[0-9]{6}Z|[0-9TZ]{0,16})",
        expires in "-?[0-9]{0,21}",
        signed in "[a-z;%B]{0,9}|host",
        signature in "[0-9a-fA-FzZ]{0,66}",
    ) {
        let target = format!(
            "/b/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={credential}&X-Amz-Date={date}&\
             X-Amz-Expires={expires}&X-Amz-SignedHeaders={signed}&X-Amz-Signature={signature}"
        );
        if let Ok(request) = parse_unchecked(unsigned_head("GET", &target), &test_config())
            && let Ok(claim) = parse_claim(&request, NOW, &test_config())
        {
            prop_assert!(claim.verify("secret", &request).is_err());
        }
    }
}
