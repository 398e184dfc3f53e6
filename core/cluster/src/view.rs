//! The data that every task may read: an immutable view of the cluster and of the configuration.
//! Changes replace it.

mod clocks;
mod config;
mod encryption_key;
mod hours;
mod lines;
mod pace;
mod quorums;
mod replica_sets;
mod sites;
mod times;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

pub(crate) use clocks::CLOCK_CHANGE_MIN;
pub use clocks::{CLOCK_JUMP_MAX, ClockMismatch, PeerClock};
pub use config::{Config, PART_MIN, Ports, Resharding, SyncLimits, Tuning, WebConfig};
pub use encryption_key::EncryptionKey;
pub use hours::DailyHours;
pub use lines::{FAST_RATE, SlowRates};
pub use pace::Pace;
pub use quorums::{Consistency, Quorums, Replicas};
use replica_sets::{ReplicaSet, ReplicaSets};
pub use sites::Site;
pub use times::{AgreedTime, CorrectedTime, ExpiryTime, LatestTime, MedianTime, OwnTime};

use crate::placement::layout::Layout;
use mews_base::{
    id::{ClusterId, NodeId, Position},
    level::{Feature, Level, LevelTooLow},
    metrics::Metrics,
    sort,
};
use mews_store::{block::status::DiskState, claim::ProcessId};

/// A node with a shorter round trip is in the same network.
pub const LOCAL_RTT: Duration = Duration::from_millis(3);

/// The cluster and the configuration at one moment. Shared as `Arc<View>`.
#[derive(Clone, Debug)]
pub struct View {
    /// This node.
    pub node: NodeId,
    /// Number of this start of the process. Intents of earlier boots are dead.
    pub boot: u64,
    /// `None` before the cluster's first layout.
    pub cluster: Option<ClusterId>,
    /// The placement of data on nodes.
    pub ring: Ring,
    /// All other nodes, and their state.
    pub peers: BTreeMap<NodeId, Peer>,
    /// The nodes that have just failed a commit, or are slow to answer one. This one may be among
    /// them.
    pub late_nodes: BTreeSet<NodeId>,
    /// The running nodes, this one included, that report their metadata disk as hung.
    pub hung_nodes: BTreeSet<NodeId>,
    /// The own database lacks rows that it should have, for example after a disk was replaced.
    /// Until it has fetched them, an absent row proves nothing, and reads go to other nodes.
    pub recovering: bool,
    /// Set only for requests of clients, and for the job that compares these rows.
    pub access_rows: AccessRows,
    /// So many requests are in flight that this one must fit into its tenant's share.
    pub is_crowded: bool,
    /// The encoded [`BanMark`](crate::trust::BanMark) that the own database should have.
    pub ban_mark: Option<bytes::Bytes>,
    /// The newest layout of which the own database has all rows, by its own record; 0 for a new
    /// one.
    pub complete_version: u64,
    /// A recovery has called this node lost, and it has had no role since. It erases none of its
    /// copies.
    pub is_left_out: bool,
    /// The database is older than the cluster, and still has its own drops of data. None of these
    /// may reach another node.
    pub must_forget_drops: bool,
    /// The level of the cluster.
    pub level: Level,
    /// Why the cluster's level is below that of this node, and what to do about it.
    pub level_obstacle: Option<String>,
    /// The time that this node has stored last, continued by its uptime. The only storage node of a
    /// cluster has no other clock to compare its own with. `None` turns that check off.
    pub trusted_clock: Option<PeerClock>,
    /// The data directories that are failing, hung or missing.
    pub faulty_dirs: BTreeMap<String, DiskState>,
    /// How often these have changed since the start.
    pub dir_changes: u64,
    pub config: Config,
    /// The counters of all events. The only mutable part of a view; no decision depends on it.
    pub metrics: Arc<Metrics>,
}

impl View {
    /// The view of a single-node cluster.
    pub fn single(node: NodeId, boot: u64, config: Config) -> Self {
        let ring = Ring::single(node);
        let peers = BTreeMap::new();
        let metrics = Arc::default();
        let level = Level::CURRENT;
        let level_obstacle = None;
        Self {
            node,
            boot,
            cluster: Some(ClusterId::default()),
            ring,
            peers,
            late_nodes: BTreeSet::new(),
            hung_nodes: BTreeSet::new(),
            recovering: false,
            access_rows: AccessRows::Current,
            is_crowded: false,
            ban_mark: None,
            complete_version: 1,
            is_left_out: false,
            must_forget_drops: false,
            level,
            level_obstacle,
            trusted_clock: None,
            faulty_dirs: BTreeMap::new(),
            dir_changes: 0,
            config,
            metrics,
        }
    }

