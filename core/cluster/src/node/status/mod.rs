//! The status of a node, and of the cluster as seen by it.

pub mod copies;
mod list;
mod paths;
pub mod survival;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use mews_base::{
    id::NodeId,
    level::Level,
    release::Build,
    time::{Instant, Now, Timestamp},
};
use mews_store::block::status::DiskStatus;
use serde::{Deserialize, Serialize};

use super::{
    Contact, UpgradeObstacle,
    gossip::{CertificateInfo, Condition, MissingBlocks, Network, NodeInfo, Notices, Space},
    pace::PaceStatus,
};
use crate::{
    job::Job,
    node::control::CommandError,
    options::{Differences, StoreOptions},
    placement::{
        layout::Parameters,
        lineage::{Fork, Lineage},
    },
    problem::{Problem, ProblemKey, Severity},
    trust::Ban,
    view::Consistency,
};
pub(super) use list::list_nodes;

/// The cluster as the queried node sees it.
#[derive(Clone, Debug)]
pub struct Status {
    /// The queried node.
    pub node: NodeId,
    /// The layouts, the staged changes, and each node's progress.
    pub lineage: Arc<Lineage>,
    /// The parameters in force. Before the first layout, those that it gets unless others are
    /// staged.
    pub parameters: Parameters,
    /// The number of the save that brings this state to this node's disk, after which others get
    /// it.
    pub pending_save: u64,
    /// The number of the last save on disk.
    pub last_save: u64,
    /// All known nodes, including this one, in order of id.
    pub nodes: Vec<NodeStatus>,
    /// Nodes that have left for good and are not connected, while they are remembered. They are not
    /// among `nodes`.
    pub gone_nodes: Vec<NodeStatus>,
    /// The number of nodes that the open invitations of the queried node still admit.
    pub invited_nodes: usize,
    /// The sides of a fork, while the queried node is connected to another one than its own.
    pub fork: Option<Fork>,
    pub ban: Option<Ban>,
    /// The nodes whose rival bans the queried node has found at a start. It obeys none of them.
    pub undecided_rivals: BTreeSet<NodeId>,
    /// The nodes that keep the level of the cluster below that of the queried node.
    pub obstacles: Vec<UpgradeObstacle>,
    /// The addresses at which the queried node looks for others.
    pub contacts: Vec<ContactStatus>,
    pub jobs: Vec<JobStatus>,
    /// The rests of background work.
    pub pace: PaceStatus,
    /// Client requests in flight.
    pub requests: usize,
    /// Other nodes' requests in flight.
    pub peer_requests: usize,
    /// The queried node's mode.
    pub consistency: Consistency,
    /// They are in a row, so the Admin API adds them.
    pub accepted_differences: Differences,
    /// Likewise: the accepted [extent](Problem::acceptable) of problems, by their
    /// [names](Problem::name).
    pub accepted_problems: BTreeMap<String, String>,
    /// Likewise: the problems of quotas.
    pub quota_problems: Vec<Problem>,
    /// Likewise: the time that each node may be away without an alert.
    pub away_times: BTreeMap<NodeId, Duration>,
    /// When the queried node first saw each problem; see [`Status::list_problems`].
    pub first_seen: BTreeMap<ProblemKey, Timestamp>,
    /// The time of this status.
    pub now: Now,
}

