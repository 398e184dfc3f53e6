//! Forks: lineages that must not be merged, because one has a recovery that the other lacks.
//!
//! A recovery calls nodes lost. If they were only cut off, there are two clusters now.
//! [`Lineage::compare`] detects that before a merge. [`Fork::resolve`] makes the lineage that ends
//! it: that of one side, with a further recovery that calls the other side lost. This recovery is
//! *confirmed*: the operator acknowledges it for the lost nodes, as for skipped ones. So a decision
//! needs no field of its own, and a cluster of any level can store it.

use std::{collections::BTreeSet, sync::Arc};

use mews_base::id::NodeId;

use super::{ApplyError, Change, Lineage};
use crate::placement::{layout::Layout, trackers::Step};

/// How another lineage stands to this one, by their recoveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// Both have the same recoveries.
    Same,
    /// It lacks a recovery of this one.
    Behind,
    /// It continues this one with a recovery.
    Ahead,
    /// It has a recovery that this one lacks, and lacks a layout or a recovery of this one.
    Diverged,
    /// The operator has chosen it, at a later version than this one has.
    Chosen,
}

/// Connected nodes that have the same recoveries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Side {
    /// The newest of their lineages.
    pub lineage: Arc<Lineage>,
    pub nodes: BTreeSet<NodeId>,
}

/// The sides that a node is connected to, its own first. There are at least two.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fork {
    pub sides: Vec<Side>,
}

/// The end of a fork, computed but not applied yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolution {
    /// The lineage of the side that continues, with a new version.
    pub lineage: Lineage,
    /// The nodes that lose their roles, and hand over their rows.
    pub yielding: BTreeSet<NodeId>,
}

/// The reason for which a side cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForkError {
    #[error(
        "node {0} is down, or has no role on any side; name a running node with a role on the side \
         that continues"
    )]
    NoSide(NodeId),
    #[error("too few nodes would be left on that side: {0}")]
    Layout(ApplyError),
    #[error(
        "the other side is at layout version {0}, too far ahead; apply further layouts on the side \
         that continues, then retry"
    )]
    FarAhead(u64),
}

impl Lineage {
    /// Whether nodes are lost in a version that is still kept.
    pub fn has_recovery(&self) -> bool {
        !self.lost_nodes.is_empty()
    }

    /// The version of the last recovery that has called `node` lost, even if it has a role again.
    pub fn lost_since(&self, node: NodeId) -> Option<u64> {
        self.lost_nodes.get(&node).copied()
    }

    /// Whether a recovery has called `node` lost, and it has had no role since.
    pub fn is_left_out(&self, node: NodeId) -> bool {
        self.lost_since(node).is_some_and(|since| {
            self.layouts.range(since..).all(|(_, layout)| !layout.roles.contains_key(&node))
        })
    }

    /// The nodes that are [left out](Self::is_left_out), as far as the kept layouts remember.
    pub fn list_left_out(&self) -> Vec<NodeId> {
        self.lost_nodes.keys().copied().filter(|node| self.is_left_out(*node)).collect()
    }

    /// The nodes that are left out, and may have gone on with a quorum of their own.
    pub fn list_lost_by_force(&self) -> BTreeSet<NodeId> {
        let forced = self.lost_nodes.iter().filter(|(_, since)| **since <= self.forced_version);
        forced.map(|(node, _)| *node).filter(|node| self.is_left_out(*node)).collect()
    }

    /// Whether `node` is [left out](Self::is_left_out), and objects have fewer copies than when
    /// the node last had a role. A gateway's role counts too, because the operator may have chosen
    /// fewer copies than an older layout had.
    pub fn lacks_copies_without(&self, node: NodeId) -> bool {
        let Some(since) = self.lost_since(node).filter(|_| self.is_left_out(node)) else {
            return false;
        };
        let copies = |layout: &Arc<Layout>| layout.parameters.replication;
        let earlier = self.layouts.range(..since).map(|(_, layout)| layout);
        // A node that has joined the other side of a fork is in none of them.
        let last = earlier.clone().rfind(|layout| layout.roles.contains_key(&node));
        let before = last.map(copies).or_else(|| earlier.map(copies).max());
        self.active().map(copies).min() < before
    }

