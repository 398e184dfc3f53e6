//! Decides what works, and which failures the cluster survives.
//!
//! [`Status::assess_without`] is the one computation: it takes nodes away, with the connections
//! that only they relay, and [assesses](super::copies) the copies at each remaining node. Its
//! callers differ only in the state that they pass:
//!
//! | caller | state |
//! |---|---|
//! | the health, and the problem `only-relay` | the present one without each node, and without each zone |
//! | `only-relay`, in addition | the same, after the next change of recently changed addresses |
//! | "switch it off" | the present one without all nodes that it is said of |
//! | a remedy that restarts a node, and MinIO's maintenance check | the present one without that node |
//! | a plan | the one during the change, and the one after it |
//! | the salvage | the present one without this node's rows |

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use mews_base::id::{ClusterId, NodeId};

use super::{
    NodeStatus, Status,
    copies::Availability,
    paths::{are_connected, stay_connected},
};
use crate::{
    placement::{
        layout::Layout,
        lineage::{Draft, Lineage},
    },
    problem::{format_id, format_ids, join_some},
    view::Consistency,
};

/// Whether two nodes reach each other while these nodes run.
type ConnectionTest = fn(&NodeStatus, &NodeStatus, &[&NodeStatus]) -> bool;

/// The requests that fail, the worst first. Each kind includes the later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outage {
    Reads,
    Writes,
    BucketChanges,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reads => "reads and writes fail",
            Self::Writes => "writes fail",
            Self::BucketChanges => "buckets and keys cannot be changed",
        })
    }
}

impl Availability {
    fn find_outage(self) -> Option<Outage> {
        if self.readable < self.partitions {
            Some(Outage::Reads)
        } else if self.writable < self.partitions {
            Some(Outage::Writes)
        } else if !self.can_change_buckets {
            Some(Outage::BucketChanges)
        } else {
            None
        }
    }

    /// Compares quorums and room. Blocks do not count, because some are always under way while
    /// clients write.
    fn find_decline(self, before: Self) -> Option<Outage> {
        if self.with_read_quorum < before.with_read_quorum {
            Some(Outage::Reads)
        } else if self.writable < before.writable || self.with_quorum < before.with_quorum {
            Some(Outage::Writes)
        } else if before.can_change_buckets && !self.can_change_buckets {
            Some(Outage::BucketChanges)
        } else {
            None
        }
    }
}

/// The availability at each running node with a role. A client may use any of them.
#[derive(Clone, Debug)]
pub struct Service(BTreeMap<NodeId, Availability>);

impl Service {
    /// The availability at the best-connected node.
    pub fn find_best(&self) -> Availability {
        let rank = |it: &Availability| {
            (it.writable, it.readable, it.lacking_blocks, it.can_change_buckets)
        };
        self.0.values().copied().max_by_key(rank).unwrap_or_default()
    }

    /// The worst outage at any node.
    pub fn find_outage(&self) -> Option<Outage> {
        if self.0.is_empty() {
            return Some(Outage::Reads);
        }
        self.0.values().filter_map(|it| it.find_outage()).min()
    }

    /// The worst kind of request that fails at a node where it worked `before`.
    pub fn find_decline(&self, before: &Self) -> Option<Outage> {
        self.0.iter().filter_map(|(node, it)| it.find_decline(*before.0.get(node)?)).min()
    }
}

/// Nodes and zones, each of which the cluster needs for something.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WeakPoints {
    pub nodes: Vec<NodeId>,
    /// Only the zones without such a node.
    pub zones: Vec<String>,
}

impl WeakPoints {
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.zones.is_empty()
    }

    /// Each of them as a part of a sentence.
    pub fn list_names(&self) -> Vec<String> {
        let zones = self.zones.iter().map(|zone| format!("the zone {zone}"));
        self.nodes.iter().copied().map(format_id).chain(zones).collect()
    }

    /// Such as "attic or the zone home".
    pub fn format_alternatives(&self) -> String {
        match &self.list_names()[..] {
            [one, other] => format!("{one} or {other}"),
            [one] => one.clone(),
            names => format!("any one of {}", join_some(names)),
        }
    }

    /// The sentence for the result of [`Status::find_needed_relays`]; `None` if there are none.
    pub(crate) fn describe_as_relays(&self) -> Option<String> {
        if self.is_empty() {
            return None;
        }
        let names = self.format_alternatives();
        Some(format!(
            "Other nodes reach each other only through {names}, so requests fail without it."
        ))
    }
}

