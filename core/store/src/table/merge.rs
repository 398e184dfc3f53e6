//! Merges of rows: commutative, associative and idempotent for every schema.
//!
//! Some rows can only be equal (immutable rows, rows under one unique id). If they differ after
//! all, the greater encoding wins, so that even a bug elsewhere cannot make replicas disagree for
//! ever.

use std::collections::BTreeMap;

use mews_base::time::Stamp;
use serde::Serialize;

use super::{
    access::{AccessKeyRow, AliasRow, BucketRow, Lww, SettingRow},
    block::{BlockListRow, BlockRefRow},
    decode, encode,
    object::{MutableAttrs, ObjectRow},
    token::{AdminTokenRow, Scope},
    upload::{IntentRow, ManifestRow, PartRow, UploadRow},
};
use crate::{Answer, ObjectReply, Read, Rows, StoreError, Stored, Table};

/// A row with a schema and a merge.
pub trait Row: Serialize + super::Decode + Clone + PartialEq {
    /// The table of such rows, for errors.
    const TABLE: Table;

    #[must_use]
    fn merge(self, other: Self) -> Self;
}

fn max_by_encoding<R: Serialize>(a: R, b: R) -> R {
    if encode(&a) >= encode(&b) { a } else { b }
}

impl Row for ObjectRow {
    const TABLE: Table = Table::Object;

    fn merge(mut self, mut other: Self) -> Self {
        let vote = self.vote.take().max(other.vote.take());
        let row = merge_by_place(self, other);
        // A rank never falls, so the winner inherits the vote of the loser.
        Self { vote: vote.filter(|vote| vote.rank() > row.write_order()), ..row }
    }
}

fn merge_by_place(a: ObjectRow, b: ObjectRow) -> ObjectRow {
    let (a_place, b_place) = (a.write_order(), b.write_order());
    if !a_place.is_same_write(b_place) {
        return if a_place > b_place { a } else { b };
    }
    // An object's tags may change while it is copied onto itself: neither change is lost.
    let attrs = a.attrs.clone().merge(b.attrs.clone());
    let without_attrs = |row: ObjectRow| ObjectRow { attrs: MutableAttrs::default(), ..row };
    let row = match a_place.cmp(&b_place) {
        std::cmp::Ordering::Greater => a,
        std::cmp::Ordering::Less => b,
        std::cmp::Ordering::Equal => max_by_encoding(without_attrs(a), without_attrs(b)),
    };
    ObjectRow { attrs, ..row }
}

impl Row for UploadRow {
    const TABLE: Table = Table::Upload;

    fn merge(self, other: Self) -> Self {
        match (&self, &other) {
            (Self::Closed { .. }, Self::Open(_)) => self,
            (Self::Open(_), Self::Closed { .. }) => other,
            // `Some` is greater than `None`: a completed upload stays completed.
            (Self::Closed { etag: a }, Self::Closed { etag: b }) if a >= b => self,
            (Self::Closed { .. }, Self::Closed { .. }) => other,
            (Self::Open(_), Self::Open(_)) => max_by_encoding(self, other),
        }
    }
}

/// The row with the greater rank. Of two with the same, the one with the greater encoding.
fn max_by_rank<R: Row, K: Ord>(a: R, b: R, rank: impl Fn(&R) -> K) -> R {
    match rank(&a).cmp(&rank(&b)) {
        std::cmp::Ordering::Greater => a,
        std::cmp::Ordering::Less => b,
        std::cmp::Ordering::Equal => max_by_encoding(a, b),
    }
}

impl Row for PartRow {
    const TABLE: Table = Table::Part;

    fn merge(self, other: Self) -> Self {
        max_by_rank(self, other, |row| (row.finished_at(), row.data))
    }
}

impl Row for ManifestRow {
    const TABLE: Table = Table::Manifest;

    fn merge(self, other: Self) -> Self {
        max_by_rank(self, other, |row| row.completion)
    }
}

impl Row for IntentRow {
    const TABLE: Table = Table::Intent;

