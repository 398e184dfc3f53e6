//! ListObjects.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjects.html>

use mews_cluster::task::Cx;
use mews_store::{ListStart, Table};
use serde::Serialize;

use super::{
    details,
    page::{self, ListRequest},
};
use crate::{
    call::{OwnerXml, Response, S3Call},
    error::S3Error,
    xml,
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ObjectsXml<'a> {
    name: &'a str,
    prefix: String,
    marker: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_marker: Option<String>,
    max_keys: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    delimiter: Option<String>,
    is_truncated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding_type: Option<&'static str>,
}

pub async fn list_objects(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let params = ListRequest::parse(call, "max-keys")?;
    let marker = call.request.query.get("marker").unwrap_or_default();
    let from = match marker {
        "" => ListStart::Start,
        marker => ListStart::After(marker.as_bytes().to_vec()),
    };
    let mut listing = page::read_page(cx, call, Table::Object, &params, from).await?;
    let details = details::describe_objects(cx, call, &mut listing).await?;
    let is_truncated = listing.truncated;
    // Without a delimiter, AWS omits `NextMarker`: clients use the last key.
    let next_marker = page::last_key(&listing)
        .filter(|_| is_truncated && !params.delimiter.is_empty())
        .map(|last| params.encode_key(last));
    let owner = OwnerXml::of_listing(call);
    let elements = page::format_entries(&params, listing, owner.as_ref(), &details)?;
    // SDKs do not decode the prefix, so it is encoded only if they could not parse the document
    // otherwise.
    let prefix = match params.prefix {
        prefix if xml::is_xml_text(prefix) => prefix.to_owned(),
        prefix => params.encode_text(prefix),
    };
    let document = ObjectsXml {
        name: &call.bucket().name,
        prefix,
        marker: params.encode_text(marker),
        next_marker,
        max_keys: params.max_keys,
        delimiter: params.delimiter_element(),
        is_truncated,
        encoding_type: params.encoding(),
    };
    Ok(Response::xml(200, xml::to_xml_with("ListBucketResult", &document, &elements)?))
}
