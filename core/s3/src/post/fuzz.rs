//! The parsers of forms, for fuzzing.

use mews_base::time::Timestamp;

use super::{form, policy};
use crate::{
    body::{S3BodyDecoder, open_unsigned_decoder},
    error::S3Error,
    request::{Request, form::FormUpload},
};

/// Parses the fields of a form and checks its policy. Returns the decoder of its file, and where
/// the file begins.
///
/// # Errors
/// [`S3Error`] if the form is malformed.
pub fn open_form(mut request: Request, body: &[u8]) -> Result<(S3BodyDecoder, usize), S3Error> {
    let boundary = form::parse_boundary(request.header("content-type").unwrap_or_default())?;
    let form::ParsedForm { fields, file_offset, .. } = form::parse(body, &boundary, true)?;
    request.head.body_len = None;
    request.set_form(FormUpload {
        fields,
        policy_result: Ok(None),
        boundary,
        unread: [][..].into(),
    });
    Ok((open_unsigned_decoder(&request)?, file_offset))
}

/// Whether the policy of a form, in Base64, allows these fields.
pub fn is_allowed(encoded: &str, fields: &[(String, String)]) -> bool {
    policy::check(encoded, fields, Timestamp(0)).is_ok()
}
