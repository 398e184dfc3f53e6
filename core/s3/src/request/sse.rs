//! The headers about server-side encryption.

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_domain::{digest, encryption::cipher::Secret};

use crate::{
    error::{Code, S3Error},
    request::{Operation, Request},
};

pub(crate) const SSE_HEADER: &str = "x-amz-server-side-encryption";

const KMS_KEY_HEADER: &str = "x-amz-server-side-encryption-aws-kms-key-id";

/// The prefix of the fields with the client's key.
pub(crate) const CUSTOMER_PREFIX: &str = "x-amz-server-side-encryption-customer-";

/// The prefix of the fields with the client's key for the source of a copy.
pub(crate) const COPY_SOURCE_PREFIX: &str = "x-amz-copy-source-server-side-encryption-customer-";

pub(crate) const AES256: &str = "AES256";

/// Checks the fields about encryption, before anything is read.
pub(crate) fn check_headers(request: &Request) -> Result<(), S3Error> {
    let has = |prefix: &str| request.head.headers.iter().any(|(name, _)| name.starts_with(prefix));
    if has(COPY_SOURCE_PREFIX) {
        parse_customer_key(request, COPY_SOURCE_PREFIX)?;
    }
    if has(SSE_HEADER) { parse_headers(request).map(drop) } else { Ok(()) }
}

/// The encryption that the headers of a request ask for.
pub(crate) enum RequestedSse {
    Customer(Secret),
    Cluster,
}

pub(crate) fn parse_headers(request: &Request) -> Result<Option<RequestedSse>, S3Error> {
    let customer = parse_customer_key(request, CUSTOMER_PREFIX)?;
    let method = request.header_text(SSE_HEADER)?;
    let invalid =
        |message: &str| S3Error::invalid_argument(SSE_HEADER, method.unwrap_or_default(), message);
    let has_kms_key = request.header(KMS_KEY_HEADER).is_some();
    if has_kms_key && !method.is_some_and(|method| method.starts_with("aws:kms")) {
        return Err(invalid(
            "Server Side Encryption with AWS KMS managed key requires HTTP header \
             x-amz-server-side-encryption : aws:kms",
        ));
    }
    match (method, customer) {
        (Some(_), Some(_)) => Err(invalid(
            "Server Side Encryption with Customer provided key is incompatible with the encryption \
             method specified",
        )),
        (None, Some(secret)) => Ok(Some(RequestedSse::Customer(secret))),
        (Some(AES256), None) => Ok(Some(RequestedSse::Cluster)),
        (Some(kms), None) if kms.starts_with("aws:kms") => {
            Err(S3Error::not_implemented(&format!("Encryption with {kms}")))
        }
        (Some(_), None) => Err(invalid("The encryption method specified is not supported")),
        (None, None) => Ok(None),
    }
}

/// The client's key in the fields with this prefix, if any. No error shows it.
pub(crate) fn parse_customer_key(
    request: &Request,
    prefix: &str,
) -> Result<Option<Secret>, S3Error> {
    if !request.head.headers.iter().any(|(name, _)| name.starts_with(prefix)) {
        return Ok(None);
    }
    let field =
        |name: &str| request.header(&format!("{prefix}{name}")).filter(|text| !text.is_empty());
    let algorithm = field("algorithm");
    let md5 = field("key-md5");
    let key = field("key");
    if algorithm.or(key).or(md5).is_none() {
        return Ok(None);
    }
    let invalid = |name: &str, message: &str| {
        let error = S3Error::invalid_argument(&format!("{prefix}{name}"), "", message);
        let code = if prefix == COPY_SOURCE_PREFIX { Code::InvalidRequest } else { error.code };
        S3Error { code, ..error }
    };
    let algorithm = algorithm.ok_or_else(|| {
        invalid(
            "algorithm",
            "Requests specifying Server Side Encryption with Customer provided keys must provide a \
             valid encryption algorithm.",
        )
    })?;
    if algorithm != AES256.as_bytes() {
        return Err(S3Error::new(
            Code::InvalidEncryptionAlgorithmError,
            "The encryption request you specified is not valid. Supported value: AES256.",
        ));
    }
    let secret = key.and_then(|key| STANDARD.decode(key).ok()).and_then(|key| key.try_into().ok());
    let secret: [u8; 32] = secret.ok_or_else(|| {
        invalid(
            "key",
            "The secret key was invalid for the specified algorithm: it must be the Base64 form of \
             32 bytes.",
        )
    })?;
    if md5.is_none_or(|md5| STANDARD.decode(md5).ok().as_deref() != Some(&digest::md5(&secret)[..]))
    {
        return Err(invalid(
            "key-md5",
            "The calculated MD5 hash of the key did not match the hash that was provided.",
        ));
    }
    Ok(Some(Secret::new(secret)))
}

/// Whether a field about encryption has a meaning for the operation. The others are refused by
/// name.
pub(crate) fn accepts_header(op: Operation, name: &str) -> bool {
    let is_copy = op.is_copy();
    let is_upload = op.creates_object();
    let has_key = is_upload
        || is_copy
        || matches!(
            op,
            Operation::GetObject
                | Operation::HeadObject
                | Operation::GetObjectAttributes
                | Operation::UploadPart
                | Operation::CompleteMultipartUpload
                | Operation::ListParts
        );
    let is_key = |prefix| {
        name.strip_prefix(prefix).is_some_and(|end| ["algorithm", "key", "key-md5"].contains(&end))
    };
    (is_copy && is_key(COPY_SOURCE_PREFIX))
        || (has_key && is_key(CUSTOMER_PREFIX))
        || (is_upload && (name == SSE_HEADER || name == KMS_KEY_HEADER))
        || (op == Operation::CompleteMultipartUpload && name == SSE_HEADER)
}
