//! Derives the checks of a body from the request's headers.

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_base::checksum::Algorithm;
use mews_domain::{digest::Hasher, limits::PUT_SIZE_MAX};
use ring::digest::{Context, SHA256};

use crate::{
    auth::{
        PayloadMode, SignatureChain, VerifiedRequest, canonical::EMPTY_SHA256, parse_payload_mode,
        unsigned_error,
    },
    body::{
        BodyFraming, ExpectedChecksum, ExpectedDigests, HashingSink, S3BodyDecoder,
        chunked::ChunkedDecoder, form_file::FormFileDecoder,
    },
    error::{Code, S3Error},
    request::{Operation, Request},
};

/// Creates the decoder. `chain` is the valid signature of the request, if any.
fn open_decoder(
    request: &Request,
    mode: PayloadMode,
    chain: Option<&SignatureChain>,
) -> Result<S3BodyDecoder, S3Error> {
    let trailer = parse_trailer_header(request)?;
    let allows_trailer = matches!(mode, PayloadMode::Chunked { trailer: true, .. })
        || (!matches!(mode, PayloadMode::Chunked { .. }) && request.head.body_len.is_none());
    if trailer.is_some() && !allows_trailer {
        return Err(S3Error::invalid_argument(
            "x-amz-trailer",
            trailer.map_or("", Algorithm::header_name),
            "x-amz-trailer announces a trailer, but the body's framing has no place for one. Use \
             x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER or \
             STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER.",
        ));
    }
    let mut sink = HashingSink::new(request.head.body_len);
    let mut expected =
        ExpectedDigests { md5: parse_content_md5(request)?, ..ExpectedDigests::default() };
    let framing = match mode {
        _ if request.form.is_some() => BodyFraming::Plain,
        PayloadMode::Unsigned => BodyFraming::Plain,
        PayloadMode::Signed(sha256) => {
            expected.sha256 = Some(sha256);
            sink.sha256 = Some(Context::new(&SHA256));
            BodyFraming::Plain
        }
        PayloadMode::Chunked { signed, trailer: has_trailer } => {
            sink.declared_len = Some(parse_decoded_len(request)?);
            let chain = match chain {
                _ if !signed => None,
                Some(chain) => Some(chain.clone()),
                None => return Err(unsigned_error()),
            };
            BodyFraming::Chunked(Box::new(ChunkedDecoder::new(chain, has_trailer, trailer)))
        }
    };
    if let Some((algorithm, value)) = parse_checksum(request, trailer)? {
        sink.hasher = Some(Hasher::new(algorithm));
        expected.checksum = value;
    }
    let mut decoder = S3BodyDecoder { framing, sink, expected, ..S3BodyDecoder::plain(None) };
    if let Some(form) = &request.form {
        decoder.framing = BodyFraming::Form(FormFileDecoder::new(&form.boundary, form.len_max()));
        decoder.unread = form.unread.clone();
    }
    Ok(decoder)
}

/// The checksum to verify or to compute.
fn parse_checksum(
    request: &Request,
    trailer: Option<Algorithm>,
) -> Result<Option<(Algorithm, ExpectedChecksum)>, S3Error> {
    // The `x-amz-checksum-*` headers of a completion describe the object, not the body.
    if request.op == Operation::CompleteMultipartUpload {
        return Ok(None);
    }
    let mut found = trailer.map(|algorithm| (algorithm, ExpectedChecksum::Trailer));
    for algorithm in Algorithm::ALL {
        // Some clients send an empty header if they have no checksum.
        let Some(text) = request.header(algorithm.header_name()).filter(|text| !text.is_empty())
        else {
            continue;
        };
        let value = algorithm.decode(text).ok_or_else(|| invalid_checksum_error(algorithm))?;
        if found.replace((algorithm, ExpectedChecksum::Value(value))).is_some() {
            return Err(S3Error::invalid_request(
                "Expecting a single x-amz-checksum- header. Multiple checksum Types are not \
                 allowed.",
            ));
        }
    }
    let Some(named) = parse_sdk_algorithm(request)? else { return Ok(found) };
    match found {
        Some((algorithm, value)) if algorithm == named => Ok(Some((algorithm, value))),
        Some(_) => Err(S3Error::invalid_request(
            "Value for x-amz-sdk-checksum-algorithm header is invalid: the checksum sent is of \
             another algorithm.",
        )),
        None => Err(S3Error::invalid_request(
            "x-amz-sdk-checksum-algorithm specified, but no corresponding x-amz-checksum-* or \
             x-amz-trailer headers were found.",
        )),
    }
}

/// The error for a header that cannot be a checksum of its algorithm.
pub(crate) fn invalid_checksum_error(algorithm: Algorithm) -> S3Error {
    let name = algorithm.header_name();
    let len = algorithm.digest_len();
    S3Error::invalid_request(format!(
        "Value for {name} header is invalid: it must be the Base64 form of {len} bytes."
    ))
}

fn parse_sdk_algorithm(request: &Request) -> Result<Option<Algorithm>, S3Error> {
    let Some(name) = request.header("x-amz-sdk-checksum-algorithm").filter(|name| !name.is_empty())
    else {
        return Ok(None);
    };
    Algorithm::from_name(name).map(Some).ok_or_else(|| {
        let names = Algorithm::ALL.map(Algorithm::name).join(", ");
        S3Error::invalid_request(format!(
            "Value for x-amz-sdk-checksum-algorithm header is invalid: it must be one of {names}."
        ))
    })
}

