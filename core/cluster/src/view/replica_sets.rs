//! The nodes that hold each partition of one layout, nearest first, and their stand-ins after a
//! loss.

use std::{collections::BTreeMap, sync::Arc};

use mews_base::{
    id::{NodeId, Position},
    sort,
};

use super::{Consistency, Replicas};
use crate::placement::layout::Layout;

/// The replica sets of one layout.
#[derive(Debug)]
pub(super) struct ReplicaSets {
    pub(super) version: u64,
    pub(super) bits: u8,
    /// The distinct sets.
    pub(super) sets: Vec<ReplicaSet>,
    /// The index of each partition's set.
    pub(super) set_indices: Arc<[u16]>,
    /// All nodes that hold any partition.
    pub(super) storage: ReplicaSet,
    /// All its nodes are lost, and those of the newest layout stand in for them.
    pub(super) is_taken_over: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReplicaSet {
    /// The members, nearest first.
    pub(super) nodes: Vec<NodeId>,
    /// The number of members before some were permanently lost.
    pub(super) original_len: usize,
}

impl ReplicaSet {
    pub(super) fn new(nodes: Vec<NodeId>) -> Self {
        Self { original_len: nodes.len(), nodes }
    }

    pub(super) fn replicas(&self, mode: Consistency) -> Replicas<'_> {
        Replicas { nodes: &self.nodes, original_len: self.original_len, mode }
    }
}

impl ReplicaSets {
    pub(super) fn new(layout: &Layout, distance: &dyn Fn(NodeId) -> (u64, NodeId)) -> Self {
        let mut sets: Vec<ReplicaSet> = Vec::new();
        let mut index = BTreeMap::new();
        let set_indices = (0..layout.partitions()).map(|partition| {
            let nodes = layout.replicas(partition);
            *index.entry(nodes).or_insert_with_key(|nodes| {
                let mut nodes = nodes.clone();
                sort::by_key(&mut nodes, |node| distance(*node));
                sets.push(ReplicaSet::new(nodes));
                u16::try_from(sets.len() - 1).expect("not more sets than partitions, at most 4096")
            })
        });
        let set_indices = set_indices.collect();
        let mut storage = ReplicaSet::new(layout.storage.clone());
        sort::by_key(&mut storage.nodes, |node| distance(*node));
        let version = layout.version;
        let bits = layout.parameters.bits;
        Self { version, bits, sets, set_indices, storage, is_taken_over: false }
    }

    /// The same sets with their members in another order. The sets of the partitions stay the same.
    pub(super) fn reordered(&self, distance: &dyn Fn(NodeId) -> (u64, NodeId)) -> Self {
        let mut sets = self.sets.clone();
        let mut storage = self.storage.clone();
        for set in sets.iter_mut().chain([&mut storage]) {
            sort::by_key(&mut set.nodes, |node| distance(*node));
        }
        Self { sets, set_indices: Arc::clone(&self.set_indices), storage, ..*self }
    }

    /// The same sets without lost nodes. If a set has no members left, there is nothing to read,
    /// and the replicas of the `newest` layout take over.
    pub(super) fn without_lost(
        &self,
        newest: &Self,
        is_lost: &dyn Fn(NodeId, u64) -> bool,
    ) -> Self {
        let left = |set: &ReplicaSet, instead: &ReplicaSet| {
            let left = set.nodes.iter().copied().filter(|node| !is_lost(*node, self.version));
            let nodes: Vec<NodeId> = left.collect();
            if nodes.is_empty() {
                instead.clone()
            } else {
                ReplicaSet { nodes, original_len: set.original_len }
            }
        };
        let width = (1_usize << 16) / self.set_indices.len();
        let mut sets: Vec<ReplicaSet> = Vec::new();
        let set_indices = (0..self.set_indices.len()).map(|partition| {
            let first = Position(u16::try_from(partition * width).expect("below 2 to the 16th"));
            let set = left(self.at(first), newest.at(first));
            let at = sets.iter().position(|each| *each == set).unwrap_or_else(|| {
                sets.push(set);
                sets.len() - 1
            });
            u16::try_from(at).expect("not more sets than partitions, at most 4096")
        });
        let set_indices = set_indices.collect();
        let storage = left(&self.storage, &newest.storage);
        let is_taken_over = self.storage.nodes.iter().all(|node| is_lost(*node, self.version));
        Self { version: self.version, bits: self.bits, sets, set_indices, storage, is_taken_over }
    }

    pub(super) fn at(&self, position: Position) -> &ReplicaSet {
        let partition = usize::from(position.0) >> (16 - self.bits);
        &self.sets[usize::from(self.set_indices[partition])]
    }
}
