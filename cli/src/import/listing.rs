//! Compares the objects of two buckets.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, VecDeque},
    fmt,
    rc::Rc,
};

use mews_core::{s3::date, time::Timestamp};
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use super::object;
use crate::client::{HttpResponse, S3Bucket, S3Connection, S3Request, uri_encode};

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    pub key: String,
    pub size: u64,
    /// Without quotes.
    pub etag: String,
    pub modified: Timestamp,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListPageXml {
    #[serde(default)]
    contents: Vec<ObjectXml>,
    #[serde(default)]
    is_truncated: bool,
    next_continuation_token: Option<String>,
    encoding_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ObjectXml {
    key: String,
    #[serde(default)]
    size: u64,
    #[serde(rename = "ETag", default)]
    etag: String,
    last_modified: String,
}

fn parse_page(text: &str) -> Result<ListPageXml, String> {
    let mut page: ListPageXml = quick_xml::de::from_str(text).map_err(|error| error.to_string())?;
    if page.encoding_type.as_deref() == Some("url") {
        for line in &mut page.contents {
            // Some stores encode a space as a plus sign, and all encode a plus sign.
            let key = line.key.replace('+', " ");
            line.key = percent_decode_str(&key).decode_utf8().map_err(|e| e.to_string())?.into();
        }
    }
    Ok(page)
}

impl TryFrom<ObjectXml> for ListedObject {
    type Error = String;

    fn try_from(line: ObjectXml) -> Result<Self, String> {
        let modified = date::parse_iso8601(line.last_modified.as_bytes());
        let modified = modified.ok_or_else(|| format!("invalid time {}", line.last_modified))?;
        let etag = line.etag.trim_matches('"').to_owned();
        Ok(Self { key: line.key, size: line.size, etag, modified })
    }
}

/// The objects of a bucket, page by page.
pub struct Listing {
    access: S3Bucket,
    connection: S3Connection,
    entries: VecDeque<ListedObject>,
    /// The query of the next page; `None` after the last one.
    next_query: Option<String>,
}

impl Listing {
    /// Begins after this key.
    pub fn new(access: &S3Bucket, after: Option<&str>) -> Self {
        let after = after.map(|key| format!("&start-after={}", uri_encode(key, false)));
        Self {
            access: access.clone(),
            connection: S3Connection::new(&access.store),
            entries: VecDeque::new(),
            next_query: Some(after.unwrap_or_default()),
        }
    }

    async fn next(&mut self) -> Result<Option<ListedObject>, String> {
        while self.entries.is_empty() {
            let Some(from) = self.next_query.take() else { return Ok(None) };
            let request = S3Request::bucket("GET")
                .query(format!("list-type=2&encoding-type=url&max-keys=1000{from}"));
            let failed = |reason| format!("cannot list bucket {}: {reason}", self.access.name);
            let response = self.connection.send(&self.access, &request).await;
            let response = response.and_then(HttpResponse::require_success).map_err(failed)?;
            let page = parse_page(&response.text()).map_err(failed)?;
            for line in page.contents {
                self.entries.push_back(ListedObject::try_from(line).map_err(failed)?);
            }
            let token = page.next_continuation_token.filter(|_| page.is_truncated);
            self.next_query =
                token.map(|token| format!("&continuation-token={}", uri_encode(&token, false)));
        }
        Ok(self.entries.pop_front())
    }

    /// Whether the entity tag of an encrypted object says nothing about its content.
    async fn has_opaque_etag(&mut self, key: &str) -> Result<bool, String> {
        let request = S3Request::object("HEAD", key);
        let response = self.connection.send(&self.access, &request).await?;
        Ok(response.is_success() && object::has_opaque_etag(&response))
    }
}

/// The clocks of two stores may differ, and some stores round times to seconds.
const CLOCK_SLACK_MS: u64 = 2000;

/// How an object of the source relates to the cluster's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectDiff {
    Same,
    /// The cluster lacks it.
    New,
    /// It has changed since its copy. The entity tag is that of the copy.
    Changed(String),
    /// The cluster has another object, which is newer: somebody has written it there.
    NewerInTarget,
}

