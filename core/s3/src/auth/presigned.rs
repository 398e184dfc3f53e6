//! The signature in the parameters of a presigned URL.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/sigv4-query-string-auth.html>

use std::time::Duration;

use mews_base::{date, time::Timestamp};
use mews_cluster::view::Config;
use mews_domain::limits::EXPIRES_MAX;

use crate::{
    auth::{
        PayloadMode, SKEW_MAX, SignatureClaim, SignedContent, canonical::ALGORITHM,
        canonical_request, parse_credential, parse_payload_mode, parse_signed_headers,
        sigv4a_error,
    },
    error::{Code, S3Error},
    refusal::Refusal,
    request::Request,
};

pub(super) fn parse_claim(
    request: &Request,
    now: Timestamp,
    config: &Config,
) -> Result<SignatureClaim, S3Error> {
    let fields = PresignedFields::read(request)?;
    let date = date::parse_amz(fields.date.as_bytes()).ok_or_else(|| {
        parameter_error("X-Amz-Date must be in the ISO8601 Long Format \"yyyyMMdd'T'HHmmss'Z'\"")
    })?;
    let malformed = |what: String| {
        parameter_error(&format!("Error parsing the X-Amz-Credential parameter; {what}."))
    };
    let credential = parse_credential(fields.credential, config, &malformed)?;
    credential.check_day(fields.date).map_err(malformed)?;
    check_validity_period(date, parse_expires(fields.expires)?, fields.expires, now)?;
    let malformed = |what: String| {
        parameter_error(&format!("Error parsing the X-Amz-SignedHeaders parameter; {what}."))
    };
    let signed = parse_signed_headers(fields.signed_headers, request, &malformed)?;
    let (mode, payload) = read_payload_mode(request, &signed)?;
    let signed = SignedContent::Request(canonical_request(request, &signed, &payload));
    Ok(credential.into_claim(mode, fields.date.to_owned(), signed, fields.signature))
}

struct PresignedFields<'a> {
    credential: &'a str,
    date: &'a str,
    expires: &'a str,
    signed_headers: &'a str,
    signature: &'a str,
}

impl<'a> PresignedFields<'a> {
    fn read(request: &'a Request) -> Result<Self, S3Error> {
        let get = |name: &str| {
            request.query.get_any_case(name).ok_or_else(|| {
                parameter_error(
                    "Query-string authentication version 4 requires the X-Amz-Algorithm, \
                     X-Amz-Credential, X-Amz-Signature, X-Amz-Date, X-Amz-SignedHeaders, and \
                     X-Amz-Expires parameters.",
                )
            })
        };
        match get("X-Amz-Algorithm")? {
            ALGORITHM => {}
            "AWS4-ECDSA-P256-SHA256" => return Err(sigv4a_error()),
            _ => return Err(parameter_error("X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256\"")),
        }
        Ok(Self {
            credential: get("X-Amz-Credential")?,
            date: get("X-Amz-Date")?,
            expires: get("X-Amz-Expires")?,
            signed_headers: get("X-Amz-SignedHeaders")?,
            signature: get("X-Amz-Signature")?,
        })
    }
}

fn parameter_error(message: &str) -> S3Error {
    S3Error::new(Code::AuthorizationQueryParametersError, message)
}

fn parse_expires(text: &str) -> Result<Duration, S3Error> {
    let seconds: i64 =
        text.parse().map_err(|_| parameter_error("X-Amz-Expires should be a number"))?;
    let seconds = u64::try_from(seconds)
        .map_err(|_| parameter_error("X-Amz-Expires must be non-negative"))?;
    let expires = Duration::from_secs(seconds);
    if expires > EXPIRES_MAX {
        return Err(parameter_error(
            "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires \
             must be less than 604800 seconds",
        ));
    }
    Ok(expires)
}

fn check_validity_period(
    date: Timestamp,
    expires: Duration,
    sent: &str,
    now: Timestamp,
) -> Result<(), S3Error> {
    if date > now.after(SKEW_MAX) {
        return Err(S3Error::new(Code::AccessDenied, "Request is not valid yet")
            .detail("RequestTime", date::to_iso8601(date))
            .detail("ServerTime", date::to_iso8601(now))
            .because(Refusal::WrongClock { dated: date, now }));
    }
    let end = date.after(expires);
    if end < now || expires.is_zero() {
        return Err(S3Error::new(Code::AccessDenied, "Request has expired")
            .detail("X-Amz-Expires", sent)
            .detail("Expires", date::to_iso8601(end))
            .detail("ServerTime", date::to_iso8601(now))
            .because(Refusal::SignatureExpired { at: end, now }));
    }
    Ok(())
}

/// Returns the payload mode and its value in the canonical request. An unsigned header cannot
/// contribute to the canonical request, but still tells how the body is framed.
fn read_payload_mode(request: &Request, signed: &[&str]) -> Result<(PayloadMode, String), S3Error> {
    const UNSIGNED: &str = "UNSIGNED-PAYLOAD";
    if let Some(value) = request.query.get_any_case("X-Amz-Content-Sha256") {
        return Ok((parse_payload_mode(value.as_bytes())?, value.to_owned()));
    }
    let Some(value) = request.header("x-amz-content-sha256") else {
        return Ok((PayloadMode::Unsigned, UNSIGNED.to_owned()));
    };
    let mode = parse_payload_mode(value)?;
    let is_signed = signed.contains(&"x-amz-content-sha256");
    let payload = if is_signed { String::from_utf8_lossy(value) } else { UNSIGNED.into() };
    Ok((mode, payload.into_owned()))
}
