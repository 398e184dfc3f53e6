//! The size of a bucket. Each node counts its own share of the bucket, and no node has to hold all of it.

use std::collections::BTreeMap;

use mews_base::id::{BucketId, NodeId, Position};
use mews_store::{
    Answer, Read, Table,
    table::{self, CounterRow},
};

use super::prefer_temporary;
use crate::{effect::PeerError, task::Cx, view::View};

/// The counts of a whole bucket.
pub type BucketUsage = CounterRow;

/// The counts of one node, and the number of the bucket's index shards that they cover.
#[derive(Clone, Copy, Debug)]
struct NodeCounts {
    shards: usize,
    row: CounterRow,
}

/// The number of a bucket's index shards that each node holds.
fn count_shards_per_node(view: &View, bucket: BucketId, shards: &[u16]) -> BTreeMap<NodeId, usize> {
    let mut holders = BTreeMap::new();
    for shard in shards {
        for node in view.ring.replicas(Position::of_shard(bucket, *shard)).nodes {
            *holders.entry(*node).or_default() += 1;
        }
    }
    holders
}

/// The contents of a bucket with these shards, from all nodes that hold any of it. Exact if all nodes answer
/// and are in sync; otherwise it is off by the rows that some of them lack.
///
/// # Errors
/// [`PeerError`] if no node answers.
pub async fn read_usage(
    cx: &Cx,
    bucket: BucketId,
    shards: &[u16],
) -> Result<BucketUsage, PeerError> {
    let holders = count_shards_per_node(cx.view(), bucket, shards);
    let asked = holders.iter().filter(|(node, _)| cx.view().is_up(**node));
    let asked: Vec<_> =
        asked.map(|(node, held)| (*held, cx.read(*node, build_counter_read(bucket)))).collect();
    let mut counts = Vec::new();
    let mut failure = None;
    for (held, asked) in asked {
        match asked.await.and_then(decode_counter) {
            Ok(row) => counts.push(NodeCounts { shards: held, row }),
            Err(error) => failure = Some(prefer_temporary(failure.take(), error)),
        }
    }
    estimate_total(&counts, shards.len()).ok_or_else(|| failure.unwrap_or(PeerError::Unreachable))
}

/// The same without waiting for other nodes, if this node holds all shards.
///
/// # Errors
/// As [`read_usage`]'s.
pub async fn read_usage_nearby(
    cx: &Cx,
    bucket: BucketId,
    shards: &[u16],
) -> Result<BucketUsage, PeerError> {
    let view = cx.view();
    let here = count_shards_per_node(view, bucket, shards).get(&view.node).copied();
    if here != Some(shards.len()) || view.recovering {
        return read_usage(cx, bucket, shards).await;
    }
    match cx.read(view.node, build_counter_read(bucket)).await {
        Err(PeerError::Store(error)) if super::full_copy::is_damage(&error) => {
            read_usage(cx, bucket, shards).await
        }
        answer => decode_counter(answer?),
    }
}

fn build_counter_read(bucket: BucketId) -> Read {
    Read::Get(vec![(Table::Counter, bucket.0.to_vec())])
}

fn decode_counter(answer: Answer) -> Result<CounterRow, PeerError> {
    let answer = super::read::check_answer(&build_counter_read(BucketId::default()), answer)?;
    let Some(value) = answer.into_values().pop().flatten() else {
        return Ok(CounterRow::default());
    };
    table::decode(Table::Counter, &value).map_err(PeerError::Store)
}

/// The total, from the counts of some nodes. A node that counts all shards is exact; of several, the greatest count
/// wins, because the others lag behind. Otherwise, the total is extrapolated from the counted shards, as keys are
/// distributed evenly.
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
