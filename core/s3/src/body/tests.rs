use std::assert_matches;

use bytes::Bytes;
use mews_base::time::Timestamp;
use mews_cluster::view::Config;
use mews_domain::digest;
use mews_http::RequestHead;
use proptest::prelude::*;

use super::*;
use crate::{
    auth,
    error::Code,
    request::{Request, parse_unchecked},
    sign::{PayloadSigning, RequestSigner},
    tests::build_head,
};

const NOW: Timestamp = Timestamp(1_790_000_000_000);

/// Returns the decoder and the encoded body of a signed PUT.
fn sign_put(
    headers: &[(&str, String)],
    payload: PayloadSigning<'_>,
    body: &[u8],
    chunk: usize,
) -> (Result<S3BodyDecoder, S3Error>, Vec<u8>) {
    let mut head = build_head("PUT", b"/b/k", &[("host", "h")]);
    head.body_len = None;
    for (name, value) in headers {
        head.headers.push(((*name).to_owned(), Bytes::from(value.clone())));
    }
    if matches!(payload, PayloadSigning::Chunked(_) | PayloadSigning::UnsignedChunked(_)) {
        let len = Bytes::from(body.len().to_string());
        head.headers.push(("x-amz-decoded-content-length".to_owned(), len));
    }
    let framer = RequestSigner::new("k", "s", "r").sign(&mut head, payload, NOW).unwrap();
    let raw = framer.encode(body, chunk);
    head.body_len = Some(raw.len() as u64);
    (decoder_for(head), raw)
}

fn decoder_for(head: RequestHead) -> Result<S3BodyDecoder, S3Error> {
    let request: Request = parse_unchecked(head, &Config::default()).unwrap();
    let claim = auth::parse_claim(&request, NOW, &Config::default()).unwrap();
    claim.verify("s", &request).unwrap().open_decoder(&request)
}

/// Pushes `raw` in pieces that end at `cuts`.
fn decode_body(
    mut decoder: S3BodyDecoder,
    raw: &[u8],
    cuts: &[usize],
) -> Result<(BodySummary, Vec<u8>), BodyError> {
    let mut out = BytesMut::new();
    let mut from = 0;
    for cut in cuts.iter().copied().chain([raw.len()]).filter(|cut| *cut <= raw.len()) {
        if cut >= from {
            decoder.push(&raw[from..cut], &mut out)?;
            from = cut;
        }
    }
    let summary = decoder.finish(&[])?;
    Ok((summary, out.to_vec()))
}

fn payload_modes(body: &[u8]) -> [PayloadSigning<'_>; 6] {
    [
        PayloadSigning::Unsigned,
        PayloadSigning::Signed(body),
        PayloadSigning::Chunked(None),
        PayloadSigning::Chunked(Some(Algorithm::Crc32c)),
        PayloadSigning::Chunked(Some(Algorithm::Sha256)),
        PayloadSigning::UnsignedChunked(Algorithm::Crc64Nvme),
    ]
}

#[test]
fn every_payload_mode_decodes_to_the_original_body() {
    for body in [&b""[..], b"a", b"Hello, world", &[7; 1000]] {
        for payload in payload_modes(body) {
            let (decoder, raw) = sign_put(&[], payload, body, 64);
            let (summary, plain) = decode_body(decoder.unwrap(), &raw, &[]).unwrap();
            assert_eq!(plain, body, "{payload:?}");
            assert_eq!((summary.len, summary.md5), (body.len() as u64, digest::md5(body)));
            if let PayloadSigning::Chunked(Some(algorithm))
            | PayloadSigning::UnsignedChunked(algorithm) = payload
            {
                assert_eq!(summary.checksum, Some(digest::compute_checksum(algorithm, body)));
            }
        }
    }
}

#[test]
fn body_must_match_its_digest_headers() {
    let base64 = |bytes: &[u8]| {
        use base64::Engine;
        base64::engine::general_purpose::STANDARD.encode(bytes)
    };
    let check = |name: &'static str, value: String| {
        let (decoder, raw) = sign_put(&[(name, value)], PayloadSigning::Unsigned, b"body", 1);
        decode_body(decoder.unwrap(), &raw, &[]).map(|(summary, _)| summary)
    };
    check("content-md5", base64(&digest::md5(b"body"))).unwrap();
    assert_eq!(check("content-md5", base64(&digest::md5(b"bodY"))), Err(BodyError::BadDigest));
    for algorithm in Algorithm::ALL {
        let right = digest::compute_checksum(algorithm, b"body");
        let wrong = digest::compute_checksum(algorithm, b"bodY");
        let summary = check(algorithm.header_name(), right.to_base64(None)).unwrap();
        assert_eq!(summary.checksum, Some(right));
        assert_eq!(
            check(algorithm.header_name(), wrong.to_base64(None)),
            Err(BodyError::BadChecksum)
        );
    }
    let (decoder, _) = sign_put(&[], PayloadSigning::Signed(b"body"), b"body", 1);
    assert_eq!(decode_body(decoder.unwrap(), b"bodY", &[]), Err(BodyError::Sha256Mismatch));
}

