//! The layouts that still matter, the staged changes, and each node's progress: the state that
//! nodes gossip.
//!
//! It is a CRDT: [`Lineage::merge`] is commutative, associative and idempotent. Local consequences,
//! such as retiring a version, are a separate step, [`Lineage::retire_versions`], so that merging
//! stays a pure merge.
//!
//! A new version passes through three [steps](Step). Once every node has *acknowledged* it, all
//! writes reach its replica sets. Then its storage nodes *sync*. Once all of them have, reads use
//! it, and when every node *reads* by it, older versions retire. Garage has similar layout
//! trackers; here, a version is readable when all its storage nodes are synced.

mod change;
mod fork;
mod stage;
mod stored;
mod wish;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub use change::Change;
pub use fork::{Fork, ForkError, Relation, Resolution, Side};
pub use stage::{ApplyError, Draft, StageError};
pub use wish::ZoneGap;

use super::{
    layout::{Layout, Role},
    staging::Staged,
    trackers::{Step, Trackers},
};
use mews_base::{
    id::{ClusterId, NodeId},
    level::Level,
};

/// The number of retired layouts to keep. Blocks may still be on their nodes. For rows, see
/// [`Lineage::stale_holders`].
pub const RETIRED_MAX: usize = 5;

/// The maximum number of layouts in force. Each one adds a replica set to every write, so a stuck
/// transition must be resolved before new ones begin.
pub const ACTIVE_MAX: usize = 5;

/// See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// `None` before the cluster's first layout.
    cluster: Option<ClusterId>,
    /// The layouts in force and the retired ones.
    layouts: BTreeMap<u64, Arc<Layout>>,
    /// The oldest version in force; older ones are retired. 0 before the first layout.
    oldest_active: u64,
    /// Lower versions are pruned from the lineage.
    oldest_kept: u64,
    /// Versions with two different layouts.
    conflicts: BTreeSet<u64>,
    staged: Staged,
    trackers: Trackers,
    /// See [`Lineage::forced_version`].
    forced_version: u64,
    /// Permanently lost nodes, each with the first version that does not need it; see
    /// [`Lineage::is_lost`].
    lost_nodes: BTreeMap<NodeId, u64>,
    /// The newest version that has lost nodes without being forced. It outlasts their entries.
    loss_version: u64,
    /// Removed nodes that have handed over everything, each with its first version without a role.
    drained_nodes: BTreeMap<NodeId, u64>,
    /// See [`Lineage::required_level`].
    required_level: Level,
    /// See [`Lineage::level`].
    level: Level,
}

/// The changes made by a merge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MergeChanges {
    /// Versions were added, removed or replaced.
    pub layouts: bool,
    /// A tracker advanced.
    pub trackers: bool,
    /// Staged changes differ.
    pub staged: bool,
    /// The level or the required level has risen.
    pub levels: bool,
    /// The lowest version for which the two sides had different layouts. The same layout wins on
    /// every node, and all claims about the other one are void. The operator should check the
    /// layout and apply a new version.
    pub conflict: Option<u64>,
}

impl MergeChanges {
    pub fn has_changes(self) -> bool {
        self.layouts || self.trackers || self.staged || self.levels
    }
}

/// The other lineage belongs to another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("belongs to cluster {theirs}, not to {ours}; clusters cannot be merged")]
pub struct ClusterMismatch {
    pub ours: ClusterId,
    pub theirs: ClusterId,
}

/// The nodes that a version in force waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingStep {
    pub version: u64,
    /// The step in progress.
    pub step: Step,
    /// The nodes that have not completed the step.
    pub nodes: Vec<NodeId>,
}

impl Lineage {
    /// The lineage of a new cluster of this release, with this first layout.
    pub fn new(cluster: ClusterId, layout: Layout) -> Self {
        let version = layout.version;
        Self {
            cluster: Some(cluster),
            layouts: BTreeMap::from([(version, Arc::new(layout))]),
            oldest_active: version,
            oldest_kept: version,
            required_level: Level::CURRENT,
            level: Level::CURRENT,
            ..Self::default()
        }
    }