    fn merge(self, other: Self) -> Self {
        match (self, other) {
            (Self::Dropped, _) | (_, Self::Dropped) => Self::Dropped,
            (Self::Done, _) | (_, Self::Done) => Self::Done,
            (Self::Abandoned, Self::Abandoned) => Self::Abandoned,
            // Keep the writing row: the job that continues needs `referrer`.
            (Self::Writing { boot, node, referrer, .. }, Self::Abandoned)
            | (Self::Abandoned, Self::Writing { boot, node, referrer, .. }) => {
                Self::Writing { boot, node, referrer, abandoned: true }
            }
            // An id has one writer, so only the last field can differ.
            (
                Self::Writing { boot: a, node: m, referrer: x, abandoned: p },
                Self::Writing { boot: b, node: n, referrer: y, abandoned: q },
            ) => Self::Writing {
                boot: a.max(b),
                node: m.max(n),
                referrer: x.max(y),
                abandoned: p || q,
            },
        }
    }
}

impl Row for BlockListRow {
    const TABLE: Table = Table::BlockList;

    fn merge(self, other: Self) -> Self {
        max_by_encoding(self, other)
    }
}

impl Row for BlockRefRow {
    const TABLE: Table = Table::BlockRef;

    fn merge(self, other: Self) -> Self {
        match (self, other) {
            (Self::Dropped, _) | (_, Self::Dropped) => Self::Dropped,
            (Self::Live { owner: a }, Self::Live { owner: b }) => Self::Live { owner: a.max(b) },
        }
    }
}

impl<T: Ord> Lww<T> {
    /// The later of two. Of two with the same stamp, the greater.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        if (self.at, &self.value) >= (other.at, &other.value) { self } else { other }
    }
}

fn merge_maps<K: Ord, T: Ord>(
    mut a: BTreeMap<K, Lww<T>>,
    b: BTreeMap<K, Lww<T>>,
) -> BTreeMap<K, Lww<T>> {
    for (key, theirs) in b {
        let merged = match a.remove(&key) {
            Some(ours) => ours.merge(theirs),
            None => theirs,
        };
        a.insert(key, merged);
    }
    a
}

fn merge_stamps(
    mut a: BTreeMap<String, Stamp>,
    b: BTreeMap<String, Stamp>,
) -> BTreeMap<String, Stamp> {
    for (name, theirs) in b {
        let ours = a.entry(name).or_insert(theirs);
        *ours = theirs.max(*ours);
    }
    a
}

impl Row for AliasRow {
    const TABLE: Table = Table::Alias;

    fn merge(self, other: Self) -> Self {
        Self { bucket: self.bucket.merge(other.bucket) }
    }
}

impl Row for BucketRow {
    const TABLE: Table = Table::Bucket;

    fn merge(self, other: Self) -> Self {
        Self {
            created: self.created.min(other.created),
            // Fixed at creation, so equal.
            shards: self.shards.max(other.shards),
            reshard: match (self.reshard, other.reshard) {
                (Some(ours), Some(theirs)) => Some(Box::new(ours.merge(*theirs))),
                (ours, theirs) => ours.or(theirs),
            },
            deleted: self.deleted || other.deleted,
            aliases: merge_maps(self.aliases, other.aliases),
            seals: merge_stamps(self.seals, other.seals),
            quotas: self.quotas.merge(other.quotas),
            website: self.website.merge(other.website),
            public_read: self.public_read.merge(other.public_read),
            cors: self.cors.merge(other.cors),
            versioning: self.versioning.merge(other.versioning),
            lifecycle: self.lifecycle.merge(other.lifecycle),
            notifications: self.notifications.merge(other.notifications),
            lock: self.lock.merge(other.lock),
            acl: self.acl.merge(other.acl),
            ownership: self.ownership.merge(other.ownership),
            public_access_block: self.public_access_block.merge(other.public_access_block),
            policy: self.policy.merge(other.policy),
            encryption: self.encryption.merge(other.encryption),
            encryption_options: self.encryption_options.merge(other.encryption_options),
            // Never changed, so equal.
            owner: self.owner.max(other.owner),
            location: self.location.max(other.location),
        }
    }
}

impl Row for SettingRow {
    const TABLE: Table = Table::Setting;

    fn merge(self, other: Self) -> Self {
        Self { document: self.document.merge(other.document) }
    }
}

impl Row for AccessKeyRow {
    const TABLE: Table = Table::AccessKey;

