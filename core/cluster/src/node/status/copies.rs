//! The copies that nodes hold, by their own reports. Every statement about copies and availability
//! comes from here, because a layout only says where copies belong.
//!
//! A quorum has each acknowledged row. That is not true of blocks, which follow their rows: a new
//! replica votes in quorums while it still fetches them. So data is readable only if one of the
//! reached replicas also lacks no block.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use mews_base::id::NodeId;

use super::{NodeStatus, Status};
use crate::placement::layout::Layout;

/// Numbers of partitions, for a node that reaches only some nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    pub partitions: usize,
    pub with_read_quorum: usize,
    /// With a read quorum and all blocks.
    pub readable: usize,
    /// With a read quorum, but perhaps without some blocks.
    pub lacking_blocks: usize,
    /// With a read quorum, but the repair of a stale row would wait for a faulty metadata disk.
    pub stalled: usize,
    /// With the quorums for reads and writes.
    pub with_quorum: usize,
    /// Those whose write quorum also has free disk space.
    pub writable: usize,
    /// Whose replicas are all reached, and have their rows.
    pub fully_reached: usize,
    /// A majority can store settings of the cluster.
    pub can_change_settings: bool,
    /// A write quorum of some partition can store rows too, as changes of buckets and keys need.
    pub can_change_buckets: bool,
    /// The least and the greatest number of a partition's replicas that are known to lack nothing.
    pub complete_copies: (usize, usize),
    /// The least number of a partition's replicas that are complete, or are only being checked. It
    /// proves nothing.
    pub expected_copies: usize,
}

impl Availability {
    /// The copies beyond the proven ones that a check is expected to confirm.
    pub fn count_copies_being_checked(self) -> usize {
        self.expected_copies.saturating_sub(self.complete_copies.0)
    }

    /// A number of partitions as a share of the data, rounded up.
    pub fn to_percent(self, partitions: usize) -> usize {
        (100 * partitions).div_ceil(self.partitions.max(1))
    }
}

/// What the reached nodes of a replica set can do.
#[derive(Clone, Copy)]
struct Abilities {
    can_read: bool,
    has_quorum: bool,
    can_write: bool,
    /// Rows of buckets and keys need no data disk, and may use the reserve of a full metadata disk.
    can_commit: bool,
    can_repair: bool,
    has_all: bool,
}

impl Abilities {
    const ALL: Self = Self {
        can_read: true,
        has_quorum: true,
        can_write: true,
        can_commit: true,
        can_repair: true,
        has_all: true,
    };

    fn and(self, other: Self) -> Self {
        Self {
            can_read: self.can_read && other.can_read,
            has_quorum: self.has_quorum && other.has_quorum,
            can_write: self.can_write && other.can_write,
            can_commit: self.can_commit && other.can_commit,
            can_repair: self.can_repair && other.can_repair,
            has_all: self.has_all && other.has_all,
        }
    }
}

impl NodeStatus {
    /// Whether it is up, and has counted no missing block among those that this layout version
    /// assigns to it.
    pub fn has_all_blocks(&self, version: u64) -> bool {
        let counted = self.missing.filter(|missing| missing.version >= version);
        self.up
            && !self.recovering
            && !self.has_unreadable_disk()
            && counted.is_some_and(|missing| missing.blocks() == 0)
    }

    /// Whether it is known to lack more than recent writes of what this layout version assigns to
    /// it.
    fn is_incomplete(&self, version: u64) -> bool {
        let missing = self.missing.unwrap_or_default();
        // While clients write, blocks also pass through the queue of a node that has all the
        // others.
        let is_filling = missing.queued > 0 && self.filled_version < version;
        self.recovering || self.has_unreadable_disk() || missing.failed > 0 || is_filling
    }

    /// Whether it may lack writes that a node within its reach has.
    pub fn is_catching_up(&self) -> bool {
        self.notices.may_lack_writes && self.network.is_comparing
    }

