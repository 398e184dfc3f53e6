//! Signature Version 2 in a presigned URL or in the `Authorization` header. Some clients still use
//! it for stores other than AWS.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/RESTAuthentication.html>

use std::collections::BTreeMap;

use mews_base::{date, time::Timestamp};

use crate::{
    auth::{PayloadMode, SignatureClaim, SignatureProof, header, parse_payload_mode},
    error::{Code, S3Error},
    refusal::Refusal,
    request::{Request, is_subresource},
};

/// The query parameters that are part of the signed resource, beside those that select an
/// operation.
const SIGNED_PARAMETERS: &[&str] = &[
    "partNumber",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "select-type",
    "storageClass",
    "versionId",
];

/// Parses `KEY:SIGNATURE`, the rest of the `Authorization` header.
pub(super) fn parse_header_claim(
    request: &Request,
    fields: &str,
    now: Timestamp,
) -> Result<SignatureClaim, S3Error> {
    // From the right, because a key ID may contain colons.
    let Some((key_id, signature)) = fields.trim().rsplit_once(':') else {
        let message = "AWS authorization header is invalid. Expected AwsAccessKeyId:signature";
        return Err(S3Error::invalid_argument("Authorization", "", message));
    };
    header::check_clock_skew(header::request_date(request)?, now)?;
    // `x-amz-date` is signed among the other fields, and then replaces `Date`.
    let date = request.header("date").filter(|_| request.header("x-amz-date").is_none());
    build_claim(request, key_id, &String::from_utf8_lossy(date.unwrap_or_default()), signature)
}

pub(super) fn parse_url_claim(
    request: &Request,
    now: Timestamp,
) -> Result<SignatureClaim, S3Error> {
    let get = |name: &str| request.query.get(name).filter(|value| !value.is_empty());
    let (Some(key_id), Some(expires), Some(signature)) =
        (get("AWSAccessKeyId"), get("Expires"), get("Signature"))
    else {
        return Err(denied_error(
            "Query-string authentication requires the Signature, Expires and AWSAccessKeyId \
             parameters",
        ));
    };
    let until = expires.parse::<u64>().ok().and_then(|seconds| seconds.checked_mul(1000));
    let until = until.map(Timestamp).ok_or_else(|| {
        denied_error("Invalid date (should be seconds since epoch)").detail("Expires", expires)
    })?;
    if until < now {
        return Err(denied_error("Request has expired")
            .detail("Expires", date::to_iso8601(until))
            .detail("ServerTime", date::to_iso8601(now))
            .because(Refusal::SignatureExpired { at: until, now }));
    }
    build_claim(request, key_id, expires, signature)
}

/// `time` is the date of the request, or the expiry of the URL.
fn build_claim(
    request: &Request,
    key_id: &str,
    time: &str,
    signature: &str,
) -> Result<SignatureClaim, S3Error> {
    let mode = request.header("x-amz-content-sha256").map(parse_payload_mode).transpose()?;
    let mode = match mode {
        // The signature has no date and no scope, which signed chunks need.
        Some(PayloadMode::Chunked { signed: true, .. }) => {
            let message = "Signed chunks need AWS4-HMAC-SHA256 (Signature Version 4).";
            return Err(S3Error::new(Code::SignatureDoesNotMatch, message));
        }
        mode => mode.unwrap_or(PayloadMode::Unsigned),
    };
    check_separators(request)?;
    let text = string_to_sign(request, time, true);
    // Most signers end the path of a bucket with a slash, whatever the URL is. The others sign it
    // as it is sent.
    let variant = request.key.is_none().then(|| string_to_sign(request, time, false));
    let signature = signature.to_owned();
    Ok(SignatureClaim {
        key_id: key_id.to_owned(),
        mode,
        proof: SignatureProof::V2 { text, variant, signature },
    })
}

fn is_signed_parameter(name: &str) -> bool {
    SIGNED_PARAMETERS.contains(&name) || is_subresource(name)
}

/// The string to sign does not escape its separators. So the holder of a URL could hide a signed
/// field in the name or the value of another one.
fn check_separators(request: &Request) -> Result<(), S3Error> {
    let hides_field = |(name, value): &(&str, &str)| {
        if is_signed_parameter(name) {
            let mut hidden = value.split('&').skip(1);
            return hidden.any(|pair| is_signed_parameter(pair.split('=').next().unwrap_or(pair)));
        }
        let name = name.to_ascii_lowercase();
        let is_field = name.starts_with("x-amz-") || name.starts_with("content-");
        is_field && (name.contains([':', '\n']) || value.contains('\n'))
    };
    match request.query.iter().find(hides_field) {
        None => Ok(()),
        Some((name, _)) => Err(denied_error(&format!(
            "The parameter {} contains a separator of Signature Version 2. Remove it, or use \
             Signature Version 4.",
            name.escape_debug()
        ))),
    }
}

fn denied_error(message: &str) -> S3Error {
    S3Error::new(Code::AccessDenied, message)
}

fn string_to_sign(request: &Request, time: &str, adds_slash: bool) -> String {
    let field =
        |name: &str| request.header(name).map_or_default(String::from_utf8_lossy).into_owned();
    let mut text = format!(
        "{}\n{}\n{}\n{time}\n",
        request.head.method,
        field("content-md5"),
        field("content-type")
    );
    let mut fields: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, value) in &request.head.headers {
        if name.starts_with("x-amz-") {
            let value = String::from_utf8_lossy(value).into_owned();
            fields.entry(name.clone()).or_default().push(value);
        }
    }
    // The name of the checksum algorithm is signed, and otherwise ignored.
    for (name, value) in request.query.iter() {
        let name = name.to_ascii_lowercase();
        if name.starts_with("x-amz-") && !request.has_sigv2_header() {
            fields.entry(name).or_insert_with(|| vec![value.to_owned()]);
        }
    }
    for (name, values) in fields {
        text.push_str(&format!("{name}:{}\n", values.join(",")));
    }
    if request.is_virtual_hosted {
        text.push_str(&format!("/{}", request.bucket.as_deref().unwrap_or_default()));
    }
    text.push_str(&request.resource());
    if adds_slash && request.key.is_none() && !text.ends_with('/') {
        text.push('/');
    }
    let mut parameters: Vec<(&str, &str)> =
        request.query.iter().filter(|(name, _)| is_signed_parameter(name)).collect();
    parameters.sort_unstable();
    for (at, (name, value)) in parameters.into_iter().enumerate() {
        text.push(if at == 0 { '?' } else { '&' });
        text.push_str(name);
        if !value.is_empty() {
            text.push_str(&format!("={value}"));
        }
    }
    text
}