#[test]
fn headers_that_contradict_each_other_are_refused() {
    let code = |headers: &[(&str, String)]| {
        sign_put(headers, PayloadSigning::Unsigned, b"body", 1).0.unwrap_err().code
    };
    let text = |text: &str| text.to_owned();
    let crc32 = digest::compute_checksum(Algorithm::Crc32, b"body").to_base64(None);
    assert_eq!(code(&[("content-md5", text("x"))]), Code::InvalidDigest);
    assert_eq!(code(&[("content-md5", text(""))]), Code::InvalidDigest);
    assert_eq!(code(&[("x-amz-checksum-crc32", text("AAAA"))]), Code::InvalidRequest);
    assert_eq!(
        code(&[
            ("x-amz-checksum-crc32", crc32.clone()),
            ("x-amz-checksum-sha1", text("2jmj7l5rSw0yVb/vlWAYkK/YBwk="))
        ]),
        Code::InvalidRequest
    );
    assert_eq!(code(&[("x-amz-sdk-checksum-algorithm", text("CRC32"))]), Code::InvalidRequest);
    assert_eq!(
        code(&[("x-amz-sdk-checksum-algorithm", text("SHA1")), ("x-amz-checksum-crc32", crc32)]),
        Code::InvalidRequest
    );
    assert_eq!(code(&[("x-amz-sdk-checksum-algorithm", text("MD4"))]), Code::InvalidRequest);
    assert_eq!(code(&[("x-amz-trailer", text("x-amz-checksum-crc32"))]), Code::InvalidArgument);
    assert_eq!(code(&[("x-amz-trailer", text("expires"))]), Code::InvalidArgument);
    sign_put(&[("x-amz-checksum-crc32", text(""))], PayloadSigning::Unsigned, b"body", 1)
        .0
        .unwrap();

    let mut head = build_head("PUT", b"/b/k", &[("host", "h")]);
    head.body_len = Some(10);
    RequestSigner::new("k", "s", "r").sign(&mut head, PayloadSigning::Chunked(None), NOW).unwrap();
    assert_eq!(decoder_for(head).unwrap_err().code, Code::MissingContentLength);
}

#[test]
fn decoder_computes_a_required_checksum() {
    let mut decoder = S3BodyDecoder::plain(Some(4));
    decoder.require_checksum(Algorithm::Crc64Nvme).unwrap();
    assert_eq!((decoder.remaining(), decoder.algorithm()), (Some(4), Some(Algorithm::Crc64Nvme)));
    let (summary, _) = decode_body(decoder, b"body", &[]).unwrap();
    assert_eq!(summary.checksum, Some(digest::compute_checksum(Algorithm::Crc64Nvme, b"body")));

    let sent = digest::compute_checksum(Algorithm::Crc32, b"body").to_base64(None);
    let (decoder, _) =
        sign_put(&[("x-amz-checksum-crc32", sent)], PayloadSigning::Unsigned, b"body", 1);
    let mut decoder = decoder.unwrap();
    decoder.require_checksum(Algorithm::Crc32).unwrap();
    assert_eq!(decoder.require_checksum(Algorithm::Sha1).unwrap_err().code, Code::InvalidRequest);
}

#[test]
fn complete_upload_checksum_is_not_checked_against_the_xml_body() {
    let mut head = build_head(
        "POST",
        b"/b/k?uploadId=u",
        &[("host", "h"), ("x-amz-checksum-crc32", "AAAAAA==")],
    );
    head.body_len = Some(4);
    RequestSigner::new("k", "s", "r")
        .sign(&mut head, PayloadSigning::Signed(b"body"), NOW)
        .unwrap();
    decode_body(decoder_for(head).unwrap(), b"body", &[]).unwrap();
}

#[test]
fn a_body_must_have_its_declared_length() {
    let mut out = BytesMut::new();
    let mut short = S3BodyDecoder::plain(Some(5));
    short.push(b"body", &mut out).unwrap();
    assert_eq!(short.remaining(), Some(1));
    assert_eq!(short.finish(&[]), Err(BodyError::Incomplete));
    assert_eq!(short.finish(&[]), Err(BodyError::Incomplete), "it does not change its mind");
    assert_eq!(
        S3BodyDecoder::plain(Some(3)).push(b"body", &mut out),
        Err(BodyError::LengthMismatch)
    );
    let mut unknown = S3BodyDecoder::plain(None);
    unknown.push(b"body", &mut out).unwrap();
    assert_eq!(unknown.finish(&[]).unwrap().len, 4);
    assert!(unknown.finish(&[]).is_err(), "a body ends once");
    assert!(unknown.push(b"more", &mut out).is_err(), "and nothing follows");
}

