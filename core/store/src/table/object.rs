//! Object rows: the current version of a key. The last writer wins: the row with the greatest [`Place`].

use std::collections::BTreeMap;

use mews_base::{
    checksum::Checksum,
    id::{Position, VersionId},
    time::{Stamp, Timestamp},
};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{IgnoredAny, MapAccess, Visitor},
};

use super::{access::Lww, key, lock::Lock, public::Acl, upload::ManifestRow};
use crate::{StoreError, Table};

/// The value of a row in [`Table::Object`].
///
/// Its size does not depend on the object's: payload, block list and part list are rows of their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRow {
    /// Its version id, which includes the time of the write.
    #[serde(rename = "v")]
    pub version: VersionId,
    #[serde(rename = "c")]
    pub content: Content,
    /// Only in a copy of an object onto itself: the version that it replaces. See [`ObjectRow::place`].
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub base: Option<VersionId>,
    /// Only in a conditional write among several replicas, and in copies of it onto itself.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<Behind>,
    /// Tags and ACL, which change without a new version.
    #[serde(rename = "m", default, skip_serializing_if = "Marks::is_unset")]
    pub marks: Marks,
    /// In a bucket with versioning: where this version is kept when another one replaces it. See
    /// [`ObjectRow::kept`].
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<Slot>,
    /// Only the row that keeps the version has its present lock.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<Lock>,
    /// When the version was written, if its id has another time. See [`ObjectRow::ordered`].
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub late: Option<Stamp>,
}

/// The kind of version row that keeps a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Slot {
    /// The null version, written while versioning was suspended, or before it was enabled. There is one at most.
    #[serde(rename = "n")]
    Null,
    /// A version with an id.
    #[serde(rename = "i")]
    Id,
}

/// The *place* (position in the write order) of a conditional write: directly after the version on which its condition
/// held. So every concurrent write replaces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Behind {
    /// The place of that version, or later.
    #[serde(rename = "a")]
    at: VersionId,
    #[serde(rename = "b")]
    ballot: VersionId,
    /// That version; `None` if there was none.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    onto: Option<VersionId>,
    /// Identifies the client's request, retries included.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    request: Option<u64>,
    /// See [`ObjectRow::leaves_none`].
    #[serde(rename = "l", default, skip_serializing_if = "std::ops::Not::not")]
    last: bool,
}

impl Behind {
    fn new(base: Option<&ObjectRow>, ballot: VersionId, oldest: Timestamp) -> Self {
        let oldest = VersionId::new(Stamp::from_wall(oldest), [0; 8]);
        let at = base.map_or(oldest, |base| base.place().at.max(oldest));
        Self { at, ballot, onto: base.map(|base| base.version), request: None, last: false }
    }
}

/// The parts of an object that can change while its version stays. Each is a register, so that concurrent changes of
/// two of them are both kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks {
    #[serde(rename = "t", default, skip_serializing_if = "Lww::is_unset")]
    pub tags: Lww<Tags>,
    #[serde(rename = "a", default, skip_serializing_if = "Lww::is_unset")]
    pub acl: Lww<Acl>,
}

pub type Tags = BTreeMap<String, String>;

/// The values of [`Marks`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MarkValues {
    pub tags: Tags,
    pub acl: Acl,
}

impl From<Tags> for MarkValues {
    fn from(tags: Tags) -> Self {
        Self { tags, ..Self::default() }
    }
}

impl Marks {
    /// The marks of an object that is stored with these values.
    pub fn new(at: Stamp, values: MarkValues) -> Self {
        Self { tags: Lww::initial(at, values.tags), acl: Lww::initial(at, values.acl) }
    }

    pub fn set(&mut self, values: MarkValues, now: Timestamp) {
        self.tags.set(values.tags, now);
        self.acl.set(values.acl, now);
    }

    /// The time of the last change.
    pub fn changed(&self) -> Stamp {
        self.tags.at.max(self.acl.at)
    }

    fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// The later value of each.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self { tags: self.tags.merge(other.tags), acl: self.acl.merge(other.acl) }
    }
}

/// The *place* of a row in the order of a key's writes. The greatest place wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// Whether the row keeps a version that only a quorum of the replicas can delete ([`Lock::ballot`]). So the tombstone
    /// of a node that does not know of the bucket's object lock never wins.
    is_protected: bool,
    at: VersionId,
    /// The ballot of a conditional write. `None` is less than any.
    ballot: Option<VersionId>,
    /// The version of a copy onto itself, or the ballot of the last change of the lock. `None` is less than any.
    copy: Option<VersionId>,
}