    /// Checks that the cluster has the level that an item needs.
    ///
    /// # Errors
    /// The refusal, which names the node to upgrade.
    pub fn check_level(&self, needed: Level) -> Result<(), LevelTooLow> {
        if needed <= self.level {
            return Ok(());
        }
        let obstacle = self.level_obstacle.as_deref().unwrap_or("see `mews status`, then retry");
        Err(LevelTooLow { needed, obstacle: obstacle.to_owned() })
    }

    /// Whether all nodes understand the feature.
    pub fn supports(&self, feature: Feature) -> bool {
        feature.level() <= self.level
    }

    /// Whether this node has a role in a layout in force. Only then is it told at once of a deleted
    /// key or token.
    pub fn has_role(&self) -> bool {
        self.ring.members().contains(&self.node)
    }

    /// The running nodes, this one included, that are no [source](Ring::sources) of a position. One
    /// may have a block all the same, if it has joined with the data disk of a lost node.
    pub fn list_unexpected_sources(&self, position: Position) -> Vec<NodeId> {
        let sources = self.ring.sources(position);
        let running = self.peers.iter().filter(|(_, peer)| peer.up).map(|(node, _)| *node);
        [self.node].into_iter().chain(running).filter(|node| !sources.contains(node)).collect()
    }

    /// Whether a permission in the own rows needs the confirmation of a quorum.
    pub fn may_lack_revocations(&self) -> bool {
        matches!(self.access_rows, AccessRows::Unconfirmed | AccessRows::Unavailable)
    }

    /// Whether no read quorum of the full-copy tables is connected. A request then reads nothing
    /// from nodes that connect later, because its permission may be revoked there.
    pub fn lacks_majority(&self) -> bool {
        matches!(self.access_rows, AccessRows::CutOff | AccessRows::Unavailable)
    }

    /// Whether enough nodes are connected to change keys and buckets. With an even number of nodes,
    /// half of them can still read these.
    pub fn can_write_full_copy(&self) -> bool {
        let is_reached = |set: &Replicas<'_>| {
            set.nodes.iter().filter(|node| self.is_up(**node)).count() >= set.write_quorum()
        };
        !self.lacks_majority() && self.ring.full_copy_write_sets().iter().all(is_reached)
    }

    /// Whether a process has surely ended, because its node has started another one.
    pub fn has_ended(&self, process: ProcessId) -> bool {
        let peer = self.peers.get(&process.node).map_or(0, |peer| peer.boot);
        process.boot < if process.node == self.node { self.boot } else { peer }
    }

    /// The same view for jobs that delete data. Its quorums overlap in every consistency mode. A
    /// weaker mode may cost a reader the latest write, but must never cost data.
    #[must_use]
    pub fn for_deletion(&self) -> Self {
        let ring = Ring { mode: Consistency::Consistent, ..self.ring.clone() };
        Self { ring, ..self.clone() }
    }

    /// The same view for reads that need no quorum, and so may miss writes.
    #[must_use]
    pub fn for_stale_reads(&self) -> Self {
        let ring = Ring { mode: Consistency::Degraded, ..self.ring.clone() };
        Self { ring, ..self.clone() }
    }

    /// Whether reads ask one replica, although writes have a quorum.
    pub fn has_stale_reads(&self) -> bool {
        self.ring.mode == Consistency::Degraded
    }

    /// Whether this is a view [for stale reads](Self::for_stale_reads) in a consistent cluster.
    pub fn is_for_stale_reads(&self) -> bool {
        self.has_stale_reads() && self.config.consistency == Consistency::Consistent
    }

    /// Whether this is the own node, or a connected one.
    pub fn is_up(&self, node: NodeId) -> bool {
        node == self.node || self.peers.get(&node).is_some_and(|peer| peer.up)
    }

    /// The members that are down. A job may be [waiting](crate::job::JobOutcome::Waiting) for them.
    pub(crate) fn iter_absent_members(&self) -> impl Iterator<Item = NodeId> {
        self.ring.members().iter().copied().filter(|node| !self.is_up(*node))
    }

    /// Whether a node is down, or among the [late ones](Self::late_nodes).
    pub fn is_late(&self, node: NodeId) -> bool {
        !self.is_up(node) || self.late_nodes.contains(&node)
    }

    /// This node, and the others that [hold rows back](Peer::holds_rows_back).
    pub fn list_keepers(&self) -> impl Iterator<Item = NodeId> {
        let others = self.peers.iter().filter(|(_, peer)| peer.holds_rows_back);
        [self.node].into_iter().chain(others.map(|(node, _)| *node))
    }

    /// Whether the absence of a row on this node proves that it never existed. The reader knows
    /// that all storage nodes of layout `version` have vouched for its data.
    ///
    /// A node that has lost its disks has also lost its knowledge of layouts, and learns of its
    /// loss only gradually. A reader who relies on this node knows better.
    pub fn vouches_for(&self, version: u64) -> bool {
        let counted_on = self.ring.stores(version, self.node).unwrap_or(true);
        let complete = self.complete_version >= version || !counted_on;
        self.ring.version() > 0 && !self.recovering && complete
    }
}

