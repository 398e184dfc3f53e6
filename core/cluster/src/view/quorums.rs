//! Consistency modes and the sizes of their quorums.

use mews_base::id::NodeId;

/// The guarantees of reads and writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Overlapping quorums of reads and writes.
    #[default]
    Consistent,
    /// Reads use one replica: they may miss the latest write.
    Degraded,
    /// Reads and writes use one replica: the latest write may be lost.
    Dangerous,
}

/// The replica set of a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replicas<'a> {
    /// The members, nearest first.
    pub nodes: &'a [NodeId],
    /// The number of members before some were permanently lost.
    pub(super) original_len: usize,
    pub(super) mode: Consistency,
}

impl Replicas<'_> {
    pub fn read_quorum(&self) -> usize {
        self.mode.quorums(self.nodes.len(), self.original_len).read
    }

    /// The number of replicas to ask so that one of them knows each write that a write quorum
    /// knows. A replica needs it before it vouches for its data. Weaker consistency modes do not
    /// lower it: they concern single answers, while all later answers build on this one. If writes
    /// have no quorum either, a majority is the best that does not wait for all replicas.
    pub fn sync_quorum(&self) -> usize {
        Consistency::Consistent.quorums(self.nodes.len(), self.original_len).read
    }

    /// The number of equal answers which prove that a write quorum has what they agree on. With an
    /// even number of replicas, it is one more than a read quorum. In modes where reads may miss
    /// writes, it is no larger than a read quorum.
    pub fn proof_quorum(&self) -> usize {
        match self.mode {
            Consistency::Consistent => self.write_quorum(),
            Consistency::Degraded | Consistency::Dangerous => self.read_quorum(),
        }
    }

    /// The number of replicas that must lack a row to prove that no write of it was acknowledged.
    pub fn absence_quorum(&self) -> usize {
        match self.mode {
            Consistency::Consistent | Consistency::Degraded => self.sync_quorum(),
            Consistency::Dangerous => self.nodes.len(),
        }
    }

    pub fn write_quorum(&self) -> usize {
        self.mode.quorums(self.nodes.len(), self.original_len).write
    }

    /// The number of members among `nodes`.
    pub fn count_among(&self, nodes: &[NodeId]) -> usize {
        self.nodes.iter().filter(|node| nodes.contains(node)).count()
    }

    /// Whether `nodes` include a write quorum.
    pub fn has_write_quorum(&self, nodes: &[NodeId]) -> bool {
        self.count_among(nodes) >= self.write_quorum()
    }

    /// Whether these are the same nodes with the same quorums.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.nodes == other.nodes && self.sync_quorum() == other.sync_quorum()
    }
}

/// The number of replicas that must answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorums {
    pub read: usize,
    pub write: usize,
}

impl Consistency {
    /// The quorums among the `left` replicas of the `before`; the others are permanently lost.
    ///
    /// The lost ones may have acknowledged a write together with the fewest others that make a
    /// quorum. So a read asks as many replicas as before, or all that are left, and finds each such
    /// write. A write quorum is no smaller, because its callers rely on the same property.
    pub fn quorums(self, left: usize, before: usize) -> Quorums {
        let read = before.div_ceil(2).min(left);
        let one = left.min(1);
        let write = (left + 1 - left.div_ceil(2)).max(read);
        match self {
            Self::Consistent => Quorums { read, write },
            Self::Degraded => Quorums { read: one, write },
            Self::Dangerous => Quorums { read: one, write: one },
        }
    }
}