impl Place {
    /// The place of an ordinary write.
    pub fn of(version: VersionId) -> Self {
        Self { is_protected: false, at: version, ballot: None, copy: None }
    }

    /// The time that decides between ordinary writes.
    pub fn stamp(self) -> Stamp {
        self.ballot.map_or(self.at.stamp(), |ballot| ballot.stamp().max(self.at.stamp()))
    }

    /// Whether both belong to the same write: its own place, or that of a copy of it onto itself.
    pub fn is_beside(self, other: Self) -> bool {
        (self.is_protected, self.at, self.ballot) == (other.is_protected, other.at, other.ballot)
    }
}

impl ObjectRow {
    /// The row of an ordinary write.
    pub fn new(version: VersionId, content: Content) -> Self {
        let (base, behind, slot, lock, late) = (None, None, None, None, None);
        Self { version, content, base, behind, marks: Marks::default(), slot, lock, late }
    }

    /// The row of a conditional write whose condition holds on `base`.
    ///
    /// Its place is no older than `oldest`, which must be half of a tombstone's life ago: later than a tombstone that some
    /// replica has not collected yet, and earlier than every plain write in flight.
    pub fn conditional(
        version: VersionId,
        content: Content,
        base: Option<&Self>,
        ballot: VersionId,
        oldest: Timestamp,
    ) -> Self {
        Self { behind: Some(Behind::new(base, ballot, oldest)), ..Self::new(version, content) }
    }

    /// Gives a conditional write in a bucket with versioning an id directly after that of `base`. So the ids of versions
    /// have the order of their places: a plain write that replaces this one has a later id, too.
    #[must_use]
    pub fn ordered(self, base: Option<&Self>) -> Self {
        let Some(Behind { at, .. }) = self.behind else { return self };
        let version = base.map_or(at, |base| base.version.max(at)).next(self.version);
        Self { version, late: Some(self.version.stamp()), ..self }
    }

    /// Has no effect on a plain write.
    #[must_use]
    pub fn by_request(self, request: Option<u64>) -> Self {
        Self { behind: self.behind.map(|behind| Behind { request, ..behind }), ..self }
    }

    /// The tombstone that replaces `base`, the last version of an object in a bucket with versioning, after its deletion
    /// by id.
    pub fn last_deleted(base: Option<&Self>, ballot: VersionId, oldest: Timestamp) -> Self {
        let row = Self::conditional(ballot, Content::Deleted, base, ballot, oldest);
        Self { behind: row.behind.map(|behind| Behind { last: true, ..behind }), ..row }
    }

    /// Whether this tombstone replaces an object's last version. It is no version itself, and deletes only that one.
    pub fn leaves_none(&self) -> bool {
        self.behind.is_some_and(|behind| behind.last)
    }

    /// Whether this is an older version that is current again, because the one after it was deleted.
    pub fn is_restored(&self) -> bool {
        self.behind.is_some_and(|behind| self.version < behind.at)
    }

    /// Records the request of a conditional write that a single replica has checked. No other write comes in between.
    #[must_use]
    pub fn checked_for(self, request: Option<u64>) -> Self {
        let at = self.place().at;
        let behind =
            |request| Behind { at, ballot: at, onto: None, request: Some(request), last: false };
        Self { behind: request.map(behind).or(self.behind), ..self }
    }

    /// Whether this is a conditional write, and no copy of one.
    pub fn is_conditional(&self) -> bool {
        self.behind.is_some() && self.base.is_none()
    }

    pub fn ballot(&self) -> Option<VersionId> {
        self.behind.map(|behind| behind.ballot).max(self.lock.and_then(|lock| lock.ballot))
    }

    /// The version on which the condition of a conditional write held.
    pub fn onto(&self) -> Option<VersionId> {
        self.behind.and_then(|behind| behind.onto)
    }

    /// The request of a conditional write.
    pub fn request(&self) -> Option<u64> {
        self.behind.and_then(|behind| behind.request)
    }

    /// The same conditional write, or change of a lock, under a later ballot.
    #[must_use]
    pub fn with_ballot(self, ballot: VersionId, oldest: Timestamp) -> Self {
        if let Some(lock @ Lock { ballot: Some(_), .. }) = self.lock {
            return Self { lock: Some(Lock { ballot: Some(ballot), ..lock }), ..self };
        }
        let behind = self.behind.map(|behind| Behind {
            at: behind.at.max(Behind::new(None, ballot, oldest).at),
            ballot,
            ..behind
        });
        Self { behind, ..self }
    }