impl Status {
    /// Whether the queried node is connected to `node`.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.nodes.iter().any(|other| other.id == node && other.up)
    }

    pub fn find_node(&self, id: NodeId) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The nodes with a role in a layout in force that the queried node does not reach.
    pub fn list_down_members(&self) -> Vec<NodeId> {
        self.lineage.members().into_iter().filter(|node| !self.is_up(*node)).collect()
    }

    pub fn is_locked_out(&self, node: NodeId) -> bool {
        self.ban.as_ref().is_some_and(|ban| !ban.members.contains(&node))
    }

    /// Fails if one of these nodes is refused because of its release. Such a node is running, and
    /// if it were declared lost, it would go on serving as the other side of a fork. While the
    /// level is outdated, any refused node forbids the declaration, because it may be the only
    /// relay to nodes that are still running.
    ///
    /// # Errors
    /// The refusal, with its remedy.
    pub fn check_may_be_lost(&self, lost: &[NodeId]) -> Result<(), CommandError> {
        let mut suspects = BTreeSet::from_iter(lost.iter().copied());
        suspects.retain(|node| !self.is_locked_out(*node));
        if !suspects.is_empty() && self.lineage.is_level_outdated() {
            // Check the nodes without a role too, because any of them may be the relay.
            suspects.extend(self.nodes.iter().map(|node| node.id));
            suspects.retain(|node| !self.is_locked_out(*node));
        }
        match suspects.into_iter().find_map(|node| self.find_node(node)?.refusal.clone()) {
            Some(refusal) => Err(CommandError::RefusedMember(refusal)),
            None => Ok(()),
        }
    }

    /// Whether a connected node lacks the key with which another one encrypts objects, or one that
    /// stored objects need.
    pub fn lacks_key(&self, node: &NodeStatus) -> bool {
        let connected = |node: &&NodeStatus| node.up && node.version.is_some();
        let current = self.nodes.iter().filter(connected);
        let mut current = current.filter_map(|node| node.encryption_keys.first());
        let lacks_current =
            connected(&node) && current.any(|key| !node.encryption_keys.contains(key));
        lacks_current || !self.list_missing_keys(node).is_empty()
    }

    /// The encryption keys that stored objects need and a connected node lacks.
    pub fn list_missing_keys(&self, node: &NodeStatus) -> BTreeSet<u64> {
        let is_known = node.up && node.version.is_some();
        self.keys_in_use().filter(|key| is_known && !node.encryption_keys.contains(key)).collect()
    }

    /// The encryption keys of a node that no node of the newest layout has, and that objects may
    /// need.
    pub fn list_unshared_keys(&self, node: &NodeStatus) -> BTreeSet<u64> {
        let members = || self.nodes.iter().filter(|node| self.lineage.role(node.id).is_some());
        let is_needed = |key: u64| {
            self.keys_in_use().any(|used| used == key)
                || members().any(|member| !member.notices.are_keys_counted)
        };
        let is_shared = |key: u64| members().any(|member| member.encryption_keys.contains(&key));
        let keys = node.encryption_keys.iter().copied();
        keys.filter(|key| !is_shared(*key) && is_needed(*key)).collect()
    }

    /// Removed nodes do not count: their rows are on members, too, before they may leave.
    fn keys_in_use(&self) -> impl Iterator<Item = u64> {
        let members = self.lineage.members();
        let nodes = self.nodes.iter().filter(move |node| members.contains(&node.id));
        nodes.flat_map(|node| node.notices.keys_in_use.iter().copied())
    }

    /// The blocks still to be copied before each storage node of the newest layout has all of its
    /// own. Until that is [complete](CopyProgress::is_complete), the nodes that held these blocks
    /// before may have the only copies.
    pub fn copy_progress(&self) -> CopyProgress {
        let mut copying = CopyProgress::default();
        let Some(layout) = self.lineage.current() else { return copying };
        for id in &layout.storage {
            let node = self.nodes.iter().find(|node| node.id == *id);
            match node.and_then(|node| node.missing.filter(|_| node.up)) {
                Some(missing) => {
                    copying.blocks = copying.blocks.saturating_add(missing.blocks());
                    copying.failed = copying.failed.saturating_add(missing.failed);
                    copying.bytes = copying.bytes.saturating_add(missing.bytes);
                    if missing.version < layout.version || node.is_some_and(|it| it.recovering) {
                        copying.unknown.push(*id);
                    }
                }
                None => copying.unknown.push(*id),
            }
        }
        copying
    }

    /// About how many bytes a node lacks: by its own count, or by the writes that have not reached
    /// it if that is more.
    pub fn count_lag_bytes(&self, node: &NodeStatus) -> u64 {
        let lines = self.nodes.iter().flat_map(|writer| &writer.network.lines);
        let missed = lines.filter(|line| line.peer == node.id).map(|line| line.missed_bytes);
        // A writer that is down does not learn that the node has caught up.
        let missed = if node.up && !node.network.is_comparing {
            0
        } else {
            missed.fold(0, u64::saturating_add)
        };
        let stores = self.lineage.role(node.id).is_some_and(|role| role.capacity.is_some());
        if stores { missed.max(node.missing.map_or(0, |missing| missing.bytes)) } else { 0 }
    }

    /// Nodes that held data under an earlier layout, but hold none under the newest. Those that are
    /// gone for good are excluded, unless they are connected again. So are banned ones.
    pub fn former_holders(&self) -> BTreeSet<NodeId> {
        let Some(current) = self.lineage.current() else { return BTreeSet::new() };
        let before = self.lineage.active().chain(self.lineage.retired());
        let storage = before.flat_map(|layout| {
            let is_gone = move |node| {
                (self.lineage.is_lost(node, layout.version) || self.lineage.is_gone(node))
                    && !self.is_up(node)
            };
            layout.storage.iter().copied().filter(move |node| !is_gone(*node))
        });
        storage
            .filter(|node| !current.storage.contains(node) && !self.is_locked_out(*node))
            .collect()
    }

    /// The former holders that are no longer listed, although they were never seen drained. A node
    /// without a role is forgotten after an hour of absence, also if it was only cut off.
    pub fn list_forgotten_holders(&self) -> BTreeSet<NodeId> {
        let mut former = self.former_holders();
        former.retain(|id| self.nodes.iter().all(|node| node.id != *id));
        former
    }

    /// The newest version that has gone on without lost or forgotten nodes, whose disks may have
    /// rows that no other node has; 0 if there was none.
    pub fn find_last_loss_version(&self) -> u64 {
        let forgotten = self.list_forgotten_holders().into_iter();
        let left = forgotten.filter_map(|node| Some(self.lineage.find_last_role(node)?.0 + 1));
        left.fold(self.lineage.last_loss_version(), u64::max)
    }

    /// Whether the others can do without a former holder or a removed gateway, also as their relay.
    /// `None` for any other node.
    pub fn may_be_switched_off(&self, node: &NodeStatus) -> Option<bool> {
        Some(self.has_finished_leaving(node)? && self.can_release(node.id))
    }

    /// Whether a former holder or a removed gateway has nothing left to do in a layout. `None` for
    /// any other node.
    pub fn has_finished_leaving(&self, node: &NodeStatus) -> Option<bool> {
        let lineage = &self.lineage;
        if lineage.role(node.id).is_some_and(|role| role.capacity.is_some()) {
            return None;
        }
        if self.former_holders().contains(&node.id) {
            return Some(self.is_drained(node));
        }
        let (version, role) = lineage.find_last_role(node.id)?;
        (role.capacity.is_none() && version < lineage.version()).then(|| version < lineage.oldest())
    }

    /// Whether a node that was lost has handed over its rows, and keeps them because objects have
    /// fewer copies than before.
    pub fn keeps_spare_copies(&self, node: &NodeStatus) -> bool {
        node.up
            && node.handed_over >= self.lineage.lost_since(node.id)
            && self.lineage.lacks_copies_without(node.id)
    }

    /// Whether a node is connected, but refused because it is on another side of a fork, runs
    /// twice, or runs too old a release.
    pub fn is_kept_apart(&self, node: &NodeStatus) -> bool {
        let mut others = self.fork.iter().flat_map(|fork| fork.sides.iter().skip(1));
        !node.up
            && (node.has_rival_ban
                || node.refusal.is_some()
                || !node.duplicates.is_empty()
                || others.any(|it| it.nodes.contains(&node.id)))
    }

    /// Whether the present holders have everything that a [former one](Self::former_holders) had.
    /// One that was cut off may have the only copies, which it hands over first.
    pub fn is_drained(&self, node: &NodeStatus) -> bool {
        self.lineage.waiting_for().is_empty()
            && self.copy_progress().is_complete()
            && !self.nodes.iter().any(|it| {
                (it.is_catching_up() || it.has_unreadable_disk())
                    && self.lineage.role(it.id).is_some()
            })
            && !self.lineage.lacks_copies_without(node.id)
            && node.unconfirmed_rows == 0
            && !self.may_serve_held_rows(node)
            && node.damaged_rows == 0
            && self.list_unshared_keys(node).is_empty()
            && self.has_handed_over(node)
    }

    /// Whether a node that was lost may have blocks of the objects that another such node holds
    /// back, has yet to find, or is restoring. That happens with more nodes than copies. Once those
    /// objects are handed over, their blocks count for [`Self::copy_progress`].
    fn may_serve_held_rows(&self, node: &NodeStatus) -> bool {
        let mut others = self.iter_returned_with(node);
        others.any(|other| other.unconfirmed_rows > 0 || self.may_have_unseen_writes(other.id))
            || (self.lineage.is_left_out(node.id) && self.has_interrupted_return(node.id))
    }

    /// Whether another lost node went down again before it had handed everything over, by its last
    /// report. It may only be restarting. The cluster forgets it, and so stops waiting, in an hour.
    fn has_interrupted_return(&self, except: NodeId) -> bool {
        self.gone_nodes.iter().any(|other| {
            let lost_since = self.lineage.lost_since(other.id);
            let had_returned = other.missing.is_some_and(|it| Some(it.version) >= lost_since);
            other.id != except
                && self.lineage.is_left_out(other.id)
                && (other.unconfirmed_rows > 0 || (had_returned && !self.has_handed_over(other)))
        })
    }

    /// If this node was declared lost: the other running nodes that were, too.
    pub fn iter_returned_with(&self, node: &NodeStatus) -> impl Iterator<Item = &NodeStatus> {
        let id = node.id;
        self.nodes.iter().filter(move |other| {
            other.up
                && other.id != id
                && self.lineage.is_left_out(other.id)
                && self.lineage.is_left_out(id)
        })
    }

    /// Whether a node that was declared lost may have writes that the operator has not seen yet.
    /// With a role, it would merge the later rows of the others, and so drop these writes.
    pub fn may_have_unseen_writes(&self, id: NodeId) -> bool {
        let is_finished =
            |node: &NodeStatus| node.unconfirmed_rows == 0 && self.has_handed_over(node);
        let was_gateway = self.lineage.find_last_role(id).is_some_and(|it| it.1.capacity.is_none());
        self.lineage.is_left_out(id) && !was_gateway && !self.find_node(id).is_some_and(is_finished)
    }

    /// Whether a node has passed all its rows on since it last stored data.
    pub fn has_handed_over(&self, node: &NodeStatus) -> bool {
        let layouts = self.lineage.active().chain(self.lineage.retired());
        let held = layouts.filter(|layout| layout.storage.contains(&node.id));
        let left = held.map(|layout| layout.version).max().unwrap_or(0);
        node.handed_over.is_some_and(|version| version > left)
            // The other side of a fork has had later versions of its own.
            && node.handed_over >= self.lineage.lost_since(node.id)
    }
}

