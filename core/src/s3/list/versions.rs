//! ListObjectVersions.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectVersions.html>

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::page::{self, CommonPrefix, ListRequest};
use crate::{
    domain::index::{self, Listed},
    effect::PeerError,
    flow,
    id::VersionId,
    s3::{
        bucket::list::Owner,
        call::{Call, Response, Target, Version},
        date,
        error::S3Error,
        object::{meta::class, row},
        request::KEY_MAX,
        xml,
    },
    store::{Entry, From, List, Listing, Table},
    table::{self, key, object::ObjectRow},
    task::Cx,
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
    owner: Owner,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum_algorithm: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum_type: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    storage_class: Option<&'static str>,
}

pub(crate) async fn list_object_versions(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let asked = ListRequest::read(call, "max-keys")?;
    let query = &call.request.query;
    let key_marker = query.get("key-marker").unwrap_or_default();
    let version_marker = query.get("version-id-marker").unwrap_or_default();
    let (lines, is_truncated) = lines(cx, call, &asked, key_marker, version_marker).await?;
    let last = lines.last().filter(|_| is_truncated);
    let next_version = last.and_then(|line| line.version.as_ref());
    let owner = Owner::of(call);
    let versions = lines.iter().filter_map(|line| {
        let Line { place, version, .. } = line;
        Some(element(asked.key(place), version.as_ref()?, line.is_latest, &owner))
    });
    let prefixes = lines.iter().filter(|line| line.version.is_none());
    let document = VersionsXml {
        name: &call.bucket().name,
        prefix: asked.text(asked.prefix),
        key_marker: asked.text(key_marker),
        version_id_marker: version_marker,
        next_key_marker: last.map(|line| asked.key(&line.place)),
        next_version_id_marker: next_version.map(|row| row.rank().to_string()),
        max_keys: asked.max_keys,
        delimiter: asked.delimiter_element(),
        is_truncated,
        encoding_type: asked.encoding(),
        versions: versions.collect(),
        common_prefixes: prefixes.map(|line| CommonPrefix::new(&asked, &line.place)).collect(),
    };
    Ok(Response::xml(200, xml::to_xml("ListVersionsResult", &document)?))
}

fn element(key: String, row: &ObjectRow, is_latest: bool, owner: &Owner) -> VersionElement {
    let meta = row.content.meta();
    let checksum = meta.and_then(|meta| meta.checksum.as_ref());
    let element = VersionXml {
        key,
        version_id: Version::of(row).to_string(),
        is_latest,
        last_modified: date::iso8601(row.written()),
        etag: meta.map(|meta| format!("\"{}\"", meta.etag)),
        size: meta.map(|meta| meta.size),
        owner: owner.clone(),
        checksum_algorithm: checksum.map(|checksum| checksum.algorithm.name()),
        checksum_type: checksum.map(|checksum| checksum.scope.name()),
        storage_class: meta.map(|meta| class(&meta.headers)),
    };
    if meta.is_some() {
        VersionElement::Version(element)
    } else {
        VersionElement::DeleteMarker(element)
    }
}

/// An entry of the listing.
#[derive(Debug)]
struct Line {
    /// The key, or a common prefix.
    place: Vec<u8>,
    /// `None` for a common prefix.
    version: Option<ObjectRow>,
    is_latest: bool,
}

/// The rows of a key whose versions continue from the previous page.
struct Resumed {
    key: Vec<u8>,
    after: VersionId,
    current: Option<ObjectRow>,
    null: Option<ObjectRow>,
}

async fn lines(
    cx: Cx,
    call: &Call,
    asked: &ListRequest<'_>,
    key: &str,
    version: &str,
) -> Result<(Vec<Line>, bool), S3Error> {
    if key.is_empty() && !version.is_empty() {
        let message = "A version-id marker cannot be specified without a key marker.";
        return Err(S3Error::invalid_argument("version-id-marker", version, message));
    }
    if asked.max_keys == 0 || asked.prefix.len() > KEY_MAX {
        return Ok((Vec::new(), false));
    }
    let after = From::After(key.as_bytes().to_vec());
    let resumed = resumed(cx, call, asked, key, version).await?;
    let (current_from, versions_from) = match (&resumed, key) {
        (_, "") => (From::Start, From::Start),
        (None, _) => (after.clone(), after),
        (Some(resumed), _) => {
            (after, From::AfterUpload(resumed.key.clone(), key::inverted(resumed.after)))
        }
    };
    // Two rows more than the page has: the current row and the null version of a key may be out of order.
    let plan =
        |from| List { limit: asked.max_keys + 2, ..page::plan(call, Table::Object, asked, from) };
    let row = &call.bucket().row;
    let (current, versions) = flow::join(
        index::list(cx, &call.view, row, Listed::Objects, plan(current_from)),
        index::list(cx, &call.view, row, Listed::Versions, plan(versions_from)),
    )
    .await;
    let (mut lines, mut truncated) = combined(current?, versions?, resumed)?;
    truncated |= lines.len() > asked.max_keys;
    lines.truncate(asked.max_keys);
    Ok((lines, truncated))
}

