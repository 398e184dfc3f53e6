//! Optional features: request headers and configuration documents. A store may refuse unknown ones.
//! If it accepts them, they must take effect.

use base64::{Engine, engine::general_purpose::STANDARD};

use super::{Probe, ProbeResult, report::Finding, session::Session};
use crate::client::{HttpResponse, S3Request, md5_base64};

/// In order of execution.
pub const PROBES: &[Probe] = &[
    ("acl", probe_acl),
    ("tagging-header", tagging_header),
    ("storage-class", storage_class),
    ("object-lock", object_lock),
    ("encryption", probe_encryption),
    ("encryption-with-own-key", probe_sse_c),
    ("website-redirect", website_redirect),
    ("tagging", probe_tagging),
    ("bucket-tagging", bucket_tagging),
    ("retention", probe_legal_hold),
    ("versioning", probe_versioning),
    ("lifecycle", probe_lifecycle),
    ("cors", probe_cors),
    ("policy", probe_policy),
    ("bucket-encryption", bucket_encryption),
    ("unknown-operation", unknown_operation),
    ("errors", probe_error_codes),
];

/// The finding for an error: refused if the store lacks the feature, wrong for other server errors.
fn finding_for_error(response: &HttpResponse) -> Finding {
    if response.status < 500 || response.is_unsupported() {
        Finding::refused(response)
    } else {
        Finding::wrong(response.summary())
    }
}

/// Puts an object with a header field, whose effect must show. `document` is the query of a
/// document and a part that it must contain. Without one, HEAD must return the field.
fn probe_header(
    session: &mut Session,
    name: &str,
    (field, value): (&str, &str),
    document: Option<(&str, &str)>,
) -> ProbeResult {
    let key = session.register_key(name);
    let response = session.send(S3Request::put(&key, b"x").header(field, value))?;
    if !response.is_success() {
        return Ok(finding_for_error(&response));
    }
    let read = session.send(match document {
        Some((query, _)) => S3Request::object("GET", &key).query(query),
        None => S3Request::object("HEAD", &key),
    })?;
    let is_applied = match document {
        Some((_, part)) => read.text().contains(part),
        None => read.header(field) == Some(value),
    };
    Ok(if read.is_success() && is_applied {
        Finding::honoured("accepted and applied")
    } else {
        Finding::ignored(format!("{field} is accepted and ignored"))
    })
}

fn probe_acl(session: &mut Session) -> ProbeResult {
    probe_header(session, "acl", ("x-amz-acl", "public-read"), Some(("acl=", "AllUsers")))
}

fn tagging_header(session: &mut Session) -> ProbeResult {
    let document = Some(("tagging=", "<Key>colour</Key>"));
    probe_header(session, "tagged", ("x-amz-tagging", "colour=blue"), document)
}

fn storage_class(session: &mut Session) -> ProbeResult {
    probe_header(session, "class", ("x-amz-storage-class", "STANDARD_IA"), None)
}

fn object_lock(session: &mut Session) -> ProbeResult {
    probe_header(session, "locked", ("x-amz-object-lock-legal-hold", "ON"), None)
}

fn probe_encryption(session: &mut Session) -> ProbeResult {
    probe_header(session, "encrypted", ("x-amz-server-side-encryption", "AES256"), None)
}

fn website_redirect(session: &mut Session) -> ProbeResult {
    probe_header(session, "redirect", ("x-amz-website-redirect-location", "/there"), None)
}

/// An object that was encrypted with the client's key must not be readable without it.
fn probe_sse_c(session: &mut Session) -> ProbeResult {
    let secret = [7_u8; 32];
    let key = session.register_key("own-key");
    let request = S3Request::object("PUT", &key)
        .header("x-amz-server-side-encryption-customer-algorithm", "AES256")
        .header("x-amz-server-side-encryption-customer-key", STANDARD.encode(secret))
        .header("x-amz-server-side-encryption-customer-key-md5", md5_base64(&secret));
    let response = session.send(request.body(b"secret"))?;
    if !response.is_success() {
        return Ok(finding_for_error(&response));
    }
    let without = session.send(S3Request::object("GET", &key))?;
    Ok(if without.is_success() {
        Finding::ignored("the object is readable without the key")
    } else {
        Finding::honoured("not readable without the key")
    })
}

