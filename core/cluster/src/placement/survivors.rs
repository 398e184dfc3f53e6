//! The data that remains if nodes are permanently lost.

use mews_base::id::NodeId;

use super::lineage::Lineage;

/// Partitions by the number of their copies on the remaining nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survivors {
    /// The replication factor before the loss.
    pub replication: usize,
    /// At index n, the number of partitions with n copies left.
    pub copies: Vec<usize>,
    /// Partitions that may lack acknowledged writes: some copies are left, but too few.
    pub stale: usize,
}

impl Survivors {
    /// Counts the copies that reads use. Copies on a node that is not `complete` do not count.
    pub fn count(lineage: &Lineage, lost: &[NodeId], complete: impl Fn(NodeId) -> bool) -> Self {
        let Some(layout) = lineage.layout(lineage.read_version()) else { return Self::default() };
        let replication = usize::from(layout.parameters.replication);
        let mut copies = vec![0; replication + 1];
        let mut stale = 0;
        for partition in 0..layout.partitions() {
            let nodes = lineage.replicas(layout, partition);
            let left = nodes.iter().filter(|node| !lost.contains(node) && complete(**node)).count();
            copies[left] += 1;
            // A write quorum overlaps any set of this many replicas, so one of them has each
            // acknowledged write.
            let before = layout.replicas(partition).len();
            stale += usize::from(left > 0 && left < before.div_ceil(2));
        }
        Self { replication, copies, stale }
    }

    /// Partitions without any copy.
    pub fn lost_partitions(&self) -> usize {
        self.copies.first().copied().unwrap_or(0)
    }

    /// The number of all partitions.
    pub fn partitions(&self) -> usize {
        self.copies.iter().sum()
    }
}