    /// Whether it refuses a whole block or a row for lack of space, which is also true with a
    /// faulty disk.
    pub fn is_full(&self) -> bool {
        let mut spaces = [self.disk, self.condition.metadata].into_iter().flatten();
        spaces.any(|space| space.is_full())
            || self.has_full_data_disks()
            || self.has_full_metadata_disk()
    }
}

/// Some of the nodes that are up.
struct Reach<'a> {
    status: &'a Status,
    nodes: BTreeMap<NodeId, &'a NodeStatus>,
}

impl Reach<'_> {
    /// `before` also counts the permanently lost members of the set.
    fn judge_set(&self, set: &[NodeId], before: usize) -> Abilities {
        if set.is_empty() {
            // All are lost for good, and the replicas of the next layout have taken over.
            return Abilities::ALL;
        }
        let needed = self.status.consistency.quorums(set.len(), before);
        let reached = || set.iter().filter_map(|id| self.nodes.get(id));
        // A recovering node accepts writes, while others answer reads for it.
        let readers = reached().filter(|node| !node.recovering).count();
        let can_read = readers >= needed.read;
        let sound = || reached().filter(|node| node.find_faulty_metadata_disk().is_none());
        let with_space = sound().filter(|node| !node.has_used_up_space(true));
        Abilities {
            can_read,
            can_commit: can_read && sound().count() >= needed.write,
            // A single answer needs no repair, and a read skips one that only full disks refuse.
            can_repair: needed.read == 1
                || sound().count() == reached().count()
                || with_space.count() >= needed.write,
            has_quorum: can_read && reached().count() >= needed.write,
            can_write: can_read && reached().filter(|node| !node.is_full()).count() >= needed.write,
            has_all: readers == set.len(),
        }
    }

    /// Whether the blocks of a partition are within reach. `sets` are its replicas in the layouts
    /// in force.
    fn has_blocks(&self, partition: usize, sets: &[(&Layout, Vec<NodeId>)]) -> bool {
        let replicas = || {
            let each = sets.iter().map(|(layout, set)| (layout.version, set));
            each.flat_map(|(version, set)| set.iter().map(move |id| (version, self.nodes.get(id))))
        };
        if sets.iter().any(|(layout, set)| self.has_counted_all_blocks(layout, set)) {
            return true;
        }
        // Each may lack other blocks, as they do while clients write. Then all that may have one
        // must be within reach.
        let has_failed = |node: &&NodeStatus| {
            node.has_unreadable_disk() || node.missing.is_some_and(|it| it.failed > 0)
        };
        if replicas().any(|(_, node)| node.is_none_or(has_failed)) {
            return false;
        }
        let lineage = &self.status.lineage;
        let mut holders =
            lineage.active().chain(lineage.retired()).flat_map(|it| it.replicas(partition));
        replicas().any(|(version, node)| node.is_some_and(|it| it.filled_version >= version))
            || holders.all(|id| self.nodes.contains_key(&id))
    }

    /// Whether the counts of the reached replicas prove that no block is missing. A replica that is
    /// catching up has not counted the writes that it has missed, so it needs a read quorum without
    /// known losses.
    fn has_counted_all_blocks(&self, layout: &Layout, set: &[NodeId]) -> bool {
        let reached = || set.iter().filter_map(|id| self.nodes.get(id));
        let filled = || reached().filter(|node| node.has_all_blocks(layout.version));
        if filled().next().is_none() {
            return false;
        }
        let needed =
            self.status.consistency.quorums(set.len(), layout.parameters.replication.into());
        let intact = reached().filter(|node| !node.is_incomplete(layout.version));
        filled().any(|node| !node.is_catching_up())
            || intact.count() >= needed.read.min(reached().count())
    }

    fn count_complete(&self, sets: &[(&Layout, Vec<NodeId>)]) -> usize {
        let mut complete = BTreeSet::new();
        for (layout, set) in sets {
            let nodes = set.iter().filter_map(|id| self.nodes.get(id));
            let nodes =
                nodes.filter(|it| it.has_all_blocks(layout.version) && !it.is_catching_up());
            complete.extend(nodes.map(|node| node.id));
        }
        complete.len()
    }

    /// The replicas that are complete, or are only being checked.
    fn count_expected(&self, sets: &[(&Layout, Vec<NodeId>)]) -> usize {
        let oldest = sets.iter().map(|(layout, _)| layout.version).min();
        let mut expected = BTreeSet::new();
        for (layout, set) in sets {
            let version = layout.version;
            // A replica that a change adds is empty at first.
            let has_begun = |node: &NodeStatus| {
                Some(version) == oldest || node.missing.is_some_and(|it| it.version >= version)
            };
            let nodes = set.iter().filter_map(|id| self.nodes.get(id));
            let nodes = nodes.filter(|it| has_begun(it) && !it.is_incomplete(version));
            expected.extend(nodes.map(|node| node.id));
        }
        expected.len()
    }
}

