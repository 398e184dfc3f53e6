//! Lists the objects or versions of a bucket in any S3 store, key by key.
//!
//! Stores differ in how they continue a listing, and some get it wrong. A listing that ends early
//! would silently lose objects, so this module fails wherever it cannot be sure to have seen all.

use std::{
    collections::{BTreeSet, VecDeque},
    rc::Rc,
};

use mews_base::date;
use mews_domain::digest;
use percent_encoding::percent_decode_str;

use super::metadata::parse_metadata;
use crate::{
    client::{HttpResponse, S3Bucket, S3Connection, S3Request, S3Store, uri_encode},
    transfer::model::{version::ListedVersion, xml::Element},
};

const PAGE_SIZE: usize = 1000;

/// A key with its versions, the oldest first.
pub type ListedKey = (String, Vec<ListedVersion>);

/// One object, version or delete marker on a page.
#[derive(Clone, Debug)]
struct ListEntry {
    key: String,
    /// Whether the store calls this the current version of the key.
    is_latest: bool,
    version: ListedVersion,
}

impl ListEntry {
    /// The key and the version ID, which no other entry of the bucket has.
    fn identify(&self) -> (String, Option<String>) {
        (self.key.clone(), self.version.id.clone())
    }
}

struct ListPage {
    entries: Vec<ListEntry>,
    /// The parameters that ask for the next page. `None` on the last page.
    next_query: Option<String>,
}

/// Parses an answer to `ListObjectsV2`, or with `lists_versions` to `ListObjectVersions`.
fn parse_page(text: &str, lists_versions: bool) -> Result<ListPage, String> {
    let root = Element::parse_any(text)?;
    // Some stores use one root element for both kinds of listing, so the name cannot tell them
    // apart. But `Contents` shows that a store has ignored the request for versions.
    let is_listing = matches!(
        &*root.name,
        "ListBucketResult" | "ListVersionsResult" | "ListObjectVersionsResult"
    );
    if !is_listing || (lists_versions && root.find("Contents").is_some()) {
        return Err("the answer is not the requested listing".to_owned());
    }
    let mut entries = Vec::new();
    for child in &root.children {
        if matches!(&*child.name, "Contents" | "Version" | "DeleteMarker") {
            entries.push(parse_entry(&root, child, lists_versions)?);
        }
    }
    // Some stores put all delete markers of a page after its versions. Sorting restores the usual
    // order: by key, and the newest version first.
    if lists_versions && !entries.is_sorted_by(|one, other| one.key <= other.key) {
        entries.sort_by_key(|entry| (entry.key.clone(), std::cmp::Reverse(entry.version.modified)));
    }
    let next_query = build_next_query(&root, &entries, lists_versions)?;
    Ok(ListPage { entries, next_query })
}

/// Parses one `element` of the page `root`.
fn parse_entry(
    root: &Element,
    element: &Element,
    lists_versions: bool,
) -> Result<ListEntry, String> {
    let text = |name| element.find_text(name).unwrap_or_default();
    let mut version = ListedVersion {
        is_marker: element.name == "DeleteMarker",
        size: text("Size").parse().unwrap_or_default(),
        etag: text("ETag").trim_matches('"').to_owned(),
        modified: date::parse_iso8601(text("LastModified").as_bytes()).unwrap_or_default(),
        ..ListedVersion::default()
    };
    if lists_versions {
        version.id = Some(element.find_text("VersionId").unwrap_or("null").to_owned());
    }
    version.metadata = parse_metadata(element, &version).map(Rc::new);
    let key = decode_key(root, element.find_text("Key").ok_or("an object has no key")?);
    Ok(ListEntry { key, is_latest: text("IsLatest") == "true", version })
}

/// Undoes the URL encoding of a key, if the page `root` says that it has used one.
fn decode_key(root: &Element, key: &str) -> String {
    if root.find_text("EncodingType") != Some("url") {
        return key.to_owned();
    }
    // A real plus sign always comes as `%2B`. A bare one is how some stores encode a space.
    let key = key.replace('+', " ");
    // A key that is not UTF-8 stays encoded. Reading that object fails later, with a message.
    percent_decode_str(&key).decode_utf8().map_or_else(|_| key.clone(), String::from)
}

