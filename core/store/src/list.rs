//! One page of a bucket's listing, merged over its index shards in key order.
//!
//! Each shard has one cursor, and the smallest head is next. Keys under a common prefix are skipped
//! with a seek. Memory is one head for each shard, and the page.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, binary_heap::PeekMut},
};

use mews_base::id::VersionId;

use super::{
    Cursor, ListEntry, ListFilter, ListQuery, ListStart, Listing, Snapshot, StoreError, Table,
    Witness,
};
use crate::table::{
    self, key,
    object::{self, Content, Meta, ObjectRow},
    upload::UploadRow,
};

/// The entries of a full page of S3, and one more. Memory for them is allocated at once.
const PREALLOCATED_ENTRIES: usize = 1001;

pub(super) fn list_page(plan: &ListQuery, snapshot: &dyn Snapshot) -> Result<Listing, StoreError> {
    let mut listing = Listing::default();
    if plan.limit == 0 {
        return Ok(listing);
    }
    let Some(mut start) = first_row_key(plan) else { return Ok(listing) };
    if let ListFilter::Only(wanted) = &plan.filter
        && let Some((first, _)) = wanted.first()
    {
        start = start.max(encode_key(plan, first));
    }
    let mut merge = ShardMerger::open(plan, snapshot, &start)?;
    listing.entries.reserve(plan.limit.min(PREALLOCATED_ENTRIES));
    let mut skipped = 0;
    let mut has_skips_left = true;
    while let Some(Reverse(head)) = merge.heads.peek() {
        let is_wanted = match &plan.filter {
            ListFilter::All => true,
            ListFilter::Live { skips_max } => head.is_live || skipped >= *skips_max,
            ListFilter::Only(wanted) => {
                let sought = (&head.key[..], head.upload);
                match wanted.binary_search_by(|(key, upload)| (&key[..], *upload).cmp(&sought)) {
                    Err(after) if after == wanted.len() => break,
                    found => found.is_ok(),
                }
            }
        };
        if listing.entries.len() == plan.limit || !has_skips_left {
            listing.truncated = true;
            break;
        }
        let is_live = head.is_live;
        let entry = match plan.common_prefix(&head.key) {
            Some(prefix) => {
                ListEntry::CommonPrefix { witnesses: merge.skip_prefix(&prefix)?, prefix }
            }
            None => {
                let ShardHead { key, upload, value, .. } = merge.pop_head(head.shard)?;
                ListEntry::Row { key, upload, value }
            }
        };
        if is_wanted {
            listing.entries.push(entry);
            has_skips_left = is_live || !matches!(plan.filter, ListFilter::Live { .. });
        } else {
            skipped += 1;
        }
    }
    debug_assert!(listing.entries.len() <= plan.limit, "a page keeps to its limit");
    Ok(listing)
}

/// An S3 key as it appears in a row key, after the shard's prefix. If an id follows, it is escaped,
/// here without its end mark.
fn encode_key(plan: &ListQuery, key: &[u8]) -> Vec<u8> {
    if plan.has_ids() { key::escape_prefix(key) } else { key.to_vec() }
}

/// The first row key of the page, after the shard's prefix; `None` if the page is empty.
fn first_row_key(plan: &ListQuery) -> Option<Vec<u8>> {
    let first = encode_key(plan, &plan.prefix);
    let (ListStart::After(key) | ListStart::AfterUpload(key, _)) = &plan.from else {
        return Some(first);
    };
    let after = match (plan.common_prefix(key), &plan.from) {
        // The common prefix of this key is not after it, so it is not listed, as on AWS.
        (Some(prefix), _) => key::after_prefix(&encode_key(plan, &prefix))?,
        (None, ListStart::AfterUpload(_, upload)) => {
            let mut last = key::escape(key);
            last.extend_from_slice(&upload.0);
            next_key(last)
        }
        // After the end mark and all ids, which follow it.
        (None, _) if plan.has_ids() => key::after_prefix(&key::escape(key))?,
        (None, _) => next_key(key.clone()),
    };
    Some(after.max(first))
}

/// The least key greater than this one.
fn next_key(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

/// The next row of a shard: a live one, unless the listing is to be merged with others. Ordered by
/// key, and uploads of one key by id.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ShardHead {
    key: Vec<u8>,
    upload: Option<VersionId>,
    shard: usize,
    value: Vec<u8>,
    is_live: bool,
}

impl ShardHead {
    fn witness(&self, plan: &ListQuery) -> Witness {
        let mut hasher = blake3::Hasher::new();
        // The length prefix makes the boundaries of the three fields unambiguous.
        hasher.update(&(self.key.len() as u64).to_be_bytes()).update(&self.key);
        hasher.update(&self.upload.unwrap_or_default().0).update(&self.value);
        let mut mark = [0; 8];
        hasher.finalize_xof().fill(&mut mark);
        Witness { shard: plan.shards[self.shard], mark: u64::from_be_bytes(mark) }
    }
}

/// An empty object in place of a damaged row. Without it, a client that mirrors the bucket would
/// take the object for deleted. The row of any other replica is later and wins.
pub fn placeholder_row() -> Vec<u8> {
    let version = VersionId::default();
    table::encode(&ObjectRow::new(version, Content::Inline(Meta::default())))
}