/// What the cluster survives now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survival {
    /// Running nodes with a role that reach too few others, and so cannot serve all objects.
    pub cut_off_nodes: Vec<NodeId>,
    /// Without any one of these, some objects cannot be read or written at some node.
    pub needed_for_objects: WeakPoints,
    /// Without any one of these, objects work, but buckets and keys cannot be changed.
    pub needed_for_buckets: WeakPoints,
}

impl Status {
    /// What would work if these nodes were switched off now.
    pub fn assess_without(&self, off: &[NodeId]) -> Service {
        self.assess_at_each_node(off, are_connected)
    }

    /// The same if all remaining nodes had direct connections.
    fn assess_connected_without(&self, off: &[NodeId]) -> Service {
        self.assess_at_each_node(off, |_, _, _| true)
    }

    fn assess_at_each_node(&self, off: &[NodeId], are_connected: ConnectionTest) -> Service {
        let running = self.nodes.iter().filter(|node| node.up && !off.contains(&node.id));
        let running: Vec<&NodeStatus> = running.collect();
        let members = self.lineage.members();
        // Most nodes reach the same others.
        let mut by_reach: BTreeMap<BTreeSet<NodeId>, Availability> = BTreeMap::new();
        let mut service = BTreeMap::new();
        for node in running.iter().filter(|node| members.contains(&node.id)) {
            let reached = running.iter().filter(|other| are_connected(node, other, &running));
            let entry = by_reach.entry(reached.map(|other| other.id).collect());
            let availability =
                entry.or_insert_with_key(|ids| self.assess_with(|id| ids.contains(&id)));
            service.insert(node.id, *availability);
        }
        Service(service)
    }

    /// The nodes that fail with a zone, leaving ones included.
    pub fn list_nodes_in_zone(&self, zone: &str) -> Vec<NodeId> {
        let is_in_zone = |node: &NodeId| self.find_zone(*node) == Some(zone);
        self.nodes.iter().map(|node| node.id).filter(is_in_zone).collect()
    }

    fn find_zone(&self, node: NodeId) -> Option<&str> {
        Some(&self.lineage.find_last_role(node)?.1.zone)
    }

    /// Tries the failure of each running node, and of each zone.
    fn find_weak_points(&self, is_needed: impl Fn(&[NodeId]) -> bool) -> WeakPoints {
        let running = || self.nodes.iter().filter(|node| node.up).map(|node| node.id);
        let nodes: Vec<NodeId> = running().filter(|node| is_needed(&[*node])).collect();
        let mut zones: BTreeSet<&str> = running().filter_map(|node| self.find_zone(node)).collect();
        zones.retain(|zone| {
            let inside = self.list_nodes_in_zone(zone);
            inside.len() > 1
                && !inside.iter().any(|node| nodes.contains(node))
                && is_needed(&inside)
        });
        WeakPoints { nodes, zones: zones.into_iter().map(str::to_owned).collect() }
    }

    pub fn assess_survival(&self) -> Survival {
        let stops_objects =
            |outage: Option<Outage>| matches!(outage, Some(Outage::Reads | Outage::Writes));
        let present = self.assess_without(&[]).0.into_iter();
        let cut_off = present.filter(|(_, availability)| stops_objects(availability.find_outage()));
        let cut_off_nodes: Vec<NodeId> = cut_off.map(|(node, _)| node).collect();
        let find_outage = |off: &[NodeId]| {
            let mut service = self.assess_without(off);
            service.0.retain(|node, _| !cut_off_nodes.contains(node));
            service.find_outage()
        };
        let needed_for_objects = self.find_weak_points(|off| stops_objects(find_outage(off)));
        let needed_for_buckets =
            self.find_weak_points(|off| find_outage(off) == Some(Outage::BucketChanges));
        Survival { cut_off_nodes, needed_for_objects, needed_for_buckets }
    }

    /// The nodes and zones without which requests would fail, only because the others would lose
    /// each other.
    pub fn find_needed_relays(&self) -> WeakPoints {
        if !self.has_indirect_paths() {
            return WeakPoints::default();
        }
        self.find_needed_for_connections(are_connected)
    }