    /// Whether these nodes can acknowledge writes without the others. A single node does not count,
    /// not even with one copy of each object. Lost nodes take no part in quorums, although their
    /// layout may still be in force.
    pub fn has_quorum_among(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let stores =
            |node: &NodeId| self.active().any(|layout| self.storage(layout).any(|it| it == *node));
        let storage: Vec<NodeId> = nodes.iter().copied().filter(stores).collect();
        storage.len() > 1 && self.is_write_quorum(&storage)
    }

    /// The nodes that recoveries call lost of which `other` does not know, each with the version of
    /// the recovery.
    pub fn list_losses_unknown_to<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (NodeId, u64)> + 'a {
        // Of a recovery that is pruned, only its version remains.
        let pruned = other.oldest_kept.min(other.forced_version.max(other.loss_version));
        let losses = self.lost_nodes.iter().map(|(node, since)| (*node, *since));
        losses
            .filter(move |(node, since)| *since > pruned.max(other.lost_since(*node).unwrap_or(0)))
    }

    /// Whether `node` has acknowledged a recovery of which `other` does not know.
    pub fn has_followed(&self, node: NodeId, other: &Self) -> bool {
        let acknowledged = self.trackers.get(Step::Ack, node);
        self.list_losses_unknown_to(other).any(|(_, since)| since <= acknowledged)
    }

    /// Whether this lineage has a recovery or a layout that `other` lacks.
    pub fn has_diverged_from(&self, other: &Self) -> bool {
        let is_known = |(version, layout): (&u64, &Arc<Layout>)| {
            other.layout(*version) == Some(layout) || other.conflicts.contains(version)
        };
        self.list_losses_unknown_to(other).next().is_some()
            || !self.layouts.range(other.oldest_kept..).all(is_known)
    }

    /// How `theirs` stands to this lineage, which is that of node `me`.
    pub fn compare(&self, theirs: &Self, me: NodeId) -> Relation {
        // A node without a layout is on no side, and a merge refuses another cluster.
        if self.cluster.is_none() || self.cluster != theirs.cluster {
            return Relation::Same;
        }
        let losses: Vec<(NodeId, u64)> = theirs.list_losses_unknown_to(self).collect();
        let is_confirmed = |(node, since): &(NodeId, u64)| {
            *since > self.version() && theirs.trackers.get(Step::Ack, *node) >= *since
        };
        // A lost node that has got a role again has also acknowledged the recovery, but only for
        // itself.
        let is_chosen = match losses.iter().find(|(node, _)| *node == me) {
            Some(own) => is_confirmed(own),
            None => losses.iter().any(is_confirmed),
        };
        if is_chosen {
            Relation::Chosen
        } else if !losses.is_empty() {
            if self.has_diverged_from(theirs) { Relation::Diverged } else { Relation::Ahead }
        } else if self.list_losses_unknown_to(theirs).next().is_some() {
            Relation::Behind
        } else {
            Relation::Same
        }
    }

    /// Adds a confirmed recovery without these nodes as `version`. The versions before it repeat
    /// the newest layout.
    fn confirm_loss(&mut self, lost: &BTreeSet<NodeId>, version: u64) -> Result<(), ApplyError> {
        let base = self.current().cloned().ok_or(ApplyError::NothingStaged)?;
        let layout = if lost.iter().any(|node| base.roles.contains_key(node)) {
            self.draft_without(lost.iter().copied().collect())?.layout
        } else {
            Layout::clone(&base)
        };
        for version in base.version + 1..version {
            self.layouts.insert(version, Arc::new(Layout { version, ..Layout::clone(&base) }));
        }
        self.layouts.insert(version, Arc::new(Layout { version, ..layout }));
        self.forced_version = version;
        for node in lost {
            self.lost_nodes.insert(*node, version);
            self.record_step(Step::Ack, *node, version);
        }
        Ok(())
    }
}

impl Fork {
    /// Adds a connected node with this lineage to its side. The first side is complete already.
    pub fn add_node(&mut self, node: NodeId, lineage: &Arc<Lineage>) {
        let mut others = self.sides.iter_mut().skip(1);
        match others.find(|side| side.lineage.compare(lineage, node) == Relation::Same) {
            Some(side) => {
                side.nodes.insert(node);
                if lineage.version() > side.lineage.version() {
                    side.lineage = Arc::clone(lineage);
                }
            }
            None => {
                let lineage = Arc::clone(lineage);
                let nodes = BTreeSet::from([node]);
                self.sides.push(Side { lineage, nodes });
            }
        }
    }

    fn is_connected(&self, node: NodeId) -> bool {
        self.sides.iter().any(|side| side.nodes.contains(&node))
    }

