//! Authentication with Signature Version 4 or 2, in the `Authorization` header or in a presigned
//! URL.
//!
//! It takes two steps, because the secret must be looked up in between: [`parse_claim`] parses the
//! signature's fields and checks all that needs no secret; [`SignatureClaim::verify`] checks the
//! signature.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-authenticating-requests.html>

pub mod canonical;
mod chain;
mod evidence;
mod form;
mod header;
mod presigned;
mod proxy;
mod sigv2;
#[cfg(test)]
mod tests;

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use canonical::{CanonicalRequest, CredentialScope};
pub(crate) use chain::SignatureChain;
pub(crate) use evidence::find_claimed_key;
use mews_base::{date, time::Timestamp};
use mews_cluster::view::Config;
use ring::hmac;

use crate::{
    error::{Code, S3Error},
    refusal::Refusal,
    request::{self, Request},
};

/// The maximum clock skew of a client.
pub const SKEW_MAX: Duration = Duration::from_mins(15);

/// How the signature covers the body: the value of `x-amz-content-sha256`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PayloadMode {
    /// The request signature covers the SHA-256 of the whole body.
    Signed([u8; 32]),
    /// The signature does not cover the body.
    Unsigned,
    /// The body has `aws-chunked` framing.
    Chunked {
        /// Whether each chunk and the trailer, if any, are signed.
        signed: bool,
        /// Whether trailer fields follow the last chunk.
        trailer: bool,
    },
}

impl PayloadMode {
    /// Parses the value of `x-amz-content-sha256`.
    pub fn parse(value: &[u8]) -> Option<Self> {
        match value {
            b"UNSIGNED-PAYLOAD" => Some(Self::Unsigned),
            b"STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => {
                Some(Self::Chunked { signed: true, trailer: false })
            }
            b"STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => {
                Some(Self::Chunked { signed: true, trailer: true })
            }
            b"STREAMING-UNSIGNED-PAYLOAD-TRAILER" => {
                Some(Self::Chunked { signed: false, trailer: true })
            }
            hash => {
                let mut sha256 = [0; 32];
                hex::decode_to_slice(hash, &mut sha256).ok()?;
                Some(Self::Signed(sha256))
            }
        }
    }
}

/// The unverified signature of a request.
#[derive(Clone, Debug)]
pub struct SignatureClaim {
    key_id: String,
    mode: PayloadMode,
    proof: SignatureProof,
}

#[derive(Clone, Debug)]
enum SignatureProof {
    V4 {
        /// In the format of `x-amz-date`.
        date: String,
        scope: CredentialScope,
        signed: SignedContent,
        signature: String,
    },
    /// HMAC-SHA1 of a text or of its variant, in Base64.
    V2 { text: String, variant: Option<String>, signature: String },
}

/// What a Signature V4 covers.
#[derive(Clone, Debug)]
enum SignedContent {
    /// The canonical form of the request.
    Request(String),
    /// The policy of a form.
    Policy(String),
}

/// The `Credential` field of a signature.
struct Credential {
    key_id: String,
    scope: CredentialScope,
}

impl Credential {
    /// Fails unless the scope is for the day of `date`, which has the format of `x-amz-date`.
    fn check_day(&self, date: &str) -> Result<(), String> {
        let day = &self.scope.day;
        let expected = &date[..8];
        if day == expected {
            return Ok(());
        }
        Err(format!(
            "Invalid credential date \"{day}\". This date is not the same as X-Amz-Date: \
             \"{expected}\""
        ))
    }

    fn into_claim(
        self,
        mode: PayloadMode,
        date: String,
        signed: SignedContent,
        signature: &str,
    ) -> SignatureClaim {
        let Self { key_id, scope } = self;
        let proof = SignatureProof::V4 { date, scope, signed, signature: signature.to_owned() };
        SignatureClaim { key_id, mode, proof }
    }
}

