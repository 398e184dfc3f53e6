//! Whether the store verifies signatures, checksums, chunks, trailers and presigned URLs.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::{
    checksum::Algorithm,
    s3::{digest, sign::PayloadSigning},
};

use super::{
    Probe,
    report::Finding,
    session::{ProbeRequest, ProbeResponse, RequestError, Session},
};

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

type IntegrityResult = Result<Finding, RequestError>;

const BODY: &[u8] = b"every byte of this counts";
const OTHER_BODY: &[u8] = b"every byte of that counts";

pub fn md5_base64(body: &[u8]) -> String {
    STANDARD.encode(digest::md5(body))
}

/// The finding for a request that should fail; `ignored` if it succeeded.
fn expect_rejection(response: &ProbeResponse, ignored: &str) -> Finding {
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
fn check_stored_body(session: &mut Session, key: &str, body: &[u8]) -> IntegrityResult {
    let response = session.send(ProbeRequest::object("GET", key))?.require_success()?;
    Ok(if response.body == body {
        Finding::honoured("accepted, and the body is stored correctly")
    } else if response.body.len() > body.len() {
        Finding::ignored(format!("{} bytes stored for {} sent", response.body.len(), body.len()))
    } else {
        Finding::wrong("wrong bytes are stored")
    })
}

fn wrong_signature(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("signed");
    let request = ProbeRequest::object("PUT", &key).body(BODY);
    session.send(request.clone())?.require_success()?;
    let response = session.send_with_signer(session.wrong_secret_signer(), &request)?;
    Ok(expect_rejection(&response, "a wrong signature is accepted"))
}

fn no_signature(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("signed");
    session.send(ProbeRequest::object("PUT", &key).body(BODY))?.require_success()?;
    let target = session.object_path(&key);
    let response = session.send_unsigned("GET", &target, b"")?;
    Ok(expect_rejection(&response, "unsigned requests can read a private object"))
}

fn payload_hash(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("payload-hash");
    let response =
        session.send(ProbeRequest::object("PUT", &key).body(BODY).signed_for(OTHER_BODY))?;
    Ok(expect_rejection(&response, "a body that differs from the signed one is accepted"))
}

fn content_md5(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("content-md5");
    let put = |sum: String| ProbeRequest::object("PUT", &key).header("content-md5", sum).body(BODY);
    session.send(put(md5_base64(BODY)))?.require_success()?;
    let response = session.send(put(md5_base64(OTHER_BODY)))?;
    Ok(expect_rejection(&response, "a body with a wrong checksum is accepted"))
}

fn probe_checksum(session: &mut Session, algorithm: Algorithm) -> IntegrityResult {
    let name = algorithm.header_name();
    let key = session.register_key(name);
    let right = digest::compute_checksum(algorithm, BODY).to_base64(None);
    let put = |sum: String| ProbeRequest::object("PUT", &key).header(name, sum).body(BODY);
    session.send(put(right.clone()))?.require_success()?;
    let response =
        session.send(put(digest::compute_checksum(algorithm, OTHER_BODY).to_base64(None)))?;
    let finding = expect_rejection(&response, "a body with a wrong checksum is accepted");
    if response.is_success() || response.is_unsupported() || response.status >= 500 {
        return Ok(finding);
    }
    let request = ProbeRequest::object("HEAD", &key).header("x-amz-checksum-mode", "ENABLED");
    let head = session.send(request)?.require_success()?;
    Ok(match head.header(name) {
        Some(returned) if returned == right => finding,
        Some(_) => Finding::wrong("the returned checksum differs"),
        None => Finding::ignored("verified, but not stored: HEAD returns no checksum"),
    })
}

fn chunked_upload(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("chunked");
    let body = BODY.repeat(8000);
    let request = ProbeRequest::object("PUT", &key)
        .body(&body)
        .chunked(PayloadSigning::Chunked(None), |_| {});
    session.send(request)?.require_success()?;
    check_stored_body(session, &key, &body)
}

fn chunk_signature(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("chunk-signature");
    // Changes the body, but not the signature of its chunk.
    let change = |bytes: &mut Vec<u8>| {
        let at = bytes.windows(BODY.len()).position(|window| window == BODY);
        if let Some(at) = at {
            bytes[at] ^= 1;
        }
    };
    let request =
        ProbeRequest::object("PUT", &key).body(BODY).chunked(PayloadSigning::Chunked(None), change);
    let response = session.send(request)?;
    Ok(expect_rejection(&response, "a chunk that differs from the signed one is accepted"))
}

fn unsigned_trailer(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("trailer");
    let body = BODY.repeat(8000);
    let payload = PayloadSigning::UnsignedChunked(Algorithm::Crc32);
    session
        .send(ProbeRequest::object("PUT", &key).body(&body).chunked(payload, |_| {}))?
        .require_success()?;
    check_stored_body(session, &key, &body)
}

fn trailer_checksum(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("trailer-checksum");
    let change = |bytes: &mut Vec<u8>| {
        let at = bytes.windows(BODY.len()).position(|window| window == BODY);
        if let Some(at) = at {
            bytes[at] ^= 1;
        }
    };
    let payload = PayloadSigning::UnsignedChunked(Algorithm::Crc32);
    let response =
        session.send(ProbeRequest::object("PUT", &key).body(BODY).chunked(payload, change))?;
    Ok(expect_rejection(&response, "a body that differs from its trailing checksum is accepted"))
}

fn signed_trailer(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("signed-trailer");
    let payload = PayloadSigning::Chunked(Some(Algorithm::Crc32c));
    session
        .send(ProbeRequest::object("PUT", &key).body(BODY).chunked(payload, |_| {}))?
        .require_success()?;
    check_stored_body(session, &key, BODY)
}

const MINUTE: Duration = Duration::from_secs(60);

fn presigned_get(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("presigned");
    session.send(ProbeRequest::object("PUT", &key).body(BODY))?.require_success()?;
    let target = session.presign("GET", &key, MINUTE, Duration::ZERO)?;
    let response = session.send_unsigned("GET", &target, b"")?.require_success()?;
    Ok(if response.body == BODY {
        Finding::honoured("the URL gives read access")
    } else {
        Finding::wrong("wrong bytes are returned")
    })
}

fn presigned_put(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("presigned-put");
    let target = session.presign("PUT", &key, MINUTE, Duration::ZERO)?;
    session.send_unsigned("PUT", &target, BODY)?.require_success()?;
    check_stored_body(session, &key, BODY)
}

fn presigned_for_other_key(session: &mut Session) -> IntegrityResult {
    let (key, other) = (session.register_key("presigned-a"), session.register_key("presigned-b"));
    for key in [&key, &other] {
        session.send(ProbeRequest::object("PUT", key).body(BODY))?.require_success()?;
    }
    let target = session.presign("GET", &key, MINUTE, Duration::ZERO)?;
    let target = target.replacen(&session.object_path(&key), &session.object_path(&other), 1);
    let response = session.send_unsigned("GET", &target, b"")?;
    Ok(expect_rejection(&response, "a URL for one key gives access to another"))
}

fn presigned_expired(session: &mut Session) -> IntegrityResult {
    let key = session.register_key("presigned");
    session.send(ProbeRequest::object("PUT", &key).body(BODY))?.require_success()?;
    let target = session.presign("GET", &key, MINUTE, 2 * MINUTE)?;
    let response = session.send_unsigned("GET", &target, b"")?;
    Ok(expect_rejection(&response, "a URL is accepted one minute after its expiry"))
}
