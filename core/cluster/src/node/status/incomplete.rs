//! Whether the other storage nodes could give this node its rows back, if it lost them now.

use mews_base::{id::NodeId, time::Now};

use super::{Status, format_node_name};
use crate::{node::Node, view::Consistency};

impl Node {
    /// The names of the other storage nodes that are down or lack rows. `None` if there is no other
    /// storage node.
    pub fn list_incomplete_peers(&self, now: Now) -> Option<Vec<String>> {
        let status = self.status(now);
        let mut others = status.list_storage_nodes();
        others.remove(&status.node);
        if others.is_empty() {
            return None;
        }
        // Until its first gossip on a connection, a peer has the state of its previous process.
        let peers = &self.cluster.membership.peers;
        let has_reported = |id| peers.get(&id).is_some_and(|peer| peer.digest.is_some());
        others.retain(|id| !(has_reported(*id) && status.has_its_rows(*id)));
        let name = |id| {
            format_node_name(id, status.find_node(id).and_then(|node| node.hostname.as_deref()))
        };
        Some(others.into_iter().map(name).collect())
    }
}

impl Status {
    /// Whether a node is up, and has all rows that a recovery would expect from it.
    ///
    /// Missing blocks do not count, because a restore removes no block, and some may be lost for
    /// good. Nor do missed writes, as long as each read quorum overlaps each write quorum.
    pub fn has_its_rows(&self, id: NodeId) -> bool {
        let Some(node) = self.find_node(id) else { return false };
        // The first layout has no rows to fetch.
        let is_moving = self.lineage.version() > 1 && self.copy_progress().unknown.contains(&id);
        let may_miss_writes = self.consistency != Consistency::Consistent && node.is_catching_up();
        node.up && !node.recovering && !is_moving && !may_miss_writes
    }
}