    /// The row of a copy of `source` onto itself, with the marks of `source`. Its place is directly after that of
    /// `source`. So it never replaces a write unknown to the copy, because every such write is later than `source`.
    pub fn copy_of(source: &Self, version: VersionId, content: Content) -> Self {
        let Self { behind, ref marks, slot, .. } = *source;
        let base = Some(source.place().at);
        Self { version, content, base, behind, marks: marks.clone(), slot, lock: None, late: None }
    }

    /// The row that keeps this version beside the object row, and its key. `is_versioned` says whether a bucket with
    /// versioning has replaced a row without a [`Slot`]: that one was its null version. `None` if the version is lost
    /// when another one replaces it.
    pub fn kept(&self, row_key: &[u8], is_versioned: bool) -> Option<(Vec<u8>, Self)> {
        if key::is_version(row_key) || self.leaves_none() {
            return None;
        }
        let slot = self.slot.or_else(|| is_versioned.then_some(Slot::Null))?;
        let id = (slot == Slot::Id).then_some(self.version);
        let content = match (&self.content, self.slot) {
            (Content::Deleted, Some(_)) => Content::Marker,
            (content, _) => content.clone(),
        };
        let protected = |lock: Lock| Lock { ballot: lock.ballot.or(Some(self.version)), ..lock };
        let lock = self.lock.map(protected);
        let kept = Self { content, slot: Some(slot), lock, ..self.clone() };
        // The place of a version with an id only matters in the object row.
        let kept = if id.is_some() { Self { base: None, behind: None, ..kept } } else { kept };
        Some((key::version(row_key, id), kept))
    }

    /// Whether the rows differ in their marks and locks at most.
    pub fn is_same_version(&self, other: &Self) -> bool {
        let Self { version, content, base, behind, marks: _, slot: _, lock: _, late: _ } = self;
        (version, content, base, behind)
            == (&other.version, &other.content, &other.base, &other.behind)
    }

    /// When the version was written, as shown to users.
    pub fn written(&self) -> Timestamp {
        self.late.unwrap_or(self.version.stamp()).wall()
    }

    /// When the row was written. An ordinary write with a later stamp replaces it. An older version that is current again
    /// has the place of the one that it followed.
    pub fn stamp(&self) -> Stamp {
        self.place().stamp().max(self.version.stamp()).max(self.late.unwrap_or_default())
    }

    /// When the row was written or last changed.
    pub fn changed(&self) -> Stamp {
        let locked = self.lock.and_then(|lock| lock.ballot).map_or(Stamp(0), VersionId::stamp);
        self.stamp().max(self.marks.changed()).max(locked)
    }

    /// Orders the versions of an object. That is their ID, except for a conditional write or a copy from before versioning:
    /// its place is earlier, so a version with an earlier ID may have replaced it.
    pub fn rank(&self) -> VersionId {
        if self.slot == Some(Slot::Id) || self.late.is_some() {
            return self.version;
        }
        self.version.min(self.place().at.next(self.version))
    }

    pub fn place(&self) -> Place {
        let at = self.base.or(self.behind.map(|behind| behind.at)).unwrap_or(self.version);
        let ballot = self.behind.map(|behind| behind.ballot);
        let locked = self.lock.and_then(|lock| lock.ballot);
        let copy = self.base.map(|_| self.version).max(locked);
        Place { is_protected: locked.is_some(), at, ballot, copy }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// A tombstone.
    #[serde(rename = "d")]
    Deleted,
    /// A delete marker among the versions of an object. The object row has [`Content::Deleted`] in its place.
    #[serde(rename = "m")]
    Marker,
    /// Bytes in a row of [`Table::Inline`].
    #[serde(rename = "i")]
    Inline(Meta),
    /// Blocks, listed in [`Table::BlockList`].
    #[serde(rename = "b")]
    Blocks(Meta, Data),
    /// Parts, listed in the manifest of their upload.
    #[serde(rename = "p")]
    Parts(Meta, Parts),
}

/// An object's properties in S3, beside its bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    #[serde(rename = "s")]
    pub size: u64,
    /// The entity tag, without quotes.
    #[serde(rename = "e")]
    pub etag: String,
    /// Stored header fields, `x-amz-meta-*` included: names in lower case, values as sent.
    #[serde(rename = "h", default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, serde_bytes::ByteBuf)>,
    /// The additional checksum, if one was requested or computed.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<Checksum>,
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub sse: Option<Sse>,
}

