//! Copies within the store. Blocks are content-addressed and reference-counted, so a copy is a new list of references
//! to the same blocks. It costs as much as its metadata, unless the request needs a digest of the bytes.

pub mod blocks;
pub mod conditions;
pub mod object;
pub mod part;
pub(crate) mod reencrypt;
pub mod source;

use serde::Serialize;

use super::{call::Response, date, error::S3Error, multipart::ChecksumXml, xml};
use crate::time::Timestamp;

#[derive(Serialize)]
struct CopyXml {
    #[serde(rename = "LastModified")]
    modified: String,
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
    let (modified, etag) = (date::to_iso8601(modified), format!("\"{etag}\""));
    let document = CopyXml { modified, etag, checksum };
    Ok(Response::xml(200, xml::to_xml(root, &document)?))
}
