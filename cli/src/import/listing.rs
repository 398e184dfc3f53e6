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

use super::{
    inventory::Access,
    object,
    store::{Connection, Request},
};
use crate::doctor::session::encoded;

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub key: String,
    pub size: u64,
    /// Without quotes.
    pub etag: String,
    pub modified: Timestamp,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    #[serde(default)]
    contents: Vec<Line>,
    #[serde(default)]
    is_truncated: bool,
    next_continuation_token: Option<String>,
    encoding_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Line {
    key: String,
    #[serde(default)]
    size: u64,
    #[serde(rename = "ETag", default)]
    etag: String,
    last_modified: String,
}

fn parse(text: &str) -> Result<Page, String> {
    let mut page: Page = quick_xml::de::from_str(text).map_err(|error| error.to_string())?;
    if page.encoding_type.as_deref() == Some("url") {
        for line in &mut page.contents {
            // Some stores encode a space as a plus sign, and all encode a plus sign.
            let key = line.key.replace('+', " ");
            line.key = percent_decode_str(&key).decode_utf8().map_err(|e| e.to_string())?.into();
        }
    }
    Ok(page)
}

impl TryFrom<Line> for Entry {
    type Error = String;

    fn try_from(line: Line) -> Result<Self, String> {
        let modified = date::parse_iso8601(line.last_modified.as_bytes());
        let modified = modified.ok_or_else(|| format!("invalid time {}", line.last_modified))?;
        let etag = line.etag.trim_matches('"').to_owned();
        Ok(Self { key: line.key, size: line.size, etag, modified })
    }
}

/// The objects of a bucket, page by page.
pub struct Listing {
    access: Access,
    connection: Connection,
    entries: VecDeque<Entry>,
    /// The query of the next page; `None` after the last one.
    next: Option<String>,
}

impl Listing {
    /// Begins after this key.
    pub fn new(access: &Access, after: Option<&str>) -> Self {
        let after = after.map(|key| format!("&start-after={}", encoded(key, false)));
        Self {
            access: access.clone(),
            connection: Connection::new(&access.store),
            entries: VecDeque::new(),
            next: Some(after.unwrap_or_default()),
        }
    }

    async fn next(&mut self) -> Result<Option<Entry>, String> {
        while self.entries.is_empty() {
            let Some(from) = self.next.take() else { return Ok(None) };
            let request = Request::new("GET", &self.access.name, None)
                .query(format!("list-type=2&encoding-type=url&max-keys=1000{from}"));
            let failed = |reason| format!("cannot list bucket {}: {reason}", self.access.name);
            let answer = self.connection.ask(&self.access.store, &request).await;
            let answer = answer.and_then(|answer| answer.done()).map_err(failed)?;
            let page = parse(&answer.text()).map_err(failed)?;
            for line in page.contents {
                self.entries.push_back(Entry::try_from(line).map_err(failed)?);
            }
            let token = page.next_continuation_token.filter(|_| page.is_truncated);
            self.next =
                token.map(|token| format!("&continuation-token={}", encoded(&token, false)));
        }
        Ok(self.entries.pop_front())
    }
}

impl Listing {
    /// Whether the entity tag of an encrypted object says nothing about its content.
    async fn is_opaque(&mut self, key: &str) -> Result<bool, String> {
        let request = Request::new("HEAD", &self.access.name, Some(key));
        let answer = self.connection.ask(&self.access.store, &request).await?;
        Ok(answer.ok() && object::is_opaque(&answer))
    }
}

/// The clocks of two stores may differ, and some stores round times to seconds.
const SLACK_MS: u64 = 2000;

/// How an object of the source relates to the cluster's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Same,
    /// The cluster lacks it.
    New,
    /// It has changed since its copy. The entity tag is that of the copy.
    Changed(String),
    /// The cluster has another object, which is newer: somebody has written it there.
    Newer,
}

/// Compares an object with the cluster's. An equal entity tag means equal content, but the metadata may have changed
/// since.
pub fn judge(source: &Entry, there: Option<&Entry>) -> Verdict {
    let Some(there) = there else { return Verdict::New };
    let (ours, theirs) = (source.modified.0, there.modified.0);
    if source.size == there.size && source.etag == there.etag {
        let is_later = ours > theirs.saturating_add(SLACK_MS);
        return if is_later { Verdict::Changed(there.etag.clone()) } else { Verdict::Same };
    }
    if ours.saturating_add(SLACK_MS) >= theirs {
        return Verdict::Changed(there.etag.clone());
    }
    // The ETag of a copy differs if it needed other part sizes.
    let has_parts = source.etag.contains('-') || there.etag.contains('-');
    if source.size == there.size && has_parts { Verdict::Same } else { Verdict::Newer }
}

/// An object to copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub entry: Entry,
    /// The entity tag of the object that it replaces.
    pub replaces: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub same: u64,
    pub copied: u64,
    pub bytes: u64,
    /// Objects only in the cluster.
    pub extra: Sample,
    /// Objects that are newer in the cluster.
    pub newer: Sample,
}

const SHOWN: usize = 10;

/// The number of some objects, and the first of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    pub count: u64,
    keys: Vec<String>,
}