/// `None` if the page begins with a new key.
async fn resumed(
    cx: Cx,
    call: &Call,
    asked: &ListRequest<'_>,
    key: &str,
    version: &str,
) -> Result<Option<Resumed>, S3Error> {
    if version.is_empty() {
        return Ok(None);
    }
    let version = Version::parse(version).ok_or_else(|| {
        S3Error::invalid_argument("version-id-marker", version, "Invalid version id specified")
    })?;
    // The marker can be any key, but the permission only covers keys that prefix and delimiter select.
    let is_listed = |rest: &str| asked.delimiter.is_empty() || !rest.contains(asked.delimiter);
    if key.len() > KEY_MAX || !key.strip_prefix(asked.prefix).is_some_and(is_listed) {
        return Ok(None);
    }
    let target = call.bucket().target(key.as_bytes());
    let null = Target { row_key: target.version_key(Version::Null), ..target.clone() };
    let (current, null) = flow::join(
        row::read(cx, &call.view, &target, false),
        row::read(cx, &call.view, &null, false),
    )
    .await;
    let (current, null) = (current?.map(|stored| stored.row), null?.map(|stored| stored.row));
    let after = match version {
        Version::Id(id) => id,
        Version::Null => {
            let named = current.iter().chain(&null).find(|row| Version::of(row) == version);
            // All versions of the key follow if the null version is gone.
            named.map_or(VersionId([0xff; 16]), ObjectRow::rank)
        }
    };
    Ok(Some(Resumed { key: key.as_bytes().to_vec(), after, current, null }))
}

/// Merges a page of current objects and a page of versions. Objects that were not replaced since versioning was enabled
/// are only in the former.
fn combined(
    current: Listing,
    versions: Listing,
    resumed: Option<Resumed>,
) -> Result<(Vec<Line>, bool), S3Error> {
    let decode = |value: &[u8]| table::decode(Table::Object, value).map_err(PeerError::Store);
    let truncated = current.truncated || versions.truncated;
    let current_end = page::last(&current).filter(|_| current.truncated).map(<[u8]>::to_vec);
    let versions_end = versions.entries.last().filter(|_| versions.truncated).map(end);
    let is_covered = |place: &[u8]| {
        current_end.as_ref().is_none_or(|end| place <= &end[..])
            && versions_end.as_ref().is_none_or(|(end, _)| place <= &end[..])
    };
    let mut keys: BTreeMap<Vec<u8>, Key> = BTreeMap::new();
    let mut prefixes = BTreeSet::new();
    for entry in current.entries {
        match entry {
            Entry::Row { key, value, .. } => {
                keys.entry(key).or_default().current = Some(decode(&value)?);
            }
            Entry::CommonPrefix { prefix, .. } => drop(prefixes.insert(prefix)),
        }
    }
    for entry in versions.entries {
        match entry {
            Entry::Row { key, value, .. } => {
                keys.entry(key).or_default().versions.push(decode(&value)?);
            }
            Entry::CommonPrefix { prefix, .. } => drop(prefixes.insert(prefix)),
        }
    }
    if let Some(Resumed { key, after, current, null }) = resumed {
        let rows = keys.entry(key).or_default();
        rows.after = Some(after);
        rows.versions.extend(null.filter(|row| row.content != table::object::Content::Deleted));
        rows.current = current;
    }
    let mut lines: Vec<Line> = Vec::new();
    for (key, rows) in keys {
        let end = versions_end.as_ref().filter(|(end, _)| *end == key).map(|(_, last)| *last);
        if is_covered(&key) {
            lines.extend(rows.lines(&key, end));
        }
    }
    let prefixes = prefixes.into_iter().filter(|prefix| is_covered(prefix));
    lines.extend(prefixes.map(|place| Line { place, version: None, is_latest: false }));
    // Stable: the versions of a key stay in order.
    lines.sort_by(|a, b| a.place.cmp(&b.place));
    Ok((lines, truncated))
}

/// The last key or common prefix of a page, and its last version.
fn end(entry: &Entry) -> (Vec<u8>, VersionId) {
    match entry {
        Entry::Row { key, upload, .. } => {
            (key.clone(), key::inverted(upload.expect("a listing of versions names them")))
        }
        Entry::CommonPrefix { prefix, .. } => (prefix.clone(), VersionId::default()),
    }
}

/// The rows of one key from both listings.
#[derive(Default)]
struct Key {
    current: Option<ObjectRow>,
    versions: Vec<ObjectRow>,
    /// The last version on an earlier page.
    after: Option<VersionId>,
}

impl Key {
    /// The versions of the key, newest first, back to `end`.
    fn lines(mut self, key: &[u8], end: Option<VersionId>) -> Vec<Line> {
        if let Some(current) = self.current.clone().filter(|row| row.content.meta().is_some())
            && Version::of(&current) == Version::Null
        {
            // The current null version has no version row yet, or replaces an older one.
            self.versions.retain(|row| Version::of(row) != Version::Null);
            self.versions.push(current);
        }
        self.versions.sort_by_key(|row| std::cmp::Reverse(row.rank()));
        let latest = match (&self.current, self.after) {
            (Some(current), _) => Some(current.version),
            // A delete marker, which the listing of objects omits.
            (None, None) => self.versions.first().map(|row| row.version),
            (None, Some(_)) => None,
        };
        let is_asked = |row: &ObjectRow| {
            self.after.is_none_or(|after| row.rank() < after)
                && end.is_none_or(|end| row.rank() >= end)
        };
        let rows = self.versions.into_iter().filter(is_asked);
        let line = |row: ObjectRow| Line {
            place: key.to_vec(),
            is_latest: latest == Some(row.version),
            version: Some(row),
        };
        rows.map(line).collect()
    }
}
