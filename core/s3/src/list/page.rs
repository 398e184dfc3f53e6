//! Code shared by ListObjects and ListObjectsV2: parameters, one page from the store, and XML
//! elements.

use std::{borrow::Cow, fmt::Write};

use mews_base::{checksum::ChecksumKind, date, id::VersionId};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::index::{self, ListKind};
use mews_store::{
    ListEntry, ListFilter, ListQuery, ListStart, Listing, Table, table::summary::ObjectSummary,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quick_xml::escape::partial_escape;
use serde::Serialize;

use super::details::{Details, PageDetails};
use crate::{
    call::{OwnerXml, S3Call},
    error::S3Error,
    object::meta,
    request::KEY_MAX,
    xml,
};

/// The largest page size, and the default.
pub const MAX_KEYS: usize = 1000;

/// Characters that `encoding-type=url` does not encode. A space becomes `%20`, which form and URL
/// decoders both understand.
pub(crate) const URL_ENCODE_SET: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// The parameters shared by all listings.
#[derive(Clone, Debug)]
pub struct ListRequest<'a> {
    pub prefix: &'a str,
    pub delimiter: &'a str,
    pub max_keys: usize,
    /// Whether keys in the response are percent-encoded.
    pub is_url_encoded: bool,
}

impl<'a> ListRequest<'a> {
    /// `max` is the name of the page size parameter.
    pub fn parse(call: &'a S3Call, max: &'static str) -> Result<Self, S3Error> {
        let query = &call.request.query;
        let max_keys =
            parse_count(call, max)?.map_or(MAX_KEYS, |count| MAX_KEYS.min(count as usize));
        let is_url_encoded = match query.get("encoding-type") {
            None => false,
            Some(kind) if kind.eq_ignore_ascii_case("url") => true,
            Some(kind) => {
                let message = "Invalid Encoding Method specified in Request";
                return Err(S3Error::invalid_argument("encoding-type", kind, message));
            }
        };
        let prefix = query.get("prefix").unwrap_or_default();
        let delimiter = query.get("delimiter").unwrap_or_default();
        Ok(Self { prefix, delimiter, max_keys, is_url_encoded })
    }

    /// Encodes a key, prefix or marker for the response.
    pub fn encode_text(&self, text: &str) -> String {
        if self.is_url_encoded {
            utf8_percent_encode(text, URL_ENCODE_SET).to_string()
        } else {
            text.to_owned()
        }
    }

    /// Like [`ListRequest::encode_text`]. Stored keys are always UTF-8.
    pub fn encode_key(&self, key: &[u8]) -> String {
        self.encode_text(&String::from_utf8_lossy(key))
    }

    pub fn encoding(&self) -> Option<&'static str> {
        self.is_url_encoded.then_some("url")
    }

    pub fn delimiter_element(&self) -> Option<String> {
        (!self.delimiter.is_empty()).then(|| self.encode_text(self.delimiter))
    }
}

/// Parses an optional numeric parameter such as `max-keys`.
pub(crate) fn parse_count(call: &S3Call, name: &str) -> Result<Option<u32>, S3Error> {
    let Some(text) = call.request.query.get(name).filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    // AWS uses signed 32-bit integers, so it refuses 2³¹ and more.
    let count = text.parse::<i32>().ok().and_then(|count| u32::try_from(count).ok());
    count.map(Some).ok_or_else(|| {
        let message = format!("Argument {name} must be an integer between 0 and 2147483647");
        S3Error::invalid_argument(name, text, message)
    })
}

/// Reads one page of a listing of `table`.
pub async fn read_page(
    cx: &Cx,
    call: &S3Call,
    table: Table,
    params: &ListRequest<'_>,
    from: ListStart,
) -> Result<Listing, S3Error> {
    // AWS reports an empty page as not truncated. No key can match a prefix longer than the longest
    // key.
    if params.max_keys == 0 || params.prefix.len() > KEY_MAX {
        return Ok(Listing::default());
    }
    let listed = if table == Table::Upload { ListKind::Uploads } else { ListKind::Objects };
    let page = build_query(call, table, params, from);
    Ok(index::list_page(cx, &call.bucket().row, listed, page).await?)
}

/// The store query for one page, without its shards.
pub fn build_query(
    call: &S3Call,
    table: Table,
    params: &ListRequest<'_>,
    from: ListStart,
) -> ListQuery {
    let bucket = call.bucket();
    ListQuery {
        table,
        bucket: bucket.id,
        shards: Vec::new(),
        prefix: params.prefix.as_bytes().to_vec(),
        delimiter: params.delimiter.as_bytes().to_vec(),
        from,
        limit: params.max_keys,
        merged: false,
        filter: ListFilter::All,
    }
}