/// Partitions that have the same replicas in each kept layout, and so are available together.
struct PartitionGroup {
    first: usize,
    count: usize,
}

impl Status {
    /// The availability at the queried node.
    pub fn assess(&self) -> Availability {
        self.assess_with(|_| true)
    }

    /// The availability at a node that reaches only some of the nodes that are up.
    pub fn assess_with(&self, is_reached: impl Fn(NodeId) -> bool) -> Availability {
        self.assess_partitions(self.list_partitions(), is_reached)
    }

    /// The availability of the partitions that a node holds in any layout in force.
    pub(super) fn assess_holdings(&self, node: NodeId) -> Availability {
        let is_held = |partition: &usize| {
            self.lineage.active().any(|layout| layout.replicas(*partition).contains(&node))
        };
        self.assess_quorums(self.list_partitions().filter(is_held), &self.reach(|_| true))
    }

    fn list_partitions(&self) -> Range<usize> {
        0..self.lineage.current().map_or(0, |layout| layout.partitions())
    }

    /// A small cluster has few groups, which makes it cheap to assess many failures.
    fn group_partitions(&self, partitions: impl Iterator<Item = usize>) -> Vec<PartitionGroup> {
        let layouts = Vec::from_iter(self.lineage.active().chain(self.lineage.retired()));
        let mut groups: BTreeMap<Vec<u16>, PartitionGroup> = BTreeMap::new();
        let mut replicas = Vec::new();
        for partition in partitions {
            replicas.clear();
            for layout in &layouts {
                replicas.extend_from_slice(layout.replica_indices(partition));
            }
            match groups.get_mut(&replicas) {
                Some(group) => group.count += 1,
                None => {
                    _ = groups
                        .insert(replicas.clone(), PartitionGroup { first: partition, count: 1 })
                }
            }
        }
        groups.into_values().collect()
    }

    /// The same for some partitions.
    pub fn assess_partitions(
        &self,
        partitions: impl Iterator<Item = usize>,
        is_reached: impl Fn(NodeId) -> bool,
    ) -> Availability {
        let reach = self.reach(is_reached);
        let total = self.assess_quorums(partitions, &reach);
        let has_all_read_quorums = || {
            let all = self.assess_quorums(self.list_partitions(), &reach);
            all.with_read_quorum == all.partitions
        };
        if self.judge_storage_nodes(&reach).can_read || has_all_read_quorums() {
            return total;
        }
        // A node that reaches neither a majority nor a read quorum of every partition may lack a
        // revocation, so it refuses all requests.
        let Availability { partitions, complete_copies, expected_copies, .. } = total;
        Availability { partitions, complete_copies, expected_copies, ..Availability::default() }
    }

    /// The abilities for the tables of which each node has a full copy.
    fn judge_storage_nodes(&self, reach: &Reach<'_>) -> Abilities {
        self.lineage.active().fold(Abilities::ALL, |all, layout| {
            let storage: Vec<NodeId> = self.lineage.storage(layout).collect();
            all.and(reach.judge_set(&storage, layout.storage.len()))
        })
    }

