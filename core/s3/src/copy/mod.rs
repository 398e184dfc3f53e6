//! Copies within the store. Blocks are content-addressed and reference-counted, so a copy is a new
//! list of references to the same blocks. It costs as much as its metadata, unless the request
//! needs a digest of the bytes.

pub mod conditions;
pub mod object;
pub mod part;
pub mod source;

use mews_base::{date, time::Timestamp};
use serde::Serialize;

use crate::{
    call::Response,
    error::{Code, S3Error},
    multipart::parts::PART_LEN_MAX,
    xml::{self, common::ChecksumXml},
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct CopyXml {
    last_modified: String,
    #[serde(rename = "ETag")]
    etag: String,
    #[serde(flatten)]
    checksum: ChecksumXml,
}

/// The result document of a copy. `root` is its root element.
fn copy_response(
    root: &str,
    etag: &str,
    checksum: ChecksumXml,
    modified: Timestamp,
) -> Result<Response, S3Error> {
    let last_modified = date::to_iso8601(date::round_to_second(modified));
    let etag = format!("\"{etag}\"");
    let document = CopyXml { last_modified, etag, checksum };
    Ok(Response::xml(200, xml::to_xml(root, &document)?))
}

fn check_source_len(len: u64) -> Result<(), S3Error> {
    if len <= PART_LEN_MAX {
        return Ok(());
    }
    Err(S3Error::invalid_request(format!(
        "The specified copy source is larger than the maximum allowable size for a copy source: \
         {PART_LEN_MAX}"
    )))
}

fn source_overwritten_error() -> S3Error {
    let message = "The source is being overwritten too often to be copied. Please try again.";
    S3Error::new(Code::SlowDown, message)
}
