//! GetObjectAttributes.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectAttributes.html>

use mews_base::{checksum::Scope, date};
use mews_cluster::task::Cx;
use mews_domain::{
    data::Target,
    encryption::{
        Decryptor,
        checksum::{object_checksum, part_checksum},
    },
    object::manifest::Manifest,
};
use mews_store::table::{
    object::Content,
    upload::{ManifestPart, ManifestRow},
};
use serde::Serialize;

use crate::{
    call::{Response, S3Call},
    error::S3Error,
    object::{
        get,
        meta::storage_class_of,
        preconditions::{self, ConditionResult, Validators},
        version,
    },
    sse,
    xml::{self, common::ChecksumXml},
};

/// Attributes that a request can select.
const ATTRIBUTE_NAMES: [&str; 5] =
    ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"];

/// The largest page of parts, and the default.
const MAX_PARTS: u16 = 1000;

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct AttributesXml {
    #[serde(rename = "ETag", skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum: Option<ChecksumXml>,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_parts: Option<PartsElement>,
    #[serde(skip_serializing_if = "Option::is_none")]
    storage_class: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_size: Option<u64>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum PartsElement {
    /// Parts are listed only to verify a composite checksum.
    Page(PartsPage),
    Count {
        #[serde(rename = "PartsCount")]
        count: u16,
    },
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PartsPage {
    parts_count: u16,
    part_number_marker: u16,
    next_part_number_marker: u16,
    max_parts: u16,
    is_truncated: bool,
    #[serde(rename = "Part")]
    parts: Vec<PartElement>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PartElement {
    part_number: u16,
    size: u64,
    #[serde(flatten)]
    checksum: ChecksumXml,
}

pub(crate) async fn get_object_attributes(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let names = parse_attribute_names(call)?;
    let wants = |name: &str| names.iter().any(|each| each == name);
    let target = call.target();
    let stored = get::read_authorized(cx, call, &target, false).await?;
    let content = &stored.row.content;
    let meta = content.meta().expect("not a tombstone");
    let decryptor = sse::object_decryptor(cx, call, meta)?;
    let modified = stored.row.last_modified();
    let current = Validators { etag: &meta.etag, modified, now: cx.now().wall };
    match preconditions::evaluate(&call.request.head, preconditions::OBJECT_HEADERS, current) {
        ConditionResult::Holds => {}
        ConditionResult::NotModified(_) => return Ok(Response::empty(304)),
        ConditionResult::Failed(header) => return Err(preconditions::failed_error(header)),
    }
    let parts = match content {
        Content::Parts(_, parts) => Some(parts),
        Content::Deleted | Content::Marker | Content::Inline(_) | Content::Blocks(..) => None,
    };
    let is_composite = meta.checksum.as_ref().is_some_and(|whole| whole.scope == Scope::Composite);
    let object_parts = match parts.filter(|_| wants("ObjectParts")) {
        Some(parts) if is_composite => {
            let manifest = Manifest::new(meta, parts);
            let page = read_parts_page(cx, call, &target, &manifest, decryptor.as_ref()).await?;
            Some(PartsElement::Page(page))
        }
        Some(parts) => Some(PartsElement::Count { count: parts.count }),
        None => None,
    };
    let checksum = object_checksum(decryptor.as_ref(), meta).filter(|_| wants("Checksum"));
    let document = AttributesXml {
        etag: wants("ETag").then(|| meta.etag.clone()),
        // Unlike in headers, a composite checksum does not end with the number of parts.
        checksum: checksum.map(|checksum| ChecksumXml::of_object(Some(&checksum), None)),
        object_parts,
        storage_class: wants("StorageClass").then(|| storage_class_of(&meta.headers)),
        object_size: wants("ObjectSize").then_some(meta.size),
    };
    let document = xml::to_xml("GetObjectAttributesResponse", &document)?;
    let response = Response::xml(200, document).header("last-modified", date::to_http(modified));
    let response = version::add_read_id(response, &target, &stored.row);
    Ok(sse::add_headers(response, call, meta.sse.as_ref()))
}

pub(crate) fn parse_attribute_names(call: &S3Call) -> Result<Vec<String>, S3Error> {
    let values = call.request.head.get_all("x-amz-object-attributes");
    let names = values.flat_map(|value| value.split(|byte| *byte == b','));
    let names: Vec<_> =
        names.map(|name| String::from_utf8_lossy(name.trim_ascii()).into_owned()).collect();
    let wrong = names.iter().find(|name| !ATTRIBUTE_NAMES.contains(&name.as_str()));
    if names.is_empty() || wrong.is_some() {
        let shown = wrong.cloned().unwrap_or_default();
        let message = "Invalid attribute name specified.";
        return Err(S3Error::invalid_argument("x-amz-object-attributes", shown, message));
    }
    Ok(names)
}

async fn read_parts_page(
    cx: &Cx,
    call: &S3Call,
    target: &Target,
    manifest: &Manifest,
    decryptor: Option<&Decryptor>,
) -> Result<PartsPage, S3Error> {
    let parts = &manifest.parts;
    let max_parts = parse_number_header(call, "x-amz-max-parts", MAX_PARTS)?.min(MAX_PARTS);
    let marker = parse_number_header(call, "x-amz-part-number-marker", 0)?;
    let mut listed = Vec::new();
    // Parts are renumbered consecutively from 1, as for GetObject.
    let end = marker.saturating_add(max_parts).min(parts.count);
    let mut number = marker;
    while number < end {
        let at = usize::from(number) % ManifestRow::PARTS_PER_PAGE;
        let page = usize::from(number) / ManifestRow::PARTS_PER_PAGE;
        let page = u16::try_from(page).expect("20 pages hold all parts");
        let rows = manifest.read_page(cx, target.position, page).await?;
        for ManifestPart { part, .. } in rows.iter().skip(at).take(usize::from(end - number)) {
            number += 1;
            let checksum = ChecksumXml::of_part(part_checksum(decryptor, part).as_ref());
            listed.push(PartElement { part_number: number, size: part.size, checksum });
        }
        if rows.len() <= at {
            break;
        }
    }
    Ok(PartsPage {
        parts_count: parts.count,
        part_number_marker: marker,
        next_part_number_marker: listed.last().map_or(0, |part| part.part_number),
        max_parts,
        is_truncated: end < parts.count,
        parts: listed,
    })
}

fn parse_number_header(call: &S3Call, header: &'static str, default: u16) -> Result<u16, S3Error> {
    let Some(text) = call.request.header_text(header)? else { return Ok(default) };
    let message = format!("Provided {header} not an integer or within integer range");
    match text.parse::<u32>() {
        Ok(number) => Ok(u16::try_from(number).unwrap_or(u16::MAX)),
        Err(_) => Err(S3Error::invalid_argument(header, text, message)),
    }
}
