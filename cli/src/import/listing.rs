//! Lists the objects of two buckets, and pairs them by key.

use std::{
    collections::{BTreeSet, VecDeque},
    rc::Rc,
};

use mews_base::{date, time::Timestamp};
use mews_domain::digest;
use percent_encoding::percent_decode_str;

use super::{
    files::{FileKeys, SourceFile},
    source::ObjectSource,
    xml::Element,
};
use crate::client::{HttpResponse, S3Bucket, S3Connection, S3Request, uri_encode};

const PAGE_SIZE: usize = 1000;

/// An object, a version or a delete marker in a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedVersion {
    /// `None` in a listing without versions.
    pub id: Option<String>,
    pub is_marker: bool,
    pub size: u64,
    /// Without quotes.
    pub etag: String,
    pub modified: Timestamp,
    /// Only if the source is a folder.
    pub file: Option<Rc<SourceFile>>,
}

#[derive(Clone, Debug)]
struct ListEntry {
    key: String,
    is_latest: bool,
    version: ListedVersion,
}

struct ListPage {
    entries: Vec<ListEntry>,
    /// The query of the next page.
    next_query: Option<String>,
}

fn parse_page(text: &str, lists_versions: bool) -> Result<ListPage, String> {
    let root = Element::parse_any(text)?;
    // Some stores name both kinds of listings alike.
    if !matches!(
        &*root.name,
        "ListBucketResult" | "ListVersionsResult" | "ListObjectVersionsResult"
    ) || (lists_versions && root.find("Contents").is_some())
    {
        return Err("the answer is not the requested listing".to_owned());
    }
    let decode = |key: &str| {
        if root.find_text("EncodingType") != Some("url") {
            return key.to_owned();
        }
        // Some stores encode a space as a plus sign, and all encode a plus sign.
        let key = key.replace('+', " ");
        let decoded = percent_decode_str(&key).decode_utf8().map(String::from);
        // Reading such an object fails, which names it.
        decoded.unwrap_or_else(|_| key.clone())
    };
    let mut entries = Vec::new();
    let is_entry = |it: &&Element| matches!(&*it.name, "Contents" | "Version" | "DeleteMarker");
    for line in root.children.iter().filter(is_entry) {
        let text = |name| line.find_text(name).unwrap_or_default();
        let version = ListedVersion {
            id: lists_versions.then(|| line.find_text("VersionId").unwrap_or("null").to_owned()),
            is_marker: line.name == "DeleteMarker",
            size: text("Size").parse().unwrap_or_default(),
            etag: text("ETag").trim_matches('"').to_owned(),
            modified: date::parse_iso8601(text("LastModified").as_bytes()).unwrap_or_default(),
            file: None,
        };
        let key = decode(line.find_text("Key").ok_or("an object has no key")?);
        entries.push(ListEntry { key, is_latest: text("IsLatest") == "true", version });
    }
    // Some stores list all delete markers of a page after its versions.
    if lists_versions && !entries.is_sorted_by(|one, other| one.key <= other.key) {
        entries.sort_by_key(|it| (it.key.clone(), std::cmp::Reverse(it.version.modified)));
    }
    let token = root.find_text("NextContinuationToken").filter(|_| !lists_versions);
    let is_truncated = match root.find_text("IsTruncated") {
        Some(flag) => flag.trim().eq_ignore_ascii_case("true"),
        None => token.is_some() || entries.len() >= PAGE_SIZE,
    };
    let encode = |text: &str| uri_encode(text, false);
    let next_query = match (token, root.find_text("NextKeyMarker"), entries.last()) {
        _ if !is_truncated => None,
        (Some(token), ..) => Some(format!("&continuation-token={}", encode(token))),
        (None, Some(key), _) => {
            let id = root.find_text("NextVersionIdMarker");
            let id = id.map(|id| format!("&version-id-marker={}", encode(id))).unwrap_or_default();
            Some(format!("&key-marker={}{id}", encode(&decode(key))))
        }
        (None, None, Some(ListEntry { key, version, .. })) => Some(match &version.id {
            Some(id) => format!("&key-marker={}&version-id-marker={}", encode(key), encode(id)),
            // A store without ListObjectsV2 answers with the first version, which has a marker.
            None if root.find("KeyCount").is_none() => {
                format!("&start-after={0}&marker={0}", encode(key))
            }
            None => format!("&start-after={}", encode(key)),
        }),
        (None, None, None) => return Err("a page is truncated, but names no next one".to_owned()),
    };
    Ok(ListPage { entries, next_query })
}