    /// `None` before the cluster's first layout.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// The newest version; 0 before the first layout.
    pub fn version(&self) -> u64 {
        self.layouts.last_key_value().map_or(0, |(version, _)| *version)
    }

    pub fn current(&self) -> Option<&Arc<Layout>> {
        self.layouts.last_key_value().map(|(_, layout)| layout)
    }

    /// The layout of this version, if it is in force or was recently.
    pub fn layout(&self, version: u64) -> Option<&Arc<Layout>> {
        self.layouts.get(&version)
    }

    /// The versions in force, oldest first.
    pub fn active(&self) -> impl DoubleEndedIterator<Item = &Arc<Layout>> {
        self.layouts.range(self.oldest_active..).map(|(_, layout)| layout)
    }

    /// The retired versions that are kept, newest first.
    pub fn retired(&self) -> impl Iterator<Item = &Arc<Layout>> {
        self.layouts.range(..self.oldest_active).rev().map(|(_, layout)| layout)
    }

    /// The oldest version in force; 0 before the first layout.
    pub fn oldest(&self) -> u64 {
        self.oldest_active
    }

    /// The changes staged for the next version.
    pub fn staged(&self) -> &Staged {
        &self.staged
    }

    /// Each node's progress.
    pub fn trackers(&self) -> &Trackers {
        &self.trackers
    }

    /// Whether the other lineage has the same layouts. Cheaper than comparing their
    /// [hashes](Self::layouts_hash).
    pub fn has_layouts_of(&self, other: &Self) -> bool {
        self.layouts == other.layouts
    }

    /// Whether `node` no longer counts as a replica in layout `version`, because the cluster
    /// continues without it. The other replicas make up the quorums: see
    /// [`Consistency::quorums`](crate::view::Consistency::quorums). As long as they are a read
    /// quorum of all replicas, their quorums overlap those of all replicas. So nodes may learn of a
    /// loss at different times.
    pub fn is_lost(&self, node: NodeId, version: u64) -> bool {
        self.lost_nodes.get(&node).is_some_and(|since| version < *since)
    }

    /// The storage nodes of a layout, without lost ones.
    pub fn storage<'a>(&'a self, layout: &'a Layout) -> impl Iterator<Item = NodeId> + 'a {
        layout.storage.iter().copied().filter(|node| !self.is_lost(*node, layout.version))
    }

    /// The nodes that hold a partition in a layout, without lost ones.
    pub fn replicas(&self, layout: &Layout, partition: usize) -> Vec<NodeId> {
        let mut nodes = layout.replicas(partition);
        nodes.retain(|node| !self.is_lost(*node, layout.version));
        nodes
    }

    /// The newest version that went ahead without a write quorum of some partition; 0 if there was
    /// none. The missing nodes may have been partitioned but alive, and may have acknowledged
    /// writes that no node of a later layout has seen. Fewer nodes cannot do that alone. After a
    /// conflict in which a side has continued alone, it is the version after that side's last one.
    pub fn forced_version(&self) -> u64 {
        self.forced_version
    }

    /// The level that the cluster has recorded. Only the two steps of an upgrade raise it.
    pub fn level(&self) -> Level {
        self.level
    }

    /// The level whose items nodes may send and store. Never record it: a recorded level spreads to
    /// all peers, which would then refuse their older peers for good.
    pub fn usable_level(&self) -> Level {
        self.level.max(Level::OLDEST_PEER)
    }

    /// Whether the cluster has recorded a lower level than that of the previous release. Its nodes
    /// may then run releases that misread this one's rows, and even the previous release would pass
    /// such rows on to them. Therefore this node works only with nodes of its own release.
    pub fn is_level_outdated(&self) -> bool {
        self.version() > 0 && self.level < Level::OLDEST_PEER
    }

