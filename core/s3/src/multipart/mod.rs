//! Multipart uploads. Completion moves no bytes: it writes the manifest, the object row and the
//! closed upload in one batch.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/mpuoverview.html>

pub mod abort;
pub mod complete;
pub mod create;
pub mod list_parts;
pub mod list_uploads;
pub mod parts;
pub mod upload_part;

use mews_base::id::VersionId;
use mews_domain::upload::Upload;

use crate::{
    call::{OwnerXml, S3Call},
    error::{Code, S3Error},
    xml,
};

/// The upload of the request's key and `uploadId`, whether or not it exists.
pub(crate) fn requested_upload(call: &S3Call) -> Result<Upload, S3Error> {
    let id = call.request.query.get("uploadId").and_then(VersionId::from_hex);
    Ok(Upload { target: call.target(), id: id.ok_or_else(no_such_upload)? })
}

/// The error for an upload that never existed, or is completed or aborted.
pub(crate) fn no_such_upload() -> S3Error {
    S3Error::new(
        Code::NoSuchUpload,
        "The specified upload does not exist. The upload ID may be invalid, or the upload may have \
         been aborted or completed.",
    )
}

/// The `Key` of a response. Left out if XML cannot represent it: clients could not parse the
/// document, and know the key.
pub(crate) fn key_element(call: &S3Call) -> Option<&str> {
    let key = std::str::from_utf8(call.request.key.as_deref()?).ok()?;
    xml::is_xml_text(key).then_some(key)
}

/// The access key that created an upload. Only holders of a key learn its ID.
fn initiator_xml(call: &S3Call, key_id: &str) -> OwnerXml {
    let Some(signer) = &call.signer else { return OwnerXml::of(call) };
    let name = if signer.id == key_id { &signer.key.name.value } else { key_id };
    OwnerXml { id: key_id.to_owned(), display_name: name.to_owned() }
}