/// The objects of a bucket, page by page.
pub struct Listing {
    access: S3Bucket,
    lists_versions: bool,
    /// The parameters of each page.
    base_query: String,
    entries: VecDeque<ListEntry>,
    /// The parameters of the next page; `None` after the last one.
    next_query: Option<String>,
    /// The keys and version IDs of the last page, which the next one may repeat.
    last_page: BTreeSet<(String, Option<String>)>,
    /// A hash of each page with objects, and of the query for each one without, to detect an endless listing.
    seen_pages: BTreeSet<[u8; 16]>,
}

impl Listing {
    pub fn new(access: &S3Bucket, lists_versions: bool) -> Self {
        let kind = if lists_versions { "versions=" } else { "list-type=2" };
        Self {
            access: access.clone(),
            lists_versions,
            base_query: format!("{kind}&encoding-type=url&max-keys={PAGE_SIZE}"),
            entries: VecDeque::new(),
            next_query: Some(String::new()),
            last_page: BTreeSet::new(),
            seen_pages: BTreeSet::new(),
        }
    }

    fn with_prefix(mut self, prefix: &str) -> Self {
        if !prefix.is_empty() {
            self.base_query += &format!("&prefix={}", uri_encode(prefix, false));
        }
        self
    }

    /// The versions of one key, the oldest first.
    pub async fn look_up(
        self,
        connection: &mut S3Connection,
        key: &str,
    ) -> Result<Vec<ListedVersion>, String> {
        let mut listing = self.with_prefix(key);
        // The key itself is the first one with this prefix, unless the store lists out of order.
        for _ in 0..PAGE_SIZE {
            match listing.next_key(connection).await? {
                Some((found, versions)) if found == key => return Ok(versions),
                Some(_) => {}
                None => break,
            }
        }
        Ok(Vec::new())
    }

    /// The next key with its versions, the oldest first.
    async fn next_key(
        &mut self,
        connection: &mut S3Connection,
    ) -> Result<Option<(String, Vec<ListedVersion>)>, String> {
        let mut found: Vec<ListEntry> = Vec::new();
        loop {
            self.fill_entries(connection).await?;
            let key = found.first().map(|first| &first.key);
            let next = self.entries.pop_front_if(|next| key.is_none_or(|key| *key == next.key));
            let Some(next) = next else { break };
            found.push(next);
            if !self.lists_versions {
                break;
            }
        }
        found.reverse();
        found.sort_by_key(|entry| entry.is_latest);
        let key = found.first().map(|first| first.key.clone());
        Ok(key.map(|key| (key, found.into_iter().map(|entry| entry.version).collect())))
    }

    async fn fill_entries(&mut self, connection: &mut S3Connection) -> Result<(), String> {
        while self.entries.is_empty() {
            let Some(from) = self.next_query.take() else { break };
            let request = S3Request::bucket("GET").query(format!("{}{from}", self.base_query));
            let failed = |reason| format!("cannot list it at {}: {reason}", self.access.store.url);
            let response = connection.send(&self.access, &request).await;
            let response = response.and_then(HttpResponse::require_success).map_err(failed)?;
            let page = parse_page(&response.text(), self.lists_versions).map_err(failed)?;
            let identify = |entry: &ListEntry| (entry.key.clone(), entry.version.id.clone());
            let listed: BTreeSet<_> = page.entries.iter().map(identify).collect();
            let content = if listed.is_empty() { from } else { format!("{listed:?}") };
            if !self.seen_pages.insert(digest::md5(content.as_bytes())) && page.next_query.is_some()
            {
                return Err(failed("the store repeats a page".to_owned()));
            }
            let is_new = |entry: &ListEntry| !self.last_page.contains(&identify(entry));
            self.entries = page.entries.into_iter().filter(is_new).collect();
            self.last_page = listed;
            self.next_query = page.next_query;
        }
        Ok(())
    }
}

/// The versions of a key in both stores, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyPair {
    pub key: String,
    pub source: Vec<ListedVersion>,
    pub target: Vec<ListedVersion>,
}

enum SourceKeys<'a> {
    Store(Box<(Listing, S3Connection)>),
    Files(FileKeys<'a>),
}

/// Walks through two buckets.
///
/// The source may list out of order: SeaweedFS has `a/b` before `a-b`. Such a key comes twice: first without versions of
/// the source, then with them.
pub struct Comparison<'a> {
    source: SourceKeys<'a>,
    target: Option<(Listing, S3Connection)>,
    next_source: Option<(String, Vec<ListedVersion>)>,
    next_target: Option<(String, Vec<ListedVersion>)>,
    /// The last key of the target that was paired or passed.
    passed_key: String,
}