    fn merge(self, other: Self) -> Self {
        Self {
            created: self.created.min(other.created),
            // Never changed, so equal.
            secret: self.secret.max(other.secret),
            rotation: self.rotation.merge(other.rotation),
            name: self.name.merge(other.name),
            deleted: self.deleted || other.deleted,
            create_bucket: self.create_bucket.merge(other.create_bucket),
            quotas: self.quotas.merge(other.quotas),
            buckets: merge_maps(self.buckets, other.buckets),
            prefixes: merge_maps(self.prefixes, other.prefixes),
            expiration: self.expiration.merge(other.expiration),
            aliases: merge_maps(self.aliases, other.aliases),
        }
    }
}

impl Row for AdminTokenRow {
    const TABLE: Table = Table::AdminToken;

    fn merge(self, other: Self) -> Self {
        Self {
            created: self.created.min(other.created),
            // Never changed, so equal.
            hash: self.hash.max(other.hash),
            parent: self.parent.max(other.parent),
            deleted: self.deleted || other.deleted,
            name: self.name.merge(other.name),
            // Of two values set at the same time, the stricter.
            expires: later_or_combined(self.expires, other.expires, |a, b| match (a, b) {
                (Some(a), Some(b)) => Some(a.min(b)),
                (a, b) => a.or(b),
            }),
            scope: later_or_combined(self.scope, other.scope, Scope::intersect),
        }
    }
}

/// The later of two. Two with the same stamp are combined by `combine`.
fn later_or_combined<T>(a: Lww<T>, b: Lww<T>, combine: impl Fn(T, T) -> T) -> Lww<T> {
    match a.at.cmp(&b.at) {
        std::cmp::Ordering::Greater => a,
        std::cmp::Ordering::Less => b,
        std::cmp::Ordering::Equal => Lww { at: a.at, value: combine(a.value, b.value) },
    }
}

#[derive(Debug)]
pub struct Merged<R> {
    pub before: Option<R>,
    /// The row that arrived.
    pub incoming: R,
    /// The result of the merge, to be stored.
    pub after: R,
    /// The bytes to store; `None` if they are stored already. If one side wins as a whole, its
    /// bytes are kept, so that replicas have the same bytes. Only a real mixture is encoded anew.
    pub bytes_to_write: Option<Vec<u8>>,
}

pub fn merge_with_stored<R: Row>(
    stored: Option<&[u8]>,
    incoming: &[u8],
) -> Result<Merged<R>, StoreError> {
    let new: R = decode(R::TABLE, incoming)?;
    let Some(stored) = stored else {
        let bytes_to_write = Some(incoming.to_vec());
        return Ok(Merged { before: None, incoming: new.clone(), after: new, bytes_to_write });
    };
    let old: R = decode(R::TABLE, stored)?;
    let after = old.clone().merge(new.clone());
    debug_assert!(after == new.clone().merge(old.clone()), "merges of {:?} commute", R::TABLE);
    debug_assert!(
        after == after.clone().merge(new.clone()),
        "merges of {:?} are idempotent",
        R::TABLE
    );
    let bytes_to_write = match (after == old, after == new) {
        // The same row, perhaps in two encodings: every replica keeps the greater.
        (true, true) => (incoming > stored).then(|| incoming.to_vec()),
        (true, false) => None,
        (false, true) => Some(incoming.to_vec()),
        (false, false) => Some(encode(&after)),
    };
    Ok(Merged { before: Some(old), incoming: new, after, bytes_to_write })
}

