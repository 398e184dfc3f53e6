//! Optional features: request headers and configuration documents. A store may refuse unknown ones. If it accepts them,
//! they must take effect.

use super::{
    Probe,
    report::Finding,
    session::{ProbeRequest, ProbeResponse, RequestError, Session},
};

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

type FeatureResult = Result<Finding, RequestError>;

/// The finding for an error: refused if the store lacks the feature, wrong for other server errors.
fn finding_for_error(response: &ProbeResponse) -> Finding {
    if response.status < 500 || response.is_unsupported() {
        Finding::refused(response)
    } else {
        Finding::wrong(response.summary())
    }
}

/// Puts an object with headers, whose effect must show in the answer to `read_back`.
fn probe_header(
    session: &mut Session,
    name: &str,
    headers: &[(&str, &str)],
    read_back: impl FnOnce(&str) -> ProbeRequest<'static>,
    is_applied: impl FnOnce(&ProbeResponse) -> bool,
) -> FeatureResult {
    let key = session.register_key(name);
    let request = headers
        .iter()
        .fold(ProbeRequest::object("PUT", &key).body(b"x"), |request, (name, value)| {
            request.header(name, *value)
        });
    let response = session.send(request)?;
    if !response.is_success() {
        return Ok(finding_for_error(&response));
    }
    let read = session.send(read_back(&key))?;
    Ok(if read.is_success() && is_applied(&read) {
        Finding::honoured("accepted and applied")
    } else {
        Finding::ignored(format!("{} is accepted and ignored", headers[0].0))
    })
}

fn probe_acl(session: &mut Session) -> FeatureResult {
    let read_back = |key: &str| ProbeRequest::object("GET", key).query("acl=");
    let is_applied = |response: &ProbeResponse| response.text().contains("AllUsers");
    probe_header(session, "acl", &[("x-amz-acl", "public-read")], read_back, is_applied)
}

fn tagging_header(session: &mut Session) -> FeatureResult {
    let read_back = |key: &str| ProbeRequest::object("GET", key).query("tagging=");
    let is_applied = |response: &ProbeResponse| response.text().contains("<Key>colour</Key>");
    probe_header(session, "tagged", &[("x-amz-tagging", "colour=blue")], read_back, is_applied)
}

fn head_request(key: &str) -> ProbeRequest<'static> {
    ProbeRequest::object("HEAD", key)
}

fn storage_class(session: &mut Session) -> FeatureResult {
    let is_applied =
        |response: &ProbeResponse| response.header("x-amz-storage-class") == Some("STANDARD_IA");
    probe_header(
        session,
        "class",
        &[("x-amz-storage-class", "STANDARD_IA")],
        head_request,
        is_applied,
    )
}

fn object_lock(session: &mut Session) -> FeatureResult {
    let is_applied =
        |response: &ProbeResponse| response.header("x-amz-object-lock-legal-hold") == Some("ON");
    probe_header(
        session,
        "locked",
        &[("x-amz-object-lock-legal-hold", "ON")],
        head_request,
        is_applied,
    )
}

fn probe_encryption(session: &mut Session) -> FeatureResult {
    let is_applied = |response: &ProbeResponse| {
        response.header("x-amz-server-side-encryption") == Some("AES256")
    };
    probe_header(
        session,
        "encrypted",
        &[("x-amz-server-side-encryption", "AES256")],
        head_request,
        is_applied,
    )
}

fn website_redirect(session: &mut Session) -> FeatureResult {
    let is_applied = |response: &ProbeResponse| {
        response.header("x-amz-website-redirect-location") == Some("/there")
    };
    probe_header(
        session,
        "redirect",
        &[("x-amz-website-redirect-location", "/there")],
        head_request,
        is_applied,
    )
}

/// An object that was encrypted with the client's key must not be readable without it.
fn probe_sse_c(session: &mut Session) -> FeatureResult {
    use base64::{Engine, engine::general_purpose::STANDARD};
    let secret = [7_u8; 32];
    let key = session.register_key("own-key");
    let request = ProbeRequest::object("PUT", &key)
        .header("x-amz-server-side-encryption-customer-algorithm", "AES256")
        .header("x-amz-server-side-encryption-customer-key", STANDARD.encode(secret))
        .header(
            "x-amz-server-side-encryption-customer-key-md5",
            super::integrity::md5_base64(&secret),
        );
    let response = session.send(request.body(b"secret"))?;
    if !response.is_success() {
        return Ok(finding_for_error(&response));
    }
    let without = session.send(ProbeRequest::object("GET", &key))?;
    Ok(if without.is_success() {
        Finding::ignored("the object is readable without the key")
    } else {
        Finding::honoured("not readable without the key")
    })
}