/// The server-side encryption of an object, or of the parts of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sse {
    #[serde(rename = "k")]
    pub key: SseKey,
    /// Parts have salts of their own.
    #[serde(rename = "s", with = "serde_bytes")]
    pub salt: [u8; 16],
}

/// Which key encrypts the data. The keys themselves are never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SseKey {
    /// A client's key with this check value.
    #[serde(rename = "c", with = "serde_bytes")]
    Customer([u8; 16]),
    /// The key of the cluster with this ID.
    #[serde(rename = "s", with = "serde_bytes")]
    Cluster([u8; 8]),
}

/// Where an object's blocks are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Data {
    /// The id of the block list. Not the row's version: a writer that finds a newer row takes a new version and keeps
    /// its blocks.
    #[serde(rename = "d")]
    pub data: VersionId,
    /// Length in bytes of the longest block. The block that holds an offset begins less than this before it.
    #[serde(rename = "m")]
    pub block_max: u32,
}

/// Where a multipart object's parts are listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parts {
    /// The upload that has the manifest.
    #[serde(rename = "u")]
    pub upload: VersionId,
    /// Number of parts.
    #[serde(rename = "n")]
    pub count: u16,
    /// The offset in the object at which each page of the manifest begins.
    #[serde(rename = "o")]
    pub pages: Vec<u64>,
    /// The version made by the completion that wrote the manifest, as its pages say. `None` in rows of earlier
    /// releases.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub completion: Option<VersionId>,
    /// Whether the keys of the pages end with the completion, so that no other one replaces them. Below level 3, all
    /// completions of an upload share their keys.
    #[serde(rename = "k", default, skip_serializing_if = "std::ops::Not::not")]
    pub has_own_pages: bool,
}

impl Parts {
    /// The key of a page of the manifest.
    pub fn page_key(&self, position: Position, page: u16) -> Vec<u8> {
        match self.completion.filter(|_| self.has_own_pages) {
            Some(completion) => key::completion_page(position, self.upload, page, completion),
            None => key::manifest(position, self.upload, page),
        }
    }

    /// The keys of all pages of the manifest.
    pub fn page_keys(&self, position: Position) -> impl Iterator<Item = Vec<u8>> {
        (0..).take(self.pages.len()).map(move |page| self.page_key(position, page))
    }

    /// Records the completion that writes these pages, here and in them. Returns the encoded pages with their keys.
    pub fn mark_completion(
        &mut self,
        position: Position,
        completion: VersionId,
        pages: &[ManifestRow],
    ) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.completion = Some(completion);
        let encode = |page: &ManifestRow| {
            super::encode(&ManifestRow { completion: self.completion, ..page.clone() })
        };
        self.page_keys(position).zip(pages.iter().map(encode)).collect()
    }
}

impl Content {
    /// `None` for a tombstone or a delete marker.
    pub fn meta(&self) -> Option<&Meta> {
        match self {
            Self::Deleted | Self::Marker => None,
            Self::Inline(meta) | Self::Blocks(meta, _) | Self::Parts(meta, _) => Some(meta),
        }
    }
}

/// Whether an encoded row is an object or a delete marker, and not a tombstone. Decodes only the content's kind.
///
/// # Errors
/// [`StoreError::Damaged`] if the row does not decode.
pub fn is_live(encoded: &[u8]) -> Result<bool, StoreError> {
    // Nearly all rows begin with their version and content, encoded like this. Listings look at each row.
    if let [super::ROW_VERSION, 0xa0..=0xb7, 0x61, b'v', 0x50, rest @ ..] = encoded
        && let Some([0x61, b'c', 0xa1, ..]) = rest.get(size_of::<VersionId>()..)
    {
        return Ok(true);
    }
    super::decode(Table::Object, encoded).map(|Peek { content: Kind(live) }| live)
}

/// An [`ObjectRow`] of which only the kind of its content is decoded.
#[derive(Deserialize)]
struct Peek {
    #[serde(rename = "c")]
    content: Kind,
}

/// Whether the content is live. A variant without fields is encoded as its name, the others as a map with it as the
/// key.
struct Kind(bool);

impl<'de> Deserialize<'de> for Kind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(KindVisitor)
    }
}

struct KindVisitor;

impl<'de> Visitor<'de> for KindVisitor {
    type Value = Kind;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the content of an object")
    }

    fn visit_str<E: serde::de::Error>(self, name: &str) -> Result<Kind, E> {
        match name {
            "d" => Ok(Kind(false)),
            "m" => Ok(Kind(true)),
            other => Err(E::unknown_variant(other, &["d", "m"])),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Kind, A::Error> {
        while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(Kind(true))
    }
}
