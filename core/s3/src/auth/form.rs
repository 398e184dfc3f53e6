//! The signature of a form's policy, of Version 4 or 2.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/sigv4-authentication-HTTPPOST.html>

use mews_cluster::view::Config;

use crate::{
    auth::{
        PayloadMode, SignatureClaim, SignatureProof, SignedContent, canonical::ALGORITHM,
        parse_credential, sigv2_error, sigv4a_error,
    },
    error::{Code, S3Error},
    request::form::FormUpload,
};

/// The fields of both versions, beside `x-amz-algorithm`.
const SIGNATURE_FIELDS: [&str; 5] =
    ["awsaccesskeyid", "signature", "x-amz-credential", "x-amz-date", "x-amz-signature"];

pub(super) fn parse_claim(form: &FormUpload, config: &Config) -> Result<SignatureClaim, S3Error> {
    let missing = |name: &str| {
        let message = format!("Bucket POST must contain a field named '{name}'.");
        S3Error::invalid_argument(name, "", message)
    };
    let get = |name: &'static str| form.field(name).ok_or_else(|| missing(name));
    let mode = PayloadMode::Unsigned;
    let policy = get("policy")?.to_owned();
    match form.field("x-amz-algorithm") {
        Some(ALGORITHM) => {}
        Some("AWS4-ECDSA-P256-SHA256") => return Err(sigv4a_error()),
        Some(other) => {
            let message = "X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256\"";
            return Err(S3Error::invalid_argument("x-amz-algorithm", other, message));
        }
        None if SIGNATURE_FIELDS.iter().all(|name| form.field(name).is_none()) => {
            let message = "Access Denied: the form has a policy, but no signature.";
            return Err(S3Error::new(Code::AccessDenied, message));
        }
        None if !config.signature_v2 => return Err(sigv2_error()),
        None => {
            let key_id = get("awsaccesskeyid")?.to_owned();
            let signature = get("signature")?.to_owned();
            return Ok(SignatureClaim {
                key_id,
                mode,
                proof: SignatureProof::V2 { text: policy, variant: None, signature },
            });
        }
    }
    let malformed = |what: String| {
        S3Error::new(
            Code::InvalidArgument,
            format!("The x-amz-credential field is malformed; {what}."),
        )
    };
    let credential = parse_credential(get("x-amz-credential")?, config, &malformed)?;
    let date = get("x-amz-date")?.to_owned();
    let signature = get("x-amz-signature")?;
    Ok(credential.into_claim(mode, date, SignedContent::Policy(policy), signature))
}