/// The blocks still to be copied before the newest layout's storage nodes have all of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyProgress {
    /// Blocks that nodes lack or have to check. A block counts once for each of these nodes.
    pub blocks: u64,
    /// Those of them that could not be fetched, and are retried later.
    pub failed: u64,
    /// An estimate of the bytes still to be copied.
    pub bytes: u64,
    /// Nodes that are down or recovering, or have not counted their blocks under the newest layout
    /// yet.
    pub unknown: Vec<NodeId>,
}

impl CopyProgress {
    /// Whether every storage node is up and has all blocks that the newest layout assigns to it.
    pub fn is_complete(&self) -> bool {
        self.blocks == 0 && self.unknown.is_empty()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    pub id: NodeId,
    /// Whether the queried node is connected to it, or is this node itself.
    pub up: bool,
    /// Its last known `HOST:PORT`. For the queried node, the address set by the operator, or else
    /// the one at which it listens.
    pub address: Option<String>,
    pub hostname: Option<String>,
    /// Its release.
    pub version: Option<String>,
    /// The commit that it was built from.
    pub commit: Option<String>,
    pub is_unoptimised: bool,
    /// Its level at its latest connection, or that of the queried node if that is lower.
    pub level: Option<Level>,
    /// Why it is refused as a peer, and what to do.
    pub refusal: Option<String>,
    /// Why the queried node cannot connect to each of its addresses.
    pub dial_errors: Vec<String>,
    /// It is down, and a node of another store answers at its address.
    pub is_displaced: bool,
    /// The machines that run with its ID, if there are several. All are refused.
    pub duplicates: Vec<Machine>,
    /// It is connected, and follows another ban than the queried node.
    pub has_rival_ban: bool,
    /// When the connection to it ended; `None` while it is up, or if there never was one.
    pub last_seen: Option<Timestamp>,
    /// The beginning of a member's absence, even if that was before the start of the queried node.
    pub absent_since: Option<Timestamp>,
    /// The round-trip time.
    pub rtt: Option<Duration>,
    /// How many milliseconds its clock is ahead of the queried node's.
    pub clock_skew: Option<i64>,
    /// The space of all its data directories together.
    pub disk: Option<Space>,
    /// Each of its directories, by its latest report.
    pub disks: Vec<DiskStatus>,
    /// It is still fetching rows that it should have.
    pub recovering: bool,
    /// Rows that only this node has, and that may have been deleted elsewhere.
    pub unconfirmed_rows: u64,
    /// See [`NodeInfo::handed_over`].
    pub handed_over: Option<u64>,
    /// The blocks that it lacks, by its latest report.
    pub missing: Option<MissingBlocks>,
    /// See [`NodeInfo::filled_version`].
    pub filled_version: u64,
    /// Damaged rows on it that no other node could replace.
    pub damaged_rows: u64,
    pub condition: Condition,
    /// Its TLS certificate that expires first, or whose order has failed.
    pub certificate: Option<CertificateInfo>,
    /// The IDs of its keys for encrypted objects. The first one encrypts.
    pub encryption_keys: Vec<u64>,
    /// Its options of the store; `None` if it has not told them.
    pub options: Option<StoreOptions>,
    pub notices: Notices,
    pub network: Network,
    /// The problems that it has detected itself. [`Status::list_problems`] has all.
    pub problems: Vec<Problem>,
}

impl NodeStatus {
    /// The fields that a node reports about itself.
    fn from_info(info: &NodeInfo) -> Self {
        let build = Build::from_semver(&info.version);
        Self {
            options: (!info.lacks_options()).then(|| info.options.clone()),
            hostname: Some(info.hostname.clone()),
            version: Some(build.version.to_owned()),
            commit: build.commit.map(str::to_owned),
            is_unoptimised: build.is_unoptimised,
            disk: info.disk,
            disks: info.disks.clone(),
            recovering: info.recovering,
            unconfirmed_rows: info.unconfirmed,
            handed_over: info.handed_over,
            missing: info.missing,
            filled_version: info.filled_version,
            damaged_rows: info.damaged,
            condition: info.condition,
            certificate: info.certificate.clone(),
            encryption_keys: info.encryption_keys.clone(),
            notices: info.notices.clone(),
            network: info.network.clone(),
            problems: info.problems.clone(),
            ..Self::default()
        }
    }

