//! Object rows: the current version of a key. The last writer wins: the row with the greatest
//! [`WriteOrder`].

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

pub use super::conditional::{CasOrder, PastWrite, VersionPlace, Vote};
use super::{access::Lww, key, lock::Lock, public::Acl, upload::ManifestRow};
use crate::{Encoded, StoreError, Table};

/// The value of a row in [`Table::Object`].
///
/// Its size does not depend on the object's: payload, block list and part list are rows of their
/// own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRow {
    /// Its version id, which includes the time of the write.
    #[serde(rename = "v")]
    pub version: VersionId,
    #[serde(rename = "c")]
    pub content: Content,
    /// Only in a copy of an object onto itself: the version that it replaces. See
    /// [`ObjectRow::write_order`].
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub copy_source: Option<VersionId>,
    /// Only in a conditional write among several replicas, and in copies of it onto itself.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub cas_order: Option<CasOrder>,
    /// Tags and ACL, which change without a new version.
    #[serde(rename = "m", default, skip_serializing_if = "MutableAttrs::is_unset")]
    pub attrs: MutableAttrs,
    /// In a bucket with versioning: where this version is kept when another one replaces it. See
    /// [`ObjectRow::to_version_row`].
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<VersionSlot>,
    /// Only the row that keeps the version has its present lock.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<Lock>,
    /// When the version was written, if its id has another time. See [`ObjectRow::with_id_after`].
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub written_at: Option<Stamp>,
    /// The time of the write, if its stamp is from a clock that is far behind, or had to follow one
    /// from a clock that was far ahead, or was chosen at the start of a long copy. It orders
    /// nothing.
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    pub date: Option<Timestamp>,
    /// Set if the proposal of this row, or of one that it has replaced, was completed under a later
    /// ballot.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub vote: Option<Vote>,
    /// Only in a conditional write: the conditional writes that have led to it without a gap, the
    /// latest first.
    #[serde(rename = "h", default, skip_serializing_if = "Vec::is_empty")]
    pub predecessors: Vec<PastWrite>,
    /// Only in an object row that a promotion has written. See [`ObjectRow::promotion`].
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub promoted: Option<Box<VersionPlace>>,
    /// When the operator has restored this row from a returning node. It orders nothing, but shows
    /// an old snapshot that its deletion of the row is overruled.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub published_at: Option<Timestamp>,
}

/// The kind of version row that keeps a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VersionSlot {
    /// The null version, written while versioning was suspended, or before it was enabled. There is
    /// one at most.
    #[serde(rename = "n")]
    Null,
    /// A version with an id.
    #[serde(rename = "i")]
    Id,
}

/// The parts of an object that can change while its version stays. Each is a register, so that
/// concurrent changes of two of them are both kept.
///
/// Code that must handle every attribute takes this type apart without `..`, so that a new
/// attribute does not compile there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MutableAttrs {
    #[serde(rename = "t", default, skip_serializing_if = "Lww::is_unset")]
    pub tags: Lww<Tags>,
    #[serde(rename = "a", default, skip_serializing_if = "Lww::is_unset")]
    pub acl: Lww<Acl>,
}

pub type Tags = BTreeMap<String, String>;

/// The values of [`MutableAttrs`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttrValues {
    pub tags: Tags,
    pub acl: Acl,
}

impl From<Tags> for AttrValues {
    fn from(tags: Tags) -> Self {
        Self { tags, ..Self::default() }
    }
}

impl MutableAttrs {
    /// The attributes of an object that is stored with these values.
    pub fn new(at: Stamp, values: AttrValues) -> Self {
        let AttrValues { tags, acl } = values;
        Self { tags: Lww::initial(at, tags), acl: Lww::initial(at, acl) }
    }

    pub fn set(&mut self, values: AttrValues, now: Timestamp) {
        let Self { tags, acl } = self;
        tags.set(values.tags, now);
        acl.set(values.acl, now);
    }