/// Puts a document for an object or a bucket. The document must contain `part` when it is read
/// back.
fn probe_document(
    session: &mut Session,
    key: Option<&str>,
    query: &str,
    body: &str,
    part: &str,
) -> ProbeResult {
    let request = |method| match key {
        Some(key) => S3Request::object(method, key).query(query),
        None => S3Request::bucket(method).query(query),
    };
    let response = session.send(request("PUT").body_with_md5(body.as_bytes()))?;
    if let Some(key) = key {
        let object = session.send(S3Request::object("GET", key))?;
        if object.body == body.as_bytes() {
            return Ok(Finding::wrong("the document replaced the object"));
        }
    }
    if !response.is_success() {
        return Ok(finding_for_error(&response));
    }
    let read = session.send(request("GET"))?;
    Ok(if read.is_success() && read.text().contains(part) {
        Finding::honoured("accepted and returned")
    } else {
        Finding::ignored(format!("accepted, but not stored: {}", read.summary()))
    })
}

/// Like [`probe_document`] for the bucket, and deletes the document afterwards.
fn probe_bucket_rules(session: &mut Session, query: &str, body: &str, part: &str) -> ProbeResult {
    let found = probe_document(session, None, query, body, part)?;
    session.send(S3Request::bucket("DELETE").query(query))?;
    Ok(found)
}

/// The body of an object that a request must not change.
const BODY: &[u8] = b"the object";

/// A document with one tag.
const TAGS: &str =
    "<Tagging><TagSet><Tag><Key>colour</Key><Value>blue</Value></Tag></TagSet></Tagging>";

fn probe_tagging(session: &mut Session) -> ProbeResult {
    let key = session.create_object("tagging", BODY)?;
    probe_document(session, Some(&key), "tagging=", TAGS, "<Value>blue</Value>")
}

fn bucket_tagging(session: &mut Session) -> ProbeResult {
    probe_document(session, None, "tagging=", TAGS, "<Value>blue</Value>")
}

fn probe_legal_hold(session: &mut Session) -> ProbeResult {
    let key = session.create_object("legal-hold", BODY)?;
    let body = "<LegalHold><Status>OFF</Status></LegalHold>";
    probe_document(session, Some(&key), "legal-hold=", body, "<Status>OFF</Status>")
}

fn probe_versioning(session: &mut Session) -> ProbeResult {
    // Suspended, so that a DELETE removes everything.
    let body = "<VersioningConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
                <Status>Suspended</Status></VersioningConfiguration>";
    probe_document(session, None, "versioning=", body, "<Status>Suspended</Status>")
}

fn probe_lifecycle(session: &mut Session) -> ProbeResult {
    let body = "<LifecycleConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Rule>\
                <ID>doctor</ID><Filter><Prefix>none/</Prefix></Filter><Status>Disabled</Status>\
                <Expiration><Days>900</Days></Expiration></Rule></LifecycleConfiguration>";
    probe_bucket_rules(session, "lifecycle=", body, "doctor")
}

fn probe_cors(session: &mut Session) -> ProbeResult {
    let body = "<CORSConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><CORSRule>\
                <AllowedMethod>GET</AllowedMethod><AllowedOrigin>https://doctor.example</\
                AllowedOrigin></CORSRule></CORSConfiguration>";
    probe_bucket_rules(session, "cors=", body, "https://doctor.example")
}

fn probe_policy(session: &mut Session) -> ProbeResult {
    // Neither allows nor denies anything.
    let body = "{\"Version\":\"2012-10-17\",\"Statement\":[]}";
    probe_bucket_rules(session, "policy=", body, "2012-10-17")
}

fn bucket_encryption(session: &mut Session) -> ProbeResult {
    let body = "<ServerSideEncryptionConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\
                \"><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></\
                ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    probe_document(session, None, "encryption=", body, "AES256")
}

/// A method that S3 does not have must have no effect.
fn unknown_operation(session: &mut Session) -> ProbeResult {
    let key = session.create_object("unknown", BODY)?;
    let response = session.send(S3Request::object("PATCH", &key).body(b"patched"))?;
    let after = session.read_object(&key)?;
    Ok(if response.is_success() {
        Finding::ignored("PATCH is answered with success")
    } else if after != BODY {
        Finding::wrong("PATCH is refused, and changes the object")
    } else {
        finding_for_error(&response)
    })
}

/// Errors for missing objects and buckets must have S3's codes.
fn probe_error_codes(session: &mut Session) -> ProbeResult {
    let key = session.register_key("nowhere");
    let response = session.send(S3Request::object("GET", &key))?;
    Ok(if (response.status, response.code().as_str()) == (404, "NoSuchKey") {
        Finding::honoured(response.summary())
    } else {
        Finding::wrong(format!("{}, not 404 NoSuchKey", response.summary()))
    })
}