    /// The lost nodes, if the sides differ only in the recoveries of one side, and none of those
    /// nodes is connected. The other sides then follow by themselves. Empty otherwise.
    pub fn list_undisputed_losses(&self) -> Vec<NodeId> {
        let is_ahead =
            |side: &&Side| self.sides.iter().all(|it| !it.lineage.has_diverged_from(&side.lineage));
        let Some(ahead) = self.sides.iter().find(is_ahead) else { return Vec::new() };
        let mut lost = BTreeSet::new();
        for side in &self.sides {
            lost.extend(ahead.lineage.list_losses_unknown_to(&side.lineage).map(|(node, _)| node));
        }
        let lost: Vec<NodeId> = lost.into_iter().collect();
        if lost.iter().any(|node| self.is_connected(*node)) { Vec::new() } else { lost }
    }

    /// A node that is a side of its own, and has nothing that another side lacks.
    pub fn find_lone_return(&self) -> Option<NodeId> {
        let is_behind = |side: &Side| {
            self.sides.iter().any(|it| it != side && !side.lineage.has_diverged_from(&it.lineage))
        };
        let lone = self.sides.iter().find(|side| side.nodes.len() == 1 && is_behind(side))?;
        lone.nodes.first().copied()
    }

    /// The side that continues if the operator names `node`.
    fn find_chosen_side(&self, node: NodeId) -> Option<&Side> {
        if !self.is_connected(node) {
            return None;
        }
        // If both sides have yielded at the same moment, each has the lineage in which the other
        // one has roles.
        let with_role = self.sides.iter().filter(|side| side.lineage.role(node).is_some());
        with_role.min_by_key(|side| !side.nodes.contains(&node))
    }

    /// See [`Resolution::yielding`].
    fn list_yielding(&self, chosen: &Side) -> BTreeSet<NodeId> {
        let staying = chosen.lineage.members();
        let mut yielding = BTreeSet::new();
        for side in self.sides.iter().filter(|side| *side != chosen) {
            let members = side.lineage.members();
            let is_on_side = |node: &NodeId| {
                let has_followed = side.lineage.has_followed(*node, &chosen.lineage);
                side.nodes.contains(node) || (has_followed && !self.is_connected(*node))
            };
            yielding.extend(members.union(&side.nodes).filter(|node| {
                !staying.contains(node) || (members.contains(node) && is_on_side(node))
            }));
        }
        // Gateways have no objects to hand over, so they keep their roles. But a recovery needs a
        // lost node.
        let is_gateway =
            |node: &NodeId| chosen.lineage.role(*node).is_some_and(|it| it.capacity.is_none());
        if !yielding.iter().all(is_gateway) {
            yielding.retain(|node| !is_gateway(node));
        }
        yielding
    }

    /// Whether a storage node is left if the side of `node` continues. Unlike [`Self::resolve`], it
    /// computes no layout.
    pub fn keeps_storage(&self, node: NodeId) -> bool {
        let Some(chosen) = self.find_chosen_side(node) else { return false };
        let lost = self.list_yielding(chosen).into_iter().collect();
        chosen.lineage.count_storage_after(&Change { lost, ..Change::default() }) > 0
    }

    /// Computes the lineage with which the side of `node` continues. Takes seconds with many nodes
    /// and partitions.
    pub fn resolve(&self, node: NodeId) -> Result<Resolution, ForkError> {
        let chosen = self.find_chosen_side(node).ok_or(ForkError::NoSide(node))?;
        let yielding = self.list_yielding(chosen);
        let mut lineage = Lineage::clone(&chosen.lineage);
        for side in &self.sides {
            // Another side may have stored rows of a higher level.
            lineage.raise_required_level(side.lineage.required_level);
            lineage.raise_level(side.lineage.level);
        }
        // No node may go back to a lower version: its database records what it has done for each.
        let newest = self.sides.iter().map(|side| side.lineage.version()).max().unwrap_or(0);
        if newest - lineage.version() > REPEATED_LAYOUTS_MAX {
            return Err(ForkError::FarAhead(newest));
        }
        lineage.confirm_loss(&yielding, newest + 1).map_err(ForkError::Layout)?;
        lineage.check().map_err(|_| ForkError::FarAhead(newest))?;
        Ok(Resolution { lineage, yielding })
    }
}

/// The maximum number of versions that only close the gap to the other side. A lineage must fit
/// into a message.
const REPEATED_LAYOUTS_MAX: u64 = 20;