    /// What the replicas of some partitions can do, whether or not the node admits requests.
    fn assess_quorums(
        &self,
        partitions: impl Iterator<Item = usize>,
        reach: &Reach<'_>,
    ) -> Availability {
        let groups = self.group_partitions(partitions);
        if groups.is_empty() {
            return Availability::default();
        }
        let mut total = Availability {
            partitions: groups.iter().map(|group| group.count).sum(),
            can_change_settings: self.judge_storage_nodes(reach).can_commit,
            complete_copies: (usize::MAX, 0),
            expected_copies: usize::MAX,
            ..Availability::default()
        };
        for PartitionGroup { first: partition, count } in groups {
            let sets = self.list_replica_sets(partition);
            let able = sets.iter().fold(Abilities::ALL, |all, (layout, set)| {
                all.and(reach.judge_set(set, layout.parameters.replication.into()))
            });
            let is_readable = able.can_read && reach.has_blocks(partition, &sets);
            total.can_change_buckets |= total.can_change_settings && able.can_commit;
            total.with_read_quorum += count * usize::from(able.can_read);
            total.readable += count * usize::from(is_readable && able.can_repair);
            total.stalled += count * usize::from(able.can_read && !able.can_repair);
            total.lacking_blocks += count * usize::from(able.can_read && !is_readable);
            total.with_quorum += count * usize::from(able.has_quorum);
            total.writable += count * usize::from(able.can_write);
            total.fully_reached += count * usize::from(able.has_all);
            // Without a read quorum, an unreached node may have writes that all reached ones lack.
            let complete = if able.can_read { reach.count_complete(&sets) } else { 0 };
            let (least, most) = total.complete_copies;
            total.complete_copies = (least.min(complete), most.max(complete));
            let expected = if able.can_read { reach.count_expected(&sets) } else { 0 };
            total.expected_copies = total.expected_copies.min(expected);
        }
        total
    }

    /// The partitions of which some replicas are up, with or without a quorum, but none is known to
    /// have all blocks.
    pub fn count_partitions_lacking_blocks(&self) -> usize {
        let reach = self.reach(|_| true);
        let lacks = |partition: &usize| {
            let sets = self.list_replica_sets(*partition);
            let mut replicas = sets.iter().flat_map(|(_, set)| set);
            replicas.any(|id| reach.nodes.contains_key(id)) && !reach.has_blocks(*partition, &sets)
        };
        self.list_partitions().filter(lacks).count()
    }

    fn reach(&self, is_reached: impl Fn(NodeId) -> bool) -> Reach<'_> {
        let nodes = self.nodes.iter().filter(|node| node.up && is_reached(node.id));
        Reach { status: self, nodes: nodes.map(|node| (node.id, node)).collect() }
    }

    fn list_replica_sets(&self, partition: usize) -> Vec<(&Layout, Vec<NodeId>)> {
        self.lineage.active().map(|it| (&**it, self.lineage.replicas(it, partition))).collect()
    }

    /// The storage nodes of all layouts in force.
    pub fn list_storage_nodes(&self) -> BTreeSet<NodeId> {
        self.lineage.active().flat_map(|layout| self.lineage.storage(layout)).collect()
    }

    /// About how many bytes of recent writes exist only in a zone. Only one that acknowledges
    /// writes by itself has any.
    pub fn count_bytes_only_in(&self, zone: &str) -> u64 {
        let outside = self.nodes.iter().filter(|node| !self.is_in_zone(node.id, zone));
        let lag = outside.map(|node| self.count_lag_bytes(node)).fold(0, u64::saturating_add);
        let copies = usize::from(self.parameters.replication);
        let quorum = self.consistency.quorums(copies, copies).write;
        if lag > 0 && self.count_most_replicas_in(zone) >= quorum { lag } else { 0 }
    }

    /// The greatest number of a partition's replicas that the newest layout places in a zone.
    pub fn count_most_replicas_in(&self, zone: &str) -> usize {
        let Some(layout) = self.lineage.current() else { return 0 };
        let count = |partition| {
            layout.replicas(partition).iter().filter(|id| self.is_in_zone(**id, zone)).count()
        };
        (0..layout.partitions()).map(count).fold(0, usize::max)
    }

    fn is_in_zone(&self, node: NodeId, zone: &str) -> bool {
        self.lineage.role(node).is_some_and(|role| role.zone == zone)
    }
}