#[test]
fn announced_http_trailer_checksum_is_verified() {
    let checksum = digest::compute_checksum(Algorithm::Crc32, b"body").to_base64(None);
    let start = || {
        let mut head =
            build_head("PUT", b"/b/k", &[("host", "h"), ("x-amz-trailer", "x-amz-checksum-crc32")]);
        head.body_len = None;
        RequestSigner::new("k", "s", "r").sign(&mut head, PayloadSigning::Unsigned, NOW).unwrap();
        let mut intake = decoder_for(head).unwrap();
        intake.push(b"body", &mut BytesMut::new()).unwrap();
        intake
    };
    let trailer =
        |value: &str| vec![("x-amz-checksum-crc32".to_owned(), value.as_bytes().to_vec())];
    start().finish(&trailer(&checksum)).unwrap();
    assert_eq!(start().finish(&trailer("AAAAAA==")), Err(BodyError::BadChecksum));
    assert_matches!(start().finish(&trailer("AAA")), Err(BodyError::Malformed(_)));
    assert_matches!(start().finish(&[]), Err(BodyError::Trailer(_)));
}

/// Decodes an unsigned chunked body.
fn decode_unsigned(raw: &str, len: u64) -> Result<(BodySummary, Vec<u8>), BodyError> {
    let mut head = build_head(
        "PUT",
        b"/b/k",
        &[("host", "h"), ("x-amz-decoded-content-length", &len.to_string())],
    );
    head.body_len = Some(raw.len() as u64);
    let payload = PayloadSigning::UnsignedChunked(Algorithm::Crc32);
    RequestSigner::new("k", "s", "r").sign(&mut head, payload, NOW).unwrap();
    decode_body(decoder_for(head).unwrap(), raw.as_bytes(), &[])
}

#[test]
fn broken_chunk_framing_is_refused_but_client_quirks_pass() {
    // CRC-32 of "abc".
    let sum = "x-amz-checksum-crc32:NSRBwg==";
    for raw in [
        format!("3\r\nabc\r\n0\r\n{sum}\r\n\r\n"),
        format!("3\r\nabc\r\n0\r\n{sum}\r\n"),
        format!("003\r\nabc\r\n0\r\n{sum}\n\r\n\r\n"),
        "1\r\na\r\n2;unknown=x\r\nbc\r\n0\r\nX-Amz-Checksum-CRC32: NSRBwg== \r\n\r\n".to_owned(),
    ] {
        assert_eq!(decode_unsigned(&raw, 3).unwrap().1, b"abc", "{raw:?}");
    }
    for (raw, len, error) in [
        (format!("3\r\nabc\r\n0\r\n{sum}\r\n\r\n"), 4, BodyError::LengthMismatch),
        (format!("3\r\nabc\r\n0\r\n{sum}\r\n\r\n"), 2, BodyError::LengthMismatch),
        (format!("3\r\nabd\r\n0\r\n{sum}\r\n\r\n"), 3, BodyError::BadChecksum),
        ("3\r\nabc\r\n".to_owned(), 3, BodyError::Incomplete),
        ("3\r\nab".to_owned(), 3, BodyError::Incomplete),
        ("3\r\nabc\r\n0\r\nx-amz-checksum-crc32:NSRBwg==".to_owned(), 3, BodyError::Incomplete),
        (String::new(), 3, BodyError::Incomplete),
    ] {
        assert_eq!(decode_unsigned(&raw, len).unwrap_err(), error, "{raw:?}");
    }
    for raw in [
        format!("3\nabc\r\n0\r\n{sum}\r\n\r\n"),
        format!("3\r\nabcd\r\n0\r\n{sum}\r\n\r\n"),
        format!("-3\r\nabc\r\n0\r\n{sum}\r\n\r\n"),
        format!("00000000000000003\r\nabc\r\n0\r\n{sum}\r\n\r\n"),
        format!("\r\nabc\r\n0\r\n{sum}\r\n\r\n"),
        "3\r\nabc\r\n0\r\nx-amz-checksum-crc32\r\n\r\n".to_owned(),
        format!("3\r\nabc\r\n0\r\n{sum}\r\n{sum}\r\n\r\n"),
        format!("3\r\nabc\r\n0\r\n{sum}\r\nx-amz-trailer-signature:00\r\n\r\n"),
        format!("3\r\nabc\r\n0\r\n{sum}\r\n{}", "\r\n".repeat(100)),
        format!("3{}\r\nabc\r\n0\r\n{sum}\r\n\r\n", " ".repeat(2000)),
    ] {
        assert_matches!(
            decode_unsigned(&raw, 3),
            Err(BodyError::Malformed(_)),
            "{raw:?}: {:?}",
            decode_unsigned(&raw, 3)
        );
    }
    for raw in ["3\r\nabc\r\n0\r\n\r\n", "3\r\nabc\r\n0\r\nx-amz-checksum-crc32c:NSRBwg==\r\n\r\n"]
    {
        assert_matches!(decode_unsigned(raw, 3), Err(BodyError::Trailer(_)), "{raw:?}");
    }
    let short = "3\r\nabc\r\n0\r\nx-amz-checksum-crc32:NSRB\r\n\r\n";
    assert_matches!(decode_unsigned(short, 3), Err(BodyError::Malformed(_)));
}

