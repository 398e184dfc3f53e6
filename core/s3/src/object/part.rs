//! Finds a part of a completed multipart object by its number.

use std::ops::Range;

use mews_cluster::task::Cx;
use mews_domain::{data::Target, object::manifest::Manifest};
use mews_store::table::{
    object::Content,
    upload::{ManifestPart, ManifestRow},
};

use crate::{
    call::S3Call,
    error::{Code, S3Error},
    request::query,
};

/// The part that `partNumber` selects.
#[derive(Clone, Debug)]
pub enum RequestedPart {
    InManifest(ManifestPart),
    /// Part 1 of an object without parts is the whole object.
    Whole,
}

impl RequestedPart {
    /// Its offsets in an object of `size` bytes.
    pub fn range(&self, size: u64) -> Range<u64> {
        match self {
            Self::InManifest(part) => part.offset..part.offset + part.part.size,
            Self::Whole => 0..size,
        }
    }
}

/// The `partNumber` parameter.
pub fn parse_number(call: &S3Call) -> Result<Option<u16>, S3Error> {
    let Some(text) = call.request.query.get("partNumber") else { return Ok(None) };
    if call.request.header("range").is_some() {
        return Err(S3Error::invalid_request(
            "Cannot specify both Range header and partNumber query parameter",
        ));
    }
    let number = query::parse_part_number(text).map(Some);
    number.map_err(|error| S3Error::invalid_argument("partNumber", text, error.message))
}

pub async fn find(
    cx: &Cx,
    target: &Target,
    content: &Content,
    number: u16,
) -> Result<RequestedPart, S3Error> {
    let found = match content {
        Content::Deleted | Content::Marker | Content::Inline(_) | Content::Blocks(..) => {
            (number == 1).then_some(RequestedPart::Whole)
        }
        Content::Parts(_, parts) if number > parts.count => None,
        Content::Parts(meta, parts) => {
            // An object's parts are numbered consecutively from 1. The part numbers of its upload
            // may have had gaps.
            let at = usize::from(number - 1);
            let page =
                u16::try_from(at / ManifestRow::PARTS_PER_PAGE).expect("20 pages hold all parts");
            let manifest = Manifest::new(meta, parts);
            let rows = manifest.read_page_for_download(cx, target.position, page).await?;
            rows.into_iter().nth(at % ManifestRow::PARTS_PER_PAGE).map(RequestedPart::InManifest)
        }
    };
    found.ok_or_else(|| {
        let count = if let Content::Parts(_, parts) = content { parts.count } else { 1 };
        S3Error::new(Code::InvalidPartNumber, "The requested partnumber is not satisfiable")
            .detail("PartNumberRequested", number.to_string())
            .detail("ActualPartCount", count.to_string())
    })
}
