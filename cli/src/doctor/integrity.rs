//! Whether the store verifies signatures, checksums, chunks, trailers and presigned URLs.

use std::time::Duration;

use mews_base::checksum::Algorithm;
use mews_domain::digest;
use mews_s3::sign::PayloadSigning;

use super::{
    Probe, ProbeResult,
    report::Finding,
    session::{PRESIGNED_LIFETIME, Session, require_success},
};
use crate::client::{HttpResponse, S3Request, md5_base64};

/// In order of execution.
pub const PROBES: &[Probe] = &[
    ("signature", wrong_signature),
    ("no-signature", no_signature),
    ("payload-hash", payload_hash),
    ("content-md5", content_md5),
    ("checksum-crc32", |session| probe_checksum(session, Algorithm::Crc32)),
    ("checksum-crc32c", |session| probe_checksum(session, Algorithm::Crc32c)),
    ("checksum-crc64nvme", |session| probe_checksum(session, Algorithm::Crc64Nvme)),
    ("checksum-sha1", |session| probe_checksum(session, Algorithm::Sha1)),
    ("checksum-sha256", |session| probe_checksum(session, Algorithm::Sha256)),
    ("chunked", chunked_upload),
    ("chunk-signature", chunk_signature),
    ("trailer", unsigned_trailer),
    ("trailer-checksum", trailer_checksum),
    ("signed-trailer", signed_trailer),
    ("presigned-get", presigned_get),
    ("presigned-put", presigned_put),
    ("presigned-for-another", presigned_for_other_key),
    ("presigned-expired", presigned_expired),
];

const BODY: &[u8] = b"every byte of this counts";
const OTHER_BODY: &[u8] = b"every byte of that counts";

/// The finding for a request that should fail; `ignored` if it succeeded.
fn expect_rejection(response: &HttpResponse, ignored: &str) -> Finding {
    if response.is_success() {
        Finding::ignored(ignored)
    } else if response.is_unsupported() {
        Finding::refused(response)
    } else if response.status >= 500 {
        Finding::wrong(response.summary())
    } else {
        Finding::honoured(response.summary())
    }
}

/// Checks that an object has this body.
fn check_stored_body(session: &mut Session, key: &str, body: &[u8]) -> ProbeResult {
    let stored = session.read_object(key)?;
    Ok(if stored == body {
        Finding::honoured("accepted, and the body is stored correctly")
    } else if stored.len() > body.len() {
        Finding::ignored(format!("{} bytes stored for {} sent", stored.len(), body.len()))
    } else {
        Finding::wrong("wrong bytes are stored")
    })
}

fn wrong_signature(session: &mut Session) -> ProbeResult {
    let key = session.create_object("signed", BODY)?;
    let response = session.send_with_wrong_secret(&S3Request::put(&key, BODY))?;
    Ok(expect_rejection(&response, "a wrong signature is accepted"))
}

fn no_signature(session: &mut Session) -> ProbeResult {
    let key = session.create_object("signed", BODY)?;
    let target = session.object_path(&key);
    let response = session.send_unsigned("GET", target, b"")?;
    Ok(expect_rejection(&response, "unsigned requests can read a private object"))
}

fn payload_hash(session: &mut Session) -> ProbeResult {
    let key = session.register_key("payload-hash");
    let request = S3Request::put(&key, BODY).signing(PayloadSigning::Signed(OTHER_BODY));
    let response = session.send(request)?;
    Ok(expect_rejection(&response, "a body that differs from the signed one is accepted"))
}

fn content_md5(session: &mut Session) -> ProbeResult {
    let key = session.register_key("content-md5");
    let put = |sum: String| S3Request::put(&key, BODY).header("content-md5", sum);
    session.require(put(md5_base64(BODY)))?;
    let response = session.send(put(md5_base64(OTHER_BODY)))?;
    Ok(expect_rejection(&response, "a body with a wrong checksum is accepted"))
}

