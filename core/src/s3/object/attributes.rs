//! GetObjectAttributes.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectAttributes.html>

use serde::Serialize;

use crate::{
    s3::{
        call::{Call, Response, Target},
        date,
        error::S3Error,
        manifest::Manifest,
        multipart::ChecksumXml,
        object::{
            conditions::{self, Current, Verdict},
            get,
            meta::class,
            version,
        },
        sse::{self, Opener},
        xml,
    },
    table::{
        object::Content,
        upload::{ManifestPart, ManifestRow},
    },
    task::Cx,
};

/// Attributes that a request can select.
const NAMES: [&str; 5] = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"];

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
#[serde(rename_all = "PascalCase")]
struct PartsElement {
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

pub(crate) async fn get_object_attributes(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let names = asked(call)?;
    let wants = |name: &str| names.iter().any(|each| each == name);
    let target = call.target();
    let stored = get::current(cx, call, &target, false).await?;
    let content = &stored.row.content;
    let meta = content.meta().expect("not a tombstone");
    let opener = sse::to_read(call, meta)?;
    let modified = stored.row.written();
    let current = Current { etag: &meta.etag, modified, now: cx.now().wall };
    match conditions::evaluate(&call.request.head, conditions::OBJECT, current) {
        Verdict::Holds => {}
        Verdict::NotModified(_) => return Ok(Response::empty(304)),
        Verdict::Failed(header) => return Err(conditions::failed(header)),
    }
    let parts = match content {
        Content::Parts(_, parts) => Some(parts),
        Content::Deleted | Content::Marker | Content::Inline(_) | Content::Blocks(..) => None,
    };
    let object_parts = match parts {
        Some(parts) if wants("ObjectParts") => Some(
            page_of_parts(cx, call, &target, &Manifest::new(meta, parts), opener.as_ref()).await?,
        ),
        Some(_) | None => None,
    };
    let checksum = sse::open_checksum(opener.as_ref(), meta).filter(|_| wants("Checksum"));
    let document = AttributesXml {
        etag: wants("ETag").then(|| meta.etag.clone()),
        checksum: checksum.map(|checksum| {
            ChecksumXml::of_object(Some(&checksum), parts.map(|parts| parts.count))
        }),
        object_parts,
        storage_class: wants("StorageClass").then(|| class(&meta.headers)),
        object_size: wants("ObjectSize").then_some(meta.size),
    };
    let document = xml::to_xml("GetObjectAttributesResponse", &document)?;
    let response = Response::xml(200, document).header("last-modified", date::http(modified));
    let response = version::tell_read(response, &target, &stored.row);
    Ok(sse::tell(response, call, meta.sse.as_ref()))
}

fn asked(call: &Call) -> Result<Vec<String>, S3Error> {
    let values = call.request.head.all("x-amz-object-attributes");
    let names = values.flat_map(|value| value.split(|byte| *byte == b','));
    let names: Vec<_> =
        names.map(|name| String::from_utf8_lossy(name.trim_ascii()).into_owned()).collect();
    let wrong = names.iter().find(|name| !NAMES.contains(&name.as_str()));
    if names.is_empty() || wrong.is_some() {
        let shown = wrong.cloned().unwrap_or_default();
        let message = "Invalid attribute name specified.";
        return Err(S3Error::invalid_argument("x-amz-object-attributes", shown, message));
    }
    Ok(names)
}

/// Lists single parts even if they have no checksums, where AWS leaves them out.
async fn page_of_parts(
    cx: Cx,
    call: &Call,
    target: &Target,
    manifest: &Manifest,
    opener: Option<&Opener>,
) -> Result<PartsElement, S3Error> {
    let parts = &manifest.parts;
    let max_parts = number(call, "x-amz-max-parts", MAX_PARTS)?.min(MAX_PARTS);
    let marker = number(call, "x-amz-part-number-marker", 0)?;
    let mut element = PartsElement {
        parts_count: parts.count,
        part_number_marker: marker,
        next_part_number_marker: 0,
        max_parts,
        is_truncated: false,
        parts: Vec::new(),
    };
    // Parts are renumbered consecutively from 1, as for GetObject.
    let end = marker.saturating_add(max_parts).min(parts.count);
    let mut number = marker;
    while number < end {
        let (page, at) =
            (usize::from(number) / ManifestRow::PAGE, usize::from(number) % ManifestRow::PAGE);
        let page = u16::try_from(page).expect("20 pages hold all parts");
        let rows = manifest.read_page(cx, &call.view, target.position, page).await?;
        for part in rows.iter().skip(at).take(usize::from(end - number)) {
            number += 1;
            element.parts.push(part_element(number, part, opener));
        }
        if rows.len() <= at {
            break;
        }
    }
    element.next_part_number_marker = element.parts.last().map_or(0, |part| part.part_number);
    element.is_truncated = end < parts.count;
    Ok(element)
}

fn part_element(part_number: u16, part: &ManifestPart, opener: Option<&Opener>) -> PartElement {
    PartElement {
        part_number,
        size: part.part.size,
        checksum: ChecksumXml::of_part(sse::open_part_checksum(opener, &part.part).as_ref()),
    }
}

fn number(call: &Call, header: &'static str, default: u16) -> Result<u16, S3Error> {
    let Some(text) = call.request.header_text(header)? else { return Ok(default) };
    let message = format!("Provided {header} not an integer or within integer range");
    match text.parse::<u32>() {
        Ok(number) => Ok(u16::try_from(number).unwrap_or(u16::MAX)),
        Err(_) => Err(S3Error::invalid_argument(header, text, message)),
    }
}