/// Whether this node's own copy of keys, tokens and buckets may allow a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRows {
    Current,
    /// It may lack a revocation, so a quorum decides.
    Unconfirmed,
    /// It decides, although no quorum is connected: it was compared with all connected storage
    /// nodes, and these are a read quorum in every partition.
    CutOff,
    /// It may lack a revocation, and no quorum is connected. So clients get 503.
    Unavailable,
}

/// Another node, as this one sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Whether a connection to it exists.
    pub up: bool,
    /// The smoothed round-trip time; `None` before the first measurement.
    pub rtt: Option<Duration>,
    /// `None` before the first comparison.
    pub clock: Option<PeerClock>,
    /// The number of the start of its process; 0 if that is unknown.
    pub boot: u64,
    pub slow_rates: SlowRates,
    /// The node through which the connection goes.
    pub relay: Option<NodeId>,
    /// Whether it has last reported rows that may be the only copies, and wait for the operator.
    pub holds_rows_back: bool,
}

/// The nodes that hold each position.
///
/// During a layout change, several versions are in force at once. Writes go to a quorum of the
/// replica set in each of them, reads to a version that has all its data.
#[derive(Clone, Debug)]
pub struct Ring {
    /// The newest layout's version; 0 if there is none yet.
    version: u64,
    read: Arc<ReplicaSets>,
    /// From the oldest version in force to the newest. Sets that are equal in two versions appear
    /// twice.
    writes: Vec<Arc<ReplicaSets>>,
    /// Versions that are no longer in force, but whose nodes may still have blocks that others
    /// lack; newest first.
    retired: Vec<Arc<ReplicaSets>>,
    members: Vec<NodeId>,
    mode: Consistency,
    /// See [`Ring::forced_version`].
    forced_version: u64,
    /// See [`Lineage::stale_holders`](crate::placement::lineage::Lineage::stale_holders).
    stale_holders: BTreeSet<NodeId>,
    /// The zone of each node in the newest version in force that gives it a role.
    zones: Arc<BTreeMap<NodeId, String>>,
}

/// The nodes in the order of their first appearance.
pub(crate) fn collect_distinct<'a>(nodes: impl Iterator<Item = &'a NodeId>) -> Vec<NodeId> {
    let mut distinct = Vec::new();
    for node in nodes {
        if !distinct.contains(node) {
            distinct.push(*node);
        }
    }
    distinct
}

impl Ring {
    /// The ring of a single-node cluster.
    pub fn single(node: NodeId) -> Self {
        Self::with_one_set(1, vec![node])
    }

    /// The ring of a cluster without a layout: reads and writes are impossible.
    pub fn empty() -> Self {
        Self::with_one_set(0, Vec::new())
    }

    fn with_one_set(version: u64, members: Vec<NodeId>) -> Self {
        let storage = ReplicaSet::new(members.clone());
        let sets = vec![storage.clone()];
        let set_indices = Arc::new([0]);
        let sets = Arc::new(ReplicaSets {
            version,
            bits: 0,
            sets,
            set_indices,
            storage,
            is_taken_over: false,
        });
        Self {
            version,
            read: Arc::clone(&sets),
            writes: vec![sets],
            retired: Vec::new(),
            members,
            mode: Consistency::Consistent,
            forced_version: 0,
            zones: Arc::default(),
            stale_holders: BTreeSet::new(),
        }
    }