struct ShardMerger<'a> {
    plan: &'a ListQuery,
    snapshot: &'a dyn Snapshot,
    shards: Vec<ShardCursor<'a>>,
    heads: BinaryHeap<Reverse<ShardHead>>,
}

struct ShardCursor<'a> {
    prefix: Vec<u8>,
    until: Option<Vec<u8>>,
    cursor: Box<dyn Cursor + 'a>,
}

impl<'a> ShardMerger<'a> {
    fn open(
        plan: &'a ListQuery,
        snapshot: &'a dyn Snapshot,
        start: &[u8],
    ) -> Result<Self, StoreError> {
        let mut shards = Vec::with_capacity(plan.shards.len());
        for shard in &plan.shards {
            let prefix = key::shard_prefix(plan.bucket, *shard);
            let until = key::after_prefix(&[&prefix[..], &encode_key(plan, &plan.prefix)].concat());
            let from = [&prefix[..], start].concat();
            let cursor = snapshot.cursor(plan.table, &from, until.as_deref())?;
            shards.push(ShardCursor { prefix, until, cursor });
        }
        let heads = BinaryHeap::with_capacity(shards.len());
        let mut merge = Self { plan, snapshot, shards, heads };
        for shard in 0..merge.shards.len() {
            if let Some(head) = merge.read_next_head(shard)? {
                merge.heads.push(Reverse(head));
            }
        }
        Ok(merge)
    }

    /// Skips rows that do not belong in the listing.
    fn read_next_head(&mut self, shard: usize) -> Result<Option<ShardHead>, StoreError> {
        let plan = self.plan;
        let table = self.plan.table;
        // Other replicas' pages need deletions for the merge, but not under a common prefix, which
        // only live rows prove.
        let lists_tombstone = |key: &[u8]| plan.merged && plan.common_prefix(key).is_none();
        let cursor = &mut self.shards[shard].cursor;
        while cursor.advance()? {
            let row_key = cursor.key();
            let value = cursor.value();
            let is_damaged = value.is_damaged();
            let is_live = if table == Table::Upload {
                !is_damaged && table::decode::<UploadRow>(table, value)?.is_open()
            } else {
                is_damaged || object::is_live(value)?
            };
            if !is_live && (!plan.merged || is_damaged) {
                continue;
            }
            let (key, upload) = if plan.has_ids() {
                let parts = key::parse_key_and_id(row_key).ok_or_else(|| StoreError::Damaged {
                    table,
                    reason: format!("key {} has no id", hex::encode(row_key)),
                })?;
                (parts.0, Some(parts.1))
            } else {
                (key::parse_object_key(row_key).to_vec(), None)
            };
            if is_live || lists_tombstone(&key) {
                let value = value.sound().map_or_else(placeholder_row, <[u8]>::to_vec);
                return Ok(Some(ShardHead { key, upload, shard, value, is_live }));
            }
        }
        Ok(None)
    }

    /// Takes the smallest head, which is that of `shard`, and puts the shard's next one in its
    /// place.
    fn pop_head(&mut self, shard: usize) -> Result<ShardHead, StoreError> {
        let next = self.read_next_head(shard)?;
        let mut smallest = self.heads.peek_mut().expect("the shard has a head");
        debug_assert_eq!(smallest.0.shard, shard);
        Ok(match next {
            Some(next) => std::mem::replace(&mut smallest.0, next),
            None => PeekMut::pop(smallest).0,
        })
    }

    /// Moves every shard past the keys that begin with `prefix`, as the smallest head does. Returns
    /// the witnesses of the prefix, if requested.
    fn skip_prefix(&mut self, prefix: &[u8]) -> Result<Vec<Witness>, StoreError> {
        let mut witnesses = Vec::new();
        let mut matching_shards = Vec::new();
        while let Some(Reverse(head)) = self.heads.peek()
            && head.key.starts_with(prefix)
        {
            matching_shards.push(head.shard);
            if self.plan.merged {
                witnesses.push(head.witness(self.plan));
            }
            self.heads.pop();
        }
        for shard in matching_shards {
            // Often a shard has only one such key, and a step is cheaper than a seek.
            let mut head = self.read_next_head(shard)?;
            if head.as_ref().is_some_and(|head| head.key.starts_with(prefix)) {
                head = match key::after_prefix(&encode_key(self.plan, prefix)) {
                    Some(after) => {
                        let ShardCursor { prefix, until, cursor } = &mut self.shards[shard];
                        let from = [&prefix[..], &after].concat();
                        *cursor = self.snapshot.cursor(self.plan.table, &from, until.as_deref())?;
                        self.read_next_head(shard)?
                    }
                    None => None,
                };
            }
            self.heads.extend(head.map(Reverse));
        }
        witnesses.sort_unstable_by_key(|witness| witness.shard);
        witnesses.truncate(Witness::MAX);
        Ok(witnesses)
    }
}

#[cfg(test)]
#[path = "list_tests.rs"]
mod tests;