#[test]
fn missing_trailer_signature_or_trailing_bytes_are_refused() {
    let (decoder, raw) = sign_put(&[], PayloadSigning::Chunked(Some(Algorithm::Crc32)), b"abc", 64);
    let text = String::from_utf8(raw).unwrap();
    let at = text.find("x-amz-trailer-signature").unwrap();
    let cut = decode_body(decoder.unwrap(), &text.as_bytes()[..at], &[]);
    assert_matches!(cut, Err(BodyError::Malformed(_)));
    let (decoder, _) = sign_put(&[], PayloadSigning::Chunked(Some(Algorithm::Crc32)), b"abc", 64);
    let more = format!("{text}x-amz-checksum-crc32:AAAAAA==\r\n");
    assert!(decode_body(decoder.unwrap(), more.as_bytes(), &[]).is_err());
    let (decoder, raw) = sign_put(&[], PayloadSigning::Chunked(None), b"abc", 64);
    assert!(decode_body(decoder.unwrap(), &[&raw[..], b"x"].concat(), &[]).is_err());
}

proptest! {
    #[test]
    fn decoding_is_independent_of_input_splits(
        body in proptest::collection::vec(any::<u8>(), 0..300),
        chunk in 1usize..120,
        cuts in proptest::collection::vec(0usize..3000, 0..12),
        mode in 0usize..6,
    ) {
        let mut cuts = cuts;
        cuts.sort_unstable();
        let payload = payload_modes(&body)[mode];
        let (decoder, raw) = sign_put(&[], payload, &body, chunk);
        let (summary, plain) = decode_body(decoder.unwrap(), &raw, &cuts).unwrap();
        prop_assert_eq!(&plain, &body);
        prop_assert_eq!(summary.md5, digest::md5(&body));
    }

    #[test]
    fn corrupted_body_never_decodes_to_different_bytes(
        body in proptest::collection::vec(any::<u8>(), 0..200),
        chunk in 1usize..120,
        at in any::<prop::sample::Index>(),
        flip in 1u8..,
        mode in 1usize..6,
    ) {
        let payload = payload_modes(&body)[mode];
        let (decoder, mut raw) = sign_put(&[], payload, &body, chunk);
        if !raw.is_empty() {
            let at = at.index(raw.len());
            raw[at] ^= flip;
            // Harmless changes (such as the case of a digit) must result in exactly the same bytes.
            if let Ok((_, plain)) = decode_body(decoder.unwrap(), &raw, &[]) {
                prop_assert_eq!(plain, body);
            }
        }
    }

    #[test]
    fn truncated_or_extended_bodies_are_refused(
        body in proptest::collection::vec(any::<u8>(), 1..200),
        chunk in 1usize..120,
        at in any::<prop::sample::Index>(),
        mode in 0usize..6,
    ) {
        let payload = payload_modes(&body)[mode];
        let (decoder, raw) = sign_put(&[], payload, &body, chunk);
        let at = at.index(raw.len());
        if let Ok((_, plain)) = decode_body(decoder.unwrap(), &raw[..at], &[]) {
            prop_assert_eq!(plain, &body[..], "only a closing line end may be missing");
            prop_assert!(raw.len() - at <= 2);
        }
        let (decoder, _) = sign_put(&[], payload, &body, chunk);
        prop_assert!(decode_body(decoder.unwrap(), &[&raw[..], b"0\r\n"].concat(), &[]).is_err());
    }

    #[test]
    fn decoding_random_bytes_never_panics(raw in proptest::collection::vec(any::<u8>(), 0..200), mode in 0usize..6) {
        let (decoder, _) = sign_put(&[], payload_modes(b"body")[mode], b"body", 2);
        let _ = decode_body(decoder.unwrap(), &raw, &[1, 2, 3, 50]);
    }
}
