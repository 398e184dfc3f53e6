//! Copies one object from store to store. Its bytes pass through without being kept.

use std::io;

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::{
    checksum::Algorithm,
    s3::{date, digest::Hasher},
    time::Timestamp,
};

use super::{
    listing::{Item, Pair},
    parts::{self, Layout},
    progress::Progress,
    store::{Answer, Connection, Request, Store, TRIES, pause},
};
use crate::{bench::load::wall, doctor::session::encoded};

/// A larger object can only be stored in parts.
const PUT_MAX: u64 = 5 << 30;

/// How often to copy an object that changes during each copy.
const CHANGES_MAX: u32 = 5;

/// Header fields that the copy keeps, besides user metadata.
const KEPT: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-language",
    "content-type",
    "expires",
    "x-amz-website-redirect-location",
];

/// The reason for which a copy has not been made.
#[derive(Debug)]
pub enum Fault {
    /// Another try may succeed.
    Transient(String),
    /// The source has changed during the copy.
    Changed,
    Final(String),
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Self::Transient(error.to_string())
    }
}

impl Fault {
    pub fn of(what: &str, answer: &Answer) -> Self {
        let reason = format!("{what}: {}", answer.error());
        if answer.is_transient() { Self::Transient(reason) } else { Self::Final(reason) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Copied,
    /// The source does not have the object any more.
    Gone,
    /// Somebody has written another object in the cluster since the comparison.
    Kept,
}

/// The version of an object that was copied, and the entity tag of the copy.
pub struct Copy {
    pub version: (String, Option<Timestamp>),
    pub etag: String,
}

/// The result of one try: the copy, or the reason why there is none.
pub type Tried = Result<Result<Copy, Outcome>, Fault>;

/// The connections that copy one object at a time.
pub struct Copier<'a> {
    pub source: Connection,
    /// A second connection to the source, for HEAD and tags while the first one streams the body.
    pub aside: Connection,
    pub target: Connection,
    pub progress: &'a Progress,
    /// The bytes of the current object that were added to `progress`.
    pub counted: u64,
    /// Whether the source's entity tags are no MD5 sums.
    pub ignores_etags: bool,
}

/// Whether an object is encrypted such that its entity tag is no MD5.
pub fn is_opaque(found: &Answer) -> bool {
    found.header("x-amz-server-side-encryption").is_some_and(|it| it != "AES256")
        || found.header("x-amz-server-side-encryption-customer-algorithm").is_some()
}

/// The MD5 of the whole object, if its entity tag is that.
fn md5(found: &Answer) -> Option<Vec<u8>> {
    hex::decode(found.etag()).ok().filter(|md5| md5.len() == 16 && !is_opaque(found))
}

pub fn version(found: &Answer) -> (String, Option<Timestamp>) {
    (found.etag(), found.modified())
}

/// The header that protects objects which somebody writes in the cluster during the import.
pub fn condition(replaces: Option<&str>) -> (String, String) {
    match replaces {
        None => ("if-none-match".to_owned(), "*".to_owned()),
        Some(etag) => ("if-match".to_owned(), format!("\"{etag}\"")),
    }
}

impl Copier<'_> {
    /// Copies an object. Repeats that while the source changes.
    pub async fn copy(&mut self, pair: &Pair, item: &Item) -> Result<Outcome, String> {
        let (mut item, mut tried, mut changes) = (item.clone(), 0, 0);
        self.counted = 0;
        loop {
            let fault = match self.once(pair, &item).await {
                Ok(Err(outcome)) => return Ok(outcome),
                Ok(Ok(copy)) => {
                    if self.is_current(pair, &item.entry.key, &copy.version).await? {
                        return Ok(Outcome::Copied);
                    }
                    item.replaces = Some(copy.etag);
                    Fault::Changed
                }
                Err(fault) => fault,
            };
            self.forget(0);
            match fault {
                Fault::Final(reason) => return Err(reason),
                Fault::Transient(reason) if tried + 1 == TRIES => return Err(reason),
                Fault::Transient(_) => {
                    pause(tried).await;
                    tried += 1;
                }
                Fault::Changed if changes == CHANGES_MAX => {
                    return Err("it changes during each copy".to_owned());
                }
                Fault::Changed => changes += 1,
            }
        }
    }