/// Parses the signature of a request, and checks its date, its scope and what it covers.
pub fn parse_claim(
    request: &Request,
    now: Timestamp,
    config: &Config,
) -> Result<SignatureClaim, S3Error> {
    if let Some(form) = &request.form {
        return form::parse_claim(form, config);
    }
    let mut headers = request.sent_headers().iter().filter(|(name, _)| name == "authorization");
    let authorization = headers.next().map(|(_, value)| &value[..]);
    let presigned = request.query.is_presigned();
    let version2 = request.query.is_sigv2();
    if headers.next().is_some() || (authorization.is_some() && (presigned || version2)) {
        return Err(S3Error::invalid_argument(
            "Authorization",
            "",
            "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature \
             query string parameter or the Authorization header should be specified",
        ));
    }
    if version2 {
        return if config.signature_v2 {
            sigv2::parse_url_claim(request, now)
        } else {
            Err(sigv2_error())
        };
    }
    if request.header("x-amz-security-token").is_some_and(|token| !token.is_empty()) {
        return Err(S3Error::new(
            Code::InvalidToken,
            "The provided token is malformed or otherwise invalid: this store issues no session \
             tokens. Use an access key without one.",
        ));
    }
    match authorization {
        Some(value) => header::parse_claim(request, value, now, config),
        None if presigned => presigned::parse_claim(request, now, config),
        None => Err(unsigned_error()),
    }
}

/// Whether a request has no authentication fields at all. A request with any of them needs a valid
/// signature.
pub fn is_unsigned(request: &Request) -> bool {
    if let Some(form) = &request.form {
        return form.field("policy").is_none();
    }
    let is_auth_field = |(name, _): (&str, &str)| {
        request::is_auth_parameter(&name.to_ascii_lowercase())
            || matches!(name, "AWSAccessKeyId" | "Signature" | "X-Amz-Security-Token")
    };
    request.header("authorization").is_none()
        && request.header("x-amz-security-token").is_none()
        && !request.query.iter().any(is_auth_field)
}

/// The error for an unsigned request to a resource that is not public.
pub fn unsigned_error() -> S3Error {
    S3Error::new(
        Code::AccessDenied,
        "Access Denied: the request has no signature, and the resource is not public.",
    )
    .because(Refusal::Unsigned)
}

impl SignatureClaim {
    /// The claimed access key.
    pub fn key_id(&self) -> &str {
        &self.key_id
    }

    /// Verifies the signature with the key's secret, in constant time. `request` must be the one of
    /// the claim.
    pub fn verify(&self, secret: &str, request: &Request) -> Result<VerifiedRequest, S3Error> {
        let chain = match &self.proof {
            SignatureProof::V4 { date, scope, signed, signature } => {
                let key = canonical::signing_key(secret, scope);
                let text = match signed {
                    SignedContent::Request(canonical) => {
                        canonical::string_to_sign(date, scope, canonical)
                    }
                    SignedContent::Policy(policy) => policy.clone(),
                };
                let mut bytes = [0; 32];
                let is_hex = hex::decode_to_slice(signature, &mut bytes).is_ok();
                let is_signed = |text: &str| hmac::verify(&key, text.as_bytes(), &bytes).is_ok();
                let is_request_signed =
                    |sent: &str| is_signed(&canonical::string_to_sign(date, scope, sent));
                let was_rewritten = |received: &str| {
                    proxy::restore_requests(received).iter().any(|sent| is_request_signed(sent))
                };
                let received = match signed {
                    SignedContent::Request(canonical) => Some(canonical.as_str()),
                    SignedContent::Policy(_) => None,
                };
                if !(is_hex && (is_signed(&text) || received.is_some_and(was_rewritten))) {
                    let head = received.and_then(proxy::restore_head_method);
                    if head.is_some_and(|head| is_request_signed(&head) || was_rewritten(&head)) {
                        return Err(head_as_get_error());
                    }
                    return Err(self.mismatch_error(&text, signature, request));
                }
                let is_read = matches!(&request.head.method[..], "GET" | "HEAD");
                let is_needed = !is_read || matches!(self.mode, PayloadMode::Chunked { .. });
                is_needed.then(|| Box::new(SignatureChain::new(key, date, scope, &bytes)))
            }
            SignatureProof::V2 { text, variant, signature } => {
                let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
                let bytes = STANDARD.decode(signature).unwrap_or_default();
                let is_signed = |text: &str| hmac::verify(&key, text.as_bytes(), &bytes).is_ok();
                if !is_signed(text) && !variant.as_deref().is_some_and(is_signed) {
                    let texts = [text].into_iter().chain(variant);
                    let mut heads = texts.filter_map(|text| proxy::restore_head_method(text));
                    if heads.any(|head| is_signed(&head)) {
                        return Err(head_as_get_error());
                    }
                    return Err(self.mismatch_error(text, signature, request));
                }
                None
            }
        };
        Ok(VerifiedRequest { key_id: self.key_id.clone(), mode: self.mode, chain })
    }