/// Compares an object with the cluster's. An equal entity tag means equal content, but the metadata may have changed
/// since.
pub fn compare_objects(source: &ListedObject, target: Option<&ListedObject>) -> ObjectDiff {
    let Some(target) = target else { return ObjectDiff::New };
    let (ours, theirs) = (source.modified.0, target.modified.0);
    if source.size == target.size && source.etag == target.etag {
        let is_later = ours > theirs.saturating_add(CLOCK_SLACK_MS);
        return if is_later { ObjectDiff::Changed(target.etag.clone()) } else { ObjectDiff::Same };
    }
    if ours.saturating_add(CLOCK_SLACK_MS) >= theirs {
        return ObjectDiff::Changed(target.etag.clone());
    }
    // The ETag of a copy differs if it needed other part sizes.
    let has_parts = source.etag.contains('-') || target.etag.contains('-');
    if source.size == target.size && has_parts {
        ObjectDiff::Same
    } else {
        ObjectDiff::NewerInTarget
    }
}

/// An object to copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyItem {
    pub entry: ListedObject,
    /// The entity tag of the object that it replaces.
    pub replaces: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiffCounts {
    pub same: u64,
    pub to_copy: u64,
    pub bytes: u64,
    /// Objects only in the cluster.
    pub only_in_target: KeySample,
    /// Objects that are newer in the cluster.
    pub newer: KeySample,
}

const SAMPLE_KEYS_MAX: usize = 10;

/// The number of some objects, and the first of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySample {
    pub count: u64,
    keys: Vec<String>,
}

impl KeySample {
    fn add(&mut self, key: String) {
        self.count += 1;
        if self.keys.len() < SAMPLE_KEYS_MAX {
            self.keys.push(key);
        }
    }
}

impl fmt::Display for KeySample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more = if self.count > SAMPLE_KEYS_MAX as u64 { ", ..." } else { "" };
        write!(f, "{}{more}", self.keys.join(", "))
    }
}

/// Bounds the target's objects that are kept because the source may list them out of order: 3 MB.
const SKIPPED_MAX: usize = 1000;

/// Walks through two buckets, both sorted by key.
pub struct Comparison {
    source: Listing,
    target: Option<Listing>,
    /// The next object of the target.
    next_target: Option<ListedObject>,
    /// The last objects of the target that the source did not have in their place. SeaweedFS lists `a/b` before `a-b`.
    skipped: BTreeMap<String, ListedObject>,
    /// Whether objects that are newer in the cluster are replaced, too.
    overwrites: bool,
    pub counts: DiffCounts,
}

impl Comparison {
    /// Compares the objects after a key. Without a target, all are new.
    pub fn new(
        source: &S3Bucket,
        target: Option<&S3Bucket>,
        after: Option<&str>,
        overwrites: bool,
    ) -> Self {
        Self {
            source: Listing::new(source, after),
            target: target.map(|target| Listing::new(target, after)),
            next_target: None,
            skipped: BTreeMap::new(),
            overwrites,
            counts: DiffCounts::default(),
        }
    }

    /// The next object to copy.
    pub async fn next(&mut self) -> Result<Option<CopyItem>, String> {
        while let Some(entry) = self.source.next().await? {
            let existing = self.find_in_target(&entry.key).await?;
            let mut verdict = compare_objects(&entry, existing.as_ref());
            let is_alike = existing.as_ref().is_some_and(|existing| existing.size == entry.size);
            if verdict == ObjectDiff::NewerInTarget
                && is_alike
                && self.source.has_opaque_etag(&entry.key).await?
            {
                verdict = ObjectDiff::Same;
            }
            let replaces = match verdict {
                ObjectDiff::Same => {
                    self.counts.same += 1;
                    continue;
                }
                ObjectDiff::New => None,
                ObjectDiff::Changed(etag) => Some(etag),
                ObjectDiff::NewerInTarget if self.overwrites => {
                    existing.map(|existing| existing.etag)
                }
                ObjectDiff::NewerInTarget => {
                    self.counts.newer.add(entry.key);
                    continue;
                }
            };
            self.counts.to_copy += 1;
            self.counts.bytes += entry.size;
            return Ok(Some(CopyItem { entry, replaces }));
        }
        while self.peek_target().await?.is_some() {
            self.skip_target();
        }
        std::mem::take(&mut self.skipped)
            .into_keys()
            .for_each(|key| self.counts.only_in_target.add(key));
        Ok(None)
    }