    /// The time of the last change. The trash judges the age of a row by it.
    pub fn changed_at(&self) -> Stamp {
        let Self { tags, acl } = self;
        tags.at.max(acl.at)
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
pub struct WriteOrder {
    /// Whether the row keeps a version that only a quorum of the replicas can delete
    /// ([`Lock::ballot`]). So the tombstone of a node that does not know of the bucket's object
    /// lock never wins.
    is_protected: bool,
    pub(super) at: VersionId,
    /// The ballot of a conditional write. `None` is less than any.
    ballot: Option<VersionId>,
    /// The version of a copy onto itself, or the ballot of the last change of the lock. `None` is
    /// less than any.
    revision: Option<VersionId>,
}

impl WriteOrder {
    /// The place of an ordinary write.
    pub fn of(version: VersionId) -> Self {
        Self { is_protected: false, at: version, ballot: None, revision: None }
    }

    /// The place of a conditional write.
    pub(super) fn conditional(after: VersionId, ballot: VersionId) -> Self {
        Self { ballot: Some(ballot), ..Self::of(after) }
    }

    /// The bytes that identify this place. Digests of them are stored, so they must never change.
    pub(super) fn to_bytes(self) -> Vec<u8> {
        let Self { is_protected, at, ballot, revision } = self;
        let ids = [at, ballot.unwrap_or_default(), revision.unwrap_or_default()];
        ids.iter().flat_map(|id| id.0).chain([u8::from(is_protected)]).collect()
    }

    /// The time that decides between ordinary writes.
    pub fn stamp(self) -> Stamp {
        self.ballot.map_or(self.at.stamp(), |ballot| ballot.stamp().max(self.at.stamp()))
    }

    /// Whether both belong to the same write: its own place, or that of a copy of it onto itself.
    pub fn is_same_write(self, other: Self) -> bool {
        (self.is_protected, self.at, self.ballot) == (other.is_protected, other.at, other.ballot)
    }
}

impl ObjectRow {
    /// The row of an ordinary write.
    pub fn new(version: VersionId, content: Content) -> Self {
        Self {
            version,
            content,
            copy_source: None,
            cas_order: None,
            attrs: MutableAttrs::default(),
            slot: None,
            lock: None,
            written_at: None,
            date: None,
            vote: None,
            predecessors: Vec::new(),
            promoted: None,
            published_at: None,
        }
    }

    /// The row of a copy of `source` onto itself, with the attributes of `source`. Its place is
    /// directly after that of `source`. So it never replaces a write unknown to the copy, because
    /// every such write is later than `source`.
    pub fn self_copy(source: &Self, version: VersionId, content: Content) -> Self {
        let Self { cas_order, ref attrs, slot, .. } = *source;
        let copy_source = Some(source.write_order().at);
        Self {
            version,
            content,
            copy_source,
            cas_order,
            attrs: attrs.clone(),
            slot,
            lock: None,
            written_at: None,
            date: None,
            vote: None,
            predecessors: Vec::new(),
            promoted: None,
            published_at: None,
        }
    }

    /// The row that keeps this version beside the object row, and its key. `is_versioned` says
    /// whether a bucket with versioning has replaced a row without a [`VersionSlot`]: that one was
    /// its null version. `None` if the version is lost when another one replaces it.
    pub fn to_version_row(&self, row_key: &[u8], is_versioned: bool) -> Option<(Vec<u8>, Self)> {
        if key::is_version(row_key) || self.is_final_tombstone() {
            return None;
        }
        let slot = self.slot.or_else(|| is_versioned.then_some(VersionSlot::Null))?;
        let id = (slot == VersionSlot::Id).then_some(self.version);
        let content = match (&self.content, self.slot) {
            (Content::Deleted, Some(_)) => Content::Marker,
            (content, _) => content.clone(),
        };
        let protected = |lock: Lock| Lock { ballot: lock.ballot.or(Some(self.version)), ..lock };
        let lock = self.lock.map(protected);
        let kept = Self { content, slot: Some(slot), lock, ..self.clone() };
        let kept = Self { vote: None, predecessors: Vec::new(), promoted: None, ..kept };
        let VersionPlace { copy_source, cas_order } = match (slot, &self.promoted) {
            // The place of a version with an id only matters in the object row.
            (VersionSlot::Id, _) => VersionPlace::default(),
            (VersionSlot::Null, Some(place)) => **place,
            (VersionSlot::Null, None) => VersionPlace::of(self),
        };
        Some((key::version(row_key, id), Self { copy_source, cas_order, ..kept }))
    }

    /// Whether the rows differ in their attributes, locks and votes at most.
    pub fn is_same_version(&self, other: &Self) -> bool {
        let Self {
            version,
            content,
            copy_source,
            cas_order,
            attrs: _,
            slot: _,
            lock: _,
            written_at: _,
            date: _,
            vote: _,
            predecessors: _,
            promoted: _,
            published_at: _,
        } = self;
        (version, content, copy_source, cas_order)
            == (&other.version, &other.content, &other.copy_source, &other.cas_order)
    }

    /// When the version was written, as shown to users and counted by lifecycle rules.
    pub fn last_modified(&self) -> Timestamp {
        self.date.unwrap_or(self.stamped_at())
    }

    /// When the version was written, by its stamp. Tombstones age by their stamps too, so this
    /// tells whether one that has replaced the row may be collected by now.
    pub fn stamped_at(&self) -> Timestamp {
        self.written_at.unwrap_or(self.version.stamp()).wall()
    }

    /// When the row was written. An ordinary write with a later stamp replaces it. An older version
    /// that is current again has the place of the one that it followed.
    pub fn stamp(&self) -> Stamp {
        self.write_order()
            .stamp()
            .max(self.version.stamp())
            .max(self.written_at.unwrap_or_default())
    }

    /// When the row was written or last changed.
    pub fn changed_at(&self) -> Stamp {
        // A vote or a publication changes nothing that users see. The other fields never change
        // without a new stamp.
        let Self {
            attrs,
            lock,
            version: _,
            content: _,
            copy_source: _,
            cas_order: _,
            slot: _,
            written_at: _,
            date: _,
            vote: _,
            predecessors: _,
            promoted: _,
            published_at: _,
        } = self;
        let locked = lock.and_then(|lock| lock.ballot).map_or(Stamp(0), VersionId::stamp);
        self.stamp().max(attrs.changed_at()).max(locked)
    }

    /// Orders the versions of an object. That is their ID, except for a conditional write or a copy
    /// from before versioning: its place is earlier, so a version with an earlier ID may have
    /// replaced it.
    pub fn version_rank(&self) -> VersionId {
        if self.slot == Some(VersionSlot::Id) || self.written_at.is_some() {
            return self.version;
        }
        self.version.min(self.write_order().at.next(self.version))
    }

    pub fn write_order(&self) -> WriteOrder {
        let at =
            self.copy_source.or(self.cas_order.map(|order| order.after)).unwrap_or(self.version);
        let ballot = self.cas_order.map(|order| order.ballot);
        let locked = self.lock.and_then(|lock| lock.ballot);
        let revision = self.copy_source.map(|_| self.version).max(locked);
        WriteOrder { is_protected: locked.is_some(), at, ballot, revision }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// A tombstone.
    #[serde(rename = "d")]
    Deleted,
    /// A delete marker among the versions of an object. The object row has [`Content::Deleted`] in
    /// its place.
    #[serde(rename = "m")]
    Marker,
    /// Bytes in a row of [`Table::Inline`].
    #[serde(rename = "i")]
    Inline(Meta),
    /// Blocks, listed in [`Table::BlockList`].
    #[serde(rename = "b")]
    Blocks(Meta, BlockListRef),
    /// Parts, listed in the manifest of their upload.
    #[serde(rename = "p")]
    Parts(Meta, ManifestRef),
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
pub struct BlockListRef {
    /// The id of the block list. Not the row's version: a writer that finds a newer row takes a new
    /// version and keeps its blocks.
    #[serde(rename = "d")]
    pub data: VersionId,
    /// Length in bytes of the longest block. The block that holds an offset begins less than this
    /// before it.
    #[serde(rename = "m")]
    pub block_max: u32,
}

/// Where a multipart object's parts are listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestRef {
    /// The upload that has the manifest.
    #[serde(rename = "u")]
    pub upload: VersionId,
    /// Number of parts.
    #[serde(rename = "n")]
    pub count: u16,
    /// The offset in the object at which each page of the manifest begins.
    #[serde(rename = "o")]
    pub pages: Vec<u64>,
    /// The version made by the completion that wrote the manifest, as its pages say. `None` in rows
    /// of earlier releases.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub completion: Option<VersionId>,
    /// Whether the key of each page includes `completion`, so that no other completion of the
    /// upload replaces the page. In stored rows without this mark, all completions share their
    /// keys.
    #[serde(rename = "k", default, skip_serializing_if = "std::ops::Not::not")]
    pub has_own_pages: bool,
}

impl ManifestRef {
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

    /// Records the completion that writes these pages, here and in them. Returns the encoded pages
    /// with their keys.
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
    /// The id of the block list, or of the upload with the parts.
    pub fn data_id(&self) -> Option<VersionId> {
        match self {
            Self::Blocks(_, list) => Some(list.data),
            Self::Parts(_, parts) => Some(parts.upload),
            Self::Deleted | Self::Marker | Self::Inline(_) => None,
        }
    }

    /// `None` for a tombstone or a delete marker.
    pub fn meta(&self) -> Option<&Meta> {
        match self {
            Self::Deleted | Self::Marker => None,
            Self::Inline(meta) | Self::Blocks(meta, _) | Self::Parts(meta, _) => Some(meta),
        }
    }
}

/// Whether an encoded row is an object or a delete marker, and not a tombstone. Decodes only the
/// content's kind.
///
/// # Errors
/// [`StoreError::Damaged`] if the row does not decode.
pub fn is_live(value: impl Encoded) -> Result<bool, StoreError> {
    let encoded = value.as_stored().require(Table::Object)?;
    // Nearly all rows begin with their version and content, encoded like this. Listings look at
    // each row.
    if let [super::ROW_VERSION, 0xa0..=0xb7, 0x61, b'v', 0x50, rest @ ..] = encoded {
        match rest.get(size_of::<VersionId>()..) {
            Some([0x61, b'c', 0xa1, ..]) => return Ok(true),
            Some([0x61, b'c', 0x61, b'd', ..]) => return Ok(false),
            Some(_) | None => {}
        }
    }
    super::decode(Table::Object, encoded).map(|LivenessRow { content: Liveness(live) }| live)
}

/// An [`ObjectRow`] of which only the kind of its content is decoded.
#[derive(Deserialize)]
struct LivenessRow {
    #[serde(rename = "c")]
    content: Liveness,
}

crate::impl_decode!(LivenessRow);

/// Whether the content is live. A variant without fields is encoded as its name, the others as a
/// map with it as the key.
struct Liveness(bool);

impl<'de> Deserialize<'de> for Liveness {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(LivenessVisitor)
    }
}

struct LivenessVisitor;

impl<'de> Visitor<'de> for LivenessVisitor {
    type Value = Liveness;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the content of an object")
    }

    fn visit_str<E: serde::de::Error>(self, name: &str) -> Result<Liveness, E> {
        match name {
            "d" => Ok(Liveness(false)),
            "m" => Ok(Liveness(true)),
            other => Err(E::unknown_variant(other, &["d", "m"])),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Liveness, A::Error> {
        while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(Liveness(true))
    }
}