    /// Takes back what was counted beyond the first `kept` bytes, because it will be sent again.
    pub fn forget(&mut self, kept: u64) {
        self.progress.remove(self.counted - kept);
        self.counted = kept;
    }

    async fn once(&mut self, pair: &Pair, item: &Item) -> Tried {
        let has_parts = item.entry.etag.contains('-') && item.entry.size > 0;
        if has_parts || item.entry.size > PUT_MAX {
            self.in_parts(pair, item).await
        } else {
            self.whole(pair, item).await
        }
    }

    /// Whether the source still has the version that was copied. Otherwise, a change during the copy could look older
    /// than the copy, and would be missed by the next import.
    async fn is_current(
        &mut self,
        pair: &Pair,
        key: &str,
        copied: &(String, Option<Timestamp>),
    ) -> Result<bool, String> {
        let request = Request::new("HEAD", &pair.source.name, Some(key));
        let answer = self.aside.ask(&pair.source.store, &request).await?;
        // A deleted object has no newer version.
        Ok(!answer.ok() || version(&answer) == *copied)
    }

    async fn whole(&mut self, pair: &Pair, item: &Item) -> Tried {
        let key = Some(item.entry.key.as_str());
        let get = Request::new("GET", &pair.source.name, key);
        let get = get.header("x-amz-checksum-mode", "ENABLED");
        let found = self.source.open(&pair.source.store, &get).await?;
        match found.status() {
            404 => return Ok(Err(Outcome::Gone)),
            200 => {}
            _ => return Err(Fault::of("cannot read it", &found)),
        }
        let len = found.len().ok_or_else(|| Fault::Final("it has no length".to_owned()))?;
        let mut headers = self.headers(pair, &item.entry.key, &found).await?;
        headers.extend(checksums(&found));
        let sum = md5(&found).filter(|_| !self.ignores_etags);
        // The cluster verifies the content before it stores it.
        headers.extend(sum.as_ref().map(|sum| ("content-md5".to_owned(), STANDARD.encode(sum))));
        headers.push(condition(item.replaces.as_deref()));
        let put = Request::new("PUT", &pair.target.name, key).headers(headers);
        let (answer, sent) = self.send(&pair.target.store, &put, len, sum.is_none()).await?;
        match (answer.status(), answer.code().as_str()) {
            (200, _) => {}
            (412 | 409, _) => return self.settle(pair, item, &found).await,
            (400, "BadDigest" | "InvalidDigest") => {
                return Err(Fault::Final(
                    "its content does not match its ETag. If the ETags of this store are no MD5 sums, add --ignore-etags"
                        .to_owned(),
                ));
            }
            _ => return Err(Fault::of("cannot store it", &answer)),
        }
        let etag = answer.etag();
        if sent.is_some_and(|sent| sent != etag) {
            return Err(Fault::Final(
                "it was damaged on its way. Repeat the command with --overwrite".to_owned(),
            ));
        }
        Ok(Ok(Copy { version: version(&found), etag }))
    }

    /// Decides about an object that the cluster did not have at the comparison. It may be our own copy, whose
    /// acknowledgement was lost.
    pub async fn settle(&mut self, pair: &Pair, item: &Item, found: &Answer) -> Tried {
        let request = Request::new("HEAD", &pair.target.name, Some(&item.entry.key));
        let there = self.target.ask(&pair.target.store, &request).await;
        let there = there.map_err(Fault::Transient)?;
        let is_copy = there.ok() && there.etag() == found.etag();
        if is_copy {
            return Ok(Ok(Copy { version: version(found), etag: there.etag() }));
        }
        Ok(Err(Outcome::Kept))
    }

