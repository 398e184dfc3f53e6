//! Resharding: the move of a bucket's index to more shards, in the order of its keys. A bucket
//! moves once at most.

use std::ops::Range;

use mews_base::{
    id::BucketId,
    time::{Stamp, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::names::MetaPrefix;
use super::{access::BucketRow, key};

/// The beginning of the keys in [`Table::Meta`](crate::Table::Meta) that name the buckets with an
/// unfinished move.
pub const UNFINISHED_PREFIX: &[u8] = MetaPrefix::Reshard.bytes();

pub fn unfinished_key(bucket: BucketId) -> Vec<u8> {
    [UNFINISHED_PREFIX, &bucket.0].concat()
}

/// The end of a range of S3 keys that begins with the first key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeyBound {
    #[default]
    #[serde(rename = "n")]
    Nothing,
    /// Up to and including this key.
    #[serde(rename = "t")]
    Through(#[serde(with = "serde_bytes")] Vec<u8>),
    #[serde(rename = "a")]
    All,
}

impl KeyBound {
    pub fn covers(&self, key: &[u8]) -> bool {
        match self {
            Self::Nothing => false,
            Self::Through(last) => key <= &last[..],
            Self::All => true,
        }
    }
}

/// The progress of a move. Each field only grows, and `frozen >= copied >= moved >= cleaned`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reshard {
    /// When the move began. It counts as a change of the bucket's rules, so replicas refuse writers
    /// that have missed it.
    #[serde(rename = "t")]
    pub since: Stamp,
    /// The number of the first new shard. No new shard has the position of an old one.
    #[serde(rename = "n")]
    pub first_shard: u16,
    /// The number of new shards.
    #[serde(rename = "s")]
    pub shards: u16,
    /// The old shards no longer serve requests for these keys.
    #[serde(rename = "f")]
    pub frozen: KeyBound,
    /// When `frozen` last grew.
    #[serde(rename = "w")]
    pub frozen_at: Timestamp,
    /// The new shards have all rows of these keys. Listings read them there.
    #[serde(rename = "c")]
    pub copied: KeyBound,
    /// Requests for these keys use the new shards. It grows once a majority knows `copied`, so no
    /// listing misses their writes.
    #[serde(rename = "m")]
    pub moved: KeyBound,
    /// The keys whose old rows are deleted next, and a time by which they had moved.
    #[serde(rename = "e")]
    pub expiring: (KeyBound, Timestamp),
    /// The old rows of these keys are deleted.
    #[serde(rename = "d")]
    pub cleaned: KeyBound,
}

impl Reshard {
    pub fn new_shards(&self) -> Range<u16> {
        self.first_shard..self.first_shard.saturating_add(self.shards)
    }

    /// The new shard of a key.
    pub fn shard_of(&self, key: &[u8]) -> u16 {
        self.first_shard.saturating_add(key::shard_of(key, self.shards))
    }

    pub fn is_finished(&self) -> bool {
        self.cleaned == KeyBound::All
    }

    /// Whether requests for a key have to wait.
    pub fn is_in_transit(&self, key: &[u8]) -> bool {
        self.frozen.covers(key) && !self.moved.covers(key)
    }

    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self {
            since: self.since.max(other.since),
            // Every node that begins a move chooses the same shards.
            first_shard: self.first_shard.max(other.first_shard),
            shards: self.shards.max(other.shards),
            frozen: self.frozen.max(other.frozen),
            frozen_at: self.frozen_at.max(other.frozen_at),
            copied: self.copied.max(other.copied),
            moved: self.moved.max(other.moved),
            expiring: self.expiring.max(other.expiring),
            cleaned: self.cleaned.max(other.cleaned),
        }
    }
}

impl BucketRow {
    /// The shard in which requests find a key.
    pub fn shard_of(&self, key: &[u8]) -> u16 {
        match &self.reshard {
            Some(reshard) if reshard.moved.covers(key) => reshard.shard_of(key),
            Some(_) | None => key::shard_of(key, self.shards),
        }
    }

    /// All shards with rows of the bucket.
    pub fn all_shards(&self) -> Vec<u16> {
        match &self.reshard {
            None => (0..self.shards).collect(),
            Some(reshard) if reshard.is_finished() => reshard.new_shards().collect(),
            Some(reshard) => (0..self.shards).chain(reshard.new_shards()).collect(),
        }
    }

    /// The move, while some keys are still in the old shards.
    pub fn active_reshard(&self) -> Option<&Reshard> {
        self.reshard.as_deref().filter(|reshard| reshard.moved != KeyBound::All)
    }

    /// Whether a row of an object, version or upload is in use: it is neither an old row of a
    /// frozen key, nor the copy for a key that has not moved yet.
    pub fn is_active_shard(&self, shard: u16, key: &[u8]) -> bool {
        match &self.reshard {
            None => true,
            Some(reshard) if shard >= reshard.first_shard => reshard.moved.covers(key),
            Some(reshard) => !reshard.frozen.covers(key),
        }
    }
}