/// The parameters for the page after `root`, whose parsed `entries` are given. `None` if the
/// listing is complete.
fn build_next_query(
    root: &Element,
    entries: &[ListEntry],
    lists_versions: bool,
) -> Result<Option<String>, String> {
    let token = if lists_versions { None } else { root.find_text("NextContinuationToken") };
    let is_truncated = match root.find_text("IsTruncated") {
        Some(flag) => flag.trim().eq_ignore_ascii_case("true"),
        None => token.is_some() || entries.len() >= PAGE_SIZE,
    };
    if !is_truncated {
        return Ok(None);
    }
    let encode = |text: &str| uri_encode(text, false);
    if let Some(token) = token {
        return Ok(Some(format!("&continuation-token={}", encode(token))));
    }
    if let Some(key) = root.find_text("NextKeyMarker") {
        let mut query = format!("&key-marker={}", encode(&decode_key(root, key)));
        if let Some(id) = root.find_text("NextVersionIdMarker") {
            query += &format!("&version-id-marker={}", encode(id));
        }
        return Ok(Some(query));
    }
    // The store does not say where to continue, so the next page begins after the last entry.
    let last = entries.last().ok_or("a page is truncated, but names no next one")?;
    let key = encode(&last.key);
    Ok(Some(match &last.version.id {
        Some(id) => format!("&key-marker={key}&version-id-marker={}", encode(id)),
        // Without `KeyCount`, this is the old `ListObjects`, whose parameter is called `marker`.
        None if root.find("KeyCount").is_none() => format!("&start-after={key}&marker={key}"),
        None => format!("&start-after={key}"),
    }))
}

/// A listing in progress. It fetches its pages as they are needed.
pub struct Listing {
    access: S3Bucket,
    lists_versions: bool,
    /// Whether the pages are requested with MinIO's `metadata=true`.
    lists_metadata: bool,
    /// The parameters that the requests for all pages have in common.
    base_query: String,
    /// The rest of the last page.
    entries: VecDeque<ListEntry>,
    /// The further parameters for the next page; `None` after the last page.
    next_query: Option<String>,
    /// The keys and version IDs on the last page. Some stores begin a page by repeating some of
    /// them.
    last_page: BTreeSet<(String, Option<String>)>,
    /// A hash of each page so far, to detect a store that sends the same pages for ever.
    seen_pages: BTreeSet<[u8; 16]>,
}

impl Listing {
    /// Begins to list the keys with a prefix: with all their versions, or only their current
    /// objects.
    pub fn new(access: &S3Bucket, prefix: &str, lists_versions: bool) -> Self {
        let kind = if lists_versions { "versions=" } else { "list-type=2" };
        let mut base_query = format!("{kind}&encoding-type=url&max-keys={PAGE_SIZE}");
        if !prefix.is_empty() {
            base_query += &format!("&prefix={}", uri_encode(prefix, false));
        }
        Self {
            access: access.clone(),
            lists_versions,
            lists_metadata: false,
            base_query,
            entries: VecDeque::new(),
            next_query: Some(String::new()),
            last_page: BTreeSet::new(),
            seen_pages: BTreeSet::new(),
        }
    }

    pub fn with_metadata(self, lists_metadata: bool) -> Self {
        Self { lists_metadata, ..self }
    }

    /// The next key with its versions. `None` at the end of the listing.
    pub async fn next_key(
        &mut self,
        connection: &mut S3Connection,
    ) -> Result<Option<ListedKey>, String> {
        self.fill_entries(connection).await?;
        let Some(first) = self.entries.pop_front() else { return Ok(None) };
        let key = first.key.clone();
        let mut found = vec![first];
        if self.lists_versions {
            // The versions of a key may continue on the next page.
            self.fill_entries(connection).await?;
            while let Some(next) = self.entries.pop_front_if(|next| next.key == key) {
                found.push(next);
                self.fill_entries(connection).await?;
            }
        }
        // Stores list the newest version first. If `IsLatest` contradicts the order, the flag wins.
        found.reverse();
        found.sort_by_key(|entry| entry.is_latest);
        Ok(Some((key, found.into_iter().map(|entry| entry.version).collect())))
    }