/// The checksum named in `x-amz-trailer`.
fn parse_trailer_header(request: &Request) -> Result<Option<Algorithm>, S3Error> {
    let names = request.head.get_all("x-amz-trailer").flat_map(|value| value.split(|b| *b == b','));
    let mut found = None;
    for name in names.map(<[u8]>::trim_ascii).filter(|name| !name.is_empty()) {
        let text = String::from_utf8_lossy(name).to_ascii_lowercase();
        let Some(algorithm) = Algorithm::from_header(&text) else {
            return Err(S3Error::invalid_argument(
                "x-amz-trailer",
                text,
                "The value specified in the x-amz-trailer header is not supported",
            ));
        };
        if found.replace(algorithm).is_some() {
            return Err(S3Error::invalid_request(
                "Expecting a single x-amz-checksum- trailer. Multiple checksum Types are not \
                 allowed.",
            ));
        }
    }
    Ok(found)
}

fn parse_content_md5(request: &Request) -> Result<Option<[u8; 16]>, S3Error> {
    let Some(text) = request.header("content-md5") else { return Ok(None) };
    let md5 = STANDARD.decode(text).ok().and_then(|md5| md5.try_into().ok());
    md5.map(Some).ok_or_else(|| {
        S3Error::new(
            Code::InvalidDigest,
            "The Content-MD5 you specified was invalid: it must be the Base64 form of 16 bytes.",
        )
    })
}

fn parse_decoded_len(request: &Request) -> Result<u64, S3Error> {
    let Some(text) = request.header("x-amz-decoded-content-length") else {
        return Err(S3Error::new(
            Code::MissingContentLength,
            "You must provide the x-amz-decoded-content-length HTTP header with an aws-chunked \
             body.",
        ));
    };
    let digits =
        std::str::from_utf8(text).ok().filter(|text| text.bytes().all(|b| b.is_ascii_digit()));
    digits.and_then(|text| text.parse().ok()).ok_or_else(|| {
        S3Error::invalid_argument(
            "x-amz-decoded-content-length",
            String::from_utf8_lossy(text),
            "x-amz-decoded-content-length must be a number of bytes.",
        )
    })
}

impl VerifiedRequest {
    /// Creates the decoder of the request's body. Fails if headers contradict each other.
    pub fn open_decoder(&self, request: &Request) -> Result<S3BodyDecoder, S3Error> {
        open_decoder(request, self.mode(), self.chain())
    }
}

/// Creates the decoder of the body of an unsigned request.
pub(crate) fn open_unsigned_decoder(request: &Request) -> Result<S3BodyDecoder, S3Error> {
    let mode = request.header("x-amz-content-sha256").map(parse_payload_mode).transpose()?;
    open_decoder(request, mode.unwrap_or(PayloadMode::Unsigned), None)
        .map(S3BodyDecoder::unauthenticated)
}

/// The `Content-MD5` of an empty body.
const EMPTY_MD5: &str = "1B2M2Y8AsgTpgAmY7PhCfg==";

/// Only such a body is checked against the decoded length.
fn is_aws_chunked(request: &Request) -> bool {
    request.head.get("x-amz-content-sha256").is_some_and(|value| value.starts_with(b"STREAMING-"))
}

/// Whether the body cannot be longer than the result of [`check_length`].
pub(crate) fn has_binding_length(request: &Request) -> bool {
    request.form.is_none() && (request.head.body_len.is_some() || is_aws_chunked(request))
}

/// Returns the declared length, which is required. HTTP gives a request without framing an empty
/// body. It is refused, because a client or proxy that loses the body also loses its length, and
/// the PUT would empty the object. A digest of the empty body proves that nothing was lost.
pub(crate) fn check_length(request: &Request) -> Result<u64, S3Error> {
    if request.form.is_some() {
        // Fields of any length may follow the file, so the form's length does not give the file's.
        return Ok(0);
    }
    let head = &request.head;
    let decoded = head.get("x-amz-decoded-content-length");
    let decoded = decoded.and_then(|text| std::str::from_utf8(text).ok()?.parse::<u64>().ok());
    let framed = head.body_len.filter(|len| *len > 0 || head.get("content-length").is_some());
    let declared = if is_aws_chunked(request) { decoded.or(framed) } else { framed.or(decoded) };
    // The length of a body in chunks is known at its end.
    let is_empty = || {
        head.get("x-amz-content-sha256") == Some(EMPTY_SHA256.as_bytes())
            || head.get("content-md5") == Some(EMPTY_MD5.as_bytes())
    };
    match declared.or_else(|| (head.body_len.is_none() || is_empty()).then_some(0)) {
        None => Err(S3Error::new(
            Code::MissingContentLength,
            "You must provide the Content-Length HTTP header.",
        )),
        Some(len) if len > PUT_SIZE_MAX => Err(S3Error::new(
            Code::EntityTooLarge,
            "Your proposed upload exceeds the maximum allowed size",
        )
        .detail("ProposedSize", len.to_string())
        .detail("MaxSizeAllowed", PUT_SIZE_MAX.to_string())),
        Some(len) => Ok(len),
    }
}