    /// The level below which nodes are refused as peers. It rises before the [level](Self::level)
    /// does.
    pub fn required_level(&self) -> Level {
        self.required_level
    }

    pub fn raise_required_level(&mut self, level: Level) {
        self.required_level = self.required_level.max(level);
    }

    pub fn raise_level(&mut self, level: Level) {
        self.raise_required_level(level);
        self.level = self.level.max(level);
    }

    /// Forgets levels above that of this node, which has been downgraded. Only a single node can
    /// be: in a cluster, the others refuse it.
    pub fn cap_levels(&mut self, own: Level) {
        self.required_level = self.required_level.min(own);
        self.level = self.level.min(own);
    }

    /// Versions in force with two different layouts. One of these won; the next version ends the
    /// conflict.
    pub fn conflicts(&self) -> impl Iterator<Item = u64> {
        self.conflicts.range(self.oldest_active..).copied()
    }

    /// Members that have not offloaded layouts that are already pruned. They may have rows and
    /// blocks of any partition.
    pub fn stale_holders(&self) -> BTreeSet<NodeId> {
        let mut members = self.members();
        // The first layout has version 1.
        members.retain(|node| self.trackers.get(Step::Offload, *node).max(1) < self.oldest_kept);
        members
    }

    /// All nodes with a role in a version in force, gateways included, in order of id.
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.iter_members().collect()
    }

    /// The same with duplicates, and without an allocation.
    fn iter_members(&self) -> impl Iterator<Item = NodeId> {
        self.active().flat_map(|layout| {
            layout.roles.keys().copied().filter(|node| !self.is_lost(*node, layout.version))
        })
    }

    pub fn role(&self, node: NodeId) -> Option<&Role> {
        self.current()?.roles.get(&node)
    }

    /// The version that every member has reached with `step`.
    pub fn min_version(&self, step: Step) -> u64 {
        // This runs after every event, so it does not collect the members. Duplicates do no harm.
        self.iter_members().map(|node| self.trackers.get(step, node)).min().unwrap_or(0)
    }

    /// The version that reads use: the newest in force whose storage nodes all have its data, or
    /// else the oldest in force.
    pub fn read_version(&self) -> u64 {
        self.vouched_version().unwrap_or(self.oldest_active)
    }

    /// The newest version in force for whose data all its storage nodes have vouched. `None` while
    /// the cluster's first layout is new: there is no data yet.
    pub fn vouched_version(&self) -> Option<u64> {
        let synced = |layout: &&Arc<Layout>| {
            let has_synced = |node: NodeId| self.trackers.get(Step::Sync, node) >= layout.version;
            // If all its nodes were lost before any had synced, the data is still with an earlier
            // layout.
            self.storage(layout).all(has_synced) && layout.storage.iter().copied().any(has_synced)
        };
        self.active().rev().find(synced).map(|layout| layout.version)
    }

    /// The newest version in force that every member writes to. Its storage nodes may fetch their
    /// data.
    pub fn sync_version(&self) -> u64 {
        self.min_version(Step::Ack)
            .clamp(self.oldest_active, self.version().max(self.oldest_active))
    }

    /// The nodes that each version in force waits for. Empty once all nodes read by the newest
    /// version.
    pub fn waiting_for(&self) -> Vec<PendingStep> {
        let members = self.members();
        let newest = self.active().rev().take(ACTIVE_MAX);
        let mut waiting: Vec<PendingStep> = newest
            .filter_map(|layout| {
                let version = layout.version;
                let behind = |step: Step, nodes: &mut dyn Iterator<Item = NodeId>| {
                    let nodes: Vec<NodeId> =
                        nodes.filter(|node| self.trackers.get(step, *node) < version).collect();
                    (!nodes.is_empty()).then_some(PendingStep { version, step, nodes })
                };
                behind(Step::Ack, &mut members.iter().copied())
                    .or_else(|| behind(Step::Sync, &mut self.storage(layout)))
                    .or_else(|| behind(Step::Read, &mut members.iter().copied()))
            })
            .collect();
        waiting.reverse();
        waiting
    }

    /// Records that `node` has done `step` for `version` and all earlier ones. Ignores versions
    /// that do not exist. Returns whether anything changed.
    pub fn record_step(&mut self, step: Step, node: NodeId, version: u64) -> bool {
        version <= self.version() && self.trackers.raise(step, node, version)
    }

    /// Retires the versions before the one that every member reads by. Returns whether there were
    /// any.
    pub fn retire_versions(&mut self) -> bool {
        if self.oldest_active == self.version() {
            return false;
        }
        let floor = self.min_version(Step::Read).min(self.version());
        if floor <= self.oldest_active {
            return false;
        }
        self.oldest_active = floor;
        let last = self.retired().nth(RETIRED_MAX - 1).map_or(0, |layout| layout.version);
        self.oldest_kept = self.oldest_kept.max(last);
        self.prune_old_versions();
        true
    }

    /// Stops waiting for dead nodes: from now on, `nodes` count as having acknowledged `version`
    /// and reading by it. With `missing_data`, they also count as synced, which gives up data that
    /// only they had. If one of them is alive after all, its operations in flight may be lost.
    /// `away` are all unreachable nodes, including those skipped earlier.
    pub fn skip_dead(
        &mut self,
        version: u64,
        nodes: &[NodeId],
        away: &[NodeId],
        missing_data: bool,
    ) -> bool {
        let steps = [Some(Step::Ack), missing_data.then_some(Step::Sync), Some(Step::Read)];
        let mut changed = false;
        for node in nodes {
            for step in steps.into_iter().flatten() {
                changed |= self.record_step(step, *node, version);
            }
        }
        if changed && self.may_have_written_apart(&[nodes, away].concat(), |_| true) {
            self.forced_version = self.forced_version.max(version);
        }
        changed
    }

    /// Whether these nodes are a write quorum of some partition in a layout in force.
    fn is_write_quorum(&self, nodes: &[NodeId]) -> bool {
        let is_quorum = |replicas: Vec<NodeId>| {
            let among = replicas.iter().filter(|node| nodes.contains(node)).count();
            among + replicas.len().div_ceil(2) > replicas.len()
        };
        self.active().any(|layout| {
            (0..layout.partitions()).any(|partition| is_quorum(self.replicas(layout, partition)))
        })
    }

    /// Whether these nodes, with those that were lost before, are a write quorum of a replica set
    /// in force for which `is_concerned` holds.
    fn may_have_written_apart(
        &self,
        nodes: &[NodeId],
        is_concerned: impl Fn(&[NodeId]) -> bool,
    ) -> bool {
        self.active().any(|layout| {
            let is_apart =
                |node: &&NodeId| nodes.contains(node) || self.is_lost(**node, layout.version);
            let mut sets = (0..layout.partitions()).map(|partition| layout.replicas(partition));
            sets.any(|set| {
                let apart = set.iter().filter(is_apart).count();
                is_concerned(&set) && apart + set.len().div_ceil(2) > set.len()
            })
        })
    }

    /// The newest version by which nodes may have written without the others. While no node reads
    /// by a version, and no node is lost for it, each write also reaches a write quorum of the
    /// version before it.
    fn last_isolated_version(&self) -> u64 {
        let versions = self.trackers.of_step(Step::Read).values().chain(self.lost_nodes.values());
        versions.copied().max().unwrap_or(0).max(self.oldest_active)
    }

    /// Merges the state of another node. [Compare](Self::compare) the two first: the sides of a
    /// fork must stay apart.
    pub fn merge(&mut self, other: &Self) -> Result<MergeChanges, ClusterMismatch> {
        match (self.cluster, other.cluster) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                return Err(ClusterMismatch { ours, theirs });
            }
            _ => self.cluster = self.cluster.or(other.cluster),
        }
        let before = self.clone();
        self.oldest_kept = self.oldest_kept.max(other.oldest_kept);
        let (lost, won) = self.merge_layouts(other);
        // Claims about the losing layout of a version are void.
        let capped = |lost: Option<u64>, of: &Self| match lost {
            Some(version) => (of.trackers.capped_below(version), of.oldest_active.min(version - 1)),
            None => (of.trackers.clone(), of.oldest_active),
        };
        let (ours, our_floor) = capped(lost, self);
        let (theirs, their_floor) = capped(won, other);
        self.trackers = ours;
        self.trackers.merge(&theirs);
        self.oldest_active = our_floor.max(their_floor).max(self.oldest_kept);
        self.conflicts.extend(&other.conflicts);
        self.staged.merge(&other.staged);
        self.forced_version = self.forced_version.max(other.forced_version);
        self.raise_required_level(other.required_level);
        self.raise_level(other.level);
        self.loss_version = self.loss_version.max(other.loss_version);
        merge_versions(&mut self.lost_nodes, &other.lost_nodes);
        merge_versions(&mut self.drained_nodes, &other.drained_nodes);
        self.prune_old_versions();
        let conflict = lost.into_iter().chain(won).min();
        for side in [&before, other] {
            let mut new_conflicts = self.conflicts.difference(&side.conflicts).chain(&conflict);
            let alone = side.last_isolated_version();
            if new_conflicts.any(|version| *version <= alone) {
                // Nodes of this side may have settled with its last version.
                self.forced_version = self.forced_version.max(alone + 1);
            }
        }
        Ok(MergeChanges {
            layouts: self.layouts != before.layouts
                || self.oldest_active != before.oldest_active
                || self.lost_nodes != before.lost_nodes,
            trackers: self.trackers != before.trackers
                || self.forced_version != before.forced_version
                || self.loss_version != before.loss_version
                || self.drained_nodes != before.drained_nodes,
            staged: self.staged != before.staged,
            levels: (self.required_level, self.level) != (before.required_level, before.level),
            conflict,
        })
    }

    /// Merges the layouts. Returns the lowest version at which our layout lost, and the lowest at
    /// which it won.
    fn merge_layouts(&mut self, other: &Self) -> (Option<u64>, Option<u64>) {
        let mut lost = None::<u64>;
        let mut won = None::<u64>;
        for (version, theirs) in &other.layouts {
            let ours = self.layouts.entry(*version).or_insert_with(|| Arc::clone(theirs));
            if ours == theirs {
                continue;
            }
            self.conflicts.insert(*version);
            match encode_layout(ours).cmp(&encode_layout(theirs)) {
                std::cmp::Ordering::Less => {
                    *ours = Arc::clone(theirs);
                    lost = lost.or(Some(*version));
                }
                std::cmp::Ordering::Equal => {}
                std::cmp::Ordering::Greater => won = won.or(Some(*version)),
            }
        }
        (lost, won)
    }

    fn prune_old_versions(&mut self) {
        let forgotten = self.oldest_kept;
        self.layouts.retain(|version, _| *version >= forgotten);
        self.conflicts.retain(|version| *version >= forgotten);
        self.trackers.forget_before(forgotten);
        self.lost_nodes.retain(|_, since| *since > forgotten);
        self.drained_nodes.retain(|_, since| *since > forgotten);
    }
}

/// Keeps the greater version of each node.
fn merge_versions(ours: &mut BTreeMap<NodeId, u64>, theirs: &BTreeMap<NodeId, u64>) {
    for (node, version) in theirs {
        let own = ours.entry(*node).or_insert(0);
        *own = (*own).max(*version);
    }
}

/// The bytes that decide between two layouts of a version.
fn encode_layout(layout: &Layout) -> Vec<u8> {
    crate::cbor::append_encoded(Vec::new(), layout)
}