    /// Sends the body that the source is sending. Returns the answer, and the MD5 of the body if it is wanted.
    pub async fn send(
        &mut self,
        to: &Store,
        request: &Request<'_>,
        len: u64,
        hashes: bool,
    ) -> Result<(Answer, Option<String>), Fault> {
        let mut hasher = hashes.then(|| Hasher::new(Algorithm::Md5));
        self.target.begin(to, request, len).await?;
        let mut sent = Ok(());
        while let Some(piece) = self.source.piece().await? {
            sent = self.target.write(piece).await;
            if sent.is_err() {
                // The answer tells why.
                break;
            }
            hasher.iter_mut().for_each(|hasher| hasher.update(piece));
            self.counted += piece.len() as u64;
            self.progress.add(piece.len() as u64);
        }
        let answer = self.target.finish(sent).await?;
        Ok((answer, hasher.map(|hasher| hex::encode(hasher.finish().value))))
    }

    /// The header fields of the copy.
    pub async fn headers(
        &mut self,
        pair: &Pair,
        key: &str,
        found: &Answer,
    ) -> Result<Vec<(String, String)>, Fault> {
        let mut headers = kept(found, pair.locks, wall()).map_err(Fault::Final)?;
        if found.header("x-amz-tagging-count").is_some_and(|count| count != "0") {
            let request = Request::new("GET", &pair.source.name, Some(key)).query("tagging=");
            let answer = self.aside.ask(&pair.source.store, &request).await;
            let answer = answer.map_err(Fault::Transient)?;
            if !answer.ok() {
                return Err(Fault::of("cannot read its tags", &answer));
            }
            headers.push(("x-amz-tagging".to_owned(), tags(&answer.text())?));
        }
        Ok(headers)
    }

    async fn in_parts(&mut self, pair: &Pair, item: &Item) -> Tried {
        let key = Some(item.entry.key.as_str());
        let head = Request::new("HEAD", &pair.source.name, key);
        let ask = self.aside.ask(&pair.source.store, &head).await;
        let found = ask.map_err(Fault::Transient)?;
        if found.status() == 404 {
            return Ok(Err(Outcome::Gone));
        }
        let total = found.len().filter(|_| found.ok());
        let total = total.ok_or_else(|| Fault::of("cannot read it", &found))?;
        let first = self.aside.ask(&pair.source.store, &head.query("partNumber=1")).await;
        let first = first.map_err(Fault::Transient)?;
        let layout = Layout::new(total, &found.etag(), first.len().filter(|_| first.ok()));
        parts::copy(self, pair, item, &found, layout).await
    }
}

/// The tags in a document, as a header field.
fn tags(document: &str) -> Result<String, Fault> {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Tagging {
        tag_set: TagSet,
    }
    #[derive(serde::Deserialize)]
    struct TagSet {
        #[serde(rename = "Tag", default)]
        tags: Vec<Tag>,
    }
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Tag {
        key: String,
        #[serde(default)]
        value: String,
    }
    let tagging: Tagging = quick_xml::de::from_str(document)
        .map_err(|error| Fault::Final(format!("cannot read its tags: {error}")))?;
    let pair = |tag: &Tag| format!("{}={}", encoded(&tag.key, false), encoded(&tag.value, false));
    Ok(tagging.tag_set.tags.iter().map(pair).collect::<Vec<_>>().join("&"))
}

