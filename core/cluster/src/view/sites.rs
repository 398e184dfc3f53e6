//! Finds the nodes that may lag behind a zone which acknowledges writes alone.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{id::NodeId, sort};

use super::{Consistency, Ring, collect_distinct};

/// The storage nodes that would remain with a node if the zones ahead of it were lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    /// Includes the node itself, if it stores anything.
    pub nodes: Vec<NodeId>,
    /// Whether another zone has a write quorum of a partition, but not all its copies: a primary
    /// zone, or the other one of two zones. Otherwise, the site consists of all storage nodes.
    pub may_lag: bool,
}

impl Ring {
    /// The nodes that hold partitions in any version in force.
    pub fn list_storage_nodes(&self) -> Vec<NodeId> {
        collect_distinct(self.writes.iter().flat_map(|sets| &sets.storage.nodes))
    }

    pub fn have_same_zone(&self, a: NodeId, b: NodeId) -> bool {
        self.zones.get(&a) == self.zones.get(&b)
    }

    /// Whether any storage node [may lag](Site::may_lag).
    pub fn has_lagging_site(&self) -> bool {
        !self.list_zones_ahead().is_empty()
    }

    /// The zones that have a write quorum of a partition, but not all its copies.
    fn list_zones_ahead(&self) -> BTreeSet<Option<&String>> {
        let mut ahead = BTreeSet::new();
        for set in self.writes.iter().flat_map(|sets| &sets.sets) {
            let mut copies: BTreeMap<_, usize> = BTreeMap::new();
            for member in &set.nodes {
                *copies.entry(self.zones.get(member)).or_default() += 1;
            }
            let alone = set.replicas(Consistency::Consistent).write_quorum()..set.nodes.len();
            ahead.extend(copies.into_iter().filter(|(_, n)| alone.contains(n)).map(|it| it.0));
        }
        ahead
    }

    pub fn find_site(&self, node: NodeId) -> Site {
        let mut ahead = self.list_zones_ahead();
        ahead.remove(&self.zones.get(&node));
        let mut nodes = self.list_storage_nodes();
        nodes.retain(|other| !ahead.contains(&self.zones.get(other)));
        sort::by_key(&mut nodes, |other| *other != node);
        Site { may_lag: !ahead.is_empty() && nodes.contains(&node), nodes }
    }
}