    /// Fetches pages until there is an entry to return, or the listing is complete.
    async fn fill_entries(&mut self, connection: &mut S3Connection) -> Result<(), String> {
        while self.entries.is_empty() {
            let Some(query) = self.next_query.take() else { break };
            let failed = |reason| format!("cannot list it at {}: {reason}", self.access.store.url);
            let page = self.fetch_page(connection, &query).await.map_err(failed)?;

            let listed: BTreeSet<_> = page.entries.iter().map(ListEntry::identify).collect();
            // A store that sends the same page twice would go on for ever, so each page gets a
            // fingerprint of its entries. But all empty pages would have the same fingerprint, and
            // a store may rightly send several of them. So the fingerprint of an empty page is the
            // query that has asked for it.
            let fingerprint = if listed.is_empty() { query } else { format!("{listed:?}") };
            let is_repeated = !self.seen_pages.insert(digest::md5(fingerprint.as_bytes()));
            if is_repeated && page.next_query.is_some() {
                return Err(failed("the store repeats a page".to_owned()));
            }
            let is_new = |entry: &ListEntry| !self.last_page.contains(&entry.identify());
            self.entries = page.entries.into_iter().filter(is_new).collect();
            self.last_page = listed;
            self.next_query = page.next_query;
        }
        Ok(())
    }

    /// Fetches the page with these further parameters.
    async fn fetch_page(
        &self,
        connection: &mut S3Connection,
        query: &str,
    ) -> Result<ListPage, String> {
        let mut fetch = async |extension: &str| {
            let query = format!("{}{extension}{query}", self.base_query);
            let request = S3Request::bucket("GET").query(query);
            let response = connection.send(&self.access, &request).await;
            parse_page(
                &response.and_then(HttpResponse::require_success)?.text(),
                self.lists_versions,
            )
        };
        // MinIO uses the names of metadata as XML names, so a quote in one of them spoils the page.
        // The metadata can also make a page too large. Such a page is fetched again without it.
        if self.lists_metadata
            && let Ok(page) = fetch("&metadata=true").await
        {
            return Ok(page);
        }
        fetch("").await
    }
}

/// The versions of one key, the oldest first. The list is empty if the key does not exist.
pub async fn look_up_key(
    connection: &mut S3Connection,
    bucket: &S3Bucket,
    key: &str,
    lists_versions: bool,
) -> Result<Vec<ListedVersion>, String> {
    let mut listing = Listing::new(bucket, key, lists_versions);
    // The listing uses the key as its prefix, so the key itself should come first. For a store that
    // lists out of order, the search goes on for the length of a page.
    for _ in 0..PAGE_SIZE {
        match listing.next_key(connection).await? {
            Some((found, versions)) if found == key => return Ok(versions),
            Some(_) => {}
            None => break,
        }
    }
    Ok(Vec::new())
}

/// Whether a store does not even answer a request for its list of buckets. A refusal is an answer.
/// If a store is down, it is pointless to try its other buckets, each with many retries.
pub async fn is_store_down(store: &S3Store) -> bool {
    let request = S3Request::bucket("GET");
    match S3Connection::new(store).open_response(&store.bucket(""), &request).await {
        Ok(response) => response.is_transient(),
        Err(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::{response_with_body, start_server};

    #[test]
    fn keys_are_decoded_if_the_store_encodes_them() {
        let parse_key = |kind: &str| {
            let line = "<Contents><Key> a%2Bb+c%0A</Key></Contents>";
            let text = format!("<ListBucketResult>{kind}{line}</ListBucketResult>");
            parse_page(&text, false).expect("a page").entries.remove(0).key
        };
        assert_eq!(parse_key("<EncodingType>url</EncodingType>"), " a+b c\n");
        assert_eq!(parse_key(""), " a%2Bb+c%0A");
    }

    #[test]
    fn page_with_malformed_metadata_is_listed_without_it() {
        let build_page = |metadata: &str| {
            let entry = format!("<Contents><Key>a</Key>{metadata}</Contents>");
            response_with_body(&format!("<ListBucketResult>{entry}</ListBucketResult>"))
        };
        let malformed = "<UserMetadata><X-Amz-Meta-O'clock>1</X-Amz-Meta-O'clock></UserMetadata>";
        let (addr, server) = start_server(vec![vec![build_page(malformed), build_page("")]]);
        let bucket = S3Store::resolve(&addr.to_string(), "").unwrap().bucket("b");
        let mut listing = Listing::new(&bucket, "", false).with_metadata(true);
        let listed = smol::block_on(listing.next_key(&mut S3Connection::new(&bucket.store)));
        assert_eq!(listed.unwrap().unwrap().0, "a");
        let requests = server.join().unwrap();
        assert!(requests.iter().map(|it| it.contains("metadata=true")).eq([true, false]));
    }
}