    /// The ring of these layouts. `active` is not empty and in order of version, `read` is the
    /// version of it that reads go to, and `retired` are older layouts. `distance` orders the
    /// members of a set, nearest first.
    pub fn new(
        active: &[&Layout],
        read: u64,
        retired: &[&Layout],
        mode: Consistency,
        distance: &dyn Fn(NodeId) -> (u64, NodeId),
    ) -> Self {
        let to_sets = |layout: &&Layout| Arc::new(ReplicaSets::new(layout, distance));
        let writes: Vec<Arc<ReplicaSets>> = active.iter().map(to_sets).collect();
        let newest = writes.last().expect("at least one layout is in force");
        let read = writes.iter().find(|sets| sets.version == read);
        let read = Arc::clone(read.expect("reads go to a version in force"));
        let mut members: Vec<NodeId> =
            active.iter().flat_map(|layout| layout.roles.keys().copied()).collect();
        sort::by_key(&mut members, |node| distance(*node));
        members.dedup();
        let roles = active.iter().flat_map(|layout| &layout.roles);
        let zones = Arc::new(roles.map(|(node, role)| (*node, role.zone.clone())).collect());
        Self {
            version: newest.version,
            read,
            retired: retired.iter().map(to_sets).collect(),
            writes,
            members,
            mode,
            zones,
            forced_version: 0,
            stale_holders: BTreeSet::new(),
        }
    }

    /// The ring of the same layouts with other distances. Much cheaper than a [new](Self::new) one.
    #[must_use]
    pub fn reordered(&self, distance: &dyn Fn(NodeId) -> (u64, NodeId)) -> Self {
        let ordered = |sets: &Arc<ReplicaSets>| Arc::new(sets.reordered(distance));
        let writes: Vec<Arc<ReplicaSets>> = self.writes.iter().map(ordered).collect();
        let read = writes.iter().find(|sets| sets.version == self.read.version);
        let mut members = self.members.clone();
        sort::by_key(&mut members, |node| distance(*node));
        Self {
            version: self.version,
            read: Arc::clone(read.expect("reads go to a version in force")),
            retired: self.retired.iter().map(ordered).collect(),
            writes,
            members,
            mode: self.mode,
            zones: Arc::clone(&self.zones),
            forced_version: self.forced_version,
            stale_holders: self.stale_holders.clone(),
        }
    }

    /// The same ring, in a cluster where this version went ahead without a write quorum.
    #[must_use]
    pub fn with_forced(self, forced_version: u64) -> Self {
        Self { forced_version, ..self }
    }

    /// The same ring, in a cluster where these nodes may have rows and blocks of any partition.
    #[must_use]
    pub fn with_stale_holders(self, stale_holders: BTreeSet<NodeId>) -> Self {
        Self { stale_holders, ..self }
    }

    /// The newest version that went ahead without a write quorum: see
    /// [`Lineage::forced_version`](crate::placement::lineage::Lineage::forced_version).
    pub fn forced_version(&self) -> u64 {
        self.forced_version
    }

    /// The ring of a cluster that continues without permanently lost nodes. `is_lost` tells whether
    /// a node no longer counts in a version; `members` are the nodes that still have a role.
    #[must_use]
    pub fn without_lost(
        mut self,
        is_lost: &dyn Fn(NodeId, u64) -> bool,
        members: &BTreeSet<NodeId>,
    ) -> Self {
        let Some(newest) = self.writes.last().map(Arc::clone) else { return self };
        for sets in &mut self.writes {
            if sets.storage.nodes.iter().any(|node| is_lost(*node, sets.version)) {
                *sets = Arc::new(sets.without_lost(&newest, is_lost));
            }
        }
        if let Some(read) = self.writes.iter().find(|sets| sets.version == self.read.version) {
            self.read = Arc::clone(read);
        }
        self.members.retain(|node| members.contains(node));
        self
    }

    /// The newest layout's version; 0 if there is none yet.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The version that reads use.
    pub fn read_version(&self) -> u64 {
        self.read.version
    }

    /// Whether `node` holds anything in this version; `None` if the version is not in force. A node
    /// that stands in for lost ones has never vouched for their data. If it counted, all of them
    /// would refuse each other's first sync.
    fn stores(&self, version: u64, node: NodeId) -> Option<bool> {
        let sets = self.writes.iter().find(|sets| sets.version == version)?;
        Some(!sets.is_taken_over && sets.storage.nodes.contains(&node))
    }

    /// The oldest version in force.
    pub fn oldest(&self) -> u64 {
        self.writes.first().map_or(0, |sets| sets.version)
    }

