//! ListObjectVersions.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectVersions.html>

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{date, id::VersionId};
use mews_cluster::{effect::PeerError, flow, task::Cx};
use mews_domain::{
    data::Version,
    index::{self, ListKind},
    object::row,
};
use mews_store::{
    ListEntry, ListQuery, ListStart, Listing, Table,
    table::{self, key, object::ObjectRow},
};
use serde::Serialize;

use super::page::{self, CommonPrefix, ListRequest};
use crate::{
    call::{OwnerXml, Response, S3Call},
    error::S3Error,
    object::meta::storage_class_of,
    request::KEY_MAX,
    xml,
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct VersionsXml<'a> {
    name: &'a str,
    prefix: String,
    key_marker: String,
    version_id_marker: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_key_marker: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_version_id_marker: Option<String>,
    max_keys: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    delimiter: Option<String>,
    is_truncated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding_type: Option<&'static str>,
    #[serde(rename = "$value")]
    versions: Vec<VersionElement>,
    common_prefixes: Vec<CommonPrefix>,
}

#[derive(Serialize)]
enum VersionElement {
    Version(VersionXml),
    DeleteMarker(VersionXml),
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct VersionXml {
    key: String,
    version_id: String,
    is_latest: bool,
    last_modified: String,
    #[serde(rename = "ETag", skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<OwnerXml>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum_algorithm: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum_type: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    storage_class: Option<&'static str>,
}

pub(crate) async fn list_object_versions(cx: Cx, call: &S3Call) -> Result<Response, S3Error> {
    let params = ListRequest::parse(call, "max-keys")?;
    let query = &call.request.query;
    let key_marker = query.get("key-marker").unwrap_or_default();
    let version_marker = query.get("version-id-marker").unwrap_or_default();
    let (entries, is_truncated) =
        list_entries(cx, call, &params, key_marker, version_marker).await?;
    let last = entries.last().filter(|_| is_truncated);
    let next_version = last.and_then(|entry| entry.version.as_ref());
    let owner = OwnerXml::of_listing(call);
    let versions = entries.iter().filter_map(|entry| {
        let VersionEntry { key, version, is_latest } = entry;
        Some(version_element(params.encode_key(key), version.as_ref()?, *is_latest, owner.as_ref()))
    });
    let prefixes = entries.iter().filter(|entry| entry.version.is_none());
    let document = VersionsXml {
        name: &call.bucket().name,
        prefix: params.encode_text(params.prefix),
        key_marker: params.encode_text(key_marker),
        version_id_marker: version_marker,
        next_key_marker: last.map(|entry| params.encode_key(&entry.key)),
        next_version_id_marker: next_version.map(|row| row.version_rank().to_string()),
        max_keys: params.max_keys,
        delimiter: params.delimiter_element(),
        is_truncated,
        encoding_type: params.encoding(),
        versions: versions.collect(),
        common_prefixes: prefixes.map(|entry| CommonPrefix::new(&params, &entry.key)).collect(),
    };
    Ok(Response::xml(200, xml::to_xml("ListVersionsResult", &document)?))
}

fn version_element(
    key: String,
    row: &ObjectRow,
    is_latest: bool,
    owner: Option<&OwnerXml>,
) -> VersionElement {
    let meta = row.content.meta();
    let checksum = meta.and_then(|meta| meta.checksum.as_ref());
    let element = VersionXml {
        key,
        version_id: Version::of(row).to_string(),
        is_latest,
        last_modified: date::to_iso8601(date::round_to_second(row.last_modified())),
        etag: meta.map(|meta| format!("\"{}\"", meta.etag)),
        size: meta.map(|meta| meta.size),
        owner: owner.cloned(),
        checksum_algorithm: checksum.map(|checksum| checksum.algorithm.name()),
        checksum_type: checksum.map(|checksum| checksum.scope.name()),
        storage_class: meta.map(|meta| storage_class_of(&meta.headers)),
    };
    if meta.is_some() {
        VersionElement::Version(element)
    } else {
        VersionElement::DeleteMarker(element)
    }
}

/// An entry of the listing.
#[derive(Debug)]
struct VersionEntry {
    /// The key, or a common prefix.
    key: Vec<u8>,
    /// `None` for a common prefix.
    version: Option<ObjectRow>,
    is_latest: bool,
}

/// The rows of a key whose versions continue from the previous page.
struct ResumedKey {
    key: Vec<u8>,
    after: VersionId,
    current: Option<ObjectRow>,
    null: Option<ObjectRow>,
}

async fn list_entries(
    cx: Cx,
    call: &S3Call,
    params: &ListRequest<'_>,
    key: &str,
    version: &str,
) -> Result<(Vec<VersionEntry>, bool), S3Error> {
    if key.is_empty() && !version.is_empty() {
        let message = "A version-id marker cannot be specified without a key marker.";
        return Err(S3Error::invalid_argument("version-id-marker", version, message));
    }
    if params.max_keys == 0 || params.prefix.len() > KEY_MAX {
        return Ok((Vec::new(), false));
    }
    let after = ListStart::After(key.as_bytes().to_vec());
    let resumed = read_resumed_key(cx, call, params, key, version).await?;
    let (current_from, versions_from) = match (&resumed, key) {
        (_, "") => (ListStart::Start, ListStart::Start),
        (None, _) => (after.clone(), after),
        (Some(resumed), _) => {
            (after, ListStart::AfterUpload(resumed.key.clone(), key::invert_id(resumed.after)))
        }
    };
    // Two rows more than the page has: the current row and the null version of a key may be out of order.
    let plan = |from| ListQuery {
        limit: params.max_keys + 2,
        ..page::build_query(call, Table::Object, params, from)
    };
    let row = &call.bucket().row;
    let list = |kind, from| index::list_page(cx, &call.view, row, kind, plan(from));
    let current = list(ListKind::Objects, current_from);
    let (current, versions) = flow::join(current, list(ListKind::Versions, versions_from)).await;
    let (mut entries, mut truncated) = merge_listings(current?, versions?, resumed)?;
    truncated |= entries.len() > params.max_keys;
    entries.truncate(params.max_keys);
    Ok((entries, truncated))
}

/// `None` if the page begins with a new key.
async fn read_resumed_key(
    cx: Cx,
    call: &S3Call,
    params: &ListRequest<'_>,
    key: &str,
    version: &str,
) -> Result<Option<ResumedKey>, S3Error> {
    if version.is_empty() {
        return Ok(None);
    }
    let version = Version::parse(version).ok_or_else(|| {
        S3Error::invalid_argument("version-id-marker", version, "Invalid version id specified")
    })?;
    // The marker can be any key, but the permission only covers keys that prefix and delimiter select.
    let is_listed = |rest: &str| params.delimiter.is_empty() || !rest.contains(params.delimiter);
    if key.len() > KEY_MAX || !key.strip_prefix(params.prefix).is_some_and(is_listed) {
        return Ok(None);
    }
    let target = call.bucket().target(key.as_bytes());
    let null = target.version_row(Version::Null);
    let read = |target| row::read(cx, &call.view, target, false);
    let (current, null) = flow::join(read(&target), read(&null)).await;
    let (current, null) = (current?.map(|stored| stored.row), null?.map(|stored| stored.row));
    let after = match version {
        Version::Id(id) => id,
        Version::Null => {
            let named = current.iter().chain(&null).find(|row| Version::of(row) == version);
            // All versions of the key follow if the null version is gone.
            named.map_or(VersionId([0xff; 16]), ObjectRow::version_rank)
        }
    };
    Ok(Some(ResumedKey { key: key.as_bytes().to_vec(), after, current, null }))
}

/// Merges a page of current objects and a page of versions. Objects that were not replaced since versioning was enabled
/// are only in the former.
fn merge_listings(
    current: Listing,
    versions: Listing,
    resumed: Option<ResumedKey>,
) -> Result<(Vec<VersionEntry>, bool), S3Error> {
    let decode = |value: &[u8]| table::decode(Table::Object, value).map_err(PeerError::Store);
    let truncated = current.truncated || versions.truncated;
    let current_end = page::last_key(&current).filter(|_| current.truncated).map(<[u8]>::to_vec);
    let versions_end = versions.entries.last().filter(|_| versions.truncated).map(page_end);
    let is_covered = |place: &[u8]| {
        current_end.as_ref().is_none_or(|end| place <= &end[..])
            && versions_end.as_ref().is_none_or(|(end, _)| place <= &end[..])
    };
    let mut keys: BTreeMap<Vec<u8>, KeyVersions> = BTreeMap::new();
    let mut prefixes = BTreeSet::new();
    for entry in current.entries {
        match entry {
            ListEntry::Row { key, value, .. } => {
                keys.entry(key).or_default().current = Some(decode(&value)?);
            }
            ListEntry::CommonPrefix { prefix, .. } => drop(prefixes.insert(prefix)),
        }
    }
    for entry in versions.entries {
        match entry {
            ListEntry::Row { key, value, .. } => {
                keys.entry(key).or_default().versions.push(decode(&value)?);
            }
            ListEntry::CommonPrefix { prefix, .. } => drop(prefixes.insert(prefix)),
        }
    }
    if let Some(ResumedKey { key, after, current, null }) = resumed {
        let rows = keys.entry(key).or_default();
        rows.after = Some(after);
        rows.versions.extend(null.filter(|row| row.content != table::object::Content::Deleted));
        rows.current = current;
    }
    let mut entries: Vec<VersionEntry> = Vec::new();
    for (key, rows) in keys {
        let end = versions_end.as_ref().filter(|(end, _)| *end == key).map(|(_, last)| *last);
        if is_covered(&key) {
            entries.extend(rows.into_entries(&key, end));
        }
    }
    let prefixes = prefixes.into_iter().filter(|prefix| is_covered(prefix));
    entries.extend(prefixes.map(|key| VersionEntry { key, version: None, is_latest: false }));
    // Stable: the versions of a key stay in order.
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    Ok((entries, truncated))
}

/// The last key or common prefix of a page, and its last version.
fn page_end(entry: &ListEntry) -> (Vec<u8>, VersionId) {
    match entry {
        ListEntry::Row { key, upload, .. } => {
            (key.clone(), key::invert_id(upload.expect("a listing of versions names them")))
        }
        ListEntry::CommonPrefix { prefix, .. } => (prefix.clone(), VersionId::default()),
    }
}

/// The rows of one key from both listings.
#[derive(Default)]
struct KeyVersions {
    current: Option<ObjectRow>,
    versions: Vec<ObjectRow>,
    /// The last version on an earlier page.
    after: Option<VersionId>,
}

impl KeyVersions {
    /// The versions of the key, newest first, back to `end`.
    fn into_entries(mut self, key: &[u8], end: Option<VersionId>) -> Vec<VersionEntry> {
        if let Some(current) = self.current.clone().filter(|row| row.content.meta().is_some())
            && Version::of(&current) == Version::Null
        {
            // The current null version has no version row yet, or replaces an older one.
            self.versions.retain(|row| Version::of(row) != Version::Null);
            self.versions.push(current);
        }
        self.versions.sort_by_key(|row| std::cmp::Reverse(row.version_rank()));
        let latest = match (&self.current, self.after) {
            (Some(current), _) => Some(current.version),
            // A delete marker, which the listing of objects omits.
            (None, None) => self.versions.first().map(|row| row.version),
            (None, Some(_)) => None,
        };
        let is_on_page = |row: &ObjectRow| {
            self.after.is_none_or(|after| row.version_rank() < after)
                && end.is_none_or(|end| row.version_rank() >= end)
        };
        let rows = self.versions.into_iter().filter(is_on_page);
        let line = |row: ObjectRow| VersionEntry {
            key: key.to_vec(),
            is_latest: latest == Some(row.version),
            version: Some(row),
        };
        rows.map(line).collect()
    }
}
