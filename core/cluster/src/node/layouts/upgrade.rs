//! Raises the [level](mews_base::level) of the cluster after the upgrade of its last node.
//!
//! The nodes that *count* are those with a role in any layout in force, and former storage nodes
//! until they are drained or the operator forgets them. A node that is down may have been
//! downgraded. So each of two steps needs all of them connected to this node, with its level and
//! with its saved lineage:
//!
//! 1. The *required level* rises. A node that has saved it disconnects all peers below it.
//! 2. The level rises. By their lineages, all nodes that count have taken the first step.
//!
//! A node only raises the level to its own. While the level is
//! [outdated](Lineage::is_level_outdated), it also admits only peers of its own level.

use std::collections::BTreeSet;

use mews_base::{id::NodeId, level::Level};

use crate::{
    node::{
        membership::{LevelRequirement, Membership},
        state::ClusterState,
        status::{NodeStatus, Status},
    },
    placement::lineage::Lineage,
};

/// A node that keeps the level of the cluster from rising.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradeObstacle {
    pub node: NodeId,
    /// Why, and what to do about it.
    pub reason: String,
}

/// The part of this node in an upgrade of the cluster.
pub(in crate::node) struct Upgrade {
    /// The level of this node.
    pub(in crate::node) own_level: Level,
    /// Former storage nodes that no longer count.
    pub(in crate::node) exempt: BTreeSet<NodeId>,
}

impl Upgrade {
    /// The level that peers need while this lineage is the saved one.
    pub(in crate::node) fn choose_requirement(&self, saved: &Lineage) -> LevelRequirement {
        if saved.is_level_outdated() {
            LevelRequirement::OwnRelease(self.own_level)
        } else {
            LevelRequirement::OfCluster(saved.required_level().max(Level::OLDEST_PEER))
        }
    }

    /// The nodes that count, if the cluster is below the level of this node.
    pub(in crate::node) fn counted_nodes(&self, status: &Status) -> BTreeSet<NodeId> {
        if status.lineage.level() >= self.own_level {
            return BTreeSet::new();
        }
        let mut nodes = status.lineage.members();
        nodes.extend(status.former_holders().difference(&self.exempt));
        nodes
    }

    /// The nodes that count and are not connected with the level of this node. Those that need an
    /// upgrade come before those that are down.
    pub(in crate::node) fn find_obstacles(&self, status: &Status) -> Vec<UpgradeObstacle> {
        let counted = self.counted_nodes(status);
        let members = status.lineage.members();
        let mut older = Vec::new();
        let mut down = Vec::new();
        for id in counted {
            // This node forgets a removed one that is down for long.
            let forgotten = NodeStatus { id, ..NodeStatus::default() };
            let node = status.nodes.iter().find(|node| node.id == id).unwrap_or(&forgotten);
            let obstacle = |state: &str| UpgradeObstacle {
                node: node.id,
                reason: format!("node {} {state}", node.name()),
            };
            match node.level.filter(|level| *level < self.own_level) {
                _ if !node.up && !members.contains(&node.id) => down.push(obstacle(&format!(
                    "was removed, and may have data to hand over; start it, or if it is gone for \
                     good, run `mews node forget {id}`"
                ))),
                Some(level) => {
                    older.push(obstacle(&format!("runs {}; upgrade it first", level.release())));
                }
                None if !node.up => down.push(obstacle("is down; start it first")),
                None => {}
            }
        }
        [older, down].concat()
    }

    /// Whether the cluster has a layout, and a lower level than this node.
    pub(in crate::node) fn is_pending(&self, lineage: &Lineage) -> bool {
        lineage.level() < self.own_level && lineage.version() > 0
    }

    /// Takes the next step towards the level of this node, if the other nodes allow it.
    pub(in crate::node) fn try_raise_level(&mut self, status: &Status, cluster: &mut ClusterState) {
        let own = self.own_level;
        let former = status.former_holders();
        for node in status.nodes.iter().filter(|node| node.up) {
            if status.is_drained(node) {
                self.exempt.insert(node.id);
            } else {
                self.exempt.remove(&node.id);
            }
        }
        self.exempt.retain(|node| former.contains(node));
        let obstacle = self.find_obstacles(status).into_iter().next();
        let obstacle = obstacle.map(|obstacle| obstacle.reason);
        if obstacle != cluster.view.level_obstacle {
            cluster.view_mut().level_obstacle = obstacle;
        }
        if cluster.view.level_obstacle.is_some() || !self.is_lineage_shared(status, cluster) {
            return;
        }
        let mut lineage = cluster.lineage().clone();
        if lineage.required_level() < own {
            lineage.raise_required_level(own);
        } else {
            lineage.raise_level(own);
        }
        cluster.layouts.replace(lineage);
    }

    /// Whether this node has no unsaved change, and all others that count have saved the same
    /// lineage.
    fn is_lineage_shared(&self, status: &Status, cluster: &ClusterState) -> bool {
        let digest = cluster.layouts.summary().digest;
        let has_it = |node: &NodeId| {
            let peer = cluster.membership.peers.get(node);
            *node == cluster.view.node || peer.is_some_and(|peer| peer.digest == Some(digest))
        };
        status.pending_save == status.last_save && self.counted_nodes(status).iter().all(has_it)
    }

    /// Gives the first layout of a cluster the lowest level of its nodes at once: nothing is stored
    /// yet.
    pub(in crate::node) fn set_first_level(
        &self,
        lineage: &mut Lineage,
        me: NodeId,
        membership: &Membership,
    ) {
        let find_level = |node: NodeId| {
            if node == me {
                return Some(self.own_level);
            }
            membership.peers.get(&node).filter(|peer| peer.is_admitted)?.level
        };
        // A node that is off counts with the level of the previous release, which it may run. With
        // an older release, it would be refused anyway.
        let members = lineage.members().into_iter();
        let levels = members.map(|node| find_level(node).unwrap_or(Level::OLDEST_PEER));
        if let Some(lowest) = levels.min() {
            lineage.raise_level(lowest);
        }
    }
}
