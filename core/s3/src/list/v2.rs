//! ListObjectsV2.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectsV2.html>

use mews_cluster::task::Cx;
use mews_store::{ListStart, Table};
use serde::Serialize;

use super::{
    details,
    page::{self, ListRequest},
    token,
};
use crate::{
    call::{OwnerXml, Response, S3Call},
    error::S3Error,
    xml,
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ObjectsV2Xml<'a> {
    name: &'a str,
    prefix: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_after: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    continuation_token: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_continuation_token: Option<String>,
    key_count: usize,
    max_keys: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    delimiter: Option<String>,
    is_truncated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding_type: Option<&'static str>,
}

pub(crate) async fn list_objects_v2(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let params = ListRequest::parse(call, "max-keys")?;
    let query = &call.request.query;
    let bucket_name = &call.bucket().name;
    let continuation_token = query.get("continuation-token");
    let start_after =
        query.get("start-after").filter(|key| !key.is_empty() && continuation_token.is_none());
    let from = match (continuation_token, start_after) {
        (Some(text), _) => ListStart::After(token::decode_token(bucket_name, text)?),
        (None, Some(key)) => ListStart::After(key.as_bytes().to_vec()),
        (None, None) => ListStart::Start,
    };
    let mut listing = page::read_page(cx, call, Table::Object, &params, from).await?;
    let details = details::describe_objects(cx, call, &mut listing).await?;
    let key_count = listing.entries.len();
    let is_truncated = listing.truncated;
    let next = page::last_key(&listing).filter(|_| is_truncated);
    let next_continuation_token = next.map(|last| token::encode_token(bucket_name, last));
    let wants_owner = query.get("fetch-owner").filter(|text| text.eq_ignore_ascii_case("true"));
    let owner = wants_owner.and_then(|_| OwnerXml::of_listing(call));
    let elements = page::format_entries(&params, listing, owner.as_ref(), &details)?;
    let document = ObjectsV2Xml {
        name: bucket_name,
        prefix: params.encode_text(params.prefix),
        start_after: start_after.map(|key| params.encode_text(key)),
        continuation_token,
        next_continuation_token,
        key_count,
        max_keys: params.max_keys,
        delimiter: params.delimiter_element(),
        is_truncated,
        encoding_type: params.encoding(),
    };
    Ok(Response::xml(200, xml::to_xml_with("ListBucketResult", &document, &elements)?))
}