/// The last key or common prefix of a page. The next page begins after it.
pub fn last_key(listing: &Listing) -> Option<&[u8]> {
    listing.entries.last().map(ListEntry::key)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CommonPrefix {
    prefix: String,
}

impl CommonPrefix {
    pub fn new(params: &ListRequest<'_>, prefix: &[u8]) -> Self {
        Self { prefix: params.encode_key(prefix) }
    }
}

/// The `Contents` and `CommonPrefixes` of a page. Written as text, because a page has thousands of
/// elements.
pub(crate) fn format_entries(
    params: &ListRequest<'_>,
    listing: Listing,
    owner: Option<&OwnerXml>,
    details: &PageDetails,
) -> Result<String, S3Error> {
    /// The length of an entry with a key of usual length.
    const ENTRY: usize = 320;
    let owner = owner.map(|owner| xml::to_element("Owner", owner)).transpose()?.unwrap_or_default();
    let mut contents = String::with_capacity(listing.entries.len() * ENTRY);
    let mut prefixes = String::new();
    for (index, entry) in listing.entries.into_iter().enumerate() {
        match entry {
            ListEntry::CommonPrefix { prefix, .. } => {
                let prefix = CommonPrefix::new(params, &prefix);
                prefixes.push_str(&xml::to_element("CommonPrefixes", &prefix)?);
            }
            ListEntry::Row { key, value, .. } => {
                // The store omits tombstones.
                if let Some(object) = ObjectSummary::decode(&value).map_err(PeerError::Store)? {
                    push_contents(
                        &mut contents,
                        params,
                        &key,
                        &object,
                        &owner,
                        details.get(&index),
                    );
                }
            }
        }
    }
    contents.push_str(&prefixes);
    Ok(contents)
}

/// The `Size` of an entry. The placeholder of a damaged row, which has no version, gets one byte:
/// some clients take an empty object from the listing alone, and would never see the failing GET.
pub(super) fn choose_listed_size(version: VersionId, size: u64) -> u64 {
    if version == VersionId::default() { 1 } else { size }
}

/// Appends the `Contents` of an object. `owner` is an element or nothing.
fn push_contents(
    text: &mut String,
    params: &ListRequest<'_>,
    key: &[u8],
    object: &ObjectSummary<'_>,
    owner: &str,
    details: Option<&Details>,
) {
    text.push_str("<Contents><Key>");
    // Stored keys are always UTF-8, and the strict check is the faster one.
    let key = str::from_utf8(key).map_or_else(|_| String::from_utf8_lossy(key), Cow::Borrowed);
    if params.is_url_encoded {
        text.extend(utf8_percent_encode(&key, URL_ENCODE_SET));
    } else if key
        .bytes()
        .fold(false, |found, byte| found | matches!(byte, b'<' | b'>' | b'&' | b'\r'))
    {
        text.push_str(&partial_escape(key));
    } else {
        // The search above has no branches, so it is faster than that of the library.
        text.push_str(&key);
    }
    text.push_str("</Key><LastModified>");
    date::push_iso8601(text, date::round_to_second(object.last_modified));
    text.push_str("</LastModified><ETag>\"");
    text.push_str(object.etag);
    text.push_str("\"</ETag>");
    if let Some(ChecksumKind { algorithm, scope }) = object.checksum {
        text.extend(["<ChecksumAlgorithm>", algorithm.name(), "</ChecksumAlgorithm>"]);
        text.extend(["<ChecksumType>", scope.name(), "</ChecksumType>"]);
    }
    text.push_str("<Size>");
    write!(text, "{}", choose_listed_size(object.version, object.size))
        .expect("memory does not fail");
    text.push_str("</Size>");
    text.push_str(owner);
    text.push_str("<StorageClass>");
    text.push_str(meta::parse_storage_class(object.header(meta::CLASS_HEADER)));
    text.push_str("</StorageClass>");
    if let Some(Details { metadata, .. }) = details.filter(|it| !it.metadata.is_empty()) {
        text.push_str("<UserMetadata>");
        for (name, value) in metadata {
            text.extend(["<", name, ">", &partial_escape(value.as_str()), "</", name, ">"]);
        }
        text.push_str("</UserMetadata>");
    }
    if let Some(tags) = details.and_then(|it| it.tags.as_ref()) {
        text.extend(["<UserTags>", &*partial_escape(tags.as_str()), "</UserTags>"]);
    }
    text.push_str("</Contents>");
}
