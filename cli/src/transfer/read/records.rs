//! Lists the objects of one of the cluster's buckets with `ListObjectRecords`.
//!
//! A *record* has the metadata, tags, lock and ACL of a version. The comparison therefore needs one
//! request for each thousand versions, and no access key.

use std::{collections::VecDeque, rc::Rc};

use mews_admin_api::{
    api::{ErrorResponse, ListObjectRecordsResponse, ObjectRecord},
    call::Call,
};
use mews_base::date;
use mews_s3::object::meta::IMPORT_HEADER;

use super::{inspect::format_origin, listing::ListedKey};
use crate::{
    client::{HttpResponse, S3Bucket, S3Connection, uri_encode},
    transfer::model::version::ListedVersion,
};

/// The page size in the search for one key. Most of a full page would be longer keys.
const LOOKUP_PAGE_SIZE: usize = 32;

/// A listing in progress. It fetches its pages as they are needed.
pub struct RecordListing<'a> {
    /// Addresses the bucket by its ID, with the admin token.
    bucket: &'a S3Bucket,
    lists_versions: bool,
    /// The parameters that the requests for all pages have in common.
    base_query: String,
    /// The rest of the last page, with `None` in place of a damaged record.
    entries: VecDeque<(String, Option<ObjectRecord>)>,
    /// The further parameters for the next page; `None` after the last page.
    next_query: Option<String>,
}

impl<'a> RecordListing<'a> {
    /// Begins to list the keys with a prefix: with all their versions, or only their current
    /// objects.
    pub fn new(bucket: &'a S3Bucket, prefix: &str, lists_versions: bool) -> Self {
        let mut base_query = format!("bucketId={}&skipDamaged=true", bucket.name);
        // The Admin API refuses an empty parameter.
        if !prefix.is_empty() {
            base_query += &format!("&prefix={}", uri_encode(prefix, false));
        }
        Self {
            bucket,
            lists_versions,
            base_query,
            entries: VecDeque::new(),
            next_query: Some(String::new()),
        }
    }

    /// The next key with its versions, or `None` at the end of the listing. A key with a damaged
    /// record has a single version, without a record.
    pub async fn next_key(
        &mut self,
        connection: &mut S3Connection,
    ) -> Result<Option<ListedKey>, String> {
        while let Some((key, versions)) = self.next_listed(connection).await? {
            if !versions.is_empty() {
                return Ok(Some((key, versions)));
            }
        }
        Ok(None)
    }

    /// Like [`Self::next_key`], but a listing of current objects also returns the keys behind
    /// delete markers, without a version.
    async fn next_listed(
        &mut self,
        connection: &mut S3Connection,
    ) -> Result<Option<ListedKey>, String> {
        self.fill_entries(connection).await?;
        let Some((key, current)) = self.entries.pop_front() else { return Ok(None) };
        let mut is_damaged = current.is_none();
        let mut records = Vec::from_iter(current);
        // The versions of a key may continue on the next page.
        self.fill_entries(connection).await?;
        while let Some((_, older)) = self.entries.pop_front_if(|(next, _)| *next == key) {
            is_damaged |= older.is_none();
            records.extend(older.filter(|_| self.lists_versions));
            self.fill_entries(connection).await?;
        }
        if is_damaged {
            return Ok(Some((key, vec![ListedVersion::default()])));
        }
        records.retain(|record| self.lists_versions || !record.delete_marker);
        let versions = records.into_iter().rev().map(|it| to_listed(it, self.lists_versions));
        Ok(Some((key, versions.collect())))
    }

    /// Fetches pages until there is an entry to return, or the listing is complete.
    async fn fill_entries(&mut self, connection: &mut S3Connection) -> Result<(), String> {
        while self.entries.is_empty() {
            let Some(query) = self.next_query.take() else { break };
            let store = &self.bucket.store;
            let target =
                format!("/v2/{}?{}{query}", Call::ListObjectRecords.name(), self.base_query);
            let page = connection.send_admin_read(store, &target).await.and_then(parse_page);
            let page =
                page.map_err(|reason| format!("cannot list it at {}: {reason}", store.url))?;
            let sound = page.versions.into_iter().map(|record| (record.key.clone(), Some(record)));
            let damaged = page.damaged.into_iter().map(|key| (key, None));
            let mut entries: Vec<_> = sound.chain(damaged).collect();
            entries.sort_by(|(one, _), (other, _)| one.cmp(other));
            self.entries = entries.into();
            self.next_query = page.next.map(|next| format!("&after={}", uri_encode(&next, false)));
        }
        Ok(())
    }
}

/// The ETag of the original, if an import has written this version under its present key.
pub fn find_origin(record: &ObjectRecord) -> Option<&[u8]> {
    let mark = record.headers.get(IMPORT_HEADER)?.as_bytes();
    mark.strip_prefix(format_origin(&record.key, "").as_bytes())
}

