//! The signature in the `Authorization` header.

use mews_base::{date, time::Timestamp};
use mews_cluster::view::Config;

use crate::{
    auth::{
        SKEW_MAX, SignatureClaim, SignedContent, canonical::ALGORITHM, canonical_request,
        clock_skew_error, parse_credential, parse_payload_mode, parse_signed_headers, sigv2,
        sigv2_error, sigv4a_error,
    },
    error::{Code, S3Error},
    request::Request,
};

pub(super) fn parse_claim(
    request: &Request,
    authorization: &[u8],
    now: Timestamp,
    config: &Config,
) -> Result<SignatureClaim, S3Error> {
    let malformed = |what: String| {
        S3Error::new(
            Code::AuthorizationHeaderMalformed,
            format!("The authorization header is malformed; {what}."),
        )
    };
    let text = std::str::from_utf8(authorization).map_err(|_| malformed("not UTF-8".to_owned()))?;
    let (scheme, fields) = text.split_once(' ').unwrap_or((text, ""));
    match scheme {
        ALGORITHM => {}
        "AWS" if config.signature_v2 => return sigv2::parse_header_claim(request, fields, now),
        "AWS" => return Err(sigv2_error()),
        "AWS4-ECDSA-P256-SHA256" => return Err(sigv4a_error()),
        _ => {
            // The value is not echoed: for another scheme, it may be a password.
            return Err(S3Error::invalid_argument(
                "Authorization",
                scheme.chars().take(32).collect::<String>(),
                "Unsupported Authorization Type",
            ));
        }
    }
    let fields = AuthHeaderFields::parse(fields, &malformed)?;
    let date = request_date(request)?;
    let credential = parse_credential(fields.credential, config, &malformed)?;
    let stamp = date::to_amz(date);
    credential.check_day(&stamp).map_err(malformed)?;
    check_clock_skew(date, now)?;
    let signed = parse_signed_headers(fields.signed_headers, request, &malformed)?;
    let Some(payload) = request.header("x-amz-content-sha256") else {
        return Err(S3Error::new(
            Code::MissingSecurityHeader,
            "Missing required header for this request: x-amz-content-sha256",
        )
        .detail("MissingHeaderName", "x-amz-content-sha256"));
    };
    let mode = parse_payload_mode(payload)?;
    let canonical = canonical_request(request, &signed, &String::from_utf8_lossy(payload));
    Ok(credential.into_claim(mode, stamp, SignedContent::Request(canonical), fields.signature))
}

pub(super) fn check_clock_skew(date: Timestamp, now: Timestamp) -> Result<(), S3Error> {
    if date < now.before(SKEW_MAX) || date > now.after(SKEW_MAX) {
        return Err(clock_skew_error(date, now));
    }
    Ok(())
}

/// The date of the request: `x-amz-date`, or else `Date`.
pub(super) fn request_date(request: &Request) -> Result<Timestamp, S3Error> {
    let value = request.header("x-amz-date").or_else(|| request.header("date"));
    let date = value.and_then(|value| date::parse_amz(value).or_else(|| date::parse_mail(value)));
    date.ok_or_else(|| {
        S3Error::new(
            Code::AccessDenied,
            "AWS authentication requires a valid Date or x-amz-date header",
        )
    })
}

struct AuthHeaderFields<'a> {
    credential: &'a str,
    signed_headers: &'a str,
    signature: &'a str,
}

impl<'a> AuthHeaderFields<'a> {
    /// Parses `Credential=…, SignedHeaders=…, Signature=…`, in any order.
    fn parse(text: &'a str, malformed: &dyn Fn(String) -> S3Error) -> Result<Self, S3Error> {
        let [mut credential, mut signed_headers, mut signature] = [None; 3];
        for field in text.split(',') {
            let (name, value) = field.trim().split_once('=').unwrap_or((field, ""));
            let place = match name {
                "Credential" => &mut credential,
                "SignedHeaders" => &mut signed_headers,
                "Signature" => &mut signature,
                _ => {
                    return Err(malformed(
                        "expecting Credential, SignedHeaders and Signature".to_owned(),
                    ));
                }
            };
            if place.replace(value.trim()).is_some() {
                return Err(malformed(format!("{name} is given twice")));
            }
        }
        let missing = |name: &str| malformed(format!("missing {name}"));
        Ok(Self {
            credential: credential.ok_or_else(|| missing("Credential"))?,
            signed_headers: signed_headers.ok_or_else(|| missing("SignedHeaders"))?,
            signature: signature.ok_or_else(|| missing("Signature"))?,
        })
    }
}