impl<'a> Comparison<'a> {
    /// Without a target, all objects are new.
    pub fn new(
        source: &'a ObjectSource,
        target: Option<&S3Bucket>,
        lists_versions: bool,
    ) -> Result<Self, String> {
        let open = |it: &S3Bucket| {
            let listing = Listing::new(it, lists_versions).with_prefix(source.prefix());
            (listing, S3Connection::new(&it.store))
        };
        let source = match source {
            ObjectSource::Store(bucket) => SourceKeys::Store(open(bucket).into()),
            ObjectSource::Files(bucket) => SourceKeys::Files(bucket.list_keys()?),
        };
        let target = target.map(open);
        Ok(Self { source, target, next_source: None, next_target: None, passed_key: String::new() })
    }

    pub async fn next_pair(&mut self) -> Result<Option<KeyPair>, String> {
        if self.next_source.is_none() {
            self.next_source = match &mut self.source {
                SourceKeys::Store(store) => store.0.next_key(&mut store.1).await?,
                SourceKeys::Files(keys) => keys.next().transpose()?,
            };
        }
        if let (None, Some((listing, connection))) = (&self.next_target, &mut self.target) {
            self.next_target = listing.next_key(connection).await?;
        }
        let source_key = self.next_source.as_ref().map(|(key, _)| key);
        let is_due = |(key, _): &mut (String, _)| source_key.is_none_or(|source| *key <= *source);
        if let Some((key, target)) = self.next_target.take_if(is_due) {
            let source = self.next_source.take_if(|(other, _)| *other == key);
            self.passed_key.clone_from(&key);
            return Ok(Some(KeyPair { key, source: source.unwrap_or_default().1, target }));
        }
        let Some((key, source)) = self.next_source.take() else { return Ok(None) };
        let target = match &mut self.target {
            Some((listing, connection)) if key <= self.passed_key => {
                let lookup = Listing::new(&listing.access, listing.lists_versions);
                lookup.look_up(connection, &key).await?
            }
            Some(_) | None => Vec::new(),
        };
        Ok(Some(KeyPair { key, source, target }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{
        S3Store,
        tests::{response_with_body, start_server},
    };

    fn build_page(keys: &[&str], rest: &str) -> &'static str {
        let lines: String =
            keys.iter().map(|key| format!("<Contents><Key>{key}</Key></Contents>")).collect();
        response_with_body(&format!("<ListBucketResult>{lines}{rest}</ListBucketResult>"))
    }

    fn serve_pages(pages: Vec<&'static str>) -> (S3Bucket, std::thread::JoinHandle<Vec<String>>) {
        let (addr, server) = start_server(vec![pages]);
        (S3Store::resolve(&addr.to_string(), "").unwrap().bucket("b"), server)
    }

    /// Each key, with the number of its versions in the source and in the target.
    fn compare_buckets(
        source: &S3Bucket,
        target: Option<&S3Bucket>,
    ) -> Result<Vec<String>, String> {
        let source = ObjectSource::Store(source.clone().into());
        let mut comparison = Comparison::new(&source, target, false)?;
        let mut lines = Vec::new();
        while let Some(pair) = smol::block_on(comparison.next_pair())? {
            lines.push(format!("{} {}{}", pair.key, pair.source.len(), pair.target.len()));
        }
        Ok(lines)
    }

    const TRUNCATED: &str = "<IsTruncated>true</IsTruncated>";

    #[test]
    fn truncated_page_without_a_token_continues_after_its_last_key() {
        let pages = vec![build_page(&["a", "b"], TRUNCATED), build_page(&["b", "c"], "")];
        let (source, server) = serve_pages(pages);
        assert_eq!(compare_buckets(&source, None).unwrap(), ["a 10", "b 10", "c 10"]);
        assert!(server.join().unwrap()[1].contains("&start-after=b&marker=b "));
    }

    #[test]
    fn endless_or_cut_listing_is_an_error() {
        let token = |n| format!("{TRUNCATED}<NextContinuationToken>{n}</NextContinuationToken>");
        for pages in [
            vec![build_page(&["a"], &token(1)), build_page(&["a"], &token(2))],
            vec![build_page(&[], &token(1)); 3],
            vec![build_page(&[], TRUNCATED)],
            vec![response_with_body("<html></html>")],
        ] {
            assert!(compare_buckets(&serve_pages(pages).0, None).is_err());
        }
    }

    #[test]
    fn key_out_of_order_is_looked_up_in_the_target() {
        let (source, _) = serve_pages(vec![build_page(&["a/b", "a-b"], "")]);
        let (target, _) =
            serve_pages(vec![build_page(&["a-b", "a/b"], ""), build_page(&["a-b"], "")]);
        assert_eq!(
            compare_buckets(&source, Some(&target)).unwrap(),
            ["a-b 01", "a/b 11", "a-b 11"]
        );
    }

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
}