    fn mismatch_error(&self, text: &str, signature: &str, request: &Request) -> S3Error {
        let canonical = match &self.proof {
            SignatureProof::V4 { signed: SignedContent::Request(canonical), .. } => Some(canonical),
            SignatureProof::V4 { signed: SignedContent::Policy(_), .. }
            | SignatureProof::V2 { .. } => None,
        };
        let hint = canonical.and_then(|canonical| {
            proxy::describe_change(request, canonical).or_else(|| proxy::describe_proxy(request))
        });
        let error = S3Error::new(
            Code::SignatureDoesNotMatch,
            format!(
                "The request signature we calculated does not match the signature you provided. \
                 Check your key and signing method.{}",
                hint.unwrap_or_default()
            ),
        )
        .detail("AWSAccessKeyId", &self.key_id)
        .detail("StringToSign", redact_customer_keys(text))
        .detail("SignatureProvided", signature);
        match canonical {
            Some(canonical) => error.detail("CanonicalRequest", redact_customer_keys(canonical)),
            None => error,
        }
    }
}

/// Such a request is not served: the signature of a HEAD does not permit reading the object's data.
fn head_as_get_error() -> S3Error {
    S3Error::new(Code::SignatureDoesNotMatch, proxy::HEAD_AS_GET_MESSAGE)
        .because(Refusal::HeadAsGet)
}

/// Removes SSE-C keys from the signed text, because clients write errors to their logs.
fn redact_customer_keys(signed: &str) -> String {
    let shown = signed.split('\n').map(|line| match line.split_once("-customer-key:") {
        Some((name, _)) => format!("{name}-customer-key:..."),
        None => line.to_owned(),
    });
    shown.collect::<Vec<_>>().join("\n")
}

/// A request with a valid signature.
#[derive(Clone, Debug)]
pub struct VerifiedRequest {
    key_id: String,
    mode: PayloadMode,
    /// Only with Signature V4, and not for a plain read.
    chain: Option<Box<SignatureChain>>,
}

impl VerifiedRequest {
    /// A request that was authorised without a signature. Nothing covers its body.
    pub(crate) fn preauthorized(key_id: &str) -> Self {
        Self { key_id: key_id.to_owned(), mode: PayloadMode::Unsigned, chain: None }
    }

    pub fn key_id(&self) -> &str {
        &self.key_id
    }

    /// The region for which a write is signed.
    pub fn region(&self) -> Option<&str> {
        self.chain.as_deref().map(SignatureChain::region)
    }

    pub fn mode(&self) -> PayloadMode {
        self.mode
    }

    pub(crate) fn chain(&self) -> Option<&SignatureChain> {
        self.chain.as_deref()
    }
}

/// Parses `KEY/20130524/us-east-1/s3/aws4_request` from the right, because a key ID may contain
/// slashes.
fn parse_credential(
    text: &str,
    config: &Config,
    malformed: &dyn Fn(String) -> S3Error,
) -> Result<Credential, S3Error> {
    let malformed = |what| malformed(what).because(Refusal::MalformedCredential);
    let mut parts = text.rsplitn(5, '/');
    let mut next = || parts.next().filter(|part| !part.is_empty());
    let (Some(end), Some(service), Some(region), Some(day), Some(key_id)) =
        (next(), next(), next(), next(), next())
    else {
        return Err(malformed(
            "the Credential is mal-formed; expecting \
             \"<YOUR-AKID>/YYYYMMDD/REGION/SERVICE/aws4_request\""
                .to_owned(),
        ));
    };
    if end != canonical::TERMINATOR {
        return Err(malformed(format!(
            "incorrect terminal \"{end}\". This endpoint uses \"{}\"",
            canonical::TERMINATOR
        )));
    }
    if service != "s3" {
        return Err(malformed(format!(
            "incorrect service \"{service}\". This endpoint belongs to \"s3\""
        )));
    }
    if config.region_strict && region != config.region {
        return Err(malformed(format!(
            "the region '{region}' is wrong; expecting '{}'",
            config.region
        ))
        .detail("Region", config.region.as_str())
        .because(Refusal::WrongRegion {
            signed: region.to_owned(),
            expected: config.region.clone(),
        }));
    }
    let scope = CredentialScope {
        day: day.to_owned(),
        region: region.to_owned(),
        service: service.to_owned(),
    };
    Ok(Credential { key_id: key_id.to_owned(), scope })
}

