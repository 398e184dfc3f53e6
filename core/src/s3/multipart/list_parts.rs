//! ListParts: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListParts.html>

use serde::Serialize;

use super::{
    AccountXml, ChecksumXml, key_text, no_such_upload, parse_count, parts::PARTS_MAX,
    requested_upload,
};
use crate::{
    checksum::Checksum,
    s3::{
        call::{Response, S3Call},
        date,
        error::S3Error,
        object::{expiration, meta::storage_class_of},
        sse, xml,
    },
    table::{
        object::SseKey,
        upload::{PartRow, UploadOptions, UploadRow},
    },
    task::Cx,
};

/// The largest page size, and the default.
const PAGE_MAX: u16 = 1000;

#[derive(Serialize)]
struct PartsXml<'a> {
    #[serde(rename = "Bucket")]
    bucket: &'a str,
    #[serde(rename = "Key")]
    key: &'a str,
    #[serde(rename = "UploadId")]
    upload: String,
    #[serde(rename = "PartNumberMarker")]
    marker: u32,
    #[serde(rename = "NextPartNumberMarker")]
    next_marker: u16,
    #[serde(rename = "MaxParts")]
    max: u16,
    #[serde(rename = "IsTruncated")]
    truncated: bool,
    #[serde(rename = "Part")]
    parts: Vec<PartXml>,
    #[serde(rename = "Initiator")]
    initiator: AccountXml,
    #[serde(rename = "Owner")]
    owner: AccountXml,
    #[serde(rename = "StorageClass")]
    class: &'static str,
    #[serde(rename = "ChecksumAlgorithm", skip_serializing_if = "Option::is_none")]
    algorithm: Option<&'static str>,
    #[serde(rename = "ChecksumType", skip_serializing_if = "Option::is_none")]
    scope: Option<&'static str>,
}

#[derive(Serialize)]
struct PartXml {
    #[serde(rename = "PartNumber")]
    number: u16,
    #[serde(rename = "LastModified")]
    modified: String,
    #[serde(rename = "ETag")]
    etag: String,
    #[serde(rename = "Size")]
    size: u64,
    #[serde(flatten)]
    checksum: ChecksumXml,
}

impl PartXml {
    fn new(number: u16, row: &PartRow, checksum: Option<Checksum>) -> Self {
        Self {
            number,
            modified: date::to_iso8601(row.finished_at().wall()),
            etag: format!("\"{}\"", row.etag),
            size: row.size,
            checksum: ChecksumXml::of_part(checksum.as_ref()),
        }
    }
}

pub(crate) async fn list_parts(cx: Cx, call: &S3Call) -> Result<Response, S3Error> {
    let upload = requested_upload(call)?;
    let max = parse_count(call, "max-parts")?
        .map_or(PAGE_MAX, |max| u16::try_from(max).unwrap_or(PAGE_MAX).min(PAGE_MAX));
    let marker = parse_count(call, "part-number-marker")?.unwrap_or(0);
    let UploadRow::Open(UploadOptions { headers, checksum, initiator, sse, .. }) =
        upload.read_row(cx, &call.view).await?
    else {
        return Err(no_such_upload());
    };
    let decryptor = sse::find_sent_key(call, sse.as_ref())?;
    // Parts of earlier releases have checksums that are not encrypted.
    let lacks_key =
        decryptor.is_none() && sse.is_some_and(|sse| matches!(sse.key, SseKey::Customer(_)));
    let decrypt = |row| sse::part_checksum(decryptor.as_ref(), row).filter(|_| !lacks_key);
    let first = u16::try_from(marker).ok().and_then(|marker| marker.checked_add(1));
    let first = first.filter(|first| *first <= PARTS_MAX && max > 0);
    let mut rows = match first {
        // One more than asked for tells whether there are more.
        Some(first) => upload.read_parts(cx, &call.view, first, usize::from(max) + 1).await?,
        None => Vec::new(),
    };
    let truncated = rows.len() > usize::from(max);
    rows.truncate(usize::from(max));
    let document = PartsXml {
        bucket: &call.bucket().name,
        key: key_text(call),
        upload: upload.id.to_string(),
        marker,
        next_marker: rows.last().map_or(0, |(number, ..)| *number),
        max,
        truncated,
        parts: rows
            .iter()
            .map(|(number, row, _)| PartXml::new(*number, row, decrypt(row)))
            .collect(),
        initiator: AccountXml::initiator(call, &initiator),
        owner: AccountXml::owner(call),
        class: storage_class_of(&headers),
        algorithm: checksum.map(|kind| kind.algorithm.name()),
        scope: checksum.map(|kind| kind.scope.name()),
    };
    let response = Response::xml(200, xml::to_xml("ListPartsResult", &document)?);
    Ok(expiration::add_abort_headers(response, call, &upload))
}
