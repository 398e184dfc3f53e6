//! ListBuckets.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListBuckets.html>

use std::collections::BTreeSet;

use mews_base::{date, time::Timestamp};
use mews_cluster::task::Cx;
use mews_domain::bucket;
use mews_domain::bucket::find::RowSource;
use mews_store::table::access::{AccessKeyRow, Permissions};
use serde::Serialize;

use crate::{
    call::{OwnerXml, Response, S3Call},
    error::S3Error,
    list::token,
    request::addressing,
    xml,
};

/// The largest page size, and the default.
const MAX_BUCKETS: usize = 10_000;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ListBucketsXml {
    owner: OwnerXml,
    buckets: BucketListXml,
    #[serde(skip_serializing_if = "Option::is_none")]
    continuation_token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
}

#[derive(Serialize)]
struct BucketListXml {
    #[serde(rename = "Bucket")]
    buckets: Vec<BucketEntryXml>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct BucketEntryXml {
    name: String,
    creation_date: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket_region: Option<String>,
    bucket_arn: String,
}

/// Lists the buckets for which the request's key has a permission, sorted by name.
pub async fn list_buckets(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let query = &call.request.query;
    let config = &cx.view().config;
    // Unless the region is strict, each bucket is in every region.
    let region = query.get("bucket-region").unwrap_or(&config.region);
    let limit = parse_max_buckets(call)?;
    let prefix = query.get("prefix").unwrap_or_default();
    let after = query.get("continuation-token").filter(|text| !text.is_empty());
    let after = after.map(|text| token::decode_token("buckets", text)).transpose()?;
    let is_elsewhere = config.region_strict && region != config.region;
    let mut buckets = if is_elsewhere { Vec::new() } else { list_accessible(cx, call).await? };
    buckets.sort();
    let names = buckets.iter().map(|(name, _)| name.as_str());
    addressing::check_list_buckets(&call.request, &cx.view().config, names)?;
    buckets.retain(|(name, _)| {
        name.starts_with(prefix) && after.as_ref().is_none_or(|after| name.as_bytes() > &after[..])
    });
    let is_truncated = buckets.len() > limit;
    buckets.truncate(limit);
    let last = buckets.last().filter(|_| is_truncated);
    let next = last.map(|(name, _)| token::encode_token("buckets", name.as_bytes()));
    // AWS sends the region only to clients that know the parameters.
    let parameters = ["prefix", "continuation-token", "max-buckets", "bucket-region"];
    let region = parameters.iter().any(|name| query.has(name)).then_some(region);
    let element = |(name, created): (String, _)| BucketEntryXml {
        bucket_arn: super::format_arn(&name),
        name,
        creation_date: date::to_iso8601(date::round_to_second(created)),
        bucket_region: region.map(str::to_owned),
    };
    let document = ListBucketsXml {
        owner: OwnerXml::of(call),
        buckets: BucketListXml { buckets: buckets.into_iter().map(element).collect() },
        continuation_token: next,
        prefix: query.get("prefix").map(str::to_owned),
    };
    Ok(Response::xml(200, xml::to_xml("ListAllMyBucketsResult", &document)?))
}

fn parse_max_buckets(call: &S3Call) -> Result<usize, S3Error> {
    let Some(text) = call.request.query.get("max-buckets") else { return Ok(MAX_BUCKETS) };
    let number = text.parse().ok().filter(|number| (1..=MAX_BUCKETS).contains(number));
    let message = "Argument max-buckets must be an integer between 1 and 10000";
    number.ok_or_else(|| S3Error::invalid_argument("max-buckets", text, message))
}

async fn list_accessible(cx: &Cx, call: &S3Call) -> Result<Vec<(String, Timestamp)>, S3Error> {
    // This node's copies of the key and of the buckets may be stale.
    let key = RowSource::for_reader(cx.view()).get_row(cx, call.signer().id.as_bytes()).await?;
    let key: &AccessKeyRow = key.as_ref().unwrap_or(&call.signer().key);
    let granted = key.buckets.iter().filter(|(_, granted)| granted.value != Permissions::default());
    let by_prefix = key.prefixes.iter().filter(|(_, granted)| !granted.value.is_empty());
    let ids: BTreeSet<_> = granted.map(|(id, _)| *id).chain(by_prefix.map(|(id, _)| *id)).collect();
    let live =
        bucket::get_existing(cx, RowSource::for_reader(cx.view()), ids.into_iter().collect())
            .await?;
    let mut buckets = Vec::new();
    for (id, row) in &live {
        // A local alias of the key hides the same name of another bucket.
        let hidden = |name: &str| {
            key.resolve_local_alias(name)
                .is_some_and(|other| other != *id && live.contains_key(&other))
        };
        let mut names: Vec<&str> = row.global_aliases().filter(|name| !hidden(name)).collect();
        let marks = bucket::mark::list_row_marks(*id, row);
        names.retain(|name| !marks.contains(name));
        names.extend(key.local_aliases(*id));
        names.sort_unstable();
        names.dedup();
        buckets.extend(names.into_iter().map(|name| (name.to_owned(), row.created)));
    }
    Ok(buckets)
}
