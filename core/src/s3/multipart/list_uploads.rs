//! ListMultipartUploads: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListMultipartUploads.html>

use serde::Serialize;

use super::AccountXml;
use crate::{
    id::VersionId,
    s3::{
        call::{Response, S3Call},
        date,
        error::S3Error,
        list::page::{self, CommonPrefix, ListRequest},
        object::meta::storage_class_of,
        xml,
    },
    store::{ListEntry, ListStart, Table},
    table::{
        self,
        upload::{UploadOptions, UploadRow},
    },
    task::Cx,
};

#[derive(Serialize)]
struct UploadsXml<'a> {
    #[serde(rename = "Bucket")]
    bucket: &'a str,
    #[serde(rename = "KeyMarker")]
    key_marker: String,
    #[serde(rename = "UploadIdMarker")]
    upload_marker: &'a str,
    /// This and the next one are always sent, as on AWS.
    #[serde(rename = "NextKeyMarker")]
    next_key: String,
    #[serde(rename = "NextUploadIdMarker")]
    next_upload: String,
    #[serde(rename = "Prefix")]
    prefix: String,
    #[serde(rename = "Delimiter", skip_serializing_if = "Option::is_none")]
    delimiter: Option<String>,
    #[serde(rename = "EncodingType", skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
    #[serde(rename = "MaxUploads")]
    max: usize,
    #[serde(rename = "IsTruncated")]
    truncated: bool,
    #[serde(rename = "Upload")]
    uploads: Vec<UploadXml>,
    #[serde(rename = "CommonPrefixes")]
    prefixes: Vec<CommonPrefix>,
}

#[derive(Serialize)]
struct UploadXml {
    #[serde(rename = "Key")]
    key: String,
    #[serde(rename = "UploadId")]
    upload: String,
    #[serde(rename = "Initiator")]
    initiator: AccountXml,
    #[serde(rename = "Owner")]
    owner: AccountXml,
    #[serde(rename = "StorageClass")]
    class: &'static str,
    #[serde(rename = "Initiated")]
    initiated: String,
    #[serde(rename = "ChecksumAlgorithm", skip_serializing_if = "Option::is_none")]
    algorithm: Option<&'static str>,
    #[serde(rename = "ChecksumType", skip_serializing_if = "Option::is_none")]
    scope: Option<&'static str>,
}

/// One page of a bucket's open uploads, by key and then by age.
pub(crate) async fn list_multipart_uploads(cx: Cx, call: &S3Call) -> Result<Response, S3Error> {
    let query = &call.request.query;
    let params = ListRequest::parse(call, "max-uploads")?;
    let key_marker = query.get("key-marker").unwrap_or_default();
    let upload_marker = query.get("upload-id-marker").unwrap_or_default();
    let from = parse_markers(key_marker, upload_marker)?;
    let listing = page::read_page(cx, call, Table::Upload, &params, from).await?;
    let next = listing.entries.last().map(next_marker);
    let (next_key, next_upload) = next.unwrap_or_default();
    let mut document = UploadsXml {
        bucket: &call.bucket().name,
        key_marker: params.encode_text(key_marker),
        upload_marker,
        next_key: params.encode_key(next_key),
        next_upload,
        prefix: params.encode_text(params.prefix),
        delimiter: params.delimiter_element(),
        encoding: params.encoding(),
        max: params.max_keys,
        truncated: listing.truncated,
        uploads: Vec::new(),
        prefixes: Vec::new(),
    };
    for entry in &listing.entries {
        match entry {
            ListEntry::CommonPrefix { prefix, .. } => {
                document.prefixes.push(CommonPrefix::new(&params, prefix));
            }
            ListEntry::Row { key, upload, value } => {
                let upload = upload.expect("a listing of uploads names them");
                document.uploads.extend(upload_xml(call, params.encode_key(key), upload, value)?);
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
        ListEntry::Row { key, upload, .. } => {
            (key, upload.map(|id| id.to_string()).unwrap_or_default())
        }
    }
}

fn upload_xml(
    call: &S3Call,
    key: String,
    id: VersionId,
    value: &[u8],
) -> Result<Option<UploadXml>, S3Error> {
    match table::decode(Table::Upload, value)? {
        UploadRow::Open(UploadOptions { headers, checksum, initiator, .. }) => {
            Ok(Some(UploadXml {
                key,
                upload: id.to_string(),
                initiator: AccountXml::initiator(call, &initiator),
                owner: AccountXml::owner(call),
                class: storage_class_of(&headers),
                initiated: date::to_iso8601(id.stamp().wall()),
                algorithm: checksum.map(|kind| kind.algorithm.name()),
                scope: checksum.map(|kind| kind.scope.name()),
            }))
        }
        // Listings give live rows only.
        UploadRow::Closed { .. } => Ok(None),
    }
}