    /// The nodes and zones that connections need if the [moving](Self::list_moving_nodes) addresses
    /// change again. Only `only-relay` asks, because a change during a short restart is unlikely.
    pub fn find_needed_after_moves(&self) -> WeakPoints {
        if self.list_moving_nodes().is_empty() {
            return WeakPoints::default();
        }
        self.find_needed_for_connections(stay_connected)
    }

    fn find_needed_for_connections(&self, are_connected: ConnectionTest) -> WeakPoints {
        let present = self.assess_without(&[]);
        self.find_weak_points(|off| {
            let without = self.assess_at_each_node(off, are_connected);
            without.find_decline(&present).is_some()
                && without.find_decline(&self.assess_connected_without(off)).is_some()
        })
    }

    /// Whether all requests that work now would also work without these nodes.
    fn can_spare(&self, off: &[NodeId]) -> bool {
        self.assess_without(off).find_decline(&self.assess_without(&[])).is_none()
    }

    /// Whether the operator may be told to switch off a node that stores nothing. The operator may
    /// also switch off all nodes that the status releases, so none of those counts as a substitute
    /// relay.
    pub fn can_release(&self, node: NodeId) -> bool {
        let mut off = self.list_released_nodes();
        if off.contains(&node) {
            return true;
        }
        off.push(node);
        self.can_do_without(&off)
    }

    /// The running nodes that have finished leaving, and that may all be switched off together.
    fn list_released_nodes(&self) -> Vec<NodeId> {
        let running = self.nodes.iter().filter(|node| node.up);
        let finished = running.filter(|node| self.has_finished_leaving(node) == Some(true));
        let mut released = Vec::new();
        for node in self.sort_by_departure(finished.map(|node| node.id)) {
            released.push(node);
            if !self.can_do_without(&released) {
                released.pop();
            }
        }
        released
    }

    /// The running nodes that have finished leaving, but are not released, because others need
    /// them.
    pub(crate) fn list_leaving_relays(&self) -> Vec<NodeId> {
        let running = self.nodes.iter().filter(|node| node.up);
        let finished = running.filter(|node| self.has_finished_leaving(node) == Some(true));
        finished.map(|node| node.id).filter(|node| !self.can_release(*node)).collect()
    }

    /// The order in which nodes are released. All nodes agree on it. A node that was removed
    /// earlier keeps its release, and a node that never had a role comes last.
    fn sort_by_departure(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        let find_last_version =
            |node| self.lineage.find_last_role(node).map_or(u64::MAX, |(version, _)| version);
        let mut nodes: Vec<NodeId> = nodes.collect();
        nodes.sort_by_key(|node| (find_last_version(*node), *node));
        nodes
    }

    fn can_do_without(&self, off: &[NodeId]) -> bool {
        self.can_spare(off) && !self.cuts_off_needed_node(off)
    }

    /// Whether a member reaches another member, or a node that is still leaving, only through the
    /// nodes in `off`. Comparing the quorums with and without those nodes can miss that. If all
    /// requests already fail, the comparison shows no difference. And a leaving node is in no
    /// quorum, but may have the only copy of a block.
    ///
    /// A node that seems to be down may be connecting just now, so its last lines count too.
    fn cuts_off_needed_node(&self, off: &[NodeId]) -> bool {
        let running: Vec<&NodeStatus> = self.nodes.iter().filter(|node| node.up).collect();
        let mut relays = running.clone();
        relays.retain(|node| !off.contains(&node.id));
        let remaining = || self.nodes.iter().filter(|node| !off.contains(&node.id));
        let members = self.lineage.members();
        let is_member = |node: &NodeStatus| members.contains(&node.id);
        let is_leaving = |node: &NodeStatus| self.has_finished_leaving(node) == Some(false);
        if !running.iter().any(|node| is_member(node)) {
            // No member is up, as just after a fork, so it is unknown which relay a leaving node
            // will need. While a running node is still leaving, assume that it needs those in
            // `off`.
            return relays.iter().any(|node| is_leaving(node));
        }
        let is_cut_from_member = |node: &NodeStatus| {
            remaining().filter(|other| is_member(other)).any(|member| {
                are_connected(node, member, &running) && !are_connected(node, member, &relays)
            })
        };
        remaining().any(|node| is_cut_from_member(node) && (is_member(node) || is_leaving(node)))
    }

