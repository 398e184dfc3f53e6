//! The size of a bucket. Each node counts its own share of the bucket, and no node has to hold all
//! of it.

use std::collections::BTreeMap;

use mews_base::id::{BucketId, NodeId, Position};
use mews_store::{
    Read, Stored, Table,
    table::{self, CounterRow},
};

use super::{full_copy::is_damage, hedged::PendingCalls, prefer_temporary, read::check_answer};
use crate::{effect::PeerError, flow, task::Cx, view::View};

/// The counts of a whole bucket.
pub type BucketUsage = CounterRow;

/// A bucket with its index shards.
pub type BucketShards = (BucketId, Vec<u16>);

/// The counters in one message, with some 100 bytes each.
const COUNTERS_PER_READ: usize = 1000;

/// The counts of one node, and the number of the bucket's index shards that they cover.
#[derive(Clone, Copy, Debug)]
struct NodeCounts {
    shards: usize,
    row: CounterRow,
}

/// The answers about one bucket.
struct Tally<'a> {
    bucket: BucketId,
    shards: &'a [u16],
    /// The number of these shards that each node holds.
    holders: BTreeMap<NodeId, usize>,
    answers: Vec<(NodeId, CounterRow)>,
    failure: Option<PeerError>,
}

impl<'a> Tally<'a> {
    fn new(view: &View, bucket: BucketId, shards: &'a [u16]) -> Self {
        let mut holders = BTreeMap::new();
        for shard in shards {
            for node in view.ring.replicas(Position::of_shard(bucket, *shard)).nodes {
                *holders.entry(*node).or_default() += 1;
            }
        }
        Self { bucket, shards, holders, answers: Vec::new(), failure: None }
    }

    fn record_answer(&mut self, node: NodeId, answer: Result<CounterRow, PeerError>) {
        match answer {
            Ok(row) => self.answers.push((node, row)),
            Err(error) => self.failure = Some(prefer_temporary(self.failure.take(), error)),
        }
    }

    /// Whether each acknowledged object is in the count of some answer.
    fn has_read_quorums(&self, view: &View) -> bool {
        self.shards.iter().all(|shard| {
            let replicas = view.ring.replicas(Position::of_shard(self.bucket, *shard));
            let nodes = self.answers.iter().map(|(node, _)| node);
            // Other nodes refuse to answer while they recover.
            let trusted = nodes.filter(|node| **node != view.node || !view.recovering);
            trusted.filter(|node| replicas.nodes.contains(node)).count() >= replicas.read_quorum()
        })
    }

    fn estimate_usage(self) -> Result<BucketUsage, PeerError> {
        let count = |(node, row)| NodeCounts { shards: self.holders[&node], row };
        let counts: Vec<_> = self.answers.into_iter().map(count).collect();
        estimate_total(&counts, self.shards.len())
            .ok_or(self.failure.unwrap_or(PeerError::Unreachable))
    }

    /// `None` unless this node has a sound count of all shards.
    async fn read_own_total(&self, cx: &Cx) -> Result<Option<BucketUsage>, PeerError> {
        let view = cx.view();
        if self.holders.get(&view.node) != Some(&self.shards.len()) || view.recovering {
            return Ok(None);
        }
        let mut values = match read_counters(cx, view.node, vec![self.bucket]).await {
            Err(PeerError::Store(error)) if is_damage(&error) => return Ok(None),
            values => values?,
        };
        decode_counter(values.pop().flatten()).map(Some)
    }
}

