//! MinIO's parameter `metadata=true`, which adds the element `UserTags` to a listing. Without it,
//! `mc find --tags` would take every object for untagged.

use std::collections::BTreeMap;

use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::data::Version;
use mews_store::{
    ListEntry, Listing, Table,
    table::{
        self,
        object::{ObjectRow, Tags},
    },
};
use percent_encoding::utf8_percent_encode;

use super::{page::URL_ENCODE_SET, versions::VersionEntry};
use crate::{access::many::check_each, call::S3Call, error::S3Error};

/// The texts of `UserTags`, by the index of their entry in the page.
pub(crate) type PageTags = BTreeMap<usize, String>;

/// An object of a page, with its tags.
struct TaggedEntry<'a> {
    index: usize,
    key: &'a [u8],
    version: Option<Version>,
    tags: Tags,
}

fn wants_tags(call: &S3Call) -> bool {
    call.request.query.get("metadata").is_some_and(|text| text.eq_ignore_ascii_case("true"))
}

/// The tags in a page of current objects, if the request asks for them.
pub(super) async fn list_object_tags(
    cx: &Cx,
    call: &S3Call,
    listing: &Listing,
) -> Result<PageTags, S3Error> {
    if !wants_tags(call) {
        return Ok(PageTags::new());
    }
    let mut entries = Vec::new();
    for (index, entry) in listing.entries.iter().enumerate() {
        let ListEntry::Row { key, value, .. } = entry else { continue };
        let row: ObjectRow = table::decode(Table::Object, value).map_err(PeerError::Store)?;
        entries.push(TaggedEntry { index, key, version: None, tags: row.attrs.tags.value });
    }
    select_readable(cx, call, entries).await
}

/// The tags in a page of versions, if the request asks for them.
pub(super) async fn list_version_tags(
    cx: &Cx,
    call: &S3Call,
    page: &[VersionEntry],
) -> Result<PageTags, S3Error> {
    if !wants_tags(call) {
        return Ok(PageTags::new());
    }
    let mut entries = Vec::new();
    for (index, entry) in page.iter().enumerate() {
        let Some(row) = &entry.version else { continue };
        let version = Some(Version::of(row));
        let tags = row.attrs.tags.value.clone();
        entries.push(TaggedEntry { index, key: &entry.key, version, tags });
    }
    select_readable(cx, call, entries).await
}

async fn select_readable(
    cx: &Cx,
    call: &S3Call,
    mut entries: Vec<TaggedEntry<'_>>,
) -> Result<PageTags, S3Error> {
    entries.retain(|entry| !entry.tags.is_empty());
    let decisions = check_each(cx, call, &entries, |access, entry| {
        access.may_read_tags(entry.key, entry.version, &entry.tags)
    })
    .await;
    let mut readable = PageTags::new();
    for (entry, may_read) in entries.iter().zip(decisions) {
        if may_read? {
            readable.insert(entry.index, encode_tags(&entry.tags));
        }
    }
    Ok(readable)
}

/// Writes tags as a query string, in which only `&` needs an escape in XML.
fn encode_tags(tags: &Tags) -> String {
    let pairs = tags.iter().map(|(key, value)| {
        let [key, value] = [key, value].map(|text| utf8_percent_encode(text, URL_ENCODE_SET));
        format!("{key}={value}")
    });
    pairs.collect::<Vec<_>>().join("&")
}