    /// Whether it holds rows back, or reports a problem that degrades the cluster.
    pub fn needs_operator(&self) -> bool {
        let degrades = |problem: &Problem| problem.severity >= Severity::Error;
        self.unconfirmed_rows > 0 || self.problems.iter().any(degrades)
    }

    pub(super) fn name(&self) -> String {
        format_node_name(self.id, self.hostname.as_deref())
    }
}

/// A machine on which a node runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    #[serde(rename = "h")]
    pub hostname: String,
    /// `None` behind a relay.
    #[serde(rename = "a")]
    pub address: Option<String>,
}

/// A node in a message: its host name if that is known, and the beginning of its ID, which commands
/// accept.
pub(super) fn format_node_name(id: NodeId, hostname: Option<&str>) -> String {
    let id = id.to_string();
    match hostname.filter(|hostname| !hostname.is_empty()) {
        Some(hostname) => format!("{hostname} ({id:.16})"),
        None => format!("{id:.16}"),
    }
}

/// The result of looking for a node at an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContactStatus {
    /// The address, and the expected node.
    pub contact: Contact,
    /// The connected node that answered there, or was expected there.
    pub peer: Option<NodeId>,
    /// The reason for which no node is connected, if an attempt has failed since the last request
    /// to look there.
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobStatus {
    pub job: Job,
    /// When it is due next; `None` while it runs.
    pub due: Option<Instant>,
    /// The number of consecutive failures.
    pub failures: u32,
    /// The number of failures since the node's start.
    pub errors: u64,
    /// The last failure, regardless of later successes.
    pub last_error: Option<JobError>,
    /// Why its last run has made no progress.
    pub stall: Option<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobError {
    pub at: Instant,
    pub reason: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_detects_a_node_that_lacks_an_encryption_key() {
        let node = |id: u8, up: bool, keys: &[u64]| NodeStatus {
            id: NodeId([id; 32]),
            up,
            version: Some(String::new()),
            encryption_keys: keys.to_vec(),
            ..NodeStatus::default()
        };
        let mut status = crate::testing::create_single_node(Now::default()).status(Now::default());
        let mut lacking = |nodes: &[NodeStatus]| {
            status.nodes = nodes.to_vec();
            nodes.iter().map(|node| status.lacks_key(node)).collect::<Vec<_>>()
        };
        assert_eq!(lacking(&[node(1, true, &[]), node(2, true, &[])]), [false, false]);
        assert_eq!(lacking(&[node(1, true, &[7]), node(2, true, &[])]), [false, true]);
        assert_eq!(lacking(&[node(1, true, &[8, 7]), node(2, true, &[7, 8])]), [false, false]);
        assert_eq!(lacking(&[node(1, true, &[8, 7]), node(2, true, &[7])]), [false, true]);
        assert_eq!(lacking(&[node(1, false, &[8]), node(2, true, &[7])]), [false, false]);
    }

    #[test]
    fn a_removed_node_is_needed_while_only_it_has_a_key_in_use() {
        let mut status = crate::testing::create_single_node(Now::default()).status(Now::default());
        let removed = NodeStatus { encryption_keys: vec![7], ..NodeStatus::default() };
        for (has, in_use, are_keys_counted, is_needed) in [
            (vec![], vec![7], true, true),
            (vec![8], vec![], false, true),
            (vec![8], vec![8], true, false),
            (vec![8, 7], vec![7], true, false),
        ] {
            let member = &mut status.nodes[0];
            member.notices =
                Notices { keys_in_use: in_use, are_keys_counted, ..Notices::default() };
            member.encryption_keys = has;
            assert_eq!(
                status.list_unshared_keys(&removed).contains(&7),
                is_needed,
                "{:?}",
                status.nodes
            );
            assert_eq!(status.lacks_key(&status.nodes[0]), is_needed && are_keys_counted);
        }
    }
}
