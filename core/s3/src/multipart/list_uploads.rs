//! ListMultipartUploads:
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListMultipartUploads.html>

use mews_base::{date, id::VersionId};
use mews_cluster::task::Cx;
use mews_store::{
    ListEntry, ListStart, Table,
    table::{
        self,
        upload::{UploadOptions, UploadRow},
    },
};
use serde::Serialize;

use super::initiator_xml;
use crate::{
    call::{OwnerXml, Response, S3Call},
    error::S3Error,
    list::page::{self, CommonPrefix, ListRequest},
    object::meta::storage_class_of,
    xml,
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct UploadsXml<'a> {
    bucket: &'a str,
    key_marker: String,
    upload_id_marker: &'a str,
    /// This and the next one are always sent, as on AWS.
    next_key_marker: String,
    next_upload_id_marker: String,
    prefix: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    delimiter: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding_type: Option<&'static str>,
    max_uploads: usize,
    is_truncated: bool,
    upload: Vec<UploadXml>,
    common_prefixes: Vec<CommonPrefix>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct UploadXml {
    key: String,
    upload_id: String,
    initiator: OwnerXml,
    owner: OwnerXml,
    storage_class: &'static str,
    initiated: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum_algorithm: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum_type: Option<&'static str>,
}

/// One page of a bucket's open uploads, by key and then by age.
pub(crate) async fn list_multipart_uploads(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let query = &call.request.query;
    let params = ListRequest::parse(call, "max-uploads")?;
    let key_marker = query.get("key-marker").unwrap_or_default();
    let upload_marker = query.get("upload-id-marker").unwrap_or_default();
    let from = parse_markers(key_marker, upload_marker)?;
    let listing = page::read_page(cx, call, Table::Upload, &params, from).await?;
    // AWS names only uploads. A truncated page also names a common prefix, or the next one would
    // repeat it.
    let is_named = |entry: &&ListEntry| listing.truncated || matches!(entry, ListEntry::Row { .. });
    let next = listing.entries.iter().rfind(is_named).map(next_marker);
    let (next_key, next_upload) = next.unwrap_or_default();
    let mut document = UploadsXml {
        bucket: &call.bucket().name,
        key_marker: params.encode_text(key_marker),
        upload_id_marker: upload_marker,
        next_key_marker: params.encode_key(next_key),
        next_upload_id_marker: next_upload,
        prefix: params.encode_text(params.prefix),
        delimiter: params.delimiter_element(),
        encoding_type: params.encoding(),
        max_uploads: params.max_keys,
        is_truncated: listing.truncated,
        upload: Vec::new(),
        common_prefixes: Vec::new(),
    };
    for entry in &listing.entries {
        match entry {
            ListEntry::CommonPrefix { prefix, .. } => {
                document.common_prefixes.push(CommonPrefix::new(&params, prefix));
            }
            ListEntry::Row { key, upload, value } => {
                let upload = upload.expect("a listing of uploads names them");
                document.upload.extend(upload_xml(call, params.encode_key(key), upload, value)?);
            }
        }
    }
    Ok(Response::xml(200, xml::to_xml("ListMultipartUploadsResult", &document)?))
}

/// Where the page begins. As on AWS, `upload-id-marker` is ignored without `key-marker`.
fn parse_markers(key: &str, upload: &str) -> Result<ListStart, S3Error> {
    if key.is_empty() {
        return Ok(ListStart::Start);
    }
    if upload.is_empty() {
        return Ok(ListStart::After(key.as_bytes().to_vec()));
    }
    let id = VersionId::from_hex(upload).ok_or_else(|| {
        S3Error::invalid_argument("upload-id-marker", upload, "Invalid uploadId marker")
    })?;
    Ok(ListStart::AfterUpload(key.as_bytes().to_vec(), id))
}

/// The key marker and upload ID marker of the page after this entry.
fn next_marker(entry: &ListEntry) -> (&[u8], String) {
    match entry {
        ListEntry::CommonPrefix { prefix, .. } => (prefix, String::new()),
        ListEntry::Row { key, upload, .. } => (key, upload.map_or_default(|id| id.to_string())),
    }
}

fn upload_xml(
    call: &S3Call,
    key: String,
    id: VersionId,
    value: &[u8],
) -> Result<Option<UploadXml>, S3Error> {
    // Listings give live rows only.
    let UploadRow::Open(options) = table::decode(Table::Upload, value)? else { return Ok(None) };
    let UploadOptions { headers, checksum, initiator, .. } = options;
    Ok(Some(UploadXml {
        key,
        upload_id: id.to_string(),
        initiator: initiator_xml(call, &initiator),
        owner: OwnerXml::of(call),
        storage_class: storage_class_of(&headers),
        initiated: date::to_iso8601(date::round_to_second(id.stamp().wall())),
        checksum_algorithm: checksum.map(|kind| kind.algorithm.name()),
        checksum_type: checksum.map(|kind| kind.scope.name()),
    }))
}