/// Whether a version may have data that no import has written. `None` is a damaged record.
pub fn may_be_from_client(record: Option<&ObjectRecord>) -> bool {
    record.is_none_or(|record| !record.delete_marker && find_origin(record).is_none())
}

fn parse_page(response: HttpResponse) -> Result<ListObjectRecordsResponse, String> {
    if response.is_success() {
        return serde_json::from_slice(&response.body)
            .map_err(|error| format!("the answer is not the requested listing: {error}"));
    }
    let status = response.status;
    Err(match serde_json::from_slice::<ErrorResponse>(&response.body) {
        Ok(error) => format!("{} ({status})", error.message),
        Err(_) => format!("a proxy has answered with {status}"),
    })
}

/// Describes a record as a listing of S3 would.
fn to_listed(record: ObjectRecord, lists_versions: bool) -> ListedVersion {
    let modified = date::parse_iso8601(record.modified.as_bytes()).unwrap_or_default();
    ListedVersion {
        id: lists_versions.then(|| record.version_id.as_deref().unwrap_or("null").to_owned()),
        is_marker: record.delete_marker,
        size: record.size,
        etag: record.etag.clone(),
        modified: date::round_to_second(modified),
        record: Some(Rc::new(record)),
        ..ListedVersion::default()
    }
}

/// The versions of one key, the oldest first. The list is empty if the key does not exist.
pub async fn look_up_records(
    connection: &mut S3Connection,
    bucket: &S3Bucket,
    key: &str,
    lists_versions: bool,
) -> Result<Vec<ListedVersion>, String> {
    let mut listing = RecordListing::new(bucket, key, lists_versions);
    listing.base_query += &format!("&limit={LOOKUP_PAGE_SIZE}");
    // The listing uses the key as its prefix, so the key itself comes first if it exists.
    let first = listing.next_listed(connection).await?;
    Ok(first.filter(|(found, _)| found == key).map_or_default(|(_, versions)| versions))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::client::{
        S3Store,
        tests::{response_with_body, start_server},
    };

    /// Each version is its key and its ID. The ID `-` stands for a delete marker.
    fn build_page(versions: &[&str], damaged: &[&str], next: Option<&str>) -> Value {
        let to_record = |version: &&str| {
            let (key, id) = version.split_at(1);
            json!({ "key": key, "versionId": id, "deleteMarker": id == "-", "modified": "", "size": 0 })
        };
        let versions: Vec<_> = versions.iter().map(to_record).collect();
        json!({ "versions": versions, "damaged": damaged, "next": next })
    }

    /// A line for each key, with the IDs in its records. `?` stands for a damaged record.
    fn list_keys(lists_versions: bool) -> Vec<String> {
        let pages = [
            build_page(&["a2", "a1", "b-"], &[], Some("1")),
            build_page(&["b1", "d2"], &["c"], Some("2")),
            build_page(&[], &["d"], Some("3")),
            build_page(&["e1"], &[], None),
        ];
        let answers = pages.map(|page| response_with_body(&page.to_string()));
        let (addr, server) = start_server(vec![answers.into()]);
        let store = S3Store::resolve(&addr.to_string(), "").unwrap().with_admin_token("t");
        let bucket = store.bucket("id");
        let mut listing = RecordListing::new(&bucket, "p q", lists_versions);
        let mut connection = S3Connection::new(&store);
        let mut lines = Vec::new();
        while let Some((key, versions)) = smol::block_on(listing.next_key(&mut connection)).unwrap()
        {
            let to_id = |it: &ListedVersion| it.record.as_ref()?.version_id.clone();
            let ids = versions.iter().map(|it| to_id(it).unwrap_or_else(|| "?".to_owned()));
            lines.push(key + &ids.collect::<String>());
        }
        assert!(server.join().unwrap()[3].contains("&prefix=p%20q&after=3 "));
        lines
    }

    #[test]
    fn versions_and_damage_of_a_key_are_joined_across_pages() {
        assert_eq!(list_keys(true), ["a12", "b1-", "c?", "d?", "e1"]);
    }

    #[test]
    fn listing_of_current_objects_omits_older_versions_and_deleted_keys() {
        assert_eq!(list_keys(false), ["a2", "c?", "d?", "e1"]);
    }

    #[test]
    fn only_delete_markers_and_versions_with_the_mark_of_their_key_are_not_from_a_client() {
        let judge = |is_marker: bool, marked_key: Option<&str>| {
            let mut record =
                json!({ "key": "a", "deleteMarker": is_marker, "modified": "", "size": 0 });
            if let Some(key) = marked_key {
                record["headers"][IMPORT_HEADER] = json!(format_origin(key, "etag"));
            }
            may_be_from_client(Some(&serde_json::from_value(record).unwrap()))
        };
        assert!(!judge(true, None) && !judge(false, Some("a")));
        assert!(judge(false, None) && judge(false, Some("b")) && may_be_from_client(None));
    }
}