/// Asks each connected holder about all of its buckets at once. Returns the first result of
/// `conclude`, which sees the tallies after each answer; `None` once all holders have answered or
/// failed.
async fn ask_holders(
    cx: &Cx,
    tallies: &mut [Tally<'_>],
    conclude: &(dyn Fn(&[Tally<'_>]) -> Option<BucketUsage> + Sync),
) -> Option<BucketUsage> {
    let mut held: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (index, tally) in tallies.iter().enumerate() {
        for node in tally.holders.keys().filter(|node| cx.view().is_up(**node)) {
            held.entry(*node).or_default().push(index);
        }
    }
    let mut pending = PendingCalls::new();
    for (node, indices) in held {
        for page in indices.chunks(COUNTERS_PER_READ) {
            let buckets = page.iter().map(|index| tallies[*index].bucket).collect();
            pending.push((node, page.to_vec()), Box::pin(read_counters(cx, node, buckets)));
        }
    }
    while !pending.is_empty() {
        let ((node, page), mut answer) = pending.next().await;
        for (place, index) in page.into_iter().enumerate() {
            let counter = match &mut answer {
                Ok(values) => decode_counter(values[place].take()),
                Err(error) => Err(error.clone()),
            };
            tallies[index].record_answer(node, counter);
        }
        if let Some(usage) = conclude(tallies) {
            return Some(usage);
        }
    }
    None
}

/// The contents of a bucket with these shards, from all nodes that hold any of it. Exact if all
/// nodes answer and are in sync; otherwise it is off by the rows that some of them lack.
///
/// # Errors
/// [`PeerError`] if no node answers.
pub async fn read_usage(
    cx: &Cx,
    bucket: BucketId,
    shards: &[u16],
) -> Result<BucketUsage, PeerError> {
    let mut tally = Tally::new(cx.view(), bucket, shards);
    ask_holders(cx, std::slice::from_mut(&mut tally), &|_| None).await;
    tally.estimate_usage()
}

/// [`read_usage`] for each of these buckets, in their order.
///
/// # Errors
/// [`PeerError`] if no node answers for one of them.
pub async fn read_usages(cx: &Cx, buckets: &[BucketShards]) -> Result<Vec<BucketUsage>, PeerError> {
    let mut usages = Vec::with_capacity(buckets.len());
    for page in buckets.chunks(COUNTERS_PER_READ) {
        let mut tallies = begin_tallies(cx.view(), page);
        ask_holders(cx, &mut tallies, &|_| None).await;
        for tally in tallies {
            usages.push(tally.estimate_usage()?);
        }
    }
    Ok(usages)
}

/// The usage of these buckets together, or an upper bound of it that `fits`. Asks no other node
/// about a bucket of which this node holds all shards.
///
/// The bound spares the wait for slow nodes. It is the unscaled sum of the answers, once each shard
/// has a read quorum. An extrapolation would be no bound: it counts only a part of a large object
/// whose holders are slow.
///
/// # Errors
/// As [`read_usages`]'s.
pub async fn read_usage_or_bound(
    cx: &Cx,
    buckets: &[BucketShards],
    fits: &(dyn Fn(BucketUsage) -> bool + Sync),
) -> Result<BucketUsage, PeerError> {
    let view = cx.view();
    let tallies = begin_tallies(view, buckets);
    let reads = tallies.iter().map(|tally| tally.read_own_total(cx)).collect();
    let own_totals = flow::try_join_bounded(reads).await?;
    let mut own = BucketUsage::default();
    let mut spread = Vec::new();
    for (tally, total) in tallies.into_iter().zip(own_totals) {
        match total {
            Some(total) => own = add_usage(own, total),
            None => spread.push(tally),
        }
    }
    let find_bound = |tallies: &[Tally<'_>]| {
        let rows = tallies.iter().flat_map(|tally| &tally.answers).map(|(_, row)| *row);
        let sum = rows.fold(own, add_usage);
        let is_bound = tallies.iter().all(|tally| tally.has_read_quorums(view));
        if is_bound && fits(sum) { Some(sum) } else { None }
    };
    if let Some(bound) = ask_holders(cx, &mut spread, &find_bound).await {
        return Ok(bound);
    }
    spread.into_iter().try_fold(own, |sum, tally| Ok(add_usage(sum, tally.estimate_usage()?)))
}

pub fn add_usage(a: BucketUsage, b: BucketUsage) -> BucketUsage {
    BucketUsage {
        objects: a.objects.saturating_add(b.objects),
        bytes: a.bytes.saturating_add(b.bytes),
        uploads: a.uploads.saturating_add(b.uploads),
        parts: a.parts.saturating_add(b.parts),
        versions: a.versions.saturating_add(b.versions),
        metadata: a.metadata.saturating_add(b.metadata),
    }
}

fn begin_tallies<'a>(view: &View, buckets: &'a [BucketShards]) -> Vec<Tally<'a>> {
    buckets.iter().map(|(bucket, shards)| Tally::new(view, *bucket, shards)).collect()
}

/// One value for each bucket.
async fn read_counters(
    cx: &Cx,
    node: NodeId,
    buckets: Vec<BucketId>,
) -> Result<Vec<Option<Stored>>, PeerError> {
    let read = Read::Get(buckets.into_iter().map(|id| (Table::Counter, id.0.to_vec())).collect());
    let answer = cx.read(node, read.clone()).await?;
    Ok(check_answer(&read, answer)?.into_values())
}

fn decode_counter(value: Option<Stored>) -> Result<CounterRow, PeerError> {
    Ok(table::decode_optional(Table::Counter, value)?.unwrap_or_default())
}

/// The total, from the counts of some nodes. A node that counts all shards is exact; of several,
/// the greatest count wins, because the others lag behind. Otherwise, the total is extrapolated
/// from the counted shards, as keys are distributed evenly.
fn estimate_total(counts: &[NodeCounts], shards: usize) -> Option<BucketUsage> {
    let whole = counts.iter().filter(|counted| counted.shards == shards);
    let whole = whole.map(|counted| counted.row).reduce(|a, b| CounterRow {
        objects: a.objects.max(b.objects),
        bytes: a.bytes.max(b.bytes),
        uploads: a.uploads.max(b.uploads),
        parts: a.parts.max(b.parts),
        versions: a.versions.max(b.versions),
        metadata: a.metadata.max(b.metadata),
    });
    if whole.is_some() {
        return whole;
    }
    let copies = counts.iter().map(|counted| counted.shards as u128).sum::<u128>();
    if copies == 0 {
        return None;
    }
    let scaled = |of: fn(&CounterRow) -> u64| {
        let sum = counts.iter().map(|counted| u128::from(of(&counted.row))).sum::<u128>();
        u64::try_from((sum * shards as u128).div_ceil(copies)).unwrap_or(u64::MAX)
    };
    Some(BucketUsage {
        objects: scaled(|row| row.objects),
        bytes: scaled(|row| row.bytes),
        uploads: scaled(|row| row.uploads),
        parts: scaled(|row| row.parts),
        versions: scaled(|row| row.versions),
        metadata: scaled(|row| row.metadata),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_counts(all: &[(usize, u64)]) -> Vec<NodeCounts> {
        let counted = |(shards, objects): &(usize, u64)| {
            let bytes = objects * 10;
            let uploads = 1;
            let row = CounterRow { objects: *objects, bytes, uploads, ..CounterRow::default() };
            NodeCounts { shards: *shards, row }
        };
        all.iter().map(counted).collect()
    }

    #[test]
    fn usage_prefers_a_node_with_all_shards() {
        let usage = estimate_total(&build_counts(&[(4, 7), (4, 9), (2, 100)]), 4).expect("counted");
        assert_eq!((usage.objects, usage.bytes, usage.uploads), (9, 90, 1));
    }

    #[test]
    fn usage_counts_replicated_objects_once() {
        // Four shards with five objects each, in two copies, on three nodes.
        let usage =
            estimate_total(&build_counts(&[(3, 15), (3, 15), (2, 10)]), 4).expect("counted");
        assert_eq!((usage.objects, usage.bytes), (20, 200));
    }

    #[test]
    fn usage_extrapolates_uncounted_shards() {
        assert_eq!(
            estimate_total(&build_counts(&[(1, 5), (2, 10)]), 4).map(|usage| usage.objects),
            Some(20)
        );
        assert_eq!(estimate_total(&[], 4), None);
    }
}
