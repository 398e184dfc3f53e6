//! ListParts: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListParts.html>

use mews_base::{
    checksum::{Algorithm, Checksum},
    date,
};
use mews_cluster::task::Cx;
use mews_domain::{encryption::checksum::part_checksum, limits::PARTS_MAX};
use mews_store::table::{
    object::SseKey,
    upload::{PartRow, UploadOptions, UploadRow},
};
use serde::Serialize;

use super::{initiator_xml, key_element, no_such_upload, requested_upload};
use crate::{
    call::{OwnerXml, Response, S3Call},
    error::S3Error,
    list::page::parse_count,
    object::{expiration, meta::storage_class_of},
    sse,
    xml::{self, common::ChecksumXml},
};

/// The largest page size, and the default.
const PAGE_MAX: u16 = 1000;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PartsXml<'a> {
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    upload_id: String,
    part_number_marker: u32,
    next_part_number_marker: u16,
    max_parts: u16,
    is_truncated: bool,
    part: Vec<PartXml>,
    initiator: OwnerXml,
    owner: OwnerXml,
    storage_class: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum_algorithm: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum_type: Option<&'static str>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PartXml {
    part_number: u16,
    last_modified: String,
    #[serde(rename = "ETag")]
    etag: String,
    size: u64,
    #[serde(flatten)]
    checksum: ChecksumXml,
}

impl PartXml {
    fn new(number: u16, row: &PartRow, checksum: Option<Checksum>) -> Self {
        Self {
            part_number: number,
            last_modified: date::to_iso8601(date::round_to_second(row.finished_at().wall())),
            etag: format!("\"{}\"", row.etag),
            size: row.size,
            checksum: ChecksumXml::of_part(checksum.as_ref()),
        }
    }
}

pub(crate) async fn list_parts(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let upload = requested_upload(call)?;
    let max = parse_count(call, "max-parts")?
        .map_or(PAGE_MAX, |max| u16::try_from(max).unwrap_or(PAGE_MAX).min(PAGE_MAX));
    let marker = parse_count(call, "part-number-marker")?.unwrap_or(0);
    let UploadRow::Open(UploadOptions { headers, checksum, initiator, sse, .. }) =
        upload.read_row_for_listing(cx).await?
    else {
        return Err(no_such_upload());
    };
    let decryptor = sse::find_sent_key(cx, call, sse.as_ref())?;
    // A stored part may have an unencrypted checksum, which must stay hidden without the key.
    let lacks_key =
        decryptor.is_none() && sse.is_some_and(|sse| matches!(sse.key, SseKey::Customer(_)));
    // The default checksum is only for the completion.
    let is_shown = |found: &Checksum| {
        !lacks_key && (checksum.is_some() || found.algorithm != Algorithm::DEFAULT)
    };
    let decrypt = |row| part_checksum(decryptor.as_ref(), row).filter(is_shown);
    let first = u16::try_from(marker).ok().and_then(|marker| marker.checked_add(1));
    let first = first.filter(|first| *first <= PARTS_MAX && max > 0);
    let mut rows = match first {
        // One more than asked for tells whether there are more.
        Some(first) => upload.list_parts(cx, first, usize::from(max) + 1).await?,
        None => Vec::new(),
    };
    let truncated = rows.len() > usize::from(max);
    rows.truncate(usize::from(max));
    let document = PartsXml {
        bucket: &call.bucket().name,
        key: key_element(call),
        upload_id: upload.id.to_string(),
        part_number_marker: marker,
        next_part_number_marker: rows.last().map_or(0, |(number, ..)| *number),
        max_parts: max,
        is_truncated: truncated,
        part: rows
            .iter()
            .map(|(number, row, _)| PartXml::new(*number, row, decrypt(row)))
            .collect(),
        initiator: initiator_xml(call, &initiator),
        owner: OwnerXml::of(call),
        storage_class: storage_class_of(&headers),
        checksum_algorithm: checksum.map(|kind| kind.algorithm.name()),
        checksum_type: checksum.map(|kind| kind.scope.name()),
    };
    let response = Response::xml(200, xml::to_xml("ListPartsResult", &document)?);
    Ok(expiration::add_abort_headers(response, call, &upload))
}
