//! ListObjectVersions, and the pages of versions that backups read.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectVersions.html>

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{
    date,
    id::{BucketId, VersionId},
};
use mews_cluster::{effect::PeerError, flow, task::Cx};
use mews_domain::{
    data::{Target, Version},
    index::{self, ListKind},
    object::{ObjectError, row},
};
use mews_store::{
    ListEntry, ListQuery, ListStart, Listing, StoreError, Stored, Table,
    table::{
        self,
        access::BucketRow,
        key,
        object::{Content, ObjectRow},
    },
};
use serde::Serialize;

use super::{
    details::{self, Details},
    page::{self, CommonPrefix, ListRequest},
};
use crate::{
    call::{OwnerXml, Response, S3Call},
    error::{Code, S3Error},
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
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    user_metadata: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_tags: Option<String>,
}

pub(crate) async fn list_object_versions(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let params = ListRequest::parse(call, "max-keys")?;
    let query = &call.request.query;
    let key_marker = query.get("key-marker").unwrap_or_default();
    let version_marker = query.get("version-id-marker").unwrap_or_default();
    let (mut entries, mut is_truncated) =
        list_entries(cx, call, &params, key_marker, version_marker).await?;
    let mut details =
        details::describe_versions(cx, call, (&mut entries, &mut is_truncated)).await?;
    let last = entries.last().filter(|_| is_truncated);
    let next_version = last.and_then(|entry| entry.version.as_ref());
    let owner = OwnerXml::of_listing(call);
    // On AWS, a marker's owner has deleted the object. Markers do not store that, so any key would
    // be a false accusation.
    let marker_owner = owner.as_ref().map(|_| OwnerXml::of_bucket(call));
    let versions = entries.iter().enumerate().filter_map(|(index, entry)| {
        let VersionEntry { key, version, is_latest } = entry;
        let row = version.as_ref()?;
        let owner = if row.content.meta().is_some() { &owner } else { &marker_owner };
        let details = details.remove(&index).unwrap_or_default();
        Some(version_element(params.encode_key(key), row, *is_latest, owner.as_ref(), details))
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
    details: Details,
) -> VersionElement {
    let meta = row.content.meta();
    let checksum = meta.and_then(|meta| meta.checksum.as_ref());
    let element = VersionXml {
        key,
        version_id: Version::of(row).to_string(),
        is_latest,
        last_modified: date::to_iso8601(date::round_to_second(row.last_modified())),
        etag: meta.map(|meta| format!("\"{}\"", meta.etag)),
        size: meta.map(|meta| page::choose_listed_size(row.version, meta.size)),
        owner: owner.cloned(),
        checksum_algorithm: checksum.map(|checksum| checksum.algorithm.name()),
        checksum_type: checksum.map(|checksum| checksum.scope.name()),
        storage_class: meta.map(|meta| storage_class_of(&meta.headers)),
        user_metadata: details.metadata,
        user_tags: details.tags,
    };
    if meta.is_some() {
        VersionElement::Version(element)
    } else {
        VersionElement::DeleteMarker(element)
    }
}

/// An entry of the listing.
#[derive(Debug)]
pub(super) struct VersionEntry {
    /// The key, or a common prefix.
    pub(super) key: Vec<u8>,
    /// `None` for a common prefix.
    pub(super) version: Option<ObjectRow>,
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
    cx: &Cx,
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
    let resumed = read_resumed_key(cx, call, params, key, version).await?;
    let query = page::build_query(call, Table::Object, params, ListStart::Start);
    let [current, versions] = plan_listings(query, key.as_bytes(), resumed.as_ref());
    let list = |kind, query| index::list_page(cx, &call.bucket().row, kind, query);
    let (current, versions) =
        flow::join(list(ListKind::Objects, current), list(ListKind::Versions, versions)).await;
    let MergedPage { mut entries, mut truncated, .. } =
        merge_listings(current?, versions?, resumed)?;
    truncated |= entries.len() > params.max_keys;
    entries.truncate(params.max_keys);
    Ok((entries, truncated))
}

/// The queries for the current rows and for the version rows of a page. `after` is empty for the
/// first page.
fn plan_listings(page: ListQuery, after: &[u8], resumed: Option<&ResumedKey>) -> [ListQuery; 2] {
    let current =
        if after.is_empty() { ListStart::Start } else { ListStart::After(after.to_vec()) };
    let versions = match resumed {
        Some(resumed) => ListStart::AfterUpload(resumed.key.clone(), key::invert_id(resumed.after)),
        None => current.clone(),
    };
    // Two rows more than the page has: the current row and the null version of a key may be out of
    // order.
    [current, versions].map(|from| ListQuery { from, limit: page.limit + 2, ..page.clone() })
}

/// A place in a listing of versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionCursor {
    /// The last key that was listed. Empty at the beginning.
    pub key: Vec<u8>,
    /// The [rank](ObjectRow::version_rank) of its last listed version, if older ones may follow.
    pub rank: Option<VersionId>,
}

/// A version or a delete marker, with its present tags, ACL and lock.
#[derive(Debug)]
pub struct ListedVersion {
    /// A key with a damaged row has one such entry, in place of all its further versions.
    pub row: Stored<ObjectRow>,
    /// Its key, and the beginning of a page that follows it.
    pub cursor: VersionCursor,
}

impl ListedVersion {
    fn of_damaged_key(key: Vec<u8>) -> Self {
        Self { row: Stored::Damaged, cursor: VersionCursor { key, rank: None } }
    }
}

/// Up to `limit` versions with a prefix, and whether more may follow. Unlike ListObjectVersions, it
/// lists no placeholder for a damaged row. A majority must have confirmed `row` since the request
/// began.
///
/// # Errors
/// 503 if too few replicas answer, or the page would be wrong.
pub async fn read_version_page(
    cx: &Cx,
    (bucket, row): (BucketId, &BucketRow),
    prefix: &[u8],
    after: &VersionCursor,
    limit: usize,
) -> Result<(Vec<ListedVersion>, bool), S3Error> {
    let resumed = match after.rank.filter(|_| after.key.starts_with(prefix)) {
        Some(rank) => {
            let target = Target::of(bucket, row, &after.key);
            match ResumedKey::read(cx, &target, Version::Id(rank)).await {
                Err(ObjectError::Peer(PeerError::Store(StoreError::Damaged { .. }))) => {
                    return Ok((vec![ListedVersion::of_damaged_key(after.key.clone())], true));
                }
                resumed => Some(resumed?),
            }
        }
        None => None,
    };
    let query =
        ListQuery { prefix: prefix.to_vec(), ..ListKind::Objects.first_page(bucket, limit) };
    let [current, versions] = plan_listings(query, &after.key, resumed.as_ref());
    // In this order: a write moves the null version from the current row to a version row, and both
    // reads could miss it.
    let current = index::list_page(cx, row, ListKind::Objects, current).await?;
    let versions = index::list_page(cx, row, ListKind::Versions, versions).await?;
    let MergedPage { entries, truncated, damaged } = merge_listings(current, versions, resumed)?;
    let mut entries = entries.into_iter().filter(|entry| !damaged.contains(&entry.key)).peekable();
    let mut listed = Vec::new();
    while let Some(VersionEntry { key, version: Some(row), .. }) = entries.next() {
        let may_continue = entries.peek().map_or(truncated, |next| next.key == key);
        let cursor = VersionCursor { key, rank: may_continue.then(|| row.version_rank()) };
        listed.push(ListedVersion { row: Stored::Sound(row), cursor });
    }
    for key in damaged {
        let at = listed.partition_point(|version| version.cursor.key < key);
        listed.insert(at, ListedVersion::of_damaged_key(key));
    }
    if truncated && listed.is_empty() {
        let message = "all versions of this page were deleted meanwhile; retry";
        return Err(S3Error::new(Code::ServiceUnavailable, message));
    }
    let has_more = truncated || listed.len() > limit;
    listed.truncate(limit);
    Ok((listed, has_more))
}

/// `None` if the page begins with a new key.
async fn read_resumed_key(
    cx: &Cx,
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
    // The marker can be any key, but the permission only covers keys that prefix and delimiter
    // select.
    let is_listed = |rest: &str| params.delimiter.is_empty() || !rest.contains(params.delimiter);
    if key.len() > KEY_MAX || !key.strip_prefix(params.prefix).is_some_and(is_listed) {
        return Ok(None);
    }
    let target = call.bucket().target(key.as_bytes());
    Ok(Some(ResumedKey::read(cx, &target, version).await?))
}

impl ResumedKey {
    /// `last` is the last version on the previous page.
    async fn read(cx: &Cx, target: &Target, last: Version) -> Result<Self, ObjectError> {
        let null = target.version_row(Version::Null);
        let read = |target| row::read(cx, target, false);
        // In this order: a write moves the null version from the current row to its version row.
        let current = read(target).await?.map(|stored| stored.row);
        let null = read(&null).await?.map(|stored| stored.row);
        let after = match last {
            Version::Id(id) => id,
            Version::Null => {
                let named = current.iter().chain(&null).find(|row| Version::of(row) == last);
                // All versions of the key follow if the null version is gone.
                named.map_or(VersionId([0xff; 16]), ObjectRow::version_rank)
            }
        };
        Ok(Self { key: target.key().to_vec(), after, current, null })
    }
}

struct MergedPage {
    entries: Vec<VersionEntry>,
    truncated: bool,
    /// The keys for which no replica that has answered has an intact row.
    damaged: BTreeSet<Vec<u8>>,
}

/// Merges a page of current objects and a page of versions. Objects that were not replaced since
/// versioning was enabled are only in the former.
fn merge_listings(
    current: Listing,
    versions: Listing,
    resumed: Option<ResumedKey>,
) -> Result<MergedPage, S3Error> {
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
        rows.versions.extend(null);
        rows.current = current;
    }
    let mut entries = Vec::new();
    let mut damaged = BTreeSet::new();
    for (key, rows) in keys {
        let end = versions_end.as_ref().filter(|(end, _)| *end == key).map(|(_, last)| *last);
        if is_covered(&key) {
            if rows.has_placeholder() {
                damaged.insert(key.clone());
            }
            entries.extend(rows.into_entries(&key, end));
        }
    }
    let prefixes = prefixes.into_iter().filter(|prefix| is_covered(prefix));
    entries.extend(prefixes.map(|key| VersionEntry { key, version: None, is_latest: false }));
    // Stable: the versions of a key stay in order.
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(MergedPage { entries, truncated, damaged })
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

/// The versions and delete markers of a key, newest first, each with its present tags, ACL and
/// lock. Takes the key's object row and its version rows, in any order. They may be tombstones.
pub fn order_versions(current: Option<&ObjectRow>, mut versions: Vec<ObjectRow>) -> Vec<ObjectRow> {
    versions.retain(|row| row.content != Content::Deleted);
    if let Some(current) = current.filter(|row| row.content.meta().is_some()) {
        let name = Version::of(current);
        match versions.iter_mut().find(|row| Version::of(row) == name) {
            // Only the version row has the present lock, and the object row may have later
            // attributes.
            Some(kept) if kept.version == current.version => {
                let attrs = std::mem::take(&mut kept.attrs).merge(current.attrs.clone());
                let base = if name == Version::Null { current } else { &*kept };
                *kept = ObjectRow { attrs, lock: kept.lock, ..base.clone() };
            }
            // The current null version replaces an older one, or has no version row yet.
            Some(older) => *older = current.clone(),
            None if name == Version::Null => versions.push(current.clone()),
            // It was deleted by its ID, and its successor is not promoted yet.
            None => {}
        }
    }
    versions.sort_by_key(|row| std::cmp::Reverse(row.version_rank()));
    versions
}

impl KeyVersions {
    /// Whether a listing has put a placeholder in place of a damaged row.
    fn has_placeholder(&self) -> bool {
        self.current.iter().chain(&self.versions).any(|row| row.version == VersionId::default())
    }

    /// The versions of the key, newest first, back to `end`.
    fn into_entries(mut self, key: &[u8], end: Option<VersionId>) -> Vec<VersionEntry> {
        self.versions = order_versions(self.current.as_ref(), self.versions);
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