/// The fields of the source's answer that the copy gets. `locks` tells whether it can have a retention.
fn kept(found: &Answer, locks: bool, now: Timestamp) -> Result<Vec<(String, String)>, String> {
    let until = found.header("x-amz-object-lock-retain-until-date");
    let until = until.and_then(|until| date::parse_iso8601(until.as_bytes()));
    let is_retained = locks && until.is_some_and(|until| until > now);
    let mut headers = Vec::new();
    for (name, value) in &found.0.headers {
        let value = match name.as_str() {
            // Of the upload, not of the object.
            "content-encoding" => {
                let codings = value.split(',').map(str::trim).filter(|it| *it != "aws-chunked");
                codings.collect::<Vec<_>>().join(",")
            }
            "x-amz-storage-class" if mews_core::s3::object::meta::CLASSES.contains(&&**value) => {
                value.clone()
            }
            "x-amz-object-lock-mode" | "x-amz-object-lock-retain-until-date" if is_retained => {
                value.clone()
            }
            "x-amz-object-lock-legal-hold" if locks && value == "ON" => value.clone(),
            name if KEPT.contains(&name) || name.starts_with("x-amz-meta-") => value.clone(),
            _ => continue,
        };
        if value.contains('\u{fffd}') {
            return Err(format!("its header {name} is not UTF-8"));
        }
        if !value.is_empty() {
            headers.push((name.clone(), value));
        }
    }
    Ok(headers)
}

/// The checksum of the whole object. The cluster verifies and keeps it.
fn checksums(found: &Answer) -> impl Iterator<Item = (String, String)> {
    let is_sum = |name: &str| {
        name.strip_prefix("x-amz-checksum-").is_some_and(|kind| kind != "type" && kind != "mode")
    };
    let is_whole = found.header("x-amz-checksum-type").is_none_or(|kind| kind == "FULL_OBJECT");
    let fields = found.0.headers.iter().filter(move |(name, _)| is_whole && is_sum(name));
    // The checksum of parts ends with their number.
    fields.filter(|(_, value)| !value.contains('-')).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::client::Response;

    fn answer(headers: &[(&str, &str)]) -> Answer {
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Answer(Response { headers: headers.iter().map(pair).collect(), ..Response::default() })
    }

    #[test]
    fn a_copy_keeps_the_metadata() {
        let found = answer(&[
            ("content-type", "text/plain"),
            ("content-encoding", "aws-chunked, gzip"),
            ("content-length", "5"),
            ("server", "MinIO"),
            ("x-amz-meta-a", "b"),
            ("x-amz-storage-class", "DEEP_ARCHIVE"),
            ("x-amz-object-lock-mode", "GOVERNANCE"),
            ("x-amz-object-lock-retain-until-date", "2026-12-24T00:00:00Z"),
            ("x-amz-object-lock-legal-hold", "OFF"),
        ]);
        let at = |text: &str| date::parse_iso8601(text.as_bytes()).expect("a time");
        let names = |locks, now| -> Vec<String> {
            let kept = kept(&found, locks, at(now)).expect("text");
            kept.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
        };
        let plain = ["content-type=text/plain", "content-encoding=gzip", "x-amz-meta-a=b"];
        assert_eq!(names(false, "2026-01-01T00:00:00Z"), plain);
        assert_eq!(names(true, "2027-01-01T00:00:00Z"), plain);
        assert_eq!(names(true, "2026-01-01T00:00:00Z").len(), 5);
        assert!(kept(&answer(&[("x-amz-meta-a", "\u{fffd}")]), false, Timestamp(0)).is_err());
    }

    #[test]
    fn tags_become_a_header() {
        let document = "<Tagging><TagSet><Tag><Key>a b</Key><Value>1&amp;2</Value></Tag><Tag><Key>c</Key><Value></Value></Tag></TagSet></Tagging>";
        assert!(matches!(tags(document), Ok(tags) if tags == "a%20b=1%262&c="));
    }

    #[test]
    fn only_checksums_of_the_whole_object_are_kept() {
        let count = |headers: &[(&str, &str)]| checksums(&answer(headers)).count();
        assert_eq!(count(&[("x-amz-checksum-crc32", "AAAAAA==")]), 1);
        assert_eq!(count(&[("x-amz-checksum-crc32", "AAAAAA==-2")]), 0);
        let composite = ("x-amz-checksum-type", "COMPOSITE");
        assert_eq!(count(&[("x-amz-checksum-crc32", "AAAAAA=="), composite]), 0);
    }
}
