//! Who reaches whom, by the lines that nodes report in their gossip.

use std::collections::BTreeSet;

use mews_base::id::NodeId;

use super::{NodeStatus, Status};
use crate::node::gossip::{LINES_MAX, Line, MovedPeer};

/// The connection between two running nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    Direct,
    Relayed(NodeId),
    /// They are not connected.
    Cut,
    /// One of them has reported no lines. The two count as connected, but not as directly
    /// connected, so this path cannot be a leg of a relayed one.
    Unknown,
}

impl Path {
    fn of_line(line: &Line) -> Self {
        line.relay.map_or(Self::Direct, Self::Relayed)
    }
}

impl NodeStatus {
    fn find_line(&self, peer: NodeId) -> Option<&Line> {
        self.network.lines.iter().find(|line| line.peer == peer)
    }

    fn find_moved_peer(&self, peer: NodeId) -> Option<&MovedPeer> {
        self.network.moved_peers.iter().find(|moved| moved.peer == peer)
    }

    /// Whether this node would lose the peer at the next change of the peer's address, unless a
    /// third node helps: the peer cannot dial back, or only at an address that changes too.
    fn could_lose(&self, peer: &Self) -> bool {
        let has_moved_too = peer.find_moved_peer(self.id).is_some();
        self.find_moved_peer(peer.id).is_some_and(|moved| !moved.has_called || has_moved_too)
    }

    /// The path to a peer that its list of lines lacks.
    fn infer_path(&self) -> Path {
        let lines = &self.network.lines;
        match lines.last() {
            None => Path::Unknown,
            Some(_) if lines.len() < LINES_MAX => Path::Cut,
            // The list was cut off. Relayed lines come first, so the last one is at least as bad as
            // the omitted ones.
            Some(last) => Path::of_line(last),
        }
    }
}

/// The two ends may disagree while their gossip is under way. A relay that either of them reports
/// then counts.
pub(super) fn find_path(one: &NodeStatus, other: &NodeStatus) -> Path {
    let listed = [one.find_line(other.id), other.find_line(one.id)].into_iter().flatten();
    if let Some(line) = listed.max_by_key(|line| line.relay.is_some()) {
        return Path::of_line(line);
    }
    match (one.infer_path(), other.infer_path()) {
        (Path::Unknown, _) | (_, Path::Unknown) => Path::Unknown,
        (Path::Cut, _) | (_, Path::Cut) => Path::Cut,
        (Path::Direct, _) | (_, Path::Direct) => Path::Direct,
        (relayed @ Path::Relayed(_), Path::Relayed(_)) => relayed,
    }
}

/// Whether two of the `running` nodes are connected, or would be once they have found another relay
/// among them.
pub(super) fn are_connected(one: &NodeStatus, other: &NodeStatus, running: &[&NodeStatus]) -> bool {
    if one.id == other.id {
        return true;
    }
    match find_path(one, other) {
        Path::Direct | Path::Unknown => true,
        Path::Cut => false,
        Path::Relayed(present) => running.iter().any(|relay| {
            let is_direct =
                |end: &NodeStatus| end.id != relay.id && find_path(relay, end) == Path::Direct;
            relay.id == present || (is_direct(one) && is_direct(other))
        }),
    }
}

/// Like [`are_connected`], once the guessed addresses that have changed recently change again. Two
/// nodes then need a third one that reaches both, and tells them the addresses or relays.
pub(super) fn stay_connected(
    one: &NodeStatus,
    other: &NodeStatus,
    running: &[&NodeStatus],
) -> bool {
    let is_lasting = |one: &NodeStatus, other: &NodeStatus| {
        find_path(one, other) == Path::Direct && !one.could_lose(other) && !other.could_lose(one)
    };
    let is_between = |third: &&NodeStatus| {
        [one, other].into_iter().all(|end| end.id != third.id && is_lasting(third, end))
    };
    one.id == other.id
        || match find_path(one, other) {
            Path::Unknown => true,
            Path::Cut => false,
            Path::Direct | Path::Relayed(_) => {
                is_lasting(one, other) || running.iter().any(is_between)
            }
        }
}

impl Status {
    /// The running nodes that another one could lose at the next change of their address.
    pub fn list_moving_nodes(&self) -> Vec<NodeId> {
        let running = || self.nodes.iter().filter(|node| node.up);
        let moving = running().filter(|node| running().any(|other| other.could_lose(node)));
        moving.map(|node| node.id).collect()
    }

    /// The pairs of nodes that talk through a third, with that relay.
    pub fn list_relayed_pairs(&self) -> BTreeSet<([NodeId; 2], NodeId)> {
        let nodes = self.nodes.iter().filter(|node| node.up);
        let lines = nodes.flat_map(|node| node.network.lines.iter().map(|line| (node.id, line)));
        lines
            .filter_map(|(id, line)| Some(([id.min(line.peer), id.max(line.peer)], line.relay?)))
            .collect()
    }

    /// Whether any two running nodes lack a direct connection.
    pub(super) fn has_indirect_paths(&self) -> bool {
        let running = || self.nodes.iter().filter(|node| node.up);
        running().any(|one| {
            let mut later = running().filter(|other| other.id > one.id);
            later.any(|other| matches!(find_path(one, other), Path::Relayed(_) | Path::Cut))
        })
    }

    /// Whether a node is known to be connected to all running nodes.
    pub fn reaches_all_nodes(&self, id: NodeId) -> bool {
        let Some(node) = self.find_node(id) else { return false };
        let mut others = self.nodes.iter().filter(|it| it.up && it.id != id);
        others.all(|other| find_path(node, other) != Path::Cut)
    }

    /// The relay whose absence explains why the queried node does not reach another one. That node
    /// may well be running.
    pub fn find_lost_relay(&self, id: NodeId) -> Option<NodeId> {
        let node = self.find_node(id).filter(|node| !node.up && node.refusal.is_none())?;
        if node.version.is_none() {
            return self.guess_lost_gateway(id);
        }
        // A running node to which it had a direct connection would have become its relay.
        let lines = &node.network.lines;
        if lines.iter().any(|line| line.is_direct() && self.is_up(line.peer)) {
            return None;
        }
        let relay = node.find_line(self.node)?.relay?;
        // Two nodes must not explain each other's absence.
        let line_of_relay = self.find_node(relay).and_then(|relay| relay.find_line(self.node));
        let is_relayed_itself = line_of_relay.is_some_and(|line| line.relay.is_some());
        if self.is_up(relay) || is_relayed_itself { None } else { Some(relay) }
    }

    /// For a node of which the queried one has heard nothing since its own start. If no other zone
    /// answers at all, and a gateway is down, then that gateway may have been the only way there.
    fn guess_lost_gateway(&self, id: NodeId) -> Option<NodeId> {
        let find_zone = |node| self.lineage.role(node).map(|role| &role.zone);
        let is_distant = |node: NodeId| find_zone(node) != find_zone(self.node);
        let reaches_other_zone = self.nodes.iter().any(|node| node.up && is_distant(node.id));
        let storage = self.list_storage_nodes();
        if reaches_other_zone || !is_distant(id) || !storage.contains(&id) {
            return None;
        }
        self.list_down_members().into_iter().find(|node| !storage.contains(node))
    }
}