/// Parses the list of signed headers, in the given order. It must contain `host` and all `x-amz-*`
/// fields sent, except `x-amz-content-sha256`, which the canonical request always contains.
fn parse_signed_headers<'a>(
    list: &'a str,
    request: &Request,
    malformed: &dyn Fn(String) -> S3Error,
) -> Result<Vec<&'a str>, S3Error> {
    let names: Vec<&str> = list.split(';').collect();
    let is_name = |name: &&str| {
        !name.is_empty() && !name.bytes().any(|b| b.is_ascii_uppercase() || b <= b' ' || b == b':')
    };
    if !names.iter().all(is_name) {
        return Err(malformed(
            "SignedHeaders must be lower-case names separated by ';'".to_owned(),
        ));
    }
    let needed = request.sent_headers().iter().map(|(name, _)| name.as_str());
    let needed = needed
        .filter(|name| name.starts_with("x-amz-") && *name != "x-amz-content-sha256")
        .chain(["host"]);
    let mut missing: Vec<&str> = needed.filter(|name| !names.contains(name)).collect();
    if missing.is_empty() {
        return Ok(names);
    }
    missing.dedup();
    let names = missing.join(", ");
    Err(S3Error::new(
        Code::AccessDenied,
        "There were headers present in the request which were not signed",
    )
    .detail("HeadersNotSigned", &names)
    .because(Refusal::UnsignedHeaders { names }))
}

/// Rebuilds the client's canonical request.
fn canonical_request(request: &Request, signed_headers: &[&str], payload_hash: &str) -> String {
    CanonicalRequest {
        method: &request.head.method,
        path: request.head.path_and_query().0,
        query: &request.query,
        is_presigned: request.query.is_presigned(),
        headers: request.sent_headers(),
        signed_headers,
        payload_hash,
    }
    .format()
}

pub(crate) fn parse_payload_mode(value: &[u8]) -> Result<PayloadMode, S3Error> {
    PayloadMode::parse(value).ok_or_else(|| {
        S3Error::invalid_argument(
            "x-amz-content-sha256",
            String::from_utf8_lossy(value),
            "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-UNSIGNED-PAYLOAD-TRAILER, \
             STREAMING-AWS4-HMAC-SHA256-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER or a \
             valid sha256 value.",
        )
    })
}

fn clock_skew_error(date: Timestamp, now: Timestamp) -> S3Error {
    S3Error::new(
        Code::RequestTimeTooSkewed,
        "The difference between the request time and the current time is too large.",
    )
    .detail("RequestTime", date::to_iso8601(date))
    .detail("ServerTime", date::to_iso8601(now))
    .detail("MaxAllowedSkewMilliseconds", SKEW_MAX.as_millis().to_string())
    .because(Refusal::WrongClock { dated: date, now })
}

fn sigv2_error() -> S3Error {
    S3Error::invalid_request(
        "The authorization mechanism you have provided is not supported. Please use \
         AWS4-HMAC-SHA256 (Signature Version 4).",
    )
}

fn sigv4a_error() -> S3Error {
    S3Error::new(
        Code::NotImplemented,
        "Signature Version 4A (AWS4-ECDSA-P256-SHA256) is not implemented by this store. Please \
         use AWS4-HMAC-SHA256 (Signature Version 4).",
    )
}
