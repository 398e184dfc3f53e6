//! MinIO's parameter `metadata=true`, which adds the elements `UserMetadata` and `UserTags` to a
//! listing. Without them, `mc find` would take every object for one without tags and metadata.

use std::{borrow::Cow, collections::BTreeMap};

use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::data::Version;
use mews_store::{
    ListEntry, Listing, Table,
    table::{
        self,
        object::{Meta, ObjectRow, SseKey, Tags},
    },
};
use percent_encoding::utf8_percent_encode;

use super::{page::URL_ENCODE_SET, versions::VersionEntry};
use crate::{
    access::many::check_each, call::S3Call, error::S3Error, object::meta::USER_META_PREFIX,
    request::Operation, xml,
};

/// A page ends with the entry that brings its details to this many bytes. A thousand objects with
/// the largest tags would make an answer of 35 MB.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// What the sender may read of one object.
#[derive(Default)]
pub(crate) struct Details {
    /// The names are valid for XML elements.
    pub metadata: BTreeMap<String, String>,
    pub tags: Option<String>,
}

impl Details {
    fn count_bytes(&self) -> usize {
        let fields = self.metadata.iter().map(|(name, value)| 2 * name.len() + value.len());
        fields.sum::<usize>() + self.tags.as_ref().map_or(0, String::len)
    }
}

/// By the index of the entry in the page.
pub(crate) type PageDetails = BTreeMap<usize, Details>;

fn wants_details(call: &S3Call) -> bool {
    call.request.query.get("metadata").is_some_and(|text| text.eq_ignore_ascii_case("true"))
}

/// The details in a page of current objects, if the request asks for them. May end the page early.
pub(super) async fn describe_objects(
    cx: &Cx,
    call: &S3Call,
    listing: &mut Listing,
) -> Result<PageDetails, S3Error> {
    let Listing { entries, truncated } = listing;
    describe_page(cx, call, (entries, truncated), |entry| {
        let ListEntry::Row { key, value, .. } = entry else { return Ok(None) };
        let row = table::decode(Table::Object, value).map_err(PeerError::Store)?;
        Ok(Some(ListedObject { key, version: None, row: Cow::Owned(row) }))
    })
    .await
}

/// The same for a page of versions.
pub(super) async fn describe_versions(
    cx: &Cx,
    call: &S3Call,
    page: (&mut Vec<VersionEntry>, &mut bool),
) -> Result<PageDetails, S3Error> {
    describe_page(cx, call, page, |VersionEntry { key, version, .. }| {
        let Some(row) = version else { return Ok(None) };
        Ok(Some(ListedObject { key, version: Some(Version::of(row)), row: Cow::Borrowed(row) }))
    })
    .await
}

struct ListedObject<'a> {
    key: &'a [u8],
    version: Option<Version>,
    row: Cow<'a, ObjectRow>,
}

/// `read` runs twice for each entry, so that only one decoded row is in memory. Only what the
/// sender may read counts for the size, because the end of the page would otherwise tell of the
/// rest.
async fn describe_page<E>(
    cx: &Cx,
    call: &S3Call,
    (entries, is_truncated): (&mut Vec<E>, &mut bool),
    read: fn(&E) -> Result<Option<ListedObject<'_>>, S3Error>,
) -> Result<PageDetails, S3Error> {
    let mut page = PageDetails::new();
    if !wants_details(call) {
        return Ok(page);
    }
    let decisions = check_each(cx, call, entries, |access, entry| {
        let Some(ListedObject { key, version, row }) = read(entry)? else { return Ok([false; 2]) };
        let may_read = |op| access.may_read_listed(op, (key, version), &row);
        let has_metadata = row.content.meta().is_some_and(|it| list_metadata(it).next().is_some());
        let has_tags = !row.attrs.tags.value.is_empty();
        Ok::<_, S3Error>([
            has_metadata && may_read(Operation::GetObject)?,
            has_tags && may_read(Operation::GetObjectTagging)?,
        ])
    })
    .await;
    let mut bytes = 0;
    for (index, decision) in decisions.into_iter().enumerate() {
        if bytes >= PAGE_BYTES_MAX {
            entries.truncate(index);
            *is_truncated = true;
            break;
        }
        let [shows_metadata, shows_tags] = decision?;
        if (shows_metadata || shows_tags)
            && let Some(ListedObject { row, .. }) = read(&entries[index])?
        {
            let meta = row.content.meta().filter(|_| shows_metadata);
            let details = Details {
                metadata: meta.into_iter().flat_map(list_metadata).collect(),
                tags: shows_tags.then(|| encode_tags(&row.attrs.tags.value)),
            };
            bytes += details.count_bytes();
            page.insert(index, details);
        }
    }
    Ok(page)
}

/// The user metadata, without the fields that XML cannot express. An object with SSE-C has none,
/// because a HEAD would need its key.
fn list_metadata(meta: &Meta) -> impl Iterator<Item = (String, String)> {
    let needs_key = meta.sse.is_some_and(|sse| matches!(sse.key, SseKey::Customer(_)));
    meta.headers.iter().filter(move |_| !needs_key).filter_map(|(name, value)| {
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let is_listed = name.starts_with(USER_META_PREFIX) && name.bytes().all(is_name_byte);
        let value = String::from_utf8_lossy(value);
        (is_listed && xml::is_xml_text(&value))
            .then(|| (capitalize_words(name), value.into_owned()))
    })
}

/// Such as `X-Amz-Meta-Keep`. `mc` compares names in this form.
fn capitalize_words(name: &str) -> String {
    let mut name = name.to_owned();
    let starts = Vec::from_iter(name.match_indices('-').map(|(at, _)| at + 1).chain([0]));
    for start in starts {
        if let Some(letter) = name.get_mut(start..=start) {
            letter.make_ascii_uppercase();
        }
    }
    name
}

/// Writes tags as a query string, in which only `&` needs an escape in XML.
fn encode_tags(tags: &Tags) -> String {
    let pairs = tags.iter().map(|(key, value)| {
        let [key, value] = [key, value].map(|text| utf8_percent_encode(text, URL_ENCODE_SET));
        format!("{key}={value}")
    });
    pairs.collect::<Vec<_>>().join("&")
}