    /// The target's object with this key.
    async fn find_in_target(&mut self, key: &str) -> Result<Option<ListedObject>, String> {
        if let Some(existing) = self.skipped.remove(key) {
            return Ok(Some(existing));
        }
        while let Some(existing) = self.peek_target().await? {
            match existing.key.as_str().cmp(key) {
                Ordering::Less => self.skip_target(),
                Ordering::Equal => return Ok(self.next_target.take()),
                Ordering::Greater => return Ok(None),
            }
        }
        Ok(None)
    }

    /// The source lacks the next object of the target.
    fn skip_target(&mut self) {
        if let Some(existing) = self.next_target.take() {
            self.skipped.insert(existing.key.clone(), existing);
        }
        if self.skipped.len() > SKIPPED_MAX
            && let Some((key, _)) = self.skipped.pop_first()
        {
            self.counts.only_in_target.add(key);
        }
    }

    async fn peek_target(&mut self) -> Result<Option<&ListedObject>, String> {
        if let (None, Some(target)) = (&self.next_target, &mut self.target) {
            self.next_target = target.next().await?;
        }
        Ok(self.next_target.as_ref())
    }
}

/// The objects of a bucket, and where they go.
pub struct BucketPair {
    /// The display name.
    pub name: String,
    pub source: S3Bucket,
    pub target: S3Bucket,
    /// Whether the target accepts retention and legal holds.
    pub has_object_lock: bool,
}

/// An object to copy, with its buckets.
pub type CopyTask = (Rc<BucketPair>, CopyItem);

#[cfg(test)]
mod tests {
    use super::*;

    fn listed_object(etag: &str, size: u64, seconds: u64) -> ListedObject {
        let modified = Timestamp(seconds * 1000);
        ListedObject { key: "k".to_owned(), size, etag: etag.to_owned(), modified }
    }

    #[test]
    fn only_differences_are_copied_and_newer_objects_are_kept() {
        let source = listed_object("a", 5, 100);
        let changed = || ObjectDiff::Changed("b".to_owned());
        for (there, verdict) in [
            (None, ObjectDiff::New),
            (Some(listed_object("a", 5, 200)), ObjectDiff::Same),
            (Some(listed_object("a", 5, 99)), ObjectDiff::Same),
            (Some(listed_object("a", 5, 50)), ObjectDiff::Changed("a".to_owned())),
            (Some(listed_object("b", 5, 50)), changed()),
            (Some(listed_object("b", 5, 101)), changed()),
            (Some(listed_object("b", 5, 200)), ObjectDiff::NewerInTarget),
            (Some(listed_object("b-2", 5, 200)), ObjectDiff::Same),
            (Some(listed_object("b-2", 6, 200)), ObjectDiff::NewerInTarget),
        ] {
            assert_eq!(compare_objects(&source, there.as_ref()), verdict, "{there:?}");
        }
    }

    #[test]
    fn keys_are_decoded_if_the_store_encodes_them() {
        let text = |kind: &str| {
            format!(
                "<?xml version=\"1.0\"?><ListBucketResult xmlns=\"x\"><Name>b</Name>{kind}<IsTruncated>true</IsTruncated>\
                 <NextContinuationToken>t</NextContinuationToken><Contents><Key>a%2Bb+c%0A</Key><Size>3</Size>\
                 <ETag>&quot;e&quot;</ETag><LastModified>2026-12-24T06:42:24.660Z</LastModified></Contents>\
                 <Contents><Key>z</Key><LastModified>2026-12-24T06:42:24Z</LastModified></Contents></ListBucketResult>"
            )
        };
        let page = parse_page(&text("<EncodingType>url</EncodingType>")).expect("a page");
        assert!(page.is_truncated && page.next_continuation_token.as_deref() == Some("t"));
        let entries: Vec<ListedObject> =
            page.contents.into_iter().map(|line| line.try_into().expect("an object")).collect();
        assert_eq!((&*entries[0].key, &*entries[0].etag, entries[0].size), ("a+b c\n", "e", 3));
        assert_eq!(entries.len(), 2);
        assert_eq!(parse_page(&text("")).expect("a page").contents[0].key, "a%2Bb+c%0A");
    }
}