    /// The nodes to read `position` from, with overlapping quorums: of r nodes, ⌈r/2⌉ to read,
    /// r+1−⌈r/2⌉ to write.
    pub fn replicas(&self, position: Position) -> Replicas<'_> {
        self.read.at(position).replicas(self.mode)
    }

    /// Whether `nodes` include a read quorum of every partition.
    pub fn has_all_read_quorums(&self, nodes: &[NodeId]) -> bool {
        let mut sets = self.read.sets.iter().map(|set| set.replicas(self.mode));
        sets.all(|set| set.count_among(nodes) >= set.read_quorum())
    }

    /// The replica sets of `position`. A write needs a quorum of each. There is one, unless the
    /// layout is changing.
    pub fn write_sets(&self, position: Position) -> Vec<Replicas<'_>> {
        self.distinct_sets(|sets| sets.at(position))
    }

    /// Whether this write set of `position` belongs only to versions that reads do not use yet.
    pub(crate) fn is_future_set(&self, position: Position, set: Replicas<'_>) -> bool {
        let mut begun = self.writes.iter().filter(|sets| sets.version <= self.read.version);
        begun.all(|sets| sets.at(position).replicas(self.mode).nodes != set.nodes)
    }

    /// The nodes that hold all full-copy tables and count for their quorums.
    pub fn full_copy(&self) -> Replicas<'_> {
        self.read.storage.replicas(self.mode)
    }

    /// The same for writes, as in [`Ring::write_sets`].
    pub fn full_copy_write_sets(&self) -> Vec<Replicas<'_>> {
        self.distinct_sets(|sets| &sets.storage)
    }

    /// All nodes with a role in a version in force, gateways included, nearest first. They receive
    /// all full-copy rows.
    pub fn members(&self) -> &[NodeId] {
        &self.members
    }

    /// The number of nodes that hold partitions in the newest layout.
    pub fn storage_nodes(&self) -> usize {
        self.writes.last().map_or(0, |sets| sets.storage.nodes.len())
    }

    /// Whether the newest layout keeps fewer copies than one since `version`, or than a forgotten
    /// one of this node.
    pub fn has_fewer_copies_since(&self, version: u64, node: NodeId) -> bool {
        let count_copies = |sets: &Arc<ReplicaSets>| sets.at(Position(0)).original_len;
        let newest = self.writes.last().map_or(0, count_copies);
        let mut since = self.writes.iter().chain(&self.retired).filter(|it| it.version >= version);
        self.stale_holders.contains(&node) || since.any(|sets| count_copies(sets) > newest)
    }

    /// The nodes that may have a block, likeliest first: the present holders, then the past ones.
    pub fn sources(&self, position: Position) -> Vec<NodeId> {
        let all = [&self.read].into_iter().chain(self.writes.iter().rev()).chain(&self.retired);
        collect_distinct(all.flat_map(|sets| &sets.at(position).nodes).chain(&self.stale_holders))
    }

    /// All holders of `position` in any version in force. A row is forgotten only if each of them
    /// agrees.
    pub fn holders(&self, position: Position) -> Vec<NodeId> {
        collect_distinct(self.writes.iter().flat_map(|sets| &sets.at(position).nodes))
    }

    /// Former holders of `position` that may still have its rows. They store other positions, so
    /// they do not recover before a later layout gives them this one again.
    pub fn former_holders(&self, position: Position) -> Vec<NodeId> {
        let holders = self.holders(position);
        let retired = self.retired.iter().flat_map(|sets| &sets.at(position).nodes);
        let stores = |node| self.writes.iter().any(|sets| sets.storage.nodes.contains(node));
        let former = retired.chain(&self.stale_holders);
        collect_distinct(former.filter(|node| stores(*node) && !holders.contains(node)))
    }

    /// All nodes that may have rows of `position`, first its holders. Data is deleted only if none
    /// of them refers to it.
    pub fn possible_holders(&self, position: Position) -> Vec<NodeId> {
        let mut nodes = self.holders(position);
        nodes.extend(self.former_holders(position));
        nodes
    }

    /// The partitions, as first and last position: the largest ranges that lie within one partition
    /// of each version in force.
    pub fn partitions(&self) -> impl Iterator<Item = (Position, Position)> + use<> {
        let bits = self.writes.iter().map(|sets| sets.bits).max().unwrap_or(0);
        let width = (1_u32 << 16) >> bits;
        (0..1_u32 << bits).map(move |partition| {
            let first = u16::try_from(partition * width).expect("below 2 to the 16th");
            (
                Position(first),
                Position(first + u16::try_from(width - 1).expect("at most 2 to the 16th")),
            )
        })
    }

    /// Whether `node` holds `position` in a version in force.
    pub fn holds(&self, node: NodeId, position: Position) -> bool {
        self.writes.iter().any(|sets| sets.at(position).nodes.contains(&node))
    }

    fn distinct_sets<'a>(
        &'a self,
        of: impl Fn(&'a ReplicaSets) -> &'a ReplicaSet,
    ) -> Vec<Replicas<'a>> {
        let mut sets: Vec<Replicas<'a>> = Vec::with_capacity(1);
        for version in &self.writes {
            let replicas = of(version).replicas(self.mode);
            if !sets.iter().any(|set| set.is_same(&replicas)) {
                sets.push(replicas);
            }
        }
        sets
    }
}