/// Merges two encoded rows of a table by its schema. Local tables have no merge: the greater
/// encoding wins.
pub fn merge_encoded(table: Table, a: Vec<u8>, b: Vec<u8>) -> Result<Vec<u8>, StoreError> {
    fn merge_as<R: Row>(a: Vec<u8>, b: &[u8]) -> Result<Vec<u8>, StoreError> {
        let merged: Merged<R> = merge_with_stored(Some(&a), b)?;
        Ok(merged.bytes_to_write.unwrap_or(a))
    }
    if a == b {
        return Ok(a);
    }
    match table {
        Table::Alias => merge_as::<AliasRow>(a, &b),
        Table::Bucket => merge_as::<BucketRow>(a, &b),
        Table::AccessKey => merge_as::<AccessKeyRow>(a, &b),
        Table::AdminToken => merge_as::<AdminTokenRow>(a, &b),
        Table::Setting => merge_as::<SettingRow>(a, &b),
        Table::Object => merge_as::<ObjectRow>(a, &b),
        Table::Upload => merge_as::<UploadRow>(a, &b),
        Table::Part => merge_as::<PartRow>(a, &b),
        Table::Manifest => merge_as::<ManifestRow>(a, &b),
        Table::Intent => merge_as::<IntentRow>(a, &b),
        Table::BlockList => merge_as::<BlockListRow>(a, &b),
        Table::BlockRef => merge_as::<BlockRefRow>(a, &b),
        Table::Meta
        | Table::Inline
        | Table::BlockCount
        | Table::Counter
        | Table::Queue
        | Table::Ballot
        | Table::Fetch
        | Table::BlockError
        | Table::Fingerprint
        | Table::OpenUpload
        | Table::Claim
        | Table::Event
        | Table::Delivered => Ok(a.max(b)),
    }
}

/// A damaged row is an error, because it may be the later one.
fn merge_values(table: Table, a: Stored, b: Stored) -> Result<Stored, StoreError> {
    merge_encoded(table, a.require(table)?, b.require(table)?).map(Stored::Sound)
}

fn merge_pairs(table: Table, a: Rows, b: Rows) -> Result<Rows, StoreError> {
    let mut rows: BTreeMap<Vec<u8>, Stored> = a.into_iter().collect();
    for (key, theirs) in b {
        let merged = match rows.remove(&key) {
            Some(ours) => merge_values(table, ours, theirs)?,
            None => theirs,
        };
        rows.insert(key, merged);
    }
    Ok(rows.into_iter().collect())
}

/// Merges two replicas' answers to `read`, row by row. Pages cut short by their limit are complete
/// only up to the end of the shorter one, so the merged page has at most `limit` rows. Not for
/// listings, which lack tombstones: `quorum::list_bucket` merges those.
pub fn answers(read: &Read, a: Answer, b: Answer) -> Result<Answer, StoreError> {
    match (read, a, b) {
        (Read::Get(keys), Answer::Values(a), Answer::Values(b)) => {
            let pairs = keys.iter().zip(a.into_iter().zip(b));
            let merged = pairs.map(|((table, _), (a, b))| match (a, b) {
                (Some(a), Some(b)) => merge_values(*table, a, b).map(Some),
                (a, b) => Ok(a.or(b)),
            });
            merged.collect::<Result<_, _>>().map(Answer::Values)
        }
        (Read::Object { .. }, Answer::Object(a), Answer::Object(b)) => {
            Ok(Answer::Object(match (a, b) {
                (Some(a), Some(b)) => Some(merge_object_replies(a, b)?),
                (a, b) => a.or(b),
            }))
        }
        (Read::Scan { table, limit, .. }, Answer::Rows(a), Answer::Rows(b)) => {
            let mut rows = merge_pairs(*table, a, b)?;
            rows.truncate(*limit);
            Ok(Answer::Rows(rows))
        }
        (_, a, b) => panic!("two answers {a:?} and {b:?} that do not fit the question {read:?}"),
    }
}

/// Merges two replicas' versions of an object. Payload and blocks belong to the version that wins,
/// not to the latest attributes. Of one version, each replica may have blocks that the other lacks.
fn merge_object_replies(a: ObjectReply, b: ObjectReply) -> Result<ObjectReply, StoreError> {
    let row = merge_encoded(Table::Object, a.row.clone(), b.row.clone())?;
    let (ours, theirs) = if a.row == b.row {
        (true, true)
    } else {
        let winner: ObjectRow = decode(Table::Object, &row)?;
        let has = |row| decode(Table::Object, row).map(|row| winner.is_same_version(&row));
        (has(&a.row)?, has(&b.row)?)
    };
    Ok(match (ours, theirs) {
        (true, true) => {
            let mut blocks = merge_pairs(Table::BlockList, a.blocks, b.blocks)?;
            blocks.truncate(ObjectReply::BLOCK_ROWS_MAX);
            ObjectReply { row, inline: a.inline.or(b.inline), blocks }
        }
        (true, false) => ObjectReply { row, ..a },
        (false, _) => ObjectReply { row, ..b },
    })
}

#[cfg(test)]
#[path = "merge_tests.rs"]
mod tests;