    /// A node that is down, and without which the data of the queried node would lack a read quorum
    /// while that recovers.
    pub fn find_node_awaited_by_recovery(&self) -> Option<NodeId> {
        let mut down = self.list_storage_nodes();
        down.retain(|node| !self.is_up(*node));
        let count_readable = |returning: &[NodeId]| {
            // A recovery needs a read quorum in every mode. That of another node ends by itself.
            let mut assumed = Status { consistency: Consistency::Consistent, ..self.clone() };
            for node in &mut assumed.nodes {
                node.recovering = node.id == self.node;
                node.up |= returning.contains(&node.id);
            }
            assumed.assess_holdings(self.node).with_read_quorum
        };
        let down = Vec::from_iter(down);
        if count_readable(&down) == count_readable(&[]) {
            return None;
        }
        down.into_iter().max_by_key(|node| count_readable(&[*node]))
    }

    /// Corrects the plan of a draft by what the layout alone does not show: nodes that are down,
    /// full disks and relays. Returns a sentence if the change would stop requests that work now.
    /// The plan has that sentence, too.
    pub fn review_draft(&self, draft: &mut Draft) -> Option<String> {
        let interruption = self.find_interruption(draft);
        draft.plan.cautions.extend(interruption.clone());
        let after = self.assume_finished(&draft.layout);
        if !after.has_indirect_paths() {
            return interruption;
        }
        // Only single failures are tried, so the plan promises no more.
        let relays = after.find_needed_relays();
        let tolerance = &mut draft.plan.tolerance;
        for failures in [&mut tolerance.reads, &mut tolerance.writes] {
            failures.nodes = failures.nodes.min(usize::from(relays.nodes.is_empty()));
            failures.zones = failures.zones.min(usize::from(relays.is_empty()));
        }
        if let Some(weakness) = relays.describe_as_relays() {
            draft.plan.cautions.push(format!(
                "{weakness} Keep it running, or forward the port for other nodes, usually 3901, in \
                 one more zone. Each home that forwards a port needs a host name or a fixed IP \
                 address."
            ));
        }
        interruption
    }

    /// During a change, each request needs the quorums of all layouts in force.
    fn find_interruption(&self, draft: &Draft) -> Option<String> {
        let mut during = self.clone();
        let lineage = Arc::make_mut(&mut during.lineage);
        lineage.apply(draft.clone(), ClusterId::default(), self.now.wall).ok()?;
        // Reads use a new node only once it has its rows.
        let storage = self.list_storage_nodes();
        for node in &mut during.nodes {
            node.recovering &= storage.contains(&node.id);
        }
        let outage = during.assess_without(&[]).find_decline(&self.assess_without(&[]))?;
        let storage = during.list_storage_nodes();
        let down: Vec<NodeId> = storage.iter().copied().filter(|id| !self.is_up(*id)).collect();
        let full = self.nodes.iter().filter(|node| storage.contains(&node.id) && node.is_full());
        let full: Vec<NodeId> = full.map(|node| node.id).collect();
        let end = match (&down[..], &full[..]) {
            ([node], _) => format!("{} is back", format_id(*node)),
            ([_, _, ..], _) => format!("{} are back", format_ids(&down)),
            ([], [_, ..]) => format!("the disks of {} work and have room", format_ids(&full)),
            ([], []) => "all nodes reach each other, and have caught up".to_owned(),
        };
        Some(format!("With this change, {outage} until {end}."))
    }

    /// The state once only `layout` is in force, and all its nodes are up and sound. The other
    /// nodes are off, unless they are needed as relays.
    fn assume_finished(&self, layout: &Layout) -> Status {
        let lineage = Arc::new(Lineage::new(ClusterId::default(), layout.clone()));
        let mut after = Status { lineage, nodes: Vec::new(), ..self.clone() };
        let running = self.nodes.iter().filter(|node| node.up).map(|node| node.id);
        for id in layout.roles.keys().copied().chain(running).collect::<BTreeSet<_>>() {
            let known = self.find_node(id).filter(|node| node.up);
            let network = known.map_or_default(|node| node.network.clone());
            after.nodes.push(NodeStatus { id, up: true, network, ..NodeStatus::default() });
        }
        for id in self.sort_by_departure(after.nodes.iter().map(|node| node.id)) {
            if !layout.roles.contains_key(&id) && after.can_spare(&[id]) {
                after
                    .nodes
                    .iter_mut()
                    .filter(|node| node.id == id)
                    .for_each(|node| node.up = false);
            }
        }
        after
    }
}