impl Sample {
    fn add(&mut self, key: String) {
        self.count += 1;
        if self.keys.len() < SHOWN {
            self.keys.push(key);
        }
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more = if self.count > SHOWN as u64 { ", ..." } else { "" };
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
    there: Option<Entry>,
    /// The last objects of the target that the source did not have in their place. SeaweedFS lists `a/b` before `a-b`.
    skipped: BTreeMap<String, Entry>,
    /// Whether objects that are newer in the cluster are replaced, too.
    overwrites: bool,
    pub counts: Counts,
}

impl Comparison {
    /// Compares the objects after a key. Without a target, all are new.
    pub fn new(
        source: &Access,
        target: Option<&Access>,
        after: Option<&str>,
        overwrites: bool,
    ) -> Self {
        Self {
            source: Listing::new(source, after),
            target: target.map(|target| Listing::new(target, after)),
            there: None,
            skipped: BTreeMap::new(),
            overwrites,
            counts: Counts::default(),
        }
    }

    /// The next object to copy.
    pub async fn next(&mut self) -> Result<Option<Item>, String> {
        while let Some(entry) = self.source.next().await? {
            let there = self.find(&entry.key).await?;
            let mut verdict = judge(&entry, there.as_ref());
            let is_alike = there.as_ref().is_some_and(|there| there.size == entry.size);
            if verdict == Verdict::Newer && is_alike && self.source.is_opaque(&entry.key).await? {
                verdict = Verdict::Same;
            }
            let replaces = match verdict {
                Verdict::Same => {
                    self.counts.same += 1;
                    continue;
                }
                Verdict::New => None,
                Verdict::Changed(etag) => Some(etag),
                Verdict::Newer if self.overwrites => there.map(|there| there.etag),
                Verdict::Newer => {
                    self.counts.newer.add(entry.key);
                    continue;
                }
            };
            self.counts.copied += 1;
            self.counts.bytes += entry.size;
            return Ok(Some(Item { entry, replaces }));
        }
        while self.pull().await?.is_some() {
            self.skip();
        }
        std::mem::take(&mut self.skipped).into_keys().for_each(|key| self.counts.extra.add(key));
        Ok(None)
    }

    /// The target's object with this key.
    async fn find(&mut self, key: &str) -> Result<Option<Entry>, String> {
        if let Some(there) = self.skipped.remove(key) {
            return Ok(Some(there));
        }
        while let Some(there) = self.pull().await? {
            match there.key.as_str().cmp(key) {
                Ordering::Less => self.skip(),
                Ordering::Equal => return Ok(self.there.take()),
                Ordering::Greater => return Ok(None),
            }
        }
        Ok(None)
    }

    /// The source lacks the next object of the target.
    fn skip(&mut self) {
        if let Some(there) = self.there.take() {
            self.skipped.insert(there.key.clone(), there);
        }
        if self.skipped.len() > SKIPPED_MAX
            && let Some((key, _)) = self.skipped.pop_first()
        {
            self.counts.extra.add(key);
        }
    }

    async fn pull(&mut self) -> Result<Option<&Entry>, String> {
        if let (None, Some(target)) = (&self.there, &mut self.target) {
            self.there = target.next().await?;
        }
        Ok(self.there.as_ref())
    }
}

/// The objects of a bucket, and where they go.
pub struct Pair {
    /// The display name.
    pub name: String,
    pub source: Access,
    pub target: Access,
    /// Whether the target accepts retention and legal holds.
    pub locks: bool,
}

/// An object to copy, with its buckets.
pub type Task = (Rc<Pair>, Item);

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(etag: &str, size: u64, seconds: u64) -> Entry {
        let modified = Timestamp(seconds * 1000);
        Entry { key: "k".to_owned(), size, etag: etag.to_owned(), modified }
    }

    #[test]
    fn only_differences_are_copied_and_newer_objects_are_kept() {
        let source = entry("a", 5, 100);
        let changed = || Verdict::Changed("b".to_owned());
        for (there, verdict) in [
            (None, Verdict::New),
            (Some(entry("a", 5, 200)), Verdict::Same),
            (Some(entry("a", 5, 99)), Verdict::Same),
            (Some(entry("a", 5, 50)), Verdict::Changed("a".to_owned())),
            (Some(entry("b", 5, 50)), changed()),
            (Some(entry("b", 5, 101)), changed()),
            (Some(entry("b", 5, 200)), Verdict::Newer),
            (Some(entry("b-2", 5, 200)), Verdict::Same),
            (Some(entry("b-2", 6, 200)), Verdict::Newer),
        ] {
            assert_eq!(judge(&source, there.as_ref()), verdict, "{there:?}");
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
        let page = parse(&text("<EncodingType>url</EncodingType>")).expect("a page");
        assert!(page.is_truncated && page.next_continuation_token.as_deref() == Some("t"));
        let entries: Vec<Entry> =
            page.contents.into_iter().map(|line| line.try_into().expect("an object")).collect();
        assert_eq!((&*entries[0].key, &*entries[0].etag, entries[0].size), ("a+b c\n", "e", 3));
        assert_eq!(entries.len(), 2);
        assert_eq!(parse(&text("")).expect("a page").contents[0].key, "a%2Bb+c%0A");
    }
}
