//! Decides which snapshots count for an undo, and whether they cover all shards of its bucket.

use std::collections::BTreeSet;

use mews_base::{
    id::{NodeId, Position},
    time::Timestamp,
};
use mews_cluster::view::Ring;
use mews_domain::undo::source::SnapshotSource;

/// The nodes without a snapshot, in the partitions where too few have one. A quorum has each
/// acknowledged row and block.
pub(super) fn list_needed_nodes(ring: &Ring, with_snapshot: &[NodeId]) -> BTreeSet<NodeId> {
    let mut needed = BTreeSet::new();
    for (position, _) in ring.partitions() {
        let replicas = ring.replicas(position);
        if replicas.count_among(with_snapshot) < replicas.sync_quorum() {
            needed.extend(replicas.nodes.iter().filter(|node| !with_snapshot.contains(node)));
        }
    }
    needed
}

/// Drops the snapshots of nodes without partitions, if the present layout has its own snapshots
/// from before `since`.
///
/// Such a node may have been removed while it was off. Its snapshots then have all objects that
/// were deleted in the meantime, and no other source still has their tombstones.
pub(super) fn drop_superseded(ring: &Ring, since: Timestamp, snapshots: &mut Vec<SnapshotSource>) {
    let of_present_layout = snapshots
        .iter()
        .filter(|snapshot| snapshot.layout_version == ring.version() && snapshot.dated < since);
    let with_snapshot: Vec<NodeId> = of_present_layout.map(|snapshot| snapshot.node).collect();
    if list_needed_nodes(ring, &with_snapshot).is_empty() {
        let storage = ring.full_copy();
        snapshots.retain(|snapshot| storage.nodes.contains(&snapshot.node));
    }
}

/// Whether these nodes include a quorum of each shard. A single replica may have been off, and have
/// only old versions.
pub(super) fn has_quorums(ring: &Ring, shards: &[Position], nodes: &[NodeId]) -> bool {
    shards.iter().all(|position| {
        let replicas = ring.replicas(*position);
        replicas.count_among(nodes) >= replicas.sync_quorum().max(1)
    })
}

/// The replicas of the shards that are in no snapshot. A day after a deletion in such a shard,
/// nothing even names the object. A shard needs no snapshot if one of its holders is among
/// `with_trash`.
pub(super) fn list_uncovered_nodes(
    ring: &Ring,
    shards: &[Position],
    snapshots: &[SnapshotSource],
    with_trash: &[NodeId],
) -> BTreeSet<NodeId> {
    let mut uncovered = BTreeSet::new();
    for position in shards {
        let sources = ring.sources(*position);
        let has_shard = |snapshot: &SnapshotSource| {
            snapshot.bucket.is_some() && sources.contains(&snapshot.node)
        };
        if !snapshots.iter().any(has_shard) && !with_trash.iter().any(|node| sources.contains(node))
        {
            uncovered.extend(ring.replicas(*position).nodes);
        }
    }
    uncovered
}

#[cfg(test)]
mod tests {
    use mews_cluster::{effect::SnapshotId, view::Consistency};
    use mews_core::testing::cluster::{build_layout, node_id};
    use mews_store::table::access::BucketRow;

    use super::*;

    const SINCE: Timestamp = Timestamp(50);

    /// Version 2 of a layout, in which these nodes hold all partitions.
    fn build_ring(holders: &[usize]) -> Ring {
        let layout = build_layout(2, 4, |_| holders.to_vec());
        Ring::new(&[&layout], 2, &[], Consistency::Consistent, &|node| (0, node))
    }

    fn build_snapshot(node: usize, layout_version: u64, time: u64) -> SnapshotSource {
        SnapshotSource {
            node: node_id(node),
            id: SnapshotId { at: Timestamp(time), is_daily: true },
            number: time,
            dated: Timestamp(time),
            layout_version,
            has_all_partitions: false,
            bucket: Some(BucketRow::default()),
        }
    }

    #[test]
    fn a_removed_node_counts_only_until_a_quorum_has_its_own_snapshots() {
        let ring = build_ring(&[0, 1, 2]);
        for (second, counts) in [
            (build_snapshot(1, 2, 40), false),
            (build_snapshot(1, 1, 40), true),
            (build_snapshot(1, 2, 60), true),
            (build_snapshot(0, 2, 45), true),
        ] {
            let removed = build_snapshot(3, 2, 49);
            let mut snapshots = vec![build_snapshot(0, 2, 40), second.clone(), removed.clone()];
            drop_superseded(&ring, SINCE, &mut snapshots);
            assert_eq!(snapshots.contains(&removed), counts, "{second:?}");
            assert!(snapshots.contains(&second));
        }
    }

    #[test]
    fn one_replica_of_three_does_not_decide_the_version() {
        let ring = build_ring(&[0, 1, 2]);
        assert!(!has_quorums(&ring, &[Position(0)], &[node_id(0), node_id(3)]));
        assert!(has_quorums(&ring, &[Position(0)], &[node_id(0), node_id(2)]));
    }

    #[test]
    fn the_replicas_of_a_shard_without_a_snapshot_are_named() {
        let ring = build_ring(&[0, 1]);
        let without_bucket = SnapshotSource { bucket: None, ..build_snapshot(0, 2, 40) };
        let mut snapshots = vec![without_bucket, build_snapshot(3, 2, 40)];
        let replicas = BTreeSet::from([node_id(0), node_id(1)]);
        assert_eq!(
            list_uncovered_nodes(&ring, &[Position(0)], &snapshots, &[node_id(3)]),
            replicas
        );
        assert!(list_uncovered_nodes(&ring, &[Position(0)], &snapshots, &[node_id(1)]).is_empty());
        snapshots.push(build_snapshot(1, 2, 40));
        assert!(list_uncovered_nodes(&ring, &[Position(0)], &snapshots, &[]).is_empty());
    }
}