fn probe_checksum(session: &mut Session, algorithm: Algorithm) -> ProbeResult {
    let name = algorithm.header_name();
    let key = session.register_key(name);
    let right = digest::compute_checksum(algorithm, BODY).to_base64(None);
    let put = |sum: String| S3Request::put(&key, BODY).header(name, sum);
    session.require(put(right.clone()))?;
    let response =
        session.send(put(digest::compute_checksum(algorithm, OTHER_BODY).to_base64(None)))?;
    let finding = expect_rejection(&response, "a body with a wrong checksum is accepted");
    if response.is_success() || response.is_unsupported() || response.status >= 500 {
        return Ok(finding);
    }
    let request = S3Request::object("HEAD", &key).header("x-amz-checksum-mode", "ENABLED");
    let head = session.require(request)?;
    Ok(match head.header(name) {
        Some(returned) if returned == right => finding,
        Some(_) => Finding::wrong("the returned checksum differs"),
        None => Finding::ignored("verified, but not stored: HEAD returns no checksum"),
    })
}

/// Checks that a body in `aws-chunked` encoding is decoded.
fn probe_chunked(
    session: &mut Session,
    name: &str,
    body: &[u8],
    signing: PayloadSigning<'_>,
) -> ProbeResult {
    let key = session.register_key(name);
    require_success(session.put_chunked(&key, body, signing, |_| {})?)?;
    check_stored_body(session, &key, body)
}

/// Changes the body, but neither the signature of its chunk nor its checksum.
fn flip_bit(encoded: &mut [u8]) {
    if let Some(at) = encoded.windows(BODY.len()).position(|window| window == BODY) {
        encoded[at] ^= 1;
    }
}

const UNSIGNED_TRAILER: PayloadSigning<'_> = PayloadSigning::UnsignedChunked(Algorithm::Crc32);

fn chunked_upload(session: &mut Session) -> ProbeResult {
    probe_chunked(session, "chunked", &BODY.repeat(8000), PayloadSigning::Chunked(None))
}

fn chunk_signature(session: &mut Session) -> ProbeResult {
    let key = session.register_key("chunk-signature");
    let response = session.put_chunked(&key, BODY, PayloadSigning::Chunked(None), flip_bit)?;
    Ok(expect_rejection(&response, "a chunk that differs from the signed one is accepted"))
}

fn unsigned_trailer(session: &mut Session) -> ProbeResult {
    probe_chunked(session, "trailer", &BODY.repeat(8000), UNSIGNED_TRAILER)
}

fn trailer_checksum(session: &mut Session) -> ProbeResult {
    let key = session.register_key("trailer-checksum");
    let response = session.put_chunked(&key, BODY, UNSIGNED_TRAILER, flip_bit)?;
    Ok(expect_rejection(&response, "a body that differs from its trailing checksum is accepted"))
}

fn signed_trailer(session: &mut Session) -> ProbeResult {
    probe_chunked(session, "signed-trailer", BODY, PayloadSigning::Chunked(Some(Algorithm::Crc32c)))
}

fn presigned_get(session: &mut Session) -> ProbeResult {
    let key = session.create_object("presigned", BODY)?;
    let target = session.presign("GET", &key, Duration::ZERO)?;
    let response = require_success(session.send_unsigned("GET", target, b"")?)?;
    Ok(if response.body == BODY {
        Finding::honoured("the URL gives read access")
    } else {
        Finding::wrong("wrong bytes are returned")
    })
}

fn presigned_put(session: &mut Session) -> ProbeResult {
    let key = session.register_key("presigned-put");
    let target = session.presign("PUT", &key, Duration::ZERO)?;
    require_success(session.send_unsigned("PUT", target, BODY)?)?;
    check_stored_body(session, &key, BODY)
}

fn presigned_for_other_key(session: &mut Session) -> ProbeResult {
    let key = session.create_object("presigned-a", BODY)?;
    let other = session.create_object("presigned-b", BODY)?;
    let target = session.presign("GET", &key, Duration::ZERO)?;
    let target = target.replacen(&session.object_path(&key), &session.object_path(&other), 1);
    let response = session.send_unsigned("GET", target, b"")?;
    Ok(expect_rejection(&response, "a URL for one key gives access to another"))
}

fn presigned_expired(session: &mut Session) -> ProbeResult {
    let key = session.create_object("presigned", BODY)?;
    let target = session.presign("GET", &key, 2 * PRESIGNED_LIFETIME)?;
    let response = session.send_unsigned("GET", target, b"")?;
    Ok(expect_rejection(&response, "a URL is accepted one minute after its expiry"))
}