/// Puts a document for an object or a bucket. The document must contain `part` when it is read back.
fn probe_document(
    session: &mut Session,
    key: Option<&str>,
    query: &'static str,
    body: &'static str,
    part: &str,
) -> FeatureResult {
    let request = |method| match key {
        Some(key) => ProbeRequest::object(method, key).query(query),
        None => ProbeRequest::bucket(method).query(query),
    };
    let md5 = super::integrity::md5_base64(body.as_bytes());
    let response = session.send(request("PUT").header("content-md5", md5).body(body.as_bytes()))?;
    if let Some(key) = key {
        let object = session.send(ProbeRequest::object("GET", key))?;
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

/// Creates an object for a document.
fn create_object(session: &mut Session, name: &str) -> Result<String, RequestError> {
    let key = session.register_key(name);
    session.send(ProbeRequest::object("PUT", &key).body(b"the object"))?.require_success()?;
    Ok(key)
}

/// A document with one tag.
const TAGS: &str =
    "<Tagging><TagSet><Tag><Key>colour</Key><Value>blue</Value></Tag></TagSet></Tagging>";

fn probe_tagging(session: &mut Session) -> FeatureResult {
    let key = create_object(session, "tagging")?;
    probe_document(session, Some(&key), "tagging=", TAGS, "<Value>blue</Value>")
}

fn bucket_tagging(session: &mut Session) -> FeatureResult {
    probe_document(session, None, "tagging=", TAGS, "<Value>blue</Value>")
}

fn probe_legal_hold(session: &mut Session) -> FeatureResult {
    let key = create_object(session, "legal-hold")?;
    let body = "<LegalHold><Status>OFF</Status></LegalHold>";
    probe_document(session, Some(&key), "legal-hold=", body, "<Status>OFF</Status>")
}

fn probe_versioning(session: &mut Session) -> FeatureResult {
    // Suspended, so that a DELETE removes everything.
    let body = "<VersioningConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Status>Suspended</Status></VersioningConfiguration>";
    probe_document(session, None, "versioning=", body, "<Status>Suspended</Status>")
}

fn probe_lifecycle(session: &mut Session) -> FeatureResult {
    let body = "<LifecycleConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Rule><ID>doctor</ID><Filter><Prefix>none/</Prefix></Filter><Status>Disabled</Status><Expiration><Days>900</Days></Expiration></Rule></LifecycleConfiguration>";
    let found = probe_document(session, None, "lifecycle=", body, "doctor")?;
    session.send(ProbeRequest::bucket("DELETE").query("lifecycle="))?;
    Ok(found)
}

fn probe_cors(session: &mut Session) -> FeatureResult {
    let body = "<CORSConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><CORSRule><AllowedMethod>GET</AllowedMethod><AllowedOrigin>https://doctor.example</AllowedOrigin></CORSRule></CORSConfiguration>";
    let found = probe_document(session, None, "cors=", body, "https://doctor.example")?;
    session.send(ProbeRequest::bucket("DELETE").query("cors="))?;
    Ok(found)
}

fn probe_policy(session: &mut Session) -> FeatureResult {
    // Neither allows nor denies anything.
    let body = "{\"Version\":\"2012-10-17\",\"Statement\":[]}";
    let found = probe_document(session, None, "policy=", body, "2012-10-17")?;
    session.send(ProbeRequest::bucket("DELETE").query("policy="))?;
    Ok(found)
}

fn bucket_encryption(session: &mut Session) -> FeatureResult {
    let body = "<ServerSideEncryptionConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    probe_document(session, None, "encryption=", body, "AES256")
}

/// A method that S3 does not have must have no effect.
fn unknown_operation(session: &mut Session) -> FeatureResult {
    let key = create_object(session, "unknown")?;
    let response = session.send(ProbeRequest::object("PATCH", &key).body(b"patched"))?;
    let after = session.send(ProbeRequest::object("GET", &key))?.require_success()?;
    Ok(if response.is_success() {
        Finding::ignored("PATCH is answered with success")
    } else if after.body != b"the object" {
        Finding::wrong("PATCH is refused, and changes the object")
    } else {
        finding_for_error(&response)
    })
}

/// Errors for missing objects and buckets must have S3's codes.
fn probe_error_codes(session: &mut Session) -> FeatureResult {
    let key = session.register_key("nowhere");
    let response = session.send(ProbeRequest::object("GET", &key))?;
    Ok(if (response.status, response.code().as_str()) == (404, "NoSuchKey") {
        Finding::honoured(response.summary())
    } else {
        Finding::wrong(format!("{}, not 404 NoSuchKey", response.summary()))
    })
}
